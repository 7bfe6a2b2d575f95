//! A replica is one member's copy of a group: a Raft node and a state machine.
//!
//! ```text
//!  request ─▶ propose ─▶┐                         ┌─▶ sends      (a leader's, at once)
//!  message ─▶ step ────▶│ Raft ─▶ ready ─▶ drain ─┼─▶ gated      (a follower's, when the round is durable)
//!  tick ───────────────▶│                         ├─▶ writes     (entries, term and vote)
//!  persisted ──────────▶┘                         └─▶ committed entries ─▶ machine ─▶ replies
//! ```
//!
//! It drives a raft-rs `RawNode` with asynchronous persistence, with two additions: election timeouts are derived from
//! a seed (see `Replica::reseed`), and the lease is measured with a clock (see `lease`). A replica does no I/O. It adds
//! all messages, writes and replies to the [`Round`].

mod admit;
mod apply;
mod backlog;
mod backups;
mod blocked;
mod candidacy;
mod catch_up;
mod checks;
mod configure;
mod damage;
mod disk_space;
mod disk_state;
mod drain;
mod election;
mod error;
mod finish_entries;
mod finish_queue;
mod get;
mod health;
mod inspection;
mod keyspaces;
mod lease;
mod lock_waits;
mod log;
mod log_budget;
mod machine;
mod map_changes;
mod map_leader;
mod memory;
mod pace;
mod pause;
mod pending;
mod persist;
mod propose;
mod proposed_holds;
mod recent_txns;
mod recover;
mod repair;
mod round;
mod scan_many;
mod scan_pauses;
mod serve;
mod settings;
mod snapshot;
mod stored_log;
mod stream;
mod txn_queues;
mod usage;
mod watchers;
mod watching;
mod write;
mod write_pause;

use std::collections::BTreeMap;

use annulus_types::id::{GroupId, MemberId};
use bytes::Bytes;
use raft::eraftpb::{ConfState, Message, MessageType};
use raft::{RawNode, StateRole};

use crate::bugs::{Bug, planted};
use crate::group::LogPosition;
use crate::map::Wanted;
use crate::message::{Body, PeerMessage};
use crate::partition::Partition;
use crate::replica::disk_state::Disks;
use crate::replica::lease::Lease;
use crate::replica::log::Log;
use crate::replica::machine::Machine;
use crate::replica::pending::Pending;
use crate::replica::settings::{ELECTION_TICKS, FIRST_CANDIDACY_TICK, HEARTBEAT_TICKS, LAST_CANDIDACY_TICK};
use crate::replica::stream::{Receiving, Sending};
use crate::replica::txn_queues::TxnQueues;
use crate::replica::watchers::Watchers;
use crate::replica::write_pause::WritePause;
use crate::request::Reply;
use crate::state::{State, TableId};
use crate::time::Instant;

pub use damage::Damage;
pub use disk_state::DiskState;
pub use error::Error;
pub use inspection::{Inspected, Inspection};
pub use log::Gap;
pub use log_budget::LogBudget;
pub use pace::{HIGHEST_RATE, Pace, Purpose, UNPACED};
pub use recover::{GroupRecord, Recovering};
pub use round::{LeaderChange, Round};
pub use settings::{Life, Settings};
pub use write::{GroupWrite, Installed, Rebased, Staged};

pub use crate::group::{Configuration, Configure, Step, Tombstone};

/// One copy of one group.
pub struct Replica {
    group: GroupId,
    settings: Settings,
    node: RawNode<Log>,
    machine: Machine,
    backlog: backlog::Backlog,
    generation: u32,
    lease: Lease,
    election: candidacy::Election,
    disks: Disks,
    pending: Pending,
    txns: TxnQueues,
    watchers: Watchers,
    write_pause: WritePause,
    /// Whether clients are rejected until the partition has finished a restore.
    awaits_restore: bool,
    sending: BTreeMap<MemberId, Sending>,
    sent_streams: u32,
    receiving: Option<Receiving>,
    /// Configuration epoch of the last received snapshot, kept until Raft installs it.
    installing_epoch: u64,
    /// Received snapshot records that the next round must write.
    staged: Vec<Staged>,
    /// The term that this replica leads in; 0 while it does not lead.
    led_term: u64,
    /// A local time and the partition clock at that time, from the last heartbeat or change of leadership.
    clock: (Instant, u64),
    /// Index of the latest `Expire` or `ExtendLeases` entry that this leader has proposed.
    last_expiry_index: u64,
    /// Term in which this leader has extended every lease by its whole length; 0 after a long pause.
    leases_extended_in_term: u64,
    /// Whether entries were applied since the [`GroupRecord`] was last written.
    unrecorded: bool,
    /// Whether the state machine has written its delayed records since the last checkpoint.
    has_written_back: bool,
    has_applied_since_tick: bool,
    /// Size of the proposed entries that Raft was not yet asked to send.
    unsent_bytes: usize,
    /// The latest round with writes of this group, while it is not durable.
    undurable: Option<u64>,
    /// Whether this replica replaces a removed one and has no snapshot yet. It does not know what its predecessor
    /// acknowledged.
    is_recreated: bool,
    /// The round that created this replica. Earlier rounds belong to its predecessor.
    created_in_round: u64,
    /// The target configuration from the newest map.
    wanted: Option<Wanted>,
    /// Format level of the newest map. It decides which kinds of entries and messages this replica may write.
    format_level: u16,
    /// Index of the latest step of the configuration that this leader has proposed.
    last_configure_index: u64,
    /// The last index of the log when the group's voters last changed: see [`Replica::is_established`].
    voters_changed_at_index: u64,
    /// The pending change of voters, and the time at which the leader pinged them for it.
    voters_pinged: Option<(Step, Instant)>,
    /// Time of the last leadership transfer that was started because this leader is being removed.
    handed_over_at: Option<Instant>,
    map_leader: map_leader::MapLeader,
    health: health::Health,
}

fn raft_config(settings: &Settings, applied: u64) -> raft::Config {
    raft::Config {
        id: settings.member.get(),
        election_tick: ELECTION_TICKS as usize,
        heartbeat_tick: HEARTBEAT_TICKS,
        min_election_tick: FIRST_CANDIDACY_TICK,
        max_election_tick: LAST_CANDIDACY_TICK + 1,
        applied,
        max_size_per_msg: 1024 * 1024,
        max_inflight_msgs: 128,
        check_quorum: true,
        pre_vote: true,
        // Followers learn the commit index with the next entry or heartbeat, which saves a message. See `watching` for the exception.
        skip_bcast_commit: true,
        max_uncommitted_size: settings.max_uncommitted_bytes,
        max_committed_size_per_ready: 4 * 1024 * 1024,
        ..raft::Config::default()
    }
}

impl Replica {
    /// Creates a replica from its recovered state. It starts as a follower and keeps its promises from before the
    /// restart.
    pub fn new(
        settings: Settings,
        recovered: Recovering,
        life: Life,
        state: &dyn State,
        now: Instant,
    ) -> Result<Self, Error> {
        let group = recovered.group;
        let (generation, is_recreated) = (recovered.generation, recovered.is_recreated);
        let log = recovered.finish()?;
        let applied = log.applied().index;
        let config = raft_config(&settings, applied);
        let logger = slog::Logger::root(slog::Discard, slog::o!());
        let node = RawNode::new(&config, log, &logger).expect("the configuration above is valid");
        let election = candidacy::Election::new(&settings, life, now);
        let mut replica = Self {
            group,
            settings,
            node,
            machine: Machine::empty(TableId { group, generation }),
            backlog: backlog::Backlog::default(),
            generation,
            lease: Lease::default(),
            election,
            disks: Disks::default(),
            pending: Pending::default(),
            txns: TxnQueues::default(),
            watchers: Watchers::new(applied),
            write_pause: WritePause::default(),
            awaits_restore: false,
            sending: BTreeMap::new(),
            sent_streams: 0,
            receiving: None,
            installing_epoch: 0,
            staged: Vec::new(),
            led_term: 0,
            clock: (now, 0),
            last_expiry_index: 0,
            leases_extended_in_term: 0,
            unrecorded: true,
            has_written_back: false,
            has_applied_since_tick: false,
            unsent_bytes: 0,
            undurable: None,
            is_recreated,
            created_in_round: 0,
            wanted: None,
            format_level: 0,
            last_configure_index: 0,
            voters_changed_at_index: 0,
            voters_pinged: None,
            handed_over_at: None,
            map_leader: map_leader::MapLeader::default(),
            health: health::Health { damage: Damage::load(state, group)?, ..health::Health::default() },
        };
        replica.load_machine(state)?;
        replica.clock.1 = replica.machine.clock_ms();
        replica.reseed();
        Ok(replica)
    }

    /// Marks the replica as first written in `round`. It sends nothing before that round is durable.
    pub fn begins_in(&mut self, round: u64) {
        self.undurable = Some(round);
        self.created_in_round = round;
    }

    /// Marks the replica as created in `round`, without any data on disk.
    pub fn begins_blank_in(&mut self, round: u64) {
        self.created_in_round = round;
    }

    /// The group that this is a copy of.
    pub fn group(&self) -> GroupId {
        self.group
    }

    /// Returns the leader that this replica knows.
    pub fn leader(&self) -> Option<MemberId> {
        MemberId::new(self.node.raft.leader_id)
    }

    /// Whether this replica leads.
    pub fn leads(&self) -> bool {
        self.node.raft.state == StateRole::Leader
    }

    /// The current term.
    pub fn term(&self) -> u64 {
        self.node.raft.term
    }

    /// Returns the position of the last applied entry.
    pub fn applied(&self) -> LogPosition {
        self.node.store().applied()
    }

    /// Returns the state machine of a partition.
    pub fn partition(&self) -> Option<&Partition> {
        match &self.machine {
            Machine::Partition(partition) => Some(partition),
            Machine::Map(_) => None,
        }
    }

    /// Returns the number of pending requests.
    pub fn waiting(&self) -> usize {
        self.pending.len() + self.txns.len() + self.commands_waiting() + self.write_pause.len()
    }

    /// Returns the number of held locks and the number of waiters.
    pub fn locks(&self) -> (u64, u64) {
        self.machine.locks()
    }

    /// Returns the number of open transactions and the age of the oldest, in milliseconds.
    pub fn open_txns(&self, now: Instant, state: &dyn State) -> Result<(usize, u64), Error> {
        self.machine.open_txns(state, self.clock_ms(now))
    }

    /// The last index of the log.
    pub fn last_index(&self) -> u64 {
        self.node.raft.raft_log.last_index()
    }

    /// Returns the payload of an entry, if the log has it.
    pub fn log_entry(&self, index: u64) -> Option<Bytes> {
        self.node.store().at(index).map(|entry| entry.data.clone())
    }

    /// Memory that the log takes, in bytes.
    pub fn log_bytes(&self) -> usize {
        self.node.store().bytes()
    }

    /// The index up to which entries are committed.
    pub fn committed(&self) -> u64 {
        self.node.raft.raft_log.committed
    }

    /// Returns the table that stores the state machine's records.
    pub fn table(&self) -> TableId {
        TableId { group: self.group, generation: self.generation }
    }

    /// The last entry of the log.
    pub fn last(&self) -> LogPosition {
        let log = &self.node.raft.raft_log;
        LogPosition { index: log.last_index(), term: log.last_term() }
    }

    /// Returns whether this replica still waits for its first snapshot.
    pub fn is_blank(&self) -> bool {
        self.conf_state().voters.is_empty()
    }

    /// Whether this replica has no records that it could serve.
    fn lacks_records(&self) -> bool {
        self.is_blank() || self.is_damaged()
    }

    /// Returns whether this replica may vote. A damaged one may not.
    ///
    /// A blank replica that replaces a removed one may not. With its empty log it would vote for any candidate, even
    /// one with an obsolete configuration. A member's first replica of a group may vote, because it has acknowledged
    /// nothing. Its vote can be needed if the map changes before all members have received the first map.
    pub fn has_vote(&self) -> bool {
        !self.is_damaged() && (!(self.is_recreated && self.is_blank()) || planted(Bug::BlankReplicaVotes))
    }

    fn conf_state(&self) -> &ConfState {
        self.node.store().conf_state()
    }

    /// Processes a message from another replica.
    pub fn step(
        &mut self,
        now: Instant,
        from: MemberId,
        body: Body,
        state: &mut dyn State,
        round: &mut Round,
    ) -> Result<(), Error> {
        match body {
            Body::Raft { message, stamp } => self.step_raft(now, from, message, stamp, round),
            Body::Chunk(chunk) => {
                self.receive_chunk(from, chunk, state, round);
                Ok(())
            }
            Body::ChunkAck { stream, next } => {
                self.chunk_acknowledged(now, from, stream, next, round);
                Ok(())
            }
            Body::Report(report) => {
                self.take_report(now, from, report);
                Ok(())
            }
            Body::Applied(position) => {
                self.leader_has_applied(now, from, position);
                Ok(())
            }
            Body::Check { index, report } => {
                self.take_check_report(now, from, index, report, round);
                Ok(())
            }
        }
    }

    /// Advances time by `ticks` ticks. `first` is the lane's number of the first one.
    pub fn tick(&mut self, now: Instant, first: u64, ticks: u32, round: &mut Round) {
        if ticks >= ELECTION_TICKS {
            // The process was paused, so lock holders may have failed to renew. Extend their leases again.
            self.leases_extended_in_term = 0;
        }
        for number in first..first + u64::from(ticks) {
            if self.may_tick(now) {
                self.node.tick();
                self.align_heartbeats(number);
                self.campaign_eagerly(now, number);
                self.reseed();
            }
        }
        self.forget_silent_leader(now);
        self.propose_expiry(now);
        self.txns.finish_queue.mark_due();
        self.find_abandoned(now, round);
        self.pending.lock_waits.tick(now);
        self.rebalance(now);
        self.reconfigure(now);
        self.compare(now, round);
        if self.waiting() > 0 {
            self.reply_to_expired(now, round);
        }
        self.respond_to_waiters(now, round);
        self.end_keyspace_waits(now, round);
        if !self.sending.is_empty() {
            self.tick_streams(now, round);
        }
    }

    /// Reports an unreachable peer to Raft, which stops pipelining entries to it.
    pub fn unreachable(&mut self, member: MemberId) {
        if self.leads() {
            self.node.report_unreachable(member.get());
        }
    }

    /// Whether `drain` has something to do.
    pub fn has_ready(&self) -> bool {
        self.node.has_ready()
            || self.has_backlog()
            || !self.staged.is_empty()
            || self.pending.reads.has_waiting()
            || self.commands_waiting() > 0
            || self.pending.lock_waits.has_leaving()
            || self.txns.finish_queue.is_due()
            || self.write_pause.len() > 0
            || self.health.must_stop
    }

    /// Returns whether the whole log is durable, including entries that no round has taken yet.
    fn is_durable(&self) -> bool {
        let log = &self.node.raft.raft_log;
        self.undurable.is_none() && log.unstable_entries().is_empty() && log.unstable_snapshot().is_none()
    }

    fn not_leader(&self) -> Reply {
        let leader = self.leader().filter(|leader| *leader != self.settings.member);
        Reply::Refused(crate::request::Refusal::NotLeader { leader })
    }

    fn send(&self, now: Instant, message: Message) -> (MemberId, PeerMessage) {
        let to = MemberId::new(message.to).expect("Raft sends to members");
        let stamp = self.stamp_for(now, &message);
        let mut message = message;
        let is_heartbeat = message.get_msg_type() == MessageType::MsgHeartbeat;
        if is_heartbeat && self.group != GroupId::MAP && self.format_level >= 2 {
            message.index = self.clock_ms(now);
        }
        let is_append = message.get_msg_type() == MessageType::MsgAppend;
        if (is_heartbeat || is_append) && !planted(Bug::FollowerAppliesFirst) {
            // Two followers can commit an entry that is not durable here. This leader applies it only when it is.
            message.commit = message.commit.min(self.node.raft.raft_log.persisted);
        }
        if is_heartbeat && message.commit < self.applied().index {
            // Raft limits `commit` to the entries that the follower has, which hides how far it is behind.
            message.reject_hint = self.applied().index;
        }
        if message.get_msg_type() == MessageType::MsgHeartbeatResponse {
            message.index = u64::from(self.is_watched(now));
            // The field has room for one reason. A leader already avoids a follower whose disk is fuller.
            let lags = self.has_backlog_for(now, self.settings.tick()) && self.disks.own() == DiskState::Enough;
            let declines = self.is_evicted() || self.health.is_suspect || lags;
            message.priority = if declines { -1 } else { self.disks.own().to_priority() };
        }
        (to, PeerMessage { group: self.group, body: Body::Raft { message, stamp } })
    }

    /// Panics if the log or the records are inconsistent.
    pub fn check(&self, state: &dyn State) -> Result<(), Error> {
        self.check_log();
        self.check_records(state)
    }

    /// Panics if the log or the waiting requests are inconsistent.
    pub(crate) fn check_log(&self) {
        let log = self.node.store();
        assert!(log.start().index <= log.applied().index, "only applied entries are compacted");
        assert!(log.applied().index <= self.committed(), "only committed entries are applied");
        assert!(self.committed() <= self.last_index(), "committed entries are in the log");
        log.check();
        assert!(self.sending.is_empty() || self.led_term != 0, "only a leader sends snapshots");
        self.pending.lock_waits.check();
        self.watchers.history.check(log.applied().index);
    }

    /// Panics if the records are inconsistent with each other or with the state in memory.
    pub(crate) fn check_records(&self, state: &dyn State) -> Result<(), Error> {
        if self.is_damaged() {
            return Ok(());
        }
        match self.machine.check(state) {
            Err(_) if state.damage(self.table()).is_some() => Ok(()),
            result => result,
        }
    }
}
