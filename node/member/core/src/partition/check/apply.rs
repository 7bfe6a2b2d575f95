//! Applies the commands of checks.

use std::ops::ControlFlow;

use bytes::Bytes;

use crate::partition::check::audit::Audit;
use crate::partition::check::codec::{decode_progress, encode_progress};
use crate::partition::check::command::{Applied, COUNT_BYTES, Command, Progress, Status, Verdict};
use crate::partition::machine::{Error, Partition};
use crate::partition::record::{CHECK_KEY, META, measure};
use crate::partition::tallies::Counting;
use crate::state::State;

/// Size that a record has for [`COUNT_BYTES`], in addition to its key and value.
const RECORD_BYTES: usize = 16;

impl Partition {
    /// Returns the state of the checks.
    pub fn checks(&self) -> &Progress {
        &self.checks
    }

    /// Returns the state of the checks for a client.
    pub fn check_status(&self) -> Status {
        let Progress { is_requested, is_running, complete_ms, ref last, .. } = self.checks;
        let bytes = self.meta.bytes + self.keyspace_bytes();
        Status { is_pending: is_requested || is_running, complete_ms, last: last.clone(), bytes }
    }

    /// Runs `change` on a state that keeps the tallies up to date.
    pub(in crate::partition) fn counting<T>(
        &mut self,
        state: &mut dyn State,
        change: impl FnOnce(&mut Self, &mut dyn State) -> Result<T, Error>,
    ) -> Result<T, Error> {
        if self.meta.tallies.is_none() {
            return change(self, state);
        }
        let mut counting = Counting::new(state, self.checks.uncounted.clone(), measure);
        let result = change(self, &mut counting)?;
        let change = counting.finish()?;
        self.meta.tallies.iter_mut().for_each(|tallies| tallies.add(change));
        Ok(result)
    }

    pub(in crate::partition) fn apply_check(
        &mut self,
        state: &mut dyn State,
        command: Command,
    ) -> Result<Applied, Error> {
        let applied = match command {
            Command::Count => self.count(state).map(|()| Applied::Counted)?,
            Command::Request => {
                self.checks.is_requested = true;
                Applied::Requested(self.check_status())
            }
            Command::Start => {
                let checks = &mut self.checks;
                checks.is_urgent |= std::mem::take(&mut checks.is_requested);
                checks.is_running = true;
                Applied::Started { is_urgent: checks.is_urgent }
            }
            Command::Finish(verdict) => {
                self.finish_check(&verdict);
                Applied::Finished(verdict)
            }
        };
        state.put(self.table, Bytes::from_static(CHECK_KEY), encode_progress(&self.checks));
        Ok(applied)
    }

    fn finish_check(&mut self, verdict: &Verdict) {
        let checks = &mut self.checks;
        (checks.is_running, checks.is_urgent) = (false, false);
        // The replicas that are repaired now must be checked again.
        checks.is_requested |= !verdict.different.is_empty();
        if verdict.is_complete() {
            checks.complete_ms = Some(verdict.at_ms);
        }
        if verdict.is_miscounted {
            (checks.uncounted, self.meta.tallies) = (Progress::default().uncounted, None);
        }
        checks.last = Some(verdict.clone());
    }

    fn count(&mut self, state: &dyn State) -> Result<(), Error> {
        let Some(from) = self.checks.uncounted.take() else { return Ok(()) };
        let (tallies, next, mut bytes) = (self.meta.tallies.get_or_insert_default(), &mut self.checks.uncounted, 0);
        Ok(state.range(self.table, &from, None, &mut |key, value| {
            if bytes >= COUNT_BYTES {
                *next = Some(Bytes::copy_from_slice(key));
                return ControlFlow::Break(());
            }
            bytes += RECORD_BYTES + key.len() + value.len();
            tallies.add(measure(key, value));
            ControlFlow::Continue(())
        })?)
    }

    pub(in crate::partition) fn load_checks(&self, state: &dyn State) -> Result<Progress, Error> {
        let progress = state.get(self.table, CHECK_KEY)?.map(decode_progress).transpose();
        Ok(progress.map_err(|source| self.damaged(source))?.unwrap_or_default())
    }

    /// Panics if the tallies do not match the records. Tests make a replica differ with a record of kind 0xfe.
    pub(in crate::partition) fn check_tallies(&self, state: &dyn State) -> Result<(), Error> {
        assert_eq!(self.load_checks(state)?, self.checks, "the progress of checks matches its record");
        let (mut audit, mut is_changed) = (Audit::default(), false);
        // The stored meta record may be outdated. Then use the one in memory, and read from the next key.
        let from: &[u8] = if self.has_unwritten {
            audit.add(&[META], &self.meta.encode());
            &[META, 0]
        } else {
            &[]
        };
        state.range(self.table, from, None, &mut |key, value| {
            is_changed |= key[0] == 0xfe;
            audit.add(key, value);
            ControlFlow::Continue(())
        })?;
        assert!(is_changed || audit.finding().is_consistent, "the tallies match the records");
        Ok(())
    }
}
