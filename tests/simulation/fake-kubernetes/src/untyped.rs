//! Direct access to objects as JSON, which needs no parsing and no complete object.
//!
//! `plural` is the name of a resource in paths, such as `pods`. All methods panic if the server has no such resource.

use std::sync::Arc;

use serde_json::Value;

use crate::cluster::Cluster;
use crate::error::Error;
use crate::resources::{Key, Kind};
use crate::verbs::{Part, Patch, Writer};

const TEST: Writer<'static> = Writer { manager: "test", part: Part::All };

fn kind(plural: &str) -> Kind {
    Kind::named(plural).unwrap_or_else(|| panic!("the simulated server has no {plural}"))
}

impl Cluster {
    /// Returns the objects of a resource, such as `pods`, in one namespace or in all.
    pub fn list_json(&self, plural: &str, namespace: Option<&str>) -> Vec<Arc<Value>> {
        self.lock().store.list(kind(plural), namespace).into_iter().map(|(_, object)| object).collect()
    }

    /// Creates an object with its status.
    pub fn create_json(&self, plural: &str, object: Value) -> Result<Arc<Value>, Error> {
        self.lock().store.create(kind(plural), object, TEST)
    }

    /// Changes any part of an object by a merge patch, including its status.
    pub fn patch_json(&self, plural: &str, namespace: &str, name: &str, patch: &Value) -> Result<Arc<Value>, Error> {
        self.lock().store.update(&Key::new(kind(plural), namespace, name), Patch::Merge(patch), TEST)
    }

    /// Removes an object immediately, ignoring finalizers and grace periods.
    pub fn remove_json(&self, plural: &str, namespace: &str, name: &str) -> Result<Arc<Value>, Error> {
        self.lock().store.take(&Key::new(kind(plural), namespace, name), None)
    }
}
