//! A client that backs up a keyspace and restores it, while other clients use and watch it.
//!
//! ```text
//!  Marking ─▶ Exporting ─▶ Ending the moments ─▶ Beginning ─▶ Loading, step by step ─▶ Finishing
//!     ▲───────────┘ the changes up to a later moment     ▲──────────────────────────────────┘ the same backup again
//! ```
//!
//! The client repeats requests that have failed. After the last fault, it must finish one more restore.

use annulus_core::id::{MomentId, PartitionId};
use annulus_core::lane::{Operation, Reply};
use annulus_core::map::Map;
use annulus_core::moment::{Coordinator, Failure, Parameters};
use annulus_core::partition::keyspace::{Command, KEYSPACE_LEVEL, Load, LoadMode, Loaded, Name, Output, Request};
use annulus_core::partition::moment::{self, RecordsQuery};
use annulus_core::partition::restore::VERSION_GAP;
use annulus_types::keyspace_record::{Entry, Row, Summary};
use bytes::Bytes;

use crate::clients::calls::{Calls, Timing};
use crate::environment::Environment;
use crate::events::{ClientEvent, Event};
use crate::keyspaces::Plan;
use crate::keyspaces::backups::{Backup, Rows};
use crate::keyspaces::coverage::Case;
use crate::keyspaces::record::{Call, Record};
use crate::keyspaces::violation::{Violation, same};
use crate::rng::Rng;

const TIMEOUT_US: u64 = 300_000;
/// Longer than a run.
const KEEP_MS: u64 = 600_000;
/// High enough for the marks that failed attempts leave behind.
const MAX_MOMENTS: u32 = 100;
const ROWS_PER_REQUEST: usize = 6;

/// A client that restores keyspaces.
#[derive(Debug)]
pub struct RestoreClient {
    number: usize,
    rng: Rng,
    calls: Calls,
    /// The commands of a load that are in flight.
    sent: Vec<Call>,
    task: Option<Task>,
    export: Export,
    target: Name,
    interruptions: u32,
    is_finishing: bool,
    is_done: bool,
}

#[derive(Debug)]
enum Task {
    Marking(Coordinator),
    Exporting(RecordsQuery),
    Ending,
    Beginning { restore: u64 },
    Loading { id: u64, step: usize },
    Finishing { id: u64 },
    Cancelling { id: u64 },
}

/// The backup of one keyspace, with its later changes.
#[derive(Debug)]
struct Export {
    name: Name,
    moments: Vec<MomentId>,
    /// The rows of each moment.
    steps: Vec<Vec<Row>>,
    /// The id and the summary in the last moment, if the keyspace existed.
    found: Option<(u64, Summary)>,
    highest_version: u64,
}

impl Export {
    fn new(name: Name) -> Self {
        Self { name, moments: Vec::new(), steps: Vec::new(), found: None, highest_version: 0 }
    }

    fn add(&mut self, id: u64, entry: Entry) {
        match entry {
            Entry::Row(row) => self.steps.last_mut().expect("a moment is being read").push(row),
            Entry::Summary(Some(summary)) => self.found = Some((id, summary)),
            // Ids rise, so this precedes the records of a new keyspace with the same name.
            Entry::Summary(None) => (self.found, self.steps) = (None, vec![Vec::new()]),
        }
    }

    fn check(&self, moment: MomentId, record: &mut Record) -> Result<(), Violation> {
        let (truth, mut rows) = (record.truth(&self.name), Rows::default());
        self.steps.iter().flatten().for_each(|row| rows.apply(row.clone()));
        let found = self.found.map(|(id, Summary { settings, revision, .. })| Backup { id, revision, settings, rows });
        same("content of a backup", found.as_ref(), truth.backup(moment, &self.name))?;
        let has_changed = found != truth.current(&self.name).map(Backup::of);
        truth.coverage.add(Case::ChangedDuringBackup, has_changed);
        Ok(())
    }
}

impl RestoreClient {
    /// Creates the client with this number.
    pub fn new(number: usize, mut rng: Rng) -> Self {
        Self {
            number,
            calls: Calls::new(number, rng.fork()),
            rng,
            sent: Vec::new(),
            task: None,
            export: Export::new(Name::DEFAULT),
            target: Name::DEFAULT,
            interruptions: 0,
            is_finishing: false,
            is_done: false,
        }
    }

    /// Lets the client end after its next restore.
    pub fn finish(&mut self) {
        self.is_finishing = true;
    }

    /// Whether the client has finished all its work.
    pub fn is_idle(&self) -> bool {
        self.is_done
    }

    /// Handles a response, a timeout or a wake-up.
    pub fn handle(
        &mut self,
        what: ClientEvent,
        plan: &Plan,
        map: &Map,
        env: &mut Environment,
    ) -> Result<(), Violation> {
        if matches!(what, ClientEvent::Next) {
            // Like the server, the client sends nothing that a member of an older release can't decode.
            self.task = (map.level >= KEYSPACE_LEVEL).then(|| self.choose(plan, map));
        } else {
            let Some(replies) = self.calls.handle(what) else { return Ok(()) };
            env.trace.record(env.events.now(), format_args!("client {} receives {replies:?}", self.number));
            self.task = match self.task.take().expect("a task has sent the requests") {
                Task::Marking(coordinator) => Some(self.on_marking(coordinator, replies, map)),
                Task::Exporting(query) => Some(self.on_page(query, &replies[0], map, env.keyspaces())?),
                Task::Ending => self.export.found.map(|_| Task::Beginning { restore: self.rng.number() }),
                task => self.on_load(task, &replies, env.keyspaces())?,
            };
        }
        if self.task.is_some() {
            self.send(map, env);
        } else if !self.is_done {
            let delay_us = self.rng.within(10_000..=if self.is_finishing { 50_000 } else { 2_000_000 });
            env.events.after(delay_us, Event::Client { client: self.number, what: ClientEvent::Next });
        }
        Ok(())
    }

    fn choose(&mut self, plan: &Plan, map: &Map) -> Task {
        self.target = plan.name(self.rng.index(plan.keyspaces));
        if self.export.found.is_some() && self.rng.chance(300) {
            return Task::Beginning { restore: self.rng.number() };
        }
        self.export = Export::new(plan.name(self.rng.index(plan.keyspaces)));
        self.mark(map)
    }

    fn mark(&mut self, map: &Map) -> Task {
        let (id, partitions, interruptions) = (MomentId(self.rng.number()), map.partitions(), self.interruptions);
        Task::Marking(Coordinator::new(Parameters {
            id,
            partitions,
            keep_ms: KEEP_MS,
            max_moments: MAX_MOMENTS,
            interruptions,
        }))
    }

    /// Sends the next requests of the task.
    fn send(&mut self, map: &Map, env: &mut Environment) {
        let mut timing = Timing { delay_us: self.rng.within(1000..=150_000), skew_us: 0, timeout_us: TIMEOUT_US };
        let batch = match self.task.as_ref().expect("there is a task") {
            Task::Marking(coordinator) => {
                let requests = coordinator.requests();
                (timing.delay_us, timing.timeout_us) =
                    (requests.delay.as_micros() as u64, requests.timeout.as_micros() as u64);
                requests.operations
            }
            Task::Exporting(query) => {
                let read = moment::Request::Read(moment::Read::Keyspaces(query.clone()));
                vec![(map.partition_of(self.export.name.bytes()), Operation::Moment(read))]
            }
            Task::Ending => {
                let end = |id: &MomentId| Operation::Moment(moment::Request::Change(moment::Command::End { id: *id }));
                let of_partition = |at| self.export.moments.iter().map(move |id| (PartitionId(at), end(id)));
                (0..map.partitions()).flat_map(of_partition).collect()
            }
            task => {
                // These requests arrive after their timeout, when the load may be at a later step.
                timing.skew_us = if !self.is_finishing && self.rng.chance(200) { 3 * TIMEOUT_US } else { 0 };
                let (name, now) = (&self.target, env.events.now());
                let send =
                    |load| env.keyspaces().send(name.clone(), Request::Write(name.clone(), Command::Load(load)), now);
                self.sent = self.commands(task).into_iter().map(send).collect();
                let partition = map.partition_of(name.bytes());
                self.sent.iter().map(|call| (partition, Operation::Keyspace(call.request.clone()))).collect()
            }
        };
        self.calls.start(batch, timing, map, env);
    }

    fn commands(&self, task: &Task) -> Vec<Load> {
        let (_, Summary { settings, revision, tally, .. }) = self.export.found.expect("the backup has the keyspace");
        match *task {
            Task::Beginning { restore } => vec![Load::Begin { restore, mode: LoadMode::Replace, settings }],
            Task::Loading { id, step } => {
                let of_step = |step: usize| {
                    let parts = self.export.steps[step].chunks(ROWS_PER_REQUEST);
                    parts.map(move |rows| Load::Rows { id, step: step as u64, rows: rows.to_vec() })
                };
                // A late copy of an earlier request must not undo the changes.
                of_step(step).chain((0..step).flat_map(of_step).take(1)).collect()
            }
            Task::Finishing { id } => {
                vec![Load::Finish { id, tally, version_base: self.export.highest_version.max(revision) + VERSION_GAP }]
            }
            Task::Cancelling { id } => vec![Load::Cancel { id }],
            Task::Marking(_) | Task::Exporting(_) | Task::Ending => unreachable!("the task belongs to a load"),
        }
    }

    fn on_marking(&mut self, mut coordinator: Coordinator, replies: Vec<Reply>, map: &Map) -> Task {
        match coordinator.advance(replies) {
            None => Task::Marking(coordinator),
            Some(Err(failure)) => {
                self.interruptions += u32::from(failure == Failure::Interrupted);
                self.mark(map)
            }
            Some(Ok(created)) => {
                let (id, since) = (created.parts[0].id, self.export.moments.last().copied());
                self.interruptions = 0;
                self.export.highest_version = created.parts.iter().map(|part| part.version).max().unwrap_or_default();
                self.export.moments.push(id);
                self.export.steps.push(Vec::new());
                Task::Exporting(RecordsQuery { id, since, from: Bytes::new() })
            }
        }
    }

    fn on_page(
        &mut self,
        query: RecordsQuery,
        reply: &Reply,
        map: &Map,
        record: &mut Record,
    ) -> Result<Task, Violation> {
        let (records, next) = match reply {
            Reply::Moment(moment::Response::Records { records, next }) => (records, next),
            Reply::Refused(_) | Reply::Moment(moment::Response::Throttled { .. }) => return Ok(Task::Exporting(query)),
            other => return Err(Violation(format!("{other:?} is no reply to {query:?}"))),
        };
        for (origin, entry) in records.iter().map(|record| Entry::decode(record).expect("the record is valid")) {
            if origin.name == self.export.name {
                self.export.add(origin.id, entry);
            }
        }
        if let Some(from) = next.clone() {
            return Ok(Task::Exporting(RecordsQuery { from, ..query }));
        }
        self.export.check(query.id, record)?;
        Ok(if query.since.is_none() && self.rng.chance(600) { self.mark(map) } else { Task::Ending })
    }

    /// Handles the replies to the commands of a load. Returns the next task, unless the load has ended.
    fn on_load(&mut self, task: Task, replies: &[Reply], record: &mut Record) -> Result<Option<Task>, Violation> {
        let mut ids = Vec::new();
        for (call, reply) in self.sent.iter().zip(replies) {
            let Reply::Keyspace(response) = reply else { continue };
            record.respond(call, response)?;
            match response.result {
                Ok(Output::Load(Loaded::Loading { id, .. })) => ids.push(id),
                // A late `Begin` of an earlier restore also removes the load.
                Ok(Output::Load(Loaded::Gone)) => return Ok(None),
                Ok(Output::Load(Loaded::Serving)) => {
                    self.is_done = self.is_finishing;
                    return Ok(None);
                }
                _ => return Err(Violation(format!("a restore has failed with {response:?}"))),
            }
        }
        if ids.len() < replies.len() {
            record.truth(&self.target).coverage.add(Case::LoadRetried, true);
            return Ok(Some(task));
        }
        let (id, first) = (ids[0], if let Task::Loading { step, .. } = task { step + 1 } else { 0 });
        Ok(Some(match (first..self.export.steps.len()).find(|step| !self.export.steps[*step].is_empty()) {
            Some(step) => Task::Loading { id, step },
            None if self.rng.chance(100) => Task::Cancelling { id },
            None => Task::Finishing { id },
        }))
    }
}
