//! Encrypts values for a single node, in addition to the encryption of the connection.
//!
//! Libraries keep received data in buffers that are never erased. With this module, these buffers contain only
//! encrypted values. The value of a secret is therefore in a node's memory only where the node stores it on purpose,
//! and can be erased there. The key that decrypts the values is generated for each session and never leaves the node.
//!
//! An encrypted value starts with a public key that was generated only for this value. The value follows, encrypted
//! with AES-256-GCM. The key for this is derived from both public keys and their shared secret (X25519, HKDF-SHA256).

use std::fmt;

use aws_lc_rs::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use aws_lc_rs::agreement::{PrivateKey, UnparsedPublicKey, X25519, agree};
use aws_lc_rs::error::Unspecified;
use aws_lc_rs::hkdf;
use serde::{Deserialize, Serialize};
use zeroize::Zeroizing;

use crate::random::Random;

const KEY_BYTES: usize = 32;

/// Error for a value that cannot be encrypted or decrypted. The cryptographic library reports no further details.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("an encrypted value or its key is damaged")]
pub struct ValueEncryptionError;

/// Public key that a node generates for each session. Managers use it to encrypt values for this node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ValueEncryptionKey(#[serde(with = "serde_bytes")] [u8; KEY_BYTES]);

/// Private key that a node generates for each session, with its public key. It decrypts the values that managers have
/// encrypted for this node.
pub struct ValueDecryptionKey {
    private: PrivateKey,
    public: ValueEncryptionKey,
}

impl ValueDecryptionKey {
    pub fn generate(random: &mut dyn Random) -> Self {
        let mut bytes = Zeroizing::new([0; KEY_BYTES]);
        random.fill(bytes.as_mut_slice());
        let private = PrivateKey::from_private_key(&X25519, bytes.as_slice())
            .expect("any 32 bytes are a valid X25519 private key");
        let public = public_of(&private).expect("every private key has a public key");
        Self { private, public }
    }

    pub fn public(&self) -> ValueEncryptionKey {
        self.public
    }

    pub fn decrypt(&self, sealed: &[u8]) -> Result<Vec<u8>, ValueEncryptionError> {
        let (theirs, content) = sealed.split_first_chunk::<KEY_BYTES>().ok_or(ValueEncryptionError)?;
        let key = common_key(
            &self.private,
            ValueEncryptionKey(*theirs),
            [ValueEncryptionKey(*theirs), self.public],
        )?;
        let mut value = content.to_vec();
        let length =
            key.open_in_place(once(), Aad::empty(), &mut value).map_err(|_| ValueEncryptionError)?.len();
        value.truncate(length);
        Ok(value)
    }
}

impl fmt::Debug for ValueDecryptionKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ValueDecryptionKey(..)")
    }
}

impl ValueEncryptionKey {
    pub fn encrypt(self, value: &[u8], random: &mut dyn Random) -> Result<Vec<u8>, ValueEncryptionError> {
        let ours = ValueDecryptionKey::generate(random);
        let key = common_key(&ours.private, self, [ours.public, self])?;
        // The buffer is allocated with its full capacity. If it had to grow, a copy of the value would stay in memory.
        let mut sealed = Vec::with_capacity(KEY_BYTES + value.len() + AES_256_GCM.tag_len());
        sealed.extend_from_slice(&ours.public.0);
        sealed.extend_from_slice(value);
        let tag = key.seal_in_place_separate_tag(once(), Aad::empty(), &mut sealed[KEY_BYTES..]);
        sealed.extend_from_slice(tag.map_err(|_| ValueEncryptionError)?.as_ref());
        Ok(sealed)
    }
}

fn public_of(private: &PrivateKey) -> Result<ValueEncryptionKey, ValueEncryptionError> {
    let public = private.compute_public_key().map_err(|_| ValueEncryptionError)?;
    public.as_ref().try_into().map(ValueEncryptionKey).map_err(|_| ValueEncryptionError)
}

fn common_key(
    ours: &PrivateKey,
    theirs: ValueEncryptionKey,
    both: [ValueEncryptionKey; 2],
) -> Result<LessSafeKey, ValueEncryptionError> {
    let derive = |shared: &[u8]| {
        let mut key = Zeroizing::new([0; KEY_BYTES]);
        hkdf::Salt::new(hkdf::HKDF_SHA256, b"swarm sealed value 1")
            .extract(shared)
            .expand(&[&both[0].0, &both[1].0], &AES_256_GCM)
            .and_then(|material| material.fill(key.as_mut_slice()))?;
        UnboundKey::new(&AES_256_GCM, key.as_slice()).map(LessSafeKey::new)
    };
    agree(ours, UnparsedPublicKey::new(&X25519, theirs.0), Unspecified, derive)
        .map_err(|_| ValueEncryptionError)
}

/// Returns a constant nonce, which is safe because each key encrypts only one value.
fn once() -> Nonce {
    Nonce::assume_unique_for_key([0; NONCE_LEN])
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::random::SystemRandom;
    use proptest::prelude::*;

    #[test]
    fn only_the_recipient_can_decrypt_a_value() {
        let (mine, other) = (
            ValueDecryptionKey::generate(&mut SystemRandom),
            ValueDecryptionKey::generate(&mut SystemRandom),
        );
        for value in [&b""[..], b"hunter2"] {
            let sealed = mine.public().encrypt(value, &mut SystemRandom).unwrap();
            assert_eq!(mine.decrypt(&sealed).as_deref(), Ok(value));
            assert_eq!(other.decrypt(&sealed), Err(ValueEncryptionError));
            assert!(value.is_empty() || !sealed.windows(value.len()).any(|part| part == value));
            assert_ne!(sealed, mine.public().encrypt(value, &mut SystemRandom).unwrap());
            for place in 0..sealed.len() {
                let mut damaged = sealed.clone();
                damaged[place] ^= 1;
                assert_eq!(mine.decrypt(&damaged), Err(ValueEncryptionError), "bit of byte {place}");
            }
        }
    }

    proptest! {
        #[test]
        fn no_bytes_panic(sealed in prop::collection::vec(any::<u8>(), 0..80), key: [u8; 32]) {
            let _ = ValueDecryptionKey::generate(&mut SystemRandom).decrypt(&sealed);
            let _ = ValueEncryptionKey(key).encrypt(&sealed, &mut SystemRandom);
        }
    }
}
