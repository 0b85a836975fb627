//! Finds the files in which an unpacked folder differs from its archive.
//!
//! A container can change the folder at any time, so each access uses a handle and follows no link. Owners, modes and
//! times do not count, because many images set them at each start. New folders only count if they contain a file.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::{self, Read};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;

use aws_lc_rs::digest::{Context, SHA256};
use model::object::project::CHANGED_FILES_MAX;
use model::object::project_archive::{ARCHIVE_ENTRIES_MAX, ProjectArchive, ProjectContent, child_path};

use super::handle::{FileHandle, check_depth};

/// Maximum number of entries that one comparison visits. A folder with more entries counts as changed.
const VISITS_MAX: usize = 4 * ARCHIVE_ENTRIES_MAX;

/// Inode and ctime of each file when it last had the content of the archive. Programs cannot set the ctime.
pub type VerifiedFiles = BTreeMap<String, (u64, i64, i64)>;

struct FolderComparison<'a> {
    archive: &'a ProjectArchive,
    mount_points: &'a BTreeSet<String>,
    verified: &'a mut VerifiedFiles,
    missing: BTreeSet<&'a str>,
    changed: BTreeSet<String>,
    visits: usize,
}

/// Returns the paths of changed, new and removed entries. Stops as soon as it has found enough of them for a message.
pub fn changed_files(
    archive: &ProjectArchive,
    top: &FileHandle,
    mount_points: &BTreeSet<String>,
    verified: &mut VerifiedFiles,
) -> Vec<String> {
    let missing = archive.entries.keys().map(String::as_str).collect();
    let mut comparison =
        FolderComparison { archive, mount_points, verified, missing, changed: BTreeSet::new(), visits: 0 };
    comparison.visit("", top, 0);
    if !comparison.is_finished() {
        comparison.changed.extend(comparison.missing.iter().map(|path| (*path).to_owned()));
    }
    comparison.changed.into_iter().take(CHANGED_FILES_MAX).collect()
}

impl FolderComparison<'_> {
    /// Compares one entry. An entry that cannot be read counts as changed, so that it is never deleted.
    fn visit(&mut self, path: &str, entry: &FileHandle, depth: usize) {
        self.visits += 1;
        self.missing.remove(path);
        if self.visits > VISITS_MAX || !self.is_unchanged(path, entry, depth).unwrap_or(false) {
            self.changed.insert(path.into());
        }
    }

    fn is_finished(&self) -> bool {
        self.visits > VISITS_MAX || self.changed.len() >= CHANGED_FILES_MAX
    }

    fn is_unchanged(&mut self, path: &str, entry: &FileHandle, depth: usize) -> io::Result<bool> {
        let found = entry.metadata()?;
        let archive = self.archive;
        match archive.entries.get(path).map(|entry| &entry.content) {
            Some(ProjectContent::Folder) | None if found.is_dir() => {
                check_depth(depth)?;
                for child in fs::read_dir(entry.path())? {
                    if self.is_finished() {
                        break;
                    }
                    let name = child?.file_name();
                    if let Some(child) = entry.child(name.as_bytes())? {
                        self.visit(&child_path(path, &name.to_string_lossy()), &child, depth + 1);
                    }
                }
                Ok(true)
            }
            Some(file) if found.is_file() && file_size(file) == Some(found.len()) => {
                let stamp = (found.ino(), found.ctime(), found.ctime_nsec());
                if self.verified.get(path) != Some(&stamp) {
                    if summarize(File::open(entry.path())?.take(found.len() + 1))?
                        != file.without_inline_bytes()
                    {
                        return Ok(false);
                    }
                    self.verified.insert(path.into(), stamp);
                }
                Ok(true)
            }
            Some(ProjectContent::Link(target)) if found.is_symlink() => {
                Ok(entry.link_target()? == target.as_bytes())
            }
            Some(_) => Ok(false),
            None if found.is_file() => Ok(found.len() == 0 && self.mount_points.contains(path)),
            // Sockets and pipes contain no data.
            None => Ok(!found.is_symlink()),
        }
    }
}

pub fn file_size(content: &ProjectContent) -> Option<u64> {
    match content {
        ProjectContent::File(bytes) => Some(bytes.len() as u64),
        ProjectContent::StoredFile { bytes, .. } => Some(*bytes),
        ProjectContent::Folder | ProjectContent::Link(_) => None,
    }
}

/// Returns the size and the digest of a file, without keeping it in memory.
pub fn summarize(mut file: impl Read) -> io::Result<ProjectContent> {
    let mut digest = Context::new(&SHA256);
    let mut bytes = 0;
    let mut buffer = vec![0; 64 << 10];
    while let length @ 1.. = file.read(&mut buffer)? {
        digest.update(&buffer[..length]);
        bytes += length as u64;
    }
    let digest = digest.finish().as_ref().try_into().expect("SHA-256 returns 32 bytes");
    Ok(ProjectContent::StoredFile { bytes, digest })
}
