//! Builds the Service for clients and the headless Service for members.

use annulus_crds::annotations;
use k8s_openapi::api::core::v1::{Service, ServicePort, ServiceSpec};
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;

use super::{ADMIN_PORT, CLIENT_PORT, Facts, PEER_PORT, owned};

/// Builds all Services of a store.
pub fn all(facts: &Facts) -> Vec<Service> {
    [members(facts)].into_iter().chain(facts.service_names.iter().map(|name| client(facts, name))).collect()
}

/// Builds a Service that gives clients one address for all ready members.
pub fn client(facts: &Facts, name: &str) -> Service {
    let mut metadata = facts.metadata(name.to_owned());
    // The operator deletes only a Service with this annotation when the alias is removed.
    metadata.annotations =
        (name != facts.name).then(|| owned([(annotations::CLUSTER, &format!("{name}.{}", facts.namespace))]));
    Service {
        metadata,
        spec: Some(ServiceSpec {
            type_: Some("ClusterIP".to_owned()),
            selector: Some(facts.selector()),
            ports: Some(vec![port("client", CLIENT_PORT)]),
            ..ServiceSpec::default()
        }),
        status: None,
    }
}

/// Builds the headless Service that gives each member a DNS name.
///
/// It includes members that are not ready, because a member becomes ready only after its peers have reached it.
pub fn members(facts: &Facts) -> Service {
    Service {
        metadata: facts.metadata(facts.members_service()),
        spec: Some(ServiceSpec {
            type_: Some("ClusterIP".to_owned()),
            cluster_ip: Some("None".to_owned()),
            publish_not_ready_addresses: Some(true),
            selector: Some(facts.selector()),
            ports: Some(vec![port("client", CLIENT_PORT), port("admin", ADMIN_PORT), port("peer", PEER_PORT)]),
            ..ServiceSpec::default()
        }),
        status: None,
    }
}

fn port(name: &str, number: i32) -> ServicePort {
    ServicePort {
        name: Some(name.to_owned()),
        port: number,
        // Server-side apply identifies a port by its number and protocol.
        protocol: Some("TCP".to_owned()),
        target_port: Some(IntOrString::String(name.to_owned())),
        ..ServicePort::default()
    }
}
