//! Default requests for CPU and memory. A pod without requests is the first to starve, and the first to be evicted.
//!
//! # Why there are no default limits
//!
//! A member derives its budgets and its number of lanes from its limits. Requests change neither.
//!
//! # Why older stores get no defaults
//!
//! A recreated pod might no longer fit on the node that has its volume.

use k8s_openapi::api::core::v1::{Pod, ResourceRequirements};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;

use super::pod::CONTAINER;

const DEFAULTS: [(&str, &str); 2] = [("cpu", "100m"), ("memory", "128Mi")];

/// Returns the defaults of the resources that have neither a request nor a limit. Kubernetes uses a limit as the request.
pub fn missing(pod: &Pod) -> Vec<(String, Quantity)> {
    let container = pod.spec.iter().flat_map(|spec| &spec.containers).find(|it| it.name == CONTAINER);
    let ResourceRequirements { requests, limits, .. } =
        container.and_then(|it| it.resources.clone()).unwrap_or_default();
    let unset =
        DEFAULTS.into_iter().filter(|(name, _)| !requests.iter().chain(&limits).any(|it| it.contains_key(*name)));
    unset.map(|(name, amount)| (name.to_owned(), Quantity(amount.to_owned()))).collect()
}

/// Adds requests to the member's container.
pub fn add(pod: &mut Pod, requests: Vec<(String, Quantity)>) {
    let container = pod.spec.iter_mut().flat_map(|spec| &mut spec.containers).find(|it| it.name == CONTAINER);
    if let Some(container) = container.filter(|_| !requests.is_empty()) {
        container.resources.get_or_insert_default().requests.get_or_insert_default().extend(requests);
    }
}
