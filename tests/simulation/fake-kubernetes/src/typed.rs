//! Typed, direct access to the cluster for tests. It bypasses faults and is not recorded as client writes.

use k8s_openapi::api::core::v1::Node;
use kube::Resource;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use crate::cluster::Cluster;
use crate::error::Error;
use crate::resources::{Key, Kind};
use crate::verbs::{Deletion, Part, Patch, Writer};

/// Field manager of direct writes.
const TEST: Writer<'static> = Writer { manager: "test", part: Part::Main };

/// Properties of a storage class.
#[derive(Clone, Copy, Debug, Default)]
pub struct ClassOptions {
    /// Used for claims without a class.
    pub is_default: bool,
    /// Volumes can grow.
    pub can_grow: bool,
    /// A volume can be attached to any node of its zone.
    pub by_zone: bool,
}

/// Deserializes a stored object.
///
/// # Panics
///
/// If the object does not match the type.
fn typed<K: DeserializeOwned>(object: &Value) -> K {
    K::deserialize(object).unwrap_or_else(|error| panic!("{error}: {object}"))
}

fn untyped<K: Serialize>(object: &K) -> Value {
    serde_json::to_value(object).expect("an API object is plain data")
}

fn key<K: Resource<DynamicType = ()>>(namespace: &str, name: &str) -> Key {
    let kind = Kind::of::<K>();
    Key::new(kind, if kind.resource().namespaced { namespace } else { "" }, name)
}

impl Cluster {
    /// A cluster of nodes `node-1` and so on, in zones `a`, `b` and `c` in turn, with a default storage class `local` whose
    /// volumes stay on their node and can grow.
    pub fn with_nodes(seed: u64, nodes: usize) -> Self {
        let cluster = Self::new(seed);
        for node in 0..nodes {
            cluster.add_node(&format!("node-{}", node + 1), ["a", "b", "c"][node % 3]);
        }
        cluster.add_storage_class("local", &ClassOptions { is_default: true, can_grow: true, by_zone: false });
        cluster
    }

    /// Creates an object. Drops the status if the resource has a status subresource.
    pub fn create<K>(&self, object: &K) -> Result<K, Error>
    where
        K: Resource<DynamicType = ()> + Serialize + DeserializeOwned,
    {
        let mut value = untyped(object);
        if Kind::of::<K>().resource().namespaced && value["metadata"]["namespace"].is_null() {
            value["metadata"]["namespace"] = json!("default");
        }
        self.lock().store.create(Kind::of::<K>(), value, TEST).map(|object| typed(&object))
    }

    /// Returns an object. Ignores `namespace` for cluster-scoped types.
    pub fn get<K: Resource<DynamicType = ()> + DeserializeOwned>(&self, namespace: &str, name: &str) -> Option<K> {
        self.lock().store.get(&key::<K>(namespace, name)).map(|object| typed(object))
    }

    /// Names of all objects of a type in a namespace, sorted.
    pub fn names<K: Resource<DynamicType = ()>>(&self, namespace: &str) -> Vec<String> {
        let objects = self.lock().store.list(Kind::of::<K>(), Some(namespace));
        objects.into_iter().map(|(key, _)| key.name).collect()
    }

    /// Returns the objects of a type in one namespace or in all, sorted by name.
    pub fn list<K: Resource<DynamicType = ()> + DeserializeOwned>(&self, namespace: Option<&str>) -> Vec<K> {
        let objects = self.lock().store.list(Kind::of::<K>(), namespace);
        objects.iter().map(|(_, object)| typed(object)).collect()
    }

    /// Changes an object by a merge patch.
    pub fn patch<K>(&self, namespace: &str, name: &str, patch: &Value) -> Result<K, Error>
    where
        K: Resource<DynamicType = ()> + DeserializeOwned,
    {
        let key = key::<K>(namespace, name);
        self.lock().store.update(&key, Patch::Merge(patch), TEST).map(|object| typed(&object))
    }

    /// Applies a merge patch of the form `{"status": ...}`.
    pub fn patch_status<K>(&self, namespace: &str, name: &str, patch: &Value) -> Result<K, Error>
    where
        K: Resource<DynamicType = ()> + DeserializeOwned,
    {
        let key = key::<K>(namespace, name);
        let writer = Writer { part: Part::Status, ..TEST };
        self.lock().store.update(&key, Patch::Merge(patch), writer).map(|object| typed(&object))
    }

    /// Modifies any part of an object, including its status, without validation.
    pub fn edit<K>(&self, namespace: &str, name: &str, edit: impl FnOnce(&mut K)) -> Result<K, Error>
    where
        K: Resource<DynamicType = ()> + Serialize + DeserializeOwned,
    {
        let key = key::<K>(namespace, name);
        let mut server = self.lock();
        let mut object: K = typed(&server.store.entry(&key)?.object);
        edit(&mut object);
        let writer = Writer { part: Part::All, ..TEST };
        server.store.update(&key, Patch::Replace(&untyped(&object)), writer).map(|object| typed(&object))
    }

    /// Deletes an object like `kubectl delete`. Finalizers and grace periods apply.
    pub fn delete<K: Resource<DynamicType = ()>>(&self, namespace: &str, name: &str) -> Result<(), Error> {
        self.lock().store.delete(&key::<K>(namespace, name), &Deletion::default()).map(|_| ())
    }

    /// Removes an object immediately, ignoring finalizers and grace periods.
    pub fn remove<K: Resource<DynamicType = ()>>(&self, namespace: &str, name: &str) -> Result<(), Error> {
        self.lock().store.take(&key::<K>(namespace, name), None).map(|_| ())
    }

    /// Adds a node that is ready.
    ///
    /// # Panics
    ///
    /// If the node already exists.
    pub fn add_node(&self, name: &str, zone: &str) {
        let node = json!({
            "metadata": {"name": name, "labels": {
                "kubernetes.io/hostname": name, "kubernetes.io/os": "linux", "topology.kubernetes.io/zone": zone,
            }},
            "spec": {},
            "status": {
                "capacity": {"pods": "110"}, "allocatable": {"pods": "110"},
                "conditions": [{"type": "Ready", "status": "True", "reason": "KubeletReady"}],
            },
        });
        let writer = Writer { manager: "kubelet", part: Part::All };
        self.lock().store.create(Kind::of::<Node>(), node, writer).expect("node names are unique");
    }

    /// Adds a storage class whose volumes are provisioned when a pod first uses them.
    ///
    /// # Panics
    ///
    /// If the class already exists.
    pub fn add_storage_class(&self, name: &str, options: &ClassOptions) {
        let class = json!({
            "metadata": {"name": name, "annotations": {
                "storageclass.kubernetes.io/is-default-class": options.is_default.to_string(),
            }},
            "provisioner": "simulated", "volumeBindingMode": "WaitForFirstConsumer", "reclaimPolicy": "Delete",
            "allowVolumeExpansion": options.can_grow,
            "parameters": {"scope": if options.by_zone { "zone" } else { "node" }},
        });
        self.lock().store.create(Kind::classes(), class, TEST).expect("storage class names are unique");
    }
}
