//! Checks the head of a call, and passes the call to its handler.

use std::rc::Rc;

use annulus_etcd::messages::Empty;
use annulus_etcd::{Code, Format, MAX_JSON_BYTES, Method, Status, max_json_bytes, unimplemented};
use annulus_http::websocket::Upgrade;
use annulus_http::{Body, Connection, Exchange, Fault, Kind, Problem, RequestBody, Response, upload};
use http::header::{CONTENT_TYPE, HeaderValue, RETRY_AFTER};
use http::request::Parts;
use http::{Request, Version};
use hyper::body::Body as _;

use super::call::Call;
use super::credentials::Credentials;
use super::requests::Requests;
use super::{cluster, concurrency, errors, health, kv, lease, snapshot, watch};
use crate::activity::sample::Work;
use crate::http::admission::admit;
use crate::http::admission::gate::Gate;
use crate::http::admission::target::Target;
use crate::http::admission::visit::Visit;
use crate::http::protocol::headers::Headers;
use crate::http::state::edge::Edge;
use crate::router::Router;

/// Largest body of a call that needs no credentials, and of renewals over HTTP/1.
const SMALL_BODY_BYTES: usize = 32 * 1024;

/// A request for a path of the etcd API.
struct Received<'a, R> {
    edge: &'a Rc<Edge<R>>,
    method: Method,
    format: Format,
    parts: &'a Parts,
    visit: &'a Visit<'a>,
    /// `None` after it is read, or passed to [`Requests`].
    body: Option<RequestBody>,
}

/// Responds to one call.
pub(crate) async fn respond<R: Router>(
    edge: &Rc<Edge<R>>,
    gate: &Rc<Gate>,
    connection: &Connection,
    method: Method,
    format: Format,
    mut request: Request<RequestBody>,
) -> Response {
    let upgrade = (format == Format::Json && method.is_duplex()).then(|| Upgrade::of(&mut request)).flatten();
    let exchange = Exchange::new(connection, &request);
    let (parts, body) = request.into_parts();
    let credentials = Credentials::new(Rc::clone(gate), connection.source(), method, &parts.headers);
    let visit = Visit::new(edge, gate, Target::Etcd(method), &parts, connection.source());
    let mut received = Received { edge, method, format, parts: &parts, visit: &visit, body: Some(body) };
    let result = received.handle(credentials, &exchange).await;
    if result.as_ref().is_err_and(Status::is_not_primary) {
        gate.request_reconnect();
    }
    let is_busy = result.as_ref().is_err_and(Status::is_busy);
    let result = result.map_err(|status| errors::report(edge, method, received.format, status));
    let is_http1_watch = matches!(method, Method::Watch | Method::Observe) && received.parts.version < Version::HTTP_2;
    if is_http1_watch
        && result.is_ok()
        && let Some(place) = edge.resources.watches.connections.take(1)
    {
        connection.replace_place(place);
    }
    let http_status = result.as_ref().map_or_else(|status| status.code.http().0, |response| response.status().as_u16());
    let mut response = result.unwrap_or_else(|status| status.to_response(received.format, method).map(Body::from));
    if is_busy {
        response.headers_mut().insert(RETRY_AFTER, HeaderValue::from_static("1"));
    }
    if let Some(upgrade) = upgrade {
        response = upgrade.respond(connection, response);
    }
    let mut closes = exchange.fault().is_some();
    if let Some(body) = &mut received.body {
        closes = closes || !Box::pin(upload::skip(&parts, body)).await;
        exchange.linger();
    }
    // A gRPC client keeps its connection for months, and sends its new certificate only on another one.
    if gate.certificate_expires_soon() {
        connection.go_away();
        closes = true;
    }
    visit.finish(http_status);
    exchange.finish(Ok(response), gate.shed(&*edge.router, connection) || closes || edge.resources.is_leaving())
}

impl<R: Router> Received<'_, R> {
    async fn handle(&mut self, credentials: Credentials, exchange: &Exchange<'_>) -> Result<Response, Status> {
        let Self { edge, method, format, .. } = *self;
        self.check_protocol()?;
        check_headers(self.parts, exchange.fault()).map_err(|problem| errors::of_problem(&edge.resources, &problem))?;
        let admitted = admit(edge, &credentials.gate, self.visit, |policy| credentials.identify(policy)).await;
        let Some(keyspace) = admitted.map_err(|problem| credentials.status(&edge.resources, &problem))? else {
            return Box::pin(self.handle_anonymous(credentials)).await;
        };
        let is_tls = credentials.gate.is_tls();
        let call = Call::start(edge, keyspace, credentials, format, &self.parts.headers).await?;
        if matches!(method, Method::Range | Method::Put | Method::DeleteRange | Method::Txn) {
            let is_large = self.body.as_ref().is_some_and(|body| body.size_hint().lower() > MAX_JSON_BYTES as u64);
            let limit =
                if is_large { max_json_bytes(Box::pin(call.request_limits()).await?.bytes) } else { MAX_JSON_BYTES };
            let mut requests = self.requests(limit).await?;
            requests.receive_within_limits(&call).await?;
            exchange.take_turn().await;
            return kv::handle(&call, self.visit, method, &mut requests, exchange).await;
        }
        let mut call = call.with_client(self.visit.shared_client());
        let limit = if method == Method::KeepAlive { SMALL_BODY_BYTES } else { MAX_JSON_BYTES };
        let mut requests = self.requests(limit).await?;
        // The long calls have small responses, and a limit of their own.
        if !method.is_stream() && !matches!(method, Method::Lock | Method::Campaign) {
            requests.receive_only().await?;
            exchange.take_turn().await;
        }
        call.meter =
            matches!(method, Method::Watch | Method::Snapshot).then(|| self.visit.meter(&edge.resources).into());
        // Boxed, because a future is as large as its largest handler.
        match method {
            Method::Watch => Box::pin(watch::session::handle(call, requests, &self.parts.headers)).await,
            _ => Box::pin(handle_other(call, self.visit, method, requests, is_tls)).await.inspect(|response| {
                self.visit.sample().count_work(Work { keys: 0, bytes: response.body().size_hint().lower() as usize });
            }),
        }
    }

    fn check_protocol(&mut self) -> Result<(), Status> {
        let Parts { method, version, headers, .. } = self.parts;
        let is_grpc =
            || headers.get(CONTENT_TYPE).is_some_and(|value| value.as_bytes().starts_with(b"application/grpc"));
        if self.format == Format::Grpc && !(*version == Version::HTTP_2 && is_grpc()) {
            self.format = Format::Json;
            return Err(Status::invalid(
                "gRPC needs HTTP/2 and the type `application/grpc`; JSON has the paths below /v3/",
            ));
        }
        let is_probe = self.method.is_get(self.format);
        let expected = if is_probe { http::Method::GET } else { http::Method::POST };
        if *method == expected || (is_probe && *method == http::Method::HEAD) || self.method == Method::Other {
            return Ok(());
        }
        Err(Status::new(Code::Unimplemented, format!("this path accepts only {expected}")))
    }

    /// Serves the calls that reveal nothing about the store.
    async fn handle_anonymous(&mut self, credentials: Credentials) -> Result<Response, Status> {
        let Self { edge, method, format, .. } = *self;
        if method == Method::Other {
            return Err(unimplemented(self.parts.uri.path(), format));
        }
        let mut requests = self.requests(SMALL_BODY_BYTES).await?;
        if method == Method::Authenticate {
            return cluster::authenticate(edge, &credentials, format, requests.only().await?).await;
        }
        if method == Method::Alarm {
            return cluster::no_alarms(format, &requests.only().await?);
        }
        let Empty {} = requests.only().await?;
        match method {
            Method::Health if format == Format::Grpc => Ok(health::check(edge)),
            Method::Health => Ok(health::health(edge, &credentials, &self.parts.uri).await),
            Method::HealthWatch => health::watch(edge, &credentials),
            Method::Probe => health::probe(edge, &self.parts.uri),
            Method::Version => Ok(cluster::version()),
            _ => cluster::anonymous_members(self.parts, format, credentials.gate.is_tls()),
        }
    }

    /// With HTTP/1, a stream of requests must end before its responses start.
    async fn requests(&mut self, limit: usize) -> Result<Requests, Status> {
        let (resources, is_stream) = (&self.edge.resources, self.method.is_duplex());
        let body = self.body.take().expect("each call reads its body once");
        if self.format == Format::Grpc || (is_stream && body.is_duplex(self.parts.version)) {
            return Requests::streamed(resources, self.format, body, limit);
        }
        let read = resources.read_body(self.body.insert(body), limit).await;
        let (whole, memory) = read.map_err(|problem| errors::of_problem(resources, &problem))?;
        self.body = None;
        Ok(Requests::of_json(resources, whole, memory, is_stream))
    }
}

/// Rejects the headers of `/v1` that the client could mistake for a protection of this call.
fn check_headers(parts: &Parts, fault: Option<Fault>) -> Result<(), Problem> {
    let headers = Headers::read_with_keyspace(parts, fault)?;
    if headers.cluster.is_some() || headers.idempotency_key.is_some() {
        return Err(Problem::new(
            Kind::InvalidHeader,
            "the etcd API has neither `Annulus-Cluster` nor `Idempotency-Key`",
        ));
    }
    headers.no_operator_fence().and(headers.no_fence())
}

async fn handle_other<R: Router>(
    call: Call<R>,
    visit: &Visit<'_>,
    method: Method,
    mut requests: Requests,
    is_tls: bool,
) -> Result<Response, Status> {
    match method {
        Method::Compact => kv::compact(&call, requests.only().await?).await,
        Method::Grant => lease::grant(&call, requests.only().await?).await,
        Method::Revoke => lease::revoke(&call, visit, requests.only().await?).await,
        Method::KeepAlive => lease::keep_alive(call, requests).await,
        Method::TimeToLive => lease::time_to_live(&call, &mut requests).await,
        Method::Leases => {
            let Empty {} = requests.only().await?;
            lease::list(&call, &mut requests).await
        }
        Method::Lock
        | Method::Unlock
        | Method::Campaign
        | Method::Proclaim
        | Method::Leader
        | Method::Observe
        | Method::Resign => concurrency::handle(call, visit, method, requests).await,
        Method::Snapshot => {
            let Empty {} = requests.only().await?;
            snapshot::handle(call).await
        }
        Method::Alarm => cluster::alarm(&call, &requests.only().await?).await,
        Method::MemberList | Method::Status | Method::AuthStatus | Method::Defragment => {
            let Empty {} = requests.only().await?;
            cluster::describe(&call, method, is_tls).await
        }
        _ => Err(unimplemented("", call.format)),
    }
}
