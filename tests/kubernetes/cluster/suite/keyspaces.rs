//! The steps of `docs/keyspaces-kubernetes.md`: two teams with one keyspace each. One uses its Secret, and the other a sidecar.

use std::time::{Duration, Instant};

use annulus_harness::{Etcd, skip};
use serde_json::{Value, json};

use crate::application::CONTAINER;
use crate::backups::{apply_example, start_s3, until_archiving};
use crate::cluster::{Cluster, OTHER_IMAGE, WAIT_LIMIT, condition, merge, number, text};
use crate::identities::example;
use crate::injection::pod;
use crate::nodes::{Fault, Nodes, PROGRAM};
use crate::scenario::Scenario;
use crate::wait::{ensure, until};

const NAME: &str = "patroni";
/// The operator waits until the kubelets have updated all Secrets.
const SLOW_LIMIT: Duration = Duration::from_secs(360);
const LEASE_SECONDS: u32 = 30;

/// A namespace with a keyspace and an application.
pub(crate) struct Team<'a> {
    store: &'a Cluster<'a>,
    namespace: &'a str,
    uses_sidecar: bool,
}

impl<'a> Team<'a> {
    /// Starts the store, and both teams. The second one has the sidecar.
    pub(crate) async fn start(
        store: &'a Cluster<'a>,
        namespaces: &'a [String; 2],
        spec: &Value,
        lease_s: u32,
    ) -> [Self; 2] {
        let mut spec = spec.clone();
        merge(&mut spec, &json!({"access": {"namespaces": namespaces}}));
        store.create(3, &spec).await;
        let teams = [0, 1].map(|at| Self { store, namespace: &namespaces[at], uses_sidecar: at == 1 });
        for team in &teams {
            team.apply_keyspace().await;
        }
        for team in &teams {
            team.until_ready().await;
            store.scenario.kubernetes.apply(team.namespace, &team.application(lease_s)).await;
        }
        for team in &teams {
            team.until_working("the start").await;
        }
        teams
    }

    /// Deletes the resource and the application, and creates both for another store, as in another cluster.
    pub(crate) async fn move_to<'b>(&self, store: &'b Cluster<'b>, lease_s: u32) -> Team<'b>
    where
        'a: 'b,
    {
        let objects =
            ["delete", "pod/app", &format!("storagekeyspace/{NAME}"), "--grace-period=1", "--cascade=foreground"];
        self.kubectl(&objects, "").await.unwrap();
        let team = Team { store, namespace: self.namespace, uses_sidecar: self.uses_sidecar };
        team.apply_keyspace().await;
        team.until_ready().await;
        store.scenario.kubernetes.apply(team.namespace, &team.application(lease_s)).await;
        team
    }

    async fn apply_keyspace(&self) {
        let mut resource = example(self.store.scenario, "keyspace.yaml").await.remove(0);
        (resource["spec"]["cluster"], resource["metadata"]["namespace"]) =
            (json!(self.store.reference()), json!(self.namespace));
        self.store.scenario.kubernetes.apply(self.namespace, &resource).await;
    }

    fn arguments(&self) -> &'static [&'static str] {
        if self.uses_sidecar { &["--etcd"] } else { &["--etcd", "--secret", "/etcd"] }
    }

    fn application(&self, lease_s: u32) -> Value {
        let mut pod =
            pod("app", &[], &if self.uses_sidecar { json!({"annulus.dev/keyspace": NAME}) } else { json!({}) });
        merge(&mut pod["spec"], &self.store.scenario.kubernetes.on_safe_node());
        pod["spec"]["containers"][0]["args"] =
            json!([self.arguments(), &["--lease-seconds", &lease_s.to_string()]].concat());
        if !self.uses_sidecar {
            pod["spec"]["volumes"] = json!([{"name": "etcd", "secret": {"secretName": format!("{NAME}-etcd")}}]);
            pod["spec"]["containers"][0]["volumeMounts"] = json!([{"name": "etcd", "mountPath": "/etcd"}]);
        }
        pod
    }

    async fn kubectl(&self, args: &[&str], input: &str) -> Result<String, String> {
        let args = [&["--namespace", self.namespace], args].concat();
        self.store.scenario.kubernetes.try_kubectl(&args, input).await.map_err(|error| error.to_string())
    }

    async fn change(&self, spec: Value) {
        self.kubectl(
            &["patch", "storagekeyspace", NAME, "--type=merge", "--patch", &json!({"spec": spec}).to_string()],
            "",
        )
        .await
        .unwrap();
    }

    async fn until(&self, what: &str, holds: impl Fn(&Value) -> bool) -> Value {
        let path = format!("/apis/annulus.dev/v1alpha1/namespaces/{}/storagekeyspaces/{NAME}", self.namespace);
        until(what, WAIT_LIMIT, async || {
            let resource = self.store.scenario.kubernetes.get(&path).await?;
            let is_current = resource["status"]["observedGeneration"] == resource["metadata"]["generation"];
            ensure(is_current && holds(&resource), || resource["status"].to_string()).map(|()| resource)
        })
        .await
    }

    async fn until_ready(&self) -> Value {
        self.until("the keyspace is ready", |resource| condition(resource, "Ready").0 == "True").await
    }

    /// Sends one request from the application's container, on a new connection.
    async fn call(&self, path: &str, body: Value) -> String {
        let command = ["exec", "app", "--stdin", "--container", CONTAINER, "--", "/annulus-load", "--call", path];
        self.kubectl(&[&command, self.arguments()].concat(), &body.to_string()).await.unwrap()
    }

    pub(crate) async fn put(&self, key: &str, value: &str) -> String {
        self.call("kv/put", json!({"key": Etcd::encode(key), "value": Etcd::encode(value)})).await
    }

    pub(crate) async fn get(&self, key: &str) -> Result<String, String> {
        let response = self.call("kv/range", json!({"key": Etcd::encode(key)})).await;
        serde_json::from_str(&response).map(|json: Value| Etcd::decode(&json["kvs"][0]["value"])).map_err(|_| response)
    }

    async fn seen(&self) -> Result<Value, String> {
        serde_json::from_str(&self.kubectl(&["logs", "app", "--container", CONTAINER, "--tail=1"], "").await?)
            .map_err(|it| it.to_string())
    }

    /// Waits for new events, and checks that none is missing. Returns the observations of the application.
    pub(crate) async fn until_working(&self, after: &str) -> Value {
        let before = self.seen().await.map_or(0, |seen| number(&seen, "/events"));
        let seen = until(&format!("{} works after {after}", self.namespace), WAIT_LIMIT, async || {
            let seen = self.seen().await?;
            ensure(number(&seen, "/events") > before + 10, || seen.to_string()).map(|()| seen)
        })
        .await;
        assert_eq!(number(&seen, "/gaps"), 0, "{seen}");
        seen
    }
}

#[tokio::test]
async fn teams_are_isolated_and_restore_their_keyspaces() {
    let Some(mut scenario) = Scenario::begin("keyspaces").await else { return };
    let namespaces = [scenario.add_namespace("a").await, scenario.add_namespace("b").await];
    let store = scenario.cluster("demo");
    start_s3(&scenario).await;
    apply_example(&scenario, "backup-schedule.yaml").await;
    let [a, b] = Team::start(&store, &namespaces, &json!({}), LEASE_SECONDS).await;
    a.put("owner", "a").await;
    assert_eq!(b.get("owner").await.as_deref(), Ok(""));
    b.put("owner", "b").await;
    assert_eq!(a.get("owner").await.as_deref(), Ok("a"));

    a.change(json!({"quota": "1Mi"})).await;
    a.until_ready().await;
    let large = "v".repeat(900 * 1024);
    assert!(a.put("large/1", &large).await.contains("revision"));
    assert!(a.put("large/2", &large).await.contains("database space exceeded"));
    assert!(b.put("large/2", &large).await.contains("revision"));
    a.until("the status warns", |resource| condition(resource, "NearlyFull").0 == "True").await;

    until_archiving(&scenario).await;
    let time = archived_after(&scenario, &archived_after(&scenario, "").await).await;
    b.put("owner", "a mistake").await;
    archived_after(&scenario, &time).await;
    let began = Instant::now();
    b.change(json!({"restore": {"time": time, "replace": true}})).await;
    assert_eq!(text(&b.until_ready().await, "/status/restore/reason"), "Completed");
    scenario.log_elapsed("the keyspace was restored", began);
    assert_eq!(b.get("owner").await.as_deref(), Ok("b"));
    assert_eq!(
        [&a.until_working("the restore").await["compactions"], &b.until_working("the restore").await["compactions"]],
        [0, 1]
    );

    for team in [&a, &b] {
        team.kubectl(&["delete", "storagekeyspace", NAME], "").await.unwrap();
        until("the access ends", WAIT_LIMIT, async || {
            let result = team.get("owner").await;
            ensure(result.as_ref().is_err_and(|error| error.contains("permission denied")), || format!("{result:?}"))
        })
        .await;
    }
    b.apply_keyspace().await;
    b.until_ready().await;
    assert_eq!(b.get("owner").await.as_deref(), Ok("b"));
    // Its finalizer must not block the deletion of both namespaces.
    b.change(json!({"deletionPolicy": "Delete"})).await;
    b.until_ready().await;
    scenario.end().await;
}

/// Waits until the archive has a later state than this one, and returns its time.
async fn archived_after(scenario: &Scenario, time: &str) -> String {
    let path = format!("/apis/annulus.dev/v1alpha1/namespaces/{}/storagebackupschedules/nightly", scenario.namespace);
    until("the archive continues", WAIT_LIMIT, async || {
        let schedule = scenario.kubernetes.get(&path).await?;
        let latest = text(&schedule, "/status/periods/0/to");
        ensure(latest > time, || schedule["status"].to_string()).map(|()| latest.to_owned())
    })
    .await
}

#[tokio::test]
async fn teams_keep_working_while_the_store_changes() {
    let Some(mut scenario) = Scenario::begin("keyspace-changes").await else { return };
    let Some(mut nodes) = Nodes::of(&scenario.kubernetes.get("/api/v1/nodes").await.expect("nodes are listed")) else {
        skip(format!("can't inject faults: the nodes are not kind nodes, and {PROGRAM} is not set"));
        return scenario.end().await;
    };
    let namespaces = [scenario.add_namespace("a").await, scenario.add_namespace("b").await];
    let store = scenario.cluster("demo");
    let [a, b] =
        Team::start(&store, &namespaces, &json!({"security": {"clients": "Authenticated"}}), LEASE_SECONDS).await;
    let check = async |after: &str| {
        let (direct, relayed) = (a.until_working(after).await, b.until_working(after).await);
        eprintln!("after {after}:\n  Secret: {direct}\n  sidecar: {relayed}");
        assert_eq!([&direct["lost_leases"], &relayed["lost_leases"], &relayed["broken_watches"]], [0, 0, 0]);
        relayed
    };

    store.annotate("annulus.dev/rotate-ca=1").await;
    let is_rotating = |resource: &Value| resource["status"]["security"]["caRotation"].is_string();
    store.until("the rotation starts", WAIT_LIMIT, is_rotating).await;
    store.scale(4).await;
    store.until_settled(4, WAIT_LIMIT).await;
    check("a scale-up").await;
    store.until("the rotation ends", SLOW_LIMIT, |resource| !is_rotating(resource)).await;
    check("a rotation of the CA").await;
    // All connections are then opened again, also that of the application with the old CA.
    store.change(&json!({"image": OTHER_IMAGE})).await;
    store
        .until("the members run the new image", SLOW_LIMIT, |resource| text(resource, "/status/image") == OTHER_IMAGE)
        .await;
    store.until_settled(4, SLOW_LIMIT).await;
    assert_eq!(number(&check("a rolling upgrade").await, "/failed_puts"), 0);

    let pods = store.pods_now().await;
    let node =
        &pods.iter().find(|pod| pod.node != scenario.kubernetes.safe_node()).expect("a member is on another node").node;
    nodes.act(Fault::Kill, node).await;
    check("the loss of a node").await;
    nodes.act(Fault::Start, node).await;
    store.until_settled(4, SLOW_LIMIT).await;
    check("the return of the node").await;
    scenario.end().await;
}
