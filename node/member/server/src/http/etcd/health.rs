//! The probes of etcd, gRPC's health service, and the alarm of a full keyspace. The probes need no credentials.

use std::rc::Rc;
use std::time::Duration;

use annulus_core::lane::{Operation, Reply};
use annulus_core::partition::Consistency;
use annulus_core::partition::keyspace::{self, KEYSPACE_LEVEL, Name, Output, Read, Request};
use annulus_etcd::messages::{AlarmMember, HealthCheckResponse, NO_SPACE};
use annulus_etcd::{Code, Format, Status};
use annulus_http::response::{content, json};
use annulus_http::{Body, Response, Trailers};
use bytes::Bytes;
use futures_util::stream;
use http::{StatusCode, Uri};
use tokio::sync::{mpsc, oneshot};
use tokio::time::sleep;

use super::call::{Place, success};
use super::credentials::Credentials;
use crate::client_tasks;
use crate::http::state::edge::Edge;
use crate::router::Router;

/// Values of an enumeration.
const SERVING: i32 = 1;
const NOT_SERVING: i32 = 2;
/// Interval at which a stream checks the readiness, and the time for a probe to read its keyspace.
const INTERVAL: Duration = Duration::from_secs(1);
/// A stream of the health service counts as this number of long calls, because it needs no credentials.
const WATCH_CALLS: u32 = 64;

/// Returns the alarms of a keyspace. It is full if its quota has no room for the largest request, nor for a sixteenth of itself.
pub(super) fn alarms<R: Router>(edge: &Edge<R>, status: &keyspace::Status) -> Vec<AlarmMember> {
    let quota = status.settings.quota_bytes;
    let is_full = status.bytes + status.settings.requests.bytes.min(quota / 16) > quota;
    Vec::from_iter(is_full.then(|| AlarmMember { member_id: edge.member().get(), alarm: NO_SPACE }))
}

/// Serves `/health`. It includes the alarm if the credentials select a keyspace.
pub(super) async fn health<R: Router>(edge: &Edge<R>, credentials: &Credentials, uri: &Uri) -> Response {
    let status = edge.router.status();
    let has_replicas = status.cluster.is_some() && !status.is_given_up;
    let keyspace = credentials.keyspace_if_any(edge).filter(|_| !has_parameter(uri, "exclude=NOSPACE"));
    let body: &[u8] = if !(status.can_serve || has_replicas && has_parameter(uri, "serializable=true")) {
        br#"{"health":"false","reason":"this member is not ready"}"#
    } else if let Some(name) = keyspace
        && is_full(edge, name).await
    {
        br#"{"health":"false","reason":"ALARM NOSPACE"}"#
    } else {
        return json(br#"{"health":"true","reason":""}"#.into());
    };
    unavailable(json(body.into()))
}

async fn is_full<R: Router>(edge: &Edge<R>, name: Name) -> bool {
    let Some(map) = edge.router.map().filter(|map| map.level >= KEYSPACE_LEVEL) else { return false };
    let (group, request) =
        (map.partition_of(name.bytes()).group(), Request::Read(name, Read::Status, Consistency::Stale));
    match edge.router.submit(group, Operation::Keyspace(request), INTERVAL).await {
        Reply::Keyspace(keyspace::Response { result: Ok(Output::Status(status)), .. }) => {
            !alarms(edge, &status).is_empty()
        }
        _ => false,
    }
}

/// Serves `/livez`, `/readyz` with etcd's parameters, and the paths of their checks.
pub(super) fn probe<R: Router>(edge: &Edge<R>, uri: &Uri) -> Result<Response, Status> {
    let status = edge.router.status();
    let (probe, only) = uri.path()[1..].split_once('/').unwrap_or((&uri.path()[1..], ""));
    let checks: &[_] = match probe {
        // A restart does not help a member that waits for its store.
        "livez" => &[("serializable_read", true)],
        // A damaged replica serves nothing, and a member without replicas forwards its requests.
        _ => &[
            ("data_corruption", true),
            ("serializable_read", status.cluster.is_some() && !status.is_given_up),
            ("linearizable_read", status.can_serve),
            ("non_learner", true),
        ],
    };
    if !only.is_empty() && checks.iter().all(|(name, _)| *name != only) {
        return Err(Status::new(Code::NotFound, format!("this check is unknown; `/{probe}?verbose` lists them")));
    }
    let (mut report, mut has_failed) = (String::new(), false);
    for &(name, passes) in checks {
        if only == name || (only.is_empty() && !has_parameter(uri, &format!("exclude={name}"))) {
            report += &if passes {
                format!("[+]{name} ok\n")
            } else {
                format!("[-]{name} failed: this member is not ready\n")
            };
            has_failed |= !passes;
        }
    }
    let text = |text: String| content("text/plain; charset=utf-8", Bytes::from(text));
    Ok(match has_failed {
        true => unavailable(text(report)),
        false if has_parameter(uri, "verbose") => text(report + "ok\n"),
        false => text("ok\n".to_owned()),
    })
}

/// Whether the query has this `NAME=VALUE`, or this `NAME` with any value.
fn has_parameter(uri: &Uri, wanted: &str) -> bool {
    let mut pairs = uri.query().unwrap_or_default().split('&');
    pairs.any(|pair| pair == wanted || pair.split_once('=').is_some_and(|(name, _)| name == wanted))
}

fn unavailable(mut response: Response) -> Response {
    *response.status_mut() = StatusCode::SERVICE_UNAVAILABLE;
    response
}

fn serving_status<R: Router>(edge: &Edge<R>) -> Bytes {
    let status = if edge.router.status().can_serve { SERVING } else { NOT_SERVING };
    Format::Grpc.single(&HealthCheckResponse { status })
}

/// Serves `Health/Check`.
pub(super) fn check<R: Router>(edge: &Edge<R>) -> Response {
    success(Format::Grpc, serving_status(edge).into())
}

/// Serves `Health/Watch`: the result of [`check`], and each change of it.
pub(super) fn watch<R: Router>(edge: &Rc<Edge<R>>, credentials: &Credentials) -> Result<Response, Status> {
    let (edge, place) = (Rc::clone(edge), Place::take(&credentials.gate, WATCH_CALLS)?);
    let ((sender, mut receiver), (trailers, later)) = (mpsc::channel(1), oneshot::channel());
    client_tasks::spawn(async move {
        let (_place, mut sent) = (place, Bytes::new());
        loop {
            let current = serving_status(&edge);
            if current != sent && sender.try_send(Ok(current.clone())).is_ok() {
                sent = current;
            }
            tokio::select! {
                () = sender.closed() => return,
                () = edge.stopped() => return drop(trailers.send(Status::STOPPED.to_trailers())),
                () = sleep(INTERVAL) => {}
            }
        }
    });
    let body = Body::stream(stream::poll_fn(move |cx| receiver.poll_recv(cx))).with_trailers(Trailers::Later(later));
    Ok(content(Format::Grpc.content_type(), body))
}
