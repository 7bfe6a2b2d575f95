//! Volumes written by earlier builds are still readable. There is one fixture for each version in `docs/storage.md`.
//!
//! `ANNULUS_WRITE_FIXTURES=1 cargo crate annulus-storage --test storage_formats` rewrites the fixture of the current
//! version (2). Do that only before the version is released. A later format needs a new version and folder.

use std::collections::BTreeMap;
use std::fs;
use std::ops::ControlFlow;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use annulus_core::id::{ClusterId, GroupId, MemberId, PartitionId};
use annulus_core::lane::{GroupWrite, Installed, LogPosition, Staged};
use annulus_core::map::change::{self, Change, Reason};
use annulus_core::map::machine::Machine;
use annulus_core::map::{Assignment, Map, Member, MemberState, Move};
use annulus_core::partition::{self, Command};
use annulus_core::replica::{Configuration, Configure, GroupRecord, Step, Tombstone};
use annulus_core::replica::{Life, LogBudget, Recovering, Replica, Settings};
use annulus_core::state::{State, TableId};
use annulus_core::time::Instant;
use annulus_storage::{Directory, Disk, Identity, IdentityFile, OpenedLane, Options, RESERVE, RunLimits, open_lane};
use bytes::Bytes;
use raft::eraftpb::{ConfState, Entry, HardState};

/// Version of WAL records, the newest format in a volume.
const VERSION: u8 = 2;
const OPTIONS: Options =
    Options { cache_bytes: 1 << 20, wal_step_bytes: 1024, wal_spares: 0, runs: RunLimits::DEFAULT };
const TABLE: TableId = TableId { group: GroupId(7), generation: 2 };

fn fixture(version: u8) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("tests/fixtures/v{version}"))
}

fn identity() -> Identity {
    let mut identity = Identity::new(MemberId::new(0x0123_4567_89ab_cdef).unwrap(), "node-1".to_owned(), 1);
    identity.cluster = Some(ClusterId(*b"0123456789abcdef"));
    identity
}

/// One of everything that a round can write, in this version. Version 1 had no dropped replicas, no epoch beside a
/// configuration, and none of the entries by which maps and configurations change.
fn everything(version: u8) -> Vec<GroupWrite> {
    let mut write = GroupWrite::new(GroupId(7));
    let position = LogPosition { index: 40, term: 3 };
    write.staged.push(Staged {
        generation: 2,
        first: true,
        records: vec![(Bytes::from_static(b"key"), Bytes::from_static(b"staged"))],
    });
    let state = ConfState { voters: vec![1, 2, 3], learners: vec![4], ..ConfState::default() };
    let epoch = if version == 1 { 0 } else { 9 };
    write.installed = Some(Installed { generation: 2, position, configuration: Configuration { state, epoch } });
    write.log_start = Some(position);
    write.hard_state = Some(HardState { term: 3, vote: 2, commit: 40, ..HardState::default() });
    write.entries.push(Entry { index: 41, term: 3, data: Bytes::from_static(b"entry"), ..Entry::default() });
    if version == 1 {
        return vec![write];
    }
    let mut dropped = GroupWrite::new(GroupId(8));
    dropped.dropped = Some(Tombstone { term: 5, vote: 2 });
    let mut map = GroupWrite::new(GroupId::MAP);
    for (entry, index) in map_entries().into_iter().zip(2..) {
        map.entries.push(Entry { index, term: 1, data: entry.encode(), ..Entry::default() });
    }
    let step = Step::Swap { add: MemberId::new(4), remove: MemberId::new(3) };
    let configure = Command::Configure(Configure { epoch: 9, step });
    let data = partition::Entry { clock_ms: 77, rules: partition::Rules::First, command: configure }.encode();
    write.entries.push(Entry { index: 42, term: 3, data, ..Entry::default() });
    vec![write, dropped, map]
}

fn members() -> Vec<Member> {
    let states = [MemberState::Active, MemberState::Draining, MemberState::Leaving, MemberState::Joining];
    let members = states.into_iter().zip(1..).map(|(state, number)| Member {
        id: MemberId::new(number).unwrap(),
        name: format!("node-{number}"),
        zone: format!("zone-{}", number % 2),
        weight: 100,
        state,
        client_address: format!("node-{number}:7070"),
        peer_address: format!("node-{number}:7270"),
        admin_address: format!("node-{number}:7170"),
    });
    members.collect()
}

/// A map with everything in it that version 2 knows.
fn map() -> Map {
    let cluster = ClusterId(*b"0123456789abcdef");
    let id = |number| MemberId::new(number).unwrap();
    let mut map = Map::bootstrap(cluster, 2, 2, members()).unwrap();
    let assignment = |replicas: [u64; 2]| Assignment { replicas: replicas.map(id).to_vec(), leader: id(replicas[0]) };
    map.assignments = vec![assignment([1, 2]), assignment([3, 1])];
    map.map_voters = vec![id(1), id(2), id(3)];
    (map.epoch, map.fence) = (9, 4);
    map.targets = BTreeMap::from([(PartitionId(1), assignment([4, 1]))]);
    map.map_target = vec![id(1), id(2), id(4)];
    let moving = Move { add: Some(id(4)), remove: Some(id(3)), cancelled: true, epoch: 8 };
    map.moves = BTreeMap::from([(GroupId(2), moving)]);
    map
}

/// One of each entry of the map group.
fn map_entries() -> Vec<change::Entry> {
    let after = map();
    let before = Map { epoch: 8, targets: BTreeMap::new(), moves: BTreeMap::new(), fence: 3, ..after.clone() };
    let reason = Reason::Moves { started: 1, finished: 2, cancelled: 3, message: "node-4 is active".to_owned() };
    let mut change = Change::between(&before, &after, reason, 1_700_000_000_000).unwrap();
    change.members = Some(after.members.clone());
    change.map_voters = Some(after.map_voters.clone());
    change.map_target = Some(after.map_target.clone());
    change.assignments = vec![(PartitionId(0), after.assignments[0].clone())];
    change.targets.push((PartitionId(0), None));
    change.moves.push((GroupId(1), None));
    let configure = |step| change::Entry::Configure(Configure { epoch: 9, step });
    let four = MemberId::new(4).unwrap();
    vec![
        change::Entry::Change(change),
        configure(Step::Fence),
        configure(Step::AddLearner(four)),
        configure(Step::RemoveLearner(four)),
        configure(Step::LeaveJoint),
    ]
}

/// The records of the map group, and the group records of a live and a dropped replica.
fn core_records() -> Vec<(TableId, Bytes, Bytes)> {
    let table = TableId { group: GroupId::MAP, generation: 1 };
    let first = Machine::first_records(&map()).into_iter().map(|(key, value)| (table, key, value));
    let state = ConfState { voters: vec![1, 2, 3], learners: vec![4], ..ConfState::default() };
    let applied = LogPosition { index: 40, term: 3 };
    let configuration = Configuration { state, epoch: 9 };
    let here = GroupRecord { generation: 2, applied, configuration, tombstone: None };
    let gone = GroupRecord { generation: 1, tombstone: Some(Tombstone { term: 5, vote: 2 }), ..GroupRecord::default() };
    let groups = [(GroupId(7), here), (GroupId(8), gone)];
    let groups = groups.into_iter().map(|(group, record)| (TableId::GROUPS, GroupRecord::key(group), record.encode()));
    first.chain(groups).collect()
}

fn records() -> Vec<(Vec<u8>, Vec<u8>)> {
    (0..50u8).map(|place| (vec![b'k', place], vec![place; usize::from(place)])).collect()
}

fn write_volume(root: &Path) {
    let disk: Arc<dyn Disk> = Arc::new(Directory::open(root).unwrap());
    let identity = IdentityFile::create(Arc::clone(&disk), identity()).unwrap();
    let mut lane = open_lane(&disk, 0, None, &OPTIONS).unwrap();
    for (key, value) in records() {
        lane.state.put(TABLE, key.into(), value.into());
    }
    for (table, key, value) in core_records() {
        lane.state.put(table, key, value);
    }
    let segment = lane.wal.rotate(&everything(VERSION)).unwrap();
    let frozen = lane.state.freeze().unwrap();
    let checkpointed = lane.checkpointer.write(frozen, segment).unwrap();
    identity.set_mark(0, lane.wal.mark(&checkpointed)).unwrap();
    lane.state.checkpointed(checkpointed);
    lane.wal.drop_before(segment).unwrap();
    lane.wal.append(&everything(VERSION)).unwrap();
    lane.wal.append(&[]).unwrap();
    lane.wal.sync().unwrap();
}

fn copy(from: &Path, to: &Path) {
    fs::create_dir_all(to).unwrap();
    for entry in fs::read_dir(from).unwrap() {
        let entry = entry.unwrap();
        let target = to.join(entry.file_name());
        if entry.file_type().unwrap().is_dir() {
            copy(&entry.path(), &target);
        } else {
            fs::copy(entry.path(), target).unwrap();
        }
    }
}

/// Copies the fixture of `version` to `root`, opens it and checks its content.
fn read_back(version: u8, root: &Path) -> OpenedLane {
    copy(&fixture(version), root);
    let disk: Arc<dyn Disk> = Arc::new(Directory::open(root).unwrap());
    let found = IdentityFile::open(Arc::clone(&disk)).unwrap().expect("the volume has an identity").get();
    let mark = found.marks[0].expect("the lane has a mark");
    assert_eq!(Identity { marks: vec![None], ..found }, identity());
    let lane = open_lane(&disk, 0, Some(mark), &OPTIONS).unwrap();
    assert_eq!(lane.replay, [everything(version), everything(version), Vec::new()]);
    assert_eq!(table(&lane, TABLE), records());
    lane
}

fn table(lane: &OpenedLane, table: TableId) -> Vec<(Vec<u8>, Vec<u8>)> {
    let mut found = Vec::new();
    let mut visit = |key: &[u8], value: &[u8]| {
        found.push((key.to_vec(), value.to_vec()));
        ControlFlow::Continue(())
    };
    lane.state.range(table, b"", None, &mut visit).unwrap();
    found
}

#[test]
fn a_volume_of_version_1_is_read_back() {
    read_back(1, tempfile::tempdir().unwrap().path());
}

#[test]
fn a_volume_of_version_2_is_read_back() {
    let scratch = tempfile::tempdir().unwrap();
    if std::env::var_os("ANNULUS_WRITE_FIXTURES").is_some() {
        write_volume(scratch.path());
        for name in ["lock", RESERVE] {
            fs::remove_file(scratch.path().join(name)).unwrap();
        }
        let _ = fs::remove_dir_all(fixture(VERSION));
        copy(scratch.path(), &fixture(VERSION));
    }
    let lane = read_back(VERSION, scratch.path());
    for (found_in, key, value) in core_records() {
        assert_eq!(lane.state.get(found_in, &key).unwrap(), Some(value), "{found_in:?} {key:?}");
    }
    let machine = Machine::load(&lane.state, TableId { group: GroupId::MAP, generation: 1 }).unwrap();
    assert_eq!(machine.map().map(|found| Map::clone(found)), Some(map()));
    assert_eq!(machine.events(&lane.state).unwrap().len(), 1);
    let entries = lane.replay[0][2].entries.iter().map(|entry| change::Entry::decode(entry.data.clone()).unwrap());
    assert_eq!(entries.collect::<Vec<_>>(), map_entries());
}

#[test]
fn the_current_build_writes_the_same_bytes_as_the_fixture() {
    let scratch = tempfile::tempdir().unwrap();
    write_volume(scratch.path());
    for name in ["identity", "lane-0/wal-0000000000000002"] {
        let written = fs::read(scratch.path().join(name)).unwrap();
        let kept = fs::read(fixture(VERSION).join(name)).unwrap();
        assert!(
            written == kept,
            "{name} differs from the fixture of version {VERSION}: a new format needs a new version"
        );
    }
}

/// Damages [`TABLE`] in the current fixture, and lets a checkpoint record that, with the replica's record of its damage.
fn write_damaged_volume(root: &Path) {
    let mut lane = read_back(VERSION, root);
    let path = root.join("lane-0/state.redb");
    let (mut bytes, (key, _)) = (fs::read(&path).unwrap(), records().pop().unwrap());
    let places: Vec<usize> = (0..bytes.len()).filter(|at| bytes[*at..].starts_with(&key)).collect();
    places.into_iter().for_each(|at| bytes[at] ^= 1);
    fs::write(&path, bytes).unwrap();
    lane.state.disk_view(TABLE).unwrap().range(b"", &mut |_, _| ControlFlow::Continue(())).unwrap_err();
    let damage = [&[1][..], &2_u32.to_le_bytes(), &1234_u64.to_le_bytes(), &3_u32.to_le_bytes(), b"bad"].concat();
    lane.state.put(TableId::DAMAGE, GroupRecord::key(TABLE.group), damage.into());
    let (segment, frozen) = (lane.wal.rotate(&[]).unwrap(), lane.state.freeze().unwrap());
    lane.checkpointer.write(frozen, segment).unwrap();
    lane.wal.drop_before(segment).unwrap();
}

/// Version 2 of the lane's metadata, and version 1 of the record of damage.
#[test]
fn a_damaged_table_stays_damaged() {
    let (scratch, kept) = (tempfile::tempdir().unwrap(), fixture(VERSION).with_file_name("damaged"));
    if std::env::var_os("ANNULUS_WRITE_FIXTURES").is_some() {
        // The reason contains this path, so it is the same on all machines.
        let root = Path::new("/tmp/volume");
        write_damaged_volume(root);
        copy(&root.join("lane-0"), &kept.join("lane-0"));
        fs::remove_dir_all(root).unwrap();
    }
    copy(&kept, scratch.path());
    let disk: Arc<dyn Disk> = Arc::new(Directory::open(scratch.path()).unwrap());
    let state = open_lane(&disk, 0, None, &OPTIONS).unwrap().state;
    assert!(state.damage(TABLE).unwrap().ends_with("does not have its checksum"));
    let settings = Settings {
        member: identity().member,
        seed: 1,
        election_timeout: Duration::from_secs(1),
        max_uncommitted_bytes: 1 << 20,
        log_budget: LogBudget::default(),
    };
    let record = GroupRecord { generation: TABLE.generation, ..GroupRecord::default() };
    let recovered = Recovering::new(TABLE.group, Some(record));
    let replica = Replica::new(settings, recovered, Life::Recovered, &state, Instant(0)).unwrap();
    let damage = replica.damage().unwrap();
    assert_eq!((replica.is_damaged(), damage.found_ms, damage.reason.as_str()), (true, 1234, "bad"));
}

/// Version 3 of the lane's metadata: values with whole pieces, with a half one, and with both.
#[test]
fn values_in_pieces_are_read_back() {
    let (scratch, kept) = (tempfile::tempdir().unwrap(), fixture(VERSION).with_file_name("pieces"));
    let value = |bytes: u16| (0..bytes).map(|at| (at % 251) as u8).collect::<Vec<u8>>();
    let records = [100_u16, 2100, 4096, 6000, 13_000].map(|bytes| (bytes.to_be_bytes().to_vec(), value(bytes)));
    if std::env::var_os("ANNULUS_WRITE_FIXTURES").is_some() {
        let root = tempfile::tempdir().unwrap();
        let disk: Arc<dyn Disk> = Arc::new(Directory::open(root.path()).unwrap());
        let mut lane = open_lane(&disk, 0, None, &OPTIONS).unwrap();
        lane.state.set_format_level(9);
        records.iter().for_each(|(key, value)| lane.state.put(TABLE, key.clone().into(), value.clone().into()));
        let (segment, frozen) = (lane.wal.rotate(&[]).unwrap(), lane.state.freeze().unwrap());
        lane.checkpointer.write(frozen, segment).unwrap();
        lane.wal.drop_before(segment).unwrap();
        copy(&root.path().join("lane-0"), &kept.join("lane-0"));
    }
    copy(&kept, scratch.path());
    let disk: Arc<dyn Disk> = Arc::new(Directory::open(scratch.path()).unwrap());
    assert_eq!(table(&open_lane(&disk, 0, None, &OPTIONS).unwrap(), TABLE), records);
}

/// Version 4 of the lane's metadata: runs with tombstones and filters, and an unfinished merge.
#[test]
fn sorted_runs_are_read_back() {
    let (scratch, kept) = (tempfile::tempdir().unwrap(), fixture(VERSION).with_file_name("runs"));
    let key = |number: u8| format!("users/{number:02}:name").into_bytes();
    let later = |round: u8| (0..6).map(move |at| (key((round * 5 + at * 7) % 40), (at > 0).then_some(vec![round; 9])));
    let first = Vec::from_iter((0..30).map(|number| (key(number), Some(vec![0]))));
    let rounds = Vec::from_iter([first].into_iter().chain((1..4).map(|round| later(round).collect())));
    let open = |root: &Path| {
        let disk: Arc<dyn Disk> = Arc::new(Directory::open(root).unwrap());
        open_lane(&disk, 0, None, &Options { runs: RunLimits::TINY, ..OPTIONS }).unwrap()
    };
    if std::env::var_os("ANNULUS_WRITE_FIXTURES").is_some() {
        let root = tempfile::tempdir().unwrap();
        let mut lane = open(root.path());
        lane.state.set_format_level(16);
        for changes in rounds.clone() {
            for (key, value) in changes {
                match value {
                    Some(value) => lane.state.put(TABLE, key.into(), value.into()),
                    None => lane.state.delete(TABLE, key.into()),
                }
            }
            let (segment, frozen) = (lane.wal.rotate(&[]).unwrap(), lane.state.freeze().unwrap());
            lane.state.checkpointed(lane.checkpointer.write(frozen, segment).unwrap());
            lane.wal.drop_before(segment).unwrap();
        }
        copy(&root.path().join("lane-0"), &kept.join("lane-0"));
    }
    copy(&kept, scratch.path());
    let (lane, expected) = (open(scratch.path()), BTreeMap::from_iter(rounds.concat()));
    assert_eq!(lane.state.statistics().runs, 4);
    for (key, value) in &expected {
        let (prefix, mut listed) = (&key[..8], None);
        let visit = &mut |_: &[u8], value: &[u8]| {
            listed = Some(value.to_vec());
            ControlFlow::Continue(())
        };
        lane.state.range(TABLE, &[prefix, b":"].concat(), Some(&[prefix, b";"].concat()), visit).unwrap();
        assert_eq!((&lane.state.get(TABLE, key).unwrap().map(Vec::from), &listed), (value, value));
    }
    assert!(table(&lane, TABLE).into_iter().eq(expected.into_iter().filter_map(|(key, value)| Some((key, value?)))));
}
