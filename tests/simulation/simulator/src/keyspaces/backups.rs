//! The model of backups: the content that a moment must have, and the loads that restore it.

use std::collections::BTreeMap;

use annulus_core::partition::keyspace::{Head, Item, LeaseId, Position, Settings};
use annulus_types::keyspace_record::{KeyState, Row};
use annulus_types::tally::Tally;
use bytes::Bytes;

use super::model::{Lease, Model};

/// The keys and the leases of a keyspace, without a history.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Rows {
    keys: BTreeMap<Bytes, KeyState>,
    ttls_ms: BTreeMap<LeaseId, u64>,
}

/// A keyspace in a moment.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Backup {
    pub(crate) id: u64,
    pub(crate) revision: u64,
    pub(crate) settings: Settings,
    pub(crate) rows: Rows,
}

/// A hidden keyspace that a restore fills.
#[derive(Debug, Default)]
pub(crate) struct Loading {
    pub(crate) id: u64,
    pub(crate) restore: u64,
    pub(crate) step: u64,
    settings: Settings,
    rows: Rows,
    /// The keys of one revision are ordered by their arrival.
    arrivals: BTreeMap<Bytes, u32>,
    count: u32,
}

impl Rows {
    pub(crate) fn apply(&mut self, row: Row) {
        match row {
            Row::Key { key, state: Some(state) } => drop(self.keys.insert(key, state)),
            Row::Key { key, state: None } => drop(self.keys.remove(&key)),
            Row::Lease { lease, ttl_ms: Some(ttl_ms) } => drop(self.ttls_ms.insert(lease, ttl_ms)),
            Row::Lease { lease, ttl_ms: None } => drop(self.ttls_ms.remove(&lease)),
        }
    }
}

impl Backup {
    pub(crate) fn of(model: &Model) -> Self {
        let key = |Item { key, head, value }: &Item| {
            let Head { position, create_revision, version, lease, .. } = *head;
            (
                key.clone(),
                KeyState { create_revision, mod_revision: position.revision, version, lease, value: value.clone() },
            )
        };
        let ttls_ms = model.leases.iter().map(|(id, lease)| (*id, lease.ttl_ms)).collect();
        let rows = Rows { keys: model.current().map(key).collect(), ttls_ms };
        Self { id: model.id, revision: model.revision(), settings: model.settings, rows }
    }
}

impl Loading {
    pub(crate) fn new(id: u64, restore: u64, settings: Settings) -> Self {
        Self { id, restore, settings, ..Self::default() }
    }

    /// Adds rows, unless a later step has started. Returns whether they were added.
    pub(crate) fn add(&mut self, step: u64, rows: &[Row]) -> bool {
        if step < self.step {
            return false;
        }
        self.step = step;
        for row in rows {
            if let Row::Key { key, .. } = row {
                self.arrivals.insert(key.clone(), self.count);
            }
            self.rows.apply(row.clone());
            self.count += 1;
        }
        true
    }

    pub(crate) fn tally(&self) -> Tally {
        let keys = self.rows.keys.iter().map(|(key, state)| Row::Key { key: key.clone(), state: Some(state.clone()) });
        let leases =
            self.rows.ttls_ms.iter().map(|(lease, ttl_ms)| Row::Lease { lease: *lease, ttl_ms: Some(*ttl_ms) });
        let mut tally = Tally::default();
        keys.chain(leases).for_each(|row| tally += row.tally());
        tally
    }

    /// Returns the restored keyspace. Its keys keep their revisions and versions, and each lease starts again with its full TTL.
    pub(crate) fn into_model(self, clock_ms: u64, sent_us: u64) -> Model {
        let mut model = Model::new(self.id, self.settings, clock_ms);
        for (key, KeyState { create_revision, mod_revision, version, lease, value }) in self.rows.keys {
            let position = Position { number: self.arrivals[&key], ..Position::start_of(mod_revision) };
            let value_bytes = u32::try_from(value.len()).expect("values have a limit");
            model.insert(Item { key, head: Head { position, create_revision, version, lease, value_bytes }, value });
        }
        let renew = |(id, ttl_ms)| (id, Lease { ttl_ms, renewed_ms: clock_ms, sent_us });
        model.leases = self.rows.ttls_ms.into_iter().map(renew).collect();
        model
    }
}
