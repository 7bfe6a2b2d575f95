//! One interface for the clients of both systems.

use std::time::Duration;

use bytes::Bytes;

use crate::error::Failure;
use crate::{annulus, etcd};

/// The members to which the clients of a round send their requests.
pub(crate) enum Routes {
    Annulus(annulus::Leaders),
    /// Clients are spread evenly over these addresses.
    Etcd(Vec<String>),
}

impl Routes {
    pub(crate) fn client(&self, number: u32) -> Client {
        match self {
            Self::Annulus(leaders) => Client::Annulus(annulus::Client::new(leaders.clone(), number)),
            Self::Etcd(addresses) => Client::Etcd(etcd::Client::new(&addresses[number as usize % addresses.len()])),
        }
    }
}

pub(crate) enum Client {
    Annulus(annulus::Client),
    Etcd(etcd::Client),
}

impl Client {
    /// Prepares the client to acquire locks for `duration`.
    pub(crate) async fn prepare_locks(&mut self, duration: Duration) -> Result<(), Failure> {
        match self {
            Self::Annulus(_) => Ok(()),
            Self::Etcd(client) => client.grant_lease(duration).await,
        }
    }

    pub(crate) async fn put(&self, key: &str, value: &Bytes) -> Result<(), Failure> {
        match self {
            Self::Annulus(client) => client.put(key, value).await,
            Self::Etcd(client) => client.put(key, value).await,
        }
    }

    /// Fails if the key does not exist.
    pub(crate) async fn get(&self, key: &str) -> Result<(), Failure> {
        match self {
            Self::Annulus(client) => client.get(key).await,
            Self::Etcd(client) => client.get(key).await,
        }
    }

    pub(crate) async fn lock_and_unlock(&self, name: &str) -> Result<(), Failure> {
        match self {
            Self::Annulus(client) => client.lock_and_unlock(name).await,
            Self::Etcd(client) => client.lock_and_unlock(name).await,
        }
    }

    /// Reads both keys in one transaction, and returns their versions.
    pub(crate) async fn read_both(&self, keys: &[String; 2]) -> Result<[u64; 2], Failure> {
        match self {
            Self::Annulus(client) => client.read_both(keys).await,
            Self::Etcd(client) => client.read_both(keys).await,
        }
    }

    /// Puts the keys in one transaction. Returns false if the first two don't have the `expected` versions.
    pub(crate) async fn put_all(
        &self,
        keys: &[String],
        value: &Bytes,
        expected: Option<[u64; 2]>,
    ) -> Result<bool, Failure> {
        match self {
            Self::Annulus(client) => client.put_all(keys, value, expected).await,
            Self::Etcd(client) => client.put_all(keys, value, expected).await,
        }
    }
}
