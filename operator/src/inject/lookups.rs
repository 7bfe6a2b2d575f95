//! What has to be looked up about a pod: what its namespace says, and whether its cluster exists. Asked of the API server when it is needed, since a
//! pod often comes a moment after its cluster, when no watch has told of that yet.

use std::time::Duration;

use annulus_crds::{StorageCluster, inject};
use k8s_openapi::api::core::v1::Namespace;
use kube::api::{Api, ApiResource, DynamicObject};
use kube::{Client, ResourceExt};
use tokio::time::timeout;

use super::patch::{Found, Outcome, judged};
use super::pod::Pod;
use super::request::{Asked, Rules, Store, asked, by_default};

/// How long the API server may take: it waits for the answer itself meanwhile.
const LIMIT: Duration = Duration::from_millis(1500);

/// Looks things up, and judges by them.
#[derive(Clone)]
pub struct Lookups {
    client: Client,
    rules: Rules,
}

/// Why nothing can be said about a pod.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The API server would not tell.
    #[error("the API server does not tell about {what}")]
    Api {
        /// What was asked.
        what: String,
        /// Why not.
        source: Box<kube::Error>,
    },
    /// It did not answer in time.
    #[error("the API server does not tell about {0} within 1.5 s")]
    Silent(String),
}

impl Lookups {
    /// Through this client, by these rules.
    pub fn new(client: Client, rules: Rules) -> Self {
        Self { client, rules }
    }

    /// What becomes of a new pod.
    pub async fn outcome(&self, namespace: &str, pod: &Pod) -> Result<Outcome, Error> {
        let asked = match asked(&self.rules, namespace, pod) {
            Ok(Asked::NamespacesDefault) => by_default(namespace, self.label(namespace).await?.as_deref()),
            asked => asked,
        };
        Ok(match asked {
            Ok(Asked::Cluster(store)) => {
                let found = self.found(namespace, &store).await?;
                judged(&self.rules, namespace, pod, &store, found)
            }
            Ok(Asked::Nothing(warning)) => Outcome::Untouched(warning),
            Ok(Asked::NamespacesDefault) => Outcome::Untouched(None),
            Err(refusal) => Outcome::Refused(refusal),
        })
    }

    async fn label(&self, namespace: &str) -> Result<Option<String>, Error> {
        let api: Api<Namespace> = Api::all(self.client.clone());
        let found = within(format!("the namespace {namespace}"), api.get_metadata_opt(namespace)).await?;
        Ok(found.and_then(|namespace| namespace.labels().get(inject::INJECT).cloned()))
    }

    async fn found(&self, pod_namespace: &str, Store { name, namespace }: &Store) -> Result<Found, Error> {
        if !self.rules.watches(namespace) {
            return Ok(Found::Missing);
        }
        let resource = ApiResource::erase::<StorageCluster>(&());
        let api: Api<DynamicObject> = Api::namespaced_with(self.client.clone(), namespace, &resource);
        within(format!("the StorageCluster {namespace}/{name}"), async {
            let Some(cluster) = api.get_opt(name).await? else { return Ok(Found::Missing) };
            let spec = inject::relevant_spec(&cluster.data["spec"]).map_err(kube::Error::SerdeError)?;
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

async fn within<T>(what: String, asking: impl Future<Output = kube::Result<T>>) -> Result<T, Error> {
    match timeout(LIMIT, asking).await {
        Ok(answer) => answer.map_err(|source| Error::Api { what, source: Box::new(source) }),
        Err(_) => Err(Error::Silent(what)),
    }
}
