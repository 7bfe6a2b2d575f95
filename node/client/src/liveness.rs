//! Detects frozen members, whose connections stay open although they respond to nothing.
//!
//! ```text
//!  no response for a while ─▶ probe the member ─┬─ responds ─▶ keep waiting, and probe again later
//!                                               └─ silent ─▶ probe others ─┬─ all silent ─▶ keep waiting: this side is slow
//!                                                                          └─ one responds ─▶ the silent ones are frozen
//! ```
//!
//! A timeout can't do this: a request may wait for a lock, or have a timeout of minutes.

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use annulus_api::route::Route;
use bytes::Bytes;
use http::uri::{Authority, PathAndQuery};
use http::{HeaderMap, Method};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use crate::connection::{CONNECT_TIMEOUT, Failure};
use crate::reach::Reach;
use crate::transport::{Message, Transport};

/// Time without a response before the first probe, and between later ones.
const FIRST_PROBE_AFTER: Duration = Duration::from_millis(750);
const PROBE_INTERVAL: Duration = Duration::from_secs(2);
const PROBE_TIMEOUT: Duration = Duration::from_millis(1500);
/// Maximum number of probes of a frozen member. It may have been removed from the store.
const MAX_PROBES_WHILE_FROZEN: u32 = 100;

/// The result of a probe.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Health {
    Responds,
    Silent,
    /// The connection failed quickly. A member that shuts down still finishes its open requests.
    Failed,
}

/// The probes of one client.
#[derive(Debug)]
pub(crate) struct Liveness {
    transport: Transport,
    reach: Reach,
    probes: Mutex<HashMap<Authority, Arc<Probe>>>,
}

/// The probes of one address, which all calls share.
#[derive(Debug)]
struct Probe {
    address: Authority,
    /// The last result and its time. Locked during a probe.
    last: tokio::sync::Mutex<Option<(Instant, Health)>>,
    /// Whether a task waits for the member to respond again.
    is_frozen: AtomicBool,
}

impl Liveness {
    pub(crate) fn new(transport: Transport, reach: Reach) -> Self {
        Self { transport, reach, probes: Mutex::default() }
    }

    /// Waits until a member is found to be frozen. `others` returns addresses to compare it with.
    pub(crate) async fn frozen(&self, address: &Authority, others: impl Fn() -> Vec<Authority>) {
        sleep(FIRST_PROBE_AFTER).await;
        // Boxed, because almost all calls end before this.
        Box::pin(self.probe_until_frozen(address, others)).await;
    }

    async fn probe_until_frozen(&self, address: &Authority, others: impl Fn() -> Vec<Authority>) {
        let probe = self.probe(address);
        loop {
            let others = others();
            if !others.is_empty() && probe.health(&self.transport).await == Health::Silent {
                let results = self.probe_all(&others).await;
                if results.iter().any(|(health, _)| *health == Health::Responds) {
                    let silent = results.iter().filter(|(health, _)| *health == Health::Silent);
                    return silent.map(|(_, other)| other).chain([&probe]).for_each(|frozen| self.avoid(frozen));
                }
            }
            sleep(PROBE_INTERVAL).await;
        }
    }

    async fn probe_all(&self, addresses: &[Authority]) -> Vec<(Health, Arc<Probe>)> {
        let probes = addresses.iter().map(|address| {
            let (probe, transport) = (self.probe(address), self.transport.clone());
            async move { (probe.health(&transport).await, probe) }
        });
        probes.collect::<JoinSet<_>>().join_all().await
    }

    fn probe(&self, address: &Authority) -> Arc<Probe> {
        let new = || Arc::new(Probe { address: address.clone(), last: None.into(), is_frozen: false.into() });
        Arc::clone(
            self.probes.lock().unwrap_or_else(PoisonError::into_inner).entry(address.clone()).or_insert_with(new),
        )
    }

    /// Keeps calls away from a frozen member until it responds to a probe. The task ends with the client.
    fn avoid(&self, probe: &Arc<Probe>) {
        if probe.is_frozen.swap(true, Ordering::Relaxed) {
            return;
        }
        let (weak, transport, reach) = (Arc::downgrade(probe), self.transport.clone(), self.reach.clone());
        tokio::spawn(async move {
            for _ in 0..MAX_PROBES_WHILE_FROZEN {
                let Some(probe) = weak.upgrade() else { return };
                reach.keep_down(&probe.address, PROBE_INTERVAL + 2 * PROBE_TIMEOUT);
                sleep(PROBE_INTERVAL).await;
                match probe.health(&transport).await {
                    Health::Silent => continue,
                    Health::Responds => reach.mark_up(&probe.address),
                    Health::Failed => {}
                }
                break;
            }
            weak.upgrade().inspect(|probe| probe.is_frozen.store(false, Ordering::Relaxed));
        });
    }
}

impl Probe {
    /// Probes the member, unless another call has just done that.
    async fn health(&self, transport: &Transport) -> Health {
        let mut last = self.last.lock().await;
        if let Some((_, health)) = last.filter(|(at, _)| at.elapsed() < FIRST_PROBE_AFTER) {
            return health;
        }
        let path = PathAndQuery::from_static(Route::Health.path());
        let message = Message { method: Method::GET, path, headers: HeaderMap::new(), body: Bytes::new() };
        let started = Instant::now();
        let health = match transport.send(&self.address, &message, started + PROBE_TIMEOUT).await {
            Ok(_) => Health::Responds,
            Err(Failure::NoReply(_)) => Health::Silent,
            Err(_) if started.elapsed() >= CONNECT_TIMEOUT => Health::Silent,
            Err(_) => Health::Failed,
        };
        *last = Some((Instant::now(), health));
        health
    }
}
