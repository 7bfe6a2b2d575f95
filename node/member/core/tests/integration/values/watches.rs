//! Strategies for the requests and responses of watches.

use std::sync::Arc;

use annulus_core::changes::{
    Batch, Change, ChangesQuery, CurrentQuery, Effect, Filter, Holder, Name, Position, Request, Response, Rest,
    Selector, Space,
};
use proptest::collection::vec;
use proptest::option;
use proptest::prelude::*;

use super::{bytes, member, mode};

fn position() -> impl Strategy<Value = Position> {
    any::<(u64, u32)>().prop_map(|(index, left)| Position { index, left })
}

fn name() -> impl Strategy<Value = Name> {
    (prop_oneof![Just(Space::Keys), Just(Space::Locks)], bytes(8)).prop_map(|(space, bytes)| Name { space, bytes })
}

fn filter() -> impl Strategy<Value = Arc<Filter>> {
    let selector = (name(), any::<bool>()).prop_map(|(name, is_exact)| Selector { name, is_exact });
    (vec(selector, 0..4), any::<bool>()).prop_map(|(selectors, values)| Arc::new(Filter::new(selectors, values)))
}

pub fn request() -> impl Strategy<Value = Request> {
    let changes = (filter(), position(), any::<u32>(), option::of(member()));
    let current = (filter(), option::of(name()), option::of(position()), any::<u32>());
    prop_oneof![
        changes.prop_map(|(filter, after, max_bytes, waiter)| Request::Changes(ChangesQuery {
            filter,
            after,
            max_bytes,
            waiter
        })),
        current.prop_map(|(filter, after, since, max_bytes)| Request::Current(CurrentQuery {
            filter,
            after,
            since,
            max_bytes
        })),
        (any::<u64>(), bytes(20)).prop_map(|(name, text)| Request::SaveBookmark { name, text }),
        any::<u64>().prop_map(|name| Request::ReadBookmark { name }),
    ]
}

fn batch() -> impl Strategy<Value = Batch> {
    let holder = (any::<u64>(), bytes(9), bytes(9), mode());
    let holder = holder.prop_map(|(token, owner, description, mode)| Holder { token, owner, description, mode });
    let effect = prop_oneof![
        (any::<(u64, Option<u64>)>(), bytes(20)).prop_map(|((version, ttl_ms), value)| Effect::Put {
            version,
            value,
            ttl_ms
        }),
        any::<(u64, bool)>().prop_map(|(version, is_expired)| Effect::Delete { version, is_expired }),
        vec(holder, 0..3).prop_map(Effect::Holders),
    ];
    let change = (position(), name(), effect).prop_map(|(position, name, effect)| Change { position, name, effect });
    (vec(change, 0..4), position()).prop_map(|(changes, reached)| Batch { changes, reached })
}

pub fn response() -> impl Strategy<Value = Response> {
    let rest = prop_oneof![Just(Rest::Nothing), name().prop_map(Rest::After), Just(Rest::Unchanged)];
    prop_oneof![
        (batch(), any::<bool>()).prop_map(|(batch, is_current)| Response::Changes { batch, is_current }),
        (batch(), rest).prop_map(|(batch, rest)| Response::Current { batch, rest }),
        any::<u64>().prop_map(|applied| Response::Forgotten { applied }),
        option::of(bytes(20)).prop_map(Response::Bookmark),
    ]
}
