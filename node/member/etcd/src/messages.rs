//! The messages that members serve, with the names and tags of <https://etcd.io/docs/v3.6/dev-guide/api_reference_v3/>.
//!
//! A `oneof` is written as separate fields, which have the same encoding. Messages with the same fields share one type.

use annulus_core::partition::keyspace::Item;
use bytes::Bytes;
use serde_json::Value;

use crate::json::{Json, read_field, write_field};

/// [`Event::kind`] of a put.
pub const PUT: i32 = 0;
/// [`Event::kind`] of a delete.
pub const DELETE: i32 = 1;
/// The filter of a watch that omits puts.
pub const NO_PUT: i32 = 0;
/// The filter of a watch that omits deletes.
pub const NO_DELETE: i32 = 1;
/// [`AlarmMember::alarm`] of a full keyspace.
pub const NO_SPACE: i32 = 1;

/// Declares messages. A field is `TAG name as "name in JSON": Type = protobuf type [VALUES OF AN ENUMERATION]`.
macro_rules! messages {
    ($(#[$doc:meta] $name:ident {
        $($tag:tt $field:ident $(as $json:literal)?: $type:ty = $($kind:ident $(= $of:tt)?)+ $([$($value:ident)+])?,)*
    })*) => {$(
        #[$doc]
        #[derive(Clone, PartialEq, Eq, prost::Message)]
        pub struct $name {
            $(#[prost($($kind $(= $of)?,)+ tag = $tag)] pub $field: $type,)*
        }

        impl Json for $name {
            fn write_json(&self, _: &[&str], out: &mut Vec<u8>) {
                out.push(b'{');
                $(write_field(&self.$field, [$($json,)? stringify!($field)][0], &[$($(stringify!($value)),+)?], out);)*
                out.push(b'}');
            }

            fn read_json(value: &Value, _: &[&str]) -> Result<Self, String> {
                let _object = value.as_object().ok_or("expected an object")?;
                Ok(Self {
                    $($field: read_field(_object, [$($json,)? stringify!($field)][0], &[$($(stringify!($value)),+)?])?,)*
                })
            }
        }
    )*};
}

messages! {
    /// A request without fields that matter.
    Empty {}
    /// The state of the keyspace and of the responding member.
    ResponseHeader {
        1 cluster_id: u64 = uint64,
        2 member_id: u64 = uint64,
        3 revision: i64 = int64,
        4 raft_term: u64 = uint64,
    }
    /// A response that has only a header.
    HeaderResponse {
        1 header: Option<ResponseHeader> = message,
    }
    /// A key at one revision.
    KeyValue {
        1 key: Bytes = bytes,
        2 create_revision: i64 = int64,
        3 mod_revision: i64 = int64,
        4 version: i64 = int64,
        5 value: Bytes = bytes,
        6 lease: i64 = int64,
    }
    /// Reads keys.
    RangeRequest {
        1 key: Bytes = bytes,
        2 range_end: Bytes = bytes,
        3 limit: i64 = int64,
        4 revision: i64 = int64,
        5 sort_order: i32 = int32 [NONE ASCEND DESCEND],
        6 sort_target: i32 = int32 [KEY VERSION CREATE MOD VALUE],
        7 serializable: bool = bool,
        8 keys_only: bool = bool,
        9 count_only: bool = bool,
        10 min_mod_revision: i64 = int64,
        11 max_mod_revision: i64 = int64,
        12 min_create_revision: i64 = int64,
        13 max_create_revision: i64 = int64,
    }
    /// The keys of a range. `count` ignores the limit and the filters.
    RangeResponse {
        1 header: Option<ResponseHeader> = message,
        2 kvs: Vec<KeyValue> = message repeated,
        3 more: bool = bool,
        4 count: i64 = int64,
    }
    /// Writes one key.
    PutRequest {
        1 key: Bytes = bytes,
        2 value: Bytes = bytes,
        3 lease: i64 = int64,
        4 prev_kv: bool = bool,
        5 ignore_value: bool = bool,
        6 ignore_lease: bool = bool,
    }
    /// The result of a put.
    PutResponse {
        1 header: Option<ResponseHeader> = message,
        2 prev_kv: Option<KeyValue> = message,
    }
    /// Deletes keys in one revision.
    DeleteRangeRequest {
        1 key: Bytes = bytes,
        2 range_end: Bytes = bytes,
        3 prev_kv: bool = bool,
    }
    /// The result of a delete.
    DeleteRangeResponse {
        1 header: Option<ResponseHeader> = message,
        2 deleted: i64 = int64,
        3 prev_kvs: Vec<KeyValue> = message repeated,
    }
    /// A condition. `target` selects the field that has the operand.
    Compare {
        1 result: i32 = int32 [EQUAL GREATER LESS NOT_EQUAL],
        2 target: i32 = int32 [VERSION CREATE MOD VALUE LEASE],
        3 key: Bytes = bytes,
        4 version: i64 = int64,
        5 create_revision: i64 = int64,
        6 mod_revision: i64 = int64,
        7 value: Bytes = bytes,
        8 lease: i64 = int64,
        64 range_end: Bytes = bytes,
    }
    /// An operation of a transaction. One field is set.
    RequestOp {
        1 request_range: Option<RangeRequest> = message,
        2 request_put: Option<PutRequest> = message,
        3 request_delete_range: Option<DeleteRangeRequest> = message,
        4 request_txn: Option<TxnRequest> = message,
    }
    /// The result of an operation. One field is set.
    ResponseOp {
        1 response_range: Option<RangeResponse> = message,
        2 response_put: Option<PutResponse> = message,
        3 response_delete_range: Option<DeleteRangeResponse> = message,
        4 response_txn: Option<TxnResponse> = message,
    }
    /// Runs one of two branches atomically.
    TxnRequest {
        1 compare: Vec<Compare> = message repeated,
        2 success: Vec<RequestOp> = message repeated,
        3 failure: Vec<RequestOp> = message repeated,
    }
    /// The results of the branch that ran.
    TxnResponse {
        1 header: Option<ResponseHeader> = message,
        2 succeeded: bool = bool,
        3 responses: Vec<ResponseOp> = message repeated,
    }
    /// Removes the history below a revision.
    CompactionRequest {
        1 revision: i64 = int64,
    }
    /// A message of the client in a stream of watches. One field is set.
    WatchRequest {
        1 create_request: Option<WatchCreateRequest> = message,
        2 cancel_request: Option<WatchCancelRequest> = message,
        3 progress_request: Option<Empty> = message,
    }
    /// Starts a watch.
    WatchCreateRequest {
        1 key: Bytes = bytes,
        2 range_end: Bytes = bytes,
        3 start_revision: i64 = int64,
        4 progress_notify: bool = bool,
        5 filters: Vec<i32> = int32 repeated [NOPUT NODELETE],
        6 prev_kv: bool = bool,
        7 watch_id: i64 = int64,
        8 fragment: bool = bool,
    }
    /// Ends a watch.
    WatchCancelRequest {
        1 watch_id: i64 = int64,
    }
    /// The events or the state of a watch.
    WatchResponse {
        1 header: Option<ResponseHeader> = message,
        2 watch_id: i64 = int64,
        3 created: bool = bool,
        4 canceled: bool = bool,
        5 compact_revision: i64 = int64,
        6 cancel_reason: String = string,
        7 fragment: bool = bool,
        11 events: Vec<Event> = message repeated,
    }
    /// A change of one key.
    Event {
        1 kind as "type": i32 = int32 [PUT DELETE],
        2 kv: Option<KeyValue> = message,
        3 prev_kv: Option<KeyValue> = message,
    }
    /// Creates a lease. All TTLs are in seconds.
    LeaseGrantRequest {
        1 ttl as "TTL": i64 = int64,
        2 id as "ID": i64 = int64,
    }
    /// A request to revoke or renew a lease, or an entry in the list of leases.
    Lease {
        1 id as "ID": i64 = int64,
    }
    /// Reads a lease.
    LeaseTimeToLiveRequest {
        1 id as "ID": i64 = int64,
        2 keys: bool = bool,
    }
    /// The state of a lease. A grant and a renewal return only the first three fields.
    LeaseResponse {
        1 header: Option<ResponseHeader> = message,
        2 id as "ID": i64 = int64,
        3 ttl as "TTL": i64 = int64,
        4 granted_ttl as "grantedTTL": i64 = int64,
        5 keys: Vec<Bytes> = bytes="bytes" repeated,
    }
    /// All leases.
    LeaseLeasesResponse {
        1 header: Option<ResponseHeader> = message,
        2 leases: Vec<Lease> = message repeated,
    }
    /// Waits for a lock.
    LockRequest {
        1 name: Bytes = bytes,
        2 lease: i64 = int64,
    }
    /// The key that exists while the caller holds the lock.
    LockResponse {
        1 header: Option<ResponseHeader> = message,
        2 key: Bytes = bytes,
    }
    /// Releases a lock.
    UnlockRequest {
        1 key: Bytes = bytes,
    }
    /// Waits until the caller leads an election.
    CampaignRequest {
        1 name: Bytes = bytes,
        2 lease: i64 = int64,
        3 value: Bytes = bytes,
    }
    /// The result of a won election.
    CampaignResponse {
        1 header: Option<ResponseHeader> = message,
        2 leader: Option<LeaderKey> = message,
    }
    /// The proof of a leadership.
    LeaderKey {
        1 name: Bytes = bytes,
        2 key: Bytes = bytes,
        3 rev: i64 = int64,
        4 lease: i64 = int64,
    }
    /// Reads or observes the leader of an election.
    LeaderRequest {
        1 name: Bytes = bytes,
    }
    /// The key and the value of the leader.
    LeaderResponse {
        1 header: Option<ResponseHeader> = message,
        2 kv: Option<KeyValue> = message,
    }
    /// Changes the value of the leader.
    ProclaimRequest {
        1 leader: Option<LeaderKey> = message,
        2 value: Bytes = bytes,
    }
    /// Ends a leadership.
    ResignRequest {
        1 leader: Option<LeaderKey> = message,
    }
    /// A member of the store.
    Member {
        1 id as "ID": u64 = uint64,
        2 name: String = string,
        3 peer_urls as "peerURLs": Vec<String> = string repeated,
        4 client_urls as "clientURLs": Vec<String> = string repeated,
    }
    /// The members that serve clients.
    MemberListResponse {
        1 header: Option<ResponseHeader> = message,
        2 members: Vec<Member> = message repeated,
    }
    /// Lists, raises or clears alarms.
    AlarmRequest {
        1 action: i32 = int32 [GET ACTIVATE DEACTIVATE],
    }
    /// An active alarm.
    AlarmMember {
        1 member_id as "memberID": u64 = uint64,
        2 alarm: i32 = int32 [NONE NOSPACE CORRUPT],
    }
    /// The alarms that are active.
    AlarmResponse {
        1 header: Option<ResponseHeader> = message,
        2 alarms: Vec<AlarmMember> = message repeated,
    }
    /// The size and the leader of the keyspace.
    StatusResponse {
        1 header: Option<ResponseHeader> = message,
        2 version: String = string,
        3 db_size as "dbSize": i64 = int64,
        4 leader: u64 = uint64,
        5 raft_index as "raftIndex": u64 = uint64,
        6 raft_term as "raftTerm": u64 = uint64,
        7 raft_applied_index as "raftAppliedIndex": u64 = uint64,
        8 errors: Vec<String> = string repeated,
        9 db_size_in_use as "dbSizeInUse": i64 = int64,
        11 storage_version as "storageVersion": String = string,
        12 db_size_quota as "dbSizeQuota": i64 = int64,
        13 downgrade_info as "downgradeInfo": Option<Empty> = message,
    }
    /// A part of a snapshot file.
    SnapshotResponse {
        1 header: Option<ResponseHeader> = message,
        2 remaining_bytes: u64 = uint64,
        3 blob: Bytes = bytes,
        4 version: String = string,
    }
    /// Reports whether clients need credentials.
    AuthStatusResponse {
        1 header: Option<ResponseHeader> = message,
        2 enabled: bool = bool,
        3 auth_revision as "authRevision": u64 = uint64,
    }
    /// Exchanges a password for a token.
    AuthenticateRequest {
        1 name: String = string,
        2 password: String = string,
    }
    /// Reads a user or a role of an etcd.
    NameRequest {
        1 name: String = string,
    }
    /// The users or the roles of an etcd, or the roles of a user.
    NamesResponse {
        2 names: Vec<String> = string repeated,
    }
    /// The token for further calls.
    AuthenticateResponse {
        1 header: Option<ResponseHeader> = message,
        2 token: String = string,
    }
    /// The result of gRPC's standard health check.
    HealthCheckResponse {
        1 status: i32 = int32 [UNKNOWN SERVING NOT_SERVING],
    }
}

impl From<Item> for KeyValue {
    fn from(Item { key, head, value }: Item) -> Self {
        Self {
            key,
            create_revision: head.create_revision.cast_signed(),
            mod_revision: head.position.revision.cast_signed(),
            version: head.version.cast_signed(),
            value,
            lease: head.lease,
        }
    }
}
