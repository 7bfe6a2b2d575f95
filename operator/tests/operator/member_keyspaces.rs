//! The keyspaces of the simulated store.

use std::collections::BTreeMap;

use annulus_client::keyspaces::{Keyspace, List};
use annulus_operator::stores::{Error, KeyspaceAction};
use serde_json::{from_value, json};

#[derive(Default)]
pub struct Keyspaces {
    pub all: BTreeMap<String, Keyspace>,
    pub unavailable: Vec<u32>,
    last_id: u64,
}

impl Keyspaces {
    pub fn list(&self) -> List {
        let keyspaces = Vec::from_iter(self.all.values().filter(|_| self.unavailable.is_empty()));
        from_value(json!({"keyspaces": keyspaces, "unavailable": self.unavailable})).unwrap()
    }

    /// Creates or replaces a keyspace, as a restore does.
    pub fn replace(&mut self, name: &str) -> &mut Keyspace {
        self.last_id += 1;
        let keyspace = json!({
            "name": name, "id": self.last_id, "partition": 0, "revision": 1, "compacted_revision": 0, "keys": 0, "leases": 0,
            "bytes": 0, "history_bytes": 0, "quota_bytes": 1 << 30, "history_ms": 1,
        });
        self.all.entry(name.to_owned()).insert_entry(from_value(keyspace).unwrap()).into_mut()
    }

    pub fn send(&mut self, name: &str, action: KeyspaceAction) -> Result<Keyspace, Error> {
        let refused = |reason: &str| Error::Refused { reason: reason.to_owned(), message: reason.to_owned() };
        let keyspace = match action {
            KeyspaceAction::Create(_) if self.all.contains_key(name) => return Err(refused("keyspace-exists")),
            KeyspaceAction::Create(_) => self.replace(name),
            KeyspaceAction::Delete => return self.all.remove(name).ok_or(refused("keyspace-not-found")),
            _ => self.all.get_mut(name).ok_or(refused("keyspace-not-found"))?,
        };
        if let KeyspaceAction::Create(settings) | KeyspaceAction::Change(settings) = action {
            (keyspace.quota_bytes, keyspace.history_ms) = (settings.quota_bytes, settings.history_ms);
        }
        if let KeyspaceAction::Limit(limits) = action {
            (keyspace.max_request_bytes, keyspace.max_txn_ops) = (limits.bytes, limits.operations);
        }
        Ok(keyspace.clone())
    }
}
