//! End-to-end tests on a real Kubernetes cluster: the charts, the operator, member pods, and a load pod that verifies
//! responses.
//!
//! ```text
//!  test ─▶ helm ─────────────▶ operator ─▶ StorageClusters ─▶ pods, volumes ◀─┐
//!    ├──▶ kubectl ──▶ API server ◀─────────────┘                          puts and gets
//!    ├──▶ docker, or a command of yours ──▶ nodes: killed, frozen, cut off      │
//!    └──▶ through the API server: /progress, /reset, /stop ─▶ pod load ───────┘
//! ```
//!
//! - [`tutorial`]: the commands of `docs/tutorial.md`, and their output.
//! - [`life`]: creation, scaling, a reverted scale-down, rollouts and a lost volume, all under load.
//! - [`faults`]: nodes are killed, frozen, partitioned and removed.
//! - [`slow_members`]: a link is cut and a file system frozen, while leases and watches run. Only on kind.
//! - [`refusals`]: invalid resources, and the API server's error messages.
//! - [`broken`]: missing images, nodes and storage classes; objects that the operator does not own.
//! - [`reports`]: status and events name the cause of each fault, even after the operator's node is lost.
//! - [`recovery`]: two of three volumes are lost.
//! - [`zones`]: members return to a zone that was unavailable.
//! - [`volumes`]: a volume grows automatically.
//! - [`migration`]: a store moves to smaller volumes of another class under load, and then hibernates.
//! - [`deletion`]: volume retention.
//! - [`backups`]: a schedule, a final backup, a restore with five members, a backup to a volume, and reads of backups.
//! - [`standby`]: applications follow a switchover; a standby in another namespace replaces a deleted primary.
//! - [`sidecars`]: applications whose locks are released when their pods end.
//! - [`injection`]: the webhook that adds sidecars.
//! - [`identities`]: the README's store rejects unknown pods; valid and invalid tokens; the permissions of `kubectl annulus`.
//! - [`defaults`]: a store without options is closed and spread; a namespace that is created again has no rights.
//! - [`teams`]: two teams in two namespaces share a store, and neither reaches the data of the other.
//! - [`incidents`]: the limits of a team; `kubectl annulus` finds its load, its keys and its locks, and serves the console.
//! - [`keyspaces`]: two teams have a keyspace each, through a restore, an upgrade, a lost node and a new CA.
//! - [`tls`]: a plain store switches to TLS and rotates its certificate and its CA, under load.
//! - [`metrics`]: the operator and a sidecar serve their metrics over https.
//! - [`crowd`]: resource use of one operator with many clusters.
//! - [`operators`]: members keep running while the operator is upgraded, killed and uninstalled.
//! - [`releases`]: a store and its operator are updated from the last release.
//!
//! # Running the tests
//!
//! `.ci/kubernetes` creates a kind cluster, loads the images and runs the suite. For your own cluster, use `just
//! kubernetes`. The tests run one at a time, each in a temporary namespace. If a requirement is missing, a test prints
//! the reason and is skipped. With `CI=true`, it fails instead.
//!
//! - `ANNULUS_E2E=1` enables the tests, and `KUBECONFIG` selects the cluster.
//! - A cluster on another machine is used only if `ANNULUS_E2E_SERVER` contains its URL.
//! - The nodes need `annulus/node:dev`, `annulus/node:dev2`, `annulus/operator:dev` and `annulus/load:dev`. Build them
//!   with `charts/images`, `TAG=dev2 charts/images` and `charts/images load`. Load them with `kind load image-archive
//!   target/images/NAME.tar`.
//! - The name servers should run on the control plane, because the tests stop other nodes.
//! - [`faults`] needs at least three schedulable nodes. On clusters other than kind, `ANNULUS_E2E_NODES` must name a
//!   program that injects the faults. It is called with these arguments:
//!
//! ```text
//! kill|start|freeze|thaw|cut|heal NODE
//! empty NODE DIRECTORY
//! mount|resize NODE DIRECTORY SIZE
//! crash NODE POD_UID COMMAND_PATTERN
//! ```

mod application;
mod backups;
mod broken;
mod caller;
mod cluster;
mod command;
mod crowd;
mod defaults;
mod deletion;
mod faults;
mod identities;
mod incidents;
mod injection;
mod keyspaces;
mod kubernetes;
mod life;
mod load;
mod manual;
mod metrics;
mod migration;
mod nodes;
mod operators;
mod partial_faults;
mod recovery;
mod refusals;
mod releases;
mod reports;
mod scenario;
mod sidecars;
mod slow_members;
mod standby;
mod teams;
mod tls;
mod tutorial;
mod volumes;
mod wait;
mod zones;
