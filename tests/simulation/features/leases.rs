//! Tasks on three nodes compete for shared storage with a single writer, during partitions and changes of the leader.

use std::time::Duration;

use control::volumes::leases::LeaseTable;
use harness::sample;
use model::object::container::{DriverConfig, Mount, VolumeOptions};
use model::object::{NodeId, ServiceMode, Task, TaskId, TaskState};
use model::random::{Random, SeededRandom};
use model::time::Monotonic;
use model::wire::lease::{LEASE_REQUEST_WAIT, LEASE_TIME, LeaseAction, LeaseRequest};
use store::Tables;

use super::spec;
use crate::services::cluster::ServiceWorld;
use crate::world::{RandomChoices, seeds};

struct SimulatedWriter {
    task: TaskId,
    node: NodeId,
    /// The guard of the node kills the task at this time.
    writes_until: Monotonic,
    cut_off_until: Monotonic,
    has_written: bool,
}

#[test]
fn shared_storage_never_has_two_writers() {
    let tables = cluster();
    seeds(sample::rounds(10, 100), |seed| {
        let mut random = SeededRandom::new(seed, "leases");
        let mut leases = LeaseTable::default();
        let mut term = 1;
        let never = Monotonic::default();
        let writer = |(task, node)| SimulatedWriter {
            task,
            node,
            writes_until: never,
            cut_off_until: never,
            has_written: false,
        };
        let mut writers: Vec<_> =
            tables.tasks.iter().map(|task| (task.id, task.node.unwrap())).map(writer).collect();
        for second in 1..5_000 {
            let now = Monotonic(Duration::from_secs(second));
            term += u64::from(random.one_in(100));
            leases.lead(term, now);
            let writer = &mut writers[random.next_u64() as usize % 3];
            if random.one_in(50) {
                writer.cut_off_until = now.plus(Duration::from_secs(random.next_u64() % 60));
            }
            // The request was sent up to `LEASE_REQUEST_WAIT` ago, and the lease counts from this time.
            let sent_at =
                Monotonic(now.0.saturating_sub(LEASE_REQUEST_WAIT * (random.next_u64() % 2) as u32));
            let action = if writer.writes_until > now { LeaseAction::Renew } else { LeaseAction::Acquire };
            let request = LeaseRequest { task: writer.task, action };
            if writer.cut_off_until <= now && leases.request(&tables, writer.node, request, now).is_ok() {
                writer.writes_until = sent_at.plus(LEASE_TIME);
                writer.has_written = true;
            }
            let writing = writers.iter().filter(|writer| writer.writes_until > now).count();
            assert!(writing <= 1, "{writing} writers after {second} s");
        }
        assert!(writers.iter().filter(|writer| writer.has_written).count() > 1, "the lease has never moved");
    });
}

/// Returns a cluster with a task on each of three nodes, all with the same shared volume.
fn cluster() -> Tables {
    let mut world = ServiceWorld::new(1);
    ["n1", "n2", "n3"].into_iter().for_each(|name| world.add_node(name, |_| {}));
    let mut db = spec("db", &[("volume.writers", "one")]);
    let driver = Some(DriverConfig { name: "nfs".into(), ..DriverConfig::default() });
    let volume = Some(VolumeOptions { driver, ..VolumeOptions::default() });
    db.task.container.mounts = vec![Mount { source: "data".into(), volume, ..Mount::default() }];
    db.mode = ServiceMode::Global;
    world.create_service(db);
    assert!(world.settle());
    // The scheduler starts only one task. Leases must also hold if tasks still run on nodes that count as lost.
    let mut tables = world.store.snapshot();
    for task in world.store.snapshot().tasks.iter() {
        let mut task = Task::clone(task);
        task.status.state = TaskState::Running;
        tables.set(task.id, Some(task.into()));
    }
    tables
}
