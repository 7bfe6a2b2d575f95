//! Writes a snapshot in one pass, without a temporary file.
//!
//! ```text
//!  meta pages │ leaves of keys and leases │ their branches │ small buckets │ free pages │ root bucket │ SHA-256
//! ```
//!
//! # Why the file has free pages
//!
//! The meta pages come first, and have the number of pages. So the writer computes an upper bound, and fills the rest. The file has
//! no list of free pages, so etcd finds them itself, and reuses them.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use prost::Message;
use sha2::{Digest, Sha256};

use crate::buckets::{self, KeyValue, Lease, REVISION_BYTES};
use crate::page::{self, BRANCH, Content, ELEMENT_BYTES, Element, HEADER_BYTES, Header, LEAF, META_PAGES, Meta};

/// Maximum size of a part of the file.
const PART_BYTES: usize = 64 * 1024;
const PAGE_BYTES: usize = 4096;
/// A leaf ends with the entry that reaches this size. In a large leaf, the unused end of the last page matters little.
const LEAF_BYTES: usize = 128 * 1024;
/// Maximum number of children of a branch. Their keys fit into one page.
const CHILDREN: usize = 120;
/// Upper bound on the size of a key's entry without the key and the value: six fields with their tags.
const KEY_OVERHEAD_BYTES: u64 = (ELEMENT_BYTES + REVISION_BYTES + 2 * 6 + 4 * 11) as u64;
const LEASE_ENTRY_BYTES: u64 = (ELEMENT_BYTES + 8 + 2 * 11) as u64;

/// Upper bounds on the content of a file.
#[derive(Debug, Clone, Copy)]
pub struct Bounds {
    pub keys: u64,
    /// Size of all keys and values.
    pub content_bytes: u64,
    pub leases: u64,
}

/// The content does not fit into the [`Bounds`] of its file.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the content of the snapshot exceeds its announced size")]
pub struct ExceedsBounds;

/// A file that is being written. Take the complete parts after each addition, so that they don't pile up.
pub struct Writer {
    pages: Pages,
    keys: Tree,
    leases: Tree,
    revision: u64,
    /// The revision of the last key, and the number of earlier keys with it.
    last_change: Option<(u64, u64)>,
    /// The page of the root bucket, from [`Self::finish`] until its turn.
    root: Option<BytesMut>,
    /// `None` after the checksum was added.
    hasher: Option<Sha256>,
    remaining_bytes: u64,
}

/// The pages that are complete, but not taken yet.
struct Pages {
    bytes: BytesMut,
    next: u64,
    /// The last page, which is that of the root bucket.
    last: u64,
}

/// A bucket that gets its entries in ascending order.
#[derive(Default)]
struct Tree {
    entries: Vec<(Vec<u8>, Vec<u8>)>,
    bytes: usize,
    /// The first key and the page of each complete leaf.
    leaves: Vec<(Vec<u8>, u64)>,
}

impl Writer {
    /// Starts the file of an etcd that is at this revision, and has no earlier one.
    pub fn new(revision: u64, bounds: Bounds) -> Self {
        let last = META_PAGES
            + Tree::max_pages(bounds.content_bytes + bounds.keys * KEY_OVERHEAD_BYTES)
            + Tree::max_pages(bounds.leases * LEASE_ENTRY_BYTES)
            + buckets::ALL.len() as u64;
        let mut bytes = BytesMut::new();
        for id in 0..META_PAGES {
            Meta { page_bytes: PAGE_BYTES as u64, root: last, pages: last + 1, transaction: id }.encode(id, &mut bytes);
            bytes.resize(bytes.len().next_multiple_of(PAGE_BYTES), 0);
        }
        Self {
            pages: Pages { bytes, next: META_PAGES, last },
            keys: Tree::default(),
            leases: Tree::default(),
            revision,
            last_change: None,
            root: None,
            hasher: Some(Sha256::new()),
            remaining_bytes: (last + 1) * PAGE_BYTES as u64 + Sha256::output_size() as u64,
        }
    }

    /// Returns the size of the parts that are not taken yet.
    pub fn remaining_bytes(&self) -> u64 {
        self.remaining_bytes
    }

    /// Adds a key. Its mod revision must not be below that of an earlier key.
    pub fn add_key(&mut self, item: &KeyValue) -> Result<(), ExceedsBounds> {
        let same_revision = self.last_change.filter(|(revision, _)| *revision == item.mod_revision);
        let number = same_revision.map_or(0, |(_, number)| number + 1);
        self.last_change = Some((item.mod_revision, number));
        self.keys.add(&mut self.pages, buckets::encode_revision(item.mod_revision, number), item.encode_to_vec())
    }

    /// Adds a lease. As an unsigned number, its id must be above those of the earlier leases.
    pub fn add_lease(&mut self, id: i64, ttl_s: u64) -> Result<(), ExceedsBounds> {
        self.leases.add(&mut self.pages, id.to_be_bytes().into(), Lease { id, ttl_s }.encode_to_vec())
    }

    /// Ends the content. The rest of the file can then be taken.
    pub fn finish(&mut self) -> Result<(), ExceedsBounds> {
        let mut entries = Vec::new();
        for name in buckets::ALL {
            let mut tree = match name {
                buckets::KEY => std::mem::take(&mut self.keys),
                buckets::LEASE => std::mem::take(&mut self.leases),
                _ => Tree::default(),
            };
            if name == buckets::META {
                for key in [buckets::FINISHED_COMPACTION, buckets::SCHEDULED_COMPACTION] {
                    tree.add(&mut self.pages, key.into(), buckets::encode_revision(self.revision, 0))?;
                }
            }
            entries.push((name.into(), page::encode_bucket(tree.finish(&mut self.pages)?)));
        }
        let mut root = BytesMut::new();
        encode_node(&mut root, self.pages.last, LEAF, &leaf_elements(&entries, true));
        self.root = Some(root);
        Ok(())
    }

    /// Returns the next part of the file, if it is complete.
    pub fn take(&mut self) -> Option<Bytes> {
        let Pages { bytes, next, last } = &mut self.pages;
        while self.root.is_some() && bytes.len() < PART_BYTES {
            match self.root.take_if(|_| next == last) {
                Some(root) => bytes.put(root),
                None => bytes.put_bytes(0, PAGE_BYTES),
            }
            *next += 1;
        }
        let part = if bytes.len() >= PART_BYTES || (next > last && !bytes.is_empty()) {
            let part = bytes.copy_to_bytes(bytes.len().min(PART_BYTES));
            self.hasher.as_mut()?.update(&part);
            part
        } else {
            Bytes::copy_from_slice(&self.hasher.take_if(|_| next > last)?.finalize())
        };
        self.remaining_bytes -= part.len() as u64;
        Some(part)
    }
}

impl Pages {
    /// Appends a branch or a leaf, and returns its first page.
    fn add(&mut self, kind: u16, elements: &[(&[u8], &[u8], Content)]) -> Result<u64, ExceedsBounds> {
        let (id, start) = (self.next, self.bytes.len());
        let next = id + encode_node(&mut self.bytes, id, kind, elements);
        if next > self.last {
            self.bytes.truncate(start);
            return Err(ExceedsBounds);
        }
        self.next = next;
        Ok(id)
    }
}

impl Tree {
    /// Returns an upper bound on the pages for entries of this total size, including their elements.
    fn max_pages(entry_bytes: u64) -> u64 {
        let mut nodes = entry_bytes / LEAF_BYTES as u64 + 1;
        let mut pages = (entry_bytes + nodes * HEADER_BYTES as u64) / PAGE_BYTES as u64 + nodes;
        while nodes > 1 {
            nodes = nodes.div_ceil(CHILDREN as u64);
            pages += nodes;
        }
        pages
    }

    fn add(&mut self, pages: &mut Pages, key: Vec<u8>, value: Vec<u8>) -> Result<(), ExceedsBounds> {
        self.bytes += ELEMENT_BYTES + key.len() + value.len();
        self.entries.push((key, value));
        if self.bytes >= LEAF_BYTES { self.end_leaf(pages) } else { Ok(()) }
    }

    fn end_leaf(&mut self, pages: &mut Pages) -> Result<(), ExceedsBounds> {
        let page = pages.add(LEAF, &leaf_elements(&self.entries, false))?;
        let first_key = self.entries.drain(..).next().map(|(key, _)| key);
        self.leaves.push((first_key.unwrap_or_default(), page));
        self.bytes = 0;
        Ok(())
    }

    /// Writes the last leaf and all branches. Returns the page of the root.
    fn finish(mut self, pages: &mut Pages) -> Result<u64, ExceedsBounds> {
        if !self.entries.is_empty() || self.leaves.is_empty() {
            self.end_leaf(pages)?;
        }
        let mut level = self.leaves;
        while level.len() > 1 {
            // Equal shares, because bbolt needs at least two children in a branch.
            let count = level.len().div_ceil(CHILDREN);
            let branches = (0..count).map(|at| {
                let children = &level[at * level.len() / count..(at + 1) * level.len() / count];
                let elements = children.iter().map(|(key, page)| (&key[..], &[][..], Content::Child { page: *page }));
                Ok((children[0].0.clone(), pages.add(BRANCH, &Vec::from_iter(elements))?))
            });
            level = branches.collect::<Result<_, _>>()?;
        }
        Ok(level[0].1)
    }
}

fn leaf_elements(entries: &[(Vec<u8>, Vec<u8>)], is_bucket: bool) -> Vec<(&[u8], &[u8], Content)> {
    let content = |value: &[u8]| Content::Value { bytes: length(value.len()), is_bucket };
    entries.iter().map(|(key, value)| (&key[..], &value[..], content(value))).collect()
}

/// Appends a node. Each element has a key, a value and their description. Returns the number of pages.
fn encode_node(out: &mut BytesMut, id: u64, kind: u16, elements: &[(&[u8], &[u8], Content)]) -> u64 {
    let mut offset = elements.len() * ELEMENT_BYTES;
    let data_bytes: usize = elements.iter().map(|(key, value, _)| key.len() + value.len()).sum();
    let pages = (HEADER_BYTES + offset + data_bytes).div_ceil(PAGE_BYTES);
    let end = out.len() + pages * PAGE_BYTES;
    out.reserve(pages * PAGE_BYTES);
    let count = u16::try_from(elements.len()).expect("a leaf has a limited size");
    Header { id, kind, count, overflow: length(pages - 1) }.encode(out);
    for (key, value, content) in elements {
        Element { offset: length(offset), key_bytes: length(key.len()), content: *content }.encode(out);
        offset = offset + key.len() + value.len() - ELEMENT_BYTES;
    }
    for (key, value, _) in elements {
        out.put_slice(key);
        out.put_slice(value);
    }
    out.resize(end, 0);
    pages as u64
}

fn length(bytes: usize) -> u32 {
    u32::try_from(bytes).expect("values have a limit")
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::io::Cursor;

    use proptest::collection::{btree_map, vec};
    use proptest::prelude::*;

    use super::*;
    use crate::reader::Snapshot;

    /// Revisions of this size need the longest encoding that a keyspace can have.
    const FIRST_REVISION: u64 = 1 << 62;

    fn write(items: &[KeyValue], leases: &BTreeMap<u64, u64>, revision: u64) -> Vec<u8> {
        let content_bytes = items.iter().map(|item| (item.key.len() + item.value.len()) as u64).sum();
        let bounds = Bounds { keys: items.len() as u64, content_bytes, leases: leases.len() as u64 };
        let (mut writer, mut file) = (Writer::new(revision, bounds), Vec::new());
        let announced = writer.remaining_bytes();
        let mut drain = |writer: &mut Writer| {
            std::iter::from_fn(|| writer.take()).for_each(|part| file.extend_from_slice(&part));
            assert!(writer.pages.bytes.len() < PART_BYTES);
        };
        for item in items {
            writer.add_key(item).unwrap();
            drain(&mut writer);
        }
        leases.iter().for_each(|(id, ttl_s)| writer.add_lease(id.cast_signed(), *ttl_s).unwrap());
        writer.finish().unwrap();
        drain(&mut writer);
        assert_eq!((file.len() as u64, writer.remaining_bytes()), (announced, 0));
        file
    }

    fn items(value_sizes: impl Iterator<Item = usize>) -> Vec<KeyValue> {
        let item = |(number, size): (u64, usize)| KeyValue {
            key: format!("key {number}").into(),
            create_revision: FIRST_REVISION,
            mod_revision: FIRST_REVISION + number / 3,
            version: FIRST_REVISION,
            value: vec![number as u8; size].into(),
            lease: -1,
        };
        (0..).zip(value_sizes).map(item).collect()
    }

    fn assert_round_trip(items: &[KeyValue], leases: &BTreeMap<u64, u64>) -> usize {
        let (revision, file) = (2 * FIRST_REVISION - 1, write(items, leases, 2 * FIRST_REVISION - 1));
        let mut snapshot = Snapshot::open(Cursor::new(&file)).unwrap();
        assert!(snapshot.has_checksum() && snapshot.revision() == revision);
        assert_eq!(*snapshot.lease_ttls_s(), leases.iter().map(|(id, ttl_s)| (id.cast_signed(), *ttl_s)).collect());
        assert!(snapshot.keys().map(Result::unwrap).eq(items.iter().cloned()));
        file.len()
    }

    #[test]
    fn a_file_with_two_levels_of_branches_has_few_free_pages() {
        let items = items(std::iter::repeat_n(45_000, 3 * (CHILDREN + 1)));
        let leases = (1..10_000).map(|id| (u64::MAX - id, 9_000_000_000)).collect();
        assert!(assert_round_trip(&items, &leases) < 45_000 * items.len() / 100 * 108);
    }

    #[test]
    fn content_beyond_the_bounds_is_an_error() {
        let mut writer = Writer::new(2, Bounds { keys: 1, content_bytes: 10, leases: 0 });
        assert_eq!(writer.add_key(&items([LEAF_BYTES].into_iter())[0]), Err(ExceedsBounds));
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]

        #[test]
        fn the_reader_finds_the_written_content(
            sizes in vec(prop_oneof![30 => 0..20usize, 5 => 0..5000usize, 1 => 0..300_000usize], 0..200),
            leases in btree_map(1..=u64::MAX, 0..=9_000_000_000u64, 0..20),
        ) {
            assert_round_trip(&items(sizes.into_iter()), &leases);
        }
    }
}
