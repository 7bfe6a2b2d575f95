//! Arguments of `dev` and `node`, which start members.

use std::path::PathBuf;

use clap::Args;
use clap::builder::NonEmptyStringValueParser;

use crate::output::Format;

#[derive(Debug, Args)]
#[command(
    after_help = "Members listen on 127.0.0.1. The client port of member N is --client-port + N - 1. Its admin port \
                  is 100 higher, and its peer port is 200 higher. DIR/dev.json lists all addresses.\n\n\
                  Restart with a different --members to grow or shrink the store. It stays available while replicas \
                  move, and `annulus plan --watch` shows the progress. To change the number of replicas, use \
                  `annulus members replicas`. A removed member stops after its replicas have moved, and its volume \
                  is kept as DIR/node-N/left-ID. If you delete DIR/node-N/data, a new member replaces the old one.\n\n\
                  --file uses only these fields of the spec: replicas, replicationFactor, partitions and settings. \
                  Edits to replicas and replicationFactor apply while the store runs. Each cluster name has its own \
                  data folder."
)]
pub(crate) struct Dev {
    /// Run the StorageCluster in this Kubernetes manifest; - reads it from stdin
    #[arg(long, short, value_name = "FILE", conflicts_with = "members")]
    pub(crate) file: Option<PathBuf>,
    /// Number of members; can differ between starts. Three or more tolerate the failure of one member
    #[arg(long, default_value_t = 3, value_name = "COUNT", value_parser = clap::value_parser!(u16).range(1..=99))]
    pub(crate) members: u16,
    /// Comma-separated zones, assigned to the members round-robin and kept across restarts
    #[arg(long, value_delimiter = ',', value_name = "ZONE,…", value_parser = NonEmptyStringValueParser::new())]
    pub(crate) zones: Vec<String>,
    /// Data folder, kept across restarts [default: in the user's data folder]
    #[arg(long, value_name = "DIR")]
    pub(crate) data: Option<PathBuf>,
    /// The first member's client port
    #[arg(long, default_value_t = 7070, value_name = "PORT", value_parser = clap::value_parser!(u16).range(1..=65_000))]
    pub(crate) client_port: u16,
    /// Require TLS and credentials, and apply the StorageAccess documents of --file. Creates a CA and an admin token in
    /// DIR/tls. Cannot be turned off again for the same DIR
    #[arg(long)]
    pub(crate) tls: bool,
    /// Do not restart members that exit
    #[arg(long)]
    pub(crate) no_restart: bool,
    /// The binary that members run [default: this one]
    #[arg(long, hide = true, value_name = "FILE")]
    pub(crate) program: Option<PathBuf>,
}

#[derive(Debug, Args)]
#[command(
    after_help = "Flags override environment variables (ANNULUS_NAME, ANNULUS_CLIENT_LISTEN and so on), which override the \
     configuration file. See docs/configuration.md for all settings."
)]
pub(crate) struct Node {
    /// Configuration file (YAML)
    #[arg(long, env = "ANNULUS_CONFIG", value_name = "FILE")]
    pub(crate) config: Option<PathBuf>,
    /// Name of the node; must be unique in the store
    #[arg(long)]
    pub(crate) name: Option<String>,
    /// Data folder
    #[arg(long, value_name = "DIR")]
    pub(crate) data: Option<PathBuf>,
    /// Listen address for clients
    #[arg(long, value_name = "ADDRESS:PORT")]
    pub(crate) client_listen: Option<String>,
    /// Listen address for admin requests, such as those of the operator
    #[arg(long, value_name = "ADDRESS:PORT")]
    pub(crate) admin_listen: Option<String>,
    /// Listen address for other members
    #[arg(long, value_name = "ADDRESS:PORT")]
    pub(crate) peer_listen: Option<String>,
    /// Zone that the node runs in
    #[arg(long)]
    pub(crate) zone: Option<String>,
    /// Certificate of the member (PEM). The three TLS files are reloaded when they change
    #[arg(long, value_name = "FILE")]
    pub(crate) tls_cert: Option<PathBuf>,
    /// Private key for --tls-cert
    #[arg(long, value_name = "FILE")]
    pub(crate) tls_key: Option<PathBuf>,
    /// CA certificates for verifying members, the operator and users
    #[arg(long, value_name = "FILE")]
    pub(crate) tls_ca: Option<PathBuf>,
    /// DNS name that identifies member certificates; no other certificate may have it [default:
    /// member.annulus.internal]
    #[arg(long, value_name = "NAME")]
    pub(crate) tls_member_name: Option<String>,
    /// For a new store: Open (default), or Authenticated, which also requires TLS on all ports. `annulus security` changes an existing store
    #[arg(long, value_name = "MODE")]
    pub(crate) clients: Option<String>,
    /// For a new store: TLS on the client port is Off, Optional (default for Open) or Required
    #[arg(long, value_name = "MODE")]
    pub(crate) tls_clients: Option<String>,
    /// For a new store: TLS on the peer and admin ports is Off (default for Open) or Required
    #[arg(long, value_name = "MODE")]
    pub(crate) tls_members: Option<String>,
    /// Append rejected requests and admin actions to this file, as JSON lines; - is stdout
    #[arg(long, value_name = "FILE")]
    pub(crate) audit_log: Option<PathBuf>,
    /// Log format
    #[arg(long, value_enum, value_name = "FORMAT")]
    pub(crate) log_format: Option<Format>,
    /// Print the effective configuration and exit
    #[arg(long)]
    pub(crate) print_config: bool,
    /// Exit when stdin is closed, so that the node stops with its parent process
    #[arg(long, hide = true)]
    pub(crate) exit_with_stdin: bool,
}
