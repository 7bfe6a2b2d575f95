//! Stops the writes of a primary for a planned switchover, or starts them again.
//!
//! ```text
//!  hand over   claim ─▶ entry `closing` ─▶ close ─▶ a point after that ─▶ entry `hand-over`, with the locks
//!  cancel      claim ─▶ entry `cancel` ─▶ open
//! ```
//!
//! # Invariants
//!
//! - Each command reads the log, then claims the store, and then appends. So of two concurrent commands, the other's entry stops
//!   one, or the later claim stops the earlier one's change of the store.
//! - The entry `hand-over` directly follows its own `closing`.
//! - A closed partition stores the run of a `closing`. So a command at another URL fails, and can't open the store.

use std::time::Duration;

use annulus_api::role::{Role, RoleState, Step};
use annulus_backup::{Moment, RoleEvent, RoleLog, Tail};
use annulus_client::record::Record;
use annulus_client::standby::Section;
use futures_util::stream::iter;
use futures_util::{StreamExt, TryStreamExt};
use tokio::time::sleep;

use crate::clocks::now_ms;
use crate::create::{Created, Writer};
use crate::error::Error;
use crate::observer::Event;
use crate::role::{self, Run, close_if_replaced};

/// Interval at which the archive is checked for the last point.
const POLL: Duration = Duration::from_millis(50);
/// If the archiver has written no last point after this time, the command writes a backup.
const PATIENCE: Duration = Duration::from_secs(15);
/// An archiver writes a point at least this often.
const MAX_INTERVAL_MS: u64 = 70_000;
/// Number of partitions whose locks are read at the same time.
const CONCURRENCY: usize = 32;

/// A primary, and the repository that its standby follows.
pub struct HandOver<'a> {
    writer: &'a Writer,
    log: RoleLog,
    tail: Tail,
    state: RoleState,
    id: String,
}

/// The result of a hand-over.
#[derive(Debug, Clone, Copy)]
pub struct HandedOver {
    /// Unix time of the last point.
    pub time_ms: u64,
    /// Number of held locks. `None` if an earlier command has handed over.
    pub locks: Option<usize>,
}

impl<'a> HandOver<'a> {
    /// Checks that the store is the primary of this repository. It changes the store only if a standby has replaced it.
    pub async fn new(writer: &'a Writer) -> Result<Self, Error> {
        let (admin, log) = (&writer.store.admin, RoleLog::read(&writer.repository).await?);
        let (state, mut tail) = (role::read(admin, false).await?, Tail::new(&writer.repository));
        if let Some(promotion) = close_if_replaced(admin, &log, &state).await? {
            return Err(Error::AlreadyReplaced { successor: promotion.successor });
        }
        if !matches!(state.role, Role::Primary | Role::HandingOver) {
            return Err(Error::NotPrimary(state.role));
        }
        tail.refresh().await?;
        let id = state.cluster.0.to_string();
        if !tail.stores(&log).contains_key(id.as_str()) {
            return Err(Error::OtherArchive(id));
        }
        check_switchover(&log, &state)?;
        Ok(Self { writer, log, tail, state, id })
    }

    /// Returns the id of the store.
    pub fn store(&self) -> &str {
        &self.id
    }

    /// Whether an archiver of the store writes to the repository.
    pub async fn has_archiver(&mut self) -> Result<bool, Error> {
        let is_recent = |newest: Moment| newest.time_ms + MAX_INTERVAL_MS > now_ms();
        Ok(self.tail.has_chain(&self.id)
            && !self.writer.store.admin.moments().await?.is_empty()
            && self.tail.newest(&self.id).await.is_ok_and(is_recent))
    }

    /// Closes the store, and archives its last point.
    pub async fn run(mut self) -> Result<HandedOver, Error> {
        if let (Role::HandingOver, Some(&RoleEvent::HandOver { point_ms, .. })) = (self.state.role, self.last_event()) {
            return Ok(HandedOver { time_ms: point_ms, locks: None });
        }
        // The search for the newest point lists all marks, so it precedes the time without writes.
        let has_archiver = self.has_archiver().await?;
        let mut run = self.claim().await?;
        self.append(RoleEvent::Closing { run: run.number }, &[]).await?;
        run.step(Step::HandingOver).await?;
        self.writer.observer.notify(Event::Closed);
        let (writer, closed) = (self.writer, &run.state.closed_versions);
        let backup = async {
            sleep(if has_archiver { PATIENCE } else { Duration::ZERO }).await;
            writer.observer.notify(Event::NoArchiver);
            let (Created::Written(backup) | Created::Existing(backup)) = writer.create(None, false).await?;
            Ok(backup.moment)
        };
        let last_point = async {
            tokio::select! {
                moment = self.archived_after(closed), if has_archiver => moment,
                moment = backup => moment,
            }
        };
        let (moment, locks) = tokio::try_join!(last_point, locks(&run))?;
        self.append(RoleEvent::HandOver { version: moment.highest_version(), point_ms: moment.time_ms }, &locks)
            .await?;
        Ok(HandedOver { time_ms: moment.time_ms, locks: Some(locks.len()) })
    }

    /// Opens the store again. Returns false if it had no switchover.
    pub async fn cancel(mut self) -> Result<bool, Error> {
        if self.state.role == Role::Primary && !matches!(self.last_event(), Some(RoleEvent::Closing { .. })) {
            return Ok(false);
        }
        let mut run = self.claim().await?;
        self.append(RoleEvent::Cancel, &[]).await?;
        run.step(Step::Open).await.map(|()| true)
    }

    fn last_event(&self) -> Option<&RoleEvent> {
        self.log.last_of(&self.id).map(|(_, entry)| &entry.event)
    }

    async fn claim(&self) -> Result<Run<'a>, Error> {
        let run = Run::claim(&self.writer.store.admin, &self.state).await?;
        check_switchover(&self.log, &run.state).map(|()| run)
    }

    async fn append(&mut self, event: RoleEvent, locks: &[Record]) -> Result<(), Error> {
        if self.log.append(&self.id, now_ms(), event, locks).await? {
            return Ok(());
        }
        match close_if_replaced(&self.writer.store.admin, &self.log, &self.state).await? {
            Some(promotion) => Err(Error::AlreadyReplaced { successor: promotion.successor }),
            None => Err(Error::LogChanged),
        }
    }

    /// Waits for a point that is later than the closing of each partition.
    async fn archived_after(&mut self, closed: &[u64]) -> Result<Moment, Error> {
        self.tail.search_again();
        loop {
            // After a failure, the command still writes its own backup.
            if let Ok(moment) = self.tail.newest_after_last(&self.id).await
                && moment.is_after(closed)
            {
                return Ok(moment);
            }
            sleep(POLL).await;
        }
    }
}

fn check_switchover(log: &RoleLog, state: &RoleState) -> Result<(), Error> {
    let is_known = state.role == Role::Primary || log.has_closing(&state.cluster.0.to_string(), state.closed_by);
    if is_known { Ok(()) } else { Err(Error::OtherSwitchover) }
}

/// Returns the held locks. A closed store grants none, so no other lock can be held later.
async fn locks(run: &Run<'_>) -> Result<Vec<Record>, Error> {
    let of_partition = async |(partition, leader): (u32, &String)| {
        let (admin, mut locks, mut next) = (run.admin.preferring(leader), Vec::new(), Some(String::new()));
        while let Some(from) = next {
            let page = admin.current_records(partition, Section::Locks, &from).await?;
            locks.extend(page.0);
            next = page.1;
        }
        Ok::<_, Error>(locks)
    };
    iter((0..).zip(&run.state.leaders)).map(&of_partition).buffer_unordered(CONCURRENCY).try_concat().await
}
