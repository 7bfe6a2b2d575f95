//! The prefixes of the keys in a table and its runs, so that a listing can skip the partition. No I/O.
//!
//! ```text
//!  none ──a listing finds no key──▶ Reading ──one step for each such listing──▶ Complete
//!   ▲                                  └──────────▶ TooLarge ◀─────────────────────┘
//!   └──from each stage: after more puts than the table has records, or if the table is too large
//! ```
//!
//! # Invariants
//!
//! - A filter has the prefixes of all keys that it has read, and of all keys that later checkpoints have put.
//! - Only the lane's current checkpoint is read with a filter. An older one can have keys that were deleted before the filter read them.
//!
//! # Why it is not stored
//!
//! Each put of a new prefix would rewrite a page of the filter, also in stores that never list keys.

use std::ops::{ControlFlow, Range};
use std::sync::{Mutex, MutexGuard, PoisonError};

use annulus_core::state::{Error, Visit};
use hashbrown::HashTable;
use twox_hash::XxHash3_64;

use super::page_cache::{PageCache, Reserved};
use super::runs::{common_prefix, prefixes};

/// Limit on a table together with its runs. It also limits the tombstones that a step skips.
pub(super) const MAX_RECORDS: usize = 32 << 10;
/// Number of records in one step. A step takes a few times as long as the search that has caused it.
const STEP_RECORDS: usize = 32;
/// Number of steps that are skipped after a failed one. Its page may stay out of memory for a long time.
const SKIPPED_STEPS: usize = 64;
/// A filter lasts for at least this number of puts.
const MIN_PUTS: usize = 1024;

/// Consecutive checkpoints of a table share their filter.
#[derive(Debug, Default)]
pub(super) struct PrefixFilter(Mutex<Content>);

#[derive(Debug, Default)]
struct Content {
    stage: Stage,
    /// The first key that was not read yet.
    next: Vec<u8>,
    hashes: HashTable<u32>,
    reserved: Option<Reserved>,
    puts: usize,
    steps_to_skip: usize,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum Stage {
    #[default]
    Reading,
    Complete,
    TooLarge,
}

impl PrefixFilter {
    /// Whether the range is that of a prefix which ends with a separator.
    pub(super) fn is_useful_for(keys: Range<&[u8]>) -> bool {
        keys.start.len() > 1 && common_prefix(keys.clone()) == Some(keys.start)
    }

    /// Returns `true` only if none of the keys is stored.
    pub(super) fn rules_out(&self, keys: Range<&[u8]>) -> bool {
        let Some(wanted) = common_prefix(keys).filter(|prefix| prefix.len() > 1).map(hash) else { return false };
        let content = self.content();
        content.stage == Stage::Complete && content.hashes.find(spread(&wanted), |hash| *hash == wanted).is_none()
    }

    /// Adds the next keys. `read` visits those from a key on. If it fails, a later step repeats it.
    pub(super) fn step(&self, cache: &PageCache, read: impl FnOnce(&[u8], Visit<'_>) -> Result<(), Error>) {
        let mut content = self.content();
        content.steps_to_skip = content.steps_to_skip.saturating_sub(1);
        if content.stage != Stage::Reading || content.steps_to_skip > 0 {
            return;
        }
        let (mut hashes, mut records, mut next) = (Vec::new(), 0, None);
        let result = read(&content.next, &mut |key, _| {
            if records == STEP_RECORDS {
                next = Some(key.to_vec());
                return ControlFlow::Break(());
            }
            records += 1;
            hashes.extend(hashes_of(key));
            ControlFlow::Continue(())
        });
        if result.is_ok() {
            content.stage = if next.is_some() { Stage::Reading } else { Stage::Complete };
            content.next = next.unwrap_or_default();
            content.add(cache, hashes);
        } else {
            content.steps_to_skip = SKIPPED_STEPS;
        }
    }

    /// Adds the keys that a checkpoint has put. Returns `false` if that checkpoint must not use the filter. A new one then drops the prefixes of
    /// deleted keys.
    pub(super) fn add_puts<'a>(
        &self,
        cache: &PageCache,
        keys: impl Iterator<Item = &'a [u8]>,
        table_records: usize,
    ) -> bool {
        let mut puts = 0;
        let hashes = keys.inspect(|_| puts += 1).flat_map(hashes_of).collect();
        let mut content = self.content();
        content.puts += puts;
        let is_kept = content.puts <= table_records.max(MIN_PUTS) && table_records <= MAX_RECORDS;
        if is_kept && content.stage != Stage::TooLarge {
            content.add(cache, hashes);
        }
        is_kept
    }

    fn content(&self) -> MutexGuard<'_, Content> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Content {
    fn add(&mut self, cache: &PageCache, hashes: Vec<u32>) {
        let before = self.hashes.allocation_size();
        for new in hashes {
            self.hashes.entry(spread(&new), |hash| *hash == new, spread).or_insert(new);
        }
        let bytes = self.hashes.allocation_size();
        if bytes > before {
            self.reserved = None;
            // The filters of runs save more, so half of the memory for filters stays free for them.
            if cache.can_reserve(bytes + cache.max_reserved_bytes() / 2) {
                self.reserved = Some(cache.reserve(bytes));
            } else {
                (self.stage, self.hashes) = (Stage::TooLarge, HashTable::new());
            }
        }
    }
}

/// Skips the first byte, which is only the kind of the record.
fn hashes_of(key: &[u8]) -> impl Iterator<Item = u32> {
    prefixes(key).skip(1).map(hash)
}

fn hash(prefix: &[u8]) -> u32 {
    (XxHash3_64::oneshot(prefix) >> 32) as u32
}

/// The hash table uses the lowest and the highest bits.
fn spread(hash: &u32) -> u64 {
    u64::from(*hash) << 32 | u64::from(*hash)
}
