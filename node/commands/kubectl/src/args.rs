//! Arguments of `annulus kube` and `kubectl annulus`.

use std::path::PathBuf;
use std::time::Duration;

use annulus_command::keyspaces::Keyspaces;
use annulus_command::locks::Locks;
use annulus_command::output::Format;
use annulus_command::recovery::Confirm;
use annulus_command::time::{self, Time};
use annulus_command::troubleshooting::DOCUMENTATION;
use annulus_command::{check, input};
use clap::{Args, Parser, Subcommand};

const EXIT_CODES: &str = "\
Exit codes:
  0  Success
  1  Rejected: not found or forbidden
  2  Usage error; nothing was changed
  3  Outcome unknown; the change may have been applied
  4  Store or API server unavailable
  5  Damage was found and repaired (check)
  6  Damage is not repaired (check, status), or a backup is damaged (backup get, backup scan)";

/// This program as a plugin of kubectl: installed as `kubectl-annulus`, it is run as `kubectl annulus`.
#[derive(Debug, Parser)]
#[command(name = "kubectl annulus", bin_name = "kubectl annulus", version, disable_help_subcommand = true)]
#[command(about = "Inspect and manage Annulus stores on Kubernetes")]
#[command(after_help = format!("{EXIT_CODES}\n\n{DOCUMENTATION}"))]
pub struct Plugin {
    #[command(flatten)]
    pub kube: Kube,
}

/// A subcommand and the Kubernetes cluster to run it against.
#[derive(Debug, Args)]
#[command(after_help = format!("{EXIT_CODES}\n\n{DOCUMENTATION}"), disable_help_subcommand = true)]
pub struct Kube {
    #[command(subcommand)]
    pub(crate) command: KubeCommand,
    #[command(flatten)]
    pub(crate) target: Target,
}

/// Options that select the Kubernetes cluster and namespace, as in kubectl.
#[derive(Debug, Clone, Args)]
pub(crate) struct Target {
    /// Kubernetes namespace [default: the namespace of the context]
    #[arg(long, short, global = true, value_name = "NAMESPACE")]
    pub(crate) namespace: Option<String>,
    /// Kubeconfig context [default: the current context]
    #[arg(long, global = true, value_name = "CONTEXT")]
    pub(crate) context: Option<String>,
    /// Kubeconfig file [default: $KUBECONFIG, ~/.kube/config or the in-cluster configuration, in this order]
    #[arg(long, global = true, value_name = "FILE")]
    pub(crate) kubeconfig: Option<PathBuf>,
}

#[derive(Debug, Subcommand)]
pub(crate) enum KubeCommand {
    /// Show the health of a store and its members, and the operator's next step
    Status(Status),
    /// Open the web console of a store in a browser
    Console(Console),
    #[command(flatten)]
    Insight(annulus_insight::Command<ClusterOption>),
    /// Verify and compare all replicas now; the store repairs the damage that it finds
    Check(Check),
    /// List, create, change or delete the keyspaces that clients of etcd use
    Keyspaces(Keyspaces<ClusterOption>),
    /// Show pending steps and replica moves, and what blocks them
    Plan(Plan),
    /// Move all replicas and leaders off members, without removing the members
    Drain(MemberNames),
    /// Let drained members hold replicas again
    Undrain(MemberNames),
    /// Stop the operator from changing a store
    Pause(ClusterName),
    /// Let the operator manage a paused store again
    Resume(ClusterName),
    /// List locks with their holders and waiters
    Locks(Locks<ClusterOption>),
    /// Show the pods with a sidecar and their locks, and the pods whose sidecar is missing
    Sidecars(Sidecars),
    /// Recover from the remaining replicas after a majority of volumes is permanently lost
    Recover(Recover),
    /// Back up a store, and wait until the backup is complete. `backup get` and `backup scan` read a backup
    Backup(Backup),
    /// List backups and their schedules
    Backups(Backups),
    /// Create a store from a backup, and wait until it is available
    Restore(Restore),
    /// Collect resources, logs and metrics into an archive for troubleshooting
    Report(Report),
}

#[derive(Debug, Args)]
pub(crate) struct ClusterOption {
    /// Name of the StorageCluster; optional if the namespace has only one
    #[arg(long, value_name = "CLUSTER")]
    pub(crate) cluster: Option<String>,
}

/// Selects a store.
#[derive(Debug, Clone, Args)]
pub(crate) struct ClusterName {
    /// Name of the StorageCluster; optional if the namespace has only one
    pub(crate) cluster: Option<String>,
}

#[derive(Debug, Args)]
#[command(
    after_help = "Exits with 4 when the store is not available, and with 6 if damage is not repaired or replicas differ. Besides the \
                        StorageCluster, the command checks the operator's Lease, the pods, the \
                        members and the StorageAccess resources. Checks that lack a permission are skipped and listed."
)]
pub(crate) struct Status {
    #[command(flatten)]
    pub(crate) selection: ClusterName,
    /// Refresh until Ctrl-C. If stdout is not a terminal, print the status each time it changes
    #[arg(long, short)]
    pub(crate) watch: bool,
    /// Output format
    #[arg(long, short, value_enum, default_value_t, value_name = "FORMAT")]
    pub(crate) output: Format,
}

#[derive(Debug, Args)]
#[command(
    after_help = "If the store needs credentials, the console has the rights of its admin ServiceAccount. To see keys, sign in \
                        there with a token that may read them. See docs/console.md"
)]
pub(crate) struct Console {
    #[command(flatten)]
    pub(crate) selection: ClusterName,
    /// Local port [default: any free port]
    #[arg(long, value_name = "PORT")]
    pub(crate) port: Option<u16>,
    /// Only print the address, and start no browser
    #[arg(long)]
    pub(crate) no_browser: bool,
}

#[derive(Debug, Args)]
#[command(after_help = check::EXIT_CODES)]
pub(crate) struct Check {
    #[command(flatten)]
    pub(crate) selection: ClusterName,
    #[command(flatten)]
    pub(crate) options: check::Options,
}

#[derive(Debug, Args)]
#[command(
    after_help = "Prints the operator's plan, followed by the store's replica moves. Reading the moves requires these \
     permissions: get and create pods/portforward, get the ConfigMap CLUSTER-ca, and create \
     serviceaccounts/token for CLUSTER-admin."
)]
pub(crate) struct Plan {
    #[command(flatten)]
    pub(crate) selection: ClusterName,
}

#[derive(Debug, Args)]
#[command(
    after_help = "Reading the locks of a sidecar requires permission for pods/portforward or pods/proxy. If a sidecar denies \
     access, the command counts the store's locks that are owned by the pod. `-` means that the number is \
     unknown."
)]
pub(crate) struct Sidecars {
    /// The StorageCluster, as NAME or NAME.NAMESPACE [default: all stores that pods in the namespace use]
    pub(crate) cluster: Option<String>,
    /// Output format
    #[arg(long, short, value_enum, default_value_t, value_name = "FORMAT")]
    pub(crate) output: Format,
}

#[derive(Debug, Args)]
pub(crate) struct Recover {
    #[command(flatten)]
    pub(crate) selection: ClusterName,
    #[command(flatten)]
    pub(crate) confirm: Confirm,
}

#[derive(Debug, Args)]
pub(crate) struct MemberNames {
    /// The members, by name
    #[arg(required = true, value_name = "MEMBER")]
    pub(crate) members: Vec<String>,
    /// The StorageCluster [default: the one that has these members]
    #[arg(long, value_name = "CLUSTER")]
    pub(crate) cluster: Option<String>,
    /// Wait until all replicas have moved
    #[arg(long, short)]
    pub(crate) wait: bool,
    /// Maximum time for --wait
    #[arg(long, default_value = "10m", value_parser = input::duration, value_name = "DURATION")]
    pub(crate) timeout: Duration,
}

#[derive(Debug, Args)]
#[command(
    after_help = "Secrets are never read. Values of environment variables are redacted unless their names start with \
     ANNULUS_. The archive lists its contents, and everything that could not be read with the reason."
)]
pub(crate) struct Report {
    #[command(flatten)]
    pub(crate) selection: ClusterName,
    /// Tar archive to create [default: ./annulus-report-NAMESPACE-CLUSTER-TIME.tar]
    #[arg(long, value_name = "FILE")]
    pub(crate) to: Option<PathBuf>,
}

#[derive(Debug, Args)]
#[command(after_help = "Creates a StorageBackup, and prints its name. The retention of a schedule does not delete it.")]
pub(crate) struct Backup {
    #[command(subcommand)]
    pub(crate) read: Option<crate::backup_args::ReadCommand>,
    #[command(flatten)]
    pub(crate) selection: ClusterName,
    /// Name of the StorageBackup [default: CLUSTER and a random suffix]
    #[arg(long, value_name = "NAME")]
    pub(crate) name: Option<String>,
    /// Use the destination of this StorageBackupSchedule [default: the only one of the store]
    #[arg(long, value_name = "NAME", conflicts_with_all = ["to", "credentials_secret", "encryption_secret"])]
    pub(crate) schedule: Option<String>,
    /// Use this destination, such as s3://backups/demo
    #[arg(long, value_name = "URL")]
    pub(crate) to: Option<String>,
    /// Secret with the credentials for --to
    #[arg(long, value_name = "NAME", requires = "to")]
    pub(crate) credentials_secret: Option<String>,
    /// Secret with the encryption key for --to
    #[arg(long, value_name = "NAME", requires = "to")]
    pub(crate) encryption_secret: Option<String>,
    #[command(flatten)]
    pub(crate) wait: Wait,
}

#[derive(Debug, Args)]
pub(crate) struct Backups {
    /// The StorageCluster, which may have been deleted [default: all stores of the namespace]
    pub(crate) cluster: Option<String>,
    /// Output format
    #[arg(long, short, value_enum, default_value_t, value_name = "FORMAT")]
    pub(crate) output: Format,
}

#[derive(Debug, Args)]
#[command(
    after_help = "The new store copies the spec of the original store. If that no longer exists, it has the defaults, and its \
     clients must authenticate. It never uses the volumes of an earlier store."
)]
pub(crate) struct Restore {
    /// Name of the new StorageCluster
    pub(crate) name: String,
    /// Restore this StorageBackup
    #[arg(long, value_name = "NAME", required_unless_present = "schedule", conflicts_with_all = ["schedule", "time", "store"])]
    pub(crate) backup: Option<String>,
    /// Restore the newest state in the destination of this StorageBackupSchedule
    #[arg(long, value_name = "NAME")]
    pub(crate) schedule: Option<String>,
    /// With --schedule: restore the state at this time, such as "1h ago", "2030-01-31 10:15" (local time)
    /// or 2030-01-31T09:15:00Z
    #[arg(long, value_parser = time::parse, value_name = "TIME")]
    pub(crate) time: Option<Time>,
    /// With --schedule: use only the backups of the store whose id starts with this text
    #[arg(long, value_name = "ID")]
    pub(crate) store: Option<String>,
    /// Number of members. The replication factor is lowered if it does not fit
    #[arg(long, value_name = "NUMBER", value_parser = clap::value_parser!(u16).range(1..=1000))]
    pub(crate) replicas: Option<u16>,
    /// Size of each member's volume, such as 50Gi
    #[arg(long, value_name = "SIZE")]
    pub(crate) size: Option<String>,
    /// Let all clients use the new store without authentication
    #[arg(long)]
    pub(crate) open: bool,
    /// Print the StorageCluster as JSON instead of creating it
    #[arg(long)]
    pub(crate) dry_run: bool,
    #[command(flatten)]
    pub(crate) wait: Wait,
}

/// Options of the commands that wait by default.
#[derive(Debug, Args)]
pub(crate) struct Wait {
    /// Exit when the resource is created
    #[arg(long)]
    pub(crate) no_wait: bool,
    /// Maximum time to wait
    #[arg(long, default_value = "1h", value_parser = input::duration, value_name = "DURATION")]
    pub(crate) timeout: Duration,
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;

    fn parse(line: &str) -> Result<Kube, clap::Error> {
        let arguments = std::iter::once("kubectl-annulus").chain(line.split_whitespace());
        Plugin::try_parse_from(arguments).map(|plugin| plugin.kube)
    }

    #[test]
    fn clap_definition_is_valid() {
        Plugin::command().debug_assert();
    }

    #[test]
    fn global_options_work_before_and_after_the_subcommand() {
        for line in ["-n shop status demo --context c", "status demo --namespace shop --context c"] {
            let kube = parse(line).unwrap();
            assert_eq!(kube.target.namespace.as_deref(), Some("shop"), "{line}");
            assert_eq!(kube.target.context.as_deref(), Some("c"), "{line}");
            let KubeCommand::Status(status) = kube.command else { panic!("{line}") };
            assert_eq!(status.selection.cluster.as_deref(), Some("demo"));
        }
    }

    #[test]
    fn only_member_names_are_required() {
        let KubeCommand::Drain(named) = parse("drain demo-a demo-b --wait --timeout 30s").unwrap().command else {
            panic!()
        };
        assert_eq!((named.members.len(), named.cluster, named.wait), (2, None, true));
        assert_eq!(named.timeout, Duration::from_secs(30));
        for right in [
            "status",
            "status -w -o json",
            "plan",
            "undrain demo-a",
            "pause",
            "resume demo",
            "report --to f.tar",
            "sidecars",
            "sidecars demo -o json",
        ] {
            assert!(parse(right).is_ok(), "{right}");
        }
        for wrong in ["drain", "undrain", "", "pause a b", "statsu", "drain a --timeout 30"] {
            assert_eq!(parse(wrong).unwrap_err().exit_code(), 2, "{wrong}");
        }
    }
}
