//! Watches the steps of canary and blue-green rollouts: withdraws new tasks that fail a gate, and ends steps whose time
//! is over. This folder is pure.
//!
//! Only the leader has the measured traffic, in memory. A new leader starts a new window: it ends a step as soon as its
//! own measurements are good, and only pauses a rollout after it has measured for the duration of a step.
//!
//! - `gate`: compares old and new tasks.
//! - `query`: the gate with a PromQL query.
//! - `phase`: moves a rollout to another phase.
//!
//! Not here: starting and stopping tasks (`services::replace::canary`).

mod gate;
pub(crate) mod phase;
mod query;
pub(crate) mod topic;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use model::object::rollout::{RolloutPhase, RolloutStatus};
use model::object::service::UpdateState;
use model::object::{NodeId, Service, ServiceId, Task};
use model::policy::rollout::{RolloutGate, RolloutPolicy};
use model::time::{Monotonic, Timestamp};

pub use self::gate::{ComparedTraffic, EventSum, VersionTraffic};
use self::gate::{GateVerdict, judge_nodes};
pub use self::phase::{promote, waits_for_user};
pub use self::query::{QueryCheck, query_checks, record_query};
use crate::domains::is_routed;
use store::{ObjectWrite, ProposedChange, Tables};

/// Interval in which the numbers of the gates are stored for users, while their verdict stays the same.
const NUMBERS_PERIOD: Duration = Duration::from_secs(10);
/// When a node has reported this number of attempts for the new tasks, its earlier reports lose half of their weight.
/// Otherwise, a long step would dilute new failures.
const NODE_SAMPLES_MAX: f64 = 10_000.0;

/// The traffic in the new reports of the nodes.
pub type ReportedTraffic = BTreeMap<(ServiceId, NodeId), ComparedTraffic>;

#[derive(Default)]
pub struct RolloutWatch(BTreeMap<ServiceId, StepWindow>);

/// The traffic of one step.
struct StepWindow {
    /// Start of the step, which identifies it.
    step_since: Timestamp,
    opened_at: Monotonic,
    nodes: BTreeMap<NodeId, ComparedTraffic>,
    /// When the numbers were last stored, and their verdict.
    stored: Option<(Monotonic, GateVerdict)>,
}

/// Returns the services whose rollout is in one of its steps.
pub fn services_in_steps(tables: &Tables) -> impl Iterator<Item = (&Arc<Service>, &RolloutStatus)> {
    tables.services.iter().filter_map(|service| Some((service, current_step(service)?)))
}

/// Returns the rollout of a service if it is in one of its steps.
pub fn current_step(service: &Service) -> Option<&RolloutStatus> {
    let status = service.rollout.as_deref()?;
    let is_forward = service.update.as_ref().is_some_and(|update| !update.state.is_rollback());
    (matches!(status.phase, RolloutPhase::Step(_)) && is_forward && !service.removed).then_some(status)
}

/// Returns `true` if the rollout of a service only waits for a user, or for the time at which its old tasks stop.
pub fn is_at_rest(service: &Service) -> bool {
    let Some((status, policy)) = service.rollout.as_ref().zip(RolloutPolicy::of(service.spec())) else {
        return false;
    };
    // A new spec removes the status of the update, until the planner has continued or replaced the rollout.
    let is_current = service.update.as_ref().is_some_and(|update| !update.state.is_rollback());
    is_current && (status.phase == RolloutPhase::Keeping || status.can_promote() && policy.hold.is_none())
}

/// A request that the leader sends for the gate `path`.
#[derive(Clone, Debug)]
pub struct PathCheck {
    pub task: Arc<Task>,
    pub port: u16,
    pub path: String,
}

/// Returns one request for each rollout with the gate `path`. Consecutive rounds select the new tasks in turn.
pub fn path_checks(tables: &Tables, round: usize) -> Vec<PathCheck> {
    let checks = services_in_steps(tables).filter_map(|(service, status)| {
        let mut gates = RolloutPolicy::of(service.spec())?.gates?.into_iter();
        let RolloutGate::Path { port, path } = gates.find(|gate| matches!(gate, RolloutGate::Path { .. }))?
        else {
            return None;
        };
        let is_new = |task: &Task| task.should_run() && task.is_serving() && status.split.is_new(task.spec);
        let tasks: Vec<&Arc<Task>> =
            tables.tasks_of_service(service.id).filter(|task| is_new(task)).collect();
        let task = Arc::clone(tasks.get(round.checked_rem(tasks.len())?)?);
        Some(PathCheck { task, port, path })
    });
    checks.collect()
}

impl PathCheck {
    pub fn record(&self, is_good: bool, traffic: &mut ReportedTraffic) {
        let Some(node) = self.task.node else { return };
        let checks = &mut traffic.entry((self.task.service, node)).or_default().new.checks;
        checks.count += 1.0;
        checks.sum += if is_good { 0.0 } else { 1.0 };
    }
}

impl RolloutWatch {
    /// Adds the traffic since the last call. Each returned change needs a proposal of its own.
    pub fn decide(
        &mut self,
        tables: &Tables,
        traffic: &ReportedTraffic,
        now: Monotonic,
        wall: Timestamp,
    ) -> Vec<ProposedChange> {
        let mut earlier = std::mem::take(&mut self.0);
        let mut changes = Vec::new();
        for (service, status) in services_in_steps(tables) {
            let known = earlier.remove(&service.id).filter(|window| window.step_since == status.since);
            let mut window = known.unwrap_or_else(|| StepWindow {
                step_since: status.since,
                opened_at: now,
                nodes: BTreeMap::new(),
                stored: None,
            });
            let reports = traffic.range((service.id, NodeId(0))..=(service.id, NodeId(u128::MAX)));
            reports.for_each(|((_, node), reported)| window.add(*node, *reported));
            let changed = window.decide(tables, service, now, wall).filter(|changed| *changed != **service);
            changes.extend(changed.map(|changed| ProposedChange::Service(ObjectWrite::update(changed))));
            self.0.insert(service.id, window);
        }
        changes
    }
}

impl StepWindow {
    fn add(&mut self, node: NodeId, reported: ComparedTraffic) {
        let sum = self.nodes.entry(node).or_default();
        let weight = if sum.new.attempts().count > NODE_SAMPLES_MAX { 0.5 } else { 1.0 };
        let weight = if node == query::QUERY_SOURCE { query::EARLIER_RESULTS_WEIGHT } else { weight };
        *sum = reported.plus(*sum, weight);
    }

    fn decide(
        &mut self,
        tables: &Tables,
        service: &Service,
        now: Monotonic,
        wall: Timestamp,
    ) -> Option<Service> {
        let policy = RolloutPolicy::of(service.spec())?;
        let status = service.rollout.as_deref()?;
        let update = service.update.as_ref()?;
        let mut gates =
            policy.gates.clone().unwrap_or_else(|| RolloutGate::defaults(is_routed(tables, service)));
        gates.retain(|gate| {
            status.split.percent > 0 || matches!(gate, RolloutGate::Path { .. } | RolloutGate::Query(_))
        });
        let nodes: Vec<ComparedTraffic> = self.nodes.values().copied().collect();
        let results: Vec<_> = gates.iter().filter_map(|gate| judge_nodes(gate, &nodes)).collect();
        let worst = results.iter().min_by_key(|(verdict, _)| std::cmp::Reverse(*verdict));
        let (verdict, numbers) = worst.cloned().unwrap_or((GateVerdict::Good, String::new()));
        // The time of a step starts again when a user resumes the update.
        let held = wall.since(status.since.max(update.progress_at));
        let over = policy.hold.filter(|hold| update.state == UpdateState::Updating && held >= *hold);
        let mut changed = service.clone();
        let shown = changed.rollout.as_mut()?;
        shown.gates = results.into_iter().map(|(_, text)| text).collect();
        shown.is_worse = verdict == GateVerdict::Worse;
        match (verdict, over) {
            (GateVerdict::Failed, _) => {
                phase::enter(
                    &mut changed,
                    &policy,
                    RolloutPhase::Failed(format!("the gate {numbers}")),
                    "",
                    wall,
                );
            }
            (GateVerdict::Good, Some(_)) => {
                promote(&mut changed, "the gates have passed", wall);
            }
            (GateVerdict::Unknown, Some(hold)) if now.since(self.opened_at) >= hold => {
                let command = format!("swarm rollout promote {}", service.name());
                let cause =
                    format!("too little traffic for the gate {numbers}. Continue anyway with `{command}`");
                phase::pause(&mut changed, cause, wall);
            }
            (GateVerdict::Worse, Some(hold)) if now.since(self.opened_at) >= hold => {
                let name = service.name();
                let cause = format!(
                    "new tasks that are worse than the old ones: {numbers}. Return with `swarm rollout abort {name}`, or \
                     measure again with `swarm rollout resume {name}`"
                );
                phase::pause(&mut changed, cause, wall);
            }
            (GateVerdict::Good | GateVerdict::Unknown | GateVerdict::Worse, _) => {
                if self.stored.is_some_and(|(at, stored)| stored == verdict && now.since(at) < NUMBERS_PERIOD)
                {
                    return None;
                }
                self.stored = Some((now, verdict));
            }
        }
        Some(changed)
    }
}
