//! Runs the tasks of clients in time slices, so that they don't delay the links between members on the same thread.
//!
//! tokio runs tasks in the order in which they become ready. With thousands of ready clients, a heartbeat would wait for all of them.
//! So after a slice, these tasks wait in a queue while the thread polls its sockets and runs its other tasks. The clients take
//! turns in that queue, so one with many connections does not delay the others.
//!
//! # Why the links have no separate thread
//!
//! Each forwarded request and its reply would need two more wake-ups.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::pin::Pin;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use annulus_core::lane::Client;
use annulus_http::server::LocalExecutor;
use pin_project_lite::pin_project;
use tokio::task::{JoinHandle, spawn_local, yield_now};
use tokio::time::Instant;

const SLICE: Duration = Duration::from_millis(5);
/// Maximum number of tasks that are woken for one slice. Those that find it used up keep their places.
const TASKS_PER_SLICE: usize = 128;

thread_local! {
    static QUEUE: RefCell<Queue> = RefCell::default();
    /// The client of the task that is being polled.
    static CLIENT: Cell<Option<Client>> = const { Cell::new(None) };
}

#[derive(Default)]
struct Queue {
    /// The used part of the current slice.
    used: Duration,
    waiting: BTreeMap<Place, Waker>,
    /// The highest turn that has run.
    turn: u64,
    /// The turn of each client's last waiting task.
    last_turns: BTreeMap<Client, u64>,
    last_number: u64,
    has_scheduler: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Place {
    turn: u64,
    number: u64,
}

pin_project! {
    /// A future that is polled only during the slices of its thread.
    pub(crate) struct Sliced<F> {
        #[pin]
        future: F,
        client: Client,
        place: Option<Place>,
    }
}

/// Runs the requests of HTTP/2.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Executor {
    pub(crate) is_for_clients: bool,
}

/// Starts the next slices. It exists while tasks wait.
struct Scheduler;

/// Starts a task that works for the current client.
pub(crate) fn spawn<F: Future + 'static>(future: F) -> JoinHandle<F::Output> {
    spawn_local(Sliced::new(client(), future))
}

/// Starts a task that works for several clients.
pub(crate) fn spawn_shared<F: Future + 'static>(future: F) -> JoinHandle<F::Output> {
    spawn_local(Sliced::new(Client::STORE, future))
}

/// Returns the client for which the current task works.
pub(crate) fn client() -> Client {
    CLIENT.get().unwrap_or(Client::STORE)
}

/// Changes the client of the current task, unless that task runs without slices.
pub(crate) fn set_client(client: Client) {
    CLIENT.set(CLIENT.get().and(Some(client)));
}

/// Returns the client with this subject, or else with this address.
pub(crate) fn identify(subject: Option<&str>, source: Option<SocketAddr>) -> Client {
    match (subject, source.map(|source| source.ip())) {
        (Some(subject), _) => Client::named(subject.as_bytes()),
        (None, Some(IpAddr::V4(address))) => Client::named(&address.octets()),
        (None, Some(IpAddr::V6(address))) => Client::named(&address.octets()),
        (None, None) => Client::STORE,
    }
}

impl<F> Sliced<F> {
    pub(crate) fn new(client: Client, future: F) -> Self {
        Self { future, client, place: None }
    }
}

impl<F: Future> Future for Sliced<F> {
    type Output = F::Output;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<F::Output> {
        let this = self.project();
        *this.place = QUEUE.with_borrow_mut(|queue| queue.enter(*this.client, *this.place, cx.waker()));
        if this.place.is_some() {
            if !QUEUE.with_borrow_mut(|queue| std::mem::replace(&mut queue.has_scheduler, true)) {
                spawn_local(Scheduler.run());
            }
            return Poll::Pending;
        }
        let began = Instant::now();
        CLIENT.set(Some(*this.client));
        let polled = this.future.poll(cx);
        *this.client = CLIENT.take().unwrap_or(*this.client);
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
    fn enter(&mut self, client: Client, known_place: Option<Place>, waker: &Waker) -> Option<Place> {
        let next_turn = || self.last_turns.get(&client).map_or(self.turn, |last| self.turn.max(*last)) + 1;
        let place = known_place.unwrap_or_else(|| Place { turn: next_turn(), number: self.last_number + 1 });
        if self.used < SLICE && self.waiting.first_key_value().is_none_or(|(first, _)| place < *first) {
            self.turn = self.turn.max(place.turn);
            return None;
        }
        if known_place.is_none() {
            self.last_number = place.number;
            self.last_turns.insert(client, place.turn);
        }
        self.waiting.insert(place, waker.clone());
        Some(place)
    }

    fn begin_slice(&mut self) {
        self.used = Duration::ZERO;
        self.last_turns.retain(|_, last| *last > self.turn);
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
    fn a_client_does_not_wait_for_all_tasks_of_another_one() {
        LocalRuntime::new().unwrap().block_on(async {
            let finished = Rc::new(RefCell::new(Vec::new()));
            let start = |number| {
                let finished = Rc::clone(&finished);
                spawn_local(Sliced::new(Client(number), async move {
                    let began = Instant::now();
                    while began.elapsed() < SLICE / 4 {}
                    finished.borrow_mut().push(client());
                }))
            };
            futures_util::future::join_all([1; 50].into_iter().chain([2]).map(start)).await;
            assert!(finished.borrow()[..10].contains(&Client(2)), "{finished:?}");
        });
    }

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
