//! Reads the tree of one table or run through the caches. Verifies every page against its parent.
//!
//! ```text
//!  held by the attempt ─▶ the lane's cache ─▶ the kernel's cache ─┬─▶ in an attempt: a job for the pool
//!                                                                 └─▶ otherwise: the disk
//! ```

use std::ops::ControlFlow;
use std::sync::Arc;

use annulus_core::bugs::{Bug, planted};
use annulus_core::state::Visit;
use redb::{Database, ReadTransaction};

use super::attempt::Attempt;
use super::page::Link;
use super::page_cache::CachedPage;
use super::pieces::Head;
use super::read_pool::Batch;
use super::store_file::{Damage, StoreFile};
use super::tree::BadPage;

/// Keeps redb from reusing the pages of one commit.
pub(super) struct Committed {
    pub(super) _transaction: ReadTransaction,
    /// A database writes another commit when it is closed.
    pub(super) _database: Arc<Database>,
}

/// The tree of a table or a run as of one commit.
pub(super) struct CachedTree {
    /// `None` if the table is empty.
    pub(super) root: Option<Link>,
    /// Includes pieces and the parts of a filter.
    pub(super) records: usize,
    pub(super) store: Arc<StoreFile>,
    pub(super) damage: Damage,
    pub(super) _committed: Arc<Committed>,
}

/// The reason why a read has ended early.
pub(super) enum Stop {
    Missing,
    Bad(BadPage),
    /// A record does not have its checksum.
    BadRecord,
}

/// The progress of a range.
struct Walk<'a, 'visit> {
    attempt: &'a Attempt,
    to: &'a [u8],
    visit: Visit<'visit>,
    visited_leaves: usize,
    /// After the first missing page, the walk only looks for this number of further ones.
    window: Option<usize>,
}

impl CachedTree {
    /// Passes the stored form of a record to `read`.
    pub(super) fn get<T>(
        self: &Arc<Self>,
        attempt: &Attempt,
        key: &[u8],
        read: impl FnOnce(&[u8]) -> T,
    ) -> Result<Option<T>, Stop> {
        let Some(root) = self.root else { return Ok(None) };
        let (link, leaf) = descend(root, key, |link| self.page(attempt, link, key))?;
        let page = leaf.parsed();
        let at = page.position(key);
        if at == page.keys || page.key(at) != Some(key) {
            return Ok(None);
        }
        Ok(Some(read(page.value(at).ok_or_else(|| invalid(link))?)))
    }

    /// Adds the missing pages of a record and of its pieces to the attempt. The read that needs them reports an error.
    pub(super) fn read_ahead(self: &Arc<Self>, attempt: &Attempt, key: &[u8]) {
        if attempt.has_room() && self.damage.get().is_none() {
            let _ = self.get(attempt, key, |stored| self.read_pieces_ahead(attempt, key, stored));
        }
    }

    pub(super) fn read_pieces_ahead(self: &Arc<Self>, attempt: &Attempt, key: &[u8], stored: &[u8]) {
        let pieces = Head::decode(key, stored).into_iter().flat_map(|head| head.pieces.keys());
        pieces.take_while(|_| attempt.has_room()).for_each(|piece| drop(self.get(attempt, &piece, |_| ())));
    }

    /// Visits the records with `from <= key < to` in key order.
    pub(super) fn range(
        self: &Arc<Self>,
        attempt: &Attempt,
        from: &[u8],
        to: &[u8],
        visit: Visit<'_>,
    ) -> Result<(), Stop> {
        let Some(root) = self.root else { return Ok(()) };
        let mut walk = Walk { attempt, to, visit, visited_leaves: 0, window: None };
        let _ = self.walk(&mut walk, root, from)?;
        walk.window.map_or(Ok(()), |_| Err(Stop::Missing))
    }

    fn walk(self: &Arc<Self>, walk: &mut Walk, link: Link, mut from: &[u8]) -> Result<ControlFlow<()>, Stop> {
        let cached = match self.page(walk.attempt, link, from) {
            Err(Stop::Missing) => return Ok(walk.skip_page()),
            result => result?,
        };
        let page = cached.parsed();
        let entries = page.entries_in(from, walk.to);
        if !page.is_leaf {
            for at in entries {
                let child = page.child(at).ok_or_else(|| invalid(link))?;
                if self.walk(walk, child, std::mem::take(&mut from))?.is_break() {
                    return Ok(ControlFlow::Break(()));
                }
            }
        } else if walk.window.is_some() {
            return Ok(walk.skip_page());
        } else {
            walk.visited_leaves += 1;
            for record in page.records(entries).ok_or_else(|| invalid(link))? {
                let (key, value) = record.ok_or_else(|| invalid(link))?;
                if (walk.visit)(key, value).is_break() {
                    return Ok(ControlFlow::Break(()));
                }
            }
        }
        Ok(ControlFlow::Continue(()))
    }

    /// Returns a page on the path to `key`.
    pub(super) fn page(self: &Arc<Self>, attempt: &Attempt, link: Link, key: &[u8]) -> Result<CachedPage, Stop> {
        let is_current = |page: &CachedPage| page.checksum == link.checksum;
        // A held page is not looked up in the cache, where the second attempt of a scan would count as another use.
        let held = attempt.held(link.offset).filter(is_current);
        if let Some(page) = held.or_else(|| self.store.cache.get(link.offset).filter(is_current)) {
            return Ok(page);
        }
        if let Some(bytes) = self.store.read_cached_page(link) {
            return self.accept(link, bytes);
        }
        if attempt.waits() {
            let page = self.read(link);
            if self.store.is_cold() {
                attempt.count_blocking_read();
            }
            return page;
        }
        let (tree, key) = (Arc::clone(self), key.to_vec());
        attempt.add_missing(link, move |batch| tree.fetch(link, &key, batch));
        Err(Stop::Missing)
    }

    /// Adds the pages from `link` to the leaf of `key` to a batch. Runs in the pool.
    fn fetch(&self, link: Link, key: &[u8], batch: &Batch) {
        let fetched = descend(link, key, |link| {
            let cached = self.store.cache.peek(link.offset).filter(|page| page.checksum == link.checksum);
            cached.map_or_else(|| self.read(link), Ok).inspect(|page| batch.hold(link.offset, page.clone()))
        });
        if let Err(Stop::Bad(bad)) = fetched {
            let _ = self.store.diagnose(bad).map(|reason| self.damage.set(reason));
            batch.fail();
        }
    }

    fn read(&self, link: Link) -> Result<CachedPage, Stop> {
        self.accept(link, self.store.read_page(link.offset, link.len()).map_err(Stop::Bad)?)
    }

    /// Verifies a page, and adds it to the cache.
    fn accept(&self, link: Link, bytes: Arc<[u8]>) -> Result<CachedPage, Stop> {
        let is_expected = |page: &CachedPage| page.checksum == link.checksum || planted(Bug::PagesNotVerified);
        let page = CachedPage::new(bytes).filter(is_expected).ok_or_else(|| invalid(link))?;
        self.store.cache.insert(link.offset, page.clone());
        Ok(page)
    }
}

impl Walk<'_, '_> {
    fn skip_page(&mut self) -> ControlFlow<()> {
        let left = self.window.map_or_else(|| self.attempt.window(self.visited_leaves), |left| left - 1);
        self.window = Some(left);
        if left > 0 && self.attempt.has_room() { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    }
}

/// Returns the leaf below `link` that has the place of `key`.
fn descend(
    mut link: Link,
    key: &[u8],
    read: impl Fn(Link) -> Result<CachedPage, Stop>,
) -> Result<(Link, CachedPage), Stop> {
    loop {
        let cached = read(link)?;
        let page = cached.parsed();
        if page.is_leaf {
            return Ok((link, cached));
        }
        link = page.child(page.position(key)).ok_or_else(|| invalid(link))?;
    }
}

pub(super) fn invalid(link: Link) -> Stop {
    Stop::Bad(BadPage { offset: link.offset, bytes: link.len(), source: None })
}
