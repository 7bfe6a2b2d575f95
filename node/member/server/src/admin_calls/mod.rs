//! Requests of this member to the admin ports of other nodes. They also reach a node to which it has no link.

pub(crate) mod bootstrap_check;
pub(crate) mod call;
pub(crate) mod identify;
pub(crate) mod recovery_step;
pub(crate) mod tls_steps;
