//! Identifies the caller of an etcd call, and writes rejections to the audit log.

use std::net::SocketAddr;
use std::rc::Rc;

use annulus_access::Clients;
use annulus_api::header::KEYSPACE;
use annulus_etcd::{Code, Method, Status};
use annulus_http::{Kind, Problem};
use annulus_types::keyspace::{Name, NameError};
use bytes::Bytes;
use http::header::{AUTHORIZATION, HeaderMap, HeaderName};

use super::errors;
use crate::http::admission::caller::{Caller, KeyspaceAccess};
use crate::http::admission::gate::{Gate, Rejected};
use crate::http::state::port::Port;
use crate::http::state::resources::Resources;
use crate::security::audit::Event;

static TOKEN: HeaderName = HeaderName::from_static("token");
const BEARER: &[u8] = b"bearer ";

/// The connection and the token of a call.
#[derive(Clone)]
pub(super) struct Credentials {
    pub(super) gate: Rc<Gate>,
    source: Option<SocketAddr>,
    method: Method,
    /// The token as the gate expects it, or empty.
    authorization: Bytes,
    /// The keyspace that the call names.
    named: Option<Result<Name, NameError>>,
}

impl Credentials {
    pub(super) fn new(gate: Rc<Gate>, source: Option<SocketAddr>, method: Method, headers: &HeaderMap) -> Self {
        let value = headers.get(&TOKEN).or_else(|| headers.get(AUTHORIZATION));
        // A password for a proxy is not a token.
        let token = value.map(|value| value.as_bytes()).filter(|value| !value.starts_with(b"Basic "));
        let named = headers.get(KEYSPACE).map(|value| Name::new(Bytes::copy_from_slice(value.as_bytes())));
        Self { gate, source, method, authorization: token.map(authorization).unwrap_or_default(), named }
    }

    /// Whether the store needs credentials, and the call has none.
    pub(super) fn are_missing(&self, resources: &Resources) -> bool {
        self.authorization.is_empty()
            && !self.gate.has_certificate()
            && resources.security.in_effect().clients != Clients::Open
    }

    /// Checks that the connection has TLS as the policy requires.
    pub(super) fn check_transport(&self, resources: &Resources) -> Result<(), Status> {
        let checked = self.gate.check_transport(&resources.security.in_effect());
        checked.map_err(|problem| self.reject(resources, None, &problem, problem.detail()))
    }

    /// Returns the caller and its keyspace under the policy in effect.
    pub(super) fn identify(&self, resources: &Resources) -> Result<(Rc<Caller>, KeyspaceAccess), Status> {
        let caller = self.caller(resources)?;
        let access = match &self.named {
            None => caller.keyspace(),
            Some(Ok(name)) => caller.named_keyspace(&resources.security.in_effect().rules, name),
            Some(Err(error)) => return Err(Status::invalid(format!("`Annulus-Keyspace`: {error}"))),
        };
        let access = access.map_err(|problem| self.reject(resources, caller.subject(), &problem, problem.detail()))?;
        Ok((caller, access))
    }

    /// Checks the password of `Authenticate`, which is a token.
    pub(super) fn check_password(&self, resources: &Resources, password: &str) -> Result<(), Status> {
        let policy = resources.security.in_effect();
        // After `AUTH_NOT_ENABLED`, clients continue without a token. A subject with its own keyspace would then write to `default`.
        if policy.has_keyspace_rules && !self.gate.is_tls() {
            let reason = "passwords are accepted only with TLS; use https:// instead of http://";
            return Err(self.reject(resources, None, &Problem::new(Kind::TlsRequired, reason), reason));
        }
        if policy.clients == Clients::Open && !(self.gate.is_tls() && policy.version() > 0) {
            return Err(Status::AUTH_NOT_ENABLED);
        }
        let credentials = Self { authorization: [BEARER, password.as_bytes()].concat().into(), ..self.clone() };
        credentials.caller(resources).map(drop).map_err(|_| Status::WRONG_PASSWORD)
    }

    /// Returns the error for a caller that lacks a right.
    pub(super) fn forbid(&self, resources: &Resources, reason: &'static str) -> Status {
        match self.caller(resources) {
            Ok(caller) => self.reject(resources, caller.subject(), &Problem::new(Kind::Forbidden, reason), reason),
            Err(status) => status,
        }
    }

    fn caller(&self, resources: &Resources) -> Result<Rc<Caller>, Status> {
        let identified = self.gate.identify_strictly(&resources.security.in_effect(), &self.authorization);
        identified.map_err(|Rejected { problem, reason }| match self.reject(resources, None, &problem, &reason) {
            status if status != Status::INVALID_TOKEN || !self.authorization.is_empty() => status,
            _ if self.gate.certificate_expires_soon() => {
                Status::new(Code::Unavailable, "the certificate of the connection has expired; connect again")
            }
            _ => Status::NO_CREDENTIALS,
        })
    }

    fn reject(&self, resources: &Resources, subject: Option<&str>, problem: &Problem, reason: &str) -> Status {
        let (path, status) = (Some(self.method.name()), Some(problem.kind().status().as_u16()));
        let event =
            Event { port: Port::Client.name(), source: self.source, subject, method: Some("POST"), path, status };
        resources.security.audit.rejected(event, reason);
        errors::of_problem(resources, problem)
    }
}

fn authorization(token: &[u8]) -> Bytes {
    let has_scheme = token.get(..BEARER.len()).is_some_and(|scheme| scheme.eq_ignore_ascii_case(BEARER));
    [if has_scheme || token.is_empty() { b"" } else { BEARER }, token].concat().into()
}
