//! `annulus status`: whether the store accepts writes, and the health of each member and its data.

use std::io::{self, BufWriter, Write};
use std::time::Duration;

use annulus_api::health::{FindingKind, Health};
use annulus_api::role::RoleState;
use annulus_client::admin::Admin;
use annulus_client::backup::{Restore, Stage};
use annulus_client::keyspaces::List;
use annulus_client::node::Nodes;
use annulus_client::{Client, Fault, MemberId, Ring, state_text};
use annulus_command::exit::Failure;
use annulus_command::integrity::{Findings, Platform, Presence};
use annulus_command::output::{self, Format};
use annulus_command::{faults, health, keyspaces, plan, ring, troubleshooting};
use annulus_security::reports::Reports;
use annulus_tls::unix_time;
use futures_util::future::join_all;
use serde_json::json;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use crate::status_health::{self, Probe, Probed};
use crate::{args, status_role};

/// Time allowed for members to detect a lost leader and elect a new one: several election timeouts.
const ELECTION_WAIT: Duration = Duration::from_secs(3);
const ELECTION_POLL: Duration = Duration::from_millis(100);

/// Time for which a member that is not ready is polled. A member is not ready for a few milliseconds after each leader
/// change, for example at the end of a membership change.
const READY_TIMEOUT: Duration = Duration::from_secs(1);
const READY_POLL: Duration = Duration::from_millis(50);

/// Time for the state of a restore, and for the keyspaces. Both need a response from every partition.
const PARTITIONS_TIMEOUT: Duration = Duration::from_secs(2);

/// The state of the whole store. A field is also `None` if the partitions did not respond.
#[derive(Default)]
struct Store {
    restore: Option<Restore>,
    keyspaces: Option<List>,
    role: Option<RoleState>,
    health: Health,
}

/// Runs `annulus status`.
pub(crate) async fn run(arguments: args::Status) -> Result<(), Failure> {
    let client = arguments.connect.client()?;
    let (first, nodes) = (client.ring().await?, client.nodes());
    let mut ring = trusted_ring(&nodes, &first).await;
    let (probes, security, findings) =
        tokio::join!(probe_all(&nodes, &ring), Reports::collect(&nodes, &ring), Findings::collect(&nodes, &ring));
    let findings = findings.recent(unix_time());
    replace_lost_leaders(&client, &mut ring, &probes, arguments.connect.timeout.min(ELECTION_WAIT)).await;
    learn_leaders(&nodes, &mut ring, &probes).await;
    let mut store = Store::default();
    if let Some(admin) = admin(&client, &ring, &findings).await {
        let (restore, keyspaces, role) = tokio::join!(unfinished_restore(&admin), admin.keyspaces(), admin.role(false));
        store = Store { restore, keyspaces: keyspaces.ok(), role: role.ok(), ..store };
    }
    let health = status_health::of_store(&client, &ring, &probes).await;
    store.health = health.unwrap_or_else(|reason| judge_here(&ring, &probes, &findings, &store, &reason));
    let mut out = BufWriter::new(io::stdout().lock());
    match arguments.output {
        Format::Json => write_json(&mut out, &ring, &probes, &security, &findings, &store)?,
        Format::Text => write_text(&mut out, &ring, &probes, &security, &findings, &store)?,
    }
    out.flush()?;
    store.role.as_ref().map_or(Ok(()), status_role::check)?;
    if let Some(restore) = &store.restore {
        return Err(Failure::Unavailable(describe_restore(restore)).see("restoring"));
    }
    if let Some(problem) = blocked_writes(&ring, &probes) {
        return Err(Failure::Unavailable(problem).see(troubleshooting::FAULTS));
    }
    match findings.problem() {
        Some(problem) if ring.leaderless() == 0 => Err(Failure::Damaged(problem)),
        _ => check_leaders(&ring).map_err(|failure| failure.see(troubleshooting::NO_LEADER)),
    }
}

fn judge_here(ring: &Ring, probes: &[Probe], damage: &Findings, store: &Store, reason: &str) -> Health {
    let (faults, keyspaces) = (&known_faults(ring, probes), store.keyspaces.as_ref());
    let (role, is_restoring) = (store.role.as_ref().map(|state| state.role), store.restore.is_some());
    status_health::of_probes(&Probed { ring, probes, faults, damage, keyspaces, role, is_restoring }, reason)
}

/// Replaces a ring that may come from a member with a hung disk. Such a member stores no new map, and misses elections.
async fn trusted_ring(nodes: &Nodes, ring: &Ring) -> Ring {
    if !ring.faults().iter().any(Fault::is_hung_disk) {
        return ring.clone();
    }
    let others = ring.members.iter().filter(|member| !is_hung(ring, member.id));
    let rings = join_all(others.map(|member| timeout(READY_TIMEOUT, nodes.ring(&member.client_address)))).await;
    let rings = rings
        .into_iter()
        .flatten()
        .flatten()
        .filter(|other| other.cluster == ring.cluster && other.epoch >= ring.epoch);
    rings.max_by_key(|other| other.epoch).unwrap_or_else(|| ring.clone())
}

fn is_hung(ring: &Ring, member: MemberId) -> bool {
    ring.faults().iter().any(|fault| fault.member == member && fault.is_hung_disk())
}

/// Returns the faults that any member reports.
fn known_faults(ring: &Ring, probes: &[Probe]) -> Vec<Fault> {
    Fault::merge(probes.iter().flat_map(|probe| &probe.faults).chain(ring.faults()).cloned())
}

fn blocked_writes(ring: &Ring, probes: &[Probe]) -> Option<String> {
    // If no member responds at its own address, this client reaches the store in another way.
    let is_reachable = probes.iter().any(|probe| probe.alive);
    let down = ring::by_name(ring).into_iter().zip(probes).filter(|(_, probe)| is_reachable && !probe.alive);
    faults::blocked_writes(ring, &known_faults(ring, probes), &Vec::from_iter(down.map(|(member, _)| member.id)))
}

/// Returns a client for requests to all partitions. They need the right `admin`, and all leaders.
async fn admin(client: &Client, ring: &Ring, findings: &Findings) -> Option<Admin> {
    let has_admin_port =
        findings.0.iter().any(|report| matches!(report.presence, Presence::Ready | Presence::NotReady));
    let admin = client.admin().await.ok().filter(|_| has_admin_port && ring.leaderless() == 0)?;
    Some(admin.with_deadline(PARTITIONS_TIMEOUT))
}

/// Returns a restore that keeps the store closed.
async fn unfinished_restore(admin: &Admin) -> Option<Restore> {
    let restore = admin.restore().await.ok()?;
    matches!(restore.stage, Stage::Loading | Stage::Cancelling).then_some(restore)
}

fn describe_restore(restore: &Restore) -> String {
    let remedy = match restore.stage {
        Stage::Cancelling => "repeat `annulus backup cancel-restore`",
        _ => "repeat `annulus backup restore`, or empty the store with `annulus backup cancel-restore`",
    };
    let (time, bytes) = (annulus_backup::format_time(restore.time_ms), indicatif::BinaryBytes(restore.bytes));
    format!(
        "the store rejects clients, because the restore of the state of {time} is unfinished, with {bytes} so far. If its \
         command has stopped, {remedy}."
    )
}

/// Fails if partitions have no leader, or may have none.
fn check_leaders(ring: &Ring) -> Result<(), Failure> {
    match (ring.leaderless(), ring.unknown_leaders()) {
        (0, 0) => Ok(()),
        (0, 1) => Err(Failure::OutcomeUnknown("no member knows whether 1 partition has a leader; try again".into())),
        (0, n) => {
            Err(Failure::OutcomeUnknown(format!("no member knows whether {n} partitions have a leader; try again")))
        }
        (1, _) => Err(Failure::Unavailable("1 partition has no leader: keys there can't be written now".into())),
        (n, _) => Err(Failure::Unavailable(format!("{n} partitions have no leader: keys there can't be written now"))),
    }
}

/// Waits until the ring lists no unresponsive leader, because members detect a lost leader only after an election
/// timeout. A leader that is still listed after that is reachable by the other members, but not from here.
async fn replace_lost_leaders(client: &Client, ring: &mut Ring, probes: &[Probe], limit: Duration) {
    let until = Instant::now() + limit;
    while has_lost_leader(ring, probes) && Instant::now() < until {
        sleep(ELECTION_POLL).await;
        let Ok(Ok(fresh)) = timeout_at(until, client.fresh_ring()).await else { continue };
        let fresh = trusted_ring(&client.nodes(), &fresh).await;
        // `probes` describes the members of the older ring.
        if fresh.members != ring.members {
            return;
        }
        *ring = fresh;
    }
}

/// Whether a partition is led by a member that does not respond. If no member responds at its own address, this client reaches
/// the store through an address that the members do not know.
fn has_lost_leader(ring: &Ring, probes: &[Probe]) -> bool {
    let is_reachable = probes.iter().any(|probe| probe.alive);
    let mut lost = ring::by_name(ring).into_iter().zip(probes).filter(|(_, probe)| !probe.alive);
    is_reachable && lost.any(|(member, _)| ring::led(ring, member) > 0)
}

/// Queries the live members for leaders that the first member does not know. That member may be partitioned or newly
/// started.
async fn learn_leaders(nodes: &Nodes, ring: &mut Ring, probes: &[Probe]) {
    if ring.leaderless() + ring.unknown_leaders() == 0 {
        return;
    }
    let mut requests = JoinSet::new();
    for (member, _) in ring::by_name(ring).into_iter().zip(probes).filter(|(_, probe)| probe.alive) {
        let (nodes, id, address) = (nodes.clone(), member.id, member.client_address.clone());
        requests.spawn(async move { (id, nodes.ring(&address).await) });
    }
    while let Some(joined) = requests.join_next().await {
        if let Ok((member, Ok(known))) = joined
            && !is_hung(&known, member)
        {
            ring.learn_leaders(&known, member);
        }
    }
}

/// Checks all members concurrently. Results are ordered by member name. An unresponsive member counts as not alive.
async fn probe_all(nodes: &Nodes, ring: &Ring) -> Vec<Probe> {
    let mut requests = JoinSet::new();
    for (place, member) in ring::by_name(ring).into_iter().enumerate() {
        let (nodes, address, cluster) = (nodes.clone(), member.client_address.clone(), ring.cluster);
        requests.spawn(async move {
            let alive = nodes.healthy(&address).await.unwrap_or(false);
            let ring = if alive { nodes.ring(&address).await.ok() } else { None };
            if ring.as_ref().is_some_and(|ring| ring.cluster != cluster) {
                return (place, Probe { is_foreign: true, ..Probe::default() });
            }
            let ready = alive && is_ready(&nodes, &address).await;
            let disk = if alive { nodes.disk(&address).await.unwrap_or_default() } else { None };
            let faults = ring.map(|ring| ring.faults().to_vec()).unwrap_or_default();
            (place, Probe { alive, ready, disk, faults, is_foreign: false })
        });
    }
    let mut probes = vec![Probe::default(); ring.members.len()];
    while let Some(joined) = requests.join_next().await {
        if let Ok((place, result)) = joined {
            probes[place] = result;
        }
    }
    probes
}

async fn is_ready(nodes: &Nodes, address: &str) -> bool {
    let until = Instant::now() + READY_TIMEOUT;
    loop {
        match nodes.ready(address).await {
            Ok(true) => return true,
            Ok(false) if Instant::now() < until => sleep(READY_POLL).await,
            _ => return false,
        }
    }
}

fn write_text(
    out: &mut dyn Write,
    ring: &Ring,
    probes: &[Probe],
    security: &Reports,
    findings: &Findings,
    Store { role, health, .. }: &Store,
) -> io::Result<()> {
    let partitions = ring.partitions();
    let (leaderless, unknown) = (ring.leaderless(), ring.unknown_leaders());
    let led = partitions as usize - leaderless - unknown;
    let unknown = if unknown == 0 { String::new() } else { format!(", {unknown} unknown") };
    writeln!(
        out,
        "cluster {}, epoch {}, {led} of {partitions} partitions have a leader{unknown}",
        ring.cluster, ring.epoch
    )?;
    if let Some(line) = role.as_ref().and_then(status_role::line) {
        writeln!(out, "{line}")?;
    }
    let yes = |is: bool| if is { "yes" } else { "NO" }.to_owned();
    let rows = ring::by_name(ring).into_iter().zip(probes).map(|(member, probe)| {
        let leads = ring::led(ring, member).to_string();
        let state = state_text(member.state).to_owned();
        vec![member.name.clone(), state, yes(probe.alive), yes(probe.ready), leads, member.client_address.clone()]
    });
    let head = ["member", "state", "alive", "ready", "leads", "address"];
    for line in output::table(&head, &[4], &rows.collect::<Vec<_>>()) {
        writeln!(out, "{line}")?;
    }
    let damage_details = findings.paragraphs(&Platform::Processes);
    let lines = health::summary(health).into_iter().chain(health::lines(health, !damage_details.is_empty()));
    writeln!(out, "\n{}", Vec::from_iter(lines).join("\n"))?;
    let resizing = ring.resizing();
    if resizing > 0 {
        let done = partitions as usize - resizing;
        let replicas = plan::replicas_text(ring.replication_factor);
        writeln!(
            out,
            "\n{done} of {partitions} partitions have {replicas}; `annulus plan --watch` shows the progress"
        )?;
    }
    let is_denied = findings.0.iter().any(|report| report.presence == Presence::Denied);
    let denied = is_denied.then(|| "Checks and damage are shown only with the right `admin`.".to_owned());
    let damage = findings.last_check().into_iter().chain(denied).chain(damage_details);
    let has_certificate_finding = health.findings.iter().any(|finding| finding.kind == FindingKind::Certificate.name());
    let warnings = if has_certificate_finding {
        [security.policy_warnings(0), security.failed_handshakes()].concat()
    } else {
        security.warnings(0, unix_time())
    };
    for line in status_health::unexplained(ring, probes, health)
        .into_iter()
        .chain(status_health::foreign(ring, probes))
        .chain(status_health::reasons_of_cut_off(findings, health))
        .chain(damage)
        .chain(security.summary())
        .chain(warnings)
    {
        writeln!(out, "\n{line}")?;
    }
    Ok(())
}

fn write_json(
    out: &mut dyn Write,
    ring: &Ring,
    probes: &[Probe],
    security: &Reports,
    findings: &Findings,
    Store { restore, keyspaces, role, health }: &Store,
) -> io::Result<()> {
    let full_keyspaces = keyspaces.as_ref().map(|list| keyspaces::nearly_full(list).collect::<Vec<_>>());
    let restore = restore.as_ref().map(|restore| {
        let time = annulus_backup::format_time(restore.time_ms);
        json!({"time": time, "bytes": restore.bytes, "cancelling": restore.stage == Stage::Cancelling})
    });
    let members = ring::by_name(ring).into_iter().zip(probes).map(|(member, probe)| {
        json!({
            "id": member.id.to_string(), "name": member.name, "zone": member.zone, "state": state_text(member.state),
            "alive": probe.alive, "ready": probe.ready, "leads": ring::led(ring, member),
            "client_address": member.client_address, "disk_bytes_free": probe.disk.map(|disk| disk.free_bytes),
            "disk_bytes_total": probe.disk.map(|disk| disk.total_bytes),
        })
    });
    let status = json!({
        "cluster": ring.cluster.to_string(), "epoch": ring.epoch, "partitions": ring.partitions(),
        "leaderless": ring.leaderless(), "unknown_leaders": ring.unknown_leaders(),
        "replication_factor": ring.replication_factor, "resizing": ring.resizing(), "replica_advice": ring.replica_advice(),
        "members": members.collect::<Vec<_>>(), "integrity": findings.to_json(), "unfinished_restore": restore,
        "health": health, "role": role.as_ref().map(status_role::to_json),
        "nearly_full_keyspaces": full_keyspaces, "faults": known_faults(ring, probes),
        "security": {"members": security.to_json(), "warnings": security.warnings(0, unix_time())},
    });
    writeln!(out, "{status}")
}

#[cfg(test)]
mod tests {
    use annulus_client::node::Disk;
    use annulus_command::integrity::Report;
    use serde_json::Value;

    use super::*;

    const ID: &str = "0000000000000001";

    /// Returns a ring with one member, and one partition for each `(leader, leaderless)` pair.
    fn ring(leaders: &[(Option<&str>, Option<bool>)]) -> Ring {
        let assignments = leaders.iter().enumerate().map(|(partition, (leader, leaderless))| {
            json!({"partition": partition, "replicas": [ID], "leader": leader, "leaderless": leaderless})
        });
        serde_json::from_value(json!({
            "cluster": "00010203-0405-0607-0809-0a0b0c0d0eff", "epoch": 7, "partitions": leaders.len(),
            "replication_factor": 1, "assignments": assignments.collect::<Vec<_>>(),
            "members": [{"id": ID, "name": "node-1", "state": "active", "client_address": "h:1"}],
        }))
        .unwrap()
    }

    /// Returns the text and the JSON for a store whose members report no probes.
    fn shown(ring: &Ring, probes: &[Probe], findings: &Findings) -> (String, Value) {
        let (mut text, mut json) = (Vec::new(), Vec::new());
        let health = judge_here(ring, probes, findings, &Store::default(), "none");
        let store = Store { health, ..Store::default() };
        write_text(&mut text, ring, probes, &Reports::default(), findings, &store).unwrap();
        write_json(&mut json, ring, probes, &Reports::default(), findings, &store).unwrap();
        (String::from_utf8(text).unwrap(), serde_json::from_slice(&json).unwrap())
    }

    #[test]
    fn a_disk_that_is_nearly_full_is_reported() {
        let ring = ring(&[(Some(ID), None)]);
        for (free_bytes, total_bytes, reported) in
            [(21, 100, None), (20, 100, Some("node-1 80 %")), (0, 7, Some("node-1 100 %")), (0, 0, None)]
        {
            let disk = Some(Disk { free_bytes, total_bytes });
            let (text, json) =
                shown(&ring, &[Probe { alive: true, ready: true, disk, ..Probe::default() }], &Findings::default());
            assert_eq!(text.contains("Disks are full or nearly full"), reported.is_some(), "{text}");
            assert!(text.contains(reported.unwrap_or_default()), "{text}");
            assert_eq!(json["members"][0]["disk_bytes_free"], free_bytes);
        }
    }

    #[test]
    fn a_member_is_reported_as_down_only_if_others_respond() {
        let ids = [1, 2, 3].map(|number| format!("{number:016x}"));
        let members = (1..).zip(&ids).map(
            |(number, id)| json!({"id": id, "name": format!("node-{number}"), "state": "active", "client_address": "h:1"}),
        );
        let ring: Ring = serde_json::from_value(json!({
            "cluster": "00010203-0405-0607-0809-0a0b0c0d0e0f", "epoch": 1, "partitions": 1, "replication_factor": 3,
            "members": Vec::from_iter(members), "assignments": [{"partition": 0, "replicas": ids, "leader": ids[0]}],
        }))
        .unwrap();
        let probes = |alive: [bool; 3]| alive.map(|alive| Probe { alive, ready: alive, ..Probe::default() });
        let reports = [Presence::Denied, Presence::Denied, Presence::Silent("refused".to_owned())];
        let findings = Findings(reports.map(|presence| Report { presence, ..Report::default() }).into());
        let (text, _) = shown(&ring, &probes([true, true, false]), &findings);
        assert!(text.contains("against failures.\n  Start node-3,") && !text.contains("This command"), "{text}");
        assert!(text.contains("damage are shown only with the right `admin`"), "{text}");
        let (text, json) = shown(&ring, &probes([false; 3]), &findings);
        assert!(text.contains("no response from the client address of node-1, node-2, node-3"), "{text}");
        assert_eq!((&json["health"]["verdict"], &json["health"]["findings"]), (&json!("unknown"), &json!([])));
    }

    #[test]
    fn an_unknown_leader_is_not_a_missing_one() {
        let (led, none, unknown) = ((Some(ID), None), (None, Some(true)), (None, Some(false)));
        for (leaders, first_line, counts, code) in [
            ([led; 4], "4 of 4 partitions have a leader", (0, 0), 0),
            ([led, led, led, unknown], "3 of 4 partitions have a leader, 1 unknown", (0, 1), 3),
            ([led, led, unknown, unknown], "2 of 4 partitions have a leader, 2 unknown", (0, 2), 3),
            ([led, led, led, none], "3 of 4 partitions have a leader", (1, 0), 4),
            ([led, none, none, unknown], "1 of 4 partitions have a leader, 1 unknown", (2, 1), 4),
        ] {
            let ring = ring(&leaders);
            let (text, json) =
                shown(&ring, &[Probe { alive: true, ready: true, ..Probe::default() }], &Findings::default());
            assert!(text.lines().next().unwrap().ends_with(first_line), "{leaders:?}");
            assert_eq!((&json["leaderless"], &json["unknown_leaders"]), (&counts.0.into(), &counts.1.into()));
            let exit_code = match check_leaders(&ring) {
                Ok(()) => 0,
                Err(Failure::OutcomeUnknown(_)) => 3,
                Err(Failure::Unavailable(_)) => 4,
                Err(other) => panic!("{other}"),
            };
            assert_eq!(exit_code, code, "{leaders:?}");
        }
    }
}
