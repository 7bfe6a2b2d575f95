//! The cache of a lane's pages. No I/O.
//!
//! ```text
//!  leaf ───▶ new ──used again──▶ reused        At the front of its queue, a page leaves unless it was used on the way.
//!    └──added again soon────────▲
//!  branch ─▶ branches
//! ```
//!
//! New leaves go first, so a single scan replaces only those. Branches go last, because each lookup needs them. The queues of the leaves follow
//! S3-FIFO (Yang and others, 2023).
//!
//! # Why redb's cache does not serve reads
//!
//! It can't report a missing page without reading it, and it does not prefer branches.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use hashbrown::HashTable;

use super::page::{Layout, PAGE_BYTES, Page};
use super::table_map::spread;

/// Each shard has its own lock, so a thread that loses its CPU rarely delays the lane.
const MAX_SHARDS: usize = 64;
const MIN_SHARD_BYTES: usize = 512 << 10;
/// Each queue of leaves may keep this fraction of a shard, whatever the other queues need.
const LEAF_DIVISOR: usize = 8;
/// Filters may take half of the cache, or this much if that is more.
const MIN_RESERVABLE_BYTES: usize = 256 << 10;

/// The content of a page. An offset is reused, so a reader must compare the checksum with that of its link.
#[derive(Debug, Clone)]
pub(super) struct CachedPage {
    pub(super) checksum: u128,
    pub(super) bytes: Arc<[u8]>,
}

#[derive(Debug)]
pub(super) struct PageCache {
    shards: Box<[Mutex<Shard>]>,
    shard_bytes: usize,
    reserved_bytes: Arc<AtomicUsize>,
}

/// Memory of the cache that a filter uses, until this is dropped.
#[derive(Debug)]
pub(super) struct Reserved {
    total: Arc<AtomicUsize>,
    bytes: usize,
}

impl Drop for Reserved {
    fn drop(&mut self) {
        self.total.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

#[derive(Debug, Default)]
struct Shard {
    slots: HashTable<Slot>,
    /// Indexed by [`Class`].
    queues: [Queue; 3],
    last_stamp: u64,
    /// A hash table with the fingerprints of new leaves that have left. A collision replaces the older one. Under load, a new leaf stays
    /// for only milliseconds, so even a busy key may not be used again in time.
    departed: Box<[u32]>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Class {
    New,
    Reused,
    Branch,
}

#[derive(Debug, Default)]
struct Queue {
    /// Offsets and stamps. Those of removed pages stay for a while.
    order: VecDeque<(u64, u64)>,
    bytes: usize,
}

#[derive(Debug)]
struct Slot {
    offset: u64,
    page: CachedPage,
    class: Class,
    stamp: u64,
    is_used: bool,
}

impl CachedPage {
    /// Computes the checksum. Returns `None` if the bytes are no page of a table.
    pub(super) fn new(bytes: Arc<[u8]>) -> Option<Self> {
        Some(Self { checksum: Page::parse(&bytes, Layout::default())?.checksum()?, bytes })
    }

    pub(super) fn parsed(&self) -> Page<'_> {
        Page::parse(&self.bytes, Layout::default()).expect("the page was parsed for its checksum")
    }
}

impl PageCache {
    pub(super) fn new(bytes: usize) -> Self {
        let shards = 1 << (bytes / MIN_SHARD_BYTES).clamp(1, MAX_SHARDS).ilog2();
        let shard_bytes = bytes / shards;
        let shard = |_| {
            Mutex::new(Shard { departed: vec![0; shard_bytes / PAGE_BYTES as usize + 1].into(), ..Shard::default() })
        };
        Self { shards: (0..shards).map(shard).collect(), shard_bytes, reserved_bytes: Arc::default() }
    }

    pub(super) fn max_reserved_bytes(&self) -> usize {
        (self.shard_bytes * self.shards.len() / 2).max(MIN_RESERVABLE_BYTES)
    }

    pub(super) fn can_reserve(&self, bytes: usize) -> bool {
        self.reserved_bytes.load(Ordering::Relaxed) + bytes <= self.max_reserved_bytes()
    }

    /// Each shard gives up its part of the memory when it gets its next page.
    pub(super) fn reserve(&self, bytes: usize) -> Reserved {
        self.reserved_bytes.fetch_add(bytes, Ordering::Relaxed);
        Reserved { total: Arc::clone(&self.reserved_bytes), bytes }
    }

    /// Returns a page, and counts that as a use.
    pub(super) fn get(&self, offset: u64) -> Option<CachedPage> {
        let mut shard = self.shard(offset);
        let slot = shard.slots.find_mut(hash(offset), |slot| slot.offset == offset)?;
        slot.is_used = true;
        Some(slot.page.clone())
    }

    /// Like [`Self::get`], without a use.
    pub(super) fn peek(&self, offset: u64) -> Option<CachedPage> {
        self.shard(offset).slots.find(hash(offset), |slot| slot.offset == offset).map(|slot| slot.page.clone())
    }

    pub(super) fn insert(&self, offset: u64, page: CachedPage) {
        let (is_leaf, mut shard) = (page.parsed().is_leaf, self.shard(offset));
        let class = match shard.departed_place(&page) {
            _ if !is_leaf => Class::Branch,
            (place, fingerprint) if *place == fingerprint => Class::Reused,
            _ => Class::New,
        };
        shard.remove(offset, None);
        if page.bytes.len() <= self.shard_bytes {
            shard.push(offset, page, class);
            shard.shrink(
                self.shard_bytes.saturating_sub(self.reserved_bytes.load(Ordering::Relaxed) / self.shards.len()),
            );
        }
    }

    pub(super) fn remove(&self, offset: u64) {
        self.shard(offset).remove(offset, None);
    }

    fn shard(&self, offset: u64) -> MutexGuard<'_, Shard> {
        // The table uses the lowest and the highest bits.
        let number = (hash(offset) >> 48) as usize & (self.shards.len() - 1);
        self.shards[number].lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Shard {
    /// Returns the place of a page in `departed`, and its value there.
    fn departed_place(&mut self, page: &CachedPage) -> (&mut u32, u32) {
        (&mut self.departed[(page.checksum >> 64) as usize % self.departed.len()], page.checksum as u32)
    }

    fn push(&mut self, offset: u64, page: CachedPage, class: Class) {
        self.last_stamp += 1;
        let (stamp, queue, slots) = (self.last_stamp, &mut self.queues[class as usize], &mut self.slots);
        if queue.order.len() > 2 * slots.len() {
            queue.order.retain(|(offset, stamp)| slots.find(hash(*offset), |slot| slot.stamp == *stamp).is_some());
        }
        queue.bytes += page.bytes.len();
        queue.order.push_back((offset, stamp));
        slots
            .insert_unique(hash(offset), Slot { offset, page, class, stamp, is_used: false }, |slot| hash(slot.offset));
    }

    fn remove(&mut self, offset: u64, stamp: Option<u64>) -> Option<Slot> {
        let matches = |slot: &Slot| slot.offset == offset && stamp.is_none_or(|stamp| stamp == slot.stamp);
        let (slot, _) = self.slots.find_entry(hash(offset), matches).ok()?.remove();
        self.queues[slot.class as usize].bytes -= slot.page.bytes.len();
        Some(slot)
    }

    fn shrink(&mut self, max_bytes: usize) {
        while self.queues.iter().map(|queue| queue.bytes).sum::<usize>() > max_bytes {
            let is_long = |class: &Class| self.queues[*class as usize].bytes > max_bytes / LEAF_DIVISOR;
            let class = [Class::New, Class::Reused].into_iter().find(is_long).unwrap_or(Class::Branch);
            let (offset, stamp) = self.queues[class as usize].order.pop_front().expect("the queue has bytes");
            let Some(slot) = self.remove(offset, Some(stamp)) else { continue };
            if slot.is_used {
                self.push(offset, slot.page, if class == Class::New { Class::Reused } else { class });
            } else if class == Class::New {
                let (place, fingerprint) = self.departed_place(&slot.page);
                *place = fingerprint;
            }
        }
    }
}

fn hash(offset: u64) -> u64 {
    spread(offset / PAGE_BYTES)
}
