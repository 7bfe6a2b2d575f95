//! Serves a cluster over HTTP on a loopback port, for programs that read a kubeconfig.

use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};

use http::header::AUTHORIZATION;
use http::{Method, Request};
use http_body_util::BodyExt;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use serde_json::Value;
use tokio::net::TcpListener;
use tokio::task::JoinHandle;

use crate::cluster::Cluster;
use crate::service::{ApiResponse, ApiService, full, plain};

/// A request that arrived at the port.
#[derive(Clone, Debug)]
pub struct Received {
    pub method: Method,
    pub path: String,
    /// Still percent-encoded.
    pub query: String,
    /// `Null` unless the body is JSON.
    pub body: Value,
    /// The header `Authorization`; empty: none.
    pub authorization: String,
}

/// An HTTP status and a body. A JSON string is sent as plain text.
pub type Reply = (u16, Value);

/// An open port. It accepts connections until it is dropped.
pub struct Port {
    address: SocketAddr,
    received: Arc<Mutex<Vec<Received>>>,
    accepting: JoinHandle<()>,
}

type Intercept = dyn Fn(&Received) -> Option<Reply> + Send + Sync;

#[derive(Clone)]
struct Handler {
    service: ApiService,
    intercept: Arc<Intercept>,
    received: Arc<Mutex<Vec<Received>>>,
}

impl Cluster {
    /// Opens a free port on 127.0.0.1.
    ///
    /// `intercept` sees each request first. It can change the cluster, and it can reply in place of what the cluster
    /// does not have: the processes in pods, authorisation and tokens.
    pub async fn listen(
        &self,
        intercept: impl Fn(&Received) -> Option<Reply> + Send + Sync + 'static,
    ) -> io::Result<Port> {
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let (address, received) = (listener.local_addr()?, Arc::default());
        let service = self.session().service();
        let handler = Handler { service, intercept: Arc::new(intercept), received: Arc::clone(&received) };
        let accepting = tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let handler = handler.clone();
                let service = service_fn(move |request| handler.clone().respond(request));
                tokio::spawn(http1::Builder::new().serve_connection(TokioIo::new(stream), service));
            }
        });
        Ok(Port { address, received, accepting })
    }
}

impl Handler {
    async fn respond(self, request: Request<Incoming>) -> io::Result<ApiResponse> {
        let (parts, body) = request.into_parts();
        let body = body.collect().await.map_err(io::Error::other)?.to_bytes();
        let authorization = parts.headers.get(AUTHORIZATION).and_then(|value| value.to_str().ok());
        let received = Received {
            method: parts.method.clone(),
            path: parts.uri.path().to_owned(),
            query: parts.uri.query().unwrap_or_default().to_owned(),
            body: serde_json::from_slice(&body).unwrap_or_default(),
            authorization: authorization.unwrap_or_default().to_owned(),
        };
        self.received.lock().expect("no holder panics").push(received.clone());
        match (self.intercept)(&received) {
            Some((code, Value::String(text))) => Ok(plain(code, text)),
            Some((code, object)) => Ok(full(code, &object)),
            None => self.service.respond(&parts, &body),
        }
    }
}

impl Port {
    /// Returns the address. The server speaks HTTP without TLS.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Returns all requests so far, oldest first.
    pub fn received(&self) -> Vec<Received> {
        self.received.lock().expect("no holder panics").clone()
    }
}

impl Drop for Port {
    fn drop(&mut self) {
        self.accepting.abort();
    }
}
