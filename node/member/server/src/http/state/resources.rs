//! The quotas that enforce the limits: connections, lock waits, and memory for bodies.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use annulus_http::{Memory, Problem, Quota, RequestBody, Reservation, upload};
use bytes::Bytes;
use tokio::sync::{Mutex, Semaphore};

use super::etcd_quotas::Quotas;
use super::insight::InsightState;
use super::limits::{Limits, ReplyMemory};
use super::returned_revisions::ReturnedRevisions;
use super::snapshots::Snapshots;
use super::watch_hub::Hub;
use super::watchdog::Watchdog;
use crate::activity::Activity;
use crate::activity::leases::LeaseClients;
use crate::activity::watches::OpenWatches;
use crate::limiting::Limiter;
use crate::metrics::Metrics;
use crate::security::Security;

/// Name of this server in error messages.
pub(crate) const SERVER: &str = "member";

/// Number of parts of backups that a member writes at the same time. Each needs memory for its upload.
const MAX_BACKUP_PARTS: usize = 2;

/// Limits, quotas and metrics that all I/O threads share.
#[derive(Debug)]
pub struct Resources {
    pub(crate) limits: Limits,
    pub(crate) metrics: Arc<Metrics>,
    pub(crate) security: Arc<Security>,
    pub(crate) memory: Memory,
    pub(crate) replies: ReplyMemory,
    pub(crate) client_connections: Quota,
    pub(crate) admin_connections: Quota,
    pub(crate) lock_waits: Quota,
    pub(crate) watches: Hub,
    pub(crate) open_watches: Arc<OpenWatches>,
    pub(crate) lease_clients: LeaseClients,
    pub(crate) etcd: Quotas,
    pub(crate) returned_revisions: ReturnedRevisions,
    pub(crate) activity: Activity,
    pub(crate) limiter: Limiter,
    pub(crate) watchdog: Watchdog,
    pub(crate) insight: InsightState,
    /// Held while this member creates a moment.
    pub(crate) new_moment: Mutex<()>,
    pub(crate) snapshots: Snapshots,
    pub(crate) backup_parts: Arc<Semaphore>,
    /// The node is about to stop.
    leaving: AtomicBool,
}

impl Resources {
    /// Creates the quotas for `limits`, and logs and exports the memory budgets.
    pub fn new(limits: Limits, metrics: Arc<Metrics>, security: Arc<Security>, activity: Activity) -> Arc<Self> {
        if let Some(budgets) = &limits.budgets {
            budgets.log();
            budgets.register(&metrics);
        }
        let http = &metrics.http;
        let bodies = Quota::new(limits.max_bytes_in_flight, http.bytes_in_flight.clone());
        Arc::new(Self {
            etcd: Quotas::new(limits.watches.max_open, bodies.clone()),
            memory: Memory { quota: bodies, server: SERVER },
            replies: ReplyMemory::new(limits.max_reply_bytes),
            client_connections: Quota::new(limits.max_connections, http.client_connections.clone()),
            admin_connections: Quota::new(limits.max_admin_connections, http.admin_connections.clone()),
            lock_waits: Quota::new(limits.max_lock_waits, http.lock_waits.clone()),
            watches: Hub::new(&limits, &metrics),
            open_watches: Arc::default(),
            lease_clients: LeaseClients::new(limits.watches.max_open),
            new_moment: Mutex::default(),
            snapshots: Snapshots::default(),
            backup_parts: Arc::new(Semaphore::new(MAX_BACKUP_PARTS)),
            returned_revisions: ReturnedRevisions::default(),
            activity,
            limiter: Limiter::default(),
            watchdog: Watchdog::default(),
            insight: InsightState::default(),
            limits,
            metrics,
            security,
            leaving: AtomicBool::new(false),
        })
    }

    /// Closes each HTTP/1.1 connection after its next response, so that no client sends a request while the shutdown
    /// closes its connection. HTTP/2 has GOAWAY for this.
    pub fn leave(&self) {
        self.leaving.store(true, Ordering::Relaxed);
    }

    /// Whether the node is about to stop.
    pub(crate) fn is_leaving(&self) -> bool {
        self.leaving.load(Ordering::Relaxed)
    }

    /// Returns the metrics of the process.
    pub fn metrics(&self) -> &Arc<Metrics> {
        &self.metrics
    }

    /// Reads the body of a request that has at most `limit` bytes. Keep the reservation until the request has its response.
    pub(crate) async fn read_body(
        &self,
        body: &mut RequestBody,
        limit: usize,
    ) -> Result<(Bytes, Reservation), Problem> {
        upload::read(body, upload::Limits { bytes: limit, memory: &self.memory, timeout: self.limits.body_timeout })
            .await
    }
}
