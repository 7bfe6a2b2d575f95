//! Selects the largest keys with a fixed amount of memory.

use std::cmp::Reverse;

use bytes::Bytes;

const MAX_KEYS: usize = 10;

/// A key, and its size with its value.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LargeKey {
    pub key: Bytes,
    pub bytes: u64,
}

/// The ten largest of the added keys. Keys of one size are in ascending order.
#[derive(Debug, Default)]
pub struct Largest(Vec<LargeKey>);

impl Largest {
    /// Adds a key. If it is added twice, it keeps the larger size.
    pub fn add(&mut self, key: &[u8], bytes: u64) {
        let precedes = |known: &LargeKey| (Reverse(known.bytes), &known.key[..]) <= (Reverse(bytes), key);
        if self.0.get(MAX_KEYS - 1).is_some_and(precedes) {
            return;
        }
        let at = self.0.partition_point(precedes);
        if self.0[..at].iter().all(|known| known.key != key) {
            self.0.retain(|known| known.key != key);
            self.0.insert(at, LargeKey { key: Bytes::copy_from_slice(key), bytes });
            self.0.truncate(MAX_KEYS);
        }
    }

    /// Returns the keys, the largest first.
    pub fn into_keys(self) -> Vec<LargeKey> {
        self.0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_key_is_listed_once_with_its_largest_size() {
        let mut largest = Largest::default();
        for (key, bytes) in (0..30).chain(0..30).map(|key| (key, u64::from(key))).chain([(25, 99), (28, 21)]) {
            largest.add(&[key], bytes);
        }
        let keys = Vec::from_iter(largest.into_keys().iter().map(|large| large.key[0]));
        assert_eq!(keys, [25, 29, 28, 27, 26, 24, 23, 22, 21, 20]);
    }
}
