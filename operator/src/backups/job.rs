//! Builds the Jobs that run `annulus backup`. Pure.
//!
//! The pods have another name label than members, so no Service or disruption budget of the store selects them. The label
//! `managed-by` keeps the sidecar out.

use std::collections::BTreeMap;

use annulus_api::route::Route;
use annulus_crds::backup::{ENCRYPTION_KEY, Location};
use annulus_crds::storage_cluster::PullPolicy;
use annulus_crds::{annotations, labels, security};
use k8s_openapi::api::batch::v1::Job;
use kube::{Resource, ResourceExt};
use serde_json::{Value, json};
use sha2::{Digest, Sha256};

use super::store::Store;
use crate::resources::pod::{container_security, merge_with_ours, pod_security};
use crate::resources::{ADMIN_PORT, job_pod_selector};

/// Label on a pod: the name of its Job.
pub(super) const JOB_LABEL: &str = "annulus.dev/job";
pub(super) const CONTAINER: &str = "backup";
const VOLUME_PATH: &str = "/backups";
const KEY_PATH: &str = "/etc/annulus/encryption";
const CREDENTIALS_PATH: &str = "/etc/annulus/credentials";
const PROBE_PORT: u16 = 8080;
/// Number of pods after the first. Kubernetes waits 10, 20 and 40 seconds before them.
const RETRIES: i32 = 3;
/// A Job that hangs must not block the later backups of its schedule permanently.
const DEADLINE_S: i64 = 24 * 3600;

/// The work of a Job.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Task {
    Create,
    Delete,
    Restore,
    Archive,
}

/// Returns a text that distinguishes a resource from earlier ones with its name.
pub(super) fn suffix(owner: &impl Resource) -> String {
    digest(&owner.uid().unwrap_or_default())
}

fn digest(text: &str) -> String {
    Sha256::digest(text)[..4].iter().map(|byte| format!("{byte:02x}")).collect()
}

impl Task {
    /// Returns the name of the Job, with at most 63 characters.
    pub(super) fn job_name(self, owner: &impl Resource) -> String {
        let word = match self {
            Self::Create => "backup",
            Self::Delete => "delete",
            Self::Restore => "restore",
            Self::Archive => "archive",
        };
        let prefix: String = owner.name_any().replace('.', "-").chars().take(40).collect();
        format!("{prefix}-{word}-{}", suffix(owner))
    }

    fn subcommand(self) -> &'static [&'static str] {
        match self {
            Self::Create => &["create"],
            Self::Delete => &["delete"],
            Self::Restore => &["restore"],
            Self::Archive => &["create", "--continuous"],
        }
    }

    /// Builds the Job. `options` select the backup.
    pub(super) fn job<K>(self, owner: &K, store: &Store, location: &Location, options: &[String]) -> Job
    where
        K: Resource<DynamicType = ()>,
    {
        let (name, namespace) = (self.job_name(owner), owner.namespace().unwrap_or_default());
        let mut ours = job_pod_selector(&store.name);
        ours.insert(labels::MANAGED_BY.to_owned(), labels::MANAGER.to_owned());
        ours.insert(labels::COMPONENT.to_owned(), CONTAINER.to_owned());
        ours.insert(JOB_LABEL.to_owned(), name.clone());
        let mut spec = json!({"template": {
            "metadata": {
                "labels": merge_with_ours(&location.pod_labels, ours.clone()),
                "annotations": merge_with_ours(&location.pod_annotations, BTreeMap::new()),
            },
            "spec": self.pod(&namespace, store, location, options),
        }});
        if self == Self::Archive {
            spec["backoffLimit"] = json!(i32::MAX);
            // An evicted pod must be gone before the next one writes to the archive.
            spec["podReplacementPolicy"] = json!("Failed");
        } else {
            spec["backoffLimit"] = json!(RETRIES);
            spec["activeDeadlineSeconds"] = json!(DEADLINE_S);
            spec["podFailurePolicy"] = json!({"rules": [
                {"action": "Ignore", "onPodConditions": [{"type": "DisruptionTarget", "status": "True"}]},
                {"action": "FailJob", "onExitCodes": {"containerName": CONTAINER, "operator": "In", "values": [2]}},
            ]});
        }
        let metadata = json!({
            "name": name, "namespace": namespace, "labels": ours,
            "annotations": {annotations::TEMPLATE: digest(&format!("{} {spec}", store.id))},
            "ownerReferences": Vec::from_iter(owner.controller_owner_ref(&())),
        });
        serde_json::from_value(json!({"metadata": metadata, "spec": spec})).expect("the literal is a Job")
    }

    fn pod(self, namespace: &str, store: &Store, location: &Location, options: &[String]) -> Value {
        let has_token = self.has_token(store);
        let volumes = volumes(namespace, store, location, has_token);
        let mounts = volumes.iter().map(|(path, volume)| json!({"name": volume["name"], "mountPath": path}));
        let default_resources = || json!({"requests": {"cpu": "50m", "memory": "64Mi"}});
        let mut container = json!({
            "name": CONTAINER,
            "image": store.image,
            "imagePullPolicy": store.pull_policy.map(PullPolicy::name),
            "command": ["/annulus", "backup"],
            "args": self.arguments(namespace, store, location, options),
            "envFrom": Vec::from_iter(location.credentials_secret.iter().map(|name| json!({"secretRef": {"name": name}}))),
            "resources": location.resources.as_ref().map_or_else(default_resources, |given| json!(given)),
            "volumeMounts": mounts.collect::<Vec<_>>(),
            "securityContext": container_security(),
            // An older image has no `backup` command, and reports that only in its log.
            "terminationMessagePolicy": "FallbackToLogsOnError",
        });
        if self == Self::Archive {
            let request = json!({"path": Route::Ready.path(), "port": PROBE_PORT});
            container["readinessProbe"] = json!({"httpGet": request, "periodSeconds": 5, "timeoutSeconds": 3});
        }
        let admin = has_token.then(|| security::admin_service_account(&store.name));
        let template = &store.template;
        json!({
            "restartPolicy": if self == Self::Archive { "OnFailure" } else { "Never" },
            "serviceAccountName": location.service_account_name.clone().or(admin),
            "automountServiceAccountToken": false,
            "enableServiceLinks": false,
            "securityContext": pod_security(),
            "containers": [container],
            "volumes": Vec::from_iter(volumes.iter().map(|(_, volume)| volume)),
            "imagePullSecrets": Vec::from_iter(template.image_pull_secrets.iter().map(|name| json!({"name": name}))),
            "nodeSelector": template.node_selector,
            "tolerations": template.tolerations,
        })
    }

    pub(super) fn has_token(self, store: &Store) -> bool {
        self != Self::Delete && store.needs_token
    }

    fn arguments(self, namespace: &str, store: &Store, location: &Location, options: &[String]) -> Vec<String> {
        let url = match &location.volume {
            Some(folder) => format!("{VOLUME_PATH}/{}", folder.path.as_deref().unwrap_or("annulus")),
            None => location.url.clone().unwrap_or_default(),
        };
        let mut arguments: Vec<String> = self.subcommand().iter().map(|word| (*word).to_owned()).collect();
        arguments.push(url);
        arguments.extend_from_slice(options);
        arguments.push("--result-file=/dev/termination-log".to_owned());
        if location.encryption_secret.is_some() {
            arguments.push(format!("--key-file={KEY_PATH}/{ENCRYPTION_KEY}"));
        }
        if self != Self::Delete {
            let scheme = if store.needs_token { "https://" } else { "" };
            arguments.push(format!("--admin={scheme}{}:{ADMIN_PORT}", security::member_name(&store.name, namespace)));
            arguments.push("--timeout=2m".to_owned());
        }
        if self.has_token(store) {
            arguments.push(format!("--ca={CREDENTIALS_PATH}/{}", security::CA_KEY));
            arguments.push(format!("--token-file={CREDENTIALS_PATH}/{}", security::TOKEN_KEY));
        }
        if self == Self::Restore {
            // An earlier pod may have finished the restore without reporting it.
            arguments.push("--skip-if-restored".to_owned());
        }
        if self == Self::Archive {
            arguments.push(format!("--listen=[::]:{PROBE_PORT}"));
        }
        arguments
    }
}

/// Returns the volumes of a pod, each with its path.
fn volumes(namespace: &str, store: &Store, location: &Location, has_token: bool) -> Vec<(&'static str, Value)> {
    let mut volumes = Vec::new();
    if let Some(folder) = &location.volume {
        let claim = json!({"claimName": folder.claim_name});
        volumes.push((VOLUME_PATH, json!({"name": "backups", "persistentVolumeClaim": claim})));
    }
    if let Some(name) = &location.encryption_secret {
        let items = json!([{"key": ENCRYPTION_KEY, "path": ENCRYPTION_KEY}]);
        let secret = json!({"secretName": name, "items": items, "defaultMode": 0o440});
        volumes.push((KEY_PATH, json!({"name": "encryption", "secret": secret})));
    }
    if has_token {
        let audience = security::audience(&store.name, namespace);
        let sources = json!([
            {"configMap": {"name": security::ca_config_map(&store.name, namespace, namespace)}},
            {"serviceAccountToken": {"path": security::TOKEN_KEY, "audience": audience, "expirationSeconds": 3600}},
        ]);
        volumes.push((CREDENTIALS_PATH, json!({"name": "credentials", "projected": {"sources": sources}})));
    }
    volumes
}

#[cfg(test)]
mod tests {
    use annulus_crds::StorageBackup;

    use super::*;
    use crate::resources::JOB_APP;

    fn pod(task: Task, needs_token: bool, location: Value) -> Value {
        let mut owner = StorageBackup::new(&"a.b".repeat(80), Default::default());
        (owner.metadata.namespace, owner.metadata.uid) = (Some("shop".to_owned()), Some("1".to_owned()));
        let store = Store { name: "demo".to_owned(), needs_token, ..Store::default() };
        let job = task.job(&owner, &store, &serde_json::from_value(location).unwrap(), &["--name=x".to_owned()]);
        assert!(job.name_any().len() <= 63 && !job.name_any().contains('.'));
        json!(job)["spec"]["template"].take()
    }

    fn line(pod: &Value) -> String {
        let arguments = pod["spec"]["containers"][0]["args"].as_array().unwrap();
        arguments.iter().filter_map(Value::as_str).collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn a_job_has_a_token_only_if_the_admin_port_needs_one() {
        let secured = pod(Task::Create, true, json!({"url": "s3://b/p", "encryptionSecret": "key"}));
        assert_eq!(
            line(&secured),
            "create s3://b/p --name=x --result-file=/dev/termination-log --key-file=/etc/annulus/encryption/key \
             --admin=https://demo-members.shop.svc:7071 --timeout=2m --ca=/etc/annulus/credentials/ca.crt \
             --token-file=/etc/annulus/credentials/token"
        );
        assert_eq!(secured["spec"]["serviceAccountName"], "demo-admin");
        for pod in [pod(Task::Create, false, json!({})), pod(Task::Delete, true, json!({}))] {
            assert!(pod["spec"]["serviceAccountName"].is_null() && pod["spec"]["volumes"] == json!([]), "{pod}");
        }
    }

    #[test]
    fn a_deletion_from_a_volume_needs_no_store() {
        let pod = pod(Task::Delete, true, json!({"volume": {"claimName": "disk"}}));
        assert_eq!(line(&pod), "delete /backups/annulus --name=x --result-file=/dev/termination-log");
    }

    #[test]
    fn labels_of_the_user_do_not_make_the_pod_a_member() {
        let given = json!({"podLabels": {labels::NAME: labels::APP, labels::COMPONENT: "member", "team": "a"}});
        let labels = &pod(Task::Archive, true, given)["metadata"]["labels"];
        assert_eq!([&labels[labels::NAME], &labels[labels::COMPONENT], &labels["team"]], [JOB_APP, "backup", "a"]);
    }
}
