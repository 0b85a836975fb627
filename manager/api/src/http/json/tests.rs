//! Parses generated JSON in which every member of every type is set and the case of member names is random.

use std::fmt::Debug;

use proptest::prelude::*;
use serde::de::SeqAccess;
use serde::de::value::{Error as NoError, MapDeserializer};

use super::*;

proptest! {
    #[test]
    fn names_of_members_match_in_any_case(seed: u64) {
        check_each_body(seed);
    }
}

#[test]
fn names_of_members_match_in_lower_and_upper_case() {
    check_each_body(0);
    check_each_body(u64::MAX);
}

pub fn check_any_case<T: RequestBody + PartialEq + Debug>(seed: u64) {
    let mut sample = BodySample { json: String::new(), seed };
    let expected = T::deserialize(&mut sample).expect("every type has a sample");
    let json = sample.json;
    let body = read::<T>(json.as_bytes()).unwrap_or_else(|error| panic!("{error}: {json}"));
    assert_eq!(body, expected, "{json}");
}

#[test]
fn last_duplicate_member_is_used() {
    for (json, name) in [
        (r#"{"Name":"a","name":"b"}"#, "b"),
        (r#"{"NAME":"a","Name":"b","Name":"c"}"#, "c"),
        (r#"{"name":"a","Other":"b"}"#, "a"),
    ] {
        assert_eq!(read::<NodeSpec>(json.as_bytes()).expect(json).name, name, "{json}");
    }
}

#[test]
fn errors_contain_the_path_of_the_member() {
    #[rustfmt::skip]
    let cases = [
        (r#"["web"]"#,                                      "invalid type: sequence, expected an object"),
        (r#"{"Mode":[[3]]}"#,                               "Mode: invalid type: sequence, expected an object"),
        (r#"{"tasktemplate":{"containerspec":["x"]}}"#,     "TaskTemplate.ContainerSpec: invalid type: sequence, expected an object"),
        (r#"{"Labels":{"a":true}}"#,                        "Labels.a: invalid type: boolean `true`, expected a string"),
        (r#"{"EndpointSpec":{"Ports":[{"TargetPort":-1}]}}"#, "EndpointSpec.Ports.TargetPort: invalid value: integer `-1`, expected u32"),
        (r#"{"Name":}"#,                                    "expected value at line 1 column 9"),
    ];
    for (json, expected) in cases {
        assert_eq!(read::<ServiceSpec>(json.as_bytes()).expect_err(json).to_string(), expected, "{json}");
    }
}

/// Deserializer that invents a value with all members set, and writes the same value as JSON. The bits of `seed` select
/// the case of each letter in the member names.
struct BodySample {
    json: String,
    seed: u64,
}

impl BodySample {
    fn members(&mut self, names: &'static [&'static str], any_case: bool) -> SampleMembers<'_> {
        self.json.push('{');
        SampleMembers { sample: self, names: names.iter(), any_case }
    }

    fn respell(&mut self, name: &str) -> String {
        let letters = name.chars().map(|letter| {
            self.seed = self.seed.rotate_left(1);
            if self.seed & 1 == 0 { letter.to_ascii_lowercase() } else { letter.to_ascii_uppercase() }
        });
        letters.collect()
    }
}

macro_rules! numbers {
    ($($method:ident)+) => {
        $(fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, NoError> {
            self.json.push('7');
            visitor.visit_u64(7)
        })+
    };
}

impl<'de> Deserializer<'de> for &mut BodySample {
    type Error = NoError;

    numbers!(deserialize_i64 deserialize_u16 deserialize_u32 deserialize_u64 deserialize_f64);

    fn deserialize_bool<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, NoError> {
        self.json.push_str("true");
        visitor.visit_bool(true)
    }

    fn deserialize_string<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, NoError> {
        self.json.push_str("\"Text\"");
        visitor.visit_str("Text")
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, NoError> {
        visitor.visit_some(self)
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        visitor: V,
    ) -> Result<V::Value, NoError> {
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, NoError> {
        self.json.push('[');
        visitor.visit_seq(SampleItem(Some(self)))
    }

    /// Writes map keys in their original case, because the case of map keys matters.
    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, NoError> {
        visitor.visit_map(self.members(&["aKey"], false))
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, NoError> {
        visitor.visit_map(self.members(fields, true))
    }

    /// Invents an object for members that accept any JSON value.
    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, NoError> {
        self.json.push_str(r#"{"aKey":7}"#);
        visitor.visit_map(MapDeserializer::new([("aKey", 7)].into_iter()))
    }

    serde::forward_to_deserialize_any! {
        i8 i16 i32 i128 u8 u128 f32 char str bytes byte_buf unit unit_struct tuple tuple_struct enum identifier
        ignored_any
    }
}

struct SampleItem<'a>(Option<&'a mut BodySample>);

impl<'de> SeqAccess<'de> for SampleItem<'_> {
    type Error = NoError;

    fn next_element_seed<T: DeserializeSeed<'de>>(&mut self, seed: T) -> Result<Option<T::Value>, NoError> {
        let Some(sample) = self.0.take() else { return Ok(None) };
        let item = seed.deserialize(&mut *sample)?;
        sample.json.push(']');
        Ok(Some(item))
    }
}

struct SampleMembers<'a> {
    sample: &'a mut BodySample,
    names: std::slice::Iter<'static, &'static str>,
    any_case: bool,
}

impl<'de> MapAccess<'de> for SampleMembers<'_> {
    type Error = NoError;

    fn next_key_seed<K: DeserializeSeed<'de>>(&mut self, seed: K) -> Result<Option<K::Value>, NoError> {
        let Some(name) = self.names.next() else {
            self.sample.json.push('}');
            return Ok(None);
        };
        let spelled = if self.any_case { self.sample.respell(name) } else { (*name).to_owned() };
        let comma = if self.sample.json.ends_with('{') { "" } else { "," };
        self.sample.json.push_str(&format!("{comma}\"{spelled}\":"));
        seed.deserialize((*name).into_deserializer()).map(Some)
    }

    fn next_value_seed<V: DeserializeSeed<'de>>(&mut self, seed: V) -> Result<V::Value, NoError> {
        seed.deserialize(&mut *self.sample)
    }
}
