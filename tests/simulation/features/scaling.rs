//! A service follows its load, although the cluster is too small for its peak.

use std::time::Duration;

use control::topic::{ControlEffect, ControlEvent, EffectEvent, SessionEvent};
use harness::sample;
use model::limits::LOAD_PERIOD;
use model::object::scaling::replicas;
use model::random::SeededRandom;
use model::wire::load::{LoadReport, LoadSample};

use super::spec;
use crate::services::cluster::ServiceWorld;
use crate::world::{RandomChoices, seeds};

const CPU: i64 = 1_000_000_000;

/// Creates a cluster with room for six tasks of the service `web`.
fn start(seed: u64, target: (&str, &str)) -> ServiceWorld {
    let mut world = ServiceWorld::with_all_features(seed);
    for name in ["n1", "n2"] {
        world.add_node(name, |node| node.description.get_or_insert_default().resources.nano_cpus = 3 * CPU);
    }
    let mut web = spec("web", &[("scale", "0..8"), ("scale.cooldown", "1m"), ("scale.idle", "2m"), target]);
    web.task.resources.reservations.nano_cpus = CPU;
    world.create_service(web);
    world
}

/// Divides the connections between the serving tasks for some periods. Returns the replicas afterwards.
fn serve(world: &mut ServiceWorld, connections: u32, periods: usize) -> u64 {
    for _ in 0..periods {
        let tables = world.store.snapshot();
        let serving = tables.tasks.iter().filter(|task| task.is_serving()).count() as u32;
        let sample = LoadSample { open_connections: connections / serving.max(1), ..LoadSample::default() };
        for node in world.nodes.values() {
            let tasks = tables.tasks_on_node(*node).filter(|task| task.is_serving());
            let tasks = tasks.map(|task| (task.id, sample)).collect();
            world.load.record(*node, LoadReport { tasks, ..LoadReport::default() }, &tables, world.now());
        }
        world.run(LOAD_PERIOD);
    }
    replicas(world.service("web").spec()).unwrap()
}

#[test]
fn replicas_follow_the_connections() {
    seeds(sample::rounds(3, 20), |seed| {
        let mut world = start(seed, ("scale.connections", "10"));
        let mut random = SeededRandom::new(seed, "scaling");
        world.faults.failing = 5;
        assert_eq!(serve(&mut world, 120, 30), 8);
        for _ in 0..40 {
            if random.one_in(4) {
                world.new_leader();
            }
            assert_eq!(serve(&mut world, 120, 1), 8, "the load is unchanged");
        }
        assert_eq!(serve(&mut world, 18, 30), 2, "the tasks that fit no node have no load");
        assert_eq!(serve(&mut world, 0, 40), 0);
        world.faults.failing = 0;
        world.run(Duration::from_secs(3600));
        assert!(world.is_idle(), "nothing is measured while the service sleeps");

        world.new_leader();
        let web = world.service("web").id;
        world.notify(ControlEvent::Session(SessionEvent::Wake(web)));
        world.run(Duration::ZERO);
        assert_eq!(world.store.snapshot().tasks.iter().filter(|task| task.should_run()).count(), 1);
        assert_eq!(serve(&mut world, 36, 20), 4, "the measurements start again");
    });
}

#[test]
fn slow_server_gets_one_query_at_a_time() {
    let mut world = start(1, ("scale.query", "queue"));
    serve(&mut world, 0, 4);
    let [ControlEffect::QueryScale { service, .. }] = world.effects[..] else {
        panic!("{:?}", world.effects)
    };
    world.report(EffectEvent::ScaleQueried { service, result: Ok(3.0) });
    assert_eq!((serve(&mut world, 0, 10), world.effects.len()), (3, 2));
}
