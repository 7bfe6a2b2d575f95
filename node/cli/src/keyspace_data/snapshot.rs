//! The keys of a keyspace at one revision, for `annulus export`.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use annulus_client::Entry;
use annulus_command::connect::Connect;
use annulus_command::eprintln;
use annulus_command::exit::Failure;
use annulus_etcd::messages::KeyValue;
use annulus_etcd_client::reader::{Pages, Range};
use annulus_types::keyspace::Name;
use futures_util::{StreamExt, TryStreamExt, stream};

use super::keyspace::Keyspace;
use super::{item, moment};
use crate::args::Source;

/// Number of leases that are read at the same time.
const CONCURRENT_LEASES: usize = 16;

/// A listing with values.
pub(crate) struct Snapshot {
    keyspace: Keyspace,
    pages: Pages,
    has_started: bool,
    /// Number of keys whose lease has ended.
    expired: u64,
}

impl Snapshot {
    /// Prepares a listing with up to `page` keys in each page.
    pub(crate) async fn start(
        name: &Name,
        connect: &Connect,
        source: &Source,
        prefix: &[u8],
        start: Option<&[u8]>,
        page: u32,
    ) -> Result<Self, Failure> {
        let (keyspace, range) = (Keyspace::connect(name, connect).await?, Range::prefix(prefix));
        let revision = moment::choose(&keyspace, source, &range).await?.revision;
        let range = Range { start: start.unwrap_or(prefix).to_vec(), ..range };
        Ok(Self { keyspace, pages: Pages::new(range, revision, page, true), has_started: false, expired: 0 })
    }

    /// Returns the next keys. A key with a lease gets the time that the lease has now, so that an imported copy also expires.
    pub(crate) async fn next(&mut self) -> Result<Option<Vec<Entry>>, Failure> {
        let Self { keyspace, pages, has_started, expired } = self;
        let Some(page) = keyspace.explain(keyspace.reader.page(pages).await).await? else {
            if *expired > 0 {
                let keys = annulus_command::output::keys(*expired);
                eprintln!(
                    "annulus: warning: the leases of {keys} have ended, so these have `ttl_ms: 0` and expire at once after an import"
                );
            }
            return Ok(None);
        };
        if !std::mem::replace(has_started, true) {
            eprintln!("annulus: exporting revision {} of the keyspace `{}`", pages.revision(), keyspace.name);
        }
        let (reader, leases) = (&keyspace.reader, BTreeSet::from_iter(page.kvs.iter().map(|item| item.lease)));
        let reads =
            leases.into_iter().filter(|id| *id != 0).map(async |id| reader.time_to_live(id).await.map(|ttl| (id, ttl)));
        let ttls = stream::iter(reads).buffer_unordered(CONCURRENT_LEASES).try_collect().await;
        let ttls: BTreeMap<i64, Duration> = keyspace.explain(ttls).await?;
        *expired += page.kvs.iter().filter(|item| ttls.get(&item.lease) == Some(&Duration::ZERO)).count() as u64;
        let entry = |item: KeyValue| Entry { ttl: ttls.get(&item.lease).copied(), ..item::entry(item) };
        Ok(Some(page.kvs.into_iter().map(entry).collect()))
    }
}
