//! Encoding of the log entries, requests and responses of keyspaces.

use std::cmp::Ordering;
use std::ops::RangeInclusive;

use annulus_types::key::Consistency;
use annulus_types::keyspace::{MAX_OPERATIONS, Name, RequestLimits, Settings};
use annulus_types::keyspace_record::{KeyState, Row};
use annulus_types::tally::Tally;
use bytes::Bytes;

use crate::codec::{Codec, Omitted, Reader, Result, Writer, encodings};
use crate::partition::keyspace::model::{End, Event, Head, Item, KeyRange, LeaseId, Position, View};
use crate::partition::keyspace::request::{
    Action, ChangesQuery, Command, Comparison, Load, LoadMode, Read, Request, Scan, Target, Txn,
};
use crate::partition::keyspace::response::{
    ActionResult, Changes, Failure, Header, Loaded, Outcome, Output, Page, Response, Status,
};

const NESTED_TXN: u8 = 4;
/// Set in the quota of settings that have their own limits on requests.
const HAS_REQUEST_LIMITS: u64 = 1 << 63;

// Fields that records, requests and responses share.
encodings! {
    convert Name { Bytes, |name| name.bytes(), |bytes| Name::new(bytes).ok() }
    struct RequestLimits { bytes: u64, operations: u64 }
    fixed Position { revision: u64, operation: u32, number: u32 }
    struct View { id: u64, before: Position }
    fixed Head { position: Position, create_revision: u64, version: u64, lease: LeaseId, value_bytes: u32 }
}

impl Codec for Settings {
    fn write(writer: &mut Writer, Self { quota_bytes, history_ms, requests }: &Self) {
        let has_limits = *requests != RequestLimits::DEFAULT;
        writer.u64(if has_limits { quota_bytes | HAS_REQUEST_LIMITS } else { *quota_bytes });
        writer.u64(*history_ms);
        if has_limits {
            RequestLimits::write(writer, requests);
        }
    }

    fn read(reader: &mut Reader) -> Result<Self> {
        let (quota, history_ms) = (reader.u64()?, reader.u64()?);
        let requests =
            if quota & HAS_REQUEST_LIMITS == 0 { RequestLimits::DEFAULT } else { RequestLimits::read(reader)? };
        Ok(Self { quota_bytes: quota & !HAS_REQUEST_LIMITS, history_ms, requests })
    }
}

// Commands and reads.
encodings! {
    enum Request {
        1 => Write(name: Name, command: Command),
        2 => Read(name: Name, read: Read, consistency: Consistency),
        3 => Changes(name: Name, query: ChangesQuery),
        4 => List,
    }
    enum Command {
        1 => Create(settings: Settings),
        2 => Configure { quota_bytes: Option<u64>, history_ms: Option<u64>, request_bytes: Omitted, operations: Omitted }
            if request_bytes.is_none() && operations.is_none(),
        3 => Delete,
        4 => Txn(txn: Txn),
        5 => Compact(revision: u64),
        6 => Grant { lease: LeaseId, ttl_ms: u64 },
        7 => Revoke(lease: LeaseId),
        8 => KeepAlive(leases: Vec<LeaseId>),
        9 => Load(load: Load),
        10 => Configure {
            quota_bytes: Option<u64>, history_ms: Option<u64>, request_bytes: Option<u64>, operations: Option<u64>,
        },
        11 => RevokeWithin(lease: LeaseId, prefixes: Vec<Bytes>),
    }
    enum Read {
        1 => Status,
        2 => Txn(txn: Txn),
        3 => Page(view: View, scan: Scan),
        4 => Values(view: View, positions: Vec<Position>),
        5 => Await(view: View),
        6 => Lease { lease: LeaseId, keys_from: Option<Bytes> },
        7 => Leases { from: LeaseId },
        8 => Loaded { id: u64, from: Bytes },
        9 => Unchanged { view: View, range: KeyRange, since: u64 },
        10 => Size,
        11 => KeysByRevision(view: View, from: Position),
        12 => LeaseRows { id: u64, from: Bytes },
        13 => Attached { lease: LeaseId, from: Bytes },
    }
    struct ChangesQuery { id: u64, from: Position, range: KeyRange, with_previous: bool, max_bytes: u32, waits: bool }

    struct Txn { comparisons: Vec<Comparison>, then: Vec<Action>, otherwise: Vec<Action> }
    struct Comparison { range: KeyRange, order: Order, target: Target }
    enum Order for Option<Ordering> {
        0 => [Some(Ordering::Equal)],
        1 => [Some(Ordering::Greater)],
        2 => [Some(Ordering::Less)],
        3 => None,
    }
    enum Target {
        1 => Version(version: i64),
        2 => CreateRevision(revision: i64),
        3 => ModRevision(revision: i64),
        4 => Lease(lease: LeaseId),
        5 => Value(value: Bytes),
    }
    enum Action {
        1 => Range { scan: Scan, revision: Option<u64> },
        2 => Put { key: Bytes, value: Option<Bytes>, lease: Option<LeaseId>, with_previous: bool },
        3 => Delete { range: KeyRange, with_previous: bool },
        NESTED_TXN => Txn(txn: NestedTxn),
    }
    struct Scan {
        range: KeyRange, mod_revisions: RangeInclusive<u64>, create_revisions: RangeInclusive<u64>, limit: u64,
        with_values: bool, counts_all: bool,
    }
    struct KeyRange { start: Bytes, end: End }
    enum End {
        1 => Single,
        2 => Before(end: Bytes),
        3 => Open,
    }
}

/// A transaction inside another one. The edge accepts 32 levels, far fewer than the limit here, [`MAX_OPERATIONS`].
struct NestedTxn;

impl Codec<Txn> for NestedTxn {
    fn write(writer: &mut Writer, txn: &Txn) {
        Txn::write(writer, txn);
    }

    fn read(reader: &mut Reader) -> Result<Txn> {
        reader.nested(MAX_OPERATIONS, Txn::read)
    }
}

/// Writes an action of an unfinished revision.
pub(super) fn write_action(writer: &mut Writer, action: &Action) {
    Action::write(writer, action);
}

/// Reads an action of an unfinished revision, which is never a transaction.
pub(super) fn read_action(reader: &mut Reader) -> Result<Action> {
    if reader.peek()? == NESTED_TXN { Err(reader.out_of_range()) } else { Action::read(reader) }
}

// Commands that restore a keyspace, and their results.
encodings! {
    enum Load {
        1 => Begin { restore: u64, mode: LoadMode, settings: Settings },
        2 => Rows { id: u64, step: u64, rows: Vec<Row> },
        3 => Finish { id: u64, tally: Tally, version_base: u64 },
        4 => Cancel { id: u64 },
    }
    enum LoadMode {
        1 => New,
        2 => Replace,
        3 => Store,
        4 => [LoadMode::Import { replaces: false }],
        5 => [LoadMode::Import { replaces: true }],
    }
    enum Row {
        1 => Lease { lease: LeaseId, ttl_ms: Option<u64> },
        2 => Key { key: Bytes, state: Option<KeyState> },
    }
    struct KeyState { create_revision: u64, mod_revision: u64, version: u64, lease: LeaseId, value: Bytes }
    enum Loaded {
        1 => Loading { id: u64, step: u64 },
        2 => Serving,
        3 => Gone,
        4 => Mismatch,
    }
}

// Responses.
encodings! {
    struct Response { header: Header, result: OutputOrFailure }
    struct Header { id: u64, revision: u64, compacted: u64, term: u64 }
    enum OutputOrFailure for std::result::Result<Output, Failure> {
        0 => Err(failure: Failure),
        1 => Ok(output: Output),
    }
    enum Failure {
        0 => NoKeyspace,
        1 => KeyspaceExists,
        2 => TooManyKeyspaces,
        3 => Replaced,
        4 => Compacted,
        5 => FutureRevision,
        6 => KeyNotFound,
        7 => LeaseNotFound,
        8 => KeyAndLeaseNotFound,
        9 => LeaseExists,
        10 => QuotaExceeded,
        11 => ComparesTooMuch,
        12 => Blocked,
        13 => KeyOutsidePrefixes,
    }
    enum Output {
        1 => Done,
        2 => Status(status: Box<Status>),
        3 => List(statuses: Vec<Status>),
        4 => Txn(outcome: Outcome),
        5 => Page(page: Page),
        6 => Values(values: Vec<Bytes>),
        7 => KeptAlive(ttls_ms: Vec<u64>),
        8 => Lease { ttl_ms: u64, remaining_ms: u64, keys: Vec<Bytes>, next: Option<Bytes> },
        9 => Leases { leases: Vec<LeaseId>, next: Option<LeaseId> },
        10 => Changes(changes: Changes),
        11 => Load(loaded: Loaded),
        12 => Rows { rows: Vec<Row>, next: Option<Bytes> },
    }
    struct Status {
        name: Name, settings: Settings, revision: u64, compacted: u64, keys: u64, leases: u64, bytes: u64,
        history_bytes: u64,
    }
    struct Outcome { revision: u64, path: Vec<bool>, results: Vec<ActionResult> }
    struct ActionResult { revision: u64, view: View, deleted: Option<u64>, page: Option<Page> }
    struct Page { items: Vec<Item>, count: u64, matched: u64, next: Option<Bytes> }
    struct Item { key: Bytes, head: Head, value: Bytes }
    struct Changes { events: Vec<Event>, next: Position, is_current: bool }
    struct Event { item: Item, previous: Option<Item> }
}
