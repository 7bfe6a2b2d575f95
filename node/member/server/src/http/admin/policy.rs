//! `GET` and `PUT /admin/v1/policy`.

use std::collections::BTreeSet;
use std::sync::Arc;

use annulus_access::{FullPolicy, KeyspaceRule, MAX_POLICY_BYTES, MemberTlsStep};
use annulus_api::admin::{PolicyChanged, versioned_policy};
use annulus_core::lane::{Operation, Reply};
use annulus_core::map::Refusal;
use annulus_core::map::level::{INSIGHT_LEVEL, PASSWORD_LEVEL, UPDATED_LEVEL};
use annulus_core::map::policy::{NAMED_KEYSPACE_LEVEL, Outcome, POLICY_LEVEL, Record, Replace};
use annulus_core::partition::keyspace::KEYSPACE_LEVEL;
use annulus_http::response::content;
use annulus_http::{Kind, Problem, RequestBody, Response};
use bytes::Bytes;
use http::request::Parts;
use tokio::task::spawn_blocking;

use super::map_group;
use crate::admin_calls::tls_steps;
use crate::http::admission::caller::Caller;
use crate::http::protocol::headers::Headers;
use crate::http::protocol::json::{from_json, respond, to_json};
use crate::http::protocol::query;
use crate::http::state::edge::Edge;
use crate::router::Router;
use crate::security::document::{self, Document};
use crate::security::{InEffect, follow};

/// The body may have white space.
const MAX_BODY_BYTES: usize = 3 * MAX_POLICY_BYTES;
/// Number of attempts at a change of this member, while clients change the policy too.
const MAX_ATTEMPTS: usize = 16;

/// A format level, and the part of a policy that needs it.
type Requirement = (u16, &'static str);

pub(crate) async fn get<R: Router>(edge: &Edge<R>, parts: &Parts) -> Result<Response, Problem> {
    let names = ["keyspace_rules", "limits", "audit", "prefix_rules", "passwords"];
    let mut wanted = [false; 5];
    for (at, value) in query::parameters(parts.uri.query(), names)?.into_iter().enumerate() {
        wanted[at] = query::flag(names[at], value)?;
    }
    let [keyspaces, limits, audit, prefixes, passwords] = wanted;
    let current = current(edge).await?;
    let (version, stored) = (current.version(), edge.resources.security.document(&current));
    let level = edge.map()?.level;
    let body = if document::has_parts(&stored) || wanted.contains(&true) {
        in_background(move || {
            let (stored, mut full) = (decode(&stored)?, FullPolicy::default());
            // Below its level, a field is omitted, because the client may send this body back to an older member.
            let has_passwords = level >= PASSWORD_LEVEL || stored.has_prefixes_or_passwords();
            let has_limits = has_passwords || level >= INSIGHT_LEVEL || stored.has_limits_or_audit();
            let has_keyspaces = has_limits || level >= KEYSPACE_LEVEL || !stored.keyspace_rules.is_empty();
            (full.version, full.policy) = (version, stored.policy);
            full.keyspace_rules = (keyspaces && has_keyspaces).then_some(stored.keyspace_rules);
            full.limits = (limits && has_limits).then_some(stored.limits);
            full.audit = (audit && has_limits).then_some(stored.audit);
            full.prefix_rules = (prefixes && has_passwords).then_some(stored.prefix_rules);
            full.passwords = (passwords && has_passwords).then_some(stored.passwords);
            Ok(to_json(&full))
        })
        .await?
    } else {
        versioned_policy(version, &stored).into()
    };
    Ok(content("application/json", edge.resources.memory.hold(body)?))
}

pub(crate) async fn put<R: Router>(
    edge: &Edge<R>,
    caller: &Caller,
    parts: &Parts,
    headers: &Headers<'_>,
    body: &mut RequestBody,
) -> Result<Response, Problem> {
    let [] = query::parameters(parts.uri.query(), [])?;
    let fence = headers.operator_fence()?;
    let (body, _reservation) = edge.resources.read_body(body, MAX_BODY_BYTES).await?;
    edge.check_level(POLICY_LEVEL, "a policy").await?;
    let current = current(edge).await?;
    let (base, from) = (current.version(), current.tls.members);
    let replaced = Arc::clone(&current);
    let (document, to, requirement) = in_background(move || parse(&body, &replaced)).await?;
    if let Some((level, what)) = requirement {
        edge.check_level(level, what).await?;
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
    replace(edge, Some(fence), base, document).await?;
    Ok(version(base + 1))
}

/// Stores the document as the successor of the version `base`.
async fn replace<R: Router>(edge: &Edge<R>, fence: Option<u64>, base: u64, document: Bytes) -> Result<(), Problem> {
    let replace = Replace { fence, base, record: Record::new(base + 1, document) };
    match map_group::submit(edge, Operation::ReplacePolicy(replace)).await? {
        Reply::PolicyReplaced(Outcome::Replaced) => {
            // If this fails, the member applies the policy a moment later, like the others.
            let _ = follow::refresh(&edge.resources.security, &*edge.router).await;
            Ok(())
        }
        Reply::PolicyReplaced(Outcome::Conflict(current)) => Err(changed(base, current)),
        Reply::PolicyReplaced(Outcome::StaleFence(highest)) => {
            Err(map_group::refused(&Refusal::StaleFence { given: fence.unwrap_or_default(), highest }))
        }
        Reply::OutcomeUnknown(cause) => {
            Err(Problem::new(Kind::OutcomeUnknown, format!("{cause}; read the policy again")).because(cause.name()))
        }
        reply => Err(map_group::failure_problem(&reply)),
    }
}

/// Removes the rights on a keyspace from all rules. Returns the names of the rules that had some.
pub(super) async fn remove_rights_on<R: Router>(edge: &Edge<R>, keyspace: &str) -> Result<BTreeSet<String>, Problem> {
    let mut attempts = 0;
    loop {
        let current = current(edge).await?;
        let (base, stored, name) = (current.version(), edge.resources.security.document(&current), keyspace.to_owned());
        let (names, document) = in_background(move || {
            let mut parts = decode(&stored)?;
            let whole = parts.keyspace_rules.extract_if(.., |_, rule| rule.keyspace == name).map(|(name, _)| name);
            let prefixes = parts.prefix_rules.extract_if(.., |_, rule| rule.keyspace == name).map(|(name, _)| name);
            let names: BTreeSet<String> = whole.chain(prefixes).collect();
            Ok((names, parts.encode()))
        })
        .await?;
        if names.is_empty() {
            return Ok(names);
        }
        attempts += 1;
        match replace(edge, None, base, document).await {
            Err(problem) if problem.kind() == Kind::PolicyChanged && attempts < MAX_ATTEMPTS => {}
            result => return result.map(|()| names),
        }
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

fn decode(stored: &[u8]) -> Result<Document, Problem> {
    Document::decode(stored).map_err(|_| Problem::new(Kind::Internal, "the policy in effect can't be read"))
}

/// The document to store, its TLS step, and the format level that it needs.
fn parse(body: &[u8], current: &InEffect) -> Result<(Bytes, MemberTlsStep, Option<Requirement>), Problem> {
    let mut full: FullPolicy = from_json(body)?;
    if full.version != current.version() {
        return Err(changed(full.version, current.version()));
    }
    let invalid = |reason: String| Problem::new(Kind::InvalidPolicy, format!("{reason}; nothing was changed"));
    full.policy.validate_after(current.tls.members).map_err(|error| invalid(error.0))?;
    full.validate_limits_and_audit().map_err(|error| invalid(error.0))?;
    if document::has_parts(current.record.document()) {
        let replaced = decode(current.record.document())?;
        if full.prefix_rules.is_none() {
            full.inherit_prefix_rules(&replaced.policy, &replaced.keyspace_rules, replaced.prefix_rules);
        }
        if full.keyspace_rules.is_none() {
            full.inherit_keyspace_rules(&replaced.policy, replaced.keyspace_rules);
        }
        full.limits.get_or_insert(replaced.limits);
        full.audit.get_or_insert(replaced.audit);
        full.passwords.get_or_insert(replaced.passwords);
    }
    // After the inheritance, because a kept rule can give a subject another keyspace.
    full.validate_keyspace_rules().map_err(|error| invalid(error.0))?;
    let parts = Document {
        policy: full.policy,
        keyspace_rules: full.keyspace_rules.unwrap_or_default(),
        limits: full.limits.unwrap_or_default(),
        audit: full.audit.unwrap_or_default(),
        prefix_rules: full.prefix_rules.unwrap_or_default(),
        passwords: full.passwords.unwrap_or_default(),
    };
    let document = parts.encode();
    if document.len() > MAX_POLICY_BYTES {
        let reason = format!("the policy has {} bytes, and the limit is {MAX_POLICY_BYTES}", document.len());
        return Err(invalid(reason).with("limit", MAX_POLICY_BYTES));
    }
    Ok((document, parts.policy.tls.members, requirement(&parts)))
}

fn requirement(document: &Document) -> Option<Requirement> {
    if !document.policy.open_namespaces().is_empty() {
        return Some((UPDATED_LEVEL, "a rule for all ServiceAccounts of a namespace"));
    }
    if document.has_prefixes_or_passwords() {
        return Some((
            PASSWORD_LEVEL,
            "a password, or a rule for a prefix of a keyspace, all keyspaces or all certificates,",
        ));
    }
    if document.has_limits_or_audit() {
        return Some((INSIGHT_LEVEL, "a limit or an audited prefix"));
    }
    let level = |rule: &KeyspaceRule| if rule.needs_named_keyspaces() { NAMED_KEYSPACE_LEVEL } else { KEYSPACE_LEVEL };
    Some((document.keyspace_rules.values().map(level).max()?, "this rule for a keyspace"))
}

async fn check_members<R: Router>(edge: &Edge<R>, from: MemberTlsStep, to: MemberTlsStep) -> Result<(), Problem> {
    let obstacles = tls_steps::obstacles(&edge.resources.security, &*edge.map()?, from).await;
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
