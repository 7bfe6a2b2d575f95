//! Access rules for keyspaces. The etcd protocol has no field for a keyspace, so the subject selects it.
//!
//! # Why these rules are not in [`Policy`]
//!
//! Older clients and operators read the policy, change it and write it back, and they reject unknown fields. So members return
//! the rules for keyspaces only on request, and keep them when a client writes a policy without them. With a reserved key prefix
//! instead, every namespace that may grant all keys could also grant all keyspaces.

use std::collections::{BTreeMap, HashMap, HashSet};

use annulus_types::keyspace::Name;
use serde::{Deserialize, Serialize};

use crate::policy::{Invalid, Policy, check_rule_name};
use crate::rule::{Can, Subject, validate_subjects};

/// Rules by their names. A rule in [`Policy::rules`] with the same name is another part of the same rule.
pub type KeyspaceRules = BTreeMap<String, KeyspaceRule>;

/// Gives one keyspace to all subjects.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct KeyspaceRule {
    /// At least one.
    pub subjects: Vec<Subject>,
    /// The exact name. The keyspace need not exist yet.
    pub keyspace: String,
    /// `Read`, or `Read` and `Write`.
    pub can: Vec<Can>,
}

/// A [`VersionedPolicy`](crate::VersionedPolicy) with the rules for keyspaces.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct FullPolicy {
    pub version: u64,
    pub policy: Policy,
    /// In a response, `None` means that not all members support keyspaces. In a request, it keeps the current rules.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub keyspace_rules: Option<KeyspaceRules>,
}

impl KeyspaceRule {
    /// Creates a rule without checking it.
    pub fn new(subjects: Vec<Subject>, keyspace: impl Into<String>, can: &[Can]) -> Self {
        Self { subjects, keyspace: keyspace.into(), can: can.to_vec() }
    }

    /// Returns the first validation error.
    pub fn validate(&self) -> Result<(), String> {
        if self.subjects.is_empty() {
            return Err("`subjects` must have at least one item".to_owned());
        }
        validate_subjects(&self.subjects)?;
        self.keyspace.parse::<Name>().map_err(|error| error.to_string())?;
        match self.can[..] {
            [Can::Read] | [Can::Read, Can::Write] | [Can::Write, Can::Read] => Ok(()),
            _ => Err("the rights on a keyspace must be [read] or [read, write]".to_owned()),
        }
    }
}

impl FullPolicy {
    /// Returns the first validation error of the rules for keyspaces. [`Policy::validate`] checks the rest.
    pub fn validate_keyspace_rules(&self) -> Result<(), Invalid> {
        let mut given = HashMap::new();
        for (name, rule) in self.keyspace_rules.iter().flatten() {
            check_rule_name(name)?;
            rule.validate().map_err(|reason| Invalid(format!("rule `{name}`: {reason}")))?;
            for subject in &rule.subjects {
                let (first_rule, first) = *given.entry(subject.to_string()).or_insert((name, &rule.keyspace));
                if *first != rule.keyspace {
                    return Err(Invalid(format!(
                        "a subject can have only one keyspace, but `{subject}` gets `{first}` from rule `{first_rule}` and \
                         `{}` from rule `{name}`; use a separate subject for each keyspace",
                        rule.keyspace
                    )));
                }
            }
        }
        Ok(())
    }

    /// Takes the rules for keyspaces from the policy that this one replaces. If a subject was removed from the other part of a
    /// rule, or that part was deleted, the subject also loses the keyspace. No subject gains one.
    pub fn inherit_keyspace_rules(&mut self, replaced: &Policy, mut rules: KeyspaceRules) {
        let subjects = |policy: &Policy, name: &str| -> HashSet<String> {
            policy.rules.get(name).into_iter().flat_map(|rule| &rule.subjects).map(Subject::to_string).collect()
        };
        rules.retain(|name, rule| {
            let removed = &subjects(replaced, name) - &subjects(&self.policy, name);
            rule.subjects.retain(|subject| !removed.contains(&subject.to_string()));
            !rule.subjects.is_empty()
        });
        self.keyspace_rules = Some(rules);
    }
}
