//! Arguments of `bench`.

use annulus_command::connect::Connect;
use annulus_command::output::Format;
use clap::{Args, ValueEnum};

/// Workload of a benchmark.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Operation {
    /// Writes
    Put,
    /// Linearizable reads
    Get,
    /// 50% writes and 50% reads
    Mixed,
    /// Acquire and release a random lock
    Lock,
    /// All clients queue for one lock and release it immediately; measures the handover time
    Queue,
    /// Transactions that write two random keys
    Txn,
    /// Transactions that write two keys in the same partition
    TxnOne,
    /// Read two keys atomically, then write both if they are unchanged; only commits are counted
    Rmw,
}

/// Options of a benchmark.
#[derive(Debug, Args)]
#[command(
    after_help = "Each client has one request in flight. It picks a random key, and sends the request to the key's \
                  leader. Keys are numbered from bench/000000000000. Errors are counted by kind and do not stop the benchmark. \
                  Requests are not retried unless you set --retries. Ctrl-C stops early and prints the results.\n\n\
                  With --rate, latency is measured from the scheduled send time, so it includes stalls of the store.\n\n\
                  --keys also sets the number of locks. For rmw, fewer keys cause more conflicts. The queue workload \
                  does not support --rate. The lock, queue and rmw workloads never retry."
)]
pub struct Bench {
    /// Workload to run
    #[arg(long, value_enum, default_value = "put", value_name = "OPERATION")]
    pub(crate) op: Operation,
    /// Number of concurrent clients
    #[arg(long, default_value_t = 64, value_name = "COUNT", value_parser = clap::value_parser!(u32).range(1..=100_000))]
    pub(crate) clients: u32,
    /// Duration in seconds
    #[arg(long, default_value_t = 10, value_name = "SECONDS", value_parser = clap::value_parser!(u64).range(1..=86_400))]
    pub(crate) secs: u64,
    /// Value size in bytes
    #[arg(long, default_value_t = 256, value_name = "BYTES", value_parser = clap::value_parser!(u32).range(..=8_388_608))]
    pub(crate) value: u32,
    /// Number of distinct keys
    #[arg(long, default_value_t = 100_000, value_name = "COUNT")]
    #[arg(value_parser = clap::value_parser!(u64).range(1..1_000_000_000_000))]
    pub(crate) keys: u64,
    /// Text before the number of each key and lock
    #[arg(long, default_value = "bench/", value_name = "TEXT")]
    pub(crate) prefix: String,
    /// For put, get and mixed: use some keys much more often than others (Zipf distribution)
    #[arg(long)]
    pub(crate) skewed: bool,
    /// Write every key once before measuring
    #[arg(long)]
    pub(crate) fill: bool,
    /// Maximum requests per second, evenly spaced [default: unlimited]
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u32).range(1..=10_000_000))]
    pub(crate) rate: Option<u32>,
    /// Maximum retries of a failed request; the result reports how many requests were retried
    #[arg(long, default_value_t = 0, value_name = "COUNT", value_parser = clap::value_parser!(u32).range(..=100))]
    pub(crate) retries: u32,
    /// Number of client threads [default: half of the CPU cores]
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u32).range(1..=1024))]
    pub(crate) threads: Option<u32>,
    #[command(flatten)]
    pub(crate) connect: Connect,
    /// Output format
    #[arg(long, short, value_enum, default_value_t, value_name = "FORMAT")]
    pub(crate) output: Format,
}
