//! Applies a new version of project files to a folder in which tasks write, and keeps everything that they have changed.
//!
//! Each entry has three states: in the last applied version (the base), in the new version, and on the disk. Only the
//! paths of both versions are visited. A task can change the folder at any time, so no link is ever followed.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Read};
use std::os::unix::fs::{MetadataExt, chown};
use std::path::Path;

use common::blob::BlobFolder;
use model::object::project_archive::{FileRole, ProjectArchive, ProjectContent, ProjectEntry};
use model::object::project_blobs::CONTENT_BYTES_MAX;

use super::unpack::unpack;
use crate::folder::compare::{file_size, summarize};
use crate::folder::handle::{FileHandle, invalid, remove, unless_missing};

/// The entries of a version, with digests instead of the content of files.
pub type FileList = BTreeMap<String, ProjectEntry>;

/// The steps that update a folder. Repeating them after a crash has the same result.
#[derive(Default)]
pub struct FolderMerge {
    removed: Vec<String>,
    written: Vec<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum EntryOnDisk {
    Missing,
    /// The entry has the content of one of both versions, so replacing it loses nothing.
    OfProject,
    OfTask,
}

pub fn file_list(archive: &ProjectArchive) -> FileList {
    let summary =
        |entry: &ProjectEntry| ProjectEntry { content: entry.content.without_inline_bytes(), ..*entry };
    archive.entries.iter().skip(1).map(|(path, entry)| (path.clone(), summary(entry))).collect()
}

impl FolderMerge {
    /// Fails if the project and a task have changed the same code.
    pub fn plan(folder: &Path, base: &FileList, next: &FileList) -> io::Result<Self> {
        let mut merge = Self::default();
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
            let known: Vec<_> = old.into_iter().chain([new]).map(|entry| &entry.content).collect();
            match inspect(folder, path, &known)? {
                EntryOnDisk::OfProject => merge.written.push(path.clone()),
                EntryOnDisk::Missing if is_edited => merge.written.push(path.clone()),
                EntryOnDisk::OfTask if is_edited && new.role == FileRole::Code => return Err(conflict(path)),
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
        if self.writes_files() {
            unpack(archive, blobs, staging)?;
        }
        for path in &self.removed {
            if let Some((parent, name)) = open_parent(folder, path, None)? {
                let entry = parent.entry(name)?;
                // A folder stays if it contains files of tasks.
                let _ = fs::remove_file(&entry).or_else(|_| fs::remove_dir(&entry));
            }
        }
        for path in &self.written {
            let (parent, name) = open_parent(folder, path, Some(staging))?.ok_or_else(|| conflict(path))?;
            let (staged, entry) = (staging.join(path), parent.entry(name)?);
            let is_folder = unless_missing(fs::symlink_metadata(&entry))?.is_some_and(|found| found.is_dir());
            match (archive.entries[path].content == ProjectContent::Folder, is_folder) {
                (true, true) => {}
                (true, false) => {
                    unless_missing(fs::remove_file(&entry)).and_then(|_| copy_folder(&staged, &entry))?
                }
                (false, true) => fs::remove_dir(&entry)
                    .map_err(|_| conflict(path))
                    .and_then(|()| fs::rename(staged, entry))?,
                (false, false) => fs::rename(staged, entry)?,
            }
            File::open(parent.path())?.sync_all()?;
        }
        remove(staging)
    }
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
    let (mut parent, mut rest) = (FileHandle::open(top)?, path);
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
    let (found, created) = (fs::metadata(template)?, FileHandle::open(entry)?);
    chown(created.entry_self()?, Some(found.uid()), Some(found.gid()))?;
    fs::set_permissions(created.entry_self()?, found.permissions())
}

fn conflict(path: &str) -> io::Error {
    invalid(&format!(
        "both a task and the project have changed {path}. Copy the file into the project with `swarm cp`, or delete it with `swarm exec`"
    ))
}
