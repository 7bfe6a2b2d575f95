//! Requests from the operator to members. A trait lets tests substitute a simulated store.
//!
//! # Invariants
//!
//! No address is cached for a name, because pods keep their names but change their addresses.
//!
//! # Why some requests have no operator fence
//!
//! A bootstrap needs none, because a store is created only once. Moving leaders needs none, because leadership returns
//! to the preferred members. The routes of keyspaces have none, so the operator reads a resource again before it changes its
//! keyspace.

mod archiver;

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use annulus_access::{FullPolicy, VersionedPolicy};
use annulus_api::health::Health;
use annulus_api::role::RoleState;
use annulus_client::admin::{Admin, Changed, Members, Plan};
use annulus_client::keyspaces::{self, Keyspace, List};
use annulus_client::node::{Bootstrap, Status};
use annulus_client::{Client, ClusterId, Ring};
use annulus_crds::storage_backup_schedule::Period;
use annulus_tls::Connector;
use annulus_types::keyspace::{RequestLimits, Settings};
use futures_util::future::BoxFuture;

/// Deadline of a request to the map leader, including the commit of a change.
const DEADLINE: Duration = Duration::from_secs(8);
/// Deadline for reading the policy. It is short, because newer access rules wait for the request.
const POLICY_DEADLINE: Duration = Duration::from_secs(3);
/// Time for which a member declines leadership after an eviction. Its pod is deleted well within it.
const EVICTED_FOR: Duration = Duration::from_secs(60);

/// Admin requests to the members of stores. Addresses are `host:port` of admin ports.
pub trait Stores: Send + Sync {
    /// Returns a client for one store. Call `status` first, because it detects which members use TLS.
    fn with_credentials(self: Arc<Self>, credentials: Credentials) -> Arc<dyn Stores>;
    /// Returns the security policy.
    fn policy(&self, at: Vec<NodeAddress>) -> BoxFuture<'_, Result<VersionedPolicy, Error>>;
    /// Replaces this version of the policy, and returns the new version.
    fn put_policy(
        &self,
        at: Vec<NodeAddress>,
        fence: u64,
        policy: VersionedPolicy,
    ) -> BoxFuture<'_, Result<u64, Error>>;
    /// Returns the status of one member.
    fn status(&self, address: String) -> BoxFuture<'_, Result<Status, Error>>;
    /// Queries the map leader through any of `nodes`.
    fn store_view(&self, cluster: ClusterId, nodes: Vec<NodeAddress>) -> BoxFuture<'_, Result<StoreView, Error>>;
    /// Creates a store.
    fn bootstrap(&self, address: String, bootstrap: Bootstrap) -> BoxFuture<'_, Result<(), Error>>;
    /// Replaces the member list.
    fn set_members(&self, at: Vec<NodeAddress>, fence: u64, members: Members) -> BoxFuture<'_, Result<Changed, Error>>;
    /// Changes the number of replicas of each key, if the map still has this epoch.
    fn set_replication_factor(
        &self,
        at: Vec<NodeAddress>,
        fence: u64,
        epoch: u64,
        factor: u32,
    ) -> BoxFuture<'_, Result<(), Error>>;
    /// Starts or cancels the drain of a member.
    fn drain(&self, at: Vec<NodeAddress>, fence: u64, member: String, drains: bool)
    -> BoxFuture<'_, Result<(), Error>>;
    /// Transfers a member's leaderships. Returns the number that remain.
    fn evict(&self, address: String) -> BoxFuture<'_, Result<u64, Error>>;
    /// Returns whether a Service address accepts connections.
    fn accepts(&self, address: String) -> BoxFuture<'_, bool>;
    /// Returns the periods that an archiving pod reports. `None` if it does not respond, or runs an older release.
    fn archived_periods(&self, _address: String) -> BoxFuture<'_, Option<Vec<Period>>> {
        Box::pin(async { None })
    }
    /// Returns the security policy with the rules for keyspaces. The default describes a store without keyspaces.
    fn full_policy(&self, _at: Vec<NodeAddress>) -> BoxFuture<'_, Result<FullPolicy, Error>> {
        Box::pin(async { Ok(FullPolicy::default()) })
    }
    /// Like [`Self::put_policy`], with the rules for keyspaces.
    fn put_full_policy(
        &self,
        _at: Vec<NodeAddress>,
        _fence: u64,
        _policy: FullPolicy,
    ) -> BoxFuture<'_, Result<u64, Error>> {
        without_keyspaces()
    }
    /// Returns the role of the store, or with `is_quick` that of its first partition.
    fn role(&self, _at: Vec<NodeAddress>, _is_quick: bool) -> BoxFuture<'_, Result<RoleState, Error>> {
        Box::pin(async { Err(Error::Unreachable("the store reports no role".to_owned())) })
    }
    /// Returns the findings of the store. `None` if the member does not respond, or runs an older release.
    fn health(&self, _address: String) -> BoxFuture<'_, Option<Health>> {
        Box::pin(async { None })
    }
    /// Lists the keyspaces.
    fn keyspaces(&self, _at: Vec<NodeAddress>) -> BoxFuture<'_, Result<List, Error>> {
        without_keyspaces()
    }
    /// Sends a request for one keyspace, and returns its state.
    fn keyspace(
        &self,
        _at: Vec<NodeAddress>,
        _name: String,
        _action: KeyspaceAction,
    ) -> BoxFuture<'_, Result<Keyspace, Error>> {
        without_keyspaces()
    }
}

fn without_keyspaces<'a, T>() -> BoxFuture<'a, Result<T, Error>> {
    Box::pin(async {
        Err(Error::Refused { reason: "unknown-path".to_owned(), message: "it has no keyspaces".to_owned() })
    })
}

/// A request for one keyspace.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum KeyspaceAction {
    Get,
    /// It sets only the quota and the history, like `Change`.
    Create(Settings),
    Change(Settings),
    Limit(RequestLimits),
    Delete,
}

/// The operator's identity in one store.
#[derive(Debug, Clone, Default)]
pub struct Credentials {
    /// `None`: the operator has no certificate.
    pub connector: Option<Connector>,
    /// Whether the store has reached `tls.members: Required`. The operator then sends no plain request, whatever fails.
    pub requires_tls: bool,
}

/// Addresses of one member.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeAddress {
    /// `host:port` for clients.
    pub client: String,
    /// `host:port` for the operator.
    pub admin: String,
}

/// Formats `host:port` for an IPv4 or IPv6 address.
pub fn address(ip: &str, port: i32) -> String {
    if ip.contains(':') { format!("[{ip}]:{port}") } else { format!("{ip}:{port}") }
}

/// State of the store as reported by the map leader.
#[derive(Debug, Clone)]
pub struct StoreView {
    /// Members and remaining moves.
    pub plan: Plan,
    /// Replica assignments. While replicas move, they may be from an older epoch than `plan`.
    pub ring: Arc<Ring>,
}

impl StoreView {
    /// Returns the replication factor, or its target while it changes.
    pub fn replication_factor(&self) -> u32 {
        // Members of older releases report it only with the ring, and never change it.
        match self.plan.replication_factor {
            0 => self.ring.replication_factor,
            factor => factor,
        }
    }
}

/// Failure of a request to a store.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The store rejected the request. Nothing was changed.
    #[error("{message}")]
    Refused {
        /// Problem type, such as `stale-fence`.
        reason: String,
        message: String,
    },
    /// The request or its response was lost.
    #[error("{0}")]
    Unreachable(String),
}

impl Error {
    /// Returns whether the store would also reject an immediate retry.
    pub fn is_refusal(&self) -> bool {
        const TRANSIENT: [&str; 3] = ["stale-fence", "map-changed", "change-in-progress"];
        matches!(self, Self::Refused { reason, .. } if !TRANSIENT.contains(&reason.as_str()))
    }

    /// Returns whether the store has seen a newer operator. This operator must then stop.
    pub fn is_fenced(&self) -> bool {
        matches!(self, Self::Refused { reason, .. } if reason == "stale-fence")
    }
}

impl From<annulus_client::Error> for Error {
    fn from(error: annulus_client::Error) -> Self {
        match error {
            annulus_client::Error::Conflict(problem) | annulus_client::Error::Refused(problem) => {
                Self::Refused { reason: problem.kind().to_owned(), message: problem.to_string() }
            }
            other => Self::Unreachable(other.to_string()),
        }
    }
}

/// Implementation of [`Stores`] for real members.
#[derive(Debug, Default)]
pub struct Http {
    credentials: Credentials,
    tls_addresses: Mutex<BTreeSet<String>>,
}

impl Http {
    /// Admin addresses of the members that have responded over TLS.
    fn tls_addresses(&self) -> MutexGuard<'_, BTreeSet<String>> {
        self.tls_addresses.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn uses_tls(&self, admin_address: &str) -> bool {
        self.credentials.requires_tls || self.tls_addresses().contains(admin_address)
    }

    fn build<'a>(&self, addresses: impl IntoIterator<Item = &'a str>, uses_tls: bool) -> Result<Client, Error> {
        let builder = Client::builder(addresses).deadline(DEADLINE);
        match (&self.credentials.connector, uses_tls) {
            (_, false) => Ok(builder.build()?),
            (Some(connector), true) => Ok(builder.tls(connector.clone()).build()?),
            (None, true) => Err(Error::Unreachable("the operator has no certificate; see status.security".to_owned())),
        }
    }

    fn client(&self, at: &[NodeAddress]) -> Result<Client, Error> {
        self.build(at.iter().map(|node| node.client.as_str()), at.iter().all(|node| self.uses_tls(&node.admin)))
    }

    /// Any member forwards an admin request, so those with TLS are enough.
    fn admin(&self, at: &[NodeAddress]) -> Result<Admin, Error> {
        let with_tls: Vec<NodeAddress> = at.iter().filter(|node| self.uses_tls(&node.admin)).cloned().collect();
        let at = if with_tls.is_empty() { at } else { &with_tls };
        Ok(self.client(at)?.admin_at(at.iter().map(|node| node.admin.as_str()))?.with_deadline(DEADLINE))
    }

    fn node(&self, address: &str) -> Result<annulus_client::node::Nodes, Error> {
        Ok(self.build([address], self.uses_tls(address))?.nodes())
    }
}

impl Stores for Http {
    fn archived_periods(&self, address: String) -> BoxFuture<'_, Option<Vec<Period>>> {
        Box::pin(async move { archiver::periods(&address).await })
    }

    fn with_credentials(self: Arc<Self>, credentials: Credentials) -> Arc<dyn Stores> {
        Arc::new(Self { credentials, ..Self::default() })
    }

    fn policy(&self, at: Vec<NodeAddress>) -> BoxFuture<'_, Result<VersionedPolicy, Error>> {
        Box::pin(async move { Ok(self.admin(&at)?.with_deadline(POLICY_DEADLINE).policy().await?) })
    }

    fn put_policy(
        &self,
        at: Vec<NodeAddress>,
        fence: u64,
        policy: VersionedPolicy,
    ) -> BoxFuture<'_, Result<u64, Error>> {
        Box::pin(async move { Ok(self.admin(&at)?.with_fence(Some(fence)).put_policy(&policy).await?) })
    }

    fn full_policy(&self, at: Vec<NodeAddress>) -> BoxFuture<'_, Result<FullPolicy, Error>> {
        Box::pin(async move { Ok(self.admin(&at)?.with_deadline(POLICY_DEADLINE).full_policy().await?) })
    }

    fn put_full_policy(
        &self,
        at: Vec<NodeAddress>,
        fence: u64,
        policy: FullPolicy,
    ) -> BoxFuture<'_, Result<u64, Error>> {
        Box::pin(async move { Ok(self.admin(&at)?.with_fence(Some(fence)).put_full_policy(&policy).await?) })
    }

    fn role(&self, at: Vec<NodeAddress>, is_quick: bool) -> BoxFuture<'_, Result<RoleState, Error>> {
        Box::pin(async move { Ok(self.admin(&at)?.role(is_quick).await?) })
    }

    fn health(&self, address: String) -> BoxFuture<'_, Option<Health>> {
        Box::pin(
            async move { serde_json::from_slice(&self.node(&address).ok()?.health_json(&address).await.ok()?).ok() },
        )
    }

    fn keyspaces(&self, at: Vec<NodeAddress>) -> BoxFuture<'_, Result<List, Error>> {
        Box::pin(async move { Ok(self.admin(&at)?.keyspaces().await?) })
    }

    fn keyspace(
        &self,
        at: Vec<NodeAddress>,
        name: String,
        action: KeyspaceAction,
    ) -> BoxFuture<'_, Result<Keyspace, Error>> {
        let body = |settings: Settings| {
            keyspaces::Settings::default()
                .quota_bytes(settings.quota_bytes)
                .history(Duration::from_millis(settings.history_ms))
        };
        Box::pin(async move {
            let admin = self.admin(&at)?;
            Ok(match action {
                KeyspaceAction::Get => admin.keyspace(&name).await,
                KeyspaceAction::Create(settings) => admin.create_keyspace(&name, body(settings)).await,
                KeyspaceAction::Change(settings) => admin.change_keyspace(&name, body(settings)).await,
                KeyspaceAction::Limit(RequestLimits { bytes, operations }) => {
                    let limits = keyspaces::Settings::default().max_request_bytes(bytes).max_txn_ops(operations);
                    admin.change_keyspace(&name, limits).await
                }
                KeyspaceAction::Delete => admin.delete_keyspace(&name).await,
            }?)
        })
    }

    /// Before the store requires TLS, a plain request comes first, so that older releases never receive a handshake.
    fn status(&self, address: String) -> BoxFuture<'_, Result<Status, Error>> {
        Box::pin(async move {
            let first = self.node(&address)?.status(&address).await;
            let has_certificate = match &first {
                Ok(status) => status.security().is_some_and(|security| security.certificate.is_some()),
                Err(error) => error.is_denied(),
            };
            if has_certificate
                && !self.uses_tls(&address)
                && let Ok(client) = self.build([address.as_str()], true)
                && let Ok(status) = client.nodes().status(&address).await
            {
                self.tls_addresses().insert(address);
                return Ok(status);
            }
            Ok(first?)
        })
    }

    fn store_view(&self, cluster: ClusterId, nodes: Vec<NodeAddress>) -> BoxFuture<'_, Result<StoreView, Error>> {
        Box::pin(async move {
            let plan = self.admin(&nodes)?.plan().await?;
            // While replicas move, a member's map can lag behind the leader's.
            let mut newest: Option<Arc<Ring>> = None;
            for node in &nodes {
                let Ok(ring) = self.client(std::slice::from_ref(node))?.ring().await else { continue };
                let is_newer = newest.as_ref().is_none_or(|newest| ring.epoch > newest.epoch);
                if ring.cluster == cluster && is_newer {
                    newest = Some(ring);
                }
                if newest.as_ref().is_some_and(|newest| newest.epoch >= plan.epoch) {
                    break;
                }
            }
            let ring =
                newest.ok_or_else(|| Error::Unreachable("no member returned the replica assignments".to_owned()))?;
            Ok(StoreView { plan, ring })
        })
    }

    fn bootstrap(&self, address: String, bootstrap: Bootstrap) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(async move { Ok(self.node(&address)?.bootstrap(&address, &bootstrap).await?) })
    }

    fn set_members(&self, at: Vec<NodeAddress>, fence: u64, members: Members) -> BoxFuture<'_, Result<Changed, Error>> {
        Box::pin(async move { Ok(self.admin(&at)?.with_fence(Some(fence)).put_members(&members).await?) })
    }

    fn set_replication_factor(
        &self,
        at: Vec<NodeAddress>,
        fence: u64,
        epoch: u64,
        factor: u32,
    ) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(async move {
            self.admin(&at)?.with_fence(Some(fence)).set_replication_factor(factor, Some(epoch)).await?;
            Ok(())
        })
    }

    fn drain(
        &self,
        at: Vec<NodeAddress>,
        fence: u64,
        member: String,
        drains: bool,
    ) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(async move {
            let admin = self.admin(&at)?.with_fence(Some(fence));
            if drains { admin.drain(&member).await } else { admin.undrain(&member).await }?;
            Ok(())
        })
    }

    fn evict(&self, address: String) -> BoxFuture<'_, Result<u64, Error>> {
        Box::pin(async move { Ok(self.node(&address)?.evict(&address, Some(EVICTED_FOR)).await?.leaders_left) })
    }

    fn accepts(&self, address: String) -> BoxFuture<'_, bool> {
        Box::pin(async move { tokio::net::TcpStream::connect(address).await.is_ok() })
    }
}
