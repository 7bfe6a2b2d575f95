//! Malformed, oversized and slow HTTP messages.

use super::*;

fn short_timeouts() -> Limits {
    let soon = Duration::from_millis(50);
    Limits { header_timeout: soon, body_timeout: soon, ..Limits::default() }
}

#[test]
fn a_body_that_is_declared_too_large_is_413_before_it_is_read() {
    client_port(async |server| {
        let mut client = server.connect().await;
        client.send(b"PUT /v1/kv/a HTTP/1.1\r\nHost: a\r\nContent-Length: 1048577\r\n\r\n").await;
        let response = client.response().await;
        assert_eq!(response.problem(413, "body-too-large")["limit"], 1_048_576);
        assert_eq!(response.header("connection"), Some("close"));
        client.closed().await;
        let mut patient = server.connect().await;
        patient
            .send(b"PUT /v1/kv/a HTTP/1.1\r\nHost: a\r\nExpect: 100-continue\r\nContent-Length: 9999999\r\n\r\n")
            .await;
        patient.response().await.problem(413, "body-too-large");
    });
}

#[test]
fn a_client_that_sends_an_oversized_body_still_reads_the_413() {
    client_port(async |server| {
        let response = server.call("PUT /v1/kv/a", &[], &vec![0; 1_500_000]).await;
        response.problem(413, "body-too-large");
    });
}

#[test]
fn a_chunked_body_that_grows_too_large_is_413_and_the_connection_ends() {
    client_port(async |server| {
        let mut client = server.connect().await;
        client.send(b"PUT /v1/kv/a HTTP/1.1\r\nHost: a\r\nTransfer-Encoding: chunked\r\n\r\n").await;
        for _ in 0..17 {
            let chunk = [&b"10000\r\n"[..], &[0; 65536], b"\r\n"].concat();
            client.send(&chunk).await;
        }
        let response = client.response().await;
        response.problem(413, "body-too-large");
        assert_eq!(response.header("connection"), Some("close"));
        client.closed().await;
        assert!(server.fake.submitted.borrow().is_empty());
        assert_eq!(server.resources.metrics.http.bytes_in_flight.get(), 0);
    });
}

#[test]
fn ambiguous_lengths_are_400_and_the_connection_ends() {
    client_port(async |server| {
        for headers in [
            "Content-Length: 5\r\nTransfer-Encoding: chunked",
            "Transfer-Encoding: chunked\r\nContent-Length: 5",
            "Content-Length: 5\r\nContent-Length: 5",
            "Transfer-Encoding: gzip, chunked",
        ] {
            let mut client = server.connect().await;
            let head = format!("PUT /v1/kv/a HTTP/1.1\r\nHost: a\r\n{headers}\r\n\r\n");
            client.send(head.as_bytes()).await;
            client.send(b"0\r\n\r\nGET /v1/kv/b HTTP/1.1\r\nHost: a\r\n\r\n").await;
            let response = client.response().await;
            response.problem(400, "malformed-request");
            assert_eq!(response.header("connection"), Some("close"), "{headers}");
            client.closed().await;
        }
        assert!(server.fake.submitted.borrow().is_empty(), "no smuggled request came through");
    });
}

#[test]
fn a_fault_counts_for_its_own_request_only() {
    client_port(async |server| {
        let mut client = server.connect().await;
        let good = "PUT /v1/kv/a HTTP/1.1\r\nHost: a\r\nContent-Length: 1\r\n\r\nx";
        let bad = "PUT /v1/kv/b HTTP/1.1\r\nHost: a\r\nContent-Length: 1\r\nContent-Length: 1\r\n\r\nx";
        client.send(format!("{good}{good}{bad}{good}").as_bytes()).await;
        assert_eq!(client.response().await.status, 201);
        assert_eq!(client.response().await.status, 204);
        client.response().await.problem(400, "malformed-request");
        client.closed().await;
        assert_eq!(server.fake.submitted.borrow().len(), 2);
    });
}

#[test]
fn invalid_or_conflicting_lengths_are_400() {
    client_port(async |server| {
        for headers in [
            "Content-Length: +5",
            "Content-Length: -5",
            "Content-Length: 0x5",
            "Content-Length: 5, 5",
            "Content-Length: 5\r\nContent-Length: 6",
            "Content-Length : 5",
            "Content-Length: 99999999999999999999",
        ] {
            let mut client = server.connect().await;
            client.send(format!("PUT /v1/kv/a HTTP/1.1\r\nHost: a\r\n{headers}\r\n\r\nvalue").as_bytes()).await;
            let response = client.response().await;
            response.problem(400, "malformed-request");
            assert_eq!(
                (response.header("connection"), response.header("cache-control")),
                (Some("close"), Some("no-store"))
            );
            client.closed().await;
        }
        assert!(server.fake.submitted.borrow().is_empty());
        let metrics = server.resources.metrics.encode().unwrap();
        for line in [
            r#"annulus_http_problems_total{type="malformed-request",cause=""} 7"#,
            r#"annulus_http_requests_total{route="unknown",method="other",status="4xx"} 7"#,
        ] {
            assert!(metrics.contains(line), "{line}\nin\n{metrics}");
        }
    });
}

#[test]
fn a_request_without_a_host_or_with_two_is_400() {
    client_port(async |server| {
        for head in ["GET /v1/kv/a HTTP/1.1\r\n\r\n", "GET /v1/kv/a HTTP/1.1\r\nHost: a\r\nHost: a\r\n\r\n"] {
            let mut client = server.connect().await;
            client.send(head.as_bytes()).await;
            client.response().await.problem(400, "malformed-request");
            client.closed().await;
        }
    });
}

#[test]
fn too_many_or_too_large_headers_are_431() {
    client_port(async |server| {
        let many: String = (0..200).map(|n| format!("X-{n}: 1\r\n")).collect();
        let large = |bytes| format!("X-Large: {}\r\n", "x".repeat(bytes));
        for headers in [many, large(70_000), large(1_000_000)] {
            let mut client = server.connect().await;
            // A response that comes early does not get lost.
            client.send(format!("GET /v1/kv/a HTTP/1.1\r\nHost: a\r\n{headers}\r\n").as_bytes()).await;
            assert_eq!(client.response().await.problem(431, "head-too-large")["limit"], 65_536);
            client.closed().await;
        }
    });
}

#[test]
fn a_slow_head_closes_the_connection() {
    with_limits(Port::Client, short_timeouts(), async |server| {
        let mut client = server.connect().await;
        // Each head has its own deadline, also after a complete request.
        assert_eq!(client.call("GET /healthz", &[], b"").await.status, 200);
        client.send(b"GET /v1/kv/a HTTP/1.1\r\n").await;
        client.closed().await;
        let mut silent = server.connect().await;
        silent.closed().await;
        let mut trickle = server.connect().await;
        trickle.send(b"GET / HTTP/1.1\r\n").await;
        let mut tick = tokio::time::interval(Duration::from_millis(5));
        while trickle.stream.write_all(b"X: 1\r\n").await.is_ok() {
            tick.tick().await;
        }
    });
}

#[test]
fn a_body_that_trickles_is_408() {
    with_limits(Port::Client, short_timeouts(), async |server| {
        let mut client = server.connect().await;
        client.send(b"PUT /v1/kv/a HTTP/1.1\r\nHost: a\r\nContent-Length: 5\r\n\r\nva").await;
        let response = client.response().await;
        response.problem(408, "body-timeout");
        assert_eq!(response.header("connection"), Some("close"));
        client.closed().await;
        assert_eq!(server.resources.metrics.http.bytes_in_flight.get(), 0);
    });
}

#[test]
fn a_request_that_cannot_be_parsed_does_not_delay_the_responses_before_it() {
    client_port(async |server| {
        // The value looks like the response of hyper to such a request.
        let value = "HTTP/1.1 400 Bad Request\r\ncontent-length: 0\r\n\r\n".repeat(20_000);
        server.fake.put("a", value.as_str());
        let mut client = server.connect().await;
        client
            .send(b"GET /v1/kv/a HTTP/1.1\r\nHost: a\r\n\r\nGET /v1/kv/a HTTP/1.1\r\nHost: a\r\n\r\nnonsense\r\n\r\n")
            .await;
        for _ in 0..2 {
            let response = client.response().await;
            assert!(response.body == value.as_bytes(), "{} bytes", response.body.len());
        }
        client.response().await.problem(400, "malformed-request");
        client.closed().await;
    });
}

#[test]
fn a_slow_body_is_accepted_as_long_as_it_makes_progress() {
    with_limits(Port::Client, short_timeouts(), async |server| {
        let part = vec![b'x'; annulus_http::upload::PACE_BYTES];
        let mut tick = tokio::time::interval(Duration::from_millis(15));
        let mut client = server.connect().await;
        client
            .send(format!("PUT /v1/kv/a HTTP/1.1\r\nHost: a\r\nContent-Length: {}\r\n\r\n", 10 * part.len()).as_bytes())
            .await;
        for _ in 0..10 {
            tick.tick().await;
            client.send(&part).await;
        }
        assert_eq!(client.response().await.status, 201);
        client.send(b"PUT /v1/kv/a HTTP/1.1\r\nHost: a\r\nContent-Length: 1000\r\n\r\n").await;
        // Steadily, but too slowly.
        for _ in 0..10 {
            tick.tick().await;
            client.send(b"x").await;
        }
        let detail = client.response().await.problem(408, "body-timeout")["detail"].to_string();
        assert!(detail.contains("the body stalled") && detail.contains("32768 bytes"), "{detail}");
    });
}

#[test]
fn non_http_input_is_400() {
    client_port(async |server| {
        for bytes in [&b"\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03"[..], b"hello\r\n\r\n", b"GET / HTTP/9.9\r\n\r\n"]
        {
            let mut client = server.connect().await;
            client.send(bytes).await;
            client.response().await.problem(400, "malformed-request");
            client.closed().await;
        }
    });
}

#[test]
fn a_body_cut_short_changes_nothing() {
    client_port(async |server| {
        let mut client = server.connect().await;
        client.send(b"PUT /v1/kv/a HTTP/1.1\r\nHost: a\r\nContent-Length: 5\r\n\r\nva").await;
        client.stream.shutdown().await.unwrap();
        while client.read().await {}
        assert!(server.fake.submitted.borrow().is_empty());
    });
}

/// Words of Rust and its libraries that users of the API can't know.
const RUST_TERMS: [&str; 17] = [
    "struct",
    "Option",
    "option",
    "u16",
    "u32",
    "u64",
    "usize",
    "sequence",
    "a map",
    "EOF",
    "invalid type",
    "variant",
    "string",
    "unit",
    "boolean",
    "integer `",
    "trailing",
];

#[test]
fn body_errors_contain_no_rust_terms() {
    let values =
        ["null", "true", "-1", "1.5", "1e99", "18446744073709551616", "\"a\"", "[]", "{}", "[[]]", "[{}]", "[null]"];
    let check = async |server: &Server, request: &str, fields: &[&str]| {
        let fields = fields.iter().flat_map(|field| values.iter().map(move |value| format!("{{\"{field}\":{value}}}")));
        let broken = [
            "",
            "{",
            "[",
            "x",
            "{\"a",
            "{'a':1}",
            "{\"a\":1,}",
            "{}{}",
            "tru",
            "\"\\x\"",
            "01",
            "{1:2}",
            "\"\\ud800\"",
            "\"\t\"",
        ];
        for body in broken.into_iter().chain(values).map(str::to_owned).chain(fields) {
            let response = server.call(request, &[], body.as_bytes()).await;
            if response.status == 200 {
                continue;
            }
            let problem = response.json();
            let detail = problem["detail"].as_str().unwrap();
            assert!(!RUST_TERMS.iter().any(|term| detail.contains(term)), "{request} {body}\n{detail}");
        }
    };
    client_port(async |server| {
        check(&server, "POST /v1/locks/a", &["owner", "ttl_ms", "wait_ms", "mode", "description"]).await;
        check(&server, "POST /v1/locks/a/renew", &["token", "ttl_ms"]).await;
        check(&server, "POST /v1/renewals", &["locks"]).await;
        check(&server, "POST /v1/txn", &["id", "if", "then", "else"]).await;
    });
    admin_port(async |server| {
        check(&server, "PUT /admin/v1/members", &["epoch", "members"]).await;
        check(&server, "POST /admin/v1/bootstrap", &["cluster", "partitions", "replication_factor", "members"]).await;
    });
}
