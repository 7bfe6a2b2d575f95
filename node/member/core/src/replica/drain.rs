//! The end of a round: moves Raft's `Ready` into the round, applies the committed entries, and lets the parts act on them.

use annulus_types::id::{GroupId, MemberId};
use raft::eraftpb::MessageType;

use crate::bugs::{Bug, planted};
use crate::group::LogPosition;
use crate::message::is_sendable;
use crate::replica::Replica;
use crate::replica::checks::repair;
use crate::replica::error::Error;
use crate::replica::node::Ready;
use crate::replica::records::machine::Applied;
use crate::replica::round::{Context, LeaderChange};
use crate::replica::slice::{Slice, Stopwatch};
use crate::replica::waiting::Waiting;
use crate::replica::write::{GroupWrite, Installed};

impl Replica {
    /// Whether `drain` has something to do.
    pub fn has_ready(&self) -> bool {
        self.node.has_ready()
            || self.has_work_left()
            || self.incoming_snapshot.has_staged()
            || self.requests.has_ready()
            || self.map_leader.commands_waiting() > 0
            || self.records.must_stop()
    }

    /// Adds all pending writes, messages and replies to round `number`.
    pub fn drain(&mut self, cx: &mut Context, number: u64, stopwatch: Stopwatch) -> Result<(), Error> {
        let (mut applying, mut reading) = (Slice::new(stopwatch), Slice::new(stopwatch));
        let mut write = GroupWrite { staged: self.incoming_snapshot.take_staged(), ..GroupWrite::new(self.group()) };
        let mut written = !write.staged.is_empty();
        let first_send = cx.round.sends.len();
        self.requests.propose_gathered(cx, &mut self.node, &self.records);
        self.records.begin_round();
        self.election.accept_pending_transfer(&mut self.node, &self.records);
        cx.round.has_stored_entries_due |= self.node.has_stored_entries_due();
        loop {
            self.node.send_proposals();
            while self.node.has_ready() {
                let ready = self.node.take_ready();
                self.note_leadership(cx, &ready);
                self.requests.confirm_reads(&ready);
                if ready.needs_write {
                    self.collect_write(cx, &mut write)?;
                    written = true;
                }
                self.records.add_committed(&ready);
                self.collect_messages(cx, ready, written.then_some(&write));
                self.apply(cx, &mut applying)?;
            }
            // The backlog comes after the `Ready`, because that can have a snapshot which replaces it.
            if self.records.has_backlog(&self.node) {
                self.apply(cx, &mut applying)?;
            }
            self.stop_if_damaged(cx);
            self.continue_work(cx, &mut reading)?;
            if !self.node.has_ready() && !self.records.must_stop() {
                break;
            }
        }
        self.records.read_ahead(cx.state, &self.node);
        self.records.end_round(cx, &self.node, first_send);
        cx.round.has_work_left |= self.has_work_left();
        if self.records.has_backlog_for(cx.now, self.node.tick_interval()) {
            // The leader would have given up the transfer by the time that this replica could accept it.
            self.election.forget_pending_transfer();
        }
        self.watchers.end_round(cx, &self.node, &self.records);
        if written {
            self.node.add_write(number, write, cx.round);
        }
        Ok(())
    }

    /// Lets each part continue the work that has waited for entries to be applied.
    fn continue_work(&mut self, cx: &mut Context, reading: &mut Slice) -> Result<(), Error> {
        let Self { node, records, leadership, .. } = self;
        self.election.accept_pending_transfer(node, records);
        if node.leads() {
            records.catch_up_clock(cx.now);
        }
        // While the disk is behind, the background work of keyspaces continues only with each tick.
        let waits_for_tick = cx.round.is_disk_behind && records.has_keyspace_work();
        if !waits_for_tick && !self.requests.is_paused(cx.now) {
            self.expiry.propose(node, records, cx.now, false);
        }
        self.reconfiguration.advance(node, records, leadership, cx.now);
        if let Some(Waiting { caller, content: position }) = self.map_leader.advance(cx, node, records, leadership) {
            self.requests.wait_for_entry(cx.now, caller, position);
        }
        let resumed = self.resume_requests(cx, reading);
        self.records.unless_damaged(resumed, cx.state)?;
        self.requests.propose_gathered(cx, &mut self.node, &self.records);
        self.requests.propose_finish_steps(cx, &mut self.node, &self.records);
        Ok(())
    }

    /// Marks all rounds up to `number` as durable. That round has written the log up to `last_entry`. Returns
    /// whether the replica needs a [`Self::drain`]. Usually it does not, because its entries are not committed yet.
    pub fn persisted(&mut self, number: u64, last_entry: Option<LogPosition>) -> bool {
        self.node.persisted(number, last_entry)
            && (self.node.has_ready()
                || self.election.has_pending_transfer()
                || self.group() == GroupId::MAP
                || self.is_moving())
    }

    /// Resets all leader state after a change of term or role, and reports a new leader to the lane.
    fn note_leadership(&mut self, cx: &mut Context, ready: &Ready) {
        if self.leadership.update(&self.node, cx.now) {
            self.outgoing_snapshots.clear();
            self.checks.leadership_changed();
            self.expiry.leadership_changed();
            self.reconfiguration.leadership_changed();
            // Include the time since the last contact with the previous leader.
            self.records.set_clock(cx.now, self.records.clock_ms(cx.now));
            self.map_leader.leadership_changed(cx, &self.node);
            if self.leads() && self.group() != GroupId::MAP {
                self.requests.begin_leading(&self.node, cx.now);
            }
        }
        if self.leader().is_some() {
            self.records.follow_clock_of_term(cx.now, &self.node);
        }
        if ready.has_new_role {
            cx.round.leaders.push(LeaderChange { group: self.group(), leader: self.leader(), term: self.term() });
        }
    }

    /// Moves the data to persist from Raft to `write`.
    fn collect_write(&mut self, cx: &mut Context, write: &mut GroupWrite) -> Result<(), Error> {
        if let Some(installed) = self.incoming_snapshot.accepted(&self.node, &self.records) {
            self.install(cx, &installed)?;
            cx.round.map_changed |= self.node.group() == GroupId::MAP;
            write.installed = Some(installed);
            // The snapshot replaces all earlier entries.
            write.entries.clear();
        }
        self.node.append(write);
        Ok(())
    }

    /// Makes the staged records the current state, after Raft has accepted the snapshot.
    fn install(&mut self, cx: &mut Context, snapshot: &Installed) -> Result<(), Error> {
        self.records.discard_table(cx.state);
        // The damage can be from this round, so it may have no record yet.
        self.stop_if_damaged(cx);
        self.checks.snapshot_installed();
        self.records.load_next_table(cx.state)?;
        self.node.install(snapshot.position, snapshot.configuration.clone());
        self.comparison.snapshot_installed(&self.node);
        self.watchers.restart_history(&self.node);
        self.requests.snapshot_installed(snapshot.position, cx.round);
        Ok(())
    }

    /// A heartbeat response does not wait for entries or a vote, because a slow disk would then end the lease and the quorum of its
    /// leader. It only promises not to vote, and a replica keeps that promise after a restart. It does wait for a snapshot, because it ends
    /// a repair.
    fn collect_messages(&mut self, cx: &mut Context, mut ready: Ready, write: Option<&GroupWrite>) {
        let is_gated = match ready.is_of_leader {
            true => self.node.may_forget_term(),
            false => (write.is_some() || self.node.has_undurable_round()) && !planted(Bug::AcknowledgeBeforeSync),
        };
        let exempts_heartbeats =
            !ready.is_of_leader && !write.is_some_and(GroupWrite::has_snapshot) && !self.node.has_undurable_base();
        for message in ready.messages.drain(..) {
            let kind = message.get_msg_type();
            // A leader that has stepped down in this round sends no snapshot.
            if kind == MessageType::MsgSnapshot && ready.is_of_leader {
                self.outgoing_snapshots.queue(cx, MemberId::new(message.to).expect("Raft sends to members"));
            } else if is_sendable(kind) {
                let waits = is_gated && !(exempts_heartbeats && kind == MessageType::MsgHeartbeatResponse);
                let queue = if waits { &mut cx.round.gated } else { &mut cx.round.sends };
                queue.push(self.complete_message(cx.now, message));
            }
        }
        self.node.reuse(ready);
    }

    /// Applies the entries that this round has memory and time for.
    fn apply(&mut self, cx: &mut Context, slice: &mut Slice) -> Result<(), Error> {
        let first_index = self.node.applied().index;
        while self.records.can_apply_in_round(cx, &self.node) && self.records.has_time(slice) {
            let applied = self.apply_next(cx);
            self.records.unless_damaged(applied, cx.state)?;
        }
        if self.node.applied().index > first_index && !self.records.is_damaged() {
            self.requests.measure_ranges(&self.node, slice);
            self.records.write_back_if_urgent(&self.node, cx.state);
            self.node.report_applied();
        }
        Ok(())
    }

    fn apply_next(&mut self, cx: &mut Context) -> Result<(), Error> {
        let Self { node, records, .. } = self;
        let Some(mut entry) = records.apply_next(cx, node)? else { return Ok(()) };
        self.comparison.note_applied(node);
        self.watchers.record_changes(node, records, &entry, cx.round);
        match &mut entry.result {
            Applied::Keyspace(applied) => {
                cx.round.pace.record_write();
                self.requests.add_pages(records, applied, cx.state);
            }
            Applied::Configure(configure) => self.reconfiguration.apply(node, *configure, cx.round)?,
            Applied::Map(changed) => {
                cx.round.map_changed |= changed.is_some();
                self.map_leader.map_has_changed();
            }
            Applied::Write(_) | Applied::Writes(_) | Applied::Lock(_) | Applied::Txn(_) => cx.round.pace.record_write(),
            Applied::Check(applied) => self.checks.entry_applied(cx, node, records, applied)?,
            Applied::Nothing | Applied::Expired(_) | Applied::Policy(_) => {}
            Applied::Moment(_) | Applied::Restore(_) | Applied::Restoring => {}
            Applied::Standby(_) | Applied::NotPrimary(_) => {}
        }
        self.requests.entry_applied(cx, node, records, &entry);
        Ok(())
    }

    /// Records new damage, hands the leadership over, and replies to all waiting requests.
    fn stop_if_damaged(&mut self, cx: &mut Context) {
        if !self.records.must_stop() {
            return;
        }
        self.records.stop(cx.state);
        if let Some(message) = repair::resign(&mut self.node, &self.leadership) {
            cx.round.gated.push(self.complete_message(cx.now, message));
        }
        self.abandon(cx.round);
        self.outgoing_snapshots.clear();
        self.checks.stop();
        self.election.forget_pending_transfer();
    }
}
