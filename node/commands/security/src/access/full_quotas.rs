//! Warns of a new quota that its prefix has already reached, because that quota rejects writes at once.

use std::time::Duration;

use annulus_access::Quota;
use annulus_api::route::Route;
use annulus_api::usage::{Accuracy, Amount, Usage};
use annulus_client::Client;
use annulus_command::{eprintln, output};
use indicatif::BinaryBytes;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use tokio::time::{Instant, timeout_at};

use super::text::quoted_prefix;

/// Time for the usage of all prefixes.
const TIMEOUT: Duration = Duration::from_secs(5);

/// Prints a warning for each full quota. The quotas are already in effect, so unknown usage is no error.
pub(super) async fn warn(client: &Client, quotas: impl IntoIterator<Item = &Quota>) {
    let deadline = Instant::now() + TIMEOUT;
    for quota in quotas {
        let Ok(Some(used)) = timeout_at(deadline, used(client, &quota.keys)).await else {
            return eprintln!("annulus: the use of the new quotas is not known yet; check it with `annulus usage`");
        };
        if let Some(amount) = reached(quota, &used) {
            let prefix = quoted_prefix(&quota.keys);
            eprintln!(
                "annulus: the prefix {prefix} already has {amount}, so its quota is full; delete keys, or raise it"
            );
        }
    }
}

async fn used(client: &Client, prefix: &str) -> Option<Amount> {
    let path = format!("{}?prefix={}&limit=1", Route::Usage.path(), utf8_percent_encode(prefix, NON_ALPHANUMERIC));
    let usage: Usage = serde_json::from_slice(&client.report(&path, TIMEOUT).await.ok()?).ok()?;
    Some(usage.total)
}

/// Describes the amount that has reached a limit of the quota.
fn reached(quota: &Quota, used: &Amount) -> Option<String> {
    let bytes = quota.max_bytes.filter(|max| used.bytes >= *max).map(|_| BinaryBytes(used.bytes).to_string());
    let amount = bytes.or_else(|| quota.max_keys.filter(|max| used.keys >= *max).map(|_| output::keys(used.keys)))?;
    Some(match Accuracy::parse(&used.accuracy) {
        Some(Accuracy::Exact) => amount,
        Some(Accuracy::AtLeast) => format!("at least {amount}"),
        _ => format!("about {amount}"),
    })
}
