//! Records that change with almost every entry, and are therefore written to the state only when it needs them: the
//! meta record, and the records of open transactions. An idle replica also writes them. Under load, most transactions
//! end before either happens, and their open record is never written.
//!
//! # Invariants
//!
//! - [`Partition::write_back`] precedes each checkpoint, snapshot and inspection. They see the same records as if every
//!   entry had written its own. After a crash, the log restores the rest.
//! - An unwritten transaction has no older record in the state. So `write_back` reads nothing, and can't fail.

use bytes::Bytes;

use crate::partition::machine::Partition;
use crate::partition::record::{META, OPEN_TXN, measure, txn_key};
use crate::partition::tallies::is_counted;
use crate::state::State;

impl Partition {
    /// Writes the records that only this machine has. Returns whether there were any.
    pub fn write_back(&mut self, state: &mut dyn State) -> bool {
        if !std::mem::take(&mut self.has_unwritten) {
            return false;
        }
        for (id, record) in self.holds.take_unwritten() {
            let (key, record) = (txn_key(OPEN_TXN, id), record.encode());
            if let Some(tallies) = &mut self.meta.tallies
                && is_counted(&key, self.checks.uncounted.as_deref())
            {
                tallies.add(measure(&key, &record));
            }
            state.insert(self.table, key, record);
        }
        state.put(self.table, Bytes::from_static(&[META]), self.meta.encode());
        true
    }
}
