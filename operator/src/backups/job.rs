//! Builds the Jobs that run `annulus backup` and `annulus standby`. Pure.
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
pub(crate) const JOB_LABEL: &str = "annulus.dev/job";
pub(super) const CONTAINER: &str = "backup";
const VOLUME_PATH: &str = "/backups";
const KEY_PATH: &str = "/etc/annulus/encryption";
const CREDENTIALS_PATH: &str = "/etc/annulus/credentials";
const CA_PATH: &str = "/etc/annulus/storage-ca";
pub(super) const PROBE_PORT: u16 = 8080;
/// Variables that `annulus backup` prefers to the region that EKS adds to a pod, and their keys in the Secret.
const REGIONS: [(&str, &str); 2] =
    [("ANNULUS_BACKUP_REGION", "AWS_REGION"), ("ANNULUS_BACKUP_DEFAULT_REGION", "AWS_DEFAULT_REGION")];
/// Number of pods after the first. Kubernetes waits 10, 20 and 40 seconds before them.
const RETRIES: i32 = 3;
/// A Job that hangs must not block the later backups of its schedule permanently.
const DEADLINE_S: i64 = 24 * 3600;

/// The work of a Job.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Task {
    Create,
    Delete,
    Restore,
    RestoreKeyspace,
    Archive,
    Verify,
    Follow,
    Promote,
    HandOver,
    CancelHandOver,
}

/// Returns a text that distinguishes a resource from earlier ones with its name.
pub(super) fn suffix(owner: &impl Resource) -> String {
    digest(&owner.uid().unwrap_or_default())
}

pub(crate) fn digest(text: &str) -> String {
    Sha256::digest(text)[..4].iter().map(|byte| format!("{byte:02x}")).collect()
}

impl Task {
    /// Returns the name of the Job, with at most 63 characters.
    pub(crate) fn job_name(self, owner: &impl Resource) -> String {
        let prefix: String = owner.name_any().replace('.', "-").chars().take(40).collect();
        format!("{prefix}-{}-{}", self.word(), suffix(owner))
    }

    /// Whether [`Self::job_name`] returns this name for some owner.
    pub(crate) fn has_job_name(self, name: &str) -> bool {
        name.rsplit('-').nth(1) == Some(self.word())
    }

    fn word(self) -> &'static str {
        match self {
            Self::Create => "backup",
            Self::Delete => "delete",
            Self::Restore => "restore",
            Self::RestoreKeyspace => "keyspace",
            Self::Archive => "archive",
            Self::Verify => "verify",
            Self::Follow => "follow",
            Self::Promote => "promote",
            Self::HandOver => "handover",
            Self::CancelHandOver => "cancel",
        }
    }

    fn subcommand(self) -> &'static [&'static str] {
        match self {
            Self::Create => &["create"],
            Self::Delete => &["delete"],
            Self::Restore | Self::RestoreKeyspace => &["restore"],
            Self::Archive => &["create", "--continuous"],
            Self::Verify => &["verify"],
            Self::Follow => &["follow"],
            Self::Promote => &["promote", "--yes"],
            Self::HandOver | Self::CancelHandOver => &["hand-over", "--yes"],
        }
    }

    fn changes_role(self) -> bool {
        matches!(self, Self::Follow | Self::Promote | Self::HandOver | Self::CancelHandOver)
    }

    /// Whether the Job has no deadline, and restarts its container after each error.
    fn is_endless(self) -> bool {
        self == Self::Archive || self.changes_role()
    }

    fn has_probe(self) -> bool {
        matches!(self, Self::Archive | Self::Follow)
    }

    /// Builds the Job. `options` select the backup. With `omits_user`, the platform assigns the user.
    pub(super) fn job<K>(
        self,
        owner: &K,
        store: &Store,
        location: &Location,
        options: &[String],
        omits_user: bool,
    ) -> Job
    where
        K: Resource<DynamicType = ()>,
    {
        self.named_job(owner, &self.job_name(owner), store, location, options, omits_user)
    }

    /// Like [`Self::job`], for a resource in another namespace than the owner.
    pub(crate) fn named_job(
        self,
        owner: &impl Resource<DynamicType = ()>,
        name: &str,
        store: &Store,
        location: &Location,
        options: &[String],
        omits_user: bool,
    ) -> Job {
        let namespace = owner.namespace().unwrap_or_default();
        let mut ours = job_pod_selector(&store.name);
        ours.insert(labels::MANAGED_BY.to_owned(), labels::MANAGER.to_owned());
        ours.insert(labels::COMPONENT.to_owned(), CONTAINER.to_owned());
        ours.insert(JOB_LABEL.to_owned(), name.to_owned());
        let mut spec = json!({"template": {
            "metadata": {
                "labels": merge_with_ours(&location.pod_labels, ours.clone()),
                "annotations": merge_with_ours(&location.pod_annotations, BTreeMap::new()),
            },
            "spec": self.pod(&namespace, store, location, options),
        }});
        spec["template"]["spec"]["securityContext"] = security_context(location, omits_user);
        if self.is_endless() {
            spec["backoffLimit"] = json!(i32::MAX);
            // An evicted pod must be gone before the next one writes to the archive.
            spec["podReplacementPolicy"] = json!("Failed");
        } else {
            // Damage fails each attempt, and each one reads all data.
            spec["backoffLimit"] = json!(if self == Self::Verify { 1 } else { RETRIES });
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
            "command": ["/annulus", if self.changes_role() { "standby" } else { "backup" }],
            "args": self.arguments(namespace, store, location, options),
            "envFrom": Vec::from_iter(location.credentials_secret.iter().map(|name| json!({"secretRef": {"name": name}}))),
            "env": environment(location),
            "resources": location.resources.as_ref().map_or_else(default_resources, |given| json!(given)),
            "volumeMounts": mounts.collect::<Vec<_>>(),
            "securityContext": container_security(),
            // An older image has no `backup` command, and reports that only in its log.
            "terminationMessagePolicy": "FallbackToLogsOnError",
        });
        if self.has_probe() {
            let request = json!({"path": Route::Ready.path(), "port": PROBE_PORT});
            container["readinessProbe"] = json!({"httpGet": request, "periodSeconds": 5, "timeoutSeconds": 3});
        }
        let admin = has_token.then(|| security::admin_service_account(&store.name));
        let template = &store.template;
        json!({
            "restartPolicy": if self.is_endless() { "OnFailure" } else { "Never" },
            "serviceAccountName": location.service_account_name.clone().or(admin),
            "automountServiceAccountToken": false,
            "enableServiceLinks": false,
            "containers": [container],
            "volumes": Vec::from_iter(volumes.iter().map(|(_, volume)| volume)),
            "imagePullSecrets": Vec::from_iter(template.image_pull_secrets.iter().map(|name| json!({"name": name}))),
            "nodeSelector": template.node_selector,
            "tolerations": template.tolerations,
        })
    }

    pub(super) fn has_token(self, store: &Store) -> bool {
        self.uses_store() && store.needs_token
    }

    fn uses_store(self) -> bool {
        !matches!(self, Self::Delete | Self::Verify)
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
        if location.ca_bundle.is_some() && matches!(self, Self::Create | Self::Archive) {
            // The members do not trust these CAs.
            arguments.push("--upload-here".to_owned());
        }
        if self.uses_store() {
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
        if self.has_probe() {
            arguments.push(format!("--listen=[::]:{PROBE_PORT}"));
        }
        arguments
    }
}

fn security_context(location: &Location, omits_user: bool) -> Value {
    let mut context = json!(pod_security(omits_user));
    for (field, value) in json!(location.security_context).as_object().into_iter().flatten() {
        context[field] = value.clone();
    }
    context
}

/// Returns the variables that replace those of the Secret.
fn environment(location: &Location) -> Vec<Value> {
    let is_given = |name: &str| location.env.iter().any(|variable| variable.name == name);
    let mut variables = Vec::new();
    if let Some(secret) = location.credentials_secret.as_ref().filter(|_| !REGIONS.iter().any(|(_, key)| is_given(key)))
    {
        let reference = |key| json!({"secretKeyRef": {"name": secret, "key": key, "optional": true}});
        variables.extend(REGIONS.map(|(name, key)| json!({"name": name, "valueFrom": reference(key)})));
    }
    if location.ca_bundle.is_some() && !is_given("SSL_CERT_FILE") {
        variables.push(json!({"name": "SSL_CERT_FILE", "value": format!("{CA_PATH}/{}", security::CA_KEY)}));
    }
    variables.into_iter().chain(location.env.iter().map(|variable| json!(variable))).collect()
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
    if let Some(bundle) = &location.ca_bundle {
        let items = json!([{"key": bundle.key(), "path": security::CA_KEY}]);
        let source = match &bundle.secret {
            Some(name) => json!({"secret": {"name": name, "items": items}}),
            None => json!({"configMap": {"name": bundle.config_map, "items": items}}),
        };
        volumes.push((CA_PATH, json!({"name": "storage-ca", "projected": {"sources": [source]}})));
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
        let location = serde_json::from_value(location).unwrap();
        let job = task.job(&owner, &store, &location, &["--name=x".to_owned()], false);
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
    fn the_region_of_the_secret_has_a_name_that_no_platform_sets() {
        let names = |location| {
            let variables = pod(Task::Create, false, location)["spec"]["containers"][0]["env"].take();
            Vec::from_iter(variables.as_array().unwrap().iter().map(|it| it["name"].as_str().unwrap().to_owned()))
        };
        assert_eq!(names(json!({"credentialsSecret": "s"})), REGIONS.map(|(name, _)| name));
        let given = json!([{"name": "AWS_REGION", "value": "eu-west-1"}]);
        assert_eq!(names(json!({"credentialsSecret": "s", "env": given})), ["AWS_REGION"]);
    }

    #[test]
    fn a_job_trusts_the_bundle_and_runs_as_the_owner_of_a_shared_volume() {
        let (bundle, user) = (json!({"configMap": "company", "key": "all.pem"}), json!({"runAsUser": 1000}));
        let pod = pod(Task::Create, false, json!({"caBundle": bundle, "securityContext": user}));
        let (spec, container) = (&pod["spec"], &pod["spec"]["containers"][0]);
        assert_eq!(container["env"][0], json!({"name": "SSL_CERT_FILE", "value": "/etc/annulus/storage-ca/ca.crt"}));
        assert_eq!(spec["volumes"][0]["projected"]["sources"][0]["configMap"]["items"][0]["key"], "all.pem");
        assert_eq!([&spec["securityContext"]["runAsUser"], &spec["securityContext"]["fsGroup"]], [1000, 65532]);
        assert!(line(&pod).contains("--upload-here"));
        assert!(!security_context(&Location::default(), true).to_string().contains("65532"));
    }

    #[test]
    fn labels_of_the_user_do_not_make_the_pod_a_member() {
        let given = json!({"podLabels": {labels::NAME: labels::APP, labels::COMPONENT: "member", "team": "a"}});
        let labels = &pod(Task::Archive, true, given)["metadata"]["labels"];
        assert_eq!([&labels[labels::NAME], &labels[labels::COMPONENT], &labels["team"]], [JOB_APP, "backup", "a"]);
    }
}
