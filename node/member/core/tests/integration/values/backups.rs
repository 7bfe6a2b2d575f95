//! Strategies for the requests, replies and entries of moments and restores.

use annulus_core::id::MomentId;
use annulus_core::lane::{Operation, Refusal, Reply};
use annulus_core::partition::moment::{self, Attempt, Moment, Read, RecordsQuery, Request, Response};
use annulus_core::partition::restore::{self, Progress, Stage, Status};
use annulus_core::partition::{Command, MAX_SCAN_KEYS, Scan};
use annulus_types::record::{Content, Record};
use proptest::collection::vec;
use proptest::option;
use proptest::prelude::*;

use super::txns::{participants, txn_id};
use super::{bytes, key, position};

/// Mostly small numbers, so that the commands of a sequence refer to each other.
pub fn number() -> impl Strategy<Value = u64> + Clone {
    prop_oneof![6 => 0u64..3, 1 => Just(u64::MAX), 1 => any::<u64>()]
}

fn id() -> impl Strategy<Value = MomentId> {
    number().prop_map(MomentId)
}

fn records() -> impl Strategy<Value = Vec<Record>> {
    let content = (number(), option::of(number()), bytes(20));
    let content = content.prop_map(|(version, deadline_ms, value)| Content { version, deadline_ms, value });
    vec((key(), option::of(content)).prop_map(|(key, content)| Record { key, content }), 0..4)
}

fn moment_command() -> BoxedStrategy<moment::Command> {
    let mark = |(id, after, max_moments, spare_bytes)| moment::Command::Mark { id, after, max_moments, spare_bytes };
    let settle = |(id, included, keep_ms)| moment::Command::Settle { id, included, keep_ms };
    prop_oneof![
        (id(), position(), any::<u32>(), number()).prop_map(mark),
        (id(), vec(number(), 0..3), number()).prop_map(settle),
        (id(), number()).prop_map(|(id, keep_ms)| moment::Command::Keep { id, keep_ms }),
        id().prop_map(|id| moment::Command::End { id }),
    ]
    .boxed()
}

fn restore_command() -> BoxedStrategy<restore::Command> {
    let begin = |(id, time_ms, version_base)| restore::Command::Begin { id, time_ms, version_base };
    prop_oneof![
        (number(), number(), number()).prop_map(begin),
        (number(), number(), records()).prop_map(|(id, step, records)| restore::Command::Load { id, step, records }),
        (number(), number()).prop_map(|(id, version_base)| restore::Command::Finish { id, version_base }),
        Just(restore::Command::Cancel),
    ]
    .boxed()
}

pub fn command() -> BoxedStrategy<Command> {
    prop_oneof![
        moment_command().prop_map(Command::Moment),
        restore_command().prop_map(Command::Restore),
        super::checks::command()
    ]
    .boxed()
}

fn read() -> BoxedStrategy<Read> {
    let scan = (bytes(8), option::of(bytes(8)), 1..=MAX_SCAN_KEYS, any::<bool>());
    let scan =
        scan.prop_map(|(prefix, after, limit, values)| Scan { prefix, after, limit, values, sizes: false, txns: None });
    let query = || (id(), option::of(id()), bytes(8)).prop_map(|(id, since, from)| RecordsQuery { id, since, from });
    prop_oneof![
        Just(Read::List),
        (id(), key()).prop_map(|(id, key)| Read::Get { id, key }),
        (id(), scan).prop_map(|(id, scan)| Read::Scan { id, scan }),
        query().prop_map(Read::Records),
        query().prop_map(Read::Keyspaces),
        id().prop_map(|id| Read::Tally { id }),
    ]
    .boxed()
}

pub fn operation() -> BoxedStrategy<Operation> {
    let request = prop_oneof![
        1 => (id(), number()).prop_map(|(id, duration_us)| Request::Pause { id, duration_us }),
        1 => id().prop_map(|id| Request::Resume { id }),
        4 => moment_command().prop_map(Request::Change),
        4 => read().prop_map(Request::Read),
    ];
    prop_oneof![
        10 => request.prop_map(Operation::Moment),
        4 => restore_command().prop_map(Operation::Restore),
        1 => Just(Operation::ReadRestore),
        2 => super::checks::operation(),
    ]
    .boxed()
}

fn moment() -> impl Strategy<Value = Moment> {
    (id(), any::<([u64; 6], bool)>(), 0..3u32).prop_map(|(id, (numbers, is_settled), keyspaces)| {
        let [version, clock_ms, deadline_ms, bytes, saved_bytes, max_saved_bytes] = numbers;
        Moment { id, version, clock_ms, deadline_ms, is_settled, bytes, saved_bytes, max_saved_bytes, keyspaces }
    })
}

fn response() -> BoxedStrategy<Response> {
    let attempt = (txn_id(), any::<Option<u64>>(), participants());
    let attempt = attempt.prop_map(|(id, prepared, participants)| Attempt { id, prepared, participants });
    let plain = vec![Response::Done, Response::Interrupted, Response::TooMany, Response::Undecided, Response::Gone];
    prop_oneof![
        position().prop_map(Response::Paused),
        (vec(attempt, 0..3), number()).prop_map(|(attempts, paused_us)| Response::Marked { attempts, paused_us }),
        moment().prop_map(Response::Kept),
        prop::sample::select(plain),
        (number(), vec(moment(), 0..3)).prop_map(|(clock_ms, moments)| Response::Moments { clock_ms, moments }),
        (records(), option::of(bytes(8))).prop_map(|(records, next)| Response::Records { records, next }),
        number().prop_map(|wait_us| Response::Throttled { wait_us }),
        option::of(super::checks::tally()).prop_map(Response::Tally),
    ]
    .boxed()
}

pub fn reply() -> BoxedStrategy<Reply> {
    let stage = prop::sample::select(vec![Stage::None, Stage::Loading, Stage::Cancelling, Stage::Finished]);
    let status = (stage, any::<[u64; 5]>()).prop_map(|(stage, [id, time_ms, step, version_base, bytes])| Status {
        progress: Progress { stage, id, time_ms, step, version_base },
        bytes,
    });
    prop_oneof![
        8 => response().prop_map(Reply::Moment),
        2 => status.prop_map(Reply::Restore),
        2 => super::checks::reply(),
        1 => Just(Reply::Refused(Refusal::Restoring)),
    ]
    .boxed()
}
