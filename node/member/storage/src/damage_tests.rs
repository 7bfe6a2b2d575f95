//! Damages every page of a lane in turn, and checks that no read and no checkpoint uses it.

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::sync::Arc;

use annulus_core::id::{GroupId, MemberId};
use annulus_core::lane::GroupWrite;
use annulus_core::map::level::SUPPORTED;
use annulus_core::state::{State, TableId, View};
use bytes::Bytes;
use redb::{ReadableDatabase, StorageBackend, TableHandle};

use super::memory_disk::MemoryDisk;
use super::store_file::Backend;
use super::*;

const FILE: &str = "lane-0/state.redb";
const PAGE: usize = 4096;
/// Without a cache, every read reaches the disk.
const OPTIONS: Options = Options { cache_bytes: 0, wal_step_bytes: 1024, wal_spares: 0, runs: RunLimits::DEFAULT };
const FIRST: TableId = TableId { group: GroupId(1), generation: 1 };
const SECOND: TableId = TableId { group: GroupId(2), generation: 1 };
/// With long keys, this many records make a tree of three levels.
const RECORDS: usize = 120;

type Records = BTreeMap<Vec<u8>, Vec<u8>>;

fn open(disk: &Arc<MemoryDisk>, mark: Option<Mark>) -> Result<OpenedLane> {
    let mut lane = open_lane(&(Arc::clone(disk) as Arc<dyn Disk>), 0, mark, &OPTIONS)?;
    lane.state.set_format_level(SUPPORTED);
    Ok(lane)
}

fn key(number: usize) -> Bytes {
    format!("{number:0>600}").into()
}

/// Some of the values have pieces.
fn records(numbers: impl Iterator<Item = usize>, value: u8) -> Records {
    numbers.map(|number| (key(number).to_vec(), vec![value; if number % 19 == 0 { 6000 } else { 200 }])).collect()
}

fn put(lane: &mut OpenedLane, table: TableId, records: &Records) {
    records.iter().for_each(|(key, value)| lane.state.put(table, key.clone().into(), value.clone().into()));
}

fn checkpoint(lane: &mut OpenedLane) -> Result<Mark> {
    let (segment, frozen) = (lane.wal.rotate(&[])?, lane.state.freeze().unwrap());
    let checkpointed = lane.checkpointer.write(frozen, segment)?;
    let mark = lane.wal.mark(&checkpointed);
    lane.state.checkpointed(checkpointed);
    Ok(mark)
}

/// Returns the records of a view, or `None` if a read fails.
fn read(view: &dyn View) -> Option<Records> {
    let mut records = Records::new();
    let read = view.range(b"", &mut |key, value| {
        records.insert(key.to_vec(), value.to_vec());
        ControlFlow::Continue(())
    });
    read.ok().map(|()| records)
}

/// Asserts that a table has these records, or fails and is marked as damaged. Returns whether it is damaged.
fn is_right_or_damaged(lane: &OpenedLane, table: TableId, expected: &Records) -> bool {
    for (key, value) in expected.iter().step_by(7) {
        assert!(lane.state.get(table, key).ok().is_none_or(|found| found.as_deref() == Some(value)), "a wrong value");
    }
    let found = read(&*lane.state.view(table).unwrap());
    assert!(found.as_ref().is_none_or(|found| found == expected), "wrong records");
    assert_eq!(found.is_none(), lane.state.damage(table).is_some());
    found.is_none()
}

/// A volume after two checkpoints that wrote all records, with the file as of the first one.
fn volume() -> (Arc<MemoryDisk>, Mark, Vec<u8>) {
    let disk = Arc::new(MemoryDisk::default());
    let mut lane = open(&disk, None).unwrap();
    let mut write = |value| {
        put(&mut lane, FIRST, &records(0..RECORDS, value));
        put(&mut lane, SECOND, &records(0..10, value));
        (checkpoint(&mut lane).unwrap(), disk.read(FILE))
    };
    // From the third checkpoint on, pages replace valid older ones.
    let [.., (_, earlier), (mark, _)] = [1, 2, 3, 9].map(&mut write);
    (disk.after_kill(), mark, earlier)
}

/// Returns the file with each kind of damage to each of its pages.
fn damaged_files(file: &[u8], earlier: &[u8]) -> Vec<Vec<u8>> {
    let used: Vec<usize> = (0..file.len()).step_by(PAGE).filter(|at| file[*at] != 0).collect();
    let replaced = |at: usize, page: &[u8]| [&file[..at], page, &file[at + PAGE..]].concat();
    let damaged = used.iter().enumerate().map(|(number, &at)| {
        let mut flipped = file.to_vec();
        flipped[at + number * 37 % 200] ^= 1 << (number % 8);
        let (old, other) = (earlier.get(at..at + PAGE).unwrap_or(&[0; PAGE]), used[(number + 1) % used.len()]);
        [flipped, replaced(at, &[0; PAGE]), replaced(at, old), replaced(at, &file[other..other + PAGE])]
    });
    damaged.flatten().collect()
}

#[test]
fn no_damage_of_a_page_gives_a_wrong_result() {
    let (disk, mark, earlier) = volume();
    let (mut tables, mut volumes) = (0, 0);
    for damaged in damaged_files(&disk.read(FILE), &earlier) {
        let disk = disk.after_kill();
        disk.write(FILE, damaged);
        match open(&disk, Some(mark)) {
            Ok(lane) => {
                let first = is_right_or_damaged(&lane, FIRST, &records(0..RECORDS, 9));
                let second = is_right_or_damaged(&lane, SECOND, &records(0..10, 9));
                assert!(!(first && second), "one page belongs to one table");
                tables += usize::from(first || second);
            }
            Err(error) => {
                assert!(error.is_damage(), "{error:?}");
                volumes += 1;
            }
        }
    }
    assert!(tables >= 100 && volumes >= 4, "{tables} tables and {volumes} volumes were damaged");
}

/// New keys between the stored ones are inserted with a cursor, and large values get new pieces.
#[test]
fn a_checkpoint_never_inserts_next_to_a_damaged_page() {
    let (disk, mark, earlier) = volume();
    let after = |number| (0..12).map(move |last| [&key(number)[..], &[last]].concat());
    let mut added: Records = [3, 60, RECORDS - 1].into_iter().flat_map(after).map(|key| (key, vec![5; 200])).collect();
    added.extend([1, 19, 38].map(|number| (key(number).to_vec(), vec![5; 2500])));
    let expected: Records = records(0..RECORDS, 9).into_iter().chain(added.clone()).collect();
    let mut found = 0;
    for damaged in damaged_files(&disk.read(FILE), &earlier).into_iter().skip(1).step_by(4) {
        let disk = disk.after_kill();
        let mut lane = open(&disk, Some(mark)).unwrap();
        disk.write(FILE, [&disk.read(FILE)[..PAGE], &damaged[PAGE..]].concat());
        put(&mut lane, FIRST, &added);
        match checkpoint(&mut lane) {
            Ok(_) => {
                found += usize::from(lane.state.damage(FIRST).is_some());
                is_right_or_damaged(&lane, FIRST, &expected);
            }
            Err(error) => assert!(error.is_damage(), "{error:?}"),
        }
    }
    assert!(found >= 8, "checkpoints found only {found} damaged pages");
}

/// The deletions make redb merge pages with their siblings, which no read has seen before.
#[test]
fn a_checkpoint_never_builds_on_a_damaged_page_and_a_new_table_replaces_it() {
    let (disk, mark, earlier) = volume();
    let (kept, mut repaired) = (records((0..RECORDS).filter(|number| number % 40 > 36), 9), 0);
    for damaged in damaged_files(&disk.read(FILE), &earlier).into_iter().skip(1).step_by(4) {
        let disk = disk.after_kill();
        let mut lane = open(&disk, Some(mark)).unwrap();
        let header = disk.read(FILE)[..PAGE].to_vec();
        disk.write(FILE, [&header, &damaged[PAGE..]].concat());
        (0..RECORDS).filter(|number| number % 40 <= 36).for_each(|number| lane.state.delete(FIRST, key(number)));
        let Ok(mark) = checkpoint(&mut lane).inspect_err(|error| assert!(error.is_damage(), "{error:?}")) else {
            continue;
        };
        let disk = disk.after_kill();
        let Ok(mut lane) = open(&disk, Some(mark)) else { continue };
        if !is_right_or_damaged(&lane, FIRST, &kept) {
            continue;
        }
        assert!(!is_right_or_damaged(&lane, SECOND, &records(0..10, 9)));
        // The second round deletes the damaged table, which the first one has kept as evidence.
        for _ in 0..2 {
            lane.state.set_aside(FIRST);
            put(&mut lane, FIRST, &kept);
            let mark = checkpoint(&mut lane).unwrap();
            assert!(!is_right_or_damaged(&open(&disk.after_kill(), Some(mark)).unwrap(), FIRST, &kept));
        }
        repaired += 1;
    }
    assert!(repaired >= 30, "only {repaired} tables were repaired");
}

#[test]
fn a_stored_log_does_not_replace_the_evidence() {
    let (disk, mark, _) = volume();
    let (mut lane, log) = (open(&disk, Some(mark)).unwrap(), TableId::log_of(GroupId(1)));
    put(&mut lane, log, &records(0..10, 1));
    lane.state.set_aside(FIRST);
    checkpoint(&mut lane).unwrap();
    lane.checkpointer.damages[&log].set("a bad page".to_owned()).unwrap();
    lane.state.clear(log);
    checkpoint(&mut lane).unwrap();
    let transaction = lane.checkpointer.database.begin_read().unwrap();
    let names = transaction.list_tables().unwrap().map(|table| table.name().to_owned());
    assert_eq!(names.filter(|name| name.starts_with("evidence.")).collect::<Vec<_>>(), ["evidence.00000001.00000001"]);
}

#[test]
fn no_bit_of_the_header_gives_a_wrong_result() {
    let (disk, mark, _) = volume();
    let file = disk.read(FILE);
    for bit in (0..64 * 8).chain((64 * 8..320 * 8).step_by(13)) {
        let (disk, mut damaged) = (disk.after_kill(), file.clone());
        damaged[bit / 8] ^= 1 << (bit % 8);
        disk.write(FILE, damaged);
        match open(&disk, Some(mark)) {
            Ok(lane) => assert!(!is_right_or_damaged(&lane, SECOND, &records(0..10, 9))),
            Err(error) => assert!(error.is_damage(), "bit {bit}: {error:?}"),
        }
    }
}

#[test]
fn a_truncated_file_is_damage() {
    let (disk, mark, _) = volume();
    let file = disk.read(FILE);
    for length in [0, 5, 100, PAGE, 3 * PAGE + 1, file.len() / 4] {
        let disk = disk.after_kill();
        disk.write(FILE, file[..length].to_vec());
        let error = open(&disk, Some(mark)).unwrap_err();
        assert!(error.is_damage(), "length {length}: {error:?}");
    }
}

#[test]
fn only_a_view_of_the_disk_finds_damage_behind_the_cache() {
    let (disk, mark, _) = volume();
    let options = Options { cache_bytes: 8 << 20, ..OPTIONS };
    let lane = open_lane(&(Arc::clone(&disk) as Arc<dyn Disk>), 0, Some(mark), &options).unwrap();
    let expected = Some(records(0..RECORDS, 9));
    assert_eq!(read(&*lane.state.view(FIRST).unwrap()), expected);
    assert_eq!(read(&*lane.state.disk_view(FIRST).unwrap()), expected);
    let mut file = disk.read(FILE);
    let places: Vec<usize> = (0..file.len() - 600).filter(|at| file[*at..].starts_with(&key(77))).collect();
    places.into_iter().for_each(|at| file[at] ^= 1);
    disk.write(FILE, file);
    assert_eq!(read(&*lane.state.view(FIRST).unwrap()), expected);
    assert_eq!(read(&*lane.state.disk_view(FIRST).unwrap()), None);
    assert!(lane.state.damage(FIRST).unwrap().contains("of `/volume/lane-0/state.redb` does not have its checksum"));
    assert!(lane.state.get(FIRST, &key(1)).is_err() && lane.state.damage(SECOND).is_none());
}

/// redb finds the damaged leaves through its cached copies of their damaged parents.
#[test]
fn a_table_whose_pages_are_all_damaged_can_be_deleted() {
    let (disk, mark, _) = volume();
    let options = Options { cache_bytes: 1 << 20, ..OPTIONS };
    let mut lane = open_lane(&(Arc::clone(&disk) as Arc<dyn Disk>), 0, Some(mark), &options).unwrap();
    assert!(lane.state.get(FIRST, &key(0)).unwrap().is_some());
    let mut file = disk.read(FILE);
    for page in file.chunks_mut(PAGE).filter(|page| page.windows(500).any(|bytes| bytes == [b'0'; 500])) {
        page.fill(0);
    }
    disk.write(FILE, file);
    lane.state.clear(FIRST);
    checkpoint(&mut lane).unwrap();
    assert_eq!(read(&*lane.state.view(FIRST).unwrap()), Some(Records::new()));
}

#[test]
fn a_read_error_is_damage_only_if_it_repeats() {
    let (disk, mark, _) = volume();
    for (failing_reads, is_check) in [(1, false), (1, true), (2, false), (2, true)] {
        let disk = disk.after_kill();
        let lane = open(&disk, Some(mark)).unwrap();
        let view = if is_check { lane.state.disk_view(FIRST) } else { lane.state.view(FIRST) }.unwrap();
        disk.settings().failing_reads = failing_reads;
        assert_eq!(read(&*view), None);
        assert_eq!(lane.state.damage(FIRST).is_some(), failing_reads == 2, "{failing_reads} reads fail");
    }
}

#[test]
fn a_bad_page_of_the_catalog_is_damage_of_the_volume_and_of_no_table() {
    let (disk, mark, _) = volume();
    let lane = open(&disk, Some(mark)).unwrap();
    let mut file = disk.read(FILE);
    let places: Vec<usize> = (0..file.len()).filter(|at| file[*at..].starts_with(b"00000001.00000001")).collect();
    places.into_iter().for_each(|at| file[at] ^= 1);
    disk.write(FILE, file);
    assert_eq!(read(&*lane.state.disk_view(FIRST).unwrap()), Some(records(0..RECORDS, 9)));
    assert!(open(&disk.after_kill(), Some(mark)).unwrap_err().is_damage());
}

#[test]
fn damage_to_the_last_record_of_a_wal_is_lost_state_once_it_is_proven() {
    const SEGMENT: &str = "lane-0/wal-0000000000000001";
    let disk = Arc::new(MemoryDisk::default());
    let identity = Identity::new(MemberId::new(1).unwrap(), "one".to_owned(), 1);
    let identity = IdentityFile::create(Arc::clone(&disk) as Arc<dyn Disk>, identity).unwrap();
    let mut lane = open(&disk, None).unwrap();
    let end_of_base = lane.wal.segment_bytes();
    lane.wal.append(&[GroupWrite::new(GroupId(1))]).unwrap();
    lane.wal.sync().unwrap();
    lane.wal.prove_durable(&identity, 0).unwrap();
    let mut damaged = disk.read(SEGMENT);
    damaged[usize::try_from(lane.wal.segment_bytes()).unwrap() - 1] ^= 1;
    disk.write(SEGMENT, damaged.clone());

    let error = open(&disk, identity.get().marks[0]).unwrap_err();
    assert!(matches!(error, Error::LostState { .. }), "{error:?}");
    assert_eq!(disk.read(SEGMENT), damaged, "the evidence is kept");

    let unproven = open(&disk, Some(lane.mark)).unwrap();
    let tail = unproven.wal.dropped_tail().unwrap();
    assert_eq!((tail.offset, tail.offset + tail.bytes, tail.is_record), (end_of_base, lane.wal.segment_bytes(), true));
    assert_eq!(open(&disk.after_kill(), Some(lane.mark)).unwrap().wal.dropped_tail(), None);
}

#[test]
fn a_newer_format_of_redb_is_damage_only_without_its_checksum() {
    let (disk, mark, _) = volume();
    let original = disk.read(FILE);
    for slots in [&[64][..], &[192], &[64, 192]] {
        let mut file = original.clone();
        slots.iter().for_each(|&slot| file[slot] += 1);
        disk.write(FILE, file.clone());
        assert!(open(&disk, Some(mark)).unwrap_err().is_damage());

        for &slot in slots {
            let checksum = twox_hash::XxHash3_128::oneshot(&file[slot..slot + 112]);
            file[slot + 112..slot + 128].copy_from_slice(&checksum.to_le_bytes());
        }
        disk.write(FILE, file.clone());
        let error = open(&disk, Some(mark)).unwrap_err();
        assert!(matches!(error, Error::NewerFormat { found: 4, known: 3, .. }) && !error.is_damage(), "{error}");
        assert!(error.to_string().ends_with("a newer release is needed"));
        assert!(disk.read(FILE) == file, "the file was changed");
    }
}

#[test]
fn a_failed_sync_that_redb_has_ignored_fails_the_next_commit() {
    let (disk, mark, _) = volume();
    let mut lane = open(&disk, Some(mark)).unwrap();
    let backend = Backend(Arc::clone(&lane.checkpointer.store));
    let end = backend.len().unwrap();
    // A write of this size includes a sync. redb does not see its error.
    disk.settings().syncs_fail = true;
    backend.write(end, &vec![1; 1 << 20]).unwrap_err();
    disk.settings().syncs_fail = false;
    backend.set_len(end).unwrap();

    put(&mut lane, SECOND, &records(0..10, 7));
    let error = checkpoint(&mut lane).unwrap_err();
    assert!(format!("{error:?}").contains("an earlier sync failed") && !error.is_damage(), "{error:?}");
    let lane = open(&disk.after_kill(), Some(mark)).unwrap();
    assert!(!is_right_or_damaged(&lane, SECOND, &records(0..10, 9)));
}

/// Changes every fourth record, so that each leaf gets one change.
fn scatter(lane: &mut OpenedLane, expected: &mut Records, round: usize) -> Result<Mark> {
    lane.checkpointer.limits = RunLimits { batch_records: 16, idle_records: 64, merge_percent: 250, ..RunLimits::TINY };
    let changed = records((round % 4..RECORDS).step_by(4), round as u8);
    put(lane, FIRST, &changed);
    expected.extend(changed);
    lane.state.delete(FIRST, key(round * 7));
    expected.remove(&key(round * 7)[..]);
    checkpoint(lane)
}

/// The runs have leaves, branches and filters, and one of their merges is unfinished.
#[test]
fn a_flipped_bit_in_any_page_of_a_run_is_found_by_a_check_and_no_read_or_merge_uses_it() {
    let (disk, ..) = volume();
    let (mut lane, mut expected) = (open(&disk, None).unwrap(), records(0..RECORDS, 9));
    (0..4).for_each(|round| _ = scatter(&mut lane, &mut expected, round).unwrap());
    let (runs, file) = (&lane.checkpointer.tables.get(FIRST).unwrap().runs.list, disk.read(FILE));
    assert!(runs.windows(2).any(|pair| pair[1].span.is_output_of(pair[0].span)));
    let trees = lane.checkpointer.store.trees();
    let offsets = Vec::from_iter(runs.iter().flat_map(|run| trees.own_pages(run.tree.root).unwrap()));
    let pages = Vec::from_iter(pages_in_use(&file).into_iter().filter(|page| offsets.contains(&(page.start as u64))));
    assert!(pages.len() >= 30, "the runs have {} pages", pages.len());
    for (number, page) in pages.into_iter().enumerate() {
        let open_damaged = || {
            let (disk, mut flipped) = (disk.after_kill(), file.clone());
            flipped[page.start + number * 613 % page.len()] ^= 1 << (number % 8);
            disk.write(FILE, flipped);
            open(&disk, None).unwrap()
        };
        assert!(read(&*open_damaged().state.disk_view(FIRST).unwrap()).is_none());
        assert!(is_right_or_damaged(&open_damaged(), FIRST, &expected));
        let (mut lane, mut expected) = (open_damaged(), expected.clone());
        (4..7).for_each(|round| _ = scatter(&mut lane, &mut expected, round).unwrap());
        tests::rest(&mut lane);
        is_right_or_damaged(&lane, FIRST, &expected);
        // The second round deletes the evidence.
        for _ in 0..2 {
            lane.state.set_aside(FIRST);
            put(&mut lane, FIRST, &records(0..3, 1));
            checkpoint(&mut lane).unwrap();
        }
        assert!(!is_right_or_damaged(&lane, FIRST, &records(0..3, 1)) && lane.state.statistics().runs == 0);
        assert!(!is_right_or_damaged(&lane, SECOND, &records(0..10, 9)));
    }
}
