//! Looks in the caller's keyspace for keys that `/v1` does not have.
//!
//! It uses the reports of the store, because a call of the etcd API would create the keyspace `default`. It asks only for keys
//! that the caller may read, so the audit log gets no rejection. After any failure, there is no hint.

use std::path::Path;
use std::time::Duration;

use annulus_api::keyspace_keys::KeyspaceKeys;
use annulus_client::Client;
use annulus_command::output::{self, shell_word};
use tokio::time::timeout;

use super::{remedy, sizes};

/// Longest delay that a hint adds.
const TIME_LIMIT: Duration = Duration::from_millis(300);

/// Returns a hint if the keyspace has this key.
pub(crate) async fn for_key(client: &Client, key: &[u8]) -> Option<String> {
    let (keyspace, _) = first_key(client, key).await.filter(|(_, first)| first == key)?;
    Some(format!("The keyspace `{keyspace}` has this key: annulus get {} --keyspace {keyspace}", argument(key)))
}

/// Returns a hint if the keyspace has a key with this prefix.
pub(crate) async fn for_prefix(client: &Client, prefix: &[u8]) -> Option<String> {
    let (keyspace, _) = first_key(client, prefix).await?;
    let prefix = if prefix.is_empty() { String::new() } else { argument(prefix) + " " };
    Some(format!("The keyspace `{keyspace}` has some: annulus scan {prefix}--keyspace {keyspace}"))
}

/// Formats a key for a command that the user can paste.
fn argument(key: &[u8]) -> String {
    shell_word(Path::new(&output::name(key)))
}

/// Returns the keyspace, and its first key with a prefix.
async fn first_key(client: &Client, prefix: &[u8]) -> Option<(String, Vec<u8>)> {
    let search = async {
        let caller = remedy::caller(client).await?;
        let keyspace = caller.keyspace.as_deref().unwrap_or("default");
        remedy::readable(&caller, keyspace).iter().find(|readable| prefix.starts_with(readable.as_bytes()))?;
        let path = sizes::path(keyspace, prefix, 1);
        let found: KeyspaceKeys = serde_json::from_slice(&client.report(&path, Duration::ZERO).await.ok()?).ok()?;
        Some((keyspace.to_owned(), found.keys.first()?.name.bytes()?.to_vec()))
    };
    timeout(TIME_LIMIT, search).await.ok()?
}
