//! `annulus usage`: the keys and bytes under each next level of a prefix.

use std::ffi::OsString;
use std::time::Duration;

use annulus_api::route::Route;
use annulus_api::text;
use annulus_api::usage::{Accuracy, Amount, KeyspaceUsage, QuotaUsage, Usage};
use annulus_command::exit::Failure;
use annulus_command::output::{Format, table};
use annulus_command::{eprintln, input};
use clap::{Args, value_parser};

use crate::cells::{self, bytes, count};
use crate::source::{GATHER_TIME, Report, Source, lacks_parameter, parameter, unsupported};

/// The longest time that a member allows for a request.
const EXACT_TIME: Duration = Duration::from_secs(60);

/// Arguments of `usage`.
#[derive(Debug, Args)]
#[command(
    after_help = "Counts the keys that you may read, and their values, without replication. See docs/incidents.md"
)]
pub struct Arguments {
    /// Prefix of the keys [default: all keys]
    prefix: Option<OsString>,
    /// Count the keys of this keyspace of the etcd API
    #[arg(long, value_name = "NAME")]
    keyspace: Option<String>,
    /// Character that ends a level
    #[arg(long, short, default_value = "/", value_parser = delimiter, value_name = "CHARACTER")]
    delimiter: u8,
    /// Maximum number of rows
    #[arg(long, default_value_t = 20, value_parser = value_parser!(u16).range(1..=1000), value_name = "ROWS")]
    limit: u16,
    /// Count for up to a minute, instead of a few seconds
    #[arg(long)]
    exact: bool,
    /// Output format
    #[arg(long, short, value_enum, default_value_t, value_name = "FORMAT")]
    output: Format,
}

fn delimiter(text: &str) -> Result<u8, String> {
    match input::name(text.as_ref())[..] {
        [byte] => Ok(byte),
        _ => Err("it must be one byte, such as / or :".to_owned()),
    }
}

pub(crate) async fn run(source: &impl Source, arguments: &Arguments) -> Result<(), Failure> {
    let Arguments { prefix, keyspace, delimiter, limit, exact, output } = arguments;
    let prefix = parameter(&prefix.as_deref().map(input::name).unwrap_or_default());
    let time = if *exact { EXACT_TIME } else { GATHER_TIME };
    let (route, delimiter, seconds) = (Route::Usage.path(), parameter(&[*delimiter]), time.as_secs());
    let mut path =
        format!("{route}?prefix={prefix}&delimiter={delimiter}&limit={limit}&exact={exact}&timeout={seconds}s");
    path.extend(keyspace.as_ref().map(|name| format!("&keyspace={}", parameter(name.as_bytes()))));
    let report = Report::<Usage>::get(source, &path, time).await;
    let report =
        report.map_err(|failure| if lacks_parameter(&failure, "keyspace") { unsupported() } else { failure })?;
    report.print(*output, |usage| lines(usage, *exact))?;
    if keyspace.is_none() && report.body.total.keys == 0 && *output == Format::Text {
        eprintln!("annulus: this has counted the keys of /v1; for those of etcd clients, add --keyspace NAME");
    }
    Ok(())
}

fn lines(usage: &Usage, was_exact: bool) -> Vec<String> {
    let prefix = text::decode(usage.prefix.as_deref(), usage.prefix_base64.clone()).unwrap_or_default();
    let row = |amount: &Amount, name: String| {
        let mark = match Accuracy::parse(&amount.accuracy) {
            Some(Accuracy::Exact) => "",
            Some(Accuracy::AtLeast) => ">=",
            _ => "~",
        };
        let (size, keys) = (format!("{mark}{}", bytes(amount.bytes)), format!("{mark}{}", count(amount.keys)));
        vec![size, percent(amount.bytes, usage.total.bytes), keys, name]
    };
    let entries = usage.entries.iter().map(|entry| match entry.name.bytes() {
        Some(name) if name == prefix => row(&entry.amount, "(keys at this level)".to_owned()),
        _ => row(&entry.amount, cells::name(&entry.name)),
    });
    let mut rows: Vec<_> = entries.collect();
    rows.extend(usage.rest.as_ref().map(|rest| row(rest, "(other prefixes)".to_owned())));
    rows.push(row(&usage.total, "(total)".to_owned()));
    let mut lines = table(&["size", "share", "keys", "prefix"], &[0, 1, 2], &rows);
    let remedy = if was_exact { "" } else { " --exact counts for longer." };
    if rows.iter().any(|row| row[0].starts_with('~')) {
        lines.push(format!("~ is an estimate from a sample of the partitions.{remedy}"));
    }
    if rows.iter().any(|row| row[0].starts_with('>')) {
        let reason = if usage.keyspace.is_some() {
            "the time was too short"
        } else {
            "partitions were too large, or did not respond"
        };
        lines.push(format!(">= has only the keys that were seen: {reason}.{remedy}"));
    }
    let largest = Vec::from_iter(usage.largest.iter().map(|key| vec![bytes(key.bytes), cells::name(&key.name)]));
    let further_key = (!usage.largest_is_complete)
        .then(|| format!("Not all keys were read, so a larger one can be missing.{remedy}"));
    let keyspaces = Vec::from_iter(usage.keyspaces.iter().map(keyspace_row));
    let further_keyspaces =
        (usage.more_keyspaces > 0).then(|| format!("{} more. --limit shows them.", count(usage.more_keyspaces)));
    let quotas = Vec::from_iter(usage.quotas.iter().map(quota_row));
    for (head, right, rows, note) in [
        (&["size", "largest keys"][..], &[0][..], largest, further_key),
        (&["size", "history", "keys", "keyspace"], &[0, 1, 2], keyspaces, further_keyspaces),
        (&["quota of", "size", "keys"], &[], quotas, None),
    ] {
        if !rows.is_empty() {
            lines.push(String::new());
            lines.extend(table(head, right, &rows).into_iter().chain(note));
        }
    }
    lines.extend(usage.keyspace.iter().flat_map(keyspace_lines));
    if usage.unavailable_partitions > 0 {
        let partitions = usage.unavailable_partitions;
        lines.push(format!(
            "{partitions} of the partitions did not respond; their keys and keyspaces are not included."
        ));
    }
    lines
}

/// Explains why the quota counts more than the keys and values.
fn keyspace_lines(keyspace: &KeyspaceUsage) -> [String; 3] {
    let KeyspaceUsage { bytes: used, overhead_bytes: overhead, history_bytes: history, max_bytes: max, .. } = *keyspace;
    let (name, content) = (cells::text(&keyspace.name), bytes(used.saturating_sub(overhead)));
    let share = format!("{} of its quota of {} ({})", bytes(used), bytes(max), percent(used, max));
    [
        String::new(),
        format!("The keyspace {name} uses {share}: {content} of keys and values, and {} of overhead.", bytes(overhead)),
        format!("Its history has another {}.", bytes(history)),
    ]
}

fn keyspace_row(keyspace: &KeyspaceUsage) -> Vec<String> {
    vec![bytes(keyspace.bytes), bytes(keyspace.history_bytes), count(keyspace.keys), cells::text(&keyspace.name)]
}

fn quota_row(quota: &QuotaUsage) -> Vec<String> {
    let cell = |used: Option<u64>, max: Option<u64>, show: fn(u64) -> String| match (used, max) {
        (Some(used), Some(max)) => format!("{} of {} ({})", show(used), show(max), percent(used, max)),
        (None, Some(max)) => format!("? of {}", show(max)),
        (_, None) => "no limit".to_owned(),
    };
    vec![
        cells::key(quota.prefix.as_bytes()),
        cell(quota.bytes, quota.max_bytes, bytes),
        cell(quota.keys, quota.max_keys, count),
    ]
}

fn percent(part: u64, all: u64) -> String {
    (u128::from(part) * 100).checked_div(all.into()).map_or_else(|| "-".to_owned(), |percent| format!("{percent} %"))
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    #[test]
    fn estimates_are_marked_and_explained() {
        let usage = json!({
            "prefix": "a/", "total": {"keys": 2001, "bytes": 4096, "accuracy": "estimate"},
            "entries": [{"name": "a/b/", "keys": 2000, "bytes": 3072, "accuracy": "estimate"},
                        {"name": "a/", "keys": 1, "bytes": 1024, "accuracy": "exact"}],
            "largest": [{"name": "a/x", "bytes": 1024}], "largest_is_complete": false, "unavailable_partitions": 2,
            "quotas": [{"prefix": "a/", "keys": 2001, "bytes": 4096, "max_bytes": 8192}],
        });
        let expected = [
            "     size  share    keys  prefix",
            "~3.00 KiB   75 %  ~2,000  a/b/",
            " 1.00 KiB   25 %       1  (keys at this level)",
            "~4.00 KiB  100 %  ~2,001  (total)",
            "~ is an estimate from a sample of the partitions. --exact counts for longer.",
            "",
            "    size  largest keys",
            "1.00 KiB  a/x",
            "Not all keys were read, so a larger one can be missing. --exact counts for longer.",
            "",
            "quota of  size                         keys",
            "a/        4.00 KiB of 8.00 KiB (50 %)  no limit",
            "2 of the partitions did not respond; their keys and keyspaces are not included.",
        ];
        assert_eq!(lines(&from_value(usage).unwrap(), false), expected);
    }
}
