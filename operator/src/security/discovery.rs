//! The issuer and the public keys of ServiceAccount tokens, from the API server. All stores share them.

use std::time::Duration;

use annulus_access::{Jwk, Policy};
use http::Request;
use kube::Client;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use tokio::time::timeout;

use crate::kubernetes::requests::{OPENID_CONFIGURATION_PATH, OPENID_KEYS_PATH};
use crate::text::chain;

/// Time between two reads.
pub const INTERVAL: Duration = Duration::from_secs(60);
const RESPONSE_LIMIT: Duration = Duration::from_secs(10);

/// The signer of ServiceAccount tokens.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Signer {
    pub(super) issuer: String,
    pub(super) keys: Vec<Jwk>,
}

/// Reads the signer. An error is a message for the status.
pub async fn read(client: &Client) -> Result<Signer, String> {
    #[derive(Deserialize)]
    struct Configuration {
        issuer: String,
    }
    #[derive(Deserialize)]
    struct KeySet {
        keys: Vec<Jwk>,
    }
    let Configuration { issuer } = get(client, OPENID_CONFIGURATION_PATH).await?;
    let KeySet { mut keys } = get(client, OPENID_KEYS_PATH).await?;
    if issuer.is_empty() || keys.is_empty() {
        return Err("the API server returns no issuer or no keys".to_owned());
    }
    keys.sort();
    let mut policy = Policy::default();
    policy.service_accounts.keys = keys;
    policy.validate().map_err(|error| error.to_string())?;
    Ok(Signer { issuer, keys: policy.service_accounts.keys })
}

async fn get<T: DeserializeOwned>(client: &Client, path: &'static str) -> Result<T, String> {
    let request = Request::get(path).body(Vec::new()).expect("the path is a constant");
    let response =
        timeout(RESPONSE_LIMIT, client.request(request)).await.map_err(|_| format!("GET {path} timed out"))?;
    response.map_err(|error| format!("GET {path} failed: {}", chain(&error)))
}
