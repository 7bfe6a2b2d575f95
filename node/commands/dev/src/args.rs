//! Arguments of `dev`.

use std::path::PathBuf;

use clap::Args;
use clap::builder::NonEmptyStringValueParser;

/// Options of a local store.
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
pub struct Dev {
    /// Run the StorageCluster in this Kubernetes manifest; - reads it from stdin
    #[arg(long, short, value_name = "FILE", conflicts_with = "members")]
    pub file: Option<PathBuf>,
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
    pub client_port: u16,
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
