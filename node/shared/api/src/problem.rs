//! Errors that clients receive: `application/problem+json` (RFC 9457).
//!
//! [`Kind`] lists every kind of problem with its stable name and its status. Programs use the name, people read the
//! detail. The `docs` field links to the kind's section of `docs/troubleshooting.md`.

use std::borrow::Cow;

use http::StatusCode;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

/// Prefix of the name in the `type` of a problem.
pub const TYPE_PREFIX: &str = "https://annulus.dev/problems/";

macro_rules! kinds {
    ($($(#[$doc:meta])* $name:ident $slug:literal $status:literal $title:literal;)*) => {
        /// Kinds of problems. Their names are part of the API: they are never changed and never reused.
        #[derive(Clone, Copy, PartialEq, Eq, Debug)]
        pub enum Kind { $($(#[$doc])* $name,)* }

        impl Kind {
            /// All kinds, in the order of their declaration.
            pub const ALL: &[Self] = &[$(Self::$name,)*];

            fn parts(self) -> (&'static str, u16, &'static str) {
                match self { $(Self::$name => ($slug, $status, $title),)* }
            }
        }
    };
}

kinds! {
    /// The key has no bytes.
    EmptyKey "empty-key" 400 "The key is empty";
    /// The key has too many bytes.
    KeyTooLong "key-too-long" 400 "The key is too long";
    /// A `%` is not followed by two hexadecimal digits.
    InvalidPercentEncoding "invalid-percent-encoding" 400 "The percent-encoding is invalid";
    /// This path has no such query parameter.
    UnknownParameter "unknown-parameter" 400 "The query parameter is unknown";
    /// A query parameter has an invalid value, or is given twice.
    InvalidParameter "invalid-parameter" 400 "The query parameter is invalid";
    /// This store did not create this cursor for this prefix.
    InvalidCursor "invalid-cursor" 400 "The cursor is invalid";
    /// `If-Match` or `If-None-Match` has an unsupported value.
    InvalidCondition "invalid-condition" 400 "The condition is invalid";
    /// A header is unknown or has an invalid value.
    InvalidHeader "invalid-header" 400 "The header is invalid";
    /// The HTTP message itself is ambiguous or broken.
    MalformedRequest "malformed-request" 400 "The request is malformed";
    /// The body is not the JSON that was expected.
    InvalidJson "invalid-json" 400 "The JSON body is invalid";
    /// The name of the lock has no bytes or too many.
    InvalidLockName "invalid-lock-name" 400 "The name of the lock is invalid";
    /// The id of the transaction has invalid characters, or too many.
    InvalidTxnId "invalid-txn-id" 400 "The id of the transaction is invalid";
    /// The transaction has too many operations, or too many bytes of keys and values.
    TxnTooLarge "txn-too-large" 400 "The transaction is too large";
    /// Two operations of a branch, or two conditions, name the same key.
    TxnKeyTwice "txn-key-twice" 400 "The transaction names a key twice";
    /// The request was sent without TLS.
    TlsRequired "tls-required" 400 "This port requires https";
    /// The request was sent with TLS, and `tls.clients` is `Off`.
    TlsDisabled "tls-disabled" 400 "This port does not accept https";
    /// The request has no valid credentials. The response never contains the cause.
    Unauthenticated "unauthenticated" 401 "The credentials are missing or invalid";
    /// The subject lacks a right.
    Forbidden "forbidden" 403 "No access rule allows the request";
    /// The write would enlarge a prefix beyond its quota.
    QuotaExceeded "quota-exceeded" 403 "The quota of the prefix is used up";
    /// A browser has sent a write for the page of another site.
    CrossSiteRequest "cross-site-request" 403 "A page of another site may not use the store";
    /// This port does not serve the path.
    UnknownPath "unknown-path" 404 "The path does not exist";
    /// The store has no such member.
    UnknownMember "unknown-member" 404 "There is no such member";
    /// The map of this epoch is not kept.
    UnknownEpoch "unknown-epoch" 404 "The map of this epoch is not known";
    /// The store holds no such key.
    KeyNotFound "key-not-found" 404 "The key does not exist";
    /// No client holds the lock.
    LockNotFound "lock-not-found" 404 "No client holds the lock";
    /// No partition knows of the transaction.
    TxnNotFound "txn-not-found" 404 "The transaction is not known";
    /// The store has no keyspace with this name.
    KeyspaceNotFound "keyspace-not-found" 404 "The keyspace does not exist";
    /// The keyspace has no such lease.
    LeaseNotFound "lease-not-found" 404 "The lease does not exist";
    /// No open watch has this id.
    WatchNotFound "watch-not-found" 404 "The watch is not open";
    /// The path does not take this method.
    MethodNotAllowed "method-not-allowed" 405 "The method is not allowed";
    /// The body did not arrive in time.
    BodyTimeout "body-timeout" 408 "The body did not arrive in time";
    /// The idempotency key has been used for another write, or the id for another transaction.
    IdempotencyConflict "idempotency-conflict" 409 "The idempotency key was used for another write";
    /// A repeated write may have been done, and the store no longer knows its outcome.
    IdempotencyForgotten "idempotency-forgotten" 409 "The write may have been done earlier";
    /// The transaction conflicted with others until its timeout.
    TxnConflict "txn-conflict" 409 "The transaction conflicted with others";
    /// The member already belongs to a store with another first map.
    BootstrapConflict "bootstrap-conflict" 409 "The member already belongs to a store";
    /// A sidecar has lost the lock that a write names.
    LockLost "lock-lost" 409 "The lock was lost";
    /// A newer operator has sent requests.
    StaleFence "stale-fence" 409 "A newer operator has taken over";
    /// The token does not hold the lock to renew or release.
    LockNotHeld "lock-not-held" 409 "The token does not hold the lock";
    /// The token that fences a write does not hold its lock, or a newer one has written.
    StaleToken "stale-token" 409 "The fencing token does not hold the lock";
    /// Members of an older release don't support the request.
    UpdateUnfinished "update-unfinished" 409 "The update of the store is not finished";
    /// The change is based on an older map.
    MapChanged "map-changed" 409 "The map has changed";
    /// The change is based on another version of the policy.
    PolicyChanged "policy-changed" 409 "The policy has changed";
    /// Members have no certificate, do not respond, or have not finished the previous step.
    TlsStepWaits "tls-step-waits" 409 "Members are not ready for the next TLS step";
    /// Another change of the map is in progress.
    ChangeInProgress "change-in-progress" 409 "Another change is in progress";
    /// Fewer members could hold replicas than each partition needs.
    TooFewMembers "too-few-members" 409 "Too few members would be left";
    /// The format level of the store is too low for the change.
    FormatLevel "format-level" 409 "The format level is too low";
    /// The member holds replicas, which would be lost with it.
    MemberHoldsReplicas "member-holds-replicas" 409 "The member holds replicas";
    /// The members to remove may have the newest data of partitions without a quorum.
    QuorumAtRisk "quorum-at-risk" 409 "Partitions could lose data";
    /// The store needs no recovery, or other members are lost than the request names.
    RecoveryRejected "recovery-rejected" 409 "The recovery was not started";
    /// Members stay paused until the recovery is repeated.
    RecoveryInterrupted "recovery-interrupted" 500 "The recovery was interrupted";
    /// A new member does not match the request, or does not identify itself.
    MemberMismatch "member-mismatch" 409 "A member does not match the request";
    /// A keyspace has this name already.
    KeyspaceExists "keyspace-exists" 409 "The keyspace exists already";
    /// The partition of the name has its maximum number of keyspaces.
    TooManyKeyspaces "too-many-keyspaces" 409 "The partition has too many keyspaces";
    /// A restore needs a store without keys.
    StoreNotEmpty "store-not-empty" 409 "The store contains keys";
    /// Another restore is unfinished, or this one was cancelled.
    RestoreConflict "restore-conflict" 409 "The request does not match the restore of the store";
    /// The role of the store does not allow the step, or another command has taken over.
    RoleConflict "role-conflict" 409 "The request does not match the role of the store";
    /// The moment has expired, was ended, or never existed.
    MomentEnded "moment-ended" 410 "The moment has ended";
    /// The key does not satisfy `If-Match` or `If-None-Match`.
    ConditionFailed "condition-failed" 412 "The condition does not hold";
    /// The body has more bytes than are allowed.
    BodyTooLarge "body-too-large" 413 "The body is too large";
    /// The request is for another store.
    WrongCluster "wrong-cluster" 421 "The request is for another store";
    /// The time to live is out of range or not a duration.
    InvalidTtl "invalid-ttl" 422 "The time to live is invalid";
    /// The values that the transaction reads are too large in total.
    TxnReadsTooMuch "txn-reads-too-much" 422 "The transaction reads too much";
    /// An increment is impossible: the value is not a number, or the result does not fit.
    NotANumber "not-a-number" 422 "The value is not a number";
    /// The wait for a lock is out of range.
    InvalidWait "invalid-wait" 422 "The wait is invalid";
    /// A lock has no such mode.
    InvalidLockMode "invalid-lock-mode" 422 "The mode of the lock is invalid";
    /// The owner's name has no bytes or too many.
    InvalidOwner "invalid-owner" 422 "The owner is invalid";
    /// The description has too many bytes.
    InvalidDescription "invalid-description" 422 "The description is invalid";
    /// The request does not describe a valid store.
    InvalidBootstrap "invalid-bootstrap" 422 "The description of the store is invalid";
    /// The policy is invalid, or can't follow the current one.
    InvalidPolicy "invalid-policy" 422 "The policy is invalid";
    /// The name of the keyspace is invalid, or a setting is out of range.
    InvalidKeyspace "invalid-keyspace" 422 "The name or a setting of the keyspace is invalid";
    /// The member list is invalid.
    InvalidMembers "invalid-members" 422 "The member list is invalid";
    /// The replication factor is out of range.
    InvalidReplicationFactor "invalid-replication-factor" 422 "The replication factor is invalid";
    /// Another client holds the lock.
    LockHeld "lock-held" 423 "Another client holds the lock";
    /// The member could not write its part of a backup.
    BackupPartFailed "backup-part-failed" 424 "The member could not write to the backup storage";
    /// Too many clients wait for the lock, or share it.
    LockQueueFull "lock-queue-full" 429 "Too many clients wait for the lock";
    /// The partition can't remember one more fence.
    TooManyFences "too-many-fences" 429 "The partition remembers too many fences";
    /// A sidecar renews as many locks as it can.
    TooManyLocks "too-many-locks" 429 "The sidecar holds too many locks";
    /// The limit on the watches of a connection, member or sidecar is reached.
    TooManyWatches "too-many-watches" 429 "Too many watches are open";
    /// The store has its maximum number of moments.
    TooManyMoments "too-many-moments" 429 "The store has too many moments";
    /// Too many requests are waiting.
    Overloaded "overloaded" 429 "Too many requests are waiting";
    /// The subject has used up its requests per second, or recent writes may have filled a quota.
    RateLimited "rate-limited" 429 "A limit of the access rules is reached";
    /// The head of the request has too many bytes or headers.
    HeadTooLarge "head-too-large" 431 "The head of the request is too large";
    /// A bug in the server.
    Internal "internal" 500 "The server has an internal error";
    /// A sidecar received a response that no member sends.
    UnexpectedAnswer "unexpected-answer" 502 "The store sent an unexpected response";
    /// A sidecar received a response that is larger than its memory.
    AnswerTooLong "answer-too-long" 502 "The response is too long for the sidecar";
    /// No leader of the partition can be reached.
    NoLeader "no-leader" 503 "No leader can be reached";
    /// A read did not finish within its timeout.
    TimedOut "timed-out" 503 "The request timed out";
    /// The store has not been bootstrapped.
    NotBootstrapped "not-bootstrapped" 503 "The store is not bootstrapped";
    /// A restore is unfinished, or the store waits for one.
    Restoring "restoring" 503 "The store is being restored";
    /// The store follows another one, and serves only stale reads.
    Standby "standby" 503 "The store is a standby";
    /// The store has stopped its writes for a switchover, or its standby was promoted.
    NotPrimary "not-primary" 503 "The store is no longer the primary";
    /// The member is not ready.
    NotReady "not-ready" 503 "The server is not ready";
    /// An administrator has ended the watch.
    WatchEnded "watch-ended" 503 "The watch was ended";
    /// The connection limit is reached.
    TooManyConnections "too-many-connections" 503 "Too many connections are open";
    /// The write may or may not have been done.
    OutcomeUnknown "outcome-unknown" 504 "The outcome of the write is unknown";
    /// The disk is full.
    DiskFull "disk-full" 507 "The disk is full";
}

impl Kind {
    /// The name in the `type` of the problem.
    pub fn slug(self) -> &'static str {
        self.parts().0
    }

    /// The `type` of the problem.
    pub fn uri(self) -> String {
        format!("{TYPE_PREFIX}{}", self.slug())
    }

    /// The status of the response.
    pub fn status(self) -> StatusCode {
        StatusCode::from_u16(self.parts().1).expect("the table has valid statuses")
    }

    /// A short description, the same for every problem of this kind.
    pub fn title(self) -> &'static str {
        self.parts().2
    }

    /// Whether only sidecars report it.
    pub fn is_only_from_sidecars(self) -> bool {
        matches!(self, Self::LockLost | Self::TooManyLocks | Self::UnexpectedAnswer | Self::AnswerTooLong)
    }
}

/// An error in the format of RFC 9457. Some types have additional fields:
///
/// - General: `limit`, `parameter`, `header`, `line`, `column`, `current_version`, `reasons`, `ours`, `theirs`.
/// - Locks: `field`, `minimum_ms`, `maximum_ms`, `modes`, `holder` (with `token`, `owner`, `description`), `waiting`,
///   `waiting_limit`, `holders_limit`.
/// - Fences: `lock` (or `lock_base64`), `token`, `holder_token`, `newest_token`.
/// - Transactions: `id`, `field`, `place`, `places`, `found`.
/// - Map changes: `given`, `highest`, `current`, `member`, `left`, `replication_factor`, `format_level`, `needed`,
///   `partitions` (lists at most 16), `map_group`, `groups` (a count that includes the map group).
/// - New members: `name`, `admin_address`, `field`, `asked` (the value in the request), `says` (the value that the member
///   reports).
/// - Deletion by prefix: `deleted`.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Problem<'a> {
    /// The reason for an unknown outcome. Present only in problems of type `outcome-unknown`. Later releases can add causes.
    #[cfg_attr(test, schemars(extend("enum" = annulus_types::UnknownCause::ALL.map(|cause| cause.name()))))]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cause: Option<Cow<'a, str>>,
    pub detail: Cow<'a, str>,
    /// The documentation of this problem type, as a path in the Annulus repository, such as
    /// `docs/troubleshooting.md#outcome-unknown`. The anchor is the last segment of `type`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub docs: Option<String>,
    pub status: u16,
    pub title: Cow<'a, str>,
    #[cfg_attr(test, schemars(extend("enum" = tests::types_of_members())))]
    pub r#type: String,
    #[serde(flatten)]
    #[cfg_attr(test, schemars(skip))]
    pub other: Cow<'a, Map<String, Value>>,
}

impl<'a> Problem<'a> {
    /// Fills in the fields that follow from the kind.
    pub fn new(kind: Kind, detail: &'a str) -> Self {
        Self {
            detail: detail.into(),
            docs: Some(format!("docs/troubleshooting.md#{}", kind.slug())),
            status: kind.status().as_u16(),
            title: kind.title().into(),
            r#type: kind.uri(),
            ..Self::default()
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    /// The types in the API description. A sidecar adds its own.
    pub(super) fn types_of_members() -> Vec<String> {
        Kind::ALL.iter().filter(|kind| !kind.is_only_from_sidecars()).map(|kind| kind.uri()).collect()
    }

    #[test]
    fn every_name_is_unique_and_every_status_is_an_error() {
        let slugs: BTreeSet<_> = Kind::ALL.iter().map(|kind| kind.slug()).collect();
        assert_eq!(slugs.len(), Kind::ALL.len());
        assert!(Kind::ALL.iter().all(|kind| kind.status().as_u16() >= 400));
    }
}
