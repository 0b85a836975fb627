//! Provides project files to containers: as bind mounts of unpacked folders, or as the first content of volumes.
//!
//! Not here: the folders themselves (`project`), and how specs refer to archives (`model::object::project`).

use std::fmt::Display;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use model::error_chain::Report;
use model::object::PayloadKind;
use model::object::container::{Mount, MountKind};
use model::object::project::ProjectFolderName;
use model::object::project_blobs::referenced_blobs;
use model::object::sensitive::SensitiveBytes;
use model::policy::stack::project_path;
use system::blob::BlobFolder;

use super::ImageNodes;
use super::named_volumes::NamedVolumes;
use crate::project::{BlobDownload, FolderClaim, ProjectFolders, needs_seed, seed_volume, update_volume};
use crate::runtime::{RunError, TaskFile, TaskSetup, blocking};

/// Returns the setup from which the container is created: it has bind mounts instead of project mounts, and no archives.
pub fn with_local_paths(folders: &ProjectFolders, setup: &TaskSetup) -> Result<TaskSetup, RunError> {
    let mut local = setup.clone();
    for (index, mount) in
        setup.spec.container.mounts.iter().enumerate().filter(|(_, mount)| has_archive(mount))
    {
        local.files.retain(|file| !is_archive_of(file, mount));
        if mount.kind == MountKind::Project {
            let source = folders.content(&folder_name(setup, mount)?.to_string()).to_string_lossy().into();
            let target = mount.target.clone();
            let read_only = mount.read_only;
            Arc::make_mut(&mut local.spec).container.mounts[index] =
                Mount { kind: MountKind::Bind, source, target, read_only, ..Mount::default() };
        }
    }
    Ok(local)
}

/// Unpacks the project files of a task, fills its new data volumes, and creates its missing host paths.
pub async fn provide(
    volumes: &NamedVolumes,
    nodes: Option<&ImageNodes>,
    setup: &TaskSetup,
) -> Result<(), RunError> {
    for mount in setup.spec.container.mounts.iter().filter(|mount| mount.kind == MountKind::Bind) {
        let path = PathBuf::from(&mount.source);
        if path.is_absolute() && mount.bind.as_ref().is_some_and(|bind| bind.create_mountpoint) {
            // Engines before version 23 ignore the option. If the path is still missing, the engine reports this.
            let _ = on_disk("create a host path", move || std::fs::create_dir_all(path)).await;
        }
    }
    let mut downloader = Downloader { projects: &volumes.projects, nodes, download: None };
    let mut folders: Vec<(FolderClaim, SensitiveBytes)> = Vec::new();
    for mount in setup.spec.container.mounts.iter().filter(|mount| has_archive(mount)) {
        let archive =
            setup.files.iter().find(|file| is_archive_of(file, mount)).map(|file| file.data.clone());
        if mount.kind == MountKind::Project {
            let name = folder_name(setup, mount)?;
            let archive = archive.ok_or_else(|| refused(mount, "its config is missing"))?;
            let content = volumes.projects.content(&name.to_string());
            downloader.fetch(mount, &archive, || Ok(!content.try_exists()?)).await?;
            folders.push((claim(setup, mount, &name), archive));
        } else if let Some(archive) = archive {
            seed(volumes, &mut downloader, mount, archive).await?;
        }
    }
    if folders.is_empty() {
        return Ok(());
    }
    let task = setup.task;
    let projects = volumes.projects.clone();
    on_disk("unpack the project files", move || {
        let folders: Vec<_> =
            folders.iter().map(|(claim, archive)| (claim.clone(), archive.reveal())).collect();
        projects.provide(task, &folders)
    })
    .await
}

/// Fails if the new files of a task conflict with the changes of earlier tasks. These tasks then keep running.
pub async fn check_updates(volumes: &NamedVolumes, setup: &TaskSetup) -> Result<(), RunError> {
    for (mount, archive) in changeable_mounts(setup) {
        update_mount(volumes, setup, mount, archive.clone(), None).await?;
    }
    Ok(())
}

/// Applies the files of a task to its existing folders and volumes, directly before the task starts.
pub async fn apply_updates(
    volumes: &NamedVolumes,
    nodes: Option<&ImageNodes>,
    setup: &TaskSetup,
) -> Result<(), RunError> {
    let mut downloader = Downloader { projects: &volumes.projects, nodes, download: None };
    for (mount, archive) in changeable_mounts(setup) {
        let writes_files = update_mount(volumes, setup, mount, archive.clone(), None).await?;
        downloader.fetch(mount, archive, || Ok(writes_files)).await?;
        update_mount(volumes, setup, mount, archive.clone(), Some(volumes.projects.downloads())).await?;
    }
    Ok(())
}

fn changeable_mounts(setup: &TaskSetup) -> Vec<(&Mount, &SensitiveBytes)> {
    let mounts = setup
        .spec
        .container
        .mounts
        .iter()
        .filter(|mount| has_archive(mount) && (mount.kind == MountKind::Volume || !mount.read_only));
    mounts
        .filter_map(|mount| Some((mount, &setup.files.iter().find(|file| is_archive_of(file, mount))?.data)))
        .collect()
}

/// Without `blobs`, changes nothing. Returns `true` if files must be written.
async fn update_mount(
    volumes: &NamedVolumes,
    setup: &TaskSetup,
    mount: &Mount,
    archive: SensitiveBytes,
    blobs: Option<BlobFolder>,
) -> Result<bool, RunError> {
    let action = format!("update the project files in {}", mount.target);
    if mount.kind == MountKind::Project {
        let projects = volumes.projects.clone();
        let claim = claim(setup, mount, &folder_name(setup, mount)?);
        return on_disk(action, move || projects.update(&claim, archive.reveal(), blobs.as_ref())).await;
    }
    let volume = volumes.find(&mount.source).await?.filter(|volume| volume.is_plain);
    let volume = volume.ok_or_else(|| refused(mount, "its volume was removed"))?;
    let service = setup.service;
    let number = setup.spec_number;
    on_disk(action, move || update_volume(&volume.folder, service, number, archive.reveal(), blobs.as_ref()))
        .await
}

/// Runs work on project files, on a thread where blocking is allowed. `action` describes the work in an error.
pub async fn on_disk<T: Send + 'static>(
    action: impl Display + Send + 'static,
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> Result<T, RunError> {
    let failed = move |error: io::Error| {
        let text = format!("cannot {action}: {}", Report(&error)).into();
        match error.kind() {
            io::ErrorKind::InvalidData | io::ErrorKind::InvalidFilename | io::ErrorKind::PermissionDenied => {
                RunError::Fatal(text)
            }
            _ => RunError::Temporary(text),
        }
    };
    blocking(move || work().map_err(failed)).await
}

async fn seed(
    volumes: &NamedVolumes,
    downloader: &mut Downloader<'_>,
    mount: &Mount,
    archive: SensitiveBytes,
) -> Result<(), RunError> {
    // The engine returns the existing volume if it has one with this name.
    let labels = mount.volume.as_ref().map(|options| options.labels.clone()).unwrap_or_default();
    let volume = volumes.create(&mount.source, labels.into()).await?;
    if !volume.is_plain {
        return Err(refused(mount, "its volume has a driver or options"));
    }
    downloader.fetch(mount, &archive, || needs_seed(&volume.folder)).await?;
    let blobs = volumes.projects.downloads();
    on_disk("fill the new data folder", move || seed_volume(&volume.folder, archive.reveal(), &blobs)).await
}

/// Downloads the large files of one task, and keeps their blobs until it is dropped.
struct Downloader<'a> {
    projects: &'a ProjectFolders,
    nodes: Option<&'a ImageNodes>,
    download: Option<BlobDownload<'a>>,
}

impl Downloader<'_> {
    /// Downloads the blobs of an archive if `is_needed` returns `true`.
    async fn fetch(
        &mut self,
        mount: &Mount,
        archive: &SensitiveBytes,
        is_needed: impl Fn() -> io::Result<bool>,
    ) -> Result<(), RunError> {
        let failed = |reason: String| {
            RunError::Temporary(
                format!("cannot download the project files for {}: {reason}", mount.target).into(),
            )
        };
        let is_needed = move || is_needed().map_err(|error| failed(error.to_string()));
        let digests = referenced_blobs(archive.reveal());
        if digests.is_empty() || !is_needed()? {
            return Ok(());
        }
        let download = match &mut self.download {
            Some(download) => download,
            none => none.insert(self.projects.start_download().await),
        };
        // Another task may have unpacked the archive in the meantime.
        if !is_needed()? {
            return Ok(());
        }
        let nodes = self.nodes.ok_or_else(|| failed("the node is starting".into()))?;
        download
            .fetch(&digests, (nodes.managers)(), &nodes.open)
            .await
            .map_err(|error| failed(format!("{error:#}")))
    }
}

fn claim(setup: &TaskSetup, mount: &Mount, name: &ProjectFolderName) -> FolderClaim {
    let mounts = setup.spec.container.mounts.iter().map(|mount| Path::new(&mount.target).to_owned());
    let files = setup.files.iter().map(|file| match file.kind {
        PayloadKind::Secret => Path::new("/run/secrets").join(&file.target),
        PayloadKind::Config => Path::new("/").join(&file.target),
    });
    let nested =
        mounts.chain(files).filter_map(|path| Some(path.strip_prefix(&mount.target).ok()?.to_str()?.into()));
    let version = ProjectFolderName::of_content(mount).map(|version| version.to_string()).unwrap_or_default();
    FolderClaim {
        name: name.to_string(),
        version,
        is_writable: !mount.read_only,
        mount_points: nested.collect(),
    }
}

/// Returns the folder of a project mount. Managers have checked the source too, but it becomes a path on this node.
fn folder_name(setup: &TaskSetup, mount: &Mount) -> Result<ProjectFolderName, RunError> {
    let name = ProjectFolderName::of_mount(mount).filter(|name| name.service == setup.service_name);
    name.ok_or_else(|| refused(mount, "its source is not a project folder of this service"))
}

fn has_archive(mount: &Mount) -> bool {
    mount.kind == MountKind::Project || (mount.kind == MountKind::Volume && project_path(mount).is_some())
}

fn is_archive_of(file: &TaskFile, mount: &Mount) -> bool {
    file.kind == PayloadKind::Config && file.target == mount.target
}

fn refused(mount: &Mount, reason: &str) -> RunError {
    let text = format!(
        "cannot mount the project files at {}: {reason}. Run `swarm stack deploy` again",
        mount.target
    );
    RunError::Fatal(text.into())
}
