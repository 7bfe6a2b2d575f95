//! `annulus check` and `annulus status` against a member that reports damage.

use serde_json::{Value, json};

use crate::fake::{CLUSTER, Fake, Turn, answer};
use crate::{problem, run};

/// Returns the status of `node-1`. `fields` replace those of an integrity without findings.
pub(crate) fn status(fields: &Value) -> Value {
    let mut integrity = json!({"checked_ms": 5000, "damaged": 0, "damage": [], "disputed": []});
    integrity.as_object_mut().unwrap().extend(fields.as_object().unwrap().clone());
    json!({"id": "0000000000000001", "name": "node-1", "cluster": CLUSTER, "ready": true, "integrity": integrity})
}

/// Returns the fields of an integrity with damage in partition 0. It is found in the future, so it is always recent.
pub(crate) fn damage(repaired: bool) -> Value {
    let damage = json!({"partition": 0, "reason": "bad page", "found_ms": 9_000_000_000_000_u64, "repaired": repaired});
    json!({"damaged": u32::from(!repaired), "damage": [damage]})
}

pub(crate) fn check(pending: u32, checked_ms: u64) -> Value {
    json!({"partitions": 1, "pending": pending, "bytes": 9, "pending_bytes": 0, "unavailable": [], "incomplete": [],
           "disputed": [], "checked_ms": checked_ms})
}

#[tokio::test]
async fn each_result_of_a_check_has_its_exit_code() {
    let mut leaderless = check(0, 1);
    leaderless["unavailable"] = json!([0]);
    for (last, found, code, result) in [
        (check(0, 2), json!({}), 0, "verified"),
        (leaderless, json!({}), 4, "incomplete"),
        (check(0, 2), damage(true), 5, "repaired"),
        (check(1, 1), damage(false), 6, "damaged"),
        (check(0, 2), json!({"disputed": [0]}), 6, "damaged"),
    ] {
        let script = [check(0, 1), check(1, 1)].into_iter().chain(vec![last; 20]);
        let fake = Fake::start(script.map(|body| Turn::Json(200, body))).await;
        fake.set_statuses([status(&json!({})), status(&found)]);
        let (exit, stdout, stderr) = run(&fake.address, &["check", "--stall-timeout", "100ms", "-o", "json"]).await;
        let shown: Value = serde_json::from_str(&stdout).expect(&stderr);
        assert_eq!((exit, &shown["result"]), (code, &json!(result)), "{stdout}{stderr}");
        assert_eq!(stdout.contains("node-1"), code > 4, "{stdout}");
        assert!(stderr.starts_with("0 of 1 partitions checked"), "{stderr}");
    }
}

#[tokio::test]
async fn a_check_without_waiting_sends_one_request() {
    for (turn, code, words) in [
        (Turn::Json(200, check(1, 1)), 0, "has started"),
        (answer(404), 1, "Upgrade all members"),
        (problem(409, "update-unfinished", &json!({})), 1, "#update-unfinished"),
    ] {
        let fake = Fake::start([turn]).await;
        let (exit, stdout, stderr) = run(&fake.address, &["check", "--no-wait"]).await;
        assert!(exit == code && stdout.is_empty() && stderr.contains(words), "{exit}: {stdout}{stderr}");
        assert_eq!(Vec::from_iter(fake.seen().into_iter().map(|seen| seen.method)), ["POST"]);
    }
}

#[tokio::test]
async fn status_names_damage_and_fails_until_it_is_repaired() {
    for (found, code, words) in [
        (json!({}), 0, "\nlast complete check: 1970-01-01T00:00:05Z\n"),
        (damage(true), 0, "node-1 had damaged data in partition 0"),
        (damage(false), 6, "node-1 has damaged data in partition 0"),
        (json!({"disputed": [0]}), 6, "partition 0 on node-1 differ"),
    ] {
        let fake = Fake::start(vec![answer(200); 4]).await;
        fake.set_statuses([status(&found)]);
        let (exit, stdout, stderr) = run(&fake.address, &["status"]).await;
        assert!(exit == code && stdout.contains(words), "{exit}: {stdout}{stderr}");
        let (exit, stdout, _) = run(&fake.address, &["status", "-o", "json"]).await;
        let shown: Value = serde_json::from_str(&stdout).unwrap();
        assert_eq!((exit, &shown["integrity"]["checked_ms"]), (code, &json!(5000)));
    }
}
