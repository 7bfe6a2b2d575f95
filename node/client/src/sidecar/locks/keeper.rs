//! The state machine for the locks that a sidecar holds, including their renewal schedule.
//!
//! It reads no clock. Callers pass in the time, which includes time in which the machine was suspended.
//!
//! ```text
//!              granted                      restored from the state file
//!                 │                                     │
//!                 ▼                                     ▼
//!      ┌───▶ held, until `ends` ◀──renewed──── unsure, until `ends`
//!      └─renewed──┘  │  │                               │
//!                    │  └───── rejected or expired ─────┴─▶ lost, with time and reason
//!                    └─ released ─▶ forgotten
//! ```
//!
//! # Invariants
//!
//! - No lock is reported as held after its lease, or before the store has confirmed it to this process.
//! - A renewal never restores a lost lock.
//! - At most [`MAX_KEPT`] locks and as many losses are stored.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use annulus_clock::BootInstant;
use annulus_types::lock::{Mode, Name};

/// Maximum number of locks per sidecar.
pub(crate) const MAX_KEPT: usize = 1024;
/// Maximum delay after a failed renewal. Short leases use shorter delays.
const MAX_RETRY_DELAY: Duration = Duration::from_millis(500);
/// A renewal joins the current batch if it is due within its lease divided by this number.
const BATCH_WINDOW_DIVISOR: u32 = 12;

/// The state of a lock in this sidecar.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum LockState {
    /// Held with this token.
    Held(u64),
    /// Restored from the state file, and not yet confirmed by the store.
    Unsure,
    Lost(Loss),
    /// Never held by this sidecar, or released.
    NotHeld,
}

/// The record of a lost lock.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Loss {
    pub(crate) token: u64,
    pub(crate) since: BootInstant,
    pub(crate) why: String,
}

/// A lock that was granted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Grant {
    pub(crate) name: Name,
    pub(crate) token: u64,
    pub(crate) mode: Mode,
    pub(crate) owner: String,
    pub(crate) ttl: Duration,
}

/// A lock that is due for renewal.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Due {
    pub(crate) name: Name,
    pub(crate) token: u64,
    pub(crate) ttl: Duration,
    /// The remaining lease if the renewal fails.
    pub(crate) left: Duration,
}

/// A snapshot of one lock.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct LockSnapshot {
    pub(crate) grant: Grant,
    pub(crate) left: Duration,
    pub(crate) is_unsure: bool,
}

#[derive(Debug)]
struct Kept {
    mode: Mode,
    owner: String,
    ttl: Duration,
    ends: BootInstant,
    renew_at: BootInstant,
    is_unsure: bool,
    /// A renewal is in flight.
    is_renewing: bool,
    /// The lock is being released and is no longer renewed.
    is_releasing: bool,
    /// The error of the last renewal, if it failed.
    last_error: Option<String>,
}

/// The locks of one sidecar.
#[derive(Debug, Default)]
pub(crate) struct Keeper {
    kept: BTreeMap<Name, BTreeMap<u64, Kept>>,
    count: usize,
    /// A lower bound for the next expiry or renewal.
    quiet_until: Option<BootInstant>,
    /// Number of acquisitions in flight.
    pending: usize,
    lost: BTreeMap<Name, Loss>,
    /// Keys of `lost`, oldest first. May contain stale and duplicate names.
    lost_order: VecDeque<(Name, u64)>,
    losses: u64,
    /// Increases whenever the state file needs an update.
    version: u64,
}

impl Keeper {
    /// Reserves capacity for one more lock. Returns false if the limit is reached.
    pub(crate) fn begin_acquire(&mut self) -> bool {
        let has_room = self.count + self.pending < MAX_KEPT;
        self.pending += usize::from(has_room);
        has_room
    }

    /// Frees the reservation of [`Keeper::begin_acquire`].
    pub(crate) fn end_acquire(&mut self) {
        self.pending = self.pending.checked_sub(1).expect("every end has a matching begin");
    }

    /// Records a grant that lasts until `ends`. Recording the same token again, as after a retry, updates the existing
    /// entry.
    pub(crate) fn granted(&mut self, now: BootInstant, grant: Grant, ends: BootInstant) {
        let Grant { name, token, mode, owner, ttl } = grant;
        let tokens = self.kept.entry(name.clone()).or_default();
        let older = tokens.get(&token);
        let ends = older.filter(|older| !older.is_unsure).map_or(ends, |older| ends.max(older.ends));
        let is_renewing = older.is_some_and(|older| older.is_renewing);
        let renew_at = renew_at(now, ttl, ends);
        let (is_unsure, is_releasing, last_error) = (false, false, None);
        let kept = Kept { mode, owner, ttl, ends, renew_at, is_unsure, is_renewing, is_releasing, last_error };
        self.count += usize::from(tokens.insert(token, kept).is_none());
        self.wake_at(renew_at.min(ends));
        self.lost.remove(&name);
        self.version += 1;
        self.expire(now);
    }

    /// Restores a lock from the state file and schedules an immediate renewal. The lock counts as held only after the
    /// store confirms it, and is lost if that takes longer than its TTL.
    pub(crate) fn restore(&mut self, now: BootInstant, grant: Grant) {
        if self.count >= MAX_KEPT {
            return;
        }
        let Grant { name, token, mode, owner, ttl } = grant;
        let (ends, renew_at) = (now + ttl, now);
        let (is_unsure, is_renewing, is_releasing, last_error) = (true, false, false, None);
        let kept = Kept { mode, owner, ttl, ends, renew_at, is_unsure, is_renewing, is_releasing, last_error };
        let is_new = self.kept.entry(name).or_default().insert(token, kept).is_none();
        self.count += usize::from(is_new);
        self.wake_at(now);
    }

    /// Returns the state of a lock. With several tokens, uses the newest that the store has confirmed to this process.
    pub(crate) fn state(&mut self, now: BootInstant, name: &Name) -> LockState {
        self.expire(now);
        let newest = self.kept.get(name).and_then(|tokens| {
            let held = tokens.iter().rev().find(|(_, kept)| !kept.is_unsure);
            held.or_else(|| tokens.last_key_value())
        });
        match newest {
            Some((token, kept)) if !kept.is_unsure => LockState::Held(*token),
            Some(_) => LockState::Unsure,
            None => self.lost.get(name).cloned().map_or(LockState::NotHeld, LockState::Lost),
        }
    }

    /// Returns this owner's newest token for a lock, confirmed or not.
    pub(crate) fn held_by(&mut self, now: BootInstant, name: &Name, owner: &str, mode: Mode) -> Option<u64> {
        self.expire(now);
        let mut newest_first = self.kept.get(name)?.iter().rev();
        let held = newest_first.find(|(_, kept)| kept.owner == owner && kept.mode == mode && !kept.is_releasing);
        held.map(|(token, _)| *token)
    }

    /// Returns the locks to renew now. They are marked as in flight until [`Keeper::renewed`], [`Keeper::refused`] or
    /// [`Keeper::failed`] is called.
    pub(crate) fn due(&mut self, now: BootInstant) -> Vec<Due> {
        self.expire(now);
        if self.is_quiet(now) {
            return Vec::new();
        }
        let mut due = Vec::new();
        for (name, tokens) in &mut self.kept {
            for (token, kept) in tokens.iter_mut().filter(|(_, kept)| kept.is_scheduled()) {
                if kept.renew_at <= now + kept.ttl / BATCH_WINDOW_DIVISOR {
                    kept.is_renewing = true;
                    let left = kept.ends.saturating_duration_since(now);
                    due.push(Due { name: name.clone(), token: *token, ttl: kept.ttl, left });
                }
            }
        }
        due
    }

    /// Returns the time of the next renewal or expiry, if any.
    pub(crate) fn next(&mut self, now: BootInstant) -> Option<BootInstant> {
        self.quiet_until = self.first();
        self.quiet_until.map(|next| next.max(now))
    }

    fn first(&self) -> Option<BootInstant> {
        let all = self.kept.values().flat_map(BTreeMap::values);
        all.map(|kept| if kept.is_scheduled() { kept.renew_at.min(kept.ends) } else { kept.ends }).min()
    }

    /// Records that a lock expires or must be renewed at this time.
    fn wake_at(&mut self, at: BootInstant) {
        self.quiet_until = Some(self.quiet_until.map_or(at, |quiet| quiet.min(at)));
    }

    fn is_quiet(&self, now: BootInstant) -> bool {
        self.quiet_until.is_none_or(|quiet| now < quiet)
    }

    /// Records a successful renewal. `ttl`, if set, replaces the lease duration.
    pub(crate) fn renewed(
        &mut self,
        now: BootInstant,
        name: &Name,
        token: u64,
        ttl: Option<Duration>,
        ends: BootInstant,
    ) {
        self.expire(now);
        let Some(kept) = self.kept.get_mut(name).and_then(|tokens| tokens.get_mut(&token)) else { return };
        let changed = kept.is_unsure || ttl.is_some_and(|ttl| ttl != kept.ttl);
        kept.ttl = ttl.unwrap_or(kept.ttl);
        // The expiry of a restored lock was only an upper bound, so replace it.
        kept.ends = if kept.is_unsure || ttl.is_some() { ends } else { kept.ends.max(ends) };
        kept.renew_at = renew_at(now, kept.ttl, kept.ends);
        (kept.is_unsure, kept.is_renewing, kept.last_error) = (false, false, None);
        let next = kept.renew_at.min(kept.ends);
        self.wake_at(next);
        self.version += u64::from(changed);
        self.expire(now);
    }

    /// Records that the store rejected a token.
    pub(crate) fn refused(&mut self, now: BootInstant, name: &Name, token: u64, why: &str) {
        self.expire(now);
        if self.remove(name, token) {
            self.lose(name, token, now, format!("the store reports that it is no longer held: {why}"));
        }
    }

    /// Marks all locks as lost, because their store no longer exists.
    pub(crate) fn lose_all(&mut self, now: BootInstant, why: &str) {
        self.expire(now);
        let all = self.kept.iter().flat_map(|(name, tokens)| tokens.keys().map(move |token| (name.clone(), *token)));
        for (name, token) in all.collect::<Vec<_>>() {
            self.remove(&name, token);
            self.lose(&name, token, now, why.to_owned());
        }
    }

    /// Returns the owner of a token.
    pub(crate) fn owner(&self, name: &Name, token: u64) -> Option<&str> {
        self.kept.get(name)?.get(&token).map(|kept| kept.owner.as_str())
    }

    /// Returns whether this token holds the lock in shared mode.
    pub(crate) fn is_shared(&self, name: &Name, token: u64) -> bool {
        let kept = self.kept.get(name).and_then(|tokens| tokens.get(&token));
        kept.is_some_and(|kept| kept.mode == Mode::Shared)
    }

    /// Records a failed renewal and schedules a retry.
    pub(crate) fn failed(&mut self, now: BootInstant, name: &Name, token: u64, why: String) {
        if let Some(kept) = self.kept.get_mut(name).and_then(|tokens| tokens.get_mut(&token)) {
            (kept.is_renewing, kept.last_error) = (false, Some(why));
            kept.renew_at = now + (kept.ttl / 20).min(MAX_RETRY_DELAY);
            let next = kept.renew_at;
            self.wake_at(next);
        }
        self.expire(now);
    }

    /// Stops renewals before a release (`true`), or resumes them after a failed release (`false`).
    pub(crate) fn set_releasing(&mut self, name: &Name, token: u64, is_releasing: bool) {
        if let Some(kept) = self.kept.get_mut(name).and_then(|tokens| tokens.get_mut(&token)) {
            kept.is_releasing = is_releasing;
            let next = kept.renew_at;
            self.wake_at(next);
        }
    }

    /// Forgets a released lock.
    pub(crate) fn released(&mut self, name: &Name, token: u64) {
        self.remove(name, token);
        if self.lost.get(name).is_some_and(|loss| loss.token == token) {
            self.lost.remove(name);
        }
    }

    /// Whether a token is kept.
    pub(crate) fn has(&self, name: &Name, token: u64) -> bool {
        self.kept.get(name).is_some_and(|tokens| tokens.contains_key(&token))
    }

    /// Returns all locks, sorted by name.
    pub(crate) fn snapshot(&mut self, now: BootInstant) -> Vec<LockSnapshot> {
        self.expire(now);
        let all =
            self.kept.iter().flat_map(|(name, tokens)| tokens.iter().map(move |(token, kept)| (name, token, kept)));
        let snapshot = all.map(|(name, token, kept)| LockSnapshot {
            grant: Grant {
                name: name.clone(),
                token: *token,
                mode: kept.mode,
                owner: kept.owner.clone(),
                ttl: kept.ttl,
            },
            left: kept.ends.saturating_duration_since(now),
            is_unsure: kept.is_unsure,
        });
        snapshot.collect()
    }

    /// Returns the number of locks.
    pub(crate) fn count(&self) -> usize {
        self.count
    }

    /// Returns the total number of lost locks.
    pub(crate) fn losses(&self) -> u64 {
        self.losses
    }

    /// Returns up to `most` recent losses, oldest first.
    pub(crate) fn newest_losses(&self, most: usize) -> Vec<(Name, Loss)> {
        let newest = self.lost_order.iter().skip(self.lost_order.len().saturating_sub(most));
        let known = newest.filter_map(|(name, token)| {
            self.lost.get(name).filter(|loss| loss.token == *token).map(|loss| (name.clone(), loss.clone()))
        });
        known.collect()
    }

    /// Returns a number that increases whenever the state file needs an update.
    pub(crate) fn version(&self) -> u64 {
        self.version
    }

    /// Raises the version, so that the state file is written again.
    pub(crate) fn mark_changed(&mut self) {
        self.version += 1;
    }

    /// Marks expired locks as lost. This runs for every request and renewal, so it scans the locks only after
    /// `quiet_until`.
    fn expire(&mut self, now: BootInstant) {
        if self.is_quiet(now) {
            return;
        }
        let all =
            self.kept.iter().flat_map(|(name, tokens)| tokens.iter().map(move |(token, kept)| (name, token, kept)));
        let expired: Vec<_> = all
            .filter(|(_, _, kept)| kept.ends <= now)
            .map(|(name, token, kept)| (name.clone(), *token, kept.ends, kept.expiry_reason()))
            .collect();
        for (name, token, since, why) in expired {
            self.remove(&name, token);
            self.lose(&name, token, since, why);
        }
        self.quiet_until = self.first();
    }

    fn remove(&mut self, name: &Name, token: u64) -> bool {
        let Some(tokens) = self.kept.get_mut(name) else { return false };
        let removed = tokens.remove(&token).is_some();
        if tokens.is_empty() {
            self.kept.remove(name);
        }
        self.count -= usize::from(removed);
        self.version += u64::from(removed);
        removed
    }

    fn lose(&mut self, name: &Name, token: u64, since: BootInstant, why: String) {
        self.losses += 1;
        self.lost.insert(name.clone(), Loss { token, since, why });
        self.lost_order.push_back((name.clone(), token));
        while self.lost_order.len() > MAX_KEPT {
            let (oldest, token) = self.lost_order.pop_front().expect("it is not empty");
            if self.lost.get(&oldest).is_some_and(|loss| loss.token == token) {
                self.lost.remove(&oldest);
            }
        }
    }

    #[cfg(test)]
    fn check(&self, now: BootInstant) {
        assert_eq!(self.count, self.kept.values().map(BTreeMap::len).sum::<usize>());
        assert!(self.count + self.pending <= MAX_KEPT && self.lost.len() <= MAX_KEPT);
        assert!(self.lost_order.len() <= MAX_KEPT);
        assert!(self.kept.values().all(|tokens| !tokens.is_empty()));
        let all = self.kept.values().flat_map(BTreeMap::values);
        assert!(all.clone().all(|kept| kept.ends > now), "expired locks are removed");
        assert!(self.first().is_none_or(|first| self.quiet_until.is_some_and(|quiet| quiet <= first)));
        assert!(all.clone().all(|kept| !kept.is_scheduled() || kept.renew_at < kept.ends || kept.last_error.is_some()));
    }
}

impl Kept {
    /// Returns whether a renewal is scheduled.
    fn is_scheduled(&self) -> bool {
        !self.is_renewing && !self.is_releasing
    }

    /// Returns the reason to report when the lease expires.
    fn expiry_reason(&self) -> String {
        let last_error = self.last_error.as_ref().map(|last_error| format!(": the last renewal failed: {last_error}"));
        match (self.is_releasing, last_error) {
            (true, _) => "it was being released, and the store did not confirm the release".to_owned(),
            (false, last_error) => format!("its lease ran out{}", last_error.unwrap_or_default()),
        }
    }
}

/// Schedules the renewal after a third of the lease. A lease that was shortened, for example by waiting, is renewed
/// immediately.
fn renew_at(now: BootInstant, ttl: Duration, ends: BootInstant) -> BootInstant {
    let left = ends.saturating_duration_since(now);
    now + left.saturating_sub(ttl / 3 * 2)
}

#[cfg(test)]
mod tests;
