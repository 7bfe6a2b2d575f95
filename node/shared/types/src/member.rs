//! States of members, and the limits of a store.

/// Maximum number of members in a map.
pub const MAX_MEMBERS: usize = 1000;
/// Maximum number of partitions. The number is always a power of two, at least 1.
pub const MAX_PARTITIONS: u32 = 4096;
/// Maximum number of replicas of a partition.
pub const MAX_REPLICATION_FACTOR: usize = 7;

/// Number of replicas with which a partition survives the loss of any one member.
const ENOUGH_REPLICAS: usize = 3;

/// Returns a warning with a remedy if the store has fewer than three replicas, but enough members for three.
///
/// `holders` is the number of members that can hold replicas: those that neither leave nor drain.
pub fn replica_advice(replication_factor: usize, holders: usize) -> Option<String> {
    let (has, risk) = match replication_factor {
        _ if holders < ENOUGH_REPLICAS => return None,
        1 => ("1 replica", "is lost, its keys are lost"),
        2 => ("2 replicas", "stops, its keys can't be written"),
        _ => return None,
    };
    Some(format!(
        "The store keeps only {has} of each key. If a member {risk}. `annulus members replicas {ENOUGH_REPLICAS}` adds replicas while the store serves \
         (for a StorageCluster: `spec.replicationFactor`)."
    ))
}

/// The life cycle state of a member.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MemberState {
    /// It receives its first replicas.
    Joining,
    /// It holds replicas.
    Active,
    /// Its replicas move to other members, and then it is removed.
    Leaving,
    /// Its replicas move to other members, but it stays a member.
    Draining,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_store_that_could_have_more_replicas_gets_advice() {
        for (factor, holders) in [(1, 1), (1, 2), (2, 2), (3, 3), (3, 5), (4, 9), (7, 7)] {
            assert_eq!(replica_advice(factor, holders), None, "{factor} on {holders}");
        }
        for (factor, holders, words) in [
            (1, 3, "only 1 replica of each key. If a member is lost"),
            (1, 9, "only 1 replica"),
            (2, 3, "only 2 replicas of each key. If a member stops"),
        ] {
            let advice = replica_advice(factor, holders).unwrap();
            assert!(advice.contains(words) && advice.contains("`annulus members replicas 3`"), "{advice}");
        }
    }
}
