//! The responses of a keyspace. Each has a limited size, and the caller reads the rest of a large result from its view.

use annulus_types::keyspace::{Name, Settings};
use annulus_types::keyspace_record::Row;
use bytes::Bytes;

use crate::partition::keyspace::model::{Event, Item, LeaseId, Position, View};
use crate::partition::keyspace::record::OVERHEAD_BYTES;
use crate::partition::keyspace::request::Scan;

/// A response ends with the item that reaches this size.
pub const PAGE_BYTES: usize = 512 * 1024;
/// Limit on the items in the response to a write. It is small, because one round can apply thousands of writes.
pub const WRITE_RESPONSE_BYTES: usize = 32 * 1024;
/// Maximum number of keys that the comparisons of a transaction read, including deleted keys that are not compacted.
pub const MAX_COMPARED_KEYS: usize = 131_072;

/// The response to a request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Response {
    pub header: Header,
    pub result: Result<Output, Failure>,
}

/// The state of the keyspace after the request. If there is no such keyspace, only `term` is set.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Header {
    /// Increases when a keyspace with this name is created again, or restored. It depends on other keyspaces, so clients must not see it.
    pub id: u64,
    pub revision: u64,
    /// New reads and watches below this revision are rejected.
    pub compacted: u64,
    /// The Raft term of the responding replica.
    pub term: u64,
}

/// The result of a successful request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Output {
    Done,
    Status(Box<Status>),
    /// Ordered by name.
    List(Vec<Status>),
    Txn(Outcome),
    Page(Page),
    Values(Vec<Bytes>),
    /// The TTL of each lease in milliseconds, or 0 if it does not exist.
    KeptAlive(Vec<u64>),
    Lease {
        ttl_ms: u64,
        remaining_ms: u64,
        keys: Vec<Bytes>,
        next: Option<Bytes>,
    },
    Leases {
        leases: Vec<LeaseId>,
        next: Option<LeaseId>,
    },
    Changes(Changes),
    Load(Loaded),
    Rows {
        rows: Vec<Row>,
        next: Option<Bytes>,
    },
}

/// The state of a load.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Loaded {
    /// `step` is the highest one that was started, or `u64::MAX` if the rows are verified.
    Loading { id: u64, step: u64 },
    /// The header describes the restored keyspace.
    Serving,
    /// The load was removed, or never existed.
    Gone,
    /// The rows do not have the tally of the backup.
    Mismatch,
}

/// The reason why a request had no effect.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Failure {
    NoKeyspace,
    KeyspaceExists,
    TooManyKeyspaces,
    /// The keyspace has another id than the request. If the header has a lower id, the replica lags.
    Replaced,
    Compacted,
    FutureRevision,
    KeyNotFound,
    LeaseNotFound,
    /// A put lacks both. etcd reports the lease for a single put, and the key for a transaction.
    KeyAndLeaseNotFound,
    LeaseExists,
    QuotaExceeded,
    /// The comparisons exceed [`MAX_COMPARED_KEYS`].
    ComparesTooMuch,
    /// The keyspace must first finish large writes or remove history, or the replica lags behind a view. The router retries
    /// until the deadline.
    Blocked,
    /// The lease has a key that the caller may not delete.
    KeyOutsidePrefixes,
}

/// The settings and the size of a keyspace.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Status {
    pub name: Name,
    pub settings: Settings,
    pub revision: u64,
    pub compacted: u64,
    pub keys: u64,
    pub leases: u64,
    /// Size of the current keys and leases, which the quota limits.
    pub bytes: u64,
    pub history_bytes: u64,
}

/// The result of a transaction.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Outcome {
    /// The revision after the transaction. If the header has a lower one, the changes are certain, but not visible yet. The
    /// caller must then await [`Outcome::unfinished`] before it responds, and report an unknown outcome if that fails.
    pub revision: u64,
    /// Whether the comparisons were true: first for the transaction, then for each nested one that ran, depth first.
    pub path: Vec<bool>,
    /// One for each range, put and delete that ran, in their order.
    pub results: Vec<ActionResult>,
}

/// The result of a range, a put or a delete.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ActionResult {
    /// The revision after this operation.
    pub revision: u64,
    /// The state that a range reads, or the state before a put or a delete.
    pub view: View,
    /// Number of deleted keys. `None` if the operation is unfinished: then count its range in the view.
    pub deleted: Option<u64>,
    /// The first page of `Action::scan`. If the response had no room for it, read it from the view.
    pub page: Option<Page>,
}

/// A part of a scan. The counts cover the keys before `next`.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Page {
    pub items: Vec<Item>,
    /// Number of keys, regardless of the limit and the revision filters.
    pub count: u64,
    /// Number of keys that pass the revision filters, regardless of the limit.
    pub matched: u64,
    /// The start of the rest of the range. A page can be empty.
    pub next: Option<Bytes>,
}

/// A part of the history.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Changes {
    pub events: Vec<Event>,
    /// The `from` of the next query, at least that of this one. All revisions below its revision are complete.
    pub next: Position,
    /// Whether the replica has a leader, and keeps up with it.
    pub is_current: bool,
}

impl Status {
    /// Returns the size of the keys and values.
    pub fn content_bytes(&self) -> u64 {
        self.bytes.saturating_sub((self.keys + self.leases) * OVERHEAD_BYTES)
    }
}

impl Outcome {
    /// Returns the view that the caller must await, if the changes are not visible yet.
    pub fn unfinished(&self, header: &Header) -> Option<View> {
        (header.revision < self.revision).then(|| View { id: header.id, before: Position::after(self.revision) })
    }
}

/// The result of a log entry. Only the replica that responds reads the pages.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Applied {
    pub response: Response,
    /// The scans of a transaction, each with the index of its result.
    pub scans: Vec<(usize, Scan)>,
}

impl Response {
    /// Calls `visit` with each value in the response.
    pub fn visit_values(&mut self, mut visit: impl FnMut(&mut Bytes)) {
        let mut visit_item = |item: &mut Item| visit(&mut item.value);
        match &mut self.result {
            Ok(Output::Txn(outcome)) => {
                let pages = outcome.results.iter_mut().flat_map(|result| &mut result.page);
                pages.flat_map(|page| &mut page.items).for_each(visit_item);
            }
            Ok(Output::Page(page)) => page.items.iter_mut().for_each(visit_item),
            Ok(Output::Changes(changes)) => {
                for Event { item, previous } in &mut changes.events {
                    previous.iter_mut().chain([item]).for_each(&mut visit_item);
                }
            }
            Ok(Output::Values(values)) => values.iter_mut().for_each(visit),
            _ => {}
        }
    }
}
