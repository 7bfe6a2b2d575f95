//! Every path that members and sidecars serve, declared once.
//!
//! Access rules, metrics, the API description and the sidecar read these declarations. A route without a complete declaration
//! does not compile.

use std::fmt::Display;

use http::Method;

/// A port that a server listens on.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Port {
    /// A member's port for clients.
    Client,
    /// A member's port for the operator.
    Admin,
    /// A sidecar's port for its application.
    Sidecar,
    /// A sidecar's port for probes.
    SidecarStatus,
}

/// Everything that is known about a route.
#[derive(Debug)]
pub struct Declaration {
    /// Label in metrics.
    pub name: &'static str,
    /// Path in the API description, with at most one parameter.
    pub path: &'static str,
    /// Ports that serve it.
    pub ports: &'static [Port],
    /// Destination of requests that a sidecar forwards.
    pub relay: Relay,
    /// Methods, except `HEAD`, which every route with `GET` has.
    pub operations: &'static [Operation],
}

/// A method of a route.
#[derive(Debug)]
pub struct Operation {
    /// Name of the method.
    pub method: &'static str,
    /// Right that the client needs.
    pub right: Right,
    /// Whether the operation can depend on a lock, by `Annulus-Fence` or `Annulus-Lock`.
    pub is_fenced: bool,
}

/// Destination of requests that a sidecar forwards.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Relay {
    /// The leader of the key or lock that the request names first.
    Leader,
    /// Any member.
    AnyMember,
    /// Any member. The response can have many values, so fewer of these requests run at the same time.
    AnyMemberForList,
    /// None: the sidecar responds itself, or has no such route.
    None,
}

/// Right that an operation needs.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Right {
    /// None: the response contains no data of clients.
    None,
    /// Read access to the keys in the response.
    ReadKeys,
    /// Write access to the key.
    WriteKeys,
    /// The rights of each condition, read and write in the body, or of each name of a watch or a query.
    EachOperation,
    /// Access to the owners and queues of the locks in the response.
    InspectLocks,
    /// Permission to hold the lock.
    HoldLocks,
    /// Any right.
    Connect,
    /// Access to the metrics.
    Metrics,
    /// Administration of the store.
    Admin,
}

macro_rules! routes {
    ($($(#[$doc:meta])* $name:ident $declaration:tt)*) => {
        /// A path that is served, without the value of its parameter.
        #[derive(Clone, Copy, PartialEq, Eq, Debug)]
        pub enum Route { $($(#[$doc])* $name,)* }

        impl Route {
            /// All routes.
            pub const ALL: &[Self] = &[$(Self::$name,)*];

            /// Everything that is known about the route.
            pub const fn declaration(self) -> &'static Declaration {
                match self { $(Self::$name => &Declaration $declaration,)* }
            }
        }
    };
}

const CLIENT: &[Port] = &[Port::Client, Port::Sidecar];
const ADMIN: &[Port] = &[Port::Admin];
const MEMBER: &[Port] = &[Port::Client, Port::Admin];
const DESCRIBED: &[Port] = &[Port::Client, Port::Admin, Port::Sidecar];
const ALL_PORTS: &[Port] = &[Port::Client, Port::Admin, Port::Sidecar, Port::SidecarStatus];

const fn operation(method: &'static str, right: Right) -> Operation {
    Operation { method, right, is_fenced: false }
}

const fn fenced(method: &'static str, right: Right) -> Operation {
    Operation { method, right, is_fenced: true }
}

routes! {
    /// A key.
    Key {
        name: "key", path: "/v1/kv/{key}", ports: CLIENT, relay: Relay::Leader,
        operations: const {
            &[operation("GET", Right::ReadKeys), fenced("PUT", Right::WriteKeys), fenced("DELETE", Right::WriteKeys)]
        },
    }
    /// The keys with a prefix.
    List {
        name: "list", path: "/v1/kv", ports: CLIENT, relay: Relay::AnyMemberForList,
        operations: const { &[operation("GET", Right::ReadKeys), fenced("DELETE", Right::WriteKeys)] },
    }
    /// The changes of keys and locks.
    Watch {
        name: "watch", path: "/v1/watch", ports: CLIENT, relay: Relay::AnyMember,
        operations: const { &[operation("GET", Right::EachOperation)] },
    }
    /// Remaining times of several keys.
    Touch {
        name: "touch", path: "/v1/touch", ports: CLIENT, relay: Relay::AnyMember,
        operations: const { &[operation("POST", Right::WriteKeys)] },
    }
    /// Independent requests for several keys.
    Batch {
        name: "batch", path: "/v1/batch", ports: CLIENT, relay: Relay::AnyMember,
        operations: const { &[operation("POST", Right::EachOperation)] },
    }
    /// A lock.
    Lock {
        name: "lock", path: "/v1/locks/{name}", ports: CLIENT, relay: Relay::Leader,
        operations: const {
            &[
                operation("GET", Right::InspectLocks),
                operation("POST", Right::HoldLocks),
                operation("DELETE", Right::HoldLocks),
            ]
        },
    }
    /// The lease of a lock.
    LockRenew {
        name: "lock_renew", path: "/v1/locks/{name}/renew", ports: CLIENT, relay: Relay::Leader,
        operations: const { &[operation("POST", Right::HoldLocks)] },
    }
    /// The locks with a prefix.
    Locks {
        name: "locks", path: "/v1/locks", ports: CLIENT, relay: Relay::AnyMemberForList,
        operations: const { &[operation("GET", Right::InspectLocks)] },
    }
    /// The leases of several locks.
    Renewals {
        name: "renewals", path: "/v1/renewals", ports: CLIENT, relay: Relay::AnyMember,
        operations: const { &[operation("POST", Right::HoldLocks)] },
    }
    /// A new transaction.
    NewTxn {
        name: "new_txn", path: "/v1/txn", ports: CLIENT, relay: Relay::Leader,
        operations: const { &[fenced("POST", Right::EachOperation)] },
    }
    /// The result of a transaction.
    Txn {
        name: "txn", path: "/v1/txn/{id}", ports: CLIENT, relay: Relay::AnyMember,
        operations: const { &[operation("GET", Right::Connect)] },
    }
    /// The open transactions.
    Txns {
        name: "txns", path: "/v1/txns", ports: CLIENT, relay: Relay::AnyMemberForList,
        operations: const { &[operation("GET", Right::Connect)] },
    }
    /// A new snapshot of the store.
    Moments {
        name: "moments", path: "/v1/moments", ports: CLIENT, relay: Relay::AnyMember,
        operations: const { &[operation("POST", Right::ReadKeys)] },
    }
    /// A snapshot of the store.
    Moment {
        name: "moment", path: "/v1/moments/{id}", ports: CLIENT, relay: Relay::AnyMember,
        operations: const { &[operation("GET", Right::ReadKeys), operation("DELETE", Right::ReadKeys)] },
    }
    /// Members and assignments.
    Ring {
        name: "ring", path: "/v1/ring", ports: CLIENT, relay: Relay::AnyMember,
        operations: const { &[operation("GET", Right::Connect)] },
    }
    /// The busiest names.
    Top {
        name: "top", path: "/v1/top", ports: MEMBER, relay: Relay::None,
        operations: const { &[operation("GET", Right::Connect)] },
    }
    /// The keys and bytes under a prefix.
    Usage {
        name: "usage", path: "/v1/usage", ports: MEMBER, relay: Relay::None,
        operations: const { &[operation("GET", Right::EachOperation)] },
    }
    /// The latest slow requests.
    Slow {
        name: "slow", path: "/v1/slow", ports: MEMBER, relay: Relay::None,
        operations: const { &[operation("GET", Right::Connect)] },
    }
    /// The audited changes of keys.
    Audit {
        name: "audit", path: "/v1/audit", ports: MEMBER, relay: Relay::None,
        operations: const { &[operation("GET", Right::EachOperation)] },
    }
    /// The state of all members.
    Overview {
        name: "overview", path: "/v1/overview", ports: MEMBER, relay: Relay::None,
        operations: const { &[operation("GET", Right::Metrics)] },
    }
    /// The findings about the health of the store.
    StoreHealth {
        name: "health_findings", path: "/v1/health", ports: MEMBER, relay: Relay::None,
        operations: const { &[operation("GET", Right::Connect)] },
    }
    /// The load and the events of the last hours.
    Timeline {
        name: "timeline", path: "/v1/timeline", ports: MEMBER, relay: Relay::None,
        operations: const { &[operation("GET", Right::Metrics)] },
    }
    /// The sender of the request, and its rights.
    Caller {
        name: "caller", path: "/v1/caller", ports: MEMBER, relay: Relay::None,
        operations: const { &[operation("GET", Right::Connect)] },
    }
    /// The open watches.
    Watches {
        name: "watches", path: "/v1/watches", ports: MEMBER, relay: Relay::None,
        operations: const { &[operation("GET", Right::Connect)] },
    }
    /// An open watch.
    OpenWatch {
        name: "open_watch", path: "/v1/watches/{id}", ports: MEMBER, relay: Relay::None,
        operations: const { &[operation("DELETE", Right::EachOperation)] },
    }
    /// The names and sizes of a keyspace's keys.
    KeyspaceKeys {
        name: "keyspace_keys", path: "/v1/keyspaces/{name}/keys", ports: MEMBER, relay: Relay::None,
        operations: const { &[operation("GET", Right::Connect)] },
    }
    /// The leases of a keyspace.
    KeyspaceLeases {
        name: "keyspace_leases", path: "/v1/keyspaces/{name}/leases", ports: MEMBER, relay: Relay::None,
        operations: const { &[operation("GET", Right::Connect), operation("DELETE", Right::EachOperation)] },
    }
    /// The locks and elections of a keyspace.
    KeyspaceLocks {
        name: "keyspace_locks", path: "/v1/keyspaces/{name}/locks", ports: MEMBER, relay: Relay::None,
        operations: const { &[operation("GET", Right::Connect)] },
    }
    /// The times of a keyspace's revisions.
    KeyspaceRevisions {
        name: "keyspace_revisions", path: "/v1/keyspaces/{name}/revisions", ports: MEMBER, relay: Relay::None,
        operations: const { &[operation("GET", Right::Connect)] },
    }
    /// A redirect to the web console.
    Console {
        name: "console", path: "/ui", ports: &[Port::Client], relay: Relay::None,
        operations: const { &[operation("GET", Right::None)] },
    }
    /// A file of the web console. Without a name, it is the page.
    ConsoleFile {
        name: "console_file", path: "/ui/{file}", ports: &[Port::Client], relay: Relay::None,
        operations: const { &[operation("GET", Right::None)] },
    }
    /// Whether the process is running.
    Health {
        name: "health", path: "/healthz", ports: ALL_PORTS, relay: Relay::None,
        operations: const { &[operation("GET", Right::None)] },
    }
    /// Whether the server can process requests.
    Ready {
        name: "ready", path: "/readyz", ports: ALL_PORTS, relay: Relay::None,
        operations: const { &[operation("GET", Right::None)] },
    }
    /// Metrics.
    Metrics {
        name: "metrics", path: "/metrics", ports: ALL_PORTS, relay: Relay::None,
        operations: const { &[operation("GET", Right::Metrics)] },
    }
    /// The API description.
    OpenApi {
        name: "openapi", path: "/openapi.json", ports: DESCRIBED, relay: Relay::AnyMember,
        operations: const { &[operation("GET", Right::None)] },
    }
    /// State of the member.
    AdminStatus {
        name: "admin_status", path: "/admin/v1/status", ports: ADMIN, relay: Relay::None,
        operations: const { &[operation("GET", Right::Admin)] },
    }
    /// Creation of the store.
    AdminBootstrap {
        name: "admin_bootstrap", path: "/admin/v1/bootstrap", ports: ADMIN, relay: Relay::None,
        operations: const { &[operation("POST", Right::Admin)] },
    }
    /// The member list.
    AdminMembers {
        name: "admin_members", path: "/admin/v1/members", ports: ADMIN, relay: Relay::None,
        operations: const { &[operation("PUT", Right::Admin)] },
    }
    /// A member.
    AdminMember {
        name: "admin_member", path: "/admin/v1/members/{id}", ports: ADMIN, relay: Relay::None,
        operations: const { &[operation("DELETE", Right::Admin)] },
    }
    /// Whether all replicas leave the member.
    AdminDrain {
        name: "admin_drain", path: "/admin/v1/members/{id}/drain", ports: ADMIN, relay: Relay::None,
        operations: const { &[operation("POST", Right::Admin), operation("DELETE", Right::Admin)] },
    }
    /// Number of replicas of each partition.
    AdminReplicationFactor {
        name: "admin_replication_factor", path: "/admin/v1/replication-factor", ports: ADMIN, relay: Relay::None,
        operations: const { &[operation("PUT", Right::Admin)] },
    }
    /// TLS settings, tokens and access rules.
    AdminPolicy {
        name: "admin_policy", path: "/admin/v1/policy", ports: ADMIN, relay: Relay::None,
        operations: const { &[operation("GET", Right::Admin), operation("PUT", Right::Admin)] },
    }
    /// The next changes of the ring.
    AdminPlan {
        name: "admin_plan", path: "/admin/v1/plan", ports: ADMIN, relay: Relay::None,
        operations: const { &[operation("GET", Right::Admin)] },
    }
    /// The past changes of the ring.
    AdminHistory {
        name: "admin_history", path: "/admin/v1/history", ports: ADMIN, relay: Relay::None,
        operations: const { &[operation("GET", Right::Admin)] },
    }
    /// The check of all replicas.
    AdminCheck {
        name: "admin_check", path: "/admin/v1/check", ports: ADMIN, relay: Relay::None,
        operations: const { &[operation("GET", Right::Admin), operation("POST", Right::Admin)] },
    }
    /// All keyspaces.
    AdminKeyspaces {
        name: "admin_keyspaces", path: "/admin/v1/keyspaces", ports: ADMIN, relay: Relay::None,
        operations: const { &[operation("GET", Right::Admin)] },
    }
    /// The settings and the size of a keyspace.
    AdminKeyspace {
        name: "admin_keyspace", path: "/admin/v1/keyspaces/{name}", ports: ADMIN, relay: Relay::None,
        operations: const {
            &[
                operation("GET", Right::Admin),
                operation("POST", Right::Admin),
                operation("PATCH", Right::Admin),
                operation("DELETE", Right::Admin),
            ]
        },
    }
    /// Whether the member may lead partitions.
    AdminEvict {
        name: "admin_evict", path: "/admin/v1/leaders/evict", ports: ADMIN, relay: Relay::None,
        operations: const { &[operation("POST", Right::Admin), operation("DELETE", Right::Admin)] },
    }
    /// Recovery after the loss of a majority.
    AdminRecovery {
        name: "admin_recovery", path: "/admin/v1/recovery", ports: ADMIN, relay: Relay::None,
        operations: const { &[operation("GET", Right::Admin), operation("POST", Right::Admin)] },
    }
    /// One member's part in a recovery.
    AdminRecoveryStep {
        name: "admin_recovery_step", path: "/admin/v1/recovery/step", ports: ADMIN, relay: Relay::None,
        operations: const { &[operation("POST", Right::Admin)] },
    }
    /// All moments, and a new one for a backup.
    AdminMoments {
        name: "admin_moments", path: "/admin/v1/moments", ports: ADMIN, relay: Relay::None,
        operations: const { &[operation("GET", Right::Admin), operation("POST", Right::Admin)] },
    }
    /// The lifetime of a moment.
    AdminMoment {
        name: "admin_moment", path: "/admin/v1/moments/{id}", ports: ADMIN, relay: Relay::None,
        operations: const { &[operation("PUT", Right::Admin), operation("DELETE", Right::Admin)] },
    }
    /// A page of one partition's keys in a moment.
    AdminRecords {
        name: "admin_records", path: "/admin/v1/moments/{id}/records", ports: ADMIN, relay: Relay::None,
        operations: const { &[operation("GET", Right::Admin)] },
    }
    /// A page of one partition's keyspaces in a moment.
    AdminKeyspaceRecords {
        name: "admin_keyspace_records", path: "/admin/v1/moments/{id}/keyspaces", ports: ADMIN, relay: Relay::None,
        operations: const { &[operation("POST", Right::Admin)] },
    }
    /// One partition of a backup, which the member writes.
    AdminBackupParts {
        name: "admin_backup_parts", path: "/admin/v1/backup-parts", ports: ADMIN, relay: Relay::None,
        operations: const { &[operation("POST", Right::Admin)] },
    }
    /// The restore of a backup.
    AdminRestore {
        name: "admin_restore", path: "/admin/v1/restore", ports: ADMIN, relay: Relay::None,
        operations: const {
            &[operation("GET", Right::Admin), operation("POST", Right::Admin), operation("DELETE", Right::Admin)]
        },
    }
    /// Keys of a restore.
    AdminRestoreKeys {
        name: "admin_restore_keys", path: "/admin/v1/restore/keys", ports: ADMIN, relay: Relay::None,
        operations: const { &[operation("POST", Right::Admin)] },
    }
    /// The restore of one keyspace.
    AdminRestoreKeyspace {
        name: "admin_restore_keyspace", path: "/admin/v1/restore/keyspaces/{name}", ports: ADMIN, relay: Relay::None,
        operations: const {
            &[operation("PUT", Right::Admin), operation("POST", Right::Admin), operation("DELETE", Right::Admin)]
        },
    }
    /// A page of an unfinished load.
    AdminLoadedRecords {
        name: "admin_loaded_records", path: "/admin/v1/restore/keyspaces/{name}/records", ports: ADMIN, relay: Relay::None,
        operations: const { &[operation("POST", Right::Admin)] },
    }
    /// The end of a restore.
    AdminRestoreFinish {
        name: "admin_restore_finish", path: "/admin/v1/restore/finish", ports: ADMIN, relay: Relay::None,
        operations: const { &[operation("POST", Right::Admin)] },
    }
    /// Whether the store is a primary or a standby, and the steps that change that.
    AdminRole {
        name: "admin_role", path: "/admin/v1/role", ports: ADMIN, relay: Relay::None,
        operations: const { &[operation("GET", Right::Admin), operation("POST", Right::Admin)] },
    }
    /// The records of a standby, and the locks of a switchover.
    AdminRoleRecords {
        name: "admin_role_records", path: "/admin/v1/role/records", ports: ADMIN, relay: Relay::None,
        operations: const { &[operation("PUT", Right::Admin), operation("POST", Right::Admin)] },
    }
    /// The newest complete backup.
    AdminLastBackup {
        name: "admin_last_backup", path: "/admin/v1/last-backup", ports: ADMIN, relay: Relay::None,
        operations: const { &[operation("PUT", Right::Admin)] },
    }
    /// Another member's request for the records of this one.
    AdminQuestions {
        name: "admin_questions", path: "/admin/v1/questions", ports: ADMIN, relay: Relay::None,
        operations: const { &[operation("POST", Right::Admin)] },
    }
    /// The locks that a sidecar renews.
    Kept {
        name: "kept", path: "/sidecar/locks", ports: &[Port::SidecarStatus], relay: Relay::None,
        operations: const { &[operation("GET", Right::Admin)] },
    }
    /// Any other path.
    Unknown { name: "unknown", path: "", ports: &[], relay: Relay::None, operations: &[] }
}

/// Start of the path of a key.
const KEY_PREFIX: &str = "/v1/kv/";

impl Route {
    /// The route of a path on this port.
    pub fn of(port: Port, path: &str) -> Self {
        let is_served = |route: Self| route.declaration().ports.contains(&port);
        if path.starts_with(KEY_PREFIX) {
            return if is_served(Self::Key) { Self::Key } else { Self::Unknown };
        }
        // An empty name or id gets an error about the name, not about the path. The console has its page there.
        for (route, prefix) in [(Self::Lock, "/v1/locks/"), (Self::Txn, "/v1/txn/"), (Self::ConsoleFile, "/ui/")] {
            if path == prefix && is_served(route) {
                return route;
            }
        }
        let found =
            Self::ALL.iter().find(|route| is_served(**route) && segment(route.declaration().path, path).is_some());
        found.copied().unwrap_or(Self::Unknown)
    }

    /// The path, with `{…}` at the place of its parameter.
    pub const fn path(self) -> &'static str {
        self.declaration().path
    }

    /// The path with this value of its parameter. The value must be percent-encoded.
    ///
    /// # Panics
    ///
    /// The route has no parameter.
    pub fn path_with(self, parameter: impl Display) -> String {
        let (before, after) = around_parameter(self.path()).expect("the route has a parameter");
        format!("{before}{parameter}{after}")
    }

    /// The value of the path's parameter as it was sent. Empty for a route without one.
    pub fn parameter(self, path: &str) -> &str {
        let value =
            if self == Self::Key { path.strip_prefix(KEY_PREFIX) } else { segment(self.declaration().path, path) };
        value.unwrap_or_default()
    }

    /// The operation of a method; `None` if the route does not accept the method.
    pub fn operation(self, method: &Method) -> Option<&'static Operation> {
        let name = if method == Method::HEAD { "GET" } else { method.as_str() };
        self.declaration().operations.iter().find(|operation| operation.method == name)
    }

    /// All methods, for people and for the `Allow` header: `GET, HEAD, PUT`.
    pub fn methods(self) -> String {
        let names = self.declaration().operations.iter().map(|operation| operation.method);
        names.map(|name| if name == "GET" { "GET, HEAD" } else { name }).collect::<Vec<_>>().join(", ")
    }

    /// Whether it belongs to the client API.
    pub fn is_v1(self) -> bool {
        self.declaration().path.starts_with("/v1/")
    }

    /// All paths of a port, for people.
    pub fn paths(port: Port) -> String {
        let served = Self::ALL.iter().map(|route| route.declaration()).filter(|route| route.ports.contains(&port));
        served.map(|route| route.path).collect::<Vec<_>>().join(", ")
    }
}

/// The parts of a pattern before and after `{…}`.
fn around_parameter(pattern: &str) -> Option<(&str, &str)> {
    let (before, rest) = pattern.split_once('{')?;
    Some((before, rest.split_once('}')?.1))
}

/// The part of `path` at the place of `{…}` in `pattern`; empty if `pattern` has no such place. `None` if the path does not match.
fn segment<'a>(pattern: &str, path: &'a str) -> Option<&'a str> {
    let Some((before, after)) = around_parameter(pattern) else { return (pattern == path).then_some("") };
    let segment = path.strip_prefix(before)?.strip_suffix(after)?;
    (!segment.is_empty() && !segment.contains('/')).then_some(segment)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_path_is_found_only_on_its_ports() {
        for (port, path, route) in [
            (Port::Client, "/v1/kv", Route::List),
            (Port::Client, "/v1/kv/", Route::Key),
            (Port::Client, "/v1/kv/a/../b", Route::Key),
            (Port::Admin, "/v1/kv/a", Route::Unknown),
            (Port::Client, "/admin/v1/status", Route::Unknown),
            (Port::Admin, "/healthz", Route::Health),
            (Port::Sidecar, "/v1/txns", Route::Txns),
            (Port::Sidecar, "/admin/v1/status", Route::Unknown),
            (Port::Sidecar, "/sidecar/locks", Route::Unknown),
            (Port::SidecarStatus, "/sidecar/locks", Route::Kept),
            (Port::SidecarStatus, "/v1/kv/a", Route::Unknown),
            (Port::SidecarStatus, "/openapi.json", Route::Unknown),
        ] {
            assert_eq!(Route::of(port, path), route, "{port:?} {path}");
        }
        for path in ["", "*", "/", "//v1/kv/a", "/v1/kv2", "/v1/ring/", "/V1/ring"] {
            assert_eq!(Route::of(Port::Client, path), Route::Unknown, "{path}");
        }
    }

    #[test]
    fn a_parameter_is_one_segment_and_not_empty() {
        for (port, path, route, parameter) in [
            (Port::Admin, "/admin/v1/members", Route::AdminMembers, ""),
            (Port::Admin, "/admin/v1/replication-factor", Route::AdminReplicationFactor, ""),
            (Port::Admin, "/admin/v1/members/node-1", Route::AdminMember, "node-1"),
            (Port::Admin, "/admin/v1/members/drain", Route::AdminMember, "drain"),
            (Port::Admin, "/admin/v1/members/a%2Fdrain", Route::AdminMember, "a%2Fdrain"),
            (Port::Admin, "/admin/v1/members/{id}/drain", Route::AdminDrain, "{id}"),
            (Port::Admin, "/admin/v1/members/drain/drain", Route::AdminDrain, "drain"),
            (Port::Admin, "/admin/v1/members/", Route::Unknown, ""),
            (Port::Admin, "/admin/v1/members//drain", Route::Unknown, ""),
            (Port::Admin, "/admin/v1/members/a/b/drain", Route::Unknown, ""),
            (Port::Admin, "/admin/v1/members/a/", Route::Unknown, ""),
            (Port::Client, "/v1/locks", Route::Locks, ""),
            (Port::Client, "/v1/locks/", Route::Lock, ""),
            (Port::Client, "/v1/locks/a%2Frenew", Route::Lock, "a%2Frenew"),
            (Port::Client, "/v1/locks/renew", Route::Lock, "renew"),
            (Port::Client, "/v1/locks/renew/renew", Route::LockRenew, "renew"),
            (Port::Client, "/v1/locks//renew", Route::Unknown, ""),
            (Port::Client, "/v1/locks/a/b", Route::Unknown, ""),
            (Port::Client, "/v1/renewals/", Route::Unknown, ""),
            (Port::Client, "/v1/txn", Route::NewTxn, ""),
            (Port::Client, "/v1/txn/", Route::Txn, ""),
            (Port::Client, "/v1/txn/~1", Route::Txn, "~1"),
            (Port::Client, "/v1/txn/a/b", Route::Unknown, ""),
            (Port::Client, "/v1/txns/", Route::Unknown, ""),
            (Port::Client, "/v1/kv/a%2Fb/c", Route::Key, "a%2Fb/c"),
        ] {
            let found = Route::of(port, path);
            assert_eq!((found, found.parameter(path)), (route, parameter), "{path}");
        }
    }

    #[test]
    fn a_value_replaces_the_parameter_of_a_path() {
        assert_eq!(Route::LockRenew.path_with("a%2Fb"), "/v1/locks/a%2Fb/renew");
        assert_eq!(Route::Key.path_with(7), "/v1/kv/7");
    }

    #[test]
    fn a_route_accepts_only_its_methods() {
        assert!(Route::Key.operation(&Method::HEAD).is_some() && Route::Key.operation(&Method::POST).is_none());
        assert!(Route::AdminBootstrap.operation(&Method::HEAD).is_none());
        assert_eq!(Route::Lock.methods(), "GET, HEAD, POST, DELETE");
        assert!(Route::Unknown.operation(&Method::GET).is_none());
    }

    #[test]
    fn rights_match_the_ports() {
        for route in Route::ALL {
            let declaration = route.declaration();
            let is_admin = declaration.operations.iter().any(|operation| operation.right == Right::Admin);
            let is_for_clients = declaration.ports.contains(&Port::Client);
            assert!(!(is_admin && is_for_clients), "{route:?}");
            assert!(!route.is_v1() || declaration.operations.iter().all(|operation| operation.right != Right::None));
        }
    }
}
