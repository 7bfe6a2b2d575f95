//! The admission webhook that injects a sidecar into application pods. The sidecar serves the store at 127.0.0.1.
//!
//! ```text
//!  API server ── AdmissionReview ──▶ server ─▶ review ─▶ lookups ─▶ request, patch ──▶ additions or rejection
//!                                      ▲
//!                 Secret ─── watch ────┘ ◀── keeper ◀── certificates: plans the next step
//! ```
//!
//! `pod`, `request`, `patch`, `credentials` and `certificates` are pure. Every replica serves the webhook.
//! Only the leader rotates certificates.
//!
//! # Invariants
//!
//! - The webhook only adds to pods, and only when they are created.
//! - It sends at most two requests to the API server for each new pod.
//! - It serves no new certificate before the API server trusts it.
//! - While nothing changes, its certificates are checked once an hour.
//!
//! # Why injection works this way
//!
//! - **Two webhooks share one server.** One receives all new pods in namespaces with the label `annulus.dev/inject`.
//!   The other has a `matchCondition` on the annotation, so that unrelated pods never wait for the operator.
//! - **A pod is rejected if its store does not exist.** Controllers drop admission warnings, but a rejection appears in
//!   the events of the ReplicaSet or Job and is retried. Manifests can therefore be applied in any order.
//!   `missingCluster: allow` is for namespaces with a default store whose pods also work without it.
//! - **`failurePolicy` defaults to `Ignore`**, because an operator outage must not prevent pods from starting. Such
//!   pods have no `ANNULUS_ENDPOINT`. With `Fail`, pods wait for the operator instead. The policy also applies when a
//!   lookup fails.
//! - **The sidecar has no readiness probe.** Otherwise an outage of the store would remove every application from its
//!   Services.
//! - **The operator chooses the image**, unless `allowImage` is set. With an arbitrary image, the reported version
//!   would be wrong, and policies that allow sidecars would allow that image too. For the same reason, an existing
//!   container counts as the sidecar only if its repository, its command and the pod's label match.
//! - **A pod is rejected if the sidecar could not work in it**, because a container declares the same port or the pod
//!   cannot resolve Service names. A conflict with an undeclared port appears only in the sidecar's log.
//! - **`MutatingAdmissionPolicy` is not used.** It is beta in Kubernetes 1.34, and the chart supports 1.30.

pub mod certificates;
mod credentials;
pub mod issue;
pub mod keeper;
mod keyspace;
pub mod lookups;
pub mod missing;
pub mod patch;
pub mod pod;
pub mod request;
pub mod review;
pub mod server;
#[cfg(test)]
mod tests;

use std::fmt::Debug;
use std::net::SocketAddr;
use std::sync::Arc;

use futures_util::StreamExt;
use k8s_openapi::api::admissionregistration::v1::MutatingWebhookConfiguration;
use k8s_openapi::api::core::v1::Secret;
use k8s_openapi::jiff::Timestamp;
use kube::api::Api;
use kube::runtime::{WatchStreamExt, watcher};
use kube::{Client, Resource};
use serde::de::DeserializeOwned;
use tokio::sync::Notify;

use crate::health::Health;
use crate::kubernetes::watches::explained;
use keeper::{Keeper, SERVING, SERVING_KEY, WebhookObjects};
use request::Rules;
use server::Certificate;

/// The settings for sidecar injection.
#[derive(Debug, Clone)]
pub struct Injection {
    /// The address of the webhook server.
    pub listen: SocketAddr,
    pub places: WebhookObjects,
    /// Whether the operator manages the certificates. If false, another tool such as cert-manager does.
    pub keeps_certificates: bool,
    pub rules: Rules,
}

/// The health entry that keeps the replica unready while it has no certificate.
const HEALTH_KEY: &str = "webhook";

/// Serves the webhook until the process exits. Never completes if injection is disabled. Notifies `wake` when the
/// Secret changes.
pub async fn serve(
    client: &Client,
    injection: Option<&Injection>,
    health: &Health,
    wake: &Notify,
) -> std::io::Result<()> {
    let Some(injection) = injection else { return std::future::pending().await };
    let listener = server::bind(injection.listen).await?;
    let certificate = Certificate::default();
    let lookups = lookups::Lookups::new(client.clone(), injection.rules.clone());
    let webhook = Arc::new(server::Webhook::new(lookups, Arc::clone(&health.metrics)));
    let served = server::serve(listener, certificate.clone(), webhook);
    tokio::select! {
        served = served => served.map_err(std::io::Error::other),
        () = watch_certificate(client, injection, &certificate, health, wake) => Ok(()),
    }
}

/// Watches the Secret and loads its certificate. If the Secret is deleted, the current certificate stays in use.
async fn watch_certificate(
    client: &Client,
    injection: &Injection,
    certificate: &Certificate,
    health: &Health,
    wake: &Notify,
) {
    let WebhookObjects { namespace, secret, .. } = &injection.places;
    let none = format!("webhook: there is no certificate yet in the Secret {namespace}/{secret}");
    health.troubles.set(HEALTH_KEY, Some(none));
    let api: Api<Secret> = Api::namespaced(client.clone(), namespace);
    watch_object(api, secret, "the webhook's Secret", health, |secret| {
        wake.notify_one();
        let Some(data) = secret.and_then(|secret| secret.data) else { return };
        let field = |key: &str| data.get(key).map(|bytes| bytes.0.clone()).unwrap_or_default();
        if field(SERVING).is_empty() {
            return;
        }
        match certificate.set(&field(SERVING), &field(SERVING_KEY)) {
            Ok(()) => health.troubles.set(HEALTH_KEY, None),
            // The previous certificate stays in use.
            Err(why) if certificate.is_set() => tracing::warn!("ignoring the webhook's new certificate: {why}"),
            Err(why) => health.troubles.set(HEALTH_KEY, Some(format!("webhook: {why}"))),
        }
    })
    .await;
}

/// Rotates certificates on the leader. Stays idle if injection is disabled or another tool manages them.
pub async fn keep(client: &Client, injection: Option<&Injection>, health: &Health, wake: &Notify) {
    let Some(injection) = injection.filter(|injection| injection.keeps_certificates) else {
        return std::future::pending().await;
    };
    let keeper = Keeper::new(client.clone(), injection.places.clone(), Arc::new(Timestamp::now));
    let api: Api<MutatingWebhookConfiguration> = Api::all(client.clone());
    let name = &injection.places.configuration;
    tokio::select! {
        _ = keeper.run(wake, &health.troubles) => {}
        () = watch_object(api, name, "mutatingwebhookconfigurations", health, |_| wake.notify_one()) => {}
    }
}

/// Watches a single object by name. Calls `on_change` with each new version, or with `None` after a deletion.
async fn watch_object<K>(
    api: Api<K>,
    name: &str,
    kind: &'static str,
    health: &Health,
    mut on_change: impl FnMut(Option<K>),
) where
    K: Resource<DynamicType = ()> + Clone + Debug + DeserializeOwned + Send + 'static,
{
    let config = watcher::Config::default().fields(&format!("metadata.name={name}"));
    let mut events = watcher(api, config).default_backoff().boxed();
    while let Some(event) = events.next().await {
        match event {
            Ok(watcher::Event::Apply(object) | watcher::Event::InitApply(object)) => on_change(Some(object)),
            Ok(watcher::Event::Delete(_)) => on_change(None),
            Ok(watcher::Event::Init | watcher::Event::InitDone) => {}
            Err(error) => {
                health.troubles.set(kind, Some(explained(kind, &error)));
                continue;
            }
        }
        health.troubles.set(kind, None);
    }
}
