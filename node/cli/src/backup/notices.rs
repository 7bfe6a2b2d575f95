//! The messages for the events of a backup or a restore.

use annulus_backup::format_time;
use annulus_backup_coordinator::Event;
use annulus_command::output;

use super::report::{failure, size};

/// Describes an event, with its remedy.
pub(super) fn text(event: Event<'_>) -> String {
    match event {
        Event::Writing { name } => {
            format!("writing the backup `{name}`; if this stops, repeat the command with --name {name}")
        }
        Event::RemovingIncomplete { name } => {
            format!("removing the incomplete backup `{name}`, which can no longer be resumed")
        }
        Event::CompletingIncomplete { name } => format!("completing the backup `{name}`, which has all its parts"),
        Event::MemberUploadFailed { address, reason } => {
            format!("the member at {address} could not upload, so this process takes over: {reason}")
        }
        Event::Archived(backup) => {
            let (count, bytes, time) =
                (output::keys(backup.keys), size(backup.bytes), format_time(backup.moment.time_ms));
            format!("{}: {count}, {bytes} as of {time}; archiving the changes after it", backup.name)
        }
        Event::ChainLost => {
            "the archive has lost its last moment or its last backup; starting again with a full backup".to_owned()
        }
        Event::MarkFailed(error) => format!("the latest changes are not archived yet; retrying: {}", failure(error)),
        Event::FullBackupFailed(error) => {
            format!("a full backup has failed, and is repeated later; the archive continues: {}", failure(error))
        }
        Event::ExpiryFailed(error) => {
            format!("old points were not deleted; retrying after the next full backup: {error}")
        }
        Event::Restoring { point, is_resumed } => {
            let verb = if is_resumed { "resuming the unfinished restore of" } else { "restoring" };
            format!(
                "{verb} `{}` as of {}; if this stops, repeat the command",
                point.backup.name,
                format_time(point.time_ms)
            )
        }
        Event::RestoreUnfinished => {
            "the restore is unfinished, and the store rejects clients; repeat the command, or empty the store with \
             `annulus backup cancel-restore`"
                .to_owned()
        }
        Event::PrefixUnfinished { keys } => {
            format!("the restore has stopped after {}; correct the cause, then repeat it", output::keys(keys))
        }
    }
}
