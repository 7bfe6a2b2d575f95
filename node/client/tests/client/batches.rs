//! Concurrent calls share a request, and keep their own results and retries.

use std::time::Duration;

use annulus_client::batch::{Operation, Outcome};
use annulus_client::{Client, Result, Written};
use serde_json::Value;
use tokio::task::yield_now;

use crate::fake::{CLUSTER, Fake, Turn, answer, ring, versioned};

/// Returns a member that serves batches, and a client with one call that never ends.
async fn busy_client(script: impl IntoIterator<Item = Turn>, is_idempotent: bool) -> (Fake, Client) {
    let fake = Fake::start([Turn::Hang].into_iter().chain(script)).await;
    fake.set_ring(ring(CLUSTER, 1, &[&fake.address], 0).replacen('{', "{\"batches\":true,", 1));
    let builder = Client::builder([&fake.address]).deadline(Duration::from_secs(120));
    let client = builder.idempotent_writes(is_idempotent).build().unwrap();
    let waiting = client.clone();
    tokio::spawn(async move { waiting.get("blocked").await });
    while fake.seen().is_empty() {
        yield_now().await;
    }
    (fake, client)
}

/// Returns the version or the kind of error of two concurrent puts.
async fn two_puts(client: &Client) -> [String; 2] {
    let text =
        |result: Result<Written>| result.map_or_else(|error| error.kind().to_owned(), |it| it.version.to_string());
    <[_; 2]>::from(tokio::join!(biased; client.put("a", "1"), client.put("b", "2"))).map(text)
}

fn lines(text: &'static str) -> Turn {
    Turn::Answer(200, Vec::new(), text)
}

fn paths(fake: &Fake) -> Vec<String> {
    fake.seen().into_iter().skip(1).map(|seen| seen.path).collect()
}

#[tokio::test]
async fn concurrent_calls_share_a_request_and_a_single_call_has_its_own() {
    let results = "{\"index\":1,\"status\":201,\"version\":8}\n{\"index\":0,\"status\":204,\"version\":7}\n";
    let (fake, client) = busy_client([lines(results), versioned(201, 9)], false).await;
    assert_eq!(two_puts(&client).await, ["7", "8"]);
    client.put("c", "3").await.unwrap();
    assert_eq!(paths(&fake), ["/v1/batch", "/v1/kv/c"]);
}

#[tokio::test]
async fn a_write_without_a_line_has_an_unknown_outcome() {
    for (turn, second) in [
        (lines("{\"index\":1,\"status\":201,\"version\":8}\n{\"index\":0,\"sta"), "8"),
        (lines("<html>\n"), "outcome-unknown"),
        (answer(204), "outcome-unknown"),
        (answer(502), "outcome-unknown"),
        (Turn::Break, "outcome-unknown"),
    ] {
        let (fake, client) = busy_client([turn], false).await;
        assert_eq!(two_puts(&client).await, ["outcome-unknown", second]);
        assert_eq!(paths(&fake), ["/v1/batch"]);
    }
}

#[tokio::test]
async fn a_retry_has_the_idempotency_key_of_its_item() {
    let (fake, client) =
        busy_client([lines("{\"index\":1,\"status\":201,\"version\":8}\n"), versioned(201, 7)], true).await;
    assert_eq!(two_puts(&client).await, ["7", "8"]);
    let seen = fake.seen();
    let header = |name: &str| seen[2].headers.iter().find(|(known, _)| known == name).map(|(_, value)| value.as_str());
    let batch: Value = serde_json::from_slice(&seen[1].body).unwrap();
    assert_eq!(batch["items"][0]["put"]["idempotency_key"], header("idempotency-key").unwrap());
    assert!(header("idempotency-age").is_some());
}

#[tokio::test]
async fn an_address_that_rejects_a_batch_gets_single_requests() {
    let (fake, client) = busy_client([answer(404)].into_iter().chain(vec![versioned(201, 7); 4]), false).await;
    assert_eq!([two_puts(&client).await, two_puts(&client).await], [["7"; 2]; 2]);
    assert_eq!(paths(&fake).iter().filter(|path| *path == "/v1/batch").count(), 1);
}

#[tokio::test]
async fn calls_travel_alone_if_a_member_has_no_memory_for_their_batch() {
    let (fake, client) =
        busy_client(vec![[answer(429), versioned(201, 7), versioned(201, 7)]; 2].concat(), false).await;
    assert_eq!([two_puts(&client).await, two_puts(&client).await], [["7"; 2]; 2]);
    assert_eq!(paths(&fake).iter().filter(|path| *path == "/v1/batch").count(), 2);
}

#[tokio::test]
async fn blocked_operations_do_not_hold_back_the_rest_of_a_batch() {
    // The first of the 32 operations has its own request.
    let fake = Fake::start([versioned(201, 6), Turn::Hang, Turn::Hang, versioned(201, 7)]).await;
    fake.set_ring(ring(CLUSTER, 1, &[&fake.address], 0).replacen('{', "{\"batches\":true,", 1));
    let client = Client::builder([&fake.address]).deadline(Duration::from_secs(6)).build().unwrap();
    client.put("finds the ring", "v").await.unwrap();
    let results = client.batch((0..33).map(|number| Operation::put(number.to_string(), "v"))).await;
    assert!(matches!(results[32], Ok(Outcome::Put(_))), "{results:?}");
}

#[tokio::test]
async fn a_store_without_batches_gets_single_requests() {
    let fake = Fake::start(vec![versioned(201, 7); 100]).await;
    let client = Client::builder([&fake.address]).build().unwrap();
    let results = client.batch((0..100).map(|number| Operation::put(number.to_string(), "v"))).await;
    assert_eq!(results.iter().filter(|result| matches!(result, Ok(Outcome::Put(_)))).count(), 100);
    assert!(fake.seen().iter().all(|seen| seen.method == "PUT"));
}
