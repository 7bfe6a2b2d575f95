//! Simulates the volume provisioner.

use std::collections::BTreeSet;

use annulus_crds::quantity;
use serde_json::{Value, json};

use crate::fields::{claims_of, is_deleting, items, label, text};
use crate::machines::Volume;
use crate::resources::{Key, Kind};
use crate::rules::{CLAIM_PROTECTION, claim_bytes};
use crate::server::Server;
use crate::verbs::CONTROLLER;

impl Server {
    pub(crate) fn volume_of(&self, namespace: &str, claim: &str) -> Option<&Volume> {
        let object = self.store.get(&Key::new(Kind::claims(), namespace, claim))?;
        let volume = self.machines.volumes.get(&(namespace.to_owned(), claim.to_owned()))?;
        (volume.claim_uid == text(object, "uid")).then_some(volume)
    }

    /// Provisions a pod's volumes on its node.
    pub(crate) fn bind_claims(&mut self, pod_key: &Key, pod: &Value, node: &Value) {
        for name in claims_of(pod) {
            let key = Key::new(Kind::claims(), &pod_key.namespace, name);
            let Some(claim) = self.store.get(&key).cloned() else { continue };
            if self.volume_of(&key.namespace, name).is_some() || claim["status"]["phase"] != "Pending" {
                continue;
            }
            let class = claim["spec"]["storageClassName"].as_str().unwrap_or_default();
            let class = self.store.get(&Key::new(Kind::classes(), "", class));
            let by_zone = class.is_some_and(|class| class["parameters"]["scope"] == "zone");
            self.machines.volume_count += 1;
            let volume = Volume {
                claim_uid: text(&claim, "uid").to_owned(),
                name: format!("pvc-{}", self.machines.volume_count),
                node: text(node, "name").to_owned(),
                zone: label(node, "topology.kubernetes.io/zone").unwrap_or_default().to_owned(),
                by_zone,
                emptied: 0,
            };
            let capacity = claim["spec"]["resources"]["requests"]["storage"].clone();
            let patch = json!({
                "metadata": {"annotations": {
                    "pv.kubernetes.io/bind-completed": "yes", "volume.kubernetes.io/selected-node": volume.node,
                }},
                "spec": {"volumeName": volume.name},
                "status": {
                    "phase": "Bound", "capacity": {"storage": capacity}, "accessModes": claim["spec"]["accessModes"],
                },
            });
            self.machines.volumes.insert((key.namespace.clone(), name.to_owned()), volume);
            self.write_own(&key, &patch, CONTROLLER);
        }
    }

    /// Expands volumes, and finishes the deletion of unused claims.
    pub(crate) fn sync_claims(&mut self) {
        let used: BTreeSet<(String, String)> = self
            .store
            .list(Kind::pods(), None)
            .iter()
            .flat_map(|(key, pod)| {
                claims_of(pod).into_iter().map(|claim| (key.namespace.clone(), claim.to_owned())).collect::<Vec<_>>()
            })
            .collect();
        for (key, claim) in self.store.list(Kind::claims(), None) {
            let has = claim["status"]["capacity"]["storage"].as_str().and_then(quantity::bytes).unwrap_or(0);
            if claim["status"]["phase"] == "Bound"
                && claim_bytes(&claim) > has
                && !self.machines.held_resizes.contains(&key.name)
            {
                let capacity = claim["spec"]["resources"]["requests"]["storage"].clone();
                self.write_own(&key, &json!({"status": {"capacity": {"storage": capacity}}}), CONTROLLER);
            }
            if is_deleting(&claim) && !used.contains(&(key.namespace.clone(), key.name.clone())) {
                let left: Vec<&Value> = items(&claim["metadata"]["finalizers"])
                    .filter(|finalizer| *finalizer != CLAIM_PROTECTION)
                    .collect();
                self.write_own(&key, &json!({"metadata": {"finalizers": left}}), CONTROLLER);
            }
        }
        let claims = self.store.list(Kind::claims(), None);
        let uids: BTreeSet<&str> = claims.iter().map(|(_, claim)| text(claim, "uid")).collect();
        self.machines.volumes.retain(|_, volume| uids.contains(volume.claim_uid.as_str()));
    }
}
