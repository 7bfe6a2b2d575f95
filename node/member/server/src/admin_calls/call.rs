//! One request to the admin port of another node. Its time and size are limited, because any program may listen at that address.

use std::pin::pin;
use std::time::Duration;

use annulus_net::names;
use annulus_tls::MemberTls;
use bytes::Bytes;
use http::header::{CONNECTION, HOST};
use http::{Method, Request, StatusCode};
use http_body_util::{BodyExt, Full, Limited};
use hyper::client::conn::http1;
use hyper_util::rt::TokioIo;

use crate::causes::with_causes;
use crate::security::handshake;

pub(crate) struct Call {
    pub(crate) method: Method,
    pub(crate) path: &'static str,
    pub(crate) body: Bytes,
    pub(crate) timeout: Duration,
    pub(crate) max_response_bytes: usize,
}

impl Call {
    /// Returns the response, or an error message about the node.
    pub(crate) async fn send(
        self,
        tls: Option<&MemberTls>,
        admin_address: &str,
    ) -> Result<(StatusCode, Bytes), String> {
        let timeout = self.timeout;
        let response = tokio::time::timeout(timeout, self.exchange(tls, admin_address)).await;
        response.map_err(|_| format!("it did not respond within {}ms", timeout.as_millis()))?
    }

    async fn exchange(self, tls: Option<&MemberTls>, admin_address: &str) -> Result<(StatusCode, Bytes), String> {
        let request = Request::builder().method(self.method).uri(self.path);
        let request = request.header(HOST, admin_address).header(CONNECTION, "close").body(Full::new(self.body));
        let request = request.map_err(|_| "its admin address is not `host:port`".to_owned())?;
        let stream = names::connect(admin_address, self.timeout)
            .await
            .map_err(|error| format!("it can't be reached: {error}"))?;
        let stream = handshake::connect(tls, stream).await.map_err(|error| error.to_string())?;
        let broken = |error: &dyn std::error::Error| format!("the HTTP request failed: {}", with_causes(error));
        let (mut sender, connection) = http1::Builder::new()
            .max_buf_size(self.max_response_bytes)
            .handshake(TokioIo::new(stream))
            .await
            .map_err(|error| broken(&error))?;
        let exchange = async {
            let response = sender.send_request(request).await.map_err(|error| broken(&error))?;
            let status = response.status();
            let body = Limited::new(response.into_body(), self.max_response_bytes).collect().await;
            body.map(|body| (status, body.to_bytes())).map_err(|error| broken(&*error))
        };
        // The connection is driven here and not by a task of its own, so that it ends with this request. The exchange
        // reports its errors.
        let mut connection = pin!(async {
            let _ = connection.await;
            std::future::pending::<()>().await;
        });
        tokio::select! {
            body = exchange => body,
            () = &mut connection => unreachable!("it stays pending after its end"),
        }
    }
}
