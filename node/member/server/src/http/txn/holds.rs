//! Reads the keys and locks that open transactions hold, and the number of requests that they block.

use std::collections::{BTreeMap, BTreeSet};

use annulus_access::Can;
use annulus_api::text::encode_owned;
use annulus_api::txn::Held;
use annulus_core::id::PartitionId;
use annulus_core::lane::{Operation, Reply};
use annulus_core::map::level::INSIGHT_LEVEL;
use annulus_core::partition::txn::{Id, Resource};
use annulus_core::partition::usage::{Holds, Request, Response};
use annulus_http::Problem;
use futures_util::future::join_all;
use tokio::time::Instant;

use crate::http::admission::caller::Caller;
use crate::http::protocol::deadline::time_left;
use crate::http::state::edge::Edge;
use crate::router::Router;

/// Number of items of a list whose partitions are read.
const MAX_ITEMS: usize = 16;

/// Returns the holds in the first of these partitions. Those of a transaction that has ended in the meantime are missing.
pub(super) async fn read<R: Router>(
    edge: &Edge<R>,
    partitions: impl Iterator<Item = PartitionId>,
    deadline: Instant,
) -> Result<BTreeMap<(PartitionId, Id), Holds>, Problem> {
    let count = if edge.map()?.level >= INSIGHT_LEVEL { MAX_ITEMS } else { 0 };
    let read = |partition: PartitionId| async move {
        let reply = edge.router.submit(partition.group(), Operation::Usage(Request::Holds), time_left(deadline)).await;
        let all = if let Reply::Usage(Response::Holds(all)) = reply { all } else { Vec::new() };
        all.into_iter().map(move |holds| ((partition, holds.id.clone()), holds))
    };
    Ok(join_all(BTreeSet::from_iter(partitions.take(count)).into_iter().map(read))
        .await
        .into_iter()
        .flatten()
        .collect())
}

/// Returns the holds that the caller may see, and the number of blocked requests.
pub(super) fn shown(caller: &Caller, holds: &Holds) -> (Vec<Held>, u32) {
    let sees = |can, name: &[u8]| caller.is_admin() || caller.may(can, name);
    let held = holds.resources.iter().filter_map(|resource| match resource {
        Resource::Key(key) if sees(Can::Read, key) => {
            let (key, key_base64) = encode_owned(key);
            Some(Held { key, key_base64, ..Held::default() })
        }
        Resource::Lock(name) if sees(Can::Inspect, name) => {
            let (lock, lock_base64) = encode_owned(name);
            Some(Held { lock, lock_base64, ..Held::default() })
        }
        _ => None,
    });
    (held.collect(), holds.blocked)
}
