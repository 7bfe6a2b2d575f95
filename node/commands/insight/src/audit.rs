//! `annulus audit`: the clients that have changed a key.

use std::ffi::OsString;

use annulus_api::activity::{AuditAction, AuditEvent, AuditLog};
use annulus_api::route::Route;
use annulus_command::exit::Failure;
use annulus_command::output::{Format, table};
use annulus_command::{eprintln, input};
use clap::{Args, value_parser};

use crate::cells;
use crate::source::{GATHER_TIME, Report, Source, parameter};

/// Arguments of `audit`.
#[derive(Debug, Args)]
#[command(
    after_help = "Only changes of audited prefixes are recorded; `annulus access audit PREFIX` adds one. `annulus backup get` \
                        shows an earlier value. See docs/incidents.md"
)]
pub struct Arguments {
    /// The key [default: all audited keys]
    key: Option<OsString>,
    /// Show the changes of all keys with this prefix
    #[arg(long, conflicts_with = "key")]
    prefix: Option<OsString>,
    /// Show the changes in this keyspace
    #[arg(long, value_name = "NAME")]
    keyspace: Option<String>,
    /// Maximum number of changes; the newest are first
    #[arg(long, default_value_t = 20, value_parser = value_parser!(u16).range(1..=1000), value_name = "ROWS")]
    limit: u16,
    /// Output format
    #[arg(long, short, value_enum, default_value_t, value_name = "FORMAT")]
    output: Format,
}

pub(crate) async fn run(source: &impl Source, arguments: &Arguments) -> Result<(), Failure> {
    let Arguments { key, prefix, keyspace, limit, output } = arguments;
    let name = parameter(&key.as_deref().or(prefix.as_deref()).map(input::name).unwrap_or_default());
    let filter = keyspace.as_ref().map(|name| format!("&keyspace={}", parameter(name.as_bytes()))).unwrap_or_default();
    let (route, kind) = (Route::Audit.path(), if key.is_some() { "key" } else { "prefix" });
    let report =
        Report::<AuditLog>::get(source, &format!("{route}?{kind}={name}{filter}&limit={limit}"), GATHER_TIME * 4)
            .await?;
    let AuditLog { coverage, audited, kept_since, events } = &report.body;
    let (head, rows) =
        (["time", "action", "key", "client", "outcome", "member"], Vec::from_iter(events.iter().map(row)));
    report.print(*output, |_| if rows.is_empty() { Vec::new() } else { table(&head, &[], &rows) })?;
    if key.is_some() && events.iter().any(|event| event.action == AuditAction::DeleteRange.name()) {
        eprintln!(
            "annulus: a `delete_range` is listed if its range has this key, even if the key did not exist then; the first deletion after \
             the last put has removed it"
        );
    }
    if !audited {
        let (place, option) = match keyspace.as_deref().map(cells::text) {
            Some(name) => (format!("a keyspace `{name}`"), format!(" --keyspace {name}")),
            None => ("/v1 (keys of etcd clients need --keyspace)".to_owned(), String::new()),
        };
        eprintln!(
            "annulus: this {kind} is not audited in {place}, so its changes are not recorded; add a prefix with `annulus access audit PREFIX{option}`, or \
             on Kubernetes in spec.security.auditedPrefixes"
        );
    } else if rows.is_empty() && *output == Format::Text && coverage.missing.is_empty() {
        eprintln!(
            "No change of this {kind} is recorded. An expiry has no record, and neither has a change before the prefix was audited."
        );
    }
    if rows.is_empty() && key.as_ref().is_some_and(|key| key.as_encoded_bytes().ends_with(b"/")) {
        eprintln!("annulus: this searched for one key; use `--prefix` for all keys that start with it");
    }
    let affects_rows =
        |time: &&String| rows.len() < usize::from(*limit) || events.iter().any(|event| event.time < **time);
    if let Some(time) = kept_since.as_ref().filter(affects_rows) {
        eprintln!("annulus: the list may lack changes before {}", cells::time(time));
    }
    cells::missing(coverage).inspect(|warning| eprintln!("annulus: {warning}"));
    Ok(())
}

fn row(event: &AuditEvent) -> Vec<String> {
    let start = cells::key(&event.key_bytes());
    let key = match event.end_bytes() {
        Some(end) => format!("{start} up to {}", cells::key(&end)),
        None if event.action == AuditAction::DeleteRange.name() => format!("{start} and all later keys"),
        None => start,
    };
    let [action, outcome, member] = [&event.action, &event.outcome, &event.member].map(|text| cells::text(text));
    vec![cells::time(&event.time), action, key, cells::client(Some(&event.client)), outcome, member]
}
