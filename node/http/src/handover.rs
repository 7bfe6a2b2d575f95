//! Writes the body of a watch to an HTTP/1 connection, after hyper has sent the head and is dropped.
//!
//! hyper keeps 16 KiB of buffers for a connection, and an idle watch may use only 10 KB in total.

use std::io;
use std::time::Duration;

use bytes::{Buf, Bytes};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::sync::mpsc;
use tokio::time::timeout;

use crate::framing::MAX_HEAD_BYTES;

/// The rest of a connection's last response.
#[derive(Debug)]
pub(crate) struct Handover {
    pub(crate) parts: mpsc::Receiver<Bytes>,
    /// HTTP/1.0 has no chunks. Its body ends with the connection.
    pub(crate) is_chunked: bool,
}

impl Handover {
    /// Sends all parts and closes the stream. Fails if the client is gone, or reads nothing for `write_timeout`.
    pub(crate) async fn send(
        mut self,
        stream: &mut (impl AsyncRead + AsyncWrite + Unpin),
        write_timeout: Duration,
    ) -> io::Result<()> {
        let (mut ignored, mut ignored_bytes) = ([0; 64], 0);
        loop {
            let part = tokio::select! {
                biased;
                part = self.parts.recv() => part,
                read = stream.read(&mut ignored) => {
                    let read = read?;
                    ignored_bytes += read;
                    if read == 0 || ignored_bytes > MAX_HEAD_BYTES {
                        return Err(io::ErrorKind::ConnectionAborted.into());
                    }
                    continue;
                }
            };
            match part {
                // An empty chunk would end the body.
                Some(part) if part.is_empty() => {}
                Some(part) => write(stream, self.frame(part), write_timeout).await?,
                None => break,
            }
        }
        write(stream, self.frame(Bytes::new()), write_timeout).await?;
        timeout(write_timeout, stream.shutdown()).await?
    }

    fn frame(&self, part: Bytes) -> impl Buf + use<> {
        let (start, end) = if self.is_chunked { (format!("{:x}\r\n", part.len()), "\r\n") } else { Default::default() };
        Bytes::from(start).chain(part).chain(end.as_bytes())
    }
}

/// Writes and flushes. Each byte that the client reads restarts the timeout.
async fn write(stream: &mut (impl AsyncWrite + Unpin), mut bytes: impl Buf, limit: Duration) -> io::Result<()> {
    while bytes.has_remaining() {
        if timeout(limit, stream.write_buf(&mut bytes)).await?? == 0 {
            return Err(io::ErrorKind::WriteZero.into());
        }
    }
    timeout(limit, stream.flush()).await?
}

#[cfg(test)]
mod tests {
    use tokio::net::UnixStream;

    use super::*;

    /// Returns the error that ends a handover of one part, after the client has sent these bytes and reads nothing.
    async fn error_after(part: Vec<u8>, sent: &[u8]) -> io::ErrorKind {
        let (mut server, mut client) = UnixStream::pair().unwrap();
        let (sender, parts) = mpsc::channel(1);
        sender.try_send(part.into()).unwrap();

        let sending = Handover { parts, is_chunked: true }.send(&mut server, Duration::from_millis(50));
        let (result, written) = tokio::join!(sending, client.write_all(sent));
        written.unwrap();
        result.unwrap_err().kind()
    }

    #[tokio::test]
    async fn a_client_that_stops_reading_is_disconnected() {
        assert_eq!(error_after(vec![0; 16 << 20], b"").await, io::ErrorKind::TimedOut);
    }

    #[tokio::test]
    async fn a_client_that_keeps_sending_is_disconnected() {
        assert_eq!(error_after(Vec::new(), &vec![0; MAX_HEAD_BYTES + 1]).await, io::ErrorKind::ConnectionAborted);
    }
}
