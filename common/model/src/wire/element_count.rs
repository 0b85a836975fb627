//! Counts the elements of an encoded value without storing them. Pure.
//!
//! An element can take one byte in a message and dozens of bytes in memory. The size limit of a message alone would
//! therefore let a peer allocate hundreds of megabytes.

use std::fmt;

use serde::de::{self, DeserializeSeed, Deserializer, MapAccess, SeqAccess, Visitor};

/// Number of elements that the rest of a value may still contain. List elements and entries of maps and structs count.
pub(super) struct ElementBudget(pub usize);

impl ElementBudget {
    fn spend<E: de::Error>(&mut self) -> Result<(), E> {
        self.0 = self.0.checked_sub(1).ok_or_else(|| E::custom("too many elements"))?;
        Ok(())
    }
}

impl<'de> DeserializeSeed<'de> for &mut ElementBudget {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<(), D::Error> {
        deserializer.deserialize_any(self)
    }
}

macro_rules! accept {
    ($($method:ident($($value:ty)?))+) => {
        $(fn $method<E>(self $(, _: $value)?) -> Result<(), E> {
            Ok(())
        })+
    };
}

impl<'de> Visitor<'de> for &mut ElementBudget {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("any value")
    }

    accept! { visit_unit() visit_bool(bool) visit_i64(i64) visit_u64(u64) visit_f64(f64) visit_str(&str) visit_bytes(&[u8]) }

    fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<(), A::Error> {
        while list.next_element_seed(&mut *self)?.is_some() {
            self.spend()?;
        }
        Ok(())
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<(), A::Error> {
        while map.next_key_seed(&mut *self)?.is_some() {
            self.spend()?;
            map.next_value_seed(&mut *self)?;
        }
        Ok(())
    }
}
