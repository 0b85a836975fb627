//! Encodes stored objects and messages as MessagePack with named fields, so that their types can grow.
//!
//! A new field needs `#[serde(default, skip_serializing_if = "is_default")]`. Older data then remains readable, and
//! values that do not use the field keep their bytes. `common/design/formats.md` explains the choice of the format.
//!
//! Not here: when a new field may be used (`object::level`), and the datagrams of gossip, which have their own format.

use std::collections::BTreeMap;
use std::{fmt, io};

use serde::Serialize;
use serde::de::value::StrDeserializer;
use serde::de::{DeserializeOwned, IgnoredAny};

use super::tokens::TokenReader;
use crate::foreign_text;

/// First byte of each encoded value. New fields, variants and types do not change it.
pub const FORMAT: u8 = 2;

/// Size of a new buffer. Most values fit, so that the buffer need not move.
const USUAL_BYTES: usize = 1024;
/// Maximum length of the description of invalid data. The description can quote names that a peer has chosen.
const REASON_CHARS_MAX: usize = 200;

/// Why bytes could not be decoded.
#[derive(Debug, thiserror::Error)]
pub enum DecodeError {
    #[error("there is nothing to decode")]
    Empty,
    #[error("unknown format {found}: this version of swarm reads format {FORMAT}")]
    Format { found: u8 },
    #[error("unexpected data after the end of the value")]
    Trailing,
    #[error("the data contains fields that this version of swarm does not know")]
    UnknownFields,
    #[error("damaged or unknown data: {0}")]
    Content(String),
}

/// Encodes a value, after the byte `FORMAT`.
pub fn encode<T: Serialize>(value: &T) -> Vec<u8> {
    let mut bytes = new_buffer();
    encode_into(&mut bytes, value);
    bytes
}

/// Returns an empty buffer for `encode_into`.
pub fn new_buffer() -> Vec<u8> {
    Vec::with_capacity(USUAL_BYTES)
}

/// Appends the result of `encode` to `bytes`.
pub fn encode_into<T: Serialize>(bytes: &mut Vec<u8>, value: &T) {
    bytes.push(FORMAT);
    write(bytes, value);
}

/// Returns the length of `encode(value)` without creating a copy of the value's secrets.
pub fn encoded_bytes<T: Serialize>(value: &T) -> usize {
    let mut counter = ByteCounter(size_of_val(&FORMAT));
    write(&mut counter, value);
    counter.0
}

/// Decodes the output of `encode`. Ignores unknown fields, because the sender can have a newer version. An unknown
/// variant of an enum is an error.
pub fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, DecodeError> {
    let mut reader = open(bytes)?;
    match T::deserialize(&mut reader) {
        Ok(value) if reader.is_at_end() => Ok(value),
        Ok(_) => Err(DecodeError::Trailing),
        Err(error) => Err(invalid_content(error)),
    }
}

/// Like `decode`, but unknown fields are an error. The replicated state is decoded with this function, because a
/// manager that drops a field would have a different state than the other managers.
pub fn decode_exactly<T: Serialize + DeserializeOwned>(bytes: &[u8]) -> Result<T, DecodeError> {
    let value = decode(bytes)?;
    if encoded_bytes(&value) < bytes.len() { Err(DecodeError::UnknownFields) } else { Ok(value) }
}

/// If `bytes` contain a variant that the enum `T` does not have, returns its name. Unknown variants of nested enums do
/// not count.
pub fn unknown_variant<T: DeserializeOwned>(bytes: &[u8]) -> Option<String> {
    // A variant without fields is encoded as its name, and every other variant as a map from its name to its fields.
    const MAP_WITH_ONE_ENTRY: u8 = 0x81;
    let name: String = match bytes.get(1) {
        Some(&MAP_WITH_ONE_ENTRY) => {
            decode::<BTreeMap<String, IgnoredAny>>(bytes).ok()?.into_keys().next()?
        }
        _ => decode(bytes).ok()?,
    };
    let probe = T::deserialize(StrDeserializer::<VariantProbe>::new(&name));
    matches!(probe, Err(VariantProbe::Unknown)).then(|| printable(&name))
}

/// Returns `true` if a field has its default value, and can therefore be left out.
pub fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

fn write<T: Serialize>(writer: &mut dyn io::Write, value: &T) {
    rmp_serde::encode::write_named(writer, value).expect("the project's types can be encoded in memory");
}

fn open(bytes: &[u8]) -> Result<TokenReader<'_>, DecodeError> {
    match bytes.split_first() {
        None => Err(DecodeError::Empty),
        Some((&FORMAT, body)) => Ok(TokenReader::new(body)),
        Some((&found, _)) => Err(DecodeError::Format { found }),
    }
}

fn invalid_content(error: serde::de::value::Error) -> DecodeError {
    DecodeError::Content(printable(&error.to_string()))
}

fn printable(text: &str) -> String {
    foreign_text::clean(text, REASON_CHARS_MAX)
}

struct ByteCounter(usize);

impl io::Write for ByteCounter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0 += bytes.len();
        Ok(bytes.len())
    }

    fn write_all(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.write(bytes).map(drop)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Error type that records whether an enum has rejected the name of a variant.
#[derive(Debug, thiserror::Error)]
enum VariantProbe {
    #[error("unknown variant")]
    Unknown,
    #[error("known variant without its fields")]
    Known,
}

impl serde::de::Error for VariantProbe {
    fn custom<T: fmt::Display>(_: T) -> Self {
        Self::Known
    }

    fn unknown_variant(_: &str, _: &'static [&'static str]) -> Self {
        Self::Unknown
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::tokens::ELEMENTS_MAX;
    use proptest::prelude::*;
    use serde::Deserialize;

    type CodecSample = (u64, String, Vec<Option<u128>>, bool);

    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    enum OldMessage {
        Ping,
        Run { image: String, state: OldState },
    }

    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    enum OldState {
        Running,
    }

    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    enum NewMessage {
        Pause,
        Run {
            #[serde(default, skip_serializing_if = "is_default")]
            priority: u8,
            image: String,
            state: NewState,
        },
        Move(u64),
    }

    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    enum NewState {
        Frozen,
        Running,
    }

    fn old_run() -> OldMessage {
        OldMessage::Run { image: "web".into(), state: OldState::Running }
    }

    fn new_run(priority: u8, state: NewState) -> NewMessage {
        NewMessage::Run { priority, image: "web".into(), state }
    }

    proptest! {
        #[test]
        fn encoded_value_is_decoded_again(value: CodecSample) {
            prop_assert_eq!(encoded_bytes(&value), encode(&value).len());
            prop_assert_eq!(decode_exactly::<CodecSample>(&encode(&value)).unwrap(), value);
        }

        #[test]
        fn numbers_of_every_width_are_decoded(number: i64, shift in 0..64, others: (f32, f64, i128, char, ())) {
            let value = (number >> shift, number.unsigned_abs() >> shift, others);
            prop_assert_eq!(decode(&encode(&value)).ok(), Some(value));
        }

        #[test]
        fn damaged_data_has_the_same_meaning_as_for_the_library(value: CodecSample, at: prop::sample::Index, byte: u8) {
            let mut bytes = encode(&(value, old_run()));
            *at.get_mut(&mut bytes) = byte;
            if let Ok(decoded) = decode::<(CodecSample, OldMessage)>(&bytes) {
                prop_assert_eq!(rmp_serde::from_slice(&bytes[1..]).ok(), Some(decoded));
            }
        }

        #[test]
        fn no_bytes_panic(bytes: Vec<u8>) {
            let _ = decode::<CodecSample>(&bytes);
            let _ = unknown_variant::<OldMessage>(&[&[FORMAT], &bytes[..]].concat());
        }

        #[test]
        fn truncated_value_is_rejected(value: CodecSample, cut in 1usize..8) {
            let bytes = encode(&value);
            prop_assert!(decode::<CodecSample>(&bytes[..bytes.len().saturating_sub(cut)]).is_err());
        }

        #[test]
        fn trailing_bytes_are_rejected(value: CodecSample, more in prop::collection::vec(any::<u8>(), 1..4)) {
            let result = decode::<CodecSample>(&[encode(&value), more].concat());
            prop_assert!(matches!(result, Err(DecodeError::Trailing)), "{result:?}");
        }
    }

    #[test]
    fn unused_new_field_changes_no_byte() {
        assert_eq!(encode(&new_run(0, NewState::Running)), encode(&old_run()));
        assert_eq!(decode_exactly::<NewMessage>(&encode(&old_run())).unwrap(), new_run(0, NewState::Running));
    }

    #[test]
    fn unknown_field_is_ignored_unless_decoded_exactly() {
        let bytes = encode(&new_run(7, NewState::Running));
        assert_eq!(decode::<OldMessage>(&bytes).unwrap(), old_run());
        assert!(matches!(decode_exactly::<OldMessage>(&bytes), Err(DecodeError::UnknownFields)));
    }

    #[test]
    fn only_unknown_variants_of_the_outer_enum_are_named() {
        #[rustfmt::skip]
        let cases = [
            (NewMessage::Pause,            Some("Pause")),
            (NewMessage::Move(3),          Some("Move")),
            (new_run(0, NewState::Frozen), None),
        ];
        for (message, name) in cases {
            assert!(decode::<OldMessage>(&encode(&message)).is_err(), "{message:?}");
            assert_eq!(unknown_variant::<OldMessage>(&encode(&message)).as_deref(), name);
        }
    }

    #[test]
    fn long_values_are_decoded() {
        for length in [15, 16, 31, 32, 255, 256, 65_535, 65_536] {
            let map: BTreeMap<_, _> = (0..length).map(|key| (key, NewMessage::Move(1))).collect();
            let value =
                ("x".repeat(length), serde_bytes::ByteBuf::from(vec![1; length]), vec![[(); 0]; length], map);
            assert!(decode(&encode(&value)).is_ok_and(|decoded| value == decoded), "{length}");
        }
    }

    #[test]
    fn elements_are_not_taken_from_a_neighbouring_value() {
        // A list with two elements, of which the first contains the second.
        assert!(decode::<((u8,), u8)>(&[FORMAT, 0x92, 0x92, 1, 2]).is_err());
        assert!(decode::<NewMessage>(&[encode(&"Move"), vec![3]].concat()).is_err());
    }

    #[test]
    fn forged_length_allocates_no_memory() {
        for marker in [0xc6, 0xdb, 0xdd, 0xdf] {
            let huge_length = [FORMAT, marker, 0xff, 0xff, 0xff, 0xff];
            assert!(decode::<Vec<u8>>(&huge_length).is_err());
            assert!(decode::<String>(&huge_length).is_err());
        }
    }

    #[test]
    fn number_of_elements_is_limited_but_not_their_size() {
        let length = u32::try_from(ELEMENTS_MAX + 1).unwrap().to_be_bytes();
        let empty_texts = [&[FORMAT, 0xdd][..], &length, &vec![0xa0; ELEMENTS_MAX + 1]].concat();
        assert!(decode::<Vec<String>>(&empty_texts).unwrap_err().to_string().ends_with("too many elements"));
        let large = (old_run(), u128::MAX, None::<u8>, -1, 0.5, true, "x".repeat(ELEMENTS_MAX));
        assert!(decode(&encode(&large)).is_ok_and(|decoded| large == decoded));
    }

    #[test]
    fn deeply_nested_value_is_rejected() {
        let lists = [&[FORMAT][..], &[0x91; 100_000], &[0]].concat();
        assert!(matches!(decode::<IgnoredAny>(&lists), Err(DecodeError::Content(_))));
    }

    #[test]
    fn unknown_format_is_named() {
        let error = decode::<u8>(&[9, 1]).unwrap_err();
        assert_eq!(error.to_string(), "unknown format 9: this version of swarm reads format 2");
    }
}
