//! Serves the reads of keyspaces. The replica has checked their consistency, and adds its term to the response.

use annulus_types::keyspace::Name;
use bytes::Bytes;

use crate::partition::keyspace::deletions::check_unchanged;
use crate::partition::keyspace::directory::Directory;
use crate::partition::keyspace::dump::{keys_by_revision, lease_rows};
use crate::partition::keyspace::loaded::loaded_rows;
use crate::partition::keyspace::model::{Item, LeaseId, Position, View};
use crate::partition::keyspace::plan::{Plan, Stop, view_of};
use crate::partition::keyspace::read::{Budget, LOOKUP_WORK, Records, Room};
use crate::partition::keyspace::request::{ChangesQuery, Read, Scan, Txn};
use crate::partition::keyspace::response::{
    ActionResult, Applied, Changes, Failure, Header, Outcome, Output, PAGE_BYTES, Page, Response, WRITE_RESPONSE_BYTES,
};
use crate::partition::keyspace::summary::Keyspace;
use crate::partition::table::{Error, Table};

/// Serves a read at this partition clock. The last election was at `elected_ms`.
pub(crate) fn read(
    table: Table<'_>,
    directory: &Directory,
    name: &Name,
    read: &Read,
    clock_ms: u64,
    elected_ms: u64,
) -> Result<Response, Error> {
    if let Read::Loaded { id, from } = read {
        return loaded_rows(table, directory, name, *id, from);
    }
    respond(table, directory, name, |records, keyspace| {
        if let Some(view) = read.view() {
            check_view(keyspace, view, !matches!(read, Read::Await(_)))?;
        }
        Ok(match read {
            Read::Size if keyspace.unfinished.is_some() => return Err(Failure::Blocked.into()),
            Read::Status | Read::Size => Output::Status(keyspace.status().into()),
            Read::Txn(txn) => Output::Txn(read_txn(records, keyspace, txn)?),
            Read::Page(view, scan) => {
                Output::Page(records.page(scan, view.before, &mut Budget::of_read(), &mut Room::of_page())?)
            }
            Read::Values(_, positions) => Output::Values(read_values(records, positions)?),
            Read::Await(_) => Output::Done,
            Read::Lease { lease, .. } if *lease != 0 && keyspace.is_revoking(*lease) => {
                return Err(Failure::Blocked.into());
            }
            // The attached keys have no history, so they would show a part of the revision.
            Read::Lease { keys_from: Some(_), .. } if keyspace.unfinished.is_some() => {
                return Err(Failure::Blocked.into());
            }
            Read::Lease { lease: id, keys_from } => {
                let lease = records.lease(*id)?.ok_or(Failure::LeaseNotFound)?;
                let page = |from| attached_page(records, *id, from);
                let (keys, next) = keys_from.as_deref().map(page).transpose()?.unwrap_or_default();
                let remaining_ms = lease.end_ms(keyspace, elected_ms).saturating_sub(clock_ms);
                Output::Lease { ttl_ms: lease.ttl_ms, remaining_ms: remaining_ms.min(lease.ttl_ms), keys, next }
            }
            Read::Leases { from } => records.leases(*from).map(|(leases, next)| Output::Leases { leases, next })?,
            Read::Unchanged { view, range, since } => {
                let next = check_unchanged(records, keyspace.compacted, range, *since, view.before)?;
                Output::Page(Page { next, ..Page::default() })
            }
            Read::KeysByRevision(view, from) => Output::Changes(keys_by_revision(records, *from, view.before)?),
            Read::LeaseRows { id, .. } if *id != keyspace.id => return Err(Failure::Replaced.into()),
            Read::LeaseRows { from, .. } => lease_rows(records, from)?,
            Read::Attached { lease, from } => {
                let (keys, next) = attached_page(records, *lease, from)?;
                let items = keys.into_iter().map(|key| Item { key, ..Item::default() }).collect();
                Output::Page(Page { items, next, ..Page::default() })
            }
            Read::Loaded { .. } => unreachable!("a load is not an active keyspace"),
        })
    })
}

/// Returns the first changes of a query. `is_current` describes the replica.
pub(crate) fn changes(
    table: Table<'_>,
    directory: &Directory,
    name: &Name,
    query: &ChangesQuery,
    is_current: bool,
) -> Result<Response, Error> {
    respond(table, directory, name, |records, keyspace| {
        if query.id != keyspace.id {
            return Err(Failure::Replaced.into());
        }
        if query.from.revision < keyspace.floor {
            return Err(Failure::Compacted.into());
        }
        let (events, next) = records.events(query, keyspace.floor, keyspace.end())?;
        Ok(Output::Changes(Changes { events, next, is_current }))
    })
}

/// Adds the first pages to the result of the entry that was applied last.
pub(crate) fn add_pages(table: Table<'_>, applied: &mut Applied) -> Result<(), Error> {
    let Applied { response: Response { header, result: Ok(Output::Txn(outcome)) }, scans } = applied else {
        return Ok(());
    };
    let room = Room { bytes: WRITE_RESPONSE_BYTES as u64, takes_any: false };
    read_pages(Records { table, id: header.id }, scans.drain(..), &mut outcome.results, room)
}

fn respond(
    table: Table<'_>,
    directory: &Directory,
    name: &Name,
    read: impl FnOnce(Records<'_>, &Keyspace) -> Result<Output, Stop>,
) -> Result<Response, Error> {
    let Some(keyspace) = directory.get(name) else {
        return Ok(Response { header: Header::default(), result: Err(Failure::NoKeyspace) });
    };
    let result = Stop::split(read(Records { table, id: keyspace.id }, keyspace))?;
    Ok(Response { header: keyspace.header(), result })
}

fn attached_page(records: Records<'_>, lease: LeaseId, from: &[u8]) -> Result<(Vec<Bytes>, Option<Bytes>), Error> {
    records.attached(lease, from, &mut Budget(PAGE_BYTES), |bytes| bytes + 64)
}

fn check_view(keyspace: &Keyspace, view: &View, reads_keys: bool) -> Result<(), Failure> {
    if view.id != keyspace.id {
        return Err(Failure::Replaced);
    }
    if view.before > keyspace.end() {
        return Err(Failure::Blocked);
    }
    if reads_keys && view.before < Position::after(keyspace.floor) { Err(Failure::Compacted) } else { Ok(()) }
}

fn read_txn(records: Records<'_>, keyspace: &Keyspace, txn: &Txn) -> Result<Outcome, Stop> {
    let (plan, revision) = (Plan::new(records, keyspace, txn)?, keyspace.revision);
    let views = plan.actions.iter().map(|action| View { id: keyspace.id, before: view_of(action, keyspace.end()) });
    let mut results: Vec<_> = views.map(|view| ActionResult { revision, view, deleted: Some(0), page: None }).collect();
    read_pages(records, plan.scans(), &mut results, Room::of_page())?;
    Ok(Outcome { revision, path: plan.path, results })
}

fn read_pages(
    records: Records<'_>,
    scans: impl Iterator<Item = (usize, Scan)>,
    results: &mut [ActionResult],
    mut room: Room,
) -> Result<(), Error> {
    let mut budget = Budget::of_read();
    for (at, scan) in scans {
        if budget.is_spent() || room.bytes == 0 {
            break;
        }
        let page = records.page(&scan, results[at].view.before, &mut budget, &mut room)?;
        room.bytes = room.bytes.saturating_sub(page.next.as_ref().map_or(0, Bytes::len) as u64);
        results[at].page = Some(page);
    }
    Ok(())
}

fn read_values(records: Records<'_>, positions: &[Position]) -> Result<Vec<Bytes>, Stop> {
    let (mut values, mut room) = (Vec::new(), Budget(PAGE_BYTES));
    for position in positions.iter().take(Budget::of_read().0 / LOOKUP_WORK) {
        let later = positions[values.len()..].iter().copied();
        let (_, value) =
            records.change(*position).inspect_err(|_| records.read_changes_ahead(later))?.ok_or(Failure::Compacted)?;
        room.spend(value.len());
        values.push(value);
        if room.is_spent() {
            break;
        }
    }
    Ok(values)
}
