//! Commands that run under a lock: their environment, termination and exit codes.

use std::process::Stdio;
use std::sync::Arc;
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process, test_kill_process};
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt, BufReader, Lines};
use tokio::process::{Child, ChildStdout};
use tokio::sync::Notify;
use tokio::time::timeout;

use crate::fake::{Fake, Turn, answer, leaderless_ring};
use crate::{annulus, body, problem, run};

/// Generous enough for slow machines.
const TIMEOUT: Duration = Duration::from_secs(60);

/// The default of `--grace`, by which a lease is longer.
const GRACE_MS: u64 = 5000;

fn valid(token: u64, valid_ms: u64) -> Value {
    let valid_ms = valid_ms + GRACE_MS;
    json!({"token": token, "owner": "me", "mode": "exclusive", "ttl_ms": valid_ms, "valid_ms": valid_ms})
}

fn granted(token: u64, valid_ms: u64) -> Turn {
    Turn::Json(200, valid(token, valid_ms))
}

fn held() -> Turn {
    let holder = json!({"token": 6, "owner": "pod-1", "description": "nightly"});
    problem(423, "lock-held", &json!({"holder": holder, "waiting": 1}))
}

/// `annulus` with a command that writes lines.
struct Started {
    child: Child,
    lines: Lines<BufReader<ChildStdout>>,
}

impl Started {
    fn new(endpoint: &str, arguments: &[&str]) -> Self {
        let mut command = annulus(endpoint, arguments);
        let mut child = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
        let lines = BufReader::new(child.stdout.take().unwrap()).lines();
        Self { child, lines }
    }

    async fn line(&mut self) -> String {
        timeout(TIMEOUT, self.lines.next_line())
            .await
            .expect("timed out waiting for output")
            .unwrap()
            .expect("stdout was closed")
    }

    fn signal(&self, signal: Signal) {
        kill_process(pid(self.child.id().unwrap()), signal).unwrap();
    }

    async fn exit(self) -> (Option<i32>, String) {
        let output = timeout(TIMEOUT, self.child.wait_with_output()).await.expect("the process did not exit").unwrap();
        (output.status.code(), String::from_utf8(output.stderr).unwrap())
    }
}

fn pid(number: u32) -> Pid {
    Pid::from_raw(number.cast_signed()).unwrap()
}

/// Waits until a process has exited. A zombie counts as exited.
async fn is_gone(process: &str) {
    let process = pid(process.parse().unwrap());
    let is_running = || {
        let stat = std::fs::read_to_string(format!("/proc/{}/stat", process.as_raw_pid()));
        test_kill_process(process).is_ok() && stat.is_ok_and(|stat| !stat.contains(") Z "))
    };
    let gone = async {
        while is_running() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    timeout(TIMEOUT, gone).await.expect("the process did not exit");
}

#[tokio::test]
async fn lock_sets_the_environment_releases_and_returns_the_exit_code() {
    let fake = Fake::start([granted(7, 60_000), answer(204)]).await;
    let script = r#"echo "$ANNULUS_LOCK $ANNULUS_TOKEN $ANNULUS_FENCE $ANNULUS_ENDPOINT"; exit 9"#;
    let arguments = ["lock", "a b", "--ttl", "60s", "--description", "d", "--", "sh", "-c", script];
    let (exit, stdout, stderr) = run(&fake.address, &arguments).await;
    assert_eq!((exit, stderr.as_str()), (9, ""));
    assert_eq!(stdout, format!("a b 7 a%20b=7 {}\n", fake.address));
    let request = body(&fake, 0);
    assert_eq!(
        (&request["wait_ms"], &request["ttl_ms"], &request["mode"]),
        (&json!(0), &json!(60_000 + GRACE_MS), &json!("exclusive"))
    );
    assert!(request["owner"].as_str().unwrap().contains(':'), "{request}");
    let last = &fake.seen()[1];
    assert_eq!((last.method.as_str(), last.path.as_str()), ("DELETE", "/v1/locks/a%20b?token=7"));
}

#[tokio::test]
async fn exit_codes_follow_shell_conventions() {
    for (command, code) in [(&["sh", "-c", "kill -TERM $$"][..], 143), (&["/none"], 127), (&["/"], 126), (&["true"], 0)]
    {
        let fake = Fake::start([granted(7, 60_000), answer(204)]).await;
        let (exit, _, stderr) = run(&fake.address, &[&["lock", "l", "--"], command].concat()).await;
        assert_eq!((exit, fake.seen().len()), (code, 2), "{command:?} {stderr}");
    }
}

#[tokio::test]
async fn a_failed_acquire_reports_the_holder() {
    let fake = Fake::start([held(), held(), held()]).await;
    for wait in [&["--no-wait"][..], &["--wait", "1s"]] {
        let (exit, stdout, stderr) = run(&fake.address, &[&["lock", "l"], wait, &["--", "echo", "no"]].concat()).await;
        assert_eq!((exit, stdout.as_str()), (1, ""), "{stderr}");
        assert!(
            stderr.contains("the lock `l` is held by `pod-1` (nightly) with token 6; 1 client is waiting"),
            "{stderr}"
        );
        assert_eq!(stderr.contains("waiting for the lock"), wait.len() == 2, "{stderr}");
    }
    let (exit, _, stderr) = run("127.0.0.1:1", &["lock", "l", "--timeout", "1s", "--", "true"]).await;
    assert!(exit == 4 && stderr.contains("annulus dev"), "{stderr}");
}

/// Regression test: the wait started only after the first request's --timeout, so `--wait 2s` took over 20 s.
#[tokio::test]
async fn a_wait_limits_the_whole_command_and_is_explained_at_once() {
    for turn in [answer(503), Turn::Hang, Turn::Break] {
        let fake = Fake::start(vec![turn.clone(); 10_000]).await;
        fake.set_ring(leaderless_ring(&[&fake.address, "127.0.0.1:1", "127.0.0.1:2"]));
        let began = Instant::now();
        let (exit, stdout, stderr) = run(&fake.address, &["lock", "l", "--wait", "1s", "--", "echo", "no"]).await;
        let took = began.elapsed();
        assert!(matches!(exit, 3 | 4) && stdout.is_empty(), "{turn:?} {exit} {stderr}");
        // The wait, a second for the last response, and as much for a slow machine.
        assert!(took < Duration::from_secs(4), "{turn:?} {took:?}");
        assert!(stderr.starts_with("annulus: waiting for the lock `l`: its partition 0 has no leader"), "{stderr}");
    }
}

#[tokio::test]
async fn a_waiter_runs_its_command_when_granted() {
    let grant = Arc::new(Notify::new());
    let fake = Fake::start([held(), Turn::Late(Arc::clone(&grant), valid(8, 60_000)), answer(204)]).await;
    let mut started = Started::new(&fake.address, &["lock", "l", "--shared", "--", "sh", "-c", "echo $ANNULUS_TOKEN"]);
    while fake.seen().len() < 2 {
        tokio::task::yield_now().await;
    }
    grant.notify_one();
    assert_eq!(started.line().await, "8");
    assert_eq!((started.exit().await.0, &body(&fake, 1)["mode"]), (Some(0), &json!("shared")));
}

#[tokio::test]
async fn a_waiter_reports_the_holder_once_and_leaves_the_queue_on_a_signal() {
    for (signal, code) in [(Signal::INT, 130), (Signal::TERM, 143)] {
        let fake = Fake::start([held(), Turn::Hang, held()]).await;
        let waiting = Started::new(&fake.address, &["lock", "l", "--", "true"]);
        while fake.seen().len() < 2 {
            tokio::task::yield_now().await;
        }
        waiting.signal(signal);
        let (exit, stderr) = waiting.exit().await;
        assert_eq!((exit, stderr.lines().count()), (Some(code), 1), "{stderr}");
        assert!(stderr.contains("waiting for the lock `l`, which is held by `pod-1`"), "{stderr}");
        let key =
            |request: usize| fake.seen()[request].headers.iter().find(|(name, _)| name == "idempotency-key").cloned();
        assert_eq!((key(0), key(1)), (key(1), key(2)));
        assert!(body(&fake, 1)["wait_ms"].as_u64() > Some(0));
        assert_eq!((&body(&fake, 2)["wait_ms"], fake.seen().len()), (&json!(0), 3));
    }
}

#[tokio::test]
async fn a_lock_that_is_granted_while_its_command_leaves_the_queue_is_released() {
    let fake = Fake::start([held(), Turn::Hang, granted(8, 60_000), answer(204)]).await;
    let waiting = Started::new(&fake.address, &["lock", "l", "--", "echo", "no"]);
    while fake.seen().len() < 2 {
        tokio::task::yield_now().await;
    }
    waiting.signal(Signal::INT);
    assert_eq!(waiting.exit().await.0, Some(130));
    let last = &fake.seen()[3];
    assert_eq!((last.method.as_str(), last.path.as_str()), ("DELETE", "/v1/locks/l?token=8"));
}

#[tokio::test]
async fn a_lock_that_the_store_has_ended_kills_the_command_at_once() {
    // The shell must have started before the first renewal, also on a busy machine.
    let fake = Fake::start([granted(7, 6000), problem(409, "lock-not-held", &json!({}))]).await;
    let mut started = Started::new(&fake.address, &["lock", "l", "--ttl", "6s", "--", "sh", "-c", STUBBORN]);
    let child = started.line().await;
    assert_eq!(timeout(TIMEOUT, started.lines.next_line()).await.unwrap().unwrap(), None, "it gets no SIGTERM");
    let (exit, stderr) = started.exit().await;
    assert!(exit == Some(1) && stderr.contains("the lock `l` was lost"), "{stderr}");
    is_gone(&child).await;
}

/// Ignores SIGTERM, and prints the id of a child that has left its process group and lost its parent.
const STUBBORN: &str = r#"trap 'echo term' TERM; (setsid sh -c 'trap "" TERM; echo $$; exec sleep 1000' &)
    while :; do sleep 0.05; done"#;

#[tokio::test]
async fn no_process_outlives_the_lease_after_a_cut_a_kill_or_a_pause() {
    const LEASE: Duration = Duration::from_secs(6);
    let case = async |signal: Option<Signal>| {
        let fake = Fake::start([granted(7, 1000)].into_iter().chain(vec![Turn::Hang; 100])).await;
        let arguments = ["lock", "l", "--ttl", "4s", "--grace", "2s", "--", "sh", "-c", STUBBORN];
        let mut started = Started::new(&fake.address, &arguments);
        let (child, began) = (started.line().await, Instant::now());
        signal.inspect(|signal| started.signal(*signal));
        assert_eq!(started.line().await, "term", "{signal:?}");
        is_gone(&child).await;
        assert!(began.elapsed() < LEASE + Duration::from_secs(1), "{signal:?}: {:?}", began.elapsed());
        if signal == Some(Signal::STOP) {
            started.signal(Signal::CONT);
        }
        assert_eq!(started.exit().await.0, (signal != Some(Signal::KILL)).then_some(1));
    };
    tokio::join!(case(None), case(Some(Signal::KILL)), case(Some(Signal::STOP)));
}

#[tokio::test]
async fn the_processes_end_if_the_supervisor_is_killed_or_the_command_leaves_them() {
    for end in ["kill -KILL $PPID; sleep 1000", "exit 0"] {
        let fake = Fake::start([granted(7, 60_000), answer(204)]).await;
        let script = format!("setsid sleep 1000 & echo $!; {end}");
        let mut started = Started::new(&fake.address, &["lock", "l", "--ttl", "60s", "--", "sh", "-c", &script]);
        let child = started.line().await;
        started.exit().await;
        is_gone(&child).await;
    }
}

#[tokio::test]
async fn writes_inside_the_command_are_fenced_unless_they_opt_out() {
    let stale = || problem(409, "stale-token", &json!({}));
    let fake = Fake::start([granted(7, 60_000), stale(), stale(), stale(), stale(), stale(), answer(204)]).await;
    let writes = ["put k v", "delete k", "touch k --ttl 1s", "txn --delete k", "put k v --no-fence"];
    let script = writes.map(|write| format!("\"$0\" {write}")).join("; ");
    run(&fake.address, &["lock", "l", "--ttl", "60s", "--", "sh", "-c", &script, env!("CARGO_BIN_EXE_annulus")]).await;
    let is_fenced = |at: usize| fake.seen()[at].headers.iter().any(|it| *it == ("annulus-fence".into(), "l=7".into()));
    assert_eq!([1, 2, 3, 4, 5].map(is_fenced), [true, true, true, true, false]);
}

#[tokio::test]
async fn the_command_is_terminated_when_the_lease_expires() {
    let fake = Fake::start([granted(7, 600)].into_iter().chain(vec![Turn::Hang; 100])).await;
    let arguments = ["lock", "l", "--ttl", "600ms", "--timeout", "1s", "--", "sleep", "1000"];
    let (exit, _, stderr) = timeout(TIMEOUT, run(&fake.address, &arguments)).await.unwrap();
    assert!(exit == 1 && stderr.contains("its lease ran out"), "{stderr}");
}

#[tokio::test]
async fn signals_are_forwarded_to_the_command() {
    let fake = Fake::start([granted(7, 60_000), answer(204)]).await;
    let script =
        "trap 'echo int' INT; trap 'echo usr1' USR1; trap 'exit 3' TERM; echo ready; while :; do sleep 0.05; done";
    let mut started = Started::new(&fake.address, &["lock", "l", "--ttl", "60s", "--", "sh", "-c", script]);
    assert_eq!(started.line().await, "ready");
    for (signal, expected) in [(Signal::INT, "int"), (Signal::USR1, "usr1")] {
        started.signal(signal);
        assert_eq!(started.line().await, expected);
    }
    started.signal(Signal::TERM);
    assert_eq!((started.exit().await.0, fake.seen().len()), (Some(3), 2));
}

#[tokio::test]
async fn a_command_ends_with_the_process_that_holds_its_lock() {
    let fake = Fake::start([granted(7, 60_000)]).await;
    let mut started =
        Started::new(&fake.address, &["lock", "l", "--ttl", "60s", "--", "sh", "-c", "echo $$; exec sleep 1000"]);
    let command = started.line().await;
    started.signal(Signal::KILL);
    started.exit().await;
    is_gone(&command).await;
}

#[tokio::test]
async fn elect_rejoins_after_losing_the_lock_and_resigns_on_exit() {
    let lost = problem(409, "lock-not-held", &json!({}));
    let fake = Fake::start([granted(7, 3000), lost, granted(9, 60_000), answer(204)]).await;
    let script = r#"echo "$ANNULUS_TOKEN"; [ "$ANNULUS_TOKEN" = 9 ] && exit 5; exec sleep 1000"#;
    let arguments = ["elect", "l", "--ttl", "3s", "--", "sh", "-c", script];
    let (exit, stdout, stderr) = timeout(TIMEOUT, run(&fake.address, &arguments)).await.unwrap();
    assert_eq!((exit, stdout.as_str()), (5, "7\n9\n"), "{stderr}");
    assert!(
        stderr.contains("elected leader of `l` with token 7") && stderr.contains("Rejoining the election"),
        "{stderr}"
    );
    assert_eq!(fake.seen()[3].path, "/v1/locks/l?token=9");
}

#[tokio::test]
async fn elect_exits_with_the_code_for_a_lost_lock() {
    let fake = Fake::start([granted(7, 3000), problem(409, "lock-not-held", &json!({}))]).await;
    // The command asks `elect`, the parent of its supervisor, to stop. It keeps running until the lock is lost.
    let script = "trap '' TERM; kill $(ps -o ppid= -p $PPID); exec sleep 1000";
    let arguments =
        ["elect", "l", "--ttl", "3s", "--grace", "500ms", "--lost-exit-code", "76", "--", "sh", "-c", script];
    let (exit, _, stderr) = timeout(TIMEOUT, run(&fake.address, &arguments)).await.unwrap();
    assert_eq!(exit, 76, "{stderr}");
}

#[tokio::test]
async fn elect_again_repeats_until_a_signal() {
    let fake = Fake::start([granted(7, 60_000), answer(204), granted(9, 60_000), answer(204)]).await;
    let script = r#"trap 'exit 0' TERM; echo "$ANNULUS_TOKEN"; while [ "$ANNULUS_TOKEN" = 9 ]; do sleep 0.05; done"#;
    let mut started = Started::new(&fake.address, &["elect", "l", "--again", "--ttl", "60s", "--", "sh", "-c", script]);
    assert_eq!((started.line().await, started.line().await), ("7".to_owned(), "9".to_owned()));
    started.signal(Signal::TERM);
    assert_eq!((started.exit().await.0, fake.seen().len()), (Some(0), 4));
}

#[tokio::test]
async fn locks_prints_text_and_json() {
    let place = |token: u64, owner: &str, since: &str| {
        json!({"token": token, "owner": owner, "description": "", "mode": "exclusive", "ttl_ms": 10_000, since: 61_000,
               "left_ms": 9000})
    };
    let mut gone = place(10, "pod-3", "waited_ms");
    gone["disconnected"] = json!(true);
    let lock = json!({"name": "a\n", "holders": [place(7, "pod-1", "held_ms")],
                      "waiting": [place(9, "pod-2", "waited_ms"), gone], "waiting_count": 102});
    let page = || Turn::Json(200, json!({"items": [lock], "cursor": null}));
    let fake = Fake::start([page(), page(), page(), Turn::Json(200, json!({"items": [], "cursor": null}))]).await;
    let at = &fake.address;
    let (exit, stdout, _) = run(at, &["locks", "a/"]).await;
    let lines: Vec<&str> = stdout.lines().collect();
    assert_eq!((exit, lines.len()), (0, 2), "{stdout}");
    assert_eq!(lines[1], "a%0A  exclusive  pod-1       7  61 s       9.0 s  102, longest 61 s");
    let (_, stdout, _) = run(at, &["locks", "--waiters"]).await;
    let lines: Vec<&str> = stdout.lines().collect();
    assert!(lines.len() == 5 && lines[2].contains("waits 1  ") && lines[4].ends_with("100 more wait"), "{stdout}");
    assert!(lines[3].contains("waits 2, disconnected"), "{stdout}");
    let (_, stdout, _) = run(at, &["locks", "-o", "json"]).await;
    assert_eq!(serde_json::from_str::<Value>(&stdout).unwrap(), lock);
    assert_eq!(run(at, &["locks"]).await, (0, String::new(), String::new()));
    assert_eq!(fake.seen()[0].path, "/v1/locks?prefix=a/");
}
