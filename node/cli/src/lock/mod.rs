//! `annulus lock` and `annulus elect`: a command that runs only while a lock is held.
//!
//! ```text
//!  waits ──granted──▶ command runs ─┬─ ends ──▶ lock given up ──▶ its exit code (elect --again: waits again)
//!    ▲                              └─ lease lost ──▶ command ended ──▶ exit code 1
//!    └──────────────────────────────────────────────────┘ elect
//! ```
//!
//! What it never does: let the command go on once it knows that the lock is lost. It can't know while it is stopped itself
//! (SIGSTOP), nor end what has left the command's process group; what such a command writes under its fence is refused.

mod child;
mod list;
mod signals;

use std::convert::Infallible;
use std::time::Duration;

use annulus_client::lock::{Lock, Loss, Request};
use annulus_client::{Client, Error, PutOptions};
use rustix::system::uname;
use tokio::time::{Instant, sleep, timeout};

use child::Running;
pub(crate) use child::tied;
pub(crate) use list::list;
use signals::{Signals, code, ends};

use crate::args;
use crate::exit::Failure;
use crate::input;
use crate::output::{self, span};

/// How long the store may take to respond after the wait that `--wait` allows.
const GRACE: Duration = Duration::from_secs(1);
/// A first response that takes longer than this is reported.
const NOTICE_AFTER: Duration = Duration::from_millis(300);
/// Longest time for leaving the queue after a signal.
const LEAVE_PATIENCE: Duration = Duration::from_secs(2);
/// The pause before a command is run again that has ended by itself.
const PAUSE: Duration = Duration::from_secs(1);

/// How a command ended that ran under a lock.
#[derive(Debug)]
enum Ended {
    /// With this exit code, while the lock was held; because this process received a signal, or on its own.
    Exited { code: u8, signalled: bool },
    /// The lock was lost.
    Lost { loss: Loss, signalled: bool },
}

/// How long to wait for a lock.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Wait {
    No,
    For(Duration),
    Forever,
}

impl Wait {
    fn outlasts(self, elapsed: Duration) -> bool {
        match self {
            Self::No => false,
            Self::For(wait) => elapsed < wait,
            Self::Forever => true,
        }
    }
}

/// Runs a command while it holds a lock.
pub(crate) async fn lock(arguments: args::Lock) -> Result<(), Failure> {
    let wait = match (arguments.no_wait, arguments.wait) {
        (true, _) => Wait::No,
        (false, Some(wait)) => Wait::For(wait),
        (false, None) => Wait::Forever,
    };
    let mut post = Post::new(&arguments.holding)?;
    post.shared = arguments.shared;
    let lock = post.acquire(wait).await?;
    post.once = arguments.once;
    if arguments.once.is_some()
        && let Some(ago) = post.last_success().await?
    {
        eprintln!(
            "annulus: the command of the lock {} has succeeded {} ago, and does not run again",
            post.name,
            span(ago)
        );
        post.give_up(lock).await;
        return Ok(());
    }
    match post.run_under(lock).await? {
        Ended::Exited { code: 0, .. } => Ok(()),
        Ended::Exited { code, .. } => Err(Failure::Code(code)),
        Ended::Lost { loss, .. } => {
            Err(Failure::LockLost(format!("the lock {} was lost, and the command with it: {loss}", post.name)))
        }
    }
}

/// Runs a command whenever it leads: while it holds a lock that others stand in line for.
pub(crate) async fn elect(arguments: args::Elect) -> Result<(), Failure> {
    let mut post = Post::new(&arguments.holding)?;
    let mut lock = post.acquire(Wait::Forever).await?;
    loop {
        eprintln!("annulus: leads {} with token {}", post.name, lock.token());
        let again = match post.run_under(lock).await? {
            Ended::Exited { signalled: true, code } | Ended::Exited { code, .. } if !arguments.again => Some(code),
            Ended::Exited { signalled: true, code } => Some(code),
            Ended::Lost { signalled: true, loss } => {
                return Err(Failure::Refused(format!("{} was lost while its command ended: {loss}", post.name)));
            }
            Ended::Exited { code, .. } => {
                eprintln!("annulus: the command ended with code {code}; stands for {} again", post.name);
                post.pause().await?;
                None
            }
            Ended::Lost { loss, .. } => {
                eprintln!("annulus: {} was lost, and the command with it: {loss}. Stands again.", post.name);
                None
            }
        };
        match again {
            Some(0) => return Ok(()),
            Some(code) => return Err(Failure::Code(code)),
            // That the store is away for now is no reason to stop standing.
            None => lock = post.wait(post.request(Wait::Forever)).await?,
        }
    }
}

/// Time for which a success is remembered. `--once` can't be longer.
pub(crate) const SUCCESS_KEPT: Duration = Duration::from_hours(366 * 24);

/// Where a lock is asked for, and what is run under it.
struct Post<'a> {
    arguments: &'a args::Holding,
    client: Client,
    signals: Signals,
    /// The lock's name, for people.
    name: String,
    owner: String,
    shared: bool,
    /// For how long a success is remembered.
    once: Option<Duration>,
}

impl<'a> Post<'a> {
    fn new(arguments: &'a args::Holding) -> Result<Self, Failure> {
        let client = arguments.connect.silent_client()?;
        let owner = arguments
            .owner
            .clone()
            .unwrap_or_else(|| format!("{}:{}", uname().nodename().to_string_lossy(), std::process::id()));
        let name = format!("`{}`", output::name(&input::name(&arguments.name)));
        let signals = Signals::new(arguments.foreground)?;
        Ok(Self { arguments, client, signals, name, owner, shared: false, once: None })
    }

    /// A wish of its own, which finds its place again however often it is asked.
    fn request(&self, wait: Wait) -> Request {
        let request = self.client.lock(input::name(&self.arguments.name)).owner(&self.owner).ttl(self.arguments.ttl);
        let request = request.description(&self.arguments.description);
        let request = request.idempotency_key(format!("{:032x}", rand::random::<u128>()));
        let request = if self.shared { request.shared() } else { request };
        waiting(request, wait)
    }

    /// Asks for the lock. Reports who holds it if it has to wait, and a store that does not respond.
    async fn acquire(&mut self, wait: Wait) -> Result<Lock, Failure> {
        let began = Instant::now();
        let request = self.request(Wait::No);
        let patience = self.arguments.connect.timeout;
        let first = match wait {
            Wait::For(wait) => request.clone().grace(patience.min(wait + GRACE)),
            Wait::No | Wait::Forever => request.clone(),
        };
        match self.first_asked(first).await? {
            Ok(lock) => return Ok(lock),
            Err(Error::LockHeld(held)) if wait != Wait::No => {
                eprintln!("annulus: waits for the lock {}, which is {held}", self.name);
            }
            Err(error) if may_pass(&error) && wait.outlasts(began.elapsed()) => {}
            Err(error) => return Err(self.failure(error)),
        }
        let request = match wait {
            Wait::For(wait) => request.wait(wait.saturating_sub(began.elapsed())).grace(patience.min(GRACE)),
            Wait::No | Wait::Forever => waiting(request, wait),
        };
        self.wait(request).await
    }

    /// Asks for the lock, and reports it if the store takes long to respond.
    async fn first_asked(&mut self, request: Request) -> Result<Result<Lock, Error>, Failure> {
        let (client, lock, name) = (self.client.clone(), input::name(&self.arguments.name), self.name.clone());
        let asked = self.asked(request);
        let reported = async {
            sleep(NOTICE_AFTER).await;
            // Without a response the ring that was read last may still be known.
            let ring = timeout(NOTICE_AFTER, client.fresh_ring()).await;
            let partition = ring.ok().and_then(Result::ok).map(|ring| (ring.partition_of(&lock), ring));
            match partition {
                Some((partition, ring)) if ring.is_leaderless(partition) => eprintln!(
                    "annulus: waits for the lock {name}: its partition {} has no leader; `annulus status` lists the members",
                    partition.0
                ),
                _ => eprintln!("annulus: waits for the lock {name}: the store has not responded yet"),
            }
            std::future::pending::<Infallible>().await
        };
        tokio::select! {
            asked = asked => asked,
            never = reported => match never {},
        }
    }

    async fn wait(&mut self, request: Request) -> Result<Lock, Failure> {
        self.asked(request).await?.map_err(|error| self.failure(error))
    }

    /// Asks for the lock. A signal ends the wait, and the command leaves the queue.
    async fn asked(&mut self, request: Request) -> Result<Result<Lock, Error>, Failure> {
        let place = request.clone();
        let acquired = tokio::select! {
            acquired = request.acquire() => Ok(acquired),
            signal = self.signals.next_end() => Err(signal),
        };
        match acquired {
            Ok(acquired) => Ok(acquired),
            Err(signal) => {
                self.leave(place).await;
                Err(Failure::Code(code(signal)))
            }
        }
    }

    /// Leaves the queue, so that the next client does not wait for this one. Another signal ends that, too.
    async fn leave(&mut self, place: Request) {
        let left = tokio::select! {
            left = timeout(LEAVE_PATIENCE, place.leave()) => left.is_ok_and(|left| left.is_ok()),
            _ = self.signals.next_end() => false,
        };
        if !left {
            eprintln!(
                "annulus: the store has not confirmed that this command left the queue of the lock {}. It removes the command from the \
                 queue within 10 s.",
                self.name
            );
        }
    }

    fn failure(&self, error: Error) -> Failure {
        match error {
            Error::LockHeld(held) => Failure::Conflict(format!("the lock {} is {held}", self.name)),
            Error::OutcomeUnknown { reason } => Failure::OutcomeUnknown(format!(
                "outcome unknown: {reason}\n  The lock {} may be held by `{}` until its lease ends, in at most {:?}.",
                self.name, self.owner, self.arguments.ttl
            )),
            error => error.into(),
        }
    }

    /// The key that remembers the last success of a command that runs once in a while.
    fn success_key(&self) -> Vec<u8> {
        [b"once/", &*input::name(&self.arguments.name)].concat()
    }

    /// Time since the last success, if that is not longer ago than `--once`.
    async fn last_success(&self) -> Result<Option<Duration>, Failure> {
        let Some(item) = self.client.get(self.success_key()).await? else { return Ok(None) };
        let ago = SUCCESS_KEPT.saturating_sub(item.ttl.unwrap_or_default());
        Ok(self.once.filter(|once| ago < *once).map(|_| ago))
    }

    /// Remembers a success, unless the lock was lost meanwhile. The remaining time of the key shows how long ago it was.
    async fn remember_success(&self, lock: &Lock) {
        if self.once.is_none() {
            return;
        }
        let name = format!("{:032x}", rand::random::<u128>());
        let (ttl, fence, idempotency_key) = (Some(SUCCESS_KEPT), Some(lock.fence()), Some(name));
        // After the end of the lease, the store rejects the write.
        let deadline = Some(useful_time(lock));
        let options = PutOptions { ttl, fence, idempotency_key, deadline, ..PutOptions::default() };
        if let Err(error) = self.client.put_with(self.success_key(), self.owner.clone(), &options).await {
            eprintln!(
                "annulus: the success of {} may not be remembered, so the command may run again: {error}",
                self.name
            );
        }
    }

    /// Waits for a moment, unless a signal ends that.
    async fn pause(&mut self) -> Result<(), Failure> {
        tokio::select! {
            () = sleep(PAUSE) => Ok(()),
            signal = self.signals.next_end() => Err(Failure::Code(code(signal))),
        }
    }

    /// Runs the command to its end, or to that of the lock, which is given up then.
    async fn run_under(&mut self, lock: Lock) -> Result<Ended, Failure> {
        let mut signalled = false;
        let mut running = match Running::start(self.arguments, &lock) {
            Ok(running) => running,
            Err(failure) => {
                self.give_up(lock).await;
                return Err(failure);
            }
        };
        let code = loop {
            tokio::select! {
                code = running.ended() => break code?,
                loss = lock.lost() => {
                    running.end(self.arguments.grace, &mut self.signals, &mut signalled).await?;
                    return Ok(Ended::Lost { loss, signalled });
                }
                signal = self.signals.next() => {
                    signalled |= ends(signal);
                    running.pass_on(signal);
                }
            }
        };
        let loss = lock.loss();
        if code == 0 && !signalled && loss.is_none() {
            self.remember_success(&lock).await;
        }
        let loss = self.give_up(lock).await.or(loss);
        Ok(match loss {
            Some(loss) => Ended::Lost { loss, signalled },
            None => Ended::Exited { code, signalled },
        })
    }

    /// Gives the lock up; says why if it was lost before.
    async fn give_up(&self, lock: Lock) -> Option<Loss> {
        let time = useful_time(&lock);
        let released = timeout(time, lock.release()).await.unwrap_or_else(|_| {
            let reason = "the store did not respond before the end of the lease".to_owned();
            Err(Error::Unavailable { reason, overloaded: false, attempts: 1 })
        });
        match released {
            Ok(()) => None,
            Err(Error::LockNotHeld(problem)) => Some(Loss::Refused(problem.to_string())),
            Err(error) => {
                let (name, ttl) = (&self.name, self.arguments.ttl);
                eprintln!(
                    "annulus: {name} could not be given up: {error}. It is free when its lease ends, within {ttl:?}."
                );
                None
            }
        }
    }
}

/// Time in which it is useful to send requests under a lock: without a response, it is free when its lease ends. `--timeout` can be much longer.
fn useful_time(lock: &Lock) -> Duration {
    lock.valid_for().max(LEAVE_PATIENCE)
}

/// Whether the same request may get the lock later: the store was found, but it has no leader, or the response was lost.
fn may_pass(error: &Error) -> bool {
    match error {
        Error::OutcomeUnknown { .. } => true,
        Error::Unavailable { overloaded, .. } => {
            !overloaded && !error.is_unreachable() && !error.is_wrong_port() && !error.is_tls_failure()
        }
        _ => false,
    }
}

fn waiting(request: Request, wait: Wait) -> Request {
    match wait {
        Wait::No => request.wait(Duration::ZERO),
        Wait::For(wait) => request.wait(wait),
        Wait::Forever => request.wait_forever(),
    }
}
