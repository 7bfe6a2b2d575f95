//! Moves the keyspaces of a [standby](crate::partition::standby) from one point to the next.
//!
//! A row of an existing keyspace is a change above its revision, so no read sees it. The commit raises the revision to that of
//! the new point. It also compacts all earlier ones, because a point has only the last change of each key. A new keyspace is a
//! hidden load until the commit.
//!
//! # Invariants
//!
//! - A key has at most one change above the revision. So its previous head is the state of the last point.
//! - A row that does not fit between the two revisions is skipped. The keyspace then differs from its summary.

use annulus_types::keyspace::{MAX_PER_PARTITION, Name};
use annulus_types::keyspace_record::{KeyState, Row, Summary};
use annulus_types::tally::Tally;
use bytes::Bytes;

use crate::codec::Fixed;
use crate::partition::context::Context;
use crate::partition::keyspace::directory::Directory;
use crate::partition::keyspace::editor::Editor;
use crate::partition::keyspace::model::{Head, LeaseId, Position};
use crate::partition::keyspace::record::{
    Current, HEAD, Lease, attached_key, change_key, decode, head_key, shortcut_key, size_of_change, take_number,
    tally_of,
};
use crate::partition::keyspace::request::{LoadMode, Planned};
use crate::partition::keyspace::summary::{Keyspace, Loading, Stage};
use crate::partition::moment::apply::Moments;
use crate::partition::table::Error;

/// Changes the keyspaces of a standby while an entry is applied.
pub(crate) struct Follower<'a> {
    context: Context<'a>,
    directory: &'a mut Directory,
    moments: &'a mut Moments,
}

impl<'a> Follower<'a> {
    pub(crate) fn new(context: &'a mut Context<'_>, directory: &'a mut Directory, moments: &'a mut Moments) -> Self {
        Self { context: context.reborrow(), directory, moments }
    }

    /// Deletes all keyspaces and loads.
    pub(crate) fn remove_all(&mut self) {
        for name in self.directory.active().map(|keyspace| keyspace.name.clone()).collect::<Vec<_>>() {
            self.directory.delete(&name);
        }
        self.begin(&[]);
    }

    /// Starts the loads of a new point, and removes those that it does not need.
    pub(crate) fn begin(&mut self, keyspaces: &[Planned]) {
        let is_needed = |name: &Name| keyspaces.iter().any(|it| it.name == *name && it.summary.is_some());
        let unneeded = self.directory.loads().filter(|(keyspace, _)| !is_needed(&keyspace.name));
        for id in unneeded.map(|(keyspace, _)| keyspace.id).collect::<Vec<_>>() {
            self.directory.edit(id).stage = Stage::REMOVED;
        }
        for Planned { name, summary, is_new } in keyspaces {
            let Some(summary) = summary.filter(|_| self.directory.load_of(name).is_none()) else { continue };
            let continues = self.directory.get(name).is_some_and(|it| it.revision <= summary.revision) && !is_new;
            if !continues && self.directory.loads().count() < MAX_PER_PARTITION {
                // One entry can create several keyspaces. The promotion raises the versions above their ids.
                let id = self.context.version().max(self.directory.highest_id() + 1);
                let loading = Loading { restore: 0, mode: LoadMode::Store, step: 0, rows: 0, deadline_ms: u64::MAX };
                let keyspace = Keyspace::new(id, name, summary.settings, self.context.clock_ms());
                self.directory.insert(Keyspace { stage: Stage::Loading(loading), ..keyspace }, None);
            }
        }
        self.schedule();
    }

    /// Writes rows of the new point, whose clock is `clock_ms`.
    pub(crate) fn write_rows(&mut self, planned: &Planned, rows: &[Row], clock_ms: u64) -> Result<(), Error> {
        let (Some(summary), Some(id)) = (planned.summary, self.directory.followed(&planned.name).map(|it| it.id))
        else {
            return Ok(());
        };
        let first = self.context.version() << 32;
        let mut editor = Editor::new(&mut self.context, self.directory.edit(id), self.moments);
        for (count, row) in (first..).zip(rows) {
            match row {
                Row::Lease { lease, ttl_ms } => write_lease(&mut editor, *lease, *ttl_ms, clock_ms)?,
                Row::Key { state: Some(state), .. } if state.mod_revision > summary.revision => {}
                Row::Key { key, state } if editor.keyspace.stage == Stage::Active => {
                    write_key(&mut editor, key, state.as_ref(), count, summary.revision)?;
                }
                Row::Key { .. } => editor.load_row(row, count)?,
            }
        }
        Ok(())
    }

    /// Whether the keyspaces have the rows of their summaries.
    pub(crate) fn matches(&self, keyspaces: &[Planned]) -> bool {
        keyspaces.iter().all(|Planned { name, summary, .. }| {
            let found = self.directory.followed(name).map(|keyspace| keyspace.summary().tally);
            summary.is_none_or(|summary| found == Some(summary.tally))
        })
    }

    /// Shows the new point to readers.
    pub(crate) fn commit(&mut self, keyspaces: &[Planned]) {
        for Planned { name, summary, .. } in keyspaces {
            let (Some(Summary { settings, revision, .. }), Some(found)) = (*summary, self.directory.followed(name))
            else {
                self.directory.delete(name);
                continue;
            };
            let (id, is_load) = (found.id, found.stage != Stage::Active);
            let keyspace = if is_load { self.directory.activate(id) } else { self.directory.edit(id) };
            (keyspace.settings, keyspace.revision) = (settings, revision);
            if is_load {
                keyspace.restart_at(revision);
                keyspace.swept = Position::after(revision);
            } else {
                keyspace.raise_compacted(revision, self.context.clock_ms());
            }
        }
        self.schedule();
    }

    /// Takes back the change of a key or a lease. `key` is `id kind name`, and `saved` the record in the last point.
    pub(crate) fn undo(&mut self, mut key: &[u8], saved: &[u8]) -> Result<(), Error> {
        let id = take_number(&mut key).map_err(|source| self.context.table().damaged(source))?;
        let is_active = self.directory.active().any(|keyspace| keyspace.id == id);
        let Some((&kind, mut key)) = key.split_first().filter(|_| is_active) else { return Ok(()) };
        let mut editor = Editor::new(&mut self.context, self.directory.edit(id), self.moments);
        if kind == HEAD {
            return undo_key(&mut editor, key);
        }
        let damaged = |source| editor.records().damaged(source);
        let lease = take_number(&mut key).map_err(damaged)?.cast_signed();
        let saved = (!saved.is_empty()).then(|| decode::<Lease>(saved)).transpose().map_err(damaged)?;
        editor.replace_lease(lease, editor.records().lease(lease)?, saved);
        editor.context.schedule_expiry(editor.keyspace.next_lease_ms);
        Ok(())
    }

    /// Continues all keyspaces at this version. Each lease lasts for its TTL from `clock_ms` on.
    pub(crate) fn promote(&mut self, version: u64, clock_ms: u64) {
        for id in self.directory.active().map(|keyspace| keyspace.id).collect::<Vec<_>>() {
            let keyspace = self.directory.edit(id);
            keyspace.restart_at(version.max(keyspace.revision.saturating_add(1)));
            keyspace.restored_ms = clock_ms;
        }
        self.schedule();
    }

    fn schedule(&mut self) {
        self.context.delay_write();
        self.context.schedule_expiry(self.directory.next_work_ms());
    }
}

/// The deadline is the clock of the point. So the lease ends one TTL after the promotion.
fn write_lease(editor: &mut Editor<'_>, id: LeaseId, ttl_ms: Option<u64>, clock_ms: u64) -> Result<(), Error> {
    let old = editor.records().lease(id)?;
    if old.map(|lease| lease.ttl_ms) != ttl_ms {
        editor.save_lease(id, ttl_ms.is_some())?;
        editor.replace_lease(id, old, ttl_ms.map(|ttl_ms| Lease { ttl_ms, deadline_ms: clock_ms }));
        editor.context.schedule_expiry(clock_ms);
    }
    Ok(())
}

/// Writes a change above the revision of the keyspace. `count` makes its position unique.
fn write_key(
    editor: &mut Editor<'_>,
    key: &[u8],
    state: Option<&KeyState>,
    count: u64,
    last_revision: u64,
) -> Result<(), Error> {
    let (current, first_revision) = (editor.records().current(key)?, editor.keyspace.revision + 1);
    // A mark does not have the revision of a deletion.
    let revision = state.map_or(first_revision, |state| state.mod_revision);
    let is_written = current.head.position.revision >= first_revision;
    if is_written || !(first_revision..=last_revision).contains(&revision) || state.is_none() && !current.head.exists()
    {
        return Ok(());
    }
    let position = Position { revision, operation: (count >> 32) as u32, number: count as u32 };
    let Some(&KeyState { create_revision, version, lease, ref value, .. }) = state else {
        return editor.change(key, current, Head { position, ..Head::default() }, &[]).map(drop);
    };
    let value_bytes = u32::try_from(value.len()).expect("values have a limit");
    editor.change(key, current, Head { position, create_revision, version, lease, value_bytes }, value).map(drop)
}

/// Reverses [`Editor::change`], if the key has a change above the revision.
fn undo_key(editor: &mut Editor<'_>, key: &[u8]) -> Result<(), Error> {
    let records = editor.records();
    let Current { head, hash } = records.current(key)?;
    if head.position.revision <= editor.keyspace.revision {
        return Ok(());
    }
    let (previous, _) = records.change(head.position)?.ok_or_else(|| records.missing())?;
    // The sweep may have removed a deletion.
    let earlier = records.change(previous.position)?.filter(|_| previous != Head::default());
    let tally = match &earlier {
        Some((_, value)) if previous.exists() => tally_of(key, &previous, value),
        None if previous.exists() => return Err(records.missing()),
        _ => Tally::default(),
    };
    let Editor { context, keyspace, .. } = editor;
    let id = keyspace.id;
    if head.exists() {
        keyspace.tally -= Tally::new(1, hash);
        keyspace.bytes -= size_of_change(key, &head);
    } else {
        keyspace.history_bytes -= size_of_change(key, &head);
    }
    if previous.exists() {
        keyspace.tally += tally;
        keyspace.bytes += size_of_change(key, &previous);
        keyspace.history_bytes -= size_of_change(key, &previous);
    }
    context.delete(change_key(id, head.position));
    context.delete(shortcut_key(id, key, head.position));
    match earlier {
        Some(_) => context.put(head_key(id, key), Current { head: previous, hash: tally.hash }.encode()),
        None => context.delete(head_key(id, key)),
    }
    if head.lease != 0 {
        context.delete(attached_key(id, head.lease, key));
    }
    if previous.lease != 0 {
        context.put(attached_key(id, previous.lease, key), Bytes::new());
    }
    Ok(())
}
