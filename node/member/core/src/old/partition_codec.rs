//! The handwritten encodings of `partition/codec.rs`.

use crate::codec::{Result, Writer};
use crate::old::Reader;
use crate::partition::command::{
    Change, Condition, EndedKey, Item, MergedPage, Outcome, Page, PreparedKey, Scan, TxnQuery, TxnReport, Write,
};
use crate::partition::fence::Fence;
use crate::partition::lock::codec::old::{read_name, write_name};
use annulus_types::id::PartitionId;
use annulus_types::key::{Consistency, Key, MAX_IDEMPOTENCY_KEY_BYTES, MAX_SCAN_KEYS, MAX_TTL_MS, MAX_VALUE_BYTES};
use annulus_types::member::MAX_PARTITIONS;
use annulus_types::record;
use annulus_types::record::Record;
use bytes::Bytes;

pub(crate) fn read_key(reader: &mut Reader) -> Result<Key> {
    let bytes = reader.bytes()?;
    Key::new(bytes).map_err(|_| reader.out_of_range())
}

pub(crate) fn write_write(writer: &mut Writer, write: &Write) {
    writer.bytes(write.key.bytes());
    match write.condition {
        Condition::Always => writer.u8(0),
        Condition::Exists => writer.u8(1),
        Condition::Absent => writer.u8(2),
        Condition::Version(version) => {
            writer.u8(3);
            writer.u64(version);
        }
    }
    match &write.idempotency_key {
        None => writer.u8(0),
        Some(key) if write.age_ms == 0 => {
            writer.u8(1);
            writer.bytes(key);
        }
        Some(key) => {
            writer.u8(2);
            writer.bytes(key);
            writer.u64(write.age_ms);
        }
    }
    match &write.change {
        Change::Put { value, ttl_ms } => {
            writer.u8(1);
            writer.option(*ttl_ms, Writer::u64);
            writer.bytes(value);
        }
        Change::Delete => writer.u8(2),
        Change::Update { value } => {
            writer.u8(3);
            writer.bytes(value);
        }
        Change::Touch { ttl_ms } => {
            writer.u8(4);
            writer.option(*ttl_ms, Writer::u64);
        }
    }
}

pub(crate) fn write_fence(writer: &mut Writer, fence: &Fence) {
    write_name(writer, &fence.lock);
    writer.u64(fence.token);
    writer.bool(fence.is_held);
}

pub(crate) fn read_fence(reader: &mut Reader) -> Result<Fence> {
    Ok(Fence { lock: read_name(reader)?, token: reader.u64()?, is_held: reader.bool()? })
}

pub(crate) fn write_fenced(writer: &mut Writer, write: &Write, fence: &Fence) {
    write_fence(writer, fence);
    write_write(writer, write);
}

pub(crate) fn read_fenced(reader: &mut Reader) -> Result<Write> {
    let fence = read_fence(reader)?;
    Ok(Write { fence: Some(fence), ..read_write(reader)? })
}

pub(crate) fn read_write(reader: &mut Reader) -> Result<Write> {
    let key = read_key(reader)?;
    let condition = match reader.u8()? {
        0 => Condition::Always,
        1 => Condition::Exists,
        2 => Condition::Absent,
        3 => Condition::Version(reader.u64()?),
        id => return Err(reader.unknown(id)),
    };
    let (idempotency_key, age_ms) = match reader.u8()? {
        0 => (None, 0),
        1 => (Some(reader.bytes()?), 0),
        2 => (Some(reader.bytes()?), reader.u64()?),
        id => return Err(reader.unknown(id)),
    };
    if idempotency_key.as_ref().is_some_and(|key| key.is_empty() || key.len() > MAX_IDEMPOTENCY_KEY_BYTES) {
        return Err(reader.out_of_range());
    }
    let change = match reader.u8()? {
        1 => {
            let ttl_ms = read_ttl(reader)?;
            Change::Put { value: read_value(reader)?, ttl_ms }
        }
        2 => Change::Delete,
        3 => Change::Update { value: read_value(reader)? },
        4 => Change::Touch { ttl_ms: read_ttl(reader)? },
        id => return Err(reader.unknown(id)),
    };
    Ok(Write { key, condition, change, idempotency_key, age_ms, fence: None })
}

pub(crate) fn read_ttl(reader: &mut Reader) -> Result<Option<u64>> {
    let ttl_ms = reader.option(Reader::u64)?;
    if ttl_ms.is_some_and(|ttl_ms| !(1..=MAX_TTL_MS).contains(&ttl_ms)) {
        return Err(reader.out_of_range());
    }
    Ok(ttl_ms)
}

pub(crate) fn read_value(reader: &mut Reader) -> Result<Bytes> {
    let value = reader.bytes()?;
    if value.len() > MAX_VALUE_BYTES { Err(reader.out_of_range()) } else { Ok(value) }
}

pub(crate) fn write_outcome(writer: &mut Writer, outcome: Outcome) {
    match outcome {
        Outcome::Written { version, created, .. } => {
            writer.u8(1);
            writer.u64(version);
            writer.bool(created);
        }
        Outcome::Deleted => writer.u8(2),
        Outcome::NotFound => writer.u8(3),
        Outcome::ConditionFailed { current } => {
            writer.u8(4);
            writer.option(current, Writer::u64);
        }
        Outcome::IdempotencyConflict => writer.u8(5),
        Outcome::StaleFence { newest } => {
            writer.u8(6);
            writer.option(newest, Writer::u64);
        }
        Outcome::TooManyFences => writer.u8(7),
        Outcome::Blocked => writer.u8(8),
        Outcome::Forgotten => writer.u8(9),
    }
}

pub(crate) fn read_outcome(reader: &mut Reader) -> Result<Outcome> {
    Ok(match reader.u8()? {
        1 => Outcome::Written { version: reader.u64()?, created: reader.bool()?, ttl_ms: None },
        2 => Outcome::Deleted,
        3 => Outcome::NotFound,
        4 => Outcome::ConditionFailed { current: reader.option(Reader::u64)? },
        5 => Outcome::IdempotencyConflict,
        6 => Outcome::StaleFence { newest: reader.option(Reader::u64)? },
        7 => Outcome::TooManyFences,
        8 => Outcome::Blocked,
        9 => Outcome::Forgotten,
        id => return Err(reader.unknown(id)),
    })
}

pub(crate) fn write_item(writer: &mut Writer, item: &Item) {
    writer.u64(item.version);
    writer.bytes(&item.value);
}

pub(crate) fn read_item(reader: &mut Reader) -> Result<Item> {
    Ok(Item { version: reader.u64()?, value: reader.bytes()?, ttl_ms: None })
}

pub(crate) fn write_consistency(writer: &mut Writer, consistency: Consistency) {
    writer.u8(match consistency {
        Consistency::Linearizable => 1,
        Consistency::Quorum => 2,
        Consistency::Stale => 3,
    });
}

pub(crate) fn read_consistency(reader: &mut Reader) -> Result<Consistency> {
    Ok(match reader.u8()? {
        1 => Consistency::Linearizable,
        2 => Consistency::Quorum,
        3 => Consistency::Stale,
        id => return Err(reader.unknown(id)),
    })
}

pub(crate) fn write_scan(writer: &mut Writer, scan: &Scan) {
    writer.bytes(&scan.prefix);
    writer.option(scan.after.as_ref(), |writer, after| writer.bytes(after));
    writer.u32(scan.limit);
    writer.bool(scan.values);
}

pub(crate) fn read_scan(reader: &mut Reader) -> Result<Scan> {
    let scan = Scan {
        prefix: reader.bytes()?,
        after: reader.option(Reader::bytes)?,
        limit: reader.u32()?,
        values: reader.bool()?,
        txns: None,
    };
    if scan.limit == 0 || scan.limit > MAX_SCAN_KEYS { Err(reader.out_of_range()) } else { Ok(scan) }
}

pub(crate) fn write_timed_item(writer: &mut Writer, item: &Item) {
    write_item(writer, item);
    writer.option(item.ttl_ms, Writer::u64);
}

pub(crate) fn read_timed_item(reader: &mut Reader) -> Result<Item> {
    let item = read_item(reader)?;
    Ok(Item { ttl_ms: reader.option(Reader::u64)?, ..item })
}

pub(crate) fn write_page(writer: &mut Writer, page: &Page, item: fn(&mut Writer, &Item)) {
    writer.list(&page.items, |writer, (key, value)| {
        writer.bytes(key);
        item(writer, value);
    });
    writer.bool(page.more);
}

pub(crate) fn write_txn_query(writer: &mut Writer, query: &TxnQuery) {
    writer.u64(query.within_us);
    writer.option(query.after_index, Writer::u64);
    writer.u64(query.pause_us);
}

pub(crate) fn read_txn_query(reader: &mut Reader) -> Result<TxnQuery> {
    Ok(TxnQuery { within_us: reader.u64()?, after_index: reader.option(Reader::u64)?, pause_us: reader.u64()? })
}

pub(crate) fn write_txn_report(writer: &mut Writer, report: &TxnReport) {
    writer.u64(report.index);
    writer.u64(report.within_us);
    writer.list(&report.ended, |writer, EndedKey { key, age_us, is_local }| {
        writer.bytes(key);
        writer.u64(*age_us);
        writer.bool(*is_local);
    });
    writer.option(report.prepared.as_ref(), |writer, prepared| {
        writer.list(prepared, |writer, PreparedKey { key, is_local }| {
            writer.bytes(key);
            writer.bool(*is_local);
        });
    });
}

pub(crate) fn read_txn_report(reader: &mut Reader) -> Result<TxnReport> {
    let ended =
        |reader: &mut Reader| Ok(EndedKey { key: reader.bytes()?, age_us: reader.u64()?, is_local: reader.bool()? });
    let prepared = |reader: &mut Reader| Ok(PreparedKey { key: reader.bytes()?, is_local: reader.bool()? });
    Ok(TxnReport {
        index: reader.u64()?,
        within_us: reader.u64()?,
        ended: reader.list(ended)?,
        prepared: reader.option(|reader| reader.list(prepared))?,
    })
}

pub(crate) fn read_page(reader: &mut Reader, item: fn(&mut Reader) -> Result<Item>) -> Result<Page> {
    let items = reader.list(|reader| Ok((reader.bytes()?, item(reader)?)))?;
    Ok(Page { items, more: reader.bool()?, txns: None })
}

pub(crate) fn write_scan_many(writer: &mut Writer, partitions: &[PartitionId], scan: &Scan) {
    writer.list(partitions, |writer, partition| writer.u32(partition.0));
    writer.option(scan.txns.as_ref(), write_txn_query);
    write_scan(writer, scan);
}

pub(crate) fn read_scan_many(reader: &mut Reader) -> Result<(Vec<PartitionId>, Scan)> {
    let partition = |reader: &mut Reader| match reader.u32()? {
        number if number < MAX_PARTITIONS => Ok(PartitionId(number)),
        _ => Err(reader.out_of_range()),
    };
    let (partitions, txns) = (reader.list(partition)?, reader.option(read_txn_query)?);
    Ok((partitions, Scan { txns, ..read_scan(reader)? }))
}

pub(crate) fn write_merged_page(writer: &mut Writer, MergedPage { page, indexes }: &MergedPage) {
    write_page(writer, page, write_timed_item);
    writer.option(page.txns.as_ref(), write_txn_report);
    writer.list(indexes, |writer, index| writer.option(*index, Writer::u64));
}

pub(crate) fn read_merged_page(reader: &mut Reader) -> Result<MergedPage> {
    let (page, txns) = (read_page(reader, read_timed_item)?, reader.option(read_txn_report)?);
    Ok(MergedPage { page: Page { txns, ..page }, indexes: reader.list(|reader| reader.option(Reader::u64))? })
}

pub(crate) fn write_records(writer: &mut Writer, records: &[Record]) {
    writer.bytes(&record::encode(records));
}

pub(crate) fn read_records(reader: &mut Reader) -> Result<Vec<Record>> {
    record::decode(reader.record_bytes()?).map_err(|_| reader.out_of_range())
}
