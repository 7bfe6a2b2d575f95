//! Decides which names a caller sees in the reports about a store.
//!
//! An administrator sees all names, because it can read every key through a backup. Other callers see the keys that they may read, the
//! locks that they may inspect, and their own keyspace, each with the client that uses it.

use std::sync::Arc;

use annulus_access::{Can, MemberTlsStep, Rights};
use annulus_http::Problem;
use annulus_types::keyspace;
use bytes::Bytes;

use crate::http::admission::caller::Caller;
use crate::http::admission::visit::Visit;
use crate::security::InEffect;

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
                self.sees_keyspace(name.as_bytes()) && self.prefixes.as_ref().is_none_or(|it| it.allows(Can::Read, key))
            },
        )
    }

    pub(super) fn sees_lock(&self, name: &[u8]) -> bool {
        self.sees_all || self.caller.may(Can::Inspect, name)
    }

    pub(super) fn sees_keyspace(&self, name: &[u8]) -> bool {
        self.sees_all || self.own_keyspace.as_ref().is_some_and(|own| own.bytes() == name)
    }

    pub(super) fn sees_subject(&self, name: &[u8]) -> bool {
        self.sees_all
            || self.caller.is_unrestricted()
            || self.caller.subject().is_some_and(|own| own.as_bytes() == name)
    }

    /// Returns the parts of a prefix that the caller sees, or the problem `forbidden` if there is none.
    pub(super) fn parts_of(&self, prefix: &Bytes) -> Result<Vec<Bytes>, Problem> {
        if self.sees_all { Ok(vec![prefix.clone()]) } else { self.caller.visible(Can::Read, prefix) }
    }
}
