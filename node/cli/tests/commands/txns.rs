//! `txn`, `txns`, and the lock and transaction workloads of `bench`.

use std::io::Write;

use serde_json::{Value, json};

use crate::fake::{Fake, Turn, answer};
use crate::{annulus, body, problem, run};

fn done(committed: bool, results: &Value) -> Turn {
    Turn::Json(200, json!({"id": "t", "committed": committed, "results": results}))
}

#[tokio::test]
async fn txn_reads_flags_a_file_or_stdin_and_prints_a_table() {
    let results = json!([{"version": 9}, {"deleted": false}, {"key": "c", "version": 4, "value": "x\n"}]);
    let fake = Fake::start([done(true, &results), done(true, &results), done(true, &json!(null))]).await;
    let at = &fake.address;
    let arguments = ["txn", "--put", "a=1=2", "--delete", "b", "--get", "c", "--if-version", "a=5", "--if-absent", "b"];
    let more = ["--if-held", "l=7", "--if-value", "c=x", "--if-exists", "c", "--id", "t", "--fence", "l=7"];
    let (exit, stdout, stderr) = run(at, &[&arguments[..], &more].concat()).await;
    let table = "operation  key  version  value\nput        a          9\ndelete     b             (was not there)\n\
                 get        c          4  x%0A\n";
    assert_eq!((exit, stdout.as_str(), stderr.as_str()), (0, table, ""));
    let sent = json!({
        "id": "t",
        "if": [{"key": "a", "version": 5}, {"key": "c", "value": "x"}, {"key": "c", "exists": true},
               {"key": "b", "exists": false}, {"lock": "l", "token": 7}],
        "then": [{"put": {"key": "a", "value": "1=2"}}, {"delete": {"key": "b"}}, {"get": {"key": "c"}}],
    });
    assert_eq!(body(&fake, 0), sent);
    assert!(fake.seen()[0].headers.contains(&("annulus-fence".to_owned(), "l=7".to_owned())));

    let mut file = tempfile::NamedTempFile::new().unwrap();
    file.write_all(sent.to_string().as_bytes()).unwrap();
    let path = file.path().to_str().unwrap();
    let (exit, stdout, _) = run(at, &["txn", "-f", path, "-o", "json"]).await;
    assert_eq!(
        (exit, serde_json::from_str::<Value>(&stdout).unwrap()),
        (0, json!({"id": "t", "committed": true, "results": results}))
    );
    assert_eq!(body(&fake, 1), sent);

    let input = std::fs::File::open(file.path()).unwrap();
    let output = annulus(at, &["txn", "-f", "-", "--id", "mine"]).stdin(input).output().await.unwrap();
    let stderr = String::from_utf8(output.stderr).unwrap();
    assert!(output.status.success() && stderr.contains("too large to keep"), "{stderr}");
    assert_eq!(body(&fake, 2)["id"], "mine");
}

#[tokio::test]
async fn a_failed_condition_asks_for_a_new_id_if_the_user_chose_one() {
    let fake = Fake::start([done(false, &json!([]))]).await;
    let (exit, _, stderr) = run(&fake.address, &["txn", "--put", "a=1", "--if-exists", "b", "--id", "t"]).await;
    assert!(exit == 1 && stderr.contains("the id `t`") && stderr.contains("Use a new id"), "{stderr}");
}

#[tokio::test]
async fn the_failed_conditions_are_named() {
    let failed = json!([{"index": 0, "key": "a b"}, {"index": 1, "lock": "job"}]);
    let response = json!({"id": "t", "committed": false, "results": [], "failed_conditions": failed});
    let fake = Fake::start([Turn::Json(200, response.clone())]).await;
    let (exit, stdout, stderr) =
        run(&fake.address, &["txn", "--if-exists", "a b", "--if-held", "job=7", "-o", "json"]).await;
    assert_eq!((exit, serde_json::from_str::<Value>(&stdout).unwrap()), (1, response));
    assert!(
        stderr.contains("a condition failed (key `a") && stderr.contains("lock `job`); nothing was applied"),
        "{stderr}"
    );
}

#[tokio::test]
async fn the_exit_code_reflects_the_transaction_outcome() {
    let gotten = json!([{"key": "b", "version": null, "value": null}]);
    let fake = Fake::start([done(false, &json!([])), done(false, &gotten)]).await;
    let (exit, stdout, stderr) = run(&fake.address, &["txn", "--put", "a=1", "--if-exists", "b"]).await;
    assert_eq!((exit, stdout.as_str()), (1, ""));
    assert!(stderr.contains("a condition failed; nothing was applied"), "{stderr}");
    assert!(!stderr.contains("Use a new id"), "the user gave no id: {stderr}");
    let mut file = tempfile::NamedTempFile::new().unwrap();
    file.write_all(br#"{"if":[{"key":"b","exists":true}],"else":[{"get":{"key":"b"}}]}"#).unwrap();
    let (exit, stdout, stderr) = run(&fake.address, &["txn", "-f", file.path().to_str().unwrap()]).await;
    assert!(exit == 1 && stdout.ends_with("get        b             (not there)\n"), "{stdout}");
    assert!(stderr.contains("`else` was applied"), "{stderr}");

    let conflicts = || std::iter::repeat_n(problem(409, "txn-conflict", &json!({})), 1000).collect();
    for (script, code, words) in [
        (conflicts(), 1, "Try again"),
        (vec![problem(409, "stale-token", &json!({}))], 1, "stale token"),
        (vec![problem(409, "idempotency-conflict", &json!({}))], 1, "conflict"),
        (vec![problem(400, "txn-key-twice", &json!({}))], 2, "it can't be. Nothing was changed."),
        (vec![problem(422, "txn-reads-too-much", &json!({}))], 1, "it can't be"),
        (vec![answer(504), Turn::Hang], 3, "annulus txn --status t"),
        (vec![Turn::Answer(503, vec![("retry-after", "60".into())], "")], 4, "Nothing was changed"),
    ] {
        let fake = Fake::start(script).await;
        let (exit, stdout, stderr) =
            run(&fake.address, &["txn", "--put", "a=1", "--id", "t", "--timeout", "300ms"]).await;
        assert_eq!((exit, stdout.as_str()), (code, ""), "{stderr}");
        assert!(stderr.contains(words), "{stderr}");
    }
    let fake = Fake::start([]).await;
    for (json, words) in [
        ("{", "`}` is missing"),
        (r#"{"then":[{"pot":{}}]}"#, "pot"),
        ("{}", "no operation and no condition"),
        (
            r#"{"then":[{"increment":{"key":"a","by":null}}]}"#,
            ":1:42: `then[0].increment.by`: a whole number is expected, not null",
        ),
    ] {
        let mut file = tempfile::NamedTempFile::new().unwrap();
        file.write_all(json.as_bytes()).unwrap();
        let (exit, _, stderr) = run(&fake.address, &["txn", "-f", file.path().to_str().unwrap()]).await;
        assert!(exit == 2 && stderr.contains(words), "{stderr}");
    }
    assert!(fake.seen().is_empty());
}

/// Regression test: a mistake that only the store detects had the exit code of a failed condition, and no line number.
#[tokio::test]
async fn a_mistake_that_the_store_finds_is_a_usage_error_with_its_line() {
    let json = "{\n  \"if\": [{\"key\": \"a\"}],\n  \"then\": [\n    {\"put\": {\"key\": \"a\", \"value\": \"1\", \"ttl_ms\": 0}},\n    {\"get\": {\"key\": \"a\"}}\n  ]\n}";
    let mut file = tempfile::NamedTempFile::new().unwrap();
    file.write_all(json.as_bytes()).unwrap();
    let path = file.path().to_str().unwrap();
    for (status, kind, more, line) in [
        (400, "invalid-json", json!({"place": "if[0]"}), "2:10"),
        (422, "invalid-ttl", json!({"place": "then[0]"}), "4:5"),
        (400, "txn-key-twice", json!({"places": ["then[0]", "then[1]"]}), "5:5"),
        (413, "body-too-large", json!({"place": "then[0]", "limit": 1}), "4:5"),
        (400, "txn-too-large", json!({}), "1:1"),
    ] {
        let fake = Fake::start([problem(status, kind, &more)]).await;
        let (exit, stdout, stderr) = run(&fake.address, &["txn", "-f", path]).await;
        assert_eq!((exit, stdout.as_str()), (2, ""), "{stderr}");
        assert_eq!(stderr, format!("annulus: {path}:{line}: it can't be. Nothing was changed.\n"));
    }
}

#[tokio::test]
async fn txn_status_shows_outcomes_and_txns_lists_open_ones() {
    let committed = json!({"id": "t", "state": "committed", "committed": true, "results": [{"version": 9}]});
    let item = json!({"id": "t", "attempt": 1, "partition": 3, "anchor": 2, "state": "prepared", "age_ms": 1040, "keys": 2,
                      "participants": [2, 3]});
    let open = || Turn::Json(200, json!({"items": [item], "more": true}));
    let fake = Fake::start([
        Turn::Json(200, committed.clone()),
        Turn::Json(200, committed.clone()),
        Turn::Json(200, json!({"id": "t", "state": "aborted"})),
        Turn::Json(200, json!({"id": "t", "state": "pending"})),
        problem(404, "txn-not-found", &json!({})),
        open(),
        open(),
    ])
    .await;
    let at = &fake.address;
    let (exit, stdout, _) = run(at, &["txn", "--status", "t"]).await;
    assert!(exit == 0 && stdout.starts_with("committed\n") && stdout.ends_with("put              9\n"), "{stdout}");
    let (exit, stdout, _) = run(at, &["txn", "--status", "t", "-o", "json"]).await;
    assert_eq!((exit, serde_json::from_str::<Value>(&stdout).unwrap()), (0, committed));
    for (code, words) in [(1, "aborted"), (3, "not decided"), (3, "does not know")] {
        let (exit, stdout, stderr) = run(at, &["txn", "--status", "t"]).await;
        assert_eq!((exit, stdout.as_str()), (code, ""));
        assert!(stderr.contains(words), "{stderr}");
    }
    let (exit, stdout, stderr) = run(at, &["txns"]).await;
    let row: Vec<&str> = stdout.lines().last().unwrap().split_whitespace().collect();
    assert_eq!((exit, row), (0, vec!["t", "1", "prepared", "1.0", "s", "3", "2", "2", "2,", "3"]));
    assert!(stderr.contains("there are more"), "{stderr}");
    let (_, stdout, _) = run(at, &["txns", "-o", "json", "--limit", "7"]).await;
    assert_eq!(serde_json::from_str::<Value>(&stdout).unwrap(), item);
    assert_eq!(fake.seen().last().unwrap().path, "/v1/txns?limit=7");
}

/// Runs a one-second benchmark with one client against scripted responses.
async fn bench(operation: &str, script: impl IntoIterator<Item = Turn>) -> (Fake, i32, Value) {
    let refusals = std::iter::repeat_n(answer(400), 10_000);
    let fake = Fake::start(script.into_iter().chain(refusals)).await;
    let load = ["bench", "--op", operation, "--clients", "1", "--secs", "1", "--keys", "2", "-o", "json"];
    let (exit, stdout, _) = run(&fake.address, &load).await;
    let report = serde_json::from_str(&stdout).unwrap();
    (fake, exit, report)
}

fn granted(token: u64) -> Turn {
    Turn::Json(200, json!({"token": token, "valid_ms": 60_000}))
}

#[tokio::test]
async fn lock_workloads_release_each_lock_and_detect_misordered_grants() {
    let (fake, exit, report) = bench("lock", [granted(7), answer(204), granted(8), answer(204)]).await;
    let counts = ["acquire", "release"].map(|part| report["operations"][part]["count"].as_u64());
    assert_eq!((exit, counts), (0, [Some(2); 2]));
    assert!(fake.seen()[1].path.starts_with("/v1/locks/bench%2F00000000000"), "{:?}", fake.seen()[1]);
    let script = || [granted(7), answer(204), granted(9), answer(204)];
    let (_, exit, report) = bench("queue", script()).await;
    assert_eq!((exit, &report["operations"]["hand-over"]["count"]), (0, &json!(1)));
    assert_eq!(report["queue"], json!({"grants": 2, "out_of_order": 0, "overlapping": 0}));
    let (_, exit, report) = bench("queue", script().into_iter().chain([granted(8), answer(204)])).await;
    assert_eq!((exit, &report["queue"]["out_of_order"]), (1, &json!(1)));
}

#[tokio::test]
async fn transaction_workloads_count_commits_and_conflicts_separately() {
    for operation in ["txn", "txn-one"] {
        let (fake, exit, report) =
            bench(operation, [done(true, &json!([])), Turn::Break, done(true, &json!([]))]).await;
        assert_eq!((exit, &report["operations"]["txn"]["count"]), (0, &json!(2)));
        assert_eq!(report["errors"]["outcome-unknown"], 1);
        let mut keys = ["0", "1"].map(|at| body(&fake, 0)["then"][at.parse::<usize>().unwrap()]["put"]["key"].clone());
        keys.sort_by_key(ToString::to_string);
        assert_eq!(keys, ["bench/000000000000", "bench/000000000001"]);
    }
    let items = json!([{"key": "a", "version": 5, "value": ""}, {"key": "b", "version": null, "value": null}]);
    let read = || done(true, &items);
    let script = [
        read(),
        done(true, &json!([])),
        read(),
        done(false, &json!([])),
        read(),
        problem(409, "txn-conflict", &json!({})),
    ];
    let (fake, exit, report) = bench("rmw", script).await;
    assert_eq!(
        (exit, &report["operations"]["rmw"]["count"], &report["of_one_client"]["fewest"]),
        (0, &json!(1), &json!(1))
    );
    assert_eq!(report["conflicts"], json!({"condition-failed": 1, "txn-conflict": 1}));
    assert_eq!(body(&fake, 1)["if"].as_array().unwrap().len(), 2);
}
