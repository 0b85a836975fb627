//! Lets services share the paths of a project as on one machine, or refuses the deployment.
//!
//! Each file has one store. A data folder inside another mounted folder is a volume of its own, which is also mounted
//! below that folder. Older engines cannot mount a part of a volume. A bind mount of such a part would be unsafe,
//! because a task could replace it with a link to any path of the node.
//!
//! Not here: which mounts share a path (`model::object::mount_groups`), and paths of the nodes, which the manager groups.

use std::path::{Path, PathBuf};

use model::engine_api::container::Mount;
use model::engine_api::stack::StackDeployRequest;
use model::object::mount_groups::{ServiceMount, host_folder, mount_groups, paths_overlap};
use model::policy::stack::MountChoice::{self, Data, Files, Host, Shared};

use super::deployed::mounts;
use super::{DeployedStack, LocalContent, Project, ProjectPath};

/// A path with its content on this machine, and how the stack treats it.
#[derive(Clone, Debug)]
pub struct ChosenPath {
    pub path: ProjectPath,
    pub content: LocalContent,
    pub choice: MountChoice,
}

/// A service that sees a path because it mounts a folder that contains the path.
#[derive(Clone, Debug)]
pub struct OuterMount {
    pub service: String,
    /// Source path of the mounted outer folder.
    pub folder: String,
    pub is_global: bool,
    /// A bind mount of the path at the location where the service sees it.
    pub nested: Mount,
}

/// Why services cannot share a path. The texts continue a sentence that starts with the path.
#[derive(Debug, thiserror::Error)]
enum SharingError {
    #[error(
        "is a database or an empty file, which a service will probably change, but services can only share changes in \
         folders. Mount its folder instead, add `:ro`, or give each service its own copy with {label}"
    )]
    SharedFile { label: String },
    #[error(
        "overlaps with {folder} through a symbolic link, which the nodes do not have. Mount the path without the link"
    )]
    Link { folder: String },
    #[error(
        "is inside the host path {folder}, but {service} would not see its files there. To store it on the nodes, set \
         {label}"
    )]
    InsideHostPath { folder: String, service: String, label: String },
    #[error(
        "is a part of the volume {volume}, which cannot be mounted separately. Mount the folder of this volume instead. \
         To start without the data in this part, set {label}"
    )]
    InsideVolume { volume: String, label: String },
    #[error(
        "has a subfolder whose data is in the volume {volume}, and would be missing. Add a mount of this subfolder to \
         any service, or delete its data with `swarm volume rm {volume}`"
    )]
    UnmountedVolume { volume: String },
}

/// Sets `is_shared` and `outer_mounts` of all paths.
pub(super) fn find_groups(request: &StackDeployRequest, paths: &mut [ProjectPath]) {
    let may_be_shared = |path: &&ProjectPath| {
        path.is_in_project() || (host_folder(&path.source).is_some() && !path.source.contains("{{"))
    };
    let mut all = Vec::new();
    for spec in request.services.iter().map(|service| &service.spec) {
        for mount in mounts(spec) {
            let path = paths.iter().find(|path| mount.kind == "bind" && path.source == mount.source);
            all.push(ServiceMount {
                service: &spec.name,
                source: path.filter(may_be_shared).map(|path| path.source.clone().into()),
                target: Path::new(&mount.target),
                read_only: mount.read_only,
                is_global: spec.mode.global.is_some() || spec.mode.global_job.is_some(),
            });
        }
    }
    let in_project: Vec<PathBuf> =
        paths.iter().filter(|path| path.is_in_project()).map(|path| path.source.clone().into()).collect();
    let groups = mount_groups(&all);
    for path in paths {
        let Some(group) = groups.get(Path::new(&path.source)) else { continue };
        path.is_shared = group.is_shared;
        for (index, location) in &group.members {
            let ServiceMount { service, source, read_only, is_global, .. } = &all[*index];
            let Some(folder) = source.as_ref().filter(|source| *source != Path::new(&path.source)) else {
                continue;
            };
            // A service can also see its own writable folder inside another mount, as with `.:/app` and `./data:/data`.
            let is_own = path.users.iter().any(|(user, mount)| user == service && !mount.read_only);
            path.is_shared |= is_own && in_project.contains(folder);
            let nested = Mount {
                kind: "bind".into(),
                source: path.source.clone(),
                target: location.to_string_lossy().into(),
                read_only: *read_only,
                ..Mount::default()
            };
            let folder = folder.to_string_lossy().into();
            path.outer_mounts.push(OuterMount {
                service: service.to_string(),
                folder,
                is_global: *is_global,
                nested,
            });
        }
    }
}

impl Project {
    /// Adds the bind mounts that show a path inside the folders that contain it, and reports the paths that cannot be
    /// shared. Returns warnings. `chosen` is sorted, so each folder precedes its content.
    pub fn share(
        &mut self,
        request: &mut StackDeployRequest,
        deployed: &DeployedStack,
        chosen: &mut [ChosenPath],
    ) -> Vec<String> {
        let mut warnings = self.check_generated_files(request, deployed, chosen);
        for index in 0..chosen.len() {
            let (earlier, rest) = chosen.split_at_mut(index);
            let current = &mut rest[0];
            let host_path = |outer: &OuterMount| {
                earlier.iter().find(|other| other.path.source == outer.folder && other.choice == Host)
            };
            // A shared path inside a project folder that is mounted from the node, as after
            // `stack import`, also comes from the node.
            let mut hosts = current.path.outer_mounts.iter().filter_map(host_path);
            let is_undecided = current.path.labelled.is_none() && deployed.choice(&current.path).is_none();
            if current.path.is_shared && is_undecided && hosts.any(|host| host.path.is_in_project()) {
                current.choice = Host;
            }
            let (in_hosts, in_others): (Vec<_>, Vec<_>) =
                current.path.outer_mounts.iter().partition(|outer| host_path(outer).is_some());
            if current.choice != Files && current.content != LocalContent::Special {
                in_others.into_iter().for_each(|outer| add_mount(request, outer));
            } else if current.content.is_file() && current.path.is_shared && current.path.labelled.is_none() {
                // Mount a shared file separately inside each writable outer folder, so that the node notices when a
                // task changes it. The other services would miss such a change.
                in_others
                    .into_iter()
                    .filter(|outer| !outer.nested.read_only)
                    .for_each(|outer| add_mount(request, outer));
            }
            let refused = check_sharing(current, in_hosts.into_iter().find(|outer| !outer.is_global));
            if let Err(error) = refused {
                self.error(&current.path, &error.to_string());
            }
        }
        for current in chosen.iter().filter(|current| current.choice != Host) {
            let shown = &current.path.shown;
            match self.check_earlier_data(deployed, chosen, current) {
                Err(SharingError::InsideVolume { volume, .. }) if current.path.labelled.is_some() => {
                    warnings
                        .push(format!("{shown} starts without the data that the volume {volume} has there"));
                }
                Err(error) => self.error(&current.path, &error.to_string()),
                Ok(()) => {}
            }
            if current.choice == Files && current.path.is_shared && !current.content.is_file() {
                warnings.push(format!("each service gets its own copy of {shown}, because of its label"));
            }
        }
        warnings
    }

    /// Adds an error for each path that leads into a data folder, or contains one, through a symbolic link. `resolve` returns
    /// the path without links.
    pub fn check_links(&mut self, chosen: &[ChosenPath], resolve: impl Fn(&str) -> Option<PathBuf>) {
        let existing: Vec<_> =
            chosen.iter().filter_map(|one| Some((one, resolve(&one.path.source)?))).collect();
        for (data, real_data) in existing.iter().filter(|(one, _)| matches!(one.choice, Data | Shared)) {
            for (other, _) in existing.iter().filter(|(_, real)| paths_overlap(real, real_data)) {
                if !paths_overlap(&data.path.source, &other.path.source) {
                    self.error(
                        &other.path,
                        &SharingError::Link { folder: data.path.shown.clone() }.to_string(),
                    );
                }
            }
        }
    }

    /// Returns an error if a task would no longer see data that an earlier deployment has stored in another volume.
    fn check_earlier_data(
        &self,
        deployed: &DeployedStack,
        chosen: &[ChosenPath],
        ChosenPath { path, content, choice }: &ChosenPath,
    ) -> Result<(), SharingError> {
        if content.is_file() {
            return Ok(());
        }
        let volumes = deployed.volumes();
        let is_unmounted = |volume: &str| !chosen.iter().any(|other| volume.starts_with(&other.path.name));
        if let Some(volume) =
            volumes.iter().find(|volume| is_unmounted(volume) && self.is_below(volume, path))
        {
            return Err(SharingError::UnmountedVolume { volume: volume.to_string() });
        }
        let mut folders = Path::new(&path.source).ancestors().skip(1);
        match folders.find_map(|folder| deployed.volume(&self.path(&folder.to_string_lossy()))) {
            Some((volume, _))
                if deployed.volume(path).is_none() && deployed.choice(path) != Some(*choice) =>
            {
                Err(SharingError::InsideVolume { volume, label: path.label(*choice) })
            }
            _ => Ok(()),
        }
    }
}

/// Returns an error if services cannot share the path. `in_host_path` is the mount of a host path that contains it.
fn check_sharing(current: &ChosenPath, in_host_path: Option<&OuterMount>) -> Result<(), SharingError> {
    let ChosenPath { path, choice, .. } = current;
    if !path.is_shared || path.labelled == Some(Files) {
        return Ok(());
    }
    match (choice, in_host_path) {
        (Files, None) if current.content == LocalContent::DataFile => {
            Err(SharingError::SharedFile { label: path.label(Files) })
        }
        (Host, _) | (Files | Shared | Data, None) => Ok(()),
        (Files | Shared | Data, Some(outer)) => Err(SharingError::InsideHostPath {
            folder: outer.folder.clone(),
            service: outer.service.clone(),
            label: path.label(Host),
        }),
    }
}

fn add_mount(request: &mut StackDeployRequest, outer: &OuterMount) {
    let service = request.services.iter_mut().find(|service| service.spec.name == outer.service);
    if let Some(container) = service.and_then(|service| service.spec.task_template.container_spec.as_mut()) {
        container.mounts.push(outer.nested.clone());
    }
}

#[cfg(test)]
mod tests;
