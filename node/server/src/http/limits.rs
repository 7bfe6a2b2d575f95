//! What the edge allows, and the counters that hold it to that: connections, requests that wait for locks, and
//! bytes of bodies in memory.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use annulus_core::map::MAX_MEMBERS;
use annulus_core::partition::DEFAULT_MAX_VALUE_BYTES;
use annulus_http::{Memory, Problem, Quota, Reservation, Timeouts, upload};
use bytes::Bytes;
use hyper::body::Incoming;
use tokio::sync::{Semaphore, SemaphorePermit};

use crate::budgets::Budgets;
use crate::metrics::Metrics;
use crate::security::Security;

/// Name of this server in error messages.
pub(super) const SERVER: &str = "member";

const KIB: usize = 1024;

/// Largest list of members, in bytes: each has three addresses, a name and a zone of up to 255 bytes. JSON can take 6 bytes for one.
const MAX_ADMIN_BODY_BYTES: usize = MAX_MEMBERS * (5 * 255 * 6 + 512);

/// What the edge allows. One for the process.
#[derive(Debug, Clone)]
pub struct Limits {
    /// Budgets that the limits come from, to be logged and exported; `None` in tests.
    pub budgets: Option<Budgets>,
    /// Largest value, in bytes.
    pub max_value_bytes: usize,
    /// Largest body of an admin request, in bytes.
    pub max_admin_body_bytes: usize,
    /// Most connections open on the client port.
    pub max_connections: usize,
    /// Most connections open on the admin port, which stays reachable when the client port is full.
    pub max_admin_connections: usize,
    /// Most requests that wait for locks at once. Each may take a connection for as long as a day, so this is well below
    /// `max_connections`: the others are for those who don't wait.
    pub max_lock_waits: usize,
    /// Most bytes of bodies, coming and going, held at once.
    pub max_bytes_in_flight: usize,
    /// Maximum size of all replies to listings that are on their way and whose size is not known yet, in bytes.
    pub max_reply_bytes: usize,
    /// Most bytes of keys and values in one page of a listing; one item is always given.
    pub max_page_bytes: usize,
    /// How long a request head may take to arrive.
    pub header_timeout: Duration,
    /// How long a body may take to arrive.
    pub body_timeout: Duration,
    /// How long a client may leave its answer unread.
    pub write_timeout: Duration,
    /// How long a connection may be idle.
    pub idle_timeout: Duration,
    /// How long a client that is being turned away has to read why.
    pub linger_timeout: Duration,
    /// How long open requests have to end when the node stops.
    pub shutdown_timeout: Duration,
    /// How long a request waits for its answer unless it says otherwise.
    pub default_timeout: Duration,
    /// How long a request may ask to wait.
    pub max_timeout: Duration,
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
            max_connections: config.max_connections.as_usize(),
            max_lock_waits: config.max_connections.as_usize().div_ceil(2),
            ..Self::default()
        }
    }
}

impl Limits {
    pub(super) fn timeouts(&self) -> Timeouts {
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
pub(super) struct ReplyMemory {
    /// One permit for each KiB.
    free: Semaphore,
    all: u32,
}

impl ReplyMemory {
    fn new(bytes: usize) -> Self {
        let all = u32::try_from(bytes / KIB).unwrap_or(u32::MAX).max(1);
        Self { free: Semaphore::new(all as usize), all }
    }

    /// Waits until a reply of up to this many bytes may arrive. A reply that can be larger than the limit arrives alone.
    pub(super) async fn take(&self, bytes: usize) -> SemaphorePermit<'_> {
        let wanted = u32::try_from(bytes.div_ceil(KIB)).unwrap_or(u32::MAX).min(self.all);
        self.free.acquire_many(wanted).await.expect("the semaphore is never closed")
    }
}

/// What all I/O threads of the process share.
#[derive(Debug)]
pub struct Resources {
    pub(super) limits: Limits,
    pub(super) metrics: Arc<Metrics>,
    pub(super) security: Arc<Security>,
    pub(super) memory: Memory,
    pub(super) replies: ReplyMemory,
    pub(super) client_connections: Quota,
    pub(super) admin_connections: Quota,
    pub(super) lock_waits: Quota,
    /// The node is about to stop.
    leaving: AtomicBool,
}

impl Resources {
    /// The resources of this process.
    pub fn new(limits: Limits, metrics: Arc<Metrics>, security: Arc<Security>) -> Arc<Self> {
        if let Some(budgets) = &limits.budgets {
            budgets.log();
            budgets.register(&metrics);
        }
        let http = &metrics.http;
        Arc::new(Self {
            memory: Memory {
                quota: Quota::new(limits.max_bytes_in_flight, http.bytes_in_flight.clone()),
                server: SERVER,
            },
            replies: ReplyMemory::new(limits.max_reply_bytes),
            client_connections: Quota::new(limits.max_connections, http.client_connections.clone()),
            admin_connections: Quota::new(limits.max_admin_connections, http.admin_connections.clone()),
            lock_waits: Quota::new(limits.max_lock_waits, http.lock_waits.clone()),
            limits,
            metrics,
            security,
            leaving: AtomicBool::new(false),
        })
    }

    /// From now on each answer over HTTP/1.1 is the last of its connection: a client that was told so before the node stops
    /// sends nothing to a connection that is just being closed. HTTP/2 says it in time by itself.
    pub fn leave(&self) {
        self.leaving.store(true, Ordering::Relaxed);
    }

    /// Whether the node is about to stop.
    pub(super) fn is_leaving(&self) -> bool {
        self.leaving.load(Ordering::Relaxed)
    }

    /// Where everything is counted.
    pub fn metrics(&self) -> &Arc<Metrics> {
        &self.metrics
    }

    /// Reads the body of a request that has at most `limit` bytes. Keep the reservation until the request has its response.
    pub(super) async fn read_body(&self, body: &mut Incoming, limit: usize) -> Result<(Bytes, Reservation), Problem> {
        upload::read(body, upload::Limits { bytes: limit, memory: &self.memory, timeout: self.limits.body_timeout })
            .await
    }
}
