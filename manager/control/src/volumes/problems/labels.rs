//! Services whose labels request backups, copies or other protection of data, but have no effect.

use model::engine_api::problem::{Problem, ProblemSeverity};
use model::object::volume::local_data;
use model::object::{LocalData, Service};
use model::policy::backup::BackupPolicy;
use model::policy::data::{LostDataPolicy, copy_interval, lost_data_policy};
use model::policy::ineffective::{IneffectiveLabel, ineffective_labels, is_inside_protected_volume};
use model::policy::stack::project_path;
use store::Tables;

use crate::problems::ProblemView;
use crate::services::problems::advice::command;
use crate::services::problems::causes::problem;

pub(crate) fn problems(view: &ProblemView<'_>) -> Vec<Problem> {
    let of_service = |service: &Service| {
        let mut found = ineffective_labels(service.spec(), view.tables.cluster().map(|cluster| &**cluster));
        let anonymous = view.tables.tasks_of_service(service.id).filter(|task| task.should_run());
        let paths = anonymous.flat_map(|task| task.status.data.iter().flat_map(|data| data.anonymous.keys()));
        // A label of the service requests a standby copy of all its data.
        let copies_all = || copy_interval(service.spec(), &LocalData::anonymous(service.name(), 1)).is_some();
        let hidden = paths.filter(|path| copies_all() || is_inside_protected_volume(service.spec(), path));
        found.extend(hidden.map(|path| IneffectiveLabel::AnonymousVolume { path: path.clone() }));
        found.extend(
            folders_next_to_standby(view.tables, service).map(|path| IneffectiveLabel::NodeFolder { path }),
        );
        found.extend(
            unprotected_project_folders(view.tables, service)
                .map(|path| IneffectiveLabel::ProjectFolder { path }),
        );
        let texts: Vec<String> = found.iter().map(ToString::to_string).collect();
        (!texts.is_empty()).then(|| Problem {
            summary: texts.join("; "),
            effect: "The data is not protected as the labels request.".into(),
            command: command("Inspect", format!("swarm service inspect {}", service.name())),
            ..problem(service, "label-ineffective", ProblemSeverity::Warning, service.current.at)
        })
    };
    let services = view.tables.services.iter().filter(|service| !service.removed);
    services.filter_map(|service| of_service(service)).collect()
}

/// Returns the folders without which a service with a standby copy does not start. Folders on shared storage have no records.
fn folders_next_to_standby(tables: &Tables, service: &Service) -> impl Iterator<Item = String> {
    let spec = service.spec();
    let all = local_data(&spec.task.container);
    let has_standby =
        all.iter().any(|data| matches!(data, LocalData::Volume(_)) && copy_interval(spec, data).is_some());
    let needed = all.into_iter().filter(move |data| {
        has_standby
            && matches!(data, LocalData::Folder(_))
            && lost_data_policy(spec, data) == LostDataPolicy::Wait
            && tables.copies_of(data).any(|copy| !copy.is_outdated)
    });
    needed.map(|data| data.name().into())
}

/// Returns the paths of the project to which tasks have written, if the service has backups or standby copies.
fn unprotected_project_folders<'a>(tables: &'a Tables, service: &'a Service) -> impl Iterator<Item = String> {
    let spec = service.spec();
    let is_protected = local_data(&spec.task.container)
        .iter()
        .any(|data| copy_interval(spec, data).is_some() || BackupPolicy::of(spec, data).schedule.is_some());
    let is_changed = move |data: LocalData| {
        data.is_project()
            && lost_data_policy(spec, &data) == LostDataPolicy::Wait
            && tables.copies_of(&data).any(|copy| !copy.is_outdated)
    };
    let mounts = spec.task.container.mounts.iter();
    let changed =
        mounts.filter(move |mount| is_protected && LocalData::of_mount(mount).is_some_and(is_changed));
    changed.map(|mount| project_path(mount).unwrap_or(&mount.target).into())
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use model::object::container::{Mount, MountKind};
    use model::object::data_stamp::TaskData;
    use model::object::{
        NodeId, ServiceId, ServiceSpec, Task, TaskId, TaskSlot, TaskState, VolumeCopy, VolumeCopyId,
    };

    use super::*;
    use crate::problems::testing::{TestView, ago};

    #[test]
    fn volume_of_the_image_that_lacks_the_requested_copy_is_reported() {
        #[rustfmt::skip]
        let cases = [ // path, the label belongs to the service, is reported
            ("/pg/data", false, true),
            ("/pgdata",  false, false),
            ("/pgdata",  true,  true),
        ];
        for (path, is_on_service, is_reported) in cases {
            let mut view = TestView::new(1, 0);
            let labels = [("swarm.copy".into(), "5m".into())].into();
            let mut spec = ServiceSpec { name: "db".into(), labels, ..ServiceSpec::default() };
            spec.task.container.mounts =
                vec![Mount { source: "data".into(), target: "/pg".into(), ..Mount::default() }];
            if !is_on_service {
                spec.task.container.mounts[0].volume.get_or_insert_default().labels =
                    std::mem::take(&mut spec.labels);
            }
            view.tables.set(ServiceId(1), Some(Arc::new(Service::new(ServiceId(1), spec, ago(5)))));
            let mut task = Task::new(TaskId(1), ServiceId(1), TaskSlot::Number(1), 1, TaskState::Running);
            let anonymous = [(path.into(), "0a1b".into())].into();
            task.status.data = Some(TaskData { anonymous, ..TaskData::default() }.into());
            view.tables.set(task.id, Some(Arc::new(task)));
            assert_eq!(view.summaries(problems).len(), usize::from(is_reported), "{path}");
        }
    }

    #[test]
    fn folder_of_a_service_with_a_standby_copy_is_reported() {
        let mut view = TestView::new(1, 0);
        let labels = [("swarm.copy".into(), "5m".into())].into();
        let mut spec = ServiceSpec { name: "db".into(), labels, ..ServiceSpec::default() };
        for (kind, source) in [(MountKind::Volume, "data"), (MountKind::Bind, "/srv/wal")] {
            spec.task.container.mounts.push(Mount { kind, source: source.into(), ..Mount::default() });
        }
        view.tables.set(ServiceId(1), Some(Arc::new(Service::new(ServiceId(1), spec, ago(5)))));
        assert_eq!(view.summaries(problems), []);
        let copy = VolumeCopy::new(VolumeCopyId(1), LocalData::Folder("/srv/wal".into()), NodeId(1));
        view.tables.set(copy.id, Some(Arc::new(copy)));
        assert!(view.summaries(problems)[0].1.contains("also needs the folder /srv/wal"));
    }

    #[test]
    fn changed_project_folder_of_a_protected_service_is_reported() {
        for (label, value, is_reported) in
            [("swarm.copy", "5m", true), ("swarm.backup", "@daily", true), ("a", "b", false)]
        {
            let mut view = TestView::new(1, 0);
            let labels = [(label.into(), value.into())].into();
            let mut spec = ServiceSpec { name: "db".into(), labels, ..ServiceSpec::default() };
            for (kind, source) in [(MountKind::Volume, "data"), (MountKind::Project, "uploads")] {
                spec.task.container.mounts.push(Mount { kind, source: source.into(), ..Mount::default() });
            }
            view.tables.set(ServiceId(1), Some(Arc::new(Service::new(ServiceId(1), spec, ago(5)))));
            let is_found = |view: &TestView| {
                view.summaries(problems).iter().any(|found| found.1.contains("have written"))
            };
            assert!(!is_found(&view));
            let copy = VolumeCopy::new(VolumeCopyId(1), LocalData::Project("uploads".into()), NodeId(1));
            view.tables.set(copy.id, Some(Arc::new(copy)));
            assert_eq!(is_found(&view), is_reported, "{label}");
        }
    }

    #[test]
    fn label_for_a_standby_copy_without_a_volume_is_reported() {
        let mut view = TestView::new(1, 0);
        let labels = [("swarm.copy".into(), "5m".into())].into();
        let spec = ServiceSpec { name: "db".into(), labels, ..ServiceSpec::default() };
        view.tables.set(ServiceId(1), Some(Arc::new(Service::new(ServiceId(1), spec, ago(5)))));
        let [(name, summary, age)] = &view.summaries(problems)[..] else { panic!("expected one problem") };
        assert_eq!((name.as_str(), *age), ("db", 5));
        assert!(summary.starts_with("the label swarm.copy has no effect"), "{summary}");
    }
}
