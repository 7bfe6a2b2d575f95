//! Serves the reads of a partition. Nothing here changes a replica.

use std::time::Duration;

use annulus_types::key::Consistency;
use annulus_types::record::{LIST_BYTES, Record};

use crate::bugs::{Bug, planted};
use crate::partition::keyspace::{self, Header, Output};
use crate::partition::moment::{self, Read, Response};
use crate::partition::usage::{self, Holds, MAX_HOLDS};
use crate::partition::{Page, Partition, Scan, standby, txn};
use crate::replica::error::Error;
use crate::replica::leadership::Leadership;
use crate::replica::node::Node;
use crate::replica::pace::{Pace, Purpose};
use crate::replica::replies;
use crate::replica::requests::txns::Transactions;
use crate::request::{MAX_TXNS_LISTED, Operation, Refusal, Reply};
use crate::state::State;
use crate::time::Instant;

/// A page of a backup has this fraction of the rate limit. Clients wait while a page is read, so a low rate needs small pages.
const PAGES_PER_SECOND: u64 = 64;

/// A partition at one time.
pub struct Reader<'a> {
    now: Instant,
    clock_ms: u64,
    state: &'a dyn State,
    node: &'a Node,
    partition: &'a Partition,
}

impl<'a> Reader<'a> {
    /// Prepares reads at the time `now`, at which the partition clock is `clock_ms`.
    pub fn new(now: Instant, clock_ms: u64, state: &'a dyn State, node: &'a Node, partition: &'a Partition) -> Self {
        Self { now, clock_ms, state, node, partition }
    }

    /// Returns the reply to a get, if this replica may read the key now and the read succeeds.
    pub fn get_at_once(&self, leadership: &Leadership, operation: &Operation) -> Option<Reply> {
        let Self { now, clock_ms, state, node, partition } = *self;
        let may_read = match (operation.consistency()?, operation) {
            (Consistency::Stale, _) => true,
            (Consistency::Linearizable, Operation::Get { key, .. }) => {
                leadership.may_read(node, now) && partition.hides(key).is_none()
            }
            (Consistency::Linearizable, _) => {
                leadership.may_read(node, now) || node.leads() && planted(Bug::KeyspaceReadWithoutLease)
            }
            (Consistency::Quorum, _) => false,
        };
        match operation {
            _ if !may_read => None,
            Operation::Get { key, .. } => partition.get_at(state, key, clock_ms).ok().map(Reply::Get),
            Operation::Keyspace(request) => self.read_keyspace(request).ok(),
            _ => None,
        }
    }

    /// Returns the page with the keys before `end`, or `None` if the scan would have to wait.
    pub fn scan_at_once(
        &self,
        leadership: &Leadership,
        scan: &Scan,
        consistency: Consistency,
        end: Option<&[u8]>,
        read_bytes: &mut usize,
    ) -> Result<Option<Page>, Error> {
        let Self { now, clock_ms, state, node, partition } = *self;
        let is_current = match consistency {
            Consistency::Stale => true,
            Consistency::Linearizable => {
                node.leads() && leadership.may_read(node, now) && partition.hides_any(&scan.prefix).is_none()
            }
            Consistency::Quorum => false,
        };
        Ok(is_current.then(|| partition.scan_before(state, scan, end, clock_ms, read_bytes)).transpose()?)
    }

    /// Serves a read. The caller has checked its consistency.
    pub fn read(&self, operation: &Operation, txns: &Transactions, pace: &mut Pace) -> Result<Reply, Error> {
        let Self { now, clock_ms, state, node, partition } = *self;
        Ok(match operation {
            Operation::Get { key, .. } => Reply::Get(partition.get_at(state, key, clock_ms)?),
            Operation::Scan { scan, .. } => {
                let page = partition.scan(state, scan, clock_ms)?;
                Reply::Scan(Page { txns: txns.report(node, now, scan), ..page })
            }
            Operation::GetMany { keys, .. } => {
                partition.get_many(state, keys)?.map_or(Reply::Txn(txn::Outcome::ReadsTooMuch), Reply::Many)
            }
            Operation::ReadTxn { name, .. } => Reply::KnownTxn(partition.known_of(state, name, clock_ms)?),
            Operation::ListTxns { .. } => Reply::Txns(partition.open_txns(state, clock_ms, 0, MAX_TXNS_LISTED)?),
            Operation::ReadLock { name, .. } => Reply::LockView(partition.view_lock(state, name, clock_ms)?),
            Operation::ListLocks { scan, .. } => {
                let (locks, more) = partition.list_locks(state, scan, clock_ms)?;
                Reply::Locks { locks, more, index: Some(node.applied().index) }
            }
            Operation::Moment(moment::Request::Read(read)) => self.read_moment(read, pace)?,
            Operation::Keyspace(request) => self.read_keyspace(request)?,
            Operation::Usage(request) => self.read_usage(request, txns)?,
            Operation::ReadRestore => Reply::Restore(partition.restore_status()),
            Operation::Standby(standby::Request::Records { section, from }) => {
                Reply::Standby(partition.standby_records(state, section, from)?)
            }
            Operation::Standby(_) => Reply::Standby(standby::Response::Status(
                partition.standby_status(node.applied().index, clock_ms).into(),
            )),
            Operation::Check(_) => Reply::Check(partition.check_status()),
            // The operation is for the other kind of group, so the sender has a different map.
            _ => Reply::Refused(Refusal::NoReplica),
        })
    }

    /// Reads a keyspace, or lists all of them.
    fn read_keyspace(&self, request: &keyspace::Request) -> Result<Reply, Error> {
        let response = match request {
            keyspace::Request::Read(name, read, _) => {
                self.partition.read_keyspace(self.state, name, read, self.clock_ms)?
            }
            keyspace::Request::List => {
                let result = Ok(Output::List(self.partition.keyspaces().collect()));
                keyspace::Response { header: Header::default(), result }
            }
            keyspace::Request::Changes(..) => unreachable!("the watchers serve changes"),
            keyspace::Request::Write(..) => unreachable!("the caller proposes writes"),
        };
        Ok(replies::keyspace(self.node, response))
    }

    /// Reads a moment. The pages of a backup have a rate limit.
    fn read_moment(&self, read: &Read, pace: &mut Pace) -> Result<Reply, Error> {
        let Self { now, clock_ms, state, partition, .. } = *self;
        let gone = Reply::Moment(Response::Gone);
        let page = |query, max_bytes| match read {
            Read::Keyspaces(_) => partition.moment_keyspaces(state, query, clock_ms, max_bytes),
            _ => partition.moment_records(state, query, clock_ms, max_bytes),
        };
        Ok(match read {
            Read::List => {
                let moments = partition.moments_at(clock_ms).filter(|moment| !moment.is_pinned());
                Reply::Moment(Response::Moments { clock_ms, moments: moments.collect() })
            }
            Read::Get { id, key } => partition.get_in_moment(state, *id, key, clock_ms)?.map_or(gone, Reply::Get),
            Read::Scan { id, scan } => partition.scan_moment(state, *id, scan, clock_ms)?.map_or(gone, Reply::Scan),
            Read::Tally { id } => Reply::Moment(partition.read_moment_tally(state, *id, clock_ms)?),
            // The archive of changes must keep up with the clients, so it has no rate limit.
            Read::Records(query) | Read::Keyspaces(query) if query.since.is_some() => {
                Reply::Moment(page(query, LIST_BYTES)?)
            }
            Read::Records(_) | Read::Keyspaces(_) if !pace.allows(now, Purpose::Background) => {
                Reply::Moment(Response::Throttled { wait_us: micros(pace.wait(now, Purpose::Background)) })
            }
            Read::Records(query) | Read::Keyspaces(query) => {
                let max_bytes = usize::try_from(pace.background_rate() / PAGES_PER_SECOND).unwrap_or(LIST_BYTES);
                let response = page(query, max_bytes)?;
                if let Response::Records { records, .. } = &response {
                    pace.sent(records.iter().map(Record::bytes).sum(), Purpose::Background);
                }
                Reply::Moment(response)
            }
        })
    }

    /// Reads the partition's usage, or the holds of its transactions.
    fn read_usage(&self, request: &usage::Request, txns: &Transactions) -> Result<Reply, Error> {
        let Self { clock_ms, state, partition, .. } = *self;
        let holds = |view: txn::View| {
            let mut resources: Vec<txn::Resource> = partition.resources_of(&view.pointer.id).cloned().collect();
            let blocked = u32::try_from(txns.blocked_by(&resources)).unwrap_or(u32::MAX);
            resources.truncate(MAX_HOLDS);
            Holds { id: view.pointer.id, resources, blocked }
        };
        Ok(Reply::Usage(match request {
            usage::Request::Measure(query) => usage::Response::Page(partition.measure(state, query)?),
            usage::Request::MeasureWithLargest(query) => {
                let (page, largest) = partition.measure_with_largest(state, query)?;
                usage::Response::PageWithLargest(page, largest)
            }
            usage::Request::Holds => usage::Response::Holds(
                partition.open_txns(state, clock_ms, 0, MAX_HOLDS)?.into_iter().map(holds).collect(),
            ),
            // It arrived during a restore, which has ended since then.
            usage::Request::Count(_) => return Ok(Reply::Refused(Refusal::Restoring)),
        }))
    }
}

pub(super) fn micros(duration: Duration) -> u64 {
    u64::try_from(duration.as_micros()).unwrap_or(u64::MAX)
}
