//! Grants, renews, revokes and expires the leases of a keyspace.
//!
//! # Why renewals are log entries
//!
//! A new leader then knows every deadline. Otherwise it would have to restart all leases, and a lease of an hour would never
//! end in a store with an election every hour.

use annulus_types::key::after_prefix;
use annulus_types::keyspace_record::Row;
use bytes::Bytes;

use crate::bugs::{Bug, planted};
use crate::codec::Fixed;
use crate::partition::keyspace::editor::{Editor, work_of_write};
use crate::partition::keyspace::model::LeaseId;
use crate::partition::keyspace::plan::Stop;
use crate::partition::keyspace::read::Budget;
use crate::partition::keyspace::record::{DEADLINE, Lease, OVERHEAD_BYTES, deadline_key, lease_key, take_number};
use crate::partition::keyspace::response::{Failure, Outcome};
use crate::partition::keyspace::summary::{Keyspace, Unfinished};
use crate::partition::table::Error;

/// Time that a client has for its renewal after an election, unless its TTL is shorter.
const AFTER_ELECTION_MS: u64 = 10_000;

impl Lease {
    /// Returns the time at which the lease ends, if the last election was at `elected_ms`.
    pub(super) fn end_ms(self, keyspace: &Keyspace, elected_ms: u64) -> u64 {
        let after_restore_ms = keyspace.restored_ms.saturating_add(self.ttl_ms).saturating_add(1);
        self.deadline_ms.max(after_restore_ms).max(elected_ms.saturating_add(self.ttl_ms.min(AFTER_ELECTION_MS)))
    }
}

impl Keyspace {
    /// Whether the keys of this lease are being deleted. Its record is removed with the last one.
    pub(super) fn is_revoking(&self, lease: LeaseId) -> bool {
        self.unfinished.as_ref().is_some_and(|unfinished| unfinished.lease == lease)
    }
}

impl Editor<'_> {
    pub(super) fn grant(&mut self, id: LeaseId, ttl_ms: u64) -> Result<(), Stop> {
        if id == 0 || self.records().lease(id)?.is_some() {
            return Err(Failure::LeaseExists.into());
        }
        if self.keyspace.bytes + OVERHEAD_BYTES > self.keyspace.settings.quota_bytes {
            return Err(Failure::QuotaExceeded.into());
        }
        self.save_lease(id, true)?;
        self.replace_lease(id, None, Some(self.renewed(ttl_ms)));
        Ok(())
    }

    /// Returns the TTL of the lease, or 0 if it has ended.
    pub(super) fn keep_alive(&mut self, id: LeaseId) -> Result<u64, Error> {
        let Some(lease) = self.records().lease(id)?.filter(|_| !self.keyspace.is_revoking(id)) else { return Ok(0) };
        if !planted(Bug::KeepAliveIgnored) {
            self.replace_lease(id, Some(lease), Some(self.renewed(lease.ttl_ms)));
        }
        Ok(lease.ttl_ms)
    }

    pub(super) fn revoke(&mut self, id: LeaseId) -> Result<Outcome, Stop> {
        self.records().lease(id)?.ok_or(Failure::LeaseNotFound)?;
        self.continue_revoke(self.begin(id))?;
        let revision = self.keyspace.revision + u64::from(self.keyspace.unfinished.is_some());
        Ok(Outcome { revision, ..Outcome::default() })
    }

    /// Checks that each key of a lease has one of the prefixes. It reads one key for each prefix.
    pub(super) fn check_attached(&self, id: LeaseId, prefixes: &[Bytes]) -> Result<(), Stop> {
        let mut rest = Some(Bytes::new());
        while let Some(from) = rest {
            let (keys, _) = self.records().attached(id, &from, &mut Budget(1), |_| 1)?;
            let Some(key) = keys.first() else { break };
            let prefix = prefixes.iter().find(|prefix| key.starts_with(prefix)).ok_or(Failure::KeyOutsidePrefixes)?;
            rest = after_prefix(prefix);
        }
        Ok(())
    }

    /// Deletes the next keys of a lease, and the lease with the last one.
    pub(super) fn continue_revoke(&mut self, mut progress: Unfinished) -> Result<(), Error> {
        let (id, (records, budget)) = (progress.lease, self.records_and_budget());
        let (keys, rest) = records.attached(id, &progress.from, budget, work_of_write)?;
        if let Some(from) = self.delete_keys(&keys, &mut progress.next)?.or(rest) {
            self.keyspace.unfinished = Some(Unfinished { from, ..progress });
            return Ok(());
        }
        if progress.next.number > 0 {
            self.keyspace.revision = progress.next.revision;
        }
        self.save_lease(id, false)?;
        self.replace_lease(id, self.records().lease(id)?, None);
        Ok(())
    }

    /// Revokes the leases that have ended, each in its own revision.
    pub(super) fn expire_leases(&mut self, elected_ms: u64) -> Result<(), Error> {
        while self.keyspace.next_lease_ms <= self.context.clock_ms()
            && self.keyspace.unfinished.is_none()
            && !self.budget.is_spent()
        {
            let (records, mut first) = (self.records(), None);
            let from = deadline_key(records.id, self.keyspace.next_lease_ms, 0);
            records.scan(&from, &records.end_of(DEADLINE), |mut key, _| {
                first = Some((take_number(&mut key)?, take_number(&mut key)?.cast_signed()));
                Ok(false)
            })?;
            self.keyspace.next_lease_ms = first.map_or(u64::MAX, |(deadline_ms, _)| deadline_ms);
            let Some((_, id)) = first.filter(|(deadline_ms, _)| *deadline_ms <= self.context.clock_ms()) else { break };
            let lease = self.records().lease(id)?.ok_or_else(|| self.records().missing())?;
            let deadline_ms = lease.end_ms(self.keyspace, elected_ms);
            match deadline_ms > self.context.clock_ms() {
                true => self.replace_lease(id, Some(lease), Some(Lease { deadline_ms, ..lease })),
                false => self.continue_revoke(self.begin(id))?,
            }
            self.budget.spend(work_of_write(0));
        }
        Ok(())
    }

    /// Returns a lease that starts now. The clock is rounded down, so it gets one more millisecond.
    pub(super) fn renewed(&self, ttl_ms: u64) -> Lease {
        Lease { ttl_ms, deadline_ms: self.context.clock_ms().saturating_add(ttl_ms).saturating_add(1) }
    }

    /// Creates, changes or removes the records of a lease.
    pub(super) fn replace_lease(&mut self, lease: LeaseId, old: Option<Lease>, new: Option<Lease>) {
        let Self { context, keyspace, .. } = self;
        if let Some(old) = old {
            context.delete(deadline_key(keyspace.id, old.deadline_ms, lease));
            keyspace.leases -= 1;
            keyspace.lease_tally -= Row::Lease { lease, ttl_ms: Some(old.ttl_ms) }.tally();
            keyspace.bytes -= OVERHEAD_BYTES;
        }
        let Some(new) = new else { return context.delete(lease_key(keyspace.id, lease)) };
        context.put(lease_key(keyspace.id, lease), new.encode());
        context.insert(deadline_key(keyspace.id, new.deadline_ms, lease), Bytes::new());
        keyspace.leases += 1;
        keyspace.lease_tally += Row::Lease { lease, ttl_ms: Some(new.ttl_ms) }.tally();
        keyspace.bytes += OVERHEAD_BYTES;
        keyspace.next_lease_ms = keyspace.next_lease_ms.min(new.deadline_ms);
    }
}
