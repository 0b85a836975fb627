//! Tests of `assigned`.

use model::object::{TaskSlot, TaskSpec, TaskState};
use proptest::prelude::*;

use super::*;
use crate::payloads::tests::{payload, reference};

fn spec(number: u64) -> AssignedSpec {
    AssignedSpec {
        service: ServiceId(1),
        number,
        service_name: "web".into(),
        service_labels: Default::default(),
        task: Arc::new(TaskSpec::default()),
        ports: Vec::new(),
        networks: Vec::new(),
    }
}

fn task(id: u128, spec: u64, desired: TaskState) -> AssignedTask {
    AssignedTask {
        id: TaskId(id),
        service: ServiceId(1),
        slot: TaskSlot::Number(1),
        spec,
        desired,
        granted: None,
        job_iteration: None,
        group: None,
        sandbox: None,
        data: Vec::new(),
    }
}

fn running(id: u128) -> AssignedTask {
    task(id, 1, TaskState::Running)
}

/// Returns an update whose digest is correct if the node has the tasks `all` afterwards.
fn update(
    applies_to: u64,
    tasks: &[AssignedTask],
    removed: &[u128],
    all: &[AssignedTask],
) -> AssignmentUpdate {
    AssignmentUpdate {
        applies_to,
        results_in: applies_to + 1,
        more: false,
        specs: if applies_to == 0 { vec![spec(1)] } else { Vec::new() },
        tasks: tasks.to_vec(),
        removed: removed.iter().map(|id| TaskId(*id)).collect(),
        digest: digest(all.iter(), std::iter::empty()),
        ..AssignmentUpdate::default()
    }
}

fn ids(ids: &[u128]) -> Vec<TaskId> {
    ids.iter().map(|id| TaskId(*id)).collect()
}

/// Returns the changes that are expected from a full update.
fn whole(changed: &[u128], removed: &[u128]) -> AssignmentChanges {
    AssignmentChanges { is_full: true, changed: ids(changed), removed: ids(removed), is_mesh_changed: true }
}

#[test]
fn mesh_updates_are_applied_and_included_in_digest() {
    use model::wire::mesh::{MeshUpdate, endpoint_digest, service_digest};
    use traffic::testing::{endpoint, service};
    let mut assigned = NodeAssignments::default();
    let (web, task) = (service(1, 8080), endpoint(1, 1, 1, false));
    let share = service_digest(&web).wrapping_add(endpoint_digest(&task));
    let mut first = update(0, &[], &[], &[]);
    first.mesh = MeshUpdate { services: vec![web], endpoints: vec![task], ..MeshUpdate::default() };
    first.digest = first.digest.wrapping_add(share);
    assert_eq!(assigned.apply(first.clone()), Ok(Some(whole(&[], &[]))));
    assert_eq!(assigned.mesh().items(), 2);
    // An update that contains only tasks does not change the routing mesh.
    let one = [running(1)];
    let mut second = AssignmentUpdate { specs: vec![spec(1)], ..update(1, &one, &[], &one) };
    second.digest = second.digest.wrapping_add(share);
    let delta = assigned.apply(second).unwrap().unwrap();
    assert!(!delta.is_mesh_changed && assigned.mesh().items() == 2);
    let mut wrong = update(2, &one, &[], &one);
    wrong.mesh.endpoints_removed = vec![TaskId(1)];
    wrong.digest = wrong.digest.wrapping_add(share);
    assert_eq!(assigned.apply(wrong), Err(AssignmentError::Digest));
    assert_eq!(assigned.mesh().items(), 2, "a rejected update changes nothing");
    first.mesh = MeshUpdate::default();
    first.digest = first.digest.wrapping_sub(share);
    assigned.apply(first).unwrap();
    assert_eq!(assigned.mesh().items(), 0, "a full update replaces the routing mesh");
}

#[test]
fn full_update_replaces_and_incremental_update_extends_assignments() {
    let mut assigned = NodeAssignments::default();
    let (one, two, three) = (running(1), running(2), running(3));
    let both = [one.clone(), two.clone()];
    let delta = assigned.apply(update(0, &both, &[], &both)).unwrap().unwrap();
    assert_eq!(delta, whole(&[1, 2], &[]));
    let stopped = task(1, 1, TaskState::Shutdown);
    let now = [stopped.clone(), three.clone()];
    let delta = assigned.apply(update(1, &now, &[2, 9], &now)).unwrap().unwrap();
    assert_eq!(
        delta,
        AssignmentChanges { changed: ids(&[1, 3]), removed: ids(&[2]), ..AssignmentChanges::default() }
    );
    // Another full update removes the tasks that it does not contain.
    let delta = assigned.apply(update(0, std::slice::from_ref(&three), &[], std::slice::from_ref(&three)));
    assert_eq!(delta.unwrap().unwrap(), whole(&[3], &[1]));
    assert!(assigned.task(TaskId(3)).is_some() && !assigned.contains(TaskId(1)));
}

#[test]
fn parts_of_an_update_are_applied_together() {
    let mut assigned = NodeAssignments::default();
    let all = [running(1), running(2)];
    let first = AssignmentUpdate { more: true, digest: 0, ..update(0, &all[..1], &[], &[]) };
    assert_eq!(assigned.apply(first), Ok(None));
    assert!(!assigned.contains(TaskId(1)), "tasks are not assigned before the last part arrives");
    let delta = assigned.apply(update(1, &all[1..], &[], &all)).unwrap().unwrap();
    assert_eq!(delta, whole(&[1, 2], &[]));
}

#[test]
fn invalid_update_changes_nothing_until_full_update() {
    let one = [running(1)];
    let two = [running(1), running(2)];
    let other_spec = [task(1, 1, TaskState::Running), task(2, 7, TaskState::Running)];
    #[rustfmt::skip]
        let cases = [ // columns: invalid update, expected error
            (update(5, &two[1..], &[], &two), AssignmentError::Order { expected: 1, found: 5 }),
            (update(1, &two[1..], &[], &one), AssignmentError::Digest),
            (update(1, &other_spec[1..], &[], &other_spec), AssignmentError::Spec(TaskId(2))),
            (AssignmentUpdate { results_in: 0, ..update(1, &two[1..], &[], &two) }, AssignmentError::Number),
        ];
    for (bad, gap) in cases {
        let mut assigned = NodeAssignments::default();
        assert_eq!(assigned.apply(update(1, &one, &[], &one)), Err(AssignmentError::NotWhole));
        assigned.apply(update(0, &one, &[], &one)).unwrap();
        assert_eq!(assigned.apply(bad), Err(gap));
        // This update is valid, but the managers sent it before they received the request for a full update. It is
        // ignored, and no second request follows.
        assert_eq!(assigned.apply(update(1, &two[1..], &[], &two)), Ok(None));
        assert!(assigned.contains(TaskId(1)) && !assigned.contains(TaskId(2)));
        assert!(assigned.apply(update(0, &two, &[], &two)).unwrap().is_some());
        assert!(assigned.contains(TaskId(2)));
    }
}

#[test]
fn unused_specs_are_dropped_and_changed_specs_reach_their_tasks() {
    let mut assigned = NodeAssignments::default();
    let one = [running(1)];
    assigned.apply(update(0, &one, &[], &one)).unwrap();
    let mut labelled = spec(1);
    labelled.service_labels.insert("a".into(), "b".into());
    let renewed = AssignmentUpdate { specs: vec![labelled], ..update(1, &[], &[], &one) };
    assert_eq!(assigned.apply(renewed).unwrap().unwrap().changed, ids(&[1]));
    assigned.apply(update(2, &[], &[1], &[])).unwrap();
    assert!(assigned.specs.is_empty());
    assert_eq!(assigned.apply(update(3, &one, &[], &one)), Err(AssignmentError::Spec(TaskId(1))));
}

#[test]
fn changed_payloads_mark_their_tasks_changed() {
    let mut assigned = NodeAssignments::default();
    let one = [running(1)];
    let mut user = spec(1);
    Arc::make_mut(&mut user.task).container.secrets = vec![reference(1, 1, Some(""))];
    let key = |version| (PayloadId(1), version);
    let payload_update = |applies_to, came: &[u64], gone: &[u64], all: &[u64]| AssignmentUpdate {
        payloads: came.iter().map(|version| payload(1, *version, "value")).collect(),
        payloads_removed: gone.iter().map(|version| key(*version)).collect(),
        digest: digest(one.iter(), all.iter().map(|version| key(*version))),
        ..update(applies_to, &[], &[], &[])
    };
    let first = AssignmentUpdate {
        specs: vec![user.clone()],
        tasks: one.to_vec(),
        ..payload_update(0, &[1], &[], &[1])
    };
    assigned.apply(first).unwrap();
    assert_eq!(assigned.payloads().collect::<Vec<_>>(), [key(1)]);
    let delta = assigned.apply(payload_update(1, &[2], &[1], &[2])).unwrap().unwrap();
    assert_eq!(delta.changed, ids(&[1]));
    assert_eq!(assigned.payloads().collect::<Vec<_>>(), [key(2)]);
    assert_eq!(assigned.apply(payload_update(2, &[3], &[], &[2])), Err(AssignmentError::Digest));
    assert_eq!(assigned.payloads().collect::<Vec<_>>(), [key(2)], "a rejected update changes nothing");
    let whole =
        AssignmentUpdate { specs: vec![user], tasks: one.to_vec(), ..payload_update(0, &[], &[], &[]) };
    assert_eq!(assigned.apply(whole).unwrap().unwrap().changed, ids(&[1]));
    assert_eq!(assigned.payloads().count(), 0);
}

#[test]
fn withheld_payload_marks_its_task_changed() {
    let mut assigned = NodeAssignments::default();
    let both = [running(1), running(2)];
    let mut user = spec(1);
    Arc::make_mut(&mut user.task).container.secrets = vec![reference(1, 1, None)];
    let alone = (PayloadId(1).for_task(TaskId(2)), 1);
    let why = |text: &str| BTreeMap::from([(alone, text.to_string())]);
    let first = AssignmentUpdate { specs: vec![user], ..update(0, &both, &[], &both) };
    assigned.apply(first).unwrap();
    for (applies_to, withheld, changed) in [
        (1, why("away"), ids(&[2])),
        (2, why("away"), ids(&[])),
        (3, why("late"), ids(&[2])),
        (4, BTreeMap::new(), ids(&[2])),
    ] {
        let payload_update = AssignmentUpdate { withheld, ..update(applies_to, &[], &[], &both) };
        assert_eq!(assigned.apply(payload_update).unwrap().unwrap().changed, changed, "{applies_to}");
    }
    let came = AssignmentUpdate {
        payloads: vec![AssignedPayload { id: alone.0, ..payload(1, 1, "value") }],
        digest: digest(both.iter(), [alone].into_iter()),
        ..update(5, &[], &[], &[])
    };
    assert_eq!(assigned.apply(came).unwrap().unwrap().changed, ids(&[2]));
}

proptest! {
    /// No sequence of updates may cause a panic, and the stored digest always matches the stored tasks and
    /// payloads.
    #[test]
    fn random_updates_keep_digest_consistent(updates in prop::collection::vec(
        (0..3u64, 0..3u64, any::<bool>(), any::<bool>(),
         prop::collection::vec((0..4u128, 0..2u64), 0..3), prop::collection::vec(0..4u128, 0..3),
         prop::collection::vec((0..2u128, 0..3u64), 0..3), prop::collection::vec((0..2u128, 0..3u64), 0..3)),
        0..12,
    )) {
        let mut assigned = NodeAssignments::default();
        for (applies_to, results_in, more, right, tasks, removed, came, gone) in updates {
            let tasks: Vec<_> =
                tasks.into_iter().map(|(id, spec)| task(id, spec, TaskState::Running)).collect();
            let mut update = AssignmentUpdate {
                applies_to, results_in, more, specs: vec![spec(0), spec(1)], tasks,
                payloads: came.into_iter().map(|(id, version)| payload(id, version, "value")).collect(),
                payloads_removed: gone.into_iter().map(|(id, version)| (PayloadId(id), version)).collect(),
                removed: ids(&removed), ..AssignmentUpdate::default()
            };
            if right && let AssignmentPosition::At(_) = assigned.position {
                let mut staged = StagedAssignments::default();
                staged.add(update.clone());
                let came: Vec<PayloadKey> = staged.payloads.keys().copied().collect();
                let came = came.into_iter();
                update.digest = if applies_to == 0 { digest(staged.tasks.values(), came) } else { assigned.digest_with(&staged, came) };
            }
            let _ = assigned.apply(update);
            prop_assert_eq!(assigned.digest, digest(assigned.tasks.values(), assigned.payloads()));
            prop_assert!(assigned.tasks.keys().all(|task| assigned.task(*task).is_some()));
        }
    }
}
