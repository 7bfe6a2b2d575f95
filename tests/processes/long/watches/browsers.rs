//! The responses that a browser's `EventSource` needs. `tests/clients/browser` has the tests with a real browser.

use annulus_harness::{Events, Http, Store, problem};
use http::Method;

const ACCEPT: (&str, &str) = ("accept", "text/event-stream");

#[tokio::test]
async fn a_temporary_rejection_is_an_event_with_the_id_of_the_request() {
    let mut store = Store::with_partitions(1, 4).await;
    let id = Events::open(&store.addresses(&[0])[0], "", None).await.next().await.id;
    let empty = store.add_node("node-2", "").await;
    let address = store.addresses(&[empty]).remove(0);
    let mut events = Events::open_with(&address, "", &[ACCEPT, ("last-event-id", &id)]).await;
    let error = events.next().await;
    assert!(error.text("type").ends_with("not-bootstrapped") && error.id == id, "{error:?}");
    assert_eq!(events.try_next().await, None);

    let http = Http::default();
    assert_eq!(problem(&http.get(&address, "/v1/watch").await.unwrap()), "not-bootstrapped");
    assert_eq!(http.send(Method::GET, &address, "/v1/watch?prefx=a", &[ACCEPT], "").await.unwrap().status, 400);
}

#[tokio::test]
async fn only_allowed_origins_may_read_only_watches() {
    let store = Store::with(&[""], &[("ANNULUS_ALLOWED_ORIGINS", "https://app.example")]).await;
    let (http, address) = (Http::default(), store.addresses(&[0]).remove(0));
    for (method, path, origin, status, is_allowed) in [
        (Method::OPTIONS, "/v1/watch", "https://app.example", 204, true),
        (Method::GET, "/v1/watch?prefx=a", "https://app.example", 400, true),
        (Method::OPTIONS, "/v1/watch", "https://app.example.org", 405, false),
        (Method::OPTIONS, "/v1/kv/a", "https://app.example", 405, false),
        (Method::GET, "/v1/kv", "https://app.example", 200, false),
    ] {
        let headers = [("origin", origin), ("access-control-request-method", "GET")];
        let response = http.send(method, &address, path, &headers, "").await.unwrap();
        let allowed = response.header("access-control-allow-origin");
        assert_eq!((response.status, allowed), (status, if is_allowed { origin } else { "" }), "{path} {origin}");
    }
}
