//! Reads the keys of a moment.

use std::ops::ControlFlow;

use annulus_types::id::MomentId;
use annulus_types::key::Key;
use annulus_types::record::{Content, LIST_BYTES, Record};
use annulus_types::tally::Tally;
use bytes::Bytes;

use crate::codec;
use crate::partition::command::{Item, Page, Scan};
use crate::partition::machine::{Error, Partition};
use crate::partition::moment::command::{RecordsQuery, Response};
use crate::partition::moment::record::{SAVED, content_key, read_batch, tally_key};
use crate::partition::record::{VALUE, Value, value_key, value_tally};
use crate::partition::tallies::read_tally;
use crate::state::{State, Visit};

/// Number of saved records that are read at once.
const BATCH_RECORDS: usize = 64;
/// Maximum number of keys that a page of a backup examines. It limits the time of a round.
const MAX_EXAMINED: usize = 2048;

impl Partition {
    /// Returns the value of a key in a moment. The outer `None` means that the moment is not readable at `clock_ms`.
    pub fn get_in_moment(
        &self,
        state: &dyn State,
        id: MomentId,
        key: &Key,
        clock_ms: u64,
    ) -> Result<Option<Option<Item>>, Error> {
        let Some(moment) = self.readable(id, clock_ms) else { return Ok(None) };
        let value = self.decode_value(self.record_in_moment(state, id, key.bytes())?)?;
        Ok(Some(value.map(|value| value.item_at(moment.clock_ms))))
    }

    /// Returns a page of a moment's keys, or `None` if the moment is not readable at `clock_ms`.
    pub fn scan_moment(
        &self,
        state: &dyn State,
        id: MomentId,
        scan: &Scan,
        clock_ms: u64,
    ) -> Result<Option<Page>, Error> {
        let Some(moment) = self.readable(id, clock_ms) else { return Ok(None) };
        self.page_of(scan, moment.clock_ms, |from, visit| self.visit_moment(state, id, from, visit)).map(Some)
    }

    /// Returns a page of a backup. A page of all keys ends with the record that reaches `max_bytes`.
    pub fn moment_records(
        &self,
        state: &dyn State,
        query: &RecordsQuery,
        clock_ms: u64,
        max_bytes: usize,
    ) -> Result<Response, Error> {
        let Some(moment) = self.readable(query.id, clock_ms) else { return Ok(Response::Gone) };
        match query.since.map(|since| self.readable(since, clock_ms)) {
            None => self.all_records(state, query, max_bytes.min(LIST_BYTES)),
            Some(Some(since)) if since.version <= moment.version => self.changed_records(state, since.id, query),
            Some(_) => Ok(Response::Gone),
        }
    }

    /// Returns the number and the hash of the values of a moment.
    pub fn read_moment_tally(&self, state: &dyn State, id: MomentId, clock_ms: u64) -> Result<Response, Error> {
        self.readable(id, clock_ms).map_or(Ok(Response::Gone), |_| self.moment_tally(state, id).map(Response::Tally))
    }

    /// Returns `None` if the partition was not completely counted at the mark.
    pub(super) fn moment_tally(&self, state: &dyn State, id: MomentId) -> Result<Option<Tally>, Error> {
        let read = |record| read_tally(&mut codec::Reader::new(record, "tally of a moment"));
        state.get(self.table, &tally_key(id))?.map(read).transpose().map_err(|source| self.damaged(source))
    }

    /// Panics if the values of a readable moment do not match its tally.
    pub(super) fn check_moment_tally(&self, state: &dyn State, id: MomentId) -> Result<(), Error> {
        let Response::Tally(Some(expected)) = self.read_moment_tally(state, id, self.meta.clock_ms)? else {
            return Ok(());
        };
        let mut found = Tally::default();
        self.visit_moment(state, id, &[], &mut |key, record| {
            found += value_tally(key, record).unwrap_or_default();
            ControlFlow::Continue(())
        })?;
        assert_eq!(found, expected, "the values of a moment match its tally");
        Ok(())
    }

    fn all_records(&self, state: &dyn State, query: &RecordsQuery, max_bytes: usize) -> Result<Response, Error> {
        let (mut found, mut next, mut bytes, mut examined) = (Vec::new(), None, 0, 0);
        self.visit_moment(state, query.id, &query.from, &mut |key, record| {
            if bytes >= max_bytes || examined >= MAX_EXAMINED {
                next = Some(Bytes::copy_from_slice(key));
                return ControlFlow::Break(());
            }
            examined += 1;
            if !record.is_empty() {
                let record = self.to_record(Bytes::copy_from_slice(key), Bytes::copy_from_slice(record));
                bytes += record.as_ref().map_or(0, Record::bytes);
                found.push(record);
            }
            ControlFlow::Continue(())
        })?;
        Ok(Response::Records { records: found.into_iter().collect::<Result<_, _>>()?, next })
    }

    /// Every key that differs between two moments has changed after the earlier mark, so that moment has saved it.
    fn changed_records(&self, state: &dyn State, since: MomentId, query: &RecordsQuery) -> Result<Response, Error> {
        let batch = read_batch(state, self.table, (&content_key(since, SAVED, &[]), &query.from), MAX_EXAMINED)?;
        let (mut records, mut bytes) = (Vec::new(), 0);
        for (key, before) in batch.records {
            if bytes >= LIST_BYTES {
                return Ok(Response::Records { records, next: Some(key) });
            }
            let record = self.record_in_moment(state, query.id, &key)?;
            if record != before {
                let record = self.to_record(key, record)?;
                bytes += record.bytes();
                records.push(record);
            }
        }
        Ok(Response::Records { records, next: batch.next })
    }

    /// Visits the keys of a moment in order, with their value records. A key that was created after the mark has an
    /// empty record, so that the visitor can limit its work.
    fn visit_moment(&self, state: &dyn State, id: MomentId, from: &[u8], visit: Visit<'_>) -> Result<(), Error> {
        let (prefix, mut next) = (content_key(id, SAVED, &[]), Some(Bytes::copy_from_slice(from)));
        while let Some(from) = next {
            let mut batch = read_batch(state, self.table, (&prefix, &from), BATCH_RECORDS)?;
            let to = batch.next.as_deref().map_or(Bytes::from_static(&[VALUE + 1]), value_key);
            let mut flow = ControlFlow::Continue(());
            state.range(self.table, &value_key(&from), Some(&to), &mut |record_key, record| {
                let key = &record_key[1..];
                while let Some((saved_key, saved)) = batch.records.pop_front_if(|(saved_key, _)| saved_key[..] <= *key)
                {
                    flow = visit(&saved_key, &saved);
                    if flow.is_break() || saved_key == key {
                        return flow;
                    }
                }
                flow = visit(key, record);
                flow
            })?;
            if flow.is_break() || batch.records.iter().try_for_each(|(key, saved)| visit(key, saved)).is_break() {
                break;
            }
            next = batch.next;
        }
        Ok(())
    }

    /// Returns the value record of a key in a moment. It is empty if the key does not exist.
    pub(super) fn record_in_moment(&self, state: &dyn State, id: MomentId, key: &[u8]) -> Result<Bytes, Error> {
        match state.get(self.table, &content_key(id, SAVED, key))? {
            Some(saved) => Ok(saved),
            None => Ok(state.get(self.table, &value_key(key))?.unwrap_or_default()),
        }
    }

    fn decode_value(&self, record: Bytes) -> Result<Option<Value>, Error> {
        (!record.is_empty()).then(|| Value::decode(record)).transpose().map_err(|source| self.damaged(source))
    }

    fn to_record(&self, key: Bytes, record: Bytes) -> Result<Record, Error> {
        let key = Key::new(key).map_err(|_| self.damaged(codec::Error::OutOfRange { what: "key" }))?;
        let content = |Value { item, deadline_ms }| Content { version: item.version, deadline_ms, value: item.value };
        Ok(Record { key, content: self.decode_value(record)?.map(content) })
    }
}
