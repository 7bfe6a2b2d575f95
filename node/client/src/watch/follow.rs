//! The keys of a prefix, again after each change.

use bytes::Bytes;
use futures_util::FutureExt;

use super::event::Kind;
use super::request::Watch;
use crate::client::Client;
use crate::error::{Error, Result};
use crate::scan::{Entry, Scan};
use crate::version::Version;

/// Maximum number of events that are skipped before a listing. They can arrive without a pause.
const MAX_SKIPPED: usize = 10_000;

/// The current keys of a prefix (see [`Client::follow`]).
#[derive(Debug)]
pub struct Follow {
    client: Client,
    prefix: Bytes,
    watch: Watch,
    /// Whether the keys may differ from the last result.
    has_changed: bool,
    /// The keys and versions of the last result. `None` before the first one, and after a reset.
    last: Option<Vec<(Bytes, Version)>>,
}

impl Client {
    /// Follows all keys with a prefix, such as a configuration. A watch reports the changes, and each result is one snapshot.
    pub async fn follow(&self, prefix: impl AsRef<[u8]>) -> Result<Follow> {
        let prefix = Bytes::copy_from_slice(prefix.as_ref());
        let watch = self.watch().prefix(&prefix).start().await?;
        Ok(Follow { client: self.clone(), prefix, watch, has_changed: true, last: None })
    }
}

impl Follow {
    /// Returns the keys with their values: at once for the first call, and later when they have changed. Changes in quick
    /// succession give one result. It waits while the store is unavailable. If the future is dropped, no change is lost.
    pub async fn next(&mut self) -> Result<Vec<Entry>> {
        loop {
            while !self.has_changed {
                let event = self.watch.next().await?;
                self.note(&event.kind);
            }
            for _ in 0..MAX_SKIPPED {
                let Some(event) = self.watch.next().now_or_never() else { break };
                self.note(&event?.kind);
            }
            let entries = match list(&self.client, &self.prefix).await {
                Err(error @ Error::Unavailable { .. }) if !error.is_tls_failure() => {
                    tokio::time::sleep(super::reader::STABLE_AFTER).await;
                    continue;
                }
                entries => entries?,
            };
            let versions = Some(entries.iter().map(|entry| (entry.key.clone(), entry.version)).collect());
            self.has_changed = false;
            if std::mem::replace(&mut self.last, versions) != self.last {
                return Ok(entries);
            }
        }
    }

    fn note(&mut self, kind: &Kind) {
        self.has_changed |= *kind != Kind::Progress;
        if matches!(kind, Kind::Reset { .. }) {
            // Another store can have other values under the same versions.
            self.last = None;
        }
    }
}

async fn list(client: &Client, prefix: &Bytes) -> Result<Vec<Entry>> {
    let mut pages = client.pages(Scan { prefix: prefix.clone(), values: true, ..Scan::default() });
    let mut entries = Vec::new();
    while let Some(page) = pages.next().await? {
        entries.extend(page.entries);
    }
    Ok(entries)
}
