//! Gathers the writes of an HTTP/2 connection, and sends them when its task has nothing more to do.
//!
//! # Why
//!
//! The crate h2 flushes after each data frame of at least 256 bytes. A gRPC response then needs a second system call for its trailers,
//! and a large response needs one for every 16 KiB. Each of them also wakes the client.
//!
//! # Invariants
//!
//! - No byte waits for a later event. [`Gathered::drive`] sends the bytes in the poll that has produced them.
//! - An idle connection has no buffer.

use std::future::poll_fn;
use std::io::{self, IoSlice};
use std::pin::{Pin, pin};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// A write first sends the buffer if it would grow beyond this size.
const MAX_BYTES: usize = 96 * 1024;
/// Room for a small response and its trailers.
const FIRST_BYTES: usize = 1024;

/// A stream whose flushes are delayed. hyper owns one handle, and [`Self::drive`] uses another one.
pub(crate) struct Gathered<S>(Arc<Mutex<Buffered<S>>>);

struct Buffered<S> {
    stream: S,
    buffer: Vec<u8>,
    /// Length of the buffer's start that the stream has accepted.
    written: usize,
}

impl<S: AsyncWrite + Unpin> Gathered<S> {
    /// Runs the future that `serve` creates for the stream, and sends its writes after each poll.
    pub(crate) async fn drive<F: Future>(stream: S, serve: impl FnOnce(Self) -> F) -> io::Result<F::Output> {
        let gathered = Self(Arc::new(Mutex::new(Buffered { stream, buffer: Vec::new(), written: 0 })));
        let mut serving = pin!(serve(Self(Arc::clone(&gathered.0))));
        poll_fn(|cx| match (serving.as_mut().poll(cx), gathered.lock().poll_send(cx)) {
            // A connection that ends normally has shut down its stream, and that has sent everything.
            (Poll::Ready(output), _) => Poll::Ready(Ok(output)),
            (Poll::Pending, Poll::Ready(Err(error))) => Poll::Ready(Err(error)),
            (Poll::Pending, _) => Poll::Pending,
        })
        .await
    }
}

impl<S> Gathered<S> {
    fn lock(&self) -> MutexGuard<'_, Buffered<S>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl<S: AsyncWrite + Unpin> Buffered<S> {
    /// Writes the whole buffer, and keeps its memory.
    fn poll_empty(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        while self.written < self.buffer.len() {
            match ready!(Pin::new(&mut self.stream).poll_write(cx, &self.buffer[self.written..]))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                bytes => self.written += bytes,
            }
        }
        self.buffer.clear();
        self.written = 0;
        Poll::Ready(Ok(()))
    }

    /// Writes and flushes the buffer, and then frees it.
    fn poll_send(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if self.buffer.capacity() > 0 {
            ready!(self.poll_empty(cx))?;
            ready!(Pin::new(&mut self.stream).poll_flush(cx))?;
            self.buffer = Vec::new();
        }
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Gathered<S> {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.lock().stream).poll_read(cx, buf)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Gathered<S> {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(cx, &[IoSlice::new(buf)])
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let (buffered, offered) = (&mut *self.lock(), parts.iter().map(|part| part.len()).sum::<usize>());
        if buffered.buffer.len() + offered > MAX_BYTES {
            ready!(buffered.poll_empty(cx))?;
        }
        let (buffer, accepted) = (&mut buffered.buffer, offered.min(MAX_BYTES));
        let end = buffer.len() + accepted;
        if end > buffer.capacity() {
            buffer.reserve_exact(if end <= FIRST_BYTES { FIRST_BYTES } else { MAX_BYTES } - buffer.len());
        }
        for part in parts {
            buffer.extend_from_slice(&part[..part.len().min(end - buffer.len())]);
        }
        Poll::Ready(Ok(accepted))
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let buffered = &mut *self.lock();
        ready!(buffered.poll_send(cx))?;
        Pin::new(&mut buffered.stream).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use std::future::pending;

    use tokio::io::{AsyncReadExt, AsyncWriteExt, duplex};

    use super::*;

    /// Records the size of each write.
    struct Sizes<'a>(&'a mut Vec<usize>);

    impl AsyncWrite for Sizes<'_> {
        fn poll_write(mut self: Pin<&mut Self>, _: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
            self.0.push(buf.len());
            Poll::Ready(Ok(buf.len()))
        }

        fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
            Poll::Ready(Ok(()))
        }

        fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
            Poll::Ready(Ok(()))
        }
    }

    #[tokio::test]
    async fn the_writes_of_one_poll_are_sent_together() {
        let mut sizes = Vec::new();
        let serving = Gathered::drive(Sizes(&mut sizes), async |mut stream| {
            for writes in [&[300, 10][..], &[MAX_BYTES - 1, 2, 2 * MAX_BYTES]] {
                for bytes in writes {
                    stream.write_all(&vec![0; *bytes]).await.unwrap();
                    stream.flush().await.unwrap();
                }
                tokio::task::yield_now().await;
                assert_eq!(stream.lock().buffer.capacity(), 0);
            }
        });
        serving.await.unwrap();
        assert_eq!(sizes, [310, MAX_BYTES - 1, 2, MAX_BYTES, MAX_BYTES]);
    }

    #[tokio::test]
    async fn a_slow_reader_gets_all_bytes_and_a_closed_one_ends_the_connection() {
        let ((server, mut client), sent) = (duplex(1000), Vec::from_iter((0..300_000_u32).map(|it| (it % 251) as u8)));
        let serving = Gathered::drive(server, async |mut stream| {
            stream.write_all(&sent).await.unwrap();
            pending::<()>().await;
        });
        let reading = async {
            let mut received = vec![0; sent.len() - 2000];
            client.read_exact(&mut received).await.unwrap();
            drop(client);
            received
        };
        let (ended, received) = tokio::join!(serving, reading);
        assert!(sent.starts_with(&received));
        assert_eq!(ended.unwrap_err().kind(), io::ErrorKind::BrokenPipe);
    }
}
