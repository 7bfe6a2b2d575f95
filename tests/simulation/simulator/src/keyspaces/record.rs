//! Compares what clients have sent and received with the committed entries.
//!
//! The log orders the writes. They are linearizable if each response is that of an entry between the request and the response.
//! A read is linearizable if it has the content of its revision, and no client has seen a later revision before it started.

use std::collections::BTreeMap;
use std::sync::Arc;

use annulus_core::id::GroupId;
use annulus_core::map::Map;
use annulus_core::partition::keyspace::{Command, Failure, Name, Output, Request, Response};
use annulus_core::partition::{self, Consistency, Entry, Rules};
use annulus_core::recovery::Loss;
use annulus_core::replica::Replica;
use bytes::Bytes;

use super::coverage::{Case, Coverage};
use super::log::{Log, Survivor};
use super::truth::{Times, Truth};
use super::violation::{Violation, require};

/// The keyspaces of a run.
#[derive(Debug)]
pub struct Record {
    map: Arc<Map>,
    partitions: BTreeMap<GroupId, Log>,
    /// By the encoded command. Most commands are unique.
    writes: BTreeMap<Bytes, Writes>,
    /// The latest state that any client has seen.
    seen: BTreeMap<Name, Point>,
    /// The cases that belong to no partition.
    coverage: Coverage,
    /// The first failure of an entry.
    pub(crate) violation: Option<Violation>,
}

/// A state of the keyspace with some name. Later states are greater, although a recovery can return to an earlier id.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Point {
    recoveries: u32,
    id: u64,
    revision: u64,
}

#[derive(Debug, Default)]
struct Writes {
    first_sent_us: u64,
    /// Number of requests that were not rejected.
    allowed: usize,
    /// The time and the response of each entry.
    applied: Vec<(u64, Response)>,
}

/// A request in flight.
#[derive(Debug)]
pub(crate) struct Call {
    pub(crate) name: Name,
    pub(crate) request: Request,
    sent_us: u64,
    seen: Option<Point>,
}

impl Record {
    /// Creates the record of a store with the partitions of this map.
    pub fn new(map: Arc<Map>) -> Self {
        let partitions = (1..=map.partitions()).map(|group| (GroupId(group), Log::new())).collect();
        Self {
            map,
            partitions,
            writes: BTreeMap::new(),
            seen: BTreeMap::new(),
            coverage: Coverage::default(),
            violation: None,
        }
    }

    pub(crate) fn truth(&mut self, name: &Name) -> &mut Truth {
        &mut self.partitions.get_mut(&self.map.partition_of(name.bytes()).group()).expect("a partition").truth
    }

    /// Applies an entry that a replica has applied, unless another replica was first.
    pub fn apply(&mut self, group: GroupId, index: u64, entry: Bytes, now_us: u64) {
        if self.violation.is_none() {
            self.violation = self.try_apply(group, index, entry, now_us).err();
        }
    }

    fn try_apply(&mut self, group: GroupId, index: u64, entry: Bytes, applied_us: u64) -> Result<(), Violation> {
        let log = self.partitions.get_mut(&group).expect("a partition");
        if index <= log.applied {
            return Ok(());
        }
        assert_eq!(std::mem::replace(&mut log.applied, index) + 1, index, "some replica applies each entry");
        if entry.is_empty() {
            return Ok(());
        }
        let entry = Entry::decode(entry).expect("the entry is valid");
        let partition::Command::Keyspace(name, command) = &entry.command else {
            return log.append(index, entry, Times { sent_us: applied_us, applied_us }).map(drop);
        };
        let writes = self.writes.entry(encode(name, command)).or_default();
        let response = log.append(index, entry.clone(), Times { sent_us: writes.first_sent_us, applied_us })?;
        // The router sends a blocked command again.
        let response = response.filter(|response| response.result != Err(Failure::Blocked));
        writes.applied.extend(response.map(|response| (applied_us, replicated_part(response))));
        writes.check(command)
    }

    /// Continues a partition at `index`, from the log of this paused replica. Without one, the partition is empty.
    pub(crate) fn recover(
        &mut self,
        group: GroupId,
        replica: Option<&Replica>,
        loss: Loss,
        index: u64,
        now_us: u64,
    ) -> Result<(), Violation> {
        let applied = replica.map_or(0, |replica| replica.applied().index);
        let rest = (applied + 1..).map_while(|index| Some((index, replica?.log_entry(index)?)));
        // These entries don't count as applied writes: after a recovery, a repeated request can run a second time.
        let unapplied = rest.filter(|(_, entry)| !entry.is_empty()).map(|(index, entry)| {
            let entry = Entry::decode(entry).expect("the entry is valid");
            let sent_us = match &entry.command {
                partition::Command::Keyspace(name, command) => self.writes[&encode(name, command)].first_sent_us,
                _ => now_us,
            };
            (index, (entry, Times { sent_us, applied_us: now_us }))
        });
        let survivor = Survivor { applied, unapplied: unapplied.collect(), loss };
        self.partitions.get_mut(&group).expect("a partition").recover(survivor, index)
    }

    pub(crate) fn count(&mut self, case: Case) {
        self.coverage.add(case, true);
    }

    pub(crate) fn send(&mut self, name: Name, request: Request, sent_us: u64) -> Call {
        if let Request::Write(_, command) = &request {
            let first = Writes { first_sent_us: sent_us, ..Writes::default() };
            self.writes.entry(encode(&name, command)).or_insert(first).allowed += 1;
        }
        Call { seen: self.seen(&name), name, request, sent_us }
    }

    /// Records that a request had no effect, and never will.
    pub(crate) fn reject(&mut self, call: &Call) -> Result<(), Violation> {
        let Request::Write(name, command) = &call.request else { return Ok(()) };
        let writes = self.writes.get_mut(&encode(name, command)).expect("the request was sent");
        writes.allowed -= 1;
        writes.check(command)
    }

    pub(crate) fn respond(&mut self, call: &Call, response: &Response) -> Result<(), Violation> {
        let (Call { name, request, sent_us, seen }, header) = (call, response.header);
        self.truth(name).check_response(name, request, response)?;
        match (request, *seen) {
            (Request::Write(..), _) if response.result == Err(Failure::Blocked) => self.reject(call)?,
            (Request::Write(_, command), _) => {
                let (applied, part) = (&self.writes[&encode(name, command)].applied, replicated_part(response.clone()));
                let is_applied = applied.iter().any(|(at_us, response)| sent_us <= at_us && *response == part);
                require(is_applied, "a write returns the result of its entry", (response, applied))?;
            }
            (Request::Read(_, _, Consistency::Linearizable | Consistency::Quorum), Some(seen)) => {
                let is_current = match header.id {
                    0 => self.truth(name).model(name, seen.id, seen.revision)?.is_deleted,
                    id => self.point(name, id, header.revision)? >= seen,
                };
                require(is_current, "reads are linearizable", (header, call))?;
            }
            _ => {}
        }
        if header.id != 0 && request.consistency() != Some(Consistency::Stale) {
            self.observe(name, header.id, header.revision)?;
        }
        Ok(())
    }

    pub(crate) fn seen(&self, name: &Name) -> Option<Point> {
        self.seen.get(name).copied()
    }

    pub(crate) fn point(&mut self, name: &Name, id: u64, revision: u64) -> Result<Point, Violation> {
        Ok(Point { recoveries: self.truth(name).model(name, id, revision)?.recoveries, id, revision })
    }

    /// Records a revision that all later linearizable reads must have.
    pub(crate) fn observe(&mut self, name: &Name, id: u64, revision: u64) -> Result<(), Violation> {
        let point = self.point(name, id, revision)?;
        let seen = self.seen.entry(name.clone()).or_default();
        *seen = point.max(*seen);
        Ok(())
    }

    pub(crate) fn check_idle(&self) -> Result<(), Violation> {
        self.partitions.values().try_for_each(|log| log.truth.check_idle())
    }

    /// Counts the replicas that have ended a round with a backlog.
    pub fn count_backlogs<'a>(&mut self, replicas: impl Iterator<Item = &'a Replica>) {
        for replica in replicas.filter(|replica| replica.has_backlog()) {
            self.partitions.entry(replica.group()).and_modify(|log| log.truth.coverage.add(Case::Backlog, true));
        }
    }

    /// Returns the cases that the run has checked.
    pub fn coverage(&self) -> Coverage {
        let mut all = self.coverage.clone();
        self.partitions.values().for_each(|log| all.merge(&log.truth.coverage));
        all
    }
}

impl Writes {
    fn check(&self, command: &Command) -> Result<(), Violation> {
        let may_repeat = matches!(command, Command::KeepAlive(_) | Command::Load(_)) && self.allowed > 0;
        require(
            may_repeat || self.applied.len() <= self.allowed,
            "no write is applied twice, or after its rejection",
            command,
        )
    }
}

fn encode(name: &Name, command: &Command) -> Bytes {
    Entry { clock_ms: 0, rules: Rules::Third, command: partition::Command::Keyspace(name.clone(), command.clone()) }
        .encode()
}

/// Removes the parts of a response that the leader adds.
fn replicated_part(mut response: Response) -> Response {
    response.header.term = 0;
    if let Ok(Output::Txn(outcome)) = &mut response.result {
        outcome.results.iter_mut().for_each(|result| result.page = None);
    }
    response
}
