//! Decides whether a replica serves a request, before any of its work is done. The first rule that applies decides:
//!
//! | the request | result |
//! | --- | --- |
//! | is a stale read | is served, if the replica has records |
//! | needs the leader, a higher format level, the end of a restore, a primary, or disk space | is rejected |
//! | exceeds the limit of waiting requests | is rejected |
//! | is a write during the pause for a moment | waits |
//! | is a transaction that is certain to fail, or that a listing has paused | gets its outcome |
//! | conflicts with an open transaction | waits, or gets its outcome |
//!
//! This file has the first two rules. The others depend on the waiting requests: see `Requests::admit`.

use annulus_types::key::Consistency;

use crate::changes;
use crate::map::policy::POLICY_LEVEL;
use crate::partition::{check, keyspace, moment, standby, txn};
use crate::replica::error::Error;
use crate::replica::leadership::Leadership;
use crate::replica::node::Node;
use crate::replica::records::Records;
use crate::replica::records::machine::Machine;
use crate::replica::replies;
use crate::replica::round::Context;
use crate::request::{Operation, Refusal, Reply};

/// The decision about a request.
pub enum Admission {
    Serve,
    /// The request gets this reply, and has no effect.
    Reply(Reply),
    WaitForPause,
    /// The request waits until a transaction releases this key or lock.
    WaitForRelease(txn::Resource),
}

/// Returns the decision, if it follows from the replica's role, records and disks.
pub fn decide(
    cx: &Context,
    node: &Node,
    records: &Records,
    leadership: &Leadership,
    operation: &Operation,
) -> Result<Option<Admission>, Error> {
    if operation.consistency() == Some(Consistency::Stale) {
        return Ok(Some(match records.are_missing(node) {
            true => Admission::Reply(Reply::Refused(Refusal::NoReplica)),
            false => Admission::Serve,
        }));
    }
    let reply = if !node.leads() || records.is_damaged() {
        replies::not_leader(node)
    } else if records.awaits_start(node) {
        Reply::Refused(Refusal::NotLeader { leader: None })
    } else if !is_supported(node, records, operation) {
        // An entry that the group can't apply would stop all its replicas permanently.
        Reply::Refused(Refusal::NoReplica)
    } else if let Some(refusal) = refusal(node, records, operation).filter(|_| operation.is_write()) {
        // A new leader may not have applied the end of that state yet. Reads are checked when they are served.
        let refusal = if node.holds_own_term() { refusal } else { Refusal::NotLeader { leader: None } };
        reply_to_retry(cx, node, records, leadership, operation)?.unwrap_or(Reply::Refused(refusal))
    } else if operation.added_bytes().is_some_and(|bytes| !leadership.has_space(node, bytes)) {
        reply_to_retry(cx, node, records, leadership, operation)?.unwrap_or(Reply::Refused(Refusal::DiskFull))
    } else {
        return Ok(None);
    };
    Ok(Some(Admission::Reply(reply)))
}

/// Whether this kind of group has the operation at the store's format level.
fn is_supported(node: &Node, records: &Records, operation: &Operation) -> bool {
    match (records.machine(), operation) {
        (Machine::Partition(_), Operation::Write(_) | Operation::Lock(_) | Operation::Txn(_))
        | (Machine::Map(_), Operation::ChangeMap(_)) => true,
        (Machine::Partition(_), Operation::Moment(_) | Operation::Restore(_)) => true,
        (Machine::Partition(_), Operation::Check(_)) => node.format_level() >= check::CHECK_LEVEL,
        (Machine::Partition(_), Operation::Keyspace(_)) => node.format_level() >= keyspace::KEYSPACE_LEVEL,
        (Machine::Partition(_), Operation::Standby(_)) => node.format_level() >= standby::STANDBY_LEVEL,
        (_, Operation::ReplacePolicy(_)) => records.map().is_some_and(|map| map.level >= POLICY_LEVEL),
        _ => operation.consistency().is_some(),
    }
}

/// Returns the refusal of an operation that needs a primary, or a partition that is completely restored.
pub fn refusal(node: &Node, records: &Records, operation: &Operation) -> Option<Refusal> {
    let (refusal, role) = (records.refusal(node)?, records.partition()?.role());
    let is_refused = match operation {
        Operation::Standby(_) | Operation::ReadRestore | Operation::ListTxns { .. } | Operation::Check(_) => false,
        Operation::Watch(request) => matches!(request, changes::Request::Current(_)),
        _ if refusal != Refusal::Restoring => needs_primary(role, operation),
        Operation::Restore(_) => false,
        Operation::Keyspace(keyspace::Request::Write(_, command)) => command.waits_for_restore(),
        _ => true,
    };
    is_refused.then_some(refusal)
}

/// Another store may have newer data, so only stale reads are served. The current keys of a standby can have a part of a point, so
/// the edge reads them in the moment of the last one.
fn needs_primary(role: &standby::Role, operation: &Operation) -> bool {
    use keyspace::{Read, Request};
    let is_former_primary = role.reason() != Some(standby::Reason::Joining);
    let has_data = is_former_primary || role.point().is_some();
    match operation {
        Operation::Txn(txn::Command::Finish(_) | txn::Command::Probe(_)) | Operation::Usage(_) => false,
        Operation::Keyspace(Request::List | Request::Read(_, Read::Status, _)) => false,
        Operation::Moment(moment::Request::Change(moment::Command::End { .. })) => false,
        Operation::Moment(moment::Request::Read(moment::Read::Get { .. } | moment::Read::Scan { .. })) => false,
        Operation::Moment(_) => !has_data,
        Operation::ReadTxn { .. } => !is_former_primary,
        Operation::Get { consistency, .. } | Operation::Scan { consistency, .. } => {
            !is_former_primary || *consistency != Consistency::Stale
        }
        Operation::Keyspace(Request::Read(_, Read::Txn(_), consistency)) => {
            !has_data || *consistency != Consistency::Stale
        }
        Operation::Keyspace(Request::Read(_, Read::Page(..) | Read::Values(..) | Read::Await(_), _)) => !has_data,
        _ => true,
    }
}

/// Returns the stored result if `operation` is a retry and this leader can serve reads. A retry needs no space, and
/// rejecting it with "nothing was changed" would be wrong.
fn reply_to_retry(
    cx: &Context,
    node: &Node,
    records: &Records,
    leadership: &Leadership,
    operation: &Operation,
) -> Result<Option<Reply>, Error> {
    let Some(partition) = records.partition() else { return Ok(None) };
    if !leadership.may_read(node, cx.now) {
        return Ok(None);
    }
    Ok(match operation {
        Operation::Write(write) => partition.known_write(cx.state, write)?.map(Reply::Write),
        Operation::Txn(txn::Command::Alone(txn::Alone { id, digest, .. }))
        | Operation::Txn(txn::Command::Prepare(txn::Prepare { id, digest, .. })) => {
            partition.known_attempt(cx.state, id, digest)?.map(Reply::Txn)
        }
        _ => None,
    })
}
