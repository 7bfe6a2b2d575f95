//! Exchanges of replicas that relieve a full disk, with a model of the groups and the disks.

use std::collections::BTreeSet;
use std::time::Duration;

use annulus_core::id::{ClusterId, GroupId, MemberId};
use annulus_core::map::balance::{BALANCE_LEVEL, Balancer};
use annulus_core::map::change::Entry;
use annulus_core::map::report::{Disk, Usage};
use annulus_core::map::{Change, Map, Member, MemberState, Reason, Report, Reports, command, planner};
use annulus_core::time::Instant;
use bytes::Bytes;
use proptest::collection::vec;
use proptest::prelude::*;

use crate::groups::Groups;

const MIB: u64 = 1 << 20;
const SECOND: Duration = Duration::from_secs(1);

/// A store whose moves succeed at once.
struct Store {
    map: Map,
    groups: Groups,
    reports: Reports,
    balancer: Balancer,
    now: Instant,
    /// For each partition, the size of the keys of `/v1`, and that of the keyspaces.
    sizes: Vec<(u64, u64)>,
    disks: Vec<u64>,
    /// If set, a disk never reports less than it did before.
    highest_used: Option<Vec<u64>>,
    silent: Option<MemberId>,
}

impl Store {
    fn new(disks_mib: &[u64], zones: u64) -> Self {
        let member = |number: u64| Member {
            id: MemberId::new(number).unwrap(),
            name: format!("node-{number}"),
            zone: format!("zone-{}", number % zones),
            weight: 100,
            state: MemberState::Active,
            client_address: format!("node-{number}:1"),
            peer_address: format!("node-{number}:2"),
            admin_address: format!("node-{number}:3"),
        };
        let members = (1..=disks_mib.len() as u64).map(member).collect();
        let map = Map { level: BALANCE_LEVEL, ..Map::bootstrap(ClusterId([1; 16]), 32, 3, members).unwrap() };
        Self {
            groups: Groups::of(&map),
            map,
            reports: Reports::new(Instant(0), SECOND),
            balancer: Balancer::default(),
            now: Instant(0),
            sizes: vec![(MIB, 0); 32],
            disks: disks_mib.iter().map(|size| size * MIB).collect(),
            highest_used: None,
            silent: None,
        }
    }

    /// Returns a store in which the first member is 80 % full, because four of its partitions have this size.
    fn with_full_member(size: (u64, u64)) -> Self {
        let mut store = Self::new(&[1000, 2000, 2000, 2000, 2000, 2000], 3);
        let first = store.map.members[0].id;
        let held = store.map.assignments.iter().zip(&mut store.sizes).filter(|(it, _)| it.replicas.contains(&first));
        held.take(4).for_each(|(_, own)| *own = size);
        store
    }

    fn used(&self, member: usize) -> u64 {
        let id = self.map.members[member].id;
        let held = self.map.assignments.iter().zip(&self.sizes).filter(|(it, _)| it.replicas.contains(&id));
        held.map(|(_, (keys, keyspaces))| keys + keyspaces).sum()
    }

    fn report(&mut self, member: usize) {
        let (id, mut used) = (self.map.members[member].id, self.used(member));
        if let Some(highest) = &mut self.highest_used {
            highest[member] = highest[member].max(used);
            used = highest[member];
        }
        let size = |group: GroupId| group.partition().map_or((0, 0), |partition| self.sizes[partition.0 as usize]);
        let led = self.map.groups().map(|group| self.groups.report(group)).filter(|(leader, _)| *leader == id);
        let mut groups: Vec<_> = led.map(|(_, report)| report).collect();
        groups.iter_mut().for_each(|report| report.bytes = size(report.group).0 + size(report.group).1);
        let keyspace_bytes = groups.iter().map(|it| (it.group, size(it.group).1)).filter(|it| it.1 > 0).collect();
        let disk = Disk { free_bytes: self.disks[member].saturating_sub(used), total_bytes: self.disks[member] };
        let usage = Some(Usage { disk: Some(disk), keyspace_bytes });
        if self.silent != Some(id) {
            self.reports.take(self.now, id, Report { epoch: self.map.epoch, groups, usage });
        }
    }

    /// Lets time pass, and returns the explanations of the exchanges.
    fn run(&mut self, seconds: u32) -> Vec<String> {
        let mut explanations = Vec::new();
        for _ in 0..seconds {
            self.now = self.now + SECOND;
            self.map.groups().for_each(|group| while self.groups.act(group, &self.map) {});
            (0..self.disks.len()).for_each(|member| self.report(member));
            let next = planner::next(&self.map, &self.reports, self.now);
            if let Some((next, reason)) = next.or_else(|| self.balancer.next(&self.map, &self.reports, self.now)) {
                if let Reason::Balance(message) = &reason {
                    explanations.push(message.clone());
                }
                self.map = Change::between(&self.map, &next, reason, 0).unwrap().apply(&self.map).unwrap();
            }
        }
        explanations
    }

    fn replicas(&self) -> Vec<BTreeSet<MemberId>> {
        self.map.assignments.iter().map(|it| it.replicas.iter().copied().collect()).collect()
    }
}

#[test]
fn a_disk_that_keyspaces_fill_is_relieved() {
    let mut store = Store::with_full_member((MIB, 196 * MIB));
    assert_eq!(store.run(20), [""; 0], "a short peak moves nothing");
    let explanations = store.run(300);
    assert_eq!(explanations.len(), 1);
    assert!(explanations[0].starts_with("the disk of node-1 is 80 % full, and that of node-4 "), "{explanations:?}");
    assert!(explanations[0].contains("moves to node-4 with 196 MiB of keyspaces"), "{explanations:?}");
    assert_eq!((store.used(0), store.map.is_settled()), (604 * MIB, true));
}

#[test]
fn other_keys_cause_no_exchange() {
    let mut store = Store::with_full_member((197 * MIB, 0));
    assert_eq!(store.run(100), [""; 0]);
    store.sizes.iter_mut().for_each(|(_, keyspaces)| *keyspaces = 1024);
    assert_eq!(store.run(100), [""; 0]);
}

#[test]
fn the_full_member_needs_room_for_the_small_replica() {
    let mut store = Store::with_full_member((0, 120 * MIB));
    store.sizes.iter_mut().filter(|(_, keyspaces)| *keyspaces == 0).for_each(|(keys, _)| *keys = 40 * MIB);
    assert_eq!((store.used(0), store.run(100).len()), (960 * MIB, 0));
    store.disks[0] = 1100 * MIB;
    assert_ne!(store.run(100).len(), 0);
}

#[test]
fn an_exchange_waits_for_all_leaders_and_for_the_level() {
    let mut store = Store::with_full_member((MIB, 196 * MIB));
    store.map.level = BALANCE_LEVEL - 1;
    assert_eq!(store.run(100), [""; 0]);
    (store.map.level, store.silent) = (BALANCE_LEVEL, Some(store.map.members[1].id));
    assert_eq!(store.run(100), [""; 0]);
    store.silent = None;
    assert_eq!(store.run(100).len(), 1);
}

#[test]
fn sizes_that_rise_and_fall_cause_no_further_exchange() {
    let mut store = Store::with_full_member((MIB, 196 * MIB));
    assert_eq!(store.run(100).len(), 1);
    for size in [170, 220, 180, 210].repeat(3) {
        store.sizes.iter_mut().filter(|(_, keyspaces)| *keyspaces > 0).for_each(|(_, it)| *it = size * MIB);
        assert_eq!(store.run(60), [""; 0]);
    }
}

/// Added in format level 14.
#[test]
fn the_entry_of_an_exchange_is_read() {
    let bytes = Bytes::from_static(include_bytes!("../fixtures/map-entry-balance"));
    let entry = Entry::decode(bytes.clone()).unwrap();
    assert!(matches!(&entry, Entry::Change(Change { reason: Reason::Balance(text), .. }) if text == "full"));
    assert_eq!(entry.encode(), bytes);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]

    #[test]
    fn exchanges_end_and_never_return_to_an_assignment(
        disks in vec(600..1600_u64, 4..9),
        zones in 1..4_u64,
        keyspaces in vec((0..32_usize, 20..300_u64), 1..12),
        disks_never_shrink: bool,
    ) {
        let mut store = Store::new(&disks, zones);
        store.highest_used = disks_never_shrink.then(|| vec![0; disks.len()]);
        keyspaces.into_iter().for_each(|(partition, size)| store.sizes[partition].1 += size * MIB);
        let counts = |map: &Map| Vec::from_iter(map.members.iter().map(|member| map.held_by(member.id)));
        let (before, mut seen) = (counts(&store.map), BTreeSet::from([store.replicas()]));
        while !(0..60).all(|_| store.run(1).is_empty()) {
            store.run(10);
            prop_assert!(store.map.is_settled() && seen.insert(store.replicas()) && seen.len() < 40);
            let mut solved = store.map.clone();
            command::retarget(&mut solved);
            prop_assert!(solved.is_settled(), "the solver would move replicas");
            prop_assert_eq!(counts(&store.map), before.clone());
        }
    }
}
