//! `annulus import`: reads the lines of an export.
//!
//! ```text
//!  thread: file or stdin ─▶ lines ─▶ pipeline of the client ─▶ results in the order of the lines
//! ```
//!
//! The number of the first line without a result is known at any time, so an import can continue after a failure or Ctrl-C.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::fs::File;
use std::io::{self, BufRead, BufReader, Read};
use std::path::Path;
use std::time::Duration;
use std::{fmt, thread};

use annulus_client::batch::{Operation, Outcome, Pipeline};
use annulus_client::{Client, Condition, Error, PutOptions};
use annulus_command::connect::Connect;
use annulus_command::eprintln;
use annulus_command::exit::Failure;
use annulus_command::output::keys;
use annulus_command::problem::is_rate_limited;
use annulus_files::{Mistake, json, other_encoding};
use bytes::Bytes;
use tokio::sync::mpsc::{Receiver, channel};

use crate::args;
use crate::export::{Line, MAX_LINE_BYTES, strip_bom};
use crate::interrupt::{INTERRUPTED, signalled};

/// The thread passes on lines together, up to this size.
const CHUNK_BYTES: usize = 64 * 1024;
/// Many lines are written at the same time.
const LATER_LINES: &str = "Later lines may already be written.";

type Lines = Vec<io::Result<Vec<u8>>>;

/// Writes the keys of an export to the store.
pub(crate) async fn import(arguments: args::Import) -> Result<(), Failure> {
    let args::Import { file, if_absent, from, connect } = arguments;
    let condition = if if_absent { Condition::Absent } else { Condition::Always };
    let lines = read(&file)?;
    let client = connect.silent_client()?;
    let mut import = Import {
        pipeline: client.pipeline(),
        client,
        connect,
        condition,
        from,
        writing: HashMap::new(),
        keys: HashSet::new(),
        results: BTreeMap::new(),
        has_failed: false,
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
        Some(Err(Stopped::Store(failure @ (Failure::Usage(_) | Failure::Refused(_))))) => {
            let (line, after) = (import.next, import.next + 1);
            eprintln!(
                "annulus: line {line} was rejected. {import}. Continue with --from {line} after you have corrected the cause, or skip \
                 the line with --from {after}. {LATER_LINES}"
            );
            Err(failure)
        }
        Some(Err(Stopped::Store(failure))) => {
            eprintln!("annulus: {import}. Continue with --from {}. {LATER_LINES}", import.next);
            Err(failure)
        }
        None => {
            eprintln!("annulus: interrupted. {import}. Continue with --from {}. {LATER_LINES}", import.next);
            Err(Failure::Code(INTERRUPTED))
        }
    }
}

/// Reads lines on a separate thread, because a read from a terminal or a pipe cannot be interrupted.
fn read(path: &Path) -> Result<Receiver<Lines>, Failure> {
    let failed = |error: io::Error| Failure::Usage(format!("`{}` can't be read: {error}", path.display()));
    let input: Box<dyn Read + Send> = match path.as_os_str().as_encoded_bytes() {
        b"-" => Box::new(io::stdin()),
        _ => Box::new(File::open(path).map_err(failed)?),
    };
    let (sender, chunks) = channel(2);
    thread::spawn(move || {
        let (mut reader, mut lines, mut bytes) = (BufReader::with_capacity(CHUNK_BYTES, input), Vec::new(), 0);
        loop {
            let mut text = Vec::new();
            let read = reader.by_ref().take(MAX_LINE_BYTES).read_until(b'\n', &mut text);
            if matches!(read, Ok(0)) {
                return;
            }
            let is_last = read.is_err();
            bytes += text.len();
            lines.push(read.map(|_| text));
            // The next line can wait for a terminal or a pipe.
            if is_last || bytes >= CHUNK_BYTES || !reader.buffer().contains(&b'\n') {
                bytes = 0;
                if sender.blocking_send(std::mem::take(&mut lines)).is_err() || is_last {
                    return;
                }
            }
        }
    });
    Ok(chunks)
}

/// An import in progress.
struct Import {
    client: Client,
    connect: Connect,
    condition: Condition,
    /// Number of the first line that is imported.
    from: u64,
    pipeline: Pipeline,
    /// The running writes by their indexes, with the numbers of their lines.
    writing: HashMap<usize, (u64, Operation)>,
    /// Their keys.
    keys: HashSet<Bytes>,
    /// For each line that is not counted yet, whether it was written. `None` while its write is running.
    results: BTreeMap<u64, Option<Result<bool, Failure>>>,
    has_failed: bool,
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
    async fn run(&mut self, mut chunks: Receiver<Lines>) -> Result<(), Stopped> {
        let mut number = 0;
        loop {
            let chunk = tokio::select! {
                Some((index, result)) = self.pipeline.next() => {
                    self.add(index, result)?;
                    continue;
                }
                chunk = chunks.recv() => chunk,
            };
            let Some(lines) = chunk else { break };
            for line in lines {
                number += 1;
                let text = match line {
                    Ok(text) => text,
                    Err(error) => {
                        self.wait_while(|_| true).await?;
                        return Err(Stopped::Line(Failure::Usage(format!(
                            "line {number}: it can't be read: {error}. {self}."
                        ))));
                    }
                };
                if let Some(reason) = (number == 1).then(|| other_encoding(&text)).flatten() {
                    return Err(Stopped::Line(Failure::Usage(format!("{reason}. Nothing was imported."))));
                }
                if number >= self.from {
                    self.begin(number, &text).await?;
                }
            }
        }
        self.wait_while(|_| true).await?;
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
                let options = PutOptions { ttl, condition: self.condition, ..PutOptions::default() };
                let put = Operation::put_with(key, value, options);
                // Of two lines with one key, the later one is written later. After a failure, only the earlier lines finish.
                self.wait_while(|this| !this.pipeline.has_room() || this.keys.contains(put.key()) || this.has_failed)
                    .await?;
                self.keys.insert(put.key().clone());
                self.results.insert(number, None);
                self.writing.insert(self.pipeline.push(put.clone()), (number, put));
                Ok(())
            }
            Err(reason) => {
                self.wait_while(|_| true).await?;
                let after = number + 1;
                Err(Stopped::Line(Failure::Usage(format!(
                    "line {number}{reason}. {self}. Correct the line and add --from {number}, or skip it with --from {after}."
                ))))
            }
        }
    }

    /// Takes results while the condition holds and a write is running.
    async fn wait_while(&mut self, condition: impl Fn(&Self) -> bool) -> Result<(), Stopped> {
        while condition(self)
            && let Some((index, result)) = self.pipeline.next().await
        {
            self.add(index, result)?;
        }
        Ok(())
    }

    /// Records the result of a write, and counts the lines up to the first one without a result.
    fn add(&mut self, index: usize, result: Result<Outcome, Error>) -> Result<(), Stopped> {
        let (number, put) = self.writing.remove(&index).expect("each write has one result");
        // At a request limit, the writes take turns, and one of them can wait for longer than its timeout.
        if result.as_ref().is_err_and(is_rate_limited) {
            self.writing.insert(self.pipeline.push(put.clone()), (number, put));
            return Ok(());
        }
        let result = match result.map_err(Failure::from) {
            Ok(_) => Ok(true),
            Err(Failure::Conflict(_)) if self.condition == Condition::Absent => Ok(false),
            Err(failure) => Err(failure),
        };
        self.has_failed |= result.is_err();
        self.keys.remove(put.key());
        self.results.insert(number, Some(result));
        while let Some(first) = self.results.first_entry().filter(|first| first.get().is_some()) {
            let (number, result) = first.remove_entry();
            self.next = number;
            let is_written = result.expect("it has a result").map_err(Stopped::Store)?;
            *(if is_written { &mut self.written } else { &mut self.skipped }) += 1;
            self.next += 1;
        }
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
