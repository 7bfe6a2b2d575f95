//! The StorageAccess or StorageKeyspace resources that refer to a store. They are read field by field, because they can be of a newer version.

use std::collections::BTreeSet;

use annulus_crds::StorageAccess;
use annulus_crds::security::split_reference;
use futures_util::stream::{self, StreamExt};
use kube::api::{Api, ApiResource, DynamicObject, ListParams};
use kube::{Error, ResourceExt};
use serde::Serialize;

use crate::cluster::Cluster;
use crate::connect::{ApiError, Server, list};

/// Maximum number of namespaces to search concurrently.
const CONCURRENCY: usize = 8;

#[derive(Default)]
pub(crate) struct Accesses {
    pub(crate) objects: Vec<DynamicObject>,
    /// The namespaces that could not be searched, with the reason.
    pub(crate) unsearched: Option<String>,
}

/// A StorageAccess that grants nothing.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(crate) struct Rejected {
    pub(crate) namespace: String,
    pub(crate) name: String,
    pub(crate) message: String,
}

impl Accesses {
    /// Returns the StorageAccess resources.
    pub(crate) async fn of(server: &Server, cluster: &Cluster) -> Self {
        Self::search(server, cluster, ApiResource::erase::<StorageAccess>(&())).await
    }

    /// Searches the store's namespace and those that it admits.
    pub(crate) async fn search(server: &Server, cluster: &Cluster, resource: ApiResource) -> Self {
        let namespaces: BTreeSet<&String> = cluster.other_namespaces.iter().chain([&cluster.namespace]).collect();
        let search = async |namespace| {
            let api = Api::<DynamicObject>::namespaced_with(server.client.clone(), namespace, &resource);
            (namespace, list(api, &ListParams::default()).await)
        };
        let mut results = stream::iter(namespaces).map(|namespace| search(namespace.as_str())).buffered(CONCURRENCY);
        let (mut objects, mut failed, mut last_error) = (Vec::new(), Vec::new(), None);
        while let Some((namespace, result)) = results.next().await {
            let is_ours = |object: &DynamicObject| {
                let reference = object.data["spec"]["cluster"].as_str().unwrap_or_default();
                split_reference(reference, namespace) == (cluster.name.as_str(), cluster.namespace.as_str())
            };
            match result {
                Ok(found) => objects.extend(found.into_iter().filter(is_ours)),
                // Older charts do not install the kind.
                Err(ApiError::Failed(Error::Api(status))) if status.code == 404 => {}
                Err(error) => {
                    failed.push(namespace);
                    last_error = Some(error);
                }
            }
        }
        let unsearched =
            last_error.map(|error| format!("{} resources in {}: {error}", resource.kind, failed.join(", ")));
        Self { objects, unsearched }
    }

    pub(crate) fn rejected(&self) -> Vec<Rejected> {
        let describe = |object: &DynamicObject| Rejected {
            namespace: object.namespace().unwrap_or_default(),
            name: object.name_any(),
            // It can quote what another team has written, and is shown on a terminal.
            message: object.data["status"]["message"].as_str().unwrap_or_default().replace(char::is_control, " "),
        };
        self.objects.iter().filter(|object| object.data["status"]["phase"] == "Rejected").map(describe).collect()
    }
}
