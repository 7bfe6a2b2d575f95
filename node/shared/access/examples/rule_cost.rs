//! Measures the check of one key, for a subject that has 10,000 rules.

use std::hint::black_box;
use std::time::Instant;

use annulus_access::{Can, Grant, Rule, RuleIndex, Subject};

const RULES: u32 = 10_000;
const ROUNDS: u32 = 100;

fn main() {
    let rule = |number| Rule {
        subjects: vec![Subject::user("alice")],
        allow: vec![Grant::keys(format!("teams/{number}/"), &[Can::Read])],
    };
    let index = RuleIndex::new(&(0..RULES).map(rule).collect::<Vec<_>>());
    let keys: Vec<_> = (0..RULES).map(|number| format!("teams/{}/key", number * 7919 % RULES)).collect();
    let started = Instant::now();
    for key in (0..ROUNDS).flat_map(|_| &keys) {
        assert!(black_box(&index).rights_of("alice").allows(Can::Read, key.as_bytes()));
    }
    println!("{:?} per request", started.elapsed() / (RULES * ROUNDS));
}
