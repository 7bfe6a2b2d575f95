//! Progress of a request's body and of its response. A transfer may take as long as it needs while it makes progress.
//!
//! ```text
//!  connect ─▶ body of the request, in parts ─▶ wait for the head of the response ─▶ body of the response
//!  └────────── each part restarts the wait ───────────────────────────────┘   └── each part restarts the pause
//! ```

use std::convert::Infallible;
use std::pin::{Pin, pin};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use hyper::body::{Body, Frame, SizeHint};
use tokio::time::{Instant, Sleep, sleep, sleep_until, timeout_at};

/// A body up to this size is sent as a whole.
const WHOLE_BYTES: usize = 16 * 1024;
/// Size of the parts of a larger body. hyper asks for up to 16 parts that it has not written yet.
const PART_BYTES: usize = 4 * 1024;
/// Size of the send buffer of a connection. Its bytes look as if they were sent, so it is small.
pub(crate) const SEND_BUFFER_BYTES: usize = 64 * 1024;
/// Maximum unsent bytes in the buffers of hyper and the kernel. The kernel doubles the requested buffer size.
const BUFFERED_BYTES: usize = 16 * PART_BYTES + 2 * SEND_BUFFER_BYTES;
/// Bytes per second of a slow connection, used to estimate how long the buffers take to drain.
const SLOW_BYTES_PER_SECOND: usize = 32 * 1024;

/// Time after the expected arrival of a large body at which its upload counts as over.
const SETTLED_AFTER: Duration = Duration::from_secs(1);

/// The body of a request.
#[derive(Debug, Clone)]
pub(crate) struct Upload {
    rest: Bytes,
    progress: Progress,
}

/// The progress of an upload.
#[derive(Debug, Clone)]
pub(crate) struct Progress {
    length: usize,
    /// The times at which hyper took the first and the last part.
    taken: Arc<Mutex<Option<(Instant, Instant)>>>,
}

impl Upload {
    pub(crate) fn new(body: Bytes) -> Self {
        let progress = Progress { length: body.len(), taken: Arc::default() };
        Self { rest: body, progress }
    }

    pub(crate) fn progress(&self) -> Progress {
        self.progress.clone()
    }
}

impl Progress {
    fn taken(&self) -> MutexGuard<'_, Option<(Instant, Instant)>> {
        self.taken.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Waits for a response, or returns `None` on timeout. The timeout restarts with each part of the body.
    pub(crate) async fn wait<T>(&self, response: impl Future<Output = T>, timeout: Duration) -> Option<T> {
        let (mut response, mut deadline) = (pin!(response), Instant::now() + timeout);
        loop {
            if let Ok(response) = timeout_at(deadline, &mut response).await {
                return Some(response);
            }
            deadline = self.response_deadline(timeout).filter(|later| *later > Instant::now())?;
        }
    }

    /// Waits until the body has probably arrived, or no longer makes progress.
    pub(crate) async fn settled(&self) {
        let mut at = (self.length > WHOLE_BYTES).then(|| Instant::now() + SETTLED_AFTER);
        while let Some(until) = at {
            sleep_until(until).await;
            at = self.response_deadline(SETTLED_AFTER).filter(|later| *later > Instant::now());
        }
    }

    /// Returns the deadline that gives the server `timeout` after the last byte has arrived. Returns `None` for a
    /// small body, and before anything was sent.
    fn response_deadline(&self, timeout: Duration) -> Option<Instant> {
        let (first, last) = self.taken().filter(|_| self.length > WHOLE_BYTES)?;
        let buffered = self.length.min(BUFFERED_BYTES);
        let mut drains_in = Duration::from_secs_f64(buffered as f64 / SLOW_BYTES_PER_SECOND as f64);
        // Most of a large body has already left the buffers, so the speed of the connection is known.
        if self.length >= 2 * BUFFERED_BYTES {
            drains_in = drains_in.min(last - first);
        }
        Some(last + drains_in + timeout)
    }
}

impl Body for Upload {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(mut self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        if self.rest.is_empty() {
            return Poll::Ready(None);
        }
        let part = if self.progress.length <= WHOLE_BYTES { self.rest.len() } else { PART_BYTES.min(self.rest.len()) };
        let now = Instant::now();
        let mut taken = self.progress.taken();
        *taken = Some((taken.map_or(now, |(first, _)| first), now));
        drop(taken);
        Poll::Ready(Some(Ok(Frame::data(self.rest.split_to(part)))))
    }

    fn is_end_stream(&self) -> bool {
        self.rest.is_empty()
    }

    fn size_hint(&self) -> SizeHint {
        SizeHint::with_exact(self.rest.len() as u64)
    }
}

/// A response body with an idle timeout.
#[derive(Debug)]
pub(crate) struct Download<B> {
    body: B,
    longest_pause: Duration,
    received: usize,
    /// Set while no data arrives.
    timer: Option<Pin<Box<Sleep>>>,
}

/// An error while receiving a response body.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Interrupted<E> {
    #[error("no data for {longest_pause:?}, after {received} bytes of the response")]
    Stalled { longest_pause: Duration, received: usize },
    #[error("the connection broke after {received} bytes of the response ({error})")]
    Broken { received: usize, error: E },
}

impl<B> Download<B> {
    pub(crate) fn new(body: B, longest_pause: Duration) -> Self {
        Self { body, longest_pause, received: 0, timer: None }
    }

    pub(crate) fn with_longest_pause(self, longest_pause: Duration) -> Self {
        Self { longest_pause, ..self }
    }
}

impl<B: Body<Data = Bytes> + Unpin> Body for Download<B> {
    type Data = Bytes;
    type Error = Interrupted<B::Error>;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Interrupted<B::Error>>>> {
        let (longest_pause, received) = (self.longest_pause, self.received);
        if let Poll::Ready(frame) = Pin::new(&mut self.body).poll_frame(cx) {
            self.timer = None;
            let Some(frame) = frame else { return Poll::Ready(None) };
            if let Ok(frame) = &frame {
                self.received += frame.data_ref().map_or(0, Bytes::len);
            }
            return Poll::Ready(Some(frame.map_err(|error| Interrupted::Broken { received, error })));
        }
        let timer = self.timer.get_or_insert_with(|| Box::pin(sleep(longest_pause)));
        timer.as_mut().poll(cx).map(|()| Some(Err(Interrupted::Stalled { longest_pause, received })))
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
    use futures_util::stream;
    use http_body_util::{BodyExt, StreamBody};

    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    /// Uploads a body in the given time. Returns how much the response deadline is extended.
    async fn upload(bytes: usize, takes: Duration) -> Option<Duration> {
        let mut body = Upload::new(Bytes::from(vec![b'x'; bytes]));
        let progress = body.progress();
        assert_eq!(progress.response_deadline(SECOND), None);
        let (mut sent, mut parts) = (0, 0);
        while let Some(frame) = body.frame().await {
            assert_eq!(
                body.size_hint().exact(),
                Some((bytes - sent - frame.as_ref().unwrap().data_ref().unwrap().len()) as u64)
            );
            sent += frame.unwrap().into_data().unwrap().len();
            parts += 1;
            if !body.is_end_stream() {
                sleep(takes / u32::try_from(bytes / PART_BYTES).unwrap()).await;
            }
        }
        assert_eq!((sent, parts == 1), (bytes, bytes <= WHOLE_BYTES));
        progress.response_deadline(SECOND).map(|deadline| deadline - Instant::now() - SECOND)
    }

    #[tokio::test(start_paused = true)]
    async fn the_wait_for_a_response_starts_when_the_body_has_left_the_buffers() {
        assert_eq!(upload(WHOLE_BYTES, Duration::ZERO).await, None, "a small body is sent at once");
        assert_eq!(upload(64 * 1024, Duration::ZERO).await, Some(2 * SECOND));
        // The measured speed applies. Timers count whole milliseconds, and there are 256 parts.
        let fast = Duration::from_millis(512);
        assert!(upload(1 << 20, fast).await.unwrap() <= fast);
        assert_eq!(upload(1 << 20, 30 * SECOND).await, Some(6 * SECOND));
    }

    #[tokio::test(start_paused = true)]
    async fn download_fails_only_when_it_stalls() {
        let parts = |pauses: &'static [u32]| {
            let parts = stream::unfold(pauses.iter().copied(), |mut pauses| async move {
                let pause = pauses.next()?;
                sleep(SECOND * pause).await;
                Some((Ok::<_, Infallible>(Frame::data(Bytes::from_static(b"abc"))), pauses))
            });
            Download::new(StreamBody::new(Box::pin(parts)), 3 * SECOND)
        };
        assert_eq!(parts(&[2; 50]).collect().await.unwrap().to_bytes().len(), 150);
        let error = parts(&[2, 2, 4]).collect().await.unwrap_err();
        assert_eq!(error.to_string(), "no data for 3s, after 6 bytes of the response");
    }
}
