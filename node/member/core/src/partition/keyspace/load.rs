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

use crate::bugs::{Bug, planted};
use crate::partition::context::Context;
use crate::partition::keyspace::directory::Directory;
use crate::partition::keyspace::editor::Editor;
use crate::partition::keyspace::model::{Head, Position};
use crate::partition::keyspace::plan::Stop;
use crate::partition::keyspace::record::{
    Current, attached_key, change_key, has_shortcut, head_key, shortcut_key, size_of_change,
};
use crate::partition::keyspace::request::{Load, LoadMode};
use crate::partition::keyspace::response::{Failure, Loaded};
use crate::partition::keyspace::summary::{Keyspace, Loading, Stage};
use crate::partition::moment::apply::Moments;
use crate::partition::restore::apply::Restore;
use crate::partition::restore::{LAST_STEP, MAX_VERSION_BASE};
use crate::partition::table::Error;

/// Time after its last command at which a load is removed, unless it belongs to the restore of the store.
const LOAD_KEPT_MS: u64 = 10 * 60 * 1000;
/// The same for an import, which a user continues by hand.
const IMPORT_KEPT_MS: u64 = 24 * 60 * 60 * 1000;

/// Starts, fills and ends loads while an entry is applied.
pub(crate) struct Loader<'a> {
    context: Context<'a>,
    directory: &'a mut Directory,
}

impl<'a> Loader<'a> {
    pub(crate) fn new(context: &'a mut Context<'_>, directory: &'a mut Directory) -> Self {
        Self { context: context.reborrow(), directory }
    }

    pub(super) fn apply(
        &mut self,
        moments: &mut Moments,
        store_restore: &mut Restore,
        name: &Name,
        load: &Load,
    ) -> Result<Loaded, Stop> {
        let version = self.context.version();
        let id = match *load {
            Load::Begin { restore, mode: LoadMode::Store, .. } if !store_restore.progress().is_loading(restore) => {
                return Ok(Loaded::Gone);
            }
            Load::Begin { mode: LoadMode::Import { .. }, .. }
                if self.directory.load_of(name).is_some_and(|(_, it)| !matches!(it.mode, LoadMode::Import { .. })) =>
            {
                return Ok(Loaded::Gone);
            }
            Load::Begin { restore, mode, settings } => self.begin(version, name, restore, mode, settings)?,
            Load::Rows { id, .. } | Load::Finish { id, .. } | Load::Cancel { id } => id,
        };
        let Some((keyspace, mut loading)) = self.directory.load_of(name).filter(|(keyspace, _)| keyspace.id == id)
        else {
            let is_active = self.directory.get(name).is_some_and(|keyspace| keyspace.id == id);
            return Ok(if is_active { Loaded::Serving } else { Loaded::Gone });
        };
        match load {
            Load::Rows { step, rows, .. } if (loading.step..LAST_STEP).contains(step) => {
                let mut editor = Editor::new(&mut self.context, self.directory.edit(id), moments);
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
                let revision = self.activate(id, version.max(MAX_VERSION_BASE.min(*version_base)));
                store_restore.raise_versions(&mut self.context, revision - version);
                return Ok(Loaded::Serving);
            }
            Load::Cancel { .. } if loading.mode != LoadMode::Store => {
                self.cancel(name);
                return Ok(Loaded::Gone);
            }
            Load::Begin { .. } | Load::Rows { .. } | Load::Cancel { .. } => {}
        }
        loading.deadline_ms = match loading.mode {
            LoadMode::New | LoadMode::Replace => self.context.clock_ms().saturating_add(LOAD_KEPT_MS),
            LoadMode::Import { .. } => self.context.clock_ms().saturating_add(IMPORT_KEPT_MS),
            LoadMode::Store => loading.deadline_ms,
        };
        self.directory.edit(id).stage = Stage::Loading(loading);
        self.context.delay_write();
        self.context.schedule_expiry(loading.deadline_ms);
        Ok(Loaded::Loading { id, step: loading.step })
    }

    /// Returns the id of the load.
    fn begin(
        &mut self,
        version: u64,
        name: &Name,
        restore: u64,
        mode: LoadMode,
        settings: Settings,
    ) -> Result<u64, Failure> {
        let found = self.directory.load_of(name).map(|(keyspace, loading)| (keyspace.id, loading));
        match (found.filter(|(_, loading)| loading.restore == restore), mode) {
            // An import also continues with other options, for example with a higher quota.
            (Some((id, loading @ Loading { mode: LoadMode::Import { .. }, .. })), LoadMode::Import { .. }) => {
                self.check_replaceable(name, mode)?;
                let keyspace = self.directory.edit(id);
                (keyspace.settings, keyspace.stage) = (settings, Stage::Loading(Loading { mode, ..loading }));
                return Ok(id);
            }
            (Some((id, loading)), _) if loading.mode == mode => return Ok(id),
            _ => self.check_replaceable(name, mode)?,
        }
        self.claim_name(name)?;
        let stage = Stage::Loading(Loading { restore, mode, step: 0, rows: 0, deadline_ms: u64::MAX });
        self.directory
            .insert(Keyspace { stage, ..Keyspace::new(version, name, settings, self.context.clock_ms()) }, None);
        Ok(version)
    }

    /// Checks that the partition has room for a keyspace with this name, and cancels the load of the name.
    pub(super) fn claim_name(&mut self, name: &Name) -> Result<(), Failure> {
        let loads =
            self.directory.loads().map(|(keyspace, _)| keyspace).filter(|it| self.directory.get(&it.name).is_none());
        if self.directory.active().chain(loads).filter(|keyspace| keyspace.name != *name).count() >= MAX_PER_PARTITION {
            return Err(Failure::TooManyKeyspaces);
        }
        self.cancel(name);
        Ok(())
    }

    /// An open store creates `default` by itself, and the operator creates the target of an import. So these keyspaces need no
    /// consent while they are empty.
    fn check_replaceable(&self, name: &Name, mode: LoadMode) -> Result<(), Failure> {
        let Some(keyspace) = self.directory.get(name) else { return Ok(()) };
        let is_empty = keyspace.content_bytes() == 0 && keyspace.leases == 0;
        let is_replaceable = match mode {
            LoadMode::New => is_empty && *name == Name::DEFAULT,
            LoadMode::Import { replaces } => is_empty || replaces,
            LoadMode::Replace | LoadMode::Store => true,
        };
        if is_replaceable { Ok(()) } else { Err(Failure::KeyspaceExists) }
    }

    fn cancel(&mut self, name: &Name) {
        if let Some((&Keyspace { id, .. }, _)) = self.directory.load_of(name) {
            self.directory.edit(id).stage = Stage::REMOVED;
            self.context.delay_write();
            self.context.schedule_expiry(0);
        }
    }

    /// Replaces the keyspace that has the name of a load. Returns the new revision.
    fn activate(&mut self, id: u64, min_revision: u64) -> u64 {
        let name = self.directory.edit(id).name.clone();
        // The response to a large delete can already have the next revision.
        let replaced = self.directory.get(&name).map_or(0, |keyspace| keyspace.revision.saturating_add(1));
        let keyspace = self.directory.activate(id);
        keyspace.restart_at(min_revision.max(keyspace.revision.max(replaced).saturating_add(1)));
        keyspace.swept = Position::after(keyspace.revision);
        keyspace.restored_ms = if planted(Bug::RestoredLeaseNotRenewed) { 0 } else { self.context.clock_ms() };
        self.context.delay_write();
        self.context.schedule_expiry(0);
        keyspace.revision
    }

    /// Removes all loads, when the restore of the store begins or ends.
    pub(crate) fn cancel_all(&mut self) {
        for name in self.directory.loads().map(|(keyspace, _)| keyspace.name.clone()).collect::<Vec<_>>() {
            self.cancel(&name);
        }
    }

    /// Activates the verified loads at the end of the store's restore. All keyspaces continue at this version, also those
    /// that the backup does not have: the old store may have created them later.
    pub(crate) fn finish_all(&mut self, version: u64) {
        for id in self.directory.active().map(|keyspace| keyspace.id).collect::<Vec<_>>() {
            let keyspace = self.directory.edit(id);
            keyspace.restart_at(version.max(keyspace.revision.saturating_add(1)));
            self.context.delay_write();
            self.context.schedule_expiry(0);
        }
        let verified = self.directory.loads().filter(|(_, loading)| loading.step == LAST_STEP);
        for id in verified.map(|(keyspace, _)| keyspace.id).collect::<Vec<_>>() {
            self.activate(id, version);
        }
        self.cancel_all();
    }
}

impl Editor<'_> {
    /// Writes or removes a row, without a history. `count` is the number of earlier rows, and makes its position unique.
    pub(super) fn load_row(&mut self, row: &Row, count: u64) -> Result<(), Error> {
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
            self.context.delete(shortcut_key(self.keyspace.id, key, position));
        }
        self.keyspace.revision = self.keyspace.revision.max(revision.min(MAX_VERSION_BASE));
        Ok(())
    }

    fn remove_loaded(&mut self, key: &[u8]) -> Result<(), Error> {
        let (Current { head, hash }, id) = (self.records().current(key)?, self.keyspace.id);
        if head.exists() {
            self.keyspace.tally -= Tally::new(1, hash);
            self.keyspace.bytes -= size_of_change(key, &head);
            self.context.delete(head_key(id, key));
            self.context.delete(change_key(id, head.position));
        }
        if head.lease != 0 {
            self.context.delete(attached_key(id, head.lease, key));
        }
        Ok(())
    }
}
