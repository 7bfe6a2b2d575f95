//! A leader's in-memory state for transactions. It is not replicated, and is lost with the leadership.

use crate::replica::blocked::BlockedRequests;
use crate::replica::finish_queue::FinishQueue;
use crate::replica::proposed_holds::ProposedHolds;
use crate::replica::recent_txns::RecentTxns;
use crate::replica::scan_pauses::ScanPauses;

/// Queues of a partition's transactions.
#[derive(Debug, Default)]
pub struct TxnQueues {
    /// Requests that wait for an open transaction.
    pub blocked: BlockedRequests,
    /// Keys and locks that proposed transactions will hold.
    pub proposed_holds: ProposedHolds,
    /// Steps that finish transactions and wait to be proposed together.
    pub finish_queue: FinishQueue,
    /// Recently prepared and ended transactions.
    pub recent: RecentTxns,
    /// Pauses that listings have requested.
    pub scan_pauses: ScanPauses,
}

impl TxnQueues {
    /// Number of requests that wait.
    pub fn len(&self) -> usize {
        self.blocked.len() + self.finish_queue.len()
    }
}
