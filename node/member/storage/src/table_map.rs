//! A value for each table of a lane. No I/O.
//!
//! Each read and write starts with up to three lookups of its table. In a `BTreeMap`, these would take as long as the lookup of the key.

use annulus_core::state::TableId;
use hashbrown::HashTable;

/// A hash table that is iterated in the order of its keys.
#[derive(Debug, Clone)]
pub(super) struct TableMap<V>(HashTable<(TableId, V)>);

impl<V> Default for TableMap<V> {
    fn default() -> Self {
        Self(HashTable::new())
    }
}

impl<V> TableMap<V> {
    pub(super) fn len(&self) -> usize {
        self.0.len()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn get(&self, table: TableId) -> Option<&V> {
        self.0.find(hash(table), |(other, _)| *other == table).map(|(_, value)| value)
    }

    pub(super) fn get_or_insert_with(&mut self, table: TableId, create: impl FnOnce() -> V) -> &mut V {
        let entry = self.0.entry(hash(table), |(other, _)| *other == table, |(other, _)| hash(*other));
        &mut entry.or_insert_with(|| (table, create())).into_mut().1
    }

    /// Returns all tables in their order. Each call sorts them.
    pub(super) fn sorted(&self) -> impl Iterator<Item = (TableId, &V)> {
        let mut entries = Vec::from_iter(self.0.iter().map(|(table, value)| (*table, value)));
        entries.sort_unstable_by_key(|(table, _)| *table);
        entries.into_iter()
    }
}

fn hash(table: TableId) -> u64 {
    spread(u64::from(table.generation) << 32 | u64::from(table.group.0))
}

/// Returns the hash of a number. A `HashTable` uses both its lowest and its highest bits.
pub(super) fn spread(number: u64) -> u64 {
    let product = number.wrapping_mul(0x9e37_79b9_7f4a_7c15);
    product ^ product >> 32
}
