//! The policy as the map group stores it.
//!
//! Without rules for keyspaces, it is the JSON object of the policy, which all releases read. With them, it is a JSON array of
//! the policy and these rules. Members write that form only from the format level of keyspaces.

use annulus_access::{KeyspaceRules, Policy};
use bytes::Bytes;

pub(crate) fn encode(policy: &Policy, rules: &KeyspaceRules) -> Bytes {
    let json = if rules.is_empty() { serde_json::to_vec(policy) } else { serde_json::to_vec(&(policy, rules)) };
    json.expect("strings and numbers always serialise").into()
}

pub(crate) fn decode(document: &[u8]) -> serde_json::Result<(Policy, KeyspaceRules)> {
    if has_keyspace_rules(document) {
        serde_json::from_slice(document)
    } else {
        Ok((serde_json::from_slice(document)?, KeyspaceRules::new()))
    }
}

pub(crate) fn has_keyspace_rules(document: &[u8]) -> bool {
    document.starts_with(b"[")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_forms_keep_their_bytes() {
        let policy = concat!(
            r#"{"clients":"Open","tls":{"clients":"Off","members":"Off"},"#,
            r#""service_accounts":{"issuers":[],"audiences":[],"keys":[]},"tokens":[],"rules":{}}"#
        );
        let rules = r#"{"a":{"subjects":[{"user":"alice"}],"keyspace":"shop","can":["read"]}}"#;
        for (document, count) in [(policy.to_owned(), 0), (format!("[{policy},{rules}]"), 1)] {
            let (policy, rules) = decode(document.as_bytes()).unwrap();
            assert_eq!((encode(&policy, &rules), rules.len()), (document.into(), count));
        }
    }
}
