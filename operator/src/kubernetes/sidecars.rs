//! Counts running sidecars by version, from the labels and annotations of their pods.

use std::collections::BTreeMap;

use annulus_crds::inject;
use annulus_crds::storage_cluster::SidecarsStatus;
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt;
use kube::api::{ObjectMeta, PartialObjectMeta};

use super::caches::Cache;

/// The version of this operator, and of the sidecars that it puts into pods.
pub const VERSION: &str = env!("CARGO_PKG_VERSION");
/// A sidecar is outdated at this distance in minor versions. The operator supports only the previous minor version.
const OUTDATED_MINOR_VERSIONS: u64 = 2;
/// A field selector that excludes terminated pods, which Jobs can keep for a long time.
pub const RUNNING: &str = "status.phase!=Succeeded,status.phase!=Failed";
/// Longer versions are reported as `unknown`. A pod's author can set the annotation to any value.
const MAX_VERSION_BYTES: usize = 32;
/// Maximum number of distinct versions per cluster. The rest are reported as `other`.
const MAX_VERSIONS: usize = 16;

/// The number of sidecars per version.
pub type ByVersion = BTreeMap<String, u32>;

/// Counts the sidecars that name one of these clusters, in all namespaces.
pub fn of(pods: &Cache<PartialObjectMeta<Pod>>, namespace: &str, clusters: &[String]) -> ByVersion {
    let mut counts = ByVersion::new();
    for pod in pods.state() {
        let name_matches = pod.labels().get(inject::SIDECAR).is_some_and(|name| clusters.contains(name));
        let served = pod.labels().get(inject::CLUSTER_NAMESPACE).or(pod.metadata.namespace.as_ref());
        if !name_matches || served.is_none_or(|served| served != namespace) {
            continue;
        }
        let version = pod.annotations().get(inject::VERSION).map(String::as_str).unwrap_or_default();
        let version =
            if major_minor(version).is_some() && version.len() <= MAX_VERSION_BYTES { version } else { "unknown" };
        let is_listed = counts.contains_key(version) || counts.len() < MAX_VERSIONS;
        *counts.entry(if is_listed { version } else { "other" }.to_owned()).or_default() += 1;
    }
    counts
}

/// Removes unused metadata from a pod to save memory in the cache.
pub fn shorten(pod: &mut PartialObjectMeta<Pod>) {
    let all = std::mem::take(&mut pod.metadata);
    let only = |entries: Option<BTreeMap<String, String>>, keys: &[&str]| {
        entries.map(|entries| entries.into_iter().filter(|(key, _)| keys.contains(&key.as_str())).collect())
    };
    pod.metadata = ObjectMeta {
        name: all.name,
        namespace: all.namespace,
        uid: all.uid,
        resource_version: all.resource_version,
        labels: only(all.labels, &[inject::SIDECAR, inject::CLUSTER_NAMESPACE]),
        annotations: only(all.annotations, &[inject::VERSION]),
        ..ObjectMeta::default()
    };
}

/// Returns the sidecar status of a cluster, or `None` if no sidecars are running or missing.
pub fn status(counts: &ByVersion, missing: u32, own: &str) -> Option<SidecarsStatus> {
    let sum =
        |counts: &mut dyn Iterator<Item = u32>| i32::try_from(counts.fold(0, u32::saturating_add)).unwrap_or(i32::MAX);
    let total = sum(&mut counts.values().copied());
    let outdated = sum(&mut counts.iter().filter(|(version, _)| is_outdated(version, own)).map(|(_, count)| *count));
    let missing = i32::try_from(missing).unwrap_or(i32::MAX);
    (total > 0 || missing > 0).then_some(SidecarsStatus { total, outdated, missing })
}

/// Returns whether a sidecar's `version` is too old for operator version `own`. Returns false if either cannot be
/// parsed.
pub fn is_outdated(version: &str, own: &str) -> bool {
    match (major_minor(version), major_minor(own)) {
        (Some((major, minor)), Some((own_major, own_minor))) => {
            major < own_major || (major == own_major && minor.saturating_add(OUTDATED_MINOR_VERSIONS) <= own_minor)
        }
        _ => false,
    }
}

/// The major and the minor number of a version.
fn major_minor(version: &str) -> Option<(u64, u64)> {
    let mut parts = version.split('.').map(|part| part.parse::<u64>().ok());
    Some((parts.next()??, parts.next()??))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sidecar_is_outdated_two_minor_versions_behind() {
        for (version, own, outdated) in [
            ("0.4.0", "0.4.0", false),
            ("0.3.9", "0.4.0", false),
            ("0.2.9", "0.4.0", true),
            ("0.5.0", "0.4.0", false),
            ("1.9.0", "2.0.0", true),
            ("2.0.0", "1.9.0", false),
            ("unknown", "9.9.9", false),
            ("", "9.9.9", false),
        ] {
            assert_eq!(is_outdated(version, own), outdated, "{version} {own}");
        }
    }

    #[test]
    fn status_counts_total_and_outdated_sidecars() {
        let counts = ByVersion::from([("0.1.0".to_owned(), 2), ("0.4.0".to_owned(), 3), ("unknown".to_owned(), 1)]);
        assert_eq!(status(&counts, 1, "0.4.0"), Some(SidecarsStatus { total: 6, outdated: 2, missing: 1 }));
        assert_eq!(status(&ByVersion::new(), 0, "0.4.0"), None);
    }
}
