//! Keeps the certificates and the security policy of each store current.
//!
//! ```text
//!  authority or cert_manager ─▶ certificates (rotation decides) ─▶ the members' Secret, bundles, keyspace_secrets
//!                                     ▲
//!                                  members: fingerprints and versions in use
//!                                     ▼
//!  rules, limits, tokens, discovery ─▶ policy, limits_and_audit, all_keyspaces, keyspace_rules ─▶ the store ─▶ report, access_status
//! ```
//!
//! These rounds have their own queue, so a revocation never waits for a rolling update or a lost member. They never
//! create or delete a pod.
//!
//! # Invariants
//!
//! - The operator lists and watches no Secret except the webhook's.
//! - No CA key leaves the operator's namespace.
//! - Input that cannot be read never removes a rule, a limit, a token or a public key from the store.
//! - No request without TLS goes to a store with `tls.members: Required`.

mod access_status;
mod all_keyspaces;
mod authority;
pub mod blocker;
mod bundles;
mod cert_manager;
mod certificates;
pub mod discovery;
mod keyspace_rules;
mod keyspace_secrets;
mod limits;
mod limits_and_audit;
mod members;
mod namespaces;
mod objects;
mod policy;
mod report;
mod request;
mod round;
mod rules;
mod state;
mod timing;
mod tokens;
mod verdict;

pub(crate) use namespaces::Namespaces;
pub use objects::is_managed;
pub use round::{reconcile, remove};
pub use state::State;
