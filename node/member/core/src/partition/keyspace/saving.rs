//! Keeps the state of keyspaces readable for moments.
//!
//! A mark adds a [`Capture`] to each keyspace. Before a key or a lease then changes, the keyspace saves its state among the
//! records of the moment. A deleted keyspace keeps its records until its last moment is removed.
//!
//! ```text
//! 0x0e moment 0x02 id 0x01 key    saved key    head value[..], or empty
//! 0x0e moment 0x02 id 0x03 lease  saved lease  the record of the lease, or empty
//! ```
//!
//! # Invariants
//!
//! - A key or a lease has a saved record if it has changed since the capture, unless it exists neither then nor now. So the
//!   saved records are smaller than the keyspace at the capture plus the current one, and no keyspace can end a moment.
//! - A revision that is unfinished at the mark belongs to the moment, because its log entry is before the mark.
//!
//! # Why a moment does not use the history
//!
//! The history would have to grow for as long as the moment exists. A client that rewrites one key would then either fill the
//! disk, or make every backup of the store fail.

use annulus_types::id::MomentId;
use bytes::Bytes;

use crate::partition::keyspace::editor::Editor;
use crate::partition::keyspace::model::{Head, LeaseId};
use crate::partition::keyspace::read::Records;
use crate::partition::keyspace::record::{HEAD, LEASE, Lease, encode_head, saved_key};
use crate::partition::keyspace::summary::Capture;
use crate::partition::machine::{Error, Partition};

impl Partition {
    /// Adds all keyspaces to a new moment. Returns their number, and the size of their keys and values.
    pub(in crate::partition) fn capture_keyspaces(&mut self, moment: MomentId) -> (u32, u64) {
        let (mut count, mut bytes) = (0, 0);
        for id in self.keyspaces.active().map(|keyspace| keyspace.id).collect::<Vec<_>>() {
            let keyspace = self.keyspaces.edit(id);
            keyspace.captures.push(Capture { moment, summary: None });
            keyspace.complete_captures();
            (count, bytes, self.has_unwritten) = (count + 1, bytes + keyspace.content_bytes(), true);
        }
        (count, bytes)
    }

    /// Removes the captures of a moment that has ended.
    pub(in crate::partition) fn release_keyspaces(&mut self, moment: MomentId) {
        let captured = self.keyspaces.all().filter(|keyspace| keyspace.capture(moment).is_some());
        for id in captured.map(|keyspace| keyspace.id).collect::<Vec<_>>() {
            self.keyspaces.edit(id).captures.retain(|capture| capture.moment != moment);
            self.has_unwritten = true;
        }
    }
}

impl Editor<'_> {
    /// Saves a key for the moments that need it, before its head changes. Returns the size of the new records.
    pub(super) fn save_key(&mut self, key: &[u8], previous: &Head, head: &Head) -> Result<usize, Error> {
        let is_saved = |capture: &Capture| capture.summary.is_some_and(|it| it.revision < previous.position.revision);
        if previous.exists() && head.exists() && self.keyspace.captures.iter().all(is_saved) {
            return Ok(0);
        }
        self.save(HEAD, key, head.exists(), |records| match previous.exists() {
            true => Ok([encode_head(previous), records.value(previous)?].concat().into()),
            false => Ok(Bytes::new()),
        })
    }

    /// Saves a lease for the moments that need it, before it is granted or removed.
    pub(super) fn save_lease(&mut self, lease: LeaseId, will_exist: bool) -> Result<(), Error> {
        let read = |records: Records<'_>| Ok(records.lease(lease)?.map(Lease::encode).unwrap_or_default());
        self.save(LEASE, &lease.to_be_bytes(), will_exist, read).map(drop)
    }

    fn save(
        &mut self,
        kind: u8,
        key: &[u8],
        will_exist: bool,
        read: impl Fn(Records<'_>) -> Result<Bytes, Error>,
    ) -> Result<usize, Error> {
        let mut added = 0;
        for at in 0..self.moments.len() {
            let moment = self.moments[at];
            let is_captured = self.keyspace.capture(moment.id).is_some_and(|capture| capture.summary.is_some());
            if !is_captured || moment.deadline_ms <= self.clock_ms {
                continue;
            }
            let key = saved_key(moment.id, self.keyspace.id, kind, key);
            match self.state.get(self.table, &key)? {
                None => {
                    let record = read(self.records())?;
                    added += key.len() + record.len();
                    self.moments[at].count_keyspace_bytes(self.state, self.table, (key.len() + record.len()) as i64);
                    self.state.insert(self.table, key, record);
                }
                Some(saved) if saved.is_empty() && !will_exist => {
                    self.moments[at].count_keyspace_bytes(self.state, self.table, -(key.len() as i64));
                    self.state.delete(self.table, key);
                }
                Some(_) => {}
            }
        }
        Ok(added)
    }
}
