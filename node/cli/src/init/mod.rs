//! `annulus init`: creates a store from running nodes.
//!
//! ```text
//!  certificates ─▶ wait for all nodes ─▶ decide ─┬─ new: bootstrap ─┬─▶ wait until ready ─▶ owner's rule
//!                          ▲                     └─ exists ─────────┘
//!                          └── the response was lost, or another run was faster
//! ```
//!
//! It keeps no state, so each run continues from what the nodes report. It never changes the members of an existing store, nor a
//! policy that an administrator has changed.

mod decide;
mod tls;

use std::collections::BTreeSet;
use std::io::{self, Write};
use std::time::Duration;

use annulus_api::problem::Kind;
use annulus_client::admin::{Admin, Plan};
use annulus_client::node::Status;
use annulus_client::{Client, ClusterId, Error, Ring};
use annulus_command::eprintln;
use annulus_command::exit::Failure;
use annulus_command::output::Format;
use annulus_command::plan::replicas_text;
use annulus_command::problem::kind_of;
use annulus_command::troubleshooting::CANNOT_CONNECT;
use annulus_node::config::DEFAULT_ADMIN_PORT;
use futures_util::future::join_all;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use crate::args;
use decide::{Node, Shape, Step, refused};
use tls::Tls;

const POLL: Duration = Duration::from_millis(100);
/// Time in a step after which its reasons for waiting are printed.
const NOTICE_AFTER: Duration = Duration::from_secs(2);
/// Timeout of one request for the members, which is then repeated.
const PLAN_DEADLINE: Duration = Duration::from_secs(2);
/// Timeout for adding the owner's rule to a store that is ready.
const POLICY_TIMEOUT: Duration = Duration::from_secs(30);

/// Runs `annulus init`.
pub(crate) async fn run(arguments: args::Init) -> Result<(), Failure> {
    let addresses = Vec::from_iter(arguments.nodes.iter().map(ToString::to_string));
    let shape = Shape { partitions: arguments.partitions, replicas: arguments.replicas, may_be_open: arguments.open };
    if let Some(replicas) = shape.replicas.filter(|replicas| *replicas as usize > addresses.len()) {
        let count = addresses.len();
        return Err(Failure::Usage(format!(
            "{replicas} replicas need {replicas} nodes, but the command names {count}"
        )));
    }
    let tls = match &arguments.tls {
        Some(folder) => Some(Tls::prepare(folder, &arguments.nodes).await?),
        None => None,
    };
    let builder = tls.as_ref().map_or_else(|| arguments.credentials.builder(&addresses), |tls| tls.builder(&addresses));
    let client = builder.build()?;
    let admin = client.admin_at(addresses.iter().map(String::as_str))?.with_deadline(PLAN_DEADLINE);
    let run = Run { client, admin, addresses, shape, tls, deadline: Instant::now() + arguments.timeout };

    let (cluster, is_new) = run.create().await?;
    let (nodes, plan) = run.until_ready(cluster).await?;
    let ring = run.admin.ring_at(plan.epoch).await?;
    decide::check_shape(shape, ring.partitions(), ring.replication_factor)?;
    if run.tls.is_some() {
        Tls::store_policy(&run.client, &nodes, POLICY_TIMEOUT).await?;
    }
    Ok(run.print(arguments.output, &ring, is_new)?)
}

struct Run {
    client: Client,
    admin: Admin,
    addresses: Vec<String>,
    shape: Shape,
    tls: Option<Tls>,
    deadline: Instant,
}

impl Run {
    /// Creates the store unless it exists. Returns its id, and whether this run has requested it.
    async fn create(&self) -> Result<(ClusterId, bool), Failure> {
        let (mut wait, mut requested, mut had_conflict) = (Wait::until(self.deadline), None, false);
        loop {
            let (nodes, mut reasons) = self.find_nodes().await?;
            if let Some(tls) = &self.tls {
                nodes.iter().try_for_each(tls::check_authenticated)?;
                if reasons.is_empty() {
                    tls.check_hosts(&nodes)?;
                }
            }
            if reasons.is_empty() {
                let (address, request) = match decide::decide(&nodes, self.shape)? {
                    Step::Exists(cluster) => return Ok((cluster, requested == Some(cluster.to_string()))),
                    Step::Create(address, request) => (address, request),
                };
                requested = Some(request.cluster.clone());
                match self.client.nodes().bootstrap(&address, &request).await {
                    Ok(()) => return Ok((request.cluster.parse().expect("the id was just formatted"), true)),
                    Err(error @ Error::Unavailable { .. }) => reasons.push(reason(&error)),
                    // Another run was faster. The next round finds its store.
                    Err(Error::Conflict(_)) if !had_conflict => had_conflict = true,
                    Err(error) => return Err(error.into()),
                }
            }
            if !wait.pause(&reasons).await {
                let reasons = reasons.join("\n  ");
                let state = if requested.is_some() { "The store may have been created" } else { "No node was changed" };
                let files = self.tls.as_ref().map(Tls::files).unwrap_or_default();
                let message = format!(
                    "not all nodes have responded within --timeout:\n  {reasons}\n  {state}. Check that each node runs{files}, \
                     and that its `admin_listen` has this address. Then repeat the command."
                );
                return Err(match requested {
                    Some(_) => Failure::OutcomeUnknown(message),
                    None => Failure::Unavailable(message).see(CANNOT_CONNECT),
                });
            }
        }
    }

    /// Waits until all nodes are ready members of the store.
    async fn until_ready(&self, cluster: ClusterId) -> Result<(Vec<Node>, Plan), Failure> {
        let mut wait = Wait::until(self.deadline);
        loop {
            let (nodes, mut reasons) = self.find_nodes().await?;
            reasons.extend(nodes.iter().filter_map(|node| Some(format!("{node}: {}", obstacle(&node.status)?))));
            if let Some(reason) = decide::two_stores(&nodes) {
                return Err(Failure::Refused(format!(
                    "another run with other nodes has created a second store: {reason}.\n  If no client has used them, stop the \
                     nodes of both runs, empty their data folders, and run `annulus init` once."
                )));
            }
            // The second map sets the format level. Until then, watches and access rules are unavailable.
            if reasons.is_empty() && nodes.iter().any(|node| node.status.epoch < 2) {
                reasons.push("the members to agree on their version".to_owned());
            }
            match self.admin.plan().await {
                Ok(plan) => {
                    decide::check_members(&nodes, &plan)?;
                    if reasons.is_empty() {
                        return Ok((nodes, plan));
                    }
                }
                Err(error @ Error::Unavailable { .. }) if reasons.is_empty() => reasons.push(reason(&error)),
                Err(Error::Unavailable { .. }) => {}
                Err(error) => return Err(error.into()),
            }
            if !wait.pause(&reasons).await {
                return Err(Failure::Unavailable(format!(
                    "the store exists (cluster {cluster}), but not all members were ready within --timeout:\n  {}\n  Check that \
                     the members reach each other at their peer addresses. Then repeat the command.",
                    reasons.join("\n  ")
                )));
            }
        }
    }

    /// Returns the nodes that respond, and a reason for each other one. Fails if waiting can't help.
    async fn find_nodes(&self) -> Result<(Vec<Node>, Vec<String>), Failure> {
        let requests = self.client.nodes();
        let statuses = join_all(self.addresses.iter().map(|address| requests.status(address))).await;
        let (mut nodes, mut reasons) = (Vec::new(), Vec::new());
        for (address, status) in self.addresses.iter().zip(statuses) {
            match status {
                Ok(status) => nodes.push(Node { address: address.clone(), status }),
                // With --tls, the user may be restarting the node with its certificate.
                Err(error) if error.is_tls_failure() && self.tls.is_none() => return Err(error.into()),
                Err(error @ Error::Unavailable { .. }) => reasons.push(reason(&error)),
                Err(Error::Refused(problem)) if kind_of(&problem) == Some(Kind::TlsRequired) => {
                    let remedy = "Add --tls with the folder of its certificates, or --ca, --cert and --cert-key.";
                    return Err(refused(&format!("the node at {address} requires TLS"), remedy));
                }
                Err(error) if error.is_denied() => return Err(error.into()),
                Err(_) => {
                    let remedy =
                        format!("Name the `admin_listen` of each node. Its default port is {DEFAULT_ADMIN_PORT}.");
                    return Err(refused(&format!("{address} is not the admin port of a node"), &remedy));
                }
            }
        }
        Ok((nodes, reasons))
    }

    fn print(&self, format: Format, ring: &Ring, is_new: bool) -> io::Result<()> {
        let (cluster, partitions, members) = (ring.cluster, ring.partitions(), annulus_command::ring::by_name(ring));
        let scheme = if self.client.uses_tls() { "https://" } else { "" };
        let names = Vec::from_iter(members.iter().map(|member| member.name.as_str()));
        let endpoints = Vec::from_iter(members.iter().map(|member| format!("{scheme}{}", member.client_address)));
        let mut out = io::stdout().lock();
        if format == Format::Json {
            let result = json!({
                "cluster": cluster.to_string(), "created": is_new, "partitions": partitions,
                "replication_factor": ring.replication_factor, "members": names, "endpoints": endpoints,
            });
            return writeln!(out, "{result}");
        }
        let result = if is_new { "Created the store" } else { "The store exists already" };
        let replicas = replicas_text(ring.replication_factor);
        writeln!(out, "{result}: cluster {cluster}, {partitions} partitions, {replicas}, on {}.", names.join(", "))?;
        if is_new && !self.client.uses_tls() {
            writeln!(
                out,
                "It is open to every client that reaches its ports. docs/security.md describes how to secure it."
            )?;
        }
        let credentials = self.tls.as_ref().map(|tls| format!(" {}", tls.variables())).unwrap_or_default();
        let endpoints = annulus_command::output::shell_word(endpoints.join(",").as_ref());
        writeln!(out, "\n  export ANNULUS_ENDPOINT={endpoints}{credentials}\n  annulus status")
    }
}

/// Returns the reason why a node is not a ready member.
fn obstacle(status: &Status) -> Option<String> {
    if status.cluster.is_none() {
        return Some("it has not heard from the other members".to_owned());
    }
    let reasons = status.other.get("not_ready").and_then(Value::as_array);
    Some(reasons?.first()?.as_str()?.to_owned())
}

fn reason(error: &Error) -> String {
    if let Error::Unavailable { reason, .. } = error { reason.clone() } else { error.to_string() }
}

/// The pauses of one step.
struct Wait {
    began: Instant,
    deadline: Instant,
    /// The reasons of the last notice, and its time.
    reported: (BTreeSet<String>, Instant),
}

impl Wait {
    fn until(deadline: Instant) -> Self {
        let began = Instant::now();
        Self { began, deadline, reported: (BTreeSet::new(), began) }
    }

    /// Prints the reasons that are new, and pauses. Returns false if the deadline has passed.
    async fn pause(&mut self, reasons: &[String]) -> bool {
        if Instant::now() >= self.deadline {
            return false;
        }
        if self.reported.1.elapsed() >= NOTICE_AFTER {
            for reason in reasons.iter().filter(|reason| !self.reported.0.contains(*reason)) {
                eprintln!("annulus: waiting for {reason}");
            }
            self.reported = (reasons.iter().cloned().collect(), Instant::now());
        }
        // A node logs each failed handshake, so a long wait polls less often.
        sleep(if self.began.elapsed() < NOTICE_AFTER { POLL } else { 5 * POLL }).await;
        true
    }
}
