//! Finding a store, its status, drains, pauses, reports and sidecars.

use std::path::PathBuf;

use annulus_fake_kubernetes::{Fault, Received, Rule, Verb};
use http::Method;
use serde_json::{Value, json};

use super::fixture::{CLUSTERS, Fake, add_access, change_demo, rejection, remove_pods, status, with_stores};

#[tokio::test]
async fn the_only_cluster_is_shown_and_the_plugin_shows_the_same() {
    let fake = Fake::start(&with_stores(&["demo"])).await;
    let (code, shown, stderr) = fake.run(&["status"]).await;
    assert_eq!((code, stderr.as_str()), (0, ""));
    assert!(shown.starts_with("shop/demo: Running, 4 of 4 members are ready\nring: balanced, epoch 41\n"), "{shown}");
    assert!(shown.contains("demo-d"), "{shown}");
    let plugin = fake.path().join("kubectl-annulus");
    std::os::unix::fs::symlink(env!("CARGO_BIN_EXE_annulus"), &plugin).unwrap();
    assert_eq!(fake.run_as(plugin, &[], &["status", "demo", "-n", "shop"]).await, (0, shown, String::new()));
    let (code, json, _) = fake.run(&["status", "-o", "json"]).await;
    let json: Value = serde_json::from_str(&json).unwrap();
    assert_eq!((code, &json["name"], &json["status"]["mapEpoch"]), (0, &json!("demo"), &json!(41)));
}

#[tokio::test]
async fn missing_ambiguous_and_forbidden_clusters_are_reported() {
    let several = Fake::start(&with_stores(&["b", "a"])).await;
    let (code, _, stderr) = several.run(&["status"]).await;
    assert!(code == 2 && stderr.contains("2 StorageClusters in namespace `shop`: a, b"), "{code} {stderr}");
    let (code, _, stderr) = several.run(&["plan", "c"]).await;
    assert!(
        code == 1 && stderr.contains("no StorageCluster `c` in namespace `shop`: there are a, b"),
        "{code} {stderr}"
    );
    let (code, _, stderr) = several.run(&["status", "--context", "there"]).await;
    assert!(code == 2 && stderr.contains("no context `there`") && stderr.contains("it has here"), "{code} {stderr}");

    let faulty = async |fault| {
        let cluster = with_stores(&["demo"]);
        cluster.inject(Rule::new(fault));
        Fake::start(&cluster).await
    };
    let absent = faulty(Fault::Missing).await;
    let (code, _, stderr) = absent.run(&["status"]).await;
    assert!(code == 1 && stderr.contains("install the chart annulus-crds"), "{code} {stderr}");
    let forbidden = faulty(Fault::forbidden()).await;
    let (code, _, stderr) = forbidden.run(&["pause"]).await;
    assert!(code == 1 && stderr.contains("you may not list StorageClusters"), "{code} {stderr}");
    let (cluster, mut status) = (with_stores(&["demo"]), status("demo"));
    status["conditions"][0]["status"] = json!("False");
    change_demo(&cluster, &json!({"status": status}));
    let only_clusters =
        |request: &Received| (!request.path.starts_with(CLUSTERS)).then(|| rejection(403, "user u may not"));
    let down = Fake::intercepting(&cluster, only_clusters).await;
    let (code, shown, stderr) = down.run(&["status", "demo"]).await;
    assert!(code == 4 && shown.contains("not available: as it is") && stderr.contains("as it is"), "{code} {stderr}");
}

#[tokio::test]
async fn drain_patches_an_annotation_with_the_resource_version() {
    let cluster = with_stores(&["other", "demo"]);
    cluster.inject(Rule::new(Fault::conflict()).verbs(&[Verb::Patch]).times(1));
    let version = change_demo(&cluster, &json!({}))["metadata"]["resourceVersion"].take();
    let fake = Fake::start(&cluster).await;
    let (code, stdout, stderr) = fake.run(&["drain", "demo-b"]).await;
    assert!(code == 0 && stdout.is_empty() && stderr.starts_with("demo-b: draining. "), "{code} {stderr}");
    let patch = json!({"metadata": {"resourceVersion": version, "annotations": {"annulus.dev/drain": "demo-b"}}});
    let expected = (format!("{CLUSTERS}/demo"), patch);
    assert_eq!(fake.bodies(&Method::PATCH), [expected.clone(), expected]);
    change_demo(&cluster, &json!({"metadata": {"annotations": null}}));
    let (code, _, stderr) = fake.run(&["drain", "demo-x", "--cluster", "demo"]).await;
    assert!(code == 1 && stderr.contains("no member `demo-x`") && stderr.contains("demo-a, demo-b"), "{code} {stderr}");
    let (code, _, stderr) = fake.run(&["drain", "demo-a", "demo-b"]).await;
    assert!(code == 1 && stderr.contains("only 2 members would be left"), "{code} {stderr}");
    let (code, _, stderr) = fake.run(&["drain", "demo-a", "--wait", "--timeout", "1ms"]).await;
    assert!(code == 4 && stderr.contains("demo-a is Active (128 replicas)"), "{code} {stderr}");
}

#[tokio::test]
async fn a_pause_is_a_field_of_the_spec() {
    let fake = Fake::start(&with_stores(&["demo"])).await;
    let (code, _, stderr) = fake.run(&["resume"]).await;
    assert!(code == 0 && stderr.contains("is not paused"), "{code} {stderr}");
    let (code, _, stderr) = fake.run(&["pause"]).await;
    assert!(code == 0 && stderr.contains("shop/demo is paused"), "{code} {stderr}");
    let expected = (format!("{CLUSTERS}/demo"), json!({"spec": {"paused": true}}));
    assert_eq!(fake.bodies(&Method::PATCH), [expected]);
}

#[tokio::test]
async fn a_report_contains_readable_sources_and_lists_the_others() {
    let cluster = with_stores(&["demo"]);
    remove_pods(&cluster, &["demo-c", "demo-d"]);
    for (name, restarts) in [("demo-a", 1), ("demo-b", 0)] {
        let container = json!({"name": "node", "restartCount": restarts, "ready": true, "image": "i", "imageID": "i"});
        cluster.patch_json("pods", "shop", name, &json!({"status": {"containerStatuses": [container]}})).unwrap();
    }
    for name in ["demo-a", "else"] {
        let metadata = json!({"name": name, "namespace": "shop"});
        let event = json!({"metadata": metadata, "involvedObject": {"name": name}, "reason": format!("About {name}")});
        cluster.create_json("events", event).unwrap();
    }
    cluster.add_node("n1", "a");
    cluster.add_node("n2", "a");
    add_access(&cluster, "shop", "orders", "demo", "InEffect");
    let fake = Fake::intercepting(&cluster, |request| {
        if request.path == "/api/v1/pods" {
            return Some(rejection(403, "pods is forbidden at the cluster scope"));
        }
        Some(match request.path.strip_prefix("/api/v1/namespaces/shop/pods/")? {
            "demo-a/log" if request.query.contains("previous=true") => (200, json!("the one before\n")),
            "demo-a/log" => (200, json!("the last words\n")),
            "demo-a:7071/proxy/metrics" => (200, json!("annulus_up 1\n")),
            _ => rejection(503, "no endpoints available"),
        })
    })
    .await;
    let (code, shown, stderr) = fake.run(&["report", "--to", "r.tar"]).await;
    assert_eq!((code, stderr.as_str()), (0, ""), "{shown}");
    assert!(
        shown.starts_with("r.tar\n") && shown.contains("operator/: pods of all namespaces can't be listed"),
        "{shown}"
    );
    assert!(shown.contains("members/demo-b/node.log: no endpoints available"), "{shown}");
    for Received { path, .. } in fake.received() {
        assert!(!(path.contains("/pods/") && path.contains("/policy")), "the policy has hashes of tokens");
        assert!(!path.contains("/secrets"), "Secrets must not be read");
    }
    let mut files = std::collections::BTreeMap::new();
    let mut archive = tar::Archive::new(std::fs::File::open(fake.path().join("r.tar")).unwrap());
    for entry in archive.entries().unwrap() {
        let mut entry = entry.unwrap();
        let name = entry.path().unwrap().components().skip(1).collect::<PathBuf>().display().to_string();
        let mut text = String::new();
        std::io::Read::read_to_string(&mut entry, &mut text).unwrap();
        assert!(!text.contains("hunter2") && !text.contains("managedFields"), "{name}: {text}");
        files.insert(name, text);
    }
    assert_eq!(files["members/demo-a/node.log"], "the last words\n");
    assert_eq!(files["members/demo-a/node.previous.log"], "the one before\n");
    assert_eq!(files["members/demo-a/metrics.txt"], "annulus_up 1\n");
    assert!(!files.contains_key("members/demo-b/node.previous.log"));
    assert!(files["events.yaml"].contains("About demo-a") && !files["events.yaml"].contains("About else"));
    assert!(files["storageaccesses.yaml"].contains("name: orders") && files.contains_key("storagekeyspaces.yaml"));
    assert!(files["nodes.yaml"].contains("n1") && !files["nodes.yaml"].contains("n2"));
    assert!(files["storagecluster.yaml"].contains("mapEpoch: 41") && files["pods.yaml"].contains("demo-b"));
    assert!(files["contents.txt"].contains("members/demo-c/: it has no pod"), "{}", files["contents.txt"]);
    let (code, _, stderr) = fake.run(&["report", "--to", "r.tar"]).await;
    assert!(code == 2 && stderr.contains("already exists"), "{code} {stderr}");
}

#[tokio::test]
async fn sidecars_are_listed_with_their_lock_counts() {
    let cluster = with_stores(&["demo"]);
    let namespace = json!({"metadata": {"name": "shop", "labels": {"annulus.dev/inject": "demo"}}});
    cluster.create_json("namespaces", namespace).unwrap();
    for (name, port) in [("web-1", Some("7071")), ("web-2", Some("8071")), ("web-3", None)] {
        let mut pod = json!({"metadata": {"name": name, "namespace": "shop"},
                             "spec": {"nodeName": "worker-a", "containers": []}, "status": {"phase": "Running"}});
        if let Some(port) = port {
            pod["metadata"]["labels"] = json!({"annulus.dev/sidecar": "demo"});
            pod["metadata"]["annotations"] =
                json!({"annulus.dev/sidecar-version": "0.4.0", "annulus.dev/sidecar-status-port": port});
        }
        cluster.create_json("pods", pod).unwrap();
    }
    let fake = Fake::intercepting(&cluster, |request| {
        Some(match request.path.strip_prefix("/api/v1/namespaces/shop/pods/")? {
            "web-2:8071/proxy/sidecar/locks" => (200, json!({"version": "0.5.0", "locks": [{"name": "leader"}]})),
            _ => rejection(503, "no endpoint"),
        })
    })
    .await;
    let (code, shown, stderr) = fake.run(&["sidecars"]).await;
    assert_eq!((code, stderr.as_str()), (0, ""), "{shown}");
    let lines: Vec<String> = shown.lines().map(|line| line.split_whitespace().collect::<Vec<_>>().join(" ")).collect();
    assert_eq!(
        lines[..3],
        ["pod node version cluster ready locks", "web-1 worker-a 0.4.0 demo NO -", "web-2 worker-a 0.5.0 demo NO 1"]
    );
    assert!(lines[4].contains("web-1 does not report its locks"), "{shown}");
    assert_eq!(lines[6], "These pods ask for a sidecar and run without one:");
    assert!(lines[8].starts_with("web-3 worker-a demo no operator responded"), "{shown}");
    let (_, json, _) = fake.run(&["sidecars", "-o", "json"]).await;
    let json: Value = serde_json::from_str(&json).unwrap();
    assert_eq!((&json["sidecars"][1]["locks"], &json["sidecars"][0]["locks"]), (&json!(1), &Value::Null));
    assert_eq!((&json["missing"][0]["pod"], &json["missing"][0]["cluster"]), (&json!("web-3"), &json!("demo")));
}
