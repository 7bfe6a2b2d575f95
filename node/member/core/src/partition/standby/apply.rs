//! Applies the commands that change the role of a partition, or load a point.

use annulus_types::id::MomentId;
use annulus_types::key::{Key, MAX_TTL_MS};
use annulus_types::record::{Content, Record};
use bytes::Bytes;

use crate::bugs::{Bug, planted, tunable};
use crate::codec;
use crate::partition::command::Change;
use crate::partition::context::Context;
use crate::partition::keys::Keys;
use crate::partition::keyspace::Planned;
use crate::partition::keyspace::directory::Directory;
use crate::partition::keyspace::follow::Follower;
use crate::partition::lock::apply::Locks;
use crate::partition::moment::apply::Moments;
use crate::partition::moment::{Saved, read_saved};
use crate::partition::record::{ROLE, Value};
use crate::partition::restore::apply::Restore;
use crate::partition::standby::codec::{RECORD, Stored};
use crate::partition::standby::command::{Action, CLOCK_LEAD_MS, Command, Point, Reason, Role, Stage};
use crate::partition::table::{Error, Table};

/// The role of a partition.
#[derive(Debug, Clone)]
pub(crate) struct Standby {
    stored: Stored,
    /// The partition clock at the latest command of the current run. It is not stored, and no entry depends on it.
    active_ms: u64,
}

/// The parts of a partition that a command can change.
pub(crate) struct Parts<'a> {
    pub(crate) context: Context<'a>,
    /// The partition clock.
    pub(crate) clock_ms: &'a mut u64,
    pub(crate) keys: &'a mut Keys,
    pub(crate) keyspaces: &'a mut Directory,
    pub(crate) locks: &'a mut Locks,
    pub(crate) moments: &'a mut Moments,
    pub(crate) restore: &'a mut Restore,
    pub(crate) has_open_txns: bool,
}

impl Standby {
    pub(crate) fn load(table: Table<'_>, clock_ms: u64) -> Result<Self, Error> {
        Ok(Self { stored: table.read(&[ROLE], |bytes| RECORD.decode(bytes))?.unwrap_or_default(), active_ms: clock_ms })
    }

    pub(crate) fn role(&self) -> &Role {
        &self.stored.role
    }

    pub(crate) fn run(&self) -> u64 {
        self.stored.run
    }

    pub(crate) fn promoted_version(&self) -> u64 {
        self.stored.promoted_version
    }

    pub(crate) fn active_ms(&self) -> u64 {
        self.active_ms
    }

    /// Returns the clock of the point that is being loaded, or else that of the last one.
    pub(crate) fn point_clock_ms(&self) -> Option<u64> {
        let point = self.role().next().map(|(point, _)| point).or(self.role().point())?;
        Some(self.stored.first_clock_ms.saturating_add(point.elapsed_ms))
    }

    /// Panics if the role differs from its record, or a point is not readable.
    pub(crate) fn check(&self, table: Table<'_>, moments: &Moments, clock_ms: u64) -> Result<(), Error> {
        assert_eq!(Self::load(table, 0)?.stored, self.stored, "the role matches its record");
        let sealed = self.role().next().filter(|(_, stage)| *stage == Stage::Sealed).map(|(point, _)| point);
        for point in self.role().point().into_iter().chain(sealed) {
            assert!(moments.readable(point.id, clock_ms).is_some(), "a point is readable");
        }
        assert!(self.role().is_standby() || moments.pinned().next().is_none(), "only a standby has points");
        Ok(())
    }

    pub(crate) fn apply(&mut self, parts: &mut Parts<'_>, Command { run, action }: Command) -> Result<(), Error> {
        let is_claim = action == Action::Claim && run > self.stored.run;
        let is_late_load = action.added_bytes().is_some() && planted(Bug::StandbyAcceptsEarlierRun);
        if run != self.stored.run && !is_claim && !is_late_load {
            return Ok(());
        }
        self.active_ms = parts.context.clock_ms();
        let stage_of = |id| self.role().next().filter(|(point, _)| point.id == id).map(|(_, stage)| *stage);
        let is_loading = stage_of(MomentId(self.stored.run)) == Some(Stage::Loading);
        let has_new_point = self.role().point().is_some_and(|point| point.id == MomentId(run));
        let is_at_point = self.role().is_at_point();
        let clock_ms = self.point_clock_ms().unwrap_or_default();
        match action {
            Action::Keys(records) if is_loading => return parts.load_keys(records, clock_ms),
            Action::Rows(name, rows) if is_loading => {
                let Some(planned) = self.stored.keyspaces.iter().find(|it| it.name == name) else { return Ok(()) };
                return parts.follower().write_rows(planned, &rows, clock_ms);
            }
            Action::Locks(records) if is_at_point => return parts.locks.import(&mut parts.context, records, clock_ms),
            Action::Claim if is_claim => self.stored.run = run,
            Action::Close(reason) if !parts.restore.progress().is_unfinished() => self.close(parts, reason)?,
            Action::Open if matches!(self.role(), Role::Closed { .. }) => {
                (self.stored.role, self.stored.run) = (Role::Primary, run | 1);
            }
            Action::Enter if *self.role() != Role::Primary && !has_new_point && stage_of(MomentId(run)).is_none() => {
                self.enter(parts)?;
            }
            Action::Begin { point, keyspaces } if !has_new_point && stage_of(MomentId(run)).is_none() => {
                self.begin(parts, Point { id: MomentId(run), ..point }, keyspaces);
            }
            Action::Seal if is_loading => self.seal(parts, clock_ms),
            Action::Commit(id) if stage_of(id) == Some(Stage::Sealed) => self.commit(parts),
            Action::Undo(id) if stage_of(id).is_some() => self.undo(parts)?,
            Action::Promote(version) if is_at_point => self.promote(parts, version, clock_ms),
            _ => return Ok(()),
        }
        parts.context.put(Bytes::from_static(&[ROLE]), RECORD.encode(&self.stored));
        Ok(())
    }

    fn close(&mut self, parts: &mut Parts<'_>, reason: Reason) -> Result<(), Error> {
        let (version, run) = match *self.role() {
            Role::Primary => (parts.context.version(), self.stored.run),
            Role::Closed { version, run, .. } => (version, run),
            Role::Standby { .. } => return Ok(()),
        };
        self.stored.role = Role::Closed { reason, version, run };
        if parts.locks.waiting() > 0 && !planted(Bug::ClosedStoreGrantsLocks) {
            parts.locks.clear_queues(&mut parts.context)?;
        }
        Ok(())
    }

    /// Keeps the keys, so that the first point needs only their differences.
    fn enter(&mut self, parts: &mut Parts<'_>) -> Result<(), Error> {
        if parts.has_open_txns || parts.locks.remove_some(&mut parts.context)? {
            return Ok(());
        }
        parts.moments.end_pinned(&mut parts.context, None);
        parts.follower().remove_all();
        let Stored { run, promoted_version, .. } = self.stored;
        let first_clock_ms = parts.context.clock_ms().max(self.point_clock_ms().unwrap_or_default());
        let (role, first_clock_ms) =
            (Role::Standby { point: None, next: None }, first_clock_ms.saturating_add(CLOCK_LEAD_MS));
        self.stored = Stored { run, role, promoted_version, first_clock_ms, ..Stored::default() };
        Ok(())
    }

    /// An interrupted first copy has nothing to take back, so the new point replaces it.
    fn begin(&mut self, parts: &mut Parts<'_>, new: Point, keyspaces: Vec<Planned>) {
        let Role::Standby { point, next } = &mut self.stored.role else { return };
        if point.is_some() && next.is_some() {
            return;
        }
        parts.moments.end_pinned(&mut parts.context, point.as_ref().map(|point| point.id));
        parts.follower().begin(&keyspaces);
        (*next, self.stored.keyspaces) = (Some((new, Stage::Loading)), keyspaces);
    }

    fn seal(&mut self, parts: &mut Parts<'_>, clock_ms: u64) {
        let Role::Standby { next: Some((point, stage)), .. } = &mut self.stored.role else { return };
        if !parts.follower().matches(&self.stored.keyspaces) {
            *stage = Stage::Mismatch;
            return;
        }
        *stage = Stage::Sealed;
        parts.moments.pin(&mut parts.context, point.id, clock_ms);
    }

    /// The previous point stays readable until the next `Begin`, for the listings that are running.
    fn commit(&mut self, parts: &mut Parts<'_>) {
        let Role::Standby { point, next } = &mut self.stored.role else { return };
        let Some((new, _)) = next.take() else { return };
        parts.follower().commit(&std::mem::take(&mut self.stored.keyspaces));
        parts.keyspaces.capture(&mut parts.context, new.id);
        parts.raise_versions(new.version);
        *point = Some(new);
    }

    fn undo(&mut self, parts: &mut Parts<'_>) -> Result<(), Error> {
        let Role::Standby { point: Some(point), next } = &mut self.stored.role else { return Ok(()) };
        next.iter_mut().for_each(|(_, stage)| *stage = Stage::Undoing);
        parts.moments.end_pinned(&mut parts.context, Some(point.id));
        let (saved, rest) = read_saved(parts.context.table(), point.id, &self.stored.undo_from, tunable(1024, 3))?;
        for saved in saved.into_iter().filter(|_| !planted(Bug::PromotionKeepsPartOfPoint)) {
            match saved {
                Saved::Value { key, record } => parts.restore_value(key, record)?,
                Saved::OfKeyspace { key, record } => parts.follower().undo(&key, &record)?,
            }
        }
        if rest.is_none() {
            parts.follower().begin(&[]);
            (*next, self.stored.keyspaces) = (None, Vec::new());
        }
        self.stored.undo_from = rest.unwrap_or_default();
        Ok(())
    }

    fn promote(&mut self, parts: &mut Parts<'_>, promoted_version: u64, clock_ms: u64) {
        let above = if planted(Bug::PromotionReusesVersions) { 0 } else { promoted_version };
        let version = parts.raise_versions(above.max(parts.keyspaces.highest_id()));
        parts.moments.end_pinned(&mut parts.context, None);
        parts.follower().promote(version, clock_ms);
        *parts.clock_ms = clock_ms.max(*parts.clock_ms);
        self.stored = Stored { run: self.stored.run | 1, promoted_version, ..Stored::default() };
    }
}

impl Parts<'_> {
    fn follower(&mut self) -> Follower<'_> {
        Follower::new(&mut self.context, self.keyspaces, self.moments)
    }

    /// Raises the version of this entry above a number, and returns it.
    fn raise_versions(&mut self, above: u64) -> u64 {
        let version = self.context.version().max(above).saturating_add(1);
        let distance = version - self.context.version();
        self.restore.raise_versions(&mut self.context, distance);
        version
    }

    fn load_keys(&mut self, records: Vec<Record>, clock_ms: u64) -> Result<(), Error> {
        records.into_iter().try_for_each(|Record { key, content }| {
            let deadline = |ttl_ms: u64| clock_ms.saturating_add(ttl_ms.clamp(1, MAX_TTL_MS));
            self.write(&key, content.map(|it| Content { deadline_ms: it.deadline_ms.map(deadline), ..it }))
        })
    }

    /// Writes a saved record back. It is empty if the key did not exist.
    fn restore_value(&mut self, key: Bytes, record: Bytes) -> Result<(), Error> {
        let table = self.context.table();
        let key = Key::new(key).map_err(|_| table.damaged(codec::Error::OutOfRange { what: "key" }))?;
        let value = (!record.is_empty()).then(|| Value::decode(record)).transpose().map_err(|it| table.damaged(it))?;
        self.write(&key, value.map(Value::into_content))
    }

    fn write(&mut self, key: &Key, content: Option<Content>) -> Result<(), Error> {
        let (version, change) = match content {
            Some(Content { version, deadline_ms, value }) => {
                let ttl_ms = deadline_ms.map(|deadline_ms| deadline_ms.saturating_sub(self.context.clock_ms()));
                (version, Change::Put { value, ttl_ms })
            }
            None => (self.context.version(), Change::Delete),
        };
        self.keys.edit(self.moments).change(&mut self.context, version, key, &change).map(drop)
    }
}
