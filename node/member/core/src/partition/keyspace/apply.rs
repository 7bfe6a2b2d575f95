//! Applies the commands of keyspaces, and schedules their background work.

use std::ops::ControlFlow;

use annulus_types::keyspace::{MAX_PER_PARTITION, Name, Settings};
use bytes::Bytes;

use crate::partition::keyspace::directory::Directory;
use crate::partition::keyspace::editor::Editor;
use crate::partition::keyspace::plan::Stop;
use crate::partition::keyspace::read::Budget;
use crate::partition::keyspace::record::{KEYSPACE, keyspace_key};
use crate::partition::keyspace::request::{Command, Scan};
use crate::partition::keyspace::response::{Applied, Failure, Output, Response};
use crate::partition::keyspace::summary::{Keyspace, Stage};
use crate::partition::machine::{Error, Partition};
use crate::partition::restore::VERSION_GAP;
use crate::state::State;

impl Partition {
    /// Applies a command whose entry has this version.
    pub(in crate::partition) fn apply_keyspace(
        &mut self,
        state: &mut dyn State,
        version: u64,
        name: &Name,
        command: &Command,
    ) -> Result<Applied, Error> {
        let mut scans = Vec::new();
        let result = match (self.keyspaces.get(name), command) {
            (_, Command::Load(load)) => Stop::split(self.apply_load(state, version, name, load).map(Output::Load))?,
            (None, Command::Create(settings)) => self.create_keyspace(version, name, *settings),
            (None, _) => Err(Failure::NoKeyspace),
            (Some(keyspace), _) if keyspace.blocks(command) => Err(Failure::Blocked),
            (Some(&Keyspace { id, .. }), _) => {
                Stop::split(self.edit_keyspace(state, id, &mut Budget::of_entry()).apply(command, &mut scans))?
            }
        };
        if matches!((command, &result), (Command::Delete, Ok(_))) {
            self.keyspaces.delete(name);
            self.next_expiry_ms = 0;
        }
        let keyspace = self.keyspaces.get(name);
        self.next_expiry_ms = self.next_expiry_ms.min(keyspace.map_or(u64::MAX, Keyspace::next_work_ms));
        Ok(Applied { response: Response { header: keyspace.map(Keyspace::header).unwrap_or_default(), result }, scans })
    }

    fn create_keyspace(&mut self, version: u64, name: &Name, settings: Settings) -> Result<Output, Failure> {
        self.claim_name(name)?;
        let mut keyspace = Keyspace::new(version, name, settings, self.meta.clock_ms);
        if version >= VERSION_GAP {
            // A restore or a recovery may have lost a keyspace with this name. Its revisions were below this version.
            keyspace.restart_at(version);
        }
        let status = keyspace.status();
        self.keyspaces.insert(keyspace, None);
        self.has_unwritten = true;
        Ok(Output::Status(status.into()))
    }

    pub(super) fn edit_keyspace<'a>(
        &'a mut self,
        state: &'a mut dyn State,
        id: u64,
        budget: &'a mut Budget,
    ) -> Editor<'a> {
        self.has_unwritten = true;
        Editor {
            state,
            table: self.table,
            keyspace: self.keyspaces.edit(id),
            budget,
            clock_ms: self.meta.clock_ms,
            rules: self.rules,
            moments: &mut self.moments,
        }
    }

    /// Does a portion of the work that is due. The keyspaces share the budget of the entry.
    pub(in crate::partition) fn maintain_keyspaces(&mut self, state: &mut dyn State) -> Result<(), Error> {
        let due = self.keyspaces.all().filter(|keyspace| keyspace.next_work_ms() <= self.meta.clock_ms);
        let due: Vec<u64> = due.map(|keyspace| keyspace.id).take(MAX_PER_PARTITION).collect();
        let elected_ms = self.meta.leases_from_ms;
        for &id in &due {
            let mut budget = Budget(Budget::of_entry().0 / due.len());
            let mut editor = self.edit_keyspace(state, id, &mut budget);
            match editor.keyspace.stage.clone() {
                Stage::Active => {
                    editor.continue_revision()?;
                    editor.expire_leases(elected_ms)?;
                    editor.compact_itself()?;
                }
                Stage::Loading(_) => editor.keyspace.stage = Stage::REMOVED,
                Stage::Removed(_) if !editor.keyspace.captures.is_empty() => editor.continue_revision()?,
                Stage::Removed(from) => {
                    if editor.remove_records(from)? {
                        self.keyspaces.forget(id);
                        state.delete(self.table, keyspace_key(id));
                    }
                }
            }
        }
        Ok(())
    }

    /// Returns the time at which a keyspace next needs an `Expire` entry. It is 0 while one has unfinished work.
    pub fn next_keyspace_work_ms(&self) -> u64 {
        self.keyspaces.all().map(Keyspace::next_work_ms).min().unwrap_or(u64::MAX)
    }

    /// Raises the revisions after a recovery, above all that the lost members can have returned. The new log starts at `index`.
    pub fn recover_keyspaces(&mut self, state: &mut dyn State, index: u64) -> Result<(), Error> {
        let first_revision = self.version_at(index);
        let ids: Vec<u64> = self.keyspaces.active().map(|keyspace| keyspace.id).collect();
        self.counting(state, |partition, state| {
            for id in ids {
                while partition.keyspaces.edit(id).unfinished.is_some() {
                    partition.edit_keyspace(state, id, &mut Budget::of_entry()).continue_revision()?;
                }
                let keyspace = partition.keyspaces.edit(id);
                keyspace.restart_at(first_revision.max(keyspace.revision + VERSION_GAP));
                (partition.has_unwritten, partition.next_expiry_ms) = (true, 0);
            }
            Ok(())
        })
    }

    pub(in crate::partition) fn load_keyspaces(&self, state: &dyn State) -> Result<Directory, Error> {
        let (mut directory, mut result) = (Directory::default(), Ok(()));
        state.range(self.table, &[KEYSPACE], Some(&[KEYSPACE + 1]), &mut |_, record| {
            result = result.and_then(|()| directory.load(Bytes::copy_from_slice(record)));
            ControlFlow::Continue(())
        })?;
        result.map(|()| directory).map_err(|source| self.damaged(source))
    }
}

impl Keyspace {
    /// Whether the command must wait for the end of a large revision.
    pub(super) fn blocks(&self, command: &Command) -> bool {
        self.unfinished.is_some() && matches!(command, Command::Txn(_) | Command::Revoke(_))
    }

    fn next_work_ms(&self) -> u64 {
        match self.stage {
            Stage::Active if self.unfinished.is_none() => self.next_lease_ms.min(self.next_compaction_ms()),
            Stage::Loading(loading) => loading.deadline_ms,
            // A moment still reads the records.
            Stage::Removed(_) if !self.captures.is_empty() && self.unfinished.is_none() => u64::MAX,
            Stage::Active | Stage::Removed(_) => 0,
        }
    }
}

impl Editor<'_> {
    fn apply(&mut self, command: &Command, scans: &mut Vec<(usize, Scan)>) -> Result<Output, Stop> {
        Ok(match command {
            Command::Create(_) => return Err(Failure::KeyspaceExists.into()),
            Command::Configure { quota_bytes, history_ms } => {
                let settings = &mut self.keyspace.settings;
                settings.quota_bytes = quota_bytes.unwrap_or(settings.quota_bytes);
                settings.history_ms = history_ms.unwrap_or(settings.history_ms);
                Output::Status(self.keyspace.status().into())
            }
            Command::Load(_) => unreachable!("the caller applies loads"),
            Command::Delete => Output::Status(self.keyspace.status().into()),
            Command::Txn(txn) => Output::Txn(self.txn(txn, scans)?),
            Command::Compact(revision) => self.keyspace.compact(*revision, self.clock_ms).map(|()| Output::Done)?,
            Command::Grant { lease, ttl_ms } => self.grant(*lease, *ttl_ms).map(|()| Output::Done)?,
            Command::Revoke(lease) => Output::Txn(self.revoke(*lease)?),
            Command::KeepAlive(leases) => {
                Output::KeptAlive(leases.iter().map(|lease| self.keep_alive(*lease)).collect::<Result<_, _>>()?)
            }
        })
    }

    fn continue_revision(&mut self) -> Result<(), Error> {
        match self.keyspace.unfinished.take() {
            None => return Ok(()),
            Some(progress) if progress.lease == 0 => self.continue_txn(progress)?,
            Some(progress) => self.continue_revoke(progress)?,
        }
        self.keyspace.complete_captures();
        Ok(())
    }
}
