//! Decides whether a request may run, and records it. All routes and all calls of the etcd API pass through [`admit`].
//!
//! | step | a request passes if | rejection | in the audit log |
//! | --- | --- | --- | --- |
//! | 1. Policy | the member knows the policy, or gets it soon | `not-ready` | no |
//! | 2. Identity | TLS and the credentials are as the policy requires | `tls-required`, `tls-disabled`, `unauthenticated` | yes |
//! | | the caller of an etcd call has a keyspace | `forbidden` | yes |
//! | 3. Rate | its subject is within its limit of requests | `rate-limited` | no |
//! | 4. Site | it is not a write from the page of another site | `cross-site-request` | yes |
//! | 5. Right | the caller has the right of the route for some name | `forbidden` | yes |
//!
//! The client gets the first rejection. Before these steps, an API starts a [`Visit`] and checks the syntax of the head. So samples and
//! metrics include rejected requests. The checks that need the body follow in the handler: the right to each name or to write to the
//! keyspace, then [`quota`]. [`audited`] records the changes.
//!
//! # Why this order
//!
//! A limit belongs to a subject, so it needs the identity. The rate comes before the site and the rights, so that the limit of a
//! subject also applies to the lines that these rejections add to the audit log.

pub(super) mod audited;
pub(super) mod caller;
pub(super) mod gate;
mod last_client;
pub(super) mod meter;
pub(super) mod quota;
pub(super) mod revocation;
pub(super) mod target;
pub(super) mod visit;

use std::rc::Rc;
use std::time::Duration;

use annulus_http::{Kind, Problem, cross_site};
use http::request::Parts;
use tokio::time::sleep;

use self::caller::{Caller, KeyspaceAccess};
use self::gate::{Gate, Rejected};
use self::visit::Visit;
use super::state::edge::Edge;
use super::state::port::Port;
use crate::client_tasks;
use crate::limiting::rejections::Limit;
use crate::router::Router;
use crate::security::InEffect;

/// Time for which a request waits at a member that has just started or joined, and the interval of its checks.
const POLICY_TIMEOUT: Duration = Duration::from_secs(3);
const POLICY_INTERVAL: Duration = Duration::from_millis(20);

/// The result of checking the credentials of a request.
pub(super) struct Identity {
    pub(super) caller: Rc<Caller>,
    /// `None` for routes, and for etcd calls that need no credentials.
    pub(super) keyspace: Option<KeyspaceAccess>,
}

/// Runs the steps, sets the caller of the visit, and returns its keyspace.
///
/// `identify` checks the credentials, whose form depends on the API.
pub(super) async fn admit<R: Router>(
    edge: &Edge<R>,
    gate: &Gate,
    visit: &Visit<'_>,
    identify: impl FnOnce(&InEffect) -> Result<Identity, Rejected>,
) -> Result<Option<KeyspaceAccess>, Problem> {
    let (security, target, method) = (&edge.resources.security, visit.target, visit.method);
    if target.needs_policy(method) && !(edge.port == Port::Admin && gate.is_system()) {
        wait_for_policy(edge).await?;
    }
    let policy = security.in_effect();
    let Identity { caller, keyspace } =
        identify(&policy).map_err(|rejected| rejected.report(&security.audit, visit.event()))?;
    client_tasks::set_client(client_tasks::identify(caller.subject(), visit.source));
    visit.set_identity(caller, policy);
    if let Some(keyspace) = &keyspace {
        visit.set_keyspace(&keyspace.name);
    }
    if edge.port == Port::Client && target.is_limited() {
        check_rate(visit)?;
    }
    check_site(edge, visit.parts).inspect_err(|problem| visit.audit_forbidden(problem))?;
    visit.caller().check_route(target.right(method)).inspect_err(|problem| visit.audit_forbidden(problem))?;
    Ok(keyspace)
}

/// Waits until a member that has just started or joined knows the policy.
async fn wait_for_policy<R: Router>(edge: &Edge<R>) -> Result<(), Problem> {
    let mut waited = Duration::ZERO;
    while edge.resources.security.awaits_policy(|| edge.router.map()) {
        if waited >= POLICY_TIMEOUT {
            let detail = "this member has not received the store's policy yet; try another member; nothing was changed";
            return Err(Problem::temporary(Kind::NotReady, detail));
        }
        sleep(POLICY_INTERVAL).await;
        waited += POLICY_INTERVAL;
    }
    Ok(())
}

/// Counts a request toward the limit of its subject.
pub(super) fn check_rate(visit: &Visit<'_>) -> Result<(), Problem> {
    let Some(subject) = visit.caller().subject() else { return Ok(()) };
    let Some(limit) = visit.policy().limits.requests_per_second(subject) else { return Ok(()) };
    let class = visit.target.class(visit.method);
    if visit.resources.limiter.rates().admit(visit.started, subject, limit, class) {
        return Ok(());
    }
    visit.count_rejection(Limit::Requests);
    let unit = if limit == 1 { "request" } else { "requests" };
    let detail = format!(
        "`{subject}` has reached its limit of {limit} {unit} per second; send fewer, or raise `requestsPerSecond` in its \
         access rule; nothing was changed"
    );
    Err(Problem::temporary(Kind::RateLimited, detail).with("subject", subject).with("limit", limit))
}

/// Rejects a request that the page of another site has caused. A page at a member's own name is trusted.
fn check_site<R: Router>(edge: &Edge<R>, parts: &Parts) -> Result<(), Problem> {
    cross_site::check(parts, |origin| {
        let is_member =
            |address| edge.router.map().is_some_and(|map| map.members.iter().any(|it| it.client_address == address));
        let is_own = |address: &&str| parts.headers.get(http::header::HOST).is_some_and(|host| host == address);
        edge.resources.limits.watches.allowed_origins.contains(origin.as_bytes())
            || origin.strip_prefix("http://").filter(is_own).is_some_and(is_member)
    })
}
