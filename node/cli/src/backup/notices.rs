//! The messages for the events of a backup or a restore.

use annulus_api::role::Role;
use annulus_backup::{Backup, Cause, Promotion, Surprise, format_time};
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
        Event::NoPointYet => "the archive has no point of a primary yet; waiting".to_owned(),
        Event::Resuming { time_ms, is_continued } => {
            let warning = if is_continued { "" } else { "; warning: that point is not from this archive, so check the URL" };
            format!("the standby continues after its point of {}{warning}", format_time(time_ms))
        }
        Event::Comparing { backup, cause, is_empty } => comparison_text(backup, cause, is_empty),
        Event::Following { time_ms } => format!("the standby has the point of {}; following the archive", format_time(time_ms)),
        Event::FollowFailed(error) => format!("the standby keeps its last point; retrying: {}", failure(error)),
        Event::AwaitingHandOver => "waiting until the standby has a point, and its primary has handed over".to_owned(),
        Event::Closed => "the store has stopped its writes; if this command stops, repeat it, or add --cancel".to_owned(),
        Event::NoArchiver => "no archiver has written the last point, so this command writes a full backup".to_owned(),
        Event::RoleChanged { role, promotion } => role_text(role, promotion),
    }
}

fn comparison_text(backup: &Backup, cause: Cause, is_empty: bool) -> String {
    let reason = match cause {
        Cause::FirstCopy => "the standby has no point yet",
        Cause::NewPrimary => "another store has become the primary",
        Cause::Gap => "the archive has a gap after the standby's point",
        Cause::MarkReplaced => "the archiver has replaced the standby's point",
        Cause::Damage => "the changes after the standby's point can't be read",
        Cause::Mismatch => "a keyspace differs from the archive, so all keyspaces are copied again",
    };
    let verb = if is_empty { "copying" } else { "writing the differences from" };
    let (name, time) = (output::escape_line(backup.name.as_bytes()), format_time(backup.moment.time_ms));
    format!("{reason}; {verb} `{name}`: {}, {} as of {time}", counts(backup), size(backup.bytes))
}

fn role_text(role: Role, promotion: Option<&Promotion>) -> String {
    let successor = promotion
        .map_or("its standby".to_owned(), |it| format!("the store {}", output::escape_line(it.successor.as_bytes())));
    match role {
        Role::Primary => "the store is the primary; archiving".to_owned(),
        Role::Standby => "the store is a standby; archiving starts after its promotion".to_owned(),
        Role::HandingOver => "the store hands over; archiving its last point".to_owned(),
        Role::HandedOver => {
            format!("{successor} is now the primary; this store has stopped its writes, and is not archived")
        }
        Role::Replaced => {
            let since = promotion.map(|it| format!(" after {}", format_time(it.point_ms))).unwrap_or_default();
            format!(
                "warning: {successor} was promoted without the writes of this store{since}; this store has stopped its writes, and \
                 is not archived"
            )
        }
    }
}

/// Describes a surprise in one line. The id of a store comes from the repository.
pub(super) fn surprise_text(surprise: &Surprise) -> String {
    output::escape_line(surprise.to_string().as_bytes())
}
