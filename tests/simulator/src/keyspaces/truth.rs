//! Applies the committed entries of one partition to a state machine and to the models, and compares them.
//!
//! The store chooses when a lease expires, when a large revision is finished, and when it compacts itself. The models follow
//! these choices after checking that they are allowed.

use std::collections::BTreeMap;

use annulus_core::bugs::tunable;
use annulus_core::id::GroupId;
use annulus_core::partition::keyspace::{
    ChangesQuery, Command, Failure, Header, KeyRange, LeaseId, Name, Output, Position, Read, Request, Response, Status,
};
use annulus_core::partition::{self, Applied, Entry, Partition};
use annulus_core::state::{MemoryState, TableId};

use super::coverage::{Case, Coverage};
use super::model::{Lease, Model, OVERHEAD_BYTES};
use super::violation::{Violation, require, same};

const TABLE: TableId = TableId { group: GroupId(1), generation: 1 };
const READABLE: &str = "the records of the state machine are complete";
/// Shortest real duration of one millisecond on a partition's clock. The fastest clock runs at 1.1 times real time.
const SHORTEST_MILLI_US: u64 = 900;

/// The keyspaces of one partition.
#[derive(Debug)]
pub struct Truth {
    state: MemoryState,
    machine: Partition,
    /// The keyspaces that have had each name, the oldest first.
    models: BTreeMap<Name, Vec<Model>>,
    pub coverage: Coverage,
}

/// The real times of an entry.
#[derive(Debug, Clone, Copy)]
pub struct Times {
    /// The time at which a client sent its command.
    pub sent_us: u64,
    pub applied_us: u64,
}

impl Default for Truth {
    fn default() -> Self {
        let state = MemoryState::default();
        let machine = Partition::load(&state, TABLE).expect(READABLE);
        Self { state, machine, models: BTreeMap::new(), coverage: Coverage::default() }
    }
}

impl Truth {
    /// Returns the state machine.
    pub fn machine(&self) -> &Partition {
        &self.machine
    }

    /// Checks the invariants of the state machine, and loads it again from its records.
    pub fn reload(&mut self) {
        self.machine.write_back(&mut self.state);
        self.machine.check(&self.state).expect(READABLE);
        self.machine = Partition::load(&self.state, TABLE).expect(READABLE);
    }

    /// Returns the keyspace that has this name now.
    pub fn current(&self, name: &Name) -> Option<&Model> {
        self.models.get(name)?.last().filter(|model| !model.is_deleted)
    }

    pub(super) fn model(&self, name: &Name, id: u64) -> Result<&Model, Violation> {
        let found = self.models.get(name).into_iter().flatten().find(|model| model.id == id);
        found.ok_or_else(|| Violation(format!("{name} has never had the id {id}")))
    }

    /// Applies an entry. Returns the response to a command of a keyspace.
    pub fn apply(&mut self, index: u64, entry: &Entry, times: Times) -> Result<Option<Response>, Violation> {
        let before: Vec<Status> = self.machine.keyspaces().collect();
        let mut response = None;
        match (self.machine.apply_lazily(&mut self.state, index, entry.encode()).expect(READABLE), &entry.command) {
            (Applied::Keyspace(mut applied), partition::Command::Keyspace(name, command)) => {
                let status = before.iter().find(|status| status.name == *name);
                let excess = status.filter(|_| matches!(command, Command::Txn(_))).map_or(0, excess_of_history);
                if excess >= 1 {
                    newest(&mut self.models, name).forced_floor = applied.response.header.compacted;
                }
                if excess < 2 || applied.response.result != Err(Failure::Blocked) {
                    self.check_command(name, command, &applied.response, times.sent_us)?;
                }
                self.machine.add_pages(&self.state, &mut applied).expect(READABLE);
                response = Some(applied.response);
            }
            (Applied::Expired(_), _) => before.iter().try_for_each(|status| self.follow(status, times.applied_us))?,
            _ => {}
        }
        for status in self.machine.keyspaces() {
            let model = newest(&mut self.models, &status.name);
            let is_next = (model.visible.max(model.revision() - 1)..=model.revision()).contains(&status.revision);
            require(is_next, "revisions are consecutive", (&status, model.revision()))?;
            model.visible = status.revision;
            same(
                "settings and compacted revision",
                (status.settings, status.compacted),
                (model.settings, model.compacted()),
            )?;
            if !model.is_unfinished() {
                let expected = (model.current().count() as u64, model.leases.len() as u64, model.bytes());
                same("keys, leases and bytes", (status.keys, status.leases, status.bytes), expected)?;
            }
        }
        Ok(response)
    }

    fn check_command(
        &mut self,
        name: &Name,
        command: &Command,
        found: &Response,
        sent_us: u64,
    ) -> Result<(), Violation> {
        let clock_ms = self.machine.clock_ms();
        let mut expected = match (self.current(name).is_some(), command) {
            (true, _) => run(newest(&mut self.models, name), command, clock_ms, sent_us),
            (false, Command::Create(settings)) => {
                let earlier = self.models.entry(name.clone()).or_default();
                require(earlier.iter().all(|model| model.id < found.header.id), "ids increase", found)?;
                self.coverage.add(Case::CreatedAgain, !earlier.is_empty());
                earlier.push(Model::new(found.header.id, *settings, clock_ms));
                Ok(Output::Done)
            }
            (false, _) => Err(Failure::NoKeyspace),
        };
        self.coverage.add(Case::QuotaExceeded, expected == Err(Failure::QuotaExceeded));
        match (&found.result, &mut expected) {
            (Ok(Output::Status(_)), Ok(Output::Done)) => return Ok(()),
            (Ok(Output::Txn(outcome)), Ok(Output::Txn(expected))) if found.header.revision < outcome.revision => {
                self.coverage.add(Case::RevisionInPortions, true);
                for (found, expected) in outcome.results.iter().zip(&mut expected.results) {
                    expected.deleted = found.deleted.and(expected.deleted);
                }
            }
            _ => {}
        }
        same("result of a command", (&found.result, command), (&expected, command))
    }

    /// Repeats the work of an `Expire` entry in the model.
    fn follow(&mut self, before: &Status, now_us: u64) -> Result<(), Violation> {
        let (name, clock_ms) = (&before.name, self.machine.clock_ms());
        let after = self.machine.keyspaces().find(|status| status.name == *name);
        let after = after.ok_or_else(|| Violation(format!("{name} has disappeared")))?;
        while let Some(id) = self.next_expired(name, after.revision) {
            let model = newest(&mut self.models, name);
            let lease = model.leases[&id];
            let is_over = lease.renewed_ms + lease.ttl_ms <= clock_ms
                && lease.sent_us + lease.ttl_ms * SHORTEST_MILLI_US <= now_us;
            require(is_over, "no lease ends early", (id, lease, clock_ms, now_us))?;
            model.revoke(id, clock_ms).expect("the lease exists");
            self.coverage.add(Case::LeaseExpired, true);
            self.coverage.add(Case::ExpiryInPortions, after.revision < model.revision());
        }
        let model = newest(&mut self.models, name);
        if after.compacted > before.compacted {
            let age_ms = model.revisions_ms.get(after.compacted as usize - 1).map(|at_ms| clock_ms - at_ms);
            let is_large = before.history_bytes.max(after.history_bytes) > after.settings.quota_bytes / 8;
            require(
                is_large || age_ms >= Some(after.settings.history_ms),
                "a small history is kept for its time",
                &after,
            )?;
            model.compactions.insert(after.compacted, clock_ms);
            self.coverage.add(Case::CompactedItself, true);
        }
        self.coverage.add(Case::HistoryRemoved, after.history_bytes < before.history_bytes);
        Ok(())
    }

    /// Returns the first lease that only the model still has. The state machine is at `revision`.
    fn next_expired(&self, name: &Name, revision: u64) -> Option<LeaseId> {
        let model = self.current(name)?;
        if model.revision() < revision {
            let from = Position::after(model.revision());
            let query = ChangesQuery {
                id: model.id,
                from,
                range: KeyRange::ALL,
                with_previous: false,
                max_bytes: 1,
                waits: false,
            };
            let Ok(Output::Changes(changes)) = self.read(&Request::Changes(name.clone(), query)).result else {
                return None;
            };
            return Some(model.key(&changes.events.first()?.item.key, from)?.head.lease).filter(|lease| *lease != 0);
        }
        let read = |lease| self.machine.read_keyspace(&self.state, name, &Read::Lease { lease, keys_from: None }, 0);
        model.leases.keys().copied().find(|lease| read(*lease).expect(READABLE).result.is_err())
    }

    /// Serves a read of one keyspace from the state machine.
    pub fn read(&self, request: &Request) -> Response {
        let response = match request {
            Request::Read(name, read, _) => {
                self.machine.read_keyspace(&self.state, name, read, self.machine.clock_ms())
            }
            Request::Changes(name, query) => self.machine.keyspace_changes(&self.state, name, query, true),
            _ => unreachable!("the request is a read of one keyspace"),
        };
        response.expect(READABLE)
    }

    /// Returns the revision below which the store may have removed the history.
    pub(super) fn floor(&self, model: &Model) -> u64 {
        let is_old = |(_, at_ms): &(&u64, &u64)| **at_ms + tunable(30_000, 1500) <= self.machine.clock_ms();
        model.compactions.iter().rfind(is_old).map_or(0, |(revision, _)| *revision).max(model.forced_floor)
    }

    /// Checks the keys and events in a response of any replica.
    pub fn check_response(&mut self, name: &Name, request: &Request, response: &Response) -> Result<(), Violation> {
        let Header { id, revision, compacted, .. } = response.header;
        if id == 0 {
            let is_delete = matches!(request, Request::Write(_, Command::Delete));
            return require(is_delete || response.result == Err(Failure::NoKeyspace), "a keyspace has an id", response);
        }
        self.coverage.add_response(request, response);
        let model = self.model(name, id)?;
        require(revision <= model.visible && compacted <= model.compacted(), "a header is committed", response)?;
        match (request, &response.result) {
            (Request::Write(_, Command::Txn(txn)), Ok(Output::Txn(outcome))) => model.check_pages(txn, outcome),
            (Request::Read(_, read, _), _) => model.check_read(read, response, self.floor(model)),
            (Request::Changes(_, query), _) => model.check_changes(query, response, self.floor(model)),
            _ => Ok(()),
        }
    }

    /// Fails if a lease has not ended, or a revision is not finished.
    pub fn check_idle(&self) -> Result<(), Violation> {
        self.models.keys().filter_map(|name| self.current(name)).try_for_each(|model| {
            require(model.leases.is_empty(), "every lease ends", &model.leases)?;
            same("last finished revision", model.visible, model.revision())
        })
    }
}

/// Returns how far a history is beyond its limit. From 1 on, a put may end the delay of its removal. From 2 on, puts may wait.
fn excess_of_history(status: &Status) -> u64 {
    let quota = status.settings.quota_bytes;
    status.history_bytes.saturating_sub(quota.saturating_sub(status.bytes).max(quota / 8)) / (quota / 4 + (4 << 20))
}

fn newest<'a>(models: &'a mut BTreeMap<Name, Vec<Model>>, name: &Name) -> &'a mut Model {
    models.get_mut(name).and_then(|models| models.last_mut()).expect("an entry has created the keyspace")
}

/// Applies a command to a model. Returns `Output::Done` in place of a status.
fn run(model: &mut Model, command: &Command, clock_ms: u64, sent_us: u64) -> Result<Output, Failure> {
    match command {
        Command::Create(_) => return Err(Failure::KeyspaceExists),
        Command::Configure { quota_bytes, history_ms } => {
            model.settings.quota_bytes = quota_bytes.unwrap_or(model.settings.quota_bytes);
            model.settings.history_ms = history_ms.unwrap_or(model.settings.history_ms);
        }
        Command::Load(_) => unreachable!("no client restores a keyspace"),
        Command::Delete => model.is_deleted = true,
        Command::Txn(_) | Command::Revoke(_) if model.is_unfinished() => return Err(Failure::Blocked),
        Command::Txn(txn) => return model.txn(txn, clock_ms).map(Output::Txn),
        Command::Revoke(lease) => return model.revoke(*lease, clock_ms).map(Output::Txn),
        Command::Compact(revision) if *revision > model.visible => return Err(Failure::FutureRevision),
        Command::Compact(revision) if *revision <= model.compacted() => return Err(Failure::Compacted),
        Command::Compact(revision) => drop(model.compactions.insert(*revision, clock_ms)),
        Command::Grant { lease, .. }
            if model.leases.contains_key(lease) || model.revoked == (*lease, model.visible + 1) =>
        {
            return Err(Failure::LeaseExists);
        }
        Command::Grant { .. } if model.bytes() + OVERHEAD_BYTES > model.settings.quota_bytes => {
            return Err(Failure::QuotaExceeded);
        }
        Command::Grant { lease, ttl_ms } => {
            model.leases.insert(*lease, Lease { ttl_ms: *ttl_ms, renewed_ms: clock_ms, sent_us });
        }
        Command::KeepAlive(leases) => {
            let renew = |lease: &mut Lease| {
                (lease.renewed_ms, lease.sent_us) = (clock_ms, sent_us.max(lease.sent_us));
                lease.ttl_ms
            };
            return Ok(Output::KeptAlive(leases.iter().map(|id| model.leases.get_mut(id).map_or(0, renew)).collect()));
        }
    }
    Ok(Output::Done)
}
