//! Command line of `annulus-operator`.

use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::ExitCode;

use annulus_operator::inject::Injection;
use annulus_operator::inject::keeper::WebhookObjects;
use annulus_operator::inject::request::{Missing, Rules};
use annulus_operator::kubernetes::sidecars::VERSION;
use annulus_operator::operate::{self, Settings};
use annulus_operator::text::chain;
use annulus_process::log;
use annulus_tls::{Pem, ServerTls};
use clap::{Args, CommandFactory, FromArgMatches, Parser, ValueEnum};
use tokio::signal::unix::{SignalKind, signal};

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Kubernetes operator that creates and manages the members of a StorageCluster.
#[derive(Parser)]
#[command(version, about)]
struct Arguments {
    /// Namespaces to manage, separated by commas [default: all]
    #[arg(long, env = "ANNULUS_NAMESPACES", value_delimiter = ',', hide_env_values = true)]
    namespaces: Vec<String>,
    /// Image of members if the StorageCluster does not set one
    #[arg(long, env = "ANNULUS_NODE_IMAGE", default_value = concat!("annulus/node:", env!("CARGO_PKG_VERSION")))]
    node_image: String,
    /// Listen address for /healthz, /readyz and /metrics
    #[arg(long, env = "ANNULUS_LISTEN", default_value = "[::]:8080")]
    listen: SocketAddr,
    /// Certificate (PEM) with which --listen also accepts https. Reloaded when it changes
    #[arg(long, env = "ANNULUS_METRICS_TLS_CERT", value_name = "FILE", requires = "metrics_tls_key")]
    metrics_tls_cert: Option<PathBuf>,
    /// Private key (PEM) of --metrics-tls-cert
    #[arg(long, env = "ANNULUS_METRICS_TLS_KEY", value_name = "FILE", requires = "metrics_tls_cert")]
    metrics_tls_key: Option<PathBuf>,
    /// Namespace of the Lease for leader election, and of the Secrets with the CA keys
    #[arg(long, env = "ANNULUS_LEASE_NAMESPACE", default_value = "default")]
    lease_namespace: String,
    /// Name of the Lease for leader election
    #[arg(long, env = "ANNULUS_LEASE_NAME", default_value = "annulus-operator")]
    lease_name: String,
    /// Identity of this operator in the Lease, usually the name of its pod
    #[arg(long, env = "ANNULUS_IDENTITY", default_value_t = identity())]
    identity: String,
    /// Give every store a NetworkPolicy that allows its peer and admin ports only to members and to the operator's pods
    #[arg(long, env = "ANNULUS_MEMBER_NETWORK_POLICY")]
    member_network_policy: bool,
    /// Set no user and no group in members, Jobs and sidecars, because the platform assigns them, as OpenShift does
    #[arg(long, env = "ANNULUS_ASSIGNED_USERS")]
    assigned_users: bool,
    #[command(flatten)]
    inject: Inject,
    /// Log format
    #[arg(long, env = "ANNULUS_LOG_FORMAT", value_enum, default_value_t = Format::Text)]
    log_format: Format,
    /// Log level, or filter directives such as `info,kube=warn`
    #[arg(long, env = "ANNULUS_LOG_LEVEL", default_value = "info")]
    log_level: String,
}

/// Sidecar injection.
#[derive(Args)]
struct Inject {
    /// Inject sidecars into pods that request one. Needs a MutatingWebhookConfiguration that points to this operator
    #[arg(long, env = "ANNULUS_INJECT")]
    inject: bool,
    /// Listen address of the webhook (HTTPS)
    #[arg(long, env = "ANNULUS_WEBHOOK_LISTEN", default_value = "[::]:9443")]
    webhook_listen: SocketAddr,
    /// Name of the webhook's Service, in the namespace of the Lease
    #[arg(long, env = "ANNULUS_WEBHOOK_SERVICE", default_value = "annulus-operator-webhook")]
    webhook_service: String,
    /// Name of the Secret with the webhook's certificate, in the namespace of the Lease
    #[arg(long, env = "ANNULUS_WEBHOOK_SECRET", default_value = "annulus-operator-webhook")]
    webhook_secret: String,
    /// Name of the MutatingWebhookConfiguration that must trust the certificate
    #[arg(long, env = "ANNULUS_WEBHOOK_CONFIGURATION", default_value = "annulus-operator")]
    webhook_configuration: String,
    /// Issuer of the webhook's certificates
    #[arg(long, env = "ANNULUS_WEBHOOK_CERTIFICATES", value_enum, default_value_t = Certificates::Operator)]
    webhook_certificates: Certificates,
    /// Image of sidecars [default: --node-image]
    #[arg(long, env = "ANNULUS_SIDECAR_IMAGE")]
    sidecar_image: Option<String>,
    /// Pull policy of the sidecar image [default: the Kubernetes default]
    #[arg(long, env = "ANNULUS_SIDECAR_PULL_POLICY", value_parser = ["Always", "IfNotPresent", "Never"])]
    sidecar_pull_policy: Option<String>,
    /// Let pods choose the image of their sidecar
    #[arg(long, env = "ANNULUS_SIDECAR_ALLOW_IMAGE")]
    sidecar_allow_image: bool,
    /// CPU limit of a sidecar if its pod does not set one, such as `100m` [default: no limit]
    #[arg(long, env = "ANNULUS_SIDECAR_CPU_LIMIT", value_parser = cpu)]
    sidecar_cpu_limit: Option<String>,
    /// Action for a pod that refers to a StorageCluster that does not exist
    #[arg(long, env = "ANNULUS_SIDECAR_MISSING_CLUSTER", value_enum, default_value_t = MissingCluster::Refuse)]
    sidecar_missing_cluster: MissingCluster,
}

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Certificates {
    /// The operator issues and renews them
    Operator,
    /// cert-manager or another tool provides them
    CertManager,
}

#[derive(Clone, Copy, ValueEnum)]
enum MissingCluster {
    /// Reject the pod
    Refuse,
    /// Start the pod without a sidecar
    Allow,
}

impl Inject {
    fn settings(
        self,
        namespaces: &BTreeSet<String>,
        node_image: &str,
        own_namespace: &str,
        omits_user: bool,
    ) -> Option<Injection> {
        self.inject.then(|| Injection {
            listen: self.webhook_listen,
            places: WebhookObjects {
                namespace: own_namespace.to_owned(),
                secret: self.webhook_secret,
                configuration: self.webhook_configuration,
                service: self.webhook_service,
            },
            keeps_certificates: self.webhook_certificates == Certificates::Operator,
            rules: Rules {
                image: self.sidecar_image.unwrap_or_else(|| node_image.to_owned()),
                pull_policy: self.sidecar_pull_policy,
                version: VERSION.to_owned(),
                allows_image: self.sidecar_allow_image,
                omits_user,
                cpu_limit: self.sidecar_cpu_limit,
                missing: match self.sidecar_missing_cluster {
                    MissingCluster::Refuse => Missing::Refuse,
                    MissingCluster::Allow => Missing::Allow,
                },
                namespaces: namespaces.clone(),
                own_namespace: own_namespace.to_owned(),
            },
        })
    }
}

#[derive(Clone, Copy, ValueEnum)]
enum Format {
    /// Human-readable text
    Text,
    /// One JSON object per line
    Json,
}

/// Reads the command line. An empty variable, such as `ANNULUS_LISTEN=`, is not set.
fn read_arguments() -> Arguments {
    let is_empty = |name: &OsStr| std::env::var_os(name).is_some_and(|value| value.to_string_lossy().trim().is_empty());
    let mut command = Arguments::command().mut_args(|argument| match argument.get_env().is_some_and(is_empty) {
        true => argument.env(None::<&'static str>),
        false => argument,
    });
    let mut matches = command.get_matches_mut();
    Arguments::from_arg_matches_mut(&mut matches).unwrap_or_else(|error| error.format(&mut command).exit())
}

fn cpu(text: &str) -> Result<String, String> {
    let is_enough =
        annulus_crds::quantity::thousandths(text).is_some_and(|thousandths| (10..=64_000).contains(&thousandths));
    if is_enough { Ok(text.to_owned()) } else { Err("must be from 10m to 64, such as `100m`".to_owned()) }
}

fn identity() -> String {
    format!("process-{}", std::process::id())
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> ExitCode {
    let arguments = read_arguments();
    let filter = match log::filter(&arguments.log_level) {
        Ok(filter) => filter,
        Err(error) => {
            eprintln!("--log-level {error}");
            return ExitCode::from(2);
        }
    };
    let files = arguments.metrics_tls_cert.zip(arguments.metrics_tls_key);
    let metrics_tls = match files.map(|(cert, key)| ServerTls::new(Pem::File(cert), Pem::File(key))).transpose() {
        Ok(tls) => tls,
        Err(error) => {
            eprintln!("{error}");
            return ExitCode::from(2);
        }
    };
    if let Err(error) = log::start(filter, matches!(arguments.log_format, Format::Json)) {
        eprintln!("the log can't be started: {error}");
        return ExitCode::FAILURE;
    }
    let namespaces = arguments.namespaces.iter().map(|name| name.trim().to_owned()).filter(|name| !name.is_empty());
    let namespaces = namespaces.collect::<BTreeSet<_>>();
    let injection = arguments.inject.settings(
        &namespaces,
        &arguments.node_image,
        &arguments.lease_namespace,
        arguments.assigned_users,
    );
    let settings = Settings {
        namespaces,
        node_image: arguments.node_image,
        listen: arguments.listen,
        metrics_tls,
        lease_namespace: arguments.lease_namespace,
        lease_name: arguments.lease_name,
        identity: arguments.identity,
        isolates_members: arguments.member_network_policy,
        omits_user: arguments.assigned_users,
        injection,
    };
    let code = match operate::run(settings, shutdown_signal()).await {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            tracing::error!(error = chain(&error), "the operator is exiting");
            ExitCode::FAILURE
        }
    };
    log::flush();
    code
}

/// Waits for SIGTERM (Kubernetes) or SIGINT (Ctrl-C).
async fn shutdown_signal() {
    let (Ok(mut terminate), Ok(mut interrupt)) = (signal(SignalKind::terminate()), signal(SignalKind::interrupt()))
    else {
        return std::future::pending().await;
    };
    tokio::select! {
        _ = terminate.recv() => {}
        _ = interrupt.recv() => {}
    }
}
