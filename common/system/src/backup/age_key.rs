//! Encrypts backups of volumes in the format of age (<https://age-encryption.org>).
//!
//! Each backup has a random key of its own, which its header contains in encrypted form. For a restore, the user's command
//! decrypts only this key. The private key therefore never leaves the user's machine, and a node that restores one backup
//! cannot read any other.

#![expect(deprecated, reason = "the program `age` of Debian cannot read backups with the newer type of key")]

use std::cell::Cell;
use std::io::{self, Read, Write};
use std::iter::once;

use age::secrecy::ExposeSecret;
pub use age::stream::StreamWriter as EncryptingWriter;
use age::{DecryptError, Decryptor, Encryptor, Identity, x25519};
use age_core::format::{FileKey, Stanza};
use model::object::sensitive::{Sensitive, SensitiveBytes};

use super::BackupKey;

/// Number of bytes at the start of a backup that contain its header. A longer header is invalid.
pub const AGE_HEADER_BYTES_MAX: u64 = 4 << 10;

/// The errors do not contain the text of a key, which may be a private key in the wrong place.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AgeKeyError {
    #[error(
        "invalid public key: use the key that `swarm volume target keygen` has displayed, which starts with age1"
    )]
    InvalidPublic,
    #[error("no line contains a private key, which starts with AGE-SECRET-KEY-1")]
    InvalidPrivate,
    #[error("the backup was encrypted for another key")]
    WrongKey,
    #[error("the start of the backup is damaged")]
    Damaged,
}

pub struct PublicBackupKey(x25519::Recipient);
pub struct PrivateBackupKey(x25519::Identity);

/// Records the key of a backup when the private key decrypts it.
struct RecordingIdentity<'a>(&'a x25519::Identity, Cell<Option<SensitiveBytes>>);
/// Provides the key of one backup. The header proves whether it is the right one.
struct KnownFileKey<'a>(&'a [u8; 16]);

impl PublicBackupKey {
    pub fn parse(text: &str) -> Result<Self, AgeKeyError> {
        text.parse().map(Self).map_err(|_| AgeKeyError::InvalidPublic)
    }

    /// Returns a writer whose `finish` completes the backup.
    pub fn encrypt<W: Write>(&self, output: W) -> io::Result<EncryptingWriter<W>> {
        Encryptor::with_recipients(once(&self.0 as _)).map_err(io::Error::other)?.wrap_output(output)
    }
}

impl PrivateBackupKey {
    pub fn generate() -> Self {
        Self(x25519::Identity::generate())
    }

    /// Parses a key file, which can also come from `age-keygen`.
    pub fn parse(file: &str) -> Result<Self, AgeKeyError> {
        file.lines().find_map(|line| line.trim().parse().ok()).map(Self).ok_or(AgeKeyError::InvalidPrivate)
    }

    pub fn to_text(&self) -> Sensitive {
        Sensitive::new(self.0.to_string().expose_secret().into())
    }

    /// Returns the key for the backups of the cluster. The public key does not reveal it, so it also proves their origin.
    pub fn cluster_key(&self) -> BackupKey {
        BackupKey::from_secret(self.to_text().reveal().as_bytes())
    }

    pub fn public_text(&self) -> String {
        self.0.to_public().to_string()
    }

    /// Returns the key of the backup that starts with these bytes.
    pub fn file_key(&self, start: &[u8]) -> Result<SensitiveBytes, AgeKeyError> {
        let identity = RecordingIdentity(&self.0, Cell::new(None));
        match Decryptor::new(start).and_then(|backup| backup.decrypt(once(&identity as _))) {
            Ok(_) => identity.1.take().ok_or(AgeKeyError::WrongKey),
            Err(DecryptError::NoMatchingKeys) => Err(AgeKeyError::WrongKey),
            Err(_) => Err(AgeKeyError::Damaged),
        }
    }
}

/// Returns a reader that fails if the backup was changed or truncated. `key` is the result of `file_key`.
pub fn decrypt<R: Read>(mut input: R, key: &SensitiveBytes) -> io::Result<impl Read + use<R>> {
    let damaged = || io::Error::new(io::ErrorKind::InvalidData, AgeKeyError::Damaged);
    let key = KnownFileKey(key.reveal().try_into().map_err(|_| damaged())?);
    // The `age` crate does not limit the size of the header, so first check that the header fits in a bounded prefix.
    let mut start = Vec::new();
    input.by_ref().take(AGE_HEADER_BYTES_MAX).read_to_end(&mut start)?;
    Decryptor::new(&start[..]).map_err(|_| damaged())?;
    let backup = Decryptor::new(io::Cursor::new(start).chain(input));
    backup.and_then(|backup| backup.decrypt(once(&key as _))).map_err(|_| damaged())
}

impl Identity for RecordingIdentity<'_> {
    fn unwrap_stanza(&self, stanza: &Stanza) -> Option<Result<FileKey, DecryptError>> {
        let record = |key: &FileKey| self.1.set(Some(SensitiveBytes::new(key.expose_secret().to_vec())));
        Some(self.0.unwrap_stanza(stanza)?.inspect(record))
    }
}

impl Identity for KnownFileKey<'_> {
    fn unwrap_stanza(&self, _: &Stanza) -> Option<Result<FileKey, DecryptError>> {
        Some(Ok(FileKey::new(Box::new(*self.0))))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_right_key_opens_a_backup_and_its_file_key_opens_no_other() {
        let key = PrivateBackupKey::generate();
        let [first, second] = [b"one", b"two"].map(|content| {
            let mut writer = PublicBackupKey::parse(&key.public_text()).unwrap().encrypt(Vec::new()).unwrap();
            writer.write_all(content).unwrap();
            writer.finish().unwrap()
        });
        let file = format!("# a comment\n{}\n", key.to_text().reveal());
        let file_key = PrivateBackupKey::parse(&file).unwrap().file_key(&first).unwrap();
        assert_eq!(io::read_to_string(decrypt(&first[..], &file_key).unwrap()).unwrap(), "one");
        assert!(decrypt(&second[..], &file_key).is_err());
        assert_eq!(PrivateBackupKey::generate().file_key(&first), Err(AgeKeyError::WrongKey));
        assert_eq!(key.file_key(&first[..60]), Err(AgeKeyError::Damaged));
        assert_eq!(PublicBackupKey::parse(key.to_text().reveal()).err(), Some(AgeKeyError::InvalidPublic));
    }
}
