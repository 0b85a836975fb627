//! Decodes each type only from the form in which `codec` encodes it. Pure.
//!
//! The decoder of `rmp-serde` offers every form to every type, for example a struct as a list or as bytes. The compiler
//! generates all these combinations, which made the program a fifth larger. Keep the generic functions here short, because
//! they exist once for each type.

use serde::de::value::{BorrowedStrDeserializer, Error};
use serde::de::{DeserializeSeed, EnumAccess, Error as _, MapAccess, SeqAccess, VariantAccess, Visitor};
use serde::{Deserialize, Deserializer};

use super::tokens::{TokenReader, WireToken};

type Names = &'static [&'static str];

impl<'de> Deserializer<'de> for &mut TokenReader<'de> {
    type Error = Error;

    fn is_human_readable(&self) -> bool {
        false
    }

    // Few types call the `deserialize_*` methods for these primitives, so the methods share `deserialize_any`.
    serde::forward_to_deserialize_any! {
        bool i8 i16 i32 i64 u8 u16 u32 u64 f32 f64 char bytes byte_buf unit ignored_any
    }

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        match self.token()? {
            WireToken::Nil => visitor.visit_unit(),
            WireToken::Bool(value) => visitor.visit_bool(value),
            WireToken::Unsigned(value) => visitor.visit_u64(value),
            WireToken::Signed(value) => visitor.visit_i64(value),
            WireToken::Float(value) => visitor.visit_f64(value),
            WireToken::Text(text) => visitor.visit_borrowed_str(text),
            WireToken::Bytes(bytes) => visitor.visit_borrowed_bytes(bytes),
            WireToken::List(left) => WireElements { reader: self, left }.visit_list(visitor),
            WireToken::Map(left) => WireElements { reader: self, left }.visit_map(visitor),
        }
    }

    fn deserialize_u128<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_u128(u128::from_be_bytes(self.wide_number()?))
    }

    fn deserialize_i128<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_i128(i128::from_be_bytes(self.wide_number()?))
    }

    fn deserialize_str<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_borrowed_str(self.text()?)
    }

    fn deserialize_string<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.deserialize_str(visitor)
    }

    fn deserialize_identifier<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_str(self.text()?)
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        if self.skip_nil() { visitor.visit_none() } else { visitor.visit_some(self) }
    }

    fn deserialize_unit_struct<V: Visitor<'de>>(self, _: &str, visitor: V) -> Result<V::Value, Error> {
        WireElements::of_list(self)?.finish()?;
        visitor.visit_unit()
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(self, _: &str, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        WireElements::of_list(self)?.visit_list(visitor)
    }

    fn deserialize_tuple<V: Visitor<'de>>(self, _: usize, visitor: V) -> Result<V::Value, Error> {
        self.deserialize_seq(visitor)
    }

    fn deserialize_tuple_struct<V: Visitor<'de>>(
        self,
        _: &str,
        _: usize,
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.deserialize_seq(visitor)
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        WireElements::of_map(self)?.visit_map(visitor)
    }

    fn deserialize_struct<V: Visitor<'de>>(self, _: &str, _: Names, visitor: V) -> Result<V::Value, Error> {
        WireElements::of_map(self)?.visit_map(visitor)
    }

    fn deserialize_enum<V: Visitor<'de>>(self, _: &str, _: Names, visitor: V) -> Result<V::Value, Error> {
        let (name, has_fields) = read_variant(self)?;
        let result = visitor.visit_enum(WireVariant { reader: self, name, has_fields });
        if has_fields {
            self.leave();
        }
        result
    }
}

/// The unread elements of a list, or entries of a map.
struct WireElements<'a, 'de> {
    reader: &'a mut TokenReader<'de>,
    left: usize,
}

impl<'a, 'de> WireElements<'a, 'de> {
    fn of_list(reader: &'a mut TokenReader<'de>) -> Result<Self, Error> {
        match reader.token()? {
            WireToken::List(left) => Ok(Self { reader, left }),
            other => Err(other.instead_of("a list")),
        }
    }

    fn of_map(reader: &'a mut TokenReader<'de>) -> Result<Self, Error> {
        match reader.token()? {
            WireToken::Map(left) => Ok(Self { reader, left }),
            other => Err(other.instead_of("a map")),
        }
    }

    fn visit_list<V: Visitor<'de>>(mut self, visitor: V) -> Result<V::Value, Error> {
        let value = visitor.visit_seq(&mut self)?;
        self.finish()?;
        Ok(value)
    }

    fn visit_map<V: Visitor<'de>>(mut self, visitor: V) -> Result<V::Value, Error> {
        let value = visitor.visit_map(&mut self)?;
        self.finish()?;
        Ok(value)
    }

    fn finish(self) -> Result<(), Error> {
        self.reader.leave();
        if self.left == 0 { Ok(()) } else { Err(Error::custom("more elements than expected")) }
    }

    fn next<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, Error> {
        if self.left == 0 {
            return Ok(None);
        }
        self.left -= 1;
        seed.deserialize(&mut *self.reader).map(Some)
    }
}

impl<'de> SeqAccess<'de> for WireElements<'_, 'de> {
    type Error = Error;

    fn next_element_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, Error> {
        self.next(seed)
    }

    fn size_hint(&self) -> Option<usize> {
        Some(self.left)
    }
}

impl<'de> MapAccess<'de> for WireElements<'_, 'de> {
    type Error = Error;

    fn next_key_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, Error> {
        self.next(seed)
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value, Error> {
        seed.deserialize(&mut *self.reader)
    }
}

/// Returns the name of a variant, and whether fields follow. A variant without fields is encoded as its name, and every
/// other variant as a map from its name to its fields.
fn read_variant<'de>(reader: &mut TokenReader<'de>) -> Result<(&'de str, bool), Error> {
    match reader.token()? {
        WireToken::Text(name) => Ok((name, false)),
        WireToken::Map(1) => Ok((reader.text()?, true)),
        other => Err(other.instead_of("a variant")),
    }
}

struct WireVariant<'a, 'de> {
    reader: &'a mut TokenReader<'de>,
    name: &'de str,
    has_fields: bool,
}

impl<'a, 'de> WireVariant<'a, 'de> {
    fn fields(self) -> Result<&'a mut TokenReader<'de>, Error> {
        if self.has_fields { Ok(self.reader) } else { Err(Error::custom("a variant lacks its fields")) }
    }
}

impl<'de> EnumAccess<'de> for WireVariant<'_, 'de> {
    type Error = Error;
    type Variant = Self;

    fn variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<(S::Value, Self), Error> {
        Ok((seed.deserialize(BorrowedStrDeserializer::<Error>::new(self.name))?, self))
    }
}

impl<'de> VariantAccess<'de> for WireVariant<'_, 'de> {
    type Error = Error;

    fn unit_variant(self) -> Result<(), Error> {
        if self.has_fields { <()>::deserialize(self.reader) } else { Ok(()) }
    }

    fn newtype_variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<S::Value, Error> {
        seed.deserialize(self.fields()?)
    }

    fn tuple_variant<V: Visitor<'de>>(self, _: usize, visitor: V) -> Result<V::Value, Error> {
        self.fields()?.deserialize_seq(visitor)
    }

    fn struct_variant<V: Visitor<'de>>(self, _: Names, visitor: V) -> Result<V::Value, Error> {
        self.fields()?.deserialize_map(visitor)
    }
}
