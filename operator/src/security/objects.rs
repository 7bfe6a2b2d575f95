//! Reads and writes the Secrets, ConfigMaps, Certificates and the ServiceAccount of one store.
//!
//! An object belongs to the store if it has the operator's label and names the store in an annotation. No other object is changed or
//! deleted. A write names the version that was read, so this also holds if the object is replaced in between.

use std::collections::BTreeMap;
use std::fmt::Debug;

use annulus_crds::security::{CERTIFICATE_KEY, PRIVATE_KEY};
use annulus_crds::{FINALIZER, StorageCluster, annotations, labels};
use annulus_tls::issue::Pair;
use k8s_openapi::api::core::v1::Secret;
use k8s_openapi::{ByteString, NamespaceResourceScope};
use kube::api::{Api, DeleteParams, ObjectMeta, Patch, PatchParams, PostParams, Preconditions};
use kube::runtime::reflector::ObjectRef;
use kube::{Client, Resource, ResourceExt};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::json;
use sha2::{Digest, Sha256};

use super::blocker::{Blocker, Reason};
use crate::custom_resources::backups::awaits_final_backup;
use crate::kubernetes::absence::{Find, is_absent};
use crate::kubernetes::caches::Cache;
use crate::kubernetes::subset::is_within;
use crate::resources::{cluster_labels, field_managers, owned};
use crate::text::chain;

/// Number of requests that one round sends at the same time.
pub(super) const CONCURRENCY: usize = 16;

pub(super) trait Object:
    Resource<DynamicType = (), Scope = NamespaceResourceScope> + Clone + Debug + Serialize + DeserializeOwned + 'static
{
}

impl<K> Object for K where
    K: Resource<DynamicType = (), Scope = NamespaceResourceScope>
        + Clone
        + Debug
        + Serialize
        + DeserializeOwned
        + 'static
{
}

pub(super) struct Objects<'a> {
    client: &'a Client,
    pub(super) resource: &'a StorageCluster,
    pub(super) name: &'a str,
    pub(super) namespace: &'a str,
    pub(super) operator_namespace: &'a str,
}

impl<'a> Objects<'a> {
    pub(super) fn new(client: &'a Client, resource: &'a StorageCluster, operator_namespace: &'a str) -> Self {
        let ObjectMeta { name, namespace, .. } = &resource.metadata;
        let [name, namespace] = [name, namespace].map(|text| text.as_deref().unwrap_or_default());
        Self { client, resource, name, namespace, operator_namespace }
    }

    /// Returns the access to the objects of another name of the store. Their owner is still this store.
    pub(super) fn named<'b>(&'b self, name: &'b str) -> Objects<'b> {
        Objects { name, ..*self }
    }

    pub(super) fn api<K: Object>(&self, namespace: &str) -> Api<K> {
        Api::namespaced(self.client.clone(), namespace)
    }

    /// `NAME.NAMESPACE`.
    pub(super) fn reference(&self) -> String {
        format!("{}.{}", self.name, self.namespace)
    }

    /// Kubernetes allows an owner only in the same namespace.
    pub(super) fn metadata(&self, namespace: &str, name: &str) -> ObjectMeta {
        let mut annotations = BTreeMap::from([(annotations::CLUSTER.to_owned(), self.reference())]);
        if namespace != self.namespace {
            annotations.extend(owned(annotations::KEPT_BY_ARGO));
        }
        ObjectMeta {
            name: Some(name.to_owned()),
            namespace: Some(namespace.to_owned()),
            labels: Some(cluster_labels(self.name)),
            annotations: Some(annotations),
            owner_references: self
                .resource
                .owner_ref(&())
                .filter(|_| namespace == self.namespace)
                .map(|owner| vec![owner]),
            ..ObjectMeta::default()
        }
    }

    /// A Secret with a certificate and its key.
    pub(super) fn secret(&self, namespace: &str, name: &str, pair: &Pair, annotations: &[(&str, &str)]) -> Secret {
        let data = [(CERTIFICATE_KEY, &pair.certificate), (PRIVATE_KEY, &pair.key)];
        let data = data.map(|(key, text)| (key.to_owned(), ByteString(text.clone().into_bytes())));
        let mut secret =
            Secret { metadata: self.metadata(namespace, name), data: Some(data.into()), ..Secret::default() };
        secret
            .annotations_mut()
            .extend(annotations.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())));
        secret
    }

    pub(super) fn owns(&self, object: &impl Resource) -> bool {
        object.labels().get(labels::MANAGED_BY).is_some_and(|manager| manager == labels::MANAGER)
            && annotation(object, annotations::CLUSTER) == self.reference()
    }

    /// Reads an object of this store. Another object of that name is an error.
    pub(super) async fn read<K: Object>(&self, namespace: &str, name: &str) -> Result<Option<K>, Blocker> {
        match self.api::<K>(namespace).find(name).await.map_err(|error| failed::<K>("read", namespace, name, &error))? {
            Some(object) if !self.owns(&object) => Err(Reason::NameTaken.because(format!(
                "{} {name} in namespace {namespace} does not belong to this store, so the operator does not change it: rename or delete it",
                K::kind(&())
            ))),
            object => Ok(object),
        }
    }

    /// Creates `wanted`, or merges it into `found`, the result of [`Self::read`].
    pub(super) async fn write<K: Object>(&self, found: Option<&K>, wanted: &K) -> Result<K, Blocker> {
        let (namespace, name) = (wanted.namespace().unwrap_or_default(), wanted.name_any());
        let (api, field_manager) = (self.api::<K>(&namespace), Some(field_managers::SECURITY.to_owned()));
        let mut patch = json!(wanted);
        let written = match found {
            Some(found) if is_within(&patch, &json!(found)) => return Ok(found.clone()),
            Some(found) => {
                patch["metadata"]["resourceVersion"] = json!(found.resource_version());
                api.patch(&name, &PatchParams { field_manager, ..PatchParams::default() }, &Patch::Merge(patch)).await
            }
            None => api.create(&PostParams { field_manager, ..PostParams::default() }, wanted).await,
        };
        written.map_err(|error| failed::<K>("written", &namespace, &name, &error))
    }

    /// Writes an object, unless the cache already has it.
    pub(super) async fn ensure<K: Object>(&self, cache: &Cache<K>, wanted: K) -> Result<(), Blocker> {
        if cache.get(&ObjectRef::from_obj(&wanted)).is_some_and(|cached| is_within(&json!(wanted), &json!(*cached))) {
            return Ok(());
        }
        let found = self.read(&wanted.namespace().unwrap_or_default(), &wanted.name_any()).await?;
        self.write(found.as_ref(), &wanted).await.map(drop)
    }

    /// Deletes an object if it belongs to this store.
    pub(super) async fn delete<K: Object>(&self, namespace: &str, name: &str) -> kube::Result<()> {
        let api = self.api::<K>(namespace);
        let Some(found) = api.find(name).await?.filter(|found| self.owns(found)) else { return Ok(()) };
        let preconditions = Some(Preconditions { uid: found.uid(), resource_version: None });
        match api.delete(name, &DeleteParams { preconditions, ..DeleteParams::default() }).await {
            Err(kube::Error::Api(status)) if is_absent(&status) || status.is_conflict() => Ok(()),
            deleted => deleted.map(drop),
        }
    }
}

/// Returns whether the operator manages certificates for this store. The finalizer guarantees that [`remove`](super::remove) runs on
/// deletion.
pub fn is_managed(resource: &StorageCluster) -> bool {
    let waits = resource.spec.paused || resource.spec.deletion_protection || awaits_final_backup(resource);
    let keeps_running = resource.metadata.deletion_timestamp.is_none() || waits;
    keeps_running && resource.finalizers().iter().any(|it| it == FINALIZER)
}

/// Explains a failed request.
pub(super) fn failed<K: Object>(verb: &str, namespace: &str, name: &str, error: &kube::Error) -> Blocker {
    let message = format!("{} {name} in namespace {namespace} can't be {verb}: {}", K::kind(&()), chain(error).trim());
    match error {
        kube::Error::Api(status) if status.code == 403 && status.message.contains(" cannot ") => {
            Reason::RequestRejected.because(format!(
                "{message}; install the operator's chart of this version, and check its value `namespaces`"
            ))
        }
        kube::Error::Api(status) if matches!(status.code, 400 | 403 | 404 | 422) => {
            Reason::RequestRejected.because(message)
        }
        _ => Reason::RequestFailed.because(message),
    }
}

/// The value of an annotation; empty if it is missing.
pub(super) fn annotation<'a>(object: &'a impl Resource, key: &str) -> &'a str {
    object.annotations().get(key).map_or("", String::as_str)
}

/// The text under a key of a Secret.
pub(super) fn text(secret: &Secret, key: &str) -> Option<String> {
    String::from_utf8(secret.data.as_ref()?.get(key)?.0.clone()).ok()
}

/// The certificate of a Secret, if it has the matching key.
pub(super) fn pair(secret: &Secret) -> Option<Pair> {
    Some(Pair { certificate: text(secret, CERTIFICATE_KEY)?, key: text(secret, PRIVATE_KEY)? })
        .filter(Pair::is_matching)
}

pub(super) fn digest(text: &str) -> String {
    Sha256::digest(text)[..16].iter().map(|byte| format!("{byte:02x}")).collect()
}
