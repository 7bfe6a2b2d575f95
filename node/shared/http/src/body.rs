//! Bodies of responses: complete, or in parts that are produced while the client reads.

use std::fmt;
use std::io;
use std::pin::Pin;
use std::sync::{Arc, Weak};
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use futures_util::{Stream, StreamExt, stream};
use http::HeaderMap;
use hyper::body::{Body as HttpBody, Frame, SizeHint};
use tokio::sync::{mpsc, oneshot};

use crate::part::Part;
use crate::patience::Patience;
use crate::unread_parts::{PART_BYTES, Turn, UnreadParts};

/// The body of a response.
#[derive(Default)]
pub struct Body {
    inner: Inner,
    /// Counts the parts, for HTTP/2.
    unread: Option<Arc<UnreadParts>>,
    /// The request's turn. It moves into the last part of a complete body.
    turn: Option<Turn>,
    trailers: Option<Trailers>,
}

/// The fields that follow a body over HTTP/2.
#[derive(Debug)]
pub enum Trailers {
    Fixed(fn() -> HeaderMap),
    /// The fields are known only at the end. If the sender is dropped, the response is aborted.
    Later(oneshot::Receiver<HeaderMap>),
}

enum Inner {
    Whole(Bytes),
    Parts(Pin<Box<dyn Stream<Item = io::Result<Bytes>> + Send>>),
    /// The parts of a [`crate::Sink`].
    Sink(mpsc::Receiver<Part>, Patience),
}

impl Default for Inner {
    fn default() -> Self {
        Self::Whole(Bytes::new())
    }
}

impl Body {
    /// No body.
    pub fn empty() -> Self {
        Self::default()
    }

    /// A body that is produced while the client reads it. An error ends the connection, so that the client notices the missing rest.
    pub fn stream(parts: impl Stream<Item = io::Result<Bytes>> + Send + 'static) -> Self {
        Self { inner: Inner::Parts(Box::pin(parts)), ..Self::default() }
    }

    /// The same body, followed by trailers.
    pub fn with_trailers(self, trailers: Trailers) -> Self {
        Self { trailers: Some(trailers), ..self }
    }

    fn poll_trailers(&mut self, cx: &mut Context<'_>) -> Poll<Option<io::Result<Frame<Bytes>>>> {
        self.inner = Inner::default();
        let fields = match &mut self.trailers {
            None => return Poll::Ready(None),
            Some(Trailers::Fixed(fields)) => Ok(fields()),
            Some(Trailers::Later(fields)) => ready!(Pin::new(fields).poll(cx)).map_err(io::Error::other),
        };
        self.trailers = None;
        Poll::Ready(Some(fields.map(Frame::trailers)))
    }

    pub(crate) fn of_sink(parts: mpsc::Receiver<Part>, patience: Patience) -> Self {
        Self { inner: Inner::Sink(parts, patience), ..Self::default() }
    }

    /// If this is the body of a sink, returns its parts. The body then never sends anything, and never ends.
    pub(crate) fn take_sink(&mut self) -> Option<(mpsc::Receiver<Part>, Patience)> {
        match std::mem::take(&mut self.inner) {
            Inner::Sink(parts, patience) => {
                *self = Self::stream(stream::pending());
                Some((parts, patience))
            }
            other => {
                self.inner = other;
                None
            }
        }
    }

    /// If this body is a stream, returns a reference that is alive until the stream has ended or is dropped.
    pub(crate) fn track_stream(&mut self) -> Option<Weak<()>> {
        let Inner::Parts(parts) = &mut self.inner else { return None };
        let (alive, inner) = (Arc::new(()), std::mem::replace(parts, Box::pin(stream::empty())));
        let tracker = Arc::downgrade(&alive);
        *parts = Box::pin(inner.inspect(move |_| _ = &alive));
        Some(tracker)
    }

    /// The same body, whose parts count as unread until they are sent. A sink needs no turn, because it has one part at a time.
    pub(crate) fn counted(self, unread: Arc<UnreadParts>, mut turn: Option<Turn>) -> Self {
        if let Inner::Sink(_, patience) = &self.inner {
            unread.set_patience(patience.clone());
            turn = None;
        }
        Self { unread: Some(unread), turn, ..self }
    }
}

impl From<Bytes> for Body {
    fn from(bytes: Bytes) -> Self {
        Self { inner: Inner::Whole(bytes), ..Self::default() }
    }
}

impl fmt::Debug for Body {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.inner {
            Inner::Whole(bytes) => write!(f, "Body({} bytes)", bytes.len()),
            Inner::Parts(_) | Inner::Sink(..) => f.write_str("Body(stream)"),
        }
    }
}

impl HttpBody for Body {
    type Data = Bytes;
    type Error = io::Error;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<io::Result<Frame<Bytes>>>> {
        let Self { inner, unread, turn, .. } = &mut *self;
        let part = match inner {
            Inner::Whole(bytes) if bytes.is_empty() => None,
            Inner::Whole(bytes) if unread.is_some() => Some(Ok(bytes.split_to(bytes.len().min(PART_BYTES)))),
            Inner::Whole(bytes) => Some(Ok(std::mem::take(bytes))),
            Inner::Parts(parts) => ready!(parts.as_mut().poll_next(cx)),
            Inner::Sink(parts, _) => ready!(parts.poll_recv(cx)).map(|part| Ok(part.bytes)),
        };
        let Some(part) = part else { return self.poll_trailers(cx) };
        let turn = turn.take_if(|_| matches!(inner, Inner::Whole(rest) if rest.is_empty()));
        let count = |part| match unread {
            Some(unread) => unread.add(part, matches!(inner, Inner::Sink(..)), turn),
            None => part,
        };
        Poll::Ready(Some(part.map(count).map(Frame::data)))
    }

    fn is_end_stream(&self) -> bool {
        self.trailers.is_none() && matches!(&self.inner, Inner::Whole(bytes) if bytes.is_empty())
    }

    fn size_hint(&self) -> SizeHint {
        match &self.inner {
            Inner::Whole(bytes) if self.trailers.is_none() => SizeHint::with_exact(bytes.len() as u64),
            _ => SizeHint::default(),
        }
    }
}
