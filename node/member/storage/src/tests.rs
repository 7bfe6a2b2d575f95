//! Helpers for the tests of a lane's storage, and tests of opening volumes.

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::sync::Arc;

use annulus_core::id::{ClusterId, GroupId, MemberId};
use annulus_core::map::level::SUPPORTED;
use annulus_core::state::{Error as StateError, State, TableId, Visit};
use bytes::Bytes;

use super::memory_disk::MemoryDisk;
use super::*;

const OPTIONS: Options =
    Options { cache_bytes: 1 << 20, wal_step_bytes: 1024, wal_spares: 2, runs: RunLimits::DEFAULT };

fn as_disk(disk: &Arc<MemoryDisk>) -> Arc<dyn Disk> {
    Arc::clone(disk) as Arc<dyn Disk>
}

pub(super) fn open(disk: &Arc<MemoryDisk>, mark: Option<Mark>) -> Result<OpenedLane> {
    open_with(disk, mark, RunLimits::DEFAULT)
}

pub(super) fn open_with(disk: &Arc<MemoryDisk>, mark: Option<Mark>, runs: RunLimits) -> Result<OpenedLane> {
    let mut lane = open_lane(&as_disk(disk), 0, mark, &Options { runs, ..OPTIONS })?;
    lane.state.set_format_level(SUPPORTED);
    Ok(lane)
}

pub(super) fn table(number: u8) -> TableId {
    TableId { group: GroupId(u32::from(number)), generation: 0 }
}

pub(super) fn key(number: u8) -> Bytes {
    Bytes::from(format!("key-{number}"))
}

pub(super) fn collect(range: impl FnOnce(Visit<'_>) -> std::result::Result<(), StateError>) -> Records {
    let mut records = Vec::new();
    range(&mut |key, value| {
        records.push((key.to_vec(), value.to_vec()));
        ControlFlow::Continue(())
    })
    .unwrap();
    records
}

pub(super) type Records = Vec<(Vec<u8>, Vec<u8>)>;

pub(super) fn all(state: &dyn State, table: TableId) -> Records {
    collect(|visit| state.range(table, b"", None, visit))
}

/// Runs all steps of a checkpoint, as a lane does.
pub(super) fn checkpoint(lane: &mut OpenedLane) -> Mark {
    let segment = lane.wal.rotate(&[]).unwrap();
    let frozen = lane.state.freeze().unwrap();
    let checkpointed = lane.checkpointer.write(frozen, segment).unwrap();
    let mark = lane.wal.mark(&checkpointed);
    lane.state.checkpointed(checkpointed);
    lane.wal.drop_before(segment).unwrap();
    mark
}

/// Writes checkpoints without changes for as long as the checkpointer asks for them.
pub(super) fn rest(lane: &mut OpenedLane) {
    for _ in 0..300 {
        let (segment, frozen) = (lane.wal.rotate(&[]).unwrap(), lane.state.freeze().unwrap());
        let checkpointed = lane.checkpointer.write(frozen, segment).unwrap();
        let follow_up = checkpointed.follow_up();
        lane.state.checkpointed(checkpointed);
        lane.wal.drop_before(segment).unwrap();
        if follow_up == annulus_core::flow::FollowUp::NotNeeded {
            return;
        }
    }
    panic!("the checkpoints of an idle lane never end");
}

#[test]
fn the_overlay_counts_its_bytes_exactly() {
    let mut lane = open(&Arc::new(MemoryDisk::default()), None).unwrap();
    let state = &mut lane.state;
    assert_eq!(state.overlay_bytes(), 0);
    state.put(table(1), key(1), Bytes::from_static(b"12345"));
    let one = state.overlay_bytes();
    state.put(table(1), key(1), Bytes::from_static(b"123"));
    assert_eq!(state.overlay_bytes(), one - 2);
    state.delete(table(1), key(1));
    assert_eq!(state.overlay_bytes(), one - 5);
    state.put(table(1), key(2), Bytes::from_static(b"12345"));
    state.clear(table(1));
    let cleared = state.overlay_bytes();
    state.put(table(1), key(1), Bytes::from_static(b"12345"));
    assert_eq!(state.overlay_bytes(), one);
    state.delete(table(1), key(1));
    assert_eq!(state.overlay_bytes(), cleared, "a cleared table needs no tombstone");
}

#[test]
fn the_same_steps_make_the_same_files() {
    let run = || {
        let disk = Arc::new(MemoryDisk::default());
        let mut lane = open(&disk, None).unwrap();
        for turn in 0..20u32 {
            for place in 0..200u32 {
                let name = (place * 7919 + turn) % 1000;
                lane.state.put(table((place % 5) as u8), name.to_be_bytes().to_vec().into(), vec![7; 300].into());
            }
            checkpoint(&mut lane);
        }
        drop(lane);
        let names = disk.names();
        names.into_iter().map(|name| (name.clone(), disk.read(&name))).collect::<BTreeMap<_, _>>()
    };
    assert!(run() == run());
}

#[test]
fn a_lane_that_fell_behind_its_mark_must_not_vote() {
    let disk = Arc::new(MemoryDisk::default());
    let mut lane = open(&disk, None).unwrap();
    let early = disk.after_kill();
    lane.state.put(table(1), key(1), Bytes::from_static(b"value"));
    let mark = checkpoint(&mut lane);
    drop(lane);
    assert_eq!(open(&disk.after_kill(), Some(mark)).unwrap().mark, mark);

    // Outdated copies of the volume, of the redb file and of the WAL, and missing files.
    let wal = "lane-0/wal-0000000000000002";
    let store = "lane-0/state.redb";
    let refused = |what: &str, disk: &Arc<MemoryDisk>| match open(disk, Some(mark)) {
        Err(Error::LostState { lane: 0, .. }) => {}
        other => panic!("{what}: {other:?}"),
    };
    refused("an older copy", &early);
    let older_store = disk.after_kill();
    older_store.write(store, early.read(store));
    refused("an older redb file", &older_store);
    let older_wal = disk.after_kill();
    older_wal.remove(wal).unwrap();
    refused("an older WAL", &older_wal);
    let no_store = disk.after_kill();
    no_store.remove(store).unwrap();
    refused("no redb file", &no_store);
    refused("an empty volume", &Arc::new(MemoryDisk::default()));
}

#[test]
fn a_lane_opens_after_a_crash_during_its_creation() {
    let disk = Arc::new(MemoryDisk::default());
    drop(open(&disk, None).unwrap());
    let crashes: [&[&str]; 3] =
        [&["lane-0/wal-0000000000000001"], &["lane-0/wal-0000000000000001", "lane-0/state.redb"], &[]];
    for missing in crashes {
        let disk = disk.after_kill();
        for name in missing {
            disk.remove(name).unwrap();
        }
        disk.write("lane-0/state.redb.new", b"unfinished".to_vec());
        open(&disk, None).unwrap();
    }
}

fn identity() -> Identity {
    Identity::new(MemberId::new(0xabc).unwrap(), "node-1".to_owned(), 2)
}

#[test]
fn an_identity_is_read_back_with_its_marks_and_its_cluster() {
    let disk = Arc::new(MemoryDisk::default());
    assert!(IdentityFile::open(as_disk(&disk)).unwrap().is_none());
    let file = IdentityFile::create(as_disk(&disk), identity()).unwrap();
    let mark = Mark { checkpoint: 3, segment: 4, sequence: 50 };
    file.set_mark(1, mark).unwrap();
    file.set_mark(1, Mark { checkpoint: 2, ..mark }).unwrap();
    file.set_cluster(ClusterId([7; 16])).unwrap();
    let found = IdentityFile::open(as_disk(&disk)).unwrap().unwrap().get();
    assert_eq!(found, Identity { cluster: Some(ClusterId([7; 16])), marks: vec![None, Some(mark)], ..identity() });
}

#[test]
fn damage_to_any_byte_of_the_identity_is_detected() {
    let disk = Arc::new(MemoryDisk::default());
    IdentityFile::create(as_disk(&disk), identity()).unwrap();
    let bytes = disk.read("identity");
    for offset in 0..bytes.len() {
        let mut damaged = bytes.clone();
        damaged[offset] ^= 1;
        disk.write("identity", damaged);
        assert!(matches!(IdentityFile::open(as_disk(&disk)), Err(Error::Corrupt { .. })), "byte {offset}");
        disk.write("identity", bytes[..offset].to_vec());
        assert!(matches!(IdentityFile::open(as_disk(&disk)), Err(Error::Corrupt { .. })), "cut at {offset}");
    }
}

#[test]
fn a_newer_identity_is_refused_with_both_versions() {
    let disk = Arc::new(MemoryDisk::default());
    IdentityFile::create(as_disk(&disk), identity()).unwrap();
    let mut bytes = disk.read("identity");
    bytes[8] = 9;
    let checked = bytes.len() - 4;
    let checksum = crc32fast::hash(&bytes[..checked]).to_le_bytes();
    bytes[checked..].copy_from_slice(&checksum);
    disk.write("identity", bytes);
    let error = IdentityFile::open(as_disk(&disk)).unwrap_err().to_string();
    assert!(error.contains('9') && error.contains('1'), "{error}");
}

#[test]
fn lanes_without_an_identity_are_lost_state() {
    let disk = Arc::new(MemoryDisk::default());
    drop(open(&disk, None).unwrap());
    assert!(matches!(IdentityFile::open(as_disk(&disk)), Err(Error::LostState { lane: 0, .. })));
}

#[test]
fn a_volume_is_held_by_one_opener_at_a_time() {
    let directory = tempfile::tempdir().unwrap();
    let root = directory.path().join("volume");
    let first = Directory::open(&root).unwrap();
    let error = Directory::open(&root).unwrap_err();
    assert!(error.to_string().contains(&root.display().to_string()), "{error}");
    drop(first);
    let disk: Arc<dyn Disk> = Arc::new(Directory::open(&root).unwrap());
    let mut lane = open_lane(&disk, 0, None, &Options::default()).unwrap();
    lane.state.put(table(1), key(1), Bytes::from_static(b"value"));
    let mark = checkpoint(&mut lane);
    drop(lane);
    let lane = open_lane(&disk, 0, Some(mark), &Options::default()).unwrap();
    assert_eq!(lane.state.get(table(1), &key(1)).unwrap(), Some(Bytes::from_static(b"value")));
}

#[test]
fn a_record_that_is_inserted_and_deleted_leaves_nothing_in_the_overlay() {
    let mut state = open(&Arc::default(), None).unwrap().state;
    state.put(table(1), key(0), key(0));
    let before = state.overlay_bytes();
    state.insert(table(1), key(1), key(1));
    state.put(table(1), key(1), key(2));
    state.delete(table(1), key(1));
    assert_eq!(state.overlay_bytes(), before);
}
