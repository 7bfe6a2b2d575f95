//! `annulus init` creates a store from nodes, and can be repeated.

use std::fs::{self, File};

use annulus_harness::{ChildGuard, Credentials, Http, Shell, Turn, annulus, free_ports, until};
use serde_json::Value;
use tempfile::TempDir;

use crate::WAIT_LIMIT;

const TLS: &str =
    "--clients Authenticated --tls-ca certs/ca.crt --tls-cert certs/member.crt --tls-key certs/member.key";

/// Addresses and folders for up to four nodes, which the test starts.
struct Machines {
    folder: TempDir,
    first_port: u16,
    _turn: Turn,
}

impl Machines {
    async fn new() -> Self {
        let turn = Turn::shared().await;
        Self { folder: TempDir::new().unwrap(), first_port: free_ports(&Vec::from_iter(0..12)), _turn: turn }
    }

    /// Returns the client, admin and peer address of a node.
    fn addresses(&self, node: u16) -> [String; 3] {
        [0, 1, 2].map(|offset| format!("127.0.0.1:{}", self.first_port + 3 * node + offset))
    }

    fn start(&self, node: u16, flags: &str) -> ChildGuard {
        let [client, admin, peer] = self.addresses(node);
        let arguments = format!(
            "node --name node-{node} --data data-{node} --client-listen {client} --admin-listen {admin} --peer-listen {peer} {flags}"
        );
        let log = File::create(self.folder.path().join(format!("log-{node}"))).unwrap();
        ChildGuard(annulus().current_dir(&self.folder).args(arguments.split_whitespace()).stderr(log).spawn().unwrap())
    }

    fn init(&self, nodes: &[u16], flags: &str) -> String {
        let addresses = Vec::from_iter(nodes.iter().map(|node| self.addresses(*node)[1].clone()));
        format!("init {} {flags}", addresses.join(" "))
    }

    fn shell(&self, node: u16) -> Shell<'_> {
        let [endpoint, ..] = self.addresses(node);
        Shell { endpoint, folder: self.folder.path(), credentials: Credentials::default() }
    }
}

fn result(output: std::process::Output) -> Value {
    assert!(output.status.success(), "{output:?}");
    serde_json::from_slice(&output.stdout).unwrap()
}

#[tokio::test]
async fn runs_at_the_same_time_create_one_store_and_later_runs_change_nothing() {
    let machines = Machines::new().await;
    let shell = machines.shell(0);
    let runs =
        [[0, 1, 2], [2, 1, 0], [1, 2, 0]].map(|order| shell.start(&machines.init(&order, "--partitions 8 -o json")));
    let _nodes = [0, 1, 2, 3].map(|node| machines.start(node, ""));
    let results = runs.map(|run| result(run.wait_with_output().unwrap()));
    assert!(results.iter().all(|result| result["cluster"] == results[0]["cluster"]), "{results:?}");
    assert!(results.iter().any(|result| result["created"] == true), "{results:?}");
    assert_eq!((&results[0]["partitions"], &results[0]["replication_factor"]), (&8.into(), &3.into()));
    shell.run("put k v", 0);

    shell.check(&machines.init(&[0, 1, 2], ""), 0, "The store exists already");
    shell.check(&machines.init(&[0, 1, 2], "--partitions 16"), 1, "its number of partitions is 8, not 16");
    shell.check(&machines.init(&[0, 1, 2], "--replicas 1"), 1, "annulus members replicas 1");
    shell.check(&machines.init(&[3, 0, 1], ""), 1, &format!("annulus members add {}", machines.addresses(3)[1]));
    shell.check(&machines.init(&[0, 1, 2], "--tls certs"), 1, "belongs to an open store");
    shell.run(&machines.init(&[3], "--partitions 1"), 0);
    shell.check(&machines.init(&[0, 1, 2, 3], ""), 1, "belongs to cluster");
    assert_eq!(machines.shell(2).run("get k", 0).0, "v");
}

#[tokio::test]
async fn a_node_reports_that_it_waits_until_all_nodes_run() {
    let machines = Machines::new().await;
    let (shell, _node) = (machines.shell(0), machines.start(0, ""));
    until("the log names the command", WAIT_LIMIT, async || {
        fs::read_to_string(machines.folder.path().join("log-0"))
            .ok()?
            .contains("waits for `annulus init`")
            .then_some(())
    })
    .await;
    let missing = &machines.addresses(1)[1];
    shell.check(&machines.init(&[0, 1], "--timeout 1s"), 4, &format!("{missing}: no connection"));
    shell.check("status --timeout 3s", 4, "To create a new store, run `annulus init`");
    shell.check(&format!("init {}", shell.endpoint), 1, "is not the admin port of a node");
    shell.check(&machines.init(&[0, 0], ""), 1, "have the same id");
    shell.check(&machines.init(&[0], "--replicas 3"), 2, "3 replicas need 3 nodes");
}

#[tokio::test]
async fn a_store_with_tls_is_never_open_and_keeps_its_rules() {
    let machines = Machines::new().await;
    let (shell, init) = (machines.shell(1), machines.init(&[0, 1, 2], "--tls certs --partitions 8"));
    shell.check(&format!("{init} --timeout 1ms"), 4, "--clients Authenticated");
    let open = machines.start(0, TLS.trim_start_matches("--clients Authenticated"));
    shell.check(&init, 1, "accepts clients without credentials");
    drop(open);

    let _nodes = [0, 1, 2].map(|node| machines.start(node, TLS));
    shell.check(&init, 0, "user-owner.crt");
    let owner = "--ca certs/ca.crt --cert certs/user-owner.crt --cert-key certs/user-owner.key";
    shell.run(&format!("put k v {owner}"), 0);
    shell.check(&format!("security {owner}"), 0, "tls.members: Required");
    shell.run("get k", 1);
    shell.run("get k --ca certs/ca.crt", 1);
    shell.check(&machines.init(&[0, 1, 2], ""), 1, "requires TLS");
    shell.check(&machines.init(&[0, 1, 2], "--tls other"), 1, "has a certificate already");
    assert!(!machines.folder.path().join("other").exists());

    let (_new, add) = (machines.start(3, TLS), format!("members add {}", machines.addresses(3)[1]));
    shell.check(&machines.init(&[0, 3], "--tls certs"), 1, &add);
    shell.check(&format!("{add} {owner}"), 1, "--cert certs/admin.crt");

    fs::remove_file(machines.folder.path().join("certs/ca.key")).unwrap();
    shell.run("access delete owner --ca certs/ca.crt --cert certs/admin.crt --cert-key certs/admin.key", 0);
    let (output, notices) = shell.run(&init, 0);
    assert!(output.contains("exists already") && !notices.contains("Wrote"), "{output}{notices}");
    shell.run(&format!("get k {owner}"), 1);
}

#[tokio::test]
async fn a_wrong_peer_address_can_be_corrected_as_the_error_advises() {
    let machines = Machines::new().await;
    let (shell, init) = (machines.shell(0), machines.init(&[0, 1, 2], "--partitions 8"));
    shell.write("wrong.yaml", &format!("peer_advertise: {}", machines.addresses(3)[2]));
    let mut nodes = Vec::from([0, 1, 2].map(|node| Some(machines.start(node, ""))));
    let mut ids = Vec::new();
    for node in 0..3 {
        let status = async || Http::default().get(&machines.addresses(node)[1], "/admin/v1/status").await.ok();
        ids.push((until("the node responds", WAIT_LIMIT, status).await.json()["id"].to_string(), node));
    }
    // The node with the lowest id gets the request, and needs no message of the others.
    let (_, last) = ids.into_iter().max().unwrap();
    nodes[usize::from(last)] = None;
    let wrong = machines.start(last, "--config wrong.yaml");
    until("the store exists", WAIT_LIMIT, async || {
        shell.run(&format!("{init} --timeout 1s"), 4).1.contains("the store exists").then_some(())
    })
    .await;
    drop(wrong);

    let (_corrected, add) = (machines.start(last, ""), format!("members add {}", machines.addresses(last)[1]));
    shell.check(&init, 1, &add);
    machines.shell((last + 1) % 3).run(&add, 0);
    shell.run(&init, 0);
}

#[tokio::test]
async fn status_does_not_take_the_member_of_another_store_for_its_own() {
    let machines = Machines::new().await;
    let (shell, [_first, _second, third]) = (machines.shell(0), [0, 1, 2].map(|node| machines.start(node, "")));
    shell.run(&machines.init(&[0, 1, 2], "--partitions 8"), 0);
    drop(third);
    fs::remove_dir_all(machines.folder.path().join("data-2")).unwrap();
    let _other = machines.start(2, "");
    shell.run(&machines.init(&[2], "--partitions 1"), 0);
    // The exit code depends on elections that may still be in progress.
    let shown = String::from_utf8(shell.start("status").wait_with_output().unwrap().stdout).unwrap();
    assert!(shown.contains("Another store responds at the client address of node-2"), "{shown}");
}

#[tokio::test]
async fn a_store_that_grows_from_one_member_survives_the_loss_of_another() {
    let machines = Machines::new().await;
    let (shell, [_first, _second, third]) = (machines.shell(0), [0, 1, 2].map(|node| machines.start(node, "")));
    shell.run(&machines.init(&[0], "--partitions 8"), 0);
    (0..16).for_each(|key| drop(shell.run(&format!("put {key} v"), 0)));
    shell.run(&format!("members add {} {} --wait", machines.addresses(1)[1], machines.addresses(2)[1]), 0);
    drop(third);
    assert_eq!(shell.run("scan --timeout 60s", 0).0.lines().count(), 16);
}
