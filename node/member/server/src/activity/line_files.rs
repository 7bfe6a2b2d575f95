//! Two files with the latest lines of a record. They are not synced, so a crash can cut off the last line.
//!
//! ```text
//!  append ─▶ NAME.jsonl ──full──▶ NAME.old.jsonl ──▶ deleted
//! ```

use std::fs::{self, File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

/// With less free space, the files are small. They must not take the space that deletes need.
const MIN_FREE_BYTES: u64 = 64 << 20;
const SMALL_FILE_BYTES: u64 = 256 << 10;

/// The files of one record. All methods block the thread.
#[derive(Debug, Clone)]
pub(super) struct LineFiles {
    new: PathBuf,
    old: PathBuf,
    file_bytes: u64,
}

impl LineFiles {
    pub(super) fn new(data: &Path, name: &str, file_bytes: u64) -> Self {
        Self { new: data.join(format!("{name}.jsonl")), old: data.join(format!("{name}.old.jsonl")), file_bytes }
    }

    /// Opens the old file and the new one, as far as they exist.
    pub(super) fn open(&self) -> io::Result<[Option<File>; 2]> {
        let open = |path| match File::open(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            result => result.map(Some),
        };
        // If the new file becomes the old one in between, it is opened twice. In the other order, it would be missed.
        let new = open(&self.new)?;
        Ok([open(&self.old)?, new])
    }

    /// Adds whole lines.
    pub(super) fn append(&self, text: &str) -> io::Result<()> {
        let disk = self.new.parent().and_then(|data| rustix::fs::statvfs(data).ok());
        let is_tight = disk.is_some_and(|disk| disk.f_bavail.saturating_mul(disk.f_frsize) < MIN_FREE_BYTES);
        let file_bytes = if is_tight { SMALL_FILE_BYTES.min(self.file_bytes) } else { self.file_bytes };
        if fs::metadata(&self.new).is_ok_and(|file| file.len() + text.len() as u64 > file_bytes) {
            fs::rename(&self.new, &self.old)?;
        }
        let mut file = OpenOptions::new().read(true).append(true).create(true).mode(0o600).open(&self.new)?;
        let mut last = *b"\n";
        file.metadata()?.len().checked_sub(1).map_or(Ok(()), |at| file.read_exact_at(&mut last, at))?;
        if last != *b"\n" {
            file.write_all(b"\n")?;
        }
        file.write_all(text.as_bytes())
    }
}
