//! Keeps a load equal to the source.
//!
//! A pass reads all keys in pages, and corrects the load. Between the pages, the events of a watch move the load to a newer
//! revision, and the next page is read at that revision. So a pass needs no old revision, and the source can compact meanwhile.
//!
//! # Invariants
//!
//! The keys before the cursor equal those of the source at `revision`. If events are lost, the cursor returns to the start.

use std::collections::BTreeSet;
use std::pin::pin;
use std::time::Duration;

use annulus_command::exit::Failure;
use annulus_command::output;
use annulus_etcd::Status;
use annulus_etcd::messages::{DELETE, KeyValue, RangeResponse};
use annulus_etcd_client::Failure as CallFailure;
use annulus_types::keyspace_record::{KeyState, Row};
use futures_util::{FutureExt, StreamExt, TryStreamExt, stream};
use indicatif::BinaryBytes;
use tokio::time::{Instant, sleep};

use crate::load::{Copied, Load, MIN_TTL_S, Target};
use crate::pager::{ALL, PageRequest, Pager};
use crate::progress::Progress;
use crate::source::{Source, Watch, Watched, explain};

/// Interval at which the lag is measured.
const LAG_INTERVAL: Duration = Duration::from_millis(250);
const CONCURRENT_LEASES: usize = 16;

pub(crate) struct Mirror<'a, T> {
    source: &'a Source<'a>,
    load: Load<'a, T>,
    progress: &'a Progress,
    watch: Watch,
    revision: i64,
    pager: Pager,
    last_put_at: Instant,
    has_seen_put: bool,
    /// The start of the last pass, if it has found no difference.
    compared_at: Option<Instant>,
}

impl<'a, T: Target> Mirror<'a, T> {
    pub(crate) async fn start(
        source: &'a Source<'a>,
        load: Load<'a, T>,
        progress: &'a Progress,
    ) -> Result<Self, Failure> {
        let revision = source.revision().await?;
        let (watch, last_put_at) = (source.watch(revision + 1).await?, Instant::now());
        Ok(Self {
            source,
            load,
            progress,
            watch,
            revision,
            pager: Pager::new(source.request_bytes.get()),
            last_put_at,
            has_seen_put: false,
            compared_at: None,
        })
    }

    /// Reads all keys, and returns the number that differed.
    pub(crate) async fn pass(&mut self, phase: &'static str) -> Result<u64, Failure> {
        let (began, mut differences, mut read, mut total) = (Instant::now(), 0, 0, 0);
        self.pager.rewind();
        while let Some(mut request) = self.pager.next(&self.load.ledger) {
            let latest = match self.source.page(&mut request, self.revision).await {
                Ok(page) => {
                    let latest = page.header.as_ref().map_or(0, |it| it.revision);
                    if request.from == ALL {
                        let has_all = request.end.is_none();
                        (read, total) = (0, if has_all { page.count.unsigned_abs() } else { self.load.ledger.keys() });
                    }
                    read += page.kvs.len() as u64;
                    differences += self.correct(&request, page).await?;
                    let (total, bytes) = (output::keys(total.max(read)), BinaryBytes(self.load.ledger.bytes()));
                    self.progress.show(phase, &format!("{read} of {total}, {bytes}"));
                    latest
                }
                Err(CallFailure::Status(status)) if status == Status::COMPACTED => self.source.revision().await?,
                Err(failure) => return Err(explain(failure)),
            };
            self.catch_up(latest).await?;
        }
        self.compared_at = (differences == 0).then_some(began);
        self.load.flush().await.map(|()| differences)
    }

    /// Makes the load equal to a page, and moves the cursor. Returns the number of keys that differed.
    async fn correct(&mut self, request: &PageRequest, page: RangeResponse) -> Result<u64, Failure> {
        self.pager.advance(request, &page);
        let present = Vec::from_iter(page.kvs.iter().map(|it| &it.key[..]));
        let surplus = self.load.ledger.surplus(&request.from, self.pager.cursor(), &present);
        let mut differences = 0;
        for row in surplus.into_iter().map(|key| Row::Key { key, state: None }).chain(page.kvs.into_iter().map(row_of))
        {
            differences += u64::from(self.load.apply(row).await?);
        }
        Ok(differences)
    }

    /// Applies the events up to a revision that the source has reached.
    async fn catch_up(&mut self, revision: i64) -> Result<(), Failure> {
        let mut is_within_revision = false;
        while self.revision < revision || is_within_revision {
            let response = match self.source.next(&mut self.watch).await? {
                Watched::Response(response) => response,
                Watched::Silent => return self.start_again("the source has not sent its changes").await,
                Watched::Ended => {
                    sleep(LAG_INTERVAL).await;
                    self.watch = self.source.watch(self.revision + 1).await?;
                    continue;
                }
            };
            if response.canceled {
                return self.start_again("the source has compacted changes that were not copied yet").await;
            }
            // The header of a watch that lags can be ahead of its events.
            let last = response.events.last().and_then(|event| event.kv.as_ref()).map(|it| it.mod_revision);
            is_within_revision = response.fragment;
            self.revision = last.filter(|_| !is_within_revision).unwrap_or(self.revision);
            for event in response.events {
                let item = event.kv.unwrap_or_default();
                if event.kind != DELETE {
                    (self.last_put_at, self.has_seen_put) = (Instant::now(), true);
                }
                let row = if event.kind == DELETE { Row::Key { key: item.key, state: None } } else { row_of(item) };
                self.load.apply(row).await?;
            }
        }
        Ok(())
    }

    async fn start_again(&mut self, cause: &str) -> Result<(), Failure> {
        self.progress.notice(&format!("{cause}; reading all keys again, and copying those that differ"));
        self.revision = self.source.revision().await?;
        self.watch = self.source.watch(self.revision + 1).await?;
        (self.pager, self.compared_at, self.last_put_at) =
            (Pager::new(self.source.request_bytes.get()), None, Instant::now());
        Ok(())
    }

    /// Copies changes until `switched` completes.
    pub(crate) async fn follow(&mut self, switched: impl Future<Output = ()>) -> Result<(), Failure> {
        let mut switched = pin!(switched);
        while (&mut switched).now_or_never().is_none() {
            self.copy_changes("following").await?;
        }
        self.compared_at = None;
        Ok(())
    }

    /// Copies changes until the source has had no put for this time. Leases can still expire.
    pub(crate) async fn wait_for_quiet(&mut self, quiet: Duration) -> Result<(), Failure> {
        loop {
            self.copy_changes("waiting until the clients of the source stop writing").await?;
            if self.last_put_at.elapsed() >= quiet {
                return Ok(());
            }
        }
    }

    async fn copy_changes(&mut self, phase: &'static str) -> Result<(), Failure> {
        let (began, before, latest) = (Instant::now(), self.revision, self.source.revision().await?);
        self.catch_up(latest).await?;
        if self.pager.cursor().is_some() {
            self.pass("copying").await?;
        }
        self.load.flush().await?;
        let (keys, behind) = (output::keys(self.load.ledger.keys()), (latest - before).max(0));
        let lag_ms = if behind == 0 { 0 } else { (began.elapsed() + LAG_INTERVAL).as_millis() };
        let detail = format!("revision {}, {keys}; lag: {behind} revisions, {lag_ms} ms", self.revision);
        self.progress.show(phase, &detail);
        sleep(LAG_INTERVAL).await;
        Ok(())
    }

    /// Whether a pass has found no difference, and the source has had no put since its start.
    pub(crate) fn is_compared_since_last_put(&self) -> bool {
        self.compared_at.is_some_and(|began| self.last_put_at < began)
    }

    /// Whether a client has put a key into the source during the import.
    pub(crate) fn has_seen_put(&self) -> bool {
        self.has_seen_put
    }

    /// Copies the leases, and lets the keyspace serve.
    pub(crate) async fn finish(&mut self) -> Result<Copied, Failure> {
        let (source, attached) = (self.source, self.load.ledger.attached_leases());
        let mut ids = BTreeSet::from_iter(source.leases().await?);
        ids.extend(self.load.ledger.leases().chain(attached.iter().copied()));
        let ttls = stream::iter(ids).map(async |lease| source.ttl_s(lease).await.map(|ttl_s| (lease, ttl_s)));
        let ttls: Vec<_> = ttls.buffer_unordered(CONCURRENT_LEASES).try_collect().await?;
        for (lease, ttl_s) in ttls {
            // A lease can end after the copied revision. Its keys are then deleted soon, as in the source.
            let ttl_s = ttl_s.or(attached.contains(&lease).then_some(MIN_TTL_S));
            self.load.apply(Row::Lease { lease, ttl_ms: ttl_s.map(|ttl_s| ttl_s.saturating_mul(1000)) }).await?;
        }
        self.load.finish(self.revision.unsigned_abs()).await
    }
}

fn row_of(KeyValue { key, create_revision, mod_revision, version, value, lease }: KeyValue) -> Row {
    let [create_revision, mod_revision, version] = [create_revision, mod_revision, version].map(i64::cast_unsigned);
    Row::Key { key, state: Some(KeyState { create_revision, mod_revision, version, lease, value }) }
}
