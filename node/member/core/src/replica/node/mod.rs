//! The Raft node of a replica, with its log. It knows which rounds are durable, but not the meaning of an entry.
//!
//! It drives a raft-rs `RawNode` with asynchronous persistence. Other parts can read Raft's state, but change it only
//! through these methods, which keep the election timeout reproducible (see `timeout`).

mod catch_up;
pub mod log;
mod output;
mod ready;
mod stored_log;
mod timeout;
pub mod validate;

use std::sync::Arc;
use std::time::Duration;

use annulus_types::id::{GroupId, MemberId};
use bytes::Bytes;
use raft::eraftpb::{ConfState, Entry, HardState, Message, MessageType};
use raft::{Progress, Raft, RawNode, SnapshotStatus, StateRole};

use crate::group::{Configuration, LogPosition, Step, Tombstone};
use crate::health::{Rank, Ranking};
use crate::map::Map;
use crate::replica::disk_state::DiskState;
use crate::replica::error::Error;
use crate::replica::node::log::Log;
use crate::replica::node::ready::Taken;
use crate::replica::node::timeout::Timeout;
use crate::replica::round::Round;
use crate::replica::settings::{
    ELECTION_TICKS, FIRST_CANDIDACY_TICK, HEARTBEAT_TICKS, LAST_CANDIDACY_TICK, LAST_RANK, Settings,
};
use crate::replica::write::GroupWrite;

pub use ready::Ready;

/// Entries of this size are sent without waiting for the end of the round. It is below the size limit of a message.
const SEND_AT_BYTES: usize = 64 * 1024;

/// One member's Raft node of one group.
pub struct Node {
    group: GroupId,
    settings: Settings,
    raw: RawNode<Log>,
    taken: Taken,
    timeout: Timeout,
    /// Last term in which this replica led and aligned its heartbeats.
    aligned_in: u64,
    /// Size of the proposed entries that Raft was not yet asked to send.
    unsent_bytes: usize,
    /// The latest round with writes of this group, while it is not durable.
    undurable: Option<u64>,
    /// The latest round that has created this replica or has a part of a snapshot, while it is not durable.
    undurable_base: Option<u64>,
    /// The round that created this replica. Earlier rounds belong to its predecessor.
    created_in_round: u64,
    format_level: u16,
    first_version: u64,
    disk: DiskState,
    free_bytes: u64,
    ranking: Arc<Ranking>,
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
        // Followers learn the commit index with the next entry or heartbeat, which saves a message. See `watchers` for the exception.
        skip_bcast_commit: true,
        max_uncommitted_size: settings.max_uncommitted_bytes,
        ..raft::Config::default()
    }
}

/// The member and its settings.
impl Node {
    /// Creates a follower with this log.
    pub fn new(group: GroupId, settings: Settings, log: Log) -> Self {
        let config = raft_config(&settings, log.applied().index);
        let logger = slog::Logger::root(slog::Discard, slog::o!());
        let raw = RawNode::new(&config, log, &logger).expect("the configuration above is valid");
        let mut node = Self {
            group,
            settings,
            taken: Taken::new(&raw.raft, config.applied),
            raw,
            timeout: Timeout::default(),
            aligned_in: 0,
            unsent_bytes: 0,
            undurable: None,
            undurable_base: None,
            created_in_round: 0,
            format_level: 0,
            first_version: 0,
            disk: DiskState::default(),
            free_bytes: 0,
            ranking: Arc::default(),
        };
        node.reseed();
        node
    }

    /// The group that this is a copy of.
    pub fn group(&self) -> GroupId {
        self.group
    }

    /// The member that this replica belongs to.
    pub fn member(&self) -> MemberId {
        self.settings.member
    }

    /// See [`Settings::election_timeout`].
    pub fn election_timeout(&self) -> Duration {
        self.settings.election_timeout
    }

    /// The time between two ticks.
    pub fn tick_interval(&self) -> Duration {
        self.settings.tick()
    }

    /// Format level of the newest map. It decides which kinds of entries and messages this replica may write.
    pub fn format_level(&self) -> u16 {
        self.format_level
    }

    /// Returns [`Map::first_version`].
    pub fn first_version(&self) -> u64 {
        self.first_version
    }

    /// The fill level of this member's disk.
    pub fn disk(&self) -> DiskState {
        self.disk
    }

    /// The free space on this member's disk.
    pub fn free_bytes(&self) -> u64 {
        self.free_bytes
    }

    /// Sets how full the disk of this member is, and how many bytes are free.
    pub fn set_disk(&mut self, state: DiskState, free_bytes: u64) {
        (self.disk, self.free_bytes) = (state, free_bytes);
    }

    /// The health of the members.
    pub fn ranking(&self) -> &Ranking {
        &self.ranking
    }

    /// The health of this replica.
    pub fn rank(&self) -> Rank {
        self.ranking.of_replica(self.member(), self.group)
    }

    /// Sets the health of the members.
    pub fn set_ranking(&mut self, ranking: &Arc<Ranking>) {
        self.ranking = Arc::clone(ranking);
    }

    /// Takes the format level and this replica's place in the order of elections from the map.
    pub fn follow(&mut self, map: &Map) {
        (self.format_level, self.first_version) = (map.level, map.first_version);
        let Some((replicas, leader)) = map.group(self.group) else { return };
        // Outgoing voters rank last, because they would have to transfer leadership again.
        let (stay, go): (Vec<MemberId>, Vec<_>) =
            replicas.iter().copied().partition(|id| map.target(self.group).contains(id));
        let others = stay.into_iter().chain(go).filter(|id| *id != leader);
        let rank = std::iter::once(leader).chain(others).position(|id| id == self.member());
        if self.timeout.set_rank(rank.unwrap_or(LAST_RANK)) {
            self.reseed();
        }
    }
}

/// The role and the peers.
impl Node {
    /// Raft's state, for reading.
    pub fn raft(&self) -> &Raft<Log> {
        &self.raw.raft
    }

    /// Returns the leader that this replica knows.
    pub fn leader(&self) -> Option<MemberId> {
        MemberId::new(self.raw.raft.leader_id)
    }

    /// Whether this replica leads.
    pub fn leads(&self) -> bool {
        self.raw.raft.state == StateRole::Leader
    }

    /// The current term.
    pub fn term(&self) -> u64 {
        self.raw.raft.term
    }

    /// Whether `leader` is the known leader, and `term` is the current term.
    pub fn follows(&self, leader: MemberId, term: u64) -> bool {
        self.term() == term && self.leader() == Some(leader)
    }

    /// Returns the applied configuration.
    pub fn configuration(&self) -> &Configuration {
        self.log().configuration()
    }

    /// Returns the voters and learners of the applied configuration.
    pub fn conf_state(&self) -> &ConfState {
        self.log().conf_state()
    }

    /// Returns the voters, including those that leave a joint configuration.
    pub fn voters(&self) -> impl Iterator<Item = MemberId> + '_ {
        let state = self.conf_state();
        let outgoing = state.voters_outgoing.iter().filter(|id| !state.voters.contains(id));
        state.voters.iter().chain(outgoing).copied().filter_map(MemberId::new)
    }

    /// Returns whether this replica is a voter in its applied configuration.
    pub fn is_voter(&self) -> bool {
        self.voters().any(|id| id == self.member())
    }

    /// Returns whether this replica still waits for its first snapshot.
    pub fn is_blank(&self) -> bool {
        self.conf_state().voters.is_empty()
    }

    /// Returns the progress of a voter or learner, as a leader knows it.
    pub fn peer(&self, member: MemberId) -> Option<&Progress> {
        self.raw.raft.prs().get(member.get())
    }

    /// Like [`Self::peer`], for the snapshots that Raft does not track by itself.
    pub fn peer_mut(&mut self, member: MemberId) -> Option<&mut Progress> {
        self.raw.raft.mut_prs().get_mut(member.get())
    }

    /// Replaces the election timeout that raft-rs has drawn. Must follow each call that can change the role or the term.
    fn reseed(&mut self) {
        let raft = &mut self.raw.raft;
        self.timeout.update(&self.settings, self.group, raft.term, raft.state);
        raft.set_randomized_election_timeout(self.timeout.ticks());
    }

    /// Whether the next tick would start an election.
    pub fn would_campaign(&self) -> bool {
        !self.leads() && self.raw.raft.election_elapsed + 1 >= self.timeout.ticks()
    }

    /// Advances Raft by the lane's tick `number`. Then starts an election if `must_campaign` returns `true`.
    pub fn tick(&mut self, number: u64, must_campaign: impl FnOnce(&Self) -> bool) {
        self.raw.tick();
        self.align_heartbeats(number);
        if must_campaign(self) {
            // This fails only if the replica is already the leader.
            let _ = self.raw.campaign();
        }
        self.reseed();
    }

    /// Aligns a new leader's heartbeats with those of the other leaders in the lane, so that they share a frame. This
    /// can shorten the first interval by one tick. `number` is the lane's tick count.
    fn align_heartbeats(&mut self, number: u64) {
        if !self.leads() || self.aligned_in == self.term() {
            return;
        }
        self.aligned_in = self.term();
        // A heartbeat interval is two ticks from the election, so one extra tick ends it now.
        if number.is_multiple_of(HEARTBEAT_TICKS as u64) {
            self.raw.tick();
        }
    }

    /// Passes a message to Raft. A message of a peer must be [valid](validate).
    pub fn step(&mut self, message: Message) {
        // Raft rejects unusable messages, for example from unknown peers. They can be ignored.
        let _ = self.raw.step(message);
        self.reseed();
    }

    /// Builds a Raft message locally, as if `from` had sent it. For example, Raft expects a chunked snapshot as a
    /// single message.
    pub fn raft_message(&self, kind: MessageType, from: MemberId, term: u64) -> Message {
        let mut message = Message::default();
        message.set_msg_type(kind);
        message.from = from.get();
        message.to = self.member().get();
        message.term = term;
        message
    }

    /// Becomes a follower without a leader.
    pub fn step_down(&mut self) {
        self.pause();
        self.reseed();
    }

    /// Like [`Self::step_down`], for a replica that gets no further ticks.
    pub fn pause(&mut self) {
        let term = self.term();
        self.raw.raft.become_follower(term, raft::INVALID_ID);
    }

    /// Starts a leadership transfer. Call it through `Leadership::transfer`, which gives up the lease first.
    pub fn transfer(&mut self, to: MemberId) {
        self.raw.transfer_leader(to.get());
        self.reseed();
    }

    /// Whether a leadership transfer is running.
    pub fn is_transferring(&self) -> bool {
        self.raw.raft.lead_transferee.is_some()
    }

    /// Keeps the leadership, and accepts proposals again.
    pub fn abort_transfer(&mut self) {
        self.raw.raft.abort_leader_transfer();
    }

    /// Sends heartbeats without waiting for a tick.
    pub fn ping(&mut self) {
        self.raw.ping();
    }

    /// Asks a quorum to confirm this leader. A later `Ready` returns `context` with the read index.
    pub fn read_index(&mut self, context: Vec<u8>) {
        self.raw.read_index(context);
    }

    /// Reports an unreachable peer to Raft, which stops pipelining entries to it.
    pub fn unreachable(&mut self, member: MemberId) {
        if self.leads() {
            self.raw.report_unreachable(member.get());
        }
    }

    /// Applies a committed step of the configuration, which then has this epoch.
    pub fn configure(&mut self, step: Step, epoch: u64) -> Result<(), Error> {
        let state = match step.for_raft() {
            None => self.conf_state().clone(),
            Some(change) => {
                let changed = self.raw.apply_conf_change(&change);
                changed.map_err(|error| Error::Configure { group: self.group, reason: error.to_string() })?
            }
        };
        self.log_mut().set_configuration(Configuration { state, epoch });
        if !self.is_voter() && self.raw.raft.state != StateRole::Follower {
            // raft-rs would keep leading after its removal, and panics if a removed candidate wins. A candidate can get
            // here because a vote response can advance its commit index.
            self.step_down();
        }
        self.reseed();
        Ok(())
    }
}

/// The log.
impl Node {
    /// The entries that rounds have taken from Raft.
    pub fn log(&self) -> &Log {
        self.raw.store()
    }

    fn log_mut(&mut self) -> &mut Log {
        self.raw.mut_store()
    }

    /// Returns the log of a replica that has stopped.
    pub fn into_log(mut self) -> Log {
        std::mem::take(self.log_mut())
    }

    /// Returns the position of the last applied entry.
    pub fn applied(&self) -> LogPosition {
        self.log().applied()
    }

    /// Returns whether an entry of the current term is applied, which implies that all earlier entries are.
    pub fn holds_own_term(&self) -> bool {
        self.applied().term == self.term()
    }

    /// The index up to which entries are committed.
    pub fn committed(&self) -> u64 {
        self.raw.raft.raft_log.committed
    }

    /// The last index of the log.
    pub fn last_index(&self) -> u64 {
        self.raw.raft.raft_log.last_index()
    }

    /// The last entry of the log.
    pub fn last(&self) -> LogPosition {
        let log = &self.raw.raft.raft_log;
        LogPosition { index: log.last_index(), term: log.last_term() }
    }

    /// Returns the payload of an entry, if the log has it.
    pub fn log_entry(&self, index: u64) -> Option<Bytes> {
        self.log().at(index).map(|entry| entry.data.clone())
    }

    /// Returns the size of the entries that are not applied, including those of the current round.
    pub fn unapplied_bytes(&self) -> usize {
        self.log().bytes_after(self.applied().index) + self.raw.raft.raft_log.unstable.entries_size
    }

    /// Appends an entry. Fails if this replica does not lead, hands its leadership over, was removed from its group, or
    /// has too many uncommitted entries. These are the checks of `RawNode::propose`, which sends each entry alone.
    pub fn propose(&mut self, data: Bytes) -> Option<LogPosition> {
        let (leads, bytes, raft) = (self.leads(), data.len(), &mut self.raw.raft);
        let may_propose = leads && raft.lead_transferee.is_none() && raft.prs().get(raft.id).is_some();
        let mut entries = [Entry { data, ..Entry::default() }];
        if !may_propose || !raft.append_entry(&mut entries) {
            return None;
        }
        self.unsent_bytes += bytes.max(1);
        if self.unsent_bytes >= SEND_AT_BYTES {
            self.send_proposals();
        }
        let [Entry { index, term, .. }] = entries;
        Some(LogPosition { index, term })
    }

    /// Asks Raft to send the entries that were proposed since the last call. They share a message to each follower, and its
    /// acknowledgement.
    pub fn send_proposals(&mut self) {
        if std::mem::take(&mut self.unsent_bytes) > 0 && self.leads() {
            self.raw.raft.bcast_append();
        }
    }

    /// Commits the log up to a position that the leader has applied, if the log has that entry.
    pub fn commit(&mut self, position: LogPosition) {
        // Logs with the same term at an index are equal up to there.
        self.raw.raft.raft_log.maybe_commit(position.index, position.term);
    }

    /// Records that the state contains all entries up to `position`.
    pub fn set_applied(&mut self, position: LogPosition) {
        self.log_mut().set_applied(position);
    }

    /// Reports the applied position to Raft.
    pub fn report_applied(&mut self) {
        self.raw.advance_apply_to(self.applied().index);
    }

    /// Whether Raft has accepted a snapshot that is not installed yet.
    pub fn has_snapshot(&self) -> bool {
        self.raw.snap().is_some()
    }

    /// Makes Raft respond to the leader with a request for a snapshot, as long as the replica is damaged.
    ///
    /// Raft takes the value as the lowest acceptable index. Any snapshot meets 1, because `repair::may_replace` decides instead.
    pub fn update_snapshot_request(&mut self, is_damaged: bool) {
        self.raw.raft.pending_request_snapshot = u64::from(is_damaged && !self.has_snapshot());
    }

    /// Reports the end of an outgoing snapshot to Raft.
    pub fn report_snapshot(&mut self, to: MemberId, status: SnapshotStatus) {
        self.raw.report_snapshot(to.get(), status);
    }

    /// Resets the log to an installed snapshot.
    pub fn install(&mut self, position: LogPosition, configuration: Configuration) {
        self.log_mut().install(position, configuration);
        // Raft applies only persisted entries, and panics if it campaigns with a state that is not persisted. Marking
        // it early is safe, because `drain` holds back all dependent messages until the write is durable.
        self.raw.raft.raft_log.persisted = position.index;
        self.report_applied();
    }

    /// Panics if the log is inconsistent.
    pub fn check(&self) {
        let log = self.log();
        assert!(log.start().index <= log.applied().index, "only applied entries are compacted");
        assert!(log.applied().index <= self.committed(), "only committed entries are applied");
        assert!(self.committed() <= self.last_index(), "committed entries are in the log");
        log.check();
    }
}

/// Persistence.
impl Node {
    /// Marks the replica as first written in `round`. It sends nothing before that round is durable.
    pub fn begins_in(&mut self, round: u64) {
        (self.undurable, self.undurable_base) = (Some(round), Some(round));
        self.created_in_round = round;
    }

    /// Marks the replica as created in `round`, without any data on disk.
    pub fn begins_blank_in(&mut self, round: u64) {
        self.created_in_round = round;
    }

    /// Adds the group's write to round `number`.
    pub fn add_write(&mut self, number: u64, write: GroupWrite, round: &mut Round) {
        self.undurable = Some(number);
        self.undurable_base = write.has_snapshot().then_some(number).or(self.undurable_base);
        round.add_write(write);
    }

    /// Marks all rounds up to `number` as durable. Returns `false` for a round of this replica's predecessor.
    pub fn persisted(&mut self, number: u64, last_entry: Option<LogPosition>) -> bool {
        if number < self.created_in_round {
            return false;
        }
        self.undurable.take_if(|round| *round <= number);
        self.undurable_base.take_if(|round| *round <= number);
        if let Some(LogPosition { index, term }) = last_entry {
            self.raw.raft.on_persist_entries(index, term);
        }
        true
    }

    /// Whether an earlier round has writes of this group that are not durable.
    pub fn has_undurable_round(&self) -> bool {
        self.undurable.is_some()
    }

    /// Whether a round that is not durable has created this replica, or has a part of a snapshot.
    pub fn has_undurable_base(&self) -> bool {
        self.undurable_base.is_some()
    }

    /// Returns whether the whole log is durable, including entries that no round has taken yet.
    pub fn is_durable(&self) -> bool {
        let log = &self.raw.raft.raft_log;
        self.undurable.is_none() && log.unstable_entries().is_empty() && log.unstable_snapshot().is_none()
    }

    /// Whether this leader could win its term a second time after a crash, and then write other entries. A single voter wins before
    /// its vote is durable, so its learners must get no entry until then.
    pub fn may_forget_term(&self) -> bool {
        let log = &self.raw.raft.raft_log;
        !self.holds_own_term() && self.voters().count() == 1 && !log.match_term(log.persisted, self.term())
    }

    /// Returns the term and the vote, which must outlast the replica.
    pub fn tombstone(&self) -> Tombstone {
        let HardState { term, vote, .. } = self.raw.raft.hard_state();
        Tombstone { term, vote }
    }
}
