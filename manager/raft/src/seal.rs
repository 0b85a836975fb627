//! Encryption at rest: every record of this manager's Raft data is encrypted with the manager's data key.
//!
//! The cipher is AES-256-GCM-SIV with random nonces. If a nonce is used twice, it reveals only whether two records are
//! equal. The location of a record is authenticated together with its content, so that a record cannot be moved or
//! replaced by another one.
//!
//! The data key can change while the manager is running. New records are then encrypted with the new key immediately.
//! The previous key remains available for decryption until all old records are re-encrypted.

use std::fmt;
use std::sync::{Arc, RwLock};

use aws_lc_rs::aead::{AES_256_GCM_SIV, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use model::identity::DataKeys;
use model::random::{Random, SystemRandom};
use zeroize::Zeroizing;

/// Length of a data key in bytes.
pub const KEY_BYTES: usize = 32;
/// Number of bytes that encryption adds to a record.
pub const OVERHEAD_BYTES: usize = 1 + NONCE_LEN + 16;

const FORMAT: u8 = 1;

/// Encrypts and decrypts records. The keys cannot be read from this type.
pub struct RecordCipher {
    keys: RwLock<Arc<Keys>>,
}

struct Keys {
    current: LessSafeKey,
    version: u64,
    previous: Option<LessSafeKey>,
}

/// The kind and position of a record. Encryption authenticates the location, so that a record is valid in one place
/// only.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RecordLocation {
    LogMetadata,
    Entry { index: u64 },
    SnapshotChunk { snapshot: u128, number: u64, last: bool },
    History,
}

/// Why a record cannot be decrypted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DecryptError {
    #[error("its format {0} is not known to this version of swarm")]
    Format(u8),
    #[error("it is too short for an encrypted record")]
    Short,
    #[error("it was changed or encrypted with another data key")]
    Forged,
}

impl RecordCipher {
    pub fn new(key: &[u8; KEY_BYTES]) -> Self {
        Self::with(Keys { current: usable(key), version: 0, previous: None })
    }

    pub fn from_data_keys(keys: &DataKeys) -> Self {
        Self::with(Keys::of(keys))
    }

    fn with(keys: Keys) -> Self {
        Self { keys: RwLock::new(Arc::new(keys)) }
    }

    /// Replaces the data keys, for everything that shares this cipher.
    pub fn set_keys(&self, keys: &DataKeys) {
        *self.keys.write().expect("no holder panics") = Arc::new(Keys::of(keys));
    }

    /// Returns a copy that keeps the present keys. Use it to write or read one file, so that the keys cannot change in
    /// the middle.
    pub fn with_fixed_keys(&self) -> Self {
        Self { keys: RwLock::new(self.keys()) }
    }

    /// Returns the version of the key that encrypts new records.
    pub fn key_version(&self) -> u64 {
        self.keys().version
    }

    fn keys(&self) -> Arc<Keys> {
        self.keys.read().expect("no holder panics").clone()
    }

    pub fn encrypt(&self, place: RecordLocation, plain: &[u8]) -> Vec<u8> {
        self.encrypt_appended(place, plain.len(), |record| record.extend_from_slice(plain))
    }

    /// Encrypts the bytes that `append` adds to a buffer, without a copy. If they exceed `bytes_max`, the buffer moves
    /// and leaves unencrypted bytes in freed memory.
    pub fn encrypt_appended(
        &self,
        place: RecordLocation,
        bytes_max: usize,
        append: impl FnOnce(&mut Vec<u8>),
    ) -> Vec<u8> {
        let mut nonce = [0; NONCE_LEN];
        SystemRandom.fill(&mut nonce);
        let mut record = Vec::with_capacity(bytes_max + OVERHEAD_BYTES);
        record.push(FORMAT);
        record.extend_from_slice(&nonce);
        append(&mut record);
        let tag = self
            .keys()
            .current
            .seal_in_place_separate_tag(
                Nonce::assume_unique_for_key(nonce),
                Aad::from(place.bytes()),
                &mut record[1 + NONCE_LEN..],
            )
            .expect("records are far shorter than the limit of the cipher");
        record.extend_from_slice(tag.as_ref());
        record
    }

    pub fn decrypt(&self, place: RecordLocation, record: &[u8]) -> Result<Zeroizing<Vec<u8>>, DecryptError> {
        let keys = self.keys();
        match (open(&keys.current, place, record), &keys.previous) {
            (Err(DecryptError::Forged), Some(previous)) => open(previous, place, record),
            (opened, _) => opened,
        }
    }

    /// Returns `true` if the record is encrypted with the current data key.
    pub fn is_current(&self, place: RecordLocation, record: &[u8]) -> bool {
        open(&self.keys().current, place, record).is_ok()
    }
}

impl Keys {
    fn of(keys: &DataKeys) -> Self {
        Self {
            current: usable(keys.current.reveal()),
            version: keys.version,
            previous: keys.previous.as_ref().map(|key| usable(key.reveal())),
        }
    }
}

impl fmt::Debug for RecordCipher {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("RecordCipher(..)")
    }
}

fn usable(key: &[u8; KEY_BYTES]) -> LessSafeKey {
    let key = UnboundKey::new(&AES_256_GCM_SIV, key).expect("a key of this type has the right length");
    LessSafeKey::new(key)
}

fn open(key: &LessSafeKey, place: RecordLocation, record: &[u8]) -> Result<Zeroizing<Vec<u8>>, DecryptError> {
    match record.first() {
        Some(&FORMAT) if record.len() >= OVERHEAD_BYTES => {}
        Some(&FORMAT) | None => return Err(DecryptError::Short),
        Some(&format) => return Err(DecryptError::Format(format)),
    }
    let (nonce, sealed) = record[1..].split_at(NONCE_LEN);
    let nonce = Nonce::try_assume_unique_for_key(nonce).map_err(|_| DecryptError::Short)?;
    let mut plain = Zeroizing::new(sealed.to_vec());
    let length = key
        .open_in_place(nonce, Aad::from(place.bytes()), &mut plain)
        .map_err(|_| DecryptError::Forged)?
        .len();
    plain.truncate(length);
    Ok(plain)
}

impl RecordLocation {
    fn bytes(self) -> [u8; 26] {
        let (kind, snapshot, number, last) = match self {
            RecordLocation::LogMetadata => (1, 0, 0, false),
            RecordLocation::Entry { index } => (2, 0, index, false),
            RecordLocation::SnapshotChunk { snapshot, number, last } => (3, snapshot, number, last),
            RecordLocation::History => (4, 0, 0, false),
        };
        let mut bytes = [0; 26];
        bytes[0] = kind;
        bytes[1..17].copy_from_slice(&snapshot.to_be_bytes());
        bytes[17..25].copy_from_slice(&u64::to_be_bytes(number));
        bytes[25] = last.into();
        bytes
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use model::identity::DataKey;
    use model::random::SeededRandom;
    use proptest::prelude::*;

    const ENTRY: RecordLocation = RecordLocation::Entry { index: 7 };

    proptest! {
        #[test]
        fn encrypted_record_is_unreadable_and_can_be_decrypted(plain: Vec<u8>) {
            let sealer = RecordCipher::new(&[3; KEY_BYTES]);
            let record = sealer.encrypt(ENTRY, &plain);
            prop_assert_eq!(record.len(), plain.len() + OVERHEAD_BYTES);
            prop_assert_eq!(&**sealer.decrypt(ENTRY, &record).unwrap(), &plain[..]);
            if plain.len() >= 8 {
                prop_assert!(!record.windows(plain.len()).any(|window| window == plain));
            }
        }

        #[test]
        fn a_changed_bit_is_noticed(plain: Vec<u8>, at: prop::sample::Index, bit in 0u8..8) {
            let sealer = RecordCipher::new(&[3; KEY_BYTES]);
            let mut record = sealer.encrypt(ENTRY, &plain);
            let at = at.index(record.len());
            record[at] ^= 1u8 << bit;
            prop_assert!(sealer.decrypt(ENTRY, &record).is_err());
        }

        #[test]
        fn no_bytes_panic(record: Vec<u8>) {
            prop_assert!(RecordCipher::new(&[3; KEY_BYTES]).decrypt(ENTRY, &record).is_err());
        }
    }

    #[test]
    fn a_record_opens_only_where_it_belongs() {
        let sealer = RecordCipher::new(&[3; KEY_BYTES]);
        let record = sealer.encrypt(ENTRY, b"content");
        let chunk = |number, last| RecordLocation::SnapshotChunk { snapshot: 1, number, last };
        for elsewhere in [RecordLocation::Entry { index: 8 }, RecordLocation::LogMetadata, chunk(7, false)] {
            assert_eq!(
                sealer.decrypt(elsewhere, &record).unwrap_err(),
                DecryptError::Forged,
                "{elsewhere:?}"
            );
        }
        let record = sealer.encrypt(chunk(0, false), b"content");
        let foreign = RecordLocation::SnapshotChunk { snapshot: 2, number: 0, last: false };
        for elsewhere in [chunk(1, false), chunk(0, true), foreign] {
            assert_eq!(
                sealer.decrypt(elsewhere, &record).unwrap_err(),
                DecryptError::Forged,
                "{elsewhere:?}"
            );
        }
        assert!(RecordCipher::new(&[4; KEY_BYTES]).decrypt(chunk(0, false), &record).is_err());
    }

    #[test]
    fn new_keys_apply_to_shared_ciphers_but_not_to_fixed_ones() {
        let key = |seed| DataKey::generate(&mut SeededRandom::new(seed, "data key"));
        let first = DataKeys { current: key(1), version: 1, previous: None };
        let both = DataKeys { current: key(2), version: 2, previous: Some(key(1)) };
        let second = DataKeys { previous: None, ..both.clone() };
        let sealer = RecordCipher::from_data_keys(&first);
        let old = sealer.encrypt(ENTRY, b"old");
        let under_way = sealer.with_fixed_keys();
        sealer.set_keys(&both);
        let new = sealer.encrypt(ENTRY, b"new");
        assert_eq!((sealer.key_version(), under_way.key_version()), (2, 1));
        assert!(sealer.decrypt(ENTRY, &old).is_ok() && sealer.decrypt(ENTRY, &new).is_ok());
        assert!(sealer.is_current(ENTRY, &new) && !sealer.is_current(ENTRY, &old));
        sealer.set_keys(&second);
        assert_eq!(sealer.decrypt(ENTRY, &old).unwrap_err(), DecryptError::Forged);
        assert!(under_way.decrypt(ENTRY, &old).is_ok() && under_way.decrypt(ENTRY, &new).is_err());
    }
}
