//! Decides what `init` does with the nodes that it has found. There is no I/O here.
//!
//! # Why the id of the store is a hash
//!
//! Two runs at the same time, or a run after a crash, must not create two stores from the same nodes. So the id is a hash of the
//! rest of the request, which has the random ids of the nodes. Equal runs send the same request to the same node, where it is
//! idempotent. Runs with different nodes can both succeed, but their ids differ, so the two stores never exchange data.

use std::net::IpAddr;

use annulus_access::Clients;
use annulus_client::ClusterId;
use annulus_client::admin::Plan;
use annulus_client::node::{Bootstrap, MemberSpec, Status};
use annulus_command::exit::Failure;
use http::uri::Authority;
use serde_json::Value;
use sha2::{Digest, Sha256};

use crate::members;

const DEFAULT_PARTITIONS: u32 = 128;

/// A node that has responded.
#[derive(Debug, Clone)]
pub(super) struct Node {
    /// The address from the command line.
    pub(super) address: String,
    pub(super) status: Status,
}

impl std::fmt::Display for Node {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} at {}", self.status.name, self.address)
    }
}

/// The options that describe the store. `None` is the default for a new store, and accepts any existing one.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Shape {
    pub(super) partitions: Option<u32>,
    pub(super) replicas: Option<u32>,
    /// Whether other machines may use the store without credentials.
    pub(super) may_be_open: bool,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Step {
    /// Send this request to the node at this address.
    Create(String, Bootstrap),
    /// At least one node belongs to this store, and none to another.
    Exists(ClusterId),
}

/// Chooses the step for the nodes, of which there is at least one.
pub(super) fn decide(nodes: &[Node], shape: Shape) -> Result<Step, Failure> {
    if let Some((first, second)) = pair(nodes, |a, b| a.status.id == b.status.id) {
        return Err(refused(
            &format!("{first} and {second} have the same id"),
            "Name each node once. If one data folder is a copy of the other, empty it.",
        ));
    }
    if let Some(reason) = two_stores(nodes) {
        return Err(refused(
            &reason,
            "Check the addresses. A node joins another store only with an empty data folder.",
        ));
    }
    if let Some(cluster) = nodes.iter().find_map(|node| node.status.cluster) {
        return Ok(Step::Exists(cluster));
    }
    check_new(nodes)?;
    if !shape.may_be_open {
        check_closed(nodes)?;
    }
    let first = nodes.iter().min_by_key(|node| node.status.id).expect("there is a node");
    Ok(Step::Create(first.address.clone(), request(nodes, shape)?))
}

/// Describes two nodes that belong to different stores.
pub(super) fn two_stores(nodes: &[Node]) -> Option<String> {
    let stores = |a: &Node, b: &Node| a.status.cluster.zip(b.status.cluster).filter(|(a, b)| a != b);
    let (first, second) = pair(nodes, |a, b| stores(a, b).is_some())?;
    let (one, other) = stores(first, second)?;
    Some(format!("{first} belongs to cluster {one}, but {second} belongs to cluster {other}"))
}

/// Rejects nodes that could not form a working store.
fn check_new(nodes: &[Node]) -> Result<(), Failure> {
    if let Some((first, second)) = pair(nodes, |a, b| a.status.name == b.status.name) {
        return Err(refused(
            &format!("{first} and {second} have the same name"),
            "Start one of them with another name (--name) and an empty data folder.",
        ));
    }
    let remedy = |port: &str| {
        format!("Set `{port}_listen` or `{port}_advertise` to an address of the node's machine, and restart the node.")
    };
    type Advertised = fn(&Status) -> &Option<String>;
    let ports: [(&str, Advertised); 3] = [
        ("peer", |status| &status.peer_address),
        ("admin", |status| &status.admin_address),
        ("client", |status| &status.client_address),
    ];
    // Clients can reach members on several machines through tunnels, but members use only the addresses of the map.
    let of_members =
        || ports[..2].iter().flat_map(|(port, of)| nodes.iter().map(move |node| (*port, node, of(&node.status))));
    let is_local = |address: &Option<String>| address.as_deref().is_some_and(is_loopback);
    if nodes.len() > 1
        && of_members().any(|(_, _, address)| !is_local(address))
        && let Some((port, node, Some(address))) = of_members().find(|(_, _, address)| is_local(address))
    {
        return Err(refused(
            &format!("{node} has the {port} address {address}, which other machines can't reach"),
            &remedy(port),
        ));
    }
    for (port, of) in ports {
        if let Some((first, second)) = pair(nodes, |a, b| of(&a.status) == of(&b.status))
            && let Some(address) = of(&first.status)
        {
            return Err(refused(
                &format!("{first} and {second} have the same {port} address {address}"),
                &remedy(port),
            ));
        }
    }
    Ok(())
}

/// Rejects nodes that other machines could use without credentials.
fn check_closed(nodes: &[Node]) -> Result<(), Failure> {
    for node in nodes {
        let Status { client_address, admin_address, peer_address, other, .. } = &node.status;
        let advertised = [client_address, admin_address, peer_address].into_iter().flatten().map(String::as_str);
        let listeners =
            other.get("listeners").and_then(Value::as_array).into_iter().flatten().filter_map(Value::as_str);
        if node.status.security().is_none_or(|security| security.clients == Clients::Open)
            && let Some(address) = advertised.chain(listeners).find(|address| !is_loopback(address))
        {
            return Err(refused(
                &format!(
                    "every client that reaches {node} could read and change all keys, because it has the address {address}"
                ),
                "Add --tls DIR to require credentials. If you trust the whole network, add --open.",
            ));
        }
    }
    Ok(())
}

fn request(nodes: &[Node], shape: Shape) -> Result<Bootstrap, Failure> {
    let specs = nodes.iter().map(|node| members::spec_of(&node.address, node.status.clone(), None));
    let mut members = specs.collect::<Result<Vec<MemberSpec>, _>>()?;
    members.sort_by(|a, b| a.id.cmp(&b.id));
    let mut request = Bootstrap {
        cluster: String::new(),
        partitions: shape.partitions.unwrap_or(DEFAULT_PARTITIONS),
        replication_factor: shape.replicas.unwrap_or_default(),
        members,
    };
    let hash = Sha256::digest(serde_json::to_vec(&request).expect("a request has only text and numbers"));
    let mut bytes: [u8; 16] = hash[..16].try_into().expect("the hash has 32 bytes");
    // A UUID of version 8, whose content is defined by the application (RFC 9562).
    bytes[6] = bytes[6] & 0x0f | 0x80;
    bytes[8] = bytes[8] & 0x3f | 0x80;
    request.cluster = ClusterId(bytes).to_string();
    Ok(request)
}

/// Checks that an existing store has all the nodes. It may have further members.
pub(super) fn check_members(nodes: &[Node], plan: &Plan) -> Result<(), Failure> {
    // A member reports a new address itself, but a node without a map does not know the others.
    for node in nodes.iter().filter(|node| node.status.cluster.is_none()) {
        let member = plan.members.iter().find(|member| member.id == node.status.id);
        if let Some((member, current)) = member.zip(node.status.peer_address.as_ref())
            && member.peer_address != *current
        {
            return Err(refused(
                &format!(
                    "the store looks for {node} at the peer address {}, but it has {current} now",
                    member.peer_address
                ),
                &format!("To correct the address, run `annulus members add {}`.", node.address),
            ));
        }
    }
    match nodes.iter().find(|node| plan.members.iter().all(|member| member.id != node.status.id)) {
        Some(node) if node.status.cluster.is_some() => Err(refused(
            &format!("the store exists, and {node} was removed from it"),
            "Leave out its address. It can join again only with an empty data folder.",
        )),
        Some(node) => Err(refused(
            &format!("the store exists, and {node} is not a member"),
            &format!(
                "To add it, or to replace a member that has lost its data, run `annulus members add {}`.",
                node.address
            ),
        )),
        None => Ok(()),
    }
}

/// Checks that an existing store is as the options describe it.
pub(super) fn check_shape(shape: Shape, partitions: u32, replicas: u32) -> Result<(), Failure> {
    if let Some(wanted) = shape.partitions.filter(|wanted| *wanted != partitions) {
        return Err(refused(
            &format!("the store exists, and its number of partitions is {partitions}, not {wanted}"),
            "Another number needs a second store. See docs/standby.md#change-the-number-of-partitions",
        ));
    }
    match shape.replicas.filter(|wanted| *wanted != replicas) {
        Some(wanted) => Err(refused(
            &format!("the store exists, and its number of replicas is {replicas}, not {wanted}"),
            &format!("To change it, run `annulus members replicas {wanted}`."),
        )),
        None => Ok(()),
    }
}

pub(super) fn refused(reason: &str, remedy: &str) -> Failure {
    Failure::Refused(format!("{reason}. No node was changed.\n  {remedy}"))
}

/// Returns the host of an address as certificates have it, without brackets.
pub(super) fn host(address: &Authority) -> String {
    let host = address.host().trim_matches(['[', ']']);
    host.parse::<IpAddr>().map_or_else(|_| host.to_ascii_lowercase(), |ip| ip.to_string())
}

fn is_loopback(address: &str) -> bool {
    let host = address.parse().map(|address| host(&address)).unwrap_or_default();
    host == "localhost" || host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback())
}

/// Returns the first two nodes for which `matches` holds.
fn pair(nodes: &[Node], matches: impl Fn(&Node, &Node) -> bool) -> Option<(&Node, &Node)> {
    let mut pairs = nodes.iter().enumerate().flat_map(|(at, a)| nodes[at + 1..].iter().map(move |b| (a, b)));
    pairs.find(|(a, b)| matches(a, b))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    const OPEN: Shape = Shape { partitions: None, replicas: None, may_be_open: true };

    fn nodes(count: u8) -> Vec<Node> {
        let node = |number: u8| {
            let [client, admin, peer] = [7070, 7170, 7270].map(|port| format!("10.0.0.{number}:{port}"));
            let status = json!({
                "id": format!("{number:016x}"), "name": format!("node-{number}"),
                "client_address": client, "admin_address": admin, "peer_address": peer,
            });
            Node { address: admin, status: serde_json::from_value(status).unwrap() }
        };
        (1..=count).map(node).collect()
    }

    fn created(nodes: &[Node], shape: Shape) -> (String, Bootstrap) {
        let Ok(Step::Create(address, request)) = decide(nodes, shape) else { panic!("no store is created") };
        (address, request)
    }

    #[test]
    fn the_store_chooses_the_number_of_replicas_unless_the_user_does() {
        let replicas = |replicas| created(&nodes(3), Shape { replicas, ..OPEN }).1.replication_factor;
        assert_eq!([replicas(None), replicas(Some(1))], [0, 1]);
    }

    #[test]
    fn an_open_store_beyond_loopback_needs_consent() {
        let mut local = nodes(1);
        let status = &mut local[0].status;
        [status.client_address, status.admin_address, status.peer_address] =
            [7070, 7170, 7270].map(|port| Some(format!("127.0.0.1:{port}")));
        created(&local, Shape::default());
        local[0].status.other.insert("listeners".to_owned(), json!(["0.0.0.0:7070"]));
        for nodes in [local, nodes(3)] {
            assert!(decide(&nodes, Shape::default()).unwrap_err().to_string().contains("add --open"));
        }
    }

    #[test]
    fn runs_with_any_order_of_addresses_send_the_same_request_to_the_same_node() {
        let reversed = Vec::from_iter(nodes(3).into_iter().rev());
        assert_eq!(created(&nodes(3), OPEN), created(&reversed, OPEN));
    }

    #[test]
    fn runs_that_differ_never_use_the_same_cluster_id() {
        let (partitions, replicas) = (Some(16), Some(1));
        let shapes = [OPEN, Shape { partitions, ..OPEN }, Shape { replicas, ..OPEN }];
        let runs = [3, 4].into_iter().flat_map(|count| shapes.map(|shape| created(&nodes(count), shape).1.cluster));
        assert_eq!(std::collections::BTreeSet::from_iter(runs).len(), 6);
    }

    #[test]
    fn no_store_is_created_if_any_node_has_one() {
        for member in 0..3 {
            let mut nodes = nodes(3);
            nodes[member].status.cluster = Some(ClusterId([7; 16]));
            assert_eq!(decide(&nodes, OPEN).unwrap(), Step::Exists(ClusterId([7; 16])));
        }
    }

    #[test]
    fn nodes_that_cannot_form_a_store_are_rejected_with_the_cause() {
        type Mistake = fn(&mut [Node]);
        let mistakes: [(Mistake, &str); 6] = [
            (
                |all| all[2].status.id = all[0].status.id,
                "node-1 at 10.0.0.1:7170 and node-3 at 10.0.0.3:7170 have the same id",
            ),
            (|all| all[1].status.name = "node-1".into(), "have the same name"),
            (
                |all| all[1].status.peer_address = Some("127.0.0.1:7270".into()),
                "peer address 127.0.0.1:7270, which other",
            ),
            (|all| all[1].status.admin_address = Some("[::1]:7170".into()), "Set `admin_listen`"),
            (|all| all[1].status.client_address = all[0].status.client_address.clone(), "same client address"),
            (
                |all| {
                    (all[0].status.cluster, all[2].status.cluster) =
                        (Some(ClusterId([1; 16])), Some(ClusterId([2; 16])))
                },
                "but node-3 at 10.0.0.3:7170 belongs to cluster 0202",
            ),
        ];
        for (mistake, cause) in mistakes {
            let mut nodes = nodes(3);
            mistake(&mut nodes);
            let error = decide(&nodes, OPEN).unwrap_err().to_string();
            assert!(error.contains(cause) && error.contains("No node was changed"), "{error}");
        }
    }
}
