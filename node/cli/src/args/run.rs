//! Arguments of `dev` and `node`, which start members.

use std::path::PathBuf;

use clap::Args;
use clap::builder::NonEmptyStringValueParser;

use crate::output::Format;

#[derive(Debug, Args)]
#[command(
    after_help = "Member N listens at 127.0.0.1: for clients on port --client-port + N - 1, for the operator 100 above that, and \
                        for other members 200 above that. DIR/dev.json lists all addresses.\n\n\
                        With another --members, the store grows or shrinks while it serves. The number of replicas stays; \
                        `annulus members replicas` changes it. A member that leaves ends when its replicas have moved away, \
                        and its volume is kept as DIR/node-N/left-ID. If you delete DIR/node-N/data, a new member takes the \
                        place of the old one. `annulus plan --watch` shows the progress.\n\n\
                        With --file, replicas, replicationFactor, partitions and settings of its spec are used, and the rest \
                        is ignored. While the store runs, it follows replicas and replicationFactor in the file. Each cluster \
                        name has a data folder of its own."
)]
pub(crate) struct Dev {
    /// Run the StorageCluster in this file, which `kubectl apply` takes, too; - reads it from stdin
    #[arg(long, short, value_name = "FILE", conflicts_with = "members")]
    pub(crate) file: Option<PathBuf>,
    /// How many members; a store of three or more goes on when one of them dies. May change from one start to the next
    #[arg(long, default_value_t = 3, value_name = "COUNT", value_parser = clap::value_parser!(u16).range(1..=99))]
    pub(crate) members: u16,
    /// Zones for the members, separated by commas, in turn by their number; they stay from one start to the next
    #[arg(long, value_delimiter = ',', value_name = "ZONE,…", value_parser = NonEmptyStringValueParser::new())]
    pub(crate) zones: Vec<String>,
    /// Where the data stays from one start to the next [default: in the user's data folder]
    #[arg(long, value_name = "DIR")]
    pub(crate) data: Option<PathBuf>,
    /// The first member's client port
    #[arg(long, default_value_t = 7070, value_name = "PORT", value_parser = clap::value_parser!(u16).range(1..=65_000))]
    pub(crate) client_port: u16,
    /// Require TLS and credentials, and apply the StorageAccess documents of --file. DIR/tls gets a CA and an administrator's token. This
    /// can't be reverted for the same DIR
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
    after_help = "A flag is stronger than a variable of the environment (ANNULUS_NAME, ANNULUS_CLIENT_LISTEN and so \
                        on), and that than the configuration file."
)]
pub(crate) struct Node {
    /// Configuration file (YAML)
    #[arg(long, env = "ANNULUS_CONFIG", value_name = "FILE")]
    pub(crate) config: Option<PathBuf>,
    /// The node's name: unique in its store
    #[arg(long)]
    pub(crate) name: Option<String>,
    /// Where its data is
    #[arg(long, value_name = "DIR")]
    pub(crate) data: Option<PathBuf>,
    /// Where it listens for clients
    #[arg(long, value_name = "ADDRESS:PORT")]
    pub(crate) client_listen: Option<String>,
    /// Where it listens for the operator
    #[arg(long, value_name = "ADDRESS:PORT")]
    pub(crate) admin_listen: Option<String>,
    /// Where it listens for other members
    #[arg(long, value_name = "ADDRESS:PORT")]
    pub(crate) peer_listen: Option<String>,
    /// The zone it runs in
    #[arg(long)]
    pub(crate) zone: Option<String>,
    /// The member's certificate (PEM). The three TLS files are read again when they change
    #[arg(long, value_name = "FILE")]
    pub(crate) tls_cert: Option<PathBuf>,
    /// The key of that certificate
    #[arg(long, value_name = "FILE")]
    pub(crate) tls_key: Option<PathBuf>,
    /// The CAs of members, the operator and users
    #[arg(long, value_name = "FILE")]
    pub(crate) tls_ca: Option<PathBuf>,
    /// The DNS name that only the certificates of members have [default: member.annulus.internal]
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
    /// How to write the log
    #[arg(long, value_enum, value_name = "FORMAT")]
    pub(crate) log_format: Option<Format>,
    /// Print the configuration as it would be used, and end
    #[arg(long)]
    pub(crate) print_config: bool,
    /// End when stdin is closed, so that this node ends with the process that started it
    #[arg(long, hide = true)]
    pub(crate) exit_with_stdin: bool,
}
