//! Backups and schedules against the simulated API server.

use annulus_crds::{StorageAccess, StorageBackup, StorageBackupSchedule, StorageBackupScheduleStatus};
use annulus_fake_kubernetes::{Fault, Rule};
use k8s_openapi::api::batch::v1::Job;
use k8s_openapi::api::core::v1::{Pod, ServiceAccount};
use k8s_openapi::api::events::v1::Event;
use kube::ResourceExt;
use serde_json::{Value, from_value, json};

use crate::access::put_secret;
use crate::backup_jobs::destination;
use crate::nodes::NAMESPACE;
use crate::scene::{NAME, Scene};

const HOUR_S: i64 = 3600;

async fn with_backup(policy: &str) -> Scene {
    let mut scene = Scene::secured(json!({})).await;
    scene.create_backup("one", &destination(), policy);
    scene.end_job("backup", None).await;
    scene
}

async fn until_reason(scene: &mut Scene, reason: &str) {
    scene.until(reason, |scene| scene.backup("one").conditions.iter().any(|it| it.reason == reason)).await;
}

fn delete_backup(scene: &Scene) {
    scene.cluster.delete::<StorageBackup>(NAMESPACE, "one").unwrap();
}

#[tokio::test]
async fn a_complete_backup_has_its_result_and_causes_no_requests() {
    let mut scene = with_backup("Retain").await;
    let status = scene.backup("one");
    assert_eq!((&*status.phase, status.keys, status.size.as_deref()), ("Completed", Some(7), Some("2.0 KiB")));
    assert!(status.job.is_none() && scene.jobs("backup").is_empty());
    scene.cluster.take_requests();
    scene.skip(60).await;
    let requests = scene.cluster.take_requests();
    assert!(!requests.keys().any(|it| it.contains("jobs") || it.contains("storagebackups")), "{requests:?}");
    delete_backup(&scene);
    scene.skip(0).await;
    assert!(scene.backups().is_empty() && scene.jobs("delete").is_empty());
}

#[tokio::test]
async fn a_backup_names_what_it_is_waiting_for() {
    let mut scene = Scene::secured(json!({})).await;
    let destination = json!({"url": "s3://b", "encryptionSecret": "key", "serviceAccountName": "cloud"});
    scene.create_backup("one", &destination, "Retain");
    let forbidden = scene.cluster.inject(Rule::new(Fault::forbidden()).of::<Job>());
    until_reason(&mut scene, "RequestFailed").await;
    scene.cluster.lift(forbidden);
    until_reason(&mut scene, "SecretMissing").await;
    put_secret(&scene.cluster, &json!({"name": "key"}), &[("key", "short")]);
    until_reason(&mut scene, "KeyInvalid").await;
    put_secret(&scene.cluster, &json!({"name": "key"}), &[("key", &"k".repeat(32))]);
    let bundle = |bundle: Value| json!({"spec": {"destination": {"caBundle": bundle}}});
    scene.cluster.patch::<StorageBackup>(NAMESPACE, "one", &bundle(json!({"secret": "key", "key": "key"}))).unwrap();
    until_reason(&mut scene, "CaBundleInvalid").await;
    scene.cluster.patch::<StorageBackup>(NAMESPACE, "one", &bundle(Value::Null)).unwrap();
    until_reason(&mut scene, "ServiceAccountMissing").await;
    scene.cluster.create::<ServiceAccount>(&from_value(json!({"metadata": {"name": "cloud"}})).unwrap()).unwrap();
    until_reason(&mut scene, "AccessMissing").await;
    let access = json!({"cluster": NAME, "subjects": [{"serviceAccount": "cloud"}], "allow": [{"can": ["admin"]}]});
    scene.cluster.create(&StorageAccess::new("cloud", from_value(access).unwrap())).unwrap();
    assert!(scene.end_job("backup", None).await.contains("--token-file"));
    assert!(scene.backup("one").is_complete());
}

#[tokio::test]
async fn a_backup_that_cannot_start_fails_after_ten_minutes() {
    let mut scene = Scene::secured(json!({})).await;
    scene.create_backup("one", &json!({"volume": {"claimName": "disk"}}), "Delete");
    until_reason(&mut scene, "ClaimMissing").await;
    scene.skip(600).await;
    let status = scene.backup("one");
    assert!(status.has_failed() && status.message.contains("disk does not exist"), "{status:?}");
    delete_backup(&scene);
    scene.until("it is deleted", |scene| scene.backups().is_empty()).await;
}

#[tokio::test]
async fn partial_data_is_removed_but_never_blocks_a_deletion() {
    let mut scene = Scene::secured(json!({})).await;
    scene.create_backup("one", &destination(), "Delete");
    assert!(scene.end_job("backup", Some("access denied")).await.contains(" --skip-if-exists "));
    assert!(scene.end_job("delete", Some("access denied")).await.contains(" --only-incomplete "));
    scene.skip(HOUR_S).await;
    let status = scene.backup("one");
    assert_eq!((&*status.phase, &*status.message, status.job), ("Failed", "access denied", None));
    delete_backup(&scene);
    scene.end_job("delete", Some("access denied")).await;
    assert!(scene.backups().is_empty());
}

#[tokio::test]
async fn the_policy_delete_retries_also_without_the_store() {
    let mut scene = with_backup("Delete").await;
    let name = scene.backup("one").backup_name.unwrap();
    scene.delete();
    scene.settle(100).await;
    delete_backup(&scene);
    scene.end_job("delete", Some("slow down")).await;
    assert!(scene.backup("one").message.contains("slow down. To keep the data"));
    assert!(scene.end_job("delete", None).await.starts_with(&format!("delete s3://bucket/demo --name={name} ")));
    assert!(scene.backups().is_empty());
}

#[tokio::test]
async fn the_policy_retain_ends_a_deletion_that_fails() {
    let mut scene = with_backup("Delete").await;
    delete_backup(&scene);
    scene.end_job("delete", Some("access denied")).await;
    scene.cluster.patch::<StorageBackup>(NAMESPACE, "one", &json!({"spec": {"deletionPolicy": "Retain"}})).unwrap();
    scene.until("it is deleted", |scene| scene.backups().is_empty()).await;
}

#[tokio::test]
async fn a_backup_survives_a_crash_after_every_write() {
    let mut scene = Scene::secured(json!({})).await;
    scene.lag = 2;
    scene.crashes = true;
    scene.create_backup("one", &destination(), "Delete");
    scene.end_job("backup", None).await;
    scene.until("it is complete", |scene| scene.backup("one").is_complete()).await;
    delete_backup(&scene);
    scene.end_job("delete", None).await;
    scene.until("it is deleted", |scene| scene.backups().is_empty()).await;
    let writes = scene.cluster.writes();
    assert_eq!(writes.iter().filter(|write| write.to_string().starts_with("Create jobs")).count(), 2);
}

pub async fn with_schedule(changes: Value) -> Scene {
    let mut scene = Scene::secured(json!({})).await;
    // Start a few minutes after a full hour.
    scene.skip(HOUR_S + 300 - scene.cluster.now_seconds() % HOUR_S).await;
    let spec = json!({"cluster": NAME, "destination": destination(), "schedule": "@hourly", "retention": {"count": 2}});
    scene.cluster.create(&StorageBackupSchedule::new("hourly", from_value(spec).unwrap())).unwrap();
    change_schedule(&scene, &changes);
    scene
}

pub fn change_schedule(scene: &Scene, spec: &Value) {
    scene.cluster.patch::<StorageBackupSchedule>(NAMESPACE, "hourly", &json!({"spec": spec})).unwrap();
}

fn schedule(scene: &Scene) -> StorageBackupScheduleStatus {
    scene.cluster.get::<StorageBackupSchedule>(NAMESPACE, "hourly").unwrap().status.unwrap_or_default()
}

fn reasons(scene: &Scene) -> Vec<String> {
    schedule(scene)
        .conditions
        .into_iter()
        .filter(|it| it.type_ != "Stalled")
        .map(|condition| condition.reason)
        .collect()
}

#[tokio::test]
async fn a_schedule_catches_up_once_and_deletes_expired_data() {
    let mut scene = with_schedule(json!({})).await;
    scene.end_job("backup", None).await;
    let first = scene.backups().remove(0);
    scene.skip(5 * HOUR_S).await;
    scene.end_job("backup", None).await;
    scene.skip(60).await;
    assert_eq!(scene.backups().len(), 2);
    scene.skip(HOUR_S).await;
    scene.end_job("backup", None).await;
    assert!(scene.end_job("delete", None).await.contains(&first));
    let kept = scene.backups();
    assert!(kept.len() == 2 && schedule(&scene).last_success.as_ref() == kept.last(), "{kept:?}");
    scene.cluster.delete::<StorageBackupSchedule>(NAMESPACE, "hourly").unwrap();
    scene.skip(HOUR_S).await;
    assert_eq!(scene.backups(), kept);
    assert!(!scene.metrics.encode().contains("hourly"));
}

#[tokio::test]
async fn backups_of_a_schedule_do_not_overlap() {
    let mut scene = with_schedule(json!({"schedule": "* * * * *"})).await;
    scene.job("backup").await;
    scene.skip(300).await;
    assert_eq!((scene.backups().len(), reasons(&scene)), (1, vec!["BackupDelayed".to_owned()]));
    scene.end_job("backup", Some("access denied")).await;
    assert_eq!(schedule(&scene).skipped_runs, 4);
    assert_eq!((scene.backups().len(), reasons(&scene)), (2, vec!["LastBackupFailed".to_owned()]));
    let metrics = scene.metrics.encode();
    assert!(metrics.contains("backup_due_timestamp_seconds{") && !metrics.contains("last_success_timestamp_seconds{"));
}

#[tokio::test]
async fn a_suspended_or_invalid_schedule_creates_nothing() {
    for (changes, reason) in [(json!({"suspend": true}), "Suspended"), (json!({"timeZone": "Moon"}), "InvalidSpec")] {
        let mut scene = with_schedule(changes).await;
        scene.skip(2 * HOUR_S).await;
        assert_eq!((scene.backups().len(), reasons(&scene)), (0, vec![reason.to_owned()]));
        assert_eq!(scene.metrics.encode().contains("backup_due_timestamp_seconds{"), reason != "Suspended");
    }
}

#[tokio::test]
async fn one_job_archives_while_the_store_exists() {
    let mut scene = with_schedule(json!({"continuous": true, "immediate": false})).await;
    let (job, arguments) = scene.job("archive").await;
    assert!(arguments.starts_with("create --continuous s3://bucket/demo --name=hourly.continuous --keep-for=7d "));
    let (ready, container) =
        (json!({"type": "Ready", "status": "True"}), json!({"name": "backup", "state": {"running": {}}}));
    scene.add_pod(&job, &json!({"phase": "Succeeded", "conditions": [ready], "containerStatuses": [container]}));
    scene.until("it archives", |scene| reasons(scene) == ["Scheduled", "UpToDate"]).await;
    assert!(scene.backups().is_empty() && scene.is_settled());

    change_schedule(&scene, &json!({"retention": {"maxAge": "2d"}}));
    scene.skip(0).await;
    let (replacement, arguments) = scene.job("archive").await;
    assert!(replacement.uid() != job.uid() && arguments.contains("--keep-for=2d"));
    scene.delete();
    scene.until("it stops", |scene| scene.jobs("archive").is_empty() && reasons(scene) == ["ClusterMissing"; 2]).await;
}

/// Gives the Job of a task a pod on a node without members, and kills that node. Waits for another Job.
async fn survive_dead_node(scene: &mut Scene, task: &str) {
    let (job, _) = scene.job(task).await;
    scene.cluster.add_node("dead", "zone-a");
    scene.cluster.kill_node("dead");
    let running = json!({"phase": "Running", "containerStatuses": [{"name": "backup", "state": {"running": {}}}]});
    scene.add_pod_on("dead", &job, &running);
    let since_s = scene.cluster.now_seconds();
    scene.until("the Job is replaced", |scene| scene.jobs(task).iter().any(|new| new.uid() != job.uid())).await;
    assert!(scene.cluster.now_seconds() - since_s < 60);
    assert!(!json!(scene.cluster.list::<Pod>(Some(NAMESPACE))).to_string().contains(&job.uid().unwrap()), "{task}");
    let events = json!(scene.cluster.list::<Event>(Some(NAMESPACE))).to_string();
    assert!(events.contains("on node dead, which is down"), "{task}: {events}");
}

#[tokio::test]
async fn each_kind_of_job_leaves_a_dead_node() {
    survive_dead_node(&mut with_schedule(json!({"continuous": true, "immediate": false})).await, "archive").await;
    survive_dead_node(&mut with_schedule(json!({})).await, "backup").await;
    survive_dead_node(&mut Scene::with_security(json!({"restore": {"source": destination()}})), "restore").await;
    let mut scene = Scene::secured(json!({"finalBackup": {"destination": destination()}})).await;
    scene.delete();
    survive_dead_node(&mut scene, "backup").await;
}

#[tokio::test]
async fn a_clock_that_is_ahead_deletes_no_backup_and_delays_none() {
    let mut scene = with_schedule(json!({"retention": {"count": 5, "maxAge": "7d"}})).await;
    scene.end_job("backup", None).await;
    scene.skip(HOUR_S).await;
    scene.end_job("backup", None).await;
    let before = scene.backups();
    scene.clock_lead_s = 365 * 24 * HOUR_S;
    scene.skip(8).await;
    assert!(scene.backups() == before && scene.jobs("delete").is_empty());
    scene.clock_lead_s = 0;
    scene.skip(HOUR_S).await;
    assert_eq!(scene.backups().len(), 3);
}

#[tokio::test]
async fn a_clock_that_is_behind_neither_stops_nor_skips_backups() {
    let mut scene = with_schedule(json!({"retention": {"count": 5}})).await;
    scene.end_job("backup", None).await;
    for (lead_s, backups) in [(-365 * 24 * HOUR_S, 2), (0, 3)] {
        scene.clock_lead_s = lead_s;
        scene.skip(HOUR_S).await;
        scene.end_job("backup", None).await;
        assert_eq!((scene.backups().len(), schedule(&scene).skipped_runs), (backups, 0));
    }
}

#[tokio::test]
async fn a_schedule_verifies_its_backups_and_reports_damage() {
    let mut scene = with_schedule(json!({"schedule": "@yearly", "verifySchedule": "30 * * * *"})).await;
    scene.end_job("backup", None).await;
    for (error, reason, value) in [(Some("a.pack is damaged"), "VerifyFailed", 0), (None, "NoDamage", 1)] {
        assert!(scene.jobs("verify").is_empty());
        scene.skip(HOUR_S).await;
        assert!(scene.end_job("verify", error).await.starts_with("verify s3://bucket/demo --result-file"));
        scene.skip(60).await;
        assert!(
            reasons(&scene).contains(&reason.to_owned()) && schedule(&scene).message.ends_with(error.unwrap_or(""))
        );
        let metrics = scene.metrics.encode();
        assert!(metrics.lines().any(|line| line.contains("backup_verified{") && line.ends_with(&format!(" {value}"))));
    }
}

#[tokio::test]
async fn the_series_of_a_schedule_exist_while_its_rounds_fail() {
    let mut scene = with_schedule(json!({"continuous": true})).await;
    scene.cluster.inject(Rule::new(Fault::LoseRequest).of::<Job>());
    scene.skip(60).await;
    let metrics = scene.metrics.encode();
    assert!(metrics.contains("backup_due_timestamp_seconds{") && metrics.contains("backup_archiving{"), "{metrics}");
}
