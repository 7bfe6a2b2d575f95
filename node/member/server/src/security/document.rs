//! The policy as the map group stores it. Members write the shortest form that has all its parts.
//!
//! | JSON | from format level |
//! | --- | --- |
//! | `POLICY` | all that have a policy |
//! | `[POLICY, KEYSPACE_RULES]` | that of keyspaces |
//! | `[POLICY, KEYSPACE_RULES, LIMITS, AUDIT]` | 15 |
//! | `[POLICY, KEYSPACE_RULES, LIMITS, AUDIT, PREFIX_RULES, PASSWORDS]` | 16 |

use annulus_access::{AuditRules, KeyspaceRules, LimitRules, Passwords, Policy, PrefixRules};
use bytes::Bytes;
use serde::Deserialize;

/// All parts of the policy. Serde reads it from an array, in the order of its fields.
#[derive(Debug, Default, Deserialize)]
pub(crate) struct Document {
    pub(crate) policy: Policy,
    pub(crate) keyspace_rules: KeyspaceRules,
    #[serde(default)]
    pub(crate) limits: LimitRules,
    #[serde(default)]
    pub(crate) audit: AuditRules,
    #[serde(default)]
    pub(crate) prefix_rules: PrefixRules,
    #[serde(default)]
    pub(crate) passwords: Passwords,
}

impl Document {
    pub(crate) fn new(policy: Policy) -> Self {
        Self { policy, ..Self::default() }
    }

    pub(crate) fn has_limits_or_audit(&self) -> bool {
        !self.limits.is_empty() || !self.audit.is_empty()
    }

    pub(crate) fn has_prefixes_or_passwords(&self) -> bool {
        !self.prefix_rules.is_empty() || !self.passwords.is_empty()
    }

    pub(crate) fn encode(&self) -> Bytes {
        let Self { policy, keyspace_rules, limits, audit, prefix_rules, passwords } = self;
        let json = if self.has_prefixes_or_passwords() {
            serde_json::to_vec(&(policy, keyspace_rules, limits, audit, prefix_rules, passwords))
        } else if self.has_limits_or_audit() {
            serde_json::to_vec(&(policy, keyspace_rules, limits, audit))
        } else if !keyspace_rules.is_empty() {
            serde_json::to_vec(&(policy, keyspace_rules))
        } else {
            serde_json::to_vec(policy)
        };
        json.expect("strings and numbers always serialise").into()
    }

    pub(crate) fn decode(document: &[u8]) -> serde_json::Result<Self> {
        if has_parts(document) {
            serde_json::from_slice(document)
        } else {
            serde_json::from_slice(document).map(Self::new)
        }
    }
}

/// Whether a stored document has more than the [`Policy`].
pub(crate) fn has_parts(document: &[u8]) -> bool {
    document.starts_with(b"[")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_forms_keep_their_bytes() {
        let policy = concat!(
            r#"{"clients":"Open","tls":{"clients":"Off","members":"Off"},"#,
            r#""service_accounts":{"issuers":[],"audiences":[],"keys":[]},"tokens":[],"rules":{}}"#
        );
        let rules = r#"{"a":{"subjects":[{"user":"alice"}],"keyspace":"shop","can":["read"]}}"#;
        let limits = concat!(
            r#"{"a":{"subjects":[{"user":"alice"}],"requests_per_second":5,"#,
            r#""quotas":[{"keys":"a/","max_bytes":9,"max_keys":2}]}}"#
        );
        let audit = r#"{"keys":["a/"],"keyspaces":{"shop":[""]}}"#;
        let prefixes =
            r#"{"a":{"subjects":[{"user":"bob"}],"keyspace":"shop","allow":[{"keys":"a/","can":["read"]}]}}"#;
        let passwords = r#"{"bob":{"salt":"01","iterations":1000,"sha256":"02"}}"#;
        for (text, counts) in [
            (format!("[{policy},{{}},{{}},{{}},{prefixes},{passwords}]"), [0, 0, 0]),
            (policy.to_owned(), [0, 0, 0]),
            (format!("[{policy},{rules}]"), [1, 0, 0]),
            (format!("[{policy},{rules},{limits},{{}}]"), [1, 1, 0]),
            (format!("[{policy},{{}},{{}},{audit}]"), [0, 0, 1]),
        ] {
            let document = Document::decode(text.as_bytes()).unwrap();
            assert_eq!([document.keyspace_rules.len(), document.limits.len(), document.audit.keys.len()], counts);
            assert_eq!(document.encode(), text);
        }
    }
}
