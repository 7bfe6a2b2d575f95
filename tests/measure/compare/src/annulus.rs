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
use crate::transport::{Credentials, Transport};

const LEASE_MS: u64 = 60_000;

/// The destination of the requests for each partition.
#[derive(Clone)]
pub(crate) struct Leaders {
    /// One for each partition. The length is a power of two.
    urls: Arc<[String]>,
    credentials: Credentials,
}

impl Leaders {
    /// Reads the ring. Fails unless all members are ready and accept the credentials, and all partitions have a leader.
    pub(crate) async fn find(addresses: &[String], credentials: &Credentials) -> Result<Self, Failure> {
        let (transport, mut rings) = (Transport::http1(credentials), Vec::new());
        for url in addresses.iter().map(|address| credentials.url(address)) {
            send(&transport, Method::GET, format!("{url}/readyz"), Bytes::new()).await?;
            rings.push(send(&transport, Method::GET, format!("{url}/v1/ring"), Bytes::new()).await?);
        }
        let ring: Ring = parse(&rings[0])?;
        let leaders = ring.assignments.iter().map(|assignment| {
            let leader = ring.members.iter().find(|member| Some(&member.id) == assignment.leader.as_ref())?;
            Some(credentials.url(&leader.client_address))
        });
        let leaders = leaders.collect::<Option<Arc<[String]>>>().filter(|leaders| leaders.len().is_power_of_two());
        let urls = leaders.ok_or_else(|| Failure("a partition has no leader".to_owned()))?;
        Ok(Self { urls, credentials: credentials.clone() })
    }

    /// Leaves the choice of the leader to the sidecar at this address. Fails unless it is ready.
    pub(crate) async fn behind_sidecar(address: &str) -> Result<Self, Failure> {
        let credentials = Credentials::default();
        let url = credentials.url(address);
        send(&Transport::http1(&credentials), Method::GET, format!("{url}/readyz"), Bytes::new()).await?;
        Ok(Self { urls: Arc::new([url]), credentials })
    }

    fn of(&self, key: &str) -> &str {
        &self.urls[partition_of(key.as_bytes(), self.urls.len() as u32).0 as usize]
    }
}

pub(crate) struct Client {
    transport: Transport,
    leaders: Leaders,
    owner: String,
}

impl Client {
    pub(crate) fn new(leaders: Leaders, number: u32) -> Self {
        Self { transport: Transport::http1(&leaders.credentials), leaders, owner: format!("client-{number}") }
    }

    pub(crate) async fn put(&self, key: &str, value: &Bytes) -> Result<(), Failure> {
        let url = format!("{}/v1/kv/{key}", self.leaders.of(key));
        send(&self.transport, Method::PUT, url, value.clone()).await.map(drop)
    }

    pub(crate) async fn get(&self, key: &str) -> Result<(), Failure> {
        let url = format!("{}/v1/kv/{key}", self.leaders.of(key));
        send(&self.transport, Method::GET, url, Bytes::new()).await.map(drop)
    }

    pub(crate) async fn lock_and_unlock(&self, name: &str) -> Result<(), Failure> {
        let url = format!("{}/v1/locks/{name}", self.leaders.of(name));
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

    /// Puts the keys in one transaction. Returns false if the first two don't have the `expected` versions.
    pub(crate) async fn put_all(
        &self,
        keys: &[String],
        value: &Bytes,
        expected: Option<[u64; 2]>,
    ) -> Result<bool, Failure> {
        let versions = keys.iter().zip(expected.into_iter().flatten());
        let conditions: Vec<Value> = versions.map(|(key, version)| json!({ "key": key, "version": version })).collect();
        let value = BASE64_STANDARD.encode(value);
        let puts = Vec::from_iter(keys.iter().map(|key| json!({ "put": { "key": key, "value_base64": value } })));
        Ok(self.transact(&keys[0], json!({ "if": conditions, "then": puts })).await?.committed)
    }

    async fn transact(&self, first_key: &str, body: Value) -> Result<TxnDone<'static>, Failure> {
        let url = format!("{}/v1/txn", self.leaders.of(first_key));
        parse(&send(&self.transport, Method::POST, url, body.to_string().into()).await?)
    }
}

/// Returns the body of a successful response.
pub(crate) async fn send(transport: &Transport, method: Method, url: String, body: Bytes) -> Result<Bytes, Failure> {
    let response = transport.send(Request::builder().method(method).uri(url), body).await?;
    if response.head.status.is_success() {
        return Ok(response.body);
    }
    Err(Failure(format!("{}: {}", response.head.status, String::from_utf8_lossy(&response.body).trim())))
}

pub(crate) fn parse<Body: DeserializeOwned>(body: &[u8]) -> Result<Body, Failure> {
    serde_json::from_slice(body).map_err(Failure::from_error)
}
