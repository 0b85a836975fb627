//! Stores the secrets and configs of tasks as files in memory, with one folder per task.
//!
//! - `layout`: determines where each file is stored, and at which path the task sees it. `memory`: creates a folder
//!   that is not on a disk.
//!
//! The daemon owns the root folder, and no other user can access a task's folder. A container gets single files or
//! folders of it as mounts. A process gets its `secrets` and `configs` folders. The root folder is created for the
//! first task that needs it. The files must survive a restart of the daemon, because the tasks do. They are deleted
//! with their task.

mod layout;
mod memory;

use std::collections::BTreeSet;
use std::fs::{self, File, OpenOptions};
use std::io::{self, Read, Write};
use std::os::fd::OwnedFd;
use std::os::unix::fs::{OpenOptionsExt, PermissionsExt, fchown};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use anyhow::bail;
use model::object::TaskId;
use nix::errno::Errno;
use nix::fcntl::{AT_FDCWD, OFlag, openat, renameat};
use nix::sys::stat::{FchmodatFlags, Mode, fchmodat, mkdirat};

pub use self::layout::FileMount;
use self::layout::{FileLocation, TargetRoot, file_label, file_locations};
use super::process::make_dir;
use super::{RunError, TaskFile, TaskSetup, blocking};
use crate::folder::helper;

/// Permissions that a file can have. As in Docker, setuid and setgid are ignored: a process task could run such a file
/// to become the file's owner, which can be root.
const MODE_MASK: u32 = 0o777;

/// Name of the file that lists the signals which a task must still receive after a refresh. The list is stored, so that
/// the signals are sent even if the daemon restarts in the meantime.
const SIGNALS: &str = "signals";

fn invalid_layout(error: anyhow::Error) -> RunError {
    RunError::Fatal(format!("{error:#}").into())
}

/// User and group that own a file or folder.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FileOwner {
    pub user: u32,
    pub group: u32,
}

/// Who reads the files of a task.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FileConsumer {
    /// The Docker Engine, which mounts the files into a container.
    Engine,
    /// A process task that runs as this user. `None` if it runs as the user of the daemon.
    Process(Option<FileOwner>),
}

/// Secrets and configs of all tasks of this node.
#[derive(Debug)]
pub struct TaskFiles {
    root: PathBuf,
    written: AtomicU64,
}

impl TaskFiles {
    /// Uses the folder `root`, which must not be used for anything else. The folder is created when the first task
    /// needs it.
    pub fn new(root: PathBuf) -> Arc<Self> {
        Arc::new(Self { root, written: AtomicU64::new(0) })
    }

    /// Returns the path of a task's folder.
    pub fn folder(&self, task: TaskId) -> PathBuf {
        self.root.join(task.to_string())
    }

    /// Returns the mounts that the task's container needs for its secrets and configs. The sources are paths on this
    /// node.
    pub fn mounts(&self, setup: &TaskSetup) -> Result<Vec<FileMount>, RunError> {
        let folder = self.folder(setup.task);
        let mounts = layout::mounts(&setup.files).map_err(invalid_layout)?;
        let on_node = |mount: FileMount| FileMount { source: folder.join(&mount.source), ..mount };
        Ok(mounts.into_iter().map(on_node).collect())
    }

    /// Returns the folders of a process task's secrets and configs, each with the environment variable that contains
    /// its path. Folders that the task does not need are omitted.
    pub fn process_folders(&self, setup: &TaskSetup) -> anyhow::Result<Vec<(&'static str, PathBuf)>> {
        let folder = self.folder(setup.task);
        let mut found = BTreeSet::new();
        for spot in file_locations(&setup.files)? {
            found.insert(match spot.root {
                TargetRoot::Secrets => "SWARM_SECRETS_DIR",
                TargetRoot::Configs => "SWARM_CONFIGS_DIR",
                // Process tasks do not support absolute targets. A process shares the file system of the node, so the
                // file would be on a disk and visible to other programs.
                TargetRoot::Absolute(_) => {
                    bail!(
                        "{} has the target '{}', but a process task has no file system of its own. Use a target that is not \
                         absolute, and read it from $SWARM_SECRETS_DIR or $SWARM_CONFIGS_DIR",
                        file_label(spot.file),
                        spot.file.target
                    );
                }
            });
        }
        let path = |name| folder.join(if name == "SWARM_SECRETS_DIR" { "secrets" } else { "configs" });
        Ok(found.into_iter().map(|name| (name, path(name))).collect())
    }

    /// Creates all secrets and configs of a task. Files that already have the correct content are not replaced.
    pub async fn write_files(
        self: &Arc<Self>,
        setup: &TaskSetup,
        reader: FileConsumer,
    ) -> Result<(), RunError> {
        if setup.files.is_empty() {
            return Ok(());
        }
        let files = self.clone();
        let task = setup.task;
        let wanted = setup.files.clone();
        blocking(move || files.write_files_now(task, &wanted, reader)).await
    }

    /// Replaces outdated secrets and configs that may change while the task is running. Returns the signals to send to
    /// the task, including unsent signals of earlier refreshes. After sending the signals, the caller must call
    /// `signals_sent`.
    pub async fn refresh(self: &Arc<Self>, setup: &TaskSetup) -> Result<Vec<String>, RunError> {
        let files = self.clone();
        let task = setup.task;
        let wanted = setup.files.clone();
        blocking(move || files.refresh_now(task, &wanted)).await
    }

    /// Records that the signals of the last refresh were sent.
    pub fn signals_sent(&self, task: TaskId) {
        let _ = fs::remove_file(self.folder(task).join(SIGNALS)); // if this fails, the signals are sent again
    }

    /// Deletes the secrets and configs of a task.
    pub async fn remove(self: &Arc<Self>, task: TaskId) -> Result<(), RunError> {
        let files = self.clone();
        blocking(move || {
            helper::remove(&files.folder(task)).map_err(|error| {
                RunError::Temporary(format!("cannot delete the secrets of task {task}: {error}").into())
            })
        })
        .await
    }

    /// Returns the tasks whose secrets or configs are stored on this node.
    pub fn tasks(&self) -> Vec<TaskId> {
        let entries = fs::read_dir(&self.root).into_iter().flatten().flatten();
        let mut tasks: Vec<TaskId> =
            entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok()).collect();
        tasks.sort_unstable();
        tasks
    }

    /// Deletes the files of all tasks, because this node has left its cluster.
    pub fn close(&self) {
        for task in self.tasks() {
            let _ = helper::remove(&self.folder(task)); // if this fails, the folder disappears with the tmpfs
        }
        memory::unmount(&self.root);
    }

    fn write_files_now(
        &self,
        task: TaskId,
        files: &[TaskFile],
        reader: FileConsumer,
    ) -> Result<(), RunError> {
        let spots = file_locations(files).map_err(invalid_layout)?;
        memory::create_in_memory(&self.root)?;
        let folder = self.folder(task);
        let (outer, inner) = match reader {
            FileConsumer::Engine => (0o700, 0o755),
            FileConsumer::Process(_) => (0o711, 0o700),
        };
        make_folder(&folder, outer)?;
        make_folder(&folder.join("new"), 0o700)?;
        for spot in &spots {
            let home = folder.join(spot.root.folder());
            if let TargetRoot::Absolute(_) = spot.root {
                make_folders(&folder, &home)?;
            } else {
                make_folder(&home, inner)?;
            }
            if let FileConsumer::Process(Some(owner)) = reader {
                std::os::unix::fs::chown(&home, Some(owner.user), Some(owner.group))
                    .map_err(|error| failed("change the owner of", &home, &error))?;
            }
            let (place, name) = open_parent(&home, spot, true)?;
            if !has_content(&place, name, spot.file) {
                self.write(&folder, &place, name, spot.file)?;
            }
        }
        Ok(())
    }

    fn refresh_now(&self, task: TaskId, files: &[TaskFile]) -> Result<Vec<String>, RunError> {
        let folder = self.folder(task);
        let pending = fs::read_to_string(folder.join(SIGNALS)).unwrap_or_default();
        let mut signals: BTreeSet<String> = pending.lines().map(String::from).collect();
        let spots = file_locations(files).map_err(invalid_layout)?;
        let mut old = Vec::new();
        for spot in spots.iter().filter(|spot| spot.file.refresh.is_some()) {
            let (place, name) = open_parent(&folder.join(spot.root.folder()), spot, false)?;
            if !has_content(&place, name, spot.file) {
                old.push((place, name, spot.file));
            }
        }
        let requested = old.iter().filter_map(|(_, _, file)| file.refresh.clone());
        let requested = requested.filter(|signal| !signal.is_empty());
        signals.extend(requested);
        if !old.is_empty() && !signals.is_empty() {
            let lines: Vec<&str> = signals.iter().map(String::as_str).collect();
            let path = folder.join(SIGNALS);
            fs::write(&path, lines.join("\n")).map_err(|error| failed("write", &path, &error))?;
        }
        for (place, name, file) in old {
            self.write(&folder, &place, name, file)?;
        }
        Ok(signals.into_iter().collect())
    }

    /// Replaces a file atomically. A program that opens the file reads either the old or the new content. A program
    /// that has already opened the file continues to read the old content.
    fn write(&self, folder: &Path, place: &OwnedFd, name: &str, file: &TaskFile) -> Result<(), RunError> {
        let new = folder.join("new").join(self.written.fetch_add(1, Ordering::Relaxed).to_string());
        let written = write_new(&new, file).and_then(|()| {
            renameat(AT_FDCWD, &new, place, name).map_err(|error| failed("move", &new, &error.into()))
        });
        if written.is_err() {
            let _ = fs::remove_file(&new); // if this fails, the file is deleted with the task's folder
        }
        written
    }
}

/// Opens the folder that contains a file, and returns it with the file's name. Symbolic links are not followed: a
/// process task owns its folders, and could use links to make the daemon read or write files elsewhere.
fn open_parent<'a>(
    home: &Path,
    spot: &'a FileLocation<'_>,
    make: bool,
) -> Result<(OwnedFd, &'a str), RunError> {
    let flags = OFlag::O_RDONLY | OFlag::O_DIRECTORY | OFlag::O_NOFOLLOW | OFlag::O_CLOEXEC;
    let error = |error: Errno| failed("open", home, &error.into());
    let mut place = nix::fcntl::open(home, flags, Mode::empty()).map_err(error)?;
    let (folders, name) = spot.path.rsplit_once('/').unwrap_or(("", &spot.path));
    for folder in folders.split('/').filter(|folder| !folder.is_empty()) {
        if make {
            match mkdirat(&place, folder, Mode::from_bits_truncate(0o755)) {
                Ok(()) => {
                    fchmodat(&place, folder, Mode::from_bits_truncate(0o755), FchmodatFlags::FollowSymlink)
                        .map_err(error)?
                }
                Err(Errno::EEXIST) => {}
                Err(cause) => return Err(error(cause)),
            }
        }
        place = openat(&place, folder, flags, Mode::empty()).map_err(error)?;
    }
    Ok((place, name))
}

fn write_new(path: &Path, file: &TaskFile) -> Result<(), RunError> {
    let _ = fs::remove_file(path); // left by a daemon that stopped while writing
    let opened = OpenOptions::new().write(true).create_new(true).mode(0o600).open(path);
    let mut opened = opened.map_err(|error| failed("create", path, &error))?;
    opened.write_all(file.data.reveal()).map_err(|error| match error.kind() {
        io::ErrorKind::StorageFull => RunError::Temporary(
            format!("{} exceeds the memory that this node has for secrets and configs", file_label(file))
                .into(),
        ),
        _ => failed("write", path, &error),
    })?;
    set_owner(&opened, file)?;
    // Set the mode after the owner, because changing the owner clears some mode bits.
    let mode = fs::Permissions::from_mode(file.mode & MODE_MASK);
    opened.set_permissions(mode).map_err(|error| failed("set the mode of", path, &error))
}

/// Gives a file to the user and group that the task's spec requests, which only root can do. If the daemon does not run
/// as root, files that should belong to root keep the daemon's user. This is sufficient, because this user is root in
/// the containers of a rootless Docker Engine, and also runs the process tasks.
fn set_owner(opened: &File, file: &TaskFile) -> Result<(), RunError> {
    let us = nix::unistd::geteuid();
    let ours = nix::unistd::getegid();
    if (file.uid, file.gid) == (us.as_raw(), ours.as_raw())
        || (!us.is_root() && (file.uid, file.gid) == (0, 0))
    {
        return Ok(());
    }
    fchown(opened, Some(file.uid), Some(file.gid)).map_err(|error| {
        let uid = file.uid;
        let gid = file.gid;
        RunError::Fatal(
            format!(
                "{} cannot be given to user {uid} and group {gid} by user {us}: {error}",
                file_label(file)
            )
            .into(),
        )
    })
}

/// Returns `true` if the file exists and has the content of `file`.
fn has_content(place: &OwnedFd, name: &str, file: &TaskFile) -> bool {
    let flags = OFlag::O_RDONLY | OFlag::O_NOFOLLOW | OFlag::O_NONBLOCK | OFlag::O_CLOEXEC;
    let Ok(opened) = openat(place, name, flags, Mode::empty()) else { return false };
    let opened = File::from(opened);
    let wanted = file.data.reveal();
    if !opened.metadata().is_ok_and(|found| found.is_file() && found.len() == wanted.len() as u64) {
        return false;
    }
    let mut found = zeroize::Zeroizing::new(Vec::with_capacity(wanted.len() + 1));
    let read = opened.take(wanted.len() as u64 + 1).read_to_end(&mut found);
    read.is_ok() && found.as_slice() == wanted
}

fn make_folder(path: &Path, mode: u32) -> Result<(), RunError> {
    make_dir(path, mode)
        .map_err(|error| RunError::Temporary(model::error_chain::Report(&error).to_string().into()))
}

/// Creates all folders between `top`, which must exist, and `path`, including `path`.
fn make_folders(top: &Path, path: &Path) -> Result<(), RunError> {
    let Ok(below) = path.strip_prefix(top) else { return Ok(()) };
    let mut folder = top.to_path_buf();
    for name in below {
        folder.push(name);
        make_folder(&folder, 0o755)?;
    }
    Ok(())
}

fn failed(action: &str, path: &Path, error: &io::Error) -> RunError {
    RunError::Temporary(format!("cannot {action} {}: {error}", path.display()).into())
}

#[cfg(test)]
mod tests;
