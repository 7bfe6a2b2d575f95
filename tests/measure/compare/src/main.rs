//! The program behind `just bench`. It prints the table to stdout, and its progress to stderr.

use std::collections::BTreeSet;
use std::fs;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use annulus_compare::{
    CONTENDED_KEYS, Comparison, Load, Operation, Sample, Store, chart, describe_machine, number, table,
};
use anyhow::{Context, Result, bail, ensure};
use clap::{Parser, value_parser};
use tokio::signal::unix::{SignalKind, signal};

/// Compare Annulus with the etcd on the PATH, and print a Markdown table
///
/// Starts three members of each on 127.0.0.1, with their data in TMPDIR, and measures them in alternating rounds. Stops them
/// and removes their data at the end. Exits with 1 if a request failed.
#[derive(Parser)]
struct Arguments {
    /// The `annulus` binary to measure
    annulus: PathBuf,
    /// Also measure this `annulus` binary, in the same rounds
    #[arg(long, value_name = "ANNULUS")]
    older: Option<PathBuf>,
    /// Also measure a keyspace of Annulus, with the same clients as etcd
    #[arg(long)]
    keyspace: bool,
    /// Also measure Annulus with TLS, 10,000 access rules and a token of 1,200 bytes
    #[arg(long)]
    tls: bool,
    /// Also measure Annulus through a sidecar
    #[arg(long)]
    sidecar: bool,
    /// Also measure Annulus while it is backed up to a folder in TMPDIR
    #[arg(long)]
    backup: bool,
    /// Don't measure etcd. Ratios are then relative to Annulus
    #[arg(long)]
    no_etcd: bool,
    /// Pause each store while another one is measured. Otherwise a large store uses that time for its merges
    #[arg(long)]
    pause: bool,
    /// Operations to measure, separated by commas
    #[arg(long, value_name = "OPERATION,…", value_enum, value_delimiter = ',', default_values_t = Operation::ALL)]
    operations: Vec<Operation>,
    /// Number of rounds for each operation and store
    #[arg(long, value_name = "COUNT", default_value_t = 5, value_parser = value_parser!(u32).range(1..=1000))]
    rounds: u32,
    /// Measured time of a round [default: 25 for put, lock and txn, so that each round has a checkpoint; otherwise 6]
    #[arg(long, value_parser = value_parser!(u64).range(1..=3600))]
    seconds: Option<u64>,
    /// Time before the measurement of each round
    #[arg(long, value_name = "SECONDS", default_value_t = 2, value_parser = value_parser!(u64).range(..=3600))]
    warm_up: u64,
    /// Number of clients, each with one request in flight
    #[arg(long, value_name = "COUNT", default_value_t = 64, value_parser = value_parser!(u32).range(1..=1024))]
    clients: u32,
    /// Number of keys, and of locks
    #[arg(long, value_name = "COUNT", default_value_t = 100_000)]
    #[arg(value_parser = value_parser!(u32).range(i64::from(CONTENDED_KEYS)..=100_000_000))]
    keys: u32,
    /// Size of each value
    #[arg(long, value_name = "BYTES", default_value_t = 256, value_parser = value_parser!(u32).range(..=262_144))]
    value: u32,
    /// Also write an SVG bar chart to this file
    #[arg(long, value_name = "FILE")]
    chart: Option<PathBuf>,
}

impl Arguments {
    /// A member delays the checkpoint of many changes by up to 20 s. A shorter round would not include that work.
    fn seconds_of(&self, operation: Operation) -> u64 {
        self.seconds.unwrap_or(match operation {
            Operation::Put | Operation::Lock | Operation::Txn => 25,
            Operation::Get | Operation::Update => 6,
        })
    }

    fn load_of(&self, operation: Operation) -> Load {
        Load {
            clients: self.clients,
            keys: self.keys,
            value_bytes: self.value as usize,
            warm_up: Duration::from_secs(self.warm_up),
            duration: Duration::from_secs(self.seconds_of(operation)),
        }
    }
}

#[tokio::main]
async fn main() -> ExitCode {
    let Err(error) = run(&Arguments::parse()).await else { return ExitCode::SUCCESS };
    report(&format!("error: {error:#}"));
    ExitCode::FAILURE
}

async fn run(arguments: &Arguments) -> Result<()> {
    if let Some(folder) = arguments.chart.as_deref().and_then(Path::parent) {
        let exists = folder.as_os_str().is_empty() || folder.is_dir();
        ensure!(exists, "can't write the chart, because the folder {} does not exist", folder.display());
    }
    let mut interrupt = signal(SignalKind::interrupt())?;
    let mut terminate = signal(SignalKind::terminate())?;
    let mut hangup = signal(SignalKind::hangup())?;
    // A signal drops the comparison, and with it the stores.
    tokio::select! {
        biased;
        _ = interrupt.recv() => {}
        _ = terminate.recv() => {}
        _ = hangup.recv() => {}
        result = compare(arguments) => return result,
    }
    bail!("interrupted. The stores were stopped, and their data was removed")
}

async fn compare(arguments: &Arguments) -> Result<()> {
    let mut stores = start_stores(arguments).await?;
    let method = describe_method(arguments, &stores);
    report(&method);
    for store in &mut stores {
        report(&format!("Filling {}", store.name()));
        arguments.load_of(Operation::Put).fill(store).await?;
        if arguments.pause {
            store.pause();
        }
    }
    let mut comparisons = Vec::new();
    for &operation in &arguments.operations {
        comparisons.push(alternate(operation, arguments, &mut stores).await?);
    }
    write!(io::stdout(), "{method}\n\n{}", table(&comparisons)).context("can't print the table")?;
    if let Some(path) = &arguments.chart {
        fs::write(path, chart(&comparisons)).with_context(|| format!("can't write {}", path.display()))?;
    }
    let errors: u64 = comparisons.iter().map(Comparison::errors).sum();
    ensure!(errors == 0, "{errors} requests failed. The lines of the rounds above show an error of each round");
    Ok(())
}

/// Ratios are relative to the first of these stores.
async fn start_stores(arguments: &Arguments) -> Result<Vec<Store>> {
    let (binary, mut stores) = (&arguments.annulus, Vec::new());
    if !arguments.no_etcd {
        stores.push(Store::start_etcd().await?);
    }
    stores.push(Store::start_annulus("Annulus", binary).await?);
    if arguments.keyspace {
        stores.push(Store::start_keyspace(binary).await?);
    }
    if arguments.tls {
        stores.push(Store::start_with_tls(binary).await?);
    }
    if arguments.sidecar {
        stores.push(Store::start_with_sidecar(binary).await?);
    }
    if arguments.backup {
        stores.push(Store::start_with_backups(binary).await?);
    }
    if let Some(older) = &arguments.older {
        stores.push(Store::start_annulus("older Annulus", older).await?);
    }
    Ok(stores)
}

/// Measures one operation on all stores in turn. Each round starts with another store.
async fn alternate(operation: Operation, arguments: &Arguments, stores: &mut [Store]) -> Result<Comparison> {
    let (rounds, mut samples) = (arguments.rounds, vec![Vec::new(); stores.len()]);
    for round in 0..rounds as usize {
        for turn in 0..stores.len() {
            let index = (round + turn) % stores.len();
            stores[index].resume().await;
            let sample = arguments.load_of(operation).measure(&mut stores[index], operation).await?;
            if arguments.pause {
                stores[index].pause();
            }
            let (title, store) = (operation.title(), stores[index].name());
            report(&format!("{title}, round {} of {rounds}, {store}: {}", round + 1, describe_sample(&sample)));
            samples[index].push(sample);
        }
    }
    Ok(Comparison::new(operation, stores.iter().map(Store::name).zip(samples)))
}

fn describe_method(arguments: &Arguments, stores: &[Store]) -> String {
    let Arguments { rounds, warm_up, clients, value, .. } = arguments;
    let seconds = BTreeSet::from_iter(arguments.operations.iter().map(|operation| arguments.seconds_of(*operation)));
    let seconds = Vec::from_iter(seconds.iter().map(u64::to_string)).join(" or ");
    let versions: Vec<String> = stores.iter().map(|store| format!("{} {}", store.name(), store.version())).collect();
    let (versions, machine, keys) = (versions.join(", "), describe_machine(), number(arguments.keys.into()));
    format!(
        "Stores: {versions}. Machine: {machine}.\nClients: {clients}. Keys: {keys}, with values of {value} bytes. \
         Rounds: {rounds}, each of {seconds} s after a warm-up of {warm_up} s."
    )
}

fn describe_sample(sample: &Sample) -> String {
    let mut figures = format!("{} per second, {} µs of CPU time", number(sample.per_second()), number(sample.cpu_us()));
    if sample.backups > 0 {
        figures += &format!(", backups: {}", sample.backups);
    }
    match &sample.first_error {
        Some(error) => format!("{figures}, {} errors, such as: {error}", sample.errors),
        None => figures,
    }
}

/// Prints a line to stderr. `eprintln!` panics if stderr is closed, and a release build would then exit without stopping the stores.
fn report(line: &str) {
    let _ = writeln!(io::stderr(), "{line}");
}
