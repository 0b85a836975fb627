//! Parses request bodies and responses of secret providers like Docker does: the case of member names does not matter.
//!
//! Clients rely on this. docker-py, for example, sends `{"Mode": {"replicated": {"Replicas": 2}}}`. serde passes the
//! member names of a type to `deserialize_struct`, so one deserializer serves all types, at every depth. The keys of
//! maps, such as labels, keep their case.
//!
//! If a member occurs more than once, the last one is used. Structs are parsed from JSON objects, never from arrays.

use std::borrow::Cow;
use std::fmt::{self, Display};

use model::engine_api::access::{ClientCertRequest, ShareRequest};
use model::engine_api::entry::EntryRequest;
use model::engine_api::exec::{ExecCreateRequest, ExecStartRequest};
use model::engine_api::http::HttpSettingsRequest;
use model::engine_api::job::JobSettingsRequest;
use model::engine_api::network::{CreateRequest, UpdateRequest};
use model::engine_api::node::NodeSpec;
use model::engine_api::notification::NotificationTargetRequest;
use model::engine_api::payload::{PayloadSpec, RotateRequest};
use model::engine_api::problem::KnownProblemRequest;
use model::engine_api::reboot::RebootRequest;
use model::engine_api::recovery::ClusterRestoreRequest;
use model::engine_api::registry::RegistryLoginRequest;
use model::engine_api::secret_provider::SecretAnswer;
use model::engine_api::service::ServiceSpec;
use model::engine_api::stack::{BlobList, StackDeployRequest, StackRollbackRequest};
use model::engine_api::swarm::{InitRequest, JoinRequest, SwarmSpec, UnlockKey};
use model::engine_api::volume::{BackupTargetSpec, VolumeRequest};
use serde::Deserializer;
use serde::de::value::SeqDeserializer;
use serde::de::{self, DeserializeOwned, DeserializeSeed, IntoDeserializer, MapAccess, Visitor};
use serde_json::value::RawValue;

use crate::http::request::shortened;

/// A type that request bodies are parsed into. Add new types to `request_bodies!`, which also generates their tests.
pub trait RequestBody: DeserializeOwned {}

macro_rules! request_bodies {
    ($($body:ty),+ $(,)?) => {
        $(impl RequestBody for $body {})+

        #[cfg(test)]
        fn check_each_body(seed: u64) {
            $(tests::check_any_case::<$body>(seed);)+
        }
    };
}

request_bodies!(
    BackupTargetSpec,
    BlobList,
    ClientCertRequest,
    ClusterRestoreRequest,
    CreateRequest,
    EntryRequest,
    KnownProblemRequest,
    ExecCreateRequest,
    ExecStartRequest,
    HttpSettingsRequest,
    InitRequest,
    JobSettingsRequest,
    JoinRequest,
    NodeSpec,
    NotificationTargetRequest,
    PayloadSpec,
    RebootRequest,
    RegistryLoginRequest,
    RotateRequest,
    SecretAnswer,
    ServiceSpec,
    ShareRequest,
    StackDeployRequest,
    StackRollbackRequest,
    SwarmSpec,
    UnlockKey,
    UpdateRequest,
    VolumeRequest,
);

/// Parses a JSON document. The case of member names does not matter.
pub fn read<T: RequestBody>(bytes: &[u8]) -> Result<T, JsonBodyError> {
    let invalid = |error: serde_json::Error| JsonBodyError { path: String::new(), reason: error.to_string() };
    let body: &RawValue = serde_json::from_slice(bytes).map_err(invalid)?;
    T::deserialize(Json(body))
}

/// Why a JSON document is invalid, with the path of the invalid member.
#[derive(Debug, thiserror::Error)]
#[error("{path}{reason}")]
pub struct JsonBodyError {
    path: String,
    reason: String,
}

impl JsonBodyError {
    fn within(self, member: &str) -> Self {
        let separator = if self.path.is_empty() { ": " } else { "." };
        Self { path: format!("{}{separator}{}", shortened(member), self.path), reason: self.reason }
    }
}

impl de::Error for JsonBodyError {
    fn custom<T: Display>(reason: T) -> Self {
        Self { path: String::new(), reason: reason.to_string() }
    }
}

/// Removes the line and column from the message. Each member is parsed separately, so they are relative to the member,
/// not to the document.
impl From<serde_json::Error> for JsonBodyError {
    fn from(error: serde_json::Error) -> Self {
        let text = error.to_string();
        let position = format!(" at line {} column {}", error.line(), error.column());
        de::Error::custom(text.strip_suffix(&position).unwrap_or(&text))
    }
}

/// An unparsed JSON value. It is parsed when a type is deserialized from it.
struct Json<'de>(&'de RawValue);

// These functions are not generic, so that they are not compiled again for each type.
impl<'de> Json<'de> {
    fn fields(self, fields: &[&'static str]) -> Result<JsonMembers<'de>, JsonBodyError> {
        let mut members: Vec<(Cow<str>, &RawValue)> = Vec::with_capacity(fields.len());
        self.each_member(|name, value| {
            let exact = fields.iter().find(|field| **field == name);
            let in_any_case = || fields.iter().find(|field| field.eq_ignore_ascii_case(&name));
            if let Some(field) = exact.or_else(in_any_case) {
                members.retain(|(earlier, _)| earlier != field);
                members.push((Cow::Borrowed(field), value));
            }
        })?;
        Ok(JsonMembers { rest: members.into_iter(), value: None })
    }

    fn members(self) -> Result<JsonMembers<'de>, JsonBodyError> {
        let mut members = Vec::new();
        self.each_member(|name, value| members.push((name.into(), value)))?;
        Ok(JsonMembers { rest: members.into_iter(), value: None })
    }

    fn each_member(self, each: impl FnMut(String, &'de RawValue)) -> Result<(), JsonBodyError> {
        let mut parser = serde_json::Deserializer::from_str(self.0.get());
        Ok(parser.deserialize_map(EachMember(each))?)
    }
}

impl<'de> Deserializer<'de> for Json<'de> {
    type Error = JsonBodyError;

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, JsonBodyError> {
        visitor.visit_map(self.fields(fields)?)
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, JsonBodyError> {
        visitor.visit_map(self.members()?)
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, JsonBodyError> {
        let items: Vec<&RawValue> = serde_json::from_str(self.0.get())?;
        visitor.visit_seq(SeqDeserializer::new(items.into_iter().map(Json)))
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, JsonBodyError> {
        if self.0.get() == "null" { visitor.visit_none() } else { visitor.visit_some(self) }
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        visitor: V,
    ) -> Result<V::Value, JsonBodyError> {
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, JsonBodyError> {
        Ok(serde_json::Deserializer::from_str(self.0.get()).deserialize_any(visitor)?)
    }

    serde::forward_to_deserialize_any! {
        bool i8 i16 i32 i64 i128 u8 u16 u32 u64 u128 f32 f64 char str string bytes byte_buf unit unit_struct tuple
        tuple_struct enum identifier ignored_any
    }
}

impl<'de> IntoDeserializer<'de, JsonBodyError> for Json<'de> {
    type Deserializer = Self;

    fn into_deserializer(self) -> Self {
        self
    }
}

/// Visitor that calls a function for each member of a JSON object.
struct EachMember<F>(F);

impl<'de, F: FnMut(String, &'de RawValue)> Visitor<'de> for EachMember<F> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut members: A) -> Result<(), A::Error> {
        while let Some((name, value)) = members.next_entry()? {
            (self.0)(name, value);
        }
        Ok(())
    }
}

/// Passes the members of a JSON object to serde. For a struct, each name is spelled as serde expects it, regardless of
/// its case in the JSON document.
struct JsonMembers<'de> {
    rest: std::vec::IntoIter<(Cow<'static, str>, &'de RawValue)>,
    /// Member whose name serde has read, and whose value it reads next.
    value: Option<(Cow<'static, str>, &'de RawValue)>,
}

impl<'de> MapAccess<'de> for JsonMembers<'de> {
    type Error = JsonBodyError;

    fn next_key_seed<K: DeserializeSeed<'de>>(&mut self, seed: K) -> Result<Option<K::Value>, JsonBodyError> {
        self.value = self.rest.next();
        let Some((name, _)) = &self.value else { return Ok(None) };
        seed.deserialize(name.as_ref().into_deserializer()).map(Some)
    }

    fn next_value_seed<V: DeserializeSeed<'de>>(&mut self, seed: V) -> Result<V::Value, JsonBodyError> {
        let (name, value) = self.value.take().expect("serde reads the name before the value");
        seed.deserialize(Json(value)).map_err(|error| error.within(name.as_ref()))
    }
}

#[cfg(test)]
mod tests;
