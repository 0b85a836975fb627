//! IDs: 128 random bits, written as 25 base36 digits. Each kind of object has an ID type of its own.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::random::Random;

/// Number of characters of an ID in text form.
pub const ID_LENGTH: usize = 25;
/// Number of characters of a shortened ID, as shown in narrow tables.
pub const SHORT_ID_LENGTH: usize = 12;

const DIGITS: &[u8; 36] = b"0123456789abcdefghijklmnopqrstuvwxyz";

/// Error for a text that is not a valid ID.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("'{text}' is not a valid ID: expected {ID_LENGTH} characters of 0-9 and a-z")]
pub struct InvalidId {
    pub text: String,
}

/// Formats a number as 25 base36 digits. Because of the leading zeros, texts sort in the same order as numbers.
pub fn to_base36(value: u128) -> String {
    with_base36(value, str::to_owned)
}

/// Formats a number like `to_base36`, but without a heap allocation. Must be fast, because a list of tasks contains
/// many IDs: the slow 128-bit division therefore runs only once for every twelve digits.
fn with_base36<T>(mut value: u128, use_it: impl FnOnce(&str) -> T) -> T {
    const TWELVE_DIGITS: u128 = 36u128.pow(12);
    let mut digits = [b'0'; ID_LENGTH];
    for part in digits.rchunks_mut(12) {
        let mut rest = (value % TWELVE_DIGITS) as u64;
        value /= TWELVE_DIGITS;
        for digit in part.iter_mut().rev() {
            *digit = DIGITS[(rest % 36) as usize];
            rest /= 36;
        }
    }
    use_it(std::str::from_utf8(&digits).expect("digits are ASCII"))
}

/// Parses exactly 25 lowercase base36 digits. Their value must fit in 128 bits.
pub fn from_base36(text: &str) -> Result<u128, InvalidId> {
    let invalid = || InvalidId { text: text.chars().take(64).collect() };
    if text.len() != ID_LENGTH {
        return Err(invalid());
    }
    text.bytes().try_fold(0u128, |value, byte| {
        let digit = match byte {
            b'0'..=b'9' => byte - b'0',
            b'a'..=b'z' => byte - b'a' + 10,
            _ => return Err(invalid()),
        };
        value.checked_mul(36).and_then(|value| value.checked_add(digit.into())).ok_or_else(invalid)
    })
}

/// Returns 128 random bits. The highest bit is always set, so that no ID starts with a series of zeros.
pub fn random_bits(random: &mut dyn Random) -> u128 {
    let high = u128::from(random.next_u64() | 1 << 63);
    high << 64 | u128::from(random.next_u64())
}

macro_rules! id_type {
    ($(#[$doc:meta])* $name:ident) => {
        $(#[$doc])*
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
        pub struct $name(pub u128);

        impl $name {
            pub fn generate(random: &mut dyn Random) -> Self {
                Self(random_bits(random))
            }

            /// Returns the first characters of the ID, for narrow tables.
            pub fn short(&self) -> String {
                self.to_string().chars().take(SHORT_ID_LENGTH).collect()
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                with_base36(self.0, |text| f.pad(text))
            }
        }

        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                with_base36(self.0, |text| f.write_str(text))
            }
        }

        impl FromStr for $name {
            type Err = InvalidId;

            fn from_str(text: &str) -> Result<Self, InvalidId> {
                from_base36(text).map(Self)
            }
        }

        impl Serialize for $name {
            fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                if serializer.is_human_readable() {
                    serializer.collect_str(self)
                } else {
                    serializer.serialize_u128(self.0)
                }
            }
        }

        impl<'de> Deserialize<'de> for $name {
            fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                if deserializer.is_human_readable() {
                    let text = <std::borrow::Cow<'de, str>>::deserialize(deserializer)?;
                    text.parse().map_err(serde::de::Error::custom)
                } else {
                    u128::deserialize(deserializer).map(Self)
                }
            }
        }
    };
}

id_type!(
    /// ID of a node. Also the common name of its certificate, and its identifier in gossip.
    NodeId
);
id_type!(
    /// ID of a cluster. Also the organization in all certificates of the cluster.
    ClusterId
);
id_type!(
    /// ID of a job that copies, backs up or restores volumes.
    VolumeJobId
);
id_type!(
    /// ID of the certificate of a domain.
    CertificateId
);
id_type!(
    /// ID of a target for notifications.
    NotificationTargetId
);
id_type!(
    /// Identifies a reboot or a replacement of nodes.
    MaintenanceId
);
id_type!(
    /// ID of a stored problem that the leader has observed.
    DoubtId
);
id_type!(
    /// ID of a service.
    ServiceId
);
id_type!(
    /// ID of a secret or config.
    PayloadId
);
id_type!(
    /// ID of a cluster network.
    NetworkId
);
id_type!(
    /// ID of a revision of a stack.
    StackRevisionId
);
id_type!(
    /// ID of the record of a volume's data on one node.
    VolumeCopyId
);
id_type!(
    /// ID of a task. IDs are never reused, and a task never moves to another node: its replacement is a new task.
    TaskId
);

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn text_and_number_are_the_same_id(value: u128) {
            let text = to_base36(value);
            prop_assert_eq!(text.len(), ID_LENGTH);
            prop_assert_eq!(from_base36(&text), Ok(value));
        }

        #[test]
        fn text_order_is_number_order(a: u128, b: u128) {
            prop_assert_eq!(to_base36(a).cmp(&to_base36(b)), a.cmp(&b));
        }

        #[test]
        fn no_text_panics(text in ".{0,40}") {
            let _ = from_base36(&text);
        }
    }

    #[test]
    fn base36_format_is_stable() {
        let cases = [
            (0, "0000000000000000000000000"),
            (35, "000000000000000000000000z"),
            (36u128.pow(12), "0000000000001000000000000"),
            (36u128.pow(24) * 3 + 36, "3000000000000000000000010"),
            (u128::MAX, "f5lxx1zz5pnorynqglhzmsp33"),
        ];
        for (number, text) in cases {
            assert_eq!(to_base36(number), text);
        }
    }

    #[test]
    fn invalid_ids_are_rejected() {
        for text in ["", "abc", "zzzzzzzzzzzzzzzzzzzzzzzzz", "ABCDEFGHIJKLMNOPQRSTUVWXY", "äääääääääääää"]
        {
            assert!(text.parse::<NodeId>().is_err(), "{text}");
        }
    }
}
