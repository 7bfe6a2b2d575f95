//! Reads a StorageCluster, and selects the one that a command applies to.
//!
//! The spec is read field by field, so that this program can also show resources of a newer version.

use std::collections::{BTreeMap, BTreeSet};

use annulus_command::exit::Failure;
use annulus_crds::security::SecurityStatus;
use annulus_crds::storage_cluster::MemberStatus;
use annulus_crds::{StorageClusterSpec, StorageClusterStatus, annotations, inject};
use k8s_openapi::jiff::{SignedDuration, Timestamp};
use kube::ResourceExt;
use kube::core::DynamicObject;
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// The operator checks a store about once per minute. After this time, its status is old.
const STATUS_LIFETIME: SignedDuration = SignedDuration::from_mins(3);

/// The fields of a StorageCluster that commands use.
#[derive(Debug, Clone, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Cluster {
    pub(crate) namespace: String,
    pub(crate) name: String,
    /// `metadata.resourceVersion`.
    #[serde(skip)]
    pub(crate) version: String,
    pub(crate) generation: i64,
    pub(crate) deleting: bool,
    pub(crate) paused: bool,
    /// Desired number of members.
    pub(crate) replicas: i64,
    pub(crate) replication_factor: i64,
    /// Member names in the drain annotation.
    pub(crate) drain: BTreeSet<String>,
    /// `None` until the operator has reconciled the resource.
    pub(crate) status: Option<StorageClusterStatus>,
    /// When the operator last checked the store. Older operators do not report it.
    #[serde(skip)]
    pub(crate) last_checked: Option<Timestamp>,
    /// Disks of the members by name, as the operator reports them.
    #[serde(skip)]
    pub(crate) disks: BTreeMap<String, Disk>,
    /// Number of pods that ask for a sidecar and run without one.
    #[serde(skip)]
    pub(crate) missing_sidecars: i64,
    /// `spec.access.namespaces`.
    #[serde(skip)]
    pub(crate) other_namespaces: Vec<String>,
    /// Whether new sidecars get credentials.
    #[serde(skip)]
    pub(crate) sidecars_use_tls: bool,
}

impl Cluster {
    /// Reads a resource.
    pub(crate) fn read(object: &DynamicObject) -> Result<Self, Failure> {
        let (namespace, name) = (object.namespace().unwrap_or_default(), object.name_any());
        let spec = &object.data["spec"];
        let number = |field: &str, default| spec[field].as_i64().unwrap_or(default);
        let last_checked = object.data["status"]["lastChecked"].as_str().and_then(|time| time.parse().ok());
        let for_sidecars = inject::relevant_spec(&object.data).ok();
        let disks = reported_disks(&object.data["status"]);
        let missing_sidecars = object.data["status"]["sidecars"]["missing"].as_i64().unwrap_or_default();
        let status = match &object.data["status"] {
            Value::Null => None,
            // The API server gives a new resource an empty status.
            status if status["observedGeneration"] == 0 && status["phase"].as_str().is_none_or(str::is_empty) => None,
            status => Some(serde_json::from_value(status.clone()).map_err(|error| {
                Failure::Refused(format!(
                    "the status of StorageCluster {namespace}/{name} can't be read: {error}.\n  It may come from a newer \
                     operator: update this program."
                ))
            })?),
        };
        Ok(Self {
            version: object.resource_version().unwrap_or_default(),
            generation: object.metadata.generation.unwrap_or_default(),
            deleting: object.metadata.deletion_timestamp.is_some(),
            paused: spec["paused"].as_bool().unwrap_or_default(),
            // The defaults of the schema.
            replicas: number("replicas", 3),
            replication_factor: number("replicationFactor", 3),
            drain: names(object.annotations().get(annotations::DRAIN).map_or("", String::as_str)),
            status,
            last_checked,
            disks,
            missing_sidecars,
            sidecars_use_tls: for_sidecars.as_ref().is_some_and(StorageClusterSpec::sidecars_use_tls),
            other_namespaces: for_sidecars.map(|spec| spec.access.namespaces).unwrap_or_default(),
            namespace,
            name,
        })
    }

    /// Whether the operator has not checked the store for some minutes.
    pub(crate) fn is_unchecked_at(&self, now: Timestamp) -> bool {
        self.last_checked.is_some_and(|checked| now.duration_since(checked) > STATUS_LIFETIME)
    }

    /// Whether the operator has stopped the members on purpose, or is stopping them.
    pub(crate) fn is_hibernated(&self) -> bool {
        let mut conditions = self.status.iter().flat_map(|status| &status.conditions);
        conditions.any(|condition| condition.type_ == "Available" && condition.reason == "Hibernated")
    }

    /// The members that the operator knows.
    pub(crate) fn members(&self) -> &[MemberStatus] {
        self.status.as_ref().map_or(&[], |status| &status.members)
    }

    /// The security settings in effect. Older operators do not report them.
    pub(crate) fn security(&self) -> Option<&SecurityStatus> {
        self.status.as_ref()?.security.as_ref()
    }

    /// Returns whether any of `members` is in the status or in the drain annotation.
    pub(crate) fn has_any(&self, members: &[String]) -> bool {
        members.iter().any(|name| self.drain.contains(name) || self.members().iter().any(|member| member.name == *name))
    }
}

/// Size of a volume and how much of it is used.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct Disk {
    pub(crate) total_bytes: u64,
    pub(crate) used_bytes: u64,
}

impl Disk {
    pub(crate) fn used_percent(self) -> Option<u64> {
        self.used_bytes.saturating_mul(100).checked_div(self.total_bytes)
    }
}

/// Disks of the members as the operator reports them. Older operators do not.
fn reported_disks(status: &Value) -> BTreeMap<String, Disk> {
    let members = status["members"].as_array().into_iter().flatten();
    let disk = |member: &Value| {
        let disk: Disk = serde_json::from_value(member.get("disk")?.clone()).ok()?;
        Some((member["name"].as_str()?.to_owned(), disk))
    };
    members.filter_map(disk).collect()
}

/// Parses a comma-separated list of names.
pub(crate) fn names(text: &str) -> BTreeSet<String> {
    text.split(',').map(str::trim).filter(|name| !name.is_empty()).map(str::to_owned).collect()
}

/// Returns the only cluster. Fails if there are none or several.
pub(crate) fn only(mut clusters: Vec<Cluster>, namespace: &str) -> Result<Cluster, Failure> {
    match (clusters.pop(), clusters.len()) {
        (None, _) => Err(Failure::Refused(format!(
            "there is no StorageCluster in namespace `{namespace}`.\n  Select another namespace with -n. \
             `kubectl get storageclusters -A` lists all stores."
        ))),
        (Some(cluster), 0) => Ok(cluster),
        (Some(last), _) => {
            clusters.push(last);
            let names = listed(&clusters);
            Err(Failure::Usage(format!(
                "there are {} StorageClusters in namespace `{namespace}`: {names}. Specify one of them.",
                clusters.len()
            )))
        }
    }
}

/// Returns the cluster that has these members. Member names are pod names, so they are unique in a namespace.
pub(crate) fn with_members(
    mut clusters: Vec<Cluster>,
    members: &[String],
    namespace: &str,
) -> Result<Cluster, Failure> {
    if clusters.len() < 2 {
        // Unknown members are reported later.
        return only(clusters, namespace);
    }
    let all = listed(&clusters);
    clusters.retain(|cluster| cluster.has_any(members));
    match clusters.len() {
        1 => only(clusters, namespace),
        0 => Err(Failure::Refused(format!(
            "no StorageCluster in namespace `{namespace}` has a member {}; there are {all}. Nothing was changed.",
            members.join(" or ")
        ))),
        _ => Err(Failure::Usage(format!(
            "these are members of several StorageClusters ({}); run the command once for each. Nothing was changed.",
            listed(&clusters)
        ))),
    }
}

/// Returns the error for an unknown cluster, which lists the existing ones.
pub(crate) fn unknown(name: &str, clusters: &[Cluster], namespace: &str) -> Failure {
    let existing = match clusters {
        [] => "the namespace has none; select another one with -n".to_owned(),
        clusters => format!("there are {}", listed(clusters)),
    };
    Failure::Refused(format!("there is no StorageCluster `{name}` in namespace `{namespace}`: {existing}."))
}

fn listed(clusters: &[Cluster]) -> String {
    let mut names: Vec<&str> = clusters.iter().map(|cluster| cluster.name.as_str()).collect();
    names.sort_unstable();
    names.join(", ")
}

#[cfg(test)]
pub(crate) mod tests {
    use serde_json::json;

    use super::*;

    /// Builds a cluster in namespace `shop` from an API server response.
    pub(crate) fn cluster(name: &str, change: impl FnOnce(&mut Value)) -> Cluster {
        let mut object = json!({
            "apiVersion": "annulus.dev/v1alpha1", "kind": "StorageCluster",
            "metadata": {"name": name, "namespace": "shop", "generation": 2, "resourceVersion": "7"},
            "spec": {"replicas": 3, "replicationFactor": 3, "later": {"unknown": true}},
        });
        change(&mut object);
        Cluster::read(&serde_json::from_value(object).unwrap()).unwrap()
    }

    fn with(name: &str, members: &[&str]) -> Cluster {
        let members: Vec<Value> = members.iter().map(|name| json!({"name": name, "state": "Active"})).collect();
        cluster(name, |object| object["status"] = json!({"members": members}))
    }

    fn names_of(names: &[&str]) -> Vec<String> {
        names.iter().map(|name| (*name).to_owned()).collect()
    }

    #[test]
    fn unknown_fields_of_a_newer_resource_are_ignored() {
        let cluster = cluster("demo", |object| {
            object["metadata"]["annotations"] = json!({"annulus.dev/drain": "demo-b, demo-a,,"});
            object["spec"]["paused"] = json!(true);
            object["status"] = json!({"phase": "Paused", "later": 1});
        });
        assert_eq!(cluster.drain.iter().map(String::as_str).collect::<Vec<_>>(), ["demo-a", "demo-b"]);
        assert_eq!((cluster.generation, cluster.paused, cluster.replicas), (2, true, 3));
        assert_eq!(cluster.status.unwrap().phase, "Paused");
    }

    #[test]
    fn an_unreadable_status_is_reported() {
        let object = json!({"metadata": {"name": "demo", "namespace": "shop"}, "status": {"members": 3}});
        let text = Cluster::read(&serde_json::from_value(object).unwrap()).unwrap_err().to_string();
        assert!(text.contains("shop/demo") && text.contains("update this program"), "{text}");
    }

    #[test]
    fn the_name_is_optional_only_for_a_single_cluster() {
        assert_eq!(only(vec![with("demo", &[])], "shop").unwrap().name, "demo");
        let none = only(Vec::new(), "shop").unwrap_err();
        assert!(matches!(none, Failure::Refused(_)) && none.to_string().contains("namespace `shop`"), "{none}");
        let several = only(vec![with("b", &[]), with("c", &[]), with("a", &[])], "shop").unwrap_err();
        assert!(matches!(several, Failure::Usage(_)), "{several}");
        assert!(several.to_string().contains("3 StorageClusters in namespace `shop`: a, b, c"), "{several}");
    }

    #[test]
    fn member_names_select_the_cluster() {
        let both = || vec![with("a", &["a-1", "a-2"]), with("b", &["b-1"])];
        let meant = |members: &[&str]| with_members(both(), &names_of(members), "shop");
        assert_eq!(meant(&["b-1"]).unwrap().name, "b");
        assert_eq!(meant(&["a-1", "a-2"]).unwrap().name, "a");
        assert!(meant(&["c-1"]).unwrap_err().to_string().contains("there are a, b"));
        assert!(meant(&["a-1", "b-1"]).unwrap_err().to_string().contains("several StorageClusters (a, b)"));
        assert_eq!(with_members(vec![with("a", &[])], &names_of(&["x"]), "shop").unwrap().name, "a");
    }

    #[test]
    fn the_error_for_an_unknown_cluster_lists_the_existing_ones() {
        assert!(unknown("c", &[with("b", &[]), with("a", &[])], "shop").to_string().ends_with("there are a, b."));
        assert!(unknown("c", &[], "shop").to_string().contains("the namespace has none"));
    }

    #[test]
    fn a_disk_of_unknown_size_has_no_percentage() {
        assert_eq!(Disk { total_bytes: 200, used_bytes: 124 }.used_percent(), Some(62));
        assert_eq!(Disk::default().used_percent(), None);
        let status = json!({"members": [{"name": "a", "disk": {"totalBytes": 10, "usedBytes": 5}}, {"name": "b"}]});
        assert_eq!(reported_disks(&status).into_keys().collect::<Vec<_>>(), ["a"]);
        assert!(reported_disks(&Value::Null).is_empty());
    }
}
