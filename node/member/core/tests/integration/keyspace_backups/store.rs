//! A partition with keyspaces, and its content as clients and backups read it.

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use annulus_core::id::{GroupId, MomentId};
use annulus_core::lane::LogPosition;
use annulus_core::partition::keyspace::{
    self, Action, End, Failure, Header, Item, KeyRange, Name, Output, Position, Read, Scan, Settings, Txn, View,
};
use annulus_core::partition::moment::{self, RecordsQuery, Response};
use annulus_core::partition::{Applied, Command, Entry, Key, Partition, Rules};
use annulus_core::state::{MemoryState, State, TableId};
use annulus_types::keyspace_record::{self, KeyState, Origin, Row, Summary};
use annulus_types::record::{LIST_BYTES, Record};
use annulus_types::tally::Tally;
use bytes::Bytes;

pub const TABLE: TableId = TableId { group: GroupId(1), generation: 1 };
/// First key byte of the records of moments. Those of restores and keyspaces follow.
const MOMENT_RECORD: u8 = 0x0d;

/// The records of a backup.
pub type Content = BTreeMap<Key, Record>;

pub struct Store {
    pub state: MemoryState,
    pub partition: Partition,
    pub index: u64,
    pub clock_ms: u64,
    pub rules: Rules,
}

pub fn name(text: &str) -> Name {
    text.parse().unwrap()
}

pub fn key(number: u32) -> Bytes {
    format!("{number:04}").into()
}

pub fn tally(rows: &[Row]) -> Tally {
    let mut tally = Tally::default();
    rows.iter().for_each(|row| tally += row.tally());
    tally
}

impl Store {
    pub fn with(keyspaces: &[&str]) -> Self {
        let state = MemoryState::default();
        let mut store = Self {
            partition: Partition::load(&state, TABLE).unwrap(),
            state,
            index: 1,
            clock_ms: 0,
            rules: Rules::Third,
        };
        for keyspace in keyspaces {
            store.run(keyspace, keyspace::Command::Create(Settings::default())).unwrap();
        }
        store
    }

    pub fn apply(&mut self, command: Command) -> Applied {
        self.index += 1;
        let entry = Entry { clock_ms: self.clock_ms, rules: self.rules, command }.encode();
        self.partition.apply(&mut self.state, self.index, entry).unwrap()
    }

    pub fn run(&mut self, keyspace: &str, command: keyspace::Command) -> Result<Output, Failure> {
        match self.apply(Command::Keyspace(name(keyspace), command)) {
            Applied::Keyspace(applied) => applied.response.result,
            other => panic!("{other:?}"),
        }
    }

    pub fn put(&mut self, keyspace: &str, number: u32, value_bytes: usize, lease: i64) -> Result<Output, Failure> {
        let value = Some(vec![self.index as u8; value_bytes].into());
        let put = Action::Put { key: key(number), value, lease: Some(lease), with_previous: false };
        self.run(keyspace, keyspace::Command::Txn(Txn::of(put)))
    }

    pub fn delete(&mut self, keyspace: &str, from: u32, to: u32) -> Result<Output, Failure> {
        let range = KeyRange { start: key(from), end: End::Before(key(to)) };
        self.run(keyspace, keyspace::Command::Txn(Txn::of(Action::Delete { range, with_previous: false })))
    }

    /// Checks and reloads the partition, advances the clock, and does all work that is due.
    pub fn pass(&mut self, ms: u64) {
        self.partition.check(&self.state).unwrap();
        self.partition = Partition::load(&self.state, TABLE).unwrap();
        self.clock_ms += ms;
        for _ in 0..1000 {
            if self.partition.next_expiry_ms() > self.clock_ms {
                return self.partition.check(&self.state).unwrap();
            }
            self.apply(Command::Expire);
        }
        panic!("the background work does not end");
    }

    pub fn mark(&mut self) -> MomentId {
        let (id, after) = (MomentId(self.index), LogPosition::default());
        self.apply(Command::Moment(moment::Command::Mark { id, after, max_moments: 100, spare_bytes: 0 }));
        self.apply(Command::Moment(moment::Command::Settle { id, included: Vec::new(), keep_ms: 1 << 40 }));
        id
    }

    pub fn end(&mut self, id: MomentId) {
        self.apply(Command::Moment(moment::Command::End { id }));
    }

    pub fn header(&self, keyspace: &str) -> Option<Header> {
        self.partition.keyspace_header(&name(keyspace))
    }

    pub fn read(&self, keyspace: &str, read: Read) -> Output {
        self.partition.read_keyspace(&self.state, &name(keyspace), &read, self.clock_ms).unwrap().result.unwrap()
    }

    /// Reads the keys and leases of a keyspace as a client does.
    pub fn rows(&self, keyspace: &str) -> Vec<Row> {
        let Header { id, revision, .. } = self.header(keyspace).unwrap();
        let (view, mut rows, mut next) =
            (View { id, before: Position::after(revision) }, Vec::new(), Some(Bytes::new()));
        while let Some(start) = next {
            let read = Read::Page(view, Scan::of(KeyRange { start, end: End::Open }));
            let Output::Page(page) = self.read(keyspace, read) else { panic!("not a page") };
            for Item { key, head, value } in page.items {
                let (create_revision, mod_revision) = (head.create_revision, head.position.revision);
                let state = KeyState { create_revision, mod_revision, version: head.version, lease: head.lease, value };
                rows.push(Row::Key { key, state: Some(state) });
            }
            next = page.next;
        }
        let Output::Leases { leases, .. } = self.read(keyspace, Read::Leases { from: 0 }) else { panic!("no leases") };
        for lease in leases {
            let read = Read::Lease { lease, keys_from: None };
            let Output::Lease { ttl_ms, .. } = self.read(keyspace, read) else { panic!("not a lease") };
            rows.push(Row::Lease { lease, ttl_ms: Some(ttl_ms) });
        }
        rows
    }

    /// Returns the records that a backup of the current state must have.
    pub fn content(&self) -> Content {
        let mut content = Content::new();
        for keyspace::Status { name, settings, revision, keys, bytes, .. } in self.partition.keyspaces() {
            let (rows, id) = (self.rows(name.as_str()), self.header(name.as_str()).unwrap().id);
            let (summary, origin) =
                (Summary { settings, revision, keys, bytes, tally: tally(&rows) }, Origin { name, id });
            let entries = rows.into_iter().map(keyspace_record::Entry::Row);
            let records = entries.chain([keyspace_record::Entry::Summary(Some(summary))]).map(|it| it.encode(&origin));
            content.extend(records.map(|record| (record.key.clone(), record)));
        }
        content
    }

    pub fn page(&self, query: &RecordsQuery, max_bytes: usize) -> Response {
        self.partition.moment_keyspaces(&self.state, query, self.clock_ms, max_bytes).unwrap()
    }

    /// Reads all pages of a moment, with changing sizes.
    pub fn backup(&self, id: MomentId, since: Option<MomentId>) -> Content {
        let (mut content, mut query) = (Content::new(), RecordsQuery { id, since, from: Bytes::new() });
        for max_bytes in [1, 1000, 30_000, LIST_BYTES].into_iter().cycle() {
            let Response::Records { records, next } = self.page(&query, max_bytes) else { panic!("not readable") };
            assert!(records.iter().rev().skip(1).map(Record::bytes).sum::<usize>() < max_bytes);
            records.into_iter().for_each(|record| assert_eq!(content.insert(record.key.clone(), record), None));
            let Some(next) = next else { break };
            assert!(next > query.from);
            query.from = next;
        }
        content
    }

    /// Returns the number of records of moments, restores and keyspaces.
    pub fn stored_records(&self) -> usize {
        let mut count = 0;
        let visit = &mut |_: &[u8], _: &[u8]| {
            count += 1;
            ControlFlow::Continue(())
        };
        self.state.range(TABLE, &[MOMENT_RECORD], None, visit).unwrap();
        count
    }
}
