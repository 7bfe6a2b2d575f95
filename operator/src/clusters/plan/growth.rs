//! Decides when `spec.storage.autoGrow` enlarges the volumes.
//!
//! ```text
//!  Idle ─ a disk reaches the threshold ─▶ Due ─ one claim requests the next size ─▶ Growing ─ all volumes have it ─▶ Idle
//! ```
//!
//! The only record of a growth is that one write. `validate` then takes its size as the desired one, so the other claims and those
//! of new members follow as after a change of `spec.storage.size`. All volumes get the same size, because all members get about
//! the same share of the data. Only volumes that wait for smaller successors grow each on their own.
//!
//! # Invariants
//!
//! - No growth starts before the last one has reached all volumes, except those on a node that is down.
//! - A disk that has not become larger with its volume causes no further growth.
//! - No growth requests more than the maximum.

use annulus_crds::auto_grow::Rules;
use annulus_crds::quantity;

use crate::clusters::model::{Member, Observed, Volume};

/// Time after a resize in which a member may still report the old size of its disk.
const REPORT_SECONDS: i64 = 60;

/// The state of `spec.storage.autoGrow`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Growth {
    /// No disk has reached the threshold.
    Idle,
    /// The claim of this member must request this size.
    Due {
        member: String,
        bytes: u64,
    },
    /// Not all volumes have this size yet.
    Growing {
        bytes: u64,
    },
    /// A volume does not grow, for this reason.
    Stuck(String),
    /// The storage class of this member's claim does not allow expansion.
    NotExpandable {
        member: String,
    },
    MaximumReached,
}

/// Returns `None` without `spec.storage.autoGrow`.
pub fn growth(observed: &Observed) -> Option<Growth> {
    let storage = &observed.cluster.spec.storage;
    let rules = storage.auto_grow.as_ref()?.rules().ok()?;
    let bytes = quantity::bytes(&storage.size)?;
    let (growable, fixed): (Vec<_>, Vec<_>) = in_use(observed).partition(|(.., volume)| volume.may_grow != Some(false));
    let unfinished = || growable.iter().filter(|(.., volume)| volume.capacity_bytes < bytes);
    if let Some(trouble) = unfinished().find_map(|(.., volume)| volume.resize_trouble.clone()) {
        return Some(Growth::Stuck(trouble));
    }
    if unfinished().next().is_some() {
        return Some(Growth::Growing { bytes });
    }
    let mut state = match fixed.first() {
        Some((member, ..)) => Growth::NotExpandable { member: (*member).clone() },
        None if bytes >= rules.max_bytes => Growth::MaximumReached,
        None => Growth::Idle,
    };
    for (name, member, volume) in growable {
        let Some(total) = full_disk_bytes(member, &rules) else { continue };
        // A driver can round a volume up beyond its request.
        let current = bytes.max(volume.capacity_bytes);
        let is_recent = volume.resized_at_s.is_some_and(|at_s| observed.now_s.saturating_sub(at_s) < REPORT_SECONDS);
        state = match volume.disk_bytes_before.is_some_and(|before| total <= before) {
            true if is_recent => Growth::Growing { bytes },
            true => Growth::Stuck(format!(
                "the volume of claim {name} has grown, but its file system has not: if it shares a disk with other data, free \
                 space there; otherwise check the storage driver"
            )),
            false if current >= rules.max_bytes => Growth::MaximumReached,
            false => return Some(Growth::Due { member: name.clone(), bytes: rules.after(current) }),
        };
    }
    Some(state)
}

fn in_use(observed: &Observed) -> impl Iterator<Item = (&String, &Member, &Volume)> {
    let reachable = observed.members.iter().filter(|(_, it)| it.pod.as_ref().is_none_or(|pod| !pod.node_is_down));
    let all = reachable.filter_map(|(name, member)| Some((name, member, member.volume.as_ref()?)));
    all.filter(|(.., volume)| volume.is_bound && !volume.is_deleting && !volume.is_retired)
}

/// Returns the size of a member's disk, if its use has reached the threshold.
fn full_disk_bytes(member: &Member, rules: &Rules) -> Option<u64> {
    let answer = member.answer.as_ref()?;
    let (total, free) = (answer.disk_bytes_total?, answer.disk_bytes_free?);
    let percent = total.saturating_sub(free).saturating_mul(100).checked_div(total)?;
    (percent >= rules.threshold_percent).then_some(total)
}
