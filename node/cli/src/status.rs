//! `annulus status`: whether the store accepts writes, and the health of each member and its data.

use std::io::{self, BufWriter, Write};
use std::time::Duration;

use annulus_api::role::RoleState;
use annulus_client::admin::Admin;
use annulus_client::backup::{Restore, Stage};
use annulus_client::keyspaces::List;
use annulus_client::node::{Disk, Nodes};
use annulus_client::{Client, Fault, MemberId, Ring, state_text};
use annulus_command::exit::Failure;
use annulus_command::integrity::{Findings, Platform, Presence};
use annulus_command::output::{self, Format};
use annulus_command::{faults, keyspaces, plan, ring, troubleshooting};
use annulus_security::reports::Reports;
use annulus_tls::unix_time;
use futures_util::future::join_all;
use serde_json::json;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use crate::{args, status_role};

/// Disk usage at which a warning is printed. Matches the `DiskPressure` condition of a StorageCluster.
const DISK_PRESSURE_PERCENT: u64 = 80;
/// Time allowed for members to detect a lost leader and elect a new one: several election timeouts.
const ELECTION_WAIT: Duration = Duration::from_secs(3);
const ELECTION_POLL: Duration = Duration::from_millis(100);

/// Time for which a member that is not ready is polled. A member is not ready for a few milliseconds after each leader
/// change, for example at the end of a membership change.
const READY_TIMEOUT: Duration = Duration::from_secs(1);
const READY_POLL: Duration = Duration::from_millis(50);

/// Time for the state of a restore, and for the keyspaces. Both need a response from every partition.
const PARTITIONS_TIMEOUT: Duration = Duration::from_secs(2);

/// Results of a member's health checks.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct Health {
    alive: bool,
    ready: bool,
    /// `None` if the member does not report disk usage.
    disk: Option<Disk>,
    /// The faults in the store that this member knows.
    faults: Vec<Fault>,
}

impl Health {
    fn used_percent(&self) -> Option<u64> {
        let Disk { free_bytes, total_bytes } = self.disk?;
        total_bytes.saturating_sub(free_bytes).saturating_mul(100).checked_div(total_bytes)
    }
}

/// The state that only the partitions know. A field is also `None` if they did not respond.
#[derive(Default)]
struct Partitions {
    restore: Option<Restore>,
    keyspaces: Option<List>,
    role: Option<RoleState>,
}

/// Runs `annulus status`.
pub(crate) async fn run(arguments: args::Status) -> Result<(), Failure> {
    let client = arguments.connect.client()?;
    let (first, nodes) = (client.ring().await?, client.nodes());
    let mut ring = trusted_ring(&nodes, &first).await;
    let (health, security, findings) =
        tokio::join!(check_health(&nodes, &ring), Reports::collect(&nodes, &ring), Findings::collect(&nodes, &ring));
    let findings = findings.recent(unix_time());
    replace_lost_leaders(&client, &mut ring, &health, arguments.connect.timeout.min(ELECTION_WAIT)).await;
    learn_leaders(&nodes, &mut ring, &health).await;
    let mut partitions = Partitions::default();
    if let Some(admin) = admin(&client, &ring, &findings).await {
        let (restore, keyspaces, role) = tokio::join!(unfinished_restore(&admin), admin.keyspaces(), admin.role(false));
        partitions = Partitions { restore, keyspaces: keyspaces.ok(), role: role.ok() };
    }
    let mut out = BufWriter::new(io::stdout().lock());
    match arguments.output {
        Format::Json => write_json(&mut out, &ring, &health, &security, &findings, &partitions)?,
        Format::Text => write_text(&mut out, &ring, &health, &security, &findings, &partitions)?,
    }
    out.flush()?;
    partitions.role.as_ref().map_or(Ok(()), status_role::check)?;
    if let Some(restore) = &partitions.restore {
        return Err(Failure::Unavailable(describe_restore(restore)).see("restoring"));
    }
    if let Some(problem) = blocked_writes(&ring, &health) {
        return Err(Failure::Unavailable(problem).see(troubleshooting::FAULTS));
    }
    match findings.problem() {
        Some(problem) if ring.leaderless() == 0 => Err(Failure::Damaged(problem)),
        _ => check_leaders(&ring).map_err(|failure| failure.see(troubleshooting::NO_LEADER)),
    }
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
fn known_faults(ring: &Ring, health: &[Health]) -> Vec<Fault> {
    Fault::merge(health.iter().flat_map(|health| &health.faults).chain(ring.faults()).cloned())
}

fn blocked_writes(ring: &Ring, health: &[Health]) -> Option<String> {
    // If no member responds at its own address, this client reaches the store in another way.
    let is_reachable = health.iter().any(|health| health.alive);
    let down = ring::by_name(ring).into_iter().zip(health).filter(|(_, health)| is_reachable && !health.alive);
    faults::blocked_writes(ring, &known_faults(ring, health), &Vec::from_iter(down.map(|(member, _)| member.id)))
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
async fn replace_lost_leaders(client: &Client, ring: &mut Ring, health: &[Health], limit: Duration) {
    let until = Instant::now() + limit;
    while has_lost_leader(ring, health) && Instant::now() < until {
        sleep(ELECTION_POLL).await;
        let Ok(Ok(fresh)) = timeout_at(until, client.fresh_ring()).await else { continue };
        let fresh = trusted_ring(&client.nodes(), &fresh).await;
        // `health` describes the members of the older ring.
        if fresh.members != ring.members {
            return;
        }
        *ring = fresh;
    }
}

/// Whether a partition is led by a member that does not respond. If no member responds at its own address, this client reaches
/// the store through an address that the members do not know.
fn has_lost_leader(ring: &Ring, health: &[Health]) -> bool {
    let is_reachable = health.iter().any(|health| health.alive);
    let mut lost = ring::by_name(ring).into_iter().zip(health).filter(|(_, health)| !health.alive);
    is_reachable && lost.any(|(member, _)| ring::led(ring, member) > 0)
}

/// Queries the live members for leaders that the first member does not know. That member may be partitioned or newly
/// started.
async fn learn_leaders(nodes: &Nodes, ring: &mut Ring, health: &[Health]) {
    if ring.leaderless() + ring.unknown_leaders() == 0 {
        return;
    }
    let mut requests = JoinSet::new();
    for (member, _) in ring::by_name(ring).into_iter().zip(health).filter(|(_, health)| health.alive) {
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
async fn check_health(nodes: &Nodes, ring: &Ring) -> Vec<Health> {
    let mut requests = JoinSet::new();
    for (place, member) in ring::by_name(ring).into_iter().enumerate() {
        let (nodes, address) = (nodes.clone(), member.client_address.clone());
        requests.spawn(async move {
            let alive = nodes.healthy(&address).await.unwrap_or(false);
            let ready = alive && is_ready(&nodes, &address).await;
            let disk = if alive { nodes.disk(&address).await.unwrap_or_default() } else { None };
            let ring = if alive { nodes.ring(&address).await.ok() } else { None };
            let faults = ring.map(|ring| ring.faults().to_vec()).unwrap_or_default();
            (place, Health { alive, ready, disk, faults })
        });
    }
    let mut health = vec![Health::default(); ring.members.len()];
    while let Some(joined) = requests.join_next().await {
        if let Ok((place, result)) = joined {
            health[place] = result;
        }
    }
    health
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
    health: &[Health],
    security: &Reports,
    findings: &Findings,
    Partitions { keyspaces, role, .. }: &Partitions,
) -> io::Result<()> {
    let keyspaces = keyspaces.as_ref();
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
    let rows = ring::by_name(ring).into_iter().zip(health).map(|(member, health)| {
        let leads = ring::led(ring, member).to_string();
        let state = state_text(member.state).to_owned();
        vec![member.name.clone(), state, yes(health.alive), yes(health.ready), leads, member.client_address.clone()]
    });
    let head = ["member", "state", "alive", "ready", "leads", "address"];
    for line in output::table(&head, &[4], &rows.collect::<Vec<_>>()) {
        writeln!(out, "{line}")?;
    }
    let faults = faults::lines(&known_faults(ring, health));
    if !faults.is_empty() {
        writeln!(out, "\n{}", faults.join("\n"))?;
    }
    let resizing = ring.resizing();
    if resizing > 0 {
        let done = partitions as usize - resizing;
        let replicas = plan::replicas_text(ring.replication_factor);
        writeln!(
            out,
            "\n{done} of {partitions} partitions have {replicas}; `annulus plan --watch` shows the progress"
        )?;
    }
    let missing = missing_members(ring, health);
    let remedy = (leaderless > 0).then(|| {
        "A partition needs a majority of its members. If their data is permanently lost, run `annulus members recover`.".to_owned()
    });
    let is_denied = findings.0.iter().any(|report| report.presence == Presence::Denied);
    let denied = is_denied.then(|| "Checks and damage are shown only with the right `admin`.".to_owned());
    let damage = findings.last_check().into_iter().chain(denied).chain(findings.paragraphs(&Platform::Processes));
    let advice = unready_members(ring, health, findings)
        .into_iter()
        .chain(damage)
        .chain(missing)
        .chain(remedy)
        .chain(full_disks(ring, health))
        .chain(ring.replica_advice());
    let advice = advice.chain(keyspaces.and_then(keyspaces::quota_warning));
    for line in advice.chain(security.summary()).chain(security.warnings(0, unix_time())) {
        writeln!(out, "\n{line}")?;
    }
    Ok(())
}

/// Returns a line for each running member that is not ready, unless its hung disk is the known cause.
fn unready_members(ring: &Ring, health: &[Health], findings: &Findings) -> Option<String> {
    let unready = ring::by_name(ring)
        .into_iter()
        .zip(health)
        .filter(|(member, it)| it.alive && !it.ready && !is_hung(ring, member.id));
    let reports = unready.filter_map(|(member, _)| findings.0.iter().find(|report| report.id == Some(member.id)));
    Some(Vec::from_iter(reports.filter_map(|report| report.why_not_ready())).join("\n"))
        .filter(|lines| !lines.is_empty())
}

/// Reports the members that are not alive, and the partitions that therefore have only one replica.
fn missing_members(ring: &Ring, health: &[Health]) -> Option<String> {
    let (alive, dead): (Vec<_>, Vec<_>) = ring::by_name(ring).into_iter().zip(health).partition(|(_, it)| it.alive);
    let copies = |replicas: &[MemberId]| alive.iter().filter(|(member, _)| replicas.contains(&member.id)).count();
    let last = ring.assignments().iter().filter(|assignment| copies(&assignment.replicas) == 1).count();
    // A member that reports a hung disk is running, although it does not respond.
    let dead = dead.iter().filter(|(member, _)| !is_hung(ring, member.id));
    let dead: Vec<&str> = dead.map(|(member, _)| member.name.as_str()).collect();
    let partitions = if last == 1 { "1 partition has".to_owned() } else { format!("{last} partitions have") };
    let risk = match last {
        // If no member responds at its own address, this client reaches the store in another way.
        _ if dead.is_empty() || alive.is_empty() => return None,
        1.. if ring.replication_factor > 1 => {
            format!("{partitions} only one replica on a member that is alive. If it is lost, their keys are lost.")
        }
        _ => "Not all members are alive, so the store has less protection against failures.".to_owned(),
    };
    Some(format!("{risk} Start {}.", dead.join(", ")))
}

/// Reports the members whose disks are nearly full.
fn full_disks(ring: &Ring, health: &[Health]) -> Option<String> {
    let members = ring::by_name(ring).into_iter().zip(health);
    let used = members.filter_map(|(member, health)| Some((&member.name, health.used_percent()?)));
    let full = used.filter(|(_, percent)| *percent >= DISK_PRESSURE_PERCENT);
    let full: Vec<String> = full.map(|(name, percent)| format!("{name} {percent} %")).collect();
    (!full.is_empty()).then(|| {
        format!(
            "Disks are full or nearly full: {}. The store refuses writes when a disk is full. Delete keys, remove other files or enlarge the \
             volume.",
            full.join(", ")
        )
    })
}

fn write_json(
    out: &mut dyn Write,
    ring: &Ring,
    health: &[Health],
    security: &Reports,
    findings: &Findings,
    Partitions { restore, keyspaces, role }: &Partitions,
) -> io::Result<()> {
    let full_keyspaces = keyspaces.as_ref().map(|list| keyspaces::nearly_full(list).collect::<Vec<_>>());
    let restore = restore.as_ref().map(|restore| {
        let time = annulus_backup::format_time(restore.time_ms);
        json!({"time": time, "bytes": restore.bytes, "cancelling": restore.stage == Stage::Cancelling})
    });
    let members = ring::by_name(ring).into_iter().zip(health).map(|(member, health)| {
        json!({
            "id": member.id.to_string(), "name": member.name, "zone": member.zone, "state": state_text(member.state),
            "alive": health.alive, "ready": health.ready, "leads": ring::led(ring, member),
            "client_address": member.client_address, "disk_bytes_free": health.disk.map(|disk| disk.free_bytes),
            "disk_bytes_total": health.disk.map(|disk| disk.total_bytes),
        })
    });
    let status = json!({
        "cluster": ring.cluster.to_string(), "epoch": ring.epoch, "partitions": ring.partitions(),
        "leaderless": ring.leaderless(), "unknown_leaders": ring.unknown_leaders(),
        "replication_factor": ring.replication_factor, "resizing": ring.resizing(), "replica_advice": ring.replica_advice(),
        "members": members.collect::<Vec<_>>(), "integrity": findings.to_json(), "unfinished_restore": restore,
        "role": role.as_ref().map(status_role::to_json),
        "nearly_full_keyspaces": full_keyspaces, "faults": known_faults(ring, health),
        "security": {"members": security.to_json(), "warnings": security.warnings(0, unix_time())},
    });
    writeln!(out, "{status}")
}

#[cfg(test)]
mod tests {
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

    #[test]
    fn a_disk_that_is_nearly_full_is_reported() {
        let ring = ring(&[(Some(ID), None)]);
        for (free_bytes, total_bytes, reported) in
            [(21, 100, None), (20, 100, Some("node-1 80 %")), (0, 7, Some("node-1 100 %")), (0, 0, None)]
        {
            let disk = Some(Disk { free_bytes, total_bytes });
            let health = [Health { alive: true, ready: true, disk, ..Health::default() }];
            let (mut text, mut json) = (Vec::new(), Vec::new());
            write_text(&mut text, &ring, &health, &Reports::default(), &Findings::default(), &Partitions::default())
                .unwrap();
            write_json(&mut json, &ring, &health, &Reports::default(), &Findings::default(), &Partitions::default())
                .unwrap();
            let text = String::from_utf8(text).unwrap();
            assert_eq!(text.contains("Disks are full or nearly full"), reported.is_some(), "{text}");
            assert!(text.contains(reported.unwrap_or_default()), "{text}");
            let json: Value = serde_json::from_slice(&json).unwrap();
            assert_eq!(json["members"][0]["disk_bytes_free"], free_bytes);
        }
    }

    #[test]
    fn the_last_live_replica_of_a_partition_is_reported_with_the_members_to_start() {
        let member = |number: u32| {
            let id = format!("{number:016x}");
            json!({"id": id, "name": format!("node-{number}"), "state": "active", "client_address": "h:1"})
        };
        let assignment = |partition: u32, replicas: &[u32]| {
            let replicas: Vec<String> = replicas.iter().map(|number| format!("{number:016x}")).collect();
            json!({"partition": partition, "replicas": replicas, "leader": replicas[0]})
        };
        let ring = serde_json::from_value(json!({
            "cluster": "00010203-0405-0607-0809-0a0b0c0d0e0f", "epoch": 1, "partitions": 2, "replication_factor": 2,
            "members": [member(1), member(2)], "assignments": [assignment(0, &[1, 2]), assignment(1, &[1])],
        }));
        let ring: Ring = ring.unwrap();
        let health = |alive| Health { alive, ready: alive, ..Health::default() };
        let text = missing_members(&ring, &[health(true), health(false)]).unwrap();
        assert!(text.starts_with("2 partitions have only one replica") && text.ends_with("Start node-2."), "{text}");
        assert_eq!(missing_members(&ring, &[health(true), health(true)]), None);
        assert_eq!(missing_members(&ring, &[health(false), health(false)]), None);
    }

    #[test]
    fn a_missing_member_is_reported_although_all_partitions_have_a_majority() {
        let ids = [1, 2, 3].map(|number| format!("{number:016x}"));
        let members = (1..).zip(&ids).map(
            |(number, id)| json!({"id": id, "name": format!("node-{number}"), "state": "active", "client_address": "h:1"}),
        );
        let ring = serde_json::from_value(json!({
            "cluster": "00010203-0405-0607-0809-0a0b0c0d0e0f", "epoch": 1, "partitions": 1, "replication_factor": 3,
            "members": Vec::from_iter(members), "assignments": [{"partition": 0, "replicas": ids, "leader": ids[0]}],
        }));
        let health = [true, true, false].map(|alive| Health { alive, ready: alive, ..Health::default() });
        let reports = [Presence::Denied, Presence::Denied, Presence::Silent("refused".to_owned())];
        let (findings, mut text) =
            (Findings(reports.map(|presence| Report { presence, ..Report::default() }).into()), Vec::new());
        write_text(&mut text, &ring.unwrap(), &health, &Reports::default(), &findings, &Partitions::default()).unwrap();
        let text = String::from_utf8(text).unwrap();
        assert!(text.contains("against failures. Start node-3."), "{text}");
        assert!(text.contains("damage are shown only with the right `admin`"), "{text}");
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
            let health = [Health { alive: true, ready: true, ..Health::default() }];
            let (mut text, mut json) = (Vec::new(), Vec::new());
            write_text(&mut text, &ring, &health, &Reports::default(), &Findings::default(), &Partitions::default())
                .unwrap();
            write_json(&mut json, &ring, &health, &Reports::default(), &Findings::default(), &Partitions::default())
                .unwrap();
            assert!(String::from_utf8(text).unwrap().lines().next().unwrap().ends_with(first_line), "{leaders:?}");
            let json: Value = serde_json::from_slice(&json).unwrap();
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
