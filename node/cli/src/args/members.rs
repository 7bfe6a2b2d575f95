//! Arguments of `members` and its subcommands.

use clap::{Args, Subcommand};

use super::Connect;
use crate::input;
use crate::output::Format;

#[derive(Debug, Args)]
#[command(args_conflicts_with_subcommands = true)]
pub(crate) struct Members {
    #[command(subcommand)]
    pub(crate) verb: Option<MembersVerb>,
    #[command(flatten)]
    pub(crate) connect: Connect,
    /// How to write the result
    #[arg(long, short, value_enum, default_value_t, value_name = "FORMAT")]
    pub(crate) output: Format,
}

#[derive(Debug, Subcommand)]
pub(crate) enum MembersVerb {
    /// Let nodes that run already become members
    Add(Add),
    /// Let replicas and leaders move away from members that stay members
    Drain(Named),
    /// Let drained members hold replicas again
    Undrain(Named),
    /// Let replicas move away from members, which then are members no more
    Remove(Remove),
    /// Change the number of replicas of each key
    Replicas(Replicas),
    /// Continue with the copies that are left after a majority of members is permanently lost
    Recover(Recover),
}

/// How to make a change of the members.
#[derive(Debug, Args)]
pub(crate) struct Change {
    /// Wait until all replicas have moved, and show the progress. `--timeout` does not limit this: it ends when nothing has moved for two minutes
    #[arg(long, short)]
    pub(crate) wait: bool,
    /// Be refused if the store has seen a higher number: for operators that replace each other
    #[arg(long, value_name = "NUMBER")]
    pub(crate) operator_fence: Option<u64>,
    #[command(flatten)]
    pub(crate) connect: Connect,
    /// How to write the result
    #[arg(long, short, value_enum, default_value_t, value_name = "FORMAT")]
    pub(crate) output: Format,
}

#[derive(Debug, Args)]
#[command(
    after_help = "Start each node first (`annulus node`), with an empty volume and a name of its own. It is asked who \
                        it is; one that belongs to another cluster is refused. A node that has the name of a member takes \
                        its place."
)]
pub(crate) struct Add {
    /// Admin addresses (HOST:PORT) of the new nodes
    #[arg(required = true, value_name = "ADMIN_ADDRESS")]
    pub(crate) nodes: Vec<String>,
    /// Their share of the partitions relative to others [default: as they are configured, else 100]
    #[arg(long, value_name = "WEIGHT", value_parser = clap::value_parser!(u32).range(1..=1000))]
    pub(crate) weight: Option<u32>,
    #[command(flatten)]
    pub(crate) change: Change,
}

#[derive(Debug, Args)]
pub(crate) struct Named {
    /// The members, by name or id
    #[arg(required = true, value_name = "NAME|ID")]
    pub(crate) members: Vec<String>,
    #[command(flatten)]
    pub(crate) change: Change,
}

#[derive(Debug, Args)]
#[command(
    after_help = "Its process goes on; end it when its member is gone from `annulus members`. Its volume can't be used \
                        again: a node with an empty one can join under the same name."
)]
pub(crate) struct Remove {
    /// The members, by name or id
    #[arg(required = true, value_name = "NAME|ID")]
    pub(crate) members: Vec<String>,
    /// Move nothing: remove them at once, or be refused if they hold a replica
    #[arg(long)]
    pub(crate) now: bool,
    #[command(flatten)]
    pub(crate) change: Change,
}

#[derive(Debug, Args)]
#[command(
    after_help = "The store serves meanwhile: each partition gains or loses one replica at a time. With 3 replicas, keys survive \
                        the loss of any member, and with 5 the loss of any two. An even number tolerates no more failures than \
                        the odd one below it. For a StorageCluster, change `spec.replicationFactor` instead."
)]
pub(crate) struct Replicas {
    /// Number of replicas, at most the number of members that neither leave nor drain
    #[arg(value_name = "COUNT", value_parser = input::replicas, allow_negative_numbers = true)]
    pub(crate) count: u32,
    #[command(flatten)]
    pub(crate) change: Change,
}

#[derive(Debug, Args)]
pub(crate) struct Recover {
    #[command(flatten)]
    pub(crate) confirm: Confirm,
    #[command(flatten)]
    pub(crate) connect: Connect,
}

/// Options of a recovery, also on Kubernetes.
#[derive(Debug, Args)]
#[command(
    after_help = "The command lists the lost members and the copies that are left, and then asks for a confirmation. A recovery can lose \
                  acknowledged writes, and can't be undone. If the members can return with their data, start them instead."
)]
pub(crate) struct Confirm {
    /// Only show what is left
    #[arg(long, conflicts_with = "give_up")]
    pub(crate) dry_run: bool,
    /// Confirm without a question: the names of all lost members, separated by commas, or `none`
    #[arg(long, value_name = "NAME,…")]
    pub(crate) give_up: Option<String>,
    /// How to write the result
    #[arg(long, short, value_enum, default_value_t, value_name = "FORMAT")]
    pub(crate) output: Format,
}
