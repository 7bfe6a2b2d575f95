//! Reads the records of one run in order, one at a time.

use std::ops::Range;
use std::sync::Arc;

use crate::attempt::Attempt;
use crate::cached_tree::{CachedTree, Stop, invalid};
use crate::page::Link;
use crate::page_cache::CachedPage;

/// Maximum number of pages that a cursor fetches after a missing one. A range has several cursors.
const MAX_WINDOW: usize = 16;

/// The source of pages.
#[derive(Clone, Copy)]
pub(crate) enum Pages<'a> {
    Cached(&'a Attempt),
    /// For checks.
    Device,
}

/// A record of a run. It keeps its page in memory.
#[derive(Clone)]
pub(crate) struct Record {
    page: Arc<[u8]>,
    key: Range<usize>,
    stored: Range<usize>,
}

impl Record {
    pub(crate) fn key(&self) -> &[u8] {
        &self.page[self.key.clone()]
    }

    /// Returns the sealed value, or a tombstone.
    pub(crate) fn stored(&self) -> &[u8] {
        &self.page[self.stored.clone()]
    }
}

/// A position in a run. After an error, only [`Self::read_ahead`] may be called.
pub(super) struct Cursor<'a> {
    tree: &'a Arc<CachedTree>,
    pages: Pages<'a>,
    to: &'a [u8],
    /// From the root to the current leaf.
    path: Vec<Level>,
    finished_leaves: usize,
    /// `None` at the end.
    pub(super) current: Option<Record>,
}

struct Level {
    link: Link,
    page: CachedPage,
    /// The numbers of the children or records that are still ahead.
    unread: Range<usize>,
}

impl<'a> Cursor<'a> {
    /// Returns a cursor at the first record in `keys`.
    pub(super) fn new(tree: &'a Arc<CachedTree>, pages: Pages<'a>, keys: Range<&'a [u8]>) -> Result<Self, Stop> {
        let mut cursor = Self { tree, pages, to: keys.end, path: Vec::new(), finished_leaves: 0, current: None };
        if let Some(root) = tree.root {
            cursor.enter(root, keys.start)?;
            cursor.advance_from(keys.start)?;
        }
        Ok(cursor)
    }

    pub(super) fn advance(&mut self) -> Result<(), Stop> {
        self.advance_from(&[])
    }

    /// Adds the next missing pages to the attempt.
    pub(super) fn read_ahead(&self) {
        let branch = self.path.iter().rfind(|level| !level.page.parsed().is_leaf);
        let (Pages::Cached(attempt), Some(Level { page, unread, .. })) = (self.pages, branch) else { return };
        let numbers = unread.clone().take(attempt.window(self.finished_leaves).min(MAX_WINDOW));
        for link in numbers.filter_map(|at| page.parsed().child(at)).take_while(|_| attempt.has_room()) {
            // The read that needs the page reports an error.
            let _ = self.tree.page(attempt, link, &[]);
        }
    }

    fn advance_from(&mut self, from: &[u8]) -> Result<(), Stop> {
        while let Some(Level { link, page, unread }) = self.path.last_mut() {
            let parsed = page.parsed();
            let Some(at) = unread.next() else {
                self.finished_leaves += usize::from(parsed.is_leaf);
                self.current = None;
                self.path.pop();
                continue;
            };
            if parsed.is_leaf {
                let (key, stored) = parsed.bounds(at).ok_or_else(|| invalid(*link))?;
                let page = self.current.take().map_or_else(|| Arc::clone(&page.bytes), |record| record.page);
                self.current = Some(Record { page, key, stored });
                break;
            }
            let child = parsed.child(at).ok_or_else(|| invalid(*link))?;
            self.enter(child, from)?;
        }
        Ok(())
    }

    fn enter(&mut self, link: Link, from: &[u8]) -> Result<(), Stop> {
        let page = match self.pages {
            Pages::Cached(attempt) => self.tree.page(attempt, link, from)?,
            Pages::Device => {
                let bytes = self.tree.store.device_trees().read(link).map_err(Stop::Bad)?;
                CachedPage { checksum: link.checksum, bytes: bytes.into() }
            }
        };
        let unread = page.parsed().entries_in(from, self.to);
        self.path.push(Level { link, page, unread });
        Ok(())
    }
}
