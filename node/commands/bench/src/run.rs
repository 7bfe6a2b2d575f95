//! Runs the phases of a benchmark on threads, and shows their progress.

use std::io::{self, IsTerminal};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::thread;
use std::time::{Duration, Instant};

use annulus_client::Ring;
use annulus_command::exit::Failure;
use annulus_command::troubleshooting;
use bytes::Bytes;
use indicatif::{ProgressBar, ProgressStyle};
use rand::Rng;
use tokio::runtime::Runtime;

use crate::args::{self, Operation};
use crate::keys::KeysByPartition;
use crate::load::{Load, runtime};
use crate::report;
use crate::tally::Tally;

/// Refresh interval of the progress bar.
const TICK: Duration = Duration::from_millis(100);

/// Runs the benchmark and prints the report.
pub fn run(arguments: args::Bench) -> Result<(), Failure> {
    let arguments = Arc::new(arguments);
    // Each client has a connection to each member.
    annulus_net::open_files::raise_limit();
    let runtime = runtime()?;
    // Fail early, with a complete error message, if the store is unreachable.
    let ring = runtime.block_on(async { arguments.connect.client()?.ring().await.map_err(Failure::from) })?;
    let mut value = vec![0; arguments.value as usize];
    rand::rng().fill_bytes(&mut value);
    let value = Bytes::from(value);
    if arguments.fill {
        let load = Load::new(&arguments, value.clone(), KeysByPartition::default());
        let bar = bar(arguments.keys, "fill {bar:40} {pos}/{len} keys, {eta} left");
        let result = load.run_on_threads(&runtime, &bar, Load::run_fill)?;
        result.into_iter().collect::<Result<(), _>>()?;
        if load.stop.load(Ordering::Relaxed) {
            return Err(Failure::Refused("interrupted while filling; nothing was measured".into()));
        }
    }
    let keys_by_partition = keys_by_partition(&arguments, &ring)?;
    let load = Load::new(&arguments, value, keys_by_partition);
    let began = Instant::now();
    let bar = bar(arguments.secs, "{msg} {bar:40} {pos}/{len} s");
    let tallies = load.run_on_threads(&runtime, &bar, Load::run_measured)?;
    let mut sum = Tally::new(arguments.op);
    for tally in tallies {
        sum.add(&tally?);
    }
    // The requested duration, or less after Ctrl-C, extended to the last response.
    let stopped = began.elapsed().min(Duration::from_secs(arguments.secs));
    let took = sum.last_response.map_or(stopped, |last| stopped.max(last - began));
    let queue = load.queue();
    let report = report::Report::new(&arguments, ring.members.len(), &sum, &queue, took);
    report.write(arguments.output)?;
    match sum.succeeded() {
        _ if !queue.is_in_order() => Err(Failure::Refused("the lock was not handed over in token order".into())),
        0 => Err(Failure::Unavailable("no request succeeded".into()).see(troubleshooting::FIRST_STEPS)),
        _ => Ok(()),
    }
}

/// Checks that `--keys` is large enough, and groups the keys by partition for `txn-one`.
fn keys_by_partition(arguments: &args::Bench, ring: &Ring) -> Result<KeysByPartition, Failure> {
    match arguments.op {
        Operation::Txn | Operation::Rmw if arguments.keys < 2 => {
            Err(Failure::Usage("--keys must be at least 2, because each transaction uses two keys".into()))
        }
        Operation::TxnOne => Some(KeysByPartition::find(ring, &arguments.prefix, arguments.keys))
            .filter(|keys_by_partition| !keys_by_partition.is_empty())
            .ok_or_else(|| Failure::Usage("no two keys are in the same partition; increase --keys".into())),
        _ => Ok(KeysByPartition::default()),
    }
}

impl Load {
    /// Runs `work` on every thread with its share of the clients, while updating the bar and handling Ctrl-C.
    fn run_on_threads<T: Send + 'static>(
        self: &Arc<Self>,
        runtime: &Runtime,
        bar: &ProgressBar,
        work: fn(Arc<Self>, u32) -> T,
    ) -> Result<Vec<T>, Failure> {
        let clients = self.arguments.clients;
        let cores = thread::available_parallelism().map_or(1, |cores| u32::try_from(cores.get()).unwrap_or(1));
        let threads = self.arguments.threads.unwrap_or((cores / 2).max(1)).min(clients);
        let handles = (0..threads).map(|place| {
            let load = Arc::clone(self);
            let share = clients / threads + u32::from(place < clients % threads);
            thread::spawn(move || work(load, share))
        });
        let handles: Vec<_> = handles.collect();
        runtime.block_on(self.watch(bar, &|| handles.iter().all(thread::JoinHandle::is_finished)))?;
        let joined = handles.into_iter().map(thread::JoinHandle::join).collect::<Result<_, _>>();
        joined.map_err(|_| Failure::Refused("a benchmark thread panicked; this is a bug in annulus".into()))
    }

    async fn watch(&self, bar: &ProgressBar, finished: &dyn Fn() -> bool) -> Result<(), Failure> {
        let began = Instant::now();
        let mut tick = tokio::time::interval(TICK);
        let fill = bar.length() != Some(self.arguments.secs);
        while !finished() {
            tokio::select! {
                _ = tick.tick() => {}
                interrupted = tokio::signal::ctrl_c() => {
                    interrupted.map_err(|error| Failure::system("signal handlers can't be installed", &error))?;
                    self.stop.store(true, Ordering::Relaxed);
                }
            }
            let done = self.done.load(Ordering::Relaxed);
            let seconds = began.elapsed().as_secs_f64();
            if fill {
                bar.set_position(done.min(self.arguments.keys));
            } else {
                bar.set_position(began.elapsed().as_secs());
                bar.set_message(format!("{:.0}/s", done as f64 / seconds.max(0.001)));
            }
        }
        bar.finish_and_clear();
        Ok(())
    }
}

/// Returns a progress bar, which is hidden unless stderr is a terminal.
fn bar(length: u64, template: &str) -> ProgressBar {
    if !io::stderr().is_terminal() {
        return ProgressBar::hidden();
    }
    let style = ProgressStyle::with_template(template).unwrap_or_else(|_| ProgressStyle::default_bar());
    ProgressBar::new(length).with_style(style)
}
