//! One request of a client, from its head to its response. Handlers describe it here, and the member's records get it at its end.
//!
//! A request that is neither a sample nor slow needs no allocation and no lock here.

use std::cell::{Cell, OnceCell, RefCell};
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

use annulus_api::activity::{Client, Named, SlowRequest};
use annulus_api::route::Route;
use annulus_http::{Kind, Problem};
use annulus_types::keyspace;
use bytes::Bytes;
use http::Method;
use http::header::USER_AGENT;
use http::request::Parts;

use super::caller::Caller;
use super::target::Target;
use crate::activity::top::{List, Load, Name, truncated};
use crate::activity::{now_as_text, slow};
use crate::http::protocol::query;
use crate::http::state::edge::Edge;
use crate::http::state::port::Port;
use crate::http::state::resources::Resources;
use crate::limiting::rates::Class;
use crate::limiting::rejections::Limit;
use crate::router::timing;
use crate::security::InEffect;
use crate::security::audit::Event;

/// Number of levels of a key that count as prefixes.
const PREFIX_LEVELS: usize = 3;
/// Maximum number of names that one request counts. A transaction of the etcd API can have thousands of keys.
const MAX_NAMES: usize = 256;
const MAX_AGENT_BYTES: usize = 64;

/// The effect of a request on a name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Access {
    Read,
    Write,
}

/// A request. It is recorded when it is dropped, so also if its client disconnects.
pub(crate) struct Visit<'a> {
    pub(crate) resources: &'a Resources,
    pub(crate) started: Instant,
    pub(super) target: Target,
    pub(super) parts: &'a Parts,
    /// For an item of a batch, it differs from the method in `parts`.
    pub(super) method: &'a Method,
    port: Port,
    pub(super) source: Option<SocketAddr>,
    /// The sender, and the policy by which it was identified.
    identity: OnceCell<(Rc<Caller>, Arc<InEffect>)>,
    keyspace: OnceCell<keyspace::Name>,
    /// The first key of the body.
    first_key: OnceCell<Bytes>,
    /// Number of requests that this one represents in `top`. Usually it is 0.
    weight: u32,
    names: RefCell<Vec<(List, Name, Load)>>,
    /// Whether the client has chosen how long the request waits.
    waits: Cell<bool>,
    /// The status, and the time until the response.
    response: Cell<Option<(u16, Duration)>>,
}

/// The head and the identity of a batch, for the visits of its items.
pub(crate) struct Sender {
    parts: Parts,
    source: Option<SocketAddr>,
    identity: (Rc<Caller>, Arc<InEffect>),
}

impl<'a> Visit<'a> {
    pub(crate) fn new<R>(edge: &'a Edge<R>, target: Target, parts: &'a Parts, source: Option<SocketAddr>) -> Self {
        let started = Instant::now();
        let weight = if target.is_load() { edge.sampler.weight(started) } else { 0 };
        let (identity, keyspace, first_key, names, response) = Default::default();
        let (resources, waits) = (&*edge.resources, Cell::new(target.waits()));
        Self {
            resources,
            started,
            target,
            parts,
            method: &parts.method,
            port: edge.port,
            source,
            identity,
            keyspace,
            first_key,
            weight,
            names,
            waits,
            response,
        }
    }

    /// Starts the visit of an item of a batch. It counts as a request for one key.
    pub(crate) fn of_item<R>(edge: &'a Edge<R>, sender: &'a Sender, method: &'a Method) -> Self {
        let mut visit = Self::new(edge, Target::Route(Route::Key), &sender.parts, sender.source);
        (visit.method, visit.identity) = (method, sender.identity.clone().into());
        visit
    }

    /// Returns the parts of an admitted request that its items need.
    pub(crate) fn sender(&self) -> Sender {
        let identity = self.identity.get().expect("the request was admitted").clone();
        Sender { parts: self.parts.clone(), source: self.source, identity }
    }

    /// Sets the sender, and the policy by which it was identified.
    pub(super) fn set_identity(&self, caller: Rc<Caller>, policy: Arc<InEffect>) {
        self.identity.get_or_init(|| (caller, policy));
    }

    /// Describes the request for the audit log.
    pub(crate) fn event(&self) -> Event<'_> {
        let subject = self.identity.get().and_then(|(caller, _)| caller.subject());
        Event { subject, ..self.target.event(self.method, self.port, self.source) }
    }

    /// Writes a problem to the audit log if it denies access to the caller.
    pub(crate) fn audit_forbidden(&self, problem: &Problem) {
        if matches!(problem.kind(), Kind::Forbidden | Kind::CrossSiteRequest) {
            self.resources.security.audit.rejected(Event { status: Some(403), ..self.event() }, problem.detail());
        }
    }

    pub(super) fn count_rejection(&self, limit: Limit) {
        self.resources.limiter.rejections.of(limit).inc();
    }

    /// Returns the sender. Handlers run only after the admission.
    pub(crate) fn caller(&self) -> &Caller {
        &self.identity.get().expect("the request was admitted").0
    }

    /// Returns the policy by which the request was admitted.
    pub(crate) fn policy(&self) -> &InEffect {
        &self.identity.get().expect("the request was admitted").1
    }

    pub(crate) fn client(&self) -> Client {
        let agent =
            self.parts.headers.get(USER_AGENT).map(|agent| &agent.as_bytes()[..agent.len().min(MAX_AGENT_BYTES)]);
        Client {
            subject: self.identity.get().and_then(|(caller, _)| caller.subject()).map(str::to_owned),
            address: self.source.map(|source| source.ip().to_canonical().to_string()),
            agent: agent.map(|agent| String::from_utf8_lossy(agent).into_owned()),
        }
    }

    /// Sets the keyspace of all further names.
    pub(super) fn set_keyspace(&self, name: &keyspace::Name) {
        self.keyspace.get_or_init(|| name.clone());
    }

    pub(crate) fn keyspace(&self) -> Option<&str> {
        self.keyspace.get().map(keyspace::Name::as_str)
    }

    /// Names a request whose path has no key.
    pub(crate) fn set_first_key(&self, key: &Bytes) {
        self.first_key.get_or_init(|| key.clone());
    }

    /// Notes that a long time does not make this request slow.
    pub(crate) fn set_waits(&self) {
        self.waits.set(true);
    }

    /// Whether the methods that count names have any effect.
    pub(crate) fn is_sample(&self) -> bool {
        self.weight > 0
    }

    /// Counts a key and its prefixes. `bytes` is the size of its value.
    pub(crate) fn count_key(&self, key: &[u8], access: Access, bytes: usize) {
        if self.is_sample() {
            self.count(List::Keys, key, access, bytes);
            self.count_levels(key, access, bytes);
        }
    }

    /// Counts the prefix of a listing, and its own prefixes.
    pub(crate) fn count_prefix(&self, prefix: &[u8], access: Access) {
        if self.is_sample() {
            self.count(List::Prefixes, prefix, access, 0);
            self.count_levels(&prefix[..prefix.len().saturating_sub(1)], access, 0);
        }
    }

    /// Counts a name in one list. A request counts once for each name.
    pub(crate) fn count(&self, list: List, name: &[u8], access: Access, bytes: usize) {
        let is_full = self.names.borrow().len() >= if list == List::Conflicts { 2 * MAX_NAMES } else { MAX_NAMES };
        if !self.is_sample() || is_full {
            return;
        }
        let (name, mut names) = (Name::new(self.keyspace(), name), self.names.borrow_mut());
        let at = names.iter().position(|known| known.0 == list && known.1 == name).unwrap_or_else(|| {
            names.push((list, name, Load { requests: 1.0, ..Load::default() }));
            names.len() - 1
        });
        let load = &mut names[at].2;
        load.writes = load.writes.max(f64::from(access == Access::Write));
        load.bytes += bytes as f64;
    }

    fn count_levels(&self, key: &[u8], access: Access, bytes: usize) {
        let ends = key.iter().enumerate().filter(|(at, byte)| **byte == b'/' && *at > 0);
        ends.take(PREFIX_LEVELS).for_each(|(end, _)| self.count(List::Prefixes, &key[..=end], access, bytes));
    }

    /// Sets the status of the response, and counts the request in the metrics.
    pub(crate) fn finish(&self, status: u16) {
        let took = self.started.elapsed();
        self.response.set(Some((status, took)));
        let (index, name) = match self.target {
            Target::Route(route) => (route as usize, route.declaration().name),
            Target::Etcd(call) => (Route::ALL.len() + call as usize, call.name()),
        };
        self.resources.metrics.http.observe(index, name, self.method, status, took);
    }

    fn record_sample(&self) {
        let (mut names, client) = (self.names.take(), self.client());
        let is_write = match names.is_empty() {
            true => self.target.class(self.method) != Class::Read,
            false => names.iter().any(|(_, _, load)| load.writes > 0.0),
        };
        let bytes = names.iter().filter(|(list, ..)| *list == List::Keys).map(|(_, _, load)| load.bytes).sum();
        let load = Load { requests: 1.0, writes: f64::from(is_write), bytes };
        let anonymous = || Vec::from_iter(client.address.iter().chain(&client.agent).map(String::as_str)).join(" ");
        let subject = client.subject.clone().unwrap_or_else(anonymous);
        names.push((List::Subjects, Name::new(None, subject.as_bytes()), load));
        names.extend(self.keyspace.get().map(|name| (List::Keyspaces, Name::new(None, name.bytes()), load)));
        self.resources.activity.top.count(self.started, self.weight, client, names);
    }

    fn describe(&self, status: Option<u16>, took: Duration) -> SlowRequest {
        let (operation, in_path) = match self.target {
            Target::Route(route) => {
                let is_item = self.parts.method != self.method;
                let has_name = matches!(route, Route::Key | Route::Lock | Route::LockRenew) && !is_item;
                let name = has_name.then(|| query::percent_decoded(route.parameter(self.parts.uri.path())).ok());
                let method = route.operation(self.method).map_or("", |operation| operation.method);
                (format!("{method} {}", route.path()), name.flatten())
            }
            Target::Etcd(method) => (method.name().to_owned(), None),
        };
        let traceparent = self.parts.headers.get("traceparent").and_then(|value| value.to_str().ok());
        SlowRequest {
            time: now_as_text(),
            member: self.resources.activity.member.clone(),
            operation,
            name: self.first_key.get().or(in_path.as_ref()).map(|name| Named::new(truncated(name))).unwrap_or_default(),
            is_lock: matches!(self.target, Target::Route(Route::Lock | Route::LockRenew)),
            keyspace: self.keyspace().map(str::to_owned),
            client: Some(self.client()),
            status,
            traceparent: traceparent.and_then(valid_traceparent).map(str::to_owned),
            waited_for: timing::slowest_member(took / 4),
            ..slow::with_times(took, timing::current())
        }
    }
}

impl Drop for Visit<'_> {
    fn drop(&mut self) {
        if !self.target.is_load() {
            return;
        }
        let (activity, response) = (&self.resources.activity, self.response.get());
        let status = response.map(|(status, _)| status);
        let took = (!self.waits.get()).then(|| response.map_or_else(|| self.started.elapsed(), |(_, took)| took));
        activity.totals.count(took, status.is_some_and(|status| status >= 500));
        if self.is_sample() {
            self.record_sample();
        }
        // Clients without rights must not fill the log with names that they have chosen.
        if let Some(took) = took.filter(|took| *took >= activity.slow.threshold && !matches!(status, Some(401 | 403))) {
            activity.slow.add(self.started + took, || self.describe(status, took));
        }
    }
}

/// Returns the four fields that all versions of W3C Trace Context have.
fn valid_traceparent(value: &str) -> Option<&str> {
    let fields = value.get(..55)?;
    let is_hex = |field: &str| field.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'));
    (fields.split('-').map(str::len).eq([2, 32, 16, 2]) && fields.split('-').all(is_hex)).then_some(fields)
}
