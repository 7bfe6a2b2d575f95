//! Applies the commands of a restore.

use annulus_types::key::{Key, MAX_SCAN_KEYS, MAX_TTL_MS};
use annulus_types::record::{Content, Record};
use bytes::Bytes;

use crate::codec;
use crate::partition::command::{Change, Scan};
use crate::partition::context::Context;
use crate::partition::keys::KeyEditor;
use crate::partition::record::{ORIGIN, RESTORE};
use crate::partition::restore::codec::{Origin, decode_progress, encode_progress};
use crate::partition::restore::command::{Command, MAX_VERSION_BASE, Progress, Stage, VERSION_GAP};
use crate::partition::table::{Error, Table};
use crate::partition::values;

/// The latest restore of a partition, which also determines the versions of its entries.
#[derive(Debug, Clone)]
pub(crate) struct Restore {
    progress: Progress,
    origin: Origin,
}

/// The effect of a command on the keyspaces that are being loaded.
pub(crate) enum LoadEffect {
    None,
    Cancel,
    /// The restore has finished, and the keyspaces continue at this version.
    Finish(u64),
}

impl Restore {
    pub(crate) fn load(table: Table<'_>) -> Result<Self, Error> {
        let progress = table.read(&[RESTORE], decode_progress)?.unwrap_or_default();
        Ok(Self { progress, origin: table.read(&[ORIGIN], Origin::decode)?.unwrap_or_default() })
    }

    /// Sets the number above which the versions of a new partition start.
    pub(crate) fn start(&mut self, context: &mut Context<'_>, first_version: u64) {
        if self.progress.version_base == 0 {
            self.origin.first_version = first_version.min(MAX_VERSION_BASE);
            context.put(Bytes::from_static(&[ORIGIN]), self.origin.encode());
            self.raise_versions(context, self.origin.first_version);
        }
    }

    pub(crate) fn note_deleted_keyspace(&mut self, context: &mut Context<'_>) {
        self.origin.has_deleted_keyspace = true;
        context.put(Bytes::from_static(&[ORIGIN]), self.origin.encode());
    }

    /// Whether a keyspace may have existed that the partition no longer has: it was deleted, or a restore, a promotion or a recovery has lost it.
    pub(crate) fn may_have_lost_keyspace(&self, version: u64) -> bool {
        let Origin { first_version, has_deleted_keyspace } = self.origin;
        let is_raised = first_version > 0 && self.progress.version_base > first_version;
        has_deleted_keyspace || is_raised || version >= first_version + VERSION_GAP
    }

    pub(crate) fn progress(&self) -> Progress {
        self.progress
    }

    /// Returns the version of the log entry at `index`. Lock tokens are versions, too.
    pub(crate) fn version_at(&self, index: u64) -> u64 {
        index.saturating_add(self.progress.version_base)
    }

    /// Applies a command. `is_empty` means that the partition has no keys and no open transactions.
    pub(crate) fn apply(
        &mut self,
        context: &mut Context<'_>,
        keys: &mut KeyEditor<'_>,
        command: Command,
        is_empty: bool,
    ) -> Result<LoadEffect, Error> {
        let (before, mut effect) = (self.progress, LoadEffect::None);
        match command {
            Command::Begin { id, time_ms, version_base } => {
                if is_empty && !before.is_unfinished() && version_base == before.version_base {
                    self.progress = Progress { stage: Stage::Loading, id, time_ms, step: 0, version_base };
                    effect = LoadEffect::Cancel;
                }
            }
            Command::Load { id, step, records } if before.is_loading(id) && step >= before.step => {
                self.progress.step = step;
                for record in records {
                    load_record(context, keys, record)?;
                }
            }
            Command::Finish { id, version_base } if before.is_loading(id) => {
                self.progress.stage = Stage::Finished;
                self.progress.version_base =
                    version_base.min(MAX_VERSION_BASE).max(before.version_base.saturating_add(1));
                effect = LoadEffect::Finish(self.version_at(context.version() - before.version_base));
            }
            Command::Cancel if before.is_unfinished() => {
                effect = LoadEffect::Cancel;
                let has_more = remove_some_keys(context, keys)?;
                self.progress.stage = if has_more { Stage::Cancelling } else { Stage::None };
            }
            Command::Load { .. } | Command::Finish { .. } | Command::Cancel => {}
        }
        if self.progress != before {
            context.put(Bytes::from_static(&[RESTORE]), encode_progress(&self.progress));
        }
        Ok(effect)
    }

    /// Raises the versions of all later entries, after the restore of a single keyspace.
    pub(crate) fn raise_versions(&mut self, context: &mut Context<'_>, distance: u64) {
        self.progress.version_base = self.progress.version_base.saturating_add(distance);
        context.put(Bytes::from_static(&[RESTORE]), encode_progress(&self.progress));
    }
}

fn load_record(context: &mut Context<'_>, keys: &mut KeyEditor<'_>, record: Record) -> Result<(), Error> {
    let (version, change) = match record.content {
        Some(Content { version, deadline_ms, value }) => {
            (version, Change::Put { value, ttl_ms: deadline_ms.map(|ttl_ms| ttl_ms.clamp(1, MAX_TTL_MS)) })
        }
        None => (context.version(), Change::Delete),
    };
    keys.change(context, version, &record.key, &change).map(drop)
}

/// Returns whether keys remain.
fn remove_some_keys(context: &mut Context<'_>, keys: &mut KeyEditor<'_>) -> Result<bool, Error> {
    let scan =
        Scan { prefix: Bytes::new(), after: None, limit: MAX_SCAN_KEYS, values: false, sizes: false, txns: None };
    let page = values::scan(context.table(), &scan, None, context.clock_ms(), &mut 0)?;
    for (key, _) in page.items {
        let key = Key::new(key).map_err(|_| context.table().damaged(codec::Error::OutOfRange { what: "key" }))?;
        keys.change(context, context.version(), &key, &Change::Delete)?;
    }
    Ok(page.more)
}
