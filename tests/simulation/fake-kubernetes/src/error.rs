//! Errors with the same codes and messages as the real API server.

use serde_json::{Value, json};

use crate::resources::{Key, Kind};

/// Error response of the simulated server.
#[derive(thiserror::Error, Clone, Debug, PartialEq, Eq)]
pub enum Error {
    /// Unknown resource, for example because its CRD is missing. The response is plain text, as from the real server.
    #[error("404 page not found")]
    NoSuchPath,
    #[error("{resource} \"{name}\" not found")]
    NotFound { resource: String, name: String },
    #[error("{resource} \"{name}\" already exists")]
    AlreadyExists { resource: String, name: String },
    /// A precondition on the UID or the resource version failed.
    #[error("Operation cannot be fulfilled on {resource} \"{name}\": {why}")]
    Conflict { resource: String, name: String, why: String },
    /// Another manager owns fields that were applied.
    #[error("Apply failed with {} conflict{}: {}", .0.len(), if .0.len() == 1 { "" } else { "s" }, .0.join(", "))]
    ApplyConflict(
        /// One message per conflict.
        Vec<String>,
    ),
    /// Validation failed, or an immutable field was changed.
    #[error("{kind} \"{name}\" is invalid: {why}")]
    Invalid { kind: &'static str, name: String, why: String },
    #[error("{resource} \"{name}\" is forbidden: {why}")]
    Forbidden { resource: String, name: String, why: String },
    #[error("{0}")]
    BadRequest(String),
    /// The resource does not support this patch type.
    #[error("the body of the request was in an unknown format - accepted media types include: {0}")]
    UnsupportedMediaType(
        /// The supported media types.
        &'static str,
    ),
    #[error("the server does not allow this method on the requested resource")]
    MethodNotAllowed,
    /// The requested version is no longer in the history.
    #[error("too old resource version: {asked} ({oldest})")]
    Expired { asked: u64, oldest: u64 },
    /// The requested version does not exist yet.
    #[error("Too large resource version: {asked}, current: {current}")]
    TooLarge {
        asked: u64,
        /// The newest version.
        current: u64,
    },
    /// A fault that a test injected.
    #[error("{message}")]
    Injected {
        /// The HTTP status.
        code: u16,
        /// The machine-readable reason.
        reason: &'static str,
        message: String,
    },
}

impl Error {
    pub(crate) fn not_found(key: &Key) -> Self {
        Self::NotFound { resource: key.kind.full_name(), name: key.name.clone() }
    }

    pub(crate) fn already_exists(key: &Key) -> Self {
        Self::AlreadyExists { resource: key.kind.full_name(), name: key.name.clone() }
    }

    pub(crate) fn conflict(key: &Key, why: impl Into<String>) -> Self {
        Self::Conflict { resource: key.kind.full_name(), name: key.name.clone(), why: why.into() }
    }

    pub(crate) fn modified(key: &Key) -> Self {
        Self::conflict(
            key,
            "the object has been modified; please apply your changes to the latest version and try again",
        )
    }

    pub(crate) fn invalid(kind: Kind, name: &str, why: impl Into<String>) -> Self {
        Self::Invalid { kind: kind.resource().kind, name: name.to_owned(), why: why.into() }
    }

    pub(crate) fn forbidden(key: &Key, why: impl Into<String>) -> Self {
        Self::Forbidden { resource: key.kind.full_name(), name: key.name.clone(), why: why.into() }
    }

    /// The HTTP status.
    pub fn code(&self) -> u16 {
        match self {
            Self::BadRequest(_) => 400,
            Self::Forbidden { .. } => 403,
            Self::NoSuchPath | Self::NotFound { .. } => 404,
            Self::MethodNotAllowed => 405,
            Self::AlreadyExists { .. } | Self::Conflict { .. } | Self::ApplyConflict(_) => 409,
            Self::Expired { .. } => 410,
            Self::UnsupportedMediaType(_) => 415,
            Self::Invalid { .. } => 422,
            Self::TooLarge { .. } => 504,
            Self::Injected { code, .. } => *code,
        }
    }

    /// The machine-readable reason.
    pub fn reason(&self) -> &'static str {
        match self {
            Self::BadRequest(_) => "BadRequest",
            Self::Forbidden { .. } => "Forbidden",
            Self::NoSuchPath | Self::NotFound { .. } => "NotFound",
            Self::MethodNotAllowed => "MethodNotAllowed",
            Self::AlreadyExists { .. } => "AlreadyExists",
            Self::Conflict { .. } | Self::ApplyConflict(_) => "Conflict",
            Self::Expired { .. } => "Expired",
            Self::UnsupportedMediaType(_) => "UnsupportedMediaType",
            Self::Invalid { .. } => "Invalid",
            Self::TooLarge { .. } => "Timeout",
            Self::Injected { reason, .. } => reason,
        }
    }

    /// Returns the `Status` object for the response body.
    pub fn status(&self) -> Value {
        let mut status = json!({
            "kind": "Status", "apiVersion": "v1", "metadata": {}, "status": "Failure",
            "message": self.to_string(), "reason": self.reason(), "code": self.code(),
        });
        if let Self::NotFound { resource, name } = self {
            status["details"] = json!({"name": name, "kind": resource.split('.').next()});
        }
        status
    }
}
