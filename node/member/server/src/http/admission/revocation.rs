//! Finds the audited keys that the revocation of a lease deletes.

use annulus_api::activity::AuditAction;
use annulus_core::partition::keyspace::{LeaseId, Output, Read, Response};
use bytes::Bytes;

use super::audited::Audited;
use super::visit::Visit;

/// Maximum number of events of one revocation. More would displace the events of other requests.
const MAX_EVENTS: usize = 1024;
/// Maximum number of pages that are read, each with thousands of keys.
const MAX_PAGES: usize = 16;

/// Starts the audit of a revocation. It reads the keys of the lease only if the keyspace of the visit has audited prefixes.
pub(crate) async fn audit<'a, E>(
    visit: &'a Visit<'a>,
    lease: LeaseId,
    read: impl AsyncFn(Read) -> Result<Response, E>,
) -> Result<Audited<'a>, E> {
    let (index, keyspace) = (&visit.policy().audit, visit.keyspace());
    let (mut found, mut rest) = (Vec::new(), index.overlaps(keyspace, b"", None).then(Bytes::new));
    for _ in 0..MAX_PAGES {
        let Some(from) = rest.take().filter(|_| found.len() < MAX_EVENTS) else { break };
        // The revocation itself reports a missing lease.
        if let Ok(Output::Lease { keys, next, .. }) = read(Read::Lease { lease, keys_from: Some(from) }).await?.result {
            found.extend(keys.into_iter().filter(|key| index.covers(keyspace, key)));
            rest = next;
        }
    }
    let mut audited = Audited::new(visit);
    found.iter().take(MAX_EVENTS).for_each(|key| audited.add_key(0, AuditAction::Revoke, key));
    Ok(audited)
}
