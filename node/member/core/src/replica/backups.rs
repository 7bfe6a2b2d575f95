//! A replica's part in backups: pauses for the marks of moments, reads moments, and rejects clients during a restore.

use std::time::Duration;

use annulus_types::id::RequestId;
use annulus_types::record::{LIST_BYTES, Record};

use crate::bugs::{Bug, planted};
use crate::changes;
use crate::partition::moment::{self, Read, Response};
use crate::partition::{Command, Partition, keyspace};
use crate::recovery::JUMP;
use crate::replica::Replica;
use crate::replica::error::Error;
use crate::replica::machine::Machine;
use crate::replica::pace::{Pace, Purpose};
use crate::replica::round::Round;
use crate::request::{Operation, Refusal, Reply};
use crate::state::State;
use crate::time::Instant;

/// A page of a backup has this fraction of the rate limit. Clients wait while a page is read, so a low rate needs small pages.
const PAGES_PER_SECOND: u64 = 64;

impl Replica {
    /// Makes the replica reject clients until its partition has finished a restore.
    pub fn await_restore(&mut self, awaits: bool) {
        self.awaits_restore = awaits;
    }

    /// Returns the number of moments, and the size of their saved records.
    pub fn moments(&self, now: Instant) -> (usize, u64) {
        match &self.machine {
            Machine::Partition(partition) => {
                (partition.moments_at(self.clock_ms(now)).count(), partition.saved_bytes())
            }
            Machine::Map(_) => (0, 0),
        }
    }

    /// Returns the version of the log entry at `index`.
    pub fn version_at(&self, index: u64) -> u64 {
        match &self.machine {
            Machine::Partition(partition) => partition.version_at(index),
            Machine::Map(_) => index,
        }
    }

    /// Whether the partition is not completely restored.
    pub(super) fn is_restoring(&self) -> bool {
        let Machine::Partition(partition) = &self.machine else { return false };
        let progress = partition.restore_status().progress;
        // A recovery can create a partition again, without the record of its restore.
        let is_awaited = self.awaits_restore && progress.version_base == 0 && self.applied().index < JUMP;
        progress.is_unfinished() || is_awaited
    }

    /// Whether the operation must be rejected, because it could see or change a partition that is not completely restored.
    pub(super) fn is_rejected_by_restore(&self, operation: &Operation) -> bool {
        self.is_restoring()
            && match operation {
                Operation::Restore(_) | Operation::ReadRestore | Operation::ListTxns { .. } | Operation::Check(_) => {
                    false
                }
                Operation::Watch(request) => matches!(request, changes::Request::Current(_)),
                Operation::Keyspace(keyspace::Request::Write(_, command)) => command.waits_for_restore(),
                _ => true,
            }
    }

    /// Whether the operation must wait for the end of a pause.
    pub(super) fn waits_for_pause(&self, now: Instant, operation: &Operation) -> bool {
        let ends_pause = matches!(
            operation,
            Operation::Moment(
                moment::Request::Pause { .. }
                    | moment::Request::Resume { .. }
                    | moment::Request::Change(moment::Command::Mark { .. })
            )
        );
        self.write_pause.is_active(now) && operation.is_write() && !ends_pause
    }

    /// Processes the requests that waited for a pause that has ended.
    pub(super) fn resume_writes(&mut self, now: Instant, state: &dyn State, round: &mut Round) -> Result<(), Error> {
        if self.leads() && self.write_pause.is_active(now) {
            return Ok(());
        }
        for request in self.write_pause.drain() {
            if request.deadline <= now {
                round.replies.push((request.id, Reply::Refused(Refusal::TimedOut)));
            } else {
                self.request(now, request, state, round)?;
            }
        }
        Ok(())
    }

    /// Handles a request for a moment that is not a read.
    pub(super) fn change_moment(
        &mut self,
        now: Instant,
        (request, deadline): (RequestId, Instant),
        operation: moment::Request,
        round: &mut Round,
    ) {
        let response = match operation {
            moment::Request::Pause { id, duration_us } => {
                let duration = Duration::from_micros(duration_us);
                let has_pause = self.write_pause.start(now, id, duration);
                if has_pause { Response::Paused(self.last()) } else { Response::Interrupted }
            }
            moment::Request::Resume { id } => {
                self.write_pause.end(now, id);
                Response::Done
            }
            moment::Request::Change(command) => {
                if let moment::Command::Mark { id, after, .. } = command {
                    self.write_pause.end(now, id);
                    if after != self.last() && !planted(Bug::MarkAfterWrites) {
                        return round.replies.push((request, Reply::Moment(Response::Interrupted)));
                    }
                }
                return self.propose_command(now, request, deadline, Command::Moment(command), round);
            }
            moment::Request::Read(_) => unreachable!("the caller serves reads"),
        };
        round.replies.push((request, Reply::Moment(response)));
    }

    /// Returns the reply to an applied command of a moment.
    pub(super) fn moment_reply(&self, mut response: Response) -> Reply {
        if let Response::Marked { paused_us, .. } = &mut response {
            *paused_us = micros(self.write_pause.last_duration);
        }
        Reply::Moment(response)
    }

    /// Reads a moment. The caller has checked that this replica may serve linearizable reads.
    pub(super) fn read_moment(
        &self,
        now: Instant,
        (partition, state): (&Partition, &dyn State),
        read: &Read,
        pace: &mut Pace,
    ) -> Result<Reply, Error> {
        let (clock_ms, gone) = (self.clock_ms(now), Reply::Moment(Response::Gone));
        let page = |query, max_bytes| match read {
            Read::Keyspaces(_) => partition.moment_keyspaces(state, query, clock_ms, max_bytes),
            _ => partition.moment_records(state, query, clock_ms, max_bytes),
        };
        Ok(match read {
            Read::List => {
                Reply::Moment(Response::Moments { clock_ms, moments: partition.moments_at(clock_ms).collect() })
            }
            Read::Get { id, key } => partition.get_in_moment(state, *id, key, clock_ms)?.map_or(gone, Reply::Get),
            Read::Scan { id, scan } => partition.scan_moment(state, *id, scan, clock_ms)?.map_or(gone, Reply::Scan),
            Read::Tally { id } => Reply::Moment(partition.read_moment_tally(state, *id, clock_ms)?),
            // The archive of changes must keep up with the clients, so it has no rate limit.
            Read::Records(query) | Read::Keyspaces(query) if query.since.is_some() => {
                Reply::Moment(page(query, LIST_BYTES)?)
            }
            Read::Records(_) | Read::Keyspaces(_) if !pace.allows(now, Purpose::Background) => {
                Reply::Moment(Response::Throttled { wait_us: micros(pace.wait(now, Purpose::Background)) })
            }
            Read::Records(query) | Read::Keyspaces(query) => {
                let max_bytes = usize::try_from(pace.background_rate() / PAGES_PER_SECOND).unwrap_or(LIST_BYTES);
                let response = page(query, max_bytes)?;
                if let Response::Records { records, .. } = &response {
                    pace.sent(records.iter().map(Record::bytes).sum(), Purpose::Background);
                }
                Reply::Moment(response)
            }
        })
    }
}

fn micros(duration: Duration) -> u64 {
    u64::try_from(duration.as_micros()).unwrap_or(u64::MAX)
}
