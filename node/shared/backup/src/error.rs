//! The errors of this crate.

use serde::{Deserialize, Serialize};

use crate::object::HEADER;

/// A failed operation on a repository. Each `object` is a full URL or path. No message contains a secret.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum Error {
    /// The caller's source or sink of records failed.
    #[error("{0}")]
    Store(String),
    /// A URL, option, key or name is invalid.
    #[error("{0}")]
    Invalid(String),
    #[error("{url} has no backups; use exactly the URL at which they were created, or create a backup there")]
    NoRepository { url: String },
    #[error("the backups in {url} are encrypted; provide their key")]
    KeyMissing { url: String },
    #[error("the backups in {url} are encrypted with another key; provide the key of the first backup")]
    KeyWrong { url: String },
    #[error("the backups in {url} are not encrypted; omit the key, or use another URL for encrypted backups")]
    KeyNotExpected { url: String },
    #[error("the backups in {url} have format version {version}, which this release cannot read; use a newer release")]
    NewerFormat { url: String, version: u32 },
    #[error("the backup `{name}` already exists; choose another name, or delete it first")]
    Exists { name: String },
    #[error("the backup `{name}` does not exist; list the backups to see their names")]
    NotFound { name: String },
    #[error("the backup `{name}` is incomplete; finish it, or use another backup")]
    Incomplete { name: String },
    #[error("the backup `{name}` was deleted while it was written; start a new backup")]
    Deleted { name: String },
    /// No backup or mark matches the target. The message names the available period.
    #[error("{0}")]
    NoPoint(String),
    #[error("{object} is damaged: {reason}; {}", damage_remedy(.object))]
    Damaged { object: String, reason: String },
    #[error("{object} is unavailable after retries: {reason}; check the storage and its endpoint, then try again")]
    Unavailable { object: String, reason: String },
    #[error("access to {object} is denied: {reason}; check or renew the credentials and their rights, then try again")]
    Denied { object: String, reason: String },
    #[error("the storage has no space for {object}: {reason}; delete old backups or add space, then try again")]
    Full { object: String, reason: String },
    #[error("the storage rejects the time of a request for {object}: {reason}; correct the clocks, then try again")]
    ClockSkew { object: String, reason: String },
    #[error(
        "{object} is in an offline storage class: {reason}; restore it in the bucket, and exclude the backups from the \
         lifecycle rule"
    )]
    Offline { object: String, reason: String },
    #[error(
        "access to {object} is denied: no credentials are set, and the identity of the machine or pod is unavailable \
         ({reason}); set credentials, or check the identity"
    )]
    NoIdentity { object: String, reason: String },
    /// The storage needs another setting, which `remedy` names.
    #[error("cannot access {object}: {reason}; {remedy}")]
    Setting { object: String, reason: String, remedy: String },
    #[error("cannot access {object}: {reason}; check the URL and the options of the storage")]
    Storage { object: String, reason: String },
}

impl Error {
    /// Returns true if the same call may succeed later without any change.
    pub fn is_temporary(&self) -> bool {
        matches!(self, Self::Unavailable { .. })
    }

    /// Returns true if the user must change an argument.
    pub fn is_usage(&self) -> bool {
        matches!(
            self,
            Self::Invalid(_)
                | Self::NoRepository { .. }
                | Self::KeyMissing { .. }
                | Self::KeyWrong { .. }
                | Self::KeyNotExpected { .. }
                | Self::Exists { .. }
                | Self::NotFound { .. }
                | Self::Incomplete { .. }
                | Self::NoPoint(_)
        )
    }

    /// Returns true if an object is missing or has wrong content.
    pub fn is_damage(&self) -> bool {
        matches!(self, Self::Damaged { .. })
    }

    /// Returns the object if only this one can't be read, because it is damaged or offline.
    pub fn unreadable_object(&self) -> Option<&str> {
        match self {
            Self::Damaged { object, .. } | Self::Offline { object, .. } => Some(object),
            _ => None,
        }
    }
}

fn damage_remedy(object: &str) -> &'static str {
    if object.rsplit('/').next() == Some(HEADER) {
        "all backups at this URL need it, so replace it with a copy, or use another URL for new backups"
    } else {
        "replace it with a copy, or use another backup"
    }
}
