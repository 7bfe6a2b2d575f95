//! Finds the records in which a standby differs from a full backup. Both sides are sorted, so the memory does not depend on the data.

use annulus_types::keyspace_record::{Entry, Origin, Row};
use annulus_types::record::{Content, LIST_BYTES, Record};
use futures_util::stream::{LocalBoxStream, try_unfold};
use futures_util::{Stream, TryStreamExt};

use crate::error::Error;

/// A key may expire this much later at the standby. Otherwise each comparison would write all keys that expire.
const TOLERANCE_MS: u64 = 1000;

/// Records in the order of their names.
pub(super) type Records<'a> = LocalBoxStream<'a, Result<Named, Error>>;

/// A record, and the name by which its source is sorted.
#[derive(Debug, Clone)]
pub(super) struct Named {
    name: Name,
    pub(super) record: Record,
}

/// The keys of a keyspace precede its leases.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Name {
    Key(bytes::Bytes),
    Lease(u64),
}

/// Merges sorted sources that have no name in common.
struct Merged<'a> {
    unread: Vec<Records<'a>>,
    /// The next record of each other source.
    heads: Vec<(Named, Records<'a>)>,
}

impl Named {
    pub(super) fn key(record: Record) -> Self {
        Self { name: Name::Key(record.key.bytes().clone()), record }
    }

    pub(super) fn row(origin: &Origin, row: Row) -> Self {
        let name = match &row {
            Row::Key { key, .. } => Name::Key(key.clone()),
            Row::Lease { lease, .. } => Name::Lease(lease.cast_unsigned()),
        };
        Self { name, record: Entry::Row(row).encode(origin) }
    }

    /// Returns the record that deletes this one. `origin` is set for a row.
    fn deletion(self, origin: Option<&Origin>) -> Record {
        match (origin, self.name) {
            (None, _) => Record { content: None, ..self.record },
            (Some(origin), Name::Key(key)) => Entry::Row(Row::Key { key, state: None }).encode(origin),
            (Some(origin), Name::Lease(id)) => {
                Entry::Row(Row::Lease { lease: id.cast_signed(), ttl_ms: None }).encode(origin)
            }
        }
    }
}

impl Merged<'_> {
    /// Returns the place of the lowest head.
    async fn lowest(&mut self) -> Result<Option<usize>, Error> {
        while let Some(mut source) = self.unread.pop() {
            self.heads.extend(source.try_next().await?.map(|head| (head, source)));
        }
        Ok((0..self.heads.len()).min_by_key(|at| &self.heads[*at].0.name))
    }

    fn take(&mut self, at: usize) -> Named {
        let (head, source) = self.heads.swap_remove(at);
        self.unread.push(source);
        head
    }
}

/// Returns lists with the records that turn `found` into `wanted`. `count` gets each record of `wanted`.
pub(super) fn differences<'a>(
    wanted: Vec<Records<'a>>,
    found: Vec<Records<'a>>,
    origin: Option<&'a Origin>,
    count: &'a dyn Fn(&Record),
) -> impl Stream<Item = Result<Vec<Record>, Error>> + 'a {
    let sides = (Merged { unread: wanted, heads: Vec::new() }, Merged { unread: found, heads: Vec::new() });
    try_unfold(sides, move |(mut wanted, mut found)| async move {
        let (mut list, mut bytes) = (Vec::new(), 0);
        while bytes < LIST_BYTES {
            let (new, old) = match (wanted.lowest().await?, found.lowest().await?) {
                (None, None) => break,
                (Some(new), Some(old)) => {
                    let order = wanted.heads[new].0.name.cmp(&found.heads[old].0.name);
                    (order.is_le().then_some(new), order.is_ge().then_some(old))
                }
                places => places,
            };
            let new = new.map(|at| wanted.take(at).record).inspect(count);
            let change = match (new, old.map(|at| found.take(at))) {
                (Some(new), Some(old)) if is_same(&new, &old.record) => continue,
                // A copy, so that a list does not keep a chunk in memory for each of its records.
                (Some(new), Some(_)) => detached(&new),
                (Some(new), None) if found.heads.is_empty() && found.unread.is_empty() => new,
                (Some(new), None) => detached(&new),
                (None, old) => detached(&old.expect("one side has a record").deletion(origin)),
            };
            bytes += change.bytes();
            list.push(change);
        }
        Ok((!list.is_empty()).then_some((list, (wanted, found))))
    })
}

/// Returns a copy that shares no memory with a chunk or a page.
pub(super) fn detached(record: &Record) -> Record {
    let mut copy = annulus_types::record::decode(annulus_types::record::encode(std::slice::from_ref(record)));
    copy.as_mut().ok().and_then(Vec::pop).expect("the record was just encoded")
}

fn is_same(new: &Record, old: &Record) -> bool {
    let (Some(new), Some(Content { version, deadline_ms, value })) = (&new.content, &old.content) else { return false };
    let has_same_time = match (new.deadline_ms, *deadline_ms) {
        (Some(new_ms), Some(old_ms)) => (new_ms..=new_ms.saturating_add(TOLERANCE_MS)).contains(&old_ms),
        (new_ms, old_ms) => new_ms == old_ms,
    };
    has_same_time && new.version == *version && new.value == value
}

#[cfg(test)]
mod tests {
    use annulus_types::key::Key;
    use futures_util::stream::iter;
    use futures_util::{FutureExt, StreamExt};

    use super::*;

    fn record(key: &'static str, version: u64, deadline_ms: Option<u64>) -> Record {
        Record {
            key: Key::new(key.into()).unwrap(),
            content: Some(Content { version, deadline_ms, value: "v".into() }),
        }
    }

    fn source(records: Vec<Record>) -> Records<'static> {
        iter(records).map(|record| Ok(Named::key(record))).boxed_local()
    }

    #[test]
    fn only_changed_missing_and_surplus_keys_are_written() {
        let timed = |key, deadline_ms| record(key, 1, Some(deadline_ms));
        let wanted = vec![
            source(vec![record("a", 1, None), record("d", 2, None), timed("f", 5000), timed("h", 5000)]),
            source(vec![record("b", 1, None), timed("e", 5000), timed("g", 5000)]),
        ];
        let found = ["a", "c", "d", "e"].map(|key| record(key, 1, None)).into_iter();
        let found = found.chain([timed("f", 4999), timed("g", 6000), timed("h", 6001), record("i", 1, None)]);
        let lists = differences(wanted, vec![source(found.collect())], None, &|_| {}).try_concat();
        let deleted = |key| Record { content: None, ..record(key, 1, None) };
        let expected = [
            record("b", 1, None),
            deleted("c"),
            record("d", 2, None),
            timed("e", 5000),
            timed("f", 5000),
            timed("h", 5000),
            deleted("i"),
        ];
        assert_eq!(lists.now_or_never().unwrap().unwrap(), expected);
    }
}
