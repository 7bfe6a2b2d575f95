//! The dialogue of `annulus members recover` and `kubectl annulus recover`.

use std::collections::BTreeSet;
use std::io::{self, IsTerminal, Write};
use std::time::Duration;

use annulus_client::recovery::{Confirmation, Loss, Member, Partition, PartitionCopy, Preview, Recovered};
use clap::Args;
use indicatif::BinaryBytes;
use serde_json::json;

use crate::exit::Failure;
use crate::input;
use crate::output::{self, Format};
use crate::plan::replicas_text;

/// Longer than all steps of a recovery may take.
pub const RECOVERY_TIMEOUT: Duration = Duration::from_secs(60);
/// The confirmation if no member is lost.
const NO_MEMBERS: &str = "none";

const CONSEQUENCES: &str = "\
A recovery can't be undone:
  - The whole store pauses for a few seconds. Clients that wait for a lock lose their place.
  - Where writes are missing, deleted keys can return, a transaction can be incomplete, and a lock can have an earlier holder.
  - If all remaining members missed a change of the security policy, revoked access returns. Check `annulus security` afterwards.
  - New versions and tokens are higher by at least 2^32.
  - Copies that are behind are removed. Until they are created again, another lost member can take the only copy with it.
  - Damaged copies are removed. Copy the data folders first if you may need what is left of them.";
const LOST_MEMBERS: &str = "Lost members must be stopped, and must not start with their old data. The store rejects them, but they could form a second one.";

/// Options of a recovery, also on Kubernetes.
#[derive(Debug, Args)]
#[command(
    after_help = "The command lists the lost members and the copies that are left, and then asks for a confirmation. A recovery can lose \
                  acknowledged writes, and can't be undone. If the members can return with their data, start them instead."
)]
pub struct Confirm {
    /// Show the remaining copies, and change nothing
    #[arg(long, conflicts_with = "give_up")]
    pub dry_run: bool,
    /// Confirm without a prompt by listing all lost members, separated by commas, or `none`
    #[arg(long, value_name = "NAME,…")]
    pub give_up: Option<String>,
    /// Output format
    #[arg(long, short, value_enum, default_value_t, value_name = "FORMAT")]
    pub output: Format,
}

/// The failure of a recovery that may have started.
pub fn interrupted(reason: &str) -> Failure {
    Failure::OutcomeUnknown(format!("{reason}\n  Run this command again. It shows whether the recovery has finished."))
        .see("recovery-interrupted")
}

/// Shows what is left, and asks the user. Returns `None` if there is nothing more to do. `consequence` is about the lost members' data.
pub fn confirm(preview: &Preview, options: &Confirm, consequence: &str) -> Result<Option<Confirmation>, Failure> {
    let is_last_output = options.dry_run || !preview.needed;
    let shown = match options.output {
        Format::Text => writeln!(io::stdout(), "{}", describe(preview, consequence).join("\n")),
        Format::Json if is_last_output => writeln!(io::stdout(), "{}", json!(preview)),
        Format::Json => writeln!(io::stderr(), "{}", describe(preview, consequence).join("\n")),
    };
    if is_last_output {
        return Ok(shown.map(|()| None)?);
    }
    // Exit code 0, as usual for a closed output, would claim a recovery.
    shown.map_err(|error| Failure::system("nothing was changed, because the output could not be written", &error))?;
    let lost: Vec<&Member> = preview.members.iter().filter(|member| member.lost.is_some()).collect();
    let names: BTreeSet<&str> = lost.iter().map(|member| member.name.as_str()).collect();
    let expected = if names.is_empty() { NO_MEMBERS.to_owned() } else { Vec::from_iter(names).join(",") };
    let answer = options.give_up.clone().map_or_else(|| prompt(&expected), Ok)?;
    if words(&answer) != words(&expected) {
        return Err(Failure::Refused(format!(
            "the confirmation must name the lost members: {expected}. Nothing was changed."
        )));
    }
    Ok(Some(Confirmation { give_up: lost.iter().map(|member| member.id).collect() }))
}

fn words(text: &str) -> BTreeSet<&str> {
    text.split(',').flat_map(str::split_whitespace).collect()
}

fn prompt(expected: &str) -> Result<String, Failure> {
    if !io::stdin().is_terminal() {
        return Err(Failure::Usage(format!(
            "without a terminal, confirm with `--give-up {expected}`. Nothing was changed."
        )));
    }
    eprintln!("\nTo recover the store, type the names of the lost members ({expected}):");
    input::confirmation()
}

fn describe(preview: &Preview, consequence: &str) -> Vec<String> {
    let mut lines = Vec::new();
    let affected = preview.partitions.iter().filter(|partition| !partition.has_quorum);
    let rows: Vec<_> = affected.flat_map(|partition| rows(preview, partition)).collect();
    if !rows.is_empty() {
        let head = ["partition", "copy on", "size", "last version", "last contact with a leader", "may be missing"];
        lines.extend(output::table(&head, &[0, 2, 3], &rows));
        lines.push(String::new());
    }
    let state = |member: &Member| member.lost.as_ref().map_or("running".to_owned(), |reason| format!("LOST: {reason}"));
    let mut members: Vec<_> = preview.members.iter().map(|member| vec![member.name.clone(), state(member)]).collect();
    members.sort();
    lines.extend(output::table(&["member", "state"], &[], &members));
    lines.push(String::new());
    if !preview.needed {
        lines.push("All partitions have a quorum. The store needs no recovery.".to_owned());
        return lines;
    }
    if preview.interrupted {
        lines.push("An earlier recovery was interrupted. Members do not serve until a recovery finishes.".to_owned());
    } else if rows.is_empty() {
        lines.push("All partitions have a quorum, but the member list has no quorum.".to_owned());
    }
    lines.extend([summary(preview, &preview.partitions), String::new(), CONSEQUENCES.to_owned()]);
    if preview.members.iter().any(|member| member.lost.is_some()) {
        lines.extend([LOST_MEMBERS, consequence].map(|text| format!("  - {text}")));
    }
    lines
}

fn rows(preview: &Preview, partition: &Partition) -> Vec<Vec<String>> {
    let number = partition.partition.to_string();
    if partition.copies.is_empty() {
        return vec![[&*number, "-", "-", "-", "-", "ALL KEYS"].map(str::to_owned).to_vec()];
    }
    let row = |(place, copy): (usize, &PartitionCopy)| {
        let member = preview.members.iter().find(|member| member.id == copy.member);
        let ago = |ms| format!("{} ago", output::span(Duration::from_millis(ms)));
        let missing = match (place, partition.loss) {
            (1.., _) => "",
            (0, Loss::Nothing) => "nothing",
            (0, _) => "later versions",
        };
        vec![
            number.clone(),
            member.map_or_else(|| copy.member.to_string(), |member| member.name.clone()),
            BinaryBytes(copy.bytes).to_string(),
            copy.last_version.to_string(),
            copy.age_ms.map_or("before the member started".to_owned(), ago),
            missing.to_owned(),
        ]
    };
    partition.copies.iter().enumerate().map(row).collect()
}

fn summary(preview: &Preview, partitions: &[Partition]) -> String {
    let earlier = if preview.recovered_before {
        " This does not count the losses of earlier recoveries or attempts."
    } else {
        ""
    };
    let count = |loss| partitions.iter().filter(|partition| partition.loss == loss).count();
    format!(
        "Partitions: {} complete, {} that may lack their latest writes, {} with all keys lost.{earlier}",
        count(Loss::Nothing),
        count(Loss::LatestWrites),
        count(Loss::Everything)
    )
}

/// Writes the result, and the next step.
pub fn report(preview: &Preview, recovered: &Recovered, next: &str, format: Format) -> Result<(), Failure> {
    let replicas = replicas_text(recovered.replication_factor);
    let text = match format {
        Format::Json => json!(recovered).to_string(),
        Format::Text => format!(
            "\nThe store is recovered, with {replicas} of each key.\n{}\n{next}",
            summary(preview, &recovered.partitions)
        ),
    };
    Ok(writeln!(io::stdout(), "{text}")?)
}
