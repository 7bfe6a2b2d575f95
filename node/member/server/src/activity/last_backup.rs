//! Remembers the newest backup and the newest archived point that were reported to this member, in the file `last-backup`.
//!
//! # Invariants
//!
//! - A time only rises, so reports can arrive in any order. A time in the future is an exception: a wrong clock has caused it,
//!   and the next report replaces it.
//! - At most one thread waits for the disk.

use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, PoisonError};

use annulus_api::overview::{LastBackup, LastPoint};
use serde::{Deserialize, Serialize};

/// The content of the file, and of a report to another member. Older releases read it as a `LastBackup`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct BackupRecord {
    #[serde(flatten)]
    pub(crate) backup: LastBackup,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) point_ms: Option<u64>,
}

/// The newest record. It is only shown, so a missing or damaged file is not an error.
#[derive(Debug, Default)]
pub(crate) struct LastBackupFile {
    path: Option<PathBuf>,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    record: Option<BackupRecord>,
    /// The record has changed since the last write began.
    is_changed: bool,
    is_writing: bool,
    /// The last write has failed, and that was logged.
    has_failed: bool,
}

impl LastBackupFile {
    pub(crate) fn open(data: &Path) -> Self {
        let path = data.join("last-backup");
        let record = std::fs::read(&path).ok().and_then(|json| serde_json::from_slice(&json).ok());
        Self { path: Some(path), state: Mutex::new(State { record, ..State::default() }) }
    }

    pub(crate) fn backup(&self) -> Option<LastBackup> {
        Some(self.state().record.as_ref()?.backup.clone())
    }

    pub(crate) fn point(&self) -> Option<LastPoint> {
        Some(LastPoint { time_ms: self.state().record.as_ref()?.point_ms? })
    }

    /// Keeps the newer backup and the newer point. This blocks the thread.
    pub(crate) fn add(&self, mut reported: BackupRecord, now_ms: u64) {
        let mut state = self.state();
        if let Some(known) = &state.record {
            let is_newer = |known_ms, reported_ms| reported_ms < known_ms && known_ms <= now_ms;
            if is_newer(known.backup.finished_ms, reported.backup.finished_ms) {
                reported.backup = known.backup.clone();
            }
            if known.point_ms.is_some_and(|known_ms| reported.point_ms.is_none_or(|ms| is_newer(known_ms, ms))) {
                reported.point_ms = known.point_ms;
            }
        }
        state.is_changed |= state.record.as_ref() != Some(&reported);
        state.record = Some(reported);
        let Some(path) = self.path.as_ref().filter(|_| !state.is_writing) else { return };
        state.is_writing = true;
        while std::mem::take(&mut state.is_changed) {
            let json = serde_json::to_vec(&state.record).expect("a text and numbers always serialise");
            drop(state);
            let new = path.with_extension("new");
            let written = std::fs::write(&new, json).and_then(|()| std::fs::rename(&new, path));
            state = self.state();
            let had_failed = std::mem::replace(&mut state.has_failed, written.is_err());
            if let (Err(error), false) = (written, had_failed) {
                tracing::warn!(%error, "the time of the last backup can't be stored; a restart forgets it");
            }
        }
        state.is_writing = false;
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW_MS: u64 = 100;

    fn record(id: &str, finished_ms: u64, point_ms: Option<u64>) -> BackupRecord {
        BackupRecord { backup: LastBackup { id: id.to_owned(), finished_ms }, point_ms }
    }

    fn known(file: &LastBackupFile) -> (String, Option<u64>) {
        (file.backup().unwrap().id, file.point().map(|point| point.time_ms))
    }

    #[test]
    fn the_newer_backup_and_the_newer_point_are_kept() {
        let file = LastBackupFile::default();
        file.add(record("continuous", 10, Some(20)), NOW_MS);
        file.add(record("nightly", 30, None), NOW_MS);
        assert_eq!(known(&file), ("nightly".to_owned(), Some(20)));
        file.add(record("continuous", 10, Some(50)), NOW_MS);
        file.add(record("continuous", 10, Some(40)), NOW_MS);
        assert_eq!(known(&file), ("nightly".to_owned(), Some(50)));
    }

    #[test]
    fn a_time_in_the_future_is_replaced() {
        let file = LastBackupFile::default();
        file.add(record("wrong", 1000, Some(1000)), NOW_MS);
        file.add(record("right", 10, Some(20)), NOW_MS);
        assert_eq!(known(&file), ("right".to_owned(), Some(20)));
    }

    #[test]
    fn older_and_newer_releases_read_the_file_of_each_other() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("last-backup");
        std::fs::write(&path, r#"{"id":"nightly","finished_ms":5}"#).unwrap();
        let file = LastBackupFile::open(folder.path());
        assert_eq!(known(&file), ("nightly".to_owned(), None));
        file.add(record("continuous", 10, Some(20)), NOW_MS);
        assert_eq!(known(&LastBackupFile::open(folder.path())), ("continuous".to_owned(), Some(20)));
        let older: LastBackup = serde_json::from_slice(&std::fs::read(path).unwrap()).unwrap();
        assert_eq!(Some(older), file.backup());
    }
}
