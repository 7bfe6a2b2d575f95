//! Listings that skip a table with its filter of prefixes.

use std::sync::Arc;

use annulus_core::state::{MemoryState, State};
use bytes::Bytes;
use proptest::prelude::*;

use super::memory_disk::MemoryDisk;
use super::tests::{Records, all, checkpoint, collect, open_with, table};
use super::*;

fn key(user: usize, field: usize) -> Bytes {
    format!("users/{user:05}/{field}").into()
}

fn list(state: &dyn State, user: usize) -> Records {
    let (from, to) = (format!("users/{user:05}/"), format!("users/{user:05}0"));
    collect(|visit| state.range(table(1), from.as_bytes(), Some(to.as_bytes()), visit))
}

fn is_skipped(lane: &OpenedLane, user: usize) -> bool {
    let (from, to) = (format!("users/{user:05}/"), format!("users/{user:05}0"));
    let stored = lane.checkpointer.tables.get(table(1)).unwrap();
    stored.prefixes.get().is_some_and(|filter| filter.rules_out(from.as_bytes()..to.as_bytes()))
}

fn open_warm(disk: &Arc<MemoryDisk>, limits: RunLimits) -> OpenedLane {
    disk.settings().is_warm = true;
    open_with(disk, None, limits).unwrap()
}

/// Returns a lane in which this number of users with even numbers have a key.
fn lane_with(users: usize) -> OpenedLane {
    let mut lane = open_warm(&Arc::default(), RunLimits::DEFAULT);
    (0..users).for_each(|at| lane.state.put(table(1), key(2 * at, 0), Bytes::new()));
    checkpoint(&mut lane);
    lane
}

#[test]
fn listings_without_keys_complete_a_filter_that_follows_the_checkpoints() {
    let mut lane = lane_with(1000);
    assert!((0..100).all(|_| list(&lane.state, 0).len() == 1) && !is_skipped(&lane, 1));
    assert!((0..32).all(|_| list(&lane.state, 1).is_empty()));
    assert!((0..2000).all(|user| is_skipped(&lane, user) == (user % 2 == 1)));
    lane.state.put(table(1), key(1, 0), Bytes::new());
    assert_eq!(list(&lane.state, 1).len(), 1);
    checkpoint(&mut lane);
    assert!(list(&lane.state, 1).len() == 1 && is_skipped(&lane, 3));
}

#[test]
fn many_puts_replace_a_filter_and_with_it_the_prefixes_of_deleted_keys() {
    let mut lane = lane_with(10);
    list(&lane.state, 1);
    lane.state.delete(table(1), key(2, 0));
    for _ in 0..3 {
        assert!(!is_skipped(&lane, 2));
        (0..400).for_each(|field| lane.state.put(table(1), key(0, field), Bytes::new()));
        checkpoint(&mut lane);
    }
    assert!((0..13).all(|_| list(&lane.state, 1).is_empty()) && is_skipped(&lane, 2));
}

#[test]
fn a_step_waits_for_no_page_and_continues_once_it_is_in_memory() {
    let disk = Arc::default();
    let mut lane = open_warm(&disk, RunLimits::DEFAULT);
    (0..1000).for_each(|at| lane.state.put(table(1), key(2 * at, 0), Bytes::new()));
    checkpoint(&mut lane);
    let disk = disk.after_kill();
    let lane = open_warm(&disk, RunLimits::DEFAULT);
    list(&lane.state, 1);
    let reads = disk.settings().reads;
    assert!((0..200).all(|_| list(&lane.state, 1).is_empty()) && !is_skipped(&lane, 1));
    assert_eq!(disk.settings().reads, reads);
    assert_eq!(all(&lane.state, table(1)).len(), 1000);
    assert!((0..100).all(|_| list(&lane.state, 1).is_empty()));
    assert!((0..2000).all(|user| is_skipped(&lane, user) == (user % 2 == 1)));
}

#[test]
fn a_filter_that_is_too_large_returns_its_memory() {
    let lane = lane_with(10_000);
    let cache = &lane.checkpointer.store.cache;
    let of_runs = cache.max_reserved_bytes() / 2 - (16 << 10);
    let _of_runs = cache.reserve(of_runs);
    assert!((0..400).all(|_| list(&lane.state, 1).is_empty()) && !is_skipped(&lane, 1));
    assert!(list(&lane.state, 19_998).len() == 1 && cache.can_reserve(cache.max_reserved_bytes() - of_runs));
}

#[derive(Debug, Clone)]
enum Step {
    Put(usize),
    Delete(usize),
    List(usize),
    Clear,
    /// Freezes the overlay, or writes it, or switches to the new checkpoint.
    Checkpoint,
    Restart,
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        20 => (0..200_usize).prop_map(Step::Put),
        20 => (0..200_usize).prop_map(Step::Delete),
        20 => (0..200_usize).prop_map(Step::List),
        30 => Just(Step::Checkpoint),
        1 => Just(Step::Clear),
        3 => Just(Step::Restart),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::with_cases(96) })]

    #[test]
    fn a_filter_hides_no_key_whenever_its_steps_run(steps in prop::collection::vec(step(), 1..120)) {
        let mut disk = Arc::new(MemoryDisk::default());
        let (mut lane, mut model) = (open_warm(&disk, RunLimits::TINY), MemoryState::default());
        let (mut frozen, mut written) = (None, None);
        let first = (0..100).map(|at| Step::Put(2 * at)).chain(vec![Step::Checkpoint; 3]);
        for step in first.chain(steps) {
            let mut states = [&mut lane.state as &mut dyn State, &mut model];
            let both = states.iter_mut();
            match step {
                Step::Put(user) => both.for_each(|state| state.put(table(1), key(user, 0), Bytes::new())),
                Step::Delete(user) => both.for_each(|state| state.delete(table(1), key(user, 0))),
                Step::Clear => both.for_each(|state| state.clear(table(1))),
                Step::List(user) => prop_assert_eq!(list(&lane.state, user), list(&model, user)),
                Step::Checkpoint => match (frozen.take(), written.take()) {
                    (Some((frozen, segment)), _) => written = Some(lane.checkpointer.write(frozen, segment).unwrap()),
                    (None, Some(written)) => drop(lane.state.checkpointed(written)),
                    (None, None) => frozen = Some((lane.state.freeze().unwrap(), lane.wal.rotate(&[]).unwrap())),
                },
                Step::Restart if lane.state.is_frozen() => {}
                Step::Restart => {
                    checkpoint(&mut lane);
                    disk = disk.after_kill();
                    lane = open_warm(&disk, RunLimits::TINY);
                }
            }
        }
        // The first round completes the filter.
        for user in (0..200).chain(0..200) {
            prop_assert_eq!(list(&lane.state, user), list(&model, user));
        }
    }
}
