//! The times at which the keyspaces that this member has led had some of their revisions.
//!
//! # Why partitions don't store these times
//!
//! Their clock stops while they have no leader. After a night of hibernation, every time would be wrong by that night.

use std::collections::BTreeMap;

use annulus_api::timeline::SeenRevision;

/// The gaps between the revisions of a busy keyspace grow to this fraction of their age: after an hour, to about half a minute.
const FIRST_DIVISOR: u64 = 128;
/// Limit for all keyspaces together. Beyond it, the gaps grow.
const MAX_REVISIONS: usize = 64 * 1024;

/// The revision of an idle keyspace is saved again after this time, because the files drop their old lines.
const SAVE_AGAIN_MS: u64 = 30 * 60 * 1000;

/// The name of a keyspace, and its id. A keyspace that is created again has other revisions, and another id.
pub(super) type KeyspaceId = (String, u64);

#[derive(Debug, Default)]
pub(super) struct RevisionTimes(BTreeMap<KeyspaceId, Times>);

#[derive(Debug, Default)]
struct Times {
    /// Ordered by revision.
    seen: Vec<SeenRevision>,
    /// If the revision has changed since the last save: the one that was the newest then.
    unsaved_from: Option<usize>,
    saved_ms: u64,
}

impl Times {
    /// Returns whether the revision is new.
    fn add(&mut self, new: SeenRevision) -> bool {
        match self.seen.last_mut() {
            Some(last) if last.revision == new.revision => last.last_ms = last.last_ms.max(new.last_ms),
            Some(last) if last.revision > new.revision => {}
            _ => {
                self.seen.push(new);
                return true;
            }
        }
        false
    }

    /// Drops each revision whose neighbours are close enough for their age. The first and the last one stay.
    fn thin_out(&mut self, now_ms: u64, divisor: u64) {
        let mut kept = 0;
        for at in 1..self.seen.len() {
            let gap_ms = self.seen.get(at + 1).map(|next| next.first_ms.saturating_sub(self.seen[kept].last_ms));
            let allowed_ms = now_ms.saturating_sub(self.seen[at].last_ms).checked_div(divisor).unwrap_or(u64::MAX);
            if gap_ms.is_none_or(|gap_ms| gap_ms > allowed_ms) {
                kept += 1;
                self.seen[kept] = self.seen[at];
            }
        }
        self.seen.truncate(kept + 1);
    }
}

impl RevisionTimes {
    /// Adds a revision from the files.
    pub(super) fn add(&mut self, keyspace: KeyspaceId, seen: SeenRevision) {
        self.0.entry(keyspace).or_default().add(seen);
    }

    /// Notes the newest revision.
    pub(super) fn note(&mut self, keyspace: KeyspaceId, revision: u64, now_ms: u64) {
        let times = self.0.entry(keyspace).or_default();
        let is_new = times.add(SeenRevision { revision, first_ms: now_ms, last_ms: now_ms });
        if is_new || now_ms.abs_diff(times.saved_ms) >= SAVE_AGAIN_MS {
            times.unsaved_from.get_or_insert(times.seen.len().saturating_sub(2));
            times.saved_ms = now_ms;
        }
    }

    pub(super) fn of(&self, keyspace: &KeyspaceId) -> &[SeenRevision] {
        self.0.get(keyspace).map_or(&[], |times| &times.seen)
    }

    /// Returns the revision before the latest changes of each keyspace, and the newest one.
    pub(super) fn take_unsaved(&mut self) -> Vec<(KeyspaceId, SeenRevision)> {
        let mut unsaved = Vec::new();
        for (keyspace, Times { seen, unsaved_from, .. }) in &mut self.0 {
            let Some(from) = unsaved_from.take() else { continue };
            unsaved.extend(seen.get(from).into_iter().chain(seen.last()).map(|seen| (keyspace.clone(), *seen)));
        }
        unsaved
    }

    /// Keeps the number of revisions within its limit. Call it after [`Self::take_unsaved`].
    pub(super) fn thin_out(&mut self, now_ms: u64) {
        let count = |all: &Self| all.0.values().map(|times| times.seen.len()).sum::<usize>();
        for divisor in (0..=FIRST_DIVISOR.ilog2() + 1).map(|halvings| FIRST_DIVISOR >> halvings) {
            self.0.values_mut().for_each(|times| times.thin_out(now_ms, divisor));
            if count(self) <= MAX_REVISIONS {
                return;
            }
        }
        // Keyspaces that were deleted, or that another member leads now, are the oldest.
        let last_ms = |times: &Times| times.seen.last().map(|seen| seen.last_ms);
        let mut ages = Vec::from_iter(self.0.values().map(last_ms));
        let median = *ages.select_nth_unstable(self.0.len() / 2).1;
        self.0.retain(|_, times| last_ms(times) > median);
    }
}

#[cfg(test)]
mod tests {
    use annulus_api::timeline::Revisions;

    use super::*;

    #[test]
    fn a_day_of_writes_needs_few_records_and_the_time_of_each_revision_stays_between_its_bounds() {
        let (mut times, keyspace, now_s) = (RevisionTimes::default(), ("a".to_owned(), 1), 86_400);
        for second in 1..=now_s {
            times.note(keyspace.clone(), second * 10, second * 1000);
            if second % 600 == 0 {
                times.take_unsaved();
                times.thin_out(second * 1000);
            }
        }
        let revisions = Revisions { seen: times.of(&keyspace).to_vec(), ..Revisions::default() };
        assert!(revisions.seen.len() < 1500, "{}", revisions.seen.len());
        for age_s in [5, 600, 3600, 80_000] {
            let (after_ms, before_ms) = revisions.written((now_s - age_s) * 10);
            let (after_ms, before_ms) = (after_ms.unwrap(), before_ms.unwrap());
            assert!((after_ms..=before_ms).contains(&((now_s - age_s) * 1000)), "{age_s}");
            assert!(before_ms - after_ms <= (age_s * 1000 / 120).max(1000), "{age_s}");
        }
    }

    #[test]
    fn the_revision_of_an_idle_keyspace_is_saved_again_with_its_first_time() {
        let (mut times, keyspace) = (RevisionTimes::default(), ("a".to_owned(), 1));
        let saved = [1000, 2000, 1000 + SAVE_AGAIN_MS].map(|now_ms| {
            times.note(keyspace.clone(), 5, now_ms);
            times.take_unsaved().pop().map(|(_, seen)| (seen.first_ms, seen.last_ms))
        });
        assert_eq!(saved, [Some((1000, 1000)), None, Some((1000, 1000 + SAVE_AGAIN_MS))]);
    }

    #[test]
    fn many_keyspaces_stay_within_the_limit() {
        let mut times = RevisionTimes::default();
        (0..MAX_REVISIONS as u64 + 1).for_each(|id| times.note((String::new(), id), 1, id));
        times.thin_out(0);
        assert!(times.0.len() <= MAX_REVISIONS && times.of(&(String::new(), MAX_REVISIONS as u64)).len() == 1);
    }
}
