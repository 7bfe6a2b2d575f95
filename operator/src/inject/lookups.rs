//! Looks up the label of a pod's namespace, its StorageKeyspace, and its StorageCluster.
//!
//! These are direct requests to the API server. A watch would be too slow, because a pod is often created right after
//! its cluster.

use std::time::Duration;

use annulus_crds::{StorageCluster, StorageKeyspace, inject};
use k8s_openapi::api::core::v1::Namespace;
use kube::api::{Api, ApiResource, DynamicObject, ListParams};
use kube::{Client, ResourceExt};
use tokio::time::timeout;

use super::keyspace;
use super::patch::{Found, Outcome, decide, without_sidecar};
use super::pod::Pod;
use super::request::{Requested, Rules, Store, annotated_store, by_default, requested};
use crate::kubernetes::absence::Find;

/// Timeout of one lookup. It is short, because the API server is waiting for the webhook.
const LIMIT: Duration = Duration::from_millis(1500);

/// Makes admission decisions with data from the API server.
#[derive(Clone)]
pub struct Lookups {
    client: Client,
    rules: Rules,
}

/// A failed lookup, which prevents a decision.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("cannot read {what} from the API server")]
    Api {
        /// The requested object.
        what: String,
        source: Box<kube::Error>,
    },
    /// The request timed out.
    #[error("reading {0} from the API server timed out after 1.5 s")]
    Silent(String),
}

impl Lookups {
    /// Creates lookups that use this client and apply these rules.
    pub fn new(client: Client, rules: Rules) -> Self {
        Self { client, rules }
    }

    /// Decides whether to patch, reject or ignore a new pod.
    pub async fn outcome(&self, namespace: &str, pod: &Pod) -> Result<Outcome, Error> {
        let requested = match requested(&self.rules, namespace, pod) {
            Ok(Requested::NamespacesDefault) => by_default(namespace, self.label(namespace).await?.as_deref()),
            requested => requested,
        };
        Ok(match requested {
            Ok(Requested::Cluster(store)) => {
                let found = self.found(namespace, &store).await?;
                decide(&self.rules, namespace, pod, &store, found)
            }
            Ok(Requested::Keyspace(name)) => self.with_keyspace(namespace, pod, &name).await?,
            Ok(Requested::Nothing(warning)) => Outcome::Untouched(warning),
            Ok(Requested::NamespacesDefault) => Outcome::Untouched(None),
            Err(refusal) => Outcome::Refused(refusal),
        })
    }

    async fn with_keyspace(&self, namespace: &str, pod: &Pod, name: &str) -> Result<Outcome, Error> {
        let resource = ApiResource::erase::<StorageKeyspace>(&());
        let api: Api<DynamicObject> = Api::namespaced_with(self.client.clone(), namespace, &resource);
        let reading = within(format!("the StorageKeyspace {namespace}/{name}"), api.find(name));
        let (found, label) = tokio::try_join!(reading, self.label(namespace))?;
        let Some(found) = found else { return Ok(without_sidecar(&self.rules, keyspace::missing(namespace, name))) };
        let other = match annotated_store(namespace, pod) {
            Ok(Requested::NamespacesDefault) => by_default(namespace, label.as_deref()),
            requested => requested,
        };
        Ok(match other.and_then(|other| keyspace::store(namespace, pod, name, &found.data["spec"], &other)) {
            Ok(store) => decide(&self.rules, namespace, pod, &store, self.found(namespace, &store).await?),
            Err(refusal) => Outcome::Refused(refusal),
        })
    }

    async fn label(&self, namespace: &str) -> Result<Option<String>, Error> {
        let api: Api<Namespace> = Api::all(self.client.clone());
        let found = within(format!("the namespace {namespace}"), api.find_metadata(namespace)).await?;
        Ok(found.and_then(|namespace| namespace.labels().get(inject::INJECT).cloned()))
    }

    async fn found(&self, pod_namespace: &str, Store { name, namespace }: &Store) -> Result<Found, Error> {
        if !self.rules.watches(namespace) {
            return Ok(Found::Missing);
        }
        let resource = ApiResource::erase::<StorageCluster>(&());
        let api: Api<DynamicObject> = Api::namespaced_with(self.client.clone(), namespace, &resource);
        within(format!("the StorageCluster {namespace}/{name}"), async {
            let Some(cluster) = serving(&api, name).await? else { return Ok(Found::Missing) };
            let spec = inject::relevant_spec(&cluster.data).map_err(kube::Error::SerdeError)?;
            Ok(if !spec.admits_namespace(namespace, pod_namespace) {
                Found::Missing
            } else if cluster.metadata.deletion_timestamp.is_some() {
                Found::Leaving
            } else if spec.sidecars_use_tls() {
                Found::WithTls
            } else {
                Found::Plain
            })
        })
        .await
    }
}

/// Returns the store with this name. If that is gone or is no primary, prefers one that has the name as its alias.
async fn serving(api: &Api<DynamicObject>, name: &str) -> kube::Result<Option<DynamicObject>> {
    let rank = |store: &DynamicObject| {
        let role = store.data["status"]["role"]["name"].as_str();
        (store.metadata.deletion_timestamp.is_none(), role.is_none_or(|role| role == "Primary"))
    };
    let own = api.find(name).await?;
    if own.as_ref().is_some_and(|own| rank(own) == (true, true)) {
        return Ok(own);
    }
    let all = api.list(&ListParams::default()).await?;
    Ok(all.into_iter().filter(|store| store.data["spec"]["alias"] == name).chain(own).max_by_key(rank))
}

async fn within<T>(what: String, lookup: impl Future<Output = kube::Result<T>>) -> Result<T, Error> {
    match timeout(LIMIT, lookup).await {
        Ok(result) => result.map_err(|source| Error::Api { what, source: Box::new(source) }),
        Err(_) => Err(Error::Silent(what)),
    }
}
