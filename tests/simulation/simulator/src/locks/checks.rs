//! Checks the history of lock operations and fenced writes.
//!
//! Responses can be delayed, so the checks use only certain facts. A token definitely holds its lock from the response
//! that granted it until the client's own lease deadline. It has definitely lost the lock once any client has received
//! a response that implies this.

use std::collections::{BTreeMap, BTreeSet};

use annulus_core::id::GroupId;
use annulus_core::map::Map;
use annulus_core::partition;
use annulus_core::partition::lock::{Holder, Mode, Outcome};

use super::observations::Observations;
use super::record::{AcquisitionId, Action, Answer, Call, LockCondition, Record, owner_of};
use super::violation::Violation;
use crate::history::{History, Write, WriteId};
use crate::names::key_name;

/// The shortest fraction of a wait that passes in real time. The fastest clock runs at 1.1 times real time.
const SHORTEST_WAIT_PER_MILLE: u64 = 900;
/// The highest rate of a partition's clock, relative to real time.
const FASTEST_PER_MILLE: u64 = 1100;

/// An interval in which a client relies on holding a lock.
#[derive(Debug, Clone, Copy)]
struct Lease {
    token: u64,
    acquisition: AcquisitionId,
    from: u64,
    until: u64,
}

/// Checks all locks of a run. `versions` contains the observed version of each write.
pub fn check(
    record: &Record,
    observations: &Observations,
    history: &History,
    versions: &BTreeMap<WriteId, u64>,
    map: &Map,
) -> Result<(), Violation> {
    let locks: BTreeSet<usize> = record.acquisitions.iter().map(|acquisition| acquisition.lock).collect();
    for lock in locks {
        let checker = Checker::new(lock, record);
        checker.check_owners(observations)?;
        checker.check_order()?;
        checker.check_overlaps()?;
        checker.check_ends()?;
        checker.check_losses()?;
        checker.check_conditions()?;
        checker.check_waits()?;
        check_fences(lock, history, versions, map)?;
        checker.check_refusals(history, map)?;
    }
    Ok(())
}

/// Counts the acquires that kept the queue position of an earlier attempt.
pub fn places_found_again(record: &Record, observations: &Observations) -> u64 {
    let found = |call: &&Call| match &call.answer {
        Some(Answer { sent, outcome: Outcome::Granted { token, .. }, .. }) => {
            observations.was_known(record.acquisitions[call.acquisition].lock, *token, *sent)
        }
        _ => false,
    };
    record.calls.iter().filter(found).count() as u64
}

/// The history of one lock.
struct Checker<'a> {
    lock: usize,
    record: &'a Record,
    /// All calls that got a response.
    calls: Vec<(&'a Call, &'a Answer)>,
    /// The acquisition to which each token was granted.
    acquisitions: BTreeMap<u64, AcquisitionId>,
    leases: Vec<Lease>,
    /// The client's lease deadline for each token, ignoring releases.
    deadlines: BTreeMap<u64, u64>,
    /// The earliest time at which each token was known to have lost the lock.
    ended: BTreeMap<u64, u64>,
}

impl<'a> Checker<'a> {
    fn new(lock: usize, record: &'a Record) -> Self {
        let of_lock = record.calls.iter().filter(|call| record.acquisitions[call.acquisition].lock == lock);
        let calls: Vec<_> = of_lock.clone().filter_map(|call| Some((call, call.answer.as_ref()?))).collect();
        let mut released: BTreeMap<u64, u64> = BTreeMap::new();
        for call in of_lock {
            if let Action::Release { token } = call.action {
                released.entry(token).or_insert(call.invoked);
            }
        }
        let (mut acquisitions, mut leases) = (BTreeMap::new(), Vec::new());
        let (mut deadlines, mut ended) = (BTreeMap::new(), BTreeMap::new());
        for (call, answer) in &calls {
            match (call.action, &answer.outcome) {
                (Action::Acquire, &Outcome::Granted { token, .. })
                | (Action::Renew { token }, Outcome::Renewed { .. }) => {
                    acquisitions.entry(token).or_insert(call.acquisition);
                    let until = released.get(&token).map_or(answer.until, |released| answer.until.min(*released));
                    let longest = deadlines.entry(token).or_insert(answer.until);
                    *longest = answer.until.max(*longest);
                    leases.push(Lease { token, acquisition: call.acquisition, from: answer.returned, until });
                }
                (Action::Renew { token } | Action::Release { token }, Outcome::NotHeld { .. } | Outcome::Released) => {
                    let known = ended.entry(token).or_insert(answer.returned);
                    *known = answer.returned.min(*known);
                }
                _ => {}
            }
        }
        leases.sort_by_key(|lease| lease.from);
        let mut checker = Self { lock, record, calls, acquisitions, leases, deadlines, ended };
        checker.end_by_successors();
        checker
    }

    fn is_exclusive(&self, acquisition: AcquisitionId) -> bool {
        self.record.acquisitions[acquisition].mode == Mode::Exclusive
    }

    /// A grant implies that all older, incompatible tokens have lost the lock.
    fn end_by_successors(&mut self) {
        for newer in self.leases.clone() {
            let ends = |token: u64, acquisition: AcquisitionId| {
                token < newer.token && (self.is_exclusive(acquisition) || self.is_exclusive(newer.acquisition))
            };
            let over: Vec<u64> =
                self.acquisitions.iter().filter(|(t, w)| ends(**t, **w)).map(|(token, _)| *token).collect();
            for token in over {
                let known = self.ended.entry(token).or_insert(newer.from);
                *known = newer.from.min(*known);
            }
        }
    }

    /// Checks that all responses and replicas agree on the owner of each token.
    fn check_owners(&self, observations: &Observations) -> Result<(), Violation> {
        let lock = self.lock;
        let wrong = |by: &Holder| {
            let known = self
                .acquisitions
                .get(&by.token)
                .map(|acquisition| owner_of(self.record.acquisitions[*acquisition].client));
            let known = known.or_else(|| observations.owner(lock, by.token).cloned());
            known.is_some_and(|owner| owner != by.owner)
        };
        for (call, answer) in &self.calls {
            match &answer.outcome {
                Outcome::Granted { token, .. } => {
                    let shown = observations.owner(lock, *token);
                    let owner = owner_of(self.record.acquisitions[call.acquisition].client);
                    if self.acquisitions[token] != call.acquisition || shown.is_some_and(|shown| *shown != owner) {
                        return Err(Violation::TwoOwners { lock, token: *token });
                    }
                }
                Outcome::Held { by, .. } | Outcome::NotHeld { by: Some(by) } if wrong(by) => {
                    return Err(Violation::WrongHolder { lock, token: by.token, owner: by.owner.clone() });
                }
                _ => {}
            }
        }
        Ok(())
    }

    /// Checks that tokens increase in grant order. A waiter's `valid_ms` includes its wait, which gives a lower bound
    /// on the time of the grant.
    fn check_order(&self) -> Result<(), Violation> {
        let mut granted_by: Vec<(u64, u64)> = Vec::new();
        let mut granted_after: Vec<(u64, u64)> = Vec::new();
        for (call, answer) in &self.calls {
            if let Outcome::Granted { token, valid_ms } = answer.outcome {
                let waited_ms = valid_ms.saturating_sub(self.record.acquisitions[call.acquisition].ttl_ms);
                let not_before = match waited_ms {
                    0 => call.invoked,
                    // Both ends were rounded to whole milliseconds.
                    waited_ms => answer.sent + (waited_ms - 1) * 1_000_000 / FASTEST_PER_MILLE,
                };
                granted_by.push((answer.returned, token));
                granted_after.push((not_before, token));
            }
        }
        granted_by.sort_unstable();
        granted_after.sort_unstable();
        let (mut highest, mut granted_by) = (0, granted_by.into_iter().peekable());
        for (not_before, token) in granted_after {
            while let Some((_, before)) = granted_by.next_if(|(returned, _)| *returned < not_before) {
                highest = highest.max(before);
            }
            if token < highest {
                return Err(Violation::Overtaken { lock: self.lock, token, by: highest });
            }
        }
        Ok(())
    }

    fn check_overlaps(&self) -> Result<(), Violation> {
        let mut open: Vec<Lease> = Vec::new();
        for lease in self.leases.iter().filter(|lease| lease.from < lease.until) {
            open.retain(|earlier| earlier.until > lease.from);
            let collides = |earlier: &&Lease| {
                earlier.token != lease.token
                    && (self.is_exclusive(earlier.acquisition)
                        || self.is_exclusive(lease.acquisition)
                        || earlier.acquisition == lease.acquisition)
            };
            if let Some(earlier) = open.iter().find(collides) {
                let (first, second) = (earlier.token, lease.token);
                return Err(Violation::Overlap { lock: self.lock, first, second, at: lease.from });
            }
            open.push(*lease);
        }
        Ok(())
    }

    /// Checks that a token is never reported as a holder after it has lost the lock.
    fn check_ends(&self) -> Result<(), Violation> {
        for (call, answer) in &self.calls {
            let token = match (&answer.outcome, call.action) {
                (Outcome::Granted { token, .. }, _) => *token,
                (Outcome::Renewed { .. }, Action::Renew { token }) => token,
                (Outcome::Held { by, .. } | Outcome::NotHeld { by: Some(by) }, _) => by.token,
                _ => continue,
            };
            if let Some(ended) = self.ended.get(&token).filter(|ended| **ended < call.invoked) {
                let (lock, invoked) = (self.lock, call.invoked);
                return Err(Violation::Revived { lock, token, ended: *ended, invoked });
            }
        }
        Ok(())
    }

    /// Checks that no client loses a lock before its lease deadline.
    fn check_losses(&self) -> Result<(), Violation> {
        let not_held = self.calls.iter().filter_map(|(call, answer)| match (call.action, &answer.outcome) {
            (Action::Renew { token }, Outcome::NotHeld { .. }) => Some((token, answer.returned)),
            // An earlier attempt may have released the lock.
            (Action::Release { token }, Outcome::NotHeld { .. }) if call.attempts == 1 => {
                Some((token, answer.returned))
            }
            _ => None,
        });
        let refused = self
            .record
            .refused
            .iter()
            .filter(|refused| self.record.acquisitions[refused.acquisition].lock == self.lock);
        for (token, returned) in not_held.chain(refused.map(|refused| (refused.token, refused.returned))) {
            let until = self.deadlines.get(&token).copied().unwrap_or(0);
            if returned < until {
                return Err(Violation::LostEarly { lock: self.lock, token, returned, until });
            }
        }
        Ok(())
    }

    /// Checks that transactions evaluated their lock conditions correctly.
    fn check_conditions(&self) -> Result<(), Violation> {
        let lock = self.lock;
        for condition_result in self
            .record
            .conditions
            .iter()
            .filter(|condition_result| self.record.acquisitions[condition_result.acquisition].lock == lock)
        {
            let LockCondition { token, invoked, returned, is_held, .. } = *condition_result;
            let ended = self.ended.get(&token).copied().unwrap_or(u64::MAX);
            let until = self.deadlines.get(&token).copied().unwrap_or(0);
            if is_held && ended < invoked {
                return Err(Violation::Revived { lock, token, ended, invoked });
            }
            if !is_held && returned < until {
                return Err(Violation::LostEarly { lock, token, returned, until });
            }
        }
        Ok(())
    }

    fn check_waits(&self) -> Result<(), Violation> {
        for (call, answer) in &self.calls {
            let wait_ms = self.record.acquisitions[call.acquisition].wait_ms;
            let after_us = answer.returned - answer.sent;
            if matches!(answer.outcome, Outcome::Held { .. }) && after_us < wait_ms * SHORTEST_WAIT_PER_MILLE {
                return Err(Violation::WaitCutShort { lock: self.lock, wait_ms, after_us });
            }
        }
        Ok(())
    }

    /// Checks that a write is rejected as stale only if a newer token was sent to the same partition.
    fn check_refusals(&self, history: &History, map: &Map) -> Result<(), Violation> {
        let lock = self.lock;
        for refused in
            self.record.refused.iter().filter(|refused| self.record.acquisitions[refused.acquisition].lock == lock)
        {
            let group = group_of(map, refused.key);
            let is_newer = |write: &Write| {
                let fence = write.fence.filter(|fence| fence.lock == lock && Some(fence.token) == refused.newest);
                fence.is_some() && write.invoked < refused.returned && group_of(map, write.key) == group
            };
            let newer = refused.newest.is_some_and(|newest| newest > refused.token);
            if !newer || !history.writes.iter().any(is_newer) {
                let (token, newest) = (refused.token, refused.newest);
                return Err(Violation::WronglyRejected { lock, token, newest });
            }
        }
        Ok(())
    }
}

fn group_of(map: &Map, key: usize) -> GroupId {
    map.partition_of(key_name(key).bytes()).group()
}

/// Checks that in each partition, no write with an older token follows one with a newer token, either by version or in
/// real time.
fn check_fences(lock: usize, history: &History, versions: &BTreeMap<WriteId, u64>, map: &Map) -> Result<(), Violation> {
    let mut groups: BTreeMap<GroupId, Vec<(WriteId, &Write, u64)>> = BTreeMap::new();
    for (id, write) in history.writes.iter().enumerate().filter(|(_, write)| !write.refused) {
        if let Some(fence) = write.fence.filter(|fence| fence.lock == lock) {
            let id = WriteId::try_from(id).expect("few writes");
            groups.entry(group_of(map, write.key)).or_default().push((id, write, fence.token));
        }
    }
    for (group, writes) in groups {
        let mut by_version: Vec<(u64, u64)> =
            writes.iter().filter_map(|(id, _, token)| Some((*versions.get(id)?, *token))).collect();
        by_version.sort_unstable();
        if let Some(pair) = by_version.windows(2).find(|pair| pair[0].1 > pair[1].1) {
            return Err(Violation::OldTokenWrote { group, lock, older: pair[1].1, newer: pair[0].1 });
        }
        let returned = |write: &Write| match write.answer {
            Some((_, partition::Outcome::IdempotencyConflict)) => None,
            Some((returned, _)) => Some(returned),
            None => write.committed.map(|(returned, _)| returned),
        };
        let passed = writes.iter().filter_map(|(_, write, token)| Some((returned(write)?, write.invoked, *token)));
        let passed: Vec<(u64, u64, u64)> = passed.collect();
        for (_, invoked, older) in &passed {
            if let Some((.., newer)) = passed.iter().find(|(returned, _, token)| returned < invoked && token > older) {
                return Err(Violation::OldTokenWrote { group, lock, older: *older, newer: *newer });
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::ops::Range;

    use bytes::Bytes;

    use super::*;
    use crate::history::{Change, Fence};
    use crate::locks::plan::{Intent, Plan};
    use crate::locks::record::Refused;
    use crate::node::Member;
    use crate::scenario::Scenario;
    use crate::world::first_map;

    /// A scripted history of two clients and one lock.
    struct Fixture {
        record: Record,
        history: History,
        versions: BTreeMap<WriteId, u64>,
    }

    impl Fixture {
        fn new(mode: Mode) -> Self {
            let intent = Intent { mode, ttl_ms: 1000, wait_ms: 2000, ..Plan::order(0) };
            let mut record = Record::default();
            for client in 0..2 {
                record.begin(client, &intent);
            }
            Self { record, history: History::default(), versions: BTreeMap::new() }
        }

        /// Records a call with times in milliseconds. The client relies on a lease for 800 ms.
        fn call(&mut self, acquisition: AcquisitionId, action: Action, times_ms: Range<u64>, outcome: Outcome) {
            let (sent, returned) = (times_ms.start * 1000, times_ms.end * 1000);
            let call = self.record.call(sent, acquisition, action);
            self.record.calls[call].attempts = 1;
            self.record.calls[call].answer = Some(Answer { sent, returned, outcome, until: sent + 800_000 });
        }

        fn granted(&mut self, acquisition: AcquisitionId, token: u64, times_ms: Range<u64>, waited_ms: u64) {
            self.call(acquisition, Action::Acquire, times_ms, Outcome::Granted { token, valid_ms: 1000 + waited_ms });
        }

        /// Records a successful fenced write.
        fn wrote(&mut self, token: u64, times_ms: Range<u64>, version: u64) {
            let fence = Some(Fence { lock: 0, token });
            let change = Change::Put { ttl_ms: None };
            let id = self.history.invoke(times_ms.start * 1000, 0, partition::Condition::Always, change, fence);
            self.history.answer(
                id,
                times_ms.end * 1000,
                partition::Outcome::Written { version, created: false, ttl_ms: None },
            );
            self.versions.insert(id, version);
        }

        fn check(&self) -> Result<(), Violation> {
            let scenario = Scenario::quiet(1);
            let map = first_map(&scenario, &[Member::new(0, &scenario)]);
            check(&self.record, &Observations::default(), &self.history, &self.versions, &map)
        }
    }

    #[test]
    fn accepts_sequential_holders() {
        let mut fixture = Fixture::new(Mode::Exclusive);
        fixture.granted(0, 5, 0..10, 0);
        fixture.wrote(5, 20..30, 6);
        fixture.call(0, Action::Release { token: 5 }, 300..310, Outcome::Released);
        fixture.granted(1, 7, 100..320, 200);
        fixture.wrote(7, 330..340, 8);
        assert_eq!(fixture.check(), Ok(()));
    }

    #[test]
    fn detects_overlapping_exclusive_holders() {
        for (mode, is_right) in [(Mode::Exclusive, false), (Mode::Shared, true)] {
            let mut fixture = Fixture::new(mode);
            fixture.granted(0, 5, 0..10, 0);
            fixture.granted(1, 7, 600..610, 0);
            let overlap = Violation::Overlap { lock: 0, first: 5, second: 7, at: 610_000 };
            assert_eq!(fixture.check(), if is_right { Ok(()) } else { Err(overlap) });
        }
    }

    #[test]
    fn detects_a_token_issued_twice() {
        let mut fixture = Fixture::new(Mode::Exclusive);
        fixture.granted(0, 5, 0..10, 0);
        fixture.granted(1, 5, 2000..2010, 0);
        assert_eq!(fixture.check(), Err(Violation::TwoOwners { lock: 0, token: 5 }));
    }

    #[test]
    fn detects_an_overtaken_waiter() {
        let mut fixture = Fixture::new(Mode::Exclusive);
        fixture.granted(0, 7, 0..10, 0);
        fixture.granted(1, 5, 1500..1510, 0);
        assert_eq!(fixture.check(), Err(Violation::Overtaken { lock: 0, token: 5, by: 7 }));
        let mut fixture = Fixture::new(Mode::Exclusive);
        fixture.granted(0, 7, 10..20, 0);
        fixture.granted(1, 5, 0..1510, 1500);
        assert_eq!(fixture.check(), Err(Violation::Overtaken { lock: 0, token: 5, by: 7 }));
    }

    #[test]
    fn detects_a_revived_lease() {
        let mut fixture = Fixture::new(Mode::Exclusive);
        fixture.granted(0, 5, 0..10, 0);
        fixture.granted(1, 7, 1100..1110, 0);
        fixture.call(0, Action::Renew { token: 5 }, 2500..2510, Outcome::Renewed { valid_ms: 1000 });
        let revived = Violation::Revived { lock: 0, token: 5, ended: 1_110_000, invoked: 2_500_000 };
        assert_eq!(fixture.check(), Err(revived));
    }

    #[test]
    fn detects_a_lease_that_ends_early() {
        for action in [Action::Renew { token: 5 }, Action::Release { token: 5 }] {
            let mut fixture = Fixture::new(Mode::Exclusive);
            fixture.granted(0, 5, 0..10, 0);
            fixture.call(0, action, 300..310, Outcome::NotHeld { by: None });
            let early = Violation::LostEarly { lock: 0, token: 5, returned: 310_000, until: 800_000 };
            assert_eq!(fixture.check(), Err(early));
        }
    }

    #[test]
    fn detects_a_wait_that_ends_early() {
        let held = || {
            let by = Holder { token: 5, owner: owner_of(0), description: Bytes::new() };
            Outcome::Held { by, waiting: 0 }
        };
        let mut fixture = Fixture::new(Mode::Exclusive);
        fixture.call(1, Action::Acquire, 0..1900, held());
        assert_eq!(fixture.check(), Ok(()));
        fixture.call(1, Action::Acquire, 2000..3500, held());
        assert_eq!(fixture.check(), Err(Violation::WaitCutShort { lock: 0, wait_ms: 2000, after_us: 1_500_000 }));
    }

    #[test]
    fn detects_a_wrong_holder() {
        let mut fixture = Fixture::new(Mode::Exclusive);
        fixture.granted(0, 5, 0..10, 0);
        let by = Holder { token: 5, owner: owner_of(1), description: Bytes::new() };
        fixture.call(1, Action::Acquire, 0..2000, Outcome::Held { by, waiting: 0 });
        assert_eq!(fixture.check(), Err(Violation::WrongHolder { lock: 0, token: 5, owner: owner_of(1) }));
    }

    #[test]
    fn detects_a_write_with_a_stale_token() {
        let old = |fixture: &Fixture| {
            let violation = fixture.check().expect_err("the older token came later");
            assert!(matches!(violation, Violation::OldTokenWrote { lock: 0, older: 5, newer: 7, .. }), "{violation}");
        };
        let mut by_version = Fixture::new(Mode::Exclusive);
        by_version.wrote(7, 0..100, 10);
        by_version.wrote(5, 0..100, 11);
        old(&by_version);
        let mut by_time = Fixture::new(Mode::Exclusive);
        by_time.wrote(7, 0..10, 10);
        by_time.wrote(5, 20..30, 11);
        by_time.versions.clear();
        old(&by_time);
    }

    #[test]
    fn detects_a_wrongly_rejected_write() {
        let refused = Refused { acquisition: 0, token: 5, key: 0, returned: 50_000, newest: Some(7) };
        let mut fixture = Fixture::new(Mode::Exclusive);
        fixture.record.refused.push(refused);
        let violation = Violation::WronglyRejected { lock: 0, token: 5, newest: Some(7) };
        assert_eq!(fixture.check(), Err(violation));
        fixture.wrote(7, 0..100, 10);
        assert_eq!(fixture.check(), Ok(()));
    }
}
