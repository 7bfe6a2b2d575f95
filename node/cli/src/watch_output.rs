//! Prints the events of `annulus watch`, and runs the command of `--exec` for each.

use std::ffi::OsStr;
use std::io::{self, Write};
use std::pin::pin;
use std::process::Stdio;
use std::time::Duration;

use annulus_client::lock::mode_text;
use annulus_client::watch::Holder;
use annulus_client::{Entry, Version};
use annulus_command::connect::Connect;
use annulus_command::exit::Failure;
use annulus_command::output::{self, Format, escape_line, insert_bytes};
use annulus_command::{eprintln, input};
use bytes::Bytes;
use serde_json::{Map, Value, json};
use tokio::io::AsyncWriteExt;
use tokio::process::Command;
use tokio::time::timeout;

use crate::args::Watch;
use crate::key_output::insert_ttl;

/// An event of `/v1` or of a keyspace.
pub(crate) struct Event {
    pub(crate) id: String,
    pub(crate) kind: Kind,
    /// Further fields of its JSON.
    pub(crate) details: Map<String, Value>,
}

/// The content of an [`Event`].
#[derive(PartialEq, Eq)]
pub(crate) enum Kind {
    Put(Entry),
    /// A keyspace reports neither the version nor the cause.
    Delete {
        key: Bytes,
        version: Option<Version>,
        is_expired: Option<bool>,
    },
    Lock {
        name: Bytes,
        holders: Vec<Holder>,
    },
    Reset {
        reason: String,
    },
    Progress,
}

/// The output of one watch.
pub(crate) struct Reporter<'a> {
    arguments: &'a Watch,
    until: Option<Vec<u8>>,
    is_first: bool,
    /// The reason of the reset in progress.
    reset: Option<String>,
    has_seen_until: bool,
}

impl<'a> Reporter<'a> {
    pub(crate) fn new(arguments: &'a Watch) -> Self {
        let until = arguments.until.as_deref().map(input::name);
        Self { arguments, until, is_first: true, reset: None, has_seen_until: false }
    }

    /// Whether the watch has reached `--until`.
    pub(crate) fn is_done(&self) -> bool {
        self.has_seen_until && self.reset.is_none()
    }

    pub(crate) async fn report(&mut self, event: &Event) -> Result<(), Failure> {
        let (Watch { write, values, exec, connect, .. }, (_, key)) = (self.arguments, name_and_key(&event.kind));
        let is_progress = event.kind == Kind::Progress;
        let is_reported = !is_progress || self.reset.is_some();
        self.reset = match &event.kind {
            Kind::Reset { reason } => Some(reason.clone()),
            _ => self.reset.take().filter(|_| !is_progress),
        };
        match write.output {
            Format::Text if is_reported => writeln!(io::stdout().lock(), "{}", text(&event.kind, *values))?,
            Format::Json if is_reported || self.is_first => {
                writeln!(io::stdout().lock(), "{}", object(event, *values))?
            }
            Format::Text | Format::Json => {}
        }
        self.is_first = false;
        if let Some(command) = exec.as_deref().filter(|_| is_reported) {
            execute(command, event, self.reset.as_deref(), connect).await?;
        }
        self.has_seen_until |= key.is_some() && key == self.until.as_deref();
        Ok(())
    }
}

/// Waits for the store, and reports a silence longer than `limit`.
pub(crate) async fn noting_silence<T, E>(limit: Duration, next: impl Future<Output = Result<T, E>>) -> Result<T, E> {
    let mut next = pin!(next);
    if let Ok(result) = timeout(limit, &mut next).await {
        return result;
    }
    eprintln!("annulus: the store has sent nothing for {limit:?}; the watch waits for it (see `annulus status`)");
    next.await.inspect(|_| eprintln!("annulus: the store responds again"))
}

/// Returns the name of an event, and the key of a put or delete.
fn name_and_key(kind: &Kind) -> (&'static str, Option<&[u8]>) {
    match kind {
        Kind::Put(Entry { key, .. }) => ("put", Some(key)),
        Kind::Delete { key, .. } => ("delete", Some(key)),
        Kind::Lock { .. } => ("lock", None),
        Kind::Reset { .. } => ("reset", None),
        Kind::Progress => ("progress", None),
    }
}

fn text(kind: &Kind, values: bool) -> String {
    let (name, key) = name_and_key(kind);
    let mut fields: Vec<String> = [name.to_owned()].into_iter().chain(key.map(output::name)).collect();
    match kind {
        Kind::Put(entry) if values => fields.extend(entry.value.as_deref().map(escape_line)),
        Kind::Delete { is_expired: Some(true), .. } => fields.push("expired".to_owned()),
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
        Kind::Delete { version, is_expired, .. } => {
            vec![("version", json!(version.map(|it| it.0))), ("expired", json!(is_expired))]
        }
        Kind::Lock { name, holders, .. } => {
            insert_bytes(&mut object, "name", name);
            vec![("holders", holders.iter().map(holder).collect())]
        }
        Kind::Reset { reason, .. } => vec![("reason", json!(reason))],
        Kind::Progress => Vec::new(),
    };
    object
        .extend(fields.into_iter().filter(|(_, value)| !value.is_null()).map(|(name, value)| (name.to_owned(), value)));
    object.extend(event.details.clone());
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
        Kind::Delete { key, version, .. } => (Some(key), None, version.as_ref(), None),
        Kind::Lock { name, .. } => (None, Some(name), None, Some(json.as_bytes())),
        _ => (None, None, None, None),
    };
    let mut command = Command::new("sh");
    command.arg("-c").arg(script).stdin(Stdio::piped());
    command.env("ANNULUS_EVENT", name).env("ANNULUS_EVENT_ID", &event.id);
    command.env("ANNULUS_KEY", key.map(|key| output::name(key)).unwrap_or_default());
    command.env("ANNULUS_VERSION", version.map(ToString::to_string).unwrap_or_default());
    command.env("ANNULUS_RESET", reset.unwrap_or_default());
    command.env(
        "ANNULUS_EXPIRED",
        if matches!(event.kind, Kind::Delete { is_expired: Some(true), .. }) { "true" } else { "" },
    );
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
