//! The attempts that are prepared, or decided but not closed. Their records and their holds change together.

use std::ops::ControlFlow;
use std::sync::Arc;

use annulus_types::key::Key;
use annulus_types::txn::Name;
use bytes::Bytes;

use crate::bugs::{Bug, planted};
use crate::partition::context::{Context, Pending, Unwritten};
use crate::partition::moment::Attempt;
use crate::partition::record::{OPEN_TXN, split_txn_key, txn_key};
use crate::partition::table::{Error, Table};
use crate::partition::txn::actions::condition_holds;
use crate::partition::txn::command::{Action, Check, FailedConditions, Id, Part, Pointer, Resource, View};
use crate::partition::txn::holds::{Holds, Open};
use crate::partition::txn::record::{OpenRecord, State as Stage};

/// The open attempts of a partition.
#[derive(Debug, Clone)]
pub(crate) struct OpenAttempts {
    holds: Holds,
    /// A recovery may have probed the attempts that were prepared up to this version. It is not replicated.
    probed_until: u64,
}

impl OpenAttempts {
    pub(super) fn load(table: Table<'_>) -> Result<Self, Error> {
        let open = Self { holds: load_holds(table)?, probed_until: 0 };
        let last_prepared = open.attempts(table)?.iter().filter_map(|attempt| attempt.prepared).max();
        Ok(Self { probed_until: last_prepared.unwrap_or(0), ..open })
    }

    /// Returns a copy with only the attempts at these transactions.
    pub(super) fn copy_of(&self, names: &[&Name]) -> Self {
        let mut holds = Holds::default();
        for (id, open) in names.iter().flat_map(|name| self.holds.attempts_at(name)) {
            if holds.get(id).is_none() {
                holds.insert(id.clone(), open.clone());
            }
        }
        Self { holds, ..*self }
    }

    /// Returns the time at which the oldest attempt was prepared or decided.
    pub(crate) fn oldest_ms(&self) -> Option<u64> {
        self.holds.iter().map(|(_, open)| open.since_ms).min()
    }

    pub(super) fn holds(&self) -> &Holds {
        &self.holds
    }

    pub(super) fn contains(&self, id: &Id) -> bool {
        self.holds.get(id).is_some()
    }

    pub(super) fn note_probe(&mut self, version: u64) {
        self.probed_until = version;
    }

    /// Opens an attempt that is not open.
    pub(super) fn add(&mut self, context: &mut Context<'_>, id: Id, record: OpenRecord) {
        let is_unwritten = self.holds.may_delay(&record);
        store(context, &id, (!is_unwritten).then(|| record.encode()));
        self.holds.insert(id, Open { is_unwritten, ..Open::new(record) });
    }

    /// Replaces the record of a prepared attempt with that of its decision, and adds its holds to `released`.
    pub(super) fn decide(
        &mut self,
        context: &mut Context<'_>,
        id: &Id,
        record: OpenRecord,
        released: &mut Vec<Resource>,
    ) {
        let encoded = (!self.holds.may_delay(&record)).then(|| record.encode());
        let prepared = self.holds.replace(id, Open { is_unwritten: encoded.is_none(), ..Open::new(record) });
        discard(context, id, prepared, released);
        store(context, id, encoded);
    }

    /// Removes an open attempt with its record, and adds its holds to `released`.
    pub(super) fn remove(&mut self, context: &mut Context<'_>, id: &Id, released: &mut Vec<Resource>) {
        if let Some(open) = self.holds.remove(id) {
            discard(context, id, open, released);
        }
    }

    /// Releases the holds but leaves the attempt open. Only for a planted bug.
    pub(super) fn free(&mut self, id: &Id) -> Vec<Resource> {
        self.holds.free(id)
    }

    /// Returns the records that the state lacks, and counts them as written.
    pub(super) fn take_unwritten(&mut self) -> impl Iterator<Item = Unwritten> {
        let records = self.holds.take_unwritten();
        records.map(|(id, record)| Unwritten { key: txn_key(OPEN_TXN, id), old: None, new: record.encode() })
    }

    /// The record of an attempt that is open.
    pub(super) fn record(&self, table: Table<'_>, id: &Id) -> Result<Arc<OpenRecord>, Error> {
        Ok(self.find(table, id)?.expect("the attempt is open"))
    }

    /// Returns the record of an attempt, if that is open.
    pub(super) fn find(&self, table: Table<'_>, id: &Id) -> Result<Option<Arc<OpenRecord>>, Error> {
        match self.holds.get(id).map(|open| &open.record) {
            None => Ok(None),
            Some(Some(record)) => Ok(Some(Arc::clone(record))),
            Some(None) => {
                let record = table.read(&txn_key(OPEN_TXN, id), OpenRecord::decode)?;
                Ok(Some(Arc::new(record.expect("an open attempt has a record"))))
            }
        }
    }

    /// Returns the conditions of `part` that are certain to fail. Either the key is not held exclusively and does not
    /// match, or the holder is committed (according to `known`) and will leave a different version.
    pub(crate) fn certain_failures(
        &self,
        table: Table<'_>,
        part: &Part,
        known: impl Fn(&Id) -> bool,
    ) -> Result<FailedConditions, Error> {
        let mut failed = FailedConditions::NONE;
        for (number, condition) in part.conditions.iter().enumerate() {
            let fails = match self.holds.hides(&condition.key) {
                None => !condition_holds(table, condition)?,
                Some(by) => match condition.check {
                    Check::Version(version) if known(&by.id) => self
                        .pending_version(table, &by.id, &condition.key)?
                        .is_some_and(|pending| pending != Some(version)),
                    _ => false,
                },
            };
            if fails {
                failed.insert(number);
            }
        }
        Ok(failed)
    }

    /// Returns the version that `key` will have if the attempt commits with `then`. Returns `Some(None)` if it deletes
    /// the key. Returns `None` if it does not change the key, or if the decision may be that of a recovery: at the
    /// anchor, the coordinator's abort can still precede it.
    fn pending_version(&self, table: Table<'_>, id: &Id, key: &Key) -> Result<Option<Option<u64>>, Error> {
        let record = self.record(table, id)?;
        let Stage::Prepared { index, part, .. } = &record.state else { return Ok(None) };
        if record.anchor.group() == table.id().group && *index <= self.probed_until {
            return Ok(None);
        }
        Ok(part.then.iter().find(|action| action.key() == key).and_then(|action| match action {
            Action::Put { .. } | Action::Update { .. } | Action::Increment { .. } => Some(Some(*index)),
            Action::Delete { .. } => Some(None),
            Action::Get { .. } => None,
        }))
    }

    /// Returns all open attempts, for the mark of a moment.
    pub(crate) fn attempts(&self, table: Table<'_>) -> Result<Vec<Attempt>, Error> {
        let attempt = |(id, _): (&Id, &Open)| {
            let record = self.record(table, id)?;
            let prepared = match record.state {
                Stage::Prepared { index, .. } => Some(index),
                Stage::Decided { .. } => None,
            };
            let is_anchor = record.anchor.group() == table.id().group;
            let participants = if is_anchor { record.participants.clone() } else { Vec::new() };
            Ok(Attempt { id: id.clone(), prepared, participants })
        };
        self.holds.iter().map(attempt).collect()
    }

    /// Returns up to `most` open transactions that were prepared or decided at least `older_than_ms` ago, oldest first.
    pub(crate) fn views(
        &self,
        table: Table<'_>,
        clock_ms: u64,
        older_than_ms: u64,
        most: usize,
    ) -> Result<Vec<View>, Error> {
        let old = self.holds.iter().filter(|(_, open)| clock_ms.saturating_sub(open.since_ms) >= older_than_ms);
        let mut ids: Vec<_> = old.map(|(id, open)| (open.since_ms, id)).collect();
        ids.sort_unstable();
        ids.truncate(most);
        ids.into_iter().map(|(_, id)| self.view(table, id, clock_ms)).collect()
    }

    pub(super) fn view(&self, table: Table<'_>, id: &Id, clock_ms: u64) -> Result<View, Error> {
        let record = self.record(table, id)?;
        let is_shown = |(resource, _): &&(Resource, bool)| !matches!(resource, Resource::Fence(_));
        let keys = self.holds.get(id).map_or(0, |open| open.resources.iter().filter(is_shown).count());
        Ok(View {
            pointer: Pointer { id: id.clone(), anchor: record.anchor },
            participants: record.participants.clone(),
            decision: match &record.state {
                Stage::Decided { decision, .. } => Some(*decision),
                Stage::Prepared { .. } => None,
            },
            age_ms: clock_ms.saturating_sub(record.since_ms),
            keys: u32::try_from(keys).expect("a transaction has few keys"),
        })
    }

    /// Panics if the holds differ from the records.
    pub(super) fn check(&self, table: Table<'_>, pending: &Pending) -> Result<(), Error> {
        let mut holds = load_holds(table)?;
        for (id, open) in self.holds.iter().filter(|(_, open)| open.is_unwritten) {
            assert!(pending.has_unwritten() && holds.get(id).is_none(), "an unwritten attempt has no older record");
            holds.insert(id.clone(), open.clone());
        }
        let is_consistent = holds == self.holds || planted(Bug::ResolveAppliedTwice);
        assert!(is_consistent, "the holds match the open transactions");
        Ok(())
    }
}

/// Stores the record of an attempt. `None` delays the write.
fn store(context: &mut Context<'_>, id: &Id, record: Option<Bytes>) {
    match record {
        Some(record) => context.insert(txn_key(OPEN_TXN, id), record),
        None => context.delay_write(),
    }
}

/// Deletes the record of an attempt, and adds its holds to `released`.
fn discard(context: &mut Context<'_>, id: &Id, open: Open, released: &mut Vec<Resource>) {
    if !open.is_unwritten {
        context.delete(txn_key(OPEN_TXN, id));
    }
    released.extend(open.resources.into_iter().map(|(resource, _)| resource));
}

/// Rebuilds the holds from the records of the open transactions.
fn load_holds(table: Table<'_>) -> Result<Holds, Error> {
    let (mut holds, mut damaged) = (Holds::default(), None);
    table.visit_kind(OPEN_TXN, &mut |key, record| {
        match (split_txn_key(key), OpenRecord::decode(Bytes::copy_from_slice(record))) {
            (Ok(id), Ok(record)) => holds.insert(id, Open::new(record)),
            (Err(source), _) | (_, Err(source)) => damaged = Some(source),
        }
        ControlFlow::Continue(())
    })?;
    damaged.map_or(Ok(holds), |source| Err(table.damaged(source)))
}
