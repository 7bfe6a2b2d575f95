//! Compares the response to a read with the model, at the revision in the response's header.

use annulus_core::partition::keyspace::{
    Action, Changes, ChangesQuery, Event, Failure, Header, Item, KeyRange, Outcome, Output, Page, Position, Read,
    Response, Scan, Txn,
};
use bytes::Bytes;

use super::model::{Model, actions_on, check_revisions};
use super::violation::{Violation, require, same};

impl Model {
    /// The store may have removed the revisions below `floor`.
    pub(super) fn check_read(&self, read: &Read, response: &Response, floor: u64) -> Result<(), Violation> {
        let Response { header, result } = response;
        let end = Position::after(header.revision);
        if let Read::Page(view, _) | Read::Values(view, _) | Read::Await(view) = read {
            match result {
                _ if view.id != self.id => return same("result", result, &Err(Failure::Replaced)),
                _ if view.before > end => return same("result", result, &Err(Failure::Blocked)),
                Err(Failure::Compacted) if view.before < Position::after(floor) => return Ok(()),
                _ => {}
            }
        }
        match (read, result) {
            (Read::Txn(txn), _) => self.check_txn(txn, response),
            (Read::Status, Ok(Output::Status(status))) => {
                same("number of keys", status.keys, self.keys(&KeyRange::ALL, end).count() as u64)
            }
            (Read::Page(view, scan), Ok(Output::Page(page))) => {
                let advances = page.next.as_ref().is_none_or(|next| *next > scan.range.start);
                require(advances || scan.limit == 0 && !scan.counts_all, "each page advances", (scan, page))?;
                self.check_page(scan, view.before, page)
            }
            (Read::Values(_, positions), Ok(Output::Values(values))) => {
                let expected = positions.iter().map(|position| self.changes(*position)[0].value.clone());
                same("values", values, &expected.take(values.len().max(1)).collect())
            }
            (Read::Lease { lease, keys_from }, Ok(Output::Lease { keys, next: None, .. })) => {
                let is_listed =
                    |item: &&Item| item.head.lease == *lease && keys_from.as_ref().is_some_and(|from| item.key >= from);
                same(
                    "keys of a lease",
                    keys,
                    &self.keys(&KeyRange::ALL, end).filter(is_listed).map(|item| item.key.clone()).collect(),
                )
            }
            // Leases have no history, so `truth` checks which of them exist.
            (Read::Lease { .. }, Err(Failure::LeaseNotFound)) | (Read::Await(_), Ok(Output::Done)) => Ok(()),
            (Read::Lease { .. }, Err(Failure::Blocked)) if header.revision < self.revision() => Ok(()),
            _ => Err(Violation(format!("{response:?} is no response to {read:?}"))),
        }
    }

    fn check_txn(&self, txn: &Txn, Response { header, result }: &Response) -> Result<(), Violation> {
        let path = self.path(txn, header.revision);
        let actions = actions_on(txn, &mut path.iter());
        let expected = check_revisions(&actions, header.compacted, header.revision);
        let (Ok(Output::Txn(outcome)), Ok(())) = (result, expected) else {
            return same("result", result, &expected.map(|()| Output::Txn(Outcome::default())));
        };
        same(
            "outcome",
            (outcome.revision, &outcome.path, outcome.results.len()),
            (header.revision, &path, actions.len()),
        )?;
        self.check_pages(txn, outcome)?;
        actions.iter().zip(&outcome.results).try_for_each(|(action, result)| {
            let revision =
                if let Action::Range { revision: Some(past), .. } = action { *past } else { header.revision };
            same("view", result.view.before, Position::after(revision))
        })
    }

    /// Compares each page of an outcome with its view.
    pub(super) fn check_pages(&self, txn: &Txn, outcome: &Outcome) -> Result<(), Violation> {
        for (action, result) in actions_on(txn, &mut outcome.path.iter()).into_iter().zip(&outcome.results) {
            match (action.scan(), &result.page) {
                (Some(scan), Some(page)) => self.check_page(&scan, result.view.before, page)?,
                (_, page) => same("page", page, &None)?,
            }
        }
        Ok(())
    }

    fn check_page(&self, scan: &Scan, before: Position, page: &Page) -> Result<(), Violation> {
        let mut expected = Page { next: page.next.clone(), ..Page::default() };
        for item in
            self.keys(&scan.range, before).take_while(|item| page.next.as_ref().is_none_or(|next| item.key < next))
        {
            let matches = scan.mod_revisions.contains(&item.head.position.revision)
                && scan.create_revisions.contains(&item.head.create_revision);
            expected.count += 1;
            expected.matched += u64::from(matches);
            if matches && expected.matched <= scan.limit {
                expected.items.push(if scan.with_values {
                    item.clone()
                } else {
                    Item { value: Bytes::new(), ..item.clone() }
                });
            }
        }
        same("page", (before, page), (before, &expected))
    }

    pub(super) fn check_changes(&self, query: &ChangesQuery, response: &Response, floor: u64) -> Result<(), Violation> {
        let Response { header: Header { revision, .. }, result } = response;
        let Changes { events, next, .. } = match result {
            _ if query.id != self.id => return same("result", result, &Err(Failure::Replaced)),
            Err(Failure::Compacted) if query.from.revision < floor => return Ok(()),
            Ok(Output::Changes(changes)) => changes,
            _ => return Err(Violation(format!("{response:?} is no response to {query:?}"))),
        };
        let end = Position::after(*revision);
        let advances = if query.from < end { query.from < *next && *next <= end } else { *next == query.from };
        require(advances, "changes advance within the finished revisions", (query, next, revision))?;
        let covered = self.changes(query.from).iter().take_while(|item| item.head.position < *next);
        let expected: Vec<_> = covered.filter(|item| query.range.contains(&item.key)).collect();
        self.check_events(events, &expected, query.with_previous, floor)
    }

    /// Compares events with the changes that they must report.
    pub(super) fn check_events(
        &self,
        events: &[Event],
        expected: &[&Item],
        with_previous: bool,
        floor: u64,
    ) -> Result<(), Violation> {
        let positions: Vec<_> = events.iter().map(|event| event.item.head.position).collect();
        same("positions of events", positions, expected.iter().map(|item| item.head.position).collect())?;
        events.iter().zip(expected).try_for_each(|(event, item)| {
            let is_removed = item.head.position.revision <= floor && event.previous.is_none();
            same("event", event, &self.event(item, with_previous && !is_removed))
        })
    }
}
