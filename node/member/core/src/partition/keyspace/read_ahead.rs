//! Adds the records that an entry of a keyspace will probably read to the current [attempt](crate::fetch).
//!
//! A read that fails here has added its page, so errors are ignored.

use annulus_types::keyspace::Name;
use annulus_types::keyspace_record::Row;

use crate::partition::keyspace::directory::Directory;
use crate::partition::keyspace::model::LeaseId;
use crate::partition::keyspace::read::{Budget, Records};
use crate::partition::keyspace::record::{
    DEADLINE, HEAD, attached_key, change_key, deadline_key, lease_key, saved_key, take_number,
};
use crate::partition::keyspace::request::{Action, Command, Load, Target, Txn};
use crate::partition::keyspace::summary::Keyspace;
use crate::partition::table::Table;

/// Number of expired leases and of their keys that one entry removes, roughly.
const EXPIRED_RECORDS: usize = 1024;

pub(crate) fn of_command(table: Table<'_>, directory: &Directory, name: &Name, command: &Command) {
    if let Command::Load(Load::Rows { rows, .. }) = command
        && let Some((keyspace, _)) = directory.load_of(name)
    {
        return of_rows(table, keyspace, rows);
    }
    let Some(keyspace) = directory.get(name) else { return };
    match command {
        Command::Txn(txn) => of_txn(table, keyspace, txn),
        Command::Grant { lease, .. } | Command::Revoke(lease) | Command::RevokeWithin(lease, _) => {
            of_lease(table, keyspace, *lease)
        }
        Command::KeepAlive(leases) => leases.iter().for_each(|lease| of_lease(table, keyspace, *lease)),
        _ => {}
    }
}

pub(crate) fn of_followed_rows(table: Table<'_>, directory: &Directory, name: &Name, rows: &[Row]) {
    directory.followed(name).into_iter().for_each(|keyspace| of_rows(table, keyspace, rows));
}

fn of_rows(table: Table<'_>, keyspace: &Keyspace, rows: &[Row]) {
    rows.iter().for_each(|row| match row {
        Row::Key { key, .. } => of_key(table, keyspace, key, true),
        Row::Lease { lease, .. } => of_lease(table, keyspace, *lease),
    });
}

pub(crate) fn of_expired_leases(table: Table<'_>, directory: &Directory, clock_ms: u64) {
    let mut budget = Budget(EXPIRED_RECORDS);
    for keyspace in directory.active().filter(|keyspace| keyspace.next_lease_ms <= clock_ms) {
        let records = Records { table, id: keyspace.id };
        let from = deadline_key(keyspace.id, keyspace.next_lease_ms, 0);
        let _ = records.scan(&from, &records.end_of(DEADLINE), |mut key, _| {
            let (deadline_ms, lease) = (take_number(&mut key)?, take_number(&mut key)?.cast_signed());
            if deadline_ms > clock_ms || budget.is_spent() {
                return Ok(false);
            }
            budget.spend(1);
            table.read_ahead(&lease_key(keyspace.id, lease));
            let (keys, _) = records.attached(lease, &[], &mut budget, |_| 1).unwrap_or_default();
            keys.iter().for_each(|key| of_key(table, keyspace, key, false));
            Ok(true)
        });
    }
}

fn of_txn(table: Table<'_>, keyspace: &Keyspace, txn: &Txn) {
    for comparison in &txn.comparisons {
        of_key(table, keyspace, &comparison.range.start, matches!(comparison.target, Target::Value(_)));
    }
    for action in txn.then.iter().chain(&txn.otherwise) {
        match action {
            Action::Put { key, value, lease, .. } => {
                of_key(table, keyspace, key, value.is_none());
                lease.filter(|lease| *lease != 0).inspect(|lease| table.read_ahead(&lease_key(keyspace.id, *lease)));
            }
            Action::Delete { range, .. } => of_key(table, keyspace, &range.start, false),
            Action::Txn(nested) => of_txn(table, keyspace, nested),
            Action::Range { .. } => {}
        }
    }
}

/// Adds the records that a change of this key reads.
pub(super) fn of_key(table: Table<'_>, keyspace: &Keyspace, key: &[u8], with_value: bool) {
    let id = keyspace.id;
    keyspace.captures.iter().for_each(|capture| table.read_ahead(&saved_key(capture.moment, id, HEAD, key)));
    let head = Records { table, id }.current(key).unwrap_or_default().head;
    if head.lease != 0 {
        table.read_ahead(&attached_key(id, head.lease, key));
    }
    if head.exists() && (with_value || !keyspace.captures.is_empty()) {
        table.read_ahead(&change_key(id, head.position));
    }
}

fn of_lease(table: Table<'_>, keyspace: &Keyspace, id: LeaseId) {
    if let Ok(Some(lease)) = (Records { table, id: keyspace.id }).lease(id) {
        table.read_ahead(&deadline_key(keyspace.id, lease.deadline_ms, id));
    }
}
