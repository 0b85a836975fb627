//! The file of an image in a backup target: the output of `docker save`, compressed, and then encrypted like the state of
//! the cluster. All functions block.

use std::io::{self, Read, Write};

use model::random::SystemRandom;

use super::{BackupHeader, BackupKey, BackupMeta, BackupWriter, EncryptedBackup, KeySource};

/// Use fast compression, so that a backup leaves CPU time for the manager.
const COMPRESSION_LEVEL: i32 = 1;

pub fn write<W: Write>(output: W, key: &BackupKey, archive: impl Read) -> io::Result<W> {
    let header = BackupHeader::new(KeySource::Generated, &mut SystemRandom);
    let mut writer = BackupWriter::new(output, header, key, &BackupMeta::default())?;
    zstd::stream::copy_encode(archive, &mut writer, COMPRESSION_LEVEL)?;
    writer.finish()
}

/// Writes the archive to `output`. Only succeeds if the file is complete and unchanged.
pub fn read(input: impl Read, key: &BackupKey, output: impl Write) -> io::Result<()> {
    let reader =
        EncryptedBackup::read(input).and_then(|backup| backup.open(key)).map_err(io::Error::other)?;
    zstd::stream::copy_decode(reader, output)
}
