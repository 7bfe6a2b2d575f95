//! The sender of a request, and its rights.
//!
//! # Invariants
//!
//! No key or lock reaches a partition before the caller's right to it was checked here. So a 403 never depends on the
//! stored data.
//!
//! # Why the receiving member checks the rules
//!
//! Partitions know nothing about subjects. The member that receives a request checks it before forwarding, and members
//! trust each other through mutual TLS. That is why `Authenticated` requires TLS on the peer port.
//!
//! - Results of earlier requests are private because their stored names contain a hash of the subject. With an owner in
//!   each record, a conflict would reveal which ids other subjects use.
//! - A listing reads only the allowed prefixes. Filtering afterwards would make its duration and its cursor depend on
//!   the keys of other subjects.
//!
//! This has costs. A compromised member has access to all data. A member without a majority applies old rules to stale
//! reads, and to the partitions that it still reaches. A request that was accepted before a revocation completes.

use std::sync::Arc;

use annulus_access::{Can, Grant, Rights, RuleIndex};
use annulus_api::route::Right;
use annulus_core::partition::txn::{Action, Name};
use annulus_core::txn::Transaction;
use annulus_http::{Kind, Problem};
use annulus_types::keyspace;
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use bytes::Bytes;
use sha2::{Digest, Sha256};

/// First byte of an idempotency key with a scope. No header has it, and names that members generate start with 0.
const SCOPED: u8 = 1;
/// Bytes of SHA-256 that are kept for a scope.
const HASH_BYTES: usize = 16;

#[derive(Debug)]
pub(crate) struct Caller {
    /// `None`: it has no valid credentials.
    subject: Option<String>,
    /// Separates its idempotency keys and transactions from those of other subjects.
    scope: Option<String>,
    rights: Arc<Rights>,
    /// The keyspace that the rules give to the subject.
    keyspace: Option<keyspace::Name>,
    /// Whether the port is open, so that rights do not matter.
    is_unrestricted: bool,
}

/// The keyspace that serves the etcd requests of a caller.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct KeyspaceAccess {
    pub(crate) name: keyspace::Name,
    /// Whether the caller may write at least one key.
    pub(crate) may_write: bool,
    /// The rights on its keys, unless they are the same for all keys, and include `read`.
    pub(crate) prefixes: Option<Arc<Rights>>,
    /// Whether it is created at its first use, as `default` of an open store is.
    pub(crate) creates: bool,
}

impl KeyspaceAccess {
    const OPEN_DEFAULT: Self = Self { name: keyspace::Name::DEFAULT, may_write: true, prefixes: None, creates: true };

    fn new(name: keyspace::Name, keys: &Arc<Rights>) -> Self {
        let may_write = keys.allows_any(Can::Write);
        let is_whole = keys.allows(Can::Read, b"") && may_write == keys.allows(Can::Write, b"");
        Self { name, may_write, prefixes: (!is_whole).then(|| Arc::clone(keys)), creates: false }
    }

    /// Returns the rights on its keys.
    pub(crate) fn keys(&self) -> Arc<Rights> {
        let can: &[Can] = if self.may_write { &[Can::Read, Can::Write] } else { &[Can::Read] };
        self.prefixes.clone().unwrap_or_else(|| Rights::of([&Grant::keys("", can)]).into())
    }
}

impl Caller {
    pub(crate) fn anonymous(is_unrestricted: bool) -> Self {
        Self { subject: None, scope: None, rights: Arc::default(), keyspace: None, is_unrestricted }
    }

    /// `has_policy`: the store has the format level for scopes. They also apply in an open store, so that a repeated request is
    /// recognised after the change to `Authenticated`.
    pub(crate) fn new(subject: String, rights: Arc<Rights>, is_unrestricted: bool, has_policy: bool) -> Self {
        let scope = has_policy.then(|| URL_SAFE_NO_PAD.encode(&Sha256::digest(&subject)[..HASH_BYTES]));
        let keyspace = rights.in_keyspace().and_then(|(name, _)| name.parse().ok());
        Self { subject: Some(subject), scope, rights, keyspace, is_unrestricted }
    }

    pub(crate) fn subject(&self) -> Option<&str> {
        self.subject.as_deref()
    }

    /// Whether its credentials have the right `admin`, also where the port does not require it.
    pub(crate) fn is_admin(&self) -> bool {
        self.rights.allows_any(Can::Admin)
    }

    /// Whether its port requires no rights.
    pub(crate) fn is_unrestricted(&self) -> bool {
        self.is_unrestricted
    }

    pub(crate) fn may(&self, can: Can, name: &[u8]) -> bool {
        self.is_unrestricted || self.rights.allows(can, name)
    }

    pub(crate) fn check(&self, can: Can, name: &[u8]) -> Result<(), Problem> {
        if self.may(can, name) { Ok(()) } else { Err(self.forbidden(can)) }
    }

    /// Returns the keyspace of the caller's rule. In an open store, callers without credentials share `default`. A subject gets it only on
    /// request, because one that has lost its rule would otherwise continue where every client reads.
    pub(crate) fn keyspace(&self) -> Result<KeyspaceAccess, Problem> {
        let is_shared = self.subject.is_none() || self.keyspace == Some(keyspace::Name::DEFAULT);
        match self.keyspace.clone().zip(self.rights.in_keyspace()) {
            _ if self.is_unrestricted && is_shared => Ok(KeyspaceAccess::OPEN_DEFAULT),
            Some((name, (_, keys))) => Ok(KeyspaceAccess::new(name, keys)),
            None => {
                let subject = self.subject().unwrap_or_default();
                let shared = if self.is_unrestricted {
                    ", or send no credentials to use the public keyspace `default`"
                } else {
                    ""
                };
                let detail = format!(
                    "no access rule gives `{subject}` a keyspace; add one with `annulus access apply`{shared}; nothing was changed"
                );
                Err(Problem::new(Kind::Forbidden, detail).with("subject", subject))
            }
        }
    }

    /// Returns its rights on the keys of every keyspace that a call names.
    pub(crate) fn all_keyspaces(&self) -> Option<&Arc<Rights>> {
        self.rights.in_all_keyspaces()
    }

    /// Returns the keyspace that a call has named. It never returns another one.
    pub(crate) fn named_keyspace(&self, rules: &RuleIndex, name: &keyspace::Name) -> Result<KeyspaceAccess, Problem> {
        let Some(all) = self.all_keyspaces() else { return self.granted_by_name(rules, name) };
        Ok(match self.granted_by_name(rules, name) {
            Ok(own) => KeyspaceAccess {
                creates: own.creates,
                ..KeyspaceAccess::new(name.clone(), &own.keys().with(all).into())
            },
            Err(_) => KeyspaceAccess::new(name.clone(), all),
        })
    }

    /// Like [`Self::named_keyspace`], without the rules for all keyspaces.
    fn granted_by_name(&self, rules: &RuleIndex, name: &keyspace::Name) -> Result<KeyspaceAccess, Problem> {
        let subject = self.subject().unwrap_or_default();
        let is_without_rule = self.is_unrestricted && self.keyspace.is_none();
        let own = self.keyspace().ok().or(is_without_rule.then_some(KeyspaceAccess::OPEN_DEFAULT));
        let own = own.filter(|own| own.name == *name);
        let allows = |can| rules.allows_on_request(subject, name.as_str(), can);
        match own {
            Some(own) if allows(Can::Write) => Ok(KeyspaceAccess { may_write: true, prefixes: None, ..own }),
            Some(KeyspaceAccess { name, prefixes: Some(keys), .. }) if allows(Can::Read) => {
                Ok(KeyspaceAccess::new(name, &keys.with(&Rights::of([&Grant::keys("", &[Can::Read])])).into()))
            }
            Some(own) => Ok(own),
            None if allows(Can::Read) => {
                Ok(KeyspaceAccess { name: name.clone(), may_write: allows(Can::Write), prefixes: None, creates: false })
            }
            None => {
                let detail = match self.subject {
                    Some(_) => format!("no access rule gives `{subject}` the keyspace `{name}`; nothing was changed"),
                    None => format!(
                        "a client without credentials can use only the keyspace `default`, not `{name}`; nothing was changed"
                    ),
                };
                Err(Problem::new(Kind::Forbidden, detail).with("subject", subject))
            }
        }
    }

    /// Checks that the caller has the right of a route for at least one name.
    pub(crate) fn check_route(&self, right: Right) -> Result<(), Problem> {
        let can = match right {
            _ if self.is_unrestricted => return Ok(()),
            Right::None => return Ok(()),
            _ if self.rights.is_empty() => {
                let subject = self.subject().unwrap_or_default();
                let detail =
                    format!("no access rule names `{subject}`; add it to a StorageAccess; nothing was changed");
                return Err(Problem::new(Kind::Forbidden, detail).with("subject", subject));
            }
            Right::Connect | Right::EachOperation => return Ok(()),
            Right::ReadKeys => Can::Read,
            Right::WriteKeys => Can::Write,
            Right::HoldLocks => Can::Hold,
            Right::InspectLocks => Can::Inspect,
            Right::Metrics => Can::Metrics,
            Right::Admin => Can::Admin,
        };
        if self.rights.allows_any(can) { Ok(()) } else { Err(self.forbidden(can)) }
    }

    /// Checks all conditions and both branches.
    pub(crate) fn check_transaction(&self, transaction: &Transaction) -> Result<(), Problem> {
        let Transaction { conditions, locks, then, otherwise, name: _, fence: _ } = transaction;
        let keys = conditions.iter().map(|condition| (Can::Read, condition.key.bytes()));
        for (can, name) in keys.chain(locks.iter().map(|held| (Can::Hold, held.lock.bytes()))) {
            self.check(can, name).map_err(|problem| problem.with("place", "if"))?;
        }
        for (branch, actions) in [("then", then), ("else", otherwise)] {
            for (index, action) in actions.iter().enumerate() {
                let needed: &[Can] = match action {
                    Action::Get { .. } => &[Can::Read],
                    Action::Put { .. } | Action::Update { .. } | Action::Delete { .. } => &[Can::Write],
                    // Its result is the value.
                    Action::Increment { .. } => &[Can::Read, Can::Write],
                };
                let checked = needed.iter().try_for_each(|can| self.check(*can, action.key().bytes()));
                checked.map_err(|problem| problem.with("place", format!("{branch}[{index}]")))?;
            }
        }
        Ok(())
    }

    /// The parts of a prefix that the caller may list, in their order. There is at least one.
    pub(crate) fn visible(&self, can: Can, prefix: &Bytes) -> Result<Vec<Bytes>, Problem> {
        if self.is_unrestricted {
            return Ok(vec![prefix.clone()]);
        }
        let parts = self.rights.within(can, prefix);
        if parts.is_empty() {
            Err(self.forbidden(can))
        } else {
            Ok(parts.into_iter().map(Bytes::copy_from_slice).collect())
        }
    }

    /// Removes details about other clients of a lock from a problem, unless the caller may inspect the lock.
    pub(crate) fn hide_holders(&self, lock: &[u8], problem: Problem) -> Problem {
        if self.may(Can::Inspect, lock) {
            problem
        } else {
            problem.without(&["holder", "waiting", "holder_token", "newest_token"])
        }
    }

    /// An `Idempotency-Key` as partitions store it.
    pub(crate) fn idempotency_key(&self, key: &[u8]) -> Bytes {
        let Some(scope) = &self.scope else { return Bytes::copy_from_slice(key) };
        let hash = Sha256::new().chain_update(scope).chain_update(key).finalize();
        [&[SCOPED], &hash[..HASH_BYTES]].concat().into()
    }

    /// The id of a transaction as partitions store it.
    pub(crate) fn transaction_name(&self, name: Name) -> Name {
        let Some(scope) = &self.scope else { return name };
        name.in_scope(scope.as_bytes()).expect("base64url has only characters of names")
    }

    /// Whether the list of open transactions shows this one to the caller.
    pub(crate) fn sees_transaction(&self, name: &Name) -> bool {
        let is_own = || self.scope.as_ref().is_some_and(|scope| name.scope() == Some(scope.as_bytes()));
        self.is_unrestricted || self.is_admin() || is_own()
    }

    fn forbidden(&self, can: Can) -> Problem {
        let subject = self.subject().unwrap_or_default();
        let object = match can {
            Can::Read | Can::Write => " for a key or prefix of this request",
            Can::Hold | Can::Inspect => " for a lock or prefix of this request",
            Can::Admin | Can::Metrics => "",
        };
        let detail = format!("`{subject}` does not have the right `{can}`{object}; nothing was changed");
        Problem::new(Kind::Forbidden, detail).with("subject", subject).with("right", can.to_string())
    }
}

#[cfg(test)]
mod tests {
    use annulus_access::{ALL_KEYSPACES, PrefixRule, Subject};

    use super::*;

    #[test]
    fn the_right_on_all_keyspaces_adds_to_the_rights_in_the_own_one() {
        let rule = |keyspace, prefix, can| {
            PrefixRule::new(vec![Subject::user("a")], keyspace, vec![Grant::keys(prefix, &[can])])
        };
        let rules =
            RuleIndex::default().with_prefixes(&[rule(ALL_KEYSPACES, "", Can::Read), rule("shop", "own/", Can::Write)]);
        let caller = Caller::new("a".to_owned(), rules.rights_of("a"), true, true);
        let named = |name: &str| caller.named_keyspace(&rules, &name.parse().unwrap()).unwrap();
        let keys = named("shop").keys();
        assert!(keys.allows(Can::Read, b"") && keys.allows(Can::Write, b"own/") && !keys.allows(Can::Write, b"other"));
        assert!(!caller.keyspace().unwrap().keys().allows_any(Can::Read));
        for other in [named("bank"), named("default")] {
            assert_eq!((other.may_write, other.prefixes, other.creates), (false, None, false));
        }
    }

    #[test]
    fn a_rejected_keyspace_names_the_subject_or_the_missing_credentials() {
        let reject =
            |caller: Caller| caller.named_keyspace(&RuleIndex::default(), &"shop".parse().unwrap()).unwrap_err();
        let known = reject(Caller::new("billing".to_owned(), Arc::default(), true, true));
        assert!(known.detail().starts_with("no access rule gives `billing` the keyspace `shop`"));
        assert!(reject(Caller::anonymous(true)).detail().starts_with("a client without credentials"));
    }
}
