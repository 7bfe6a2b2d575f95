//! Identifies the caller of an etcd call: for its admission, and again while it runs.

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
use crate::http::admission::Identity;
use crate::http::admission::caller::{Caller, KeyspaceAccess};
use crate::http::admission::gate::{Gate, Rejected};
use crate::http::admission::target::Target;
use crate::http::state::edge::Edge;
use crate::http::state::port::Port;
use crate::http::state::resources::Resources;
use crate::router::Router;
use crate::security::{InEffect, logins};

static TOKEN: HeaderName = HeaderName::from_static("token");
const BEARER: &[u8] = b"bearer ";

/// The connection and the token of a call.
#[derive(Clone)]
pub(super) struct Credentials {
    pub(super) gate: Rc<Gate>,
    source: Option<SocketAddr>,
    pub(super) method: Method,
    /// The token as the gate expects it, or empty.
    authorization: Bytes,
    /// The keyspace that the call names.
    named: Option<Result<Name, NameError>>,
}

/// Writes a failed login to the audit log when it is dropped, so also if its client has left.
struct Login<'a> {
    credentials: &'a Credentials,
    resources: &'a Resources,
    name: String,
    failure: Option<String>,
}

impl Drop for Login<'_> {
    fn drop(&mut self) {
        if let Some(failure) = &self.failure {
            let problem = Problem::new(Kind::Unauthenticated, format!("login of {}: {failure}", self.name));
            self.credentials.reject(self.resources, Rejected::new(problem, None));
        }
    }
}

impl Credentials {
    pub(super) fn new(gate: Rc<Gate>, source: Option<SocketAddr>, method: Method, headers: &HeaderMap) -> Self {
        let value = headers.get(&TOKEN).or_else(|| headers.get(AUTHORIZATION));
        // A password for a proxy is not a token.
        let token = value.map(|value| value.as_bytes()).filter(|value| !value.starts_with(b"Basic "));
        let named = headers.get(KEYSPACE).map(|value| Name::new(Bytes::copy_from_slice(value.as_bytes())));
        Self { gate, source, method, authorization: token.map(authorization).unwrap_or_default(), named }
    }

    /// Identifies the caller for the admission. A call that reveals nothing about the store needs no credentials, and gets no keyspace.
    pub(super) fn identify(&self, policy: &InEffect) -> Result<Identity, Rejected> {
        let are_missing =
            self.authorization.is_empty() && !self.gate.has_certificate() && policy.clients != Clients::Open;
        match self.method {
            Method::Health | Method::HealthWatch | Method::Probe => {}
            Method::Version | Method::Authenticate | Method::Other => self.gate.check_transport(policy)?,
            Method::MemberList if are_missing => self.gate.check_transport(policy)?,
            _ => {
                let caller = self.gate.identify_strictly(policy, &self.authorization)?;
                return match self.keyspace(policy, &caller) {
                    // `etcdctl endpoint health` lists the alarms, also for an administrator without a keyspace.
                    Err(_) if self.method == Method::Alarm && self.named.is_none() => {
                        Ok(Identity { keyspace: None, caller })
                    }
                    keyspace => Ok(Identity { keyspace: Some(keyspace?), caller }),
                };
            }
        }
        Ok(Identity { caller: Rc::new(Caller::anonymous(false)), keyspace: None })
    }

    /// Checks the credentials of a long call again, and returns its keyspace under the policy in effect.
    pub(super) fn current_keyspace(&self, resources: &Resources) -> Result<KeyspaceAccess, Status> {
        let caller = self.caller(resources)?;
        self.keyspace(&resources.security.in_effect(), &caller).map_err(|rejected| self.reject(resources, rejected))
    }

    /// Returns the keyspace of a probe, if it has valid credentials or needs none.
    pub(super) fn keyspace_if_any<R: Router>(&self, edge: &Edge<R>) -> Option<Name> {
        let security = &edge.resources.security;
        let policy = (!security.awaits_policy(|| edge.router.map())).then(|| security.in_effect())?;
        let caller = self.gate.identify_strictly(&policy, &self.authorization).ok()?;
        self.keyspace(&policy, &caller).ok().map(|access| access.name)
    }

    /// Returns the token for `Authenticate`. The password is a token itself, or the password of the user.
    pub(super) async fn log_in(&self, resources: &Resources, user: &str, password: &str) -> Result<String, Status> {
        let policy = resources.security.in_effect();
        // After `AUTH_NOT_ENABLED`, clients continue without a token. A subject with its own keyspace would then write to `default`.
        if policy.has_keyspace_rules && !self.gate.is_tls() {
            let reason = "passwords are accepted only with TLS; use https:// instead of http://";
            return Err(self.reject(resources, Rejected::new(Problem::new(Kind::TlsRequired, reason), None)));
        }
        if policy.clients == Clients::Open && !(self.gate.is_tls() && policy.version() > 0) {
            return Err(Status::AUTH_NOT_ENABLED);
        }
        let token = password.trim();
        let Err(rejected) = self.gate.identify_strictly(&policy, &[BEARER, token.as_bytes()].concat()) else {
            return Ok(token.to_owned());
        };
        if !self.gate.is_tls() || policy.passwords.is_empty() {
            self.reject(resources, rejected);
            return Err(Status::WRONG_PASSWORD);
        }
        // Any other name can be a secret in the wrong field.
        let name = if policy.passwords.contains_key(user) {
            format!("`{user}`")
        } else {
            "a user without a password".to_owned()
        };
        let mut login = Login {
            credentials: self,
            resources,
            name,
            failure: Some("the client has not waited for the result".to_owned()),
        };
        let result = resources
            .security
            .logins
            .log_in(&policy.passwords, self.source.map(|source| source.ip()), user, password)
            .await;
        login.failure = result.as_ref().err().map(|error| match error {
            logins::Error::Wrong => {
                format!("the password is wrong. As a token, it was rejected too: {}", rejected.reason)
            }
            logins::Error::Busy => error.to_string(),
        });
        result.map_err(|error| {
            if error == logins::Error::Busy { Status::busy(&error.to_string()) } else { Status::WRONG_PASSWORD }
        })
    }

    /// Returns the error for a caller that lacks a right.
    pub(super) fn forbid(&self, resources: &Resources, reason: &'static str) -> Status {
        match self.caller(resources) {
            Ok(caller) => self.reject(resources, Rejected::new(Problem::new(Kind::Forbidden, reason), Some(caller))),
            Err(status) => status,
        }
    }

    /// Converts a problem of the admission into the error that clients of etcd expect.
    pub(super) fn status(&self, resources: &Resources, problem: &Problem) -> Status {
        if problem.kind() == Kind::InvalidHeader {
            return Status::invalid(problem.detail());
        }
        match errors::of_problem(resources, problem) {
            status if status != Status::INVALID_TOKEN || !self.authorization.is_empty() => status,
            _ if self.gate.certificate_expires_soon() => {
                Status::new(Code::Unavailable, "the certificate of the connection has expired; connect again")
            }
            _ => Status::NO_CREDENTIALS,
        }
    }

    fn caller(&self, resources: &Resources) -> Result<Rc<Caller>, Status> {
        let identified = self.gate.identify_strictly(&resources.security.in_effect(), &self.authorization);
        identified.map_err(|rejected| self.reject(resources, rejected))
    }

    fn keyspace(&self, policy: &InEffect, caller: &Rc<Caller>) -> Result<KeyspaceAccess, Rejected> {
        let access = match &self.named {
            None => caller.keyspace(),
            Some(Ok(name)) => caller.named_keyspace(&policy.rules, name),
            Some(Err(error)) => Err(Problem::new(Kind::InvalidHeader, format!("`Annulus-Keyspace`: {error}"))),
        };
        access.map_err(|problem| Rejected::new(problem, Some(Rc::clone(caller))))
    }

    fn reject(&self, resources: &Resources, rejected: Rejected) -> Status {
        let event = Target::Etcd(self.method).event(&http::Method::POST, Port::Client, self.source);
        self.status(resources, &rejected.report(&resources.security.audit, event))
    }
}

fn authorization(token: &[u8]) -> Bytes {
    let has_scheme = token.get(..BEARER.len()).is_some_and(|scheme| scheme.eq_ignore_ascii_case(BEARER));
    [if has_scheme || token.is_empty() { b"" } else { BEARER }, token].concat().into()
}
