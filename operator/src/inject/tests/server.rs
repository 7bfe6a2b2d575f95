//! The webhook's server, over TLS, with a simulated API server behind it.

use std::sync::Arc;
use std::time::Duration;

use annulus_crds::StorageCluster;
use annulus_crds::inject::INJECT;
use annulus_fake_kubernetes::{Cluster, Fault, Rule};
use base64::Engine;
use bytes::Bytes;
use http::{Request, StatusCode};
use http_body_util::{BodyExt, Full};
use hyper_util::rt::TokioIo;
use k8s_openapi::api::core::v1::Namespace;
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::timeout;
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::pki_types::{CertificateDer, ServerName};
use tokio_rustls::rustls::{ClientConfig, RootCertStore};

use super::super::certificates::read_pem;
use super::super::issue::{self, Pair};
use super::super::lookups::Lookups;
use super::super::server::{Certificate, Webhook, serve};
use super::{pod, rules};
use crate::metrics::Metrics;

const LIMIT: Duration = Duration::from_secs(30);

struct Fixture {
    address: std::net::SocketAddr,
    certificate: Certificate,
    cluster: Cluster,
    authority: Pair,
    metrics: Arc<Metrics>,
}

fn now_s() -> i64 {
    k8s_openapi::jiff::Timestamp::now().as_second()
}

impl Fixture {
    async fn new() -> Self {
        let cluster = Cluster::new(1);
        let namespace = json!({"metadata": {"name": "shop", "labels": {INJECT: "demo"}}});
        cluster.create::<Namespace>(&serde_json::from_value(namespace).unwrap()).unwrap();
        let resource = json!({"metadata": {"name": "demo", "namespace": "shop"}, "spec": {"replicas": 3}});
        cluster.create::<StorageCluster>(&serde_json::from_value(resource).unwrap()).unwrap();
        let (certificate, metrics) = (Certificate::default(), Arc::new(Metrics::default()));
        let lookups = Lookups::new(cluster.client(), rules());
        let webhook = Arc::new(Webhook::new(lookups, Arc::clone(&metrics)));
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        tokio::spawn(serve(listener, certificate.clone(), webhook));
        Self { address, certificate, cluster, authority: issue::authority(now_s()).unwrap(), metrics }
    }

    fn certify(&self, authority: &Pair) {
        let pair = issue::serving(authority, &["hook.annulus-system.svc".to_owned()], now_s()).unwrap();
        self.certificate.set(pair.certificate.as_bytes(), pair.key.as_bytes()).unwrap();
    }

    /// Sends a request as an API server that trusts this CA. Returns `None` if the connection fails.
    async fn send(&self, authority: &Pair, request: Request<Full<Bytes>>) -> Option<(StatusCode, String)> {
        let mut roots = RootCertStore::empty();
        roots.add(CertificateDer::from(read_pem(authority.certificate.as_bytes()).remove(0))).unwrap();
        let config = ClientConfig::builder_with_provider(annulus_tls::provider());
        let config = config.with_safe_default_protocol_versions().unwrap().with_root_certificates(roots);
        let connector = TlsConnector::from(Arc::new(config.with_no_client_auth()));
        let exchange = async {
            let stream = TcpStream::connect(self.address).await.unwrap();
            let name = ServerName::try_from("hook.annulus-system.svc").unwrap();
            let stream = connector.connect(name, stream).await.ok()?;
            let (mut sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(stream)).await.unwrap();
            tokio::spawn(connection);
            let response = sender.send_request(request).await.ok()?;
            let status = response.status();
            let body = response.into_body().collect().await.unwrap().to_bytes();
            Some((status, String::from_utf8(body.to_vec()).unwrap()))
        };
        timeout(LIMIT, exchange).await.expect("the request timed out")
    }

    async fn review(&self, pod: &Value) -> (StatusCode, String) {
        self.send(&self.authority, post(review(pod).to_string())).await.expect("the connection failed")
    }
}

fn review(pod: &Value) -> Value {
    json!({
        "apiVersion": "admission.k8s.io/v1", "kind": "AdmissionReview",
        "request": {"uid": "7", "operation": "CREATE", "namespace": "shop", "object": pod,
                    "kind": {"group": "", "version": "v1", "kind": "Pod"}},
    })
}

fn post(body: String) -> Request<Full<Bytes>> {
    let request = Request::post("/inject?timeout=5s").header("content-type", "application/json").header("host", "hook");
    request.body(Full::new(Bytes::from(body))).unwrap()
}

#[tokio::test]
async fn webhook_serves_https_and_reloads_its_certificate() {
    let fixture = Fixture::new().await;
    assert_eq!(fixture.send(&fixture.authority, post(String::new())).await, None, "there is no certificate yet");
    fixture.certify(&fixture.authority);
    // The namespace label requests the sidecar.
    let (status, body) = fixture.review(&pod(json!({}), json!({}))).await;
    assert_eq!(status, StatusCode::OK, "{body}");
    let answer: Value = serde_json::from_str(&body).unwrap();
    let response = &answer["response"];
    assert_eq!(
        (&response["uid"], &response["allowed"], &response["patchType"]),
        (&json!("7"), &json!(true), &json!("JSONPatch"))
    );
    let patch = base64::engine::general_purpose::STANDARD.decode(response["patch"].as_str().unwrap()).unwrap();
    let patch: json_patch::Patch = serde_json::from_slice(&patch).unwrap();
    let mut patched = pod(json!({}), json!({}));
    json_patch::patch(&mut patched, &patch).unwrap();
    assert_eq!(patched["spec"]["initContainers"][0]["name"], "annulus-sidecar");

    let next = issue::authority(now_s()).unwrap();
    fixture.certify(&next);
    assert_eq!(
        fixture.send(&fixture.authority, post(String::new())).await,
        None,
        "the old certificate is no longer served"
    );
    assert!(fixture.send(&next, post(review(&pod(json!({}), json!({}))).to_string())).await.unwrap().0.is_success());
    // An invalid certificate does not replace the current one.
    assert!(fixture.certificate.set(b"junk", b"junk").is_err());
    assert!(fixture.certificate.set(next.certificate.as_bytes(), fixture.authority.key.as_bytes()).is_err());
    assert!(fixture.send(&next, post(String::new())).await.is_some());
    let encoded = fixture.metrics.encode();
    assert!(encoded.contains("annulus_operator_injections_total{outcome=\"patched\"} 2"), "{encoded}");
}

#[tokio::test]
async fn missing_cluster_is_rejected_and_failed_lookup_is_an_error() {
    let fixture = Fixture::new().await;
    fixture.certify(&fixture.authority);
    let (status, body) = fixture.review(&pod(json!({INJECT: "other"}), json!({}))).await;
    assert!(
        status.is_success() && body.contains("does not exist in namespace") && body.contains("\"allowed\":false"),
        "{body}"
    );
    let (status, body) = fixture.review(&pod(json!({INJECT: "false"}), json!({}))).await;
    assert!(status.is_success() && body.contains("\"allowed\":true") && !body.contains("patch"), "{body}");
    fixture.cluster.inject(Rule::new(Fault::internal_error()));
    let (status, body) = fixture.review(&pod(json!({INJECT: "demo"}), json!({}))).await;
    assert_eq!(status, StatusCode::INTERNAL_SERVER_ERROR);
    assert!(body.contains("cannot read the StorageCluster shop/demo"), "{body}");
}

#[tokio::test]
async fn invalid_request_is_rejected_with_a_reason() {
    let fixture = Fixture::new().await;
    fixture.certify(&fixture.authority);
    let request = |method: &str, path: &str, kind: &str, body: String| {
        let request = Request::builder().method(method).uri(path).header("content-type", kind).header("host", "hook");
        request.body(Full::new(Bytes::from(body))).unwrap()
    };
    let huge = format!("{{\"a\": \"{}\"}}", "x".repeat(4 << 20));
    let deep = "[".repeat(100_000);
    let wide = review(
        &json!({"metadata": {"annotations": {INJECT: "demo"}}, "spec": {"containers": vec![json!({}); 200_000]}}),
    );
    for (sent, status, expected) in [
        (request("GET", "/inject", "application/json", String::new()), 405, "POST"),
        (request("POST", "/", "application/json", String::new()), 404, "/inject"),
        (request("POST", "/inject", "text/plain", String::new()), 415, "application/json"),
        (post("{}".to_owned()), 400, "invalid AdmissionReview"),
        (post(deep), 400, "invalid AdmissionReview"),
        (post(wide.to_string()), 400, "containers: there are more than 1000"),
        (post(huge), 413, "3 MiB"),
    ] {
        // If the server does not read the whole body, the connection may close before the response arrives.
        let Some((found, body)) = fixture.send(&fixture.authority, sent).await else {
            assert_eq!(status, 413);
            continue;
        };
        assert!(found.as_u16() == status && body.contains(expected), "{found} {body}");
    }
}

#[tokio::test]
async fn idle_clients_are_disconnected() {
    tokio::time::pause();
    let fixture = Fixture::new().await;
    fixture.certify(&fixture.authority);
    tokio::time::resume();
    let mut silent = TcpStream::connect(fixture.address).await.unwrap();
    silent.write_all(&[22, 3, 1]).await.unwrap();
    let mut rest = Vec::new();
    // The connection is closed or reset after 10 s. Either is fine.
    let ended = timeout(Duration::from_secs(20), silent.read_to_end(&mut rest)).await;
    assert!(ended.is_ok());
}
