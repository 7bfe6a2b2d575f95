//! Quarantine of a volume with damage outside the records of its replicas. All its data is moved aside, and the process
//! starts as a new member with a new id. It then waits to be added in place of the old member (see `rejoin`).
//!
//! ```text
//!  damage found ─▶ marker `damaged` with the reason ─▶ the process ends, or replaces itself
//!  next start   ─▶ marker exists ─▶ everything into `quarantine-N` ─▶ an empty volume
//! ```
//!
//! The move happens at startup, before any data is opened. The data may be needed after a disaster, so the latest folder is
//! never deleted.
//!
//! # Why a lost volume is a new member
//!
//! A voter that has forgotten an acknowledged write can elect a leader that lacks this write. So a volume that is
//! empty, damaged or behind its acknowledgements never returns under its old id. With a new id, it is a member that has
//! never voted or acknowledged anything. `PUT /admin/v1/members` with the same name and the new id replaces the old
//! member. The solver reassigns its replicas, mostly to the new member.
//!
//! Rejoining as a learner under the old id would not be simpler. Every group would first have to agree that the old
//! voter is gone, which is the same membership change. The cost of this design is that one damaged WAL discards the
//! whole volume.

use std::fs;
use std::io;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, SystemTime};

use annulus_storage::RESERVE;

use crate::config::OnDamage;
use crate::map_file;

/// File that marks the volume for quarantine. It contains the reason.
const MARKER: &str = "damaged";
/// File in a volume that has writes which the store has lost. The status reports the loss until a user deletes this file.
const LOST_WRITES: &str = "lost-writes";
/// Prefix of the folders with quarantined data.
const FOLDER: &str = "quarantine-";
/// This folder belongs to the file system, and can't be moved.
const LOST_AND_FOUND: &str = "lost+found";
/// A member does not restart by itself this soon after a quarantine. A disk that damages every new volume would make it loop.
const RESTART_PAUSE: Duration = Duration::from_secs(2);

/// A volume that was set aside.
#[derive(Debug, Clone)]
pub(super) struct SetAside {
    pub(super) folder: PathBuf,
    pub(super) reason: String,
    pub(super) found: SystemTime,
}

/// Marks a damaged volume for quarantine, if that is configured. With [`OnDamage::Repair`], replaces this process with a new
/// one, and returns only if that is not possible.
pub(super) fn handle_damage(data: &Path, on_damage: OnDamage, reason: &str) {
    if on_damage == OnDamage::Stop {
        return tracing::error!(
            reason,
            "nothing is changed; keep a copy of the volume, and if other members have its data, let this one rejoin with an empty volume"
        );
    }
    if on_damage == OnDamage::Repair && map_file::is_irreplaceable(data) {
        return tracing::error!(
            reason,
            "some data has only one copy, so nothing is changed; keep the volume, and restore a backup"
        );
    }
    if let Err(error) = mark(data, reason) {
        return tracing::error!(%error, reason, "the volume can't be marked as damaged");
    }
    tracing::error!(reason, "at its next start, this member sets its volume aside and starts empty with a new id");
    let is_recent = |aside: SetAside| aside.found.elapsed().is_ok_and(|age| age < RESTART_PAUSE);
    if on_damage == OnDamage::Repair && !latest(data).is_some_and(is_recent) {
        annulus_process::log::flush();
        let restart = |program| Command::new(program).args(std::env::args_os().skip(1)).exec();
        let error = std::env::current_exe().map_or_else(|error| error, restart);
        tracing::error!(%error, "this member can't restart by itself; start it again");
    }
}

/// Marks a volume whose log the store does not continue, and ends the process. Returns only if that is not possible.
pub(super) fn give_up_lost_writes(data: &Path, on_damage: OnDamage, reason: &str) -> io::Result<()> {
    fs::File::create(data.join(LOST_WRITES))?.sync_all()?;
    mark(data, reason)?;
    handle_damage(data, on_damage, reason);
    annulus_process::log::flush();
    std::process::exit(70);
}

/// Returns the folder and the reason of the latest volume with lost writes.
pub(super) fn with_lost_writes(data: &Path) -> Option<(PathBuf, String)> {
    let (_, folder) = folders(data).into_iter().rfind(|(_, folder)| folder.join(LOST_WRITES).exists())?;
    let reason = marked(&folder).unwrap_or_default();
    Some((folder, reason))
}

/// Returns the folders of quarantined volumes with their numbers, the latest last.
fn folders(data: &Path) -> Vec<(u64, PathBuf)> {
    let numbered =
        |entry: fs::DirEntry| Some((entry.file_name().to_str()?.strip_prefix(FOLDER)?.parse().ok()?, entry.path()));
    let mut folders: Vec<_> = fs::read_dir(data).into_iter().flatten().flatten().filter_map(numbered).collect();
    folders.sort_unstable();
    folders
}

/// Describes the volume that was set aside last.
pub(super) fn latest(data: &Path) -> Option<SetAside> {
    let (_, folder) = folders(data).pop()?;
    let found = fs::metadata(folder.join(MARKER)).and_then(|marker| marker.modified()).ok()?;
    Some(SetAside { reason: marked(&folder)?, folder, found })
}

/// Deletes all quarantined volumes except the latest, and those with lost writes.
pub(super) fn delete_older(data: &Path) -> io::Result<()> {
    let older = folders(data).into_iter().rev().skip(1).map(|(_, folder)| folder);
    older.filter(|folder| !folder.join(LOST_WRITES).exists()).try_for_each(fs::remove_dir_all)
}

/// Marks the volume as damaged. An earlier reason is kept.
fn mark(data: &Path, reason: &str) -> io::Result<()> {
    let marker = data.join(MARKER);
    if marker.exists() {
        return Ok(());
    }
    fs::write(&marker, format!("{reason}\n"))?;
    fs::File::open(&marker)?.sync_all()
}

/// Returns the reason if the volume is marked as damaged.
pub(super) fn marked(data: &Path) -> Option<String> {
    fs::read_to_string(data.join(MARKER)).ok().map(|reason| reason.trim().to_owned())
}

/// Moves all data into a new folder, and returns that folder. The marker moves last, so that the next start continues
/// after a crash.
pub(super) fn set_aside(data: &Path) -> io::Result<PathBuf> {
    let names: Vec<String> = fs::read_dir(data)?
        .filter_map(|entry| entry.ok()?.file_name().into_string().ok())
        .filter(|name| ![MARKER, "lock", RESERVE, LOST_AND_FOUND].contains(&name.as_str()) && !name.starts_with(FOLDER))
        .collect();
    let folder = data.join(format!("{FOLDER}{}", folders(data).pop().map_or(1, |(number, _)| number + 1)));
    fs::create_dir(&folder)?;
    for name in names {
        fs::rename(data.join(&name), folder.join(&name))?;
    }
    fs::rename(data.join(MARKER), folder.join(MARKER))?;
    fs::File::open(data)?.sync_all()?;
    Ok(folder)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[test]
    fn each_quarantine_moves_all_data_into_a_new_folder() {
        let folder = tempfile::tempdir().unwrap();
        let data = folder.path();
        assert_eq!(marked(data), None);
        for round in 1..=2 {
            fs::write(data.join("identity"), "who").unwrap();
            fs::create_dir(data.join("lane-0")).unwrap();
            fs::write(data.join("lane-0/state.redb"), "what").unwrap();
            fs::write(data.join("lock"), "").unwrap();
            mark(data, "a flipped bit").unwrap();
            mark(data, "another reason").unwrap();
            assert_eq!(marked(data).as_deref(), Some("a flipped bit"));
            let aside = set_aside(data).unwrap();
            assert_eq!(aside, data.join(format!("quarantine-{round}")));
            assert_eq!(fs::read_to_string(aside.join("lane-0/state.redb")).unwrap(), "what");
            assert!(marked(data).is_none() && !data.join("identity").exists() && data.join("lock").exists());
        }
        let first = data.join("quarantine-1");
        fs::write(first.join(LOST_WRITES), "").unwrap();
        delete_older(data).unwrap();
        assert_eq!(with_lost_writes(data), Some((first.clone(), "a flipped bit".to_owned())));
        fs::remove_file(first.join(LOST_WRITES)).unwrap();
        delete_older(data).unwrap();
        let aside = latest(data).unwrap();
        assert_eq!((aside.folder, aside.reason.as_str()), (data.join("quarantine-2"), "a flipped bit"));
        assert!(!data.join("quarantine-1").exists());
        mark(data, "a third reason").unwrap();
        assert_eq!(set_aside(data).unwrap(), data.join("quarantine-3"));
    }

    #[test]
    fn lost_and_found_is_not_moved() {
        let folder = tempfile::tempdir().unwrap();
        let data = folder.path();
        let own = data.join("lost+found");
        fs::create_dir(&own).unwrap();
        fs::set_permissions(&own, fs::Permissions::from_mode(0o000)).unwrap();
        fs::write(data.join("identity"), "who").unwrap();
        mark(data, "a flipped bit").unwrap();
        let aside = set_aside(data).unwrap();
        assert!(own.exists() && !aside.join("lost+found").exists() && aside.join("identity").exists());
    }
}
