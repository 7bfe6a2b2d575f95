//! A folder: the relative path of each file is a key, and its bytes are the value. Files are numbered in the order of their names.
//!
//! # Why only links inside the folder are followed
//!
//! Each file of a mounted ConfigMap or Secret is a link into its folder `..data`. But a link in a folder from another person
//! could copy any private file of this machine into a shared store.

use std::fs::File;
use std::io::{self, Read};
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use annulus_types::key::MAX_VALUE_BYTES;
use walkdir::{DirEntry, WalkDir};

use super::notes::Note;
use super::sink::{Entry, Sink, place, too_large};
use super::text::unreadable;
use crate::args::ImportFormat;

/// Reads all files, and returns their number.
pub(super) fn read(root: &Path, sink: &mut Sink) -> Result<u64, String> {
    let root = root.canonicalize().map_err(|error| unreadable(&error))?;
    let max_bytes = sink.options.max_value_bytes.unwrap_or(MAX_VALUE_BYTES);
    let mut walk = WalkDir::new(&root).min_depth(1).follow_links(true).sort_by_file_name().into_iter();
    let mut number = 0;
    while let Some(found) = walk.next() {
        let path = found.as_ref().map_or_else(|error| error.path().unwrap_or(&root), DirEntry::path).to_owned();
        let key = path.strip_prefix(&root).unwrap_or(&path).as_os_str().as_bytes();
        let name = key.rsplit(|byte| *byte == b'/').next().unwrap_or_default();
        let is_folder = found.as_ref().is_ok_and(|it| it.file_type().is_dir());
        // Kubernetes reserves the names that start with two dots. They have the same files a second time.
        let is_reserved = name.starts_with(b"..") && is_folder;
        let is_skipped = is_reserved || name.starts_with(b".") && !sink.options.hidden;
        let found = found.map_err(|error| walk_failure(&error)).and_then(|it| check_link(it, &root));
        if is_folder && (is_skipped || found.is_err()) {
            walk.skip_current_dir();
        }
        match found {
            _ if is_reserved => {}
            _ if is_skipped => sink.notes.count(Note::Hidden, key),
            Ok(_) if is_folder => {}
            Ok(it) if !it.file_type().is_file() => sink.notes.count(Note::Special, key),
            found => {
                number += 1;
                sink.add(number, |_| match found.and_then(|_| content(&path, max_bytes)) {
                    Ok(value) => Ok(Entry::new(key.to_vec(), value)),
                    Err(reason) => Err(format!("{}: {reason}", place(ImportFormat::Folder, number, key))),
                })?;
            }
        }
    }
    Ok(number)
}

fn walk_failure(error: &walkdir::Error) -> String {
    match error.io_error() {
        None => "it is a link to a folder that contains it".to_owned(),
        Some(cause) if cause.kind() == io::ErrorKind::NotFound && error.path().is_some_and(Path::is_symlink) => {
            "it is a link whose target does not exist".to_owned()
        }
        Some(cause) => failure(cause),
    }
}

fn failure(error: &io::Error) -> String {
    format!("it can't be read: {error}")
}

fn check_link(found: DirEntry, root: &Path) -> Result<DirEntry, String> {
    if found.path_is_symlink() {
        let target = found.path().canonicalize().map_err(|error| failure(&error))?;
        if !target.starts_with(root) {
            return Err(format!(
                "it is a link to `{}`, outside the folder; to include it, import a copy from `cp -RL`",
                target.display()
            ));
        }
    }
    Ok(found)
}

/// Reads at most one byte more than the limit. The sink then rejects a file that has grown.
fn content(path: &Path, max_bytes: usize) -> Result<Vec<u8>, String> {
    let file = File::open(path).map_err(|error| failure(&error))?;
    let bytes = file.metadata().map_err(|error| failure(&error))?.len();
    if bytes > max_bytes as u64 {
        return Err(too_large(bytes, max_bytes));
    }
    let mut value = Vec::new();
    file.take(max_bytes as u64 + 1).read_to_end(&mut value).map_err(|error| failure(&error))?;
    Ok(value)
}
