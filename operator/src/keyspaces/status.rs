//! Computes the status of a StorageKeyspace. Pure.

use annulus_client::keyspaces::Keyspace;
use annulus_crds::backup::phases;
use annulus_crds::storage_keyspace::{KeyspaceRestoreStatus, secret_name};
use annulus_crds::{StorageKeyspace, StorageKeyspaceStatus};
use kube::ResourceExt;

use crate::backups::report::{self, Cause};
use crate::custom_resources::keyspaces::name_in_store;
use crate::text::shortened;

pub(super) const ACCEPTED: &str = "Accepted";
pub(super) const READY: &str = "Ready";
pub(super) const NEARLY_FULL: &str = "NearlyFull";
/// Use of the quota from which a keyspace is nearly full.
const FULL_PERCENT: u64 = 80;
/// Each write of the status starts a round, so new numbers alone are written only at this interval.
const NUMBERS_INTERVAL_S: u64 = 25;
const MAX_MESSAGE_BYTES: usize = 1024;

/// The result of a round for one resource.
#[derive(Default)]
pub(super) struct Finding {
    /// `None` if the limits could not be checked.
    pub(super) accepted: Option<Result<(), Cause>>,
    /// Whether the resource has a keyspace, or is getting one.
    pub(super) is_bound: bool,
    /// The reason why the spec is not in effect yet.
    pub(super) delay: Option<Cause>,
    pub(super) keyspace: Option<Keyspace>,
    pub(super) restore: Option<KeyspaceRestoreStatus>,
    /// The expiry of the certificate, or the reason and the message why clients have no access.
    pub(super) access: Option<Result<i64, (String, String)>>,
}

impl Finding {
    /// Returns the phase, the reason and the message. `None` if the keyspace is ready.
    fn obstacle(&self, resource: &StorageKeyspace) -> Option<(&'static str, &str, &str)> {
        let is_deleting = resource.metadata.deletion_timestamp.is_some();
        let restore = self.restore.as_ref().filter(|it| ![phases::COMPLETED, phases::SKIPPED].contains(&&*it.phase));
        Some(match (&self.accepted, &self.delay, restore, &self.access) {
            (_, Some(cause), ..) if is_deleting => ("Deleting", cause.reason, &cause.message),
            (Some(Err(cause)), ..) => ("Rejected", cause.reason, &cause.message),
            (_, Some(cause), ..) => ("Pending", cause.reason, &cause.message),
            (.., Some(it), _) => {
                (if it.phase == phases::FAILED { "Failed" } else { "Restoring" }, &it.reason, &it.message)
            }
            (.., Some(Err((reason, message)))) => ("Pending", reason, message),
            (.., None) => ("Pending", "AccessPending", "the operator is writing the access rule and the Secret"),
            (.., Some(Ok(_))) => return None,
        })
    }

    pub(super) fn status(&self, resource: &StorageKeyspace, now_s: i64) -> StorageKeyspaceStatus {
        let before = resource.status.clone().unwrap_or_default();
        let (mut status, obstacle) = (before.clone(), self.obstacle(resource));
        let (phase, reason, message) = obstacle.unwrap_or(("Ready", "Ready", ""));
        status.observed_generation = resource.metadata.generation.unwrap_or_default();
        (status.phase, status.message) = (phase.to_owned(), shortened(message, MAX_MESSAGE_BYTES));
        status.restore.clone_from(&self.restore);
        if self.is_bound {
            status.keyspace = Some(name_in_store(resource));
        }
        if let Some(Ok(expires_s)) = self.access {
            status.secret_name = Some(secret_name(&resource.name_any()));
            status.certificate_expires = Some(report::time(expires_s));
        }
        if let Some(accepted) = &self.accepted {
            let cause = accepted.clone().err().unwrap_or_else(|| Cause::new(ACCEPTED, ""));
            report::set(&mut status.conditions, ACCEPTED, accepted.is_ok(), &cause, now_s);
        }
        report::set(&mut status.conditions, READY, obstacle.is_none(), &Cause::new("", status.message.clone()), now_s);
        if let Some(keyspace) = &self.keyspace {
            let (is_nearly_full, cause) = fullness(keyspace);
            report::set(&mut status.conditions, NEARLY_FULL, is_nearly_full, &cause, now_s);
            if is_nearly_full && obstacle.is_none() {
                status.message = cause.message;
            }
            status.quota_bytes = Some(keyspace.quota_bytes.cast_signed());
            status.quota = status.quota_bytes.map(report::size);
        }
        for condition in &mut status.conditions {
            condition.observed_generation = resource.metadata.generation;
            if condition.type_ == READY {
                reason.clone_into(&mut condition.reason);
            }
        }
        let is_due = report::seconds(before.measured_at.as_deref())
            .is_none_or(|at_s| at_s.abs_diff(now_s) >= NUMBERS_INTERVAL_S);
        if let Some(keyspace) = self.keyspace.as_ref().filter(|_| is_due || status != before) {
            let numbers = [keyspace.keys, keyspace.bytes, keyspace.revision].map(|number| Some(number.cast_signed()));
            if numbers != [status.keys, status.bytes, status.revision] {
                [status.keys, status.bytes, status.revision] = numbers;
                (status.size, status.measured_at) = (status.bytes.map(report::size), Some(report::time(now_s)));
            }
        }
        status
    }
}

fn fullness(keyspace: &Keyspace) -> (bool, Cause) {
    if keyspace.bytes.saturating_mul(100) < keyspace.quota_bytes.saturating_mul(FULL_PERCENT) {
        return (false, Cause::new("HasRoom", ""));
    }
    let message = format!(
        "the keyspace uses at least {FULL_PERCENT} % of its quota. A full one rejects new keys, larger values, leases and locks: \
         delete keys, or raise spec.quota"
    );
    (true, Cause::new(NEARLY_FULL, message))
}
