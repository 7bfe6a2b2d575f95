//! The admin port.

use super::*;

fn body() -> Value {
    let members = (1..=3).map(|number| {
        serde_json::json!({
            "id": member(number).to_string(), "name": format!("node-{number}"), "zone": "a", "weight": 100,
            "client_address": format!("10.0.0.{number}:7070"), "peer_address": format!("10.0.0.{number}:7270"),
            "admin_address": format!("10.0.0.{number}:7170"),
        })
    });
    let members: Vec<_> = members.collect();
    serde_json::json!({"cluster": CLUSTER.to_string(), "partitions": 8, "replication_factor": 3, "members": members})
}

async fn bootstrap(server: &Server, body: &str) -> RawResponse {
    server.call("POST /admin/v1/bootstrap", &[], body.as_bytes()).await
}

#[test]
fn status_reports_the_state_of_the_member() {
    admin_port(async |server| {
        let status = server.get("/admin/v1/status").await.json();
        assert_eq!(
            status,
            serde_json::json!({
                "id": "0000000000000001", "name": "node-1", "zone": "a", "weight": 100, "client_address": "10.0.0.1:7070",
                "peer_address": "10.0.0.1:7270", "admin_address": "10.0.0.1:7170", "version": env!("CARGO_PKG_VERSION"),
                "cluster": CLUSTER.to_string(), "epoch": 5, "ready": true, "not_ready": [], "lanes": 2, "replicas": 9,
                "leaders": 3, "moves_in": 2, "evicted": false, "disk_bytes_free": 3_221_225_472_u64,
                "disk_bytes_total": 10_737_418_240_u64, "data_bytes": 1_073_741_824_u64, "uptime_seconds": 60,
                "security": {
                    "policy_version": 0, "clients": "Open", "tls": {"clients": "Optional", "members": "Off"}, "plain_links": 0,
                    "certificate": null, "expires_at": null, "authorities": [], "problem": null,
                },
            })
        );
        *server.fake.map.borrow_mut() = None;
        assert_eq!(server.get("/admin/v1/status").await.json()["cluster"], Value::Null);
        server.get("/v1/kv/a").await.problem(404, "unknown-path");
    });
}

#[test]
fn identify_reads_the_status_of_another_member() {
    admin_port(async |server| {
        let address = server.address.to_string();
        let identify = || crate::admin_calls::identify::fetch(None, &address, Duration::from_secs(10));
        let expected = Identified {
            id: member(1),
            name: "node-1".to_owned(),
            zone: "a".to_owned(),
            cluster: Some(CLUSTER),
            epoch: 5,
            peer_address: Some("10.0.0.1:7270".to_owned()),
        };
        assert_eq!(identify().await, Ok(expected.clone()));
        *server.fake.map.borrow_mut() = None;
        assert_eq!(identify().await, Ok(Identified { cluster: None, epoch: 0, ..expected }));
    });
}

#[test]
fn a_bootstrap_may_be_repeated_but_not_with_other_content() {
    admin_port(async |server| {
        for _ in 0..2 {
            let response = bootstrap(&server, &body().to_string()).await;
            assert_eq!(response.json(), serde_json::json!({"cluster": CLUSTER.to_string(), "epoch": 1}));
        }
        let mut other = body();
        other["cluster"] = "00000000-0000-0000-0000-000000000009".into();
        let problem = bootstrap(&server, &other.to_string()).await.problem(409, "bootstrap-conflict");
        assert_eq!(problem["ours"], CLUSTER.to_string());
        assert_eq!(problem["theirs"], "00000000-0000-0000-0000-000000000009");
    });
}

#[test]
fn a_bootstrap_without_this_member_or_with_impossible_numbers_is_422() {
    admin_port(async |server| {
        let mut without = body();
        without["members"].as_array_mut().unwrap().remove(0);
        without["replication_factor"] = 2.into();
        let problem = bootstrap(&server, &without.to_string()).await.problem(422, "invalid-bootstrap");
        assert_eq!(problem["member"], "0000000000000001");
        for (field, value) in [("partitions", 100), ("partitions", 0), ("replication_factor", 4)] {
            let mut impossible = body();
            impossible[field] = value.into();
            let problem = bootstrap(&server, &impossible.to_string()).await.problem(422, "invalid-bootstrap");
            assert!(problem["detail"].as_str().unwrap().contains(field), "{problem}");
        }
    });
}

#[test]
fn invalid_json_is_400_with_field_and_position() {
    admin_port(async |server| {
        let good = body().to_string();
        for (json, expected) in [
            (good[..40].to_owned(), "the closing `\"` is missing"),
            (format!("{good}x"), "the text must end here"),
            (String::new(), "the text ends where a value is expected"),
            ("[".repeat(10_000), "an object is expected, not a list"),
            (format!("{{\"cluster\":{}", "[".repeat(10_000)), "text is expected, not a list"),
            (
                good.replacen("\"partitions\"", "\"partition\"", 1),
                "unknown field `partition`, expected one of `cluster`",
            ),
            (good.replacen('{', "{\"partitions\":8,", 1), "duplicate field `partitions`"),
            (good.replacen("\"zone\":\"a\"", "\"zone\":\"a\",\"rack\":1", 1), "unknown field `rack`"),
            (
                good.replacen("\"partitions\":8", "\"partitions\":-8", 1),
                "a whole number from 0 to 4294967295 is expected, not `-8`",
            ),
            (good.replacen("0000000000000001", "1", 1), "`1` is not a member id"),
            (good.replacen("07070707", "7", 1), "is not a cluster id"),
        ] {
            let problem = bootstrap(&server, &json).await.problem(400, "invalid-json");
            assert!(problem["detail"].as_str().unwrap().contains(expected), "{problem}\n{expected}");
            assert!(problem["line"].as_u64().is_some() && problem["column"].as_u64().is_some());
        }
        assert!(server.fake.first_map.borrow().is_none());
    });
}

#[test]
fn the_body_of_a_bootstrap_is_bounded_and_its_method_is_post() {
    admin_port(async |server| {
        let mut client = server.connect().await;
        let limit = server.resources.limits.max_admin_body_bytes;
        let head = format!("POST /admin/v1/bootstrap HTTP/1.1\r\nHost: a\r\nContent-Length: {}\r\n\r\n", limit + 1);
        client.send(head.as_bytes()).await;
        assert_eq!(client.response().await.problem(413, "body-too-large")["limit"], limit);
        server.get("/admin/v1/bootstrap").await.problem(405, "method-not-allowed");
    });
}
