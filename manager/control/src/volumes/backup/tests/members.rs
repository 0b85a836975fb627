//! Tests of the backups and restores of a service with a primary task.

use model::object::volume_job::VolumeJobKind;

use super::*;
use crate::volumes::members::{backup_history, check_selection, leading_copy, prepare_release};
use crate::volumes::steps::{JobRequest, start};

const LABELS: [(&str, &str); 4] = [
    ("swarm.primary.cmd", "check"),
    ("swarm.backup", "0 * * * *"),
    ("swarm.backup.command", "dump"),
    ("swarm.restore.command", "load"),
];

fn database(roles: &str) -> TestView {
    let mut view = TestView::new(3, 1);
    let location = BackupLocation::Folder { node: NodeId(4), path: "/backup".into() };
    let target = BackupTarget { public_key: String::new(), location, keep_days: 0, cluster: None };
    view.cluster(|cluster| drop(cluster.backup_targets.insert("default".into(), target)));
    view.node(4, |node| node.description.as_mut().unwrap().runtimes = ["docker".into()].into());
    view.add_members(roles, &LABELS);
    view
}

fn copy(view: &TestView, id: u128) -> Arc<VolumeCopy> {
    view.tables.volume_copies.get(VolumeCopyId(id)).unwrap().clone()
}

fn start_restore(view: &mut TestView, content: BackupContent) -> anyhow::Result<StoredJob> {
    let job = restore_job(BackupName { content, ..name("data/20261101T03", 1) });
    let leading = leading_copy(&view.tables, &copy(view, 1)).unwrap().clone();
    let (changes, stored) =
        restore::start(&view.tables, leading, None, job, NOW, &mut SeededRandom::new(1, "restore"))?;
    write(view, changes);
    Ok(stored)
}

#[test]
fn each_primary_continues_the_same_series_of_backups() {
    let mut view = database("sPs");
    for (minutes, roles, node) in [(1, "sPs", 2), (61, "ssP", 3)] {
        view.add_members(roles, &LABELS);
        assert!(starts_at(&mut view, minutes));
        let stored = StoredJob::find(&view.tables, job_id(minutes)).unwrap();
        assert_eq!(backup::command(&view.tables, &stored).unwrap().unwrap().task, TaskId(node));
        assert_eq!(backup::name(&view.tables, &stored, NOW).unwrap().history, 2);
        let copied_at = view.now;
        step(&mut view, job_id(minutes), JobStep::Finish { copied_at });
        view.add_members("Pss", &LABELS);
        assert!(!starts_at(&mut view, minutes + 1), "the new primary repeats the backup");
    }
    assert_eq!(backup_history(&view.tables, &copy(&view, 1)), 2);
}

#[test]
fn files_of_a_member_are_not_restored() {
    let refused = start_restore(&mut database("Pss"), BackupContent::Files).unwrap_err();
    assert!(refused.to_string().starts_with("db has a primary task"), "{refused}");
}

#[test]
fn restore_replaces_reachable_members_and_gives_up_lost_ones() {
    #[rustfmt::skip]
    let cases: [(&[u128], &[u128], usize); 3] = [ // lost nodes, nodes with current copies afterwards, kept volumes
        (&[],        &[1, 2, 3], 3),
        (&[2],       &[1, 3],    2),
        (&[1, 2, 3], &[4],       0),
    ];
    for (lost, expected, kept) in cases {
        let mut view = database("sPs");
        for node in lost {
            view.fail(*node, ago(60));
        }
        let id = start_restore(&mut view, BackupContent::Dump).unwrap().job.id;
        let mut random = SeededRandom::new(2, "steps");
        for next in [JobStep::Begin, JobStep::Keep { began_at: NOW }, JobStep::Finish { copied_at: NOW }] {
            let changes = advance(&view.tables, id, next, NOW, &mut random);
            write(&mut view, changes);
        }
        let current = view.tables.volume_copies.iter().filter(|copy| !copy.is_outdated);
        let mut nodes: Vec<_> =
            current.filter(|copy| copy.expected.generation > 0).map(|copy| copy.node.0).collect();
        nodes.sort();
        let copies = || view.tables.volume_copies.iter();
        assert_eq!(nodes, expected);
        assert_eq!(copies().filter(|copy| !copy.is_outdated).count(), expected.len());
        assert_eq!(copies().filter(|copy| copy.data.name().contains("-replaced-")).count(), kept);
    }
}

#[test]
fn member_that_returns_fails_the_restore() {
    let mut view = database("Pss");
    view.fail(3, ago(60));
    let id = start_restore(&mut view, BackupContent::Dump).unwrap().job.id;
    view.node(3, |node| node.status.state = model::object::NodeState::Ready);
    assert!(matches!(step(&mut view, id, JobStep::Begin), VolumeJobPhase::Failed { .. }));
    assert!(!copy(&view, 3).is_outdated);
}

#[test]
fn outdated_copy_only_returns_to_its_own_slot_while_the_service_stands_still() {
    #[rustfmt::skip]
    let cases: [(_, _, &[u64], &[u128], _); 6] = [ // roles, outdated, slots, replaced copies, refusal
        ("---", true,  &[3], &[],     ""),
        ("Ps-", true,  &[3], &[],     "have continued"),
        ("---", true,  &[],  &[],     "have continued"),
        ("---", true,  &[2], &[2],    ""),
        ("---", false, &[],  &[2],    ""),
        ("---", false, &[],  &[1, 2], "needs its own copy"),
    ];
    for (roles, is_outdated, slots, replaced, expected) in cases {
        let view = database(roles);
        let users = [("db".into(), slots.iter().copied().collect())].into();
        let chosen = VolumeCopy { is_outdated, users, ..VolumeCopy::clone(&copy(&view, 3)) };
        let replaced = Vec::from_iter(replaced.iter().map(|id| VolumeCopy::clone(&copy(&view, *id))));
        let refusal = check_selection(&view.tables, &chosen, &replaced).err();
        let refusal = refusal.map(|refusal| refusal.to_string()).unwrap_or_default();
        assert!(
            refusal.contains(expected) && refusal.is_empty() == expected.is_empty(),
            "{roles} {slots:?}: {refusal}"
        );
    }
}

#[test]
fn copy_that_was_moved_away_does_not_replace_its_successor() {
    let view = database("---");
    let successor = VolumeCopy::clone(&copy(&view, 3));
    let moved = VolumeCopy { is_outdated: true, copied_at: Some(NOW), node: NodeId(4), ..successor.clone() };
    assert!(check_selection(&view.tables, &moved, &[successor]).is_err());
}

#[test]
fn release_without_a_primary_needs_a_confirmation_and_can_be_undone() {
    #[rustfmt::skip]
    let cases = [ // roles at the release, is confirmed, command that `doctor` names while there is no primary
        ("Ps-", false, Ok(None)),
        ("s--", false, Err(())),
        ("s--", true,  Ok(Some("swarm volume recover data --node n3"))),
    ];
    for (roles, is_confirmed, expected) in cases {
        let view = database(roles);
        let mut released = [VolumeCopy { is_outdated: true, ..VolumeCopy::clone(&copy(&view, 3)) }];
        let result = prepare_release(&view.tables, &mut released, is_confirmed).map_err(drop);

        let mut view = database("---");
        let [released] = released;
        view.tables.set(released.id, Some(Arc::new(released)));
        let waiting = Task::new(TaskId(3), ServiceId(1), TaskSlot::Number(3), 1, TaskState::Running);
        view.tables.set(waiting.id, Some(Arc::new(waiting)));
        let problems = view.problems(crate::volumes::problems::copies::outdated_members);
        assert_eq!(
            result.map(|()| problems.first().map(|problem| problem.command.line.as_str())),
            expected,
            "{roles}"
        );
    }
}

#[test]
fn move_only_stops_a_ready_member_while_the_others_are_ready() {
    for (roles, is_refused) in [("Pss", false), ("Ps-", true), ("-P-", false)] {
        let view = database(roles);
        let request = JobRequest {
            id: job_id(1),
            copy: copy(&view, 1),
            kind: VolumeJobKind::Move,
            target: Some(NodeId(4)),
        };
        let refusal = start(&view.tables, request, NOW).err().map(|error| error.to_string());
        assert_eq!(
            refusal.map(|text| text.contains("db.3 is not ready")),
            is_refused.then_some(true),
            "{roles}"
        );
    }
}
