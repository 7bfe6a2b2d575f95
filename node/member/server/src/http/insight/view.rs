//! Decides which names a caller sees in the reports about a store.
//!
//! An administrator sees all names, because it can read every key through a backup. Other callers see the keys that they may read, the
//! locks that they may inspect, and the keyspaces that they may read, each with the client that uses it.

use std::sync::Arc;

use annulus_access::{Can, MemberTlsStep, Rights};
use annulus_http::{Kind, Problem};
use annulus_types::keyspace;
use bytes::Bytes;

use crate::http::admission::caller::Caller;
use crate::http::admission::visit::Visit;
use crate::http::protocol::query;
use crate::http::state::edge::Edge;
use crate::http::state::port::Port;
use crate::security::InEffect;

/// Whether the caller may end everything. The client port of an open store serves only `/v1` and `default` to all callers.
pub(super) fn is_admin<R>(edge: &Edge<R>, caller: &Caller) -> bool {
    caller.is_admin() || edge.port == Port::Admin && caller.is_unrestricted()
}

/// The rights of a caller.
pub(super) struct View<'a> {
    pub(super) caller: &'a Caller,
    pub(super) policy: &'a InEffect,
    pub(super) own_keyspace: Option<keyspace::Name>,
    /// Set if it sees only some keys of that keyspace.
    prefixes: Option<Arc<Rights>>,
    pub(super) sees_all: bool,
}

impl<'a> View<'a> {
    pub(super) fn new(visit: &'a Visit<'_>) -> Self {
        let (caller, policy) = (visit.caller(), visit.policy());
        // While the admin port is open, every client of an open store is an administrator.
        let sees_all = caller.is_admin() || (caller.is_unrestricted() && policy.tls.members != MemberTlsStep::Required);
        let (own_keyspace, prefixes) = caller.keyspace().ok().map(|access| (access.name, access.prefixes)).unzip();
        Self { caller, policy, own_keyspace, prefixes: prefixes.flatten().filter(|_| !sees_all), sees_all }
    }

    pub(super) fn sees_key(&self, keyspace: Option<&str>, key: &[u8]) -> bool {
        keyspace.map_or_else(
            || self.sees_all || self.caller.may(Can::Read, key),
            |name| {
                self.sees_all
                    || self.may_request(name)
                    || self.caller.all_keyspaces().is_some_and(|it| it.allows(Can::Read, key))
                    || (self.is_own(name.as_bytes())
                        && self.prefixes.as_ref().is_none_or(|it| it.allows(Can::Read, key)))
            },
        )
    }

    pub(super) fn sees_lock(&self, name: &[u8]) -> bool {
        self.sees_all || self.caller.may(Can::Inspect, name)
    }

    pub(super) fn sees_keyspace(&self, name: &[u8]) -> bool {
        self.sees_all
            || self.is_own(name)
            || self.caller.all_keyspaces().is_some_and(|it| it.allows_any(Can::Read))
            || str::from_utf8(name).is_ok_and(|name| self.may_request(name))
    }

    /// Whether the caller may read the whole keyspace in calls that name it.
    fn may_request(&self, keyspace: &str) -> bool {
        self.caller.subject().is_some_and(|subject| self.policy.rules.allows_on_request(subject, keyspace, Can::Read))
    }

    fn is_own(&self, keyspace: &[u8]) -> bool {
        self.own_keyspace.as_ref().is_some_and(|own| own.bytes() == keyspace)
    }

    /// Parses the name of a keyspace, and checks that the caller sees it. The result does not depend on its existence.
    pub(super) fn keyspace(&self, name: &str) -> Result<keyspace::Name, Problem> {
        let parsed = query::segment(name)?.parse();
        let name: keyspace::Name = parsed.map_err(|error| query::invalid("keyspace", format_args!("{error}")))?;
        if self.sees_keyspace(name.bytes()) {
            return Ok(name);
        }
        let detail = format!("the keyspace `{name}` is shown only with a right in it, or with the right `admin`");
        Err(Problem::new(Kind::Forbidden, detail))
    }

    pub(super) fn sees_subject(&self, name: &[u8]) -> bool {
        self.sees_all
            || self.caller.is_unrestricted()
            || self.caller.subject().is_some_and(|own| own.as_bytes() == name)
    }

    /// Returns the parts of a prefix that the caller sees in a keyspace, or the problem `forbidden` if there is none.
    pub(super) fn parts_in(&self, keyspace: &keyspace::Name, prefix: &Bytes) -> Result<Vec<Bytes>, Problem> {
        if self.sees_key(Some(keyspace.as_str()), prefix) {
            return Ok(vec![prefix.clone()]);
        }
        let own = self.prefixes.iter().filter(|_| self.is_own(keyspace.bytes()));
        let rights = own.chain(self.caller.all_keyspaces()).fold(Rights::default(), |all, rights| all.with(rights));
        let parts = Vec::from_iter(rights.within(Can::Read, prefix).into_iter().map(Bytes::copy_from_slice));
        let detail = || format!("the subject may read no key with this prefix in the keyspace `{keyspace}`");
        if parts.is_empty() { Err(Problem::new(Kind::Forbidden, detail())) } else { Ok(parts) }
    }

    /// Rejects a prefix of a list in which the caller sees nothing, because an empty list would read as "there is none".
    pub(super) fn check_prefix(&self, keyspace: &keyspace::Name, prefix: &Bytes) -> Result<(), Problem> {
        if prefix.is_empty() { Ok(()) } else { self.parts_in(keyspace, prefix).map(drop) }
    }

    /// Returns the parts of a prefix that the caller sees, or the problem `forbidden` if there is none.
    pub(super) fn parts_of(&self, prefix: &Bytes) -> Result<Vec<Bytes>, Problem> {
        if self.sees_all { Ok(vec![prefix.clone()]) } else { self.caller.visible(Can::Read, prefix) }
    }
}

#[cfg(test)]
mod tests {
    use annulus_access::{ALL_KEYSPACES, Grant, KeyspaceRule, PrefixRule, RuleIndex, Subject};

    use super::*;
    use crate::security::Security;

    #[test]
    fn a_subject_sees_the_keyspaces_that_it_may_read() {
        let mut shop = KeyspaceRule::new(Vec::new(), "shop", &[Can::Read]);
        shop.on_request.push(Subject::service_account("team", "app"));
        let on_all =
            |user, can| PrefixRule::new(vec![Subject::user(user)], ALL_KEYSPACES, vec![Grant::keys("", &[can])]);
        let policy = Security::default().in_effect();
        let mut policy = Arc::into_inner(policy).unwrap();
        policy.rules = RuleIndex::default()
            .with_keyspaces([&shop])
            .with_prefixes(&[on_all("reader", Can::Read), on_all("writer", Can::Write)]);
        let seen = |subject: &str| {
            let caller = &Caller::new(subject.to_owned(), policy.rules.rights_of(subject), false, true);
            let view = View { caller, policy: &policy, own_keyspace: None, prefixes: None, sees_all: false };
            ["shop", "bank"].map(|name| (view.sees_keyspace(name.as_bytes()), view.sees_key(Some(name), b"key")))
        };
        assert_eq!(seen("system:serviceaccount:team:app"), [(true, true), (false, false)]);
        assert_eq!(seen("reader"), [(true, true); 2]);
        assert_eq!(seen("writer"), [(false, false); 2]);
    }
}
