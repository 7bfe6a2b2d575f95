//! The calls with which clients examine the store: version, members, status, alarms and authentication.

use annulus_access::Clients;
use annulus_core::partition::Consistency;
use annulus_core::partition::keyspace::{self, Header, Output, Read};
use annulus_etcd::messages::{
    AlarmRequest, AlarmResponse, AuthStatusResponse, AuthenticateRequest, AuthenticateResponse, Empty, HeaderResponse,
    Member, MemberListResponse, ResponseHeader, StatusResponse,
};
use annulus_etcd::{Code, Format, Method, Status};
use annulus_http::response::json;
use annulus_http::{Response, authority};
use http::header::HOST;
use http::request::Parts;

use super::call::{Call, success};
use super::credentials::Credentials;
use super::health::alarms;
use crate::http::state::edge::Edge;
use crate::router::{Leadership, Router};

/// The release of etcd whose behaviour clients can expect. Client 3.7 can reject earlier ones.
const VERSION: &str = "3.6.18";
pub(super) const MINOR_VERSION: &str = "3.6.0";
/// Actions of an [`AlarmRequest`].
const GET_ALARMS: i32 = 0;
const ACTIVATE_ALARM: i32 = 1;

pub(super) fn version() -> Response {
    json(format!(r#"{{"etcdserver":"{VERSION}","etcdcluster":"{MINOR_VERSION}","storage":"{MINOR_VERSION}"}}"#).into())
}

/// Returns a token that every member accepts.
pub(super) async fn authenticate<R: Router>(
    edge: &Edge<R>,
    credentials: &Credentials,
    format: Format,
    request: AuthenticateRequest,
) -> Result<Response, Status> {
    let token = credentials.log_in(&edge.resources, &request.name, &request.password).await?;
    let response = AuthenticateResponse { header: Some(ResponseHeader::default()), token };
    Ok(success(format, format.single(&response).into()))
}

/// Lists only the address that the client has used. Some clients list the members before they authenticate.
pub(super) fn anonymous_members(parts: &Parts, format: Format, is_tls: bool) -> Result<Response, Status> {
    let host = parts.uri.authority().map(|host| host.as_str()).or_else(|| parts.headers.get(HOST)?.to_str().ok());
    let client_urls =
        vec![url(is_tls, host.filter(|host| !authority::is_replaced(host)).ok_or(Status::NO_CREDENTIALS)?)];
    let members = vec![Member { id: 1, name: "annulus".to_owned(), peer_urls: Vec::new(), client_urls }];
    Ok(success(format, format.single(&MemberListResponse { header: Some(ResponseHeader::default()), members }).into()))
}

/// Rejects a request to raise an alarm. An alarm ends with its cause, so there is nothing to clear.
fn check_alarm(request: &AlarmRequest) -> Result<(), Status> {
    let text = "only a full keyspace raises an alarm; limit the size of a keyspace with `annulus keyspaces`";
    if request.action == ACTIVATE_ALARM { Err(Status::new(Code::Unimplemented, text)) } else { Ok(()) }
}

/// Lists the alarms. A request to clear one gets an empty list, because none is cleared.
pub(super) async fn alarm<R: Router>(call: &Call<R>, request: &AlarmRequest) -> Result<Response, Status> {
    check_alarm(request)?;
    let (state, status) = read_status(call).await?;
    let alarms = if request.action == GET_ALARMS { alarms(&call.edge, &status) } else { Vec::new() };
    call.respond(&AlarmResponse { header: call.header(&state), alarms })
}

/// Lists the alarms for a caller that has no keyspace.
pub(super) fn no_alarms(format: Format, request: &AlarmRequest) -> Result<Response, Status> {
    check_alarm(request)?;
    Ok(success(format, format.single(&HeaderResponse { header: Some(ResponseHeader::default()) }).into()))
}

async fn read_status<R: Router>(call: &Call<R>) -> Result<(Header, Box<keyspace::Status>), Status> {
    match call.read(Read::Status, Consistency::Stale).await? {
        (state, Output::Status(status)) => Ok((state, status)),
        _ => Err(Status::UNEXPECTED_OUTPUT),
    }
}

/// Serves MemberList, Status, AuthStatus and Defragment. They need no leader.
pub(super) async fn describe<R: Router>(call: &Call<R>, method: Method, is_tls: bool) -> Result<Response, Status> {
    let (state, status) = read_status(call).await?;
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
        Method::Status => {
            let leadership = call.edge.router.leadership(&map, call.group);
            let mut errors =
                Vec::from_iter((leadership == Leadership::Leaderless).then(|| Status::NO_LEADER.to_string()));
            errors.extend(
                alarms(&call.edge, &status).iter().map(|alarm| format!("memberID:{} alarm:NOSPACE ", alarm.member_id)),
            );
            call.respond(&StatusResponse {
                header,
                version: VERSION.to_owned(),
                // The file of etcd is never empty.
                db_size: (status.bytes + status.history_bytes).max(1).cast_signed(),
                db_size_in_use: status.bytes.max(1).cast_signed(),
                leader: if let Leadership::Led(id) = leadership { id.get() } else { 0 },
                raft_term: state.term,
                // The index of the log would show the activity of other keyspaces.
                raft_index: state.revision,
                raft_applied_index: state.revision,
                errors,
                storage_version: MINOR_VERSION.to_owned(),
                db_size_quota: status.settings.quota_bytes.cast_signed(),
                downgrade_info: Some(Empty {}),
            })
        }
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
