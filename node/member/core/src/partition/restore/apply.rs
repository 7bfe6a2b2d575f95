//! Applies the commands of a restore.

use annulus_types::key::{Key, MAX_SCAN_KEYS, MAX_TTL_MS};
use annulus_types::record::{Content, Record};
use bytes::Bytes;

use crate::codec;
use crate::partition::command::{Change, Scan};
use crate::partition::machine::{Error, Partition};
use crate::partition::record::RESTORE;
use crate::partition::restore::codec::{decode_progress, encode_progress};
use crate::partition::restore::command::{Command, Progress, Stage, Status};
use crate::state::State;

impl Partition {
    /// Applies a command whose entry has this version.
    pub(in crate::partition) fn restore(
        &mut self,
        state: &mut dyn State,
        version: u64,
        command: Command,
    ) -> Result<Status, Error> {
        let before = self.restore;
        match command {
            Command::Begin { id, time_ms, version_base } => {
                let is_empty = self.restore_status().bytes == 0 && self.open_count() == 0;
                if is_empty && !before.is_unfinished() && version_base == before.version_base {
                    self.restore = Progress { stage: Stage::Loading, id, time_ms, step: 0, version_base };
                    self.cancel_loads();
                }
            }
            Command::Load { id, step, records } if before.is_loading(id) && step >= before.step => {
                self.restore.step = step;
                for record in records {
                    self.load_record(state, version, record)?;
                }
            }
            Command::Finish { id, version_base } if before.is_loading(id) => {
                self.restore.stage = Stage::Finished;
                self.restore.version_base = version_base.max(before.version_base.saturating_add(1));
                self.finish_loads(self.version_at(version - before.version_base));
            }
            Command::Cancel if before.is_unfinished() => {
                self.cancel_loads();
                let has_more = self.remove_some_keys(state, version)?;
                self.restore.stage = if has_more { Stage::Cancelling } else { Stage::None };
            }
            Command::Load { .. } | Command::Finish { .. } | Command::Cancel => {}
        }
        if self.restore != before {
            state.put(self.table, Bytes::from_static(&[RESTORE]), encode_progress(&self.restore));
        }
        Ok(self.restore_status())
    }

    /// Returns the state of the latest restore.
    pub fn restore_status(&self) -> Status {
        Status { progress: self.restore, bytes: self.meta.bytes + self.keyspace_content_bytes() }
    }

    /// Returns the version of the log entry at `index`. Lock tokens are versions, too.
    pub fn version_at(&self, index: u64) -> u64 {
        index.saturating_add(self.restore.version_base)
    }

    /// Raises the versions of all later entries, after the restore of a single keyspace.
    pub(in crate::partition) fn raise_versions(&mut self, state: &mut dyn State, distance: u64) {
        self.restore.version_base = self.restore.version_base.saturating_add(distance);
        state.put(self.table, Bytes::from_static(&[RESTORE]), encode_progress(&self.restore));
    }

    fn load_record(&mut self, state: &mut dyn State, entry_version: u64, record: Record) -> Result<(), Error> {
        let (version, change) = match record.content {
            Some(Content { version, deadline_ms, value }) => {
                (version, Change::Put { value, ttl_ms: deadline_ms.map(|ttl_ms| ttl_ms.clamp(1, MAX_TTL_MS)) })
            }
            None => (entry_version, Change::Delete),
        };
        self.change(state, version, &record.key, &change).map(drop)
    }

    /// Returns whether keys remain.
    fn remove_some_keys(&mut self, state: &mut dyn State, version: u64) -> Result<bool, Error> {
        let scan = Scan { prefix: Bytes::new(), after: None, limit: MAX_SCAN_KEYS, values: false, txns: None };
        let page = self.scan(state, &scan, self.meta.clock_ms)?;
        for (key, _) in page.items {
            let key = Key::new(key).map_err(|_| self.damaged(codec::Error::OutOfRange { what: "key" }))?;
            self.change(state, version, &key, &Change::Delete)?;
        }
        Ok(page.more)
    }

    pub(in crate::partition) fn load_restore(&self, state: &dyn State) -> Result<Progress, Error> {
        let progress = state.get(self.table, &[RESTORE])?.map(decode_progress).transpose();
        Ok(progress.map_err(|source| self.damaged(source))?.unwrap_or_default())
    }
}
