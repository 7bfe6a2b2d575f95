//! Applies the committed entries of one partition to a state machine and to the models, and compares them.
//!
//! The store chooses when a lease expires, when a large revision is finished, when it compacts itself, and the first revision
//! after a restore or a recovery. The models follow these choices after checking that they are allowed.

use std::collections::BTreeMap;

use annulus_core::bugs::tunable;
use annulus_core::id::{GroupId, MomentId};
use annulus_core::partition::keyspace::{
    ChangesQuery, Command, Failure, Header, KeyRange, LeaseId, Load, Loaded, Name, Output, Position, Read, Request,
    Response, Status,
};
use annulus_core::partition::{self, Applied, Entry, Partition, moment};
use annulus_core::state::{MemoryState, TableId};

use super::backups::{Backup, Loading};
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
    backups: BTreeMap<(MomentId, Name), Backup>,
    loads: BTreeMap<Name, Loading>,
    recoveries: u32,
    /// Whether the partition has had a restore or a recovery. New keyspaces then don't start at revision 1.
    has_restarted: bool,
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
        Self {
            state,
            machine,
            models: BTreeMap::new(),
            backups: BTreeMap::new(),
            loads: BTreeMap::new(),
            recoveries: 0,
            has_restarted: false,
            coverage: Coverage::default(),
        }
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

    /// Returns the content that a moment must have.
    pub(crate) fn backup(&self, moment: MomentId, name: &Name) -> Option<&Backup> {
        self.backups.get(&(moment, name.clone()))
    }

    /// A recovery keeps the id of a keyspace, so the revision selects among its models.
    pub(crate) fn model(&self, name: &Name, id: u64, revision: u64) -> Result<&Model, Violation> {
        let models = self.models.get(name).into_iter().flatten().filter(|model| model.id == id);
        let found = models.reduce(|earlier, later| if later.first_revision <= revision { later } else { earlier });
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
            (_, partition::Command::Moment(moment::Command::Mark { id, .. })) => {
                for Status { name, .. } in before {
                    let model = newest(&mut self.models, &name);
                    self.backups.entry((*id, name)).or_insert_with(|| Backup::of(model));
                }
            }
            _ => {}
        }
        self.check_statuses()?;
        // A moment has the state at the end of the revision that was unfinished at its mark.
        for ((_, name), backup) in &mut self.backups {
            let model = newest(&mut self.models, name);
            if model.is_unfinished() && (model.id, model.revision()) == (backup.id, backup.revision) {
                *backup = Backup::of(model);
            }
        }
        Ok(response)
    }

    /// Starts a new log at this index. The keyspaces keep their keys and leases.
    pub(crate) fn recover(&mut self, index: u64) -> Result<(), Violation> {
        self.machine.recover_keyspaces(&mut self.state, index).expect(READABLE);
        self.reload();
        self.has_restarted = true;
        for status in self.machine.keyspaces() {
            let model = newest(&mut self.models, &status.name);
            require(status.revision > model.revision(), "a recovery raises the revision", &status)?;
            model.restart_at(status.revision, self.machine.clock_ms());
        }
        self.check_statuses()
    }

    /// Replaces the state with the result of a recovery. The earlier models stay, for the responses that are still on their way.
    pub(crate) fn continue_from(&mut self, recovered: Self) -> Result<(), Violation> {
        for model in self.models.values_mut().flatten() {
            (model.is_deleted, model.forced_floor) = (true, floor(model, self.machine.clock_ms()));
        }
        (self.state, self.machine, self.loads) = (recovered.state, recovered.machine, recovered.loads);
        (self.recoveries, self.has_restarted) = (self.recoveries + 1, true);
        for (name, mut models) in recovered.models {
            if let Some(model) = models.pop().filter(|model| !model.is_deleted) {
                self.coverage.add(Case::RecoveredWithLeases, !model.leases.is_empty());
                self.add_model(&name, model)?;
            }
        }
        Ok(())
    }

    /// Replaces the keyspace that has this name.
    fn add_model(&mut self, name: &Name, mut model: Model) -> Result<(), Violation> {
        let earlier = self.models.entry(name.clone()).or_default();
        let highest = earlier.iter().map(Model::revision).max().filter(|_| self.has_restarted);
        let rule = "after a restore or a recovery, the revision is higher than before";
        require(highest < Some(model.first_revision), rule, (name, highest, model.first_revision))?;
        earlier.iter_mut().for_each(|model| model.is_deleted = true);
        model.recoveries = self.recoveries;
        earlier.push(model);
        Ok(())
    }

    fn check_statuses(&mut self) -> Result<(), Violation> {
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
        Ok(())
    }

    /// Returns the expected result of a command of a restore, which replaces the keyspace.
    fn load(&mut self, name: &Name, load: &Load, found: &Response, sent_us: u64) -> Result<Loaded, Violation> {
        let id = match *load {
            Load::Begin { restore, settings, .. } => {
                let Ok(Output::Load(Loaded::Loading { id, .. })) = found.result else {
                    return Err(Violation(format!("{found:?} is no response to {load:?}")));
                };
                if self.loads.get(name).is_none_or(|loading| loading.restore != restore) {
                    self.loads.insert(name.clone(), Loading::new(id, restore, settings));
                }
                id
            }
            Load::Rows { id, .. } | Load::Finish { id, .. } | Load::Cancel { id } => id,
        };
        let Some(loading) = self.loads.get_mut(name).filter(|loading| loading.id == id) else {
            return Ok(if self.current(name).is_some_and(|model| model.id == id) {
                Loaded::Serving
            } else {
                Loaded::Gone
            });
        };
        match load {
            Load::Begin { .. } => {}
            Load::Rows { step, rows, .. } => self.coverage.add(Case::LateRowsIgnored, !loading.add(*step, rows)),
            Load::Cancel { .. } => {
                self.coverage.add(Case::LoadCancelled, self.loads.remove(name).is_some());
                return Ok(Loaded::Gone);
            }
            Load::Finish { tally, .. } if *tally != loading.tally() => return Ok(Loaded::Mismatch),
            Load::Finish { version_base, .. } => {
                require(self.models.get(name).into_iter().flatten().all(|model| model.id < id), "ids increase", found)?;
                require(found.header.revision >= *version_base, "a restore starts far above its backup", found)?;
                self.coverage.add(if loading.step > 0 { Case::RestoredWithChanges } else { Case::Restored }, true);
                let clock_ms = self.machine.clock_ms();
                let mut model = self.loads.remove(name).expect("the load exists").into_model(clock_ms, sent_us);
                model.restart_at(found.header.revision, clock_ms);
                self.coverage.add(Case::RestoredWithLeases, !model.leases.is_empty());
                self.has_restarted = true;
                return self.add_model(name, model).map(|()| Loaded::Serving);
            }
        }
        Ok(Loaded::Loading { id, step: loading.step })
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
            (_, Command::Load(load)) => Ok(Output::Load(self.load(name, load, found, sent_us)?)),
            (true, _) => run(newest(&mut self.models, name), command, clock_ms, sent_us),
            (false, Command::Create(settings)) => {
                let has_deleted = self.models.values().flatten().any(|model| model.is_deleted);
                let earlier = self.models.entry(name.clone()).or_default();
                require(earlier.iter().all(|model| model.id < found.header.id), "ids increase", found)?;
                self.coverage.add(Case::CreatedAgain, !earlier.is_empty());
                let mut model = Model::new(found.header.id, *settings, clock_ms);
                // Below format level 17, a deletion is not recorded.
                if self.has_restarted || (has_deleted && found.header.revision > 1) {
                    let is_higher = |model: &Model| model.visible < found.header.revision;
                    require(self.has_restarted || earlier.iter().all(is_higher), "revisions don't repeat", found)?;
                    model.restart_at(found.header.revision, clock_ms);
                }
                self.loads.remove(name);
                self.add_model(name, model)?;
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
            let age_ms =
                model.revisions_ms.get((after.compacted - model.first_revision) as usize).map(|at_ms| clock_ms - at_ms);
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

    /// Checks the keys and events in a response of any replica.
    pub fn check_response(&mut self, name: &Name, request: &Request, response: &Response) -> Result<(), Violation> {
        let Header { id, revision, compacted, .. } = response.header;
        if id == 0 {
            let needs_none = matches!(request, Request::Write(_, Command::Delete | Command::Load(_)));
            return require(
                needs_none || response.result == Err(Failure::NoKeyspace),
                "a keyspace has an id",
                response,
            );
        }
        self.coverage.add_response(request, response);
        let model = self.model(name, id, revision)?;
        let floor = floor(model, self.machine.clock_ms());
        require(revision <= model.visible && compacted <= model.compacted(), "a header is committed", response)?;
        match (request, &response.result) {
            (Request::Write(_, Command::Txn(txn)), Ok(Output::Txn(outcome))) => model.check_pages(txn, outcome),
            (Request::Read(_, read, _), _) => model.check_read(read, response, floor),
            (Request::Changes(_, query), _) => model.check_changes(query, response, floor),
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

/// Returns the revision below which the store may have removed the history.
fn floor(model: &Model, clock_ms: u64) -> u64 {
    let is_old = |(_, at_ms): &(&u64, &u64)| **at_ms + tunable(30_000, 1500) <= clock_ms;
    model.compactions.iter().rfind(is_old).map_or(0, |(revision, _)| *revision).max(model.forced_floor)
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
        Command::Configure { quota_bytes, history_ms, request_bytes, operations } => {
            model.settings.quota_bytes = quota_bytes.unwrap_or(model.settings.quota_bytes);
            model.settings.history_ms = history_ms.unwrap_or(model.settings.history_ms);
            model.settings.requests = model.settings.requests.with(*request_bytes, *operations);
        }
        Command::Load(_) => unreachable!("the caller applies loads"),
        Command::RevokeWithin(..) => unreachable!("simulated clients have all keys"),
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
