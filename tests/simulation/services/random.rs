//! Random operations and faults, and their repair. `convergence` checks the result.

use std::collections::BTreeMap;
use std::time::Duration;

use model::object::container::Mount;
use model::object::lifecycle::{FailureAction, Ratio, RestartPolicy, UpdateConfig, UpdateOrder};
use model::object::replica_data::exclusive_data;
use model::object::service::NetworkAttachment;
use model::object::{NodeAvailability, NodeState, ServiceMode, ServiceSpec, TaskSlot, TaskState};
use model::policy::data::WRITERS_LABEL;
use model::policy::dependency::AFTER_LABEL;
use model::policy::group::WITH_LABEL;
use model::policy::slot_order::ORDER_LABEL;
use model::random::SeededRandom;

use super::cluster::ServiceWorld;
use super::networks;
use super::worker::TaskBehaviour;
use crate::world::RandomChoices;

pub const NODES: usize = 4;
pub const GOOD: [&str; 3] = ["good1", "good2", "good3"];
pub const BAD: [&str; 3] = ["fails", "rejected", "never"];

pub struct RandomOperations {
    pub world: ServiceWorld,
    pub random: SeededRandom,
    pub services: Vec<String>,
}

fn attached(names: &[&str]) -> Vec<NetworkAttachment> {
    let attachment =
        |name: &&str| NetworkAttachment { target: (*name).into(), ..NetworkAttachment::default() };
    names.iter().map(attachment).collect()
}

impl RandomOperations {
    pub fn new(seed: u64) -> Self {
        let mut world = ServiceWorld::new(seed);
        let second = Duration::from_secs(1);
        let good = TaskBehaviour { start: second, stop: second / 2, ..TaskBehaviour::default() };
        world.images.extend(GOOD.map(|image| (image.to_string(), good)));
        world.images.insert("fails".into(), TaskBehaviour { end: Some((second, 1)), ..good });
        world.images.insert("rejected".into(), TaskBehaviour { rejected: true, ..good });
        world.images.insert("never".into(), TaskBehaviour { ready: None, ..good });
        world.images.insert("work".into(), TaskBehaviour { end: Some((second * 5, 0)), ..good });
        for node in 0..NODES {
            world.add_node(&format!("n{node}"), |_| {});
        }
        networks::create(&mut world, "front", Some("10.1.0.0/25")).expect("the network does not exist yet");
        networks::create(&mut world, "back", None).expect("the network does not exist yet");
        Self { world, random: SeededRandom::new(seed, "chaos"), services: Vec::new() }
    }

    /// Performs one random operation or fault, and runs the cluster for a random time.
    pub fn act(&mut self) {
        let node = format!("n{}", self.random.below(NODES));
        match self.random.below(14) {
            0 | 1 if self.services.len() < 4 => self.create(),
            0..=4 if !self.services.is_empty() => self.update(),
            5 => {
                let to = self.random.pick(&[
                    NodeAvailability::Active,
                    NodeAvailability::Pause,
                    NodeAvailability::Drain,
                ]);
                self.world.edit_node(&node, |node| node.spec.availability = to);
            }
            6 => self.go_down(&node),
            7 => self.world.edit_node(&node, |node| node.status.state = NodeState::Ready),
            8 => self.kill(),
            9 => self.world.new_leader(),
            10 if !self.services.is_empty() => {
                let service = self.random.below(self.services.len());
                let name = self.services[service].clone();
                match self.random.below(3) {
                    0 => {
                        self.world.edit_service(&name, |service| service.removed = true);
                        self.services.remove(service);
                    }
                    _ => self.world.edit_service(&name, |service| service.rebalance_requests += 1),
                }
            }
            11 => {
                let value = self.random.pick(&["a", "b"]);
                self.world
                    .edit_node(&node, |node| drop(node.spec.labels.insert("zone".into(), value.into())));
            }
            12 if !self.services.is_empty() => self.pause_or_resume(),
            13 if !self.services.is_empty() => self.add_member(),
            _ => {}
        }
        let pause = Duration::from_millis(self.random.pick(&[0, 50, 500, 1500, 5000]));
        self.world.run(pause);
        self.expect_one_replica_per_copy();
    }

    /// Checks that no two replicas should run on the same copy, unless their service declares it.
    fn expect_one_replica_per_copy(&self) {
        let tables = self.world.store.snapshot();
        for service in tables.services.iter() {
            let mut writers = BTreeMap::new();
            for task in tables.tasks_of_service(service.id).filter(|task| task.should_run()) {
                let (TaskSlot::Number(slot), Some(node)) = (task.slot, task.node) else { continue };
                for data in exclusive_data(service, service.spec(), slot) {
                    let writer = *writers.entry((node, data)).or_insert(slot);
                    assert_eq!(writer, slot, "two replicas of {} use the same copy", service.name());
                }
            }
        }
    }

    /// Pauses the update of a service, or resumes a paused one.
    fn pause_or_resume(&mut self) {
        let service = self.random.below(self.services.len());
        let now = self.world.wall();
        self.world.edit_service(&self.services[service], |service| {
            let Some(update) = &mut service.update else { return };
            if !update.pause("alice", now) {
                update.resume("alice", now);
            }
        });
    }

    fn go_down(&mut self, node: &str) {
        self.world.edit_node(node, |node| node.status.state = NodeState::Down);
        if self.random.below(2) == 0 {
            self.world.crash_node(node); // otherwise, the node is only disconnected and its tasks continue to run
        }
    }

    fn kill(&mut self) {
        let tables = self.world.store.snapshot();
        let running: Vec<_> =
            tables.tasks.iter().filter(|task| task.status.state == TaskState::Running).collect();
        if !running.is_empty() {
            let task = running[self.random.below(running.len())];
            self.world.kill(task);
        }
    }

    fn create(&mut self) {
        let name = format!("s{}", self.world.store.snapshot().services.len() + 10 * self.services.len());
        if self.services.contains(&name) {
            return;
        }
        let at_a_time = self.random.below(3) as u64 + 1;
        let mode = match self.random.below(6) {
            0 => ServiceMode::Global,
            1 => ServiceMode::ReplicatedJob { concurrent_max: at_a_time, completions: 5 },
            2 => ServiceMode::GlobalJob,
            _ => ServiceMode::Replicated { replicas: self.random.below(8) as u64 },
        };
        let mut spec = ServiceSpec { name: name.clone(), mode, ..ServiceSpec::default() };
        spec.task.container.image =
            if mode.is_job() { "work".into() } else { self.random.pick(&GOOD).into() };
        spec.task.restart = Some(RestartPolicy {
            delay: Some(Duration::from_millis(self.random.pick(&[0, 200, 2000]))),
            delay_max: Some(Duration::from_secs(5)),
            ..RestartPolicy::default()
        });
        if self.random.below(2) == 0 && !mode.is_job() {
            spec.update = Some(UpdateConfig {
                parallelism: at_a_time - 1,
                delay: Duration::from_millis(self.random.pick(&[0, 0, 1000])),
                failure_action: Some(self.random.pick(&[
                    FailureAction::Pause,
                    FailureAction::Continue,
                    FailureAction::Rollback,
                ])),
                monitor: Some(Duration::from_secs(2)),
                failure_ratio_max: Ratio::new(self.random.pick(&[0.0, 0.3, 1.0])).unwrap_or_default(),
                order: Some(self.random.pick(&[UpdateOrder::StopFirst, UpdateOrder::StartFirst])),
                progress_deadline: (self.random.below(2) == 0).then_some(Duration::from_secs(20)),
                healthy_min: Some(Duration::from_millis(self.random.pick(&[0, 500]))),
            });
            spec.rollback = spec.update.clone().filter(|_| self.random.below(2) == 0);
        }
        spec.task.networks = match self.random.below(4) {
            0 => attached(&["front"]),
            1 => attached(&["back", "front"]),
            _ => Vec::new(),
        };
        if self.random.below(3) == 0 {
            let source = self.random.pick(&[
                "data",
                "data-{{.Service.Name}}",
                "data-{{.Service.Name}}-{{.Task.Slot}}",
            ]);
            spec.task.container.mounts = vec![Mount { source: source.into(), ..Mount::default() }];
            if at_a_time == 1 {
                spec.labels.insert(WRITERS_LABEL.into(), "many".into());
            }
        }
        networks::resolve(&self.world, &mut spec).expect("both networks exist");
        if self.random.below(2) == 0 && !self.services.is_empty() {
            let other = self.random.below(self.services.len());
            let other = self.world.service(&self.services[other]);
            let condition = if other.spec().mode.is_job() {
                "completed"
            } else {
                self.random.pick(&["started", "healthy"])
            };
            spec.labels.insert(AFTER_LABEL.into(), format!("{}:{condition}", other.name()));
        }
        if at_a_time == 2 {
            spec.labels.insert(ORDER_LABEL.into(), "slots".into());
        }
        self.world.create_service(spec);
        self.services.push(name);
    }

    fn add_member(&mut self) {
        let main = self.random.below(self.services.len());
        let main = self.world.service(&self.services[main]);
        let name = format!("m{}", self.world.store.snapshot().version.0);
        let mode = main.spec().mode;
        if mode.is_job() || main.spec().policy().group.is_member() {
            return;
        }
        let labels = [(WITH_LABEL.into(), main.name().into())].into();
        let mut spec = ServiceSpec { name: name.clone(), mode, labels, ..ServiceSpec::default() };
        spec.task.container.image = self.random.pick(&GOOD).into();
        spec.task.restart.clone_from(&main.spec().task.restart);
        spec.update.clone_from(&main.spec().update);
        if self.random.below(3) == 0 {
            let source = "data-{{.Service.Name}}-{{.Task.Slot}}".into();
            spec.task.container.mounts = vec![Mount { source, ..Mount::default() }];
        }
        self.world.create_service(spec);
        self.services.push(name);
    }

    fn update(&mut self) {
        let service = self.random.below(self.services.len());
        let name = self.services[service].clone();
        let image = if self.random.below(3) == 0 { self.random.pick(&BAD) } else { self.random.pick(&GOOD) };
        let replicas = self.random.below(8) as u64;
        let what = self.random.below(3);
        self.world.update_service(&name, |spec| match (what, spec.mode) {
            (0, ServiceMode::Replicated { .. }) => spec.mode = ServiceMode::Replicated { replicas },
            (1, mode) if !mode.is_job() => {
                spec.task.placement.constraints = vec!["node.labels.zone!=b".into()]
            }
            (_, mode) if mode.is_job() => spec.task.force_update += 1,
            _ => {
                spec.task.placement.constraints.clear();
                spec.task.container.image = image.into();
            }
        });
    }

    /// Ends all faults, and changes all services so that their tasks can run.
    pub fn heal(&mut self) {
        self.world.faults.failing = 0;
        for node in 0..NODES {
            self.world.edit_node(&format!("n{node}"), |node| {
                node.status.state = NodeState::Ready;
                node.spec.availability = NodeAvailability::Active;
            });
        }
        for name in self.services.clone() {
            let service = self.world.service(&name);
            let [first, second] = [1, 2].map(|slot| exclusive_data(&service, service.spec(), slot));
            let needs_node_per_replica = !first.is_disjoint(&second);
            let tables = self.world.store.snapshot();
            let is_ordered = tables
                .main_service(service.spec())
                .unwrap_or(&service)
                .spec()
                .labels
                .contains_key(ORDER_LABEL);
            self.world.update_service(&name, |spec| {
                if let ServiceMode::Replicated { replicas } = &mut spec.mode
                    && needs_node_per_replica
                {
                    *replicas = 1;
                }
                // The repair of several slots with an order waits for longer than the deadline.
                if is_ordered {
                    spec.update.iter_mut().for_each(|update| update.progress_deadline = None);
                }
                spec.task.placement.constraints.clear();
                if !spec.mode.is_job() {
                    spec.task.container.image = "good1".into();
                }
            });
        }
    }
}
