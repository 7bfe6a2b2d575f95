//! The members of the store, and the credentials for them.

use std::convert::Infallible;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use annulus_api::header::{BATCH_ENDS, KEYSPACE, PREFER};
use annulus_etcd::messages::{Empty, MemberListResponse, StatusResponse};
use annulus_etcd::{Code, Format, Method, Status};
use annulus_http::Quota;
use annulus_tls::Connector;
use annulus_types::keyspace::Name;
use http::header::{AUTHORIZATION, USER_AGENT};
use http::uri::Authority;
use http::{HeaderMap, HeaderValue};
use hyper::body::Incoming;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, timeout};

use super::metrics::Metrics;
use crate::channel::{Channel, parse_endpoint};
use crate::link::{Call, Failure, Link, Pings};
use crate::responses::Responses;

/// A frozen member is left before a short lease ends.
const PINGS: Pings = Pings { interval: Duration::from_secs(1), timeout: Duration::from_secs(2), while_idle: true };
/// Largest message that is collected before it is forwarded. It fits an event with two values of the maximum size, as JSON.
const MAX_COLLECTED_BYTES: usize = 5 << 20;
const MAX_STREAMS: usize = 2048;
const TOKEN_INTERVAL: Duration = Duration::from_secs(1);
/// Intervals at which the members and the leader are read.
const MEMBERS_INTERVAL: Duration = Duration::from_secs(30);
const MEMBERS_RETRY: Duration = Duration::from_secs(2);
/// Interval at which a member with an open call is asked whether it is ready.
const PROBE_INTERVAL: Duration = Duration::from_secs(1);
/// Time for which a call is retried.
pub(super) const RETRY_FOR: Duration = Duration::from_secs(10);

/// The state that all calls share.
pub(super) struct Upstream {
    pub(super) channel: Channel,
    pub(super) memory: Quota,
    pub(super) streams: Quota,
    pub(super) metrics: Metrics,
    keyspace: HeaderValue,
    token_file: Option<PathBuf>,
    /// The last valid token, and the time of the last attempt to read it.
    token: Mutex<(Option<HeaderValue>, Option<Instant>)>,
    /// Notified when a member has failed.
    failed: Notify,
    warned_at: Mutex<Option<Instant>>,
}

impl Upstream {
    pub(super) fn new(
        endpoints: Vec<Authority>,
        tls: Option<Connector>,
        token_file: Option<PathBuf>,
        keyspace: Name,
        memory: usize,
    ) -> Self {
        let metrics = Metrics::new();
        Self {
            token_file: token_file.filter(|_| tls.is_some()),
            channel: Channel::new(endpoints, tls, PINGS),
            memory: Quota::new(memory, metrics.memory.clone()),
            streams: Quota::new(MAX_STREAMS, metrics.streams.clone()),
            metrics,
            keyspace: HeaderValue::from_str(keyspace.as_str()).expect("names are visible ASCII"),
            token: Mutex::default(),
            failed: Notify::new(),
            warned_at: Mutex::default(),
        }
    }

    /// Returns the head of a request. It requires a leader, so that a member without a majority fails soon.
    pub(super) fn call(&self, path: &str, format: Format) -> Call {
        let mut headers =
            HeaderMap::from_iter([(KEYSPACE, self.keyspace.clone()), (PREFER, HeaderValue::from_static(BATCH_ENDS))]);
        headers.insert(format.leader_header(), HeaderValue::from_static("true"));
        headers.extend(self.authorization().map(|value| (AUTHORIZATION, value)));
        Call { path: path.to_owned(), format, headers }
    }

    /// Like [`Self::call`], with the `User-Agent` of the application.
    pub(super) fn call_for(&self, agent: Option<&HeaderValue>, path: &str, format: Format) -> Call {
        let mut call = self.call(path, format);
        call.headers.extend(agent.map(|agent| (USER_AGENT, agent.clone())));
        call
    }

    /// Starts to read a member's response, within the memory limits of the sidecar.
    pub(super) async fn responses(
        &self,
        link: &Link,
        response: http::Response<Incoming>,
        format: Format,
    ) -> Result<Responses, Failure> {
        Responses::of(link, response, format, &self.memory, MAX_COLLECTED_BYTES).await
    }

    fn authorization(&self) -> Option<HeaderValue> {
        let path = self.token_file.as_ref()?;
        let (token, read_at) = &mut *self.token.lock().unwrap_or_else(PoisonError::into_inner);
        if read_at.is_none_or(|at| at.elapsed() >= TOKEN_INTERVAL) {
            *read_at = Some(Instant::now());
            // A pipe would block. The other port of the sidecar reports a file that can't be read.
            let text = path.is_file().then(|| std::fs::read_to_string(path).ok()).flatten().unwrap_or_default();
            let text = text.trim_start_matches('\u{feff}').trim();
            if let Some(mut value) = HeaderValue::try_from(format!("Bearer {text}")).ok().filter(|_| !text.is_empty()) {
                value.set_sensitive(true);
                *token = Some(value);
            }
        }
        token.clone()
    }

    /// Returns whether another attempt can succeed. Leaves the member if it has caused the failure.
    pub(super) fn is_temporary(&self, link: Option<&Link>, failure: &Failure) -> bool {
        match failure {
            // The token has expired during a stream, or the member does not know its key yet.
            Failure::Status(status) if status.code == Code::Unauthenticated => true,
            Failure::Status(status) if status.code != Code::Unavailable || status.is_busy() => false,
            Failure::Status(status) if status.is_not_primary() => {
                if link.is_some_and(|link| self.channel.leave_store(link)) {
                    self.failed.notify_one();
                }
                true
            }
            _ => {
                if link.is_some_and(|link| self.channel.abandon(link)) {
                    tracing::info!(cause = %failure, "continuing the calls of the etcd API at another member");
                    self.failed.notify_one();
                }
                true
            }
        }
    }

    /// Logs that a stream makes no progress. All streams together log once in [`RETRY_FOR`].
    pub(super) fn warn_of_stream(&self, method: Method, cause: &Failure) {
        let mut warned_at = self.warned_at.lock().unwrap_or_else(PoisonError::into_inner);
        if warned_at.is_none_or(|at| at.elapsed() >= RETRY_FOR) {
            *warned_at = Some(Instant::now());
            tracing::warn!(call = method.name(), %cause, "a stream of the application can't continue");
        }
    }

    /// Waits until the member of a link can't serve, and new calls go to one that can. Such a member still responds to pings.
    pub(super) async fn replaced(self: &Arc<Self>, link: &Link) -> Failure {
        let mut is_replaced = link.readiness.is_replaced.subscribe();
        while timeout(PROBE_INTERVAL, is_replaced.wait_for(|is_replaced| *is_replaced)).await.is_err() {
            self.suspect(link);
        }
        Failure::Broken(format!("{}: the member is not ready", link.address()))
    }

    /// Starts a probe, unless one is running or has just ended.
    pub(super) fn suspect(self: &Arc<Self>, link: &Link) {
        let Ok(probing) = Arc::clone(&link.readiness.probing).try_lock_owned() else { return };
        let (this, link) = (Arc::clone(self), link.clone());
        tokio::spawn(async move {
            if this.channel.replace_if_unready(&link).await && !link.readiness.is_replaced.send_replace(true) {
                tracing::info!(member = %link.address(), "the calls of the etcd API leave a member that is not ready");
                this.failed.notify_one();
            }
            sleep(PROBE_INTERVAL / 2).await;
            drop(probing);
        });
    }

    /// Keeps the addresses of the members current, and connects to the leader of the keyspace.
    pub(super) async fn follow_members(self: &Arc<Self>) -> Infallible {
        let mut reported = None;
        loop {
            let result = timeout(RETRY_FOR, self.find_leader()).await;
            let problem = result.unwrap_or(Err(Status::TIMED_OUT.into())).err();
            // The text of a failed connection changes with each address.
            let kind =
                problem.as_ref().map(|it| if let Failure::Status(status) = it { Some(status.clone()) } else { None });
            match &problem {
                _ if kind == reported => {}
                Some(Failure::Status(status)) if *status == Status::PERMISSION_DENIED => tracing::warn!(
                    keyspace = self.keyspace.to_str().unwrap_or_default(),
                    "no access rule gives this keyspace to the sidecar's credentials. On Kubernetes, see the status of the \
                     StorageKeyspace. Otherwise see docs/keyspaces.md#access"
                ),
                Some(cause) => tracing::warn!(%cause, "the keyspace is not available"),
                None => tracing::info!("the keyspace is available"),
            }
            reported = kind;
            sleep(MEMBERS_RETRY).await;
            if problem.is_none() {
                let _ = timeout(MEMBERS_INTERVAL, self.failed.notified()).await;
            }
        }
    }

    async fn find_leader(self: &Arc<Self>) -> Result<(), Failure> {
        let link = self.channel.link().await?;
        let list: MemberListResponse = self.ask(&link, Method::MemberList).await?;
        let addresses = list.members.iter().filter_map(|member| {
            let (address, _) = parse_endpoint(member.client_urls.first()?).ok()?;
            Some((member.id, address))
        });
        let (ids, addresses): (Vec<u64>, Vec<Authority>) = addresses.unzip();
        self.channel.set_members(addresses.clone());
        let StatusResponse { header, leader, .. } = self.ask(&link, Method::Status).await?;
        if let Some(at) = ids.iter().position(|id| *id == leader)
            && header.is_some_and(|header| header.member_id != leader)
            && let Err(cause) = self.channel.connect(&addresses[at], true).await
        {
            tracing::debug!(%cause, "calls reach the leader through another member");
        }
        Ok(())
    }

    async fn ask<M: prost::Message + Default>(self: &Arc<Self>, link: &Link, method: Method) -> Result<M, Failure> {
        let asking = async {
            let (call, request) = (self.call(method.grpc_path(), Format::Grpc), Format::Grpc.single(&Empty {}));
            let mut responses = self.responses(link, link.send(&call, request).await?, Format::Grpc).await?;
            responses.message().await?.ok_or(Failure::Status(Status::UNEXPECTED_OUTPUT))
        };
        let result = tokio::select! {
            result = asking => result,
            failure = self.replaced(link) => Err(failure),
        };
        result.inspect_err(|failure| _ = self.is_temporary(Some(link), failure))
    }
}

/// Returns the error that the application gets for the last failure of a call.
pub(super) fn status_of(failure: Failure) -> Status {
    match failure {
        Failure::Status(status) => status,
        Failure::NotSent(cause) => Status::new(Code::Unavailable, format!("the sidecar reaches no member ({cause})")),
        // Clients of etcd know that a write with this error may still be applied.
        Failure::Broken(_) => Status::TIMED_OUT,
    }
}

/// Returns the pause after this number of consecutive failures. The first retry is immediate.
pub(super) fn pause(failures: u32) -> Duration {
    Duration::from_millis(25 * ((1 << failures.saturating_sub(1).min(4)) - 1))
}
