//! The state file, which lets a sidecar restore its locks after a crash. It is not synced, because a machine failure
//! ends the pod and its locks anyway.
//!
//! ```json
//! {"format": 1, "cluster": "0b7a…", "locks": [{"name": "jobs/nightly", "token": 7, "mode": "exclusive", "owner": "pod-1", "ttl_ms": 10000}]}
//! ```
//!
//! `cluster` identifies the store, since tokens are meaningless in any other. The file has no timestamps: only the
//! store can confirm that a lock is still held.

use std::fs;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use annulus_api::text;
use annulus_types::id::ClusterId;
use annulus_types::lock::{MAX_OWNER_BYTES, MAX_TTL_MS, MIN_TTL_MS, Name};
use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::keeper::{Grant, MAX_KEPT};
use crate::lock::{mode_of, mode_text};
use crate::options::millis;

/// The format of the file.
const FORMAT: u32 = 1;
/// Enough for the maximum number of locks, with every byte of their names escaped.
const MAX_FILE_BYTES: u64 = 8 * 1024 * 1024;
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct File {
    format: u32,
    cluster: String,
    locks: Vec<Saved>,
}

/// The contents of a state file.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct SavedLocks {
    /// The store that granted the locks.
    pub(super) cluster: ClusterId,
    pub(super) grants: Vec<Grant>,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Saved {
    #[serde(skip_serializing_if = "Option::is_none")]
    name: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    name_base64: Option<String>,
    token: u64,
    mode: String,
    owner: String,
    ttl_ms: u64,
}

/// Reads the state file, if it exists. An unreadable file is logged and renamed.
pub(super) fn read(path: &Path) -> Option<SavedLocks> {
    let reason = match contents(path) {
        Ok(saved_locks) => return Some(saved_locks),
        Err(error) if error.kind() == io::ErrorKind::NotFound => return None,
        Err(error) => error,
    };
    let mut aside = path.as_os_str().to_owned();
    aside.push(".unreadable");
    let aside = PathBuf::from(aside);
    let moved = fs::rename(path, &aside);
    tracing::error!(
        %reason, path = %path.display(), aside = %aside.display(), moved = moved.is_ok(),
        "cannot read the state file; the locks of the previous process will expire"
    );
    None
}

fn contents(path: &Path) -> io::Result<SavedLocks> {
    if fs::metadata(path)?.len() > MAX_FILE_BYTES {
        return Err(invalid("the file is too large"));
    }
    parse(&fs::read(path)?)
}

fn parse(bytes: &[u8]) -> io::Result<SavedLocks> {
    let File { format, cluster, locks } = serde_json::from_slice(bytes).map_err(|error| invalid(&error.to_string()))?;
    if format != FORMAT || locks.len() > MAX_KEPT {
        return Err(invalid("unknown format, or too many locks"));
    }
    let cluster = cluster.parse().map_err(|_| invalid("invalid cluster id"))?;
    let grants = locks.into_iter().map(|saved| grant(saved).ok_or_else(|| invalid("invalid lock entry")));
    Ok(SavedLocks { cluster, grants: grants.collect::<io::Result<_>>()? })
}

fn grant(saved: Saved) -> Option<Grant> {
    let Saved { name, name_base64, token, mode, owner, ttl_ms } = saved;
    let name = Name::new(Bytes::from(text::decode(name, name_base64)?)).ok()?;
    let is_valid = (1..=MAX_OWNER_BYTES).contains(&owner.len()) && (MIN_TTL_MS..=MAX_TTL_MS).contains(&ttl_ms);
    let ttl = Duration::from_millis(ttl_ms);
    is_valid.then_some(Grant { name, token, mode: mode_of(&mode)?, owner, ttl })
}

fn invalid(reason: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, reason.to_owned())
}

fn encode(cluster: ClusterId, grants: &[Grant]) -> Vec<u8> {
    let locks = grants.iter().map(|grant| {
        let (name, name_base64) = text::encode(grant.name.bytes());
        let (mode, ttl_ms) = (mode_text(grant.mode).to_owned(), millis(grant.ttl));
        Saved { name: name.map(Into::into), name_base64, token: grant.token, mode, owner: grant.owner.clone(), ttl_ms }
    });
    let file = File { format: FORMAT, cluster: cluster.to_string(), locks: locks.collect() };
    serde_json::to_vec(&file).expect("strings and numbers")
}

/// Replaces the file atomically.
pub(super) fn write(path: &Path, cluster: ClusterId, grants: &[Grant]) -> io::Result<()> {
    use std::os::unix::fs::OpenOptionsExt;
    let mut new = path.as_os_str().to_owned();
    new.push(".new");
    let new = PathBuf::from(new);
    let mut file = fs::OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(&new)?;
    file.write_all(&encode(cluster, grants))?;
    fs::rename(new, path)
}

/// Writes a version unless a newer one was written. Writes are serialized, because a blocking write continues after its
/// task is dropped.
pub(super) fn write_newest(
    written: &Mutex<u64>,
    version: u64,
    write: impl FnOnce() -> io::Result<()>,
) -> io::Result<()> {
    let mut written = written.lock().unwrap_or_else(PoisonError::into_inner);
    if version >= *written {
        write()?;
        *written = version;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use annulus_types::lock::Mode;

    use super::*;

    const CLUSTER: &str = "00010203-0405-0607-0809-0a0b0c0d0e0f";

    fn saved_locks(grants: &[Grant]) -> Option<SavedLocks> {
        Some(SavedLocks { cluster: CLUSTER.parse().unwrap(), grants: grants.to_vec() })
    }

    fn grants() -> Vec<Grant> {
        let grant = |name: &'static [u8], token, mode| Grant {
            name: Name::new(Bytes::from_static(name)).unwrap(),
            token,
            mode,
            owner: "pod\n1".to_owned(),
            ttl: Duration::from_secs(10),
        };
        vec![grant(b"a", 7, Mode::Exclusive), grant(b"\xff\0", u64::MAX, Mode::Shared)]
    }

    #[test]
    fn file_round_trips_and_leaves_no_temporary_files() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("locks.json");
        assert_eq!(read(&path), None);
        let cluster = CLUSTER.parse().unwrap();
        write(&path, cluster, &grants()).unwrap();
        assert_eq!(read(&path), saved_locks(&grants()));
        write(&path, cluster, &grants()[..1]).unwrap();
        assert_eq!(read(&path), saved_locks(&grants()[..1]));
        assert_eq!(fs::read_dir(folder.path()).unwrap().count(), 1);
        assert!(write(&folder.path().join("none/locks.json"), cluster, &[]).is_err());
    }

    #[test]
    fn an_older_version_never_replaces_a_newer_one() {
        let written = Mutex::new(0);
        let mut file = 0;
        for (version, expected) in [(1, 1), (3, 3), (2, 3), (3, 3)] {
            write_newest(&written, version, || {
                file = version;
                Ok(())
            })
            .unwrap();
            assert_eq!(file, expected);
        }
        assert!(write_newest(&written, 4, || Err(io::ErrorKind::StorageFull.into())).is_err());
        assert_eq!(*written.lock().unwrap(), 3, "a version that was not written can be written again");
    }

    #[test]
    fn a_file_of_the_first_format_is_read() {
        let text = r#"{"format":1,"cluster":"00010203-0405-0607-0809-0a0b0c0d0e0f","locks":[{"name":"a","token":7,"mode":"exclusive","owner":"pod\n1","ttl_ms":10000},
            {"name_base64":"/wA=","token":18446744073709551615,"mode":"shared","owner":"pod\n1","ttl_ms":10000}]}"#;
        assert_eq!(parse(text.as_bytes()).ok(), saved_locks(&grants()));
    }

    #[test]
    fn a_file_that_cannot_be_read_is_moved_aside() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("locks.json");
        let lock = |field: &str| {
            format!(
                r#"{{"format":1,"cluster":"{CLUSTER}","locks":[{{"name":"a","token":7,"mode":"exclusive","owner":"p","ttl_ms":1000{field}}}]}}"#
            )
        };
        assert_eq!(parse(lock("").as_bytes()).unwrap().grants.len(), 1);
        for text in [
            "",
            "{",
            r#"{"format":2,"cluster":"00010203-0405-0607-0809-0a0b0c0d0e0f","locks":[]}"#,
            r#"{"format":1,"cluster":"mine","locks":[]}"#,
            &lock(",\"more\":1"),
            &lock("").replace("exclusive", "mine"),
            &lock("").replace("1000", "1"),
            &lock("").replace("\"a\"", "\"\""),
            &lock("").replace("\"p\"", "\"\""),
        ] {
            fs::write(&path, text).unwrap();
            assert_eq!(read(&path), None, "{text}");
            assert!(!path.exists() && folder.path().join("locks.json.unreadable").exists(), "{text}");
        }
        fs::create_dir(&path).unwrap();
        assert_eq!(read(&path), None);
    }
}
