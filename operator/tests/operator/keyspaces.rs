//! StorageKeyspace resources: access, limits, deletion, certificates and restores.

use std::collections::VecDeque;

use annulus_crds::{StorageBackupSchedule, StorageKeyspace, StorageKeyspaceStatus, annotations};
use annulus_tls::issue::{Authority, Pair, Validity};
use k8s_openapi::api::core::v1::Secret;
use kube::ResourceExt;
use serde_json::{Value, from_value, json};

use crate::access::put_secret;
use crate::backup_jobs::destination;
use crate::certificates::{issue_from, rotate};
use crate::member_security::Files;
use crate::nodes::NAMESPACE;
use crate::scene::Scene;

const TEAM: &str = "team";

impl Scene {
    async fn for_teams() -> Self {
        let keyspaces = json!({TEAM: {"count": 2, "quota": "3Gi"}});
        let mut scene = Self::secured(json!({"access": {"namespaces": [TEAM, "other"], "keyspaces": keyspaces}})).await;
        scene.until("the format level", |scene| scene.status().format_level >= Some(14)).await;
        scene
    }

    fn add_keyspace(&self, namespace: &str, name: &str, mut spec: Value) {
        spec["cluster"] = json!("demo.default");
        let resource: StorageKeyspace =
            from_value(json!({"metadata": {"name": name, "namespace": namespace}, "spec": spec})).unwrap();
        self.cluster.create(&resource).unwrap();
    }

    fn change_keyspace(&self, name: &str, spec: Value) {
        self.cluster.patch::<StorageKeyspace>(TEAM, name, &json!({"spec": spec})).unwrap();
    }

    async fn delete_keyspace(&mut self, name: &str) {
        self.cluster.delete::<StorageKeyspace>(TEAM, name).unwrap();
        self.until("it is gone", |scene| scene.cluster.get::<StorageKeyspace>(TEAM, name).is_none()).await;
    }

    /// Waits until the current spec has this phase and reason.
    async fn until_keyspace(&mut self, namespace: &str, name: &str, wanted: &str) -> StorageKeyspaceStatus {
        let mut last = None;
        for _ in 0..60 {
            self.round().await;
            let resource = self.cluster.get::<StorageKeyspace>(namespace, name).unwrap();
            last = resource.status.filter(|status| Some(status.observed_generation) == resource.metadata.generation);
            let ready = last.as_ref().and_then(|it| it.conditions.iter().find(|it| it.type_ == "Ready"));
            if let Some((status, _)) =
                last.as_ref().zip(ready).filter(|(it, ready)| format!("{} {}", it.phase, ready.reason) == wanted)
            {
                return status.clone();
            }
        }
        panic!("{name} is not {wanted}: {last:#?}");
    }

    async fn ready(&mut self, name: &str) -> StorageKeyspaceStatus {
        self.until_keyspace(TEAM, name, "Ready Ready").await
    }

    fn stored(&self) -> Vec<String> {
        self.nodes.keyspaces().all.iter().map(|(name, it)| format!("{name} {}", it.quota_bytes >> 30)).collect()
    }

    fn files_of(&self, name: &str) -> Files {
        let data = self.cluster.get::<Secret>(TEAM, &format!("{name}-etcd")).unwrap().data.unwrap();
        let text = |key: &str| String::from_utf8(data[key].0.clone()).unwrap();
        assert_eq!(text("endpoints"), "https://demo.default.svc:7070");
        Files { pair: Pair { certificate: text("tls.crt"), key: text("tls.key") }, bundle: text("ca.crt") }
    }

    fn keyspace_of(&self, files: &Files) -> Option<String> {
        let rules = self.nodes.security().keyspace_rules.clone();
        rules.into_values().find(|rule| rule.subjects[0].user == files.pair.common_name()).map(|rule| rule.keyspace)
    }

    fn add_schedule(&self) {
        let spec = json!({"cluster": "demo", "destination": destination(), "schedule": "0 3 * * *", "retention": {"count": 1}, "suspend": true});
        self.cluster.create(&StorageBackupSchedule::new("nightly", from_value(spec).unwrap())).unwrap();
    }
}

#[tokio::test]
async fn a_deleted_resource_keeps_its_data_and_loses_its_certificate() {
    let mut scene = Scene::for_teams().await;
    scene.add_keyspace(TEAM, "db", json!({}));
    scene.add_keyspace("other", "db", json!({"quota": "2Gi", "serviceAccounts": ["app"]}));
    scene.add_keyspace("unlisted", "db", json!({}));
    scene.until_keyspace("unlisted", "db", "Rejected NamespaceNotListed").await;
    assert_eq!(scene.ready("db").await.secret_name.as_deref(), Some("db-etcd"));
    assert_eq!(scene.stored(), ["other.db 2", "team.db 1"]);
    let rules = scene.nodes.security().keyspace_rules.clone();
    let accounts = Vec::from_iter(rules.values().flat_map(|rule| &rule.on_request).map(ToString::to_string));
    assert_eq!(accounts, ["system:serviceaccount:other:app", "system:serviceaccount:team:"]);

    let first = scene.files_of("db");
    assert_eq!(scene.keyspace_of(&first).as_deref(), Some("team.db"));
    scene.nodes.keyspaces().all.get_mut("team.db").unwrap().keys = 7;
    scene.delete_keyspace("db").await;
    assert_eq!(scene.keyspace_of(&first), None);
    scene.add_keyspace(TEAM, "db", json!({"deletionPolicy": "Delete"}));
    assert_eq!(scene.ready("db").await.keys, Some(7));
    assert!(scene.keyspace_of(&first).is_none() && scene.keyspace_of(&scene.files_of("db")).is_some());
    scene.delete_keyspace("db").await;
    assert_eq!(scene.stored(), ["other.db 2"]);

    scene.change(json!({"access": {"namespaces": [TEAM]}}));
    scene.until_keyspace("other", "db", "Rejected NamespaceNotListed").await;
    assert!(scene.nodes.security().keyspace_rules.is_empty());
    assert_eq!(scene.stored(), ["other.db 2"]);
}

#[tokio::test]
async fn the_limits_of_a_namespace_include_retained_data() {
    let mut scene = Scene::for_teams().await;
    for name in ["a", "b", "c"] {
        scene.add_keyspace(TEAM, name, json!({}));
    }
    let message = scene.until_keyspace(TEAM, "c", "Rejected BeyondLimits").await.message;
    assert!(
        message
            .starts_with("namespace team can have 2 keyspaces. Its other keyspaces, also of deleted resources: a 1GiB"),
        "{message}"
    );
    scene.delete_keyspace("a").await;
    scene.change_keyspace("b", json!({"quota": "3Gi"}));
    let status = scene.until_keyspace(TEAM, "b", "Rejected BeyondLimits").await;
    assert!(
        status.message.starts_with("the keyspace keeps its quota of 1GiB")
            && scene.keyspace_of(&scene.files_of("b")).is_some()
    );
    scene.change_keyspace("b", json!({"quota": "65Gi"}));
    scene.until_keyspace(TEAM, "b", "Rejected Invalid").await;

    scene.nodes.keyspaces().unavailable = vec![0];
    scene.change_keyspace("b", json!({"quota": "2Gi"}));
    scene.until_keyspace(TEAM, "c", "Pending StoreUnreachable").await;
    scene.nodes.keyspaces().unavailable.clear();
    scene.ready("b").await;
    assert_eq!(scene.stored(), ["team.a 1", "team.b 2"]);
    assert!(scene.cluster.get::<Secret>(TEAM, "c-etcd").is_none());
}

#[tokio::test]
async fn the_limits_on_requests_follow_the_spec_up_to_the_ceilings_of_the_namespace() {
    let mut scene = Scene::for_teams().await;
    let limits = |scene: &Scene| {
        let keyspace = scene.nodes.keyspaces().all["team.db"].clone();
        (keyspace.max_request_bytes >> 10, keyspace.max_txn_ops)
    };
    scene.add_keyspace(TEAM, "db", json!({"maxRequestSize": "8Mi", "maxTxnOps": 500}));
    scene.until_keyspace(TEAM, "db", "Rejected BeyondLimits").await;
    assert_eq!(limits(&scene), (1536, 128));
    scene.change(json!({"access": {"keyspaces": {TEAM: {"maxRequestSize": "10Mi", "maxTxnOps": 500}}}}));
    scene.ready("db").await;
    assert_eq!(limits(&scene), (8192, 500));
    scene.change_keyspace("db", json!({"maxRequestSize": null, "maxTxnOps": 501}));
    scene.until_keyspace(TEAM, "db", "Rejected BeyondLimits").await;
    assert_eq!(limits(&scene), (1536, 500));
    scene.change_keyspace("db", json!({"maxRequestSize": "1Mi"}));
    scene.until_keyspace(TEAM, "db", "Rejected Invalid").await;
}

#[tokio::test]
async fn a_lower_quota_frees_no_room_while_the_keys_remain() {
    let mut scene = Scene::for_teams().await;
    scene.add_keyspace(TEAM, "a", json!({"quota": "3Gi"}));
    scene.ready("a").await;
    scene.nodes.keyspaces().all.get_mut("team.a").unwrap().bytes = 3 << 30;
    scene.change_keyspace("a", json!({"quota": "1Mi"}));
    scene.ready("a").await;
    scene.add_keyspace(TEAM, "b", json!({}));
    scene.until_keyspace(TEAM, "b", "Rejected BeyondLimits").await;
    scene.change_keyspace("a", json!({"quota": "65Gi", "deletionPolicy": "Delete"}));
    scene.until_keyspace(TEAM, "a", "Rejected Invalid").await;
    scene.delete_keyspace("a").await;
    scene.ready("b").await;
}

#[tokio::test]
async fn a_busy_keyspace_causes_few_writes_and_warns_before_it_is_full() {
    let mut scene = Scene::for_teams().await;
    scene.add_keyspace(TEAM, "db", json!({}));
    scene.ready("db").await;
    scene.cluster.take_writes();
    for revision in 2..22 {
        scene.nodes.keyspaces().all.get_mut("team.db").unwrap().revision = revision;
        scene.replace_operator();
        scene.round().await;
    }
    let writes = scene.cluster.take_writes();
    assert!(writes.len() <= 1, "{writes:?}");
    scene.nodes.keyspaces().all.get_mut("team.db").unwrap().bytes = 900 << 20;
    let status = scene.ready("db").await;
    assert!(status.message.contains("80 %") && status.revision == Some(21), "{status:?}");
    let series = r#"annulus_operator_keyspace_bytes{namespace="team",keyspace="db"} 943718400"#;
    assert!(scene.metrics.encode().contains(series));
    scene.delete_keyspace("db").await;
    assert!(!scene.metrics.encode().contains(series));
}

#[tokio::test]
async fn keyspaces_wait_for_a_hibernated_store_and_keep_valid_certificates() {
    let mut scene = Scene::for_teams().await;
    scene.add_keyspace(TEAM, "db", json!({}));
    scene.ready("db").await;
    let first = scene.files_of("db");
    scene.hibernate().await;
    scene.add_keyspace(TEAM, "new", json!({}));
    for name in ["db", "new"] {
        scene.until_keyspace(TEAM, name, "Pending Hibernated").await;
    }
    assert!(!scene.metrics.encode().contains("annulus_operator_keyspace_ready{"));
    scene.skip(61 * 86_400).await;
    assert!(scene.files_of("db").certificate().not_after_s > first.certificate().not_after_s);
    scene.change(json!({"hibernate": false}));
    scene.ready("db").await;
    scene.ready("new").await;
}

#[tokio::test]
async fn a_foreign_secret_is_not_changed() {
    let mut scene = Scene::for_teams().await;
    put_secret(&scene.cluster, &json!({"name": "db-etcd"}), &[("password", "mine")]);
    scene.add_keyspace(NAMESPACE, "db", json!({}));
    scene.until_keyspace(NAMESPACE, "db", "Pending NameTaken").await;
    assert_eq!(scene.cluster.get::<Secret>(NAMESPACE, "db-etcd").unwrap().data.unwrap().len(), 1);
}

#[tokio::test]
async fn files_that_are_90_seconds_old_work_during_a_renewal_and_a_rotation() {
    let mut scene = Scene::for_teams().await;
    scene.add_keyspace(TEAM, "db", json!({}));
    scene.ready("db").await;
    let first = scene.files_of("db");
    scene.skip(61 * 86_400).await;
    assert!(scene.files_of("db").certificate().not_after_s > first.certificate().not_after_s);
    scene.until_secure().await;
    scene.annotate(annotations::ROTATE_CA, "1");
    let mut mounted = VecDeque::from(vec![scene.files_of("db"); 10]);
    for round in 0.. {
        assert!(round < 80, "the rotation does not end");
        scene.cluster.advance(9);
        scene.round().await;
        mounted.pop_front();
        mounted.push_back(scene.files_of("db"));
        let members = Vec::from_iter(scene.nodes.security().files.values().cloned());
        for (member, client) in members.iter().flat_map(|member| [(member, &mounted[0]), (member, &mounted[9])]) {
            assert!(member.is_trusted_by(&client.bundle) && client.is_trusted_by(&member.bundle), "round {round}");
        }
        if members.iter().all(|member| !first.is_trusted_by(&member.bundle)) {
            break;
        }
    }
    let chain = Files::read(&scene.cluster).unwrap().pair.certificate;
    let cross_signed = chain.split_inclusive("-----END CERTIFICATE-----\n").nth(1).unwrap().to_owned();
    assert!(Pair { certificate: cross_signed, key: String::new() }.is_signed_by(&first.bundle));
}

#[tokio::test]
async fn cert_manager_issues_the_certificate_of_a_keyspace() {
    let mut scene = Scene::for_teams().await;
    let authority = Authority::new("company", Validity::starting(scene.cluster.now_seconds(), 86_400)).unwrap();
    scene.change(json!({"tls": {"issuerRef": {"name": "company"}}}));
    scene.until_waiting_for("CertificatePending").await;
    issue_from(&scene, &authority, true).await;
    rotate(&mut scene).await;
    for _ in 0..2 {
        scene.add_keyspace(TEAM, "db", json!({}));
        scene.until_keyspace(TEAM, "db", "Pending CertificatePending").await;
        issue_from(&scene, &authority, true).await;
        scene.ready("db").await;
        let files = scene.files_of("db");
        assert!(files.pair.is_signed_by(&authority.0.certificate) && files.bundle == authority.0.certificate);
        assert_eq!(scene.keyspace_of(&files).as_deref(), Some("team.db"));
        scene.delete_keyspace("db").await;
        let has_none =
            |scene: &Scene| !scene.cluster.list::<Secret>(None).iter().any(|it| it.name_any().contains("keyspace"));
        scene.until("the Secret of the Certificate is gone", has_none).await;
    }
    // A certificate that is never issued delays a change of the CA only for some minutes.
    scene.add_keyspace(TEAM, "db", json!({}));
    scene.until_keyspace(TEAM, "db", "Pending CertificatePending").await;
    let other = Authority::new("other", Validity::starting(scene.cluster.now_seconds(), 86_400)).unwrap();
    issue_from(&scene, &other, false).await;
    rotate(&mut scene).await;
}

#[tokio::test]
async fn a_new_keyspace_waits_for_its_restore_which_reads_only_its_namespace() {
    let mut scene = Scene::for_teams().await;
    scene.add_keyspace(TEAM, "copy", json!({"restore": {"keyspace": "other.db", "time": "2026-12-01T10:00:00Z"}}));
    scene.until_keyspace(TEAM, "copy", "Restoring BackupUnusable").await;
    scene.add_schedule();
    let arguments = scene.end_job("keyspace", Some("there is no keyspace")).await;
    let expected = "restore s3://bucket/demo --time=2026-12-01T10:00:00Z --keyspace=team.other.db --as=team.copy --quota=1073741824B --allow-open --result";
    assert!(arguments.starts_with(expected), "{arguments}");
    scene.until_keyspace(TEAM, "copy", "Failed JobFailed").await;
    assert_eq!(scene.stored(), [""; 0]);
    scene.skip(600).await;
    scene.job("keyspace").await;
    scene.nodes.keyspaces().replace("team.copy");
    scene.end_job("keyspace", None).await;
    assert_eq!(scene.ready("copy").await.restore.unwrap().phase, "Completed");
    scene
        .until("the Job is gone", |scene| {
            scene.cluster.get::<StorageKeyspace>(TEAM, "copy").unwrap().finalizers().is_empty()
        })
        .await;
    assert!(scene.jobs("keyspace").is_empty());
}

#[tokio::test]
async fn a_failed_restore_names_fields_and_waits_longer_after_each_attempt() {
    let mut scene = Scene::for_teams().await;
    scene.add_schedule();
    scene.add_keyspace(TEAM, "copy", json!({"restore": {"keyspace": "typo"}}));
    let error = "there is no keyspace `team.typo` as of today; choose another state with --time or --name, or list the keyspaces \
                 with --dry-run in place of --keyspace; nothing was changed";
    let job = |scene: &Scene| scene.jobs("keyspace").pop().and_then(|job| job.uid());
    for pause_s in [600, 600, 1200, 2400] {
        scene.end_job("keyspace", Some(error)).await;
        let message = scene.until_keyspace(TEAM, "copy", "Failed JobFailed").await.message;
        let remedy = "with spec.restore.time or spec.restore.backup, or correct spec.restore.keyspace;";
        assert!(
            message.contains(remedy) && message.contains("retries it at 20") && !message.contains("--"),
            "{message}"
        );
        let failed = job(&scene);
        scene.replace_operator();
        scene.skip(pause_s - 30).await;
        assert_eq!(job(&scene), failed, "{pause_s}");
        scene.until("the next attempt", |scene| job(scene) != failed).await;
    }
    scene.end_job("keyspace", Some(error)).await;
    scene.change_keyspace("copy", json!({"restore": {"keyspace": "db"}}));
    assert!(scene.job("keyspace").await.1.contains("--keyspace=team.db "));
}

#[tokio::test]
async fn a_replacement_that_could_not_start_never_starts() {
    let mut scene = Scene::for_teams().await;
    scene.add_keyspace(TEAM, "db", json!({}));
    scene.ready("db").await;
    scene.change_keyspace("db", json!({"restore": {"replace": true}}));
    scene.until_keyspace(TEAM, "db", "Restoring BackupUnusable").await;
    scene.cluster.advance(600);
    scene.add_schedule();
    assert!(scene.until_keyspace(TEAM, "db", "Failed NotStarted").await.message.contains("no StorageBackupSchedule"));
    assert!(scene.jobs("keyspace").is_empty());
}

#[tokio::test]
async fn a_job_does_not_outlive_a_resource_without_its_finalizer() {
    let mut scene = Scene::for_teams().await;
    scene.add_schedule();
    scene.add_keyspace(TEAM, "copy", json!({"restore": {"keyspace": "db"}}));
    let (job, _) = scene.job("keyspace").await;
    scene.add_pod(&job, &json!({"phase": "Running"}));
    scene.cluster.patch::<StorageKeyspace>(TEAM, "copy", &json!({"metadata": {"finalizers": null}})).unwrap();
    scene.delete_keyspace("copy").await;
    scene.until("the Job is gone", |scene| scene.jobs("keyspace").is_empty()).await;
}

#[tokio::test]
async fn data_is_replaced_once_and_only_on_request() {
    let (mut scene, restore) = (Scene::for_teams().await, json!({"restore": {"replace": true}}));
    scene.add_schedule();
    scene.add_keyspace(TEAM, "db", json!({}));
    scene.ready("db").await;
    scene.change_keyspace("db", json!({"restore": {}}));
    scene.until_keyspace(TEAM, "db", "Failed ReplaceNeeded").await;
    scene.change_keyspace("db", restore.clone());
    assert!(scene.end_job("keyspace", Some("no bucket")).await.contains(" --replace --if-id=1 "));
    scene.skip(600).await;
    scene.until_keyspace(TEAM, "db", "Failed JobFailed").await;
    assert!(scene.jobs("keyspace").is_empty(), "a failed replacement is not retried");

    scene.change_keyspace("db", json!({"restore": null}));
    scene.ready("db").await;
    scene.change_keyspace("db", restore.clone());
    scene.job("keyspace").await;
    // The first pod is lost after its work, so the second one fails.
    scene.nodes.keyspaces().replace("team.db");
    scene.end_job("keyspace", Some("the keyspace has another id")).await;
    assert_eq!(scene.ready("db").await.restore.unwrap().reason, "Replaced");

    scene.change_keyspace("db", json!({"restore": {"time": "2026-12-01T10:00:00Z"}}));
    scene.job("keyspace").await;
    scene.delete_keyspace("db").await;
    scene.add_keyspace(TEAM, "db", restore);
    assert_eq!(scene.ready("db").await.restore.unwrap().reason, "DataFound");
    assert!(scene.jobs("keyspace").is_empty());
}

#[tokio::test]
async fn an_outdated_cache_does_not_bring_back_a_deleted_keyspace() {
    let mut scene = Scene::for_teams().await;
    scene.lag = 3;
    scene.add_keyspace(TEAM, "db", json!({"deletionPolicy": "Delete"}));
    scene.ready("db").await;
    scene.delete_keyspace("db").await;
    scene.skip(0).await;
    scene.skip(0).await;
    assert_eq!(scene.stored(), [""; 0]);
}
