//! Serves the reads of keyspaces. The replica has checked their consistency, and adds its term to the response.

use annulus_types::keyspace::Name;
use bytes::Bytes;

use crate::partition::keyspace::model::{Position, View};
use crate::partition::keyspace::plan::{Plan, Stop, view_of};
use crate::partition::keyspace::read::{Budget, LOOKUP_WORK, Records, Room};
use crate::partition::keyspace::request::{ChangesQuery, Command, Read, Scan, Txn};
use crate::partition::keyspace::response::{
    ActionResult, Applied, Changes, Failure, Header, Outcome, Output, PAGE_BYTES, Response, Status,
    WRITE_RESPONSE_BYTES,
};
use crate::partition::keyspace::summary::Keyspace;
use crate::partition::machine::{Error, Partition};
use crate::state::State;

impl Partition {
    /// Returns the keyspaces, ordered by name.
    pub fn keyspaces(&self) -> impl Iterator<Item = Status> {
        self.keyspaces.active().map(Keyspace::status)
    }

    /// Returns the size of all keyspaces, with their histories.
    pub fn keyspace_bytes(&self) -> u64 {
        self.keyspaces.active().map(|keyspace| keyspace.bytes + keyspace.history_bytes).sum()
    }

    /// Whether there is a keyspace, also one that is being loaded or removed.
    pub fn has_keyspaces(&self) -> bool {
        self.keyspaces.all().next().is_some()
    }

    /// Whether any keyspace has a lease.
    pub fn has_keyspace_leases(&self) -> bool {
        self.keyspaces.active().any(|keyspace| keyspace.leases > 0)
    }

    /// Returns the header of a keyspace.
    pub fn keyspace_header(&self, name: &Name) -> Option<Header> {
        self.keyspaces.get(name).map(Keyspace::header)
    }

    /// Returns the response to a command that would be blocked now. It needs no log entry.
    pub fn blocked_response(&self, name: &Name, command: &Command) -> Option<Response> {
        let puts = || matches!(command, Command::Txn(_)) && command.added_bytes().is_some();
        let keyspace =
            self.keyspaces.get(name).filter(|keyspace| keyspace.blocks(command) || keyspace.blocks_puts() && puts())?;
        Some(Response { header: keyspace.header(), result: Err(Failure::Blocked) })
    }

    /// Serves a read at this partition clock.
    pub fn read_keyspace(&self, state: &dyn State, name: &Name, read: &Read, clock_ms: u64) -> Result<Response, Error> {
        if let Read::Loaded { id, from } = read {
            return self.loaded_rows(state, name, *id, from);
        }
        self.respond(state, name, |records, keyspace| {
            if let Read::Page(view, _) | Read::Values(view, _) | Read::Await(view) = read {
                check_view(keyspace, view, !matches!(read, Read::Await(_)))?;
            }
            Ok(match read {
                Read::Status => Output::Status(keyspace.status().into()),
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
                    let page = |from| records.attached(*id, from, &mut Budget(PAGE_BYTES), |bytes| bytes + 64);
                    let (keys, next) = keys_from.as_deref().map(page).transpose()?.unwrap_or_default();
                    let remaining_ms = lease.end_ms(keyspace, self.meta.leases_from_ms).saturating_sub(clock_ms);
                    Output::Lease { ttl_ms: lease.ttl_ms, remaining_ms: remaining_ms.min(lease.ttl_ms), keys, next }
                }
                Read::Leases { from } => records.leases(*from).map(|(leases, next)| Output::Leases { leases, next })?,
                Read::Loaded { .. } => unreachable!("a load is not an active keyspace"),
            })
        })
    }

    /// Returns the first changes of a query. `is_current` describes the replica.
    pub fn keyspace_changes(
        &self,
        state: &dyn State,
        name: &Name,
        query: &ChangesQuery,
        is_current: bool,
    ) -> Result<Response, Error> {
        self.respond(state, name, |records, keyspace| {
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
    pub fn add_pages(&self, state: &dyn State, applied: &mut Applied) -> Result<(), Error> {
        let Applied { response: Response { header, result: Ok(Output::Txn(outcome)) }, scans } = applied else {
            return Ok(());
        };
        let room = Room { bytes: WRITE_RESPONSE_BYTES as u64, takes_any: false };
        read_pages(Records { state, table: self.table, id: header.id }, scans.drain(..), &mut outcome.results, room)
    }

    fn respond(
        &self,
        state: &dyn State,
        name: &Name,
        read: impl FnOnce(Records<'_>, &Keyspace) -> Result<Output, Stop>,
    ) -> Result<Response, Error> {
        let Some(keyspace) = self.keyspaces.get(name) else {
            return Ok(Response { header: Header::default(), result: Err(Failure::NoKeyspace) });
        };
        let result = Stop::split(read(Records { state, table: self.table, id: keyspace.id }, keyspace))?;
        Ok(Response { header: keyspace.header(), result })
    }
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
        let (_, value) = records.change(*position)?.ok_or(Failure::Compacted)?;
        room.spend(value.len());
        values.push(value);
        if room.is_spent() {
            break;
        }
    }
    Ok(values)
}
