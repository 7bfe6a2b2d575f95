//! Listening sockets, TCP and Unix.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use socket2::{SockRef, TcpKeepalive};
use tokio::net::{TcpListener, TcpStream, UnixListener};
use tokio::time::{Instant, sleep};

use crate::connection::Stream;

/// Idle time after which the client's machine is probed, and the interval of the probes. Nine unanswered probes end the connection.
/// A client that waits for a lock over HTTP/1.1 can be silent for a day, and a lost machine must not keep its place in the queue.
const KEEPALIVE_AFTER: Duration = Duration::from_secs(30);
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(10);

/// Limit on unsent response bytes in the kernel's buffer, per client.
#[cfg(target_os = "linux")]
const UNSENT_BYTES: u32 = 128 * 1024;
/// Pause after a failed accept.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);
/// Interval of log lines about failed accepts.
const LOG_INTERVAL: Duration = Duration::from_secs(10);

/// A listening socket.
#[derive(Debug)]
pub enum Listener {
    /// For clients on the network.
    Tcp(TcpListener),
    /// For clients on the same machine.
    Unix(UnixListener),
}

impl Listener {
    /// The next connection. Waits while none can be accepted.
    pub async fn next(&self) -> Stream {
        loop {
            match self.accept().await {
                Ok(stream) => return stream,
                Err(error) => pause(&error).await,
            }
        }
    }

    async fn accept(&self) -> io::Result<Stream> {
        match self {
            Self::Tcp(listener) => {
                let (stream, _) = listener.accept().await?;
                tune(&stream);
                Ok(Stream::Tcp(stream))
            }
            Self::Unix(listener) => listener.accept().await.map(|(stream, _)| Stream::Unix(stream)),
        }
    }
}

/// Logs why a connection could not be accepted, and pauses. The usual cause is that the process has too many open files, and accepting
/// again at once would only use CPU time.
pub async fn pause(error: &io::Error) {
    log_failure(error);
    sleep(ACCEPT_PAUSE).await;
}

/// Writes at most one line for each [`LOG_INTERVAL`].
fn log_failure(error: &io::Error) {
    static LAST_LOGGED: Mutex<Option<Instant>> = Mutex::new(None);
    let now = Instant::now();
    let mut last = LAST_LOGGED.lock().unwrap_or_else(PoisonError::into_inner);
    if last.is_none_or(|last| now - last >= LOG_INTERVAL) {
        *last = Some(now);
        tracing::warn!(%error, "a connection could not be accepted");
    }
}

fn tune(stream: &TcpStream) {
    // Otherwise megabytes wait in the kernel, and the connection looks idle long before a slow client has read them.
    #[cfg(target_os = "linux")]
    if let Err(error) = SockRef::from(stream).set_tcp_notsent_lowat(UNSENT_BYTES) {
        tracing::debug!(%error, "TCP_NOTSENT_LOWAT could not be set");
    }
    // A response is one write. Delaying it to send more with it only adds latency.
    if let Err(error) = stream.set_nodelay(true) {
        tracing::debug!(%error, "TCP_NODELAY could not be set");
    }
    let keepalive = TcpKeepalive::new().with_time(KEEPALIVE_AFTER).with_interval(KEEPALIVE_INTERVAL);
    if let Err(error) = SockRef::from(stream).set_tcp_keepalive(&keepalive) {
        tracing::debug!(%error, "SO_KEEPALIVE could not be set");
    }
}

/// Listens on an address, without blocking. `[::]` means all IPv6 and IPv4 addresses. On a machine without IPv6, it means all IPv4
/// addresses.
pub fn bind(address: SocketAddr) -> io::Result<std::net::TcpListener> {
    let is_any = address.ip() == IpAddr::from(Ipv6Addr::UNSPECIFIED);
    let bound = match std::net::TcpListener::bind(address) {
        Err(error) if is_any && error.kind() != io::ErrorKind::AddrInUse => {
            std::net::TcpListener::bind((Ipv4Addr::UNSPECIFIED, address.port()))
        }
        bound => bound,
    }?;
    bound.set_nonblocking(true)?;
    Ok(bound)
}

/// Like [`bind`], but registers the socket with the current Tokio runtime.
pub fn listen(address: SocketAddr) -> io::Result<TcpListener> {
    TcpListener::from_std(bind(address)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn all_ipv6_addresses_include_all_ipv4_addresses() {
        let listener = listen("[::]:0".parse().unwrap()).unwrap();
        let address = listener.local_addr().unwrap();
        TcpStream::connect((Ipv4Addr::LOCALHOST, address.port())).await.unwrap();
        assert_eq!(listen(address).unwrap_err().kind(), io::ErrorKind::AddrInUse);
    }
}
