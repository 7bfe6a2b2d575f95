//! A client for the JSON gateway of the etcd API. Keys and values are text.

use std::time::Duration;

use ::http::Method;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};

use crate::http::Http;
use crate::wait::until;

const WAIT_LIMIT: Duration = Duration::from_secs(60);

/// Sends etcd requests to one member.
#[derive(Debug, Clone)]
pub struct Etcd {
    http: Http,
    address: String,
}

impl Etcd {
    /// Creates a client without TLS and credentials.
    pub fn at(address: &str) -> Self {
        Self::with(Http::default(), address)
    }

    /// Creates a client with the credentials of `http`.
    pub fn with(http: Http, address: &str) -> Self {
        Self { http, address: address.to_owned() }
    }

    /// Sends one request to a path below `/v3/`, such as `kv/put`. The error is the body of the response, if there was one.
    pub async fn call(&self, path: &str, body: Value) -> Result<Value, String> {
        let response = self.http.send(Method::POST, &self.address, &format!("/v3/{path}"), &[], body.to_string()).await;
        let response = response.map_err(|failure| failure.to_string())?;
        if response.status == 200 { Ok(response.json()) } else { Err(response.text()) }
    }

    /// Repeats a request until it succeeds. A write can be applied more than once.
    pub async fn until_served(&self, path: &str, body: Value) -> Value {
        until(&format!("{path} succeeds"), WAIT_LIMIT, async || self.call(path, body.clone()).await.ok()).await
    }

    /// Sends one put, and returns its revision.
    pub async fn put(&self, key: &str, value: &str) -> Result<u64, String> {
        let response = self.call("kv/put", json!({"key": Self::encode(key), "value": Self::encode(value)})).await?;
        Ok(Self::number(&response["header"]["revision"]))
    }

    /// Returns the value of a key as soon as the keyspace is available.
    pub async fn get(&self, key: &str) -> Option<String> {
        let response = self.until_served("kv/range", json!({"key": Self::encode(key)})).await;
        response["kvs"].get(0).map(|item| Self::decode(&item["value"]))
    }

    /// Returns the response to a range of all keys as soon as the keyspace is available.
    pub async fn all(&self) -> Value {
        self.until_served("kv/range", json!({"key": Self::encode("\0"), "range_end": Self::encode("\0")})).await
    }

    /// Encodes a key or a value.
    pub fn encode(text: &str) -> String {
        STANDARD.encode(text)
    }

    /// Decodes a key or a value. The gateway omits empty ones.
    pub fn decode(field: &Value) -> String {
        String::from_utf8(STANDARD.decode(field.as_str().unwrap_or_default()).expect("base64")).expect("UTF-8")
    }

    /// Decodes a number. The gateway writes it as a string, and omits 0.
    pub fn number(field: &Value) -> u64 {
        field.as_str().map_or(0, |digits| digits.parse().expect("a number that is not negative"))
    }
}
