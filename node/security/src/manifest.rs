//! Finds the objects in a file for `kubectl apply`.

use annulus_files::yaml::{Documents, Value};

/// The documents of a file. A list such as `kind: List` is replaced by its items.
pub fn objects<'t>(documents: &'t Documents<'_>) -> Vec<Value<'t>> {
    documents.iter().flat_map(flatten).collect()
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
