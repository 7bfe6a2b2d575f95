//! The sidecar's resource limits, and the quotas that enforce them.

use std::time::Duration;

use annulus_api::problem::Kind;
use annulus_api::route::{Port, Relay, Route};
use annulus_http::{Memory, Problem, Quota, RequestBody, Reservation, Timeouts, upload};
use annulus_types::key::MAX_VALUE_BYTES;
use bytes::Bytes;
use prometheus_client::metrics::gauge::Gauge;

use super::memory::default_memory;
use crate::response_memory::ResponseMemory;
use crate::transport::MAX_RESPONSE_BYTES;

/// Maximum body size of a write. The store may enforce a lower limit.
pub(super) const MAX_KEY_BODY_BYTES: usize = MAX_VALUE_BYTES;
/// Largest body of a request for a lock.
pub(super) const MAX_LOCK_BODY_BYTES: usize = 16 * 1024;
/// Open files that are not connections of clients or to the store, such as listeners and name lookups.
const OWN_FILES: usize = 64;
/// Name of this server in error messages.
pub(super) const SERVER: &str = "sidecar";

#[derive(Debug, Clone)]
pub(super) struct Limits {
    /// Maximum number of connections on the application port or socket.
    pub(super) connections: usize,
    pub(super) status_connections: usize,
    /// Maximum number of concurrent requests to the store.
    pub(super) in_flight: usize,
    /// Maximum number of in-flight requests that can return many values.
    pub(super) lists: usize,
    /// Maximum number of requests that wait for locks.
    pub(super) lock_waits: usize,
    /// Maximum number of watches.
    pub(super) watches: usize,
    /// Total memory for request and response bodies.
    pub(super) bytes: usize,
    /// Timeout for receiving a request body.
    pub(super) body_timeout: Duration,
    pub(super) timeouts: Timeouts,
    /// At shutdown, the timeout for open requests, and then again for releasing the locks.
    pub(super) shutdown_timeout: Duration,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            connections: 1024,
            status_connections: 64,
            in_flight: 512,
            lists: 16,
            lock_waits: 512,
            watches: 256,
            bytes: default_memory(),
            body_timeout: Duration::from_secs(30),
            timeouts: Timeouts {
                header: Duration::from_secs(10),
                write: Duration::from_secs(30),
                idle: Duration::from_secs(120),
                linger: Duration::from_secs(2),
            },
            shutdown_timeout: Duration::from_secs(5),
        }
    }
}

impl Limits {
    /// Lowers the limits to fit the open file limit. Half of the files are reserved for connections to the store, so
    /// that accepted requests can be forwarded.
    pub(super) fn fit(self, files: usize) -> Self {
        let half = files.saturating_sub(OWN_FILES + self.status_connections) / 2;
        let connections = self.connections.min(half).max(1);
        if connections < self.connections {
            tracing::warn!(
                files,
                connections,
                "the open file limit is low, so fewer connections are accepted; raise the limit (ulimit -n)"
            );
        }
        let in_flight = self.in_flight.min(half / 2).max(1);
        let lock_waits = self.lock_waits.min(half / 2).max(1);
        let watches = self.watches.min(half / 2).max(1);
        Self { connections, in_flight, lock_waits, watches, ..self }
    }
}

/// Quotas shared by all connections.
#[derive(Debug)]
pub(super) struct Resources {
    pub(super) limits: Limits,
    pub(super) connections: Quota,
    pub(super) status_connections: Quota,
    pub(super) in_flight: Quota,
    pub(super) lists: Quota,
    pub(super) lock_waits: Quota,
    pub(super) watches: Quota,
    pub(super) memory: Memory,
}

impl Resources {
    pub(super) fn new(limits: Limits) -> Self {
        let quota = |limit| Quota::new(limit, Gauge::default());
        Self {
            connections: quota(limits.connections),
            status_connections: quota(limits.status_connections),
            in_flight: quota(limits.in_flight),
            lists: quota(limits.lists),
            lock_waits: quota(limits.lock_waits),
            watches: quota(limits.watches),
            memory: Memory { quota: quota(limits.bytes), server: SERVER },
            limits,
        }
    }

    /// Returns the connection quota of a port.
    pub(super) fn slots(&self, port: Port) -> &Quota {
        if port == Port::SidecarStatus { &self.status_connections } else { &self.connections }
    }

    /// Reserves a slot for an in-flight request.
    pub(super) fn admit(&self, route: Route) -> Result<(Reservation, Option<Reservation>), Problem> {
        let slot = take(&self.in_flight, self.limits.in_flight, "requests in flight")?;
        let is_list = route.declaration().relay == Relay::AnyMemberForList;
        let list = is_list.then(|| take(&self.lists, self.limits.lists, "list requests in flight"));
        Ok((slot, list.transpose()?))
    }

    /// Reserves a slot for a request that waits for a lock.
    pub(super) fn admit_wait(&self) -> Result<Reservation, Problem> {
        take(&self.lock_waits, self.limits.lock_waits, "requests waiting for locks")
    }

    /// Reserves a slot for a watch.
    pub(super) fn admit_watch(&self) -> Result<Reservation, Problem> {
        self.watches.take(1).ok_or_else(|| {
            let limit = self.limits.watches;
            let detail = format!("the limit is {limit} watches for one sidecar; watch several prefixes at once");
            Problem::temporary(Kind::TooManyWatches, detail).with("limit", limit)
        })
    }

    /// Returns the memory limit for one response, charged to the shared quota.
    pub(super) fn response_memory(&self) -> ResponseMemory {
        ResponseMemory::of(&self.memory.quota, MAX_RESPONSE_BYTES)
    }

    /// Reads the body of a request that has at most `limit` bytes. Keep the reservation until the request has its response.
    pub(super) async fn read_body(
        &self,
        body: &mut RequestBody,
        limit: usize,
    ) -> Result<(Bytes, Reservation), Problem> {
        upload::read(body, upload::Limits { bytes: limit, memory: &self.memory, timeout: self.limits.body_timeout })
            .await
    }
}

fn take(quota: &Quota, limit: usize, what: &str) -> Result<Reservation, Problem> {
    quota.take(1).ok_or_else(|| {
        let detail = format!("the sidecar has reached its limit of {limit} {what}; nothing was changed");
        Problem::temporary(Kind::Overloaded, detail).with("limit", limit)
    })
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use http::header::RETRY_AFTER;
    use http_body_util::Full;

    use super::*;

    #[test]
    fn requests_over_the_limit_are_rejected_as_overloaded() {
        let resources = Resources::new(Limits { in_flight: 3, lists: 1, ..Limits::default() });
        let list = resources.admit(Route::List).unwrap();
        assert_eq!(resources.admit(Route::Locks).unwrap_err().kind(), Kind::Overloaded);
        let _key = (resources.admit(Route::Key).unwrap(), resources.admit(Route::Key).unwrap());
        assert_eq!(resources.admit(Route::Key).unwrap_err().kind(), Kind::Overloaded);
        drop(list);
        assert!(resources.admit(Route::List).is_ok());
    }

    #[test]
    fn half_of_the_open_files_are_for_connections_to_the_store() {
        let fit = |files| {
            let limits = Limits::default().fit(files);
            (limits.connections, limits.in_flight, limits.lock_waits)
        };
        assert_eq!(fit(usize::MAX), (1024, 512, 512));
        assert_eq!(fit(1024), (448, 224, 224));
        assert_eq!(fit(10), (1, 1, 1));
        for files in 140..3000 {
            let (connections, in_flight, lock_waits) = fit(files);
            assert!(OWN_FILES + 64 + connections + in_flight + lock_waits <= files, "{files}");
        }
    }

    #[tokio::test]
    async fn requests_and_responses_share_one_memory_quota() {
        let resources = Resources::new(Limits { bytes: 100, ..Limits::default() });
        let response_memory = resources.response_memory();
        let reply = |bytes| response_memory.collect(Full::new(Bytes::from(vec![0; bytes])));
        let request = resources.memory.reserve(60).unwrap();
        assert!(reply(41).await.is_err(), "the request uses the memory");
        let answered = reply(40).await.unwrap_or_default();
        let refused = resources.memory.reserve(1).unwrap_err();
        assert_eq!(refused.kind(), Kind::Overloaded);
        assert!(refused.into_response().headers().contains_key(RETRY_AFTER));
        drop((request, answered));
        assert!(reply(100).await.is_ok() && reply(101).await.is_err());
    }
}
