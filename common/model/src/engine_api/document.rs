//! Declares the structs for Docker's JSON documents.
//!
//! Docker's documents follow one rule: a member without a value is omitted, and a member that is missing or `null` has
//! no value. `document!` implements this rule once for all structs.
//!
//! The structs do not derive `Deserialize`, because serde would need two helper types for each of their 800 fields.

use std::fmt;

use serde::de::{Deserialize, DeserializeSeed, Deserializer, MapAccess, Visitor};

/// Declares structs for JSON documents. Members under `always` are written even if they are empty, as Docker does for a
/// few members. Members under `when_set` are omitted if they are empty.
macro_rules! document {
    ($(
        $(#[$outer:meta])*
        pub struct $name:ident {
            $(always: $($(#[$($kept:tt)*])* pub $kept_name:ident: $kept_type:ty,)*)?
            $(when_set: $($(#[$($set:tt)*])* pub $set_name:ident: $set_type:ty,)*)?
        }
    )*) => {$(
        $(#[$outer])*
        #[derive(Clone, Debug, Default, PartialEq, serde::Serialize)]
        #[serde(rename_all = "PascalCase")]
        pub struct $name {
            $($(
                $(#[$($kept)*])*
                pub $kept_name: $kept_type,
            )*)?
            $($(
                $(#[$($set)*])*
                #[serde(skip_serializing_if = "crate::wire::codec::is_default")]
                pub $set_name: $set_type,
            )*)?
        }

        document!(@read $name $($($(#[$($kept)*])* $kept_name)*)? $($($(#[$($set)*])* $set_name)*)?);
    )*};

    (@read $name:ident $($(#[doc = $doc:literal])* $(#[serde(rename = $member:literal)])? $field:ident)*) => {
        const _: () = {
            use std::sync::LazyLock;

            use serde::de::{Deserialize, Deserializer, MapAccess};
            use $crate::engine_api::document as shared;

            impl shared::Document for $name {
                const FIELDS: &[&str] = &[$(stringify!($field)),*];

                fn read_field<'de, A: MapAccess<'de>>(&mut self, field: &str, map: &mut A) -> Result<(), A::Error> {
                    match field {
                        $(stringify!($field) => shared::read_value(&mut self.$field, map),)*
                        _ => shared::read_value(&mut serde::de::IgnoredAny, map),
                    }
                }
            }

            impl<'de> Deserialize<'de> for $name {
                fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                    static MEMBERS: LazyLock<Vec<&str>> =
                        LazyLock::new(|| vec![$(document!(@member $field $($member)?)),*]);
                    let visitor = shared::DocumentVisitor { document: Self::default(), members: &MEMBERS };
                    deserializer.deserialize_struct(stringify!($name), &MEMBERS, visitor)
                }
            }
        };
    };
    (@member $field:ident) => { shared::pascal_case(stringify!($field)) };
    (@member $field:ident $member:literal) => { $member };
}

pub(super) use document;

pub(super) trait Document {
    const FIELDS: &[&str];

    /// Reads the next value of `map` into a field. Skips the value if there is no such field.
    fn read_field<'de, A: MapAccess<'de>>(&mut self, field: &str, map: &mut A) -> Result<(), A::Error>;
}

/// Fills an empty document. If a member occurs more than once, the last one is used, as in Docker.
pub(super) struct DocumentVisitor<T> {
    pub document: T,
    /// The names of `T::FIELDS` in JSON.
    pub members: &'static [&'static str],
}

impl<'de, T: Document> Visitor<'de> for DocumentVisitor<T> {
    type Value = T;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut map: A) -> Result<T, A::Error> {
        while let Some(field) = map.next_key_seed(FieldLookup { members: self.members, fields: T::FIELDS })? {
            self.document.read_field(field, &mut map)?;
        }
        Ok(self.document)
    }
}

pub(super) fn read_value<'de, T, A>(field: &mut T, map: &mut A) -> Result<(), A::Error>
where
    T: Default + Deserialize<'de>,
    A: MapAccess<'de>,
{
    *field = map.next_value::<Option<T>>()?.unwrap_or_default();
    Ok(())
}

/// Spells the name of a field like serde's `PascalCase`. The result is never freed, so call it once for each field.
pub(super) fn pascal_case(field: &str) -> &'static str {
    let words = field.trim_start_matches("r#").split('_').filter_map(|word| word.split_at_checked(1));
    words.map(|(first, rest)| first.to_ascii_uppercase() + rest).collect::<String>().leak()
}

/// Reads the name of a member, and returns the name of its field. An unknown member has an empty name.
struct FieldLookup {
    members: &'static [&'static str],
    fields: &'static [&'static str],
}

impl<'de> DeserializeSeed<'de> for FieldLookup {
    type Value = &'static str;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<Self::Value, D::Error> {
        deserializer.deserialize_identifier(self)
    }
}

impl Visitor<'_> for FieldLookup {
    type Value = &'static str;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the name of a member")
    }

    fn visit_str<E>(self, name: &str) -> Result<Self::Value, E> {
        Ok(self.members.iter().position(|member| *member == name).map_or("", |index| self.fields[index]))
    }
}

#[cfg(test)]
mod tests {
    use crate::engine_api::service::{Mode, Nothing, Replicated, ServiceSpec};

    /// Body of a request to create a service, as Docker's command line sends it.
    const SENT: &str = r#"{"Name":"web2","Labels":{},"TaskTemplate":{"ContainerSpec":{"Image":"nginx:latest","Init":false,"DNSConfig":{},"Secrets":[{"File":{"Name":"s1","UID":"0","GID":"0","Mode":292},"SecretID":"a","SecretName":"s1"}]},"Resources":{"Limits":{},"Reservations":{}},"Placement":{"Platforms":[{"Architecture":"amd64","OS":"linux"}]},"Networks":[{"Target":"n"}],"ForceUpdate":0},"Mode":{"Replicated":{}},"EndpointSpec":{"Mode":"vip","Ports":[{"Protocol":"tcp","TargetPort":80,"PublishedPort":8080,"PublishMode":"ingress"}]}}"#;

    #[test]
    fn a_document_is_written_as_it_was_read() {
        let read: ServiceSpec = serde_json::from_str(SENT).expect("valid spec");
        let written: serde_json::Value = serde_json::to_value(&read).expect("valid JSON");
        assert_eq!(written, serde_json::from_str::<serde_json::Value>(SENT).expect("valid JSON"));
        assert_eq!(read.mode, Mode { replicated: Some(Replicated::default()), ..Mode::default() });
    }

    #[test]
    fn unknown_members_are_skipped_and_the_last_duplicate_is_used() {
        let json = r#"{"Name":"a","New":{"Name":[1]},"":2,"Name":"b","task_template":3}"#;
        let read: ServiceSpec = serde_json::from_str(json).expect("valid spec");
        assert_eq!(read, ServiceSpec { name: "b".into(), ..ServiceSpec::default() });
    }

    #[test]
    fn null_is_missing_but_an_empty_object_is_not() {
        let read: Mode = serde_json::from_str(r#"{"Replicated":null,"Global":{}}"#).expect("valid mode");
        assert_eq!(read, Mode { global: Some(Nothing {}), ..Mode::default() });
        assert_eq!(serde_json::to_string(&read).expect("valid JSON"), r#"{"Global":{}}"#);
        let read: ServiceSpec =
            serde_json::from_str(r#"{"Name":null,"Labels":null,"TaskTemplate":null,"Mode":null}"#)
                .expect("valid spec");
        assert_eq!(read, ServiceSpec::default());
    }
}
