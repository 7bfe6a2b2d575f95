//! Finds the objects in a file for `kubectl apply`.

use annulus_files::Mistake;
use annulus_files::yaml::{Documents, Value};

/// The kinds of annulus.dev.
const KINDS: [&str; 5] =
    ["StorageAccess", "StorageBackup", "StorageBackupSchedule", "StorageCluster", "StorageKeyspace"];

/// The documents of a file. A list such as `kind: List` is replaced by its items.
///
/// # Errors
///
/// An object is meant for Annulus, but its kind is misspelled. The caller would skip it like an object of another program.
pub fn objects<'t>(documents: &'t Documents<'_>) -> Result<Vec<Value<'t>>, Mistake> {
    let objects: Vec<_> = documents.iter().flat_map(flatten).collect();
    objects.iter().find_map(|object| misspelled_kind(*object)).map_or(Ok(objects), Err)
}

/// Whether an object has the fields of an access rule.
pub(crate) fn is_like_rule(object: Value<'_>) -> bool {
    object.field("spec").is_some_and(is_spec)
}

/// Whether an object has the fields of the `spec` of an access rule.
pub(crate) fn is_spec(spec: Value<'_>) -> bool {
    spec.field("subjects").is_some() && spec.field("allow").is_some()
}

fn misspelled_kind(object: Value<'_>) -> Option<Mistake> {
    let written = kind(object).filter(|kind| !KINDS.contains(kind))?;
    let version = object.field("apiVersion").and_then(Value::as_str);
    let letters: String = written.chars().filter(char::is_ascii_alphabetic).collect();
    let meant = KINDS.into_iter().chain(["List"]).find(|kind| kind.eq_ignore_ascii_case(&letters));
    let is_ours = version.map_or(is_like_rule(object), |version| version.starts_with("annulus.dev/"));
    let reason = match meant {
        Some(meant) if is_ours || version.is_none_or(|version| version == "v1") => {
            format!("kind: write `{meant}`, exactly like this")
        }
        _ if is_ours => format!("kind: annulus.dev has only {}", KINDS.join(", ")),
        _ => return None,
    };
    Some(object.field("kind")?.mistake(reason))
}

/// Returns the field `kind` of an object.
pub fn kind(object: Value<'_>) -> Option<&str> {
    object.field("kind")?.as_str()
}

fn flatten(object: Value<'_>) -> Vec<Value<'_>> {
    if !kind(object).is_some_and(|kind| kind.ends_with("List")) {
        return vec![object];
    }
    object.field("items").and_then(Value::items).into_iter().flatten().flat_map(flatten).collect()
}
