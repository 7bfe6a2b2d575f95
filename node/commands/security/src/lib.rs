//! The commands that secure a store outside Kubernetes: `annulus certs`, `annulus access` and `annulus security`.
//!
//! [`certs`] works on a folder. [`access`] and [`settings`] change the policy of a store through [`policy`].
//! `annulus dev --tls` uses the same code for its own store.

#![warn(clippy::print_stderr)]

pub mod access;
pub mod args;
pub mod certs;
pub mod manifest;
pub mod policy;
pub mod reports;
pub mod rules;
pub mod settings;
pub mod staged_file;
