//! Checks the requests of the KV service, and converts them into transactions. The checks have etcd's order, because a request
//! with two faults must get the same error.

use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};

use annulus_core::partition::keyspace::{Action, Comparison, End, KeyRange, Target, Txn};
use annulus_types::key::Consistency;
use annulus_types::keyspace::RequestLimits;

use crate::limits::{MAX_DEPTH, check_key, max_elements};
use crate::messages::{Compare, DeleteRangeRequest, PutRequest, RangeRequest, RequestOp, TxnRequest};
use crate::query::{Query, key_range, positive};
use crate::status::Status;

/// Memory for one comparison or operation in all its forms, without keys and values.
const ELEMENT_BYTES: usize = 1024;

/// A valid request.
#[derive(Debug)]
pub struct Plan {
    pub txn: Txn,
    pub shape: Shape,
    /// Applies if the transaction only reads.
    pub consistency: Consistency,
    /// Memory that the request needs in addition to its encoded size.
    pub memory_bytes: usize,
}

/// The parts of a request that determine its response.
#[derive(Debug)]
pub struct Shape(pub(crate) Operation);

#[derive(Debug)]
pub(crate) enum Operation {
    Keys(Kind, Query),
    Txn { then: Vec<Operation>, otherwise: Vec<Operation> },
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    Range,
    Put,
    Delete,
}

/// One operation of a request.
struct Converted {
    /// The work of the keyspace.
    action: Action,
    /// The shape of its response.
    operation: Operation,
}

impl Plan {
    /// Checks a range.
    pub fn range(request: RangeRequest) -> Result<Self, Status> {
        Ok(Self::new(request.serializable, range(request)?, 0))
    }

    /// Checks a put.
    pub fn put(request: PutRequest) -> Result<Self, Status> {
        Ok(Self::new(false, put(request)?, 0))
    }

    /// Checks a delete.
    pub fn delete(request: DeleteRangeRequest) -> Result<Self, Status> {
        Ok(Self::new(false, delete(request)?, 0))
    }

    /// Checks a transaction within the default limits.
    pub fn txn(request: TxnRequest) -> Result<Self, Status> {
        Self::txn_within(request, RequestLimits::DEFAULT)
    }

    /// Checks a transaction.
    pub fn txn_within(request: TxnRequest, limits: RequestLimits) -> Result<Self, Status> {
        let mut ranges = request.success.iter().chain(&request.failure).map(|operation| &operation.request_range);
        // A transaction with only comparisons has not asked for stale data.
        let is_stale = request.success.len() + request.failure.len() > 0
            && ranges.all(|range| range.as_ref().is_some_and(|range| range.serializable));
        let mut left = max_elements(limits);
        let converted = txn(request, limits.operations as usize, 1, &mut left)?;
        let plan = Self::new(is_stale, converted, max_elements(limits) - left);
        for branch in [&plan.txn.then, &plan.txn.otherwise] {
            if matches!(branch[..], [_, _, ..] | [Action::Txn(_)]) {
                Writes::of(branch)?;
            }
        }
        Ok(plan)
    }

    fn new(is_stale: bool, Converted { action, operation }: Converted, elements: usize) -> Self {
        Self {
            txn: if let Action::Txn(txn) = action { txn } else { Txn::of(action) },
            shape: Shape(operation),
            consistency: if is_stale { Consistency::Stale } else { Consistency::Linearizable },
            memory_bytes: elements * ELEMENT_BYTES,
        }
    }
}

impl Shape {
    /// Whether the request is a put outside a transaction.
    pub fn is_put(&self) -> bool {
        matches!(self.0, Operation::Keys(Kind::Put, _))
    }

    /// Whether the response has only a header.
    pub fn is_only_header(&self) -> bool {
        matches!(self.0, Operation::Keys(Kind::Put, Query { limit: 0, .. }))
    }
}

fn require_key(key: &[u8]) -> Result<(), Status> {
    if key.is_empty() { Err(Status::EMPTY_KEY) } else { Ok(()) }
}

fn range(request: RangeRequest) -> Result<Converted, Status> {
    require_key(&request.key)?;
    let (revision, query) = (positive(request.revision), Query::of_range(request)?);
    let action = Action::Range { scan: query.scan.clone(), revision };
    Ok(Converted { action, operation: Operation::Keys(Kind::Range, query) })
}

fn put(PutRequest { key, value, lease, prev_kv, ignore_value, ignore_lease }: PutRequest) -> Result<Converted, Status> {
    check_key(&key)?;
    if ignore_value && !value.is_empty() {
        return Err(Status::VALUE_PROVIDED);
    }
    if ignore_lease && lease != 0 {
        return Err(Status::LEASE_PROVIDED);
    }
    let query = Query::of_previous(KeyRange::single(key.clone()), prev_kv);
    let (value, lease) = ((!ignore_value).then_some(value), (!ignore_lease).then_some(lease));
    let action = Action::Put { key, value, lease, with_previous: prev_kv };
    Ok(Converted { action, operation: Operation::Keys(Kind::Put, query) })
}

fn delete(DeleteRangeRequest { key, range_end, prev_kv }: DeleteRangeRequest) -> Result<Converted, Status> {
    require_key(&key)?;
    let range = key_range(key, range_end);
    let query = Query::of_previous(range.clone(), prev_kv);
    let action = Action::Delete { range, with_previous: prev_kv };
    Ok(Converted { action, operation: Operation::Keys(Kind::Delete, query) })
}

/// `allowed` limits each of the three lists. Nested transactions get what the longest one leaves. `left` limits their total.
fn txn(request: TxnRequest, allowed: usize, depth: usize, left: &mut usize) -> Result<Converted, Status> {
    let TxnRequest { compare, success, failure } = request;
    let longest = compare.len().max(success.len()).max(failure.len());
    *left = left.checked_sub(compare.len() + success.len() + failure.len()).ok_or(Status::TOO_MANY_OPERATIONS)?;
    if longest > allowed || depth > MAX_DEPTH {
        return Err(Status::TOO_MANY_OPERATIONS);
    }
    let comparisons = compare.into_iter().map(comparison).collect::<Result<_, _>>()?;
    let mut branch = |requests: Vec<RequestOp>| {
        let mut converted = (Vec::with_capacity(requests.len()), Vec::with_capacity(requests.len()));
        for RequestOp { request_range, request_put, request_delete_range, request_txn } in requests {
            let Converted { action, operation } = match (request_range, request_put, request_delete_range, request_txn)
            {
                (Some(request), None, None, None) => range(request)?,
                (None, Some(request), None, None) => put(request)?,
                (None, None, Some(request), None) => delete(request)?,
                (None, None, None, Some(request)) => txn(request, allowed - longest, depth + 1, left)?,
                (None, None, None, None) => return Err(Status::KEY_NOT_FOUND),
                _ => return Err(Status::invalid("each operation of a transaction must have one request")),
            };
            converted.extend([(action, operation)]);
        }
        Ok(converted)
    };
    let (then, otherwise) = (branch(success)?, branch(failure)?);
    let action = Action::Txn(Txn { comparisons, then: then.0, otherwise: otherwise.0 });
    Ok(Converted { action, operation: Operation::Txn { then: then.1, otherwise: otherwise.1 } })
}

fn comparison(compare: Compare) -> Result<Comparison, Status> {
    require_key(&compare.key)?;
    let target = match compare.target {
        0 => Target::Version(compare.version),
        1 => Target::CreateRevision(compare.create_revision),
        2 => Target::ModRevision(compare.mod_revision),
        3 => Target::Value(compare.value),
        4 => Target::Lease(compare.lease),
        _ => return Err(Status::invalid("the `target` of a comparison must be 0 to 4")),
    };
    let order = match compare.result {
        0 => Some(Ordering::Equal),
        1 => Some(Ordering::Greater),
        2 => Some(Ordering::Less),
        3 => None,
        _ => return Err(Status::invalid("the `result` of a comparison must be 0 to 3")),
    };
    Ok(Comparison { range: key_range(compare.key, compare.range_end), target, order })
}

/// The keys that a branch can write.
#[derive(Default)]
struct Writes<'a> {
    puts: BTreeSet<&'a [u8]>,
    deleted_keys: BTreeSet<&'a [u8]>,
    /// The end of each range by its start. They don't overlap.
    deleted_ranges: BTreeMap<&'a [u8], &'a [u8]>,
}

impl<'a> Writes<'a> {
    /// Fails if the branch can write the key of a put twice. As in etcd, a put conflicts neither with a delete that has no
    /// end, nor from inside a nested transaction with a delete in a later one.
    fn of(branch: &'a [Action]) -> Result<Self, Status> {
        let mut writes = Self::default();
        for action in branch {
            match action {
                Action::Delete { range: KeyRange { start, end: End::Single }, .. } => {
                    _ = writes.deleted_keys.insert(start)
                }
                Action::Delete { range: KeyRange { start, end: End::Before(end) }, .. } => writes.add_range(start, end),
                _ => {}
            }
        }
        for action in branch {
            let Action::Txn(nested) = action else { continue };
            let branches = [Self::of(&nested.then)?, Self::of(&nested.otherwise)?];
            writes.add_alternatives(&Vec::from_iter(branches.iter().flat_map(|it| it.puts.iter().copied())))?;
            for Self { deleted_keys, deleted_ranges, .. } in branches {
                writes.deleted_keys.extend(deleted_keys);
                deleted_ranges.into_iter().for_each(|(start, end)| writes.add_range(start, end));
            }
        }
        for action in branch {
            let Action::Put { key, .. } = action else { continue };
            writes.add_alternatives(&[key])?;
        }
        Ok(writes)
    }

    fn add_range(&mut self, mut start: &'a [u8], mut end: &'a [u8]) {
        if start >= end {
            return;
        }
        while let Some((other_start, other_end)) =
            self.last_range_from(end).filter(|(_, other_end)| *other_end >= start)
        {
            self.deleted_ranges.remove(other_start);
            (start, end) = (start.min(other_start), end.max(other_end));
        }
        self.deleted_ranges.insert(start, end);
    }

    /// Returns the last range that starts at this key or before it.
    fn last_range_from(&self, key: &'a [u8]) -> Option<(&'a [u8], &'a [u8])> {
        self.deleted_ranges.range::<&[u8], _>(..=key).next_back().map(|(start, end)| (*start, *end))
    }

    /// Adds puts that don't conflict with each other.
    fn add_alternatives(&mut self, keys: &[&'a [u8]]) -> Result<(), Status> {
        let is_written = |key: &&'a [u8]| {
            self.puts.contains(key)
                || self.deleted_keys.contains(key)
                || self.last_range_from(key).is_some_and(|(_, end)| *key < end)
        };
        if keys.iter().any(is_written) {
            return Err(Status::DUPLICATE_KEY);
        }
        self.puts.extend(keys);
        Ok(())
    }
}
