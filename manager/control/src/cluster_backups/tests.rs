//! Tests of the schedule of the cluster's backups, of their problems, and of the plan of a restore.

use std::sync::Arc;

use model::object::backup_name::BackupName;
use model::object::backup_target::{BackupLocation, BackupTarget, S3Location};
use model::object::container::Mount;
use model::object::image::{ImageContent, format_digest};
use model::object::sensitive::Sensitive;
use model::object::{
    LocalData, NodeId, Service, ServiceId, ServiceSpec, Task, TaskId, VolumeCopy, VolumeCopyId,
};

use super::*;
use crate::problems::testing::{NOW, TestView, ago};

/// Returns a cluster whose bucket gets a backup each hour. It is 08:00.
fn cluster() -> TestView {
    let mut view = TestView::new(1, 2);
    let secret = || Sensitive::new(String::new());
    let bucket = S3Location {
        url: String::new(),
        region: String::new(),
        access_key: String::new(),
        secret_key: secret(),
    };
    let backups = ClusterBackups {
        key: secret(),
        schedule: "@hourly".into(),
        last_at: None,
        services: 0,
        failure: None,
        unused_images: BTreeMap::new(),
    };
    let location = BackupLocation::S3(bucket);
    let target = BackupTarget { public_key: String::new(), location, keep_days: 0, cluster: Some(backups) };
    view.cluster(|cluster| drop(cluster.backup_targets.insert("default".into(), target)));
    view
}

fn end_backup(view: &mut TestView, began_at: Timestamp, error: Option<&str>) {
    let outcome = ClusterBackupOutcome {
        began_at,
        has_state: error.is_none(),
        services: lasting_services(&view.tables).count() as u64,
        unused_images: None,
        error: error.map(Into::into),
    };
    record(&view.tables, "default", &outcome).expect("a new outcome").preview(&mut view.tables);
    assert!(record(&view.tables, "default", &outcome).is_none());
}

fn add_database(view: &mut TestView, volumes: &[&str], created_at: Timestamp) {
    let mut spec = ServiceSpec { name: "db".into(), ..ServiceSpec::default() };
    for (id, name) in (1..).zip(volumes) {
        spec.task.container.mounts.push(Mount {
            source: (*name).into(),
            target: format!("/{name}"),
            ..Mount::default()
        });
        let mut copy = VolumeCopy::new(VolumeCopyId(id), LocalData::Volume((*name).into()), NodeId(2));
        copy.users.insert("db".into(), [1].into());
        copy.meta.created_at = created_at;
        view.tables.set(copy.id, Some(Arc::new(copy)));
    }
    view.tables.set(ServiceId(1), Some(Arc::new(Service::new(ServiceId(1), spec, created_at))));
}

#[test]
fn backup_is_due_at_first_after_a_deployment_on_its_schedule_and_after_a_failure() {
    let mut view = cluster();
    let seconds_left = |view: &TestView| next_due(&view.tables).map(|(_, at)| at.since(NOW).as_secs());
    assert_eq!(seconds_left(&view), Some(0));
    end_backup(&mut view, NOW, None);
    assert_eq!(seconds_left(&view), Some(3_600));
    view.cluster(|cluster| cluster.changed_by_client_at = NOW.plus(Duration::from_secs(20)));
    assert_eq!(seconds_left(&view), Some(80));
    add_database(&mut view, &["data"], NOW.plus(Duration::from_secs(10)));
    assert_eq!(seconds_left(&view), Some(70));
    end_backup(&mut view, NOW.plus(Duration::from_secs(70)), Some("no route"));
    assert_eq!(seconds_left(&view), Some(370));
    view.cluster(|cluster| cluster.restoring_from = Some("default".into()));
    assert_eq!(seconds_left(&view), None);
}

#[test]
fn backup_is_due_after_the_removal_of_a_service() {
    let mut view = cluster();
    add_database(&mut view, &[], ago(60));
    end_backup(&mut view, NOW, None);
    view.tables.set::<Service>(ServiceId(1), None);
    assert_eq!(next_due(&view.tables).unwrap().1, NOW.plus(CHANGE_DELAY));
}

#[test]
fn only_a_lasting_failure_is_a_problem_but_any_failure_prevents_a_restore() {
    let mut view = cluster();
    assert!(problems::obstacle_for_cluster(&view.tables).is_some());
    end_backup(&mut view, ago(7_200), None);
    assert_eq!(problems::obstacle_for_cluster(&view.tables), None);
    end_backup(&mut view, ago(600), Some("no route"));
    assert!(problems::obstacle_for_cluster(&view.tables).unwrap().ends_with("no route"));
    assert!(view.problems(problems::find).is_empty());
    view.now = NOW.plus(Duration::from_secs(1_200));
    end_backup(&mut view, NOW, Some("no route"));
    assert_eq!(view.problems(problems::find)[0].kind, "cluster-backup-failed");
}

#[test]
fn plan_uses_the_newest_backup_of_the_same_data_and_names_a_newer_one_of_other_data() {
    let mut view = cluster();
    add_database(&mut view, &["data", "uploads"], ago(60));
    let name = |day: u32, history: u64| format!("data/202611{day:02}T030000Z_db.1_{history:016x}.files.age");
    let stored = [name(1, 1), name(2, 1), name(3, 9), name(4, 1).replace("2026", "2099")]
        .map(|name| (BackupName::parse(&name).unwrap(), 1));
    let volumes = plan::plan(&view.tables, "default", &stored, NOW, |_| true).volumes;
    let found: Vec<_> =
        volumes.iter().map(|volume| [&*volume.name, &volume.backup, &volume.newer_backup]).collect();
    assert_eq!(found, [["data", &name(2, 1), &name(3, 9)], ["uploads", "", ""]]);
}

#[test]
fn plan_names_the_images_and_anonymous_volumes_that_no_backup_contains() {
    let mut view = cluster();
    add_database(&mut view, &[], ago(60));
    let mut copy = VolumeCopy::new(VolumeCopyId(1), LocalData::anonymous("db", 1), NodeId(2));
    copy.users.insert("db".into(), [1].into());
    view.tables.set(copy.id, Some(Arc::new(copy)));
    let plan = plan::plan(&view.tables, "default", &[], NOW, |_| true);
    assert_eq!((plan.anonymous_data, plan.unresolved_images.len()), (vec!["db.1".to_owned()], 1));
}

#[test]
fn restored_cluster_succeeds_its_origin_unless_the_old_machines_continue() {
    let (origin, restored, other) = (1 << 32, 1 << 32 | 7, 2 << 32);
    #[rustfmt::skip]
    let cases: [(&[u64], &[u64]); 3] = [ // histories of the backups in the order of their times, histories of the candidates
        (&[origin, origin, restored], &[restored]),
        (&[origin, restored, origin], &[origin, restored]),
        (&[origin, other],            &[origin, other]),
    ];
    for (histories, expected) in cases {
        let name =
            |(day, history)| format!("swarm-cluster/2026110{day}T030000Z_default_{history:016x}.cluster");
        let stored: Vec<_> =
            (1..).zip(histories).map(|file| (BackupName::parse(&name(file)).unwrap(), 1)).collect();
        let found: Vec<u64> = plan::newest_states(&stored).iter().map(|(name, _)| name.history).collect();
        assert_eq!(found, expected);
    }
}

#[test]
fn backup_contains_the_image_of_an_earlier_spec_while_it_runs() {
    let mut view = cluster();
    let mut service = view.add_members("s", &[]);
    for byte in [1, 2] {
        let content = ImageContent { config: [byte; 32], manifest: None, unpacked_bytes: 0 };
        let mut spec = ServiceSpec::clone(service.spec());
        spec.task.container.image = format!("web:latest@{}", format_digest(&content.id()));
        spec.task.image_content = Some(content);
        match byte {
            1 => service.current.spec = Arc::new(spec),
            _ => service.replace_spec(Arc::new(spec), NOW),
        }
    }
    view.tables.set(service.id, Some(Arc::new(service)));
    assert_eq!(images::built_images(&view.tables).len(), 2);
    view.tables.set::<Task>(TaskId(1), None);
    assert_eq!(images::built_images(&view.tables).len(), 1);
    let previous = images::previous_images(&view.tables);
    assert!(previous.len() == 1 && previous.keys().ne(images::built_images(&view.tables).keys()));
}

#[test]
fn truncated_image_counts_as_missing() {
    let state = BackupName::parse("swarm-cluster/20261101T030000Z_default_0000000100000000.cluster").unwrap();
    let stored = [(images::file_name(&state, "aa", 9), 9), (images::file_name(&state, "bb", 9), 8)];
    assert_eq!(Vec::from_iter(images::stored_images(&state, &stored).into_keys()), ["aa"]);
}
