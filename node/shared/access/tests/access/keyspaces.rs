//! Access rules for keyspaces.

use annulus_access::{
    ALL_CERTIFICATES, ALL_KEYSPACES, Can, FullPolicy, Grant, KeyspaceRule, Password, Policy, PrefixRule, Rights, Rule,
    RuleIndex, Subject, Verifier,
};
use proptest::collection::vec;
use proptest::prelude::*;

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
fn the_right_on_all_keyspaces_selects_none_and_is_not_part_of_admin() {
    let all = |names| PrefixRule::new(users(names), ALL_KEYSPACES, vec![Grant::keys("", &[Can::Read])]);
    let own = rule("alice", "shop", BOTH);
    let index = RuleIndex::new([&everything("root")]).with_keyspaces([&own]).with_prefixes([&all("alice bob")]);
    let subjects = ["root", "alice", "bob"].map(|user| index.rights_of(user));
    assert_eq!(subjects.each_ref().map(|rights| rights.keyspace(Can::Read)), [None, Some("shop"), None]);
    assert_eq!(subjects.each_ref().map(|rights| rights.in_all_keyspaces().is_some()), [false, true, true]);
    assert!(!subjects[2].is_empty() && !subjects[2].allows_any(Can::Read));

    let mut full = FullPolicy::default();
    full.keyspace_rules = Some([("own".into(), own)].into());
    full.prefix_rules = Some([("all".into(), all("alice"))].into());
    assert_eq!(full.validate_keyspace_rules(), Ok(()));
    assert!(all(ALL_CERTIFICATES).validate().unwrap_err().contains("name each user"));
    // Members of older releases could read this kind of rule.
    assert!(rule("alice", ALL_KEYSPACES, BOTH).validate().is_err());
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

fn prefix_rule(user: &str, keyspace: &str, prefix: &str) -> PrefixRule {
    PrefixRule::new(vec![Subject::user(user)], keyspace, vec![Grant::keys(prefix, BOTH)])
}

#[test]
fn a_prefix_gives_neither_the_whole_keyspace_nor_a_second_one() {
    let rights = RuleIndex::default().with_prefixes([&prefix_rule("alice", "shop", "a/")]).rights_of("alice");
    assert!(rights.keyspace(Can::Read).is_none() && !rights.allows_any(Can::Read));
    let mut full = FullPolicy::default();
    full.keyspace_rules = Some([("a".into(), rule("alice", "shop", BOTH))].into());
    full.prefix_rules = Some([("b".into(), prefix_rule("alice", "bank", "a/"))].into());
    assert!(full.validate_keyspace_rules().unwrap_err().0.contains("only one keyspace"));
}

#[test]
fn an_older_client_that_deletes_a_rule_also_deletes_its_prefixes() {
    let before = [("a".to_owned(), rule("alice", "shop", &[Can::Read]))].into();
    let prefixes = ["a", "b"].map(|name| (name.to_owned(), prefix_rule("alice", "shop", "own/")));
    for (sent, kept) in [(None, 2), (Some([].into()), 1)] {
        let mut after = FullPolicy::default();
        after.keyspace_rules = sent;
        after.inherit_prefix_rules(&Policy::default(), &before, prefixes.clone().into());
        assert_eq!(after.prefix_rules.unwrap().len(), kept);
    }
}

#[test]
fn the_rule_for_all_certificates_adds_only_to_its_own_keyspace() {
    let rules = [(ALL_CERTIFICATES, "shop", "all/"), ("alice", "shop", "own/"), ("bob", "bank", "own/")];
    let index = RuleIndex::default().with_prefixes(&rules.map(|(user, name, prefix)| prefix_rule(user, name, prefix)));
    for (user, expected) in
        [("alice", ("shop", [true, true])), ("bob", ("bank", [false, true])), ("carol", ("shop", [true, false]))]
    {
        let rights = index.rights_of_certificate(user);
        let (name, keys) = rights.in_keyspace().unwrap();
        assert_eq!((name, [b"all/", b"own/"].map(|key| keys.allows(Can::Write, key))), expected);
    }
    assert!(index.rights_of("carol").is_empty(), "a token is no certificate");
}

/// The token is from Python's `hashlib.pbkdf2_hmac`.
#[test]
fn a_stored_password_keeps_its_token() {
    let password = Password::new(b"secret", 7, 1000);
    let token = password.check(b"secret").unwrap();
    assert_eq!(
        (token.as_str(), password.check(b"secret ")),
        ("feee0d3f872455e8a3aac3c89e17bf7c7a50995da4ddfef264378a564214aff6", None)
    );
    let verifier = Verifier::new(&Policy::default()).with_passwords(&[("alice".to_owned(), password.clone())].into());
    assert_eq!(verifier.verify(token.as_bytes(), 0).unwrap().subject, "alice");
    assert!(verifier.verify(password.sha256.as_bytes(), 0).is_err());
}

proptest! {
    #[test]
    fn a_range_is_allowed_exactly_if_all_its_keys_are(prefixes in vec("[b-d]{0,2}", 0..6), start in "[a-e]{0,3}", end in "[a-e]{1,3}") {
        let rights = Rights::of(&Vec::from_iter(prefixes.iter().map(|prefix| Grant::keys(prefix, BOTH))));
        let mut keys = vec![String::new()];
        for _ in 0..3 {
            keys.extend(keys.clone().iter().flat_map(|key| "abcde".chars().map(move |letter| format!("{key}{letter}"))));
        }
        let mut inside = keys.iter().filter(|key| **key == start || (start < **key && **key < end));
        let expected = inside.all(|key| rights.allows(Can::Read, key.as_bytes()));
        prop_assert_eq!(rights.allows_range(Can::Read, start.as_bytes(), Some(end.as_bytes())), expected);
        prop_assert_eq!(rights.allows_range(Can::Read, start.as_bytes(), None), prefixes.contains(&String::new()));
    }
}
