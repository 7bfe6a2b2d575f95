//! Connects a [`Driver`] to the router, the clock and a timer.

use std::cell::RefCell;
use std::future::{Future, poll_fn};
use std::pin::{Pin, pin};
use std::rc::Rc;
use std::task::{Context, Poll};
use std::time::Duration;

use annulus_core::time::Instant;
use annulus_core::txn::driver::{Driver, Input, Output, Timed};
use annulus_core::txn::{DeferredCloses, GroupRequest};
use futures_util::future::join_all;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use tokio::time::{Sleep, sleep};

use crate::router::Router;
use crate::runtime::Clock;

/// The time at which a driver sends the requests that follow its answer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Finish {
    /// They may wait for slow disks.
    InBackground,
    BeforeResponse,
}

/// Runs the drivers of one I/O thread.
pub(super) struct Runner<R> {
    pub(super) router: Rc<R>,
    /// Unlike tokio's clock, it includes suspension. A driver needs that to recognise late replies.
    pub(super) clock: Clock,
    closes: Rc<RefCell<DeferredCloses>>,
}

impl<R: Router> Runner<R> {
    pub(super) fn new(router: Rc<R>) -> Self {
        Self { router, clock: Clock::default(), closes: Rc::default() }
    }

    /// Runs a driver until it is over. Calls `on_answer` once, as soon as the answer is known.
    pub(super) async fn drive<M: Timed>(
        &self,
        driver: &mut Driver<M>,
        finish: Finish,
        on_answer: impl FnOnce(&M, M::Answer, Instant),
    ) {
        let mut on_answer = Some(on_answer);
        let (first, second) = (pin!(None), pin!(None));
        let mut requests = Requests { inline: [first, second], more: None };
        let mut timer = Timer { sleep: pin!(None), due: None };
        let mut input = Input::Begin;
        loop {
            // The block keeps its variables out of the future.
            {
                let now = self.clock.now();
                let write_time = if finish == Finish::InBackground { self.router.write_time() } else { Duration::ZERO };
                let Output { requests: new, timeout, answer } =
                    driver.step(now, input, write_time, &mut self.closes.borrow_mut());
                if let Some((answer, on_answer)) = answer.and_then(|answer| Some((answer, on_answer.take()?))) {
                    on_answer(driver.machine(), answer, now);
                }
                for GroupRequest { number, group, operation } in new {
                    requests.push(
                        self.router.submit(group, operation, timeout).map(move |reply| Input::Reply(number, reply)),
                    );
                }
                if let Some(delay) = self.closes.borrow_mut().schedule_flush() {
                    tokio::task::spawn_local(flush_closes(Rc::clone(&self.router), Rc::clone(&self.closes), delay));
                }
                timer.set(now, driver.wake_at());
            }
            if driver.is_over() {
                break;
            }
            input = poll_fn(|context| match requests.poll_next(context) {
                Poll::Pending => timer.poll(context).map(|()| Input::Timer),
                reply => reply,
            })
            .await;
        }
        if driver.is_stuck() {
            tracing::error!("a transaction is stuck without a pending request or timer");
        }
    }
}

/// Waits, and then sends the `Close` steps that are still deferred.
async fn flush_closes<R: Router>(router: Rc<R>, closes: Rc<RefCell<DeferredCloses>>, delay: Duration) {
    sleep(delay).await;
    let requests = closes.borrow_mut().flush();
    join_all(requests.into_iter().map(|(group, operation)| router.submit(group, operation, DeferredCloses::TIMEOUT)))
        .await;
}

/// The requests in flight. Most transactions have at most two, which need no allocation.
struct Requests<'a, F> {
    inline: [Pin<&'a mut Option<F>>; 2],
    more: Option<FuturesUnordered<F>>,
}

impl<F: Future> Requests<'_, F> {
    fn push(&mut self, request: F) {
        match self.inline.iter_mut().find(|slot| slot.is_none()) {
            Some(slot) => slot.set(Some(request)),
            None => self.more.get_or_insert_default().push(request),
        }
    }

    /// Returns the next reply. Stays pending if no request is in flight.
    fn poll_next(&mut self, context: &mut Context<'_>) -> Poll<F::Output> {
        for slot in &mut self.inline {
            if let Some(Poll::Ready(reply)) = slot.as_mut().as_pin_mut().map(|request| request.poll(context)) {
                slot.set(None);
                return Poll::Ready(reply);
            }
        }
        match self.more.as_mut().map(|more| more.poll_next_unpin(context)) {
            Some(Poll::Ready(Some(reply))) => Poll::Ready(reply),
            _ => Poll::Pending,
        }
    }
}

/// A timer that is registered again only if its time changes. A transaction without conflicts registers it once.
struct Timer<'a> {
    sleep: Pin<&'a mut Option<Sleep>>,
    due: Option<Instant>,
}

impl Timer<'_> {
    fn set(&mut self, now: Instant, due: Option<Instant>) {
        if due != self.due {
            self.due = due;
            self.sleep.set(due.map(|due| sleep(due.since(now))));
        }
    }

    fn poll(&mut self, context: &mut Context<'_>) -> Poll<()> {
        let poll = self.sleep.as_mut().as_pin_mut().map_or(Poll::Pending, |sleep| sleep.poll(context));
        if poll.is_ready() {
            self.due = None;
            self.sleep.set(None);
        }
        poll
    }
}
