//! Limits the etcd ranges that a client reads at a time, while it has one with several pages.
//!
//! # Why the lanes can't reject them
//!
//! The leader reads only the first page, so it may have time for many more. This member reads the other pages, and a rejection of one of
//! them would waste the earlier ones.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError, Weak};

use annulus_core::lane::Client;
use annulus_core::partition::keyspace::Name;
use tokio::sync::Semaphore;

const RANGES_PER_CLIENT: usize = 32;

/// The queue of each client of each keyspace. It ends with its last range.
#[derive(Debug, Default)]
pub(crate) struct RangePermits(Mutex<BTreeMap<(Name, Client), Weak<Semaphore>>>);

impl RangePermits {
    /// Returns the queue of a client. Only a range that `has_pages` starts one.
    pub(crate) fn queue(&self, keyspace: &Name, client: Client, has_pages: bool) -> Option<Arc<Semaphore>> {
        let (mut queues, key) = (self.0.lock().unwrap_or_else(PoisonError::into_inner), (keyspace.clone(), client));
        let known = queues.get(&key).and_then(Weak::upgrade);
        if known.is_some() || !has_pages {
            return known;
        }
        queues.retain(|_, queue| queue.strong_count() > 0);
        let queue = Arc::new(Semaphore::new(RANGES_PER_CLIENT));
        queues.insert(key, Arc::downgrade(&queue));
        Some(queue)
    }
}
