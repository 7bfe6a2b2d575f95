//! `annulus watch`.

use std::io::{BufRead, BufReader};
use std::os::unix::fs::PermissionsExt;
use std::process::Child;
use std::time::Duration;

use annulus_tests::processes::{Dev, Http, Shell, until};
use serde_json::Value;

/// Starts a watch, and waits until it receives changes.
fn start(shell: &Shell, arguments: &str) -> Child {
    let (mut child, mut line) = (shell.start(&format!("watch -v {arguments}")), String::new());
    BufReader::new(child.stderr.as_mut().unwrap()).read_line(&mut line).unwrap();
    assert!(line.contains("watching"), "{line}");
    child
}

#[tokio::test]
async fn a_command_runs_for_each_event_although_a_member_is_killed() {
    let mut dev = Dev::ready().await;
    let folder = tempfile::tempdir().unwrap();
    // The watch knows only the member that is killed first.
    let shell = Shell { folder: folder.path(), endpoint: dev.address(0), credentials: dev.credentials() };
    shell.write("reload", "#!/bin/sh\necho \"$ANNULUS_EVENT $ANNULUS_KEY [$(cat)]\" >>reloaded; exit 3\n");
    std::fs::set_permissions(folder.path().join("reload"), PermissionsExt::from_mode(0o755)).unwrap();
    let watch = start(&shell, "config/ --values --exec ./reload --until config/$(id)");
    for index in 0..3 {
        let killed = dev.kill(index);
        Shell { endpoint: dev.address((index + 1) % 3), ..shell.clone() }.run(&format!("put config/$(id)x {index}"), 0);
        dev.until_restarted(index, killed).await;
    }
    shell.run("delete config/$(id)x", 0);
    let reloaded = || std::fs::read_to_string(folder.path().join("reloaded")).unwrap_or_default();
    until("the delete arrives", Duration::from_secs(30), async || reloaded().contains("delete").then_some(())).await;
    shell.run("put config/$(id) $(id)", 0);
    let output = watch.wait_with_output().unwrap();
    assert!(
        output.status.success() && String::from_utf8_lossy(&output.stderr).contains("it is not repeated"),
        "{output:?}"
    );
    let lines = [
        "put config/$(id)x [0]",
        "put config/$(id)x [1]",
        "put config/$(id)x [2]",
        "delete config/$(id)x []",
        "put config/$(id) [$(id)]",
    ];
    assert_eq!(reloaded().lines().collect::<Vec<_>>(), lines);
    assert!(output.stdout.starts_with(b"put\tconfig/$(id)x\t0\n"), "{output:?}");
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
}

#[tokio::test]
async fn a_watch_resets_when_its_store_is_replaced() {
    let mut dev = Dev::ready().await;
    let folder = tempfile::tempdir().unwrap();
    let shell = Shell { folder: folder.path(), endpoint: dev.address(0), credentials: dev.credentials() };
    let mut watch = start(&shell, "--until a -o json");
    let mut lines = BufReader::new(watch.stdout.take().unwrap()).lines().map(Result::unwrap);
    assert!(lines.next().unwrap().contains("progress"));
    dev.interrupt(Duration::from_secs(30)).await;
    std::fs::remove_dir_all(dev.data()).unwrap();
    dev.start();
    dev.until_ready().await;
    shell.run("put a 1", 0);
    assert!(lines.next().unwrap().contains("other-store"));
    assert!(watch.wait().unwrap().success());
}
