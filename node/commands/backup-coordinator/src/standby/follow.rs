//! Applies each new point of an archive to a standby.

use std::collections::BTreeSet;
use std::time::Duration;

use annulus_api::role::{Role, RoleState, StandbyPoint, Step};
use annulus_backup::{Advance, Cause, Moment, Position, Promotion, Repository, RoleEvent, RoleLog, Tail, Wanted};
use annulus_client::admin::Admin;
use tokio::time::{Instant, sleep};

use super::load::load;
use super::promotion::{finish, unfinished};
use crate::access::check_standby;
use crate::clocks::now_ms;
use crate::error::Error;
use crate::observer::{Event, Observer};
use crate::role::{self, Run, close_if_replaced};
use crate::store::Store;

/// The follower fails if all its attempts have failed for this time.
const FAIL_AFTER: Duration = Duration::from_secs(300);
/// A run counts as abandoned after this time without a request.
const ABANDONED_AFTER_MS: u64 = 1500;
/// The archive is polled this many times between two points, within these limits.
const POLLS_PER_INTERVAL: u32 = 5;
const MIN_POLL: Duration = Duration::from_millis(50);
const MAX_POLL: Duration = Duration::from_secs(2);
/// The assumed time between two points, until the follower has seen two.
const FIRST_INTERVAL: Duration = Duration::from_secs(1);
/// A chain counts as ended after this number of intervals without a point, plus [`CHAIN_SLACK`].
const CHAIN_INTERVALS: u32 = 2;
const CHAIN_SLACK: Duration = Duration::from_secs(10);
/// A promotion raises the versions by more than this.
pub(super) const PROMOTION_GAP: u64 = 1 << 31;

/// The choices of the user.
#[derive(Debug, Clone, Copy, Default)]
pub struct Options<'a> {
    /// The start of the primary's id. With it, the backups of other stores are ignored.
    pub store: Option<&'a str>,
    /// Whether a promotion follows. Other stores are then ignored, and no chain is waited for.
    pub is_for_promotion: bool,
    /// Only points of at least this age are applied, except for the first one.
    pub delay: Duration,
    /// Lets a store become a standby although it has writes that the archive may lack. It is the store's `promoted_version`, so
    /// that it does not apply to the writes after a later promotion.
    pub discards: Option<u64>,
}

/// Moves one standby through one repository.
pub struct Follower<'a> {
    admin: &'a Admin,
    pub(super) log: RoleLog,
    options: Options<'a>,
    observer: &'a dyn Observer,
    tail: Tail,
    /// Time between the last points of the archive.
    interval: Duration,
    advanced_at: Instant,
    own_run: u64,
    /// Set if the standby needs a full backup to leave this point.
    cause: Option<(Option<StandbyPoint>, Cause)>,
}

/// The result of one attempt.
pub(super) enum Progress {
    Advanced,
    /// The archive has no later point.
    AtEnd,
    /// Another command is changing the standby.
    Busy,
}

impl<'a> Follower<'a> {
    /// Reads the log of the repository.
    pub async fn new(
        store: &'a Store,
        repository: &Repository,
        options: Options<'a>,
        observer: &'a dyn Observer,
    ) -> Result<Self, Error> {
        let (admin, log, tail) = (&store.admin, RoleLog::read(repository).await?, Tail::new(repository));
        let (interval, advanced_at) = (FIRST_INTERVAL, Instant::now());
        Ok(Self { admin, log, options, observer, tail, interval, advanced_at, own_run: 0, cause: None })
    }

    /// Follows until the standby is promoted, or an error needs the user. `report` gets the point after each attempt that has worked.
    pub async fn run(&mut self, report: impl Fn(Option<&StandbyPoint>)) -> Result<(), Error> {
        let (mut failing_since, mut is_checked, mut has_waited) = (None, false, false);
        let mut was_standby = false;
        loop {
            let attempt = async {
                // The first partition is enough, unless another process or a failure may have left something unfinished.
                let state = role::read(self.admin, is_checked).await?;
                self.log.refresh().await?;
                if self.is_promoted(&state, was_standby).await? {
                    return Ok(None);
                }
                if let Some(point) = state.point.as_ref().filter(|_| !was_standby && self.own_run == 0) {
                    let is_continued = self.continues(point).await?;
                    self.observer.notify(Event::Resuming { time_ms: point.time_ms, is_continued });
                }
                was_standby |= state.point.is_some();
                let progress = self.advance(&state, !is_checked).await?;
                Ok::<_, Error>(Some((progress, state)))
            };
            let pause = match attempt.await {
                Ok(None) => return Ok(()),
                Ok(Some((progress, state))) => {
                    report(state.point.as_ref());
                    (failing_since, is_checked) = (None, !matches!(progress, Progress::Busy));
                    if matches!(progress, Progress::Advanced) {
                        continue;
                    }
                    if state.point.is_none()
                        && matches!(progress, Progress::AtEnd)
                        && !std::mem::replace(&mut has_waited, true)
                    {
                        self.observer.notify(Event::NoPointYet);
                    }
                    (self.interval / POLLS_PER_INTERVAL).clamp(MIN_POLL, MAX_POLL)
                }
                Err(error)
                    if error.is_temporary()
                        && failing_since.get_or_insert_with(Instant::now).elapsed() < FAIL_AFTER =>
                {
                    self.observer.notify(Event::FollowFailed(error));
                    is_checked = false;
                    MAX_POLL
                }
                Err(error) => return Err(error),
            };
            sleep(pause).await;
        }
    }

    /// Returns the store's latest promotion, if the log has it.
    pub(super) fn own_promotion(&self, state: &RoleState) -> Option<&Promotion> {
        let (own, version) = (state.cluster.0.to_string(), state.promoted_version);
        self.log.promotions().map(|(_, it)| it).find(|it| it.successor == own && it.version == version)
    }

    /// Whether the store was promoted, or the log has its unfinished promotion. Any other primary can still become a standby.
    pub(super) fn has_promotion(&self, state: &RoleState, was_standby: bool) -> bool {
        match state.role {
            Role::Primary => {
                was_standby || self.own_promotion(state).is_some() && role::replacement(&self.log, state).is_none()
            }
            Role::HandingOver => was_standby,
            _ => unfinished(&self.log, state).is_some(),
        }
    }

    /// Also finishes a promotion whose command has stopped.
    async fn is_promoted(&self, state: &RoleState, was_standby: bool) -> Result<bool, Error> {
        if !self.has_promotion(state, was_standby) {
            return Ok(false);
        }
        loop {
            let state = role::read(self.admin, false).await?;
            if state.role != Role::Standby {
                return Ok(true);
            }
            if state.idle_ms < ABANDONED_AFTER_MS {
                sleep(MIN_POLL).await;
                continue;
            }
            let mut run = Run::claim(self.admin, &state).await?;
            if let Some(promotion) = unfinished(&self.log, &run.state) {
                finish(&mut run, &self.log, promotion).await?;
            }
            return Ok(run.state.role != Role::Standby);
        }
    }

    /// Applies the next point. With `settles`, it also ends the unfinished work of earlier runs if there is no such point.
    pub(super) async fn advance(&mut self, state: &RoleState, settles: bool) -> Result<Progress, Error> {
        if state.role != Role::Standby {
            close_if_replaced(self.admin, &self.log, state).await?;
            let state = role::read(self.admin, false).await?;
            self.check_not_own_archive(&state).await?;
            self.check_entry(&state, None)?;
        }
        let cause = self.cause.as_ref().filter(|(point, _)| *point == state.point).map(|(_, cause)| *cause);
        let advance = self.find(state, cause).await;
        let result = match advance {
            Ok(None) if !(settles && state.next_point.is_some()) => return Ok(Progress::AtEnd),
            Ok(advance) => self.apply(state, advance.as_ref()).await,
            Err(error) => Err(error),
        };
        let Err(error) = result else { return result };
        if matches!(&error, Error::Store(error) if error.is_disk_full()) {
            return Err(Error::StandbyFull);
        }
        match error.conflict() {
            Some("interrupted") => return Ok(Progress::Busy),
            Some("mismatch") if cause != Some(Cause::Mismatch) => {
                self.cause = Some((state.point.clone(), Cause::Mismatch));
                return Ok(Progress::Busy);
            }
            _ => {}
        }
        // The archiver can delete old objects at any time, and a later backup also passes a damaged one.
        if let Error::Repository(damage) = &error
            && damage.unreadable_object().is_some()
            && cause.is_none()
            && self.find(state, Some(Cause::Damage)).await.is_ok_and(|advance| advance.is_some())
        {
            self.cause = Some((state.point.clone(), Cause::Damage));
            self.observer.notify(Event::FollowFailed(error));
            return Ok(Progress::Busy);
        }
        Err(error)
    }

    /// Returns the next point of the archive.
    pub(super) async fn find(&mut self, state: &RoleState, cause: Option<Cause>) -> Result<Option<Advance>, Error> {
        self.tail.refresh().await?;
        let delay_ms = u64::try_from(self.options.delay.as_millis()).unwrap_or(u64::MAX);
        let until_ms = if delay_ms == 0 { u64::MAX } else { now_ms().saturating_sub(delay_ms) };
        let after = state.point.as_ref().map(position);
        let Some(store) = self.primary(state, after.as_ref(), until_ms)? else { return Ok(None) };
        let is_handed_over =
            matches!(self.log.last_of(&store), Some((_, entry)) if matches!(entry.event, RoleEvent::HandOver { .. }));
        let has_chain = after.as_ref().is_some_and(|after| after.store == store && !after.chain.is_empty());
        let has_chain_ended = self.advanced_at.elapsed() > self.interval * CHAIN_INTERVALS + CHAIN_SLACK;
        let leaves_chain =
            !has_chain || cause.is_some() || self.options.is_for_promotion || has_chain_ended || is_handed_over;
        // A former primary must not return to the time before its own promotion.
        let outdated_version = self.own_promotion(state).map_or(0, |promotion| promotion.version);
        // If all backups are newer than the delay allows, the first copy takes the oldest one.
        let oldest_ms = self.tail.oldest_time_ms(&store, outdated_version).filter(|_| after.is_none());
        let until_ms = until_ms.max(oldest_ms.unwrap_or_default());
        let wanted = Wanted { store: &store, after: after.as_ref(), outdated_version, until_ms, leaves_chain };
        Ok(match cause {
            Some(cause) => self.tail.full(wanted, cause).await?,
            None => self.tail.next(wanted).await?,
        })
    }

    /// Whether a search of the whole archive finds a next point. The next attempt then finds it too.
    pub(super) async fn find_again(&mut self, state: &RoleState) -> Result<bool, Error> {
        self.tail.search_again();
        let is_found = self.find(state, None).await?.is_some();
        self.tail.search_again();
        Ok(is_found)
    }

    /// Whether a standby at this point follows this repository.
    pub(super) async fn continues(&mut self, point: &StandbyPoint) -> Result<bool, Error> {
        self.tail.refresh().await?;
        Ok(self.tail.continues(&position(point)).await?)
    }

    async fn check_not_own_archive(&mut self, state: &RoleState) -> Result<(), Error> {
        self.tail.refresh().await?;
        let (own, stores) = (state.cluster.0.to_string(), self.tail.stores(&self.log));
        let current = stores.iter().filter(|(_, is_replaced)| !**is_replaced).map(|(id, _)| *id);
        if state.role == Role::Primary && current.eq([own.as_str()]) { Err(Error::OwnArchive) } else { Ok(()) }
    }

    /// Fails if the standby is more open than its primary was at the standby's point. With `includes_newest`, it
    /// also checks the newest point. Damaged objects don't prevent a promotion.
    pub(super) async fn check_not_more_open(&mut self, state: &RoleState, includes_newest: bool) -> Result<(), Error> {
        let Some(point) = state.point.as_ref().map(position) else { return Ok(()) };
        if state.is_authenticated && state.open_namespaces.is_empty() {
            return Ok(());
        }
        let check = |moment: Result<Option<Moment>, annulus_backup::Error>| match moment {
            Ok(Some(moment)) => check_standby(state, &moment.audience),
            Err(error) if error.is_temporary() => Err(error.into()),
            _ => Ok(()),
        };
        check(self.tail.refresh().await.map(|()| None))?;
        check(self.tail.moment_at(&point).await)?;
        if !includes_newest {
            return Ok(());
        }
        check(match self.tail.newest(&point.store).await {
            Err(error) if !error.is_temporary() => Ok(self.tail.newest_backup(&point.store).cloned()),
            newest => newest.map(Some),
        })
    }

    /// Returns the id of the store to follow: that of the standby's point, or its successor.
    fn primary(&self, state: &RoleState, after: Option<&Position>, until_ms: u64) -> Result<Option<String>, Error> {
        let (own, stores) = (state.cluster.0.to_string(), self.tail.stores(&self.log));
        let mut current: BTreeSet<&str> =
            stores.iter().filter(|(id, is_replaced)| !**is_replaced && **id != own).map(|it| *it.0).collect();
        let is_chosen = |id: &str| self.options.store.is_none_or(|start| id.starts_with(start));
        let list = |ids: &BTreeSet<&str>| Vec::from_iter(ids.iter().copied()).join(", ");
        let Some(after) = after else {
            let all = stores.keys().copied().collect();
            current.retain(|id| is_chosen(id));
            return match (current.len(), self.options.store) {
                (0, Some(_)) if !stores.keys().any(|id| is_chosen(id)) && !stores.is_empty() => {
                    Err(Error::SeveralStores(list(&all)))
                }
                (0 | 1, _) => Ok(current.first().map(|id| (*id).to_owned())),
                _ => Err(Error::SeveralStores(list(&current))),
            };
        };
        let (mut store, mut version, mut wanted) = (after.store.as_str(), after.version, after.store.as_str());
        while let Some((entry, promotion)) = self.log.replacement(store, version) {
            (store, version) = (&promotion.successor, promotion.version);
            current.remove(store);
            wanted = if entry.time_ms <= until_ms { store } else { wanted };
        }
        current.remove(after.store.as_str());
        // The option stays the same after a promotion, so it can name an earlier or a later primary.
        let promoted = self.log.promotions().flat_map(|(entry, promotion)| [&entry.store, &promotion.successor]);
        let is_known = promoted.chain([&after.store]).any(|id| is_chosen(id));
        match self.options.store {
            None if !current.is_empty() && !self.options.is_for_promotion => {
                Err(Error::ForeignStore { primary: store.to_owned(), others: list(&current) })
            }
            Some(_) if !is_known || current.iter().any(|id| is_chosen(id)) => {
                Err(Error::OtherPrimary(store.to_owned()))
            }
            _ => Ok(Some(wanted.to_owned())),
        }
    }

    /// Returns whether the store must give up its data to become a standby. `version` is that of the first point.
    fn check_entry(&self, state: &RoleState, version: Option<u64>) -> Result<bool, Error> {
        let is_of_successor = version.is_none_or(|version| version > state.version + PROMOTION_GAP);
        let discards = self.options.discards == Some(state.promoted_version);
        match state.role {
            Role::Standby => Ok(discards),
            _ if discards => Ok(true),
            Role::Primary if state.bytes == 0 && state.promoted_version == 0 => Ok(false),
            Role::HandedOver if is_of_successor => Ok(true),
            role => Err(Error::HasOwnWrites { role, consent: state.promoted_version }),
        }
    }

    /// `planned` is the state for which the advance was chosen.
    async fn apply(&mut self, planned: &RoleState, advance: Option<&Advance>) -> Result<Progress, Error> {
        let state = role::read(self.admin, false).await?;
        if state.role == Role::Standby
            && state.run != self.own_run
            && state.idle_ms < ABANDONED_AFTER_MS
            && state.next_point.is_some()
        {
            return Ok(Progress::Busy);
        }
        if state.role != planned.role || state.promoted_version != planned.promoted_version {
            return Ok(Progress::Busy);
        }
        advance.map_or(Ok(()), |advance| check_standby(&state, advance.audience()))?;
        let mut run = Run::claim(self.admin, &state).await?;
        self.own_run = run.number;
        if run.state.point != planned.point || run.state.promoted_version != planned.promoted_version {
            // A recovery has changed some partitions if only the first one has a point.
            return if run.state.point.is_none() && run.state.role == Role::Standby {
                run.step(Step::Enter).await.map(|()| Progress::Busy)
            } else {
                Ok(Progress::Busy)
            };
        }
        let Some(advance) = advance else { return Ok(Progress::AtEnd) };
        if run.state.point.is_none() {
            let discards = self.check_entry(&run.state, Some(advance.position.version))?;
            run.step(if discards { Step::EnterDiscarding } else { Step::Enter }).await?;
        }
        if let Some((backup, cause)) = advance.backup() {
            self.observer.notify(Event::Comparing { backup, cause, is_empty: run.state.bytes == 0 });
        }
        let before_ms = run.state.point.as_ref().map(|point| point.time_ms);
        load(&mut run, advance, self.observer).await?;
        let time_ms = advance.position.time_ms;
        match before_ms.filter(|_| advance.backup().is_none()) {
            Some(before_ms) => {
                self.interval = Duration::from_millis(time_ms.saturating_sub(before_ms) / advance.marks() as u64)
            }
            None => self.observer.notify(Event::Following { time_ms }),
        }
        self.advanced_at = Instant::now();
        Ok(Progress::Advanced)
    }
}

fn position(point: &StandbyPoint) -> Position {
    let &StandbyPoint { store, ref chain, number, time_ms, version, elapsed_ms: _ } = point;
    Position { store: store.0.to_string(), chain: chain.clone(), number, time_ms, version }
}
