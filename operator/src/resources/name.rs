//! Names of members.
//!
//! # Why names are deterministic
//!
//! A name is a hash of the store's id and an ordinal, which is stored before it is used. A round that runs twice or
//! with stale data therefore creates no duplicates, and a volume of another store is never mistaken for ours.
//!
//! The name also identifies a pod or claim that has lost its labels, annotations or owner, so the operator can restore
//! them. Otherwise such a claim would count as lost data, and such a pod would outlive its cluster.

use std::collections::BTreeSet;

use sha2::{Digest, Sha256};

/// Has no vowels, to avoid forming words, and no digits that look like letters.
const ALPHABET: &[u8; 27] = b"bcdfghjklmnpqrstvwxz2456789";
/// Length of the name suffix.
const LETTERS: usize = 5;

/// Name, ordinal and zone of a member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberName {
    /// The name of the member, its pod and its volume.
    pub name: String,
    /// Sequence number within the cluster, starting at 1.
    pub ordinal: u64,
    /// The zone that it has to run in; `None`: any.
    pub zone: Option<String>,
}

/// Returns the name of the member with this ordinal.
///
/// There are 27^5 (14 million) suffixes, so two ordinals can collide. [`new_members`] skips an ordinal whose name is
/// taken.
pub fn member_name(cluster: &str, uid: &str, ordinal: u64) -> String {
    let digest = Sha256::digest(format!("{uid}/{ordinal}"));
    let mut rest = digest[..8].iter().fold(0_u64, |number, byte| number << 8 | u64::from(*byte));
    let mut name = format!("{cluster}-");
    for _ in 0..LETTERS {
        let letter = usize::try_from(rest % ALPHABET.len() as u64).expect("the index is below the alphabet's length");
        name.push(char::from(ALPHABET[letter]));
        rest /= ALPHABET.len() as u64;
    }
    name
}

/// Returns an endless sequence of new members after ordinal `last`.
///
/// Skips names for which `taken` is true: those of any pod, claim or member of the map. A skipped ordinal is never
/// used.
pub fn new_members(
    cluster: &str,
    uid: &str,
    last: u64,
    taken: impl Fn(&str) -> bool,
) -> impl Iterator<Item = MemberName> {
    let named = move |ordinal| MemberName { name: member_name(cluster, uid, ordinal), ordinal, zone: None };
    (last + 1..).map(named).filter(move |member| !taken(&member.name))
}

/// Number of ordinals that are tried to find the one for a name. Larger than any cluster.
const TRIED: u64 = 2000;

/// Returns the highest ordinal of any of `names`, but at least `last`. Names are hashes, so this searches by brute
/// force.
pub fn last_of_names(cluster: &str, uid: &str, last: u64, names: &BTreeSet<&str>) -> u64 {
    if names.is_empty() {
        return last;
    }
    let tried = last.saturating_add(1)..=last.saturating_add(TRIED);
    tried.rev().find(|ordinal| names.contains(member_name(cluster, uid, *ordinal).as_str())).unwrap_or(last)
}

/// Returns whether `name` belongs to an ordinal up to `last`. Always true if there are too many ordinals to try.
pub fn was_made(cluster: &str, uid: &str, last: u64, name: &str) -> bool {
    let first = last.saturating_sub(TRIED);
    first > 0 || (1..=last).any(|ordinal| member_name(cluster, uid, ordinal) == name)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::resources::tests::{UID, full};

    #[test]
    fn names_are_stable_across_releases() {
        let names: Vec<String> = (1..=3).map(|ordinal| member_name("demo", UID, ordinal)).collect();
        assert_eq!(names, ["demo-gwskl", "demo-xtr5c", "demo-r8ngz"]);
    }

    #[test]
    fn names_are_dns_labels_for_the_longest_cluster_name() {
        let cluster = "c".repeat(40);
        for ordinal in 1..=200 {
            let name = member_name(&cluster, UID, ordinal);
            let plain = name.bytes().all(|byte| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-');
            assert!(name.len() <= 63 && plain && !name.ends_with('-'), "{name}");
        }
        assert!(format!("{cluster}-members").len() <= 63);
    }

    #[test]
    fn taken_names_are_skipped() {
        let facts = full();
        let next = |taken: &dyn Fn(&str) -> bool| new_members(&facts.name, &facts.uid, 0, taken).next().unwrap();
        let first = next(&|_| false);
        assert_eq!(first, MemberName { name: member_name(&facts.name, &facts.uid, 1), ordinal: 1, zone: None });
        assert_eq!(next(&|name| name == first.name).ordinal, 2);
    }

    #[test]
    fn last_ordinal_is_recovered_from_names() {
        let names: Vec<String> = [3, 9, 4].iter().map(|ordinal| member_name("demo", UID, *ordinal)).collect();
        let names = names.iter().map(String::as_str).chain(["demo-other"]).collect();
        assert_eq!(last_of_names("demo", UID, 2, &names), 9);
        assert!(was_made("demo", UID, 9, &member_name("demo", UID, 9)) && !was_made("demo", UID, 9, "demo-other"));
        assert_eq!(last_of_names("demo", UID, 20, &names), 20);
        assert_eq!(last_of_names("demo", UID, 2, &BTreeSet::new()), 2);
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(20))]

        /// Occasionally two names collide, and an ordinal is skipped.
        #[test]
        fn a_thousand_members_have_a_thousand_names(uid in "[0-9a-f]{8}-[0-9a-f]{12}") {
            let (mut names, mut last) = (BTreeSet::new(), 0);
            for _ in 0..1000 {
                let member = new_members("demo", &uid, last, |name| names.contains(name)).next().unwrap();
                prop_assert!(member.ordinal > last);
                last = member.ordinal;
                prop_assert!(names.insert(member.name));
            }
            prop_assert!(last < 1010, "{last}");
        }
    }
}
