//! Finds the points of each chain, and the backup that each point needs. This module does no I/O.

use std::collections::BTreeMap;

use crate::model::{Backup, Chain, Mark};
use crate::names;
use crate::object::Object;

/// The marks of each chain, by number.
pub(crate) type Marks = BTreeMap<String, BTreeMap<u64, Mark>>;

/// A backup or mark in a chain.
#[derive(Clone, Copy)]
pub(crate) struct Candidate<'a> {
    pub number: u64,
    pub time_ms: u64,
    /// The newest backup at or before this number.
    pub backup: &'a Backup,
    /// The first missing mark after the backup. The candidate can be restored only if there is none.
    pub missing: Option<u64>,
}

/// The candidates of one chain, by number. The first one is its oldest complete backup.
pub(crate) struct Timeline<'a> {
    pub chain: &'a str,
    pub candidates: Vec<Candidate<'a>>,
}

impl Timeline<'_> {
    pub(crate) fn period(&self) -> Chain {
        let first = self.candidates[0];
        let later = || self.candidates[1..].iter().filter(|candidate| candidate.missing.is_none());
        Chain {
            id: self.chain.to_owned(),
            store: first.backup.moment.store.clone(),
            marks: later().count() as u64,
            first_time_ms: first.time_ms,
            last_time_ms: later().next_back().unwrap_or(&first).time_ms,
        }
    }

    /// Returns the first number of each range that has neither a backup nor a mark, although a later number has one.
    pub(crate) fn gaps(&self) -> impl Iterator<Item = u64> {
        self.candidates.windows(2).filter(|pair| pair[0].number + 1 != pair[1].number).map(|pair| pair[0].number + 1)
    }
}

/// Parses a listing of marks. Of two marks with the same number, the later one is a retry and replaces the other.
pub(crate) fn marks(objects: &[Object]) -> Marks {
    let mut marks = Marks::new();
    for (chain, mark) in objects.iter().filter_map(|object| names::parse_mark(&object.name, object.bytes)) {
        let known = marks.entry(chain.to_owned()).or_default().entry(mark.number).or_insert(mark);
        if mark.time_ms > known.time_ms {
            *known = mark;
        }
    }
    marks
}

/// Returns a timeline for each chain that has a complete backup.
pub(crate) fn timelines<'a>(complete: &'a [Backup], marks: &Marks) -> Vec<Timeline<'a>> {
    // The time and the backup at each number of each chain.
    let mut chains: BTreeMap<&str, BTreeMap<u64, (u64, Option<&Backup>)>> = BTreeMap::new();
    for backup in complete {
        if let Some(position) = &backup.chain {
            chains.entry(&position.chain).or_default().insert(position.number, (backup.moment.time_ms, Some(backup)));
        }
    }
    let mut timelines = Vec::new();
    for (chain, mut numbers) in chains {
        for mark in marks.get(chain).into_iter().flat_map(BTreeMap::values) {
            numbers.entry(mark.number).or_insert((mark.time_ms, None));
        }
        let mut candidates: Vec<Candidate> = Vec::new();
        for (number, (time_ms, backup)) in numbers {
            match (backup, candidates.last()) {
                (Some(backup), _) => candidates.push(Candidate { number, time_ms, backup, missing: None }),
                (None, Some(&previous)) => {
                    let missing = previous.missing.or(Some(previous.number + 1).filter(|next| *next != number));
                    candidates.push(Candidate { number, time_ms, missing, ..previous });
                }
                (None, None) => {}
            }
        }
        timelines.push(Timeline { chain, candidates });
    }
    timelines
}
