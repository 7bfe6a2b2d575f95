//! The bytes of bbolt's pages. Numbers are little-endian.
//!
//! Page N starts at N times the page size. Pages 0 and 1 are meta pages, and the one with the higher transaction counts. A bucket
//! is a B+ tree of branches and leaves. The values of the root bucket are the other buckets.
//!
//! ```text
//! header   id:u64 kind:u16 count:u16 overflow:u32              `overflow` more pages belong to this one
//! meta     header magic:u32 version:u32 page_bytes:u32 flags:u32 root:u64 sequence:u64
//!          free_list:u64 pages:u64 transaction:u64 checksum:u64          FNV-1a of the fields before it
//! branch   header (offset:u32 key_bytes:u32 child:u64)… key…             each key is the first one of its child
//! leaf     header (flags:u32 offset:u32 key_bytes:u32 value_bytes:u32)… (key value)…        flag 1: a bucket
//! bucket   root:u64 sequence:u64                               with the root 0, its only leaf follows
//! ```
//!
//! An offset counts from the start of its element. Keys and values follow the elements in their order, without gaps.

use bytes::{Buf, BufMut, BytesMut};

use crate::error::Error;

pub(crate) const HEADER_BYTES: usize = 16;
pub(crate) const ELEMENT_BYTES: usize = 16;
pub(crate) const BUCKET_BYTES: usize = 16;
/// Size of a meta page without its padding.
pub(crate) const META_BYTES: usize = 80;
pub(crate) const META_PAGES: u64 = 2;
/// Every page size is a multiple of it.
pub(crate) const MIN_PAGE_BYTES: u64 = 512;
const MAX_PAGE_BYTES: u64 = 16 << 20;

pub(crate) const BRANCH: u16 = 1;
pub(crate) const LEAF: u16 = 2;
const META: u16 = 4;
const NO_FREE_LIST: u64 = u64::MAX;
const BUCKET_FLAG: u32 = 1;
const MAGIC: u32 = 0xED0C_DAED;
const VERSION: u32 = 2;

#[derive(Debug, Clone, Copy)]
pub(crate) struct Header {
    pub(crate) id: u64,
    pub(crate) kind: u16,
    pub(crate) count: u16,
    pub(crate) overflow: u32,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Meta {
    pub(crate) page_bytes: u64,
    /// The first page of the root bucket.
    pub(crate) root: u64,
    /// Number of pages in the database, including the free ones.
    pub(crate) pages: u64,
    pub(crate) transaction: u64,
}

/// One element of a branch or a leaf.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Element {
    pub(crate) offset: u32,
    pub(crate) key_bytes: u32,
    pub(crate) content: Content,
}

#[derive(Debug, Clone, Copy)]
pub(crate) enum Content {
    Child { page: u64 },
    Value { bytes: u32, is_bucket: bool },
}

impl Header {
    pub(crate) fn decode(bytes: &[u8; HEADER_BYTES]) -> Self {
        let mut rest = &bytes[..];
        Self { id: rest.get_u64_le(), kind: rest.get_u16_le(), count: rest.get_u16_le(), overflow: rest.get_u32_le() }
    }

    pub(crate) fn encode(self, out: &mut BytesMut) {
        out.put_u64_le(self.id);
        out.put_u16_le(self.kind);
        out.put_u16_le(self.count);
        out.put_u32_le(self.overflow);
    }
}

impl Meta {
    pub(crate) fn decode(bytes: &[u8; META_BYTES]) -> Result<Self, Error> {
        let mut rest = &bytes[HEADER_BYTES..];
        let checksum = fnv1a(&rest[..rest.len() - size_of::<u64>()]);
        let [magic, version, page_bytes, _flags] = [(); 4].map(|()| rest.get_u32_le());
        let [root, _sequence, _free_list, pages, transaction, stored_checksum] = [(); 6].map(|()| rest.get_u64_le());
        let page_bytes = u64::from(page_bytes);
        if magic == MAGIC.swap_bytes() {
            Err(Error::Unsupported("it is from a big-endian machine".to_owned()))
        } else if magic != MAGIC {
            Err(Error::OtherFormat)
        } else if checksum != stored_checksum {
            Err(Error::Damaged("a meta page has a wrong checksum".to_owned()))
        } else if version != VERSION {
            Err(Error::Unsupported(format!("it has version {version} of bbolt's format, not {VERSION}")))
        } else if !page_bytes.is_power_of_two() || !(MIN_PAGE_BYTES..=MAX_PAGE_BYTES).contains(&page_bytes) {
            Err(Error::Damaged(format!("{page_bytes} bytes is not a valid page size")))
        } else {
            Ok(Self { page_bytes, root, pages, transaction })
        }
    }

    /// Appends the meta page with this id, without its padding.
    pub(crate) fn encode(self, id: u64, out: &mut BytesMut) {
        Header { id, kind: META, count: 0, overflow: 0 }.encode(out);
        let (start, page_bytes) = (out.len(), u32::try_from(self.page_bytes).expect("pages have a limit"));
        [MAGIC, VERSION, page_bytes, 0].into_iter().for_each(|number| out.put_u32_le(number));
        [self.root, 0, NO_FREE_LIST, self.pages, self.transaction]
            .into_iter()
            .for_each(|number| out.put_u64_le(number));
        out.put_u64_le(fnv1a(&out[start..]));
    }
}

impl Element {
    /// `kind` is that of its page.
    pub(crate) fn decode(kind: u16, bytes: &[u8; ELEMENT_BYTES]) -> Self {
        let mut rest = &bytes[..];
        if kind == BRANCH {
            let (offset, key_bytes) = (rest.get_u32_le(), rest.get_u32_le());
            return Self { offset, key_bytes, content: Content::Child { page: rest.get_u64_le() } };
        }
        let [flags, offset, key_bytes, bytes] = [(); 4].map(|()| rest.get_u32_le());
        Self { offset, key_bytes, content: Content::Value { bytes, is_bucket: flags & BUCKET_FLAG != 0 } }
    }

    pub(crate) fn encode(self, out: &mut BytesMut) {
        match self.content {
            Content::Child { page } => {
                [self.offset, self.key_bytes].into_iter().for_each(|number| out.put_u32_le(number));
                out.put_u64_le(page);
            }
            Content::Value { bytes, is_bucket } => {
                let flags = if is_bucket { BUCKET_FLAG } else { 0 };
                [flags, self.offset, self.key_bytes, bytes].into_iter().for_each(|number| out.put_u32_le(number));
            }
        }
    }

    /// Returns the size of its key and its value.
    pub(crate) fn data_bytes(self) -> u64 {
        let value_bytes = if let Content::Value { bytes, .. } = self.content { bytes } else { 0 };
        u64::from(self.key_bytes) + u64::from(value_bytes)
    }
}

/// Returns the first page of a bucket, or `None` if its leaf follows these bytes.
pub(crate) fn decode_bucket(bytes: &[u8; BUCKET_BYTES]) -> Option<u64> {
    Some((&bytes[..]).get_u64_le()).filter(|root| *root != 0)
}

/// Returns the value for the bucket with this first page.
pub(crate) fn encode_bucket(root: u64) -> Vec<u8> {
    [root, 0].map(u64::to_le_bytes).concat()
}

/// The hash of Fowler, Noll and Vo, in its variant 1a with 64 bits.
fn fnv1a(bytes: &[u8]) -> u64 {
    bytes.iter().fold(0xcbf2_9ce4_8422_2325, |hash, byte| (hash ^ u64::from(*byte)).wrapping_mul(0x100_0000_01b3))
}
