//! Reads a call of the application, and passes it to its handler.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use annulus_etcd::messages::{AuthStatusResponse, Member, MemberListResponse, ResponseHeader};
use annulus_etcd::{Code, Format, MAX_JSON_BYTES, Method, Status, max_json_bytes, unimplemented};
use annulus_http::websocket::Upgrade;
use annulus_http::{Body, Connection, Exchange, Kind, Memory, Problem, RequestBody, Response, upload};
use annulus_types::keyspace::REQUEST_BYTES;
use bytes::Bytes;
use http::header::USER_AGENT;
use http::request::Parts;
use http::{Request, Uri, Version};
use tokio::sync::watch;

use super::probes;
use super::sessions::{HealthWatch, KeepAlives, Observer, Session};
use super::single::{self, success};
use super::streams::{self, Requests};
use super::upstream::Upstream;
use super::watches::Watches;

const BODY_TIMEOUT: Duration = Duration::from_secs(10);

/// The state of the handlers.
#[derive(Clone)]
pub(super) struct Port {
    pub(super) upstream: Arc<Upstream>,
    pub(super) address: SocketAddr,
    pub(super) stop: watch::Receiver<bool>,
}

impl Port {
    pub(super) async fn respond(
        self,
        connection: Arc<Connection>,
        mut request: Request<RequestBody>,
    ) -> Result<Response, Infallible> {
        let (method, format) = method_of(request.uri()).unwrap_or((Method::Other, Format::Json));
        let upgrade = method.is_duplex().then(|| Upgrade::of(&mut request)).flatten();
        let exchange = Exchange::new(&connection, &request);
        let (parts, body) = request.into_parts();
        let format = if parts.version == Version::HTTP_2 { format } else { Format::Json };
        let result =
            self.handle(&exchange, method, format, &parts, body).await.map_err(|status| method.report(format, status));
        self.upstream.metrics.count(method, result.as_ref().err());
        if result.is_err() {
            exchange.linger();
        }
        let closes = exchange.fault().is_some();
        let mut response = result.unwrap_or_else(|status| status.to_response(format, method).map(Body::from));
        if let Some(upgrade) = upgrade {
            response = upgrade.respond(&connection, response);
        }
        Ok(exchange.finish(Ok(response), closes))
    }

    async fn handle(
        &self,
        exchange: &Exchange<'_>,
        method: Method,
        format: Format,
        parts: &Parts,
        body: RequestBody,
    ) -> Result<Response, Status> {
        let path = parts.uri.path();
        if let Some(fault) = exchange.fault() {
            return Err(status_of(&fault.into()));
        }
        annulus_http::cross_site::check(parts, |_| false)
            .map_err(|problem| Status::new(Code::PermissionDenied, problem.detail().to_owned()))?;
        if method == Method::Other || method_of(&parts.uri) != Some((method, format)) {
            return Err(unimplemented(path, format));
        }
        if method.is_get(format) {
            // The last parameter excludes no check. It selects etcd's form of `/readyz`.
            let target = format!("{path}?{}&exclude=", parts.uri.query().unwrap_or_default());
            return probes::forward(&self.upstream, &target).await;
        }
        if parts.method != http::Method::POST {
            return Err(Status::new(Code::Unimplemented, "this path accepts only POST"));
        }
        let session: Box<dyn Session> = match method {
            Method::Watch => Box::new(Watches::new(format)),
            Method::KeepAlive => Box::new(KeepAlives::new(format)),
            Method::Observe => Box::new(Observer::new(format)),
            Method::HealthWatch => Box::<HealthWatch>::default(),
            _ => {
                // The member checks the limit of the keyspace.
                let request = self.read(body, max_json_bytes(*REQUEST_BYTES.end())).await?;
                return self.respond_once(exchange, method, format, parts, request).await;
            }
        };
        let requests = match body.is_duplex(parts.version) {
            true => Requests::new(format, Bytes::new(), Some(body)),
            false => Requests::new(format, self.read(body, MAX_JSON_BYTES).await?, None),
        };
        let needs_leader = parts.headers.get(format.leader_header()).is_some_and(|value| value == "true");
        let agent = parts.headers.get(USER_AGENT).cloned();
        let call = streams::Call { method, path: path.to_owned(), format, needs_leader, agent };
        streams::start(Arc::clone(&self.upstream), call, session, requests, self.stop.clone()).await
    }

    async fn respond_once(
        &self,
        exchange: &Exchange<'_>,
        method: Method,
        format: Format,
        parts: &Parts,
        request: Bytes,
    ) -> Result<Response, Status> {
        let header = Some(ResponseHeader::default());
        match method {
            // Some programs continue with the addresses in this list.
            Method::MemberList => {
                let (name, client_urls) = ("annulus-sidecar".to_owned(), vec![format!("http://{}", self.address)]);
                let members = vec![Member { id: 1, name, peer_urls: Vec::new(), client_urls }];
                Ok(success(format, format.single(&MemberListResponse { header, members }).into()))
            }
            Method::Authenticate => Err(Status::AUTH_NOT_ENABLED),
            Method::AuthStatus => Ok(success(
                format,
                format.single(&AuthStatusResponse { header, enabled: false, auth_revision: 1 }).into(),
            )),
            _ => {
                // A waiting call has a small response, and must not delay the call that ends its wait.
                if !matches!(method, Method::Lock | Method::Campaign) {
                    exchange.take_turn().await;
                }
                single::forward(&self.upstream, method, format, parts, request).await
            }
        }
    }

    async fn read(&self, body: RequestBody, limit: usize) -> Result<Bytes, Status> {
        let memory = Memory { quota: self.upstream.memory.clone(), server: "sidecar" };
        let limits = upload::Limits { bytes: limit, memory: &memory, timeout: BODY_TIMEOUT };
        let (bytes, reservation) = upload::read(body, limits).await.map_err(|problem| status_of(&problem))?;
        Ok(reservation.hold(bytes))
    }
}

/// On this port, `/readyz` belongs to etcd's API with any query.
fn method_of(uri: &Uri) -> Option<(Method, Format)> {
    Method::of(uri.path(), Some("verbose"))
}

fn status_of(problem: &Problem) -> Status {
    match problem.kind() {
        Kind::BodyTooLarge => Status::TOO_LARGE,
        Kind::Overloaded => Status::TOO_MANY_REQUESTS,
        _ => Status::new(Code::InvalidArgument, problem.detail().to_owned()),
    }
}
