//! The reads, writes and watches of which locks and elections consist.

use annulus_api::activity::AuditAction;
use annulus_core::keyspace_watch::{Create, Request};
use annulus_core::partition::keyspace::{Failure, KeyRange, LeaseId};
use annulus_etcd::messages::{
    Compare, DeleteRangeRequest, KeyValue, PutRequest, RangeRequest, RequestOp, ResponseHeader, TxnRequest, TxnResponse,
};
use annulus_etcd::{Code, Status, check_key, key_range};
use bytes::Bytes;

use crate::http::admission::audited::Audited;
use crate::http::admission::visit::Visit;
use crate::http::etcd::activity::may_have_written;
use crate::http::etcd::call::Call;
use crate::http::etcd::watch::subscription::Subscription;
use crate::http::etcd::{kv, lease};
use crate::router::Router;

/// TTL of the lease that a request without one gets, as in etcd.
const DEFAULT_TTL_MS: u64 = 60_000;
const COMPARE_GREATER: i32 = 1;
const COMPARE_CREATE: i32 = 1;
const SORT_ASCENDING: i32 = 1;
const SORT_DESCENDING: i32 = 2;
const SORT_BY_CREATE: i32 = 2;

/// The keys of the candidates for one name.
pub(super) struct Queue {
    prefix: Bytes,
    end: Bytes,
}

impl Queue {
    pub(super) fn new(name: &[u8]) -> Result<Self, Status> {
        let [prefix, end] = [b'/', b'/' + 1].map(|last| Bytes::from([name, &[last]].concat()));
        check_key(&prefix).map(|()| Self { prefix, end })
    }

    pub(super) fn range(&self) -> KeyRange {
        key_range(self.prefix.clone(), self.end.clone())
    }

    pub(super) fn key_of(&self, lease: LeaseId) -> Bytes {
        let sign = if lease < 0 { "-" } else { "" };
        [&self.prefix, format!("{sign}{:x}", lease.unsigned_abs()).as_bytes()].concat().into()
    }

    /// Reads the candidate that has won.
    pub(super) fn first(&self) -> RequestOp {
        read(self.sorted(SORT_ASCENDING))
    }

    /// Reads the key of the last candidate that has entered before this revision.
    pub(super) fn last_before(&self, revision: i64) -> RequestOp {
        read(RangeRequest { max_create_revision: revision - 1, keys_only: true, ..self.sorted(SORT_DESCENDING) })
    }

    /// Checks that no candidate has entered before this revision.
    pub(super) fn has_none_before(&self, revision: i64) -> Compare {
        Compare { result: COMPARE_GREATER, range_end: self.end.clone(), ..created_at(&self.prefix, revision - 1) }
    }

    fn sorted(&self, sort_order: i32) -> RangeRequest {
        let (key, range_end) = (self.prefix.clone(), self.end.clone());
        RangeRequest { key, range_end, sort_order, sort_target: SORT_BY_CREATE, limit: 1, ..RangeRequest::default() }
    }
}

fn created_at(key: &Bytes, create_revision: i64) -> Compare {
    Compare { target: COMPARE_CREATE, key: key.clone(), create_revision, ..Compare::default() }
}

/// Returns a transaction that runs the operation if the key has this create revision.
pub(super) fn if_created_at(key: &Bytes, revision: i64, operation: RequestOp) -> TxnRequest {
    TxnRequest { compare: vec![created_at(key, revision)], success: vec![operation], failure: Vec::new() }
}

pub(super) fn read(request: RangeRequest) -> RequestOp {
    RequestOp { request_range: Some(request), ..RequestOp::default() }
}

pub(super) fn put(key: &Bytes, value: Bytes, lease: LeaseId) -> RequestOp {
    let request_put = Some(PutRequest { key: key.clone(), value, lease, ..PutRequest::default() });
    RequestOp { request_put, ..RequestOp::default() }
}

pub(super) fn delete(key: &Bytes) -> RequestOp {
    let request_delete_range = Some(DeleteRangeRequest { key: key.clone(), ..DeleteRangeRequest::default() });
    RequestOp { request_delete_range, ..RequestOp::default() }
}

/// The result of a transaction with at most one read.
pub(super) struct Outcome {
    pub(super) header: Option<ResponseHeader>,
    pub(super) succeeded: bool,
    pub(super) found: Option<KeyValue>,
    has_deleted: bool,
}

/// Runs a transaction. In these services, etcd reports the errors of keys and leases with the code `Unknown`.
pub(super) async fn run<R: Router>(call: &Call<R>, request: TxnRequest) -> Result<Outcome, Status> {
    let TxnResponse { header, succeeded, mut responses } =
        Box::pin(kv::txn(call, request)).await.map_err(|status| {
            let is_of_keys = [Status::LEASE_NOT_FOUND, Status::EMPTY_KEY, Status::NO_SPACE].contains(&status);
            if is_of_keys { Status { code: Code::Unknown, ..status } } else { status }
        })?;
    let last = responses.pop().unwrap_or_default();
    let has_deleted = last.response_delete_range.is_some_and(|response| response.deleted > 0);
    Ok(Outcome { header, succeeded, found: last.response_range.and_then(|mut range| range.kvs.pop()), has_deleted })
}

/// Runs a transaction that may delete this key, and audits that.
pub(super) async fn release<R: Router>(
    call: &Call<R>,
    visit: &Visit<'_>,
    key: &[u8],
    request: TxnRequest,
) -> Result<Outcome, Status> {
    let audited = Audited::of_key(visit, AuditAction::Delete, key);
    let result = run(call, request).await;
    if !result.as_ref().is_err_and(may_have_written) {
        audited.applied(|_| result.as_ref().is_ok_and(|outcome| outcome.has_deleted));
    }
    result
}

/// Returns the lease of a request, or else a new one.
pub(super) async fn lease_or_new<R: Router>(call: &Call<R>, requested: LeaseId) -> Result<LeaseId, Status> {
    if requested != 0 {
        return Ok(requested);
    }
    let lease = lease::random_id();
    lease::create(call, lease, DEFAULT_TTL_MS).await.map(|_| lease)
}

/// Watches the changes after the read that has returned `header`.
pub(super) async fn watch_after<R: Router>(
    call: &Call<R>,
    header: Option<ResponseHeader>,
    ranges: impl IntoIterator<Item = KeyRange>,
) -> Result<Subscription<R>, Status> {
    let (header, mut subscription) = (header.unwrap_or_default(), Box::pin(Subscription::start(call)).await?);
    if subscription.header(0).cluster_id != header.cluster_id {
        return Err(Failure::Replaced.into());
    }
    for range in ranges {
        subscription.stream.request(Request::Create(Create::of(range, header.revision + 1)));
    }
    Ok(subscription)
}
