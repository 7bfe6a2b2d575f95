//! Checks the invariants of keyspaces, for tests and the simulator.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;

use annulus_types::tally::Tally;
use bytes::Bytes;

use crate::codec;
use crate::partition::context::Pending;
use crate::partition::keyspace::directory::Directory;
use crate::partition::keyspace::export::check_captures;
use crate::partition::keyspace::model::Position;
use crate::partition::keyspace::read::Records;
use crate::partition::keyspace::record::{
    ATTACHED, CHANGE, CONTENT, Change, Current, DEADLINE, HEAD, LEASE, Lease, OPERATIONS, OVERHEAD_BYTES, SHORTCUT,
    attached_key, content_key, deadline_key, decode, has_shortcut, shortcut_key, size_of_change, take_number, tally_of,
};
use crate::partition::keyspace::summary::{Keyspace, Stage};
use crate::partition::moment::apply::Moments;
use crate::partition::table::{Error, Table};

/// Panics if the records of a keyspace are inconsistent. `is_between_points` is set while a standby has a part of a point.
pub(crate) fn check_keyspaces(
    table: Table<'_>,
    directory: &Directory,
    moments: &Moments,
    pending: &Pending,
    clock_ms: u64,
    is_between_points: bool,
) -> Result<(), Error> {
    if !pending.has_unwritten() {
        assert!(Directory::load(table)?.all().eq(directory.all()), "keyspaces match their records");
    }
    assert!(pending.next_expiry_ms() <= directory.next_work_ms(), "the work of keyspaces is scheduled");
    table.visit_kind(CONTENT, &mut |key, _| {
        let is_owner = |keyspace: &Keyspace| key[1..].starts_with(&keyspace.id.to_be_bytes());
        assert!(directory.all().any(is_owner), "every record has a keyspace");
        ControlFlow::Continue(())
    })?;
    for keyspace in directory.all().filter(|keyspace| keyspace.stage == Stage::Active && !is_between_points) {
        assert!(keyspace.floor <= keyspace.compacted && keyspace.compacted <= keyspace.revision, "{keyspace:?}");
        let records = Records { table, id: keyspace.id };
        let mut heads = BTreeMap::new();
        visit(records, HEAD, |key, record| decode::<Current>(record).map(|head| heads.insert(key.to_vec(), head)))?;
        check_leases(records, keyspace, &heads)?;
        check_changes(records, keyspace, heads)?;
        let has_operations = !keys_of(records, OPERATIONS)?.is_empty();
        assert_eq!(has_operations, keyspace.is_revoking(0), "only an unfinished transaction has operations");
    }
    check_captures(table, directory, moments, clock_ms)
}

fn check_changes(
    records: Records<'_>,
    keyspace: &Keyspace,
    mut heads: BTreeMap<Vec<u8>, Current>,
) -> Result<(), Error> {
    let (mut tally, mut bytes, mut history_bytes) = (Tally::default(), keyspace.leases * OVERHEAD_BYTES, 0);
    let (mut positions, mut shortcuts) = (BTreeSet::new(), keys_of(records, SHORTCUT)?);
    let end = keyspace.unfinished.as_ref().map_or(Position::after(keyspace.revision), |unfinished| unfinished.next);
    visit(records, CHANGE, |_, record| {
        let Change { head, previous, key, value } = Change::decode(record)?;
        assert!(previous.position < head.position && head.position < end, "changes are in order");
        let found_shortcut = shortcuts.remove(&shortcut_key(records.id, key, head.position));
        if head.position.revision > keyspace.floor {
            assert!(!previous.exists() || positions.contains(&previous.position), "the view at the floor is complete");
            assert_eq!(found_shortcut, has_shortcut(&head), "shortcuts follow their rule");
        }
        positions.insert(head.position);
        let current = *heads.get(key).expect("the head of a key is its last change");
        if current.head == head {
            heads.remove(key);
        }
        if current.head == head && head.exists() {
            assert_eq!(tally_of(key, &head, value).hash, current.hash, "a head has the hash of its key");
            tally += Tally::new(1, current.hash);
            bytes += size_of_change(key, &head);
        } else {
            history_bytes += size_of_change(key, &head);
        }
        Ok(())
    })?;
    assert!(heads.is_empty() && shortcuts.is_empty(), "every head and every shortcut has a change");
    assert_eq!(
        (tally, bytes, history_bytes),
        (keyspace.tally, keyspace.bytes, keyspace.history_bytes),
        "sizes are counted"
    );
    Ok(())
}

fn check_leases(records: Records<'_>, keyspace: &Keyspace, heads: &BTreeMap<Vec<u8>, Current>) -> Result<(), Error> {
    let mut leases = BTreeMap::new();
    visit(records, LEASE, |mut key, record| {
        Ok(leases.insert(take_number(&mut key)?.cast_signed(), decode::<Lease>(record)?))
    })?;
    assert_eq!(leases.len() as u64, keyspace.leases, "leases are counted");
    assert!(leases.values().all(|lease| keyspace.next_lease_ms <= lease.deadline_ms), "no deadline is missed");
    let deadlines = leases.iter().map(|(id, lease)| deadline_key(records.id, lease.deadline_ms, *id));
    assert_eq!(keys_of(records, DEADLINE)?, deadlines.collect(), "each lease has one deadline");
    let attached = heads.iter().filter(|(_, current)| current.head.lease != 0).map(|(key, current)| {
        assert!(leases.contains_key(&current.head.lease), "the lease of a key exists");
        attached_key(records.id, current.head.lease, key)
    });
    assert_eq!(keys_of(records, ATTACHED)?, attached.collect(), "keys are attached to their leases");
    Ok(())
}

fn keys_of(records: Records<'_>, kind: u8) -> Result<BTreeSet<Bytes>, Error> {
    let mut keys = BTreeSet::new();
    visit(records, kind, |key, _| Ok(keys.insert(content_key(records.id, kind, &[key]))))?;
    Ok(keys)
}

fn visit<T>(
    records: Records<'_>,
    kind: u8,
    mut each: impl FnMut(&[u8], &[u8]) -> codec::Result<T>,
) -> Result<(), Error> {
    records
        .scan(&content_key(records.id, kind, &[]), &records.end_of(kind), |key, record| each(key, record).map(|_| true))
}
