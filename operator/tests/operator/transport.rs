//! The choice of a member, and between TLS and plain HTTP, against listeners on loopback that respond only in plain HTTP.

use std::sync::Arc;

use annulus_client::MemberId;
use annulus_operator::stores::{Credentials, Http, NodeAddress, Stores};
use annulus_tls::issue::{Authority, Validity};
use annulus_tls::{Connector, Options, Pem};
use serde_json::{Value, json};
use tokio::io::AsyncWriteExt;
use tokio::net::TcpListener;

/// Returns whether the request for the status succeeds, and for each of its connections whether it used TLS.
async fn connections(credentials: Credentials, security: Value) -> (bool, Vec<bool>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let body =
        json!({"id": MemberId::new(1).unwrap().to_string(), "name": "demo-a", "version": "1", "security": security})
            .to_string();
    let response = format!("HTTP/1.1 200 OK\r\ncontent-length: {}\r\n\r\n{body}", body.len());
    let (stores, mut seen) = (Arc::new(Http::default()).with_credentials(credentials), Vec::new());
    let serve = async {
        for _ in 0..8 {
            let (mut stream, _) = listener.accept().await.unwrap();
            seen.push(annulus_tls::detect(&mut stream).await.unwrap().0);
            stream.write_all(response.as_bytes()).await.unwrap();
        }
    };
    let status = tokio::select! {
        status = stores.status(listener.local_addr().unwrap().to_string()) => status,
        () = serve => panic!("too many connections"),
    };
    (status.is_ok(), seen)
}

#[tokio::test]
async fn no_request_is_plain_once_the_store_requires_tls() {
    let ca = Authority::new("test", Validity::starting(annulus_tls::unix_time(), 60)).unwrap().0.certificate;
    let connector = Connector::new(Options { ca: Some(Pem::Text(ca)), ..Options::default() }).ok();
    let credentials = |requires_tls| Credentials { connector: connector.clone(), requires_tls };
    assert_eq!(connections(credentials(false), Value::Null).await, (true, vec![false]));
    assert_eq!(connections(credentials(false), json!({"certificate": "00"})).await, (true, vec![false, true]));
    assert_eq!(connections(credentials(true), Value::Null).await, (false, vec![true]));
    assert_eq!(connections(Credentials { connector: None, requires_tls: true }, Value::Null).await, (false, vec![]));
}

#[tokio::test]
async fn a_step_that_hangs_at_one_member_goes_to_the_next() {
    let (hung, healthy) =
        (TcpListener::bind("127.0.0.1:0").await.unwrap(), TcpListener::bind("127.0.0.1:0").await.unwrap());
    let at = [&hung, &healthy].map(|listener| listener.local_addr().unwrap().to_string());
    let at = at.map(|admin| NodeAddress { client: admin.clone(), admin });
    let serve = async {
        for _ in 0..8 {
            let (mut stream, _) = healthy.accept().await.unwrap();
            annulus_tls::detect(&mut stream).await.unwrap();
            stream.write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 11\r\n\r\n{\"epoch\":2}").await.unwrap();
        }
    };
    let stores = Http::default();
    tokio::select! {
        result = stores.drain(at.into(), 1, "demo-a".to_owned(), true) => assert_eq!(result, Ok(())),
        () = serve => panic!("too many connections"),
    }
}
