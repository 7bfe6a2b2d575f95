//! The prefixes whose writes and deletes are in the audit log.

use std::collections::{BTreeMap, HashMap};

use annulus_types::keyspace::Name;
use serde::{Deserialize, Serialize};

use crate::policy::Invalid;
use crate::rule::check_prefix;

/// Largest number of audited prefixes, including those of keyspaces.
pub const MAX_AUDITED_PREFIXES: usize = 1024;

/// The audited prefixes. An empty prefix matches all keys.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
pub struct AuditRules {
    /// Prefixes of keys outside of keyspaces.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub keys: Vec<String>,
    /// Prefixes by the name of their keyspace, which need not exist yet.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub keyspaces: BTreeMap<String, Vec<String>>,
}

impl AuditRules {
    /// Creates the rules without checking them.
    pub fn new(keys: Vec<String>, keyspaces: BTreeMap<String, Vec<String>>) -> Self {
        Self { keys, keyspaces }
    }

    /// Whether there is no prefix and no keyspace.
    pub fn is_empty(&self) -> bool {
        self.keys.is_empty() && self.keyspaces.is_empty()
    }

    /// Returns the first validation error.
    pub fn validate(&self) -> Result<(), Invalid> {
        let invalid = |reason: String| Invalid(format!("audit: {reason}"));
        for (name, prefixes) in &self.keyspaces {
            name.parse::<Name>().map_err(|error| invalid(error.to_string()))?;
            if prefixes.is_empty() {
                return Err(invalid(format!("keyspace `{name}` needs a prefix; the empty prefix matches all keys")));
            }
        }
        let prefixes = || self.keys.iter().chain(self.keyspaces.values().flatten());
        let count = prefixes().count();
        if count > MAX_AUDITED_PREFIXES {
            return Err(invalid(format!(
                "there are {count} prefixes, and at most {MAX_AUDITED_PREFIXES} prefixes can be audited; use shorter ones"
            )));
        }
        prefixes().try_for_each(|prefix| check_prefix(prefix).map_err(invalid))
    }
}

/// The audited prefixes in effect.
#[derive(Debug, Clone, Default)]
pub struct AuditIndex {
    keys: Vec<String>,
    keyspaces: HashMap<String, Vec<String>>,
}

/// Sorts the prefixes, and removes those that start with another one. So only the last prefix up to a key can match it.
fn disjoint(prefixes: &[String]) -> Vec<String> {
    let mut prefixes = prefixes.to_vec();
    prefixes.sort_unstable();
    prefixes.dedup_by(|later, earlier| later.starts_with(&**earlier));
    prefixes
}

impl AuditIndex {
    /// Prepares the rules for binary search.
    pub fn new(rules: &AuditRules) -> Self {
        let keyspaces = rules.keyspaces.iter().filter(|(_, prefixes)| !prefixes.is_empty());
        Self {
            keys: disjoint(&rules.keys),
            keyspaces: keyspaces.map(|(name, prefixes)| (name.clone(), disjoint(prefixes))).collect(),
        }
    }

    /// Whether nothing is audited.
    pub fn is_empty(&self) -> bool {
        self.keys.is_empty() && self.keyspaces.is_empty()
    }

    /// Whether a key is audited.
    pub fn covers(&self, keyspace: Option<&str>, key: &[u8]) -> bool {
        self.search(keyspace, key).0
    }

    /// Whether a key from `from` up to but not including `to` is audited. Without `to`, the range has no end.
    pub fn overlaps(&self, keyspace: Option<&str>, from: &[u8], to: Option<&[u8]>) -> bool {
        let is_before_end = |key: &[u8]| to.is_none_or(|to| key < to);
        let (is_covered, next) = self.search(keyspace, from);
        is_before_end(from) && (is_covered || next.is_some_and(is_before_end))
    }

    /// Whether a prefix matches the key, and the first prefix after the key.
    fn search(&self, keyspace: Option<&str>, key: &[u8]) -> (bool, Option<&[u8]>) {
        let prefixes = match keyspace {
            Some(name) => self.keyspaces.get(name).map_or(&[][..], Vec::as_slice),
            None => &self.keys,
        };
        let (up_to, after) = prefixes.split_at(prefixes.partition_point(|prefix| prefix.as_bytes() <= key));
        (up_to.last().is_some_and(|prefix| key.starts_with(prefix.as_bytes())), after.first().map(String::as_bytes))
    }
}
