//! `annulus sidecar`: serves the store on an application's localhost until SIGTERM or SIGINT.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::time::{Duration, Instant};

use annulus_client::Client;
use annulus_client::sidecar::{Config, Ended, Error, MIN_MEMORY, Sidecar, default_memory};
use annulus_command::credentials::Credentials;
use annulus_command::exit::Failure;
use annulus_command::output::Format;
use annulus_command::{input, troubleshooting};
use annulus_etcd_client::sidecar::Sidecar as EtcdSidecar;
use annulus_process::log;
use annulus_tls::{Pem, ServerTls};
use annulus_types::keyspace::Name;
use clap::Args;
use futures_util::FutureExt;
use futures_util::future::OptionFuture;
use prometheus_client::encoding::text::encode_registry;
use prometheus_client::registry::Registry;
use rustix::system::uname;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::watch;

use crate::sidecar_etcd;

const CHECK_TIMEOUT: Duration = Duration::from_secs(10);
const CHECK_INTERVAL: Duration = Duration::from_millis(20);

#[derive(Debug, Args)]
#[command(
    after_help = "On SIGTERM or SIGINT, the sidecar waits up to 5 s for open requests. It then takes up to 5 s to release \
     all locks that were acquired through it."
)]
pub(crate) struct Arguments {
    /// Loopback address on which to serve the application
    #[arg(long, env = "ANNULUS_SIDECAR_LISTEN", default_value = "127.0.0.1:7070", value_name = "ADDRESS:PORT")]
    #[arg(value_parser = address)]
    listen: SocketAddr,
    /// Also serve the application on this Unix socket
    #[arg(long, env = "ANNULUS_SIDECAR_UNIX_SOCKET", value_name = "PATH")]
    unix_socket: Option<PathBuf>,
    /// Also serve this keyspace at --etcd-listen, as an etcd without TLS or credentials
    #[arg(long, env = "ANNULUS_SIDECAR_KEYSPACE", value_name = "NAME")]
    keyspace: Option<Name>,
    /// Loopback address on which to serve --keyspace
    #[arg(long, env = "ANNULUS_SIDECAR_ETCD_LISTEN", default_value = "127.0.0.1:2379", value_name = "ADDRESS:PORT")]
    #[arg(value_parser = address, requires = "keyspace")]
    etcd_listen: SocketAddr,
    /// Client addresses (HOST:PORT or https://HOST:PORT) of one or more members, separated by commas
    #[arg(long, short, env = "ANNULUS_ENDPOINT", value_delimiter = ',', required_unless_present = "check")]
    #[arg(value_name = "HOST:PORT,…")]
    endpoint: Vec<String>,
    #[command(flatten)]
    credentials: Credentials,
    /// Address for /healthz, /readyz, /metrics and /sidecar/locks. It does not serve the store. `[::]:PORT` listens on
    /// all IPv4 and IPv6 addresses
    #[arg(long, env = "ANNULUS_SIDECAR_STATUS_LISTEN", value_name = "ADDRESS:PORT", value_parser = address)]
    status_listen: Option<SocketAddr>,
    /// Certificate (PEM) with which --status-listen also accepts https. Reloaded when it changes
    #[arg(long, env = "ANNULUS_SIDECAR_METRICS_TLS_CERT", value_name = "FILE")]
    #[arg(requires_all = ["metrics_tls_key", "status_listen"])]
    metrics_tls_cert: Option<PathBuf>,
    /// Private key (PEM) of --metrics-tls-cert
    #[arg(long, env = "ANNULUS_SIDECAR_METRICS_TLS_KEY", value_name = "FILE", requires = "metrics_tls_cert")]
    metrics_tls_key: Option<PathBuf>,
    /// State file that lets locks survive a crash of the sidecar
    #[arg(long, env = "ANNULUS_SIDECAR_STATE", value_name = "FILE")]
    state: Option<PathBuf>,
    /// Memory limit for requests and responses in flight, such as 32MiB. Above it, new requests are rejected and can be
    /// retried [default: half of the container's memory limit, or 64MiB if it has none]
    #[arg(long, env = "ANNULUS_SIDECAR_MEMORY", value_name = "SIZE", value_parser = memory)]
    memory: Option<usize>,
    /// Owner name for locks if the application sets none [default: the host name]
    #[arg(long, env = "ANNULUS_SIDECAR_OWNER", value_name = "NAME", value_parser = owner)]
    owner: Option<String>,
    /// If a new store replaces the old one at the endpoints, drop all locks and continue with it, instead of exiting
    #[arg(long, env = "ANNULUS_SIDECAR_FOLLOW_REPLACED_STORE")]
    follow_replaced_store: bool,
    /// Log format
    #[arg(long, env = "ANNULUS_LOG_FORMAT", value_enum, default_value = "text", value_name = "FORMAT")]
    log_format: Format,
    /// Log level, such as info or warn
    #[arg(long, env = "ANNULUS_LOG_LEVEL", default_value = "info", value_name = "LEVEL")]
    log_level: String,
    /// Do not start a sidecar; wait up to 10 s until the one at --listen responds
    #[arg(long)]
    check: bool,
}

fn memory(text: &str) -> Result<usize, String> {
    let size = usize::try_from(input::size(text)?).ok();
    size.filter(|size| *size >= MIN_MEMORY).ok_or_else(|| format!("it must be at least {}MiB", MIN_MEMORY >> 20))
}

fn owner(text: &str) -> Result<String, String> {
    let longest = annulus_client::lock::MAX_OWNER_BYTES;
    if (1..=longest).contains(&text.len()) {
        Ok(text.to_owned())
    } else {
        Err(format!("it must have 1 to {longest} bytes"))
    }
}

/// Runs a sidecar until SIGTERM or SIGINT, or waits for one.
pub(crate) async fn run(arguments: Arguments) -> Result<(), Failure> {
    if arguments.check {
        return check(arguments.listen).await;
    }
    let filter = log::filter(&arguments.log_level).map_err(|error| Failure::Usage(format!("--log-level {error}")))?;
    log::start(filter, matches!(arguments.log_format, Format::Json))
        .map_err(|error| Failure::system("the log can't be started", &error))?;
    // Install the handlers early: PID 1 in a container ignores signals that have no handler.
    let shutdown = shutdown_signal()?;
    let listen = arguments.listen;
    let is_own =
        |endpoint: &String| endpoint.trim().trim_start_matches("http://").trim_end_matches('/').parse() == Ok(listen);
    if arguments.endpoint.iter().any(is_own) {
        return Err(Failure::Usage(format!(
            "--endpoint {listen} is this sidecar itself; use the addresses of members"
        )));
    }
    // Only the timeout of a request limits its attempts.
    let builder = arguments.credentials.builder(&arguments.endpoint).max_attempts(u32::MAX);
    let client = builder.follow_replaced_store(arguments.follow_replaced_store).build()?;
    let files = arguments.metrics_tls_cert.zip(arguments.metrics_tls_key);
    let tls = files.map(|(certificate, key)| ServerTls::new(Pem::File(certificate), Pem::File(key)));
    let tls = tls.transpose().map_err(|error| Failure::Usage(error.to_string()))?;
    let mut memory = arguments.memory.unwrap_or_else(default_memory);
    let etcd = arguments.keyspace.map(|keyspace| {
        memory /= 2;
        sidecar_etcd::bind(
            keyspace,
            arguments.etcd_listen,
            &arguments.endpoint,
            &arguments.credentials,
            memory.max(MIN_MEMORY),
        )
    });
    let etcd = etcd.transpose()?;
    let config = Config {
        listen,
        unix_socket: arguments.unix_socket,
        status_listen: arguments.status_listen,
        state: arguments.state,
        owner: arguments.owner.unwrap_or_else(|| uname().nodename().to_string_lossy().into_owned()),
        memory,
    };
    let mut sidecar = Sidecar::bind(client, config).await.map_err(|error| match error {
        Error::NotLoopback(_) => Failure::Usage(error.to_string()),
        Error::Listen { .. } | Error::SocketInUse(_) | Error::State { .. } => Failure::Refused(error.to_string()),
    })?;
    if let Some(tls) = tls {
        sidecar.set_status_tls(tls);
    }
    tracing::info!(address = %sidecar.address(), endpoint = arguments.endpoint.join(","), "serving the store");
    serve(sidecar, etcd, shutdown).await
}

fn shutdown_signal() -> Result<impl Future<Output = ()>, Failure> {
    let handler = |kind| signal(kind).map_err(|error| Failure::system("signal handlers can't be installed", &error));
    let (mut terminate, mut interrupt) = (handler(SignalKind::terminate())?, handler(SignalKind::interrupt())?);
    Ok(async move {
        let signal = tokio::select! {
            _ = terminate.recv() => "SIGTERM",
            _ = interrupt.recv() => "SIGINT",
        };
        tracing::info!(signal, "shutting down: finishing open requests, then releasing locks");
    })
}

/// Runs both ports. The etcd port stops with the other one.
async fn serve(
    mut sidecar: Sidecar,
    etcd: Option<EtcdSidecar>,
    shutdown: impl Future<Output = ()>,
) -> Result<(), Failure> {
    let (stop, stopped) = watch::channel(false);
    let (mut registry, etcd_metrics) =
        (Registry::with_prefix("annulus_sidecar"), etcd.as_ref().map(EtcdSidecar::metrics));
    log::register(&mut registry);
    sidecar.set_other_metrics(move |text| {
        encode_registry(text, &registry).expect("a string accepts all text");
        etcd_metrics.iter().for_each(|write| write(text));
    });
    if let Some(etcd) = &etcd {
        tracing::info!(address = %etcd.address(), "serving the keyspace");
    }
    let stop_etcd = || _ = stop.send_replace(true);
    let running = sidecar.run(shutdown.inspect(|()| stop_etcd())).inspect(|_| stop_etcd());
    let (ended, _) = tokio::join!(running, OptionFuture::from(etcd.map(|etcd| etcd.run(stopped))));
    match ended {
        Ended::Told => {
            tracing::info!("stopped");
            Ok(())
        }
        Ended::OtherStore => Err(Failure::Unavailable(
            "the endpoints now belong to another store, and the locks in the old store are lost; restart the \
             sidecar to use the new store"
                .to_owned(),
        )
        .see("wrong-cluster")),
    }
}

/// Parses an address. A bare port means 127.0.0.1.
fn address(text: &str) -> Result<SocketAddr, &'static str> {
    let port = text.parse().map(|port: u16| SocketAddr::from((Ipv4Addr::LOCALHOST, port)));
    port.or_else(|_| text.parse()).map_err(|_| "write an IP address and a port, such as 127.0.0.1:7070")
}

/// Waits until the sidecar at this address responds.
async fn check(listen: SocketAddr) -> Result<(), Failure> {
    let nodes = Client::builder([listen.to_string()]).build()?.nodes();
    let until = Instant::now() + CHECK_TIMEOUT;
    loop {
        let response = nodes.healthy(&listen.to_string()).await;
        match response {
            // An overloaded sidecar counts as running.
            Ok(_) => return Ok(()),
            Err(_) if Instant::now() < until => tokio::time::sleep(CHECK_INTERVAL).await,
            Err(error) => {
                return Err(Failure::Unavailable(format!("no sidecar responds at {listen}: {error}"))
                    .see(troubleshooting::CANNOT_CONNECT));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_port_alone_is_on_the_loopback_address() {
        assert_eq!(address("8154").unwrap().to_string(), "127.0.0.1:8154");
        assert_eq!(address("[::]:7071").unwrap().to_string(), "[::]:7071");
        for wrong in ["localhost", "", "70000", "127.0.0.1"] {
            assert!(address(wrong).is_err(), "{wrong}");
        }
    }
}
