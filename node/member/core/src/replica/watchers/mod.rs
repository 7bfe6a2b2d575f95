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

mod keyspaces;

use std::collections::BTreeMap;
use std::time::Duration;

use annulus_types::id::MemberId;

use crate::bugs::{Bug, planted};
use crate::changes::{
    Batch, Change, ChangesQuery, CurrentQuery, Effect, History, Name, Position, Read, Response, Rest, Space,
    WATCH_LEVEL,
};
use crate::group::LogPosition;
use crate::message::{Body, PeerMessage};
use crate::partition::{self, Command, Entry, keyspace};
use crate::replica::error::Error;
use crate::replica::node::Node;
use crate::replica::records::{AppliedEntry, Records};
use crate::replica::round::{Context, Round};
use crate::replica::waiting::{Caller, WaitList};
use crate::request::{Refusal, Reply};
use crate::time::Instant;

/// A replica counts as watched for this time after the deadline of a waiting request.
const WATCHED_FOR: Duration = Duration::from_secs(2);

/// The history of a replica, and the members that wait for its changes.
#[derive(Debug)]
pub struct Watchers {
    history: History,
    /// The position of each request advances past the changes that it does not select.
    waiting: WaitList<ChangesQuery>,
    of_keyspaces: WaitList<KeyspaceQuery>,
    watched_until: Instant,
    /// On a leader: the watched followers, with the commit index that each knows.
    followers: BTreeMap<MemberId, u64>,
    /// On a follower: an index that the leader has applied, and the time at which the follower learned that.
    leader_applied: (u64, Instant),
}

/// A request for the next revision of a keyspace.
#[derive(Debug)]
struct KeyspaceQuery {
    name: keyspace::Name,
    query: keyspace::ChangesQuery,
}

impl Watchers {
    /// Creates the state for a replica that has applied the log up to `index`.
    pub fn new(index: u64) -> Self {
        Self {
            history: History::new(index),
            waiting: WaitList::default(),
            of_keyspaces: WaitList::default(),
            watched_until: Instant::default(),
            followers: BTreeMap::new(),
            leader_applied: Default::default(),
        }
    }

    /// Moves the changes of the entry that was just applied to the history.
    pub fn record_changes(&mut self, node: &Node, records: &mut Records, entry: &AppliedEntry, round: &mut Round) {
        let position = entry.position;
        let is_hidden = entry.hid_changes || records.hides_changes(node);
        let Some(partition) = records.partition_mut() else { return };
        if is_hidden {
            partition.take_changes(position.index).for_each(drop);
            return self.restart_history(node);
        }
        let clock_ms = partition.clock_ms();
        let is_lost = planted(Bug::ChangeLostInLeaderChange) && position.term < node.term();
        let changes = partition.take_changes(position.index).filter(|_| !is_lost);
        let bytes: usize = changes.map(|change| self.history.push(change, clock_ms)).sum();
        if bytes > 0 {
            round.recorded.push((node.group(), position.index, bytes));
        }
    }

    /// Removes the changes of all entries up to `index` from the history.
    pub fn forget_changes(&mut self, index: u64) {
        self.history.forget(index);
    }

    /// Starts an empty history, because a snapshot has skipped changes, or a restore must hide them.
    pub fn restart_history(&mut self, node: &Node) {
        self.history = History::new(node.applied().index);
    }

    /// Responds to a request for changes, now or when there is one.
    pub fn request_changes(
        &mut self,
        cx: &mut Context,
        node: &Node,
        records: &Records,
        caller: Caller,
        mut query: ChangesQuery,
    ) {
        if records.are_missing(node) || records.partition().is_none() {
            return cx.round.reply(caller.request, Reply::Refused(Refusal::NoReplica));
        }
        if query.waiter.is_some() {
            self.watch_until(caller.deadline);
        }
        if let Some(reply) = self.reply_to(node, records, cx.now, caller.deadline, &mut query) {
            return cx.round.reply(caller.request, reply);
        }
        if let Some(mut previous) = self.waiting.swap_remove(|other| other.waiter == query.waiter) {
            let reply = self.reply_to(node, records, cx.now, cx.now, &mut previous.content);
            cx.round.reply(previous.caller.request, reply.expect("no request waits at its deadline"));
        }
        self.waiting.push(caller, query);
    }

    /// Counts this replica as watched, for a request with this deadline.
    fn watch_until(&mut self, deadline: Instant) {
        self.watched_until = self.watched_until.max(deadline + WATCHED_FOR);
    }

    /// Responds to the waiting requests that must not wait longer.
    pub fn tick(&mut self, cx: &mut Context, node: &Node, records: &Records) {
        self.respond_to_waiters(cx, node, records);
        self.end_keyspace_waits(cx, node, records);
    }

    /// Sends the changes of a round to the waiting requests, and notifies the watched followers.
    pub fn end_round(&mut self, cx: &mut Context, node: &Node, records: &Records) {
        if !self.waiting.is_empty() {
            self.respond_to_waiters(cx, node, records);
        }
        if !self.of_keyspaces.is_empty() {
            self.send_keyspace_changes(cx, node, records);
        }
        if !self.followers.is_empty() {
            self.notify_watched_followers(node, cx.round);
        }
    }

    /// Responds to the waiting requests that have a change, or must not wait longer.
    fn respond_to_waiters(&mut self, cx: &mut Context, node: &Node, records: &Records) {
        let mut waiting = std::mem::take(&mut self.waiting);
        waiting.respond(cx.round, |caller, query| self.reply_to(node, records, cx.now, caller.deadline, query));
        self.waiting = waiting;
    }

    /// Ends all waits, because this replica is removed. The members get the position that they have reached. The histories of
    /// newer replicas may begin after the position in their request.
    pub fn release_waiters(&mut self, round: &mut Round) {
        round.reply_to_all(self.of_keyspaces.drain(), &Reply::Refused(Refusal::NoReplica));
        self.waiting.respond(round, |_, query| {
            let batch = Batch { changes: Vec::new(), reached: query.after };
            Some(Reply::Watch(Response::Changes { batch, is_current: false }))
        });
    }

    /// Returns the reply to a request, or `None` if it can wait for a change.
    fn reply_to(
        &self,
        node: &Node,
        records: &Records,
        now: Instant,
        deadline: Instant,
        query: &mut ChangesQuery,
    ) -> Option<Reply> {
        let refused = records.refusal(node).map(Reply::Refused);
        if refused.is_some() && records.hides_changes(node) {
            return refused;
        }
        let ChangesQuery { filter, after, max_bytes, waiter: member } = query;
        let read = history_read(node, records, now, *after, filter.values, *max_bytes);
        let response = match self.history.read(read, |name| filter.matches(name)) {
            None if refused.is_some() => return refused,
            None => Response::Forgotten { applied: read.applied.index },
            // A closed primary first sends the writes that it has acknowledged.
            Some((changes, reached)) if refused.is_some() && changes.is_empty() && reached >= read.applied => {
                return refused;
            }
            Some((changes, reached)) => {
                let mut batch = Batch { changes, reached };
                if planted(Bug::ChangeSentBeforeCommit) && reached == read.applied {
                    add_uncommitted_put(node, &mut batch);
                }
                let may_wait = member.is_some() && self.may_wait(node, records, now, deadline);
                if batch.changes.is_empty() && reached >= read.applied && may_wait {
                    *after = reached;
                    return None;
                }
                Response::Changes { batch, is_current: self.is_current(node, records, now) }
            }
        };
        Some(Reply::Watch(response))
    }

    fn may_wait(&self, node: &Node, records: &Records, now: Instant, deadline: Instant) -> bool {
        // The next tick may be too late.
        self.is_current(node, records, now) && now + node.tick_interval() < deadline
    }

    /// Whether this replica has a leader, and applies what the leader has applied within an election timeout.
    fn is_current(&self, node: &Node, records: &Records, now: Instant) -> bool {
        let (index, since) = self.leader_applied;
        let timeout = node.election_timeout();
        node.leader().is_some()
            && (node.applied().index >= index || now.since(since) < timeout)
            && (node.leads() || !records.has_backlog_for(now, timeout))
    }

    /// Reads a page of the current state. The caller has checked that this replica may serve linearizable reads.
    pub fn read_current(
        &self,
        cx: &Context,
        node: &Node,
        records: &Records,
        query: &CurrentQuery,
    ) -> Result<Reply, Error> {
        let Some(partition) = records.partition() else { return Ok(Reply::Refused(Refusal::NoReplica)) };
        let read =
            history_read(node, records, cx.now, query.since.unwrap_or_default(), query.filter.values, query.max_bytes);
        let mut batch = Batch { changes: Vec::new(), reached: read.applied };
        if let (Some(last), Some(_)) = (&query.after, query.since) {
            let Some((changes, reached)) = self.history.read(read, |name| name <= last && query.filter.matches(name))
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
            false => partition.current(cx.state, query, read.applied, read.clock_ms, &mut batch.changes)?,
        };
        Ok(Reply::Watch(Response::Current { batch, rest }))
    }

    /// Whether members wait for the changes of this replica.
    pub fn is_watched(&self, node: &Node, now: Instant) -> bool {
        now < self.watched_until && node.format_level() >= WATCH_LEVEL
    }

    /// Whether members wait for the changes of this leader or of a follower.
    pub fn is_group_watched(&self, node: &Node, now: Instant) -> bool {
        self.is_watched(node, now) || !self.followers.is_empty()
    }

    /// Records from a heartbeat response whether a follower is watched, and the commit index that it knows.
    pub fn follower_responded(&mut self, follower: MemberId, is_watched: bool, committed: u64) {
        match is_watched {
            true => self.followers.insert(follower, committed),
            false => self.followers.remove(&follower),
        };
    }

    /// Sends the applied position of this leader to the watched followers that do not know it.
    fn notify_watched_followers(&mut self, node: &Node, round: &mut Round) {
        let (group, applied) = (node.group(), node.applied());
        if !node.leads() {
            return self.followers.clear();
        }
        for (follower, known) in self.followers.iter_mut().filter(|(_, known)| **known < applied.index) {
            *known = applied.index;
            round.sends.push((*follower, PeerMessage { group, body: Body::Applied(applied) }));
        }
    }

    /// Commits the log up to a position that the leader has applied, if the log has that entry.
    pub fn leader_has_applied(&mut self, node: &mut Node, now: Instant, from: MemberId, position: LogPosition) {
        if node.leader() != Some(from) || node.leads() || position.term == 0 {
            return;
        }
        if node.applied().index >= self.leader_applied.0 {
            self.leader_applied = (position.index, now);
        }
        node.commit(position);
    }

    /// Panics if the history is inconsistent.
    pub fn check(&self, node: &Node) {
        self.history.check(node.applied().index);
    }
}

fn history_read(node: &Node, records: &Records, now: Instant, after: Position, values: bool, max_bytes: u32) -> Read {
    let (applied, clock_ms) = (Position::after(node.applied().index), records.clock_ms(now));
    Read { after, applied, clock_ms, values, max_bytes: max_bytes as usize }
}

/// Implements [`Bug::ChangeSentBeforeCommit`]: adds the next entry if it is a put.
fn add_uncommitted_put(node: &Node, batch: &mut Batch) {
    let index = node.applied().index + 1;
    if let Some(Ok(Entry { command: Command::Write(write), .. })) = node.log_entry(index).map(Entry::decode)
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
