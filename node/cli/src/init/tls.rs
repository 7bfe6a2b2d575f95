//! `annulus init --tls`: the certificates of a new store, and its first access rule.
//!
//! The nodes start with `clients: Authenticated`, so the store is never open. The user copies the certificates to the nodes.
//! `init` does not send them, because it could not check who receives the private key.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::Duration;

use annulus_access::{Clients, FullPolicy};
use annulus_client::{Builder, Client, Error};
use annulus_command::eprintln;
use annulus_command::exit::Failure;
use annulus_command::output::shell_word;
use annulus_security::policy::Editor;
use annulus_security::{certs, rules};
use futures_util::future::join_all;
use http::uri::Authority;

use super::decide::{Node, host, refused};

/// Name of the first user, and of its rule.
const OWNER: &str = "owner";
const SECURE_LATER: &str = "To secure an existing store, see docs/security.md#securing-a-store-outside-kubernetes";

/// The folder with the certificates.
#[derive(Debug)]
pub(super) struct Tls {
    folder: PathBuf,
    /// The certificate of the members.
    member: certs::Entry,
}

impl Tls {
    /// Creates the missing certificates, and prints what the nodes need if theirs is new.
    pub(super) async fn prepare(folder: &Path, addresses: &[Authority]) -> Result<Self, Failure> {
        check_running_nodes(folder, addresses).await?;
        let member = certs::add_hosts(folder, &Vec::from_iter(addresses.iter().map(host)), OWNER)?;
        let tls = Self { folder: folder.to_owned(), member };
        if tls.member.is_new() {
            eprintln!(
                "Wrote a certificate for the hosts {}. Keep {} secret, and off the members.\n\
                 Copy {}, {} and {} to each machine, and start its node with:\n  \
                 --clients Authenticated --tls-ca ca.crt --tls-cert member.crt --tls-key member.key\n",
                tls.member.hosts().join(", "),
                tls.word("ca.key"),
                tls.word("ca.crt"),
                tls.word("member.crt"),
                tls.word("member.key"),
            );
        }
        Ok(tls)
    }

    pub(super) fn builder(&self, addresses: &[String]) -> Builder {
        let builder = Client::builder(addresses).ca_file(self.folder.join("ca.crt"));
        builder.client_certificate(self.folder.join("admin.crt"), self.folder.join("admin.key"))
    }

    /// Rejects new nodes whose addresses are not in the certificate.
    ///
    /// Members of a store are not checked, because they may have a newer certificate than the one in the folder.
    pub(super) fn check_hosts(&self, nodes: &[Node]) -> Result<(), Failure> {
        let new = nodes.iter().map(|node| &node.status).filter(|status| status.cluster.is_none());
        let advertised = new.flat_map(|status| [&status.client_address, &status.admin_address]).flatten();
        let hosts = advertised.filter_map(|address| address.parse().ok()).map(|address| host(&address));
        let missing = Vec::from_iter(BTreeSet::from_iter(hosts.filter(|host| !self.member.covers(host)))).join(",");
        if missing.is_empty() {
            return Ok(());
        }
        let (folder, known) = (shell_word(&self.folder), self.member.hosts().join(","));
        Err(refused(
            &format!("the nodes advertise hosts that are not in their certificate: {missing}"),
            &format!(
                "Run `annulus certs --dir {folder} --hosts {known},{missing}`, and copy member.crt and member.key again."
            ),
        ))
    }

    /// Names the files that the nodes need, for the hint "Check that each node runs…".
    pub(super) fn files(&self) -> String {
        format!(" with the current ca.crt, member.crt and member.key of {}", shell_word(&self.folder))
    }

    /// Adds the owner's rule, unless an administrator has changed the policy.
    pub(super) async fn store_policy(client: &Client, nodes: &[Node], timeout: Duration) -> Result<(), Failure> {
        let members = nodes.iter().map(|node| (node.status.name.clone(), node.address.clone())).collect();
        let edit = |full: &mut FullPolicy| {
            // The members store their initial settings as version 1.
            if full.version <= 1 && full.policy.rules.is_empty() {
                rules::allow_everything(full, OWNER);
            }
        };
        Editor::at(client.clone(), members, timeout)?.change(edit).await.map(drop)
    }

    /// The variables with which the command line acts as the owner.
    pub(super) fn variables(&self) -> String {
        let [ca, certificate, key] = ["ca.crt", "user-owner.crt", "user-owner.key"]
            .map(|name| self.folder.join(name))
            .map(|file| shell_word(&std::path::absolute(&file).unwrap_or(file)));
        format!("ANNULUS_CA={ca} ANNULUS_CERT={certificate} ANNULUS_CERT_KEY={key}")
    }

    fn word(&self, name: &str) -> String {
        shell_word(&self.folder.join(name))
    }
}

/// Rejects a node that accepts every client.
pub(super) fn check_authenticated(node: &Node) -> Result<(), Failure> {
    if node.status.security().is_some_and(|security| security.clients == Clients::Authenticated) {
        return Ok(());
    }
    let remedy = match node.status.cluster {
        Some(_) => SECURE_LATER,
        None => "Restart it with --clients Authenticated, or `clients: Authenticated` in its configuration.",
    };
    Err(refused(&format!("{node} accepts clients without credentials"), remedy))
}

/// Rejects running nodes for which new certificates would be harmful: those of an open store, and those of another CA.
async fn check_running_nodes(folder: &Path, addresses: &[Authority]) -> Result<(), Failure> {
    let plain = Client::builder(addresses.iter().map(Authority::as_str)).build()?.nodes();
    let statuses = join_all(addresses.iter().map(|address| plain.status(address.as_str()))).await;
    for (address, status) in addresses.iter().zip(statuses) {
        match status {
            Ok(status) if status.cluster.is_some() => {
                return Err(refused(&format!("{} at {address} belongs to an open store", status.name), SECURE_LATER));
            }
            Err(Error::Refused(problem)) if problem.is_denied() && !folder.join("ca.crt").exists() => {
                let reason =
                    format!("the node at {address} has a certificate already, but {} has no CA", shell_word(folder));
                return Err(refused(&reason, "Give --tls the folder in which the node's certificate was created."));
            }
            _ => {}
        }
    }
    Ok(())
}
