//! Compares the binary search with a naive evaluation of the rules.

use annulus_access::{Can, Grant, Rights, Rule, RuleIndex, Subject};
use proptest::prelude::*;

proptest! {
    #[test]
    fn a_name_is_allowed_if_it_starts_with_a_prefix(
        prefixes in prop::collection::vec("[ab/]{0,4}", 0..8),
        requested in "[ab/]{0,2}",
        rest in "[ab/]{0,4}",
    ) {
        let grants: Vec<_> = prefixes.iter().map(|prefix| Grant::keys(prefix, &[Can::Read])).collect();
        let (rights, name) = (Rights::of(&grants), format!("{requested}{rest}"));
        let is_allowed = prefixes.iter().any(|prefix| name.starts_with(prefix));
        for can in Can::ALL {
            prop_assert_eq!(rights.allows(can, name.as_bytes()), is_allowed && can == Can::Read);
        }
        prop_assert_eq!(rights.covers(&Grant::keys(&name, &[Can::Read])), is_allowed);
        let parts = rights.within(Can::Read, requested.as_bytes());
        prop_assert!(parts.is_sorted() && parts.iter().all(|part| part.starts_with(requested.as_bytes())));
        prop_assert_eq!(parts.iter().filter(|part| name.as_bytes().starts_with(part)).count(), usize::from(is_allowed));
    }
}

#[test]
fn a_subject_has_the_sum_of_its_rules() {
    let rule = |subject, prefix| Rule { subjects: vec![subject], allow: vec![Grant::keys(prefix, &[Can::Read])] };
    let account = Subject::service_account;
    let index = RuleIndex::new(&[
        rule(account("shop", "orders"), "a"),
        rule(account("other", "orders"), "b"),
        rule(Subject::user("orders"), "c"),
        rule(account("shop", "orders"), "d"),
    ]);
    assert_eq!(index.rights_of("system:serviceaccount:shop:orders").within(Can::Read, b""), [b"a", b"d"]);
    assert!(index.rights_of("shop").is_empty());
}
