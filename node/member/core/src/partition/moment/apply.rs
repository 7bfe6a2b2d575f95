//! Applies the commands of moments, saves records before they change, and removes ended moments.

use std::ops::ControlFlow;

use annulus_types::id::MomentId;
use annulus_types::tally::Tally;
use bytes::Bytes;

use crate::bugs::{Bug, planted};
use crate::codec::{Reader, Writer};
use crate::partition::machine::{Error, Partition};
use crate::partition::moment::codec::{decode_moment, encode_moment};
use crate::partition::moment::command::{Command, MARK_KEPT_MS, Moment, Response};
use crate::partition::moment::record::{RESULT, SAVED, content_key, content_prefix, moment_key, read_batch, tally_key};
use crate::partition::record::{MOMENT, MOMENT_CONTENT, value_key, value_tally};
use crate::partition::tallies::write_tally;
use crate::partition::txn::Action;
use crate::state::{State, TableId};

/// Maximum number of records of an ended moment that one `Expire` entry removes.
const MAX_REMOVED: usize = 1024;

impl Partition {
    /// Applies a command whose entry has this version.
    pub(in crate::partition) fn moment(
        &mut self,
        state: &mut dyn State,
        version: u64,
        command: Command,
    ) -> Result<Response, Error> {
        let clock_ms = self.meta.clock_ms;
        match command {
            Command::Mark { id, max_moments, spare_bytes, after: _ } => {
                if self.moments.iter().any(|moment| moment.id == id) {
                    return Ok(Response::Interrupted);
                }
                if self.moments_at(clock_ms).count() >= max_moments as usize {
                    return Ok(Response::TooMany);
                }
                let (bytes, deadline_ms) = (self.meta.bytes, clock_ms.saturating_add(MARK_KEPT_MS));
                let (saved_bytes, max_saved_bytes) = (0, bytes.saturating_add(spare_bytes));
                let (keyspaces, keyspace_bytes) = self.capture_keyspaces(id);
                let (bytes, is_settled) = (bytes + keyspace_bytes, false);
                let moment = Moment {
                    id,
                    version,
                    clock_ms,
                    deadline_ms,
                    is_settled,
                    bytes,
                    saved_bytes,
                    max_saved_bytes,
                    keyspaces,
                };
                self.put_moment(state, moment);
                if let Some(tallies) = self.meta.tallies.filter(|_| self.checks.uncounted.is_none()) {
                    self.put_moment_tally(state, id, tallies.values);
                }
                Ok(Response::Marked { attempts: self.open_attempts(state)?, paused_us: 0 })
            }
            Command::Settle { id, included, keep_ms } => self.settle(state, id, &included, keep_ms),
            Command::Keep { id, keep_ms } => {
                Ok(self.readable(id, clock_ms).map_or(Response::Gone, |moment| self.keep(state, moment, keep_ms)))
            }
            Command::End { id } => {
                let Some(moment) = self.moments_at(clock_ms).find(|moment| moment.id == id) else {
                    return Ok(Response::Gone);
                };
                self.put_moment(state, Moment { deadline_ms: 0, ..moment });
                Ok(Response::Done)
            }
        }
    }

    /// Returns the moments that have not ended at this partition clock.
    pub fn moments_at(&self, clock_ms: u64) -> impl Iterator<Item = Moment> {
        self.moments.iter().copied().filter(move |moment| moment.deadline_ms > clock_ms)
    }

    /// Returns the size of the saved records, including those of ended moments.
    pub fn saved_bytes(&self) -> u64 {
        self.moments.iter().map(|moment| moment.saved_bytes).sum()
    }

    pub(in crate::partition) fn readable(&self, id: MomentId, clock_ms: u64) -> Option<Moment> {
        self.moments_at(clock_ms).find(|moment| moment.id == id && moment.is_settled)
    }

    fn keep(&mut self, state: &mut dyn State, moment: Moment, keep_ms: u64) -> Response {
        let moment = Moment { deadline_ms: self.meta.clock_ms.saturating_add(keep_ms), ..moment };
        self.put_moment(state, moment);
        Response::Kept(moment)
    }

    fn settle(
        &mut self,
        state: &mut dyn State,
        id: MomentId,
        included: &[u64],
        keep_ms: u64,
    ) -> Result<Response, Error> {
        let Some(mut moment) = self.moments_at(self.meta.clock_ms).find(|moment| moment.id == id) else {
            return Ok(Response::Gone);
        };
        if moment.is_settled {
            return Ok(Response::Kept(moment));
        }
        let mut prepared = self.open_attempts(state)?.into_iter().filter_map(|attempt| attempt.prepared);
        if prepared.any(|version| included.contains(&version)) {
            return Ok(Response::Undecided);
        }
        let (prefix, mut next) = (content_key(id, RESULT, &[]), Some(Bytes::new()));
        while let Some(from) = next {
            let batch = read_batch(state, self.table, (&prefix, &from), usize::MAX)?;
            for (key, result) in batch.records {
                let (result_key, saved_key) = (content_key(id, RESULT, &key), content_key(id, SAVED, &key));
                moment.saved_bytes -= stored_bytes(&result_key, &result);
                state.delete(self.table, result_key);
                let prepared = Reader::new(result.clone(), "result in a moment").u64();
                if included.contains(&prepared.map_err(|source| self.damaged(source))?) {
                    self.replace_in_tally(state, id, &key, &result[size_of::<u64>()..])?;
                    // The record is smaller than the result that it replaces, so it fits.
                    let (before, record) = (state.get(self.table, &saved_key)?, result.slice(size_of::<u64>()..));
                    moment.saved_bytes -= before.map_or(0, |before| stored_bytes(&saved_key, &before));
                    moment.saved_bytes += stored_bytes(&saved_key, &record);
                    state.put(self.table, saved_key, record);
                }
            }
            next = batch.next;
        }
        moment.is_settled = true;
        Ok(self.keep(state, moment, keep_ms))
    }

    /// Updates the tally of a moment for a key that gets this value record. Call it before the record is saved.
    fn replace_in_tally(&self, state: &mut dyn State, id: MomentId, key: &[u8], record: &[u8]) -> Result<(), Error> {
        let Some(mut tally) = self.moment_tally(state, id)? else { return Ok(()) };
        tally -= value_tally(key, &self.record_in_moment(state, id, key)?).unwrap_or_default();
        tally += value_tally(key, record).unwrap_or_default();
        self.put_moment_tally(state, id, tally);
        Ok(())
    }

    fn put_moment_tally(&self, state: &mut dyn State, id: MomentId, tally: Tally) {
        let mut writer = Writer::with_capacity(16);
        write_tally(&mut writer, tally);
        state.put(self.table, tally_key(id), writer.finish());
    }

    /// Saves the record of a value for the moments that still need it. Call this before the record changes.
    pub(in crate::partition) fn save_for_moments(
        &mut self,
        state: &mut dyn State,
        record_key: &[u8],
    ) -> Result<(), Error> {
        let mut current = None;
        for at in 0..self.moments.len() {
            let moment = self.moments[at];
            let key = content_key(moment.id, SAVED, &record_key[1..]);
            if moment.deadline_ms <= self.meta.clock_ms || state.get(self.table, &key)?.is_some() {
                continue;
            }
            let record = match &current {
                Some(record) => record,
                None => current.insert(state.get(self.table, record_key)?.unwrap_or_default()),
            };
            self.add_content(state, moment, key, record.clone());
        }
        Ok(())
    }

    /// Stores a saved record or a result. Ends the moment instead if that would exceed its limit.
    fn add_content(&mut self, state: &mut dyn State, mut moment: Moment, key: Bytes, value: Bytes) {
        let saved_bytes = moment.saved_bytes + stored_bytes(&key, &value);
        if saved_bytes > moment.max_saved_bytes {
            moment.deadline_ms = 0;
        } else {
            moment.saved_bytes = saved_bytes;
            state.put(self.table, key, value);
        }
        self.put_moment(state, moment);
    }

    /// Keeps the writes of a transaction for the moments that may include it. Call this after they were applied.
    pub(in crate::partition) fn keep_results(
        &mut self,
        state: &mut dyn State,
        prepared: u64,
        actions: &[Action],
    ) -> Result<(), Error> {
        for at in 0..self.moments.len() {
            for key in actions.iter().filter(|action| action.is_write()).map(|action| action.key().bytes()) {
                let moment = self.moments[at];
                if moment.is_settled || moment.version < prepared || moment.deadline_ms <= self.meta.clock_ms {
                    break;
                }
                let record = state.get(self.table, &value_key(key))?.unwrap_or_default();
                let result = [&prepared.to_le_bytes()[..], &record].concat();
                if !planted(Bug::MomentMissesPrepared) {
                    self.add_content(state, moment, content_key(moment.id, RESULT, key), result.into());
                }
            }
        }
        Ok(())
    }

    /// Removes the next records of a moment that has ended.
    pub(in crate::partition) fn remove_ended_moment(&mut self, state: &mut dyn State) -> Result<(), Error> {
        let Some(at) = self.moments.iter().position(|moment| moment.deadline_ms <= self.meta.clock_ms) else {
            return Ok(());
        };
        let id = self.moments[at].id;
        let prefix = content_prefix(id);
        let from = self.removed_until.take().filter(|(of, _)| *of == id).map(|(_, from)| from).unwrap_or_default();
        let batch = read_batch(state, self.table, (&prefix, &from), MAX_REMOVED)?;
        for (key, _) in batch.records {
            state.delete(self.table, [&prefix, &key[..]].concat().into());
        }
        self.removed_until = batch.next.map(|next| (id, next));
        if self.removed_until.is_none() {
            self.moments.remove(at);
            self.release_keyspaces(id);
            state.delete(self.table, moment_key(id));
            state.delete(self.table, tally_key(id));
        }
        Ok(())
    }

    fn put_moment(&mut self, state: &mut dyn State, moment: Moment) {
        match self.moments.binary_search_by_key(&moment.id, |known| known.id) {
            Ok(at) => self.moments[at] = moment,
            Err(at) => self.moments.insert(at, moment),
        }
        state.put(self.table, moment_key(moment.id), encode_moment(&moment));
        self.next_expiry_ms = self.next_expiry_ms.min(moment.deadline_ms);
    }

    /// Reads all moments, in the order of their ids.
    pub(in crate::partition) fn load_moments(&self, state: &dyn State) -> Result<Vec<Moment>, Error> {
        let mut moments = Vec::new();
        state.range(self.table, &[MOMENT], Some(&[MOMENT + 1]), &mut |_, record| {
            moments.push(decode_moment(Bytes::copy_from_slice(record)));
            ControlFlow::Continue(())
        })?;
        moments.into_iter().collect::<Result<_, _>>().map_err(|source| self.damaged(source))
    }

    /// Panics if the moments in memory differ from the records, or a record has no moment or is not counted.
    pub(in crate::partition) fn check_moments(&self, state: &dyn State) -> Result<(), Error> {
        assert_eq!(self.load_moments(state)?, self.moments, "the moments match their records");
        let prefixes: Vec<_> = self.moments.iter().map(|moment| content_prefix(moment.id)).collect();
        let mut sizes = vec![0; prefixes.len()];
        state.range(self.table, &[MOMENT_CONTENT], Some(&[MOMENT_CONTENT + 1]), &mut |key, value| {
            let at = prefixes.iter().position(|prefix| key.starts_with(prefix));
            sizes[at.expect("every saved record has a moment")] += stored_bytes(key, value);
            ControlFlow::Continue(())
        })?;
        for (moment, size) in self.moments.iter().zip(sizes) {
            assert!(size == moment.saved_bytes || moment.deadline_ms <= self.meta.clock_ms, "saved bytes are counted");
            assert!(size <= moment.max_saved_bytes, "the saved records are within their limit");
            self.check_moment_tally(state, moment.id)?;
        }
        Ok(())
    }
}

impl Moment {
    /// Counts a change of the saved records of keyspaces. Quotas limit these, so the limit of the moment changes with them.
    pub(in crate::partition) fn count_keyspace_bytes(&mut self, state: &mut dyn State, table: TableId, bytes: i64) {
        self.saved_bytes = self.saved_bytes.saturating_add_signed(bytes);
        self.max_saved_bytes = self.max_saved_bytes.saturating_add_signed(bytes);
        state.put(table, moment_key(self.id), encode_moment(self));
    }
}

fn stored_bytes(key: &[u8], value: &[u8]) -> u64 {
    (key.len() + value.len()) as u64
}
