//! Locks that last as long as the connection of the client.
//!
//! ```text
//! POST {"renewal": "connection", …} ─▶ granted ─▶ 200, a line of JSON with the token, and the response stays open
//!                                                   ├─ the client closes the connection, or dies ─▶ released
//!                                                   └─ the lock is lost, the sidecar stops ─▶ a line with the reason, and the end
//! ```
//!
//! These locks are not saved in the state file, because connections do not survive a restart.

use annulus_api::sidecar::LockLost;
use annulus_http::response::{Response, content};
use annulus_http::{Body, Reservation};
use bytes::Bytes;
use futures_util::{FutureExt, StreamExt, stream};
use tokio::sync::watch;

use crate::lock::Lock;
use crate::request::json;

/// Builds a response that starts with the grant and stays open while the lock is held. `slot` accounts for the
/// connection.
pub(super) fn response(
    lock: Lock,
    granted: &Bytes,
    mut stopping: watch::Receiver<bool>,
    slot: Reservation,
) -> Response {
    let first = Bytes::from([granted.trim_ascii_end(), b"\n"].concat());
    let end = async move {
        let _slot = slot;
        let reason = tokio::select! {
            loss = lock.lost() => loss.to_string(),
            // Cannot fail, because the `Edge` that serves this response owns the sender.
            _ = stopping.wait_for(|stop| *stop) => "the sidecar is stopping".to_owned(),
        };
        // If this fails, the lock is free when its lease ends.
        let _ = lock.release().await;
        Ok(Bytes::from([&json(&LockLost { lost: reason })[..], b"\n"].concat()))
    };
    content("application/x-ndjson", Body::stream(stream::iter([Ok(first)]).chain(end.into_stream())))
}
