//! The handwritten encodings of `request/codec.rs`.

use crate::changes::codec::old as changes;
use crate::codec::{Result, Writer};
use crate::id::PartitionId;
use crate::map;
use crate::map::change::Changed;
use crate::map::change::old::{read_factor, write_factor};
use crate::map::command::{Command, Desired, Intent};
use crate::map::history::old::{read_event, write_event};
use crate::map::plan::old::{read_plan, write_plan};
use crate::map::policy;
use crate::old::{Reader, read_member};
use crate::partition::codec::old::{
    read_consistency, read_fenced, read_item, read_key, read_merged_page, read_outcome, read_page, read_scan,
    read_scan_many, read_timed_item, read_txn_query, read_txn_report, read_write, write_consistency, write_fenced,
    write_item, write_merged_page, write_outcome, write_page, write_scan, write_scan_many, write_timed_item,
    write_txn_query, write_txn_report, write_write,
};
use crate::partition::keyspace::codec::old as keyspace;
use crate::partition::lock::codec::old as lock;
use crate::partition::moment::codec::old as moment;
use crate::partition::restore::codec::old as restore;
use crate::partition::txn::codec::old as txn;
use crate::partition::usage::codec::old as usage;
use crate::partition::{Consistency, Many, Outcome, Page, Scan, Write, check};
use crate::phases::Phases;
use crate::request::{Operation, Refusal, Reply, UnknownCause};
use annulus_types::id::{GroupId, MemberId};
use annulus_types::txn::MAX_OPERATIONS;

const OP_WRITE: u8 = 1;
const OP_GET: u8 = 2;
const OP_SCAN: u8 = 3;
const OP_READ_MAP: u8 = 4;
const OP_CHANGE_MAP: u8 = 5;
const OP_READ_PLAN: u8 = 6;
const OP_READ_HISTORY: u8 = 7;
const OP_FENCED_WRITE: u8 = 8;
const OP_LOCK: u8 = 9;
const OP_READ_LOCK: u8 = 10;
const OP_LIST_LOCKS: u8 = 11;
const OP_TXN: u8 = 12;
const OP_GET_MANY: u8 = 13;
const OP_READ_TXN: u8 = 14;
const OP_LIST_TXNS: u8 = 15;
const OP_SCAN_WITH_TXNS: u8 = 16;
const OP_READ_POLICY: u8 = 17;
const OP_REPLACE_POLICY: u8 = 18;
const OP_WATCH: u8 = 19;
const OP_MOMENT: u8 = 20;
const OP_RESTORE: u8 = 21;
const OP_READ_RESTORE: u8 = 22;
const OP_READ_CHECK: u8 = 23;
const OP_START_CHECK: u8 = 24;
const OP_SCAN_MANY: u8 = 25;
const OP_KEYSPACE: u8 = 26;
const OP_USAGE: u8 = 27;
const REPLY_WRITE: u8 = 1;
const REPLY_GET: u8 = 2;
const REPLY_SCAN: u8 = 3;
const REPLY_MAP: u8 = 4;
const REPLY_REFUSED: u8 = 5;
const REPLY_UNKNOWN: u8 = 6;
const REPLY_CHANGED: u8 = 7;
const REPLY_PLAN: u8 = 8;
const REPLY_HISTORY: u8 = 9;
const REPLY_PAST_MAP: u8 = 10;
const REPLY_LOCK: u8 = 11;
const REPLY_LOCK_VIEW: u8 = 12;
const REPLY_LOCKS: u8 = 13;
const REPLY_TXN: u8 = 14;
const REPLY_MANY: u8 = 15;
const REPLY_KNOWN_TXN: u8 = 16;
const REPLY_TXNS: u8 = 17;
const REPLY_UNKNOWN_CAUSE: u8 = 18;
const REPLY_TIMED_WRITE: u8 = 19;
const REPLY_TIMED_GET: u8 = 20;
const REPLY_TIMED_SCAN: u8 = 21;
const REPLY_SCAN_WITH_TXNS: u8 = 22;
const REPLY_POLICY: u8 = 23;
const REPLY_POLICY_REPLACED: u8 = 24;
const REPLY_WATCH: u8 = 25;
const REPLY_LOCKS_WITH_INDEX: u8 = 26;
const REPLY_MOMENT: u8 = 27;
const REPLY_RESTORE: u8 = 28;
const REPLY_CHECK: u8 = 29;
const REPLY_SCAN_MANY: u8 = 30;
const REPLY_KEYSPACE: u8 = 31;
const REPLY_USAGE: u8 = 32;
const REPLY_SLOW: u8 = 33;

fn write_scan_kind(writer: &mut Writer, scan: &Scan) {
    match &scan.txns {
        None => writer.u8(OP_SCAN),
        Some(query) => {
            writer.u8(OP_SCAN_WITH_TXNS);
            write_txn_query(writer, query);
        }
    }
}

pub(crate) fn write_operation(writer: &mut Writer, operation: &Operation) {
    match operation {
        Operation::Write(write) => write_key_write(writer, write),
        Operation::Lock(command) => {
            writer.u8(OP_LOCK);
            lock::write_command(writer, command);
        }
        Operation::ReadLock { name, consistency } => {
            writer.u8(OP_READ_LOCK);
            lock::write_name(writer, name);
            write_consistency(writer, *consistency);
        }
        Operation::Txn(command) => {
            writer.u8(OP_TXN);
            txn::write_command(writer, command);
        }
        Operation::GetMany { keys, consistency } => {
            writer.u8(OP_GET_MANY);
            writer.list(keys, |writer, key| writer.bytes(key.bytes()));
            write_consistency(writer, *consistency);
        }
        Operation::ReadTxn { name, consistency } => {
            writer.u8(OP_READ_TXN);
            txn::write_name(writer, name);
            write_consistency(writer, *consistency);
        }
        Operation::ListTxns { consistency } => {
            writer.u8(OP_LIST_TXNS);
            write_consistency(writer, *consistency);
        }
        Operation::ListLocks { scan, consistency } => {
            writer.u8(OP_LIST_LOCKS);
            write_scan(writer, scan);
            write_consistency(writer, *consistency);
        }
        Operation::Get { key, consistency } => {
            writer.u8(OP_GET);
            writer.bytes(key.bytes());
            write_consistency(writer, *consistency);
        }
        Operation::Scan { scan, consistency } => {
            write_scan_kind(writer, scan);
            write_scan(writer, scan);
            write_consistency(writer, *consistency);
        }
        Operation::ScanMany { partitions, scan, consistency } => write_many(writer, partitions, scan, *consistency),
        Operation::Keyspace(request) => {
            writer.u8(OP_KEYSPACE);
            keyspace::write_request(writer, request);
        }
        Operation::Usage(request) => {
            writer.u8(OP_USAGE);
            usage::write_request(writer, request);
        }
        Operation::Watch(request) => {
            writer.u8(OP_WATCH);
            changes::write_request(writer, request);
        }
        Operation::ReadMap { .. }
        | Operation::ChangeMap(_)
        | Operation::ReadPlan
        | Operation::ReadHistory { .. }
        | Operation::ReadPolicy { .. }
        | Operation::ReplacePolicy(_) => write_map_operation(writer, operation),
        Operation::Check(check::Request::Read) => writer.u8(OP_READ_CHECK),
        Operation::Check(check::Request::Start) => writer.u8(OP_START_CHECK),
        Operation::Moment(_) | Operation::Restore(_) | Operation::ReadRestore => write_of_backup(writer, operation),
    }
}

fn write_key_write(writer: &mut Writer, write: &Write) {
    match &write.fence {
        None => {
            writer.u8(OP_WRITE);
            write_write(writer, write);
        }
        Some(fence) => {
            writer.u8(OP_FENCED_WRITE);
            write_fenced(writer, write, fence);
        }
    }
}

fn write_many(writer: &mut Writer, partitions: &[PartitionId], scan: &Scan, consistency: Consistency) {
    writer.u8(OP_SCAN_MANY);
    write_scan_many(writer, partitions, scan);
    write_consistency(writer, consistency);
}

fn write_of_backup(writer: &mut Writer, operation: &Operation) {
    match operation {
        Operation::Moment(request) => {
            writer.u8(OP_MOMENT);
            moment::write_request(writer, request);
        }
        Operation::Restore(command) => {
            writer.u8(OP_RESTORE);
            restore::write_command(writer, command);
        }
        Operation::ReadRestore => writer.u8(OP_READ_RESTORE),
        _ => unreachable!("the operation is not for backups"),
    }
}

fn write_map_operation(writer: &mut Writer, operation: &Operation) {
    match operation {
        Operation::ReadMap { consistency } => {
            writer.u8(OP_READ_MAP);
            write_consistency(writer, *consistency);
        }
        Operation::ChangeMap(intent) => {
            writer.u8(OP_CHANGE_MAP);
            write_intent(writer, intent);
        }
        Operation::ReadPlan => writer.u8(OP_READ_PLAN),
        Operation::ReadHistory { epoch } => {
            writer.u8(OP_READ_HISTORY);
            writer.option(*epoch, Writer::u64);
        }
        Operation::ReadPolicy { known } => {
            writer.u8(OP_READ_POLICY);
            writer.u64(known.version);
            writer.u32(known.checksum);
        }
        Operation::ReplacePolicy(replace) => {
            writer.u8(OP_REPLACE_POLICY);
            replace.old_write(writer);
        }
        _ => unreachable!("the operation is not for the map group"),
    }
}

pub(crate) fn read_operation(reader: &mut Reader) -> Result<Operation> {
    Ok(match reader.u8()? {
        OP_WRITE => Operation::Write(read_write(reader)?),
        OP_FENCED_WRITE => Operation::Write(read_fenced(reader)?),
        OP_LOCK => Operation::Lock(lock::read_command(reader)?),
        OP_READ_LOCK => Operation::ReadLock { name: lock::read_name(reader)?, consistency: read_consistency(reader)? },
        OP_LIST_LOCKS => Operation::ListLocks { scan: read_scan(reader)?, consistency: read_consistency(reader)? },
        OP_TXN => Operation::Txn(txn::read_command(reader)?),
        OP_GET_MANY => {
            let keys = reader.list(read_key)?;
            if keys.len() > MAX_OPERATIONS {
                return Err(reader.out_of_range());
            }
            Operation::GetMany { keys, consistency: read_consistency(reader)? }
        }
        OP_READ_TXN => Operation::ReadTxn { name: txn::read_name(reader)?, consistency: read_consistency(reader)? },
        OP_LIST_TXNS => Operation::ListTxns { consistency: read_consistency(reader)? },
        OP_GET => Operation::Get { key: read_key(reader)?, consistency: read_consistency(reader)? },
        OP_SCAN => Operation::Scan { scan: read_scan(reader)?, consistency: read_consistency(reader)? },
        OP_SCAN_WITH_TXNS => {
            let txns = Some(read_txn_query(reader)?);
            let scan = Scan { txns, ..read_scan(reader)? };
            Operation::Scan { scan, consistency: read_consistency(reader)? }
        }
        OP_READ_MAP => Operation::ReadMap { consistency: read_consistency(reader)? },
        OP_CHANGE_MAP => Operation::ChangeMap(read_intent(reader)?),
        OP_READ_POLICY => {
            Operation::ReadPolicy { known: policy::Stamp { version: reader.u64()?, checksum: reader.u32()? } }
        }
        OP_REPLACE_POLICY => Operation::ReplacePolicy(policy::Replace::old_read(reader)?),
        OP_KEYSPACE => Operation::Keyspace(keyspace::read_request(reader)?),
        OP_USAGE => Operation::Usage(usage::read_request(reader)?),
        OP_READ_PLAN => Operation::ReadPlan,
        OP_MOMENT => Operation::Moment(moment::read_request(reader)?),
        OP_RESTORE => Operation::Restore(restore::read_command(reader)?),
        OP_READ_RESTORE => Operation::ReadRestore,
        OP_SCAN_MANY => {
            let (partitions, scan) = read_scan_many(reader)?;
            Operation::ScanMany { partitions, scan, consistency: read_consistency(reader)? }
        }
        OP_READ_CHECK => Operation::Check(check::Request::Read),
        OP_START_CHECK => Operation::Check(check::Request::Start),
        OP_WATCH => Operation::Watch(changes::read_request(reader)?),
        OP_READ_HISTORY => Operation::ReadHistory { epoch: reader.option(Reader::u64)? },
        id => return Err(reader.unknown(id)),
    })
}

pub(crate) fn write_reply(writer: &mut Writer, reply: &Reply) {
    match reply {
        Reply::Write(_) | Reply::Get(_) | Reply::Scan(_) | Reply::Many(_) => write_key_reply(writer, reply),
        Reply::Lock(outcome) => {
            writer.u8(REPLY_LOCK);
            lock::write_outcome(writer, outcome);
        }
        Reply::Txn(outcome) => {
            writer.u8(REPLY_TXN);
            txn::write_outcome(writer, outcome);
        }
        Reply::KnownTxn(known) => {
            writer.u8(REPLY_KNOWN_TXN);
            writer.list(known, txn::write_known);
        }
        Reply::Txns(views) => {
            writer.u8(REPLY_TXNS);
            writer.list(views, txn::write_view);
        }
        Reply::LockView(view) => {
            writer.u8(REPLY_LOCK_VIEW);
            writer.option(view.as_ref(), lock::write_view);
        }
        Reply::Locks { locks, more, index } => {
            writer.u8(if index.is_some() { REPLY_LOCKS_WITH_INDEX } else { REPLY_LOCKS });
            writer.list(locks, lock::write_view);
            writer.bool(*more);
            index.iter().for_each(|index| writer.u64(*index));
        }
        Reply::Moment(response) => {
            writer.u8(REPLY_MOMENT);
            moment::write_response(writer, response);
        }
        Reply::Restore(status) => {
            writer.u8(REPLY_RESTORE);
            restore::write_status(writer, status);
        }
        Reply::ScanMany(merged) => {
            writer.u8(REPLY_SCAN_MANY);
            write_merged_page(writer, merged);
        }
        Reply::Check(status) => {
            writer.u8(REPLY_CHECK);
            check::codec::old::write_status(writer, status);
        }
        Reply::Keyspace(response) => {
            writer.u8(REPLY_KEYSPACE);
            keyspace::write_response(writer, response);
        }
        Reply::Usage(response) => write_usage(writer, response),
        Reply::Slow(phases, reply) => write_slow(writer, *phases, reply),
        Reply::Watch(response) => {
            writer.u8(REPLY_WATCH);
            changes::write_response(writer, response);
        }
        Reply::Map(_)
        | Reply::Changed(_)
        | Reply::Plan(_)
        | Reply::History(_)
        | Reply::PastMap(_)
        | Reply::Policy(_)
        | Reply::PolicyReplaced(_) => write_map_reply(writer, reply),
        Reply::Refused(refusal) => {
            writer.u8(REPLY_REFUSED);
            write_refusal(writer, *refusal);
        }
        Reply::OutcomeUnknown(cause) => write_unknown(writer, *cause),
    }
}

fn write_usage(writer: &mut Writer, response: &crate::partition::usage::Response) {
    writer.u8(REPLY_USAGE);
    usage::write_response(writer, response);
}

fn write_slow(writer: &mut Writer, Phases { holds_us, disk_us, consensus_us }: Phases, reply: &Reply) {
    writer.u8(REPLY_SLOW);
    [holds_us, disk_us, consensus_us].into_iter().for_each(|time_us| writer.u32(time_us));
    write_reply(writer, reply);
}

fn write_unknown(writer: &mut Writer, cause: UnknownCause) {
    if cause == UnknownCause::Unreported {
        return writer.u8(REPLY_UNKNOWN);
    }
    writer.u8(REPLY_UNKNOWN_CAUSE);
    write_cause(writer, cause);
}

fn write_key_reply(writer: &mut Writer, reply: &Reply) {
    match reply {
        Reply::Write(outcome @ Outcome::Written { ttl_ms: Some(ttl_ms), .. }) => {
            writer.u8(REPLY_TIMED_WRITE);
            write_outcome(writer, *outcome);
            writer.u64(*ttl_ms);
        }
        Reply::Write(outcome) => {
            writer.u8(REPLY_WRITE);
            write_outcome(writer, *outcome);
        }
        Reply::Many(Many { items, deletions }) => {
            writer.u8(REPLY_MANY);
            writer.list(items, |writer, item| writer.option(item.as_ref(), write_item));
            writer.u64(*deletions);
        }
        Reply::Get(Some(item)) if item.ttl_ms.is_some() => {
            writer.u8(REPLY_TIMED_GET);
            write_timed_item(writer, item);
        }
        Reply::Get(item) => {
            writer.u8(REPLY_GET);
            writer.option(item.as_ref(), write_item);
        }
        Reply::Scan(page @ Page { txns: Some(txns), .. }) => {
            writer.u8(REPLY_SCAN_WITH_TXNS);
            write_page(writer, page, write_timed_item);
            write_txn_report(writer, txns);
        }
        Reply::Scan(page) if page.has_ttls() => {
            writer.u8(REPLY_TIMED_SCAN);
            write_page(writer, page, write_timed_item);
        }
        Reply::Scan(page) => {
            writer.u8(REPLY_SCAN);
            write_page(writer, page, write_item);
        }
        _ => unreachable!("the reply is not about keys"),
    }
}

fn write_map_reply(writer: &mut Writer, reply: &Reply) {
    match reply {
        Reply::Map(map) => {
            writer.u8(REPLY_MAP);
            writer.bytes(map);
        }
        Reply::Changed(changed) => {
            writer.u8(REPLY_CHANGED);
            write_changed(writer, changed);
        }
        Reply::Plan(plan) => {
            writer.u8(REPLY_PLAN);
            write_plan(writer, plan);
        }
        Reply::History(events) => {
            writer.u8(REPLY_HISTORY);
            writer.list(events, write_event);
        }
        Reply::Policy(record) => {
            writer.u8(REPLY_POLICY);
            writer.option(record.as_ref(), |writer, record| record.old_write(writer));
        }
        Reply::PolicyReplaced(outcome) => {
            writer.u8(REPLY_POLICY_REPLACED);
            outcome.old_write(writer);
        }
        Reply::PastMap(map) => {
            writer.u8(REPLY_PAST_MAP);
            writer.option(map.as_ref(), |writer, map| writer.bytes(map));
        }
        _ => unreachable!("the reply is not from the map group"),
    }
}

pub(crate) fn read_reply(reader: &mut Reader) -> Result<Reply> {
    let kind = reader.u8()?;
    if kind != REPLY_SLOW {
        return read_plain_reply(reader, kind);
    }
    let phases = Phases { holds_us: reader.u32()?, disk_us: reader.u32()?, consensus_us: reader.u32()? };
    let kind = reader.any_u8()?;
    Ok(Reply::Slow(phases, Box::new(read_plain_reply(reader, kind)?)))
}

fn read_plain_reply(reader: &mut Reader, kind: u8) -> Result<Reply> {
    Ok(match kind {
        REPLY_USAGE => Reply::Usage(usage::read_response(reader)?),
        REPLY_WRITE => Reply::Write(read_outcome(reader)?),
        REPLY_LOCK => Reply::Lock(lock::read_outcome(reader)?),
        REPLY_LOCK_VIEW => Reply::LockView(reader.option(lock::read_view)?),
        id @ (REPLY_LOCKS | REPLY_LOCKS_WITH_INDEX) => Reply::Locks {
            locks: reader.list(lock::read_view)?,
            more: reader.bool()?,
            index: (id == REPLY_LOCKS_WITH_INDEX).then(|| reader.u64()).transpose()?,
        },
        REPLY_WATCH => Reply::Watch(changes::read_response(reader)?),
        REPLY_KEYSPACE => Reply::Keyspace(keyspace::read_response(reader)?),
        REPLY_MOMENT => Reply::Moment(moment::read_response(reader)?),
        REPLY_RESTORE => Reply::Restore(restore::read_status(reader)?),
        REPLY_SCAN_MANY => Reply::ScanMany(read_merged_page(reader)?),
        REPLY_CHECK => Reply::Check(check::codec::old::read_status(reader)?),
        REPLY_TXN => Reply::Txn(txn::read_outcome(reader)?),
        REPLY_MANY => {
            Reply::Many(Many { items: reader.list(|reader| reader.option(read_item))?, deletions: reader.u64()? })
        }
        REPLY_KNOWN_TXN => Reply::KnownTxn(reader.list(txn::read_known)?),
        REPLY_TXNS => Reply::Txns(reader.list(txn::read_view)?),
        REPLY_GET => Reply::Get(reader.option(read_item)?),
        REPLY_SCAN => Reply::Scan(read_page(reader, read_item)?),
        REPLY_TIMED_WRITE => Reply::Write(read_timed_outcome(reader)?),
        REPLY_TIMED_GET => Reply::Get(Some(read_timed_item(reader)?)),
        REPLY_TIMED_SCAN => Reply::Scan(read_page(reader, read_timed_item)?),
        REPLY_SCAN_WITH_TXNS => {
            let page = read_page(reader, read_timed_item)?;
            Reply::Scan(Page { txns: Some(read_txn_report(reader)?), ..page })
        }
        REPLY_MAP => Reply::Map(reader.bytes()?),
        REPLY_REFUSED => Reply::Refused(read_refusal(reader)?),
        REPLY_UNKNOWN => Reply::OutcomeUnknown(UnknownCause::Unreported),
        REPLY_UNKNOWN_CAUSE => Reply::OutcomeUnknown(read_cause(reader)?),
        REPLY_CHANGED => Reply::Changed(read_changed(reader)?),
        REPLY_POLICY => Reply::Policy(reader.option(policy::Record::old_read)?),
        REPLY_POLICY_REPLACED => Reply::PolicyReplaced(policy::Outcome::old_read(reader)?),
        REPLY_PLAN => Reply::Plan(read_plan(reader)?),
        REPLY_HISTORY => Reply::History(reader.list(read_event)?),
        REPLY_PAST_MAP => Reply::PastMap(reader.option(Reader::bytes)?),
        id => return Err(reader.unknown(id)),
    })
}

fn read_timed_outcome(reader: &mut Reader) -> Result<Outcome> {
    match read_outcome(reader)? {
        Outcome::Written { version, created, .. } => {
            Ok(Outcome::Written { version, created, ttl_ms: Some(reader.u64()?) })
        }
        _ => Err(reader.out_of_range()),
    }
}

fn write_cause(writer: &mut Writer, cause: UnknownCause) {
    writer.u8(match cause {
        UnknownCause::Unreported => 0,
        UnknownCause::LeaderLost => 1,
        UnknownCause::DeadlineExceeded => 2,
        UnknownCause::SnapshotInstalled => 3,
        UnknownCause::ReplicaMoved => 4,
        UnknownCause::ConnectionLost => 5,
        UnknownCause::NoReply => 6,
    });
}

fn read_cause(reader: &mut Reader) -> Result<UnknownCause> {
    Ok(match reader.u8()? {
        1 => UnknownCause::LeaderLost,
        2 => UnknownCause::DeadlineExceeded,
        3 => UnknownCause::SnapshotInstalled,
        4 => UnknownCause::ReplicaMoved,
        5 => UnknownCause::ConnectionLost,
        6 => UnknownCause::NoReply,
        id => return Err(reader.unknown(id)),
    })
}

fn write_refusal(writer: &mut Writer, refusal: Refusal) {
    match refusal {
        Refusal::NotLeader { leader } => {
            writer.u8(1);
            writer.option(leader, |writer, leader| writer.u64(leader.get()));
        }
        Refusal::NoReplica => writer.u8(2),
        Refusal::Busy => writer.u8(3),
        Refusal::DiskFull => writer.u8(4),
        Refusal::TimedOut => writer.u8(5),
        Refusal::Restoring => writer.u8(6),
    }
}

fn read_refusal(reader: &mut Reader) -> Result<Refusal> {
    Ok(match reader.u8()? {
        1 => Refusal::NotLeader { leader: reader.option(read_member)? },
        2 => Refusal::NoReplica,
        3 => Refusal::Busy,
        4 => Refusal::DiskFull,
        5 => Refusal::TimedOut,
        6 => Refusal::Restoring,
        id => return Err(reader.unknown(id)),
    })
}

fn write_intent(writer: &mut Writer, intent: &Intent) {
    writer.u64(intent.fence);
    writer.option(intent.epoch, Writer::u64);
    let mut one = |id: u8, member: MemberId| {
        writer.u8(id);
        writer.u64(member.get());
    };
    match &intent.command {
        Command::Members(members) => {
            writer.u8(1);
            writer.list(members, |writer, member| {
                writer.u64(member.id.get());
                for text in
                    [&member.name, &member.zone, &member.client_address, &member.peer_address, &member.admin_address]
                {
                    writer.bytes(text.as_bytes());
                }
                writer.u32(member.weight);
            });
        }
        Command::Drain(member) => one(2, *member),
        Command::Undrain(member) => one(3, *member),
        Command::Remove(member) => one(4, *member),
        Command::ReplicationFactor(factor) => {
            writer.u8(5);
            write_factor(writer, *factor);
        }
    }
}

fn read_intent(reader: &mut Reader) -> Result<Intent> {
    let (fence, epoch) = (reader.u64()?, reader.option(Reader::u64)?);
    let command = match reader.u8()? {
        1 => Command::Members(reader.list(|reader| {
            Ok(Desired {
                id: read_member(reader)?,
                name: reader.text()?,
                zone: reader.text()?,
                client_address: reader.text()?,
                peer_address: reader.text()?,
                admin_address: reader.text()?,
                weight: reader.u32()?,
            })
        })?),
        2 => Command::Drain(read_member(reader)?),
        3 => Command::Undrain(read_member(reader)?),
        4 => Command::Remove(read_member(reader)?),
        5 => Command::ReplicationFactor(read_factor(reader)?),
        id => return Err(reader.unknown(id)),
    };
    Ok(Intent { fence, epoch, command })
}

fn write_changed(writer: &mut Writer, changed: &std::result::Result<Changed, map::Refusal>) {
    use map::Refusal;
    let groups = |writer: &mut Writer, groups: &[GroupId], count: usize| {
        writer.list(groups, |writer, group| writer.u32(group.0));
        writer.u64(count as u64);
    };
    let two = |writer: &mut Writer, id: u8, numbers: [u64; 2]| {
        writer.u8(id);
        numbers.into_iter().for_each(|number| writer.u64(number));
    };
    match changed {
        Ok(Changed { epoch, joined, leaving, updated }) => {
            writer.u8(0);
            writer.u64(*epoch);
            for ids in [joined, leaving, updated] {
                writer.list(ids, |writer, id| writer.u64(id.get()));
            }
        }
        Err(Refusal::StaleFence { given, highest }) => two(writer, 1, [*given, *highest]),
        Err(Refusal::MapChanged { given, current }) => two(writer, 2, [*given, *current]),
        Err(Refusal::ChangeInProgress) => writer.u8(3),
        Err(Refusal::UnknownMember(member)) => {
            writer.u8(4);
            writer.u64(member.get());
        }
        Err(Refusal::TooFewMembers { left, factor }) => two(writer, 5, [*left as u64, *factor as u64]),
        Err(Refusal::HoldsReplicas { member, groups: held, count }) => {
            writer.u8(6);
            writer.u64(member.get());
            groups(writer, held, *count);
        }
        Err(Refusal::QuorumAtRisk { groups: at_risk, count }) => {
            writer.u8(7);
            groups(writer, at_risk, *count);
        }
        Err(Refusal::Invalid(reason)) => {
            writer.u8(8);
            writer.bytes(reason.as_bytes());
        }
    }
}

fn read_changed(reader: &mut Reader) -> Result<std::result::Result<Changed, map::Refusal>> {
    use map::Refusal;
    let number = |reader: &mut Reader| usize::try_from(reader.u64()?).map_err(|_| reader.out_of_range());
    let groups = |reader: &mut Reader| {
        let groups = reader.list(|reader| Ok(GroupId(reader.u32()?)))?;
        let count = number(reader)?;
        if count < groups.len() { Err(reader.out_of_range()) } else { Ok((groups, count)) }
    };
    Ok(Err(match reader.u8()? {
        0 => {
            return Ok(Ok(Changed {
                epoch: reader.u64()?,
                joined: reader.list(read_member)?,
                leaving: reader.list(read_member)?,
                updated: reader.list(read_member)?,
            }));
        }
        1 => Refusal::StaleFence { given: reader.u64()?, highest: reader.u64()? },
        2 => Refusal::MapChanged { given: reader.u64()?, current: reader.u64()? },
        3 => Refusal::ChangeInProgress,
        4 => Refusal::UnknownMember(read_member(reader)?),
        5 => Refusal::TooFewMembers { left: number(reader)?, factor: number(reader)? },
        6 => {
            let member = read_member(reader)?;
            let (groups, count) = groups(reader)?;
            Refusal::HoldsReplicas { member, groups, count }
        }
        7 => {
            let (groups, count) = groups(reader)?;
            Refusal::QuorumAtRisk { groups, count }
        }
        8 => Refusal::Invalid(reader.text()?),
        id => return Err(reader.unknown(id)),
    }))
}
