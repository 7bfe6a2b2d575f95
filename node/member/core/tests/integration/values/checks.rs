//! Strategies for the entries, requests and messages of checks.

use annulus_core::id::MemberId;
use annulus_core::lane::{Operation, Reply};
use annulus_core::message::Body;
use annulus_core::partition::Command;
use annulus_core::partition::check::{self, Finding, Report, Request, Status, Verdict};
use annulus_types::tally::Tally;
use proptest::collection::vec;
use proptest::option;
use proptest::prelude::*;

pub fn tally() -> impl Strategy<Value = Tally> {
    any::<(u64, u64)>().prop_map(|(count, hash)| Tally::new(count, hash))
}

fn verdict() -> impl Strategy<Value = Verdict> {
    let members = || vec((1..9_u64).prop_map(|id| MemberId::new(id).unwrap()), 0..3);
    (members(), members(), any::<(u64, bool, bool)>()).prop_map(
        |(different, missing, (at_ms, is_disputed, is_miscounted))| Verdict {
            at_ms,
            different,
            missing,
            is_disputed,
            is_miscounted,
        },
    )
}

pub fn command() -> impl Strategy<Value = Command> {
    let plain = prop::sample::select(vec![check::Command::Count, check::Command::Request, check::Command::Start]);
    prop_oneof![plain, verdict().prop_map(check::Command::Finish)].prop_map(Command::Check)
}

pub fn operation() -> impl Strategy<Value = Operation> {
    prop::sample::select(vec![Request::Read, Request::Start]).prop_map(Operation::Check)
}

pub fn reply() -> impl Strategy<Value = Reply> {
    (any::<(bool, Option<u64>, u64)>(), option::of(verdict())).prop_map(|((is_pending, complete_ms, bytes), last)| {
        Reply::Check(Status { is_pending, complete_ms, last, bytes })
    })
}

pub fn message() -> impl Strategy<Value = Body> {
    let plain = vec![Report::Wanted, Report::Reading, Report::Unavailable, Report::SnapshotRejected];
    let found =
        (tally(), any::<bool>()).prop_map(|(records, is_consistent)| Report::Found(Finding { records, is_consistent }));
    (any::<u64>(), prop_oneof![prop::sample::select(plain), found])
        .prop_map(|(index, report)| Body::Check { index, report })
}
