//! Errors of the API: an HTTP status, a message and a kind.
//!
//! Not here: the constructors of errors with Docker's messages (`known_errors`).

use hyper::StatusCode;
pub use model::engine_api::ApiErrorKind;
use model::engine_api::ErrorBody;
use model::engine_api::convert::ConvertError;

pub use super::known_errors::NO_LEADER;

/// An error response.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct ApiError {
    pub status: StatusCode,
    pub message: String,
    /// Code decides by the status and the kind, never by the message.
    pub kind: ApiErrorKind,
    /// The object with which the message starts, such as `service web`. A list of errors then does not repeat it.
    pub subject: Option<String>,
    /// The gRPC code that Docker puts before the message if the error comes from a manager. `None` for errors of the
    /// node that received the request.
    pub code: Option<&'static str>,
}

impl ApiError {
    pub fn new(status: StatusCode, message: impl Into<String>) -> Self {
        Self { status, message: message.into(), kind: ApiErrorKind::Other, subject: None, code: None }
    }

    #[must_use]
    pub fn with_kind(self, kind: ApiErrorKind) -> Self {
        Self { kind, ..self }
    }

    #[must_use]
    pub fn with_subject(self, subject: impl Into<String>) -> Self {
        Self { subject: Some(subject.into()), ..self }
    }

    /// Creates an error with status 400: the request is invalid.
    pub fn invalid(message: impl Into<String>) -> Self {
        Self::new(StatusCode::BAD_REQUEST, message)
    }

    /// Creates an error with status 400: the state of the cluster does not permit the request.
    pub fn precondition(message: impl Into<String>) -> Self {
        Self { code: Some("FailedPrecondition"), ..Self::invalid(message) }
    }

    /// Creates an error with status 401.
    pub fn unauthorized(message: impl Into<String>) -> Self {
        Self::new(StatusCode::UNAUTHORIZED, message)
    }

    /// Creates an error with status 403: the role of the caller does not permit the request. `message` explains how to
    /// get the necessary role.
    pub fn needs_role(message: impl Into<String>) -> Self {
        Self::new(StatusCode::FORBIDDEN, message).with_kind(ApiErrorKind::NeedsRole)
    }

    /// Creates an error with status 404.
    pub fn not_found(message: impl Into<String>) -> Self {
        Self::new(StatusCode::NOT_FOUND, message)
    }

    /// Creates an error with status 409.
    pub fn conflict(message: impl Into<String>) -> Self {
        Self::new(StatusCode::CONFLICT, message)
    }

    pub fn is_conflict(&self) -> bool {
        self.status == StatusCode::CONFLICT
    }

    /// Creates an error with status 500.
    pub fn internal(message: impl Into<String>) -> Self {
        Self::new(StatusCode::INTERNAL_SERVER_ERROR, message)
    }

    /// Creates an error with status 501: this version or this node does not support the request.
    pub fn not_implemented(message: impl Into<String>) -> Self {
        Self::new(StatusCode::NOT_IMPLEMENTED, message)
    }

    /// Creates an error with status 503: the request is valid, but this node cannot handle it now.
    pub fn unavailable(message: impl Into<String>) -> Self {
        Self::new(StatusCode::SERVICE_UNAVAILABLE, message).with_kind(ApiErrorKind::Unavailable)
    }

    /// Adds the gRPC code of the status, as in errors that Docker's managers return. Status 404 gets no code: in
    /// Docker, the node that received the request looks up the object, and creates this error itself.
    pub fn with_code(self) -> Self {
        let code = match self.status {
            StatusCode::BAD_REQUEST => Some("InvalidArgument"),
            StatusCode::FORBIDDEN => Some("PermissionDenied"),
            StatusCode::CONFLICT => Some("AlreadyExists"),
            StatusCode::INTERNAL_SERVER_ERROR => Some("Unknown"),
            StatusCode::NOT_IMPLEMENTED => Some("Unimplemented"),
            _ => None,
        };
        Self { code: self.code.or(code), ..self }
    }

    /// Returns the JSON body of the response. A gRPC code precedes the message, as in Docker.
    pub fn into_body(self) -> ErrorBody {
        let message = match self.code {
            Some(code) => format!("rpc error: code = {code} desc = {}", self.message),
            None => self.message,
        };
        ErrorBody { message, kind: self.kind }
    }
}

impl From<ConvertError> for ApiError {
    fn from(error: ConvertError) -> Self {
        let message = error.to_string();
        match error {
            ConvertError::ExpiryTooShort
            | ConvertError::NegativeHeartbeat
            | ConvertError::Negative { .. }
            | ConvertError::FailureRatio
            | ConvertError::MissingRuntime
            | ConvertError::HealthDuration { .. }
            | ConvertError::HealthRetries
            | ConvertError::Reference { .. }
            | ConvertError::ReferenceTarget { .. }
            | ConvertError::Ipam(_) => Self::invalid(message).with_code(),
            ConvertError::Word { .. }
            | ConvertError::Range { .. }
            | ConvertError::ExternalProtocol { .. }
            | ConvertError::ExternalUrl { .. }
            | ConvertError::ClusterName
            | ConvertError::Unrecognized { .. }
            | ConvertError::SeveralModes
            | ConvertError::CredentialSpec(_)
            | ConvertError::NotSpread
            | ConvertError::Data { .. }
            | ConvertError::ReadyProbe => Self::invalid(message),
            ConvertError::Unsupported { .. } => Self::not_implemented(message),
            ConvertError::RootCertificate { .. } => Self::internal(message),
        }
    }
}
