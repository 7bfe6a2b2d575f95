//! Lists and reads the files of the repository.

use std::path::{Component, Path, PathBuf};
use std::process::Command;
use std::{env, fs};

/// Returns the folder of the workspace's Cargo.toml.
pub(crate) fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).ancestors().nth(3).expect("three levels below the root").to_path_buf()
}

/// Returns the project's files, sorted and relative to the root. Uses git in a checkout, and otherwise walks the folder.
pub(crate) fn files() -> Vec<PathBuf> {
    let mut files = if root().join(".git").exists() { tracked() } else { below(&root()) };
    files.sort();
    assert!(!files.is_empty(), "the repository has files");
    files
}

pub(crate) fn files_with_extension(extension: &str) -> Vec<PathBuf> {
    files().into_iter().filter(|file| file.extension().is_some_and(|found| found == extension)).collect()
}

/// Reads a file of the repository. Returns `None` for binary files.
pub(crate) fn text(file: &Path) -> Option<String> {
    let bytes = fs::read(root().join(file)).unwrap_or_else(|error| panic!("reading {}: {error}", file.display()));
    String::from_utf8(bytes).ok().filter(|text| !text.contains('\0'))
}

/// Resolves `.` and `..` without accessing the disk.
pub(crate) fn normalize(path: &Path) -> PathBuf {
    let mut normal = PathBuf::new();
    for component in path.components() {
        match component {
            Component::CurDir => {}
            Component::ParentDir => {
                normal.pop();
            }
            other => normal.push(other),
        }
    }
    normal
}

/// Returns tracked files, and new files that are not ignored.
fn tracked() -> Vec<PathBuf> {
    let output = Command::new("git")
        // By default, git rejects a checkout that belongs to another user.
        .args(["-c", "safe.directory=*", "ls-files", "-z", "--cached", "--others", "--exclude-standard"])
        .current_dir(root())
        .output()
        .expect("git runs in a checkout");
    assert!(output.status.success(), "git ls-files: {}", String::from_utf8_lossy(&output.stderr));
    let names = String::from_utf8(output.stdout).expect("file names are UTF-8");
    let files = names.split('\0').filter(|name| !name.is_empty()).map(PathBuf::from);
    // The index can still list deleted files.
    files.filter(|file| root().join(file).is_file()).collect()
}

fn below(folder: &Path) -> Vec<PathBuf> {
    let mut files = Vec::new();
    let mut folders = vec![folder.to_path_buf()];
    while let Some(folder) = folders.pop() {
        for entry in fs::read_dir(&folder).expect("a folder of the repository can be read") {
            let path = entry.expect("a folder of the repository can be read").path();
            let built = path.file_name().is_some_and(|name| name == "target");
            match path.is_dir() {
                true if !built => folders.push(path),
                true => {}
                false => files.push(path.strip_prefix(root()).expect("below the root").to_path_buf()),
            }
        }
    }
    files
}
