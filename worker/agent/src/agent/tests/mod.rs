//! Tests of the agent with the fake runtime, in virtual time.

mod group;
mod restart;
mod updates;

use std::collections::BTreeSet;

use model::limits::{LEAVE_TASKS_WAIT, REPORTS_ANSWER_WAIT, START_PARALLEL_MAX, STOP_GRACE_DEFAULT};
use model::object::container::{Mount, ReadyCheck, ReadyProbe};
use model::object::data_stamp::{AssignedData, DataRequirement};
use model::object::{LocalData, PayloadId, ServiceId};
use model::wire::assignment::AssignedPayload;
use tokio::time::Instant;

use super::*;
use crate::payloads::tests::{payload, reference};
use crate::testing::{AgentFixture, start_agent};
use TaskState::*;

#[tokio::test(start_paused = true)]
async fn task_runs_from_assignment_to_removal() {
    let mut world = AgentFixture::new(&["FAKE_PREPARE_MS=3000", "FAKE_START_MS=500", "FAKE_RUN_MS=60000"]);
    let begin = Instant::now();
    world.assign(1, Running);
    let preparing = world.wait_for_state(1, Preparing).await;
    assert!(!preparing.ready && preparing.container.is_none());
    world.wait_until(1, "pulling", |status| status.message.starts_with("pretending to pull")).await;
    let starting = world.wait_for_state(1, Starting).await;
    assert_eq!((&*starting.message, begin.elapsed().as_secs()), ("", 3));
    let running = world.wait_for_state(1, Running).await;
    assert!(running.ready && running.error.is_empty());
    assert_eq!(running.container.unwrap().exit_code, None);
    assert_eq!(world.agent.running_tasks(), 1);
    let complete = world.wait_for_state(1, Complete).await;
    assert_eq!((complete.container.unwrap().exit_code, complete.ready), (Some(0), false));
    assert_eq!(begin.elapsed().as_secs(), 63);
    assert_eq!(world.collect_reports().await, [(1, Complete)], "only the newest state is reported, once");
    // A task that has ended stays in the runtime until the managers remove its assignment.
    assert_eq!(world.engine.counts().removed, 0);
    world.unassign(1);
    world.wait_for_known_tasks(0).await;
    assert_eq!(world.engine.counts().removed, 1);
    assert_eq!(world.collect_reports().await, []);
}

#[tokio::test(start_paused = true)]
async fn container_belongs_to_its_task_until_the_task_is_removed() {
    let mut world = AgentFixture::new(&[]);
    world.assign(1, Running);
    let container = world.wait_for_state(1, Running).await.container.unwrap().id;
    assert!(world.agent.is_task_container(&container));
    assert!(!world.agent.is_task_container(&container[1..]) && !world.agent.is_task_container(""));
    world.engine.end(TaskId(1), 0);
    world.wait_for_state(1, Complete).await;
    assert!(world.agent.is_task_container(&container), "the logs of a task can be read after its end");
    world.unassign(1);
    world.wait_for_known_tasks(0).await;
    assert!(!world.agent.is_task_container(&container));
}

/// Returns what the fake runtime received for a task: the contents of its files, and the signals that refreshes sent.
fn files(world: &AgentFixture, id: u128) -> (Vec<String>, Vec<String>) {
    let (files, signals) = world.engine.files(TaskId(id));
    let text = |file: crate::runtime::TaskFile| String::from_utf8_lossy(file.data.reveal()).into_owned();
    (files.into_iter().map(text).collect(), signals)
}

fn texts(texts: &[&str]) -> Vec<String> {
    texts.iter().map(|text| text.to_string()).collect()
}

#[tokio::test(start_paused = true)]
async fn secrets_are_released_when_a_task_ends() {
    let mut world = AgentFixture::new(&[]);
    world.spec.container.secrets = vec![reference(1, 1, None)];
    world.payloads.insert((PayloadId(1), 1), payload(1, 1, "value"));
    world.assign(1, Running);
    world.wait_for_state(1, Running).await;
    assert_eq!(files(&world, 1).0, ["value"]);
    assert_eq!(world.agent.payloads(), [(PayloadId(1), 1)]);
    let on_disk =
        std::fs::read(world.folder.path().join("agent").join(crate::task::disk::TASK_JOURNAL_FILE)).unwrap();
    assert!(!on_disk.is_empty() && !on_disk.windows(5).any(|bytes| bytes == b"value"));
    world.engine.end(TaskId(1), 0);
    world.wait_for_state(1, Complete).await;
    world.update_payloads(None, Some((PayloadId(1), 1)));
    world.collect_reports().await;
    assert_eq!((files(&world, 1).0.len(), world.agent.payloads().len()), (0, 0));
}

#[tokio::test(start_paused = true)]
async fn after_a_restart_only_new_tasks_wait_for_secrets() {
    let mut world = AgentFixture::new(&["FAKE_PREPARE_MS=5000"]);
    world.spec.container.secrets = vec![reference(1, 1, None)];
    world.payloads.insert((PayloadId(1), 1), payload(1, 1, "value"));
    world.assign(1, Running);
    world.wait_for_state(1, Running).await;
    world.assign(2, Running);
    world.wait_for_state(2, Preparing).await;
    world.restart().await;
    let waiting = world.wait_until(2, "waiting", |status| !status.error.is_empty()).await;
    assert_eq!(&*waiting.error, "waiting for secret p1 (version 1): no manager has sent it yet");
    tokio::time::sleep(Duration::from_secs(60)).await;
    world.wait_for_state(1, Running).await;
    assert_eq!(world.engine.counts().started, 1);
    world.agent.session_opened();
    world.assign_all();
    let running = world.wait_for_state(2, Running).await;
    assert_eq!((&*running.error, files(&world, 2).0), ("", texts(&["value"])));
}

#[tokio::test(start_paused = true)]
async fn invalid_secret_template_rejects_the_task_without_revealing_it() {
    let mut world = AgentFixture::new(&[]);
    world.spec.container.secrets = vec![reference(1, 1, None)];
    let template = AssignedPayload { templated: true, ..payload(1, 1, "hunter2 {{secret `none`}}") };
    world.payloads.insert((PayloadId(1), 1), template);
    world.assign(1, Running);
    let rejected = world.wait_for_state(1, Rejected).await;
    let reason = "secret p1: expanding it failed: the template refers to a secret or config that the task does not have";
    assert_eq!(&*rejected.error, reason);
}

#[tokio::test(start_paused = true)]
async fn running_task_is_refreshed_once_per_secret_version() {
    let mut world = AgentFixture::new(&[]);
    world.spec.container.secrets = vec![reference(1, 1, Some("SIGHUP"))];
    let key = |version| (PayloadId(1), version);
    world.payloads.insert(key(1), payload(1, 1, "one"));
    world.assign(1, Running);
    world.wait_for_state(1, Running).await;
    world.update_payloads(Some(payload(1, 2, "two")), Some(key(1)));
    world.collect_reports().await;
    assert_eq!(files(&world, 1), (texts(&["two"]), texts(&["SIGHUP"])));
    world.restart().await;
    world.payloads = [(key(3), payload(1, 3, "three"))].into();
    world.agent.session_opened();
    world.assign_all();
    world.collect_reports().await;
    assert_eq!(files(&world, 1), (texts(&["three"]), texts(&["SIGHUP", "SIGHUP"])));
    // A new version whose template is invalid does not change the files of a running task.
    let template = AssignedPayload { templated: true, ..payload(1, 4, "{{nothing}}") };
    world.update_payloads(Some(template), Some(key(3)));
    let running = world.wait_until(1, "an error", |status| status.error.contains("not defined")).await;
    assert_eq!((running.state, files(&world, 1).0), (Running, texts(&["three"])));
    world.update_payloads(Some(payload(1, 5, "five")), Some(key(4)));
    world.wait_until(1, "without an error", |status| status.error.is_empty()).await;
    assert_eq!(files(&world, 1).0, ["five"]);
    world.engine.end(TaskId(1), 1);
    world.wait_for_state(1, Failed).await;
}

#[tokio::test(start_paused = true)]
async fn consecutive_refreshes_are_not_reported_as_failures() {
    let mut world = AgentFixture::new(&[]);
    world.spec.container.secrets = vec![reference(1, 1, Some("SIGHUP"))];
    world.payloads.insert((PayloadId(1), 1), payload(1, 1, "1"));
    world.assign(1, Running);
    world.wait_for_state(1, Running).await;
    world.collect_reports().await;
    for version in 2..5 {
        world.update_payloads(
            Some(payload(1, version, &version.to_string())),
            Some((PayloadId(1), version - 1)),
        );
        assert_eq!(world.collect_reports().await, [], "version {version}");
        assert_eq!(files(&world, 1).0, [version.to_string()]);
    }
}

#[tokio::test(start_paused = true)]
async fn final_state_and_error_match_the_cause() {
    #[rustfmt::skip]
    let cases = [ // environment of the task, final state, error
        (&["FAKE_RUN_MS=1000", "FAKE_EXIT=3"][..],    Failed,   "task: non-zero exit (3)"),
        (&["FAKE_RUN_MS=1000"],                       Complete, ""),
        (&["FAKE_REJECT=no such image: x"],           Rejected, "no such image: x"),
        (&["FAKE_START_FAIL=exec: not found"],        Failed,   "starting container failed: exec: not found"),
        (&["FAKE_UNHEALTHY_AFTER_MS=5000"],           Failed,   "task: non-zero exit (143): dockerexec: unhealthy container"),
        (&["WHO={{.Service.Labels.none}}"],           Rejected, "expanding env failed: map has no entry for key \"none\" in template \"{{.Service.Labels.none}}\""),
    ];
    for (env, state, error) in cases {
        let mut world = AgentFixture::new(env);
        world.assign(1, Running);
        let end = world.wait_until(1, "ended", |status| status.state.is_final()).await;
        assert_eq!((end.state, &*end.error), (state, error), "{env:?}");
        assert!(!end.ready);
    }
    // The node has no runtime for process tasks.
    let mut world = AgentFixture::new(&[]);
    world.spec.runtime = RuntimeKind::Process;
    world.assign(1, Running);
    assert_eq!(&*world.wait_for_state(1, Rejected).await.error, "no runtime for this kind of task");
}

#[tokio::test(start_paused = true)]
async fn task_with_desired_state_ready_is_not_started() {
    let mut world = AgentFixture::new(&[]);
    world.assign(1, Ready);
    world.wait_for_state(1, Ready).await;
    tokio::time::sleep(Duration::from_secs(3600)).await;
    assert_eq!((world.engine.counts().prepared, world.engine.counts().started), (1, 0));
    world.assign(1, Running);
    world.wait_for_state(1, Running).await;
    assert_eq!((world.engine.counts().prepared, world.engine.counts().started), (1, 1));
}

/// In an update, the desired state of a new task changes as soon as the old task has ended.
#[tokio::test(start_paused = true)]
async fn desired_state_running_does_not_interrupt_an_image_pull() {
    let mut world = AgentFixture::new(&["FAKE_PREPARE_MS=600000"]);
    let begin = Instant::now();
    world.assign(1, Ready);
    world.wait_until(1, "pulling", |status| !status.message.is_empty()).await;
    tokio::time::sleep(Duration::from_secs(300)).await;
    world.assign(1, Running);
    world.wait_for_state(1, Running).await;
    assert!(begin.elapsed() < Duration::from_secs(610), "{:?}", begin.elapsed());
}

#[tokio::test(start_paused = true)]
async fn shutdown_cancels_an_image_pull() {
    let mut world = AgentFixture::new(&["FAKE_PREPARE_MS=600000"]);
    world.assign(1, Running);
    world.wait_until(1, "pulling", |status| !status.message.is_empty()).await;
    let begin = Instant::now();
    world.assign(1, Shutdown);
    world.wait_for_state(1, Shutdown).await;
    assert!(begin.elapsed() < Duration::from_secs(1));
    assert_eq!((world.engine.counts().prepared, world.engine.counts().started), (0, 0));
}

#[tokio::test(start_paused = true)]
async fn stop_waits_for_the_task_up_to_its_grace_period() {
    let mut world = AgentFixture::new(&["FAKE_STOP_MS=4000"]);
    world.spec.container.extra.pre_stop = vec!["drain".into()];
    world.assign(1, Running);
    world.wait_for_state(1, Running).await;
    let begin = Instant::now();
    world.assign(1, Shutdown);
    // As soon as the stop begins, the task no longer accepts connections, although it is still running.
    world.wait_until(1, "not ready", |status| status.state == Running && !status.ready).await;
    let end = world.wait_for_state(1, Shutdown).await;
    assert_eq!((begin.elapsed().as_secs(), end.container.unwrap().exit_code), (4, Some(143)));
    // A task that ignores the stop signal is killed after its grace period.
    let mut world = AgentFixture::new(&["FAKE_STOP_MS=600000"]);
    world.assign(2, Running);
    world.wait_for_state(2, Running).await;
    let begin = Instant::now();
    world.assign(2, Shutdown);
    let end = world.wait_for_state(2, Shutdown).await;
    assert_eq!((begin.elapsed(), end.container.unwrap().exit_code), (STOP_GRACE_DEFAULT, Some(137)));
}

#[tokio::test(start_paused = true)]
async fn two_tasks_of_a_slot_never_write_to_the_same_data() {
    for (volume, is_unassigned, waited_s) in [("data", false, 4), ("data", true, 4), ("", false, 0)] {
        let mut world = AgentFixture::new(&["FAKE_STOP_MS=4000"]);
        world.spec.container.mounts = vec![Mount { source: volume.into(), ..Mount::default() }];
        world.assign(1, Running);
        world.wait_for_state(1, Running).await;
        let begin = Instant::now();
        // The managers can assign the new task before the old one has stopped, for example because this node was
        // unreachable.
        if is_unassigned {
            world.unassign(1);
        } else {
            world.assign(1, Shutdown);
        }
        world.assign(101, Running);
        world.wait_for_state(101, Running).await;
        assert_eq!(begin.elapsed().as_secs(), waited_s, "{volume} {is_unassigned}");
    }
}

#[tokio::test(start_paused = true)]
async fn replicas_only_write_to_the_same_data_if_they_may_share_it() {
    // Task 101 has the same slot as task 1.
    for (second, is_exclusive, running) in [(2, true, 1), (101, true, 1), (2, false, 2)] {
        let mut world = AgentFixture::new(&["FAKE_START_MS=1000"]);
        world.spec.container.mounts = vec![Mount { source: "data".into(), ..Mount::default() }];
        let (data, requirement) = (LocalData::Volume("data".into()), DataRequirement::Any);
        let data = AssignedData { data, requirement, is_exclusive, anonymous: Default::default() };
        [1, second].into_iter().for_each(|id| world.set_desired(id, Running));
        world.assigned_tasks.values_mut().for_each(|task| task.data = vec![data.clone()]);
        world.assign_all();
        tokio::time::sleep(Duration::from_secs(60)).await;
        assert_eq!(world.agent.running_tasks(), running);
    }
}

#[tokio::test(start_paused = true)]
async fn failed_readiness_check_does_not_stop_the_task() {
    let mut world = AgentFixture::new(&["FAKE_READY_AFTER_MS=5500"]);
    let check = ReadyProbe::Command(vec!["ready?".into()]);
    world.spec.container.extra.ready =
        Some(ReadyCheck { probe: check, interval: Duration::ZERO, timeout: Duration::ZERO });
    world.assign(1, Running);
    let running = world.wait_until(1, "unready", |status| status.error.starts_with("not ready")).await;
    assert!(running.state == Running && !running.ready);
    assert_eq!((&*running.error, running.error.output()), ("not ready", "the check exited with code 1"));
    let begin = Instant::now();
    let ready = world.wait_until(1, "ready", |status| status.ready).await;
    assert!(ready.error.is_empty() && (5..=7).contains(&begin.elapsed().as_secs()));
    assert_eq!(world.engine.counts().stopped, 0);
}

#[tokio::test(start_paused = true)]
async fn agent_restart_does_not_affect_tasks() {
    let mut world = AgentFixture::new(&["FAKE_STOP_MS=1000"]);
    for id in 1..=20 {
        world.set_desired(id, Running);
    }
    world.set_desired(21, Ready);
    world.assign_all();
    for id in 1..=20 {
        world.wait_for_state(id, Running).await;
    }
    world.wait_for_state(21, Ready).await;
    let before = world.engine.counts();
    for _ in 0..10 {
        world.restart().await;
        world.wait_for_known_tasks(21).await;
        for id in 1..=20 {
            world.wait_for_state(id, Running).await;
        }
        // Without a leader, all tasks continue to run, even for a long time.
        tokio::time::sleep(Duration::from_secs(600)).await;
        assert_eq!((world.engine.running(), world.engine.counts()), (20, before));
    }
    // Task 1 ends while the agent is stopped.
    world.agent.stop().await;
    world.engine.end(TaskId(1), 7);
    world.agent = start_agent(&world.folder, &world.engine, world.clock.clone());
    assert_eq!(&*world.wait_for_state(1, Failed).await.error, "task: non-zero exit (7)");
    world.agent.session_opened();
    let reported: BTreeSet<_> = world.collect_reports().await.into_iter().collect();
    assert_eq!(reported.len(), 21, "all tasks are reported in a new session");
    assert!(
        reported.contains(&(1, Failed))
            && reported.contains(&(20, Running))
            && reported.contains(&(21, Ready))
    );
    world.assign_all();
    tokio::time::sleep(Duration::from_secs(60)).await;
    assert_eq!(world.engine.counts(), before);
    // A restart during a stop does not interrupt the stop. A task that ended in the meantime counts as stopped and not
    // as failed.
    world.assign(2, Shutdown);
    world.assign(3, Shutdown);
    for id in [2, 3] {
        world.wait_until(id, "stopping", |status| !status.ready).await;
    }
    world.agent.stop().await;
    world.engine.end(TaskId(3), 143);
    world.agent = start_agent(&world.folder, &world.engine, world.clock.clone());
    world.wait_for_state(2, Shutdown).await;
    world.wait_for_state(3, Shutdown).await;
}

#[tokio::test(start_paused = true)]
async fn an_engine_that_is_away_is_waited_for() {
    let mut world = AgentFixture::new(&[]);
    world.assign(1, Running);
    world.wait_for_state(1, Running).await;
    world.engine.set_away(true);
    let away = world.wait_until(1, "an error", |status| !status.error.is_empty()).await;
    assert_eq!((away.state, &*away.error), (Running, "the fake engine is unavailable"));
    world.assign(2, Running);
    let waits = world.wait_until(2, "an error", |status| !status.error.is_empty()).await;
    assert_eq!(waits.state, Accepted);
    tokio::time::sleep(Duration::from_secs(3600)).await;
    world.engine.set_away(false);
    let begin = Instant::now();
    let back = world.wait_until(1, "without an error", |status| status.error.is_empty()).await;
    assert_eq!(back.state, Running);
    assert!(world.wait_for_state(2, Running).await.error.is_empty());
    assert!(begin.elapsed() < Duration::from_secs(60));
    assert_eq!(world.engine.counts().started, 2, "no task was started twice");
}

#[tokio::test(start_paused = true)]
async fn many_tasks_start_side_by_side_up_to_a_bound() {
    let mut world = AgentFixture::new(&["FAKE_START_MS=100"]);
    let begin = Instant::now();
    for id in 1..=200 {
        world.set_desired(id, Running);
    }
    world.assign_all();
    for id in 1..=200 {
        world.wait_for_state(id, Running).await;
    }
    assert_eq!(world.engine.counts().busy_max, START_PARALLEL_MAX);
    assert!(begin.elapsed() < Duration::from_millis(200 / START_PARALLEL_MAX as u64 * 100 + 500));
}

#[tokio::test(start_paused = true)]
async fn slow_pulls_do_not_hold_up_others() {
    let mut world = AgentFixture::new(&["FAKE_PREPARE_MS=600000"]);
    for id in 1..=40 {
        world.set_desired(id, Running);
    }
    world.assign_all();
    world.wait_until(1, "pulling", |status| !status.message.is_empty()).await;
    let begin = Instant::now();
    world.spec.container.env.clear();
    // A task of another service, whose image does not have to be pulled.
    world.set_desired(100, Running);
    world.assigned_tasks.get_mut(&TaskId(100)).unwrap().spec = 2;
    let task = world.assigned_tasks[&TaskId(100)].clone();
    let mut update = world.update(world.number, vec![task], Vec::new());
    update.specs[0].number = 2;
    world.agent.update(update).unwrap();
    world.wait_for_state(100, Running).await;
    assert!(begin.elapsed() < Duration::from_secs(15), "{:?}", begin.elapsed());
}

#[tokio::test(start_paused = true)]
async fn update_gap_is_rejected_until_a_complete_set_arrives() {
    let mut world = AgentFixture::new(&[]);
    world.assign(1, Running);
    world.wait_for_state(1, Running).await;
    world.set_desired(2, Running);
    let late = world.update(7, vec![world.assigned_tasks[&TaskId(2)].clone()], Vec::new());
    assert_eq!(world.agent.update(late), Err(AssignmentError::Order { expected: 1, found: 7 }));
    assert!(world.agent.watch(TaskId(2)).is_none());
    world.assign_all();
    world.wait_for_state(2, Running).await;
}

#[tokio::test(start_paused = true)]
async fn complete_set_removes_unassigned_tasks() {
    let mut world = AgentFixture::new(&[]);
    for id in 1..=4 {
        world.set_desired(id, Running);
    }
    world.assign_all();
    for id in 1..=4 {
        world.wait_for_state(id, Running).await;
    }
    // The journal is lost, so the agent does not know the tasks. They continue to run until a session provides a
    // complete set of assignments.
    world.agent.stop().await;
    std::fs::remove_file(world.folder.path().join("agent").join(crate::task::disk::TASK_JOURNAL_FILE))
        .unwrap();
    world.agent = start_agent(&world.folder, &world.engine, world.clock.clone());
    tokio::time::sleep(Duration::from_secs(3600)).await;
    assert_eq!((world.agent.known_tasks(), world.engine.running()), (0, 4));
    world.agent.session_opened();
    world.assigned_tasks.remove(&TaskId(3));
    world.assign_all();
    world.wait_for_state(1, Running).await;
    tokio::time::sleep(Duration::from_secs(10)).await;
    assert_eq!(
        (world.engine.running(), world.engine.counts().started),
        (3, 4),
        "the agent takes over three tasks and removes the unassigned one"
    );
    // A task that the agent knows but the managers do not assign is stopped before it is removed.
    world.assigned_tasks.remove(&TaskId(4));
    world.assign_all();
    world.wait_for_known_tasks(2).await;
    assert_eq!((world.engine.running(), world.engine.counts().stopped), (2, 1));
}

#[tokio::test(start_paused = true)]
async fn leaving_node_removes_all_tasks() {
    let mut world = AgentFixture::new(&["FAKE_STOP_MS=2000"]);
    for id in 1..=30 {
        world.set_desired(id, Running);
    }
    world.assign_all();
    for id in 1..=30 {
        world.wait_for_state(id, Running).await;
    }
    world.agent.leave().await;
    assert_eq!((world.agent.known_tasks(), world.engine.running()), (0, 0));
    assert_eq!(world.engine.existing_tasks().await.unwrap(), []);
    // The managers send assignments until the session ends. A node that is leaving ignores them.
    world.assign(31, Running);
    world.assign_all();
    assert_eq!(world.agent.known_tasks(), 0);
    world.restart().await;
    assert_eq!(world.agent.known_tasks(), 0);
    // When the node leaves, a task that does not stop in time is removed before the end of its grace period.
    let mut world = AgentFixture::new(&["FAKE_STOP_MS=600000"]);
    world.spec.container.stop_grace_period = Some(Duration::from_secs(600));
    world.assign(1, Running);
    world.wait_for_state(1, Running).await;
    let begin = Instant::now();
    world.agent.leave().await;
    assert!(world.engine.existing_tasks().await.unwrap().is_empty());
    assert!(begin.elapsed() <= LEAVE_TASKS_WAIT);
}

#[tokio::test(start_paused = true)]
async fn reassigned_task_does_not_run_twice() {
    let mut world = AgentFixture::new(&["FAKE_STOP_MS=5000"]);
    world.assign(1, Running);
    world.wait_for_state(1, Running).await;
    world.unassign(1);
    world.assign(1, Running);
    let end = world.wait_for_state_of_any_entry(1, Failed).await;
    assert!(end.error.contains("assigned to it again"), "{}", end.error);
    assert_eq!((world.engine.counts().started, world.engine.running()), (1, 0));
}

#[tokio::test(start_paused = true)]
async fn reports_are_resent_until_acknowledged() {
    let mut world = AgentFixture::new(&[]);
    world.assign(1, Running);
    world.wait_for_state(1, Running).await;
    world.agent.wait_for_reports().await;
    let (first, reports) = world.agent.take_reports().unwrap();
    assert_eq!(reports[0].status.state, Running);
    let begin = Instant::now();
    world.agent.wait_for_reports().await;
    assert!(begin.elapsed() >= REPORTS_ANSWER_WAIT);
    let (second, again) = world.agent.take_reports().unwrap();
    assert!(second > first && again == reports);
    world.agent.acknowledge_reports(second);
    assert_eq!(world.collect_reports().await, []);
}

#[tokio::test(start_paused = true)]
async fn restored_task_waits_for_registry_credentials() {
    let mut world = AgentFixture::new(&["FAKE_PREPARE_MS=60000"]);
    let id = PayloadId::for_image_pull(ServiceId(1), 1);
    world.payloads.insert((id, 3), AssignedPayload { id, ..payload(1, 3, "hunter2hunter2") });
    world.assign(1, Running);
    world.wait_until(1, "pulling", |status| !status.message.is_empty()).await;
    world.restart().await;
    tokio::time::sleep(Duration::from_secs(3600)).await;
    world.wait_for_state(1, Preparing).await;
    world.agent.session_opened();
    world.assign_all();
    world.wait_for_state(1, Running).await;
    assert_eq!(world.engine.counts().prepared, 1);
}

#[tokio::test(start_paused = true)]
async fn damaged_journal_does_not_affect_running_tasks() {
    let mut world = AgentFixture::new(&[]);
    world.assign(1, Running);
    world.wait_for_state(1, Running).await;
    world.agent.stop().await;
    let journal = world.folder.path().join("agent").join(crate::task::disk::TASK_JOURNAL_FILE);
    let mut bytes = std::fs::read(&journal).unwrap();
    let middle = bytes.len() / 3;
    bytes[middle] ^= 0xff;
    std::fs::write(&journal, bytes).unwrap();
    world.agent = start_agent(&world.folder, &world.engine, world.clock.clone());
    world.agent.session_opened();
    world.assign_all();
    world.wait_for_state(1, Running).await;
    assert_eq!(world.engine.counts().started, 1);
    assert!(
        std::fs::read_dir(journal.parent().unwrap())
            .unwrap()
            .any(|file| { file.unwrap().file_name().to_string_lossy().contains("damaged") })
    );
}
