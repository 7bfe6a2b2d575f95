//! Applies the operations of a transaction. If they exceed the budget of the entry, later entries continue.

use bytes::Bytes;

use crate::codec::{Reader, Writer};
use crate::partition::keyspace::codec::{read_action, write_action};
use crate::partition::keyspace::editor::{Editor, work_of_write};
use crate::partition::keyspace::model::{Head, KeyRange, LeaseId, Position, View};
use crate::partition::keyspace::plan::{Plan, Stop, view_of};
use crate::partition::keyspace::read::LATEST;
use crate::partition::keyspace::record::{OPERATIONS, content_key};
use crate::partition::keyspace::request::{Action, Scan, Txn};
use crate::partition::keyspace::response::{ActionResult, Outcome};
use crate::partition::keyspace::summary::Unfinished;
use crate::partition::table::Error;

impl Editor<'_> {
    /// Runs a transaction, and adds the scans for its results to `scans`.
    pub(super) fn txn(&mut self, txn: &Txn, scans: &mut Vec<(usize, Scan)>) -> Result<Outcome, Stop> {
        let plan = Plan::new(self.records(), self.keyspace, txn)?;
        plan.check_quota(self.records(), self.keyspace, self.context.rules())?;
        if plan.actions.iter().any(|action| matches!(action, Action::Put { .. })) {
            self.keyspace.limit_history()?;
        }
        let (id, mut progress) = (self.keyspace.id, self.begin(0));
        let (start, mut revision, mut is_finished) = (progress.next, self.keyspace.revision, true);
        let mut results = Vec::with_capacity(plan.actions.len());
        for (operation, action) in (0..).zip(&plan.actions) {
            // Before the first change, a later request may still get this revision.
            let current = if revision == start.revision { Position { operation, ..start } } else { start };
            let changed = if is_finished { self.run(action, &mut progress)? } else { None };
            is_finished = changed.is_some();
            if changed != Some(0) {
                revision = start.revision;
            }
            let deleted = if matches!(action, Action::Delete { .. }) { changed } else { Some(0) };
            let view = View { id, before: view_of(action, current) };
            results.push(ActionResult { revision, view, deleted, page: None });
        }
        if is_finished {
            self.keyspace.revision = revision;
            scans.extend(plan.scans());
        } else {
            let mut writer = Writer::default();
            writer.list(&plan.actions, |writer, action| write_action(writer, action));
            self.context.insert(content_key(id, OPERATIONS, &[]), writer.finish());
            self.keyspace.unfinished = Some(progress);
        }
        Ok(Outcome { revision, path: plan.path, results })
    }

    /// Applies the next part of an unfinished transaction.
    pub(super) fn continue_txn(&mut self, mut progress: Unfinished) -> Result<(), Error> {
        let key = content_key(self.keyspace.id, OPERATIONS, &[]);
        let record = self.context.table().get(&key)?.ok_or_else(|| self.records().missing())?;
        let actions = Reader::new(record, "unfinished revision").list(read_action);
        let actions = actions.map_err(|source| self.records().damaged(source))?;
        for action in actions.iter().skip(progress.next.operation as usize) {
            if self.run(action, &mut progress)?.is_none() {
                self.keyspace.unfinished = Some(progress);
                return Ok(());
            }
        }
        self.context.delete(key);
        self.keyspace.revision = progress.next.revision;
        Ok(())
    }

    /// Runs or continues an operation. Returns the number of its changes, or `None` if it is unfinished.
    fn run(&mut self, action: &Action, progress: &mut Unfinished) -> Result<Option<u64>, Error> {
        let changed = match action {
            Action::Range { .. } | Action::Txn(_) => 0,
            _ if self.budget.is_spent() => return Ok(None),
            Action::Put { key, value, lease, .. } => {
                self.put(key, value.as_ref(), *lease, progress.next).map(|()| 1)?
            }
            Action::Delete { range, .. } => {
                let start = std::mem::take(&mut progress.from).max(range.start.clone());
                if let Some(from) = self.delete(&KeyRange { start, end: range.end.clone() }, &mut progress.next)? {
                    progress.from = from;
                    return Ok(None);
                }
                u64::from(progress.next.number)
            }
        };
        progress.next = Position { operation: progress.next.operation + 1, number: 0, ..progress.next };
        Ok(Some(changed))
    }

    fn put(
        &mut self,
        key: &[u8],
        value: Option<&Bytes>,
        lease: Option<LeaseId>,
        position: Position,
    ) -> Result<(), Error> {
        let current = self.records().current(key)?;
        let previous = current.head;
        let value = match value {
            Some(value) => value,
            None => &self.records().value(&previous)?,
        };
        let head = Head {
            position,
            create_revision: if previous.exists() { previous.create_revision } else { position.revision },
            version: previous.version + 1,
            lease: lease.unwrap_or(previous.lease),
            value_bytes: u32::try_from(value.len()).expect("values have a limit"),
        };
        self.change(key, current, head, value)?;
        self.budget.spend(work_of_write(key.len() + value.len()));
        Ok(())
    }

    /// Deletes the first keys of a range. Returns the start of the rest.
    fn delete(&mut self, range: &KeyRange, next: &mut Position) -> Result<Option<Bytes>, Error> {
        let (mut keys, (records, budget)) = (Vec::new(), self.records_and_budget());
        let rest = records.visit(range, LATEST, budget, |key, _| {
            keys.push(Bytes::copy_from_slice(key));
            Some(work_of_write(key.len()))
        })?;
        Ok(self.delete_keys(&keys, next)?.or(rest))
    }
}
