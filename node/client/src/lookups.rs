//! Resolves the names of all members in the background.
//!
//! A client may use only one member for a long time. If that member fails together with the name servers, the client needs the last
//! known addresses of the others.

use std::sync::OnceLock;
use std::time::Duration;

use annulus_net::names;
use http::uri::Authority;
use tokio::sync::watch;
use tokio::time::sleep;

/// Minimum time between two rounds of lookups. Thousands of clients can fetch the ring at the same time, and many times in a row.
const PAUSE: Duration = Duration::from_secs(30);
/// Longer than the system's resolver takes to fail, so that a client has only one such lookup at a time.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(120);

/// The lookups of one client. They end with it.
#[derive(Debug, Default)]
pub(crate) struct Lookups(OnceLock<watch::Sender<Vec<Authority>>>);

impl Lookups {
    /// Resolves these addresses now, or after the current round and its pause.
    pub(crate) fn request(&self, addresses: Vec<Authority>) {
        let start = || {
            let (sender, receiver) = watch::channel(Vec::new());
            let resolve = async |address: Authority| drop(names::resolve(address.as_str(), LOOKUP_TIMEOUT).await);
            tokio::spawn(run(receiver, resolve));
            sender
        };
        self.0.get_or_init(start).send_replace(addresses);
    }
}

async fn run<F: Future<Output = ()>>(mut requests: watch::Receiver<Vec<Authority>>, resolve: impl Fn(Authority) -> F) {
    while requests.changed().await.is_ok() {
        let addresses = requests.borrow_and_update().clone();
        for address in addresses {
            if requests.has_changed().is_err() {
                return;
            }
            resolve(address).await;
        }
        sleep(PAUSE).await;
    }
}

#[cfg(test)]
mod tests {
    use tokio::sync::mpsc;
    use tokio::time::Instant;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_last_request_of_a_pause_is_resolved_after_it() {
        let ((requests, receiver), (sender, mut resolved)) = (watch::channel(Vec::new()), mpsc::channel(8));
        tokio::spawn(run(receiver, move |address| {
            sender.try_send(address).unwrap();
            std::future::ready(())
        }));
        let (began, request) = (Instant::now(), |name| requests.send_replace(vec![Authority::from_static(name)]));
        request("a:1");
        assert_eq!((resolved.recv().await.unwrap().as_str(), began.elapsed()), ("a:1", Duration::ZERO));
        request("b:1");
        request("c:1");
        assert_eq!((resolved.recv().await.unwrap().as_str(), began.elapsed()), ("c:1", PAUSE));
        request("d:1");
        drop(requests);
        assert_eq!(resolved.recv().await, None);
    }
}
