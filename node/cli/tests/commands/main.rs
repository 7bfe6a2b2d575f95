//! Commands against a fake store: stdout, stderr and exit codes.

mod damage;
#[path = "../../../client/tests/fake/mod.rs"]
mod fake;
mod faults;
mod input;
mod locks;
#[cfg(feature = "kube")]
mod plugin;
mod txns;

use std::io::Write;
use std::process::{Output, Stdio};
use std::sync::Arc;

use fake::{CLUSTER, Fake, Turn, answer, leaderless_ring, member, ring, versioned};
use serde_json::{Value, json};
use tokio::process::Command;
use tokio::sync::Notify;

const ABSENT: &str = r#"{"type":"https://annulus.dev/problems/not-found","status":404}"#;

fn annulus(endpoint: &str, arguments: &[&str]) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_annulus"));
    command.env("ANNULUS_ENDPOINT", endpoint).args(arguments).stdin(Stdio::null()).kill_on_drop(true);
    command
}

async fn run(endpoint: &str, arguments: &[&str]) -> (i32, String, String) {
    let Output { status, stdout, stderr } = annulus(endpoint, arguments).output().await.unwrap();
    let text = |bytes: Vec<u8>| String::from_utf8(bytes).unwrap();
    (status.code().unwrap(), text(stdout), text(stderr))
}

#[tokio::test]
async fn stdout_contains_only_the_raw_value() {
    let fake = Fake::start([
        versioned(201, 7),
        Turn::Answer(200, vec![("etag", "\"7\"".into())], "no line end"),
        Turn::Answer(200, vec![("etag", "\"7\"".into())], "x"),
        Turn::Answer(200, vec![("etag", "\"7\"".into())], "x"),
        answer(204),
    ])
    .await;
    let at = &fake.address;
    assert_eq!(run(at, &["put", "k", "v"]).await, (0, String::new(), String::new()));
    assert_eq!(run(at, &["get", "k"]).await, (0, "no line end".into(), String::new()));
    assert_eq!(run(at, &["get", "k", "-v"]).await, (0, "x".into(), "version 7\n".into()));
    let json = "{\"key\":\"k\",\"value\":\"x\",\"version\":7}\n";
    assert_eq!(run(at, &["get", "k", "-o", "json"]).await, (0, json.into(), String::new()));
    assert_eq!(run(at, &["delete", "k", "-v"]).await, (0, String::new(), "deleted `k`\n".into()));
}

#[tokio::test]
async fn get_leaves_a_leader_that_is_not_ready() {
    let (sick, other) = (Fake::start(vec![answer(503); 100]).await, Fake::start([versioned(200, 7)]).await);
    for fake in [&sick, &other] {
        fake.set_ring(ring(CLUSTER, 1, &[&sick.address, &other.address], 0));
    }
    sick.set_readiness(503);
    assert_eq!(run(&sick.address, &["get", "k", "-v"]).await, (0, String::new(), "version 7\n".into()));
}

#[tokio::test]
async fn a_truncated_long_value_is_read_again() {
    const BYTES: usize = 200_000;
    let cut = Arc::new(Notify::new());
    cut.notify_one();
    let (cut, long) =
        (Turn::Cut { bytes: BYTES, is_declared: true, cut }, Turn::Long { bytes: BYTES, is_declared: true });
    let fake = Fake::start([cut, long]).await;
    let (code, stdout, stderr) = run(&fake.address, &["get", "k"]).await;
    assert_eq!((code, stdout.len()), (0, BYTES), "{stderr}");
}

#[tokio::test]
async fn each_kind_of_error_has_its_exit_code() {
    for (turn, arguments, code, words) in [
        (Turn::Answer(404, vec![], ABSENT), &["get", "k"][..], 1, "not found"),
        (answer(404), &["delete", "k"], 1, "not found"),
        (problem(409, "stale-token", &json!({})), &["put", "k", "v", "--fence", "l=7"], 1, "stale token"),
        (problem(409, "stale-token", &json!({})), &["delete", "k", "--fence", "l=7"], 1, "newer holder"),
        (versioned(412, 9), &["put", "k", "v", "--if-version", "3"], 1, "the key has version 9"),
        (answer(409), &["put", "k", "v", "--idempotency-key", "n"], 1, "conflict"),
        (answer(413), &["put", "k", "v"], 1, "refused"),
        (Turn::Break, &["put", "k", "v"], 3, "outcome unknown"),
        (answer(504), &["delete", "k"], 3, "outcome unknown"),
        (answer(507), &["put", "k", "v"], 4, "disk is full"),
        (Turn::Answer(503, vec![("retry-after", "60".into())], ""), &["put", "k", "v"], 4, "Nothing was changed"),
    ] {
        let fake = Fake::start([turn.clone()]).await;
        let (exit, stdout, stderr) = run(&fake.address, arguments).await;
        assert_eq!((exit, stdout.as_str()), (code, ""), "{turn:?} {stderr}");
        assert!(stderr.contains(words), "{turn:?} {stderr}");
    }
    let (exit, _, stderr) = run("127.0.0.1:1", &["get", "k", "--timeout", "2s"]).await;
    assert_eq!(exit, 4);
    assert!(stderr.contains("127.0.0.1:1") && stderr.contains("annulus dev"), "{stderr}");
}

#[tokio::test]
async fn store_problems_link_to_troubleshooting_and_ordinary_results_do_not() {
    let remove = ["members", "remove", "node-2", "--now"];
    for (turn, arguments, entry) in [
        (Turn::Answer(404, vec![], ABSENT), &["get", "k"][..], None),
        (versioned(412, 9), &["put", "k", "v", "--if-version", "3"], None),
        (Turn::Break, &["put", "k", "v"], Some("outcome-unknown")),
        (answer(507), &["put", "k", "v"], Some("disk-full")),
        (problem(409, "stale-token", &json!({})), &["put", "k", "v", "--fence", "l=7"], Some("stale-token")),
        (problem(404, "txn-not-found", &json!({})), &["txn", "--status", "t"], Some("txn-not-found")),
        (problem(409, "quorum-at-risk", &json!({})), &remove, Some("quorum-at-risk")),
        (Turn::Break, &remove, Some("outcome-unknown")),
    ] {
        let fake = Fake::start([turn]).await;
        let (_, _, stderr) = run(&fake.address, arguments).await;
        let linked = stderr.split_once("\n  See docs/troubleshooting.md#").map(|(_, rest)| rest.trim_end());
        assert_eq!(linked, entry, "{arguments:?} {stderr}");
    }
}

#[tokio::test]
async fn every_command_reports_a_lost_quorum_with_a_remedy() {
    let fake = Fake::start(vec![answer(503); 10_000]).await;
    fake.set_ring(leaderless_ring(&[&fake.address, "127.0.0.1:1", "127.0.0.1:2"]));
    for arguments in [&["get", "k"][..], &["put", "k", "v"], &["delete", "k"], &["scan"], &["locks"]] {
        let (exit, stdout, stderr) = run(&fake.address, &[arguments, &["--timeout", "1s"]].concat()).await;
        assert_eq!((exit, stdout.as_str()), (4, ""), "{arguments:?} {stderr}");
        assert!(stderr.contains("no leader") && stderr.contains("no response from node-2 (127.0.0.1:1)"), "{stderr}");
        assert!(stderr.contains("Nothing was changed. `annulus status` lists the members"), "{stderr}");
    }
}

#[tokio::test]
async fn an_endpoint_that_is_not_a_client_port_is_reported() {
    let unknown = r#"{"type":"https://annulus.dev/problems/unknown-path"}"#;
    for (status, body, words) in [
        (200, "<html>", "does not describe a store"),
        (404, "<h1>Not found</h1>", "another server responds there (HTTP status 404)"),
        (301, "", "another server responds there"),
        (404, unknown, "another port of Annulus"),
        (0, "", "does not respond to HTTP"),
    ] {
        let fake = Fake::start([]).await;
        fake.refuse_ring(if status == 0 { Turn::Break } else { Turn::Answer(status, vec![], body) });
        for arguments in [&["get", "k"][..], &["put", "k", "v"], &["status"], &["lock", "l", "--", "true"]] {
            let (exit, _, stderr) = run(&fake.address, arguments).await;
            let is_named = stderr.contains(&format!("{}: not an Annulus client port", fake.address));
            assert!(exit == 4 && is_named && stderr.contains(words), "{stderr}");
            assert!(stderr.contains("7070 by default") && !stderr.contains("ry again"), "{stderr}");
        }
    }
}

#[tokio::test]
async fn usage_errors_are_reported_before_anything_is_sent() {
    let fake = Fake::start([]).await;
    let folder = tempfile::tempdir().unwrap();
    let huge = folder.path().join("huge");
    std::fs::File::create(&huge).unwrap().set_len(2 << 20).unwrap();
    let huge = huge.to_str().unwrap();
    for (arguments, words) in [
        (&["put", "k", "--file", "/none"][..], "No such file"),
        (&["put", "k", "--file", huge], "2097152 bytes"),
        (&["put", "k"], "VALUE"),
        (&["put", "", "v"], "the key is empty"),
        (&["put", "k", "v", "--ttl", "0s"], "above 0"),
        (&["put", "k", "v", "--fence", "l"], "NAME=TOKEN"),
        (&["lock", "l"], "CMD"),
        (&["lock", "l", "--ttl", "1ms", "--", "true"], "500ms to 24h"),
        (&["gte", "k"], "'get'"),
        (&["get", "k", "--consistency", "starle"], "'stale'"),
    ] {
        let (exit, _, stderr) = run(&fake.address, arguments).await;
        assert_eq!(exit, 2, "{arguments:?} {stderr}");
        assert!(stderr.contains(words), "{arguments:?} {stderr}");
    }
    let (exit, _, stderr) = run("no-port", &["get", "k"]).await;
    assert!(exit == 2 && stderr.contains("host:port"), "{stderr}");
    assert_eq!(fake.ring_requests(), 0);
}

#[tokio::test]
async fn endpoints_of_two_clusters_are_a_usage_error_that_names_both() {
    let (one, two) = (Fake::start([]).await, Fake::start([]).await);
    let other = "ffffffff-0405-0607-0809-0a0b0c0d0e0f";
    two.set_ring(ring(other, 1, &[&two.address], 0));
    let (exit, _, stderr) = run(&format!("{},{}", one.address, two.address), &["put", "k", "v"]).await;
    assert!(exit == 2 && stderr.contains(CLUSTER) && stderr.contains(other), "{stderr}");
}

#[tokio::test]
async fn an_interrupted_write_has_an_unknown_outcome() {
    let fake = Fake::start([Turn::Hang]).await;
    let mut child = annulus(&fake.address, &["put", "k", "v"]).stderr(Stdio::piped()).spawn().unwrap();
    // The signal handlers are installed before the request is sent.
    while fake.seen().is_empty() {
        tokio::task::yield_now().await;
    }
    let pid = rustix::process::Pid::from_raw(child.id().unwrap().cast_signed()).unwrap();
    rustix::process::kill_process(pid, rustix::process::Signal::INT).unwrap();
    assert_eq!(child.wait().await.unwrap().code(), Some(3));
}

#[tokio::test]
async fn a_value_comes_from_stdin_or_a_file_byte_for_byte() {
    let fake = Fake::start([versioned(201, 1), versioned(204, 2)]).await;
    let mut file = tempfile::NamedTempFile::new().unwrap();
    file.write_all(b"\xff\0\n").unwrap();
    let input = std::fs::File::open(file.path()).unwrap();
    let piped = annulus(&fake.address, &["put", "k", "-"]).stdin(input).status().await.unwrap();
    let path = file.path().to_str().unwrap();
    assert!(piped.success() && run(&fake.address, &["put", "k", "--file", path]).await.0 == 0);
    assert!(fake.seen().iter().all(|seen| &seen.body[..] == b"\xff\0\n"));
}

#[tokio::test]
async fn scan_prints_one_key_per_line_up_to_the_limit() {
    let first = r#"{"items":[{"key":"a","version":1,"value":"1\n"},{"key_base64":"/w==","version":2,"value":""}],"cursor":"c"}"#;
    let last = r#"{"items":[{"key":"b","version":3,"value":"2"}],"cursor":null}"#;
    let pages = || [Turn::Answer(200, vec![], first), Turn::Answer(200, vec![], last)];
    let fake = Fake::start(pages().into_iter().chain(pages()).chain(pages())).await;
    let at = &fake.address;
    assert_eq!(run(at, &["scan"]).await, (0, "a\n%FF\nb\n".into(), String::new()));
    assert_eq!(run(at, &["scan", "--values"]).await, (0, "a\t1%0A\n%FF\t\nb\t2\n".into(), String::new()));
    let json = "{\"key\":\"a\",\"version\":1}\n";
    assert_eq!(run(at, &["scan", "-o", "json", "--limit", "1"]).await, (0, json.into(), String::new()));
}

#[tokio::test]
async fn ring_and_status_print_plain_text_without_a_terminal() {
    let fake = Fake::start([answer(200), answer(503)]).await;
    let (exit, stdout, _) = run(&fake.address, &["ring"]).await;
    assert_eq!((exit, stdout.lines().count(), stdout.contains('\x1b')), (0, 2, false), "{stdout}");
    let (exit, stdout, _) = run(&fake.address, &["ring", "-o", "json"]).await;
    let printed: Value = serde_json::from_str(&stdout).unwrap();
    assert_eq!((exit, &printed["cluster"], &printed["assignments"][0]["partition"]), (0, &CLUSTER.into(), &0.into()));
    let (exit, stdout, _) = run(&fake.address, &["status"]).await;
    assert_eq!(exit, 0);
    let line = stdout.lines().nth(2).unwrap();
    assert!(line.contains("yes") && line.contains("NO"), "{stdout}");
}

/// Regression test: right after a change with `--wait`, leader changes made a member appear not ready.
#[tokio::test]
async fn status_retries_a_member_that_is_briefly_not_ready() {
    let fake = Fake::start([answer(200), answer(503), answer(503), answer(200)]).await;
    let (exit, stdout, stderr) = run(&fake.address, &["status"]).await;
    assert!(exit == 0 && !stdout.contains("NO"), "{stdout}{stderr}");
}

/// Regression test: for half a second after members died, they were still listed as leaders and the exit code was 0.
#[tokio::test]
async fn status_does_not_count_an_unresponsive_leader() {
    let fake = Fake::start([answer(200), answer(200)]).await;
    let addresses = [fake.address.as_str(), "127.0.0.1:1", "127.0.0.1:2"];
    fake.set_ring(ring(CLUSTER, 1, &addresses, 1));
    let status = annulus(&fake.address, &["status"]).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    while fake.ring_requests() < 2 {
        tokio::task::yield_now().await;
    }
    fake.set_ring(leaderless_ring(&addresses));
    let output = status.wait_with_output().await.unwrap();
    let stderr = String::from_utf8(output.stderr).unwrap();
    assert_eq!(output.status.code(), Some(4), "{stderr}");
    assert!(stderr.contains("1 partition has no leader"), "{stderr}");
    let stdout = String::from_utf8(output.stdout).unwrap();
    assert_eq!(stdout.lines().filter(|line| line.contains("NO")).count(), 2, "{stdout}");
}

/// Returns a plan with `moves_left` moves, for two members that share one address.
fn plan(address: &str, epoch: u64, moves_left: u64) -> Value {
    let planned = |id: &str, name: &str| {
        let mut member = member(id, name, "active", address);
        let more = json!({"replicas": 2, "leads": 1, "epoch": epoch, "heard_ms": 40});
        member.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
        member
    };
    let gate = json!({"name": "move-slots", "member": null, "message": "others are under way"});
    let moving = json!({"group": 1, "partition": 0, "from": "0000000000000001", "to": "0000000000000002",
                        "step": "waiting", "gate": gate, "bytes": 0, "bytes_sent": 0});
    let moves: Vec<&Value> = (0..moves_left).map(|_| &moving).collect();
    json!({
        "epoch": epoch, "format_level": 1, "replication_factor": 2, "settled": moves_left == 0, "moves_left": moves_left,
        "moves_under_way": 0, "bytes_left": 10, "bytes_per_second": 0, "seconds_left": null, "moves": moves,
        "members": [planned("0000000000000002", "node-2"), planned("0000000000000001", "node-1")],
    })
}

fn problem(status: u16, kind: &str, more: &Value) -> Turn {
    let mut problem = json!({"type": format!("https://annulus.dev/problems/{kind}"), "detail": "it can't be"});
    problem.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
    Turn::Json(status, problem)
}

fn changed(epoch: u64) -> Turn {
    Turn::Json(200, json!({"epoch": epoch, "joined": [], "leaving": ["0000000000000002"], "updated": []}))
}

fn body(fake: &Fake, request: usize) -> Value {
    serde_json::from_slice(&fake.seen()[request].body).unwrap()
}

#[tokio::test]
async fn members_plan_and_history_print_text_and_json() {
    let event = json!({"epoch": 13, "first_epoch": 13, "at": null, "reason": "members", "message": "node-2 joins"});
    let fake = Fake::start([(); 3].map(|()| Turn::Json(200, json!({"events": [event]})))).await;
    let at = &fake.address;
    fake.set_plans([plan(at, 13, 2)]);
    let (exit, stdout, _) = run(at, &["members"]).await;
    let lines: Vec<&str> = stdout.lines().collect();
    assert_eq!((exit, lines.len()), (0, 3), "{stdout}");
    assert!(lines[1].starts_with("node-1") && lines[1].contains("40 ms") && lines[1].contains(at), "{stdout}");
    let (_, stdout, _) = run(at, &["members", "-o", "json"]).await;
    let printed: Value = serde_json::from_str(&stdout).unwrap();
    assert_eq!((&printed["members"][0]["name"], &printed["epoch"]), (&json!("node-1"), &json!(13)));
    let (_, stdout, _) = run(at, &["plan"]).await;
    assert!(stdout.starts_with("2 moves left") && stdout.contains("2 moves wait: others are under way"), "{stdout}");
    let (_, stdout, _) = run(at, &["plan", "-o", "json"]).await;
    assert_eq!(serde_json::from_str::<Value>(&stdout).unwrap(), plan(at, 13, 2));
    let (exit, stdout, _) = run(at, &["history"]).await;
    assert!(exit == 0 && stdout.contains("node-2 joins"), "{stdout}");
}

#[tokio::test]
async fn a_plan_is_watched_until_nothing_is_left() {
    let fake = Fake::start([]).await;
    let at = &fake.address;
    fake.set_plans([plan(at, 13, 2), plan(at, 13, 2), plan(at, 14, 1), plan(at, 15, 0)]);
    let (exit, stdout, _) = run(at, &["plan", "--watch"]).await;
    assert_eq!((exit, stdout.lines().count()), (0, 3), "{stdout}");
    assert!(stdout.lines().last().unwrap().starts_with("settled"), "{stdout}");
}

#[tokio::test]
async fn drain_waits_for_a_settled_plan_that_includes_the_change() {
    let busy = problem(409, "change-in-progress", &json!({}));
    let fake = Fake::start([busy, Turn::Json(200, json!({"epoch": 14}))]).await;
    let at = &fake.address;
    // The first plan is settled, but older than the change.
    fake.set_plans([plan(at, 13, 0), plan(at, 14, 3), plan(at, 17, 0)]);
    let (exit, stdout, stderr) = run(at, &["members", "drain", "node-1", "--wait", "--operator-fence", "7"]).await;
    assert_eq!((exit, stdout.as_str()), (0, ""), "{stderr}");
    assert!(stderr.contains("node-1: draining (epoch 14)") && stderr.contains("(epoch 17)"), "{stderr}");
    let seen = fake.seen().remove(1);
    assert_eq!((seen.method.as_str(), seen.path.as_str()), ("POST", "/admin/v1/members/node-1/drain"));
    assert!(seen.headers.contains(&("annulus-operator-fence".to_owned(), "7".to_owned())), "{seen:?}");
}

#[tokio::test]
async fn replicas_waits_for_the_new_count() {
    let busy = problem(409, "change-in-progress", &json!({}));
    let old = problem(409, "format-level", &json!({"format_level": 1, "needed": 2}));
    let fake = Fake::start([busy, Turn::Json(200, json!({"epoch": 14})), old]).await;
    let at = &fake.address;
    fake.set_plans([plan(at, 13, 0), plan(at, 14, 3), plan(at, 17, 0)]);
    let (exit, stdout, stderr) = run(at, &["members", "replicas", "3", "--wait", "--operator-fence", "7"]).await;
    assert_eq!((exit, stdout.as_str()), (0, ""), "{stderr}");
    let lines: Vec<&str> = stderr.lines().collect();
    assert_eq!((lines.len(), lines[0]), (3, "each key gets 3 replicas (epoch 14)"), "{stderr}");
    assert!(lines[1].starts_with("3 moves left") && lines[2].ends_with("(epoch 17)"), "{stderr}");
    let seen = fake.seen().remove(1);
    assert_eq!((seen.method.as_str(), seen.path.as_str()), ("PUT", "/admin/v1/replication-factor"));
    assert!(seen.headers.contains(&("annulus-operator-fence".to_owned(), "7".to_owned())), "{seen:?}");
    assert_eq!(body(&fake, 1), json!({"replication_factor": 3}));
    let (exit, _, stderr) = run(at, &["members", "replicas", "3"]).await;
    assert!(exit == 1 && stderr.contains("annulus history"), "{stderr}");
    let (exit, _, stderr) = run(at, &["members", "replicas", "8"]).await;
    assert!(exit == 2 && stderr.contains("a number from 1 to 7"), "{stderr}");
    for (count, words) in [("1", "the loss of a disk"), ("2", "can't be written while a member is down")] {
        let fake = Fake::start([Turn::Json(200, json!({"epoch": 14}))]).await;
        let (exit, _, stderr) = run(&fake.address, &["members", "replicas", count]).await;
        assert!(exit == 0 && stderr.contains("Warning: with ") && stderr.contains(words), "{stderr}");
    }
}

#[tokio::test]
async fn remove_sends_the_remaining_members_with_the_current_epoch() {
    let fake = Fake::start([problem(409, "map-changed", &json!({"current": 14})), Turn::Break, changed(15)]).await;
    let at = &fake.address;
    fake.set_plans([plan(at, 13, 0), plan(at, 14, 0)]);
    let (exit, stdout, stderr) = run(at, &["members", "remove", "node-2", "-o", "json"]).await;
    assert_eq!((exit, stderr.as_str()), (0, ""));
    assert_eq!(serde_json::from_str::<Value>(&stdout).unwrap()["leaving"], json!(["0000000000000002"]));
    assert_eq!((&body(&fake, 0)["epoch"], &body(&fake, 2)["epoch"]), (&json!(13), &json!(14)));
    let named = body(&fake, 2)["members"].as_array().unwrap().clone();
    assert_eq!((named.len(), &named[0]["name"]), (1, &json!("node-1")));
}

#[tokio::test]
async fn rejected_and_unknown_membership_changes_are_explained() {
    for (turn, code, words) in [
        (problem(409, "member-holds-replicas", &json!({"partitions": [3, 5]})), 1, "Partitions: 3, 5"),
        (problem(409, "stale-fence", &json!({"given": 1, "highest": 9})), 1, "fence 9"),
        (problem(404, "unknown-member", &json!({})), 1, "`annulus members` lists them"),
        (Turn::Break, 3, "The change may have been made"),
    ] {
        let fake = Fake::start([turn.clone()]).await;
        let (exit, stdout, stderr) = run(&fake.address, &["members", "remove", "node-2", "--now"]).await;
        assert_eq!((exit, stdout.as_str()), (code, ""), "{turn:?} {stderr}");
        assert!(stderr.contains(words), "{turn:?} {stderr}");
    }
    let fake = Fake::start([]).await;
    fake.set_plans([plan(&fake.address, 13, 0)]);
    let (exit, _, stderr) = run(&fake.address, &["members", "remove", "node-7"]).await;
    assert!(exit == 1 && stderr.contains("`node-7`; the members are node-1, node-2"), "{stderr}");
}

#[tokio::test]
async fn add_identifies_the_node_and_rejects_one_from_another_cluster() {
    let status = |cluster: Option<&str>| {
        Turn::Json(
            200,
            json!({"id": "0000000000000003", "name": "node-3", "zone": "", "cluster": cluster, "weight": 100,
                               "client_address": "n:1", "peer_address": "n:2", "admin_address": "n:3"}),
        )
    };
    let other = "ffffffff-0405-0607-0809-0a0b0c0d0e0f";
    let joined = json!({"epoch": 14, "joined": ["0000000000000003"], "leaving": [], "updated": []});
    let (store, node) =
        (Fake::start([Turn::Json(200, joined)]).await, Fake::start([status(Some(other)), status(None)]).await);
    store.set_plans([plan(&store.address, 13, 0)]);
    let add = ["members", "add", &node.address, "--weight", "200"];
    let (exit, _, stderr) = run(&store.address, &add).await;
    assert!(exit == 1 && stderr.contains(other) && stderr.contains(CLUSTER), "{stderr}");
    assert!(store.seen().is_empty());
    let (exit, _, stderr) = run(&store.address, &add).await;
    assert!(exit == 0 && stderr.contains("(epoch 14)"), "{stderr}");
    let named = body(&store, 0)["members"].as_array().unwrap().clone();
    assert_eq!((named.len(), &named[2]["name"], &named[2]["weight"]), (3, &json!("node-3"), &json!(200)));
    let (exit, _, stderr) = run(&store.address, &["members", "add", "127.0.0.1:1"]).await;
    assert!(exit == 4 && stderr.contains("127.0.0.1:1") && stderr.contains("admin port"), "{stderr}");
}

#[tokio::test]
async fn bench_counts_errors_and_continues() {
    let script = [versioned(201, 1), answer(503), answer(429), Turn::Break, versioned(201, 2)];
    let refusals = std::iter::repeat_n(answer(400), 100_000);
    let fake = Fake::start(script.into_iter().chain(refusals)).await;
    let (exit, stdout, stderr) =
        run(&fake.address, &["bench", "--clients", "1", "--secs", "1", "--keys", "1", "-o", "json"]).await;
    assert_eq!(exit, 0, "{stderr}");
    let printed: Value = serde_json::from_str(&stdout).unwrap();
    assert_eq!(printed["operations"]["put"]["count"], 2);
    let errors = &printed["errors"];
    assert_eq!(
        (&errors["unavailable"], &errors["overloaded"], &errors["outcome-unknown"]),
        (&1.into(), &1.into(), &1.into())
    );
    assert!(errors["refused"].as_u64().unwrap() > 0);
    assert!(fake.seen().iter().all(|seen| seen.path == "/v1/kv/bench/000000000000"));
}
