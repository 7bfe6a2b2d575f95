//! Resolves host names.
//!
//! The system's resolver blocks a thread, and takes half a minute if no name server responds. Callers time out earlier
//! and retry. To bound the number of blocked threads, callers that need the same name share one lookup, and concurrent
//! lookups are limited.
//!
//! ```text
//!   resolve("a:1") ─┬─▶ no lookup is running: permit, a blocking thread ─▶ getaddrinfo ─▶ all callers that wait
//!   resolve("a:1") ─┘   one is running: wait for it                         └▶ removed before its result is published
//! ```
//!
//! # Invariants
//!
//! Each connection resolves the name again, because pods keep their names and change their addresses.
//!
//! # Why some callers get earlier addresses
//!
//! A lost node can take a member and the name servers with it, and clients then need new connections to the other members. So [`Resolver`]
//! and [`connect_or_earlier`] use the last known addresses if a lookup is slow or fails temporarily. These have no maximum age, because a
//! client may have resolved its endpoint only at its start. The caller must notice if it has reached another store.

use std::collections::HashMap;
use std::future::Future;
use std::io;
use std::net::{SocketAddr, ToSocketAddrs};
use std::pin::{Pin, pin};
use std::sync::{Arc, LazyLock, Mutex, PoisonError};
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use hyper_util::client::legacy::connect::dns::Name;
use tokio::net::TcpStream;
use tokio::sync::{Semaphore, watch};
use tokio::time::timeout;

/// Limit on concurrent lookups. Each has its own thread, because a hung disk can occupy Tokio's threads for blocking work.
const MAX_LOOKUPS: usize = 128;
/// Once a lookup has run for this time, a caller takes the earlier addresses of a name. It is a small part of the timeouts for connections.
const LOOKUP_WAIT: Duration = Duration::from_millis(250);
/// Limit on the hosts whose addresses are kept.
const MAX_KNOWN_HOSTS: usize = 1024;

/// The result of a lookup. Several callers get the same error, so it is text.
type Found = Result<Vec<SocketAddr>, String>;
/// The system's resolver, or a test's.
type Lookup = fn(&str) -> io::Result<Vec<SocketAddr>>;

/// The lookups of this process.
static NAMES: LazyLock<Names> =
    LazyLock::new(|| Names::new(MAX_LOOKUPS, |address| Ok(address.to_socket_addrs()?.collect())));

/// Connects to a `host:port` at its current address.
pub async fn connect(address: &str, within: Duration) -> io::Result<TcpStream> {
    let connecting = async {
        let found = NAMES.resolve(address).await?;
        TcpStream::connect(&found[..]).await
    };
    let late = |_| io::Error::new(io::ErrorKind::TimedOut, format!("no connection to {address} within {within:?}"));
    timeout(within, connecting).await.map_err(late)?
}

/// Like [`connect`], but uses the last known addresses if the lookup is slow or fails temporarily. The caller needs a timeout.
pub async fn connect_or_earlier(address: &str) -> io::Result<TcpStream> {
    TcpStream::connect(&NAMES.resolve_or_earlier(address).await?[..]).await
}

/// The current addresses of a `host:port`.
pub async fn resolve(address: &str, within: Duration) -> io::Result<Vec<SocketAddr>> {
    let late = |_| io::Error::new(io::ErrorKind::TimedOut, format!("{address} was not resolved within {within:?}"));
    timeout(within, NAMES.resolve(address)).await.map_err(late)?
}

/// Resolver for the connector of an HTTP client.
#[derive(Debug, Clone)]
pub struct Resolver {
    /// Time for one lookup.
    pub within: Duration,
}

impl tower_service::Service<Name> for Resolver {
    type Response = std::vec::IntoIter<SocketAddr>;
    type Error = io::Error;
    type Future = Pin<Box<dyn Future<Output = io::Result<Self::Response>> + Send>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, name: Name) -> Self::Future {
        let within = self.within;
        Box::pin(async move {
            // The connector replaces the port.
            let found = timeout(within, NAMES.resolve_or_earlier(&format!("{name}:0"))).await.map_err(|_| {
                let reason = format!("no name server returned the address of `{name}` within {within:?}");
                io::Error::new(io::ErrorKind::TimedOut, reason)
            })?;
            Ok(found?.into_iter())
        })
    }
}

/// The last addresses that a name server has returned for each host, and the time of the response.
#[derive(Default)]
struct Known(Mutex<HashMap<String, (Instant, Vec<SocketAddr>)>>);

impl Known {
    fn get(&self, address: &str) -> Option<Vec<SocketAddr>> {
        let (host, port) = address.rsplit_once(':')?;
        let port = port.parse().ok()?;
        let mut found = self.0.lock().unwrap_or_else(PoisonError::into_inner).get(host)?.1.clone();
        found.iter_mut().for_each(|address| address.set_port(port));
        Some(found)
    }

    fn record(&self, address: &str, result: &io::Result<Vec<SocketAddr>>) {
        let Some((host, _)) = address.rsplit_once(':') else { return };
        let mut hosts = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        match result {
            Ok(found) => drop(hosts.insert(host.to_owned(), (Instant::now(), found.clone()))),
            Err(error) if is_temporary(error) => {}
            Err(_) => drop(hosts.remove(host)),
        }
        if hosts.len() > MAX_KNOWN_HOSTS {
            let oldest = hosts.iter().min_by_key(|(_, (at, _))| *at).map(|(host, _)| host.clone());
            hosts.remove(&oldest.expect("the map is not empty"));
        }
    }
}

/// Whether the error is `EAI_SYSTEM` or `EAI_AGAIN`. The second has only a text, which differs between glibc and musl.
fn is_temporary(error: &io::Error) -> bool {
    let text = error.to_string().to_lowercase();
    error.raw_os_error().is_some() || text.contains("temporary") || text.contains("try again")
}

#[derive(Clone)]
struct Running {
    began: Instant,
    found: watch::Receiver<Option<Found>>,
}

/// Running lookups, and the results of earlier ones.
struct Names {
    running: Arc<Mutex<HashMap<String, Running>>>,
    known: Arc<Known>,
    permits: Arc<Semaphore>,
    look_up: Lookup,
    wait: Duration,
}

impl Names {
    fn new(permits: usize, look_up: Lookup) -> Self {
        Self {
            running: Arc::default(),
            known: Arc::default(),
            permits: Arc::new(Semaphore::new(permits)),
            look_up,
            wait: LOOKUP_WAIT,
        }
    }

    /// Like [`Self::resolve`], but returns the earlier addresses if the lookup is slow or fails temporarily.
    async fn resolve_or_earlier(&self, address: &str) -> io::Result<Vec<SocketAddr>> {
        let waited = self.running(address).map(|running| running.began.elapsed()).unwrap_or_default();
        let mut lookup = pin!(self.resolve(address));
        match timeout(self.wait.saturating_sub(waited), &mut lookup).await {
            // If the name does not exist, the lookup has removed its earlier addresses.
            Ok(found) => found.or_else(|error| self.known.get(address).ok_or(error)),
            Err(_) => match self.known.get(address) {
                Some(earlier) => Ok(earlier),
                None => lookup.await,
            },
        }
    }

    /// The addresses of a `host:port`. Can take as long as the system's resolver: the caller needs a timeout.
    async fn resolve(&self, address: &str) -> io::Result<Vec<SocketAddr>> {
        if let Ok(address) = address.parse() {
            return Ok(vec![address]);
        }
        let mut lookup = loop {
            if let Some(running) = self.running(address) {
                break running.found;
            }
            let permit = Arc::clone(&self.permits).acquire_owned().await.map_err(io::Error::other)?;
            let mut running = self.running.lock().unwrap_or_else(PoisonError::into_inner);
            if running.contains_key(address) {
                continue;
            }
            let (sender, receiver) = watch::channel(None);
            running.insert(address.to_owned(), Running { began: Instant::now(), found: receiver.clone() });
            drop(running);
            let (name, running, look_up) = (address.to_owned(), Arc::clone(&self.running), self.look_up);
            let known = Arc::clone(&self.known);
            let started = std::thread::Builder::new().name("lookup".to_owned()).spawn(move || {
                let found = look_up(&name);
                known.record(&name, &found);
                let found = found.map_err(|error| {
                    let (shown, error) = (name.strip_suffix(":0").unwrap_or(&name), error.to_string());
                    let reason = error.strip_prefix("failed to lookup address information: ").unwrap_or(&error);
                    format!("`{shown}` is not found: {reason}")
                });
                // Before the result is published: later callers need a new lookup.
                running.lock().unwrap_or_else(PoisonError::into_inner).remove(&name);
                sender.send_replace(Some(found));
                drop(permit);
            });
            if let Err(error) = started {
                self.running.lock().unwrap_or_else(PoisonError::into_inner).remove(address);
                return Err(error);
            }
            break receiver;
        };
        let found = lookup.wait_for(Option::is_some).await.map(|found| found.clone());
        let found = found.map_err(io::Error::other)?.expect("wait_for returns a result");
        found.map_err(io::Error::other)
    }

    fn running(&self, address: &str) -> Option<Running> {
        self.running.lock().unwrap_or_else(PoisonError::into_inner).get(address).cloned()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};
    use std::sync::mpsc::{Receiver, SyncSender, sync_channel};

    use tokio::net::TcpListener;

    use super::*;

    /// More than a quick lookup needs.
    const SOON: Duration = Duration::from_millis(50);
    const TIMEOUT: Duration = Duration::from_secs(20);

    fn block_on<T>(test: impl Future<Output = T>) -> T {
        tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(test)
    }

    #[test]
    fn every_connection_resolves_the_name_again() {
        static LOOKUPS: AtomicUsize = AtomicUsize::new(0);
        let moving: Lookup = |_| {
            let number = LOOKUPS.fetch_add(1, Ordering::Relaxed);
            Ok(vec![SocketAddr::from(([10, 0, 0, u8::try_from(number).unwrap()], 1))])
        };
        block_on(async {
            let names = Names { wait: TIMEOUT, ..Names::new(1, moving) };
            for expected in ["10.0.0.0:1", "10.0.0.1:1", "10.0.0.2:1"] {
                assert_eq!(names.resolve_or_earlier("pod:1").await.unwrap(), [expected.parse().unwrap()]);
            }
            assert_eq!(names.resolve("10.9.9.9:1").await.unwrap(), ["10.9.9.9:1".parse().unwrap()]);
            assert_eq!(LOOKUPS.load(Ordering::Relaxed), 3, "an address needs no lookup");
        });
    }

    #[test]
    fn a_hanging_lookup_uses_one_permit_and_does_not_block_the_runtime() {
        static LOOKUPS: AtomicUsize = AtomicUsize::new(0);
        type Gate = (Mutex<SyncSender<()>>, Mutex<Receiver<()>>);
        static GATE: LazyLock<Gate> = LazyLock::new(|| {
            let (open, wait) = sync_channel(2);
            (Mutex::new(open), Mutex::new(wait))
        });
        let hanging: Lookup = |address| {
            if address == "hangs:1" {
                LOOKUPS.fetch_add(1, Ordering::Relaxed);
                GATE.1.lock().unwrap().recv_timeout(TIMEOUT).map_err(io::Error::other)?;
            }
            Ok(vec![SocketAddr::from(([10, 0, 0, 1], 1))])
        };
        block_on(async {
            let names = Names::new(2, hanging);
            for _ in 0..5 {
                assert!(timeout(SOON, names.resolve("hangs:1")).await.is_err());
            }
            // The other permit stays free.
            assert!(timeout(TIMEOUT, names.resolve("fine:1")).await.unwrap().is_ok());
            let waiting = async { tokio::join!(names.resolve("hangs:1"), names.resolve("hangs:1")) };
            let open = async { GATE.0.lock().unwrap().send(()).unwrap() };
            let ((one, other), ()) = tokio::join!(waiting, open);
            assert!(one.is_ok() && other.is_ok());
            assert_eq!(LOOKUPS.load(Ordering::Relaxed), 1);
        });
    }

    #[test]
    fn earlier_addresses_outlast_temporary_failures_but_not_a_missing_name() {
        // The port selects the result.
        let failing: Lookup = |address| match address.rsplit_once(':').unwrap().1 {
            "1" => Ok(vec![SocketAddr::from(([10, 0, 0, 7], 1))]),
            "2" => Err(io::Error::other("failed to lookup address information: Temporary failure in name resolution")),
            "3" => Err(io::Error::other("failed to lookup address information: Try again")),
            "4" => Err(io::Error::from_raw_os_error(24)),
            _ => Err(io::Error::other("failed to lookup address information: Name or service not known")),
        };
        block_on(async {
            let names = Names { wait: TIMEOUT, ..Names::new(1, failing) };
            assert!(names.resolve_or_earlier("pod:2").await.is_err());
            for port in 1..=4 {
                let found = names.resolve_or_earlier(&format!("pod:{port}")).await.unwrap();
                assert_eq!(found, [SocketAddr::from(([10, 0, 0, 7], port))]);
            }
            assert!(names.resolve("pod:2").await.is_err());
            assert!(names.resolve_or_earlier("pod:5").await.is_err());
            assert!(names.resolve_or_earlier("pod:2").await.is_err(), "the name is forgotten");
        });
    }

    #[test]
    fn only_the_first_callers_wait_for_a_hanging_lookup_of_a_known_name() {
        static GATE: Mutex<()> = Mutex::new(());
        let hanging: Lookup = |_| GATE.lock().map(|_| Vec::new()).map_err(|_| io::Error::other("the test has failed"));
        let _closed = GATE.lock().unwrap();
        block_on(async {
            let (names, earlier) = (Names::new(2, hanging), vec![SocketAddr::from(([10, 0, 0, 7], 1))]);
            names.known.record("pod:1", &Ok(earlier.clone()));
            assert_eq!(names.resolve_or_earlier("pod:1").await.unwrap(), earlier);
            assert_eq!(timeout(SOON, names.resolve_or_earlier("pod:1")).await.unwrap().unwrap(), earlier);
            assert!(timeout(2 * LOOKUP_WAIT, names.resolve_or_earlier("new:1")).await.is_err());
        });
    }

    #[test]
    fn the_number_of_known_hosts_is_limited() {
        let known = Known::default();
        (0..2 * MAX_KNOWN_HOSTS).for_each(|number| known.record(&format!("pod-{number}:1"), &Ok(Vec::new())));
        assert_eq!(known.0.lock().unwrap().len(), MAX_KNOWN_HOSTS);
        assert!(known.get("pod-0:1").is_none());
    }

    #[test]
    fn a_lookup_needs_no_thread_of_the_blocking_pool() {
        let runtime =
            tokio::runtime::Builder::new_current_thread().enable_all().max_blocking_threads(1).build().unwrap();
        runtime.block_on(async {
            let (_open, wait) = sync_channel::<()>(0);
            tokio::task::spawn_blocking(move || wait.recv());
            let names = Names::new(1, |_| Ok(Vec::new()));
            assert!(timeout(TIMEOUT, names.resolve("pod:1")).await.unwrap().is_ok());
        });
    }

    #[test]
    fn an_unknown_name_is_reported_and_a_known_one_is_connected_to() {
        block_on(async {
            let error = connect("missing.invalid:1", TIMEOUT).await.unwrap_err();
            assert!(error.to_string().contains("`missing.invalid:1` is not found: "), "{error}");
            assert!(!error.to_string().contains("failed to lookup"), "{error}");
            let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
            let port = listener.local_addr().unwrap().port();
            connect(&format!("localhost:{port}"), TIMEOUT).await.unwrap();
            assert!(connect("no port", TIMEOUT).await.is_err());
        });
    }
}
