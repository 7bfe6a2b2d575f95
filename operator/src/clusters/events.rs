//! Publishes Kubernetes events on the StorageCluster and on retained volumes.

use std::collections::BTreeSet;

use annulus_crds::integrity::{DamageStatus, IntegrityStatus};
use annulus_crds::standby::Role;
use annulus_crds::{StorageCluster, StorageClusterStatus, auto_grow};
use k8s_openapi::api::core::v1::ObjectReference;
use kube::Resource;
use kube::runtime::events::{EventType, Recorder};

use super::model::Observed;
use super::plan::{Action, Gate, Passes, Plan};
use super::status::{describe_damage, describe_disputes, describe_last_check, describe_lost_writes};
use super::validate::Problem;
use crate::custom_resources::hibernation::HIBERNATED;
use crate::kubernetes::events::publish;

/// Publishes and logs the status changes that need attention. Reduced redundancy is expected during a restart and is not
/// reported.
pub(super) async fn publish_changes(
    recorder: &Recorder,
    resource: &StorageCluster,
    before: &StorageClusterStatus,
    now: &StorageClusterStatus,
    planned: &Plan,
    problems: &[Problem],
    is_restart: bool,
) {
    let regarding = resource.object_ref(&());
    for (kind, reason, note) in changes(before, now, planned, problems, is_restart) {
        let (namespace, cluster) = (regarding.namespace.as_deref(), regarding.name.as_deref());
        match kind {
            EventType::Warning => tracing::warn!(namespace, cluster, reason, "{note}"),
            EventType::Normal => tracing::info!(namespace, cluster, reason, "{note}"),
        }
        publish(recorder, &regarding, kind, &reason, &note).await;
    }
}

type Notice = (EventType, String, String);

fn changes(
    before: &StorageClusterStatus,
    now: &StorageClusterStatus,
    planned: &Plan,
    problems: &[Problem],
    is_restart: bool,
) -> Vec<Notice> {
    let mut notices = Vec::new();
    let warning = |reason: &str, note: &str| (EventType::Warning, reason.to_owned(), note.to_owned());
    if let Some(problem) = problems.first() {
        let message = format!("{}: {}", problem.field, problem.message);
        if !before.conditions.iter().any(|condition| condition.message == message) {
            notices.push(warning("InvalidSpec", &message));
        }
    }
    let condition = |status: &StorageClusterStatus, kind: &str| {
        status.conditions.iter().find(|condition| condition.type_ == kind).cloned()
    };
    for (kind, bad) in [("Available", "False"), ("QuorumAtRisk", "True"), ("DiskPressure", "True")] {
        let (Some(was), Some(is)) = (condition(before, kind), condition(now, kind)) else { continue };
        let is_usual = kind == "QuorumAtRisk" && is.reason != "QuorumLost" && was.reason != "QuorumLost";
        let is_quiet = is_usual && (is_restart || is.status != bad);
        // Do not report the first healthy state of a new store.
        let is_relevant = was.status == bad || is.status == bad;
        if was.status != is.status && is_relevant && !is_quiet {
            let event =
                if is.status == bad && is.reason != HIBERNATED { EventType::Warning } else { EventType::Normal };
            notices.push((event, is.reason, is.message));
        }
    }
    if let (Some(was), Some(is)) = (&before.role, &now.role)
        && was.name != is.name
    {
        let event = if is.name == Role::Replaced { EventType::Warning } else { EventType::Normal };
        notices.push((
            event,
            "RoleChanged".to_owned(),
            format!("the role has changed from {:?} to {:?}", was.name, is.name),
        ));
    }
    if let Some(is) = condition(now, auto_grow::CONDITION)
        .filter(|it| !matches!(&*it.reason, "BelowThreshold" | "Paused" | HIBERNATED))
        && condition(before, auto_grow::CONDITION).is_none_or(|was| was.message != is.message)
    {
        let event = if is.status == "True" { EventType::Normal } else { EventType::Warning };
        notices.push((event, is.reason, is.message));
    }
    for member in now.members.iter().filter(|member| !member.message.is_empty()) {
        let is_fault = member.faults.iter().any(|fault| fault.message == member.message);
        if !is_fault && !before.members.iter().any(|known| known.message == member.message) {
            notices.push(warning("MemberInTrouble", &member.message));
        }
    }
    let subject = |status: &StorageClusterStatus| status.plan.clone().map(|plan| (plan.gate, plan.member));
    notices.extend(fault_changes(before, now));
    // A fault has its own event, with the name of its gate.
    let is_fault = planned.wait.as_ref().is_some_and(|wait| matches!(wait.gate, Gate::HungDisk | Gate::LinkDown));
    let is_new = subject(now) != subject(before) && !is_fault;
    if let Some(wait) = planned.wait.as_ref().filter(|wait| is_new && wait.gate.passes() == Passes::WithHelp) {
        notices.push(warning(wait.gate.name(), &wait.message));
    }
    if let Some(integrity) = &now.integrity {
        notices.extend(damage_changes(&before.integrity.clone().unwrap_or_default(), integrity));
    }
    notices
}

/// Reports the start and the end of each fault once, also if both ends of a link list it.
fn fault_changes(before: &StorageClusterStatus, now: &StorageClusterStatus) -> Vec<Notice> {
    let [before, now] = [before, now].map(|status| {
        let faults = status.members.iter().flat_map(|member| &member.faults);
        BTreeSet::from_iter(faults.map(|fault| (fault.reason.as_str(), fault.message.as_str())))
    });
    let started =
        now.difference(&before).map(|&(reason, note)| (EventType::Warning, reason.to_owned(), note.to_owned()));
    let ended = before.difference(&now).map(|(_, note)| format!("the members no longer report this fault: {note}"));
    started.chain(ended.map(|note| (EventType::Normal, "FaultEnded".to_owned(), note))).collect()
}

/// Reports each damage, repair, dispute and quarantine once. Damage that was repaired between two rounds gets both of its events.
fn damage_changes(before: &IntegrityStatus, now: &IntegrityStatus) -> Vec<Notice> {
    let mut notices = Vec::new();
    let mut add = |kind, reason: &str, note: String| {
        notices.push((kind, reason.to_owned(), format!("{note}. {}", describe_last_check(now))));
    };
    let known = |damage: &DamageStatus| {
        let is_same = |known: &&DamageStatus| {
            (&known.member, known.partition, &known.found_at) == (&damage.member, damage.partition, &damage.found_at)
        };
        before.damage.iter().find(is_same)
    };
    let found = now.damage.iter().filter(|damage| known(damage).is_none());
    if let Some((first, places)) = found.clone().next().zip(describe_damage(found)) {
        let note = format!("damage was found at {} ({}): {places}. Inspect these disks", first.found_at, first.reason);
        add(EventType::Warning, "DamageFound", note);
    }
    let repaired = now.damage.iter().filter(|it| it.repaired && known(it).is_none_or(|known| !known.repaired));
    if let Some(places) = describe_damage(repaired) {
        add(EventType::Normal, "DamageRepaired", format!("the store has repaired the damage of {places}"));
    }
    let disputed = now.disputed.iter().filter(|it| before.disputed.iter().all(|known| known.partition != it.partition));
    if let Some(note) = describe_disputes(disputed) {
        add(EventType::Warning, "PartitionDisputed", note);
    }
    if let Some(note) = describe_lost_writes(now).filter(|_| before.lost_writes.is_empty()) {
        add(EventType::Warning, "WritesLost", note);
    }
    for volume in &now.quarantines {
        if !before.quarantines.iter().any(|it| it.member == volume.member && it.found_at == volume.found_at) {
            let note = format!(
                "{} found damage in its volume ({}), moved the files to {}, and joins the store with a new id. Inspect its disk, then \
                 delete that folder",
                volume.member, volume.reason, volume.folder
            );
            add(EventType::Warning, "VolumeQuarantined", note);
        }
    }
    notices
}

/// Publishes that the store of an earlier StorageCluster continues.
pub(super) async fn publish_reuse(recorder: &Recorder, resource: &StorageCluster, observed: &Observed) {
    let volumes = observed.members.values().filter(|member| member.volume.is_some()).count();
    let note = format!(
        "reusing the {volumes} volumes and the data of store {}, left by an earlier StorageCluster with this \
         name. For a new, empty store, delete this resource and create it with spec.volumeRetention.adopt: \
         Never",
        observed.cluster.id
    );
    publish(recorder, &resource.object_ref(&()), EventType::Normal, "VolumesReused", &note).await;
}

/// Publishes an event with the reason on each claim that was just retained.
pub(super) async fn publish_kept_volumes(recorder: &Recorder, observed: &Observed, planned: &Plan) {
    let (namespace, cluster) = (&observed.cluster.namespace, &observed.cluster.name);
    for action in &planned.actions {
        let note = match action {
            Action::RetainVolume { .. } => format!(
                "kept, because StorageCluster {cluster} was deleted and its spec.volumeRetention.whenDeleted is Retain. A StorageCluster \
                 that is created again with this name uses the volume. To free the disk, delete this claim"
            ),
            Action::RetireVolume { .. } => format!(
                "kept, because its member left StorageCluster {cluster}. No new member uses it. To free the disk, delete this claim"
            ),
            _ => continue,
        };
        let Some(volume) = observed.members.get(action.member()).and_then(|member| member.volume.as_ref()) else {
            continue;
        };
        let claim = ObjectReference {
            api_version: Some("v1".to_owned()),
            kind: Some("PersistentVolumeClaim".to_owned()),
            name: Some(action.member().to_owned()),
            namespace: Some(namespace.clone()),
            uid: Some(volume.uid.clone()),
            ..ObjectReference::default()
        };
        publish(recorder, &claim, EventType::Normal, "VolumeKept", &note).await;
    }
}

#[cfg(test)]
mod tests {
    use annulus_crds::storage_cluster::MemberStatus;

    use super::*;

    #[test]
    fn a_message_of_a_member_is_published_once() {
        let status = |messages: &[&str]| StorageClusterStatus {
            members: messages
                .iter()
                .map(|it| MemberStatus { message: (*it).to_owned(), ..MemberStatus::default() })
                .collect(),
            ..StorageClusterStatus::default()
        };
        let notes = |before: &[&str], now: &[&str]| {
            let notices = changes(&status(before), &status(now), &Plan::default(), &[], false);
            notices.into_iter().map(|(_, _, note)| note).collect::<Vec<_>>()
        };
        assert_eq!(notes(&["no image", ""], &["no image", "invalid log level"]), ["invalid log level"]);
        assert_eq!(notes(&["no image"], &["no image"]), Vec::<String>::new());
    }
}
