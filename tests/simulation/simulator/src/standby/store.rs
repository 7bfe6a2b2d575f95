//! The partitions of one store, and their content as clients read it.

use std::collections::BTreeMap;

use annulus_core::id::{ClusterId, GroupId, MomentId};
use annulus_core::partition::keyspace::{self, End, KeyRange, Name, Output, Position, Read, View};
use annulus_core::partition::standby::{Response, Section, Status};
use annulus_core::partition::{Applied, Command, Entry, Item, Key, Partition, Rules, Scan};
use annulus_core::state::{MemoryState, TableId};
use annulus_types::keyspace_record::{KeyState, Row, Summary};
use annulus_types::record::{Content, Record};
use annulus_types::ring::partition_of;
use annulus_types::tally::Tally;
use bytes::Bytes;

const TABLE: TableId = TableId { group: GroupId(1), generation: 1 };

/// The keys of `/v1`. A deadline is the remaining time.
pub(super) type Keys = BTreeMap<Key, Content>;

/// A keyspace as a client reads it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Keyspace {
    pub(super) id: u64,
    pub(super) summary: Summary,
    pub(super) keys: Vec<Row>,
    pub(super) leases: Vec<Row>,
}

pub(super) struct Store {
    pub(super) id: ClusterId,
    pub(super) partitions: Vec<Replica>,
}

pub(super) struct Replica {
    state: MemoryState,
    pub(super) machine: Partition,
    index: u64,
    pub(super) clock_ms: u64,
}

impl Store {
    pub(super) fn new(id: u8, partitions: u32) -> Self {
        let replica = |_| {
            let state = MemoryState::default();
            Replica { machine: Partition::load(&state, TABLE).expect("no records"), state, index: 0, clock_ms: 0 }
        };
        Self { id: ClusterId([id; 16]), partitions: (0..partitions).map(replica).collect() }
    }

    pub(super) fn partition_of(&self, name: &[u8]) -> usize {
        partition_of(name, self.partitions.len() as u32).0 as usize
    }

    pub(super) fn statuses(&self) -> Vec<Status> {
        self.partitions.iter().map(|it| it.machine.standby_status(it.index, it.clock_ms)).collect()
    }

    /// Returns the current keys, or those of a moment.
    pub(super) fn keys(&self, moment: Option<MomentId>) -> Keys {
        let scan = Scan { prefix: Bytes::new(), after: None, limit: 1000, values: true, sizes: false, txns: None };
        let page = |Replica { state, machine, clock_ms, .. }: &Replica| match moment {
            Some(id) => {
                machine.scan_moment(state, id, &scan, *clock_ms).expect("a read").expect("the point is readable")
            }
            None => machine.scan(state, &scan, *clock_ms).expect("a read"),
        };
        let entry = |(key, Item { version, value, ttl_ms })| {
            (Key::new(key).expect("a key"), Content { version, deadline_ms: ttl_ms, value })
        };
        self.partitions.iter().flat_map(|replica| page(replica).items).map(entry).collect()
    }

    pub(super) fn keyspaces(&self) -> BTreeMap<Name, Keyspace> {
        self.partitions.iter().flat_map(Replica::keyspaces).collect()
    }
}

impl Replica {
    pub(super) fn apply(&mut self, command: Command) -> Applied {
        self.index += 1;
        let entry = Entry { clock_ms: self.clock_ms, rules: Rules::Fifth, command }.encode();
        let applied = self.machine.apply(&mut self.state, self.index, entry).expect("the entry is valid");
        self.clock_ms = self.machine.clock_ms();
        applied
    }

    /// Checks the invariants, and forgets all that is not in the records.
    pub(super) fn restart(&mut self) {
        self.machine.check(&self.state).expect("a read");
        self.machine = Partition::load(&self.state, TABLE).expect("a read");
    }

    /// Returns all pages of the current records.
    pub(super) fn records(&self, section: &Section) -> Vec<Record> {
        let (mut all, mut rest) = (Vec::new(), Some(Bytes::new()));
        while let Some(from) = rest {
            let page = self.machine.standby_records(&self.state, section, &from).expect("a read");
            let Response::Records { records, next } = page else { panic!("{page:?}") };
            all.extend(records);
            rest = next;
        }
        all
    }

    pub(super) fn keyspaces(&self) -> BTreeMap<Name, Keyspace> {
        let read = |keyspace::Status { name, settings, revision, .. }| {
            let id = self.machine.keyspace_header(&name).expect("the keyspace is listed").id;
            let (keys, leases) = (self.rows(&name, View { id, before: Position::after(revision) }), self.leases(&name));
            let mut tally = Tally::default();
            keys.iter().chain(&leases).for_each(|row| tally += row.tally());
            (name, Keyspace { id, summary: Summary { settings, revision, keys: 0, bytes: 0, tally }, keys, leases })
        };
        self.machine.keyspaces().map(read).collect()
    }

    pub(super) fn read(&self, name: &Name, read: &Read) -> Output {
        let response = self.machine.read_keyspace(&self.state, name, read, self.clock_ms).expect("a read");
        response.result.expect("the keyspace is readable")
    }

    fn rows(&self, name: &Name, view: View) -> Vec<Row> {
        let (mut rows, mut next) = (Vec::new(), Some(Bytes::new()));
        while let Some(start) = next {
            let read = Read::Page(view, keyspace::Scan::of(KeyRange { start, end: End::Open }));
            let Output::Page(page) = self.read(name, &read) else { panic!("a page") };
            for keyspace::Item { key, head, value } in page.items {
                let (create_revision, mod_revision) = (head.create_revision, head.position.revision);
                let state = KeyState { create_revision, mod_revision, version: head.version, lease: head.lease, value };
                rows.push(Row::Key { key, state: Some(state) });
            }
            next = page.next;
        }
        rows
    }

    fn leases(&self, name: &Name) -> Vec<Row> {
        let Output::Leases { leases, .. } = self.read(name, &Read::Leases { from: 0 }) else { panic!("a list") };
        let row = |lease| match self.read(name, &Read::Lease { lease, keys_from: None }) {
            Output::Lease { ttl_ms, .. } => Row::Lease { lease, ttl_ms: Some(ttl_ms) },
            other => panic!("{other:?}"),
        };
        leases.into_iter().map(row).collect()
    }
}
