//! Reads the keyspaces of a moment for a backup, or their changes between two moments.
//!
//! The keyspaces are ordered by id. Each has its summary, its keys, and then its leases. A page starts at `id:u64be kind key`.

use std::collections::BTreeMap;

use annulus_types::id::MomentId;
use annulus_types::keyspace_record::{Entry, KeyState, Origin, Row};
use annulus_types::record::{LIST_BYTES, Record};
use annulus_types::tally::Tally;
use bytes::Bytes;

use crate::partition::keyspace::directory::Directory;
use crate::partition::keyspace::model::Head;
use crate::partition::keyspace::read::Records;
use crate::partition::keyspace::record::{HEAD, LEASE, Lease, content_key, decode, saved_key, take, take_number};
use crate::partition::keyspace::summary::Keyspace;
use crate::partition::moment::apply::Moments;
use crate::partition::moment::read_batch;
use crate::partition::moment::{RecordsQuery, Response};
use crate::partition::table::{Error, Table};

/// The kind of the summary in the start of a page.
const SUMMARY: u8 = 0;
/// Number of records that are read at once.
const BATCH_RECORDS: usize = 64;
/// Minimum size with which an examined row counts for its page. It limits the time of a round.
const MIN_ROW_BYTES: usize = 256;
/// Delay of a read while a keyspace finishes the revision that it was applying at the mark.
const UNFINISHED_WAIT_US: u64 = 20_000;

/// A page that is being filled.
struct Page {
    records: Vec<Record>,
    room: usize,
}

/// The keys or the leases of one keyspace in a moment.
struct Rows<'a> {
    records: Records<'a>,
    origin: &'a Origin,
    kind: u8,
    moment: MomentId,
    /// An earlier moment that also has the keyspace. Only the differences are read then.
    since: Option<MomentId>,
}

/// Returns a page of a moment's keyspaces. It ends with the record that reaches `max_bytes`.
pub(crate) fn read_page(
    table: Table<'_>,
    directory: &Directory,
    moments: &Moments,
    query: &RecordsQuery,
    clock_ms: u64,
    max_bytes: usize,
) -> Result<Response, Error> {
    let version = |id| moments.readable(id, clock_ms).map(|moment| moment.version);
    if version(query.since.unwrap_or(query.id)).zip(version(query.id)).is_none_or(|(since, later)| since > later) {
        return Ok(Response::Gone);
    }
    let captures = directory.all().flat_map(|keyspace| &keyspace.captures);
    let mut unfinished = captures.filter(|capture| capture.summary.is_none());
    if unfinished.any(|capture| capture.moment == query.id || Some(capture.moment) == query.since) {
        return Ok(Response::Throttled { wait_us: UNFINISHED_WAIT_US });
    }
    let mut page = Page { records: Vec::new(), room: max_bytes.clamp(1, LIST_BYTES) };
    for keyspace in directory.all() {
        if let Some(next) = page.add_keyspace(Records { table, id: keyspace.id }, keyspace, query)? {
            return Ok(Response::Records { records: page.records, next: Some(next) });
        }
    }
    Ok(Response::Records { records: page.records, next: None })
}

/// Panics if a keyspace in a moment does not match its summary.
pub(super) fn check_captures(
    table: Table<'_>,
    directory: &Directory,
    moments: &Moments,
    clock_ms: u64,
) -> Result<(), Error> {
    for capture in directory.all().flat_map(|keyspace| &keyspace.captures) {
        assert!(moments.all().iter().any(|moment| moment.id == capture.moment), "every capture has a moment");
    }
    for moment in moments.all() {
        let (mut query, mut missing) =
            (RecordsQuery { id: moment.id, since: None, from: Bytes::new() }, Tally::default());
        while let Response::Records { records, next } =
            read_page(table, directory, moments, &query, clock_ms, LIST_BYTES)?
        {
            for record in records {
                match Entry::decode(&record).expect("the record was just encoded").1 {
                    Entry::Summary(summary) => missing += summary.expect("only changes have deletions").tally,
                    Entry::Row(row) => missing -= row.tally(),
                }
            }
            let Some(next) = next else { break };
            query.from = next;
        }
        assert_eq!(missing, Tally::default(), "the keyspaces of a moment match their tallies");
    }
    Ok(())
}

impl Page {
    /// Returns the start of the next page if this one is full.
    fn add_keyspace(
        &mut self,
        records: Records<'_>,
        keyspace: &Keyspace,
        query: &RecordsQuery,
    ) -> Result<Option<Bytes>, Error> {
        let summary_in = |moment| keyspace.capture(moment)?.summary;
        let (summary, earlier) = (summary_in(query.id), query.since.and_then(summary_in));
        if summary == earlier {
            return Ok(None);
        }
        let (origin, since) = (&Origin { name: keyspace.name.clone(), id: keyspace.id }, earlier.and(query.since));
        for kind in [SUMMARY, HEAD, LEASE].into_iter().filter(|kind| *kind == SUMMARY || summary.is_some()) {
            let prefix = [&keyspace.id.to_be_bytes()[..], &[kind]].concat();
            let mut next =
                std::cmp::max(&query.from[..], &prefix[..]).strip_prefix(&prefix[..]).map(Bytes::copy_from_slice);
            while let Some(from) = next.take() {
                if self.room == 0 {
                    return Ok(Some([&prefix, &from[..]].concat().into()));
                }
                match kind {
                    SUMMARY => self.add(Some(Entry::Summary(summary).encode(origin)), 0),
                    _ => next = Rows { records, origin, kind, moment: query.id, since }.add_batch(self, &from)?,
                }
            }
        }
        Ok(None)
    }

    /// Adds the record of an examined row, if it has one. `read_bytes` were read for it.
    fn add(&mut self, record: Option<Record>, read_bytes: usize) {
        self.room =
            self.room.saturating_sub(record.as_ref().map_or(0, Record::bytes).max(read_bytes).max(MIN_ROW_BYTES));
        self.records.extend(record);
    }
}

impl Rows<'_> {
    /// Adds some rows to a page. Returns the key of the next one.
    ///
    /// Each row of a moment is saved or current. Each row that differs between two moments is saved in one of them.
    fn add_batch(&self, page: &mut Page, from: &[u8]) -> Result<Option<Bytes>, Error> {
        let Records { table, id } = self.records;
        let saved_in = |moment| saved_key(moment, id, self.kind, &[]);
        let prefixes = [saved_in(self.moment), self.since.map_or_else(|| content_key(id, self.kind, &[]), saved_in)];
        let (mut merged, mut next) = (BTreeMap::<Bytes, [Option<Bytes>; 2]>::new(), None);
        for (at, prefix) in prefixes.iter().enumerate() {
            let batch = read_batch(table, prefix, from, BATCH_RECORDS)?;
            batch.records.into_iter().for_each(|(key, record)| merged.entry(key).or_default()[at] = Some(record));
            next = next.into_iter().chain(batch.next).min();
        }
        for (key, [saved, other]) in
            merged.into_iter().take_while(|(key, _)| next.as_ref().is_none_or(|next| key < next))
        {
            if page.room == 0 {
                return Ok(Some(key));
            }
            let (earlier, current) = if self.since.is_some() { (other, None) } else { (None, other) };
            let row = match (saved, current) {
                (Some(saved), _) => self.records.row(self.kind, &key, Some(saved), true)?,
                (None, Some(current)) => self.records.row(self.kind, &key, Some(current), false)?,
                (None, None) => {
                    self.records.row(self.kind, &key, table.get(&content_key(id, self.kind, &[&key]))?, false)?
                }
            };
            let earlier = self.records.row(self.kind, &key, earlier, true)?;
            page.add((row != earlier).then(|| Entry::Row(row).encode(self.origin)), earlier.bytes());
        }
        Ok(next)
    }
}

impl Records<'_> {
    /// Decodes a saved or a current record. Without one, the row is a deletion.
    pub(super) fn row(&self, kind: u8, key: &Bytes, record: Option<Bytes>, is_saved: bool) -> Result<Row, Error> {
        let (record, damaged) = (record.filter(|record| !record.is_empty()), |source| self.damaged(source));
        if kind == LEASE {
            let lease = take_number(&mut &key[..]).map_err(damaged)?.cast_signed();
            let found = record.as_deref().map(decode::<Lease>).transpose().map_err(damaged)?;
            return Ok(Row::Lease { lease, ttl_ms: found.map(|found| found.ttl_ms) });
        }
        let Some(record) = record else { return Ok(Row::Key { key: key.clone(), state: None }) };
        let mut rest = &record[..];
        let head: Head = take(&mut rest).map_err(damaged)?;
        let read_ahead = |_: &Error| self.read_values_ahead(key, BATCH_RECORDS);
        let state = KeyState {
            create_revision: head.create_revision,
            mod_revision: head.position.revision,
            version: head.version,
            lease: head.lease,
            value: if is_saved { record.slice_ref(rest) } else { self.value(&head).inspect_err(read_ahead)? },
        };
        Ok(Row::Key { key: key.clone(), state: head.exists().then_some(state) })
    }
}
