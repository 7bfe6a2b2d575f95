//! The progress of a reset, which reads the current state from one leader after another.
//!
//! A large partition takes several pages. Each page starts with the later changes of the names that were already sent, so the
//! partition ends at one position. If the client reads too slowly for that, the reset still sends all names, and another reset
//! follows.

use std::sync::Arc;

use annulus_types::id::PartitionId;

use crate::changes::{CurrentQuery, Filter, Name, Position, Request, Rest};
use crate::watch::sources::Call;

/// Maximum number of responses in a row that have only changes of earlier names.
const MAX_RESPONSES_WITHOUT_NAMES: u32 = 16;

/// A reset in progress.
#[derive(Debug)]
pub(super) struct Reset {
    /// The partitions that are not finished, the current one last.
    remaining: Vec<PartitionId>,
    /// The last name that was sent of the current partition.
    after: Option<Name>,
    responses_without_names: u32,
    /// Whether changes between two pages were skipped.
    pub(super) is_torn: bool,
}

impl Reset {
    pub(super) fn new(partitions: Vec<PartitionId>) -> Self {
        Self { remaining: partitions, after: None, responses_without_names: 0, is_torn: false }
    }

    /// Returns the partition that is being read, or `None` at the end.
    pub(super) fn partition(&self) -> Option<PartitionId> {
        self.remaining.last().copied()
    }

    /// Returns the request for the next page. `position` is that of the previous response.
    pub(super) fn call(
        &self,
        partition: PartitionId,
        filter: &Arc<Filter>,
        position: Position,
        max_bytes: u32,
    ) -> Call {
        let since = (self.after.is_some() && !self.is_torn).then_some(position);
        let query = CurrentQuery { filter: Arc::clone(filter), after: self.after.clone(), since, max_bytes };
        Call { group: partition.group(), to: None, request: Request::Current(query) }
    }

    /// Continues after a page.
    pub(super) fn advance(&mut self, rest: Rest) {
        let responses = std::mem::take(&mut self.responses_without_names);
        match rest {
            Rest::Nothing => {
                self.remaining.pop();
                self.after = None;
            }
            Rest::After(name) => self.after = Some(name),
            Rest::Unchanged => {
                self.responses_without_names = responses + 1;
                self.is_torn |= responses >= MAX_RESPONSES_WITHOUT_NAMES;
            }
        }
    }
}
