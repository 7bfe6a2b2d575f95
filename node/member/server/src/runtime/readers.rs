//! The threads that read the missing pages of a lane.
//!
//! # Why each thread starts the next one
//!
//! A lane whose pages are in memory needs few of them. A thread also inherits the priority of its parent, so the checkpoint thread must
//! not start one.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;

use annulus_storage::ReadPool;

/// A woken reader then rarely interrupts the round that has woken it.
const NICENESS: i32 = 5;

/// Starts the first thread. All threads run until the lane is dropped.
pub(super) fn start(lane: u32, pool: &Arc<ReadPool>) -> io::Result<()> {
    start_thread(lane, Arc::clone(pool), Arc::new(AtomicUsize::new(pool.threads() - 1)))
}

fn start_thread(lane: u32, pool: Arc<ReadPool>, unstarted: Arc<AtomicUsize>) -> io::Result<()> {
    let serve = move || {
        // If this call fails, the thread keeps the normal priority.
        let _ = rustix::process::setpriority_process(None, NICENESS);
        pool.serve(|| {
            if unstarted.try_update(Ordering::Relaxed, Ordering::Relaxed, |count| count.checked_sub(1)).is_ok()
                && let Err(error) = start_thread(lane, Arc::clone(&pool), Arc::clone(&unstarted))
            {
                tracing::warn!(lane, %error, "the lane can't start another thread, so fewer of its reads run in parallel");
            }
        });
    };
    thread::Builder::new().name(format!("read-{lane}")).spawn(serve).map(drop)
}
