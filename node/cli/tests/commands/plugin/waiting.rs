//! `--wait` of `kube drain` and `kube undrain`.

use std::sync::atomic::{AtomicUsize, Ordering};

use annulus_fake_kubernetes::{Cluster, Received, Reply};
use http::Method;
use serde_json::json;

use super::fixture::{CLUSTERS, Fake, change_demo, rejection, status, with_stores};

/// One state of a store, as reported by the resource's status and by the members.
#[derive(Clone, Copy)]
struct Moment {
    state: &'static str,
    ring: &'static str,
    /// Number of replicas of `demo-b`.
    replicas: u32,
    settled: bool,
}

/// Serves a store whose member `demo-b` has the annotation for a drain.
async fn start(moments: Vec<Moment>, state: &'static str) -> Fake {
    let cluster = with_stores(&["demo"]);
    Fake::intercepting(&cluster, advancing(&cluster, moments, state)).await
}

/// Returns an interceptor that advances to the next state each time the status is read.
fn advancing(
    cluster: &Cluster,
    moments: Vec<Moment>,
    state: &'static str,
) -> impl Fn(&Received) -> Option<Reply> + Send + Sync + use<> {
    change_demo(cluster, &json!({"metadata": {"annotations": {"annulus.dev/drain": "demo-b"}}}));
    let (cluster, polls) = (cluster.clone(), AtomicUsize::new(0));
    move |Received { method, path, .. }| {
        let now = |poll: usize| moments[poll.min(moments.len() - 1)];
        if path.starts_with(CLUSTERS) {
            if method == Method::GET {
                let (moment, mut status) = (now(polls.fetch_add(1, Ordering::Relaxed)), status("demo"));
                status["members"][1]["state"] = json!(moment.state);
                status["ring"] = json!(moment.ring);
                change_demo(&cluster, &json!({"status": status}));
            }
            return None;
        }
        if !path.ends_with("/proxy/admin/v1/plan") {
            return Some(rejection(403, "user u may not"));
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
        Some((200, plan))
    }
}

#[tokio::test]
async fn an_undrained_member_has_its_replicas_back_when_the_wait_ends() {
    let drained = Moment { state: "Drained", ring: "Balanced", replicas: 0, settled: true };
    let moving = Moment { state: "Active", ring: "Moving", replicas: 7, settled: false };
    // The status can be from before the change.
    let early = Moment { ring: "Balanced", ..moving };
    let done = Moment { settled: true, ..early };
    let fake = start(vec![drained, moving, early, done], "active").await;
    let (code, _, stderr) = fake.run(&["undrain", "demo-b", "--wait"]).await;
    assert!(code == 0 && stderr.contains("demo-b: active, and all replicas have moved after"), "{code} {stderr}");
    assert!(!stderr.contains("after 0 s") && !stderr.contains("after 1 s"), "{stderr}");
    for last in [moving, early] {
        let fake = start(vec![drained, last], "active").await;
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
    let fake = start(vec![early, early, draining, done], "draining").await;
    let (code, _, stderr) = fake.run(&["drain", "demo-b", "--wait"]).await;
    assert!(code == 0 && stderr.contains("demo-b: drained after"), "{code} {stderr}");
    assert!(!stderr.contains("after 0 s") && !stderr.contains("after 1 s"), "{stderr}");
}

#[tokio::test]
async fn a_stale_status_does_not_end_the_wait() {
    let done = Moment { state: "Active", ring: "Balanced", replicas: 7, settled: true };
    let cluster = with_stores(&["demo"]);
    let store = advancing(&cluster, vec![done], "active");
    // No operator is installed any longer, and no member responds.
    cluster.remove_json("deployments", "ops", "annulus").unwrap();
    let fake = Fake::intercepting(&cluster, move |request| match &*request.path {
        "/apis/apps/v1/deployments" => None,
        path if path.contains("/proxy/") => Some(rejection(503, "no route to host")),
        _ => store(request),
    })
    .await;
    let (code, _, stderr) = fake.run(&["undrain", "demo-b", "--wait", "--timeout", "1ms"]).await;
    assert!(code == 4 && stderr.contains("the status is old, and no member is reachable"), "{code} {stderr}");
}
