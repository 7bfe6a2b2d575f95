//! `annulus watch`: prints the changes of keys and locks, and runs a command for each.

use std::ffi::OsStr;
use std::io::{self, Write};
use std::pin::pin;
use std::process::Stdio;
use std::time::Duration;

use annulus_api::problem::Kind as ProblemKind;
use annulus_client::lock::mode_text;
use annulus_client::watch::{Event, Holder, Kind, Request};
use annulus_client::{Entry, Error};
use annulus_command::connect::Connect;
use annulus_command::exit::Failure;
use annulus_command::output::{self, Format, escape_line, insert_bytes};
use annulus_command::{eprintln, input, stdout};
use serde_json::{Map, Value, json};
use tokio::io::AsyncWriteExt;
use tokio::process::Command;
use tokio::time::timeout;

use crate::args::Watch;
use crate::key_output::{insert_ttl, print_status};

/// A working store sends progress events more often than this.
const SILENCE: Duration = Duration::from_secs(8);

const INVALID_ID: &str = "--from needs the whole id of an event, as `annulus watch -o json` prints it, or of a listing";

/// Runs `annulus watch`.
pub(crate) async fn run(arguments: Watch) -> Result<(), Failure> {
    if arguments.from.as_deref() == Some("") {
        return Err(Failure::Usage(INVALID_ID.to_owned()));
    }
    let until = arguments.until.as_deref().map(input::name);
    let mut watch = request(&arguments)?.start().await.map_err(start_failure)?;
    print_status(&arguments.write, "watching; press Ctrl-C to stop");
    let (mut is_first, mut reset, mut is_done) = (true, None, false);
    let mut closed = pin!(stdout::closed());
    loop {
        let event = tokio::select! {
            biased;
            event = next(&mut watch) => event?,
            failure = &mut closed => return Err(failure),
        };
        let (_, key) = name_and_key(&event.kind);
        let is_progress = event.kind == Kind::Progress;
        let is_reported = !is_progress || reset.is_some();
        reset = match &event.kind {
            Kind::Reset { reason, .. } => Some(reason.clone()),
            _ => reset.filter(|_| !is_progress),
        };
        match arguments.write.output {
            Format::Text if is_reported => writeln!(io::stdout().lock(), "{}", text(&event.kind, arguments.values))?,
            Format::Json if is_reported || is_first => {
                writeln!(io::stdout().lock(), "{}", object(&event, arguments.values))?
            }
            Format::Text | Format::Json => {}
        }
        is_first = false;
        if let Some(command) = arguments.exec.as_deref().filter(|_| is_reported) {
            execute(command, &event, reset.as_deref(), &arguments.connect).await?;
        }
        is_done |= key.is_some() && key == until.as_deref();
        if is_done && reset.is_none() {
            return Ok(());
        }
    }
}

/// Waits for the next event, and reports a long silence.
async fn next(watch: &mut annulus_client::watch::Watch) -> Result<Event, Error> {
    if let Ok(event) = timeout(SILENCE, watch.next()).await {
        return event;
    }
    eprintln!("annulus: the store has sent nothing for {SILENCE:?}; the watch waits for it (see `annulus status`)");
    watch.next().await.inspect(|_| eprintln!("annulus: the store responds again"))
}

fn request(arguments: &Watch) -> Result<Request, Failure> {
    let values = arguments.values || arguments.exec.is_some();
    let client = arguments.connect.builder().follow_replaced_store(true).build()?;
    arguments.connect.watch(&client);
    let mut request = client.watch().values(values).current(arguments.current);
    request = arguments.prefixes.iter().fold(request, |request, prefix| request.prefix(input::name(prefix)));
    request = arguments.keys.iter().chain(&arguments.until).fold(request, |request, key| request.key(input::name(key)));
    request = arguments.locks.iter().fold(request, |request, name| request.lock(input::name(name)));
    request = arguments.lock_prefixes.iter().fold(request, |request, prefix| request.lock_prefix(input::name(prefix)));
    Ok(arguments.from.iter().fold(request, Request::after))
}

fn start_failure(error: Error) -> Failure {
    match error {
        Error::Refused(problem) if problem.kind() == ProblemKind::InvalidHeader.slug() => {
            Failure::Usage(INVALID_ID.to_owned())
        }
        Error::Refused(problem) if problem.kind() == ProblemKind::InvalidParameter.slug() => {
            Failure::Usage(problem.detail)
        }
        error => error.into(),
    }
}

/// Returns the name of an event, and the key of a put or delete.
fn name_and_key(kind: &Kind) -> (&'static str, Option<&[u8]>) {
    match kind {
        Kind::Put(Entry { key, .. }) => ("put", Some(key)),
        Kind::Delete { key, .. } => ("delete", Some(key)),
        Kind::Lock { .. } => ("lock", None),
        Kind::Reset { .. } => ("reset", None),
        _ => ("progress", None),
    }
}

fn text(kind: &Kind, values: bool) -> String {
    let (name, key) = name_and_key(kind);
    let mut fields: Vec<String> = [name.to_owned()].into_iter().chain(key.map(output::name)).collect();
    match kind {
        Kind::Put(entry) if values => fields.extend(entry.value.as_deref().map(escape_line)),
        Kind::Delete { is_expired: true, .. } => fields.push("expired".to_owned()),
        Kind::Lock { name, holders, .. } => {
            fields.push(output::name(name));
            fields.extend(holders.iter().map(|holder| format!("{}={}", escape_line(&holder.owner), holder.token)));
        }
        Kind::Reset { reason, .. } => fields.push(escape_line(reason.as_bytes())),
        _ => {}
    }
    fields.join("\t")
}

/// Returns an event with the field names of the HTTP API.
fn object(event: &Event, values: bool) -> Value {
    let (name, key) = name_and_key(&event.kind);
    let mut object = Map::from_iter([("event".to_owned(), json!(name)), ("id".to_owned(), json!(event.id))]);
    key.inspect(|key| insert_bytes(&mut object, "key", key));
    let fields = match &event.kind {
        Kind::Put(Entry { version, value, ttl, .. }) => {
            insert_ttl(&mut object, *ttl);
            value.as_ref().filter(|_| values).inspect(|value| insert_bytes(&mut object, "value", value));
            vec![("version", json!(version.0))]
        }
        Kind::Delete { version, is_expired, .. } => vec![("version", json!(version.0)), ("expired", json!(is_expired))],
        Kind::Lock { name, holders, .. } => {
            insert_bytes(&mut object, "name", name);
            vec![("holders", holders.iter().map(holder).collect())]
        }
        Kind::Reset { reason, .. } => vec![("reason", json!(reason))],
        _ => Vec::new(),
    };
    object.extend(fields.into_iter().map(|(name, value)| (name.to_owned(), value)));
    Value::Object(object)
}

fn holder(holder: &Holder) -> Value {
    let mode = mode_text(holder.mode);
    let mut object = Map::from_iter([("token".to_owned(), json!(holder.token)), ("mode".to_owned(), json!(mode))]);
    insert_bytes(&mut object, "owner", &holder.owner);
    insert_bytes(&mut object, "description", &holder.description);
    Value::Object(object)
}

/// Runs the command of `--exec`, and waits for it. Data of the store reaches it only in variables and on stdin.
async fn execute(script: &OsStr, event: &Event, reset: Option<&str>, connect: &Connect) -> Result<(), Failure> {
    let (name, json) = (name_and_key(&event.kind).0, format!("{}\n", object(event, false)));
    let (key, lock, version, value) = match &event.kind {
        Kind::Put(Entry { key, version, value, .. }) => (Some(key), None, Some(version), value.as_deref()),
        Kind::Delete { key, version, .. } => (Some(key), None, Some(version), None),
        Kind::Lock { name, .. } => (None, Some(name), None, Some(json.as_bytes())),
        _ => (None, None, None, None),
    };
    let mut command = Command::new("sh");
    command.arg("-c").arg(script).stdin(Stdio::piped());
    command.env("ANNULUS_EVENT", name).env("ANNULUS_EVENT_ID", &event.id);
    command.env("ANNULUS_KEY", key.map(|key| output::name(key)).unwrap_or_default());
    command.env("ANNULUS_VERSION", version.map(ToString::to_string).unwrap_or_default());
    command.env("ANNULUS_RESET", reset.unwrap_or_default());
    command
        .env("ANNULUS_EXPIRED", if matches!(event.kind, Kind::Delete { is_expired: true, .. }) { "true" } else { "" });
    // Under `annulus lock`, the variable already names the held lock.
    command.envs(lock.map(|lock| ("ANNULUS_LOCK", output::name(lock))));
    connect.pass_to(&mut command);
    let failed = |error| Failure::system("the command of --exec can't be run", &error);
    let mut child = command.spawn().map_err(failed)?;
    let mut stdin = child.stdin.take().expect("stdin is piped");
    let writing = async move {
        // The command need not read the value.
        let _ = stdin.write_all(value.unwrap_or_default()).await;
        drop(stdin);
        std::future::pending().await
    };
    let status = tokio::select! {
        status = child.wait() => status.map_err(failed)?,
        status = writing => status,
    };
    if !status.success() {
        eprintln!("annulus: the command of --exec failed for a `{name}` event ({status}); it is not repeated");
    }
    Ok(())
}
