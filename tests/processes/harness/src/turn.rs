//! Limits the number of tests that run stores at the same time.
//!
//! Most tests wait for timers, so several can share the machine. A test that asserts a time or measures a resource
//! calls [`alone`] before it starts a store. A test has one turn, however many stores it starts.

use std::cell::RefCell;
use std::sync::{Arc, Weak};

use tokio::sync::{Semaphore, SemaphorePermit};

/// Number of tests that share the machine.
const PARALLEL_TESTS: u32 = 3;

static TURNS: Semaphore = Semaphore::const_new(PARALLEL_TESTS as usize);

thread_local! {
    /// The turn of the test that runs on this thread.
    static CURRENT: RefCell<Weak<SemaphorePermit<'static>>> = const { RefCell::new(Weak::new()) };
}

/// The right of a test to run stores. It ends when all its copies are dropped.
#[must_use = "the turn ends when it is dropped"]
pub struct Turn {
    _permit: Arc<SemaphorePermit<'static>>,
}

impl Turn {
    /// Returns the turn of this test, or waits for one that it shares with other tests.
    pub async fn shared() -> Self {
        match CURRENT.with_borrow(Weak::upgrade) {
            Some(permit) => Self { _permit: permit },
            None => Self::take(1).await,
        }
    }

    async fn take(permits: u32) -> Self {
        let permit = Arc::new(TURNS.acquire_many(permits).await.expect("the semaphore is never closed"));
        CURRENT.set(Arc::downgrade(&permit));
        Self { _permit: permit }
    }
}

/// Waits until no other test of this process runs a store, and keeps the others waiting.
pub async fn alone() -> Turn {
    assert!(CURRENT.with_borrow(Weak::upgrade).is_none(), "call `alone` before the test starts a store");
    Turn::take(PARALLEL_TESTS).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_test_has_one_turn_for_all_its_stores() {
        let stores = (Turn::shared().await, Turn::shared().await);
        assert_eq!(TURNS.available_permits(), PARALLEL_TESTS as usize - 1);
        drop(stores);
        let (turn, store) = (alone().await, Turn::shared().await);
        drop(turn);
        assert_eq!(TURNS.available_permits(), 0);
        drop(store);
        assert_eq!(TURNS.available_permits(), PARALLEL_TESTS as usize);
    }
}
