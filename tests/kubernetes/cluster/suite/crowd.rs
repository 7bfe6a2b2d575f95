//! Measures one operator with many clusters: CPU and memory, API requests while idle, and reaction time.
//! `ANNULUS_E2E_CLUSTERS` sets the number of clusters, and `ANNULUS_E2E_MEMBERS` the members per cluster.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use annulus_harness::print_note;
use http::Method;
use serde_json::{Value, json};
use tokio::time::sleep;

use crate::cluster::{Cluster, WAIT_LIMIT, merge, number, small, text};
use crate::kubernetes::{PodPort, SYSTEM};
use crate::scenario::Scenario;
use crate::wait::{ensure, until};

/// The operator's port for probes and metrics.
const PORT: u16 = 8080;
/// The operator's Lease, which names its pod.
const LEASE: &str = "/apis/coordination.k8s.io/v1/namespaces/annulus-system/leases/annulus-operator";
/// Duration of the idle measurement.
const WINDOW: Duration = Duration::from_secs(20);
/// Targets apply to fifty clusters. Bounds are asserted for any number of clusters on any machine.
const MEMORY_TARGET: f64 = 25e6;
const MEMORY_BOUND: f64 = 40e6;
const CPU_TARGET: f64 = 0.01;
const CPU_BOUND: f64 = 0.05;
const REACTION_TARGET: Duration = Duration::from_secs(1);
const REACTION_BOUND: Duration = Duration::from_secs(10);

#[tokio::test]
async fn idle_clusters_cause_little_operator_and_api_load() {
    let Some(scenario) = Scenario::begin("crowd").await else { return };
    let (count, members) = (from_environment("ANNULUS_E2E_CLUSTERS", 4), from_environment("ANNULUS_E2E_MEMBERS", 1));
    let names: Vec<String> = (0..count).map(|number| format!("c{number}")).collect();
    let clusters: Vec<Cluster<'_>> = names.iter().map(|name| scenario.cluster(name)).collect();
    create(&scenario, &names, members).await;
    let time_limit = WAIT_LIMIT + Duration::from_secs(10) * count;
    for cluster in &clusters {
        cluster.until_settled(usize::try_from(members).expect("the count fits in usize"), time_limit).await;
        cluster.until_secured().await;
    }
    measure_idle(&scenario, count, &format!("{count} clusters of {members}")).await;
    measure_reaction(&clusters[0]).await;
    scenario.end().await;
}

fn from_environment(name: &str, otherwise: u32) -> u32 {
    match std::env::var(name) {
        Ok(text) => text.parse().unwrap_or_else(|error| panic!("{name}={text}: {error}")),
        Err(_) => otherwise,
    }
}

async fn create(scenario: &Scenario, names: &[String], members: u32) {
    let items = names.iter().map(|name| {
        let mut resource = small(name, members);
        merge(
            &mut resource,
            &json!({"spec": {"partitions": 2, "resources": {"requests": {"cpu": "1m", "memory": "8Mi"}}}}),
        );
        resource
    });
    scenario.create(&json!({"apiVersion": "v1", "kind": "List", "items": items.collect::<Vec<Value>>()})).await;
}

/// A sample of the operator's metrics.
struct Sample {
    at: Instant,
    cpu_seconds: f64,
    memory_bytes: f64,
    /// Requests to the API server that are neither watches nor about its lease.
    requests: BTreeMap<String, f64>,
}

async fn sample(scenario: &Scenario) -> Result<Sample, String> {
    let lease = scenario.kubernetes.get(LEASE).await?;
    let operator = text(&lease, "/spec/holderIdentity").to_owned();
    let response = scenario
        .kubernetes
        .request(Method::GET, PodPort { namespace: SYSTEM, pod: &operator, port: PORT }, "/metrics", &[], "")
        .await?;
    ensure(response.status == 200, || response.text())?;
    let metrics = response.text();
    let lines = metrics.lines().filter(|line| !line.starts_with('#'));
    let values: BTreeMap<&str, f64> = lines
        .filter_map(|line| line.rsplit_once(' '))
        .filter_map(|(name, value)| Some((name, value.parse().ok()?)))
        .collect();
    let value = |name: &str| values.get(name).copied().ok_or_else(|| format!("no {name} in {metrics}"));
    let counters = values.iter().filter(|(name, _)| name.starts_with("annulus_operator_api_requests_total"));
    let counters =
        counters.filter(|(name, _)| !name.contains(r#"verb="watch""#) && !name.contains(r#"resource="leases""#));
    Ok(Sample {
        at: Instant::now(),
        cpu_seconds: value("process_cpu_seconds_total")?,
        memory_bytes: value("process_resident_memory_bytes")?,
        requests: counters.map(|(name, count)| ((*name).to_owned(), *count)).collect(),
    })
}

/// Requests between two samples, except those that are due once per minute: each cluster's time of the last check and its certificates,
/// the API server's public keys, and the search for pods without a sidecar.
fn unexpected(before: &Sample, after: &Sample, clusters: u32) -> Vec<String> {
    let regular = [
        ("patch", "storageclusters/status", clusters),
        ("list", "pods", 1),
        ("get", "namespaces", 1),
        ("get", "secrets", 2 * clusters),
        ("get", "openid", 2),
    ];
    let excess = after.requests.iter().filter_map(|(name, count)| {
        let has = |label: &str, value: &str| name.contains(&format!("{label}=\"{value}\""));
        let allowed = regular.iter().find(|(verb, resource, _)| has("verb", verb) && has("resource", resource));
        let sent = count - before.requests.get(name).copied().unwrap_or_default();
        (sent > f64::from(allowed.map_or(0, |(.., most)| *most))).then(|| format!("{sent} of {name}"))
    });
    excess.collect()
}

/// Measures a settled operator.
async fn measure_idle(scenario: &Scenario, clusters: u32, what: &str) {
    // Wait for the status updates and events of the last changes.
    until("the operator is quiet", WAIT_LIMIT, async || {
        let before = sample(scenario).await?;
        sleep(Duration::from_secs(5)).await;
        let after = sample(scenario).await?;
        let requests = unexpected(&before, &after, 0);
        ensure(requests.is_empty(), || requests.join(", "))
    })
    .await;
    let before = sample(scenario).await.expect("the operator serves metrics");
    sleep(WINDOW).await;
    let after = sample(scenario).await.expect("the operator serves metrics");
    assert_eq!(unexpected(&before, &after, clusters), Vec::<String>::new(), "{what}");
    let cpu = (after.cpu_seconds - before.cpu_seconds) / (after.at - before.at).as_secs_f64();
    let memory = after.memory_bytes;
    print_note(format!(
        "{}: {what}, idle: the operator uses {:.1} MB (target: {:.0} MB) and {:.2} % of a CPU (target: {:.0} %)",
        scenario.namespace,
        memory / 1e6,
        MEMORY_TARGET / 1e6,
        cpu * 100.0,
        CPU_TARGET * 100.0
    ));
    assert!(memory <= MEMORY_BOUND, "{what}: {memory} bytes");
    assert!(cpu <= CPU_BOUND, "{what}: {cpu} CPUs");
}

/// Checks that the operator observes a spec change quickly.
async fn measure_reaction(cluster: &Cluster<'_>) {
    cluster.change(&json!({"volumeRetention": {"whenScaled": "Retain"}})).await;
    let began = Instant::now();
    cluster
        .until("the change is observed", WAIT_LIMIT, |resource| {
            number(resource, "/status/observedGeneration") == number(resource, "/metadata/generation")
        })
        .await;
    let took = began.elapsed();
    cluster.scenario.log_elapsed("a change was observed (target: 1 s)", began);
    assert!(took <= REACTION_BOUND, "took {took:?} (target: {REACTION_TARGET:?})");
}
