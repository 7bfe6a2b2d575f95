//! `annulus-load`: a load generator that runs as a pod next to the store under test. It sends puts and gets until it is
//! stopped, and then checks the history for linearizability. See `tests/processes/harness/src/load_server.rs` for its HTTP API.

mod etcd;

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use annulus_harness::{Counter, Credentials, Dataset, LoadConfig, LoadServerConfig, serve_with_credentials};
use clap::Parser;
use tokio::net::TcpListener;
use tokio::signal::unix::{SignalKind, signal};

/// Generates load on a store and verifies the responses.
#[derive(Parser)]
struct Arguments {
    /// Client addresses of the store, separated by commas
    #[arg(long, value_delimiter = ',', required_unless_present_any = ["count", "s3", "etcd"])]
    endpoints: Vec<String>,
    #[command(flatten)]
    credentials: Credentials,
    /// Send all requests through annulus-client, which follows membership changes
    #[arg(long)]
    client_only: bool,
    /// Pause of each client between two requests, in milliseconds
    #[arg(long, default_value_t = 20)]
    pause_ms: u64,
    /// Number of keys to write before the load starts
    #[arg(long, default_value_t = 0)]
    fill: usize,
    /// Value size of those keys, in bytes
    #[arg(long, default_value_t = 1024)]
    value: usize,
    /// Increment this key instead of generating load, under a lock of the same name, through the sidecar at
    /// ANNULUS_ENDPOINT
    #[arg(long, value_name = "KEY", conflicts_with = "endpoints")]
    count: Option<String>,
    /// Lease duration of that lock, in milliseconds
    #[arg(long, default_value_t = 5000)]
    ttl_ms: u64,
    /// Exit after this number of increments (0: never)
    #[arg(long, default_value_t = 0)]
    times: u64,
    /// Serve S3 from this folder instead of generating load
    #[arg(long, value_name = "FOLDER", conflicts_with_all = ["endpoints", "count"])]
    s3: Option<PathBuf>,
    /// Use a keyspace instead of generating load: through the sidecar, or with --secret
    #[arg(long, conflicts_with_all = ["endpoints", "count", "s3"])]
    etcd: bool,
    /// Folder with the Secret of a StorageKeyspace
    #[arg(long, value_name = "FOLDER", requires = "etcd")]
    secret: Option<PathBuf>,
    /// TTL of the lease in the keyspace
    #[arg(long, default_value_t = 30)]
    lease_seconds: i64,
    /// Send standard input to this path below /v3/, print the response, and exit
    #[arg(long, value_name = "PATH", requires = "etcd")]
    call: Option<String>,
    /// Listen address for /progress, /reset and /stop, or for S3
    #[arg(long, default_value = "0.0.0.0:7080")]
    listen: SocketAddr,
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> ExitCode {
    let arguments = Arguments::parse();
    // PID 1 of a container has no default action for SIGTERM.
    let Ok(mut terminate) = signal(SignalKind::terminate()) else { return ExitCode::FAILURE };
    let work = async {
        match (&arguments.count, &arguments.s3) {
            (Some(name), _) => count(name, &arguments).await,
            (None, Some(folder)) => serve_s3(folder, arguments.listen).await,
            (None, None) if arguments.etcd => use_keyspace(&arguments).await,
            (None, None) => load(&arguments).await,
        }
    };
    tokio::select! {
        _ = terminate.recv() => ExitCode::SUCCESS,
        ended = work => match ended {
            Ok(()) => ExitCode::SUCCESS,
            Err(error) => {
                eprintln!("{error}");
                ExitCode::FAILURE
            }
        },
    }
}

async fn load(arguments: &Arguments) -> Result<(), String> {
    let address = |endpoint: &String| match endpoint.strip_prefix("https://") {
        Some(_) if arguments.credentials.ca.is_none() => Err(format!("{endpoint} needs --ca")),
        address => Ok(address.unwrap_or(endpoint).to_owned()),
    };
    let config = LoadServerConfig {
        load_config: LoadConfig {
            addresses: arguments.endpoints.iter().map(address).collect::<Result<_, _>>()?,
            each_member: !arguments.client_only,
            watches: true,
            pause: Duration::from_millis(arguments.pause_ms),
        },
        dataset: Dataset { keys: arguments.fill, value_bytes: arguments.value },
    };
    let listen = arguments.listen;
    let listener = TcpListener::bind(listen).await.map_err(|error| format!("can't listen on {listen}: {error}"))?;
    serve_with_credentials(listener, config, arguments.credentials.clone()).await.map_err(|error| error.to_string())
}

async fn use_keyspace(arguments: &Arguments) -> Result<(), String> {
    let application = etcd::Application::new(arguments.secret.as_deref())?;
    match &arguments.call {
        Some(path) => {
            let body = std::io::read_to_string(std::io::stdin()).map_err(|error| error.to_string())?;
            println!("{}", application.call(path, body.into()).await);
        }
        None => application.run(arguments.lease_seconds).await,
    }
    Ok(())
}

async fn serve_s3(folder: &Path, listen: SocketAddr) -> Result<(), String> {
    let listener = TcpListener::bind(listen).await.map_err(|error| format!("can't listen on {listen}: {error}"))?;
    Err(format!("the S3 server has stopped: {:?}", annulus_test_s3::serve(listener, folder).await))
}

async fn count(name: &str, arguments: &Arguments) -> Result<(), String> {
    let endpoint = std::env::var("ANNULUS_ENDPOINT").map_err(|_| "ANNULUS_ENDPOINT is not set".to_owned())?;
    let counter = Counter {
        endpoint: endpoint.trim_start_matches("http://").trim_end_matches('/').to_owned(),
        name: name.to_owned(),
        ttl: Duration::from_millis(arguments.ttl_ms),
        pause: Duration::from_millis(arguments.pause_ms),
        times: arguments.times,
    };
    counter.run().await
}
