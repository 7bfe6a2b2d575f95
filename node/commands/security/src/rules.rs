//! Access rules as users write them. A store keeps the keyspace and the limits of a rule apart from its other rights, under the same name.

use std::collections::BTreeMap;

use annulus_access::{
    ALL_KEYSPACES, Can, FullPolicy, Grant, KeyspaceRule, KeyspaceRules, LimitRule, LimitRules, PrefixRule, PrefixRules,
    Rights, Rule, RuleIndex, Subject,
};
use annulus_crds_plain::limits::Limits;
use serde_json::{Value, json};

/// Rules by their names.
pub type Rules = BTreeMap<String, Parts>;

/// The parts of one rule. It has at least one.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Parts {
    /// Rights on keys, locks and the store.
    pub grants: Option<Rule>,
    pub keyspace: Option<KeyspaceRule>,
    /// Rights on parts of a keyspace, or on all keyspaces.
    pub prefixes: Option<PrefixRule>,
    pub limits: Option<LimitRule>,
}

/// Returns all rules of a policy.
pub(crate) fn of(full: &FullPolicy) -> Rules {
    let mut rules = Rules::new();
    for (name, rule) in &full.policy.rules {
        rules.entry(name.clone()).or_default().grants = Some(rule.clone());
    }
    for (name, rule) in full.keyspace_rules.iter().flatten() {
        rules.entry(name.clone()).or_default().keyspace = Some(rule.clone());
    }
    for (name, rule) in full.prefix_rules.iter().flatten() {
        rules.entry(name.clone()).or_default().prefixes = Some(rule.clone());
    }
    for (name, rule) in full.limits.iter().flatten() {
        rules.entry(name.clone()).or_default().limits = Some(rule.clone());
    }
    rules
}

/// Adds a rule with the name of `user`, which gives that user all rights.
pub fn allow_everything(full: &mut FullPolicy, user: &str) {
    let keys = || Grant::keys("", &[Can::Read, Can::Write]);
    let allow = vec![Grant::store(&[Can::Admin]), keys(), Grant::locks("", &[Can::Hold, Can::Inspect])];
    full.policy.rules.insert(user.to_owned(), Rule { subjects: vec![Subject::user(user)], allow });
    // Below its format level, the store would reject the whole policy.
    if let Some(rules) = &mut full.prefix_rules {
        rules.insert(user.to_owned(), PrefixRule::new(vec![Subject::user(user)], ALL_KEYSPACES, vec![keys()]));
    }
}

/// Changes the rules of a policy.
pub fn edit(full: &mut FullPolicy, change: impl FnOnce(&mut Rules)) {
    let mut rules = of(full);
    change(&mut rules);
    full.policy.rules.clear();
    full.keyspace_rules.iter_mut().for_each(KeyspaceRules::clear);
    full.limits.iter_mut().for_each(LimitRules::clear);
    full.prefix_rules.iter_mut().for_each(PrefixRules::clear);
    for (name, Parts { grants, keyspace, prefixes, limits }) in rules {
        if let Some(rule) = prefixes {
            full.prefix_rules.get_or_insert_default().insert(name.clone(), rule);
        }
        if let Some(rule) = limits {
            full.limits.get_or_insert_default().insert(name.clone(), rule);
        }
        full.policy.rules.extend(grants.map(|rule| (name.clone(), rule)));
        if let Some(rule) = keyspace {
            full.keyspace_rules.get_or_insert_default().insert(name, rule);
        }
    }
}

/// Returns the parts of all rules that give a subject a right.
pub(crate) fn of_subject(full: &FullPolicy, subject: &str) -> Rules {
    let lacks = |subjects: &[Subject]| subjects.iter().all(|named| named.to_string() != subject);
    let may_request = |rule: &KeyspaceRule| {
        RuleIndex::default().with_keyspaces([rule]).allows_on_request(subject, &rule.keyspace, Can::Read)
    };
    let mut rules = of(full);
    rules.retain(|_, Parts { grants, keyspace, prefixes, .. }| {
        grants.take_if(|rule| lacks(&rule.subjects));
        keyspace.take_if(|rule| lacks(&rule.subjects) && !may_request(rule));
        prefixes.take_if(|rule| lacks(&rule.subjects));
        grants.is_some() || keyspace.is_some() || prefixes.is_some()
    });
    rules
}

impl Parts {
    pub(crate) fn allows(&self, can: Can, name: &[u8]) -> bool {
        self.grants.as_ref().is_some_and(|rule| Rights::of(&rule.allow).allows(can, name))
    }

    pub(crate) fn allows_keyspace(&self, can: Can, keyspace: &str, key: &[u8]) -> bool {
        self.keyspace.as_ref().is_some_and(|rule| rule.keyspace == keyspace && rule.can.contains(&can))
            || self.prefixes.as_ref().is_some_and(|it| {
                (it.keyspace == keyspace || it.is_for_all_keyspaces()) && Rights::of(&it.allow).allows(can, key)
            })
    }

    /// Returns the subjects' own keyspace.
    pub(crate) fn keyspace_name(&self) -> Option<&String> {
        let prefixes = self.prefixes.as_ref().filter(|rule| !rule.is_for_all_keyspaces());
        self.keyspace.as_ref().map(|rule| &rule.keyspace).or(prefixes.map(|rule| &rule.keyspace))
    }

    /// Returns the `spec` of the rule's document.
    pub(crate) fn to_json(&self) -> Value {
        let mut spec = self.rights_to_json();
        if let Some(PrefixRule { subjects, keyspace, allow, .. }) = &self.prefixes {
            if spec.is_null() {
                spec = json!({"subjects": subjects, "allow": []});
            }
            for grant in allow {
                let mut grant = json!({"keyspace": keyspace, "keys": grant.keys, "can": grant.can});
                if spec["subjects"] != json!(subjects) {
                    // A client that does not know prefixes has added subjects to another part.
                    grant["subjects"] = json!(subjects);
                }
                spec["allow"].as_array_mut().expect("every part has this list").push(grant);
            }
        }
        if let Some(rule) = &self.limits {
            if spec.is_null() {
                spec = json!({"subjects": rule.subjects, "allow": []});
            }
            spec["limits"] = json!(Limits::from(rule));
            if rule.requests_per_second.is_some() && spec["subjects"] != json!(rule.subjects) {
                // A client that does not know limits has changed the subjects of the other part.
                spec["limits"]["subjects"] = json!(rule.subjects);
            }
        }
        spec
    }

    fn rights_to_json(&self) -> Value {
        let Some(KeyspaceRule { subjects, keyspace, can, on_request, .. }) = &self.keyspace else {
            return json!(self.grants);
        };
        let mut grant = json!({"keyspace": keyspace, "can": can});
        if !on_request.is_empty() {
            grant["on_request"] = json!(on_request);
        }
        let Some(rule) = &self.grants else { return json!({"subjects": subjects, "allow": [grant]}) };
        if rule.subjects != *subjects {
            // A client that does not know keyspaces has added subjects to the other part.
            grant["subjects"] = json!(subjects);
        }
        let allow: Value = rule.allow.iter().map(|grant| json!(grant)).chain([grant]).collect();
        json!({"subjects": rule.subjects, "allow": allow})
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rule_names_the_service_accounts_that_can_request_its_keyspace() {
        let on_request = json!([{"namespace": "a"}, {"namespace": "b", "serviceAccount": "app"}]);
        let mut rule = KeyspaceRule::new(vec![Subject::user("owner")], "shop", &[Can::Read]);
        rule.on_request = serde_json::from_value(on_request.clone()).unwrap();
        let mut full = FullPolicy::default();
        full.keyspace_rules = Some([("shop".to_owned(), rule)].into());
        for (account, rules) in [("a:any", 1), ("b:app", 1), ("b:app2", 0), ("ab:any", 0)] {
            assert_eq!(of_subject(&full, &format!("system:serviceaccount:{account}")).len(), rules, "{account}");
        }
        assert_eq!(of(&full)["shop"].to_json()["allow"][0]["on_request"], on_request);
    }
}
