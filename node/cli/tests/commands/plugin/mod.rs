//! `annulus kube …` and `kubectl annulus …` against the fake Kubernetes on a loopback port.

mod backups;
mod clusters;
mod damage;
mod environment;
mod fixture;
mod keyspaces;
mod reports;
mod security;
mod stale_status;
mod waiting;
