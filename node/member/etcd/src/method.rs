//! The paths of calls, and their timeout.

use std::time::Duration;

use crate::format::Format;
use crate::status::{Code, Status};

macro_rules! methods {
    ($($method:ident $name:literal $($grpc:literal)? [$($json:literal)*],)*) => {
        /// A call of the etcd API.
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        pub enum Method {
            $($method,)*
        }

        impl Method {
            /// Number of methods.
            pub const COUNT: usize = [$($name),*].len();

            /// Returns the name for metrics and the audit log.
            pub fn name(self) -> &'static str {
                [$(concat!("etcd_", $name)),*][self as usize]
            }

            /// Returns the path in gRPC, or an empty one.
            pub fn grpc_path(self) -> &'static str {
                [$(concat!($($grpc)?)),*][self as usize]
            }

            fn of_grpc(path: &str) -> Self {
                match path {
                    $($($grpc => Self::$method,)?)*
                    _ => Self::Other,
                }
            }

            fn of_json(path: &str) -> Self {
                match path {
                    $($($json => Self::$method,)*)*
                    _ => Self::Other,
                }
            }
        }
    };
}

methods! {
    Range "range" "/etcdserverpb.KV/Range" ["kv/range"],
    Put "put" "/etcdserverpb.KV/Put" ["kv/put"],
    Txn "txn" "/etcdserverpb.KV/Txn" ["kv/txn"],
    DeleteRange "delete_range" "/etcdserverpb.KV/DeleteRange" ["kv/deleterange"],
    Compact "compact" "/etcdserverpb.KV/Compact" ["kv/compaction"],
    Watch "watch" "/etcdserverpb.Watch/Watch" ["watch"],
    Grant "grant" "/etcdserverpb.Lease/LeaseGrant" ["lease/grant"],
    Revoke "revoke" "/etcdserverpb.Lease/LeaseRevoke" ["lease/revoke" "kv/lease/revoke"],
    KeepAlive "keep_alive" "/etcdserverpb.Lease/LeaseKeepAlive" ["lease/keepalive"],
    TimeToLive "time_to_live" "/etcdserverpb.Lease/LeaseTimeToLive" ["lease/timetolive" "kv/lease/timetolive"],
    Leases "leases" "/etcdserverpb.Lease/LeaseLeases" ["lease/leases" "kv/lease/leases"],
    Lock "lock" "/v3lockpb.Lock/Lock" ["lock/lock"],
    Unlock "unlock" "/v3lockpb.Lock/Unlock" ["lock/unlock"],
    Campaign "campaign" "/v3electionpb.Election/Campaign" ["election/campaign"],
    Proclaim "proclaim" "/v3electionpb.Election/Proclaim" ["election/proclaim"],
    Leader "leader" "/v3electionpb.Election/Leader" ["election/leader"],
    Observe "observe" "/v3electionpb.Election/Observe" ["election/observe"],
    Resign "resign" "/v3electionpb.Election/Resign" ["election/resign"],
    MemberList "member_list" "/etcdserverpb.Cluster/MemberList" ["cluster/member/list"],
    Status "status" "/etcdserverpb.Maintenance/Status" ["maintenance/status"],
    Alarm "alarm" "/etcdserverpb.Maintenance/Alarm" ["maintenance/alarm"],
    Defragment "defragment" "/etcdserverpb.Maintenance/Defragment" ["maintenance/defragment"],
    Snapshot "snapshot" "/etcdserverpb.Maintenance/Snapshot" ["maintenance/snapshot"],
    AuthStatus "auth_status" "/etcdserverpb.Auth/AuthStatus" ["auth/status"],
    Authenticate "authenticate" "/etcdserverpb.Auth/Authenticate" ["auth/authenticate"],
    Health "health" "/grpc.health.v1.Health/Check" [],
    HealthWatch "health_watch" "/grpc.health.v1.Health/Watch" [],
    Probe "probe" [],
    Version "version" [],
    Other "other" [],
}

impl Method {
    /// Returns the call of a path, or `None` if the path does not belong to the etcd API.
    pub fn of(path: &str, query: Option<&str>) -> Option<(Self, Format)> {
        const PACKAGES: [&str; 4] = ["/etcdserverpb.", "/v3lockpb.", "/v3electionpb.", "/grpc."];
        const PROBE: (Method, Format) = (Method::Probe, Format::Json);
        match path {
            _ if path.starts_with("/v1/") => None,
            _ if PACKAGES.iter().any(|package| path.starts_with(package)) => Some((Self::of_grpc(path), Format::Grpc)),
            "/version" => Some((Self::Version, Format::Json)),
            "/health" => Some((Self::Health, Format::Json)),
            // Without etcd's parameters, this is the readiness probe of Annulus.
            "/readyz" => query?.split(['&', '=']).any(|name| matches!(name, "verbose" | "exclude")).then_some(PROBE),
            _ if path == "/livez" || path.starts_with("/livez/") || path.starts_with("/readyz/") => Some(PROBE),
            _ => Some((Self::of_json(path.strip_prefix("/v3/").or(path.strip_prefix("/v3beta/"))?), Format::Json)),
        }
    }

    /// Whether the call can have several responses.
    pub fn is_stream(self) -> bool {
        matches!(self, Self::Watch | Self::KeepAlive | Self::Observe | Self::HealthWatch | Self::Snapshot)
    }

    /// Whether the call can have several requests.
    pub fn is_duplex(self) -> bool {
        matches!(self, Self::Watch | Self::KeepAlive)
    }

    /// Whether the call has the HTTP method GET.
    pub fn is_get(self, format: Format) -> bool {
        format == Format::Json && matches!(self, Self::Health | Self::Probe | Self::Version)
    }

    /// Returns an error as the client must get it.
    ///
    /// etcd's clients resume a stream, and repeat a read or a change of a lease, only after `Unavailable`. By default they repeat no write of keys, so
    /// those keep `ResourceExhausted`, which implies that nothing was changed. So does a single call in JSON, whose status is then 429.
    pub fn report(self, format: Format, status: Status) -> Status {
        let writes_keys = matches!(self, Self::Put | Self::Txn | Self::DeleteRange | Self::Compact)
            || matches!(self, Self::Lock | Self::Unlock | Self::Campaign | Self::Proclaim | Self::Resign);
        if !status.is_busy() || !(self.is_stream() || format == Format::Grpc && !writes_keys) {
            return status;
        }
        // The Go client takes the code from the text, if the text is one of etcd.
        let status = if status == Status::TOO_MANY_REQUESTS { Status::busy("too many requests") } else { status };
        Status { code: Code::Unavailable, ..status }
    }
}

/// Returns the error for a path of [`Method::Other`].
pub fn unimplemented(path: &str, format: Format) -> Status {
    const REMEDIES: [(&str, &str); 5] = [
        ("cluster/member", "change the members with `annulus members`"),
        ("auth/", "manage access with `annulus access` and `annulus security`"),
        ("maintenance/hash", "compare the replicas with `annulus check`"),
        ("leader", "the store places its leaders itself, and `annulus status` shows them"),
        ("maintenance/downgrade", "change the release by restarting one `annulus node` at a time"),
    ];
    let path = path.to_ascii_lowercase();
    match REMEDIES.iter().find(|(part, _)| path.contains(part)) {
        Some((_, remedy)) => Status::new(Code::Unimplemented, format!("Annulus does not have this call; {remedy}")),
        None => {
            let code = if format == Format::Grpc { Code::Unimplemented } else { Code::NotFound };
            Status::new(code, "this call is unknown; Annulus serves the API of etcd 3.6")
        }
    }
}

/// Parses the header `grpc-timeout`.
pub fn parse_timeout(value: &[u8]) -> Result<Duration, Status> {
    let parsed = value.split_last().and_then(|(unit, digits)| {
        let number = u64::from(str::from_utf8(digits).ok()?.parse::<u32>().ok()?);
        Some(match unit {
            b'H' => Duration::from_secs(number * 3600),
            b'M' => Duration::from_secs(number * 60),
            b'S' => Duration::from_secs(number),
            b'm' => Duration::from_millis(number),
            b'u' => Duration::from_micros(number),
            b'n' => Duration::from_nanos(number),
            _ => return None,
        })
    });
    parsed.ok_or_else(|| Status::invalid("`grpc-timeout` must have up to 8 digits and a unit, such as `5S`"))
}
