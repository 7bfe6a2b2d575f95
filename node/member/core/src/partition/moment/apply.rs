//! Applies the commands of moments, saves records before they change, and removes ended moments.

use std::ops::ControlFlow;

use annulus_types::id::MomentId;
use annulus_types::record::LIST_BYTES;
use annulus_types::tally::Tally;
use bytes::Bytes;

use crate::bugs::{Bug, planted};
use crate::codec::{Reader, Writer};
use crate::partition::context::Context;
use crate::partition::moment::codec::{decode_moment, encode_moment};
use crate::partition::moment::command::{Attempt, MARK_KEPT_MS, Moment, RecordsQuery, Response};
use crate::partition::moment::read::MomentView;
use crate::partition::moment::record::{RESULT, SAVED, content_key, content_prefix, moment_key, read_batch, tally_key};
use crate::partition::record::{MOMENT, MOMENT_CONTENT, value_key, value_tally};
use crate::partition::table::{Error, Table};
use crate::partition::tallies::write_tally;
use crate::partition::txn::Action;

/// Maximum number of records of an ended moment that one `Expire` entry removes.
const MAX_REMOVED: usize = 1024;

/// The moments of a partition.
#[derive(Debug, Clone)]
pub(crate) struct Moments {
    /// All moments that have records, in the order of their ids.
    moments: Vec<Moment>,
    /// An ended moment, and the key before which its records are removed.
    removed_until: Option<(MomentId, Bytes)>,
}

/// The content of a partition at a mark.
pub(crate) struct Totals {
    /// Size of the keys and values outside keyspaces.
    pub(crate) bytes: u64,
    /// The clock to which their deadlines refer.
    pub(crate) clock_ms: u64,
    /// Their tally, if the partition is completely counted.
    pub(crate) tally: Option<Tally>,
    pub(crate) keyspaces: u32,
    pub(crate) keyspace_bytes: u64,
}

impl Moments {
    pub(crate) fn load(table: Table<'_>) -> Result<Self, Error> {
        Ok(Self { moments: load_moments(table)?, removed_until: None })
    }

    /// Returns all moments that have records, including those that have ended.
    pub(crate) fn all(&self) -> &[Moment] {
        &self.moments
    }

    /// Returns the moments that have not ended at this partition clock.
    pub(crate) fn at(&self, clock_ms: u64) -> impl Iterator<Item = Moment> {
        self.moments.iter().copied().filter(move |moment| moment.deadline_ms > clock_ms)
    }

    /// Returns the size of the saved records, including those of ended moments.
    pub(crate) fn saved_bytes(&self) -> u64 {
        self.moments.iter().map(|moment| moment.saved_bytes).sum()
    }

    pub(crate) fn next_expiry_ms(&self) -> Option<u64> {
        self.moments.iter().map(|moment| moment.deadline_ms).min()
    }

    pub(crate) fn readable(&self, id: MomentId, clock_ms: u64) -> Option<Moment> {
        self.at(clock_ms).find(|moment| moment.id == id && moment.is_settled)
    }

    /// Returns the keys of a moment, if it is readable at `clock_ms`.
    pub(crate) fn view<'a>(&self, table: Table<'a>, id: MomentId, clock_ms: u64) -> Option<MomentView<'a>> {
        self.readable(id, clock_ms).map(|moment| MomentView::new(table, moment))
    }

    /// Returns a page of a backup. A page of all keys ends with the record that reaches `max_bytes`.
    pub(crate) fn records(
        &self,
        table: Table<'_>,
        query: &RecordsQuery,
        clock_ms: u64,
        max_bytes: usize,
    ) -> Result<Response, Error> {
        let Some(moment) = self.readable(query.id, clock_ms) else { return Ok(Response::Gone) };
        let view = MomentView::new(table, moment);
        match query.since.map(|since| self.readable(since, clock_ms)) {
            None => view.all_records(&query.from, max_bytes.min(LIST_BYTES)),
            Some(Some(since)) if since.version <= moment.version => view.changed_records(since.id, &query.from),
            Some(_) => Ok(Response::Gone),
        }
    }

    /// Returns the response to a mark that must not be applied.
    pub(crate) fn rejects_mark(&self, id: MomentId, max_moments: u32, clock_ms: u64) -> Option<Response> {
        if self.moments.iter().any(|moment| moment.id == id) {
            return Some(Response::Interrupted);
        }
        let counted = self.at(clock_ms).filter(|moment| moment.counts_against(id));
        (counted.count() >= max_moments as usize).then_some(Response::TooMany)
    }

    /// Starts a moment at this entry.
    pub(crate) fn mark(&mut self, context: &mut Context<'_>, id: MomentId, spare_bytes: u64, totals: Totals) {
        let moment = Moment {
            id,
            version: context.version(),
            clock_ms: totals.clock_ms,
            deadline_ms: deadline_after(context, MARK_KEPT_MS),
            is_settled: false,
            bytes: totals.bytes + totals.keyspace_bytes,
            saved_bytes: 0,
            max_saved_bytes: totals.bytes.saturating_add(spare_bytes),
            keyspaces: totals.keyspaces,
        };
        self.put(context, moment);
        if let Some(tally) = totals.tally {
            put_tally(context, id, tally);
        }
    }

    /// Starts a readable moment that does not expire. Its remaining times refer to `clock_ms`.
    pub(crate) fn pin(&mut self, context: &mut Context<'_>, id: MomentId, clock_ms: u64) {
        let (version, deadline_ms, max_saved_bytes) = (context.version(), u64::MAX, u64::MAX / 2);
        let (bytes, saved_bytes, keyspaces, is_settled) = (0, 0, 0, true);
        let moment =
            Moment { id, version, clock_ms, deadline_ms, is_settled, bytes, saved_bytes, max_saved_bytes, keyspaces };
        self.put(context, moment);
    }

    pub(crate) fn pinned(&self) -> impl Iterator<Item = Moment> {
        self.moments.iter().copied().filter(Moment::is_pinned)
    }

    pub(crate) fn end_pinned(&mut self, context: &mut Context<'_>, except: Option<MomentId>) {
        for moment in self.pinned().filter(|moment| Some(moment.id) != except).collect::<Vec<_>>() {
            self.put(context, Moment { deadline_ms: 0, ..moment });
        }
    }

    /// Makes a moment readable, with the results of the transactions that were prepared at the `included` versions.
    pub(crate) fn settle(
        &mut self,
        context: &mut Context<'_>,
        id: MomentId,
        included: &[u64],
        keep_ms: u64,
        open_attempts: impl FnOnce(Table<'_>) -> Result<Vec<Attempt>, Error>,
    ) -> Result<Response, Error> {
        let Some(mut moment) = self.at(context.clock_ms()).find(|moment| moment.id == id) else {
            return Ok(Response::Gone);
        };
        if moment.is_settled {
            return Ok(Response::Kept(moment));
        }
        let mut prepared = open_attempts(context.table())?.into_iter().filter_map(|attempt| attempt.prepared);
        if prepared.any(|version| included.contains(&version)) {
            return Ok(Response::Undecided);
        }
        let (prefix, mut next) = (content_key(id, RESULT, &[]), Some(Bytes::new()));
        while let Some(from) = next {
            let batch = read_batch(context.table(), &prefix, &from, usize::MAX)?;
            for (key, result) in batch.records {
                let (result_key, saved_key) = (content_key(id, RESULT, &key), content_key(id, SAVED, &key));
                moment.saved_bytes -= stored_bytes(&result_key, &result);
                context.delete(result_key);
                let prepared = Reader::new(result.clone(), "result in a moment").u64();
                if included.contains(&prepared.map_err(|source| context.table().damaged(source))?) {
                    replace_in_tally(context, moment, &key, &result[size_of::<u64>()..])?;
                    // The record is smaller than the result that it replaces, so it fits.
                    let (before, record) = (context.table().get(&saved_key)?, result.slice(size_of::<u64>()..));
                    moment.saved_bytes -= before.map_or(0, |before| stored_bytes(&saved_key, &before));
                    moment.saved_bytes += stored_bytes(&saved_key, &record);
                    context.put(saved_key, record);
                }
            }
            next = batch.next;
        }
        moment.is_settled = true;
        Ok(self.extend(context, moment, keep_ms))
    }

    pub(crate) fn keep(&mut self, context: &mut Context<'_>, id: MomentId, keep_ms: u64) -> Response {
        let moment = self.readable(id, context.clock_ms()).filter(|moment| !moment.is_pinned());
        moment.map_or(Response::Gone, |moment| self.extend(context, moment, keep_ms))
    }

    fn extend(&mut self, context: &mut Context<'_>, moment: Moment, keep_ms: u64) -> Response {
        let moment = Moment { deadline_ms: deadline_after(context, keep_ms), ..moment };
        self.put(context, moment);
        Response::Kept(moment)
    }

    pub(crate) fn end(&mut self, context: &mut Context<'_>, id: MomentId) -> Response {
        let moment = self.at(context.clock_ms()).find(|moment| moment.id == id && !moment.is_pinned());
        let Some(moment) = moment else { return Response::Gone };
        self.put(context, Moment { deadline_ms: 0, ..moment });
        Response::Done
    }

    /// Saves the record of a value for the moments that still need it. Call this before the record changes.
    pub(crate) fn save(&mut self, context: &mut Context<'_>, record_key: &[u8]) -> Result<(), Error> {
        let mut current = None;
        for at in 0..self.moments.len() {
            let moment = self.moments[at];
            let key = content_key(moment.id, SAVED, &record_key[1..]);
            if moment.deadline_ms <= context.clock_ms() || context.table().get(&key)?.is_some() {
                continue;
            }
            let record = match &current {
                Some(record) => record,
                None => current.insert(context.table().get(record_key)?.unwrap_or_default()),
            };
            self.add_content(context, moment, key, record.clone());
        }
        Ok(())
    }

    /// Reads the saved records of a key ahead, for [`Self::save`].
    pub(crate) fn read_ahead(&self, table: Table<'_>, key: &[u8]) {
        self.moments.iter().for_each(|moment| table.read_ahead(&content_key(moment.id, SAVED, key)));
    }

    /// Stores a saved record or a result. Ends the moment instead if that would exceed its limit.
    fn add_content(&mut self, context: &mut Context<'_>, mut moment: Moment, key: Bytes, value: Bytes) {
        let saved_bytes = moment.saved_bytes + stored_bytes(&key, &value);
        if saved_bytes > moment.max_saved_bytes {
            moment.deadline_ms = 0;
        } else {
            moment.saved_bytes = saved_bytes;
            context.put(key, value);
        }
        self.put(context, moment);
    }

    /// Keeps the writes of a transaction for the moments that may include it. Call this after they were applied.
    pub(crate) fn keep_results(
        &mut self,
        context: &mut Context<'_>,
        prepared: u64,
        actions: &[Action],
    ) -> Result<(), Error> {
        for at in 0..self.moments.len() {
            for key in actions.iter().filter(|action| action.is_write()).map(|action| action.key().bytes()) {
                let moment = self.moments[at];
                if moment.is_settled || moment.version < prepared || moment.deadline_ms <= context.clock_ms() {
                    break;
                }
                let record = context.table().get(&value_key(key))?.unwrap_or_default();
                let result = [&prepared.to_le_bytes()[..], &record].concat();
                if !planted(Bug::MomentMissesPrepared) {
                    self.add_content(context, moment, content_key(moment.id, RESULT, key), result.into());
                }
            }
        }
        Ok(())
    }

    /// Counts a change of the saved records of keyspaces. Quotas limit these, so the limit of the moment changes with them.
    /// `at` is an index into [`Self::all`].
    pub(crate) fn count_keyspace_bytes(&mut self, context: &mut Context<'_>, at: usize, bytes: i64) {
        let moment = &mut self.moments[at];
        moment.saved_bytes = moment.saved_bytes.saturating_add_signed(bytes);
        moment.max_saved_bytes = moment.max_saved_bytes.saturating_add_signed(bytes);
        context.put(moment_key(moment.id), encode_moment(moment));
    }

    /// Removes the next records of a moment that has ended. Returns its id if these were the last ones.
    pub(crate) fn remove_ended(&mut self, context: &mut Context<'_>) -> Result<Option<MomentId>, Error> {
        let Some(at) = self.moments.iter().position(|moment| moment.deadline_ms <= context.clock_ms()) else {
            return Ok(None);
        };
        let id = self.moments[at].id;
        let prefix = content_prefix(id);
        let from = self.removed_until.take().filter(|(of, _)| *of == id).map(|(_, from)| from).unwrap_or_default();
        let batch = read_batch(context.table(), &prefix, &from, MAX_REMOVED)?;
        for (key, _) in batch.records {
            context.delete([&prefix, &key[..]].concat().into());
        }
        self.removed_until = batch.next.map(|next| (id, next));
        if self.removed_until.is_none() {
            self.moments.remove(at);
            context.delete(moment_key(id));
            context.delete(tally_key(id));
            return Ok(Some(id));
        }
        Ok(None)
    }

    fn put(&mut self, context: &mut Context<'_>, moment: Moment) {
        match self.moments.binary_search_by_key(&moment.id, |known| known.id) {
            Ok(at) => self.moments[at] = moment,
            Err(at) => self.moments.insert(at, moment),
        }
        context.put(moment_key(moment.id), encode_moment(&moment));
        context.schedule_expiry(moment.deadline_ms);
    }

    /// Panics if the moments in memory differ from the records, or a record has no moment or is not counted.
    pub(crate) fn check(&self, table: Table<'_>, clock_ms: u64) -> Result<(), Error> {
        assert_eq!(load_moments(table)?, self.moments, "the moments match their records");
        let prefixes: Vec<_> = self.moments.iter().map(|moment| content_prefix(moment.id)).collect();
        let mut sizes = vec![0; prefixes.len()];
        table.visit_kind(MOMENT_CONTENT, &mut |key, value| {
            let at = prefixes.iter().position(|prefix| key.starts_with(prefix));
            sizes[at.expect("every saved record has a moment")] += stored_bytes(key, value);
            ControlFlow::Continue(())
        })?;
        for (moment, size) in self.moments.iter().zip(sizes) {
            assert!(size == moment.saved_bytes || moment.deadline_ms <= clock_ms, "saved bytes are counted");
            assert!(size <= moment.max_saved_bytes, "the saved records are within their limit");
            if let Some(view) = self.view(table, moment.id, clock_ms) {
                view.check_tally()?;
            }
        }
        Ok(())
    }
}

/// The highest number is only for pinned moments.
fn deadline_after(context: &Context<'_>, keep_ms: u64) -> u64 {
    context.clock_ms().saturating_add(keep_ms).min(u64::MAX - 1)
}

/// Reads all moments, in the order of their ids.
fn load_moments(table: Table<'_>) -> Result<Vec<Moment>, Error> {
    let mut moments = Vec::new();
    table.visit_kind(MOMENT, &mut |_, record| {
        moments.push(decode_moment(Bytes::copy_from_slice(record)));
        ControlFlow::Continue(())
    })?;
    moments.into_iter().collect::<Result<_, _>>().map_err(|source| table.damaged(source))
}

/// Updates the tally of a moment for a key that gets this value record. Call it before the record is saved.
fn replace_in_tally(context: &mut Context<'_>, moment: Moment, key: &[u8], record: &[u8]) -> Result<(), Error> {
    let view = MomentView::new(context.table(), moment);
    let Some(mut tally) = view.tally()? else { return Ok(()) };
    tally -= value_tally(key, &view.record(key)?).unwrap_or_default();
    tally += value_tally(key, record).unwrap_or_default();
    put_tally(context, moment.id, tally);
    Ok(())
}

fn put_tally(context: &mut Context<'_>, id: MomentId, tally: Tally) {
    let mut writer = Writer::with_capacity(16);
    write_tally(&mut writer, tally);
    context.put(tally_key(id), writer.finish());
}

fn stored_bytes(key: &[u8], value: &[u8]) -> u64 {
    (key.len() + value.len()) as u64
}
