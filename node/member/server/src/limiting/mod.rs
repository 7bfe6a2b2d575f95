//! Enforces the limits of the policy: quotas of prefixes, and requests per second of subjects. See docs/quotas.md.
//!
//! ```text
//!  partitions ──exact counts──▶ collector ◀──demand of each subject── every member, once a second
//!                               (one member) ──use, demand of the others──▶ Ledger, Rates
//! ```
//!
//! Each member decides alone about its own requests, so no request waits for another member. `http::insight::limit_exchange` runs
//! the exchange. The modules here do no I/O.
//!
//! # Why partitions don't enforce quotas
//!
//! The keys of a prefix are in all partitions. A share of the quota for each would reject one large value in an empty prefix. An
//! exact total would make every write a transaction.

pub(crate) mod collector;
pub(crate) mod ledger;
pub(crate) mod rates;
pub(crate) mod rejections;

use std::sync::{Mutex, MutexGuard, PoisonError};

use self::rejections::Rejections;

/// The state of one member. All its I/O threads share it.
#[derive(Debug, Default)]
pub(crate) struct Limiter {
    ledger: Mutex<ledger::Ledger>,
    rates: Mutex<rates::Rates>,
    collector: Mutex<collector::Collector>,
    pub(crate) rejections: Rejections,
}

impl Limiter {
    pub(crate) fn ledger(&self) -> MutexGuard<'_, ledger::Ledger> {
        self.ledger.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn rates(&self) -> MutexGuard<'_, rates::Rates> {
        self.rates.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn collector(&self) -> MutexGuard<'_, collector::Collector> {
        self.collector.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
