//! Sidecar injection: jobs, namespace defaults, rejected pods, operator downtime and certificate rotation.

use std::time::{Duration, Instant};

use annulus_harness::print_note;
use serde_json::{Value, json};

use crate::application::{SIDECAR, inject, template};
use crate::cluster::{Cluster, WAIT_LIMIT, list, merge, number, text};
use crate::kubernetes::SYSTEM;
use crate::reports::{plugin, shows};
use crate::scenario::Scenario;
use crate::sidecars::until_counted;
use crate::wait::{ensure, until};

/// Target for the delay that a sidecar adds to pod startup.
const START_TARGET: Duration = Duration::from_secs(1);
/// Asserted bound, which allows for slow machines.
const START_BOUND: Duration = Duration::from_secs(15);
/// The Secret of the webhook's certificate.
const SECRET: &str = "annulus-operator-webhook";
/// Number of pods to admit with the new certificate.
const PODS: usize = 12;

#[tokio::test]
async fn pods_get_a_sidecar_or_are_rejected_with_a_reason() {
    let Some(scenario) = Scenario::begin("injection").await else { return };
    let store = scenario.cluster("demo");
    store.create(3, &json!({})).await;
    store.until_settled(3, WAIT_LIMIT).await;

    job_completes(&store).await;
    measure_startup(&store).await;
    namespace_has_a_default(&store).await;
    reject_invalid_pods(&store).await;
    rotate_certificate(&store).await;
    operator_is_down(&store).await;
    scenario.end().await;
}

pub(crate) fn pod(name: &str, args: &[&str], annotations: &Value) -> Value {
    let mut pod = template(name, args, annotations);
    merge(
        &mut pod,
        &json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": {"restartPolicy": "Never"}}),
    );
    pod
}

fn has_sidecar(pod: &Value) -> bool {
    list(pod, "/spec/initContainers").iter().any(|it| text(it, "/name") == SIDECAR)
}

/// The sidecar does not keep a Job or a bare pod from completing, and it releases their locks.
async fn job_completes(store: &Cluster<'_>) {
    let began = Instant::now();
    let scenario = store.scenario;
    let mut template = template("job", &["--times", "20"], &inject("demo"));
    merge(&mut template, &json!({"spec": {"restartPolicy": "Never"}}));
    scenario
        .create(&json!({
            "apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": "job"},
            "spec": {"backoffLimit": 0, "template": template},
        }))
        .await;
    let path = format!("/apis/batch/v1/namespaces/{}/jobs/job", scenario.namespace);
    until("the job is done", WAIT_LIMIT, async || {
        let job = scenario.kubernetes.get(&path).await?;
        ensure(number(&job, "/status/succeeded") == 1, || job["status"].to_string())
    })
    .await;
    scenario.log_elapsed("a job with a sidecar ended", began);
    scenario.create(&pod("alone", &["--times", "20", "--ttl-ms", "60000"], &inject("demo"))).await;
    until("the pod is done", WAIT_LIMIT, async || {
        let pod = scenario.get("pods/alone").await?;
        ensure(text(&pod, "/status/phase") == "Succeeded", || pod["status"].to_string())
    })
    .await;
    // The lease lasts a minute, so the next pod finishes earlier only if the lock was released.
    let args = ["delete", "pod", "alone", "--namespace", &scenario.namespace];
    scenario.kubernetes.kubectl(&args, "").await;
    scenario.create(&pod("alone", &["--times", "1"], &inject("demo"))).await;
    let began = Instant::now();
    until("the next pod is done", WAIT_LIMIT, async || {
        let pod = scenario.get("pods/alone").await?;
        ensure(text(&pod, "/status/phase") == "Succeeded", || pod["status"].to_string())
    })
    .await;
    assert!(began.elapsed() < Duration::from_secs(50), "the previous pod must release its lock on exit");
}

/// Measures the time from pod creation to container start, with and without a sidecar.
async fn measure_startup(store: &Cluster<'_>) {
    let scenario = store.scenario;
    let mut took = Vec::new();
    for (name, annotations) in [("plain", json!({})), ("injected", inject("demo"))] {
        let mut pod = pod(name, &["--times", "1"], &annotations);
        merge(
            &mut pod,
            &json!({"spec": {"nodeName": scenario.kubernetes.safe_node(), "tolerations": [{"operator": "Exists"}]}}),
        );
        let began = Instant::now();
        scenario.create(&pod).await;
        until("the application has started", WAIT_LIMIT, async || {
            let pod = scenario.get(&format!("pods/{name}")).await?;
            let state = pod.pointer("/status/containerStatuses/0/state").cloned().unwrap_or_default();
            ensure(state.get("running").or(state.get("terminated")).is_some(), || pod["status"].to_string())
        })
        .await;
        took.push(began.elapsed());
    }
    let added = took[1].saturating_sub(took[0]);
    print_note(format!(
        "{}: a pod's application started after {:.1?}, with a sidecar after {:.1?}",
        scenario.namespace, took[0], took[1]
    ));
    assert!(added < START_BOUND, "{added:?}");
    if added > START_TARGET {
        print_note(format!("the target of {START_TARGET:?} more was missed"));
    }
}

async fn namespace_has_a_default(store: &Cluster<'_>) {
    let scenario = store.scenario;
    let label = |value: &'static str| ["label", "namespace", scenario.namespace.as_str(), value, "--overwrite"];
    scenario.kubernetes.kubectl(&label("annulus.dev/inject=demo"), "").await;
    for (name, annotations, expected) in
        [("by-default", json!({}), true), ("opted-out", json!({"annulus.dev/inject": "false"}), false)]
    {
        until("the label is known to the webhook", WAIT_LIMIT, async || {
            let args = [
                "delete",
                "pod",
                name,
                "--ignore-not-found",
                "--namespace",
                &scenario.namespace,
                "--grace-period=0",
                "--force",
            ];
            scenario.kubernetes.kubectl(&args, "").await;
            scenario.create(&pod(name, &["--times", "1"], &annotations)).await;
            let created = scenario.get(&format!("pods/{name}")).await?;
            ensure(has_sidecar(&created) == expected, || created["spec"].to_string())
        })
        .await;
    }
    // Member pods never get a sidecar.
    assert!(store.pods_now().await.len() == 3);
    let members =
        scenario.get("pods?labelSelector=app.kubernetes.io%2Fname%3Dannulus").await.expect("members are listed");
    assert!(list(&members, "/items").iter().all(|member| !has_sidecar(member)));
    scenario.kubernetes.kubectl(&label("annulus.dev/inject-"), "").await;
}

/// Invalid requests for a sidecar are rejected with a reason.
async fn reject_invalid_pods(store: &Cluster<'_>) {
    let scenario = store.scenario;
    let create_args = ["create", "--namespace", scenario.namespace.as_str(), "-f", "-"];
    let mut taken = pod("taken", &[], &inject("demo"));
    merge(
        &mut taken,
        &json!({"spec": {"initContainers": [{
            "name": "first", "image": "annulus/load:dev", "ports": [{"containerPort": 7070}],
            "securityContext": {"allowPrivilegeEscalation": false, "capabilities": {"drop": ["ALL"]}},
        }]}}),
    );
    let mut imitated = pod("imitated", &[], &inject("demo"));
    merge(
        &mut imitated,
        &json!({"spec": {"initContainers": [{
            "name": SIDECAR, "image": "annulus/load:dev",
            "securityContext": {"allowPrivilegeEscalation": false, "capabilities": {"drop": ["ALL"]}},
        }]}}),
    );
    let mut image = inject("demo");
    merge(&mut image, &json!({"annulus.dev/sidecar-image": "example.com/another"}));
    for (pod, reason) in [
        (pod("unknown", &[], &inject("no-such-store")), "no-such-store"),
        (pod("foreign", &[], &inject("other/demo")), "namespace"),
        (pod("unlisted", &[], &inject("demo.other")), "spec.access.namespaces"),
        (taken, "7070"),
        (imitated, SIDECAR),
        (pod("image", &[], &image), "sidecar-image"),
    ] {
        let error = scenario.kubernetes.rejected(&create_args, &pod.to_string()).await;
        print_note(format!("{}: {}", scenario.namespace, error.trim()));
        assert!(error.contains(reason), "{error} names {reason}");
    }
}

/// Every pod gets its sidecar during the rotation, and with the new certificate.
async fn rotate_certificate(store: &Cluster<'_>) {
    let scenario = store.scenario;
    let began = Instant::now();
    let secret = format!("/api/v1/namespaces/{SYSTEM}/secrets/{SECRET}");
    let before = scenario.kubernetes.get(&secret).await.expect("the certificate is in a Secret");
    scenario.kubernetes.kubectl(&["delete", "secret", SECRET, "--namespace", SYSTEM], "").await;
    until("there is another certificate", WAIT_LIMIT, async || {
        assert_admitted_with_sidecar(scenario).await;
        let now = scenario.kubernetes.get(&secret).await?;
        let is_new = ![text(&before, "/data/tls.crt"), ""].contains(&text(&now, "/data/tls.crt"));
        ensure(is_new, || "the Secret has no new certificate".to_owned())
    })
    .await;
    for _ in 0..PODS {
        assert_admitted_with_sidecar(scenario).await;
    }
    scenario.log_elapsed("the certificate was rotated while pods were admitted", began);
}

/// Uses a dry run. Starting many pods can slow down the API server of a small machine until the webhook times out.
async fn assert_admitted_with_sidecar(scenario: &Scenario) {
    let args = ["create", "--dry-run=server", "--output=json", "--namespace", &scenario.namespace, "-f", "-"];
    let admitted = scenario.kubernetes.kubectl(&args, &pod("during", &[], &inject("demo")).to_string()).await;
    assert!(has_sidecar(&serde_json::from_str(&admitted).expect("kubectl prints JSON")), "no sidecar: {admitted}");
}

/// By default, pods start without a sidecar while the operator is down. When it returns, it counts them.
async fn operator_is_down(store: &Cluster<'_>) {
    let scenario = store.scenario;
    scenario.kubernetes.stop_operator().await;
    let began = Instant::now();
    let mut uninjected = pod("meanwhile", &["--times", "1"], &inject("demo"));
    merge(&mut uninjected, &json!({"spec": {"restartPolicy": "Always"}}));
    scenario.create(&uninjected).await;
    let created = scenario.get("pods/meanwhile").await.expect("the pod exists");
    assert!(!has_sidecar(&created), "no operator was running to inject a sidecar");
    scenario.log_elapsed("a pod was created without the operator", began);
    shows(store, &["The status below is stale"]).await;
    scenario.kubernetes.start_operator().await;
    until("pods get sidecars again", WAIT_LIMIT, async || {
        let args = [
            "delete",
            "pod",
            "again",
            "--ignore-not-found",
            "--namespace",
            &scenario.namespace,
            "--grace-period=0",
            "--force",
        ];
        scenario.kubernetes.kubectl(&args, "").await;
        scenario.create(&pod("again", &[], &inject("demo"))).await;
        let created = scenario.get("pods/again").await?;
        ensure(has_sidecar(&created), || "not yet".to_owned())
    })
    .await;
    until("the process runs", WAIT_LIMIT, async || {
        let pod = scenario.get("pods/again").await?;
        ensure(text(&pod, "/status/phase") == "Running", || pod["status"].to_string())
    })
    .await;
    until_counted(store, 1).await;
    let listed = plugin(store, &["sidecars"]).await;
    assert!(listed.contains("meanwhile") && listed.contains("Delete the pod"), "{listed}");
    store
        .until("the missing sidecar is counted", WAIT_LIMIT, |resource| resource["status"]["sidecars"]["missing"] == 1)
        .await;
}
