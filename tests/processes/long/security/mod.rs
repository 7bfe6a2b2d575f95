//! TLS, credentials and access rules, with real members. Requests are plain HTTP without retries, so every failure is visible.

pub(crate) mod connection;
mod credentials;
mod isolation;
mod limit_commands;
mod replication;
mod reports;
mod routes;
pub(crate) mod secured;
mod transitions;
mod watches;
