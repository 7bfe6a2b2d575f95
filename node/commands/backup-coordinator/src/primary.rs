//! Decides whether a store may write to its archive, and stops its writes if a standby has replaced it.

use std::time::Duration;

use annulus_api::role::{Role, RoleState};
use annulus_backup::{Repository, RoleLog, Tail};
use tokio::time::sleep;

use crate::error::Error;
use crate::observer::{Event, Observer};
use crate::role::{self, close_if_replaced};
use crate::store::Store;

/// Interval at which an archiver reads the role of its store. It adds to the time of a switchover.
const ROLE_POLL: Duration = Duration::from_millis(200);

/// The archiver's knowledge of its store's role.
pub(crate) struct RoleCheck<'a> {
    store: &'a Store,
    observer: &'a dyn Observer,
    log: RoleLog,
    tail: Tail,
    /// The role at the last check.
    role: Role,
    /// Whether the store's release had roles at the last check.
    has_roles: bool,
}

/// The result of a check.
pub(crate) enum Duty {
    Archive,
    /// The store is closed at these versions, and needs one point after them.
    ArchiveLast(Vec<u64>),
    /// The store is not the primary.
    Wait,
}

impl<'a> RoleCheck<'a> {
    pub(crate) async fn new(
        store: &'a Store,
        repository: &Repository,
        observer: &'a dyn Observer,
    ) -> Result<Self, Error> {
        Ok(Self {
            store,
            observer,
            log: RoleLog::read(repository).await?,
            tail: Tail::new(repository),
            role: Role::Primary,
            has_roles: true,
        })
    }

    /// Reads the log and the role. Closes the store if the log has its replacement.
    pub(crate) async fn duty(&mut self) -> Result<Duty, Error> {
        let Self { store, observer, .. } = *self;
        self.log.refresh().await?;
        let state = self.state().await?;
        self.has_roles = state.is_some();
        let Some(mut state) = state else {
            // A store of an older release can't be closed. It has never been a standby.
            return match self.log.replacement(&store.id().await?, 0) {
                Some((_, promotion)) => Err(Error::AlreadyReplaced { successor: promotion.successor.clone() }),
                None => Ok(Duty::Archive),
            };
        };
        let promotion = close_if_replaced(&store.admin, &self.log, &state).await?;
        if promotion.is_some() || state.role == Role::HandingOver {
            state = role::read(&store.admin, false).await?;
        }
        if std::mem::replace(&mut self.role, state.role) != state.role {
            observer.notify(Event::RoleChanged { role: state.role, promotion: promotion.as_ref() });
        }
        Ok(match state.role {
            Role::HandingOver if state.is_uniform => Duty::ArchiveLast(state.closed_versions),
            Role::Primary | Role::HandingOver => Duty::Archive,
            Role::Standby | Role::HandedOver | Role::Replaced => Duty::Wait,
        })
    }

    /// Fails if the store is a promoted standby, and the repository belongs to a primary that it has not replaced. An archiver
    /// that has waited at a standby would otherwise stop the other followers after a drill.
    pub(crate) async fn check_not_copy(&mut self) -> Result<(), Error> {
        let Some(state) = self.state().await?.filter(|state| state.promoted_version > 0) else { return Ok(()) };
        self.log.refresh().await?;
        self.tail.refresh().await?;
        let (own, stores) = (state.cluster.0.to_string(), self.tail.stores(&self.log));
        let is_successor =
            self.log.promotions().any(|(_, it)| it.successor == own && it.version == state.promoted_version);
        let other = stores.iter().find(|(id, is_replaced)| **id != own && !**is_replaced && !is_successor);
        other.map_or(Ok(()), |(id, _)| Err(Error::CopyInArchive((*id).to_owned())))
    }

    /// Fails if the log has the replacement of the store. A later backup would be newer than those of its successor.
    pub(crate) async fn check_backup(&mut self) -> Result<(), Error> {
        if self.log.promotions().next().is_none() {
            return Ok(());
        }
        self.duty().await?;
        let Some(state) = self.state().await? else { return Ok(()) };
        let successor = role::replacement(&self.log, &state).map(|promotion| promotion.successor.clone());
        successor.map_or(Ok(()), |successor| Err(Error::AlreadyReplaced { successor }))
    }

    /// Whether the store was a primary at the last check, or could become one again by a cancellation.
    pub(crate) fn may_archive(&self) -> bool {
        matches!(self.role, Role::Primary | Role::HandingOver)
    }

    /// Returns when the store has another role than at the last check. During a switchover, it returns after a short time.
    pub(crate) async fn changed(&self) {
        loop {
            sleep(ROLE_POLL).await;
            let state = if self.has_roles { self.state().await.ok().flatten() } else { None };
            if state.is_some_and(|state| state.role != self.role || state.role == Role::HandingOver) {
                return;
            }
        }
    }

    /// Reads the first partition. Returns `None` for a store of an older release.
    async fn state(&self) -> Result<Option<RoleState>, Error> {
        match role::read(&self.store.admin, true).await {
            Err(Error::NoStandbys) => Ok(None),
            result => result.map(Some),
        }
    }
}
