//! The verdict about one service: whether it works, since when, and if not, why and what helps.

use std::collections::BTreeMap;
use std::time::Duration;

use model::engine_api::problem::{ProblemSeverity, ServiceState, ServiceVerdict};
use model::object::doubt::{Claim, Doubt, DoubtReason};
use model::object::lifecycle::UpdateConfig;
use model::object::ports::PublishMode;
use model::object::service::UpdateState;
use model::object::task_error::TaskCause;
use model::object::{Service, ServiceMode, Task, TaskState};
use model::time::Timestamp;
use store::Tables;

use super::causes::{CauseFinder, ServiceFindings};
use super::slots::ServiceSlot;
use crate::evidence;
use crate::placement::could_run;
use crate::services::spec::up_to_date::is_up_to_date;

/// Time in which nodes report that another program uses a new published port.
const PORT_REPORT_TIME: Duration = Duration::from_secs(2);

/// Judges services of the same tables. Information about nodes is collected only once.
pub struct ServiceJudge<'a> {
    tables: &'a Tables,
    finder: CauseFinder<'a>,
    /// `None` until the first call of `observed_verdict`.
    doubts: Option<BTreeMap<Claim, &'a Doubt>>,
    now: Timestamp,
    has_leader: bool,
}

impl<'a> ServiceJudge<'a> {
    /// Without a leader, `tables` can be outdated, so the state of every service is unknown.
    pub fn new(tables: &'a Tables, now: Timestamp, has_leader: bool) -> Self {
        Self { tables, finder: CauseFinder::new(tables, now), doubts: None, now, has_leader }
    }

    /// Like `verdict`, with the doubts of the leader. Decisions do not use this verdict, because any visitor of a route can cause
    /// a doubt.
    pub fn observed_verdict(&mut self, service: &Service) -> ServiceVerdict {
        let mut verdict = self.verdict(service);
        if !matches!(verdict.state, ServiceState::Works | ServiceState::Starting | ServiceState::Finished) {
            return verdict;
        }
        let tables = self.tables;
        let doubts = self
            .doubts
            .get_or_insert_with(|| tables.doubts.iter().map(|doubt| (doubt.claim, &**doubt)).collect());
        let claims = [Claim::TasksWork, Claim::ClientsSucceed, Claim::RoutesAreOpen];
        let doubt = claims.iter().find_map(|claim| doubts.get(&claim(service.id)));
        if let Some(doubt) = doubt
            && let Some(problem) = evidence::problems::describe(tables, doubt)
        {
            let is_serving = || tables.tasks_of_service(service.id).any(|task| task.is_serving());
            verdict.state = match doubt.reason {
                DoubtReason::SlowStart { .. } => ServiceState::Starting,
                DoubtReason::Symptom { others_work: true, .. } | DoubtReason::UnusableRoute { .. } => {
                    ServiceState::Degraded
                }
                DoubtReason::RefusedConnections(_) if problem.quiet => verdict.state,
                DoubtReason::RefusedConnections(_) if problem.severity == ProblemSeverity::Warning => {
                    ServiceState::Degraded
                }
                DoubtReason::MissingTasks if is_serving() => ServiceState::Degraded,
                _ => ServiceState::Failing,
            };
            verdict.since.clone_from(&problem.since);
            verdict.causes.push(problem);
        }
        verdict
    }

    pub fn verdict(&mut self, service: &Service) -> ServiceVerdict {
        let verdict = verdict(self.tables, &self.finder.find(service), service, self.now);
        if self.has_leader {
            verdict
        } else {
            ServiceVerdict { causes: verdict.causes, ..ServiceVerdict::default() }
        }
    }
}

fn verdict(
    tables: &Tables,
    found: &ServiceFindings<'_>,
    service: &Service,
    now: Timestamp,
) -> ServiceVerdict {
    let unstable = stable_in(service, &found.slots, now);
    let state = match state(service, found, unstable) {
        ServiceState::Works if is_update_unplanned(tables, service, &found.slots) => ServiceState::Updating,
        state => state,
    };
    let causes = found.causes.iter().map(|cause| cause.problem.clone()).collect();
    let all_serve = found.slots.iter().all(|slot| slot.wanted.is_some_and(Task::is_serving));
    let is_verifying = state == ServiceState::Starting && all_serve && !found.slots.is_empty();
    let next_run = service.schedule.as_ref().and_then(|status| status.next_at());
    ServiceVerdict {
        state,
        since: since(service, found, state).to_rfc3339(),
        causes,
        needs_action: match state {
            // The settings of the update decide what happens after a task has failed.
            ServiceState::Updating => is_update_stuck(tables, service, &found.slots),
            _ => {
                !state.has_converged(service.job.is_some())
                    && found.causes.iter().any(|cause| cause.needs_action)
            }
        },
        stable_in_ms: if is_verifying { unstable.as_millis() as u64 } else { 0 },
        next_run: next_run.map(Timestamp::to_rfc3339).unwrap_or_default(),
    }
}

/// Returns `true` between a change of the spec and the leader's decision that begins the update.
fn is_update_unplanned(tables: &Tables, service: &Service, slots: &[ServiceSlot<'_>]) -> bool {
    let is_outdated = |task: &Task| {
        let node = task.node.and_then(|node| tables.nodes.get(node));
        service.spec_at(task.spec).is_some() && !is_up_to_date(service, task, node.map(|node| &**node))
    };
    service.update.is_none()
        && service.job.is_none()
        && slots.iter().filter_map(|slot| slot.wanted).any(is_outdated)
}

/// Returns `true` if a new task waits for a node although no node could ever run it, and no deadline ends the update.
fn is_update_stuck(tables: &Tables, service: &Service, slots: &[ServiceSlot<'_>]) -> bool {
    let is_unplaced = |task: &Task| {
        task.spec == service.current.number && task.status.error.cause().is_some_and(TaskCause::is_placement)
    };
    update_config(service).is_none_or(|config| config.progress_deadline.is_none())
        && slots.iter().filter_map(|slot| slot.wanted).any(is_unplaced)
        && !tables.nodes.iter().any(|node| could_run(node, service.spec()))
}

/// Returns the settings for the service's last update or rollback.
fn update_config(service: &Service) -> Option<&UpdateConfig> {
    let is_rollback = service.update.as_ref().is_some_and(|update| update.state.is_rollback());
    if is_rollback { service.spec().rollback.as_ref() } else { service.spec().update.as_ref() }
}

fn state(service: &Service, found: &ServiceFindings<'_>, unstable: Duration) -> ServiceState {
    let slots = &found.slots;
    let update = service.update.as_ref().map(|update| update.state);
    let complete = slots.iter().filter(|slot| slot.newest.status.state == TaskState::Complete).count() as u64;
    let (wanted, is_finished) = match service.spec().mode {
        ServiceMode::Replicated { replicas } => (replicas, complete >= replicas && ends_by_itself(slots)),
        ServiceMode::Global => (slots.len() as u64, !slots.is_empty() && ends_by_itself(slots)),
        ServiceMode::ReplicatedJob { concurrent_max, completions } => {
            (concurrent_max.min(completions.saturating_sub(complete)), complete >= completions)
        }
        ServiceMode::GlobalJob => (slots.len() as u64, !slots.is_empty() && complete >= slots.len() as u64),
    };
    let serving = slots.iter().filter_map(|slot| slot.wanted).filter(|task| task.is_serving()).count() as u64;
    let serves = |slot: &&ServiceSlot<'_>| {
        slot.wanted.is_some_and(Task::is_serving) && !found.faulty.contains(&slot.slot)
    };
    let is_broken =
        found.causes.iter().any(|cause| (cause.is_lasting || cause.needs_action) && !cause.is_past);
    // A cause that does not last yet, such as a port that has just been reported as used, can still become lasting.
    let is_in_doubt = found.causes.iter().any(|cause| !cause.is_past);
    match update {
        _ if service.waiting.is_some() => ServiceState::Starting,
        _ if service.schedule.is_some() => ServiceState::Scheduled,
        Some(UpdateState::Paused | UpdateState::RollbackPaused) => ServiceState::Paused,
        _ if is_finished => ServiceState::Finished,
        _ if wanted == 0 && matches!(service.spec().mode, ServiceMode::Replicated { .. }) => {
            ServiceState::Stopped
        }
        Some(UpdateState::Updating | UpdateState::RollbackStarted) => ServiceState::Updating,
        _ if is_broken && !slots.iter().any(|slot| serves(&slot)) => ServiceState::Failing,
        _ if is_broken => ServiceState::Degraded,
        _ if is_in_doubt || serving < wanted || slots.is_empty() || !unstable.is_zero() => {
            ServiceState::Starting
        }
        _ => ServiceState::Works,
    }
}

/// Returns `true` if the tasks of a service have completed, and its restart policy does not restart them. This is the
/// normal end of a service such as a database migration, which Compose files define with `restart: "no"`.
fn ends_by_itself(slots: &[ServiceSlot<'_>]) -> bool {
    let has_ended = |slot: &ServiceSlot<'_>| {
        slot.wanted.is_none_or(|task| task.status.state == TaskState::Complete)
            && slot.newest.status.state == TaskState::Complete
    };
    !slots.is_empty() && slots.iter().all(has_ended)
}

fn since(service: &Service, found: &ServiceFindings<'_>, state: ServiceState) -> Timestamp {
    let update = service.update.as_ref();
    let started = service.current.at;
    let tasks = found.slots.iter().filter_map(|slot| slot.wanted);
    match state {
        ServiceState::Failing | ServiceState::Degraded => {
            let lasting = found.causes.iter().filter(|cause| cause.is_lasting && !cause.is_past);
            let since = lasting.filter_map(|cause| Timestamp::from_rfc3339(&cause.problem.since)).min();
            since.unwrap_or(started)
        }
        ServiceState::Paused => update.map_or(started, |update| update.progress_at),
        ServiceState::Updating => update.map_or(started, |update| update.started_at),
        ServiceState::Starting => {
            let missing = tasks.filter(|task| !task.is_serving());
            missing.map(|task| task.meta.created_at).min().unwrap_or(started)
        }
        ServiceState::Works | ServiceState::Finished => {
            let ended = found.slots.iter().map(|slot| slot.newest.state_since());
            ended.chain([started]).max().unwrap_or(started)
        }
        ServiceState::Stopped => service.scaling.as_ref().map_or(started, |status| status.at.max(started)),
        ServiceState::Scheduled | ServiceState::Unknown => started,
    }
}

/// Returns how long the running tasks must still run before they count as stable, and nodes may still report that a new
/// published port is in use.
fn stable_in(service: &Service, slots: &[ServiceSlot<'_>], now: Timestamp) -> Duration {
    let spec = service.spec();
    let previous = service.previous.and_then(|number| service.spec_at(number));
    let has_new_port = service.ports.iter().any(|port| port.mode == PublishMode::Ingress)
        && previous.is_none_or(|previous| previous.endpoint != spec.endpoint);
    let ports = if has_new_port { PORT_REPORT_TIME } else { Duration::ZERO };
    let ports = ports.saturating_sub(now.since(service.current.at));
    if service.job.is_some() {
        return ports;
    }
    let tasks = slots.iter().filter_map(|slot| slot.wanted).filter(|task| task.is_serving());
    tasks.map(|task| monitoring_time_left(service, task, now)).max().unwrap_or_default().max(ports)
}

/// Returns how long a running task must still be observed before it counts as stable.
///
/// The time begins when the task starts. The result is zero for tasks that were running when the managers completed an
/// update, because the managers have already observed them. If the service has a health check or a readiness check, a
/// passed check is sufficient, unless the user has set the monitoring time.
fn monitoring_time_left(service: &Service, task: &Task, now: Timestamp) -> Duration {
    let spec = service.spec();
    let update = service.update.as_ref();
    let config = update_config(service);
    let set = config.and_then(|config| config.monitor).filter(|time| !time.is_zero());
    if set.is_none() && spec.task.has_check(&spec.labels) {
        return Duration::ZERO;
    }
    let since = task.state_since();
    if update.and_then(|update| update.completed_at).is_some_and(|completed| since <= completed) {
        return Duration::ZERO;
    }
    set.unwrap_or_else(|| config.cloned().unwrap_or_default().monitor()).saturating_sub(now.since(since))
}
