//! The attempts of one request.

use std::time::Duration;

use annulus_types::id::{GroupId, MemberId};
use annulus_types::key::Consistency;

use crate::bugs::{Bug, planted};
use crate::map::Map;
use crate::partition::{Outcome, keyspace, lock, txn};
use crate::request::{Operation, Refusal, Reply, UnknownCause};
use crate::routing::leaders::{View, learn, learn_from_hint};
use crate::time::Instant;

/// Bounds of the exponential backoff between attempts.
const MIN_BACKOFF: Duration = Duration::from_millis(5);
const MAX_BACKOFF: Duration = Duration::from_millis(80);

/// State machine of one request. The caller alternates between [`Self::target`] and [`Self::on_reply`].
#[derive(Debug)]
pub struct Route {
    group: GroupId,
    deadline: Instant,
    is_stale_read: bool,
    is_repeatable: bool,
    /// Whether this is a single-partition transaction that stores nothing if a condition fails.
    fails_fast: bool,
    /// Number of attempts that have ended.
    attempts: usize,
    backoff: Duration,
    /// Set if an earlier attempt had an unknown outcome.
    unknown: Option<UnknownCause>,
}

/// The caller's action after an attempt.
#[derive(Debug, PartialEq)]
pub enum Next {
    /// The request ends with this reply.
    Reply(Reply),
    /// The next attempt starts after this delay, which can be zero.
    Retry(Duration),
}

impl Route {
    /// Starts to route an operation to the leader of `group`.
    pub fn new(group: GroupId, operation: &Operation, deadline: Instant) -> Self {
        Self {
            group,
            deadline,
            is_stale_read: operation.consistency() == Some(Consistency::Stale),
            is_repeatable: operation.is_repeatable(),
            fails_fast: matches!(operation, Operation::Txn(txn::Command::Alone(alone)) if alone.fails_fast()),
            attempts: 0,
            backoff: MIN_BACKOFF,
            unknown: None,
        }
    }

    /// Returns the member for the next attempt, which can be this one.
    ///
    /// # Errors
    /// Returns the final reply if no member can serve the request.
    pub fn target(&self, map: Option<&Map>, view: &impl View) -> Result<MemberId, Reply> {
        // A removed member can't reach the others, so it fails without retrying.
        let map = map.filter(|map| self.attempts > 0 || map.member(view.member()).is_some());
        let target = map.and_then(|map| view.choose_target(map, self.group, self.is_stale_read, self.attempts));
        target.ok_or_else(|| self.reject(Refusal::NoReplica))
    }

    /// Handles the reply to the attempt at `target`. Calls `now` only for a retry, so that most replies need no clock.
    pub fn on_reply(
        &mut self,
        target: MemberId,
        reply: Reply,
        view: &impl View,
        now: impl FnOnce() -> Instant,
    ) -> Next {
        let group = self.group;
        let is_blocked = matches!(reply, Reply::Write(Outcome::Blocked) | Reply::Lock(lock::Outcome::Pinned))
            || matches!(reply, Reply::Keyspace(keyspace::Response { result: Err(keyspace::Failure::Blocked), .. }));
        let knows_leader = match reply {
            Reply::Refused(_) if view.is_given_up() => return Next::Reply(self.reject(Refusal::NoReplica)),
            Reply::Refused(Refusal::NotLeader { leader }) => learn_from_hint(view, group, target, leader),
            Reply::Refused(Refusal::NoReplica) => learn_from_hint(view, group, target, None),
            Reply::Refused(refusal) => return Next::Reply(self.reject(refusal)),
            Reply::OutcomeUnknown(cause) if self.is_repeatable => {
                self.unknown = Some(cause);
                learn_from_hint(view, group, target, None)
            }
            Reply::OutcomeUnknown(_) => return Next::Reply(reply),
            // A transaction blocks the request. It will finish soon.
            _ if is_blocked => true,
            reply => {
                if target != view.member() && !self.is_stale_read {
                    learn(view, group, target, Some(target));
                }
                return Next::Reply(match &reply {
                    Reply::Txn(outcome) if !self.is_final(outcome) => self.unless_unknown(reply),
                    _ => reply,
                });
            }
        };
        self.attempts += 1;
        let has_time = now() + self.backoff < self.deadline;
        if is_blocked && !has_time {
            return Next::Reply(self.reject(Refusal::TimedOut));
        }
        // Follow the first hint immediately. Back off if members keep pointing at each other.
        if knows_leader && self.attempts == 1 {
            return Next::Retry(Duration::ZERO);
        }
        if !has_time {
            return Next::Reply(self.reject(Refusal::NotLeader { leader: None }));
        }
        let backoff = self.backoff;
        self.backoff = (backoff * 2).min(MAX_BACKOFF);
        Next::Retry(backoff)
    }

    /// Panics if an invariant is broken.
    pub fn check(&self) {
        assert!(self.is_repeatable || self.unknown.is_none(), "a write may be applied twice: {self:?}");
    }

    /// Returns the final reply of a request that was not served. An earlier attempt may have changed something.
    fn reject(&self, refusal: Refusal) -> Reply {
        self.unless_unknown(Reply::Refused(refusal))
    }

    fn unless_unknown(&self, reply: Reply) -> Reply {
        let unknown = self.unknown.filter(|_| !planted(Bug::UnknownOutcomeForgotten));
        unknown.map_or(reply, Reply::OutcomeUnknown)
    }

    /// Whether the partition gives the same outcome to a copy of the request that it applies later. It stores nothing
    /// for the other outcomes, so a delayed copy can still succeed.
    fn is_final(&self, outcome: &txn::Outcome) -> bool {
        use txn::Outcome::*;
        match outcome {
            Done { decision, .. } => *decision == txn::Decision::Then || !self.fails_fast,
            Prepared(_) | Finished(_) | UnderWay(_) | NameConflict | StaleFence { .. } | Finish(_) => true,
            ConditionFailed(_) | Blocked { .. } | TooManyFences | TooManyOpen | ReadsTooMuch | NotANumber => false,
        }
    }
}
