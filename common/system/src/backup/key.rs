//! Encryption key of backups: 32 bytes that only the user has.
//!
//! A generated key is the safest choice, because it cannot be guessed. A passphrase is converted to a key with
//! PBKDF2-HMAC-SHA256, because the program's only crypto provider supports it. A memory-hard function would make
//! guessing more expensive, but would add another cryptographic library that must be trusted. The number of rounds is
//! stored in the header of the backup, so that later versions can increase it.

use std::fmt;
use std::num::NonZeroU32;

use aws_lc_rs::pbkdf2;
use base64::Engine;
use base64::engine::general_purpose::STANDARD_NO_PAD as BASE64;
use model::identity::key::derive;
use model::object::sensitive::Sensitive;
use model::random::Random;
use zeroize::Zeroizing;

use super::header::{BackupHeader, KeySource};

/// Length of a backup key.
pub const BYTES: usize = 32;
/// Start of the text form of a backup key.
const PREFIX: &str = "SWMBACKUP-1-";

/// The text is not a valid backup key. The error does not contain the text, because it may be a real key with a typing
/// error.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid backup key: a backup key consists of {PREFIX} and 43 more characters")]
pub struct InvalidBackupKey;

/// Encryption key of a backup. It is erased from memory when dropped.
#[derive(Clone, PartialEq, Eq)]
pub struct BackupKey(Zeroizing<[u8; BYTES]>);

impl BackupKey {
    pub fn generate(random: &mut dyn Random) -> Self {
        let mut bytes = Zeroizing::new([0; BYTES]);
        random.fill(bytes.as_mut_slice());
        Self(bytes)
    }

    /// Derives a key from another key, which cannot be computed from the result.
    pub(super) fn from_secret(secret: &[u8]) -> Self {
        Self(derive(&[secret], "backups of the cluster"))
    }

    /// Derives a key from a passphrase and a salt. This takes about a second with the default number of `rounds`.
    pub fn from_passphrase(passphrase: &Sensitive, salt: &[u8; 16], rounds: NonZeroU32) -> Self {
        let mut bytes = Zeroizing::new([0; BYTES]);
        let algorithm = pbkdf2::PBKDF2_HMAC_SHA256;
        pbkdf2::derive(algorithm, rounds, salt, passphrase.reveal().as_bytes(), bytes.as_mut_slice());
        Self(bytes)
    }

    /// Converts the text that a user has entered to the key of the backup with this header. The header states whether
    /// the text is a generated key or a passphrase.
    pub fn from_text(text: &Sensitive, header: &BackupHeader) -> Result<Self, InvalidBackupKey> {
        match header.source {
            KeySource::Generated => Self::parse(text.reveal()),
            KeySource::Passphrase { salt, rounds } => Ok(Self::from_passphrase(text, &salt, rounds)),
        }
    }

    /// Parses the text form that `to_text` returns. Ignores white space around it.
    pub fn parse(text: &str) -> Result<Self, InvalidBackupKey> {
        Self::from_base64(text.trim().strip_prefix(PREFIX).ok_or(InvalidBackupKey)?)
    }

    pub fn from_base64(text: &str) -> Result<Self, InvalidBackupKey> {
        let mut room = Zeroizing::new([0; BYTES + 3]);
        let mut bytes = Zeroizing::new([0; BYTES]);
        match BASE64.decode_slice(text, room.as_mut_slice()) {
            Ok(BYTES) => bytes.copy_from_slice(&room[..BYTES]),
            _ => return Err(InvalidBackupKey),
        }
        Ok(Self(bytes))
    }

    /// Returns the text form of this backup key. The user stores it, and needs it to restore the backup.
    pub fn to_text(&self) -> Sensitive {
        Sensitive::new(format!("{PREFIX}{}", self.to_base64().reveal()))
    }

    pub fn to_base64(&self) -> Sensitive {
        Sensitive::new(BASE64.encode(self.0.as_slice()))
    }

    /// Derives the encryption key of one file from this key and the header of the file, so that each file has its own
    /// key.
    pub(super) fn file_key(&self, header: &[u8]) -> Zeroizing<[u8; 32]> {
        derive(&[self.0.as_slice(), header], "backup")
    }
}

impl fmt::Debug for BackupKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("BackupKey(..)")
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use model::random::SystemRandom;

    #[test]
    fn key_is_parsed_from_its_text_and_other_texts_are_rejected() {
        let key = BackupKey::generate(&mut SystemRandom);
        let text = key.to_text();
        assert!(BackupKey::parse(&format!("{}\n", text.reveal())).unwrap() == key);
        assert!(BackupKey::from_base64(key.to_base64().reveal()).unwrap() == key);
        let text = text.reveal();
        for wrong in ["", PREFIX, &text[..text.len() - 1], &format!("{text}A"), &text.replace("-1-", "-2-")] {
            assert!(BackupKey::parse(wrong).is_err(), "{wrong}");
        }
        assert_eq!(format!("{key:?}"), "BackupKey(..)");
    }

    #[test]
    fn a_passphrase_gives_one_key_per_salt() {
        let rounds = NonZeroU32::new(10).unwrap();
        let of =
            |text: &str, salt| BackupKey::from_passphrase(&Sensitive::new(text.into()), &[salt; 16], rounds);
        assert!(of("correct horse", 1) == of("correct horse", 1));
        assert!(of("correct horse", 1) != of("correct horse", 2));
        assert!(of("correct horse", 1) != of("battery staple", 1));
    }
}
