//! Arguments of `touch`, `export` and `import`.

use std::ffi::OsString;
use std::path::PathBuf;

use annulus_command::connect::Connect;
use annulus_command::input;
use annulus_command::output::OutputOptions;
use clap::Args;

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
    pub(crate) connect: Connect,
    #[command(flatten)]
    pub(crate) write: OutputOptions,
}

const FORMAT: &str = "Each line is a JSON object with `key`, `value`, `version`, and `ttl_ms` if the key expires. Bytes that are not UTF-8 are in \
                      `key_base64` and `value_base64`. `annulus import` reads the same lines. Neither command includes keyspaces: use \
                      `annulus backup` for them.";

#[derive(Debug, Args)]
#[command(after_help = FORMAT)]
pub(crate) struct Export {
    /// Only keys with this prefix
    #[arg(default_value = "", hide_default_value = true)]
    pub(crate) prefix: OsString,
    /// Write to this file instead of stdout
    #[arg(long, short, value_name = "FILE")]
    pub(crate) file: Option<PathBuf>,
    /// Resume an interrupted export after the last complete line of the file
    #[arg(long, requires = "file")]
    pub(crate) resume: bool,
    #[command(flatten)]
    pub(crate) connect: Connect,
}

const IMPORT: &str = "Reads the output of `annulus export`. Each key gets the TTL that remained at the time of the export. If the \
 import fails, the error names the line to resume at with --from LINE. Other lines may be written by then, \
 whatever the exit code. Importing a key twice writes the same value again.";

#[derive(Debug, Args)]
#[command(after_help = IMPORT)]
pub(crate) struct Import {
    /// The file to read; - is stdin
    #[arg(default_value = "-", value_name = "FILE")]
    pub(crate) file: PathBuf,
    /// Skip keys that already exist
    #[arg(long)]
    pub(crate) if_absent: bool,
    /// Start at this line number
    #[arg(long, default_value_t = 1, value_name = "LINE", value_parser = clap::value_parser!(u64).range(1..))]
    pub(crate) from: u64,
    #[command(flatten)]
    pub(crate) connect: Connect,
}
