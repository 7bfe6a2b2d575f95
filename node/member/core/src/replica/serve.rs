//! Handles client requests: proposes writes and serves reads.

use std::time::Duration;

use annulus_types::id::RequestId;
use annulus_types::key::Consistency;

use crate::bugs::{Bug, planted};
use crate::changes;
use crate::group::LogPosition;
use crate::map::policy::POLICY_LEVEL;
use crate::partition::{Command, Entry, Outcome, Page, Rules, check, keyspace, lock, moment, txn, usage};
use crate::phases::Hold;
use crate::replica::blocked::{Admission, admission_of};
use crate::replica::error::Error;
use crate::replica::finish_queue::{Waiting, may_wait};
use crate::replica::lock_waits::MAX_WAITS;
use crate::replica::machine::{Applied, Machine};
use crate::replica::pace::Pace;
use crate::replica::pending::{Proposal, ProposalOutcome, Read, reply_for};
use crate::replica::round::Round;
use crate::replica::{Replica, finish_queue};
use crate::request::{MAX_TXNS_LISTED, Operation, Refusal, Reply, Request, UnknownCause};
use crate::state::State;
use crate::time::Instant;

/// Maximum number of pending requests per group.
pub const MAX_WAITING: usize = 4096;
/// Higher limit for the requests that finish or probe transactions.
const MAX_WAITING_TO_END: usize = 4 * MAX_WAITING;
/// While any record has an expiry time, the partition clock is logged at least this often. This limits how far a new
/// leader's clock lags.
const RECORD_CLOCK_EVERY: Duration = Duration::from_secs(30);
/// Maximum number of abandoned transactions reported per tick.
const MAX_ABANDONED: usize = 64;
/// Delay between a deadline and the proposal of its `Expire` entry.
const EXPIRY_SLACK_MS: u64 = 50;

impl Replica {
    /// Handles a client request. The reply is added to this round or a later one.
    pub fn request(
        &mut self,
        now: Instant,
        request: Request,
        state: &dyn State,
        round: &mut Round,
    ) -> Result<(), Error> {
        let id = request.id;
        let handled = self.handle_request(now, request, state, round);
        if self.unless_damaged(handled, state)?.is_none() {
            round.replies.push((id, Reply::Refused(Refusal::NoReplica)));
        }
        Ok(())
    }

    /// After an error, the request has had no effect and has no reply.
    fn handle_request(
        &mut self,
        now: Instant,
        request: Request,
        state: &dyn State,
        round: &mut Round,
    ) -> Result<(), Error> {
        let id = request.id;
        let consistency = request.operation.consistency();
        if consistency == Some(Consistency::Stale) && self.lacks_records() {
            round.replies.push((id, Reply::Refused(Refusal::NoReplica)));
            return Ok(());
        }
        if let Operation::Keyspace(keyspace::Request::Changes(name, query)) = &request.operation
            && query.waits
            && self.wait_for_keyspace(now, (id, request.deadline), (name, query), round)
        {
            return Ok(());
        }
        if consistency == Some(Consistency::Stale) {
            let reply = self.read(now, &request.operation, state, &mut round.pace)?;
            round.replies.push((id, reply));
            return Ok(());
        }
        if !self.leads() || self.is_damaged() {
            round.replies.push((id, self.not_leader()));
            return Ok(());
        }
        if let Some(refusal) = self.refusal(&request.operation) {
            let is_for_space = refusal == Refusal::DiskFull;
            let known = if is_for_space { self.reply_to_retry(now, &request.operation, state)? } else { None };
            round.replies.push((id, known.unwrap_or(Reply::Refused(refusal))));
            return Ok(());
        }
        if let Operation::Usage(usage::Request::Count(prefixes)) = &request.operation
            && !self.is_rejected_by_restore(&request.operation)
            && let Machine::Partition(partition) = &mut self.machine
        {
            // Counters are a second old when they are used, so they need no lease.
            round.replies.push((id, Reply::Usage(usage::Response::Counts(partition.count_prefixes(state, prefixes)?))));
            return Ok(());
        }
        if self.waits_for_pause(now, &request.operation) {
            self.write_pause.push(request);
            return Ok(());
        }
        if let Some(outcome) = self.immediate_failure(now, &request.operation, state)? {
            round.replies.push((id, Reply::Txn(outcome.at_level(self.format_level))));
            return Ok(());
        }
        if matches!(request.operation, Operation::ReadTxn { .. }) {
            self.txns.finish_queue.mark_due();
        }
        if let Operation::Scan { scan, .. } = &request.operation {
            self.txns.scan_pauses.follow(now, scan);
        }
        if let Some(outcome) = self.rejected_by_pause(now, &request.operation, state)? {
            round.replies.push((id, Reply::Txn(outcome)));
            return Ok(());
        }
        self.admit_request(now, request, state, round)
    }

    /// Serves a request, unless a transaction blocks it.
    fn admit_request(
        &mut self,
        now: Instant,
        request: Request,
        state: &dyn State,
        round: &mut Round,
    ) -> Result<(), Error> {
        let id = request.id;
        if let Machine::Partition(partition) = &self.machine {
            match admission_of(partition, &self.txns.proposed_holds, &request.operation) {
                Admission::Free => {}
                Admission::Blocked(_) if self.txns.blocked.is_full() => {
                    self.txns.finish_queue.mark_due();
                    round.replies.push((id, Reply::Refused(Refusal::Busy)));
                    return Ok(());
                }
                Admission::Blocked(resource) => {
                    self.txns.finish_queue.mark_due();
                    round.holds.push((id, Hold::Started));
                    self.txns.blocked.push(request, resource);
                    return Ok(());
                }
                Admission::Yields(outcome) => {
                    self.txns.finish_queue.mark_due();
                    round.replies.push((id, Reply::Txn(outcome)));
                    return Ok(());
                }
            }
        }
        self.serve(now, request, state, round)
    }

    /// Returns the reason to reject the request, if there is one.
    fn refusal(&self, operation: &Operation) -> Option<Refusal> {
        let fits = match (&self.machine, operation) {
            (Machine::Partition(_), Operation::Write(_) | Operation::Lock(_) | Operation::Txn(_))
            | (Machine::Map(_), Operation::ChangeMap(_)) => true,
            (Machine::Partition(_), Operation::Moment(_) | Operation::Restore(_)) => true,
            (Machine::Partition(_), Operation::Check(_)) => self.format_level >= check::CHECK_LEVEL,
            (Machine::Partition(_), Operation::Keyspace(_)) => self.format_level >= keyspace::KEYSPACE_LEVEL,
            (_, Operation::ReplacePolicy(_)) => self.map().is_some_and(|map| map.level >= POLICY_LEVEL),
            _ => operation.consistency().is_some(),
        };
        if !fits {
            // An entry that the group can't apply would stop all its replicas permanently.
            return Some(Refusal::NoReplica);
        }
        // A new leader may not have applied the end of the restore yet. Reads are checked when they are served.
        if operation.is_write() && self.is_rejected_by_restore(operation) {
            return Some(if self.holds_own_term() { Refusal::Restoring } else { Refusal::NotLeader { leader: None } });
        }
        if operation.added_bytes().is_some_and(|bytes| !self.has_space(bytes)) {
            return Some(Refusal::DiskFull);
        }
        self.is_full(operation).then_some(Refusal::Busy)
    }

    /// Returns the outcome if the leader can report a failed condition without a log entry. This requires a lease, and a new
    /// transaction that has no fence and would leave no record.
    fn immediate_failure(
        &self,
        now: Instant,
        operation: &Operation,
        state: &dyn State,
    ) -> Result<Option<txn::Outcome>, Error> {
        let Machine::Partition(partition) = &self.machine else { return Ok(None) };
        let (id, part, is_alone) = match operation {
            Operation::Txn(txn::Command::Prepare(prepare)) if prepare.fails_fast() => {
                (&prepare.id, &prepare.part, false)
            }
            Operation::Txn(txn::Command::Alone(alone)) if alone.fails_fast() => (&alone.id, &alone.part, true),
            _ => return Ok(None),
        };
        // A stale fence takes precedence over a failed condition.
        if part.fence.is_some() || !self.may_read(now) {
            return Ok(None);
        }
        let failed = partition.certain_failures(state, part, |id| self.txns.finish_queue.commits(id))?;
        if failed.is_empty() || partition.knows_attempt(state, id)? {
            return Ok(None);
        }
        Ok(Some(match is_alone {
            true => txn::Outcome::Done { decision: txn::Decision::Otherwise, results: Vec::new(), failed },
            false => txn::Outcome::ConditionFailed(failed),
        }))
    }

    /// The response to a prepare that a listing has paused. A transaction that is known here gets its outcome instead.
    fn rejected_by_pause(
        &self,
        now: Instant,
        operation: &Operation,
        state: &dyn State,
    ) -> Result<Option<txn::Outcome>, Error> {
        let Operation::Txn(txn::Command::Prepare(prepare)) = operation else { return Ok(None) };
        let Machine::Partition(partition) = &self.machine else { return Ok(None) };
        let (id, anchor) = (&prepare.id, prepare.anchor);
        let is_known = || -> Result<bool, Error> {
            if partition.knows_attempt(state, id)? || self.txns.proposed_holds.knows(&id.name) {
                return Ok(true);
            }
            // Aborted attempts do not count, because the transaction can be retried.
            let is_aborted = |known: &txn::Known| {
                matches!(known, txn::Known::Finished(txn::Finished { decision: txn::Decision::Abort, .. }))
            };
            Ok(!partition.known_of(state, &id.name, 0)?.iter().all(is_aborted))
        };
        if !self.txns.scan_pauses.reject(now, prepare) || is_known()? {
            return Ok(None);
        }
        // No other transaction is involved, so report this one as the blocker.
        Ok(Some(txn::Outcome::Blocked { by: txn::Pointer { id: id.clone(), anchor }, waits: false }))
    }

    /// Returns whether the limit on pending requests is reached. Lock waiters have a separate limit, because they are
    /// cheap and long-lived, and must not crowd out other requests.
    fn is_full(&self, operation: &Operation) -> bool {
        let locks = self.pending.lock_waits.len();
        // Blocked requests also have a separate limit. Requests that finish transactions unblock them, so they get a
        // higher one.
        let others = self.waiting() - locks - self.txns.blocked.len();
        let most = match operation {
            Operation::Txn(txn::Command::Finish(_) | txn::Command::Probe(_)) => MAX_WAITING_TO_END,
            _ => MAX_WAITING,
        };
        operation.waits_for_lock() && locks >= MAX_WAITS || others >= most
    }

    /// Proposes or serves a request that is not blocked.
    fn serve(&mut self, now: Instant, request: Request, state: &dyn State, round: &mut Round) -> Result<(), Error> {
        let (id, consistency) = (request.id, request.operation.consistency());
        match (request.operation, consistency) {
            (Operation::Txn(txn::Command::Prepare(prepare)), _) if planted(Bug::PrepareNotDurable) => {
                self.prepare_too_early(now, id, request.deadline, prepare, state, round)?;
            }
            (Operation::Txn(txn::Command::Finish(steps)), _) if may_wait(&steps) => {
                let has_blocked = self.txns.blocked.len() > 0;
                let ids: Vec<txn::Id> = steps.iter().filter(|_| has_blocked).map(|step| step.id().clone()).collect();
                self.txns.finish_queue.push(Waiting { request: id, deadline: request.deadline, steps });
                let replied = self.reply_to_certain_failures(now, &ids, state, round);
                self.unless_damaged(replied, state)?;
                if self.is_group_watched(now) {
                    // The changes reach watches only when the steps are applied.
                    self.txns.finish_queue.mark_due();
                }
            }
            (Operation::Txn(command), _) => {
                self.propose_command(now, id, request.deadline, Command::Txn(command), round);
            }
            (Operation::Write(write), _) => {
                self.propose_command(now, id, request.deadline, Command::Write(write), round);
            }
            (Operation::Lock(command), _) => {
                self.propose_command(now, id, request.deadline, Command::Lock(command), round);
            }
            (Operation::Moment(operation), None) => self.change_moment(now, (id, request.deadline), operation, round),
            (Operation::Restore(command), _) => {
                self.propose_command(now, id, request.deadline, Command::Restore(command), round);
            }
            (Operation::Check(check::Request::Start), _) => {
                self.propose_command(now, id, request.deadline, Command::Check(check::Command::Request), round);
            }
            (Operation::Keyspace(keyspace::Request::Write(name, command)), _) => {
                self.write_keyspace(now, (id, request.deadline), name, command, round);
            }
            (Operation::ChangeMap(intent), _) => self.take_command(id, request.deadline, intent, round),
            (Operation::ReplacePolicy(replace), _) => self.propose_policy(now, id, request.deadline, replace, round),
            (operation, Some(Consistency::Linearizable)) if self.may_read(now) => {
                let reply = self.read(now, &operation, state, &mut round.pace)?;
                round.replies.push((id, reply));
            }
            (operation, _) => {
                self.pending.reads.push(Read { request: id, deadline: request.deadline, operation });
            }
        }
        Ok(())
    }

    /// Returns the partition clock. A follower estimates it from the last heartbeat. On a leader it advances with the
    /// local clock, never goes back, and never runs ahead of real time.
    pub(super) fn clock_ms(&self, now: Instant) -> u64 {
        if planted(Bug::LockExpiredByLocalClock) {
            return (now.0 / 1000).max(self.machine.clock_ms());
        }
        let (since, base) = self.clock;
        let passed = u64::try_from(now.since(since).as_millis()).unwrap_or(u64::MAX);
        base.saturating_add(passed).max(self.machine.clock_ms())
    }

    /// Returns whether all acknowledged writes are applied here, and the lease rules out another leader.
    pub(super) fn may_read(&self, now: Instant) -> bool {
        (self.holds_own_term() || planted(Bug::ReadBeforeOwnTerm)) && self.lease_holds(now)
    }

    /// Returns whether an entry of the current term is applied, which implies that all earlier entries are.
    pub(super) fn holds_own_term(&self) -> bool {
        self.applied().term == self.term()
    }

    pub(super) fn propose_command(
        &mut self,
        now: Instant,
        id: RequestId,
        deadline: Instant,
        command: Command,
        round: &mut Round,
    ) {
        let is_write = matches!(command, Command::Write(_));
        let lock_wait = match &command {
            Command::Lock(lock::Command::Acquire(acquire)) => Duration::from_millis(acquire.wait_ms),
            _ => Duration::ZERO,
        };
        if !matches!(command, Command::Moment(_) | Command::Restore(_) | Command::Check(_)) {
            round.pace.record_write();
        }
        let (command, shares) = self.add_finish_steps(now, command);
        let entry = self.entry(now, command);
        let proposed = self.propose(entry.encode());
        if let (Some(position), Command::Txn(txn::Command::Prepare(prepare))) =
            (proposed, entry.command.without_steps())
        {
            self.txns.proposed_holds.add(position.index, prepare);
        }
        match proposed {
            None => round.replies.push((id, self.not_proposed())),
            Some(position) if is_write && planted(Bug::ReplyBeforeQuorum) => {
                round.replies.push((
                    id,
                    Reply::Write(Outcome::Written { version: position.index, created: true, ttl_ms: None }),
                ));
            }
            Some(position) => {
                // The lock wait time does not extend the deadline for committing the entry. But a retry arrives with a
                // part of its wait used up. Without time of its own, it would fail again and again on a slow disk.
                let for_retry = deadline.min(now + self.settings.election_timeout);
                let commit_by = Some(deadline - lock_wait).filter(|commit_by| *commit_by > now).unwrap_or(for_retry);
                let (deadline, lock_wait) = (commit_by, deadline.since(commit_by));
                self.pending.proposals.push(Proposal {
                    position,
                    request: id,
                    deadline,
                    lock_wait,
                    since: now,
                    share: None,
                });
            }
        }
        self.await_finish_steps(now, proposed, shares, round);
    }

    /// Returns the reply for a proposal that Raft rejected.
    pub(super) fn not_proposed(&self) -> Reply {
        let is_full = self.leads() && self.node.raft.lead_transferee.is_none();
        if is_full { Reply::Refused(Refusal::Busy) } else { self.not_leader() }
    }

    /// Implements [`Bug::PrepareNotDurable`]: replies to a prepare before it is committed.
    fn prepare_too_early(
        &mut self,
        now: Instant,
        id: RequestId,
        deadline: Instant,
        prepare: txn::Prepare,
        state: &dyn State,
        round: &mut Round,
    ) -> Result<(), Error> {
        let index = self.last_index() + 1;
        let early = match &self.machine {
            Machine::Partition(partition) => partition.prepared_too_early(state, index, &prepare)?,
            Machine::Map(_) => None,
        };
        let command = Command::Txn(txn::Command::Prepare(prepare));
        let entry = self.entry(now, command.clone());
        match early {
            Some(outcome) if self.propose(entry.encode()).is_some() => round.replies.push((id, Reply::Txn(outcome))),
            _ => self.propose_command(now, id, deadline, command, round),
        }
        Ok(())
    }

    /// Builds an entry with the current partition clock and rules.
    pub(super) fn entry(&self, now: Instant, command: Command) -> Entry {
        Entry { clock_ms: self.clock_ms(now), rules: Rules::at_level(self.format_level), command }
    }

    /// Proposes an `Expire` entry when records are due or the clock must be logged. Only one is in flight at a time.
    /// Remaining records are expired after it is applied.
    ///
    /// A leader that is new or was paused first proposes `ExtendLeases`, because holders could not renew in the
    /// meantime.
    pub(super) fn propose_expiry(&mut self, now: Instant) {
        if !self.leads() || !self.holds_own_term() || self.last_expiry_index > self.applied().index {
            return;
        }
        if self.write_pause.is_active(now) {
            return;
        }
        let extends = self.leases_extended_in_term != self.term() && self.machine.has_leases();
        let next = self.machine.next_expiry_ms();
        if !extends {
            self.leases_extended_in_term = self.term();
        }
        let clock_ms = self.clock_ms(now);
        let recorded = u128::from(clock_ms.saturating_sub(self.machine.clock_ms()));
        let is_due = clock_ms >= next.saturating_add(EXPIRY_SLACK_MS) || recorded >= RECORD_CLOCK_EVERY.as_millis();
        if next == u64::MAX || !(extends || is_due) {
            return;
        }
        let command = if extends { Command::ExtendLeases } else { Command::Expire };
        // The proposal fails during a leadership transfer. The next leader repeats it.
        if let Some(position) = self.propose(self.entry(now, command).encode()) {
            self.last_expiry_index = position.index;
            self.leases_extended_in_term = self.term();
        }
    }

    /// Proposes to give up the lock places that no request waits for.
    pub(super) fn leave_places(&mut self, now: Instant, state: &dyn State) -> Result<(), Error> {
        if !self.leads() {
            self.pending.lock_waits.end_search();
            return Ok(());
        }
        if self.write_pause.is_active(now) {
            return Ok(());
        }
        if let (Machine::Partition(partition), Some(after)) = (&self.machine, self.pending.lock_waits.search_after()) {
            let (places, next) = partition.waiting_places(state, &after)?;
            self.pending.lock_waits.searched(places, next);
        }
        while let Some(left) = self.pending.lock_waits.next_leaving() {
            let command = Command::Lock(left.command(self.format_level));
            if self.propose(self.entry(now, command).encode()).is_none() {
                self.pending.lock_waits.put_back(left);
                return Ok(());
            }
        }
        Ok(())
    }

    /// Retries the blocked requests whose holds were released.
    pub(super) fn retry_blocked(&mut self, now: Instant, state: &dyn State, round: &mut Round) -> Result<(), Error> {
        while let Some((resource, turns)) = self.txns.blocked.next_due() {
            for number in turns {
                let Some(operation) = self.txns.blocked.operation(number) else { continue };
                // Once a new prepare has claimed the hold, the rest keep waiting, unless their conditions are certain
                // to fail.
                let is_next = !self.txns.proposed_holds.takes(&resource)
                    || self.immediate_failure(now, operation, state)?.is_some();
                if is_next && let Some(request) = self.txns.blocked.take(number) {
                    round.holds.push((request.id, Hold::Ended));
                    self.request(now, request, state, round)?;
                }
            }
        }
        Ok(())
    }

    /// Replies to blocked requests whose conditions are certain to fail, now that the decisions of `ids` are known. If
    /// any request is blocked by these attempts, their finish steps are proposed without delay.
    fn reply_to_certain_failures(
        &mut self,
        now: Instant,
        ids: &[txn::Id],
        state: &dyn State,
        round: &mut Round,
    ) -> Result<(), Error> {
        let Machine::Partition(partition) = &self.machine else { return Ok(()) };
        let resources: Vec<txn::Resource> = ids.iter().flat_map(|id| partition.resources_of(id)).cloned().collect();
        for number in self.txns.blocked.waiting_for(&resources) {
            self.txns.finish_queue.mark_due();
            let Some(operation) = self.txns.blocked.operation(number) else { continue };
            if self.immediate_failure(now, operation, state)?.is_some() {
                let Some(request) = self.txns.blocked.take(number) else { continue };
                round.holds.push((request.id, Hold::Ended));
                self.request(now, request, state, round)?;
            }
        }
        Ok(())
    }

    /// Reports transactions that are open for longer than [`txn::ABANDONED_AFTER_MS`].
    pub(super) fn find_abandoned(&self, now: Instant, round: &mut Round) {
        let Machine::Partition(partition) = &self.machine else { return };
        // After a leader change, give coordinators the same time to find the new leader.
        let has_led_ms = now.since(self.clock.0).as_millis();
        let is_new = has_led_ms < u128::from(txn::ABANDONED_AFTER_MS);
        if partition.open_count() == 0 || !self.leads() || !self.holds_own_term() || is_new {
            return;
        }
        let found = partition.abandoned_txns(self.clock_ms(now), txn::ABANDONED_AFTER_MS).take(MAX_ABANDONED);
        round.abandoned.extend(found.map(|pointer| (self.group, pointer)));
    }

    /// Cancels the lock wait of a request whose client has disconnected.
    pub fn cancel(&mut self, request: RequestId, round: &mut Round) {
        if self.write_pause.cancel(request) || self.pending.lock_waits.cancel(request) {
            round.replies.push((request, Reply::Refused(Refusal::TimedOut)));
        }
    }

    /// Replies to the requests that waited for the entry at `position`, and unblocks others.
    pub(super) fn entry_applied(
        &mut self,
        now: Instant,
        position: LogPosition,
        (applied, steps): (&Applied, Option<&txn::Applied>),
        round: &mut Round,
    ) {
        let of_txn = if let Applied::Txn(applied) = applied { Some(applied) } else { None };
        let not_leader = self.not_leader();
        let mut proposed = Vec::new();
        self.pending.proposals.applied(position, |proposal, fate| {
            if !matches!(applied, Applied::Moment(_) | Applied::Restore(_) | Applied::Check(_)) {
                round.pace.answered(now.since(proposal.since));
            }
            let until = proposal.deadline + proposal.lock_wait;
            proposed.push((proposal.request, until, proposal.share, fate));
        });
        for (request, until, share, fate) in proposed {
            let reply = match (fate, applied) {
                (ProposalOutcome::Committed, _) if let (Some(share), Some(steps)) = (share, steps.or(of_txn)) => {
                    finish_queue::share(&steps.outcome, share)
                }
                (ProposalOutcome::Committed, Applied::Write(outcome)) => Reply::Write(*outcome),
                (ProposalOutcome::Committed, Applied::Lock(applied)) => {
                    match self.pending.lock_waits.proposed(request, until, self.version_at(position.index), applied) {
                        Some(reply) => reply,
                        None => continue,
                    }
                }
                (ProposalOutcome::Committed, Applied::Txn(applied)) => {
                    Reply::Txn(applied.outcome.clone().at_level(self.format_level))
                }
                (ProposalOutcome::Committed, Applied::Map(Some(changed))) => Reply::Changed(Ok(changed.clone())),
                (ProposalOutcome::Committed, Applied::Policy(outcome)) => Reply::PolicyReplaced(*outcome),
                (ProposalOutcome::Committed, Applied::Moment(response)) => self.moment_reply(response.clone()),
                (ProposalOutcome::Committed, Applied::Restore(status)) => Reply::Restore(*status),
                (ProposalOutcome::Committed, Applied::Check(check::Applied::Requested(status))) => {
                    Reply::Check(status.clone())
                }
                (ProposalOutcome::Committed, Applied::Keyspace(applied)) => {
                    self.keyspace_reply(applied.response.clone())
                }
                (ProposalOutcome::Committed, Applied::Restoring) => Reply::Refused(Refusal::Restoring),
                (ProposalOutcome::Committed, Applied::Map(None)) => not_leader.clone(),
                _ => reply_for(fate, not_leader.clone()),
            };
            self.pending.lock_waits.forget(request);
            round.replies.push((request, reply));
        }
        self.unblock_requests(now, position.index, of_txn.into_iter().chain(steps));
        if let Applied::Lock(lock::Applied { ended, .. }) | Applied::Expired(ended) = applied {
            let again = Reply::Refused(Refusal::NotLeader { leader: None });
            self.pending.lock_waits.end(ended, &again, |request, reply| round.replies.push((request, reply)));
        }
    }

    /// Marks the requests that the entry at `index` has unblocked for a retry, and records its transactions for listings.
    fn unblock_requests<'a>(&mut self, now: Instant, index: u64, applied: impl Iterator<Item = &'a txn::Applied>) {
        let claimed = self.txns.proposed_holds.applied(index);
        if let Machine::Partition(partition) = &self.machine {
            self.txns.blocked.released(claimed.iter().filter(|resource| !partition.holds_exclusively(resource)));
        }
        for txn::Applied { released, written, .. } in applied {
            self.txns.blocked.released(released);
            if self.leads() {
                self.txns.recent.add_ended(now, released);
                self.txns.recent.add_prepared(now, index, written);
            }
        }
    }

    /// Submits waiting reads to Raft and serves the confirmed ones. A replica that does not lead rejects its waiting
    /// requests instead.
    pub(super) fn advance_reads(&mut self, now: Instant, state: &dyn State, round: &mut Round) -> Result<(), Error> {
        if !self.leads() {
            self.txns.proposed_holds.clear();
            let not_leader = self.not_leader();
            round
                .replies
                .extend(self.pending.lock_waits.drain().into_iter().map(|request| (request, not_leader.clone())));
            round.replies.extend(self.txns.blocked.drain().into_iter().map(|request| (request, not_leader.clone())));
            round
                .replies
                .extend(self.txns.finish_queue.drain().into_iter().map(|request| (request, not_leader.clone())));
            round.replies.extend(self.pending.reads.drain().into_iter().map(|read| (read.request, not_leader.clone())));
            return Ok(());
        }
        // Raft drops ReadIndex requests until an entry of the current term is committed.
        if self.pending.reads.has_waiting() && self.holds_own_term() {
            let number = self.pending.reads.submit();
            self.node.read_index(number.to_be_bytes().to_vec());
        }
        for read in self.pending.reads.take_ready(self.applied().index) {
            if let Machine::Partition(partition) = &self.machine
                && let Admission::Blocked(resource) =
                    admission_of(partition, &self.txns.proposed_holds, &read.operation)
            {
                let Read { request: id, deadline, operation } = read;
                self.txns.finish_queue.mark_due();
                round.holds.push((id, Hold::Started));
                self.txns.blocked.push(Request { id, group: self.group, deadline, operation }, resource);
                continue;
            }
            let reply = self.read(now, &read.operation, state, &mut round.pace);
            let reply = self.unless_damaged(reply, state)?.filter(|_| !self.is_damaged());
            round.replies.push((read.request, reply.unwrap_or(Reply::Refused(Refusal::NoReplica))));
        }
        Ok(())
    }

    /// Confirms the batch of reads whose number is in `context`.
    pub(super) fn confirm_reads(&mut self, context: &[u8], index: u64) {
        if let Ok(number) = context.try_into() {
            self.pending.reads.confirm(u64::from_be_bytes(number), index);
        }
    }

    pub(super) fn reply_to_expired(&mut self, now: Instant, round: &mut Round) {
        let cause = if self.leads() { UnknownCause::DeadlineExceeded } else { UnknownCause::LeaderLost };
        for request in self.pending.proposals.expired(now) {
            self.pending.lock_waits.forget(request);
            round.replies.push((request, Reply::OutcomeUnknown(cause)));
        }
        let late = self.txns.blocked.expired(now).into_iter();
        round.replies.extend(late.map(|request| (request, Reply::Refused(Refusal::TimedOut))));
        let late = self.write_pause.expired(now).into_iter();
        round.replies.extend(late.map(|request| (request, Reply::Refused(Refusal::TimedOut))));
        let late = self.txns.finish_queue.expired(now).into_iter();
        round.replies.extend(late.map(|request| (request, Reply::Refused(Refusal::TimedOut))));
        let late = self.pending.lock_waits.expired(now).into_iter();
        round.replies.extend(late.map(|request| (request, Reply::Refused(Refusal::TimedOut))));
        round.replies.extend(self.expired_command(now).map(|request| (request, Reply::Refused(Refusal::TimedOut))));
        let late = self.pending.reads.expired(now).into_iter();
        round.replies.extend(late.map(|request| (request, Reply::Refused(Refusal::TimedOut))));
    }

    /// Replies to all requests, because the replica stops. The outcome of its proposed writes stays unknown.
    pub fn abandon(&mut self, round: &mut Round) {
        let unknown = Reply::OutcomeUnknown(UnknownCause::ReplicaMoved);
        let proposals = self.pending.proposals.drain().into_iter().map(|request| (request, unknown.clone()));
        round.replies.extend(proposals);
        let waits =
            self.pending.lock_waits.drain().into_iter().map(|request| (request, Reply::Refused(Refusal::NoReplica)));
        round.replies.extend(waits);
        let blocked =
            self.txns.blocked.drain().into_iter().map(|request| (request, Reply::Refused(Refusal::NoReplica)));
        round.replies.extend(blocked);
        let finishing =
            self.txns.finish_queue.drain().into_iter().map(|request| (request, Reply::Refused(Refusal::NoReplica)));
        round.replies.extend(finishing);
        let reads =
            self.pending.reads.drain().into_iter().map(|read| (read.request, Reply::Refused(Refusal::NoReplica)));
        round.replies.extend(reads);
        let paused = self.write_pause.drain().into_iter();
        round.replies.extend(paused.map(|request| (request.id, Reply::Refused(Refusal::NoReplica))));
        self.release_waiters(round);
        let now = Instant(u64::MAX);
        round.replies.extend(self.expired_command(now).map(|request| (request, Reply::Refused(Refusal::NoReplica))));
    }

    fn read(&self, now: Instant, operation: &Operation, state: &dyn State, pace: &mut Pace) -> Result<Reply, Error> {
        if self.is_rejected_by_restore(operation) {
            return Ok(Reply::Refused(Refusal::Restoring));
        }
        let clock_ms = self.clock_ms(now);
        Ok(match (&self.machine, operation) {
            (Machine::Partition(partition), Operation::Get { key, .. }) => {
                Reply::Get(partition.get_at(state, key, clock_ms)?)
            }
            (Machine::Partition(partition), Operation::Scan { scan, .. }) => {
                let page = partition.scan(state, scan, clock_ms)?;
                let index = self.applied().index;
                let txns = scan.txns.map(|query| self.txns.recent.report(now, index, scan, query));
                Reply::Scan(Page { txns, ..page })
            }
            (Machine::Partition(partition), Operation::GetMany { keys, .. }) => {
                match partition.get_many(state, keys)? {
                    Some(many) => Reply::Many(many),
                    None => Reply::Txn(txn::Outcome::ReadsTooMuch),
                }
            }
            (Machine::Partition(partition), Operation::ReadTxn { name, .. }) => {
                Reply::KnownTxn(partition.known_of(state, name, clock_ms)?)
            }
            (Machine::Partition(partition), Operation::ListTxns { .. }) => {
                Reply::Txns(partition.open_txns(state, clock_ms, 0, MAX_TXNS_LISTED)?)
            }
            (Machine::Partition(partition), Operation::ReadLock { name, .. }) => {
                Reply::LockView(partition.view_lock(state, name, clock_ms)?)
            }
            (Machine::Partition(partition), Operation::ListLocks { scan, .. }) => {
                let (locks, more) = partition.list_locks(state, scan, clock_ms)?;
                Reply::Locks { locks, more, index: Some(self.applied().index) }
            }
            (Machine::Partition(partition), Operation::Moment(moment::Request::Read(read))) => {
                self.read_moment(now, (partition, state), read, pace)?
            }
            (Machine::Partition(partition), Operation::Keyspace(request)) => {
                self.read_keyspace(now, (partition, state), request)?
            }
            (Machine::Partition(partition), Operation::Usage(request)) => {
                self.read_usage(clock_ms, (partition, state), request)?
            }
            (Machine::Partition(partition), Operation::ReadRestore) => Reply::Restore(partition.restore_status()),
            (Machine::Partition(partition), Operation::Check(_)) => Reply::Check(partition.check_status()),
            (_, Operation::Watch(changes::Request::Current(query))) => self.read_current(now, query, state)?,
            (Machine::Map(machine), Operation::ReadMap { .. }) => match machine.map() {
                Some(map) => Reply::Map(map.encode()),
                None => Reply::Refused(Refusal::NoReplica),
            },
            (Machine::Map(_), Operation::ReadPlan) => {
                self.plan(now).map_or(Reply::Refused(Refusal::NoReplica), Reply::Plan)
            }
            (Machine::Map(_), Operation::ReadHistory { epoch }) => self.read_history(*epoch, state)?,
            (Machine::Map(machine), Operation::ReadPolicy { known }) => {
                Reply::Policy((machine.policy().stamp() != *known).then(|| machine.policy().clone()))
            }
            // The operation is for the other kind of group, so the sender has a different map.
            _ => Reply::Refused(Refusal::NoReplica),
        })
    }
}
