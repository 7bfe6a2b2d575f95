//! Script commands for keyspaces. Each has the option `in=NAME`, with the default `default`.
//!
//! ```text
//! create|configure [quota=BYTES] [history=D]      delete      compact REVISION      status      list
//! grant LEASE D      revoke LEASE      keep-alive LEASE…      lease LEASE      leases
//! txn [if:RANGE:version|create|mod|lease|value:is|not|below|above:TARGET]… ACTION… [else ACTION…] [read=stale]
//!     ACTION is put:KEY:VALUE[:LEASE] (`_` keeps it), fill:PREFIX:COUNT[:LEASE], delete:RANGE, get:RANGE[:REVISION], count:RANGE,
//!     or a transaction between `(` and `)`. RANGE is KEY, KEY.. or KEY..END. `previous=yes` returns the previous keys.
//! page ID REVISION RANGE      await ID REVISION      changes ID REVISION RANGE [waits=yes] [bytes=N]
//! ```
//!
//! A key is shown as `KEY=VALUE CREATE/MOD vVERSION`, with its two revisions.

use std::cmp::Ordering;
use std::str::FromStr;

use annulus_core::partition::Consistency;
use annulus_core::partition::keyspace::{
    Action, ActionResult, Changes, ChangesQuery, Command, Comparison, End, Event, Head, Header, Item, KeyRange,
    Outcome, Output, Page, Position, Read, Request, Response, Scan, Status, Target, Txn, View,
};
use annulus_types::keyspace::{Name, Settings};
use bytes::Bytes;

use super::arguments::{Arguments, Result, bytes, duration};

pub fn request(arguments: &mut Arguments) -> Result<Request> {
    let name: Name = parse(arguments.option("in").unwrap_or("default"))?;
    let consistency =
        if arguments.option("read") == Some("stale") { Consistency::Stale } else { Consistency::Linearizable };
    let with_previous = arguments.option("previous").is_some();
    let read = match arguments.need("a command")? {
        "txn" => return Ok(Request::txn(name, txn(arguments, with_previous)?, consistency)),
        "list" => return Ok(Request::List),
        "changes" => {
            let query = ChangesQuery {
                id: arguments.number("an id")?,
                from: Position::start_of(arguments.number("a revision")?),
                range: range(arguments.need("a range")?)?,
                with_previous,
                max_bytes: arguments.option_number("bytes")?.unwrap_or(u32::MAX),
                waits: arguments.option("waits").is_some(),
            };
            return Ok(Request::Changes(name, query));
        }
        "status" => Read::Status,
        "lease" => Read::Lease { lease: arguments.number("a lease")?, keys_from: Some(Bytes::new()) },
        "leases" => Read::Leases { from: 0 },
        "page" => Read::Page(view(arguments)?, Scan::of(range(arguments.need("a range")?)?)),
        "await" => Read::Await(view(arguments)?),
        verb => return Ok(Request::Write(name, command(verb, arguments)?)),
    };
    Ok(Request::Read(name, read, consistency))
}

fn command(verb: &str, arguments: &mut Arguments) -> Result<Command> {
    let quota_bytes = arguments.option_number("quota")?;
    let history_ms = arguments.option("history").map(duration).transpose()?.map(|time| time.as_millis() as u64);
    Ok(match verb {
        "create" => Command::Create(Settings {
            quota_bytes: quota_bytes.unwrap_or(Settings::default().quota_bytes),
            history_ms: history_ms.unwrap_or(Settings::default().history_ms),
            ..Settings::default()
        }),
        "configure" => Command::Configure { quota_bytes, history_ms, request_bytes: None, operations: None },
        "delete" => Command::Delete,
        "compact" => Command::Compact(arguments.number("a revision")?),
        "grant" => {
            Command::Grant { lease: arguments.number("a lease")?, ttl_ms: arguments.duration()?.as_millis() as u64 }
        }
        "revoke" => Command::Revoke(arguments.number("a lease")?),
        "keep-alive" => Command::KeepAlive(std::iter::from_fn(|| arguments.word()).map(parse).collect::<Result<_>>()?),
        other => return Err(format!("unknown keyspace command `{other}`")),
    })
}

fn txn(arguments: &mut Arguments, with_previous: bool) -> Result<Txn> {
    let (mut parsed, mut is_else) = (Txn::default(), false);
    while let Some(word) = arguments.word() {
        let branch = if is_else { &mut parsed.otherwise } else { &mut parsed.then };
        let put = |key: &str, value: &str, lease: &[&str]| -> Result<Action> {
            let lease = lease.first().unwrap_or(&"0");
            let lease = (*lease != "_").then(|| parse(lease)).transpose()?;
            Ok(Action::Put {
                key: bytes(key)?,
                value: (value != "_").then(|| bytes(value)).transpose()?,
                lease,
                with_previous,
            })
        };
        match word.split(':').collect::<Vec<_>>()[..] {
            [")"] => break,
            ["("] => branch.push(Action::Txn(txn(arguments, with_previous)?)),
            ["else"] => is_else = true,
            ["if", keys, field, order, target] => parsed.comparisons.push(comparison(keys, field, order, target)?),
            ["put", key, value, ref lease @ ..] => branch.push(put(key, value, lease)?),
            ["fill", prefix, count, ref lease @ ..] => {
                for number in 0..parse::<u32>(count)? {
                    branch.push(put(&format!("{prefix}{number:04}"), "x", lease)?);
                }
            }
            ["delete", keys] => branch.push(Action::Delete { range: range(keys)?, with_previous }),
            [verb @ ("get" | "count"), keys, ref revision @ ..] => {
                let scan = Scan { limit: if verb == "get" { u64::MAX } else { 0 }, ..Scan::of(range(keys)?) };
                branch.push(Action::Range { scan, revision: revision.first().copied().map(parse).transpose()? });
            }
            _ => return Err(format!("`{word}` is not a part of a transaction")),
        }
    }
    Ok(parsed)
}

fn comparison(keys: &str, field: &str, order: &str, target: &str) -> Result<Comparison> {
    let target = match field {
        "version" => Target::Version(parse(target)?),
        "create" => Target::CreateRevision(parse(target)?),
        "mod" => Target::ModRevision(parse(target)?),
        "lease" => Target::Lease(parse(target)?),
        "value" => Target::Value(bytes(target)?),
        other => return Err(format!("`{other}` is not a field")),
    };
    let order = match order {
        "is" => Some(Ordering::Equal),
        "below" => Some(Ordering::Less),
        "above" => Some(Ordering::Greater),
        "not" => None,
        other => return Err(format!("`{other}` is not an order")),
    };
    Ok(Comparison { range: range(keys)?, target, order })
}

fn range(text: &str) -> Result<KeyRange> {
    Ok(match text.split_once("..") {
        None => KeyRange::single(bytes(text)?),
        Some((start, "")) => KeyRange { start: bytes(start)?, end: End::Open },
        Some((start, end)) => KeyRange { start: bytes(start)?, end: End::Before(bytes(end)?) },
    })
}

fn view(arguments: &mut Arguments) -> Result<View> {
    Ok(View { id: arguments.number("an id")?, before: Position::after(arguments.number("a revision")?) })
}

fn parse<T: FromStr>(text: &str) -> Result<T> {
    text.parse().map_err(|_| format!("`{text}` is not valid here"))
}

pub fn response(Response { header, result }: &Response) -> String {
    let Header { id, revision, compacted, .. } = header;
    let text = match result {
        Err(failure) => format!("{failure:?}"),
        Ok(Output::Status(found)) => format!("id {id}, {}", status(found)),
        Ok(Output::List(all)) => list(all, status),
        Ok(Output::Txn(Outcome { revision: after, path, results })) => {
            let unfinished = if after > revision { format!("r{after} is unfinished, ") } else { String::new() };
            format!("{unfinished}{path:?} {}", list(results, action_result))
        }
        Ok(Output::Page(found)) => page(found),
        Ok(Output::Lease { ttl_ms, remaining_ms, keys, .. }) => {
            format!("{remaining_ms}ms of {ttl_ms}ms left, keys {}", list(keys, show))
        }
        Ok(Output::Changes(Changes { events, next, is_current })) => {
            let (Position { revision, operation, number }, lags) =
                (next, if *is_current { "" } else { ", not current" });
            format!("{}, next {revision}.{operation}.{number}{lags}", list(events, event))
        }
        Ok(other) => format!("{other:?}"),
    };
    if *compacted == 0 { format!("r{revision} {text}") } else { format!("r{revision} compacted {compacted}, {text}") }
}

fn status(Status { name, keys, leases, bytes, history_bytes, .. }: &Status) -> String {
    format!("{name}: {keys} keys, {leases} leases, {bytes} bytes, history {history_bytes} bytes")
}

fn action_result(ActionResult { revision, deleted, page: found, .. }: &ActionResult) -> String {
    let deleted = match deleted {
        None => " unfinished".to_owned(),
        Some(0) => String::new(),
        Some(count) => format!(" deleted {count}"),
    };
    format!("r{revision}{deleted}{}", found.as_ref().map_or(String::new(), |found| format!(" {}", page(found))))
}

fn page(Page { items, count, next, .. }: &Page) -> String {
    let next = next.as_ref().map_or(String::new(), |next| format!(" next {}", show(next)));
    format!("count {count} {}{next}", list(items, item))
}

fn event(Event { item: new, previous }: &Event) -> String {
    previous.as_ref().map_or_else(|| item(new), |previous| format!("{} after {}", item(new), item(previous)))
}

fn item(Item { key, head, value }: &Item) -> String {
    let Head { position: Position { revision, .. }, create_revision, version, lease, .. } = head;
    let lease = if *lease == 0 { String::new() } else { format!(" lease {lease}") };
    match head.exists() {
        true => format!("{}={} {create_revision}/{revision} v{version}{lease}", show(key), show(value)),
        false => format!("{} deleted in {revision}", show(key)),
    }
}

fn show(bytes: &Bytes) -> String {
    if bytes.len() > 24 { format!("<{} bytes>", bytes.len()) } else { bytes.escape_ascii().to_string() }
}

/// Shows only the ends of a long list.
fn list<T>(all: &[T], show: fn(&T) -> String) -> String {
    match all {
        [first, middle @ .., last] if middle.len() > 5 => {
            format!("[{}, … {} more …, {}]", show(first), middle.len(), show(last))
        }
        _ => format!("[{}]", all.iter().map(show).collect::<Vec<_>>().join(", ")),
    }
}
