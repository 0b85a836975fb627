//! Creates values of any type that serde can decode, and records which fields and variants they contain.
//!
//! Each field is set, each list has one element, and each number and text is different. Enums use their variants in turn.

use std::any::type_name;
use std::collections::{BTreeMap, BTreeSet};

use serde::de::value::{Error, StrDeserializer};
use serde::de::{self, DeserializeOwned, DeserializeSeed, Deserializer, Visitor};

/// Creates values of one type, until they contain each of its variants.
#[derive(Default)]
pub struct ValueGenerator {
    /// Number of values that were created of each enum.
    turns: BTreeMap<&'static str, usize>,
    /// Names of the types, fields and variants in the current value: `Task`, `Task.id`, `TaskState::New`.
    names: BTreeSet<String>,
    /// Names of all variants of the enums that were reached.
    pub variants: BTreeSet<String>,
    last_number: u16,
    /// `true` if the next value is directly inside of an `Option`.
    is_optional: bool,
}

impl ValueGenerator {
    /// Returns the next value, and the names of its types, fields and variants.
    pub fn next<T: DeserializeOwned>(&mut self) -> (T, BTreeSet<String>) {
        self.last_number = 0;
        let value =
            T::deserialize(&mut *self).unwrap_or_else(|error| panic!("{}: {error}", type_name::<T>()));
        (value, std::mem::take(&mut self.names))
    }

    fn number(&mut self) -> u16 {
        self.is_optional = false;
        self.last_number += 1;
        self.last_number
    }

    fn elements(&mut self, left: usize) -> Elements<'_> {
        self.is_optional = false;
        Elements { generator: self, left, first_number: None }
    }

    fn fields(&mut self, owner: &str, fields: &[&str]) -> Elements<'_> {
        self.names.insert(owner.into());
        self.names.extend(fields.iter().map(|field| format!("{owner}.{field}")));
        // Openraft only decodes a membership if its voters are among its nodes.
        let first_number = (owner == "Membership").then_some(self.last_number);
        Elements { first_number, ..self.elements(fields.len()) }
    }
}

macro_rules! values {
    ($($method:ident => $visit:ident($value:expr);)+) => {$(
        fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
            visitor.$visit(($value)(self.number()))
        }
    )+};
}

impl<'de> Deserializer<'de> for &mut ValueGenerator {
    type Error = Error;

    values! {
        deserialize_bool => visit_bool(|_| true);
        // The length of an address range is a `u8`. With 32, every IPv4 address is a valid range.
        deserialize_u8 => visit_u8(|_| 32);
        deserialize_any => visit_u16(|number| number);
        deserialize_u128 => visit_u128(u128::from);
        deserialize_str => visit_string(|number| format!("text{number}"));
        deserialize_string => visit_string(|number| format!("text{number}"));
        deserialize_bytes => visit_borrowed_bytes(|_| b"thirty-two bytes, such as a key.");
        deserialize_byte_buf => visit_borrowed_bytes(|_| b"thirty-two bytes, such as a key.");
    }

    serde::forward_to_deserialize_any! { i8 i16 i32 i64 u16 u32 u64 f32 f64 char unit_struct identifier ignored_any }

    fn is_human_readable(&self) -> bool {
        false
    }

    fn deserialize_unit<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_unit()
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        if std::mem::replace(&mut self.is_optional, true) {
            return Err(de::Error::custom("MessagePack cannot distinguish `Some(None)` from `None`"));
        }
        visitor.visit_some(self)
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(self, name: &str, visitor: V) -> Result<V::Value, Error> {
        self.names.insert(name.into());
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_seq(self.elements(1))
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_map(self.elements(1))
    }

    fn deserialize_tuple<V: Visitor<'de>>(self, length: usize, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_seq(self.elements(length))
    }

    fn deserialize_tuple_struct<V: Visitor<'de>>(
        self,
        name: &str,
        length: usize,
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.names.insert(name.into());
        visitor.visit_seq(self.elements(length))
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        name: &str,
        fields: &[&str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        visitor.visit_seq(self.fields(name, fields))
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        name: &str,
        variants: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        // An IPv6 address would not be a valid range with the length 32.
        let variants = if name == "IpAddr" { &variants[..1] } else { variants };
        let turn = self.turns.entry(type_name::<V::Value>()).or_default();
        let variant = variants[*turn % variants.len()];
        *turn += 1;
        let path = format!("{name}::{variant}");
        self.is_optional = false;
        self.variants.extend(variants.iter().map(|variant| format!("{name}::{variant}")));
        self.names.extend([name.into(), path.clone()]);
        visitor.visit_enum(ChosenVariant { generator: self, variant, path })
    }
}

/// The elements of a list, a tuple or a map, or the fields of a struct.
struct Elements<'a> {
    generator: &'a mut ValueGenerator,
    left: usize,
    /// If set, the numbers of each element start after this one, so that the elements repeat them.
    first_number: Option<u16>,
}

impl<'de> de::SeqAccess<'de> for Elements<'_> {
    type Error = Error;

    fn next_element_seed<T: DeserializeSeed<'de>>(&mut self, seed: T) -> Result<Option<T::Value>, Error> {
        let Some(left) = self.left.checked_sub(1) else { return Ok(None) };
        self.left = left;
        self.generator.last_number = self.first_number.unwrap_or(self.generator.last_number);
        seed.deserialize(&mut *self.generator).map(Some)
    }
}

impl<'de> de::MapAccess<'de> for Elements<'_> {
    type Error = Error;

    fn next_key_seed<T: DeserializeSeed<'de>>(&mut self, seed: T) -> Result<Option<T::Value>, Error> {
        de::SeqAccess::next_element_seed(self, seed)
    }

    fn next_value_seed<T: DeserializeSeed<'de>>(&mut self, seed: T) -> Result<T::Value, Error> {
        seed.deserialize(&mut *self.generator)
    }
}

struct ChosenVariant<'a> {
    generator: &'a mut ValueGenerator,
    variant: &'static str,
    /// Name of the variant together with its enum.
    path: String,
}

impl<'de> de::EnumAccess<'de> for ChosenVariant<'_> {
    type Error = Error;
    type Variant = Self;

    fn variant_seed<T: DeserializeSeed<'de>>(self, seed: T) -> Result<(T::Value, Self), Error> {
        Ok((seed.deserialize(StrDeserializer::new(self.variant))?, self))
    }
}

impl<'de> de::VariantAccess<'de> for ChosenVariant<'_> {
    type Error = Error;

    fn unit_variant(self) -> Result<(), Error> {
        Ok(())
    }

    fn newtype_variant_seed<T: DeserializeSeed<'de>>(self, seed: T) -> Result<T::Value, Error> {
        seed.deserialize(self.generator)
    }

    fn tuple_variant<V: Visitor<'de>>(self, length: usize, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_seq(self.generator.elements(length))
    }

    fn struct_variant<V: Visitor<'de>>(self, fields: &[&str], visitor: V) -> Result<V::Value, Error> {
        visitor.visit_seq(self.generator.fields(&self.path, fields))
    }
}
