//! The NetworkPolicy of the members.

use annulus_crds::labels;
use k8s_openapi::api::networking::v1::{
    NetworkPolicy, NetworkPolicyIngressRule, NetworkPolicyPeer, NetworkPolicyPort, NetworkPolicySpec,
};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;

use super::{Facts, Isolation, job_pod_selector, owned};

/// Allows the peer port only to members, and the admin port also to the operator and to backup Jobs.
///
/// `None`: the store must have no policy.
pub fn network_policy(facts: &Facts) -> Option<NetworkPolicy> {
    let pods = |selector| NetworkPolicyPeer { pod_selector: Some(selector), ..NetworkPolicyPeer::default() };
    let operator = NetworkPolicyPeer {
        pod_selector: Some(selector(labels::NAME, labels::MANAGER)),
        ..namespace(&facts.network.operator_namespace)
    };
    let members = rule(Some(vec![pods(facts.label_selector())]), &["client", "admin", "peer"]);
    let operator = rule(Some(vec![operator]), &["client", "admin"]);
    let jobs = LabelSelector { match_labels: Some(job_pod_selector(&facts.name)), match_expressions: None };
    // The lists differ in their order, because `is_within` does not notice that only `from` was removed.
    let mut ingress = if facts.spec.network_policy.enabled {
        let listed = facts.spec.access.namespaces.iter().map(|name| namespace(name));
        let clients = [pods(LabelSelector::default())].into_iter().chain(listed).collect();
        vec![members, rule(Some(clients), &["client"]), operator]
    } else {
        match facts.network.isolation {
            Isolation::None => return None,
            Isolation::WithoutClients => vec![members, operator],
            Isolation::WithAllClients => vec![members, operator, rule(None, &["client"])],
        }
    };
    ingress.push(rule(Some(vec![pods(jobs)]), &["admin"]));
    Some(NetworkPolicy {
        metadata: facts.metadata(facts.name.clone()),
        spec: Some(NetworkPolicySpec {
            pod_selector: Some(facts.label_selector()),
            policy_types: Some(vec!["Ingress".to_owned()]),
            ingress: Some(ingress),
            egress: None,
        }),
    })
}

fn selector(key: &str, value: &str) -> LabelSelector {
    LabelSelector { match_labels: Some(owned([(key, value)])), match_expressions: None }
}

fn namespace(name: &str) -> NetworkPolicyPeer {
    NetworkPolicyPeer {
        namespace_selector: Some(selector("kubernetes.io/metadata.name", name)),
        ..NetworkPolicyPeer::default()
    }
}

fn rule(from: Option<Vec<NetworkPolicyPeer>>, ports: &[&str]) -> NetworkPolicyIngressRule {
    let port = |name: &&str| NetworkPolicyPort {
        port: Some(IntOrString::String((*name).to_owned())),
        protocol: Some("TCP".to_owned()),
        end_port: None,
    };
    NetworkPolicyIngressRule { from, ports: Some(ports.iter().map(port).collect()) }
}
