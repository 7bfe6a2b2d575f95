//! `kube status`: the state of a store on one screen, from the status of its StorageCluster. Where the [`Checks`] contradict that status,
//! they come first.

use std::collections::BTreeMap;
use std::io::{self, Write};
use std::time::Duration;

use annulus_command::exit::Failure;
use annulus_command::live::Live;
use annulus_command::output::{self, Format};
use annulus_command::stdout;
use annulus_command::{eprintln, faults, health, troubleshooting};
use annulus_crds::StorageClusterStatus;
use annulus_crds::storage_cluster::{MemberStatus, PlanStatus};
use indicatif::BinaryBytes;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use k8s_openapi::jiff::Timestamp;
use serde::Serialize;
use serde_json::Value;
use tokio::time::{Instant, sleep};

use crate::checks::{Checks, MemberCheck};
use crate::cluster::{Cluster, Disk};
use crate::connect::Server;
use crate::operator::{Operator, ago};
use crate::{args, integrity, role, security};

/// Refresh interval of `--watch`.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Interval of the checks under `--watch`. It is longer, because they cost one request per member.
const CHECK_EVERY: Duration = Duration::from_secs(5);

/// A cluster and its check results. This is also the JSON output.
#[derive(Debug, Clone, Serialize)]
struct View {
    #[serde(flatten)]
    cluster: Cluster,
    checks: Checks,
}

/// Shows the state of a store.
pub(crate) async fn run(server: &Server, arguments: &args::Status) -> Result<(), Failure> {
    let cluster = server.cluster(arguments.selection.cluster.as_deref()).await?;
    let checks = Checks::run(server, &cluster).await;
    let view = View { cluster, checks };
    if arguments.watch {
        return stdout::unless_closed(watch(server, arguments, view)).await;
    }
    write(&view, arguments.output)?;
    availability(&view)?;
    integrity::result(&view.cluster, &view.checks.integrity)
}

/// Refreshes the status until the process is interrupted. Without a terminal, prints only changes.
async fn watch(server: &Server, arguments: &args::Status, first: View) -> Result<(), Failure> {
    let live = Live::on_stdout();
    let is_interactive = live.is_interactive() && arguments.output == Format::Text;
    let (name, mut checks, mut checked) = (first.cluster.name.clone(), first.checks.clone(), Instant::now());
    let (mut last, mut next) = (None, Ok(first));
    loop {
        match next {
            Ok(view) if is_interactive => {
                live.show(&screen(&view));
                last = Some(view);
            }
            Ok(view) => {
                if last.as_ref().map(content) != Some(content(&view)) {
                    write(&view, arguments.output)?;
                    last = Some(view);
                }
            }
            // Keep the last screen and show the error, because the API server may recover.
            Err(Failure::Unavailable(reason)) => match &last {
                Some(view) if is_interactive => {
                    let mut lines = screen(view);
                    lines.extend([String::new(), format!("not current: {reason}")]);
                    live.show(&lines);
                }
                _ => eprintln!("annulus: {reason}"),
            },
            Err(failure) => {
                live.end();
                return Err(failure);
            }
        }
        sleep(POLL_INTERVAL).await;
        next = match server.cluster(Some(&name)).await {
            Ok(cluster) => {
                if checked.elapsed() >= CHECK_EVERY {
                    (checks, checked) = (Checks::run(server, &cluster).await, Instant::now());
                }
                Ok(View { cluster, checks: checks.clone() })
            }
            Err(failure) => Err(failure),
        };
    }
}

/// Returns the parts of a view that are compared to detect a change.
fn content(view: &View) -> Value {
    let mut content = serde_json::to_value(view).unwrap_or_default();
    ignore_steady_changes(&mut content);
    content
}

/// Removes `lastChecked` and the figures of faults and findings, and rounds disk usage to a percentage, because they change constantly.
fn ignore_steady_changes(value: &mut Value) {
    match value {
        Value::Array(items) => items.iter_mut().for_each(ignore_steady_changes),
        Value::Object(fields) => {
            fields.remove("lastChecked");
            if fields.contains_key("cause") {
                let has_ended = fields.remove("probation_ms").is_some();
                fields.retain(|name, _| name != "took_ms" && name != "message");
                fields.insert("ended".to_owned(), has_ended.into());
            }
            if fields.contains_key("severity") || fields.contains_key("verdict") {
                fields.retain(|name, _| name != "message" && name != "summary");
            }
            if let Some(used) = fields.get("usedBytes").and_then(Value::as_u64) {
                let total_bytes = fields.get("totalBytes").and_then(Value::as_u64).unwrap_or_default();
                let disk = Disk { total_bytes, used_bytes: used };
                fields.insert("usedBytes".to_owned(), disk.used_percent().into());
            }
            fields.values_mut().for_each(ignore_steady_changes);
        }
        _ => {}
    }
}

fn write(view: &View, format: Format) -> Result<(), Failure> {
    let mut out = io::stdout().lock();
    match format {
        Format::Json => {
            serde_json::to_writer(&mut out, view).map_err(io::Error::from)?;
            writeln!(out)?;
        }
        Format::Text => {
            for line in screen(view) {
                writeln!(out, "{line}")?;
            }
        }
    }
    Ok(out.flush()?)
}

/// Fails if the store is not available: according to the checks where the status is wrong, else according to the operator.
/// A hibernation is no failure.
fn availability(View { cluster, checks }: &View) -> Result<(), Failure> {
    let unavailable =
        |reason: &str| Err(Failure::Unavailable(format!("the store is not available: {reason}")).see("Available"));
    if cluster.is_hibernated() {
        return Ok(());
    }
    if let Some(reason) = role::closure(cluster.status.as_ref()) {
        return unavailable(reason);
    }
    if let Some(problem) = &checks.blocked_writes {
        return Err(Failure::Unavailable(problem.clone()).see(troubleshooting::FAULTS));
    }
    if checks.status_is_old || checks.contradicts(cluster) {
        match (checks.ready(), checks.partitions_without_leader) {
            (Some(0), _) => return unavailable("no member is ready"),
            (_, Some(0)) => return Ok(()),
            (_, Some(partitions)) => return unavailable(&without_leader(partitions)),
            (_, None) => {}
        }
    }
    let mut conditions = cluster.status.iter().flat_map(|status| &status.conditions);
    match conditions.find(|condition| condition.type_ == "Available" && condition.status == "False") {
        None => Ok(()),
        Some(condition) => unavailable(&condition.message),
    }
}

fn without_leader(partitions: usize) -> String {
    match partitions {
        1 => "1 partition has no leader, so its keys can't be written".to_owned(),
        _ => format!("{partitions} partitions have no leader, so their keys can't be written"),
    }
}

/// Formats the text output.
fn screen(View { cluster, checks }: &View) -> Vec<String> {
    let name = format!("{}/{}", cluster.namespace, cluster.name);
    let Some(status) = &cluster.status else {
        let wanted = format!("{name}: {} members are wanted", cluster.replicas);
        let mut lines = vec![wanted, "the operator has not checked it yet".to_owned()];
        lines.extend(checks.operator.warning(checks.now));
        lines.extend(unchecked(checks));
        return lines;
    };
    let mut lines = corrections(cluster, checks);
    let phase = if status.phase.is_empty() { "Unknown" } else { &status.phase };
    let ready = ready_of(status.ready_replicas.into(), status.replicas.into(), cluster.replicas);
    // The corrections have a newer count.
    lines.push(if lines.is_empty() { format!("{name}: {phase}, {ready}") } else { format!("status: {phase}") });
    lines.extend(role::lines(status, checks.now));
    lines.push(ring(status));
    if let Some(image) = &status.image {
        lines.push(format!("image: {image}"));
    }
    lines.extend(integrity::last_check(cluster, &checks.integrity));
    lines.extend(security::settings(status));
    lines.extend(checks.backups.iter().flat_map(|backups| backups.lines(checks.now)));
    match checks.operator {
        Operator::Stopped { .. } => lines.push("next: unknown, because no operator is working".to_owned()),
        _ => lines.extend(next(status.plan.as_ref())),
    }
    if !cluster.drain.is_empty() {
        lines.push(format!("draining or drained: {}", cluster.drain.iter().cloned().collect::<Vec<_>>().join(", ")));
    }
    let damage = integrity::notes(cluster, &checks.integrity);
    let of_resource = notes(cluster, status, checks);
    let mut notes = match &checks.health {
        // The store does not know of pods that have not joined, so its summary could contradict the conditions.
        Some(health) => {
            let summary = health::summary(health).filter(|_| of_resource.is_empty());
            summary.into_iter().chain(health::lines(health, !damage.is_empty())).collect()
        }
        None => faults::lines(&checks.faults),
    };
    notes.extend(of_resource);
    notes.extend(damage);
    notes.extend(security::warnings(status, &checks.rejected_accesses));
    if !notes.is_empty() {
        lines.push(String::new());
        lines.extend(notes);
    }
    if !status.members.is_empty() {
        lines.push(String::new());
        lines.extend(members(cluster, &checks.members, checks.now));
    }
    lines.extend(unchecked(checks));
    lines
}

/// The number of ready members. While a store shrinks, more members exist than the spec wants.
fn ready_of(ready: i64, existing: i64, wanted: i64) -> String {
    let existing = existing.max(ready);
    let wanted = if existing == wanted { String::new() } else { format!(" (the spec wants {wanted})") };
    format!("{ready} of {existing} members are ready{wanted}")
}

/// Returns the check results that contradict the status, and the reason why it is stale. Empty if the status is
/// current.
pub(crate) fn corrections(cluster: &Cluster, checks: &Checks) -> Vec<String> {
    let is_stopped = matches!(checks.operator, Operator::Stopped { .. });
    if !is_stopped && !checks.status_is_old && !checks.contradicts(cluster) {
        return Vec::new();
    }
    let ready = match checks.ready() {
        Some(ready) => ready_of(ready as i64, checks.members.len() as i64, cluster.replicas),
        None => "the state of its members is not known".to_owned(),
    };
    let mut lines = vec![format!("{}/{}: {ready}", cluster.namespace, cluster.name)];
    for (name, member) in checks.members.iter().filter(|(_, member)| !member.ready) {
        lines.push(format!("{name} is not ready: {}", member.reason));
    }
    lines.extend(checks.partitions_without_leader.filter(|partitions| *partitions > 0).map(without_leader));
    lines.extend(checks.operator.warning(checks.now));
    if checks.status_is_old && checks.operator == Operator::Working {
        lines.push("The operator is working, but does not check this store. Its log shows why.".to_owned());
    }
    if cluster.status.is_some() {
        lines.push(String::new());
        lines.push(match cluster.last_checked {
            Some(time) if checks.status_is_old => {
                format!(
                    "The status below is stale. The operator last checked the store at {time}{}.",
                    ago(time, checks.now)
                )
            }
            None if checks.status_is_old => {
                "The status below is stale. The operator wrote it before it stopped.".to_owned()
            }
            _ if checks.operator == Operator::Unknown => {
                "The status below is behind. The operator has not noticed the change yet, or it is not working."
                    .to_owned()
            }
            _ => "The status below is behind. The operator has not noticed the change yet.".to_owned(),
        });
    }
    lines
}

/// Returns one line for each check that could not run.
fn unchecked(checks: &Checks) -> Vec<String> {
    let lines = checks.unchecked.iter().map(|check| format!("not checked: {}", check.replace('\n', " ")));
    let lines: Vec<String> = lines.collect();
    if lines.is_empty() { lines } else { [vec![String::new()], lines].concat() }
}

/// Formats the line about the ring.
fn ring(status: &StorageClusterStatus) -> String {
    let epoch = status.map_epoch.map(|epoch| format!(", epoch {epoch}")).unwrap_or_default();
    let plan = status.plan.clone().unwrap_or_default();
    let left = moves_left(&plan).map(|left| format!(": {left}")).unwrap_or_default();
    let ring = match status.ring.as_str() {
        "Balanced" => "balanced",
        "Moving" => "moving",
        _ => "unknown, no member reports it",
    };
    format!("ring: {ring}{epoch}{left}")
}

/// Describes the remaining moves, if any.
pub(crate) fn moves_left(plan: &PlanStatus) -> Option<String> {
    let moves = match plan.moves_left {
        ..=0 => return None,
        1 => "1 move left".to_owned(),
        moves => format!("{moves} moves left"),
    };
    match u64::try_from(plan.bytes_left) {
        Ok(bytes @ 1..) => Some(format!("{moves}, about {} to copy", BinaryBytes(bytes))),
        _ => Some(moves),
    }
}

/// Describes the operator's next step and the gate that blocks it.
pub(crate) fn next(plan: Option<&PlanStatus>) -> Vec<String> {
    let Some(plan) = plan.filter(|plan| !plan.step.is_empty() || !plan.gate.is_empty() || !plan.message.is_empty())
    else {
        return vec!["next: nothing to do".to_owned()];
    };
    let about = if plan.member.is_empty() { String::new() } else { format!(" ({})", plan.member) };
    let colon = |head: String| if plan.message.is_empty() { head } else { format!("{head}: {}", plan.message) };
    let link = troubleshooting::link(&plan.gate);
    match (plan.step.as_str(), plan.gate.as_str()) {
        ("", "") => vec![format!("next: {}", plan.message)],
        ("", gate) => vec![colon(format!("waits for: {gate}{about}")), link],
        (step, "") => vec![colon(format!("next: {step}{about}"))],
        (step, gate) => vec![format!("next: {step}{about}"), colon(format!("waits for: {gate}")), link],
    }
}

/// Lists everything that needs attention.
fn notes(cluster: &Cluster, status: &StorageClusterStatus, checks: &Checks) -> Vec<String> {
    let mut notes = Vec::new();
    if cluster.deleting {
        notes.push("the store is being deleted".to_owned());
    }
    if cluster.paused {
        notes.push("the store is paused: the operator changes nothing until `kubectl annulus resume`".to_owned());
    }
    if status.observed_generation < cluster.generation {
        notes.push("the operator has not checked the newest spec yet; this status describes an older one".to_owned());
    }
    // The store's own findings are newer than the conditions that repeat them.
    let is_repeated = |condition: &Condition| match &*condition.type_ {
        "Healthy" => checks.health.is_some(),
        "Degraded" => {
            status.members.iter().flat_map(|it| &it.faults).any(|it| it.reason == condition.reason)
                && checks.health.is_some()
        }
        _ => false,
    };
    notes.extend(status.conditions.iter().filter(|it| !is_repeated(it)).filter_map(describe_problem));
    if cluster.missing_sidecars > 0 {
        let elsewhere = format!(".{} --namespace NAMESPACE", cluster.namespace);
        notes.push(format!(
            "pods that ask for a sidecar and run without one: {}. `kubectl annulus sidecars {}{}` lists them",
            cluster.missing_sidecars,
            cluster.name,
            if cluster.other_namespaces.is_empty() { "" } else { &elsewhere }
        ));
    }
    notes
}

/// Describes a condition if it indicates a problem. Moving replicas are covered by [`ring`].
fn describe_problem(condition: &Condition) -> Option<String> {
    let words = match (condition.type_.as_str(), condition.status.as_str()) {
        ("Available", "False") if condition.reason == "Hibernated" => "hibernated",
        ("Available", "False") => "not available",
        ("Available", "Unknown") => "availability unknown",
        ("Degraded", "True") => "degraded",
        ("Healthy", "False") => "the store has reported",
        ("QuorumAtRisk", "True") if condition.reason == "QuorumLost" => "quorum lost",
        ("QuorumAtRisk", "True") => "quorum at risk",
        ("DiskPressure", "True") => "a disk is nearly full",
        ("ZonesBalanced", "False") => "zones are uneven",
        ("ScaleDownBlocked", "True") => "scale-down blocked",
        ("Progressing", "False") if condition.reason == "Failed" => "the operator's last step failed",
        ("Progressing", "False") if condition.reason == "InvalidSpec" => "part of the spec has no effect",
        _ => return None,
    };
    Some(format!("{words}: {}", condition.message))
}

/// Returns the time until an unreachable member is replaced, in whole minutes.
fn replacement(member: &MemberStatus, now: Timestamp) -> Option<String> {
    let left_s = member.replace_at.as_ref()?.parse::<Timestamp>().ok()?.duration_since(now).as_secs();
    Some(match u64::try_from(left_s) {
        Ok(left_s @ 1..) => format!("it is replaced within {} min, unless it returns", left_s.div_ceil(60)),
        _ => "its replacement is due".to_owned(),
    })
}

/// Formats the member table. Readiness and disk usage come from the member itself if it is reachable.
fn members(cluster: &Cluster, checks: &BTreeMap<String, MemberCheck>, now: Timestamp) -> Vec<String> {
    let or_dash = |text: &str| if text.is_empty() { "-" } else { text }.to_owned();
    let disk = |member: &MemberStatus| {
        let measured = checks.get(&member.name).and_then(|check| check.disk);
        measured.or_else(|| cluster.disks.get(&member.name).copied())?.used_percent()
    };
    let has_disks = cluster.members().iter().any(|member| disk(member).is_some());
    let row = |member: &MemberStatus| {
        let is_ready = checks.get(&member.name).map_or(member.ready, |check| check.ready);
        let unheard = member.unheard_since.as_ref().map(|since| format!("no contact since {since}"));
        let checked = checks.get(&member.name).map(|check| &check.reason);
        let reason = [Some(&member.message), checked].into_iter().flatten().find(|reason| !reason.is_empty());
        let message = [reason.cloned(), unheard, replacement(member, now)];
        let mut cells = vec![
            member.name.clone(),
            or_dash(&member.zone),
            or_dash(&member.node),
            or_dash(&member.state),
            if is_ready { "yes" } else { "NO" }.to_owned(),
            member.replicas.to_string(),
            member.leaders.to_string(),
        ];
        if has_disks {
            cells.push(disk(member).map_or_else(|| "-".to_owned(), |percent| format!("{percent} %")));
        }
        cells.push(or_dash(&member.version));
        cells.push(message.into_iter().flatten().collect::<Vec<_>>().join("; "));
        cells
    };
    let mut head = vec!["member", "zone", "node", "state", "ready", "replicas", "leaders", "version", "message"];
    if has_disks {
        head.insert(7, "disk");
    }
    let right: &[usize] = if has_disks { &[5, 6, 7] } else { &[5, 6] };
    output::table(&head, right, &cluster.members().iter().map(row).collect::<Vec<_>>())
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::cluster::tests::cluster;

    fn member(name: &str, zone: &str, state: &str, replicas: u32) -> Value {
        json!({"name": name, "id": "00000000000000a1", "zone": zone, "node": format!("worker-{zone}"), "state": state,
               "version": "1.2.0", "ready": true, "replicas": replicas, "leaders": replicas / 3})
    }

    fn condition(kind: &str, status: &str, reason: &str, message: &str) -> Value {
        json!({"type": kind, "status": status, "reason": reason, "message": message, "lastTransitionTime": "2026-01-02T03:04:05Z"})
    }

    /// Returns the status of a healthy store.
    fn healthy() -> Value {
        json!({
            "observedGeneration": 2, "phase": "Running", "replicas": 3, "readyReplicas": 3, "selector": "", "mapEpoch": 41,
            "ring": "Balanced", "image": "registry.example/annulus:1.2.0", "lastOrdinal": 3,
            "members": [member("demo-a", "a", "Active", 128), member("demo-b", "b", "Active", 128),
                        member("demo-c", "c", "Active", 128)],
            "conditions": [
                condition("Available", "True", "Serving", "every partition has a quorum"),
                condition("Progressing", "False", "Settled", "there is nothing to do"),
                condition("Degraded", "False", "AllWell", "every member is ready"),
                condition("RingBalanced", "True", "Settled", "every replica is where it should be"),
                condition("QuorumAtRisk", "False", "Enough", "every partition can lose a replica"),
                condition("ScaleDownBlocked", "False", "Free", "nothing holds up that the cluster becomes smaller"),
            ],
        })
    }

    fn shown(cluster: &Cluster) -> Vec<String> {
        screen(&unchecked_view(cluster))
    }

    /// A view without contradictions.
    fn unchecked_view(cluster: &Cluster) -> View {
        View { cluster: cluster.clone(), checks: Checks::default() }
    }

    /// Compares the output with `golden`, ignoring indentation.
    fn assert_screen(cluster: &Cluster, golden: &str) {
        let golden: Vec<&str> = golden.lines().map(str::trim).collect();
        let screen = shown(cluster);
        assert_eq!(screen, golden[1..golden.len() - 1], "\n{}", screen.join("\n"));
    }

    #[test]
    fn the_ready_count_never_exceeds_the_total() {
        assert_eq!(ready_of(5, 5, 3), "5 of 5 members are ready (the spec wants 3)");
    }

    #[test]
    fn a_healthy_store_has_a_short_status() {
        let cluster = cluster("demo", |object| object["status"] = healthy());
        assert_screen(
            &cluster,
            "
            shop/demo: Running, 3 of 3 members are ready
            ring: balanced, epoch 41
            image: registry.example/annulus:1.2.0
            next: nothing to do

            member  zone  node      state   ready  replicas  leaders  version  message
            demo-a  a     worker-a  Active  yes         128       42  1.2.0
            demo-b  b     worker-b  Active  yes         128       42  1.2.0
            demo-c  c     worker-c  Active  yes         128       42  1.2.0
            ",
        );
        assert!(availability(&unchecked_view(&cluster)).is_ok());
    }

    #[test]
    fn problems_are_shown_with_the_operators_gate() {
        let cluster = cluster("demo", |object| {
            object["metadata"]["generation"] = json!(3);
            object["metadata"]["annotations"] = json!({"annulus.dev/drain": "demo-c"});
            object["spec"]["replicas"] = json!(4);
            let mut status = healthy();
            (status["phase"], status["ring"], status["readyReplicas"]) = (json!("Scaling"), json!("Moving"), json!(2));
            status["plan"] = json!({"step": "", "member": "demo-b", "gate": "MemberNotReady", "movesLeft": 12,
                                    "bytesLeft": 180_000_000, "message": "demo-b does not answer; look at its log"});
            status["members"][1] = json!({"name": "demo-b", "state": "Unreachable", "message": "pod demo-b can't be placed",
                                          "unheardSince": "2026-01-02T03:04:05Z"});
            status["members"][2] = member("demo-c", "c", "Draining", 12);
            status["conditions"] = json!([
                condition("Available", "False", "QuorumLost", "3 partitions have no quorum"),
                condition("Progressing", "False", "MemberNotReady", "demo-b does not answer; look at its log"),
                condition(
                    "Degraded",
                    "True",
                    "MemberNotReady",
                    "1 of 3 members are not ready: pod demo-b can't be placed"
                ),
                condition("RingBalanced", "False", "Moving", "replicas are being moved"),
                condition("QuorumAtRisk", "True", "QuorumLost", "3 partitions have no quorum; bring back demo-b"),
                condition("ScaleDownBlocked", "True", "DiskSpace", "there is no room"),
            ]);
            object["status"] = status;
        });
        assert_screen(
            &cluster,
            "
            shop/demo: Scaling, 2 of 3 members are ready (the spec wants 4)
            ring: moving, epoch 41: 12 moves left, about 171.66 MiB to copy
            image: registry.example/annulus:1.2.0
            waits for: MemberNotReady (demo-b): demo-b does not answer; look at its log
            See docs/troubleshooting.md#membernotready
            draining or drained: demo-c

            the operator has not checked the newest spec yet; this status describes an older one
            not available: 3 partitions have no quorum
            degraded: 1 of 3 members are not ready: pod demo-b can't be placed
            quorum lost: 3 partitions have no quorum; bring back demo-b
            scale-down blocked: there is no room

            member  zone  node      state        ready  replicas  leaders  version  message
            demo-a  a     worker-a  Active       yes         128       42  1.2.0
            demo-b  -     -         Unreachable  NO            0        0  -        pod demo-b can't be placed; no contact since 2026-01-02T03:04:05Z
            demo-c  c     worker-c  Draining     yes          12        4  1.2.0
            ",
        );
        let failure = availability(&unchecked_view(&cluster)).unwrap_err();
        assert!(matches!(&failure, Failure::Unavailable(text) if text.contains("no quorum")), "{failure}");
    }

    #[test]
    fn an_unreachable_member_has_the_time_until_its_replacement() {
        let member = MemberStatus { replace_at: Some("2026-01-01T00:05:00Z".to_owned()), ..MemberStatus::default() };
        let text = |now: &str| replacement(&member, now.parse().unwrap()).unwrap();
        assert_eq!(text("2026-01-01T00:01:30Z"), "it is replaced within 4 min, unless it returns");
        assert_eq!(text("2026-01-01T00:05:01Z"), "its replacement is due");
    }

    #[test]
    fn without_an_operator_the_next_step_is_unknown() {
        let mut view = unchecked_view(&cluster("demo", |object| object["status"] = healthy()));
        view.checks.operator = Operator::Stopped { since: None, reason: String::new(), remedy: String::new() };
        assert!(!screen(&view).join("\n").contains("nothing to do"));
    }

    #[test]
    fn a_store_without_a_status_is_shown_as_unchecked() {
        let lines = shown(&cluster("demo", |_| {}));
        assert_eq!(lines[0], "shop/demo: 3 members are wanted");
        assert!(lines[1].contains("has not checked it yet"), "{lines:?}");
    }

    #[test]
    fn small_changes_in_disk_usage_are_ignored() {
        let disk = |used: u64| {
            let mut content =
                json!({"checks": [{"disk": {"totalBytes": 1000, "usedBytes": used}}], "lastChecked": used});
            ignore_steady_changes(&mut content);
            content
        };
        assert_eq!(disk(621), disk(625));
        assert_ne!(disk(621), disk(631));
    }

    #[test]
    fn the_end_of_a_fault_is_a_change_but_its_time_is_not() {
        let content = |field: &str, ms: u64| {
            let mut content = json!([{"cause": "slow_disk", field: ms, "message": format!("{ms} ms")}]);
            ignore_steady_changes(&mut content);
            content
        };
        assert_eq!(content("took_ms", 400), content("took_ms", 410));
        assert_eq!(content("probation_ms", 400), content("probation_ms", 300));
        assert_ne!(content("took_ms", 400), content("probation_ms", 400));
    }

    #[test]
    fn a_step_is_shown_with_its_member_and_gate() {
        let plan = |step: &str, gate: &str, message: &str| PlanStatus {
            step: step.into(),
            gate: gate.into(),
            member: "demo-a".into(),
            message: message.into(),
            ..PlanStatus::default()
        };
        assert_eq!(
            next(Some(&plan("RollMember", "", "recreating the pod"))),
            ["next: RollMember (demo-a): recreating the pod"]
        );
        let both = next(Some(&plan("RollMember", "QuorumAtRisk", "bring back demo-b")));
        assert_eq!(
            both,
            [
                "next: RollMember (demo-a)",
                "waits for: QuorumAtRisk: bring back demo-b",
                "See docs/troubleshooting.md#quorumatrisk"
            ]
        );
        assert_eq!(next(Some(&plan("", "", "it failed"))), ["next: it failed"]);
        assert_eq!(next(Some(&PlanStatus { moves_left: 3, ..PlanStatus::default() })), ["next: nothing to do"]);
    }

    #[test]
    fn a_hibernation_is_shown_and_is_no_failure() {
        let cluster = cluster("demo", |object| {
            object["status"] = healthy();
            object["status"]["conditions"] = json!([condition("Available", "False", "Hibernated", "it is stopped")]);
        });
        assert!(shown(&cluster).contains(&"hibernated: it is stopped".to_owned()));
        assert!(availability(&View { cluster, checks: Checks::default() }).is_ok());
    }

    #[test]
    fn a_pause_and_a_failed_step_are_shown() {
        let cluster = cluster("demo", |object| {
            (object["spec"]["paused"], object["status"]) = (json!(true), healthy());
            object["status"]["sidecars"] = json!({"total": 3, "outdated": 0, "missing": 2});
            object["status"]["conditions"] =
                json!([condition("Progressing", "False", "Failed", "the API server said no")]);
        });
        let lines = shown(&cluster);
        assert!(lines.iter().any(|line| line.starts_with("the store is paused")), "{lines:?}");
        assert!(lines.iter().any(|line| line.contains("run without one: 2.")), "{lines:?}");
        assert!(lines.contains(&"the operator's last step failed: the API server said no".to_owned()), "{lines:?}");
    }
}
