//! Tests which step follows in each situation, and that the state of a task never goes backwards.

use TaskState::*;
use model::object::task_error::TaskError;
use proptest::prelude::*;

use super::*;

fn status(state: TaskState) -> TaskStatus {
    TaskStatus { state, ..TaskStatus::default() }
}

fn container() -> ContainerStatus {
    ContainerStatus { id: "c1".into(), pid: 7, exit_code: None }
}

fn running_with(health: TaskHealth) -> ObservedTask {
    ObservedTask::Running { container: container(), ports: Vec::new(), health }
}

fn exit(code: i64, reason: &str) -> ObservedTask {
    ObservedTask::Ended(TaskExit { container: container(), code, reason: reason.into() })
}

fn facts<'a>(desired: TaskState, status: &'a TaskStatus, seen: Option<&'a ObservedTask>) -> StepInput<'a> {
    StepInput {
        desired,
        is_unassigned: false,
        status,
        observed: seen,
        stopping: None,
        needs_drain: false,
        needs_pre_stop: false,
        refusal: None,
        no_runtime: false,
        lacks_credentials: false,
        missing_payload: None,
        refresh_due: false,
        has_ready_check: false,
        probed_health: None,
        has_passed_first_check: false,
    }
}

/// Returns a short name for a step: the reported state ("reports running") or the name of the variant ("look").
fn step_name(step: &TaskStep) -> String {
    match step {
        TaskStep::Report(change) => format!("reports {}", change.state),
        other => format!("{other:?}").split(['(', ' ']).next().unwrap_or_default().to_lowercase(),
    }
}

#[test]
fn missing_secret_delays_start_but_not_running_task() {
    let (absent, prepared, runs) =
        (ObservedTask::Absent, ObservedTask::Prepared, running_with(TaskHealth::Unchecked));
    #[rustfmt::skip]
    let cases = [ // columns: reported state, observed state, expected step, expected step after the error was reported
        (Assigned,  &absent,   "reports accepted",  "reports accepted"),
        (Preparing, &absent,   "reports preparing", "wait"),
        (Ready,     &prepared, "reports starting",  "reports starting"),
        (Starting,  &prepared, "reports starting",  "wait"),
        (Starting,  &runs,     "reports running",   "reports running"),
    ];
    let missing = TaskError::from("waiting for secret key");
    for (state, seen, first, then) in cases {
        let mut stored = status(state);
        let with = |stored: &TaskStatus| {
            step_name(&next_step(&StepInput {
                missing_payload: Some(&missing),
                ..facts(Running, stored, Some(seen))
            }))
        };
        assert_eq!(with(&stored), first, "{state}");
        stored.error = "waiting for secret key".into();
        assert_eq!(with(&stored), then, "{state}");
    }
    let mut known = status(Running);
    known.container = Some(Box::new(container()));
    let stale = StepInput { refresh_due: true, ..facts(Running, &known, Some(&runs)) };
    assert_eq!(next_step(&stale), TaskStep::Refresh);
    assert_eq!(
        step_name(&next_step(&StepInput { desired: Shutdown, ..stale })),
        "beginstop",
        "stopping takes precedence over a refresh"
    );
}

#[test]
fn next_step_depends_on_desired_reported_and_observed_state() {
    let (absent, prepared) = (ObservedTask::Absent, ObservedTask::Prepared);
    let (runs, starts) = (running_with(TaskHealth::Unchecked), running_with(TaskHealth::Starting));
    let (well, sick) =
        (running_with(TaskHealth::Healthy), running_with(TaskHealth::Unhealthy { reason: "503".into() }));
    let (fine, failed) = (exit(0, ""), exit(3, ""));
    #[rustfmt::skip]
    let cases = [ // columns: desired state, reported state, observed state, expected step
        (Running,  Assigned,  None,            "reports accepted"),
        (Accepted, Accepted,  Some(&absent),   "wait"),
        (Running,  Accepted,  None,            "look"),
        (Running,  Accepted,  Some(&absent),   "reports preparing"),
        (Running,  Preparing, Some(&absent),   "prepare"),
        (Running,  Preparing, Some(&prepared), "prepare"),
        (Ready,    Ready,     Some(&prepared), "wait"),
        (Ready,    Ready,     None,            "look"),
        (Running,  Ready,     Some(&prepared), "reports starting"),
        (Running,  Ready,     Some(&absent),   "prepare"),
        (Running,  Starting,  Some(&prepared), "start"),
        (Running,  Starting,  Some(&absent),   "reports failed"),
        (Running,  Starting,  Some(&starts),   "reports starting"), // reports the new container ID
        (Running,  Starting,  Some(&runs),     "reports running"),
        (Running,  Starting,  Some(&well),     "reports running"),
        (Running,  Starting,  Some(&sick),     "beginstop"),
        (Complete, Ready,     Some(&prepared), "reports starting"), // a job, whose desired state is `Complete`
        (Running,  Running,   None,            "look"),
        (Running,  Running,   Some(&absent),   "reports failed"),
        (Running,  Running,   Some(&prepared), "reports failed"),
        (Running,  Running,   Some(&sick),     "beginstop"),
        (Running,  Running,   Some(&fine),     "reports complete"),
        (Running,  Running,   Some(&failed),   "reports failed"),
        // The journal was lost: the observed state takes precedence over the reported state.
        (Running,  Accepted,  Some(&runs),     "reports running"),
        (Running,  Accepted,  Some(&failed),   "reports failed"),
        (Shutdown, Assigned,  None,            "look"),
        (Shutdown, Assigned,  Some(&absent),   "reports shutdown"),
        (Shutdown, Preparing, Some(&absent),   "reports shutdown"),
        (Shutdown, Ready,     Some(&prepared), "reports shutdown"),
        (Shutdown, Running,   Some(&runs),     "beginstop"),
        (Remove,   Running,   Some(&runs),     "beginstop"),
        (Shutdown, Running,   Some(&failed),   "reports failed"), // the task failed by itself, before it was stopped
        (Shutdown, Running,   Some(&fine),     "reports complete"),
        (Shutdown, Failed,    None,            "wait"),
        (Running,  Complete,  None,            "wait"),
    ];
    for (desired, state, seen, next) in cases {
        let status = status(state);
        let step = next_step(&facts(desired, &status, seen));
        assert_eq!(step_name(&step), next, "desired {desired}, reported {state}, observed {seen:?}");
    }
}

#[test]
fn stop_runs_in_order_and_reports_its_reason() {
    let runs = running_with(TaskHealth::Unchecked);
    let status = status(Running);
    let wanted = TaskStopReason::Requested;
    let sick = TaskStopReason::Unhealthy { reason: "GET / answered 503".into() };
    let step = |facts: StepInput<'_>| step_name(&next_step(&facts));
    let base = facts(Shutdown, &status, Some(&runs));
    assert_eq!(step(base), "beginstop");
    assert_eq!(step(StepInput { stopping: Some(&wanted), needs_pre_stop: true, ..base }), "prestop");
    assert_eq!(
        step(StepInput { stopping: Some(&wanted), needs_pre_stop: true, needs_drain: true, ..base }),
        "drain"
    );
    let unhealthy = TaskStopReason::Unhealthy { reason: String::new() };
    assert_eq!(step(StepInput { stopping: Some(&unhealthy), needs_drain: true, ..base }), "stop");
    assert_eq!(step(StepInput { stopping: Some(&wanted), ..base }), "stop");
    // A task that was found unhealthy is stopped, although its desired state is still `Running`.
    assert_eq!(step(StepInput { desired: Running, stopping: Some(&sick), ..base }), "stop");

    let killed = exit(137, "");
    let ended = StepInput { observed: Some(&killed), ..base };
    #[rustfmt::skip]
    let cases = [ // columns: desired state, stop reason, expected state, expected output, expected error
        (Shutdown, Some(&wanted), Shutdown, "", ""),
        (Running,  Some(&sick),   Failed,   "GET / answered 503", "task: non-zero exit (137): dockerexec: unhealthy container"),
        (Shutdown, None,          Failed,   "", "task: non-zero exit (137)"),
    ];
    for (desired, stopping, state, output, error) in cases {
        let TaskStep::Report(change) = next_step(&StepInput { desired, stopping, ..ended }) else {
            panic!("expected a report")
        };
        assert_eq!((change.state, change.error.output(), &change.error[..]), (state, output, error));
        assert_eq!(change.container.unwrap().exit_code, Some(137));
        assert!(!change.ready);
    }
    let out_of_memory = exit(137, "out of memory");
    let TaskStep::Report(change) = next_step(&facts(Running, &status, Some(&out_of_memory))) else {
        panic!()
    };
    assert_eq!(&*change.error, "task: non-zero exit (137): out of memory");
}

#[test]
fn unassigned_task_is_removed_completely() {
    let (absent, prepared, ended) = (ObservedTask::Absent, ObservedTask::Prepared, exit(0, ""));
    let runs = running_with(TaskHealth::Unchecked);
    #[rustfmt::skip]
    let cases = [ // columns: observed state, whether a stop has begun, expected step
        (None,            false, "look"),
        (Some(&absent),   false, "forget"),
        (Some(&prepared), false, "remove"),
        (Some(&ended),    false, "remove"),
        (Some(&runs),     false, "beginstop"),
        (Some(&runs),     true,  "stop"),
    ];
    for state in [Accepted, Preparing, Running, Failed, Complete] {
        for (seen, begun, next) in cases {
            let status = status(state);
            let stopping = begun.then_some(&TaskStopReason::Requested);
            let facts = StepInput { is_unassigned: true, stopping, ..facts(Running, &status, seen) };
            assert_eq!(step_name(&next_step(&facts)), next, "reported {state}, observed {seen:?}");
        }
    }
    let status = status(Running);
    let gone = StepInput { is_unassigned: true, no_runtime: true, ..facts(Running, &status, None) };
    assert_eq!(next_step(&gone), TaskStep::Forget);
}

#[test]
fn only_new_tasks_are_rejected() {
    let (fresh, taken) = (status(Assigned), status(Running));
    let refused = StepInput { refusal: Some("no such field"), ..facts(Running, &fresh, None) };
    let TaskStep::Report(change) = next_step(&refused) else { panic!("expected a report") };
    assert_eq!((change.state, &change.error[..]), (Rejected, "no such field"));
    assert_eq!(next_step(&StepInput { status: &taken, ..refused }), TaskStep::Wait);
    // The spec lacks its registry credentials, because the journal does not contain them. The task waits for the next
    // session.
    let preparing = status(Preparing);
    let incomplete =
        StepInput { lacks_credentials: true, ..facts(Running, &preparing, Some(&ObservedTask::Absent)) };
    assert_eq!(next_step(&incomplete), TaskStep::Wait);
}

#[test]
fn fatal_errors_are_reported_and_temporary_errors_retried() {
    let fatal = || RunError::Fatal("no such image".into());
    let temporary = || RunError::Temporary("the engine is away".into());
    let retry = |error: &str| StepFailure::Retry { error: error.into() };
    let after = |step: TaskStep, error, state| {
        let status = status(state);
        after_failure(&step, error, &facts(Running, &status, None))
    };
    let describe = |failure| match failure {
        StepFailure::Report(change) => (change.state, change.error),
        StepFailure::Retry { error } => panic!("expected a report, but the step is retried: {error}"),
    };
    assert_eq!(after(TaskStep::Prepare, temporary(), Preparing), retry("the engine is away"));
    assert_eq!(describe(after(TaskStep::Prepare, fatal(), Preparing)), (Rejected, "no such image".into()));
    assert_eq!(
        describe(after(TaskStep::Start, fatal(), Starting)),
        (Failed, "starting container failed: no such image".into())
    );
    // If stopping or inspecting fails, the task may still be running, so it is not reported as ended.
    assert_eq!(after(TaskStep::Stop, fatal(), Running), retry("no such image"));
    assert_eq!(after(TaskStep::Look, fatal(), Running), retry("no such image"));
}

#[test]
fn retry_delay_grows_up_to_maximum() {
    let seconds: Vec<u64> = (0..8).map(|failures| retry_pause(failures).as_secs()).collect();
    assert_eq!(seconds, [1, 1, 2, 4, 8, 16, 30, 30]);
    assert_eq!(retry_pause(u32::MAX), STEP_RETRY_MAX);
}

fn any_state() -> impl Strategy<Value = TaskState> {
    prop::sample::select(vec![
        New, Pending, Assigned, Accepted, Preparing, Ready, Starting, Running, Complete, Shutdown, Failed,
        Rejected, Remove, Orphaned,
    ])
}

fn any_seen() -> impl Strategy<Value = Option<ObservedTask>> {
    let health = prop_oneof![
        Just(TaskHealth::Unchecked),
        Just(TaskHealth::Starting),
        Just(TaskHealth::Healthy),
        "[a-z]{0,3}".prop_map(|reason| TaskHealth::Unhealthy { reason }),
    ];
    prop_oneof![
        Just(None),
        Just(Some(ObservedTask::Absent)),
        Just(Some(ObservedTask::Prepared)),
        health.prop_map(|health| Some(running_with(health))),
        (0..3i64).prop_map(|code| Some(exit(code, ""))),
    ]
}

fn any_stopping() -> impl Strategy<Value = Option<TaskStopReason>> {
    prop::sample::select(vec![
        None,
        Some(TaskStopReason::Requested),
        Some(TaskStopReason::Unhealthy { reason: String::new() }),
    ])
}

/// An external event that affects the task.
#[derive(Clone, Debug)]
enum TaskEvent {
    Wants(TaskState),
    Leaves,
    /// The daemon restarts. The reported status and the stop reason are restored, but the observed state is not.
    Restarts,
    /// The runtime reports a state that no step of the runner has caused.
    Finds(Option<ObservedTask>),
    Refused(bool),
}

fn any_event() -> impl Strategy<Value = TaskEvent> {
    prop_oneof![
        any_state().prop_map(TaskEvent::Wants),
        Just(TaskEvent::Leaves),
        Just(TaskEvent::Restarts),
        any_seen().prop_map(TaskEvent::Finds),
        any::<bool>().prop_map(TaskEvent::Refused),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(4_096))]

    #[test]
    fn reports_never_go_back_and_always_contain_news(
        desired in any_state(),
        state in any_state(),
        seen in any_seen(),
        stopping in any_stopping(),
        flags: [bool; 9],
    ) {
        let [drain, leaving, pre_stop, refused, incomplete, no_runtime, has_ready_check, missing, refresh_due] = flags;
        let missing = missing.then(|| TaskError::from("waiting"));
        let status = TaskStatus { ready: has_ready_check, ..status(state) };
        let refusal = refused.then_some("no");
        let facts = StepInput {
            desired, is_unassigned: leaving, status: &status, observed: seen.as_ref(), stopping: stopping.as_ref(), needs_drain: drain, needs_pre_stop: pre_stop,
            refusal, no_runtime, lacks_credentials: incomplete, missing_payload: missing.as_ref(), refresh_due, has_ready_check,
            probed_health: None,
            has_passed_first_check: false,
        };
        if let TaskStep::Report(change) = next_step(&facts) {
            prop_assert!(state.advance(change.state).is_ok(), "{state} to {}", change.state);
            let explains = missing.as_ref() == Some(&change.error);
            prop_assert!(change.state != state || change.container.is_some() || explains, "reported {state} again without new information");
            prop_assert!(!leaving, "an unassigned task must not be reported");
        }
    }

    /// Mixes steps and events in any order. The state must never go backwards, the steps must come to an end, and the
    /// task must start at most once.
    #[test]
    fn random_events_never_reverse_state_or_start_task_twice(
        events in prop::collection::vec((any_event(), 0..12usize), 0..12),
    ) {
        let mut status = status(Assigned);
        let (mut desired, mut leaving, mut refused) = (Running, false, false);
        let (mut there, mut seen, mut stopping) = (ObservedTask::Absent, None, None);
        let mut starts = 0;
        // Each event follows after at most this number of steps, or earlier if no more steps are necessary.
        let last = (TaskEvent::Restarts, 40);
        for (event, steps_max) in events.into_iter().chain([last]) {
            match event {
                TaskEvent::Wants(state) => desired = state,
                TaskEvent::Leaves => leaving = true,
                TaskEvent::Restarts => seen = None,
                // After the first start, no other program can prepare the task again.
                TaskEvent::Finds(Some(ObservedTask::Prepared)) if starts > 0 => {}
                TaskEvent::Finds(found) => { there = found.clone().unwrap_or(ObservedTask::Absent); seen = found; }
                TaskEvent::Refused(now) => refused = now,
            }
            let mut steps = 0;
            while steps < steps_max {
                let facts = StepInput {
                    is_unassigned: leaving,
                    stopping: stopping.as_ref(),
                    refusal: refused.then_some("no"),
                    ..facts(desired, &status, seen.as_ref())
                };
                let step = next_step(&facts);
                steps += 1;
                prop_assert!(steps < 30, "steps do not come to an end: {step:?}");
                match step {
                    TaskStep::Wait | TaskStep::Watch | TaskStep::Forget => break,
                    TaskStep::Look => seen = Some(there.clone()),
                    TaskStep::Report(change) => {
                        prop_assert!(status.state.advance(change.state).is_ok());
                        status.state = change.state;
                        status.ready = change.ready;
                        status.container = change.container.map(Box::new).or(status.container);
                    }
                    TaskStep::Prepare => {
                        there = ObservedTask::Prepared;
                        seen = Some(ObservedTask::Prepared);
                        if let Some(change) = after_success(&TaskStep::Prepare, status.state) {
                            status.state = change.state;
                            status.ready = change.ready;
                        }
                    }
                    TaskStep::Start => {
                        starts += 1;
                        there = running_with(TaskHealth::Unchecked);
                        seen = None;
                    }
                    TaskStep::BeginStop(why) => stopping = Some(why),
                    TaskStep::Drain | TaskStep::PreStop | TaskStep::Refresh => {
                        prop_assert!(false, "the task has no connections, no pre-stop command and no files")
                    }
                    TaskStep::Stop => { there = exit(143, ""); seen = None; }
                    TaskStep::Remove => { there = ObservedTask::Absent; seen = None; }
                }
            }
        }
        prop_assert!(starts <= 1, "started {starts} times");
    }
}

#[test]
fn a_task_whose_program_has_exited_is_not_ready_while_its_result_is_unknown() {
    let exited = running_with(TaskHealth::Exited);
    assert_eq!(next_step(&facts(Running, &status(Starting), Some(&exited))), TaskStep::Watch);
    let serving = TaskStatus { ready: true, ..status(Running) };
    let step = next_step(&facts(Running, &serving, Some(&exited)));
    assert!(
        matches!(&step, TaskStep::Report(change) if !change.ready && change.state == Running),
        "{step:?}"
    );
}
