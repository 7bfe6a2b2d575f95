//! Probes, metrics, the ring, the API description, and unknown paths.

use super::*;

#[test]
fn both_ports_serve_health_and_readiness() {
    for port in [Port::Client, Port::Admin] {
        with_limits(port, Limits::default(), async |server| {
            assert_eq!(server.get("/healthz").await.body, b"ok\n");
            assert_eq!(server.get("/readyz").await.status, 200);
            *server.fake.not_ready.borrow_mut() = vec!["not bootstrapped".to_owned(), "p3 is behind".to_owned()];
            let response = server.get("/readyz").await;
            let problem = response.problem(503, "not-ready");
            assert_eq!(problem["reasons"], serde_json::json!(["not bootstrapped", "p3 is behind"]));
            assert_eq!(problem["detail"], "not bootstrapped; p3 is behind");
            assert_eq!(server.get("/healthz").await.status, 200);
        });
    }
}

#[test]
fn metrics_are_openmetrics_and_count_the_requests() {
    client_port(async |server| {
        server.get("/v1/kv/a").await;
        let response = server.get("/metrics").await;
        let content_type = "application/openmetrics-text; version=1.0.0; charset=utf-8";
        assert_eq!((response.status, response.header("content-type")), (200, Some(content_type)));
        let text = String::from_utf8(response.body).unwrap();
        assert!(text.contains(r#"annulus_http_requests_total{route="key",method="GET",status="4xx"} 1"#), "{text}");
        assert!(text.contains("annulus_http_client_connections"), "{text}");
    });
}

#[test]
fn the_ring_shows_members_assignments_and_leaders() {
    client_port(async |server| {
        let response = server.get("/v1/ring").await;
        assert_eq!(response.header("annulus-epoch"), Some("5"));
        let ring = response.json();
        assert_eq!(ring["cluster"], CLUSTER.to_string());
        assert_eq!(
            (&ring["epoch"], &ring["partitions"], &ring["replication_factor"]),
            (&5.into(), &8.into(), &3.into())
        );
        assert_eq!(
            ring["members"][1],
            serde_json::json!({
                "id": "0000000000000002", "name": "node-2", "zone": "a", "state": "active",
                "client_address": "10.0.0.2:7070", "weight": 100, "peer_address": "10.0.0.2:7270",
                "admin_address": "10.0.0.2:7170",
            })
        );
        let replicas = ["0000000000000001", "0000000000000002", "0000000000000003"];
        assert_eq!(ring["assignments"].as_array().unwrap().len(), 8);
        assert_eq!(
            ring["assignments"][0],
            serde_json::json!({"partition": 0, "replicas": replicas, "leader": null, "leaderless": true})
        );
        assert_eq!(ring["assignments"][1]["leader"], "0000000000000001");
        assert_eq!(ring["moves"], serde_json::json!([]));
    });
}

#[test]
fn the_ring_shows_moves_and_member_states() {
    client_port(async |server| {
        let mut moving = map();
        let states = [MemberState::Joining, MemberState::Leaving, MemberState::Draining];
        moving.members.iter_mut().zip(states).for_each(|(member, state)| member.state = state);
        let swap = Move { add: Some(member(1)), remove: Some(member(2)), cancelled: false, epoch: 5 };
        moving.moves.insert(GroupId(7), swap);
        moving.moves.insert(GroupId::MAP, Move { add: None, cancelled: true, ..swap });
        *server.fake.map.borrow_mut() = Some(Arc::new(moving));
        let ring = server.get("/v1/ring").await.json();
        let states: Vec<_> = ring["members"].as_array().unwrap().iter().map(|member| &member["state"]).collect();
        assert_eq!(states, ["joining", "leaving", "draining"]);
        let (one, two) = ("0000000000000001", "0000000000000002");
        assert_eq!(
            ring["moves"],
            serde_json::json!([
                {"group": 0, "partition": null, "from": two, "to": null, "cancelled": true},
                {"group": 7, "partition": 6, "from": two, "to": one, "cancelled": false},
            ])
        );
    });
}

#[test]
fn an_unknown_path_points_to_the_api_description() {
    client_port(async |server| {
        for path in ["/", "/v1", "/v2/kv/a", "/v1/ring/", "/admin/v1/status", "/v1/kv2"] {
            let problem = server.get(path).await.problem(404, "unknown-path");
            assert!(problem["detail"].as_str().unwrap().contains("/openapi.json"), "{problem}");
        }
        server.get("/v1/ring?x=1").await.problem(400, "unknown-parameter");
    });
}

#[test]
fn an_admin_path_on_the_client_port_names_the_default_admin_port() {
    client_port(async |server| {
        let problem = server.get("/admin/v1/status").await.problem(404, "unknown-path");
        assert!(problem["detail"].as_str().unwrap().contains("the admin port (7170 by default)"), "{problem}");
    });
}

#[test]
fn the_api_description_names_the_limit_on_streams() {
    let limit = annulus_http::server::MAX_STREAMS;
    let text = format!("{},{:03} streams at a member", limit / 1000, limit % 1000);
    assert!(annulus_api::openapi::DESCRIPTION.contains(&text), "paths.json must contain `{text}`");
}

#[test]
fn an_unsupported_method_is_405_with_allow() {
    client_port(async |server| {
        for (request, allow) in [
            ("POST /v1/kv/a", "GET, HEAD, PUT, DELETE"),
            ("PUT /v1/kv", "GET, HEAD, DELETE"),
            ("BREW /v1/ring", "GET, HEAD"),
            ("DELETE /healthz", "GET, HEAD"),
        ] {
            let response = server.call(request, &[], b"").await;
            response.problem(405, "method-not-allowed");
            assert_eq!(response.header("allow"), Some(allow));
        }
    });
}

#[test]
fn the_description_is_served_and_head_has_its_length() {
    client_port(async |server| {
        let response = server.get("/openapi.json").await;
        assert_eq!((response.status, &response.json()["openapi"]), (200, &"3.1.0".into()));
        let head = server.call("HEAD /openapi.json", &[], b"").await;
        assert_eq!(head.header("content-length"), response.header("content-length"));
    });
}
