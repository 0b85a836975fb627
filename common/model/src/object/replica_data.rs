//! The data that a task writes to, and whether the replicas of its service may write to the same copy. Pure.
//!
//! Not here: writers on different nodes (`lease`).

use std::collections::BTreeSet;

use super::container::{ContainerSpec, Mount};
use super::volume::{is_temporary_folder, local_data, names_in_slot};
use super::{LocalData, Service, ServiceMode, ServiceSpec};
use crate::policy::data::{WRITERS_LABEL, Writers, setting_of_mount};

/// Returns the data that the tasks of a spec can change. Names can still contain templates.
pub fn writable_local_data(spec: &ContainerSpec) -> BTreeSet<LocalData> {
    spec.mounts.iter().filter(|mount| !mount.read_only).filter_map(LocalData::of_mount).collect()
}

/// Returns the data that all replicas share on one node, because its label declares this.
pub fn declared_as_shared(spec: &ServiceSpec) -> BTreeSet<LocalData> {
    let has_many_writers = |mount: &&Mount| {
        setting_of_mount(mount, &spec.labels, |policy| policy.data.writers) == Some(Writers::Many)
    };
    spec.task.container.mounts.iter().filter(has_many_writers).filter_map(LocalData::of_mount).collect()
}

/// Returns the data of which a slot needs a copy that no other slot of its service uses. Programs such as PostgreSQL do
/// not notice a second container on their files.
pub fn exclusive_data(service: &Service, spec: &ServiceSpec, slot: u64) -> BTreeSet<LocalData> {
    let may_share = service.replicas_may_share_data && !spec.has_primary();
    if may_share || !matches!(spec.mode, ServiceMode::Replicated { .. }) {
        return BTreeSet::new();
    }
    let shared = declared_as_shared(spec);
    let mut data = writable_local_data(&spec.task.container);
    // Project files only become data when a task changes them.
    data.retain(|data| !data.is_project() && !is_temporary_folder(data.name()) && !shared.contains(data));
    names_in_slot(data, spec, service.id, slot)
}

/// Returns a warning if new replicas do not get the data of the first one, or if a service with a primary task loses members.
pub fn replicas_warning(before: Option<&Service>, after: &Service) -> Option<String> {
    let replicas = |service: &Service| match service.spec().mode {
        ServiceMode::Replicated { replicas } => replicas,
        ServiceMode::Global | ServiceMode::ReplicatedJob { .. } | ServiceMode::GlobalJob => 1,
    };
    if after.spec().has_primary() {
        // The members of such a service replicate the data themselves.
        return (1..before.map_or(0, replicas)).contains(&replicas(after)).then(|| {
            "the remaining members can lack the majority to elect a primary task. If they do, add the others again".into()
        });
    }
    if replicas(after) <= before.map_or(1, replicas).max(1) {
        return None;
    }
    let [first, second] = [1, 2].map(|slot| exclusive_data(after, after.spec(), slot));
    let data = first.intersection(&second).next()?;
    Some(format!(
        "each replica has its own data in the {data}, and needs a node of its own. If the replicas can safely write to \
         the same files, add the label {WRITERS_LABEL}=many, which runs them on one node"
    ))
}

/// Returns a warning if an update takes a writable volume or folder away from the service.
pub fn unmount_warning(before: &ServiceSpec, after: &ServiceSpec) -> Option<String> {
    let kept = local_data(&after.task.container);
    let mut written = writable_local_data(&before.task.container).into_iter();
    let data = written.find(|data| !data.is_project() && !kept.contains(data))?;
    Some(format!(
        "the service no longer mounts the {data}. Its data stays on the node, and new tasks start without it"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::object::ServiceId;
    use crate::time::Timestamp;

    fn service(replicas: u64, source: &str, read_only: bool, writers: &str) -> Service {
        let mut spec = ServiceSpec { mode: ServiceMode::Replicated { replicas }, ..ServiceSpec::default() };
        spec.labels.extend((!writers.is_empty()).then(|| (WRITERS_LABEL.into(), writers.into())));
        spec.task.container.mounts = vec![Mount { source: source.into(), read_only, ..Mount::default() }];
        Service::new(ServiceId(1), spec, Timestamp(1))
    }

    #[test]
    fn replacing_a_writable_volume_causes_a_warning() {
        for (read_only, after, warns) in
            [(false, "other", true), (false, "data", false), (true, "other", false)]
        {
            let [before, after] = [service(1, "data", read_only, ""), service(1, after, true, "")];
            assert_eq!(unmount_warning(before.spec(), after.spec()).is_some(), warns, "{:?}", after.spec());
        }
    }

    #[test]
    fn scaling_up_warns_if_replicas_get_different_data_with_the_same_name() {
        #[rustfmt::skip]
        let cases = [ // replicas before and after, volume, read-only, label, warns
            (1, 2, "data",                false, "",     true),
            (0, 1, "data",                false, "",     false),
            (3, 2, "data",                false, "",     false),
            (1, 2, "data",                true,  "",     false),
            (1, 2, "data",                false, "many", false),
            (1, 2, "data-{{.Task.Slot}}", false, "",     false),
        ];
        for (before, after, source, read_only, writers, warns) in cases {
            let [before, after] = [before, after].map(|count| service(count, source, read_only, writers));
            assert_eq!(replicas_warning(Some(&before), &after).is_some(), warns, "{:?}", after.spec());
        }
    }
}
