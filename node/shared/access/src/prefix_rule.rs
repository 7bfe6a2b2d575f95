//! Rights on parts of a keyspace, on all keyspaces, and for all certificates.
//!
//! # Why this is not a field of [`KeyspaceRule`](crate::KeyspaceRule)
//!
//! Older clients reject unknown fields. If they ignored this one, they would give its subjects the whole keyspace.

use std::collections::BTreeMap;

use annulus_types::keyspace::Name;
use serde::{Deserialize, Serialize};

use crate::rule::{Grant, Subject, validate_subjects};

/// The user that matches every client certificate, except those of members, the operator and StorageKeyspace resources. Only a
/// [`PrefixRule`] can name it.
pub const ALL_CERTIFICATES: &str = "system:certificates";

/// The keyspace of a [`PrefixRule`] that applies to every call that names its keyspace. It never selects one, so its subjects can
/// also have a keyspace of their own.
pub const ALL_KEYSPACES: &str = "*";

/// Rules by their names. A rule of another kind with the same name is another part of the same rule.
pub type PrefixRules = BTreeMap<String, PrefixRule>;

/// Gives rights on prefixes of one keyspace, or of all, to all subjects.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct PrefixRule {
    /// At least one.
    pub subjects: Vec<Subject>,
    /// The exact name, or [`ALL_KEYSPACES`]. The keyspace need not exist yet.
    pub keyspace: String,
    /// At least one. Each has `keys`.
    pub allow: Vec<Grant>,
}

impl PrefixRule {
    /// Creates a rule without checking it.
    pub fn new(subjects: Vec<Subject>, keyspace: impl Into<String>, allow: Vec<Grant>) -> Self {
        Self { subjects, keyspace: keyspace.into(), allow }
    }

    /// Whether its keyspace is [`ALL_KEYSPACES`].
    pub fn is_for_all_keyspaces(&self) -> bool {
        self.keyspace == ALL_KEYSPACES
    }

    /// Returns the first validation error.
    pub fn validate(&self) -> Result<(), String> {
        if self.subjects.is_empty() || self.allow.is_empty() {
            return Err("`subjects` and `allow` must each have at least one item".to_owned());
        }
        let all = Subject::user(ALL_CERTIFICATES);
        let ordinary = |subject: &Subject| if *subject == all { Subject::user("all") } else { subject.clone() };
        validate_subjects(&Vec::from_iter(self.subjects.iter().map(ordinary)))?;
        if !self.is_for_all_keyspaces() {
            self.keyspace.parse::<Name>().map_err(|error| error.to_string())?;
        } else if self.subjects.contains(&all) {
            return Err(format!("`{ALL_CERTIFICATES}` can't have a right on all keyspaces; name each user"));
        }
        self.allow.iter().try_for_each(|grant| match grant.keys {
            Some(_) => grant.validate(),
            None => Err("each right in a keyspace must have `keys`".to_owned()),
        })
    }
}
