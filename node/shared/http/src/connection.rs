//! A connection, with the timeouts that hyper does not have.
//!
//! - A request head must arrive within `header` of its first byte. An idle connection is closed after `idle`. (hyper's own header
//!   timeout does not distinguish the two, and creates a timer for every request.)
//! - An HTTP/2 client must send its preface within `header`. After that, hyper sends pings.
//! - A client that does not read its response for `write` is disconnected. Progress resets this time. With HTTP/2, progress of any
//!   response counts (see `UnreadParts`). Watches are an exception (see `Patience`).
//! - The bytes of HTTP/1 pass through `Framing`, which rejects ambiguous requests.
//! - hyper responds to a head that it cannot parse without a body. This response is held back, so that the server can send the reason.
//!
//! One timer serves the reads of a connection. It is set to the earliest deadline and checked again when it fires. hyper returns the
//! stream at the end, so that a client that is still sending can read its response: closing a socket with unread bytes resets the
//! connection, and the response would be lost.

use std::fmt;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use http::header::CACHE_CONTROL;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::{TcpStream, UnixStream};
use tokio::sync::futures::Notified;
use tokio::sync::{Notify, oneshot};
use tokio::time::{Instant, Sleep, sleep_until};

use crate::closable::Closable;
use crate::frame;
use crate::framing::{Fault, Framing};
use crate::handover::Handover;
use crate::quota::Reservation;
use crate::response::Response;
use crate::unread_parts::{Turn, UnreadParts};

/// The transport of a connection.
pub enum Stream {
    /// A client on the network.
    Tcp(TcpStream),
    /// TCP that another thread can close.
    Closable(Closable),
    /// A client on the same machine.
    Unix(UnixStream),
    /// An encrypted connection.
    Tls(Box<dyn Encrypted>),
}

/// A stream that encrypts what it sends.
pub trait Encrypted: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Encrypted for T {}

impl fmt::Debug for Stream {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Tcp(_) | Self::Closable(_) => "Tcp",
            Self::Unix(_) => "Unix",
            Self::Tls(_) => "Tls",
        })
    }
}

/// Longest response without a body that hyper writes itself.
const MAX_AUTOMATIC_BYTES: usize = 256;

/// The head and the body of a response up to this size are copied into one buffer. Linux sends that faster than two.
const MAX_JOINED_BYTES: usize = 1024;

/// Timeouts of a connection.
#[derive(Debug, Clone, Copy)]
pub struct Timeouts {
    /// For a request head, from its first byte.
    pub header: Duration,
    /// For a client that does not read its response.
    pub write: Duration,
    /// For a connection without requests and responses.
    pub idle: Duration,
    /// For a rejected client to read the reason.
    pub linger: Duration,
}

/// State that the handler of a connection and its stream share.
#[derive(Debug)]
pub struct Connection {
    state: Mutex<State>,
    source: Option<SocketAddr>,
    /// `None` for HTTP/1, where a client that does not read blocks the writes.
    unread: Option<Arc<UnreadParts>>,
    /// Notified when hyper has sent the head of a [`Handover`].
    head_sent: Notify,
    /// See [`Self::go_away`].
    pub(crate) going_away: Notify,
    /// See [`Self::abort`].
    aborted: Notify,
}

#[derive(Debug)]
struct State {
    /// `None` for HTTP/2, whose frames have lengths of their own.
    framing: Option<Framing>,
    /// Missing bytes of the HTTP/2 preface. hyper sends pings only after it has received all of it.
    preface_left: usize,
    /// Requests that the handler has received.
    received: u64,
    /// Requests that have their response, or whose client is gone.
    answered: u64,
    /// Alive while the last response of HTTP/1 is a stream that has not ended. It may send nothing for any time.
    open_stream: Weak<()>,
    /// Time of the last byte in either direction. Not changed by further bytes of a request head.
    active_at: Instant,
    lingers: bool,
    returned: Option<Returned>,
    /// Its place in a quota of connections.
    place: Option<Reservation>,
    handover: Option<Handover>,
    upgrade: Option<oneshot::Sender<Upgraded>>,
}

/// A stream that continues with another protocol.
#[derive(Debug)]
#[cfg_attr(not(feature = "websocket"), expect(dead_code, reason = "there is no other protocol"))]
pub(crate) struct Upgraded {
    pub(crate) stream: Stream,
    pub(crate) write_timeout: Duration,
    /// It keeps the place in the quota.
    pub(crate) connection: Arc<Connection>,
}

/// A stream that hyper has dropped.
#[derive(Debug)]
pub(crate) struct Returned {
    pub(crate) stream: Stream,
    /// hyper's last write, if it may be the response to an unparsable head. It has not been sent.
    pub(crate) held_back: Vec<u8>,
    /// Whether the client may still be sending.
    pub(crate) lingers: bool,
}

impl Connection {
    pub(crate) fn new(is_http1: bool, source: Option<SocketAddr>) -> Arc<Self> {
        Arc::new(Self {
            source,
            state: Mutex::new(State {
                framing: is_http1.then(Framing::new),
                preface_left: if is_http1 { 0 } else { frame::PREFACE_BYTES },
                received: 0,
                answered: 0,
                open_stream: Weak::new(),
                active_at: Instant::now(),
                lingers: false,
                returned: None,
                place: None,
                handover: None,
                upgrade: None,
            }),
            unread: (!is_http1).then(UnreadParts::new),
            head_sent: Notify::new(),
            going_away: Notify::new(),
            aborted: Notify::new(),
        })
    }

    /// Address of the client; `None` for a Unix socket.
    pub fn source(&self) -> Option<SocketAddr> {
        self.source
    }

    /// Counts the connection in another quota from now on, and frees its place in the previous one.
    pub fn replace_place(&self, place: Reservation) {
        self.state().place = Some(place);
    }

    /// Asks an HTTP/2 client to send further requests on a new connection. Open requests continue.
    pub fn go_away(&self) {
        self.going_away.notify_one();
    }

    /// Closes a connection that sends the body of a sink, also while its client does not read. Its other requests fail.
    pub fn abort(&self) {
        self.aborted.notify_one();
    }

    /// Waits for [`Self::abort`].
    pub(crate) fn aborted(&self) -> Notified<'_> {
        self.aborted.notified()
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Counts a request that the handler receives. Returns the fault of its head.
    pub(crate) fn receive(&self) -> Option<Fault> {
        let mut state = self.state();
        state.received += 1;
        state.framing.as_ref()?.fault(state.received)
    }

    /// Counts a request that has its response, or whose client is gone.
    pub(crate) fn answered(&self) {
        let mut state = self.state();
        state.answered += 1;
        state.active_at = Instant::now();
    }

    /// Suspends the idle timeout until the stream of a response has ended.
    pub(crate) fn set_open_stream(&self, stream: Weak<()>) {
        self.state().open_stream = stream;
    }

    /// Waits for a turn. HTTP/1 needs none, because it has one request at a time.
    pub(crate) async fn turn(&self) -> Option<Turn> {
        Some(self.unread.as_ref()?.turn().await)
    }

    /// Makes the response's body count as unread until the client has read it.
    pub(crate) fn count_unread(&self, response: Response, turn: Option<Turn>) -> Response {
        match &self.unread {
            Some(unread) => response.map(|body| body.counted(Arc::clone(unread), turn)),
            None => response,
        }
    }

    /// Makes the server send the body of the current response itself.
    pub(crate) fn hand_over(&self, handover: Handover) {
        self.state().handover = Some(handover);
    }

    /// Requests the stream after the current response, which must have the status 101.
    #[cfg(feature = "websocket")]
    pub(crate) fn upgrade(&self) -> oneshot::Receiver<Upgraded> {
        let (sender, receiver) = oneshot::channel();
        self.state().upgrade = Some(sender);
        receiver
    }

    pub(crate) fn take_upgrade(&self) -> Option<oneshot::Sender<Upgraded>> {
        self.state().upgrade.take()
    }

    /// Waits until hyper has sent everything before the body of a handover.
    pub(crate) async fn handed_over(&self) -> Option<Handover> {
        self.head_sent.notified().await;
        self.state().handover.take()
    }

    /// After the connection has ended, lets the client finish sending, so that it can read its response.
    pub(crate) fn linger(&self) {
        self.state().lingers = true;
    }

    /// The stream, after hyper has dropped it.
    pub(crate) fn returned(&self) -> Option<Returned> {
        self.state().returned.take()
    }

    /// End of the wait for more bytes. `None` for HTTP/1 during a body or a response, which have their own timeouts, and for HTTP/2 while
    /// the client has read everything.
    fn read_deadline(&self, timeouts: &Timeouts, cx: &Context<'_>) -> Option<Instant> {
        let state = self.state();
        let Some(framing) = &state.framing else {
            if state.preface_left > 0 {
                return Some(state.active_at + timeouts.header);
            }
            return self.unread.as_ref()?.deadline(timeouts.write, cx);
        };
        if framing.is_mid_head() {
            Some(state.active_at + timeouts.header)
        } else if framing.heads() == state.answered && state.open_stream.strong_count() == 0 {
            Some(state.active_at + timeouts.idle)
        } else {
            None
        }
    }

    fn received_bytes(&self, bytes: &[u8]) {
        let state = &mut *self.state();
        let Some(framing) = &mut state.framing else {
            state.preface_left = state.preface_left.saturating_sub(bytes.len());
            return;
        };
        let was_mid_head = framing.is_mid_head();
        framing.scan(bytes);
        if framing.is_mid_head() && !was_mid_head {
            state.active_at = Instant::now();
        }
    }

    fn sent_bytes(&self) {
        let state = &mut *self.state();
        // The settings that the server sends first do not extend the time for the preface.
        if state.preface_left == 0 {
            state.active_at = Instant::now();
        }
    }
}

/// A stream with its timeouts.
pub(crate) struct TimedStream {
    stream: Option<Stream>,
    /// Bytes that were read to detect the version of HTTP. hyper reads them first.
    opening: Vec<u8>,
    connection: Arc<Connection>,
    timeouts: Timeouts,
    read_timer: Option<Pin<Box<Sleep>>>,
    write_timer: Option<Pin<Box<Sleep>>>,
    /// See [`Returned::held_back`]. hyper neither reads nor writes after such a response, so anything else is sent when it does.
    held_back: Vec<u8>,
}

impl TimedStream {
    pub(crate) fn new(stream: Stream, opening: Vec<u8>, connection: Arc<Connection>, timeouts: Timeouts) -> Self {
        let (read_timer, write_timer, held_back) = (None, None, Vec::new());
        Self { stream: Some(stream), opening, connection, timeouts, read_timer, write_timer, held_back }
    }

    fn stream(&mut self) -> Pin<&mut Stream> {
        Pin::new(self.stream.as_mut().expect("only Drop takes it"))
    }

    /// Sends what was held back.
    fn poll_release(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        while !self.held_back.is_empty() {
            let held_back = std::mem::take(&mut self.held_back);
            let result = self.stream().poll_write(cx, &held_back);
            self.held_back = held_back;
            let written = ready!(self.time_write(cx, result))?;
            self.held_back.drain(..written);
        }
        Poll::Ready(Ok(()))
    }

    fn poll_read_deadline(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let deadline = self.connection.read_deadline(&self.timeouts, cx);
        // hyper does not poll again when a response is sent and the connection becomes idle. So the timer also runs without a
        // deadline, and an idle connection is closed after at most twice the idle timeout.
        let check_at = deadline.unwrap_or_else(|| Instant::now() + self.timeouts.idle);
        let timer = self.read_timer.get_or_insert_with(|| Box::pin(sleep_until(check_at)));
        // A later deadline is noticed when the timer fires. Only an earlier one changes the timer.
        if timer.deadline() > check_at {
            timer.as_mut().reset(check_at);
        }
        while timer.as_mut().poll(cx).is_ready() {
            if deadline.is_some_and(|deadline| deadline <= timer.deadline()) {
                return Poll::Ready(Err(io::ErrorKind::TimedOut.into()));
            }
            timer.as_mut().reset(check_at);
        }
        Poll::Pending
    }

    /// Returns the result of a write, or an error if the write has been pending for too long.
    fn time_write(&mut self, cx: &mut Context<'_>, result: Poll<io::Result<usize>>) -> Poll<io::Result<usize>> {
        if result.is_ready() {
            self.write_timer = None;
            self.connection.sent_bytes();
            return result;
        }
        self.poll_write_deadline(cx)
    }

    /// Applies the write timeout to a flush. Only TLS has bytes to flush.
    fn time_flush(&mut self, cx: &mut Context<'_>, result: Poll<io::Result<()>>) -> Poll<io::Result<()>> {
        if result.is_pending() {
            return self.poll_write_deadline(cx);
        }
        if matches!(self.stream, Some(Stream::Tls(_))) {
            self.write_timer = None;
        }
        result
    }

    fn poll_write_deadline<T>(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<T>> {
        let timeout = self.timeouts.write;
        let timer = self.write_timer.get_or_insert_with(|| Box::pin(sleep_until(Instant::now() + timeout)));
        loop {
            ready!(timer.as_mut().poll(cx));
            if !self.connection.unread.as_ref().is_some_and(|unread| unread.tolerates(timeout)) {
                return Poll::Ready(Err(io::ErrorKind::TimedOut.into()));
            }
            timer.as_mut().reset(Instant::now() + timeout);
        }
    }
}

impl Drop for TimedStream {
    fn drop(&mut self) {
        let (stream, held_back) =
            (self.stream.take().expect("only this takes it"), std::mem::take(&mut self.held_back));
        let mut state = self.connection.state();
        state.returned = Some(Returned { stream, held_back, lingers: state.lingers });
    }
}

/// Whether this may be a response to a head that hyper could not parse. All others forbid caching.
fn is_automatic(response: &[u8]) -> bool {
    response.starts_with(b"HTTP/1.1 4")
        && response.len() <= MAX_AUTOMATIC_BYTES
        && response.ends_with(b"\r\n\r\n")
        && !response.windows(CACHE_CONTROL.as_str().len()).any(|name| name == CACHE_CONTROL.as_str().as_bytes())
}

/// Copies all buffers into `joined`, if they fit.
fn join<'a>(buffers: &[io::IoSlice<'_>], joined: &'a mut [u8]) -> Option<&'a [u8]> {
    let mut length = 0;
    for buffer in buffers {
        joined.get_mut(length..length + buffer.len())?.copy_from_slice(buffer);
        length += buffer.len();
    }
    Some(&joined[..length])
}

impl AsyncRead for TimedStream {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_release(cx))?;
        let before = buf.filled().len();
        if self.opening.is_empty() {
            match self.stream().poll_read(cx, buf) {
                Poll::Ready(Ok(())) => {}
                Poll::Ready(Err(error)) => return Poll::Ready(Err(error)),
                Poll::Pending => return self.poll_read_deadline(cx),
            }
        } else {
            let length = self.opening.len().min(buf.remaining());
            buf.put_slice(&self.opening[..length]);
            self.opening.drain(..length);
        }
        self.connection.received_bytes(&buf.filled()[before..]);
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for TimedStream {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        ready!(self.poll_release(cx))?;
        if is_automatic(buf) {
            self.held_back.extend_from_slice(buf);
            return Poll::Ready(Ok(buf.len()));
        }
        let result = self.stream().poll_write(cx, buf);
        self.time_write(cx, result)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let result = self.stream().poll_flush(cx);
        // hyper flushes the stream only when its own buffer is empty.
        if matches!(result, Poll::Ready(Ok(()))) && self.connection.state().handover.is_some() {
            self.connection.head_sent.notify_one();
        }
        self.time_flush(cx, result)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        // The server sends this or the reason, and then closes the stream.
        let result = if self.held_back.is_empty() { self.stream().poll_shutdown(cx) } else { Poll::Ready(Ok(())) };
        self.time_flush(cx, result)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffers: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        if let [buffer] = buffers {
            return self.poll_write(cx, buffer);
        }
        ready!(self.poll_release(cx))?;
        let mut joined = [0; MAX_JOINED_BYTES];
        let result = match join(buffers, &mut joined) {
            Some(joined) => self.stream().poll_write(cx, joined),
            None => self.stream().poll_write_vectored(cx, buffers),
        };
        self.time_write(cx, result)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.as_ref().is_some_and(AsyncWrite::is_write_vectored)
    }
}

macro_rules! inner {
    ($stream:expr, $inner:ident => $call:expr) => {
        match $stream.get_mut() {
            Stream::Tcp($inner) => {
                let $inner = Pin::new($inner);
                $call
            }
            Stream::Closable(stream) => stream.with(|$inner| $call),
            Stream::Unix($inner) => {
                let $inner = Pin::new($inner);
                $call
            }
            Stream::Tls($inner) => {
                let $inner = Pin::new($inner);
                $call
            }
        }
    };
}

impl AsyncRead for Stream {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        inner!(self, inner => inner.poll_read(cx, buf))
    }
}

impl AsyncWrite for Stream {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        inner!(self, inner => inner.poll_write(cx, buf))
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        inner!(self, inner => inner.poll_flush(cx))
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        inner!(self, inner => inner.poll_shutdown(cx))
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffers: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        inner!(self, inner => inner.poll_write_vectored(cx, buffers))
    }

    fn is_write_vectored(&self) -> bool {
        match self {
            Self::Tcp(stream) => stream.is_write_vectored(),
            Self::Closable(_) => true,
            Self::Unix(stream) => stream.is_write_vectored(),
            Self::Tls(stream) => stream.is_write_vectored(),
        }
    }
}
