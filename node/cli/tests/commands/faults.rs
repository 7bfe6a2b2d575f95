//! `annulus status` against members that report faults.

use serde_json::{Value, json};

use crate::fake::{CLUSTER, Fake, answer, ring};
use crate::run;

fn fault(member: u32, cause: &str) -> Value {
    let name = format!("node-{member}");
    json!({"member": format!("{member:016x}"), "name": name, "cause": cause, "message": format!("about {name}")})
}

fn with(mut fault: Value, field: &str, value: impl Into<Value>) -> Value {
    fault[field] = value.into();
    fault
}

/// Starts three members, each with its own list of faults.
async fn start(reports: [Value; 3]) -> Vec<Fake> {
    let mut fakes = Vec::new();
    for _ in 0..3 {
        fakes.push(Fake::start(vec![answer(200); 20]).await);
    }
    let addresses = Vec::from_iter(fakes.iter().map(|fake| fake.address.as_str()));
    for (fake, faults) in fakes.iter().zip(reports) {
        let ring = serde_json::from_str(&ring(CLUSTER, 1, &addresses, 0)).unwrap();
        fake.set_ring(with(ring, "faults", faults).to_string());
    }
    fakes
}

#[tokio::test]
async fn status_names_each_fault_once_whichever_member_knows_it() {
    let link = |from, to: u32| with(fault(from, "link_down"), "other_member", format!("{to:016x}"));
    let (slow, ended) = (fault(3, "slow_disk"), |fault| with(fault, "probation_ms", 5000));
    let reports =
        [json!([]), json!([ended(slow.clone()), link(2, 3)]), json!([ended(fault(1, "pauses")), link(3, 2), slow])];
    let fakes = start(reports).await;
    let (exit, stdout, stderr) = run(&fakes[0].address, &["status"]).await;
    let shown = Vec::from_iter(stdout.lines().filter(|line| line.contains("about node")));
    let lines = [
        "warning (link-down): about node-2.",
        "warning (slow-member): about node-3.",
        "info (probation): about node-1.",
    ];
    assert!(exit == 0 && shown == lines, "{exit}: {stdout}{stderr}");
    let (_, stdout, _) = run(&fakes[0].address, &["status", "-o", "json"]).await;
    let shown: Value = serde_json::from_str(&stdout).unwrap();
    assert_eq!(shown["faults"], json!([link(2, 3), slow, ended(fault(1, "pauses"))]));
}

#[tokio::test]
async fn status_fails_only_if_a_majority_needs_a_hung_disk() {
    let hung = |member| fault(member, "hung_disk");
    for (second, is_third_down, code) in [
        (fault(3, "slow_disk"), false, 0),
        (with(hung(3), "probation_ms", 5000), false, 0),
        (hung(3), false, 4),
        (hung(2), true, 4),
    ] {
        let mut fakes = start([json!([hung(2)]), json!([second]), json!([])]).await;
        fakes.truncate(3 - usize::from(is_third_down));
        let (exit, stdout, stderr) = run(&fakes[0].address, &["status"]).await;
        assert!(exit == code && stdout.contains("(hung-disk): about node-2"), "{exit}: {stdout}{stderr}");
        assert_eq!(stderr.contains("Hung disks: node-2"), code == 4, "{stderr}");
    }
}

#[tokio::test]
async fn status_through_a_hung_disk_shows_the_ring_of_another_member() {
    let fakes = start([json!([fault(1, "hung_disk")]), json!([]), json!([])]).await;
    fakes[1].set_ring(ring(CLUSTER, 7, &Vec::from_iter(fakes.iter().map(|fake| fake.address.as_str())), 1));
    let (exit, stdout, stderr) = run(&fakes[0].address, &["status"]).await;
    assert!(
        exit == 0 && stdout.contains("epoch 7") && stdout.contains("Keep all other members running"),
        "{exit}: {stdout}{stderr}"
    );
}
