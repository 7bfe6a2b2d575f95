//! Quarantine of a damaged volume. All its data is moved aside, and the process starts as a new member with a new id.
//! It then waits to be added in place of the old member.
//!
//! ```text
//!  damage found ─▶ marker `damaged` with the reason ─▶ the process ends
//!  next start   ─▶ marker exists ─▶ everything into `quarantine-N` ─▶ an empty volume
//! ```
//!
//! Nothing is ever deleted here, because the data may be needed after a disaster. The move happens at startup, before
//! any data is opened, and only with `on_damage: quarantine`. With the default, `stop`, the member does not start.
//!
//! # Why a lost volume is a new member
//!
//! A voter that has forgotten an acknowledged write can elect a leader that lacks this write. So a volume that is
//! empty, damaged or behind its acknowledgements never returns under its old id. With a new id, it is a member that has
//! never voted or acknowledged anything. `PUT /admin/v1/members` with the same name and the new id replaces the old
//! member. The solver reassigns its replicas, mostly to the new member.
//!
//! Rejoining as a learner under the old id would not be simpler. Every group would first have to agree that the old
//! voter is gone, which is the same membership change. The cost of this design is that one damaged lane discards the
//! whole volume.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use crate::storage::RESERVE;

/// File that marks the volume for quarantine. It contains the reason.
const MARKER: &str = "damaged";
/// Prefix of the folders with quarantined data.
const FOLDER: &str = "quarantine-";
/// This folder belongs to the file system, and can't be moved.
const LOST_AND_FOUND: &str = "lost+found";

/// Marks the volume as damaged. An earlier reason is kept.
pub(super) fn mark(data: &Path, reason: &str) -> io::Result<()> {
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
    let folder = (1..).map(|number| data.join(format!("{FOLDER}{number}"))).find(|folder| !folder.exists());
    let folder = folder.expect("there are more numbers than folders");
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
