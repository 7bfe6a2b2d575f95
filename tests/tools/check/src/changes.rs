//! Finds the paths that have changed. Only git is asked, so every machine selects the same steps for a change.

use std::path::Path;

use crate::process::output;

/// The files that differ between a commit and the checkout.
pub(crate) struct Changes {
    pub(crate) since: String,
    paths: Vec<String>,
}

impl Changes {
    /// Returns the changes since the common ancestor with `commit`. If there are none, as in a new clone of the main
    /// branch, returns those since the last release.
    pub(crate) fn since(commit: &str, root: &Path) -> Result<Self, String> {
        let of_release = || Self::of(output(&["tests/upgrade/released", "commit"], root)?.trim(), root);
        let changes = Self::of(commit, root);
        if changes.is_none() {
            // Not an error: the first push of a branch has no earlier commit.
            eprintln!("this clone has no commit `{commit}`, so the changes since the last release count");
        }
        let changes = changes.filter(|changes| !changes.paths.is_empty()).or_else(of_release);
        changes.ok_or_else(|| "the changed paths are unknown; `tests/upgrade/released commit` shows the cause".into())
    }

    fn of(commit: &str, root: &Path) -> Option<Self> {
        let since = output(&["git", "merge-base", commit, "HEAD"], root)?.trim().to_owned();
        // A file that was only moved has not changed.
        let diff = ["git", "diff", "-z", "--name-only", "--find-renames=100%", "--diff-filter=r", &since];
        let new = ["git", "ls-files", "-z", "--others", "--exclude-standard"];
        let paths = output(&diff, root)? + &output(&new, root)?;
        Some(Self { since, paths: paths.split_terminator('\0').map(str::to_owned).collect() })
    }

    /// Whether a path matches a pattern: a file, a folder, or the end of a name such as `*.rs`.
    pub(crate) fn include(&self, pattern: &str) -> bool {
        self.paths.iter().any(|path| match pattern.strip_prefix('*') {
            Some(end) => path.ends_with(end),
            None => Path::new(path).starts_with(pattern),
        })
    }

    #[cfg(test)]
    pub(crate) fn of_paths(paths: &[&str]) -> Self {
        Self { since: String::new(), paths: paths.iter().map(|path| (*path).to_owned()).collect() }
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn a_pattern_is_a_folder_a_file_or_the_end_of_a_name() {
        let changes = Changes::of_paths(&["node/clients/go/ring.go"]);
        for pattern in ["node", "node/clients/go/ring.go", "*.go"] {
            assert!(changes.include(pattern), "{pattern}");
        }
        for pattern in ["node/client", "clients", "*.rs"] {
            assert!(!changes.include(pattern), "{pattern}");
        }
    }

    #[test]
    fn edited_deleted_and_new_files_have_changed_but_moved_ones_have_not() {
        let root = std::env::temp_dir().join(format!("annulus-check-{}-changes", std::process::id()));
        fs::create_dir_all(&root).unwrap();
        let git = |line: &str| output(&["git"].into_iter().chain(line.split(' ')).collect::<Vec<_>>(), &root).unwrap();
        for name in ["edited", "deleted", "moved", "kept"] {
            fs::write(root.join(name), name).unwrap();
        }
        git("init");
        git("add --all");
        git("-c user.name=test -c user.email=test@example.com -c commit.gpgsign=false commit -m test");
        assert!(Changes::since("HEAD", &root).is_err(), "nothing has changed, and there is no release");
        git("mv moved elsewhere");
        git("rm deleted");
        fs::write(root.join("edited"), "").unwrap();
        fs::write(root.join("new ä"), "").unwrap();
        assert_eq!(Changes::since("HEAD", &root).unwrap().paths, ["deleted", "edited", "new ä"]);
        fs::remove_dir_all(root).unwrap();
    }
}
