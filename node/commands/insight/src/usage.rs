//! `annulus usage`: the keys and bytes under each next level of a prefix.

use std::ffi::OsString;
use std::time::Duration;

use annulus_api::route::Route;
use annulus_api::text;
use annulus_api::usage::{Accuracy, Amount, KeyspaceUsage, QuotaUsage, Usage};
use annulus_command::exit::Failure;
use annulus_command::input;
use annulus_command::output::{Format, table};
use clap::{Args, value_parser};

use crate::cells::{self, bytes, count};
use crate::source::{GATHER_TIME, Report, Source, parameter};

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
    /// Character that ends a level
    #[arg(long, short, default_value = "/", value_parser = delimiter, value_name = "CHARACTER")]
    delimiter: u8,
    /// Maximum number of rows
    #[arg(long, default_value_t = 20, value_parser = value_parser!(u16).range(1..=1000), value_name = "ROWS")]
    limit: u16,
    /// Count for up to a minute, instead of estimating after a second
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
    let Arguments { prefix, delimiter, limit, exact, output } = arguments;
    let prefix = parameter(&prefix.as_deref().map(input::name).unwrap_or_default());
    let time = if *exact { EXACT_TIME } else { GATHER_TIME };
    let (route, delimiter, seconds) = (Route::Usage.path(), parameter(&[*delimiter]), time.as_secs());
    let path = format!("{route}?prefix={prefix}&delimiter={delimiter}&limit={limit}&exact={exact}&timeout={seconds}s");
    Report::get(source, &path, time).await?.print(*output, |usage| lines(usage, *exact))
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
        lines.push(format!(
            ">= has only the keys that were seen: partitions were too large, or did not respond.{remedy}"
        ));
    }
    let keyspaces = Vec::from_iter(usage.keyspaces.iter().map(keyspace_row));
    let quotas = Vec::from_iter(usage.quotas.iter().map(quota_row));
    for (head, right, rows) in [
        (&["size", "history", "keys", "keyspace"][..], &[0, 1, 2][..], keyspaces),
        (&["quota of", "size", "keys"], &[], quotas),
    ] {
        if !rows.is_empty() {
            lines.push(String::new());
            lines.extend(table(head, right, &rows));
        }
    }
    lines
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
            "quotas": [{"prefix": "a/", "keys": 2001, "bytes": 4096, "max_bytes": 8192}],
        });
        let expected = [
            "     size  share    keys  prefix",
            "~3.00 KiB   75 %  ~2,000  a/b/",
            " 1.00 KiB   25 %       1  (keys at this level)",
            "~4.00 KiB  100 %  ~2,001  (total)",
            "~ is an estimate from a sample of the partitions. --exact counts for longer.",
            "",
            "quota of  size                         keys",
            "a/        4.00 KiB of 8.00 KiB (50 %)  no limit",
        ];
        assert_eq!(lines(&from_value(usage).unwrap(), false), expected);
    }
}
