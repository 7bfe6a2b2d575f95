//! The errors of calls. Clients compare the texts, so an error that etcd also has uses etcd's code and text.

use std::borrow::Cow;

use annulus_core::partition::keyspace::{Failure, MAX_COMPARED_KEYS};
use bytes::Bytes;
use percent_encoding::{AsciiSet, CONTROLS, utf8_percent_encode};
use serde_json::Value;

const NOT_APPLIED: &str = "nothing was changed";
const RETRY_LATER: &str = "retry later";
const NOT_PRIMARY: [&str; 2] = ["the store is a standby", "the store is no longer the primary"];
const AFTER_WRITE: &str = "the write was accepted, but its result could not be read";

/// The status code of a failed gRPC call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Code {
    Unknown = 2,
    InvalidArgument = 3,
    DeadlineExceeded = 4,
    NotFound = 5,
    PermissionDenied = 7,
    ResourceExhausted = 8,
    FailedPrecondition = 9,
    OutOfRange = 11,
    Unimplemented = 12,
    Internal = 13,
    Unavailable = 14,
    Unauthenticated = 16,
}

impl Code {
    /// Returns the code with this number. One that members never return is `Unknown`.
    pub(crate) fn of(number: u64) -> Self {
        use Code::*;
        let early = [InvalidArgument, DeadlineExceeded, NotFound, PermissionDenied, ResourceExhausted];
        let late = [FailedPrecondition, OutOfRange, Unimplemented, Internal, Unavailable, Unauthenticated];
        early.into_iter().chain(late).find(|code| *code as u64 == number).unwrap_or(Unknown)
    }

    /// Returns the HTTP status for JSON, and its name.
    pub fn http(self) -> (u16, &'static str) {
        match self {
            Self::InvalidArgument | Self::FailedPrecondition | Self::OutOfRange => (400, "Bad Request"),
            Self::Unauthenticated => (401, "Unauthorized"),
            Self::PermissionDenied => (403, "Forbidden"),
            Self::NotFound => (404, "Not Found"),
            Self::ResourceExhausted => (429, "Too Many Requests"),
            Self::Unknown | Self::Internal => (500, "Internal Server Error"),
            Self::Unimplemented => (501, "Not Implemented"),
            Self::Unavailable => (503, "Service Unavailable"),
            Self::DeadlineExceeded => (504, "Gateway Timeout"),
        }
    }
}

/// The error of a call.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct Status {
    pub code: Code,
    pub message: Cow<'static, str>,
}

macro_rules! statuses {
    ($($name:ident: $code:ident, $text:literal;)*) => {
        impl Status {$(
            #[doc = $text]
            pub const $name: Self = Self { code: Code::$code, message: Cow::Borrowed($text) };
        )*}
    };
}

statuses! {
    EMPTY_KEY: InvalidArgument, "etcdserver: key is not provided";
    KEY_NOT_FOUND: InvalidArgument, "etcdserver: key not found";
    VALUE_PROVIDED: InvalidArgument, "etcdserver: value is provided";
    LEASE_PROVIDED: InvalidArgument, "etcdserver: lease is provided";
    TOO_MANY_OPERATIONS: InvalidArgument, "etcdserver: too many operations in txn request";
    DUPLICATE_KEY: InvalidArgument, "etcdserver: duplicate key given in txn request";
    INVALID_SORT: InvalidArgument, "etcdserver: invalid sort option";
    TOO_LARGE: InvalidArgument, "etcdserver: request is too large";
    COMPACTED: OutOfRange, "etcdserver: mvcc: required revision has been compacted";
    FUTURE_REVISION: OutOfRange, "etcdserver: mvcc: required revision is a future revision";
    NO_SPACE: ResourceExhausted, "etcdserver: mvcc: database space exceeded";
    TOO_MANY_REQUESTS: ResourceExhausted, "etcdserver: too many requests";
    LEASE_NOT_FOUND: NotFound, "etcdserver: requested lease not found";
    LEASE_EXISTS: FailedPrecondition, "etcdserver: lease already exists";
    TTL_TOO_LARGE: OutOfRange, "etcdserver: too large lease TTL";
    NO_CREDENTIALS: InvalidArgument, "etcdserver: user name is empty";
    WRONG_PASSWORD: InvalidArgument, "etcdserver: authentication failed, invalid user ID or password";
    INVALID_TOKEN: Unauthenticated, "etcdserver: invalid auth token";
    PERMISSION_DENIED: PermissionDenied, "etcdserver: permission denied";
    AUTH_NOT_ENABLED: FailedPrecondition, "etcdserver: authentication is not enabled";
    NO_LEADER: Unavailable, "etcdserver: no leader";
    STOPPED: Unavailable, "etcdserver: server stopped";
    TIMED_OUT: Unavailable, "etcdserver: request timed out";
    DEADLINE_EXCEEDED: DeadlineExceeded, "context deadline exceeded";
    COMPRESSED: Unimplemented, "the only compression that Annulus accepts is gzip";
    RESPONSE_TOO_LARGE: ResourceExhausted, "the response exceeds the memory limit of the client";
    UNEXPECTED_OUTPUT: Internal, "the reply does not match the type of the request";
}

impl Status {
    /// Creates an error.
    pub fn new(code: Code, message: impl Into<Cow<'static, str>>) -> Self {
        Self { code, message: message.into() }
    }

    /// Creates the error for an invalid request.
    pub fn invalid(reason: impl std::fmt::Display) -> Self {
        Self::new(Code::InvalidArgument, format!("{reason}; nothing was changed"))
    }

    /// Creates the temporary error for a request that was not applied.
    pub fn not_applied(reason: &str) -> Self {
        let rest = if reason.contains(NOT_APPLIED) { String::new() } else { format!("; {NOT_APPLIED}") };
        Self::new(Code::Unavailable, format!("{reason}{rest}"))
    }

    /// Creates the error for a request that has met a temporary limit, and was not applied.
    pub fn busy(reason: &str) -> Self {
        Self::new(Code::ResourceExhausted, format!("{}; {RETRY_LATER}", Self::not_applied(reason)))
    }

    /// Whether the cause is a temporary limit of a working server.
    pub fn is_busy(&self) -> bool {
        *self == Self::TOO_MANY_REQUESTS || self.message.ends_with(RETRY_LATER)
    }

    /// Whether the store is a standby, or is no longer the primary. Its other members return the same error.
    pub fn is_not_primary(&self) -> bool {
        NOT_PRIMARY.iter().any(|start| self.message.starts_with(start))
    }

    /// Whether a member that returns this temporary error has not applied the request.
    pub fn has_no_effect(&self) -> bool {
        [Self::NO_LEADER, Self::INVALID_TOKEN].contains(self)
            || self.message.contains(NOT_APPLIED) && !self.message.starts_with(AFTER_WRITE)
    }

    /// Replaces an error that follows a write, because the client must not conclude that nothing was changed.
    pub fn after_write(&self) -> Self {
        Self::new(Code::Unavailable, format!("{AFTER_WRITE} ({self})"))
    }

    /// Returns the value of the trailer `grpc-message`.
    pub fn grpc_message(&self) -> String {
        const ESCAPED: &AsciiSet = &CONTROLS.add(b'%');
        utf8_percent_encode(&self.message, ESCAPED).to_string()
    }

    /// Returns the JSON body for a call with one response. Clients for etcd 3.5 need `error`.
    pub fn to_json(&self) -> Bytes {
        let (code, text) = (self.code as u8, Value::from(&*self.message));
        format!(r#"{{"error":{text},"code":{code},"message":{text}}}"#).into()
    }

    /// Returns the last line of a JSON stream. Clients for etcd 3.5 need the fields besides `code` and `message`.
    pub fn to_json_line(&self) -> Bytes {
        let (code, (http, name), text) = (self.code as u8, self.code.http(), Value::from(&*self.message));
        let error =
            format!(r#""code":{code},"grpc_code":{code},"http_code":{http},"message":{text},"http_status":"{name}""#);
        format!("{{\"error\":{{{error}}}}}\n").into()
    }
}

impl From<Failure> for Status {
    fn from(failure: Failure) -> Self {
        let unmet = |text| Self::new(Code::FailedPrecondition, text);
        match failure {
            Failure::Compacted => Self::COMPACTED,
            Failure::FutureRevision => Self::FUTURE_REVISION,
            Failure::KeyNotFound | Failure::KeyAndLeaseNotFound => Self::KEY_NOT_FOUND,
            Failure::LeaseNotFound => Self::LEASE_NOT_FOUND,
            Failure::LeaseExists => Self::LEASE_EXISTS,
            Failure::QuotaExceeded => Self::NO_SPACE,
            Failure::Blocked => Self::TIMED_OUT,
            Failure::KeyOutsidePrefixes => Self::PERMISSION_DENIED,
            Failure::NoKeyspace => unmet("the keyspace does not exist; create it with `annulus keyspaces create`"),
            Failure::KeyspaceExists => unmet("the keyspace already exists"),
            Failure::TooManyKeyspaces => unmet("the partition is at its limit of keyspaces; delete an unused one"),
            Failure::Replaced => Self::new(Code::Unavailable, "the keyspace was restored or created again; retry"),
            Failure::ComparesTooMuch => Self::invalid(format!(
                "the comparisons read more than {MAX_COMPARED_KEYS} keys, 14000 values or 64 MiB; compare less"
            )),
        }
    }
}
