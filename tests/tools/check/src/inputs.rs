//! Decides whether the inputs of a long suite have changed since it last passed.
//!
//! The inputs are a package, all packages that it depends on, and some other paths. Their fingerprint lists the hash of
//! each file in git. So it is the same in every clone, and after a rebase that changes none of these files.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::path::Path;

use crate::members;
use crate::process::output;

/// Every suite depends on the versions of dependencies, on the profiles, and on this program.
const COMMON_PATHS: [&str; 4] = ["Cargo.toml", "Cargo.lock", ".cargo", "tests/tools/check"];

/// The files that can change the result of a suite.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Inputs {
    pub(crate) package: &'static str,
    /// Further paths, relative to the workspace root.
    pub(crate) paths: &'static [&'static str],
}

impl Inputs {
    /// Returns a text that changes with the inputs. Returns `None` without git, and if an input is not committed.
    pub(crate) fn fingerprint(self, root: &Path) -> Option<String> {
        let tree = ["cargo", "tree", "--offline", "--prefix", "none", "--all-features", "--package", self.package];
        let tree = output(&tree, root)?;
        let mut paths = package_folders(&tree, root);
        if paths.is_empty() {
            return None;
        }
        paths.extend(COMMON_PATHS.iter().chain(self.paths));
        Some(output(&["rustc", "--version"], root)? + &committed_files(&paths, root)?)
    }
}

/// Hashes the variables that start with `ANNULUS_`, because they select the seeds and cases of a suite. Their values can be tokens,
/// which must not be written to a file.
pub(crate) fn hash_of_settings(environment: impl Iterator<Item = (OsString, OsString)>) -> u64 {
    let settings: BTreeMap<_, _> =
        environment.filter(|(name, _)| name.as_encoded_bytes().starts_with(b"ANNULUS_")).collect();
    let mut hasher = DefaultHasher::new();
    settings.hash(&mut hasher);
    hasher.finish()
}

/// Returns the folders of the workspace's packages in the output of `cargo tree`, relative to the root.
fn package_folders<'a>(tree: &'a str, root: &Path) -> Vec<&'a str> {
    members::parse(tree, root).iter().map(|member| member.folder).collect()
}

/// Lists the files below these paths with their hashes, or returns `None` if one has changed since the last commit.
fn committed_files(paths: &[&str], root: &Path) -> Option<String> {
    let git = |command: &[&str]| output(&[command, &["--"], paths].concat(), root);
    git(&["git", "status", "--porcelain", "--untracked-files=all"]).filter(String::is_empty)?;
    git(&["git", "ls-files", "--stage"]).filter(|files| !files.is_empty())
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn only_packages_of_the_workspace_are_inputs() {
        let tree = "a v0.1.0 (/src/node/a)\nbytes v1.0.0\nb v0.1.0 (/src/b) (*)\nsyn v2.0.0 (proc-macro)\n";
        assert_eq!(package_folders(tree, Path::new("/src")), ["node/a", "b"]);
    }

    #[test]
    fn only_our_variables_are_settings() {
        let hash = |all: &[(&str, &str)]| hash_of_settings(all.iter().map(|(name, value)| (name.into(), value.into())));
        let (seed, profile) = (("ANNULUS_FIRST_SEED", "5000"), ("ANNULUS_PROFILE", "locks"));
        assert_eq!(hash(&[seed, profile]), hash(&[profile, ("PWD", "/src"), seed]));
        assert_ne!(hash(&[seed]), hash(&[]));
        assert_ne!(hash(&[seed]), hash(&[("ANNULUS_FIRST_SEED", "1")]));
    }

    #[test]
    fn only_a_change_of_an_input_changes_the_listing() {
        let root = std::env::temp_dir().join(format!("annulus-check-{}-inputs", std::process::id()));
        fs::create_dir_all(root.join("input")).unwrap();
        let run = |line: &str| output(&line.split(' ').collect::<Vec<_>>(), &root);
        let commit = |file: &str, text: &str| {
            fs::write(root.join(file), text).unwrap();
            run("git add --all")?;
            run("git -c user.name=test -c user.email=test@example.com -c commit.gpgsign=false commit -m test")?;
            committed_files(&["input"], &root)
        };
        if run("git init").is_some() {
            let first = commit("input/a", "1").unwrap();
            assert_eq!(commit("other", "1").unwrap(), first);
            assert_ne!(commit("input/a", "2").unwrap(), first);
            fs::write(root.join("input/new"), "").unwrap();
        }
        // A file is not committed, or there is no git.
        assert_eq!(committed_files(&["input"], &root), None);
        fs::remove_dir_all(root).unwrap();
    }
}
