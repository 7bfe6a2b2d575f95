//! Rejects writes of clients that no longer hold their lock.

use bytes::Bytes;

use crate::bugs::{Bug, planted};
use crate::partition::entry::Rules;
use crate::partition::fence::{FENCE_KEPT_MS, FENCE_MIN_KEPT_MS, Fence, FenceCheck, MAX_FENCES, MAX_YOUNG_FENCES};
use crate::partition::machine::{Error, Partition};
use crate::partition::record::{FENCE_EXPIRY, FenceRecord, expiry_key, fence_key, split_expiry_key};
use crate::state::State;

/// Reusing a token extends the retention of its fence at most once in this interval.
const FENCE_RENEWED_AFTER_MS: u64 = 3600 * 1000;

impl Partition {
    /// Checks a fence, and records its token if it passes.
    pub(super) fn check_fence(&mut self, state: &mut dyn State, fence: &Fence) -> Result<FenceCheck, Error> {
        let key = fence_key(fence.lock.bytes());
        let known = state.get(self.table, &key)?.map(FenceRecord::decode).transpose();
        let known = known.map_err(|source| self.damaged(source))?;
        let deadline_ms = self.meta.clock_ms.saturating_add(FENCE_KEPT_MS);
        if !fence.is_held {
            return Ok(FenceCheck::Stale(known.map(|known| known.token)));
        }
        match known {
            Some(known) if known.token > fence.token && !self.forgets(&known) => {
                return Ok(FenceCheck::Stale(Some(known.token)));
            }
            Some(known) => {
                let is_fresh = known.deadline_ms.saturating_add(FENCE_RENEWED_AFTER_MS) >= deadline_ms;
                if known.token == fence.token && is_fresh {
                    return Ok(FenceCheck::Passed);
                }
                state.delete(self.table, expiry_key(FENCE_EXPIRY, known.deadline_ms, &key));
            }
            None if self.meta.fences >= MAX_FENCES && !self.has_place_for_fence(state)? => return Ok(FenceCheck::Full),
            None => self.meta.fences += 1,
        }
        state.put(self.table, expiry_key(FENCE_EXPIRY, deadline_ms, &key), Bytes::new());
        state.put(self.table, key, FenceRecord { token: fence.token, deadline_ms }.encode());
        self.next_expiry_ms = self.next_expiry_ms.min(deadline_ms);
        Ok(FenceCheck::Passed)
    }

    /// Returns whether a fence can be added beyond [`MAX_FENCES`]. Evicts the oldest fence if it is old enough.
    fn has_place_for_fence(&mut self, state: &mut dyn State) -> Result<bool, Error> {
        if self.rules < Rules::Second {
            return Ok(false);
        }
        let oldest = self.oldest_expiry(state, FENCE_EXPIRY)?;
        if let Some((expiry, (deadline_ms, record))) =
            oldest.and_then(|key| Some((key.clone(), split_expiry_key(&key)?)))
            && deadline_ms.saturating_sub(FENCE_KEPT_MS).saturating_add(FENCE_MIN_KEPT_MS) <= self.meta.clock_ms
        {
            state.delete(self.table, expiry);
            state.delete(self.table, record);
            self.meta.fences -= 1;
        }
        Ok(self.meta.fences < MAX_YOUNG_FENCES)
    }

    fn forgets(&self, known: &FenceRecord) -> bool {
        planted(Bug::FenceOnlyInMemory) && known.deadline_ms <= self.loaded_ms.saturating_add(FENCE_KEPT_MS)
    }
}
