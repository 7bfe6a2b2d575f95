//! Access rules for keyspaces.

use annulus_access::{Can, FullPolicy, Grant, KeyspaceRule, Rule, RuleIndex, Subject};

const BOTH: &[Can] = &[Can::Read, Can::Write];

fn users(names: &str) -> Vec<Subject> {
    names.split_whitespace().map(Subject::user).collect()
}

fn rule(names: &str, keyspace: &str, can: &[Can]) -> KeyspaceRule {
    KeyspaceRule::new(users(names), keyspace, can)
}

fn everything(names: &str) -> Rule {
    Rule { subjects: users(names), allow: vec![Grant::keys("", BOTH), Grant::store(&[Can::Admin])] }
}

#[test]
fn rights_on_keys_and_on_keyspaces_do_not_include_each_other() {
    let rules = [rule("alice", "shop", BOTH), rule("alice bob", "shop", &[Can::Read])];
    let index = RuleIndex::new([&everything("root")]).with_keyspaces(&rules);
    let [root, alice, bob] = ["root", "alice", "bob"].map(|user| index.rights_of(user));
    assert_eq!([&root, &alice, &bob].map(|rights| rights.keyspace(Can::Read)), [None, Some("shop"), Some("shop")]);
    assert_eq!([&root, &alice, &bob].map(|rights| rights.keyspace(Can::Write)), [None, Some("shop"), None]);
    assert!(!alice.is_empty() && !Can::ALL.into_iter().any(|can| alice.allows_any(can)));
}

#[test]
fn invalid_rules_and_a_second_keyspace_are_rejected() {
    let validate = |second| {
        let mut full = FullPolicy::default();
        full.keyspace_rules = Some([("a".into(), rule("alice", "shop", BOTH)), ("b".into(), second)].into());
        full.validate_keyspace_rules()
    };
    assert_eq!(validate(rule("alice", "shop", &[Can::Read])), Ok(()));
    for (second, expected) in [
        (rule("bob alice", "bank", BOTH), "`alice` gets `shop` from rule `a` and `bank` from rule `b`"),
        (rule("bob", "", BOTH), "the name of a keyspace"),
        (rule("bob", "bank", &[Can::Write]), "[read] or [read, write]"),
        (rule("bob", "bank", &[Can::Read, Can::Admin]), "[read] or [read, write]"),
        (rule("", "bank", BOTH), "at least one"),
        (rule("system:operator", "bank", BOTH), "subjects[0]"),
    ] {
        let error = validate(second).unwrap_err().0;
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn an_older_client_can_revoke_a_keyspace_but_not_grant_one() {
    for (before, after, kept) in [
        (None, None, Some("alice bob")),
        (None, Some("eve"), Some("alice bob")),
        (Some("alice bob"), Some("alice bob"), Some("alice bob")),
        (Some("alice bob"), Some("alice eve"), Some("alice")),
        (Some("alice bob"), None, None),
    ] {
        let [before, mut after] = [before, after].map(|names| {
            let mut full = FullPolicy::default();
            full.policy.rules.extend(names.map(|names| ("a".to_owned(), everything(names))));
            full
        });
        after.inherit_keyspace_rules(&before.policy, [("a".into(), rule("alice bob", "shop", BOTH))].into());
        assert_eq!(after.keyspace_rules.unwrap().remove("a"), kept.map(|names| rule(names, "shop", BOTH)));
    }
}

#[test]
fn a_service_account_can_name_the_keyspaces_of_its_namespace() {
    let with = |keyspace, can: &[Can], subject| {
        let mut rule = KeyspaceRule::new(vec![Subject::user(format!("system:keyspace:{keyspace}"))], keyspace, can);
        rule.on_request.push(subject);
        rule
    };
    let namespace = Subject { namespace: Some("team".to_owned()), ..Subject::default() };
    let rules = [
        with("a", &[Can::Read, Can::Write], namespace),
        with("b", &[Can::Read], Subject::service_account("team", "app")),
    ];
    assert!(rules.iter().all(|rule| rule.validate().is_ok() && rule.needs_named_keyspaces()));
    assert!(with("c", &[Can::Read], Subject::user("alice")).validate().is_err());
    let index = RuleIndex::default().with_keyspaces(&rules);
    let rights = |subject: &str| {
        [("a", Can::Write), ("b", Can::Read), ("b", Can::Write)]
            .map(|(name, can)| index.allows_on_request(subject, name, can))
    };
    assert_eq!(rights("system:serviceaccount:team:app"), [true, true, false]);
    assert_eq!(rights("system:serviceaccount:team:other"), [true, false, false]);
    for stranger in
        ["system:serviceaccount:team-b:app", "system:serviceaccount:tea:app", "team:app", "system:keyspace:b"]
    {
        assert_eq!(rights(stranger), [false; 3], "{stranger}");
    }
    assert!(index.rights_of("system:serviceaccount:team:app").is_empty());
}
