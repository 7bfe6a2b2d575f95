//! Writes the body of a watch to an HTTP/1 connection, after hyper has sent the head and is dropped.
//!
//! hyper keeps 16 KiB of buffers for a connection, and an idle watch may use only 10 KB in total.

use std::io;
use std::pin::pin;
use std::time::Duration;

use bytes::{Buf, Bytes};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::sync::mpsc;
use tokio::time::timeout;

use crate::framing::MAX_HEAD_BYTES;
use crate::part::Part;
use crate::patience::Patience;

/// The rest of a connection's last response.
#[derive(Debug)]
pub(crate) struct Handover {
    pub(crate) parts: mpsc::Receiver<Part>,
    pub(crate) patience: Patience,
    /// HTTP/1.0 has no chunks. Its body ends with the connection.
    pub(crate) is_chunked: bool,
}

impl Handover {
    /// Sends all parts and closes the stream. Fails if the client is gone, or reads nothing for `write_timeout` while
    /// others need its resources.
    pub(crate) async fn send(
        mut self,
        stream: &mut (impl AsyncRead + AsyncWrite + Unpin),
        write_timeout: Duration,
    ) -> io::Result<()> {
        let (mut ignored, mut ignored_bytes, mut chunk_left) = ([0; 64], 0, 0);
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
                Some(part) if part.bytes.is_empty() => {}
                Some(part) => self.write(stream, self.frame(part, &mut chunk_left)?, write_timeout).await?,
                None if chunk_left > 0 => return Err(io::ErrorKind::UnexpectedEof.into()),
                None => break,
            }
        }
        let end = Part { bytes: Bytes::new(), following_bytes: 0 };
        self.write(stream, self.frame(end, &mut 0)?, write_timeout).await?;
        timeout(write_timeout, stream.shutdown()).await?
    }

    /// Adds the start and the end of the chunk, if they belong to this part. `chunk_left` counts the missing bytes of the current chunk.
    fn frame(&self, Part { bytes, following_bytes }: Part, chunk_left: &mut usize) -> io::Result<impl Buf + use<>> {
        let (mut start, mut end) = (String::new(), "");
        if self.is_chunked {
            if *chunk_left == 0 {
                *chunk_left = bytes.len() + following_bytes;
                start = format!("{chunk_left:x}\r\n");
            }
            *chunk_left = chunk_left.checked_sub(bytes.len()).ok_or(io::ErrorKind::InvalidData)?;
            end = if *chunk_left == 0 { "\r\n" } else { "" };
        }
        Ok(Bytes::from(start).chain(bytes).chain(end.as_bytes()))
    }

    /// Writes and flushes. Each byte that the client reads restarts the timeout.
    async fn write(
        &self,
        stream: &mut (impl AsyncWrite + Unpin),
        mut bytes: impl Buf,
        limit: Duration,
    ) -> io::Result<()> {
        while bytes.has_remaining() {
            if self.patiently(stream.write_buf(&mut bytes), limit).await? == 0 {
                return Err(io::ErrorKind::WriteZero.into());
            }
        }
        self.patiently(stream.flush(), limit).await
    }

    async fn patiently<T>(&self, writing: impl Future<Output = io::Result<T>>, limit: Duration) -> io::Result<T> {
        let mut writing = pin!(writing);
        loop {
            match timeout(limit, &mut writing).await {
                Err(_) if self.patience.lasts(limit) => {}
                result => return result?,
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{DuplexStream, duplex};
    use tokio::task::JoinHandle;
    use tokio::time::sleep;

    use super::*;

    const TIMEOUT: Duration = Duration::from_secs(30);

    /// Starts a handover of one large part. Returns its task and its client.
    fn start(patience: Patience) -> (JoinHandle<io::Result<()>>, DuplexStream) {
        let (mut server, client) = duplex(2 * MAX_HEAD_BYTES);
        let (sender, parts) = mpsc::channel(1);
        sender.try_send(Part { bytes: vec![0; 1 << 20].into(), following_bytes: 0 }).unwrap();
        let handover = Handover { parts, patience, is_chunked: false };
        (tokio::spawn(async move { handover.send(&mut server, TIMEOUT).await }), client)
    }

    #[tokio::test]
    async fn a_chunk_can_have_several_parts_and_an_incomplete_one_does_not_end_the_body() {
        for (missing, expected) in [(0, "3\r\nabc\r\n1\r\nd\r\n0\r\n\r\n"), (1, "3\r\nabc\r\n2\r\nd")] {
            let ((mut server, mut client), (sender, parts), mut sent) = (duplex(100), mpsc::channel(3), String::new());
            for (text, following_bytes) in [("a", 2), ("bc", 0), ("d", missing)] {
                sender.try_send(Part { bytes: text.into(), following_bytes }).unwrap();
            }
            drop(sender);
            let handover = Handover { parts, patience: Patience::default(), is_chunked: true };
            assert_eq!(handover.send(&mut server, TIMEOUT).await.is_ok(), missing == 0);
            drop(server);
            client.read_to_string(&mut sent).await.unwrap();
            assert_eq!(sent, expected);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_client_may_pause_for_long() {
        let (sending, mut client) = start(Patience::default());
        sleep(100 * TIMEOUT).await;
        assert_eq!(client.read_to_end(&mut Vec::new()).await.unwrap(), 1 << 20);
        sending.await.unwrap().unwrap();
    }

    #[tokio::test(start_paused = true)]
    async fn a_client_that_stops_reading_is_disconnected_when_others_need_memory() {
        let patience = Patience::default();
        let (sending, _client) = start(patience.clone());
        sleep(10 * TIMEOUT + TIMEOUT / 2).await;
        assert!(!sending.is_finished() && patience.memory.take(2).is_none());
        let ended = timeout(TIMEOUT, sending).await.unwrap().unwrap();
        assert_eq!(ended.unwrap_err().kind(), io::ErrorKind::TimedOut);
    }

    #[tokio::test]
    async fn a_client_that_keeps_sending_is_disconnected() {
        let ((mut server, mut client), (_sender, parts)) = (duplex(2 * MAX_HEAD_BYTES), mpsc::channel(1));
        client.write_all(&vec![0; MAX_HEAD_BYTES + 1]).await.unwrap();
        let ended =
            Handover { parts, patience: Patience::default(), is_chunked: true }.send(&mut server, TIMEOUT).await;
        assert_eq!(ended.unwrap_err().kind(), io::ErrorKind::ConnectionAborted);
    }
}
