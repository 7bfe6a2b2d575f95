//! The connections of one client. It has at most one request in flight, so it has at most one connection to each member.

use bytes::Bytes;
use http::response::Parts;
use http::{HeaderMap, request};
use http_body_util::{BodyExt, Full};
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::TokioExecutor;

use crate::error::Failure;

pub(crate) struct Transport(Client<HttpConnector, Full<Bytes>>);

/// A complete response.
pub(crate) struct Response {
    pub(crate) head: Parts,
    pub(crate) body: Bytes,
    pub(crate) trailers: Option<HeaderMap>,
}

impl Transport {
    pub(crate) fn http1() -> Self {
        Self(Client::builder(TokioExecutor::new()).build(connector()))
    }

    pub(crate) fn http2() -> Self {
        Self(Client::builder(TokioExecutor::new()).http2_only(true).build(connector()))
    }

    pub(crate) async fn send(&self, request: request::Builder, body: Bytes) -> Result<Response, Failure> {
        let request = request.body(Full::new(body)).map_err(Failure::from_error)?;
        let (head, body) = self.0.request(request).await.map_err(Failure::from_error)?.into_parts();
        let collected = body.collect().await.map_err(Failure::from_error)?;
        Ok(Response { head, trailers: collected.trailers().cloned(), body: collected.to_bytes() })
    }
}

fn connector() -> HttpConnector {
    let mut connector = HttpConnector::new();
    connector.set_nodelay(true);
    connector
}
