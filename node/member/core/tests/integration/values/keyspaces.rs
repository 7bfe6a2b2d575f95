//! Strategies for the entries, requests and replies of keyspaces. They use few names, keys and leases, so that the commands of a
//! sequence refer to each other.

use std::cmp::Ordering;

use annulus_core::partition::Consistency;
use annulus_core::partition::keyspace::{
    Action, ActionResult, Changes, ChangesQuery, Command, Comparison, End, Event, Failure, Head, Header, Item,
    KeyRange, LeaseId, Load, LoadMode, Loaded, Outcome, Output, Page, Position, Read, Request, Response, Scan, Status,
    Target, Txn, View,
};
use annulus_types::keyspace::{HISTORY_MS, Name, QUOTA_BYTES, REQUEST_BYTES, RequestLimits, Settings, TXN_OPERATIONS};
use annulus_types::keyspace_record::{KeyState, Row};
use annulus_types::tally::Tally;
use bytes::Bytes;
use proptest::collection::vec;
use proptest::option;
use proptest::prelude::*;
use proptest::sample::select;

use super::bytes;

fn number() -> impl Strategy<Value = u64> + Clone {
    prop_oneof![8 => 0u64..6, 1 => Just(u64::MAX), 1 => any::<u64>()]
}

pub fn name() -> impl Strategy<Value = Name> {
    prop_oneof![8 => Just(Name::DEFAULT), 1 => Just("other".parse().expect("a valid name"))]
}

fn key() -> impl Strategy<Value = Bytes> + Clone {
    vec(select(&[0, b'a', 0xff][..]), 0..3).prop_map(Bytes::from)
}

fn lease() -> impl Strategy<Value = LeaseId> {
    select(&[0, 0, 0, 1, 1, -1, i64::MIN][..])
}

fn range() -> impl Strategy<Value = KeyRange> {
    let end = prop_oneof![Just(End::Single), key().prop_map(End::Before), Just(End::Open)];
    (key(), end).prop_map(|(start, end)| KeyRange { start, end })
}

fn position() -> impl Strategy<Value = Position> {
    let index = || select(&[0, 0, 1, u32::MAX][..]);
    (number(), index(), index()).prop_map(|(revision, operation, number)| Position { revision, operation, number })
}

/// The first entry of a log has the index 2.
fn id() -> impl Strategy<Value = u64> {
    prop_oneof![Just(2), number()]
}

fn view() -> impl Strategy<Value = View> {
    (id(), position()).prop_map(|(id, before)| View { id, before })
}

fn settings() -> impl Strategy<Value = Settings> {
    let requests = raised_limits().prop_map(|(bytes, operations)| RequestLimits::DEFAULT.with(bytes, operations));
    (QUOTA_BYTES, HISTORY_MS, requests).prop_map(|(quota_bytes, history_ms, requests)| Settings {
        quota_bytes,
        history_ms,
        requests,
    })
}

fn raised_limits() -> impl Strategy<Value = (Option<u64>, Option<u64>)> {
    (option::of(REQUEST_BYTES), option::of(TXN_OPERATIONS))
}

fn scan() -> BoxedStrategy<Scan> {
    let revisions = || prop_oneof![Just(0..=u64::MAX), (number(), number()).prop_map(|(low, high)| low..=high)];
    let scan = |(range, mod_revisions, create_revisions, limit, (with_values, counts_all))| Scan {
        range,
        mod_revisions,
        create_revisions,
        limit,
        with_values,
        counts_all,
    };
    (range(), revisions(), revisions(), number(), any::<(bool, bool)>()).prop_map(scan).boxed()
}

fn comparison() -> BoxedStrategy<Comparison> {
    let numbered = select(vec![Target::Version, Target::CreateRevision, Target::ModRevision, Target::Lease]);
    let numbered = (numbered, number()).prop_map(|(target, number)| target(number.cast_signed()));
    let target = prop_oneof![4 => numbered, 1 => bytes(2).prop_map(Target::Value)];
    (range(), target, any::<Option<Ordering>>())
        .prop_map(|(range, target, order)| Comparison { range, target, order })
        .boxed()
}

fn txn(may_write: bool, depth: u32) -> BoxedStrategy<Txn> {
    let mut action =
        (scan(), option::of(number())).prop_map(|(scan, revision)| Action::Range { scan, revision }).boxed();
    if may_write {
        let put = (key(), option::weighted(0.9, bytes(9)), option::weighted(0.9, lease()), any::<bool>());
        let put = put.prop_map(|(key, value, lease, with_previous)| Action::Put { key, value, lease, with_previous });
        let delete =
            (range(), any::<bool>()).prop_map(|(range, with_previous)| Action::Delete { range, with_previous });
        action = prop_oneof![1 => action, 4 => put, 1 => delete].boxed();
    }
    if depth > 0 {
        action = prop_oneof![6 => action, 1 => txn(may_write, depth - 1).prop_map(Action::Txn)].boxed();
    }
    let parts = (vec(comparison(), 0..2), vec(action.clone(), 0..4), vec(action, 0..2));
    parts.prop_map(|(comparisons, then, otherwise)| Txn { comparisons, then, otherwise }).boxed()
}

fn load() -> BoxedStrategy<Load> {
    let state = (number(), number(), number(), lease(), bytes(9));
    let state = state.prop_map(|(create_revision, mod_revision, version, lease, value)| KeyState {
        create_revision,
        mod_revision,
        version,
        lease,
        value,
    });
    let of_lease = (lease(), option::of(number())).prop_map(|(lease, ttl_ms)| Row::Lease { lease, ttl_ms });
    let row = prop_oneof![of_lease, (key(), option::of(state)).prop_map(|(key, state)| Row::Key { key, state })];
    let imports = vec![LoadMode::Import { replaces: false }, LoadMode::Import { replaces: true }];
    let mode = select([[LoadMode::New, LoadMode::Replace, LoadMode::Store].into(), imports].concat());
    let tally = prop_oneof![Just(Tally::default()), super::checks::tally()];
    prop_oneof![
        (number(), mode, settings()).prop_map(|(restore, mode, settings)| Load::Begin { restore, mode, settings }),
        (id(), number(), vec(row, 0..4)).prop_map(|(id, step, rows)| Load::Rows { id, step, rows }),
        (id(), tally, number()).prop_map(|(id, tally, version_base)| Load::Finish { id, tally, version_base }),
        id().prop_map(|id| Load::Cancel { id }),
    ]
    .boxed()
}

pub fn command() -> BoxedStrategy<Command> {
    let configure = (option::of(QUOTA_BYTES), option::of(HISTORY_MS));
    let granted = lease().prop_map(|lease| if lease == 0 { 1 } else { lease });
    prop_oneof![
        3 => settings().prop_map(Command::Create),
        1 => (configure, raised_limits()).prop_map(|((quota_bytes, history_ms), (request_bytes, operations))| {
            Command::Configure { quota_bytes, history_ms, request_bytes, operations }
        }),
        1 => Just(Command::Delete),
        6 => load().prop_map(Command::Load),
        20 => txn(true, 2).prop_map(Command::Txn),
        2 => number().prop_map(Command::Compact),
        5 => (granted, number()).prop_map(|(lease, ttl_ms)| Command::Grant { lease, ttl_ms }),
        2 => lease().prop_map(Command::Revoke),
        2 => vec(lease(), 0..4).prop_map(Command::KeepAlive),
    ]
    .boxed()
}

fn read() -> BoxedStrategy<Read> {
    prop_oneof![
        Just(Read::Status),
        txn(false, 2).prop_map(Read::Txn),
        (view(), scan()).prop_map(|(view, scan)| Read::Page(view, scan)),
        (view(), vec(position(), 0..3)).prop_map(|(view, positions)| Read::Values(view, positions)),
        view().prop_map(Read::Await),
        (lease(), option::of(key())).prop_map(|(lease, keys_from)| Read::Lease { lease, keys_from }),
        lease().prop_map(|from| Read::Leases { from }),
        (number(), key()).prop_map(|(id, from)| Read::Loaded { id, from }),
        (view(), scan(), number()).prop_map(|(view, scan, since)| Read::Unchanged { view, range: scan.range, since }),
        Just(Read::Size),
        (lease(), key()).prop_map(|(lease, from)| Read::Attached { lease, from }),
        (view(), position()).prop_map(|(view, from)| Read::KeysByRevision(view, from)),
        (number(), key()).prop_map(|(id, from)| Read::LeaseRows { id, from }),
    ]
    .boxed()
}

pub fn request() -> BoxedStrategy<Request> {
    let consistency = select(&[Consistency::Linearizable, Consistency::Quorum, Consistency::Stale][..]);
    let query = (id(), position(), range(), select(&[0, 100, u32::MAX][..]), any::<(bool, bool)>());
    let query = query.prop_map(|(id, from, range, max_bytes, (with_previous, waits))| ChangesQuery {
        id,
        from,
        range,
        with_previous,
        max_bytes,
        waits,
    });
    prop_oneof![
        10 => (name(), command()).prop_map(|(name, command)| Request::Write(name, command)),
        7 => (name(), read(), consistency).prop_map(|(name, read, consistency)| Request::Read(name, read, consistency)),
        2 => (name(), query).prop_map(|(name, query)| Request::Changes(name, query)),
        1 => Just(Request::List),
    ]
    .boxed()
}

fn item() -> BoxedStrategy<Item> {
    let put = (position(), number(), 1u64.., lease(), any::<u32>());
    let put = put.prop_map(|(position, create_revision, version, lease, value_bytes)| Head {
        position,
        create_revision,
        version,
        lease,
        value_bytes,
    });
    let head = prop_oneof![put, position().prop_map(|position| Head { position, ..Head::default() })];
    (key(), head, bytes(9)).prop_map(|(key, head, value)| Item { key, head, value }).boxed()
}

fn page() -> impl Strategy<Value = Page> {
    (vec(item(), 0..3), number(), number(), option::of(key())).prop_map(|(items, count, matched, next)| Page {
        items,
        count,
        matched,
        next,
    })
}

fn status() -> impl Strategy<Value = Status> {
    (name(), settings(), any::<[u64; 6]>()).prop_map(|(name, settings, numbers)| {
        let [revision, compacted, keys, leases, bytes, history_bytes] = numbers;
        Status { name, settings, revision, compacted, keys, leases, bytes, history_bytes }
    })
}

fn output() -> BoxedStrategy<Output> {
    let result = (number(), view(), option::of(number()), option::of(page()));
    let result = result.prop_map(|(revision, view, deleted, page)| ActionResult { revision, view, deleted, page });
    let event = (item(), option::of(item())).prop_map(|(item, previous)| Event { item, previous });
    prop_oneof![
        Just(Output::Done),
        select(vec![Loaded::Loading { id: 1, step: 2 }, Loaded::Serving, Loaded::Gone, Loaded::Mismatch])
            .prop_map(Output::Load),
        status().prop_map(Box::new).prop_map(Output::Status),
        vec(status(), 0..3).prop_map(Output::List),
        (number(), vec(any::<bool>(), 0..3), vec(result, 0..3))
            .prop_map(|(revision, path, results)| Output::Txn(Outcome { revision, path, results })),
        page().prop_map(Output::Page),
        vec(bytes(9), 0..3).prop_map(Output::Values),
        vec(number(), 0..3).prop_map(Output::KeptAlive),
        (number(), number(), vec(key(), 0..3), option::of(key()))
            .prop_map(|(ttl_ms, remaining_ms, keys, next)| Output::Lease { ttl_ms, remaining_ms, keys, next }),
        (vec(lease(), 0..3), option::of(lease())).prop_map(|(leases, next)| Output::Leases { leases, next }),
        (vec(event, 0..3), position(), any::<bool>()).prop_map(|(events, next, is_current)| Output::Changes(Changes {
            events,
            next,
            is_current
        })),
    ]
    .boxed()
}

pub fn response() -> BoxedStrategy<Response> {
    let failure = select(vec![
        Failure::NoKeyspace,
        Failure::KeyspaceExists,
        Failure::TooManyKeyspaces,
        Failure::Replaced,
        Failure::Compacted,
        Failure::FutureRevision,
        Failure::KeyNotFound,
        Failure::LeaseNotFound,
        Failure::KeyAndLeaseNotFound,
        Failure::LeaseExists,
        Failure::QuotaExceeded,
        Failure::ComparesTooMuch,
        Failure::Blocked,
    ]);
    let header = any::<[u64; 4]>().prop_map(|[id, revision, compacted, term]| Header { id, revision, compacted, term });
    let result = prop_oneof![2 => output().prop_map(Ok), 1 => failure.prop_map(Err)];
    (header, result).prop_map(|(header, result)| Response { header, result }).boxed()
}
