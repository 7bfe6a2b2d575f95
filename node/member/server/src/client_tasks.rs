//! Runs the tasks of clients in time slices, so that they don't delay the links between members on the same thread.
//!
//! tokio runs tasks in the order in which they become ready. With thousands of ready clients, a heartbeat would wait for all of them.
//! So after a slice, these tasks wait in a queue while the thread polls its sockets and runs its other tasks.
//!
//! # Why the links have no separate thread
//!
//! Each forwarded request and its reply would need two more wake-ups.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::pin::Pin;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use annulus_http::server::LocalExecutor;
use pin_project_lite::pin_project;
use tokio::task::{JoinHandle, spawn_local, yield_now};
use tokio::time::Instant;

const SLICE: Duration = Duration::from_millis(5);
/// Maximum number of tasks that are woken for one slice. Those that find it used up keep their places.
const TASKS_PER_SLICE: usize = 128;

thread_local! {
    static QUEUE: RefCell<Queue> = RefCell::default();
}

#[derive(Default)]
struct Queue {
    /// The used part of the current slice.
    used: Duration,
    waiting: BTreeMap<u64, Waker>,
    last_place: u64,
    has_scheduler: bool,
}

pin_project! {
    /// A future that is polled only during the slices of its thread.
    pub(crate) struct Sliced<F> {
        #[pin]
        future: F,
        place: Option<u64>,
    }
}

/// Runs the requests of HTTP/2.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Executor {
    pub(crate) is_for_clients: bool,
}

/// Starts the next slices. It exists while tasks wait.
struct Scheduler;

/// Starts a task that works for clients.
pub(crate) fn spawn<F: Future + 'static>(future: F) -> JoinHandle<F::Output> {
    spawn_local(Sliced::new(future))
}

impl<F> Sliced<F> {
    pub(crate) fn new(future: F) -> Self {
        Self { future, place: None }
    }
}

impl<F: Future> Future for Sliced<F> {
    type Output = F::Output;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<F::Output> {
        let this = self.project();
        *this.place = QUEUE.with_borrow_mut(|queue| queue.enter(*this.place, cx.waker()));
        if this.place.is_some() {
            if !QUEUE.with_borrow_mut(|queue| std::mem::replace(&mut queue.has_scheduler, true)) {
                spawn_local(Scheduler.run());
            }
            return Poll::Pending;
        }
        let began = Instant::now();
        let polled = this.future.poll(cx);
        QUEUE.with_borrow_mut(|queue| queue.used += began.elapsed());
        polled
    }
}

impl<F: Future + 'static> hyper::rt::Executor<F> for Executor {
    fn execute(&self, future: F) {
        if self.is_for_clients { drop(spawn(future)) } else { LocalExecutor.execute(future) }
    }
}

impl Queue {
    /// Returns the place at which a task waits, or `None` if it may run now.
    fn enter(&mut self, known_place: Option<u64>, waker: &Waker) -> Option<u64> {
        let place = known_place.unwrap_or(self.last_place + 1);
        if self.used < SLICE && self.waiting.first_key_value().is_none_or(|(first, _)| place < *first) {
            return None;
        }
        self.last_place = self.last_place.max(place);
        self.waiting.insert(place, waker.clone());
        Some(place)
    }

    fn begin_slice(&mut self) {
        self.used = Duration::ZERO;
        std::iter::from_fn(|| self.waiting.pop_first()).take(TASKS_PER_SLICE).for_each(|(_, waker)| waker.wake());
    }
}

impl Scheduler {
    async fn run(self) {
        while QUEUE.with_borrow(|queue| !queue.waiting.is_empty()) {
            // tokio polls the sockets, and runs the tasks that are ready, before this one continues.
            yield_now().await;
            QUEUE.with_borrow_mut(Queue::begin_slice);
        }
    }
}

impl Drop for Scheduler {
    fn drop(&mut self) {
        QUEUE.with_borrow_mut(|queue| queue.has_scheduler = false);
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write;
    use std::os::unix::net::UnixStream;
    use std::rc::Rc;

    use tokio::runtime::LocalRuntime;

    use super::*;

    #[test]
    fn a_socket_is_served_between_the_tasks_of_clients_and_they_keep_their_order() {
        const TASKS: usize = 3 * TASKS_PER_SLICE;
        const SENDER: usize = 20;
        const CANCELLED: usize = TASKS / 2;
        LocalRuntime::new().unwrap().block_on(async {
            let (sending, receiving) = UnixStream::pair().unwrap();
            receiving.set_nonblocking(true).unwrap();
            let (sending, receiving) = (Rc::new(sending), tokio::net::UnixStream::from_std(receiving).unwrap());
            let finished = Rc::new(RefCell::new(Vec::new()));
            let tasks = Vec::from_iter((0..TASKS).map(|number| {
                let (finished, sending) = (Rc::clone(&finished), Rc::clone(&sending));
                spawn(async move {
                    let began = Instant::now();
                    while began.elapsed() < SLICE / 4 {}
                    if number == SENDER {
                        (&*sending).write_all(b"heartbeat").unwrap();
                    }
                    finished.borrow_mut().push(number);
                })
            }));
            let seen = Rc::clone(&finished);
            let link = spawn_local(async move { receiving.readable().await.map(|()| seen.borrow().len()) });
            let earlier = link.await.unwrap().unwrap();
            assert!(earlier <= SENDER + 8, "{earlier} tasks ran before the link");
            tasks[CANCELLED].abort();
            futures_util::future::join_all(tasks).await;
            assert_eq!(*finished.borrow(), Vec::from_iter((0..TASKS).filter(|number| *number != CANCELLED)));
        });
    }
}
