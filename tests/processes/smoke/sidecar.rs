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
    assert_eq!(granted.unwrap().status, 200);
    dev.shell().check("lock job --no-wait -E 9 -- true", 9, "pod-1");
    sidecar.terminate();
    assert!(sidecar.until_exited().await.success());
    dev.shell().run("lock job --no-wait -- true", 0);
}
