//! The requests that a leader has accepted, from their admission to their reply.
//!
//! ```text
//!  request ─▶ admission ─┬─▶ write ─▶ (gathered) ─▶ proposals ─▶ entry is applied ─▶ (lock_waits) ─▶ reply
//!                ▲       ├─▶ read ──▶ (reads, without a lease) ─▶ reader ──────────────────────────▶ reply
//!                └───────┴── waits in write_pause or txns
//! ```

pub mod admission;
mod gathered;
mod lock_waits;
mod proposals;
pub mod reader;
mod reads;
pub mod txns;
mod write_pause;

use std::time::Duration;

use annulus_types::id::RequestId;

use crate::bugs::{Bug, planted};
use crate::fetch::{Background, from_memory};
use crate::group::LogPosition;
use crate::map::{change, policy};
use crate::partition::moment::{self, Response};
use crate::partition::{Change, Command, Outcome, Rules, Write, check, keyspace, lock, standby, txn};
use crate::replica::error::Error;
use crate::replica::leadership::Leadership;
use crate::replica::node::{Node, Ready};
use crate::replica::records::machine::{Applied, Machine};
use crate::replica::records::{AppliedEntry, Records};
use crate::replica::replies;
use crate::replica::requests::admission::Admission;
use crate::replica::requests::gathered::Gathered;
use crate::replica::requests::lock_waits::{LockWaits, MAX_WAITS};
use crate::replica::requests::proposals::{Proposal, ProposalOutcome, Proposals};
use crate::replica::requests::reader::micros;
use crate::replica::requests::reads::Reads;
use crate::replica::requests::txns::Transactions;
use crate::replica::requests::txns::finish_queue::Share;
use crate::replica::requests::write_pause::WritePause;
use crate::replica::round::{Context, Round};
use crate::replica::slice::Slice;
use crate::replica::waiting::{Caller, WaitList, Waiting};
use crate::request::{Operation, Refusal, Reply, UnknownCause};
use crate::state::State;
use crate::time::Instant;

/// Maximum number of pending requests per group.
const MAX_WAITING: usize = 4096;
/// Higher limit for urgent requests.
const MAX_WAITING_URGENT: usize = 4 * MAX_WAITING;
/// Maximum number of unapplied entries that copy stored values. All other writes of the partition wait behind these copies.
const MAX_COPYING: usize = 4;
/// The same for entries that read ranges.
const MAX_READING_RANGES: usize = 8;
/// The limit after such entries have used up a slice. With one, the leader would be idle while its followers apply it.
const MAX_READING_LONG_RANGES: usize = 2;

/// The reads and writes of a group that have no reply yet.
#[derive(Debug, Default)]
pub struct Requests {
    gathered: Gathered,
    /// Writes whose entry is not applied.
    proposals: Proposals,
    /// Reads without a confirmed leader.
    reads: Reads,
    lock_waits: LockWaits,
    write_pause: WritePause,
    txns: Transactions,
    /// Indexes of the proposed entries that copy stored values.
    copying: Vec<u64>,
    /// Indexes of those that read ranges.
    reading_ranges: Vec<u64>,
    are_ranges_long: bool,
    /// The pages for the search of `lock_waits`.
    lock_search: Background,
}

/// Admission and waiting.
impl Requests {
    /// Number of requests.
    pub fn len(&self) -> usize {
        self.active() + self.lock_waits.len() + self.txns.blocked_requests()
    }

    /// Number of requests that wait neither for a lock nor for a transaction.
    fn active(&self) -> usize {
        self.gathered.len()
            + self.proposals.len()
            + self.reads.len()
            + self.txns.finishing_requests()
            + self.write_pause.len()
    }

    /// Whether a round has something to do for the requests.
    pub fn has_ready(&self) -> bool {
        self.gathered.len() > 0
            || self.reads.has_waiting()
            || self.lock_waits.has_leaving()
            || self.txns.has_steps_due()
            || self.write_pause.len() > 0
    }

    /// The requests that transactions block, and those that finish transactions.
    pub fn txns(&self) -> &Transactions {
        &self.txns
    }

    /// See [`Self::txns`].
    pub fn txns_mut(&mut self) -> &mut Transactions {
        &mut self.txns
    }

    /// Applies the rules of [`admission`]. `waiting_elsewhere` is the number of other requests that count toward the limit.
    pub fn admit(
        &mut self,
        cx: &Context,
        node: &Node,
        records: &Records,
        leadership: &Leadership,
        request: Waiting<&Operation>,
        waiting_elsewhere: usize,
    ) -> Result<Admission, Error> {
        let Waiting { caller, content: operation } = request;
        if let Some(admission) = admission::decide(cx, node, records, leadership, operation)? {
            Ok(admission)
        } else if self.is_full(operation, waiting_elsewhere) {
            Ok(Admission::Reply(Reply::Refused(Refusal::Busy)))
        } else if self.write_pause.delays(cx.now, operation) {
            Ok(Admission::WaitForPause)
        } else if let Some(partition) = records.partition() {
            self.txns.admit(cx, node, partition, caller, operation, || leadership.may_read(node, cx.now))
        } else {
            Ok(Admission::Serve)
        }
    }

    /// Returns whether the limit on pending requests is reached. Lock waiters have a separate limit, because they are
    /// cheap and long-lived, and must not crowd out other requests.
    fn is_full(&self, operation: &Operation, waiting_elsewhere: usize) -> bool {
        let locks = self.lock_waits.len();
        // Blocked requests also have a separate limit. Requests that finish transactions unblock them, so they get a
        // higher one.
        let others = self.active() + waiting_elsewhere;
        let most = if operation.is_urgent() { MAX_WAITING_URGENT } else { MAX_WAITING };
        operation.waits_for_lock() && locks >= MAX_WAITS || others >= most
    }

    /// Whether the leader should propose nothing, because a moment has paused the writes.
    pub fn is_paused(&self, now: Instant) -> bool {
        self.write_pause.is_active(now)
    }

    /// Keeps a write until the pause ends.
    pub fn wait_for_pause(&mut self, caller: Caller, operation: Operation) {
        self.write_pause.push(caller, operation);
    }

    /// Removes the requests that waited for a pause that has ended.
    pub fn take_resumed(&mut self, node: &Node, now: Instant) -> WaitList<Operation> {
        if node.leads() && self.is_paused(now) { WaitList::default() } else { self.write_pause.take_waiting() }
    }

    /// Keeps a read until a quorum has confirmed the leader.
    pub fn wait_for_quorum(&mut self, caller: Caller, operation: Operation) {
        self.reads.push(caller, operation);
    }

    /// Takes the confirmations of reads from `ready`.
    pub fn confirm_reads(&mut self, ready: &Ready) {
        for read in &ready.confirmed_reads {
            self.reads.confirm(&read.request_ctx, read.index);
        }
    }

    /// Submits the new reads to Raft. Removes the next read that is ready, if the slice has time for it.
    pub(super) fn next_read(&mut self, node: &mut Node, slice: &mut Slice) -> Option<Waiting<Operation>> {
        self.reads.submit(node);
        (self.has_ready_read(node) && slice.admits()).then(|| self.reads.pop_confirmed())?
    }

    /// Whether a confirmed read waits only for the lane's time.
    pub fn has_ready_read(&self, node: &Node) -> bool {
        self.reads.has_ready(node.applied().index)
    }

    /// Prepares the new leader of a partition for the clients of the previous one.
    pub fn begin_leading(&mut self, node: &Node, now: Instant) {
        self.lock_waits.begin_leading(now);
        self.txns.begin_leading(node, now);
    }

    /// Starts the work for transactions and locks that has waited for a tick.
    pub fn tick(&mut self, cx: &mut Context, node: &Node, records: &Records) {
        self.txns.mark_steps_due();
        txns::find_abandoned(cx, node, records);
        self.lock_waits.tick(cx.now);
    }

    /// Panics if the waiting requests are inconsistent.
    pub fn check(&self, node: &Node, records: &Records) {
        self.lock_waits.check();
        self.txns.check(node, records);
    }
}

/// Proposals.
impl Requests {
    /// Proposes a put or a delete in this round. A touch copies a value of any size, so it has its own entry.
    pub fn write(&mut self, cx: &mut Context, node: &mut Node, records: &Records, caller: Caller, write: Write) {
        let may_share =
            Rules::at_level(node.format_level()) >= Rules::Fifth && !matches!(write.change, Change::Touch { .. });
        let fits = |gathered: &Gathered| may_share && gathered.fits(&write);
        if !fits(&self.gathered) {
            self.propose_gathered(cx, node, records);
            if !fits(&self.gathered) {
                return self.propose(cx, node, records, caller, Command::Write(write));
            }
        }
        self.gathered.push(caller, write);
    }

    /// Proposes the writes that wait for further ones.
    #[inline]
    pub fn propose_gathered(&mut self, cx: &mut Context, node: &mut Node, records: &Records) {
        if self.gathered.len() > 0 {
            self.propose_writes(cx, node, records);
        }
    }

    /// Not inlined, so that the usual call without writes is only a comparison.
    #[inline(never)]
    fn propose_writes(&mut self, cx: &mut Context, node: &mut Node, records: &Records) {
        let mut gathered = std::mem::take(&mut self.gathered);
        gathered.take(|command, callers| self.propose_for(cx, node, records, callers, command));
        self.gathered = gathered;
    }

    /// Proposes the command of a request.
    pub fn propose(&mut self, cx: &mut Context, node: &mut Node, records: &Records, caller: Caller, command: Command) {
        self.propose_for(cx, node, records, &[caller], command);
    }

    /// Proposes a command for one or more requests. The steps that finish transactions share its entry, or follow it in this round.
    fn propose_for(
        &mut self,
        cx: &mut Context,
        node: &mut Node,
        records: &Records,
        callers: &[Caller],
        command: Command,
    ) {
        let is_write = !command.writes().is_empty();
        let lock_wait = match &command {
            Command::Lock(lock::Command::Acquire(acquire)) => Duration::from_millis(acquire.wait_ms),
            _ => Duration::ZERO,
        };
        if !matches!(command, Command::Moment(_) | Command::Restore(_) | Command::Check(_) | Command::Standby(_)) {
            cx.round.pace.record_write();
        }
        let (command, shares) = self.add_finish_steps(node, cx.now, command);
        let proposed = self.propose_entry(cx.now, node, records, command);
        for (place, &caller) in callers.iter().enumerate() {
            match proposed {
                None => cx.round.reply(caller.request, replies::not_proposed(node)),
                Some(position) if is_write && planted(Bug::ReplyBeforeQuorum) => {
                    let outcome = Outcome::Written { version: position.index, created: true, ttl_ms: None };
                    cx.round.reply(caller.request, Reply::Write(outcome));
                }
                Some(position) => {
                    let deadline = caller.deadline;
                    // The lock wait time does not extend the deadline for committing the entry. But a retry arrives with a
                    // part of its wait used up. Without time of its own, it would fail again and again on a slow disk.
                    let for_retry = || deadline.min(cx.now + node.election_timeout());
                    let commit_by = Some(deadline - lock_wait).filter(|by| *by > cx.now).unwrap_or_else(for_retry);
                    let lock_wait = deadline.since(commit_by);
                    let proposal = Proposal { lock_wait, place, ..Proposal::new(position, cx.now) };
                    self.proposals.push(Caller { deadline: commit_by, ..caller }, proposal);
                }
            }
        }
        self.await_finish_steps(cx, node, proposed, shares);
    }

    fn propose_entry(
        &mut self,
        now: Instant,
        node: &mut Node,
        records: &Records,
        command: Command,
    ) -> Option<LogPosition> {
        let entry = records.entry(node, now, command);
        node.propose(entry.encode()).inspect(|position| self.txns.proposed(position.index, &entry.command))
    }

    /// Proposes a prepare after the decisions that release its keys.
    pub fn prepare(
        &mut self,
        cx: &mut Context,
        node: &mut Node,
        records: &Records,
        caller: Caller,
        prepare: txn::Prepare,
    ) {
        if self.txns.needs_steps_first(records, &prepare) {
            self.txns.mark_steps_due();
            self.propose_finish_steps(cx, node, records);
        }
        self.propose(cx, node, records, caller, Command::Txn(txn::Command::Prepare(prepare)));
    }

    /// Adds the waiting steps to a command that will be proposed now. If it can't take them, they follow it in this round.
    fn add_finish_steps(&mut self, node: &Node, now: Instant, command: Command) -> (Command, Vec<Waiting<Share>>) {
        self.txns.mark_steps_due();
        if !self.txns.can_share_entry(node, &command) || self.is_paused(now) {
            return (command, Vec::new());
        }
        let (steps, shares) = self.txns.take_steps();
        (Command::WithSteps(Box::new(command), steps), shares)
    }

    /// Proposes the steps that are due in entries of their own.
    pub fn propose_finish_steps(&mut self, cx: &mut Context, node: &mut Node, records: &Records) {
        while node.leads() && self.txns.has_steps_due() && !self.is_paused(cx.now) {
            let (steps, shares) = self.txns.take_steps();
            let proposed = self.propose_entry(cx.now, node, records, Command::Txn(txn::Command::Finish(steps)));
            self.await_finish_steps(cx, node, proposed, shares);
        }
    }

    /// Lets the requests wait for the entry with their steps, or rejects them if it was not proposed.
    fn await_finish_steps(
        &mut self,
        cx: &mut Context,
        node: &Node,
        proposed: Option<LogPosition>,
        shares: Vec<Waiting<Share>>,
    ) {
        for Waiting { caller, content: share } in shares {
            match proposed {
                Some(position) => {
                    self.proposals.push(caller, Proposal { share: Some(share), ..Proposal::new(position, cx.now) })
                }
                None => cx.round.reply(caller.request, replies::not_proposed(node)),
            }
        }
    }

    /// Keeps a request until the entry that was proposed for it is applied.
    pub fn wait_for_entry(&mut self, now: Instant, caller: Caller, position: LogPosition) {
        self.proposals.push(caller, Proposal::new(position, now));
    }

    /// Proposes another policy. It does not wait for a change of the map, because it is checked when it is applied.
    pub fn propose_policy(&mut self, cx: &mut Context, node: &mut Node, caller: Caller, replace: policy::Replace) {
        match node.propose(change::Entry::Policy(replace).encode()) {
            Some(position) => self.wait_for_entry(cx.now, caller, position),
            None => cx.round.reply(caller.request, replies::busy_or_not_leader(node)),
        }
    }

    /// Proposes a command of a keyspace, unless it is blocked or too many entries copy values.
    pub fn write_keyspace(
        &mut self,
        cx: &mut Context,
        node: &mut Node,
        records: &Records,
        caller: Caller,
        name: keyspace::Name,
        command: keyspace::Command,
    ) {
        if let Some(response) = records.partition().and_then(|partition| partition.blocked_response(&name, &command)) {
            return cx.round.reply(caller.request, replies::keyspace(node, response));
        }
        let unapplied = node.applied().index + 1..node.last_index() + 1;
        if command.copies_values() {
            self.copying.retain(|index| unapplied.contains(index));
            if self.copying.len() >= MAX_COPYING {
                let header =
                    records.partition().and_then(|partition| partition.keyspace_header(&name)).unwrap_or_default();
                let response = keyspace::Response { header, result: Err(keyspace::Failure::Blocked) };
                return cx.round.reply(caller.request, replies::keyspace(node, response));
            }
            self.copying.push(unapplied.end);
        }
        if command.reads_ranges() {
            self.reading_ranges.retain(|index| unapplied.contains(index));
            self.reading_ranges.push(unapplied.end);
        }
        self.propose(cx, node, records, caller, Command::Keyspace(name, command));
    }

    /// Whether another entry that reads ranges would delay the later entries too much.
    pub fn has_many_ranges(&self, node: &Node) -> bool {
        let unapplied = node.applied().index + 1..=node.last_index();
        let most = if self.are_ranges_long { MAX_READING_LONG_RANGES } else { MAX_READING_RANGES };
        self.reading_ranges.iter().filter(|index| unapplied.contains(index)).count() >= most
    }

    /// Adjusts that limit after entries were applied in this slice.
    pub(super) fn measure_ranges(&mut self, node: &Node, slice: &mut Slice) {
        if self.reading_ranges.extract_if(.., |index| *index <= node.applied().index).count() > 0 {
            self.are_ranges_long = !slice.admits();
        }
    }

    /// Handles a request for a moment that is not a read.
    pub fn change_moment(
        &mut self,
        cx: &mut Context,
        node: &mut Node,
        records: &Records,
        caller: Caller,
        operation: moment::Request,
    ) {
        let response = match operation {
            moment::Request::Pause { id, duration_us } => {
                let duration = Duration::from_micros(duration_us);
                let has_pause = self.write_pause.start(cx.now, id, duration);
                if has_pause { Response::Paused(node.last()) } else { Response::Interrupted }
            }
            moment::Request::Resume { id } => {
                self.write_pause.end(cx.now, id);
                Response::Done
            }
            moment::Request::Change(command) => {
                if let moment::Command::Mark { id, after, .. } = command {
                    self.write_pause.end(cx.now, id);
                    if after != node.last() && !planted(Bug::MarkAfterWrites) {
                        return cx.round.reply(caller.request, Reply::Moment(Response::Interrupted));
                    }
                }
                return self.propose(cx, node, records, caller, Command::Moment(command));
            }
            moment::Request::Read(_) => unreachable!("the caller serves reads"),
        };
        cx.round.reply(caller.request, Reply::Moment(response));
    }

    /// Implements [`Bug::PrepareNotDurable`]: replies to a prepare before it is committed.
    pub fn prepare_too_early(
        &mut self,
        cx: &mut Context,
        node: &mut Node,
        records: &Records,
        caller: Caller,
        prepare: txn::Prepare,
    ) -> Result<(), Error> {
        let index = node.last_index() + 1;
        let early = match records.machine() {
            Machine::Partition(partition) => partition.prepared_too_early(cx.state, index, &prepare)?,
            Machine::Map(_) => None,
        };
        let command = Command::Txn(txn::Command::Prepare(prepare));
        let entry = records.entry(node, cx.now, command.clone());
        match early {
            Some(outcome) if node.propose(entry.encode()).is_some() => {
                cx.round.reply(caller.request, Reply::Txn(outcome))
            }
            _ => self.propose(cx, node, records, caller, command),
        }
        Ok(())
    }

    /// Proposes to give up the lock places that no request waits for.
    pub fn leave_places(&mut self, cx: &Context, node: &mut Node, records: &Records) -> Result<(), Error> {
        if !node.leads() {
            self.lock_waits.end_search();
            self.lock_search = Background::default();
            return Ok(());
        }
        if self.is_paused(cx.now) {
            return Ok(());
        }
        if let (Some(partition), Some(after)) = (records.partition(), self.lock_waits.search_after())
            && let Some((places, next)) =
                self.lock_search.attempt(cx.state, || partition.waiting_places(cx.state, &after))?
        {
            self.lock_waits.searched(places, next);
        }
        while let Some(left) = self.lock_waits.next_leaving() {
            let command = Command::Lock(left.command(node.format_level()));
            if records.propose(node, cx.now, command).is_none() {
                self.lock_waits.put_back(left);
                return Ok(());
            }
        }
        Ok(())
    }
}

/// Replies.
impl Requests {
    /// Reads the results of a transaction, if a request can be waiting for them.
    pub fn add_pages(&self, records: &Records, applied: &mut keyspace::Applied, state: &dyn State) {
        if let Some(partition) = records.partition().filter(|_| self.proposals.len() > 0) {
            if records.had_backlog() {
                // The caller reads ranges within its own share, and the later entries don't wait for that.
                applied.scans.retain(|(_, scan)| scan.range.end == keyspace::End::Single);
            }
            // The entry is applied, so its request must succeed. The caller reads the missing pages, and gets the error then.
            let _ = from_memory(state, || partition.add_pages(state, applied));
        }
    }

    /// Replies to the requests that waited for this entry, and unblocks others.
    pub fn entry_applied(&mut self, cx: &mut Context, node: &Node, records: &Records, entry: &AppliedEntry) {
        while let Some((proposal, outcome)) = self.proposals.pop_applied(entry.position) {
            if !matches!(
                entry.result,
                Applied::Moment(_) | Applied::Restore(_) | Applied::Check(_) | Applied::Standby(_)
            ) {
                cx.round.pace.answered(cx.now.since(proposal.content.since));
            }
            let reply = match outcome {
                ProposalOutcome::Committed => self.reply_to_committed(node, records, &proposal, entry),
                ProposalOutcome::Superseded => Some(replies::not_leader(node)),
                ProposalOutcome::Unknown => Some(Reply::OutcomeUnknown(UnknownCause::SnapshotInstalled)),
            };
            if let Some(reply) = reply {
                self.lock_waits.forget(proposal.caller.request);
                cx.round.reply(proposal.caller.request, reply);
            }
        }
        self.txns.entry_applied(node, records, cx.now, entry);
        if let Applied::Lock(lock::Applied { ended, .. }) | Applied::Expired(ended) = &entry.result {
            let again = Reply::Refused(Refusal::NotLeader { leader: None });
            self.lock_waits.end(ended, &again, |request, reply| cx.round.reply(request, reply));
        }
        if let Applied::Standby(status) = &entry.result
            && let Some(reason) = status.role.reason().filter(|_| !planted(Bug::ClosedStoreGrantsLocks))
        {
            cx.round.reply_to_all(self.lock_waits.drain(), &Reply::Refused(Refusal::NotPrimary(reason)));
        }
    }

    /// Returns the reply to a request whose entry was applied; `None` if it waits for a lock.
    fn reply_to_committed(
        &mut self,
        node: &Node,
        records: &Records,
        proposal: &Waiting<Proposal>,
        entry: &AppliedEntry,
    ) -> Option<Reply> {
        let Waiting { caller, content: Proposal { lock_wait, share, place, .. } } = *proposal;
        if let Some(share) = share
            && let (Some(steps), _) | (None, Applied::Txn(steps)) = (&entry.steps, &entry.result)
        {
            return Some(share.reply(&steps.outcome));
        }
        Some(match &entry.result {
            Applied::Write(outcome) => Reply::Write(*outcome),
            Applied::Writes(outcomes) => Reply::Write(outcomes[place]),
            Applied::Lock(applied) => {
                let caller = Caller { deadline: caller.deadline + lock_wait, ..caller };
                self.lock_waits.proposed(caller, records.version_at(entry.position.index), applied)?
            }
            Applied::Txn(applied) => Reply::Txn(applied.outcome.clone().at_level(node.format_level())),
            Applied::Map(Some(changed)) => Reply::Changed(Ok(changed.clone())),
            Applied::Map(None) => replies::not_leader(node),
            Applied::Policy(outcome) => Reply::PolicyReplaced(*outcome),
            Applied::Moment(response) => self.moment_reply(response.clone()),
            Applied::Restore(status) => Reply::Restore(*status),
            Applied::Check(check::Applied::Requested(status)) => Reply::Check(status.clone()),
            Applied::Keyspace(applied) => replies::keyspace(node, applied.response.clone()),
            Applied::Restoring => Reply::Refused(Refusal::Restoring),
            Applied::Standby(status) => Reply::Standby(standby::Response::Status(status.clone())),
            Applied::NotPrimary(reason) => Reply::Refused(Refusal::NotPrimary(*reason)),
            _ => Reply::OutcomeUnknown(UnknownCause::SnapshotInstalled),
        })
    }

    /// Returns the reply to an applied command of a moment.
    fn moment_reply(&self, mut response: Response) -> Reply {
        if let Response::Marked { paused_us, .. } = &mut response {
            *paused_us = micros(self.write_pause.last_duration());
        }
        Reply::Moment(response)
    }

    /// Replies to the proposals up to the position of a snapshot. It may include them, but not their outcomes.
    pub fn snapshot_installed(&mut self, position: LogPosition, round: &mut Round) {
        while let Some((proposal, _)) = self.proposals.pop_applied(position) {
            round.reply(proposal.caller.request, Reply::OutcomeUnknown(UnknownCause::SnapshotInstalled));
        }
    }

    /// Cancels the lock wait of a request whose client has disconnected.
    pub fn cancel(&mut self, request: RequestId, round: &mut Round) {
        if self.write_pause.cancel(request) || self.lock_waits.cancel(request) {
            round.reply(request, Reply::Refused(Refusal::TimedOut));
        }
    }

    /// Replies to the requests whose deadline has passed. `map_command` is such a request that has waited elsewhere.
    pub fn reply_to_expired(&mut self, cx: &mut Context, node: &Node, map_command: Option<RequestId>) {
        let cause = if node.leads() { UnknownCause::DeadlineExceeded } else { UnknownCause::LeaderLost };
        for request in self.proposals.expired(cx.now) {
            self.lock_waits.forget(request);
            cx.round.reply(request, Reply::OutcomeUnknown(cause));
        }
        let timed_out = Reply::Refused(Refusal::TimedOut);
        cx.round.reply_to_all(self.txns.expired_blocked(cx.now), &timed_out);
        cx.round.reply_to_all(self.write_pause.expired(cx.now), &timed_out);
        cx.round.reply_to_all(self.txns.expired_steps(cx.now), &timed_out);
        cx.round.reply_to_all(self.lock_waits.expired(cx.now), &timed_out);
        cx.round.reply_to_all(map_command, &timed_out);
        cx.round.reply_to_all(self.reads.expired(cx.now), &timed_out);
    }

    /// Rejects the requests that only a leader can serve. Proposals keep waiting, because the next leader may commit them.
    pub fn reject_as_follower(&mut self, node: &Node, round: &mut Round) {
        self.txns.forget_proposed();
        // A follower comes here in each of its rounds.
        if !(self.lock_waits.is_empty() && self.txns.is_empty() && self.reads.is_empty()) {
            self.reject_waiting(&replies::not_leader(node), round);
        }
    }

    fn reject_waiting(&mut self, reply: &Reply, round: &mut Round) {
        round.reply_to_all(self.lock_waits.drain(), reply);
        round.reply_to_all(self.txns.drain(), reply);
        round.reply_to_all(self.reads.drain(), reply);
    }

    /// Replies to all requests, because the replica stops. The outcome of its proposed writes stays unknown.
    pub fn abandon(&mut self, round: &mut Round) {
        round.reply_to_all(self.proposals.drain(), &Reply::OutcomeUnknown(UnknownCause::ReplicaMoved));
        let no_replica = Reply::Refused(Refusal::NoReplica);
        self.reject_waiting(&no_replica, round);
        self.gathered.take(|_, callers| round.reply_to_all(callers.iter().map(|caller| caller.request), &no_replica));
        round.reply_to_all(self.write_pause.take_waiting().drain(), &no_replica);
    }
}
