//! Keeps other users of the machine from reading the files that have the keys of a store.

use std::fs::{self, DirEntry, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use rustix::fs::Mode;
use rustix::process::umask;

const SET_GROUP_ID: u32 = 0o2000;

/// Creates a folder if necessary, and gives only its owner access to the entries for which `is_ours` holds. If all are ours, it also closes the
/// folder, which is otherwise left to its other uses. The group keeps its rights if the folder has the set-group-ID bit, which Kubernetes sets for `fsGroup`.
///
/// This also restricts all files that the process creates later, because the folder can be a mount point that belongs to root.
pub fn create_private_folder(path: &Path, is_ours: impl Fn(&str) -> bool) -> io::Result<()> {
    fs::create_dir_all(path)?;
    let closed = if fs::metadata(path)?.permissions().mode() & SET_GROUP_ID == 0 { 0o077 } else { 0o007 };
    // Only a change returns the earlier mask.
    let earlier = umask(Mode::RWXG | Mode::RWXO);
    umask(earlier | Mode::from_bits_truncate(closed as _));
    let entries = fs::read_dir(path)?.flatten().filter(|entry| entry.file_type().is_ok_and(|it| !it.is_symlink()));
    let (ours, others): (Vec<_>, Vec<_>) = entries.partition(|entry| is_ours(&entry.file_name().to_string_lossy()));
    for path in ours.iter().map(DirEntry::path).chain(others.is_empty().then(|| path.to_owned())) {
        // Only the owner can change a mode, and some network file systems have none.
        if let Ok(mode) = fs::metadata(&path).map(|it| it.permissions().mode())
            && mode & closed != 0
        {
            let _ = fs::set_permissions(&path, Permissions::from_mode(mode & !closed));
        }
    }
    Ok(())
}
