//! Virtual time and the event queue. Time passes only between scheduled events.

use std::collections::BTreeMap;
use std::sync::Arc;

use annulus_core::changes::Filter;
use annulus_core::id::{GroupId, PartitionId};
use annulus_core::keyspace_watch;
use annulus_core::lane::{Operation, Reply};
use annulus_core::partition::keyspace::Name;
use annulus_core::time::Instant;
use annulus_core::txn::{Answer, Transaction};
use annulus_core::watch::{self, Start};
use bytes::Bytes;

use crate::admin::{AdminRequest, AdminResponse};
use crate::calls::Caller;
use crate::faults::FaultEvent;

/// An event in the simulation.
#[derive(Debug)]
pub enum Event {
    /// An event for a member's process.
    Node {
        member: usize,
        /// If set, the event is dropped once this process has exited. `None` for external events.
        life: Option<u64>,
        what: NodeEvent,
    },
    Client {
        client: usize,
        what: ClientEvent,
    },
    Watcher {
        watcher: usize,
        what: WatcherEvent,
    },
    KeyspaceWatcher {
        watcher: usize,
        /// `None` for its timer.
        received: Option<StreamResponse>,
    },
    /// A response for the operator.
    Admin {
        /// The number of the request.
        number: u64,
        answer: AdminResponse,
    },
    /// A fault begins or ends.
    Fault(FaultEvent),
    /// Checks all replicas.
    Probe,
    /// The run's next phase may be due.
    Phase,
}

/// An event that a member's process handles.
#[derive(Debug)]
pub enum NodeEvent {
    Tick,
    /// The lane thread runs a round.
    Round {
        lane: usize,
    },
    /// The WAL thread's work is done.
    WalDone {
        lane: usize,
    },
    /// A thread of the lane has read missing pages.
    ReadDone {
        lane: usize,
    },
    /// The checkpoint thread's work is done.
    CheckpointDone {
        lane: usize,
    },
    /// The newest map is durable.
    MapStored,
    /// The member detects that a link is down.
    Unreachable {
        peer: usize,
    },
    /// A frame from another member.
    Frame {
        from: usize,
        /// The frame, header and payload.
        bytes: Bytes,
    },
    Request(ClientRequest),
    TxnRequest(TxnRequest),
    /// An event for the transactions that the member coordinates.
    TxnRunner(RunnerEvent),
    Router(RouterEvent),
    /// A client closed the connection of a pending request.
    Disconnect {
        client: usize,
        attempt: u64,
    },
    Admin(AdminRequest),
    Serving(ServingEvent),
    Stream(StreamEvent),
}

/// A client's request on its way to a member.
#[derive(Debug)]
pub struct ClientRequest {
    pub client: usize,
    /// The client's number for this attempt.
    pub attempt: u64,
    pub group: GroupId,
    pub timeout_ms: u32,
    /// Whether the member may forward the request to the leader.
    pub forward: bool,
    pub operation: Operation,
}

/// A client's transaction on its way to a member.
#[derive(Debug, Clone)]
pub struct TxnRequest {
    pub client: usize,
    /// The client's number for this attempt.
    pub attempt: u64,
    pub timeout_ms: u32,
    pub transaction: Transaction,
}

/// A timer event of the transaction runner.
#[derive(Debug, Clone, Copy)]
pub enum RunnerEvent {
    /// An agent's timer has fired. It is ignored if the agent has since set another time.
    Timer { agent: u64, due: Instant },
    /// The deferred `Close` steps are due.
    Flush,
}

/// A timer event of the router.
#[derive(Debug)]
pub enum RouterEvent {
    /// A backoff has elapsed.
    Retry { after_attempt: u64 },
    /// A link has not accepted an attempt.
    NotSent { attempt: u64 },
    /// A call has ended without a further attempt.
    Ended { caller: Caller, reply: Reply },
}

/// An event for the watches of a member.
#[derive(Debug)]
pub enum ServingEvent {
    Open {
        connection: u64,
        watcher: usize,
        filter: Arc<Filter>,
        start: Start,
    },
    Close {
        connection: u64,
    },
    /// The watcher has read the last batch, or a pause has ended.
    Continue {
        connection: u64,
    },
    Poll(PartitionId),
    Tick,
}

/// An event for the streams with which a member serves the watches of keyspaces.
#[derive(Debug)]
pub enum StreamEvent {
    Open {
        connection: u64,
        open: OpenStream,
    },
    /// A request, or with `None` a tick for periodic progress.
    Input {
        connection: u64,
        request: Option<keyspace_watch::Request>,
    },
    /// The watcher has read the last response, or a pause has ended.
    Continue {
        connection: u64,
    },
    Close {
        connection: u64,
    },
    /// The feed of the keyspace with this name and id sends its next request.
    Poll((Name, u64)),
}

/// A new stream with its first requests.
#[derive(Debug)]
pub struct OpenStream {
    pub watcher: usize,
    pub name: Name,
    pub limits: keyspace_watch::Limits,
    pub requests: Vec<keyspace_watch::Request>,
}

/// A response of a stream on its way to the watcher.
#[derive(Debug)]
pub struct StreamResponse {
    pub connection: u64,
    /// The id of the keyspace.
    pub id: u64,
    pub response: keyspace_watch::Response,
}

/// An event that a watcher handles.
#[derive(Debug)]
pub enum WatcherEvent {
    /// Opens a new connection, unless `after` is no longer the current one.
    Reconnect {
        after: u64,
    },
    Batch {
        connection: u64,
        events: Vec<watch::Event>,
    },
}

/// An event that a client handles.
#[derive(Debug)]
pub enum ClientEvent {
    /// Starts the next operation, or retries the current one.
    Next,
    Response {
        attempt: u64,
        reply: Reply,
    },
    TxnResponse {
        attempt: u64,
        answer: Answer,
    },
    Timeout {
        attempt: u64,
    },
}

/// The virtual clock and the queue of scheduled events.
#[derive(Debug, Default)]
pub struct Events {
    now: u64,
    sequence: u64,
    queue: BTreeMap<(u64, u64), Event>,
}

impl Events {
    /// The time, in microseconds since the start of the run.
    pub fn now(&self) -> u64 {
        self.now
    }

    /// Schedules an event. Events with the same time run in the order in which they were scheduled.
    pub fn after(&mut self, delay_us: u64, event: Event) {
        self.sequence += 1;
        self.queue.insert((self.now + delay_us, self.sequence), event);
    }

    /// Postpones all timers and pending work of a member's process.
    pub fn delay_process(&mut self, index: usize, delay_us: u64) {
        let belongs_to_process =
            |event: &Event| matches!(event, Event::Node { member, life: Some(_), .. } if *member == index);
        let delayed: Vec<_> = self.queue.extract_if(.., |_, event| belongs_to_process(event)).collect();
        self.queue.extend(delayed.into_iter().map(|((at, sequence), event)| ((at + delay_us, sequence), event)));
    }

    /// Returns the next event that is due by `time`. If there is none, advances the clock to `time`.
    pub fn pop_until(&mut self, time: u64) -> Option<Event> {
        if self.queue.first_key_value().is_some_and(|((at, _), _)| *at <= time) {
            return self.pop();
        }
        self.now = time.max(self.now);
        None
    }

    /// Advances the clock to the next event and returns that event.
    pub fn pop(&mut self) -> Option<Event> {
        let ((time, _), event) = self.queue.pop_first()?;
        self.now = time;
        Some(event)
    }
}
