//! Applies the commands of checks, and keeps the tallies.

use std::ops::ControlFlow;

use annulus_types::tally::Tally;
use bytes::Bytes;

use crate::partition::check::audit::Audit;
use crate::partition::check::codec::{decode_progress, encode_progress};
use crate::partition::check::command::{Applied, COUNT_BYTES, Command, Progress, Status, Verdict};
use crate::partition::context::{Context, Pending, Unwritten};
use crate::partition::record::{CHECK_KEY, META, Meta, measure};
use crate::partition::table::{Error, Table};
use crate::partition::tallies::{Counting, Tallies, is_counted};
use crate::state::State;

/// Size that a record has for [`COUNT_BYTES`], in addition to its key and value.
const RECORD_BYTES: usize = 16;

/// The tallies of a partition, and the progress of its checks.
#[derive(Debug, Clone)]
pub(crate) struct Checks {
    progress: Progress,
    /// `None` before the first count.
    tallies: Option<Tallies>,
}

impl Checks {
    pub(crate) fn load(table: Table<'_>, meta: &Meta) -> Result<Self, Error> {
        Ok(Self { progress: load_progress(table)?, tallies: meta.tallies })
    }

    pub(crate) fn progress(&self) -> &Progress {
        &self.progress
    }

    pub(crate) fn tallies(&self) -> Option<Tallies> {
        self.tallies
    }

    /// Returns the tally of the values, if all records are counted.
    pub(crate) fn complete_tally(&self) -> Option<Tally> {
        self.tallies.filter(|_| self.progress.uncounted.is_none()).map(|tallies| tallies.values)
    }

    /// Returns the state of the checks for a client. `bytes` is the size of the partition.
    pub(crate) fn status(&self, bytes: u64) -> Status {
        let Progress { is_requested, is_running, complete_ms, ref last, .. } = self.progress;
        Status { is_pending: is_requested || is_running, complete_ms, last: last.clone(), bytes }
    }

    /// Returns a state that sums up its changes for [`Self::add_changes`], or `None` if there are no tallies.
    pub(crate) fn counting<'a>(&self, state: &'a mut dyn State) -> Option<Counting<'a>> {
        self.tallies.map(|_| Counting::new(state, self.progress.uncounted.clone(), measure))
    }

    pub(crate) fn add_changes(&mut self, counting: Counting<'_>) -> Result<(), Error> {
        let change = counting.finish()?;
        self.tallies.iter_mut().for_each(|tallies| tallies.add(change));
        Ok(())
    }

    /// Counts a delayed write, without a read.
    pub(crate) fn add_unwritten(&mut self, Unwritten { key, old, new }: &Unwritten) {
        if let Some(tallies) = &mut self.tallies
            && is_counted(key, self.progress.uncounted.as_deref())
        {
            tallies.add(measure(key, new));
            old.iter().for_each(|old| tallies.remove(measure(key, old)));
        }
    }

    /// Applies a command. `bytes` is the size of the partition.
    pub(crate) fn apply(&mut self, context: &mut Context<'_>, command: Command, bytes: u64) -> Result<Applied, Error> {
        let applied = match command {
            Command::Count => self.count(context.table()).map(|()| Applied::Counted)?,
            Command::Request => {
                self.progress.is_requested = true;
                Applied::Requested(self.status(bytes))
            }
            Command::Start => {
                let progress = &mut self.progress;
                progress.is_urgent |= std::mem::take(&mut progress.is_requested);
                progress.is_running = true;
                Applied::Started { is_urgent: progress.is_urgent }
            }
            Command::Finish(verdict) => {
                self.finish(&verdict);
                Applied::Finished(verdict)
            }
        };
        context.put(Bytes::from_static(CHECK_KEY), encode_progress(&self.progress));
        Ok(applied)
    }

    fn finish(&mut self, verdict: &Verdict) {
        let progress = &mut self.progress;
        (progress.is_running, progress.is_urgent) = (false, false);
        // The replicas that are repaired now must be checked again.
        progress.is_requested |= !verdict.different.is_empty();
        if verdict.is_complete() {
            progress.complete_ms = Some(verdict.at_ms);
        }
        if verdict.is_miscounted {
            (progress.uncounted, self.tallies) = (Progress::default().uncounted, None);
        }
        progress.last = Some(verdict.clone());
    }

    fn count(&mut self, table: Table<'_>) -> Result<(), Error> {
        let Some(from) = self.progress.uncounted.take() else { return Ok(()) };
        let (tallies, next, mut bytes) = (self.tallies.get_or_insert_default(), &mut self.progress.uncounted, 0);
        Ok(table.range(&from, None, &mut |key, value| {
            if bytes >= COUNT_BYTES {
                *next = Some(Bytes::copy_from_slice(key));
                return ControlFlow::Break(());
            }
            bytes += RECORD_BYTES + key.len() + value.len();
            tallies.add(measure(key, value));
            ControlFlow::Continue(())
        })?)
    }

    /// Panics if the tallies do not match the records. Tests make a replica differ with a record of kind 0xfe.
    pub(crate) fn check(&self, table: Table<'_>, meta: Meta, pending: &Pending) -> Result<(), Error> {
        assert_eq!(load_progress(table)?, self.progress, "the progress of checks matches its record");
        let (mut audit, mut is_changed) = (Audit::default(), false);
        // The stored meta record may be outdated. Then use the one in memory, and read from the next key.
        let from: &[u8] = if pending.has_unwritten() {
            audit.add(&[META], &meta.encode());
            &[META, 0]
        } else {
            &[]
        };
        table.range(from, None, &mut |key, value| {
            is_changed |= key[0] == 0xfe;
            audit.add(key, value);
            ControlFlow::Continue(())
        })?;
        assert!(is_changed || audit.finding().is_consistent, "the tallies match the records");
        Ok(())
    }
}

fn load_progress(table: Table<'_>) -> Result<Progress, Error> {
    Ok(table.read(CHECK_KEY, decode_progress)?.unwrap_or_default())
}
