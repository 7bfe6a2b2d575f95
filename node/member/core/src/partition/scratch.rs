//! A state that keeps the writes of one rehearsal apart from the real records.

use std::collections::BTreeMap;
use std::ops::{Bound, ControlFlow};

use bytes::Bytes;

use crate::fetch::Attempts;
use crate::state::{Error, State, TableId, View, Visit};

/// The changes to one table, on top of a state that can't be changed.
pub(super) struct Scratch<'a> {
    state: &'a dyn State,
    changes: BTreeMap<Bytes, Option<Bytes>>,
}

impl<'a> Scratch<'a> {
    pub(super) fn new(state: &'a dyn State) -> Self {
        Self { state, changes: BTreeMap::new() }
    }
}

impl Attempts for Scratch<'_> {}

impl State for Scratch<'_> {
    fn get(&self, table: TableId, key: &[u8]) -> Result<Option<Bytes>, Error> {
        match self.changes.get(key) {
            None => self.state.get(table, key),
            Some(None) => self.state.read_as_deleted(table, key).map(|()| None),
            Some(value) => Ok(value.clone()),
        }
    }

    fn read_ahead(&self, table: TableId, key: &[u8]) {
        self.state.read_ahead(table, key);
    }

    fn put(&mut self, _: TableId, key: Bytes, value: Bytes) {
        self.changes.insert(key, Some(value));
    }

    fn delete(&mut self, _: TableId, key: Bytes) {
        self.changes.insert(key, None);
    }

    fn range(&self, table: TableId, from: &[u8], to: Option<&[u8]>, visit: Visit<'_>) -> Result<(), Error> {
        let later = self.changes.range::<[u8], _>((Bound::Included(from), Bound::Unbounded));
        let mut changes = later.take_while(|(key, _)| to.is_none_or(|to| key[..] < *to)).peekable();
        let mut flow = ControlFlow::Continue(());
        self.state.range(table, from, to, &mut |key, stored| {
            while let Some((changed, value)) = changes.next_if(|(changed, _)| changed[..] <= *key) {
                flow = value.as_ref().map_or(flow, |value| visit(changed, value));
                if flow.is_break() || changed == key {
                    return flow;
                }
            }
            flow = visit(key, stored);
            flow
        })?;
        while flow.is_continue()
            && let Some((key, value)) = changes.next()
        {
            flow = value.as_ref().map_or(flow, |value| visit(key, value));
        }
        Ok(())
    }

    fn clear(&mut self, _: TableId) {
        unreachable!("no entry clears a table");
    }

    fn view(&self, _: TableId) -> Result<Box<dyn View>, Error> {
        unreachable!("no entry needs a view");
    }
}
