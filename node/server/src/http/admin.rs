//! `GET /admin/v1/status` and `POST /admin/v1/bootstrap`.

use annulus_access::MemberSecurity;
use annulus_core::id::ClusterId;
use annulus_core::map::{Map, Member, MemberState};
use annulus_files::{self as files, Mistake};
use annulus_http::response::json;
use http::request::Parts;
use hyper::body::Incoming;
use serde::{Deserialize, Deserializer, Serialize};

use super::edge::Edge;
use super::members::MemberBody;
use super::problem::{Kind, Problem};
use super::ring::Id;
use super::{Response, query};
use crate::router::{BootstrapError, Router};

#[derive(Serialize)]
struct Status {
    id: Id,
    name: String,
    zone: String,
    weight: u32,
    client_address: String,
    peer_address: String,
    admin_address: String,
    version: &'static str,
    cluster: Option<String>,
    epoch: u64,
    ready: bool,
    not_ready: Vec<String>,
    lanes: usize,
    replicas: usize,
    leaders: usize,
    moves_in: usize,
    evicted: bool,
    disk_bytes_free: Option<u64>,
    disk_bytes_total: Option<u64>,
    data_bytes: Option<u64>,
    uptime_seconds: u64,
    security: MemberSecurity,
}

/// Returns the status of this member.
pub(super) fn status<R: Router>(edge: &Edge<R>) -> Response {
    let status = edge.router.status();
    let status = Status {
        id: Id(status.id),
        name: status.name,
        zone: status.zone,
        weight: status.weight,
        client_address: status.client_address,
        peer_address: status.peer_address,
        admin_address: status.admin_address,
        version: env!("CARGO_PKG_VERSION"),
        cluster: status.cluster.map(|cluster| cluster.to_string()),
        epoch: status.epoch,
        ready: status.not_ready.is_empty(),
        not_ready: status.not_ready,
        lanes: status.lanes,
        replicas: status.replicas,
        leaders: status.leaders,
        moves_in: status.moves_in,
        evicted: status.evicted,
        disk_bytes_free: status.disk.map(|disk| disk.free_bytes),
        disk_bytes_total: status.disk.map(|disk| disk.total_bytes),
        data_bytes: status.disk.map(|disk| disk.data_bytes),
        uptime_seconds: status.uptime.as_secs(),
        security: edge.resources.security.status(),
    };
    json(serde_json::to_vec(&status).expect("strings and numbers always serialise"))
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Bootstrap {
    #[serde(deserialize_with = "parsed")]
    cluster: ClusterId,
    partitions: u32,
    replication_factor: usize,
    members: Vec<MemberBody>,
}

#[derive(Serialize)]
struct Bootstrapped {
    cluster: String,
    epoch: u64,
}

/// Deserializes a string field with `FromStr`.
pub(super) fn parsed<'de, D: Deserializer<'de>, T: std::str::FromStr<Err: std::fmt::Display>>(
    from: D,
) -> Result<T, D::Error> {
    String::deserialize(from)?.parse().map_err(serde::de::Error::custom)
}

/// Creates the first map of a store. The same request may be repeated, and a different one gets a conflict.
pub(super) async fn bootstrap<R: Router>(
    edge: &Edge<R>,
    parts: &Parts,
    body: &mut Incoming,
) -> Result<Response, Problem> {
    let [] = query::parameters(parts.uri.query(), [])?;
    let limit = edge.resources.limits.max_admin_body_bytes;
    let (body, _reservation) = edge.resources.read_body(body, limit).await?;
    let map = first_map(&body)?;
    let bootstrapped = Bootstrapped { cluster: map.cluster.to_string(), epoch: map.epoch };
    match edge.router.bootstrap(map).await {
        Ok(()) => Ok(json(serde_json::to_vec(&bootstrapped).expect("strings and numbers always serialise"))),
        Err(error) => Err(refusal(&error)),
    }
}

/// Parses a JSON body. Skips the byte order mark that Windows editors add.
pub(super) fn from_json<'a, T: Deserialize<'a>>(body: &'a [u8]) -> Result<T, Problem> {
    let body = body.strip_prefix(b"\xEF\xBB\xBF").unwrap_or(body);
    serde_json::from_slice(body).map_err(|error| {
        let text = String::from_utf8_lossy(body);
        let begin = text.len() - text.trim_start().len();
        // serde would read the items of a list as the fields of the request.
        let mistake = match text[begin..].starts_with('[') {
            true => Mistake::at(&text, begin, "an object is expected, not a list"),
            false => files::json::explain(&text, &error.to_string()),
        };
        Problem::new(Kind::InvalidJson, mistake.to_string()).with("line", mistake.line).with("column", mistake.column)
    })
}

fn first_map(body: &[u8]) -> Result<Map, Problem> {
    let request: Bootstrap = from_json(body)?;
    let members = request.members.into_iter().map(|member| Member {
        id: member.id,
        name: member.name,
        zone: member.zone,
        weight: member.weight,
        state: MemberState::Active,
        client_address: member.client_address,
        peer_address: member.peer_address,
        admin_address: member.admin_address,
    });
    Map::bootstrap(request.cluster, request.partitions, request.replication_factor, members.collect())
        .map_err(|error| Problem::new(Kind::InvalidBootstrap, error.to_string()))
}

fn refusal(error: &BootstrapError) -> Problem {
    let detail = error.to_string();
    match error {
        BootstrapError::Conflict { ours, theirs } => Problem::new(Kind::BootstrapConflict, detail)
            .with("ours", ours.to_string())
            .with("theirs", theirs.to_string()),
        BootstrapError::Taken { name, theirs, asked } => Problem::new(Kind::BootstrapConflict, detail)
            .with("name", name.as_str())
            .with("ours", theirs.to_string())
            .with("theirs", asked.to_string()),
        BootstrapError::NotAMember { member } => {
            Problem::new(Kind::InvalidBootstrap, detail).with("member", member.to_string())
        }
        BootstrapError::OtherZone { member, configured, asked } => Problem::new(Kind::InvalidBootstrap, detail)
            .with("member", member.to_string())
            .with("field", "zone")
            .with("asked", asked.as_str())
            .with("says", configured.as_str()),
        BootstrapError::Unreachable { .. } => Problem::temporary(Kind::NoLeader, detail),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::from_json;

    #[test]
    fn json_may_begin_with_a_byte_order_mark() {
        for body in ["{\"a\": 1}", "\u{FEFF}{\"a\": 1}\r\n"] {
            assert_eq!(from_json::<Value>(body.as_bytes()).ok(), Some(json!({"a": 1})));
        }
        assert!(from_json::<Value>("\u{FEFF}".as_bytes()).is_err());
    }
}
