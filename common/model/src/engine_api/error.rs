//! Error responses: a message for users, and a kind for programs.
//!
//! Code never reads a message to make a decision. The only exception are errors of a Docker Engine, which have no kind:
//! `ErrorBody::parse` derives it from Docker's text.

use serde::{Deserialize, Serialize};

/// Body of each error response. Docker's clients read only the message.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ErrorBody {
    pub message: String,
    #[serde(rename = "Kind", default, skip_serializing_if = "is_other")]
    pub kind: ApiErrorKind,
}

/// What clients can do about an error, if the HTTP status does not determine it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ApiErrorKind {
    /// The managers have no leader, so the cluster state cannot be read or changed.
    NoLeader,
    /// The request requires an active manager, and this node is none.
    NotAManager,
    AlreadyInASwarm,
    /// The object has changed since the client has read it.
    OutOfSequence,
    /// The operation continues, but the client has waited too long for it.
    Timeout,
    /// This node cannot handle the request now, for another reason.
    Unavailable,
    /// The caller's role does not permit the request. The message explains how to get the necessary role.
    NeedsRole,
    /// Another object of the same type has this name.
    NameConflict,
    /// Another service publishes the port.
    PortInUse,
    /// The message can quote parts of the request, which can be secret.
    InvalidJson,
    NoSuchContainer,
    /// The task exists, but has no container yet.
    NoContainer,
    /// The container exists, but is not running.
    NotRunning,
    /// The container has no file at this path.
    NoSuchFile,
    /// The status determines what clients can do. Also used for the kinds of newer versions.
    #[default]
    #[serde(other)]
    Other,
}

impl ErrorBody {
    /// Parses an error response of this API or of a Docker Engine.
    pub fn parse(json: &[u8]) -> serde_json::Result<Self> {
        let body: Self = serde_json::from_slice(json)?;
        let kind = if is_other(&body.kind) { kind_of_engine_error(&body.message) } else { body.kind };
        Ok(Self { kind, ..body })
    }

    /// Returns the message without the gRPC code with which some messages start:
    /// `rpc error: code = AlreadyExists desc = …`.
    pub fn text(&self) -> &str {
        let after_code =
            self.message.strip_prefix("rpc error: code = ").and_then(|rest| rest.split_once(" desc = "));
        after_code.map_or(&self.message, |(_, text)| text)
    }
}

/// Returns the kind of a Docker Engine's error whose status has several meanings.
fn kind_of_engine_error(message: &str) -> ApiErrorKind {
    match message {
        _ if message.starts_with("No such container: ") => ApiErrorKind::NoSuchContainer,
        _ if message.starts_with("Could not find the file ") => ApiErrorKind::NoSuchFile,
        _ if message.ends_with(" is not running") => ApiErrorKind::NotRunning,
        _ => ApiErrorKind::Other,
    }
}

fn is_other(kind: &ApiErrorKind) -> bool {
    *kind == ApiErrorKind::Other
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn error_responses_have_a_kind() {
        #[rustfmt::skip]
        let cases = [
            (r#"{"message":"x"}"#,                                               ApiErrorKind::Other),
            (r#"{"message":"x","Kind":"already-in-a-swarm"}"#,                   ApiErrorKind::AlreadyInASwarm),
            (r#"{"message":"x","Kind":"kind-of-a-newer-version"}"#,              ApiErrorKind::Other),
            (r#"{"message":"x is not running","Kind":"no-leader"}"#,             ApiErrorKind::NoLeader),
            (r#"{"message":"No such container: web"}"#,                          ApiErrorKind::NoSuchContainer),
            (r#"{"message":"Could not find the file /x in container web"}"#,     ApiErrorKind::NoSuchFile),
            (r#"{"message":"container 0123 is not running"}"#,                   ApiErrorKind::NotRunning),
            (r#"{"message":"Container 0123 is paused, unpause the container"}"#, ApiErrorKind::Other),
        ];
        for (json, kind) in cases {
            assert_eq!(ErrorBody::parse(json.as_bytes()).expect("valid JSON").kind, kind, "{json}");
        }
        let json =
            |kind| serde_json::to_string(&ErrorBody { message: "x".into(), kind }).expect("valid JSON");
        assert_eq!(json(ApiErrorKind::Other), r#"{"message":"x"}"#);
        assert_eq!(json(ApiErrorKind::NotAManager), r#"{"message":"x","Kind":"not-a-manager"}"#);
    }
}
