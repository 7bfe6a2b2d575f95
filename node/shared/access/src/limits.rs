//! Limits on the requests of a subject, and on the keys under a prefix.
//!
//! Like the [rules for keyspaces](crate::KeyspaceRules), they are not in [`Policy`](crate::Policy), so that older programs can
//! still change the policy. Limits only restrict: if several rules limit one subject or prefix, the smallest limit applies.

use std::collections::{BTreeMap, HashMap, HashSet};

use annulus_types::not_null;
use serde::{Deserialize, Serialize};

use crate::policy::{Invalid, check_rule_name};
use crate::rule::{Subject, check_prefix, validate_subjects};

/// Largest number of different prefixes with a quota. Members count the keys under each of them.
pub const MAX_QUOTA_PREFIXES: usize = 1024;
/// Largest sum of the bytes of these prefixes. Each partition keeps them in memory.
pub const MAX_QUOTA_PREFIX_BYTES: usize = 32 * 1024;

/// Rules by their names. A rule in [`Policy::rules`](crate::Policy::rules) with the same name is another part of the same rule.
pub type LimitRules = BTreeMap<String, LimitRule>;

/// A request rate, quotas, or both.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct LimitRule {
    /// The subjects of `requests_per_second`. Quotas don't depend on them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub subjects: Vec<Subject>,
    /// Limit for each subject. At least 1.
    #[serde(default, deserialize_with = "not_null", skip_serializing_if = "Option::is_none")]
    pub requests_per_second: Option<u32>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub quotas: Vec<Quota>,
}

/// Limits all keys under a prefix, for every subject that writes them. It has at least one of the two limits.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct Quota {
    /// Prefix of keys. Empty: all keys.
    pub keys: String,
    /// Bytes of keys and values, without replication.
    #[serde(default, deserialize_with = "not_null", skip_serializing_if = "Option::is_none")]
    pub max_bytes: Option<u64>,
    #[serde(default, deserialize_with = "not_null", skip_serializing_if = "Option::is_none")]
    pub max_keys: Option<u64>,
}

impl Quota {
    /// Creates a quota without checking it.
    pub fn new(prefix: impl Into<String>, max_bytes: Option<u64>, max_keys: Option<u64>) -> Self {
        Self { keys: prefix.into(), max_bytes, max_keys }
    }
}

impl LimitRule {
    /// Creates a rule without checking it.
    pub fn new(subjects: Vec<Subject>, requests_per_second: Option<u32>, quotas: Vec<Quota>) -> Self {
        Self { subjects, requests_per_second, quotas }
    }

    /// Whether the rule limits nothing.
    pub fn is_empty(&self) -> bool {
        self.requests_per_second.is_none() && self.quotas.is_empty()
    }

    /// Returns the first validation error, with the path of the field.
    pub fn validate(&self) -> Result<(), String> {
        match self.requests_per_second {
            Some(0) => return Err("the requests per second must be at least 1".to_owned()),
            Some(_) if self.subjects.is_empty() => return Err("a limit on requests needs a subject".to_owned()),
            None if self.quotas.is_empty() => return Err("it must limit requests, or have a quota".to_owned()),
            _ => validate_subjects(&self.subjects)?,
        }
        for (index, quota) in self.quotas.iter().enumerate() {
            check_prefix(&quota.keys).map_err(|reason| format!("quotas[{index}]: {reason}"))?;
            if quota.max_bytes.is_none() && quota.max_keys.is_none() {
                return Err(format!("quotas[{index}]: it must limit the bytes, the keys or both"));
            }
        }
        Ok(())
    }
}

pub(crate) fn validate(rules: &LimitRules) -> Result<(), Invalid> {
    for (name, rule) in rules {
        check_rule_name(name)?;
        rule.validate().map_err(|reason| Invalid(format!("limits of rule `{name}`: {reason}")))?;
    }
    let prefixes: HashSet<&str> = rules.values().flat_map(|rule| &rule.quotas).map(|quota| &*quota.keys).collect();
    if prefixes.len() > MAX_QUOTA_PREFIXES {
        let count = prefixes.len();
        return Err(Invalid(format!(
            "{count} prefixes have a quota, and the limit is {MAX_QUOTA_PREFIXES}; use fewer and shorter prefixes"
        )));
    }
    let bytes: usize = prefixes.iter().map(|prefix| prefix.len()).sum();
    if bytes > MAX_QUOTA_PREFIX_BYTES {
        return Err(Invalid(format!(
            "the prefixes with a quota have {bytes} bytes together, and the limit is {MAX_QUOTA_PREFIX_BYTES}; use shorter ones"
        )));
    }
    Ok(())
}

/// The limits in effect.
#[derive(Debug, Clone, Default)]
pub struct LimitIndex {
    rates: HashMap<String, u32>,
    quotas: Vec<Quota>,
}

impl LimitIndex {
    /// Merges the rules.
    pub fn new(rules: &LimitRules) -> Self {
        let (mut rates, mut quotas) = (HashMap::new(), BTreeMap::new());
        let smaller = |first: Option<u64>, second: Option<u64>| first.into_iter().chain(second).min();
        for rule in rules.values() {
            if let Some(rate) = rule.requests_per_second {
                for subject in &rule.subjects {
                    let known = rates.entry(subject.to_string()).or_insert(rate);
                    *known = rate.min(*known);
                }
            }
            for quota in &rule.quotas {
                let known = quotas.entry(&quota.keys).or_insert_with(|| quota.clone());
                known.max_bytes = smaller(known.max_bytes, quota.max_bytes);
                known.max_keys = smaller(known.max_keys, quota.max_keys);
            }
        }
        Self { rates, quotas: quotas.into_values().collect() }
    }

    /// The limit of a subject, by the name that its credentials have.
    pub fn requests_per_second(&self, subject: &str) -> Option<u32> {
        self.rates.get(subject).copied()
    }

    /// One quota for each prefix, sorted by prefix. A key counts for every quota whose prefix it has.
    pub fn quotas(&self) -> &[Quota] {
        &self.quotas
    }
}
