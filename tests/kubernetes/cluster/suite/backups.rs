//! The steps of `docs/backups-kubernetes.md`, a backup to a volume, reads and deletions of backups, and the loss of the archiver's node.

use std::time::{Duration, Instant};

use annulus_harness::{annulus, skip};
use annulus_test_s3::{ACCESS_KEY, BUCKET, SECRET_KEY};
use serde_json::{Value, json};

use crate::application::{COUNT, inject};
use crate::caller::Caller;
use crate::cluster::{Cluster, IMAGE, WAIT_LIMIT, condition, list, merge, number, small, text};
use crate::identities::example;
use crate::injection::pod;
use crate::nodes::{Fault, Nodes, PROGRAM};
use crate::reports::plugin;
use crate::scenario::Scenario;
use crate::wait::{ensure, until};

const S3_PORT: u16 = 7080;
/// Time limit for a step that waits until Kubernetes has noticed a change of a node.
const ARCHIVER_LIMIT: Duration = Duration::from_secs(240);

#[tokio::test]
async fn a_deleted_store_is_restored_with_five_members() {
    let Some(scenario) = Scenario::begin("backups").await else { return };
    let store = scenario.cluster("demo");
    start_s3(&scenario).await;
    apply_example(&scenario, "minimal.yaml").await;
    let destination = apply_example(&scenario, "backup-schedule.yaml").await["spec"]["destination"].take();
    store.until_settled(3, WAIT_LIMIT).await;
    count_to_twenty(&scenario, "first").await;
    until_archiving(&scenario).await;
    tokio::join!(back_up_to_a_volume(&scenario), back_up_with_the_plugin(&store));
    let before = counter(&store).await;

    let began = Instant::now();
    store.change(&json!({"finalBackup": {"destination": destination}})).await;
    store.delete().await;
    scenario.log_elapsed("the store was deleted after its final backup", began);
    let backups = resource(&scenario, "storagebackups").await.expect("backups are listed");
    let last = list(&backups, "/items").iter().find(|it| text(it, "/metadata/name").starts_with("demo-final-"));
    let last = last.expect("the final backup outlives the store");
    assert_eq!(text(last, "/status/phase"), "Completed", "{last}");

    let began = Instant::now();
    apply_example(&scenario, "restore.yaml").await;
    let restored = store.until_settled(5, WAIT_LIMIT).await;
    scenario.log_elapsed("the store was restored", began);
    assert_eq!(condition(&restored, "Restored").0, "True");
    assert_eq!(number(&restored, "/status/restore/bytes"), number(last, "/status/bytes"));
    assert_eq!(counter(&store).await, before);
    count_to_twenty(&scenario, "second").await;
    assert!(counter(&store).await >= before + 20);
    until_archiving(&scenario).await;

    // The finalizer of this backup must not block the deletion of the namespace.
    set_policy_delete(&scenario, text(last, "/metadata/name")).await;
    scenario.end().await;
}

#[tokio::test]
async fn archiving_continues_when_its_node_stays_dead() {
    let Some(scenario) = Scenario::begin("archiver").await else { return };
    let Some(mut nodes) = Nodes::of(&scenario.kubernetes.get("/api/v1/nodes").await.expect("nodes are listed")) else {
        skip(format!("can't inject faults: the nodes are not kind nodes, and {PROGRAM} is not set"));
        return scenario.end().await;
    };
    let (store, safe) = (scenario.cluster("demo"), scenario.kubernetes.safe_node());
    start_s3(&scenario).await;
    store.create(3, &json!({})).await;
    store.until_settled(3, WAIT_LIMIT).await;
    apply_example(&scenario, "backup-schedule.yaml").await;
    let node = until("the archiver has a node", WAIT_LIMIT, async || {
        let pods = scenario.get("pods").await?;
        let archiver = list(&pods, "/items").iter().find(|pod| text(pod, "/metadata/name").contains("-archive-"));
        archiver.and_then(|pod| pod["spec"]["nodeName"].as_str()).map(str::to_owned).ok_or("it has none".to_owned())
    })
    .await;
    if node == safe {
        skip("the archiver runs on the node that must stay up");
        return scenario.end().await;
    }
    until_archiving(&scenario).await;

    let began = Instant::now();
    nodes.act(Fault::Kill, &node).await;
    until("a second period is archived", ARCHIVER_LIMIT, async || {
        let schedule = resource(&scenario, "storagebackupschedules/nightly").await?;
        let continues = list(&schedule, "/status/periods").len() == 2 && condition(&schedule, "Archiving").0 == "True";
        ensure(continues, || schedule["status"].to_string())
    })
    .await;
    scenario.log_elapsed("archiving continued", began);
    let listed = plugin(&store, &["backups"]).await;
    eprintln!("{listed}");
    assert!(listed.contains("GAP BEFORE") && (listed.ends_with(" s\n") || listed.ends_with(" min\n")), "{listed}");
    let events = scenario.get("events").await.expect("events are listed").to_string();
    assert!(events.contains(&format!("is on node {node}, which is down; the operator replaces it")), "{events}");
    nodes.act(Fault::Start, &node).await;
    store.until_settled(3, ARCHIVER_LIMIT).await;
    scenario.end().await;
}

#[tokio::test]
async fn the_plugin_reads_keys_of_a_deleted_store() {
    let Some(scenario) = Scenario::begin("reads").await else { return };
    let store = scenario.cluster("demo");
    start_s3(&scenario).await;
    store.create(1, &json!({})).await;
    store.until_settled(1, WAIT_LIMIT).await;
    // The kubelet would have cut a log of this size.
    let (large, names) = ("v".repeat(1_000_000), Vec::from_iter((10..22).map(|number| format!("large/{number}"))));
    for name in &names {
        store.put(name, &large).await;
    }
    store.put("order/%FF", "tea\0\r\n").await;
    create_claim(&scenario).await;
    back_up_to_the_claim(&scenario, "first").await;
    apply_example(&scenario, "backup-schedule.yaml").await;
    until_archiving(&scenario).await;
    let before =
        until_resource(&scenario, "storagebackupschedules/nightly", |it| !list(it, "/status/periods").is_empty());
    let time = text(&before.await, "/status/periods/0/to").to_owned();

    let began = Instant::now();
    let (code, value, errors) = read(&scenario, &["get", "order/%FF", "--time", &time]).await;
    scenario.log_elapsed("a key was read from the bucket", began);
    assert!(code == 0 && value == "tea\0\r\n" && errors.contains("as of "), "{value:?} {errors}");
    let (code, _, errors) = read(&scenario, &["get", "absent"]).await;
    assert!(code == 1 && errors.contains("not found"), "{errors}");

    store.delete().await;
    let (code, listed, errors) = read(&scenario, &["scan", "large/", "--values", "--backup", "first"]).await;
    assert!(code == 0 && listed.lines().eq(names.iter().map(|name| format!("{name}\t{large}"))), "{errors}");
    until("the pods of the reads are deleted", WAIT_LIMIT, async || {
        let pods = scenario.get("pods?labelSelector=app.kubernetes.io%2Fmanaged-by%3Dkubectl-annulus").await?;
        ensure(list(&pods, "/items").is_empty(), || pods.to_string())
    })
    .await;
    scenario.end().await;
}

/// Runs a subcommand of `kubectl annulus backup`. Returns its exit code, stdout and stderr.
async fn read(scenario: &Scenario, args: &[&str]) -> (i32, String, String) {
    let mut command = tokio::process::Command::from(annulus());
    command.args(["kube", "backup"]).args(args).args(["--timeout", "3m", "--namespace", &scenario.namespace]);
    let output = command.output().await.expect("the command line runs");
    let text = |bytes| String::from_utf8(bytes).expect("the output is text");
    (output.status.code().expect("the command exits"), text(output.stdout), text(output.stderr))
}

/// Starts an S3 server, and creates the Secrets of the examples.
pub(crate) async fn start_s3(scenario: &Scenario) {
    let mut server = pod("s3", &[], &json!({}));
    merge(&mut server["spec"], &scenario.kubernetes.on_safe_node());
    server["spec"]["volumes"] = json!([{"name": "data", "emptyDir": {}}]);
    let container = json!({
        "args": ["--s3", "/data"], "volumeMounts": [{"name": "data", "mountPath": "/data"}],
        "readinessProbe": {"tcpSocket": {"port": S3_PORT}, "periodSeconds": 1},
    });
    merge(&mut server["spec"]["containers"][0], &container);
    scenario.create(&server).await;
    let spec = json!({"selector": {"app": "s3"}, "ports": [{"port": S3_PORT}]});
    scenario.create(&json!({"apiVersion": "v1", "kind": "Service", "metadata": {"name": "s3"}, "spec": spec})).await;
    create_secrets(scenario, "s3").await;
}

/// Creates the Secrets of the examples, for the S3 server with this name.
pub(crate) async fn create_secrets(scenario: &Scenario, host: &str) {
    let credentials = json!({
        "AWS_ENDPOINT_URL": format!("http://{host}:{S3_PORT}"), "AWS_REGION": "us-east-1",
        "AWS_ACCESS_KEY_ID": ACCESS_KEY, "AWS_SECRET_ACCESS_KEY": SECRET_KEY,
    });
    for (name, data) in
        [("backup-credentials", credentials), ("backup-key", json!({"key": "0123456789abcdef".repeat(4)}))]
    {
        scenario
            .create(&json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": name}, "stringData": data}))
            .await;
    }
}

/// Applies a [prepared](prepared_example) example. Returns its last object.
pub(crate) async fn apply_example(scenario: &Scenario, name: &str) -> Value {
    let mut objects = prepared_example(scenario, name).await;
    for object in &objects {
        scenario.kubernetes.apply(&scenario.namespace, object).await;
    }
    objects.pop().expect("the example has an object")
}

/// Returns the objects of an example, with the test's bucket and with small members.
pub(crate) async fn prepared_example(scenario: &Scenario, name: &str) -> Vec<Value> {
    let mut objects = example(scenario, name).await;
    for object in &mut objects {
        if object["kind"] == "StorageCluster" {
            let mut spec = small("demo", 3)["spec"].take();
            // The volumes are retained and the store is closed, as in the manual.
            merge(&mut spec, &json!({"replicas": null, "security": null, "volumeRetention": null}));
            merge(&mut object["spec"], &spec);
        }
        for pointer in ["/spec/destination/url", "/spec/restore/source/url", "/spec/standby/from/url"] {
            if let Some(url) = object.pointer_mut(pointer) {
                *url = json!(format!("s3://{BUCKET}/demo"));
            }
        }
    }
    objects
}

async fn resource(scenario: &Scenario, what: &str) -> Result<Value, String> {
    scenario.kubernetes.get(&path(scenario, what)).await
}

fn path(scenario: &Scenario, what: &str) -> String {
    format!("/apis/annulus.dev/v1alpha1/namespaces/{}/{what}", scenario.namespace)
}

async fn until_resource(scenario: &Scenario, what: &str, holds: impl Fn(&Value) -> bool) -> Value {
    until(what, WAIT_LIMIT, async || {
        let resource = resource(scenario, what).await?;
        ensure(holds(&resource), || resource["status"].to_string())?;
        Ok(resource)
    })
    .await
}

pub(crate) async fn until_archiving(scenario: &Scenario) {
    until_resource(scenario, "storagebackupschedules/nightly", |schedule| {
        condition(schedule, "Archiving").0 == "True" && !text(schedule, "/status/lastSuccess").is_empty()
    })
    .await;
}

/// Runs a pod until it has succeeded, and returns its log.
async fn run_pod(scenario: &Scenario, pod: &Value) -> String {
    let name = text(pod, "/metadata/name");
    scenario.create(pod).await;
    let phase = until(&format!("pod {name} has ended"), WAIT_LIMIT, async || {
        let pod = scenario.get(&format!("pods/{name}")).await?;
        let phase = text(&pod, "/status/phase");
        ensure(matches!(phase, "Succeeded" | "Failed"), || pod["status"].to_string())?;
        Ok(phase.to_owned())
    })
    .await;
    let log = scenario.kubernetes.kubectl(&["logs", name, "--namespace", &scenario.namespace], "").await;
    assert_eq!(phase, "Succeeded", "{name}: {log}");
    log
}

/// Runs the application until it has increased its counter by 20.
async fn count_to_twenty(scenario: &Scenario, name: &str) {
    run_pod(scenario, &pod(name, &["--times", "20"], &inject("demo"))).await;
}

async fn counter(store: &Cluster<'_>) -> i64 {
    store.until_secured().await;
    let caller = Caller::account(store, &store.scenario.namespace, "default").await;
    number(&caller.until(200, &format!("GET /v1/kv/{COUNT}")).await.json(), "/n")
}

async fn create_claim(scenario: &Scenario) {
    let spec = json!({"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "64Mi"}}});
    let metadata = json!({"name": "disk"});
    scenario
        .create(&json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": metadata, "spec": spec}))
        .await;
}

async fn back_up_to_the_claim(scenario: &Scenario, name: &str) {
    let spec = json!({"cluster": "demo", "destination": {"volume": {"claimName": "disk"}}});
    let kind = "StorageBackup";
    scenario
        .create(&json!({"apiVersion": "annulus.dev/v1alpha1", "kind": kind, "metadata": {"name": name}, "spec": spec}))
        .await;
    let what = format!("storagebackups/{name}");
    let backup = until_resource(scenario, &what, |it| !text(it, "/status/finishedAt").is_empty()).await;
    assert!(text(&backup, "/status/phase") == "Completed" && number(&backup, "/status/keys") > 0, "{backup}");
}

async fn back_up_to_a_volume(scenario: &Scenario) {
    create_claim(scenario).await;
    for name in ["kept", "deleted"] {
        back_up_to_the_claim(scenario, name).await;
    }
    set_policy_delete(scenario, "deleted").await;
    delete_backup(scenario, "deleted").await;
    delete_backup(scenario, "kept").await;

    let mut lister = pod("list", &[], &json!({}));
    lister["spec"]["securityContext"]["runAsGroup"] = json!(65532);
    lister["spec"]["volumes"] = json!([{"name": "disk", "persistentVolumeClaim": {"claimName": "disk"}}]);
    let container = json!({
        "image": IMAGE, "command": ["/annulus"], "args": ["backup", "list", "/backups/annulus"],
        "volumeMounts": [{"name": "disk", "mountPath": "/backups"}],
    });
    merge(&mut lister["spec"]["containers"][0], &container);
    let listed = run_pod(scenario, &lister).await;
    assert!(listed.contains("kept-") && !listed.contains("deleted-"), "{listed}");
}

async fn back_up_with_the_plugin(store: &Cluster<'_>) {
    let output = plugin(store, &["backup", "--name", "manual", "--timeout", "2m"]).await;
    assert!(output.contains("complete: "), "{output}");
    let listed = plugin(store, &["backups"]).await;
    assert!(listed.contains("manual") && listed.contains("nightly-"), "{listed}");
    set_policy_delete(store.scenario, "manual").await;
    delete_backup(store.scenario, "manual").await;
}

async fn set_policy_delete(scenario: &Scenario, name: &str) {
    let patch = json!({"spec": {"deletionPolicy": "Delete"}}).to_string();
    let args =
        ["patch", "storagebackup", name, "--type", "merge", "--patch", &patch, "--namespace", &scenario.namespace];
    scenario.kubernetes.kubectl(&args, "").await;
    until_resource(scenario, &format!("storagebackups/{name}"), |it| !list(it, "/metadata/finalizers").is_empty())
        .await;
}

async fn delete_backup(scenario: &Scenario, name: &str) {
    let args = ["delete", "storagebackup", name, "--wait=false", "--namespace", &scenario.namespace];
    scenario.kubernetes.kubectl(&args, "").await;
    let path = path(scenario, &format!("storagebackups/{name}"));
    until("the backup is deleted", WAIT_LIMIT, async || scenario.kubernetes.is_gone(&path).await).await;
}
