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

use bytes::Bytes;

use crate::codec::Fixed;
use crate::partition::keyspace::editor::Editor;
use crate::partition::keyspace::model::{Head, LeaseId};
use crate::partition::keyspace::read::Records;
use crate::partition::keyspace::record::{HEAD, LEASE, Lease, saved_key};
use crate::partition::keyspace::summary::Capture;
use crate::partition::table::Error;

impl Editor<'_> {
    /// Saves a key for the moments that need it, before its head changes. Returns the size of the new records.
    pub(super) fn save_key(&mut self, key: &[u8], previous: &Head, head: &Head) -> Result<usize, Error> {
        let is_saved = |capture: &Capture| capture.summary.is_some_and(|it| it.revision < previous.position.revision);
        if previous.exists() && head.exists() && self.keyspace.captures.iter().all(is_saved) {
            return Ok(0);
        }
        self.save(HEAD, key, head.exists(), |records| match previous.exists() {
            true => Ok([previous.encode(), records.value(previous)?].concat().into()),
            false => Ok(Bytes::new()),
        })
    }

    /// Saves a lease for the moments that need it, before it is granted or removed.
    pub(super) fn save_lease(&mut self, lease: LeaseId, will_exist: bool) -> Result<(), Error> {
        let read = |records: Records<'_>| Ok(records.lease(lease)?.as_ref().map(Lease::encode).unwrap_or_default());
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
        for at in 0..self.moments.all().len() {
            let moment = self.moments.all()[at];
            let is_captured = self.keyspace.capture(moment.id).is_some_and(|capture| capture.summary.is_some());
            if !is_captured || moment.deadline_ms <= self.context.clock_ms() {
                continue;
            }
            let key = saved_key(moment.id, self.keyspace.id, kind, key);
            match self.context.table().get(&key)? {
                None => {
                    let record = read(self.records())?;
                    added += key.len() + record.len();
                    self.moments.count_keyspace_bytes(&mut self.context, at, (key.len() + record.len()) as i64);
                    self.context.insert(key, record);
                }
                Some(saved) if saved.is_empty() && !will_exist => {
                    self.moments.count_keyspace_bytes(&mut self.context, at, -(key.len() as i64));
                    self.context.delete(key);
                }
                Some(_) => {}
            }
        }
        Ok(added)
    }
}
