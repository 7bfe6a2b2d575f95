//! The bookmarks that a member keeps for the watches of all members. [`crate::watch::Bookmark`] explains their use.

use std::collections::BTreeMap;

use bytes::Bytes;

/// Memory for all bookmarks.
const MAX_BYTES: usize = 4 * 1024 * 1024;
/// Approximate memory of a bookmark in addition to its text.
const OVERHEAD_BYTES: usize = 128;

/// Encoded bookmarks by their names. The one that was saved longest ago is removed first.
#[derive(Debug, Default)]
pub struct Bookmarks {
    /// Each with the number of its last save.
    by_name: BTreeMap<u64, (Bytes, u64)>,
    by_save: BTreeMap<u64, u64>,
    saves: u64,
    bytes: usize,
}

impl Bookmarks {
    /// Stores a bookmark, or renews it.
    pub fn save(&mut self, name: u64, text: &[u8]) {
        self.remove(name);
        self.saves += 1;
        // A copy does not keep the frame in memory.
        self.by_name.insert(name, (Bytes::copy_from_slice(text), self.saves));
        self.by_save.insert(self.saves, name);
        self.bytes += OVERHEAD_BYTES + text.len();
        while self.bytes > MAX_BYTES
            && let Some((_, oldest)) = self.by_save.first_key_value()
        {
            self.remove(*oldest);
        }
    }

    /// Returns the text of a bookmark, if it is still stored.
    pub fn get(&self, name: u64) -> Option<Bytes> {
        self.by_name.get(&name).map(|(text, _)| text.clone())
    }

    fn remove(&mut self, name: u64) {
        if let Some((text, save)) = self.by_name.remove(&name) {
            self.by_save.remove(&save);
            self.bytes -= OVERHEAD_BYTES + text.len();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_renewed_bookmark_outlives_older_ones() {
        let (mut bookmarks, text) = (Bookmarks::default(), vec![0; MAX_BYTES / 4]);
        for name in [1, 2, 3, 1, 4] {
            bookmarks.save(name, &text);
        }
        assert_eq!([1, 2, 3, 4].map(|name| bookmarks.get(name).is_some()), [true, false, true, true]);
    }
}
