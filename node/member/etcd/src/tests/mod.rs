//! Tests of the protocol. `tests/clients/etcd` compares it with etcd.

mod decoding;
mod paging;
mod plans;

use bytes::Bytes;

use crate::messages::{DeleteRangeRequest, PutRequest, RangeRequest, RequestOp, TxnRequest};

fn put(key: impl Into<Bytes>, value: impl Into<Bytes>) -> RequestOp {
    let put = PutRequest { key: key.into(), value: value.into(), prev_kv: true, ..PutRequest::default() };
    RequestOp { request_put: Some(put), ..RequestOp::default() }
}

fn delete(key: &'static str, end: &'static str) -> RequestOp {
    let delete = DeleteRangeRequest { key: key.into(), range_end: end.into(), prev_kv: true };
    RequestOp { request_delete_range: Some(delete), ..RequestOp::default() }
}

fn all() -> RangeRequest {
    RangeRequest { key: "\0".into(), range_end: "\0".into(), ..RangeRequest::default() }
}

fn range(request: RangeRequest) -> RequestOp {
    RequestOp { request_range: Some(request), ..RequestOp::default() }
}

fn txn(success: Vec<RequestOp>) -> TxnRequest {
    TxnRequest { success, ..TxnRequest::default() }
}

fn nested(success: Vec<RequestOp>, failure: Vec<RequestOp>) -> RequestOp {
    RequestOp { request_txn: Some(TxnRequest { failure, ..txn(success) }), ..RequestOp::default() }
}
