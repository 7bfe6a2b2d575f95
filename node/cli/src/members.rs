//! `annulus members`: lists and changes the members and the number of replicas.
//!
//! `add` and `remove` read the member list, edit it, and write it back with the epoch that they read. They start over
//! if the map has changed, so they never undo a concurrent change.

use std::io::{self, BufWriter, IsTerminal, Write};
use std::time::Duration;

use annulus_api::problem::Kind;
use annulus_client::admin::{Admin, Changed, Members, Plan, PlannedMember};
use annulus_client::node::{MemberSpec, Status};
use annulus_client::{Client, ClusterId, Error, MemberId, MemberState, state_text};
use annulus_command::exit::Failure;
use annulus_command::output::{self, Format};
use annulus_command::plan::{name_of, replicas_text};
use annulus_command::problem::kind_of;
use annulus_command::progress::PlanWatcher;
use annulus_command::{eprintln, membership, troubleshooting};
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use crate::args::{self, Change, MembersCommand};

const RETRY_DELAY: Duration = Duration::from_millis(50);

/// Lists the members or changes them.
pub(crate) async fn run(arguments: args::Members) -> Result<(), Failure> {
    match arguments.command {
        None => list(&arguments).await,
        Some(MembersCommand::Add(add)) => self::add(add).await,
        Some(MembersCommand::Drain(named)) => change_each(&named, Action::Drain).await,
        Some(MembersCommand::Undrain(named)) => change_each(&named, Action::Undrain).await,
        Some(MembersCommand::Remove(remove)) if remove.now => {
            change_each(&args::MemberNames { members: remove.members, change: remove.change }, Action::Remove).await
        }
        Some(MembersCommand::Remove(remove)) => self::remove(remove).await,
        Some(MembersCommand::Replicas(replicas)) => self::replicas(replicas).await,
        Some(MembersCommand::Recover(recover)) => crate::recover::run(&recover).await,
    }
}

async fn list(arguments: &args::Members) -> Result<(), Failure> {
    let plan = arguments.connect.client()?.admin().await?.plan().await?;
    let mut out = BufWriter::new(io::stdout().lock());
    match arguments.output {
        Format::Json => writeln!(out, "{}", json!({ "epoch": plan.epoch, "members": by_name(&plan) }))?,
        Format::Text => {
            for line in table(&plan) {
                writeln!(out, "{line}")?;
            }
        }
    }
    Ok(out.flush()?)
}

/// Returns the members in natural order: node-2 before node-10.
fn by_name(plan: &Plan) -> Vec<&PlannedMember> {
    let mut members: Vec<&PlannedMember> = plan.members.iter().collect();
    members.sort_by_key(|member| (member.name.len(), &member.name));
    members
}

fn table(plan: &Plan) -> Vec<String> {
    let rows = by_name(plan).into_iter().map(|member| {
        vec![
            member.name.clone(),
            member.id.to_string(),
            if member.zone.is_empty() { "-".to_owned() } else { member.zone.clone() },
            member.weight.to_string(),
            state_text(member.state).to_owned(),
            member.replicas.to_string(),
            member.leads.to_string(),
            last_contact(member.heard_ms),
            member.client_address.clone(),
            member.admin_address.clone(),
            member.peer_address.clone(),
        ]
    });
    let head = ["member", "id", "zone", "weight", "state", "replicas", "leads", "heard", "client", "admin", "peer"];
    output::table(&head, &[3, 5, 6, 7], &rows.collect::<Vec<_>>())
}

/// Formats the time since the last contact.
fn last_contact(ms: Option<u64>) -> String {
    match ms {
        None => "never".to_owned(),
        Some(ms @ 0..1000) => format!("{ms} ms"),
        Some(ms @ 1000..120_000) => format!("{} s", ms / 1000),
        Some(ms) => format!("{} min", ms / 60_000),
    }
}

/// Adds nodes as members.
async fn add(add: args::Add) -> Result<(), Failure> {
    let client = add.change.connect.client()?;
    let cluster = client.ring().await?.cluster;
    let mut new = Vec::new();
    for address in &add.nodes {
        let status = client.nodes().status(address).await.map_err(|error| status_failure(address, error))?;
        new.push(spec(address, status, cluster, add.weight)?);
    }
    let plan = admin(&client, &add.change).await?.plan().await?;
    for (known, new) in namesakes(&plan, &new) {
        let is_running = client.nodes().status(&known.admin_address).await.is_ok_and(|status| status.id == known.id);
        if is_running {
            return Err(Failure::Refused(name_clash(known, new)));
        }
    }
    let wanted = |plan: &Plan| Ok(with_added(plan, &new));
    update_members(&client, &add.change, wanted).await
}

/// Pairs each new node with the existing member of the same name, which it would replace.
fn namesakes<'a>(plan: &'a Plan, new: &'a [MemberSpec]) -> impl Iterator<Item = (&'a PlannedMember, &'a MemberSpec)> {
    let pairs = staying(plan).flat_map(|known| new.iter().map(move |new| (known, new)));
    pairs.filter(|(known, new)| known.name == new.name && known.id.to_string() != new.id)
}

fn name_clash(known: &PlannedMember, new: &MemberSpec) -> String {
    format!(
        "{} ({}) at {} is a running member, and the node at {} ({}) has the same name. Nothing was changed.\n  Stop the \
         old member to replace it, or start the new node with another name (--name).",
        known.name, known.id, known.admin_address, new.admin_address, new.id
    )
}

/// Converts a node's status to a member spec. Rejects a node of another cluster.
fn spec(address: &str, status: Status, cluster: ClusterId, weight: Option<u32>) -> Result<MemberSpec, Failure> {
    if let Some(other) = status.cluster.filter(|other| *other != cluster) {
        return Err(Failure::Refused(format!(
            "the node at {address} ({}) belongs to cluster {other}, but this store is cluster {cluster}. Nothing was \
             changed.\n  Start it with an empty volume (--data) to let it join here.",
            status.name
        )));
    }
    spec_of(address, status, weight)
}

/// Converts a node's status to a member spec. `weight` replaces the node's own.
pub(crate) fn spec_of(address: &str, status: Status, weight: Option<u32>) -> Result<MemberSpec, Failure> {
    let (Some(client_address), Some(peer_address), Some(admin_address)) =
        (status.client_address, status.peer_address, status.admin_address)
    else {
        return Err(Failure::Refused(format!(
            "the node at {address} ({}) does not report its addresses: it runs an older version. Nothing was changed.",
            status.name
        )));
    };
    Ok(MemberSpec {
        id: status.id.to_string(),
        name: status.name,
        zone: status.zone,
        weight: weight.or(status.weight).unwrap_or(100),
        client_address,
        peer_address,
        admin_address,
    })
}

fn status_failure(address: &str, error: Error) -> Failure {
    let hint = "Is the node running, and is that its admin port (7170 by default)? Nothing was changed.";
    match Failure::from(error.clone()) {
        _ if matches!(&error, Error::Refused(problem) if kind_of(problem) == Some(Kind::Forbidden)) => {
            Failure::Refused(format!(
                "the node at {address} has rejected these credentials. Nothing was changed.\n  A new node has no access rules yet, so \
             it accepts only the admin certificate: add --cert certs/admin.crt --cert-key certs/admin.key."
            ))
        }
        failure if error.is_denied() || error.is_tls_failure() => failure,
        Failure::Usage(message) => Failure::Usage(message),
        _ => Failure::Unavailable(format!("the status of the node at {address} can't be read: {error}\n  {hint}"))
            .see(troubleshooting::CANNOT_CONNECT),
    }
}

/// Returns the remaining members plus `new`. A new member replaces one with the same id or name.
fn with_added(plan: &Plan, new: &[MemberSpec]) -> Vec<MemberSpec> {
    let replaced = |member: &MemberSpec| new.iter().any(|new| new.id == member.id || new.name == member.name);
    let kept = staying(plan).map(PlannedMember::spec).filter(|member| !replaced(member));
    kept.chain(new.iter().cloned()).collect()
}

/// Returns the members that are not leaving. Listing a leaving member again would cancel its removal.
fn staying(plan: &Plan) -> impl Iterator<Item = &PlannedMember> {
    plan.members.iter().filter(|member| member.state != MemberState::Leaving)
}

/// Removes members after their replicas have moved.
async fn remove(remove: args::Remove) -> Result<(), Failure> {
    let client = remove.change.connect.client()?;
    let wanted = |plan: &Plan| without(plan, &remove.members);
    update_members(&client, &remove.change, wanted).await
}

/// Returns the member list without `gone`.
fn without(plan: &Plan, gone: &[String]) -> Result<Vec<MemberSpec>, Failure> {
    let is = |member: &PlannedMember, named: &String| member.name == *named || member.id.to_string() == *named;
    if let Some(unknown) = gone.iter().find(|named| !plan.members.iter().any(|member| is(member, named))) {
        let names: Vec<&str> = by_name(plan).into_iter().map(|member| member.name.as_str()).collect();
        return Err(Failure::Refused(format!(
            "there is no member `{unknown}`; the members are {}. Nothing was changed.",
            names.join(", ")
        )));
    }
    let stays = |member: &&PlannedMember| !gone.iter().any(|named| is(member, named));
    let staying: Vec<MemberSpec> = staying(plan).filter(stays).map(PlannedMember::spec).collect();
    if staying.is_empty() {
        return Err(Failure::Refused("no member would remain to hold the data. Nothing was changed.".to_owned()));
    }
    Ok(staying)
}

/// Updates the member list with a read-modify-write. Retries after a concurrent change, and after an unknown outcome
/// because the update is idempotent.
async fn update_members(
    client: &Client,
    change: &Change,
    wanted: impl Fn(&Plan) -> Result<Vec<MemberSpec>, Failure>,
) -> Result<(), Failure> {
    let admin = admin(client, change).await?;
    let deadline = Instant::now() + change.connect.timeout;
    let (plan, changed) = loop {
        let plan = admin.plan().await?;
        let members = Members { epoch: Some(plan.epoch), members: wanted(&plan)? };
        let error = match admin.put_members(&members).await {
            Ok(changed) => break (plan, changed),
            Err(error) => error,
        };
        let again = matches!(&error, Error::OutcomeUnknown { .. })
            || is_conflict(&error, &[Kind::MapChanged, Kind::ChangeInProgress]);
        if !again || Instant::now() >= deadline {
            return Err(membership::failure(error));
        }
        sleep(RETRY_DELAY).await;
    };
    let after = if changed.joined.is_empty() { plan } else { admin.plan().await.unwrap_or(plan) };
    print_result(change, &json!(changed), &describe(&changed, &after))?;
    wait(admin, change, changed.epoch).await
}

/// Formats the result of a change.
fn describe(changed: &Changed, plan: &Plan) -> String {
    let name = |id: &MemberId| name_of(plan, *id);
    let lists = [("joining", &changed.joined), ("leaving", &changed.leaving), ("updated", &changed.updated)];
    let lists = lists.into_iter().filter(|(_, ids)| !ids.is_empty());
    let lists: Vec<String> = lists
        .map(|(action, ids)| format!("{action}: {}", ids.iter().map(name).collect::<Vec<_>>().join(", ")))
        .collect();
    if lists.is_empty() {
        return format!("nothing to change (epoch {})", changed.epoch);
    }
    format!("{} (epoch {})", lists.join("; "), changed.epoch)
}

/// Returns whether the error is a conflict of one of these kinds.
fn is_conflict(error: &Error, kinds: &[Kind]) -> bool {
    matches!(error, Error::Conflict(problem) if kind_of(problem).is_some_and(|kind| kinds.contains(&kind)))
}

/// A change that is applied to one member at a time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Action {
    Drain,
    Undrain,
    Remove,
}

async fn change_each(named: &args::MemberNames, action: Action) -> Result<(), Failure> {
    let client = named.change.connect.client()?;
    let admin = admin(&client, &named.change).await?;
    let mut newest = 0;
    let mut done: Vec<&str> = Vec::new();
    for member in &named.members {
        let changed = retry_while_busy(&named.change, async || match action {
            Action::Drain => admin.drain(member).await,
            Action::Undrain => admin.undrain(member).await,
            Action::Remove => admin.remove(member).await,
        });
        let changed = changed.await;
        let word = match action {
            Action::Drain => "draining",
            Action::Undrain => "active",
            Action::Remove => "removed",
        };
        let epoch = changed.map_err(|error| after(&done, word, membership::failure(error)))?;
        done.push(member);
        let json = json!({ "member": member, "state": word, "epoch": epoch });
        print_result(&named.change, &json, &format!("{member}: {word} (epoch {epoch})"))?;
        newest = newest.max(epoch);
    }
    wait(admin, &named.change, newest).await
}

/// Retries a change while another one is in progress.
async fn retry_while_busy(change: &Change, make: impl AsyncFn() -> Result<u64, Error>) -> Result<u64, Error> {
    let deadline = Instant::now() + change.connect.timeout;
    loop {
        match make().await {
            Err(error) if is_conflict(&error, &[Kind::ChangeInProgress]) && Instant::now() < deadline => {
                sleep(RETRY_DELAY).await
            }
            changed => return changed,
        }
    }
}

/// Changes the number of replicas of each key.
async fn replicas(replicas: args::Replicas) -> Result<(), Failure> {
    let args::Replicas { count, change } = replicas;
    let client = change.connect.client()?;
    let admin = admin(&client, &change).await?;
    let epoch = retry_while_busy(&change, async || admin.set_replication_factor(count, None).await)
        .await
        .map_err(membership::failure)?;
    let text = format!("each key gets {} (epoch {epoch})", replicas_text(count));
    print_result(&change, &json!({ "replication_factor": count, "epoch": epoch }), &text)?;
    if let Some(risk) = risk(count) {
        eprintln!("Warning: {risk} Use 3 replicas to avoid this.");
    }
    wait(admin, &change, epoch).await
}

/// Returns a warning for fewer than three replicas.
fn risk(replicas: u32) -> Option<&'static str> {
    match replicas {
        1 => Some("with 1 replica, the loss of a disk destroys the keys on it."),
        2 => Some("with 2 replicas, some keys can't be written while a member is down."),
        _ => None,
    }
}

/// Adds the members that were already changed to an error, because each member is a separate change.
fn after(done: &[&str], word: &str, failure: Failure) -> Failure {
    match failure {
        Failure::Refused(message) if !done.is_empty() => Failure::Refused(format!(
            "only some members were changed. Already {word}: {}. For the next member:\n  {message}",
            done.join(", ")
        )),
        failure => failure,
    }
}

async fn admin(client: &Client, change: &Change) -> Result<Admin, Failure> {
    Ok(client.admin().await?.with_fence(change.operator_fence))
}

/// Prints the result, as JSON to stdout or as text to stderr.
fn print_result(change: &Change, json: &Value, words: &str) -> Result<(), Failure> {
    match change.output {
        Format::Json => writeln!(io::stdout().lock(), "{json}")?,
        Format::Text => eprintln!("{words}"),
    }
    Ok(())
}

async fn wait(admin: Admin, change: &Change, epoch: u64) -> Result<(), Failure> {
    if change.wait {
        let began = Instant::now();
        let plan = PlanWatcher::new(admin, epoch).wait().await?;
        let took: Duration = began.elapsed();
        if change.output == Format::Text || io::stderr().is_terminal() {
            eprintln!("settled after {:.1} s (epoch {})", took.as_secs_f64(), plan.epoch);
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    const CLUSTER: &str = "00010203-0405-0607-0809-0a0b0c0d0e0f";

    fn plan() -> Plan {
        let member = |number: u32, state: &str| {
            json!({"id": format!("{number:016x}"), "name": format!("node-{number}"), "zone": "", "weight": 100 + number,
                   "state": state, "replicas": 64, "leads": 32, "epoch": 13, "heard_ms": null, "client_address": "h:1",
                   "peer_address": "h:2", "admin_address": "h:3"})
        };
        let members = [member(10, "active"), member(1, "draining"), member(2, "leaving"), member(3, "active")];
        serde_json::from_value(json!({
            "epoch": 13, "settled": false, "moves_left": 0, "moves_under_way": 0, "bytes_left": 0, "bytes_per_second": 0,
            "seconds_left": null, "moves": [], "members": members,
        }))
        .unwrap()
    }

    fn status(change: impl FnOnce(&mut Value)) -> Status {
        let mut status = json!({
            "id": "000000000000000b", "name": "node-3", "cluster": null, "zone": "a", "weight": 200,
            "client_address": "n:1", "peer_address": "n:2", "admin_address": "n:3",
        });
        change(&mut status);
        serde_json::from_value(status).unwrap()
    }

    fn names(members: &[MemberSpec]) -> Vec<&str> {
        members.iter().map(|member| member.name.as_str()).collect()
    }

    #[test]
    fn members_are_listed_by_name_with_replicas_and_last_contact() {
        let lines = table(&plan());
        let words: Vec<&str> = lines[1].split_whitespace().collect();
        let expected = ["node-1", "0000000000000001", "-", "101", "draining", "64", "32", "never", "h:1", "h:3", "h:2"];
        assert_eq!(words, expected);
        assert!(lines[4].starts_with("node-10"), "{lines:?}");
        assert_eq!(
            (last_contact(Some(7)).as_str(), last_contact(Some(61_000)).as_str(), last_contact(Some(200_000)).as_str()),
            ("7 ms", "61 s", "3 min")
        );
    }

    #[test]
    fn add_replaces_a_member_of_the_same_name_and_omits_leaving_ones() {
        let cluster = CLUSTER.parse().unwrap();
        let new = spec("n:3", status(|_| {}), cluster, None).unwrap();
        assert_eq!((new.weight, new.zone.as_str(), new.peer_address.as_str()), (200, "a", "n:2"));
        let members = with_added(&plan(), &[new]);
        assert_eq!(names(&members), ["node-10", "node-1", "node-3"]);
        assert_eq!(members[2].id, "000000000000000b");
        assert_eq!(spec("n:3", status(|_| {}), cluster, Some(300)).unwrap().weight, 300);
        let bare = status(|status| drop(status.as_object_mut().unwrap().remove("weight")));
        assert_eq!(spec("n:3", bare, cluster, None).unwrap().weight, 100);
    }

    #[test]
    fn a_name_clash_reports_both_ids() {
        let new = spec("n:3", status(|_| {}), CLUSTER.parse().unwrap(), None).unwrap();
        let (plan, new) = (plan(), [new]);
        let (known, new) = namesakes(&plan, &new).next().unwrap();
        let text = name_clash(known, new);
        assert!(text.contains(&known.id.to_string()) && text.contains("000000000000000b"), "{text}");
        let message = after(&["node-1"], "draining", Failure::Refused("refused".to_owned())).to_string();
        assert!(message.contains("Already draining: node-1"), "{message}");
    }

    #[test]
    fn a_node_of_another_cluster_is_refused_and_both_are_named() {
        let other = "ffffffff-0405-0607-0809-0a0b0c0d0e0f";
        let status = |cluster: &'static str| status(|status| status["cluster"] = json!(cluster));
        assert!(spec("n:3", status(CLUSTER), CLUSTER.parse().unwrap(), None).is_ok());
        let text = spec("n:3", status(other), CLUSTER.parse().unwrap(), None).unwrap_err().to_string();
        assert!(text.contains(other) && text.contains(CLUSTER) && text.contains("n:3"), "{text}");
    }

    #[test]
    fn remove_takes_names_or_ids_and_rejects_unknown_or_all_members() {
        assert_eq!(names(&without(&plan(), &["node-3".into()]).unwrap()), ["node-10", "node-1"]);
        assert_eq!(
            names(&without(&plan(), &["000000000000000a".into(), "node-2".into()]).unwrap()),
            ["node-1", "node-3"]
        );
        let text = without(&plan(), &["node-4".into()]).unwrap_err().to_string();
        assert!(text.contains("`node-4`") && text.contains("node-1, node-2, node-3, node-10"), "{text}");
        let all = ["node-1", "node-2", "node-3", "node-10"].map(str::to_owned);
        assert!(without(&plan(), &all).unwrap_err().to_string().contains("no member would remain"));
    }

    #[test]
    fn a_change_is_described_with_member_names() {
        let id = |number| MemberId::new(number).unwrap();
        let changed = Changed { epoch: 14, joined: vec![id(3), id(99)], leaving: vec![id(1)], updated: Vec::new() };
        assert_eq!(describe(&changed, &plan()), "joining: node-3, 0000000000000063; leaving: node-1 (epoch 14)");
        let nothing = Changed { epoch: 13, joined: Vec::new(), leaving: Vec::new(), updated: Vec::new() };
        assert_eq!(describe(&nothing, &plan()), "nothing to change (epoch 13)");
    }
}
