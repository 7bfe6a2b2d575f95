//! The disk space that records take, and its return after deletions.

use std::sync::Arc;

use annulus_core::state::State;
use bytes::Bytes;
use redb::{ReadableDatabase, ReadableTableMetadata, TableDefinition};

use super::memory_disk::MemoryDisk;
use super::store_file::Release;
use super::tests::{all, checkpoint, key, open, rest, table};
use super::*;

const FILE: &str = "lane-0/state.redb";

fn numbered(number: usize) -> Bytes {
    format!("bench/{number:012}").into()
}

/// Puts the keys `0..count` in eight checkpoints. A last record follows them, as those of other kinds follow the values.
fn load(lane: &mut OpenedLane, count: usize, bytes: usize) {
    lane.state.put(table(1), Bytes::from_static(b"last"), Bytes::new());
    for number in 0..count {
        lane.state.put(table(1), numbered(number), vec![7; bytes].into());
        if number % (count / 8) == 0 {
            checkpoint(lane);
        }
    }
    rest(lane);
}

#[test]
fn values_of_each_size_take_less_than_half_as_much_again_and_deletions_return_it() {
    const TOTAL: usize = 16 << 20;
    for bytes in [256, 1024, 2100, 3000, 4096, 5000, 32 << 10, 70_000, 1 << 20] {
        let disk = Arc::new(MemoryDisk::default());
        let (mut lane, count) = (open(&disk, None).unwrap(), TOTAL / bytes);
        load(&mut lane, count, bytes);
        let full = disk.stored(FILE);
        assert!(full < TOTAL as u64 * 3 / 2, "values of {bytes} bytes take {full}");
        (0..count).filter(|number| number % 10 != 9).for_each(|number| lane.state.delete(table(1), numbered(number)));
        rest(&mut lane);
        let left = disk.stored(FILE);
        assert!(left < full / 3, "values of {bytes} bytes: {left} of {full} are left");
        assert_eq!(all(&open(&disk.after_kill(), None).unwrap().state, table(1)).len(), count / 10 + 1);
    }
}

#[test]
fn replaced_values_leave_no_pieces_behind() {
    let disk = Arc::new(MemoryDisk::default());
    let mut lane = open(&disk, None).unwrap();
    for (bytes, pieces) in [(200_000, 4), (6000, 2), (2500, 1), (70_000, 2), (10, 0)] {
        (0..100).for_each(|place| lane.state.put(table(1), key(place), vec![7; bytes].into()));
        checkpoint(&mut lane);
        let (name, transaction) = (table_names::table_name(table(1)), lane.checkpointer.database.begin_read().unwrap());
        let records = transaction.open_table(TableDefinition::<&[u8], &[u8]>::new(&name)).unwrap().len().unwrap();
        assert_eq!(records, 100 * (1 + pieces) + 1, "values of {bytes} bytes: heads, pieces and the next id");
    }
}

#[test]
fn steady_writes_keep_the_pages_that_they_reuse() {
    let disk = Arc::new(MemoryDisk::default());
    let mut lane = open(&disk, None).unwrap();
    for round in 0..8 {
        (0..10_000).for_each(|number| lane.state.put(table(1), numbered(number), vec![round; 256].into()));
        checkpoint(&mut lane);
    }
    let ((_, unused), busy) = (lane.checkpointer.store.usage().unwrap(), disk.stored(FILE));
    assert!(unused > 1 << 20, "only {unused} bytes are kept");
    rest(&mut lane);
    assert!(disk.stored(FILE) < busy / 2, "an idle lane needs none of them");
}

#[test]
fn deletions_return_most_of_their_space_while_writes_continue() {
    for bytes in [256, 4096, 32 << 10] {
        let disk = Arc::new(MemoryDisk::default());
        let (mut lane, count) = (open(&disk, None).unwrap(), (48 << 20) / bytes);
        load(&mut lane, count, bytes);
        let full = disk.stored(FILE);
        (0..count).filter(|number| number % 10 != 9).for_each(|number| lane.state.delete(table(1), numbered(number)));
        for round in 0..6 {
            (0..4000).for_each(|number| lane.state.put(table(2), numbered(number), vec![round; 256].into()));
            checkpoint(&mut lane);
        }
        let left = disk.stored(FILE);
        assert!(left < full / 2, "values of {bytes} bytes: {left} of {full} are left");
    }
}

#[test]
fn a_checkpoint_that_is_larger_than_the_cache_writes_each_page_once() {
    for bytes in [256, 32 << 10] {
        let mut lane = open(&Arc::new(MemoryDisk::default()), None).unwrap();
        (0..(8 << 20) / bytes).for_each(|number| lane.state.put(table(1), numbered(number), vec![7; bytes].into()));
        checkpoint(&mut lane);
        let written = lane.checkpointer.store.written_bytes();
        assert!(written < 11 << 20, "8 MiB in values of {bytes} bytes were written as {written}");
    }
}

#[test]
fn pieces_need_their_format_level() {
    let disk = Arc::new(MemoryDisk::default());
    let mut lane = open_lane(&(Arc::clone(&disk) as Arc<dyn Disk>), 0, None, &Options::default()).unwrap();
    for (level, has_pieces) in [(8, false), (9, true)] {
        lane.state.set_format_level(level);
        lane.state.put(table(1), key(level as u8), vec![7; 5000].into());
        checkpoint(&mut lane);
        assert_eq!(lane.checkpointer.metadata.used.pieces, has_pieces);
    }
    assert!(all(&lane.state, table(1)).iter().map(|(_, value)| value).eq(&[[7; 5000]; 2]));
}

#[test]
fn deleted_records_return_their_space() {
    let disk = Arc::new(MemoryDisk::default());
    let mut lane = open(&disk, None).unwrap();
    let fill = |lane: &mut OpenedLane, value: Option<usize>| {
        for place in 0..=255 {
            match value {
                Some(bytes) => lane.state.put(table(1), key(place), vec![7; bytes * usize::from(place % 3)].into()),
                None => lane.state.delete(table(1), key(place)),
            }
        }
        checkpoint(lane);
        lane.checkpointer.release(Release::ALL).unwrap();
        disk.used()
    };
    for bytes in [100, 3000, 20_000] {
        let empty = disk.used();
        let full = fill(&mut lane, Some(bytes));
        assert!(full > empty + 200 * bytes as u64, "{bytes}: {empty} bytes became {full}");
        fill(&mut lane, None);
        // The lane still read from the previous checkpoint, so its pages are freed by the next one.
        checkpoint(&mut lane);
        lane.checkpointer.release(Release::ALL).unwrap();
        let used = disk.used();
        assert!(used < 200 << 10, "{bytes}: {full} bytes became {used}");
        // redb counts the same pages as unused, except some of its own.
        let transaction = lane.checkpointer.database.begin_write().unwrap();
        let stats = transaction.stats().unwrap();
        transaction.abort().unwrap();
        let store = disk.stored("lane-0/state.redb");
        let counted = stats.allocated_pages() * stats.page_size() as u64;
        assert!(store.abs_diff(counted) <= 16 << 12, "{bytes}: {store} bytes are used, and redb counts {counted}");
    }
}

#[test]
fn a_checkpoint_stays_within_its_planned_space() {
    let mut random = 1_u64;
    for (records, most_bytes) in [(1, 10), (300, 50), (200, 3000), (50, 9000), (20, 300_000)] {
        let disk = Arc::new(MemoryDisk::default());
        let mut lane = open(&disk, None).unwrap();
        for round in 0..12 {
            for _ in 0..records {
                random = random.wrapping_mul(0x5851_f42d_4c95_7f2d).wrapping_add(0x1405_7b7e_f767_814f);
                let (name, bytes) = (random >> 33 & 0xfff, usize::try_from(random >> 45).unwrap() % most_bytes);
                let name = Bytes::from(name.to_string());
                match random >> 20 & 3 {
                    0 => lane.state.delete(table(1), name),
                    _ => lane.state.put(table(1), name, vec![1; bytes].into()),
                }
            }
            let (used, planned) = (disk.used(), lane.state.checkpoint_bytes());
            let segment = lane.wal.rotate(&[]).unwrap();
            let log = disk.used() - used;
            let frozen = lane.state.freeze().unwrap();
            let checkpointed = lane.checkpointer.write(frozen, segment).unwrap();
            let taken = (disk.used() - log).saturating_sub(used);
            assert!(taken <= planned, "{records} records, round {round}: {taken} bytes taken, {planned} planned");
            lane.state.checkpointed(checkpointed);
            lane.wal.drop_before(segment).unwrap();
            lane.checkpointer.release(Release::ALL).unwrap();
        }
    }
}
