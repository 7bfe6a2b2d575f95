//! Changes of the members and of the number of replicas: `PUT /admin/v1/members`, `PUT /admin/v1/replication-factor`, and one member at
//! `/admin/v1/members/{id}` and `…/{id}/drain`.
//!
//! The identity of a node is verified before it becomes a member. Otherwise a wrong address, a volume of another store
//! or a wrong zone would be noticed much later, when replicas never arrive. A node that was started without a zone gets
//! the zone in the request, because a pod can't know its zone before it is scheduled.

use std::sync::Arc;

use annulus_api::Id;
use annulus_api::admin::{EpochChanged, Members, MembersChanged, NamedMember, ReplicationFactor};
use annulus_api::route::Route;
use annulus_core::id::MemberId;
use annulus_core::lane::Changed;
use annulus_core::map::command::{check_desired, check_factor};
use annulus_core::map::{Command, Desired, Error, MAX_REPLICATION_FACTOR, Map, MemberState, RESIZE_LEVEL};
use annulus_core::recovery::number_of;
use annulus_http::{Kind, Problem, RequestBody, Response};
use futures_util::{StreamExt, TryStreamExt, stream};
use http::Method;
use http::request::Parts;

use super::map_group;
use crate::http::protocol::headers::Headers;
use crate::http::protocol::json::{from_json, respond};
use crate::http::protocol::query;
use crate::http::state::edge::Edge;
use crate::router::{Identified, Router};

/// Number of nodes whose identity is checked concurrently.
const CONCURRENT_CHECKS: usize = 64;

fn desired(named: NamedMember) -> Desired {
    let NamedMember { id: Id(id), name, zone, weight, client_address, peer_address, admin_address } = named;
    Desired { id, name, zone, weight, client_address, peer_address, admin_address }
}

/// Replaces the member list.
pub(crate) async fn put<R: Router>(
    edge: &Edge<R>,
    parts: &Parts,
    headers: &Headers<'_>,
    body: &mut RequestBody,
) -> Result<Response, Problem> {
    let [] = query::parameters(parts.uri.query(), [])?;
    headers.operator_fence()?;
    let limit = edge.resources.limits.max_admin_body_bytes;
    let (body, _reservation) = edge.resources.read_body(body, limit).await?;
    let request: Members = from_json(&body)?;
    let desired: Vec<Desired> = request.members.into_iter().map(desired).collect();
    check_desired(&desired)
        .map_err(|error| Problem::new(Kind::InvalidMembers, format!("{error}; nothing was changed")))?;
    identify(edge, &edge.map()?, &desired).await?;
    let Changed { epoch, joined, leaving, updated } =
        map_group::change(edge, headers, request.epoch, Command::Members(desired)).await?;
    let ids = |ids: Vec<MemberId>| ids.into_iter().map(Id).collect();
    let changed = MembersChanged { epoch, joined: ids(joined), leaving: ids(leaving), updated: ids(updated) };
    Ok(respond(&changed))
}

/// Changes the number of replicas of each partition.
pub(crate) async fn put_replication_factor<R: Router>(
    edge: &Edge<R>,
    parts: &Parts,
    headers: &Headers<'_>,
    body: &mut RequestBody,
) -> Result<Response, Problem> {
    let [] = query::parameters(parts.uri.query(), [])?;
    headers.operator_fence()?;
    let limit = edge.resources.limits.max_admin_body_bytes;
    let (body, _reservation) = edge.resources.read_body(body, limit).await?;
    let ReplicationFactor { epoch, replication_factor: factor } = from_json(&body)?;
    // Checked before it is forwarded: below this level, the leader of the map may run a release that can't read the command.
    check_factor(&*edge.map()?, factor).map_err(|error| {
        let detail = format!("{error}; nothing was changed");
        match error {
            Error::FixedReplicationFactor { level } => {
                Problem::new(Kind::FormatLevel, detail).with("format_level", level).with("needed", RESIZE_LEVEL)
            }
            _ => Problem::new(Kind::InvalidReplicationFactor, detail).with("limit", MAX_REPLICATION_FACTOR),
        }
    })?;
    let epoch = map_group::change(edge, headers, epoch, Command::ReplicationFactor(factor)).await?.epoch;
    Ok(respond(&EpochChanged { epoch }))
}

/// Removes a member that has no replicas.
pub(crate) async fn remove<R: Router>(
    edge: &Edge<R>,
    parts: &Parts,
    headers: &Headers<'_>,
) -> Result<Response, Problem> {
    let member = member(edge, Route::AdminMember, parts)?;
    changed(edge, headers, Command::Remove(member)).await
}

/// Starts or cancels the draining of a member.
pub(crate) async fn drain<R: Router>(
    edge: &Edge<R>,
    parts: &Parts,
    headers: &Headers<'_>,
) -> Result<Response, Problem> {
    let member = member(edge, Route::AdminDrain, parts)?;
    let drains = parts.method == Method::POST;
    changed(edge, headers, if drains { Command::Drain(member) } else { Command::Undrain(member) }).await
}

async fn changed<R: Router>(edge: &Edge<R>, headers: &Headers<'_>, command: Command) -> Result<Response, Problem> {
    let epoch = map_group::change(edge, headers, None, command).await?.epoch;
    Ok(respond(&EpochChanged { epoch }))
}

/// Resolves the member id or name in the path. An unknown id is passed to the leader of the map, which has the newest
/// map.
fn member<R: Router>(edge: &Edge<R>, route: Route, parts: &Parts) -> Result<MemberId, Problem> {
    let [] = query::parameters(parts.uri.query(), [])?;
    let text = query::segment(route.parameter(parts.uri.path()))?;
    let map = edge.map()?;
    let id = text.parse::<MemberId>().ok();
    if let Some(id) = id.filter(|id| map.member(*id).is_some()) {
        return Ok(id);
    }
    // A leaving member can have the same name as its replacement.
    let named = map.members.iter().filter(|member| member.name == text);
    let found = named.min_by_key(|member| member.state == MemberState::Leaving).map(|member| member.id);
    found.or(id).ok_or_else(|| {
        let shown: String = text.chars().take(255).collect();
        let detail = format!(
            "no member has the id or the name `{shown}` in the map of epoch {}; `GET /admin/v1/plan` lists the members",
            map.epoch
        );
        Problem::new(Kind::UnknownMember, detail).with("member", shown)
    })
}

/// Verifies the identity of new members, and of members with changed addresses. Stops at the first mismatch.
///
/// A known member may be unreachable at its new address, because it may still be starting. It must not report another
/// id or address, because the change would then disconnect it.
async fn identify<R: Router>(edge: &Edge<R>, map: &Arc<Map>, desired: &[Desired]) -> Result<(), Problem> {
    let to_check = desired.iter().filter_map(|desired| match map.member(desired.id) {
        None => Some((desired, false)),
        Some(known) => {
            let has_same_addresses = known.client_address == desired.client_address
                && known.peer_address == desired.peer_address
                && known.admin_address == desired.admin_address;
            (!has_same_addresses).then_some((desired, true))
        }
    });
    let checks = to_check.map(|(desired, is_known)| async move {
        match edge.router.identify(&desired.admin_address).await {
            Ok(identity) => compare(map, desired, &identity, is_known),
            Err(_) if is_known => Ok(()),
            Err(reason) => Err(mismatch(desired, &reason)),
        }
    });
    stream::iter(checks).buffer_unordered(CONCURRENT_CHECKS).try_collect().await
}

fn compare(map: &Map, desired: &Desired, identity: &Identified, is_known: bool) -> Result<(), Problem> {
    if let Some(theirs) = identity.cluster.filter(|theirs| *theirs != map.cluster) {
        let reason = format!("it belongs to cluster {theirs}, and this is cluster {}", map.cluster);
        let problem = mismatch(desired, &reason).with("field", "cluster");
        return Err(problem.with("ours", map.cluster.to_string()).with("theirs", theirs.to_string()));
    }
    if !is_known && identity.cluster.is_some() && number_of(identity.epoch) < number_of(map.epoch) {
        let detail = format!(
            "{} has data from before a recovery; restart it with an empty volume; nothing was changed",
            desired.name
        );
        return Err(Problem::new(Kind::MemberMismatch, detail)
            .with("member", desired.id.to_string())
            .with("field", "epoch"));
    }
    let mut fields = vec![("id", desired.id.to_string(), identity.id.to_string())];
    if is_known {
        // The map decides the name of a known member. Older releases do not report their addresses.
        let peer_address = identity.peer_address.clone().unwrap_or_else(|| desired.peer_address.clone());
        fields.push(("peer address", desired.peer_address.clone(), peer_address));
    } else {
        fields.push(("name", desired.name.clone(), identity.name.clone()));
        if !identity.zone.is_empty() {
            fields.push(("zone", desired.zone.clone(), identity.zone.clone()));
        }
    }
    match fields.into_iter().find(|(_, requested, actual)| requested != actual) {
        None => Ok(()),
        Some((field, requested, actual)) => {
            let actual: String = actual.chars().take(255).collect();
            let reason = format!("its {field} is `{actual}`, but the request has `{requested}`");
            Err(mismatch(desired, &reason).with("field", field).with("asked", requested).with("says", actual))
        }
    }
}

fn mismatch(desired: &Desired, reason: &str) -> Problem {
    let detail = format!(
        "the member `{}` ({}) could not be verified at {}: {reason}; start it, or correct the request; nothing \
         was changed",
        desired.name, desired.id, desired.admin_address
    );
    Problem::new(Kind::MemberMismatch, detail)
        .with("member", desired.id.to_string())
        .with("name", desired.name.as_str())
        .with("admin_address", desired.admin_address.as_str())
}
