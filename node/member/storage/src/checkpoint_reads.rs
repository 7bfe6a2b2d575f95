//! The pages that the pool reads ahead for a checkpoint. redb would read one after the other.
//!
//! redb first reads the pages that it changes. At the commit, it reads the new pages again to compute their checksums, in nearly the order
//! in which it has written them. So a read of one new page starts those that were written around it.
//!
//! A page from here can be outdated. The caller verifies it, like a page from the disk.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::sync::Arc;

use super::checkpoint_progress::Progress;
use super::disk::DiskFile;
use super::page_cache::CachedPage;
use super::read_pool::{Batch, Job};

/// Size of a list of new pages.
const LIST_BYTES: usize = 256 << 10;
/// Number of lists that a read starts, including its own.
const STARTED_LISTS: usize = 3;
/// Number of lists that stay in memory. Most of their pages have left them by then.
const KEPT_LISTS: usize = 12;
const KEPT_BRANCHES: usize = 4;
/// Limits of a read that covers several pages. On a network disk, one more read costs about as much as the bytes of such a gap.
const MAX_JOINED_BYTES: u64 = 64 << 10;
const MAX_GAP_BYTES: u64 = 32 << 10;

/// The offsets and sizes of pages.
pub(super) type PageList = Vec<(u64, usize)>;

/// The reads of one transaction.
#[derive(Debug, Default)]
pub(super) struct CheckpointReads {
    /// The old pages of the next changes.
    pub(super) old: Option<Arc<Batch>>,
    /// The children of the last branches of a table that is being deleted.
    children: VecDeque<Arc<Batch>>,
    /// The cached pages that the transaction has read in order to change them.
    pub(super) replaced: Vec<u64>,
    is_committing: bool,
    lists: Vec<PageList>,
    last_list_bytes: usize,
    /// The list of each new page that the commit has not read yet.
    list_of: BTreeMap<u64, usize>,
    /// The list that was used last is at the end.
    started: VecDeque<(usize, Arc<Batch>)>,
}

impl CheckpointReads {
    pub(super) fn begin_commit(&mut self, progress: &Progress) {
        self.is_committing = true;
        progress.begin(self.list_of.len());
    }

    pub(super) fn written(&mut self, offset: u64, bytes: usize, progress: &Progress) {
        if self.is_committing {
            self.list_of.remove(&offset);
            return progress.committed(self.list_of.len());
        }
        if self.lists.is_empty() || self.last_list_bytes >= LIST_BYTES {
            self.lists.push(PageList::new());
            self.last_list_bytes = 0;
        }
        let last = self.lists.len() - 1;
        self.last_list_bytes += bytes;
        self.lists[last].push((offset, bytes));
        self.list_of.insert(offset, last);
    }

    /// Whether the transaction has written this page.
    pub(super) fn is_new(&self, offset: u64) -> bool {
        self.list_of.contains_key(&offset)
    }

    /// Removes an old page.
    pub(super) fn take_old(&self, offset: u64) -> Option<CachedPage> {
        self.children.iter().chain(&self.old).find_map(|batch| batch.take(offset))
    }

    /// Waits for the children of a branch, which redb reads next.
    pub(super) fn add_children(&mut self, children: Arc<Batch>) {
        children.finish();
        self.children.truncate(KEPT_BRANCHES - 1);
        self.children.push_front(children);
    }

    /// Waits for a new page that the commit needs. `start` offers a list to the pool.
    pub(super) fn take_new(&mut self, offset: u64, start: impl Fn(PageList) -> Arc<Batch>) -> Option<CachedPage> {
        let own = *self.list_of.get(&offset).filter(|_| self.is_committing)?;
        for number in (own..self.lists.len().min(own + STARTED_LISTS)).rev() {
            let known = self.started.iter().position(|(started, _)| *started == number);
            let is_unread = |(offset, _): &(u64, usize)| self.list_of.get(offset) == Some(&number);
            let begin = || (number, start(self.lists[number].iter().copied().filter(is_unread).collect()));
            let list = known.and_then(|at| self.started.remove(at)).unwrap_or_else(begin);
            self.started.push_back(list);
        }
        self.started.drain(..self.started.len().saturating_sub(KEPT_LISTS));
        self.list_of.remove(&offset);
        let (_, batch) = self.started.back()?;
        batch.take(offset).or_else(|| {
            batch.finish();
            batch.take(offset)
        })
    }
}

/// Returns the pages of each read. Those that are near each other share one.
pub(super) fn joined_reads(mut pages: PageList) -> Vec<PageList> {
    pages.sort_unstable();
    let mut reads: Vec<PageList> = Vec::new();
    for (offset, bytes) in pages {
        let is_near = |span: Range<u64>| {
            offset <= span.end + MAX_GAP_BYTES && offset + bytes as u64 <= span.start + MAX_JOINED_BYTES
        };
        match reads.last_mut().filter(|list| is_near(span(list))) {
            Some(list) => list.push((offset, bytes)),
            None => reads.push(vec![(offset, bytes)]),
        }
    }
    reads
}

/// Returns the job that reads these pages with one call. They don't enter the cache.
pub(super) fn job_of(file: Arc<dyn DiskFile>, list: PageList) -> Job {
    Box::new(move |batch| {
        let Range { start, end } = span(&list);
        let mut all = vec![0; (end - start) as usize];
        if file.read_at(start, &mut all).is_err() {
            // The fault may be in a gap. The checkpoint then reads each page alone.
            return batch.fail();
        }
        for (offset, bytes) in list {
            let page = CachedPage::new(all[(offset - start) as usize..][..bytes].into());
            page.into_iter().for_each(|page| batch.hold(offset, page));
        }
    })
}

/// Pages overlap if redb has freed one of them, and reused its place.
fn span(list: &PageList) -> Range<u64> {
    list[0].0..list.iter().fold(0, |end, (offset, bytes)| end.max(offset + *bytes as u64))
}
