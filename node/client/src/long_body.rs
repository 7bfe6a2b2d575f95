//! Streams a large response body to the application.
//!
//! ```text
//!  member ─▶ read buffer of the connection ─▶ LongBody ─▶ parts that are not written yet ─▶ application
//!                                             └ waits while these have MAX_UNWRITTEN_BYTES
//! ```
//!
//! Memory use does not depend on the size of the response. A truncated response always ends with an error.

use std::fmt;
use std::io;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker, ready};

#[cfg(not(feature = "sidecar"))]
use crate::uncounted::Reservation;
#[cfg(feature = "sidecar")]
use annulus_http::Reservation;
use bytes::Bytes;
use http::uri::Authority;
use hyper::body::{Body, Frame, SizeHint};

/// Size of the read buffer of a connection to a member. This is also the maximum size of a part.
pub(crate) const READ_BUFFER_BYTES: usize = 64 * 1024;
/// Reading pauses while this many bytes are waiting to be written.
const MAX_UNWRITTEN_BYTES: usize = 64 * 1024;
/// Memory for a long body: parts that are not written yet, and two parts that the connection to the member reads ahead.
pub(crate) const LONG_BODY_BYTES: usize = MAX_UNWRITTEN_BYTES + 3 * READ_BUFFER_BYTES;

/// The body of a long response from a member.
#[derive(Debug)]
pub(crate) struct LongBody<B> {
    body: B,
    member: Authority,
    unwritten: Arc<Unwritten>,
    /// The request's slot in the in-flight limit.
    slot: Option<Reservation>,
}

/// Parts that the application's connection has not written yet.
#[derive(Debug)]
struct Unwritten {
    state: Mutex<State>,
    /// Returned when the last part is written.
    _memory: Option<Reservation>,
}

#[derive(Debug, Default)]
struct State {
    bytes: usize,
    /// The task that waits until a part is written.
    waiting: Option<Waker>,
}

struct Part {
    bytes: Bytes,
    unwritten: Arc<Unwritten>,
}

impl<B> LongBody<B> {
    /// The body of a response from this member. `memory` is for [`LONG_BODY_BYTES`].
    pub(crate) fn new(body: B, member: Authority, memory: Option<Reservation>) -> Self {
        let unwritten = Arc::new(Unwritten { state: Mutex::default(), _memory: memory });
        Self { body, member, unwritten, slot: None }
    }

    /// Returns the body and its member, for a caller that limits its memory itself.
    pub(crate) fn into_parts(self) -> (B, Authority) {
        (self.body, self.member)
    }

    /// Holds the request's slot until the member has sent the whole body.
    pub(crate) fn keep(self, slot: Reservation) -> Self {
        Self { slot: Some(slot), ..self }
    }
}

impl Unwritten {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Waits until another part may be read.
    fn poll_room(&self, cx: &Context<'_>) -> Poll<()> {
        let mut state = self.state();
        if state.bytes < MAX_UNWRITTEN_BYTES {
            return Poll::Ready(());
        }
        state.waiting = Some(cx.waker().clone());
        Poll::Pending
    }

    /// Wraps the bytes so that they count as unwritten until they are dropped.
    fn count(self: &Arc<Self>, bytes: Bytes) -> Bytes {
        self.state().bytes += bytes.len();
        Bytes::from_owner(Part { bytes, unwritten: Arc::clone(self) })
    }
}

impl AsRef<[u8]> for Part {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl Drop for Part {
    fn drop(&mut self) {
        let mut state = self.unwritten.state();
        state.bytes -= self.bytes.len();
        let waiting = state.waiting.take();
        drop(state);
        if let Some(waiting) = waiting {
            waiting.wake();
        }
    }
}

impl<B: Body<Data = Bytes, Error: fmt::Display> + Unpin> Body for LongBody<B> {
    type Data = Bytes;
    type Error = io::Error;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<io::Result<Frame<Bytes>>>> {
        ready!(self.unwritten.poll_room(cx));
        let Some(frame) = ready!(Pin::new(&mut self.body).poll_frame(cx)) else {
            self.slot = None;
            return Poll::Ready(None);
        };
        Poll::Ready(Some(match frame {
            Ok(frame) => Ok(frame.map_data(|bytes| self.unwritten.count(bytes))),
            Err(error) => {
                tracing::warn!(member = %self.member, %error, "a response was interrupted while it was being forwarded");
                Err(io::Error::other(format!("{}: {error}", self.member)))
            }
        }))
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;

    use annulus_http::Quota;
    use futures_util::{FutureExt, stream};
    use http_body_util::{BodyExt, StreamBody};
    use prometheus_client::metrics::gauge::Gauge;

    use super::*;

    #[tokio::test]
    async fn reading_pauses_until_earlier_parts_are_written() {
        let quota = Quota::new(LONG_BODY_BYTES, Gauge::default());
        let part = || Ok::<_, Infallible>(Frame::data(Bytes::from(vec![b'x'; MAX_UNWRITTEN_BYTES / 2])));
        let body = StreamBody::new(stream::iter([part(), part(), part()]));
        let mut body = LongBody::new(body, Authority::from_static("a:1"), quota.take(LONG_BODY_BYTES));
        let (first, second) = (body.frame().await, body.frame().await);
        assert!(first.is_some() && second.is_some());
        assert!(body.frame().now_or_never().is_none(), "two parts are not written yet");
        drop(first);
        let third = body.frame().await;
        assert!(third.is_some());
        drop(second);
        assert!(body.frame().await.is_none());
        drop(body);
        assert_eq!(quota.used(), LONG_BODY_BYTES, "the last part is not written yet");
        drop(third);
        assert_eq!(quota.used(), 0);
    }
}
