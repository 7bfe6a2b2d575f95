//! Handles client requests: passes each one through [`admission`], and then to the part that does its work.

use annulus_types::id::RequestId;
use annulus_types::key::Consistency;

use crate::bugs::{Bug, planted};
use crate::changes;
use crate::fetch::Attempted;
use crate::partition::{Command, Page, Scan, check, keyspace, standby, txn, usage};
use crate::replica::Replica;
use crate::replica::error::Error;
use crate::replica::records::machine::Machine;
use crate::replica::requests::admission::{self, Admission};
use crate::replica::requests::reader::Reader;
use crate::replica::requests::txns::Progress;
use crate::replica::requests::txns::finish_queue::may_wait;
use crate::replica::round::{Context, Earlier, Round};
use crate::replica::slice::Slice;
use crate::replica::waiting::{Caller, Waiting};
use crate::request::{Operation, Refusal, Reply};
use crate::state::State;
use crate::time::Instant;

impl Replica {
    /// Returns the reply to a get, if this replica may read the key now. In all other cases, also after a failed read,
    /// [`Self::request`] decides.
    pub(crate) fn get(&self, now: Instant, operation: &Operation, state: &dyn State) -> Option<Reply> {
        self.reader(now, state)?.get_at_once(&self.leadership, operation)
    }

    /// Returns the page with the keys before `end`, or `None` if a scan of this partition alone would wait or fail.
    pub(crate) fn scan_at_once(
        &mut self,
        cx: &Context,
        scan: &Scan,
        consistency: Consistency,
        end: Option<&[u8]>,
        read_bytes: &mut usize,
    ) -> Result<Option<Page>, Error> {
        let Some(reader) = self.reader(cx.now, cx.state) else { return Ok(None) };
        let page = reader.scan_at_once(&self.leadership, scan, consistency, end, read_bytes);
        let page = self.records.unless_damaged(page, cx.state)?.flatten();
        Ok(page.map(|page| Page { txns: self.requests.txns().report(&self.node, cx.now, scan), ..page }))
    }

    fn reader<'a>(&'a self, now: Instant, state: &'a dyn State) -> Option<Reader<'a>> {
        let partition = self.records.readable_partition(&self.node)?;
        Some(Reader::new(now, self.records.clock_ms(now), state, &self.node, partition))
    }

    /// Responds to a request for changes, now or when there is one.
    pub fn request_changes(&mut self, cx: &mut Context, caller: Caller, query: changes::ChangesQuery) {
        self.watchers.request_changes(cx, &self.node, &self.records, caller, query);
    }

    /// Handles a client request. The reply is added to this round or a later one.
    pub(crate) fn request(
        &mut self,
        cx: &mut Context,
        caller: Caller,
        operation: Operation,
        earlier: &Earlier,
    ) -> Result<(), Error> {
        let handled = self.handle_request(cx, caller, operation, earlier);
        if self.records.unless_damaged(handled, cx.state)?.is_none() {
            cx.round.reply(caller.request, Reply::Refused(Refusal::NoReplica));
        }
        Ok(())
    }

    /// After an error, the request has had no effect and has no reply.
    fn handle_request(
        &mut self,
        cx: &mut Context,
        caller: Caller,
        operation: Operation,
        earlier: &Earlier,
    ) -> Result<(), Error> {
        let Self { node, records, leadership, requests, .. } = self;
        let request = Waiting { caller, content: &operation };
        cx.state.begin_attempt(earlier.fetch.clone());
        let mut admission = requests.admit(cx, node, records, leadership, request, self.map_leader.commands_waiting());
        if matches!(admission, Ok(Admission::Serve)) && !operation.is_write() {
            admission = self.serve_read(cx, caller, &operation, earlier).and(admission);
        }
        match Attempted::end(cx.state, admission)? {
            Attempted::Missed(fetch) => cx.round.set_aside(self.group(), caller, operation, fetch, earlier),
            Attempted::Done(Admission::Serve) if operation.is_write() => self.serve_write(cx, caller, operation)?,
            Attempted::Done(Admission::Serve) => {}
            Attempted::Done(Admission::Reply(reply)) => cx.round.reply(caller.request, reply),
            Attempted::Done(Admission::WaitForPause) => self.requests.wait_for_pause(caller, operation),
            Attempted::Done(Admission::WaitForRelease(resource)) => {
                self.requests.txns_mut().block(caller, operation, resource, cx.round);
            }
        }
        Ok(())
    }

    fn serve_write(&mut self, cx: &mut Context, caller: Caller, operation: Operation) -> Result<(), Error> {
        let Self { node, records, requests, .. } = self;
        if let Operation::Write(write) = operation {
            requests.write(cx, node, records, caller, write);
            return Ok(());
        }
        requests.propose_gathered(cx, node, records);
        let mut propose = |command| requests.propose(cx, node, records, caller, command);
        match operation {
            Operation::Txn(txn::Command::Prepare(prepare)) if planted(Bug::PrepareNotDurable) => {
                requests.prepare_too_early(cx, node, records, caller, prepare)?;
            }
            Operation::Txn(txn::Command::Prepare(prepare)) => requests.prepare(cx, node, records, caller, prepare),
            Operation::Txn(txn::Command::Finish(steps)) => self.finish(cx, caller, steps)?,
            Operation::Txn(command) => propose(Command::Txn(command)),
            Operation::Lock(command) => propose(Command::Lock(command)),
            Operation::Restore(command) => propose(Command::Restore(command)),
            Operation::Standby(standby::Request::Change(command)) => propose(Command::Standby(command)),
            Operation::Check(check::Request::Start) => propose(Command::Check(check::Command::Request)),
            Operation::Moment(request) => requests.change_moment(cx, node, records, caller, request),
            Operation::Keyspace(keyspace::Request::Write(name, command)) => {
                requests.write_keyspace(cx, node, records, caller, name, command);
            }
            Operation::ChangeMap(intent) => self.map_leader.take_command(caller, intent, cx.round),
            Operation::ReplacePolicy(replace) => requests.propose_policy(cx, node, caller, replace),
            _ => unreachable!("all other operations are reads"),
        }
        Ok(())
    }

    /// Collects or proposes steps that finish transactions. If these block a request, the steps are proposed without delay.
    /// A blocked prepare can follow them, or gets its reply at once if the decisions make its conditions certain to fail.
    fn finish(&mut self, cx: &mut Context, caller: Caller, steps: Vec<txn::FinishStep>) -> Result<(), Error> {
        let blocked = self.requests.txns().waiting_for_steps(&self.records, &steps);
        if may_wait(&steps) {
            self.requests.txns_mut().queue_steps(caller, steps);
        } else {
            self.requests.propose(cx, &mut self.node, &self.records, caller, Command::Txn(txn::Command::Finish(steps)));
        }
        let replied = blocked.into_iter().try_for_each(|number| {
            self.requests.txns_mut().mark_steps_due();
            self.retry_blocked(cx, number, Progress::Decided)
        });
        self.records.unless_damaged(replied, cx.state)?;
        if self.watchers.is_group_watched(&self.node, cx.now) {
            // The changes reach watches only when the steps are applied.
            self.requests.txns_mut().mark_steps_due();
        }
        Ok(())
    }

    fn serve_read(
        &mut self,
        cx: &mut Context,
        caller: Caller,
        operation: &Operation,
        earlier: &Earlier,
    ) -> Result<(), Error> {
        let Self { node, records, .. } = self;
        let is_current = match operation.consistency() {
            _ if earlier.confirmed_in == Some(node.term()) => true,
            Some(Consistency::Stale) => true,
            Some(Consistency::Linearizable) => self.leadership.may_read(node, cx.now),
            Some(Consistency::Quorum) | None => false,
        };
        if let Operation::Keyspace(keyspace::Request::Changes(name, query)) = operation {
            self.watchers.request_keyspace_changes(cx, node, records, caller, name.clone(), query.clone())?;
        } else if let Operation::Usage(usage::Request::Count(prefixes)) = operation
            && !records.is_restoring(node)
            && let Some(partition) = records.partition_mut()
        {
            // Counters are a second old when they are used, so they need no lease.
            let counts = partition.count_prefixes(cx.state, prefixes)?;
            cx.round.reply(caller.request, Reply::Usage(usage::Response::Counts(counts)));
        } else if is_current {
            let reply = self.read(cx, operation)?;
            cx.round.reply(caller.request, reply);
        } else {
            self.requests.wait_for_quorum(caller, operation.clone());
        }
        Ok(())
    }

    /// Returns the reply to a read. The caller has checked its consistency.
    fn read(&self, cx: &mut Context, operation: &Operation) -> Result<Reply, Error> {
        let Self { node, records, .. } = self;
        if let Some(refusal) = admission::refusal(node, records, operation) {
            return Ok(Reply::Refused(refusal));
        }
        match (records.machine(), operation) {
            (_, Operation::Watch(changes::Request::Current(query))) => {
                self.watchers.read_current(cx, node, records, query)
            }
            (Machine::Map(machine), _) => self.map_leader.read(cx, machine, operation),
            (Machine::Partition(partition), _) => {
                let reader = Reader::new(cx.now, records.clock_ms(cx.now), cx.state, node, partition);
                reader.read(operation, self.requests.txns(), &mut cx.round.pace)
            }
        }
    }

    /// Continues the waiting requests. After an error, each one still waits or has its reply.
    pub(super) fn resume_requests(&mut self, cx: &mut Context, reading: &mut Slice) -> Result<(), Error> {
        if self.records.must_stop() {
            return Ok(());
        }
        if self.leads() {
            self.serve_confirmed_reads(cx, reading)?;
        } else {
            self.requests.reject_as_follower(&self.node, cx.round);
        }
        self.requests.leave_places(cx, &mut self.node, &self.records)?;
        for Waiting { caller, content: operation } in self.requests.take_resumed(&self.node, cx.now) {
            if caller.deadline <= cx.now {
                cx.round.reply(caller.request, Reply::Refused(Refusal::TimedOut));
            } else {
                self.request(cx, caller, operation, &Earlier::default())?;
            }
        }
        while let Some(numbers) = self.requests.txns_mut().next_released() {
            numbers.into_iter().try_for_each(|number| self.retry_blocked(cx, number, Progress::Released))?;
        }
        Ok(())
    }

    fn serve_confirmed_reads(&mut self, cx: &mut Context, slice: &mut Slice) -> Result<(), Error> {
        while let Some(Waiting { caller, content: operation }) = self.requests.next_read(&mut self.node, slice) {
            if let Some(resource) = self.requests.txns_mut().blocker_of(&self.node, &self.records, caller, &operation) {
                self.requests.txns_mut().block(caller, operation, resource, cx.round);
                continue;
            }
            cx.state.begin_attempt(None);
            let reply = self.read(cx, &operation);
            match self.records.unless_damaged(Attempted::end(cx.state, reply), cx.state)?.filter(|_| !self.is_damaged())
            {
                Some(Attempted::Done(reply)) => cx.round.reply(caller.request, reply),
                Some(Attempted::Missed(fetch)) => {
                    let earlier = Earlier { fetch: None, confirmed_in: Some(self.term()) };
                    cx.round.set_aside(self.group(), caller, operation, fetch, &earlier);
                }
                None => cx.round.reply(caller.request, Reply::Refused(Refusal::NoReplica)),
            }
        }
        Ok(())
    }

    /// Handles a blocked request like a new one, if it can continue.
    fn retry_blocked(&mut self, cx: &mut Context, number: u64, progress: Progress) -> Result<(), Error> {
        let now = cx.now;
        let may_read = || self.leadership.may_read(&self.node, now);
        match self.requests.txns_mut().unblock(cx, &self.records, number, progress, may_read) {
            Some(Waiting { caller, content: operation }) => self.request(cx, caller, operation, &Earlier::default()),
            None => Ok(()),
        }
    }

    /// Cancels the lock wait of a request whose client has disconnected.
    pub fn cancel(&mut self, request: RequestId, round: &mut Round) {
        self.requests.cancel(request, round);
    }

    /// Replies to all requests, because the replica stops. The outcome of its proposed writes stays unknown.
    pub fn abandon(&mut self, round: &mut Round) {
        self.requests.abandon(round);
        self.watchers.release_waiters(round);
        round.reply_to_all(self.map_leader.drain(), &Reply::Refused(Refusal::NoReplica));
    }
}
