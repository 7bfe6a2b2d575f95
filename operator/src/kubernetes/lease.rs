//! Leader election: only the operator that holds the Lease acts.
//!
//! ```text
//!  standby ──free, released, or unchanged for its duration──▶ holding ──renewed every 3 s──┐
//!     ▲                                                        │  ▲────────────────────────┘
//!     └───────── the process exits ◀── not renewed in time ────┘
//! ```
//!
//! Every change of a store carries the generation of the lease as a fence, so members reject late requests of a
//! replaced operator. After a suspension of its machine, the holder renews at once, and exits if another operator has
//! taken the lease.
//!
//! # Invariants
//!
//! - Clocks of two machines are never compared to detect expiry. A lease has expired when it has not changed for its
//!   duration on the local clock.
//! - The generation never decreases, because stores would then reject the operator. Its high bits are the creation time
//!   of the Lease, and its low bits count the holders. The highest generation is also stored in the annotation
//!   `annulus.dev/generation`, in case a user resets that count.
//!
//! # Why not `kube-lease-manager`
//!
//! In version 0.13, a holder that cannot reach the API server still considers itself the leader. This implementation
//! exits before another operator can acquire the lease.

use std::collections::BTreeMap;
use std::time::Duration;

use annulus_clock::{BootInstant, resumed};
use annulus_crds::annotations;
use k8s_openapi::api::coordination::v1::{Lease, LeaseSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::MicroTime;
use k8s_openapi::jiff::Timestamp;
use kube::ResourceExt;
use kube::api::{Api, ObjectMeta, PostParams};
use tokio::time::{Instant, sleep, timeout};

use crate::kubernetes::absence::{Find, is_absent};

/// Time for which a lease is valid after a renewal.
pub const DURATION: Duration = Duration::from_secs(10);
const RENEW_EVERY: Duration = Duration::from_secs(3);
const RETRY_EVERY: Duration = Duration::from_secs(1);
/// The holder exits if it could not renew for this long.
const GIVE_UP_AFTER: Duration = Duration::from_secs(7);
/// Minimum timeout of a renewal, even after a suspension that outlasted the lease.
const MIN_RENEW_TIMEOUT: Duration = Duration::from_secs(1);
const POLL_EVERY: Duration = Duration::from_secs(1);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);
/// Low bits of the generation that count holders. A recreated Lease counts from 0, so its creation time fills the high
/// bits.
const GENERATION_BITS: u32 = 20;
/// Maximum time by which the local clock may lag behind the API server, which sets creation times.
const MAX_CLOCK_SKEW_S: i64 = 365 * 24 * 60 * 60;

/// Client that acquires, renews and releases the Lease.
#[derive(Clone)]
pub struct Leases {
    api: Api<Lease>,
    name: String,
    identity: String,
}

/// A lease that this process holds.
#[derive(Debug, Clone)]
pub struct Held {
    lease: Lease,
    /// Increases with every holder, even if the Lease is deleted and recreated.
    pub generation: u64,
}

impl Leases {
    /// Creates a client for the Lease `name`, with `identity` as the holder.
    pub fn new(api: Api<Lease>, name: String, identity: String) -> Self {
        Self { api, name, identity }
    }

    /// Waits until this process holds the lease.
    pub async fn acquire(&self) -> Held {
        let mut watched: Option<(String, Instant)> = None;
        loop {
            match timeout(REQUEST_TIMEOUT, self.try_acquire(&mut watched)).await {
                Ok(Ok(Some(held))) => return held,
                Ok(Ok(None)) => {}
                Ok(Err(error)) => {
                    tracing::warn!(%error, lease = self.name, "could not read or acquire the lease; retrying")
                }
                Err(_) => tracing::warn!(lease = self.name, "timed out while acquiring the lease; retrying"),
            }
            sleep(POLL_EVERY).await;
        }
    }

    /// Acquires the lease if it is free. `watched` is the last resource version and the time when it was first seen.
    async fn try_acquire(&self, watched: &mut Option<(String, Instant)>) -> kube::Result<Option<Held>> {
        let Some(lease) = self.api.find(&self.name).await? else {
            // The generation depends on the creation time, so only the first renewal can record it.
            let lease = Lease {
                metadata: ObjectMeta { name: Some(self.name.clone()), ..ObjectMeta::default() },
                spec: Some(self.spec(0)),
            };
            let created = self.api.create(&PostParams::default(), &lease).await?;
            return Ok(Some(Held { generation: computed_generation(&created), lease: created }));
        };
        let spec = lease.spec.clone().unwrap_or_default();
        let holder = spec.holder_identity.unwrap_or_default();
        let version = lease.resource_version().unwrap_or_default();
        let since = match watched {
            Some((known, since)) if *known == version => *since,
            _ => {
                *watched = Some((version, Instant::now()));
                Instant::now()
            }
        };
        let lasts = spec.lease_duration_seconds.and_then(|seconds| u64::try_from(seconds).ok());
        let lasts = lasts.map_or(DURATION, Duration::from_secs);
        if !holder.is_empty() && since.elapsed() < lasts {
            return Ok(None);
        }
        tracing::info!(lease = self.name, before = holder, "the lease is free; acquiring it");
        let transitions = spec.lease_transitions.unwrap_or_default().max(0).saturating_add(1);
        let before = recorded(&lease);
        let mut taken = Lease { spec: Some(self.spec(transitions)), ..lease };
        let generation = computed_generation(&taken).max(before.saturating_add(1));
        record(&mut taken, generation);
        // The resource version ensures that only one candidate wins.
        match self.api.replace(&self.name, &PostParams::default(), &taken).await {
            Ok(lease) => Ok(Some(Held { lease, generation })),
            Err(kube::Error::Api(status)) if status.is_conflict() => Ok(None),
            Err(error) => Err(error),
        }
    }

    fn spec(&self, transitions: i32) -> LeaseSpec {
        LeaseSpec {
            holder_identity: Some(self.identity.clone()),
            lease_duration_seconds: i32::try_from(DURATION.as_secs()).ok(),
            acquire_time: Some(MicroTime(Timestamp::now())),
            renew_time: Some(MicroTime(Timestamp::now())),
            lease_transitions: Some(transitions),
            ..LeaseSpec::default()
        }
    }

    /// Renews the lease until it is lost, and returns the reason.
    pub async fn keep(&self, held: &mut Held) -> String {
        let mut renewed = Renewed::now();
        loop {
            // Retry sooner after a failure.
            let age = renewed.age();
            tokio::select! {
                () = sleep(if age < RENEW_EVERY { RENEW_EVERY - age } else { RETRY_EVERY }) => {}
                () = resumed() => {}
            }
            let sent = Renewed::now();
            let mut lease = held.lease.clone();
            record(&mut lease, held.generation);
            if let Some(spec) = &mut lease.spec {
                spec.renew_time = Some(MicroTime(Timestamp::now()));
            }
            let left = GIVE_UP_AFTER.saturating_sub(renewed.age()).max(MIN_RENEW_TIMEOUT);
            let response =
                timeout(REQUEST_TIMEOUT.min(left), self.api.replace(&self.name, &PostParams::default(), &lease)).await;
            match response {
                Ok(Ok(lease)) => (held.lease, renewed) = (lease, sent),
                Ok(Err(kube::Error::Api(status))) if status.is_conflict() || is_absent(&status) => {
                    // The conflict may come from our own renewal, if its response was lost.
                    match timeout(REQUEST_TIMEOUT, self.api.get(&self.name)).await {
                        Ok(Ok(now)) if self.is_same(held, &now) => held.lease = now,
                        _ => return format!("the lease {} was taken over or deleted", self.name),
                    }
                }
                Ok(Err(error)) => {
                    tracing::warn!(%error, lease = self.name, "could not renew the lease; retrying")
                }
                Err(_) => tracing::warn!(lease = self.name, "timed out while renewing the lease; retrying"),
            }
            if renewed.age() >= GIVE_UP_AFTER {
                return format!("the lease {} could not be renewed for {} s", self.name, renewed.age().as_secs());
            }
        }
    }

    /// Returns whether this process still holds the lease. Another holder has another identity or a higher generation.
    /// A lower or missing generation is a manual edit, which the next renewal corrects.
    fn is_same(&self, held: &Held, now: &Lease) -> bool {
        let holder = now.spec.as_ref().and_then(|spec| spec.holder_identity.as_deref());
        let is_lease = now.uid() == held.lease.uid();
        is_lease && holder == Some(&*self.identity) && recorded(now) <= held.generation
    }

    /// Releases the lease, so that the next operator does not have to wait for it to expire.
    pub async fn release(&self, held: Held) {
        let mut lease = held.lease;
        record(&mut lease, held.generation);
        if let Some(spec) = &mut lease.spec {
            spec.holder_identity = None;
        }
        let released = timeout(REQUEST_TIMEOUT, self.api.replace(&self.name, &PostParams::default(), &lease)).await;
        if !matches!(released, Ok(Ok(_))) {
            tracing::info!(lease = self.name, "could not release the lease; it will expire");
        }
    }
}

/// Time of the last renewal. Its age includes suspension, and follows Tokio's clock where a test moves that one.
#[derive(Clone, Copy)]
struct Renewed(BootInstant, Instant);

impl Renewed {
    fn now() -> Self {
        Self(BootInstant::now(), Instant::now())
    }

    fn age(self) -> Duration {
        self.0.elapsed().max(self.1.elapsed())
    }
}

/// Computes the generation from the creation time and the number of holders.
fn computed_generation(lease: &Lease) -> u64 {
    let transitions = lease.spec.as_ref().and_then(|spec| spec.lease_transitions).unwrap_or_default();
    let created = lease.creation_timestamp().map_or(0, |time| time.0.as_second());
    // An edited count must not overflow into the creation time, or a recreated Lease would get a lower generation.
    let holders = u64::try_from(transitions).unwrap_or_default().min((1 << GENERATION_BITS) - 2);
    since(created) + holders + 1
}

/// Returns the base generation of a Lease created at this Unix time.
fn since(created_s: i64) -> u64 {
    u64::try_from(created_s).unwrap_or_default() << GENERATION_BITS
}

/// Returns the generation in the annotation, or 0 if there is none (older operators do not write it). Ignores an
/// impossibly high value, because stores would reject every lower generation afterwards.
fn recorded(lease: &Lease) -> u64 {
    let most = since(Timestamp::now().as_second().saturating_add(MAX_CLOCK_SKEW_S));
    let written = lease.annotations().get(annotations::GENERATION).and_then(|text| text.parse().ok());
    written.filter(|generation| *generation < most).unwrap_or_default()
}

fn record(lease: &mut Lease, generation: u64) {
    let all = lease.metadata.annotations.get_or_insert_with(BTreeMap::new);
    all.insert(annotations::GENERATION.to_owned(), generation.to_string());
}

/// Returns the error message for an operator that holds the lease but whose generation a store rejects as stale.
pub fn stale_fence_message(namespace: &str, name: &str, generation: u64) -> String {
    format!(
        "a store has seen a newer operator than this one (lease {namespace}/{name}, generation {generation}); \
         the previous log line of a failed round names the store. If two operators with different leases manage \
         the same namespace, uninstall one. If the lease was reset manually, delete it: kubectl delete lease \
         {name} --namespace {namespace}"
    )
}

#[cfg(test)]
mod tests {
    use annulus_fake_kubernetes::Cluster;
    use serde_json::{Value, json};

    use super::*;

    const NAME: &str = "annulus-operator";

    fn leases(cluster: &Cluster, identity: &str) -> Leases {
        Leases::new(Api::namespaced(cluster.client(), "default"), NAME.to_owned(), identity.to_owned())
    }

    fn set(cluster: &Cluster, change: &Value) {
        cluster.patch::<Lease>("default", NAME, change).unwrap();
    }

    /// Renews the lease for `seconds`. Returns the reason if it is lost earlier.
    async fn keep(leases: &Leases, held: &mut Held, seconds: u64) -> Option<String> {
        timeout(Duration::from_secs(seconds), leases.keep(held)).await.ok()
    }

    #[tokio::test(start_paused = true)]
    async fn generation_increases_even_if_transitions_are_edited() {
        let cluster = Cluster::new(1);
        let mut last = 0;
        for (number, count) in [(1, json!(9)), (2, json!(0)), (3, json!(-5)), (4, Value::Null), (5, json!(i32::MAX))] {
            let leases = leases(&cluster, &format!("operator-{number}"));
            let mut held = leases.acquire().await;
            assert!(held.generation > last, "{} after {last}", held.generation);
            last = held.generation;
            assert_eq!(keep(&leases, &mut held, 20).await, None);
            leases.release(held).await;
            set(&cluster, &json!({"spec": {"leaseTransitions": count}}));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn holder_repairs_a_lease_that_was_reset() {
        let cluster = Cluster::new(1);
        let leases = leases(&cluster, "operator-1");
        let mut held = leases.acquire().await;
        let generation = held.generation;
        for change in [
            json!({"spec": {"leaseTransitions": -1}}),
            json!({"metadata": {"annotations": null}}),
            json!({"metadata": {"annotations": {(annotations::GENERATION): "1"}}}),
            json!({"metadata": {"annotations": {(annotations::GENERATION): "much"}}}),
            json!({"metadata": {"annotations": {(annotations::GENERATION): u64::MAX.to_string()}}}),
        ] {
            set(&cluster, &change);
            assert_eq!(keep(&leases, &mut held, 20).await, None, "{change}");
            let now = cluster.get::<Lease>("default", NAME).unwrap();
            assert_eq!((held.generation, recorded(&now)), (generation, generation), "{change}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn holder_stops_when_the_lease_is_taken_over() {
        for is_named in [true, false] {
            let cluster = Cluster::new(1);
            let leases = leases(&cluster, "operator-1");
            let mut held = leases.acquire().await;
            let newer = (held.generation + 1).to_string();
            set(
                &cluster,
                &match is_named {
                    true => json!({"spec": {"holderIdentity": "operator-2"}}),
                    false => json!({"metadata": {"annotations": {(annotations::GENERATION): newer}}}),
                },
            );
            assert!(keep(&leases, &mut held, 20).await.is_some(), "{is_named}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn recreated_lease_has_a_higher_generation() {
        let cluster = Cluster::new(1);
        let leases = leases(&cluster, "operator-1");
        let mut held = leases.acquire().await;
        set(&cluster, &json!({"spec": {"leaseTransitions": 500}}));
        cluster.advance(1);
        cluster.remove::<Lease>("default", NAME).unwrap();
        assert!(keep(&leases, &mut held, 20).await.is_some());
        assert!(leases.acquire().await.generation > held.generation + 500);
    }
}
