//! `annulus access`: the access rules of a store outside Kubernetes.

pub mod documents;
mod full_quotas;
mod limits;
mod passwords;
mod text;
pub mod tokens;

use std::collections::BTreeSet;
use std::io::{self, Write};
use std::time::Duration;

use annulus_access::{Can, Clients, Grant, MAX_POLICY_BYTES, Policy, Quota, Subject};
use annulus_command::exit::Failure;
use annulus_command::output::{self, Format};
use annulus_command::{eprintln, input};
use annulus_files::load;
use annulus_files::yaml::Documents;
use serde_json::{Value, json};

use self::text::{quota_text, visible, warn_of_wildcard};
use crate::args::{Access, Apply, Check, DeleteRules, Show};
use crate::policy::Editor;
use crate::rules::{self, Rules};

/// Documents are longer than their rules in a policy.
const MAX_FILE_BYTES: u64 = 4 * MAX_POLICY_BYTES as u64;
/// Time for the list of keyspaces, which only a warning needs.
const KEYSPACES_TIMEOUT: Duration = Duration::from_secs(2);

/// Runs a subcommand of `access`.
pub async fn run(command: Access) -> Result<(), Failure> {
    match command {
        Access::Apply(arguments) => apply(&arguments).await,
        Access::List(arguments) => list(&arguments).await,
        Access::Delete(arguments) => delete(&arguments).await,
        Access::Check(arguments) => check(&arguments).await,
        Access::Quota(arguments) => limits::quota(&arguments).await,
        Access::Rate(arguments) => limits::rate(&arguments).await,
        Access::Audit(arguments) => limits::audit(&arguments).await,
        Access::Token(command) => tokens::run(command).await,
        Access::Password(command) => passwords::run(command).await,
    }
}

async fn apply(Apply { file, name, cluster, connect }: &Apply) -> Result<(), Failure> {
    let name = name.as_deref().or_else(|| file.file_stem().filter(|_| file.is_file())?.to_str());
    let read = |text: String| {
        let in_file = |mistake| annulus_files::Error::mistake(file, mistake);
        let documents = Documents::parse(&text).map_err(in_file)?;
        let rules = documents::of_file(&documents, name, cluster.as_deref());
        // A warning can explain an error, such as that of a quota whose only limit is empty.
        for warning in documents.warnings() {
            eprintln!("annulus: warning: {}", warning.in_file(file));
        }
        rules.map_err(in_file)
    };
    let rules = load(file, MAX_FILE_BYTES).and_then(read).map_err(|error| Failure::Usage(error.to_string()))?;
    let editor = Editor::connect(connect).await?;
    let before = rules::of(&editor.read().await?);
    warn_if_open(&editor.change(|full| rules::edit(full, |all| all.extend(rules.clone()))).await?.policy);
    warn_of_missing_keyspaces(&editor, &rules).await;
    for (name, rule) in &rules {
        let grants =
            rule.grants.iter().flat_map(|rule| &rule.allow).chain(rule.prefixes.iter().flat_map(|rule| &rule.allow));
        let prefixes = grants.flat_map(|grant| grant.keys.iter().chain(&grant.locks));
        let quotas = rule.limits.iter().flat_map(|rule| &rule.quotas).map(|quota| &quota.keys);
        prefixes.chain(quotas).for_each(|prefix| warn_of_wildcard(prefix));
        let outcome = before.get(name).map_or("created", |old| if old == rule { "unchanged" } else { "replaced" });
        writeln!(io::stdout(), "{name} {outcome}")?;
    }
    full_quotas::warn(&editor.client, quotas(&rules).filter(|new| quotas(&before).all(|old| old != *new))).await;
    Ok(())
}

fn quotas(rules: &Rules) -> impl Iterator<Item = &Quota> {
    rules.values().flat_map(|rule| &rule.limits).flat_map(|rule| &rule.quotas)
}

async fn list(arguments: &Show) -> Result<(), Failure> {
    let editor = Editor::connect(&arguments.connect).await?;
    let full = editor.read().await?;
    warn_if_open(&full.policy);
    let (rules, mut rows) = (rules::of(&full), Vec::new());
    warn_of_missing_keyspaces(&editor, &rules).await;
    for (name, parts) in &rules {
        let mut add_row = |subjects: &[Subject], allow| {
            let subjects: Vec<String> = subjects.iter().map(|subject| visible(&subject.to_string())).collect();
            rows.push(vec![visible(name), subjects.join(", "), allow]);
        };
        if let Some(rule) = &parts.grants {
            add_row(&rule.subjects, rule.allow.iter().map(grant_text).collect::<Vec<_>>().join("; "));
        }
        if let Some(rule) = &parts.keyspace {
            let allow = format!("{} keyspace {:?}", rights_text(&rule.can), rule.keyspace);
            add_row(&rule.subjects, allow.clone());
            if !rule.on_request.is_empty() {
                add_row(&rule.on_request, format!("{allow}, through a sidecar"));
            }
        }
        if let Some(rule) = &parts.prefixes {
            let allow = Vec::from_iter(rule.allow.iter().map(grant_text)).join("; ");
            let place = if rule.is_for_all_keyspaces() {
                "all keyspaces".to_owned()
            } else {
                format!("keyspace {:?}", rule.keyspace)
            };
            add_row(&rule.subjects, format!("in {place}: {allow}"));
        }
        if let Some(rule) = &parts.limits {
            if let Some(rate) = rule.requests_per_second {
                let unit = if rate == 1 { "request" } else { "requests" };
                add_row(&rule.subjects, format!("at most {rate} {unit} per second for each subject"));
            }
            rule.quotas.iter().for_each(|quota| add_row(&[], quota_text(quota)));
        }
    }
    let text = match arguments.output {
        Format::Json => rules.iter().map(|(name, parts)| (name, parts.to_json())).collect::<Value>().to_string(),
        Format::Text => output::table(&["rule", "subjects", "allow"], &[], &rows).join("\n"),
    };
    Ok(writeln!(io::stdout(), "{text}")?)
}

fn rights_text(can: &[Can]) -> String {
    can.iter().map(ToString::to_string).collect::<Vec<_>>().join(",")
}

fn grant_text(grant: &Grant) -> String {
    let rights = rights_text(&grant.can);
    match (&grant.keys, &grant.locks) {
        (Some(prefix), _) => format!("{rights} keys {prefix:?}"),
        (_, Some(prefix)) => format!("{rights} locks {prefix:?}"),
        (None, None) => rights,
    }
}

async fn delete(DeleteRules { names, connect }: &DeleteRules) -> Result<(), Failure> {
    let editor = Editor::connect(connect).await?;
    let rules = rules::of(&editor.read().await?);
    if let Some(missing) = names.iter().find(|name| !rules.contains_key(*name)) {
        return Err(Failure::Refused(format!(
            "there is no rule `{missing}`; `annulus access list` lists them. Nothing was changed."
        )));
    }
    editor.change(|full| rules::edit(full, |all| all.retain(|name, _| !names.contains(name)))).await?;
    Ok(names.iter().try_for_each(|name| writeln!(io::stdout(), "{name} deleted"))?)
}

async fn check(Check { subject, right, name, keyspace, show }: &Check) -> Result<(), Failure> {
    let name = match (right, name) {
        (Can::Read | Can::Write, _) if keyspace.is_some() => name.as_deref().map(input::name).unwrap_or_default(),
        _ if keyspace.is_some() => {
            return Err(Failure::Usage("the rights on a keyspace are read and write".to_owned()));
        }
        (Can::Admin | Can::Metrics, None) => Vec::new(),
        (Can::Admin | Can::Metrics, Some(_)) => return Err(Failure::Usage(format!("`{right}` takes no key or lock"))),
        (_, Some(name)) => input::name(name),
        (_, None) => return Err(Failure::Usage(format!("`{right}` must be followed by a key or a lock"))),
    };
    let full = Editor::connect(&show.connect).await?.read().await?;
    let (rules, policy) = (rules::of_subject(&full, subject), full.policy);
    warn_if_open(&policy);
    let allowing = rules.iter().filter(|(_, parts)| match keyspace {
        Some(keyspace) => parts.allows_keyspace(*right, keyspace, &name),
        None => parts.allows(*right, &name),
    });
    let allowing: Vec<&str> = allowing.map(|(name, _)| name.as_str()).collect();
    let is_enforced = policy.clients == Clients::Authenticated;
    let text = match show.output {
        Format::Json => {
            json!({"allowed": !allowing.is_empty(), "rules": allowing, "enforced": is_enforced}).to_string()
        }
        Format::Text if !allowing.is_empty() => format!("allowed by {}", allowing.join(", ")),
        Format::Text if rules.is_empty() => format!("denied: no rule names `{subject}`"),
        Format::Text => format!("denied: no rule of `{subject}` allows it"),
    };
    // A closed output counts as success, so the denial comes first.
    let written = writeln!(io::stdout(), "{text}");
    if allowing.is_empty() { Err(Failure::Code(1)) } else { Ok(written?) }
}

fn warn_if_open(policy: &Policy) {
    if policy.clients == Clients::Open {
        eprintln!(
            "annulus: the store is open, so rules on keys and locks are not enforced; see `annulus security set --help`"
        );
    }
}

/// Warns about each rule whose keyspace does not exist. Without a complete list of the keyspaces, it prints nothing.
async fn warn_of_missing_keyspaces(editor: &Editor, rules: &Rules) {
    let named: Vec<_> = rules.iter().filter_map(|(name, parts)| Some((name, parts.keyspace_name()?))).collect();
    if named.is_empty() {
        return;
    }
    let list = editor.admin.clone().with_deadline(KEYSPACES_TIMEOUT).keyspaces().await;
    let Some(list) = list.ok().filter(|list| list.unavailable.is_empty()) else { return };
    let existing: BTreeSet<&String> = list.keyspaces.iter().map(|keyspace| &keyspace.name).collect();
    for (name, keyspace) in named.into_iter().filter(|(_, keyspace)| !existing.contains(keyspace)) {
        let name = visible(name);
        eprintln!("annulus: the keyspace of rule `{name}` does not exist; run `annulus keyspaces create {keyspace}`");
    }
}
