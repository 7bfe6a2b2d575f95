//! Serves a get that needs no waiting. It changes nothing, so it needs no round.

use annulus_types::key::Consistency;

use crate::replica::Replica;
use crate::request::{Operation, Reply};
use crate::state::State;
use crate::time::Instant;

impl Replica {
    /// Returns the reply to a get, if this replica may read the key now. In all other cases, also after a failed read,
    /// [`Self::request`] decides.
    pub(crate) fn get(&self, now: Instant, operation: &Operation, state: &dyn State) -> Option<Reply> {
        let (Operation::Get { key, consistency }, Some(partition)) = (operation, self.partition()) else { return None };
        let may_read = match consistency {
            Consistency::Stale => true,
            Consistency::Linearizable => self.may_read(now) && partition.hides(key).is_none(),
            Consistency::Quorum => false,
        };
        if !may_read || self.lacks_records() || self.is_restoring() {
            return None;
        }
        partition.get_at(state, key, self.clock_ms(now)).ok().map(Reply::Get)
    }
}
