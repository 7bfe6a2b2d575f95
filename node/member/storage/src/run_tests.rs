//! The costs of sorted runs with the limits of a member, and their behaviour on a full disk.

use std::ops::ControlFlow;
use std::sync::Arc;

use annulus_core::flow::{CheckpointSpace, FollowUp};
use annulus_core::lane::DiskState;
use annulus_core::map::level::{RUNS_LEVEL, SUPPORTED};
use annulus_core::state::State;
use bytes::Bytes;

use super::memory_disk::MemoryDisk;
use super::tests::{all, checkpoint, open, rest, table};
use super::*;

const FILE: &str = "lane-0/state.redb";
const KEYS: usize = 100_000;
const VALUE_BYTES: usize = 256;
/// Just enough for a run.
const CHANGES: usize = 1100;

/// A lane with one large table.
struct Large {
    disk: Arc<MemoryDisk>,
    lane: OpenedLane,
    changed: usize,
}

fn key(number: usize) -> Bytes {
    format!("users/{number:06}/name").into()
}

/// Returns each number below [`KEYS`] once, in no order.
fn scattered(at: usize) -> usize {
    at * 7919 % KEYS
}

impl Large {
    fn new(level: u16) -> Self {
        let disk = Arc::new(MemoryDisk::default());
        let volume: Arc<dyn Disk> = Arc::new(Volume::open(Arc::clone(&disk) as Arc<dyn Disk>));
        let options = Options { cache_bytes: 1 << 20, wal_step_bytes: 1024, ..Options::default() };
        let mut lane = open_lane(&volume, 0, None, &options).unwrap();
        lane.state.set_format_level(level);
        let value = Bytes::from(vec![1; VALUE_BYTES]);
        for part in [0..KEYS / 2, KEYS / 2..KEYS] {
            part.for_each(|number| lane.state.put(table(1), key(number), value.clone()));
            checkpoint(&mut lane);
        }
        assert_eq!(lane.state.statistics().runs, 0, "ascending keys need no run");
        Self { disk, lane, changed: 0 }
    }

    /// Writes a checkpoint of scattered puts or deletions, and returns its size.
    fn change(&mut self, value_bytes: Option<usize>) -> u64 {
        for key in (self.changed..self.changed + CHANGES).map(scattered).map(key) {
            match value_bytes {
                Some(bytes) => self.lane.state.put(table(1), key, vec![2; bytes].into()),
                None => self.lane.state.delete(table(1), key),
            }
        }
        self.changed += CHANGES;
        let before = self.statistics().written_bytes;
        checkpoint(&mut self.lane);
        self.statistics().written_bytes - before
    }

    fn statistics(&self) -> Statistics {
        self.lane.state.statistics()
    }

    fn restart(&mut self) {
        self.disk = self.disk.after_kill();
        self.lane = open(&self.disk, None).unwrap();
    }

    /// Leaves only the reserve.
    fn fill_disk(&mut self, space: &LaneSpace) {
        self.lane.checkpointer.release(store_file::Release::ALL).unwrap();
        // The first size creates the reserve.
        for free_bytes in [8 << 20, 0] {
            let size = self.disk.used() + free_bytes;
            self.disk.settings().size = Some(size);
            space.volume().tend();
        }
    }

    fn take_reads(&self) -> usize {
        std::mem::take(&mut self.disk.settings().reads)
    }

    fn has_key_in(&self, from: &[u8], to: &[u8]) -> bool {
        let mut found = false;
        let visit = &mut |_: &[u8], _: &[u8]| {
            found = true;
            ControlFlow::Break(())
        };
        self.lane.state.range(table(1), from, Some(to), visit).unwrap();
        found
    }
}

#[test]
fn runs_halve_the_writes_of_scattered_puts_and_need_their_format_level() {
    let mut older = Large::new(RUNS_LEVEL - 1);
    let direct = older.change(Some(VALUE_BYTES));
    assert!(older.statistics().runs == 0 && !older.lane.checkpointer.metadata.used.runs);
    let mut large = Large::new(RUNS_LEVEL);
    let idle = large.disk.stored(FILE);
    let sizes = Vec::from_iter((0..70).map(|_| large.change(Some(VALUE_BYTES))));
    assert!(sizes[30..].iter().sum::<u64>() / 40 < direct / 2, "{direct} bytes without runs, and {sizes:?}");
    assert!(sizes.iter().all(|bytes| *bytes < 3 * direct / 2), "{direct} bytes without runs, and {sizes:?}");
    rest(&mut large.lane);
    assert!(large.statistics().runs == 0 && large.disk.stored(FILE) < idle + idle / 10);
    assert_eq!(all(&large.lane.state, table(1)).iter().filter(|(_, value)| value[0] == 2).count(), large.changed);
}

#[test]
fn a_restart_reads_no_run_and_filters_save_the_reads_of_gets_and_listings() {
    let mut large = Large::new(SUPPORTED);
    large.restart();
    let without_runs = large.take_reads();
    (0..14).for_each(|_| _ = large.change(Some(VALUE_BYTES)));
    large.restart();
    assert!(large.statistics().runs >= 4 && large.take_reads() <= without_runs + 4);
    assert_eq!(large.lane.checkpointer.space().first_follow_up(&large.lane.state), FollowUp::Useful);
    let numbers = (0..2000).map(|at| at * 48_271 % KEYS);
    assert!(numbers.clone().all(|number| large.lane.state.get(table(1), &key(number)).unwrap().is_some()));
    let of_gets = large.take_reads();
    let has_user =
        |number| large.has_key_in(format!("users/{number:06}/").as_bytes(), format!("users/{number:06}0").as_bytes());
    assert!(numbers.clone().all(has_user));
    let of_listings = large.take_reads();
    assert!(of_gets < 2300 && of_listings < 2700, "{of_gets} and {of_listings} reads");
}

#[test]
fn reads_slow_the_insertions_of_a_lane_without_writes() {
    let mut large = Large::new(SUPPORTED);
    (0..14).for_each(|_| _ = large.change(Some(VALUE_BYTES)));
    let mut insert_after = |reads: usize| {
        (0..reads).for_each(|_| assert!(large.has_key_in(b"", &key(1))));
        let before = large.statistics().run_records;
        checkpoint(&mut large.lane);
        before - large.statistics().run_records
    };
    let (busy, idle) = (insert_after(15_000), insert_after(1000));
    assert!(busy > 0 && idle > 4 * busy, "{busy} and {idle} records");
}

#[test]
fn large_values_and_the_changes_that_replace_them_go_to_the_table() {
    let mut large = Large::new(SUPPORTED);
    for value_bytes in [Some(5000), None, Some(5000), Some(10)] {
        large.changed = 0;
        large.change(value_bytes);
        assert_eq!(large.statistics().runs, 0);
    }
    large.change(Some(10));
    assert_eq!(large.statistics().runs, 1);
}

#[test]
fn a_checkpoint_removes_the_tombstones_that_a_scan_had_to_skip() {
    let mut large = Large::new(SUPPORTED);
    // Each leaf loses its keys one at a time, like a queue of deadlines that are renewed.
    for round in 0..13 {
        (round..3000).step_by(13).for_each(|number| large.lane.state.delete(table(1), key(number)));
        (0..CHANGES).for_each(|at| large.lane.state.put(table(1), key(3000 + at * 80), Bytes::new()));
        checkpoint(&mut large.lane);
    }
    let scan = |large: &mut Large| {
        large.restart();
        large.take_reads();
        assert!(!large.has_key_in(b"", &key(3000)));
        large.take_reads()
    };
    let before = scan(&mut large);
    (0..CHANGES).for_each(|at| large.lane.state.put(table(1), key(3000 + at * 80), Bytes::new()));
    checkpoint(&mut large.lane);
    let after = scan(&mut large);
    assert!(before > 200 && after < before / 3, "{before} and {after} reads");
}

#[test]
fn a_disk_that_fills_up_while_it_has_runs_accepts_deletions_and_gets_its_space_back() {
    let mut large = Large::new(SUPPORTED);
    (0..14).for_each(|round| _ = large.change((round % 2 == 0).then_some(VALUE_BYTES)));
    let (mut space, full) = (large.lane.checkpointer.space(), large.disk.stored(FILE));
    large.fill_disk(&space);
    assert!(space.volume().state() == DiskState::Full && large.statistics().runs >= 4);
    for number in 0..KEYS / 2 {
        large.lane.state.delete(table(1), key(number));
        if space.overlay_bytes(&large.lane.state, 1 << 20) >= 1 << 20 {
            assert!(space.has_space(&large.lane.state, 0), "after {number} deletions");
            checkpoint(&mut large.lane);
            space.volume().tend();
        }
    }
    let expected = all(&large.lane.state, table(1));
    rest(&mut large.lane);
    space.volume().tend();
    assert_eq!((space.plan(&large.lane.state).0, large.statistics().runs), (DiskState::Enough, 0));
    assert!(large.disk.stored(FILE) < full / 2 && all(&large.lane.state, table(1)) == expected);
}

#[test]
fn the_tombstones_of_leaves_with_few_records_are_removed_too() {
    let mut large = Large::new(SUPPORTED);
    (KEYS..KEYS + 1024).for_each(|number| large.lane.state.put(table(1), key(number), vec![1; 1500].into()));
    checkpoint(&mut large.lane);
    (KEYS..KEYS + 1024).for_each(|number| large.lane.state.delete(table(1), key(number)));
    large.change(Some(VALUE_BYTES));
    let before = large.statistics().run_records;
    assert!(before > 2000 && !large.has_key_in(&key(KEYS), b"v"));
    large.change(Some(VALUE_BYTES));
    assert!(large.statistics().run_records < before + 400);
}

#[test]
fn a_disk_with_only_its_reserve_continues_to_insert_tombstones() {
    let mut large = Large::new(SUPPORTED);
    large.change(None);
    let (space, before) = (large.lane.checkpointer.space(), large.statistics().run_records);
    large.disk.write("other", vec![0; 64 << 20]);
    large.fill_disk(&space);
    checkpoint(&mut large.lane);
    assert!(large.statistics().run_records < before);
}

#[test]
fn filters_that_do_not_fit_into_the_cache_stay_on_the_disk() {
    let mut large = Large::new(SUPPORTED);
    large.change(Some(VALUE_BYTES));
    let deep = |at| Bytes::from([&key(scattered(at))[..], b"/a/b/c/d/e"].concat());
    (0..CHANGES).for_each(|at| large.lane.state.put(table(1), deep(at), Bytes::new()));
    checkpoint(&mut large.lane);
    large.restart();
    let cache = &large.lane.checkpointer.store.cache;
    let _others = cache.reserve(cache.max_reserved_bytes() - 5 * CHANGES);
    assert!((0..CHANGES).all(|at| large.lane.state.get(table(1), &deep(at)).unwrap().is_some()));
    assert!(large.statistics().runs == 2 && cache.can_reserve(0));
}
