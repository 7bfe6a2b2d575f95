//! Counts the cases that a run has checked. A test fails if one of them is missing.

use std::collections::BTreeMap;

use annulus_core::partition::keyspace::{Failure, Output, Position, Read, Request, Response};

/// A situation that some runs must have.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Case {
    Response,
    CreatedAgain,
    QuotaExceeded,
    RevisionInPortions,
    ExpiryInPortions,
    LeaseExpired,
    CompactedItself,
    HistoryRemoved,
    /// A page of an earlier revision had keys.
    PastPage,
    /// A page ended before its range.
    PartialPage,
    /// A view was read after its compaction.
    CompactedViewRead,
    RemovedViewRejected,
    UnknownOutcome,
    WatchEvents,
    WatchProgress,
    /// A watch received a revision in parts.
    WatchParts,
    /// A watch continued at another member.
    WatchMoved,
    WatchCompacted,
    /// A round ended with committed entries that were not applied.
    Backlog,
    /// A keyspace changed between a moment and the end of its export.
    ChangedDuringBackup,
    LoadRetried,
    LoadCancelled,
    /// Rows arrived after the start of a later step.
    LateRowsIgnored,
    Restored,
    /// A restore had a backup and its later changes.
    RestoredWithChanges,
    RestoredWithLeases,
    RecoveredWithoutLoss,
    /// A partition lost committed entries.
    RecoveredWithLoss,
    RecoveredUnappliedEntries,
    RecoveredWithLeases,
    RecoveryInterrupted,
    /// A restore or a recovery cancelled a watch.
    WatchRestarted,
}

/// Number of occurrences of each case.
#[derive(Debug, Clone, Default)]
pub struct Coverage(BTreeMap<Case, u64>);

impl Coverage {
    pub(crate) fn add(&mut self, case: Case, has_occurred: bool) {
        *self.0.entry(case).or_default() += u64::from(has_occurred);
    }

    pub(crate) fn add_response(&mut self, request: &Request, Response { header, result }: &Response) {
        self.add(Case::Response, true);
        let Request::Read(_, Read::Page(view, _), _) = request else { return };
        self.add(Case::RemovedViewRejected, *result == Err(Failure::Compacted));
        if let Ok(Output::Page(page)) = result {
            self.add(Case::PastPage, view.before < Position::after(header.revision) && !page.items.is_empty());
            self.add(Case::CompactedViewRead, view.before < Position::after(header.compacted));
            self.add(Case::PartialPage, page.next.is_some());
        }
    }

    /// Adds the counts of another run.
    pub fn merge(&mut self, other: &Self) {
        other.0.iter().for_each(|(case, count)| *self.0.entry(*case).or_default() += count);
    }

    /// Returns the count of a case.
    pub fn of(&self, case: Case) -> u64 {
        self.0.get(&case).copied().unwrap_or(0)
    }

    /// Panics unless these cases have occurred, and those that every workload has.
    pub fn assert_has(&self, cases: &[Case]) {
        let common = [Case::LeaseExpired, Case::HistoryRemoved, Case::PastPage];
        let of_pages = [Case::PartialPage, Case::CompactedViewRead, Case::RemovedViewRejected];
        for case in common.iter().chain(&of_pages).chain(cases) {
            assert!(self.of(*case) > 0, "{case:?} never happened: {self:?}");
        }
    }
}
