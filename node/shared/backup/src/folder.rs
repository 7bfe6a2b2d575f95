//! Lists and removes the files of a repository in a folder.
//!
//! `object_store` hides the temporary files of killed writers and cannot remove them, so this module uses the disk
//! directly. Its functions block.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io;
use std::path::Path;

use crate::names::{BACKUPS, DATA, MARKS, RESTORES, ROLES};
use crate::object::{HEADER, Object};

/// Creates the folder of a repository if necessary, and closes it to other users.
pub(crate) fn create(root: &Path) -> io::Result<()> {
    let is_new = !root.is_dir();
    annulus_files::create_private_folder(root, |name| [HEADER, BACKUPS, DATA, MARKS, RESTORES, ROLES].contains(&name))?;
    if is_new { File::open(root.join(".."))?.sync_all() } else { Ok(()) }
}

/// Appends the files below `root/folder/start*`, up to the depth that a repository has.
pub(crate) fn list(root: &Path, folder: &str, start: &str, objects: &mut Vec<Object>) -> io::Result<()> {
    let Some(entries) = if_exists(fs::read_dir(root.join(folder)))? else { return Ok(()) };
    for entry in entries {
        let entry = if_exists(entry)?.filter(|entry| entry.file_name().to_string_lossy().starts_with(start));
        let Some(entry) = entry else { continue };
        let name = format!("{folder}/{}", entry.file_name().to_string_lossy());
        match if_exists(fs::metadata(entry.path()))? {
            Some(metadata) if metadata.is_file() => {
                objects.push(Object { name, bytes: metadata.len(), written_s: None })
            }
            Some(metadata) if metadata.is_dir() && !folder.contains('/') => list(root, &name, "", objects)?,
            _ => {}
        }
    }
    Ok(())
}

/// Removes files durably, and their folders if these are then empty.
pub(crate) fn remove(root: &Path, names: &[String]) -> io::Result<()> {
    let mut folders = BTreeSet::new();
    for name in names {
        let file = root.join(name);
        if_exists(fs::remove_file(&file))?;
        folders.extend(file.parent().map(Path::to_owned));
    }
    for folder in folders {
        if_exists(File::open(&folder).and_then(|folder| folder.sync_all()))?;
        let _ = fs::remove_dir(folder);
    }
    Ok(())
}

fn if_exists<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        result => result.map(Some),
    }
}
