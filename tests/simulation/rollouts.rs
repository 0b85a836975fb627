//! Canary and blue-green rollouts with changing leaders, failing proposals and random faults.
//!
//! Not here: single rules, which the files `canary-*` and `blue-green*` in `scenarios/` show.

use std::sync::Arc;
use std::time::Duration;

use harness::sample;
use model::limits::LOAD_PERIOD;
use model::object::rollout::RolloutPhase;
use model::object::{NodeAvailability, NodeState, ServiceMode, ServiceSpec, Task};
use model::random::SeededRandom;

use crate::services::cluster::{ServiceWorld, serves};
use crate::services::traffic::{SimulatedTraffic, promote};
use crate::services::worker::TaskBehaviour;
use crate::world::fixtures::roll_back;
use crate::world::{RandomChoices, seeds};

const REPLICAS: usize = 4;

fn start(seed: u64, canary: &str, keep: &str) -> ServiceWorld {
    let mut world = ServiceWorld::new(seed);
    (0..3).for_each(|node| world.add_node(&format!("n{node}"), |_| {}));
    let slow = TaskBehaviour { start: Duration::from_secs(6), ..TaskBehaviour::default() };
    world.images.extend(["v2", "v3"].map(|image| (image.to_owned(), slow)));
    world.images.insert("crash".into(), TaskBehaviour { end: Some((Duration::from_secs(2), 1)), ..slow });
    let labels =
        [("canary", canary), ("keep", keep), ("weight", "20%,50%"), ("hold", "15s"), ("gate", "http5xx<1%")];
    let mut spec = ServiceSpec {
        name: "web".into(),
        labels: labels.map(|(name, value)| (format!("swarm.rollout.{name}"), value.to_owned())).into(),
        mode: ServiceMode::Replicated { replicas: REPLICAS as u64 },
        ..ServiceSpec::default()
    };
    spec.task.container.image = "v1".into();
    world.create_service(spec);
    assert!(world.settle());
    world
}

/// Returns the images of the tasks that should run, and checks that these tasks serve.
fn images(world: &ServiceWorld) -> Vec<String> {
    let tables = world.store.snapshot();
    let service = world.service("web");
    let image = |task: &Arc<Task>| {
        assert!(serves(&tables, task), "{task:?}");
        service.spec_at(task.spec).unwrap().task.container.image.clone()
    };
    tables.tasks_of_service(service.id).filter(|task| task.should_run()).map(image).collect()
}

#[test]
fn new_leader_continues_a_rollout_in_each_phase() {
    use RolloutPhase::*;
    let good = [Starting, Step(0), Step(1), Expanding, Keeping];
    #[rustfmt::skip]
    let cases = [ // canary, failed requests of the new version, phases, final image
        ("1",    "v2.errors=0", &good[..],  "v2"),
        ("1",    "v2.errors=5", &good[..2], "v1"),
        ("100%", "v2.errors=5", &good[..2], "v1"),
    ];
    seeds(sample::rounds(2, 10), |seed| {
        for (canary, errors, expected, image) in cases {
            let mut world = start(seed, canary, "20s");
            let traffic = SimulatedTraffic::parse(&["rate=100", errors]).unwrap();
            world.forget_served();
            world.limit_decisions(1 + seed as usize % 4);
            world.update_service("web", |spec| spec.task.container.image = "v2".into());
            world.run(Duration::ZERO);
            let mut phases = Vec::new();
            for _ in 0..30 {
                let phase = world.service("web").rollout.as_ref().map(|status| status.phase.clone());
                if let Some(phase) = phase.filter(|phase| phases.last() != Some(phase) && *phase != Finishing)
                {
                    phases.push(phase);
                    world.new_leader();
                }
                traffic.run(&mut world, "web", LOAD_PERIOD);
            }
            let service = world.service("web");
            assert_eq!(phases, expected, "{canary} {errors}");
            assert_eq!(images(&world), [image; REPLICAS], "{canary} {errors}");
            assert_eq!((service.rollout.is_some(), world.served[&service.id].0), (false, REPLICAS));
        }
    });
}

#[test]
fn rollouts_converge_after_random_operations() {
    seeds(sample::rounds(10, 60), |seed| {
        let mut random = SeededRandom::new(seed, "rollouts");
        let mut below = |limit: usize| random.below(limit);
        let mut world = start(seed, ["1", "50%", "100%"][below(3)], ["0s", "20s"][below(2)]);
        let traffic = SimulatedTraffic::parse(&["rate=100", "v3.errors=20"]).unwrap();
        world.limit_decisions(1 + below(8));
        world.faults.failing = 7;
        for _ in 0..30 {
            act(&mut world, &mut below);
            traffic.run(&mut world, "web", LOAD_PERIOD * below(3) as u32);
        }
        world.faults.failing = 0;
        for node in ["n0", "n1", "n2"] {
            world.edit_node(node, |node| {
                node.status.state = NodeState::Ready;
                node.spec.availability = NodeAvailability::Active;
            });
        }
        traffic.run(&mut world, "web", Duration::from_secs(30));
        world.update_service("web", |spec| {
            spec.task.container.image = "last".into();
            spec.mode = ServiceMode::Replicated { replicas: REPLICAS as u64 };
        });
        traffic.run(&mut world, "web", Duration::from_secs(90));
        // Old tasks that crash get too little traffic for the gates.
        while promote(&mut world, "web") {}
        assert!(world.settle(), "{:?} {:?}", world.service("web").update, world.service("web").rollout);
        let service = world.service("web");
        assert_eq!(images(&world), ["last"; REPLICAS], "{:?} {:?}", service.update, service.rollout);
        assert_eq!(service.rollout, None);
    });
}

/// Performs one random operation or fault. The node `n0` never fails.
fn act(world: &mut ServiceWorld, below: &mut impl FnMut(usize) -> usize) {
    let node = format!("n{}", 1 + below(2));
    let now = world.wall();
    match below(10) {
        0 | 1 => {
            let image = ["v1", "v2", "v3", "crash"][below(4)];
            world.update_service("web", |spec| spec.task.container.image = image.into());
        }
        2 => {
            let replicas = below(7) as u64;
            world.update_service("web", |spec| spec.mode = ServiceMode::Replicated { replicas });
        }
        3 => world.edit_service("web", |service| roll_back(service, now)),
        4 => {
            promote(world, "web");
        }
        5 => {
            let tables = world.store.snapshot();
            let tasks: Vec<_> = tables.tasks.iter().filter(|task| task.is_serving()).collect();
            tasks.get(below(tasks.len().max(1))).into_iter().for_each(|task| world.kill(task));
        }
        6 => {
            world.edit_node(&node, |node| node.status.state = NodeState::Down);
            world.crash_node(&node);
        }
        7 => {
            let availability = [NodeAvailability::Active, NodeAvailability::Drain][below(2)];
            world.edit_node(&node, |node| {
                node.status.state = NodeState::Ready;
                node.spec.availability = availability;
            });
        }
        _ => world.new_leader(),
    }
}
