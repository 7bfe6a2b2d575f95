//! A proxy that serves the client API on the application's localhost, routes requests to the leaders, and renews locks.
//!
//! ```text
//!  application ─HTTP, loopback─▶ server ─────────┬─▶ relay ───▶ Client ─▶ leader
//!                                                │     ▲ Annulus-Fence of a held lock
//!                                                └─▶ locks: keeper ◀─renewing─▶ POST /v1/renewals
//!                                                                 └─▶ saved: a file that survives a crash
//! ```
//!
//! Requests and responses are forwarded unchanged, except that writes get an `Idempotency-Key` and transactions get an
//! `id`. That makes retries safe, so the application sees a lost member, leader or response only as a short delay.
//!
//! By default, the sidecar renews a lock until the application releases it or the sidecar exits, even while the
//! application restarts.
//!
//! # Invariants
//!
//! - A write is never retried if it could be applied twice.
//! - No lock is reported as held after its lease, or before the store has confirmed it to this process.
//! - The application port listens only on loopback.
//! - The application's `Authorization` header is never forwarded.
//!
//! # Why locks belong to the pod
//!
//! A request without an `owner` acts for the whole pod, like the holder identity of a Kubernetes Lease. If the pod
//! already holds the lock, the request gets the same token. Otherwise a restarted application would wait for its own
//! lock, which the sidecar still renews. A request with an `Idempotency-Key` is a separate acquisition, and waits even
//! if the pod holds the lock.
//!
//! Processes in one pod that must exclude each other set different owners. `Annulus-Lock` does not identify the
//! process, so it works only for locks of the whole pod.
//!
//! Locks are not tied to a container, because the sidecar cannot see the pod's containers. They are tied to a
//! connection only on request, because proxies and pools close connections for their own reasons.
//!
//! # Why a sidecar serves only one store by default
//!
//! A store that is deleted and recreated has the same addresses and issues the same first tokens. A sidecar with an old
//! token could renew another client's lock there. Every request therefore has an `Annulus-Cluster` header, which other
//! stores reject with 421. The state file also records the cluster.
//!
//! A sidecar that finds a different store drops its locks and exits, and serves the new store after its restart. It
//! does not switch while running, because the application's data came from the old store, and an exit is visible to the
//! pod's administrator. With a client that [follows a replaced store](crate::Builder::follow_replaced_store), it drops its
//! locks and continues.
//!
//! A promoted standby is an exception. It has the data of the old store, and never issues its tokens again. So the sidecar continues
//! with it, and keeps renewing its locks.
//!
//! # Why the liveness probe uses loopback
//!
//! Any client that reaches the pod can use up the connections of the status port. A probe on that port would then time
//! out, and the sidecar would be stopped and its locks released.
//!
//! # Why it has its own server
//!
//! Members and sidecars need the same limits on clients, and share that code in `annulus-http`. The rest is separate,
//! because a member runs many threads without shared state, while a sidecar runs one.

mod batch;
mod edge;
mod limits;
mod locks;
mod memory;
mod metrics;
mod openapi;
mod probes;
mod problem;
mod query;
mod relay;
mod server;
mod txn;
mod watch;

use std::fs::{File, TryLockError};
use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use annulus_api::route::Port;
use annulus_http::Listener;
use annulus_net::open_files;
use tokio::net::{TcpListener, UnixListener, UnixStream};
use tokio::sync;
use tokio::task::JoinSet;
use tokio::time::timeout;

use crate::client::Client;
use edge::{Edge, OtherMetrics};
use limits::{Limits, Resources};
use locks::Locks;
pub use memory::{MIN_MEMORY, default_memory};
use metrics::Metrics;

/// The settings of a sidecar.
#[derive(Debug, Clone)]
pub struct Config {
    /// The address for the application. Must be a loopback address.
    pub listen: SocketAddr,
    /// An additional Unix socket for the application. Its mode is 0666, so any process with access to the directory can
    /// use it.
    pub unix_socket: Option<PathBuf>,
    /// An address that serves only `/healthz`, `/readyz`, `/metrics` and `/sidecar/locks`. `[::]` means all IPv4 and
    /// IPv6 addresses.
    pub status_listen: Option<SocketAddr>,
    /// The file in which held locks are saved, so that they survive a crash.
    pub state: Option<PathBuf>,
    /// The owner for lock requests that specify none, 1 to 255 bytes.
    pub owner: String,
    /// Total bytes for request and response bodies, at least [`MIN_MEMORY`]. See [`default_memory`].
    pub memory: usize,
}

/// An error while starting a sidecar.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The address would expose the application's access to the store.
    #[error(
        "{0} is not a loopback address, such as 127.0.0.1:7070: any client that reaches a sidecar can use the \
         application's locks"
    )]
    NotLoopback(SocketAddr),
    #[error("cannot listen on {at}: {error}")]
    Listen {
        at: String,
        #[source]
        error: io::Error,
    },
    /// The state file is in use by another sidecar, or cannot be created.
    #[error("cannot use {at} as the state file: {why}")]
    State { at: PathBuf, why: String },
    #[error("the socket {0} is in use by another process")]
    SocketInUse(PathBuf),
}

/// The reason why a sidecar stopped.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Ended {
    /// The `stop` future completed.
    Told,
    /// The endpoints now belong to a different store.
    OtherStore,
}

/// A sidecar with bound ports. Call [`run`](Sidecar::run) to serve requests.
#[derive(Debug)]
pub struct Sidecar {
    edge: Arc<Edge>,
    ports: Vec<(Listener, Port)>,
    socket: Option<PathBuf>,
    address: SocketAddr,
    /// Keeps the state file locked.
    _state_lock: Option<File>,
}

impl Sidecar {
    /// Binds the ports, restores the locks from the state file, and raises the open file limit of the process. Must run
    /// inside a Tokio runtime.
    ///
    /// # Errors
    ///
    /// Fails if a port cannot be bound or the state file cannot be locked. An unreadable state file is not an error. It
    /// is logged and renamed.
    pub async fn bind(client: Client, config: Config) -> Result<Self, Error> {
        if !config.listen.ip().is_loopback() {
            return Err(Error::NotLoopback(config.listen));
        }
        let listener = listen(config.listen)?;
        let address = listener.local_addr().unwrap_or(config.listen);
        let mut ports = vec![(Listener::Tcp(listener), Port::Sidecar)];
        if let Some(path) = &config.unix_socket {
            ports.push((Listener::Unix(listen_unix(path).await?), Port::Sidecar));
        }
        if let Some(status) = config.status_listen {
            ports.push((Listener::Tcp(listen(status)?), Port::SidecarStatus));
        }
        let state_lock = config.state.as_deref().map(lock_state).transpose()?;
        let metrics = Arc::new(Metrics::new());
        let locks = Locks::new(client.clone(), config.owner, config.state, Arc::clone(&metrics));
        let limits = Limits { bytes: config.memory.max(MIN_MEMORY), ..Limits::default() };
        let edge = Edge::new(client, locks, Resources::new(limits.fit(open_files::raise_limit())), metrics);
        Ok(Self { edge: Arc::new(edge), ports, socket: config.unix_socket, address, _state_lock: state_lock })
    }

    /// Makes the port [`Config::status_listen`] accept TLS in addition to plain HTTP.
    #[cfg(feature = "tls")]
    pub fn set_status_tls(&mut self, tls: annulus_tls::ServerTls) {
        Arc::get_mut(&mut self.edge).expect("only `run` shares it").status_tls = Some(tls);
    }

    /// Adds metrics to `/metrics`. `write` appends them in the text format of OpenMetrics, without its last line.
    pub fn set_other_metrics(&mut self, write: impl Fn(&mut String) + Send + Sync + 'static) {
        Arc::get_mut(&mut self.edge).expect("only `run` shares it").other_metrics = Some(OtherMetrics(Box::new(write)));
    }

    /// Returns the bound address of the application port.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Serves requests until `stop` completes. Then waits up to 5 s for open requests, and up to 5 s to release all
    /// locks.
    ///
    /// Also stops if the endpoints now belong to a different store, unless the client follows it. The caller should then
    /// restart the sidecar.
    pub async fn run(self, stop: impl Future<Output = ()>) -> Ended {
        let (stop_sender, stop_receiver) = sync::watch::channel(false);
        let mut serving = JoinSet::new();
        for (listener, port) in self.ports {
            serving.spawn(server::serve(listener, port, Arc::clone(&self.edge), stop_receiver.clone()));
        }
        let mut keeping = JoinSet::new();
        keeping.spawn(locks::renewing::renew(Arc::clone(&self.edge.locks)));
        keeping.spawn(locks::save(Arc::clone(&self.edge.locks)));
        let ended = tokio::select! {
            () = stop => Ended::Told,
            () = self.edge.client.directory().cluster_replaced() => Ended::OtherStore,
        };
        if ended == Ended::OtherStore {
            self.edge.locks.lose_all(locks::REPLACED);
        }
        self.edge.stop();
        stop_sender.send_replace(true);
        let grace = self.edge.resources.limits.shutdown_timeout;
        while serving.join_next().await.is_some() {}
        let released = timeout(grace, self.edge.locks.release_all()).await;
        let left = self.edge.locks.count();
        if released.is_err() || left > 0 {
            tracing::warn!(
                locks = left,
                "could not release all locks in time; they will be freed when their leases expire"
            );
        }
        self.edge.locks.save_now().await;
        if let Some(socket) = self.socket {
            // If this fails, the next process removes the socket.
            let _ = std::fs::remove_file(socket);
        }
        ended
    }
}

fn listen(at: SocketAddr) -> Result<TcpListener, Error> {
    annulus_http::listener::listen(at).map_err(|error| Error::Listen { at: at.to_string(), error })
}

/// Locks the state file, because two sidecars with the same file would release each other's locks. The lock is on a
/// separate `.lock` file, since each write replaces the state file.
fn lock_state(state: &Path) -> Result<File, Error> {
    let failed = |why: String| Error::State { at: state.to_owned(), why };
    let mut lock_path = state.as_os_str().to_owned();
    lock_path.push(".lock");
    let file = File::options().write(true).create(true).truncate(false).open(&lock_path);
    let file = file.map_err(|error| failed(error.to_string()))?;
    match file.try_lock() {
        Ok(()) => Ok(file),
        Err(TryLockError::WouldBlock) => {
            Err(failed("another sidecar is using it; specify a different file".to_owned()))
        }
        Err(TryLockError::Error(error)) => Err(failed(error.to_string())),
    }
}

/// Listens on a Unix socket, replacing a stale one. The mode is 0666, because the containers of a pod run as different
/// users.
async fn listen_unix(path: &Path) -> Result<UnixListener, Error> {
    use std::os::unix::fs::{FileTypeExt, PermissionsExt};
    let failed = |error| Error::Listen { at: path.display().to_string(), error };
    if std::fs::symlink_metadata(path).is_ok_and(|metadata| metadata.file_type().is_socket()) {
        if UnixStream::connect(path).await.is_ok() {
            return Err(Error::SocketInUse(path.to_owned()));
        }
        std::fs::remove_file(path).map_err(failed)?;
    }
    let listener = UnixListener::bind(path).map_err(failed)?;
    std::fs::set_permissions(path, std::fs::Permissions::from_mode(0o666)).map_err(failed)?;
    Ok(listener)
}
