//! Types for confidential data. Their values never appear in logs or errors, and are erased from memory when the last
//! owner drops them.

use std::fmt;
use std::sync::Arc;

use serde::{Deserialize, Deserializer, Serialize, Serializer};
use zeroize::{Zeroize, Zeroizing};

/// A confidential text, such as a key, a token or a password.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Sensitive(String);

impl Sensitive {
    pub fn new(text: String) -> Self {
        Self(text)
    }

    /// Returns the confidential text. To find out where secrets can go, review the callers of this method.
    pub fn reveal(&self) -> &str {
        &self.0
    }
}

impl Drop for Sensitive {
    fn drop(&mut self) {
        self.0.zeroize();
    }
}

impl fmt::Debug for Sensitive {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Sensitive(..)")
    }
}

/// Confidential bytes, such as the value of a secret. Clones share the same memory, so that each value exists only
/// once.
#[derive(Clone, PartialEq, Eq)]
pub struct SensitiveBytes(Arc<Zeroizing<Vec<u8>>>);

impl SensitiveBytes {
    pub fn new(bytes: Vec<u8>) -> Self {
        Self(Arc::new(Zeroizing::new(bytes)))
    }

    /// Returns the confidential bytes. To find out where secrets can go, review the callers of this method.
    pub fn reveal(&self) -> &[u8] {
        &self.0
    }

    /// Returns the number of bytes, which is not confidential.
    pub fn length(&self) -> usize {
        self.0.len()
    }
}

impl fmt::Debug for SensitiveBytes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SensitiveBytes(..)")
    }
}

impl Serialize for SensitiveBytes {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(&self.0)
    }
}

impl<'de> Deserialize<'de> for SensitiveBytes {
    /// Deserializes all bytes at once. A vector that grows would leave copies of the secret in memory.
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        <&[u8]>::deserialize(deserializer).map(|bytes| Self::new(bytes.to_vec()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::codec;

    #[test]
    fn debug_output_hides_the_value_and_codec_keeps_it() {
        let (text, bytes) = (Sensitive::new("hunter2".into()), SensitiveBytes::new(b"hunter2".to_vec()));
        assert!(!format!("{text:?} {bytes:?}").contains("hunter2"));
        let again: (Sensitive, SensitiveBytes) = codec::decode(&codec::encode(&(&text, &bytes))).unwrap();
        assert_eq!(again, (text, bytes));
    }
}
