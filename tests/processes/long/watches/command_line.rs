//! `annulus watch`.

use std::io::{BufRead, BufReader, read_to_string};
use std::os::unix::fs::PermissionsExt;
use std::time::Duration;

use annulus_harness::{ChildGuard, Dev, Http, Shell, until};
use serde_json::Value;

/// Starts a watch, and waits until it receives changes.
fn start(shell: &Shell, arguments: &str) -> ChildGuard {
    let (mut child, mut line) = (ChildGuard(shell.start(&format!("watch -v {arguments}"))), String::new());
    BufReader::new(child.0.stderr.as_mut().unwrap()).read_line(&mut line).unwrap();
    assert!(line.contains("watching"), "{line}");
    child
}

/// Waits until a watch ends with success, and returns its output.
fn finish(watch: &mut ChildGuard) -> String {
    let output = read_to_string(watch.0.stdout.take().unwrap()).unwrap();
    assert!(watch.0.wait().unwrap().success(), "{output}");
    output
}

/// Returns the member that has the only watch.
async fn serving_member(dev: &Dev) -> usize {
    for (index, address) in dev.addresses().iter().enumerate() {
        if Http::default().get(address, "/metrics").await.unwrap().text().contains("\nannulus_watches_open 1\n") {
            return index;
        }
    }
    panic!("no member has the watch");
}

#[tokio::test]
async fn a_command_runs_for_each_event_although_a_member_is_killed() {
    let mut dev = Dev::ready().await;
    let folder = tempfile::tempdir().unwrap();
    let shell = Shell { folder: folder.path(), endpoint: dev.address(0), credentials: dev.credentials() };
    shell.write("reload", "#!/bin/sh\necho \"$ANNULUS_EVENT $ANNULUS_KEY [$(cat)]\" >>reloaded; exit 3\n");
    std::fs::set_permissions(folder.path().join("reload"), PermissionsExt::from_mode(0o755)).unwrap();
    let mut watch = start(&shell, "config/ --values --exec ./reload --until config/$(id)");
    shell.run("put config/$(id)x 0", 0);
    let index = serving_member(&dev).await;
    let killed = dev.kill(index);
    Shell { endpoint: dev.address((index + 1) % 3), ..shell.clone() }.run("put config/$(id)x 1", 0);
    dev.until_restarted(index, killed).await;
    shell.run("put config/$(id)x 2", 0);
    shell.run("delete config/$(id)x", 0);
    let reloaded = || std::fs::read_to_string(folder.path().join("reloaded")).unwrap_or_default();
    until("the delete arrives", Duration::from_secs(30), async || reloaded().contains("delete").then_some(())).await;
    shell.run("put config/$(id) $(id)", 0);
    let output = finish(&mut watch);
    assert!(read_to_string(watch.0.stderr.take().unwrap()).unwrap().contains("it is not repeated"));
    let lines = [
        "put config/$(id)x [0]",
        "put config/$(id)x [1]",
        "put config/$(id)x [2]",
        "delete config/$(id)x []",
        "put config/$(id) [$(id)]",
    ];
    assert_eq!(reloaded().lines().collect::<Vec<_>>(), lines);
    assert!(output.starts_with("put\tconfig/$(id)x\t0\n"), "{output:?}");
}

#[tokio::test]
async fn a_script_continues_after_the_id_of_an_event() {
    let dev = Dev::ready().await;
    let shell = dev.shell();
    shell.run("put a 1", 0);
    assert_eq!(shell.run("watch --current --until a", 0).0, "reset\trequested\nput\ta\nprogress\n");
    assert!(shell.run("watch --current --until a --exec env", 0).0.contains("\nANNULUS_RESET=requested\n"));
    let listing = Http::default().get(&dev.address(0), "/v1/kv").await.unwrap().json();
    let mut id = listing["id"].as_str().unwrap().to_owned();
    shell.run("put a 2", 0);
    shell.run("put a 3", 0);
    for value in ["2", "3"] {
        let output = shell.run(&format!("watch --until a --values -o json --from {id}"), 0).0;
        let event: Value = serde_json::from_str(output.lines().last().unwrap()).unwrap();
        assert!(event["event"] == "put" && event["value"] == value, "{output}");
        id = event["id"].as_str().unwrap().to_owned();
    }
    shell.check("watch --from 12", 2, "--from needs the whole id");
    shell.check("watch --from=", 2, "--from needs the whole id");
}

#[tokio::test]
async fn a_command_receives_lock_holders_and_expired_keys() {
    let dev = Dev::ready().await;
    let shell = dev.shell();
    shell.write("report", "echo \"ran $ANNULUS_EVENT lock=$ANNULUS_LOCK expired=$ANNULUS_EXPIRED $(cat)\"");
    std::fs::set_permissions(shell.folder.join("report"), PermissionsExt::from_mode(0o755)).unwrap();
    let mut watch = start(&shell, "--lock-prefix jobs/ --key a --exec ./report");
    let lines = BufReader::new(watch.0.stdout.take().unwrap()).lines().map(Result::unwrap);
    let mut reports = lines.filter_map(|line| line.strip_prefix("ran ").map(str::to_owned));
    shell.run("lock other -- true", 0);
    shell.run("lock jobs/1 --owner worker -- true", 0);
    for owner in [Value::from("worker"), Value::Null] {
        let report = reports.next().unwrap();
        let event: Value = serde_json::from_str(report.strip_prefix("lock lock=jobs/1 expired= ").unwrap()).unwrap();
        assert_eq!(event["holders"][0]["owner"], owner, "{report}");
    }
    shell.run("put a 1 --ttl 1s", 0);
    assert_eq!(reports.take(2).collect::<Vec<_>>(), ["put lock= expired= 1", "delete lock= expired=true "]);
}

#[tokio::test]
async fn a_watch_reports_an_outage_and_its_end() {
    let dev = Dev::ready().await;
    let shell = dev.shell();
    let mut watch = start(&shell, "--until a");
    let mut messages = BufReader::new(watch.0.stderr.take().unwrap()).lines().map(Result::unwrap);
    (0..3).for_each(|index| dev.pause(index));
    assert!(messages.next().unwrap().contains("the store has sent nothing for 8s"));
    (0..3).for_each(|index| dev.resume(index));
    assert!(messages.next().unwrap().contains("the store responds again"));
    shell.run("put a 1 --idempotency-key once --timeout 30s", 0);
    assert_eq!(finish(&mut watch), "put\ta\n");
}

#[tokio::test]
async fn a_watch_resets_when_its_store_is_replaced() {
    let mut dev = Dev::ready().await;
    let folder = tempfile::tempdir().unwrap();
    let shell = Shell { folder: folder.path(), endpoint: dev.address(0), credentials: dev.credentials() };
    let mut watch = start(&shell, "--until a -o json");
    let mut lines = BufReader::new(watch.0.stdout.take().unwrap()).lines().map(Result::unwrap);
    assert!(lines.next().unwrap().contains("progress"));
    dev.interrupt(Duration::from_secs(30)).await;
    std::fs::remove_dir_all(dev.data()).unwrap();
    dev.start();
    dev.until_ready().await;
    shell.run("put a 1", 0);
    assert!(lines.next().unwrap().contains("other-store"));
    assert!(watch.0.wait().unwrap().success());
}

#[tokio::test]
async fn a_command_that_waits_ends_when_its_output_is_closed() {
    let dev = Dev::ready().await;
    let shell = dev.shell();
    for arguments in ["watch -o json", "watch --current --key a", "ring --watch -o json"] {
        let mut child = ChildGuard(shell.start(arguments));
        // Like `head -1`.
        assert!(BufReader::new(child.0.stdout.take().unwrap()).lines().next().is_some());
        let status = until(arguments, Duration::from_secs(10), async || child.0.try_wait().unwrap()).await;
        assert!(status.success(), "{arguments}: {status}");
    }
}
