//! Finds the data that a long-running or scheduled service writes to, so that an undeclared second writer can be detected. Pure.
//!
//! Not here: leases, which enforce a single writer on shared storage (`lease`).

use std::collections::BTreeSet;

use super::container::{Mount, MountKind};
use super::mount_groups::host_folder;
use super::registry::without_tag;
use super::stack::STACK_LABEL;
use super::volume::names_in_slot;
use super::{LocalData, ServiceId, ServiceMode, ServiceSpec};
use crate::policy::data::{Writers, setting_of_data};

/// Returns the named volumes and the folders to which the task of a slot writes, including shared storage.
///
/// The result is empty for a service without replicas, and for a job that runs only once, such as `run --like` and
/// `pre_start`. Users start such a job in order to work with the data of another service.
pub fn written_data(spec: &ServiceSpec, service: ServiceId, slot: u64) -> BTreeSet<LocalData> {
    let keeps_running = match spec.mode {
        ServiceMode::Replicated { replicas } => replicas > 0,
        ServiceMode::Global => true,
        ServiceMode::ReplicatedJob { .. } | ServiceMode::GlobalJob => spec.policy().job.repeats(),
    };
    if keeps_running { mounted_for_writing(spec, service, slot) } else { BTreeSet::new() }
}

/// Returns the named volumes and the folders that a slot mounts as writable, for services of any mode.
pub fn mounted_for_writing(spec: &ServiceSpec, service: ServiceId, slot: u64) -> BTreeSet<LocalData> {
    let data = |mount: &Mount| match mount.kind {
        MountKind::Volume => (!mount.source.is_empty()).then(|| LocalData::Volume(mount.source.clone())),
        MountKind::Bind => host_folder(&mount.source),
        MountKind::Project
        | MountKind::Tmpfs
        | MountKind::NamedPipe
        | MountKind::Cluster
        | MountKind::Image => None,
    };
    let writable = spec.task.container.mounts.iter().filter(|mount| !mount.read_only);
    names_in_slot(writable.filter_map(data).collect(), spec, service, slot)
}

/// Returns `true` if the user has declared that both services share the data: in one stack, or with a label.
pub fn may_share(one: &ServiceSpec, other: &ServiceSpec, data: &LocalData) -> bool {
    let specs = [one, other];
    let [stack, other_stack] = specs.map(|spec| spec.labels.get(STACK_LABEL));
    one.name == other.name
        || (stack.is_some() && stack == other_stack)
        || specs
            .iter()
            .any(|spec| setting_of_data(spec, data, |policy| policy.data.writers) == Some(Writers::Many))
}

/// Returns the image without its tag and digest, because two versions of a server are as dangerous as one.
pub fn repository(spec: &ServiceSpec) -> &str {
    let image = &spec.task.container.image;
    without_tag(image.split_once('@').map_or(image.as_str(), |(tagged, _)| tagged))
}
