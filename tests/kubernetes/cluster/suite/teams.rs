//! Two teams in two namespaces share a store. Each is denied the data of the other and the members, through its sidecar and directly.

use std::time::{Duration, Instant};

use annulus_api::route::{Port, Route};
use annulus_crds::inject::DEFAULT_STATUS_PORT;
use futures_util::future::join_all;
use serde_json::{Value, json};

use crate::application::inject;
use crate::caller::Caller;
use crate::cluster::{CLIENT_PORT, Cluster, WAIT_LIMIT, list, number, text};
use crate::injection::pod;
use crate::kubernetes::PodPort;
use crate::nodes::Nodes;
use crate::reports::shows;
use crate::scenario::Scenario;
use crate::sidecars::until_counted;
use crate::wait::{ensure, until};

/// Longest time from `kubectl apply` until all members enforce a rule.
const EFFECT_TARGET: Duration = Duration::from_secs(2);

/// A team. Its key and its lock are both named `NAMESPACE/secret`. Their value and owner, and the id of the transaction that wrote the
/// key, are the name of the namespace.
struct Team<'a> {
    namespace: &'a str,
    sidecar: Caller<'a>,
    direct: Caller<'a>,
    lock_token: i64,
}

#[tokio::test]
async fn two_teams_share_a_store_and_reach_only_their_own_data() {
    let Some(mut scenario) = Scenario::begin("teams").await else { return };
    let namespaces = [scenario.add_namespace("a").await, scenario.add_namespace("b").await];
    let store = scenario.cluster("demo");
    store.create(3, &json!({"security": {"clients": "Authenticated"}, "access": {"namespaces": namespaces}})).await;
    let (a, b) = tokio::join!(Team::join(&store, &namespaces[0]), Team::join(&store, &namespaces[1]));

    for (team, other) in [(&a, &b), (&b, &a)] {
        grant_itself_more(&store, team, other).await;
        tokio::join!(deny_the_data(&team.sidecar, team, other), deny_the_data(&team.direct, team, other));
        deny_the_reports(team, other).await;
        deny_the_members(&store, team).await;
        other.check_own_data().await;
    }
    until_counted(&store, 2).await;
    share_and_revoke(&store, &a, &b).await;
    restart_without_the_operator(&store, &a, &b).await;
    remove_a_team(&store, &a, &b).await;
    scenario.end().await;
}

fn own_account() -> Value {
    json!({"serviceAccount": "default"})
}

impl<'a> Team<'a> {
    async fn join(store: &Cluster<'a>, namespace: &'a str) -> Self {
        let (kubernetes, prefix) = (&store.scenario.kubernetes, format!("{namespace}/"));
        let allow = json!([{"keys": prefix, "can": ["read", "write"]}, {"locks": prefix, "can": ["hold", "inspect"]}]);
        store.grant(namespace, "own", own_account(), allow).await;
        let mut application = pod("app", &[], &inject(&store.reference()));
        application["spec"]["containers"][0]["args"] =
            json!(["--count", format!("{namespace}%2Fcount"), "--pause-ms", "1000"]);
        kubernetes.apply(namespace, &application).await;
        store.until_settled(3, WAIT_LIMIT).await;
        store.until_access(namespace, "own", "InEffect").await;
        let sidecar = Caller::plain(kubernetes, namespace, "app");
        sidecar.until(200, &format!("GET /v1/kv/{namespace}/count")).await;

        let key = format!("{namespace}/secret");
        let txn = json!({"id": namespace, "then": [{"put": {"key": key, "value": namespace}}]});
        sidecar.expect(200, "POST /v1/txn", &txn.to_string()).await;
        let lock = json!({"owner": namespace, "ttl_ms": 600_000}).to_string();
        let lock = sidecar.expect(200, &format!("POST /v1/locks/{namespace}%2Fsecret"), &lock).await.json();
        let direct = Caller::account(store, namespace, "default").await;
        Self { namespace, sidecar, direct, lock_token: number(&lock, "/token") }
    }

    fn read_secret(&self) -> String {
        format!("GET /v1/kv/{}/secret", self.namespace)
    }

    async fn check_own_data(&self) {
        let Self { namespace, sidecar, .. } = self;
        assert_eq!(sidecar.expect(200, &self.read_secret(), "").await.text(), *namespace);
        let lock = sidecar.expect(200, &format!("GET /v1/locks/{namespace}%2Fsecret"), "").await.json();
        assert_eq!((number(&lock, "/holders/0/token"), number(&lock, "/waiting_count")), (self.lock_token, 0));
        sidecar.expect(200, &format!("GET /v1/txn/{namespace}"), "").await;
    }
}

/// The rejected resources stay during the other checks.
async fn grant_itself_more(store: &Cluster<'_>, team: &Team<'_>, other: &Team<'_>) {
    let prefix = format!("{}/", other.namespace);
    for (name, grant) in [
        ("keys", json!({"keys": prefix, "can": ["read", "write"]})),
        ("all-keys", json!({"keys": "", "can": ["read"]})),
        ("locks", json!({"locks": prefix, "can": ["hold", "inspect"]})),
        ("admin", json!({"can": ["admin"]})),
    ] {
        store.grant(team.namespace, name, own_account(), json!([grant])).await;
        store.until_access(team.namespace, name, "Rejected").await;
    }
    shows(store, &[&format!("StorageAccess {}/admin is rejected", team.namespace)]).await;
}

/// Requests that name the other team's key or lock, with their bodies.
fn forbidden_requests(team: &Team<'_>, other: &Team<'_>) -> Vec<(String, Value)> {
    let (namespace, token) = (other.namespace, other.lock_token);
    let (name, lock) = (format!("{namespace}/secret"), format!("/v1/locks/{namespace}%2Fsecret"));
    let mut requests = vec![
        (format!("GET /v1/kv/{name}?consistency=stale"), Value::Null),
        (format!("GET /v1/kv/{namespace}/absent"), Value::Null),
        (format!("DELETE /v1/kv?prefix={namespace}/"), Value::Null),
        (format!("DELETE /v1/kv?prefix={}", &namespace[..1]), Value::Null),
        ("POST /v1/touch".to_owned(), json!({"keys": [{"key": name, "ttl_ms": 1}]})),
        (format!("GET /v1/watch?prefix={namespace}/"), Value::Null),
        (format!("GET /v1/watch?locks={name}"), Value::Null),
        (format!("GET {lock}"), Value::Null),
        (format!("POST {lock}"), json!({"owner": namespace, "ttl_ms": 5000})),
        (format!("DELETE {lock}?token={token}"), Value::Null),
        (format!("POST {lock}/renew"), json!({"token": token, "ttl_ms": 1000})),
        ("POST /v1/renewals".to_owned(), json!({"locks": [{"name": name, "token": token, "ttl_ms": 1000}]})),
    ];
    requests.extend(["GET", "HEAD", "PUT", "DELETE"].map(|method| (format!("{method} /v1/kv/{name}"), Value::Null)));
    let own = json!({"put": {"key": format!("{}/unwritten", team.namespace), "value": "x"}});
    let transactions = [
        json!({"if": [{"key": name, "exists": true}], "then": [own]}),
        json!({"if": [{"lock": name, "token": token}], "then": [own]}),
        json!({"then": [own, {"get": {"key": name}}]}),
        json!({"then": [own, {"put": {"key": name, "value": "x"}}]}),
        json!({"then": [own, {"increment": {"key": name}}]}),
        json!({"then": [own], "else": [{"delete": {"key": name}}]}),
    ];
    requests.extend(transactions.map(|txn| ("POST /v1/txn".to_owned(), txn)));
    requests
}

async fn deny_the_data(caller: &Caller<'_>, team: &Team<'_>, other: &Team<'_>) {
    let mut sent = Vec::new();
    for (line, body) in forbidden_requests(team, other) {
        let body = if body.is_null() { String::new() } else { body.to_string() };
        let response = caller.try_send(&line, &body).await.unwrap_or_else(|error| panic!("{error}"));
        // Requests for several keys or locks have one result for each.
        let is_item_denied = |items| number(&response.json(), &format!("/{items}/0/problem/status")) == 403;
        assert!(
            response.status == 403 || ["keys", "locks"].into_iter().any(is_item_denied),
            "{line} {body}: {response:?}"
        );
        sent.push(line);
    }
    let fenced = caller.with_header("annulus-fence", &format!("{}%2Fsecret={}", other.namespace, other.lock_token));
    fenced.expect(403, &format!("PUT /v1/kv/{}/unwritten", team.namespace), "x").await;
    caller.expect(404, &format!("GET /v1/kv/{}/unwritten", team.namespace), "").await;
    let result = format!("GET /v1/txn/{}", other.namespace);
    caller.expect(404, &result, "").await;
    sent.push(result);
    sent.push(deny_the_items_of_a_batch(caller, team, other).await);
    sent.extend(deny_the_data_of_a_moment(caller, other).await);
    for (line, has_own) in [
        ("GET /v1/kv?values=true&limit=1000", true),
        ("GET /v1/locks", true),
        ("GET /v1/txns", false),
        ("GET /v1/ring", false),
    ] {
        let page = caller.expect(200, line, "").await.text();
        assert!(!page.contains(other.namespace) && page.contains(team.namespace) == has_own, "{line}: {page}");
        sent.push(line.to_owned());
    }
    for (route, method) in operations("/v1/").filter(|(route, _)| is_relayed(*route)) {
        let mut paths = sent.iter().filter_map(|line| line.strip_prefix(method)?.trim().split('?').next());
        assert!(paths.any(|path| Route::of(Port::Client, path) == route), "{method} of {route:?} is not tested");
    }
}

/// Each item has its own result, so the team still reads its own key. Returns the request.
async fn deny_the_items_of_a_batch(caller: &Caller<'_>, team: &Team<'_>, other: &Team<'_>) -> String {
    let (line, key) = ("POST /v1/batch".to_owned(), format!("{}/secret", other.namespace));
    let fence = format!("{}%2Fsecret={}", other.namespace, other.lock_token);
    let items = json!({"items": [
        {"get": {"key": format!("{}/secret", team.namespace)}},
        {"get": {"key": key}},
        {"put": {"key": key, "value": "x"}},
        {"delete": {"key": key}},
        {"put": {"key": format!("{}/unwritten", team.namespace), "value": "x", "fence": fence}},
    ]});
    let lines = caller.expect(200, &line, &items.to_string()).await.text();
    let results = lines.lines().map(|result| serde_json::from_str(result).expect("each line is JSON"));
    let mut statuses: Vec<_> =
        results.map(|result: Value| (number(&result, "/index"), number(&result, "/status"))).collect();
    statuses.sort_unstable();
    assert_eq!(statuses, [(0, 200), (1, 403), (2, 403), (3, 403), (4, 403)], "{lines}");
    line
}

fn is_relayed(route: Route) -> bool {
    route.declaration().ports.contains(&Port::Sidecar)
}

/// Only members serve the reports about the store.
async fn deny_the_reports(team: &Team<'_>, other: &Team<'_>) {
    for (route, method) in operations("/v1/").filter(|(route, _)| !is_relayed(*route)) {
        // The team has no right in the keyspace, and may end no watch.
        let is_denied = matches!(route, Route::Overview | Route::Timeline) || route.path().contains('{');
        let line = format!("{method} {}", route.path().replace("{name}", "shop").replace("{id}", "1-1"));
        let report = team.direct.expect(if is_denied { 403 } else { 200 }, &line, "").await.text();
        assert!(!report.contains(other.namespace), "{route:?}: {report}");
        assert!(route != Route::Usage || report.contains(team.namespace), "{report}");
    }
}

/// A team can create a moment of the whole store, but reads only its own keys in it. Returns the requests.
async fn deny_the_data_of_a_moment(caller: &Caller<'_>, other: &Team<'_>) -> [String; 3] {
    let create = "POST /v1/moments".to_owned();
    let created = caller.try_send(&create, r#"{"keep_ms": 60000}"#).await.unwrap_or_else(|error| panic!("{error}"));
    assert!(matches!(created.status, 200 | 201), "{created:?}");
    let id = text(&created.json(), "/id").to_owned();
    caller.expect(403, &format!("{}?moment={id}", other.read_secret()), "").await;
    let page = caller.expect(200, &format!("GET /v1/kv?values=true&limit=1000&moment={id}"), "").await.text();
    assert!(!page.contains(other.namespace), "{page}");
    let [read, delete] = ["GET", "DELETE"].map(|method| format!("{method} /v1/moments/{id}"));
    caller.expect(200, &read, "").await;
    caller.expect(204, &delete, "").await;
    [create, read, delete]
}

/// The methods of all routes with this prefix.
fn operations(prefix: &str) -> impl Iterator<Item = (Route, &'static str)> {
    let routes = Route::ALL.iter().filter(move |route| route.declaration().path.starts_with(prefix));
    routes.flat_map(|route| route.declaration().operations.iter().map(|operation| (*route, operation.method)))
}

async fn deny_the_members(store: &Cluster<'_>, team: &Team<'_>) {
    let (before, anonymous) = (store.until_settled(3, WAIT_LIMIT).await, Caller::anonymous(store).await);
    let plain = anonymous.without_tls();
    for (route, method) in operations("/admin/") {
        let path = route.path().replace("{name}", "default");
        let line = format!("{method} {}", path.replace("{id}", text(&before, "/status/members/0/id")));
        tokio::join!(
            team.direct.expect(403, &line, ""),
            anonymous.expect(401, &line, ""),
            plain.expect(400, &line, "")
        );
    }
    team.direct.expect(403, "GET /metrics", "").await;
    let ring = team.direct.expect(200, "GET /v1/ring", "").await.json();
    assert_eq!((list(&ring, "/members").len(), &ring["epoch"]), (3, &before["status"]["mapEpoch"]));

    // From the pod network, a sidecar shows no locks and forwards no request with its identity.
    let from_outside = async |port, path| {
        let response = store
            .scenario
            .kubernetes
            .request(http::Method::GET, PodPort { namespace: team.namespace, pod: "app", port }, path, &[], "")
            .await;
        response.expect("the API server responds").status
    };
    assert_eq!(from_outside(DEFAULT_STATUS_PORT, "/sidecar/locks").await, 403);
    assert_eq!(from_outside(DEFAULT_STATUS_PORT, "/v1/kv").await, 404);
    assert!(from_outside(CLIENT_PORT, "/v1/kv").await >= 500);
}

/// The owner of the store lets one team read the keys of the other, and revokes that. The median counts, because the machine can stall.
async fn share_and_revoke(store: &Cluster<'_>, reader: &Team<'_>, owner: &Team<'_>) {
    let members: Vec<Caller<'_>> = store.names().await.iter().map(|member| reader.direct.at(member)).collect();
    let (read, mut times) = (owner.read_secret(), Vec::new());
    for (prefix, status) in [(owner.namespace, 200), ("nothing", 403)].repeat(3) {
        let subject = json!({"serviceAccount": "default", "namespace": reader.namespace});
        let began = Instant::now();
        store.grant(&store.scenario.namespace, "shared", subject, json!([{"keys": prefix, "can": ["read"]}])).await;
        join_all(members.iter().map(|member| member.until(status, &read))).await;
        times.push(began.elapsed());
        store.scenario.log_elapsed("a rule was applied and in effect on all members", began);
    }
    times.sort();
    assert!(times[times.len() / 2] <= EFFECT_TARGET, "{times:?}");
}

/// Without the operator no pod is created, so the member's process is restarted in its pod.
async fn restart_without_the_operator(store: &Cluster<'_>, team: &Team<'_>, other: &Team<'_>) {
    let kubernetes = &store.scenario.kubernetes;
    kubernetes.stop_operator().await;
    if let Some(nodes) = Nodes::of(&kubernetes.get("/api/v1/nodes").await.expect("nodes are listed")) {
        let member = store.pods_now().await.remove(0);
        nodes.crash(&member.node, &member.uid, "annulus node").await;
        until("the member has restarted", WAIT_LIMIT, async || {
            let now = store.pods().await?.remove(0);
            ensure(now.restarts > member.restarts && now.is_ready, || format!("{now:?}"))
        })
        .await;
    }
    let with_new_token = Caller::account(store, team.namespace, "default").await;
    with_new_token.until(200, &team.read_secret()).await;
    deny_the_data(&with_new_token, team, other).await;
    Caller::anonymous(store).await.expect(401, &team.read_secret(), "").await;
    other.check_own_data().await;
    kubernetes.start_operator().await;
}

/// A namespace that is no longer listed loses its rights.
async fn remove_a_team(store: &Cluster<'_>, staying: &Team<'_>, leaving: &Team<'_>) {
    store.change(&json!({"access": {"namespaces": [staying.namespace]}})).await;
    leaving.direct.until(403, &leaving.read_secret()).await;
    store.until_access(leaving.namespace, "own", "Rejected").await;
    staying.check_own_data().await;
}
