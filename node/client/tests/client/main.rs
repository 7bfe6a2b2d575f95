//! Integration tests of the client against scripted nodes.

mod admin;
mod batches;
mod calls;
#[path = "../fake/mod.rs"]
mod fake;
mod locks;
mod sidecar;
mod sidecar_long;
mod tls;
mod txns;
