//! The unlock key, which users need to unlock managers if autolock is enabled. It is the same for the whole cluster.
//! Managers never store it unencrypted on disk.

use std::fmt;

use base64::Engine;
use base64::engine::general_purpose::STANDARD_NO_PAD as BASE64;
use zeroize::Zeroizing;

use crate::object::sensitive::Sensitive;
use crate::random::Random;

const PREFIX: &str = "SWMKEY-1-";
const BYTES: usize = 32;

/// Error for a text that is not a valid unlock key. The error does not contain the text, which may be a key with a
/// typing error.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid key string")]
pub struct InvalidUnlockKey;

/// An unlock key: 32 random bytes, which are erased from memory when they are dropped.
#[derive(Clone, PartialEq, Eq)]
pub struct UnlockKey(Zeroizing<[u8; BYTES]>);

impl UnlockKey {
    pub fn generate(random: &mut dyn Random) -> Self {
        let mut bytes = Zeroizing::new([0; BYTES]);
        random.fill(bytes.as_mut_slice());
        Self(bytes)
    }

    /// Parses a key in the form `SWMKEY-1-` and base64 without padding. Whitespace around it is ignored.
    pub fn parse(text: &str) -> Result<Self, InvalidUnlockKey> {
        let encoded = text.trim().strip_prefix(PREFIX).ok_or(InvalidUnlockKey)?;
        let mut bytes = Zeroizing::new([0; BYTES]);
        // The buffer is larger than a key, so that the decoded length shows whether the text is too long.
        let mut room = Zeroizing::new([0; BYTES + 3]);
        match BASE64.decode_slice(encoded, room.as_mut_slice()) {
            Ok(BYTES) => bytes.copy_from_slice(&room[..BYTES]),
            _ => return Err(InvalidUnlockKey),
        }
        Ok(Self(bytes))
    }

    /// Returns the key in the form in which users receive it: `SWMKEY-1-` and base64.
    pub fn to_text(&self) -> Sensitive {
        let mut text = String::with_capacity(PREFIX.len() + BYTES * 2);
        text.push_str(PREFIX);
        BASE64.encode_string(self.0.as_slice(), &mut text);
        Sensitive::new(text)
    }

    /// Returns the unencrypted bytes of the key. No other method except `to_text` exposes them.
    pub fn reveal(&self) -> &[u8; BYTES] {
        &self.0
    }
}

impl fmt::Debug for UnlockKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("UnlockKey(..)")
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::random::SystemRandom;

    #[test]
    fn unlock_key_round_trips_through_text() {
        let key = UnlockKey::generate(&mut SystemRandom);
        let text = key.to_text();
        assert_eq!(text.reveal().len(), PREFIX.len() + 43);
        assert!(UnlockKey::parse(text.reveal()).unwrap() == key);
        assert!(UnlockKey::parse(&format!(" {}\n", text.reveal())).unwrap() == key);
        assert!(UnlockKey::generate(&mut SystemRandom) != key);
        assert_eq!(format!("{key:?}"), "UnlockKey(..)");
    }

    #[test]
    fn invalid_unlock_keys_are_rejected() {
        let text = UnlockKey::generate(&mut SystemRandom).to_text();
        let text = text.reveal();
        let cases = [
            "".to_owned(),
            "SWMKEY-1-".to_owned(),
            text.replace("-1-", "-2-"),
            text[..text.len() - 1].to_owned(),
            format!("{text}A"),
            format!("{text}="),
            format!("{text}{text}"),
            text.replace(PREFIX, "swmkey-1-"),
        ];
        for case in cases {
            assert!(UnlockKey::parse(&case).is_err(), "{case}");
        }
    }
}
