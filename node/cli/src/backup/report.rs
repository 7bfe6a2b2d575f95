//! The results and errors of the backup commands.

use std::cell::RefCell;
use std::time::{Duration, UNIX_EPOCH};

use annulus_backup::Error;
use serde_json::Value;

use crate::exit::Failure;

/// The end of the year 9999, which is the last time that RFC 3339 can write.
const MAX_TIME_MS: u64 = 253_402_300_799_999;

/// The result of a command in both output formats.
pub(super) struct Report {
    pub(super) json: Value,
    pub(super) lines: Vec<String>,
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        let text = error.to_string();
        match error {
            Error::KeyMissing { .. } | Error::KeyWrong { .. } => Self::Usage(format!("{text} with --key-file")),
            _ if error.is_usage() => Self::Usage(text),
            _ if error.is_damage() => Self::Refused(text).see("damaged-backup"),
            _ if error.is_temporary() => Self::Unavailable(text).see("backup-storage"),
            _ => Self::Refused(text).see("backup-storage"),
        }
    }
}

/// Carries an error of the store through a call of the repository, so that it keeps its exit code and its remedy.
#[derive(Default)]
pub(super) struct StoreFailure(RefCell<Option<Failure>>);

impl StoreFailure {
    /// Keeps the first error, and returns its replacement for the repository.
    pub(super) fn keep(&self, error: annulus_client::Error) -> Error {
        let replacement = Error::Store(error.to_string());
        self.0.borrow_mut().get_or_insert_with(|| error.into());
        replacement
    }

    /// Converts the error with which the call of the repository has ended.
    pub(super) fn or(&self, error: Error) -> Failure {
        self.0.take().filter(|_| matches!(error, Error::Store(_))).unwrap_or_else(|| error.into())
    }
}

/// Formats a Unix time. It has milliseconds, so that `--time` with this text selects exactly this point.
pub(super) fn time(time_ms: u64) -> String {
    humantime::format_rfc3339_millis(UNIX_EPOCH + Duration::from_millis(time_ms.min(MAX_TIME_MS))).to_string()
}

/// Formats a size in binary units.
pub(super) fn size(bytes: u64) -> String {
    indicatif::BinaryBytes(bytes).to_string()
}
