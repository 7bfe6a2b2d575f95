//! Access rules for keyspaces. The etcd protocol has no field for a keyspace, so the subject selects it, or a
//! header that the sidecar adds.
//!
//! # Why these rules are not in [`Policy`]
//!
//! Older clients and operators read the policy, change it and write it back, and they reject unknown fields. So members return
//! the rules for keyspaces only on request, and keep them when a client writes a policy without them. With a reserved key prefix
//! instead, every namespace that may grant all keys could also grant all keyspaces.

use std::collections::{BTreeMap, HashMap, HashSet};

use annulus_types::keyspace::Name;
use serde::{Deserialize, Serialize};

use crate::audit::AuditRules;
use crate::limits::{self, LimitRules};
use crate::password::{self, Passwords};
use crate::policy::{Invalid, Policy, check_rule_name};
use crate::prefix_rule::{ALL_KEYSPACES, PrefixRules};
use crate::rule::{Can, Subject, validate_subjects};

/// Start of the name of a user that can have a keyspace, and no other right. No token can have such a name, and an open store
/// does not give it the keyspace `default`. So its certificate stops working with its rule.
pub const KEYSPACE_USER_PREFIX: &str = "system:keyspace:";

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
    /// ServiceAccounts that get the keyspace only if a request names it. They can have several such keyspaces. An item with
    /// only a namespace matches all its ServiceAccounts.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub on_request: Vec<Subject>,
}

/// A [`VersionedPolicy`](crate::VersionedPolicy) with the parts that members return only on request.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct FullPolicy {
    pub version: u64,
    pub policy: Policy,
    /// In a response, `None` means that not all members support keyspaces. In a request, it keeps the current rules.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub keyspace_rules: Option<KeyspaceRules>,
    /// In a response, `None` means that not all members support limits. In a request, it keeps the current limits.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub limits: Option<LimitRules>,
    /// `None` has the same meaning as for `limits`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub audit: Option<AuditRules>,
    /// In a response, `None` means that not all members support these rules. In a request, it keeps the current ones.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub prefix_rules: Option<PrefixRules>,
    /// `None` has the same meaning as for `prefix_rules`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub passwords: Option<Passwords>,
}

impl KeyspaceRule {
    /// Creates a rule without checking it.
    pub fn new(subjects: Vec<Subject>, keyspace: impl Into<String>, can: &[Can]) -> Self {
        Self { subjects, keyspace: keyspace.into(), can: can.to_vec(), on_request: Vec::new() }
    }

    /// Whether members need format level 14 for this rule.
    pub fn needs_named_keyspaces(&self) -> bool {
        !self.on_request.is_empty() || self.subjects.iter().any(is_keyspace_user)
    }

    /// Returns the first validation error.
    pub fn validate(&self) -> Result<(), String> {
        if self.subjects.is_empty() {
            return Err("`subjects` must have at least one item".to_owned());
        }
        let ordinary = |subject: &Subject| match subject.user.as_deref().filter(|_| is_keyspace_user(subject)) {
            Some(user) => Subject { user: Some(user[KEYSPACE_USER_PREFIX.len()..].to_owned()), ..subject.clone() },
            None => subject.clone(),
        };
        validate_subjects(&Vec::from_iter(self.subjects.iter().map(ordinary)))?;
        for (index, subject) in self.on_request.iter().enumerate() {
            let service_account = subject.service_account.clone().or_else(|| Some("any".to_owned()));
            validate_subjects(&[Subject { service_account, ..subject.clone() }]).map_err(|_| {
                format!("on_request[{index}]: it must have a valid `namespace`, and can have a `serviceAccount`")
            })?;
        }
        self.keyspace.parse::<Name>().map_err(|error| error.to_string())?;
        match self.can[..] {
            [Can::Read] | [Can::Read, Can::Write] | [Can::Write, Can::Read] => Ok(()),
            _ => Err("the rights on a keyspace must be [read] or [read, write]".to_owned()),
        }
    }
}

fn is_keyspace_user(subject: &Subject) -> bool {
    subject.user.as_ref().is_some_and(|user| user.starts_with(KEYSPACE_USER_PREFIX))
}

impl FullPolicy {
    /// Returns the first validation error of the rules and passwords for keyspaces. [`Policy::validate`] checks the rest.
    pub fn validate_keyspace_rules(&self) -> Result<(), Invalid> {
        self.passwords.iter().try_for_each(password::validate)?;
        let whole =
            self.keyspace_rules.iter().flatten().map(|(name, it)| (name, it.validate(), &it.subjects, &it.keyspace));
        let parts =
            self.prefix_rules.iter().flatten().map(|(name, it)| (name, it.validate(), &it.subjects, &it.keyspace));
        let mut given = HashMap::new();
        for (name, validated, subjects, keyspace) in whole.chain(parts) {
            check_rule_name(name)?;
            validated.map_err(|reason| Invalid(format!("rule `{name}`: {reason}")))?;
            for subject in subjects.iter().filter(|_| keyspace != ALL_KEYSPACES) {
                let (first_rule, first) = *given.entry(subject.to_string()).or_insert((name, keyspace));
                if first != keyspace {
                    return Err(Invalid(format!(
                        "a subject can have only one keyspace, but `{subject}` gets `{first}` from rule `{first_rule}` and \
                         `{keyspace}` from rule `{name}`; use a separate subject for each keyspace, or the keyspace \"*\""
                    )));
                }
            }
        }
        Ok(())
    }

    /// Returns the first validation error of the limits and the audited prefixes.
    pub fn validate_limits_and_audit(&self) -> Result<(), Invalid> {
        self.limits.iter().try_for_each(limits::validate)?;
        self.audit.iter().try_for_each(AuditRules::validate)
    }

    /// Takes the rules for keyspaces from the policy that this one replaces. If a subject was removed from the other part of a
    /// rule, or that part was deleted, the subject also loses the keyspace. No subject gains one.
    pub fn inherit_keyspace_rules(&mut self, replaced: &Policy, mut rules: KeyspaceRules) {
        rules.retain(|name, rule| self.keep_subjects(replaced, name, &mut rule.subjects));
        self.keyspace_rules = Some(rules);
    }

    /// Like [`FullPolicy::inherit_keyspace_rules`], for the rules with prefixes. A subject that was removed from either
    /// of the other parts also loses its prefixes.
    pub fn inherit_prefix_rules(&mut self, replaced: &Policy, keyspaces: &KeyspaceRules, mut rules: PrefixRules) {
        let named = |rules: &KeyspaceRules, name: &str| -> HashSet<String> {
            rules.get(name).into_iter().flat_map(|rule| &rule.subjects).map(Subject::to_string).collect()
        };
        rules.retain(|name, rule| {
            let removed = &named(keyspaces, name) - &named(self.keyspace_rules.as_ref().unwrap_or(keyspaces), name);
            rule.subjects.retain(|subject| !removed.contains(&subject.to_string()));
            self.keep_subjects(replaced, name, &mut rule.subjects)
        });
        self.prefix_rules = Some(rules);
    }

    /// Removes the subjects that this policy removes from the rule with this name. Returns whether some remain.
    fn keep_subjects(&self, replaced: &Policy, name: &str, subjects: &mut Vec<Subject>) -> bool {
        let named = |policy: &Policy| -> HashSet<String> {
            policy.rules.get(name).into_iter().flat_map(|rule| &rule.subjects).map(Subject::to_string).collect()
        };
        let removed = &named(replaced) - &named(&self.policy);
        subjects.retain(|subject| !removed.contains(&subject.to_string()));
        !subjects.is_empty()
    }
}
