//! A database writes while its volume is moved, copied and backed up. It must always find all of its writes.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use control::topic::{ControlEffect, EffectEvent};
use control::volumes::{self, JobRequest, JobStep, StoredJob};
use harness::sample;
use model::object::backup_target::{BackupLocation, BackupTarget};
use model::object::container::Mount;
use model::object::volume_job::{VolumeJobKind, VolumeJobPhase};
use model::object::{LocalData, NodeId, NodeState, ServiceMode, TaskState, VolumeJobId};
use model::random::{Random, SeededRandom};

use super::{create_cluster, spec};
use crate::services::cluster::ServiceWorld;
use crate::services::worker::TaskBehaviour;
use crate::world::{RandomChoices, seeds};

const SECOND: Duration = Duration::from_secs(1);

struct DataWorld {
    world: ServiceWorld,
    /// Number of writes that the database has acknowledged, and the number that the volume of each node contains.
    acknowledged: u64,
    volumes: BTreeMap<NodeId, u64>,
    /// The jobs whose effects run, and the step that each one reports next.
    jobs: BTreeMap<VolumeJobId, (StoredJob, Option<JobStep>)>,
    /// Numbers of the moves, the standby copies and the backups that have copied their data.
    copied: [usize; 3],
}

impl DataWorld {
    fn new(seed: u64, labels: &[(&str, &str)]) -> Self {
        let mut world = ServiceWorld::with_all_features(seed);
        ["n1", "n2", "n3"].into_iter().for_each(|name| world.add_node(name, |_| {}));
        let location = BackupLocation::Folder { node: world.nodes["n1"], path: "/backup".into() };
        let target = BackupTarget { public_key: String::new(), location, keep_days: 0, cluster: None };
        create_cluster(&mut world, |cluster| cluster.backup_targets = [("default".into(), target)].into());
        world.images.insert("v1".into(), TaskBehaviour { stop: SECOND * 2, ..TaskBehaviour::default() });
        let mut db = spec("db", labels);
        db.task.container.mounts =
            vec![Mount { source: "data".into(), target: "/d".into(), ..Mount::default() }];
        world.create_service(db);
        let mut started =
            Self { world, acknowledged: 0, volumes: BTreeMap::new(), jobs: BTreeMap::new(), copied: [0; 3] };
        started.run(10);
        started
    }

    /// Each second, every running task writes, and every job takes one step.
    fn run(&mut self, seconds: u64) {
        for _ in 0..seconds {
            for (id, (_, step)) in &mut self.jobs {
                step.take()
                    .into_iter()
                    .for_each(|step| self.world.report(EffectEvent::JobStep { id: *id, step }));
            }
            self.world.data.release(&data()); // `write` checks more than the node
            self.world.run(Duration::ZERO);
            self.carry_out_effects();
            self.write();
            self.world.run(SECOND);
            self.carry_out_effects();
        }
    }

    fn write(&mut self) {
        let tables = self.world.store.snapshot();
        let running = tables.tasks.iter().filter(|task| task.status.state == TaskState::Running);
        for node in running.filter_map(|task| task.node).filter(|node| tables.is_ready(*node)) {
            let writes = self.volumes.entry(node).or_default();
            assert_eq!(*writes, self.acknowledged, "writes are missing on {node}");
            *writes += 1;
            self.acknowledged += 1;
        }
    }

    fn carry_out_effects(&mut self) {
        for effect in std::mem::take(&mut self.world.effects) {
            match effect {
                ControlEffect::StartJob(stored) => {
                    let progress = JobStep::Progress { sent_bytes: 1, total_bytes: 2 };
                    let step = if stored.job.kind == VolumeJobKind::Move { JobStep::Stop } else { progress };
                    let earlier = self.jobs.insert(stored.job.id, (*stored, Some(step)));
                    assert!(earlier.is_none(), "a job has started twice in one term");
                }
                ControlEffect::ContinueJob(id) => {
                    let (StoredJob { job, source, .. }, step) = self.jobs.get_mut(&id).expect("the job runs");
                    self.volumes.insert(job.target, self.volumes.get(source).copied().unwrap_or_default());
                    let kinds = [VolumeJobKind::Move, VolumeJobKind::Standby];
                    self.copied[kinds.iter().position(|kind| *kind == job.kind).unwrap_or(2)] += 1;
                    *step = Some(JobStep::Finish { copied_at: self.world.wall() });
                }
                ControlEffect::EndJob(id) => {
                    self.jobs.remove(&id);
                }
                other => panic!("unexpected effect {other:?}"),
            }
        }
    }

    /// Requests a move like a user, and returns the ID of the job unless it is refused.
    fn request_move(&mut self, id: u64) -> Option<VolumeJobId> {
        let id = VolumeJobId(id.into());
        let tables = self.world.store.snapshot();
        let copy = tables.copies_of(&data()).find(|copy| !copy.is_outdated).unwrap().clone();
        let request = JobRequest { id, copy, kind: VolumeJobKind::Move, target: None };
        self.world.write(volumes::start(&tables, request, self.world.wall()).ok()?).unwrap();
        Some(id)
    }

    fn stop_idle_database(&mut self) {
        self.world.edit_service("db", |service| {
            Arc::make_mut(&mut service.current.spec).mode = ServiceMode::Replicated { replicas: 0 }
        });
        self.run(5);
    }

    fn phase(&self, id: VolumeJobId) -> VolumeJobPhase {
        StoredJob::find(&self.world.store.snapshot(), id).unwrap().job.phase
    }

    fn set_node(&mut self, name: &str, state: NodeState) {
        self.world.edit_node(name, |node| node.status.state = state);
    }
}

fn data() -> LocalData {
    LocalData::Volume("data".into())
}

#[test]
fn no_write_is_lost_and_scheduled_jobs_continue() {
    seeds(sample::rounds(4, 40), |seed| {
        let mut cluster = DataWorld::new(seed, &[("copy", "30s"), ("backup", "* * * * *")]);
        let mut random = SeededRandom::new(seed, "volume jobs");
        cluster.world.faults.failing = 6;
        for _ in 0..150 {
            if random.one_in(4) {
                cluster.request_move(random.next_u64());
            } else if random.one_in(8) {
                cluster.world.new_leader();
                cluster.jobs.clear();
            } else if random.one_in(16) {
                let node = ["n2", "n3"][random.next_u64() as usize % 2];
                cluster.set_node(node, NodeState::Down);
                cluster.world.crash_node(node);
                cluster.run(3);
                cluster.set_node(node, NodeState::Ready);
            }
            cluster.run(1 + random.next_u64() % 3);
        }
        assert!(cluster.copied[0] > 0, "no move has ended");

        cluster.run(120);
        let acknowledged = cluster.acknowledged;
        cluster.copied = [0; 3];
        cluster.run(300);
        let [_, standby_copies, backups] = cluster.copied;
        assert!(standby_copies >= 7 && (4..=6).contains(&backups), "{:?}", cluster.copied);
        assert_eq!(cluster.acknowledged, acknowledged + 300, "the database runs");
    });
}

#[test]
fn job_ends_as_soon_as_its_target_is_down() {
    let mut cluster = DataWorld::new(1, &[]);
    let id = cluster.request_move(1).unwrap();
    cluster.run(1);
    let (stored, step) = cluster.jobs.get_mut(&id).unwrap();
    *step = None; // the transfer hangs
    let target = cluster.world.store.snapshot().hostname_or_id(stored.job.target);
    cluster.set_node(&target, NodeState::Down);
    cluster.run(3);
    assert_eq!(cluster.phase(id), VolumeJobPhase::Failed { reason: format!("{target} is down") });
    assert!(cluster.jobs.is_empty(), "the effect is cancelled");
    cluster.run(60);
    assert!(cluster.world.is_idle());
}

#[test]
fn only_rejections_with_a_majority_end_a_job() {
    let unstored = VolumeJobPhase::Failed { reason: "the state of the job could not be stored".into() };
    for (has_majority, expected) in [(false, VolumeJobPhase::Done), (true, unstored)] {
        let mut cluster = DataWorld::new(1, &[]);
        let id = cluster.request_move(1).unwrap();
        cluster.world.has_majority = has_majority;
        cluster.world.faults.failing = 1;
        cluster.run(60);
        cluster.world.faults.failing = 0;
        cluster.run(10);
        assert_eq!(cluster.phase(id), expected);
    }
}

#[test]
fn backup_with_a_command_starts_its_idle_service() {
    let labels =
        [("scale", "0..1"), ("scale.idle", "1h"), ("backup", "* * * * *"), ("backup.command", "dump")];
    let mut cluster = DataWorld::new(1, &labels);
    cluster.stop_idle_database();
    let writes = cluster.acknowledged;
    for _ in 0..120 {
        cluster.run(1);
        assert!(cluster.jobs.is_empty() || cluster.acknowledged > writes, "the command has no task");
    }
    assert!(cluster.copied[2] > 0, "no backup has ended");
}

#[test]
fn task_with_an_affinity_starts_its_idle_neighbour() {
    let mut cluster = DataWorld::new(1, &[("scale", "0..1"), ("scale.idle", "1h")]);
    cluster.stop_idle_database();
    cluster.world.create_service(spec("web", &[("placement.affinity", "db")]));
    cluster.run(10);
    assert_eq!(cluster.world.store.snapshot().tasks.iter().filter(|task| task.is_serving()).count(), 2);
}
