//! Responds to the members that wait for the changes of a keyspace.

use crate::partition::Partition;
use crate::partition::keyspace::{Changes, ChangesQuery, Header, Name, Output, Response};
use crate::replica::error::Error;
use crate::replica::node::Node;
use crate::replica::records::Records;
use crate::replica::replies;
use crate::replica::round::Context;
use crate::replica::waiting::Caller;
use crate::replica::watchers::{KeyspaceQuery, Watchers};
use crate::request::{Refusal, Reply};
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
        let reply = match records.partition() {
            _ if waits => Reply::Refused(Refusal::Busy),
            _ if records.is_restoring(node) => Reply::Refused(Refusal::Restoring),
            Some(partition) => request.read(node, partition, cx.state, self.is_current(node, records, cx.now))?,
            None => Reply::Refused(Refusal::NoReplica),
        };
        cx.round.reply(caller.request, reply);
        Ok(())
    }

    /// Responds to the waiting requests whose keyspace has changed.
    pub(super) fn send_keyspace_changes(&mut self, cx: &mut Context, node: &Node, records: &Records) {
        let mut waiting = std::mem::take(&mut self.of_keyspaces);
        waiting.respond(cx.round, |_, request| {
            if request.header_without_changes(node, records).is_some() {
                return None;
            }
            // After a failed read, the member asks another replica. The next tick notices the damage.
            let read = |partition| request.read(node, partition, cx.state, self.is_current(node, records, cx.now)).ok();
            Some(records.readable_partition(node).and_then(read).unwrap_or(Reply::Refused(Refusal::NoReplica)))
        });
        self.of_keyspaces = waiting;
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

    fn read(&self, node: &Node, partition: &Partition, state: &dyn State, is_current: bool) -> Result<Reply, Error> {
        Ok(replies::keyspace(node, partition.keyspace_changes(state, &self.name, &self.query, is_current)?))
    }
}
