//! The operator process: acquires the lease, starts the watches, and reconciles clusters until shutdown.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{self, Either};
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::jiff::Timestamp;
use kube::Client;
use kube::api::Api;
use kube::runtime::events::{Recorder, Reporter};
use kube::runtime::reflector::ObjectRef;
use tokio::sync::{Notify, mpsc};
use tokio::time::{Instant, sleep, timeout};

use crate::context::{Context, Defaults};
use crate::health::{self, Health};
use crate::inject::{self, Injection};
use crate::kubernetes::lease::{self, Leases};
use crate::kubernetes::troubles::Troubles;
use crate::kubernetes::{requests, watches};
use crate::metrics::Metrics;
use crate::queue::{self, Key, Outcome};
use crate::security::{self, discovery};
use crate::stores::{Http, Stores};
use crate::text::chain;
use crate::{backups, clusters, keyspaces};

/// Capacity of the change channel. Watches block while it is full.
const CHANGES: usize = 1024;
/// Timeout of a round. Requests to members have much shorter timeouts.
const ROUND_LIMIT: Duration = Duration::from_secs(120);
/// Time until a round checks again whether the operator has its certificate.
const CREDENTIALS_WAIT: Duration = Duration::from_millis(100);

/// Configuration of the operator process.
#[derive(Debug, Clone)]
pub struct Settings {
    /// Namespaces to manage. Empty means all.
    pub namespaces: BTreeSet<String>,
    /// Image of members if the StorageCluster does not set one.
    pub node_image: String,
    /// Address for probes and metrics.
    pub listen: SocketAddr,
    /// The certificate for https on that port.
    pub metrics_tls: Option<annulus_tls::ServerTls>,
    pub lease_namespace: String,
    pub lease_name: String,
    /// Holder identity in the Lease.
    pub identity: String,
    /// Whether every store gets a NetworkPolicy for its peer and admin ports.
    pub isolates_members: bool,
    /// Whether pods name no user, because the platform assigns one.
    pub omits_user: bool,
    /// `None` disables sidecar injection.
    pub injection: Option<Injection>,
}

/// Fatal error of the operator process.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("no configuration for the API server: run the operator in a pod, or set KUBECONFIG")]
    NoApi(#[source] Box<dyn std::error::Error + Send + Sync>),
    #[error("cannot listen on {address}")]
    Listen { address: SocketAddr, source: std::io::Error },
    /// The operator lost its lease, or a store rejected its fence.
    #[error("this operator is no longer the leader: {0}")]
    Deposed(String),
}

/// Runs the operator until `stop` completes.
pub async fn run(settings: Settings, stop: impl Future<Output = ()>) -> Result<(), Error> {
    let metrics = Metrics::default();
    let client = requests::client(metrics.requests()).await.map_err(Error::NoApi)?;
    serve(client, metrics, Arc::new(Http::default()), settings, stop).await
}

/// Like [`run`], with the given clients. Requests to the API server are not counted in the metrics.
pub async fn run_with(
    client: Client,
    stores: Arc<dyn Stores>,
    settings: Settings,
    stop: impl Future<Output = ()>,
) -> Result<(), Error> {
    serve(client, Metrics::default(), stores, settings, stop).await
}

async fn serve(
    client: Client,
    metrics: Metrics,
    stores: Arc<dyn Stores>,
    settings: Settings,
    stop: impl Future<Output = ()>,
) -> Result<(), Error> {
    let health = Health { metrics: Arc::new(metrics), troubles: Troubles::default() };
    let address = settings.listen;
    let served = health::serve(address, settings.metrics_tls.clone(), health.clone());
    let (injection, wake) = (settings.injection.clone(), Notify::new());
    let webhook = injection.as_ref().map_or(address, |injection| injection.listen);
    let injected = inject::serve(&client, injection.as_ref(), &health, &wake);
    let operated = operate(client.clone(), stores, settings, health.clone(), &wake, stop);
    tokio::select! {
        served = served => served.map_err(|source| Error::Listen { address, source }),
        injected = injected => injected.map_err(|source| Error::Listen { address: webhook, source }),
        ended = operated => ended,
    }
}

async fn operate(
    client: Client,
    stores: Arc<dyn Stores>,
    settings: Settings,
    health: Health,
    wake: &Notify,
    stop: impl Future<Output = ()>,
) -> Result<(), Error> {
    let mut stop = Box::pin(stop);
    let api: Api<Lease> = Api::namespaced(client.clone(), &settings.lease_namespace);
    let leases = Leases::new(api, settings.lease_name.clone(), settings.identity.clone());
    tracing::info!(lease = settings.lease_name, namespace = settings.lease_namespace, "waiting for the lease");
    let mut held = match future::select(Box::pin(leases.acquire()), &mut stop).await {
        Either::Left((held, _)) => held,
        Either::Right(_) => return Ok(()),
    };
    tracing::info!(generation = held.generation, "this operator holds the lease");
    health.metrics.set_leads(true);
    let fence = held.generation;

    let (clusters, changes) = mpsc::channel(CHANGES);
    let (security, security_changes) = mpsc::channel(CHANGES);
    let (backups, backup_changes) = mpsc::channel(CHANGES);
    let (keyspaces, keyspace_changes) = mpsc::channel(CHANGES);
    let queues = watches::Queues { clusters, security, backups, keyspaces };
    let caches = watches::start(&client, &settings.namespaces, &queues, &health.troubles);
    let reporter = Reporter { controller: "annulus-operator".to_owned(), instance: Some(settings.identity.clone()) };
    let context = Context {
        recorder: Recorder::new(client.clone(), reporter),
        client,
        caches,
        stores,
        metrics: Arc::clone(&health.metrics),
        defaults: defaults(&settings),
        fence,
    };
    let (security, fenced) = (security::State::default(), Notify::new());
    let working = queue::run(changes, |key| round(&context, &security, &fenced, key));
    let security_round =
        |key| limited("security", key, async |key| security::reconcile(&context, &security, key).await);
    let backup_round = |key| limited("backup", key, async |key| backups::reconcile(&context, key).await);
    let keyspace_round =
        |key| limited("keyspace", key, async |key| keyspaces::reconcile(&context, &security, key).await);
    let keeping = inject::keep(&context.client, settings.injection.as_ref(), &health, wake);
    let counting = inject::missing::count(&context.client, settings.injection.as_ref(), &context.caches);
    let ended = tokio::select! {
        () = &mut stop => None,
        () = counting => None,
        lost = leases.keep(&mut held) => Some(lost),
        () = fenced.notified() => {
            Some(lease::stale_fence_message(&settings.lease_namespace, &settings.lease_name, fence))
        }
        () = working => None,
        () = queue::run(security_changes, security_round) => None,
        () = queue::run(backup_changes, backup_round) => None,
        () = queue::run(keyspace_changes, keyspace_round) => None,
        () = follow_signer(&context, &security, &queues.security) => None,
        () = keeping => None,
    };
    health.metrics.set_leads(false);
    match ended {
        None => {
            tracing::info!("stopping");
            leases.release(held).await;
            Ok(())
        }
        Some(reason) => Err(Error::Deposed(reason)),
    }
}

fn defaults(settings: &Settings) -> Defaults {
    Defaults {
        node_image: settings.node_image.clone(),
        operator_namespace: settings.lease_namespace.clone(),
        isolates_members: settings.isolates_members,
        omits_user: settings.omits_user,
        clock: Arc::new(Timestamp::now),
    }
}

/// Reads the API server's keys regularly, and starts a security round for all stores when they change.
async fn follow_signer(context: &Context, security: &security::State, changed: &mpsc::Sender<Key>) {
    loop {
        if security.set_signer(discovery::read(&context.client).await) {
            for cluster in context.caches.clusters.state() {
                if changed.send(Key::of(&cluster)).await.is_err() {
                    return;
                }
            }
        }
        sleep(discovery::INTERVAL).await;
    }
}

/// Runs a round within the time limit.
async fn limited(kind: &str, key: Key, round: impl AsyncFnOnce(&Key) -> Outcome) -> Outcome {
    timeout(ROUND_LIMIT, round(&key)).await.unwrap_or_else(|_| {
        tracing::warn!(namespace = key.namespace, cluster = key.name, "the {kind} round timed out; retrying");
        Outcome::Failed
    })
}

async fn round(context: &Context, security: &security::State, fenced: &Notify, key: Key) -> Outcome {
    let Key { namespace, name } = &key;
    let Some(resource) = context.caches.clusters.get(&ObjectRef::new(name).within(namespace)) else {
        context.metrics.forget(&key);
        return Outcome::Gone;
    };
    // Without its certificate, a new operator would report a healthy store as unreachable.
    if security::is_managed(&resource) && !security.is_loaded(&resource) {
        return Outcome::Again(CREDENTIALS_WAIT);
    }
    let began = Instant::now();
    let ended = timeout(ROUND_LIMIT, clusters::reconcile(context, security, &resource)).await;
    context.metrics.round(&key, began.elapsed(), !matches!(ended, Ok(Ok(_))));
    match ended {
        Ok(Ok(round)) => Outcome::Again(round.again),
        Ok(Err(error)) => {
            tracing::warn!(namespace, cluster = name, error = chain(&error), "the round failed; retrying");
            if error.is_fenced() {
                fenced.notify_one();
            }
            Outcome::Failed
        }
        Err(_) => {
            tracing::warn!(namespace, cluster = name, "the round timed out; retrying");
            Outcome::Failed
        }
    }
}
