//! A client with a stream of watches. Like etcd's client, it resumes each watch after the last revision that it has received.

use std::collections::BTreeMap;

use annulus_core::keyspace_watch::{Create, Pass, Rejection, Request, Response, WatchId};
use annulus_core::partition::keyspace::{Event, Item, KeyRange, Name, Position};

use super::Plan;
use super::coverage::Case;
use super::generate::Generator;
use super::model::Model;
use super::record::{Point, Record};
use super::violation::{Violation, require, same};
use crate::rng::Rng;

const MAX_WATCHES: usize = 3;

/// A client that watches one keyspace.
#[derive(Debug)]
pub struct KeyspaceWatcher {
    pub(crate) name: Name,
    pub(crate) generator: Generator,
    /// The number and the member of its connection.
    pub(crate) connection: (u64, usize),
    watches: BTreeMap<WatchId, Watch>,
    last_watch: WatchId,
    /// The events of a large revision, from the first pass and from the second.
    measured: Vec<Event>,
    parts: Vec<Event>,
}

#[derive(Debug)]
struct Watch {
    /// Its start is the first revision that the watch has not received.
    create: Create,
    /// The latest state that any client had seen before the watch was requested.
    seen: Option<Point>,
    /// The id of the keyspace, once the current connection has created the watch.
    created_in: Option<u64>,
    /// The member that has sent the last events.
    member: Option<usize>,
}

impl KeyspaceWatcher {
    /// Creates the watcher with this number.
    pub fn new(number: usize, plan: &Plan, rng: Rng) -> Self {
        Self {
            name: plan.name(number),
            generator: Generator { rng, workload: plan.workload },
            connection: (0, 0),
            watches: BTreeMap::new(),
            last_watch: 0,
            measured: Vec::new(),
            parts: Vec::new(),
        }
    }

    /// Returns the requests that resume its watches on a new connection.
    pub(crate) fn resume(&mut self) -> Vec<Request> {
        self.parts.clear();
        self.watches.values_mut().for_each(|watch| watch.created_in = None);
        self.watches.values().map(|watch| Request::Create(watch.create.clone())).collect()
    }

    /// Draws a request. `None` is a tick for periodic progress.
    pub(crate) fn draw(&mut self, record: &mut Record) -> Option<Request> {
        if self.watches.len() == MAX_WATCHES {
            let cancel = Request::Cancel(*self.watches.keys().nth(self.generator.rng.index(MAX_WATCHES))?);
            return self
                .generator
                .rng
                .weighted(&[(1, Some(&cancel)), (3, Some(&Request::Progress)), (3, None)])?
                .cloned();
        }
        let model = record.truth(&self.name).current(&self.name)?;
        let (range, past, rng) = (self.generator.range(), self.generator.revision(model), &mut self.generator.rng);
        let start_revision = rng.pick(&[0, past, past, model.visible + 3]).cast_signed();
        self.last_watch += 1;
        let create = Create {
            id: self.last_watch,
            with_puts: rng.chance(900),
            with_deletes: rng.chance(900),
            with_previous: rng.chance(500),
            with_progress: rng.chance(500),
            ..Create::of(if rng.chance(200) { KeyRange::ALL } else { range }, start_revision)
        };
        if !create.range.contains(&create.range.start) {
            return Some(Request::Create(create));
        }
        let watch = Watch { create: create.clone(), seen: record.seen(&self.name), created_in: None, member: None };
        self.watches.insert(create.id, watch);
        Some(Request::Create(create))
    }

    /// Checks a response from the keyspace with this id.
    pub(crate) fn receive(&mut self, id: u64, response: Response, record: &mut Record) -> Result<(), Violation> {
        let continues = matches!(response, Response::Part { pass: Pass::Send { is_first: false, .. }, .. });
        require(continues != self.parts.is_empty(), "the parts of a revision are consecutive", &response)?;
        match response {
            Response::Created { watch, revision } => {
                let (start, watch) = (record.point(&self.name, id, revision)?, self.watch(watch)?);
                require(Some(start) >= watch.seen, "the start of a watch is linearizable", (revision, &watch))?;
                same("state of a new watch", watch.created_in.replace(id), None)?;
                if watch.create.start_revision == 0 {
                    watch.create.start_revision = revision.cast_signed() + 1;
                }
            }
            Response::Rejected { reason, .. } => same("rejection", reason, Rejection::EmptyRange)?,
            Response::Cancelled { watch, .. } => drop(self.watches.remove(&watch)),
            Response::Compacted { watch, compacted } => {
                let (next, truth) = (self.watch(watch)?.next(), record.truth(&self.name));
                let model = truth.model(&self.name, id, compacted)?;
                let is_lost = model.is_deleted || next < compacted && compacted <= model.compacted();
                require(is_lost, "only a compacted watch is cancelled", (compacted, self.watches.remove(&watch)))?;
                let is_restart = truth.current(&self.name).is_some_and(|current| next < current.first_revision);
                truth.coverage.add(if is_restart { Case::WatchRestarted } else { Case::WatchCompacted }, true);
            }
            Response::Events { watch, revision, events } => self.advance(watch, id, revision, &events, record)?,
            Response::Part { events, pass: Pass::Measure { is_first: true }, .. } => self.measured = events,
            Response::Part { events, pass: Pass::Measure { .. }, .. } => self.measured.extend(events),
            Response::Part { events, pass: Pass::Send { is_last: false, .. }, .. } => self.parts.extend(events),
            Response::Part { watch, revision, events, .. } => {
                let events = [std::mem::take(&mut self.parts), events].concat();
                same("number of measured events", self.measured.len(), events.len())?;
                record.truth(&self.name).coverage.add(Case::WatchParts, true);
                self.advance(watch, id, revision, &events, record)?;
            }
            Response::Progress { watch: Some(watch), revision } => self.advance(watch, id, revision, &[], record)?,
            Response::Progress { watch: None, revision } => {
                let created = self.watches.values().filter(|watch| watch.created_in.is_some());
                for watch in created.map(|watch| watch.create.id).collect::<Vec<_>>() {
                    self.advance(watch, id, revision, &[], record)?;
                }
            }
        }
        Ok(())
    }

    fn watch(&mut self, id: WatchId) -> Result<&mut Watch, Violation> {
        self.watches.get_mut(&id).ok_or_else(|| Violation(format!("watch {id} has a response after its end")))
    }

    /// Checks that these are exactly the events that the watch lacks up to `revision`.
    fn advance(
        &mut self,
        watch: WatchId,
        id: u64,
        revision: u64,
        events: &[Event],
        record: &mut Record,
    ) -> Result<(), Violation> {
        record.observe(&self.name, id, revision)?;
        let (truth, member) = (record.truth(&self.name), self.connection.1);
        let (model, watch) = (truth.model(&self.name, id, revision)?, self.watch(watch)?);
        let is_in_order = watch.created_in == Some(id) && watch.next() <= revision + 1 && revision <= model.visible;
        require(is_in_order, "the revision of a watch exists, and never falls", (revision, &watch))?;
        require(
            watch.next() >= model.first_revision,
            "a restore or a recovery cancels all watches",
            (revision, &watch),
        )?;
        model.check_events(events, &watch.missing(model, revision), watch.create.with_previous, model.compacted())?;
        watch.create.start_revision = revision.cast_signed() + 1;
        truth.coverage.add(if events.is_empty() { Case::WatchProgress } else { Case::WatchEvents }, true);
        truth.coverage.add(Case::WatchMoved, watch.member.replace(member).is_some_and(|before| before != member));
        Ok(())
    }

    /// Fails unless all watches have all their events.
    pub fn check_current(&self, record: &mut Record) -> Result<(), Violation> {
        let Some(model) = record.truth(&self.name).current(&self.name) else { return Ok(()) };
        self.watches.values().try_for_each(|watch| {
            let is_current = watch.created_in == Some(model.id) && watch.missing(model, model.visible).is_empty();
            require(is_current && watch.next() >= model.first_revision, "every event arrives", (self.connection, watch))
        })
    }
}

impl Watch {
    fn next(&self) -> u64 {
        self.create.start_revision.cast_unsigned()
    }

    fn missing<'a>(&self, model: &'a Model, until: u64) -> Vec<&'a Item> {
        let Create { range, with_puts, with_deletes, .. } = &self.create;
        let changes = model
            .changes(Position::start_of(self.next()))
            .iter()
            .take_while(|item| item.head.position.revision <= until);
        changes
            .filter(|item| range.contains(&item.key) && if item.head.exists() { *with_puts } else { *with_deletes })
            .collect()
    }
}
