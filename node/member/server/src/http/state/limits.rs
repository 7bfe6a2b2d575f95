//! Limits and timeouts of the HTTP server.

use std::net::SocketAddr;
use std::time::Duration;

use annulus_core::map::MAX_MEMBERS;
use annulus_core::partition::DEFAULT_MAX_VALUE_BYTES;
use annulus_http::Timeouts;
use annulus_types::keyspace::RequestLimits;
use tokio::sync::{Semaphore, SemaphorePermit};

use crate::budgets::Budgets;
use crate::config::Origins;

const KIB: usize = 1024;

/// Largest list of members, in bytes: each has three addresses, a name and a zone of up to 255 bytes. JSON can take 6 bytes for one.
const MAX_ADMIN_BODY_BYTES: usize = MAX_MEMBERS * (5 * 255 * 6 + 512);

/// Limits and timeouts of the HTTP server, for the whole process.
#[derive(Debug, Clone)]
pub struct Limits {
    /// Budgets that the limits come from, to be logged and exported; `None` in tests.
    pub budgets: Option<Budgets>,
    /// Largest value, in bytes.
    pub max_value_bytes: usize,
    /// Largest body of an admin request, in bytes.
    pub max_admin_body_bytes: usize,
    /// Maximum number of open connections on the client port.
    pub max_connections: usize,
    /// The admin port has its own limit, so that it stays reachable when the client port is full.
    pub max_admin_connections: usize,
    /// Maximum number of requests that wait for locks. Each can occupy a connection for a day, so this is well below
    /// `max_connections`.
    pub max_lock_waits: usize,
    /// Maximum total size of request and response bodies in memory.
    pub max_bytes_in_flight: usize,
    /// Memory for listing replies that are in flight and whose size is not known yet.
    pub max_reply_bytes: usize,
    /// Maximum size of the keys and values in one page of a listing. One item is always allowed.
    pub max_page_bytes: usize,
    /// Time to receive the head of a request.
    pub header_timeout: Duration,
    /// Time to receive the body of a request.
    pub body_timeout: Duration,
    /// Time for which a client may leave its response unread.
    pub write_timeout: Duration,
    pub idle_timeout: Duration,
    /// Time for a rejected client to read the error before its connection is closed.
    pub linger_timeout: Duration,
    /// Time for open requests to finish at shutdown.
    pub shutdown_timeout: Duration,
    /// Timeout of a request without the `timeout` parameter.
    pub default_timeout: Duration,
    /// Maximum of the `timeout` parameter.
    pub max_timeout: Duration,
    pub watches: WatchLimits,
    /// Whether the client port serves the web console.
    pub console: bool,
    /// The addresses of the client, admin and peer ports.
    pub listeners: Vec<SocketAddr>,
}

/// Limits of the watches of a member.
#[derive(Debug, Clone)]
pub struct WatchLimits {
    pub max_open: usize,
    /// Maximum number of watches over HTTP/1. Each needs a file descriptor.
    pub max_connections: usize,
    /// Memory for the recent events that watches share.
    pub recent_bytes: usize,
    /// Memory that the lanes have for the history of changes.
    pub history_bytes: usize,
    /// Time for which a request to a replica waits for a change. It must be longer than a tick of the lanes.
    pub poll_timeout: Duration,
    pub allowed_origins: Origins,
}

impl Default for WatchLimits {
    fn default() -> Self {
        Self {
            max_open: 4096,
            max_connections: 4096,
            recent_bytes: 4 * 1024 * 1024,
            history_bytes: 16 * 1024 * 1024,
            poll_timeout: Duration::from_secs(1),
            allowed_origins: Origins::default(),
        }
    }
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            budgets: None,
            max_value_bytes: DEFAULT_MAX_VALUE_BYTES,
            max_admin_body_bytes: MAX_ADMIN_BODY_BYTES,
            max_connections: 4096,
            max_admin_connections: 64,
            max_lock_waits: 2048,
            max_bytes_in_flight: 256 * 1024 * 1024,
            max_reply_bytes: 64 * 1024 * 1024,
            max_page_bytes: 4 * 1024 * 1024,
            header_timeout: Duration::from_secs(10),
            body_timeout: Duration::from_secs(30),
            write_timeout: Duration::from_secs(30),
            idle_timeout: Duration::from_secs(120),
            linger_timeout: Duration::from_secs(2),
            shutdown_timeout: Duration::from_secs(10),
            default_timeout: Duration::from_secs(5),
            max_timeout: Duration::from_secs(60),
            watches: WatchLimits::default(),
            console: true,
            listeners: Vec::new(),
        }
    }
}

impl From<&crate::config::Config> for Limits {
    fn from(config: &crate::config::Config) -> Self {
        let budgets = Budgets::of_process();
        Self {
            budgets: Some(budgets),
            max_bytes_in_flight: budgets.bodies,
            max_reply_bytes: budgets.replies,
            max_value_bytes: config.max_value_bytes.as_usize(),
            console: config.console,
            listeners: vec![config.client_listen, config.admin_listen, config.peer_listen],
            watches: WatchLimits {
                max_open: budgets.watches,
                max_connections: budgets.watches,
                recent_bytes: budgets.recent_events,
                history_bytes: budgets.history,
                poll_timeout: WatchLimits::default().poll_timeout.max(config.election_timeout.get()),
                allowed_origins: config.allowed_origins.clone(),
            },
            ..Self::default().with_max_connections(config.max_connections.as_usize())
        }
    }
}

impl Limits {
    /// Sets the number of client connections. At most half of them can wait for locks, so that holders can still connect.
    pub(crate) fn with_max_connections(self, max_connections: usize) -> Self {
        Self { max_connections, max_lock_waits: max_connections.div_ceil(2), ..self }
    }

    /// Returns the highest limits of a keyspace that the memory for bodies allows. A request as JSON takes up to three quarters of it,
    /// and the decoded operations of a transaction take up to half.
    pub(crate) fn largest_requests(&self) -> RequestLimits {
        let (bodies, RequestLimits { bytes, operations }) = (self.max_bytes_in_flight as u64, RequestLimits::DEFAULT);
        RequestLimits { bytes: (bodies / 4).max(bytes), operations: (bodies / 6144).max(operations) }
    }

    pub(crate) fn timeouts(&self) -> Timeouts {
        Timeouts {
            header: self.header_timeout,
            write: self.write_timeout,
            idle: self.idle_timeout,
            linger: self.linger_timeout,
        }
    }
}

/// Memory for replies whose size is not known before they arrive. Requests wait for it in their order, because a reply is usually much
/// smaller than the largest possible one and arrives soon.
#[derive(Debug)]
pub(crate) struct ReplyMemory {
    /// One permit for each KiB.
    free: Semaphore,
    all: u32,
}

impl ReplyMemory {
    pub(crate) fn new(bytes: usize) -> Self {
        let all = u32::try_from(bytes / KIB).unwrap_or(u32::MAX).max(1);
        Self { free: Semaphore::new(all as usize), all }
    }

    /// Waits until a reply of up to this many bytes may arrive. A reply that can be larger than the limit arrives alone.
    pub(crate) async fn take(&self, bytes: usize) -> SemaphorePermit<'_> {
        let wanted = u32::try_from(bytes.div_ceil(KIB)).unwrap_or(u32::MAX).min(self.all);
        self.free.acquire_many(wanted).await.expect("the semaphore is never closed")
    }
}
