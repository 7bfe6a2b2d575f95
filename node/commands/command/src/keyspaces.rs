//! The parts that `annulus keyspaces` and `kubectl annulus keyspaces` share: arguments, the confirmation and the output.

use std::io::{self, IsTerminal, Write};
use std::path::PathBuf;
use std::time::Duration;

use annulus_api::problem::Kind;
use annulus_client::keyspaces::{Keyspace, List, Settings};
use annulus_files::units::write_duration;
use annulus_types::keyspace::Name;
use clap::{ArgGroup, Args, Subcommand};
use indicatif::BinaryBytes;
use serde_json::json;

use crate::exit::Failure;
use crate::output::{self, Format};
use crate::{input, troubleshooting};

const SOURCE: &str = "TLS and credentials of the source";
/// The options of an import that need a running etcd.
const RUNNING_SOURCE: [&str; 8] =
    ["from", "follow", "from_ca", "from_server_name", "from_cert", "from_cert_key", "from_user", "from_password_file"];
/// Maximum number of partitions in an error.
const SHOWN_PARTITIONS: usize = 16;

/// Arguments of `keyspaces`. `T` selects the store.
#[derive(Debug, Args)]
#[command(args_conflicts_with_subcommands = true)]
#[command(
    after_help = "Each keyspace behaves like a separate etcd. An open store serves `default`. `annulus access apply` gives a \
                  subject another keyspace. See docs/keyspaces.md"
)]
pub struct Keyspaces<T: Args> {
    #[command(subcommand)]
    command: Option<Command<T>>,
    #[command(flatten)]
    common: Common<T>,
}

#[derive(Debug, Subcommand)]
enum Command<T: Args> {
    /// List the keyspaces; exits with 4 if the list may be incomplete
    List(Common<T>),
    /// Create an empty keyspace
    Create(Configure<T>),
    /// Change the quota, the history or the limits of a keyspace
    #[command(group = ArgGroup::new("settings").args(["quota", "history", "max_request_bytes", "max_txn_ops"]).required(true).multiple(true))]
    Change(Configure<T>),
    /// Copy a running etcd or its snapshot into a keyspace, with its revisions, versions and leases
    #[command(
        after_help = "Clients see the keys when all are copied and compared. After an interruption, the same command continues. \
                      See docs/etcd-migration.md"
    )]
    Import {
        #[command(flatten)]
        import: Import,
        #[command(flatten)]
        common: Common<T>,
    },
    /// Delete a keyspace with all its keys and leases, and all rights on it
    Delete {
        /// Name of the keyspace
        name: Name,
        /// Do not ask for a confirmation
        #[arg(long)]
        yes: bool,
        /// Keep the access rules of the keyspace, so that its subjects can use the next keyspace with this name
        #[arg(long)]
        keep_rules: bool,
        #[command(flatten)]
        common: Common<T>,
    },
}

#[derive(Debug, Args)]
struct Configure<T: Args> {
    /// Name of the keyspace
    name: Name,
    /// Limit on the size of the keys and leases, from 1MiB to 64GiB; a new keyspace has 2GiB
    #[arg(long, value_parser = input::size, value_name = "SIZE")]
    quota: Option<u64>,
    /// Age at which revisions are compacted, from 10s to 3650d; a new keyspace has 1h
    #[arg(long, value_parser = input::duration, value_name = "DURATION")]
    history: Option<Duration>,
    #[command(flatten)]
    requests: Requests,
    #[command(flatten)]
    common: Common<T>,
}

/// The limits on requests, with the names of etcd's options.
#[derive(Debug, Args)]
pub struct Requests {
    /// Limit on the size of a request, from 1.5MiB to 32MiB; a new keyspace has 1.5MiB
    #[arg(long, value_parser = input::size, value_name = "SIZE")]
    pub max_request_bytes: Option<u64>,
    /// Limit on the operations of a transaction, from 128 to 10000; a new keyspace has 128
    #[arg(long, value_name = "COUNT")]
    pub max_txn_ops: Option<u64>,
}

/// Arguments of `keyspaces import`.
#[derive(Debug, Args)]
#[group(id = "source")]
pub struct Import {
    /// Name of the keyspace. It must be empty, or not exist
    pub name: Name,
    /// Client addresses of the source (HOST:PORT or https://HOST:PORT), separated by commas
    #[arg(long, value_delimiter = ',', value_name = "HOST:PORT,…", required_unless_present_any = ["from_snapshot", "cancel"])]
    pub from: Vec<String>,
    /// Read this file instead: a snapshot of etcd 3.4 to 3.6, or member/snap/db of a stopped member
    #[arg(long, value_name = "FILE", conflicts_with_all = RUNNING_SOURCE)]
    pub from_snapshot: Option<PathBuf>,
    /// Also copy later changes, until you type `switch` or send SIGUSR1
    #[arg(long)]
    pub follow: bool,
    /// Replace a keyspace that has keys or leases. It serves until the import is complete
    #[arg(long)]
    pub replace: bool,
    /// Succeed if the source has no keys
    #[arg(long, conflicts_with = "replace")]
    pub allow_empty: bool,
    /// Succeed if clients still write to the source, as in a trial. The keyspace then lacks their later changes
    #[arg(long, conflicts_with = "from_snapshot")]
    pub allow_changes: bool,
    /// Limit on the size of the keys and leases [default: the quota of the keyspace, or 2GiB]
    #[arg(long, value_parser = input::size, value_name = "SIZE")]
    pub quota: Option<u64>,
    #[command(flatten)]
    pub requests: Requests,
    /// Remove the copied keys of an interrupted import. The keyspace is not changed
    #[arg(long, conflicts_with_all = ["follow", "replace", "quota", "max_request_bytes", "max_txn_ops"])]
    pub cancel: bool,
    /// Trust the CAs in this PEM file [default with https://: the system's root certificates]
    #[arg(long, value_name = "FILE", help_heading = SOURCE)]
    pub from_ca: Option<PathBuf>,
    /// Name that the certificate of the source must have, for example behind port forwarding
    #[arg(long, value_name = "NAME", help_heading = SOURCE)]
    pub from_server_name: Option<String>,
    /// Authenticate with the certificate in this PEM file
    #[arg(long, value_name = "FILE", requires = "from_cert_key", help_heading = SOURCE)]
    pub from_cert: Option<PathBuf>,
    /// Private key for --from-cert
    #[arg(long, value_name = "FILE", requires = "from_cert", help_heading = SOURCE)]
    pub from_cert_key: Option<PathBuf>,
    /// Log in as this user of etcd
    #[arg(long, value_name = "NAME", requires = "from_password_file", help_heading = SOURCE)]
    pub from_user: Option<String>,
    /// File with the password of --from-user
    #[arg(long, value_name = "FILE", requires = "from_user", help_heading = SOURCE)]
    pub from_password_file: Option<PathBuf>,
}

#[derive(Debug, Args)]
struct Common<T: Args> {
    #[command(flatten)]
    store: T,
    /// Output format
    #[arg(long, short, value_enum, default_value_t, value_name = "FORMAT")]
    output: Format,
}

/// A request for one keyspace.
#[derive(Debug, Clone, Copy)]
pub enum Action {
    Get,
    Create(Settings),
    Change(Settings),
    Delete { keeps_rules: bool },
}

/// The admin ports of a store.
pub trait Store {
    /// Lists the keyspaces.
    fn list(&self) -> impl Future<Output = Result<List, Failure>>;

    /// Sends a request, and returns the state of its keyspace.
    fn send(&self, name: &str, action: Action) -> impl Future<Output = Result<Keyspace, Failure>>;
}

impl<T: Args> Keyspaces<T> {
    /// Returns the options that select the store.
    pub fn selection(&self) -> &T {
        &self.common().store
    }

    /// Runs the command. `import` runs an import, because that has its own crate.
    pub async fn run<S: Store>(
        &self,
        store: &S,
        import: impl AsyncFnOnce(&Import, Format, &S) -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        let format = self.common().output;
        let (name, action, outcome) = match &self.command {
            None | Some(Command::List(_)) => return print_list(&store.list().await?, format),
            Some(Command::Import { import: arguments, .. }) => return import(arguments, format, store).await,
            Some(Command::Create(new)) => (&new.name, Action::Create(new.settings()), "created"),
            Some(Command::Change(new)) => (&new.name, Action::Change(new.settings()), "changed"),
            Some(Command::Delete { name, yes, keep_rules, .. }) => {
                if !yes {
                    confirm(&store.send(name.as_str(), Action::Get).await?)?;
                }
                (name, Action::Delete { keeps_rules: *keep_rules }, "deleted")
            }
        };
        let keyspace = store.send(name.as_str(), action).await?;
        if matches!(action, Action::Change(_)) && keyspace.bytes > keyspace.quota_bytes {
            eprintln!("annulus: `{name}` is larger than its quota, so it can't grow until keys are deleted");
        }
        Ok(match format {
            Format::Json => writeln!(io::stdout(), "{}", json!(keyspace)),
            Format::Text => writeln!(io::stdout(), "{name} {outcome}"),
        }?)
    }

    fn common(&self) -> &Common<T> {
        match &self.command {
            None => &self.common,
            Some(Command::List(common) | Command::Delete { common, .. } | Command::Import { common, .. }) => common,
            Some(Command::Create(new) | Command::Change(new)) => &new.common,
        }
    }
}

impl<T: Args> Configure<T> {
    fn settings(&self) -> Settings {
        let settings = self.quota.into_iter().fold(Settings::default(), Settings::quota_bytes);
        let settings = self.requests.max_request_bytes.into_iter().fold(settings, Settings::max_request_bytes);
        let settings = self.requests.max_txn_ops.into_iter().fold(settings, Settings::max_txn_ops);
        self.history.into_iter().fold(settings, Settings::history)
    }
}

/// Returns the failure for a member of a release without keyspaces.
pub fn unsupported() -> Failure {
    Failure::Refused(
        "keyspaces work only when all members run a release that supports them. Nothing was changed.".to_owned(),
    )
    .see(Kind::UpdateUnfinished.slug())
}

/// Returns the failure for a change that may have been applied.
pub fn outcome_unknown(reason: &str) -> Failure {
    Failure::OutcomeUnknown(format!(
        "outcome unknown: {reason}\n  List the keyspaces to see whether the change was applied."
    ))
    .see(troubleshooting::OUTCOME_UNKNOWN)
}

/// Returns the keyspaces that are full or nearly full.
pub fn nearly_full(list: &List) -> impl Iterator<Item = &Keyspace> {
    list.keyspaces.iter().filter(|keyspace| annulus_health::is_nearly_full(keyspace.bytes, keyspace.quota_bytes))
}

/// Describes the keyspaces that are full or nearly full, with the remedy.
pub fn quota_warning(list: &List) -> Option<String> {
    let full: Vec<String> = nearly_full(list).map(|it| format!("{} {} %", it.name, used_percent(it))).collect();
    (!full.is_empty()).then(|| {
        format!(
            "Keyspaces are full or nearly full: {}. A full keyspace rejects new keys, larger values, leases and locks. \
             Delete keys, or raise the quota with `annulus keyspaces change NAME --quota SIZE`.",
            full.join(", ")
        )
    })
}

fn used_percent(keyspace: &Keyspace) -> u64 {
    keyspace.bytes.saturating_mul(100).checked_div(keyspace.quota_bytes).unwrap_or(0)
}

fn confirm(Keyspace { name, keys, .. }: &Keyspace) -> Result<(), Failure> {
    let effect = format!("deletes the keyspace `{name}` with {}", output::keys(*keys));
    if !io::stdin().is_terminal() {
        return Err(Failure::Usage(format!(
            "this {effect}; without a terminal, confirm with --yes. Nothing was changed."
        )));
    }
    eprintln!("This {effect}. To continue, type its name:");
    if input::confirmation()?.trim() != name {
        return Err(Failure::Refused(format!("the confirmation must be `{name}`. Nothing was changed.")));
    }
    Ok(())
}

fn print_list(list: &List, format: Format) -> Result<(), Failure> {
    let head = ["keyspace", "keys", "size", "quota", "revision", "history", "history size", "partition"];
    let rows: Vec<_> = list.keyspaces.iter().map(row).collect();
    let written = match format {
        Format::Json => writeln!(io::stdout(), "{}", json!(list)),
        Format::Text => writeln!(io::stdout(), "{}", output::table(&head, &[1, 2, 3, 4, 5, 6, 7], &rows).join("\n")),
    };
    if let Some(warning) = quota_warning(list) {
        eprintln!("annulus: {warning}");
    }
    // A closed output counts as success, so an incomplete list comes first.
    if list.unavailable.is_empty() {
        return Ok(written?);
    }
    let shown: Vec<String> = list.unavailable.iter().take(SHOWN_PARTITIONS).map(u32::to_string).collect();
    let more = match list.unavailable.len() - shown.len() {
        0 => String::new(),
        count => format!(" and {count} more"),
    };
    let reason =
        format!("the list may be incomplete, because these partitions did not respond: {}{more}", shown.join(", "));
    Err(Failure::Unavailable(reason).see(troubleshooting::NO_LEADER))
}

fn row(keyspace: &Keyspace) -> Vec<String> {
    vec![
        keyspace.name.clone(),
        keyspace.keys.to_string(),
        BinaryBytes(keyspace.bytes).to_string(),
        BinaryBytes(keyspace.quota_bytes).to_string(),
        keyspace.revision.to_string(),
        write_duration(Duration::from_millis(keyspace.history_ms)),
        BinaryBytes(keyspace.history_bytes).to_string(),
        keyspace.partition.to_string(),
    ]
}
