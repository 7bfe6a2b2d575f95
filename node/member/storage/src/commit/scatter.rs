//! Finds the changes for which a table would have to rewrite much more than their own size. It reads branches, and few leaves.

use std::sync::Arc;

use annulus_core::state::Error;

use super::change::Change;
use super::old_pages::{OldPages, fetched};
use crate::attempt::Attempt;
use crate::cached_tree::{CachedTree, Stop, invalid};
use crate::options::RunLimits;
use crate::page::{Link, PAGE_BYTES};
use crate::pieces::{Head, NEXT_ID_KEY};
use crate::stored_table::StoredTable;

/// A smaller change counts with this size, because each record of a run also costs CPU time.
const MIN_CHANGE_BYTES: usize = 256;
/// Changes are dense if one leaf gets this much of them.
const DENSE_BYTES: usize = PAGE_BYTES as usize / 2;
/// While pieces have a smaller fraction of the leaves, they take at most an eighth of the table.
const FEW_PIECES: f64 = 1.0 / 128.0;

/// The search in one table.
struct Search<'a> {
    tree: &'a Arc<CachedTree>,
    attempt: &'a Attempt,
    is_scattered: Vec<bool>,
    /// The pages that the scattered changes would replace, and the size of these changes.
    pages: usize,
    bytes: usize,
}

/// Returns for each change whether a run should get it, or nothing if the table should get all of them.
pub(super) fn find(stored: &StoredTable, changes: &[Change], limits: &RunLimits) -> Result<Vec<bool>, Error> {
    let tree = &stored.tree;
    let Some(root) = tree.root.filter(|_| tree.records >= limits.min_table_records) else { return Ok(Vec::new()) };
    let search = |attempt: &Attempt| {
        let mut search = Search { tree, attempt, is_scattered: Vec::with_capacity(changes.len()), pages: 0, bytes: 0 };
        let (height, pieces) = search.measure(root)?;
        search.visit(root, height, changes)?;
        let Search { pages, bytes, .. } = search;
        let pays = pages >= limits.min_pages && pages * PAGE_BYTES as usize >= bytes * limits.min_waste_factor;
        Ok((if pays { search.is_scattered } else { Vec::new() }, pieces))
    };
    let (mut is_scattered, pieces) = stored.checked(|| fetched(&tree.store, search))?;
    if pieces > FEW_PIECES && !is_scattered.is_empty() {
        stored.checked(|| exclude_heads(tree, changes, &mut is_scattered))?;
    }
    Ok(is_scattered)
}

/// A record of a run must not keep the pieces of the value that it replaces. Merges count only records.
fn exclude_heads(tree: &Arc<CachedTree>, changes: &[Change], is_scattered: &mut [bool]) -> Result<(), Stop> {
    for (changes, flags) in changes.chunks(OldPages::STEP_CHANGES).zip(is_scattered.chunks_mut(OldPages::STEP_CHANGES))
    {
        fetched(&tree.store, |attempt| {
            let mut result = Ok(());
            for (Change { key, .. }, flag) in changes.iter().zip(&mut *flags).filter(|(_, flag)| **flag) {
                let is_head = tree.get(attempt, key, |stored| Head::decode(key, stored).is_some());
                result = result.and(is_head.map(|is_head| *flag = is_head != Some(true)));
            }
            result
        })?;
    }
    Ok(())
}

impl Search<'_> {
    /// Returns the number of branches above a leaf, and estimates the fraction of the leaves that have pieces.
    fn measure(&self, mut link: Link) -> Result<(usize, f64), Stop> {
        let (mut height, mut of_child, mut pieces) = (0, 1.0, 0.0);
        loop {
            let cached = self.tree.page(self.attempt, link, NEXT_ID_KEY)?;
            let page = cached.parsed();
            if page.is_leaf {
                return Ok((height, pieces));
            }
            let at = page.position(NEXT_ID_KEY);
            height += 1;
            of_child /= (page.keys + 1) as f64;
            pieces += of_child * (page.keys - at) as f64;
            link = page.child(at).ok_or_else(|| invalid(link))?;
        }
    }

    /// Decides on the changes below one page.
    fn visit(&mut self, link: Link, height: usize, mut changes: &[Change]) -> Result<(), Stop> {
        let first = changes.iter().take(DENSE_BYTES / MIN_CHANGE_BYTES);
        let bytes: usize = first.map(|change| change.bytes().max(MIN_CHANGE_BYTES)).sum();
        if bytes < DENSE_BYTES {
            // Below a branch, each change probably has its own leaf.
            self.pages += if height == 0 { 1 } else { height + changes.len() };
            self.bytes += bytes;
        }
        if bytes < DENSE_BYTES || height == 0 {
            self.is_scattered.extend(changes.iter().map(|change| bytes < DENSE_BYTES && !change.is_large()));
            return Ok(());
        }
        let cached = self.tree.page(self.attempt, link, changes[0].key)?;
        let (page, mut result) = (cached.parsed(), Ok(()));
        while let [first, rest @ ..] = changes {
            let at = page.position(first.key);
            let last = page.key(at).filter(|_| at < page.keys);
            let count = 1 + rest.iter().take_while(|change| last.is_none_or(|last| change.key <= last)).count();
            let child = page.child(at).ok_or_else(|| invalid(link))?;
            // The missing branches are fetched together.
            result = result.and(self.visit(child, height - 1, &changes[..count]));
            changes = &changes[count..];
        }
        result
    }
}
