//! Serves a get that needs no waiting. It changes nothing, so it needs no round.

use annulus_types::key::Consistency;

use crate::bugs::{Bug, planted};
use crate::replica::Replica;
use crate::request::{Operation, Reply};
use crate::state::State;
use crate::time::Instant;

impl Replica {
    /// Returns the reply to a get, if this replica may read the key now. In all other cases, also after a failed read,
    /// [`Self::request`] decides.
    pub(crate) fn get(&self, now: Instant, operation: &Operation, state: &dyn State) -> Option<Reply> {
        let partition = self.partition().filter(|_| operation.is_get())?;
        let may_read = match (operation.consistency()?, operation) {
            (Consistency::Stale, _) => true,
            (Consistency::Linearizable, Operation::Get { key, .. }) => {
                self.may_read(now) && partition.hides(key).is_none()
            }
            (Consistency::Linearizable, _) => {
                self.may_read(now) || self.leads() && planted(Bug::KeyspaceReadWithoutLease)
            }
            (Consistency::Quorum, _) => false,
        };
        if !may_read || self.lacks_records() || self.is_restoring() {
            return None;
        }
        match operation {
            Operation::Get { key, .. } => partition.get_at(state, key, self.clock_ms(now)).ok().map(Reply::Get),
            Operation::Keyspace(request) => self.read_keyspace(now, (partition, state), request).ok(),
            _ => None,
        }
    }
}
