//! The commands of `docs/standby-kubernetes.md`: a switchover and the way back under running applications, and the loss of a primary.

use std::time::Instant;

use annulus_test_s3::BUCKET;
use serde_json::{Value, json};

use crate::application::inject;
use crate::backups::{apply_example, create_secrets, prepared_example, start_s3, until_archiving};
use crate::caller::Caller;
use crate::cluster::{Cluster, WAIT_LIMIT, condition, list, merge, number, text};
use crate::injection::pod;
use crate::keyspaces::Team;
use crate::manual::{Shell, section};
use crate::scenario::Scenario;
use crate::wait::{ensure, until};

const PAGE: &str = include_str!("../../../../docs/standby-kubernetes.md");
const LEASE_SECONDS: u32 = 60;

#[tokio::test]
async fn applications_follow_a_switchover_and_the_way_back() {
    let Some(mut scenario) = Scenario::begin("switchover").await else { return };
    let namespaces = [scenario.add_namespace("a").await, scenario.add_namespace("b").await];
    let (old, new) = (scenario.cluster("demo"), scenario.cluster("demo-2"));
    start_s3(&scenario).await;
    apply_example(&scenario, "backup-schedule.yaml").await;
    let teams = Team::start(&old, &namespaces, &json!({"security": {"clients": "Authenticated"}}), LEASE_SECONDS).await;
    let rights = json!([{"keys": "", "can": ["read", "write"]}, {"locks": "", "can": ["hold", "inspect"]}]);
    old.grant(&scenario.namespace, "app", json!({"serviceAccount": "default"}), rights).await;
    start_counter(&scenario, "first").await;
    until_archiving(&scenario).await;
    let page = Page::new(&scenario, &json!({"partitions": 32, "access": {"namespaces": namespaces}})).await;
    page.run("Create a standby").await;
    let check = async |after: &str, compactions: i64| {
        for team in &teams {
            let seen = team.until_working(after).await;
            eprintln!("after {after}: {seen}");
            assert_eq!([number(&seen, "/lost_leases"), number(&seen, "/compactions")], [0, compactions], "{seen}");
        }
        until_counting(&scenario, "first").await;
    };

    old.change(&json!({"handOver": {"schedule": "nightly"}})).await;
    old.until("it waits", WAIT_LIMIT, |it| text(it, "/status/handOver/reason") == "AwaitingPromotion").await;
    old.change(&json!({"handOver": null})).await;
    old.until("it is open", WAIT_LIMIT, |it| it["status"]["handOver"].is_null() && is_primary(it)).await;
    check("a cancellation", 0).await;

    teams[0].put("owner", "a").await;
    page.run("Move a store, or change its partitions").await;
    assert_eq!(selected(&scenario).await, "demo-2");
    check("the switchover", 1).await;
    assert_eq!(teams[0].get("owner").await.as_deref(), Ok("a"));

    teams[0].put("owner", "b").await;
    switch(&new, &old, "nightly-2").await;
    check("the way back", 2).await;
    assert_eq!(teams[0].get("owner").await.as_deref(), Ok("b"));

    let from = old.resource().await.unwrap()["spec"]["standby"]["from"].take();
    old.change(&json!({"standby": null})).await;
    new.change(&json!({"handOver": null, "standby": {"from": from}})).await;
    switch(&old, &new, "nightly").await;
    old.delete().await;
    check("the deletion of the old store", 3).await;
    start_counter(&scenario, "second").await;
    scenario.end().await;
}

#[tokio::test]
async fn a_keyspace_survives_the_loss_of_its_primary_and_its_volumes() {
    let Some(mut west) = Scenario::begin("standby-west").await else { return };
    let namespaces = [west.add_namespace("a").await, west.add_namespace("b").await];
    let east = west.beside("standby-east").await;
    let (primary, standby) = (east.cluster("demo"), west.cluster("demo-2"));
    start_s3(&west).await;
    create_secrets(&east, &format!("s3.{}", west.namespace)).await;
    apply_example(&east, "backup-schedule.yaml").await;
    let spec = json!({"security": {"clients": "Authenticated"}});
    let teams = Team::start(&primary, &namespaces, &spec, LEASE_SECONDS).await;
    let mut revisions = Vec::new();
    for team in &teams {
        revisions.push(revision(&team.put("owner", "east").await));
    }
    until_archiving(&east).await;

    let open = json!({"partitions": 8, "access": {"namespaces": namespaces}, "security": {"clients": "Open"}});
    Page::new(&west, &open).await.shell.run("kubectl apply -f \"$2/standby.yaml\"").await.unwrap();
    let refused = standby.until("it is too open", WAIT_LIMIT, |it| condition(it, "Following").1 == "JobFailed").await;
    assert!(condition(&refused, "Following").2.contains("Authenticated"), "{}", refused["status"]["standby"]);
    let page = Page::new(&west, &json!({"partitions": 8, "access": {"namespaces": namespaces}})).await;
    page.run("Create a standby").await;

    let volumes = primary.volumes().await.unwrap();
    primary.delete().await;
    until("the volumes are gone", WAIT_LIMIT, async || {
        let claims = east.get("persistentvolumeclaims").await?;
        ensure(volumes.len() == 3 && list(&claims, "/items").is_empty(), || claims.to_string())
    })
    .await;
    let alias = west.cluster("demo");
    let mut moved = Vec::new();
    for team in &teams {
        moved.push(team.move_to(&alias, LEASE_SECONDS).await);
    }
    page.run("Promote after a disaster").await;
    for (team, before) in moved.iter().zip(revisions) {
        team.until_working("the promotion").await;
        assert_eq!(team.get("owner").await.as_deref(), Ok("east"));
        assert!(revision(&team.put("owner", "west").await) > before + (1 << 31));
    }
    let path = format!("/apis/annulus.dev/v1alpha1/namespaces/{}/storagebackupschedules/nightly-2", west.namespace);
    until("the new primary archives", WAIT_LIMIT, async || {
        let schedule = west.kubernetes.get(&path).await?;
        ensure(condition(&schedule, "Archiving").0 == "True", || schedule["status"].to_string())
    })
    .await;
    tokio::join!(east.end(), west.end());
}

/// The page, with the test's bucket and with small members.
struct Page<'a> {
    scenario: &'a Scenario,
    shell: Shell,
}

impl<'a> Page<'a> {
    async fn new(scenario: &'a Scenario, spec: &Value) -> Self {
        let (shell, mut objects) = (Shell::new(scenario).await, prepared_example(scenario, "standby.yaml").await);
        merge(&mut objects[0]["spec"], spec);
        let objects = json!({"apiVersion": "v1", "kind": "List", "items": objects});
        std::fs::write(shell.folder().join("standby.yaml"), objects.to_string()).unwrap();
        Self { scenario, shell }
    }

    async fn run(&self, heading: &str) {
        let text = section(PAGE, heading).replace("charts/examples/standby.yaml", "\"$2/standby.yaml\"");
        self.shell.follow(self.scenario, &text.replace("my-backups", BUCKET)).await;
    }
}

fn is_primary(resource: &Value) -> bool {
    text(resource, "/status/role/name") == "Primary"
}

fn revision(response: &str) -> u64 {
    let response: Value = serde_json::from_str(response).unwrap_or_else(|_| panic!("{response}"));
    text(&response, "/header/revision").parse().unwrap()
}

/// Returns the store that the Service `demo` selects.
async fn selected(scenario: &Scenario) -> String {
    text(&scenario.get("services/demo").await.unwrap(), "/spec/selector/app.kubernetes.io~1instance").to_owned()
}

async fn switch(from: &Cluster<'_>, to: &Cluster<'_>, schedule: &str) {
    to.change(&json!({"standby": {"promote": "Planned"}})).await;
    to.until("it waits", WAIT_LIMIT, |it| text(it, "/status/standby/reason") == "AwaitingHandOver").await;
    let began = Instant::now();
    from.change(&json!({"handOver": {"schedule": schedule}})).await;
    until("the Service has switched", WAIT_LIMIT, async || {
        let store = selected(from.scenario).await;
        ensure(store == to.name, || store)
    })
    .await;
    from.scenario.log_elapsed("from spec.handOver to the switched Service", began);
    from.until("it has handed over", WAIT_LIMIT, |it| text(it, "/status/handOver/phase") == "Completed").await;
}

/// Starts a pod that names the store `demo`, and counts under its own lock.
async fn start_counter(scenario: &Scenario, name: &str) {
    let mut counter = pod(name, &["--pause-ms", "100", "--ttl-ms", "60000"], &inject("demo"));
    counter["spec"]["containers"][0]["args"][1] = json!(name);
    scenario.create(&counter).await;
    until_counting(scenario, name).await;
}

/// Waits until the counter rises. Neither the application nor its sidecar may have ended.
async fn until_counting(scenario: &Scenario, name: &str) {
    let (caller, request) =
        (Caller::plain(&scenario.kubernetes, &scenario.namespace, name), format!("GET /v1/kv/{name}"));
    until("the pod runs", WAIT_LIMIT, async || {
        let pod = scenario.get(&format!("pods/{name}")).await?;
        ensure(text(&pod, "/status/phase") == "Running", || pod["status"].to_string())
    })
    .await;
    let count = async || number(&caller.until(200, &request).await.json(), "/n");
    let before = count().await;
    until("the counter rises", WAIT_LIMIT, async || ensure(count().await > before + 5, || format!("{before}"))).await;
    let pod = scenario.get(&format!("pods/{name}")).await.unwrap();
    assert_eq!(number(&pod, "/status/initContainerStatuses/0/restartCount"), 0, "{}", pod["status"]);
}
