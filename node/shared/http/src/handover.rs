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
use crate::patience::Patience;

/// The rest of a connection's last response.
#[derive(Debug)]
pub(crate) struct Handover {
    pub(crate) parts: mpsc::Receiver<Bytes>,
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
                Some(part) => self.write(stream, part, write_timeout).await?,
                None => break,
            }
        }
        self.write(stream, Bytes::new(), write_timeout).await?;
        timeout(write_timeout, stream.shutdown()).await?
    }

    fn frame(&self, part: Bytes) -> impl Buf + use<> {
        let (start, end) = if self.is_chunked { (format!("{:x}\r\n", part.len()), "\r\n") } else { Default::default() };
        Bytes::from(start).chain(part).chain(end.as_bytes())
    }

    /// Writes and flushes. Each byte that the client reads restarts the timeout.
    async fn write(&self, stream: &mut (impl AsyncWrite + Unpin), part: Bytes, limit: Duration) -> io::Result<()> {
        let mut bytes = self.frame(part);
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
        sender.try_send(vec![0; 1 << 20].into()).unwrap();
        let handover = Handover { parts, patience, is_chunked: false };
        (tokio::spawn(async move { handover.send(&mut server, TIMEOUT).await }), client)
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
