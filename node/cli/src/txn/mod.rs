//! `annulus txn` and `annulus txns`: run a transaction, query its outcome, and list open transactions.

mod correction;

use std::collections::BTreeSet;
use std::fmt::Display;
use std::io::{self, BufWriter, IsTerminal, Write};
use std::path::Path;

use annulus_api::problem::Kind;
use annulus_client::txn::{Done, FailedCondition, Fate, Open, Operation, Outcome, Report, Request, Verb};
use annulus_client::{Client, Error, Problem, Version};
use annulus_command::exit::Failure;
use annulus_command::input::{self, KeyValue};
use annulus_command::output::{self, Format, escape_line, insert_bytes, span};
use annulus_command::problem::kind_of;
use annulus_command::{eprintln, troubleshooting};
use annulus_files::{Mistake, load};
use bytes::Bytes;
use serde_json::{Map, Value, json};

use crate::args;
use crate::interrupt::unless_interrupted;
use crate::key_output::{print, print_status};

/// Maximum number of characters of a value in a table.
const SHOWN: usize = 60;
/// File size limit. The store applies its own limit to the transaction's content.
const MAX_FILE_BYTES: u64 = 16 << 20;

/// Runs a transaction, or shows its outcome with `--status`.
pub(crate) async fn run(arguments: args::Txn) -> Result<(), Failure> {
    if arguments.file.is_none() && arguments.status.is_none() && arguments.steps.is_empty() {
        let ways = "annulus txn --put KEY=VALUE … (see --help)\n  annulus txn -f FILE\n  annulus txn --status ID";
        return Err(Failure::Usage(format!("the transaction is missing. Write one of these:\n  {ways}")));
    }
    let client = arguments.connect.client()?;
    if let Some(id) = &arguments.status {
        return status(&client, id, arguments.write.output).await;
    }
    let json = arguments.file.as_deref().map(text).transpose()?;
    let request = request(&client, &arguments, json.as_deref())?;
    let id = request.name().to_owned();
    let branches = [request.operations(false), request.operations(true)];
    let sent = unless_interrupted(async { Ok(request.report().await) });
    let Report { done, failed_conditions, .. } = match sent.await {
        Ok(Ok(report)) => report,
        Ok(Err(Error::OutcomeUnknown { reason })) => return Err(unknown(&reason, &id)),
        Ok(Err(Error::Refused(problem))) if kind_of(&problem) == Some(Kind::TxnKeyTwice) && json.is_none() => {
            let reason = repeated(&arguments.steps, &branches[1]).unwrap_or(problem.detail);
            return Err(Failure::Usage(format!("{reason}. Nothing was changed.")));
        }
        Ok(Err(Error::Refused(problem))) if is_mistake(&problem) => {
            return Err(mistake(&client, &problem, arguments.file.as_deref().zip(json.as_deref())));
        }
        Ok(Err(error)) => return Err(error.into()),
        Err(Failure::OutcomeUnknown(_)) => return Err(unknown("interrupted", &id)),
        Err(failure) => return Err(failure),
    };
    let operations = &branches[usize::from(done.committed)];
    match arguments.write.output {
        Format::Json => print(&object(&done, operations, &failed_conditions))?,
        Format::Text => show(operations, done.results.as_deref())?,
    }
    let branch = if done.committed { "then" } else { "else" };
    if done.results.is_none() {
        eprintln!("annulus: `{branch}` was already applied under this id, and its results were too large to keep");
    }
    if done.committed {
        print_status(&arguments.write, &format!("committed as `{}`", done.id));
        return Ok(());
    }
    let instead = if operations.is_empty() { "nothing" } else { "`else`" };
    // An id that the user chose keeps its outcome, also when the conditions hold later.
    let is_chosen = arguments.id.is_some() || json.is_some_and(|json| json.contains(&id));
    let again = match is_chosen {
        true => format!(". A retry with the id `{id}` returns this outcome for ten minutes. Use a new id to try again"),
        false => String::new(),
    };
    Err(Failure::Conflict(format!("a condition failed{}; {instead} was applied{again}", names(&failed_conditions))))
}

/// Lists the keys and locks of the failed conditions, if they are known.
fn names(failed: &[FailedCondition]) -> String {
    let name = |one: &FailedCondition| format!("{} `{}`", field(one), output::name(&one.name));
    let names: Vec<_> = failed.iter().map(name).collect();
    if names.is_empty() { String::new() } else { format!(" ({})", names.join(", ")) }
}

fn field(condition: &FailedCondition) -> &'static str {
    if condition.is_lock { "lock" } else { "key" }
}

/// Reads a transaction file.
fn text(file: &Path) -> Result<String, Failure> {
    load(file, MAX_FILE_BYTES).map_err(|error| nothing_sent(&error))
}

fn nothing_sent(error: &dyn Display) -> Failure {
    Failure::Usage(format!("{error}. Nothing was sent."))
}

/// Builds the request from the file's text, or else from the flags.
fn request(client: &Client, arguments: &args::Txn, json: Option<&str>) -> Result<Request, Failure> {
    let args::Txn { steps, id, fence, .. } = arguments;
    let mut request = match arguments.file.as_deref().zip(json) {
        Some((file, json)) => read(client, file, json)?,
        None => from_flags(client.txn(), steps),
    };
    if let Some(id) = id {
        request = request.id(id);
    }
    Ok(match fence.get()? {
        Some(fence) => request.fence(fence),
        None => request,
    })
}

/// Parses a transaction file. Errors include a correction or an example.
fn read(client: &Client, file: &Path, json: &str) -> Result<Request, Failure> {
    let mistake = match client.txn_from_json(json.as_bytes()) {
        Ok(_) if correction::has_nothing(json) => Mistake::first("the transaction has no operation and no condition"),
        Ok(request) => return Ok(request),
        Err(Error::InvalidOption { what: "transaction", .. }) if correction::is_yaml(json) => {
            Mistake::first("JSON is expected, not YAML")
        }
        Err(Error::InvalidOption { what: "transaction", .. }) if json.trim_start().starts_with('[') => {
            Mistake::first("an object is expected, not a list")
        }
        Err(Error::InvalidOption { what: "transaction", reason, .. }) => annulus_files::json::explain(json, &reason),
        Err(error) => return Err(nothing_sent(&error)),
    };
    let advice = correction::advice(json, |corrected| client.txn_from_json(corrected.as_bytes()).is_ok());
    Err(Failure::Usage(format!("{}. Nothing was sent.{advice}", annulus_files::Error::mistake(file, mistake))))
}

/// Whether the store rejects a transaction because of how it is written, and not because of what the store contains.
fn is_mistake(problem: &Problem) -> bool {
    let is_about_text = ["place", "places", "field"].iter().any(|field| problem.other.contains_key(*field));
    is_about_text || matches!(kind_of(problem), Some(Kind::InvalidJson | Kind::TxnTooLarge | Kind::TxnKeyTwice))
}

/// The failure for a mistake that the store has found, with its line if the transaction is in a file.
fn mistake(client: &Client, problem: &Problem, source: Option<(&Path, &str)>) -> Failure {
    let Some((file, json)) = source else { return Failure::Usage(format!("{}. Nothing was changed.", problem.detail)) };
    // Of two operations with the same key, the second one is the mistake.
    let places = problem.other.get("places").and_then(Value::as_array).and_then(|places| places.last());
    let place = problem.other.get("place").or(places).and_then(Value::as_str).unwrap_or_default();
    let at = annulus_files::json::find_item(json, place).unwrap_or_default();
    let mistake = annulus_files::Error::mistake(file, Mistake::at(json, at, problem.detail.as_str()));
    let correction = correction::correction(json, |corrected| client.txn_from_json(corrected.as_bytes()).is_ok());
    Failure::Usage(format!("{mistake}. Nothing was changed.{correction}"))
}

/// Describes a key or a lock that is in two conditions or in two operations.
fn repeated(steps: &args::Steps, operations: &[Operation]) -> Option<String> {
    fn twice(mut names: impl Iterator<Item = Vec<u8>>) -> Option<String> {
        let mut seen = BTreeSet::new();
        names.find_map(|name| seen.replace(name)).map(|name| output::name(&name))
    }
    let versions = steps.if_version.iter().map(|(key, _)| key.clone());
    let values = steps.if_value.iter().map(|one| one.key.clone());
    let others = steps.if_exists.iter().chain(&steps.if_absent).map(|key| input::name(key));
    let lists = [
        ("key", "condition", twice(versions.chain(values).chain(others))),
        ("lock", "condition", twice(steps.if_held.iter().map(|fence| fence.name().to_vec()))),
        ("key", "operation", twice(operations.iter().map(|operation| operation.key.to_vec()))),
    ];
    lists
        .into_iter()
        .find_map(|(what, step, name)| Some(format!("the {what} `{}` is in two {step}s; remove one", name?)))
}

fn from_flags(mut request: Request, steps: &args::Steps) -> Request {
    for (key, version) in &steps.if_version {
        request = request.if_version(key, Version(*version));
    }
    for KeyValue { key, value } in &steps.if_value {
        request = request.if_value(key, value);
    }
    for (keys, exists) in [(&steps.if_exists, true), (&steps.if_absent, false)] {
        request = keys.iter().fold(request, |request, key| request.if_exists(input::name(key), exists));
    }
    for fence in &steps.if_held {
        request = request.if_held(fence.clone());
    }
    for KeyValue { key, value } in &steps.put {
        request = request.put(key, value);
    }
    for (key, by) in &steps.increment {
        request = request.increment(key, *by);
    }
    let request = steps.delete.iter().fold(request, |request, key| request.delete(input::name(key)));
    steps.get.iter().fold(request, |request, key| request.get(input::name(key)))
}

fn unknown(reason: &str, id: &str) -> Failure {
    Failure::OutcomeUnknown(format!(
        "outcome unknown: {reason}\n  The transaction may have committed. Check with `annulus txn --status {id}`, or retry safely with \
         --id {id}."
    )).see(troubleshooting::OUTCOME_UNKNOWN)
}

/// Prints the result of each operation as a table row.
fn show(operations: &[Operation], results: Option<&[Outcome]>) -> Result<(), Failure> {
    let mut out = BufWriter::new(io::stdout().lock());
    let Some(results) = results.filter(|results| !results.is_empty()) else { return Ok(()) };
    let rows: Vec<Vec<String>> =
        results.iter().enumerate().map(|(at, outcome)| row(operations.get(at), outcome)).collect();
    // The outcome of an earlier transaction has no keys.
    let has_keys = !operations.is_empty();
    let columns: &[&str] =
        if has_keys { &["operation", "key", "version", "value"] } else { &["operation", "version", "value"] };
    for line in output::table(columns, &[columns.len() - 2], &rows) {
        writeln!(out, "{line}")?;
    }
    Ok(out.flush()?)
}

fn row(operation: Option<&Operation>, outcome: &Outcome) -> Vec<String> {
    let key = operation.map(|operation| output::name(&operation.key));
    let (verb, version, value) = match outcome {
        Outcome::Put(version) => (Verb::Put, version.to_string(), String::new()),
        Outcome::Deleted(true) => (Verb::Delete, String::new(), "(was there)".to_owned()),
        Outcome::Deleted(false) => (Verb::Delete, String::new(), "(was not there)".to_owned()),
        Outcome::Got(Some(item)) => (Verb::Get, item.version.to_string(), shortened(escape_line(&item.value))),
        Outcome::Got(None) => (Verb::Get, String::new(), "(not there)".to_owned()),
    };
    let is_increment = verb == Verb::Get && operation.is_some_and(|operation| operation.verb == Verb::Put);
    let verb = match verb {
        _ if is_increment => "increment",
        Verb::Put => "put",
        Verb::Delete => "delete",
        Verb::Get => "get",
    };
    std::iter::once(verb.to_owned()).chain(key).chain([version, value]).collect()
}

fn shortened(line: String) -> String {
    match line.char_indices().nth(SHOWN) {
        Some((end, _)) => format!("{}…", &line[..end]),
        None => line,
    }
}

/// Returns the result in the JSON format of the HTTP API.
fn object(done: &Done, operations: &[Operation], failed: &[FailedCondition]) -> Map<String, Value> {
    let results = done.results.as_deref().map(|results| outcomes(results, operations));
    let mut object = Map::from_iter([
        ("id".to_owned(), json!(done.id)),
        ("committed".to_owned(), json!(done.committed)),
        ("results".to_owned(), json!(results)),
    ]);
    let condition = |one: &FailedCondition| {
        let mut object = Map::from_iter([("index".to_owned(), json!(one.index))]);
        insert_bytes(&mut object, field(one), &one.name);
        object
    };
    if !failed.is_empty() {
        object.insert("failed_conditions".to_owned(), failed.iter().map(condition).collect());
    }
    object
}

fn outcomes(results: &[Outcome], operations: &[Operation]) -> Vec<Value> {
    let keys = operations.iter().map(|operation| Some(&operation.key)).chain(std::iter::repeat(None));
    results.iter().zip(keys).map(|(outcome, key)| outcome_object(outcome, key)).collect()
}

fn outcome_object(outcome: &Outcome, key: Option<&Bytes>) -> Value {
    let item = match outcome {
        Outcome::Put(version) => return json!({"version": version.0}),
        Outcome::Deleted(deleted) => return json!({"deleted": deleted}),
        Outcome::Got(item) => item,
    };
    let mut object = Map::new();
    if let Some(key) = key {
        insert_bytes(&mut object, "key", key);
    }
    object.insert("version".to_owned(), json!(item.as_ref().map(|item| item.version.0)));
    match item {
        Some(item) => insert_bytes(&mut object, "value", &item.value),
        None => drop(object.insert("value".to_owned(), Value::Null)),
    }
    Value::Object(object)
}

/// Prints the outcome of an earlier transaction.
async fn status(client: &Client, id: &str, format: Format) -> Result<(), Failure> {
    let fate = client.txn_fate(id).await?;
    if format == Format::Json {
        let mut object = Map::from_iter([("id".to_owned(), json!(id))]);
        let state = match &fate {
            None => "unknown",
            Some(Fate::Committed { then, results }) => {
                object.insert("committed".to_owned(), json!(then));
                object.insert("results".to_owned(), json!(results.as_deref().map(|results| outcomes(results, &[]))));
                if *then { "committed" } else { "condition-failed" }
            }
            Some(Fate::Aborted) => "aborted",
            Some(Fate::Pending) => "pending",
        };
        object.insert("state".to_owned(), json!(state));
        print(&object)?;
    }
    match fate {
        Some(Fate::Committed { then, results }) => {
            if format == Format::Text {
                println(if then { "committed" } else { "condition-failed" })?;
                show(&[], results.as_deref())?;
            }
            match (then, results.is_some_and(|results| results.is_empty())) {
                (true, _) => Ok(()),
                (false, true) => Err(Failure::Conflict("a condition failed; nothing was changed".to_owned())),
                (false, false) => Err(Failure::Conflict("a condition failed; `else` was applied".to_owned())),
            }
        }
        Some(Fate::Aborted) => Err(Failure::Refused(format!("the transaction {id} was aborted: nothing was changed"))),
        Some(Fate::Pending) => {
            Err(Failure::OutcomeUnknown(format!("the transaction {id} is not decided yet; try again"))
                .see(troubleshooting::OUTCOME_UNKNOWN))
        }
        None => Err(Failure::OutcomeUnknown(format!(
            "outcome unknown: the store does not know the transaction {id}. It never ran, or it ran more than \
             ten minutes ago. If its id starts with ~, the limit is two minutes, and the store does not record \
             reads or failed conditions without `else`."
        ))
        .see("txn-not-found")),
    }
}

fn println(line: &str) -> Result<(), Failure> {
    Ok(writeln!(io::stdout().lock(), "{line}")?)
}

/// Lists the transactions that are open.
pub(crate) async fn list(arguments: args::Txns) -> Result<(), Failure> {
    let open = arguments.connect.client()?.txns(Some(arguments.limit)).await?;
    let mut out = BufWriter::new(io::stdout().lock());
    let rows: Vec<Vec<String>> = open.items.iter().map(open_row).collect();
    match arguments.output {
        Format::Json => {
            for item in &open.items {
                writeln!(out, "{}", open_object(item))?;
            }
        }
        Format::Text if rows.is_empty() => {
            if io::stderr().is_terminal() {
                eprintln!("no transaction is open");
            }
        }
        Format::Text => {
            let head = ["transaction", "attempt", "state", "age", "partition", "keys held", "anchor", "participants"];
            for line in output::table(&head, &[1, 3, 4, 5, 6], &rows) {
                writeln!(out, "{line}")?;
            }
        }
    }
    if open.more {
        eprintln!("annulus: there are more open transactions; showing only the oldest (--limit)");
    }
    Ok(out.flush()?)
}

fn open_row(open: &Open) -> Vec<String> {
    let participants: Vec<String> = open.participants.iter().map(u32::to_string).collect();
    vec![
        open.id.clone(),
        open.attempt.to_string(),
        open.state.clone(),
        span(std::time::Duration::from_millis(open.age_ms)),
        open.partition.to_string(),
        open.keys.to_string(),
        open.anchor.to_string(),
        participants.join(", "),
    ]
}

fn open_object(open: &Open) -> Value {
    json!({
        "id": open.id, "attempt": open.attempt, "partition": open.partition, "anchor": open.anchor, "state": open.state,
        "age_ms": open.age_ms, "keys": open.keys, "participants": open.participants,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_value_is_truncated_at_a_character_boundary() {
        assert_eq!(shortened("ü".repeat(60)), "ü".repeat(60));
        assert_eq!(shortened("ü".repeat(61)), format!("{}…", "ü".repeat(60)));
    }
}
