//! Fences, which tie a write to a lock.

use std::fmt;
use std::str::FromStr;

use annulus_api::header::{CLUSTER, FENCE};
use annulus_types::id::ClusterId;
use annulus_types::lock::Name;
use bytes::Bytes;
use http::{HeaderMap, HeaderValue};
use percent_encoding::{percent_decode_str, percent_encode};

use crate::request::SEGMENT;

/// A lock's name and a token of it, carried by a write (see [`PutOptions::fence`](crate::PutOptions::fence)).
///
/// A write that starts after the lock was released, or granted to another client, changes nothing. One that started before can still be
/// applied after that, until a newer holder writes to the same partition: the partition then rejects older tokens. If a write must not
/// be applied after the lock has ended, use a transaction with the lock as a condition ([`if_held`](crate::txn::Request::if_held)).
///
/// As text: the name, percent-encoded, `=`, and the token (`jobs%2Fnightly=42`).
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Fence {
    name: Name,
    token: u64,
    /// The store that has issued the token, if the client can change its store.
    store: Option<ClusterId>,
}

/// The error for a string that is not a valid [`Fence`].
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("`{0}` is not NAME=TOKEN, such as jobs%2Fnightly=42 (a name of 1 to 512 bytes, percent-encoded, and a number)")]
pub struct ParseFenceError(String);

impl Fence {
    pub(crate) fn new(name: Name, token: u64) -> Self {
        Self { name, token, store: None }
    }

    pub(crate) fn of_store(self, store: Option<ClusterId>) -> Self {
        Self { store, ..self }
    }

    pub(crate) fn store(&self) -> Option<ClusterId> {
        self.store
    }

    /// Adds the headers of a fenced write.
    pub(crate) fn add_to(&self, headers: &mut HeaderMap) {
        headers.insert(FENCE, HeaderValue::try_from(self.to_string()).expect("a percent-encoded name and a number"));
        require_store(headers, self.store);
    }

    /// Returns the name of the lock.
    pub fn name(&self) -> &Bytes {
        self.name.bytes()
    }

    /// Returns the fencing token.
    pub fn token(&self) -> u64 {
        self.token
    }
}

impl fmt::Display for Fence {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}={}", percent_encode(self.name(), SEGMENT), self.token)
    }
}

impl FromStr for Fence {
    type Err = ParseFenceError;

    /// Parses the `Display` format. Also accepts an unencoded name that contains no `%`.
    fn from_str(text: &str) -> Result<Self, ParseFenceError> {
        let error = || ParseFenceError(text.to_owned());
        let (name, token) = text.rsplit_once('=').ok_or_else(error)?;
        let name = Name::new(Bytes::from(percent_decode_str(name).collect::<Vec<u8>>())).map_err(|_| error())?;
        if !token.bytes().all(|byte| byte.is_ascii_digit()) {
            return Err(error());
        }
        token.parse().map(|token| Self::new(name, token)).map_err(|_| error())
    }
}

/// Makes other stores reject a request. They issue the same tokens for other holders.
pub(crate) fn require_store(headers: &mut HeaderMap, store: Option<ClusterId>) {
    if let Some(store) = store {
        headers.entry(CLUSTER).or_insert_with(|| HeaderValue::try_from(store.to_string()).expect("digits and hyphens"));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fence_round_trips_with_any_lock_name() {
        for (name, written) in
            [("jobs/nightly", "jobs%2Fnightly=7"), ("a=b, c", "a%3Db%2C%20c=7"), ("100%", "100%25=7")]
        {
            let fence = Fence::new(Name::new(name.into()).unwrap(), 7);
            assert_eq!((fence.to_string().as_str(), written.parse().as_ref()), (written, Ok(&fence)));
        }
        let plain: Fence = "jobs/nightly=7".parse().unwrap();
        assert_eq!((&plain.name()[..], plain.token()), (&b"jobs/nightly"[..], 7));
        for text in ["", "a", "=7", "a=", "a=-1", "a=+1", "a=7 ", "a=18446744073709551616", &format!("{:513}=1", "a")] {
            assert!(text.parse::<Fence>().is_err(), "{text}");
        }
    }
}
