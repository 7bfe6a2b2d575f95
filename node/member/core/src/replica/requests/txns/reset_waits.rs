//! Makes the reset of a watch wait for the transactions that are open when it reaches a partition. They may be acknowledged
//! already, so the current state must show them.
//!
//! The reset does not wait for later transactions, because those under a prefix may never pause. They arrive as events.

use std::collections::BTreeMap;

use annulus_types::id::RequestId;

use crate::changes::CurrentQuery;
use crate::partition::Partition;
use crate::partition::txn::Resource;
use crate::replica::node::Node;
use crate::replica::waiting::Caller;
use crate::time::Instant;

/// The requests of resets that a transaction has blocked.
#[derive(Debug, Default)]
pub struct ResetWaits {
    /// The partition clock at which each request was first blocked, by deadline.
    blocked_at_ms: BTreeMap<(Instant, RequestId), u64>,
}

impl ResetWaits {
    /// Returns the key that this request must wait for.
    pub fn blocker_of(
        &mut self,
        node: &Node,
        partition: &Partition,
        caller: Caller,
        query: &CurrentQuery,
    ) -> Option<Resource> {
        // The first page has waited for all keys.
        if query.after.is_some() {
            return None;
        }
        let request = (caller.deadline, caller.request);
        let until_ms = self.blocked_at_ms.get(&request).copied().unwrap_or(partition.clock_ms());
        let key = partition.hides_selected(&query.filter, until_ms)?;
        // A new leader may not have applied all acknowledged transactions yet.
        if node.holds_own_term() {
            self.blocked_at_ms.insert(request, until_ms);
        }
        Some(key)
    }

    /// Forgets the requests whose deadline has passed.
    pub fn expire(&mut self, now: Instant) {
        self.blocked_at_ms.retain(|(deadline, _), _| *deadline > now);
    }
}
