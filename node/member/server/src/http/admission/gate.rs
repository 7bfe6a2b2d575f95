//! Checks the transport of a request, and identifies its caller by a token or a certificate.
//!
//! Every request is checked against the policy in effect, also on an old connection. A connection caches its last
//! credentials until they expire or the policy changes, because verifying a signature takes much longer than a request.
//!
//! # Invariants
//!
//! No token is accepted without TLS.
//!
//! # Why tokens are verified locally
//!
//! ServiceAccount tokens are verified with the public keys of the Kubernetes API server. A TokenReview would notice
//! deleted pods, but an outage of the API server would then also stop the store.

use std::cell::{Cell, OnceCell, RefCell};
use std::rc::Rc;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use annulus_access::{
    ALL_CERTIFICATES, Can, ClientTls, Clients, Grant, KEYSPACE_USER_PREFIX, MemberTlsStep, Rights, check_user_name,
};
use annulus_api::route::{Right, Route};
use annulus_core::map::policy::Stamp;
use annulus_http::{Connection, Kind, Problem};
use annulus_tls::{Peer, Role, unix_time};
use constant_time_eq::constant_time_eq;
use http::HeaderMap;
use http::header::{AUTHORIZATION, HeaderValue, WWW_AUTHENTICATE};

use super::caller::Caller;
use super::last_client::LastClient;
use crate::http::state::port::Port;
use crate::router::Router;
use crate::security::InEffect;
use crate::security::audit::{Audit, Event};
use crate::security::handshake::Transport;

/// A connection is closed this long before its certificate expires, so that the client continues with its new one.
const RECONNECT_BEFORE_S: i64 = 30;
/// Age from which a member that can't serve closes a connection. A client that knows no other member must not connect for each request.
const SHED_AFTER: Duration = Duration::from_secs(3);
/// Age from which a request that needs another store closes its connection. Such a client can't work until it reconnects.
const RECONNECT_AFTER: Duration = Duration::from_millis(500);

/// The gate of one connection.
pub(crate) struct Gate {
    port: Port,
    transport: Transport,
    last: RefCell<Option<Identified>>,
    pub(super) last_client: LastClient,
    opened: Instant,
    connection: OnceCell<Weak<Connection>>,
    /// Whether the next response is the last one, because the client needs another store.
    must_reconnect: Cell<bool>,
    /// Number of streams and waiting calls of the etcd API.
    pub(crate) long_calls: Cell<u32>,
}

struct Identified {
    authorization: Box<[u8]>,
    policy: Stamp,
    expires_at_s: i64,
    caller: Rc<Caller>,
}

/// A request that did not pass.
pub(crate) struct Rejected {
    pub(crate) problem: Problem,
    /// For logs only.
    pub(crate) reason: String,
    /// `None` unless its credentials are valid.
    caller: Option<Rc<Caller>>,
}

impl Rejected {
    pub(crate) fn new(problem: Problem, caller: Option<Rc<Caller>>) -> Self {
        Self { reason: problem.detail().to_owned(), problem, caller }
    }

    /// Writes the rejection to the audit log, and returns the problem for the client.
    pub(crate) fn report(self, audit: &Audit, event: Event<'_>) -> Problem {
        let (kind, subject) = (self.problem.kind(), self.caller.as_deref().and_then(Caller::subject));
        // The audit log has denied requests, but no malformed ones.
        if kind != Kind::InvalidHeader {
            audit.rejected(Event { subject, status: Some(kind.status().as_u16()), ..event }, &self.reason);
        }
        self.problem
    }
}

impl Gate {
    pub(crate) fn new(port: Port, transport: Transport) -> Self {
        Self {
            port,
            transport,
            last: RefCell::default(),
            last_client: LastClient::default(),
            opened: Instant::now(),
            connection: OnceCell::new(),
            must_reconnect: Cell::new(false),
            long_calls: Cell::new(0),
        }
    }

    /// Records the connection, for the streams that outlive their handlers.
    pub(crate) fn attach(&self, connection: &Arc<Connection>) {
        self.connection.get_or_init(|| Arc::downgrade(connection));
    }

    pub(crate) fn connection(&self) -> Weak<Connection> {
        self.connection.get().cloned().unwrap_or_default()
    }

    /// Asks the client to connect again, because its address may lead to the primary by now. Open requests continue.
    pub(crate) fn request_reconnect(&self) {
        if self.port == Port::Client && self.opened.elapsed() >= RECONNECT_AFTER {
            self.must_reconnect.set(true);
            self.connection.get().and_then(Weak::upgrade).inspect(|connection| connection.go_away());
        }
    }

    /// Calls [`Self::request_reconnect`] if only another store can serve the request.
    pub(crate) fn reconnect_if_wrong_store(&self, problem: &Problem) {
        if matches!(problem.kind(), Kind::NotPrimary | Kind::Standby | Kind::WrongCluster) {
            self.request_reconnect();
        }
    }

    /// Whether the client has the certificate of a member or of the operator. Their rights do not depend on the policy.
    pub(super) fn is_system(&self) -> bool {
        matches!(self.transport, Transport::Tls(Some(Peer { role: Role::Member | Role::Operator, .. })))
    }

    /// Asks the client to connect again if this member can't serve, so that a load balancer chooses another one. Returns whether
    /// the connection ends, also after [`Self::request_reconnect`].
    pub(crate) fn shed(&self, router: &impl Router, connection: &Connection) -> bool {
        let sheds = self.port == Port::Client && router.sheds_clients() && self.opened.elapsed() >= SHED_AFTER;
        if sheds {
            connection.go_away();
        }
        sheds || self.must_reconnect.get()
    }

    pub(crate) fn is_tls(&self) -> bool {
        matches!(self.transport, Transport::Tls(_))
    }

    pub(crate) fn has_certificate(&self) -> bool {
        matches!(self.transport, Transport::Tls(Some(_)))
    }

    pub(crate) fn certificate_expires_soon(&self) -> bool {
        matches!(&self.transport, Transport::Tls(Some(peer)) if peer.not_after_s - RECONNECT_BEFORE_S <= unix_time())
    }

    /// Checks the transport and the credentials of a request that needs this right.
    pub(crate) fn identify(
        &self,
        policy: &InEffect,
        route: Route,
        right: Right,
        headers: &HeaderMap,
    ) -> Result<Rc<Caller>, Rejected> {
        // Monitoring of an open store continues when its admin port is closed.
        let is_open_metrics = right == Right::Metrics && policy.clients == Clients::Open && self.port == Port::Admin;
        if is_open_metrics {
            return Ok(Rc::new(Caller::anonymous(true)));
        }
        if !matches!(route, Route::Health | Route::Ready) {
            self.check_transport(policy)?;
        }
        let is_open = match self.port {
            Port::Client => policy.clients == Clients::Open,
            Port::Admin => policy.tls.members != MemberTlsStep::Required,
        };
        match self.caller(policy, headers, is_open) {
            Ok(caller) => Ok(caller),
            Err(_) if is_open || right == Right::None => Ok(Rc::new(Caller::anonymous(is_open))),
            Err(reason) => Err(Rejected { problem: unauthenticated(), reason, caller: None }),
        }
    }

    /// Checks the transport and the credentials of an etcd call. An open store also rejects invalid credentials, because their
    /// caller would otherwise get another keyspace.
    pub(crate) fn identify_strictly(&self, policy: &InEffect, authorization: &[u8]) -> Result<Rc<Caller>, Rejected> {
        self.check_transport(policy)?;
        let reason = match self.caller_of(policy, authorization, policy.clients == Clients::Open) {
            Ok(caller) if caller.subject().is_some() || !self.has_certificate() => return Ok(caller),
            Ok(_) => "the certificate has expired, or its common name is invalid".to_owned(),
            Err(reason) => reason,
        };
        Err(Rejected { problem: unauthenticated(), reason, caller: None })
    }

    pub(crate) fn check_transport(&self, policy: &InEffect) -> Result<(), Rejected> {
        let is_required = match self.port {
            Port::Client => policy.tls.clients == ClientTls::Required,
            Port::Admin => policy.tls.members == MemberTlsStep::Required,
        };
        let is_off = self.port == Port::Client && policy.tls.clients == ClientTls::Off && !self.is_system();
        let (kind, detail) = match self.transport {
            Transport::Plain if is_required => {
                (Kind::TlsRequired, "this port accepts only TLS; use https:// instead of http://; nothing was changed")
            }
            Transport::Tls(_) if is_off => {
                (Kind::TlsDisabled, "`tls.clients` of this store is Off; use http://; nothing was changed")
            }
            _ => return Ok(()),
        };
        Err(Rejected::new(Problem::new(kind, detail).closing(), None))
    }

    fn caller(&self, policy: &InEffect, headers: &HeaderMap, is_open: bool) -> Result<Rc<Caller>, String> {
        let mut values = headers.get_all(AUTHORIZATION).iter();
        let authorization = values.next().map_or(&[][..], HeaderValue::as_bytes);
        if values.next().is_some() {
            return Err("the request has `Authorization` more than once".to_owned());
        }
        self.caller_of(policy, authorization, is_open)
    }

    fn caller_of(&self, policy: &InEffect, authorization: &[u8], is_open: bool) -> Result<Rc<Caller>, String> {
        let mut last = self.last.borrow_mut();
        // Behind a proxy, the last token can be that of another client.
        let is_same = |last: &&Identified| {
            last.policy == policy.record.stamp()
                && constant_time_eq(&last.authorization, authorization)
                && (last.expires_at_s == i64::MAX || unix_time() < last.expires_at_s)
        };
        if let Some(last) = last.as_ref().filter(is_same) {
            return Ok(Rc::clone(&last.caller));
        }
        let (caller, expires_at_s) = match self.authenticate(policy, authorization) {
            Ok((subject, rights, expires_at_s)) => {
                let is_open = is_open && !subject.starts_with(KEYSPACE_USER_PREFIX);
                (Caller::new(subject, rights, is_open, policy.version() > 0), expires_at_s)
            }
            Err(_) if is_open && authorization.is_empty() => (Caller::anonymous(true), i64::MAX),
            Err(reason) => return Err(reason),
        };
        let (authorization, policy, caller) = (authorization.into(), policy.record.stamp(), Rc::new(caller));
        Ok(Rc::clone(&last.insert(Identified { authorization, policy, expires_at_s, caller }).caller))
    }

    /// The subject, its rights, and the expiry of its credentials. A token takes precedence over a certificate.
    fn authenticate(&self, policy: &InEffect, authorization: &[u8]) -> Result<(String, Arc<Rights>, i64), String> {
        let Transport::Tls(peer) = &self.transport else { return Err("the request was sent without TLS".to_owned()) };
        if !authorization.is_empty() {
            let bearer =
                authorization.split_at_checked(7).filter(|(scheme, _)| scheme.eq_ignore_ascii_case(b"bearer "));
            let (_, token) = bearer.ok_or("`Authorization` is not `Bearer` and a token")?;
            let verified =
                policy.verifier.verify(token.trim_ascii(), unix_time()).map_err(|error| error.to_string())?;
            let rights = policy.rules.rights_of(&verified.subject);
            return Ok((verified.subject, rights, verified.expires_at_s));
        }
        let Peer { role, not_after_s } = peer.as_ref().ok_or("the request has neither a token nor a certificate")?;
        if *not_after_s < unix_time() {
            return Err("the certificate of the connection has expired".to_owned());
        }
        let admin = || Arc::new(Rights::of([&Grant::store(&[Can::Admin])]));
        let (subject, rights) = match role {
            Role::Member => ("system:member", admin()),
            Role::Operator => ("system:operator", admin()),
            Role::User(name) if name.is_empty() && !policy.rules.rights_of(ALL_CERTIFICATES).is_empty() => {
                (ALL_CERTIFICATES, policy.rules.rights_of(ALL_CERTIFICATES))
            }
            Role::User(name) => {
                let of_resource = name.strip_prefix(KEYSPACE_USER_PREFIX);
                check_user_name(of_resource.unwrap_or(name))
                    .map_err(|reason| format!("common name of the certificate: {reason}"))?;
                let rules = &policy.rules;
                (
                    name.as_str(),
                    if of_resource.is_some() { rules.rights_of(name) } else { rules.rights_of_certificate(name) },
                )
            }
        };
        Ok((subject.to_owned(), rights, *not_after_s))
    }
}

/// The response to all missing and invalid credentials.
fn unauthenticated() -> Problem {
    let detail = "the credentials are missing or invalid; this store needs a token (`Authorization: Bearer`) or a client certificate, \
                  over https; the member's log has the cause; nothing was changed";
    Problem::new(Kind::Unauthenticated, detail)
        .header(WWW_AUTHENTICATE, HeaderValue::from_static("Bearer realm=\"annulus\""))
}
