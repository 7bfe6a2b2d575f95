//! Arguments of `touch`, `export` and `import`.

use std::ffi::OsString;
use std::path::PathBuf;
use std::time::Duration;

use annulus_command::connect::Connect;
use annulus_command::input;
use annulus_command::output::OutputOptions;
use clap::{Args, ValueEnum};

use super::fence::Fencing;

#[derive(Debug, Args)]
#[command(
    after_help = "Values and versions do not change. If a key does not exist, the other keys are still updated and the exit \
     code is 1."
)]
pub(crate) struct Touch {
    /// Keys, literal or percent-encoded as `scan` prints them
    #[arg(required = true, value_name = "KEY")]
    pub(crate) keys: Vec<OsString>,
    /// New time to live, counted from now, such as 30s; `never` removes the expiry
    #[arg(long, value_parser = input::new_ttl, value_name = "DURATION|never", allow_hyphen_values = true)]
    pub(crate) ttl: input::NewTtl,
    #[command(flatten)]
    pub(crate) fence: Fencing,
    #[command(flatten)]
    pub(crate) connect: Connect,
    #[command(flatten)]
    pub(crate) write: OutputOptions,
}

const FORMAT: &str = "Each line is a JSON object with `key`, `value`, `version`, and `ttl_ms` if the key expires. Bytes that are not UTF-8 are in \
                      `key_base64` and `value_base64`. The first and the last line also have `mark`, so that `annulus import` notices a \
                      file that was cut. The export is one snapshot. With --keyspace, `ttl_ms` is the remaining time of the key's lease.";

#[derive(Debug, Args)]
#[command(after_help = FORMAT)]
pub(crate) struct Export {
    /// Only keys with this prefix
    #[arg(default_value = "", hide_default_value = true)]
    pub(crate) prefix: OsString,
    #[command(flatten)]
    pub(crate) source: super::data::Source,
    /// Write to this file instead of stdout
    #[arg(long, short, value_name = "FILE")]
    pub(crate) file: Option<PathBuf>,
    /// Complete an interrupted export. It continues after the last complete line with --no-snapshot, or with --keyspace and --revision.
    /// Otherwise it starts again, so that the file is one snapshot
    #[arg(long, requires = "file")]
    pub(crate) resume: bool,
    /// Read each page at its own time. The export can then have a part of a transaction
    #[arg(long, conflicts_with = "keyspace")]
    pub(crate) no_snapshot: bool,
    #[command(flatten)]
    pub(crate) connect: Connect,
}

const IMPORT: &str = "\
If the import fails, the error names the number to resume at with --from. Other keys may be written by then, whatever the \
exit code. Importing a key twice writes the same value again.

A key of `annulus export` gets the TTL that remained at the time of the export.

Examples:
  annulus import config.jsonl
  consul kv export app/ > app.json && annulus import app.json --dry-run
  etcdctl get --prefix /app/ -w json > app.json && annulus import app.json --strip-prefix /app/ --prefix shop/
  annulus import /etc/config --prefix config/

See docs/files.md#import-keys";

#[derive(Debug, Args)]
#[command(after_help = IMPORT)]
pub(crate) struct Import {
    /// The file or folder to read; - is stdin
    #[arg(default_value = "-", value_name = "FILE")]
    pub(crate) file: PathBuf,
    /// Format of the input [default: detected from the content]
    #[arg(long, value_enum, value_name = "FORMAT")]
    pub(crate) format: Option<ImportFormat>,
    /// Check the whole input, and print each key with what would happen to it. This changes nothing
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// Add this text to the start of each key, such as config/
    #[arg(long, value_name = "NEW")]
    pub(crate) prefix: Option<OsString>,
    /// First remove this text from the start of each key. A key without it is an error
    #[arg(long, value_name = "OLD")]
    pub(crate) strip_prefix: Option<OsString>,
    /// In a folder, include the files and folders whose names start with a dot
    #[arg(long)]
    pub(crate) hidden: bool,
    /// Skip keys that already exist
    #[arg(long)]
    pub(crate) if_absent: bool,
    /// Start at this line of an export, entry of a list, or file of a folder
    #[arg(long, default_value_t = 1, value_name = "NUMBER", value_parser = clap::value_parser!(u64).range(1..))]
    pub(crate) from: u64,
    /// Import an export that was cut or filtered, or a result of etcdctl that lacks keys
    #[arg(long)]
    pub(crate) allow_partial: bool,
    /// Succeed if the input has no keys
    #[arg(long)]
    pub(crate) allow_empty: bool,
    /// For etcd's keys with a lease: `skip` them, `keep` them without an expiry, or give them a TTL such as 30s
    #[arg(long, value_name = "skip|keep|DURATION", value_parser = leases)]
    pub(crate) leases: Option<Leases>,
    /// Import Consul's keys although they have flags, which the store can't keep
    #[arg(long)]
    pub(crate) drop_flags: bool,
    #[command(flatten)]
    pub(crate) fence: Fencing,
    #[command(flatten)]
    pub(crate) connect: Connect,
}

/// The treatment of etcd's keys that have a lease.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Leases {
    Skip,
    Keep,
    Ttl(Duration),
}

fn leases(text: &str) -> Result<Leases, String> {
    match text {
        "skip" => Ok(Leases::Skip),
        "keep" => Ok(Leases::Keep),
        _ => input::duration(text)
            .ok()
            .filter(|ttl| !ttl.is_zero())
            .map(Leases::Ttl)
            .ok_or_else(|| "write `skip`, `keep`, or a duration such as 30s".to_owned()),
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum ImportFormat {
    /// The lines of `annulus export`
    Annulus,
    /// The output of `consul kv export`
    Consul,
    /// The output of `etcdctl get -w json`
    Etcd,
    /// A folder. The relative path of each file is its key
    Folder,
}
