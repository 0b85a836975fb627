//! Unpacks the project files of tasks on this node, and keeps the folders that tasks have changed.
//!
//! ```text
//! <root>/<folder name>/content   the file or folder that containers mount
//!                     /archive   what was unpacked
//! <root>/tasks/<task>            the folders that the task uses
//! <root>/downloads               blobs of large files, until they are unpacked
//! ```
//!
//! The tasks of a service share a folder. It is deleted when its last task has ended, unless it has changed: it is then
//! data, which only `swarm volume rm` deletes. Only the user of the daemon can enter the root.
//!
//! - `unpack`: writes an archive to the disk. `compare`: finds the files that differ from an archive.
//! - `merge`: updates a folder in which tasks write. `volume`: fills and updates the volume of a folder.
//! - `download`: fetches the content of large files from the managers.
//!
//! Not here: the mounts of containers (`runtime::docker::project`). All functions that are not `async` block.

mod download;
mod merge;
#[cfg(test)]
mod tests;
mod unpack;
mod volume;

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::{fs, io};

use model::object::TaskId;
use model::object::project::{ChangedFiles, ProjectFolderName};
use model::object::project_archive::ProjectArchive;
use model::wire::codec;
use serde::{Deserialize, Serialize};
use system::blob::BlobFolder;
use system::disk;
use tracing::warn;

pub use self::download::BlobDownload;
use self::merge::{FolderMerge, file_list};
use self::unpack::unpack;
use self::volume::decode;
pub use self::volume::{needs_seed, seed_volume, update_volume};
use crate::folder::compare::VerifiedFiles;
use crate::folder::handle::{invalid, unless_missing};
use crate::folder::helper::{changed_files, remove};

const CLAIMS_KIND: &str = "project-claims";
const ARCHIVE_KIND: &str = "project-archive";
const FORMAT: u32 = 1;

/// A folder that a task uses.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FolderClaim {
    /// A valid `ProjectFolderName`.
    pub name: String,
    /// The name that belongs to the content (`ProjectFolderName::of_content`).
    pub version: String,
    pub is_writable: bool,
    /// Relative paths at which the container has further mounts. The engine creates empty files there.
    pub mount_points: BTreeSet<String>,
}

impl FolderClaim {
    fn decode(&self, archive: &[u8]) -> io::Result<ProjectArchive> {
        let decoded = decode(archive)?;
        if ProjectFolderName::parse(&self.version)
            .is_some_and(|name| name.has_content(!self.is_writable, archive))
        {
            Ok(decoded)
        } else {
            Err(invalid("their config was replaced. Run `swarm stack deploy` again"))
        }
    }
}

#[derive(Debug)]
pub struct ProjectFolders {
    root: PathBuf,
    /// Is held while folders are created, claimed or deleted.
    changing: Mutex<()>,
    downloading: tokio::sync::Mutex<()>,
    verified: Mutex<BTreeMap<(TaskId, String), VerifiedFiles>>,
}

impl ProjectFolders {
    /// Uses the folder `root`, which is created when the first task needs it.
    pub fn new(root: PathBuf) -> Arc<Self> {
        let root = std::path::absolute(&root).unwrap_or(root);
        Arc::new(Self {
            root,
            changing: Mutex::default(),
            downloading: Default::default(),
            verified: Mutex::default(),
        })
    }

    /// Returns the path that containers mount.
    pub fn content(&self, name: &str) -> PathBuf {
        self.root.join(name).join("content")
    }

    /// Claims folders for a task, and unpacks the archives of the folders that do not exist. Their blobs must have been
    /// downloaded.
    pub fn provide(&self, task: TaskId, folders: &[(FolderClaim, &[u8])]) -> io::Result<()> {
        let _guard = self.changing.lock().expect("no holder panics");
        let claims: Vec<&FolderClaim> = folders.iter().map(|(claim, _)| claim).collect();
        disk::save(&self.claims_file(task), CLAIMS_KIND, FORMAT, &codec::encode(&claims))
            .map_err(io::Error::other)?;
        for (claim, bytes) in folders {
            let folder = self.root.join(&claim.name);
            if folder.try_exists()? {
                continue;
            }
            let archive = claim.decode(bytes)?;
            let incomplete = self.root.join(format!("{}.new", claim.name));
            remove(&incomplete)?;
            disk::save(&incomplete.join("archive"), ARCHIVE_KIND, FORMAT, bytes).map_err(io::Error::other)?;
            unpack(&archive, &self.downloads(), &incomplete.join("content"))
                .inspect_err(|_| drop(remove(&incomplete)))?;
            disk::sync_dir(&incomplete).map_err(io::Error::other)?;
            fs::rename(incomplete, folder)?;
            disk::sync_dir(&self.root).map_err(io::Error::other)?;
        }
        Ok(())
    }

    /// Applies an archive to a claimed folder. Without `blobs`, changes nothing. Returns `true` if files must be written.
    pub fn update(&self, claim: &FolderClaim, bytes: &[u8], blobs: Option<&BlobFolder>) -> io::Result<bool> {
        let _guard = self.changing.lock().expect("no holder panics");
        let folder = self.root.join(&claim.name);
        let content = self.content(&claim.name);
        let applied = self.applied_archive(claim)?;
        if applied == bytes {
            return Ok(false);
        }
        let base = file_list(&decode(&applied)?);
        let archive = claim.decode(bytes)?;
        let next = file_list(&archive);
        let merge = FolderMerge::plan(&content, &base, &next)?;
        if let Some(blobs) = blobs {
            merge.apply(&content, &folder.join("staging"), &archive, blobs)?;
            disk::save(&folder.join("archive"), ARCHIVE_KIND, FORMAT, bytes).map_err(io::Error::other)?;
        }
        Ok(merge.writes_files())
    }

    /// Returns the changes in the writable folders of a task, or `None` if it has no folders. While the task is running,
    /// only reads the files whose size or ctime has changed since the last call.
    pub fn changes(&self, task: TaskId, has_ended: bool) -> io::Result<Option<ChangedFiles>> {
        let mut changes = ChangedFiles::default();
        for claim in self.claims(task)?.into_iter().filter(|claim| claim.is_writable) {
            let key = (task, claim.name.clone());
            let verified = self.verified.lock().expect("no holder panics").remove(&key);
            // A write in the same tick as the last comparison does not change the ctime.
            let mut verified = verified.filter(|_| !has_ended).unwrap_or_default();
            changes.folders.insert(claim.name.clone(), self.compare(&claim, &mut verified)?);
            self.verified.lock().expect("no holder panics").insert(key, verified);
        }
        Ok((!changes.folders.is_empty()).then(|| changes.bounded()))
    }

    /// Ends the claims of a task that has ended, and deletes the unchanged folders that no other task uses.
    pub fn release(&self, task: TaskId) -> io::Result<()> {
        if !self.claims_file(task).try_exists()? {
            return Ok(());
        }
        let _guard = self.changing.lock().expect("no holder panics");
        let used = self.used_folders(Some(task))?;
        for claim in self.claims(task)?.iter().filter(|claim| !used.contains(&claim.name)) {
            let changed = || self.compare(claim, &mut VerifiedFiles::default());
            if !claim.is_writable || changed().is_ok_and(|changed| changed.is_empty()) {
                // A daemon that does not run as root cannot delete everything that containers have created.
                if let Err(error) = self.delete_now(&claim.name, &format!("{}.{task}", claim.name)) {
                    warn!(task.id = %task, folder = claim.name, %error, "could not delete project files");
                }
            }
        }
        self.verified.lock().expect("no holder panics").retain(|(user, _), _| *user != task);
        disk::remove(&self.claims_file(task)).map_err(io::Error::other)
    }

    /// Deletes a folder with its changes. Fails if a task uses the folder.
    pub fn delete(&self, name: &ProjectFolderName) -> io::Result<()> {
        let _guard = self.changing.lock().expect("no holder panics");
        let name = name.to_string();
        if self.used_folders(None)?.contains(&name) {
            return Err(io::Error::other(format!("a task is using the project folder {name}")));
        }
        self.delete_now(&name, &format!("{name}.old"))
    }

    /// Returns the names of the folders that are data. A folder without a task only exists if it has changed.
    pub fn changed_folders(&self) -> io::Result<BTreeSet<String>> {
        let used = self.used_folders(None)?;
        let mut changed = BTreeSet::new();
        for entry in unless_missing(fs::read_dir(&self.root))?.into_iter().flatten() {
            let name = entry?.file_name().to_string_lossy().into_owned();
            if ProjectFolderName::parse(&name).is_some() && !used.contains(&name) {
                changed.insert(name);
            }
        }
        for task in self.tasks()? {
            let folders = self.changes(task, true)?.into_iter().flat_map(|changes| changes.folders);
            changed.extend(folders.filter(|(_, files)| !files.is_empty()).map(|(name, _)| name));
        }
        Ok(changed)
    }

    /// Returns the tasks that have claimed folders.
    pub fn tasks(&self) -> io::Result<Vec<TaskId>> {
        let mut tasks = Vec::new();
        for entry in unless_missing(fs::read_dir(self.root.join("tasks")))?.into_iter().flatten() {
            tasks.extend(entry?.file_name().to_str().and_then(|name| name.parse::<TaskId>().ok()));
        }
        Ok(tasks)
    }

    fn compare(&self, claim: &FolderClaim, verified: &mut VerifiedFiles) -> io::Result<Vec<String>> {
        changed_files(self.applied_archive(claim)?, &self.content(&claim.name), &claim.mount_points, verified)
    }

    fn applied_archive(&self, claim: &FolderClaim) -> io::Result<Vec<u8>> {
        let stored = disk::load(&self.root.join(&claim.name).join("archive"), ARCHIVE_KIND);
        Ok(stored.map_err(io::Error::other)?.ok_or(io::ErrorKind::NotFound)?.1)
    }

    /// Renames the folder to `renamed` first, so that no task mounts a part of it after a crash.
    fn delete_now(&self, name: &str, renamed: &str) -> io::Result<()> {
        let renamed = self.root.join(renamed);
        remove(&renamed)?;
        unless_missing(fs::rename(self.root.join(name), &renamed))?;
        remove(&renamed)
    }

    fn used_folders(&self, except: Option<TaskId>) -> io::Result<BTreeSet<String>> {
        let mut used = BTreeSet::new();
        for task in self.tasks()?.into_iter().filter(|task| Some(*task) != except) {
            used.extend(self.claims(task)?.into_iter().map(|claim| claim.name));
        }
        Ok(used)
    }

    fn claims(&self, task: TaskId) -> io::Result<Vec<FolderClaim>> {
        match disk::load(&self.claims_file(task), CLAIMS_KIND).map_err(io::Error::other)? {
            Some((_, bytes)) => codec::decode(&bytes).map_err(io::Error::other),
            None => Ok(Vec::new()),
        }
    }

    fn claims_file(&self, task: TaskId) -> PathBuf {
        self.root.join("tasks").join(task.to_string())
    }
}
