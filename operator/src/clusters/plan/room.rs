//! Checks disk space before members leave or the replication factor increases.

use std::collections::BTreeSet;

use annulus_client::MemberId;
use annulus_client::node::{MemberSpec, Status};

use super::changes::Wait;
use super::gate::Gate;
use crate::clusters::model::Observed;
use crate::stores::StoreView;

/// Disks of equal size on one node count as the same disk if their free space differs by at most the size divided by
/// this. The tolerance is needed because members measure at different times.
const SAME_DISK_PART: u64 = 1000;

/// Each disk keeps a reserve for writes other than data: a tenth of its size, up to this limit.
const MAX_RESERVE_BYTES: u64 = 1 << 30;

/// Removals that are postponed.
#[derive(Debug)]
pub(super) struct Held {
    pub(super) ids: BTreeSet<MemberId>,
    pub(super) wait: Wait,
}

/// A disk, which several members may share.
struct Disk<'a> {
    node: Option<&'a str>,
    total: u64,
    unused: u64,
    members: Vec<&'a str>,
}

impl Disk<'_> {
    /// Returns the free bytes minus the reserve.
    fn room(&self) -> u64 {
        self.unused.saturating_sub((self.total / 10).min(MAX_RESERVE_BYTES))
    }
}

/// Checks that the data of the leaving members fits on the disks of `stay`, the resulting member list.
pub(super) fn room_for(
    observed: &Observed,
    view: &StoreView,
    leaves: &[&MemberSpec],
    stay: &[MemberSpec],
) -> Result<(), Held> {
    let disks = disks(observed);
    let (mut moving, mut ids, mut names) = (0_u64, BTreeSet::new(), Vec::new());
    for member in view.plan.members.iter().filter(|it| leaves.iter().any(|leaves| leaves.id == it.id.to_string())) {
        // A member with a new id has lost its data, and a drained member has none.
        let answers = observed.members.get(&member.name).and_then(|actual| actual.id()) == Some(member.id);
        let disk = disks.iter().find(|disk| disk.members.contains(&member.name.as_str()));
        let Some(disk) = disk.filter(|_| answers && member.replicas > 0) else { continue };
        moving = moving.saturating_add(data_of(observed, &member.name, disk));
        ids.insert(member.id);
        names.push(member.name.as_str());
    }
    let stays = |name: &str| stay.iter().any(|spec| spec.name == name);
    let left: Vec<&Disk<'_>> = disks.iter().filter(|disk| disk.members.iter().any(|name| stays(name))).collect();
    let free = left.iter().fold(0_u64, |sum, disk| sum.saturating_add(disk.room()));
    // Proceed if no member reports its disk. The store rejects writes before a disk is full.
    if moving <= free || left.is_empty() {
        return Ok(());
    }
    let wait = Wait::new(Gate::DiskSpace, names.first().copied(), message(&names, moving, free, &left));
    Err(Held { ids, wait })
}

/// Checks that the members have space for a higher replication factor.
pub(super) fn room_for_more(observed: &Observed, view: &StoreView, now: u32, wanted: u32) -> Result<(), Wait> {
    let disks = disks(observed);
    let members = disks.iter().flat_map(|disk| disk.members.iter().map(move |name| (*name, disk)));
    let held = members.filter(|(name, _)| view.plan.members.iter().any(|it| it.name == *name && it.replicas > 0));
    let held = held.fold(0_u64, |sum, (name, disk)| sum.saturating_add(data_of(observed, name, disk)));
    let more = (held / u64::from(now.max(1))).saturating_mul(u64::from(wanted.saturating_sub(now)));
    let free = disks.iter().fold(0_u64, |sum, disk| sum.saturating_add(disk.room()));
    if more <= free || disks.is_empty() {
        return Ok(());
    }
    let mib = |bytes: u64| bytes.div_ceil(1024 * 1024);
    let message = format!(
        "{wanted} replicas of each key instead of {now} need about {} MiB more, but the members have only \
         {} MiB free (10% of each disk, up to 1 GiB, is reserved): raise spec.storage.size or spec.replicas, or set \
         spec.replicationFactor back",
        mib(more),
        mib(free)
    );
    Err(Wait::new(Gate::DiskSpace, None, message))
}

/// Bytes of a member's data. A member that does not report them has at most its share of what is on its disk.
fn data_of(observed: &Observed, member: &str, disk: &Disk<'_>) -> u64 {
    let sharers = u64::try_from(disk.members.len()).unwrap_or(u64::MAX);
    let data = observed.members.get(member).and_then(|actual| actual.answer.as_ref()?.data_bytes);
    data.unwrap_or((disk.total - disk.unused) / sharers)
}

/// Returns the disks of all responding members. Volumes that are directories on one disk of a node count once.
fn disks(observed: &Observed) -> Vec<Disk<'_>> {
    let mut disks: Vec<Disk<'_>> = Vec::new();
    for (name, actual) in &observed.members {
        let Some((total, unused)) = actual.answer.as_ref().and_then(disk) else { continue };
        let node = actual.pod.as_ref().and_then(|pod| pod.node.as_deref());
        let is_it = |disk: &&mut Disk<'_>| {
            let is_near = disk.unused.abs_diff(unused) <= total / SAME_DISK_PART;
            node.is_some() && disk.node == node && disk.total == total && is_near
        };
        match disks.iter_mut().find(is_it) {
            Some(disk) => disk.members.push(name),
            None => disks.push(Disk { node, total, unused, members: vec![name] }),
        }
    }
    disks
}

fn message(leaving: &[&str], moving: u64, free: u64, left: &[&Disk<'_>]) -> String {
    let mib = |bytes: u64| bytes.div_ceil(1024 * 1024);
    let (who, holds) = (leaving.join(", "), if leaving.len() == 1 { "holds" } else { "hold" });
    let (moving, free) = (mib(moving), mib(free));
    let room = format!(
        "{who} {holds} about {moving} MiB, but the remaining members have only {free} MiB free (10% of each \
         disk, up to 1 GiB, is reserved)"
    );
    match left.iter().find(|disk| disk.members.len() > 1) {
        Some(disk) => format!(
            "{room}. {} share a disk of node {}, which is counted once: free space on it, raise \
             spec.storage.size if that enlarges the disks, or raise spec.replicas",
            disk.members.join(", "),
            disk.node.unwrap_or_default()
        ),
        None => format!("{room}: raise spec.storage.size or spec.replicas"),
    }
}

/// Returns the total and the free bytes of a member's disk.
fn disk(answer: &Status) -> Option<(u64, u64)> {
    let (total, unused) = (answer.disk_bytes_total?, answer.disk_bytes_free?);
    (total > 0 && unused <= total).then_some((total, unused))
}
