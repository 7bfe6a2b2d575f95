//! Encoding of the requests for usage, and of their responses. They are sent, but never stored.

use bytes::Bytes;

use crate::codec::encodings;
use crate::partition::txn::{Id, Resource};
use crate::partition::usage::largest::LargeKey;
use crate::partition::usage::request::{
    Amount, Child, Counts, Holds, MAX_PREFIX_BYTES, Page, Query, Request, Response,
};

encodings! {
    enum Request {
        1 => Measure(query: Query),
        2 => Count(prefixes: Prefixes),
        3 => Holds,
        // From format level 16:
        4 => MeasureWithLargest(query: Query),
    }
    struct Query { within: Prefixes, level: u32, delimiter: u8, from: Bytes, max_keys: u32, max_child_keys: u32 }
    check Prefixes for Vec<Bytes> {
        |prefixes| prefixes.iter().map(Bytes::len).sum::<usize>() <= MAX_PREFIX_BYTES
            && prefixes.is_sorted_by(|one, next| one < next)
    }

    enum Response {
        1 => Page(page: Page),
        2 => Counts(counts: Counts),
        3 => Holds(holds: Vec<Holds>),
        // From format level 16:
        4 => PageWithLargest(page: Page, largest: Vec<LargeKey>),
    }
    struct LargeKey { key: Bytes, bytes: u64 }
    struct Page { direct: Amount, children: Vec<Child>, next: Option<Bytes> }
    struct Child { name: Bytes, amount: Amount, is_cut: bool }
    struct Counts { amounts: Vec<Amount>, is_complete: bool }
    struct Amount { keys: u64, bytes: u64 }
    struct Holds { id: Id, resources: Vec<Resource>, blocked: u32 }
    enum Resource {
        1 => Key(name: Bytes),
        2 => Lock(name: Bytes),
        3 => Fence(name: Bytes),
    }
}
