//! Command-line arguments and help texts.

mod backup;
mod bulk;
mod data;
mod fence;
mod init;
mod lock;
mod members;
mod node;
mod standby;
mod txn;
mod watch;

use std::ffi::{OsStr, OsString};
use std::path::{Path, PathBuf};

use annulus_bench::Bench;
use annulus_command::check;
use annulus_command::connect::Connect;
use annulus_command::exit::ExitCodes;
use annulus_command::keyspaces::Keyspaces;
use annulus_command::locks::Locks;
use annulus_command::output::Format;
use annulus_command::troubleshooting::DOCUMENTATION;
use annulus_dev::args::Dev;
use annulus_security::args::{Access, Certs, Security};
use clap::error::{ContextKind, ContextValue};
use clap::{Args, CommandFactory, Parser, Subcommand};

use crate::kube::{Kube, Plugin};
use crate::sidecar;

pub(crate) use backup::{
    AdminConnect, Backup, BackupCommand, CreateBackup, DeleteBackup, GetBackup, ReadBackup, RestoreBackup, ScanBackup,
    Storage, VerifyBackup,
};
pub(crate) use bulk::{Export, Import, ImportFormat, Leases, Touch};
pub(crate) use data::{ConsistencyLevel, Delete, Get, Put, Scan, Source};
pub(crate) use fence::WRITE_FENCE;
pub(crate) use init::Init;
pub(crate) use lock::{Elect, Lock, LockedCommand, Supervise, Tied};
pub(crate) use members::{Add, Change, MemberNames, Members, MembersCommand, Recover, Remove, Replicas};
pub(crate) use node::Node;
pub(crate) use standby::{Follow, HandOver, Promote, Standby, StandbyCommand};
pub(crate) use txn::{Steps, Txn, Txns};
pub(crate) use watch::Watch;

const EXIT_CODES: &str = "\
Exit codes:
  0  Success
  1  Rejected: not found, conflict or failed condition
  2  Usage error; nothing was changed
  3  Outcome unknown; the write may have been applied
  4  Store unavailable
  5  Damage was found and repaired (check)
  6  Damage is not repaired (check, status), or a backup is damaged (backup get, backup scan)";

/// Run, use and manage Annulus, a distributed key-value store.
#[derive(Debug, Parser)]
#[command(name = "annulus", version, after_help = format!("{EXIT_CODES}\n\n{DOCUMENTATION}"))]
pub(crate) struct Cli {
    #[command(subcommand)]
    pub(crate) command: Command,
}

impl Cli {
    /// Parses a command line. When invoked as the kubectl plugin, accepts only the subcommands of `kube`.
    ///
    /// # Errors
    ///
    /// Returns clap's errors, with exit code 2, or 0 for `--help`. Adds a suggestion for swapped letters (`gte`), which
    /// clap does not detect in short words.
    pub(crate) fn read(arguments: impl IntoIterator<Item = OsString>) -> Result<Self, clap::Error> {
        let arguments: Vec<OsString> = arguments.into_iter().collect();
        if arguments.first().is_some_and(|program| is_plugin(program)) {
            let plugin = parse::<Plugin>(arguments)?;
            return Ok(Self { command: Command::Kube(Box::new(plugin.kube)) });
        }
        parse::<Self>(connection_last(arguments)).map_err(|mut error| {
            let sorted = |word: &str| {
                let mut letters: Vec<char> = word.chars().collect();
                letters.sort_unstable();
                letters
            };
            let equivalent =
                |typed: &str| COMMAND_SUGGESTIONS.iter().find(|(other, _)| *other == typed).map(|(_, ours)| *ours);
            let suggestion = match error.get(ContextKind::InvalidSubcommand) {
                Some(ContextValue::String(typed)) => equivalent(typed).map(str::to_owned).or_else(|| {
                    let command = Self::command();
                    let mut names = command.get_subcommands().map(|candidate| candidate.get_name().to_owned());
                    names.find(|candidate| sorted(candidate) == sorted(typed))
                }),
                _ => None,
            };
            if let Some(suggestion) = suggestion {
                error.insert(ContextKind::SuggestedSubcommand, ContextValue::Strings(vec![suggestion]));
            }
            error
        })
    }
}

/// Command names of other stores and shells, each with the command to suggest.
const COMMAND_SUGGESTIONS: [(&str, &str); 15] = [
    ("set", "put"),
    ("list", "scan"),
    ("ls", "scan"),
    ("keys", "scan"),
    ("del", "delete"),
    ("rm", "delete"),
    ("expire", "touch"),
    ("subscribe", "watch"),
    ("dump", "export"),
    ("restore", "backup restore"),
    ("snapshot", "backup"),
    ("scrub", "check"),
    ("du", "usage"),
    ("slowlog", "slow"),
    ("bootstrap", "init"),
];

/// Returns the long name of `argument` if it is an option of [`Connect`].
fn connection_option(argument: &OsStr) -> Option<&'static str> {
    let name = argument.to_str()?.split('=').next()?;
    let name = if name.starts_with("-e") { "--endpoint" } else { name };
    ["--endpoint", "--timeout", "--ca", "--token-file", "--cert", "--cert-key"].into_iter().find(|known| *known == name)
}

/// Moves [`Connect`] options from before the subcommand to after it, where clap expects them. If an option appears in
/// both places, the later one wins.
fn connection_last(mut arguments: Vec<OsString>) -> Vec<OsString> {
    let (mut options, mut command) = (Vec::new(), 1);
    while let Some(name) = arguments.get(command).and_then(|argument| connection_option(argument)) {
        let length = if arguments[command] == name || arguments[command] == "-e" { 2 } else { 1 };
        options.push((name, command..command + length));
        command += length;
    }
    if command >= arguments.len() {
        return arguments;
    }
    let end = (command..arguments.len()).find(|at| arguments[*at] == "--").unwrap_or(arguments.len());
    options.retain(|(name, _)| !arguments[command..end].iter().any(|later| connection_option(later) == Some(name)));
    let moved: Vec<OsString> = options.into_iter().flat_map(|(_, range)| arguments[range].to_vec()).collect();
    arguments.splice(end..end, moved);
    arguments.drain(1..command);
    arguments
}

/// Parses arguments, and sets the `User-Agent`. An empty environment variable counts as unset.
fn parse<T: Parser>(arguments: Vec<OsString>) -> Result<T, clap::Error> {
    let mut command = ignore_variables(T::command(), overridden_variables(&arguments));
    let mut matches = command.try_get_matches_from_mut(arguments)?;
    let subcommands = std::iter::successors(matches.subcommand(), |(_, matches)| matches.subcommand());
    annulus_api::agent::set_command(&Vec::from_iter(subcommands.map(|(name, _)| name)).join(" "));
    T::from_arg_matches_mut(&mut matches).map_err(|error| error.format(&mut command))
}

/// Returns the variables to ignore because an option selects the other kind of identity. Members would use the token if
/// they received both a token and a certificate.
fn overridden_variables(arguments: &[OsString]) -> &'static [&'static str] {
    let options =
        arguments.iter().take_while(|argument| *argument != "--").filter_map(|argument| connection_option(argument));
    match ["--token-file", "--cert"].map(|name| options.clone().any(|option| option == name)) {
        [true, false] => &["ANNULUS_CERT", "ANNULUS_CERT_KEY"],
        [false, true] => &["ANNULUS_TOKEN_FILE"],
        _ => &[],
    }
}

/// Makes a command ignore variables that are `overridden` or empty, such as `ANNULUS_ENDPOINT=`.
fn ignore_variables(command: clap::Command, overridden: &[&str]) -> clap::Command {
    let is_empty = |name: &OsStr| std::env::var_os(name).is_some_and(|value| value.to_string_lossy().trim().is_empty());
    let is_ignored = |name: &OsStr| is_empty(name) || overridden.iter().any(|other| name == *other);
    let command = command.mut_args(|argument| match argument.get_env().is_some_and(is_ignored) {
        true => argument.env(None::<&'static str>),
        false => argument,
    });
    command.mut_subcommands(|subcommand| ignore_variables(subcommand, overridden))
}

/// Whether a program with this name was started as a plugin of kubectl.
fn is_plugin(program: &OsStr) -> bool {
    let name = Path::new(program).file_name().and_then(OsStr::to_str);
    matches!(name, Some("kubectl-annulus" | "kubectl_annulus"))
}

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Run a local store with one process per member, until Ctrl-C
    Dev(Dev),
    /// Run one member of a store
    Node(Node),
    /// Create a store from running nodes, outside Kubernetes
    Init(Init),
    /// Serve the store on an application's localhost, and renew the application's locks
    Sidecar(Box<sidecar::Arguments>),
    /// Set the value of a key
    Put(Put),
    /// Print the raw value of a key
    Get(Get),
    /// Delete a key
    Delete(Delete),
    /// List keys in order
    Scan(Scan),
    /// Print each change of keys or locks, and optionally run a command for it
    Watch(Watch),
    /// Change when keys expire, without changing their values
    Touch(Touch),
    /// Export keys, values and remaining TTLs as JSON lines
    Export(Export),
    /// Import keys from an export, from the JSON of Consul or etcdctl, or from a folder
    Import(Import),
    /// Create, list, verify, restore or delete backups
    Backup(Box<Backup>),
    /// Keep a second store ready from the archive of a primary, and switch over to it
    Standby(Box<Standby>),
    /// Run a command while holding a lock
    Lock(Lock),
    /// Join a leader election, and run a command while elected
    Elect(Elect),
    /// List locks with their holders and waiters
    Locks(Locks<Connect>),
    /// Read and write several keys atomically
    Txn(Box<Txn>),
    /// List open transactions
    Txns(Txns),
    /// Execute a command that is killed when its parent process exits
    #[command(hide = true)]
    Tied(Tied),
    /// Run the command of a lock, and end all its processes before the lease ends
    #[command(hide = true)]
    Supervise(Supervise),
    /// List, create, change or delete the keyspaces that clients of etcd use
    Keyspaces(Box<Keyspaces<Connect>>),
    /// Show how replicas and leaders are distributed over the members
    Ring(Ring),
    /// List, add, drain or remove members, or change the number of replicas
    Members(Members),
    /// Show running and pending replica moves
    Plan(Plan),
    /// List recent changes to the members and to replica placement
    History(History),
    /// Show the health of the store and its members
    Status(Status),
    #[command(flatten)]
    Insight(annulus_insight::Command<Connect>),
    /// Verify and compare all replicas now; the store repairs the damage that it finds
    Check(Check),
    /// Create or renew a CA and the certificates of members and users
    Certs(Certs),
    /// Manage access rules and tokens
    #[command(subcommand)]
    Access(Access),
    /// Show or change whether the store requires TLS and credentials
    Security(Security),
    /// Inspect and manage stores on Kubernetes; the same as `kubectl annulus`
    Kube(Box<Kube>),
    /// Measure throughput and latency
    Bench(Bench),
    /// Print a shell completion script
    #[command(after_help = "For bash: annulus completions bash > ~/.local/share/bash-completion/completions/annulus")]
    Completions {
        /// Shell to generate the script for
        shell: clap_complete::Shell,
    },
    /// Write a man page for each command into a folder
    #[command(after_help = "To read them: annulus man ~/.local/share/man/man1 && man annulus-lock")]
    Man {
        /// Output folder; created if it does not exist
        folder: PathBuf,
    },
}

impl Command {
    /// Returns the exit codes selected on the command line.
    pub(crate) fn exit_codes(&self) -> ExitCodes {
        match self {
            Self::Put(put) => put.codes,
            Self::Delete(delete) => delete.codes,
            Self::Txn(txn) => txn.codes,
            Self::Lock(lock) => lock.locked.codes,
            Self::Elect(elect) => elect.locked.codes,
            _ => ExitCodes { conflict_exit_code: 1, lost_exit_code: 1 },
        }
    }
}

#[derive(Debug, Args)]
pub(crate) struct Ring {
    /// Draw the ring even if stdout is not a terminal
    #[arg(long)]
    pub(crate) picture: bool,
    /// Refresh until Ctrl-C. If stdout is not a terminal, print the ring each time it changes
    #[arg(long, short)]
    pub(crate) watch: bool,
    #[command(flatten)]
    pub(crate) connect: Connect,
    /// Output format
    #[arg(long, short, value_enum, default_value_t, value_name = "FORMAT")]
    pub(crate) output: Format,
}

#[derive(Debug, Args)]
pub(crate) struct Plan {
    /// Refresh until all moves have finished, with a picture of the ring. If stdout is not a terminal, print one line
    /// per change
    #[arg(long, short)]
    pub(crate) watch: bool,
    #[command(flatten)]
    pub(crate) connect: Connect,
    /// Output format
    #[arg(long, short, value_enum, default_value_t, value_name = "FORMAT")]
    pub(crate) output: Format,
}

#[derive(Debug, Args)]
pub(crate) struct History {
    /// Show the ring as it was at this epoch (version of the map)
    #[arg(long, value_name = "EPOCH")]
    pub(crate) epoch: Option<u64>,
    #[command(flatten)]
    pub(crate) connect: Connect,
    /// Output format
    #[arg(long, short, value_enum, default_value_t, value_name = "FORMAT")]
    pub(crate) output: Format,
}

#[derive(Debug, Args)]
#[command(
    after_help = "Exits with 4 if a partition has no leader. Keys in that partition cannot be written. Exits with 3 if no \
     member knows whether a partition has a leader. Exits with 6 if damage is not repaired, or if replicas differ."
)]
pub(crate) struct Status {
    #[command(flatten)]
    pub(crate) connect: Connect,
    /// Output format
    #[arg(long, short, value_enum, default_value_t, value_name = "FORMAT")]
    pub(crate) output: Format,
}

#[derive(Debug, Args)]
#[command(after_help = check::EXIT_CODES)]
pub(crate) struct Check {
    #[command(flatten)]
    pub(crate) options: check::Options,
    #[command(flatten)]
    pub(crate) connect: Connect,
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use annulus_command::input::{self, KeyValue};
    use clap::error::ErrorKind;

    use super::*;

    fn parse(line: &str) -> Result<Command, clap::Error> {
        let arguments = std::iter::once("annulus").chain(line.split_whitespace());
        Cli::read(arguments.map(OsString::from)).map(|cli| cli.command)
    }

    #[test]
    fn clap_definition_is_valid() {
        Cli::command().debug_assert();
    }

    #[test]
    fn top_level_help_links_to_the_documentation() {
        let mut lines = vec!["annulus -h", "annulus --help"];
        if cfg!(feature = "kube") {
            lines.extend(["annulus kube --help", "kubectl-annulus --help"]);
        }
        for line in lines {
            let help = Cli::read(line.split(' ').map(OsString::from)).unwrap_err().to_string();
            assert!(help.contains("docs/cli.md") && help.contains("docs/troubleshooting.md"), "{line}: {help}");
        }
    }

    #[test]
    fn the_manual_has_a_table_row_for_every_command() {
        fn check(parent: &clap::Command, prefix: &str) {
            let manual = include_str!("../../../../docs/cli.md");
            for command in parent.get_subcommands().filter(|command| !command.is_hide_set()) {
                let name = format!("{prefix}{}", command.get_name());
                let has_row = ['`', ' '].iter().any(|end| manual.contains(&format!("\n| `{name}{end}")));
                assert!(has_row, "docs/cli.md has no table row for `{name}`");
                check(command, &format!("{} ", if name == "kube" { "kubectl annulus" } else { &name }));
            }
        }
        check(&Cli::command(), "");
    }

    #[test]
    fn a_typo_is_a_usage_error_with_a_suggestion() {
        for (typed, meant) in [("gte k", "'get'"), ("ptu k v", "'put'"), ("statsu", "'status'"), ("benhc", "'bench'")] {
            let command = parse(typed).unwrap_err();
            assert_eq!((command.exit_code(), command.to_string().contains(meant)), (2, true), "{command}");
        }
        let flag = parse("put k v --if-versoin 3").unwrap_err();
        assert_eq!((flag.exit_code(), flag.to_string().contains("--if-version")), (2, true), "{flag}");
    }

    #[test]
    fn a_put_takes_one_value_from_one_place() {
        assert!(parse("put k v").is_ok());
        assert!(parse("put k -").is_ok());
        assert!(parse("put k -5").is_ok());
        assert!(parse("put k --file f").is_ok());
        assert_eq!(parse("put k").unwrap_err().kind(), ErrorKind::MissingRequiredArgument);
        assert_eq!(parse("put k v --file f").unwrap_err().kind(), ErrorKind::ArgumentConflict);
        assert_eq!(parse("put k v --if-absent --if-version 3").unwrap_err().kind(), ErrorKind::ArgumentConflict);
        assert_eq!(parse("put k v --ttl 30").unwrap_err().kind(), ErrorKind::ValueValidation);
        let Ok(Command::Put(put)) = parse("put k v --ttl keep") else { panic!() };
        assert_eq!(put.ttl, Some(input::Ttl::Keep));
    }

    #[test]
    fn members_validates_its_arguments_and_rejects_misplaced_options() {
        assert!(parse("members -o json").is_ok());
        assert!(parse("members drain node-1 node-2 --wait --operator-fence 7 --endpoint a:1").is_ok());
        assert!(parse("members add a:1 b:1 --weight 200").is_ok());
        assert!(parse("members remove node-1 --now").is_ok());
        assert!(parse("members --endpoint a:1 drain node-1").is_err());
        for wrong in ["abc", "-1", "0", "8", "2.5"] {
            let error = parse(&format!("members replicas {wrong}")).unwrap_err();
            assert!(error.to_string().contains("write a number from 1 to 7"), "{error}");
        }
        assert_eq!(parse("members drain").unwrap_err().kind(), ErrorKind::MissingRequiredArgument);
        assert_eq!(parse("members add a:1 --weight 1001").unwrap_err().kind(), ErrorKind::ValueValidation);
    }

    #[test]
    fn lock_takes_its_command_after_two_hyphens() {
        let Ok(Command::Lock(lock)) = parse("lock l --wait 30s --shared -- sh -c true --wait 1s") else { panic!() };
        assert_eq!((lock.locked.command.len(), lock.wait), (5, Some(Duration::from_secs(30))));
        for wrong in ["lock l", "lock l --", "lock l sh", "elect l", "lock l --wait 30s --no-wait -- sh", "lock -- sh"]
        {
            assert_eq!(parse(wrong).unwrap_err().exit_code(), 2, "{wrong}");
        }
        let Ok(Command::Put(put)) = parse("put k v --fence a%2Fb=7") else { panic!() };
        assert_eq!(put.fence.get().unwrap().unwrap().name(), "a/b");
        assert_eq!(parse("delete k --fence 7").unwrap_err().kind(), ErrorKind::ValueValidation);
    }

    #[test]
    fn txn_takes_a_file_or_operations_or_a_status_query() {
        let Ok(Command::Txn(txn)) = parse("txn --put a=1=2 --put b= --if-version a=5 --get c --id t") else { panic!() };
        let pairs = [("a", "1=2"), ("b", "")].map(|(key, value)| KeyValue { key: key.into(), value: value.into() });
        assert_eq!((txn.steps.put, txn.steps.if_version), (pairs.to_vec(), vec![(b"a".to_vec(), 5)]));
        for right in
            ["txn -f f --id t --fence l=7", "txn -f -", "txn --status t -o json", "txn --if-held l=7 --delete a"]
        {
            assert!(parse(right).is_ok(), "{right}");
        }
        let wrongs = ["txn -f f --put a=1", "txn --status t --put a=1", "txn --status t --id u"];
        for wrong in wrongs.into_iter().chain(["txn --put a", "txn --if-version a=x", "txn --put =1"]) {
            assert_eq!(parse(wrong).unwrap_err().exit_code(), 2, "{wrong}");
        }
    }

    #[test]
    fn the_program_name_selects_plugin_mode() {
        for name in ["kubectl-annulus", "/usr/local/bin/kubectl-annulus", "./kubectl_annulus"] {
            assert!(is_plugin(OsStr::new(name)), "{name}");
        }
        for name in ["annulus", "/kubectl-annulus/annulus", "kubectl", ""] {
            assert!(!is_plugin(OsStr::new(name)), "{name}");
        }
    }

    #[cfg(feature = "kube")]
    #[test]
    fn kube_and_the_plugin_share_their_commands() {
        assert!(matches!(parse("kube -n shop status demo"), Ok(Command::Kube(_))));
        let plugin = |line: &str| Cli::read(line.split_whitespace().map(OsString::from)).map(|cli| cli.command);
        assert!(matches!(plugin("/usr/bin/kubectl-annulus status -n shop"), Ok(Command::Kube(_))));
        assert_eq!(plugin("kubectl-annulus put k v").unwrap_err().exit_code(), 2);
    }

    #[test]
    fn dev_takes_a_file_or_a_member_count() {
        let Ok(Command::Dev(dev)) = parse("dev -f cluster.yaml --client-port 8080") else { panic!() };
        assert_eq!((dev.file, dev.client_port), (Some(PathBuf::from("cluster.yaml")), 8080));
        assert_eq!(parse("dev -f cluster.yaml --members 5").unwrap_err().kind(), ErrorKind::ArgumentConflict);
    }

    #[test]
    fn the_endpoint_can_be_before_the_command() {
        for line in ["--endpoint a:1 get k", "-e a:1 --timeout=3s get k", "--endpoint=a:1 get k"] {
            let Ok(Command::Get(get)) = parse(line) else { panic!("{line}") };
            assert_eq!(get.connect.endpoint, ["a:1"], "{line}");
        }
        let Ok(Command::Lock(lock)) = parse("--endpoint a:1 lock l -- sh -c x") else { panic!() };
        assert_eq!((lock.locked.connect.endpoint, lock.locked.command.len()), (vec!["a:1".to_owned()], 3));
        assert!(parse("--endpoint a:1 members drain node-1").is_ok());
        assert!(parse("--ca a --token-file=b --cert c --cert-key d access token list --ca e").is_ok());
        assert!(parse("get k --cert c").is_err());
        assert!(parse("--endpoint").is_err() && parse("--endpoint a:1").is_err());
    }

    #[test]
    fn command_names_of_other_stores_get_a_suggestion() {
        for (typed, ours) in COMMAND_SUGGESTIONS {
            let error = parse(&format!("{typed} k")).unwrap_err();
            assert_eq!((error.exit_code(), error.to_string().contains(&format!("'{ours}'"))), (2, true), "{error}");
        }
    }

    #[test]
    fn a_script_chooses_its_exit_codes() {
        let codes = |line: &str| parse(line).unwrap().exit_codes();
        assert_eq!(codes("put k v -E 9"), ExitCodes { conflict_exit_code: 9, lost_exit_code: 1 });
        assert_eq!(codes("lock l --lost-exit-code 7 -- true").lost_exit_code, 7);
        assert_eq!(codes("get k"), codes("put k v"));
        assert!(parse("put k v -E 256").is_err());
    }

    #[test]
    fn endpoints_are_a_list_with_commas() {
        let Ok(Command::Get(get)) = parse("get k --endpoint a:1,b:2,") else { panic!() };
        assert_eq!(get.connect.endpoint, ["a:1", "b:2", ""]);
        assert!(get.connect.client().is_ok());
    }
}
