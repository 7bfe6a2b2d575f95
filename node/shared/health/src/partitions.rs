//! Findings about the partitions: whether they accept writes, and how many replicas they have.

use annulus_api::health::Severity::{Critical, Info, Warning};
use annulus_api::health::{Finding, FindingKind};
use annulus_api::role::Role;
use annulus_types::id::MemberId;
use annulus_types::member::replica_advice;

use crate::facts::{Facts, Leader, Partition};
use crate::text::{about, counted, finding, listed, named};

pub(crate) fn findings(facts: &Facts) -> Vec<Finding> {
    let rules = [restore, leaders, blocked_writes, role, down_members, moves, few_replicas];
    rules.iter().filter_map(|rule| rule(facts)).collect()
}

fn partitions_have(count: usize) -> String {
    counted(count, "partition has", "partitions have")
}

fn down_names(facts: &Facts) -> Vec<String> {
    facts.down().iter().map(|member| member.name.clone()).collect()
}

fn restore(facts: &Facts) -> Option<Finding> {
    let message = "The store rejects clients, because a restore is unfinished.".to_owned();
    let remedy = "If its command has stopped, repeat `annulus backup restore`, or empty the store with `annulus backup cancel-restore`. \
                  On Kubernetes, the operator runs the restore.";
    facts.is_restoring.then(|| finding(FindingKind::WritesStopped, Critical, message, remedy))
}

fn leaders(facts: &Facts) -> Option<Finding> {
    let count = |leader| facts.partitions.iter().filter(|partition| partition.leader == leader).count();
    match (count(Leader::Absent), count(Leader::Unknown)) {
        (0, 0) => None,
        (0, unknown) => {
            let message = format!("It is not known whether {} a leader.", partitions_have(unknown));
            Some(finding(
                FindingKind::LeaderUnknown,
                Warning,
                message,
                "That is normal for a few seconds after a start.",
            ))
        }
        (absent, _) => {
            let down = down_names(facts);
            let remedy = match down.is_empty() {
                true => "An election takes a few seconds. If this lasts, read the logs of the members.".to_owned(),
                false => format!(
                    "A partition needs a majority of its members. Start {}. If their data is permanently lost, run `annulus members \
                     recover`, or on Kubernetes `kubectl annulus recover`.",
                    listed(&down)
                ),
            };
            let message = format!("{} no leader, so the keys there can't be written.", partitions_have(absent));
            Some(about(down, finding(FindingKind::NoLeader, Critical, message, &remedy)))
        }
    }
}

fn working_replicas(facts: &Facts, down: &[MemberId], partition: &Partition) -> usize {
    partition.replicas.iter().filter(|id| !down.contains(id) && !facts.is_hung(**id)).count()
}

/// Such partitions can have a leader, but commit nothing.
fn blocked_writes(facts: &Facts) -> Option<Finding> {
    let down = Vec::from_iter(facts.down().iter().map(|member| member.id));
    let is_blocked = |partition: &&Partition| {
        partition.replicas.iter().any(|id| facts.is_hung(*id))
            && 2 * working_replicas(facts, &down, partition) <= partition.replicas.len()
    };
    let blocked = Some(facts.partitions.iter().filter(is_blocked).count()).filter(|count| *count > 0)?;
    let hung = facts.members.iter().filter(|member| facts.is_hung(member.id)).map(|member| member.name.clone());
    let message =
        format!("{} no majority with working disks, so the keys there can't be written.", partitions_have(blocked));
    let remedy = "Repair the hung disks, and start the members that are down.";
    Some(about(hung.collect(), finding(FindingKind::WritesBlocked, Critical, message, remedy)))
}

/// A member whose replicas are behind has an earlier role, so the most frequent one counts.
fn role(facts: &Facts) -> Option<Finding> {
    let roles = Vec::from_iter(facts.reports().filter_map(|(_, report)| Some(report.role?.name)));
    let (severity, reason, remedy) =
        match roles.iter().max_by_key(|role| roles.iter().filter(|it| it == role).count())? {
            Role::Primary => return None,
            Role::Standby => (Info, "it is a standby", ""),
            Role::HandingOver => {
                (Warning, "it hands over", "Promote its standby, or run `annulus standby hand-over URL --cancel`.")
            }
            Role::HandedOver => (
                Warning,
                "it has handed over to its standby",
                "`annulus standby follow URL` makes it a standby of that store.",
            ),
            Role::Replaced => (
                Critical,
                "its standby was promoted without its last writes",
                "Back them up to another URL, then run `annulus standby follow URL`.",
            ),
        };
    let message = format!("The store serves only stale reads, because {reason}.");
    let on_kubernetes = if remedy.is_empty() { "" } else { " On Kubernetes, change the StorageCluster instead." };
    Some(finding(FindingKind::WritesStopped, severity, message, &format!("{remedy}{on_kubernetes}")))
}

fn down_members(facts: &Facts) -> Option<Finding> {
    let names = Some(down_names(facts)).filter(|names| !names.is_empty())?;
    let down = Vec::from_iter(facts.down().iter().map(|member| member.id));
    let has_one = |it: &&Partition| it.replicas.len() > 1 && working_replicas(facts, &down, it) == 1;
    let (severity, risk) = match facts.partitions.iter().filter(has_one).count() {
        0 => (Warning, "the store has less protection against failures".to_owned()),
        last => (Critical, format!("{} only one replica left", partitions_have(last))),
    };
    let message = format!("{} not respond, so {risk}.", named(&names, "does", "do"));
    let remedy = format!("Start {}, or repair the network. Replace a member whose volume is lost.", listed(&names));
    Some(about(names, finding(FindingKind::MemberDown, severity, message, &remedy)))
}

fn moves(facts: &Facts) -> Option<Finding> {
    let message = format!("{} moving.", counted(facts.moves, "replica is", "replicas are"));
    (facts.moves > 0).then(|| finding(FindingKind::Moves, Info, message, "`annulus plan --watch` shows the progress."))
}

fn few_replicas(facts: &Facts) -> Option<Finding> {
    let holders = facts.members.iter().filter(|member| member.takes_replicas).count();
    let advice = replica_advice(facts.replication_factor, holders.max(3))?;
    let (message, remedy) = advice.split_once(". ").unwrap_or((&advice, ""));
    let remedy = if holders < 3 { "It needs three members and three replicas to tolerate a failure." } else { remedy };
    Some(finding(FindingKind::FewReplicas, Info, format!("{message}."), remedy))
}
