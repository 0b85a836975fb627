//! Reads a file or folder of the project into an archive.
//!
//! A link at the mounted path itself is followed, as for a bind mount. Links below it are kept as links. Sockets, pipes,
//! devices and `.git` are left out.

use std::collections::BTreeSet;
use std::fs::{self, File, Metadata};
use std::io::{self, Read};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use model::object::project_archive::{
    ARCHIVE_BYTES_MAX, ARCHIVE_ENTRIES_MAX, FileRole, ProjectArchive, ProjectContent, ProjectEntry,
    child_path,
};
use model::object::project_blobs::CONTENT_BYTES_MAX;
use model::wire::codec;

use crate::stack::LocalContent;

/// A folder that the project does not have, as Docker would create it.
const NEW_FOLDER: ProjectEntry = ProjectEntry {
    mode: 0o755,
    user: 0,
    group: 0,
    content: ProjectContent::Folder,
    role: FileRole::Untracked,
};

/// Why a path cannot travel with the stack. The texts continue a sentence that starts with the path.
#[derive(Debug, thiserror::Error)]
pub enum PackError {
    #[error("is too large to travel with the stack: at most {} MB are possible", CONTENT_BYTES_MAX / 1_000_000)]
    TooLarge,
    #[error("cannot travel with the stack: the list of its files is larger than {ARCHIVE_BYTES_MAX} bytes")]
    ListTooLarge,
    #[error("has too many files to travel with the stack: at most {ARCHIVE_ENTRIES_MAX} are possible")]
    TooManyFiles,
    #[error("cannot be read: {0}: {1}")]
    Unreadable(String, io::Error),
    #[error("cannot travel with the stack: {0}")]
    Invalid(String),
}

/// A file or folder of the project, ready to be sent.
pub struct PackedPath {
    pub archive: Vec<u8>,
    /// Encrypted content of the files. Empty if they are small enough for the archive.
    pub blobs: Vec<Vec<u8>>,
}

/// Returns what this machine has at a path. A path that cannot be read counts as a folder with content, so that `pack`
/// reports the error if the content is needed.
pub fn local_content(path: &Path) -> LocalContent {
    match fs::metadata(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => LocalContent::Missing,
        Ok(found) if found.is_file() => LocalContent::File,
        Ok(found) if !found.is_dir() => LocalContent::Special,
        Ok(_) if fs::read_dir(path).is_ok_and(|mut entries| entries.next().is_none()) => {
            LocalContent::EmptyFolder
        }
        Ok(_) | Err(_) => LocalContent::Folder,
    }
}

/// Reads `top`. Folders in `hollow` are packed without their content. A missing `top` counts as an empty folder.
/// Entries for which `role` returns `None` are left out.
pub fn pack(
    top: &Path,
    hollow: &BTreeSet<PathBuf>,
    role: impl Fn(&Path) -> Option<FileRole>,
) -> Result<PackedPath, PackError> {
    let mut archive = ProjectArchive::default();
    let mut bytes = 0;
    let mut left = Vec::new();
    if local_content(top) == LocalContent::Missing {
        archive.entries.insert(String::new(), ProjectEntry { role: FileRole::Code, ..NEW_FOLDER });
    } else {
        left.push((String::new(), top.to_owned()));
    }
    while let Some((name, path)) = left.pop() {
        let Some(role) = (if name.is_empty() { Some(FileRole::Code) } else { role(&path) }) else { continue };
        let unreadable = |error| PackError::Unreadable(path.display().to_string(), error);
        let found = if name.is_empty() { fs::metadata(&path) } else { fs::symlink_metadata(&path) };
        let found = found.map_err(unreadable)?;
        if found.is_file() && found.len() > (CONTENT_BYTES_MAX - bytes) as u64 {
            return Err(PackError::TooLarge);
        }
        let Some(content) = content(&path, &found).map_err(unreadable)? else { continue };
        if let ProjectContent::File(data) = &content {
            bytes += data.len();
        }
        if found.is_dir() && (name.is_empty() || !hollow.contains(&path)) {
            for child in fs::read_dir(&path).map_err(unreadable)?.take(ARCHIVE_ENTRIES_MAX + 1) {
                let child = child.map_err(unreadable)?.file_name();
                let text = child.to_str().ok_or_else(|| unreadable(not_text()))?;
                left.extend((text != ".git").then(|| (child_path(&name, text), path.join(text))));
            }
        }
        let mode = found.mode() & 0o7777;
        let user = found.uid();
        let group = found.gid();
        archive.entries.insert(name, ProjectEntry { mode, user, group, content, role });
        if bytes > CONTENT_BYTES_MAX {
            return Err(PackError::TooLarge);
        } else if archive.entries.len() + left.len() > ARCHIVE_ENTRIES_MAX {
            return Err(PackError::TooManyFiles);
        }
    }
    hollow
        .iter()
        .filter_map(|path| path.strip_prefix(top).ok())
        .for_each(|path| add_folders(&mut archive, path));
    let blobs = archive.move_content_to_blobs();
    archive.check().map_err(|error| PackError::Invalid(format!("{error:#}")))?;
    let archive = codec::encode(&archive);
    (archive.len() <= ARCHIVE_BYTES_MAX)
        .then_some(PackedPath { archive, blobs })
        .ok_or(PackError::ListTooLarge)
}

/// Adds the missing folders of a path. The engine cannot create a mount point inside a read-only mount.
fn add_folders(archive: &mut ProjectArchive, path: &Path) {
    let mut parent = String::new();
    for name in path {
        if archive.entries.get(&parent).is_none_or(|entry| entry.content != ProjectContent::Folder) {
            return;
        }
        parent = child_path(&parent, &name.to_string_lossy());
        archive.entries.entry(parent.clone()).or_insert(NEW_FOLDER);
    }
}

fn content(path: &Path, found: &Metadata) -> io::Result<Option<ProjectContent>> {
    if found.is_file() {
        let mut data = Vec::new();
        File::open(path)?.take(CONTENT_BYTES_MAX as u64 + 1).read_to_end(&mut data)?;
        Ok(Some(ProjectContent::File(data)))
    } else if found.is_symlink() {
        let target = fs::read_link(path)?.into_os_string().into_string().map_err(|_| not_text())?;
        Ok(Some(ProjectContent::Link(target)))
    } else {
        Ok(found.is_dir().then_some(ProjectContent::Folder))
    }
}

fn not_text() -> io::Error {
    io::Error::other("a name is not UTF-8 text")
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;
    use std::os::unix::net::UnixListener;
    use std::time::SystemTime;

    use super::*;

    #[test]
    fn archive_contains_no_times_sockets_data_folders_or_targets_of_links() {
        let folder = tempfile::tempdir().unwrap();
        let at = |name: &str| folder.path().join(name);
        for file in ["conf/site", "data/rows", ".git/HEAD"] {
            fs::create_dir(at(file).parent().unwrap()).and_then(|()| fs::write(at(file), "1")).unwrap();
        }
        symlink("/etc", at("link")).unwrap();
        let _socket = UnixListener::bind(at("socket")).unwrap();
        let packed = || {
            pack(folder.path(), &["data", "new/data", "link/data"].map(at).into(), |_| Some(FileRole::Code))
        };
        let first = packed().unwrap().archive;
        let entries = ProjectArchive::decode(&first).unwrap().entries;
        assert_eq!(
            Vec::from_iter(entries.keys()),
            ["", "conf", "conf/site", "data", "link", "new", "new/data"]
        );
        File::open(at("conf/site")).unwrap().set_modified(SystemTime::UNIX_EPOCH).unwrap();
        assert_eq!(packed().unwrap().archive, first);
        File::create(at("video")).unwrap().set_len(1 << 30).unwrap();
        assert!(matches!(packed(), Err(PackError::TooLarge)));
    }
}
