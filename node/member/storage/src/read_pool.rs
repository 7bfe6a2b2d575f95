//! The reads that run outside a lane, and the pages that they hold for it. The caller provides the threads.
//!
//! ```text
//!  start ─▶ ready ──one job, then the next batch──▶ done ──drop──▶ the memory is free
//!            ▲ └─▶ deferred: no memory ─┐
//!            └──────────────────────────┘
//! ```
//!
//! # Invariants
//!
//! - A batch keeps its pages, whatever the cache does. So each attempt gets further than the one before.
//! - Requests and entries each have a limit. Beyond it, only small batches and one other batch continue. That one waits for no other batch.
//!
//! # Why slow reads run fewer at a time
//!
//! A volume at its limit then does the same number of reads with a shorter queue, in which the syncs of the WAL wait too. If its reads
//! stay slow, they are few, and the member can [report that as a fault](annulus_core::health).

use std::collections::{BTreeMap, VecDeque};
use std::fmt;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, OnceLock, PoisonError, Weak};
use std::time::{Duration, Instant};

use annulus_core::fetch::{Fetch, Need};

use super::page_cache::CachedPage;

/// Limits on the number of a lane's threads. Each has one read in flight.
const MAX_THREADS: usize = 32;
const MIN_THREADS: usize = 4;
/// A lane may have one thread for this much of its limit. The allocator keeps the freed memory of each thread apart.
const BYTES_PER_THREAD: usize = 512 << 10;
/// Minimum number of reads that may be in flight.
const MIN_READS: usize = 2;
/// A slow job lowers the number of reads. A faster one raises it, unless it has not reached the device.
const SLOW_JOB: Duration = Duration::from_millis(40);
const DEVICE_JOB: Duration = Duration::from_micros(50);
/// A checkpoint that leaves the disk to requests pauses after each read, for this multiple of its duration. Without pauses, it would
/// still take 1,000 reads per second from a network disk.
const PAUSE_FACTOR: u32 = 3;
const MAX_PAUSE: Duration = Duration::from_millis(20);
/// A batch may hold this much, whatever the others hold. It is enough for one small record.
const SMALL_BYTES: usize = 16 << 10;
/// No later entry is read ahead while entries have this number of batches.
const MAX_BATCHES_AHEAD: usize = 512;

/// Reads one page or the path to one leaf, and adds the pages to the batch.
pub(super) type Job = Box<dyn FnOnce(&Batch) + Send>;

/// The queue of a lane's reads.
pub struct ReadPool {
    queue: Mutex<Queue>,
    has_work: Condvar,
    max_bytes: AtomicUsize,
    /// Indexed by [`Account`], like the lists of the queue.
    bytes: [AtomicUsize; 2],
    entry_batches: AtomicUsize,
    batches: AtomicUsize,
    blocking_reads: AtomicU64,
    /// Whether a request has missed a page since the last tick.
    has_requests: AtomicBool,
    helps_checkpoint: AtomicBool,
    on_done: OnceLock<Box<dyn Fn(Need) + Send + Sync>>,
    sleep: OnceLock<Box<dyn Fn(Duration) + Send + Sync>>,
}

#[derive(Default)]
struct Queue {
    ready: VecDeque<Weak<Batch>>,
    deferred: [Vec<Weak<Batch>>; 2],
    beyond_limit: [Weak<Batch>; 2],
    idle_threads: usize,
    /// Whether an idle thread was woken, and has not run yet.
    is_waking: bool,
    running: usize,
    /// This number of the threads stays idle.
    reduction: usize,
    is_closed: bool,
}

/// The pages that one piece of work has missed. Dropping it cancels the jobs that have not begun.
pub(super) struct Batch {
    pool: Arc<ReadPool>,
    content: Mutex<Content>,
    unfinished: AtomicUsize,
    /// The lane sets this and then reads `unfinished`. The last job does the opposite, so one of them sees the other's change.
    is_awaited: AtomicBool,
    has_finished: Condvar,
}

#[derive(Default)]
struct Content {
    jobs: VecDeque<Job>,
    pages: BTreeMap<u64, CachedPage>,
    bytes: usize,
    /// `None` until a lane has started the batch. Those of a checkpoint never have one.
    need: Option<Need>,
    attempts: usize,
    has_failed: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Account {
    Requests,
    Entries,
}

impl Queue {
    fn can_start(&self, threads: usize) -> bool {
        !self.ready.is_empty() && self.running + self.reduction < threads
    }

    fn end_job(&mut self, took: Duration, threads: usize) {
        self.running -= 1;
        if took >= SLOW_JOB {
            self.reduction = (self.reduction + 4).min(threads - MIN_READS);
        } else if took >= DEVICE_JOB {
            self.reduction = self.reduction.saturating_sub(1);
        }
    }
}

impl Content {
    fn account(&self) -> Option<Account> {
        match self.need? {
            Need::Request => Some(Account::Requests),
            Need::Entry | Need::LaterEntry => Some(Account::Entries),
            Need::Background => None,
        }
    }
}

impl Default for ReadPool {
    fn default() -> Self {
        Self {
            queue: Mutex::default(),
            has_work: Condvar::new(),
            max_bytes: AtomicUsize::new(4 << 20),
            bytes: Default::default(),
            entry_batches: AtomicUsize::new(0),
            batches: AtomicUsize::new(0),
            blocking_reads: AtomicU64::new(0),
            has_requests: AtomicBool::new(false),
            helps_checkpoint: AtomicBool::new(true),
            on_done: OnceLock::new(),
            sleep: OnceLock::new(),
        }
    }
}

impl ReadPool {
    /// Sets the memory for the pages that requests hold. Entries get the same.
    pub fn limit(&self, bytes: usize) {
        self.max_bytes.store(bytes, Ordering::Relaxed);
    }

    /// Returns the maximum number of threads that should [serve](Self::serve).
    pub fn threads(&self) -> usize {
        (self.max_bytes() / BYTES_PER_THREAD).clamp(MIN_THREADS, MAX_THREADS)
    }

    /// Sets the function that wakes the lane when a fetch is done. Only the first call has an effect.
    pub fn on_done(&self, wake: Box<dyn Fn(Need) + Send + Sync>) {
        self.on_done.get_or_init(|| wake);
    }

    /// Sets the function for the pauses of a checkpoint, which has none otherwise. Only the first call has an effect.
    pub fn pause_with(&self, sleep: Box<dyn Fn(Duration) + Send + Sync>) {
        self.sleep.get_or_init(|| sleep);
    }

    /// Call this with each tick. While requests read from the disk, a checkpoint that is not urgent reads only on its own thread, with pauses.
    pub fn pace_checkpoint(&self, is_urgent: bool) {
        let has_requests = self.has_requests.swap(false, Ordering::Relaxed);
        self.helps_checkpoint.store(is_urgent || !has_requests, Ordering::Relaxed);
    }

    /// Returns the number of pages for which the lane itself has waited.
    pub fn blocking_reads(&self) -> u64 {
        self.blocking_reads.load(Ordering::Relaxed)
    }

    /// Returns the number of batches that wait for a thread.
    pub fn waiting(&self) -> usize {
        self.queue().ready.len()
    }

    /// Runs one job of the batch at this place in the queue, if there is one.
    pub fn run_job(&self, place: usize) {
        let next = self.queue().ready.remove(place);
        next.inspect(|batch| self.continue_batch(batch));
    }

    /// Runs jobs until the lane is dropped. Calls `on_busy` before a job if no other thread is idle.
    pub fn serve(&self, mut on_busy: impl FnMut()) {
        let (mut queue, threads) = (self.queue(), self.threads());
        loop {
            while !queue.can_start(threads) && !queue.is_closed {
                queue.idle_threads += 1;
                queue = self.has_work.wait(queue).unwrap_or_else(PoisonError::into_inner);
                queue.idle_threads -= 1;
                queue.is_waking = false;
            }
            let (Some(batch), is_last) = (queue.ready.pop_front(), queue.idle_threads == 0) else { return };
            queue.running += 1;
            self.wake_next(queue);
            if is_last {
                on_busy();
            }
            let began = Instant::now();
            self.continue_batch(&batch);
            queue = self.queue();
            queue.end_job(began.elapsed(), threads);
        }
    }

    pub(super) fn pause(&self, time: Duration) {
        self.sleep.get().inspect(|sleep| sleep(time));
    }

    pub(super) fn close(&self) {
        self.queue().is_closed = true;
        self.has_work.notify_all();
    }

    pub(super) fn count_blocking_read(&self) {
        self.blocking_reads.fetch_add(1, Ordering::Relaxed);
    }

    /// Whether there is memory for pages that no work needs yet.
    pub(super) fn may_read_ahead(&self) -> bool {
        self.has_room(Account::Entries, 2) && self.entry_batches.load(Ordering::Relaxed) < MAX_BATCHES_AHEAD
    }

    pub(super) fn max_bytes(&self) -> usize {
        self.max_bytes.load(Ordering::Relaxed)
    }

    /// Whether the batches hold less than the limit, divided by `divisor`.
    fn has_room(&self, account: Account, divisor: usize) -> bool {
        self.bytes[account as usize].load(Ordering::Relaxed) < self.max_bytes() / divisor
    }

    /// The drop of a batch locks the queue, so this function upgrades the reference without that lock.
    fn continue_batch(&self, weak: &Weak<Batch>) {
        let Some(batch) = weak.upgrade() else { return };
        let mut content = batch.content();
        let (need, is_small) = (content.need, content.bytes < SMALL_BYTES && content.jobs.len() <= 2);
        if need != Some(Need::LaterEntry)
            && !is_small
            && content.account().is_some_and(|account| self.defers(account, weak))
        {
            return;
        }
        let (Some(job), has_more) = (content.jobs.pop_front(), !content.jobs.is_empty()) else { return };
        drop(content);
        if has_more {
            self.push(weak.clone());
        }
        if need != Some(Need::LaterEntry) || self.has_room(Account::Entries, 2) {
            job(&batch);
        }
        batch.end_job(need);
    }

    fn defers(&self, account: Account, batch: &Weak<Batch>) -> bool {
        let mut queue = self.queue();
        if self.has_room(account, 1) {
            return false;
        }
        if queue.beyond_limit[account as usize].strong_count() == 0 {
            queue.beyond_limit[account as usize] = batch.clone();
        }
        let waits = !queue.beyond_limit[account as usize].ptr_eq(batch);
        queue.deferred[account as usize].extend(waits.then(|| batch.clone()));
        waits
    }

    fn push(&self, batch: Weak<Batch>) {
        let mut queue = self.queue();
        // No thread removes dropped batches while the disk hangs.
        if queue.ready.len() > 2 * self.batches.load(Ordering::Relaxed) + 64 {
            queue.ready.retain(|batch| batch.strong_count() > 0);
        }
        queue.ready.push_back(batch);
        self.wake_next(queue);
    }

    /// Wakes one thread, which wakes the next before its job. Running threads often empty the queue first, which saves wake-ups.
    fn wake_next(&self, mut queue: MutexGuard<'_, Queue>) {
        if queue.idle_threads > 0 && !queue.is_waking && queue.can_start(self.threads()) {
            queue.is_waking = true;
            drop(queue);
            self.has_work.notify_one();
        }
    }

    fn queue(&self) -> MutexGuard<'_, Queue> {
        self.queue.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Batch {
    pub(super) fn new(pool: &Arc<ReadPool>) -> Arc<Self> {
        pool.batches.fetch_add(1, Ordering::Relaxed);
        let (content, unfinished, is_awaited, has_finished) = Default::default();
        Arc::new(Self { pool: Arc::clone(pool), content, unfinished, is_awaited, has_finished })
    }

    /// Adds the jobs of another attempt.
    pub(super) fn add_jobs(&self, jobs: impl ExactSizeIterator<Item = Job>) {
        self.unfinished.fetch_add(jobs.len(), Ordering::Relaxed);
        let mut content = self.content();
        content.jobs.extend(jobs);
        content.attempts += 1;
    }

    pub(super) fn attempts(&self) -> usize {
        self.content().attempts
    }

    pub(super) fn get(&self, offset: u64) -> Option<CachedPage> {
        self.content().pages.get(&offset).cloned()
    }

    /// Removes a page of a checkpoint.
    pub(super) fn take(&self, offset: u64) -> Option<CachedPage> {
        self.content().pages.remove(&offset)
    }

    pub(super) fn hold(&self, offset: u64, page: CachedPage) {
        let (mut content, bytes) = (self.content(), page.bytes.len());
        if content.pages.insert(offset, page).is_none()
            && let Some(account) = content.account()
        {
            content.bytes += bytes;
            self.pool.bytes[account as usize].fetch_add(bytes, Ordering::Relaxed);
        }
    }

    /// Records an error. The next attempt reads the page itself, and reports it.
    pub(super) fn fail(&self) {
        self.content().has_failed = true;
    }

    /// Whether the batch can fetch further pages.
    pub(super) fn can_grow(&self, max_bytes: usize) -> bool {
        let content = self.content();
        !content.has_failed && content.bytes < max_bytes
    }

    /// Offers the jobs of a checkpoint to the threads.
    pub(super) fn offer(self: &Arc<Self>) {
        if self.pool.helps_checkpoint.load(Ordering::Relaxed) {
            self.pool.push(Arc::downgrade(self));
        }
    }

    /// Runs the jobs of a checkpoint that no thread has begun, and waits for the others.
    pub(super) fn finish(&self) {
        let next = || self.content().jobs.pop_front();
        while let Some(job) = next() {
            let began = Instant::now();
            job(self);
            self.end_job(None);
            if !self.pool.helps_checkpoint.load(Ordering::Relaxed) {
                self.pool.pause(MAX_PAUSE.min(began.elapsed() * PAUSE_FACTOR));
            }
        }
        drop(self.has_finished.wait_while(self.content(), |_| !self.is_done()));
    }

    fn end_job(&self, need: Option<Need>) {
        if self.unfinished.fetch_sub(1, Ordering::SeqCst) > 1 {
            return;
        }
        let Some(need) = need else {
            // A waiting thread holds this lock between its check and its sleep.
            drop(self.content());
            return self.has_finished.notify_one();
        };
        // Most entries have their pages before they are committed.
        let needs_round = need != Need::LaterEntry || self.is_awaited.load(Ordering::SeqCst);
        if let Some(wake) = self.pool.on_done.get().filter(|_| needs_round) {
            wake(need);
        }
    }

    fn content(&self) -> MutexGuard<'_, Content> {
        self.content.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Fetch for Batch {
    fn start(self: Arc<Self>, need: Need) {
        let mut content = self.content();
        if content.need.replace(need).is_none() && content.account() == Some(Account::Entries) {
            self.pool.entry_batches.fetch_add(1, Ordering::Relaxed);
        }
        drop(content);
        self.pool.has_requests.fetch_or(need == Need::Request, Ordering::Relaxed);
        self.pool.push(Arc::downgrade(&self));
    }

    fn is_done(&self) -> bool {
        self.unfinished.load(Ordering::SeqCst) == 0
    }

    fn request_round(&self) -> bool {
        self.is_awaited.store(true, Ordering::SeqCst);
        !self.is_done()
    }
}

impl Drop for Batch {
    fn drop(&mut self) {
        let (pool, content) = (&self.pool, self.content());
        pool.batches.fetch_sub(1, Ordering::Relaxed);
        let Some(account) = content.account() else { return };
        pool.entry_batches.fetch_sub(usize::from(account == Account::Entries), Ordering::Relaxed);
        pool.bytes[account as usize].fetch_sub(content.bytes, Ordering::Relaxed);
        let queue = &mut *pool.queue();
        if !queue.deferred[account as usize].is_empty()
            && (pool.has_room(account, 1) || queue.beyond_limit[account as usize].strong_count() == 0)
        {
            queue.ready.extend(queue.deferred[account as usize].drain(..));
            pool.has_work.notify_all();
        }
    }
}

impl fmt::Debug for ReadPool {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ReadPool").field("bytes", &self.bytes).field("batches", &self.batches).finish_non_exhaustive()
    }
}

impl fmt::Debug for Batch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Batch").field("unfinished", &self.unfinished).finish_non_exhaustive()
    }
}
