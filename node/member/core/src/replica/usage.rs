//! Serves the reads of a partition's usage, and of the holds of its transactions.

use crate::partition::Partition;
use crate::partition::txn::{Resource, View};
use crate::partition::usage::{Holds, MAX_HOLDS, Request, Response};
use crate::replica::Replica;
use crate::replica::error::Error;
use crate::request::{Refusal, Reply};
use crate::state::State;

impl Replica {
    pub(super) fn read_usage(
        &self,
        clock_ms: u64,
        (partition, state): (&Partition, &dyn State),
        request: &Request,
    ) -> Result<Reply, Error> {
        let holds = |view: View| {
            let mut resources: Vec<Resource> = partition.resources_of(&view.pointer.id).cloned().collect();
            let blocked = u32::try_from(self.txns.blocked.waiting_for(&resources).len()).unwrap_or(u32::MAX);
            resources.truncate(MAX_HOLDS);
            Holds { id: view.pointer.id, resources, blocked }
        };
        Ok(Reply::Usage(match request {
            Request::Measure(query) => Response::Page(partition.measure(state, query)?),
            Request::Holds => {
                Response::Holds(partition.open_txns(state, clock_ms, 0, MAX_HOLDS)?.into_iter().map(holds).collect())
            }
            // It arrived during a restore, which has ended since then.
            Request::Count(_) => return Ok(Reply::Refused(Refusal::Restoring)),
        }))
    }
}
