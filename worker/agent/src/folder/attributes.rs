//! Reads and sets the owner, the mode, the times and the extended attributes of a file.

use std::ffi::OsStr;
use std::fs::{self, Metadata, Permissions};
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::Path;

use model::wire::volumes::{ExtendedAttribute, FileAttributes};
use rustix::fs::{AtFlags, CWD, Timespec, Timestamps, XattrFlags};
use rustix::io::Errno;

use super::handle::FileHandle;
use super::stamp::STAMP_ATTRIBUTE;

/// Linux's limit for one extended attribute, and for the list of their names.
const EXTENDED_BYTES_MAX: usize = 64 << 10;
/// Extended attribute with a file's SELinux label. It is specific to a machine, which sets it for each new file.
const SELINUX_LABEL: &[u8] = b"security.selinux";

pub fn read(file: &FileHandle, metadata: &Metadata) -> io::Result<FileAttributes> {
    let path = file.path();
    let mut extended = Vec::new();
    for name in extended_names(&path)? {
        let mut value = vec![0; EXTENDED_BYTES_MAX];
        match rustix::fs::getxattr(&path, OsStr::from_bytes(&name), &mut value[..]) {
            Ok(length) => extended.push(ExtendedAttribute { name, value: value[..length].to_vec() }),
            Err(Errno::NODATA) => {} // the attribute was removed meanwhile
            Err(error) => return Err(error.into()),
        }
    }
    Ok(FileAttributes {
        mode: metadata.mode(),
        user: metadata.uid(),
        group: metadata.gid(),
        modified: (metadata.mtime(), metadata.mtime_nsec() as u32),
        accessed: (metadata.atime(), metadata.atime_nsec() as u32),
        extended,
    })
}

/// Sets all attributes, and removes other extended attributes, such as ACLs that the file has inherited.
pub fn apply(file: &FileHandle, attributes: &FileAttributes) -> io::Result<()> {
    let path = file.path();
    // The owner comes first, because a change of the owner clears the capabilities and the setuid bit.
    std::os::unix::fs::chown(&path, Some(attributes.user), Some(attributes.group))?;
    for name in extended_names(&path)? {
        if !attributes.extended.iter().any(|wanted| wanted.name == name) {
            rustix::fs::removexattr(&path, OsStr::from_bytes(&name))?;
        }
    }
    for ExtendedAttribute { name, value } in &attributes.extended {
        rustix::fs::setxattr(&path, OsStr::from_bytes(name), value, XattrFlags::empty())?;
    }
    if !file.metadata()?.is_symlink() {
        fs::set_permissions(&path, Permissions::from_mode(attributes.mode & 0o7777))?;
    }
    let time = |(seconds, nanoseconds): (i64, u32)| Timespec { tv_sec: seconds, tv_nsec: nanoseconds.into() };
    let times =
        Timestamps { last_access: time(attributes.accessed), last_modification: time(attributes.modified) };
    Ok(rustix::fs::utimensat(CWD, &path, &times, AtFlags::empty())?)
}

fn extended_names(path: &Path) -> io::Result<Vec<Vec<u8>>> {
    // Most files have no extended attributes, and need no buffer.
    if matches!(rustix::fs::listxattr(path, &mut [0_u8; 0][..]), Ok(0) | Err(Errno::NOTSUP)) {
        return Ok(Vec::new());
    }
    let mut list = vec![0_u8; EXTENDED_BYTES_MAX];
    let length = rustix::fs::listxattr(path, &mut list[..])?;
    let names = list[..length].split(|byte| *byte == 0);
    // A stamp describes one copy, so it is not copied with the content.
    let skipped = [b"", SELINUX_LABEL, STAMP_ATTRIBUTE.as_bytes()];
    Ok(names.filter(|name| !skipped.contains(name)).map(<[u8]>::to_vec).collect())
}
