//! Nothing that a subject learns depends on keys, locks or requests outside its rights.

use std::cell::Cell;

use annulus_access::{Can, Grant};
use annulus_harness::HttpResponse;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use serde_json::{Value, json};

use super::connection::Connection;
use super::secured::{Secured, owning};

/// The prefixes of the two users alternate, and some differ only in the last byte.
const ALICE: [&str; 3] = ["b-", "d", "f-1"];
const BOB: [&str; 5] = ["a", "b.", "c", "f-2", "g"];
/// The documented exceptions, and times.
const SHARED: [&str; 7] = ["version", "current_version", "token", "holder_token", "valid_ms", "held_ms", "left_ms"];

async fn two_teams() -> Secured {
    Secured::with_users(1, &[("alice", ALICE.map(owning).concat()), ("bob", BOB.map(owning).concat())]).await
}

/// A request that names mostly the user's own keys. Both users choose from the same ids.
fn request(random: &mut ChaCha8Rng, own: &[&str]) -> (String, String) {
    let all = [&ALICE[..], &BOB].concat();
    let [key, other] = [0..8, 8..12].map(|numbers| {
        let prefixes = if random.random_ratio(1, 5) { &all } else { own };
        format!("{}{}", prefixes.choose(random).unwrap(), random.random_range(numbers))
    });
    let (prefix, id) = (&key[..random.random_range(0..=2)], random.random_range(0..20));
    let limit = random.random_range(3..12);
    let actions = json!([{"increment": {"key": key}}, {"get": {"key": other}}]);
    let (head, body) = match random.random_range(0..16) {
        0 | 1 => (format!("PUT /v1/kv/{key}"), json!(id)),
        2 | 3 => (format!("PUT /v1/kv/{key}\nidempotency-key: {}", id % 2), json!(1)),
        4 => (format!("GET /v1/kv/{key}"), Value::Null),
        5 => (format!("DELETE /v1/kv/{key}\nif-match: *"), Value::Null),
        6 => (format!("GET /v1/kv?prefix={prefix}&limit={limit}&values=true"), Value::Null),
        7 => (format!("GET /v1/kv?start={key}&limit={limit}"), Value::Null),
        8 => (format!("DELETE /v1/kv?prefix={prefix}&limit=1"), Value::Null),
        9 => ("POST /v1/touch".into(), json!({"keys": [{"key": key, "ttl_ms": null}]})),
        10 => ("POST /v1/txn".into(), json!({"id": id.to_string(), "then": actions})),
        11 => (
            "POST /v1/txn".into(),
            json!({"id": id.to_string(), "if": [{"key": other, "exists": true}], "else": actions}),
        ),
        12 => (format!("GET /v1/txn/{id}"), Value::Null),
        13 => (format!("POST /v1/locks/{key}\nidempotency-key: {id}"), json!({"owner": own[0], "ttl_ms": 600_000})),
        14 => (format!("GET /v1/locks?prefix={prefix}&limit={limit}"), Value::Null),
        _ => (format!("DELETE /v1/kv/{other}\nannulus-fence: {key}=1"), Value::Null),
    };
    (head, if body.is_null() { String::new() } else { body.to_string() })
}

fn mask(value: &mut Value) {
    match value {
        Value::Array(items) => items.iter_mut().for_each(mask),
        Value::Object(fields) => {
            // Like a version, the id of a listing has positions of logs.
            if fields.contains_key("cursor") {
                fields.remove("id");
            }
            for (name, value) in fields {
                // A cursor has a checksum of the store's id.
                if SHARED.contains(&name.as_str()) || name == "cursor" {
                    *value = value.is_null().into()
                } else {
                    mask(value)
                }
            }
        }
        _ => {}
    }
}

fn observed(response: &HttpResponse) -> String {
    let mut body = serde_json::from_slice(&response.body).unwrap_or_else(|_| response.text().into());
    mask(&mut body);
    format!("{} {:?} {body}", response.status, response.headers.keys().collect::<Vec<_>>())
}

/// All responses to Alice in a new store, while Bob sends this many requests before each of hers.
async fn view_of_alice(seed: u64, requests_of_bob: usize) -> Vec<String> {
    let secured = two_teams().await;
    let (mut alice, mut bob) = (secured.user(0, "alice").await, secured.user(0, "bob").await);
    let (mut hers, mut his) = (ChaCha8Rng::seed_from_u64(seed), ChaCha8Rng::seed_from_u64(!seed));
    let mut view = Vec::new();
    for _ in 0..500 {
        for (head, body) in (0..requests_of_bob).map(|_| request(&mut his, &BOB)) {
            bob.send(&head, body).await;
        }
        let (head, body) = request(&mut hers, &ALICE);
        view.push(format!("{head} {body} -> {}", observed(&alice.send(&head, &body).await)));
    }
    view
}

#[tokio::test]
async fn responses_are_the_same_with_and_without_another_team() {
    let seed = std::env::var("ANNULUS_SEED").map_or(1, |seed| seed.parse().unwrap());
    let (alone, shared) = (view_of_alice(seed, 0).await, view_of_alice(seed, 2).await);
    for (alone, shared) in alone.iter().zip(&shared) {
        assert_eq!(alone, shared, "ANNULUS_SEED={seed}");
    }
    for status in [200, 201, 204, 403, 404, 409, 412, 423] {
        assert!(alone.iter().any(|line| line.contains(&format!("-> {status}"))), "no request got {status}");
    }
}

async fn pages(user: &mut Connection, limit: usize) -> Vec<Vec<String>> {
    let (mut pages, mut cursor) = (Vec::new(), String::new());
    loop {
        let page = user.expect(200, &format!("GET /v1/kv?limit={limit}{cursor}"), "").await.json();
        pages.push(
            page["items"].as_array().unwrap().iter().map(|item| item["key"].as_str().unwrap().to_owned()).collect(),
        );
        let Some(next) = page["cursor"].as_str() else { return pages };
        cursor = format!("&cursor={next}");
    }
}

#[tokio::test]
async fn listings_have_full_pages_and_whole_transactions() {
    let secured = two_teams().await;
    let (mut alice, mut bob) = (secured.user(0, "alice").await, secured.user(0, "bob").await);
    let keys = |prefixes: &[&str]| -> Vec<_> {
        prefixes.iter().flat_map(|prefix| ["", "1", "2"].map(|end| format!("{prefix}{end}"))).collect()
    };
    let put_all = |keys: &[String], value: u32| json!({"then": keys.iter().map(|key| json!({"put": {"key": key, "value": value.to_string()}})).collect::<Vec<_>>()});
    let (hers, his) = (keys(&ALICE), keys(&["a", "f-2"]));
    alice.expect(200, "POST /v1/txn", put_all(&hers, 0)).await;
    let own = bob.expect(200, "POST /v1/txn", put_all(&his, 0)).await.json()["id"].take();
    for limit in [1, 2, 3, 4, 9] {
        assert_eq!(pages(&mut alice, limit).await, hers.chunks(limit).collect::<Vec<_>>());
        assert_eq!(pages(&mut bob, limit).await, his.chunks(limit).collect::<Vec<_>>());
    }

    let (mut writer, is_done) = (secured.user(0, "alice").await, Cell::new(false));
    let writing = async {
        for value in (1..).take_while(|_| !is_done.get()) {
            writer.expect(200, "POST /v1/txn?timeout=60s", put_all(&hers, value)).await;
        }
    };
    let reading = async {
        for _ in 0..30 {
            let page = alice.expect(200, "GET /v1/kv?values=true&timeout=60s", "").await.json();
            assert!((0..hers.len()).all(|at| page["items"][at]["value"] == page["items"][0]["value"]), "{page}");
            let open = bob.expect(200, "GET /v1/txns", "").await.json();
            assert!(open["items"].as_array().unwrap().iter().all(|item| item["id"] == own), "{open}");
        }
        is_done.set(true);
    };
    tokio::join!(writing, reading);
}

#[tokio::test]
async fn subjects_that_share_keys_do_not_share_results_or_holders() {
    let holding = vec![Grant::keys("", &[Can::Write]), Grant::locks("", &[Can::Hold])];
    let secured = Secured::with_users(1, &[("alice", owning("")), ("bob", holding)]).await;
    let (mut alice, mut bob) = (secured.user(0, "alice").await, secured.user(0, "bob").await);
    let put = "PUT /v1/kv/a\nidempotency-key: same";
    let first = alice.expect(201, put, "1").await.version();
    assert!(bob.expect(204, put, "1").await.version() > first);
    assert_eq!(alice.expect(201, put, "1").await.version(), first);

    for id in [json!("x".repeat(64)), Value::Null] {
        let done =
            alice.expect(200, "POST /v1/txn", json!({"id": id, "then": [{"increment": {"key": "a"}}]})).await.json();
        let status = format!("GET /v1/txn/{}", done["id"].as_str().unwrap());
        assert_eq!(alice.expect(200, &status, "").await.json()["id"], done["id"]);
        bob.expect(404, &status, "").await;
    }

    let (acquire, lock_request) =
        ("POST /v1/locks/job\nidempotency-key: same", json!({"owner": "pod-of-alice", "ttl_ms": 60_000}));
    alice.expect(200, acquire, &lock_request).await;
    assert_eq!(alice.expect(423, "POST /v1/locks/job", &lock_request).await.json()["holder"]["owner"], "pod-of-alice");
    for response in [
        bob.expect(423, acquire, &lock_request).await,
        bob.expect(409, "DELETE /v1/locks/job?token=1", "").await,
        bob.expect(409, "POST /v1/locks/job/renew", json!({"token": 1, "ttl_ms": 1000})).await,
        bob.expect(200, "POST /v1/renewals", json!({"locks": [{"name": "job", "token": 1, "ttl_ms": 1000}]})).await,
        bob.expect(409, "DELETE /v1/kv/a\nannulus-fence: job=1", "").await,
    ] {
        assert!(
            !["alice", "holder", "waiting"].iter().any(|word| response.text().contains(word)),
            "{}",
            response.text()
        );
    }
}
