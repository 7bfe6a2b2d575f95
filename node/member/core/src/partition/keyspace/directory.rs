//! The keyspaces of a partition, in memory. Their records change with every write, so they are written only when the state needs them.

use std::collections::BTreeMap;

use annulus_types::keyspace::Name;
use bytes::Bytes;

use crate::codec;
use crate::partition::keyspace::record::keyspace_key;
use crate::partition::keyspace::summary::{Keyspace, Loading, Stage};
use crate::partition::txn::Unwritten;

/// All keyspaces that have records.
#[derive(Debug, Default)]
pub(crate) struct Directory {
    slots: BTreeMap<u64, Slot>,
    /// The ids of the active keyspaces.
    ids: BTreeMap<Name, u64>,
}

#[derive(Debug)]
struct Slot {
    keyspace: Keyspace,
    /// The record that the state has.
    stored: Option<Bytes>,
    is_changed: bool,
}

impl Directory {
    /// Adds a stored keyspace.
    pub(super) fn load(&mut self, record: Bytes) -> codec::Result<()> {
        self.insert(Keyspace::decode(record.clone())?, Some(record));
        Ok(())
    }

    pub(super) fn insert(&mut self, keyspace: Keyspace, stored: Option<Bytes>) {
        if keyspace.stage == Stage::Active {
            self.ids.insert(keyspace.name.clone(), keyspace.id);
        }
        self.slots.insert(keyspace.id, Slot { keyspace, is_changed: stored.is_none(), stored });
    }

    /// Starts the removal of a keyspace. Its name is free at once.
    pub(super) fn delete(&mut self, name: &Name) {
        if let Some(id) = self.ids.remove(name) {
            self.edit(id).stage = Stage::REMOVED;
        }
    }

    /// Lets a loaded keyspace serve, and deletes the one that had its name.
    pub(super) fn activate(&mut self, id: u64) -> &mut Keyspace {
        let name = self.edit(id).name.clone();
        self.delete(&name);
        self.ids.insert(name, id);
        let keyspace = self.edit(id);
        keyspace.stage = Stage::Active;
        keyspace
    }

    /// Returns the keyspaces that are being restored.
    pub(super) fn loads(&self) -> impl Iterator<Item = (&Keyspace, Loading)> {
        self.all().filter_map(|it| if let Stage::Loading(loading) = it.stage { Some((it, loading)) } else { None })
    }

    pub(super) fn load_of(&self, name: &Name) -> Option<(&Keyspace, Loading)> {
        self.loads().find(|(keyspace, _)| keyspace.name == *name)
    }

    /// Forgets a deleted keyspace.
    pub(super) fn forget(&mut self, id: u64) {
        self.slots.remove(&id);
    }

    pub(super) fn get(&self, name: &Name) -> Option<&Keyspace> {
        self.ids.get(name).map(|id| &self.slots[id].keyspace)
    }

    pub(super) fn edit(&mut self, id: u64) -> &mut Keyspace {
        let slot = self.slots.get_mut(&id).expect("the id is from this directory");
        slot.is_changed = true;
        &mut slot.keyspace
    }

    /// Returns the keyspaces that clients can use, ordered by name.
    pub(super) fn active(&self) -> impl ExactSizeIterator<Item = &Keyspace> {
        self.ids.values().map(|id| &self.slots[id].keyspace)
    }

    /// Returns all keyspaces, ordered by id.
    pub(super) fn all(&self) -> impl Iterator<Item = &Keyspace> {
        self.slots.values().map(|slot| &slot.keyspace)
    }

    /// Returns the records that the state lacks. The caller writes them.
    pub(crate) fn take_unwritten(&mut self) -> impl Iterator<Item = Unwritten> {
        self.slots.values_mut().filter(|slot| slot.is_changed).map(|slot| {
            let new = slot.keyspace.encode();
            slot.is_changed = false;
            Unwritten { key: keyspace_key(slot.keyspace.id), old: slot.stored.replace(new.clone()), new }
        })
    }
}
