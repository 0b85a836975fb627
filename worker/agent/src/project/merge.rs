//! Applies a new version of project files to a folder in which tasks write, and keeps everything that they have changed.
//!
//! Each entry has three states: in the last applied version (the base), in the new version, and on the disk. Only the
//! paths of both versions are visited. A task can change the folder at any time, so no link is ever followed.
//!
//! A file that the new version lacks can be deleted code, or data that only another checkout has. It is therefore never
//! deleted, but set aside: moved to `swarm-removed/<number>` next to the folder, where containers cannot see it.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Read};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, chown};
use std::path::{Path, PathBuf};

use model::object::project_archive::{FileRole, ProjectArchive, ProjectContent, ProjectEntry};
use model::object::project_blobs::CONTENT_BYTES_MAX;
use rustix::fs::{CWD, RenameFlags, renameat_with};
use rustix::io::Errno;
use system::blob::BlobFolder;
use tracing::warn;

use super::unpack::unpack;
use crate::folder::compare::{file_size, summarize};
use crate::folder::handle::{FileHandle, invalid, remove, unless_missing};

const SET_ASIDE_FOLDER: &str = "swarm-removed";

/// The entries of a version, with digests instead of the content of files.
pub type FileList = BTreeMap<String, ProjectEntry>;

/// The steps that update a folder. Repeating them after a crash has the same result.
pub struct FolderMerge<'a> {
    base: &'a FileList,
    next: &'a FileList,
    removed: Vec<String>,
    written: Vec<String>,
    /// Untracked files whose edits are not applied, because a task has changed them, too.
    skipped: Vec<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum EntryOnDisk {
    Missing,
    /// The file on disk matches the previous or the new version of the project, so replacing it loses nothing.
    OfProject,
    OfTask,
}

pub fn file_list(archive: &ProjectArchive) -> FileList {
    let summary =
        |entry: &ProjectEntry| ProjectEntry { content: entry.content.without_inline_bytes(), ..*entry };
    archive.entries.iter().skip(1).map(|(path, entry)| (path.clone(), summary(entry))).collect()
}

impl<'a> FolderMerge<'a> {
    /// Fails if the project and a task have changed the same code.
    pub fn plan(folder: &Path, base: &'a FileList, next: &'a FileList) -> io::Result<Self> {
        let mut merge = Self { base, next, removed: Vec::new(), written: Vec::new(), skipped: Vec::new() };
        for (path, old) in
            base.iter().rev().filter(|(path, old)| !next.contains_key(*path) && old.role == FileRole::Code)
        {
            if inspect(folder, path, &[&old.content])? == EntryOnDisk::OfProject {
                merge.removed.push(path.clone());
            }
        }
        for (path, new) in next.iter().filter(|(_, new)| new.role != FileRole::Data) {
            let old = base.get(path);
            let is_edited = old.is_none_or(|old| old.content != new.content);
            if !is_edited && old.is_some_and(|old| old.mode == new.mode) {
                continue;
            }
            match inspect(folder, path, &merge.known_contents(path))? {
                EntryOnDisk::OfProject => merge.written.push(path.clone()),
                EntryOnDisk::Missing if is_edited => merge.written.push(path.clone()),
                EntryOnDisk::OfTask if is_edited && new.role == FileRole::Code => return Err(conflict(path)),
                EntryOnDisk::OfTask if is_edited => merge.skipped.push(path.clone()),
                EntryOnDisk::Missing | EntryOnDisk::OfTask => {}
            }
        }
        Ok(merge)
    }

    /// Returns `true` if `apply` needs the blobs of the archive.
    pub fn writes_files(&self) -> bool {
        !self.written.is_empty()
    }

    /// `staging` is a free path in the same file system, which no container can reach.
    pub fn apply(
        &self,
        folder: &Path,
        staging: &Path,
        archive: &ProjectArchive,
        blobs: &BlobFolder,
    ) -> io::Result<()> {
        remove(staging)?;
        if !self.writes_files() {
            return self.move_files(folder, staging);
        }
        unpack(archive, blobs, staging)?;
        // Plan the merge again, because unpacking can take seconds, in which tasks continue to write to the folder.
        Self::plan(folder, self.base, self.next)?.move_files(folder, staging)?;
        remove(staging)
    }

    fn move_files(&self, folder: &Path, staging: &Path) -> io::Result<()> {
        let aside = unused_set_aside_folder(folder);
        for path in &self.skipped {
            warn!(folder = %folder.display(), path, "edit of project file skipped, because a task has changed the file");
        }
        for path in &self.removed {
            if let Some((parent, name)) = open_parent(folder, path, None)? {
                let entry = parent.entry(name)?;
                if self.base[path].content == ProjectContent::Folder {
                    let _ = fs::remove_dir(entry); // a folder stays if it contains files of tasks
                } else {
                    set_aside(&entry, &aside, path)?;
                }
            }
        }
        for path in &self.written {
            let (parent, name) = open_parent(folder, path, Some(staging))?.ok_or_else(|| conflict(path))?;
            let staged = staging.join(path);
            let entry = parent.entry(name)?;
            let is_folder = unless_missing(fs::symlink_metadata(&entry))?.is_some_and(|found| found.is_dir());
            match (self.next[path].content == ProjectContent::Folder, is_folder) {
                (true, true) => {}
                (true, false) => {
                    set_aside(&entry, &aside, path).and_then(|()| copy_folder(&staged, &entry))?
                }
                (false, true) => fs::remove_dir(&entry)
                    .map_err(|_| conflict(path))
                    .and_then(|()| fs::rename(staged, entry))?,
                (false, false) => self.replace(&entry, staging, &aside, path)?,
            }
            File::open(parent.path())?.sync_all()?;
        }
        Ok(())
    }

    /// Moves a staged file to `entry`. Sets the previous file aside if a task has written it since the plan.
    fn replace(&self, entry: &Path, staging: &Path, aside: &Path, path: &str) -> io::Result<()> {
        let staged = staging.join(path);
        let rename = |flags| renameat_with(CWD, &staged, CWD, entry, flags);
        match rename(RenameFlags::NOREPLACE).or_else(|_| rename(RenameFlags::EXCHANGE)) {
            Ok(()) => match inspect(staging, path, &self.known_contents(path)) {
                Ok(EntryOnDisk::Missing | EntryOnDisk::OfProject) => Ok(()),
                Ok(EntryOnDisk::OfTask) | Err(_) => set_aside(&staged, aside, path),
            },
            // The file system does not support the flags.
            Err(Errno::INVAL) => set_aside(entry, aside, path).and_then(|()| fs::rename(&staged, entry)),
            Err(error) => Err(error.into()),
        }
    }

    fn known_contents(&self, path: &str) -> Vec<&'a ProjectContent> {
        [self.base, self.next].into_iter().filter_map(|files| Some(&files.get(path)?.content)).collect()
    }
}

fn unused_set_aside_folder(folder: &Path) -> PathBuf {
    let mut numbered =
        (1..u64::MAX).map(|number| folder.with_file_name(SET_ASIDE_FOLDER).join(number.to_string()));
    numbered.find(|path| !path.exists()).expect("a folder has fewer entries")
}

/// Moves `entry` to `path` below `aside`, if the entry exists.
fn set_aside(entry: &Path, aside: &Path, path: &str) -> io::Result<()> {
    if unless_missing(fs::symlink_metadata(entry))?.is_none() {
        return Ok(());
    }
    fs::DirBuilder::new().recursive(true).mode(0o700).create(aside)?;
    // Open the path one component at a time, because an entry that was set aside earlier can be a symbolic link.
    let mut parent = FileHandle::open(aside)?;
    let mut rest = path;
    while let Some((name, below)) = rest.split_once('/') {
        let child = parent.entry(name.as_bytes())?;
        fs::create_dir_all(&child)?;
        parent = FileHandle::open(&child)?;
        rest = below;
    }
    fs::rename(entry, parent.entry(rest.as_bytes())?)?;
    warn!(folder = %aside.display(), path, "project file set aside");
    Ok(())
}

fn inspect(folder: &Path, path: &str, known: &[&ProjectContent]) -> io::Result<EntryOnDisk> {
    let Some((parent, name)) = open_parent(folder, path, None)? else { return Ok(EntryOnDisk::Missing) };
    let Some(entry) = parent.child(name)? else { return Ok(EntryOnDisk::Missing) };
    let found = entry.metadata()?;
    let content = if found.is_dir() {
        ProjectContent::Folder
    } else if found.is_symlink() {
        ProjectContent::Link(String::from_utf8_lossy(&entry.link_target()?).into())
    } else if found.is_file() && known.iter().any(|content| file_size(content) == Some(found.len())) {
        summarize(File::open(entry.path())?.take(found.len().min(CONTENT_BYTES_MAX as u64) + 1))?
    } else {
        return Ok(EntryOnDisk::OfTask);
    };
    Ok(if known.contains(&&content) { EntryOnDisk::OfProject } else { EntryOnDisk::OfTask })
}

/// Returns the folder that contains `path`, and the last name. Returns `None` if a part of the path is no folder. Missing
/// folders are created as in `template`.
fn open_parent<'a>(
    top: &Path,
    path: &'a str,
    template: Option<&Path>,
) -> io::Result<Option<(FileHandle, &'a [u8])>> {
    let mut parent = FileHandle::open(top)?;
    let mut rest = path;
    while let Some((name, below)) = rest.split_once('/') {
        if let Some(template) = template
            && parent.child(name.as_bytes())?.is_none()
        {
            copy_folder(&template.join(&path[..path.len() - below.len()]), &parent.entry(name.as_bytes())?)?;
        }
        match parent.child(name.as_bytes())? {
            Some(child) if child.metadata()?.is_dir() => (parent, rest) = (child, below),
            _ => return Ok(None),
        }
    }
    Ok(Some((parent, rest.as_bytes())))
}

/// Creates an empty folder with the owner and the mode of `template`.
fn copy_folder(template: &Path, entry: &Path) -> io::Result<()> {
    fs::create_dir(entry)?;
    let found = fs::metadata(template)?;
    let created = FileHandle::open(entry)?;
    chown(created.entry_self()?, Some(found.uid()), Some(found.gid()))?;
    fs::set_permissions(created.entry_self()?, found.permissions())
}

fn conflict(path: &str) -> io::Error {
    invalid(&format!(
        "both a task and the project have changed {path}. Copy the file into the project with `swarm cp`, and deploy this \
         copy before you edit it. Or delete it with `swarm exec`. If no task runs, first return to the previous version with `swarm stack rollback`"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn write_of_a_task_after_the_last_plan_is_set_aside() {
        let root = tempfile::tempdir().unwrap();
        let at = |path| root.path().join(path);
        for folder in ["data", "staging"] {
            fs::create_dir(at(folder)).unwrap();
        }
        let content = ProjectContent::File("project".into()).without_inline_bytes();
        let entry = ProjectEntry { mode: 0o644, user: 0, group: 0, content, role: FileRole::Code };
        let (base, next) = (FileList::new(), FileList::from([("f".into(), entry)]));
        let merge = FolderMerge::plan(&at("data"), &base, &next).unwrap();
        fs::write(at("staging/f"), "project").unwrap();
        fs::write(at("data/f"), "task").unwrap();
        merge.move_files(&at("data"), &at("staging")).unwrap();
        let found = ["data/f", "swarm-removed/1/f"].map(|path| fs::read_to_string(at(path)).unwrap());
        assert_eq!(found, ["project", "task"]);
    }
}
