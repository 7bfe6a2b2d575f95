//! The names of objects, relative to the repository.
//!
//! The parsers reject all other names, so that a deletion never removes files of other programs.

use crate::error::Error;
use crate::model::Mark;

pub(crate) const BACKUPS: &str = "backups";
pub(crate) const DATA: &str = "data";
pub(crate) const MARKS: &str = "marks";
pub(crate) const RESTORES: &str = "restores";
pub(crate) const ROLES: &str = "roles";

const MAX_NAME_BYTES: usize = 253;

/// Checks the name of a backup or chain.
pub fn check_name(name: &str) -> Result<(), Error> {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
    if (1..=MAX_NAME_BYTES).contains(&name.len()) && !name.starts_with('.') && name.bytes().all(is_allowed) {
        return Ok(());
    }
    Err(Error::Invalid(format!(
        "the name {name:?} is invalid; use 1 to {MAX_NAME_BYTES} letters, digits, `.`, `_` and `-`, \
         without a dot at the start"
    )))
}

pub(crate) fn random_id() -> String {
    format!("{:016x}", rand::random::<u64>())
}

pub(crate) fn started(name: &str) -> String {
    format!("{BACKUPS}/{name}/started")
}

pub(crate) fn manifest(name: &str, id: &str) -> String {
    format!("{BACKUPS}/{name}/{id}.manifest")
}

pub(crate) fn index(id: &str, partition: u32) -> String {
    format!("{DATA}/{id}/{partition}.index")
}

/// Returns a new name, so that two attempts never write the same pack.
pub(crate) fn new_pack(id: &str, partition: u32) -> String {
    format!("{DATA}/{id}/{partition}-{}.pack", random_id())
}

pub(crate) fn mark(chain: &str, number: u64, time_ms: u64) -> String {
    format!("{MARKS}/{chain}/{number:010}-{time_ms}.mark")
}

/// Returns the folder of a chain, and the start of the names of the marks from `hundreds * 100` to the next hundred.
pub(crate) fn hundred_marks(chain: &str, hundreds: u64) -> (String, String) {
    (format!("{MARKS}/{chain}"), format!("{hundreds:08}"))
}

pub(crate) fn role(number: u64) -> String {
    format!("{ROLES}/{number:010}.role")
}

/// Returns the number of an entry in the log of switchovers.
pub(crate) fn parse_role(object: &str) -> Option<u64> {
    object.strip_prefix(ROLES)?.strip_prefix('/')?.strip_suffix(".role")?.parse().ok()
}

pub(crate) fn restore(version: u64, time_ms: u64) -> String {
    format!("{RESTORES}/{version}-{time_ms}.restore")
}

/// Returns the first version and the time of a restore.
pub(crate) fn parse_restore(object: &str) -> Option<(u64, u64)> {
    let (version, time_ms) =
        object.strip_prefix(RESTORES)?.strip_prefix('/')?.strip_suffix(".restore")?.split_once('-')?;
    Some((version.parse().ok()?, time_ms.parse().ok()?))
}

/// Returns the name of the backup if the object is its start or its manifest.
pub(crate) fn parse_backup(object: &str) -> Option<&str> {
    let (name, file) = split(object, BACKUPS)?;
    (file == "started" || file.strip_suffix(".manifest").is_some_and(is_id)).then_some(name)
}

/// Returns the id of the backup that wrote an index or pack.
pub(crate) fn parse_data(object: &str) -> Option<&str> {
    let (id, file) = split(object, DATA)?;
    (is_id(id) && (file.ends_with(".index") || file.ends_with(".pack"))).then_some(id)
}

/// Returns the chain and the description of a mark.
pub(crate) fn parse_mark(object: &str, stored_bytes: u64) -> Option<(&str, Mark)> {
    let (chain, file) = split(object, MARKS)?;
    let (number, time_ms) = file.strip_suffix(".mark")?.split_once('-')?;
    Some((chain, Mark { number: number.parse().ok()?, time_ms: time_ms.parse().ok()?, stored_bytes }))
}

/// Removes the suffix `#N` that a file has while it is written.
pub(crate) fn final_name(object: &str) -> &str {
    object.rsplit_once('#').filter(|(_, suffix)| suffix.parse::<u32>().is_ok()).map_or(object, |(name, _)| name)
}

fn split<'a>(object: &'a str, top: &str) -> Option<(&'a str, &'a str)> {
    let (folder, file) = object.strip_prefix(top)?.strip_prefix('/')?.split_once('/')?;
    (check_name(folder).is_ok() && !file.contains('/')).then_some((folder, file))
}

fn is_id(text: &str) -> bool {
    text.len() == 16 && text.bytes().all(|byte| byte.is_ascii_hexdigit())
}
