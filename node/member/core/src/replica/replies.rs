//! Replies that depend on the role or the term of a replica.

use crate::partition::keyspace;
use crate::replica::node::Node;
use crate::request::{Refusal, Reply};

/// Returns the reply that sends a client to the leader.
pub fn not_leader(node: &Node) -> Reply {
    let leader = node.leader().filter(|leader| *leader != node.member());
    Reply::Refused(Refusal::NotLeader { leader })
}

/// Returns the reply for a proposal that Raft rejected.
pub fn not_proposed(node: &Node) -> Reply {
    let is_full = node.leads() && !node.is_transferring();
    if is_full { Reply::Refused(Refusal::Busy) } else { not_leader(node) }
}

/// Returns the reply for a proposal of the map group that Raft rejected.
pub fn busy_or_not_leader(node: &Node) -> Reply {
    if node.leads() { Reply::Refused(Refusal::Busy) } else { not_leader(node) }
}

/// Adds the term to a response.
pub fn keyspace(node: &Node, mut response: keyspace::Response) -> Reply {
    response.header.term = node.term();
    Reply::Keyspace(response)
}
