//! Finds the rights that a request needs, for a caller that has only some prefixes of its keyspace.
//!
//! As in etcd, a transaction needs the rights of both branches, and a lease counts as the keys that are attached to it.

use annulus_access::{Can, Rights};
use annulus_core::partition::keyspace::{Action, Command, End, KeyRange, LeaseId, Read, Request, Txn};
use bytes::Bytes;

/// Whether the right applies to all keys of a range.
pub(super) fn allows(rights: &Rights, can: Can, KeyRange { start, end }: &KeyRange) -> bool {
    match end {
        End::Single => rights.allows(can, start),
        End::Before(end) => rights.allows_range(can, start, Some(end)),
        End::Open => rights.allows_range(can, start, None),
    }
}

/// Makes the partition check the keys of a lease that is revoked. After a check at the edge, another client could attach one more key.
pub(super) fn restrict_revocation(rights: &Rights, request: &mut Request) {
    if let Request::Write(_, command) = request
        && let Command::Revoke(lease) = *command
    {
        let prefixes = rights.within(Can::Write, b"").into_iter().map(Bytes::copy_from_slice);
        *command = Command::RevokeWithin(lease, prefixes.collect());
    }
}

/// Returns `None` if the rights lack a key of the request. Otherwise returns the leases whose keys the caller must be able to write.
pub(super) fn check(rights: &Rights, request: &Request) -> Option<Vec<LeaseId>> {
    let mut leases = Vec::new();
    let is_allowed = match request {
        Request::Write(_, Command::Txn(txn)) | Request::Read(_, Read::Txn(txn), _) => {
            allows_txn(rights, txn, &mut leases)
        }
        Request::Write(_, Command::Revoke(lease)) => return Some(vec![*lease]),
        Request::Write(_, Command::KeepAlive(leases)) => return Some(leases.clone()),
        Request::Write(_, Command::Grant { .. } | Command::RevokeWithin(..)) => true,
        Request::Write(..) => rights.allows(Can::Write, b""),
        // A view continues a transaction that was checked. The handler checks the keys that a lease returns.
        Request::Read(_, Read::Status | Read::Page(..) | Read::Values(..) | Read::Await(_) | Read::Lease { .. }, _) => {
            true
        }
        Request::Read(..) | Request::Changes(..) | Request::List => rights.allows(Can::Read, b""),
    };
    leases.sort_unstable();
    leases.dedup();
    is_allowed.then_some(leases)
}

fn allows_txn(rights: &Rights, txn: &Txn, leases: &mut Vec<LeaseId>) -> bool {
    let may_change = |range: &KeyRange, with_previous: bool| {
        allows(rights, Can::Write, range) && (!with_previous || allows(rights, Can::Read, range))
    };
    txn.comparisons.iter().all(|comparison| allows(rights, Can::Read, &comparison.range))
        && txn.then.iter().chain(&txn.otherwise).all(|action| match action {
            Action::Range { scan, .. } => allows(rights, Can::Read, &scan.range),
            Action::Put { key, lease, with_previous, .. } => {
                leases.extend(lease.filter(|lease| *lease != 0));
                may_change(&KeyRange::single(key.clone()), *with_previous)
            }
            Action::Delete { range, with_previous } => may_change(range, *with_previous),
            Action::Txn(nested) => allows_txn(rights, nested, leases),
        })
}
