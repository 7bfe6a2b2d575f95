//! `annulus backup get` and `scan`. They need no store, and print what `annulus get` and `scan` would have printed.
//!
//! # Why damage has its own exit code
//!
//! A key that did not exist has the code 1. A script must not conclude that from a backup that it could not read.

use std::io::{self, BufWriter, Write};
use std::ops::ControlFlow::{Break, Continue};
use std::time::Duration;

use annulus_backup::{Error, Item, Point, Repository, Revisions, Scan, Scope, format_time};
use annulus_backup_coordinator::restore::Request;
use annulus_command::exit::Failure;
use annulus_command::output::{self, Format, escape_line, insert_bytes, span};
use annulus_command::{eprintln, input};
use serde_json::{Map, Value, json};

use super::meter::Stderr;
use super::notices::surprise_text;
use super::open;
use super::report::{self, repository_failure};
use crate::args::{GetBackup, ReadBackup, ScanBackup};
use crate::key_output::{absent, insert_ttl, object, print, print_value};

/// The keys that the user has chosen.
struct Source {
    repository: Repository,
    point: Point,
    scope: Scope,
    /// The point and the warnings, for `--result-file`.
    description: Value,
}

/// Prints the value of a key. Returns the description of the point.
pub(super) async fn get(arguments: &GetBackup) -> Result<Value, Failure> {
    let Source { repository, point, scope, description } = source(&arguments.read).await?;
    let key = &*input::name(&arguments.key);
    let item = repository.get(&point, &scope, key).await.map_err(failure)?;
    let item = item.ok_or_else(|| absent(key, &arguments.key))?;
    if arguments.read.storage.output == Format::Json {
        return print(&item_object(key, &item, true)).map(|()| description);
    }
    if arguments.verbose {
        let ttl = item.ttl_ms.map(|ttl_ms| format!(", expires in {}", span(Duration::from_millis(ttl_ms))));
        let revision = item.revisions.map(|revisions| format!(", revision {}", revisions.mod_revision));
        eprintln!("version {}{}", item.version, ttl.or(revision).unwrap_or_default());
    }
    print_value(&item.value).map(|()| description)
}

/// Prints keys in their order. Returns the description of the point.
pub(super) async fn scan(arguments: &ScanBackup) -> Result<Value, Failure> {
    let Source { repository, point, scope, description } = source(&arguments.read).await?;
    let (prefix, start) = (input::name(&arguments.prefix), arguments.start.as_deref().map(input::name));
    let (limit, values) = (arguments.limit.unwrap_or(u64::MAX), arguments.values);
    let scan = Scan { prefix: &prefix, start: &start.unwrap_or_default(), limit, values, ..Scan::default() };
    let mut out = BufWriter::new(io::stdout().lock());
    let write_line = |key: &[u8], item: Item| {
        let written = match arguments.read.storage.output {
            Format::Json => writeln!(out, "{}", Value::Object(item_object(key, &item, values))),
            Format::Text if values => writeln!(out, "{}\t{}", output::name(key), escape_line(&item.value)),
            Format::Text => writeln!(out, "{}", output::name(key)),
        };
        written.map_or_else(Break, Continue)
    };
    let ended = repository.scan(&point, &scope, scan, write_line).await.map_err(failure)?;
    match ended.break_value().map_or_else(|| out.flush(), Err).map_err(Failure::from) {
        Ok(()) | Err(Failure::OutputClosed) => Ok(description),
        Err(failure) => Err(failure),
    }
}

/// Chooses the point as a restore does, and reports its time.
async fn source(arguments: &ReadBackup) -> Result<Source, Failure> {
    let target = open::target(arguments.name.as_deref(), arguments.time.as_ref());
    let repository = Repository::open(&open::location(&arguments.storage)?).await.map_err(failure)?;
    let request = Request { target, store: arguments.store_id.as_deref() };
    let (point, surprises) = request.resolve(&repository, &Stderr).await.map_err(|error| match error {
        annulus_backup_coordinator::Error::Repository(error) => failure(error),
        error => report::failure(error),
    })?;
    let (name, time) = (&point.backup.name, format_time(point.time_ms));
    let changes = if point.marks.is_empty() { "" } else { " and the changes after it" };
    eprintln!("annulus: reading `{}`{changes}, as of {time}", escape_line(name.as_bytes()));
    let scope = match &arguments.keyspace {
        None => Scope::Keys,
        Some(keyspace) => {
            let origin = repository.find_keyspace(&point, keyspace).await.map_err(failure)?;
            Scope::Keyspace(origin.ok_or_else(|| {
                Failure::Refused(format!(
                    "not found: there is no keyspace `{keyspace}` as of {time}; check the name, or choose another state"
                ))
            })?)
        }
    };
    let warnings: Vec<_> = surprises.iter().map(surprise_text).collect();
    let description = json!({ "name": name, "store": point.backup.moment.store, "time": time, "warnings": warnings });
    Ok(Source { repository, point, scope, description })
}

fn item_object(key: &[u8], item: &Item, has_value: bool) -> Map<String, Value> {
    let mut object = object(key, [("version", json!(item.version))]);
    insert_ttl(&mut object, item.ttl_ms.map(Duration::from_millis));
    if let Some(Revisions { create_revision, mod_revision, lease }) = item.revisions {
        object.insert("create_revision".to_owned(), json!(create_revision));
        object.insert("mod_revision".to_owned(), json!(mod_revision));
        // Many parsers of JSON would round this number. `etcdctl lease` also uses hexadecimal.
        object.extend((lease != 0).then(|| ("lease".to_owned(), json!(format!("{lease:016x}")))));
    }
    if has_value {
        insert_bytes(&mut object, "value", &item.value);
    }
    object
}

fn failure(error: Error) -> Failure {
    if error.is_damage() {
        Failure::Damaged(error.to_string()).see("damaged-backup")
    } else {
        repository_failure(error)
    }
}
