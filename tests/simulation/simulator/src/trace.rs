//! The event log of a run. The same seed always produces the same bytes.

use std::fmt::{self, Write as _};
use std::fs;
use std::path::{Path, PathBuf};

use sha2::{Digest, Sha256};

/// A text log with virtual timestamps.
#[derive(Debug, Default)]
pub struct Trace {
    text: String,
    silent: bool,
}

impl Trace {
    /// Creates a trace that discards all lines.
    pub fn silent() -> Self {
        Self { text: String::new(), silent: true }
    }

    /// Appends a line with the timestamp `now`, in microseconds.
    pub fn record(&mut self, now: u64, what: fmt::Arguments<'_>) {
        if self.silent {
            return;
        }
        let written = writeln!(self.text, "{:>3}.{:06} {what}", now / 1_000_000, now % 1_000_000);
        written.expect("writing to a String cannot fail");
    }

    /// Returns the complete log.
    pub fn text(&self) -> &str {
        &self.text
    }

    /// Writes the log to `NAME.txt` in `folder`, and returns the path of that file.
    pub fn save(&self, folder: &str, name: &str) -> PathBuf {
        let path = Path::new(folder).join(format!("{name}.txt"));
        fs::create_dir_all(folder).and_then(|()| fs::write(&path, &self.text)).expect("the folder can be written");
        path
    }

    /// SHA-256 of all lines, in hexadecimal digits.
    pub fn hash(&self) -> String {
        Sha256::digest(self.text.as_bytes()).iter().map(|byte| format!("{byte:02x}")).collect()
    }
}
