//! Decides which history a keyspace keeps, and removes the rest in portions.
//!
//! ```text
//!  request, age or size ─▶ compacted ──after GRACE_MS──▶ floor ──sweep──▶ the replaced changes are removed
//! ```
//!
//! The history may use the part of the quota that the keys leave, and at least an eighth of it. Beyond that:
//!
//! | excess | effect |
//! | --- | --- |
//! | any | the older half of the revisions is compacted |
//! | a quarter of the quota, plus 4 MiB | the next put ends the grace period |
//! | twice as much | puts wait for the sweep |

use std::ops::ControlFlow;

use bytes::Bytes;

use crate::bugs::{Bug, planted, tunable};
use crate::partition::entry::Rules;
use crate::partition::keyspace::deletions::Deletions;
use crate::partition::keyspace::editor::{Editor, work_of_write};
use crate::partition::keyspace::model::{Head, Position};
use crate::partition::keyspace::record::{
    Change, DELETIONS, change_key, content_key, has_shortcut, head_key, shortcut_key, size_of_change,
};
use crate::partition::keyspace::response::Failure;
use crate::partition::keyspace::summary::{Keyspace, Sample, Stage};
use crate::partition::table::Error;

/// Minimum time for which compacted revisions stay stored.
const GRACE_MS: u64 = 30_000;
/// Number of samples in the length of the history. A revision is compacted at most one interval late.
const SAMPLES: u64 = 8;
const SLACK_BYTES: u64 = 4 << 20;

impl Keyspace {
    /// Handles the request of a client.
    pub(super) fn compact(&mut self, revision: u64, clock_ms: u64) -> Result<(), Failure> {
        if revision > self.revision {
            return Err(Failure::FutureRevision);
        }
        if revision <= self.compacted && self.compacted > 0 {
            return Err(Failure::Compacted);
        }
        self.raise_compacted(revision, clock_ms);
        Ok(())
    }

    /// Continues at a higher revision without a history, so that clients discard their caches.
    pub(super) fn restart_at(&mut self, revision: u64) {
        (self.revision, self.compacted) = (revision, revision);
        self.samples.clear();
        self.raise_floor(revision);
    }

    /// Keeps the history within its limit. Call this before a put.
    pub(super) fn limit_history(&mut self) -> Result<(), Failure> {
        if self.excess_bytes() > self.slack_bytes() && self.floor < self.compacted {
            self.raise_floor(self.compacted);
        }
        if self.blocks_puts() { Err(Failure::Blocked) } else { Ok(()) }
    }

    /// Whether puts must wait for the sweep, and would not even end a grace period.
    pub(super) fn blocks_puts(&self) -> bool {
        let can_shrink = self.is_sweeping() || self.compacted < self.revision;
        self.excess_bytes() > 2 * self.slack_bytes() && can_shrink && self.floor == self.compacted
    }

    fn slack_bytes(&self) -> u64 {
        self.settings.quota_bytes / 4 + SLACK_BYTES
    }

    /// Returns the time of the next step of [`Editor::compact_itself`].
    pub(super) fn next_compaction_ms(&self) -> u64 {
        if self.is_sweeping() || self.must_shrink() {
            return 0;
        }
        let oldest = self.samples.first().map(|sample| sample.clock_ms.saturating_add(self.settings.history_ms));
        let times = [oldest, self.next_sample_ms(), self.next_floor.map(|next| next.clock_ms)];
        times.into_iter().flatten().min().unwrap_or(u64::MAX)
    }

    fn is_sweeping(&self) -> bool {
        self.swept < Position::after(self.floor)
    }

    fn excess_bytes(&self) -> u64 {
        let quota = self.settings.quota_bytes;
        self.history_bytes.saturating_sub(quota.saturating_sub(self.bytes).max(quota / 8))
    }

    /// Whether the history is too large, although the last compaction has had its effect.
    fn must_shrink(&self) -> bool {
        self.excess_bytes() > 0 && self.compacted < self.revision && self.next_floor.is_none() && !self.is_sweeping()
    }

    fn next_sample_ms(&self) -> Option<u64> {
        let newest = self.samples.last().map_or(self.compacted.max(1), |sample| sample.revision);
        let is_needed = newest < self.revision && (self.samples.len() as u64) < 2 * SAMPLES;
        is_needed.then(|| self.sampled_ms.saturating_add(self.settings.history_ms / SAMPLES))
    }

    pub(super) fn raise_compacted(&mut self, revision: u64, clock_ms: u64) {
        self.compacted = revision;
        self.samples.retain(|sample| sample.revision > revision);
        if self.floor < revision && self.next_floor.is_none() {
            self.next_floor = Some(Sample { revision, clock_ms: clock_ms.saturating_add(tunable(GRACE_MS, 1500)) });
        }
    }

    fn raise_floor(&mut self, revision: u64) {
        // The last sweep has kept the deletes at its floor, because a watch can start there.
        self.swept = self.swept.min(Position::start_of(self.floor));
        (self.floor, self.next_floor) = (revision, None);
    }
}

impl Editor<'_> {
    /// Compacts old revisions, and removes a portion of them.
    pub(super) fn compact_itself(&mut self) -> Result<(), Error> {
        let (keyspace, clock_ms) = (&mut *self.keyspace, self.context.clock_ms());
        if keyspace.next_sample_ms().is_some_and(|at_ms| at_ms <= clock_ms) {
            keyspace.samples.push(Sample { revision: keyspace.revision, clock_ms });
            keyspace.sampled_ms = clock_ms;
        }
        if let Some(next) = keyspace.next_floor.filter(|next| next.clock_ms <= clock_ms) {
            keyspace.raise_floor(next.revision);
        }
        let is_old = |sample: &&Sample| sample.clock_ms.saturating_add(keyspace.settings.history_ms) <= clock_ms;
        let by_age = keyspace.samples.iter().rfind(is_old).map_or(keyspace.compacted, |sample| sample.revision);
        let by_size = if keyspace.must_shrink() { (keyspace.compacted + keyspace.revision).div_ceil(2) } else { 0 };
        let (old, new) = (keyspace.compacted, by_age.max(by_size));
        keyspace.raise_compacted(new, clock_ms);
        if new > old {
            let started = (self.context.rules() >= Rules::Fifth).then(|| Deletions::starting_at(old));
            if let Some(deletions) = Deletions::read(self.records(), old)?.or(started) {
                self.write_deletions(deletions);
            }
        }
        if self.keyspace.is_sweeping() { self.sweep() } else { Ok(()) }
    }

    fn write_deletions(&mut self, mut deletions: Deletions) {
        deletions.compacted = self.keyspace.compacted;
        self.context.put(content_key(self.keyspace.id, DELETIONS, &[]), deletions.encode());
    }

    fn sweep(&mut self) -> Result<(), Error> {
        let Keyspace { id, floor, swept, .. } = *self.keyspace;
        let (mut changes, mut next) = (Vec::new(), Position::after(floor));
        let end = Position::after(floor + u64::from(planted(Bug::SweepPassesFloor)));
        let (records, budget) = self.records_and_budget();
        records.scan(&change_key(id, swept), &change_key(id, end), |_, record| {
            let Change { head, previous, key, .. } = Change::decode(record)?;
            if budget.is_spent() {
                next = head.position;
                return Ok(false);
            }
            budget.spend(work_of_write(record.len() + previous.value_bytes as usize));
            changes.push((Bytes::copy_from_slice(key), head, previous));
            Ok(true)
        })?;
        self.keyspace.swept = next;
        let (mut changes, mut deleted) = (changes.iter(), Vec::new());
        let removed: Result<(), Error> = changes.try_for_each(|(key, head, previous)| {
            deleted.extend(self.remove_replaced(key, head, previous)?.then(|| (key.clone(), head.position.revision)));
            Ok(())
        });
        // Changes are left only after an error.
        for (key, head, previous) in changes {
            self.context.table().read_ahead(&change_key(id, previous.position));
            if !head.exists() {
                self.context.table().read_ahead(&head_key(id, key));
            }
        }
        removed?;
        if !deleted.is_empty()
            && let Some(mut deletions) = Deletions::read(self.records(), self.keyspace.compacted)?
        {
            deletions.add(deleted.into_iter());
            self.write_deletions(deletions);
        }
        Ok(())
    }

    /// Removes the records that a change up to the floor has made useless. Returns whether the key has lost its head.
    fn remove_replaced(&mut self, key: &[u8], head: &Head, previous: &Head) -> Result<bool, Error> {
        let Keyspace { id, floor, .. } = *self.keyspace;
        if has_shortcut(head) {
            self.context.delete(shortcut_key(id, key, head.position));
        }
        if (1..floor).contains(&previous.position.revision) {
            self.remove_change(key, previous)?;
        }
        if !head.exists() && head.position.revision < floor {
            self.remove_change(key, head)?;
            if self.records().current(key)?.head == *head {
                self.context.delete(head_key(id, key));
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Removes a change of the history, unless that has been done.
    fn remove_change(&mut self, key: &[u8], head: &Head) -> Result<(), Error> {
        let record_key = change_key(self.keyspace.id, head.position);
        if self.context.table().get(&record_key)?.is_some() {
            self.context.delete(record_key);
            self.keyspace.history_bytes -= size_of_change(key, head);
        }
        Ok(())
    }

    /// Removes the next records of a deleted keyspace. Returns whether these were the last ones.
    pub(super) fn remove_records(&mut self, from: Bytes) -> Result<bool, Error> {
        let (id, mut keys, mut next) = (self.keyspace.id, Vec::new(), None);
        let (from, to) = (from.max(content_key(id, 0, &[])), content_key(id, u8::MAX, &[]));
        self.context.table().range(&from, Some(&to), &mut |key, record| {
            if self.budget.is_spent() {
                next = Some(Bytes::copy_from_slice(key));
                return ControlFlow::Break(());
            }
            self.budget.spend(work_of_write(key.len() + record.len()));
            keys.push(Bytes::copy_from_slice(key));
            ControlFlow::Continue(())
        })?;
        keys.into_iter().for_each(|key| self.context.delete(key));
        let Some(next) = next else { return Ok(true) };
        self.keyspace.stage = Stage::Removed(next);
        Ok(false)
    }
}
