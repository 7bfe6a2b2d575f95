//! `DELETE` of a watch or a lease. Both routes are also on the client port, so they check the right and write the audit log themselves.

use std::time::Duration;

use annulus_api::route::Route;
use annulus_core::partition::keyspace::{Command, Failure, LeaseId, Name, Output, Read, Request};
use annulus_http::{Kind, Problem, Response};
use http::request::Parts;

use super::gather::ask;
use super::keyspace_reader::{Reader, hex};
use super::leases::parse_id;
use super::question::Question;
use super::view::{View, is_admin};
use crate::activity::leases::Use;
use crate::activity::watches::{self, Ending};
use crate::http::admission::revocation;
use crate::http::admission::visit::Visit;
use crate::http::protocol::json::respond;
use crate::http::protocol::query;
use crate::http::state::edge::Edge;
use crate::router::Router;
use crate::security::audit::{Action, Ended};

/// Time for the member of a watch to respond.
const TIMEOUT: Duration = Duration::from_secs(5);

pub(super) async fn end_watch<R: Router>(
    edge: &Edge<R>,
    visit: &Visit<'_>,
    parts: &Parts,
) -> Result<Response, Problem> {
    let [] = query::parameters(parts.uri.query(), [])?;
    let id = query::segment(Route::OpenWatch.parameter(parts.uri.path()))?;
    let only_open = !is_admin(edge, visit.caller());
    if only_open && !visit.caller().is_unrestricted() {
        return Err(forbidden(visit, "end a watch"));
    }
    let (member, number) = watches::parse_id(&id).ok_or_else(watch_not_found)?;
    let mut action = start_audit(edge, visit);
    let ended = action.ends.insert(Ended { kind: "watch", id: id.into_owned(), ..Ended::default() });
    let ending = async {
        let map = edge.map()?;
        let member = map.member(member).ok_or_else(watch_not_found)?;
        if member.id != edge.member() && !edge.router.is_linked(member.id) {
            let detail = format!("{} serves the watch, and can't be reached; nothing was changed", member.name);
            return Err(Problem::temporary(Kind::NotReady, detail));
        }
        match ask(edge, member, &Question::EndWatch { number, only_open }, TIMEOUT).await {
            Ok(Ending::Ended(watch)) => {
                (ended.keyspace, ended.client) = (watch.keyspace.clone(), Some(watch.client.clone()));
                Ok(respond(&watch))
            }
            Ok(Ending::NotFound) => Err(watch_not_found()),
            Ok(Ending::Forbidden) => Err(forbidden(visit, "end a watch of this keyspace")),
            Err(reason) => {
                let detail = format!("{}: {reason}; list the watches to see the result", member.name);
                Err(Problem::new(Kind::OutcomeUnknown, detail))
            }
        }
    };
    let result = ending.await;
    action.finish(&result);
    result
}

pub(super) async fn revoke<R: Router>(
    edge: &Edge<R>,
    visit: &Visit<'_>,
    view: &View<'_>,
    parts: &Parts,
) -> Result<Response, Problem> {
    let name = view.keyspace(Route::KeyspaceLeases.parameter(parts.uri.path()))?;
    let [id] = query::parameters(parts.uri.query(), ["id"])?;
    let id = parse_id(id.ok_or_else(|| query::invalid("id", "it is required"))?)?;
    if !(is_admin(edge, visit.caller()) || visit.caller().is_unrestricted() && name == Name::DEFAULT) {
        return Err(forbidden(visit, &format!("revoke the lease {} of `{name}`", hex(id))));
    }
    visit.set_keyspace(&name);
    let mut action = start_audit(edge, visit);
    let ended =
        action.ends.insert(Ended { kind: "lease", id: hex(id), keyspace: Some(name.to_string()), client: None });
    let revoking = async {
        let reader = Reader::open(edge, view, name).await?;
        let lease = reader.describe(vec![id]).await?.leases.remove(&id).flatten();
        let lease = lease.ok_or_else(|| lease_not_found(&reader.name, id))?;
        ended.client.clone_from(&lease.client);
        delete_lease(&reader, visit, id).await.map(|()| respond(&lease))
    };
    let result = revoking.await;
    action.finish(&result);
    result
}

async fn delete_lease<R: Router>(reader: &Reader<'_, R>, visit: &Visit<'_>, id: LeaseId) -> Result<(), Problem> {
    let audited = revocation::audit(visit, id, async |read| reader.read(read).await).await?;
    let response = reader.submit(Request::Write(reader.name.clone(), Command::Revoke(id))).await;
    if !response.as_ref().is_err_and(|problem| problem.kind() == Kind::OutcomeUnknown) {
        audited.applied(|_| response.as_ref().is_ok_and(|response| response.result.is_ok()));
    }
    let response = response?;
    let outcome = match response.result {
        Ok(Output::Txn(outcome)) => outcome,
        Err(Failure::LeaseNotFound) => return Err(lease_not_found(&reader.name, id)),
        result => return Err(reader.problem(result.err())),
    };
    visit.resources.lease_clients.note(&reader.name, response.header.id, &visit.shared_client(), [(id, Use::Revoke)]);
    let Some(state) = outcome.unfinished(&response.header) else { return Ok(()) };
    if reader.read(Read::Await(state)).await.is_ok_and(|response| response.result.is_ok()) {
        return Ok(());
    }
    Err(Problem::new(
        Kind::OutcomeUnknown,
        "the keys of the lease are still being deleted; list the leases to see the result",
    ))
}

fn start_audit<'a, R>(edge: &'a Edge<R>, visit: &'a Visit<'_>) -> Action<'a> {
    let mut action = edge.resources.security.audit.action(visit.event());
    action.is_open = !is_admin(edge, visit.caller());
    action
}

fn forbidden(visit: &Visit<'_>, action: &str) -> Problem {
    let subject = visit.caller().subject();
    let remedy = if visit.caller().is_unrestricted() { "; send credentials, or use the admin port" } else { "" };
    let detail = format!("only a subject with the right `admin` may {action}{remedy}; nothing was changed");
    Problem::new(Kind::Forbidden, detail).with("subject", subject.unwrap_or_default()).with("right", "admin")
}

fn watch_not_found() -> Problem {
    let detail = "no open watch has this id; a client that reconnects gets a new one; nothing was changed";
    Problem::new(Kind::WatchNotFound, detail)
}

fn lease_not_found(keyspace: &Name, id: LeaseId) -> Problem {
    Problem::new(
        Kind::LeaseNotFound,
        format!("the keyspace `{keyspace}` has no lease {}; nothing was changed", hex(id)),
    )
}
