//! The conditions that must hold after random operations, and the runs that check them.

use std::time::Duration;

use model::limits::{DECISION_TASKS_MAX, PROPOSAL_CHANGES_MAX};
use model::object::lifecycle::{UpdateConfig, UpdateOrder};
use model::object::{NodeAvailability, Service, ServiceMode, ServiceSpec, TaskState};
use model::policy::slot_order::ORDER_LABEL;
use store::{ObjectWrite, ProposedChange, Tables};

use super::cluster::serves;
use super::random::{GOOD, NODES, RandomOperations};
use super::show;
use crate::world::RandomChoices;

const NOTHING: Option<Vec<Vec<ProposedChange>>> = Some(Vec::new());

impl RandomOperations {
    /// Checks that the cluster converges and that every service has the requested tasks.
    pub fn expect_converged(&mut self) {
        assert!(self.world.settle(), "the cluster does not converge:\n{}", self.describe());
        let tables = self.world.store.snapshot();
        assert_eq!(tables.services.len(), self.services.len(), "removed services must not exist");
        let (mut tasks, mut services) = self.world.control().planner().known();
        tasks.retain(|task| tables.tasks.get(*task).is_none());
        services.retain(|service| tables.services.get(*service).is_none());
        assert!(
            tasks.is_empty() && services.is_empty(),
            "the planner still has state of removed objects: {tasks:?} {services:?}"
        );
        for service in tables.services.iter() {
            let tasks: Vec<_> = tables.tasks_of_service(service.id).collect();
            let serving = tasks.iter().filter(|task| serves(&tables, task)).count();
            let has_main = tables.main_service(service.spec()).is_some_and(|main| main.waiting.is_none());
            if service.spec().policy().group.is_member() && !has_main {
                continue;
            }
            if service.waiting.is_some() {
                assert!(lacks_dependency(&tables, service), "{} {:?}", service.name(), service.waiting);
                continue;
            }
            let run = service.job.map(|job| job.iteration);
            let done = |task: &&&std::sync::Arc<model::object::Task>| {
                task.status.state == TaskState::Complete && task.job_iteration == run
            };
            let (found, expected) = match service.spec().mode {
                ServiceMode::Replicated { replicas } => (serving, replicas as usize),
                ServiceMode::Global => (serving, NODES),
                ServiceMode::ReplicatedJob { completions, .. } => {
                    (tasks.iter().filter(done).count(), completions as usize)
                }
                ServiceMode::GlobalJob => (tasks.iter().filter(done).count(), NODES),
            };
            assert_eq!(found, expected, "{}:\n{}", service.name(), self.describe());
            let under_way = service.update.as_ref().is_some_and(|update| update.state.is_in_progress());
            assert!(!under_way, "{} {:?}", service.name(), service.update);
            let is_rebalanced = service.rebalance_requests == service.rebalance_completed;
            // The API passes a request for a member to its main service.
            let is_moved = matches!(service.spec().mode, ServiceMode::Replicated { .. })
                && model::policy::group::main_service_name(&service.spec().labels).is_none();
            assert!(is_rebalanced || !is_moved, "the rebalance of {} does not end", service.name());
            for task in tasks.iter().filter(|task| task.should_run() && !service.spec().mode.is_job()) {
                let node = task.node.and_then(|node| tables.nodes.get(node)).map(|node| &**node);
                assert!(control::services::is_up_to_date(service, task, node), "{task:?}");
            }
        }
    }

    fn describe(&self) -> String {
        let describe = |name: &String| {
            let labels = vec![format!("{:?}", self.world.service(name).spec().labels)];
            [show::service(&self.world, name), labels, show::tasks(&self.world, name, true)].concat()
        };
        Vec::from_iter(self.services.iter().flat_map(describe)).join("\n")
    }

    /// Checks that a full pass of this leader and of a new one results in no changes.
    pub fn expect_nothing_to_do(&mut self) {
        // A full pass can still remove old specs that no task uses.
        let before = self.world.store.snapshot();
        self.world.control_mut().request_full_pass();
        for change in self.world.pass().expect("a full pass is due").concat() {
            let ProposedChange::Service(ObjectWrite::Update { value, .. }) = change else {
                panic!("{change:?}")
            };
            let mut expected = Service::clone(before.services.get(value.id).expect("the service exists"));
            expected.earlier.retain(|number, _| value.earlier.contains_key(number));
            assert_eq!(*value, expected);
        }
        while let Some(proposals) = self.world.pass() {
            assert!(proposals.is_empty(), "rest of the full pass: {proposals:?}");
        }
        self.world.control_mut().request_full_pass();
        assert_eq!(self.world.pass(), NOTHING, "second full pass");
        self.world.new_leader();
        assert_eq!(self.world.pass(), NOTHING, "first pass of a new leader");
        assert_eq!(self.world.pass(), NOTHING, "first check of the gates");
        assert_eq!(self.world.pass(), NOTHING, "first check of maintenance");
        let passes = self.world.passes;
        self.world.run(Duration::from_secs(600));
        assert_eq!(self.world.passes, passes, "the planner must not run while nothing changes");
    }
}

/// Returns `true` if a service depends on a service that was removed or can have no tasks.
fn lacks_dependency(tables: &Tables, service: &Service) -> bool {
    let mut dependencies = service.spec().policy().dependencies.iter();
    dependencies.any(|dependency| {
        let other = tables.service_by_name(&dependency.name);
        other.is_none_or(|other| {
            other.waiting.is_some() || other.spec().mode == ServiceMode::Replicated { replicas: 0 }
        })
    })
}

/// Returns the maximum number of tasks per decision. With some seeds, it is so low that decisions are divided into
/// several parts.
fn decided_max(seed: u64) -> usize {
    [DECISION_TASKS_MAX, 1, DECISION_TASKS_MAX, 3, 7][(seed % 5) as usize]
}

/// Runs random operations, ends all faults, and checks that the cluster converges.
pub fn run_with_faults(seed: u64, acts: usize) {
    let mut chaos = RandomOperations::new(seed);
    // With some seeds, a part of the proposals fails because of conflicts.
    chaos.world.faults.failing = [0, 0, 5, 20][(seed % 4) as usize];
    chaos.world.limit_decisions(decided_max(seed));
    for _ in 0..acts {
        chaos.act();
        assert!(chaos.world.largest <= PROPOSAL_CHANGES_MAX);
    }
    chaos.heal();
    chaos.expect_converged();
    chaos.expect_nothing_to_do();
}

/// Runs a service without faults. Random updates, drains, rebalances and leader changes must always keep the number of
/// serving tasks within the limits of the update configuration.
pub fn run_without_faults(seed: u64) {
    let mut chaos = RandomOperations::new(seed);
    chaos.world.limit_decisions(decided_max(seed));
    let replicas = 2 + chaos.random.below(7);
    let parallelism = 1 + chaos.random.below(3);
    let order = chaos.random.pick(&[UpdateOrder::StopFirst, UpdateOrder::StartFirst]);
    let mut spec = ServiceSpec { name: "web".into(), ..ServiceSpec::default() };
    spec.mode = ServiceMode::Replicated { replicas: replicas as u64 };
    spec.task.container.image = GOOD[0].into();
    spec.update = Some(UpdateConfig {
        parallelism: parallelism as u64,
        order: Some(order),
        delay: Duration::from_millis(chaos.random.pick(&[0, 700])),
        ..UpdateConfig::default()
    });
    let is_ordered = seed.is_multiple_of(3);
    spec.labels.extend(is_ordered.then(|| (ORDER_LABEL.into(), "slots".into())));
    chaos.world.create_service(spec);
    chaos.services.push("web".into());
    assert!(chaos.world.settle());
    chaos.world.forget_served();
    for _ in 0..25 {
        let node = format!("n{}", chaos.random.below(NODES - 1)); // the last node always remains available
        match chaos.random.below(5) {
            0 => chaos.world.new_leader(),
            1 => chaos.world.edit_node(&node, |node| node.spec.availability = NodeAvailability::Drain),
            2 => chaos.world.edit_node(&node, |node| node.spec.availability = NodeAvailability::Active),
            3 => chaos.world.edit_service("web", |service| service.rebalance_requests += 1),
            _ => {
                let image = chaos.random.pick(&GOOD);
                chaos.world.update_service("web", |spec| spec.task.container.image = image.into());
            }
        }
        let pause = Duration::from_millis(chaos.random.pick(&[0, 100, 700, 1100, 3000]));
        chaos.world.run(pause);
    }
    assert!(chaos.world.settle());
    let (fewest, most) = chaos.world.served[&chaos.world.service("web").id];
    let (least, greatest) = match order {
        _ if is_ordered => (replicas - 1, replicas),
        UpdateOrder::StopFirst => (replicas.saturating_sub(parallelism), replicas),
        // Tasks of an earlier, interrupted update may still be stopping.
        UpdateOrder::StartFirst => (replicas, replicas + 2 * parallelism),
    };
    let text = format!("{fewest} to {most} of {replicas} by {parallelism}, {order}");
    assert!(fewest >= least && most <= greatest, "{text}");
}
