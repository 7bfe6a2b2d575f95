//! The results and errors of the backup commands.

use annulus_backup::{Backup, Error};
use annulus_command::exit::Failure;
use annulus_command::output::keys;
use serde_json::Value;

/// The result of a command in both output formats.
pub(super) struct Report {
    pub(super) json: Value,
    pub(super) lines: Vec<String>,
}

/// Chooses the exit code and the remedy for an error of a backup or a restore.
pub(super) fn failure(error: annulus_backup_coordinator::Error) -> Failure {
    use annulus_backup_coordinator::Error::*;
    match error {
        Store(error) => error.into(),
        Repository(error) => repository_failure(error),
        OtherStore { .. } | SeveralStores(_) | OtherPrimary(_) | OtherArchive(_) | NotFollowed(_) | OwnArchive => {
            Failure::Usage(error.to_string())
        }
        InvalidPartitions | StoreTooOld | KeyspaceReplaced | RestoreMoreOpen(_) | PolicyConflict(_) => {
            Failure::Refused(error.to_string())
        }
        StandbyFull => Failure::Unavailable(error.to_string()).see("disk-full"),
        NoStandbys
        | UnknownStore(_)
        | TooManyKeyspaces
        | ForeignStore { .. }
        | HasOwnWrites { .. }
        | CopyInArchive(_)
        | MoreOpen(_)
        | NotStandby(_)
        | NotPrimary(_)
        | FirstCopyUnfinished
        | NoHandOver
        | PointMissing { .. }
        | AlreadyReplaced { .. }
        | OtherSwitchover
        | LogChanged => Failure::Refused(error.to_string()).see("standby"),
    }
}

/// Chooses the exit code and the remedy for an error of the repository.
pub(super) fn repository_failure(error: Error) -> Failure {
    let text = error.to_string();
    match error {
        Error::KeyMissing { .. } | Error::KeyWrong { .. } => Failure::Usage(format!("{text} with --key-file")),
        _ if error.is_usage() => Failure::Usage(text),
        _ if error.is_damage() => Failure::Refused(text).see("damaged-backup"),
        _ if error.is_temporary() => Failure::Unavailable(text).see("backup-storage"),
        _ => Failure::Refused(text).see("backup-storage"),
    }
}

/// Formats a size in binary units.
pub(super) fn size(bytes: u64) -> String {
    indicatif::BinaryBytes(bytes).to_string()
}

/// Describes the number of keys of a backup, and that of its keyspaces if it has any.
pub(super) fn counts(backup: &Backup) -> String {
    match (keys(backup.keys), backup.moment.keyspaces()) {
        (keys, 0) => keys,
        (keys, 1) => format!("{keys} (including those of 1 keyspace)"),
        (keys, count) => format!("{keys} (including those of {count} keyspaces)"),
    }
}
