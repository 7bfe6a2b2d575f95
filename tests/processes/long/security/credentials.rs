//! Invalid credentials, the peer port, and the audit log.

use annulus_access::{ClientTls, Token};
use annulus_core::frame::{FrameWriter, Hello, Item};
use annulus_harness::{problem, until};
use annulus_http::Stream;
use annulus_tls::issue::{Authority, Validity};
use annulus_tls::unix_time;
use serde_json::Value;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use super::connection::Connection;
use super::secured::{Secured, WAIT_LIMIT, member_pair, one_day, owning, token_of};

const GET: &str = "GET /v1/kv/a-secret-key";

#[tokio::test]
async fn all_invalid_credentials_get_the_same_response_and_logs_have_no_secrets() {
    let secured = Secured::with_users(1, &[("alice", owning("a")), ("bob", owning("b"))]).await;
    let expired = Token { expires_at: Some(1), ..Token::new("alice", token_of("old").as_bytes()) };
    secured.change(|policy| policy.tokens.push(expired.clone())).await;
    let (address, mut alice) = (&secured.store.spec(0).client_address, secured.user(0, "alice").await);
    let absent = secured.user(0, "bob").await.expect(403, GET, "").await;
    alice.expect(201, "PUT /v1/kv/a-secret-key", "a-secret-value").await;
    assert_eq!(secured.user(0, "bob").await.expect(403, GET, "").await.body, absent.body);

    alice.expect(200, "POST /v1/renewals", r#"{"locks": [{"name": "b", "token": 1, "ttl_ms": 1000}]}"#).await;

    // This connection has already been authenticated with a valid token.
    let first = alice.expect(401, &format!("{GET}\nauthorization: Bearer {}", token_of("alice")), "").await;
    assert_eq!(first.header("www-authenticate"), "Bearer realm=\"annulus\"");
    for token in [None, Some(token_of("alic")), Some(token_of("old")), Some("e30.e30.".repeat(9)), Some(String::new())]
    {
        alice.token = token;
        assert_eq!(alice.expect(401, GET, "").await.body, first.body);
    }
    let reserved = secured.connector(Some(&secured.ca.user("system:operator", one_day()).unwrap()));
    for (tls, token) in [(None, Some(token_of("alice"))), (Some(&reserved), None)] {
        assert_eq!(Connection::open(address, tls, token).await.unwrap().expect(401, GET, "").await.body, first.body);
    }
    let foreign =
        secured.connector(Some(&Authority::new("test", one_day()).unwrap().user("alice", one_day()).unwrap()));
    let connected = Connection::open(address, Some(&foreign), None).await;
    assert!(async { connected?.try_send(GET, "").await }.await.is_err());

    let audit = secured.audited("not signed by a trusted CA").await;
    let lines: Vec<Value> = audit.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    let has =
        |fields: [(&str, &str); 2]| lines.iter().any(|line| fields.iter().all(|(name, text)| line[name] == *text));
    assert!(has([("subject", "system:operator"), ("path", "/admin/v1/policy")]), "{audit}");
    assert!(has([("subject", "bob"), ("audit", "rejected")]), "{audit}");
    assert!(has([("reason", "the token has expired"), ("path", "/v1/kv/{key}")]), "{audit}");
    assert!(has([("subject", "alice"), ("path", "/v1/renewals")]), "{audit}");
    assert!(lines.iter().all(|line| line["source"].is_string()), "{audit}");
    let policy = secured.admin(0).await.expect(200, "GET /admin/v1/policy", "").await;
    for text in [audit, secured.store.log(0), policy.text(), absent.text()] {
        assert!(!text.contains("secret"), "{text}");
    }
}

#[tokio::test]
async fn open_connections_lose_access_when_it_is_revoked_or_expires() {
    let secured = Secured::with_users(1, &[("alice", owning("a")), ("bob", owning("a"))]).await;
    let (address, mut bob) = (&secured.store.spec(0).client_address, secured.user(0, "bob").await);
    bob.expect(404, GET, "").await;
    secured.change(|policy| drop(policy.rules.remove("bob"))).await;
    bob.expect(403, GET, "").await;

    let validity = Validity::starting(unix_time(), 6);
    let certificate = secured.connector(Some(&secured.ca.user("alice", validity).unwrap()));
    let open = async || Connection::open(address, Some(&certificate), None).await.unwrap();
    let mut idle = open().await;
    assert_eq!(open().await.expect(404, GET, "").await.header("connection"), "close");
    secured.change(|policy| policy.tokens[1].expires_at = Some(validity.not_after_s + 1)).await;
    until("the token expires", WAIT_LIMIT, async || (bob.send(GET, "").await.status == 401).then_some(())).await;
    assert!(idle.try_send(GET, "").await.ok().is_none_or(|response| response.status == 401));

    secured.change(|policy| policy.tls.clients = ClientTls::Required).await;
    let mut plain = Connection::open(address, None, None).await.unwrap();
    plain.expect(200, "GET /readyz", "").await;
    let rejected = plain.expect(400, GET, "").await;
    assert!(problem(&rejected) == "tls-required" && rejected.text().contains("https://"));
}

#[tokio::test]
async fn the_peer_port_accepts_only_certificates_of_members() {
    let secured = Secured::with_users(2, &[]).await;
    let status = secured.admin(0).await.expect(200, "GET /admin/v1/status", "").await.json();
    let [to, from] = [0, 1].map(|index| secured.store.spec(index).id.parse().unwrap());
    let mut frame = FrameWriter::with_level();
    frame.push(&Item::Hello(Hello {
        cluster: status["cluster"].as_str().unwrap().parse().unwrap(),
        from,
        to,
        epoch: 1,
    }));
    let hello = frame.finish();
    for (tls, is_accepted) in [
        (None, false),
        (Some(secured.connector(None)), false),
        (Some(secured.connector(Some(&secured.ca.user("alice", one_day()).unwrap()))), false),
        (Some(secured.operator()), false),
        (Some(secured.connector(Some(&member_pair(&secured.ca)))), true),
    ] {
        let mut stream = Stream::Tcp(TcpStream::connect(&secured.store.spec(0).peer_address).await.unwrap());
        if let Some(tls) = tls {
            stream = Stream::Tls(Box::new(tls.connect("127.0.0.1", stream).await.unwrap()));
        }
        assert_eq!(stream.write_all(&hello).await.is_ok() && stream.read_u8().await.is_ok(), is_accepted);
    }
    secured.audited("the certificate of a member").await;
}
