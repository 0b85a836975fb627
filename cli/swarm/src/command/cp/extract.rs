//! Writes the archive of a task to the disk.
//!
//! The program in the task can create any archive, so no entry is trusted. Every entry is written below the target: a
//! path with `..` is an error, and so is a path that leads through a symbolic link. The links themselves are copied,
//! but never followed. Files never get the permission to run as their owner or group (setuid, setgid).
//!
//! Messages show paths with escaped control characters, which a terminal would otherwise interpret.
//!
//! A file gets its name after it is complete. If the copy fails, an existing file therefore keeps its content, and no
//! incomplete file remains.

use std::cell::Cell;
use std::fs::{self, File, OpenOptions, Permissions};
use std::io::{self, ErrorKind, Read};
use std::os::unix::fs::{OpenOptionsExt, PermissionsExt, lchown, symlink};
use std::path::{Component, Path, PathBuf};
use std::rc::Rc;
use std::time::{Duration, SystemTime};

use anyhow::{Context, bail};
use tar::{Archive, Entry, EntryType};

use super::place::CopyPlace;
use crate::output::note;

// Limits for `swarm cp` and `swarm run`.

/// Maximum size of the header of one file in an archive that `swarm cp` receives from a task, including a long name.
const COPY_HEADER_BYTES_MAX: u64 = 1 << 20;

/// Writes the files in `archive` to `place`. With `keep_owner`, the files also get the user and group IDs of the
/// archive.
pub fn extract(archive: impl Read, place: &CopyPlace, keep_owner: bool) -> anyhow::Result<()> {
    let header_allowance = Rc::new(Cell::new(COPY_HEADER_BYTES_MAX));
    let reader = HeaderLimit { archive, allowance: header_allowance.clone() };
    let mut archive = Archive::new(reader);
    let mut entries = archive.entries().context("cannot read the archive of the task")?;
    loop {
        header_allowance.set(COPY_HEADER_BYTES_MAX);
        let Some(entry) = entries.next() else { return Ok(()) };
        let mut entry = entry.context("cannot read the archive of the task")?;
        header_allowance.set(u64::MAX);
        let name = entry.path().context("invalid path in the archive of the task")?.into_owned();
        let path = local_path(place, &name)?;
        write_entry(&mut entry, place, &path, keep_owner)
            .with_context(|| format!("cannot write {path:?}"))?;
        // `write_entry` does not read the data of every entry. Skip the rest here, so that it does not count towards
        // the size limit of the next header.
        io::copy(&mut entry, &mut io::sink()).context("cannot read the archive of the task")?;
    }
}

/// Returns the local path for `name`, a path in the archive. The first part of `name` is the name of the source, and is
/// replaced by the name of the copy. If only the content of a directory is copied, this first part is `.`.
fn local_path(place: &CopyPlace, name: &Path) -> anyhow::Result<PathBuf> {
    let mut path = place.folder.clone();
    path.extend(&place.name);
    let mut is_source = !name.starts_with(".");
    for part in name.components() {
        match part {
            Component::Normal(_) if is_source => is_source = false,
            Component::Normal(part) => path.push(part),
            Component::CurDir | Component::RootDir => {}
            Component::ParentDir | Component::Prefix(_) => {
                bail!("the task has sent the unsafe path {name:?}. Nothing was written to it")
            }
        }
    }
    Ok(path)
}

fn write_entry(
    entry: &mut Entry<'_, impl Read>,
    place: &CopyPlace,
    path: &Path,
    keep_owner: bool,
) -> anyhow::Result<()> {
    let header = entry.header();
    let mode = header.mode()? & 0o777;
    let owner =
        if keep_owner { Some((u32::try_from(header.uid()?)?, u32::try_from(header.gid()?)?)) } else { None };
    let kind = header.entry_type();
    if kind == EntryType::GNUSparse {
        bail!("it is a sparse file, which can be far larger than the archive. Docker never sends such files");
    }
    if path == place.folder {
        return Ok(()); // the directory that receives the content already exists
    }
    let parent = path.parent().unwrap_or(&place.folder);
    create_folders(&place.folder, parent)?;
    match kind {
        EntryType::Directory => {
            let is_new = !path.exists();
            create_folders(&place.folder, path)?;
            if is_new {
                // Always give the owner access to the directory, because the next entries are written to it.
                fs::set_permissions(path, Permissions::from_mode(mode | 0o700))?;
            }
        }
        EntryType::Regular | EntryType::Continuous => {
            let changed = SystemTime::UNIX_EPOCH.checked_add(Duration::from_secs(header.mtime()?));
            let file = NewFile::create(parent, mode)?;
            let length = entry.size();
            if io::copy(entry, &mut &file.file)? != length {
                bail!("the archive of the task is incomplete");
            }
            if let Some(changed) = changed {
                file.file.set_modified(changed)?;
            }
            file.rename(path)?;
        }
        EntryType::Symlink => {
            let target =
                entry.link_name()?.context("the archive contains a symbolic link without a target")?;
            remove_file(path)?;
            symlink(target, path)?;
        }
        EntryType::Link => {
            let target = entry.link_name()?.context("the archive contains a hard link without a target")?;
            let target = local_path(place, &target)?;
            create_folders(&place.folder, target.parent().unwrap_or(&place.folder))?;
            if target != path {
                remove_file(path)?;
                fs::hard_link(target, path)?;
            }
            return Ok(());
        }
        _ => {
            note(&format!("{path:?} was skipped, because it is not a file"));
            return Ok(());
        }
    }
    if let Some((user, group)) = owner {
        lchown(path, Some(user), Some(group))
            .context("cannot set the owner. Omit --archive, or run as root")?;
    }
    Ok(())
}

/// Creates the missing directories between `folder` and `path`. Every existing part must be a real directory, because a
/// symbolic link from an earlier entry could lead out of the target.
fn create_folders(folder: &Path, path: &Path) -> anyhow::Result<()> {
    let inside = path.strip_prefix(folder).context("the path is outside of the target")?;
    let mut path = folder.to_owned();
    for part in inside.components() {
        path.push(part);
        match fs::symlink_metadata(&path) {
            Ok(found) if found.is_dir() => {}
            Ok(_) => bail!("{path:?} is not a directory"),
            Err(error) if error.kind() == ErrorKind::NotFound => fs::create_dir(&path)?,
            Err(error) => return Err(error.into()),
        }
    }
    Ok(())
}

fn remove_file(path: &Path) -> io::Result<()> {
    match fs::remove_file(path) {
        Err(error) if error.kind() != ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

/// Temporary file, which is removed on drop unless it was renamed to its final name.
struct NewFile {
    file: File,
    path: Option<PathBuf>,
}

impl NewFile {
    fn create(folder: &Path, mode: u32) -> io::Result<Self> {
        let path = folder.join(format!(".swarm-cp-{}", std::process::id()));
        remove_file(&path)?;
        let file = OpenOptions::new().write(true).create_new(true).mode(mode).open(&path)?;
        Ok(Self { file, path: Some(path) })
    }

    fn rename(mut self, path: &Path) -> io::Result<()> {
        if let Some(temporary) = &self.path {
            fs::rename(temporary, path)?;
            self.path = None;
        }
        Ok(())
    }
}

impl Drop for NewFile {
    fn drop(&mut self) {
        if let Some(path) = &self.path {
            let _ = fs::remove_file(path); // the error of the copy itself is already reported
        }
    }
}

/// Reader that limits how many bytes of the archive belong to the header of one entry. The `tar` library would
/// otherwise load names of any length into memory.
struct HeaderLimit<R> {
    archive: R,
    allowance: Rc<Cell<u64>>,
}

impl<R: Read> Read for HeaderLimit<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let length = self.archive.read(buffer)?;
        let Some(left) = self.allowance.get().checked_sub(length as u64) else {
            return Err(io::Error::other("the header of an entry is too large"));
        };
        self.allowance.set(left);
        Ok(length)
    }
}

#[cfg(test)]
mod tests {
    use tar::{Builder, Header};

    use super::*;

    /// Returns an archive with these entries: type, path, and the content of a file or the target of a link. Writes the
    /// paths directly to the headers, because the `tar` library refuses to create unsafe paths.
    fn archive(entries: &[(EntryType, &str, &str)]) -> Vec<u8> {
        let mut archive = Builder::new(Vec::new());
        for (kind, path, content) in entries {
            let mut header = Header::new_gnu();
            header.as_old_mut().name[..path.len()].copy_from_slice(path.as_bytes());
            header.set_entry_type(*kind);
            header.set_mode(0o4755);
            header.set_mtime(1);
            let is_file = *kind == EntryType::Regular;
            if !is_file {
                header.as_old_mut().linkname[..content.len()].copy_from_slice(content.as_bytes());
            }
            header.set_size(if is_file { content.len() as u64 } else { 0 });
            header.set_cksum();
            archive.append(&header, if is_file { content.as_bytes() } else { b"" }).expect("write to memory");
        }
        archive.into_inner().expect("write to memory")
    }

    /// Returns the content of a file, or `None` if it does not exist.
    fn read(folder: &Path, path: &str) -> Option<String> {
        fs::read_to_string(folder.join(path)).ok()
    }

    #[test]
    fn archive_is_written_under_the_name_of_the_copy() {
        let folder = tempfile::tempdir().expect("temporary folder");
        let folder = folder.path();
        let entries = [
            (EntryType::Directory, "src", ""),
            (EntryType::Regular, "src/a", "1"),
            (EntryType::Regular, "src/sub/b", "2"),
            (EntryType::Symlink, "src/link", "sub/b"),
            (EntryType::Link, "src/same", "src/a"),
        ];
        let place = CopyPlace { folder: folder.into(), name: Some("copy".into()) };
        extract(archive(&entries).as_slice(), &place, false).expect("valid archive");
        for (path, expected) in [("a", "1"), ("sub/b", "2"), ("link", "2"), ("same", "1")] {
            assert_eq!(read(&folder.join("copy"), path).as_deref(), Some(expected), "{path}");
        }
        let mode = fs::metadata(folder.join("copy/a")).expect("the file exists").permissions().mode();
        assert_eq!(mode & 0o7000, 0, "no setuid");

        let place = CopyPlace { folder: folder.into(), name: None };
        let entries = [(EntryType::Directory, "./", ""), (EntryType::Regular, "./a", "3")];
        extract(archive(&entries).as_slice(), &place, false).expect("valid archive");
        assert_eq!(read(folder, "a").as_deref(), Some("3"));
    }

    #[test]
    fn no_entry_is_written_outside_of_the_target() {
        use EntryType::{Directory, Link, Regular, Symlink};
        let folder = tempfile::tempdir().expect("temporary folder");
        let folder = folder.path();
        let (target, outside) = (folder.join("target"), folder.join("outside"));
        fs::create_dir(&target).expect("create a folder");
        fs::create_dir(&outside).expect("create a folder");
        fs::write(outside.join("old"), "old").expect("write a file");
        let place = CopyPlace { folder: target.clone(), name: Some("s".into()) };
        let away = outside.to_str().expect("text");
        let file = format!("{away}/old");
        #[rustfmt::skip]
        let cases: [&[(EntryType, &str, &str)]; 7] = [
            &[(Regular, "s/../../outside/new", "x")],
            &[(Symlink, "s/l", away), (Regular, "s/l/new", "x")],
            &[(Symlink, "s/l", away), (Directory, "s/l/new", "")],
            &[(Symlink, "s/l", away), (Symlink, "s/l/new", "/")],
            &[(Symlink, "s", away), (Regular, "s/new", "x")],
            &[(Link, "s/h", "s/../../outside/old")],
            &[(Symlink, "s/l", away), (Link, "s/h", "s/l/old")],
        ];
        for entries in cases {
            let _ = fs::remove_dir_all(target.join("s"));
            let _ = fs::remove_file(target.join("s"));
            let error = extract(archive(entries).as_slice(), &place, false);
            assert!(error.is_err(), "{entries:?}");
            assert_eq!(fs::read_dir(&outside).expect("list the folder").count(), 1, "{entries:?}");
        }
        let _ = fs::remove_file(target.join("s"));
        // These entries are valid: an absolute path is written below the target, and a file replaces a link with the
        // same name.
        let entries = [(Regular, file.as_str(), "x"), (Symlink, "s/f", &file), (Regular, "s/f", "y")];
        extract(archive(&entries).as_slice(), &place, false).expect("valid archive");
        assert_eq!(
            (read(&outside, "old").as_deref(), read(&target, "s/f").as_deref()),
            (Some("old"), Some("y"))
        );
    }

    #[test]
    fn failed_copy_leaves_the_existing_file_unchanged() {
        let folder = tempfile::tempdir().expect("temporary folder");
        let folder = folder.path();
        fs::write(folder.join("a"), "old").expect("write a file");
        let complete = archive(&[(EntryType::Regular, "a", &"x".repeat(2000))]);
        let place = CopyPlace { folder: folder.into(), name: Some("a".into()) };
        extract(&complete[..1500], &place, false).expect_err("the archive is incomplete");
        assert_eq!(read(folder, "a").as_deref(), Some("old"));
        assert_eq!(fs::read_dir(folder).expect("list the folder").count(), 1, "no incomplete file remains");
    }

    #[test]
    fn sparse_files_are_rejected() {
        let folder = tempfile::tempdir().expect("temporary folder");
        let place = CopyPlace { folder: folder.path().into(), name: None };
        for path in ["a", "./a"] {
            let mut header = Header::new_gnu();
            header.as_old_mut().name[..path.len()].copy_from_slice(path.as_bytes());
            header.set_entry_type(EntryType::GNUSparse);
            header.set_mode(0o644);
            header.set_size(0);
            let sparse = header.as_gnu_mut().expect("a GNU header");
            sparse.set_real_size(1 << 20);
            sparse.sparse[0].set_offset(1 << 20);
            sparse.sparse[0].set_length(0);
            header.set_cksum();
            let mut archive = Builder::new(Vec::new());
            archive.append(&header, io::empty()).expect("write to memory");
            let archive = archive.into_inner().expect("write to memory");
            let error = extract(archive.as_slice(), &place, false).expect_err("the file is sparse");
            assert!(format!("{error:#}").contains("sparse file"), "{error:#}");
        }
    }

    #[test]
    fn long_names_do_not_fill_the_memory() {
        let length = usize::try_from(COPY_HEADER_BYTES_MAX).expect("small limit") + 1;
        let mut header = Header::new_gnu();
        header.set_entry_type(EntryType::GNULongName);
        header.set_size(length as u64);
        header.set_cksum();
        let mut archive = Builder::new(Vec::new());
        archive.append(&header, vec![b'a'; length].as_slice()).expect("write to memory");
        let archive = archive.into_inner().expect("write to memory");
        let place = CopyPlace { folder: "/nonexistent".into(), name: None };
        let error = extract(archive.as_slice(), &place, false).expect_err("the name is too long");
        assert!(format!("{error:#}").contains("too large"), "{error:#}");
    }
}
