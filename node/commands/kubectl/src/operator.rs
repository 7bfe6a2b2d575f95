//! Checks whether an operator is running. A working operator renews its Lease every few seconds.

use std::time::Duration;

use annulus_command::{eprintln, output};
use annulus_crds::labels;
use k8s_openapi::api::apps::v1::Deployment;
use k8s_openapi::api::coordination::v1::{Lease, LeaseSpec};
use k8s_openapi::jiff::{SignedDuration, Timestamp};
use kube::ResourceExt;
use kube::api::{Api, ListParams};
use serde::Serialize;

use crate::cluster::Cluster;
use crate::connect::{self, ApiError, Server, with_timeout};

/// Used if the Lease has no duration.
const DEFAULT_DURATION_S: i32 = 15;

/// State of the operator that serves a namespace.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
#[serde(tag = "state", rename_all = "camelCase")]
pub(crate) enum Operator {
    Working,
    Stopped {
        /// Time of the last Lease renewal, in RFC 3339.
        #[serde(skip_serializing_if = "Option::is_none")]
        since: Option<String>,
        reason: String,
        remedy: String,
    },
    #[default]
    Unknown,
}

impl Operator {
    /// Returns a warning with the effect and the remedy if the operator has stopped. Empty otherwise.
    pub(crate) fn warning(&self, now: Timestamp) -> Vec<String> {
        let Self::Stopped { since, reason, remedy } = self else { return Vec::new() };
        let state = match since {
            Some(since) => {
                let ago = since.parse().map(|time| ago(time, now)).unwrap_or_default();
                format!("no operator has been working since {since}{ago}")
            }
            None => "no operator is working".to_owned(),
        };
        vec![
            format!("{state}: {reason}"),
            format!(
                "  Without an operator, lost members are not replaced, and changes of the StorageCluster have no effect. {remedy}."
            ),
        ]
    }
}

pub(crate) fn ago(time: Timestamp, now: Timestamp) -> String {
    let age = Duration::try_from(now.duration_since(time)).unwrap_or_default();
    format!(" ({} ago)", output::span(age))
}

/// Warns if no operator is working, for commands that only an operator carries out.
pub(crate) async fn warn(server: &Server, cluster: Option<&Cluster>) {
    let now = server.time().await;
    let operator = match cluster {
        Some(cluster) => check(server, cluster, now).await.0,
        None => find(server, now).await.unwrap_or_default(),
    };
    for line in operator.warning(now) {
        eprintln!("{line}");
    }
}

/// Checks the operator. Also returns the reason if the check could not run.
pub(crate) async fn check(server: &Server, cluster: &Cluster, now: Timestamp) -> (Operator, Vec<String>) {
    let has_checked = cluster.last_checked.is_some() && !cluster.is_unchecked_at(now);
    match find(server, now).await {
        // After an uninstallation, the status is recent too, but the Lease is no longer renewed.
        Ok(stopped @ Operator::Stopped { since: None, .. })
            if has_checked && has_only_expired_leases(server, now).await =>
        {
            (stopped, Vec::new())
        }
        // It has no Deployment, or its Lease can't be read. But it has just checked the store.
        Ok(Operator::Stopped { since: None, .. }) | Err(_) if has_checked => (Operator::Working, Vec::new()),
        Ok(operator) => (operator, Vec::new()),
        Err(error) => (Operator::Unknown, vec![format!("whether an operator is working: {error}")]),
    }
}

/// Whether Leases with the operator's usual name exist, and none of them is renewed.
async fn has_only_expired_leases(server: &Server, now: Timestamp) -> bool {
    let parameters = ListParams::default().fields(&format!("metadata.name={}", labels::MANAGER));
    let Ok(leases) = with_timeout(Api::<Lease>::all(server.client.clone()).list(&parameters)).await else {
        return false;
    };
    !leases.items.is_empty() && !leases.iter().filter_map(|lease| lease.spec.as_ref()).any(|spec| is_renewed(spec, now))
}

fn is_renewed(spec: &LeaseSpec, now: Timestamp) -> bool {
    let lasts = SignedDuration::from_secs(spec.lease_duration_seconds.unwrap_or(DEFAULT_DURATION_S).into());
    spec.renew_time.as_ref().is_some_and(|renewed| now.duration_since(renewed.0) <= lasts)
}

/// Whether an operator is installed in the namespace itself. False, if Deployments can't be listed.
pub(crate) async fn is_in(server: &Server) -> bool {
    let api = Api::<Deployment>::namespaced(server.client.clone(), &server.namespace);
    let parameters = ListParams::default().labels(&selector());
    with_timeout(api.list(&parameters)).await.is_ok_and(|found| !found.items.is_empty())
}

/// Selector of the operator's objects.
fn selector() -> String {
    format!("{}={}", labels::NAME, labels::MANAGER)
}

/// Finds the operators that serve the namespace and reads their Leases. One that is working is enough.
async fn find(server: &Server, now: Timestamp) -> Result<Operator, ApiError> {
    let selector = selector();
    let api = Api::<Deployment>::all(server.client.clone());
    let deployments = with_timeout(api.list(&ListParams::default().labels(&selector))).await?.items;
    let mut found = None;
    for deployment in deployments.iter().filter(|deployment| serves(deployment, &server.namespace)) {
        let operator = lease(server, deployment, &selector, now).await?;
        if operator == Operator::Working {
            return Ok(operator);
        }
        found = Some(operator);
    }
    Ok(found.unwrap_or_else(|| Operator::Stopped {
        since: None,
        reason: format!("no Deployment with the label {selector} serves namespace {}", server.namespace),
        remedy: "Install the chart annulus-operator".to_owned(),
    }))
}

/// State of the operator of a Deployment, by its Lease.
async fn lease(server: &Server, deployment: &Deployment, selector: &str, now: Timestamp) -> Result<Operator, ApiError> {
    let namespace = deployment.namespace().unwrap_or_default();
    let name = variable(deployment, "ANNULUS_LEASE_NAME").unwrap_or_else(|| deployment.name_any());
    let lease = with_timeout(connect::find(Api::<Lease>::namespaced(server.client.clone(), &namespace), &name)).await?;
    let spec = lease.and_then(|lease| lease.spec).unwrap_or_default();
    if is_renewed(&spec, now) {
        return Ok(Operator::Working);
    }
    let renewed = spec.renew_time.map(|time| time.0);
    let is_scaled_down = deployment.spec.as_ref().and_then(|spec| spec.replicas) == Some(0);
    let remedy = if is_scaled_down {
        format!("Start it: `kubectl --namespace {namespace} scale deployment/{} --replicas 2`", deployment.name_any())
    } else {
        format!("`kubectl --namespace {namespace} describe pods --selector {selector}` shows why")
    };
    let reason = match renewed {
        Some(_) => format!("its Lease {namespace}/{name} is no longer renewed"),
        None => format!("it has no Lease {namespace}/{name}"),
    };
    // Without the microseconds of the Lease.
    let since = renewed.and_then(|time| Timestamp::from_second(time.as_second()).ok()).map(|time| time.to_string());
    Ok(Operator::Stopped { since, reason, remedy })
}

/// Whether the operator of a Deployment serves a namespace. Without a list it serves all.
fn serves(deployment: &Deployment, namespace: &str) -> bool {
    let namespaces = variable(deployment, "ANNULUS_NAMESPACES").unwrap_or_default();
    namespaces.is_empty() || namespaces.split(',').any(|served| served.trim() == namespace)
}

/// A variable of the operator's environment, unless it is empty.
fn variable(deployment: &Deployment, name: &str) -> Option<String> {
    let containers = deployment.spec.as_ref()?.template.spec.as_ref()?.containers.iter();
    let mut variables = containers.flat_map(|container| container.env.iter().flatten());
    variables.find(|variable| variable.name == name)?.value.clone().filter(|value| !value.is_empty())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn an_operator_with_a_list_of_namespaces_serves_only_those() {
        let deployment = |namespaces: &str| -> Deployment {
            let env = json!([{"name": "ANNULUS_NAMESPACES", "value": namespaces}]);
            serde_json::from_value(json!({
                "metadata": {"name": "annulus-operator"},
                "spec": {"selector": {}, "template": {"spec": {"containers": [{"name": "operator", "env": env}]}}},
            }))
            .unwrap()
        };
        assert!(serves(&deployment(""), "shop") && serves(&deployment("team,shop"), "shop"));
        assert!(!serves(&deployment("team"), "shop"));
        assert_eq!(variable(&deployment(""), "ANNULUS_LEASE_NAME"), None);
    }
}
