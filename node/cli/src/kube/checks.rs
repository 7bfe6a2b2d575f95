//! What `kube status` checks itself. The status of a StorageCluster is only as recent as the last check of its operator.
//!
//! ```text
//!  Deployment of the operator ──▶ its Lease     is an operator working?
//!  pods of the store ──┐
//!  the members ────────┴────────▶ MemberCheck   is the member ready, and how full is its disk?
//!  one ready member ────────────▶ its ring      has every partition a leader?
//!  StorageAccess resources ─────▶ Rejected      which of them grant nothing?
//! ```
//!
//! A check that fails, or that the user may not make, never fails the command: [`Checks::unchecked`] lists it.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use annulus_client::Ring;
use annulus_crds::labels;
use futures_util::stream::{self, StreamExt};
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::jiff::Timestamp;
use kube::ResourceExt;
use kube::api::{Api, ListParams};
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};

use super::access::{Accesses, Rejected};
use super::cluster::{Cluster, Disk};
use super::connect::{Asked, Server, within};
use super::members::{ADMIN_PORT, CLIENT_PORT, Members, SHORT_TIMEOUT};
use super::operator::{self, Operator};
use super::ports::Request;

/// Members that are asked at the same time.
const AT_ONCE: usize = 32;
/// How long a member that is not ready is asked again.
const READY_PATIENCE: Duration = Duration::from_secs(1);
/// The pause before it is asked again.
const READY_POLL: Duration = Duration::from_millis(200);
/// Most pods that are listed.
const MOST_PODS: u32 = 1000;

/// Results of all checks.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Checks {
    /// Whether the status can be wrong, because the operator has not checked the store recently.
    pub(super) status_is_old: bool,
    pub(super) operator: Operator,
    pub(super) members: BTreeMap<String, MemberCheck>,
    /// Number of partitions without a leader. `None`: no member was asked, or none responded.
    pub(super) partitions_without_leader: Option<usize>,
    pub(super) rejected_accesses: Vec<Rejected>,
    /// Checks that could not be made, with the reason.
    pub(super) unchecked: Vec<String>,
    /// Time of the checks by the clock of the API server.
    #[serde(skip)]
    pub(super) now: Timestamp,
}

/// State of one member.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct MemberCheck {
    pub(super) ready: bool,
    /// Why it is not ready.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(super) reason: String,
    /// How full its disk is, as it reports itself.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) disk: Option<Disk>,
}

/// Response of a member to `/admin/v1/status`, as far as it is used here.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Answer {
    ready: bool,
    not_ready: Vec<String>,
    disk_bytes_free: Option<u64>,
    disk_bytes_total: Option<u64>,
}

impl Checks {
    /// Checks the operator and the members of a cluster.
    pub(super) async fn make(server: &Server, cluster: &Cluster) -> Self {
        let now = server.time().await;
        let store = Members::of(server, cluster);
        let accesses = async {
            if cluster.security().is_some() { Accesses::of(server, cluster).await } else { Accesses::default() }
        };
        let (operator, members, accesses) =
            tokio::join!(operator::check(server, cluster, now), members(server, cluster, &store), accesses);
        let (operator, mut unchecked) = operator;
        let (members, missing) = members;
        let rejected_accesses = accesses.rejected();
        unchecked.extend(missing.into_iter().chain(accesses.unsearched));
        let mut checks = Self { operator, members, rejected_accesses, unchecked, now, ..Self::default() };
        checks.status_is_old = cluster.status.is_some()
            && (matches!(checks.operator, Operator::Stopped { .. }) || cluster.is_unchecked_at(now));
        if checks.status_is_old || checks.contradicts(cluster) {
            checks.partitions_without_leader = partitions_without_leader(&store, &checks.members).await;
        }
        checks
    }

    /// Number of members that are ready, if members could be checked.
    pub(super) fn ready(&self) -> Option<usize> {
        (!self.members.is_empty()).then(|| self.members.values().filter(|member| member.ready).count())
    }

    /// Whether members are not ready that are ready according to the status.
    pub(super) fn contradicts(&self, cluster: &Cluster) -> bool {
        let is_lost = |name: &String| self.members.get(name).is_some_and(|member| !member.ready);
        cluster.members().iter().any(|member| member.ready && is_lost(&member.name))
    }
}

/// Checks every member, by its pod and by asking it. Returns also the checks that could not be made.
async fn members(
    server: &Server,
    cluster: &Cluster,
    store: &Members<'_>,
) -> (BTreeMap<String, MemberCheck>, Vec<String>) {
    let (pods, mut unchecked) = match pods(server, cluster).await {
        Ok(pods) => (Some(pods), Vec::new()),
        Err(error) => (None, vec![format!("pods of the members: {error}")]),
    };
    let known = cluster.members().iter().filter(|member| member.state != "Left").map(|member| member.name.clone());
    let names: BTreeSet<String> = known.chain(pods.iter().flat_map(|pods| pods.keys().cloned())).collect();
    let asked = names.iter().filter(|name| pods.as_ref().is_none_or(|pods| pods.contains_key(*name)));
    let answers: BTreeMap<&String, Result<Answer, String>> =
        stream::iter(asked).map(async |name| (name, ask(store, name).await)).buffer_unordered(AT_ONCE).collect().await;
    // Where no member can be asked, the reason is a missing permission or a firewall, not the members.
    let is_reachable = answers.values().any(Result::is_ok);
    if let Some(error) = answers.values().find_map(|answer| answer.as_ref().err()).filter(|_| !is_reachable) {
        unchecked.push(format!("responses of the members: {error}"));
    }
    let checks = names.iter().filter_map(|name| {
        let pod = pods.as_ref().map(|pods| pods.get(name));
        let answer = answers.get(name).filter(|_| is_reachable);
        Some((name.clone(), check(pod, answer)?))
    });
    (checks.collect(), unchecked)
}

/// Pods of the store by name.
async fn pods(server: &Server, cluster: &Cluster) -> Result<BTreeMap<String, Pod>, Asked> {
    let selector = cluster.status.as_ref().map(|status| status.selector.clone()).filter(|text| !text.is_empty());
    let ours = || format!("{}={},{}={}", labels::MANAGED_BY, labels::MANAGER, labels::INSTANCE, cluster.name);
    let parameters = ListParams::default().labels(&selector.unwrap_or_else(ours)).limit(MOST_PODS);
    let api = Api::<Pod>::namespaced(server.client.clone(), &server.namespace);
    let pods = within(api.list(&parameters)).await?;
    Ok(pods.items.into_iter().map(|pod| (pod.name_any(), pod)).collect())
}

/// Asks a member again for up to a second if it is not ready. It is not for some milliseconds whenever a partition gets another leader.
async fn ask(store: &Members<'_>, name: &str) -> Result<Answer, String> {
    let until = Instant::now() + READY_PATIENCE;
    loop {
        match ask_once(store, name).await {
            Ok(answer) if !answer.ready && Instant::now() < until => sleep(READY_POLL).await,
            answer => return answer,
        }
    }
}

async fn ask_once(store: &Members<'_>, name: &str) -> Result<Answer, String> {
    let response = store.send(Request::get(name, ADMIN_PORT, "admin/v1/status"), SHORT_TIMEOUT).await;
    response.and_then(|response| response.json()).map_err(|error| error.to_string())
}

/// State of a member. `pod`: `None` if pods can't be listed, `Some(None)` if it has none. `answer`: `None` if members can't be asked.
fn check(pod: Option<Option<&Pod>>, answer: Option<&Result<Answer, String>>) -> Option<MemberCheck> {
    let not_ready = |reason: String| Some(MemberCheck { reason, ..MemberCheck::default() });
    match (pod, answer) {
        (Some(None), _) => not_ready("it has no pod".to_owned()),
        (_, Some(Ok(answer))) => Some(MemberCheck {
            ready: answer.ready,
            reason: answer.not_ready.join("; "),
            disk: answer.disk_bytes_total.zip(answer.disk_bytes_free).map(|(total_bytes, free_bytes)| Disk {
                total_bytes,
                used_bytes: total_bytes.saturating_sub(free_bytes),
            }),
        }),
        (Some(Some(pod)), answer) => match (trouble(pod), answer) {
            (Some(trouble), _) => not_ready(trouble),
            (None, Some(Err(error))) => not_ready(format!("it does not respond: {error}")),
            (None, _) => Some(MemberCheck { ready: true, ..MemberCheck::default() }),
        },
        (None, Some(Err(error))) => not_ready(format!("it does not respond: {error}")),
        (None, None) => None,
    }
}

/// Why a pod is not ready; `None`: it is.
fn trouble(pod: &Pod) -> Option<String> {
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

/// Asks a ready member which partitions have no leader.
async fn partitions_without_leader(store: &Members<'_>, members: &BTreeMap<String, MemberCheck>) -> Option<usize> {
    let (name, _) = members.iter().find(|(_, member)| member.ready)?;
    let response = store.send(Request::get(name, CLIENT_PORT, "v1/ring"), SHORT_TIMEOUT).await.ok()?;
    response.json::<Ring>().ok().map(|ring| ring.leaderless())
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
        assert_eq!(trouble(&pod(&ready)), None);
        let crashing = json!({"phase": "Running", "containerStatuses": [
            {"name": "node", "ready": false, "restartCount": 3, "image": "", "imageID": "",
             "state": {"waiting": {"reason": "CrashLoopBackOff"}}}]});
        assert_eq!(trouble(&pod(&crashing)).unwrap(), "its pod is not ready (CrashLoopBackOff)");
        let pending = json!({"phase": "Pending", "conditions": [
            {"type": "PodScheduled", "status": "False", "message": "0/3 nodes are available"}]});
        assert!(trouble(&pod(&pending)).unwrap().ends_with("can't be scheduled: 0/3 nodes are available"));
        assert_eq!(trouble(&pod(&json!({"phase": "Unknown"}))).unwrap(), "its pod is not ready (Unknown)");
    }

    #[test]
    fn the_response_of_a_member_counts_more_than_its_pod() {
        let ready = pod(&json!({"conditions": [{"type": "Ready", "status": "True"}]}));
        let behind = Ok(Answer { not_ready: vec!["it is behind".to_owned()], ..Answer::default() });
        assert_eq!(check(Some(Some(&ready)), Some(&behind)).unwrap().reason, "it is behind");
        let silent = Err("no response".to_owned());
        assert!(!check(Some(Some(&ready)), Some(&silent)).unwrap().ready);
        // Where no member can be asked, the pod decides.
        assert!(check(Some(Some(&ready)), None).unwrap().ready);
        assert_eq!(check(Some(None), None).unwrap().reason, "it has no pod");
        assert_eq!(check(None, None), None);
    }
}
