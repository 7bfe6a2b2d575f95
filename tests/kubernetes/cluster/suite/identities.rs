//! The README's first store: which pods, tokens and users of `kubectl annulus` it accepts.

use std::time::Instant;

use serde_json::{Value, json};

use crate::application::{COUNT, template};
use crate::caller::{Caller, token};
use crate::cluster::{Cluster, WAIT_LIMIT, list, text};
use crate::injection::pod;
use crate::kubernetes::root;
use crate::reports::plugin;
use crate::scenario::Scenario;
use crate::wait::{ensure, until};

const OLD_TOKEN: &str = "old-0123456789abcdef0123456789abcdef";
const NEW_TOKEN: &str = "new-0123456789abcdef0123456789abcdef";
const READ: &str = "GET /v1/kv/counter";

#[tokio::test]
async fn the_first_store_accepts_only_known_identities() {
    let Some(scenario) = Scenario::begin("identities").await else { return };
    let store = scenario.cluster("demo");
    follow_the_readme(&store).await;
    reject_an_unknown_pod(&store).await;
    reject_invalid_tokens(&store).await;
    rotate_the_token_of_a_secret(&store).await;
    use_the_plugin(&store).await;
    use_the_plugin_with_few_permissions(&store).await;
    scenario.end().await;
}

/// The objects of a file in `charts/examples`.
pub(crate) async fn example(scenario: &Scenario, name: &str) -> Vec<Value> {
    let yaml = std::fs::read_to_string(root().join("charts/examples").join(name)).expect("the example exists");
    let args = ["create", "--dry-run=client", "--output", "json", "--namespace", &scenario.namespace, "-f", "-"];
    let objects = scenario.kubernetes.kubectl(&args, &yaml).await;
    serde_json::Deserializer::from_str(&objects).into_iter().collect::<Result<_, _>>().expect("kubectl writes JSON")
}

/// The application is applied first, so its pods are admitted before the store runs. Our own counter replaces curl, whose image the nodes
/// do not have.
async fn follow_the_readme(store: &Cluster<'_>) {
    let (scenario, began) = (store.scenario, Instant::now());
    for mut object in [example(scenario, "counter.yaml").await, example(scenario, "minimal.yaml").await].concat() {
        if let Some(containers) = object.pointer_mut("/spec/template/spec/containers") {
            *containers = template(COUNT, &["--pause-ms", "200"], &json!({}))["spec"]["containers"].take();
        }
        scenario.kubernetes.apply(&scenario.namespace, &object).await;
    }
    store.until_settled(3, WAIT_LIMIT).await;
    let name = until("the application runs", WAIT_LIMIT, async || {
        let pods = scenario.get("pods?labelSelector=app%3Dcounter&fieldSelector=status.phase%3DRunning").await?;
        ensure(list(&pods, "/items").len() == 3, || pods.to_string())?;
        assert!(list(&pods, "/items/0/spec/containers/0/volumeMounts").is_empty(), "it has no credentials");
        Ok(text(&pods, "/items/0/metadata/name").to_owned())
    })
    .await;
    Caller::plain(&scenario.kubernetes, &scenario.namespace, &name).until(200, READ).await;
    scenario.log_elapsed("an annotated pod wrote to the README's store", began);
}

async fn reject_an_unknown_pod(store: &Cluster<'_>) {
    let scenario = store.scenario;
    let mut unknown = pod("unknown", &[], &json!({}));
    unknown["spec"]["containers"][0]["env"] = json!([{"name": "ANNULUS_ENDPOINT", "value": "http://demo:7070"}]);
    scenario.create(&unknown).await;
    until("an unknown pod gets 401", WAIT_LIMIT, async || {
        let log = scenario.kubernetes.try_kubectl(&["logs", "unknown", "--namespace", &scenario.namespace], "").await;
        let log = log.map_err(|failed| failed.to_string())?;
        ensure(log.contains("\"status\":401"), || log.clone())
    })
    .await;
    scenario
        .kubernetes
        .kubectl(&["delete", "pod", "unknown", "--wait=false", "--namespace", &scenario.namespace], "")
        .await;
}

async fn reject_invalid_tokens(store: &Cluster<'_>) {
    let (kubernetes, namespace) = (&store.scenario.kubernetes, store.scenario.namespace.as_str());
    let (account, anonymous) = ("default", Caller::anonymous(store).await);
    let valid = token(kubernetes, namespace, account, &store.audience(), "1h").await;
    anonymous.with_token(&valid).expect(200, READ, "").await;
    let by_id = format!("annulus.dev/{}", text(&store.until_secured().await, "/status/clusterId"));
    anonymous.with_token(&token(kubernetes, namespace, account, &by_id, "10m").await).expect(200, READ, "").await;
    anonymous.with_token(&valid).without_tls().expect(401, READ, "").await;
    let rejection = anonymous.expect(401, READ, "").await.text();
    for invalid in [
        token(kubernetes, namespace, account, &store.scenario.cluster("other").audience(), "10m").await,
        token(kubernetes, namespace, account, &store.audience(), "61m").await,
        // The audience of this one is the API server.
        kubernetes.kubectl(&["create", "token", account, "--namespace", namespace], "").await,
        valid[..valid.len() - 4].to_owned(),
    ] {
        assert_eq!(anonymous.with_token(invalid.trim()).expect(401, READ, "").await.text(), rejection);
    }
    Caller::admin(store).await.expect(403, READ, "").await;
}

async fn rotate_the_token_of_a_secret(store: &Cluster<'_>) {
    let (kubernetes, namespace) = (&store.scenario.kubernetes, store.scenario.namespace.as_str());
    store.grant(namespace, "alice", json!({"user": "alice"}), json!([{"keys": COUNT, "can": ["read"]}])).await;
    let anonymous = Caller::anonymous(store).await;
    let (old, new) = (anonymous.with_token(OLD_TOKEN), anonymous.with_token(NEW_TOKEN));
    // A Secret of another name is read at once, and a changed one only after a minute.
    let set = async |name: &str, data: Value| {
        kubernetes
            .apply(
                namespace,
                &json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": name}, "stringData": data}),
            )
            .await;
        store.change(&json!({"security": {"tokens": [{"user": "alice", "secretName": name}]}})).await;
    };
    set("before", json!({"token": OLD_TOKEN})).await;
    old.until(200, READ).await;
    old.expect(403, "DELETE /v1/kv/counter", "").await;
    new.expect(401, READ, "").await;
    set("overlap", json!({"token": NEW_TOKEN, "previous": OLD_TOKEN})).await;
    new.until(200, READ).await;
    old.expect(200, READ, "").await;
    set("after", json!({"token": NEW_TOKEN})).await;
    old.until(401, READ).await;
    new.expect(200, READ, "").await;
}

/// Sums the locks in the JSON output of `sidecars`. Returns `None` if the count of any sidecar is unknown.
fn locks_in(output: &str) -> Option<u64> {
    let output: Value = serde_json::Deserializer::from_str(output).into_iter().next()?.ok()?;
    list(&output, "/sidecars").iter().map(|sidecar| sidecar["locks"].as_u64()).sum()
}

async fn use_the_plugin(store: &Cluster<'_>) {
    store.until_secured().await;
    let began = Instant::now();
    let status = plugin(store, &["status"]).await;
    store.scenario.log_elapsed("kubectl annulus status", began);
    assert!(
        status.contains("clients Authenticated") && !status.contains("warning:") && !status.contains("not checked"),
        "{status}"
    );
    let plan = plugin(store, &["plan"]).await;
    assert!(plan.contains("epoch") && !plan.contains("can't"), "{plan}");
    let sidecars = plugin(store, &["sidecars", "--output", "json"]).await;
    assert_eq!(locks_in(&sidecars), Some(1), "{sidecars}");

    let folder = tempfile::tempdir().expect("a temporary folder");
    let path = folder.path().join("report.tar");
    let contents = plugin(store, &["report", "--to", &path.to_string_lossy()]).await;
    assert!(!contents.contains("\nnot included"), "{contents}");
    let report = std::fs::read_to_string(path).expect("the report is text");
    assert!(report.contains("kind: StorageAccess") && report.contains("annulus_link_up"), "{contents}");
    // Every ServiceAccount token starts with the last string.
    for secret in [OLD_TOKEN, NEW_TOKEN, "PRIVATE KEY", "eyJhbGci"] {
        assert!(!report.contains(secret), "the report contains {secret}");
    }
}

/// A user gets the permissions that the plugin names, one after the other.
async fn use_the_plugin_with_few_permissions(store: &Cluster<'_>) {
    let (kubernetes, namespace) = (&store.scenario.kubernetes, store.scenario.namespace.as_str());
    kubernetes.kubectl(&["create", "serviceaccount", "viewer", "--namespace", namespace], "").await;
    let account = format!("--serviceaccount={namespace}:viewer");
    kubernetes
        .kubectl(&["create", "rolebinding", "viewer", "--role=viewer", &account, "--namespace", namespace], "")
        .await;
    let config = kubernetes.kubectl(&["config", "view", "--minify", "--flatten", "--output", "json"], "").await;
    let mut config: Value = serde_json::from_str(&config).expect("kubectl writes JSON");
    let token = kubernetes.kubectl(&["create", "token", "viewer", "--namespace", namespace], "").await;
    config["users"][0]["user"] = json!({"token": token.trim()});
    let file = tempfile::NamedTempFile::new().expect("a temporary file");
    std::fs::write(&file, config.to_string()).expect("the kubeconfig is written");
    let as_viewer = format!("--kubeconfig={}", file.path().display());

    let mut rules = Vec::new();
    for (resources, verbs, names, expected) in [
        (
            json!(["storageclusters", "pods", "pods/proxy"]),
            json!(["get", "list"]),
            json!([]),
            "get the ConfigMap demo-ca",
        ),
        (
            json!(["configmaps"]),
            json!(["get"]),
            json!(["demo-ca"]),
            "permission to create serviceaccounts/token for demo-admin",
        ),
        (json!(["serviceaccounts/token"]), json!(["create"]), json!(["demo-admin"]), "pods/portforward"),
        (json!(["pods/portforward"]), json!(["get", "create"]), json!(store.names().await), "epoch"),
    ] {
        rules.push(
            json!({"apiGroups": ["", "annulus.dev"], "resources": resources, "verbs": verbs, "resourceNames": names}),
        );
        let role = json!({"apiVersion": "rbac.authorization.k8s.io/v1", "kind": "Role", "metadata": {"name": "viewer"}, "rules": rules});
        kubernetes.apply(namespace, &role).await;
        until(&format!("the plan has `{expected}`"), WAIT_LIMIT, async || {
            let plan = plugin(store, &["plan", &as_viewer]).await;
            ensure(plan.contains(expected), || plan.clone())
        })
        .await;
    }
    // This user reaches sidecars only through the proxy, so the locks come from the store.
    let sidecars = plugin(store, &["sidecars", "--output", "json", &as_viewer]).await;
    assert_eq!(locks_in(&sidecars), Some(1), "{sidecars}");
}
