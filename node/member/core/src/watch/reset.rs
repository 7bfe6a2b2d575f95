//! The progress of a reset, which reads the current state from one leader after another.
//!
//! A large partition takes several pages. Each page starts with the later changes of the names that were already sent, so the
//! partition ends at one position. If the client reads too slowly for that, the reset still sends all names, and another reset
//! follows.
//!
//! The id of each event has the cursor. A reset that continues from an id is the same as one whose page has ended there.
//! The cursor has a checksum of the filter, because a reset with other names would skip those before the cursor.

use std::sync::Arc;

use annulus_types::id::PartitionId;

use crate::changes::{CurrentQuery, Filter, Name, Position, Request, Rest, Selector, Space};
use crate::watch::sources::Call;

/// Maximum number of responses in a row that have only changes of earlier names.
const MAX_RESPONSES_WITHOUT_NAMES: u32 = 16;

/// The point up to which a reset has sent the state. All higher partitions are finished.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Cursor {
    /// Number of the last recovery before the reset began. A later one can remove data that was already sent.
    pub(super) recovery: u32,
    /// Checksum of the filter.
    pub(super) selection: u32,
    pub(super) partition: PartitionId,
    /// The highest name that was sent of this partition.
    pub(super) after: Option<Name>,
    /// Whether changes between two pages were skipped.
    pub(super) is_torn: bool,
}

/// A reset in progress.
#[derive(Debug)]
pub(super) struct Reset {
    pub(super) cursor: Cursor,
    /// The partitions after the cursor's, the next one last.
    remaining: Vec<PartitionId>,
    responses_without_names: u32,
    pub(super) is_finished: bool,
}

impl Reset {
    /// Starts with the last of `partitions`, which are sorted and not empty.
    pub(super) fn new(mut partitions: Vec<PartitionId>, filter: &Filter, recovery: u32) -> Self {
        let partition = partitions.pop().expect("a watch has a name or a prefix");
        let cursor = Cursor { recovery, selection: selection_of(filter), partition, after: None, is_torn: false };
        Self { cursor, remaining: partitions, responses_without_names: 0, is_finished: false }
    }

    /// Continues at a cursor. Returns `None` if it is from another filter, or if its partition is not among `partitions`.
    pub(super) fn at(mut partitions: Vec<PartitionId>, filter: &Filter, cursor: Cursor) -> Option<Self> {
        if cursor.selection != selection_of(filter) {
            return None;
        }
        partitions.truncate(partitions.binary_search(&cursor.partition).ok()?);
        Some(Self { cursor, remaining: partitions, responses_without_names: 0, is_finished: false })
    }

    /// Returns the request for the next page. `position` is that of the previous response.
    pub(super) fn call(&self, filter: &Arc<Filter>, position: Position, max_bytes: u32) -> Call {
        let Cursor { partition, after, is_torn, .. } = &self.cursor;
        let since = (after.is_some() && !is_torn).then_some(position);
        let query = CurrentQuery { filter: Arc::clone(filter), after: after.clone(), since, max_bytes };
        Call { group: partition.group(), to: None, request: Request::Current(query) }
    }

    /// Moves the cursor past a name that was sent. A later change of an earlier name does not move it.
    pub(super) fn sent(&mut self, name: &Name) {
        if self.cursor.after.as_ref().is_none_or(|after| after < name) {
            self.cursor.after = Some(name.clone());
        }
    }

    /// Continues after a page.
    pub(super) fn advance(&mut self, rest: Rest) {
        let responses = std::mem::take(&mut self.responses_without_names);
        match rest {
            Rest::Nothing => match self.remaining.pop() {
                Some(next) => (self.cursor.partition, self.cursor.after) = (next, None),
                None => self.is_finished = true,
            },
            Rest::After(name) => self.cursor.after = Some(name),
            Rest::Unchanged => {
                self.responses_without_names = responses + 1;
                self.cursor.is_torn |= responses >= MAX_RESPONSES_WITHOUT_NAMES;
            }
        }
    }
}

/// Returns the checksum of a filter. It is part of ids, so it must stay the same in later releases.
fn selection_of(filter: &Filter) -> u32 {
    let mut hasher = crc32fast::Hasher::new();
    hasher.update(&[u8::from(filter.values)]);
    for Selector { name, is_exact } in filter.selectors() {
        hasher.update(&[u8::from(name.space == Space::Locks), u8::from(*is_exact)]);
        hasher.update(&(name.bytes.len() as u64).to_le_bytes());
        hasher.update(&name.bytes);
    }
    hasher.finalize()
}
