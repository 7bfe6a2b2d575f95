//! Reconciles the members in the map with the desired members while the store runs.
//!
//! ```text
//!  idle ◀── settled ── active ─▶ fetch statuses, plan ─▶ decide ─▶ store.json ─▶ send member list ─┐
//!    │                  ▲  ▲                                                                       │
//!    └──────────────────┘  └───────────────────────────── next round ──────────────────────────────┘
//!    a member restarted with a new id
//! ```
//!
//! # Invariants
//!
//! - A member list is saved before it is sent.
//! - A plan that is older than any member's map is ignored.
//! - This module never starts or stops a process. It leaves that to its caller.

use std::collections::BTreeSet;
use std::time::Duration;

use annulus_api::problem::Kind;
use annulus_client::admin::{Admin, Members};
use annulus_client::node::Nodes;
use annulus_client::{Client, Error};
use annulus_command::exit::Failure;
use annulus_command::membership;
use annulus_command::problem::kind_of;
use annulus_command::progress::PlanWatcher;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};

use crate::folder::{Folder, Store};
use crate::layout::Place;
use crate::target::{self, Statuses, Target, decide, is_behind};

/// Interval between rounds.
const ROUND: Duration = Duration::from_millis(200);
/// A notice is printed after this time without progress, and repeated at the same interval.
const STALL_NOTICE_AFTER: Duration = Duration::from_secs(60);
/// Time allowed for new processes to be found by the map leader and to catch up.
const JOIN_TIMEOUT: Duration = Duration::from_secs(30);
/// Backoff after a rejected change.
const REJECTION_BACKOFF: Duration = Duration::from_secs(10);

/// Drives the store toward the desired members and number of replicas.
#[derive(Debug)]
pub(crate) struct Reconciler<'a> {
    folder: &'a Folder,
    store: Store,
    /// The desired members.
    places: Vec<Place>,
    /// Desired number of replicas. `None` keeps the store's current value.
    replicas: Option<u32>,
    nodes: Nodes,
    admin: Admin,
    /// `None` while idle.
    progress: Option<PlanWatcher>,
    next: Instant,
    woken: Instant,
    /// Time of the last notice about missing progress.
    last_notice: Instant,
    /// Restarted members whose id may have changed.
    suspects: BTreeSet<u16>,
}

/// Result of one round.
#[derive(Debug, Default)]
pub(crate) struct Round {
    /// Member ids, by member number.
    pub(crate) ids: Vec<(u16, String)>,
    /// Processes that must be stopped and have their volumes set aside.
    pub(crate) discard: Vec<u16>,
    /// Whether the map lists exactly the desired members.
    pub(crate) map_matches: bool,
    /// Whether nothing is left to do.
    pub(crate) settled: bool,
}

impl<'a> Reconciler<'a> {
    pub(crate) fn new(
        client: &Client,
        folder: &'a Folder,
        store: Store,
        places: Vec<Place>,
        replicas: Option<u32>,
    ) -> Result<Self, Failure> {
        let known = store.members.iter().chain(&store.leaving).map(|member| member.admin_address.as_str());
        let admin = client.admin_at(known)?;
        let now = Instant::now();
        let (nodes, suspects) = (client.nodes(), BTreeSet::new());
        let (progress, next, woken, last_notice) = (None, now, now, now);
        Ok(Self { folder, store, places, replicas, nodes, admin, progress, next, woken, last_notice, suspects })
    }

    /// Returns whether `number` is a desired member.
    pub(crate) fn wants(&self, number: u16) -> bool {
        self.places.iter().any(|place| place.number == number)
    }

    /// Returns the number of desired members.
    pub(crate) fn count(&self) -> u16 {
        u16::try_from(self.places.len()).unwrap_or(u16::MAX)
    }

    /// Sets the desired members and, if given, the number of replicas.
    pub(crate) fn want(&mut self, places: Vec<Place>, replicas: Option<u32>) {
        self.places = places;
        self.replicas = replicas.or(self.replicas);
        self.wake();
    }

    /// Returns the time since reconciliation started.
    pub(crate) fn awake(&self) -> Duration {
        self.woken.elapsed()
    }

    /// Starts reconciling.
    pub(crate) fn wake(&mut self) {
        self.progress.get_or_insert_with(|| PlanWatcher::new(self.admin.clone(), 0));
        self.woken = Instant::now();
        self.last_notice = self.woken;
    }

    /// Schedules a check whether a restarted member still has the same id.
    pub(crate) fn suspect(&mut self, number: u16) {
        self.suspects.insert(number);
    }

    /// Runs the next round. Stays pending while there is nothing to do. Cancel safe.
    pub(crate) async fn round(&mut self, running: &[Place]) -> Result<Round, Failure> {
        sleep_until(self.next).await;
        self.next = Instant::now() + ROUND;
        if self.progress.is_none() {
            self.check_suspects(running).await;
            return Ok(Round::default());
        }
        let done = self.reconcile(running).await;
        if done.is_err() {
            self.next = Instant::now() + REJECTION_BACKOFF;
        }
        done
    }

    async fn reconcile(&mut self, running: &[Place]) -> Result<Round, Failure> {
        let reported = self.fetch_statuses(running).await;
        let Some(progress) = &mut self.progress else { return Ok(Round::default()) };
        let polled = progress.poll().await;
        if progress.stalled() > STALL_NOTICE_AFTER && self.last_notice.elapsed() > STALL_NOTICE_AFTER {
            self.last_notice = Instant::now();
            progress.println(&format!("Nothing has moved for a while: {}.", progress.progress_text()));
        }
        let plan = polled.map_err(plan_failure)?;
        let Some(plan) = plan.filter(|plan| !is_behind(plan, &reported)) else { return Ok(Round::default()) };
        let target = decide(&self.places, &reported, &self.store, &plan);
        let ids = reported.iter().map(|(number, status)| (*number, status.id.to_string())).collect();
        let all_known = target.members.len() == self.places.len();
        let replicas = target::replicas(self.replicas, &plan);
        if all_known {
            self.save(&target)?;
            // Fewer replicas come before fewer members, and more members before more replicas.
            let first = replicas.filter(|replicas| !target.needs_update || *replicas < plan.replication_factor);
            let is_changed = match first {
                Some(replicas) => self.resize(plan.epoch, replicas).await?,
                None => target.needs_update && self.send_members(plan.epoch, &target).await?,
            };
            if is_changed {
                // Check the result immediately.
                self.next = Instant::now();
            }
        }
        let map_matches = all_known && !target.needs_update && target.discard.is_empty();
        let settled = map_matches && target.leaving.is_empty() && plan.settled && replicas.is_none();
        if settled {
            self.sleep();
        }
        Ok(Round { ids, discard: target.discard, map_matches, settled })
    }

    /// Hides the progress bar while `write` runs.
    pub(crate) fn suspend(&self, write: impl FnOnce()) {
        match &self.progress {
            Some(progress) => progress.suspend(write),
            None => write(),
        }
    }

    /// Fetches the status of all processes concurrently. Omits those that do not respond.
    async fn fetch_statuses(&self, running: &[Place]) -> Statuses {
        let mut requests = JoinSet::new();
        for place in running.iter().cloned() {
            let nodes = self.nodes.clone();
            requests.spawn(async move {
                let status = nodes.status(&place.admin_address).await.ok()?;
                // Ignore an unrelated process on this port.
                (status.name == place.name).then_some((place.number, status))
            });
        }
        requests.join_all().await.into_iter().flatten().collect()
    }

    /// Saves the desired members. Must be called before they are sent to the store.
    fn save(&mut self, target: &Target) -> Result<(), Failure> {
        if self.store.members == target.members && self.store.leaving == target.leaving {
            return Ok(());
        }
        self.store.members.clone_from(&target.members);
        self.store.leaving.clone_from(&target.leaving);
        self.folder.write_store(&self.store)
    }

    /// Sends the member list. Returns `false` after a transient error, which the next round retries.
    async fn send_members(&self, epoch: u64, target: &Target) -> Result<bool, Failure> {
        let members = Members { epoch: Some(epoch), members: target.all.clone() };
        self.is_applied(self.admin.put_members(&members).await.map(drop))
    }

    /// Changes the number of replicas of each key, in the same way.
    async fn resize(&self, epoch: u64, replicas: u32) -> Result<bool, Failure> {
        self.is_applied(self.admin.set_replication_factor(replicas, Some(epoch)).await.map(drop))
    }

    /// Returns whether a change was applied. `false` means that a retry may succeed.
    fn is_applied(&self, changed: Result<(), Error>) -> Result<bool, Failure> {
        let Err(error) = changed else { return Ok(true) };
        let is_transient = match &error {
            Error::Unavailable { .. } | Error::OutcomeUnknown { .. } => true,
            Error::Conflict(problem) => match kind_of(problem) {
                Some(Kind::MapChanged | Kind::ChangeInProgress) => true,
                Some(Kind::MemberMismatch | Kind::QuorumAtRisk | Kind::FormatLevel) => {
                    self.woken.elapsed() < JOIN_TIMEOUT
                }
                _ => false,
            },
            _ => false,
        };
        if is_transient { Ok(false) } else { Err(membership::failure(error)) }
    }

    /// Starts reconciling if a restarted member has a new id.
    async fn check_suspects(&mut self, running: &[Place]) {
        if self.suspects.is_empty() {
            return std::future::pending().await;
        }
        let suspected = running.iter().filter(|place| self.suspects.contains(&place.number)).cloned();
        let suspected: Vec<Place> = suspected.collect();
        let reported = self.fetch_statuses(&suspected).await;
        for (number, status) in &reported {
            self.suspects.remove(number);
            if self.store.member(*number).is_none_or(|member| member.id != status.id.to_string()) {
                self.wake();
            }
        }
    }

    fn sleep(&mut self) {
        if let Some(progress) = self.progress.take() {
            progress.end();
        }
    }
}

fn plan_failure(error: Error) -> Failure {
    match error {
        Error::Refused(problem) if problem.status == 404 => Failure::Refused(
            "the members run a version that can't change the members of a store; start them with a newer one".into(),
        ),
        error => error.into(),
    }
}
