//! The messages for the events of a backup or a restore.

use annulus_backup::{Surprise, format_time};
use annulus_backup_coordinator::Event;
use annulus_command::output;

use super::report::{counts, failure, size};

/// Describes an event, with its remedy.
pub(super) fn text(event: Event<'_>) -> String {
    match event {
        Event::Writing { name } => {
            format!("writing the backup `{name}`; if this stops, repeat the command with --name {name}")
        }
        Event::RemovingIncomplete { name } => {
            format!("removing the incomplete backup `{name}`, which can no longer be resumed")
        }
        Event::CleanupFailed(error) => format!("incomplete backups were not removed; the new backup continues: {error}"),
        Event::ClocksDiffer { member_ms, local_ms, chosen_ms } => {
            let [member, local, chosen] = [member_ms, local_ms, chosen_ms].map(format_time);
            format!("warning: a member's clock shows {member}, and this machine's shows {local}; using {chosen}; correct the other clock")
        }
        Event::Surprise(surprise) => format!("warning: {}", surprise_text(surprise)),
        Event::CompletingIncomplete { name } => format!("completing the backup `{name}`, which has all its parts"),
        Event::MemberUploadFailed { address, reason } => {
            format!("the member at {address} could not upload, so this process takes over: {reason}")
        }
        Event::Archived(backup) => {
            let (count, bytes, time) =
                (counts(backup), size(backup.bytes), format_time(backup.moment.time_ms));
            format!("{}: {count}, {bytes} as of {time}; archiving the changes after it", backup.name)
        }
        Event::ChainLost => {
            "the archive has lost its last moment or its last backup, or the clocks were set back; starting again with a full backup".to_owned()
        }
        Event::MarkFailed(error) => format!("the latest changes are not archived yet; retrying: {}", failure(error)),
        Event::FullBackupFailed(error) => {
            format!("a full backup has failed, and is repeated later; the archive continues: {}", failure(error))
        }
        Event::ExpiryFailed(error) => {
            format!("old points were not deleted; retrying after the next full backup: {error}")
        }
        Event::DataKept(reason) => {
            format!("warning: the data of expired backups remains until the unreadable backup is readable or deleted: {reason}")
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
            "the restore is unfinished, and the store rejects clients; correct the cause and repeat the command, or empty \
             the store with `annulus backup cancel-restore`"
                .to_owned()
        }
        Event::PrefixUnfinished { keys } => {
            format!("the restore has stopped after {}; correct the cause, then repeat it", output::keys(keys))
        }
    }
}

/// Describes a surprise in one line. The id of a store comes from the repository.
pub(super) fn surprise_text(surprise: &Surprise) -> String {
    output::escape_line(surprise.to_string().as_bytes())
}
