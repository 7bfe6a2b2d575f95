//! The holder of a lock, as errors and listings report it.

use std::fmt;

use annulus_api::lock::LockClient;
use annulus_api::text;
use bytes::Bytes;

use crate::problem::Problem;

/// The holder that blocks a lock request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Holder {
    pub token: u64,
    pub owner: Bytes,
    /// Empty if none was given.
    pub description: Bytes,
}

/// The state of a lock that could not be acquired.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Held {
    /// The holder, if the store reported it.
    pub by: Option<Holder>,
    /// The number of waiters.
    pub waiting: u64,
}

impl Holder {
    pub(crate) fn from_body(body: LockClient<'_>) -> Result<Self, String> {
        let owner = text::decode(body.owner, body.owner_base64).ok_or("an owner is missing or invalid")?;
        let description = text::decode(body.description, body.description_base64).unwrap_or_default();
        Ok(Self { token: body.token, owner: owner.into(), description: description.into() })
    }
}

impl Held {
    /// Extracts the holder and the number of waiters from an error response.
    pub(crate) fn read(problem: &Problem) -> Self {
        let holder = problem.other.get("holder").cloned();
        let holder = holder.and_then(|holder| serde_json::from_value(holder).ok());
        let waiting = problem.other.get("waiting").and_then(serde_json::Value::as_u64).unwrap_or_default();
        Self { by: holder.and_then(|holder| Holder::from_body(holder).ok()), waiting }
    }
}

impl fmt::Display for Held {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.by {
            Some(holder) => write!(f, "held by {holder}")?,
            None => write!(f, "held by another client")?,
        }
        match self.waiting {
            0 => Ok(()),
            1 => write!(f, "; 1 client is waiting"),
            waiting => write!(f, "; {waiting} clients are waiting"),
        }
    }
}

impl fmt::Display for Holder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // Replace control characters, so that a holder cannot inject newlines or escape sequences into a terminal.
        let plain = |bytes: &[u8]| String::from_utf8_lossy(bytes).replace(char::is_control, "\u{fffd}");
        write!(f, "`{}`", plain(&self.owner))?;
        if !self.description.is_empty() {
            write!(f, " ({})", plain(&self.description))?;
        }
        write!(f, " with token {}", self.token)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn error_names_the_holder_if_the_store_reports_it() {
        let body = br#"{"type":"lock-held","holder":{"token":7,"owner":"pod\n1","description":"nightly"},"waiting":2}"#;
        let held = Held::read(&Problem::read(423, body));
        assert_eq!(held.to_string(), "held by `pod\u{fffd}1` (nightly) with token 7; 2 clients are waiting");
        assert_eq!(Held::read(&Problem::read(423, b"")).to_string(), "held by another client");
    }
}
