//! Deletes the content of a folder of any depth, without recursion and with only two open files.

use std::fs;
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use rustix::fs::{CWD, RenameFlags};

use super::handle::{FileHandle, invalid, unless_missing};

/// Deeper folders are moved to the top first. Landlock checks all parents for each access, so the time would otherwise grow
/// with the square of the depth.
const SHALLOW_DEPTH_MAX: usize = 16;

/// A folder on the way from the top to the current folder.
struct EnteredFolder {
    /// Device and inode number of the folder.
    identity: (u64, u64),
    /// The subfolders that are not deleted yet. The last subfolder is being emptied.
    folders: Vec<Vec<u8>>,
}

pub fn empty_folder(top: &FileHandle) -> io::Result<()> {
    let mut current = FileHandle::open(&top.entry_self()?)?;
    let mut entered = vec![delete_files(&current)?];
    loop {
        if let Some(name) = entered.last().and_then(|folder| folder.folders.last()) {
            let path = current.entry(name)?;
            // Some kernels and full disks refuse the move. The walk then continues in the slow way.
            if entered.len() > SHALLOW_DEPTH_MAX
                && let Ok(moved) = move_to_top(top, &path)
            {
                entered.last_mut().and_then(|folder| folder.folders.pop());
                entered[0].folders.insert(0, moved);
                continue;
            }
            current = FileHandle::open(&path)?;
            entered.push(delete_files(&current)?);
            continue;
        }
        entered.pop();
        let Some(parent) = entered.last_mut() else { return Ok(()) };
        current = FileHandle::open(&current.path().join(".."))?;
        // The parent of a folder that was moved meanwhile can be outside of the top folder.
        if identity(&current)? != parent.identity {
            return Err(invalid("a folder was moved while it was being deleted"));
        }
        unless_missing(fs::remove_dir(current.entry(&parent.folders.pop().unwrap_or_default())?))?;
    }
}

/// Returns the new name of the folder.
fn move_to_top(top: &FileHandle, folder: &Path) -> io::Result<Vec<u8>> {
    let name = format!("deleted-{}", fs::symlink_metadata(folder)?.ino()).into_bytes();
    rustix::fs::renameat_with(CWD, folder, CWD, top.entry(&name)?, RenameFlags::NOREPLACE)?;
    Ok(name)
}

/// Deletes all entries of a folder, except for folders with content.
fn delete_files(folder: &FileHandle) -> io::Result<EnteredFolder> {
    let mut folders = Vec::new();
    for entry in fs::read_dir(folder.entry_self()?)? {
        let entry = entry?;
        let name = entry.file_name();
        let path = entry.path();
        // Removing a mount point fails with an error other than `DirectoryNotEmpty`, so the walk never enters a mount.
        let removed = if entry.file_type()?.is_dir() { fs::remove_dir(path) } else { fs::remove_file(path) };
        match unless_missing(removed) {
            Err(error) if error.kind() == io::ErrorKind::DirectoryNotEmpty => {
                folders.push(name.as_bytes().into())
            }
            removed => removed.map(drop)?,
        }
    }
    Ok(EnteredFolder { identity: identity(folder)?, folders })
}

fn identity(folder: &FileHandle) -> io::Result<(u64, u64)> {
    folder.metadata().map(|found| (found.dev(), found.ino()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn deep_folders_are_deleted_and_links_are_not_followed() {
        let top = tempfile::tempdir().unwrap();
        let (folder, outside) = (top.path().join("folder"), top.path().join("outside"));
        fs::create_dir_all(folder.join("wide/empty")).unwrap();
        fs::create_dir_all(outside.join("kept")).unwrap();
        std::os::unix::fs::symlink(&outside, folder.join("wide/link")).unwrap();
        let mut current = FileHandle::open(&folder).unwrap();
        for _ in 0..20_000 {
            fs::create_dir(current.entry(b"d").unwrap()).unwrap();
            current = current.child(b"d").unwrap().unwrap();
        }
        fs::write(current.entry(b"file").unwrap(), "x").unwrap();
        // An open file below a deleted folder makes the kernel visit all folders in between for each further deletion.
        drop(current);

        crate::folder::helper::remove(&folder).unwrap();
        assert!(!folder.exists() && outside.join("kept").exists());
    }
}
