//! Distinguishes an object that does not exist from other responses with the status 404.
//!
//! A proxy in front of the API server, or a CRD that is not installed, also returns 404. That says nothing about the
//! object. kube's `get_opt` and `is_not_found` accept every 404, so the operator uses this module instead.

use std::fmt::Debug;

use kube::Api;
use kube::core::{PartialObjectMeta, Status};
use serde::de::DeserializeOwned;

/// Whether the API server says that the object does not exist.
pub(crate) fn is_absent(status: &Status) -> bool {
    status.reason == "NotFound"
}

/// Reads of an object that may not exist.
pub(crate) trait Find<K> {
    async fn find(&self, name: &str) -> kube::Result<Option<K>>;
    async fn find_metadata(&self, name: &str) -> kube::Result<Option<PartialObjectMeta<K>>>;
}

impl<K: Clone + DeserializeOwned + Debug> Find<K> for Api<K> {
    async fn find(&self, name: &str) -> kube::Result<Option<K>> {
        optional(self.get(name).await)
    }

    async fn find_metadata(&self, name: &str) -> kube::Result<Option<PartialObjectMeta<K>>> {
        optional(self.get_metadata(name).await)
    }
}

fn optional<T>(read: kube::Result<T>) -> kube::Result<Option<T>> {
    match read {
        Err(kube::Error::Api(status)) if is_absent(&status) => Ok(None),
        read => read.map(Some),
    }
}

#[cfg(test)]
mod tests {
    use annulus_fake_kubernetes::{Cluster, Fault, Rule};
    use k8s_openapi::api::core::v1::Secret;

    use super::*;

    #[tokio::test]
    async fn only_the_api_server_can_say_that_an_object_is_absent() {
        let cluster = Cluster::new(1);
        let secrets = Api::<Secret>::default_namespaced(cluster.client());
        assert_eq!(secrets.find("ca").await.unwrap(), None);
        assert!(secrets.find_metadata("ca").await.unwrap().is_none());

        cluster.inject(Rule::new(Fault::Missing).of::<Secret>());
        assert!(secrets.find("ca").await.is_err());
        assert!(secrets.find_metadata("ca").await.is_err());
    }
}
