//! Encoding of requests and replies.

use annulus_types::id::{GroupId, MemberId, PartitionId};
use annulus_types::key::{Consistency, Key};
use annulus_types::member::MAX_PARTITIONS;
use annulus_types::txn::MAX_OPERATIONS;
use bytes::Bytes;

use crate::codec::{Except, Omitted, Present, encodings};
use crate::map::change::{Changed, Factor};
use crate::map::command::{Command, Desired, Intent};
use crate::map::history::Event;
use crate::map::plan::Plan;
use crate::map::policy;
use crate::partition::codec::{PageWith, ScanWith, TimedItem, TimedOutcome, WriteWith};
use crate::partition::{
    Fence, Item, Many, MergedPage, Outcome, TxnQuery, TxnReport, check, keyspace, lock, moment, restore, standby, txn,
    usage,
};
use crate::phases::Phases;
use crate::request::{Operation, Refusal, Reply, UnknownCause};
use crate::{changes, map};

encodings! {
    enum Operation {
        1 => Write(write: WriteWith<Omitted>) if write.fence.is_none(),
        2 => Get { key: Key, consistency: Consistency },
        3 => Scan { scan: ScanWith<Omitted>, consistency: Consistency } if scan.txns.is_none(),
        4 => ReadMap { consistency: Consistency },
        5 => ChangeMap(intent: Intent),
        6 => ReadPlan,
        7 => ReadHistory { epoch: Option<u64> },
        8 => Write(write: WriteWith<Present<Fence>>),
        9 => Lock(command: lock::Command),
        10 => ReadLock { name: lock::Name, consistency: Consistency },
        11 => ListLocks { scan: ScanWith<Omitted>, consistency: Consistency },
        12 => Txn(command: txn::Command),
        13 => GetMany { keys: Vec<Key> where keys.len() <= MAX_OPERATIONS, consistency: Consistency },
        14 => ReadTxn { name: txn::Name, consistency: Consistency },
        15 => ListTxns { consistency: Consistency },
        // From format level 3:
        16 => Scan { scan: ScanWith<Present<TxnQuery>>, consistency: Consistency },
        // From format level 5:
        17 => ReadPolicy { known: policy::Stamp },
        18 => ReplacePolicy(replace: policy::Replace),
        // From format level 6:
        19 => Watch(request: changes::Request),
        // From format level 7:
        20 => Moment(request: moment::Request),
        21 => Restore(command: restore::Command),
        22 => ReadRestore,
        // From format level 8:
        23 => [Operation::Check(check::Request::Read)],
        24 => [Operation::Check(check::Request::Start)],
        // From format level 9:
        25 => ScanMany { partitions: Vec<ValidPartition>, scan: ScanWith<Option<TxnQuery>>, consistency: Consistency },
        // From format level 12:
        26 => Keyspace(request: keyspace::Request),
        // From format level 15:
        27 => Usage(request: usage::Request),
        // From format level 16:
        28 => Standby(request: standby::Request),
    }
    check ValidPartition for PartitionId { |partition| partition.0 < MAX_PARTITIONS }

    enum Reply {
        1 => Write(outcome: Outcome) if !matches!(outcome, Outcome::Written { ttl_ms: Some(_), .. }),
        2 => Get(item: Option<Item>) if !matches!(item, Some(Item { ttl_ms: Some(_), .. })),
        3 => Scan(page: PageWith<Item, Omitted>) if page.txns.is_none() && !page.has_ttls(),
        4 => Map(map: Bytes),
        5 => Refused(refusal: Refusal),
        6 => [Reply::OutcomeUnknown(UnknownCause::Unreported)],
        7 => Changed(result: Result<Changed, map::Refusal>),
        8 => Plan(plan: Plan),
        9 => History(events: Vec<Event>),
        10 => PastMap(map: Option<Bytes>),
        11 => Lock(outcome: lock::Outcome),
        12 => LockView(view: Option<lock::View>),
        13 => Locks { locks: Vec<lock::View>, more: bool, index: Omitted } if index.is_none(),
        14 => Txn(outcome: txn::Outcome),
        15 => Many(many: Many),
        16 => KnownTxn(attempts: Vec<txn::Known>),
        17 => Txns(views: Vec<txn::View>),
        // From format level 1:
        18 => OutcomeUnknown(cause: Except<UnknownCause, 0>),
        // From format level 2, with the remaining time of keys:
        19 => Write(outcome: TimedOutcome),
        20 => Get(item: Present<TimedItem>),
        21 => Scan(page: PageWith<TimedItem, Omitted>) if page.txns.is_none(),
        // From format level 3:
        22 => Scan(page: PageWith<TimedItem, Present<TxnReport>>),
        // From format level 5:
        23 => Policy(record: Option<policy::Record>),
        24 => PolicyReplaced(outcome: policy::Outcome),
        // From format level 6:
        25 => Watch(response: changes::Response),
        26 => Locks { locks: Vec<lock::View>, more: bool, index: Present<u64> },
        // From format level 7:
        27 => Moment(response: moment::Response),
        28 => Restore(status: restore::Status),
        // From format level 8:
        29 => Check(status: check::Status),
        // From format level 9:
        30 => ScanMany(page: MergedPage),
        // From format level 12:
        31 => Keyspace(response: keyspace::Response),
        // From format level 15:
        32 => Usage(response: usage::Response),
        33 => Slow(phases: Phases, reply: Box<Except<Reply, 33>>),
        // From format level 16:
        34 => Standby(response: standby::Response),
    }
    struct Phases { holds_us: u32, disk_us: u32, consensus_us: u32 }
    enum UnknownCause {
        0 => Unreported,
        1 => LeaderLost,
        2 => DeadlineExceeded,
        3 => SnapshotInstalled,
        4 => ReplicaMoved,
        5 => ConnectionLost,
        6 => NoReply,
    }
    enum Refusal {
        1 => NotLeader { leader: Option<MemberId> },
        2 => NoReplica,
        3 => Busy,
        4 => DiskFull,
        5 => TimedOut,
        6 => Restoring,
        7 => NotPrimary(reason: standby::Reason),
    }

    struct Intent { fence: u64, epoch: Option<u64>, command: Command }
    enum Command {
        1 => Members(members: Vec<Desired>),
        2 => Drain(member: MemberId),
        3 => Undrain(member: MemberId),
        4 => Remove(member: MemberId),
        5 => ReplicationFactor(factor: Factor),
    }
    struct Desired {
        id: MemberId, name: String, zone: String, client_address: String, peer_address: String, admin_address: String,
        weight: u32,
    }
    enum Result<Changed, map::Refusal> {
        0 => Ok(changed: Changed),
        1 => [Err(map::Refusal::StaleFence { given, highest })] { given: u64, highest: u64 },
        2 => [Err(map::Refusal::MapChanged { given, current })] { given: u64, current: u64 },
        3 => [Err(map::Refusal::ChangeInProgress)],
        4 => [Err(map::Refusal::UnknownMember(member))] { member: MemberId },
        5 => [Err(map::Refusal::TooFewMembers { left, factor })] { left: usize, factor: usize },
        6 => [Err(map::Refusal::HoldsReplicas { member, groups, count })] {
            member: MemberId, groups: Vec<GroupId>, count: usize where count >= groups.len(),
        },
        7 => [Err(map::Refusal::QuorumAtRisk { groups, count })] {
            groups: Vec<GroupId>, count: usize where count >= groups.len(),
        },
        8 => [Err(map::Refusal::Invalid(reason))] { reason: String },
    }
    struct Changed { epoch: u64, joined: Vec<MemberId>, leaving: Vec<MemberId>, updated: Vec<MemberId> }
}
