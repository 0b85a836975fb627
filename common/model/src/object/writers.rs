//! Finds the data that a long-running or scheduled service writes to, so that an undeclared second writer can be detected. Pure.
//!
//! Not here: leases, which enforce a single writer on shared storage (`lease`).

use std::collections::BTreeSet;

use super::container::{Mount, MountKind};
use super::mount_groups::host_folder;
use super::registry::without_tag;
use super::stack::STACK_LABEL;
use super::volume::names_in_slot;
use super::{LocalData, ServiceId, ServiceMode, ServiceSpec, TaskSpec};
use crate::policy::data::{Writers, setting_of_data, setting_of_mount};

/// Servers whose images start them by default, so that the specs of their services do not name them.
const DATABASE_PROGRAMS: [&str; 7] =
    ["etcd", "mariadbd", "mongod", "mysqld", "postgres", "redis-server", "valkey-server"];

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
    let has_one_writer = |mount: &&Mount| {
        setting_of_mount(mount, &spec.labels, |policy| policy.data.writers) != Some(Writers::Many)
    };
    let bound = writable.clone().filter(has_one_writer).filter_map(bound_folder);
    names_in_slot(writable.filter_map(data).chain(bound).collect(), spec, service, slot)
}

/// Returns the folder of a volume with the option `o: bind`. Volumes with different names can stand for the same folder.
fn bound_folder(mount: &Mount) -> Option<LocalData> {
    let options = &mount.volume.as_ref()?.driver.as_ref()?.options;
    options.get("o")?.split(',').find(|option| matches!(*option, "bind" | "rbind"))?;
    host_folder(options.get("device")?)
}

/// Returns `true` if a job with the image of a server seems to start this server, instead of a tool.
pub fn has_command_of_server(job: &ServiceSpec, server: &ServiceSpec) -> bool {
    let [job, server] = [&job.task.container, &server.task.container];
    let program = job.command.iter().chain(&job.args).next().and_then(|path| path.rsplit('/').next());
    let repeats_arguments =
        job.args.is_empty() || !server.args.is_empty() && job.args.starts_with(&server.args);
    job.command == server.command && repeats_arguments
        || program.is_some_and(|name| DATABASE_PROGRAMS.contains(&name))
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
    repository_of(&spec.task.container.image)
}

pub fn repository_of(image: &str) -> &str {
    without_tag(image.split_once('@').map_or(image, |(tagged, _)| tagged))
}

/// Returns `true` if both services seem to run the same server. The name of a built image changes with its project and its
/// service, so such an image is recognized by its content, or by the path at which it uses the data.
pub fn is_same_server(one: &ServiceSpec, other: &ServiceSpec) -> bool {
    let [first, second] = [&one.task, &other.task];
    let is_built = |task: &TaskSpec| task.image_content.is_some() && !task.container.image.contains('@');
    let is_common = |mount: &Mount| {
        let mut others = second.container.mounts.iter().filter(|other| !other.read_only);
        !mount.read_only
            && LocalData::of_mount(mount).is_some()
            && others.any(|other| (&other.source, &other.target) == (&mount.source, &mount.target))
    };
    repository(one) == repository(other)
        || first.image_content.is_some() && first.image_content == second.image_content
        || (is_built(first) || is_built(second)) && first.container.mounts.iter().any(is_common)
}
