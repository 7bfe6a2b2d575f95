//! Reads and hashes all records of a replica. The runtime runs it outside the lane, at a limited rate.

use std::ops::ControlFlow;
use std::sync::{Arc, Weak};

use annulus_types::id::GroupId;
use bytes::Bytes;

use crate::partition::check::{Audit, Finding};
use crate::state::{self, View};

/// Size that a record has for the rate limit, in addition to its key and value.
const RECORD_BYTES: usize = 16;

/// The work of reading one table as of one log index.
pub struct Inspection {
    group: GroupId,
    index: u64,
    is_urgent: bool,
    interest: Weak<()>,
    view: Box<dyn View>,
    from: Bytes,
    audit: Audit,
}

/// The result of an [`Inspection`], for [`Lane::inspected`](crate::lane::Lane::inspected).
#[derive(Debug, Clone)]
pub struct Inspected {
    pub(crate) group: GroupId,
    pub(super) index: u64,
    pub(super) interest: Weak<()>,
    pub(super) result: Result<Finding, state::Error>,
}

impl Inspection {
    pub(super) fn new(group: GroupId, index: u64, is_urgent: bool, interest: &Arc<()>, view: Box<dyn View>) -> Self {
        let (interest, from, audit) = (Arc::downgrade(interest), Bytes::new(), Audit::default());
        Self { group, index, is_urgent, interest, view, from, audit }
    }

    pub(crate) fn group(&self) -> GroupId {
        self.group
    }

    /// Whether a person or a repair waits for the result.
    pub fn is_urgent(&self) -> bool {
        self.is_urgent
    }

    /// Whether the replica still needs the result. Drop the inspection if not, because it keeps old pages in use.
    pub fn is_wanted(&self) -> bool {
        self.interest.strong_count() > 0
    }

    /// Reads records until they reach `max_bytes`. Returns their size, and after the last one the result.
    pub fn advance(&mut self, max_bytes: usize) -> (usize, Option<Inspected>) {
        let (mut bytes, mut next) = (0, None);
        let read = self.view.range(&self.from, &mut |key, value| {
            self.audit.add(key, value);
            bytes += RECORD_BYTES + key.len() + value.len();
            next = (bytes >= max_bytes).then(|| Bytes::from([key, &[0]].concat()));
            if next.is_some() { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        });
        if let (Ok(()), Some(next)) = (&read, next) {
            self.from = next;
            return (bytes, None);
        }
        let (interest, result) = (self.interest.clone(), read.map(|()| self.audit.finding()));
        (bytes, Some(Inspected { group: self.group, index: self.index, interest, result }))
    }
}
