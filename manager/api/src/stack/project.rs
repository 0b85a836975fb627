//! Rules for the project files of a stack: who shares a folder, and when a deployment would discard changes. Pure.
//!
//! Not here: which mounts are project files. The client decides this, because only it sees the project.

use std::path::Path;

use control::problems::changed_copy;
use model::object::container::{ContainerSpec, FileReference, Mount, MountKind};
use model::object::payload::PayloadVersion;
use model::object::project::{CHANGED_FILES_MAX, ProjectFolderName};
use model::object::project_archive::{FileRole, ProjectArchive, ProjectContent};
use model::object::volume::local_data;
use model::object::{LocalData, Payload, ServiceSpec, VolumeCopy};
use model::policy::stack::{project_path, project_path_of_config, set_project_folder};
use store::Tables;

use crate::http::error::ApiError;

/// Lets the writable folders of a service keep their names, so that the nodes update them, and the files of tasks stay.
pub fn keep_writable_folders(tables: &Tables, spec: &mut ServiceSpec, current: &ServiceSpec) {
    let ContainerSpec { mounts, configs, .. } = &mut spec.task.container;
    for mount in mounts.iter_mut().filter(|mount| !mount.read_only) {
        let is_same = |old: &&Mount| {
            !old.read_only && old.target == mount.target && project_path(old) == project_path(mount)
        };
        let Some(old) = current.task.container.mounts.iter().find(is_same) else { continue };
        let Some((before, version)) =
            ProjectFolderName::of_content(old).zip(ProjectFolderName::of_content(mount))
        else {
            continue;
        };
        let can_update = || {
            let archives = folder_archive(tables, &current.task.container.configs, old)
                .zip(folder_archive(tables, configs, mount));
            archives.is_some_and(|(base, next)| is_worth_keeping(tables, old, &base, &next))
        };
        let stays = before == version || can_update();
        set_project_folder(
            mount,
            if stays { old.source.clone() } else { version.to_string() },
            version.to_string(),
        );
    }
}

/// Lets a service find the folders that its tasks have changed before `stack rm`.
pub fn adopt_changed_folders(tables: &Tables, spec: &mut ServiceSpec) {
    let ContainerSpec { mounts, configs, .. } = &mut spec.task.container;
    for mount in mounts.iter_mut().filter(|mount| !mount.read_only) {
        let Some(version) =
            ProjectFolderName::of_content(mount).filter(|_| folder_archive(tables, configs, mount).is_some())
        else {
            continue;
        };
        // Find the project folders that tasks have changed. Skip mounts of single files, whose
        // `changed_files` is `[""]`.
        let changed = tables
            .volume_copies
            .iter()
            .filter(|copy| !copy.is_outdated && copy.data.is_project() && copy.changed_files != [""]);
        let is_own =
            |name: &ProjectFolderName| name.service == version.service && name.has_target(&mount.target);
        if let Some(name) = changed.filter_map(|copy| ProjectFolderName::parse(copy.data.name())).find(is_own)
        {
            set_project_folder(mount, name.to_string(), version.to_string());
        }
    }
}

/// Keeps a volume in a rollback to a revision in which its folder was not shared yet, because tasks can have written to it.
pub fn keep_volumes(spec: &mut ServiceSpec, current: &ServiceSpec) {
    for mount in spec
        .task
        .container
        .mounts
        .iter_mut()
        .filter(|mount| mount.kind == MountKind::Project && !mount.read_only)
    {
        let mut volumes = current
            .task
            .container
            .mounts
            .iter()
            .filter(|other| other.kind == MountKind::Volume && project_path(other).is_some());
        if let Some(volume) = volumes.find(|volume| project_path(volume) == project_path(mount)) {
            *mount = Mount { target: mount.target.clone(), read_only: false, ..volume.clone() };
        }
    }
}

/// Returns `false` if a user has released the folder, or if all changes of tasks conflict with the new files.
/// `check_changes_are_kept` then refuses the deployment until the release. The node finds any other conflict.
fn is_worth_keeping(tables: &Tables, mount: &Mount, base: &ProjectArchive, next: &ProjectArchive) -> bool {
    let is_edited = |file: &String| {
        let content = |archive: &ProjectArchive| {
            archive.entries.get(file).map(|entry| entry.content.without_inline_bytes())
        };
        next.entries.get(file).is_some_and(|entry| entry.role == FileRole::Code)
            && content(base) != content(next)
    };
    let data = LocalData::Project(mount.source.clone());
    let mut copies = tables.copies_of(&data).peekable();
    copies.peek().is_none()
        || copies.any(|copy| !copy.is_outdated && !copy.changed_files.iter().all(is_edited))
}

/// Returns the content of a project mount, or `None` for a single file.
fn folder_archive(tables: &Tables, configs: &[FileReference], mount: &Mount) -> Option<ProjectArchive> {
    let reference = configs.iter().find(|config| config.target.as_ref() == Some(&mount.target))?;
    let version = tables.payloads.get(reference.payload()?)?.version(reference.version)?;
    ProjectArchive::decode(version.data.reveal())
        .ok()
        .filter(|archive| archive.entries[""].content == ProjectContent::Folder)
}

/// Returns an error if tasks have changed project files, and this spec no longer mounts their folder, or covers them with
/// another mount.
pub fn check_changes_are_kept(tables: &Tables, spec: &ServiceSpec) -> Result<(), ApiError> {
    if let Some(text) = changed_copy(tables, spec) {
        return Err(ApiError::conflict(text));
    }
    let kept = local_data(&spec.task.container);
    for copy in tables.volume_copies.iter().filter(|copy| !copy.is_outdated) {
        let LocalData::Project(folder) = &copy.data else { continue };
        let Some(name) = ProjectFolderName::parse(folder).filter(|name| name.service == spec.name) else {
            continue;
        };
        let current = tables.service_by_name(&spec.name).map(|service| &service.spec().task.container.mounts);
        let mut mounts = spec.task.container.mounts.iter().chain(current.into_iter().flatten());
        let target = mounts.find(|mount| name.has_target(&mount.target)).map_or(".", |mount| &mount.target);
        let hides = |mount: &Mount| {
            let is_new = current.is_none_or(|mounts| mounts.iter().all(|old| old.target != mount.target));
            is_new && covers_changes(tables, mount, target, copy)
        };
        if kept.contains(&copy.data) && !spec.task.container.mounts.iter().any(hides) {
            continue;
        }
        let path = |file: &String| format!("{target}/{file}").trim_end_matches('/').to_owned();
        let files = copy.changed_files.iter().map(path).collect::<Vec<_>>().join(", ");
        let more = if copy.changed_files.len() < CHANGED_FILES_MAX { "" } else { " and possibly more" };
        return Err(ApiError::conflict(format!(
            "the deployment would replace files that a task has changed on {}: {files}{more}. Copy the changes to \
             the project with `swarm cp` if you need them. Then run `swarm volume release {folder}`, and deploy again",
            copy.hostname
        )));
    }
    Ok(())
}

/// Returns `true` if a path of the project is mounted over changed files of the folder `copy`, which is mounted at `target`.
fn covers_changes(tables: &Tables, mount: &Mount, target: &str, copy: &VolumeCopy) -> bool {
    let Ok(part) = Path::new(&mount.target).strip_prefix(target) else { return false };
    // Nodes only report the first changes, so any new volume can cover further ones.
    let is_new_volume = mount.kind == MountKind::Volume
        && tables.copies_of(&LocalData::Volume(mount.source.clone())).next().is_none();
    let may_cover = is_new_volume && copy.changed_files.len() >= CHANGED_FILES_MAX;
    project_path(mount).is_some()
        && !part.as_os_str().is_empty()
        && (may_cover || copy.changed_files.iter().any(|file| Path::new(file).starts_with(part)))
}

/// Describes the project files that change for a service, unless the deployment also lists them for their config. This
/// happens after a rollback, when the config already has the version that the service gets.
pub fn known_file_changes(tables: &Tables, before: &ServiceSpec, after: &ServiceSpec) -> Vec<String> {
    let changes = after.task.container.configs.iter().filter_map(|new| {
        let old = before
            .task
            .container
            .configs
            .iter()
            .find(|old| old.id == new.id && old.version != new.version)?;
        let config = tables.payloads.get(new.payload()?)?;
        Some(file_changes(config, config.version(old.version)?, config.version(new.version)?))
    });
    changes.flatten().collect()
}

/// Describes the files that differ between two versions of a config, if it contains project files.
pub fn file_changes(config: &Payload, before: &PayloadVersion, after: &PayloadVersion) -> Vec<String> {
    let Some(path) = project_path_of_config(&config.spec.labels) else { return Vec::new() };
    let decode = |version: &PayloadVersion| ProjectArchive::decode(version.data.reveal());
    let (Ok(before), Ok(after)) = (decode(before), decode(after)) else {
        return Vec::new();
    };
    let differences = before.differences(&after);
    let shown = differences.iter().take(CHANGED_FILES_MAX).map(|difference| format!("{path}{difference}"));
    let more = differences.len().checked_sub(CHANGED_FILES_MAX).filter(|more| *more > 0);
    shown.chain(more.map(|more| format!("and {more} more"))).collect()
}
