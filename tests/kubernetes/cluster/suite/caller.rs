//! Requests with TLS and tokens, through port forwarding. Each request has a new connection.

use std::error::Error;
use std::time::Duration;

use annulus_harness::HttpResponse;
use annulus_tls::{Connector, Options, Pem};
use http::Request;
use http_body_util::BodyExt;
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::time::timeout;

use crate::cluster::{ADMIN_PORT, CLIENT_PORT, Cluster, WAIT_LIMIT, text};
use crate::kubernetes::{Kubernetes, PodPort};
use crate::wait::{ensure, until};

const TIMEOUT: Duration = Duration::from_secs(20);

/// A client of one pod.
#[derive(Clone)]
pub(crate) struct Caller<'a> {
    kubernetes: &'a Kubernetes,
    namespace: String,
    pod: String,
    /// Port for paths outside `/v1/`.
    admin_port: u16,
    tls: Option<Connector>,
    /// Name that the pod's certificate must have.
    host: String,
    headers: Vec<(&'static str, String)>,
}

/// A token of a ServiceAccount, given with its namespace.
pub(crate) async fn token(
    kubernetes: &Kubernetes,
    namespace: &str,
    account: &str,
    audience: &str,
    lifetime: &str,
) -> String {
    let args = ["create", "token", account, "--namespace", namespace, "--audience", audience, "--duration", lifetime];
    kubernetes.kubectl(&args, "").await.trim().to_owned()
}

impl<'a> Caller<'a> {
    /// Uses plain HTTP.
    pub(crate) fn plain(kubernetes: &'a Kubernetes, namespace: &str, pod: &str) -> Self {
        let (namespace, pod) = (namespace.to_owned(), pod.to_owned());
        Self {
            kubernetes,
            namespace,
            pod,
            admin_port: ADMIN_PORT,
            tls: None,
            host: "localhost".to_owned(),
            headers: Vec::new(),
        }
    }

    /// Uses TLS with the store's current CA bundle, and has no identity. Calls the first member.
    pub(crate) async fn anonymous(store: &Cluster<'a>) -> Self {
        let (scenario, path) = (store.scenario, format!("configmaps/{}-ca", store.name));
        let bundle = until("the CA bundle is published", WAIT_LIMIT, async || scenario.get(&path).await).await;
        Self::plain(&scenario.kubernetes, &scenario.namespace, &store.pods_now().await[0].name)
            .with_ca(text(&bundle, "/data/ca.crt"))
            .with_host(&format!("{}.svc", store.reference()))
    }

    /// Has the identity of a ServiceAccount, given with its namespace.
    pub(crate) async fn account(store: &Cluster<'a>, namespace: &str, account: &str) -> Self {
        let token = token(&store.scenario.kubernetes, namespace, account, &store.audience(), "1h").await;
        Self::anonymous(store).await.with_token(&token)
    }

    pub(crate) async fn admin(store: &Cluster<'a>) -> Self {
        store.until_secured().await;
        Self::account(store, &store.scenario.namespace, &format!("{}-admin", store.name)).await
    }

    pub(crate) fn with_token(&self, token: &str) -> Self {
        self.with_header("authorization", &format!("Bearer {token}"))
    }

    pub(crate) fn with_header(&self, name: &'static str, value: &str) -> Self {
        let mut caller = self.clone();
        caller.headers.push((name, value.to_owned()));
        caller
    }

    pub(crate) fn with_host(&self, host: &str) -> Self {
        Self { host: host.to_owned(), ..self.clone() }
    }

    pub(crate) fn with_admin_port(&self, admin_port: u16) -> Self {
        Self { admin_port, ..self.clone() }
    }

    pub(crate) fn with_ca(&self, bundle: &str) -> Self {
        let options = Options { ca: Some(Pem::Text(bundle.to_owned())), ..Options::default() };
        Self { tls: Some(Connector::new(options).expect("the bundle has certificates")), ..self.clone() }
    }

    pub(crate) fn without_tls(&self) -> Self {
        Self { tls: None, ..self.clone() }
    }

    /// The same client for another pod.
    pub(crate) fn at(&self, pod: &str) -> Self {
        Self { pod: pod.to_owned(), ..self.clone() }
    }

    /// Sends a request such as `GET /v1/ring`. Paths outside `/v1/` go to the admin port.
    pub(crate) async fn try_send(&self, line: &str, body: &str) -> Result<HttpResponse, String> {
        let (method, path) = line.split_once(' ').expect("a method and a path");
        let port = if path.starts_with("/v1/") { CLIENT_PORT } else { self.admin_port };
        let request = Request::builder().method(method).uri(path).header("host", &self.host);
        let request = self.headers.iter().fold(request, |request, (name, value)| request.header(*name, value));
        let request = request.body(body.to_owned()).expect("a valid request");
        let sending = async {
            let mut tunnel =
                self.kubernetes.forward(PodPort { namespace: &self.namespace, pod: &self.pod, port }).await?;
            let stream = tunnel.take_stream(port).expect("this port is forwarded");
            let response = match &self.tls {
                Some(tls) => exchange(tls.connect(&self.host, stream).await?, request).await,
                None => exchange(stream, request).await,
            };
            tunnel.abort();
            response
        };
        let response = timeout(TIMEOUT, sending).await.unwrap_or_else(|elapsed| Err(elapsed.into()));
        response.map_err(|error| format!("{}: {line}: {error}", self.pod))
    }

    /// Sends a request once. The response must have this status.
    pub(crate) async fn expect(&self, status: u16, line: &str, body: &str) -> HttpResponse {
        let response = self.try_send(line, body).await.unwrap_or_else(|error| panic!("{error}"));
        assert_eq!(response.status, status, "{}: {line} {body}: {}", self.pod, response.text());
        response
    }

    /// Repeats a request until the response has this status.
    pub(crate) async fn until(&self, status: u16, line: &str) -> HttpResponse {
        until(&format!("{}: {line} returns {status}", self.pod), WAIT_LIMIT, async || {
            let response = self.try_send(line, "").await?;
            ensure(response.status == status, || format!("{}: {}", response.status, response.text()))?;
            Ok(response)
        })
        .await
    }
}

async fn exchange(
    stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    request: Request<String>,
) -> Result<HttpResponse, Box<dyn Error>> {
    let (mut sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(stream)).await?;
    tokio::spawn(connection);
    let (head, body) = sender.send_request(request).await?.into_parts();
    Ok(HttpResponse { status: head.status.as_u16(), headers: head.headers, body: body.collect().await?.to_bytes() })
}
