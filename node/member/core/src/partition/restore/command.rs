//! The commands of a restore, and the state of a partition that they return.

use annulus_types::record::Record;

/// Distance between the highest version of a backup and the new versions of the restored store. The old store has not
/// issued this many versions in one partition since the backup.
pub const VERSION_GAP: u64 = 1 << 32;
/// A restore continues at most at this version, so that later versions and revisions can't overflow. The API accepts far less.
pub(crate) const MAX_VERSION_BASE: u64 = 1 << 62;
/// The step after all keys were loaded.
pub const LAST_STEP: u64 = u64::MAX;

/// A log entry. A command that does not fit the partition's state has no effect.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Command {
    /// Starts a restore if the partition has no keys, no open transactions and no unfinished restore.
    Begin {
        id: u64,
        /// Unix time of the restored state, with which the next client finds the backup again.
        time_ms: u64,
        /// The current [`Progress::version_base`]. A delayed request then does not start a finished restore again.
        version_base: u64,
    },
    Load {
        id: u64,
        step: u64,
        records: Vec<Record>,
    },
    Finish {
        id: u64,
        version_base: u64,
    },
    /// Removes some keys of an unfinished restore, and ends the restore with the last key.
    Cancel,
}

/// The stored state of a partition's latest restore.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Progress {
    pub stage: Stage,
    /// Identifies the backup.
    pub id: u64,
    pub time_ms: u64,
    /// The highest step that was started.
    pub step: u64,
    /// The version of a log entry is its index plus this number. Every finished restore increases it.
    pub version_base: u64,
}

/// The stage of a partition's latest restore.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Stage {
    /// There was no restore, or it was cancelled.
    #[default]
    None,
    Loading,
    Cancelling,
    Finished,
}

/// The response to a command, and to a read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Status {
    pub progress: Progress,
    /// Size of the keys and values, including those of keyspaces.
    pub bytes: u64,
}

impl Progress {
    /// Whether a restore has started, and has not ended.
    pub fn is_unfinished(&self) -> bool {
        matches!(self.stage, Stage::Loading | Stage::Cancelling)
    }

    /// Whether the partition accepts the keys of this restore.
    pub fn is_loading(&self, id: u64) -> bool {
        self.stage == Stage::Loading && self.id == id
    }
}
