//! One case for each kind of finding, and the verdicts.

use annulus_api::Id;
use annulus_api::check::{ClonedMember, Damage, Integrity, LostWrites};
use annulus_api::fault::Fault;
use annulus_api::health::FindingKind;
use annulus_api::overview::{FullKeyspaces, MemberReport, RecentRequests};
use annulus_api::role::{LocalRole, Role};
use annulus_api::usage::{KeyspaceUsage, QuotaUsage};
use annulus_types::id::MemberId;

use super::*;

const DAY_MS: i64 = 86_400_000;
const NOW_MS: i64 = 100 * DAY_MS;

fn id(number: usize) -> MemberId {
    MemberId::new(number as u64).unwrap()
}

fn healthy() -> Facts {
    let (version, full_keyspaces) = ("8".to_owned(), Some(FullKeyspaces::default()));
    let report = MemberReport { version, ready: true, full_keyspaces, ..Default::default() };
    let member = |number| Member {
        id: id(number),
        name: format!("node-{number}"),
        takes_replicas: true,
        presence: Presence::Reported(Box::new(report.clone())),
    };
    Facts {
        now_ms: NOW_MS.cast_unsigned(),
        replication_factor: 3,
        partitions: vec![Partition { replicas: (1..=3).map(id).collect(), leader: Leader::Present }; 2],
        members: (1..=3).map(member).collect(),
        ..Facts::default()
    }
}

fn report(facts: &mut Facts, number: usize) -> &mut MemberReport {
    let Presence::Reported(report) = &mut facts.members[number - 1].presence else { panic!("it has no report") };
    report
}

fn integrity(facts: &mut Facts) -> &mut Integrity {
    report(facts, 2).integrity.insert(Integrity::default())
}

fn fault<'a>(facts: &'a mut Facts, number: usize, cause: &str) -> &'a mut Fault {
    let (name, message) = (format!("node-{number}"), format!("node-{number} has {cause}"));
    let (other_member, took_ms, probation_ms) = Default::default();
    let (member, cause) = (Id(id(number)), cause.to_owned());
    facts.faults.push(Fault { member, name, cause, other_member, took_ms, probation_ms, message });
    facts.faults.last_mut().unwrap()
}

fn keyspace(name: &str, bytes: u64) -> KeyspaceUsage {
    KeyspaceUsage { name: name.to_owned(), bytes, max_bytes: 100, ..KeyspaceUsage::default() }
}

/// Changes a healthy store so that it has the finding. Returns its severity and the start of its message.
fn cause(kind: FindingKind, facts: &mut Facts) -> &'static str {
    match kind {
        FindingKind::NoLeader => facts.partitions[0].leader = Leader::Absent,
        FindingKind::LeaderUnknown => facts.partitions[0].leader = Leader::Unknown,
        FindingKind::WritesBlocked => (1..=2).for_each(|number| _ = fault(facts, number, "hung_disk")),
        FindingKind::WritesStopped => {
            report(facts, 1).role = Some(LocalRole { name: Role::HandingOver, primary: None, point_ms: None });
        }
        FindingKind::WritesLost => {
            integrity(facts).lost_writes = Some(LostWrites { reason: "why".to_owned(), folder: None, yields: false });
        }
        FindingKind::Damage => integrity(facts).damaged = 1,
        FindingKind::ReplicasDiffer => integrity(facts).disputed = vec![7, 3],
        FindingKind::ClonedMember => {
            integrity(facts).clones.push(ClonedMember { name: "node-1".to_owned(), peer_address: "h:1".to_owned() });
        }
        FindingKind::Repaired => {
            let found_ms = facts.now_ms - 1000;
            integrity(facts).damage.push(Damage { partition: None, reason: String::new(), found_ms, repaired: true });
        }
        FindingKind::MemberDown => facts.members[2].presence = Presence::Down,
        FindingKind::HungDisk => _ = fault(facts, 1, "hung_disk"),
        FindingKind::SlowMember => _ = fault(facts, 1, "slow_disk"),
        FindingKind::LinkDown => fault(facts, 1, "link_down").other_member = Some(Id(id(2))),
        FindingKind::Probation => fault(facts, 1, "hung_disk").probation_ms = Some(1),
        FindingKind::DiskSpace => {
            let report = report(facts, 2);
            (report.disk_bytes_free, report.disk_bytes_total) = (Some(20), Some(100));
        }
        FindingKind::KeyspaceQuota => {
            let fullest = vec![keyspace("a", 80), keyspace("b", 100)];
            report(facts, 3).full_keyspaces = Some(FullKeyspaces { fullest, count: 5 });
        }
        FindingKind::PrefixQuota => facts.quotas.push(QuotaUsage {
            prefix: "a\n".to_owned(),
            keys: Some(9),
            bytes: Some(1),
            max_keys: Some(10),
            max_bytes: Some(100),
        }),
        FindingKind::Certificate => report(facts, 1).certificate_expires_ms = Some(NOW_MS + 2 * DAY_MS),
        FindingKind::MemberNotReady => report(facts, 2).ready = false,
        FindingKind::FailedRequests => report(facts, 1).recent = Some(RecentRequests { requests: 200, errors: 10 }),
        FindingKind::Restarts => report(facts, 3).recent_starts = Some(4),
        FindingKind::Moves => facts.moves = 2,
        FindingKind::MixedReleases => report(facts, 1).version = "9".to_owned(),
        FindingKind::FewReplicas => facts.replication_factor = 2,
    }
    expected(kind)
}

fn expected(kind: FindingKind) -> &'static str {
    match kind {
        FindingKind::NoLeader => "critical 1 partition has no leader",
        FindingKind::LeaderUnknown => "warning It is not known whether 1 partition has",
        FindingKind::WritesBlocked => "critical 2 partitions have no majority with working disks",
        FindingKind::WritesStopped => "warning The store serves only stale reads, because it hands over.",
        FindingKind::WritesLost => "critical Acknowledged writes were lost: why.",
        FindingKind::Damage => "critical Damaged data on node-2 is",
        FindingKind::ReplicasDiffer => "critical The replicas of partitions 3 and 7 differ",
        FindingKind::ClonedMember => "warning A second process runs as node-1 at h:1.",
        FindingKind::Repaired => "info The store has replaced damaged data on node-2.",
        FindingKind::MemberDown => "warning node-3 does not respond, so the store has less protection",
        FindingKind::HungDisk => "critical node-1 has hung_disk.",
        FindingKind::SlowMember => "warning node-1 has slow_disk.",
        FindingKind::LinkDown => "warning node-1 has link_down.",
        FindingKind::Probation => "info node-1 has hung_disk.",
        FindingKind::DiskSpace => "warning Disks are full or nearly full: node-2 80 %.",
        FindingKind::KeyspaceQuota => "critical Keyspaces are full or nearly full: b 100 %, a 80 % and 3 more.",
        FindingKind::PrefixQuota => r#"warning Prefixes are near or above their quotas: "a\n" 90 %."#,
        FindingKind::Certificate => "warning The certificate of node-1, or its CA, expires at 1970-04-13T00:00:00Z.",
        FindingKind::MemberNotReady => "warning node-2 is not ready.",
        FindingKind::FailedRequests => "warning 5 % of the requests",
        FindingKind::Restarts => "info node-3 has started at least 4 times",
        FindingKind::Moves => "info 2 replicas are moving.",
        FindingKind::MixedReleases => "info The members run different releases: 8 and 9",
        FindingKind::FewReplicas => "info The store keeps only 2 replicas of each key.",
    }
}

#[test]
fn each_kind_has_a_cause_and_sets_the_verdict() {
    assert_eq!(judge(&healthy()).findings, []);
    for kind in FindingKind::ALL {
        let mut facts = healthy();
        let expected = cause(*kind, &mut facts);
        let Health { verdict, summary, findings, .. } = judge(&facts);
        let found = &findings[0];
        assert_eq!(found.kind, kind.name());
        assert!(format!("{} {}", found.severity, found.message).starts_with(expected), "{found:?}");
        let expected = if found.needs_action() { (&*found.severity, true) } else { ("healthy", false) };
        assert_eq!((&*verdict, summary == found.message), expected, "{kind:?}");
    }
}

/// tests/kubernetes/monitoring gives these examples to all tools.
#[test]
fn the_examples_are_current() {
    let examples = FindingKind::ALL.iter().map(|kind| {
        let mut facts = healthy();
        cause(*kind, &mut facts);
        judge(&facts)
    });
    let unknown = Facts { unchecked: vec!["A check is missing.".to_owned()], ..healthy() };
    let examples = examples.chain([judge(&healthy()), judge(&unknown)]);
    let lines: String = examples.map(|health| serde_json::to_string(&health).unwrap() + "\n").collect();
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/examples.jsonl");
    if std::env::var_os("ANNULUS_REWRITE").is_some() {
        std::fs::write(path, &lines).unwrap();
    }
    assert_eq!(lines, std::fs::read_to_string(path).unwrap(), "run the test with ANNULUS_REWRITE=1");
}

#[test]
fn a_missing_fact_is_neither_healthy_nor_a_finding() {
    let changes: [fn(&mut Facts); 3] = [
        |facts| facts.members[0].presence = Presence::NoReport("timeout".to_owned()),
        |facts| report(facts, 1).full_keyspaces = None,
        |facts| facts.quotas.push(QuotaUsage { max_bytes: Some(0), ..QuotaUsage::default() }),
    ];
    for change in changes {
        let mut facts = healthy();
        change(&mut facts);
        let health = judge(&facts);
        assert_eq!((&*health.verdict, health.findings.len(), health.unchecked.len()), ("unknown", 0, 1), "{health:?}");
    }
}

#[test]
fn a_quota_of_zero_is_no_finding() {
    let quota = QuotaUsage { keys: Some(0), bytes: Some(0), max_keys: Some(0), ..QuotaUsage::default() };
    assert_eq!(judge(&Facts { quotas: vec![quota], ..healthy() }).verdict, "healthy");
}

#[test]
fn the_last_replica_is_critical_and_names_the_members_to_start() {
    let mut facts = healthy();
    facts.members[1..].iter_mut().for_each(|member| member.presence = Presence::Down);
    let found = judge(&facts).findings.remove(0);
    assert_eq!(found.message, "node-2 and node-3 do not respond, so 2 partitions have only one replica left.");
    assert!(found.severity == "critical" && found.remedy.unwrap().starts_with("Start node-2 and node-3"));
}

#[test]
fn a_member_that_is_briefly_not_ready_needs_no_action() {
    let mut facts = healthy();
    (report(&mut facts, 1).ready, report(&mut facts, 1).not_ready_ms) = (false, Some(0));
    assert!(judge(&facts).summary.starts_with("The store is healthy: all 3 members are running"));
}

#[test]
fn a_certificate_with_a_short_lifetime_needs_action_only_when_its_renewal_is_late() {
    for (left_hours, verdict) in [(9, "healthy"), (5, "warning"), (1, "critical"), (-1, "critical")] {
        let (mut facts, expires_ms) = (healthy(), NOW_MS + left_hours * DAY_MS / 24);
        let report = report(&mut facts, 1);
        (report.certificate_issued_ms, report.certificate_expires_ms) = (Some(expires_ms - DAY_MS), Some(expires_ms));
        assert_eq!(judge(&facts).verdict, verdict, "{left_hours}");
    }
}
