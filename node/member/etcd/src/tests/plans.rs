//! The checks of transactions.

use annulus_types::key::Consistency;
use annulus_types::keyspace::MAX_KEY_BYTES;

use super::*;
use crate::limits::MAX_DEPTH;
use crate::{Format, Message, Plan, Status};

fn error(operations: Vec<RequestOp>) -> Option<Status> {
    let errors = [Format::Grpc, Format::Json].map(|format| {
        let mut bytes = Vec::new();
        txn(operations.clone()).write(format, &mut bytes);
        TxnRequest::read(format, bytes.into()).and_then(Plan::txn).err()
    });
    assert_eq!(errors[0], errors[1]);
    errors[0].clone()
}

#[test]
fn a_branch_writes_the_key_of_a_put_once() {
    let b = || put("b", "");
    for other in
        [b(), delete("b", ""), delete("a", "c"), nested(vec![], vec![b()]), nested(vec![delete("b", "")], vec![])]
    {
        assert_eq!(error(vec![b(), other]), Some(Status::DUPLICATE_KEY));
    }
    assert_eq!(error(vec![nested(vec![b(), b()], vec![])]), Some(Status::DUPLICATE_KEY));
    assert_eq!(error(vec![nested(vec![b()], vec![b()]), delete("a", "b"), delete("a", "b")]), None);
}

#[test]
fn operations_are_limited_per_branch_in_total_and_in_depth() {
    let ranges = |count| vec![range(all()); count];
    let deep = |depth| (1..depth).fold(vec![put("a", vec![0; 9000])], |inner, _| vec![nested(inner, vec![])]);
    let wide = |outer, inner| vec![nested(ranges(inner), vec![]); outer];
    for (allowed, rejected) in [
        (ranges(128), ranges(129)),
        (wide(1, 127), wide(1, 128)),
        (wide(64, 63), wide(64, 64)),
        (deep(MAX_DEPTH), deep(MAX_DEPTH + 1)),
    ] {
        assert_eq!((error(allowed), error(rejected)), (None, Some(Status::TOO_MANY_OPERATIONS)));
    }
}

#[test]
fn keys_and_requests_have_a_size_limit() {
    assert_eq!(error(vec![put(vec![1; MAX_KEY_BYTES], "")]), None);
    assert!(error(vec![put(vec![1; MAX_KEY_BYTES + 1], "")]).unwrap().message.contains("the limit is 32768"));
    assert_eq!(error(vec![put("", "")]), Some(Status::EMPTY_KEY));
    assert_eq!(error(vec![put("a", vec![0; 1536 << 10])]), Some(Status::TOO_LARGE));
}

#[test]
fn a_transaction_is_stale_only_if_all_its_ranges_ask_for_it() {
    let consistency = |operations| Plan::txn(txn(operations)).unwrap().consistency;
    let stale = || range(RangeRequest { serializable: true, ..all() });
    assert_eq!(consistency(vec![stale(), stale()]), Consistency::Stale);
    assert_eq!(consistency(vec![stale(), range(all())]), Consistency::Linearizable);
    assert_eq!(consistency(vec![]), Consistency::Linearizable);
}
