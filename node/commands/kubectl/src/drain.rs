//! `kube drain` and `kube undrain`. Both edit an annotation of the StorageCluster, and the operator moves the replicas.

use std::collections::BTreeSet;
use std::io::{self, IsTerminal};
use std::time::Duration;

use annulus_client::admin::Plan;
use annulus_client::{MemberState, state_text};
use annulus_command::eprintln;
use annulus_command::exit::Failure;
use annulus_crds::annotations;
use annulus_crds::storage_cluster::MemberStatus;
use indicatif::{ProgressBar, ProgressStyle};
use kube::api::{Patch, PatchParams};
use serde_json::json;
use tokio::time::{Instant, sleep};

use crate::args::MemberNames;
use crate::cluster::{self, Cluster};
use crate::connect::{MANAGER, Server};
use crate::members::Members;
use crate::operator::{self, Operator};
use crate::status::moves_left;

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Maximum attempts after update conflicts. Conflicts are common, because the operator writes the status often.
const MAX_ATTEMPTS: u32 = 20;

/// The subcommand to run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Action {
    Drain,
    Undrain,
}

/// An edit of the annotation.
#[derive(Debug, PartialEq, Eq)]
struct Edit {
    /// New content of the annotation.
    drain: BTreeSet<String>,
    /// Members that this edit adds or removes.
    changed: Vec<String>,
}

/// Drains or undrains members.
pub(crate) async fn run(server: &Server, named: &MemberNames, action: Action) -> Result<(), Failure> {
    let began = Instant::now();
    let mut cluster = match &named.cluster {
        Some(name) => server.cluster(Some(name)).await?,
        None => cluster::with_members(server.all().await?, &named.members, &server.namespace)?,
    };
    let mut tries = 0;
    let edit = loop {
        let edit = edit(&cluster, &named.members, action)?;
        if edit.changed.is_empty() {
            break edit;
        }
        tries += 1;
        match write(server, &cluster, &edit).await {
            Ok(()) => break edit,
            Err(WriteError::Conflict) if tries < MAX_ATTEMPTS => cluster = server.cluster(Some(&cluster.name)).await?,
            Err(WriteError::Conflict) => {
                return Err(Failure::Refused(format!(
                    "another client changed {} during each attempt. Nothing was changed. Try again.",
                    cluster.name
                )));
            }
            Err(WriteError::Failed(failure)) => return Err(failure),
        }
    };
    for line in describe(&cluster, &edit, named, action) {
        eprintln!("{line}");
    }
    operator::warn(server, Some(&cluster)).await;
    if named.wait { wait(server, &cluster.name, named, action, began).await } else { Ok(()) }
}

/// Computes the new annotation. Entries for other members are preserved.
fn edit(cluster: &Cluster, members: &[String], action: Action) -> Result<Edit, Failure> {
    let mut drain = cluster.drain.clone();
    let mut changed = Vec::new();
    for name in members {
        let is_member = cluster.members().iter().any(|member| member.name == *name && member.state != "Left");
        let is_left_over = action == Action::Undrain && drain.contains(name);
        if !is_member && !is_left_over {
            return Err(unknown_member(cluster, name));
        }
        let is_new = match action {
            Action::Drain => drain.insert(name.clone()),
            Action::Undrain => drain.remove(name),
        };
        if is_new {
            changed.push(name.clone());
        }
    }
    if action == Action::Drain && !changed.is_empty() {
        enough_left(cluster, &drain)?;
    }
    Ok(Edit { drain, changed })
}

fn unknown_member(cluster: &Cluster, name: &str) -> Failure {
    let names: Vec<&str> = cluster.members().iter().map(|member| member.name.as_str()).collect();
    let existing = match names.as_slice() {
        [] => "the operator has not reported any yet".to_owned(),
        names => format!("the members are {}", names.join(", ")),
    };
    Failure::Refused(format!(
        "there is no member `{name}` in {}/{}; {existing}. Nothing was changed.",
        cluster.namespace, cluster.name
    ))
}

/// Rejects a drain that leaves too few members. The store would reject it too, and the operator would retry forever.
fn enough_left(cluster: &Cluster, drain: &BTreeSet<String>) -> Result<(), Failure> {
    let stays = |member: &&MemberStatus| !drain.contains(&member.name) && !matches!(&*member.state, "Left" | "Leaving");
    let left = cluster.members().iter().filter(stays).count();
    let needed = usize::try_from(cluster.replication_factor).unwrap_or_default();
    if left >= needed {
        return Ok(());
    }
    Err(Failure::Refused(format!(
        "only {left} members would be left to hold keys, but each key needs {needed}. Nothing was changed.\n  Raise \
         spec.replicas of {}/{} first (`kubectl scale storagecluster/{} --replicas={}`), or undrain others.",
        cluster.namespace,
        cluster.name,
        cluster.name,
        cluster.members().len() + needed - left,
    )))
}

/// Failure to write the annotation.
enum WriteError {
    /// The resource has changed since it was read.
    Conflict,
    Failed(Failure),
}

/// Writes the annotation if the resource version is unchanged.
async fn write(server: &Server, cluster: &Cluster, edit: &Edit) -> Result<(), WriteError> {
    let names = edit.drain.iter().cloned().collect::<Vec<_>>().join(",");
    let names = if names.is_empty() { json!(null) } else { json!(names) };
    let patch = json!({"metadata": {"resourceVersion": cluster.version, "annotations": {annotations::DRAIN: names}}});
    let parameters = PatchParams { field_manager: Some(MANAGER.to_owned()), ..PatchParams::default() };
    let (api, patch) = (server.clusters(), Patch::Merge(patch));
    let patching = async {
        match api.patch(&cluster.name, &parameters, &patch).await {
            Ok(_) => Ok(true),
            Err(kube::Error::Api(status)) if status.code == 409 => Ok(false),
            Err(error) => Err(error),
        }
    };
    match server.write("change the StorageCluster", patching).await {
        Ok(true) => Ok(()),
        Ok(false) => Err(WriteError::Conflict),
        Err(failure) => Err(WriteError::Failed(failure)),
    }
}

/// Describes the edit and its effect for the user.
fn describe(cluster: &Cluster, edit: &Edit, named: &MemberNames, action: Action) -> Vec<String> {
    let mut lines = Vec::new();
    for name in named.members.iter().filter(|name| !edit.changed.contains(name)) {
        lines.push(match action {
            Action::Drain => format!("{name} is already drained, or being drained"),
            Action::Undrain => format!("{name} is not drained, so nothing was changed"),
        });
    }
    if !edit.changed.is_empty() {
        let names = edit.changed.join(", ");
        lines.push(match action {
            Action::Drain => format!(
                "{names}: draining. The operator moves all replicas and leaders to the other members, without downtime. A \
                 drained member stays a member without replicas until `kubectl annulus undrain`."
            ),
            Action::Undrain => format!("{names}: no longer draining. The operator moves replicas back."),
        });
    }
    if cluster.paused {
        lines.push("The cluster is paused: nothing happens until `kubectl annulus resume`.".to_owned());
    }
    lines
}

/// Waits until all named members have reached the requested state.
async fn wait(server: &Server, name: &str, named: &MemberNames, action: Action, began: Instant) -> Result<(), Failure> {
    let bar = if io::stderr().is_terminal() { ProgressBar::new_spinner() } else { ProgressBar::hidden() };
    let style = ProgressStyle::with_template("{spinner} {msg}");
    let bar = bar.with_style(style.unwrap_or_else(|_| ProgressStyle::default_spinner()));
    let deadline = began + named.timeout;
    let ended = loop {
        let progress_text = match server.cluster(Some(name)).await {
            Ok(cluster) => {
                let mut pending = pending(&cluster, &named.members, action);
                if pending.is_empty() {
                    pending = pending_in_store(server, &cluster, &named.members, action).await;
                }
                if pending.is_empty() {
                    break Ok(());
                }
                progress_text(&cluster, &pending)
            }
            // Keep polling: the API server may recover.
            Err(Failure::Unavailable(reason)) => reason,
            Err(failure) => break Err(failure),
        };
        bar.set_message(progress_text.clone());
        bar.tick();
        if Instant::now() >= deadline {
            let seconds = named.timeout.as_secs();
            break Err(Failure::Unavailable(format!(
                "not finished after {seconds} s: {progress_text}.\n  The operator continues: `kubectl annulus status` shows the progress."
            )));
        }
        sleep(POLL_INTERVAL.min(deadline - Instant::now())).await;
    };
    bar.finish_and_clear();
    if ended.is_ok() {
        let state = if action == Action::Drain { "drained" } else { "active, and all replicas have moved" };
        eprintln!("{}: {state} after {:.0} s", named.members.join(", "), began.elapsed().as_secs_f64());
    }
    ended
}

/// Lists the unfinished work according to the status. A member that has left counts as finished.
fn pending(cluster: &Cluster, members: &[String], action: Action) -> Vec<String> {
    let wanted = if action == Action::Drain { "Drained" } else { "Active" };
    let named = cluster.members().iter().filter(|member| members.contains(&member.name));
    let unfinished = named.filter(|member| member.state != wanted && member.state != "Left");
    let mut pending: Vec<String> = unfinished
        .map(|member| match member.replicas {
            1 => format!("{} is {} (1 replica)", member.name, member.state),
            replicas => format!("{} is {} ({replicas} replicas)", member.name, member.state),
        })
        .collect();
    // An undrained member is active at once. Its replicas return later.
    let is_moving = cluster.status.as_ref().is_some_and(|status| status.ring != "Balanced");
    if pending.is_empty() && action == Action::Undrain && is_moving {
        pending.push("replicas are moving".to_owned());
    }
    pending
}

/// Lists the unfinished work according to the store, because the status can be older than the change. If no member is
/// reachable, trusts the status unless the operator has stopped.
async fn pending_in_store(server: &Server, cluster: &Cluster, members: &[String], action: Action) -> Vec<String> {
    match Members::of(server, cluster).plan().await {
        Ok(plan) => pending_in_plan(&plan, members, action),
        Err(why) => match operator::check(server, cluster, server.time().await).await.0 {
            Operator::Stopped { .. } => vec![format!("the status is old, and no member is reachable ({why})")],
            Operator::Working | Operator::Unknown => Vec::new(),
        },
    }
}

fn pending_in_plan(plan: &Plan, members: &[String], action: Action) -> Vec<String> {
    let named = plan.members.iter().filter(|member| members.contains(&member.name));
    let unfinished = named.filter(|member| match action {
        Action::Drain => member.state == MemberState::Active || member.replicas > 0,
        Action::Undrain => member.state == MemberState::Draining,
    });
    let mut pending: Vec<String> = unfinished
        .map(|member| format!("{} is {} ({} replicas)", member.name, state_text(member.state), member.replicas))
        .collect();
    if pending.is_empty() && action == Action::Undrain && !plan.settled {
        pending.push(format!("replicas are moving, {} are left", plan.moves_left));
    }
    pending
}

/// Formats the progress as one line.
fn progress_text(cluster: &Cluster, pending: &[String]) -> String {
    let mut parts = vec![pending.join(", ")];
    if let Some(plan) = cluster.status.as_ref().and_then(|status| status.plan.as_ref()) {
        parts.extend(moves_left(plan));
        if !plan.gate.is_empty() {
            parts.push(format!("waits for {}: {}", plan.gate, plan.message));
        }
    }
    if cluster.paused {
        parts.push("the cluster is paused".to_owned());
    }
    parts.join("; ")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::tests::cluster;

    fn demo(drain: &str, members: &[(&str, &str)]) -> Cluster {
        cluster("demo", |object| {
            let members: Vec<_> = members.iter().map(|(name, state)| json!({"name": name, "state": state})).collect();
            object["metadata"]["annotations"] = json!({annotations::DRAIN: drain});
            object["status"] = json!({"members": members});
        })
    }

    fn four(drain: &str) -> Cluster {
        demo(drain, &[("demo-a", "Active"), ("demo-b", "Active"), ("demo-c", "Active"), ("demo-d", "Active")])
    }

    fn names(names: &[&str]) -> Vec<String> {
        names.iter().map(|name| (*name).to_owned()).collect()
    }

    fn edited(cluster: &Cluster, members: &[&str], action: Action) -> (String, Vec<String>) {
        let edit = edit(cluster, &names(members), action).unwrap();
        (edit.drain.into_iter().collect::<Vec<_>>().join(","), edit.changed)
    }

    #[test]
    fn a_member_is_added_to_the_annotation_and_taken_from_it() {
        assert_eq!(edited(&four(""), &["demo-b"], Action::Drain), ("demo-b".into(), names(&["demo-b"])));
        assert_eq!(edited(&four("demo-b"), &["demo-b"], Action::Drain), ("demo-b".into(), Vec::new()));
        assert_eq!(edited(&four("demo-b"), &["demo-b"], Action::Undrain), (String::new(), names(&["demo-b"])));
        assert_eq!(edited(&four(""), &["demo-b"], Action::Undrain), (String::new(), Vec::new()));
        // Other entries are preserved.
        assert_eq!(edited(&four("gone-x, demo-b"), &["demo-b"], Action::Undrain).0, "gone-x");
    }

    #[test]
    fn an_unknown_member_can_only_be_removed_from_the_annotation() {
        let text = edit(&four(""), &names(&["demo-x"]), Action::Drain).unwrap_err().to_string();
        assert!(text.contains("`demo-x` in shop/demo") && text.contains("demo-a, demo-b, demo-c, demo-d"), "{text}");
        assert!(edit(&four(""), &names(&["demo-x"]), Action::Undrain).is_err());
        assert_eq!(edited(&four("demo-x"), &["demo-x"], Action::Undrain).0, "");
        let left = demo("", &[("demo-a", "Left")]);
        assert!(edit(&left, &names(&["demo-a"]), Action::Drain).is_err());
        let none = edit(&cluster("demo", |_| {}), &names(&["demo-a"]), Action::Drain).unwrap_err().to_string();
        assert!(none.contains("has not reported any yet"), "{none}");
    }

    #[test]
    fn a_drain_must_leave_enough_members_for_all_replicas() {
        let text = edit(&four("demo-a"), &names(&["demo-b"]), Action::Drain).unwrap_err().to_string();
        assert!(text.contains("only 2 members would be left") && text.contains("--replicas=5"), "{text}");
        // An existing entry is not checked again.
        assert!(edit(&four("demo-a,demo-b"), &names(&["demo-b"]), Action::Drain).is_ok());
    }

    #[test]
    fn the_wait_ends_when_all_members_are_drained_or_removed() {
        let members = names(&["demo-a", "demo-b", "demo-x"]);
        let under_way = demo("", &[("demo-a", "Drained"), ("demo-b", "Draining"), ("demo-c", "Active")]);
        assert_eq!(pending(&under_way, &members, Action::Drain), ["demo-b is Draining (0 replicas)"]);
        let done = demo("", &[("demo-a", "Drained"), ("demo-b", "Left"), ("demo-c", "Active")]);
        assert!(pending(&done, &members, Action::Drain).is_empty());
        assert_eq!(pending(&done, &members, Action::Undrain), ["demo-a is Drained (0 replicas)"]);
        let mut active = four("");
        assert_eq!(pending(&active, &members, Action::Undrain), ["replicas are moving"]);
        active.status.as_mut().unwrap().ring = "Balanced".to_owned();
        assert!(pending(&active, &members, Action::Undrain).is_empty());
    }

    #[test]
    fn the_output_explains_the_next_step_and_a_pause() {
        let named = MemberNames {
            members: names(&["demo-a", "demo-b"]),
            cluster: None,
            wait: false,
            timeout: Duration::from_secs(1),
        };
        let mut cluster = four("demo-a");
        cluster.paused = true;
        let edit = Edit { drain: BTreeSet::new(), changed: names(&["demo-b"]) };
        let lines = describe(&cluster, &edit, &named, Action::Drain);
        assert_eq!(lines[0], "demo-a is already drained, or being drained");
        assert!(lines[1].starts_with("demo-b: draining.") && lines[2].contains("is paused"), "{lines:?}");
    }
}
