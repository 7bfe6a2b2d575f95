//! Tests the HTTP API of the load generator against a healthy store, without Kubernetes.

use std::time::Duration;

use annulus_harness::{Dataset, Http, LoadConfig, LoadServerConfig, Phase, Progress, Store, Verdict, serve, until};
use tokio::net::TcpListener;

const WAIT_LIMIT: Duration = Duration::from_secs(60);

#[tokio::test]
async fn the_load_server_reports_progress_and_a_verdict() {
    let mut store = Store::of(3).await;
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a machine has free ports");
    let address = listener.local_addr().expect("a listener has an address").to_string();
    let load_config = LoadConfig {
        addresses: store.addresses(&[0]),
        each_member: false,
        watches: true,
        pause: Duration::from_millis(5),
    };
    tokio::spawn(serve(listener, LoadServerConfig { load_config, dataset: Dataset { keys: 700, value_bytes: 100 } }));
    let http = Http::default();
    let progress = async || {
        let response = http.get(&address, "/progress").await.ok()?;
        serde_json::from_slice::<Progress>(&response.body).ok()
    };

    until("the load makes progress", WAIT_LIMIT, async || {
        progress().await.filter(|it| it.acknowledged > 200 && it.reads > 200 && it.watched_calls > 50)
    })
    .await;
    let before = http.get(&address, "/reset").await.expect("a response").json();
    assert_eq!((before["phase"].as_str(), before["filled"].as_u64()), (Some("loading"), Some(700)));

    // The clients started with only the first member's address. They must keep working after it leaves.
    store.add_node("node-4", "").await;
    let epoch = store.put(&[1, 2, 3]).await;
    store.until_settled(epoch).await;
    store.end(0).await;
    let now = progress().await.expect("a response").acknowledged;
    let after =
        until("the load continues", WAIT_LIMIT, async || progress().await.filter(|it| it.acknowledged > now + 100))
            .await;
    assert_eq!((after.phase, after.failed_again), (Phase::Loading, 0), "{after:?}");

    let verdict = until("the verdict is ready", WAIT_LIMIT, async || {
        let response = http.get(&address, "/stop").await.ok().filter(|response| response.status == 200)?;
        serde_json::from_slice::<Verdict>(&response.body).ok()
    })
    .await;
    assert!(verdict.is_clean(), "{verdict:?}");
    assert_eq!(verdict.filled, 700);
    assert!(verdict.acknowledged as u64 > now, "{verdict:?}");
    assert_eq!(progress().await.expect("a response").phase, Phase::Ended);
}
