//! Prints the results of commands on keys: values, JSON objects, and status messages.

use std::ffi::OsStr;
use std::io::{self, IsTerminal, Write};
use std::os::unix::ffi::OsStrExt;
use std::time::Duration;

use annulus_command::eprintln;
use annulus_command::exit::Failure;
use annulus_command::output::{self, Format, OutputOptions, insert_bytes};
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

/// Writes a raw value to stdout. Adds a missing final newline only on a terminal.
pub(crate) fn print_value(value: &[u8]) -> Result<(), Failure> {
    let mut out = io::stdout().lock();
    out.write_all(value)?;
    if out.is_terminal() && !value.ends_with(b"\n") {
        out.write_all(b"\n")?;
    }
    Ok(out.flush()?)
}

/// Returns the error for a key that does not exist. `argument` is the key as the user has written it.
pub(crate) fn absent(key: &[u8], argument: &OsStr) -> Failure {
    let mut message = format!("not found: there is no key `{}`", output::name(key));
    if key != argument.as_bytes() {
        let literal = output::name(argument.as_bytes());
        message.push_str(&format!(
            "\n  `%` followed by two hex digits encodes a byte, as in the output of `scan`. If `%` is part of the name, write `{literal}`."
        ));
    }
    Failure::Refused(message)
}
