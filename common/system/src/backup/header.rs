//! Unencrypted header of a backup: identifies the file as a backup, and states how to get its key. The header contains
//! no data of the cluster.
//!
//! ```text
//! "SWARMBAK", format u8, source of the key u8, salt 16 bytes, rounds u32, id 16 bytes
//! ```

use std::num::NonZeroU32;

use model::limits::{BACKUP_ROUNDS_MAX, BACKUP_ROUNDS_MIN};
use model::random::Random;

use super::file::BackupError;

const MAGIC: &[u8; 8] = b"SWARMBAK";
/// Format version of backups that this program writes and reads.
pub const FORMAT: u8 = 1;
pub const HEADER_BYTES: usize = MAGIC.len() + 2 + 16 + 4 + 16;

/// Value in the header if the key of the backup was generated.
const GENERATED: u8 = 0;
/// Value in the header if the key of the backup is derived from a passphrase.
const PASSPHRASE: u8 = 1;

/// Unencrypted header of a backup.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BackupHeader {
    pub source: KeySource,
    /// Random ID of the backup. The encryption key of the file is derived from the user's key and this header. Because
    /// of the ID, two backups never use the same encryption key.
    id: [u8; 16],
}

/// How the key of a backup was created.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeySource {
    /// A random key that was generated for backups. The user stores it.
    Generated,
    /// A key that is derived from a passphrase with PBKDF2.
    Passphrase { salt: [u8; 16], rounds: NonZeroU32 },
}

impl BackupHeader {
    pub const BYTES: usize = HEADER_BYTES;

    pub fn new(source: KeySource, random: &mut dyn Random) -> Self {
        let mut id = [0; 16];
        random.fill(&mut id);
        Self { source, id }
    }

    pub fn to_bytes(self) -> [u8; HEADER_BYTES] {
        let (kind, salt, rounds) = match self.source {
            KeySource::Generated => (GENERATED, [0; 16], 0),
            KeySource::Passphrase { salt, rounds } => (PASSPHRASE, salt, rounds.get()),
        };
        let mut bytes = [0; HEADER_BYTES];
        bytes[..8].copy_from_slice(MAGIC);
        bytes[8..10].copy_from_slice(&[FORMAT, kind]);
        bytes[10..26].copy_from_slice(&salt);
        bytes[26..30].copy_from_slice(&rounds.to_be_bytes());
        bytes[30..].copy_from_slice(&self.id);
        bytes
    }

    pub fn from_bytes(bytes: &[u8; HEADER_BYTES]) -> Result<Self, BackupError> {
        if &bytes[..8] != MAGIC {
            return Err(BackupError::NotABackup);
        }
        if bytes[8] != FORMAT {
            return Err(BackupError::Format { found: bytes[8] });
        }
        let salt: [u8; 16] = bytes[10..26].try_into().expect("16 bytes");
        let rounds = u32::from_be_bytes(bytes[26..30].try_into().expect("4 bytes"));
        let source = match (bytes[9], NonZeroU32::new(rounds)) {
            (GENERATED, None) if salt == [0; 16] => KeySource::Generated,
            // The number of rounds determines how long the derivation of the key takes. It is limited, because the
            // header may be forged.
            (PASSPHRASE, Some(rounds)) if (BACKUP_ROUNDS_MIN..=BACKUP_ROUNDS_MAX).contains(&rounds.get()) => {
                KeySource::Passphrase { salt, rounds }
            }
            _ => return Err(BackupError::InvalidHeader),
        };
        Ok(Self { source, id: bytes[30..].try_into().expect("the header ends with 16 bytes for the ID") })
    }
}
