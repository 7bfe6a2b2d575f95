//! A client of Annulus. It sends each request to the leader of its first key, without an idempotency key or a transaction id.
//!
//! The Rust client library adds both for its retries. etcd has no equivalent, so the comparison leaves them out.

use std::sync::Arc;

use annulus_api::lock::LockGranted;
use annulus_api::ring::Ring;
use annulus_api::txn::TxnDone;
use annulus_types::ring::partition_of;
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use http::{Method, Request};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use crate::error::Failure;
use crate::transport::Transport;

const LEASE_MS: u64 = 60_000;

/// The client address of the leader of each partition. The length is a power of two.
#[derive(Clone)]
pub(crate) struct Leaders(Arc<[String]>);

impl Leaders {
    /// Reads the ring. Fails unless all members are ready, and all partitions have a leader.
    pub(crate) async fn find(addresses: &[String]) -> Result<Self, Failure> {
        let transport = Transport::http1();
        for address in addresses {
            send(&transport, Method::GET, format!("http://{address}/readyz"), Bytes::new()).await?;
        }
        let url = format!("http://{}/v1/ring", addresses[0]);
        let ring: Ring = parse(&send(&transport, Method::GET, url, Bytes::new()).await?)?;
        let leaders = ring.assignments.iter().map(|assignment| {
            let leader = ring.members.iter().find(|member| Some(&member.id) == assignment.leader.as_ref())?;
            Some(leader.client_address.to_string())
        });
        let leaders = leaders.collect::<Option<Arc<[String]>>>().filter(|leaders| leaders.len().is_power_of_two());
        leaders.map(Self).ok_or_else(|| Failure("a partition has no leader".to_owned()))
    }

    fn of(&self, key: &str) -> &str {
        &self.0[partition_of(key.as_bytes(), self.0.len() as u32).0 as usize]
    }
}

pub(crate) struct Client {
    transport: Transport,
    leaders: Leaders,
    owner: String,
}

impl Client {
    pub(crate) fn new(leaders: Leaders, number: u32) -> Self {
        Self { transport: Transport::http1(), leaders, owner: format!("client-{number}") }
    }

    pub(crate) async fn put(&self, key: &str, value: &Bytes) -> Result<(), Failure> {
        let url = format!("http://{}/v1/kv/{key}", self.leaders.of(key));
        send(&self.transport, Method::PUT, url, value.clone()).await.map(drop)
    }

    pub(crate) async fn get(&self, key: &str) -> Result<(), Failure> {
        let url = format!("http://{}/v1/kv/{key}", self.leaders.of(key));
        send(&self.transport, Method::GET, url, Bytes::new()).await.map(drop)
    }

    pub(crate) async fn lock_and_unlock(&self, name: &str) -> Result<(), Failure> {
        let url = format!("http://{}/v1/locks/{name}", self.leaders.of(name));
        let body = json!({ "owner": self.owner, "ttl_ms": LEASE_MS }).to_string();
        let granted: LockGranted = parse(&send(&self.transport, Method::POST, url.clone(), body.into()).await?)?;
        send(&self.transport, Method::DELETE, format!("{url}?token={}", granted.token), Bytes::new()).await.map(drop)
    }

    /// Reads both keys in one transaction, and returns their versions.
    pub(crate) async fn read_both(&self, keys: &[String; 2]) -> Result<[u64; 2], Failure> {
        let gets = keys.each_ref().map(|key| json!({ "get": { "key": key } }));
        let done = self.transact(&keys[0], json!({ "then": gets })).await?;
        let results = done.results.unwrap_or_default();
        let versions: Vec<u64> = results.iter().filter_map(|result| result.version.flatten()).collect();
        versions.try_into().map_err(|_| Failure("a key is missing".to_owned()))
    }

    /// Puts both keys in one transaction. Returns false if they don't have the `expected` versions.
    pub(crate) async fn put_both(
        &self,
        keys: &[String; 2],
        value: &Bytes,
        expected: Option<[u64; 2]>,
    ) -> Result<bool, Failure> {
        let versions = keys.iter().zip(expected.into_iter().flatten());
        let conditions: Vec<Value> = versions.map(|(key, version)| json!({ "key": key, "version": version })).collect();
        let value = BASE64_STANDARD.encode(value);
        let puts = keys.each_ref().map(|key| json!({ "put": { "key": key, "value_base64": value } }));
        Ok(self.transact(&keys[0], json!({ "if": conditions, "then": puts })).await?.committed)
    }

    async fn transact(&self, first_key: &str, body: Value) -> Result<TxnDone<'static>, Failure> {
        let url = format!("http://{}/v1/txn", self.leaders.of(first_key));
        parse(&send(&self.transport, Method::POST, url, body.to_string().into()).await?)
    }
}

/// Returns the body of a successful response.
async fn send(transport: &Transport, method: Method, url: String, body: Bytes) -> Result<Bytes, Failure> {
    let response = transport.send(Request::builder().method(method).uri(url), body).await?;
    if response.head.status.is_success() {
        return Ok(response.body);
    }
    Err(Failure(format!("{}: {}", response.head.status, String::from_utf8_lossy(&response.body).trim())))
}

fn parse<Body: DeserializeOwned>(body: &[u8]) -> Result<Body, Failure> {
    serde_json::from_slice(body).map_err(Failure::from_error)
}
