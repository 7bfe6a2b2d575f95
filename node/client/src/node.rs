//! Requests to a single node: health, readiness, status, bootstrap and leader eviction.
//!
//! These requests are neither routed nor retried, because the caller needs the current state of that specific node.

use std::time::Duration;

use annulus_access::MemberSecurity;
use annulus_api::admin::{self, NamedMember};
use annulus_api::ring;
use annulus_api::route::Route;
use annulus_types::id::{ClusterId, MemberId};
use bytes::Bytes;
use http::uri::PathAndQuery;
use http::{HeaderMap, HeaderValue, Method, StatusCode, header};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use crate::check::Integrity;
use crate::client::Client;
use crate::connection::Failure;
use crate::error::{Error, Result};
use crate::fault::Fault;
use crate::options::ttl_text;
use crate::request::json;
use crate::ring::Ring;
use crate::transport::{Message, Reply, Transport};
use crate::wire;

/// Timeout for queries.
const DEADLINE: Duration = Duration::from_secs(2);
/// Timeout for a bootstrap or an eviction.
const CHANGE_DEADLINE: Duration = Duration::from_secs(10);

/// A client for requests to individual nodes.
#[derive(Debug, Clone)]
pub struct Nodes {
    transport: Transport,
}

/// The status that a node reports on its admin port. Optional fields are `None` if the node does not report them.
#[derive(Debug, Clone, PartialEq, Deserialize, Serialize)]
pub struct Status {
    #[serde(with = "wire::text")]
    pub id: MemberId,
    pub name: String,
    /// `None` until the node has been bootstrapped or has joined a store.
    #[serde(default, with = "wire::optional")]
    pub cluster: Option<ClusterId>,
    /// The configured zone, or else the zone in the map. Empty if there is none.
    #[serde(default)]
    pub zone: String,
    /// The configured weight.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub weight: Option<u32>,
    /// The configured `host:port` for clients.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub client_address: Option<String>,
    /// The configured `host:port` for other members.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub peer_address: Option<String>,
    /// The configured `host:port` for the operator.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub admin_address: Option<String>,
    /// The epoch of the node's map, or 0 if it has no map.
    #[serde(default)]
    pub epoch: u64,
    /// Number of replicas that are moving to this node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub moves_in: Option<u64>,
    /// Whether the node has transferred its leaderships and temporarily accepts no new ones.
    #[serde(default)]
    pub evicted: bool,
    /// Free space on the disk of the node's volume.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub disk_bytes_free: Option<u64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub disk_bytes_total: Option<u64>,
    /// Size of the node's own files.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub data_bytes: Option<u64>,
    /// All other fields of the response.
    #[serde(flatten)]
    pub other: serde_json::Map<String, serde_json::Value>,
}

impl Status {
    /// Returns the security settings and certificates of the node, or `None` if its release does not report them.
    pub fn security(&self) -> Option<MemberSecurity> {
        MemberSecurity::deserialize(self.other.get("security")?).ok()
    }

    /// Returns the checks and the damage of the node's data, or `None` if its release does not report them.
    pub fn integrity(&self) -> Option<Integrity> {
        annulus_api::check::Integrity::deserialize(self.other.get("integrity")?).ok().map(Integrity::from_body)
    }

    /// Returns the faults in the store that the node knows, including its own.
    pub fn faults(&self) -> Vec<Fault> {
        let bodies = self.other.get("faults").and_then(|faults| Vec::deserialize(faults).ok());
        bodies.into_iter().flatten().map(Fault::from_body).collect()
    }
}

/// Space on the disk of a member.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
pub struct Disk {
    /// Bytes that the member can still write.
    pub free_bytes: u64,
    pub total_bytes: u64,
}

/// The initial configuration of a store. Sending the same configuration again has no effect.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize, Serialize)]
pub struct Bootstrap {
    /// The new store's identity, a UUID.
    pub cluster: String,
    /// Number of partitions. Must be a power of two, and cannot be changed later.
    pub partitions: u32,
    /// Number of replicas of each partition. With 0, it is the number of members, and rises to 3 as members join.
    pub replication_factor: u32,
    pub members: Vec<MemberSpec>,
}

/// The desired configuration of a member.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize, Serialize)]
pub struct MemberSpec {
    /// The id from the member's status, as 16 hexadecimal digits.
    pub id: String,
    pub name: String,
    /// Empty if the store does not use zones.
    pub zone: String,
    /// The member's share of the partitions, relative to other members (1 to 1000, normally 100).
    pub weight: u32,
    /// `host:port` for clients.
    pub client_address: String,
    /// `host:port` for other members.
    pub peer_address: String,
    /// `host:port` for the operator.
    pub admin_address: String,
}

impl MemberSpec {
    pub(crate) fn to_body(&self) -> NamedMember<String> {
        let Self { id, name, zone, weight, client_address, peer_address, admin_address } = self.clone();
        NamedMember { id, name, zone, weight, client_address, peer_address, admin_address }
    }
}

/// The result of a leader eviction.
#[derive(Debug, Clone, PartialEq, Deserialize, Serialize)]
pub struct Evicted {
    /// Number of partitions that the member still leads.
    pub leaders_left: u64,
    /// Duration of the eviction.
    pub seconds: f64,
}

impl Client {
    /// Returns a handle for querying individual nodes over this client's connections.
    pub fn nodes(&self) -> Nodes {
        Nodes { transport: self.transport().clone() }
    }
}

impl Nodes {
    /// Whether the node's process is alive (`/healthz` at its client address).
    pub async fn healthy(&self, client_address: &str) -> Result<bool> {
        Ok(self.get(client_address, Route::Health.path()).await?.status == StatusCode::OK)
    }

    /// Whether the node has caught up and is in the ring (`/readyz` at its client address).
    pub async fn ready(&self, client_address: &str) -> Result<bool> {
        Ok(self.get(client_address, Route::Ready.path()).await?.status == StatusCode::OK)
    }

    /// Fetches the ring from the node at this client address.
    pub async fn ring(&self, client_address: &str) -> Result<Ring> {
        let reply = self.get(client_address, Route::Ring.path()).await?;
        if reply.status != StatusCode::OK {
            return Err(refusal(&reply));
        }
        serde_json::from_slice(&reply.body)
            .map_err(|error| Error::UnexpectedAnswer { reason: format!("{client_address}: not a ring: {error}") })
    }

    /// Returns the disk space of the node at this client address, if the node reports it.
    pub async fn disk(&self, client_address: &str) -> Result<Option<Disk>> {
        let reply = self.get(client_address, Route::Ring.path()).await?;
        let disk = serde_json::from_slice::<ring::Ring<'_>>(&reply.body).ok().and_then(|ring| ring.disk);
        Ok(disk.map(|disk| Disk { free_bytes: disk.free_bytes, total_bytes: disk.total_bytes }))
    }

    /// Returns the JSON of `/v1/health` from the member at this client or admin address. Releases add fields to it, so it has no type here.
    pub async fn health_json(&self, address: &str) -> Result<Vec<u8>> {
        /// The member waits for the reports of the others.
        const GATHER_DEADLINE: Duration = Duration::from_secs(6);
        let path = PathAndQuery::from_static(Route::StoreHealth.path());
        let message = Message { method: Method::GET, path, headers: HeaderMap::new(), body: Bytes::new() };
        let reply = self.send(address, message, GATHER_DEADLINE).await?;
        if reply.status == StatusCode::OK { Ok(reply.body.to_vec()) } else { Err(refusal(&reply)) }
    }

    /// Fetches the status of the node at this admin address.
    pub async fn status(&self, admin_address: &str) -> Result<Status> {
        let reply = self.get(admin_address, Route::AdminStatus.path()).await?;
        if reply.status != StatusCode::OK {
            return Err(refusal(&reply));
        }
        // Read directly, because `other` must also keep the fields of newer releases.
        serde_json::from_slice(&reply.body)
            .map_err(|error| Error::UnexpectedAnswer { reason: format!("{admin_address}: not a status: {error}") })
    }

    /// Creates a store from members that do not belong to one yet. Send this to one of the members.
    pub async fn bootstrap(&self, admin_address: &str, bootstrap: &Bootstrap) -> Result<()> {
        let body = json(&admin::Bootstrap {
            cluster: &bootstrap.cluster,
            partitions: bootstrap.partitions,
            replication_factor: Some(bootstrap.replication_factor as usize).filter(|factor| *factor > 0),
            members: bootstrap.members.iter().map(MemberSpec::to_body).collect(),
        });
        let headers = HeaderMap::from_iter([(header::CONTENT_TYPE, HeaderValue::from_static("application/json"))]);
        let path = PathAndQuery::from_static(Route::AdminBootstrap.path());
        let message = Message { method: Method::POST, path, headers, body };
        let reply = self.send(admin_address, message, CHANGE_DEADLINE).await?;
        if reply.status.is_success() { Ok(()) } else { Err(refusal(&reply)) }
    }

    /// Transfers all leaderships away from a member, and waits up to 5 s for the transfers. The member accepts no
    /// leadership for `period` (30 s by default, at most 10 min).
    ///
    /// # Errors
    ///
    /// [`Error::OutcomeUnknown`] if the response was lost. The call is safe to retry.
    pub async fn evict(&self, admin_address: &str, period: Option<Duration>) -> Result<Evicted> {
        let query = period.map(|period| format!("?for={}", ttl_text(period))).unwrap_or_default();
        let reply = self.change_eviction(admin_address, Method::POST, &query).await?;
        serde_json::from_slice(&reply.body)
            .map(|admin::Evicted { leaders_left, seconds }| Evicted { leaders_left, seconds })
            .map_err(|error| Error::OutcomeUnknown { reason: format!("{admin_address}: {error}") })
    }

    /// Allows a member to lead again.
    ///
    /// # Errors
    ///
    /// As [`Nodes::evict`].
    pub async fn end_eviction(&self, admin_address: &str) -> Result<()> {
        self.change_eviction(admin_address, Method::DELETE, "").await.map(drop)
    }

    async fn change_eviction(&self, admin_address: &str, method: Method, query: &str) -> Result<Reply> {
        let to = self.transport.address(admin_address)?;
        let path = format!("{}{query}", Route::AdminEvict.path());
        let path = PathAndQuery::try_from(path).expect("a path with at most a duration");
        let message = Message { method, path, headers: HeaderMap::new(), body: Bytes::new() };
        match self.transport.send(&to, &message, Instant::now() + CHANGE_DEADLINE).await {
            Ok(reply) if reply.status.is_success() => Ok(reply),
            Ok(reply) => Err(refusal(&reply)),
            Err(failure @ (Failure::Broken(_) | Failure::NoReply(_))) => {
                Err(Error::OutcomeUnknown { reason: format!("{admin_address}: {failure}") })
            }
            Err(failure) => Err(unavailable(admin_address, &failure)),
        }
    }

    async fn get(&self, address: &str, path: &'static str) -> Result<Reply> {
        let path = PathAndQuery::from_static(path);
        let message = Message { method: Method::GET, path, headers: HeaderMap::new(), body: Bytes::new() };
        self.send(address, message, DEADLINE).await
    }

    async fn send(&self, address: &str, message: Message, within: Duration) -> Result<Reply> {
        let to = self.transport.address(address)?;
        let sent = self.transport.send(&to, &message, Instant::now() + within).await;
        sent.map_err(|failure| unavailable(address, &failure))
    }
}

fn unavailable(address: &str, failure: &Failure) -> Error {
    Error::Unavailable { reason: format!("{address}: {failure}"), overloaded: false, attempts: 1 }
}

fn refusal(reply: &Reply) -> Error {
    let problem = reply.problem();
    match reply.status {
        StatusCode::CONFLICT => Error::Conflict(Box::new(problem)),
        status if status.is_client_error() => Error::Refused(Box::new(problem)),
        _ => Error::Unavailable { reason: problem.to_string(), overloaded: false, attempts: 1 },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_field_of_a_status_is_a_field_of_the_api() {
        let (text, number) = (|| Some("h:1".to_owned()), Some(7));
        let body: admin::Status = admin::Status {
            id: "000000000000000a".to_owned(),
            weight: Some(100),
            client_address: text(),
            peer_address: text(),
            admin_address: text(),
            moves_in: number,
            disk_bytes_free: number,
            disk_bytes_total: number,
            data_bytes: number,
            ..admin::Status::default()
        };
        let body = serde_json::to_value(body).unwrap();
        let status = Status::deserialize(&body).unwrap();
        assert_eq!(serde_json::to_value(&status).unwrap(), body);
        let others: std::collections::BTreeSet<_> = status.other.keys().map(String::as_str).collect();
        for field in [
            "weight",
            "client_address",
            "peer_address",
            "admin_address",
            "moves_in",
            "disk_bytes_free",
            "disk_bytes_total",
            "data_bytes",
        ] {
            assert!(!others.contains(field), "{field}");
        }
    }
}
