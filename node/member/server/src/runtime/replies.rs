//! Delivers replies to the I/O threads that wait for them.
//!
//! Each round sends one batch per thread, so that it wakes the thread only once. A request without a reply ends when
//! its link is lost or its deadline passes.
//!
//! # Why requests have no timers
//!
//! tokio writes to an eventfd for every timer that is due before all timers that it knew when it last slept. Under
//! light load, that is a system call for each request. Instead, one task checks all deadlines every 100 ms.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use annulus_core::id::MemberId;
use annulus_core::lane::Reply;
use annulus_core::routing::{reply_for_lost_link, reply_for_timeout};
use annulus_core::time::Instant;
use slab::Slab;
use tokio::sync::{Notify, mpsc, oneshot};
use tokio::time::sleep;

use super::clock::Clock;

/// Maximum number of queued batches per I/O thread.
const QUEUE: usize = 16 * 1024;

/// Interval between checks for expired requests.
const EXPIRY_INTERVAL: Duration = Duration::from_millis(100);

/// Replies for one I/O thread, each with the number of its waiter.
pub type ReplyBatch = Vec<(u64, Reply)>;

/// A message to an I/O thread.
#[derive(Debug)]
pub enum Delivery {
    Replies(ReplyBatch),
    /// The link to this member is down or its disk hangs, so its requests get no reply.
    LinkLost(MemberId),
}

/// A handle for sending replies to one I/O thread from any thread.
#[derive(Debug, Clone)]
pub struct ReplyQueue(mpsc::Sender<Delivery>);

impl ReplyQueue {
    /// Sends replies. If the queue is full, they are dropped and their requests time out.
    pub fn send(&self, replies: ReplyBatch) {
        if self.0.try_send(Delivery::Replies(replies)).is_err() {
            tracing::warn!("an I/O thread is overloaded; replies were dropped");
        }
    }

    /// Fails the requests that wait for this member.
    pub fn link_lost(&self, member: MemberId) {
        // If the queue is full the requests end by their timeout.
        let _ = self.0.try_send(Delivery::LinkLost(member));
    }
}

struct Waiter {
    /// Distinguishes this use of the slot from earlier ones.
    generation: u32,
    sender: oneshot::Sender<Reply>,
    waits_for: WaitsFor,
}

/// The properties of a pending request that decide when and how it fails.
#[derive(Debug, Clone, Copy)]
pub struct WaitsFor {
    /// Whether it may change something.
    pub is_write: bool,
    /// The member that must reply, which can be this one.
    pub member: MemberId,
    /// Deadline of the wait. The lane replies earlier, unless a message is lost.
    pub until: Instant,
}

/// The requests that one I/O thread waits for.
#[derive(Clone)]
pub struct Waiters {
    thread: u16,
    slots: Rc<RefCell<Slots>>,
    /// Wakes the expiry task when a waiter is added.
    waiting: Rc<Notify>,
}

#[derive(Default)]
struct Slots {
    waiters: Slab<Waiter>,
    generation: u32,
}

impl Waiters {
    /// Creates the waiters and the reply queue of an I/O thread. Must be called inside that thread's runtime.
    pub fn start(thread: u16, clock: Clock) -> (Self, ReplyQueue) {
        let (sender, receiver) = mpsc::channel(QUEUE);
        let waiters = Self { thread, slots: Rc::default(), waiting: Rc::default() };
        tokio::task::spawn_local(deliver(waiters.clone(), receiver));
        tokio::task::spawn_local(expire_waiters(waiters.clone(), clock));
        (waiters, ReplyQueue(sender))
    }

    /// Registers a waiter. Returns a guard that removes it on drop, and the receiver of the reply.
    pub fn wait(&self, waits_for: WaitsFor) -> (Waiting, oneshot::Receiver<Reply>) {
        let (sender, receiver) = oneshot::channel();
        self.waiting.notify_one();
        let mut slots = self.slots.borrow_mut();
        slots.generation = slots.generation.wrapping_add(1);
        let generation = slots.generation;
        let at = slots.waiters.insert(Waiter { generation, sender, waits_for });
        let number = number(self.thread, generation, at);
        (Waiting { waiters: self.clone(), number }, receiver)
    }

    fn take(&self, number: u64) -> Option<Waiter> {
        let (generation, at) = ((number >> SLOT_BITS) as u32, (number & SLOT_MASK) as usize);
        let mut slots = self.slots.borrow_mut();
        if slots.waiters.get(at)?.generation != generation {
            return None;
        }
        slots.waiters.try_remove(at)
    }

    fn complete(&self, number: u64, reply: Reply) {
        if let Some(waiter) = self.take(number) {
            // The receiver may have been dropped.
            let _ = waiter.sender.send(reply);
        }
    }

    fn link_lost(&self, member: MemberId) {
        self.end(|waits_for| waits_for.member == member, reply_for_lost_link);
    }

    /// Fails all requests that match `is_over`.
    fn end(&self, is_over: impl Fn(&WaitsFor) -> bool, reply: fn(bool) -> Reply) {
        let mut slots = self.slots.borrow_mut();
        let over = slots.waiters.iter().filter(|(_, waiter)| is_over(&waiter.waits_for));
        for at in over.map(|(at, _)| at).collect::<Vec<_>>() {
            let waiter = slots.waiters.remove(at);
            let _ = waiter.sender.send(reply(waiter.waits_for.is_write));
        }
    }
}

const SLOT_BITS: u32 = 22;
const SLOT_MASK: u64 = (1 << SLOT_BITS) - 1;
const THREAD_SHIFT: u32 = SLOT_BITS + u32::BITS;

/// Packs `thread:10 generation:32 slot:22`. No request waits long enough for the counter to wrap.
fn number(thread: u16, generation: u32, at: usize) -> u64 {
    let at = at as u64;
    assert!(at <= SLOT_MASK, "requests in flight are bounded far below this");
    u64::from(thread) << THREAD_SHIFT | u64::from(generation) << SLOT_BITS | at
}

/// Returns the I/O thread of a waiter's number.
pub fn thread_of(number: u64) -> usize {
    (number >> THREAD_SHIFT) as usize
}

/// A guard that removes its waiter on drop.
pub struct Waiting {
    waiters: Waiters,
    number: u64,
}

impl Waiting {
    /// Returns the number that the reply must carry.
    pub fn number(&self) -> u64 {
        self.number
    }
}

impl Drop for Waiting {
    fn drop(&mut self) {
        self.waiters.take(self.number);
    }
}

async fn deliver(waiters: Waiters, mut receiver: mpsc::Receiver<Delivery>) {
    while let Some(delivery) = receiver.recv().await {
        match delivery {
            Delivery::Replies(replies) => {
                replies.into_iter().for_each(|(number, reply)| waiters.complete(number, reply));
            }
            Delivery::LinkLost(member) => waiters.link_lost(member),
        }
    }
}

/// Periodically fails the requests whose deadline has passed.
async fn expire_waiters(waiters: Waiters, clock: Clock) {
    loop {
        waiters.waiting.notified().await;
        while !waiters.slots.borrow().waiters.is_empty() {
            sleep(EXPIRY_INTERVAL).await;
            let now = clock.now();
            waiters.end(|waits_for| waits_for.until <= now, reply_for_timeout);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::LazyLock;

    use annulus_core::lane::{Refusal, UnknownCause};
    use tokio::task::LocalSet;

    use super::*;

    static CLOCK: LazyLock<Clock> = LazyLock::new(Clock::default);

    /// Runs a test as an I/O thread would, within ten seconds.
    fn on_thread<F: Future<Output = ()>>(test: impl FnOnce(Waiters, ReplyQueue) -> F) {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        LocalSet::new().block_on(&runtime, async {
            let (waiters, queue) = Waiters::start(3, *CLOCK);
            let test = test(waiters, queue);
            tokio::time::timeout(Duration::from_secs(10), test).await.expect("the test ends in time");
        });
    }

    fn waits_for(is_write: bool, forwarded_to: Option<u64>, time: Duration) -> WaitsFor {
        WaitsFor {
            is_write,
            member: MemberId::new(forwarded_to.unwrap_or(u64::MAX)).unwrap(),
            until: CLOCK.now() + time,
        }
    }

    #[test]
    fn a_late_reply_does_not_reach_the_next_user_of_a_slot() {
        on_thread(async |waiters, queue| {
            let (first, reply) = waiters.wait(waits_for(false, None, Duration::from_secs(5)));
            assert_eq!(thread_of(first.number()), 3);
            let old = first.number();
            drop(first);
            assert!(reply.await.is_err());
            // This waiter reuses the slot.
            let (second, reply) = waiters.wait(waits_for(false, None, Duration::from_secs(5)));
            queue.send(vec![
                (old, Reply::Get(None)),
                (second.number(), Reply::OutcomeUnknown(UnknownCause::LeaderLost)),
            ]);
            assert_eq!(reply.await, Ok(Reply::OutcomeUnknown(UnknownCause::LeaderLost)));
        });
    }

    #[test]
    fn a_waiter_times_out_only_after_its_deadline() {
        on_thread(async |waiters, _queue| {
            // Let the expiry task become idle first.
            sleep(EXPIRY_INTERVAL).await;
            let begin = CLOCK.now();
            let (_read, read) = waiters.wait(waits_for(false, None, Duration::from_millis(50)));
            let (_write, write) = waiters.wait(waits_for(true, Some(7), Duration::from_millis(350)));
            assert_eq!(read.await, Ok(Reply::Refused(Refusal::TimedOut)));
            assert!(CLOCK.now().since(begin) >= Duration::from_millis(50));
            assert_eq!(write.await, Ok(Reply::OutcomeUnknown(UnknownCause::NoReply)));
            assert!(CLOCK.now().since(begin) >= Duration::from_millis(350));
        });
    }

    #[test]
    fn a_lost_link_fails_only_its_own_requests() {
        on_thread(async |waiters, queue| {
            let long = Duration::from_secs(60);
            let (_read, read) = waiters.wait(waits_for(false, Some(7), long));
            let (_write, write) = waiters.wait(waits_for(true, Some(7), long));
            let (other, still) = waiters.wait(waits_for(true, Some(8), long));
            queue.link_lost(MemberId::new(7).unwrap());
            assert_eq!(read.await, Ok(Reply::Refused(Refusal::NotLeader { leader: None })));
            assert_eq!(write.await, Ok(Reply::OutcomeUnknown(UnknownCause::ConnectionLost)));
            queue.send(vec![(other.number(), Reply::Get(None))]);
            assert_eq!(still.await, Ok(Reply::Get(None)));
        });
    }
}
