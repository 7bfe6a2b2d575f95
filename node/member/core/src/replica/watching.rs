//! A replica as a source for watches: records its changes, and responds to the members that wait for them.
//!
//! ```text
//!  leader: applies ──Body::Applied──▶ watched follower: applies ──▶ responds to the waiting members
//!       ◀───── heartbeat response: "I am watched" ─────┘
//! ```
//!
//! A follower usually learns about a commit with the next entry or heartbeat. A watched follower is notified immediately.
//!
//! # Invariants
//!
//! - No follower applies an entry before its leader has applied it. Otherwise a client could receive an event, read the key
//!   from the leader, and get the previous value.
//! - Each member has at most one waiting request.
//! - The history has no change of a restore, and starts after its last entry.

use std::collections::BTreeMap;
use std::time::Duration;

use annulus_types::id::{MemberId, RequestId};
use raft::StateRole;

use crate::bugs::{Bug, planted};
use crate::changes::{Batch, Change, ChangesQuery, CurrentQuery, Effect, History, Name, Position, Read};
use crate::changes::{Response, Rest, Space, WATCH_LEVEL};
use crate::group::LogPosition;
use crate::message::{Body, PeerMessage};
use crate::partition::{self, Command, Entry};
use crate::replica::Replica;
use crate::replica::error::Error;
use crate::replica::machine::Machine;
use crate::replica::round::Round;
use crate::replica::watchers::{Waiter, Watchers};
use crate::request::{Refusal, Reply};
use crate::state::State;
use crate::time::Instant;

/// A replica counts as watched for this time after the deadline of a waiting request.
const WATCHED_FOR: Duration = Duration::from_secs(2);

impl Replica {
    /// Moves the changes of the entry that was just applied to the history. `was_restoring` is the state before the entry.
    pub(super) fn record_changes(&mut self, position: LogPosition, was_restoring: bool, round: &mut Round) {
        let is_restore = was_restoring || self.is_restoring();
        let Machine::Partition(partition) = &mut self.machine else { return };
        if is_restore {
            partition.take_changes(position.index).for_each(drop);
            return self.restart_history();
        }
        let clock_ms = partition.clock_ms();
        let is_lost = planted(Bug::ChangeLostInLeaderChange) && position.term < self.node.raft.term;
        let changes = partition.take_changes(position.index).filter(|_| !is_lost);
        let bytes: usize = changes.map(|change| self.watchers.history.push(change, clock_ms)).sum();
        if bytes > 0 {
            round.recorded.push((self.group, position.index, bytes));
        }
    }

    /// Removes the changes of all entries up to `index` from the history.
    pub fn forget_changes(&mut self, index: u64) {
        self.watchers.history.forget(index);
    }

    /// Starts an empty history, because a snapshot has skipped changes, or a restore must hide them.
    pub(super) fn restart_history(&mut self) {
        self.watchers.history = History::new(self.applied().index);
    }

    /// Responds to a request for changes, now or when there is one.
    pub fn request_changes(
        &mut self,
        now: Instant,
        (request, deadline): (RequestId, Instant),
        query: ChangesQuery,
        round: &mut Round,
    ) {
        if self.lacks_records() || matches!(self.machine, Machine::Map(_)) {
            return round.replies.push((request, Reply::Refused(Refusal::NoReplica)));
        }
        if query.waiter.is_some() {
            self.watch_until(deadline);
        }
        let mut waiter = Waiter { request, deadline, query };
        if self.respond_to_waiter(now, &mut waiter, false, round) {
            return;
        }
        let waiting = &mut self.watchers.waiting;
        let previous = waiting.iter().position(|other| other.query.waiter == waiter.query.waiter);
        let previous = previous.map(|at| waiting.swap_remove(at));
        waiting.push(waiter);
        if let Some(mut previous) = previous {
            self.respond_to_waiter(now, &mut previous, true, round);
        }
    }

    /// Counts this replica as watched, for a request with this deadline.
    pub(super) fn watch_until(&mut self, deadline: Instant) {
        self.watchers.watched_until = self.watchers.watched_until.max(deadline + WATCHED_FOR);
    }

    /// Responds to the waiting requests that have a change, or must not wait longer.
    pub(super) fn respond_to_waiters(&mut self, now: Instant, round: &mut Round) {
        let mut waiting = std::mem::take(&mut self.watchers.waiting);
        waiting.retain_mut(|waiter| !self.respond_to_waiter(now, waiter, false, round));
        self.watchers.waiting = waiting;
    }

    /// Ends all waits, because this replica is removed. The members get the position that they have reached. The histories of
    /// newer replicas may begin after the position in their request.
    pub(super) fn release_waiters(&mut self, round: &mut Round) {
        let of_keyspaces = self.watchers.of_keyspaces.drain(..);
        round.replies.extend(of_keyspaces.map(|waiter| (waiter.request, Reply::Refused(Refusal::NoReplica))));
        for Waiter { request, query, .. } in self.watchers.waiting.drain(..) {
            let batch = Batch { changes: Vec::new(), reached: query.after };
            round.replies.push((request, Reply::Watch(Response::Changes { batch, is_current: false })));
        }
    }

    /// Returns whether the request has its response.
    fn respond_to_waiter(&self, now: Instant, waiter: &mut Waiter, must_end: bool, round: &mut Round) -> bool {
        if self.is_restoring() {
            round.replies.push((waiter.request, Reply::Refused(Refusal::Restoring)));
            return true;
        }
        let ChangesQuery { filter, after, max_bytes, waiter: member } = &mut waiter.query;
        let read = self.history_read(now, *after, filter.values, *max_bytes);
        let response = match self.watchers.history.read(read, |name| filter.matches(name)) {
            None => Response::Forgotten { applied: read.applied.index },
            Some((changes, reached)) => {
                let mut batch = Batch { changes, reached };
                if planted(Bug::ChangeSentBeforeCommit) && reached == read.applied {
                    self.add_uncommitted_put(&mut batch);
                }
                let is_current = self.is_current(now);
                // The next tick may be too late.
                let has_time = now + self.settings.tick() < waiter.deadline;
                let may_wait = member.is_some() && is_current && has_time && !must_end;
                if batch.changes.is_empty() && reached >= read.applied && may_wait {
                    *after = reached;
                    return false;
                }
                Response::Changes { batch, is_current }
            }
        };
        round.replies.push((waiter.request, Reply::Watch(response)));
        true
    }

    fn history_read(&self, now: Instant, after: Position, values: bool, max_bytes: u32) -> Read {
        let (applied, clock_ms) = (Position::after(self.applied().index), self.clock_ms(now));
        Read { after, applied, clock_ms, values, max_bytes: max_bytes as usize }
    }

    /// Implements [`Bug::ChangeSentBeforeCommit`]: adds the next entry if it is a put.
    fn add_uncommitted_put(&self, batch: &mut Batch) {
        let index = self.applied().index + 1;
        if let Some(Ok(Entry { command: Command::Write(write), .. })) = self.log_entry(index).map(Entry::decode)
            && let (partition::Condition::Always, partition::Change::Put { value, ttl_ms }) =
                (write.condition, write.change)
            && write.idempotency_key.is_none()
            && write.fence.is_none()
        {
            batch.reached = Position::after(index);
            let name = Name { space: Space::Keys, bytes: write.key.bytes().clone() };
            let effect = Effect::Put { version: index, value, ttl_ms };
            batch.changes.push(Change { position: batch.reached, name, effect });
        }
    }

    /// Whether this replica has a leader, and applies what the leader has applied within an election timeout.
    pub(super) fn is_current(&self, now: Instant) -> bool {
        let (index, since) = self.watchers.leader_applied;
        let timeout = self.settings.election_timeout;
        self.leader().is_some()
            && (self.applied().index >= index || now.since(since) < timeout)
            && (self.leads() || !self.has_backlog_for(now, timeout))
    }

    /// Reads a page of the current state. The caller has checked that this replica may serve linearizable reads.
    pub(super) fn read_current(&self, now: Instant, query: &CurrentQuery, state: &dyn State) -> Result<Reply, Error> {
        let Machine::Partition(partition) = &self.machine else { return Ok(Reply::Refused(Refusal::NoReplica)) };
        let read = self.history_read(now, query.since.unwrap_or_default(), query.filter.values, query.max_bytes);
        let mut batch = Batch { changes: Vec::new(), reached: read.applied };
        if let (Some(last), Some(_)) = (&query.after, query.since) {
            let Some((changes, reached)) =
                self.watchers.history.read(read, |name| name <= last && query.filter.matches(name))
            else {
                return Ok(Reply::Watch(Response::Forgotten { applied: read.applied.index }));
            };
            batch = Batch { changes, reached };
            if planted(Bug::ResetMissesDelete) {
                batch.changes.retain(|change| !matches!(change.effect, Effect::Delete { .. }));
            }
        }
        // Two large values could exceed the size of a frame.
        let is_full = batch.changes.iter().map(Change::bytes).sum::<usize>() > read.max_bytes;
        let rest = match batch.reached < read.applied || is_full {
            true => Rest::Unchanged,
            false => partition.current(state, query, read.applied, read.clock_ms, &mut batch.changes)?,
        };
        Ok(Reply::Watch(Response::Current { batch, rest }))
    }

    /// Whether members wait for the changes of this replica.
    pub(super) fn is_watched(&self, now: Instant) -> bool {
        now < self.watchers.watched_until && self.format_level >= WATCH_LEVEL
    }

    /// Whether members wait for the changes of this leader or of a follower.
    pub(super) fn is_group_watched(&self, now: Instant) -> bool {
        self.is_watched(now) || !self.watchers.followers.is_empty()
    }

    /// Records from a heartbeat response whether a follower is watched, and the commit index that it knows.
    pub(super) fn note_watched_follower(&mut self, follower: MemberId, is_watched: bool, committed: u64) {
        match is_watched {
            true => self.watchers.followers.insert(follower, committed),
            false => self.watchers.followers.remove(&follower),
        };
    }

    /// Sends the applied position of this leader to the watched followers that do not know it.
    pub(super) fn notify_watched_followers(&mut self, round: &mut Round) {
        let (group, applied) = (self.group, self.applied());
        let Watchers { followers, .. } = &mut self.watchers;
        if self.node.raft.state != StateRole::Leader {
            return *followers = BTreeMap::new();
        }
        for (follower, known) in followers.iter_mut().filter(|(_, known)| **known < applied.index) {
            *known = applied.index;
            round.sends.push((*follower, PeerMessage { group, body: Body::Applied(applied) }));
        }
    }

    /// Commits the log up to a position that the leader has applied, if the log has that entry.
    pub(super) fn leader_has_applied(&mut self, now: Instant, from: MemberId, position: LogPosition) {
        if self.leader() != Some(from) || self.leads() || position.term == 0 {
            return;
        }
        if self.applied().index >= self.watchers.leader_applied.0 {
            self.watchers.leader_applied = (position.index, now);
        }
        // Logs with the same term at an index are equal up to there.
        self.node.raft.raft_log.maybe_commit(position.index, position.term);
    }
}
