//! Reports the newest backup and point of an archive to its store, which shows them in the console and in its metrics.
//!
//! # Invariants
//!
//! - The archive never waits for a report, and a failed report does not affect it.
//! - Only points that can be restored are reported, so there is no report before the first backup is complete.

use std::convert::Infallible;
use std::time::Duration;

use annulus_client::Error;
use annulus_client::admin::Admin;
use tokio::sync::watch;
use tokio::time::sleep;

/// Minimum time between two reports. Each causes a request to every member.
const PAUSE: Duration = Duration::from_secs(1);
/// The same time after a rejection. An older release rejects all points.
const PAUSE_AFTER_REJECTION: Duration = Duration::from_secs(60);

#[derive(Debug, Clone)]
struct Progress {
    backup: String,
    finished_ms: u64,
    point_ms: u64,
}

/// The newest progress of an archive.
#[derive(Debug, Default)]
pub(crate) struct Reporter(watch::Sender<Option<Progress>>);

impl Reporter {
    /// Records a complete backup, and the newest point of its chain.
    pub(crate) fn add_backup(&self, name: &str, finished_ms: u64, point_ms: u64) {
        self.0.send_replace(Some(Progress { backup: name.to_owned(), finished_ms, point_ms }));
    }

    /// Records a later point of that chain.
    pub(crate) fn add_point(&self, time_ms: u64) {
        self.0.send_modify(|progress| {
            if let Some(progress) = progress {
                progress.point_ms = time_ms;
            }
        });
    }

    /// Sends the newest progress after each change, and repeats a report that has failed.
    pub(crate) async fn run(&self, admin: &Admin) -> Infallible {
        let (mut changes, mut reported_backup) = (self.0.subscribe(), String::new());
        loop {
            changes.changed().await.expect("this reporter owns the sender");
            let Some(Progress { backup, finished_ms, point_ms }) = changes.borrow_and_update().clone() else {
                continue;
            };
            let result = admin.report_archive(&backup, finished_ms, point_ms).await;
            let is_rejected = matches!(result, Err(Error::Refused(_)));
            // An older release records the time of this call as that of the backup, so the call is not repeated.
            if result.is_ok()
                || (is_rejected && backup != reported_backup && admin.report_backup(&backup).await.is_ok())
            {
                reported_backup = backup;
            }
            if result.is_err() {
                changes.mark_changed();
            }
            sleep(if is_rejected { PAUSE_AFTER_REJECTION } else { PAUSE }).await;
        }
    }
}
