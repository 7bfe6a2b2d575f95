//! TLS and plain HTTP on the same port.

use std::time::Duration;

use annulus_tls::{Replayed, ServerTls, detect};
use tokio::time::timeout;

use crate::connection::Stream;
use crate::server::Accepted;

impl Accepted {
    /// Runs the TLS handshake if there is a certificate and the client starts one. Returns `None` if that fails or exceeds `limit`.
    pub async fn with_optional_tls(self, tls: Option<ServerTls>, limit: Duration) -> Option<Self> {
        let Some(tls) = tls else { return Some(self) };
        let handshake = move |mut stream: Stream| async move {
            let (is_tls, opening) = detect(&mut stream).await?;
            if !is_tls {
                return Ok((stream, opening, ()));
            }
            let stream = tls.accept(Replayed::new(opening, stream)).await?;
            Ok((Stream::Tls(Box::new(stream)), Vec::new(), ()))
        };
        // Without the box, every connection would keep the memory of a handshake.
        let result = Box::pin(timeout(limit, self.after_handshake(handshake))).await.ok()?;
        let (accepted, ()) = result.inspect_err(|error| tracing::debug!(%error, "a TLS handshake failed")).ok()?;
        Some(accepted)
    }
}
