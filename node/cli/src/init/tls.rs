//! `annulus init --tls`: the certificates of a new store, and its first access rule.
//!
//! The nodes start with `clients: Authenticated`, so the store is never open. Their files are copied by the user: a node without
//! a certificate could not prove its identity before it receives a key.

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
                "Wrote the certificates. Keep {} secret, and off the members.\n\
                 Copy {}, {} and {} to each machine, and start its node with:\n  \
                 --clients Authenticated --tls-ca ca.crt --tls-cert member.crt --tls-key member.key\n",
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

    /// Rejects a node that accepts every client, or a new one whose certificate clients would reject.
    pub(super) fn check(&self, node: &Node) -> Result<(), Failure> {
        if node.status.security().is_none_or(|security| security.clients != Clients::Authenticated) {
            let remedy = match node.status.cluster {
                Some(_) => SECURE_LATER,
                None => "Restart it with --clients Authenticated, or `clients: Authenticated` in its configuration.",
            };
            return Err(refused(&format!("{node} accepts clients without credentials"), remedy));
        }
        // The certificate of a member may have been replaced since.
        if node.status.cluster.is_some() {
            return Ok(());
        }
        let advertised = [&node.status.client_address, &node.status.admin_address].into_iter().flatten();
        let mut hosts = advertised.filter_map(|address| address.parse().ok()).map(|address| host(&address));
        let Some(missing) = hosts.find(|host| !self.member.covers(host)) else { return Ok(()) };
        let (folder, known) = (shell_word(&self.folder), self.member.hosts().join(","));
        Err(refused(
            &format!("{node} advertises the host {missing}, which is not in its certificate"),
            &format!(
                "Run `annulus certs --dir {folder} --hosts {known},{missing}`, and copy member.crt and member.key again."
            ),
        ))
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
