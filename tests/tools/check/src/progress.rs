//! Records the steps that have passed, so that `--continue` can leave them out.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::{env, fs};

use crate::process::output;

/// A file with one line for each result: the name of the step, and the hash of the sources with which it has passed.
pub(crate) struct Progress {
    file: PathBuf,
    /// `None` without git.
    sources: Option<u64>,
}

impl Progress {
    pub(crate) fn new(file: PathBuf, root: &Path) -> Self {
        Self { file, sources: hash_of_sources(root) }
    }

    /// Whether the step has passed with the same files and the same variables `ANNULUS_…`.
    pub(crate) fn has_passed(&self, step: &str) -> bool {
        let lines = fs::read_to_string(&self.file).unwrap_or_default();
        let last = lines.lines().rev().find(|line| line.split(' ').next() == Some(step));
        self.sources.is_some_and(|sources| last == Some(&format!("{step} {sources:x}")))
    }

    /// Records a result. A failure replaces an earlier success.
    pub(crate) fn record(&self, step: &str, passed: bool) -> io::Result<()> {
        let result = self.sources.filter(|_| passed).map_or("failed".to_owned(), |sources| format!("{sources:x}"));
        writeln!(fs::File::options().create(true).append(true).open(&self.file)?, "{step} {result}")
    }
}

fn hash_of_sources(root: &Path) -> Option<u64> {
    let mut hasher = DefaultHasher::new();
    let files = output(&["git", "ls-files", "-z", "--cached", "--others", "--exclude-standard"], root)?;
    for file in files.split_terminator('\0') {
        (file, fs::read(root.join(file)).ok()).hash(&mut hasher);
    }
    let settings = env::vars_os().filter(|(name, _)| name.as_encoded_bytes().starts_with(b"ANNULUS_"));
    settings.collect::<BTreeMap<_, _>>().hash(&mut hasher);
    Some(hasher.finish())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_step_has_passed_until_it_fails_or_the_sources_change() {
        let file = env::temp_dir().join(format!("annulus-check-{}-progress", std::process::id()));
        let with = |sources| Progress { file: file.clone(), sources };
        with(Some(1)).record("sim", true).unwrap();
        assert!(with(Some(1)).has_passed("sim"));
        assert!(!with(Some(1)).has_passed("si") && !with(Some(2)).has_passed("sim") && !with(None).has_passed("sim"));
        with(Some(1)).record("sim", false).unwrap();
        assert!(!with(Some(1)).has_passed("sim"));
        fs::remove_file(file).unwrap();
    }
}
