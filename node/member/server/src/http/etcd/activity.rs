//! Describes the keys of etcd transactions and watches for `top` and the audit log.
//!
//! The ranges, puts and deletes of a transaction are numbered depth first, with `then` before `else`.

use std::collections::BTreeSet;

use annulus_api::activity::AuditAction;
use annulus_core::keyspace_watch::{Pass, Response};
use annulus_core::partition::keyspace::{Action, End, Event, Failure, Item, KeyRange, Output, Txn};
use annulus_etcd::{Code, OperationWork, Results, Status};
use bytes::Bytes;

use crate::activity::sample::{Sample, Work};
use crate::activity::top::List;
use crate::http::admission::audited::Audited;
use crate::http::admission::meter::Meter;
use crate::http::admission::visit::{Access, Visit};

/// A transaction that has no outcome yet.
pub(super) struct Running<'a> {
    visit: &'a Visit<'a>,
    audited: Audited<'a>,
    /// Kept only if it is audited or a sample.
    txn: Option<Txn>,
}

impl<'a> Running<'a> {
    /// Counts the keys, and starts the audit.
    pub(super) fn start(visit: &'a Visit<'a>, txn: &Txn) -> Self {
        let mut audited = Audited::new(visit);
        if visit.sample().announce(Work { keys: 0, bytes: txn.bytes() }) {
            txn.comparisons.iter().for_each(|comparison| count(visit, &comparison.range, Access::Read));
        }
        each_action(txn, &mut 0, &mut |number, action| match action {
            Action::Range { scan, .. } => count(visit, &scan.range, Access::Read),
            Action::Put { key, value, .. } => {
                visit.set_first_key(key);
                visit.count_key(key, Access::Write, value.as_ref().map_or(0, Bytes::len));
                audited.add_key(number, AuditAction::Put, key);
            }
            Action::Delete { range, .. } => {
                count(visit, range, Access::Write);
                match &range.end {
                    End::Single => audited.add_key(number, AuditAction::Delete, &range.start),
                    End::Before(end) => audited.add_range(number, &range.start, Some(end)),
                    End::Open => audited.add_range(number, &range.start, None),
                }
            }
            Action::Txn(_) => {}
        });
        let txn = (visit.is_sample() || !audited.is_empty()).then(|| txn.clone());
        Self { visit, audited, txn }
    }

    /// Reports the result.
    pub(super) fn finish(self, result: Result<&Result<Output, Failure>, &Status>) {
        let (txn, outcome) = match (&self.txn, result) {
            (Some(txn), Ok(Ok(Output::Txn(outcome)))) => (txn, outcome),
            (_, Err(status)) if may_have_written(status) => return,
            _ => return self.audited.applied(|_| false),
        };
        let mut ran = Vec::new();
        follow(txn, &mut outcome.path.iter().copied(), &mut 0, &mut ran);
        let changes =
            ran.into_iter().zip(&outcome.results).filter(|((_, is_put), result)| *is_put || result.deleted != Some(0));
        let changes: BTreeSet<usize> = changes.map(|((number, _), _)| number).collect();
        self.audited.applied(|number| changes.contains(&number));
        if outcome.path.first() == Some(&false) && txn.writes() {
            let keys = txn.comparisons.iter().map(|comparison| &comparison.range.start);
            keys.for_each(|key| self.visit.count(List::Conflicts, key, Access::Write, 0));
        }
    }
}

pub(super) fn may_have_written(status: &Status) -> bool {
    *status != Status::NO_LEADER
        && !matches!(status.code, Code::PermissionDenied | Code::ResourceExhausted | Code::InvalidArgument)
}

/// Counts the keys and bytes of the operations that ran. [`count_page`] counts those that need further pages.
pub(super) fn count_results(visit: &Visit<'_>, results: &Results) {
    let mut sample = visit.sample();
    if !results.is_complete() {
        sample.set_large();
    }
    let work = |it: OperationWork<'_>| Work { keys: it.keys, bytes: it.bytes };
    if sample.announce(results.work().map(work).sum()) {
        for operation in results.work() {
            let access = if operation.is_write { Access::Write } else { Access::Read };
            count_work(&mut sample, visit.keyspace(), operation.range, access, work(operation));
        }
    }
}

/// Counts a further page of a range, or a page of a snapshot.
pub(super) fn count_page(meter: &Meter, range: &KeyRange, work: Work) {
    meter.count(work, |sample, keyspace| count_work(sample, keyspace, range, Access::Read, work));
}

/// Counts the events that a watch sends.
pub(super) fn count_events(meter: &Meter, response: &Response) {
    let (Response::Events { events, .. } | Response::Part { events, pass: Pass::Send { .. }, .. }) = response else {
        return;
    };
    let bytes = |item: &Item| item.key.len() + item.value.len();
    let work = |event: &Event| Work::of_key(bytes(&event.item) + event.previous.as_ref().map_or(0, bytes));
    meter.count(events.iter().map(work).sum(), |sample, keyspace| {
        events.iter().for_each(|event| sample.count_key(keyspace, &event.item.key, Access::Read, work(event)));
    });
}

fn count(visit: &Visit<'_>, range: &KeyRange, access: Access) {
    visit.set_first_key(&range.start);
    match &range.end {
        _ if !visit.is_sample() => {}
        End::Single => visit.count_key(&range.start, access, 0),
        _ => visit.count_prefix(prefix_of(range), access, Work::default()),
    }
}

fn count_work(sample: &mut Sample, keyspace: Option<&str>, range: &KeyRange, access: Access, work: Work) {
    match range.end {
        // The start of the request has counted the visit of a single key.
        End::Single => sample.count_key(keyspace, &range.start, access, Work { keys: 0, ..work }),
        _ => sample.count_prefix(keyspace, prefix_of(range), access, work),
    }
}

/// Returns a prefix that all keys of a range have.
fn prefix_of(KeyRange { start, end }: &KeyRange) -> &[u8] {
    let End::Before(end) = end else { return b"" };
    // The end of a prefix differs from the prefix in its last byte.
    let common = start.iter().zip(end).take_while(|(start, end)| start == end).count();
    let is_prefix =
        end.len() == common + 1 && start.get(common).is_some_and(|last| last.checked_add(1) == Some(end[common]));
    &start[..common + usize::from(is_prefix)]
}

fn each_action(txn: &Txn, next: &mut usize, visit: &mut dyn FnMut(usize, &Action)) {
    each_of(&txn.then, next, visit);
    each_of(&txn.otherwise, next, visit);
}

fn each_of(actions: &[Action], next: &mut usize, visit: &mut dyn FnMut(usize, &Action)) {
    for action in actions {
        match action {
            Action::Txn(nested) => each_action(nested, next, visit),
            action => visit(std::mem::replace(next, *next + 1), action),
        }
    }
}

/// Adds the number of each operation that ran, and whether it is a put.
fn follow(txn: &Txn, path: &mut dyn Iterator<Item = bool>, next: &mut usize, ran: &mut Vec<(usize, bool)>) {
    let succeeded = path.next().unwrap_or(true);
    for (actions, has_run) in [(&txn.then, succeeded), (&txn.otherwise, !succeeded)] {
        for action in actions {
            match action {
                Action::Txn(nested) if has_run => follow(nested, path, next, ran),
                _ => each_of(std::slice::from_ref(action), next, &mut |number, action| {
                    ran.extend(has_run.then_some((number, matches!(action, Action::Put { .. }))));
                }),
            }
        }
    }
}
