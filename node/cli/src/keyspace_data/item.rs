//! The output for a key of a keyspace. Its JSON has the same fields as that of `annulus backup get`.

use annulus_client::{Entry, Version};
use annulus_command::output::insert_bytes;
use annulus_etcd::messages::KeyValue;
use serde_json::{Map, Value, json};

use crate::key_output;

pub(super) fn object(item: &KeyValue, has_value: bool) -> Map<String, Value> {
    let mut object = key_output::object(&item.key, [("version", json!(item.version))]);
    object.extend(revisions(item));
    if has_value {
        insert_bytes(&mut object, "value", &item.value);
    }
    object
}

/// Returns the fields that the keys of `/v1` don't have. A deleted key has only `mod_revision`.
pub(super) fn revisions(item: &KeyValue) -> Map<String, Value> {
    let fields = [
        (item.create_revision != 0).then(|| ("create_revision", json!(item.create_revision))),
        Some(("mod_revision", json!(item.mod_revision))),
        (item.lease != 0).then(|| ("lease", json!(format!("{:016x}", item.lease)))),
    ];
    fields.into_iter().flatten().map(|(name, value)| (name.to_owned(), value)).collect()
}

pub(super) fn entry(item: KeyValue) -> Entry {
    Entry { key: item.key, version: Version(item.version.unsigned_abs()), value: Some(item.value), ttl: None }
}
