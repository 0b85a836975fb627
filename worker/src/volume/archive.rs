//! Writes and reads the file of a backup, which is compressed and then encrypted. All functions block.
//!
//! Everyone with the public key can create a backup, so its content is not trusted. `common::wire::backups` describes it.

use std::fs::File;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::path::{Path, PathBuf};

use common::backup::age_key::{PublicBackupKey, decrypt};
use common::object::sensitive::SensitiveBytes;
use common::wire::codec;
use common::wire::volumes::{FileAttributes, VOLUME_MESSAGE_BYTES_MAX, VolumeRecord};
use rustix::fs::{FileType, Mode, OFlags};

use super::handle::invalid;
use super::unpack::{FolderUnpacker, UnpackState, check_space};

/// The fastest level, because containers can be paused meanwhile.
const COMPRESSION_LEVEL: i32 = 1;

/// A file that leaves a reserve of its disk free.
pub struct BoundedFile {
    pub file: File,
    pub folder: PathBuf,
}

impl BoundedFile {
    /// Creates a file without a name, so that it also disappears if the daemon is killed.
    pub fn temporary(folder: &Path) -> io::Result<Self> {
        let flags = OFlags::TMPFILE | OFlags::RDWR | OFlags::CLOEXEC;
        Ok(Self {
            file: rustix::fs::open(folder, flags, Mode::RUSR | Mode::WUSR)?.into(),
            folder: folder.into(),
        })
    }
}

impl Write for BoundedFile {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        check_space(&self.folder, bytes.len() as u64)?;
        self.file.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}

pub fn write<W: Write>(
    output: W,
    key: &PublicBackupKey,
    name: &str,
    mut content: impl Read,
) -> io::Result<W> {
    let mut encoder = zstd::Encoder::new(key.encrypt(output)?, COMPRESSION_LEVEL)?;
    encoder.write_all(&[&(name.len() as u32).to_be_bytes(), name.as_bytes()].concat())?;
    io::copy(&mut content, &mut encoder)?;
    encoder.finish()?.finish()
}

/// Returns the content of a backup. Reading only reaches its end if the backup is complete and unchanged.
pub fn open<R: Read>(input: R, key: &SensitiveBytes, name: &str) -> io::Result<impl BufRead + use<R>> {
    let mut content = BufReader::new(DamageReport(zstd::Decoder::new(decrypt(input, key)?)?));
    if frame(&mut content)? != name.as_bytes() {
        return Err(invalid("the file was renamed, and contains another backup"));
    }
    Ok(content)
}

/// Unpacks all passes of a backup into new folders. An error of `step`, which is called for each record, ends this.
pub fn unpack(
    mut content: impl BufRead,
    folders: &[PathBuf],
    allows_privileged_files: bool,
    mut step: impl FnMut() -> io::Result<()>,
) -> io::Result<()> {
    let mut unpackers =
        folders.iter().map(|folder| FolderUnpacker::create(folder)).collect::<io::Result<Vec<_>>>()?;
    loop {
        for unpacker in &mut unpackers {
            let (mut state, mut is_file_open) = (UnpackState::InPass, false);
            while state == UnpackState::InPass {
                step()?;
                let record =
                    codec::decode(&frame(&mut content)?).map_err(|error| invalid(&error.to_string()))?;
                if !allows_privileged_files && is_privileged(&record, is_file_open) {
                    return Err(invalid(
                        "the backup contains devices or programs that gain privileges. If you trust everyone who can \
                         write to the target, use --allow-privileged-files",
                    ));
                }
                is_file_open = matches!(record, VolumeRecord::Open { .. } | VolumeRecord::Data { .. });
                state = unpacker.apply(record)?;
            }
        }
        if content.fill_buf()?.is_empty() {
            return Ok(());
        }
    }
}

fn is_privileged(record: &VolumeRecord, is_file_open: bool) -> bool {
    let has_special_attribute = |attributes: &FileAttributes| {
        attributes
            .extended
            .iter()
            .any(|found| found.name == b"security.capability" || found.name.starts_with(b"trusted."))
    };
    match record {
        VolumeRecord::Close(attributes) => {
            has_special_attribute(attributes) || is_file_open && attributes.mode & 0o6000 != 0
        }
        VolumeRecord::Special { attributes, .. } => {
            has_special_attribute(attributes)
                || matches!(
                    FileType::from_raw_mode(attributes.mode),
                    FileType::CharacterDevice | FileType::BlockDevice
                )
        }
        VolumeRecord::End { attributes, .. } => has_special_attribute(attributes),
        VolumeRecord::Enter { .. }
        | VolumeRecord::Open { .. }
        | VolumeRecord::Data { .. }
        | VolumeRecord::HardLink { .. }
        | VolumeRecord::Remove { .. } => false,
    }
}

fn frame(content: &mut impl Read) -> io::Result<Vec<u8>> {
    let mut length = [0; 4];
    content.read_exact(&mut length)?;
    let length = u32::from_be_bytes(length) as usize;
    if length > VOLUME_MESSAGE_BYTES_MAX {
        return Err(invalid("the backup contains a record that is too large"));
    }
    let mut bytes = vec![0; length];
    content.read_exact(&mut bytes)?;
    Ok(bytes)
}

/// Explains the errors of decryption and decompression.
struct DamageReport<R>(R);

impl<R: Read> Read for DamageReport<R> {
    fn read(&mut self, bytes: &mut [u8]) -> io::Result<usize> {
        self.0.read(bytes).map_err(|error| invalid(&format!("the backup is damaged or incomplete ({error})")))
    }
}
