//! Tests of the command line against a real store: export, import, delete by prefix, run-once jobs and exit codes.

use std::fs;
use std::process::{Child, Output};
use std::time::{Duration, Instant};

use annulus_harness::{Dev, Shell, alone, until};

const WAIT_LIMIT: Duration = Duration::from_secs(30);

#[tokio::test]
async fn export_and_import_preserve_keys_and_ttls() {
    let dev = Dev::ready().await;
    let folder = tempfile::tempdir().expect("a folder");
    let shell = Shell { folder: folder.path(), ..dev.shell() };
    let lines: String =
        (0..2500).map(|number| format!("{{\"key\":\"p/{number:04}\",\"value\":\"{number}\"}}\n")).collect();
    fs::write(folder.path().join("keys"), format!("\u{feff}{lines}")).expect("a file");
    assert!(shell.run("import keys", 0).1.contains("Imported 2500 keys"));
    let utf16: Vec<u8> = format!("\u{feff}{lines}").encode_utf16().flat_map(u16::to_le_bytes).collect();
    fs::write(folder.path().join("wide"), &utf16).expect("a file");
    assert!(shell.run("import wide", 0).1.contains("Imported 2500 keys"));
    fs::write(folder.path().join("wide"), &utf16[2..]).expect("a file");
    let without_mark = shell.run("import wide --from 2", 2).1;
    assert!(without_mark.contains("the text is UTF-16; save it as UTF-8. Nothing was imported."));
    shell.run("touch p/0007 --ttl 1h", 0);
    shell.run("export p/ --file copy", 0);
    let copy = fs::read_to_string(folder.path().join("copy")).expect("an export");
    assert_eq!(copy.lines().count(), 2500);
    assert!(shell.run("export p/ --file copy", 2).1.contains("--resume"));

    // An export that stopped in the middle of a line.
    fs::write(folder.path().join("copy"), &copy[..copy.len() / 2]).expect("a file");
    shell.run("export p/ --file copy --resume", 0);
    let continued = fs::read_to_string(folder.path().join("copy")).expect("an export");
    assert!(continued.lines().zip(copy.lines()).all(|(one, other)| one.split(',').next() == other.split(',').next()));
    assert_eq!(continued.lines().count(), 2500);

    assert!(shell.run("delete --prefix p/", 2).1.contains("--yes"));
    assert!(shell.run("delete --prefix p/ --yes", 0).1.contains("deleted 2500 keys"));
    assert_eq!(shell.run("scan p/", 0).0, "");
    shell.run("import copy", 0);
    let restored = shell.run("scan p/0007 -o json", 0).0;
    let restored: serde_json::Value = serde_json::from_str(&restored).expect("JSON");
    assert!(restored["ttl_ms"].as_u64().is_some_and(|ttl_ms| (1..3_600_000).contains(&ttl_ms)), "{restored}");
    assert!(shell.run("import copy --if-absent", 0).1.contains("skipped 2500 that already existed"));

    let repeated: String = (0..300).map(|number| format!("{{\"key\":\"same\",\"value\":\"{number}\"}}\n")).collect();
    fs::write(folder.path().join("keys"), lines + &repeated).expect("a file");
    shell.run("import keys", 0);
    assert_eq!(shell.run("get same", 0).0, "299", "the last line of a key wins");

    let rejected = ["before", "", "after"].map(|key| format!("{{\"key\":\"{key}\",\"value\":\"1\"}}\n"));
    fs::write(folder.path().join("keys"), rejected.concat()).expect("a file");
    let message = shell.run("import keys", 2).1;
    assert!(message.contains("line 2 was rejected") && message.contains("skip the line with --from 3"), "{message}");
    assert!(shell.run("import keys --from 3", 0).1.contains("Imported 1 key"));
}

#[tokio::test]
async fn ctrl_c_stops_an_import_that_waits_for_input() {
    let _turn = alone().await;
    let dev = Dev::ready().await;
    let folder = tempfile::tempdir().expect("a folder");
    let shell = Shell { folder: folder.path(), ..dev.shell() };
    let mut import = shell.start("import -");
    let mut input = import.stdin.take().expect("a pipe");
    std::io::Write::write_all(&mut input, b"{\"key\":\"a\",\"value\":\"1\"}\n").expect("the command reads");
    let is_imported = async || shell.run("scan a", 0).0.contains('a').then_some(());
    until("the line is imported although no other follows", WAIT_LIMIT, is_imported).await;
    let pid = rustix::process::Pid::from_child(&import);
    rustix::process::kill_process(pid, rustix::process::Signal::INT).expect("the command runs");
    let interrupted = Instant::now();
    let output = import.wait_with_output().expect("the command ends");
    assert!(interrupted.elapsed() < Duration::from_secs(5));
    assert_eq!(output.status.code(), Some(130));
    assert!(String::from_utf8_lossy(&output.stderr).contains("Imported 1 key. Continue with --from 2"));
    drop(input);
}

#[tokio::test]
async fn a_job_runs_once_although_several_machines_start_it() {
    let dev = Dev::ready().await;
    let folder = tempfile::tempdir().expect("a folder");
    let shells: Vec<_> =
        dev.addresses().into_iter().map(|endpoint| Shell { endpoint, folder: folder.path(), ..dev.shell() }).collect();
    shells[0].run("lock night --once 20h -- false", 1);
    let jobs: Vec<Child> = shells.iter().map(|shell| shell.start("lock night --once 20h -- echo done")).collect();
    let outputs = jobs.into_iter().map(|job| job.wait_with_output().expect("the command ends"));
    let outputs: Vec<Output> = outputs.collect();
    assert!(outputs.iter().all(|output| output.status.success()), "{outputs:?}");
    assert_eq!(outputs.iter().filter(|output| output.stdout == b"done\n").count(), 1);
    assert_eq!(
        shells[1].run("lock night --once 1ms -- echo again", 0).0,
        "again\n",
        "the last success is older than --once"
    );
}

#[tokio::test]
async fn exit_codes_distinguish_failures() {
    let dev = Dev::ready().await;
    let folder = tempfile::tempdir().expect("a folder");
    let shell = Shell { folder: folder.path(), ..dev.shell() };
    shell.run("txn --increment a=30 --increment b=-30", 0);
    shell.run("txn --id pay --if-absent a --put c=1", 1);
    assert_eq!(shell.run("txn --status pay", 1).0, "condition-failed\n");
    shell.run("txn --id pay --put d=1", 1);
    shell.run("txn --id other -E 75 --if-absent a --put c=1", 75);
    shell.run("txn --status unknown", 3);
    assert!(shell.run("txn --put a=1 --put b=2 --delete b", 2).1.contains("the key `b` is in two operations"));
    assert!(shell.run("txn --if-exists a --if-value a=1 --get b", 2).1.contains("the key `a` is in two conditions"));
    shell.run("put a 1 --fence job=1 --lost-exit-code 76", 76);
    let here = shell.endpoint.clone();
    shell.run(&format!("--endpoint 127.0.0.1:9 get a --endpoint {here}"), 0);
}

/// Regression test: with a long `--timeout`, the command kept waiting for the store long after its lease had expired.
#[tokio::test]
async fn a_job_stops_waiting_for_the_store_when_its_lease_expires() {
    let _turn = alone().await;
    let dev = Dev::ready().await;
    let folder = tempfile::tempdir().expect("a folder");
    let shell = Shell { folder: folder.path(), ..dev.shell() };
    let job = shell.start("lock job --ttl 5s --once 20h --timeout 2m -- sleep 2");
    until("the lock is held", WAIT_LIMIT, async || shell.run("locks job", 0).0.contains("job").then_some(())).await;
    (0..3).for_each(|index| dev.pause(index));
    let paused = Instant::now();
    let output = job.wait_with_output().expect("the command ends");
    (0..3).for_each(|index| dev.resume(index));
    assert!(output.status.success() && paused.elapsed() < Duration::from_secs(20), "{output:?} {:?}", paused.elapsed());
}
