//! The sidecar in front of a store.

use annulus_harness::{Dev, Http, Sidecar};
use http::Method;

#[tokio::test]
async fn a_sidecar_forwards_writes_and_releases_its_locks_when_it_stops() {
    let dev = Dev::ready().await;
    let (http, mut sidecar) = (Http::default(), Sidecar::of(dev.addresses(), "pod-1").await);
    assert_eq!(http.put(&sidecar.address(), "greeting", "hello").await.unwrap().status, 201);
    assert_eq!(dev.shell().run("get greeting", 0).0, "hello");

    let granted = http.send(Method::POST, &sidecar.address(), "/v1/locks/job", &[], r#"{"ttl_ms": 60000}"#).await;
    let token = granted.unwrap().json()["token"].as_u64().unwrap();
    let again = async |body| http.send(Method::POST, &sidecar.address(), "/v1/locks/job", &[], body).await.unwrap();
    let second_worker = again(r#"{"ttl_ms": 60000}"#).await;
    assert!(second_worker.status == 423 && second_worker.text().contains("reentrant"), "{}", second_worker.text());
    assert_eq!(again(r#"{"ttl_ms": 60000, "reentrant": true}"#).await.json()["token"], token);
    dev.shell().check("lock job --no-wait -E 9 -- true", 9, "pod-1");
    sidecar.terminate();
    assert!(sidecar.until_exited().await.success());
    dev.shell().run("lock job --no-wait -- true", 0);
}
