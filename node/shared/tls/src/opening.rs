//! Detects TLS from the first bytes of a connection.
//!
//! ```text
//!  byte         0    1    2    3    4    5    6    7    8         9
//!  TLS          22   3    .    .    .    1    .    .    .         3
//!  peer frame   length ────────┘    checksum ──────┘    version   first item: 1 or 7
//! ```
//!
//! The first nine bytes of a peer frame can be those of TLS, so the tenth decides. HTTP differs in the first byte.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};

use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, ReadBuf};

/// Positions and values of the fixed bytes in a ClientHello.
const CLIENT_HELLO: [(usize, u8); 4] = [(0, 22), (1, 3), (5, 1), (9, 3)];

/// Reads until it is known whether the connection uses TLS. Returns that, and the bytes that were read.
pub async fn detect(stream: &mut (impl AsyncRead + Unpin)) -> io::Result<(bool, Vec<u8>)> {
    let mut opening = Vec::with_capacity(2048);
    for (position, value) in CLIENT_HELLO {
        while opening.len() <= position {
            if stream.read_buf(&mut opening).await? == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
        }
        if opening[position] != value {
            return Ok((false, opening));
        }
    }
    Ok((true, opening))
}

/// A stream that first returns the bytes that [`detect`] has read.
#[derive(Debug)]
pub struct Replayed<S> {
    opening: Vec<u8>,
    stream: S,
}

impl<S> Replayed<S> {
    /// `opening` was read from `stream`.
    pub fn new(opening: Vec<u8>, stream: S) -> Self {
        Self { opening, stream }
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Replayed<S> {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        if self.opening.is_empty() {
            return Pin::new(&mut self.stream).poll_read(cx, buf);
        }
        let length = self.opening.len().min(buf.remaining());
        buf.put_slice(&self.opening[..length]);
        self.opening = self.opening[length..].to_vec();
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Replayed<S> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, buf)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffers: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(cx, buffers)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}
