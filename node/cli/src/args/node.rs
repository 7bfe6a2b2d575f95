//! Arguments of `node`.

use std::path::PathBuf;

use annulus_command::output::Format;
use clap::Args;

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
