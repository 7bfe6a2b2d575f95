//! Draws requests. It reads the model, so that most of them name revisions, keys and leases that exist.

use std::cmp::Ordering;

use annulus_core::partition::Consistency;
use annulus_core::partition::keyspace::{
    Action, ChangesQuery, Command, Comparison, End, KeyRange, LeaseId, Name, Output, Page, Position, Read, Request,
    Response, Scan, Settings, Target, Txn, View,
};
use bytes::Bytes;

use super::Workload;
use super::model::{Model, actions_on};
use crate::rng::Rng;

/// The source of one client's requests.
#[derive(Debug)]
pub struct Generator {
    pub rng: Rng,
    pub workload: Workload,
}

impl Generator {
    /// Draws a request to a keyspace, or creates it if it has no model.
    pub fn request(&mut self, name: Name, model: Option<&Model>) -> Request {
        let Some(model) = model else {
            let settings =
                Settings { quota_bytes: self.workload.quota_bytes, history_ms: 10_000, ..Settings::default() };
            return Request::Write(name, Command::Create(settings));
        };
        let read = match self.rng.below(100) {
            0..45 => return Request::Write(name, self.command(model)),
            45..53 => return Request::Changes(name, self.query(model)),
            53..63 => {
                Read::Txn(Txn::of(Action::Range { scan: Scan::of(KeyRange::single(self.key())), revision: None }))
            }
            63..78 => Read::Txn(self.txn(model, false, 2)),
            78..92 => {
                Read::Page(View { id: model.id, before: Position::after(self.revision(model)) }, self.scan(model))
            }
            92..96 => Read::Lease { lease: self.lease(model), keys_from: self.rng.chance(800).then(|| self.key()) },
            _ => Read::Status,
        };
        Request::Read(name, read, self.consistency())
    }

    /// Returns a read that continues after this response, as the edge would send it.
    pub fn continuation(&mut self, request: &Request, response: &Response) -> Option<Request> {
        let (Request::Write(name, _) | Request::Read(name, ..)) = request else { return None };
        let read = match (request, response.result.as_ref().ok()?) {
            (_, Output::Txn(outcome)) if response.header.revision < outcome.revision && self.rng.chance(500) => {
                Read::Await(outcome.unfinished(&response.header)?)
            }
            (Request::Write(_, Command::Txn(txn)) | Request::Read(_, Read::Txn(txn), _), Output::Txn(outcome)) => {
                let mut results = actions_on(txn, &mut outcome.path.iter()).into_iter().zip(&outcome.results);
                results.find_map(|(action, result)| rest_of(result.view, action.scan()?, result.page.as_ref()))?
            }
            (Request::Read(_, Read::Page(view, scan), _), Output::Page(page)) => {
                rest_of(*view, scan.clone(), Some(page))?
            }
            _ => return None,
        };
        Some(Request::Read(name.clone(), read, self.consistency()))
    }

    fn consistency(&mut self) -> Consistency {
        let levels = [(6, Consistency::Linearizable), (1, Consistency::Quorum), (2, Consistency::Stale)];
        self.rng.weighted(&levels).expect("weights")
    }

    fn command(&mut self, model: &Model) -> Command {
        match self.rng.below(1000) {
            0 => Command::Delete,
            1..5 => Command::Configure {
                quota_bytes: None,
                history_ms: Some(self.rng.within(10_000..=12_000)),
                request_bytes: None,
                operations: None,
            },
            5..30 if self.workload.compacts => Command::Compact(self.revision(model)),
            30..80 => {
                let lease = if self.rng.chance(200) { self.lease(model) } else { self.rng.number().cast_signed() };
                Command::Grant { lease, ttl_ms: self.rng.within(100..=2000) }
            }
            80..100 => Command::Revoke(self.lease(model)),
            // The unknown lease makes the command unique.
            100..170 => Command::KeepAlive(vec![self.lease(model), self.rng.number().cast_signed()]),
            170..230 => {
                let lease = if self.rng.chance(600) { self.lease(model) } else { 0 };
                let then = (0..self.workload.keys / 2).map(|_| self.put(lease)).collect();
                Command::Txn(Txn { then, ..Txn::default() })
            }
            230..600 => Command::Txn(Txn::of(self.put(0))),
            _ => Command::Txn(self.txn(model, true, 2)),
        }
    }

    pub(crate) fn put(&mut self, lease: LeaseId) -> Action {
        Action::Put { key: self.key(), value: Some(self.value()), lease: Some(lease), with_previous: false }
    }

    fn txn(&mut self, model: &Model, may_write: bool, depth: u32) -> Txn {
        let comparisons = (0..*self.rng.pick(&[0, 0, 1, 1, 2])).map(|_| self.comparison(model)).collect();
        let mut branch = |counts| (0..self.rng.within(counts)).map(|_| self.action(model, may_write, depth)).collect();
        Txn { comparisons, then: branch(1..=3), otherwise: branch(0..=2) }
    }

    fn action(&mut self, model: &Model, may_write: bool, depth: u32) -> Action {
        let with_previous = self.rng.chance(500);
        match self.rng.below(10) {
            0 if depth > 0 => Action::Txn(self.txn(model, may_write, depth - 1)),
            1 | 2 if may_write => Action::Delete { range: self.range(), with_previous },
            3..8 if may_write => {
                let lease = if self.rng.chance(300) { self.lease(model) } else { 0 };
                let (value, lease) =
                    (self.rng.chance(900).then(|| self.value()), self.rng.chance(900).then_some(lease));
                Action::Put { key: self.key(), value, lease, with_previous }
            }
            _ => Action::Range { scan: self.scan(model), revision: self.rng.chance(300).then(|| self.revision(model)) },
        }
    }

    fn comparison(&mut self, model: &Model) -> Comparison {
        let (range, before) = (self.range(), Position::after(self.revision(model)));
        let item = model.keys(&range, before).next().cloned().unwrap_or_default();
        let target = match self.rng.below(5) {
            0 => Target::Version(item.head.version.cast_signed()),
            1 => Target::CreateRevision(item.head.create_revision.cast_signed()),
            2 => Target::ModRevision(item.head.position.revision.cast_signed()),
            3 => Target::Lease(item.head.lease),
            _ => Target::Value(item.value),
        };
        let order = *self.rng.pick(&[Some(Ordering::Equal), Some(Ordering::Less), Some(Ordering::Greater), None]);
        Comparison { range, target, order }
    }

    fn scan(&mut self, model: &Model) -> Scan {
        let mut revisions = || match self.rng.below(10) {
            0 => 0..=self.revision(model),
            1 => self.revision(model)..=u64::MAX,
            _ => 0..=u64::MAX,
        };
        Scan {
            mod_revisions: revisions(),
            create_revisions: revisions(),
            range: self.range(),
            limit: *self.rng.pick(&[0, 1, 3, u64::MAX, u64::MAX, u64::MAX]),
            with_values: self.rng.chance(800),
            counts_all: self.rng.chance(700),
        }
    }

    fn query(&mut self, model: &Model) -> ChangesQuery {
        let from = Position { number: *self.rng.pick(&[0, 0, 2]), ..Position::start_of(self.revision(model)) };
        let (with_previous, max_bytes) = (self.rng.chance(700), *self.rng.pick(&[1, 1000, u32::MAX]));
        ChangesQuery { id: model.id, from, range: self.range(), with_previous, max_bytes, waits: false }
    }

    /// Draws a revision. Many are next to the newest one, or to a compaction.
    pub(crate) fn revision(&mut self, model: &Model) -> u64 {
        let near = match self.rng.below(4) {
            0 => model.visible,
            1 => {
                let most = *self.rng.pick(&[3, 3, 30]);
                model.compactions.keys().nth_back(self.rng.index(most)).copied().unwrap_or(1)
            }
            _ => self.rng.within(model.compacted()..=model.visible),
        };
        (near + self.rng.below(3)).max(2) - 1
    }

    fn lease(&mut self, model: &Model) -> LeaseId {
        let known = model.leases.keys().nth(self.rng.index(model.leases.len().max(1))).filter(|_| self.rng.chance(900));
        *known.unwrap_or_else(|| self.rng.pick(&[1, -1, i64::MAX, i64::MIN]))
    }

    /// Draws a key. One has a long history, and half of the keys are prefixes of others.
    fn key(&mut self) -> Bytes {
        let number = if self.rng.chance(200) { 0 } else { self.rng.below(self.workload.keys) };
        format!("k{:04}{}", number / 2, if number % 2 == 1 { "\0" } else { "" }).into()
    }

    fn value(&mut self) -> Bytes {
        let bytes = *self.rng.pick(&[0, 8, 8, 8, 8, 8, 8, self.workload.large_value_bytes]);
        self.rng.number().to_be_bytes().repeat(bytes / 8).into()
    }

    pub(crate) fn range(&mut self) -> KeyRange {
        match self.rng.below(8) {
            0 => KeyRange::ALL,
            1 => KeyRange { start: self.key(), end: End::Open },
            2..5 => KeyRange { start: self.key(), end: End::Before(self.key()) },
            _ => KeyRange::single(self.key()),
        }
    }
}

/// Returns the read for the next page of a scan, or for the values of its last page.
fn rest_of(view: View, mut scan: Scan, page: Option<&Page>) -> Option<Read> {
    let Some(Page { items, next, .. }) = page else { return Some(Read::Page(view, scan)) };
    scan.limit -= items.len() as u64;
    if let Some(next) = next.as_ref().filter(|_| scan.limit > 0 || scan.counts_all) {
        scan.range.start = next.clone();
        return Some(Read::Page(view, scan));
    }
    let positions = items.iter().map(|item| item.head.position);
    (!scan.with_values && !items.is_empty()).then(|| Read::Values(view, positions.collect()))
}
