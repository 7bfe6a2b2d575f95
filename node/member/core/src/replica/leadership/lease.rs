//! The leader lease, which lets a leader serve reads locally.
//!
//! A follower that accepts a heartbeat promises not to vote for one election timeout. Its response echoes the time at
//! which the heartbeat was *sent*, on the leader's clock. The promise therefore lasts at least one election timeout
//! from that time. Once a quorum has promised, no other leader can be elected until the earliest of those promises
//! ends. The lease lasts 80% of the timeout, which tolerates clock rates that differ by 20%.
//!
//! # Invariants
//!
//! - Leases, promises and locks use a clock that keeps running while the machine is suspended, because the other
//!   members can elect a leader during that time.
//! - A read is checked against a time after its arrival. A pause between the check and the reply is harmless, because
//!   the read takes effect at the check, while its client was already waiting.
//! - A leader that starts a leadership transfer never uses its lease again in that term. A transfer bypasses the
//!   promises, and its request may still be in flight.

use std::collections::BTreeMap;
use std::time::Duration;

use annulus_types::id::MemberId;

use crate::bugs::{Bug, planted};
use crate::time::Instant;

/// The promises of followers that allow a leader to serve reads locally.
#[derive(Debug, Default)]
pub struct Lease {
    /// For each voter, when the latest heartbeat that it has accepted was sent.
    promised: BTreeMap<u64, Instant>,
    forfeited: bool,
}

impl Lease {
    /// Ends the lease for the rest of the term.
    pub fn forfeit(&mut self) {
        self.forfeited = true;
    }

    /// Records that `voter` accepted the heartbeat that was sent at `sent`.
    pub fn promise(&mut self, voter: MemberId, sent: Instant, now: Instant) {
        let sent = if planted(Bug::LeaseNotShortenedAfterPause) { now } else { sent.min(now) };
        let latest = self.promised.entry(voter.get()).or_default();
        *latest = sent.max(*latest);
    }

    /// Whether the lease holds at `now`. `voters` are the group's, or one half of them while its configuration is joint.
    pub fn holds(&self, now: Instant, leader: MemberId, voters: &[u64], election_timeout: Duration) -> bool {
        if self.forfeited {
            return false;
        }
        let others = voters.iter().filter(|voter| **voter != leader.get());
        let lease = election_timeout * 4 / 5;
        let promised = others.filter_map(|voter| self.promised.get(voter)).filter(|sent| now < **sent + lease);
        // The leader counts toward the majority only if it is in this half of a joint configuration.
        let needed = (voters.len() / 2 + 1).saturating_sub(usize::from(voters.contains(&leader.get())));
        promised.take(needed).count() == needed
    }

    /// Like [`Self::holds`], but also counts learners. Only for a planted bug.
    pub fn holds_with(&self, now: Instant, voters: &[u64], learners: &[u64], election_timeout: Duration) -> bool {
        let is_fresh =
            |id: &&u64| self.promised.get(id).is_some_and(|sent| now < *sent + election_timeout.mul_f64(0.8));
        let fresh = voters.iter().chain(learners).filter(is_fresh).count();
        !self.forfeited && fresh + 1 > voters.len() / 2
    }

    /// Returns whether a majority of `voters` has acknowledged a heartbeat sent at `since` or later. The leader always
    /// counts.
    pub fn has_quorum_since(&self, since: Instant, leader: MemberId, voters: &[u64]) -> bool {
        let answers = |id: &&u64| **id == leader.get() || self.promised.get(id).is_some_and(|sent| *sent >= since);
        voters.iter().filter(answers).count() > voters.len() / 2
    }

    /// Returns whether `voter` has acknowledged a heartbeat sent within the last `time`.
    pub fn responded_within(&self, now: Instant, voter: MemberId, time: Duration) -> bool {
        self.promised.get(&voter.get()).is_some_and(|sent| now.since(*sent) < time)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TIMEOUT: Duration = Duration::from_millis(500);

    fn member(number: u64) -> MemberId {
        MemberId::new(number).unwrap()
    }

    #[test]
    fn lease_lasts_80_percent_of_the_timeout_from_the_send_time() {
        let mut lease = Lease::default();
        let voters = [1, 2, 3];
        assert!(!lease.holds(Instant(0), member(1), &voters, TIMEOUT));
        lease.promise(member(2), Instant(1_000_000), Instant(1_300_000));
        assert!(lease.holds(Instant(1_399_999), member(1), &voters, TIMEOUT));
        assert!(!lease.holds(Instant(1_400_000), member(1), &voters, TIMEOUT));
    }

    #[test]
    fn with_five_voters_the_second_latest_promise_counts() {
        let mut lease = Lease::default();
        let voters = [1, 2, 3, 4, 5];
        lease.promise(member(2), Instant(1_000_000), Instant(1_000_000));
        assert!(!lease.holds(Instant(1_000_001), member(1), &voters, TIMEOUT));
        lease.promise(member(3), Instant(900_000), Instant(1_000_000));
        assert!(lease.holds(Instant(1_299_999), member(1), &voters, TIMEOUT));
        assert!(!lease.holds(Instant(1_300_000), member(1), &voters, TIMEOUT));
    }

    #[test]
    fn a_single_voter_always_holds_its_lease_until_it_forfeits_it() {
        let mut lease = Lease::default();
        assert!(lease.holds(Instant(7), member(1), &[1], TIMEOUT));
        lease.forfeit();
        assert!(!lease.holds(Instant(7), member(1), &[1], TIMEOUT));
    }

    #[test]
    fn only_fresh_heartbeats_count_toward_a_majority() {
        let mut lease = Lease::default();
        lease.promise(member(2), Instant(1_000), Instant(2_000));
        assert!(lease.has_quorum_since(Instant(1_000), member(1), &[1, 2]));
        assert!(!lease.has_quorum_since(Instant(1_001), member(1), &[1, 2]), "one of two");
        assert!(lease.has_quorum_since(Instant(1_001), member(1), &[1]), "the leader needs no other");
        assert!(!lease.has_quorum_since(Instant(1_001), member(1), &[3]), "a voter that never responded");
        lease.forfeit();
        assert!(lease.has_quorum_since(Instant(1_000), member(1), &[1, 2, 3]), "the check does not need a lease");
    }

    /// A joint configuration needs both halves, and the leader may be in only one.
    #[test]
    fn leader_does_not_count_in_a_half_that_excludes_it() {
        let mut lease = Lease::default();
        let (old, new) = ([1, 2, 3], [2, 3, 4]);
        lease.promise(member(2), Instant(1_000_000), Instant(1_000_000));
        assert!(lease.holds(Instant(1_399_999), member(1), &old, TIMEOUT), "itself and one more");
        assert!(!lease.holds(Instant(1_000_001), member(1), &new, TIMEOUT), "one of three");
        lease.promise(member(4), Instant(900_000), Instant(1_000_000));
        assert!(lease.holds(Instant(1_299_999), member(1), &new, TIMEOUT), "two of three");
        assert!(!lease.holds(Instant(1_300_000), member(1), &new, TIMEOUT), "the later of the two is not enough");
        assert!(!lease.holds(Instant(1_000_001), member(1), &[5], TIMEOUT), "the only voter is another member");
    }
}
