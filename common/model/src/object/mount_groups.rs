//! Finds the mounts of a stack that would show the same files on one machine. Pure.
//!
//! Not here: how a cluster shares these files. The client decides this for paths of the project
//! (`cli/swarm/src/stack/sharing.rs`), and the manager for paths of the nodes (`manager/api/src/stack/shared_folders.rs`).

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use super::LocalData;
use super::container::{Mount, MountKind};

/// A mount of one service of a stack.
#[derive(Clone, Debug)]
pub struct ServiceMount<'a> {
    pub service: &'a str,
    /// The mounted path. `None` if the mount only matters because it hides the files at its target.
    pub source: Option<PathBuf>,
    pub target: &'a Path,
    pub read_only: bool,
    pub is_global: bool,
}

/// The mounts that show one path: the mounts of the path itself, and the mounts of the folders that contain it.
#[derive(Clone, Debug)]
pub struct MountGroup {
    /// For each mount of the group: its index, and where the shared path appears in the mount's container.
    pub members: Vec<(usize, PathBuf)>,
    /// `true` if one service can write to the path, and another service sees the changes. Global services do not count,
    /// because they use the files of each node.
    pub is_shared: bool,
}

/// Returns the group of each mounted path.
pub fn mount_groups(mounts: &[ServiceMount<'_>]) -> BTreeMap<PathBuf, MountGroup> {
    let targets: BTreeSet<(&str, &Path)> = mounts.iter().map(|mount| (mount.service, mount.target)).collect();
    let mut by_source: BTreeMap<&Path, Vec<usize>> = BTreeMap::new();
    for (index, mount) in mounts.iter().enumerate() {
        if let Some(source) = &mount.source {
            by_source.entry(source).or_default().push(index);
        }
    }
    let mut groups = BTreeMap::new();
    for path in by_source.keys() {
        let mut members = Vec::new();
        for folder in path.ancestors() {
            let relative = path.strip_prefix(folder).unwrap_or(path);
            for &index in by_source.get(folder).into_iter().flatten() {
                let ServiceMount { service, target, .. } = mounts[index];
                let location = target.join(relative);
                let mut below_target = location.ancestors().take_while(|parent| *parent != target);
                if !below_target.any(|parent| targets.contains(&(service, parent))) {
                    members.push((index, location));
                }
            }
        }
        let counted = || members.iter().map(|(index, _)| &mounts[*index]).filter(|mount| !mount.is_global);
        let services: BTreeSet<&str> = counted().map(|mount| mount.service).collect();
        let is_shared = services.len() > 1 && counted().any(|mount| !mount.read_only);
        groups.insert(path.to_path_buf(), MountGroup { members, is_shared });
    }
    groups
}

/// Returns `true` if both paths are equal, or one contains the other.
pub fn paths_overlap(one: impl AsRef<Path>, other: impl AsRef<Path>) -> bool {
    one.as_ref().starts_with(&other) || other.as_ref().starts_with(&one)
}

/// Returns the data at a path of the nodes, or `None` for sockets and system folders.
pub fn host_folder(path: &str) -> Option<LocalData> {
    LocalData::of_mount(&Mount { kind: MountKind::Bind, source: path.into(), ..Mount::default() })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Parses `service:source:target[:ro]`. The service `global` is global.
    fn mount(text: &str) -> ServiceMount<'_> {
        let parts: Vec<&str> = text.split(':').collect();
        ServiceMount {
            service: parts[0],
            source: (!parts[1].is_empty()).then(|| parts[1].into()),
            target: Path::new(parts[2]),
            read_only: parts.len() > 3,
            is_global: parts[0] == "global",
        }
    }

    #[test]
    fn paths_are_shared_if_one_service_writes_and_another_one_sees_them() {
        #[rustfmt::skip]
        let cases = [ // mounts, shared paths
            ("a:/d:/x b:/d:/y:ro",                    "/d"),
            ("a:/d:/x:ro b:/d:/y:ro",                 ""),
            ("a:/d:/x a:/d:/y",                       ""),
            ("a:/d:/x global:/d:/y",                  ""),
            ("a:/d:/x b:/d/m:/y:ro",                  "/d/m"),
            ("a:/d:/x:ro b:/d/m:/y",                  "/d/m"),
            ("a:/d:/x b:/dm:/y",                      ""),
            ("a:/d:/x a::/x/m b:/d/m/n:/y",           ""),
            ("a:/d:/x a:/d/m:/x/m:ro b:/d:/y:ro",     "/d"),
        ];
        for (text, expected) in cases {
            let mounts: Vec<_> = text.split(' ').map(mount).collect();
            let shared = mount_groups(&mounts).into_iter().filter(|(_, group)| group.is_shared);
            let shared: Vec<_> = shared.map(|(path, _)| path.display().to_string()).collect();
            assert_eq!(shared.join(" "), expected, "{text}");
        }
    }
}
