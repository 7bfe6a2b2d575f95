//! One request of a client, from its head to its response. Handlers describe it here, and the member's records get it at its end.
//!
//! A request that is not a sample, not large and not slow needs no allocation and no lock here.

use std::cell::{Cell, OnceCell, RefCell, RefMut};
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

use annulus_api::activity::{Client, Named, SlowRequest};
use annulus_api::route::Route;
use annulus_http::{Kind, Problem};
use annulus_types::keyspace;
use bytes::Bytes;
use http::header::USER_AGENT;
use http::request::Parts;
use http::{HeaderValue, Method};

use super::caller::Caller;
use super::gate::Gate;
use super::last_client::LastClient;
use super::meter::Meter;
use super::target::Target;
pub(crate) use crate::activity::sample::Access;
use crate::activity::sample::{Origin, Sample, Work};
use crate::activity::top::{List, truncated};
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
    last_client: &'a LastClient,
    /// The sender, and the policy by which it was identified.
    identity: OnceCell<(Rc<Caller>, Arc<InEffect>)>,
    keyspace: OnceCell<keyspace::Name>,
    /// The first key of the body.
    first_key: OnceCell<Bytes>,
    sample: RefCell<Sample>,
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
    last_client: LastClient,
}

impl<'a> Visit<'a> {
    pub(crate) fn new<R>(
        edge: &'a Edge<R>,
        gate: &'a Gate,
        target: Target,
        parts: &'a Parts,
        source: Option<SocketAddr>,
    ) -> Self {
        Self::start(edge, &gate.last_client, target, parts, source)
    }

    fn start<R>(
        edge: &'a Edge<R>,
        last_client: &'a LastClient,
        target: Target,
        parts: &'a Parts,
        source: Option<SocketAddr>,
    ) -> Self {
        let started = Instant::now();
        let weight = if target.is_load() { edge.sampler.weight(started) } else { 0 };
        let (identity, keyspace, first_key, response) = Default::default();
        let (resources, waits) = (&*edge.resources, Cell::new(target.waits()));
        Self {
            resources,
            started,
            target,
            parts,
            method: &parts.method,
            port: edge.port,
            source,
            last_client,
            identity,
            keyspace,
            first_key,
            sample: RefCell::new(Sample::of_request(weight)),
            waits,
            response,
        }
    }

    /// Starts the visit of an item of a batch. It counts as a request for one key.
    pub(crate) fn of_item<R>(edge: &'a Edge<R>, sender: &'a Sender, method: &'a Method) -> Self {
        let mut visit = Self::start(edge, &sender.last_client, Target::Route(Route::Key), &sender.parts, sender.source);
        (visit.method, visit.identity) = (method, sender.identity.clone().into());
        visit
    }

    /// Returns the parts of an admitted request that its items need.
    pub(crate) fn sender(&self) -> Sender {
        let identity = self.identity.get().expect("the request was admitted").clone();
        Sender { parts: self.parts.clone(), source: self.source, identity, last_client: LastClient::default() }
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
        Client::clone(&self.shared_client())
    }

    pub(crate) fn shared_client(&self) -> Arc<Client> {
        let subject = self.identity.get().and_then(|(caller, _)| caller.subject());
        self.last_client.get(subject, self.source, self.parts.headers.get(USER_AGENT).map(HeaderValue::as_bytes))
    }

    /// Sets the keyspace of all further names.
    pub(crate) fn set_keyspace(&self, name: &keyspace::Name) {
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

    /// Returns the first key of the body, or else the name in the path.
    pub(crate) fn name(&self) -> Option<Bytes> {
        self.first_key.get().cloned().or_else(|| match self.target {
            Target::Route(route @ (Route::Key | Route::Lock | Route::LockRenew))
                if self.parts.method == self.method =>
            {
                query::percent_decoded(route.parameter(self.parts.uri.path())).ok()
            }
            _ => None,
        })
    }

    /// Returns the counts for `top`. Don't keep them across an await.
    pub(crate) fn sample(&self) -> RefMut<'_, Sample> {
        self.sample.borrow_mut()
    }

    /// Whether the request is counted so far. Large work changes that.
    pub(crate) fn is_sample(&self) -> bool {
        self.sample.borrow().is_counted()
    }

    /// Counts a key and its prefixes. `bytes` is the size of its value.
    pub(crate) fn count_key(&self, key: &[u8], access: Access, bytes: usize) {
        self.sample().count_key(self.keyspace(), key, access, Work::of_key(bytes));
    }

    /// Counts the prefix of a listing, and its own prefixes.
    pub(crate) fn count_prefix(&self, prefix: &[u8], access: Access, work: Work) {
        self.sample().count_prefix(self.keyspace(), prefix, access, work);
    }

    /// Counts a name in one list. A request counts once for each name.
    pub(crate) fn count(&self, list: List, name: &[u8], access: Access, bytes: usize) {
        self.sample().count_name(list, self.keyspace(), name, access, Work { keys: 0, bytes });
    }

    /// Returns the meter for the work that continues after the handler.
    pub(crate) fn meter(&self, resources: &Arc<Resources>) -> Meter {
        Meter { resources: Arc::clone(resources), origin: self.origin() }
    }

    fn origin(&self) -> Origin {
        Origin { client: self.shared_client(), keyspace: self.keyspace().map(str::to_owned) }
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
        let sample = self.sample.take();
        let is_write = sample.writes().unwrap_or_else(|| self.target.class(self.method) != Class::Read);
        sample.record(&self.resources.activity.top, self.started, &self.origin(), is_write);
    }

    fn describe(&self, status: Option<u16>, took: Duration) -> SlowRequest {
        let operation = match self.target {
            Target::Route(route) => {
                let method = route.operation(self.method).map_or("", |operation| operation.method);
                format!("{method} {}", route.path())
            }
            Target::Etcd(method) => method.name().to_owned(),
        };
        let traceparent = self.parts.headers.get("traceparent").and_then(|value| value.to_str().ok());
        SlowRequest {
            time: now_as_text(),
            member: self.resources.activity.member.clone(),
            operation,
            name: self.name().map(|name| Named::new(truncated(&name))).unwrap_or_default(),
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
