//! Proptest strategies for every type that has a byte encoding.
//!
//! Large strategies are boxed. Without optimisation, they would overflow the stack of a test.

pub mod backups;
mod checks;
pub mod keyspaces;
mod txns;
mod watches;

use annulus_core::frame::Ticket;
use annulus_core::frame::{Advertised, Forward, Hello, Item as FrameItem};
use annulus_core::id::{ClusterId, GroupId, MemberId, PartitionId};
use annulus_core::lane::{
    Changed, GroupWrite, Installed, LogPosition, Operation, Refusal, Reply, Staged, UnknownCause,
};
use annulus_core::map::MAX_REPLICATION_FACTOR;
use annulus_core::map::change::{Change as MapChange, Entry as MapEntry};
use annulus_core::map::history::Event;
use annulus_core::map::level::SUPPORTED;
use annulus_core::map::plan::{Gate, GateKind, MemberStatus, Plan, Planned, Step as PlanStep};
use annulus_core::map::policy;
use annulus_core::map::report::{Disk, Usage};
use annulus_core::map::{
    self, Assignment, Command as MapCommand, Desired, GroupReport, Intent, Map, Member, MemberState, Move, Reason,
    Report,
};
use annulus_core::message::{Body, Chunk, PeerMessage, Stream};
use annulus_core::partition::{
    Change, Command, Condition, Consistency, EndedKey, Entry, Fence, Item, Key, MAX_SCAN_KEYS, MAX_TTL_MS, Many,
    MergedPage, Outcome, Page, PreparedKey, Rules, Scan, TxnQuery, TxnReport, Write, lock,
};
use annulus_core::replica::{Configuration, Configure, GroupRecord, Step, Tombstone};
use annulus_core::request::Client;
use bytes::Bytes;
use proptest::collection::vec;
use proptest::option;
use proptest::prelude::*;
use raft::eraftpb::{ConfState, Entry as LogEntry, HardState, Message, MessageType};

pub use self::txns::{txn_command, txn_name};
use self::txns::{txn_known, txn_outcome, txn_view};

pub fn bytes(most: usize) -> impl Strategy<Value = Bytes> + Clone {
    vec(any::<u8>(), 0..=most).prop_map(Bytes::from)
}

pub fn key() -> impl Strategy<Value = Key> + Clone {
    vec(any::<u8>(), 1..20).prop_map(|bytes| Key::new(bytes.into()).expect("1 to 4096 bytes"))
}

pub fn member() -> impl Strategy<Value = MemberId> + Clone {
    (1u64..).prop_map(|number| MemberId::new(number).expect("not 0"))
}

pub fn write() -> BoxedStrategy<Write> {
    let condition = prop_oneof![
        Just(Condition::Always),
        Just(Condition::Exists),
        Just(Condition::Absent),
        any::<u64>().prop_map(Condition::Version)
    ];
    let put = (bytes(40), option::of(1..=MAX_TTL_MS)).prop_map(|(value, ttl_ms)| Change::Put { value, ttl_ms });
    let update = bytes(40).prop_map(|value| Change::Update { value });
    let touch = option::of(1..=MAX_TTL_MS).prop_map(|ttl_ms| Change::Touch { ttl_ms });
    let change = prop_oneof![put, update, touch, Just(Change::Delete)];
    let name = vec(any::<u8>(), 1..=255).prop_map(Bytes::from);
    let fence = option::of((lock_name(), any::<(u64, bool)>()).prop_map(|(lock, (token, is_held))| Fence {
        lock,
        token,
        is_held,
    }));
    (key(), condition, change, option::of((name, any::<u64>())), fence)
        .prop_map(|(key, condition, change, name, fence)| {
            let (idempotency_key, age_ms) = name.map_or((None, 0), |(name, age_ms)| (Some(name), age_ms));
            Write { key, condition, change, idempotency_key, age_ms, fence }
        })
        .boxed()
}

pub fn lock_name() -> impl Strategy<Value = lock::Name> + Clone {
    vec(any::<u8>(), 1..20).prop_map(|bytes| lock::Name::new(bytes.into()).expect("1 to 512 bytes"))
}

fn mode() -> impl Strategy<Value = lock::Mode> {
    prop_oneof![Just(lock::Mode::Exclusive), Just(lock::Mode::Shared)]
}

pub fn lock_command() -> BoxedStrategy<lock::Command> {
    let text = || vec(any::<u8>(), 1..=lock::MAX_OWNER_BYTES).prop_map(Bytes::from);
    let ttl_ms = || lock::MIN_TTL_MS..=lock::MAX_TTL_MS;
    let acquire =
        (lock_name(), text(), text(), bytes(lock::MAX_DESCRIPTION_BYTES), mode(), ttl_ms(), 0..=lock::MAX_WAIT_MS);
    prop_oneof![
        acquire.prop_map(|(name, owner, request, description, mode, ttl_ms, wait_ms)| {
            lock::Command::Acquire(lock::Acquire { name, owner, request, description, mode, ttl_ms, wait_ms })
        }),
        (lock_name(), any::<u64>(), ttl_ms()).prop_map(|(name, token, ttl_ms)| lock::Command::Renew {
            name,
            token,
            ttl_ms
        }),
        (lock_name(), any::<u64>()).prop_map(|(name, token)| lock::Command::Release { name, token }),
        (lock_name(), any::<[u64; 2]>()).prop_map(|(name, [token, asked])| lock::Command::Leave { name, token, asked }),
    ]
    .boxed()
}

fn holder() -> impl Strategy<Value = lock::Holder> {
    (any::<u64>(), bytes(9), bytes(9)).prop_map(|(token, owner, description)| lock::Holder {
        token,
        owner,
        description,
    })
}

fn lock_outcome() -> impl Strategy<Value = lock::Outcome> {
    prop_oneof![
        any::<[u64; 2]>().prop_map(|[token, valid_ms]| lock::Outcome::Granted { token, valid_ms }),
        any::<[u64; 2]>().prop_map(|[token, clock_ms]| lock::Outcome::Queued { token, clock_ms }),
        (holder(), any::<u32>()).prop_map(|(by, waiting)| lock::Outcome::Held { by, waiting }),
        Just(lock::Outcome::Full),
        Just(lock::Outcome::RequestConflict),
        any::<u64>().prop_map(|valid_ms| lock::Outcome::Renewed { valid_ms }),
        Just(lock::Outcome::Released),
        option::of(holder()).prop_map(|by| lock::Outcome::NotHeld { by }),
        Just(lock::Outcome::Pinned),
    ]
}

fn txn_report() -> impl Strategy<Value = TxnReport> {
    let ended = (bytes(8), any::<u64>(), any::<bool>());
    let ended = ended.prop_map(|(key, age_us, is_local)| EndedKey { key, age_us, is_local });
    let prepared = (bytes(8), any::<bool>()).prop_map(|(key, is_local)| PreparedKey { key, is_local });
    (any::<[u64; 2]>(), vec(ended, 0..4), option::of(vec(prepared, 0..4)))
        .prop_map(|([index, within_us], ended, prepared)| TxnReport { index, within_us, ended, prepared })
}

fn lock_view() -> impl Strategy<Value = lock::View> {
    let place = || {
        let parts = (any::<[u64; 4]>(), bytes(9), bytes(9), mode(), any::<bool>());
        parts.prop_map(|(numbers, owner, description, mode, is_absent)| {
            let [token, ttl_ms, since_ms, left_ms] = numbers;
            lock::PlaceView { token, owner, description, mode, ttl_ms, since_ms, left_ms, is_absent }
        })
    };
    (lock_name(), vec(place(), 0..3), vec(place(), 0..3), any::<u32>())
        .prop_map(|(name, holders, waiting, waiting_count)| lock::View { name, holders, waiting, waiting_count })
}

pub fn entry() -> BoxedStrategy<Entry> {
    let command = prop_oneof![
        4 => write().prop_map(Command::Write),
        2 => vec(write(), 0..4).prop_map(Command::Writes),
        3 => lock_command().prop_map(Command::Lock),
        4 => txn_command().prop_map(Command::Txn),
        3 => backups::command(),
        3 => (keyspaces::name(), keyspaces::command()).prop_map(|(name, command)| Command::Keyspace(name, command)),
        1 => Just(Command::Expire),
        1 => Just(Command::ExtendLeases),
        1 => configure().prop_map(Command::Configure)
    ];
    let command = (command, option::of(vec(txns::finish_step(), 0..3))).prop_map(|(command, steps)| match steps {
        Some(steps) if command.can_take_steps() => Command::WithSteps(Box::new(command), steps),
        _ => command,
    });
    let rules = prop_oneof![
        Just(Rules::First),
        Just(Rules::Second),
        Just(Rules::Third),
        Just(Rules::Fourth),
        Just(Rules::Fifth)
    ];
    (any::<u64>(), rules, command).prop_map(|(clock_ms, rules, command)| Entry { clock_ms, rules, command }).boxed()
}

fn consistency() -> impl Strategy<Value = Consistency> {
    prop_oneof![Just(Consistency::Linearizable), Just(Consistency::Quorum), Just(Consistency::Stale)]
}

fn operation() -> BoxedStrategy<Operation> {
    let scan = || {
        (bytes(8), option::of(bytes(8)), 1..=MAX_SCAN_KEYS, any::<bool>())
            .prop_map(|(prefix, after, limit, values)| Scan { prefix, after, limit, values, sizes: false, txns: None })
    };
    let query = (any::<[u64; 2]>(), any::<Option<u64>>());
    let query = query.prop_map(|([within_us, pause_us], after_index)| TxnQuery { within_us, after_index, pause_us });
    let scan_keys = (scan(), option::of(query)).prop_map(|(scan, txns)| Scan { txns, ..scan }).boxed();
    let partitions = vec((0..4096_u32).prop_map(PartitionId), 0..4);
    prop_oneof![
        (partitions, scan_keys.clone(), consistency())
            .prop_map(|(partitions, scan, consistency)| Operation::ScanMany { partitions, scan, consistency }),
        write().prop_map(Operation::Write),
        (key(), consistency()).prop_map(|(key, consistency)| Operation::Get { key, consistency }),
        (scan_keys, consistency()).prop_map(|(scan, consistency)| Operation::Scan { scan, consistency }),
        lock_command().prop_map(Operation::Lock),
        txn_command().prop_map(Operation::Txn),
        (vec(key(), 0..4), consistency()).prop_map(|(keys, consistency)| Operation::GetMany { keys, consistency }),
        (txn_name(), consistency()).prop_map(|(name, consistency)| Operation::ReadTxn { name, consistency }),
        consistency().prop_map(|consistency| Operation::ListTxns { consistency }),
        (lock_name(), consistency()).prop_map(|(name, consistency)| Operation::ReadLock { name, consistency }),
        (scan(), consistency()).prop_map(|(scan, consistency)| Operation::ListLocks { scan, consistency }),
        consistency().prop_map(|consistency| Operation::ReadMap { consistency }),
        intent().prop_map(Operation::ChangeMap),
        Just(Operation::ReadPlan),
        any::<Option<u64>>().prop_map(|epoch| Operation::ReadHistory { epoch }),
        policy_record().prop_map(|record| Operation::ReadPolicy { known: record.stamp() }),
        policy_replace().prop_map(Operation::ReplacePolicy),
        watches::request().prop_map(Operation::Watch),
        backups::operation(),
        keyspaces::request().prop_map(Operation::Keyspace),
    ]
    .boxed()
}

pub fn outcome() -> BoxedStrategy<Outcome> {
    prop_oneof![
        any::<(u64, bool, Option<u64>)>().prop_map(|(version, created, ttl_ms)| Outcome::Written {
            version,
            created,
            ttl_ms
        }),
        Just(Outcome::Deleted),
        Just(Outcome::NotFound),
        any::<Option<u64>>().prop_map(|current| Outcome::ConditionFailed { current }),
        Just(Outcome::IdempotencyConflict),
        any::<Option<u64>>().prop_map(|newest| Outcome::StaleFence { newest }),
        Just(Outcome::TooManyFences),
        Just(Outcome::Blocked),
        Just(Outcome::Forgotten),
    ]
    .boxed()
}

fn reply() -> BoxedStrategy<Reply> {
    let item = || (any::<u64>(), bytes(20)).prop_map(|(version, value)| Item { version, value, ttl_ms: None });
    let timed_item = || (item(), any::<Option<u64>>()).prop_map(|(item, ttl_ms)| Item { ttl_ms, ..item });
    let page = (vec((bytes(8), timed_item()), 0..4), any::<bool>(), option::of(txn_report()))
        .prop_map(|(items, more, txns)| Page { items, more, txns })
        .boxed();
    let refusal = prop_oneof![
        option::of(member()).prop_map(|leader| Refusal::NotLeader { leader }),
        Just(Refusal::NoReplica),
        Just(Refusal::Busy),
        Just(Refusal::DiskFull),
        Just(Refusal::TimedOut),
    ];
    prop_oneof![
        outcome().prop_map(Reply::Write),
        option::of(timed_item()).prop_map(Reply::Get),
        lock_outcome().prop_map(Reply::Lock),
        txn_outcome().prop_map(Reply::Txn),
        (vec(option::of(item()), 0..3), any::<u64>())
            .prop_map(|(items, deletions)| Reply::Many(Many { items, deletions })),
        vec(txn_known(), 0..3).prop_map(Reply::KnownTxn),
        vec(txn_view(), 0..3).prop_map(Reply::Txns),
        option::of(lock_view()).prop_map(Reply::LockView),
        (vec(lock_view(), 0..3), any::<(bool, Option<u64>)>()).prop_map(|(locks, (more, index))| Reply::Locks {
            locks,
            more,
            index
        }),
        watches::response().prop_map(Reply::Watch),
        backups::reply(),
        keyspaces::response().prop_map(Reply::Keyspace),
        (page.clone(), vec(any::<Option<u64>>(), 0..4))
            .prop_map(|(page, indexes)| Reply::ScanMany(MergedPage { page, indexes })),
        page.prop_map(Reply::Scan),
        bytes(20).prop_map(Reply::Map),
        refusal.prop_map(Reply::Refused),
        prop_oneof![changed().prop_map(Ok), map_refusal().prop_map(Err)].prop_map(Reply::Changed),
        plan().prop_map(Reply::Plan),
        vec(event(), 0..4).prop_map(Reply::History),
        option::of(bytes(20)).prop_map(Reply::PastMap),
        option::of(policy_record()).prop_map(Reply::Policy),
        Just(Reply::PolicyReplaced(policy::Outcome::Replaced)),
        any::<u64>().prop_map(policy::Outcome::Conflict).prop_map(Reply::PolicyReplaced),
        any::<u64>().prop_map(policy::Outcome::StaleFence).prop_map(Reply::PolicyReplaced),
        proptest::sample::select(&UnknownCause::ALL[..]).prop_map(Reply::OutcomeUnknown),
    ]
    .boxed()
}

pub fn position() -> impl Strategy<Value = LogPosition> {
    any::<(u64, u64)>().prop_map(|(index, term)| LogPosition { index, term })
}

pub fn records() -> impl Strategy<Value = Vec<(Bytes, Bytes)>> {
    vec((bytes(8), bytes(8)), 0..4)
}

pub fn conf_state() -> impl Strategy<Value = ConfState> {
    let ids = || vec(any::<u64>(), 0..4);
    (ids(), ids(), ids(), ids(), any::<bool>()).prop_map(|(voters, learners, outgoing, next, auto_leave)| ConfState {
        voters,
        learners,
        voters_outgoing: outgoing,
        learners_next: next,
        auto_leave,
        ..ConfState::default()
    })
}

pub fn log_entry() -> impl Strategy<Value = LogEntry> {
    let numbers = any::<(u64, u64)>();
    (numbers, bytes(20)).prop_map(|((index, term), data)| LogEntry { index, term, data, ..LogEntry::default() })
}

pub fn kind() -> impl Strategy<Value = MessageType> {
    prop::sample::select(vec![
        MessageType::MsgAppend,
        MessageType::MsgAppendResponse,
        MessageType::MsgRequestVote,
        MessageType::MsgRequestVoteResponse,
        MessageType::MsgRequestPreVote,
        MessageType::MsgRequestPreVoteResponse,
        MessageType::MsgHeartbeat,
        MessageType::MsgHeartbeatResponse,
        MessageType::MsgTimeoutNow,
    ])
}

fn raft_message() -> BoxedStrategy<Message> {
    let numbers = any::<([u64; 4], [u64; 3], i64)>();
    (kind(), numbers, any::<bool>(), vec(log_entry(), 0..4), bytes(9))
        .prop_map(
            |(
                kind,
                ([term, log_term, index, commit], [commit_term, request, hint], priority),
                reject,
                entries,
                context,
            )| {
                let mut message = Message { term, log_term, index, commit, commit_term, ..Message::default() };
                message.set_msg_type(kind);
                message.request_snapshot = request;
                message.reject_hint = hint;
                message.priority = priority;
                message.reject = reject;
                message.entries = entries.into();
                message.context = context;
                message
            },
        )
        .boxed()
}

pub fn peer_message() -> BoxedStrategy<PeerMessage> {
    let stream = || {
        (any::<u64>(), position(), any::<u32>()).prop_map(|(term, position, attempt)| Stream {
            term,
            position,
            attempt,
        })
    };
    let chunk = (stream(), any::<u32>(), records(), option::of(configuration()))
        .prop_map(|(stream, number, records, last)| Chunk { stream, number, records, last });
    let body = prop_oneof![
            4 => (raft_message(), any::<u64>()).prop_map(|(message, stamp)| Body::Raft { message, stamp }),
            1 => chunk.prop_map(Body::Chunk),
            1 => (stream(), any::<u32>()).prop_map(|(stream, next)| Body::ChunkAck { stream, next }),
            2 => report().prop_map(Body::Report),
    1 => position().prop_map(Body::Applied),
    1 => any::<(u64, bool)>().prop_map(|(index, has_majority)| Body::Diverged { index, has_majority }),
    1 => checks::message(),
        ];
    (any::<u32>(), body).prop_map(|(group, body)| PeerMessage { group: GroupId(group), body }).boxed()
}

pub fn item() -> BoxedStrategy<FrameItem> {
    let hello = (any::<[u8; 16]>(), member(), member(), any::<u64>()).prop_map(|(cluster, from, to, epoch)| Hello {
        cluster: ClusterId(cluster),
        from,
        to,
        epoch,
    });
    let forward = (ticket(), any::<(u32, u32)>(), operation()).prop_map(|(ticket, (group, timeout_ms), operation)| {
        Forward { ticket, group: GroupId(group), timeout_ms, operation }
    });
    prop_oneof![
        1 => hello.prop_map(FrameItem::Hello),
        4 => peer_message().prop_map(FrameItem::Group),
        2 => (any::<Option<u64>>(), forward).prop_map(|(client, forward)| match client {
            Some(client) => FrameItem::ForwardFor(Client(client), forward),
            None => FrameItem::Forward(forward),
        }),
        2 => (ticket(), reply()).prop_map(|(ticket, reply)| FrameItem::Forwarded { ticket, reply }),
        1 => bytes(30).prop_map(FrameItem::Map),
        1 => any::<u16>().prop_map(FrameItem::SupportedLevel),
        1 => ("[a-z.]{0,9}", "[a-z.]{0,9}", "[a-z.]{0,9}").prop_map(|(client_address, peer_address, admin_address)| {
            FrameItem::Advertised(Advertised { client_address, peer_address, admin_address })
        }),
        1 => (ticket(), any::<u32>())
            .prop_map(|(ticket, group)| FrameItem::Cancel { ticket, group: GroupId(group) }),
    ]
    .boxed()
}

fn ticket() -> impl Strategy<Value = Ticket> {
    any::<(u64, u64)>().prop_map(|(life, number)| Ticket { life, number })
}

pub fn group_write() -> impl Strategy<Value = GroupWrite> {
    let staged = (any::<(u32, bool)>(), records()).prop_map(|((generation, first), records)| Staged {
        generation,
        first,
        records,
    });
    let installed = (any::<u32>(), position(), configuration())
        .prop_map(|(generation, position, configuration)| Installed { generation, position, configuration });
    let hard_state = any::<(u64, u64, u64)>().prop_map(|(term, vote, commit)| HardState {
        term,
        vote,
        commit,
        ..HardState::default()
    });
    let parts = (
        (any::<u32>(), option::of(tombstone())),
        vec(staged, 0..3),
        option::of(installed),
        option::of(position()),
        option::of(hard_state),
        vec(log_entry(), 0..4),
    );
    parts.prop_map(|((group, dropped), staged, installed, log_start, hard_state, entries)| GroupWrite {
        dropped,
        rebased: None,
        staged,
        installed,
        log_start,
        hard_state,
        entries,
        ..GroupWrite::new(GroupId(group))
    })
}

pub fn group_record() -> impl Strategy<Value = GroupRecord> {
    let tombstone = option::of(tombstone());
    (any::<u32>(), position(), configuration(), tombstone).prop_map(
        |(generation, applied, configuration, tombstone)| GroupRecord { generation, applied, configuration, tombstone },
    )
}

fn tombstone() -> impl Strategy<Value = Tombstone> {
    any::<(u64, u64)>().prop_map(|(term, vote)| Tombstone { term, vote })
}

pub fn configuration() -> impl Strategy<Value = Configuration> {
    (conf_state(), any::<u64>()).prop_map(|(state, epoch)| Configuration { state, epoch })
}

pub fn configure() -> impl Strategy<Value = Configure> {
    configure_among(member())
}

/// A configuration step that involves these members.
pub fn configure_among(member: impl Strategy<Value = MemberId> + Clone) -> impl Strategy<Value = Configure> {
    let swap = (option::of(member.clone()), option::of(member.clone()));
    let step = prop_oneof![
        Just(Step::Fence),
        member.clone().prop_map(Step::AddLearner),
        member.prop_map(Step::RemoveLearner),
        swap.prop_map(|(add, remove)| Step::Swap { add, remove }),
        Just(Step::LeaveJoint),
    ];
    (any::<u64>(), step).prop_map(|(epoch, step)| Configure { epoch, step })
}

pub fn report() -> BoxedStrategy<Report> {
    let numbers = any::<(u32, u64, u64, Option<u64>)>();
    let group = (numbers, configuration(), vec(member(), 0..3));
    let group = group.prop_map(|((group, term, bytes, sent), configuration, behind)| GroupReport {
        group: GroupId(group),
        term,
        configuration,
        behind,
        bytes,
        sent,
    });
    let disk = any::<[u64; 2]>().prop_map(|[free_bytes, total_bytes]| Disk { free_bytes, total_bytes });
    let usage = (option::of(disk), vec((any::<u32>().prop_map(GroupId), any::<u64>()), 0..3));
    let usage = option::of(usage.prop_map(|(disk, keyspace_bytes)| Usage { disk, keyspace_bytes }));
    (any::<u64>(), vec(group, 0..4), usage).prop_map(|(epoch, groups, usage)| Report { epoch, groups, usage }).boxed()
}

fn text() -> impl Strategy<Value = String> {
    "\\PC{0,12}"
}

fn groups() -> impl Strategy<Value = Vec<GroupId>> {
    vec(any::<u32>().prop_map(GroupId), 0..4)
}

pub fn intent() -> BoxedStrategy<Intent> {
    let desired = (member(), any::<u32>(), vec(text(), 5)).prop_map(|(id, weight, texts)| {
        let [name, zone, client_address, peer_address, admin_address] = texts.try_into().expect("five");
        Desired { id, name, zone, weight, client_address, peer_address, admin_address }
    });
    let command = prop_oneof![
        vec(desired, 0..4).prop_map(MapCommand::Members),
        member().prop_map(MapCommand::Drain),
        member().prop_map(MapCommand::Undrain),
        member().prop_map(MapCommand::Remove),
        (1..=MAX_REPLICATION_FACTOR).prop_map(MapCommand::ReplicationFactor),
    ];
    (any::<(u64, Option<u64>)>(), command)
        .prop_map(|((fence, epoch), command)| Intent { fence, epoch, command })
        .boxed()
}

fn changed() -> impl Strategy<Value = Changed> {
    let ids = || vec(member(), 0..4);
    (any::<u64>(), ids(), ids(), ids()).prop_map(|(epoch, joined, leaving, updated)| Changed {
        epoch,
        joined,
        leaving,
        updated,
    })
}

fn map_refusal() -> impl Strategy<Value = map::Refusal> {
    use map::Refusal;
    let at_risk = || (groups(), 0usize..9).prop_map(|(groups, more)| (groups.len() + more, groups));
    prop_oneof![
        any::<(u64, u64)>().prop_map(|(given, highest)| Refusal::StaleFence { given, highest }),
        any::<(u64, u64)>().prop_map(|(given, current)| Refusal::MapChanged { given, current }),
        Just(Refusal::ChangeInProgress),
        member().prop_map(Refusal::UnknownMember),
        (0usize..99, 0usize..99).prop_map(|(left, factor)| Refusal::TooFewMembers { left, factor }),
        (member(), at_risk()).prop_map(|(member, (count, groups))| Refusal::HoldsReplicas { member, groups, count }),
        at_risk().prop_map(|(count, groups)| Refusal::QuorumAtRisk { groups, count }),
        text().prop_map(Refusal::Invalid),
    ]
}

fn plan() -> BoxedStrategy<Plan> {
    let step = prop::sample::select(vec![
        PlanStep::Waiting,
        PlanStep::Adding,
        PlanStep::Copying,
        PlanStep::Switching,
        PlanStep::Cancelling,
        PlanStep::Recording,
    ]);
    let kind = prop::sample::select(vec![
        GateKind::MoveSlots,
        GateKind::MemberUnreachable,
        GateKind::NoLeader,
        GateKind::NoQuorum,
        GateKind::CatchingUp,
        GateKind::LeaderMoving,
        GateKind::NotKnownYet,
    ]);
    let one = || option::of(member());
    let gate = option::of((kind, one()).prop_map(|(kind, member)| Gate { kind, member }));
    let numbers = any::<(u32, u64, u64)>();
    let planned = (numbers, one(), one(), step, gate).prop_map(|((group, bytes, sent), from, to, step, gate)| {
        Planned { group: GroupId(group), from, to, step, gate, bytes, sent }
    });
    let heard = (member(), any::<(Option<u64>, u64, u32)>())
        .prop_map(|(member, (ago_ms, epoch, leads))| MemberStatus { member, ago_ms, epoch, leads });
    let numbers = any::<(u64, bool, u32, u32, u64, u64)>();
    (numbers, vec(planned, 0..4), vec(heard, 0..4))
        .prop_map(|(numbers, moves, members)| {
            let (epoch, settled, moves_left, moves_under_way, bytes_left, bytes_per_second) = numbers;
            Plan { epoch, settled, moves_left, moves_under_way, bytes_left, bytes_per_second, moves, members }
        })
        .boxed()
}

fn reason() -> impl Strategy<Value = Reason> {
    prop_oneof![
        Just(Reason::Bootstrap),
        text().prop_map(Reason::Members),
        text().prop_map(Reason::Drain),
        text().prop_map(Reason::Undrain),
        text().prop_map(Reason::Balance),
        text().prop_map(Reason::Remove),
        (any::<(u32, u32, u32)>(), text()).prop_map(|((started, finished, cancelled), message)| Reason::Moves {
            started,
            finished,
            cancelled,
            message,
        }),
        Just(Reason::Level(SUPPORTED)),
    ]
}

fn event() -> impl Strategy<Value = Event> {
    (any::<[u64; 4]>(), reason()).prop_map(|([first_epoch, epoch, at_ms, fence], reason)| Event {
        first_epoch,
        epoch,
        at_ms,
        fence,
        reason,
    })
}

fn moving() -> impl Strategy<Value = Move> {
    let one = || option::of(member());
    (one(), one(), any::<(bool, u64)>()).prop_map(|(add, remove, (cancelled, epoch))| Move {
        add,
        remove,
        cancelled,
        epoch,
    })
}

fn assignment() -> impl Strategy<Value = Assignment> {
    (vec(member(), 0..4), member()).prop_map(|(replicas, leader)| Assignment { replicas, leader })
}

fn state() -> impl Strategy<Value = MemberState> {
    use MemberState::{Active, Draining, Joining, Leaving};
    prop::sample::select(vec![Joining, Active, Leaving, Draining])
}

pub fn map_change() -> BoxedStrategy<MapChange> {
    let members = (member(), any::<u32>(), state(), vec(text(), 5)).prop_map(|(id, weight, state, texts)| {
        let [name, zone, client_address, peer_address, admin_address] = texts.try_into().expect("five");
        Member { id, name, zone, weight, state, client_address, peer_address, admin_address }
    });
    let partition = || any::<u32>().prop_map(PartitionId);
    let ids = || option::of(vec(member(), 0..4));
    let lists = (
        option::of(vec(members, 0..3)),
        vec((partition(), assignment()), 0..3),
        ids(),
        vec((partition(), option::of(assignment())), 0..3),
        ids(),
        vec((any::<u32>().prop_map(GroupId), option::of(moving())), 0..3),
    );
    let factor = option::of(1..=MAX_REPLICATION_FACTOR);
    (any::<[u64; 3]>(), reason(), factor, lists)
        .prop_map(|([base, at_ms, fence], reason, factor, lists)| {
            let (members, assignments, map_voters, targets, map_target, moves) = lists;
            let level = match &reason {
                Reason::Level(level) => Some(*level),
                _ => None,
            };
            MapChange {
                base,
                at_ms,
                reason,
                fence,
                level,
                // No change does both.
                replication_factor: factor.filter(|_| level.is_none()),
                members,
                assignments,
                map_voters,
                targets,
                map_target,
                moves,
            }
        })
        .boxed()
}

pub fn map_entry() -> BoxedStrategy<MapEntry> {
    prop_oneof![
        map_change().prop_map(MapEntry::Change),
        configure().prop_map(MapEntry::Configure),
        policy_replace().prop_map(MapEntry::Policy)
    ]
    .boxed()
}

fn policy_record() -> impl Strategy<Value = policy::Record> {
    (any::<u64>(), bytes(20)).prop_map(|(version, document)| policy::Record::new(version, document))
}

fn policy_replace() -> impl Strategy<Value = policy::Replace> {
    (any::<(Option<u64>, u64)>(), policy_record()).prop_map(|((fence, base), record)| policy::Replace {
        fence,
        base,
        record,
    })
}

/// An initial map, or a map with membership changes and moves in progress.
pub fn map() -> BoxedStrategy<Map> {
    let member = (1u32..1000, state(), "[a-z]{0,4}");
    let first = (vec(member, 1..6), 0u32..5, 1usize..4, any::<[u8; 16]>());
    let first = first.prop_map(|(members, partitions, factor, cluster)| {
        let factor = factor.min(members.len());
        let members = members.into_iter().enumerate().map(|(at, (weight, state, zone))| Member {
            id: MemberId::new(at as u64 + 1).expect("not 0"),
            name: format!("m{at}"),
            zone,
            weight,
            state,
            client_address: format!("m{at}:1"),
            peer_address: format!("m{at}:2"),
            admin_address: format!("m{at}:3"),
        });
        Map::bootstrap(ClusterId(cluster), 1 << partitions, factor, members.collect()).expect("valid members")
    });
    (first, any::<(u64, u64, bool)>(), 0..=SUPPORTED, vec((any::<u32>(), any::<bool>(), any::<u64>()), 0..4))
        .prop_map(|(mut map, (epoch, fence, grows), level, moves)| {
            map.epoch = epoch.max(1);
            map.level = level;
            map.fence = fence;
            for (number, cancelled, epoch) in moves {
                let partition = PartitionId(number % map.partitions());
                let voters = map.assignments[partition.0 as usize].replicas.clone();
                let add = map.members.iter().map(|member| member.id).find(|id| !voters.contains(id));
                let Some(add) = add else { continue };
                let moving = Move { add: Some(add), remove: Some(voters[0]), cancelled, epoch: epoch.min(map.epoch) };
                map.moves.insert(partition.group(), moving);
                let replicas: Vec<MemberId> = voters[1..].iter().copied().chain([add]).collect();
                map.targets.insert(partition, Assignment { leader: replicas[0], replicas });
            }
            if grows {
                map.map_target = map.members.iter().map(|member| member.id).take(5).collect();
            }
            map
        })
        .boxed()
}
