//! The committed entries of one partition. A recovery returns to the entries of the copy that is left.

use std::collections::BTreeMap;

use annulus_core::partition::Entry;
use annulus_core::partition::keyspace::Response;
use annulus_core::recovery::Loss;

use super::coverage::Case;
use super::truth::{Times, Truth};
use super::violation::{Violation, require};

/// The entries of a partition, and their result.
#[derive(Debug)]
pub(super) struct Log {
    pub(super) truth: Truth,
    /// Also counts the empty entries.
    pub(super) applied: u64,
    steps: BTreeMap<u64, Step>,
}

#[derive(Debug)]
enum Step {
    Entry(Entry, Times),
    Recovery,
}

/// The copy of a partition from which a recovery continues.
#[derive(Debug)]
pub(super) struct Survivor {
    pub(super) applied: u64,
    /// The rest of its log, by index. Other entries may have been committed at these indexes.
    pub(super) unapplied: BTreeMap<u64, (Entry, Times)>,
    /// The loss that the recovery reports to the user.
    pub(super) loss: Loss,
}

impl Log {
    pub(super) fn new() -> Self {
        Self { truth: Truth::default(), applied: 1, steps: BTreeMap::new() }
    }

    pub(super) fn append(&mut self, index: u64, entry: Entry, times: Times) -> Result<Option<Response>, Violation> {
        let response = self.truth.apply(index, &entry, times);
        self.steps.insert(index, Step::Entry(entry, times));
        response
    }

    /// Continues at `index` with exactly the entries of the survivor.
    pub(super) fn recover(&mut self, survivor: Survivor, index: u64) -> Result<(), Violation> {
        let Survivor { applied, unapplied, loss } = survivor;
        let lost = self.steps.split_off(&(applied + 1)).into_iter().find(|(index, step)| {
            matches!(step, Step::Entry(entry, _) if unapplied.get(index).is_none_or(|(kept, _)| kept != entry))
        });
        require(lost.is_none() || loss != Loss::Nothing, "a recovery reports its losses", &lost)?;
        self.truth
            .coverage
            .add(if lost.is_some() { Case::RecoveredWithLoss } else { Case::RecoveredWithoutLoss }, true);
        self.truth.coverage.add(Case::RecoveredUnappliedEntries, !unapplied.is_empty());
        self.steps.extend(unapplied.into_iter().map(|(index, (entry, times))| (index, Step::Entry(entry, times))));
        self.steps.insert(index, Step::Recovery);
        let mut recovered = Truth::default();
        for (index, step) in &self.steps {
            match step {
                Step::Entry(entry, times) => drop(recovered.apply(*index, entry, *times)?),
                Step::Recovery => recovered.recover(*index)?,
            }
        }
        self.applied = index;
        self.truth.continue_from(recovered)
    }
}
