//! A sidecar with a token, for an application without credentials.

use std::time::Duration;

use annulus_harness::{Credentials, Dev, Http, HttpResponse, Shell, Sidecar, until};
use http::Method;

const WAIT_LIMIT: Duration = Duration::from_secs(30);
const RULE: &str = "spec: {subjects: [{user: app}], allow: [{keys: app/, can: [write]}, {locks: app-, can: [hold]}]}";

async fn send(
    sidecar: &Sidecar,
    method: Method,
    path: &str,
    headers: &[(&str, &str)],
    body: &'static str,
) -> HttpResponse {
    Http::default().send(method, &sidecar.address(), path, headers, body).await.expect("the sidecar responds")
}

#[tokio::test]
async fn a_sidecar_starts_without_a_rule_and_follows_rules_and_tokens() {
    let dev = Dev::ready_with_tls().await;
    let admin = dev.shell();
    let credentials = admin.add_user("app").credentials;
    let sidecar = Sidecar::with_credentials(dev.addresses(), "pod-1", &credentials).await;
    let put = async || send(&sidecar, Method::PUT, "/v1/kv/app/1", &[], "").await.status;
    let is_ready = async || Http::default().ready(&sidecar.status_address()).await;
    assert_eq!((put().await, is_ready().await), (403, false));

    admin.write("app.yaml", RULE);
    admin.run("access apply -f app.yaml", 0);
    assert_eq!((is_ready().await, put().await), (true, 201));
    let admin_token = std::fs::read_to_string(dev.data().join("tls/admin.token")).expect("a token");
    let authorization = format!("Bearer {}", admin_token.trim());
    assert_eq!(send(&sidecar, Method::PUT, "/v1/kv/other", &[("authorization", &authorization)], "").await.status, 403);

    admin.run("access token revoke app", 0);
    assert_eq!(put().await, 401);
    admin.add_user("app");
    assert_eq!(put().await, 204);
    let token = std::fs::read_to_string(admin.folder.join("app.token")).expect("a token");
    assert!(!sidecar.log().contains(token.trim()));
}

#[tokio::test]
async fn locks_need_only_the_right_to_hold_them() {
    let dev = Dev::ready_with_tls().await;
    let admin = dev.shell();
    admin.write("app.yaml", RULE);
    admin.run("access apply -f app.yaml", 0);
    let app = admin.add_user("app");
    let mut sidecar = Sidecar::with_credentials(dev.addresses(), "pod-1", &app.credentials).await;
    let acquire = async |sidecar: &Sidecar, body| send(sidecar, Method::POST, "/v1/locks/app-a", &[], body).await;
    let token = acquire(&sidecar, r#"{"ttl_ms":30000}"#).await.json()["token"].clone();
    assert_eq!(acquire(&sidecar, r#"{"ttl_ms":30000,"owner":"other","wait_ms":50}"#).await.status, 423);
    assert_eq!(send(&sidecar, Method::GET, "/v1/locks/app-a", &[], "").await.status, 403);

    sidecar.kill();
    sidecar.start();
    until("a renewal confirms the lock", WAIT_LIMIT, async || {
        let kept = Http::default().get(&sidecar.status_address(), "/sidecar/locks").await.ok()?;
        (kept.json()["locks"][0]["state"] == "held").then_some(())
    })
    .await;
    assert_eq!(acquire(&sidecar, r#"{"ttl_ms":30000,"reentrant":true}"#).await.json()["token"], token);
    assert_eq!(send(&sidecar, Method::PUT, "/v1/kv/app/1", &[("annulus-lock", "app-a")], "").await.status, 201);
    sidecar.terminate();
    sidecar.until_exited().await;
    app.run("lock app-a --no-wait -- true", 0);
}

/// A sidecar with the rights of [`RULE`], and a shell without credentials in its pod.
async fn pod(dev: &Dev) -> (Sidecar, Shell<'_>) {
    let admin = dev.shell();
    admin.write("app.yaml", RULE);
    admin.run("access apply -f app.yaml", 0);
    let sidecar = Sidecar::with_credentials(dev.addresses(), "pod-1", &admin.add_user("app").credentials).await;
    let shell = Shell { endpoint: sidecar.address(), credentials: Credentials::default(), ..admin };
    (sidecar, shell)
}

#[tokio::test]
async fn the_command_line_has_the_rights_of_its_sidecar() {
    let dev = Dev::ready_with_tls().await;
    let (_sidecar, shell) = pod(&dev).await;
    shell.run("put app/1 hello", 0);
    dev.shell().check("get app/1", 0, "hello");
    let denied = shell.start("get app/1").wait_with_output().expect("the command ends");
    assert!(String::from_utf8_lossy(&denied.stderr).contains("403"), "{denied:?}");
    shell.run("status", 0);
}

#[tokio::test]
async fn a_lock_of_the_command_line_ends_with_its_process() {
    let dev = Dev::ready_with_tls().await;
    let (_sidecar, shell) = pod(&dev).await;
    shell.write("hold.sh", "touch started; exec cat");
    let mut holder = shell.start("lock app-a --ttl 4s -- sh hold.sh");
    until("the command has the lock", WAIT_LIMIT, async || shell.folder.join("started").exists().then_some(())).await;
    // This wait is longer than the lease, and than the timeout of a request.
    shell.check("lock app-a --wait 7s --timeout 3s -E 75 -- true", 75, "held");
    holder.kill().expect("the holder is running");
    holder.wait().expect("the holder ends");
    shell.run("lock app-a --wait 30s -- true", 0);
}
