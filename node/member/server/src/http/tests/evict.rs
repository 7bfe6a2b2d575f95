//! `/admin/v1/leaders/evict`.

use super::*;

#[test]
fn an_eviction_has_a_duration_and_can_be_cancelled() {
    admin_port(async |server| {
        for (query, expected) in [("", 30_000), ("?for=1ms", 1), ("?for=10m", 600_000)] {
            let response = server.call(&format!("POST /admin/v1/leaders/evict{query}"), &[], b"").await;
            assert_eq!((response.status, &response.json()["leaders_left"]), (200, &3.into()));
            assert!(response.json()["seconds"].as_f64().unwrap() < 5.0);
            assert_eq!(server.fake.evicted.get(), Some(Duration::from_millis(expected)));
            assert_eq!(server.get("/admin/v1/status").await.json()["evicted"], true);
        }
        let ended = server.call("DELETE /admin/v1/leaders/evict", &[], b"").await;
        assert_eq!((ended.status, ended.json()), (200, serde_json::json!({})));
        assert_eq!(server.fake.evicted.get(), None);
    });
}

#[test]
fn an_invalid_eviction_request_changes_nothing() {
    admin_port(async |server| {
        for value in ["0s", "30", "601s", "11m", "-1s", "", "%zz", "18446744073709551615d"] {
            let response = server.call(&format!("POST /admin/v1/leaders/evict?for={value}"), &[], b"").await;
            assert_eq!(response.problem(400, "invalid-parameter")["parameter"], "for", "{value}");
        }
        server.call("POST /admin/v1/leaders/evict?for=1s&for=1s", &[], b"").await.problem(400, "invalid-parameter");
        server.call("POST /admin/v1/leaders/evict?four=1s", &[], b"").await.problem(400, "unknown-parameter");
        server.call("DELETE /admin/v1/leaders/evict?for=1s", &[], b"").await.problem(400, "unknown-parameter");
        assert_eq!(server.fake.evicted.get(), None);
        let response = server.get("/admin/v1/leaders/evict").await;
        response.problem(405, "method-not-allowed");
        assert_eq!(response.header("allow"), Some("POST, DELETE"));
    });
}
