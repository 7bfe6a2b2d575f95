//! Restores or imports a keyspace. It is loaded under a new id, while the keyspace with the same name still serves.
//!
//! ```text
//!  Begin ─▶ loading: Rows, Rows, … ──Finish──▶ verified ──at once, or with the store's restore──▶ active
//!              └─ Cancel, no command for a long time, another Begin or a Create of the name ─▶ removed
//! ```
//!
//! # Invariants
//!
//! - Only a load that matches the tally of its backup becomes active.
//! - Rows of an earlier step have no effect, and every command can be repeated.
//! - An import does not cancel a restore.
//! - The ids of a name only rise. That is why a `Create` cancels the load.
//! - The partition's versions rise to the new revision, because recoveries and later restores start above the versions.

use annulus_types::keyspace::{MAX_PER_PARTITION, Name, Settings};
use annulus_types::keyspace_record::{KeyState, Row};
use annulus_types::tally::Tally;

use crate::partition::keyspace::editor::Editor;
use crate::partition::keyspace::model::{Head, Position};
use crate::partition::keyspace::plan::Stop;
use crate::partition::keyspace::read::Budget;
use crate::partition::keyspace::record::{
    Current, attached_key, change_key, has_shortcut, head_key, shortcut_key, size_of_change,
};
use crate::partition::keyspace::request::{Load, LoadMode};
use crate::partition::keyspace::response::{Failure, Loaded};
use crate::partition::keyspace::summary::{Keyspace, Loading, Stage};
use crate::partition::machine::{Error, Partition};
use crate::partition::restore::LAST_STEP;
use crate::state::State;

/// Time after its last command at which a load is removed, unless it belongs to the restore of the store.
const LOAD_KEPT_MS: u64 = 10 * 60 * 1000;
/// The same for an import, which a user continues by hand.
const IMPORT_KEPT_MS: u64 = 24 * 60 * 60 * 1000;

impl Partition {
    /// Applies a command whose entry has this version.
    pub(super) fn apply_load(
        &mut self,
        state: &mut dyn State,
        version: u64,
        name: &Name,
        load: &Load,
    ) -> Result<Loaded, Stop> {
        let id = match *load {
            Load::Begin { restore, mode: LoadMode::Store, .. } if !self.restore.is_loading(restore) => {
                return Ok(Loaded::Gone);
            }
            Load::Begin { mode: LoadMode::Import { .. }, .. }
                if self.keyspaces.load_of(name).is_some_and(|(_, it)| !matches!(it.mode, LoadMode::Import { .. })) =>
            {
                return Ok(Loaded::Gone);
            }
            Load::Begin { restore, mode, settings } => self.begin_load(version, name, restore, mode, settings)?,
            Load::Rows { id, .. } | Load::Finish { id, .. } | Load::Cancel { id } => id,
        };
        let Some((keyspace, mut loading)) = self.keyspaces.load_of(name).filter(|(keyspace, _)| keyspace.id == id)
        else {
            let is_active = self.keyspaces.get(name).is_some_and(|keyspace| keyspace.id == id);
            return Ok(if is_active { Loaded::Serving } else { Loaded::Gone });
        };
        match load {
            Load::Rows { step, rows, .. } if (loading.step..LAST_STEP).contains(step) => {
                let mut budget = Budget::of_entry();
                let mut editor = self.edit_keyspace(state, id, &mut budget);
                for row in rows {
                    editor.load_row(row, loading.rows)?;
                    loading.rows += 1;
                }
                loading.step = *step;
            }
            Load::Finish { tally, .. } if *tally != keyspace.summary().tally => return Ok(Loaded::Mismatch),
            Load::Finish { .. } if loading.mode == LoadMode::Store => loading.step = LAST_STEP,
            Load::Finish { version_base, .. } => {
                self.check_replaceable(name, loading.mode)?;
                let revision = self.activate(id, version.max(*version_base));
                self.raise_versions(state, revision - version);
                return Ok(Loaded::Serving);
            }
            Load::Cancel { .. } if loading.mode != LoadMode::Store => {
                self.cancel_load(name);
                return Ok(Loaded::Gone);
            }
            Load::Begin { .. } | Load::Rows { .. } | Load::Cancel { .. } => {}
        }
        loading.deadline_ms = match loading.mode {
            LoadMode::New | LoadMode::Replace => self.meta.clock_ms.saturating_add(LOAD_KEPT_MS),
            LoadMode::Import { .. } => self.meta.clock_ms.saturating_add(IMPORT_KEPT_MS),
            LoadMode::Store => loading.deadline_ms,
        };
        self.keyspaces.edit(id).stage = Stage::Loading(loading);
        (self.has_unwritten, self.next_expiry_ms) = (true, self.next_expiry_ms.min(loading.deadline_ms));
        Ok(Loaded::Loading { id, step: loading.step })
    }

    /// Returns the id of the load.
    fn begin_load(
        &mut self,
        version: u64,
        name: &Name,
        restore: u64,
        mode: LoadMode,
        settings: Settings,
    ) -> Result<u64, Failure> {
        let found = self.keyspaces.load_of(name).map(|(keyspace, loading)| (keyspace.id, loading));
        match (found.filter(|(_, loading)| loading.restore == restore), mode) {
            // An import also continues with other options, for example with a higher quota.
            (Some((id, loading @ Loading { mode: LoadMode::Import { .. }, .. })), LoadMode::Import { .. }) => {
                self.check_replaceable(name, mode)?;
                let keyspace = self.keyspaces.edit(id);
                (keyspace.settings, keyspace.stage) = (settings, Stage::Loading(Loading { mode, ..loading }));
                return Ok(id);
            }
            (Some((id, loading)), _) if loading.mode == mode => return Ok(id),
            _ => self.check_replaceable(name, mode)?,
        }
        self.claim_name(name)?;
        let stage = Stage::Loading(Loading { restore, mode, step: 0, rows: 0, deadline_ms: u64::MAX });
        self.keyspaces.insert(Keyspace { stage, ..Keyspace::new(version, name, settings, self.meta.clock_ms) }, None);
        Ok(version)
    }

    /// Checks that the partition has room for a keyspace with this name, and cancels the load of the name.
    pub(super) fn claim_name(&mut self, name: &Name) -> Result<(), Failure> {
        let loads =
            self.keyspaces.loads().map(|(keyspace, _)| keyspace).filter(|it| self.keyspaces.get(&it.name).is_none());
        if self.keyspaces.active().chain(loads).filter(|keyspace| keyspace.name != *name).count() >= MAX_PER_PARTITION {
            return Err(Failure::TooManyKeyspaces);
        }
        self.cancel_load(name);
        Ok(())
    }

    /// An open store creates `default` by itself, and the operator creates the target of an import. So these keyspaces need no
    /// consent while they are empty.
    fn check_replaceable(&self, name: &Name, mode: LoadMode) -> Result<(), Failure> {
        let Some(keyspace) = self.keyspaces.get(name) else { return Ok(()) };
        let is_empty = keyspace.content_bytes() == 0 && keyspace.leases == 0;
        let is_replaceable = match mode {
            LoadMode::New => is_empty && *name == Name::DEFAULT,
            LoadMode::Import { replaces } => is_empty || replaces,
            LoadMode::Replace | LoadMode::Store => true,
        };
        if is_replaceable { Ok(()) } else { Err(Failure::KeyspaceExists) }
    }

    fn cancel_load(&mut self, name: &Name) {
        if let Some((&Keyspace { id, .. }, _)) = self.keyspaces.load_of(name) {
            self.keyspaces.edit(id).stage = Stage::REMOVED;
            (self.has_unwritten, self.next_expiry_ms) = (true, 0);
        }
    }

    /// Replaces the keyspace that has the name of a load. Returns the new revision.
    fn activate(&mut self, id: u64, min_revision: u64) -> u64 {
        let name = self.keyspaces.edit(id).name.clone();
        // The response to a large delete can already have the next revision.
        let replaced = self.keyspaces.get(&name).map_or(0, |keyspace| keyspace.revision.saturating_add(1));
        let keyspace = self.keyspaces.activate(id);
        keyspace.restart_at(min_revision.max(keyspace.revision.max(replaced).saturating_add(1)));
        (keyspace.swept, keyspace.restored_ms) = (Position::after(keyspace.revision), self.meta.clock_ms);
        (self.has_unwritten, self.next_expiry_ms) = (true, 0);
        keyspace.revision
    }

    /// Removes all loads, when the restore of the store begins or ends.
    pub(in crate::partition) fn cancel_loads(&mut self) {
        for name in self.keyspaces.loads().map(|(keyspace, _)| keyspace.name.clone()).collect::<Vec<_>>() {
            self.cancel_load(&name);
        }
    }

    /// Activates the verified loads at the end of the store's restore. All keyspaces continue at this version, also those
    /// that the backup does not have: the old store may have created them later.
    pub(in crate::partition) fn finish_loads(&mut self, version: u64) {
        for id in self.keyspaces.active().map(|keyspace| keyspace.id).collect::<Vec<_>>() {
            let keyspace = self.keyspaces.edit(id);
            keyspace.restart_at(version.max(keyspace.revision.saturating_add(1)));
            (self.has_unwritten, self.next_expiry_ms) = (true, 0);
        }
        let verified = self.keyspaces.loads().filter(|(_, loading)| loading.step == LAST_STEP);
        for id in verified.map(|(keyspace, _)| keyspace.id).collect::<Vec<_>>() {
            self.activate(id, version);
        }
        self.cancel_loads();
    }

    /// Returns the size of the keys and values in keyspaces, including those that the store's restore has loaded.
    pub(in crate::partition) fn keyspace_content_bytes(&self) -> u64 {
        let loads = self.keyspaces.loads().filter(|(_, loading)| loading.mode == LoadMode::Store);
        self.keyspaces.active().chain(loads.map(|(keyspace, _)| keyspace)).map(Keyspace::content_bytes).sum()
    }
}

impl Editor<'_> {
    /// Writes or removes a row, without a history. `count` is the number of earlier rows, and makes its position unique.
    fn load_row(&mut self, row: &Row, count: u64) -> Result<(), Error> {
        let (key, state) = match row {
            Row::Key { key, state } => (key, state),
            Row::Lease { lease, ttl_ms } => {
                self.replace_lease(*lease, self.records().lease(*lease)?, ttl_ms.map(|ttl_ms| self.renewed(ttl_ms)));
                return Ok(());
            }
        };
        self.remove_loaded(key)?;
        let Some(KeyState { create_revision, mod_revision: revision, version, lease, ref value }) = *state else {
            return Ok(());
        };
        let position = Position { revision, operation: (count >> 32) as u32, number: count as u32 };
        let value_bytes = u32::try_from(value.len()).expect("values have a limit");
        let head = Head { position, create_revision, version, lease, value_bytes };
        self.change(key, Current::default(), head, value)?;
        // No sweep passes a loaded change.
        if has_shortcut(&head) {
            self.state.delete(self.table, shortcut_key(self.keyspace.id, key, position));
        }
        self.keyspace.revision = self.keyspace.revision.max(revision);
        Ok(())
    }

    fn remove_loaded(&mut self, key: &[u8]) -> Result<(), Error> {
        let (Current { head, hash }, id) = (self.records().current(key)?, self.keyspace.id);
        if head.exists() {
            self.keyspace.tally -= Tally::new(1, hash);
            self.keyspace.bytes -= size_of_change(key, &head);
            self.state.delete(self.table, head_key(id, key));
            self.state.delete(self.table, change_key(id, head.position));
        }
        if head.lease != 0 {
            self.state.delete(self.table, attached_key(id, head.lease, key));
        }
        Ok(())
    }
}
