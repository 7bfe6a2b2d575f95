//! Remembers the newest backup that was reported to this member, in the file `last-backup`.

use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};

use annulus_api::overview::LastBackup;

/// The newest backup. It is only shown, so a missing or damaged file is not an error.
#[derive(Debug, Default)]
pub(crate) struct LastBackupFile {
    path: Option<PathBuf>,
    known: Mutex<Option<LastBackup>>,
}

impl LastBackupFile {
    pub(crate) fn open(data: &Path) -> Self {
        let path = data.join("last-backup");
        let known = std::fs::read(&path).ok().and_then(|json| serde_json::from_slice(&json).ok());
        Self { path: Some(path), known: Mutex::new(known) }
    }

    pub(crate) fn get(&self) -> Option<LastBackup> {
        self.known.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Replaces the backup. This blocks the thread.
    pub(crate) fn set(&self, backup: LastBackup) {
        let json = serde_json::to_vec(&backup).expect("a text and a number always serialise");
        *self.known.lock().unwrap_or_else(PoisonError::into_inner) = Some(backup);
        if let Some(Err(error)) = self.path.as_ref().map(|path| std::fs::write(path, json)) {
            tracing::warn!(%error, "the time of the last backup can't be stored; a restart forgets it");
        }
    }
}
