//! Operator tests that need no Kubernetes cluster. They share one binary, because linking takes minutes.
//!
//! ```text
//!  planner ────▶ world ──▶ nodes ─▶ store   single plans, each checked by plan_safety, with faults
//!  sequences ──▶ world                  the same, for random sequences of changes and faults
//!  reconciler ─▶ scene ──▶ nodes ─▶ store   whole rounds against a simulated API server, with a crash after every write
//!  objects ────▶ scene                  the same, while users edit or delete the cluster's own objects
//!  damage ─────▶ scene                  the same, while members report damaged replicas
//!  faults ─────▶ scene                  the same, while disks hang, members are slow and links are down
//!  growth ─────▶ scene                  the same, while the disks of members fill
//!  migration ──▶ scene                  the same, while the class or the size of the volumes changes
//!  hibernation ▶ scene                  all rounds, while the members are stopped on purpose
//!  requests ───▶ scene                  the default requests of pods
//!  watching ───▶ nodes                  the whole process, while its watches break
//!  injecting ──▶ nodes                  the same with its webhook: its certificates
//!  access, certificates, limits, released_secrets, tls_steps ─▶ scene ─▶ nodes ─▶ member_security   the security rounds
//!  backups, restoring, standby ─▶ backup_jobs ─▶ scene   the backup rounds
//!  keyspaces ──▶ scene ──▶ nodes ─▶ member_keyspaces   the keyspace rounds, with the other two
//!  platforms, kstatus ─▶ scene          OpenShift, Argo CD and Flux, and the phases that a person on call reads
//!  transport                            requests to members over sockets
//!  settings                             the command line and its variables
//! ```
//!
//! `cargo crate annulus-operator --test operator planner` runs one of them. The exhaustive tests run a share of their
//! cases, and all of them if `ANNULUS_ALL_CASES` is 1.

mod access;
mod adopting;
mod backup_jobs;
mod backups;
mod certificates;
mod damage;
mod defaults;
mod faults;
mod growth;
mod hibernation;
mod injecting;
mod keyspaces;
mod kstatus;
mod limits;
mod member_keyspaces;
mod member_security;
mod migration;
mod nodes;
mod objects;
mod plan_safety;
mod planner;
mod platforms;
mod reconciler;
mod released_secrets;
mod requests;
mod restoring;
mod scene;
mod sequences;
mod settings;
mod share;
mod standby;
mod store;
mod tls_steps;
mod transport;
mod watching;
mod world;
