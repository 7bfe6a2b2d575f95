//! Responds to the members that wait for the changes of a keyspace.

use crate::fetch::Attempted;
use crate::partition::Partition;
use crate::partition::keyspace::{Changes, ChangesQuery, Header, Name, Output, Request, Response};
use crate::replica::error::Error;
use crate::replica::node::Node;
use crate::replica::records::Records;
use crate::replica::replies;
use crate::replica::round::{Context, Earlier};
use crate::replica::waiting::{Caller, Waiting};
use crate::replica::watchers::{KeyspaceQuery, Watchers};
use crate::request::{Operation, Refusal, Reply};
use crate::state::State;

/// Maximum number of requests that wait for the changes of a partition's keyspaces.
const MAX_WAITERS: usize = 16_384;

impl Watchers {
    /// Responds to a request for the changes of a keyspace, now or when there is one.
    pub fn request_keyspace_changes(
        &mut self,
        cx: &mut Context,
        node: &Node,
        records: &Records,
        caller: Caller,
        name: Name,
        query: ChangesQuery,
    ) -> Result<(), Error> {
        let request = KeyspaceQuery { name, query };
        if request.query.waits {
            self.watch_until(caller.deadline);
        }
        let waits = request.query.waits
            && request.header_without_changes(node, records).is_some()
            && self.may_wait(node, records, cx.now, caller.deadline);
        if waits && self.of_keyspaces.len() < MAX_WAITERS {
            self.of_keyspaces.push(caller, request);
            return Ok(());
        }
        let reply = match (records.partition(), records.refusal(node)) {
            _ if waits => Reply::Refused(Refusal::Busy),
            // A closed primary first sends the writes that it has acknowledged.
            (_, Some(refusal)) if records.hides_changes(node) || !request.has_changes(records) => {
                Reply::Refused(refusal)
            }
            (Some(partition), _) => request.read(node, partition, cx.state, self.is_current(node, records, cx.now))?,
            (None, _) => Reply::Refused(Refusal::NoReplica),
        };
        cx.round.reply(caller.request, reply);
        Ok(())
    }

    /// Responds to the waiting requests whose keyspace has changed.
    pub(super) fn send_keyspace_changes(&mut self, cx: &mut Context, node: &Node, records: &Records) {
        let has_changes = |request: &KeyspaceQuery| request.header_without_changes(node, records).is_none();
        for Waiting { caller, content: request } in self.of_keyspaces.take_if(has_changes) {
            let read = |partition| {
                cx.state.begin_attempt(None);
                let reply = request.read(node, partition, cx.state, self.is_current(node, records, cx.now));
                Attempted::end(cx.state, reply).ok()
            };
            match records.readable_partition(node).and_then(read) {
                Some(Attempted::Done(reply)) => cx.round.reply(caller.request, reply),
                Some(Attempted::Missed(fetch)) => {
                    let operation = Operation::Keyspace(Request::Changes(request.name, request.query));
                    cx.round.set_aside(node.group(), caller, operation, fetch, &Earlier::default());
                }
                // After a failed read, the member asks another replica. The next tick notices the damage.
                None => cx.round.reply(caller.request, Reply::Refused(Refusal::NoReplica)),
            }
        }
    }

    /// Responds without changes to the requests that must not wait longer.
    pub(super) fn end_keyspace_waits(&mut self, cx: &mut Context, node: &Node, records: &Records) {
        let mut waiting = std::mem::take(&mut self.of_keyspaces);
        waiting.respond(cx.round, |caller, request| {
            if self.may_wait(node, records, cx.now, caller.deadline) {
                return None;
            }
            let is_current = self.is_current(node, records, cx.now);
            let changes = Changes { events: Vec::new(), next: request.query.from, is_current };
            Some(match request.header_without_changes(node, records) {
                Some(header) => replies::keyspace(node, Response { header, result: Ok(Output::Changes(changes)) }),
                None => Reply::Refused(Refusal::NoReplica),
            })
        });
        self.of_keyspaces = waiting;
    }
}

impl KeyspaceQuery {
    /// Returns the header of the keyspace, if the request has all its changes.
    fn header_without_changes(&self, node: &Node, records: &Records) -> Option<Header> {
        let header = records.readable_partition(node)?.keyspace_header(&self.name)?;
        (header.id == self.query.id && header.revision < self.query.from.revision).then_some(header)
    }

    /// Whether the keyspace has a revision that the request lacks.
    fn has_changes(&self, records: &Records) -> bool {
        let header = records.partition().and_then(|partition| partition.keyspace_header(&self.name));
        header.is_some_and(|header| header.id == self.query.id && header.revision >= self.query.from.revision)
    }

    fn read(&self, node: &Node, partition: &Partition, state: &dyn State, is_current: bool) -> Result<Reply, Error> {
        Ok(replies::keyspace(node, partition.keyspace_changes(state, &self.name, &self.query, is_current)?))
    }
}
