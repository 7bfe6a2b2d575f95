//! Prints the results of commands on keys: JSON objects, and status messages.

use std::io::{self, IsTerminal, Write};
use std::time::Duration;

use annulus_command::eprintln;
use annulus_command::exit::Failure;
use annulus_command::output::{Format, OutputOptions, insert_bytes};
use serde_json::{Map, Value, json};

/// Prints a status message to stderr, with `--verbose` or for text output on a terminal.
pub(crate) fn print_status(writing: &OutputOptions, what: &str) {
    if writing.verbose || (writing.output == Format::Text && io::stderr().is_terminal()) {
        eprintln!("{what}");
    }
}

pub(crate) fn object<const N: usize>(key: &[u8], rest: [(&str, Value); N]) -> Map<String, Value> {
    let mut object = Map::new();
    insert_bytes(&mut object, "key", key);
    object.extend(rest.map(|(name, value)| (name.to_owned(), value)));
    object
}

/// Adds the remaining time of a key, if it expires.
pub(crate) fn insert_ttl(object: &mut Map<String, Value>, ttl: Option<Duration>) {
    if let Some(ttl) = ttl {
        object.insert("ttl_ms".to_owned(), json!(u64::try_from(ttl.as_millis()).unwrap_or(u64::MAX)));
    }
}

pub(crate) fn print(object: &Map<String, Value>) -> Result<(), Failure> {
    Ok(writeln!(io::stdout().lock(), "{}", Value::Object(object.clone()))?)
}
