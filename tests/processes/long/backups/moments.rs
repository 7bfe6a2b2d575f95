//! Moments through the HTTP API, the Rust client and the sidecar.

use std::time::Duration;

use annulus_client::{Client, PutOptions, Scan};
use annulus_harness::{Bank, Http, HttpResponse, Sidecar, problem, until};
use http::Method;

use super::scene::{WAIT_LIMIT, balance, client, content, everything, fill, read, store};

const HOUR: Duration = Duration::from_secs(3600);

#[tokio::test]
async fn a_moment_keeps_its_keys_while_they_change_and_members_restart() {
    let mut dev = store(3, 8).await;
    let client = client(&dev);
    fill(&client, 300, 100).await;
    client.put_with("expires", "soon", &PutOptions { ttl: Some(HOUR), ..PutOptions::default() }).await.unwrap();
    let (before, moment) = (content(&dev).await, client.moment(HOUR).await.unwrap());
    let ttl = moment.get("expires").await.unwrap().unwrap().ttl;
    fill(&client, 400, 10).await;
    client.delete_some("data/001", None).await.unwrap();
    client.touch(["expires"], Some(Duration::from_millis(1))).await.unwrap();
    until("the key expires", WAIT_LIMIT, async || client.get("expires").await.unwrap().is_none().then_some(())).await;
    assert_eq!(read(moment.pages(everything())).await, before);

    dev.kill_everything();
    dev.start();
    dev.until_ready().await;
    assert_eq!(read(moment.pages(everything())).await, before);
    assert_eq!(moment.get("expires").await.unwrap().unwrap().ttl, ttl);
    assert_eq!(moment.get("data/00399").await.unwrap(), None);

    moment.clone().end().await.unwrap();
    assert!(moment.get("expires").await.unwrap_err().to_string().contains("moment"));
    until("the saved values are removed", WAIT_LIMIT, async || {
        let metrics = Http::default().get(&dev.address(0), "/metrics").await.ok()?.text();
        let mut sizes = metrics.lines().filter(|line| line.starts_with("annulus_moments_saved_bytes")).peekable();
        (sizes.peek().is_some() && sizes.all(|line| line.ends_with(" 0"))).then_some(())
    })
    .await;
}

#[tokio::test]
async fn a_listing_skips_thousands_of_newer_keys() {
    let dev = store(1, 1).await;
    let client = client(&dev);
    client.put("z", "old").await.unwrap();
    let moment = client.moment(HOUR).await.unwrap();
    fill(&client, 5000, 1).await;
    for values in [false, true] {
        let page = moment.pages(Scan { values, ..Scan::default() }).next().await.unwrap().unwrap();
        assert_eq!((page.entries.len(), &page.entries[0].key[..], page.cursor), (1, &b"z"[..], None));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn every_moment_has_the_same_total_during_transfers_and_kills() {
    let mut dev = store(3, 16).await;
    let (client, bank) = (client(&dev), Bank::open(dev.addresses()).await);
    for round in 0..30 {
        let killed = (round % 10 == 5).then(|| dev.kill(round / 10));
        bank.until_progress(5).await;
        let moment = client.moment(HOUR).await.unwrap();
        // Pages of one key would show half of a transfer, if they were not one snapshot.
        let accounts = Scan { prefix: "bank/".into(), limit: Some(1), ..everything() };
        assert_eq!(balance(&read(moment.pages(accounts)).await), 12_000, "round {round}");
        moment.end().await.unwrap();
        if let Some(killed) = killed {
            dev.until_restarted(round / 10, killed).await;
        }
    }
    bank.close().await;
}

async fn send(address: &str, method: Method, path: &str, body: &'static str) -> HttpResponse {
    Http::default().send(method, address, path, &[], body).await.unwrap()
}

#[tokio::test]
async fn invalid_requests_and_limits_have_clear_errors() {
    let dev = store(1, 2).await;
    let address = dev.address(0);
    for (method, path, body, expected) in [
        (Method::POST, "/v1/moments", r#"{"keep_ms": 0}"#, "invalid-ttl"),
        (Method::POST, "/v1/moments", r#"{"keep_ms": 86400001}"#, "invalid-ttl"),
        (Method::POST, "/v1/moments", r#"{"keep": 1}"#, "invalid-json"),
        (Method::GET, "/v1/moments/x", "", "invalid-parameter"),
        (Method::GET, "/v1/kv?moment=1", "", "invalid-parameter"),
        (Method::GET, "/v1/kv/a?moment=0000000000000001&consistency=stale", "", "invalid-parameter"),
        (Method::PUT, "/v1/kv/a?moment=0000000000000001", "", "unknown-parameter"),
        (Method::GET, "/v1/kv/a?moment=0000000000000001", "", "moment-ended"),
        (Method::GET, "/v1/kv?moment=0000000000000001", "", "moment-ended"),
    ] {
        assert_eq!(problem(&send(&address, method, path, body).await), expected, "{path} {body}");
    }
    let short = send(&address, Method::POST, "/v1/moments", r#"{"keep_ms": 200}"#).await.json();
    let path = format!("/v1/moments/{}", short["id"].as_str().unwrap());
    until("the moment expires", WAIT_LIMIT, async || {
        (send(&address, Method::GET, &path, "").await.status == 410).then_some(())
    })
    .await;

    for _ in 0..8 {
        assert_eq!(send(&address, Method::POST, "/v1/moments", "").await.status, 200);
    }
    assert_eq!(problem(&send(&address, Method::POST, "/v1/moments", "").await), "too-many-moments");
    let admin = &dev.members()[0].admin_address;
    assert_eq!(send(admin, Method::POST, "/admin/v1/moments", "").await.status, 200, "clients can't prevent backups");
    assert_eq!(send(admin, Method::GET, "/admin/v1/moments", "").await.json()["moments"].as_array().unwrap().len(), 9);
}

#[tokio::test]
async fn a_sidecar_forwards_moments() {
    let dev = store(3, 2).await;
    let sidecar = Sidecar::of(dev.addresses(), "pod-1").await;
    let client = Client::builder([sidecar.address()]).build().unwrap();
    client.put("key", "old").await.unwrap();
    let moment = client.moment(HOUR).await.unwrap();
    client.put("key", "new").await.unwrap();
    assert_eq!(moment.get("key").await.unwrap().unwrap().value, "old");
    let path = format!("/v1/moments/{}", moment.id());
    assert!(send(&sidecar.address(), Method::GET, &path, "").await.json()["saved_bytes"].as_u64() > Some(0));
    moment.end().await.unwrap();
    assert_eq!(send(&sidecar.address(), Method::GET, &path, "").await.status, 410);
}
