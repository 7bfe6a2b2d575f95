//! An index of the rules. Checking a request takes one binary search, regardless of the number of rules.

use std::collections::HashMap;
use std::sync::{Arc, OnceLock};

use crate::keyspace::KeyspaceRule;
use crate::rule::{Can, Grant, Rule, SERVICE_ACCOUNT_PREFIX};

/// Everything that one subject may do.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Rights {
    /// Sorted prefixes of each right. None starts with another one, so only the last prefix before a name can match it.
    prefixes: [Vec<Box<[u8]>>; Can::ALL.len()],
    keyspace: Option<Keyspace>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct Keyspace {
    name: String,
    may_write: bool,
}

impl Rights {
    /// Returns the union of `grants`.
    pub fn of<'a>(grants: impl IntoIterator<Item = &'a Grant>) -> Self {
        let mut rights = Self::default();
        for grant in grants {
            for can in Can::ALL {
                rights.prefixes[can as usize].extend(grant.prefix_for(can).map(|prefix| prefix.as_bytes().into()));
            }
        }
        for prefixes in &mut rights.prefixes {
            prefixes.sort_unstable();
            prefixes.dedup_by(|later, kept| later.starts_with(kept));
        }
        rights
    }

    /// Whether the right applies to this name, and so to all names that start with it. Rights on the store ignore the name.
    pub fn allows(&self, can: Can, name: &[u8]) -> bool {
        let prefixes = &self.prefixes[can as usize];
        let before = &prefixes[..prefixes.partition_point(|prefix| **prefix <= *name)];
        before.last().is_some_and(|prefix| name.starts_with(prefix))
    }

    /// Whether the right applies to at least one name.
    pub fn allows_any(&self, can: Can) -> bool {
        !self.prefixes[can as usize].is_empty()
    }

    /// Returns the name of the keyspace to which the right applies. No right on keys, and not even `Admin`, includes a keyspace.
    pub fn keyspace(&self, can: Can) -> Option<&str> {
        let Keyspace { name, may_write } = self.keyspace.as_ref()?;
        (can == Can::Read || (can == Can::Write && *may_write)).then_some(name)
    }

    /// Whether there is no right at all.
    pub fn is_empty(&self) -> bool {
        self.prefixes.iter().all(Vec::is_empty) && self.keyspace.is_none()
    }

    /// Whether the grant gives nothing beyond these rights.
    pub fn covers(&self, grant: &Grant) -> bool {
        Can::ALL.into_iter().all(|can| grant.prefix_for(can).is_none_or(|prefix| self.allows(can, prefix.as_bytes())))
    }

    /// The parts of `prefix` to which the right applies: sorted prefixes that do not overlap.
    pub fn within<'a>(&'a self, can: Can, prefix: &'a [u8]) -> Vec<&'a [u8]> {
        if self.allows(can, prefix) {
            return vec![prefix];
        }
        let prefixes = &self.prefixes[can as usize];
        let after = &prefixes[prefixes.partition_point(|own| **own < *prefix)..];
        after.iter().map(|own| &**own).take_while(|own| own.starts_with(prefix)).collect()
    }
}

/// The rights of all subjects. A subject's rights are computed at its first request, because the product of subjects
/// and grants can be large.
#[derive(Debug, Default)]
pub struct RuleIndex {
    subjects: HashMap<String, SubjectRules>,
    /// For each keyspace, the subjects that may name it, and whether they may write. A name that ends after its namespace
    /// matches all ServiceAccounts there.
    on_request: HashMap<String, HashMap<String, bool>>,
}

#[derive(Debug, Default)]
struct SubjectRules {
    grants: Vec<Arc<[Grant]>>,
    keyspace: Option<Keyspace>,
    rights: OnceLock<Arc<Rights>>,
}

impl RuleIndex {
    /// Indexes these rules.
    pub fn new<'a>(rules: impl IntoIterator<Item = &'a Rule>) -> Self {
        let mut subjects = HashMap::<_, SubjectRules>::new();
        for rule in rules {
            let grants: Arc<[Grant]> = rule.allow.as_slice().into();
            for subject in &rule.subjects {
                let own = &mut subjects.entry(subject.to_string()).or_default().grants;
                if own.last().is_none_or(|last| !Arc::ptr_eq(last, &grants)) {
                    own.push(Arc::clone(&grants));
                }
            }
        }
        Self { subjects, on_request: HashMap::new() }
    }

    /// Adds valid rules for keyspaces.
    pub fn with_keyspaces<'a>(mut self, rules: impl IntoIterator<Item = &'a KeyspaceRule>) -> Self {
        for rule in rules {
            for subject in &rule.on_request {
                let subjects = self.on_request.entry(rule.keyspace.clone()).or_default();
                *subjects.entry(subject.to_string()).or_default() |= rule.can.contains(&Can::Write);
            }
            for subject in &rule.subjects {
                let own = self.subjects.entry(subject.to_string()).or_default();
                own.rights.take();
                let keyspace =
                    own.keyspace.get_or_insert_with(|| Keyspace { name: rule.keyspace.clone(), may_write: false });
                keyspace.may_write |= keyspace.name == rule.keyspace && rule.can.contains(&Can::Write);
            }
        }
        self
    }

    /// Whether [`KeyspaceRule::on_request`] gives a subject this right on a keyspace.
    pub fn allows_on_request(&self, subject: &str, keyspace: &str, can: Can) -> bool {
        let Some((subjects, account)) = self.on_request.get(keyspace).zip(subject.strip_prefix(SERVICE_ACCOUNT_PREFIX))
        else {
            return false;
        };
        let namespace = account.find(':').map(|end| &subject[..=SERVICE_ACCOUNT_PREFIX.len() + end]);
        let mut found = [Some(subject), namespace].into_iter().filter_map(|name| subjects.get(name?));
        found.any(|may_write| can == Can::Read || (can == Can::Write && *may_write))
    }

    /// The rights of the subject with this name.
    pub fn rights_of(&self, subject: &str) -> Arc<Rights> {
        let Some(SubjectRules { grants, keyspace, rights }) = self.subjects.get(subject) else { return Arc::default() };
        let grants = grants.iter().flat_map(|grants| grants.iter());
        Arc::clone(rights.get_or_init(|| Arc::new(Rights { keyspace: keyspace.clone(), ..Rights::of(grants) })))
    }
}
