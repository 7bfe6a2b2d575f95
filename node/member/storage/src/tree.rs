//! Reads the trees of a redb file from the disk, without redb and the cache. Verifies every page against its parent.
//!
//! Checks use it, because a cached page proves nothing about the disk. The caller must keep redb from reusing the pages,
//! with a read transaction or by writing nothing.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::ops::{ControlFlow, Range};

use annulus_core::state::Visit;

use super::disk::DiskFile;
use super::page::{Header, Link, Page, records_of};

/// A page that can't be used.
#[derive(Debug)]
pub(super) struct BadPage {
    pub(super) offset: u64,
    pub(super) bytes: usize,
    /// `None` if the page was read, but does not have the expected content.
    pub(super) source: Option<io::Error>,
}

/// A tree in the catalog.
pub(super) struct Definition {
    pub(super) name: String,
    /// `None` if it is empty.
    pub(super) root: Option<Link>,
    pub(super) records: usize,
}

/// The trees of one file.
#[derive(Clone, Copy)]
pub(super) struct Trees<'a> {
    pub(super) file: &'a dyn DiskFile,
    /// Whether to avoid the cache of the operating system, too.
    pub(super) reads_device: bool,
}

impl Trees<'_> {
    /// Returns the root of a table, or `None` if the table is empty or absent.
    pub(super) fn root(self, catalog: Option<Link>, name: &str) -> Result<Option<Link>, BadPage> {
        let mut root = None;
        self.range(catalog, name.as_bytes(), &mut |found, definition| {
            root = Link::root_of(definition).filter(|_| found == name.as_bytes());
            ControlFlow::Break(())
        })?;
        Ok(root)
    }

    /// Returns the entries of a catalog.
    pub(super) fn definitions(self, catalog: Option<Link>) -> Result<Vec<Definition>, BadPage> {
        let mut all = Vec::new();
        self.range(catalog, &[], &mut |name, definition| {
            let name = String::from_utf8_lossy(name).into_owned();
            all.push(Definition { name, root: Link::root_of(definition), records: records_of(definition) });
            ControlFlow::Continue(())
        })?;
        Ok(all)
    }

    /// Visits the records with `from <= key` in key order.
    pub(super) fn range(self, root: Option<Link>, from: &[u8], visit: Visit<'_>) -> Result<(), BadPage> {
        root.map_or(Ok(()), |root| self.visit(root, from, visit).map(drop))
    }

    /// Returns the offsets of a tree's pages. For a catalog, those of its tables are not included.
    pub(super) fn own_pages(self, root: Option<Link>) -> Result<BTreeSet<u64>, BadPage> {
        let (mut pages, mut unread) = (BTreeSet::new(), Vec::from_iter(root));
        while let Some(link) = unread.pop() {
            pages.insert(link.offset);
            let bytes = self.read(link)?;
            let branch = Page::parse(&bytes, link.layout).filter(|page| !page.is_leaf);
            unread.extend(branch.into_iter().flat_map(Page::links));
        }
        Ok(pages)
    }

    fn visit(self, link: Link, from: &[u8], visit: Visit<'_>) -> Result<ControlFlow<()>, BadPage> {
        let bytes = self.read(link)?;
        let invalid = || BadPage { offset: link.offset, bytes: bytes.len(), source: None };
        let page = Page::parse(&bytes, link.layout).ok_or_else(invalid)?;
        for at in page.position(from)..page.keys + usize::from(!page.is_leaf) {
            let flow = if page.is_leaf {
                visit(page.key(at).ok_or_else(invalid)?, page.value(at).ok_or_else(invalid)?)
            } else {
                self.visit(page.child(at).ok_or_else(invalid)?, from, visit)?
            };
            if flow.is_break() {
                return Ok(flow);
            }
        }
        Ok(ControlFlow::Continue(()))
    }

    /// Returns a verified page.
    pub(super) fn read(self, link: Link) -> Result<Vec<u8>, BadPage> {
        let (Link { offset, checksum, layout, .. }, bytes) = (link, link.len());
        let mut page = vec![0; bytes];
        let read = if self.reads_device { DiskFile::read_device_at } else { DiskFile::read_at };
        read(self.file, offset, &mut page).map_err(|source| BadPage { offset, bytes, source: Some(source) })?;
        let is_expected = Page::parse(&page, layout).and_then(|page| page.checksum()) == Some(checksum);
        if is_expected { Ok(page) } else { Err(BadPage { offset, bytes, source: None }) }
    }
}

/// Reads single records of one tree. It keeps the branches that it has verified, so most lookups read only their leaf.
pub(super) struct Lookups<'a> {
    trees: Trees<'a>,
    root: Option<Link>,
    branches: BTreeMap<u64, Vec<u8>>,
}

impl<'a> Lookups<'a> {
    const MAX_BRANCHES: usize = 256;

    pub(super) fn new(trees: Trees<'a>, root: Option<Link>) -> Self {
        Self { trees, root, branches: BTreeMap::new() }
    }

    /// Appends the value of `key` to `out`, if there is one.
    pub(super) fn append(&mut self, key: &[u8], out: &mut Vec<u8>) -> Result<(), BadPage> {
        let mut next = self.root;
        while let Some(link) = next {
            let bytes = self.branches.remove(&link.offset).map_or_else(|| self.trees.read(link), Ok)?;
            let invalid = || BadPage { offset: link.offset, bytes: bytes.len(), source: None };
            let page = Page::parse(&bytes, link.layout).ok_or_else(invalid)?;
            let at = page.position(key);
            if page.is_leaf {
                if at < page.keys && page.key(at) == Some(key) {
                    out.extend_from_slice(page.value(at).ok_or_else(invalid)?);
                }
                break;
            }
            next = Some(page.child(at).ok_or_else(invalid)?);
            if self.branches.len() < Self::MAX_BRANCHES {
                self.branches.insert(link.offset, bytes);
            }
        }
        Ok(())
    }
}

/// Returns the used part of each intact page that the last commit of a redb file refers to. Tests damage these bytes.
pub fn pages_in_use(file: &[u8]) -> Vec<Range<usize>> {
    let header = Header::parse(file).unwrap_or_default();
    let (mut pages, mut unread) = (Vec::new(), Vec::from_iter(header.tables.into_iter().chain(header.system)));
    while let Some(link) = unread.pop() {
        let start = usize::try_from(link.offset).unwrap_or(usize::MAX);
        let page = file.get(start..).and_then(|bytes| Page::parse(bytes, link.layout));
        if let Some(page) = page.filter(|page| page.checksum() == Some(link.checksum)) {
            pages.extend(page.used().map(|used| start..start + used.len()));
            unread.extend(page.links());
        }
    }
    pages
}
