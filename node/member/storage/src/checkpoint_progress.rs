//! Estimates how much of the running checkpoint is done. The lane spreads new writes over its duration.
//!
//! The first half is the changes. The second half is the commit, which reads and writes each new page again.

use std::sync::atomic::{AtomicU32, AtomicUsize, Ordering};

use annulus_core::flow::FULL_PROGRESS;

const HALF: u32 = FULL_PROGRESS / 2;

/// During a checkpoint, only its thread changes the numbers.
#[derive(Debug, Default)]
pub(super) struct Progress {
    /// The numbers of pages in the current half.
    total: AtomicUsize,
    done: AtomicUsize,
    reached: AtomicU32,
}

impl Progress {
    /// Returns a number up to [`FULL_PROGRESS`].
    pub(super) fn get(&self) -> u32 {
        self.reached.load(Ordering::Relaxed)
    }

    /// Starts the changes or the commit.
    pub(super) fn begin(&self, pages: usize) {
        self.total.store(pages, Ordering::Relaxed);
        self.done.store(0, Ordering::Relaxed);
    }

    pub(super) fn changed(&self, pages: usize) {
        let done = self.done.fetch_add(pages, Ordering::Relaxed) + pages;
        self.reached.store(self.part_of_half(done), Ordering::Relaxed);
    }

    pub(super) fn committed(&self, remaining_pages: usize) {
        self.reached.store(FULL_PROGRESS - self.part_of_half(remaining_pages), Ordering::Relaxed);
    }

    /// The lane calls this between two checkpoints.
    pub(super) fn reset(&self) {
        self.reached.store(0, Ordering::Relaxed);
    }

    fn part_of_half(&self, pages: usize) -> u32 {
        let part = pages.saturating_mul(HALF as usize) / self.total.load(Ordering::Relaxed).max(1);
        u32::try_from(part).map_or(HALF, |part| part.min(HALF))
    }
}
