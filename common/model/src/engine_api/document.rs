//! Declares the structs for Docker's JSON documents.
//!
//! Docker's documents follow one rule: a member without a value is omitted, and a member that is missing or `null` has
//! no value. `document!` implements this rule once for all structs.

/// Declares structs for JSON documents. Members under `always` are written even if they are empty, as Docker does for a
/// few members. Members under `when_set` are omitted if they are empty.
macro_rules! document {
    ($(
        $(#[$outer:meta])*
        pub struct $name:ident {
            $(always: $($(#[$kept:meta])* pub $kept_name:ident: $kept_type:ty,)*)?
            $(when_set: $($(#[$set:meta])* pub $set_name:ident: $set_type:ty,)*)?
        }
    )*) => {$(
        $(#[$outer])*
        #[derive(Clone, Debug, Default, PartialEq, serde::Serialize, serde::Deserialize)]
        #[serde(rename_all = "PascalCase", default)]
        pub struct $name {
            $($(
                $(#[$kept])*
                #[serde(deserialize_with = "crate::engine_api::null_as_default")]
                pub $kept_name: $kept_type,
            )*)?
            $($(
                $(#[$set])*
                #[serde(
                    skip_serializing_if = "crate::wire::codec::is_default",
                    deserialize_with = "crate::engine_api::null_as_default"
                )]
                pub $set_name: $set_type,
            )*)?
        }
    )*};
}

pub(super) use document;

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
