//! Passes each request to its replica, and again after the fetch of its missing pages.

use annulus_types::id::{GroupId, RequestId};

use crate::changes;
use crate::fetch::{Attempted, from_memory};
use crate::lane::{Lane, Mode, Pressure};
use crate::partition::{keyspace, txn};
use crate::replica::{Caller, ColdRequest, Context, Earlier, Error};
use crate::request::{Operation, Refusal, Reply, Request};
use crate::state::State;
use crate::time::Instant;

impl<S: State> Lane<S> {
    /// Returns the reply to a get that needs no waiting, or `None` if the operation needs [`Lane::step`]. It can be
    /// called at any time, and needs no round. `now` must be read after the request arrived.
    pub fn get(&self, now: Instant, group: GroupId, operation: &Operation) -> Option<Reply> {
        let replica = self.replica(group).filter(|_| self.mode == Mode::Serving && operation.is_get())?;
        from_memory(&self.state, || replica.get(now, operation, &self.state))
    }

    /// Whether the pages of a request have arrived.
    pub fn can_resume(&self) -> bool {
        self.cold.done().next().is_some()
    }

    /// Continues one such request.
    pub fn resume_request(&mut self, now: Instant) -> Result<(), Error> {
        let Some(ColdRequest { group, caller, operation, fetch, confirmed_in, .. }) = self.cold.take_done() else {
            return Ok(());
        };
        self.schedule.last_fetch = Some(now);
        self.attempt(now, group, caller, operation, Earlier { fetch: Some(fetch), confirmed_in })
    }

    /// Drops a request whose client has disconnected, if it waits for the disk.
    pub fn cancel_fetch(&mut self, request: RequestId) {
        self.cold.cancelled.insert(request);
    }

    pub(super) fn request(&mut self, now: Instant, request: Request) -> Result<(), Error> {
        let Request { id, group, client, deadline, operation } = request;
        self.attempt(now, group, Caller { request: id, client, deadline }, operation, Earlier::default())
    }

    fn attempt(
        &mut self,
        now: Instant,
        group: GroupId,
        caller: Caller,
        operation: Operation,
        earlier: Earlier,
    ) -> Result<(), Error> {
        let attempted = match &operation {
            _ if self.mode != Mode::Serving || self.is_hung(group) => {
                Attempted::Done(Reply::Refused(Refusal::NotLeader { leader: None }))
            }
            Operation::Watch(watch) if let Some((_, reply)) = self.watches.serve_bookmark(caller.request, watch) => {
                Attempted::Done(reply)
            }
            Operation::ScanMany { partitions, scan, consistency } => {
                self.state.begin_attempt(earlier.fetch.clone());
                let merged = self.scan_many(now, partitions, scan, *consistency);
                Attempted::end(&self.state, merged.map(Reply::ScanMany))?
            }
            _ if let Some(attempted) = self.attempt_get(now, group, &operation, &earlier) => attempted,
            _ => return self.pass_to_replica(now, group, caller, operation, earlier),
        };
        match attempted {
            Attempted::Done(reply) => self.round.reply(caller.request, reply),
            Attempted::Missed(fetch) => self.round.set_aside(group, caller, operation, fetch, &earlier),
        }
        Ok(())
    }

    /// Like [`Self::get`], but also returns the fetch of a get that has missed a page.
    fn attempt_get(
        &self,
        now: Instant,
        group: GroupId,
        get: &Operation,
        earlier: &Earlier,
    ) -> Option<Attempted<Reply>> {
        let replica = self.replica(group).filter(|_| get.is_get())?;
        self.state.begin_attempt(earlier.fetch.clone());
        Attempted::end(&self.state, replica.get(now, get, &self.state).ok_or(())).ok()
    }

    fn pass_to_replica(
        &mut self,
        now: Instant,
        group: GroupId,
        caller: Caller,
        operation: Operation,
        earlier: Earlier,
    ) -> Result<(), Error> {
        let is_rejected = is_rejected_at(self.pressure, &operation);
        let cx = &mut Context { now, state: &mut self.state, round: &mut self.round };
        match (self.replicas.get_mut(group.0 as usize).and_then(Option::as_mut), operation) {
            (None, _) => cx.round.reply(caller.request, Reply::Refused(Refusal::NoReplica)),
            _ if is_rejected => cx.round.reply(caller.request, Reply::Refused(Refusal::Busy)),
            (Some(replica), Operation::Watch(changes::Request::Changes(query))) => {
                replica.request_changes(cx, caller, query);
            }
            (Some(replica), operation) => {
                replica.request(cx, caller, operation, &earlier)?;
                self.mark(group);
            }
        }
        Ok(())
    }
}

fn is_rejected_at(pressure: Pressure, operation: &Operation) -> bool {
    match operation {
        operation if operation.added_bytes().is_some() => pressure >= Pressure::RefuseWrites,
        Operation::Write(_)
        | Operation::Txn(txn::Command::Alone(_) | txn::Command::Prepare(_))
        | Operation::Keyspace(keyspace::Request::Write(_, keyspace::Command::Txn(_))) => {
            pressure >= Pressure::RefuseEntries
        }
        // The remaining operations complete earlier work, which frees memory.
        _ => false,
    }
}
