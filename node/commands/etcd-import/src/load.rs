//! The hidden keyspace that an import fills.

use std::time::Duration;

use annulus_client::backup::LoadMode;
use annulus_command::exit::Failure;
use annulus_command::keyspaces::{Import, Store};
use annulus_command::{output, troubleshooting};
use annulus_files::units::write_size;
use annulus_types::keyspace::{MAX_KEY_BYTES, Name, RequestLimits, Settings};
use annulus_types::keyspace_record::{Entry, Origin, Row};
use annulus_types::record::{LIST_BYTES, Record};
use annulus_types::tally::Tally;
use tokio::time::{Instant, sleep};

use crate::ledger::Ledger;
use crate::progress::Progress;

/// All imports have this id, so each continues the last one. It corrects the keys of another source too.
const RESTORE_ID: u64 = 1;
/// A run starts this far above the steps of the previous one. The store then ignores that run, if it is still alive.
const STEPS_PER_RUN: u64 = 1 << 32;
const MAX_BATCH_ROWS: usize = 2048;
const RETRY_FOR: Duration = Duration::from_secs(60);
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// Interval at which a load is checked. A check also keeps the store from removing an idle load.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// The shortest TTL of an etcd with default settings.
pub(crate) const MIN_TTL_S: u64 = 2;

/// The requests of a load. Each can be repeated.
pub trait Target: Store {
    /// Starts or continues a load. Returns its id and its highest step.
    fn begin(
        &self,
        name: &Name,
        restore: u64,
        mode: LoadMode,
        settings: Settings,
    ) -> impl Future<Output = Result<(u64, u64), Failure>>;

    /// Returns a page of its rows, and the start of the next one. The first page has an empty start.
    fn read(&self, load: &Origin, from: &str) -> impl Future<Output = Result<(Vec<Record>, Option<String>), Failure>>;

    /// Writes rows, unless a higher step has begun.
    fn write(&self, load: &Origin, step: u64, rows: &[Record]) -> impl Future<Output = Result<(), Failure>>;

    /// Verifies the load, and lets it serve above this revision. Returns its revision.
    fn finish(&self, load: &Origin, tally: Tally, above: u64) -> impl Future<Output = Result<u64, Failure>>;

    /// Removes the load.
    fn cancel(&self, load: &Origin) -> impl Future<Output = Result<(), Failure>>;
}

pub(crate) struct Load<'a, T> {
    target: &'a T,
    arguments: &'a Import,
    progress: &'a Progress,
    origin: Origin,
    settings: Settings,
    step: u64,
    /// Includes the unsent rows.
    pub(crate) ledger: Ledger,
    unsent: Vec<Record>,
    unsent_bytes: usize,
    checked_at: Instant,
}

/// The content of a finished import.
pub(crate) struct Copied {
    pub(crate) keys: u64,
    pub(crate) leases: usize,
    pub(crate) bytes: u64,
    pub(crate) source_revision: u64,
    /// The first revision of the keyspace.
    pub(crate) revision: u64,
}

/// Removes an unfinished import. Returns whether there was one.
pub(crate) async fn cancel(target: &impl Target, name: &Name) -> Result<bool, Failure> {
    let (id, step) = target.begin(name, RESTORE_ID, LoadMode::ImportReplace, Settings::default()).await?;
    target.cancel(&Origin { name: name.clone(), id }).await.map(|()| step > 0)
}

impl<'a, T: Target> Load<'a, T> {
    /// Starts the load, or reads the rows of an unfinished one.
    pub(crate) async fn begin(
        target: &'a T,
        arguments: &'a Import,
        settings: Settings,
        progress: &'a Progress,
    ) -> Result<Self, Failure> {
        let name = arguments.name.clone();
        let (id, step) = target.begin(&name, RESTORE_ID, mode(arguments), settings).await?;
        let mut load = Self {
            target,
            arguments,
            progress,
            origin: Origin { name, id },
            settings,
            step: step.saturating_add(STEPS_PER_RUN),
            ledger: Ledger::default(),
            unsent: Vec::new(),
            unsent_bytes: 0,
            checked_at: Instant::now(),
        };
        load.send().await?;
        let mut next = (step > 0).then(String::new);
        while let Some(from) = next {
            let records;
            (records, next) = retry(progress, async || target.read(&load.origin, &from).await).await?;
            for record in &records {
                let Ok((_, Entry::Row(row))) = Entry::decode(record) else {
                    return Err(Failure::Refused("the store has returned an invalid row; use --cancel".to_owned()));
                };
                load.ledger.apply(&row);
            }
            progress.show("reading the unfinished import", &output::keys(load.ledger.keys()));
        }
        if load.ledger.keys() > 0 {
            progress.notice(&format!("continuing an import that has {}", output::keys(load.ledger.keys())));
        }
        Ok(load)
    }

    /// Writes a row or a deletion, if the load differs from it. Returns whether it does.
    pub(crate) async fn apply(&mut self, row: Row) -> Result<bool, Failure> {
        if check_size(&row, self.settings).is_err() {
            self.check().await?;
            check_size(&row, self.settings)?;
        }
        let before = self.ledger.bytes();
        if !self.ledger.apply(&row) {
            return Ok(false);
        }
        let is_too_large = |load: &Self| load.ledger.bytes() > load.settings.quota_bytes.max(before);
        if is_too_large(self) {
            self.check().await?;
        }
        if is_too_large(self) {
            return Err(Failure::Refused(format!(
                "the source exceeds the quota of {}, and the keyspace was not changed. Raise the quota of the keyspace, or pass \
                 --quota. The same command then continues the import",
                write_size(self.settings.quota_bytes)
            )));
        }
        let record = Entry::Row(row).encode(&self.origin);
        self.unsent_bytes += record.bytes();
        self.unsent.push(record);
        if self.unsent_bytes >= LIST_BYTES || self.unsent.len() >= MAX_BATCH_ROWS {
            self.send().await?;
        }
        Ok(true)
    }

    /// Sends the unsent rows.
    pub(crate) async fn flush(&mut self) -> Result<(), Failure> {
        if self.checked_at.elapsed() >= CHECK_INTERVAL {
            self.check().await
        } else if self.unsent.is_empty() {
            Ok(())
        } else {
            self.send().await
        }
    }

    /// Sends the unsent rows, and adopts the current settings of the keyspace. Fails if this run can no longer finish.
    async fn check(&mut self) -> Result<(), Failure> {
        self.send().await?;
        let Self { target, arguments, progress, .. } = *self;
        self.settings = retry(progress, async || settings(target, arguments, Some(self.settings)).await).await?;
        let begin = async || target.begin(&arguments.name, RESTORE_ID, mode(arguments), self.settings).await;
        if retry(progress, begin).await? != (self.origin.id, self.step) {
            return Err(Failure::Refused("another command has continued or cancelled this import".to_owned()));
        }
        self.checked_at = Instant::now();
        Ok(())
    }

    /// Each batch has its own step, so a delayed copy of it can't overwrite later rows.
    async fn send(&mut self) -> Result<(), Failure> {
        self.step += 1;
        retry(self.progress, async || self.target.write(&self.origin, self.step, &self.unsent).await).await?;
        (self.unsent, self.unsent_bytes) = (Vec::new(), 0);
        Ok(())
    }

    /// Lets the keyspace serve.
    pub(crate) async fn finish(&mut self, source_revision: u64) -> Result<Copied, Failure> {
        // Check first, because the next request also succeeds if another run has finished the load.
        self.check().await?;
        let Self { target, origin, ledger, .. } = &*self;
        let revision =
            retry(self.progress, async || target.finish(origin, ledger.tally(), source_revision).await).await?;
        Ok(Copied {
            keys: ledger.keys(),
            leases: ledger.leases().len(),
            bytes: ledger.bytes(),
            source_revision,
            revision,
        })
    }
}

fn mode(arguments: &Import) -> LoadMode {
    if arguments.replace { LoadMode::ImportReplace } else { LoadMode::Import }
}

/// Returns the settings of the imported keyspace, and checks that it may be replaced. `known` are those of the running import.
pub(crate) async fn settings(
    target: &impl Target,
    arguments: &Import,
    known: Option<Settings>,
) -> Result<Settings, Failure> {
    let (list, name) = (target.list().await?, &arguments.name);
    let settings = match list.keyspaces.iter().find(|keyspace| keyspace.name == name.as_str()) {
        Some(found) if found.bytes > 0 && !arguments.replace => {
            return Err(Failure::Refused(format!(
                "the keyspace `{name}` is not empty: it has {}, and leases: {}. With --replace, the import deletes them when it \
                 is complete. The keyspace was not changed.",
                output::keys(found.keys),
                found.leases
            )));
        }
        Some(found) => {
            let requests = RequestLimits { bytes: found.max_request_bytes, operations: found.max_txn_ops };
            Settings { quota_bytes: found.quota_bytes, history_ms: found.history_ms, requests }
        }
        None if list.unavailable.is_empty() || known.is_some() => known.unwrap_or_default(),
        None => {
            let reason = "some partitions do not respond, so the keyspace may exist. Nothing was changed.";
            return Err(Failure::Unavailable(reason.to_owned()).see(troubleshooting::NO_LEADER));
        }
    };
    let requests = settings.requests.with(arguments.requests.max_request_bytes, arguments.requests.max_txn_ops);
    Ok(Settings { quota_bytes: arguments.quota.unwrap_or(settings.quota_bytes), requests, ..settings })
}

fn check_size(row: &Row, settings: Settings) -> Result<(), Failure> {
    let Row::Key { key, state: Some(_) } = row else { return Ok(()) };
    let (bytes, limit) = (row.bytes(), settings.requests.bytes);
    let reason = if key.len() > MAX_KEY_BYTES {
        format!("has {} bytes, and the limit is {MAX_KEY_BYTES}. Shorten the key in the source", key.len())
    } else if bytes as u64 > limit {
        format!("has {bytes} bytes with its value, and the limit is {limit}. Raise it with --max-request-bytes")
    } else {
        return Ok(());
    };
    let start = output::name(&key[..key.len().min(200)]);
    Err(Failure::Refused(format!("the key that starts with `{start}` {reason}. The import then continues")))
}

async fn retry<R>(progress: &Progress, request: impl AsyncFn() -> Result<R, Failure>) -> Result<R, Failure> {
    let until = Instant::now() + RETRY_FOR;
    loop {
        match request().await {
            Err(Failure::Unavailable(cause) | Failure::OutcomeUnknown(cause)) if Instant::now() < until => {
                progress.show("retrying, because the store does not respond", cause.lines().next().unwrap_or_default());
                sleep(RETRY_INTERVAL).await;
            }
            result => return result,
        }
    }
}
