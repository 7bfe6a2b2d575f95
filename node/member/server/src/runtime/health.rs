//! The damage and the checks of a lane's replicas, for the log, the status and the metrics.

use std::collections::{BTreeMap, BTreeSet};

use annulus_core::id::GroupId;
use annulus_core::replica::{Damage, Divergences, Replica};
use annulus_core::time::Instant;

/// A summary of a lane's replicas, as of its last tick.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct LaneHealth {
    /// The latest damage of each replica, and whether it is repaired.
    pub damage: BTreeMap<GroupId, (Damage, bool)>,
    /// Groups whose replicas differed at their last check, without a majority that agreed.
    pub disputed: BTreeSet<GroupId>,
    /// The oldest last complete check, in milliseconds since 1970. `None` if the lane has no partition, and `Some(None)` if
    /// one has had no such check.
    pub checked_ms: Option<Option<u64>>,
    pub divergences: Divergences,
}

impl LaneHealth {
    pub(super) fn of<'a>(replicas: impl Iterator<Item = &'a Replica>, now: Instant) -> Self {
        let mut health = Self::default();
        for replica in replicas {
            health.divergences.add(replica.divergences(now));
            if let Some(damage) = replica.damage() {
                health.damage.insert(replica.group(), (damage.clone(), !replica.is_damaged()));
            }
            let Some(checks) = replica.checks() else { continue };
            if checks.last.as_ref().is_some_and(|verdict| verdict.is_disputed) {
                health.disputed.insert(replica.group());
            }
            health.checked_ms = Some(health.checked_ms.map_or(checks.complete_ms, |old| old.min(checks.complete_ms)));
        }
        health
    }

    /// Logs the changes since an earlier summary. `None` at startup, when earlier repairs are not news.
    pub(super) fn log_changes(&self, earlier: Option<&Self>) {
        for (group, (damage, is_repaired)) in &self.damage {
            let known = earlier.and_then(|earlier| earlier.damage.get(group));
            let known = known.filter(|(known, _)| known.generation == damage.generation);
            if earlier.is_none() && *is_repaired {
                continue;
            }
            if known.is_none() {
                let reason = &damage.reason;
                tracing::error!(%group, reason, "a replica is damaged; it stops until its leader has copied it again");
            }
            if *is_repaired && known.is_none_or(|(_, was_repaired)| !was_repaired) {
                tracing::info!(%group, "the damaged replica is repaired");
            }
        }
        for group in self.disputed.iter().filter(|group| earlier.is_none_or(|old| !old.disputed.contains(group))) {
            tracing::error!(%group, "the replicas differ, and no majority agrees; nothing is changed");
        }
    }
}
