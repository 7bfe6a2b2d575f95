//! Passes parts from a task to a response body, for watches. Only one part is unsent at a time, because hyper would otherwise buffer
//! hundreds of kilobytes for each slow client.

use std::sync::Arc;

use bytes::Bytes;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};

use crate::body::Body;
use crate::part::Part;
use crate::patience::Patience;

/// The sending side of a response body.
#[derive(Debug, Clone)]
pub struct Sink {
    parts: mpsc::Sender<Part>,
    /// Has a permit while no part is unsent.
    window: Arc<Semaphore>,
}

/// Shows whether a sink has an unsent part. Unlike a clone of the sink, it does not delay the end of the body.
#[derive(Debug, Clone)]
pub struct Backlog(Arc<Semaphore>);

impl Backlog {
    /// Whether all parts are written to the socket.
    pub fn is_empty(&self) -> bool {
        self.0.available_permits() > 0
    }
}

struct Unsent {
    text: Bytes,
    _permit: OwnedSemaphorePermit,
}

impl AsRef<[u8]> for Unsent {
    fn as_ref(&self) -> &[u8] {
        &self.text
    }
}

impl Sink {
    /// Creates a sink, and a body that ends when the sink is dropped. With HTTP/1, the connection ends with the body.
    pub fn new(patience: Patience) -> (Self, Body) {
        let (parts, receiver) = mpsc::channel(1);
        (Self { parts, window: Arc::new(Semaphore::new(1)) }, Body::of_sink(receiver, patience))
    }

    /// Returns a view for other tasks.
    pub fn backlog(&self) -> Backlog {
        Backlog(Arc::clone(&self.window))
    }

    /// Waits until the previous part is written to the socket.
    pub async fn ready(&self) {
        drop(self.window.acquire().await);
    }

    /// Sends a part after the previous one. With HTTP/1.1, it is one chunk, unless it continues an earlier one.
    pub async fn send(&self, text: Bytes) {
        self.send_start(text, 0).await;
    }

    /// Sends a part whose chunk also has the next `following_bytes`. Some clients parse each chunk as one message.
    pub async fn send_start(&self, text: Bytes, following_bytes: usize) {
        let _permit = Arc::clone(&self.window).acquire_owned().await.expect("the semaphore is never closed");
        // This fails only if the client is gone, which `closed` reports.
        let _ = self.parts.try_send(Part { bytes: Bytes::from_owner(Unsent { text, _permit }), following_bytes });
    }

    /// Waits until the client is gone.
    pub async fn closed(&self) {
        self.parts.closed().await;
    }
}
