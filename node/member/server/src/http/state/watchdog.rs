//! Closes the connections of an I/O thread that a hung disk has blocked, so that their clients move to other members.

use std::io;
use std::net::TcpListener;
use std::os::fd::AsFd;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Mutex, PoisonError, Weak};

use annulus_http::Sockets;
use tokio::sync::Notify;

/// Number of checks without a response after which a thread is blocked. Unlike a time, it does not grow during a pause of the process.
const MAX_MISSED_CHECKS: u32 = 20;
/// Maximum number of new connections that one check closes.
const MAX_ACCEPTED: usize = 1024;

/// The ports of all I/O threads.
#[derive(Debug, Default)]
pub struct Watchdog(Mutex<Vec<Weak<WatchedPort>>>);

#[derive(Debug)]
struct WatchedPort {
    /// A duplicate of the thread's listener. It does not block.
    listener: TcpListener,
    sockets: Sockets,
    check: Notify,
    missed_checks: AtomicU32,
}

impl Watchdog {
    /// Returns the future with which the thread of a port responds to checks. The port stays open until it is dropped.
    pub(crate) fn watch(
        &self,
        listener: &tokio::net::TcpListener,
        sockets: Sockets,
    ) -> io::Result<impl Future<Output = ()> + use<>> {
        let listener = listener.as_fd().try_clone_to_owned()?.into();
        let port = Arc::new(WatchedPort { listener, sockets, check: Notify::new(), missed_checks: AtomicU32::new(0) });
        self.0.lock().unwrap_or_else(PoisonError::into_inner).push(Arc::downgrade(&port));
        Ok(async move {
            loop {
                port.check.notified().await;
                port.missed_checks.store(0, Ordering::Relaxed);
            }
        })
    }

    /// Checks all threads. Call it with each sample while the disk hangs.
    pub(crate) fn check(&self) {
        for port in self.0.lock().unwrap_or_else(PoisonError::into_inner).iter().filter_map(Weak::upgrade) {
            let missed = port.missed_checks.fetch_add(1, Ordering::Relaxed);
            port.check.notify_one();
            if missed == MAX_MISSED_CHECKS {
                let (connections, port) =
                    (port.sockets.close_all(), port.listener.local_addr().map(|it| it.port()).ok());
                tracing::warn!(
                    connections,
                    port,
                    "the hung disk blocks a thread that serves requests; closing its connections"
                );
            }
            if missed >= MAX_MISSED_CHECKS {
                port.listener.incoming().take(MAX_ACCEPTED).map_while(Result::ok).for_each(drop);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io::Read;
    use std::net::TcpStream;
    use std::time::Duration;

    use futures_util::FutureExt;

    use super::*;

    #[tokio::test]
    async fn open_and_new_connections_are_closed_only_if_their_thread_misses_its_checks() {
        let (watchdog, sockets) = (Watchdog::default(), Sockets::default());
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut responses = Box::pin(watchdog.watch(&listener, sockets.clone()).unwrap());
        let clients = [(); 2].map(|()| TcpStream::connect(listener.local_addr().unwrap()).unwrap());
        let _open = sockets.add(listener.accept().await.unwrap().0);
        let are_closed = |within_ms| {
            clients.each_ref().map(|mut client| {
                client.set_read_timeout(Some(Duration::from_millis(within_ms))).unwrap();
                matches!(client.read(&mut [0]), Ok(0))
            })
        };
        for _ in 0..3 {
            (0..MAX_MISSED_CHECKS).for_each(|_| watchdog.check());
            assert_eq!((responses.as_mut().now_or_never(), are_closed(1)), (None, [false; 2]));
        }
        (0..=MAX_MISSED_CHECKS).for_each(|_| watchdog.check());
        assert_eq!(are_closed(10_000), [true; 2]);
    }
}
