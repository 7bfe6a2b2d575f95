//! A scripted node. It responds to each request with the next entry of its script. The ring, and the plan if one is
//! set, are served outside the script. One address serves both the client API and the admin API.

use std::collections::VecDeque;
use std::convert::Infallible;
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use futures_util::stream;
use http::header::{CONTENT_LENGTH, ETAG, HeaderValue};
use http::{Request, Response};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt, Full, StreamBody};
use hyper::body::{Frame, Incoming};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use tokio::net::TcpListener;
use tokio::sync::Notify;
use tokio::task::JoinHandle;

/// The default cluster id of a fake node.
pub(crate) const CLUSTER: &str = "00010203-0405-0607-0809-0a0b0c0d0e0f";

/// The scripted reaction to one request.
#[derive(Debug, Clone)]
pub(crate) enum Turn {
    /// Responds with this status, headers and body.
    Answer(u16, Vec<(&'static str, String)>, &'static str),
    /// Responds with this status and JSON body.
    Json(u16, serde_json::Value),
    /// The request is read, then the connection breaks.
    Break,
    /// Never responds.
    Hang,
    /// Responds with status 200 and this JSON after a notification.
    Late(Arc<Notify>, serde_json::Value),
    /// This many bytes in parts, with status 200. `Content-Length` is only sent if it is declared.
    Long { bytes: usize, is_declared: bool },
    /// Like `Long`, but sends only the first part, and breaks the connection when `cut` is notified.
    Cut { bytes: usize, is_declared: bool, cut: Arc<Notify> },
}

/// Size of the parts of a long body.
pub(crate) const PART_BYTES: usize = 32 * 1024;

type FakeBody = UnsyncBoxBody<Bytes, std::io::Error>;

/// The first part of a long body, and then the others, or an error when `cut` is notified.
fn long(bytes: usize, is_declared: bool, cut: Option<Arc<Notify>>) -> Response<FakeBody> {
    let parts = stream::unfold((bytes, cut), move |(left, cut)| async move {
        if let Some(cut) = cut.as_ref().filter(|_| left < bytes) {
            cut.notified().await;
            return Some((Err(std::io::Error::other("scripted interruption")), (0, None)));
        }
        let part = left.min(PART_BYTES);
        (part > 0).then(|| (Ok(Frame::data(Bytes::from(vec![b'x'; part]))), (left - part, cut)))
    });
    let mut response = Response::new(BodyExt::boxed_unsync(StreamBody::new(parts)));
    response.headers_mut().insert(ETAG, HeaderValue::from_static("\"7\""));
    if is_declared {
        response.headers_mut().insert(CONTENT_LENGTH, bytes.into());
    }
    response
}

/// A response without headers or a body.
pub(crate) fn answer(status: u16) -> Turn {
    Turn::Answer(status, Vec::new(), "")
}

/// A response with a version in its ETag.
pub(crate) fn versioned(status: u16, version: u64) -> Turn {
    Turn::Answer(status, vec![("etag", format!("\"{version}\""))], "")
}

/// A recorded request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Seen {
    pub(crate) method: String,
    /// Without `timeout`.
    pub(crate) path: String,
    /// The `timeout` query parameter.
    pub(crate) timeout: Option<String>,
    pub(crate) headers: Vec<(String, String)>,
    pub(crate) body: Bytes,
}

#[derive(Debug)]
struct Shared {
    script: VecDeque<Turn>,
    seen: Vec<Seen>,
    ring: String,
    /// If set, `/v1/ring` returns this instead of the ring.
    refusal: Option<Turn>,
    ring_requests: usize,
    /// The status of `/readyz`.
    readiness: Option<u16>,
    /// Successive responses of `/admin/v1/plan`. The last one repeats. If empty, the script is used.
    plans: VecDeque<serde_json::Value>,
    /// The same for `/admin/v1/status`.
    statuses: VecDeque<serde_json::Value>,
}

/// A fake node; ends when dropped.
#[derive(Debug)]
pub(crate) struct Fake {
    pub(crate) address: String,
    shared: Arc<Mutex<Shared>>,
    serving: JoinHandle<()>,
}

impl Fake {
    /// Starts a node that leads everything in a ring of its own.
    pub(crate) async fn start(script: impl IntoIterator<Item = Turn>) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let shared = Arc::new(Mutex::new(Shared {
            script: script.into_iter().collect(),
            seen: Vec::new(),
            ring: ring(CLUSTER, 1, &[&address], 0),
            refusal: None,
            ring_requests: 0,
            readiness: None,
            plans: VecDeque::new(),
            statuses: VecDeque::new(),
        }));
        let serving = tokio::spawn(serve(listener, Arc::clone(&shared)));
        Self { address, shared, serving }
    }

    /// Replaces the ring.
    pub(crate) fn set_ring(&self, ring: String) {
        self.shared.lock().unwrap().ring = ring;
    }

    /// Sets the status of `/readyz`.
    pub(crate) fn set_readiness(&self, status: u16) {
        self.shared.lock().unwrap().readiness = Some(status);
    }

    /// Sets an error response for all further requests for the ring.
    pub(crate) fn refuse_ring(&self, refusal: Turn) {
        self.shared.lock().unwrap().refusal = Some(refusal);
    }

    /// Sets the plans to return, in order. The last one repeats.
    pub(crate) fn set_plans(&self, plans: impl IntoIterator<Item = serde_json::Value>) {
        self.shared.lock().unwrap().plans = plans.into_iter().collect();
    }

    /// Sets the statuses to return, in order. The last one repeats.
    pub(crate) fn set_statuses(&self, statuses: impl IntoIterator<Item = serde_json::Value>) {
        self.shared.lock().unwrap().statuses = statuses.into_iter().collect();
    }

    /// Returns the requests that the script has handled so far.
    pub(crate) fn seen(&self) -> Vec<Seen> {
        self.shared.lock().unwrap().seen.clone()
    }

    /// Returns the number of requests for the ring.
    pub(crate) fn ring_requests(&self) -> usize {
        self.shared.lock().unwrap().ring_requests
    }
}

impl Drop for Fake {
    fn drop(&mut self) {
        self.serving.abort();
    }
}

/// A member whose client, peer and admin addresses are the same.
pub(crate) fn member(id: &str, name: &str, state: &str, address: &str) -> serde_json::Value {
    serde_json::json!({
        "id": id, "name": name, "zone": "", "state": state, "client_address": address, "weight": 100,
        "peer_address": address, "admin_address": address,
    })
}

/// A ring with one partition on all members. `leader` is an index into `addresses`.
pub(crate) fn ring(cluster: &str, epoch: u64, addresses: &[&str], leader: usize) -> String {
    let id = |place: usize| format!("{:016x}", place + 1);
    let members = addresses.iter().enumerate().map(|(place, address)| {
        let name = format!("node-{}", place + 1);
        member(&id(place), &name, "active", address)
    });
    let replicas: Vec<String> = (0..addresses.len()).map(id).collect();
    serde_json::json!({
        "cluster": cluster, "epoch": epoch, "partitions": 1, "replication_factor": addresses.len(),
        "members": members.collect::<Vec<_>>(),
        "assignments": [{"partition": 0, "replicas": replicas, "leader": id(leader)}], "moves": [],
    })
    .to_string()
}

/// A ring of one partition that every member holds, and none leads.
pub(crate) fn leaderless_ring(addresses: &[&str]) -> String {
    let mut ring: serde_json::Value = serde_json::from_str(&ring(CLUSTER, 1, addresses, 0)).unwrap();
    let assignment = &mut ring["assignments"][0];
    (assignment["leader"], assignment["leaderless"]) = (serde_json::Value::Null, true.into());
    ring.to_string()
}

/// Splits `timeout` off a path, where clients add it as the last parameter.
fn without_timeout(path: &str) -> (String, Option<String>) {
    match path.rsplit_once("timeout=") {
        Some((rest, timeout)) => (rest[..rest.len() - 1].to_owned(), Some(timeout.to_owned())),
        None => (path.to_owned(), None),
    }
}

async fn serve(listener: TcpListener, shared: Arc<Mutex<Shared>>) {
    // Connections end with the set that holds them.
    let mut connections = tokio::task::JoinSet::new();
    loop {
        let (stream, _) = listener.accept().await.unwrap();
        let shared = Arc::clone(&shared);
        let service = service_fn(move |request| respond(Arc::clone(&shared), request));
        connections.spawn(async move {
            // Some scripts break the connection on purpose.
            let _ = http1::Builder::new().serve_connection(TokioIo::new(stream), service).await;
        });
    }
}

fn whole(body: impl Into<Bytes>) -> FakeBody {
    Full::new(body.into()).map_err(|never| match never {}).boxed_unsync()
}

async fn respond(shared: Arc<Mutex<Shared>>, request: Request<Incoming>) -> Result<Response<FakeBody>, std::io::Error> {
    let (parts, body) = request.into_parts();
    let body = body.collect().await.map_err(std::io::Error::other)?.to_bytes();
    let turn = {
        let mut shared = shared.lock().unwrap();
        let is_ring = parts.uri.path() == "/v1/ring";
        shared.ring_requests += usize::from(is_ring);
        if is_ring && shared.refusal.is_none() {
            return Ok(Response::new(whole(shared.ring.clone())));
        }
        // The background probes of a client must not take turns. Those of `annulus status` do, and start with `/healthz`.
        let is_scripted = shared.readiness.is_none() && shared.seen.iter().any(|seen| seen.path == "/healthz");
        if parts.uri.path() == "/readyz" && !is_scripted {
            return Ok(Response::builder().status(shared.readiness.unwrap_or(200)).body(whole("")).unwrap());
        }
        let bodies = match parts.uri.path() {
            "/admin/v1/plan" => &mut shared.plans,
            "/admin/v1/status" => &mut shared.statuses,
            _ => &mut VecDeque::new(),
        };
        if let Some(body) = bodies.front().map(ToString::to_string) {
            if bodies.len() > 1 {
                bodies.pop_front();
            }
            return Ok(Response::new(whole(body)));
        }
        // `annulus status` sends this together with its probes, so it must not take their turns.
        if parts.uri.path() == "/admin/v1/status" && !matches!(shared.script.front(), Some(Turn::Json(..))) {
            return Ok(Response::builder().status(404).body(whole("")).unwrap());
        }
        let headers = parts.headers.iter().map(|(name, value)| (name.to_string(), value.to_str().unwrap().to_owned()));
        let (path, timeout) = without_timeout(parts.uri.path_and_query().unwrap().as_str());
        shared.seen.push(Seen { method: parts.method.to_string(), path, timeout, headers: headers.collect(), body });
        let refusal = shared.refusal.clone().filter(|_| is_ring);
        refusal.or_else(|| shared.script.pop_front()).unwrap_or_else(|| answer(418))
    };
    match turn {
        Turn::Answer(status, headers, body) => {
            let mut response = Response::builder().status(status);
            for (name, value) in headers {
                response = response.header(name, value);
            }
            Ok(response.body(whole(body)).unwrap())
        }
        Turn::Json(status, body) => Ok(Response::builder().status(status).body(whole(body.to_string())).unwrap()),
        Turn::Break => Err(std::io::Error::other("scripted failure")),
        Turn::Late(notify, body) => {
            notify.notified().await;
            Ok(Response::new(whole(body.to_string())))
        }
        Turn::Long { bytes, is_declared } => Ok(long(bytes, is_declared, None)),
        Turn::Cut { bytes, is_declared, cut } => Ok(long(bytes, is_declared, Some(cut))),
        Turn::Hang => match std::future::pending::<Infallible>().await {},
    }
}
