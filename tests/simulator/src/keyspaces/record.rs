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
use annulus_core::replica::Replica;
use bytes::Bytes;

use super::coverage::{Case, Coverage};
use super::truth::{Times, Truth};
use super::violation::{Violation, require};

/// The keyspaces of a run.
#[derive(Debug)]
pub struct Record {
    map: Arc<Map>,
    /// The applied index and the content of each partition.
    partitions: BTreeMap<GroupId, (u64, Truth)>,
    /// By the encoded command. Most commands are unique.
    writes: BTreeMap<Bytes, Writes>,
    /// The highest id and revision that any client has seen.
    seen: BTreeMap<Name, (u64, u64)>,
    /// The first failure of an entry.
    pub(crate) violation: Option<Violation>,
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
pub(super) struct Call {
    pub(super) name: Name,
    pub(super) request: Request,
    sent_us: u64,
    seen: Option<(u64, u64)>,
}

impl Record {
    /// Creates the record of a store with the partitions of this map.
    pub fn new(map: Arc<Map>) -> Self {
        let partitions = (1..=map.partitions()).map(|group| (GroupId(group), (1, Truth::default()))).collect();
        Self { map, partitions, writes: BTreeMap::new(), seen: BTreeMap::new(), violation: None }
    }

    pub(super) fn truth(&mut self, name: &Name) -> &mut Truth {
        &mut self.partitions.get_mut(&self.map.partition_of(name.bytes()).group()).expect("a partition").1
    }

    /// Applies an entry that a replica has applied, unless another replica was first.
    pub fn apply(&mut self, group: GroupId, index: u64, entry: Bytes, now_us: u64) {
        if self.violation.is_none() {
            self.violation = self.try_apply(group, index, entry, now_us).err();
        }
    }

    fn try_apply(&mut self, group: GroupId, index: u64, entry: Bytes, applied_us: u64) -> Result<(), Violation> {
        let (applied, truth) = self.partitions.get_mut(&group).expect("a partition");
        if index <= *applied {
            return Ok(());
        }
        assert_eq!(std::mem::replace(applied, index) + 1, index, "some replica applies each entry");
        if entry.is_empty() {
            return Ok(());
        }
        let entry = Entry::decode(entry).expect("the entry is valid");
        let partition::Command::Keyspace(name, command) = &entry.command else {
            return truth.apply(index, &entry, Times { sent_us: applied_us, applied_us }).map(drop);
        };
        let writes = self.writes.entry(encode(name, command)).or_default();
        let response = truth.apply(index, &entry, Times { sent_us: writes.first_sent_us, applied_us })?;
        // The router sends a blocked command again.
        let response = response.filter(|response| response.result != Err(Failure::Blocked));
        writes.applied.extend(response.map(|response| (applied_us, replicated_part(response))));
        writes.check(command)
    }

    pub(super) fn send(&mut self, name: Name, request: Request, sent_us: u64) -> Call {
        if let Request::Write(_, command) = &request {
            let first = Writes { first_sent_us: sent_us, ..Writes::default() };
            self.writes.entry(encode(&name, command)).or_insert(first).allowed += 1;
        }
        Call { seen: self.seen(&name), name, request, sent_us }
    }

    /// Records that a request had no effect, and never will.
    pub(super) fn reject(&mut self, call: &Call) -> Result<(), Violation> {
        let Request::Write(name, command) = &call.request else { return Ok(()) };
        let writes = self.writes.get_mut(&encode(name, command)).expect("the request was sent");
        writes.allowed -= 1;
        writes.check(command)
    }

    pub(super) fn respond(&mut self, call: &Call, response: &Response) -> Result<(), Violation> {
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
                let is_deleted = header.id == 0 && self.truth(name).model(name, seen.0)?.is_deleted;
                require(is_deleted || (header.id, header.revision) >= seen, "reads are linearizable", (header, call))?;
            }
            _ => {}
        }
        if header.id != 0 && request.consistency() != Some(Consistency::Stale) {
            self.observe(name, header.id, header.revision);
        }
        Ok(())
    }

    pub(super) fn seen(&self, name: &Name) -> Option<(u64, u64)> {
        self.seen.get(name).copied()
    }

    /// Records a revision that all later linearizable reads must have.
    pub(super) fn observe(&mut self, name: &Name, id: u64, revision: u64) {
        let seen = self.seen.entry(name.clone()).or_default();
        *seen = (id, revision).max(*seen);
    }

    pub(crate) fn check_idle(&self) -> Result<(), Violation> {
        self.partitions.values().try_for_each(|(_, truth)| truth.check_idle())
    }

    /// Counts the replicas that have ended a round with a backlog.
    pub fn count_backlogs<'a>(&mut self, replicas: impl Iterator<Item = &'a Replica>) {
        for replica in replicas.filter(|replica| replica.has_backlog()) {
            self.partitions.entry(replica.group()).and_modify(|(_, truth)| truth.coverage.add(Case::Backlog, true));
        }
    }

    /// Returns the cases that the run has checked.
    pub fn coverage(&self) -> Coverage {
        let mut all = Coverage::default();
        self.partitions.values().for_each(|(_, truth)| all.merge(&truth.coverage));
        all
    }
}

impl Writes {
    fn check(&self, command: &Command) -> Result<(), Violation> {
        let may_repeat = matches!(command, Command::KeepAlive(_)) && self.allowed > 0;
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
