//! An index of the rules. Checking a request takes one binary search, regardless of the number of rules.

use std::collections::HashMap;
use std::sync::{Arc, OnceLock};

use annulus_types::key::after_prefix;

use crate::keyspace::KeyspaceRule;
use crate::prefix_rule::{ALL_CERTIFICATES, ALL_KEYSPACES, PrefixRule};
use crate::rule::{Can, Grant, Rule, SERVICE_ACCOUNT_PREFIX, Subject};

/// Everything that one subject may do.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Rights {
    /// Sorted prefixes of each right. None starts with another one, so only the last prefix before a name can match it.
    prefixes: [Vec<Box<[u8]>>; Can::ALL.len()],
    keyspace: Option<Keyspace>,
    /// The rights on the keys of every keyspace that a call names.
    all_keyspaces: Option<Arc<Rights>>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct Keyspace {
    name: String,
    /// The rights on its keys.
    keys: Arc<Rights>,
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
        rights.sorted()
    }

    /// Returns these rights together with the prefixes of `other`.
    pub fn with(&self, other: &Self) -> Self {
        let mut rights = self.clone();
        rights.prefixes.iter_mut().zip(&other.prefixes).for_each(|(own, others)| own.extend_from_slice(others));
        rights.sorted()
    }

    fn sorted(mut self) -> Self {
        for prefixes in &mut self.prefixes {
            prefixes.sort_unstable();
            prefixes.dedup_by(|later, kept| later.starts_with(kept));
        }
        self
    }

    /// Whether the right applies to this name, and so to all names that start with it. Rights on the store ignore the name.
    pub fn allows(&self, can: Can, name: &[u8]) -> bool {
        self.prefix_of(can, name).is_some()
    }

    /// Whether the right applies to `start`, and to all later names before `end`.
    pub fn allows_range(&self, can: Can, start: &[u8], end: Option<&[u8]>) -> bool {
        let mut found = self.prefix_of(can, start);
        while let Some(prefix) = found {
            let Some(after) = after_prefix(prefix) else { return true };
            if end.is_some_and(|end| *end <= *after) {
                return true;
            }
            found = self.prefix_of(can, &after);
        }
        false
    }

    fn prefix_of(&self, can: Can, name: &[u8]) -> Option<&[u8]> {
        let prefixes = &self.prefixes[can as usize];
        let before = &prefixes[..prefixes.partition_point(|prefix| **prefix <= *name)];
        before.last().map(|prefix| &**prefix).filter(|prefix| name.starts_with(prefix))
    }

    /// Whether the right applies to at least one name.
    pub fn allows_any(&self, can: Can) -> bool {
        !self.prefixes[can as usize].is_empty()
    }

    /// Returns the name of the keyspace if the right applies to all of it. No right on keys, and not even `Admin`, includes a keyspace.
    pub fn keyspace(&self, can: Can) -> Option<&str> {
        self.in_keyspace().filter(|(_, keys)| keys.allows(can, b"")).map(|(name, _)| name)
    }

    /// Returns the name of the subject's keyspace, and the rights on its keys.
    pub fn in_keyspace(&self) -> Option<(&str, &Arc<Rights>)> {
        self.keyspace.as_ref().map(|keyspace| (keyspace.name.as_str(), &keyspace.keys))
    }

    /// Returns the rights on the keys of every keyspace. They apply only to calls that name their keyspace.
    pub fn in_all_keyspaces(&self) -> Option<&Arc<Rights>> {
        self.all_keyspaces.as_ref()
    }

    /// Whether there is no right at all.
    pub fn is_empty(&self) -> bool {
        self.prefixes.iter().all(Vec::is_empty) && self.keyspace.is_none() && self.all_keyspaces.is_none()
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
    /// Its name, and the grants in it.
    keyspace: Option<(String, Vec<Arc<[Grant]>>)>,
    all_keyspaces: Vec<Arc<[Grant]>>,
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
            let grants = [Grant::keys("", &[Can::Read]), Grant::keys("", &rule.can)];
            self.add_keyspace(&rule.subjects, &rule.keyspace, &grants.into());
        }
        self
    }

    /// Adds valid rules for prefixes of keyspaces.
    pub fn with_prefixes<'a>(mut self, rules: impl IntoIterator<Item = &'a PrefixRule>) -> Self {
        for rule in rules {
            self.add_keyspace(&rule.subjects, &rule.keyspace, &rule.allow.as_slice().into());
        }
        self
    }

    fn add_keyspace(&mut self, subjects: &[Subject], keyspace: &str, grants: &Arc<[Grant]>) {
        for subject in subjects {
            let own = self.subjects.entry(subject.to_string()).or_default();
            own.rights.take();
            if keyspace == ALL_KEYSPACES {
                own.all_keyspaces.push(Arc::clone(grants));
                continue;
            }
            let (name, all) = own.keyspace.get_or_insert_with(|| (keyspace.to_owned(), Vec::new()));
            if name == keyspace && all.last().is_none_or(|last| !Arc::ptr_eq(last, grants)) {
                all.push(Arc::clone(grants));
            }
        }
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
        let own = self.named_rights(subject);
        let namespace = subject.strip_prefix(SERVICE_ACCOUNT_PREFIX).and_then(|account| account.split_once(':'));
        let shared = namespace.map(|(namespace, _)| self.named_rights(&Subject::all_accounts(namespace).to_string()));
        shared.filter(|shared| !shared.is_empty()).map_or_else(|| Arc::clone(&own), |shared| own.with(&shared).into())
    }

    fn named_rights(&self, subject: &str) -> Arc<Rights> {
        let Some(SubjectRules { grants, keyspace, all_keyspaces, rights }) = self.subjects.get(subject) else {
            return Arc::default();
        };
        let union = |grants: &[Arc<[Grant]>]| Rights::of(grants.iter().flat_map(|grants| grants.iter()));
        Arc::clone(rights.get_or_init(|| {
            let keyspace =
                keyspace.as_ref().map(|(name, keys)| Keyspace { name: name.clone(), keys: union(keys).into() });
            let all_keyspaces = (!all_keyspaces.is_empty()).then(|| union(all_keyspaces).into());
            Arc::new(Rights { keyspace, all_keyspaces, ..union(grants) })
        }))
    }

    /// The rights of a user with a certificate. They include those of [`ALL_CERTIFICATES`], unless the user has another keyspace.
    pub fn rights_of_certificate(&self, user: &str) -> Arc<Rights> {
        let own = self.rights_of(user);
        let keyspace = match (&own.keyspace, &self.rights_of(ALL_CERTIFICATES).keyspace) {
            (None, Some(shared)) => shared.clone(),
            (Some(Keyspace { name, keys }), Some(shared)) if *name == shared.name => {
                Keyspace { name: name.clone(), keys: keys.with(&shared.keys).into() }
            }
            _ => return own,
        };
        Arc::new(Rights { keyspace: Some(keyspace), ..Rights::clone(&own) })
    }
}
