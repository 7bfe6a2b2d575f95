//! Runs the commands of `docs/tutorial.md` in a cluster without Annulus.

use crate::manual::Shell;
use crate::scenario::Scenario;

const PAGE: &str = include_str!("../../../docs/tutorial.md");

#[tokio::test]
async fn the_commands_of_the_page_have_its_output() {
    let Some(scenario) = Scenario::begin("tutorial").await else { return };
    assert!(PAGE.contains("```text"), "the page has no output to compare");
    empty_the_cluster(&scenario).await;
    Shell::new(&scenario).await.follow(&scenario, PAGE).await;
    scenario.end().await;
}

/// Removes Annulus, and makes the namespace like `default` in a new cluster.
async fn empty_the_cluster(Scenario { kubernetes, namespace, .. }: &Scenario) {
    kubernetes.helm(&["uninstall", "annulus-operator", "annulus-crds", "--wait"]).await;
    let definitions = kubernetes.kubectl(&["get", "customresourcedefinitions", "--output", "name"], "").await;
    let ours = definitions.lines().filter(|name| name.ends_with(".annulus.dev"));
    kubernetes.kubectl(&Vec::from_iter(["delete"].into_iter().chain(ours)), "").await;
    kubernetes.kubectl(&["label", "namespace", namespace, "pod-security.kubernetes.io/enforce-"], "").await;
}
