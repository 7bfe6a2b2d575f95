//! Rejects writes of clients that no longer hold their lock.

use bytes::Bytes;

use crate::bugs::{Bug, planted};
use crate::partition::context::Context;
use crate::partition::entry::Rules;
use crate::partition::expiry;
use crate::partition::expiry::Expiry;
use crate::partition::fence::{FENCE_KEPT_MS, FENCE_MIN_KEPT_MS, Fence, FenceCheck, MAX_FENCES, MAX_YOUNG_FENCES};
use crate::partition::record::{FENCE_EXPIRY, FenceRecord, Meta, expiry_key, fence_key};
use crate::partition::table::Error;

/// Reusing a token extends the retention of its fence at most once in this interval.
const FENCE_RENEWED_AFTER_MS: u64 = 3600 * 1000;

/// The fence records of a partition.
#[derive(Debug, Clone)]
pub(crate) struct Fences {
    count: u64,
    /// The partition clock when the machine was loaded. Only for a planted bug.
    loaded_ms: u64,
}

impl Fences {
    pub(super) fn new(meta: &Meta) -> Self {
        Self { count: meta.fences, loaded_ms: meta.clock_ms }
    }

    pub(super) fn count(&self) -> u64 {
        self.count
    }

    /// Checks the fence of a request, if it has one, and records its token if it passes.
    pub(super) fn admit(&mut self, context: &mut Context<'_>, fence: Option<&Fence>) -> Result<FenceCheck, Error> {
        let Some(fence) = fence else { return Ok(FenceCheck::Passed) };
        let key = fence_key(fence.lock.bytes());
        let known = context.table().read(&key, FenceRecord::decode)?;
        let deadline_ms = context.clock_ms().saturating_add(FENCE_KEPT_MS);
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
                context.delete(expiry_key(FENCE_EXPIRY, known.deadline_ms, &key));
            }
            None if self.count >= MAX_FENCES && !self.has_place(context)? => return Ok(FenceCheck::Full),
            None => self.count += 1,
        }
        context.put(expiry_key(FENCE_EXPIRY, deadline_ms, &key), Bytes::new());
        context.put(key, FenceRecord { token: fence.token, deadline_ms }.encode());
        context.schedule_expiry(deadline_ms);
        Ok(FenceCheck::Passed)
    }

    /// Removes a record whose expiry record was just removed.
    pub(super) fn expire(&mut self, context: &mut Context<'_>, record_key: Bytes) {
        context.delete(record_key);
        self.count -= 1;
    }

    /// Returns whether a fence can be added beyond [`MAX_FENCES`]. Evicts the oldest fence if it is old enough.
    fn has_place(&mut self, context: &mut Context<'_>) -> Result<bool, Error> {
        if context.rules() < Rules::Second {
            return Ok(false);
        }
        if let Some(Expiry { key, deadline_ms, record_key }) = expiry::oldest(context.table(), FENCE_EXPIRY)?
            && deadline_ms.saturating_sub(FENCE_KEPT_MS).saturating_add(FENCE_MIN_KEPT_MS) <= context.clock_ms()
        {
            context.delete(key);
            self.expire(context, record_key);
        }
        Ok(self.count < MAX_YOUNG_FENCES)
    }

    fn forgets(&self, known: &FenceRecord) -> bool {
        planted(Bug::FenceOnlyInMemory) && known.deadline_ms <= self.loaded_ms.saturating_add(FENCE_KEPT_MS)
    }
}
