//! Measures what the files of an image archive contain without compression, while they are received.
//!
//! A small archive can unpack to many gigabytes. The receiver therefore limits the size of the files in the layers, and
//! calculates the digest of each layer, so that the engine never unpacks anything but the requested image.

use std::io::{self, Write};

use aws_lc_rs::digest::{Context, SHA256};
use flate2::write::MultiGzDecoder;
use model::limits::TAR_EXTENSION_BYTES_MAX;
use model::object::image::ImageDigest;
use system::tar::{ArchiveError, BLOCK_BYTES, KIND, ReplacedFields, TarBlock, padding, parse_header};

/// First byte of all data that is compressed with gzip.
const GZIP: u8 = 0x1f;

/// What the archive of an image can still contain.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SizeBudget {
    /// Size of the files in the layers.
    pub files: u64,
    /// Size of everything else: tar headers, the padding after files, and metadata.
    pub overhead: u64,
}

/// Calculates the size and the digest of one file of the archive. The file can be a layer, which is a tar archive with or
/// without compression, or a JSON document.
pub enum UnpackedFile {
    Plain(Box<TarMeter>),
    Gzip(Box<MultiGzDecoder<TarMeter>>),
}

impl UnpackedFile {
    pub fn new(first_byte: u8, budget: SizeBudget) -> Self {
        let meter = TarMeter {
            digest: Context::new(&SHA256),
            budget,
            part: TarPart::Start,
            block: Vec::new(),
            size: None,
        };
        match first_byte {
            GZIP => Self::Gzip(Box::new(MultiGzDecoder::new(meter))),
            _ => Self::Plain(Box::new(meter)),
        }
    }

    /// Adds a part of the file. Returns an error if the archive exceeds its budget.
    pub fn add(&mut self, bytes: &[u8]) -> Result<(), ArchiveError> {
        let added = match self {
            Self::Plain(meter) => meter.write_all(bytes),
            Self::Gzip(decoder) => decoder.write_all(bytes),
        };
        added.map_err(invalid)
    }

    /// Returns the digest of the file without compression, and the remaining budget.
    pub fn finish(self) -> Result<(ImageDigest, SizeBudget), ArchiveError> {
        let meter = match self {
            Self::Plain(meter) => *meter,
            Self::Gzip(decoder) => decoder.finish().map_err(invalid)?,
        };
        let digest = meter.digest.finish().as_ref().try_into().expect("SHA-256 returns 32 bytes");
        Ok((digest, meter.budget))
    }
}

fn invalid(error: io::Error) -> ArchiveError {
    ArchiveError::Invalid(error.to_string())
}

/// Subtracts `bytes` from a part of the budget.
pub fn spend(budget: &mut u64, bytes: u64) -> io::Result<()> {
    *budget =
        budget.checked_sub(bytes).ok_or_else(|| io::Error::other("it unpacks to more than the image"))?;
    Ok(())
}

/// Reads a tar archive in pieces of any size, and subtracts its content from the budget. The size of a file is subtracted
/// as soon as its header has arrived.
pub struct TarMeter {
    digest: Context,
    budget: SizeBudget,
    part: TarPart,
    /// The received bytes of the current `Header` or `Records`.
    block: Vec<u8>,
    /// Size of the next file, if a separate header contains it.
    size: Option<u64>,
}

/// The part of the archive that arrives next.
enum TarPart {
    /// The first byte, which shows whether the file is a JSON document.
    Start,
    Header,
    /// PAX records of this size, without padding.
    Records(usize),
    /// The given number of bytes of the archive, which were already subtracted from the size budget.
    Counted(u64),
    /// A JSON document instead of a tar archive.
    Document,
    /// Data that is neither a tar archive nor a JSON document.
    Unknown,
}

impl TarMeter {
    /// Handles `block`, which contains a complete header or complete records.
    fn end_block(&mut self) -> io::Result<TarPart> {
        let block = std::mem::take(&mut self.block);
        spend(&mut self.budget.overhead, block.len() as u64)?;
        if let TarPart::Records(size) = self.part {
            let mut fields = ReplacedFields::default();
            fields.add_records(&block[..size]);
            self.size = fields.size;
            return Ok(TarPart::Header);
        }
        let header: TarBlock = block.try_into().expect("a header has one block");
        if header.iter().all(|byte| *byte == 0) {
            return Ok(TarPart::Header); // the end of the archive, which can be followed by more zeros
        }
        let Some(entry) = parse_header(&header) else { return Ok(TarPart::Unknown) };
        let (size, is_file) = match header[KIND] {
            b'x' if (1..=TAR_EXTENSION_BYTES_MAX).contains(&entry.size) => {
                return Ok(TarPart::Records(entry.size as usize));
            }
            b'x' | b'g' | b'L' | b'K' => (entry.size, false),
            b'1'..=b'6' => (0, true), // links, devices and folders have no content
            _ => (self.size.unwrap_or(entry.size), true),
        };
        let padding = padding(size);
        if is_file {
            self.size = None;
            spend(&mut self.budget.files, size)?;
            spend(&mut self.budget.overhead, padding)?;
        } else {
            spend(&mut self.budget.overhead, size.saturating_add(padding))?;
        }
        Ok(TarPart::Counted(size + padding))
    }
}

impl Write for TarMeter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.digest.update(bytes);
        let mut rest = bytes;
        while !rest.is_empty() {
            let block_bytes = match &mut self.part {
                TarPart::Start => {
                    self.part = if rest[0] == b'{' { TarPart::Document } else { TarPart::Header };
                    continue;
                }
                TarPart::Counted(0) => {
                    self.part = TarPart::Header;
                    continue;
                }
                TarPart::Counted(left) => {
                    let counted = rest.len().min(usize::try_from(*left).unwrap_or(usize::MAX));
                    *left -= counted as u64;
                    rest = &rest[counted..];
                    continue;
                }
                TarPart::Document => {
                    spend(&mut self.budget.overhead, rest.len() as u64)?;
                    break;
                }
                TarPart::Unknown => {
                    spend(&mut self.budget.files, rest.len() as u64)?;
                    break;
                }
                TarPart::Header => BLOCK_BYTES,
                TarPart::Records(size) => size.next_multiple_of(BLOCK_BYTES),
            };
            let (part, after) = rest.split_at(rest.len().min(block_bytes - self.block.len()));
            self.block.extend_from_slice(part);
            rest = after;
            if self.block.len() == block_bytes {
                self.part = self.end_block()?;
            }
        }
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use system::tar::{TAR_END, TarEntry, TarEntryKind, header};

    use super::super::test_archive::{gzip, sha256};
    use super::*;

    const BUDGET: SizeBudget = SizeBudget { files: 10_000, overhead: 1 << 20 };

    /// Returns a layer with files of these sizes.
    fn layer(sizes: &[u64]) -> Vec<u8> {
        let mut bytes = Vec::new();
        for size in sizes {
            let file = TarEntry { path: "file".into(), kind: TarEntryKind::RegularFile, size: *size };
            bytes.extend(header(&file).unwrap());
            bytes.resize(bytes.len() + (size + padding(*size)) as usize, 7);
        }
        bytes.extend(TAR_END);
        bytes
    }

    /// Receives a file in pieces of this size.
    fn measure(file: &[u8], piece_bytes: usize) -> Result<(ImageDigest, SizeBudget), ArchiveError> {
        let mut unpacked = UnpackedFile::new(file[0], BUDGET);
        file.chunks(piece_bytes).try_for_each(|piece| unpacked.add(piece))?;
        unpacked.finish()
    }

    #[test]
    fn only_the_content_of_files_counts_towards_the_size_of_the_image() {
        let small_files = [1; 500];
        #[rustfmt::skip]
        let cases = [ // layer, size of its files if they are accepted
            (layer(&[]),                           Some(0)),
            (layer(&[10_000]),                     Some(10_000)),
            (layer(&[0, 9_000, 1_000]),            Some(10_000)),
            (layer(&small_files),                  Some(500)),
            (layer(&[10_001]),                     None),
            (layer(&[9_000, 1_001]),               None),
            (vec![b'x'; 9_000],                    Some(9_000 - BLOCK_BYTES as u64)), // not a tar archive
            (vec![b'x'; 11_000],                   None),
            (br#"{"schemaVersion":2}"#.repeat(1_000), Some(0)),
        ];
        for (layer, expected) in cases {
            let digest = sha256(&layer);
            for (file, piece_bytes) in [(&layer, 700), (&layer, 1 << 20), (&gzip(&layer), 13)] {
                let measured = measure(file, piece_bytes);
                let found = measured.as_ref().ok().map(|(_, budget)| BUDGET.files - budget.files);
                assert_eq!(found, expected, "{} bytes: {measured:?}", layer.len());
                assert!(measured.is_ok_and(|(found, _)| found == digest) || expected.is_none());
            }
        }
    }

    #[test]
    fn large_file_is_refused_as_soon_as_its_header_arrives() {
        let bomb = [layer(&[BUDGET.files + 1]), vec![0; 50 << 20]].concat();
        let packed = gzip(&bomb);
        let mut file = UnpackedFile::new(packed[0], BUDGET);
        assert!(file.add(&packed[..1_000]).is_err());
        // The records in front of a header can contain the size of the file.
        let records = b"19 size=9000000000\n";
        let mut extension = header(&TarEntry {
            path: "records".into(),
            kind: TarEntryKind::RegularFile,
            size: records.len() as u64,
        })
        .unwrap();
        extension[KIND] = b'x';
        // The checksum is the sum of all bytes.
        let sum: u64 = u64::from_str_radix(std::str::from_utf8(&extension[148..154]).unwrap(), 8).unwrap();
        extension[148..154].copy_from_slice(format!("{:06o}", sum + u64::from(b'x' - b'0')).as_bytes());
        let mut bytes = [&extension[..], records].concat();
        bytes.resize(2 * BLOCK_BYTES, 0);
        bytes.extend(layer(&[1]));
        assert!(measure(&bytes, 1 << 20).is_err());
    }

    #[test]
    fn damaged_compression_is_refused() {
        let packed = gzip(&layer(&[100]));
        assert!(measure(&packed[..packed.len() - 9], 1 << 20).is_err());
        assert!(measure(&[&packed[..], b"more"].concat(), 1 << 20).is_err());
        assert!(measure(&[packed.clone(), packed].concat(), 1 << 20).is_ok());
    }
}
