//! A leader's in-memory state for transactions. It is not replicated, and is lost with the leadership.
//!
//! The parameter `may_read` returns whether the leader can serve linearizable reads now.

mod blocked;
pub mod finish_queue;
mod proposed_holds;
mod recent;
mod reset_waits;
mod scan_pauses;

use annulus_types::id::RequestId;

use crate::bugs::{Bug, planted};
use crate::changes;
use crate::fetch::from_memory;
use crate::partition::{Command, Partition, Rules, Scan, TxnReport, txn};
use crate::phases::Hold;
use crate::replica::error::Error;
use crate::replica::node::Node;
use crate::replica::records::machine::Applied;
use crate::replica::records::{AppliedEntry, Records};
use crate::replica::requests::admission::Admission;
use crate::replica::requests::txns::blocked::{BlockedRequests, Conflict, conflict_of};
use crate::replica::requests::txns::finish_queue::{FinishQueue, Share};
use crate::replica::requests::txns::proposed_holds::ProposedHolds;
use crate::replica::requests::txns::recent::RecentTxns;
use crate::replica::requests::txns::reset_waits::ResetWaits;
use crate::replica::requests::txns::scan_pauses::ScanPauses;
use crate::replica::round::{Context, Round};
use crate::replica::waiting::{Caller, Waiting};
use crate::request::{Operation, Refusal, Reply};
use crate::time::Instant;

/// Size up to which a command takes steps. A shared entry must stay far below the size limit of a message.
const MAX_COMMAND_BYTES: usize = 64 * 1024;
/// More steps than this get their own entry.
const MAX_SHARED_STEPS: usize = 64;
/// Maximum number of abandoned transactions reported per tick.
const MAX_ABANDONED: usize = 64;

/// The progress of the transaction that has blocked a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Progress {
    /// Its decision has arrived, and is not applied yet.
    Decided,
    /// Its hold has ended.
    Released,
}

/// Queues of a partition's transactions.
#[derive(Debug, Default)]
pub struct Transactions {
    /// Requests that wait for an open transaction.
    blocked: BlockedRequests,
    /// Keys and locks that proposed transactions will hold.
    proposed_holds: ProposedHolds,
    /// Steps that finish transactions and wait to be proposed together.
    finish_queue: FinishQueue,
    /// Recently prepared and ended transactions.
    recent: RecentTxns,
    /// Pauses that listings have requested.
    scan_pauses: ScanPauses,
    reset_waits: ResetWaits,
}

/// Requests that transactions block.
impl Transactions {
    /// Decides whether a request can be served despite the open transactions and the pauses of listings.
    pub fn admit(
        &mut self,
        cx: &Context,
        node: &Node,
        partition: &Partition,
        caller: Caller,
        operation: &Operation,
        may_read: impl Fn() -> bool,
    ) -> Result<Admission, Error> {
        if let Some(outcome) = self.immediate_failure(cx, partition, operation, may_read) {
            return Ok(Admission::Reply(Reply::Txn(outcome.at_level(node.format_level()))));
        }
        match operation {
            Operation::ReadTxn { .. } => self.finish_queue.mark_due(),
            Operation::Scan { scan, .. } => self.scan_pauses.follow(cx.now, scan),
            _ => {}
        }
        if let Some(outcome) = self.rejected_by_pause(cx, partition, operation)? {
            return Ok(Admission::Reply(Reply::Txn(outcome)));
        }
        let reply = match self.conflict(node, partition, caller, operation) {
            Conflict::Free => return Ok(Admission::Serve),
            Conflict::Blocked(_) if self.blocked.is_full() => Reply::Refused(Refusal::Busy),
            Conflict::Blocked(resource) => return Ok(Admission::WaitForRelease(resource)),
            Conflict::Yields(outcome) => Reply::Txn(outcome),
        };
        self.finish_queue.mark_due();
        Ok(Admission::Reply(reply))
    }

    fn conflict(&mut self, node: &Node, partition: &Partition, caller: Caller, operation: &Operation) -> Conflict {
        match operation {
            Operation::Watch(changes::Request::Current(query)) => {
                Conflict::until_free(self.reset_waits.blocker_of(node, partition, caller, query))
            }
            _ => self.conflict_with_holds(partition, operation),
        }
    }

    /// A writer whose decision has arrived does not block a prepare, because the prepare comes later in the log. The
    /// writer still blocks it if other kinds of requests wait for the key. A series of transactions would starve them.
    fn conflict_with_holds(&self, partition: &Partition, operation: &Operation) -> Conflict {
        conflict_of(partition, &self.proposed_holds, operation, |id, resource| {
            self.blocked.only_prepares_wait_for(resource) && self.decisions_of(id).next().is_some()
        })
    }

    /// Returns the decisions of this attempt that have arrived, and are not applied yet. A commit is certain, unless a
    /// recovery has sent it to the anchor.
    fn decisions_of(&self, id: &txn::Id) -> impl Iterator<Item = txn::Decision> {
        self.proposed_holds.decisions_of(id).chain(self.finish_queue.decisions_of(id))
    }

    /// Returns the outcome if the leader can report a failed condition without a log entry. This requires a lease, and a new
    /// transaction that has no fence and would leave no record. After a failed read, the entry decides.
    fn immediate_failure(
        &self,
        cx: &Context,
        partition: &Partition,
        operation: &Operation,
        may_read: impl Fn() -> bool,
    ) -> Option<txn::Outcome> {
        let (id, part, is_alone) = match operation {
            Operation::Txn(txn::Command::Prepare(prepare)) if prepare.fails_fast() => {
                (&prepare.id, &prepare.part, false)
            }
            Operation::Txn(txn::Command::Alone(alone)) if alone.fails_fast() => (&alone.id, &alone.part, true),
            _ => return None,
        };
        // A stale fence takes precedence over a failed condition.
        if part.fence.is_some() || !may_read() {
            return None;
        }
        let commits = |id: &txn::Id| self.decisions_of(id).any(|decision| decision == txn::Decision::Then);
        let failed = partition.certain_failures(cx.state, part, commits).ok()?;
        if failed.is_empty() || partition.knows_attempt(cx.state, id).ok()? {
            return None;
        }
        Some(match is_alone {
            true => txn::Outcome::Done { decision: txn::Decision::Otherwise, results: Vec::new(), failed },
            false => txn::Outcome::ConditionFailed(failed),
        })
    }

    /// The response to a prepare that a listing has paused. A transaction that is known here gets its outcome instead.
    fn rejected_by_pause(
        &self,
        cx: &Context,
        partition: &Partition,
        operation: &Operation,
    ) -> Result<Option<txn::Outcome>, Error> {
        let Operation::Txn(txn::Command::Prepare(prepare)) = operation else { return Ok(None) };
        let (id, anchor) = (&prepare.id, prepare.anchor);
        let is_known = || -> Result<bool, Error> {
            if partition.knows_attempt(cx.state, id)? || self.proposed_holds.knows(&id.name) {
                return Ok(true);
            }
            // Aborted attempts do not count, because the transaction can be retried.
            let is_aborted = |known: &txn::Known| {
                matches!(known, txn::Known::Finished(txn::Finished { decision: txn::Decision::Abort, .. }))
            };
            Ok(!partition.known_of(cx.state, &id.name, 0)?.iter().all(is_aborted))
        };
        if !self.scan_pauses.reject(cx.now, prepare) || is_known()? {
            return Ok(None);
        }
        // No other transaction is involved, so report this one as the blocker.
        Ok(Some(txn::Outcome::Blocked { by: txn::Pointer { id: id.clone(), anchor }, waits: false }))
    }

    /// Returns the key or lock that a read must wait for.
    pub fn blocker_of(
        &mut self,
        node: &Node,
        records: &Records,
        caller: Caller,
        read: &Operation,
    ) -> Option<txn::Resource> {
        match self.conflict(node, records.partition()?, caller, read) {
            Conflict::Blocked(resource) => Some(resource),
            Conflict::Free | Conflict::Yields(_) => None,
        }
    }

    /// Keeps a request until this key or lock is released.
    pub fn block(&mut self, caller: Caller, operation: Operation, resource: txn::Resource, round: &mut Round) {
        self.finish_queue.mark_due();
        round.holds.push((caller.request, Hold::Started));
        self.blocked.push(caller, operation, resource);
    }

    /// Returns the numbers of the requests that wait for the next released key or lock, in their order.
    pub fn next_released(&mut self) -> Option<Vec<u64>> {
        self.blocked.next_due()
    }

    /// Removes a blocked request if it can continue, or if its conditions are certain to fail.
    pub fn unblock(
        &mut self,
        cx: &mut Context,
        records: &Records,
        number: u64,
        progress: Progress,
        may_read: impl Fn() -> bool,
    ) -> Option<Waiting<Operation>> {
        let (partition, (operation, resource)) = records.partition().zip(self.blocked.get(number))?;
        if self.must_keep_waiting(partition, operation, resource, progress)
            && from_memory(cx.state, || self.immediate_failure(cx, partition, operation, may_read)).is_none()
        {
            return None;
        }
        self.blocked.take(number).inspect(|request| cx.round.holds.push((request.caller.request, Hold::Ended)))
    }

    /// Whether a request keeps its place among those that wait for this key or lock.
    fn must_keep_waiting(
        &self,
        partition: &Partition,
        operation: &Operation,
        resource: &txn::Resource,
        progress: Progress,
    ) -> bool {
        let (is_released, is_held) = (progress == Progress::Released, partition.holds_exclusively(resource));
        let is_taken = self.proposed_holds.takes(resource) || (is_released && is_held);
        match operation {
            _ if is_released && !is_taken => false,
            // These reads can return before a proposed prepare is applied.
            Operation::Get { .. } | Operation::Scan { .. } | Operation::Watch(_) => !is_released,
            // Shared holds block until their decisions are applied.
            _ if !is_released && !is_held => true,
            _ if is_taken && planted(Bug::PrepareWaitsForOlder) => true,
            // A prepare that holds keys elsewhere must not wait for a new holder that is older.
            Operation::Txn(txn::Command::Prepare(prepare)) if !(is_taken && prepare.is_patient) => {
                matches!(self.conflict_with_holds(partition, operation), Conflict::Blocked(by) if by == *resource)
            }
            _ => true,
        }
    }

    /// Number of blocked requests.
    pub fn blocked_requests(&self) -> usize {
        self.blocked.len()
    }

    /// Number of requests that wait for one of these keys and locks.
    pub fn blocked_by(&self, resources: &[txn::Resource]) -> usize {
        self.blocked.waiting_for(resources).len()
    }

    /// Panics if the blocked requests could be part of a deadlock.
    pub fn check(&self, node: &Node, records: &Records) {
        if let Some(partition) = records.partition().filter(|_| node.leads() && !records.must_stop()) {
            self.blocked.check(partition, &self.proposed_holds);
        }
    }

    /// Removes the blocked requests whose deadline has passed.
    pub fn expired_blocked(&mut self, now: Instant) -> Vec<RequestId> {
        self.reset_waits.expire(now);
        self.blocked.expired(now)
    }
}

/// Steps that finish transactions.
impl Transactions {
    /// Returns the numbers of the requests that the transactions of these steps block.
    pub fn waiting_for_steps(&self, records: &Records, steps: &[txn::FinishStep]) -> Vec<u64> {
        let Some(partition) = records.partition().filter(|_| !self.blocked.is_empty()) else { return Vec::new() };
        let resources = steps.iter().flat_map(|step| partition.resources_of(step.id()));
        self.blocked.waiting_for(&Vec::from_iter(resources.cloned()))
    }

    /// Collects the steps of a request.
    pub fn queue_steps(&mut self, caller: Caller, steps: Vec<txn::FinishStep>) {
        self.finish_queue.push(caller, steps);
    }

    /// Whether the collected steps must precede this admitted prepare. In a shared entry, they would follow it.
    pub fn needs_steps_first(&self, records: &Records, prepare: &txn::Prepare) -> bool {
        let has_no_step = |id: &txn::Id, _: &txn::Resource| self.finish_queue.decisions_of(id).next().is_none();
        let is_blocked = |partition: &Partition| partition.blocks_part_except(&prepare.part, 0, has_no_step).is_some();
        self.finish_queue.steps() > 0 && records.partition().is_some_and(is_blocked)
    }

    /// Ends the delay of the collected steps.
    pub fn mark_steps_due(&mut self) {
        self.finish_queue.mark_due();
    }

    /// Whether steps can be proposed now.
    pub fn has_steps_due(&self) -> bool {
        self.finish_queue.is_due()
    }

    /// Whether the entry of this command can take the collected steps.
    pub fn can_share_entry(&self, node: &Node, command: &Command) -> bool {
        (1..=MAX_SHARED_STEPS).contains(&self.finish_queue.steps())
            && Rules::at_level(node.format_level()) >= Rules::Third
            && command.can_take_steps()
            && command.payload_bytes() <= MAX_COMMAND_BYTES
    }

    /// Removes the steps for one entry. Also returns their requests.
    pub fn take_steps(&mut self) -> (Vec<txn::FinishStep>, Vec<Waiting<Share>>) {
        self.finish_queue.due()
    }

    /// Number of requests whose steps are not proposed yet.
    pub fn finishing_requests(&self) -> usize {
        self.finish_queue.len()
    }

    /// Removes the steps of requests whose deadline has passed.
    pub fn expired_steps(&mut self, now: Instant) -> Vec<RequestId> {
        self.finish_queue.expired(now)
    }
}

/// The log and the leadership.
impl Transactions {
    /// Starts to record transactions for listings.
    pub fn begin_leading(&mut self, node: &Node, now: Instant) {
        self.recent.begin_leading(now, node.applied().index);
    }

    /// Records the holds that a command takes or releases. It was proposed at `index`.
    pub fn proposed(&mut self, index: u64, command: &Command) {
        self.proposed_holds.add_decisions(index, command.steps());
        if let Command::Txn(txn::Command::Prepare(prepare)) = command.without_steps() {
            self.proposed_holds.add(index, prepare);
        }
    }

    /// Marks the requests that the entry has unblocked for a retry, and records its transactions for listings.
    pub fn entry_applied(&mut self, node: &Node, records: &Records, now: Instant, entry: &AppliedEntry) {
        let index = entry.position.index;
        let claimed = self.proposed_holds.applied(index);
        let of_command = if let Applied::Txn(applied) = &entry.result { Some(applied) } else { None };
        if let Some(partition) = records.partition() {
            // After a failed prepare, another transaction can have the key. Waiting prepares must compare their age with it.
            let is_prepared = of_command.is_some_and(|applied| matches!(applied.outcome, txn::Outcome::Prepared(_)));
            let is_held = |resource| is_prepared && partition.holds_exclusively(resource);
            self.blocked.released(claimed.iter().filter(|resource| !is_held(resource)));
        }
        for txn::Applied { released, written, .. } in of_command.into_iter().chain(&entry.steps) {
            self.blocked.released(released);
            if node.leads() {
                self.recent.add_ended(now, released);
                self.recent.add_prepared(now, index, written);
            }
        }
    }

    /// Returns the recent transactions on the keys of a scan, if it asks for them.
    pub fn report(&self, node: &Node, now: Instant, scan: &Scan) -> Option<TxnReport> {
        scan.txns.map(|query| self.recent.report(now, node.applied().index, scan, query))
    }

    /// Forgets the proposed holds, because the replica does not lead.
    pub fn forget_proposed(&mut self) {
        self.proposed_holds.clear();
    }

    /// Whether [`Self::drain`] would change nothing.
    pub fn is_empty(&self) -> bool {
        self.blocked.is_empty() && self.finish_queue.is_empty()
    }

    /// Removes all requests.
    pub fn drain(&mut self) -> impl Iterator<Item = RequestId> {
        self.blocked.drain().into_iter().chain(self.finish_queue.drain())
    }
}

/// Reports transactions that are open for longer than [`txn::abandoned_after_ms`].
pub fn find_abandoned(cx: &mut Context, node: &Node, records: &Records) {
    let Some(partition) = records.partition() else { return };
    let after_ms = txn::abandoned_after_ms(node.ranking().write_time);
    // After a leader change, give coordinators the same time to find the new leader.
    let has_led_ms = records.clock_age(cx.now).as_millis();
    let is_new = has_led_ms < u128::from(after_ms);
    if partition.open_count() == 0 || !node.leads() || !node.holds_own_term() || is_new {
        return;
    }
    let found = partition.abandoned_txns(records.clock_ms(cx.now), after_ms).take(MAX_ABANDONED);
    cx.round.abandoned.extend(found.map(|pointer| (node.group(), pointer)));
}
