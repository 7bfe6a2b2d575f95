//! Every state that each key and lock has had. It does not use the changes that replicas record, because those are under test.

use std::collections::{BTreeMap, BTreeSet};

use annulus_core::changes::{Name, Position, Space};
use annulus_core::id::GroupId;
use annulus_core::partition::{Partition, Scan};
use annulus_core::state::{MemoryState, TableId};
use bytes::Bytes;

/// The state of a key or lock that exists.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Content {
    Key {
        version: u64,
        value: Bytes,
    },
    /// The tokens of the holders.
    Lock(Vec<u64>),
}

/// The content of a name from a log index on. `None` if it does not exist.
pub type Revision = (u64, Option<Content>);

/// A copy of all partitions that applies each committed entry once.
#[derive(Debug, Default)]
pub struct Truth {
    state: MemoryState,
    partitions: BTreeMap<GroupId, Copy>,
    revisions: BTreeMap<Name, Vec<Revision>>,
}

#[derive(Debug)]
struct Copy {
    machine: Partition,
    applied: u64,
    contents: BTreeMap<Name, Content>,
}

/// Index of the snapshot that every log starts with.
const FIRST_INDEX: u64 = 1;

impl Truth {
    /// Applies an entry that a replica has applied, unless another replica was first.
    pub fn apply(&mut self, group: GroupId, index: u64, entry: Bytes) {
        let copy = self.partitions.entry(group).or_insert_with(|| Copy {
            machine: Partition::load(&self.state, TableId { group, generation: 1 }).expect("an empty table is valid"),
            applied: FIRST_INDEX,
            contents: BTreeMap::new(),
        });
        if index <= copy.applied {
            return;
        }
        assert_eq!(std::mem::replace(&mut copy.applied, index) + 1, index, "some replica applies each entry");
        if entry.is_empty() {
            return;
        }
        copy.machine.apply(&mut self.state, index, entry).expect("the entry is valid");
        let contents = contents(&copy.machine, &self.state);
        for name in contents.keys().chain(copy.contents.keys()).collect::<BTreeSet<_>>() {
            if contents.get(name) != copy.contents.get(name) {
                self.revisions.entry(name.clone()).or_default().push((index, contents.get(name).cloned()));
            }
        }
        copy.contents = contents;
    }

    /// Returns the position of each partition.
    pub fn positions(&self, partitions: u32) -> Vec<Position> {
        let applied = |number| self.partitions.get(&GroupId(number)).map_or(FIRST_INDEX, |copy| copy.applied);
        (1..=partitions).map(applied).map(Position::after).collect()
    }

    /// Returns the revision of a name that was in effect at a log index.
    pub fn at(&self, name: &Name, index: u64) -> Revision {
        let revisions = self.revisions.get(name).map_or(&[][..], Vec::as_slice);
        revisions[..revisions.partition_point(|(since, _)| *since <= index)].last().cloned().unwrap_or_default()
    }

    /// Returns the latest revision of every name that has ever existed.
    pub fn latest(&self) -> impl Iterator<Item = (&Name, &Revision)> {
        self.revisions.iter().filter_map(|(name, revisions)| Some((name, revisions.last()?)))
    }
}

fn contents(machine: &Partition, state: &MemoryState) -> BTreeMap<Name, Content> {
    let all = Scan { prefix: Bytes::new(), after: None, limit: 1000, values: true, sizes: false, txns: None };
    let page = machine.scan(state, &all, 0).expect("the state is in memory");
    let (locks, more) = machine.list_locks(state, &all, 0).expect("the state is in memory");
    assert!(!page.more && !more, "a run has few keys and locks");
    let keys = page.items.into_iter().map(|(bytes, item)| {
        (Name { space: Space::Keys, bytes }, Content::Key { version: item.version, value: item.value })
    });
    let locks = locks.into_iter().map(|view| {
        let tokens = view.holders.iter().map(|holder| holder.token).collect();
        (Name { space: Space::Locks, bytes: view.name.bytes().clone() }, Content::Lock(tokens))
    });
    keys.chain(locks).collect()
}
