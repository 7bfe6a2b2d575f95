//! The filter of a run, which rules out keys and prefixes that the run does not have. No I/O.
//!
//! It consists of parts, so that a merge can write it in steps. Each has the first and the last of some consecutive keys, and a Bloom filter of
//! these keys and their prefixes. All bits of one entry are in the same 64 bytes (Putze, Sanders and Singler, 2007).

use std::ops::Range;

use twox_hash::XxHash3_128;

use crate::seal::{seal, unseal};

/// The stored key of a part is the first of these, followed by its last key.
pub(super) const FILTER_KEYS: Range<&[u8]> = &[0xff]..&[0xff, 0xff];
/// With these sizes, about one of 200 other keys matches.
const BITS_PER_ENTRY: usize = 12;
const SET_BITS: usize = 7;
const LINE_BYTES: usize = 64;
const MAX_PREFIXES: usize = 8;
/// A prefix with this number of keys starts a part. The first page of its listing can then skip most runs.
const COMMON_PREFIX_KEYS: usize = 64;

/// The parts in the order of their keys.
#[derive(Debug, Default)]
pub(super) struct Filter(Vec<Part>);

#[derive(Debug)]
struct Part {
    /// The last key, the first key, and the lines.
    bytes: Box<[u8]>,
    first: Range<usize>,
}

/// A key or a range to look for.
pub(super) struct Probe<'a> {
    from: &'a [u8],
    /// `None` for a single key.
    to: Option<&'a [u8]>,
    /// `None` if the keys of the range have no prefix in common.
    hash: Option<u128>,
}

impl<'a> Probe<'a> {
    pub(super) fn of_key(key: &'a [u8]) -> Self {
        Self { from: key, to: None, hash: Some(XxHash3_128::oneshot(key)) }
    }

    pub(super) fn of_range(keys: Range<&'a [u8]>) -> Self {
        Self { from: keys.start, to: Some(keys.end), hash: common_prefix(keys).map(XxHash3_128::oneshot) }
    }
}

impl Filter {
    /// Adds the next stored part. Returns `None` if it is invalid.
    pub(super) fn add_part(&mut self, key: &[u8], stored: &[u8]) -> Option<()> {
        let (last, (length, content)) = (key.get(1..)?, unseal(key, stored)?.split_first_chunk()?);
        let first = last.len()..last.len() + u32::from_le_bytes(*length) as usize;
        let has_line = content.len() >= first.len() + LINE_BYTES;
        has_line.then(|| self.0.push(Part { bytes: [last, content].concat().into(), first }))
    }

    pub(super) fn bytes(&self) -> usize {
        self.0.iter().map(|part| size_of::<Part>() + part.bytes.len()).sum()
    }

    /// Returns `false` only if the run has none of the keys.
    pub(super) fn matches(&self, probe: &Probe) -> bool {
        // If a later part has a key of the range, the last key of this one is in the range too.
        let at = self.0.partition_point(|part| &part.bytes[..part.first.start] < probe.from);
        let Some(Part { bytes, first }) = self.0.get(at) else { return false };
        let (first, lines) = (&bytes[first.clone()], &bytes[first.end..]);
        probe.to.map_or(first <= probe.from, |to| first < to)
            && probe.hash.is_none_or(|hash| bits(hash, lines.len()).all(|(byte, mask)| lines[byte] & mask != 0))
    }
}

/// Returns the keys and the stored forms of the parts for these sorted keys.
pub(crate) fn encode_parts(keys: &[&[u8]]) -> Vec<(Vec<u8>, Vec<u8>)> {
    let (mut parts, mut hashes, mut start) = (Vec::new(), Vec::with_capacity(keys.len() + MAX_PREFIXES), 0);
    for (at, key) in keys.iter().enumerate() {
        let is_new = |prefix: &&[u8]| !keys[at - 1].starts_with(prefix);
        let is_common = |prefix| keys.get(at + COMMON_PREFIX_KEYS - 1).is_some_and(|later| later.starts_with(prefix));
        if at > start && prefixes(key).find(is_new).is_some_and(is_common) {
            parts.push(encode_part(keys[start], keys[at - 1], &hashes));
            hashes.clear();
            start = at;
        }
        let entries = prefixes(key).filter(|prefix| at == start || is_new(prefix)).chain([*key]);
        hashes.extend(entries.map(XxHash3_128::oneshot));
    }
    parts.extend(keys.last().map(|last| encode_part(keys[start], last, &hashes)));
    parts
}

fn encode_part(first: &[u8], last: &[u8], hashes: &[u128]) -> (Vec<u8>, Vec<u8>) {
    let bytes = (hashes.len() * BITS_PER_ENTRY).div_ceil(8).next_multiple_of(LINE_BYTES);
    let mut lines = vec![0; bytes];
    hashes.iter().flat_map(|hash| bits(*hash, bytes)).for_each(|(byte, mask)| lines[byte] |= mask);
    let length = u32::try_from(first.len()).expect("a key fits into a record of the WAL");
    let key = [FILTER_KEYS.start, last].concat();
    let stored = seal(&key, &[&length.to_le_bytes(), first, &lines].concat());
    (key, stored)
}

/// Returns the prefixes of a key that a filter has: its first byte, and those that end with a usual separator.
pub(crate) fn prefixes(key: &[u8]) -> impl Iterator<Item = &[u8]> {
    let ends = key.iter().enumerate().filter(|(at, byte)| *at == 0 || matches!(**byte, b'/' | b':'));
    ends.take(MAX_PREFIXES).map(|(at, _)| &key[..=at])
}

/// Returns the longest of these prefixes that all keys of a range have.
pub(crate) fn common_prefix(keys: Range<&[u8]>) -> Option<&[u8]> {
    let covers_range = |prefix: &&[u8]| {
        let (last, start) = prefix.split_last().expect("no prefix is empty");
        keys.end.starts_with(prefix)
            || last.checked_add(1).is_some_and(|next| keys.end.split_last() == Some((&next, start)))
    };
    prefixes(keys.start).take_while(covers_range).last()
}

/// Returns the offset and the mask of each bit of an entry.
fn bits(hash: u128, bytes: usize) -> impl Iterator<Item = (usize, u8)> {
    let line = (((hash >> 64) * (bytes / LINE_BYTES) as u128) >> 64) as usize;
    let numbers = (0..SET_BITS).map(move |at| (hash as u64 >> (9 * at)) as usize % (8 * LINE_BYTES));
    numbers.map(move |bit| (line * LINE_BYTES + bit / 8, 1 << (bit % 8)))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn filter_of<'a>(keys: impl IntoIterator<Item = &'a String>, batch: usize) -> Filter {
        let (mut filter, keys) = (Filter::default(), Vec::from_iter(keys.into_iter().map(String::as_bytes)));
        keys.chunks(batch).flat_map(encode_parts).for_each(|(key, stored)| filter.add_part(&key, &stored).unwrap());
        filter
    }

    fn has_range(filter: &Filter, from: &str, to: &str) -> bool {
        filter.matches(&Probe::of_range(from.as_bytes()..to.as_bytes()))
    }

    proptest! {
        #[test]
        fn a_filter_matches_each_key_and_each_range_with_a_key(
            keys in prop::collection::btree_set("[/0:;]{0,12}", 1..400),
            ranges in prop::collection::vec(["[/0:;]{0,4}", "[/0:;]{0,2}", "[/0:;]{0,2}"], 30),
            batch in 1..400_usize,
        ) {
            let filter = filter_of(&keys, batch);
            for key in &keys {
                let next = format!("{key}\0");
                prop_assert!(filter.matches(&Probe::of_key(key.as_bytes())) && has_range(&filter, key, &next));
            }
            for [start, from, to] in ranges {
                let range = start.clone() + &from..start + &to;
                prop_assert!(has_range(&filter, &range.start, &range.end) || !keys.iter().any(|key| range.contains(key)));
            }
        }
    }

    #[test]
    fn a_filter_rules_out_99_of_100_other_keys_and_prefixes() {
        let key = |number: usize| format!("users/{number:06}/name");
        let filter = filter_of(&Vec::from_iter((0..20_000).step_by(2).map(key)), 2048);
        let count = |matches: &dyn Fn(usize) -> bool| (1..20_000).step_by(2).filter(|number| matches(*number)).count();
        assert!(count(&|number| filter.matches(&Probe::of_key(key(number).as_bytes()))) < 100);
        assert!(
            count(&|number| has_range(&filter, &format!("users/{number:06}/"), &format!("users/{number:06}0"))) < 100
        );
    }

    #[test]
    fn a_filter_knows_the_first_key_of_a_common_prefix() {
        let keys = ["a/1".to_owned()].into_iter().chain((500..600).map(|number| format!("b/{number}")));
        let filter = filter_of(&Vec::from_iter(keys), 2048);
        assert!(!has_range(&filter, "b/", "b/500") && has_range(&filter, "b/", "b/501"));
    }
}
