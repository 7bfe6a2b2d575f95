//! Converts the roles of an etcd into access rules. A rule never allows more than its role.

use annulus_etcd_snapshot::{Permission, Role, User};
use annulus_types::key::after_prefix;
use annulus_types::keyspace::Name;
use serde_json::{Value, json};

use crate::pager::ALL;

/// The role that may do everything, whatever its permissions are.
const ROOT: &str = "root";

/// The access rules for the users of a source.
#[derive(Debug, Default)]
pub(crate) struct Rules {
    /// One StorageAccess document for each role.
    pub(crate) documents: Vec<Value>,
    /// A sentence for each right that no document has.
    pub(crate) omissions: Vec<String>,
}

impl Rules {
    pub(crate) fn of(keyspace: &Name, users: &[User], roles: &[Role]) -> Self {
        let everything = Permission { kind: Permission::READ_AND_WRITE, key: ALL, range_end: ALL };
        let root = Role { name: ROOT.to_owned(), permissions: vec![everything] };
        let mut rules = Self::default();
        for Role { name, permissions } in roles.iter().filter(|role| role.name != ROOT).chain([&root]) {
            let members = users.iter().filter(|user| user.roles.contains(name));
            let names = Vec::from_iter(members.map(|user| &user.name));
            let subjects = Vec::from_iter(names.iter().map(|name| json!({"user": name})));
            if subjects.is_empty() {
                continue;
            }
            let mut allow = Vec::new();
            for permission in permissions {
                match grant(keyspace, permission) {
                    Some(grant) => allow.push(grant),
                    None => rules.omissions.push(omission(name, &names, permission)),
                }
            }
            if !allow.is_empty() {
                let metadata = json!({"name": format!("{keyspace}-{name}")});
                rules.documents.push(json!({"metadata": metadata, "spec": {"subjects": subjects, "allow": allow}}));
            }
        }
        rules
    }

    /// Returns a file for `annulus access apply`, or `None` if the source has no rights.
    pub(crate) fn to_yaml(&self) -> Option<String> {
        let documents = self.documents.iter().map(|document| {
            let (name, spec) = (&document["metadata"]["name"], &document["spec"]);
            let allow = spec["allow"].as_array().into_iter().flatten().map(|grant| format!("\n    - {grant}"));
            let (subjects, allow) = (&spec["subjects"], String::from_iter(allow));
            format!("---\nmetadata:\n  name: {name}\nspec:\n  subjects: {subjects}\n  allow:{allow}")
        });
        let lines = Vec::from_iter(self.omissions.iter().map(|omission| format!("# {omission}")).chain(documents));
        (!lines.is_empty()).then(|| lines.join("\n"))
    }
}

fn grant(keyspace: &Name, Permission { kind, key, range_end }: &Permission) -> Option<Value> {
    let can = match *kind {
        Permission::READ => json!(["read"]),
        Permission::WRITE => json!(["write"]),
        Permission::READ_AND_WRITE => json!(["read", "write"]),
        _ => return None,
    };
    let prefix = if *key <= ALL && *range_end == ALL {
        ""
    } else {
        str::from_utf8(key).ok().filter(|_| after_prefix(key).as_ref() == Some(range_end))?
    };
    Some(json!({"keyspace": keyspace.as_str(), "keys": prefix, "can": can}))
}

fn omission(role: &str, users: &[&String], Permission { key, range_end, .. }: &Permission) -> String {
    let keys = match &range_end[..] {
        [] => format!("the single key \"{}\"", key.escape_ascii()),
        [0] => format!("all keys from \"{}\"", key.escape_ascii()),
        end => format!("the keys from \"{}\" to \"{}\"", key.escape_ascii(), end.escape_ascii()),
    };
    format!("The users {users:?} have {keys} from the role {role:?}. Rules have only prefixes, so add one for them.")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn prefixes_become_rights_and_other_ranges_become_comments() {
        let permission =
            |kind, key: &'static str, end: &'static str| Permission { kind, key: key.into(), range_end: end.into() };
        let permissions = vec![permission(1, "/a/\"", "/a/#"), permission(0, "one\n", ""), permission(2, "a", "c")];
        let roles = ["felix", "unused"].map(|name| Role { name: name.to_owned(), permissions: permissions.clone() });
        let users = [("node: 1", "felix"), ("admin", ROOT)]
            .map(|(name, role)| User { name: name.to_owned(), roles: vec![role.to_owned()] });
        let rules = Rules::of(&Name::DEFAULT, &users, &roles);
        let document = |name: &str, user: &str, keys: &str, can: Value| {
            let allow = json!([{"keyspace": "default", "keys": keys, "can": can}]);
            json!({"metadata": {"name": name}, "spec": {"subjects": [{"user": user}], "allow": allow}})
        };
        let felix = document("default-felix", "node: 1", "/a/\"", json!(["write"]));
        assert_eq!(rules.documents, [felix, document("default-root", "admin", "", json!(["read", "write"]))]);
        assert!(
            rules.omissions[0].contains(r#"the single key "one\n""#) && rules.omissions[1].contains(r#""a" to "c""#)
        );
        assert!(rules.omissions[0].starts_with(r#"The users ["node: 1"] have"#));
        assert_eq!(Rules::of(&Name::DEFAULT, &[], &roles).to_yaml(), None);
    }
}
