//! Gives the mounts of a stack that share a path of the nodes the same `LocalData`, so that they run on one node. Pure.
//!
//! Not here: which mounts share a path (`model::object::mount_groups`), and which nodes have a path (`host_paths`).

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use model::object::container::{Mount, MountKind};
use model::object::mount_groups::{ServiceMount, host_folder, mount_groups, paths_overlap};
use model::object::volume::is_temporary_folder;
use model::object::{LocalData, NodeId, ServiceSpec};
use model::policy::stack::set_shared_folder;
use store::Tables;

use super::host_paths::hostnames;
use crate::http::error::ApiError;

/// Records the shared folder in each bind mount whose `LocalData` would otherwise differ from that of its group.
pub fn label_mounts(tables: &Tables, stack: &str, specs: &mut [ServiceSpec]) -> Result<(), ApiError> {
    let folders = folders_of_mounts(tables, stack, specs)?;
    let mounts = specs.iter_mut().flat_map(|spec| &mut spec.task.container.mounts);
    for (index, mount) in mounts.enumerate() {
        let Some(folder) = folders.get(&index) else { continue };
        if LocalData::of_mount(mount).is_none_or(|data| data.name() != folder) {
            set_shared_folder(mount, folder.clone());
        }
    }
    check_volume_options(tables, specs)
}

/// Returns an error if services share files through the `driver_opts` of a volume, and nothing keeps them on one node.
fn check_volume_options(tables: &Tables, specs: &[ServiceSpec]) -> Result<(), ApiError> {
    let mounts =
        service_mounts(specs, |mount| source_in_options(mount).or_else(|| local_path(tables, mount)));
    let all: Vec<&Mount> = specs.iter().flat_map(|spec| &spec.task.container.mounts).collect();
    for group in mount_groups(&mounts).values().filter(|group| group.is_shared) {
        let members = || group.members.iter().map(|(index, _)| all[*index]);
        let Some(volume) = members().find(|mount| mount.kind == MountKind::Volume) else { continue };
        let data = LocalData::of_mount(volume);
        if data.is_none() || members().any(|mount| LocalData::of_mount(mount) != data) {
            return Err(ApiError::conflict(format!(
                "services share files through the `driver_opts` of the volume {}, but could run on different nodes. \
                 Mount one volume without these options, or the same path, in all of them",
                volume.source
            )));
        }
    }
    Ok(())
}

/// Returns the folder that a volume binds, or its name if it is in the memory of its node.
fn source_in_options(mount: &Mount) -> Option<PathBuf> {
    let options = &mount.volume.as_ref()?.driver.as_ref()?.options;
    if options.get("type").is_some_and(|kind| kind == "tmpfs") {
        return (!mount.source.is_empty()).then(|| mount.source.clone().into());
    }
    let is_bind = options.get("o")?.split(',').any(|option| option == "bind" || option == "rbind");
    Some(host_folder(options.get("device").filter(|_| is_bind)?)?.name().into())
}

/// Returns the mounts of all services, in their order. Those of global services have no source.
fn service_mounts(
    specs: &[ServiceSpec],
    source: impl Fn(&Mount) -> Option<PathBuf>,
) -> Vec<ServiceMount<'_>> {
    let mut mounts = Vec::new();
    for spec in specs {
        mounts.extend(spec.task.container.mounts.iter().map(|mount| ServiceMount {
            service: &spec.name,
            source: source(mount).filter(|_| !spec.mode.is_global()),
            target: Path::new(&mount.target),
            read_only: mount.read_only,
            is_global: spec.mode.is_global(),
        }));
    }
    mounts
}

/// Returns the folder of each mount with data, by the index of the mount in the stack.
fn folders_of_mounts(
    tables: &Tables,
    stack: &str,
    specs: &[ServiceSpec],
) -> Result<BTreeMap<usize, String>, ApiError> {
    let mounts = service_mounts(specs, |mount| local_path(tables, mount));
    let groups = mount_groups(&mounts);
    let shared_groups = groups.values().filter(|group| group.is_shared);
    let shared: BTreeSet<usize> =
        shared_groups.flat_map(|group| &group.members).map(|(index, _)| *index).collect();
    let shared_paths: BTreeSet<&Path> =
        shared.iter().filter_map(|index| mounts[*index].source.as_deref()).collect();
    // Groups with a common mount need the same node, so they are joined at their outermost folder.
    let mut joined: BTreeMap<&Path, BTreeMap<usize, &Path>> = BTreeMap::new();
    for (index, mount) in mounts.iter().enumerate() {
        let Some(path) = mount.source.as_deref() else { continue };
        if shared.contains(&index) || !mount.read_only && !is_temporary_folder(&path.to_string_lossy()) {
            let outermost = path.ancestors().filter(|folder| shared_paths.contains(folder)).last();
            joined.entry(outermost.unwrap_or(path)).or_default().insert(index, path);
        }
    }
    let mut folders = BTreeMap::new();
    for (outermost, members) in joined {
        let recorded = recorded_folder(tables, stack, &members.values().copied().collect())?;
        let folder = recorded.unwrap_or_else(|| outermost.to_string_lossy().into());
        folders.extend(members.into_keys().map(|index| (index, folder.clone())));
    }
    Ok(folders)
}

/// Returns the source of a bind mount, unless it is a socket, a system folder, shared storage or a template.
fn local_path(tables: &Tables, mount: &Mount) -> Option<PathBuf> {
    if mount.kind != MountKind::Bind || mount.source.contains("{{") {
        return None;
    }
    if is_temporary_folder(&mount.source) {
        return Some(Path::new(&mount.source).components().collect());
    }
    let data = host_folder(&mount.source)?;
    let mut nodes = tables.nodes.iter().filter_map(|node| node.description.as_ref());
    (!nodes.any(|node| data.is_on_network(node))).then(|| data.name().into())
}

/// Returns the folder under which the cluster has recorded the data at these paths. The mounts keep this folder if the
/// groups change, because their tasks could otherwise start on a node without the data.
fn recorded_folder(
    tables: &Tables,
    stack: &str,
    paths: &BTreeSet<&Path>,
) -> Result<Option<String>, ApiError> {
    let prefix = format!("{stack}_");
    let copies = tables.volume_copies.iter();
    let copies: Vec<_> =
        copies.filter(|copy| !copy.is_outdated && matches!(copy.data, LocalData::Folder(_))).collect();
    let mut recorded: BTreeMap<&str, BTreeSet<NodeId>> = BTreeMap::new();
    for path in paths {
        let has_own_record = copies.iter().any(|copy| Path::new(copy.data.name()) == *path);
        for copy in &copies {
            let folder = Path::new(copy.data.name());
            let is_of_stack = copy.users.keys().any(|service| service.starts_with(&prefix));
            if folder == *path || (!has_own_record && paths_overlap(folder, path) && is_of_stack) {
                recorded.entry(copy.data.name()).or_default().insert(copy.node);
            }
        }
    }
    let Some((first, nodes)) = recorded.pop_first() else { return Ok(None) };
    match recorded.iter().find(|(_, others)| **others != nodes) {
        None => Ok(Some(first.into())),
        Some((second, others)) => Err(ApiError::conflict(format!(
            "cannot run services that share files on one node: the data of {first} is on {}, and the data of {second} \
             is on {}. Copy one folder to the other node, and run `swarm volume release` for it",
            hostnames(tables, &nodes),
            hostnames(tables, others)
        ))),
    }
}
