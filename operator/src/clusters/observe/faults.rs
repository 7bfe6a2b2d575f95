//! Assigns the faults that members report to the members that have them.
//!
//! # Why a fault keeps its first message
//!
//! The measured times differ in each report, and each change of the status starts another round.

use std::collections::BTreeMap;

use annulus_api::fault::FaultCause;
use annulus_client::{Fault, MemberId};
use annulus_crds::storage_cluster::FaultStatus;
use k8s_openapi::jiff::Timestamp;

use crate::clusters::model::{Cluster, Member};

/// Maximum number of faults of one member. It limits the size of the status if many links are down.
const MAX_FAULTS: usize = 4;
const HUNG_DISK: &str = "HungDisk";

/// Fills in the faults of all members. A probation is not a fault.
pub(super) fn assign(cluster: &Cluster, members: &mut BTreeMap<String, Member>, now_s: i64) {
    let answers = members.values().filter_map(|member| member.answer.as_ref());
    let reports: BTreeMap<MemberId, Vec<Fault>> =
        answers.filter(|it| it.cluster == Some(cluster.id)).map(|it| (it.id, it.faults())).collect();
    let faults = Fault::merge(reports.iter().flat_map(|(reporter, faults)| {
        // A member that responds knows its own state best. The others may not have heard of its recovery yet.
        let is_outranked =
            |it: &Fault| !it.affects(*reporter) && it.other_member.is_none() && reports.contains_key(&it.member);
        Vec::from_iter(faults.iter().filter(|it| it.probation_ms.is_none() && !is_outranked(it)).cloned())
    }));
    let names: BTreeMap<MemberId, String> =
        members.iter().filter_map(|(name, member)| Some((id_of(member)?, name.clone()))).collect();
    let now = Timestamp::from_second(now_s).unwrap_or_default();
    for (name, member) in members {
        let Some(id) = id_of(member) else { continue };
        let own = faults.iter().filter(|fault| fault.affects(id));
        let status = |fault: &Fault| {
            let other = fault.other_member.map(|other| if other == id { fault.member } else { other });
            let other_member =
                other.map(|id| names.get(&id).cloned().unwrap_or_else(|| id.to_string())).unwrap_or_default();
            let reason = reason(&fault.cause).to_owned();
            let mut known = cluster.known.get(name).into_iter().flat_map(|known| &known.faults);
            let known = known.find(|known| known.reason == reason && known.other_member == other_member).cloned();
            let message = format!("{} (reported at {now})", fault.message.trim_end_matches('.'));
            known.unwrap_or_else(|| FaultStatus { reason, other_member, since: now.to_string(), message })
        };
        member.hung_ms = own.clone().find(|fault| fault.is_hung_disk()).map(|fault| fault.took_ms.unwrap_or_default());
        member.faults = own.take(MAX_FAULTS).map(status).collect();
        member.is_reported_by_peers = !member.faults.is_empty()
            && reports.iter().any(|(reporter, faults)| *reporter != id && faults.iter().any(|it| it.affects(id)));
        remember_hung_disk(cluster, name, member);
    }
}

/// Reports end when the liveness probe kills a blocked process. The disk counts as hung until the member is back, so that its silence is
/// not blamed on a new template. A pod that reports its own error has another cause.
fn remember_hung_disk(cluster: &Cluster, name: &str, member: &mut Member) {
    let is_down = member.pod.as_ref().is_some_and(|pod| !pod.is_ready && pod.trouble.is_none());
    let known = cluster.known.get(name).and_then(|known| known.faults.first());
    if let Some(fault) = known.filter(|fault| fault.reason == HUNG_DISK)
        && is_down
        && member.answer.is_none()
        && member.faults.is_empty()
    {
        (member.faults, member.hung_ms) = (vec![fault.clone()], Some(0));
    }
}

/// Names are not enough, because a member that has lost its data keeps its name.
fn id_of(member: &Member) -> Option<MemberId> {
    member.id().or_else(|| member.volume.as_ref()?.mark.as_ref()?.parse().ok())
}

/// Returns the reason for conditions and events.
fn reason(cause: &str) -> &'static str {
    match FaultCause::parse(cause) {
        Some(FaultCause::HungDisk) => HUNG_DISK,
        Some(FaultCause::SlowDisk) => "SlowDisk",
        Some(FaultCause::SlowReads) => "SlowReads",
        Some(FaultCause::SlowRounds) => "SlowRounds",
        Some(FaultCause::StarvedCpu) => "StarvedCpu",
        Some(FaultCause::Pauses) => "Pauses",
        Some(FaultCause::LinkDown) => "LinkDown",
        None => "OtherFault",
    }
}
