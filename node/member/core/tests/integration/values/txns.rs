//! Strategies for the commands and outcomes of transactions.

use annulus_core::id::PartitionId;
use annulus_core::partition::{Fence, Item, MAX_TTL_MS, txn};
use proptest::collection::vec;
use proptest::option;
use proptest::prelude::*;

use super::{bytes, key, lock_name};

pub fn txn_name() -> impl Strategy<Value = txn::Name> + Clone {
    "[a-zA-Z0-9._~-]{1,20}(@[a-z]{22})?"
        .prop_map(|name| txn::Name::stored(name.into()).expect("1 to 64 plain characters"))
}

pub fn txn_id() -> impl Strategy<Value = txn::Id> + Clone {
    (txn_name(), any::<(u64, u32)>()).prop_map(|(name, (coordinator, attempt))| txn::Id { name, coordinator, attempt })
}

fn pointer() -> impl Strategy<Value = txn::Pointer> {
    (txn_id(), any::<u32>()).prop_map(|(id, anchor)| txn::Pointer { id, anchor: PartitionId(anchor) })
}

pub fn participants() -> impl Strategy<Value = Vec<PartitionId>> {
    prop::collection::btree_set(any::<u32>(), 0..4).prop_map(|ids| ids.into_iter().map(PartitionId).collect())
}

fn decision() -> impl Strategy<Value = txn::Decision> {
    prop_oneof![Just(txn::Decision::Then), Just(txn::Decision::Otherwise), Just(txn::Decision::Abort)]
}

fn part() -> BoxedStrategy<txn::Part> {
    let check = prop_oneof![
        any::<u64>().prop_map(txn::Check::Version),
        any::<bool>().prop_map(txn::Check::Exists),
        bytes(9).prop_map(txn::Check::Value),
    ];
    let condition = (key(), check).prop_map(|(key, check)| txn::Condition { key, check });
    let held = (lock_name(), any::<u64>()).prop_map(|(lock, token)| txn::LockHeld { lock, token });
    let action = || {
        prop_oneof![
            (key(), bytes(20), option::of(1..=MAX_TTL_MS)).prop_map(|(key, value, ttl_ms)| txn::Action::Put {
                key,
                value,
                ttl_ms
            }),
            (key(), bytes(20)).prop_map(|(key, value)| txn::Action::Update { key, value }),
            (key(), any::<i64>()).prop_map(|(key, by)| txn::Action::Increment { key, by }),
            key().prop_map(|key| txn::Action::Delete { key }),
            key().prop_map(|key| txn::Action::Get { key }),
        ]
    };
    let fence = option::of((lock_name(), any::<(u64, bool)>()).prop_map(|(lock, (token, is_held))| Fence {
        lock,
        token,
        is_held,
    }));
    (vec(condition, 0..3), vec(held, 0..3), vec(action(), 0..3), vec(action(), 0..3), fence)
        .prop_map(|(conditions, locks, then, otherwise, fence)| txn::Part { conditions, locks, then, otherwise, fence })
        .boxed()
}

pub fn finish_step() -> impl Strategy<Value = txn::FinishStep> {
    let decide = (txn_id(), decision(), option::of(bytes(9)));
    prop_oneof![
        decide.prop_map(|(id, decision, results)| txn::FinishStep::Decide { id, decision, results }),
        (txn_id(), decision()).prop_map(|(id, decision)| txn::FinishStep::Resolve { id, decision }),
        txn_id().prop_map(|id| txn::FinishStep::Close { id }),
    ]
}

pub fn txn_command() -> BoxedStrategy<txn::Command> {
    let prepare = (txn_id(), any::<(u64, [u8; 32], u32, (bool, bool))>(), participants(), part()).prop_map(
        |(id, (priority, digest, anchor, (without_else, is_patient)), participants, part)| {
            let anchor = PartitionId(anchor);
            txn::Prepare { id, priority, digest, anchor, participants, without_else, is_patient, part }
        },
    );
    prop_oneof![
        (txn_id(), any::<[u8; 32]>(), part()).prop_map(|(id, digest, part)| txn::Command::Alone(txn::Alone {
            id,
            digest,
            part
        })),
        prepare.prop_map(txn::Command::Prepare),
        txn_id().prop_map(txn::Command::Probe),
        vec(finish_step(), 0..3).prop_map(txn::Command::Finish),
    ]
    .boxed()
}

fn dones() -> impl Strategy<Value = Vec<txn::Done>> {
    let item = (any::<u64>(), bytes(9)).prop_map(|(version, value)| Item { version, value, ttl_ms: None });
    let done = prop_oneof![
        any::<u64>().prop_map(txn::Done::Put),
        any::<(u64, i64)>().prop_map(|(version, number)| txn::Done::Incremented { version, number }),
        any::<bool>().prop_map(txn::Done::Deleted),
        option::of(item).prop_map(txn::Done::Got),
    ];
    vec(done, 0..4)
}

fn finished() -> impl Strategy<Value = txn::Finished> {
    (txn_id(), decision(), option::of(bytes(9)), participants())
        .prop_map(|(id, decision, results, participants)| txn::Finished { id, decision, results, participants })
}

fn failed() -> impl Strategy<Value = txn::FailedConditions> {
    prop_oneof![Just([0; 2]), any::<[u64; 2]>()].prop_map(txn::FailedConditions)
}

pub fn txn_outcome() -> BoxedStrategy<txn::Outcome> {
    let settled = prop_oneof![
        decision().prop_map(txn::FinishResult::Decided),
        (txn_id(), option::of(decision())).prop_map(|(id, decision)| txn::FinishResult::Other { id, decision }),
        Just(txn::FinishResult::Done),
        Just(txn::FinishResult::Unknown),
    ];
    let prepared = (any::<bool>(), failed(), dones(), dones(), participants()).prop_map(
        |(holds, failed, then, otherwise, participants)| txn::Prepared { holds, failed, then, otherwise, participants },
    );
    prop_oneof![
        (decision(), dones(), failed()).prop_map(|(decision, results, failed)| txn::Outcome::Done {
            decision,
            results,
            failed
        }),
        prepared.prop_map(txn::Outcome::Prepared),
        failed().prop_map(txn::Outcome::ConditionFailed),
        (pointer(), any::<bool>()).prop_map(|(by, waits)| txn::Outcome::Blocked { by, waits }),
        finished().prop_map(txn::Outcome::Finished),
        pointer().prop_map(txn::Outcome::UnderWay),
        Just(txn::Outcome::NameConflict),
        any::<Option<u64>>().prop_map(|newest| txn::Outcome::StaleFence { newest }),
        Just(txn::Outcome::TooManyFences),
        Just(txn::Outcome::TooManyOpen),
        Just(txn::Outcome::ReadsTooMuch),
        Just(txn::Outcome::NotANumber),
        vec(settled, 0..3).prop_map(txn::Outcome::Finish),
    ]
    .boxed()
}

pub fn txn_view() -> impl Strategy<Value = txn::View> {
    (pointer(), participants(), option::of(decision()), any::<(u64, u32)>()).prop_map(
        |(pointer, participants, decision, (age_ms, keys))| txn::View { pointer, participants, decision, age_ms, keys },
    )
}

pub fn txn_known() -> impl Strategy<Value = txn::Known> {
    prop_oneof![txn_view().prop_map(txn::Known::Open), finished().prop_map(txn::Known::Finished)]
}
