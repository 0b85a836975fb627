//! Refuses a second server on the data of another service (G3). Pure.

use std::collections::BTreeSet;

use model::object::mount_groups::paths_overlap;
use model::object::writers::{is_same_server, may_share, written_data};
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
    check(tables, service.spec(), &added_data(tables, service))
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

    use model::object::ServiceId;
    use model::object::container::Mount;
    use model::object::image::ImageContent;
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
