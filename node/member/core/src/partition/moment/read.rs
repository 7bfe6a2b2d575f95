//! Reads the keys of a moment.

use std::ops::ControlFlow;

use annulus_types::id::MomentId;
use annulus_types::key::Key;
use annulus_types::record::{LIST_BYTES, Record};
use annulus_types::tally::Tally;
use bytes::Bytes;

use crate::codec;
use crate::partition::command::{Item, Page, Scan};
use crate::partition::moment::command::{Moment, Response};
use crate::partition::moment::record::{SAVED, content_key, read_batch, tally_key};
use crate::partition::record::{VALUE, Value, value_key, value_tally};
use crate::partition::table::{Error, Table};
use crate::partition::tallies::read_tally;
use crate::partition::values;
use crate::state::Visit;

/// Number of saved records that are read at once.
const BATCH_RECORDS: usize = 64;
/// Maximum number of keys that a page of a backup examines. It limits the time of a round.
const MAX_EXAMINED: usize = 2048;

/// The keys of one moment.
pub(crate) struct MomentView<'a> {
    table: Table<'a>,
    moment: Moment,
}

impl<'a> MomentView<'a> {
    pub(super) fn new(table: Table<'a>, moment: Moment) -> Self {
        Self { table, moment }
    }

    pub(crate) fn get(&self, key: &Key) -> Result<Option<Item>, Error> {
        let value = self.decode_value(self.record(key.bytes())?)?;
        Ok(value.map(|value| value.item_at(self.moment.clock_ms)))
    }

    pub(crate) fn scan(&self, scan: &Scan) -> Result<Page, Error> {
        values::page_of(self.table, scan, self.moment.clock_ms, |from, visit| self.visit(from, visit))
    }

    /// Returns the tally of the values, or `None` if the partition was not completely counted at the mark.
    pub(crate) fn tally(&self) -> Result<Option<Tally>, Error> {
        let decode = |record| read_tally(&mut codec::Reader::new(record, "tally of a moment"));
        self.table.read(&tally_key(self.moment.id), decode)
    }

    /// Panics if the values do not match the tally.
    pub(super) fn check_tally(&self) -> Result<(), Error> {
        let Some(expected) = self.tally()? else { return Ok(()) };
        let mut found = Tally::default();
        self.visit(&[], &mut |key, record| {
            found += value_tally(key, record).unwrap_or_default();
            ControlFlow::Continue(())
        })?;
        assert_eq!(found, expected, "the values of a moment match its tally");
        Ok(())
    }

    /// Returns a page of all keys. It ends with the record that reaches `max_bytes`.
    pub(super) fn all_records(&self, from: &[u8], max_bytes: usize) -> Result<Response, Error> {
        let (mut found, mut next, mut bytes, mut examined) = (Vec::new(), None, 0, 0);
        self.visit(from, &mut |key, record| {
            if bytes >= max_bytes || examined >= MAX_EXAMINED {
                next = Some(Bytes::copy_from_slice(key));
                return ControlFlow::Break(());
            }
            examined += 1;
            if !record.is_empty() {
                let record = self.backup_record(Bytes::copy_from_slice(key), Bytes::copy_from_slice(record));
                bytes += record.as_ref().map_or(0, Record::bytes);
                found.push(record);
            }
            ControlFlow::Continue(())
        })?;
        Ok(Response::Records { records: found.into_iter().collect::<Result<_, _>>()?, next })
    }

    /// Every key that differs between two moments has changed after the earlier mark, so that moment has saved it.
    pub(super) fn changed_records(&self, since: MomentId, from: &[u8]) -> Result<Response, Error> {
        let batch = read_batch(self.table, &content_key(since, SAVED, &[]), from, MAX_EXAMINED)?;
        let (mut records, mut bytes) = (Vec::new(), 0);
        let mut saved = batch.records.into_iter();
        while let Some((key, before)) = saved.next() {
            if bytes >= LIST_BYTES {
                return Ok(Response::Records { records, next: Some(key) });
            }
            let record = self
                .record(&key)
                .inspect_err(|_| saved.by_ref().for_each(|(key, _)| self.table.read_ahead(&value_key(&key))))?;
            if record != before {
                let record = self.backup_record(key, record)?;
                bytes += record.bytes();
                records.push(record);
            }
        }
        Ok(Response::Records { records, next: batch.next })
    }

    /// Visits the keys of a moment in order, with their value records. A key that was created after the mark has an
    /// empty record, so that the visitor can limit its work.
    fn visit(&self, from: &[u8], visit: Visit<'_>) -> Result<(), Error> {
        let (prefix, mut next) = (content_key(self.moment.id, SAVED, &[]), Some(Bytes::copy_from_slice(from)));
        while let Some(from) = next {
            let mut batch = read_batch(self.table, &prefix, &from, BATCH_RECORDS)?;
            let to = batch.next.as_deref().map_or(Bytes::from_static(&[VALUE + 1]), value_key);
            let mut flow = ControlFlow::Continue(());
            self.table.range(&value_key(&from), Some(&to), &mut |record_key, record| {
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
    pub(super) fn record(&self, key: &[u8]) -> Result<Bytes, Error> {
        match self.table.get(&content_key(self.moment.id, SAVED, key))? {
            Some(saved) => Ok(saved),
            None => Ok(self.table.get(&value_key(key))?.unwrap_or_default()),
        }
    }

    fn decode_value(&self, record: Bytes) -> Result<Option<Value>, Error> {
        (!record.is_empty()).then(|| Value::decode(record)).transpose().map_err(|source| self.table.damaged(source))
    }

    fn backup_record(&self, key: Bytes, record: Bytes) -> Result<Record, Error> {
        let key = Key::new(key).map_err(|_| self.table.damaged(codec::Error::OutOfRange { what: "key" }))?;
        Ok(Record { key, content: self.decode_value(record)?.map(Value::into_content) })
    }
}
