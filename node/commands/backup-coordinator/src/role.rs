//! The requests that read and change the role of a store.

use std::time::Duration;

use annulus_api::problem::Kind;
use annulus_api::role::{Role, RoleChange, RoleState, Step};
use annulus_backup::{Promotion, RoleLog};
use annulus_client::admin::Admin;

use crate::error::Error;

/// The lowest bits of a run are random, so that two commands never choose the same one.
const RANDOM_BITS: u32 = 20;
const NOT_FOUND: u16 = 404;
const CHECK_TIMEOUT: Duration = Duration::from_secs(2);

/// The right to change a store, until another command claims it.
pub(crate) struct Run<'a> {
    pub(crate) admin: &'a Admin,
    pub(crate) number: u64,
    /// The state after the latest step.
    pub(crate) state: RoleState,
}

/// Returns the role, or with `is_quick` that of the first partition.
pub(crate) async fn read(admin: &Admin, is_quick: bool) -> Result<RoleState, Error> {
    admin.role(is_quick).await.map_err(|error| match &error {
        annulus_client::Error::Refused(problem) | annulus_client::Error::Conflict(problem)
            if problem.status == NOT_FOUND || problem.kind() == Kind::UpdateUnfinished.slug() =>
        {
            Error::NoStandbys
        }
        _ => error.into(),
    })
}

/// Fails if the store is known not to be a primary. The requests of a transfer would be retried for a minute.
pub(crate) async fn check_primary(admin: &Admin) -> Result<(), Error> {
    match read(&admin.clone().with_deadline(CHECK_TIMEOUT), true).await {
        Ok(state) if state.role != Role::Primary => Err(Error::NotPrimary(state.role)),
        _ => Ok(()),
    }
}

impl<'a> Run<'a> {
    /// Starts a run after the one in `state`. This completes or takes back what earlier runs have left.
    pub(crate) async fn claim(admin: &'a Admin, state: &RoleState) -> Result<Self, Error> {
        let random = rand::random::<u64>() >> (u64::BITS - RANDOM_BITS) & !1;
        let number = ((state.run >> RANDOM_BITS) + 1) << RANDOM_BITS | random;
        Ok(Self { admin, number, state: admin.change_role(&RoleChange::new(number, Step::Claim)).await? })
    }

    pub(crate) async fn step(&mut self, step: Step) -> Result<(), Error> {
        self.change(&RoleChange::new(self.number, step)).await
    }

    pub(crate) async fn change(&mut self, change: &RoleChange) -> Result<(), Error> {
        self.state = self.admin.change_role(change).await?;
        Ok(())
    }
}

/// Returns the promotion that has replaced this store, unless the store has become a standby or a primary since then.
pub(crate) fn replacement<'a>(log: &'a RoleLog, state: &RoleState) -> Option<&'a Promotion> {
    let found = log.replacement(&state.cluster.0.to_string(), state.promoted_version);
    found.filter(|_| state.role != Role::Standby).map(|(_, promotion)| promotion)
}

/// Closes a store if the log has its replacement. Returns that promotion.
pub(crate) async fn close_if_replaced(
    admin: &Admin,
    log: &RoleLog,
    state: &RoleState,
) -> Result<Option<Promotion>, Error> {
    if replacement(log, state).is_none() {
        return Ok(None);
    }
    let mut state = read(admin, false).await?;
    if !(matches!(state.role, Role::HandedOver | Role::Replaced) && state.is_uniform) {
        // The claim prevents a concurrent promotion of this store.
        let mut run = Run::claim(admin, &state).await?;
        if let Some(promotion) = replacement(log, &run.state) {
            run.step(if promotion.hand_over.is_some() { Step::HandedOver } else { Step::Replaced }).await?;
        }
        state = run.state;
    }
    Ok(replacement(log, &state).cloned())
}
