//! Atomic file writes, so that readers never see a partial key or token.

use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use annulus_command::exit::Failure;

/// Mode of keys and tokens.
pub const PRIVATE: u32 = 0o600;
/// Mode of certificates.
pub(crate) const PUBLIC: u32 = 0o644;

/// A temporary file that is deleted on drop unless it was committed.
#[derive(Debug)]
pub struct StagedFile {
    temporary: PathBuf,
    path: PathBuf,
}

impl StagedFile {
    /// Writes the content next to `path`.
    pub fn write(path: &Path, content: &str, mode: u32) -> Result<Self, Failure> {
        if fs::symlink_metadata(path).is_ok_and(|existing| !existing.is_file()) {
            return Err(Failure::Usage(format!("`{}` exists, and is not a regular file", path.display())));
        }
        let temporary = path.with_added_extension(format!("{:016x}", rand::random::<u64>()));
        let staged = Self { temporary, path: path.to_owned() };
        let file = File::options().write(true).create_new(true).mode(mode).open(&staged.temporary);
        let written = file.and_then(|mut file| file.write_all(content.as_bytes()).and_then(|()| file.sync_all()));
        written.map_err(|error| staged.failure(&error))?;
        Ok(staged)
    }

    /// Renames the file to its final path, replacing any existing file.
    pub fn commit(self) -> Result<(), Failure> {
        fs::rename(&self.temporary, &self.path).map_err(|error| self.failure(&error))
    }

    fn failure(&self, error: &io::Error) -> Failure {
        Failure::system(format!("`{}` can't be written", self.path.display()), error)
    }
}

impl Drop for StagedFile {
    fn drop(&mut self) {
        // It no longer exists after a commit.
        let _ = fs::remove_file(&self.temporary);
    }
}
