//! The keys that an operation returns, and their order.

use std::cmp::Ordering;
use std::ops::RangeInclusive;

use annulus_core::partition::keyspace::{End, Item, KeyRange, Scan};
use bytes::Bytes;

use crate::messages::RangeRequest;
use crate::status::Status;

/// Converts the fields `key` and `range_end`.
pub fn key_range(key: Bytes, range_end: Bytes) -> KeyRange {
    let end = match &range_end[..] {
        [] => End::Single,
        [0] => End::Open,
        _ if range_end < key => End::Before(key.clone()),
        _ => End::Before(range_end),
    };
    KeyRange { start: key, end }
}

#[derive(Debug)]
pub(crate) struct Query {
    /// Reads the candidates for the result.
    pub(crate) scan: Scan,
    /// Maximum number of returned keys.
    pub(crate) limit: u64,
    /// `None` for the order of the scan.
    pub(crate) order: Option<Order>,
    pub(crate) with_values: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Order {
    field: Field,
    is_descending: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Field {
    Key,
    Version,
    CreateRevision,
    ModRevision,
    Value,
}

impl Query {
    pub(crate) fn of_range(request: RangeRequest) -> Result<Self, Status> {
        let RangeRequest { min_mod_revision, max_mod_revision, min_create_revision, max_create_revision, .. } = request;
        let has_filter = [min_mod_revision, max_mod_revision, min_create_revision, max_create_revision] != [0; 4];
        let limit = if request.count_only { 0 } else { positive(request.limit).unwrap_or(u64::MAX) };
        let order = Order::of(&request)?.filter(|_| limit > 0 && !request.range_end.is_empty());
        let candidates = match order {
            None => limit,
            // With only a target, etcd sorts the first keys instead of all.
            Some(_) if request.sort_order == 0 && !has_filter => limit.saturating_add(1),
            Some(_) => u64::MAX,
        };
        let scan = Scan {
            range: key_range(request.key, request.range_end),
            mod_revisions: revisions(min_mod_revision, max_mod_revision),
            create_revisions: revisions(min_create_revision, max_create_revision),
            limit: candidates,
            with_values: !request.keys_only || order.is_some_and(Order::needs_values),
            counts_all: true,
        };
        Ok(Self { scan, limit, order, with_values: !request.keys_only })
    }

    /// Returns the query for the keys that a write has replaced. It only counts them unless `is_returned`.
    pub(crate) fn of_previous(range: KeyRange, is_returned: bool) -> Self {
        let limit = if is_returned { u64::MAX } else { 0 };
        Self { scan: Scan { limit, ..Scan::of(range) }, limit, order: None, with_values: true }
    }
}

pub(crate) fn positive(number: i64) -> Option<u64> {
    (number > 0).then_some(number.cast_unsigned())
}

fn revisions(min: i64, max: i64) -> RangeInclusive<u64> {
    positive(min).unwrap_or(0)..=if max == 0 { u64::MAX } else { positive(max).unwrap_or(0) }
}

impl Order {
    fn of(request: &RangeRequest) -> Result<Option<Self>, Status> {
        let field = match (request.sort_target, request.sort_order) {
            (0, 0 | 1) => return Ok(None),
            (0, 2) => Field::Key,
            (1, 0..=2) => Field::Version,
            (2, 0..=2) => Field::CreateRevision,
            (3, 0..=2) => Field::ModRevision,
            (4, 0..=2) => Field::Value,
            _ => return Err(Status::INVALID_SORT),
        };
        Ok(Some(Self { field, is_descending: request.sort_order == 2 }))
    }

    pub(crate) fn needs_values(self) -> bool {
        self.field == Field::Value
    }

    /// Compares two items. Those with an equal field have the ascending order of their keys.
    pub(crate) fn compare(self, a: &Item, b: &Item) -> Ordering {
        let order = match self.field {
            Field::Key => a.key.cmp(&b.key),
            Field::Version => a.head.version.cmp(&b.head.version),
            Field::CreateRevision => a.head.create_revision.cmp(&b.head.create_revision),
            Field::ModRevision => a.head.position.revision.cmp(&b.head.position.revision),
            Field::Value => a.value.cmp(&b.value),
        };
        (if self.is_descending { order.reverse() } else { order }).then_with(|| a.key.cmp(&b.key))
    }
}
