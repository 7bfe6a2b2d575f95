//! The parameters and the result of a listing.

use annulus_types::id::{GroupId, MemberId, MomentId, PartitionId};
use bytes::Bytes;

use crate::changes::Position;
use crate::map::Map;
use crate::partition::{Consistency, MAX_KEY_BYTES};
use crate::request::Reply;

/// A request for one page.
#[derive(Debug, Clone)]
pub struct Query {
    /// The prefixes that the caller may see, in their order. None starts with another one.
    pub prefixes: Vec<Bytes>,
    /// Last name of the previous page.
    pub after: Option<Bytes>,
    pub limit: usize,
    pub values: bool,
    /// See [`Scan::sizes`](crate::partition::Scan::sizes).
    pub sizes: bool,
    pub consistency: Consistency,
    /// The moment to read instead of the current keys.
    pub moment: Option<MomentId>,
}

/// The settings of the member that runs a listing.
#[derive(Debug, Clone, Copy)]
pub struct Limits {
    /// A page ends with the item that reaches this size.
    pub max_page_bytes: usize,
    pub max_value_bytes: usize,
}

/// The member that runs a listing: its router, and the memory that it has reserved for this listing.
pub trait Host {
    /// Returns the member and the lane that would probably serve a read.
    fn lane_of_read(&self, map: &Map, group: GroupId, consistency: Consistency) -> Option<(MemberId, usize)>;

    /// Returns the size of the reserved memory.
    fn reserved_bytes(&self) -> usize;

    /// Reserves further memory. Returns `false` and changes nothing if other requests use it.
    fn reserve(&mut self, bytes: usize) -> bool;

    /// Releases all memory above this size.
    fn shrink_to(&mut self, bytes: usize);
}

/// Names in their order, with their content. The host still has their memory reserved.
#[derive(Debug)]
pub struct Page<T> {
    pub items: Vec<(Bytes, T)>,
    /// Whether another page follows after the last item.
    pub more: bool,
    /// For each partition, the position from which a watch misses no change after this page.
    pub positions: Vec<Position>,
}

/// The reason why a listing has no page.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("a partition has replied with {0:?}")]
    Read(Box<Reply>),
    #[error("{0} returned a page out of order")]
    OutOfOrder(PartitionId),
    #[error("a partition returned an invalid name: {0}")]
    InvalidName(String),
    #[error("other requests use the memory")]
    NoMemory,
    #[error("the request timed out before all partitions were read; nothing was changed")]
    TimedOut,
    #[error("the request timed out before all allowed prefixes were read; use a longer prefix")]
    PrefixesTimedOut,
    #[error(
        "transactions changed keys of this page each time it was read; request fewer keys, or use `consistency=stale` for a \
         page that may show a part of a transaction"
    )]
    Contended,
}

impl Query {
    /// Lets the listing start with this name, or the next one.
    pub fn start_at(&mut self, start: &[u8]) {
        self.after = last_before(start);
    }

    /// Removes the prefixes that can't have names after the start.
    pub(super) fn skip_passed_prefixes(&mut self) {
        if let Some(after) = &self.after {
            self.prefixes.retain(|prefix| prefix >= after || after.starts_with(prefix));
        }
    }
}

/// The last name before this one that a key can have; `None`: there is none.
fn last_before(name: &[u8]) -> Option<Bytes> {
    let (last, rest) = name.split_last()?;
    let mut before = rest.to_vec();
    if let Some(lower) = last.checked_sub(1) {
        before.push(lower);
        before.resize(MAX_KEY_BYTES, 0xff);
    }
    (!before.is_empty()).then(|| Bytes::from(before))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_key_is_between_a_name_and_the_last_one_before_it() {
        let before = |name: &[u8]| last_before(name);
        assert_eq!(before(b"a\0").as_deref(), Some(&b"a"[..]));
        assert_eq!((before(b""), before(b"\0")), (None, None));
        let b = before(b"b").unwrap();
        assert_eq!((b.len(), &b[..2], b[MAX_KEY_BYTES - 1]), (MAX_KEY_BYTES, &b"a\xff"[..], 0xff));
    }
}
