//! A replica's part in keyspaces: serves their reads, and responds to the members that wait for their changes.

use annulus_types::id::RequestId;

use crate::partition::keyspace::{self, Changes, ChangesQuery, Failure, Header, Name, Output, Response};
use crate::partition::{Command, Partition};
use crate::replica::Replica;
use crate::replica::error::Error;
use crate::replica::round::Round;
use crate::replica::watchers::KeyspaceWaiter;
use crate::request::{Refusal, Reply};
use crate::state::State;
use crate::time::Instant;

/// Maximum number of requests that wait for the changes of a partition's keyspaces.
const MAX_WAITERS: usize = 16_384;
/// Maximum number of unapplied entries that copy stored values. All other writes of the partition wait behind these copies.
const MAX_COPYING: usize = 4;

impl Replica {
    /// Adds the term to a response.
    pub(super) fn keyspace_reply(&self, mut response: Response) -> Reply {
        response.header.term = self.term();
        Reply::Keyspace(response)
    }

    pub(super) fn write_keyspace(
        &mut self,
        now: Instant,
        (id, deadline): (RequestId, Instant),
        name: Name,
        command: keyspace::Command,
        round: &mut Round,
    ) {
        if let Some(response) = self.partition().and_then(|partition| partition.blocked_response(&name, &command)) {
            return round.replies.push((id, self.keyspace_reply(response)));
        }
        if command.copies_values() {
            let unapplied = self.applied().index + 1..self.last_index() + 1;
            self.pending.copying.retain(|index| unapplied.contains(index));
            if self.pending.copying.len() >= MAX_COPYING {
                let header =
                    self.partition().and_then(|partition| partition.keyspace_header(&name)).unwrap_or_default();
                return round
                    .replies
                    .push((id, self.keyspace_reply(Response { header, result: Err(Failure::Blocked) })));
            }
            self.pending.copying.push(unapplied.end);
        }
        self.propose_command(now, id, deadline, Command::Keyspace(name, command), round);
    }

    /// Serves a read. The caller has checked its consistency.
    pub(super) fn read_keyspace(
        &self,
        now: Instant,
        (partition, state): (&Partition, &dyn State),
        request: &keyspace::Request,
    ) -> Result<Reply, Error> {
        Ok(self.keyspace_reply(match request {
            keyspace::Request::Read(name, read, _) => partition.read_keyspace(state, name, read, self.clock_ms(now))?,
            keyspace::Request::Changes(name, query) => {
                partition.keyspace_changes(state, name, query, self.is_current(now))?
            }
            keyspace::Request::List => {
                Response { header: Header::default(), result: Ok(Output::List(partition.keyspaces().collect())) }
            }
            keyspace::Request::Write(..) => unreachable!("the caller proposes writes"),
        }))
    }

    /// Reads the results of a transaction, if a request can be waiting for them.
    pub(super) fn add_pages(&self, applied: &mut keyspace::Applied, state: &dyn State) {
        if let Some(partition) = self.partition().filter(|_| self.pending.proposals.len() > 0) {
            // The entry is applied, so its request must succeed. The caller reads the missing pages, and gets the error then.
            let _ = partition.add_pages(state, applied);
        }
    }

    /// Keeps a request for changes until there is one. Returns `false` if the request must be served now.
    pub(super) fn wait_for_keyspace(
        &mut self,
        now: Instant,
        (request, deadline): (RequestId, Instant),
        (name, query): (&Name, &ChangesQuery),
        round: &mut Round,
    ) -> bool {
        self.watch_until(deadline);
        let waiter = KeyspaceWaiter { request, deadline, name: name.clone(), query: query.clone() };
        if self.header_without_changes(&waiter).is_none() || !self.may_wait(now, deadline) {
            return false;
        }
        match self.watchers.of_keyspaces.len() < MAX_WAITERS {
            true => self.watchers.of_keyspaces.push(waiter),
            false => round.replies.push((request, Reply::Refused(Refusal::Busy))),
        }
        true
    }

    /// Responds to the waiting requests whose keyspace has changed.
    pub(super) fn send_keyspace_changes(&mut self, now: Instant, state: &dyn State, round: &mut Round) {
        let mut waiting = std::mem::take(&mut self.watchers.of_keyspaces);
        for waiter in waiting.extract_if(.., |waiter| self.header_without_changes(waiter).is_none()) {
            let request = keyspace::Request::Changes(waiter.name, waiter.query);
            let partition = self.partition().filter(|_| !self.lacks_records() && !self.is_restoring());
            // After a failed read, the member asks another replica. The next tick notices the damage.
            let reply = partition.and_then(|partition| self.read_keyspace(now, (partition, state), &request).ok());
            round.replies.push((waiter.request, reply.unwrap_or(Reply::Refused(Refusal::NoReplica))));
        }
        self.watchers.of_keyspaces = waiting;
    }

    /// Responds without changes to the requests that must not wait longer.
    pub(super) fn end_keyspace_waits(&mut self, now: Instant, round: &mut Round) {
        let mut waiting = std::mem::take(&mut self.watchers.of_keyspaces);
        for waiter in waiting.extract_if(.., |waiter| !self.may_wait(now, waiter.deadline)) {
            let changes = Changes { events: Vec::new(), next: waiter.query.from, is_current: self.is_current(now) };
            let reply = match self.header_without_changes(&waiter) {
                Some(header) => self.keyspace_reply(Response { header, result: Ok(Output::Changes(changes)) }),
                None => Reply::Refused(Refusal::NoReplica),
            };
            round.replies.push((waiter.request, reply));
        }
        self.watchers.of_keyspaces = waiting;
    }

    /// Whether a keyspace has background work for many entries.
    pub(super) fn has_keyspace_work(&self) -> bool {
        self.partition().is_some_and(|partition| partition.next_keyspace_work_ms() == 0)
    }

    /// Returns the header of the keyspace, if the request has all its changes.
    fn header_without_changes(&self, KeyspaceWaiter { name, query, .. }: &KeyspaceWaiter) -> Option<Header> {
        let header =
            self.partition().filter(|_| !self.lacks_records() && !self.is_restoring())?.keyspace_header(name)?;
        (header.id == query.id && header.revision < query.from.revision).then_some(header)
    }

    fn may_wait(&self, now: Instant, deadline: Instant) -> bool {
        self.is_current(now) && now + self.settings.tick() < deadline
    }
}
