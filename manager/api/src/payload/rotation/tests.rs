//! Tests of rotations of secrets and configs: which services are updated, which versions are kept, and which errors
//! occur.

use model::object::container::{DriverConfig, FileReference};
use model::object::payload::PayloadSpec;
use model::object::service::JobStatus;
use model::object::{PayloadKind, ServiceMode, Task, TaskId, TaskSlot, TaskState};
use store::{ClusterStore, Proposal};

use super::*;

const NOW: Timestamp = Timestamp(7);
const KEY: PayloadId = PayloadId(1);

struct RotationFixture {
    store: ClusterStore,
}

impl RotationFixture {
    fn new(bytes: usize) -> Self {
        let spec = PayloadSpec { name: "key".into(), ..PayloadSpec::default() };
        let key =
            Payload::new(KEY, PayloadKind::Config, spec, SensitiveBytes::new(vec![1; bytes]), Timestamp(1));
        let world = Self { store: ClusterStore::new() };
        world.put(vec![ProposedChange::Payload(ObjectWrite::create(key))]);
        world
    }

    fn put(&self, changes: Vec<ProposedChange>) {
        let index = self.store.snapshot().version.0 + 1;
        self.store.apply(index, Proposal { id: index, at: NOW, changes }).expect("the proposal is valid");
    }

    fn service(&self, number: u128, name: &str, edit: impl FnOnce(&mut FileReference, &mut ServiceMode)) {
        let mut reference =
            FileReference { id: KEY.to_string(), name: "key".into(), version: 1, ..FileReference::default() };
        let mut spec = ServiceSpec { name: name.into(), ..ServiceSpec::default() };
        edit(&mut reference, &mut spec.mode);
        spec.task.container.configs = vec![reference];
        self.put(vec![ProposedChange::Service(ObjectWrite::create(Service::new(
            ServiceId(number),
            spec,
            NOW,
        )))]);
    }

    fn key(&self) -> Arc<Payload> {
        self.store.snapshot().payloads.get(KEY).expect("the config exists").clone()
    }

    fn rotate(&self, data: &[u8]) -> Result<PayloadRotation, ApiError> {
        let data = SensitiveBytes::new(data.to_vec());
        let mut rotation = PayloadRotation::default();
        while !rotation.complete {
            let (changes, next) = step(&self.store.snapshot(), &self.key(), &data, &rotation, NOW)?;
            if !changes.is_empty() {
                self.put(changes);
            }
            rotation = next;
        }
        Ok(rotation)
    }

    fn versions(&self) -> Vec<u64> {
        self.key().versions.iter().map(|version| version.number).collect()
    }

    fn get(&self, number: u128) -> Arc<Service> {
        self.store.snapshot().services.get(ServiceId(number)).expect("the service exists").clone()
    }
}

#[test]
fn rotation_updates_services_without_refresh_setting() {
    let world = RotationFixture::new(1);
    world.service(1, "web", |_, _| ());
    world.service(2, "live", |reference, _| reference.refresh = Some("SIGHUP".into()));
    world.service(3, "job", |_, mode| {
        *mode = ServiceMode::ReplicatedJob { concurrent_max: 1, completions: 1 }
    });
    let rotation = world.rotate(b"new").expect("valid rotation");
    assert_eq!(rotation.number, 2);
    assert_eq!(rotation.updated_services.values().map(String::as_str).collect::<Vec<_>>(), ["web", "job"]);
    let web = world.get(1);
    assert_eq!((web.spec().task.container.configs[0].version, web.previous), (2, Some(1)));
    let update = web.update.as_ref().expect("an update has started");
    assert_eq!((update.state, update.started_by_rotation), (UpdateState::Updating, true));
    assert_eq!(update.message, "rotation of config key to version 2");
    let live = world.get(2);
    assert_eq!((live.current.number, live.spec().task.container.configs[0].version), (1, 1));
    let job = world.get(3);
    let as_before = Some(JobStatus { iteration: 0, last_execution: NOW });
    assert_eq!((job.update.is_none(), job.job, job.current.number), (true, as_before, 2));

    let task = Task::new(TaskId(1), ServiceId(1), TaskSlot::Number(1), 1, TaskState::Running);
    world.put(vec![ProposedChange::Task(ObjectWrite::create(task))]);
    let rows = history(&world.store.snapshot(), &world.key());
    let rows: Vec<_> = rows
        .iter()
        .map(|row| (row.number, row.newest, row.bytes, row.services.join(" "), row.tasks))
        .collect();
    assert_eq!(rows, [(2, true, 3, "job live web".into(), 0), (1, false, 1, String::new(), 1)]);
}

#[test]
fn rotation_to_the_same_data_updates_only_outdated_services() {
    let world = RotationFixture::new(1);
    world.service(1, "web", |_, _| ());
    world.rotate(b"new").expect("valid rotation");
    assert_eq!(world.rotate(b"new").expect("valid rotation").updated_services.len(), 0);
    world.service(2, "late", |_, _| ());
    let again = world.rotate(b"new").expect("valid rotation");
    assert_eq!((again.number, again.updated_services.len(), world.versions()), (2, 1, vec![1, 2]));
}

#[test]
fn unused_versions_are_removed() {
    let world = RotationFixture::new(1);
    world.service(1, "old", |_, _| ());
    world.service(2, "web", |_, _| ());
    for number in 2..=9 {
        // One service is rolled back after each rotation, so it still uses the first version.
        world.rotate(&[number]).expect("valid rotation");
        let mut old = Service::clone(&world.get(1));
        assert!(old.restore_spec(1, NOW));
        old.earlier.clear();
        let mut web = Service::clone(&world.get(2));
        web.earlier.clear();
        world.put(vec![
            ProposedChange::Service(ObjectWrite::update(old)),
            ProposedChange::Service(ObjectWrite::update(web)),
        ]);
    }
    assert_eq!(world.versions(), [1, 5, 6, 7, 8, 9]);
}

#[test]
fn large_old_versions_are_removed_unless_in_use() {
    let large = 1_000_000;
    let world = RotationFixture::new(large);
    world.service(1, "web", |_, _| ());
    for number in 2..=6 {
        world.rotate(&vec![number; large]).expect("old versions are removed");
        // Simulate that the update of the service has succeeded.
        let mut web = Service::clone(&world.get(1));
        web.update = None;
        web.current.worked = true;
        world.put(vec![ProposedChange::Service(ObjectWrite::update(web))]);
    }
    assert_eq!(world.versions(), [4, 5, 6]);
    // Create a task for each stored spec, so that all versions are in use.
    for (id, spec) in [(1, 4), (2, 5), (3, 6)] {
        let task = Task::new(TaskId(id), ServiceId(1), TaskSlot::Number(id as u64), spec, TaskState::Running);
        world.put(vec![ProposedChange::Task(ObjectWrite::create(task))]);
    }
    let refused = world.rotate(&vec![9; large]).expect_err("too large").message;
    assert_eq!(
        refused,
        "the versions of config key in use are too large: 4000000 bytes with the new version, at most 3145728 are allowed. Wait until the current updates complete"
    );
    assert_eq!(world.versions(), [4, 5, 6]);
}

#[test]
fn rotation_of_many_services_takes_several_proposals() {
    let world = RotationFixture::new(1);
    for number in 1..=450 {
        world.service(number, &format!("s{number}"), |_, _| ());
    }
    assert_eq!(world.rotate(b"new").expect("valid rotation").updated_services.len(), 450);
    let behind = world.store.snapshot();
    assert!(behind.services.iter().all(|service| service.spec().task.container.configs[0].version == 2));
}

#[test]
fn invalid_rotations_are_rejected_with_reason() {
    let world = RotationFixture::new(1);
    let empty = world.rotate(b"").expect_err("empty data").message;
    assert_eq!(empty, "config data must be larger than 0 and less than 1024000 bytes");
    let mut driven = Payload::clone(&world.key());
    driven.spec.driver = Some(DriverConfig { name: "vault".into(), ..DriverConfig::default() });
    world.put(vec![ProposedChange::Payload(ObjectWrite::update(driven))]);
    let refused = world.rotate(b"x").expect_err("a driver provides the value").message;
    assert_eq!(refused, "cannot rotate config key: driver vault provides its value. Change the value there");
}

#[test]
fn halted_service_only_prevents_a_rotation_if_it_belongs_to_the_admins() {
    for is_sandboxed in [false, true] {
        let world = RotationFixture::new(1);
        world.service(1, "shop_web", |_, _| ());
        let halted = Service {
            is_halted: true,
            owner: Some("shop".into()),
            first_sandboxed_spec: is_sandboxed.then_some(0),
            ..Service::clone(&world.get(1))
        };
        let next = service_with_new_version(&world.store.snapshot(), &halted, &world.key(), 2, NOW);
        assert_eq!(next.ok(), is_sandboxed.then_some(None));
    }
}
