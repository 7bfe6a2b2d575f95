//! Reads the buckets of a bbolt file, one entry at a time.
//!
//! # Why a damaged meta page is an error
//!
//! bbolt then uses the other meta page. In a member's file, that silently drops the last transaction.

use std::io::{self, Read, Seek, SeekFrom};

use bytes::Bytes;
use sha2::{Digest, Sha256};

use crate::error::Error;
use crate::page::{self, BUCKET_BYTES, Content, ELEMENT_BYTES, Element, HEADER_BYTES, Header, META_PAGES, Meta};

const CHECKSUM_BYTES: u64 = 32;
const CHECKSUM_PART_BYTES: u64 = 256 << 10;
/// Limit on a key with its value. By default, etcd accepts 1.5 MiB.
const MAX_ENTRY_BYTES: u64 = 64 << 20;
/// A branch has at least two children, and real ones have about 50.
const MAX_DEPTH: usize = 32;

pub(crate) struct Database<R> {
    file: R,
    meta: Meta,
    has_checksum: bool,
}

/// The place of a branch or a leaf.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Node {
    Page(u64),
    /// The only leaf of a small bucket, within a value of the root bucket.
    Inline {
        start: u64,
        bytes: u64,
    },
}

pub(crate) struct Entry {
    pub(crate) key: Bytes,
    pub(crate) value: Bytes,
    pub(crate) is_bucket: bool,
    /// The position of the key in the file.
    pub(crate) start: u64,
}

/// A position in a bucket. It moves through the keys in ascending order.
pub(crate) struct Cursor {
    root: Option<Node>,
    /// The unread elements of each node from the root downwards, with the positions of their keys.
    path: Vec<std::vec::IntoIter<(u64, Element)>>,
    /// A tree has each page at most once. So this limit ends every cycle.
    unvisited_pages: u64,
    last_key: Vec<u8>,
}

impl<R: Read + Seek> Database<R> {
    /// Checks the meta pages, the size and the checksum.
    pub(crate) fn open(mut file: R) -> Result<Self, Error> {
        let file_bytes = file.seek(SeekFrom::End(0))?;
        if file_bytes < page::META_BYTES as u64 {
            return Err(Error::OtherFormat);
        }
        let meta = read_meta(&mut file)?;
        let needed = meta.pages.saturating_mul(meta.page_bytes);
        if file_bytes < needed {
            return Err(Error::Damaged(format!("it ends after {file_bytes} of {needed} bytes")));
        }
        let has_checksum = match file_bytes % page::MIN_PAGE_BYTES {
            0 => false,
            CHECKSUM_BYTES => true,
            _ => return Err(Error::Damaged("it ends with neither a complete page nor a checksum".to_owned())),
        };
        if has_checksum {
            verify_checksum(&mut file, file_bytes - CHECKSUM_BYTES)?;
        }
        Ok(Self { file, meta, has_checksum })
    }

    pub(crate) fn has_checksum(&self) -> bool {
        self.has_checksum
    }

    /// Fails if the file has had a transaction since it was opened.
    pub(crate) fn check_unchanged(&mut self) -> Result<(), Error> {
        match read_meta(&mut self.file) {
            Ok(meta) if meta == self.meta => Ok(()),
            Err(error @ Error::Read(_)) => Err(error),
            _ => Err(Error::Changed),
        }
    }

    /// Returns the root of a bucket, if that exists.
    pub(crate) fn bucket(&mut self, name: &str) -> Result<Option<Node>, Error> {
        let mut cursor = self.cursor(Node::Page(self.meta.root));
        while let Some(Entry { key, value, is_bucket, start }) = self.next(&mut cursor)? {
            if key == name {
                let head = value.first_chunk().filter(|_| is_bucket).ok_or_else(|| invalid("bucket", start))?;
                let (start, bytes) = (start + (key.len() + BUCKET_BYTES) as u64, (value.len() - BUCKET_BYTES) as u64);
                return Ok(Some(page::decode_bucket(head).map_or(Node::Inline { start, bytes }, Node::Page)));
            }
        }
        Ok(None)
    }

    /// Returns the position before the first entry of a bucket.
    pub(crate) fn cursor(&self, root: Node) -> Cursor {
        Cursor { root: Some(root), path: Vec::new(), unvisited_pages: self.meta.pages, last_key: Vec::new() }
    }

    /// Returns the next entry of a bucket.
    pub(crate) fn next(&mut self, cursor: &mut Cursor) -> Result<Option<Entry>, Error> {
        if let Some(root) = cursor.root.take() {
            self.enter(cursor, root)?;
        }
        while let Some(elements) = cursor.path.last_mut() {
            match elements.next() {
                None => drop(cursor.path.pop()),
                Some((_, Element { content: Content::Child { page }, .. })) => self.enter(cursor, Node::Page(page))?,
                Some((start, element @ Element { content: Content::Value { is_bucket, .. }, key_bytes, .. })) => {
                    if element.data_bytes() > MAX_ENTRY_BYTES {
                        let limit = MAX_ENTRY_BYTES >> 20;
                        return Err(Error::Unsupported(format!("the value at byte {start} exceeds {limit} MiB")));
                    }
                    let mut value = Bytes::from(read_vec(&mut self.file, start, element.data_bytes() as usize)?);
                    let key = value.split_to(key_bytes as usize);
                    if key <= cursor.last_key {
                        return Err(Error::Damaged(format!("the key at byte {start} is out of order")));
                    }
                    key[..].clone_into(&mut cursor.last_key);
                    return Ok(Some(Entry { key, value, is_bucket, start }));
                }
            }
        }
        Ok(None)
    }

    /// Reads the elements of a node, and checks that their keys and values are within it.
    fn enter(&mut self, cursor: &mut Cursor, node: Node) -> Result<(), Error> {
        let Meta { page_bytes, pages, .. } = self.meta;
        let start = match node {
            Node::Page(id) if (META_PAGES..pages).contains(&id) => id * page_bytes,
            Node::Page(id) => return Err(Error::Damaged(format!("it refers to page {id}, but has {pages} pages"))),
            Node::Inline { start, .. } => start,
        };
        let header = Header::decode(&read_array(&mut self.file, start)?);
        let own_pages = 1 + u64::from(header.overflow);
        let bytes = match (node, header.kind) {
            (Node::Page(id), page::BRANCH | page::LEAF) if header.id == id && own_pages <= pages - id => {
                own_pages * page_bytes
            }
            (Node::Inline { bytes, .. }, page::LEAF) => bytes,
            _ => return Err(invalid("page", start)),
        };
        if own_pages > cursor.unvisited_pages || cursor.path.len() == MAX_DEPTH {
            return Err(Error::Damaged(format!("the page at byte {start} is not part of a valid tree")));
        }
        cursor.unvisited_pages -= own_pages;
        let (mut element_start, table_bytes) = (start + HEADER_BYTES as u64, usize::from(header.count) * ELEMENT_BYTES);
        let (mut data_start, end) = (element_start + table_bytes as u64, start + bytes);
        if data_start > end || (header.kind == page::BRANCH && header.count == 0) {
            return Err(invalid("page", start));
        }
        let mut elements = Vec::with_capacity(header.count.into());
        for bytes in read_vec(&mut self.file, element_start, table_bytes)?.as_chunks().0 {
            let element = Element::decode(header.kind, bytes);
            if element_start + u64::from(element.offset) != data_start || element.data_bytes() > end - data_start {
                return Err(invalid("page", start));
            }
            elements.push((data_start, element));
            element_start += ELEMENT_BYTES as u64;
            data_start += element.data_bytes();
        }
        cursor.path.push(elements.into_iter());
        Ok(())
    }
}

/// Returns the error for an invalid item at a position of the file.
pub(crate) fn invalid(item: &str, start: u64) -> Error {
    Error::Damaged(format!("the {item} at byte {start} is invalid"))
}

/// Returns the newer meta page.
fn read_meta(file: &mut (impl Read + Seek)) -> Result<Meta, Error> {
    let first = Meta::decode(&read_array(file, 0)?)?;
    match Meta::decode(&read_array(file, first.page_bytes)?) {
        Ok(second) if second.page_bytes == first.page_bytes => {
            Ok(if second.transaction > first.transaction { second } else { first })
        }
        _ => Err(invalid("meta page", first.page_bytes)),
    }
}

fn verify_checksum(file: &mut (impl Read + Seek), database_bytes: u64) -> Result<(), Error> {
    let mut hasher = Sha256::new();
    for start in (0..database_bytes).step_by(CHECKSUM_PART_BYTES as usize) {
        hasher.update(read_vec(file, start, CHECKSUM_PART_BYTES.min(database_bytes - start) as usize)?);
    }
    if hasher.finalize()[..] != read_array::<{ CHECKSUM_BYTES as usize }>(file, database_bytes)? {
        return Err(Error::Damaged("its content does not match its SHA-256 checksum".to_owned()));
    }
    Ok(())
}

fn read_array<const N: usize>(file: &mut (impl Read + Seek), start: u64) -> Result<[u8; N], Error> {
    let mut bytes = [0; N];
    read_into(file, start, &mut bytes).map(|()| bytes)
}

fn read_vec(file: &mut (impl Read + Seek), start: u64, length: usize) -> Result<Vec<u8>, Error> {
    let mut bytes = vec![0; length];
    read_into(file, start, &mut bytes).map(|()| bytes)
}

fn read_into(file: &mut (impl Read + Seek), start: u64, bytes: &mut [u8]) -> Result<(), Error> {
    file.seek(SeekFrom::Start(start))?;
    file.read_exact(bytes).map_err(|error| match error.kind() {
        io::ErrorKind::UnexpectedEof => Error::Damaged(format!("it ends before byte {}", start + bytes.len() as u64)),
        _ => error.into(),
    })
}
