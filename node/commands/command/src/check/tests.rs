//! Checks against a scripted store, with a paused clock.

use std::cell::Cell;

use serde_json::Value;

use super::*;
use crate::integrity::tests::{damage, report};

const STALL_TIMEOUT: Duration = Duration::from_secs(60);

/// A store of three members. `script` returns its state from the number of requests, and from the seconds since the first one.
struct Scripted<Script> {
    script: Script,
    requests: Cell<u32>,
    started: Instant,
}

/// The fields that differ from a finished check (`Null` if the store does not respond), and the report of `n3`.
type State = (Value, Report);

impl<Script: Fn(u32, u64) -> State> Scripted<Script> {
    fn state(&self) -> State {
        (self.script)(self.requests.get(), self.started.elapsed().as_secs())
    }
}

impl<Script: Fn(u32, u64) -> State> Store for Scripted<Script> {
    async fn start(&self) -> Result<Check, Failure> {
        self.requests.set(self.requests.get() + 1);
        self.progress().await
    }

    async fn progress(&self) -> Result<Check, Failure> {
        let Value::Object(fields) = self.state().0 else { return Err(Failure::Unavailable("refused".to_owned())) };
        let mut check = json!({"partitions": 8, "pending": 0, "bytes": 1024, "pending_bytes": 0, "unavailable": [],
                               "incomplete": [], "disputed": [], "checked_ms": 1000 + self.requests.get()});
        check.as_object_mut().unwrap().extend(fields);
        Ok(serde_json::from_value(check).unwrap())
    }

    async fn members(&self) -> Findings {
        Findings(vec![report(1, &json!({})), report(2, &json!({})), self.state().1])
    }
}

/// Returns the result, the text, the number of requests, and the duration in seconds.
async fn outcome(script: impl Fn(u32, u64) -> State) -> (String, String, u32, u64) {
    let store = Scripted { script, requests: Cell::new(0), started: Instant::now() };
    let meter = Meter { bar: ProgressBar::hidden(), print: |_| {}, reported: None };
    let outcome = check(&store, STALL_TIMEOUT, meter).await.unwrap();
    let result = outcome.to_json()["result"].as_str().unwrap().to_owned();
    let text = outcome.paragraphs(&Platform::Processes).join("\n");
    (result, text, store.requests.get(), store.started.elapsed().as_secs())
}

fn healthy() -> Report {
    report(3, &json!({}))
}

fn down() -> Report {
    Report { presence: Presence::Silent("no connection".to_owned()), integrity: None, ..healthy() }
}

fn damaged(repaired: bool) -> Report {
    report(3, &json!({"damaged": u32::from(!repaired), "damage": [damage(Some(5), 7, repaired)]}))
}

fn without_n3() -> Value {
    json!({"incomplete": [{"partition": 2, "missing": ["0000000000000003"]}], "checked_ms": 1000})
}

#[tokio::test(start_paused = true)]
async fn damage_that_was_repaired_before_the_check_is_not_reported() {
    let (result, text, requests, _) = outcome(|_, time| (json!({"pending": u32::from(time < 3)}), damaged(true))).await;
    assert_eq!((result.as_str(), requests), ("verified", 1));
    assert_eq!(text, "Verified all replicas of 8 partitions (1.00 KiB). No damage was found.");
}

#[tokio::test(start_paused = true)]
async fn new_damage_is_reported_after_its_repair_whatever_its_time() {
    let script = |requests, time| (json!({}), if requests == 0 { healthy() } else { damaged(time > 9) });
    let (result, text, _, seconds) = outcome(script).await;
    assert_eq!((result.as_str(), seconds), ("repaired", 10));
    assert!(text.contains("n3 had damaged data in partition 5"), "{text}");
}

#[tokio::test(start_paused = true)]
async fn a_repair_that_never_ends_is_not_awaited_forever() {
    let (result, text, _, seconds) = outcome(|_, _| (json!({"pending": 1}), damaged(false))).await;
    assert_eq!((result.as_str(), seconds), ("damaged", 61));
    assert!(text.contains("n3 has damaged data in partition 5") && text.contains("no progress"), "{text}");
}

#[tokio::test(start_paused = true)]
async fn a_large_partition_gets_more_time() {
    let script = |_, time| (json!({"pending": u32::from(time < 300), "pending_bytes": 1 << 30}), healthy());
    assert_eq!(outcome(script).await.0, "verified");
}

#[tokio::test(start_paused = true)]
async fn a_partition_without_a_leader_is_named_with_the_remedy() {
    let (result, text, ..) = outcome(|_, _| (json!({"unavailable": [4], "checked_ms": null}), down())).await;
    assert_eq!(result, "incomplete");
    for expected in ["no leader of partition 4", "`annulus members recover`", "n3 does not report"] {
        assert!(text.contains(expected), "{text}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_member_that_was_down_before_the_check_is_not_awaited() {
    let (result, text, requests, seconds) = outcome(|_, _| (without_n3(), down())).await;
    assert_eq!((result.as_str(), requests, seconds), ("incomplete", 1, 0));
    assert!(text.contains("n3 took no part in the check of partition 2"), "{text}");
}

#[tokio::test(start_paused = true)]
async fn the_check_is_repeated_after_the_restart_of_a_member() {
    let (result, _, requests, _) = outcome(|requests, time| match (requests, time) {
        (1, 0) => (json!({"pending": 8}), healthy()),
        (1, 1..5) => (Value::Null, down()),
        (1, 5..30) => (without_n3(), down()),
        (1, _) => (without_n3(), healthy()),
        _ => (json!({}), healthy()),
    })
    .await;
    assert_eq!((result.as_str(), requests), ("verified", 2));
}

#[tokio::test(start_paused = true)]
async fn a_volume_that_is_set_aside_during_the_check_counts_as_repaired_after_its_member_rejoins() {
    let quarantine = json!({"quarantine": {"folder": "q-1", "reason": "bad WAL", "found_ms": 7, "rejoins": false}});
    let (result, text, ..) = outcome(|requests, time| match (requests, time) {
        (0, _) => (json!({}), healthy()),
        (1, ..10) => (without_n3(), Report { presence: Presence::Empty, ..report(3, &quarantine) }),
        (_, ..20) => (without_n3(), Report { is_joining: true, ..report(3, &quarantine) }),
        (1, _) => (without_n3(), report(3, &quarantine)),
        _ => (json!({}), report(3, &quarantine)),
    })
    .await;
    assert!(result == "repaired" && text.contains("n3 had a damaged volume"), "{result}: {text}");
}

#[tokio::test(start_paused = true)]
async fn a_partition_that_missed_the_request_gets_another_one() {
    let script = |_, time| (if time == 0 { json!({"unavailable": [4]}) } else { json!({}) }, healthy());
    let (result, _, requests, _) = outcome(script).await;
    assert_eq!((result.as_str(), requests), ("verified", 2));
}

#[tokio::test(start_paused = true)]
async fn the_result_of_an_earlier_check_does_not_count() {
    let (result, _, requests, _) = outcome(|_, _| (json!({"checked_ms": 5}), healthy())).await;
    assert_eq!((result.as_str(), requests), ("incomplete", MAX_REQUESTS));
}

#[tokio::test(start_paused = true)]
async fn a_store_that_stops_responding_is_reported() {
    let script = |_, time| (if time == 0 { json!({"pending": 8}) } else { Value::Null }, healthy());
    let (result, text, ..) = outcome(script).await;
    assert!(result == "incomplete" && text.contains("no longer responds: refused"), "{text}");
}

#[tokio::test(start_paused = true)]
async fn a_dispute_ends_the_check() {
    let (result, text, requests, _) = outcome(|_, _| (json!({"disputed": [6], "checked_ms": 5}), healthy())).await;
    assert_eq!((result.as_str(), requests), ("damaged", 1));
    assert!(text.contains("partition 6 differ") && text.contains("#when-no-majority-agrees"), "{text}");
}
