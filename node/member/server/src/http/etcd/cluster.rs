//! The calls with which clients examine the store: version, health, members, status, alarms and authentication.

use annulus_access::Clients;
use annulus_core::partition::Consistency;
use annulus_core::partition::keyspace::{Output, Read};
use annulus_etcd::messages::{
    AlarmRequest, AuthStatusResponse, AuthenticateRequest, AuthenticateResponse, HeaderResponse, HealthCheckResponse,
    Member, MemberListResponse, ResponseHeader, StatusResponse,
};
use annulus_etcd::{Code, Format, Method, Status};
use annulus_http::Response;
use annulus_http::response::json;
use http::StatusCode;
use http::header::HOST;
use http::request::Parts;

use super::call::{Call, success};
use super::credentials::Credentials;
use crate::http::state::edge::Edge;
use crate::router::{Leadership, Router};

/// The release of etcd whose behaviour clients can expect. Kubernetes requests the progress of watches only from 3.5.13.
const VERSION: &str = "3.5.35";
/// Values of enumerations.
const ACTIVATE_ALARM: i32 = 1;
const SERVING: i32 = 1;
const NOT_SERVING: i32 = 2;

pub(super) fn version() -> Response {
    json(format!(r#"{{"etcdserver":"{VERSION}","etcdcluster":"3.5.0"}}"#).into())
}

/// Reports the same as the readiness probe.
pub(super) fn health<R: Router>(edge: &Edge<R>, format: Format) -> Response {
    match (format, edge.router.status().can_serve) {
        (Format::Grpc, can_serve) => {
            let status = if can_serve { SERVING } else { NOT_SERVING };
            success(format, format.single(&HealthCheckResponse { status }).into())
        }
        (Format::Json, true) => json(br#"{"health":"true","reason":""}"#.into()),
        (Format::Json, false) => {
            let mut response = json(br#"{"health":"false","reason":"this member is not ready"}"#.into());
            *response.status_mut() = StatusCode::SERVICE_UNAVAILABLE;
            response
        }
    }
}

/// Returns the password as the token, so that every member accepts it.
pub(super) fn authenticate<R: Router>(
    edge: &Edge<R>,
    credentials: &Credentials,
    format: Format,
    request: AuthenticateRequest,
) -> Result<Response, Status> {
    let token = request.password.trim().to_owned();
    credentials.check_password(&edge.resources, &token)?;
    let response = AuthenticateResponse { header: Some(ResponseHeader::default()), token };
    Ok(success(format, format.single(&response).into()))
}

/// Lists only the address that the client has used. Some clients list the members before they authenticate.
pub(super) fn anonymous_members(parts: &Parts, format: Format, is_tls: bool) -> Result<Response, Status> {
    let host = parts.uri.authority().map(|host| host.as_str()).or_else(|| parts.headers.get(HOST)?.to_str().ok());
    let client_urls = vec![url(is_tls, host.ok_or(Status::NO_CREDENTIALS)?)];
    let members = vec![Member { id: 1, name: "annulus".to_owned(), peer_urls: Vec::new(), client_urls }];
    Ok(success(format, format.single(&MemberListResponse { header: Some(ResponseHeader::default()), members }).into()))
}

/// Rejects a request to raise an alarm. There are none to list or to clear.
pub(super) fn check_alarm(request: &AlarmRequest) -> Result<(), Status> {
    let text = "Annulus has no alarms; limit the size of a keyspace with `annulus keyspaces`";
    if request.action == ACTIVATE_ALARM { Err(Status::new(Code::Unimplemented, text)) } else { Ok(()) }
}

/// Serves MemberList, Status, AuthStatus, Alarm and Defragment. They need no leader.
pub(super) async fn describe<R: Router>(call: &Call<R>, method: Method, is_tls: bool) -> Result<Response, Status> {
    let (state, Output::Status(status)) = call.read(Read::Status, Consistency::Stale).await? else {
        return Err(Status::UNEXPECTED_OUTPUT);
    };
    let (header, map) = (call.header(&state), call.edge.map().map_err(|problem| call.problem(&problem))?);
    match method {
        Method::MemberList => {
            let members = map.members.iter().filter(|member| member.stays()).map(|member| Member {
                id: member.id.get(),
                name: member.name.clone(),
                peer_urls: vec![url(is_tls, &member.peer_address)],
                client_urls: vec![url(is_tls, &member.client_address)],
            });
            call.respond(&MemberListResponse { header, members: members.collect() })
        }
        Method::Status => call.respond(&StatusResponse {
            header,
            version: VERSION.to_owned(),
            // The file of etcd is never empty.
            db_size: (status.bytes + status.history_bytes).max(1).cast_signed(),
            db_size_in_use: status.bytes.max(1).cast_signed(),
            leader: if let Leadership::Led(id) = call.edge.router.leadership(&map, call.group) { id.get() } else { 0 },
            raft_term: state.term,
            // The index of the log would show the activity of other keyspaces.
            raft_index: state.revision,
            raft_applied_index: state.revision,
        }),
        Method::AuthStatus => {
            let enabled = call.edge.resources.security.in_effect().clients != Clients::Open;
            call.respond(&AuthStatusResponse { header, enabled, auth_revision: 1 })
        }
        _ => call.respond(&HeaderResponse { header }),
    }
}

fn url(is_tls: bool, address: &str) -> String {
    format!("{}://{address}", if is_tls { "https" } else { "http" })
}
