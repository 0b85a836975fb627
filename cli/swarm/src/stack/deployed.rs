//! Reads how earlier deployments have treated the paths of a project.
//!
//! The cluster remembers this in the mounts of the services, and in the records of data.

use std::collections::BTreeSet;
use std::path::Path;

use model::engine_api::container::Mount;
use model::engine_api::service::ServiceSpec;
use model::object::project::ProjectFolderName;
use model::policy::stack::{MountChoice, PROJECT_LABEL, VERSION_LABEL};

use super::ProjectPath;

/// What earlier deployments have left in the cluster.
#[derive(Default)]
pub struct DeployedStack {
    pub services: Vec<ServiceSpec>,
    /// Names of the volumes and paths of the folders with data. They outlive the stack.
    pub data: BTreeSet<String>,
    /// Paths of the folders on the nodes in which tasks of this stack have data.
    pub folders: BTreeSet<String>,
}

impl DeployedStack {
    /// Returns the existing volume of a path, and the choice with which it was created. A new label keeps the volume.
    pub fn volume(&self, path: &ProjectPath) -> Option<(String, MountChoice)> {
        let mut named = [MountChoice::Data, MountChoice::Shared]
            .into_iter()
            .map(|choice| (path.volume_name(choice), choice));
        named.find(|(name, _)| self.volumes().contains(name.as_str()))
    }

    pub fn mounts_volume(&self, path: &ProjectPath) -> bool {
        self.volume_mount(path).is_some()
    }

    fn volume_mount(&self, path: &ProjectPath) -> Option<&Mount> {
        let (name, _) = self.volume(path)?;
        self.services.iter().flat_map(mounts).find(|mount| mount.kind == "volume" && mount.source == name)
    }

    /// Returns `true` if a service fills the volume of a path with a config.
    pub fn has_seed(&self, path: &ProjectPath) -> bool {
        let containers = self.services.iter().filter_map(|spec| spec.task_template.container_spec.as_ref());
        let mut configs = containers.flat_map(|container| &container.configs);
        self.mounts_volume(path) && configs.any(|config| config.config_name == path.name)
    }

    /// Returns the names of all volumes and folders that can contain data.
    pub fn volumes(&self) -> BTreeSet<&str> {
        let mounted = self.services.iter().flat_map(mounts).filter(|mount| mount.kind == "volume");
        mounted.map(|mount| &mount.source).chain(&self.data).map(String::as_str).collect()
    }

    /// Returns a label with which the volume of a path is mounted.
    pub fn volume_label(&self, path: &ProjectPath, name: &str) -> Option<&str> {
        label(self.volume_mount(path)?, name)
    }

    /// Returns `true` if a path is deployed as project files that differ from `archive`.
    pub fn has_other_files(&self, path: &ProjectPath, archive: &[u8]) -> bool {
        self.project_mounts(path).next().is_some_and(|mount| {
            ProjectFolderName::parse(label(mount, VERSION_LABEL).unwrap_or(&mount.source))
                .is_some_and(|name| !name.has_content(mount.read_only, archive))
        })
    }

    /// Returns the source of the bind mount with which a path is deployed. If the deployment came from another copy of the
    /// project, this is the path in that copy, because the nodes have their data there.
    pub fn host_source(&self, path: &ProjectPath) -> Option<&str> {
        let all = self.services.iter().flat_map(|spec| mounts(spec).map(move |mount| (&spec.name, mount)));
        let binds: Vec<_> = all.filter(|(_, mount)| mount.kind == "bind").collect();
        let same = binds.iter().find(|(_, mount)| mount.source == path.source);
        let moved = binds.iter().find(|(service, mount)| {
            path.is_in_project()
                && Path::new(&mount.source).ends_with(path.shown.strip_prefix("./").unwrap_or_default())
                && path.users.iter().any(|(user, own)| user == *service && own.target == mount.target)
        });
        same.or(moved).map(|&(_, mount)| mount.source.as_str())
    }

    /// Returns the choice of an earlier deployment. A bind mount stays one, because the nodes may have data there.
    pub fn choice(&self, path: &ProjectPath) -> Option<MountChoice> {
        let of_volume = self.volume(path).map_or(MountChoice::Data, |(_, choice)| choice);
        let traces = [
            (self.project_mounts(path).next().is_some(), MountChoice::Files),
            (self.mounts_volume(path), of_volume),
            (self.host_source(path).is_some(), MountChoice::Host),
            (self.volume(path).is_some(), of_volume),
            (self.data.contains(&path.source), MountChoice::Host),
        ];
        traces.into_iter().find(|(exists, _)| *exists).map(|(_, choice)| choice)
    }

    /// Returns a folder on a node that has data of the stack, ends like `path`, and is not mounted by any of `paths`.
    /// Such a folder remains if the stack was removed, and is now deployed from another copy of the project.
    pub fn forgotten_folder(&self, path: &ProjectPath, paths: &[ProjectPath]) -> Option<&str> {
        let name = Path::new(&path.source).file_name()?;
        let end = path.shown.strip_prefix("./").map_or(Path::new(name), Path::new);
        let is_mounted = |folder: &str| {
            paths.iter().any(|other| self.host_source(other).unwrap_or(&other.source) == folder)
        };
        let is_undecided = path.is_in_project() && path.labelled.is_none() && self.choice(path).is_none();
        let mut folders = self.folders.iter().map(String::as_str).filter(|_| is_undecided);
        folders.find(|folder| Path::new(folder).ends_with(end) && !is_mounted(folder))
    }

    fn project_mounts(&self, path: &ProjectPath) -> impl Iterator<Item = &Mount> {
        let all = self.services.iter().flat_map(mounts);
        all.filter(|mount| mount.kind == "project" && label(mount, PROJECT_LABEL) == Some(&path.shown))
    }
}

pub(super) fn mounts(spec: &ServiceSpec) -> impl Iterator<Item = &Mount> {
    spec.task_template.container_spec.iter().flat_map(|container| &container.mounts)
}

fn label<'a>(mount: &'a Mount, name: &str) -> Option<&'a str> {
    mount.volume_options.as_ref()?.labels.get(name).map(String::as_str)
}
