//! Places the services of a stack on the nodes that have the paths of their bind mounts. Pure.
//!
//! The result is a placement constraint, so that tasks wait while these nodes are down, and other clients keep it when
//! they update the service. In a request, `create_mountpoint` only permits the creation of a path. It remains set if no
//! node has the path.
//!
//! Not here: the requests to the nodes (`find_paths`).

use std::collections::{BTreeMap, BTreeSet};

use control::placement::fits;
use model::object::container::{BindOptions, MountKind};
use model::object::mount_groups::host_folder;
use model::object::volume::local_data;
use model::object::{LocalData, NodeId, ServiceMode, ServiceSpec};
use model::wire::volumes::PathContent;
use store::Tables;

use crate::http::error::ApiError;

/// The first value matches no node. It distinguishes the constraint from those of users.
const CONSTRAINT_START: &str = "node.id in (with-host-paths, ";
/// Maximum number of nodes that a message names.
const NAMED_NODES_MAX: usize = 5;

/// The paths that each node has, or `None` for a node that has not responded.
pub type FoundPaths = BTreeMap<NodeId, Option<BTreeMap<String, PathContent>>>;

/// Returns the sources of the bind mounts that only some nodes may have. Only nodes can expand templates, and each node
/// with containers has the socket of an engine.
pub fn host_paths(spec: &ServiceSpec) -> BTreeSet<String> {
    let binds = spec.task.container.mounts.iter().filter(|mount| mount.kind == MountKind::Bind);
    let sources = binds.filter(|mount| mount.granted_role().is_none()).map(|mount| mount.source.clone());
    sources.filter(|source| !source.contains("{{") && !source.ends_with("/docker.sock")).collect()
}

/// Restricts a spec to the nodes with its paths, and returns notes for the user. `found` is `None` if the caller may not
/// look at the files of nodes.
pub fn place(
    tables: &Tables,
    spec: &mut ServiceSpec,
    found: Option<&FoundPaths>,
) -> Result<Vec<String>, ApiError> {
    let paths = host_paths(spec);
    let current = tables.service_by_name(&spec.name).map(|service| &**service.spec());
    let was_created = |path: &str| current.is_some_and(|current| creates(current, path));
    // A node that is down must not change the result of an earlier deployment.
    let is_complete = found.is_some_and(|found| found.values().all(Option::is_some));
    if let Some(current) =
        current.filter(|current| !is_complete && !paths.is_empty() && host_paths(current) == paths)
    {
        paths.iter().filter(|path| !was_created(path)).for_each(|path| never_create(spec, path));
        let added = current.task.placement.constraints.iter().find(|text| text.starts_with(CONSTRAINT_START));
        spec.task.placement.constraints.extend(added.cloned());
        return Ok(Vec::new());
    }
    let Some(found) = found else { return Ok(Vec::new()) };
    let silent: BTreeSet<NodeId> =
        found.iter().filter(|(_, has)| has.is_none()).map(|(node, _)| *node).collect();
    let mut notes = Vec::new();
    let mut suitable = None::<BTreeSet<NodeId>>;
    for path in &paths {
        let mut mounts = spec.task.container.mounts.iter().filter(|mount| mount.source == *path);
        let data = mounts.find_map(LocalData::of_mount).or_else(|| host_folder(path));
        if was_created(path)
            && creates(spec, path)
            && data.as_ref().is_none_or(|data| binds_only_task(spec, data))
        {
            continue;
        }
        let holders = holders(tables, found, path, data.as_ref());
        // Paths of the operating system contain no data, and are the same on most nodes.
        let unknown = if data.is_some() { 0 } else { silent.len() };
        if holders.is_empty() {
            notes.push(missing_path(tables, spec, path, data.as_ref().map(|_| &silent))?);
            continue;
        }
        // Another value would replace the tasks that have created the path.
        if !was_created(path) {
            never_create(spec, path);
        }
        let is_first_use = data
            .as_ref()
            .is_some_and(|data| binds_only_task(spec, data) && tables.copies_of(data).next().is_none());
        let filled = nodes_with_files(tables, spec, found, path);
        let prefers_files = is_first_use && !filled.is_empty() && has_empty_folder(found, path);
        let (holders, reason) = if prefers_files { (filled, "has files") } else { (holders, "exists") };
        if holders.len() + unknown < found.len() {
            notes.push(format!("only runs where {path} {reason}: on {}", hostnames(tables, &holders)));
            suitable = Some(suitable.map_or_else(|| holders.clone(), |others| &others & &holders));
        }
    }
    match suitable {
        None => {}
        Some(nodes) if nodes.is_empty() => {
            let notes = notes.join("; ");
            return Err(ApiError::invalid(format!(
                "no node has all paths ({notes}). Create them on one node"
            )));
        }
        Some(nodes) => restrict(spec, &nodes),
    }
    Ok(notes)
}

/// Restricts the services that share a folder to the nodes that suit all of them. Otherwise, the first task could select
/// a node on which the other services cannot run.
pub fn place_together(tables: &Tables, specs: &mut [ServiceSpec]) -> Result<(), ApiError> {
    let mut users: BTreeMap<LocalData, Vec<usize>> = BTreeMap::new();
    for (index, spec) in specs.iter().enumerate().filter(|(_, spec)| !spec.mode.is_global()) {
        for data in local_data(&spec.task.container) {
            users.entry(data).or_default().push(index);
        }
    }
    users.retain(|data, users| matches!(data, LocalData::Folder(_)) && users.len() > 1);
    for (data, users) in users {
        let restrictions = users.iter().filter_map(|index| restriction(&specs[*index]));
        let Some(nodes) = restrictions.reduce(|one, other| &one & &other) else { continue };
        let copies = tables.copies_of(&data).filter(|copy| !copy.is_outdated);
        let with_data: BTreeSet<NodeId> = copies.map(|copy| copy.node).collect();
        if nodes.is_empty() || (!with_data.is_empty() && nodes.is_disjoint(&with_data)) {
            return Err(ApiError::invalid(format!(
                "several services share the {data}, but no node has both its data and all of their paths. Create the \
                 paths on the node with the data"
            )));
        }
        users.into_iter().for_each(|index| restrict(&mut specs[index], &nodes));
    }
    Ok(())
}

/// Returns `true` if the specs only differ in the nodes that have a path which the tasks of `current` have created. The
/// first deployment cannot know these nodes. The service gets their constraint with its next change.
pub fn only_adds_created_paths(current: &ServiceSpec, next: &ServiceSpec) -> bool {
    let without_nodes = |spec: &ServiceSpec| {
        let mut spec = spec.clone();
        spec.task.placement.constraints.retain(|text| !text.starts_with(CONSTRAINT_START));
        spec
    };
    host_paths(current).iter().any(|path| creates(current, path))
        && without_nodes(current) == without_nodes(next)
}

fn restrict(spec: &mut ServiceSpec, nodes: &BTreeSet<NodeId>) {
    let nodes = nodes.iter().map(NodeId::to_string).collect::<Vec<_>>().join(", ");
    spec.task.placement.constraints.retain(|text| !text.starts_with(CONSTRAINT_START));
    spec.task.placement.constraints.push(format!("{CONSTRAINT_START}{nodes})"));
}

/// Returns the nodes that `restrict` has set.
fn restriction(spec: &ServiceSpec) -> Option<BTreeSet<NodeId>> {
    let nodes =
        spec.task.placement.constraints.iter().find_map(|text| text.strip_prefix(CONSTRAINT_START))?;
    Some(nodes.trim_end_matches(')').split(", ").filter_map(|node| node.parse().ok()).collect())
}

/// Returns `true` if the record of this data keeps the whole service on its node, so that it needs no constraint.
fn binds_only_task(spec: &ServiceSpec, data: &LocalData) -> bool {
    spec.mode == ServiceMode::Replicated { replicas: 1 } && local_data(&spec.task.container).contains(data)
}

/// Returns the nodes that have a path. For a node that has not responded, the record of its data counts.
fn holders(tables: &Tables, found: &FoundPaths, path: &str, data: Option<&LocalData>) -> BTreeSet<NodeId> {
    let is_recorded = |node| {
        data.is_some_and(|data| tables.copies_of(data).any(|copy| copy.node == node && !copy.is_outdated))
    };
    let has_path = |node: &NodeId| match &found[node] {
        Some(paths) => paths.contains_key(path),
        None => is_recorded(*node),
    };
    found.keys().copied().filter(has_path).collect()
}

/// Returns the nodes with files in a path on which the service can run.
fn nodes_with_files(tables: &Tables, spec: &ServiceSpec, found: &FoundPaths, path: &str) -> BTreeSet<NodeId> {
    let has_files =
        |node: &NodeId| found[node].as_ref().and_then(|paths| paths.get(path)) == Some(&PathContent::Other);
    let is_suitable = |node: &NodeId| tables.nodes.get(*node).is_none_or(|node| fits(node, spec).is_ok());
    found.keys().copied().filter(has_files).filter(is_suitable).collect()
}

fn has_empty_folder(found: &FoundPaths, path: &str) -> bool {
    found.values().flatten().any(|paths| paths.get(path) == Some(&PathContent::EmptyFolder))
}

/// Returns the note for a path that no node has reported. Fails if the path would be created although one of the nodes
/// `silent` may have data there.
fn missing_path(
    tables: &Tables,
    spec: &ServiceSpec,
    path: &str,
    silent: Option<&BTreeSet<NodeId>>,
) -> Result<String, ApiError> {
    match silent.filter(|silent| !silent.is_empty()) {
        _ if !creates(spec, path) => Ok(format!("cannot start before {path} exists, which no node has")),
        None => Ok(format!("creates {path}, which no node has")),
        Some(silent) => Err(ApiError::conflict(format!(
            "cannot create {path}, because it may exist on a node that does not respond: {}. Start this node, or \
             create the path on another node yourself",
            hostnames(tables, silent)
        ))),
    }
}

fn creates(spec: &ServiceSpec, path: &str) -> bool {
    let mut mounts = spec.task.container.mounts.iter().filter(|mount| mount.source == path);
    mounts.any(|mount| mount.bind.as_ref().is_some_and(|bind| bind.create_mountpoint))
}

fn never_create(spec: &mut ServiceSpec, path: &str) {
    for mount in spec.task.container.mounts.iter_mut().filter(|mount| mount.source == path) {
        let options = mount.bind.take().map(|bind| BindOptions { create_mountpoint: false, ..bind });
        mount.bind = options.filter(|options| *options != BindOptions::default());
    }
}

pub fn hostnames(tables: &Tables, nodes: &BTreeSet<NodeId>) -> String {
    let names: Vec<String> =
        nodes.iter().take(NAMED_NODES_MAX).map(|node| tables.hostname_or_id(*node)).collect();
    let more = nodes.len() - names.len();
    names.join(", ") + &if more > 0 { format!(" and {more} more") } else { String::new() }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use model::object::container::Mount;
    use model::object::placement::Constraint;
    use model::object::{Node, NodeAvailability, NodeRole, Service, ServiceId, VolumeCopy, VolumeCopyId};
    use model::time::Timestamp;

    use super::*;

    /// Places a service with these paths, which may be created. `nodes` contains the paths of the nodes 0 to 2, or `?` for a
    /// node that does not respond. An empty folder ends with `/`. Returns the spec, and the suitable nodes followed by the
    /// paths that are created.
    fn placed(
        tables: &Tables,
        paths: &str,
        replicas: u64,
        nodes: [&str; 3],
    ) -> Option<(ServiceSpec, String)> {
        let mut spec = ServiceSpec { name: "db".into(), ..ServiceSpec::default() };
        let bind = Some(BindOptions { create_mountpoint: true, ..BindOptions::default() });
        let mount = |path: &str| Mount {
            kind: MountKind::Bind,
            source: path.into(),
            bind: bind.clone(),
            ..Mount::default()
        };
        spec.mode = ServiceMode::Replicated { replicas };
        spec.task.container.mounts = paths.split(' ').map(mount).collect();
        let content = |path: &str| match path.strip_suffix('/') {
            Some(folder) => (folder.into(), PathContent::EmptyFolder),
            None => (path.into(), PathContent::Other),
        };
        let has = |paths: &str| (paths != "?").then(|| paths.split(' ').map(content).collect());
        let found: FoundPaths = (0..).map(NodeId).zip(nodes.map(has)).collect();
        place(tables, &mut spec, Some(&found)).ok()?;
        let fits = |id: &u128| {
            let node = Node::new(NodeId(*id), NodeRole::Worker, NodeAvailability::Active);
            spec.task.placement.constraints.iter().all(|text| Constraint::parse(text).unwrap().matches(&node))
        };
        let suitable = (0..3).filter(fits).map(|id| id.to_string());
        let text =
            suitable.chain(paths.split(' ').filter(|path| creates(&spec, path)).map(Into::into)).collect();
        Some((spec, text))
    }

    #[test]
    fn tasks_run_where_their_paths_exist_and_only_create_paths_that_no_node_has() {
        #[rustfmt::skip]
        let cases = [
            ("/a",    ["/a", "/a", "/a"],       Some("012")),
            ("/a",    ["/a", "", "/a"],         Some("02")),
            ("/a",    ["/a/", "/a", "/a/"],     Some("1")),
            ("/a",    ["/a/", "/a/", "/a/"],    Some("012")),
            ("/data", ["/data", "", "/data/"],  Some("02")),
            ("/a",    ["", "", ""],             Some("012/a")),
            ("/a",    ["/a", "/a", "?"],        Some("01")),
            ("/a",    ["", "", "?"],            None),
            ("/proc", ["/proc", "/proc", "?"],  Some("012")),
            ("/dev/x", ["/dev/x", "", "?"],     Some("0")),
            ("/a /b", ["/a", "/a /b", "/b"],    Some("1")),
            ("/a /b", ["/a", "", "/b"],         None),
            ("/a /b", ["/a", "", ""],           Some("0/b")),
            ("/data", ["", "", "?"],            Some("2")), // a task has used the path on this node
        ];
        let mut tables = Tables::default();
        let copy = VolumeCopy::new(VolumeCopyId(1), LocalData::Folder("/data".into()), NodeId(2));
        tables.set(copy.id, Some(Arc::new(copy)));
        for (paths, nodes, expected) in cases {
            let result = placed(&tables, paths, 1, nodes).map(|(_, text)| text);
            assert_eq!(result.as_deref(), expected, "{paths} {nodes:?}");
        }
    }

    #[test]
    fn later_deployments_only_change_if_all_nodes_respond() {
        #[rustfmt::skip]
        let cases = [ // replicas, nodes at the first deployment, at the second one, result
            (1, ["/a", "", ""],     ["?", "", ""],      "0"),
            (1, ["/a", "", ""],     ["/a", "/a", ""],   "01"),
            (1, ["/a", "/a", "/a"], ["/a", "/a", "?"],  "012"),
            (1, ["", "", ""],       ["/a", "", ""],     "012/a"), // the data binds the task
            (1, ["", "", ""],       ["?", "", ""],      "012/a"),
            (2, ["", "", ""],       ["/a", "", ""],     "0/a"),
        ];
        for (replicas, first, second, expected) in cases {
            let mut tables = Tables::default();
            let (spec, _) = placed(&tables, "/a", replicas, first).unwrap();
            tables.set(ServiceId(1), Some(Arc::new(Service::new(ServiceId(1), spec, Timestamp(1)))));
            assert_eq!(placed(&tables, "/a", replicas, second).unwrap().1, expected, "{first:?} {second:?}");
        }
    }
}
