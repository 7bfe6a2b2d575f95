//! TLS connections for hyper's pool, and the causes of failed handshakes.

use std::error::Error;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use annulus_net::names::Resolver;
use annulus_tls::{ClientStream, Connector};
use http::Uri;
use hyper::rt::{Read, ReadBufCursor, Write};
use hyper_util::client::legacy::connect::{Connected, Connection, HttpConnector};
use hyper_util::rt::TokioIo;
use tokio::net::TcpStream;
use tokio::time::{Instant, timeout};
use tokio_rustls::rustls::{self, AlertDescription};
use tower_service::Service;

use crate::connection::Failure;

const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Debug, Clone)]
pub(super) struct HttpsConnector {
    pub(super) tcp: HttpConnector<Resolver>,
    pub(super) tls: Connector,
    /// Whether responses have a [`ConnectedAt`], which costs three allocations for each.
    pub(super) reports_age: bool,
}

pub(super) struct Stream {
    io: TokioIo<ClientStream<TcpStream>>,
    reports_age: bool,
}

/// Start of the connection of a response.
#[derive(Debug, Clone, Copy)]
pub(super) struct ConnectedAt(pub(super) Instant);

impl Service<Uri> for HttpsConnector {
    type Response = Stream;
    type Error = Box<dyn Error + Send + Sync>;
    type Future = Pin<Box<dyn Future<Output = Result<Stream, Self::Error>> + Send>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
        self.tcp.poll_ready(context).map_err(Into::into)
    }

    fn call(&mut self, uri: Uri) -> Self::Future {
        let (connecting, tls, reports_age) = (self.tcp.call(uri.clone()), self.tls.clone(), self.reports_age);
        Box::pin(async move {
            let handshake = tls.connect(uri.host().unwrap_or_default(), connecting.await?.into_inner());
            let ended = timeout(HANDSHAKE_TIMEOUT, handshake).await;
            let stream = ended.map_err(|_| format!("no TLS handshake within {HANDSHAKE_TIMEOUT:?}"))??;
            Ok(Stream { io: TokioIo::new(stream), reports_age })
        })
    }
}

/// The cause of a failed handshake. `None` for all other errors, because the member may have read the request then.
pub(crate) fn handshake_failure(error: &hyper_util::client::legacy::Error) -> Option<Failure> {
    let mut causes = std::iter::successors(error.source(), |cause| (*cause).source());
    let cause = causes.find_map(|cause| cause.downcast_ref::<io::Error>())?;
    match cause.get_ref()?.downcast_ref()? {
        rustls::Error::AlertReceived(alert) if let Some(reason) = rejection(*alert) => {
            Some(Failure::Tls(format!("the member rejected the client certificate: {reason}")))
        }
        _ if !error.is_connect() => None,
        rustls::Error::InvalidMessage(_) => Some(Failure::PlainResponse),
        _ => annulus_tls::explain(cause).map(Failure::Tls),
    }
}

/// Returns the reason why the client's certificate was rejected. With TLS 1.3, this alert arrives instead of the first
/// response.
fn rejection(alert: AlertDescription) -> Option<&'static str> {
    match alert {
        AlertDescription::UnknownCA | AlertDescription::DecryptError => Some("it does not trust its CA"),
        AlertDescription::CertificateExpired => Some("it has expired or is not valid yet"),
        AlertDescription::CertificateRequired => Some("it is missing"),
        AlertDescription::BadCertificate
        | AlertDescription::CertificateUnknown
        | AlertDescription::UnsupportedCertificate => Some("it is not valid for clients"),
        _ => None,
    }
}

impl Connection for Stream {
    fn connected(&self) -> Connected {
        if self.reports_age { Connected::new().extra(ConnectedAt(Instant::now())) } else { Connected::new() }
    }
}

impl Read for Stream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: ReadBufCursor<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_read(context, buffer)
    }
}

impl Write for Stream {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.io).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        parts: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.io).poll_write_vectored(context, parts)
    }

    fn is_write_vectored(&self) -> bool {
        self.io.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_shutdown(context)
    }
}
