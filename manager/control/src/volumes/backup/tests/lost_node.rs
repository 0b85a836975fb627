//! Tests of restores whose node is lost, and of the importer of a dump.

use super::*;

const DUMP_LABELS: [(&str, &str); 2] = [("swarm.backup.command", "dump"), ("swarm.restore.command", "load")];

/// Returns a cluster in which `n2` with the volumes of `db.1` is down, and in which `n1` and `n3` can run containers.
fn cluster_with_lost_node(labels: &[(&str, &str)]) -> TestView {
    let mut view = cluster(labels);
    for id in [1, 3] {
        view.node(id, |node| node.description.as_mut().unwrap().runtimes = ["docker".into()].into());
    }
    view.fail(2, ago(60));
    view
}

fn start(
    view: &mut TestView,
    copy: u128,
    node: Option<u128>,
    backup: BackupName,
) -> anyhow::Result<VolumeJobId> {
    let job = RestoreJob { replaces_lost_data: true, ..restore_job(backup) };
    let mut random = SeededRandom::new(copy as u64, "restore");
    let copy = view.tables.volume_copies.get(VolumeCopyId(copy)).unwrap().clone();
    let (changes, stored) = restore::start(&view.tables, copy, node.map(NodeId), job, NOW, &mut random)?;
    write(view, changes);
    Ok(stored.job.id)
}

fn current_nodes(view: &TestView, volume: &str) -> Vec<u128> {
    let data = LocalData::Volume(volume.into());
    view.tables.copies_of(&data).filter(|copy| !copy.is_outdated).map(|copy| copy.node.0).collect()
}

fn importers(view: &TestView) -> Vec<&Arc<Service>> {
    view.tables.services.iter().filter(|service| service.name() != "db" && !service.removed).collect()
}

#[test]
fn lost_copy_stays_current_until_its_restore_is_complete() {
    let mut view = cluster_with_lost_node(&[]);
    let id = start(&mut view, 1, Some(3), name("data/20261101T03", 1)).unwrap();
    step(&mut view, id, JobStep::Begin);
    assert_eq!(current_nodes(&view, "data"), [2]);
    assert_eq!(step(&mut view, id, JobStep::Finish { copied_at: NOW }), VolumeJobPhase::Done);
    assert_eq!(current_nodes(&view, "data"), [3]);
    let restored = view.tables.copy_on(&data(&view).data, NodeId(3)).unwrap();
    assert!(restored.is_used_by("db", 1) && restored.history() != data(&view).history());
    let stored = [name("data/20261101T03", 1), name("data/20261102T03", 9)];
    assert_eq!(restore::newest(&view.tables, restored, stored.iter()).unwrap(), &stored[0]);
    let continued = [name("data/20261101T03", 1), name("data/20261102T03", 1)];
    let refused = restore::newest(&view.tables, restored, continued.iter()).unwrap_err();
    assert!(refused.to_string().contains(&format!("{} is newer", continued[1])), "{refused}");
    // The old task must not continue if its node returns, although `log` is still there.
    assert_eq!(crate::placement::bound_data(&view.tables, view.tables.tasks.get(TaskId(1)).unwrap()), None);

    let refused = start(&mut view, 2, Some(1), name("log/20261101T03", 2)).unwrap_err();
    assert!(refused.to_string().starts_with("db.1 also needs the volume data on n3"), "{refused}");
    let id = start(&mut view, 2, None, name("log/20261101T03", 2)).unwrap();
    assert_eq!(StoredJob::find(&view.tables, id).unwrap().job.target, NodeId(3));
}

#[test]
fn node_that_returns_during_the_restore_keeps_its_data() {
    let mut view = cluster_with_lost_node(&[]);
    let id = start(&mut view, 1, None, name("data~log/20261101T03", 1)).unwrap();
    step(&mut view, id, JobStep::Begin);
    view.node(2, |node| node.status.state = model::object::NodeState::Ready);
    let phase = step(&mut view, id, JobStep::Finish { copied_at: NOW });
    assert!(
        matches!(&phase, VolumeJobPhase::Failed { reason } if reason.starts_with("n2 has returned")),
        "{phase:?}"
    );
    assert_eq!(["data", "log"].map(|volume| current_nodes(&view, volume)), [[2], [2]]);
}

#[test]
fn standby_copy_is_avoided_or_else_kept() {
    for (destination, expected) in [(None, (1, 0)), (Some(3), (3, 1))] {
        let mut view = cluster_with_lost_node(&[]);
        let standby = VolumeCopy::new(VolumeCopyId(9), data(&view).data.clone(), NodeId(3));
        let standby = VolumeCopy { is_outdated: true, is_standby: true, copied_at: Some(ago(90)), ..standby };
        view.tables.set(standby.id, Some(Arc::new(standby)));
        let id = start(&mut view, 1, destination, name("data/20261101T03", 1)).unwrap();
        for next in [JobStep::Begin, JobStep::Keep { began_at: NOW }, JobStep::Finish { copied_at: NOW }] {
            step(&mut view, id, next);
        }
        let kept = view.tables.volume_copies.iter().filter(|copy| copy.data.name().contains("replaced"));
        assert_eq!(
            (current_nodes(&view, "data")[0], kept.filter(|copy| copy.node == NodeId(3)).count()),
            expected
        );
    }
}

#[test]
fn default_backup_of_a_lost_copy_is_its_own() {
    let view = cluster_with_lost_node(&[]);
    let stored = [name("data/20261101T03", 1), name("data/20261102T03", 9)];
    assert_eq!(restore::newest(&view.tables, &data(&view), stored.iter()).unwrap(), &stored[0]);
}

#[test]
fn each_attempt_has_its_own_importer_in_the_sandbox_of_the_service() {
    for last in [JobStep::Fail("error".into()), JobStep::Finish { copied_at: NOW }] {
        let mut view = cluster_with_lost_node(&DUMP_LABELS);
        let dump = BackupName { content: BackupContent::Dump, ..name("data~log/20261101T03", 1) };
        let id = start(&mut view, 1, None, dump).unwrap();
        let names = [(); 2].map(|()| {
            step(&mut view, id, JobStep::Begin);
            let [importer] = importers(&view)[..] else { panic!("{:?}", importers(&view)) };
            assert_eq!(importer.sandboxed_stack(), Some("shop"));
            importer.name().to_owned()
        });
        assert_ne!(names[0], names[1]);
        step(&mut view, id, last);
        assert!(importers(&view).is_empty());
    }
}
