//! The limits of a member's watches, and watches over HTTP/1. `tests/processes/long/watches` tests their events.

use annulus_core::changes::WATCH_LEVEL;

use super::*;
use crate::http::state::limits::WatchLimits;

/// A reset needs no reply of a partition before its response starts.
const WATCH: &str = "GET /v1/watch?current=true";
const OPENING: &[u8] = b"retry: 250\n\n";

fn with_watches<F: Future<Output = ()>>(watches: WatchLimits, test: impl FnOnce(Server) -> F) {
    with_limits(Port::Client, Limits { watches, ..Limits::default() }, |server| {
        server.fake.set_level(WATCH_LEVEL);
        server.fake.silent.set(true);
        test(server)
    });
}

/// Reads the head of a response, and then the first chunk.
async fn read_start(client: &mut Client) {
    let response = client.read_response(true).await;
    assert_eq!((response.status, response.header("connection")), (200, Some("close")));
    assert_eq!(client.chunk().await.as_deref(), Some(OPENING));
}

async fn start(server: &Server) -> Client {
    let mut client = server.connect().await;
    client.send(format!("{WATCH} HTTP/1.1\r\nHost: test\r\n\r\n").as_bytes()).await;
    read_start(&mut client).await;
    client
}

#[test]
fn a_member_limits_its_watches_and_frees_those_of_closed_connections() {
    let limits = [
        (WatchLimits { max_open: 2, ..WatchLimits::default() }, "use another member"),
        (WatchLimits { max_connections: 2, ..WatchLimits::default() }, "use HTTP/2"),
    ];
    for (limits, remedy) in limits {
        with_watches(limits, async |server| {
            let (_first, second) = (start(&server).await, start(&server).await);
            let problem = server.call(WATCH, &[], b"").await.problem(429, "too-many-watches");
            assert!(problem["limit"] == 2 && problem["detail"].as_str().unwrap().contains(remedy), "{problem}");
            drop(second);
            while server.resources.metrics.watches.open.get() > 1 {
                tokio::task::yield_now().await;
            }
            start(&server).await;
        });
    }
}

#[test]
fn a_watch_follows_a_pipelined_response_and_ends_its_body_at_shutdown() {
    with_watches(WatchLimits::default(), async |server| {
        let mut client = server.connect().await;
        let requests =
            ["GET /healthz", WATCH, "GET /healthz"].map(|line| format!("{line} HTTP/1.1\r\nHost: test\r\n\r\n"));
        client.send(requests.concat().as_bytes()).await;
        assert_eq!(client.response().await.body, b"ok\n");
        read_start(&mut client).await;
        server.shutdown.send_replace(true);
        assert!(client.chunk().await.unwrap().starts_with(b"event: error\n"));
        assert_eq!(client.chunk().await, None);
        client.closed().await;
    });
}

#[test]
fn a_watch_over_http_1_0_has_no_chunks() {
    with_watches(WatchLimits::default(), async |server| {
        let mut client = server.connect().await;
        client.send(format!("{WATCH} HTTP/1.0\r\n\r\n").as_bytes()).await;
        assert_eq!(client.read_response(true).await.header("transfer-encoding"), None);
        server.shutdown.send_replace(true);
        while client.read().await {}
        let body = String::from_utf8(client.unread).unwrap();
        assert!(body.starts_with("retry: 250\n\nevent: error\n") && body.ends_with("}\n\n"), "{body}");
    });
}
