//! Runs the flow control of a store with one member. Its WAL and its checkpoints make progress only on request.

use std::time::Duration;

use annulus_types::id::RequestId;
use raft::eraftpb::{Entry, Message, MessageType};

use super::*;
use crate::lane::{Client, LogBudget, Pressure, Request, Writes};
use crate::membership::tests::{id, map};
use crate::message::Body;
use crate::partition::{Change, Condition, Consistency, Key, Write};
use crate::replica::Settings;
use crate::state::{MemoryState, State, TableId};

const PROPOSED: usize = 3000;
const LIMITS: Limits = Limits::new(40_000, Duration::from_secs(60));
/// With at most this space, the disk is nearly full.
const LOW_SPACE: usize = 30_000;

/// Space for an overlay and entries of this size. A running checkpoint is half done.
struct Space(usize);

impl CheckpointSpace for Space {
    type State = MemoryState;

    fn plan(&mut self, _: &MemoryState) -> (DiskState, u64) {
        (if self.0 <= LOW_SPACE { DiskState::Low } else { DiskState::Enough }, u64::MAX)
    }

    fn total_bytes(&self) -> Option<u64> {
        None
    }

    fn overlay_bytes(&self, state: &MemoryState, _: usize) -> usize {
        state.overlay_bytes()
    }

    fn progress(&self, _: &MemoryState) -> u32 {
        FULL_PROGRESS / 2
    }

    fn has_space(&mut self, state: &MemoryState, base_bytes: usize) -> bool {
        state.overlay_bytes() + base_bytes <= self.0
    }
}

fn grow(state: &mut MemoryState, bytes: usize) {
    state.put(TableId::log_of(GroupId(9)), "".into(), vec![0; bytes].into());
}

fn overlay(bytes: usize) -> MemoryState {
    let mut state = MemoryState::default();
    grow(&mut state, bytes);
    state
}

fn checkpoints() -> Checkpoints<Space> {
    Checkpoints::new(Space(50_000), LIMITS, 100_000, Instant(0))
}

fn put(bytes: usize) -> Change {
    Change::Put { value: vec![0; bytes].into(), ttl_ms: None }
}

fn get(consistency: Consistency, deadline: Instant, reply_to: u64) -> Incoming<u64> {
    let operation = Operation::Get { key: Key::new("key".into()).unwrap(), consistency };
    Incoming { group: GroupId(1), client: Client::STORE, operation, deadline, reply_to }
}

struct Store {
    lane: Lane<MemoryState>,
    flow: FlowControl<Space, u64>,
    now: Instant,
    unsynced: Vec<Writes>,
    /// The numbers of the inputs that no longer wait.
    admitted: Vec<u64>,
    rejected: Vec<(u64, Refusal)>,
}

impl Store {
    fn new() -> Self {
        let (now, log_budget, election_timeout) = (Instant(1), LogBudget::default(), Duration::from_secs(1));
        let settings =
            Settings { member: id(1), seed: 1, election_timeout, max_uncommitted_bytes: 1 << 20, log_budget };
        let mut lane = Lane::recover(settings, MemoryState::default(), [], now).unwrap();
        let flow = FlowControl::new(&mut lane, Space(usize::MAX), Budgets::new(PROPOSED, 0, log_budget), LIMITS, now);
        lane.bootstrap(&Arc::new(map(1, 1, &[1])), |_| true, now).unwrap();
        let mut store = Self { lane, flow, now, unsynced: Vec::new(), admitted: Vec::new(), rejected: Vec::new() };
        for _ in 0..30 {
            store.now = store.now + election_timeout / 10;
            store.lane.step(store.now, Input::Tick).unwrap();
            store.sync();
        }
        assert!(store.lane.replicas().all(|replica| replica.leads()));
        store
    }

    fn round(&mut self, input: impl FnOnce(&mut Self) -> Option<Admission<u64>>) {
        self.flow.begin_inputs(self.now, &mut self.lane);
        while let Some(admission) = self.flow.release(&self.lane) {
            self.execute(admission);
        }
        for admission in self.flow.take_expired(self.now).into_iter().chain(input(self)) {
            self.execute(admission);
        }
        self.unsynced.extend(self.flow.take_output(self.now, &|| self.now, &mut self.lane).unwrap().writes);
        self.flow.end_round(self.now, &mut self.lane);
        self.flow.check(&self.lane, 0);
        if self.flow.needs_round(&self.lane) {
            self.idle_round();
        }
    }

    fn idle_round(&mut self) {
        self.round(|_| None);
    }

    fn execute(&mut self, admission: Admission<u64>) {
        match admission {
            Admission::Request(Incoming { group, client, operation, deadline, reply_to }) => {
                self.admitted.push(reply_to);
                let request = Request { id: RequestId(reply_to), group, client, deadline, operation };
                self.lane.step(self.now, Input::Request(request)).unwrap();
            }
            Admission::Message { from, .. } => self.admitted.push(from.get()),
            Admission::Rejected(number, refusal) => self.rejected.push((number, refusal)),
        }
    }

    fn sync(&mut self) {
        for writes in std::mem::take(&mut self.unsynced) {
            self.flow.persisted(self.now, &mut self.lane, writes.into_durable()).unwrap();
        }
        self.idle_round();
    }

    fn write(&mut self, number: u64, group: GroupId, change: Change) {
        let (key, condition) = (Key::new("key".into()).unwrap(), Condition::Always);
        let operation =
            Operation::Write(Write { key, condition, change, idempotency_key: None, age_ms: 0, fence: None });
        assert!(self.flow.queued().add_request(&operation));
        let request = Incoming {
            group,
            client: Client::STORE,
            operation,
            deadline: self.now + Duration::from_secs(1),
            reply_to: number,
        };
        self.round(|store| store.flow.admit_request(store.now, &store.lane, request));
    }

    fn receive(&mut self, number: u64, kind: MessageType, bytes: usize) {
        let mut message = Message::default();
        message.set_msg_type(kind);
        message.entries.push(Entry { data: vec![0; bytes].into(), ..Entry::default() });
        let message = PeerMessage { group: GroupId(3), body: Body::Raft { message, stamp: 0 } };
        assert!(self.flow.queued().add_message(&message));
        self.round(|store| store.flow.admit_message(id(number), message));
    }
}

#[test]
fn writes_wait_for_earlier_ones_except_small_writes_of_other_groups() {
    let mut store = Store::new();
    store.write(1, GroupId(1), put(PROPOSED));
    store.write(2, GroupId(1), put(10));
    store.write(3, GroupId(2), put(PROPOSED / 2));
    store.write(4, GroupId(2), put(10));
    assert_eq!(store.admitted, [1, 4]);
    store.sync();
    assert_eq!(store.admitted, [1, 4, 2, 3]);
}

#[test]
fn a_write_is_rejected_after_half_of_its_timeout() {
    let mut store = Store::new();
    store.write(1, GroupId(1), put(PROPOSED));
    store.write(2, GroupId(1), put(PROPOSED));
    for rejected in [vec![], vec![(2, Refusal::Busy)]] {
        store.now = store.now + Duration::from_millis(250);
        store.idle_round();
        assert_eq!(store.rejected, rejected);
    }
}

#[test]
fn a_read_is_not_executed_after_its_sender_has_stopped_waiting() {
    let mut store = Store::new();
    for (number, deadline) in [(1, Instant(0)), (2, store.now)] {
        store
            .round(|store| store.flow.admit_request(store.now, &store.lane, get(Consistency::Stale, deadline, number)));
    }
    assert_eq!((store.rejected, store.admitted), (vec![(1, Refusal::TimedOut)], vec![2]));
}

#[test]
fn slow_reads_that_are_confirmed_together_take_several_rounds() {
    let mut store = Store::new();
    for number in 0..5 {
        store.execute(Admission::Request(get(Consistency::Quorum, store.now + Duration::from_secs(1), number)));
    }
    let time = std::cell::Cell::new(store.now);
    let stopwatch = || time.replace(time.get() + Duration::from_millis(3));
    let rounds = [(); 3].map(|()| {
        let output = store.flow.take_output(store.now, &stopwatch, &mut store.lane).unwrap();
        (output.replies.len(), store.flow.needs_round(&store.lane))
    });
    assert_eq!(rounds, [(2, true), (2, true), (1, false)]);
}

#[test]
fn appends_wait_for_a_sync_in_order_and_heartbeats_pass() {
    let mut store = Store::new();
    store.write(1, GroupId(1), put(PROPOSED));
    store.receive(2, MessageType::MsgAppend, PROPOSED);
    store.receive(3, MessageType::MsgAppend, 0);
    store.receive(4, MessageType::MsgHeartbeat, 0);
    assert_eq!(store.admitted, [1, 4]);
    store.sync();
    assert_eq!(store.admitted, [1, 4, 2, 3]);
}

#[test]
fn inputs_wait_for_room_in_the_overlay() {
    let mut store = Store::new();
    grow(store.lane.state_mut(), LIMITS.overlay_bytes);
    store.idle_round();
    store.write(1, GroupId(1), put(10));
    store.receive(2, MessageType::MsgAppend, 10);
    grow(store.lane.state_mut(), LIMITS.overlay_bytes);
    store.receive(3, MessageType::MsgAppend, 10);
    assert_eq!(store.admitted, [2]);
    assert!(store.flow.begin_checkpoint(store.now, &mut store.lane).is_some());
    store.lane.state_mut().freeze();
    assert!(store.flow.needs_round(&store.lane));
    store.idle_round();
    assert_eq!(store.admitted, [2, 1, 3]);
}

#[test]
fn writes_that_are_ahead_of_a_long_checkpoint_wait_but_do_not_fail() {
    let mut store = Store::new();
    grow(store.lane.state_mut(), LIMITS.overlay_bytes);
    store.idle_round();
    assert!(store.flow.begin_checkpoint(store.now, &mut store.lane).is_some());
    store.lane.state_mut().freeze();
    let steps = [(1, 20_000, 20_000, 1), (2, 0, 5000, 1), (3, 399, 0, 1), (4, 1, 0, 3), (5, 900, 0, 4)];
    for (number, waited_ms, added_bytes, admitted) in steps {
        store.now = store.now + Duration::from_millis(waited_ms);
        grow(store.lane.state_mut(), added_bytes);
        store.idle_round();
        store.write(number, GroupId(1), put(10));
        assert_eq!(store.admitted.len(), admitted, "after write {number}");
    }
    store.flow.checkpointed(FollowUp::NotNeeded);
    store.idle_round();
    assert!(store.flow.is_checkpoint_due());
    assert_eq!((store.admitted, store.rejected), (vec![1, 2, 3, 4, 5], vec![]));
}

#[test]
fn a_longer_checkpoint_keeps_more_room_for_later_writes() {
    let stages = [(1, 0), (10, 0), (1, 2), (10, 2), (100, 2), (100, 4)];
    let sizes = stages.map(|(seconds, quarters)| {
        checkpoints::paced_bytes(32, Duration::from_secs(seconds), quarters * FULL_PROGRESS / 4)
    });
    assert_eq!(sizes, [22, 8, 29, 20, 18, 30]);
}

#[test]
fn a_request_whose_client_has_disconnected_does_not_reach_the_lane() {
    let Store { mut lane, mut flow, now, .. } = Store::new();
    for number in [1, 2] {
        assert!(flow.enqueue(now, get(Consistency::Stale, now + Duration::from_secs(1), number)).is_none());
    }
    flow.cancel(1);
    let mut decisions = Vec::new();
    let record = |_: &mut Lane<MemoryState>, admission| {
        decisions.push(admission);
        Ok(())
    };
    flow.serve(now, &|| now, &mut lane, record).unwrap();
    assert!(matches!(decisions[..], [Admission::Rejected(1, _), Admission::Request(Incoming { reply_to: 2, .. })]));
}

#[test]
fn no_write_waits_for_a_full_wal() {
    let mut store = Store::new();
    store.write(1, GroupId(1), put(PROPOSED));
    store.flow.set_wal_full(&mut store.lane, true);
    store.write(2, GroupId(1), put(PROPOSED));
    store.write(3, GroupId(1), Change::Delete);
    assert_eq!((store.admitted, store.rejected), (vec![1, 2], vec![(3, Refusal::DiskFull)]));
}

#[test]
fn pressure_rises_from_three_quarters_of_the_overlay_during_a_checkpoint() {
    use Pressure::{HoldSnapshots, None, RefuseEntries, RefuseWrites};
    let mut checkpoints = checkpoints();
    assert_eq!(checkpoints.pressure(&overlay(80_000)), None);
    checkpoints.update_due(Instant(0), &overlay(40_000));
    assert!(checkpoints.begin(Instant(0), &overlay(40_000), 0));
    let pressures = [29_999, 30_000, 39_999, 40_000, 79_999, 80_000].map(|bytes| checkpoints.pressure(&overlay(bytes)));
    assert_eq!(pressures, [None, HoldSnapshots, HoldSnapshots, RefuseWrites, RefuseWrites, RefuseEntries]);
}

#[test]
fn a_checkpoint_is_due_for_a_large_or_old_overlay_or_a_long_wal() {
    let is_due = |overlay_bytes, seconds, wal_bytes| {
        let mut checkpoints = checkpoints();
        checkpoints.count_round(wal_bytes);
        checkpoints.update_due(Instant(0) + Duration::from_secs(seconds), &overlay(overlay_bytes));
        checkpoints.is_due()
    };
    assert!(is_due(40_000, 0, 0) && is_due(1, 60, 0) && is_due(1, 0, 100_000));
    assert!(!is_due(39_999, 59, 99_999) && !is_due(0, 60, 100_000));
}

#[test]
fn under_load_a_larger_overlay_gets_older_unless_it_is_full() {
    let due_after_seconds = |under_load, bytes| {
        let limits = Limits { overlay_age_under_load: Duration::from_secs(under_load), ..LIMITS };
        let (mut checkpoints, state) = (Checkpoints::new(Space(50_000), limits, 100_000, Instant(0)), overlay(bytes));
        (0..1000).step_by(10).find(|seconds| {
            checkpoints.update_due(Instant(seconds * 1_000_000), &state);
            checkpoints.is_due()
        })
    };
    let sizes = [100, 2000, 4800, 10_000, 30_000, 40_000];
    assert_eq!(sizes.map(|bytes| due_after_seconds(240, bytes)), [60, 60, 120, 240, 240, 0].map(Some));
    assert_eq!(sizes.map(|bytes| due_after_seconds(10, bytes)), [60, 60, 60, 60, 60, 0].map(Some));
}

#[test]
fn on_a_nearly_full_disk_an_overlay_gets_no_older_under_load() {
    let is_due = |space| {
        let limits = Limits { overlay_age_under_load: 4 * LIMITS.overlay_age, ..LIMITS };
        let mut checkpoints = Checkpoints::new(Space(space), limits, 100_000, Instant(0));
        checkpoints.apply_backpressure(&mut Store::new().lane);
        checkpoints.update_due(Instant(0) + LIMITS.overlay_age, &overlay(20_000));
        checkpoints.is_due()
    };
    assert!(is_due(LOW_SPACE) && !is_due(LOW_SPACE + 1));
}

#[test]
fn a_checkpoint_pauses_only_under_writes_and_while_it_is_ahead() {
    let may_pause = |wal_bytes, ms, overlay_bytes| {
        let mut checkpoints = checkpoints();
        checkpoints.update_due(Instant(0), &overlay(40_000));
        assert!(checkpoints.begin(Instant(0), &overlay(40_000), 0));
        checkpoints.count_round(wal_bytes);
        checkpoints.may_pause(Instant(0) + Duration::from_millis(ms), &overlay(overlay_bytes))
    };
    assert!(may_pause(10_000, 100, 14_000) && may_pause(90_000, 1800, 0));
    assert!(!may_pause(1000, 100, 14_000) && !may_pause(10_000, 100, 15_000) && !may_pause(90_000, 1900, 0));
}

#[test]
fn a_checkpoint_waits_for_space() {
    let mut checkpoints = checkpoints();
    for (state, begins) in [(overlay(50_001), false), (overlay(50_000), true)] {
        checkpoints.update_due(Instant(0), &state);
        assert_eq!((checkpoints.begin(Instant(0), &state, 0), checkpoints.waits_for_space()), (begins, !begins));
        checkpoints.check(&state);
    }
}

#[test]
fn a_checkpoint_also_needs_space_for_the_entries_that_are_not_applied() {
    let mut store = Store::new();
    let (space, budgets) = (Space(2 * LIMITS.overlay_bytes), Budgets::new(PROPOSED, 0, LogBudget::default()));
    store.flow = FlowControl::new(&mut store.lane, space, budgets, LIMITS, store.now);
    store.write(1, GroupId(1), put(PROPOSED));
    let missing = 2 * LIMITS.overlay_bytes - PROPOSED - store.lane.state().overlay_bytes();
    grow(store.lane.state_mut(), missing);
    store.idle_round();
    assert!(store.flow.begin_checkpoint(store.now, &mut store.lane).is_none() && store.flow.checkpoint_waits());
}

#[test]
fn a_checkpoint_is_urgent_with_many_writes_or_a_full_overlay_or_after_a_long_time() {
    let mut checkpoints = checkpoints();
    checkpoints.update_due(Instant(0), &overlay(LIMITS.overlay_bytes));
    assert!(checkpoints.begin(Instant(0), &overlay(LIMITS.overlay_bytes), 0));
    let ticks = [(1, 1000, 1, false), (2, 40_000, 1, true), (3, 0, 1, false), (4, 0, 40_000, true), (30, 0, 1, true)];
    for (seconds, written_bytes, overlay_bytes, is_urgent) in ticks {
        checkpoints.count_round(written_bytes);
        let now = Instant(0) + Duration::from_secs(seconds);
        assert_eq!(checkpoints.measure_urgency(now, &overlay(overlay_bytes)), is_urgent, "after {seconds} s");
    }
}
