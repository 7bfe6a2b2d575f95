//! `annulus lock` and `annulus elect`: a command that runs only while a lock is held.
//!
//! ```text
//!  waits ──granted──▶ command runs ─┬─ ends ──▶ lock released ──▶ its exit code (elect --again: waits again)
//!    ▲                              └─ lease lost ──▶ command ended ──▶ exit code 1
//!    └──────────────────────────────────────────────────┘ elect
//! ```
//!
//! # Invariant
//!
//! When another client can get the lock, no process of the command is left. The store's lease is longer than `--ttl` by `--grace`, so the command
//! gets SIGTERM when `--ttl` has passed without a renewal, and SIGKILL just before the lease ends. Two processes enforce this, so that one of them can
//! be killed or paused:
//!
//! ```text
//!  annulus lock ──pipe: deadlines, signals──▶ annulus supervise ──▶ annulus tied, which becomes the command ──▶ its children
//! ```

mod child;
mod list;
mod processes;
mod signals;
mod supervisor;

use std::convert::Infallible;
use std::time::Duration;

use annulus_client::lock::{Lock, Loss, Request};
use annulus_client::{Client, Error, PutOptions};
use annulus_command::exit::Failure;
use annulus_command::output::{self, span};
use annulus_command::{eprintln, input, troubleshooting};
use rustix::system::uname;
use tokio::time::{Instant, sleep, timeout};

use crate::args;
use child::Running;
use signals::{Signals, code, is_termination};

pub(crate) use list::list;
pub(crate) use supervisor::{supervise, tied};

/// Extra time for the store's response after `--wait` has elapsed.
const GRACE: Duration = Duration::from_secs(1);
/// A first response that takes longer than this is reported.
const NOTICE_AFTER: Duration = Duration::from_millis(300);
/// Timeout for leaving the queue after a signal.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(2);
/// Delay before `elect --again` rejoins the election.
const PAUSE: Duration = Duration::from_secs(1);

/// Result of running a command under a lock. `signalled` is set if this process received a termination signal.
#[derive(Debug)]
enum Ended {
    /// The command exited while the lock was held.
    Exited { code: u8, signalled: bool },
    /// The lock was lost.
    Lost { loss: Loss, signalled: bool },
}

/// Maximum time to wait for a lock.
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
    let mut runner = Runner::new(&arguments.locked)?;
    runner.shared = arguments.shared;
    let lock = runner.acquire(wait).await?;
    runner.once = arguments.once;
    if arguments.once.is_some()
        && let Some(ago) = runner.last_success().await?
    {
        eprintln!(
            "annulus: skipping the command of the lock {}, because it succeeded {} ago (--once)",
            runner.name,
            span(ago)
        );
        runner.release_lock(lock).await;
        return Ok(());
    }
    match runner.run_under(lock).await? {
        Ended::Exited { code: 0, .. } => Ok(()),
        Ended::Exited { code, .. } => Err(Failure::Code(code)),
        Ended::Lost { loss, .. } => Err(Failure::LockLost(format!(
            "the lock {} was lost, and the command is no longer running: {loss}",
            runner.name
        ))),
    }
}

/// Queues for a lock, and runs the command whenever this process holds it.
pub(crate) async fn elect(arguments: args::Elect) -> Result<(), Failure> {
    let mut runner = Runner::new(&arguments.locked)?;
    let mut lock = runner.acquire(Wait::Forever).await?;
    loop {
        eprintln!("annulus: elected leader of {} with token {}", runner.name, lock.token());
        let again = match runner.run_under(lock).await? {
            Ended::Exited { signalled: true, code } | Ended::Exited { code, .. } if !arguments.again => Some(code),
            Ended::Exited { signalled: true, code } => Some(code),
            Ended::Lost { signalled: true, loss } => {
                return Err(Failure::LockLost(format!(
                    "the lock {} was lost while its command was exiting: {loss}",
                    runner.name
                )));
            }
            Ended::Exited { code, .. } => {
                eprintln!("annulus: the command exited with code {code}; rejoining the election {}", runner.name);
                runner.pause().await?;
                None
            }
            Ended::Lost { loss, .. } => {
                eprintln!(
                    "annulus: the lock {} was lost, and the command is no longer running: {loss}. Rejoining the \
                 election.",
                    runner.name
                );
                None
            }
        };
        match again {
            Some(0) => return Ok(()),
            Some(code) => return Err(Failure::Code(code)),
            // Keep waiting even if the store is temporarily unavailable.
            None => lock = runner.wait(runner.request(Wait::Forever)).await?,
        }
    }
}

/// Time for which a success is remembered. `--once` can't be longer.
pub(crate) const SUCCESS_KEPT: Duration = Duration::from_hours(366 * 24);

/// Acquires a lock and runs the command under it.
struct Runner<'a> {
    arguments: &'a args::LockedCommand,
    client: Client,
    signals: Signals,
    /// The lock's name, formatted for messages.
    name: String,
    owner: String,
    shared: bool,
    /// Value of `--once`.
    once: Option<Duration>,
}

impl<'a> Runner<'a> {
    fn new(arguments: &'a args::LockedCommand) -> Result<Self, Failure> {
        let client = arguments.connect.silent_client()?;
        let owner = arguments
            .owner
            .clone()
            .unwrap_or_else(|| format!("{}:{}", uname().nodename().to_string_lossy(), std::process::id()));
        let name = format!("`{}`", output::name(&input::name(&arguments.name)));
        let signals = Signals::new(arguments.foreground)?;
        Ok(Self { arguments, client, signals, name, owner, shared: false, once: None })
    }

    /// Builds a request with a new idempotency key, so that its retries keep their place in the queue.
    fn request(&self, wait: Wait) -> Request {
        let request = self.client.lock(input::name(&self.arguments.name)).owner(&self.owner).ttl(self.arguments.ttl);
        let request = request.description(&self.arguments.description).reserve(self.arguments.grace);
        let request = request.idempotency_key(format!("{:032x}", rand::random::<u128>()));
        let request = if self.shared { request.shared() } else { request };
        waiting(request, wait)
    }

    /// Acquires the lock. Prints a notice if another client holds it or the store does not respond.
    async fn acquire(&mut self, wait: Wait) -> Result<Lock, Failure> {
        let began = Instant::now();
        let request = self.request(Wait::No);
        let limit = self.arguments.connect.timeout;
        let first = match wait {
            Wait::For(wait) => request.clone().grace(limit.min(wait + GRACE)),
            Wait::No | Wait::Forever => request.clone(),
        };
        match self.send_first(first).await? {
            Ok(lock) => return Ok(lock),
            Err(Error::LockHeld(held)) if wait != Wait::No => {
                eprintln!("annulus: waiting for the lock {}, which is {held}", self.name);
            }
            Err(error) if is_retryable(&error) && wait.outlasts(began.elapsed()) => {}
            Err(error) => return Err(self.failure(error)),
        }
        let request = match wait {
            Wait::For(wait) => request.wait(wait.saturating_sub(began.elapsed())).grace(limit.min(GRACE)),
            Wait::No | Wait::Forever => waiting(request, wait),
        };
        self.wait(request).await
    }

    /// Sends the first request, and prints a notice if the response is slow.
    async fn send_first(&mut self, request: Request) -> Result<Result<Lock, Error>, Failure> {
        let (client, lock, name) = (self.client.clone(), input::name(&self.arguments.name), self.name.clone());
        let sending = self.send(request);
        let reported = async {
            sleep(NOTICE_AFTER).await;
            // Without a response the ring that was read last may still be known.
            let ring = timeout(NOTICE_AFTER, client.fresh_ring()).await;
            let partition = ring.ok().and_then(Result::ok).map(|ring| (ring.partition_of(&lock), ring));
            match partition {
                Some((partition, ring)) if ring.is_leaderless(partition) => eprintln!(
                    "annulus: waiting for the lock {name}: its partition {} has no leader; `annulus status` lists the members",
                    partition.0
                ),
                _ => eprintln!("annulus: waiting for the lock {name}: the store has not accepted the request yet"),
            }
            std::future::pending::<Infallible>().await
        };
        tokio::select! {
            result = sending => result,
            never = reported => match never {},
        }
    }

    async fn wait(&mut self, request: Request) -> Result<Lock, Failure> {
        self.send(request).await?.map_err(|error| self.failure(error))
    }

    /// Sends a request. On a termination signal, leaves the queue and fails.
    async fn send(&mut self, request: Request) -> Result<Result<Lock, Error>, Failure> {
        let place = request.clone();
        let acquired = tokio::select! {
            acquired = request.acquire() => Ok(acquired),
            signal = self.signals.next_termination() => Err(signal),
        };
        match acquired {
            Ok(acquired) => Ok(acquired),
            Err(signal) => {
                self.leave(place).await;
                Err(Failure::Code(code(signal)))
            }
        }
    }

    /// Leaves the queue, so that the next client does not wait for this one. Another signal cancels the attempt.
    async fn leave(&mut self, place: Request) {
        let left = tokio::select! {
            left = timeout(LEAVE_TIMEOUT, place.leave()) => left.is_ok_and(|left| left.is_ok()),
            _ = self.signals.next_termination() => false,
        };
        if !left {
            eprintln!(
                "annulus: the store has not confirmed that this command left the queue of the lock {}. It removes the command from the \
                 queue within {} s.",
                self.name,
                annulus_types::lock::PLACE_KEPT_MS / 1000
            );
        }
    }

    fn failure(&self, error: Error) -> Failure {
        match error {
            Error::LockHeld(held) => Failure::Conflict(format!("the lock {} is {held}", self.name)),
            Error::OutcomeUnknown { reason } => Failure::OutcomeUnknown(format!(
                "outcome unknown: {reason}\n  The lock {} may be held by `{}` until its lease ends, in at most {:?}.",
                self.name,
                self.owner,
                self.arguments.ttl + self.arguments.grace
            ))
            .see(troubleshooting::OUTCOME_UNKNOWN),
            error => error.into(),
        }
    }

    /// Returns the key that records the last success for `--once`.
    fn success_key(&self) -> Vec<u8> {
        [b"once/", &*input::name(&self.arguments.name)].concat()
    }

    /// Time since the last success, if that is not longer ago than `--once`.
    async fn last_success(&self) -> Result<Option<Duration>, Failure> {
        let Some(item) = self.client.get(self.success_key()).await? else { return Ok(None) };
        let ago = SUCCESS_KEPT.saturating_sub(item.ttl.unwrap_or_default());
        Ok(self.once.filter(|once| ago < *once).map(|_| ago))
    }

    /// Records a success with a fenced write. The key's remaining TTL shows how long ago it was.
    async fn remember_success(&self, lock: &Lock) {
        if self.once.is_none() {
            return;
        }
        let name = format!("{:032x}", rand::random::<u128>());
        let (ttl, fence, idempotency_key) = (Some(SUCCESS_KEPT), Some(lock.fence()), Some(name));
        // After the end of the lease, the store rejects the write.
        let deadline = Some(lease_timeout(lock));
        let options = PutOptions { ttl, fence, idempotency_key, deadline, ..PutOptions::default() };
        if let Err(error) = self.client.put_with(self.success_key(), self.owner.clone(), &options).await {
            eprintln!(
                "annulus: the success of {} may not have been recorded, so the command may run again: {error}",
                self.name
            );
        }
    }

    /// Sleeps for [`PAUSE`]. Fails on a termination signal.
    async fn pause(&mut self) -> Result<(), Failure> {
        tokio::select! {
            () = sleep(PAUSE) => Ok(()),
            signal = self.signals.next_termination() => Err(Failure::Code(code(signal))),
        }
    }

    /// Runs the command until it exits or the lock is lost. Releases the lock if it is still held.
    async fn run_under(&mut self, lock: Lock) -> Result<Ended, Failure> {
        let mut signalled = false;
        let mut running = match Running::start(self.arguments, &lock) {
            Ok(running) => running,
            Err(failure) => {
                self.release_lock(lock).await;
                return Err(failure);
            }
        };
        let report_interval = running.report_interval();
        let code = loop {
            let loss = tokio::select! {
                code = running.ended() => break code?,
                loss = lock.lost() => Some(loss),
                () = sleep(report_interval) => running.report(&lock),
                signal = self.signals.next() => {
                    signalled |= is_termination(signal);
                    running.forward(signal);
                    None
                }
            };
            if let Some(loss) = loss {
                running.end(&loss, &mut self.signals, &mut signalled).await?;
                return Ok(Ended::Lost { loss, signalled });
            }
        };
        let loss = lock.loss().or_else(|| running.report(&lock));
        if code == 0 && !signalled && loss.is_none() {
            self.remember_success(&lock).await;
        }
        let loss = self.release_lock(lock).await.or(loss);
        Ok(match loss {
            Some(loss) => Ended::Lost { loss, signalled },
            None => Ended::Exited { code, signalled },
        })
    }

    /// Releases the lock. Returns the cause if it had already been lost.
    async fn release_lock(&self, lock: Lock) -> Option<Loss> {
        let time = lease_timeout(&lock);
        let released = timeout(time, lock.release()).await.unwrap_or_else(|_| {
            let reason = "the store did not respond before the end of the lease".to_owned();
            Err(Error::Unavailable { reason, overloaded: false, attempts: 1 })
        });
        match released {
            Ok(()) => None,
            Err(Error::LockNotHeld(problem)) => Some(Loss::Refused(problem.to_string())),
            Err(error) => {
                let (name, ttl) = (&self.name, self.arguments.ttl + self.arguments.grace);
                eprintln!("annulus: the lock {name} could not be released: {error}. Its lease expires within {ttl:?}.");
                None
            }
        }
    }
}

/// Returns the timeout for requests under a lock. Waiting beyond the lease is pointless, and `--timeout` can be much
/// longer.
fn lease_timeout(lock: &Lock) -> Duration {
    lock.valid_for().max(LEAVE_TIMEOUT)
}

/// Whether the same request may get the lock later: the store was found, but it has no leader, or the response was lost.
fn is_retryable(error: &Error) -> bool {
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
