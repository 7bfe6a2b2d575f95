//! Faults of the real disk of a member: flipped bits, and no space.

use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::process::Command;

/// Flips up to `count` random bits in the used pages of a redb file, which may be open. Returns their number.
pub fn flip_bits_in_use(path: &Path, count: usize) -> usize {
    let (Ok(bytes), Ok(file)) = (fs::read(path), File::options().read(true).write(true).open(path)) else { return 0 };
    let mut pages = annulus_storage::pages_in_use(&bytes);
    let mut flipped = 0;
    while flipped < count && !pages.is_empty() {
        let at = rand::random_range(pages.swap_remove(rand::random_range(0..pages.len())));
        let mut byte = [0];
        // A checkpoint may have changed the file since it was read.
        if file.read_exact_at(&mut byte, at as u64).is_ok() && byte[0] == bytes[at] {
            let damaged = byte[0] ^ 1 << rand::random_range(0..8);
            file.write_all_at(&[damaged], at as u64).expect("the file can be written");
            flipped += 1;
        }
    }
    flipped
}

/// A small file system in memory. Mounting it requires root, for example in a namespace of `unshare --map-root-user --mount`.
pub struct SmallDisk(PathBuf);

impl SmallDisk {
    /// Whether this process has the permission to mount.
    pub fn can_mount() -> bool {
        let folder = tempfile::tempdir().expect("create a temporary directory");
        let succeeds = |command: &mut Command| command.output().is_ok_and(|output| output.status.success());
        succeeds(Command::new("mount").args(["-t", "tmpfs", "tmpfs"]).arg(folder.path()))
            && succeeds(Command::new("umount").arg(folder.path()))
    }

    /// Moves the content of a folder to a new file system at the same path.
    pub fn replace(folder: &Path, mebibytes: u32) -> Self {
        let (old, size) = (folder.with_extension("old"), format!("size={mebibytes}m"));
        fs::rename(folder, &old).and_then(|()| fs::create_dir(folder)).expect("the folder can be moved");
        let succeeds = |command: &mut Command| command.status().is_ok_and(|status| status.success());
        assert!(
            succeeds(Command::new("mount").args(["-t", "tmpfs", "-o", &size, "tmpfs"]).arg(folder)),
            "mount failed"
        );
        let disk = Self(folder.to_owned());
        assert!(succeeds(Command::new("cp").arg("-a").arg(old.join(".")).arg(folder)), "the data does not fit");
        disk
    }

    /// Takes all free space with a file, or deletes that file. Its folder is one that a quarantine does not move.
    pub fn set_full(&self, is_full: bool) {
        let folder = self.0.join("lost+found");
        fs::create_dir_all(&folder).expect("a folder needs no space");
        let mut file = File::create(folder.join("filler")).expect("an empty file needs no space");
        let zeros = vec![0; 1 << 20];
        let error = is_full.then(|| std::iter::repeat_with(|| file.write_all(&zeros)).find_map(Result::err)).flatten();
        assert!(error.is_none_or(|error| error.kind() == io::ErrorKind::StorageFull));
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        // Members may still have files open.
        let _ = Command::new("umount").arg("--lazy").arg(&self.0).status();
    }
}
