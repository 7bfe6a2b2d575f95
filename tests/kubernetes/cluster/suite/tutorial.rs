//! Runs the commands of `docs/tutorial.md` in a cluster without Annulus.

use std::sync::Arc;

use crate::cluster::WAIT_LIMIT;
use crate::kubernetes::SYSTEM;
use crate::manual::Shell;
use crate::scenario::Scenario;
use crate::wait::until;

const PAGE: &str = include_str!("../../../../docs/tutorial.md");

#[tokio::test]
async fn the_commands_of_the_page_have_its_output() {
    let Some(scenario) = Scenario::begin("tutorial").await else { return };
    assert!(PAGE.contains("```text"), "the page has no output to compare");
    empty_the_cluster(&scenario).await;
    let (shell, kubernetes) = (Shell::new(&scenario).await, Arc::clone(&scenario.kubernetes));
    // The file of a release, with the images of the suite.
    let version = env!("CARGO_PKG_VERSION");
    let render =
        format!("python3 -B charts/release/kubernetes_files.py | sed 's/:{version}\"/:dev\"/' > \"$2/install.yaml\"");
    shell.run(&render).await.unwrap();
    shell.follow(&scenario, &PAGE.replace("-f install.yaml", "-f \"$2/install.yaml\"")).await;
    scenario.end().await;
    // The other tests use Helm, which does not take over these objects.
    let file = shell.folder().join("install.yaml");
    kubernetes.kubectl(&["delete", "--wait=false", "-f", file.to_str().expect("the path is text")], "").await;
    let namespace = format!("/api/v1/namespaces/{SYSTEM}");
    until("the operator is deleted", WAIT_LIMIT, async || kubernetes.is_gone(&namespace).await).await;
}

/// Removes Annulus, and makes the namespace like `default` in a new cluster.
async fn empty_the_cluster(Scenario { kubernetes, namespace, .. }: &Scenario) {
    kubernetes.helm(&["uninstall", "annulus-operator", "annulus-crds", "--wait"]).await;
    let definitions = kubernetes.kubectl(&["get", "customresourcedefinitions", "--output", "name"], "").await;
    let ours = definitions.lines().filter(|name| name.ends_with(".annulus.dev"));
    kubernetes.kubectl(&Vec::from_iter(["delete"].into_iter().chain(ours)), "").await;
    kubernetes.kubectl(&["label", "namespace", namespace, "pod-security.kubernetes.io/enforce-"], "").await;
}
