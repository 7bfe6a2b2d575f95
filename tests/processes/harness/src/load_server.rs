//! Runs a load in a pod, and lets a test outside the cluster control it over HTTP.
//!
//! ```text
//!  filling ─▶ loading ──/stop──▶ ending ─▶ ended
//!              │ ▲
//!              └─┘ /reset
//! ```
//!
//! - `/progress` returns the current statistics.
//! - `/reset` returns the statistics, and then clears the failures and gaps.
//! - `/stop` stops the load and checks its history. It returns 202 until the verdict is ready.
//!
//! All paths also accept GET, for clients that can't send other methods. The server runs until its process exits.

use std::convert::Infallible;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use annulus_client::{Client, Error};
use bytes::Bytes;
use http::{Request, Response, StatusCode, header};
use http_body_util::Full;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use serde::{Deserialize, Serialize};
use tokio::net::TcpListener;
use tokio::runtime::Handle;
use tokio::sync::Semaphore;
use tokio::time::{sleep, timeout};

use crate::credentials::Credentials;
use crate::dataset::Dataset;
use crate::load::{Load, LoadConfig};
use crate::wait::until;

/// Connection limit, well above what a test needs.
const CONNECTIONS: usize = 32;
/// Maximum lifetime of a connection.
const CONNECTION_LIMIT: Duration = Duration::from_secs(120);
/// Timeout for reading request headers.
const HEADER_LIMIT: Duration = Duration::from_secs(5);
/// Backoff after `accept` fails.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);
/// Timeout for fetching the member list.
const WAIT_LIMIT: Duration = Duration::from_secs(60);
/// Maximum number of error messages in a [`Progress`].
const MAX_ERRORS: usize = 10;

/// The work that the load server performs.
#[derive(Debug, Clone)]
pub struct LoadServerConfig {
    pub load_config: LoadConfig,
    /// Written before the load starts.
    pub dataset: Dataset,
}

/// Lifecycle of the load server.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Phase {
    /// The data set is being written.
    Filling,
    /// Clients put and get.
    Loading,
    /// The clients are stopping, or the history is being checked.
    Ending,
    /// The verdict is ready.
    Ended,
}

/// Statistics returned by `/progress` and `/reset`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Progress {
    pub phase: Phase,
    /// Keys of the data set written so far.
    pub filled: u64,
    /// Acknowledged puts since the start.
    pub acknowledged: u64,
    /// Successful reads since the start.
    pub reads: u64,
    /// Successful calls for watched keys since the last reset.
    pub watched_calls: u64,
    /// Failed calls through `annulus-client` since the last reset.
    pub failed: u64,
    /// Failed calls whose retry also failed.
    pub failed_again: u64,
    /// A sample of error messages, with failed retries first.
    pub errors: Vec<String>,
    /// Longest unavailability of a key since the last reset.
    pub longest_gap_ms: u64,
}

/// Result of checking a load, returned by `/stop`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Verdict {
    /// Error that prevented the check, if any.
    pub failure: Option<String>,
    /// Linearizability violations.
    pub violations: Vec<String>,
    /// Keys of the data set that are missing or have the wrong value.
    pub lost: Vec<String>,
    /// Expected number of keys in the data set.
    pub filled: u64,
    /// Number of acknowledged puts.
    pub acknowledged: usize,
    /// Number of puts with an unknown outcome.
    pub unknown: usize,
}

/// Starts the load and serves requests until the process exits.
///
/// # Errors
///
/// Fails if the configured addresses are invalid.
pub async fn serve(listener: TcpListener, config: LoadServerConfig) -> Result<(), Error> {
    serve_with_credentials(listener, config, Credentials::default()).await
}

/// As [`serve`], on a store with TLS.
pub async fn serve_with_credentials(
    listener: TcpListener,
    config: LoadServerConfig,
    credentials: Credentials,
) -> Result<(), Error> {
    let client = credentials.builder(&config.load_config.addresses).build()?;
    let load_server = Arc::new(LoadServer {
        config,
        credentials,
        client,
        filled: Arc::default(),
        // Set to the final statistics when the load stops.
        last: Mutex::new(None),
        state: Mutex::new(State::Filling),
    });
    tokio::spawn(Arc::clone(&load_server).begin());
    let permits = Arc::new(Semaphore::new(CONNECTIONS));
    loop {
        let Ok(permit) = Arc::clone(&permits).acquire_owned().await else { return Ok(()) };
        let Ok((stream, _)) = listener.accept().await else {
            sleep(ACCEPT_PAUSE).await;
            continue;
        };
        let load_server = Arc::clone(&load_server);
        tokio::spawn(async move {
            let service = service_fn(move |request: Request<Incoming>| {
                let response = Arc::clone(&load_server).handle(request.uri().path());
                async move { Ok::<_, Infallible>(response) }
            });
            let mut server = http1::Builder::new();
            server.timer(TokioTimer::new()).header_read_timeout(HEADER_LIMIT);
            // Ignore clients that disconnect or time out.
            let _ = timeout(CONNECTION_LIMIT, server.serve_connection(TokioIo::new(stream), service)).await;
            drop(permit);
        });
    }
}

struct LoadServer {
    config: LoadServerConfig,
    credentials: Credentials,
    client: Client,
    filled: Arc<AtomicU64>,
    last: Mutex<Option<Progress>>,
    state: Mutex<State>,
}

enum State {
    Filling,
    Loading(Load),
    Ending,
    Ended(Verdict),
}

impl LoadServer {
    async fn begin(self: Arc<Self>) {
        self.config.dataset.write(&self.client, &self.filled).await;
        *self.state() =
            State::Loading(Load::with_credentials(self.config.load_config.clone(), self.credentials.clone()));
    }

    fn handle(self: Arc<Self>, path: &str) -> Response<Full<Bytes>> {
        match path {
            "/progress" => json(StatusCode::OK, &self.progress()),
            "/reset" => {
                let progress = self.progress();
                if let State::Loading(load) = &*self.state() {
                    load.take_calls();
                }
                json(StatusCode::OK, &progress)
            }
            "/stop" => self.stop(),
            _ => {
                let mut response = Response::new(Full::from("unknown path; use /progress, /reset or /stop\n"));
                *response.status_mut() = StatusCode::NOT_FOUND;
                response
            }
        }
    }

    fn progress(&self) -> Progress {
        let state = self.state();
        let phase = match &*state {
            State::Filling => Phase::Filling,
            State::Loading(_) => Phase::Loading,
            State::Ending => Phase::Ending,
            State::Ended(_) => Phase::Ended,
        };
        let filled = self.filled.load(Ordering::Relaxed);
        let State::Loading(load) = &*state else {
            let last = self.last.lock().unwrap_or_else(PoisonError::into_inner).clone();
            return Progress { phase, ..last.unwrap_or_else(|| Progress::none(filled)) };
        };
        let ((acknowledged, reads), calls) = (load.counts(), load.calls());
        let errors = calls.failed_again.iter().chain(&calls.failed).take(MAX_ERRORS).cloned().collect();
        Progress {
            phase,
            filled,
            acknowledged,
            reads,
            watched_calls: calls.made,
            failed: calls.failed.len() as u64,
            failed_again: calls.failed_again.len() as u64,
            errors,
            longest_gap_ms: u64::try_from(calls.longest_gap().as_millis()).unwrap_or(u64::MAX),
        }
    }

    fn stop(self: Arc<Self>) -> Response<Full<Bytes>> {
        let progress = self.progress();
        let mut state = self.state();
        match std::mem::replace(&mut *state, State::Ending) {
            State::Filling => {
                *state = State::Filling;
                json(StatusCode::CONFLICT, &progress)
            }
            State::Loading(load) => {
                *self.last.lock().unwrap_or_else(PoisonError::into_inner) = Some(progress.clone());
                tokio::spawn(Arc::clone(&self).end(load));
                json(StatusCode::ACCEPTED, &progress)
            }
            State::Ending => json(StatusCode::ACCEPTED, &progress),
            State::Ended(verdict) => {
                *state = State::Ended(verdict.clone());
                json(StatusCode::OK, &verdict)
            }
        }
    }

    /// Stops the load and checks it. A panic during the check is reported in the verdict.
    async fn end(self: Arc<Self>, load: Load) {
        let (server, runtime) = (Arc::clone(&self), Handle::current());
        // Use a separate thread, because the check is slow and its future is not `Send`.
        let checked = tokio::task::spawn_blocking(move || runtime.block_on(server.check(load))).await;
        let verdict = checked.unwrap_or_else(|error| {
            let panic = error.try_into_panic().ok();
            let text = panic.and_then(|panic| panic.downcast::<String>().ok()).map_or_else(String::new, |text| *text);
            Verdict::none(format!("the history could not be checked: {text}"))
        });
        *self.state() = State::Ended(verdict);
    }

    async fn check(&self, load: Load) -> Verdict {
        let members = until("the store returns its members", WAIT_LIMIT, async || {
            let ring = self.client.fresh_ring().await.ok()?;
            Some(ring.members.iter().map(|member| member.client_address.clone()).collect::<Vec<_>>())
        });
        let history = load.end_at(&members.await).await;
        let (acknowledged, unknown) = history.counts();
        Verdict {
            failure: None,
            violations: history.violations().iter().map(ToString::to_string).collect(),
            lost: self.config.dataset.lost(&self.client).await,
            filled: self.config.dataset.keys as u64,
            acknowledged,
            unknown,
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Progress {
    fn none(filled: u64) -> Self {
        Self {
            phase: Phase::Filling,
            filled,
            acknowledged: 0,
            reads: 0,
            watched_calls: 0,
            failed: 0,
            failed_again: 0,
            errors: Vec::new(),
            longest_gap_ms: 0,
        }
    }
}

impl Verdict {
    fn none(failure: String) -> Self {
        Self {
            failure: Some(failure),
            violations: Vec::new(),
            lost: Vec::new(),
            filled: 0,
            acknowledged: 0,
            unknown: 0,
        }
    }

    /// Returns whether the check finished without violations or lost keys.
    pub fn is_clean(&self) -> bool {
        self.failure.is_none() && self.violations.is_empty() && self.lost.is_empty()
    }
}

fn json(status: StatusCode, body: &impl Serialize) -> Response<Full<Bytes>> {
    let body = serde_json::to_vec(body).expect("numbers and text can be written as JSON");
    let mut response = Response::new(Full::from(body));
    *response.status_mut() = status;
    response.headers_mut().insert(header::CONTENT_TYPE, header::HeaderValue::from_static("application/json"));
    response
}
