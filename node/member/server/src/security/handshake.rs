//! The start of a connection, on any port of a member.

use std::io;
use std::net::SocketAddr;

use annulus_http::Stream;
use annulus_tls::{MemberTls, Peer, Replayed, detect, explain};
use tokio::net::TcpStream;

use super::Security;
use super::audit::Event;

/// The protection of a connection.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Transport {
    Plain,
    /// With the identity in the client's certificate, if it has one.
    Tls(Option<Peer>),
}

impl Security {
    /// Runs the handshake if the client starts one. Also returns the bytes that were read from a plain connection. The caller limits the
    /// time.
    pub(crate) async fn accept(
        &self,
        mut stream: Stream,
        port: &'static str,
        source: Option<SocketAddr>,
    ) -> io::Result<(Stream, Vec<u8>, Transport)> {
        let Some(tls) = &self.tls else { return Ok((stream, Vec::new(), Transport::Plain)) };
        let (is_tls, opening) = detect(&mut stream).await?;
        if !is_tls {
            return Ok((stream, opening, Transport::Plain));
        }
        // Without the box, the handshake would keep its memory as long as the connection lasts.
        let (stream, peer) = Box::pin(tls.accept(Replayed::new(opening, stream))).await.inspect_err(|error| {
            let reason = explain(error).or_else(|| (error.kind() == io::ErrorKind::Other).then(|| error.to_string()));
            if let Some(reason) = reason {
                self.audit.rejected(Event { port, source, ..Event::default() }, &format!("TLS handshake: {reason}"));
            }
        })?;
        Ok((Stream::Tls(Box::new(stream)), Vec::new(), Transport::Tls(peer)))
    }
}

/// Starts TLS on a connection to another member, if there is `tls`. The caller limits the time.
pub(crate) async fn connect(tls: Option<&MemberTls>, stream: TcpStream) -> io::Result<Stream> {
    let Some(tls) = tls else { return Ok(Stream::Tcp(stream)) };
    match Box::pin(tls.connect(stream)).await {
        Ok(stream) => Ok(Stream::Tls(Box::new(stream))),
        Err(error) => {
            let reason = explain(&error).unwrap_or_else(|| error.to_string());
            Err(io::Error::other(format!("the TLS handshake failed: {reason}")))
        }
    }
}
