//! Reads and writes the headers of tar archives.
//!
//! Only supports what the archives of images contain: files, folders and symbolic links with short names. The content
//! of an entry is not interpreted. The archive can come from another node, so invalid headers are errors.

use model::limits::TAR_EXTENSION_BYTES_MAX;
use tokio::io::{AsyncRead, AsyncReadExt};

/// Maximum size of a file in a tar archive.
const TAR_ENTRY_BYTES_MAX: u64 = 1 << 42;

/// Headers and contents are padded to a multiple of this size.
pub const BLOCK_BYTES: usize = 512;
pub type TarBlock = [u8; BLOCK_BYTES];

/// Marks the end of an archive: two blocks of zeros.
pub const TAR_END: [u8; 2 * BLOCK_BYTES] = [0; 2 * BLOCK_BYTES];

/// Byte range of the name in a tar header. The following constants are the positions of the other fields.
const NAME: std::ops::Range<usize> = 0..100;
const MODE: std::ops::Range<usize> = 100..108;
const SIZE: std::ops::Range<usize> = 124..136;
const CHECKSUM: std::ops::Range<usize> = 148..156;
/// Position of the byte that contains the kind of the entry.
pub const KIND: usize = 156;
const TARGET: std::ops::Range<usize> = 157..257;
const MAGIC: std::ops::Range<usize> = 257..265;
const PREFIX: std::ops::Range<usize> = 345..500;

/// Smallest size that does not fit into the 11 octal digits of the size field.
const OCTAL_MAX: u64 = 1 << 33;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TarEntry {
    pub path: String,
    pub kind: TarEntryKind,
    /// Size of the content, without padding.
    pub size: u64,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TarEntryKind {
    RegularFile,
    Folder,
    Link {
        target: String,
    },
    /// Hard links, devices and everything else. No archive of an image contains them.
    Other,
}

/// Why an archive was not copied completely.
#[derive(Debug, thiserror::Error)]
pub enum ArchiveError {
    /// The stream to or from the other node broke, or the engine closed its connection.
    #[error("the transfer was interrupted")]
    Interrupted(#[from] std::io::Error),
    #[error("the transfer made no progress within {0:?}")]
    Stalled(std::time::Duration),
    #[error("the transfer took longer than {0:?}")]
    Slow(std::time::Duration),
    #[error("the archive is invalid: {0}")]
    Invalid(String),
}

impl ArchiveError {
    pub fn invalid(reason: &str) -> Self {
        ArchiveError::Invalid(reason.into())
    }
}

/// Fields that a separate header in front of an entry replaces, because they do not fit into the header of the entry.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct ReplacedFields {
    path: Option<String>,
    target: Option<String>,
    pub size: Option<u64>,
}

/// Reads the header of the next entry. Returns `None` at the end of the archive. The caller must have read the content
/// of the previous entry and its padding.
pub async fn read_entry(input: &mut (impl AsyncRead + Unpin)) -> Result<Option<TarEntry>, ArchiveError> {
    let mut replaced = ReplacedFields::default();
    loop {
        let mut block = [0; BLOCK_BYTES];
        input.read_exact(&mut block).await?;
        if block.iter().all(|byte| *byte == 0) {
            return Ok(None);
        }
        let entry = parse_header(&block).ok_or_else(|| ArchiveError::invalid("a tar header is damaged"))?;
        match block[KIND] {
            b'x' => replaced.add_records(&read_small(input, entry.size).await?),
            b'g' => drop(read_small(input, entry.size).await?), // global headers, which only contain comments
            b'L' => replaced.path = Some(text(&read_small(input, entry.size).await?)),
            b'K' => replaced.target = Some(text(&read_small(input, entry.size).await?)),
            _ => {
                let entry = replaced.apply(entry);
                if entry.size > TAR_ENTRY_BYTES_MAX {
                    return Err(ArchiveError::invalid("a file is too large"));
                }
                // Reject folders and links with content. The engine ignores their size, and would read the content as
                // further entries.
                if entry.size > 0 && matches!(entry.kind, TarEntryKind::Folder | TarEntryKind::Link { .. }) {
                    return Err(ArchiveError::invalid("a folder or link has content"));
                }
                return Ok(Some(entry));
            }
        }
    }
}

/// Reads the content of an entry and its padding. Returns an error if the content is larger than
/// `TAR_EXTENSION_BYTES_MAX`.
async fn read_small(input: &mut (impl AsyncRead + Unpin), size: u64) -> Result<Vec<u8>, ArchiveError> {
    if size > TAR_EXTENSION_BYTES_MAX {
        return Err(ArchiveError::invalid("a tar header is too long"));
    }
    let size = size as usize;
    let mut content = vec![0; size.next_multiple_of(BLOCK_BYTES)];
    input.read_exact(&mut content).await?;
    content.truncate(size);
    Ok(content)
}

/// Parses the header of an entry. Returns `None` if its checksum or its size is invalid.
pub fn parse_header(block: &TarBlock) -> Option<TarEntry> {
    if number(&block[CHECKSUM])? != checksum(block) {
        return None;
    }
    let mut path = text(&block[NAME]);
    if block[MAGIC].starts_with(b"ustar\0") && block[PREFIX.start] != 0 {
        path = format!("{}/{path}", text(&block[PREFIX]));
    }
    let kind = match block[KIND] {
        b'0' | 0 => TarEntryKind::RegularFile,
        b'2' => TarEntryKind::Link { target: text(&block[TARGET]) },
        b'5' => TarEntryKind::Folder,
        _ => TarEntryKind::Other,
    };
    Some(TarEntry { path, kind, size: number(&block[SIZE])? })
}

/// Creates the header of an entry. Returns `None` if the name or the target is too long, or the kind of the entry is
/// `Other`.
pub fn header(entry: &TarEntry) -> Option<TarBlock> {
    let mut block = [0; BLOCK_BYTES];
    let (kind, mode, target) = match &entry.kind {
        TarEntryKind::RegularFile => (b'0', b"0000644\0", ""),
        TarEntryKind::Folder => (b'5', b"0000755\0", ""),
        TarEntryKind::Link { target } => (b'2', b"0000777\0", target.as_str()),
        TarEntryKind::Other => return None,
    };
    if entry.path.len() > NAME.len() || target.len() > TARGET.len() {
        return None;
    }
    block[..entry.path.len()].copy_from_slice(entry.path.as_bytes());
    block[TARGET.start..TARGET.start + target.len()].copy_from_slice(target.as_bytes());
    block[MODE].copy_from_slice(mode);
    block[KIND] = kind;
    block[MAGIC].copy_from_slice(b"ustar\x0000");
    if entry.size < OCTAL_MAX {
        block[SIZE].copy_from_slice(format!("{:011o}\0", entry.size).as_bytes());
    } else {
        // Store the size as a binary number, which the first bit marks.
        block[SIZE.start] = 0x80;
        block[SIZE.end - 8..SIZE.end].copy_from_slice(&entry.size.to_be_bytes());
    }
    let sum = format!("{:06o}\0 ", checksum(&block));
    block[CHECKSUM].copy_from_slice(sum.as_bytes());
    Some(block)
}

/// Returns the checksum of a header: the sum of all its bytes, where the bytes of the checksum field count as spaces.
fn checksum(block: &TarBlock) -> u64 {
    let byte = |(index, byte): (usize, &u8)| if CHECKSUM.contains(&index) { b' ' } else { *byte };
    block.iter().enumerate().map(|each| u64::from(byte(each))).sum()
}

/// Parses a number: octal digits, or a binary number that is marked by the first bit.
fn number(field: &[u8]) -> Option<u64> {
    if field[0] == 0x80 {
        let (high, low) = field[1..].split_last_chunk::<8>()?;
        return high.iter().all(|byte| *byte == 0).then_some(u64::from_be_bytes(*low));
    }
    let digits = std::str::from_utf8(field).ok()?.trim_matches([' ', '\0']);
    if digits.is_empty() { Some(0) } else { u64::from_str_radix(digits, 8).ok() }
}

/// Returns the number of zero bytes that fill the last block after a content of this size.
pub fn padding(size: u64) -> u64 {
    (BLOCK_BYTES as u64 - size % BLOCK_BYTES as u64) % BLOCK_BYTES as u64
}

/// Returns the text up to the first zero byte.
fn text(field: &[u8]) -> String {
    let end = field.iter().position(|byte| *byte == 0).unwrap_or(field.len());
    String::from_utf8_lossy(&field[..end]).into_owned()
}

impl ReplacedFields {
    /// Stores the fields that PAX records (`LENGTH KEY=VALUE\n`) replace. Ignores unknown keys, and all records from
    /// the first invalid one.
    pub fn add_records(&mut self, mut records: &[u8]) {
        while let Some((record, rest)) = next_record(records) {
            let record = String::from_utf8_lossy(record);
            match record.split_once('=') {
                Some(("path", path)) => self.path = Some(path.into()),
                Some(("linkpath", target)) => self.target = Some(target.into()),
                Some(("size", size)) => self.size = size.parse().ok(),
                _ => {}
            }
            records = rest;
        }
    }

    fn apply(self, mut entry: TarEntry) -> TarEntry {
        entry.path = self.path.unwrap_or(entry.path);
        entry.size = self.size.unwrap_or(entry.size);
        if let (TarEntryKind::Link { target }, Some(replaced)) = (&mut entry.kind, self.target) {
            *target = replaced;
        }
        entry
    }
}

/// Returns the first record without its length and its line break, and the remaining records.
fn next_record(records: &[u8]) -> Option<(&[u8], &[u8])> {
    let space = records.iter().position(|byte| *byte == b' ')?;
    let length: usize = std::str::from_utf8(&records[..space]).ok()?.parse().ok()?;
    let record = records.get(space + 1..length)?.strip_suffix(b"\n")?;
    Some((record, &records[length..]))
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;
    use proptest::prelude::*;

    use super::*;

    fn file(path: &str, size: u64) -> TarEntry {
        TarEntry { path: path.into(), kind: TarEntryKind::RegularFile, size }
    }

    #[tokio::test]
    async fn headers_are_read_as_written() {
        let link = TarEntryKind::Link { target: "../b".into() };
        let entries = [
            file("manifest.json", 12),
            file("large", OCTAL_MAX - 1),
            file("larger", OCTAL_MAX),
            TarEntry { path: "blobs/".into(), kind: TarEntryKind::Folder, size: 0 },
            TarEntry { path: "a".into(), kind: link, size: 0 },
        ];
        for entry in entries {
            let block = header(&entry).unwrap();
            assert_eq!(read_entry(&mut &block[..]).await.unwrap(), Some(entry));
        }
        assert!(header(&file(&"x".repeat(101), 0)).is_none());
        assert_eq!(read_entry(&mut &TAR_END[..]).await.unwrap(), None);
    }

    #[tokio::test]
    async fn separate_headers_replace_fields() {
        let extended = |kind: u8, content: &str| {
            let mut block = header(&file("extension", content.len() as u64)).unwrap();
            block[KIND] = kind;
            let sum = format!("{:06o}\0 ", checksum(&block));
            block[CHECKSUM].copy_from_slice(sum.as_bytes());
            let mut bytes = [&block[..], content.as_bytes()].concat();
            bytes.resize(bytes.len().next_multiple_of(BLOCK_BYTES), 0);
            bytes.extend(header(&file("short", 1)).unwrap());
            bytes
        };
        let long = "long/".repeat(30);
        #[rustfmt::skip]
        let cases = [ // kind of the header, its content, expected entry
            (b'L', format!("{long}\0"), file(&long, 1)),
            (b'x', "13 path=other\n".into(), file("short", 1)), // the length is wrong
            (b'x', "14 path=other\n19 size=9000000000\n".into(), file("other", 9_000_000_000)),
            (b'x', "99999999999999999999 path=x\n".into(), file("short", 1)),
            (b'x', "0 path=x\n".into(), file("short", 1)),
            (b'g', "14 path=other\n".into(), file("short", 1)),
        ];
        for (kind, content, expected) in cases {
            assert_eq!(
                read_entry(&mut &extended(kind, &content)[..]).await.unwrap(),
                Some(expected),
                "{content}"
            );
        }
    }

    proptest! {
        #[test]
        fn invalid_headers_never_cause_a_panic(
            fields in proptest::collection::vec((0..BLOCK_BYTES, any::<u8>()), 0..20),
            content in proptest::collection::vec(any::<u8>(), 2 * BLOCK_BYTES),
        ) {
            let mut block = header(&file("name", 30)).unwrap();
            for (index, byte) in fields {
                block[index] = byte;
            }
            let sum = format!("{:06o}\0 ", checksum(&block));
            block[CHECKSUM].copy_from_slice(sum.as_bytes());
            let archive = [&block[..], &content].concat();
            let entry = read_entry(&mut &archive[..]).now_or_never().expect("the archive is in memory");
            prop_assert!(entry.ok().flatten().is_none_or(|entry| entry.size <= TAR_ENTRY_BYTES_MAX));
        }
    }

    #[tokio::test]
    async fn damaged_headers_are_errors() {
        let valid = header(&file("manifest.json", 12)).unwrap();
        for index in [0, SIZE.start, CHECKSUM.start, KIND] {
            let mut block = valid;
            block[index] ^= 1;
            assert!(read_entry(&mut &block[..]).await.is_err(), "byte {index}");
        }
        assert!(read_entry(&mut &valid[..511]).await.is_err(), "truncated");
        for kind in [TarEntryKind::Folder, TarEntryKind::Link { target: "../b".into() }] {
            let block = header(&TarEntry { path: "a".into(), kind, size: 512 }).unwrap();
            assert!(read_entry(&mut &block[..]).await.is_err(), "a folder or link with content");
        }
    }
}
