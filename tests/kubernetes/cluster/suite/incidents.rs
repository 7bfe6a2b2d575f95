//! A team reaches its limits, and the person on call finds its load, its keys and its lock with `kubectl annulus`.

use std::process::Stdio;

use annulus_harness::{annulus, problem};
use http::header::{AUTHORIZATION, HOST};
use http_body_util::{BodyExt, Empty};
use hyper_util::rt::TokioIo;
use serde_json::json;
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::caller::{Caller, token};
use crate::cluster::{Cluster, WAIT_LIMIT, condition};
use crate::reports::plugin;
use crate::scenario::Scenario;
use crate::wait::{ensure, until};

#[tokio::test]
async fn a_team_is_limited_and_the_plugin_shows_what_it_does() {
    let Some(mut scenario) = Scenario::begin("incidents").await else { return };
    let team = scenario.add_namespace("a").await;
    let (store, prefix) = (scenario.cluster("demo"), format!("{team}/"));
    let ceiling = json!({"requestsPerSecond": 1000, "quotas": [{"keys": prefix, "maxBytes": "1Ki"}]});
    let spec = json!({
        "security": {"clients": "Authenticated", "auditedPrefixes": {"keys": [prefix]}},
        "access": {"namespaces": [team], "ceilings": {&team: ceiling}},
        "storage": {"autoGrow": {"maxSize": "10Gi"}},
    });
    store.create(3, &spec).await;
    let allow = json!([{"keys": prefix, "can": ["read", "write"]}, {"locks": prefix, "can": ["hold"]}]);
    let access = json!({
        "apiVersion": "annulus.dev/v1alpha1", "kind": "StorageAccess", "metadata": {"name": "own"},
        "spec": {"cluster": store.reference(), "subjects": [{"serviceAccount": "default"}], "allow": allow,
                 "limits": {"requestsPerSecond": 20, "quotas": [{"keys": format!("{prefix}cache/"), "maxKeys": 5}]}},
    });
    scenario.kubernetes.apply(&team, &access).await;
    let settled = store.until_settled(3, WAIT_LIMIT).await;
    assert!(!condition(&settled, "VolumesCanGrow").1.is_empty(), "{settled}");
    store.until_access(&team, "own", "InEffect").await;

    let caller = Caller::account(&store, &team, "default").await;
    caller.until(404, &format!("GET /v1/kv/{prefix}hot")).await;
    let rejected = caller.expect(403, &format!("PUT /v1/kv/{prefix}large"), &"x".repeat(2000)).await;
    assert_eq!(problem(&rejected), "quota-exceeded");
    caller.expect(201, &format!("PUT /v1/kv/{prefix}lost"), "x").await;
    caller.expect(204, &format!("DELETE /v1/kv/{prefix}lost"), "").await;
    caller.expect(200, &format!("POST /v1/locks/{team}%2Fjob"), r#"{"owner": "stuck-worker", "ttl_ms": 600000}"#).await;
    let subject = format!("system:serviceaccount:{team}:default");
    for (arguments, expected) in [
        (["top", "keys"], [format!("{prefix}hot"), subject.clone()]),
        (["usage", &prefix], ["of 1.00 KiB".to_owned(), "0 of 5".to_owned()]),
        (["audit", &format!("{prefix}lost")], ["delete".to_owned(), subject.clone()]),
        (["locks", &prefix], [format!("{prefix}job"), "stuck-worker".to_owned()]),
    ] {
        until(&format!("{arguments:?} shows {expected:?}"), WAIT_LIMIT, async || {
            caller.try_send(&format!("PUT /v1/kv/{prefix}hot"), "x").await?;
            let shown = plugin(&store, &[&arguments[..], &["--cluster"]].concat()).await;
            ensure(expected.iter().all(|text| shown.contains(text)), || shown)
        })
        .await;
    }
    use_the_console(&store, &team).await;
    scenario.end().await;
}

async fn use_the_console(store: &Cluster<'_>, team: &str) {
    let mut command = tokio::process::Command::from(annulus());
    command.args(["kube", "console", "--no-browser", "--namespace", &store.scenario.namespace]);
    let mut console = command.stdin(Stdio::null()).stdout(Stdio::piped()).kill_on_drop(true).spawn().unwrap();
    let mut lines = BufReader::new(console.stdout.take().unwrap()).lines();
    let url = timeout(WAIT_LIMIT, lines.next_line()).await.unwrap().unwrap().expect("the command prints an address");
    let (address, secret) = url.strip_prefix("http://").and_then(|rest| rest.split_once("/ui/#token=")).expect(&url);
    let own = token(&store.scenario.kubernetes, team, "default", &store.audience(), "10m").await;
    let key = format!("/v1/kv/{team}/hot");
    for (host, path, token, status, text) in [
        (address, "/ui/", None, 200, "<html"),
        (address, "/v1/overview", Some(secret), 200, "certificate_expires_ms"),
        (address, "/v1/overview", None, 401, ""),
        (address, "/v1/overview", Some("another-secret"), 401, ""),
        ("rebound.example", "/v1/overview", Some(secret), 403, "has printed"),
        (address, &key, Some(secret), 403, "forbidden"),
        (address, &key, Some(&own), 200, "x"),
    ] {
        let response = timeout(WAIT_LIMIT, get(address, host, path, token)).await.unwrap();
        assert!(response.0 == status && response.1.contains(text), "{path}: {response:?}");
    }
}

async fn get(address: &str, host: &str, path: &str, token: Option<&str>) -> (u16, String) {
    let stream = TokioIo::new(TcpStream::connect(address).await.unwrap());
    let (mut sender, connection) = hyper::client::conn::http1::handshake(stream).await.unwrap();
    tokio::spawn(connection);
    let request = http::Request::get(path).header(HOST, host);
    let request = token.iter().fold(request, |request, token| request.header(AUTHORIZATION, format!("Bearer {token}")));
    let (parts, body) =
        sender.send_request(request.body(Empty::<bytes::Bytes>::new()).unwrap()).await.unwrap().into_parts();
    (parts.status.as_u16(), String::from_utf8_lossy(&body.collect().await.unwrap().to_bytes()).into_owned())
}
