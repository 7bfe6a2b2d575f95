//! `annulus access quota`, `rate` and `audit`. Each one changes the policy if it has arguments for that, and then lists what is in effect.
//!
//! A limit from these commands is an ordinary rule. Limits of other rules still apply, so the listing has all of them.

use std::io::{self, Write};

use annulus_access::{AuditRules, Clients, FullPolicy, LimitRule, Quota, Subject};
use annulus_command::eprintln;
use annulus_command::exit::Failure;
use annulus_command::output::{self, Format};
use annulus_files::units::write_size;
use serde_json::{Value, json};

use super::full_quotas;
use super::text::{quoted_prefix, visible, warn_of_wildcard};
use crate::args::{SetAudit, SetQuota, SetRate};
use crate::policy::Editor;
use crate::rules;

/// The rule with all quotas of `access quota`.
const QUOTA_RULE: &str = "annulus-quotas";
/// Start of the name of a rule of `access rate`. The subject follows.
const RATE_RULE_PREFIX: &str = "annulus-rate:";

pub(super) async fn quota(SetQuota { prefix, bytes, keys, remove, show }: &SetQuota) -> Result<(), Failure> {
    let editor = Editor::connect(&show.connect).await?;
    let mut full = editor.read().await?;
    if let Some(prefix) = prefix.as_ref().filter(|_| *remove || bytes.is_some() || keys.is_some()) {
        if *remove {
            let has_quota = |rule: &LimitRule| rule.quotas.iter().any(|quota| quota.keys == *prefix);
            check_removal(&full, QUOTA_RULE, &format!("quota on {}", quoted_prefix(prefix)), has_quota)?;
        } else {
            warn_of_wildcard(prefix);
        }
        let change = |rule: &mut LimitRule| {
            let old = rule.quotas.extract_if(.., |quota| quota.keys == *prefix).last().unwrap_or_default();
            rule.quotas.extend((!remove).then(|| Quota::new(prefix, bytes.or(old.max_bytes), keys.or(old.max_keys))));
            rule.quotas.sort_by(|one, other| one.keys.cmp(&other.keys));
        };
        full = editor.change(|full| edit_rule(full, QUOTA_RULE, change)).await?;
        let own = full.limits.iter().filter_map(|rules| rules.get(QUOTA_RULE)).flat_map(|rule| &rule.quotas);
        full_quotas::warn(&editor.client, own.filter(|quota| quota.keys == *prefix)).await;
    }
    let all = full.limits.iter().flatten().flat_map(|(name, rule)| rule.quotas.iter().map(move |quota| (name, quota)));
    let overlaps = |quota: &Quota| prefix.iter().all(|it| it.starts_with(&quota.keys) || quota.keys.starts_with(it));
    let mut quotas = Vec::from_iter(all.filter(|(_, quota)| overlaps(quota)));
    if let Some(prefix) = prefix.as_ref().filter(|_| quotas.is_empty() && !remove) {
        eprintln!(
            "annulus: no quota overlaps the prefix {}; `annulus access quota` lists all quotas",
            quoted_prefix(prefix)
        );
    }
    quotas.sort_by_key(|(_, quota)| &quota.keys);
    let rows = quotas.into_iter().map(|(name, Quota { keys, max_bytes, max_keys, .. })| {
        let [size, count] = [max_bytes.map(write_size), max_keys.map(|keys| keys.to_string())];
        let cell = |text: Option<String>| text.unwrap_or_else(|| "-".to_owned());
        (
            json!({"prefix": keys, "max_bytes": max_bytes, "max_keys": max_keys, "rule": name}),
            vec![quoted_prefix(keys), cell(size), cell(count), visible(name)],
        )
    });
    print(show.output, &["prefix", "max bytes", "max keys", "rule"], &[1, 2], rows)
}

pub(super) async fn rate(SetRate { subject, requests_per_second, remove, show }: &SetRate) -> Result<(), Failure> {
    let editor = Editor::connect(&show.connect).await?;
    let mut full = editor.read().await?;
    if let Some(subject) = subject.as_ref().filter(|_| *remove || requests_per_second.is_some()) {
        let name = format!("{RATE_RULE_PREFIX}{subject}");
        if *remove {
            let has_rate = |rule: &LimitRule| rule.requests_per_second.is_some() && rule.subjects.contains(subject);
            check_removal(&full, &name, &format!("limit on the requests of `{subject}`"), has_rate)?;
        }
        let change = |rule: &mut LimitRule| {
            (rule.subjects, rule.requests_per_second) = (vec![subject.clone()], *requests_per_second);
        };
        full = editor.change(|full| edit_rule(full, &name, change)).await?;
        if !remove {
            warn_of_unknown_subject(&full, &subject.to_string());
        }
    }
    let mut rates = Vec::new();
    for (name, rule) in full.limits.iter().flatten() {
        let chosen = rule.subjects.iter().filter(|named| subject.iter().all(|subject| subject == *named));
        rates.extend(chosen.map(Subject::to_string).filter_map(|named| Some((named, rule.requests_per_second?, name))));
    }
    rates.sort();
    if let Some(subject) = subject.as_ref().filter(|_| rates.is_empty() && !remove) {
        eprintln!("annulus: the subject `{subject}` has no limit; `annulus access rate` lists all limits");
    }
    if !rates.is_empty() && full.policy.clients == Clients::Open {
        eprintln!("annulus: the store is open, so clients without credentials have no limit on their requests");
    }
    let rows = rates.into_iter().map(|(subject, rate, name)| {
        let row = vec![visible(&subject), rate.to_string(), visible(name)];
        (json!({"subject": subject, "requests_per_second": rate, "rule": name}), row)
    });
    print(show.output, &["subject", "requests per second", "rule"], &[1], rows)
}

pub(super) async fn audit(SetAudit { prefix, keyspace, remove, show }: &SetAudit) -> Result<(), Failure> {
    let editor = Editor::connect(&show.connect).await?;
    let mut full = editor.read().await?;
    if let Some(prefix) = prefix {
        let keyspace = keyspace.as_deref();
        if !remove {
            warn_of_wildcard(prefix);
        } else if !prefixes(full.audit.get_or_insert_default(), keyspace).contains(prefix) {
            return Err(Failure::Refused(format!(
                "{} is not an audited prefix; `annulus access audit` lists them. Nothing was changed.",
                quoted_prefix(prefix)
            )));
        }
        let change = |full: &mut FullPolicy| {
            let audit = full.audit.get_or_insert_default();
            let prefixes = prefixes(audit, keyspace);
            prefixes.retain(|other| other != prefix);
            prefixes.extend((!remove).then(|| prefix.clone()));
            prefixes.sort();
            audit.keyspaces.retain(|_, prefixes| !prefixes.is_empty());
        };
        full = editor.change(change).await?;
        if !remove {
            let place = keyspace.map(|name| format!(" in the keyspace `{name}`")).unwrap_or_default();
            eprintln!("annulus: the prefix {} is now audited{place}; `--remove` undoes this", quoted_prefix(prefix));
            keyspace.inspect(|keyspace| warn_of_unknown_keyspace(&full, keyspace));
        }
    }
    let AuditRules { keys, keyspaces, .. } = full.audit.unwrap_or_default();
    let lists = [(None, &keys)].into_iter().chain(keyspaces.iter().map(|(name, prefixes)| (Some(name), prefixes)));
    let all = lists.flat_map(|(keyspace, prefixes)| prefixes.iter().map(move |prefix| (prefix, keyspace)));
    let rows = all.map(|(prefix, keyspace)| {
        let row = vec![quoted_prefix(prefix), keyspace.map_or("-", String::as_str).to_owned()];
        (json!({"prefix": prefix, "keyspace": keyspace}), row)
    });
    print(show.output, &["audited prefix", "keyspace"], &[], rows)
}

/// A misspelt name limits no client. This is no error, because the subject can get its rights later.
fn warn_of_unknown_subject(full: &FullPolicy, subject: &str) {
    if rules::of_subject(full, subject).is_empty() && full.policy.tokens.iter().all(|token| token.user != subject) {
        eprintln!(
            "annulus: the limit is set, but {subject:?} has no rights and no token; check the name with `annulus top subjects`"
        );
    }
}

/// Only the keyspace `default` needs no rule.
fn warn_of_unknown_keyspace(full: &FullPolicy, keyspace: &str) {
    if keyspace != "default" && full.keyspace_rules.iter().flatten().all(|(_, rule)| rule.keyspace != keyspace) {
        eprintln!(
            "annulus: no access rule names the keyspace {keyspace:?}; check the name with `annulus keyspaces list`"
        );
    }
}

fn prefixes<'a>(audit: &'a mut AuditRules, keyspace: Option<&str>) -> &'a mut Vec<String> {
    match keyspace {
        Some(name) => audit.keyspaces.entry(name.to_owned()).or_default(),
        None => &mut audit.keys,
    }
}

/// Changes the limits of a rule, and deletes them if none remains.
fn edit_rule(full: &mut FullPolicy, name: &str, change: impl FnOnce(&mut LimitRule)) {
    rules::edit(full, |all| {
        let limits = &mut all.entry(name.to_owned()).or_default().limits;
        change(limits.get_or_insert_default());
        limits.take_if(|rule| rule.is_empty());
    });
}

/// Fails unless the rule `own` has the limit.
fn check_removal(full: &FullPolicy, own: &str, what: &str, has: impl Fn(&LimitRule) -> bool) -> Result<(), Failure> {
    let names = Vec::from_iter(full.limits.iter().flatten().filter(|(_, rule)| has(rule)).map(|(name, _)| &**name));
    let reason = match names.first() {
        _ if names.contains(&own) => return Ok(()),
        Some(other) => format!("the {what} is a part of rule `{other}`; change it with `annulus access apply`"),
        None => format!("there is no {what}"),
    };
    Err(Failure::Refused(format!("{reason}. Nothing was changed.")))
}

/// Prints the objects as an array, or the rows as a table.
fn print(
    format: Format,
    head: &[&str],
    right_aligned: &[usize],
    items: impl Iterator<Item = (Value, Vec<String>)>,
) -> Result<(), Failure> {
    let (objects, rows): (Vec<_>, Vec<_>) = items.unzip();
    let text = match format {
        Format::Json => Value::from(objects).to_string(),
        Format::Text => output::table(head, right_aligned, &rows).join("\n"),
    };
    Ok(writeln!(io::stdout(), "{text}")?)
}
