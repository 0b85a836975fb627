//! The file of a backup of volumes, whose content is compressed and then encrypted. All functions block.
//!
//! `age -d | zstd -d` returns the content: the output of a command, or an archive (`tar_writer`). The name of the backup is
//! stored before it, in a frame that zstd skips, so that a renamed file is not restored in place of another backup.

use std::io::{self, BufRead, BufReader, Read, Write};

use model::object::sensitive::SensitiveBytes;

use super::age_key::{PublicBackupKey, decrypt};

/// Use fast compression, so that a backup leaves CPU time for the node's tasks.
const COMPRESSION_LEVEL: i32 = 1;
/// Starts a skippable frame (RFC 8878, section 3.1.2).
const SKIPPABLE_FRAME_MAGIC: u32 = 0x184D_2A50;

/// Writes a backup with everything that `content` writes.
pub fn write<W: Write>(
    output: W,
    key: &PublicBackupKey,
    name: &str,
    content: impl FnOnce(&mut dyn Write) -> io::Result<()>,
) -> io::Result<W> {
    let mut encrypted = key.encrypt(output)?;
    encrypted.write_all(&name_frame(name))?;
    let mut encoder = zstd::Encoder::new(encrypted, COMPRESSION_LEVEL)?;
    content(&mut encoder)?;
    encoder.finish()?.finish()
}

/// Returns the content of a backup. Reading only reaches its end if the backup is complete and unchanged.
pub fn open<R: Read>(input: R, key: &SensitiveBytes, name: &str) -> io::Result<impl BufRead + use<R>> {
    let mut decrypted = decrypt(input, key)?;
    let expected = name_frame(name);
    let mut found = Vec::new();
    DamageReport(decrypted.by_ref().take(expected.len() as u64)).read_to_end(&mut found)?;
    if found != expected {
        return Err(invalid("the file was renamed, and contains another backup"));
    }
    Ok(BufReader::new(DamageReport(zstd::Decoder::new(decrypted)?)))
}

fn name_frame(name: &str) -> Vec<u8> {
    [&SKIPPABLE_FRAME_MAGIC.to_le_bytes(), &(name.len() as u32).to_le_bytes(), name.as_bytes()].concat()
}

pub(super) fn invalid(reason: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, reason)
}

/// Explains the errors of decryption and decompression.
struct DamageReport<R>(R);

impl<R: Read> Read for DamageReport<R> {
    fn read(&mut self, bytes: &mut [u8]) -> io::Result<usize> {
        self.0.read(bytes).map_err(|error| invalid(&format!("the backup is damaged or incomplete ({error})")))
    }
}
