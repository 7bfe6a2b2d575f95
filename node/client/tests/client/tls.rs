//! TLS, tokens and denied requests.

use std::fs;
use std::sync::Arc;

use annulus_client::{Builder, Client, Error, PutOptions};
use annulus_tls::issue::{Authority, Validity};
use annulus_tls::{Connector, DEFAULT_MEMBER_NAME, MemberFiles, MemberTls, Options, Pem, unix_time};
use serde_json::json;
use tokio::io::{copy, copy_bidirectional, sink};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::timeout;

use crate::fake::{CLUSTER, Fake, Turn, ring, versioned};
use crate::sidecar::{TIMEOUT, send, sidecar};

fn validity() -> Validity {
    Validity::starting(unix_time(), 3600)
}

fn authority() -> Authority {
    Authority::new("test", validity()).unwrap()
}

/// Serves a fake node with TLS until the test ends. Returns the address, which is also in its ring.
async fn with_tls(fake: &Fake, authority: &Authority) -> String {
    let (certificate, key) =
        authority.member(DEFAULT_MEMBER_NAME, &["127.0.0.1".to_owned()], validity()).unwrap().to_pem();
    let files =
        MemberFiles { certificate, key, ca: authority.0.to_pem().0, member_name: DEFAULT_MEMBER_NAME.to_owned() };
    let tls = Arc::new(MemberTls::new(files).unwrap());
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let (address, behind) = (listener.local_addr().unwrap().to_string(), fake.address.clone());
    fake.set_ring(ring(CLUSTER, 1, &[&address], 0));
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            let (tls, behind) = (Arc::clone(&tls), behind.clone());
            tokio::spawn(async move {
                let Ok((mut secured, _)) = tls.accept(&mut stream).await else {
                    return copy(&mut stream, &mut sink()).await.map(drop);
                };
                copy_bidirectional(&mut secured, &mut TcpStream::connect(behind).await?).await.map(drop)
            });
        }
    });
    address
}

/// A client whose calls would outlast the test if they were retried until their deadline.
fn trusting(authority: &Authority, identity: Option<(Pem, Pem)>, addresses: &[&str]) -> Builder {
    let connector = Connector::new(Options { ca: Some(authority.0.to_pem().0), identity, server_name: None }).unwrap();
    Client::builder(addresses.iter().copied()).tls(connector).deadline(10 * TIMEOUT).max_attempts(u32::MAX)
}

fn denial(status: u16, kind: &str) -> Turn {
    Turn::Json(status, json!({"type": format!("https://annulus.dev/problems/{kind}"), "detail": "denied"}))
}

fn authorizations(fake: &Fake) -> Vec<String> {
    let headers = fake.seen().into_iter().flat_map(|seen| seen.headers);
    headers.filter(|(name, _)| name == "authorization").map(|(_, value)| value).collect()
}

#[tokio::test]
async fn a_token_is_never_sent_without_tls_or_shown() {
    let (fake, ca) = (Fake::start([]).await, authority());
    let builder = trusting(&ca, None, &[&format!("http://{}", fake.address)]).token("secret");
    assert!(!format!("{builder:?}").contains("secret"));
    assert!(matches!(builder.build(), Err(Error::InvalidOption { .. })));
    let client = trusting(&ca, None, &[&fake.address]).token("secret").build().unwrap();
    assert!(!format!("{client:?}").contains("secret"));
    let error = timeout(TIMEOUT, client.get("k")).await.unwrap().unwrap_err();
    assert!(error.is_tls_failure() && error.to_string().contains("does not use TLS"), "{error}");
    let plain = Client::builder([&fake.address]).build().unwrap();
    assert!(plain.nodes().ring(&format!("https://{}", fake.address)).await.is_err());
    assert_eq!(fake.ring_requests(), 0);
}

#[tokio::test]
async fn a_rejected_certificate_ends_a_call_before_its_deadline() {
    let (fake, ca, other) = (Fake::start([]).await, authority(), authority());
    let address = with_tls(&fake, &ca).await;
    let foreign = other.user("alice", validity()).unwrap().to_pem();
    let expired = ca.user("alice", Validity::starting(unix_time() - 60, 1)).unwrap().to_pem();
    for (builder, expected) in [
        (trusting(&other, None, &[&address]), "not signed by a trusted CA"),
        (trusting(&ca, Some(foreign), &[&address]), "does not trust"),
        (trusting(&ca, Some(expired), &[&address]), "expired"),
    ] {
        let client = builder.build().unwrap();
        let admin = client.admin_at([address.as_str()]).unwrap();
        let errors = async { [client.put("k", "v").await.unwrap_err(), admin.remove("node-1").await.unwrap_err()] };
        for error in timeout(TIMEOUT, errors).await.unwrap() {
            assert!(error.is_tls_failure() && error.to_string().contains(expected), "{error}");
        }
    }
}

#[tokio::test]
async fn client_skips_a_member_with_a_bad_certificate() {
    let (fake, ca) = (Fake::start([versioned(201, 1)]).await, authority());
    let (bad, good) = (with_tls(&fake, &authority()).await, with_tls(&fake, &ca).await);
    fake.set_ring(ring(CLUSTER, 1, &[&bad, &good], 0));
    trusting(&ca, None, &[&bad, &good]).build().unwrap().put("k", "v").await.unwrap();
}

#[tokio::test]
async fn a_changed_ca_file_applies_to_new_connections() {
    let closing = Turn::Answer(404, vec![("connection", "close".to_owned())], r#"{"type":"key-not-found"}"#);
    let (fake, ca) = (Fake::start(vec![closing; 10_000]).await, authority());
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(&file, &ca.0.certificate).unwrap();
    let builder = Client::builder([format!("https://{}", with_tls(&fake, &ca).await)]).ca_file(file.path());
    let client = builder.deadline(10 * TIMEOUT).max_attempts(u32::MAX).build().unwrap();
    client.ring().await.unwrap();
    fs::write(&file, authority().0.certificate).unwrap();
    timeout(TIMEOUT, async { while client.get("k").await.is_ok() {} }).await.unwrap();
    assert!(timeout(TIMEOUT, client.lock("l").wait_forever().acquire()).await.unwrap().unwrap_err().is_tls_failure());
    fs::write(&file, &ca.0.certificate).unwrap();
    timeout(TIMEOUT, async { while client.get("k").await.is_err() {} }).await.unwrap();
}

#[tokio::test]
async fn a_denial_is_not_retried() {
    for turn in [denial(401, "unauthenticated"), denial(403, "forbidden"), denial(400, "tls-required")] {
        let (fake, ca) = (Fake::start([turn.clone()]).await, authority());
        let builder = trusting(&ca, None, &[&with_tls(&fake, &ca).await]).token("secret");
        assert!(builder.clone().build().unwrap().put("k", "v").await.unwrap_err().is_denied());
        fake.refuse_ring(turn);
        assert!(timeout(TIMEOUT, builder.build().unwrap().get("k")).await.unwrap().unwrap_err().is_denied());
        assert_eq!(authorizations(&fake), ["Bearer secret"; 2]);
    }
}

#[tokio::test]
async fn a_denial_after_a_lost_response_leaves_the_outcome_unknown() {
    for turn in [denial(401, "unauthenticated"), denial(403, "forbidden")] {
        let fake = Fake::start([Turn::Break, turn].into_iter().cycle().take(8)).await;
        let client = Client::builder([&fake.address]).build().unwrap();
        let named = PutOptions { idempotency_key: Some("1".to_owned()), ..PutOptions::default() };
        let errors = [
            client.put_with("k", "v", &named).await.unwrap_err(),
            client.lock("l").acquire().await.unwrap_err(),
            client.admin().await.unwrap().put_policy(&Default::default()).await.unwrap_err(),
        ];
        assert_eq!(errors.map(|error| error.kind()), ["outcome-unknown"; 3]);
        let response = send(sidecar(&fake).await, "DELETE /v1/kv/k HTTP/1.0\r\n\r\n").await;
        assert!(response.contains("outcome-unknown") && fake.seen().len() == 8, "{response}");
    }
}

#[tokio::test]
async fn a_sidecar_returns_a_denied_ring_and_drops_the_authorization_of_the_application() {
    let request = "GET /v1/kv/k HTTP/1.0\r\nauthorization: Bearer secret\r\n\r\n";
    let fake = Fake::start([versioned(200, 1)]).await;
    assert!(send(sidecar(&fake).await, request).await.contains(" 200 "));
    for (status, kind) in [(401, "unauthenticated"), (403, "forbidden"), (400, "tls-required"), (400, "tls-disabled")] {
        fake.refuse_ring(denial(status, kind));
        let response = send(sidecar(&fake).await, request).await;
        assert!(response.contains(&format!(" {status} ")) && response.contains(kind), "{response}");
    }
    assert!(authorizations(&fake).is_empty());
    let unread_body = "PUT /v1/kv/k HTTP/1.1\r\nhost: a\r\ncontent-length: 1000000\r\n\r\n";
    assert!(send(sidecar(&fake).await, unread_body).await.contains("connection: close"));
}
