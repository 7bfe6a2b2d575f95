//! The findings in `annulus status`. They come from a member, or from the same rules with the command's own probes.

use std::time::Duration;

use annulus_api::health::{FindingKind, Health};
use annulus_api::overview::{FullKeyspaces, MemberReport};
use annulus_api::problem::Kind;
use annulus_api::role::{LocalRole, Role};
use annulus_api::route::Route;
use annulus_api::usage::KeyspaceUsage;
use annulus_client::keyspaces::{Keyspace, List};
use annulus_client::node::Disk;
use annulus_client::{Client, Error, Fault, MemberState, PartitionId, Ring};
use annulus_command::integrity::{Findings, Report};
use annulus_command::problem::kind_of;
use annulus_command::{keyspaces, ring};
use annulus_health::{Facts, Leader, Member, Partition, Presence, judge};
use annulus_tls::unix_time;
use serde::Serialize;
use serde::de::DeserializeOwned;

/// Time in which a member gathers the reports of the others.
const GATHER_TIME: Duration = Duration::from_secs(5);

/// Results of the probes of one member.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Probe {
    pub(crate) alive: bool,
    pub(crate) ready: bool,
    /// `None` if the member does not report disk usage.
    pub(crate) disk: Option<Disk>,
    /// The faults in the store that this member knows.
    pub(crate) faults: Vec<Fault>,
    /// Whether a member of another store has responded at its address. Then `alive` is false.
    pub(crate) is_foreign: bool,
}

/// Number of members that are asked, one after the other. During an upgrade, only some report the health.
const MAX_ASKED: usize = 3;

/// What the command has found out itself. `probes` are ordered by the names of their members.
pub(crate) struct Probed<'a> {
    pub(crate) ring: &'a Ring,
    pub(crate) probes: &'a [Probe],
    pub(crate) faults: &'a [Fault],
    pub(crate) damage: &'a Findings,
    pub(crate) keyspaces: Option<&'a List>,
    pub(crate) role: Option<Role>,
    pub(crate) is_restoring: bool,
}

/// Asks ready members first, because one that is cut off has a wrong picture. The error is the reason of the last failure.
pub(crate) async fn of_store(client: &Client, ring: &Ring, probes: &[Probe]) -> Result<Health, String> {
    let parse = |json: Result<Vec<u8>, Error>| match json {
        Ok(json) => serde_json::from_slice(&json).map_err(|_| "the response can't be read".to_owned()),
        Err(Error::Refused(problem)) if kind_of(&problem) == Some(Kind::UnknownPath) => {
            Err("a sidecar or an older release has responded".to_owned())
        }
        Err(error) => Err(error.to_string()),
    };
    let mut alive = Vec::from_iter(ring::by_name(ring).into_iter().zip(probes).filter(|(_, probe)| probe.alive));
    if alive.is_empty() {
        // This client reaches the store through an address that the members do not know.
        return parse(client.report(Route::StoreHealth.path(), GATHER_TIME).await);
    }
    alive.sort_by_key(|(_, probe)| !probe.ready);
    let mut health = Err(String::new());
    for (member, _) in alive.into_iter().take(MAX_ASKED) {
        if health.is_err() {
            health = parse(client.nodes().health_json(&member.client_address).await);
        }
    }
    health
}

/// Judges a store whose members report no health, for this reason.
pub(crate) fn of_probes(probed: &Probed<'_>, reason: &str) -> Health {
    let Probed { ring, probes, faults, damage, keyspaces, role, is_restoring } = *probed;
    let is_reachable = probes.iter().any(|probe| probe.alive);
    let full_keyspaces = keyspaces.map(|list| {
        let fullest = Vec::from_iter(keyspaces::nearly_full(list).map(usage));
        FullKeyspaces { count: fullest.len(), fullest }
    });
    let members = ring::by_name(ring).into_iter().zip(probes).map(|(member, probe)| {
        let status = damage.0.iter().find(|report| report.id == Some(member.id));
        let report = MemberReport {
            ready: probe.ready,
            not_ready: status.map(|status| status.not_ready.clone()).unwrap_or_default(),
            disk_bytes_free: probe.disk.map(|disk| disk.free_bytes),
            disk_bytes_total: probe.disk.map(|disk| disk.total_bytes),
            integrity: status.and_then(|status| as_body(status.integrity.as_ref()?)),
            full_keyspaces: full_keyspaces.clone(),
            role: role.map(|name| LocalRole { name, primary: None, point_ms: None }),
            ..MemberReport::default()
        };
        let presence = match (probe.alive, is_reachable) {
            (true, _) => Presence::Reported(Box::new(report)),
            (false, true) => Presence::Down,
            (false, false) => Presence::NoReport("no member responds at its own address".to_owned()),
        };
        let takes_replicas = matches!(member.state, MemberState::Joining | MemberState::Active);
        Member { id: member.id, name: member.name.clone(), takes_replicas, presence }
    });
    let partitions = (0..).zip(ring.assignments()).map(|(partition, assignment)| Partition {
        replicas: assignment.replicas.clone(),
        leader: match assignment.leader {
            Some(_) => Leader::Present,
            None if ring.is_leader_unknown(PartitionId(partition)) => Leader::Unknown,
            None => Leader::Absent,
        },
    });
    judge(&Facts {
        now_ms: unix_time().max(0).cast_unsigned() * 1000,
        replication_factor: ring.replication_factor as usize,
        partitions: partitions.collect(),
        moves: ring.moves().len(),
        members: members.collect(),
        faults: faults.iter().filter_map(as_body).collect(),
        is_restoring,
        unchecked: vec![format!(
            "The quotas of prefixes are not checked, because no member has reported the store's health: {reason}."
        )],
        ..Facts::default()
    })
}

/// Names the members that this command can't reach, unless a finding explains that.
pub(crate) fn unexplained(ring: &Ring, probes: &[Probe], health: &Health) -> Option<String> {
    let explaining = [FindingKind::MemberDown, FindingKind::HungDisk].map(FindingKind::name);
    let explained = health.findings.iter().filter(|finding| explaining.contains(&&*finding.kind));
    let explained = Vec::from_iter(explained.flat_map(|finding| &finding.members));
    let silent = ring::by_name(ring).into_iter().zip(probes).filter(|(_, probe)| !probe.alive && !probe.is_foreign);
    let silent = silent.map(|(member, _)| &member.name).filter(|name| !explained.contains(name));
    let names = Vec::from_iter(silent.map(String::as_str)).join(", ");
    (!names.is_empty()).then(|| format!("This command gets no response from the client address of {names}."))
}

/// Names the members at whose addresses another store responds.
pub(crate) fn foreign(ring: &Ring, probes: &[Probe]) -> Option<String> {
    let members = ring::by_name(ring).into_iter().zip(probes).filter(|(_, probe)| probe.is_foreign);
    let names = Vec::from_iter(members.map(|(member, _)| member.name.as_str())).join(", ");
    (!names.is_empty()).then(|| format!("Another store responds at the client address of {names}."))
}

/// Returns the reasons of the unready members that this command reaches, but the reporting member does not.
pub(crate) fn reasons_of_cut_off(statuses: &Findings, health: &Health) -> Vec<String> {
    let down = health.findings.iter().filter(|finding| finding.kind == FindingKind::MemberDown.name());
    let down = Vec::from_iter(down.flat_map(|finding| &finding.members));
    statuses.0.iter().filter(|status| down.contains(&&status.name)).filter_map(Report::why_not_ready).collect()
}

fn usage(Keyspace { name, keys, bytes, history_bytes, quota_bytes, .. }: &Keyspace) -> KeyspaceUsage {
    KeyspaceUsage {
        name: name.clone(),
        keys: *keys,
        bytes: *bytes,
        history_bytes: *history_bytes,
        max_bytes: *quota_bytes,
        ..KeyspaceUsage::default()
    }
}

/// The types of the client have the JSON of the bodies from which they were read.
fn as_body<T: DeserializeOwned>(value: &impl Serialize) -> Option<T> {
    serde_json::from_value(serde_json::to_value(value).ok()?).ok()
}
