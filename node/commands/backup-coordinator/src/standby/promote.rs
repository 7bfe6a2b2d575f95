//! Makes a standby a primary: plan ─▶ the missing points ─▶ claim ─▶ an entry in the log ─▶ the locks ─▶ promote.

use std::time::Duration;

use annulus_api::role::{Role, RoleChange, RoleState, StandbyPoint, Step};
use annulus_backup::{Promotion, Repository, RoleEvent, RoleLog, Surprise, Target, estimate_version};
use tokio::time::sleep;

use super::follow::{Follower, Options, PROMOTION_GAP, Progress};
use super::promotion::{finish, unfinished};
use crate::clocks::now_ms;
use crate::error::Error;
use crate::observer::{Event, Observer};
use crate::role::{self, Run};
use crate::store::Store;

/// The distance that a restore also keeps above its floor.
const VERSION_GAP: u64 = 1 << 32;
/// Delay while the follower is applying a point.
const BUSY_DELAY: Duration = Duration::from_millis(50);
/// Interval at which a waiting promotion reads the log. It adds to the time of a switchover.
const LOG_POLL: Duration = Duration::from_millis(250);
/// Number of attempts that other commands may interrupt.
const ATTEMPTS: usize = 10;

/// The choices of the user.
#[derive(Debug, Clone, Copy, Default)]
pub struct Wish {
    /// The store becomes a copy, and the primary continues.
    pub is_separate: bool,
    /// All points of the archive are applied first.
    pub is_latest: bool,
    /// The promotion fails unless the primary has handed over.
    pub needs_hand_over: bool,
}

/// The effect that a promotion will have.
#[derive(Debug, Clone)]
pub struct Plan {
    /// The id of the old primary.
    pub primary: String,
    /// Unix time of the point.
    pub time_ms: u64,
    /// Whether the primary has handed over at that point.
    pub is_planned: bool,
    /// Whether the primary has begun a switchover, and has not archived its last point.
    pub is_closing: bool,
    /// Unix time of the archive's newest point, if that is later.
    pub newest_ms: Option<u64>,
}

/// The result of a promotion.
#[derive(Debug, Clone, Copy)]
pub struct Promoted {
    /// Unix time of the point.
    pub time_ms: u64,
    /// All new versions, tokens and revisions are higher.
    pub version: u64,
    pub is_planned: bool,
}

/// Promotes one standby.
pub struct Promoter<'a> {
    store: &'a Store,
    /// Only a separate copy can do without it.
    archive: Option<(&'a Repository, Follower<'a>)>,
    wish: Wish,
    observer: &'a dyn Observer,
}

impl<'a> Promoter<'a> {
    /// Reads the log of the repository.
    pub async fn new(
        store: &'a Store,
        repository: Option<&'a Repository>,
        wish: Wish,
        observer: &'a dyn Observer,
    ) -> Result<Self, Error> {
        let mut archive = None;
        if let Some(repository) = repository {
            // A foreign store in the archive must not prevent a promotion.
            let options = Options { is_for_promotion: true, ..Options::default() };
            match Follower::new(store, repository, options, observer).await {
                Err(Error::Repository(error)) if wish.is_separate && !wish.is_latest => {
                    observer.notify(Event::Surprise(&Surprise::NotRecorded(error)));
                }
                follower => archive = Some((repository, follower?)),
            }
        }
        Ok(Self { store, archive, wish, observer })
    }

    /// Returns the effect of [`Self::run`], or `None` if the store was promoted earlier. Changes nothing.
    pub async fn plan(&mut self) -> Result<Option<Plan>, Error> {
        let state = role::read(&self.store.admin, false).await?;
        if state.role == Role::Primary && state.promoted_version > 0 {
            return Ok(None);
        }
        let point = point_of(&state)?;
        let primary = point.store.0.to_string();
        let mut plan = Plan { primary, time_ms: point.time_ms, is_planned: false, is_closing: false, newest_ms: None };
        let Some((repository, follower)) = &mut self.archive else { return Ok(Some(plan)) };
        let log = &follower.log;
        if let Some(promotion) = unfinished(log, &state) {
            return Ok(Some(Plan { is_planned: promotion.hand_over.is_some(), ..plan }));
        }
        if let Some((_, _, point_ms)) = check(log, point, self.wish)? {
            return Ok(Some(Plan { time_ms: point_ms.max(point.time_ms), is_planned: true, ..plan }));
        }
        plan.is_closing =
            log.last_of(&plan.primary).is_some_and(|(_, entry)| matches!(entry.event, RoleEvent::Closing { .. }));
        // The entry must be in the repository that the primary reads.
        if !self.wish.is_separate && !follower.continues(point).await? {
            return Err(Error::NotFollowed(plan.primary));
        }
        match follower.check_not_more_open(&state, true).await {
            Err(Error::Repository(_)) if self.wish.is_separate => {}
            checked => checked?,
        }
        let newest_ms = async {
            let Some(_) = follower.find(&state, None).await? else { return Ok(None) };
            Ok::<_, Error>(Some(repository.resolve_in(Some(&plan.primary), &Target::Latest).await?.time_ms))
        };
        match (newest_ms.await, self.wish.is_latest) {
            (newest_ms, true) => plan.time_ms = newest_ms?.unwrap_or(plan.time_ms),
            // Damage after the standby's point must not prevent its promotion.
            (newest_ms, false) => plan.newest_ms = newest_ms.ok().flatten(),
        }
        Ok(Some(plan))
    }

    /// Waits until the store has a point and its primary has handed over, and then promotes it. `announce` gets each plan before it
    /// runs. Returns `None` if another command has promoted the store.
    pub async fn run_after_hand_over(&mut self, announce: impl Fn(&Plan)) -> Result<Option<Promoted>, Error> {
        let (mut was_standby, mut is_reported) = (false, false);
        loop {
            let attempt = async {
                let state = role::read(&self.store.admin, true).await?;
                was_standby |= state.point.is_some();
                self.check_hand_over(&state, was_standby).await?;
                let Some(plan) = self.plan().await? else { return Ok(None) };
                announce(&plan);
                is_reported = false;
                self.run(&plan).await.map(Some)
            };
            match attempt.await {
                // A cancellation causes the first two errors. The follower ends the others.
                Err(Error::NoHandOver | Error::LogChanged | Error::FirstCopyUnfinished | Error::NotStandby(_)) => {}
                Err(error) if error.conflict() == Some("interrupted") => {}
                result => return result,
            }
            if !std::mem::replace(&mut is_reported, true) {
                self.observer.notify(Event::AwaitingHandOver);
            }
            sleep(LOG_POLL).await;
        }
    }

    /// Fails unless the log has the hand-over or the promotion. It sends one request to the repository.
    async fn check_hand_over(&mut self, state: &RoleState, was_standby: bool) -> Result<(), Error> {
        let Some((_, follower)) = &mut self.archive else { return Err(Error::NoHandOver) };
        follower.log.refresh().await?;
        if follower.has_promotion(state, was_standby) {
            return Ok(());
        }
        check(&follower.log, point_of(state)?, self.wish)?.map(drop).ok_or(Error::NoHandOver)
    }

    /// Returns the store's latest promotion, if the repository has a record of it.
    pub async fn earlier(&self) -> Result<Option<Promoted>, Error> {
        let Some((repository, follower)) = &self.archive else { return Ok(None) };
        let state = role::read(&self.store.admin, true).await?;
        if let Some(&Promotion { version, point_ms, hand_over, .. }) = follower.own_promotion(&state) {
            return Ok(Some(Promoted { time_ms: point_ms, version, is_planned: hand_over.is_some() }));
        }
        // An unreadable record must not let the repetition of a successful command fail.
        let time_ms = repository.recorded_point_ms(state.promoted_version).await.ok().flatten();
        Ok(time_ms.map(|time_ms| Promoted { time_ms, version: state.promoted_version, is_planned: false }))
    }

    /// Promotes the standby. The point is that of the plan, or a later one if a follower has applied it since then.
    pub async fn run(&mut self, plan: &Plan) -> Result<Promoted, Error> {
        // A cancellation after the plan must not lead to a promotion that loses writes.
        self.wish.needs_hand_over |= plan.is_planned;
        for _ in 1..ATTEMPTS {
            match self.attempt(plan).await {
                Err(error) if error.conflict() == Some("interrupted") => sleep(BUSY_DELAY).await,
                result => return result,
            }
        }
        self.attempt(plan).await
    }

    async fn attempt(&mut self, plan: &Plan) -> Result<Promoted, Error> {
        let mut run = Run::claim(&self.store.admin, &self.catch_up(plan).await?).await?;
        let (state, is_planned) = (run.state.clone(), plan.is_planned);
        if state.role == Role::Primary && state.promoted_version > 0 {
            return Ok(Promoted { time_ms: plan.time_ms, version: state.promoted_version, is_planned });
        }
        let (point, time_ms) = (point_of(&state)?, now_ms());
        let mut floor = estimate_version(point.version, point.time_ms, time_ms).max(state.version);
        let log = match &mut self.archive {
            Some((_, follower)) if unfinished(&follower.log, &state).is_some() => &follower.log,
            Some((repository, follower)) if !self.wish.is_separate => {
                floor = repository.floor_of_all(time_ms).await?.max(floor);
                follower.log.refresh().await?;
                let hand_over =
                    check(&follower.log, point, self.wish)?.filter(|(_, version, _)| point.version >= *version);
                if hand_over.is_none() && self.wish.needs_hand_over {
                    return Err(Error::NoHandOver);
                }
                if let Some((number, ..)) = hand_over {
                    // After the entry, damaged locks would leave both stores without writes.
                    follower.log.locks(number).await?;
                }
                let (successor, hand_over) = (state.cluster.0.to_string(), hand_over.map(|(number, ..)| number));
                let promotion =
                    Promotion { successor, version: floor + VERSION_GAP, point_ms: point.time_ms, hand_over };
                repository.record_floor(&point.chain, point.time_ms, floor, time_ms).await?;
                if !follower.log.append(&plan.primary, time_ms, RoleEvent::Promotion(promotion), &[]).await? {
                    return Err(Error::LogChanged);
                }
                &follower.log
            }
            _ => return self.separate(run, point, floor).await,
        };
        let promotion = unfinished(log, &state).ok_or(Error::LogChanged)?;
        finish(&mut run, log, promotion).await?;
        Ok(Promoted { time_ms: point.time_ms, version: promotion.version, is_planned: promotion.hand_over.is_some() })
    }

    /// Promotes without an entry in the log. Like a restore, it reserves its versions if it can.
    async fn separate(&self, mut run: Run<'_>, point: &StandbyPoint, mut floor: u64) -> Result<Promoted, Error> {
        if let Some((repository, _)) = &self.archive {
            let reserved = async {
                floor = repository.floor_of_all(now_ms()).await?.max(floor);
                repository.record_floor(&point.chain, point.time_ms, floor, now_ms()).await
            };
            if let Err(error) = reserved.await {
                self.observer.notify(Event::Surprise(&Surprise::NotRecorded(error)));
            }
        }
        let version = floor + VERSION_GAP;
        run.change(&RoleChange { version: Some(version), ..RoleChange::new(run.number, Step::Promote) }).await?;
        Ok(Promoted { time_ms: point.time_ms, version, is_planned: false })
    }

    /// Applies the points that the plan needs, or waits while a follower does. Returns the state after them.
    async fn catch_up(&mut self, plan: &Plan) -> Result<RoleState, Error> {
        loop {
            let state = role::read(&self.store.admin, false).await?;
            let (Some((_, follower)), Some(point)) = (&mut self.archive, &state.point) else { return Ok(state) };
            follower.log.refresh().await?;
            if unfinished(&follower.log, &state).is_some() {
                return Ok(state);
            }
            let is_behind = match check(&follower.log, point, self.wish)? {
                Some((_, version, _)) => point.version < version,
                None => point.time_ms < plan.time_ms,
            };
            if !is_behind {
                // The plan has checked the archive, unless it has a hand-over.
                if plan.is_planned {
                    follower.check_not_more_open(&state, false).await?;
                }
                return Ok(state);
            }
            match follower.advance(&state, false).await? {
                Progress::Advanced => {}
                Progress::Busy => sleep(BUSY_DELAY).await,
                Progress::AtEnd if follower.find_again(&state).await? => sleep(BUSY_DELAY).await,
                Progress::AtEnd => return Err(Error::PointMissing { time_ms: plan.time_ms }),
            }
        }
    }
}

fn point_of(state: &RoleState) -> Result<&StandbyPoint, Error> {
    match state.role {
        Role::Standby => state.point.as_ref().ok_or(Error::FirstCopyUnfinished),
        role => Err(Error::NotStandby(role)),
    }
}

/// Checks that the log allows the promotion of a point. Returns the number, the version and the time of its hand-over.
fn check(log: &RoleLog, point: &StandbyPoint, wish: Wish) -> Result<Option<(u64, u64, u64)>, Error> {
    let primary = point.store.0.to_string();
    if wish.is_separate {
        return Ok(None);
    }
    if let Some((_, promotion)) = log.replacement(&primary, point.version) {
        return Err(Error::AlreadyReplaced { successor: promotion.successor.clone() });
    }
    match log.last_of(&primary).map(|(number, entry)| (number, &entry.event)) {
        // A point far above it is from a later time of that store as a primary.
        Some((number, &RoleEvent::HandOver { version, point_ms })) if point.version < version + PROMOTION_GAP => {
            Ok(Some((number, version, point_ms)))
        }
        _ if wish.needs_hand_over => Err(Error::NoHandOver),
        _ => Ok(None),
    }
}
