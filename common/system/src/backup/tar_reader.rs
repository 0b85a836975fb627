//! Reads the archives that `tar_writer` writes, with limited memory.
//!
//! Everyone with the public key can create a backup, so the entries are not trusted. The caller must check their paths.

use std::collections::BTreeMap;
use std::io::{self, Read, Take};
use std::ops::Range;
use std::str::FromStr;

use model::wire::volumes::{ExtendedAttribute, FileAttributes};
use percent_encoding::percent_decode;
use tar::{EntryType, Header};

use super::tar_writer::{
    ATTRIBUTE_PREFIX, FIELDS_BYTES_MAX, NANOSECONDS_PER_SECOND, TarEntry, TarEntryKind, padding,
};
use super::volume_file::invalid;

pub struct TarReader<R> {
    /// The archive, limited so that reading stops at the end of the current entry's content.
    input: Take<R>,
    padding: u64,
}

struct PaxFields<'a>(BTreeMap<&'a [u8], &'a [u8]>);

impl<R: Read> TarReader<R> {
    pub fn new(input: R) -> Self {
        Self { input: input.take(0), padding: 0 }
    }

    /// Skips the rest of the current entry, and returns the next one. Returns `None` after it has read all of the input.
    pub fn next_entry(&mut self) -> io::Result<Option<TarEntry>> {
        io::copy(&mut self.input, &mut io::sink())?;
        let input = self.input.get_mut();
        read_bytes(input, self.padding)?;
        let extension = read_header(input)?;
        if extension.as_bytes().iter().all(|byte| *byte == 0) {
            // Only the end of the input proves that the backup is complete.
            io::copy(input, &mut io::sink())?;
            return Ok(None);
        }
        let length = extension.entry_size()?;
        if extension.entry_type() != EntryType::XHeader || length > FIELDS_BYTES_MAX {
            return Err(malformed());
        }
        let fields = read_bytes(input, length)?;
        read_bytes(input, padding(length))?;
        let header = read_header(input)?;
        let entry =
            PaxFields::parse(&fields).and_then(|fields| fields.entry(&header)).ok_or_else(malformed)?;
        self.input.set_limit(entry.content_bytes());
        self.padding = padding(entry.content_bytes());
        Ok(Some(entry))
    }

    /// Returns the next bytes of the content of the current entry.
    pub fn content(&mut self, length: u64) -> io::Result<Vec<u8>> {
        read_bytes(&mut self.input, length)
    }
}

impl<'a> PaxFields<'a> {
    fn parse(mut bytes: &'a [u8]) -> Option<Self> {
        let mut fields = BTreeMap::new();
        while !bytes.is_empty() {
            let (digits, _) = split_once(bytes, b' ')?;
            let (field, rest) = bytes.split_at_checked(number(digits)?)?;
            let (key, value) = split_once(field.get(digits.len() + 1..)?.strip_suffix(b"\n")?, b'=')?;
            fields.insert(key, value);
            bytes = rest;
        }
        Some(Self(fields))
    }

    fn get(&self, key: &str) -> Option<&'a [u8]> {
        self.0.get(key.as_bytes()).copied()
    }

    fn entry(&self, header: &Header) -> Option<TarEntry> {
        let major = || header.device_major().ok()?;
        let minor = || header.device_minor().ok()?;
        let kind = match header.entry_type() {
            EntryType::Directory => TarEntryKind::Folder,
            EntryType::Regular => self.file()?,
            EntryType::Link => TarEntryKind::HardLink(self.get("linkpath")?.into()),
            EntryType::Symlink => TarEntryKind::SymbolicLink(self.get("linkpath")?.into()),
            EntryType::Fifo => TarEntryKind::Pipe,
            EntryType::Char => TarEntryKind::CharacterDevice { major: major()?, minor: minor()? },
            EntryType::Block => TarEntryKind::BlockDevice { major: major()?, minor: minor()? },
            _ => return None,
        };
        let extended = self.0.iter().filter_map(|(key, value)| {
            let name = percent_decode(key.strip_prefix(ATTRIBUTE_PREFIX)?).collect();
            Some(ExtendedAttribute { name, value: value.to_vec() })
        });
        let attributes = FileAttributes {
            mode: header.mode().ok()? & 0o7777,
            user: number(self.get("uid")?)?,
            group: number(self.get("gid")?)?,
            modified: time(self.get("mtime")?)?,
            accessed: time(self.get("atime")?)?,
            extended: extended.collect(),
        };
        let path = self.get("GNU.sparse.name").or(self.get("path"))?;
        let entry = TarEntry { path: path.into(), kind, attributes };
        (entry.content_bytes() == number::<u64>(self.get("size")?)?).then_some(entry)
    }

    fn file(&self) -> Option<TarEntryKind> {
        let Some(map) = self.get("GNU.sparse.map") else {
            let size = number(self.get("size")?)?;
            return Some(TarEntryKind::File { size, parts: vec![Range { start: 0, end: size }] });
        };
        let size = number(self.get("GNU.sparse.size")?)?;
        let mut numbers = map.split(|byte| *byte == b',').map(number::<u64>);
        let mut parts: Vec<Range<u64>> = Vec::new();
        while let Some(start) = numbers.next() {
            let part = start?..start?.checked_add(numbers.next()??)?;
            if part.end > size || parts.last().is_some_and(|last| last.end > part.start) {
                return None;
            }
            parts.push(part);
        }
        Some(TarEntryKind::File { size, parts })
    }
}

fn read_header(input: &mut impl Read) -> io::Result<Header> {
    let mut header = Header::new_old();
    input.read_exact(header.as_mut_bytes())?;
    Ok(header)
}

fn read_bytes(input: &mut impl Read, length: u64) -> io::Result<Vec<u8>> {
    let mut bytes = vec![0; length as usize];
    input.read_exact(&mut bytes)?;
    Ok(bytes)
}

fn split_once(bytes: &[u8], separator: u8) -> Option<(&[u8], &[u8])> {
    let position = bytes.iter().position(|byte| *byte == separator)?;
    Some((&bytes[..position], &bytes[position + 1..]))
}

fn number<T: FromStr>(digits: &[u8]) -> Option<T> {
    str::from_utf8(digits).ok()?.parse().ok()
}

/// Parses seconds with exactly nine decimal places.
fn time(text: &[u8]) -> Option<(i64, u32)> {
    let (seconds, fraction) = split_once(text, b'.').filter(|(_, fraction)| fraction.len() == 9)?;
    let total: i128 = number(&[seconds, fraction].concat())?;
    let seconds = total.div_euclid(NANOSECONDS_PER_SECOND).try_into().ok()?;
    Some((seconds, total.rem_euclid(NANOSECONDS_PER_SECOND) as u32))
}

fn malformed() -> io::Error {
    invalid("the archive in the backup is malformed")
}
