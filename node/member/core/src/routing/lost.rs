//! The replies for attempts that get none from a lane.

use std::time::Duration;

use crate::request::{Refusal, Reply, UnknownCause};

/// Extra wait for a reply after the deadline. Lanes enforce the deadline, so this only ends attempts whose reply was lost.
pub const REPLY_GRACE: Duration = Duration::from_millis(250);

/// Reply for an attempt that was not sent because its link is down or full. It is safe to retry.
pub const NOT_SENT: Reply = Reply::Refused(Refusal::NotLeader { leader: None });

/// Returns the reply for an attempt whose link was lost. A write may have been applied, and a read can be retried.
pub fn reply_for_lost_link(is_write: bool) -> Reply {
    if is_write { Reply::OutcomeUnknown(UnknownCause::ConnectionLost) } else { NOT_SENT }
}

/// Returns the reply for an attempt that is still open [`REPLY_GRACE`] after its deadline.
pub fn reply_for_timeout(is_write: bool) -> Reply {
    if is_write { Reply::OutcomeUnknown(UnknownCause::NoReply) } else { Reply::Refused(Refusal::TimedOut) }
}
