//! The entries that a leader proposes without a request: the start of a partition, and those that are due because time has passed.

use std::time::Duration;

use crate::partition::Command;
use crate::replica::node::Node;
use crate::replica::records::Records;
use crate::replica::settings::ELECTION_TICKS;
use crate::time::Instant;

/// While any record has an expiry time, the partition clock is logged at least this often. This limits how far a new
/// leader's clock lags.
const RECORD_CLOCK_EVERY: Duration = Duration::from_secs(30);
/// The same while the leader or its majority is about to stop. A restart loses the time since the last entry.
const RECORD_CLOCK_BEFORE_STOP_EVERY: Duration = Duration::from_millis(500);
/// Delay between a deadline and the proposal of its `Expire` entry.
const EXPIRY_SLACK_MS: u64 = 50;

/// A leader's progress in expiring records and extending leases.
#[derive(Debug, Default)]
pub struct Expiry {
    /// Index of the latest `Start`, `Expire` or `ExtendLeases` entry that this leader has proposed.
    last_expiry_index: u64,
    /// Term in which this leader has extended every lease by its whole length; 0 after a long pause.
    leases_extended_in_term: u64,
}

impl Expiry {
    /// Forgets the entry in flight.
    pub fn leadership_changed(&mut self) {
        self.last_expiry_index = 0;
    }

    /// Notes that the lane has processed `ticks` ticks at once.
    pub fn tick(&mut self, ticks: u32) {
        if ticks >= ELECTION_TICKS {
            // The process was paused, so lock holders may have failed to renew. Extend their leases again.
            self.leases_extended_in_term = 0;
        }
    }

    /// Proposes an `Expire` entry when records are due or the clock must be logged. Only one is in flight at a time.
    /// Remaining records are expired after it is applied.
    ///
    /// A leader that is new or was paused first proposes `ExtendLeases`, because holders could not renew in the
    /// meantime.
    ///
    /// `may_stop`: this leader, or a voter that its majority needs, is probably about to stop.
    pub fn propose(&mut self, node: &mut Node, records: &Records, now: Instant, may_stop: bool) {
        if !node.leads() || !node.holds_own_term() || self.last_expiry_index > node.applied().index {
            return;
        }
        if records.awaits_start(node) && !records.is_damaged() {
            let proposed = records.propose(node, now, Command::Start(node.first_version()));
            self.last_expiry_index = proposed.map_or(0, |position| position.index);
            return;
        }
        let extends = self.leases_extended_in_term != node.term() && records.machine().has_leases();
        let next = records.machine().next_expiry_ms();
        if !extends {
            self.leases_extended_in_term = node.term();
        }
        if next == u64::MAX {
            return;
        }
        let clock_ms = records.clock_ms(now);
        let recorded = u128::from(clock_ms.saturating_sub(records.machine().clock_ms()));
        let interval = if may_stop { RECORD_CLOCK_BEFORE_STOP_EVERY } else { RECORD_CLOCK_EVERY };
        let is_due = clock_ms >= next.saturating_add(EXPIRY_SLACK_MS) || recorded >= interval.as_millis();
        if !(extends || is_due) {
            return;
        }
        let command = if extends { Command::ExtendLeases } else { Command::Expire };
        // The proposal fails during a leadership transfer. The next leader repeats it.
        if let Some(position) = records.propose(node, now, command) {
            self.last_expiry_index = position.index;
            self.leases_extended_in_term = node.term();
        }
    }
}
