//! The keyspaces of a partition, in memory. Their records change with every write, so they are written only when the state needs them.

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use annulus_types::id::MomentId;
use annulus_types::keyspace::Name;
use bytes::Bytes;

use crate::codec;
use crate::partition::context::{Context, Unwritten};
use crate::partition::keyspace::record::{KEYSPACE, keyspace_key};
use crate::partition::keyspace::request::{Command, LoadMode};
use crate::partition::keyspace::response::{Failure, Header, Response, Status};
use crate::partition::keyspace::summary::{Capture, Keyspace, Loading, Stage};
use crate::partition::table::{Error, Table};

/// All keyspaces that have records.
#[derive(Debug, Clone, Default)]
pub(crate) struct Directory {
    slots: BTreeMap<u64, Slot>,
    /// The ids of the active keyspaces.
    ids: BTreeMap<Name, u64>,
}

#[derive(Debug, Clone)]
struct Slot {
    keyspace: Keyspace,
    /// The record that the state has.
    stored: Option<Bytes>,
    is_changed: bool,
}

impl Directory {
    pub(crate) fn load(table: Table<'_>) -> Result<Self, Error> {
        let (mut directory, mut result) = (Self::default(), Ok(()));
        table.visit_kind(KEYSPACE, &mut |_, record| {
            result = result.and_then(|()| directory.add_stored(Bytes::copy_from_slice(record)));
            ControlFlow::Continue(())
        })?;
        result.map(|()| directory).map_err(|source| table.damaged(source))
    }

    /// Returns a copy with the keyspaces that the rehearsal of a command needs.
    pub(crate) fn copy_for(&self, name: &Name, command: &Command) -> Self {
        if matches!(command, Command::Create(_) | Command::Load(_)) {
            return self.clone();
        }
        let mut copy = Self::default();
        self.get(name).into_iter().for_each(|keyspace| copy.insert(keyspace.clone(), None));
        copy
    }

    /// Adds a stored keyspace.
    fn add_stored(&mut self, record: Bytes) -> codec::Result<()> {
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

    /// Returns the keyspace that gets the rows of a standby's next point: the load with this name, or else the active one.
    pub(super) fn followed(&self, name: &Name) -> Option<&Keyspace> {
        self.load_of(name).map(|(keyspace, _)| keyspace).or(self.get(name))
    }

    /// Returns the highest id of any keyspace, or 0.
    pub(crate) fn highest_id(&self) -> u64 {
        self.slots.last_key_value().map_or(0, |(id, _)| *id)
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

    /// Returns the keyspaces, ordered by name.
    pub(crate) fn statuses(&self) -> impl Iterator<Item = Status> {
        self.active().map(Keyspace::status)
    }

    /// Returns the header of a keyspace.
    pub(crate) fn header(&self, name: &Name) -> Option<Header> {
        self.get(name).map(Keyspace::header)
    }

    /// Returns the size of all keyspaces, with their histories.
    pub(crate) fn bytes(&self) -> u64 {
        self.active().map(|keyspace| keyspace.bytes + keyspace.history_bytes).sum()
    }

    /// Returns the size of the keys and values in keyspaces, including those that the store's restore has loaded.
    pub(crate) fn content_bytes(&self) -> u64 {
        let loads = self.loads().filter(|(_, loading)| loading.mode == LoadMode::Store);
        self.active().chain(loads.map(|(keyspace, _)| keyspace)).map(Keyspace::content_bytes).sum()
    }

    /// Whether there is a keyspace, also one that is being loaded or removed.
    pub(crate) fn has_keyspaces(&self) -> bool {
        self.all().next().is_some()
    }

    /// Whether any keyspace has a lease.
    pub(crate) fn has_leases(&self) -> bool {
        self.active().any(|keyspace| keyspace.leases > 0)
    }

    /// Returns the time at which a keyspace next needs an `Expire` entry. It is 0 while one has unfinished work.
    pub(crate) fn next_work_ms(&self) -> u64 {
        self.all().map(Keyspace::next_work_ms).min().unwrap_or(u64::MAX)
    }

    /// Returns the response to a command that would be blocked now. It needs no log entry.
    pub(crate) fn blocked_response(&self, name: &Name, command: &Command) -> Option<Response> {
        let puts = || matches!(command, Command::Txn(_)) && command.added_bytes().is_some();
        let keyspace =
            self.get(name).filter(|keyspace| keyspace.blocks(command) || keyspace.blocks_puts() && puts())?;
        Some(Response { header: keyspace.header(), result: Err(Failure::Blocked) })
    }

    /// Adds all keyspaces to a new moment. Returns their number, and the size of their keys and values.
    pub(crate) fn capture(&mut self, context: &mut Context<'_>, moment: MomentId) -> (u32, u64) {
        let (mut count, mut bytes) = (0, 0);
        for id in self.active().map(|keyspace| keyspace.id).collect::<Vec<_>>() {
            let keyspace = self.edit(id);
            keyspace.captures.push(Capture { moment, summary: None });
            keyspace.complete_captures();
            (count, bytes) = (count + 1, bytes + keyspace.content_bytes());
            context.delay_write();
        }
        (count, bytes)
    }

    /// Removes the captures of a moment that has ended.
    pub(crate) fn release(&mut self, context: &mut Context<'_>, moment: MomentId) {
        let captured = self.all().filter(|keyspace| keyspace.capture(moment).is_some());
        for id in captured.map(|keyspace| keyspace.id).collect::<Vec<_>>() {
            self.edit(id).captures.retain(|capture| capture.moment != moment);
            context.delay_write();
        }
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
