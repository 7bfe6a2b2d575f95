//! Fetches the pages of a checkpoint's next changes, while redb writes the current ones.

use std::sync::Arc;

use crate::attempt::Attempt;
use crate::cached_tree::CachedTree;
use crate::read_pool::Batch;
use crate::store_file::StoreFile;

/// An attempt gets at least one level further in the tree. A step descends twice: to its keys, and to their pieces.
const MAX_ATTEMPTS: usize = 8;
/// After this number of attempts, a long read waits for each further page.
const MAX_REPETITIONS: usize = 32;

/// Follows one pass over the changes of a tree.
pub(crate) struct OldPages<'a> {
    /// `None` if the tree is new.
    tree: Option<&'a Arc<CachedTree>>,
    /// The keys for which no step has started.
    keys: Box<dyn Iterator<Item = &'a [u8]> + 'a>,
    /// The last key of the current step.
    fetched_until: Option<&'a [u8]>,
    next: Option<Step<'a>>,
}

struct Step<'a> {
    keys: Vec<&'a [u8]>,
    batch: Option<Arc<Batch>>,
}

impl<'a> OldPages<'a> {
    /// Maximum number of changes whose pages are fetched together.
    pub(super) const STEP_CHANGES: usize = 128;

    /// Prepares a pass over these sorted keys.
    pub(crate) fn new(tree: Option<&'a Arc<CachedTree>>, keys: impl Iterator<Item = &'a [u8]> + 'a) -> Self {
        Self { tree, keys: Box::new(keys), fetched_until: None, next: None }
    }

    /// Waits for the pages of this change, unless the kernel's cache serves the file.
    pub(crate) fn before(&mut self, key: &[u8]) {
        let Some(tree) = self.tree else { return };
        while tree.store.is_cold() && self.fetched_until.is_none_or(|last| last < key) {
            let Some(Step { keys, batch }) = self.next.take().or_else(|| self.start(tree, key)) else { return };
            self.next = self.start(tree, key);
            tree.store.checkpoint_reads().old = batch.clone();
            self.fetched_until = keys.last().copied();
            let Some(batch) = batch else { continue };
            batch.finish();
            for _ in 1..MAX_ATTEMPTS {
                let attempt = Attempt::of_checkpoint(&tree.store.pool);
                attempt.begin(Some(batch.clone()));
                keys.iter().for_each(|key| tree.read_ahead(&attempt, key));
                attempt.join_missing(|pages| tree.store.job_of(pages));
                let Some(batch) = attempt.end() else { break };
                batch.offer();
                batch.finish();
            }
        }
    }

    fn start(&mut self, tree: &Arc<CachedTree>, from: &[u8]) -> Option<Step<'a>> {
        let (attempt, mut keys) = (Attempt::of_checkpoint(&tree.store.pool), Vec::new());
        attempt.begin(None);
        while keys.len() < Self::STEP_CHANGES
            && attempt.has_room()
            && let Some(key) = self.keys.find(|key| *key >= from)
        {
            tree.read_ahead(&attempt, key);
            keys.push(key);
        }
        attempt.join_missing(|pages| tree.store.job_of(pages));
        (!keys.is_empty()).then(|| Step { keys, batch: attempt.end().inspect(Batch::offer) })
    }
}

/// Repeats a read until it misses no page. The pool fetches those of each attempt together, and keeps them for redb.
pub(crate) fn fetched<T>(store: &StoreFile, mut read: impl FnMut(&Attempt) -> T) -> T {
    let attempt = Attempt::of_checkpoint(&store.pool);
    if store.is_cold() {
        attempt.begin(None);
    }
    loop {
        let result = read(&attempt);
        attempt.join_missing(|pages| store.job_of(pages));
        let Some(batch) = attempt.end() else { return result };
        batch.offer();
        batch.finish();
        store.checkpoint_reads().old = Some(Arc::clone(&batch));
        attempt.begin(Some(batch.clone()));
        // A joined read does not report a bad page, so each attempt could miss it again.
        if batch.attempts() >= MAX_REPETITIONS {
            attempt.allow_waiting();
        }
    }
}
