//! Refuses a second server on the data of another service (G3). Pure.

use std::collections::BTreeSet;

use model::object::mount_groups::paths_overlap;
use model::object::writers::{
    has_command_of_server, is_same_server, may_share, mounted_for_writing, written_data,
};
use model::object::{LocalData, Service, ServiceSpec};
use model::policy::data::WRITERS_LABEL;
use store::{ObjectWrite, ProposedChange, Tables};

use crate::http::error::ApiError;

/// Checks a change that creates or updates one service.
pub fn check_change(tables: &Tables, change: &ProposedChange) -> Result<(), ApiError> {
    let ProposedChange::Service(ObjectWrite::Create(service) | ObjectWrite::Update { value: service, .. }) =
        change
    else {
        return Ok(());
    };
    if service.spec().mode.is_job() && !service.spec().policy().job.repeats() {
        return check_one_off(tables, service);
    }
    check(tables, service.spec(), &added_data(tables, service))
}

/// A job that runs once may work with the data of a server, but not with the command of this server.
fn check_one_off(tables: &Tables, job: &Service) -> Result<(), ApiError> {
    let spec = job.spec();
    let own = mounted_for_writing(spec, job.id, 1);
    // Constraints do not matter, because the job follows the data.
    let servers = tables.services.iter().filter(|other| !other.removed && is_same_server(spec, other.spec()));
    for server in servers.filter(|server| has_command_of_server(spec, server.spec())) {
        if let Some(data) = overlapping(&own, server).find(|data| !may_share(spec, server.spec(), data)) {
            return Err(ApiError::conflict(format!(
                "cannot write to the {data}, because this task would start a second server next to {}, which can \
                 destroy a database. Give the task another command, as in `swarm run --like {0} -- sh`",
                server.name()
            )));
        }
    }
    Ok(())
}

/// Returns an error if another service runs the same server on some of this data.
pub fn check(tables: &Tables, spec: &ServiceSpec, added: &BTreeSet<LocalData>) -> Result<(), ApiError> {
    if added.is_empty() {
        return Ok(());
    }
    let others = tables.services.iter().filter(|other| !other.removed && can_meet(spec, other.spec()));
    for other in others.filter(|other| is_same_server(spec, other.spec())) {
        if let Some(data) = overlapping(added, other).find(|data| !may_share(spec, other.spec(), data)) {
            return Err(ApiError::conflict(format!(
                "cannot write to the {data}, because {} seems to run the same program and also writes to it. Remove that \
                 service first. If both can safely write to the same files, add the label {WRITERS_LABEL}=many",
                other.name()
            )));
        }
    }
    Ok(())
}

/// Returns the writable volumes and folders that a change adds to the service. `before` is the state before the change.
pub fn added_data(before: &Tables, service: &Service) -> BTreeSet<LocalData> {
    &written(service) - &before.service_by_name(service.name()).map(|old| written(old)).unwrap_or_default()
}

/// Returns the data in `own` to which the other service writes, including folders that contain each other.
pub fn overlapping<'a>(own: &'a BTreeSet<LocalData>, other: &Service) -> impl Iterator<Item = &'a LocalData> {
    let overlap = |one: &LocalData, other: &LocalData| match (one, other) {
        (LocalData::Folder(one), LocalData::Folder(other)) => paths_overlap(one, other),
        _ => one == other,
    };
    let others = written(other);
    own.iter().filter(move |data| others.iter().any(|other| overlap(data, other)))
}

fn written(service: &Service) -> BTreeSet<LocalData> {
    written_data(service.spec(), service.id, 1)
}

/// Returns `false` if the constraints of the services may select different nodes for them.
fn can_meet(one: &ServiceSpec, other: &ServiceSpec) -> bool {
    let [first, second] = [one, other].map(|spec| &spec.task.placement.constraints);
    first == second || first.is_empty() || second.is_empty()
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use model::object::container::Mount;
    use model::object::image::ImageContent;
    use model::object::{ServiceId, ServiceMode};
    use model::time::Timestamp;

    use super::*;

    /// `content` is 0 for an image from a registry.
    fn service(id: u128, (image, content, target): (&str, u8, &str)) -> Service {
        let mut spec = ServiceSpec { name: format!("db{id}"), ..ServiceSpec::default() };
        spec.task.container.image = image.into();
        spec.task.image_content = (content > 0).then_some(ImageContent {
            config: [content; 32],
            manifest: None,
            unpacked_bytes: 0,
        });
        spec.task.container.mounts.push(Mount {
            source: "data".into(),
            target: target.into(),
            ..Mount::default()
        });
        Service::new(ServiceId(id), spec, Timestamp::default())
    }

    #[test]
    fn one_off_task_never_runs_the_command_of_a_server_on_its_data() {
        #[rustfmt::skip]
        let cases: [(u64, &[&str], &[&str], bool); 8] = [ // replicas and arguments of the server, arguments of the job, is accepted
            (1, &[],        &[],        false),
            (1, &["serve"], &[],        false),
            (1, &["serve"], &["serve"], false),
            (1, &["serve"], &["ls"],    true),
            (1, &["serve"], &["serve", "-v"], false),
            (1, &[],        &["/bin/postgres"], false),
            (1, &[],        &["psql"],  true),
            (0, &[],        &[],        true),
        ];
        let with = |id, mode, args: &[&str]| {
            let mut spec = ServiceSpec::clone(service(id, ("db", 0, "/a")).spec());
            spec.mode = mode;
            spec.task.container.args = args.iter().map(|word| (*word).to_owned()).collect();
            Service::new(ServiceId(id), spec, Timestamp::default())
        };
        for (replicas, server, job, is_accepted) in cases {
            let mut tables = Tables::default();
            tables.set(ServiceId(1), Some(Arc::new(with(1, ServiceMode::Replicated { replicas }, server))));
            let change = ProposedChange::Service(ObjectWrite::create(with(2, ServiceMode::GlobalJob, job)));
            assert_eq!(check_change(&tables, &change).is_ok(), is_accepted, "{replicas} {server:?} {job:?}");
        }
    }

    #[test]
    fn volumes_that_bind_the_same_folder_are_the_same_data() {
        use model::object::container::DriverConfig;
        let bound = |id: u128, folder: &str| {
            let mut spec = ServiceSpec::clone(service(id, ("db", 0, "/a")).spec());
            let options =
                [("o", "bind"), ("device", folder)].map(|(name, value)| (name.into(), value.into())).into();
            let mount = &mut spec.task.container.mounts[0];
            mount.source = format!("data{id}");
            mount.volume.get_or_insert_default().driver =
                Some(DriverConfig { name: "local".into(), options });
            Service::new(ServiceId(id), spec, Timestamp::default())
        };
        let mut tables = Tables::default();
        tables.set(ServiceId(1), Some(Arc::new(bound(1, "/srv/db"))));
        for (folder, is_accepted) in [("/srv/db/", false), ("/srv/other", true)] {
            let change = ProposedChange::Service(ObjectWrite::create(bound(2, folder)));
            assert_eq!(check_change(&tables, &change).is_ok(), is_accepted, "{folder}");
        }
    }

    #[test]
    fn second_server_is_refused_whatever_a_built_image_is_called() {
        #[rustfmt::skip]
        let cases = [ // image, content and target of both services, is accepted
            (("postgres:15", 0, "/a"), ("postgres:16", 0, "/b"), false),
            (("shop-db",     1, "/a"), ("store-db",    1, "/b"), false),
            (("shop-db",     1, "/a"), ("store-db",    2, "/a"), false),
            (("shop-db",     1, "/a"), ("shop-backup", 2, "/b"), true),
            (("sonarr",      0, "/a"), ("radarr",      0, "/a"), true),
        ];
        for (first, second, is_accepted) in cases {
            let mut tables = Tables::default();
            tables.set(ServiceId(1), Some(Arc::new(service(1, first))));
            let change = ProposedChange::Service(ObjectWrite::create(service(2, second)));
            assert_eq!(check_change(&tables, &change).is_ok(), is_accepted, "{first:?} {second:?}");
        }
    }
}
