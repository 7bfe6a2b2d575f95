//! Records that change with almost every entry, and are therefore written to the state only when it needs them: the
//! meta record, the records of open transactions and of keyspaces, and the newest batch of outcomes. An idle replica also writes them.
//! Under load, most transactions end before either happens, and their open record is never written.
//!
//! # Invariants
//!
//! - [`Partition::write_back`] precedes each checkpoint, snapshot and inspection. They see the same records as if every
//!   entry had written its own. After a crash, the log restores the rest.
//! - The machine knows the record that each write replaces. So `write_back` reads nothing, and can't fail.

use bytes::Bytes;

use crate::partition::machine::Partition;
use crate::partition::record::{META, OPEN_TXN, measure, txn_key};
use crate::partition::tallies::is_counted;
use crate::partition::txn::Unwritten;
use crate::state::State;

impl Partition {
    /// Writes the records that only this machine has. Returns whether there were any.
    pub fn write_back(&mut self, state: &mut dyn State) -> bool {
        if !std::mem::take(&mut self.has_unwritten) {
            return false;
        }
        let open = self.holds.take_unwritten();
        let open = open.map(|(id, record)| Unwritten { key: txn_key(OPEN_TXN, id), old: None, new: record.encode() });
        for Unwritten { key, old, new } in
            open.chain(self.outcomes.take_unwritten()).chain(self.keyspaces.take_unwritten())
        {
            if let Some(tallies) = &mut self.meta.tallies
                && is_counted(&key, self.checks.uncounted.as_deref())
            {
                tallies.add(measure(&key, &new));
                old.iter().for_each(|old| tallies.remove(measure(&key, old)));
            }
            if old.is_some() { state.put(self.table, key, new) } else { state.insert(self.table, key, new) }
        }
        state.put(self.table, Bytes::from_static(&[META]), self.meta.encode());
        true
    }
}
