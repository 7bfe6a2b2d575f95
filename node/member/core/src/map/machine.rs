//! State machine of the map group. The leader computes each change, and the machine applies it if the epoch still
//! matches.

use std::sync::Arc;

use bytes::Bytes;

use crate::map::change::{Change, Changed, Reason};
use crate::map::history::{Event, History};
use crate::map::model::Map;
use crate::map::policy;
use crate::state::{State, TableId};
use crate::{codec, state};

/// Key of the record that stores the map.
pub const RECORD_KEY: &[u8] = b"map";
const POLICY_KEY: &[u8] = b"policy";

/// State machine of the map group. Its records are in the `State` that is passed to each call.
#[derive(Debug)]
pub struct Machine {
    table: TableId,
    map: Option<Arc<Map>>,
    history: History,
    policy: policy::Record,
}

/// A fatal error in the map group's state. It stops the lane.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The records can't be read.
    #[error(transparent)]
    State(#[from] state::Error),
    /// A record or an entry cannot be decoded.
    #[error("the map's record or an entry of the map group can't be read")]
    Damaged(#[source] codec::Error),
}

impl Machine {
    /// Loads the machine from `table`. It has no map before its first snapshot.
    pub fn load(state: &dyn State, table: TableId) -> Result<Self, Error> {
        let map = match state.get(table, RECORD_KEY)? {
            None => None,
            Some(bytes) => Some(Arc::new(Map::decode(bytes).map_err(Error::Damaged)?)),
        };
        let policy = state.get(table, POLICY_KEY)?.map(policy::Record::decode).transpose().map_err(Error::Damaged)?;
        Ok(Self { table, map, history: History::load(state, table)?, policy: policy.unwrap_or_default() })
    }

    /// Returns the initial records of a new store's map group.
    pub fn first_records(map: &Map) -> Vec<(Bytes, Bytes)> {
        let mut state = state::MemoryState::default();
        let table = TableId { group: crate::id::GroupId::MAP, generation: 1 };
        History::default().note(&mut state, table, &bootstrap_change(map), map).expect("memory can be read");
        state.put(table, Bytes::from_static(RECORD_KEY), map.encode());
        let mut records = Vec::new();
        let read = state.range(table, &[], None, &mut |key, value| {
            records.push((Bytes::copy_from_slice(key), Bytes::copy_from_slice(value)));
            std::ops::ControlFlow::Continue(())
        });
        read.expect("memory can be read");
        records
    }

    /// Returns the map as of the last applied entry.
    pub fn map(&self) -> Option<&Arc<Map>> {
        self.map.as_ref()
    }

    /// Applies a change. Returns `None` if it does not apply to the current map.
    pub fn apply(&mut self, state: &mut dyn State, change: &Change) -> Result<Option<Changed>, Error> {
        let Some(map) = &self.map else { return Ok(None) };
        let Some(next) = change.apply(map) else { return Ok(None) };
        let changed = Changed::between(map, &next);
        self.history.note(state, self.table, change, &next)?;
        state.put(self.table, Bytes::from_static(RECORD_KEY), next.encode());
        self.map = Some(Arc::new(next));
        Ok(Some(changed))
    }

    /// Returns the policy as of the last applied entry.
    pub fn policy(&self) -> &policy::Record {
        &self.policy
    }

    /// Applies a change of the policy.
    pub fn replace_policy(&mut self, state: &mut dyn State, replace: policy::Replace) -> policy::Outcome {
        let outcome = replace.outcome(&self.policy, self.map.as_ref().map_or(0, |map| map.fence));
        if outcome == policy::Outcome::Replaced {
            state.put(self.table, Bytes::from_static(POLICY_KEY), replace.record.encode());
            self.policy = replace.record;
        }
        outcome
    }

    /// Replaces the map with that of a recovery.
    pub fn replace(&mut self, state: &mut dyn State, map: &Arc<Map>, at_ms: u64, message: &str) -> Result<(), Error> {
        let change = Change { at_ms, reason: Reason::Members(message.to_owned()), ..bootstrap_change(map) };
        self.history.note(state, self.table, &change, map)?;
        state.put(self.table, Bytes::from_static(RECORD_KEY), map.encode());
        self.map = Some(Arc::clone(map));
        Ok(())
    }

    /// Returns the history, newest first.
    pub fn events(&self, state: &dyn State) -> Result<Vec<Event>, Error> {
        Ok(self.history.events(state, self.table)?)
    }

    /// Returns the encoded map of `epoch`, if it is still stored.
    pub fn map_at(&self, state: &dyn State, epoch: u64) -> Result<Option<Bytes>, Error> {
        if let Some(map) = self.map.as_ref().filter(|map| map.epoch == epoch) {
            return Ok(Some(map.encode()));
        }
        Ok(self.history.map_at(state, self.table, epoch)?)
    }

    /// Panics if the map is invalid or differs from its record.
    pub fn check(&self, state: &dyn State) -> Result<(), Error> {
        let record = state.get(self.table, RECORD_KEY)?;
        assert_eq!(record, self.map.as_ref().map(|map| map.encode()), "the map equals its record");
        let policy = state.get(self.table, POLICY_KEY)?.unwrap_or_else(|| policy::Record::default().encode());
        assert_eq!(policy, self.policy.encode(), "the policy equals its record");
        if let Some(map) = &self.map {
            map.check();
        }
        Ok(())
    }
}

fn bootstrap_change(map: &Map) -> Change {
    Change {
        base: 0,
        at_ms: 0,
        reason: Reason::Bootstrap,
        fence: 0,
        level: None,
        replication_factor: None,
        members: Some(map.members.clone()),
        assignments: Vec::new(),
        map_voters: None,
        targets: Vec::new(),
        map_target: None,
        moves: Vec::new(),
    }
}
