//! Semantics of create, update, apply and delete.

use std::sync::Arc;

use serde_json::{Map, Value, json};

use crate::apply::{self, Manager, Owner};
use crate::error::Error;
use crate::fields::text;
use crate::resources::{Key, Kind};
use crate::rules;
use crate::store::{Entry, Store};

pub(crate) const STATUS: &str = "status";

/// Author and scope of a write.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Writer<'a> {
    /// The field manager.
    pub(crate) manager: &'a str,
    pub(crate) part: Part,
}

/// Author of the writes of the built-in controllers.
pub(crate) const CONTROLLER: Writer<'static> = Writer { manager: "kube-controller-manager", part: Part::All };

/// The part of an object that a write may change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Part {
    /// Everything except the status.
    Main,
    /// Only the status.
    Status,
    /// Everything, without validation. Not available to clients.
    All,
}

impl Part {
    fn subresource(self) -> Option<&'static str> {
        (self == Self::Status).then_some(STATUS)
    }
}

pub(crate) enum Patch<'a> {
    Replace(&'a Value),
    /// JSON merge patch: replaces lists.
    Merge(&'a Value),
    /// Strategic merge patch: merges lists by key.
    Strategic(&'a Value),
    /// JSON patch (RFC 6902).
    Json(&'a json_patch::Patch),
}

/// Preconditions and grace period of a delete.
#[derive(Clone, Debug, Default)]
pub(crate) struct Deletion {
    pub(crate) uid: Option<String>,
    pub(crate) resource_version: Option<String>,
    pub(crate) grace_seconds: Option<i64>,
}

impl Store {
    pub(crate) fn create(&mut self, kind: Kind, mut object: Value, writer: Writer<'_>) -> Result<Arc<Value>, Error> {
        if !text(&object, "resourceVersion").is_empty() {
            return Err(Error::BadRequest("resourceVersion should not be set on objects to be created".to_owned()));
        }
        let generate = text(&object, "generateName").to_owned();
        if text(&object, "name").is_empty() && !generate.is_empty() {
            object["metadata"]["name"] = json!(format!("{generate}{}", self.suffix()));
        }
        let key = Key::new(kind, text(&object, "namespace"), text(&object, "name"));
        rules::check_name(&key)?;
        rules::check_event(&key, &object)?;
        if self.get(&key).is_some() {
            return Err(Error::already_exists(&key));
        }
        let object = self.initialize(&key, object, writer.part);
        let mut owners = Vec::new();
        let by = Manager { name: writer.manager, subresource: writer.part.subresource() };
        apply::updated(kind, &mut owners, by, &json!({}), &object, &self.now());
        Ok(self.store_new(&key, object, owners))
    }

    fn initialize(&mut self, key: &Key, mut object: Value, part: Part) -> Value {
        strip_nulls(&mut object);
        let resource = key.kind.resource();
        object["apiVersion"] = json!(key.kind.api_version());
        object["kind"] = json!(resource.kind);
        let (uid, now) = (self.new_uid(), self.now());
        if !object["metadata"].is_object() {
            object["metadata"] = json!({});
        }
        let metadata = object["metadata"].as_object_mut().expect("metadata was just set to an object");
        for field in ["deletionTimestamp", "deletionGracePeriodSeconds", "managedFields", "generation", "selfLink"] {
            metadata.remove(field);
        }
        metadata.insert("name".to_owned(), json!(key.name));
        metadata.insert("uid".to_owned(), json!(uid));
        metadata.insert("creationTimestamp".to_owned(), json!(now));
        if resource.namespaced {
            metadata.insert("namespace".to_owned(), json!(key.namespace));
        }
        if resource.has_generation {
            metadata.insert("generation".to_owned(), json!(1));
        }
        if part != Part::All
            && resource.has_status
            && let Some(object) = object.as_object_mut()
        {
            object.remove(STATUS);
        }
        rules::admit(key, &mut object, self.version());
        if key.kind == Kind::pods() {
            for (_, range) in self.list(Kind::limit_ranges(), Some(&key.namespace)) {
                rules::request_defaults(&mut object, &range);
            }
        }
        if key.kind == Kind::claims() && object["spec"]["storageClassName"].is_null() {
            let is_default = |class: &Value| {
                class["metadata"]["annotations"]["storageclass.kubernetes.io/is-default-class"] == "true"
            };
            if let Some((class, _)) = self.list(Kind::classes(), None).iter().find(|(_, class)| is_default(class)) {
                object["spec"]["storageClassName"] = json!(class.name);
            }
        }
        object
    }

    fn store_new(&mut self, key: &Key, mut object: Value, owners: Vec<Owner>) -> Arc<Value> {
        object["metadata"]["managedFields"] = apply::managed_fields(key.kind, &owners);
        self.put(key, object, owners)
    }

    /// Patches an object. Creates no new version if nothing changed.
    pub(crate) fn update(&mut self, key: &Key, patch: Patch<'_>, writer: Writer<'_>) -> Result<Arc<Value>, Error> {
        let Entry { object: old, mut owners } = self.entry(key)?.clone();
        let mut new = match patch {
            Patch::Replace(new) => new.clone(),
            Patch::Merge(patch) => {
                let mut new = Value::clone(&old);
                json_patch::merge(&mut new, patch);
                new
            }
            Patch::Strategic(patch) => {
                let mut new = Value::clone(&old);
                apply::merge(key.kind, &mut new, patch, true);
                new
            }
            Patch::Json(patch) => {
                let mut new = Value::clone(&old);
                apply_json_patch(&mut new, patch)
                    .map_err(|error| Error::invalid(key.kind, &key.name, error.to_string()))?;
                new
            }
        };
        check_identity(key, &old, &new)?;
        restore_protected(key, &old, &mut new, writer.part);
        if writer.part != Part::All {
            self.check(key, &old, &mut new)?;
        }
        if new == *old {
            return Ok(old);
        }
        let by = Manager { name: writer.manager, subresource: writer.part.subresource() };
        apply::updated(key.kind, &mut owners, by, &old, &new, &self.now());
        self.store_changed(key, &old, new, owners)
    }

    /// Applies an object. Also returns whether it was created.
    pub(crate) fn apply(
        &mut self,
        key: &Key,
        applied: &Value,
        writer: Writer<'_>,
        force: bool,
    ) -> Result<(Arc<Value>, bool), Error> {
        let mut applied = applied.clone();
        if applied["metadata"].get("managedFields").is_some_and(|fields| fields != &json!([])) {
            return Err(Error::BadRequest("metadata.managedFields must be nil".to_owned()));
        }
        rules::check_name(key)?;
        strip_nulls(&mut applied);
        restrict(key, &mut applied, writer.part);
        let by = Manager { name: writer.manager, subresource: writer.part.subresource() };
        let Some(Entry { object: old, owners }) = self.entry(key).ok().cloned() else {
            if writer.part == Part::Status {
                return Err(Error::not_found(key));
            }
            if !text(&applied, "uid").is_empty() || !text(&applied, "resourceVersion").is_empty() {
                return Err(Error::conflict(key, "the object applied to is gone"));
            }
            let (merged, owners) = apply::applied(key.kind, &json!({}), &[], by, &applied, force, &self.now())
                .map_err(Error::ApplyConflict)?;
            let object = self.initialize(key, merged, writer.part);
            return Ok((self.store_new(key, object, owners), true));
        };
        check_identity(key, &old, &applied)?;
        let (mut new, owners) =
            apply::applied(key.kind, &old, &owners, by, &applied, force, &self.now()).map_err(Error::ApplyConflict)?;
        restore_protected(key, &old, &mut new, writer.part);
        self.check(key, &old, &mut new)?;
        Ok((self.store_changed(key, &old, new, owners)?, false))
    }

    fn check(&self, key: &Key, old: &Value, new: &mut Value) -> Result<(), Error> {
        rules::default(key, new);
        let class = new["spec"]["storageClassName"].as_str().map(|name| Key::new(Kind::classes(), "", name));
        let can_grow = class
            .and_then(|class| self.get(&class))
            .is_some_and(|class| class["allowVolumeExpansion"].as_bool() == Some(true));
        let can_lower = !self.rejects_lower_requests;
        rules::check_change(key, old, new, rules::Resizing { can_grow, can_lower })
    }

    fn store_changed(
        &mut self,
        key: &Key,
        old: &Arc<Value>,
        mut new: Value,
        owners: Vec<Owner>,
    ) -> Result<Arc<Value>, Error> {
        new["metadata"]["managedFields"] = apply::managed_fields(key.kind, &owners);
        if **old == new {
            return Ok(Arc::clone(old));
        }
        if key.kind.resource().has_generation && spec(old) != spec(&new) {
            raise_generation(&mut new);
        }
        if is_done(&new) {
            return self.take(key, Some(new));
        }
        Ok(self.put(key, new, owners))
    }

    /// Deletes an object. Returns the object if it remains for a finalizer or a grace period.
    pub(crate) fn delete(&mut self, key: &Key, deletion: &Deletion) -> Result<Option<Arc<Value>>, Error> {
        let Entry { object: old, owners } = self.entry(key)?.clone();
        for (wanted, field) in [(&deletion.uid, "uid"), (&deletion.resource_version, "resourceVersion")] {
            if let Some(wanted) = wanted
                && wanted != text(&old, field)
            {
                let what = if field == "uid" { "UID" } else { "ResourceVersion" };
                let why = format!(
                    "Precondition failed: {what} in precondition: {wanted}, {what} in object meta: {}",
                    text(&old, field)
                );
                return Err(Error::conflict(key, why));
            }
        }
        let grace = if key.kind == Kind::pods() { rules::pod_grace(&old, deletion.grace_seconds) } else { 0 };
        let mut new = Value::clone(&old);
        let under_way = !new["metadata"]["deletionTimestamp"].is_null();
        let left = new["metadata"]["deletionGracePeriodSeconds"].as_i64().unwrap_or(0);
        if under_way && grace >= left {
            return Ok(Some(old));
        }
        new["metadata"]["deletionTimestamp"] = json!(crate::store::time_text(self.now_seconds() + grace));
        new["metadata"]["deletionGracePeriodSeconds"] = json!(grace);
        if !under_way && key.kind.resource().has_generation {
            raise_generation(&mut new);
        }
        if is_done(&new) {
            self.take(key, Some(new))?;
            return Ok(None);
        }
        Ok(Some(self.put(key, new, owners)))
    }
}

/// Applies a JSON patch. As on the real server, a missing field passes a test for `null`. kube's finalizers rely on
/// that.
fn apply_json_patch(object: &mut Value, patch: &json_patch::Patch) -> Result<(), json_patch::PatchError> {
    for step in &patch.0 {
        if let json_patch::PatchOperation::Test(test) = step
            && test.value.is_null()
            && object.pointer(test.path.as_str()).is_none()
        {
            continue;
        }
        json_patch::patch(object, std::slice::from_ref(step))?;
    }
    Ok(())
}

/// Returns whether a deleted object has no finalizer and no grace period left.
fn is_done(object: &Value) -> bool {
    let metadata = &object["metadata"];
    !metadata["deletionTimestamp"].is_null()
        && metadata["deletionGracePeriodSeconds"].as_i64().unwrap_or(0) == 0
        && metadata["finalizers"].as_array().is_none_or(Vec::is_empty)
}

fn raise_generation(object: &mut Value) {
    let generation = object["metadata"]["generation"].as_i64().unwrap_or(0);
    object["metadata"]["generation"] = json!(generation + 1);
}

/// Returns the fields whose changes increase the generation.
fn spec(object: &Value) -> Map<String, Value> {
    let mut spec = object.as_object().cloned().unwrap_or_default();
    spec.remove("metadata");
    spec.remove(STATUS);
    spec
}

fn check_identity(key: &Key, old: &Value, new: &Value) -> Result<(), Error> {
    let (name, uid, version) = (text(new, "name"), text(new, "uid"), text(new, "resourceVersion"));
    if !name.is_empty() && name != key.name {
        return Err(Error::BadRequest(format!(
            "the name of the object ({name}) does not match the name on the URL ({})",
            key.name
        )));
    }
    if !uid.is_empty() && uid != text(old, "uid") {
        let why = format!("Precondition failed: UID in precondition: {uid}, UID in object meta: {}", text(old, "uid"));
        return Err(Error::conflict(key, why));
    }
    if !version.is_empty() && version != text(old, "resourceVersion") {
        return Err(Error::modified(key));
    }
    Ok(())
}

/// Restores the fields that a write of `part` may not change.
fn restore_protected(key: &Key, old: &Value, new: &mut Value, part: Part) {
    if part == Part::Status {
        let status = new.get(STATUS).cloned();
        new.clone_from(old);
        put_or_remove(new, STATUS, status);
    } else if part == Part::Main && key.kind.resource().has_status {
        put_or_remove(new, STATUS, old.get(STATUS).cloned());
    }
    strip_nulls(new);
    if !new["metadata"].is_object() {
        new["metadata"] = json!({});
    }
    for field in ["apiVersion", "kind"] {
        put_or_remove(new, field, old.get(field).cloned());
    }
    const FIXED: [&str; 10] = [
        "name",
        "namespace",
        "uid",
        "resourceVersion",
        "creationTimestamp",
        "generation",
        "deletionTimestamp",
        "deletionGracePeriodSeconds",
        "generateName",
        "managedFields",
    ];
    for field in FIXED {
        let was = old["metadata"].get(field).cloned();
        put_or_remove(&mut new["metadata"], field, was);
    }
}

fn put_or_remove(object: &mut Value, field: &str, value: Option<Value>) {
    let Some(map) = object.as_object_mut() else { return };
    match value {
        Some(value) => {
            map.insert(field.to_owned(), value);
        }
        None => {
            map.remove(field);
        }
    }
}

/// Drops the fields outside `part`, so that the manager does not become their owner.
fn restrict(key: &Key, applied: &mut Value, part: Part) {
    let Some(map) = applied.as_object_mut() else { return };
    match part {
        Part::Status => {
            map.retain(|field, _| [STATUS, "metadata"].contains(&field.as_str()));
            if let Some(metadata) = map.get_mut("metadata").and_then(Value::as_object_mut) {
                metadata.retain(|field, _| ["name", "namespace", "uid", "resourceVersion"].contains(&field.as_str()));
            }
        }
        Part::Main if key.kind.resource().has_status => {
            map.remove(STATUS);
        }
        Part::Main | Part::All => {}
    }
}

fn strip_nulls(value: &mut Value) {
    match value {
        Value::Object(map) => {
            map.retain(|_, child| !child.is_null());
            map.values_mut().for_each(strip_nulls);
        }
        Value::Array(items) => items.iter_mut().for_each(strip_nulls),
        _ => {}
    }
}
