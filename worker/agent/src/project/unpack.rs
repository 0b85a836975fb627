//! Writes the content of an archive to the disk.
//!
//! No container can reach the destination yet. `ProjectArchive::decode` has checked that the parent of each entry is a
//! folder of the archive, and each entry is newly created, so no link is ever followed.

use std::fs::{self, File, Permissions};
use std::io::{self, Read, Write};
use std::os::unix::fs::{PermissionsExt, fchown, lchown, symlink};
use std::path::Path;

use model::object::project_archive::{ProjectArchive, ProjectContent};
use system::blob::BlobFolder;

use super::download::BlobContentReader;
use crate::folder::handle::invalid;

/// Files never get the setuid or setgid bit: an operator could otherwise place a program on the node that runs as root.
const FILE_MODE_MASK: u32 = 0o777;
/// Folders keep the sticky bit, and the setgid bit, which only selects the group of new files.
const FOLDER_MODE_MASK: u32 = 0o3777;

/// Creates the file or folder `top`, which must not exist, and syncs it. Only a daemon that runs as root sets owners.
pub fn unpack(archive: &ProjectArchive, blobs: &BlobFolder, top: &Path) -> io::Result<()> {
    let locate = |path: &str| if path.is_empty() { top.to_owned() } else { top.join(path) };
    let mut stored = BlobContentReader::new(archive.blobs.as_ref(), blobs);
    for (path, entry) in &archive.entries {
        match &entry.content {
            ProjectContent::Folder => fs::create_dir(locate(path))?,
            ProjectContent::File(bytes) => File::create_new(locate(path))?.write_all(bytes)?,
            ProjectContent::StoredFile { bytes, .. } => {
                if io::copy(&mut stored.by_ref().take(*bytes), &mut File::create_new(locate(path))?)? < *bytes
                {
                    return Err(invalid("the content of a large file is incomplete"));
                }
            }
            ProjectContent::Link(target) => symlink(target, locate(path))?,
        }
    }
    let is_root = nix::unistd::geteuid().is_root();
    // The content precedes its folder, whose mode can deny access.
    for (path, entry) in archive.entries.iter().rev() {
        let user = is_root.then_some(entry.user);
        let group = is_root.then_some(entry.group);
        let mode = match entry.content {
            ProjectContent::Folder if is_root => entry.mode & FOLDER_MODE_MASK,
            // A daemon without root privileges needs full owner permissions on a folder to delete its content later.
            ProjectContent::Folder => (entry.mode & FOLDER_MODE_MASK) | 0o700,
            ProjectContent::File(_) | ProjectContent::StoredFile { .. } => entry.mode & FILE_MODE_MASK,
            ProjectContent::Link(_) => {
                lchown(locate(path), user, group)?;
                continue;
            }
        };
        let file = File::open(locate(path))?;
        fchown(&file, user, group)?;
        file.set_permissions(Permissions::from_mode(mode))?;
        file.sync_all()?;
    }
    Ok(())
}
