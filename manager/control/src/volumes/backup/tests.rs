//! Tests of the rules for backups and restores, and of their problems.

use std::sync::Arc;
use std::time::Duration;

use model::object::backup_name::{BackupContent, BackupName};
use model::object::backup_target::{BackupLocation, BackupTarget};
use model::object::container::Mount;
use model::object::service::JobStatus;
use model::object::volume_job::{RestoreJob, VolumeJobPhase};
use model::object::{
    LocalData, NodeId, Service, ServiceId, ServiceSpec, Task, TaskId, TaskSlot, TaskState, VolumeCopy,
    VolumeCopyId, VolumeJobId,
};
use model::random::SeededRandom;
use store::ProposedChange;

mod lost_node;
mod members;

use crate::problems::testing::{NOW, TestView, ago};
use crate::volumes::{JobStep, StoredJob, advance, backup, restore};

/// Returns a cluster in which `db.1` runs on `n2` with the volumes `data` and `log`. It is 08:00.
fn cluster(labels: &[(&str, &str)]) -> TestView {
    let mut view = TestView::new(1, 2);
    let location = BackupLocation::Folder { node: NodeId(1), path: "/backup".into() };
    let target = BackupTarget { public_key: String::new(), location, keep_days: 0, cluster: None };
    view.cluster(|cluster| drop(cluster.backup_targets.insert("default".into(), target)));
    view.node(2, |node| node.description.as_mut().unwrap().runtimes = ["docker".into()].into());
    add_service(&mut view, 1, "db", labels, false);
    view
}

fn add_service(view: &mut TestView, id: u128, name: &str, labels: &[(&str, &str)], is_of_admins: bool) {
    let labels = labels.iter().map(|(name, value)| (name.to_string(), value.to_string())).collect();
    let mut spec = ServiceSpec { name: name.into(), labels, ..ServiceSpec::default() };
    for (index, volume) in [(1, "data"), (2, "log")] {
        spec.task.container.mounts.push(Mount {
            source: volume.into(),
            target: format!("/{volume}"),
            ..Mount::default()
        });
        let new = VolumeCopy::new(VolumeCopyId(index), LocalData::Volume(volume.into()), NodeId(2));
        let mut copy = view.tables.volume_copies.get(new.id).map_or(new, |copy| VolumeCopy::clone(copy));
        copy.users.insert(name.into(), [1].into());
        view.tables.set(copy.id, Some(Arc::new(copy)));
    }
    let mut service = Service::new(ServiceId(id), spec, ago(60));
    service.owner = Some("shop".into());
    service.first_sandboxed_spec = (!is_of_admins).then_some(0);
    let mut task = Task::new(TaskId(id), service.id, TaskSlot::Number(1), 1, TaskState::Running);
    (task.node, task.status.state) = (Some(NodeId(2)), TaskState::Running);
    view.tables.set(service.id, Some(Arc::new(service)));
    view.tables.set(task.id, Some(Arc::new(task)));
}

fn write(view: &mut TestView, changes: Vec<ProposedChange>) {
    for change in changes {
        change.preview(&mut view.tables);
    }
}

fn job_id(number: u64) -> VolumeJobId {
    VolumeJobId(number.into())
}

fn step(view: &mut TestView, id: VolumeJobId, step: JobStep) -> VolumeJobPhase {
    let changes = advance(&view.tables, id, step, view.now, &mut SeededRandom::new(1, "jobs"));
    write(view, changes);
    StoredJob::find(&view.tables, id).unwrap().job.phase
}

/// Sets the time, and returns `true` if a backup has started. Its ID is `minutes`.
fn starts_at(view: &mut TestView, minutes: u64) -> bool {
    view.now = NOW.plus(Duration::from_secs(minutes * 60));
    backup::start_due(&view.tables, job_id(minutes), view.now).map(|changes| write(view, changes)).is_some()
}

fn problems(view: &TestView) -> String {
    let problems = view.problems(crate::volumes::problems::backups::problems).into_iter();
    problems.filter(|problem| problem.object.name == "data").map(|problem| problem.kind).collect()
}

fn data(view: &TestView) -> Arc<VolumeCopy> {
    view.tables.volume_copies.get(VolumeCopyId(1)).unwrap().clone()
}

fn name(text: &str, history: u64) -> BackupName {
    BackupName::parse(&format!("{text}0000Z_db.1_{history:016x}.files.age")).unwrap()
}

fn restore_job(backup: BackupName) -> RestoreJob {
    RestoreJob {
        target: "default".into(),
        backup: backup.to_string(),
        size_bytes: 1,
        sealed_key: Vec::new(),
        allows_privileged_files: false,
        kept: Vec::new(),
        members: Vec::new(),
        lost_members: Vec::new(),
        replaces_lost_data: false,
    }
}

#[test]
fn target_on_a_removed_node_is_reported_before_the_next_backup() {
    for (labels, expected) in [(&[("swarm.backup", "0 9 * * *")][..], "backup-target-lost"), (&[], "")] {
        let mut view = cluster(labels);
        assert_eq!(problems(&view), "");
        view.tables.set::<model::object::Node>(NodeId(1), None);
        assert_eq!(problems(&view), expected);
    }
}

#[test]
fn failed_backups_are_reported_and_retried_with_growing_pauses() {
    let mut view = cluster(&[("swarm.backup", "0 9 * * *")]);
    assert!(!starts_at(&mut view, 59));
    for minutes in [60, 65, 70, 80] {
        assert!(!starts_at(&mut view, minutes - 1) && starts_at(&mut view, minutes), "{minutes}");
        assert_eq!(StoredJob::find(&view.tables, job_id(minutes)).unwrap().copies.len(), 2);
        step(&mut view, job_id(minutes), JobStep::Fail("disk full".into()));
        assert_eq!((&*problems(&view), data(&view).backups.last_at), ("backup-failed", None));
    }
    assert!(starts_at(&mut view, 100) && !starts_at(&mut view, 101));
    let copied_at = view.now;
    step(&mut view, job_id(100), JobStep::Finish { copied_at });
    assert_eq!((&*problems(&view), data(&view).backups.last_at), ("", Some(copied_at)));

    view.fail(2, copied_at);
    assert!(!starts_at(&mut view, 25 * 60 + 59) && problems(&view).is_empty());
    assert!(!starts_at(&mut view, 26 * 60 + 1) && problems(&view) == "backup-late");
}

#[test]
fn standby_copy_follows_a_scheduled_backup() {
    let mut view = cluster(&[("swarm.backup", "* * * * *"), ("swarm.copy", "5m")]);
    assert!(starts_at(&mut view, 1));
    step(&mut view, job_id(1), JobStep::Finish { copied_at: NOW });
    assert!(crate::volumes::standby::start_due_standby(&view.tables, job_id(2), view.now).is_some());
}

#[test]
fn failed_standby_copies_are_retried_with_growing_pauses() {
    let mut view = cluster(&[("swarm.copy", "5m")]);
    view.node(3, |node| node.description.as_mut().unwrap().runtimes = ["docker".into()].into());
    #[rustfmt::skip]
    let cases = [ // minutes since the previous job, whether the job succeeds
        (1, false), (1, false), (2, false), (4, false), (8, false), (16, false), (32, false), (60, false), (60, true),
        (5, false), (1, true),
    ];
    let first = crate::volumes::standby::start_due_standby(&view.tables, job_id(0), view.now).unwrap();
    write(&mut view, first);
    step(&mut view, job_id(0), JobStep::Fail("disk full".into()));
    for (id, (minutes, succeeds)) in (1..).zip(cases) {
        let early = view.now.plus(Duration::from_secs(minutes * 60 - 1));
        assert!(
            crate::volumes::standby::start_due_standby(&view.tables, job_id(id), early).is_none(),
            "job {id}"
        );
        view.now = early.plus(Duration::from_secs(1));
        let changes = crate::volumes::standby::start_due_standby(&view.tables, job_id(id), view.now).unwrap();
        write(&mut view, changes);
        let end = if succeeds {
            JobStep::Finish { copied_at: view.now }
        } else {
            JobStep::Fail("disk full".into())
        };
        step(&mut view, job_id(id), end);
    }
}

#[test]
fn backup_to_a_missing_target_is_a_failure() {
    let mut view = cluster(&[("swarm.backup", "@hourly"), ("swarm.backup.target", "other")]);
    assert!(starts_at(&mut view, 60));
    assert!(
        data(&view).backups.failure.as_ref().unwrap().reason.starts_with("no backup target is named other")
    );
}

#[test]
fn labels_of_operators_do_not_reach_tasks_of_admins() {
    let labels = [("swarm.backup", "@hourly"), ("swarm.backup.command", "id")];
    let mut view = cluster(&labels);
    add_service(&mut view, 2, "root", &[], true);
    assert!(starts_at(&mut view, 60));
    let task = |view: &TestView| {
        backup::command(&view.tables, &StoredJob::find(&view.tables, job_id(60)).unwrap())
            .map(|command| command.unwrap().task)
    };
    assert_eq!(task(&view).unwrap(), TaskId(1));

    // The task of `db` is from the time before an operator has changed its labels.
    let mut service = Service::clone(view.tables.services.get(ServiceId(1)).unwrap());
    service.owner = Some("shop".into());
    service.first_sandboxed_spec = Some(2);
    service.replace_spec(service.spec().clone(), NOW);
    view.tables.set(service.id, Some(Arc::new(service)));
    assert!(task(&view).unwrap_err().to_string().starts_with("an operator has changed db"));

    add_service(&mut view, 2, "root", &[("swarm.backup", "@daily")], true);
    assert_eq!(backup::policy(&view.tables, &data(&view)).unwrap().0.name(), "root");
}

#[test]
fn default_backup_is_never_one_of_other_data() {
    let mut view = cluster(&[]);
    let mut stored =
        vec![name("data/20261101T03", 7), name("data~log/20261102T03", 7), name("other/20261103T03", 8)];
    assert_eq!(restore::newest(&view.tables, &data(&view), stored.iter()).unwrap(), &stored[1]);
    stored.push(name("data/20261104T03", 9));
    assert!(restore::newest(&view.tables, &data(&view), stored.iter()).is_err());
    let replica = VolumeCopy::new(VolumeCopyId(3), data(&view).data.clone(), NodeId(3));
    view.tables.set(replica.id, Some(Arc::new(replica)));
    assert!(restore::newest(&view.tables, &data(&view), stored[..1].iter()).is_err());
}

#[test]
fn dump_is_not_restored_into_an_anonymous_volume_inside_the_mount() {
    let mut view = cluster(&[]);
    let mut copy = VolumeCopy::new(VolumeCopyId(3), LocalData::anonymous("db", 1), NodeId(2));
    copy.anonymous.insert("/data/pg".into(), "0a1b".into());
    view.tables.set(copy.id, Some(Arc::new(copy)));
    let job = restore_job(BackupName { content: BackupContent::Dump, ..name("data/20261101T03", 7) });
    let refused =
        restore::start(&view.tables, data(&view), None, job, NOW, &mut SeededRandom::new(1, "restore"));
    assert!(refused.unwrap_err().to_string().contains("db.1 stores /data/pg in an anonymous volume"));
}

#[test]
fn dump_is_not_restored_next_to_a_volume_that_may_belong_to_it() {
    for (label, value, is_refused) in
        [("swarm.backup", "@daily", true), ("swarm.backup.mode", "pause", false)]
    {
        let mut view = cluster(&[("swarm.backup.command", "dump"), ("swarm.restore.command", "load")]);
        let mut service = Service::clone(view.tables.services.get(ServiceId(1)).unwrap());
        let log = &mut Arc::make_mut(&mut service.current.spec).task.container.mounts[1];
        log.volume.get_or_insert_default().labels =
            [(label.to_owned(), value.to_owned())].into_iter().collect();
        view.tables.set(service.id, Some(Arc::new(service)));
        let job = restore_job(BackupName { content: BackupContent::Dump, ..name("data/20261101T03", 7) });
        let started =
            restore::start(&view.tables, data(&view), None, job, NOW, &mut SeededRandom::new(1, "restore"));
        let error = started.err().map(|error| error.to_string()).unwrap_or_default();
        assert_eq!(error.contains("volume log has other backup labels"), is_refused, "{error}");
    }
}

#[test]
fn dump_in_a_new_cluster_names_the_next_step() {
    let view = cluster(&[]);
    let new = VolumeCopy::new(VolumeCopyId(3), LocalData::Volume("new".into()), NodeId(2));
    let job = restore_job(BackupName { content: BackupContent::Dump, ..name("new/20261101T03", 7) });
    let refused =
        restore::start(&view.tables, Arc::new(new), None, job, NOW, &mut SeededRandom::new(1, "restore"));
    assert!(refused.unwrap_err().to_string().contains("Deploy the service"));
}

#[test]
fn restore_stays_on_its_node_and_is_not_repeated_after_it_may_have_changed_data() {
    let mut view = cluster(&[]);
    let replica = VolumeCopy::new(VolumeCopyId(3), LocalData::Volume("far".into()), NodeId(3));
    view.tables.set(replica.id, Some(Arc::new(replica)));
    let start = |view: &TestView, volumes: &str| {
        let job = restore_job(name(&format!("{volumes}/20261101T03"), 7));
        restore::start(&view.tables, data(view), None, job, NOW, &mut SeededRandom::new(1, "restore"))
    };
    assert!(start(&view, "data~far").unwrap_err().to_string().contains("also contains the volume far"));
    assert!(start(&view, "aa~bb").unwrap_err().to_string().contains("other volumes"));
    let (changes, stored) = start(&view, "data~log").unwrap();
    let id = stored.job.id;
    write(&mut view, changes);
    assert!(start(&view, "data").unwrap_err().to_string().contains("in progress"));
    step(&mut view, id, JobStep::Stop);
    assert_eq!(step(&mut view, id, JobStep::Begin), VolumeJobPhase::Copying);
    for _ in 0..2 {
        step(&mut view, id, JobStep::Keep { began_at: NOW });
    }
    let kept = view.tables.volume_copies.iter().filter(|copy| copy.is_outdated && copy.node == NodeId(2));
    let mut kept: Vec<_> = kept.map(|copy| copy.data.name()).collect();
    kept.sort();
    assert_eq!(kept, ["data", "log"].map(|name| format!("{name}-replaced-{}", NOW.to_compact())));
    let job = StoredJob::find(&view.tables, id).unwrap().job;
    view.tables.set(id, Some(Arc::new(model::object::VolumeJob { phase: VolumeJobPhase::Stopped, ..job })));
    assert!(matches!(step(&mut view, id, JobStep::Begin), VolumeJobPhase::Failed { .. }));
    assert_eq!(problems(&view), "restore-failed");
}

#[test]
fn backup_that_stops_tasks_is_refused_while_a_job_of_another_scheduler_runs() {
    let mut view = cluster(&[("swarm.backup", "@hourly"), ("swarm.backup.mode", "stop")]);
    add_service(&mut view, 2, "cleanup", &[], false);
    let mut service = Service::clone(view.tables.services.get(ServiceId(2)).unwrap());
    service.job = Some(JobStatus { iteration: 1, last_execution: NOW });
    view.tables.set(service.id, Some(Arc::new(service)));
    assert!(starts_at(&mut view, 60));
    let phase = StoredJob::find(&view.tables, job_id(60)).unwrap().job.phase;
    assert!(
        matches!(&phase, VolumeJobPhase::Failed { reason } if reason.contains("cleanup is using")),
        "{phase:?}"
    );
}

#[test]
fn backups_of_an_operator_leave_room_for_other_stacks() {
    let mut view = cluster(&[("swarm.backup", "0 9 * * *")]);
    assert!(starts_at(&mut view, 60));
    view.cluster(|cluster| cluster.stack_access.sandboxed = ["evil".into(), "shop".into()].into());
    let copy = |name: &str| VolumeCopy::new(VolumeCopyId(9), LocalData::Volume(name.into()), NodeId(2));
    let running = StoredJob::find(&view.tables, job_id(60)).unwrap().job;
    for id in [job_id(60), job_id(61)] {
        let copied = VolumeCopy { id: VolumeCopyId(id.0), job: Some(id), ..copy(&format!("evil_{id}")) };
        let job = model::object::VolumeJob { id, copies: [copied.id].into(), ..running.clone() };
        view.tables.set(copied.id, Some(Arc::new(copied)));
        view.tables.set(id, Some(Arc::new(job)));
    }
    let has_room = ["evil_log", "shop_data", "other"].map(|name| backup::has_room(&view.tables, &copy(name)));
    assert_eq!(has_room, [false, true, true]);
}
