//! Limits and audited prefixes.

use annulus_access::{
    AuditIndex, AuditRules, FullPolicy, LimitIndex, LimitRule, LimitRules, MAX_QUOTA_PREFIXES, Quota, Subject,
};

fn rule(users: &[&str], rate: Option<u32>, quotas: &[Quota]) -> LimitRule {
    LimitRule::new(users.iter().copied().map(Subject::user).collect(), rate, quotas.to_vec())
}

fn error(limits: impl Into<LimitRules>, audit: AuditRules) -> Option<String> {
    let mut full = FullPolicy::default();
    (full.limits, full.audit) = (Some(limits.into()), Some(audit));
    full.validate_limits_and_audit().err().map(|error| error.0)
}

fn strings(texts: &[&str]) -> Vec<String> {
    texts.iter().copied().map(str::to_owned).collect()
}

#[test]
fn the_smallest_limit_applies() {
    let first = rule(&["alice", "bob"], Some(10), &[Quota::new("b/", Some(5), None), Quota::new("a/", None, Some(1))]);
    let second = rule(&["bob"], Some(3), &[Quota::new("b/", Some(9), Some(2))]);
    let third = rule(&["alice", "carol"], None, &[Quota::new("b/", None, Some(7))]);
    let index = LimitIndex::new(&[("1".into(), first), ("2".into(), second), ("3".into(), third)].into());
    assert_eq!(["alice", "bob", "carol"].map(|name| index.requests_per_second(name)), [Some(10), Some(3), None]);
    assert_eq!(index.quotas(), [Quota::new("a/", None, Some(1)), Quota::new("b/", Some(5), Some(2))]);
}

#[test]
fn invalid_limits_are_rejected() {
    let quotas = |count| Vec::from_iter((0..count).map(|number| Quota::new(format!("{number}/"), Some(0), None)));
    let check = |rule: LimitRule| error([("a".into(), rule.clone()), ("b".into(), rule)], AuditRules::default());
    assert_eq!(check(rule(&[], None, &quotas(MAX_QUOTA_PREFIXES))), None);
    for (rule, reason) in [
        (rule(&[], None, &quotas(MAX_QUOTA_PREFIXES + 1)), "the limit is 1024"),
        (
            rule(
                &[],
                None,
                &Vec::from_iter((1000..1033).map(|bytes| Quota::new(format!("{bytes:1000}"), Some(0), None))),
            ),
            "32768",
        ),
        (rule(&["alice"], Some(0), &[]), "at least 1"),
        (rule(&[], Some(1), &[]), "needs a subject"),
        (rule(&["alice"], None, &[]), "or have a quota"),
        (rule(&["system:operator"], Some(1), &[]), "subjects[0]"),
        (rule(&[], None, &[Quota::new("a/", None, None)]), "quotas[0]: it must limit"),
        (rule(&[], None, &[Quota::new("a".repeat(1025), Some(1), None)]), "at most 1024 bytes"),
    ] {
        let error = check(rule).unwrap();
        assert!(error.contains(reason), "{error}");
    }
}

#[test]
fn invalid_audited_prefixes_are_rejected() {
    let keyspace = |name: &str, prefixes| AuditRules::new(Vec::new(), [(name.to_owned(), strings(prefixes))].into());
    assert_eq!(error([], keyspace("shop", &[""])), None);
    for audit in [
        keyspace("shop", &[]),
        keyspace("no name", &[""]),
        AuditRules::new(vec!["a".repeat(1025)], [].into()),
        AuditRules::new(vec![String::new(); 1025], [].into()),
    ] {
        assert!(error([], audit).unwrap().starts_with("audit: "));
    }
}

#[test]
fn the_audit_index_agrees_with_a_linear_search() {
    let keys = ["", "a", "aa", "ab", "aba", "abb", "b", "ba", "bb", "c"];
    for chosen in 0..1 << keys.len() {
        let prefixes = Vec::from_iter((0..keys.len()).rev().filter(|bit| chosen >> bit & 1 == 1).map(|bit| keys[bit]));
        let index = AuditIndex::new(&AuditRules::new(strings(&prefixes), [].into()));
        let is_audited = |key: &str| prefixes.iter().any(|prefix| key.starts_with(prefix));
        assert_eq!(index.is_empty(), prefixes.is_empty());
        for from in keys {
            assert_eq!(index.covers(None, from.as_bytes()), is_audited(from), "{prefixes:?} {from}");
            for to in keys.map(Some).into_iter().chain([None]) {
                let expected = keys.iter().any(|key| from <= *key && to.is_none_or(|to| *key < to) && is_audited(key));
                let found = index.overlaps(None, from.as_bytes(), to.map(str::as_bytes));
                assert_eq!(found, expected, "{prefixes:?} {from} {to:?}");
            }
        }
    }
}

#[test]
fn each_keyspace_has_its_own_audited_prefixes() {
    let index = AuditIndex::new(&AuditRules::new(strings(&["a"]), [("shop".to_owned(), strings(&["b"]))].into()));
    let covered = |key| [None, Some("shop"), Some("other")].map(|keyspace| index.covers(keyspace, key));
    assert_eq!([covered(b"a1"), covered(b"b1")], [[true, false, false], [false, true, false]]);
}
