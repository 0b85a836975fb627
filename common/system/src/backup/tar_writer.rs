//! Writes the archive in a backup of files, in the format pax with GNU's fields for extended attributes and holes.
//!
//! The archive has one top folder for each volume, and each folder is directly followed by its entries. The crate `tar` only
//! encodes the headers, because it cannot combine holes with the fields of pax, and reads these fields without a limit.

use std::io::{self, Read, Write};
use std::ops::Range;

use model::wire::volumes::FileAttributes;
use tar::{EntryType, Header};

use super::volume_file::invalid;

pub(super) const TAR_BLOCK_BYTES: u64 = 512;
/// Maximum size of the pax fields of one entry. A larger entry is an error.
pub(super) const FIELDS_BYTES_MAX: u64 = 1 << 20;
pub(super) const ATTRIBUTE_PREFIX: &[u8] = b"SCHILY.xattr.";
pub(super) const NANOSECONDS_PER_SECOND: i128 = 1_000_000_000;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TarEntry {
    /// Starts with the name of the volume, and has no slash at its end.
    pub path: Vec<u8>,
    pub kind: TarEntryKind,
    /// The archive only stores the permissions in the mode.
    pub attributes: FileAttributes,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TarEntryKind {
    Folder,
    /// The content of the entry consists of these parts of the file, in ascending order. The rest are holes.
    File {
        size: u64,
        parts: Vec<Range<u64>>,
    },
    /// A further name of the file with this path.
    HardLink(Vec<u8>),
    SymbolicLink(Vec<u8>),
    Pipe,
    CharacterDevice {
        major: u32,
        minor: u32,
    },
    BlockDevice {
        major: u32,
        minor: u32,
    },
}

/// Writes an entry. `content` must write exactly the parts of a file, and nothing for other kinds.
pub fn write_entry(
    output: &mut dyn Write,
    entry: &TarEntry,
    content: impl FnOnce(&mut dyn Write) -> io::Result<()>,
) -> io::Result<()> {
    let fields = fields(entry);
    if fields.len() as u64 > FIELDS_BYTES_MAX {
        return Err(invalid("the extended attributes of a file are too large"));
    }
    let mut extension = Header::new_ustar();
    extension.set_path("PaxHeader")?;
    extension.set_entry_type(EntryType::XHeader);
    extension.set_size(fields.len() as u64);
    extension.set_cksum();
    output.write_all(extension.as_bytes())?;
    output.write_all(&fields)?;
    write_zeros(output, padding(fields.len() as u64))?;

    output.write_all(header(entry)?.as_bytes())?;
    content(output)?;
    write_zeros(output, padding(entry.content_bytes()))
}

pub fn write_end(output: &mut dyn Write) -> io::Result<()> {
    write_zeros(output, 2 * TAR_BLOCK_BYTES)
}

pub fn write_zeros(output: &mut dyn Write, length: u64) -> io::Result<()> {
    io::copy(&mut io::repeat(0).take(length), output).map(drop)
}

/// Returns the number of bytes that fill the last block.
pub(super) fn padding(length: u64) -> u64 {
    (TAR_BLOCK_BYTES - length % TAR_BLOCK_BYTES) % TAR_BLOCK_BYTES
}

impl TarEntry {
    pub(super) fn content_bytes(&self) -> u64 {
        let TarEntryKind::File { parts, .. } = &self.kind else { return 0 };
        parts.iter().map(|part| part.end - part.start).sum()
    }
}

/// Returns the classic header. The fields replace its path and its numbers, which have limits.
fn header(entry: &TarEntry) -> io::Result<Header> {
    let mut header = Header::new_ustar();
    let name = &mut header.as_old_mut().name;
    let length = name.len().min(entry.path.len());
    name[..length].copy_from_slice(&entry.path[..length]);
    header.set_mode(entry.attributes.mode & 0o7777);
    header.set_uid(entry.attributes.user.into());
    header.set_gid(entry.attributes.group.into());
    header.set_size(entry.content_bytes());
    header.set_entry_type(match entry.kind {
        TarEntryKind::Folder => EntryType::Directory,
        TarEntryKind::File { .. } => EntryType::Regular,
        TarEntryKind::HardLink(_) => EntryType::Link,
        TarEntryKind::SymbolicLink(_) => EntryType::Symlink,
        TarEntryKind::Pipe => EntryType::Fifo,
        TarEntryKind::CharacterDevice { .. } => EntryType::Char,
        TarEntryKind::BlockDevice { .. } => EntryType::Block,
    });
    if let TarEntryKind::CharacterDevice { major, minor } | TarEntryKind::BlockDevice { major, minor } =
        entry.kind
    {
        header.set_device_major(major)?;
        header.set_device_minor(minor)?;
    }
    header.set_cksum();
    Ok(header)
}

fn fields(entry: &TarEntry) -> Vec<u8> {
    let mut fields = Vec::new();
    let mut add = |key: &str, value: &[u8]| fields.extend(field(key.as_bytes(), value));
    match &entry.kind {
        TarEntryKind::File { size, parts } if entry.content_bytes() < *size => {
            // GNU tar only restores a hole at the end of a file if the list of parts ends with an empty part.
            let end = *size..*size;
            let map: Vec<_> = parts
                .iter()
                .chain([&end])
                .map(|part| format!("{},{}", part.start, part.end - part.start))
                .collect();
            // A program that ignores the holes must not write the wrong content under the real name.
            add("path", &[&entry.path[..], b".without-holes"].concat());
            add("GNU.sparse.name", &entry.path);
            add("GNU.sparse.size", size.to_string().as_bytes());
            add("GNU.sparse.numblocks", map.len().to_string().as_bytes());
            add("GNU.sparse.map", map.join(",").as_bytes());
        }
        TarEntryKind::HardLink(target) | TarEntryKind::SymbolicLink(target) => {
            add("path", &entry.path);
            add("linkpath", target);
        }
        TarEntryKind::Folder
        | TarEntryKind::File { .. }
        | TarEntryKind::Pipe
        | TarEntryKind::CharacterDevice { .. }
        | TarEntryKind::BlockDevice { .. } => add("path", &entry.path),
    }
    let attributes = &entry.attributes;
    add("size", entry.content_bytes().to_string().as_bytes());
    add("uid", attributes.user.to_string().as_bytes());
    add("gid", attributes.group.to_string().as_bytes());
    add("mtime", time(attributes.modified).as_bytes());
    add("atime", time(attributes.accessed).as_bytes());
    for attribute in &attributes.extended {
        fields.extend(field(&attribute_key(&attribute.name), &attribute.value));
    }
    fields
}

/// Returns `LENGTH KEY=VALUE` and a line break. The length includes its own digits.
fn field(key: &[u8], value: &[u8]) -> Vec<u8> {
    let rest = [b" ", key, b"=", value, b"\n"].concat();
    let with_digits_of = |length: usize| rest.len() + length.to_string().len();
    [with_digits_of(with_digits_of(rest.len())).to_string().as_bytes(), &rest].concat()
}

fn attribute_key(name: &[u8]) -> Vec<u8> {
    let mut key = ATTRIBUTE_PREFIX.to_vec();
    for byte in name {
        match byte {
            b'%' => key.extend(b"%25"),
            b'=' => key.extend(b"%3D"),
            other => key.push(*other),
        }
    }
    key
}

fn time((seconds, nanoseconds): (i64, u32)) -> String {
    let total = i128::from(seconds) * NANOSECONDS_PER_SECOND + i128::from(nanoseconds);
    let sign = if total < 0 { "-" } else { "" };
    format!("{sign}{}.{:09}", total.abs() / NANOSECONDS_PER_SECOND, total.abs() % NANOSECONDS_PER_SECOND)
}
