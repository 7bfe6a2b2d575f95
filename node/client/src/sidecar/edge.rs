//! The state that all connections and handlers of a sidecar share.

use std::fmt;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::Instant;

use super::limits::Resources;
use super::locks::Locks;
use super::metrics::{Counts, Metrics};
use crate::client::Client;

/// State shared by all connections.
#[derive(Debug)]
pub(super) struct Edge {
    pub(super) client: Client,
    pub(super) locks: Arc<Locks>,
    pub(super) resources: Resources,
    pub(super) metrics: Arc<Metrics>,
    #[cfg(feature = "tls")]
    pub(super) status_tls: Option<annulus_tls::ServerTls>,
    pub(super) other_metrics: Option<OtherMetrics>,
    /// The time of the last response from a leader.
    reached: Mutex<Option<Instant>>,
    /// Locked while a readiness check of the store is in flight.
    pub(super) probing: tokio::sync::Mutex<()>,
    stopping: watch::Sender<bool>,
}

/// Writes the metrics of another part of the process.
pub(super) struct OtherMetrics(pub(super) Box<dyn Fn(&mut String) + Send + Sync>);

impl fmt::Debug for OtherMetrics {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("OtherMetrics")
    }
}

impl Edge {
    pub(super) fn new(client: Client, locks: Arc<Locks>, resources: Resources, metrics: Arc<Metrics>) -> Self {
        let (reached, probing, stopping) = (Mutex::default(), tokio::sync::Mutex::default(), watch::Sender::new(false));
        Self {
            client,
            locks,
            resources,
            metrics,
            #[cfg(feature = "tls")]
            status_tls: None,
            other_metrics: None,
            reached,
            probing,
            stopping,
        }
    }

    /// Starts the shutdown. HTTP/1.1 connections close after their next response, and all waits for locks end.
    pub(super) fn stop(&self) {
        self.stopping.send_replace(true);
    }

    pub(super) fn is_stopping(&self) -> bool {
        *self.stopping.borrow()
    }

    /// Becomes true when the sidecar stops.
    pub(super) fn stopping(&self) -> watch::Receiver<bool> {
        self.stopping.subscribe()
    }

    /// Waits until the shutdown starts.
    pub(super) async fn stopped(&self) {
        // Cannot fail, because `self` owns the sender.
        let _ = self.stopping.subscribe().wait_for(|stop| *stop).await;
    }

    /// Records a response from a leader.
    pub(super) fn reached(&self) {
        *self.reached.lock().unwrap_or_else(PoisonError::into_inner) = Some(Instant::now());
    }

    /// Returns whether a leader has responded within `time`.
    pub(super) fn reached_within(&self, time: Duration) -> bool {
        let reached = *self.reached.lock().unwrap_or_else(PoisonError::into_inner);
        reached.is_some_and(|reached| reached.elapsed() < time)
    }

    /// Returns the current values for the metrics.
    pub(super) fn counts(&self) -> Counts {
        Counts {
            in_flight: self.resources.in_flight.used(),
            lock_waits: self.resources.lock_waits.used(),
            connections: self.resources.connections.used(),
            watches: self.resources.watches.used(),
            locks: self.locks.count(),
            lost: self.locks.losses(),
            retries: self.client.directory().retries(),
        }
    }
}
