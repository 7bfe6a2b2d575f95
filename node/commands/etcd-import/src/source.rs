//! Reads the etcd that is imported. Failed calls are repeated at its other endpoints.

use std::cell::{Cell, RefCell};
use std::time::Duration;

use annulus_command::exit::Failure;
use annulus_command::keyspaces::Import;
use annulus_etcd::messages::{
    AuthenticateRequest, AuthenticateResponse, Compare, Empty, LeaseLeasesResponse, LeaseResponse,
    LeaseTimeToLiveRequest, NameRequest, NamesResponse, RangeRequest, RangeResponse, ResponseHeader, StatusResponse,
    TxnRequest, WatchCreateRequest, WatchRequest, WatchResponse,
};
use annulus_etcd::{Code, Format, Message, Method, Status, request_bytes_in};
use annulus_etcd_client::{Call, Channel, Failure as CallFailure, Link, Pings, Responses, parse_endpoint};
use annulus_etcd_snapshot::{Permission, Role, User};
use annulus_http::Quota;
use annulus_tls::{Connector, Options, Pem};
use annulus_types::keyspace::{MAX_REQUEST_BYTES, TXN_OPERATIONS};
use bytes::Bytes;
use futures_util::future::join_all;
use http::uri::Authority;
use http::{HeaderMap, HeaderValue};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, timeout};

use crate::needs::Needs;
use crate::pager::{ALL, PageRequest};
use crate::progress::Progress;
use crate::receiver::{self, unless_silent};

/// etcd closes a connection that sends pings more often than every five seconds.
const PINGS: Pings = Pings { interval: Duration::from_secs(10), timeout: Duration::from_secs(5), while_idle: false };
/// Time after its first failure for which a call is repeated, once the source has responded.
const RETRY_FOR: Duration = Duration::from_secs(120);
const RETRY_INTERVAL: Duration = Duration::from_millis(200);

pub(crate) struct Source<'a> {
    progress: &'a Progress,
    channel: Channel,
    endpoints: usize,
    login: Option<AuthenticateRequest>,
    token: RefCell<Option<HeaderValue>>,
    cluster_id: Cell<Option<u64>>,
    /// The limit on its requests, and at least the default one.
    pub(crate) request_bytes: Cell<usize>,
}

#[derive(prost::Message)]
struct RoleResponse {
    #[prost(message, repeated, tag = 2)]
    permissions: Vec<Permission>,
}

/// The changes of all keys.
pub(crate) struct Watch {
    link: Link,
    responses: Responses,
    /// Older releases of etcd end the stream with its requests.
    _requests: mpsc::Sender<Bytes>,
}

/// The result of waiting for a watch.
pub(crate) enum Watched {
    Response(WatchResponse),
    /// The watch must be started again.
    Ended,
    Silent,
}

impl<'a> Source<'a> {
    /// Checks that the source responds, and that its endpoints belong to one etcd.
    pub(crate) async fn connect(arguments: &Import, progress: &'a Progress) -> Result<Self, Failure> {
        let parse = |(number, text): (usize, &String)| {
            parse_endpoint(text).map_err(|reason| Failure::Usage(format!("endpoint {number} of --from: {reason}")))
        };
        let (endpoints, is_https): (Vec<_>, Vec<_>) =
            (1..).zip(&arguments.from).map(parse).collect::<Result<_, _>>()?;
        let file = |path: &Option<_>| path.clone().map(Pem::File);
        let identity = file(&arguments.from_cert).zip(file(&arguments.from_cert_key));
        let options =
            Options { ca: file(&arguments.from_ca), identity, server_name: arguments.from_server_name.clone() };
        let uses_tls = is_https.contains(&true) || options != Options::default();
        if uses_tls && arguments.from.iter().any(|text| text.trim().starts_with("http://")) {
            return Err(Failure::Usage("--from: with TLS, write https:// for all endpoints".to_owned()));
        }
        let tls = uses_tls.then(|| Connector::for_http2(options)).transpose();
        let tls = tls.map_err(|error| Failure::Usage(error.to_string()))?;
        let login = arguments.from_user.clone().zip(arguments.from_password_file.as_ref()).map(|(name, path)| {
            let text = std::fs::read_to_string(path);
            let text = text.map_err(|error| Failure::Usage(format!("--from-password-file can't be read: {error}")))?;
            let password = text.trim_start_matches('\u{feff}').trim_end_matches(['\r', '\n']).to_owned();
            Ok::<_, Failure>(AuthenticateRequest { name, password })
        });
        let login = login.transpose()?;
        let source_at = |endpoints: &[Authority]| Self::new(endpoints.to_vec(), tls.clone(), login.clone(), progress);
        let source = source_at(&endpoints);
        source.revision().await?;
        if endpoints.len() > 1 {
            let cluster_id = async |member: Self| member.revision_once().await.and(member.cluster_id.get());
            let ids = join_all(endpoints.chunks(1).map(source_at).map(cluster_id)).await;
            if ids.into_iter().flatten().any(|id| Some(id) != source.cluster_id.get()) {
                return Err(Failure::Usage("--from: the endpoints belong to different clusters".to_owned()));
            }
        }
        Ok(source)
    }

    fn new(
        endpoints: Vec<Authority>,
        tls: Option<Connector>,
        login: Option<AuthenticateRequest>,
        progress: &'a Progress,
    ) -> Self {
        Self {
            progress,
            endpoints: endpoints.len(),
            channel: Channel::new(endpoints, tls, PINGS),
            login,
            token: RefCell::default(),
            cluster_id: Cell::default(),
            request_bytes: Cell::new(MAX_REQUEST_BYTES),
        }
    }

    /// Returns the current revision.
    pub(crate) async fn revision(&self) -> Result<i64, Failure> {
        let request = RangeRequest { key: ALL, count_only: true, ..RangeRequest::default() };
        let response: RangeResponse = self.call(Method::Range, &request).await.map_err(explain)?;
        self.check(response.header.as_ref()).map_err(explain)
    }

    pub(crate) async fn is_empty(&self) -> Result<bool, Failure> {
        Ok(self.page(&mut PageRequest { from: ALL, end: None, limit: 1 }, 0).await.map_err(explain)?.kvs.is_empty())
    }

    /// Returns the current revision, if the source responds soon. It may have been stopped.
    pub(crate) async fn revision_once(&self) -> Option<i64> {
        timeout(PINGS.timeout, self.revision()).await.ok()?.ok()
    }

    /// Returns a page as of a revision. Each failure halves its limit, because a link can break before a large page has passed.
    pub(crate) async fn page(&self, page: &mut PageRequest, revision: i64) -> Result<RangeResponse, CallFailure> {
        let (key, range_end, limit) = (&page.from, page.end.clone().unwrap_or(ALL), Cell::new(page.limit));
        let read = async |link: &Link, call: Call| {
            let (key, range_end) = (key.clone(), range_end.clone());
            let request =
                RangeRequest { key, range_end, limit: limit.get() as i64, revision, ..RangeRequest::default() };
            ask(link, &call, &request).await.inspect_err(|_| limit.set(limit.get().div_ceil(2)))
        };
        let response: RangeResponse = loop {
            let can_shrink = limit.get() > 1;
            match self.retry(Method::Range.grpc_path(), &read).await {
                Err(CallFailure::Status(status)) if status == Status::RESPONSE_TOO_LARGE && can_shrink => {}
                result => break result?,
            }
        };
        page.limit = limit.get();
        self.check(response.header.as_ref()).map(|_| response)
    }

    pub(crate) async fn leases(&self) -> Result<Vec<i64>, Failure> {
        let response: LeaseLeasesResponse = self.call(Method::Leases, &Empty {}).await.map_err(explain)?;
        Ok(response.leases.into_iter().map(|lease| lease.id).collect())
    }

    /// Returns the full TTL of a lease in seconds, or `None` if it has ended.
    pub(crate) async fn ttl_s(&self, id: i64) -> Result<Option<u64>, Failure> {
        let request = LeaseTimeToLiveRequest { id, keys: false };
        let response: LeaseResponse = self.call(Method::TimeToLive, &request).await.map_err(explain)?;
        Ok(u64::try_from(response.granted_ttl).ok().filter(|ttl_s| *ttl_s > 0 && response.ttl >= 0))
    }

    /// Finds the size and the limits of the source. No call returns the limits, so this sends reads that exceed them.
    pub(crate) async fn needs(&self) -> Needs {
        let status = self.call::<StatusResponse>(Method::Status, &Empty {}).await.unwrap_or_default();
        // Only the start of a frame that announces 4 GiB.
        let announce = async |link: &Link, call: Call| {
            let response = unless_silent(link.send(&call, Bytes::from_static(&[0, 0xff, 0xff, 0xff, 0xff]))).await?;
            let mut responses = unless_silent(Responses::of(link, response, Format::Grpc, &no_memory(), 0)).await?;
            unless_silent(responses.next()).await
        };
        let request_bytes = match timeout(PINGS.timeout, self.retry(Method::Range.grpc_path(), announce)).await {
            Ok(Err(CallFailure::Status(status))) => request_bytes_in(&status).unwrap_or_default(),
            _ => 0,
        };
        self.request_bytes.set((request_bytes as usize).max(MAX_REQUEST_BYTES));
        let (mut accepted, mut rejected) = (*TXN_OPERATIONS.start(), TXN_OPERATIONS.end() + 1);
        let mut operations = accepted + 1;
        while operations > accepted {
            let compare = vec![Compare { key: ALL, ..Compare::default() }; operations as usize];
            match self.call::<Empty>(Method::Txn, &TxnRequest { compare, ..TxnRequest::default() }).await {
                Ok(_) => accepted = operations,
                Err(_) => rejected = operations,
            }
            operations = accepted.midpoint(rejected);
        }
        Needs { quota_bytes: status.db_size_in_use.unsigned_abs(), request_bytes, operations: accepted }
    }

    /// Reads the users and the roles. That needs the role root.
    pub(crate) async fn users_and_roles(&self) -> Result<(Vec<User>, Vec<Role>), CallFailure> {
        let (mut users, mut roles) = (Vec::new(), Vec::new());
        for name in self.call_auth::<NamesResponse>("UserList", "").await?.names {
            users.push(User { roles: self.call_auth::<NamesResponse>("UserGet", &name).await?.names, name });
        }
        for name in self.call_auth::<NamesResponse>("RoleList", "").await?.names {
            roles.push(Role { permissions: self.call_auth::<RoleResponse>("RoleGet", &name).await?.permissions, name });
        }
        Ok((users, roles))
    }

    async fn call_auth<M: prost::Message + Default>(&self, method: &str, name: &str) -> Result<M, CallFailure> {
        let (path, request) = (format!("/etcdserverpb.Auth/{method}"), NameRequest { name: name.to_owned() });
        self.retry(&path, async |link: &Link, call: Call| ask(link, &call, &request).await).await
    }

    /// Starts a watch on all keys.
    pub(crate) async fn watch(&self, start_revision: i64) -> Result<Watch, Failure> {
        let create = WatchCreateRequest {
            key: ALL,
            range_end: ALL,
            start_revision,
            fragment: true,
            ..WatchCreateRequest::default()
        };
        let request = Format::Grpc.single(&WatchRequest { create_request: Some(create), ..WatchRequest::default() });
        let start = async |link: &Link, call: Call| {
            let (sender, requests) = mpsc::channel(1);
            sender.try_send(request.clone()).expect("the channel is empty");
            let response = unless_silent(link.stream(&call, requests)).await?;
            let mut responses = unless_silent(Responses::of(link, response, Format::Grpc, &no_memory(), 0)).await?;
            let created: WatchResponse =
                receiver::message(async || responses.next().await).await?.ok_or(Status::STOPPED)?;
            if created.canceled && created.compact_revision == 0 {
                // etcd reports an expired token in this way.
                let code = if created.cancel_reason.contains("token") {
                    Code::Unauthenticated
                } else {
                    Code::PermissionDenied
                };
                return Err(Status::new(code, created.cancel_reason).into());
            }
            self.check(created.header.as_ref())?;
            Ok(Watch { link: link.clone(), responses, _requests: sender })
        };
        self.retry(Method::Watch.grpc_path(), start).await.map_err(explain)
    }

    /// Returns the next response of a watch that has more events.
    pub(crate) async fn next(&self, watch: &mut Watch) -> Result<Watched, Failure> {
        match receiver::message(async || watch.responses.next().await).await {
            Err(CallFailure::Status(status)) if status == Status::RESPONSE_TOO_LARGE => Err(explain(status.into())),
            Err(failure) if failure == receiver::silent() => Ok(Watched::Silent),
            Ok(Some(response)) => Ok(Watched::Response(response)),
            Ok(None) | Err(_) => {
                self.channel.abandon(&watch.link);
                Ok(Watched::Ended)
            }
        }
    }

    async fn call<M: prost::Message + Default>(&self, method: Method, request: &dyn Message) -> Result<M, CallFailure> {
        self.retry(method.grpc_path(), async |link: &Link, call: Call| ask(link, &call, request).await).await
    }

    /// Before the first response, each endpoint gets one attempt, so that a mistake is reported at once.
    async fn retry<R>(
        &self,
        path: &str,
        attempt: impl AsyncFn(&Link, Call) -> Result<R, CallFailure>,
    ) -> Result<R, CallFailure> {
        let (mut until, mut failures) = (None, 0);
        loop {
            let link = self.channel.link().await;
            let calling = async {
                let link = link.as_ref().map_err(Clone::clone)?;
                attempt(link, self.head(link, path).await?).await
            };
            let failure = match calling.await {
                Ok(result) => return Ok(result),
                Err(failure) => failure,
            };
            match &failure {
                // etcd ends its tokens when its users or roles change.
                CallFailure::Status(status)
                    if status.code == Code::Unauthenticated || status.message.contains("auth store is old") =>
                {
                    self.token.take().ok_or(failure.clone())?;
                }
                CallFailure::Status(status) if status.code != Code::Unavailable => return Err(failure),
                _ => link.iter().for_each(|link| _ = self.channel.abandon(link)),
            }
            failures += 1;
            let until = *until.get_or_insert(Instant::now() + RETRY_FOR);
            if Instant::now() > until || (self.cluster_id.get().is_none() && failures >= self.endpoints) {
                return Err(failure);
            }
            self.progress.show("retrying, because the source does not respond", &failure.to_string());
            sleep(RETRY_INTERVAL).await;
        }
    }

    /// Returns the head of a call, after logging in if that is necessary.
    async fn head(&self, link: &Link, path: &str) -> Result<Call, CallFailure> {
        let call = |path: &str| {
            let headers = HeaderMap::from_iter([(Format::Grpc.leader_header(), HeaderValue::from_static("true"))]);
            Call { path: path.to_owned(), format: Format::Grpc, headers }
        };
        if let Some(login) = self.login.as_ref().filter(|_| self.token.borrow().is_none()) {
            let token = match ask::<AuthenticateResponse>(link, &call(Method::Authenticate.grpc_path()), login).await {
                Err(CallFailure::Status(status)) if status == Status::AUTH_NOT_ENABLED => String::new(),
                response => response?.token,
            };
            let mut token = HeaderValue::try_from(token).map_err(|_| Status::UNEXPECTED_OUTPUT)?;
            token.set_sensitive(true);
            self.token.replace(Some(token));
        }
        let mut call = call(path);
        if let Some(token) = self.token.borrow().clone().filter(|token| !token.is_empty()) {
            call.headers.insert("token", token);
        }
        Ok(call)
    }

    /// Checks that all responses are from the same etcd. Returns its revision.
    fn check(&self, header: Option<&ResponseHeader>) -> Result<i64, CallFailure> {
        let header = header.ok_or(Status::UNEXPECTED_OUTPUT)?;
        if self.cluster_id.replace(Some(header.cluster_id)).is_some_and(|known| known != header.cluster_id) {
            let reason =
                "its cluster id has changed, because it was restored or the endpoints belong to several clusters";
            return Err(Status::new(Code::FailedPrecondition, reason).into());
        }
        Ok(header.revision)
    }
}

async fn ask<M: prost::Message + Default>(link: &Link, call: &Call, request: &dyn Message) -> Result<M, CallFailure> {
    let response = unless_silent(link.send(call, Format::Grpc.single(request))).await?;
    let mut responses = unless_silent(Responses::of(link, response, Format::Grpc, &no_memory(), 0)).await?;
    let message = receiver::message(async || responses.next().await).await?.ok_or(Status::UNEXPECTED_OUTPUT)?;
    unless_silent(responses.next()).await.map(|_| message)
}

/// Without memory, [`Responses`] returns each part of a message when it arrives.
fn no_memory() -> Quota {
    Quota::new(0, Default::default())
}

/// Adds the remedy to a failure of the source.
pub(crate) fn explain(failure: CallFailure) -> Failure {
    let text = |remedy| format!("the source can't be read: {failure}\n  {remedy} The keyspace was not changed.");
    match &failure {
        CallFailure::Status(status) if *status == Status::NO_CREDENTIALS => {
            Failure::Refused(text("Pass --from-user and --from-password-file, or --from-cert and --from-cert-key."))
        }
        CallFailure::Status(status) if status.code == Code::PermissionDenied => Failure::Refused(text(
            "The user must be allowed to read all keys and leases, for example with the role root.",
        )),
        CallFailure::Status(status) if status.code != Code::Unavailable => {
            Failure::Refused(text("Check the source and its credentials."))
        }
        _ => Failure::Unavailable(text(
            "Check that it runs at --from. With TLS, it needs https:// and --from-ca, and can need --from-server-name, or \
             --from-cert and --from-cert-key.",
        )),
    }
}
