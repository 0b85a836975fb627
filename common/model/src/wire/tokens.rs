//! Splits MessagePack into tokens, and limits the depth and the number of elements. Pure.
//!
//! Nothing here depends on the decoded type, so this code is compiled only once. `decoder` passes the tokens to serde.

use rmp::Marker;
use serde::de::value::Error;
use serde::de::{Error as _, Unexpected};

/// Maximum depth of nested values. The limit prevents a stack overflow.
const DEPTH_MAX: usize = 48;
/// Maximum number of list elements, map entries and fields in one value. An element can take one byte in a message and
/// dozens of bytes in memory, so the size limit of a message alone would let a peer allocate hundreds of megabytes.
pub(super) const ELEMENTS_MAX: usize = 2 << 20;

/// A simple value, or the length of a list or map whose elements follow.
pub(super) enum WireToken<'de> {
    Nil,
    Bool(bool),
    Unsigned(u64),
    Signed(i64),
    Float(f64),
    Text(&'de str),
    Bytes(&'de [u8]),
    List(usize),
    Map(usize),
}

impl WireToken<'_> {
    /// Returns the error for a token of the wrong type. It does not quote texts, which can be secrets.
    pub fn instead_of(&self, expected: &str) -> Error {
        let found = match self {
            Self::Nil => "nil",
            Self::Bool(_) => "a boolean",
            Self::Unsigned(_) | Self::Signed(_) | Self::Float(_) => "a number",
            Self::Text(_) => "a text",
            Self::Bytes(_) => "bytes",
            Self::List(_) => "a list",
            Self::Map(_) => "a map",
        };
        Error::invalid_type(Unexpected::Other(found), &expected)
    }
}

pub(super) struct TokenReader<'de> {
    rest: &'de [u8],
    depth: usize,
    elements: usize,
}

impl<'de> TokenReader<'de> {
    pub fn new(bytes: &'de [u8]) -> Self {
        Self { rest: bytes, depth: 0, elements: 0 }
    }

    pub fn is_at_end(&self) -> bool {
        self.rest.is_empty()
    }

    /// Reads the next token. The caller must call `leave` after the last element of a list or map.
    pub fn token(&mut self) -> Result<WireToken<'de>, Error> {
        let marker = Marker::from_u8(self.take(1)?[0]);
        let number = self.number_of(marker)?;
        let length = number as usize; // lengths have at most 32 bits
        Ok(match marker {
            Marker::Null => WireToken::Nil,
            Marker::False => WireToken::Bool(false),
            Marker::True => WireToken::Bool(true),
            Marker::FixPos(_) | Marker::U8 | Marker::U16 | Marker::U32 | Marker::U64 => {
                WireToken::Unsigned(number)
            }
            Marker::FixNeg(value) => WireToken::Signed(value.into()),
            Marker::I8 => WireToken::Signed((number as i8).into()),
            Marker::I16 => WireToken::Signed((number as i16).into()),
            Marker::I32 => WireToken::Signed((number as i32).into()),
            Marker::I64 => WireToken::Signed(number as i64),
            Marker::F32 => WireToken::Float(f32::from_bits(number as u32).into()),
            Marker::F64 => WireToken::Float(f64::from_bits(number)),
            Marker::FixStr(_) | Marker::Str8 | Marker::Str16 | Marker::Str32 => {
                WireToken::Text(str::from_utf8(self.take(length)?).map_err(Error::custom)?)
            }
            Marker::Bin8 | Marker::Bin16 | Marker::Bin32 => WireToken::Bytes(self.take(length)?),
            Marker::FixArray(_) | Marker::Array16 | Marker::Array32 => WireToken::List(self.enter(length)?),
            Marker::FixMap(_) | Marker::Map16 | Marker::Map32 => WireToken::Map(self.enter(length)?),
            _ => return Err(Error::custom("extension types are not supported")),
        })
    }

    pub fn leave(&mut self) {
        self.depth -= 1;
    }

    /// Skips the next token and returns `true` if it is nil.
    pub fn skip_nil(&mut self) -> bool {
        let is_nil = self.rest.first() == Some(&Marker::Null.to_u8());
        self.rest = &self.rest[usize::from(is_nil)..];
        is_nil
    }

    pub fn text(&mut self) -> Result<&'de str, Error> {
        match self.token()? {
            WireToken::Text(text) => Ok(text),
            other => Err(other.instead_of("a text")),
        }
    }

    /// Reads a number with 128 bits. MessagePack has no such type, so the encoder writes its bytes.
    pub fn wide_number(&mut self) -> Result<[u8; 16], Error> {
        match self.token()? {
            WireToken::Bytes(bytes) => {
                bytes.try_into().map_err(|_| Error::invalid_length(bytes.len(), &"16 bytes"))
            }
            other => Err(other.instead_of("16 bytes")),
        }
    }

    /// Returns the value or the length that is part of a marker, or follows it.
    fn number_of(&mut self, marker: Marker) -> Result<u64, Error> {
        use Marker::*;
        let width = match marker {
            FixPos(number) | FixStr(number) | FixArray(number) | FixMap(number) => return Ok(number.into()),
            U8 | I8 | Str8 | Bin8 => 1,
            U16 | I16 | Str16 | Bin16 | Array16 | Map16 => 2,
            U32 | I32 | F32 | Str32 | Bin32 | Array32 | Map32 => 4,
            U64 | I64 | F64 => 8,
            _ => 0,
        };
        Ok(self.take(width)?.iter().fold(0, |number, byte| number << 8 | u64::from(*byte)))
    }

    fn enter(&mut self, length: usize) -> Result<usize, Error> {
        // Each element takes at least one byte. Without this check, a forged length would reserve memory.
        if length > self.rest.len() {
            return Err(truncated());
        }
        self.elements += length;
        if self.elements > ELEMENTS_MAX {
            return Err(Error::custom("too many elements"));
        }
        self.depth += 1;
        if self.depth > DEPTH_MAX {
            return Err(Error::custom("too deeply nested"));
        }
        Ok(length)
    }

    fn take(&mut self, length: usize) -> Result<&'de [u8], Error> {
        let Some((taken, rest)) = self.rest.split_at_checked(length) else { return Err(truncated()) };
        self.rest = rest;
        Ok(taken)
    }
}

fn truncated() -> Error {
    Error::custom("unexpected end of the data")
}
