//! Causes of unknown write outcomes.

use std::fmt;

/// The reason why a write may or may not have been applied.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum UnknownCause {
    /// The member that proposed the write no longer leads the group, and did not learn the outcome before the deadline.
    LeaderLost,
    /// The leader did not learn before the deadline whether a majority had stored the write.
    DeadlineExceeded,
    /// The replica that proposed the write installed a snapshot, which can contain the write but not its outcome.
    SnapshotInstalled,
    /// The replica that proposed the write was moved to another member.
    ReplicaMoved,
    /// The connection to the member that received the write was lost.
    ConnectionLost,
    /// The member that received the write did not respond in time.
    NoReply,
    /// The member that received the write did not report the cause: it runs an older release, or has an internal error.
    Unreported,
}

impl UnknownCause {
    /// All causes.
    pub const ALL: [Self; 7] = [
        Self::LeaderLost,
        Self::DeadlineExceeded,
        Self::SnapshotInstalled,
        Self::ReplicaMoved,
        Self::ConnectionLost,
        Self::NoReply,
        Self::Unreported,
    ];

    /// Name in responses, logs and metrics.
    pub fn name(self) -> &'static str {
        match self {
            Self::LeaderLost => "leader-lost",
            Self::DeadlineExceeded => "deadline-exceeded",
            Self::SnapshotInstalled => "snapshot-installed",
            Self::ReplicaMoved => "replica-moved",
            Self::ConnectionLost => "connection-lost",
            Self::NoReply => "no-reply",
            Self::Unreported => "unreported",
        }
    }

    /// The cause with this name. Names of later releases are [`UnknownCause::Unreported`].
    pub fn from_name(name: &str) -> Self {
        Self::ALL.into_iter().find(|cause| cause.name() == name).unwrap_or(Self::Unreported)
    }
}

impl fmt::Display for UnknownCause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::LeaderLost => "the leader lost its leadership before it learned the outcome",
            Self::DeadlineExceeded => "the leader did not learn in time whether a majority had stored the change",
            Self::SnapshotInstalled => "the leader lost its leadership, and its data was replaced by a snapshot",
            Self::ReplicaMoved => "the leader's replica was moved to another member before it learned the outcome",
            Self::ConnectionLost => "the connection to the leader was lost before it responded",
            Self::NoReply => "the leader did not respond in time",
            Self::Unreported => "the leader was lost or did not respond in time",
        })
    }
}
