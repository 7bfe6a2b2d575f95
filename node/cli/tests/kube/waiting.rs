//! `--wait` of `kube drain` and `kube undrain`.

use std::sync::atomic::{AtomicUsize, Ordering};

use http::Method;
use serde_json::{Value, json};

use super::{CLUSTERS, Fake, cluster, list, refusal};

/// One state of a store, as reported by the resource's status and by the members.
#[derive(Clone, Copy)]
struct Moment {
    state: &'static str,
    ring: &'static str,
    /// Number of replicas of `demo-b`.
    replicas: u32,
    settled: bool,
}

/// Returns a handler that advances to the next state each time the status is read.
fn moments(
    moments: Vec<Moment>,
    state: &'static str,
) -> impl Fn(&Method, &str, &Value) -> (u16, Value) + Send + Sync + 'static {
    let polls = AtomicUsize::new(0);
    move |method, path, _| {
        let now = |poll: usize| moments[poll.min(moments.len() - 1)];
        let path = path.split('?').next().unwrap();
        if path.starts_with(CLUSTERS) {
            let moment = now(polls.fetch_add(usize::from(method == Method::GET), Ordering::Relaxed));
            let mut cluster = cluster("demo", "True");
            cluster["status"]["members"][1]["state"] = json!(moment.state);
            cluster["status"]["ring"] = json!(moment.ring);
            cluster["metadata"]["annotations"] = json!({"annulus.dev/drain": "demo-b"});
            return if path == CLUSTERS { list(&[cluster]) } else { (200, cluster) };
        }
        if !path.ends_with("/proxy/admin/v1/plan") {
            return refusal(403, "user u may not", None);
        }
        let moment = now(polls.load(Ordering::Relaxed) - 1);
        let member = json!({
            "id": "00000000000000a1", "name": "demo-b", "weight": 1, "state": state, "replicas": moment.replicas, "leads": 0,
            "epoch": 1, "heard_ms": 1, "client_address": "b:7070", "peer_address": "b:7072", "admin_address": "b:7071",
        });
        let plan = json!({
            "epoch": 42, "settled": moment.settled, "moves_left": 12, "moves_under_way": 1, "bytes_left": 0, "bytes_per_second": 0,
            "seconds_left": null, "moves": [], "members": [member],
        });
        (200, plan)
    }
}

#[tokio::test]
async fn an_undrained_member_has_its_replicas_back_when_the_wait_ends() {
    let drained = Moment { state: "Drained", ring: "Balanced", replicas: 0, settled: true };
    let moving = Moment { state: "Active", ring: "Moving", replicas: 7, settled: false };
    // The status can be from before the change.
    let early = Moment { ring: "Balanced", ..moving };
    let done = Moment { settled: true, ..early };
    let fake = Fake::start(moments(vec![drained, moving, early, done], "active")).await;
    let (code, _, stderr) = fake.run(&["undrain", "demo-b", "--wait"]).await;
    assert!(code == 0 && stderr.contains("demo-b: active, and all replicas have moved after"), "{code} {stderr}");
    assert!(!stderr.contains("after 0 s") && !stderr.contains("after 1 s"), "{stderr}");
    for last in [moving, early] {
        let fake = Fake::start(moments(vec![drained, last], "active")).await;
        let (code, _, stderr) = fake.run(&["undrain", "demo-b", "--wait", "--timeout", "1ms"]).await;
        assert!(code == 4 && stderr.contains("replicas are moving"), "{code} {stderr}");
    }
}

#[tokio::test]
async fn a_drained_member_is_empty_when_the_wait_ends() {
    let done = Moment { state: "Drained", ring: "Balanced", replicas: 0, settled: true };
    let draining = Moment { state: "Draining", replicas: 7, settled: false, ..done };
    // The status can be from an earlier drain.
    let early = Moment { state: "Drained", ..draining };
    let fake = Fake::start(moments(vec![early, early, draining, done], "draining")).await;
    let (code, _, stderr) = fake.run(&["drain", "demo-b", "--wait"]).await;
    assert!(code == 0 && stderr.contains("demo-b: drained after"), "{code} {stderr}");
    assert!(!stderr.contains("after 0 s") && !stderr.contains("after 1 s"), "{stderr}");
}

#[tokio::test]
async fn a_stale_status_does_not_end_the_wait() {
    let done = Moment { state: "Active", ring: "Balanced", replicas: 7, settled: true };
    let store = moments(vec![done], "active");
    let fake = Fake::start(move |method, path, body| match path {
        // No operator is installed any longer, and no member responds.
        path if path.starts_with("/apis/apps/v1/deployments") => list(&[]),
        path if path.contains("/proxy/") => refusal(503, "no route to host", None),
        _ => store(method, path, body),
    })
    .await;
    let (code, _, stderr) = fake.run(&["undrain", "demo-b", "--wait", "--timeout", "1ms"]).await;
    assert!(code == 4 && stderr.contains("the status is old, and no member is reachable"), "{code} {stderr}");
}
