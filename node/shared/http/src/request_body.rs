//! The body of a request. With HTTP/2, its connection can take the frames that the handler has not read, and join them in one buffer.
//!
//! h2 needs hundreds of bytes for each unread frame, and ends a connection that has many small ones. A gRPC client sends a frame for each
//! renewal of a lease, also while the handler waits for a leader.

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use http::Version;
use hyper::body::{Body, Frame, Incoming, SizeHint};
use tokio::runtime::Handle;
use tokio::sync::mpsc;
use tokio::time::timeout;

use crate::frame;

/// Limit on the joined bytes of one connection. Flow control no longer counts them. Beyond it, the largest body fails.
pub const MAX_JOINED_BYTES: usize = 2 << 20;
/// A dropped stream is read until it is silent for this time. A gRPC client closes it when it gets the end of the response.
const DISCARD_TIMEOUT: Duration = Duration::from_secs(2);

/// The reason why a body has ended early.
#[derive(Debug, thiserror::Error)]
pub enum BodyError {
    #[error(transparent)]
    Connection(#[from] hyper::Error),
    #[error("over {MAX_JOINED_BYTES} bytes in small frames were waiting on this connection")]
    Backlog,
}

/// The body of a request.
#[derive(Debug)]
pub struct RequestBody(Inner);

#[derive(Debug)]
enum Inner {
    Plain(Incoming),
    Shared(Arc<Mutex<Shared>>),
    /// The messages of a WebSocket.
    Messages(mpsc::Receiver<Bytes>),
}

#[derive(Debug)]
struct Shared {
    /// `None` after its end.
    rest: Option<Incoming>,
    joined: BytesMut,
    /// It follows the joined bytes.
    error: Option<BodyError>,
    /// The task that has last waited for a frame.
    waker: Waker,
    /// Whether further frames are dropped.
    is_discarded: bool,
    /// Whether a frame was dropped since the last check.
    is_active: bool,
}

/// The bodies of an HTTP/2 connection.
#[derive(Debug, Default)]
pub(crate) struct OpenBodies(Mutex<Vec<Weak<Mutex<Shared>>>>);

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl OpenBodies {
    pub(crate) fn add(&self, body: Incoming) -> RequestBody {
        if body.is_end_stream() {
            return body.into();
        }
        let shared = Shared {
            rest: Some(body),
            joined: BytesMut::new(),
            error: None,
            waker: Waker::noop().clone(),
            is_discarded: false,
            is_active: false,
        };
        let (shared, mut bodies) = (Arc::new(Mutex::new(shared)), lock(&self.0));
        if bodies.len() == bodies.capacity() {
            bodies.retain(|body| body.strong_count() > 0);
            let open = bodies.len();
            bodies.reserve(open);
        }
        bodies.push(Arc::downgrade(&shared));
        RequestBody(Inner::Shared(shared))
    }

    /// Takes all unread frames from h2.
    pub(crate) fn join_frames(&self) {
        let open = Vec::from_iter(lock(&self.0).iter().filter_map(Weak::upgrade));
        let mut sizes = Vec::from_iter(open.iter().map(|body| (lock(body).join_frames(), body)));
        sizes.sort_unstable_by_key(|(bytes, _)| *bytes);
        let mut total = 0;
        for (bytes, body) in sizes {
            total += bytes;
            if total > MAX_JOINED_BYTES {
                let mut body = lock(body);
                (body.joined, body.error, body.is_discarded) = (BytesMut::new(), Some(BodyError::Backlog), true);
                body.waker.wake_by_ref();
            }
        }
    }
}

impl Shared {
    /// Returns the number of joined bytes. h2 has already woken the handler for them.
    fn join_frames(&mut self) -> usize {
        while let Some(rest) = &mut self.rest
            && let Poll::Ready(next) = Pin::new(rest).poll_frame(&mut Context::from_waker(&self.waker))
        {
            match next {
                Some(Ok(_)) if self.is_discarded => self.is_active = true,
                // No handler reads trailers.
                Some(Ok(frame)) => self.joined.extend_from_slice(&frame.into_data().unwrap_or_default()),
                end => {
                    (self.rest, self.error) =
                        (None, self.error.take().or(end.and_then(Result::err).map(BodyError::from)))
                }
            }
        }
        self.joined.len()
    }

    fn poll_frame(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        if !self.joined.is_empty() {
            // A copy, so that an idle stream does not keep the buffer.
            let part = Bytes::copy_from_slice(&self.joined.split_to(self.joined.len().min(frame::MAX_BYTES)));
            if self.joined.is_empty() {
                self.joined = BytesMut::new();
            }
            return Poll::Ready(Some(Ok(Frame::data(part))));
        }
        let Some(rest) = self.rest.as_mut().filter(|_| !self.is_discarded) else {
            return Poll::Ready(self.error.take().map(Err));
        };
        let next = Pin::new(rest).poll_frame(cx).map_err(BodyError::from);
        match next {
            Poll::Pending => self.waker.clone_from(cx.waker()),
            Poll::Ready(Some(Ok(_))) => {}
            Poll::Ready(_) => self.rest = None,
        }
        next
    }
}

/// Keeps reading the rest of a stream. h2 would count each small frame of a dropped body for the life of the connection.
impl Drop for RequestBody {
    fn drop(&mut self) {
        let Inner::Shared(shared) = &self.0 else { return };
        let mut body = lock(shared);
        let is_stream =
            body.rest.as_ref().is_some_and(|rest| !rest.is_end_stream() && rest.size_hint().exact().is_none());
        if is_stream && let Ok(runtime) = Handle::try_current() {
            (body.joined, body.is_discarded) = (BytesMut::new(), true);
            drop(body);
            runtime.spawn(discard(Arc::clone(shared)));
        }
    }
}

/// This task can run late. It keeps the body among the open ones, so that the connection also discards its frames.
async fn discard(shared: Arc<Mutex<Shared>>) {
    let mut poll_end = |cx: &mut Context<'_>| {
        let mut body = lock(&shared);
        body.waker.clone_from(cx.waker());
        body.join_frames();
        if body.rest.is_none() { Poll::Ready(()) } else { Poll::Pending }
    };
    loop {
        let has_ended = timeout(DISCARD_TIMEOUT, poll_fn(&mut poll_end)).await.is_ok();
        if has_ended || !std::mem::take(&mut lock(&shared).is_active) {
            return;
        }
    }
}

impl RequestBody {
    /// Creates a body that has the messages of a channel.
    pub fn of_messages(messages: mpsc::Receiver<Bytes>) -> Self {
        Self(Inner::Messages(messages))
    }

    /// Whether the body can continue after the response has started. With HTTP/1, that needs a WebSocket.
    pub fn is_duplex(&self, version: Version) -> bool {
        version == Version::HTTP_2 || matches!(self.0, Inner::Messages(_))
    }
}

impl From<Incoming> for RequestBody {
    fn from(body: Incoming) -> Self {
        Self(Inner::Plain(body))
    }
}

impl Body for RequestBody {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        match &mut self.0 {
            Inner::Plain(body) => Pin::new(body).poll_frame(cx).map_err(BodyError::from),
            Inner::Shared(shared) => lock(shared).poll_frame(cx),
            Inner::Messages(messages) => messages.poll_recv(cx).map(|message| Some(Ok(Frame::data(message?)))),
        }
    }

    fn is_end_stream(&self) -> bool {
        match &self.0 {
            Inner::Plain(body) => body.is_end_stream(),
            Inner::Messages(_) => false,
            Inner::Shared(shared) => {
                let Shared { rest, joined, error, .. } = &*lock(shared);
                joined.is_empty() && error.is_none() && rest.as_ref().is_none_or(Incoming::is_end_stream)
            }
        }
    }

    fn size_hint(&self) -> SizeHint {
        match &self.0 {
            Inner::Plain(body) => body.size_hint(),
            Inner::Messages(_) => SizeHint::default(),
            Inner::Shared(shared) => {
                let Shared { rest, joined, .. } = &*lock(shared);
                let unread = rest.as_ref().map_or(Some(0), |rest| rest.size_hint().exact());
                unread.map_or_else(SizeHint::default, |bytes| SizeHint::with_exact(bytes + joined.len() as u64))
            }
        }
    }
}
