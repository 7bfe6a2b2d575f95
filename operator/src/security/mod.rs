//! Keeps the certificates and the security policy of each store current.
//!
//! ```text
//!  authority or cert_manager ─▶ certificates (rotation decides) ─▶ the members' Secret, bundles: ConfigMaps
//!                                     ▲
//!                                  members: fingerprints and versions in use
//!                                     ▼
//!  rules, tokens, discovery, settings ─▶ policy ─▶ the store ─▶ report, access_status
//! ```
//!
//! These rounds have their own queue, so a revocation never waits for a rolling update or a lost member. They never create or delete
//! a pod. Input that can't be read never removes a rule, a token or a key from the store.

mod access_status;
mod authority;
mod bundles;
mod cert_manager;
mod certificates;
pub mod discovery;
pub mod hindrance;
mod members;
mod objects;
mod policy;
mod report;
mod request;
mod rotation;
mod round;
mod rules;
pub mod settings;
mod state;
mod tokens;

pub use round::{is_managed, reconcile, remove};
pub use state::State;
