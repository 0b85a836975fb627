//! Encrypts data that a node stores only for itself, such as the journal of its tasks.
//!
//! The key does not change when the certificate is renewed. It is stored in the identity file, where it is encrypted
//! like the data keys.

use std::fmt;

use aws_lc_rs::aead::{AES_256_GCM_SIV, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use zeroize::Zeroizing;

use super::data_key::DataKey;
use super::key::derive;
use crate::random::{Random, SystemRandom};

/// Error for a record that was modified, or that was encrypted by another node or for another purpose.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the record was modified, or encrypted with another node's key")]
pub struct LocalRecordError;

/// Encrypts and decrypts records that a node stores only for itself. Each kind of record has its own key.
pub struct LocalRecordCipher(LessSafeKey);

impl LocalRecordCipher {
    /// Derives a separate key for each `kind` of record, so that a record of one file cannot be used in another file.
    pub fn new(key: &DataKey, kind: &str) -> Self {
        let bytes = derive(&[key.reveal()], kind);
        let key = UnboundKey::new(&AES_256_GCM_SIV, bytes.as_slice()).expect("AES-256 takes 32 bytes");
        Self(LessSafeKey::new(key))
    }

    pub fn encrypt(&self, plain: &[u8]) -> Vec<u8> {
        let mut nonce = [0; NONCE_LEN];
        SystemRandom.fill(&mut nonce);
        let mut record = [&nonce[..], plain].concat();
        let tag = self
            .0
            .seal_in_place_separate_tag(
                Nonce::assume_unique_for_key(nonce),
                Aad::empty(),
                &mut record[NONCE_LEN..],
            )
            .expect("records are shorter than the limit of AES-GCM-SIV");
        record.extend_from_slice(tag.as_ref());
        record
    }

    pub fn decrypt(&self, record: &[u8]) -> Result<Zeroizing<Vec<u8>>, LocalRecordError> {
        let (nonce, sealed) = record.split_at_checked(NONCE_LEN).ok_or(LocalRecordError)?;
        let nonce = Nonce::try_assume_unique_for_key(nonce).map_err(|_| LocalRecordError)?;
        let mut plain = Zeroizing::new(sealed.to_vec());
        let length =
            self.0.open_in_place(nonce, Aad::empty(), &mut plain).map_err(|_| LocalRecordError)?.len();
        plain.truncate(length);
        Ok(plain)
    }
}

impl fmt::Debug for LocalRecordCipher {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("LocalRecordCipher(..)")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn local_record_requires_the_same_key_and_kind() {
        let key = DataKey::generate(&mut SystemRandom);
        let sealer = LocalRecordCipher::new(&key, "tasks");
        let record = sealer.encrypt(b"a plain record");
        assert_eq!(&**sealer.decrypt(&record).unwrap(), b"a plain record");
        assert!(!record.windows(5).any(|window| window == b"plain"));
        assert_eq!(LocalRecordCipher::new(&key, "other").decrypt(&record), Err(LocalRecordError));
        let other = DataKey::generate(&mut SystemRandom);
        assert_eq!(LocalRecordCipher::new(&other, "tasks").decrypt(&record), Err(LocalRecordError));
        for at in 0..record.len() {
            let mut changed = record.clone();
            changed[at] ^= 1;
            assert_eq!(sealer.decrypt(&changed), Err(LocalRecordError));
            assert_eq!(sealer.decrypt(&record[..at]), Err(LocalRecordError));
        }
    }
}
