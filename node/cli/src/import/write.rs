//! Writes the items through the pipeline of the client, and counts the results in the order of the items.
//!
//! The number of the first item without a result is known at any time, so an import can continue after a failure or Ctrl-C.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::fmt;

use annulus_client::batch::{Operation, Outcome, Pipeline};
use annulus_client::{Client, Condition, Error, PutOptions};
use annulus_command::connect::Connect;
use annulus_command::eprintln;
use annulus_command::exit::Failure;
use annulus_command::output::keys;
use annulus_command::problem::is_rate_limited;
use bytes::Bytes;

use super::sink::{Entry, Item, place, unit};
use super::source::Reading;
use crate::args::ImportFormat;
use crate::interrupt::INTERRUPTED;

/// Writes all items, until one fails or `signal` completes. Prints the result.
pub(super) async fn run(
    mut reading: Reading,
    client: Client,
    connect: Connect,
    options: PutOptions,
    signal: impl Future<Output = ()>,
) -> Result<(), Failure> {
    let mut import = Import {
        pipeline: client.pipeline(),
        client,
        connect,
        options,
        writing: HashMap::new(),
        keys: HashSet::new(),
        results: BTreeMap::new(),
        has_failed: false,
        next: reading.from,
        written: 0,
        skipped: 0,
    };
    let done = tokio::select! {
        done = import.run(&mut reading) => Some(done),
        () = signal => None,
    };
    reading.notes.print();
    let (format, unit, next) = (reading.format, unit(reading.format), import.next);
    // Many items are written at the same time.
    let later =
        format!("Later {} may already be written.", if format == ImportFormat::Annulus { "lines" } else { "keys" });
    match done {
        Some(Ok(())) => {
            eprintln!("annulus: {import}");
            Ok(())
        }
        Some(Err(Stopped::Item(number, problem))) => Err(Failure::Usage(format!(
            "{problem}. {import}. Correct the {unit} and add --from {number}, or skip it with --from {}.",
            number + 1
        ))),
        Some(Err(Stopped::Input(reason))) => Err(Failure::Usage(format!("{reason}. {import}."))),
        Some(Err(Stopped::Store(key, failure @ (Failure::Usage(_) | Failure::Refused(_))))) => {
            let item = if format == ImportFormat::Annulus { format!("line {next}") } else { place(format, next, &key) };
            eprintln!(
                "annulus: {item} was rejected. {import}. Continue with --from {next} after you have corrected the cause, or skip \
                 the {unit} with --from {}. {later}",
                next + 1
            );
            Err(failure)
        }
        Some(Err(Stopped::Store(_, failure))) => {
            eprintln!("annulus: {import}. Continue with --from {next}. {later}");
            Err(failure)
        }
        None => {
            eprintln!("annulus: interrupted. {import}. Continue with --from {next}. {later}");
            Err(Failure::Code(INTERRUPTED))
        }
    }
}

/// An import in progress.
struct Import {
    client: Client,
    connect: Connect,
    options: PutOptions,
    pipeline: Pipeline,
    /// The running writes by their indexes, with the numbers of their items.
    writing: HashMap<usize, (u64, Operation)>,
    /// Their keys.
    keys: HashSet<Bytes>,
    /// For each item that is not counted yet, whether it was written. `None` while its write is running.
    results: BTreeMap<u64, Option<Result<bool, Stopped>>>,
    has_failed: bool,
    /// Number of the first item without a result.
    next: u64,
    written: u64,
    skipped: u64,
}

/// Cause of a failed import.
enum Stopped {
    /// The item with this number is invalid.
    Item(u64, String),
    /// The rest of the input is missing, or can't be read.
    Input(String),
    /// The write of this key has failed.
    Store(Bytes, Failure),
}

impl Import {
    async fn run(&mut self, reading: &mut Reading) -> Result<(), Stopped> {
        let ended = 'input: loop {
            let chunk = tokio::select! {
                Some((index, result)) = self.pipeline.next() => {
                    self.add(index, result)?;
                    continue;
                }
                chunk = reading.next() => chunk,
            };
            let items = match chunk {
                Ok(Some(items)) => items,
                Ok(None) => break Ok(()),
                Err(reason) => break Err(Stopped::Input(reason)),
            };
            for Item { number, entry } in items {
                match entry {
                    Ok(entry) => self.begin(number, entry).await?,
                    Err(problem) => break 'input Err(Stopped::Item(number, problem)),
                }
            }
        };
        self.wait_while(|_| true).await?;
        ended
    }

    /// Starts the write of an item.
    async fn begin(&mut self, number: u64, entry: Entry) -> Result<(), Stopped> {
        if self.written + self.skipped == 0 && self.writing.is_empty() {
            self.connect.watch(&self.client);
        }
        let options = PutOptions { ttl: entry.ttl, ..self.options.clone() };
        let put = Operation::put_with(entry.key, entry.value, options);
        // Of two items with one key, the later one is written later. After a failure, only the earlier items finish.
        self.wait_while(|this| !this.pipeline.has_room() || this.keys.contains(put.key()) || this.has_failed).await?;
        self.keys.insert(put.key().clone());
        self.results.insert(number, None);
        self.writing.insert(self.pipeline.push(put.clone()), (number, put));
        Ok(())
    }

    /// Takes results while the condition holds and a write is running.
    async fn wait_while(&mut self, condition: impl Fn(&Self) -> bool) -> Result<(), Stopped> {
        while condition(self)
            && let Some((index, result)) = self.pipeline.next().await
        {
            self.add(index, result)?;
        }
        Ok(())
    }

    /// Records the result of a write, and counts the items up to the first one without a result.
    fn add(&mut self, index: usize, result: Result<Outcome, Error>) -> Result<(), Stopped> {
        let (number, put) = self.writing.remove(&index).expect("each write has one result");
        // At a request limit, the writes take turns, and one of them can wait for longer than its timeout.
        if result.as_ref().is_err_and(is_rate_limited) {
            self.writing.insert(self.pipeline.push(put.clone()), (number, put));
            return Ok(());
        }
        let result = match result.map_err(Failure::from) {
            Ok(_) => Ok(true),
            Err(Failure::Conflict(_)) if self.options.condition == Condition::Absent => Ok(false),
            Err(failure) => Err(Stopped::Store(put.key().clone(), failure)),
        };
        self.has_failed |= result.is_err();
        self.keys.remove(put.key());
        self.results.insert(number, Some(result));
        while let Some(first) = self.results.first_entry().filter(|first| first.get().is_some()) {
            let (number, result) = first.remove_entry();
            self.next = number;
            let is_written = result.expect("it has a result")?;
            *(if is_written { &mut self.written } else { &mut self.skipped }) += 1;
            self.next += 1;
        }
        Ok(())
    }
}

impl fmt::Display for Import {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Imported {}", keys(self.written))?;
        if self.skipped > 0 {
            write!(f, ", and skipped {} that already existed", self.skipped)?;
        }
        Ok(())
    }
}
