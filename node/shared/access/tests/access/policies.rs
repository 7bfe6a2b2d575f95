//! The policy format and its validation.

use annulus_access::{MemberTlsStep, Policy, Tls};
use serde_json::{Value, json};

const STORED: &str = include_str!("../fixtures/policy-1.json");

#[test]
fn stored_format_is_stable() {
    let policy: Policy = serde_json::from_str(STORED).unwrap();
    assert_eq!(policy.validate(), Ok(()));
    assert_eq!(serde_json::to_string(&policy).unwrap(), STORED.trim());
}

#[test]
fn errors_name_the_invalid_field() {
    let token = |user| json!({"user": user, "sha256": "ab".repeat(32)});
    for (place, value, expected) in [
        ("/tls/members", json!("Connect"), "would bypass the rules"),
        ("/tls/clients", json!("Off"), "credentials need TLS"),
        ("/tokens/0/sha256", json!("secret"), "tokens[0]: `sha256` must have 64"),
        ("/tokens/0/user", json!("system:operator"), "must not start with `system:`"),
        ("/tokens", json!([token("a"), token("b")]), "the same token"),
        ("/rules/orders/subjects", json!([]), "at least one"),
        ("/rules/orders/subjects/0/user", json!("system:serviceaccount:a:b"), "rule `orders`: subjects[0]"),
        ("/rules/orders/subjects/1/namespace", json!("a:b"), "subjects[1]"),
        ("/rules/orders/allow/0", json!({"can": ["read"]}), "allow[0]"),
        ("/rules/orders/allow/0", json!({"keys": "a", "can": ["admin"]}), "allow[0]"),
        ("/rules/orders/allow/1", json!({"keys": "a", "locks": "a", "can": ["hold"]}), "allow[1]"),
    ] {
        let mut policy: Value = serde_json::from_str(STORED).unwrap();
        *policy.pointer_mut(place).unwrap() = value;
        let error = serde_json::from_value::<Policy>(policy).unwrap().validate().unwrap_err();
        assert!(error.0.contains(expected), "{place}: {error}");
    }
}

#[test]
fn steps_are_taken_one_at_a_time_and_the_last_is_final() {
    use MemberTlsStep::{Accept, Connect, Off, Required};
    let after = |from| -> Vec<MemberTlsStep> {
        let policy = |members| Policy { tls: Tls { members, ..Tls::default() }, ..Policy::default() };
        MemberTlsStep::ALL.iter().copied().filter(|to| policy(*to).validate_after(from).is_ok()).collect()
    };
    assert_eq!(after(Off), [Off, Accept]);
    assert_eq!(after(Accept), [Off, Accept, Connect]);
    assert_eq!(after(Connect), [Accept, Connect, Required]);
    assert_eq!(after(Required), [Required]);
}
