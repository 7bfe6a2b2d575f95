//! The records of a member about the requests that it has received.
//!
//! ```text
//!  http::visit ─┬─ every request ─▶ totals    ─▶ journal, every ten seconds
//!               ├─ a sample ──────▶ top       ─▶ http::insight gathers them from all members
//!               ├─ slow ones ─────▶ slow
//!               └─ audited ones ──▶ changes
//! ```
//!
//! Each record has a fixed size, and no request waits for one. None of them is replicated.

pub(crate) mod changes;
pub(crate) mod journal;
pub(crate) mod last_backup;
pub(crate) mod leases;
mod line_files;
pub(crate) mod sample;
pub(crate) mod sampler;
pub(crate) mod slow;
pub(crate) mod top;
pub(crate) mod totals;
pub(crate) mod watches;

use std::io;
use std::time::Duration;

use jiff::Timestamp;

use self::changes::Changes;
use self::journal::Journal;
use self::last_backup::LastBackupFile;
use self::slow::SlowLog;
use self::top::Windows;
use self::totals::Totals;
use crate::config::{Config, DEFAULT_SLOW_REQUEST_MS};
use crate::runtime::Clock;
use crate::security::Security;

/// The records of one member. All its I/O threads share them.
#[derive(Debug)]
pub struct Activity {
    pub(crate) member: String,
    pub(crate) totals: Totals,
    pub(crate) journal: Journal,
    pub(crate) top: Windows,
    pub(crate) slow: SlowLog,
    pub(crate) changes: Changes,
    pub(crate) last_backup: LastBackupFile,
}

impl Default for Activity {
    /// Keeps no files.
    fn default() -> Self {
        let slow = SlowLog::new(Duration::from_millis(DEFAULT_SLOW_REQUEST_MS));
        let (member, totals, top, changes, last_backup) = Default::default();
        Self { member, totals, journal: Journal::default(), top, slow, changes, last_backup }
    }
}

impl Activity {
    /// Keeps the files in the member's data directory, and starts the threads that write them.
    pub(crate) fn open(config: &Config, security: &Security) -> io::Result<Self> {
        Ok(Self {
            member: config.name.clone(),
            journal: Journal::open(&config.data, Clock::wall_ms())?,
            slow: SlowLog::new(config.slow_request_threshold.get()),
            changes: Changes::open(&config.data, security.audit.lost_lines.clone())?,
            last_backup: LastBackupFile::open(&config.data),
            ..Self::default()
        })
    }
}

/// Returns the current time in RFC 3339. All such texts have the same length, so they sort by time.
pub(crate) fn now_as_text() -> String {
    format!("{:.6}", Timestamp::now())
}
