//! What a sidecar allows, and the counters that hold it to that.

use std::time::Duration;

use annulus_http::route::{Port, Relay, Route};
use annulus_http::{Kind, Memory, Problem, Quota, Reservation, Timeouts, upload};
use annulus_types::key::MAX_VALUE_BYTES;
use bytes::Bytes;
use hyper::body::Incoming;
use prometheus_client::metrics::gauge::Gauge;

use super::memory::default_memory;
use crate::answer_memory::AnswerMemory;
use crate::transport::MAX_ANSWER_BYTES;

/// Largest body of a write of a key, in bytes. The store may be configured for less, and says so then.
pub(super) const MAX_KEY_BODY_BYTES: usize = MAX_VALUE_BYTES;
/// Largest body of a request for a lock.
pub(super) const MAX_LOCK_BODY_BYTES: usize = 16 * 1024;
/// Open files that are not connections of clients or to the store, such as listeners and name lookups.
const OWN_FILES: usize = 64;
/// Name of this server in error messages.
pub(super) const SERVER: &str = "sidecar";

/// What a sidecar allows.
#[derive(Debug, Clone)]
pub(super) struct Limits {
    /// Most connections open on the application's port, or its socket.
    pub(super) connections: usize,
    /// Most connections open on the status port.
    pub(super) status_connections: usize,
    /// Most requests that are on their way to the store at once.
    pub(super) in_flight: usize,
    /// Most of these whose answers may have many values.
    pub(super) lists: usize,
    /// Most requests that wait for locks at once.
    pub(super) lock_waits: usize,
    /// Most bytes of bodies held at once, of requests and of answers.
    pub(super) bytes: usize,
    /// How long a body may take to arrive.
    pub(super) body_timeout: Duration,
    pub(super) timeouts: Timeouts,
    /// How long open requests have to end when the sidecar stops, and how long its locks have then to be given up.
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
    /// These limits, or lower ones if the process can have only this many open files. Half of the files are for connections to the
    /// store, so that accepted requests can be forwarded.
    pub(super) fn fit(self, files: usize) -> Self {
        let half = files.saturating_sub(OWN_FILES + self.status_connections) / 2;
        let connections = self.connections.min(half).max(1);
        if connections < self.connections {
            tracing::warn!(
                files,
                connections,
                "few open files are allowed, so fewer connections are accepted; raise the limit (ulimit -n)"
            );
        }
        let in_flight = self.in_flight.min(half / 2).max(1);
        let lock_waits = self.lock_waits.min(half / 2).max(1);
        Self { connections, in_flight, lock_waits, ..self }
    }
}

/// What all connections share.
#[derive(Debug)]
pub(super) struct Resources {
    pub(super) limits: Limits,
    pub(super) connections: Quota,
    pub(super) status_connections: Quota,
    pub(super) in_flight: Quota,
    pub(super) lists: Quota,
    pub(super) lock_waits: Quota,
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
            memory: Memory { quota: quota(limits.bytes), server: SERVER },
            limits,
        }
    }

    /// The connections of a port.
    pub(super) fn slots(&self, port: Port) -> &Quota {
        if port == Port::SidecarStatus { &self.status_connections } else { &self.connections }
    }

    /// Takes a place among the requests that are on their way.
    pub(super) fn admit(&self, route: Route) -> Result<(Reservation, Option<Reservation>), Problem> {
        let place = take(&self.in_flight, self.limits.in_flight, "requests are on their way")?;
        let is_list = route.declaration().relay == Relay::AnyMemberForList;
        let list = is_list.then(|| take(&self.lists, self.limits.lists, "lists are on their way"));
        Ok((place, list.transpose()?))
    }

    /// Takes a place among those who wait for a lock.
    pub(super) fn admit_wait(&self) -> Result<Reservation, Problem> {
        take(&self.lock_waits, self.limits.lock_waits, "requests wait for locks")
    }

    /// Memory for the response to one request, as part of the memory of all bodies.
    pub(super) fn room(&self) -> AnswerMemory {
        AnswerMemory::of(&self.memory.quota, MAX_ANSWER_BYTES)
    }

    /// Reads the body of a request that has at most `limit` bytes. Keep the reservation until the request has its response.
    pub(super) async fn read_body(&self, body: &mut Incoming, limit: usize) -> Result<(Bytes, Reservation), Problem> {
        upload::read(body, upload::Limits { bytes: limit, memory: &self.memory, timeout: self.limits.body_timeout })
            .await
    }
}

fn take(quota: &Quota, limit: usize, what: &str) -> Result<Reservation, Problem> {
    quota.take(1).ok_or_else(|| {
        let detail = format!("{limit} {what} through this sidecar already, and it takes no more; nothing was changed");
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
    fn more_requests_than_there_is_room_for_are_told_to_come_back() {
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
    async fn requests_and_answers_share_one_memory() {
        let resources = Resources::new(Limits { bytes: 100, ..Limits::default() });
        let room = resources.room();
        let answer = |bytes| room.collect(Full::new(Bytes::from(vec![0; bytes])));
        let request = resources.memory.reserve(60).unwrap();
        assert!(answer(41).await.is_err(), "the request takes it");
        let answered = answer(40).await.unwrap_or_default();
        let refused = resources.memory.reserve(1).unwrap_err();
        assert_eq!(refused.kind(), Kind::Overloaded);
        assert!(refused.into_response().headers().contains_key(RETRY_AFTER));
        drop((request, answered));
        assert!(answer(100).await.is_ok() && answer(101).await.is_err());
    }
}
