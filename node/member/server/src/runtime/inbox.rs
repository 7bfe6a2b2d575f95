//! The input queues of a lane, with an estimate of the queued work.
//!
//! Requests have a separate queue, so that no heartbeat waits behind them or is dropped for them. All other inputs go first.
//!
//! A producer runs the round itself if there is little work ([`super::driver`]), so the inbox tracks its total weight.
//! A message without entries weighs 1, and a request for one key weighs 4. Slow inputs exceed the inline limit on their
//! own.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::thread::{self, Thread};

use annulus_core::changes;
use annulus_core::fetch::Need;
use annulus_core::flow::{Queued, payload};
use annulus_core::lane::Operation;
use annulus_core::message::{Body, PeerMessage};
use annulus_core::partition::keyspace;
use annulus_core::partition::txn::{Action, Command, Part};
use crossbeam_channel::{Receiver, Sender, bounded};
use tokio::sync::Notify;

use super::messages::LaneInput;

/// Maximum number of queued requests. Each round passes all of them to the flow control.
const MAX_REQUESTS: usize = 8192;
/// Number of those places that only urgent requests and cancellations may take.
const URGENT_PLACES: usize = 1024;
/// Maximum number of other inputs. Most of them have the messages of a whole round.
const MAX_MESSAGES: usize = 2048;
/// Above this weight, the lane's own thread runs the round. The wake-up then costs little per input, and the producer
/// has other work.
const MAX_INLINE_WEIGHT: usize = 128;
/// Weight of an input that may be slow regardless of its size.
const HEAVY: usize = MAX_INLINE_WEIGHT + 1;
/// A round stops taking messages at this weight.
const MAX_ROUND_WEIGHT: usize = 32 * MAX_INLINE_WEIGHT;
/// The weight of a request for one key.
const REQUEST: usize = 4;
/// Number of written bytes per unit of weight.
const BYTES_PER_WEIGHT: usize = 1024;

/// The inputs that wait for a round.
pub(super) struct Inbox {
    /// Cancellations are here too, because they must not overtake their requests.
    requests: Queue,
    messages: Queue,
    /// Total weight of the queued inputs, including those that are being added.
    weight: AtomicUsize,
    /// Bytes of the inputs. They count until the flow control has passed them on.
    queued: Arc<Queued>,
    /// The lane's own thread.
    thread: OnceLock<Thread>,
    /// Whether the pages of a request have arrived since the last round began.
    pub(super) has_pages: AtomicBool,
    /// Wakes an I/O thread for them.
    pub(super) pages_arrived: Notify,
}

struct Queue {
    sender: Sender<LaneInput>,
    receiver: Receiver<LaneInput>,
}

/// The lane's inbox is full, and the input was dropped.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the lane's inbox is full")]
pub struct InboxFull;

impl Inbox {
    pub(super) fn new(queued: Arc<Queued>) -> Self {
        let [requests, messages] =
            [MAX_REQUESTS, MAX_MESSAGES].map(bounded).map(|(sender, receiver)| Queue { sender, receiver });
        Self {
            requests,
            messages,
            weight: AtomicUsize::new(0),
            queued,
            thread: OnceLock::new(),
            has_pages: AtomicBool::new(false),
            pages_arrived: Notify::new(),
        }
    }

    /// Makes the calling thread the one that [`Self::wake`] wakes.
    pub(super) fn register_thread(&self) {
        self.thread.get_or_init(thread::current);
    }

    /// Wakes the lane's own thread.
    pub(super) fn wake(&self) {
        // A thread that has not registered yet is about to run its first round.
        if let Some(thread) = self.thread.get() {
            thread.unpark();
        }
    }

    /// Starts a round for fetched pages. Most requests are gets, whose replies need an I/O thread anyway.
    pub(super) fn fetched(&self, need: Need) {
        if need != Need::Request {
            self.wake();
        } else if !self.has_pages.swap(true, Ordering::AcqRel) {
            self.pages_arrived.notify_one();
        }
    }

    /// Queues an input and wakes the lane's own thread.
    pub(super) fn send(&self, input: LaneInput) -> Result<(), InboxFull> {
        self.put(input)?;
        self.wake();
        Ok(())
    }

    /// Queues an input, and returns whether that input is light.
    pub(super) fn put(&self, mut input: LaneInput) -> Result<bool, InboxFull> {
        match &mut input {
            LaneInput::Request { operation, .. }
                if !self.has_place(operation) || !self.queued.add_request(operation) =>
            {
                return Err(InboxFull);
            }
            LaneInput::Peer { messages, .. } => messages.retain(|message| self.queued.add_message(message)),
            _ => {}
        }
        let weight = weight(&input);
        // Add the weight first, so that a thread that sees the input also sees its weight.
        self.weight.fetch_add(weight, Ordering::Relaxed);
        let is_request = matches!(input, LaneInput::Request { .. } | LaneInput::Cancel { .. });
        let queue = if is_request { &self.requests } else { &self.messages };
        if let Err(rejected) = queue.sender.try_send(input) {
            match rejected.into_inner() {
                LaneInput::Request { operation, .. } => {
                    self.queued.remove_writes(payload::of_write(&operation).unwrap_or(0));
                }
                LaneInput::Peer { messages, .. } => {
                    self.queued.remove_appends(messages.iter().filter_map(payload::of_append).sum());
                }
                _ => {}
            }
            self.weight.fetch_sub(weight, Ordering::Relaxed);
            return Err(InboxFull);
        }
        Ok(weight < HEAVY)
    }

    fn has_place(&self, operation: &Operation) -> bool {
        self.requests.sender.len() < MAX_REQUESTS - URGENT_PLACES || operation.is_urgent()
    }

    /// Returns the requests for one round. They have all arrived before this call, and each stays queued until the iterator returns it.
    pub(super) fn requests(&self) -> impl Iterator<Item = LaneInput> {
        self.take_from(&self.requests, usize::MAX)
    }

    /// Like [`Self::requests`], for all other inputs.
    pub(super) fn messages(&self) -> impl Iterator<Item = LaneInput> {
        self.take_from(&self.messages, MAX_ROUND_WEIGHT)
    }

    fn take_from(&self, queue: &Queue, max_weight: usize) -> impl Iterator<Item = LaneInput> {
        let mut taken = 0;
        (0..queue.receiver.len()).map_while(move |_| {
            let input = (taken < max_weight).then(|| queue.receiver.try_recv().ok())??;
            let weight = weight(&input);
            taken += weight;
            self.weight.fetch_sub(weight, Ordering::Relaxed);
            Some(input)
        })
    }

    /// Whether the queued work is small enough to run inline.
    pub(super) fn is_light(&self) -> bool {
        self.weight.load(Ordering::Relaxed) <= MAX_INLINE_WEIGHT
    }

    pub(super) fn is_empty(&self) -> bool {
        self.requests.receiver.is_empty() && self.messages.receiver.is_empty()
    }

    pub(super) fn len(&self) -> usize {
        self.requests.receiver.len() + self.messages.receiver.len()
    }
}

/// Estimates the cost of an input.
fn weight(input: &LaneInput) -> usize {
    match input {
        LaneInput::Request {
            operation: Operation::Get { .. } | Operation::Lock(_) | Operation::ReadLock { .. },
            ..
        } => REQUEST,
        LaneInput::Request { operation: Operation::Txn(command), .. } => weight_of_txn(command),
        LaneInput::Request { operation: Operation::GetMany { keys, .. }, .. } => REQUEST * keys.len().max(1),
        LaneInput::Cancel { .. } => REQUEST,
        LaneInput::Request { operation: Operation::Write(write), .. } => REQUEST + write.size() / BYTES_PER_WEIGHT,
        LaneInput::Peer { messages, .. } => messages.iter().map(weight_of_message).sum(),
        LaneInput::Request { operation: Operation::Watch(request), .. } => weight_of_watch(request),
        LaneInput::Request { operation: Operation::Keyspace(request), .. } => weight_of_keyspace(request),
        LaneInput::Request { .. }
        | LaneInput::Inspected(_)
        | LaneInput::Close(_)
        | LaneInput::Unreachable(_)
        | LaneInput::Bootstrap(..)
        | LaneInput::Adopt(_)
        | LaneInput::Recovery(..)
        | LaneInput::Survey(_)
        | LaneInput::Evict(_) => HEAVY,
    }
}

fn weight_of_watch(request: &changes::Request) -> usize {
    match request {
        changes::Request::Current(query) if !query.filter.selectors().is_empty() => HEAVY,
        changes::Request::Changes(query) if query.waiter.is_none() => 8 * REQUEST,
        _ => 1,
    }
}

fn weight_of_keyspace(request: &keyspace::Request) -> usize {
    use keyspace::{Command, Read, Request};
    match request {
        Request::Write(_, Command::Txn(txn)) | Request::Read(_, Read::Txn(txn), _) => {
            txn.single_keys().map_or(HEAVY, |keys| REQUEST / 2 * (keys + 1)) + txn.bytes() / BYTES_PER_WEIGHT
        }
        Request::Write(_, Command::KeepAlive(leases)) => REQUEST + leases.len(),
        Request::Write(_, Command::Grant { .. }) | Request::Read(_, Read::Status | Read::Await(_), _) => REQUEST,
        Request::Changes(_, query) if query.waits => REQUEST,
        _ => HEAVY,
    }
}

fn weight_of_txn(command: &Command) -> usize {
    let of_part = |part: &Part| {
        let operations = part.conditions.len() + part.locks.len() + part.then.len() + part.otherwise.len();
        let values = part.then.iter().chain(&part.otherwise).map(|action| match action {
            Action::Put { value, .. } | Action::Update { value, .. } => value.len() / BYTES_PER_WEIGHT,
            _ => 0,
        });
        REQUEST / 2 * (operations + 1) + values.sum::<usize>()
    };
    match command {
        Command::Alone(alone) => of_part(&alone.part),
        Command::Prepare(prepare) => of_part(&prepare.part),
        Command::Probe(_) => REQUEST,
        Command::Finish(steps) => REQUEST / 2 * (steps.len() + 1),
    }
}

fn weight_of_message(message: &PeerMessage) -> usize {
    match &message.body {
        Body::Raft { message, .. } => {
            let bytes: usize = message.entries.iter().map(|entry| entry.data.len()).sum();
            1 + bytes / BYTES_PER_WEIGHT
        }
        Body::Applied(_) | Body::Check { .. } | Body::Diverged { .. } | Body::Lineage(_) => 1,
        Body::Chunk(_) | Body::ChunkAck { .. } | Body::Report(_) => HEAVY,
    }
}

#[cfg(test)]
mod tests {
    use annulus_core::id::{GroupId, MemberId};
    use annulus_core::lane::Client;
    use annulus_core::partition::{Change, Condition, Consistency, Key, Scan, Write};
    use annulus_core::time::Instant;
    use bytes::Bytes;

    use super::super::ReplyTo;
    use super::*;

    /// Returns an inbox with the smallest budgets.
    fn inbox() -> Inbox {
        Inbox::new(Arc::new(Queued::new(&crate::budgets::Budgets::of_process().of_lane(usize::MAX).flow)))
    }

    fn request(operation: Operation) -> LaneInput {
        LaneInput::Request {
            group: GroupId(1),
            client: Client::STORE,
            operation,
            deadline: Instant(1),
            reply_to: ReplyTo::Local(0),
        }
    }

    fn put(bytes: usize) -> LaneInput {
        let key = Key::new(Bytes::from_static(b"key")).unwrap();
        let change = Change::Put { value: Bytes::from(vec![0; bytes]), ttl_ms: None };
        request(Operation::Write(Write {
            key,
            condition: Condition::Always,
            change,
            idempotency_key: None,
            age_ms: 0,
            fence: None,
        }))
    }

    #[test]
    fn a_few_small_requests_are_light_and_many_are_not() {
        let inbox = inbox();
        for _ in 0..32 {
            assert_eq!(inbox.put(put(10)), Ok(true));
        }
        assert!(inbox.is_light());
        inbox.put(put(10)).unwrap();
        assert!(!inbox.is_light());
        assert_eq!(inbox.requests().count(), 33);
        assert!(inbox.is_light());
    }

    #[test]
    fn one_slow_input_makes_the_inbox_heavy() {
        let scan = Scan { prefix: Bytes::new(), after: None, limit: 1, values: false, sizes: false, txns: None };
        let scan = Operation::Scan { scan, consistency: Consistency::Stale };
        for heavy in [request(scan), put(1 << 20), LaneInput::Evict(true)] {
            let inbox = inbox();
            assert_eq!(inbox.put(heavy), Ok(false));
            assert_eq!(inbox.put(put(10)), Ok(true));
            assert!(!inbox.is_light());
            assert_eq!(inbox.messages().chain(inbox.requests()).count(), 2);
            assert!(inbox.is_light());
        }
    }

    #[test]
    fn an_urgent_request_has_a_place_when_others_have_none() {
        let inbox = inbox();
        while inbox.put(put(10)).is_ok() {}
        inbox.put(request(Operation::ReadPlan)).unwrap();
        assert_eq!(inbox.requests().count(), MAX_REQUESTS - URGENT_PLACES + 1);
    }

    #[test]
    fn a_message_is_accepted_and_taken_while_the_queue_of_requests_is_full() {
        let inbox = inbox();
        while inbox.put(LaneInput::Cancel { group: GroupId(1), reply_to: ReplyTo::Local(0) }).is_ok() {}
        inbox.put(LaneInput::Peer { from: MemberId::new(1).unwrap(), messages: Vec::new() }).unwrap();
        assert_eq!((inbox.messages().count(), inbox.len()), (1, MAX_REQUESTS));
    }

    #[test]
    fn a_round_gets_no_request_that_arrives_after_its_start() {
        let inbox = inbox();
        inbox.put(put(10)).unwrap();
        let requests = inbox.requests();
        inbox.put(put(10)).unwrap();
        assert_eq!((requests.count(), inbox.len()), (1, 1));
    }

    #[test]
    fn large_writes_are_rejected_at_the_budget() {
        let inbox = inbox();
        let accepted = (0..10).filter(|_| inbox.put(put(1_000_000)).is_ok()).count();
        assert_eq!((accepted, inbox.put(put(10))), (4, Ok(true)));
    }

    #[test]
    fn rejected_inputs_add_no_weight() {
        let inbox = inbox();
        let member = MemberId::new(1).unwrap();
        let mut refused = 0;
        for _ in 0..2 * MAX_MESSAGES {
            refused += usize::from(inbox.put(LaneInput::Unreachable(member)) == Err(InboxFull));
        }
        assert_eq!(refused, MAX_MESSAGES);
        let mut taken = 0;
        while !inbox.is_empty() {
            taken += inbox.messages().count();
        }
        assert_eq!(taken, MAX_MESSAGES);
        assert!(inbox.is_empty() && inbox.is_light());
        assert_eq!(inbox.weight.load(Ordering::Relaxed), 0);
    }
}
