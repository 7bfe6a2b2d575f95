//! Counts the reads of attempts, fetches and checkpoints in a lane that is larger than its cache.

use std::ops::ControlFlow;
use std::sync::{Arc, Barrier, mpsc};
use std::time::Duration;

use annulus_core::fetch::{Attempts, Fetch, Need};
use annulus_core::map::level::SUPPORTED;
use annulus_core::state::{Error as StateError, State};
use bytes::Bytes;

use super::commit::OldPages;
use super::memory_disk::MemoryDisk;
use super::read_pool::{Batch, Job};
use super::tests::{all, checkpoint, table};
use super::*;

const KEYS: usize = 30_000;
const OPTIONS: Options =
    Options { cache_bytes: 512 << 10, wal_step_bytes: 1024, wal_spares: 0, runs: RunLimits::DEFAULT };

struct Cold {
    disk: Arc<MemoryDisk>,
    lane: OpenedLane,
}

fn key(number: usize) -> Bytes {
    format!("key-{number:06}").into()
}

/// Returns keys in different leaves, in no order.
fn scattered(count: usize) -> impl Iterator<Item = Bytes> {
    (0..count).map(|number| key(number * 7919 % 1500 * 20))
}

impl Cold {
    fn new(keys: usize, value_bytes: usize) -> Self {
        let open = |disk: &Arc<MemoryDisk>| open_lane(&(Arc::clone(disk) as Arc<dyn Disk>), 0, None, &OPTIONS).unwrap();
        let disk = Arc::new(MemoryDisk::default());
        let mut lane = open(&disk);
        lane.state.set_format_level(SUPPORTED);
        (0..keys).for_each(|number| lane.state.put(table(1), key(number), vec![1; value_bytes].into()));
        checkpoint(&mut lane);
        let disk = disk.after_kill();
        Self { lane: open(&disk), disk }
    }

    fn take_reads(&self) -> usize {
        std::mem::take(&mut self.disk.settings().reads)
    }

    fn run_pool(&self) {
        while self.lane.state.read_pool().waiting() > 0 {
            self.lane.state.read_pool().run_job(0);
        }
    }

    /// Starts the fetch for these keys.
    fn fetch(&self, keys: impl IntoIterator<Item = Bytes>, need: Need) -> Arc<dyn Fetch> {
        self.lane.state.begin_attempt(None);
        keys.into_iter().for_each(|key| self.lane.state.read_ahead(table(1), &key));
        self.lane.state.end_attempt().inspect(|fetch| Arc::clone(fetch).start(need)).expect("a page is missing")
    }

    /// Returns the result of a read, and the number of its attempts. No attempt may read from the disk.
    fn read<T>(&self, read: impl Fn(&LaneState) -> std::result::Result<T, StateError>) -> (T, usize) {
        let (state, mut fetch) = (&self.lane.state, None);
        for attempts in 1..1000 {
            let reads = self.disk.settings().reads;
            state.begin_attempt(fetch);
            let result = read(state);
            fetch = state.end_attempt();
            assert_eq!(self.disk.settings().reads, reads);
            match result {
                Ok(result) => return (result, attempts),
                Err(_) => fetch.clone().expect("a page is missing").start(Need::Request),
            }
            self.run_pool();
        }
        panic!("the attempts get no further");
    }

    fn get(&self, key: &[u8]) -> usize {
        let (value, attempts) = self.read(|state| state.get(table(1), key));
        assert!(value.is_some());
        attempts
    }

    fn count(&self, limit: usize) -> (usize, usize) {
        self.read(|state| {
            let mut count = 0;
            let visit = &mut |_: &[u8], _: &[u8]| {
                count += 1;
                if count < limit { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
            };
            state.range(table(1), b"", None, visit).map(|()| count)
        })
    }
}

#[test]
fn reads_through_runs_never_wait_and_need_few_attempts() {
    let mut cold = Cold::new(KEYS, 256);
    cold.lane.state.set_format_level(SUPPORTED);
    for round in 0..4 {
        (round..KEYS).step_by(20).for_each(|number| cold.lane.state.put(table(1), key(number), vec![2; 256].into()));
        checkpoint(&mut cold.lane);
    }
    cold.disk = cold.disk.after_kill();
    cold.lane = open_lane(&(Arc::clone(&cold.disk) as Arc<dyn Disk>), 0, None, &OPTIONS).unwrap();
    assert_eq!(cold.lane.state.statistics().runs, 4);
    let attempts = [cold.get(&key(9000)), cold.get(&key(20_001)), cold.count(10).1, cold.count(1000).1];
    assert!(attempts.iter().zip([4, 2, 3, 12]).all(|(found, most)| *found <= most), "{attempts:?}");
    assert_eq!(cold.count(usize::MAX).0, KEYS);
}

#[test]
fn after_a_scan_a_get_needs_one_read_and_a_busy_key_needs_none() {
    let cold = Cold::new(KEYS, 256);
    assert_eq!([cold.get(&key(7)), cold.get(&key(7))], [2, 1]);
    assert_eq!(cold.count(usize::MAX).0, KEYS);
    cold.take_reads();
    assert_eq!(cold.get(&key(7)), 1);
    assert!(scattered(1000).all(|key| cold.get(&key) <= 2));
    assert!((950..=1000).contains(&cold.take_reads()));
}

#[test]
fn a_key_that_becomes_busy_enters_a_cache_that_is_full_of_reused_pages() {
    let (cold, mut others) = (Cold::new(KEYS, 256), scattered(1400).skip(1));
    for other in others.by_ref().take(300) {
        cold.get(&other);
        assert_eq!(cold.get(&other), 1);
    }
    // The queue of new leaves has 16 pages.
    let get_after_others = |_| {
        assert!(others.by_ref().take(30).all(|other| cold.get(&other) <= 2));
        cold.get(&key(0))
    };
    let attempts: Vec<_> = (0..20).map(get_after_others).collect();
    assert_eq!(attempts[5..], [1; 15]);
}

#[test]
fn the_page_below_a_new_record_can_be_fetched_before_its_deletion() {
    let (mut cold, new) = (Cold::new(KEYS, 256), Bytes::from("key-000007-new"));
    cold.lane.state.insert(table(1), new.clone(), Bytes::new());
    cold.read(|state| state.read_as_deleted(table(1), &new));
    cold.lane.state.delete(table(1), new.clone());
    assert_eq!(cold.read(|state| state.get(table(1), &new)), (None, 1));
}

#[test]
fn a_range_fetches_more_pages_with_each_attempt() {
    for (keys, value_bytes) in [(4000, 256), (300, 4000)] {
        let cold = Cold::new(keys, value_bytes);
        cold.take_reads();
        cold.count(1);
        assert!(cold.take_reads() <= 6, "a short range reads nothing ahead");
        let (count, attempts) = cold.count(usize::MAX);
        assert!(count == keys && attempts <= 12, "{count} keys in {attempts} attempts");
    }
}

#[test]
fn the_pieces_of_a_value_are_fetched_together_although_the_cache_is_smaller() {
    assert!(Cold::new(2, 1 << 20).get(&key(1)) <= 3);
}

#[test]
fn a_late_attempt_sees_the_writes_and_checkpoints_since_its_fetch() {
    let mut cold = Cold::new(1000, 256);
    let fetch = cold.fetch([key(5)], Need::Request);
    cold.run_pool();
    // Later checkpoints reuse the offsets of the fetched pages.
    for round in 0..8 {
        cold.lane.state.put(table(1), key(5), key(round));
        checkpoint(&mut cold.lane);
        cold.lane.state.begin_attempt(Some(Arc::clone(&fetch)));
        cold.lane.state.allow_waiting();
        assert_eq!(cold.lane.state.get(table(1), &key(5)), Ok(Some(key(round))));
        cold.lane.state.end_attempt();
    }
}

#[test]
fn beyond_the_limit_only_small_fetches_and_one_large_fetch_of_each_kind_continue() {
    let cold = Cold::new(KEYS, 256);
    cold.count(usize::MAX);
    cold.lane.state.read_pool().limit(64 << 10);
    let large = |number: usize| scattered(1000).skip(100 * number).take(100);
    let mut fetches = Vec::from_iter((0..3).map(|number| cold.fetch(large(number), Need::Request)));
    cold.run_pool();
    cold.take_reads();
    let others = [
        cold.fetch(large(4).take(1), Need::Request),
        cold.fetch(large(5), Need::LaterEntry),
        cold.fetch(large(6), Need::Entry),
    ];
    cold.run_pool();
    assert!(others.iter().all(|fetch| fetch.is_done()));
    assert!((101..=110).contains(&cold.take_reads()), "a later entry gets only the pages that have room");
    for left in [2, 1, 0] {
        fetches.retain(|fetch| !fetch.is_done());
        assert_eq!(fetches.len(), left);
        cold.run_pool();
    }
}

#[test]
fn the_pages_of_a_later_entry_start_a_round_only_if_the_lane_waits_for_them() {
    for (need, waits, rounds) in [(Need::LaterEntry, false, 0), (Need::LaterEntry, true, 1), (Need::Entry, false, 1)] {
        let (cold, (wake, wakes)) = (Cold::new(1000, 256), mpsc::sync_channel(2));
        cold.lane.state.read_pool().on_done(Box::new(move |need| wake.send(need).unwrap()));
        let fetch = cold.fetch([key(5)], need);
        assert!(!waits || fetch.request_round());
        cold.run_pool();
        assert_eq!((fetch.request_round(), wakes.try_iter().count()), (false, rounds));
    }
}

#[test]
fn a_dropped_fetch_reads_nothing() {
    let cold = Cold::new(1000, 256);
    cold.take_reads();
    drop(cold.fetch([key(5)], Need::Request));
    cold.run_pool();
    assert_eq!(cold.take_reads(), 0);
}

#[test]
fn a_fetch_reports_a_bad_sector_as_damage() {
    let cold = Cold::new(1000, 256);
    cold.disk.settings().failing_reads = 2;
    let fetch = cold.fetch([key(5)], Need::Request);
    cold.run_pool();
    assert!(fetch.is_done() && cold.lane.state.damage(table(1)).is_some());
}

#[test]
fn a_checkpoint_with_threads_reads_pages_that_are_near_each_other_together() {
    let mut cold = Cold::new(KEYS, 256);
    let pool = Arc::clone(cold.lane.state.read_pool());
    std::thread::scope(|scope| {
        (0..4).for_each(|_| drop(scope.spawn(|| pool.serve(|| {}))));
        scattered(1500).for_each(|key| cold.lane.state.put(table(1), key, vec![2; 256].into()));
        let expected = all(&cold.lane.state, table(1));
        cold.take_reads();
        checkpoint(&mut cold.lane);
        let reads = cold.take_reads();
        assert!(reads <= 600, "{reads} reads");
        assert!(cold.lane.state.checkpoint_progress() > annulus_core::flow::FULL_PROGRESS / 10 * 9);
        assert!(all(&cold.lane.state, table(1)) == expected);
        drop(cold);
    });
}

#[test]
fn a_failed_read_of_several_pages_is_no_damage_and_is_not_repeated() {
    let cold = Cold::new(1000, 256);
    let batch = Batch::new(cold.lane.state.read_pool());
    cold.disk.settings().failing_reads = 1;
    cold.lane.checkpointer.store.job_of(vec![(4096, 4096), (16384, 4096)])(&batch);
    cold.lane.state.begin_attempt(Some(batch));
    assert!(cold.lane.state.get(table(1), &key(5)).unwrap().is_some());
    assert!(cold.lane.state.end_attempt().is_none() && cold.lane.state.damage(table(1)).is_none());
}

#[test]
fn after_a_failed_read_a_checkpoint_leaves_the_pages_of_that_step_to_redb() {
    let cold = Cold::new(1000, 256);
    cold.get(&key(0));
    let (keys, Checkpointer { store, tables, .. }) = (Vec::from_iter((100..150).map(key)), &cold.lane.checkpointer);
    cold.disk.settings().failing_reads = 1;
    OldPages::new(tables.get(table(1)).map(|stored| &stored.tree), keys.iter().map(|key| &key[..])).before(&key(100));
    assert_eq!((cold.disk.settings().failing_reads, store.pool.blocking_reads()), (0, 0));
}

#[test]
fn jobs_that_arrive_together_run_at_the_same_time() {
    let serve = |pool: Arc<ReadPool>| std::thread::spawn(move || pool.serve(|| {}));
    for _ in 0..100 {
        // Each round has a new pool, because a slow job would lower the number of reads.
        let pool = Arc::new(ReadPool::default());
        (0..pool.threads()).for_each(|_| drop(serve(Arc::clone(&pool))));
        let (all_run, (sender, ended)) = (Arc::new(Barrier::new(pool.threads())), mpsc::sync_channel(pool.threads()));
        let start = |_| {
            let (batch, all_run, sender) = (Batch::new(&pool), Arc::clone(&all_run), sender.clone());
            batch.add_jobs(std::iter::once::<Job>(Box::new(move |_| sender.send(all_run.wait()).unwrap())));
            batch
        };
        let batches: Vec<_> = (0..pool.threads()).map(start).collect();
        batches.iter().for_each(Batch::offer);
        assert!(batches.iter().all(|_| ended.recv_timeout(Duration::from_secs(30)).is_ok()));
        pool.close();
    }
}

#[test]
fn the_deletion_of_a_table_reads_adjacent_pages_together() {
    let mut cold = Cold::new(KEYS, 256);
    cold.lane.state.clear(table(1));
    cold.take_reads();
    checkpoint(&mut cold.lane);
    assert!(cold.take_reads() < KEYS / 50);
}

#[test]
fn a_checkpoint_that_is_not_urgent_leaves_the_pool_to_requests() {
    for (has_request, is_urgent, uses_pool) in [(true, false, false), (true, true, true), (false, false, true)] {
        let mut cold = Cold::new(1000, 256);
        if has_request {
            cold.get(&key(5));
        }
        cold.lane.state.read_pool().pace_checkpoint(is_urgent);
        cold.lane.state.put(table(1), key(900), key(0));
        checkpoint(&mut cold.lane);
        assert_eq!(cold.lane.state.read_pool().waiting() > 0, uses_pool);
    }
}

#[test]
fn only_a_checkpoint_that_is_not_urgent_pauses_after_a_read() {
    const READ_TIME: Duration = Duration::from_millis(4);
    for is_urgent in [false, true] {
        let (cold, (pause, pauses)) = (Cold::new(1000, 256), mpsc::sync_channel(2));
        let pool = cold.lane.state.read_pool();
        pool.pause_with(Box::new(move |time| pause.send(time).unwrap()));
        cold.get(&key(5));
        pool.pace_checkpoint(is_urgent);
        let (batch, (_sender, never)) = (Batch::new(pool), mpsc::sync_channel::<()>(0));
        batch.add_jobs(std::iter::once::<Job>(Box::new(move |_| assert!(never.recv_timeout(READ_TIME).is_err()))));
        batch.finish();
        assert_eq!(pauses.try_recv().ok().map(|time| time >= 3 * READ_TIME), (!is_urgent).then_some(true));
    }
}

#[test]
fn the_file_learns_of_lookups_that_need_no_read() {
    let cold = Cold::new(10, 10);
    cold.lane.state.get(table(1), &key(1)).unwrap();
    cold.take_reads();
    (0..5000).for_each(|_| assert!(cold.lane.state.get(table(1), &key(1)).unwrap().is_some()));
    assert_eq!(cold.take_reads(), 0);
    assert!((4000..=5001).contains(&cold.disk.settings().lookups));
}
