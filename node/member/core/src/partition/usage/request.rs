//! Requests for the usage of a partition, and their responses.

use std::iter::Sum;
use std::ops::{AddAssign, SubAssign};

use bytes::Bytes;

use crate::partition::txn::{Id, Resource};
use crate::partition::usage::largest::LargeKey;

/// Maximum number of keys that one request reads. The lane does nothing else in that time.
pub const MAX_PAGE_KEYS: u32 = 4096;
/// Maximum total size of the prefixes of one request.
pub const MAX_PREFIX_BYTES: usize = 32 * 1024;
/// Maximum number of transactions in a response, and of the holds of each.
pub const MAX_HOLDS: usize = 16;

/// A number of keys, and their size with their values. An expiry time counts as 8 bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Amount {
    pub keys: u64,
    pub bytes: u64,
}

/// A read of a partition's usage. It needs format level 15.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Request {
    /// Returns `Response::Page`.
    Measure(Query),
    /// Keeps counters for exactly these sorted prefixes, and continues the first count of the new ones. Returns `Response::Counts`.
    Count(Vec<Bytes>),
    /// Returns `Response::Holds` for the oldest open transactions.
    Holds,
    /// Returns `Response::PageWithLargest`. It needs format level 16.
    MeasureWithLargest(Query),
}

/// Selects keys, and groups them like the files of folders.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Query {
    /// Sorted prefixes, none of which starts with another one.
    pub within: Vec<Bytes>,
    /// Length of the listed prefix. The name of a child ends at the first delimiter after it.
    pub level: u32,
    pub delimiter: u8,
    /// The first key of the page.
    pub from: Bytes,
    pub max_keys: u32,
    /// Number of keys after which the rest of a child is skipped.
    pub max_child_keys: u32,
}

/// The response to a [`Request`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Response {
    Page(Page),
    Counts(Counts),
    Holds(Vec<Holds>),
    /// A page, and the largest of the keys that it counts.
    PageWithLargest(Page, Vec<LargeKey>),
}

/// The holds of an open transaction in one partition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Holds {
    pub id: Id,
    /// The first [`MAX_HOLDS`].
    pub resources: Vec<Resource>,
    /// Number of requests that wait for one of its holds.
    pub blocked: u32,
}

/// The usage of some consecutive keys.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Page {
    /// The keys that belong to no child.
    pub direct: Amount,
    /// Sorted. The last one can continue on the next page.
    pub children: Vec<Child>,
    /// The first key of the next page.
    pub next: Option<Bytes>,
}

/// The keys under a prefix that ends with the delimiter.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Child {
    pub name: Bytes,
    pub amount: Amount,
    /// Whether further keys were skipped.
    pub is_cut: bool,
}

/// The counters of a partition.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Counts {
    /// In the order of the prefixes.
    pub amounts: Vec<Amount>,
    /// Whether they include all keys. If not, repeat the request.
    pub is_complete: bool,
}

impl Amount {
    /// Returns the amount of one key.
    pub fn of_key(key_bytes: usize, value_bytes: usize, expires: bool) -> Self {
        Self { keys: 1, bytes: (key_bytes + value_bytes) as u64 + if expires { 8 } else { 0 } }
    }

    /// Returns the larger number of keys and the larger number of bytes.
    #[must_use]
    pub fn at_least(self, other: Self) -> Self {
        Self { keys: self.keys.max(other.keys), bytes: self.bytes.max(other.bytes) }
    }
}

impl AddAssign for Amount {
    fn add_assign(&mut self, other: Self) {
        *self = Self { keys: self.keys.saturating_add(other.keys), bytes: self.bytes.saturating_add(other.bytes) };
    }
}

impl SubAssign for Amount {
    fn sub_assign(&mut self, other: Self) {
        *self = Self { keys: self.keys.saturating_sub(other.keys), bytes: self.bytes.saturating_sub(other.bytes) };
    }
}

impl Sum for Amount {
    fn sum<I: Iterator<Item = Self>>(amounts: I) -> Self {
        let mut sum = Self::default();
        amounts.for_each(|amount| sum += amount);
        sum
    }
}
