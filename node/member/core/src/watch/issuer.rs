//! Issues ids, and keeps them short with any number of partitions.
//!
//! Usually the feed's bookmark is recent enough. In a store with thousands of partitions, a watch that is behind or a burst of
//! writes can differ from it in too many positions. Such an id gets a new bookmark at once.
//!
//! # Invariants
//!
//! - No id has more than [`MAX_ID_CHARACTERS`].
//! - The runtime saves each new bookmark before it sends an id that refers to it.

use annulus_types::id::ClusterId;
use bytes::Bytes;

use crate::changes::Position;
use crate::watch::id::{Bookmark, MAX_ID_CHARACTERS, id_at_cursor, id_in_reset, id_near};
use crate::watch::reset::Cursor;

/// Length at which the positions of an id get a new bookmark. The rest is for the longest key, in the ids of a reset.
pub const LONG_ID_CHARACTERS: usize = 2000;
/// Maximum number of bookmarks that wait for the runtime. An id whose bookmark was dropped causes a reset.
const MAX_UNSAVED: usize = 256;

/// The bookmarks of a feed.
#[derive(Debug)]
pub(super) struct Issuer {
    cluster: ClusterId,
    long_characters: usize,
    /// The bookmark near the feed's positions.
    pub(super) shared: Option<Bookmark>,
    pub(super) unsaved: Vec<Bookmark>,
    /// Number of bookmarks that were created for long ids.
    pub(super) created: u64,
}

impl Issuer {
    pub(super) fn new(cluster: ClusterId, long_characters: usize) -> Self {
        Self { cluster, long_characters, shared: None, unsaved: Vec::new(), created: 0 }
    }

    /// Returns the id of the feed's positions.
    pub(super) fn of_feed(&mut self, positions: &[Position]) -> Bytes {
        let mut new = None;
        let id = self.of_watch(&mut new, positions);
        if new.is_some() {
            self.shared = new;
        }
        id
    }

    /// Returns the id of other positions. `own` is the watch's bookmark, for when the shared one is too far away.
    pub(super) fn of_watch(&mut self, own: &mut Option<Bookmark>, positions: &[Position]) -> Bytes {
        let id = self.short_id(own, positions);
        self.limited(id)
    }

    /// Returns the id of an event in a reset.
    pub(super) fn of_reset(&mut self, own: &mut Option<Bookmark>, cursor: &Cursor, positions: &[Position]) -> Bytes {
        self.short_id(own, positions);
        self.limited(id_at_cursor(self.cluster, cursor, own.as_ref().or(self.shared.as_ref()), positions))
    }

    fn short_id(&mut self, own: &mut Option<Bookmark>, positions: &[Position]) -> Bytes {
        let id = id_near(self.cluster, own.as_ref().or(self.shared.as_ref()), positions);
        if id.len() <= self.long_characters {
            return id;
        }
        let bookmark = Bookmark::new(self.cluster, positions);
        if self.unsaved.len() < MAX_UNSAVED {
            self.unsaved.push(bookmark.clone());
            self.created += 1;
        }
        id_near(self.cluster, Some(own.insert(bookmark)), positions)
    }

    /// An id is too long only if hundreds of partitions are in the middle of an entry. A watch from there gets a reset.
    fn limited(&self, id: Bytes) -> Bytes {
        if id.len() <= MAX_ID_CHARACTERS { id } else { id_in_reset(self.cluster) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::map::MAX_PARTITIONS;
    use crate::watch::id::Id;

    fn positions(step: u64, left: u32) -> Vec<Position> {
        (0..u64::from(MAX_PARTITIONS)).map(|partition| Position { index: 1 + partition % 7 * step, left }).collect()
    }

    #[test]
    fn a_long_id_gets_one_bookmark_that_later_ids_reuse() {
        let (mut issuer, mut own) = (Issuer::new(ClusterId([7; 16]), LONG_ID_CHARACTERS), None);
        issuer.of_feed(&positions(1 << 40, 0));
        let mut behind = positions(1000, 0);
        for partition in 0..100 {
            behind[partition].index += 1;
            let id = issuer.of_watch(&mut own, &behind);
            assert!(id.len() <= LONG_ID_CHARACTERS, "{} characters", id.len());
            assert_eq!(Id::parse(&id).unwrap().positions(issuer.unsaved.last()).as_ref(), Some(&behind));
        }
        assert_eq!(issuer.created, 2, "one for the feed, and one for the watch");
    }

    #[test]
    fn an_id_that_no_bookmark_can_shorten_causes_a_reset() {
        let id = Issuer::new(ClusterId([7; 16]), LONG_ID_CHARACTERS).of_feed(&positions(1, 100));
        assert!(Id::parse(&id).unwrap().is_in_reset());
    }
}
