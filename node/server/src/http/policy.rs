//! `GET` and `PUT /admin/v1/policy`.

use std::sync::Arc;

use annulus_access::{FullPolicy, KeyspaceRule, KeyspaceRules, MAX_POLICY_BYTES, MemberTlsStep, Policy};
use annulus_api::admin::{PolicyChanged, versioned_policy};
use annulus_core::lane::{Operation, Reply};
use annulus_core::map::Refusal;
use annulus_core::map::policy::{NAMED_KEYSPACE_LEVEL, Outcome, POLICY_LEVEL, Record, Replace};
use annulus_core::partition::keyspace::KEYSPACE_LEVEL;
use annulus_http::response::content;
use annulus_http::{Kind, Problem, Response};
use bytes::Bytes;
use http::request::Parts;
use hyper::body::Incoming;
use tokio::task::spawn_blocking;

use super::caller::Caller;
use super::edge::Edge;
use super::headers::Headers;
use super::json::{from_json, respond, to_json};
use super::{map_group, query};
use crate::router::Router;
use crate::security::{InEffect, document, follow, steps};

/// The body may have white space.
const MAX_BODY_BYTES: usize = 3 * MAX_POLICY_BYTES;

pub(super) async fn get<R: Router>(edge: &Edge<R>, parts: &Parts) -> Result<Response, Problem> {
    let [with_keyspaces] = query::parameters(parts.uri.query(), ["keyspace_rules"])?;
    let with_keyspaces = query::flag("keyspace_rules", with_keyspaces)?;
    let current = current(edge).await?;
    let (version, stored) = (current.version(), edge.resources.security.document(&current));
    // Below the level, the field is omitted, because the client may send this body back to an older member.
    let body = if document::has_keyspace_rules(&stored) || (with_keyspaces && edge.map()?.level >= KEYSPACE_LEVEL) {
        in_background(move || {
            let ((policy, rules), mut full) = (decode(&stored)?, FullPolicy::default());
            (full.version, full.policy, full.keyspace_rules) = (version, policy, with_keyspaces.then_some(rules));
            Ok(to_json(&full))
        })
        .await?
    } else {
        versioned_policy(version, &stored).into()
    };
    Ok(content("application/json", edge.resources.memory.hold(body)?))
}

pub(super) async fn put<R: Router>(
    edge: &Edge<R>,
    caller: &Caller,
    parts: &Parts,
    headers: &Headers<'_>,
    body: &mut Incoming,
) -> Result<Response, Problem> {
    let [] = query::parameters(parts.uri.query(), [])?;
    let fence = headers.operator_fence()?;
    let (body, _reservation) = edge.resources.read_body(body, MAX_BODY_BYTES).await?;
    edge.check_level(POLICY_LEVEL, "a policy").await?;
    let current = current(edge).await?;
    let (base, from) = (current.version(), current.tls.members);
    let replaced = Arc::clone(&current);
    let (document, to, level) = in_background(move || parse(&body, &replaced)).await?;
    if let Some(level) = level {
        edge.check_level(level, "this rule for a keyspace").await?;
    }
    // This also covers a request that was started before the port was closed.
    if to == MemberTlsStep::Required && !caller.is_admin() {
        let detail = "`tls.members: Required` closes the admin port; send this request with the operator's certificate or the right \
                      `admin`, to show that you keep access; nothing was changed";
        return Err(Problem::new(Kind::Forbidden, detail));
    }
    if document == current.record.document() {
        return Ok(version(base));
    }
    if to > from {
        check_members(edge, from, to).await?;
    }
    let replace = Replace { fence: Some(fence), base, record: Record::new(base + 1, document) };
    match map_group::submit(edge, Operation::ReplacePolicy(replace)).await? {
        Reply::PolicyReplaced(Outcome::Replaced) => {
            // If this fails, the member applies the policy a moment later, like the others.
            let _ = follow::refresh(&edge.resources.security, &*edge.router).await;
            Ok(version(base + 1))
        }
        Reply::PolicyReplaced(Outcome::Conflict(current)) => Err(changed(base, current)),
        Reply::PolicyReplaced(Outcome::StaleFence(highest)) => {
            Err(map_group::refused(&Refusal::StaleFence { given: fence, highest }))
        }
        Reply::OutcomeUnknown(cause) => {
            Err(Problem::new(Kind::OutcomeUnknown, format!("{cause}; read the policy again")).because(cause.name()))
        }
        reply => Err(map_group::failure_problem(&reply)),
    }
}

/// The newest policy of the store.
async fn current<R: Router>(edge: &Edge<R>) -> Result<Arc<InEffect>, Problem> {
    let security = &edge.resources.security;
    if edge.map()?.level >= POLICY_LEVEL {
        follow::refresh(security, &*edge.router).await.map_err(|reply| map_group::failure_problem(&reply))?;
    }
    Ok(security.in_effect())
}

/// Runs `work` on another thread, because a large policy would delay the other requests of this one.
async fn in_background<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, Problem> + Send + 'static,
) -> Result<T, Problem> {
    spawn_blocking(work).await.map_err(|_| Problem::temporary(Kind::NotReady, "this member is stopping"))?
}

fn decode(stored: &[u8]) -> Result<(Policy, KeyspaceRules), Problem> {
    document::decode(stored).map_err(|_| Problem::new(Kind::Internal, "the policy in effect can't be read"))
}

/// The document to store, its TLS step, and the format level that its rules for keyspaces need.
fn parse(body: &[u8], current: &InEffect) -> Result<(Bytes, MemberTlsStep, Option<u16>), Problem> {
    let mut full: FullPolicy = from_json(body)?;
    if full.version != current.version() {
        return Err(changed(full.version, current.version()));
    }
    let invalid = |reason: String| Problem::new(Kind::InvalidPolicy, format!("{reason}; nothing was changed"));
    full.policy.validate_after(current.tls.members).map_err(|error| invalid(error.0))?;
    full.validate_keyspace_rules().map_err(|error| invalid(error.0))?;
    if full.keyspace_rules.is_none() && document::has_keyspace_rules(current.record.document()) {
        let (replaced, rules) = decode(current.record.document())?;
        full.inherit_keyspace_rules(&replaced, rules);
    }
    let rules = full.keyspace_rules.unwrap_or_default();
    let level = |rule: &KeyspaceRule| if rule.needs_named_keyspaces() { NAMED_KEYSPACE_LEVEL } else { KEYSPACE_LEVEL };
    let (document, level) = (document::encode(&full.policy, &rules), rules.values().map(level).max());
    if document.len() > MAX_POLICY_BYTES {
        let reason = format!("the policy has {} bytes, and the limit is {MAX_POLICY_BYTES}", document.len());
        return Err(invalid(reason).with("limit", MAX_POLICY_BYTES));
    }
    Ok((document, full.policy.tls.members, level))
}

async fn check_members<R: Router>(edge: &Edge<R>, from: MemberTlsStep, to: MemberTlsStep) -> Result<(), Problem> {
    let obstacles = steps::obstacles(&edge.resources.security, &*edge.map()?, from).await;
    if obstacles.is_empty() {
        return Ok(());
    }
    let first = obstacles[..obstacles.len().min(3)].join("; ");
    let detail = format!("not all members are ready for `tls.members: {to}` ({first}); nothing was changed");
    Err(Problem::temporary(Kind::TlsStepWaits, detail).with("reasons", obstacles))
}

fn changed(given: u64, current: u64) -> Problem {
    let detail = format!("the policy has version {current}, not {given}; read it again; nothing was changed");
    Problem::new(Kind::PolicyChanged, detail).with("given", given).with("current", current)
}

fn version(version: u64) -> Response {
    respond(&PolicyChanged { version })
}
