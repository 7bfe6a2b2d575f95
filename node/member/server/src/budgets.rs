//! Memory budgets for requests, responses and lanes, derived from the memory limit of the process.
//!
//! A member copies each value several times: for its log, its disk, and each follower. So bodies get only a sixteenth
//! of the limit. Each copy has a budget too:
//!
//! ```text
//!  bodies ─▶ queued_writes ─▶ proposed ─┬─▶ overlay, history, log
//!                                       └─▶ links ─▶ (follower) queued_appends ─▶ undurable ─▶ overlay, history, log
//! ```

use annulus_core::flow;
use annulus_core::lane::LogBudget;
use annulus_core::partition::MAX_VALUE_BYTES;
use annulus_http::MemoryLimit;
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Unit;

use crate::metrics::Metrics;

const MIB: usize = 1024 * 1024;
/// Share of the memory limit that a lane needs. With more lanes, their budgets together could exceed the limit.
const MEMORY_PER_LANE: usize = 256 * MIB;
/// Share of the memory limit for one watch. An idle watch needs a fraction of it.
const MEMORY_PER_WATCH: usize = 128 * 1024;
const MAX_WATCHES: usize = 65_536;

/// The memory for each purpose, in bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Budgets {
    /// The memory that the process may use; `None` if the system does not report it.
    pub limit: Option<MemoryLimit>,
    /// Bodies of requests and responses.
    pub bodies: usize,
    /// Replies to listings that are in flight.
    pub replies: usize,
    /// Upper bound on [`LaneBudgets::cache`].
    pub cache: usize,
    /// Frames that wait to be sent, for all other members together.
    pub links: usize,
    /// The latest changes of all lanes together, from which watches continue.
    pub history: usize,
    /// Recent events that watches share. Large events can take four times as much again while they are unread.
    pub recent_events: usize,
    /// Number of watches.
    pub watches: usize,
}

/// The memory for each purpose in one lane, in bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LaneBudgets {
    /// Data that passes through the lane.
    pub flow: flow::Budgets,
    /// Cache of the redb file, unless the configuration has a size. A checkpoint needs half as much again to sort its writes.
    pub cache: usize,
    /// Changes since the last checkpoint, unless the configuration has a size.
    pub overlay: usize,
    /// Applied entries that are kept for followers that lag.
    pub log: LogBudget,
}

#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
struct Labels {
    purpose: &'static str,
}

impl Budgets {
    /// Returns the budgets for the memory limit of this process.
    pub fn of_process() -> Self {
        Self::of(MemoryLimit::of_process())
    }

    /// The budgets under a limit. Two of the largest values always fit, so that each value can be written, read and listed.
    fn of(limit: Option<MemoryLimit>) -> Self {
        let all = limit.map_or(usize::MAX, |limit| usize::try_from(limit.bytes).unwrap_or(usize::MAX));
        let bodies = (all / 16).clamp(2 * MAX_VALUE_BYTES, 256 * MIB);
        Self {
            limit,
            bodies,
            replies: (all / 32).clamp(MAX_VALUE_BYTES + 2 * MIB, 64 * MIB),
            cache: (all / 32).clamp(4 * MIB, 64 * MIB),
            links: (all / 8).clamp(16 * MIB, 512 * MIB),
            history: (all / 32).clamp(2 * MIB, 32 * MIB),
            recent_events: (all / 128).clamp(2 * MIB, 16 * MIB),
            watches: (all / MEMORY_PER_WATCH).min(MAX_WATCHES),
        }
    }

    /// Returns the default number of lanes: one for every two cores, if the memory limit has room for them.
    pub fn lanes(&self, cores: usize) -> usize {
        (cores / 2).min(self.limit_bytes() / MEMORY_PER_LANE).max(1)
    }

    /// Returns the number of lanes of a new volume on this machine.
    pub fn new_lanes(&self, configured: Option<usize>) -> usize {
        configured.unwrap_or_else(|| self.lanes(std::thread::available_parallelism().map_or(1, usize::from)))
    }

    /// Returns the budgets of each lane, if the member has this number of lanes.
    pub fn of_lane(&self, lanes: usize) -> LaneBudgets {
        let share = self.limit_bytes() / lanes.max(1);
        let proposed = (share / 64).clamp(MIB, 256 * MIB);
        let segment = (share / 24).clamp(4 * MIB, 256 * MIB);
        let log = LogBudget {
            everyone_bytes: (share / 128).clamp(MIB, 4 * MIB),
            needed_bytes: (share / 16).clamp(4 * MIB, 64 * MIB),
        };
        LaneBudgets {
            flow: flow::Budgets::new(proposed, segment, log),
            cache: self.cache.min(share / 6).max(4 * MIB),
            overlay: (share / 32).clamp(2 * MIB, 32 * MIB),
            log,
        }
    }

    fn limit_bytes(&self) -> usize {
        self.limit.map_or(usize::MAX, |limit| usize::try_from(limit.bytes).unwrap_or(usize::MAX))
    }

    /// Logs the budgets.
    pub fn log(&self) {
        let Self { limit, bodies, replies, .. } = self;
        let bytes = limit.map(|limit| limit.bytes);
        let is_of_container = limit.is_some_and(|limit| limit.is_of_group);
        tracing::info!(limit = bytes, is_of_container, bodies, replies, "memory budgets in bytes");
    }

    /// Adds the budgets to the metrics.
    pub fn register(&self, metrics: &Metrics) {
        let budgets = Family::<Labels, Gauge>::default();
        let limit = self.limit.map(|limit| ("process", usize::try_from(limit.bytes).unwrap_or(usize::MAX)));
        for (purpose, bytes) in [("bodies", self.bodies), ("replies", self.replies)].into_iter().chain(limit) {
            budgets.get_or_create(&Labels { purpose }).set(i64::try_from(bytes).unwrap_or(i64::MAX));
        }
        let help = "Memory budgets of the process, of HTTP bodies, and of listing replies in flight";
        metrics.register(|registry| registry.register_with_unit("memory_budget", help, Unit::Bytes, budgets));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(mib: usize) -> (usize, usize) {
        let budgets = Budgets::of(Some(MemoryLimit { bytes: (mib * MIB) as u64, is_of_group: true }));
        (budgets.bodies / MIB, budgets.replies / MIB)
    }

    #[test]
    fn budgets_follow_the_limit_and_leave_room_for_the_largest_value() {
        assert_eq!([64, 256, 1024, 64 * 1024].map(of), [(16, 10), (16, 10), (64, 32), (256, 64)]);
        let unlimited = Budgets::of(None);
        assert_eq!((unlimited.bodies / MIB, unlimited.replies / MIB), (256, 64));
    }

    #[test]
    fn lanes_use_little_memory_in_small_containers() {
        let lane = |mib: u64| {
            let budgets = Budgets::of(Some(MemoryLimit { bytes: mib << 20, is_of_group: true }));
            (budgets.cache / MIB, budgets.of_lane(1).overlay / MIB)
        };
        assert_eq!([64, 256, 1024, 2048, 64 * 1024].map(lane), [(4, 2), (8, 8), (32, 32), (64, 32), (64, 32)]);
    }

    #[test]
    fn the_budgets_of_all_lanes_fit_the_limit_on_a_large_machine() {
        for mib in (256..=16 * 1024).step_by(32) {
            let budgets = Budgets::of(Some(MemoryLimit { bytes: (mib * MIB) as u64, is_of_group: true }));
            let Budgets { bodies, replies, links, history, .. } = budgets;
            let lanes = budgets.lanes(128);
            let LaneBudgets { flow, cache, overlay, log } = budgets.of_lane(lanes);
            // The active and the frozen overlay can each reach twice their size.
            let changes = flow.unapplied + 4 * overlay + log.everyone_bytes + log.needed_bytes;
            let lane = cache + cache / 2 + flow.queued_writes + flow.queued_appends + changes;
            assert!(bodies + replies + links + history + lanes * lane <= mib * MIB * 9 / 10, "{mib} MiB");
        }
    }

    #[test]
    fn with_enough_memory_two_cores_share_a_lane() {
        let budgets = Budgets::of(Some(MemoryLimit { bytes: 8 << 30, is_of_group: true }));
        assert_eq!([1, 2, 8, 64].map(|cores| budgets.lanes(cores)), [1, 1, 4, 32]);
        assert_eq!(Budgets::of(None).lanes(64), 32);
    }

    #[test]
    fn budgets_are_exported() {
        let metrics = Metrics::new();
        Budgets::of(Some(MemoryLimit { bytes: 256 << 20, is_of_group: true })).register(&metrics);
        let text = metrics.encode().unwrap();
        for line in [
            r#"annulus_memory_budget_bytes{purpose="process"} 268435456"#,
            r#"annulus_memory_budget_bytes{purpose="bodies"} 16777216"#,
        ] {
            assert!(text.contains(line), "{line}\nin\n{text}");
        }
    }
}
