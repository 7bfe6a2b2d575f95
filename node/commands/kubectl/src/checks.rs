//! Live checks of `kube status`. The status of a StorageCluster is only as recent as the last check of its operator.
//!
//! ```text
//!  Deployment of the operator ──▶ its Lease     is an operator working?
//!  pods of the store ──┐
//!  the members ────────┴────────▶ MemberCheck   is the member ready, and how full is its disk?
//!  the members ─────────────────▶ Findings      is their data damaged?
//!  the members ─────────────────▶ Fault         is a member slow, or a link down?
//!  one ready member ────────────▶ Health        what does the store report about itself?
//!  one ready member ────────────▶ its ring      does every partition have a leader?
//!  StorageAccess resources ─────▶ Rejected      which of them grant nothing?
//! ```
//!
//! A failed or forbidden check never fails the command. It is listed in [`Checks::unchecked`].

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use annulus_api::health::Health;
use annulus_api::route::Route;
use annulus_client::check::Integrity;
use annulus_client::{Fault, Ring};
use annulus_command::faults;
use annulus_command::integrity::{Findings, Presence, Report};
use annulus_crds::labels;
use annulus_crds::storage_cluster::MemberStatus;
use futures_util::stream::{self, StreamExt};
use http::StatusCode;
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::jiff::Timestamp;
use kube::ResourceExt;
use kube::api::{Api, ListParams};
use serde::{Deserialize, Serialize, Serializer};
use tokio::time::{Instant, sleep};

use crate::access::{Accesses, Rejected};
use crate::backup_overview::Overview;
use crate::cluster::{Cluster, Disk};
use crate::connect::{ApiError, Server, with_timeout};
use crate::members::{ADMIN_PORT, CLIENT_PORT, Members, SHORT_TIMEOUT};
use crate::operator::{self, Operator};
use crate::port_error::Error;
use crate::ports::Request;

/// Maximum number of concurrent requests to members.
const CONCURRENCY: usize = 32;
/// Time for which a member that is not ready is polled.
const READY_TIMEOUT: Duration = Duration::from_secs(1);
const READY_POLL: Duration = Duration::from_millis(200);
/// Number of members that are asked for the health, one after the other.
const MAX_ASKED: usize = 3;
const MAX_PODS: u32 = 1000;

/// Results of all checks.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Checks {
    /// Whether the status can be wrong, because the operator has not checked the store recently.
    pub(crate) status_is_old: bool,
    pub(crate) operator: Operator,
    pub(crate) members: BTreeMap<String, MemberCheck>,
    /// `None` if the check was skipped or no member responded.
    pub(crate) partitions_without_leader: Option<usize>,
    /// Description of the partitions that wait for hung disks. Checked together with the leaders.
    #[serde(skip)]
    pub(crate) blocked_writes: Option<String>,
    pub(crate) faults: Vec<Fault>,
    /// `None` if no member has reported it.
    pub(crate) health: Option<Health>,
    pub(crate) rejected_accesses: Vec<Rejected>,
    #[serde(serialize_with = "serialize_findings")]
    pub(crate) integrity: Findings,
    /// `None` if the backup resources can't be listed.
    pub(crate) backups: Option<Overview>,
    /// Checks that could not run, with the reason.
    pub(crate) unchecked: Vec<String>,
    /// Time of the checks by the clock of the API server.
    #[serde(skip)]
    pub(crate) now: Timestamp,
}

/// State of one member.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct MemberCheck {
    pub(crate) ready: bool,
    /// Empty if the member is ready.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(crate) reason: String,
    /// Disk usage as reported by the member.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) disk: Option<Disk>,
}

/// The fields of `/admin/v1/status` that the checks use.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct AdminStatus {
    id: String,
    cluster: Option<String>,
    integrity: Option<Integrity>,
    faults: Vec<Fault>,
    ready: bool,
    not_ready: Vec<String>,
    disk_bytes_free: Option<u64>,
    disk_bytes_total: Option<u64>,
}

fn serialize_findings<S: Serializer>(findings: &Findings, serializer: S) -> Result<S::Ok, S::Error> {
    findings.to_json().serialize(serializer)
}

impl Checks {
    /// Checks the operator and the members of a cluster.
    pub(crate) async fn run(server: &Server, cluster: &Cluster) -> Self {
        let now = server.time().await;
        let store = Members::of(server, cluster);
        let accesses = async {
            if cluster.security().is_some() { Accesses::of(server, cluster).await } else { Accesses::default() }
        };
        let (operator, members, accesses, backups) = tokio::join!(
            operator::check(server, cluster, now),
            members(server, cluster, &store),
            accesses,
            Overview::of(server, cluster)
        );
        let (operator, mut unchecked) = operator;
        let (members, findings, faults, missing) = members;
        let integrity = findings.recent(now.as_second());
        let rejected_accesses = accesses.rejected();
        unchecked.extend(missing.into_iter().chain(accesses.unsearched));
        let health = health(&store, &integrity).await.unwrap_or_else(|error| {
            unchecked.push(format!("the store's health: {error}"));
            None
        });
        let mut checks = Self {
            health,
            operator,
            members,
            faults,
            rejected_accesses,
            integrity,
            backups,
            unchecked,
            now,
            ..Self::default()
        };
        checks.status_is_old = cluster.status.is_some()
            && (matches!(checks.operator, Operator::Stopped { .. }) || cluster.is_unchecked_at(now));
        if checks.status_is_old || checks.contradicts(cluster) {
            let ring = ring(&store, &checks.members).await;
            let down = checks.integrity.0.iter().filter(|report| matches!(report.presence, Presence::Silent(_)));
            let down = Vec::from_iter(down.filter_map(|report| report.id));
            checks.partitions_without_leader = ring.as_ref().map(Ring::leaderless);
            checks.blocked_writes = ring.and_then(|ring| faults::blocked_writes(&ring, &checks.faults, &down));
        }
        checks
    }

    /// Number of members that are ready, if members could be checked.
    pub(crate) fn ready(&self) -> Option<usize> {
        (!self.members.is_empty()).then(|| self.members.values().filter(|member| member.ready).count())
    }

    /// Returns whether the status lists a member as ready that is not.
    pub(crate) fn contradicts(&self, cluster: &Cluster) -> bool {
        let is_lost = |name: &String| self.members.get(name).is_some_and(|member| !member.ready);
        cluster.members().iter().any(|member| member.ready && is_lost(&member.name))
    }
}

/// Checks the pod and the status endpoint of every member. Also returns their damage, their faults, and the checks that could not run.
async fn members(
    server: &Server,
    cluster: &Cluster,
    store: &Members<'_>,
) -> (BTreeMap<String, MemberCheck>, Findings, Vec<Fault>, Vec<String>) {
    if cluster.is_hibernated() {
        return (BTreeMap::new(), Findings(Vec::new()), Vec::new(), Vec::new());
    }
    let (pods, mut unchecked) = match pods(server, cluster).await {
        Ok(pods) => (Some(pods), Vec::new()),
        Err(error) => (None, vec![format!("pods of the members: {error}")]),
    };
    let known = current(cluster).map(|member| member.name.clone());
    let names: BTreeSet<String> = known.chain(pods.iter().flat_map(|pods| pods.keys().cloned())).collect();
    let targets = names.iter().filter(|name| pods.as_ref().is_none_or(|pods| pods.contains_key(*name)));
    let results: BTreeMap<&String, Result<AdminStatus, String>> = stream::iter(targets)
        .map(async |name| (name, poll_status(store, name).await))
        .buffer_unordered(CONCURRENCY)
        .collect()
        .await;
    // If no member is reachable, the cause is a missing permission or a firewall.
    let is_reachable = results.values().any(Result::is_ok);
    if let Some(error) = results.values().find_map(|reported| reported.as_ref().err()).filter(|_| !is_reachable) {
        unchecked.push(format!("responses of the members: {error}"));
    }
    let checks = names.iter().filter_map(|name| {
        let pod = pods.as_ref().map(|pods| pods.get(name));
        let reported = results.get(name).filter(|_| is_reachable);
        Some((name.clone(), check(pod, reported)?))
    });
    let no_pod = Err("it has no pod".to_owned());
    let reports = current(cluster).map(|member| report(member, results.get(&member.name).unwrap_or(&no_pod)));
    let faults = Fault::merge(results.values().flatten().flat_map(|status| status.faults.clone()));
    (checks.collect(), Findings(reports.collect()), faults, unchecked)
}

/// Requests the damage of every member.
pub(crate) async fn findings(cluster: &Cluster, store: &Members<'_>) -> Findings {
    let reports = stream::iter(current(cluster)).map(async |it| report(it, &fetch_status(store, &it.name).await));
    Findings(reports.buffered(CONCURRENCY).collect().await)
}

/// The members that have not left the store.
fn current(cluster: &Cluster) -> impl Iterator<Item = &MemberStatus> {
    cluster.members().iter().filter(|member| member.state != "Left")
}

fn report(member: &MemberStatus, status: &Result<AdminStatus, String>) -> Report {
    let presence = match status {
        Ok(status) if status.cluster.is_none() && !member.id.is_empty() && status.id != member.id => Presence::Empty,
        Ok(status) if status.ready => Presence::Ready,
        Ok(_) => Presence::NotReady,
        Err(reason) => Presence::Silent(reason.clone()),
    };
    Report {
        name: member.name.clone(),
        id: member.id.parse().ok(),
        admin_address: String::new(),
        is_joining: member.state == "Joining",
        // The counts are 0 while the operator can't read the map.
        has_partitions: member.replicas > 0 || matches!(member.state.as_str(), "Active" | "Unreachable"),
        presence,
        not_ready: status.as_ref().map(|status| status.not_ready.clone()).unwrap_or_default(),
        integrity: status.as_ref().ok().and_then(|status| status.integrity.clone()),
    }
}

/// Pods of the store by name.
async fn pods(server: &Server, cluster: &Cluster) -> Result<BTreeMap<String, Pod>, ApiError> {
    let selector = cluster.status.as_ref().map(|status| status.selector.clone()).filter(|text| !text.is_empty());
    let ours = || format!("{}={},{}={}", labels::MANAGED_BY, labels::MANAGER, labels::INSTANCE, cluster.name);
    let parameters = ListParams::default().labels(&selector.unwrap_or_else(ours)).limit(MAX_PODS);
    let api = Api::<Pod>::namespaced(server.client.clone(), &server.namespace);
    let pods = with_timeout(api.list(&parameters)).await?;
    Ok(pods.items.into_iter().map(|pod| (pod.name_any(), pod)).collect())
}

/// Fetches a member's status. Polls for up to a second while it is not ready, because each leader change makes it
/// unready for a few milliseconds.
async fn poll_status(store: &Members<'_>, name: &str) -> Result<AdminStatus, String> {
    let until = Instant::now() + READY_TIMEOUT;
    loop {
        match fetch_status(store, name).await {
            Ok(reported) if !reported.ready && Instant::now() < until => sleep(READY_POLL).await,
            reported => return reported,
        }
    }
}

async fn fetch_status(store: &Members<'_>, name: &str) -> Result<AdminStatus, String> {
    let response = store.send(Request::get(name, ADMIN_PORT, Route::AdminStatus.path()), SHORT_TIMEOUT).await;
    response.and_then(|response| response.json()).map_err(|error| error.to_string())
}

/// Combines the results for one member. `pod` is `None` if pods cannot be listed, and `Some(None)` if the member has no
/// pod. `reported` is `None` if no member is reachable.
fn check(pod: Option<Option<&Pod>>, reported: Option<&Result<AdminStatus, String>>) -> Option<MemberCheck> {
    let not_ready = |reason: String| Some(MemberCheck { reason, ..MemberCheck::default() });
    match (pod, reported) {
        (Some(None), _) => not_ready("it has no pod".to_owned()),
        (_, Some(Ok(reported))) => Some(MemberCheck {
            ready: reported.ready,
            reason: reported.not_ready.join("; "),
            disk: reported.disk_bytes_total.zip(reported.disk_bytes_free).map(|(total_bytes, free_bytes)| Disk {
                total_bytes,
                used_bytes: total_bytes.saturating_sub(free_bytes),
            }),
        }),
        (Some(Some(pod)), reported) => match (unready_reason(pod), reported) {
            (Some(unready_reason), _) => not_ready(unready_reason),
            (None, Some(Err(error))) => not_ready(format!("it does not respond: {error}")),
            (None, _) => Some(MemberCheck { ready: true, ..MemberCheck::default() }),
        },
        (None, Some(Err(error))) => not_ready(format!("it does not respond: {error}")),
        (None, None) => None,
    }
}

/// Returns the reason why a pod is not ready, or `None` if it is ready.
fn unready_reason(pod: &Pod) -> Option<String> {
    let status = pod.status.clone().unwrap_or_default();
    let conditions = status.conditions.unwrap_or_default();
    let condition = |kind: &str| conditions.iter().find(|condition| condition.type_ == kind);
    if condition("Ready").is_some_and(|ready| ready.status == "True") {
        return None;
    }
    if pod.metadata.deletion_timestamp.is_some() {
        return Some("its pod is being deleted".to_owned());
    }
    let unscheduled = condition("PodScheduled").filter(|scheduled| scheduled.status == "False");
    if let Some(message) = unscheduled.and_then(|scheduled| scheduled.message.as_ref()) {
        return Some(format!("its pod can't be scheduled: {message}"));
    }
    let waiting = status.container_statuses.iter().flatten().find_map(|container| {
        let state = container.state.as_ref()?;
        let waiting = state.waiting.as_ref().and_then(|waiting| waiting.reason.clone());
        waiting.or_else(|| state.terminated.as_ref().and_then(|ended| ended.reason.clone()))
    });
    let phase = status.phase.unwrap_or_default();
    Some(format!("its pod is not ready ({})", waiting.unwrap_or(phase)))
}

/// Asks ready members first, because one that is cut off has a wrong picture. During an upgrade, only some report the health.
async fn health(store: &Members<'_>, reports: &Findings) -> Result<Option<Health>, Error> {
    let mut members = Vec::from_iter(reports.0.iter().filter(|report| report.responds()));
    members.sort_by_key(|member| member.presence != Presence::Ready);
    let mut health = Ok(None);
    for member in members.into_iter().take(MAX_ASKED) {
        let request = Request::get(&member.name, ADMIN_PORT, Route::StoreHealth.path());
        // An older release lacks the route.
        health = store.send(request, 2 * SHORT_TIMEOUT).await.and_then(|response| match response.status {
            StatusCode::NOT_FOUND => Ok(None),
            _ => response.json().map(Some),
        });
        if matches!(health, Ok(Some(_))) {
            break;
        }
    }
    health
}

/// Fetches the ring from a ready member.
async fn ring(store: &Members<'_>, members: &BTreeMap<String, MemberCheck>) -> Option<Ring> {
    let (name, _) = members.iter().find(|(_, member)| member.ready)?;
    let response = store.send(Request::get(name, CLIENT_PORT, Route::Ring.path()), SHORT_TIMEOUT).await.ok()?;
    response.json().ok()
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn pod(status: &Value) -> Pod {
        serde_json::from_value(json!({"metadata": {"name": "demo-a"}, "status": status})).unwrap()
    }

    #[test]
    fn a_pod_that_is_not_ready_has_a_reason() {
        let ready = json!({"conditions": [{"type": "Ready", "status": "True"}]});
        assert_eq!(unready_reason(&pod(&ready)), None);
        let crashing = json!({"phase": "Running", "containerStatuses": [
            {"name": "node", "ready": false, "restartCount": 3, "image": "", "imageID": "",
             "state": {"waiting": {"reason": "CrashLoopBackOff"}}}]});
        assert_eq!(unready_reason(&pod(&crashing)).unwrap(), "its pod is not ready (CrashLoopBackOff)");
        let pending = json!({"phase": "Pending", "conditions": [
            {"type": "PodScheduled", "status": "False", "message": "0/3 nodes are available"}]});
        assert!(unready_reason(&pod(&pending)).unwrap().ends_with("can't be scheduled: 0/3 nodes are available"));
        assert_eq!(unready_reason(&pod(&json!({"phase": "Unknown"}))).unwrap(), "its pod is not ready (Unknown)");
    }

    #[test]
    fn a_members_response_overrides_its_pod_status() {
        let ready = pod(&json!({"conditions": [{"type": "Ready", "status": "True"}]}));
        let behind = Ok(AdminStatus { not_ready: vec!["it is behind".to_owned()], ..AdminStatus::default() });
        assert_eq!(check(Some(Some(&ready)), Some(&behind)).unwrap().reason, "it is behind");
        let silent = Err("no response".to_owned());
        assert!(!check(Some(Some(&ready)), Some(&silent)).unwrap().ready);
        // If no member is reachable, the pod status decides.
        assert!(check(Some(Some(&ready)), None).unwrap().ready);
        assert_eq!(check(Some(None), None).unwrap().reason, "it has no pod");
        assert_eq!(check(None, None), None);
    }
}
