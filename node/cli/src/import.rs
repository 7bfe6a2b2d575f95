//! `annulus import`: reads the lines of an export.
//!
//! ```text
//!  thread: file or stdin ─▶ lines ─▶ up to 32 writes at the same time ─▶ results in the order of the lines
//! ```
//!
//! The number of the first line without a result is known at any time, so an import can continue after a failure or Ctrl-C.

use std::fs::File;
use std::future::Future;
use std::io::{self, BufRead, BufReader, Read};
use std::path::Path;
use std::pin::Pin;
use std::time::Duration;
use std::{fmt, thread};

use annulus_client::{Client, Condition, PutOptions};
use annulus_command::connect::Connect;
use annulus_command::eprintln;
use annulus_command::exit::Failure;
use annulus_command::output::keys;
use annulus_command::problem::is_rate_limited;
use annulus_files::{Mistake, json, other_encoding};
use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::stream::FuturesOrdered;
use tokio::sync::mpsc::{Receiver, channel};

use crate::args;
use crate::export::{Line, MAX_LINE_BYTES, strip_bom};
use crate::interrupt::{INTERRUPTED, signalled};

/// Number of keys that are written at the same time.
const CONCURRENCY: usize = 32;

/// Writes the keys of an export to the store.
pub(crate) async fn import(arguments: args::Import) -> Result<(), Failure> {
    let args::Import { file, if_absent, from, connect } = arguments;
    let condition = if if_absent { Condition::Absent } else { Condition::Always };
    let lines = read(&file)?;
    let mut import = Import {
        client: connect.silent_client()?,
        connect,
        condition,
        from,
        writing: FuturesOrdered::new(),
        next: from,
        written: 0,
        skipped: 0,
    };
    let done = tokio::select! {
        done = import.run(lines) => Some(done),
        () = signalled() => None,
    };
    match done {
        Some(Ok(())) => {
            eprintln!("annulus: {import}");
            Ok(())
        }
        Some(Err(Stopped::Line(failure))) => Err(failure),
        Some(Err(Stopped::Store(failure))) => {
            eprintln!("annulus: {import}. Continue with --from {}.", import.next);
            Err(failure)
        }
        None => {
            eprintln!("annulus: interrupted. {import}. Continue with --from {}.", import.next);
            Err(Failure::Code(INTERRUPTED))
        }
    }
}

/// Reads lines on a separate thread, because a read from a terminal or a pipe cannot be interrupted.
fn read(path: &Path) -> Result<Receiver<io::Result<Vec<u8>>>, Failure> {
    let failed = |error: io::Error| Failure::Usage(format!("`{}` can't be read: {error}", path.display()));
    let input: Box<dyn Read + Send> = match path.as_os_str().as_encoded_bytes() {
        b"-" => Box::new(io::stdin()),
        _ => Box::new(File::open(path).map_err(failed)?),
    };
    let (sender, lines) = channel(CONCURRENCY);
    thread::spawn(move || {
        let mut reader = BufReader::new(input);
        loop {
            let mut text = Vec::new();
            let read = reader.by_ref().take(MAX_LINE_BYTES).read_until(b'\n', &mut text);
            if matches!(read, Ok(0)) {
                return;
            }
            let is_last = read.is_err();
            if sender.blocking_send(read.map(|_| text)).is_err() || is_last {
                return;
            }
        }
    });
    Ok(lines)
}

type Writing = Pin<Box<dyn Future<Output = (u64, Result<bool, Failure>)>>>;

/// An import in progress.
struct Import {
    client: Client,
    connect: Connect,
    condition: Condition,
    /// Number of the first line that is imported.
    from: u64,
    writing: FuturesOrdered<Writing>,
    /// Number of the first line without a result.
    next: u64,
    written: u64,
    skipped: u64,
}

/// Cause of a failed import.
enum Stopped {
    /// The input is invalid. The message already names the line to resume at.
    Line(Failure),
    Store(Failure),
}

impl Import {
    async fn run(&mut self, mut lines: Receiver<io::Result<Vec<u8>>>) -> Result<(), Stopped> {
        let (mut number, mut is_read) = (0, false);
        loop {
            tokio::select! {
                Some((number, result)) = self.writing.next(), if !self.writing.is_empty() => self.add(number, result)?,
                line = lines.recv(), if !is_read && self.writing.len() < CONCURRENCY => match line {
                    Some(Ok(text)) => {
                        number += 1;
                        if let (1, Some(reason)) = (number, other_encoding(&text)) {
                            return Err(Stopped::Line(Failure::Usage(format!("{reason}. Nothing was imported."))));
                        }
                        if number >= self.from {
                            self.begin(number, &text).await?;
                        }
                    }
                    Some(Err(error)) => {
                        self.finish().await?;
                        let failure = format!("line {}: it can't be read: {error}. {self}.", number + 1);
                        return Err(Stopped::Line(Failure::Usage(failure)));
                    }
                    None => is_read = true,
                },
                else => break,
            }
        }
        if self.from > 1 && number < self.from {
            let failure = format!("--from {}: the file has only {number} lines", self.from);
            return Err(Stopped::Line(Failure::Usage(failure)));
        }
        Ok(())
    }

    /// Parses a line and starts its write.
    async fn begin(&mut self, number: u64, text: &[u8]) -> Result<(), Stopped> {
        let text = if number == 1 { strip_bom(text) } else { text }.trim_ascii();
        if text.is_empty() {
            return Ok(());
        }
        match parse(text) {
            Ok((key, value, ttl)) => {
                if self.written == 0 && self.writing.is_empty() {
                    self.connect.watch(&self.client);
                }
                let writing = write(self.client.clone(), number, key, value, ttl, self.condition);
                self.writing.push_back(Box::pin(writing));
                Ok(())
            }
            Err(reason) => {
                self.finish().await?;
                let after = number + 1;
                Err(Stopped::Line(Failure::Usage(format!(
                    "line {number}{reason}. {self}. Correct the line and add --from {number}, or skip it with --from {after}."
                ))))
            }
        }
    }

    async fn finish(&mut self) -> Result<(), Stopped> {
        while let Some((number, result)) = self.writing.next().await {
            self.add(number, result)?;
        }
        Ok(())
    }

    fn add(&mut self, number: u64, result: Result<bool, Failure>) -> Result<(), Stopped> {
        self.next = number;
        match result {
            Ok(true) => self.written += 1,
            Ok(false) => self.skipped += 1,
            Err(failure) => return Err(Stopped::Store(failure)),
        }
        self.next += 1;
        Ok(())
    }
}

impl fmt::Display for Import {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Imported {}", keys(self.written))?;
        if self.skipped > 0 {
            write!(f, ", and skipped {} that already existed", self.skipped)?;
        }
        Ok(())
    }
}

type Parsed = (Vec<u8>, Vec<u8>, Option<Duration>);

/// Parses a line. The error text is meant to follow the line number.
fn parse(text: &[u8]) -> Result<Parsed, String> {
    let line: Line = serde_json::from_slice(text).map_err(|error| {
        let Mistake { column, reason, .. } = json::explain_object(text, &error.to_string());
        format!(", column {column}: not a line of an export ({reason})")
    })?;
    let key = line.key().ok_or(": it must have exactly one of `key` and `key_base64`")?;
    let value = line.value().ok_or(": it must have exactly one of `value` and `value_base64`")?;
    Ok((key, value, line.ttl()))
}

/// Writes one key. Returns the number of its line, and whether it was written.
async fn write(
    client: Client,
    number: u64,
    key: Vec<u8>,
    value: Vec<u8>,
    ttl: Option<Duration>,
    condition: Condition,
) -> (u64, Result<bool, Failure>) {
    let options = PutOptions { ttl, condition, ..PutOptions::default() };
    let value = Bytes::from(value);
    // At a request limit, the writes take turns, and one of them can wait for longer than its timeout.
    let written = loop {
        match client.put_with(&key, value.clone(), &options).await {
            Err(error) if is_rate_limited(&error) => {}
            result => break result,
        }
    };
    let result = match written.map_err(Failure::from) {
        Ok(_) => Ok(true),
        Err(Failure::Conflict(_)) if condition == Condition::Absent => Ok(false),
        Err(failure) => Err(failure),
    };
    (number, result)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wrong_line_is_reported_with_its_column() {
        let ttl = Some(Duration::from_secs(5));
        assert_eq!(parse(br#"{"key":"a","value":"x","ttl_ms":5000}"#), Ok((b"a".to_vec(), b"x".to_vec(), ttl)));
        for (wrong, reason) in [
            ("{", ", column 2: not a line of an export (the text ends inside an object; `}` is missing)"),
            (
                r#"{"ttl_ms":"5"}"#,
                ", column 13: not a line of an export (a whole number from 0 is expected, not the text \"5\")",
            ),
            (r#"{"key":"a","value":5}"#, ", column 20: not a line of an export (text is expected, not `5`)"),
            ("[{}]", ", column 1: not a line of an export (an object is expected, not a list)"),
            (r#"{"key":"a"}"#, ": it must have exactly one of `value` and `value_base64`"),
            (r#"{"key":"a","key_base64":"","value":""}"#, ": it must have exactly one of `key` and `key_base64`"),
            (r#"{"key_base64":"!","value":""}"#, ": it must have exactly one of `key` and `key_base64`"),
        ] {
            assert_eq!(parse(wrong.as_bytes()), Err(reason.to_owned()));
        }
        let unknown = parse(br#"{"key":"a","value":"x","ttl":"5s"}"#).unwrap_err();
        assert!(unknown.contains("unknown field `ttl`"), "{unknown}");
        assert!(parse(b"\xff\xfe{\0").unwrap_err().contains("UTF-16"));
    }
}
