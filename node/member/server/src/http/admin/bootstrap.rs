//! `GET /admin/v1/status` and `POST /admin/v1/bootstrap`.

use annulus_api::Id;
use annulus_api::admin::{Bootstrap, Bootstrapped, Status};
use annulus_core::map::{Map, Member, MemberState};
use annulus_http::{Kind, Problem, RequestBody, Response};
use http::request::Parts;

use crate::http::protocol::json::{from_json, respond};
use crate::http::protocol::query;
use crate::http::state::edge::Edge;
use crate::router::{BootstrapError, Router};

/// Returns the status of this member.
pub(crate) fn status<R: Router>(edge: &Edge<R>) -> Response {
    let status = edge.router.status();
    let status = Status {
        id: status.id.to_string(),
        name: status.name,
        zone: status.zone,
        weight: Some(status.weight),
        client_address: Some(status.client_address),
        peer_address: Some(status.peer_address),
        admin_address: Some(status.admin_address),
        listeners: edge.resources.limits.listeners.iter().map(ToString::to_string).collect(),
        version: env!("CARGO_PKG_VERSION").to_owned(),
        cluster: status.cluster.map(|cluster| cluster.to_string()),
        epoch: status.epoch,
        ready: status.not_ready.is_empty(),
        not_ready: status.not_ready,
        lanes: status.lanes,
        replicas: status.replicas,
        leaders: status.leaders,
        moves_in: Some(status.moves_in as u64),
        evicted: status.evicted,
        disk_bytes_free: status.disk.map(|disk| disk.free_bytes),
        disk_bytes_total: status.disk.map(|disk| disk.total_bytes),
        data_bytes: status.disk.map(|disk| disk.data_bytes),
        uptime_seconds: status.uptime.as_secs(),
        security: Some(edge.resources.security.status()),
        integrity: edge.router.integrity(),
        faults: edge.router.faults(),
    };
    respond(&status)
}

/// Creates the first map of a store. The same request may be repeated, and a different one gets a conflict.
pub(crate) async fn post<R: Router>(
    edge: &Edge<R>,
    parts: &Parts,
    body: &mut RequestBody,
) -> Result<Response, Problem> {
    let [] = query::parameters(parts.uri.query(), [])?;
    let limit = edge.resources.limits.max_admin_body_bytes;
    let (body, _reservation) = edge.resources.read_body(body, limit).await?;
    let map = first_map(&body)?;
    let bootstrapped = Bootstrapped { cluster: Id(map.cluster), epoch: map.epoch };
    match edge.router.bootstrap(map).await {
        Ok(()) => Ok(respond(&bootstrapped)),
        Err(error) => Err(bootstrap_problem(&error)),
    }
}

fn first_map(body: &[u8]) -> Result<Map, Problem> {
    let request: Bootstrap = from_json(body)?;
    let members = request.members.into_iter().map(|member| Member {
        id: member.id.0,
        name: member.name,
        zone: member.zone,
        weight: member.weight,
        state: MemberState::Active,
        client_address: member.client_address,
        peer_address: member.peer_address,
        admin_address: member.admin_address,
    });
    Map::of_new_store(request.cluster.0, request.partitions, request.replication_factor, members.collect())
        .map_err(|error| Problem::new(Kind::InvalidBootstrap, error.to_string()))
}

fn bootstrap_problem(error: &BootstrapError) -> Problem {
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
