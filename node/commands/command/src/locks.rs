//! The parts that `annulus locks` and `kubectl annulus locks` share: the arguments and the output.

use std::ffi::OsString;
use std::io::{self, BufWriter, IsTerminal, Write};
use std::time::Duration;

use annulus_client::lock::{Page, Place, View, mode_text};
use clap::Args;
use serde_json::{Map, Value, json};

use crate::exit::Failure;
use crate::input;
use crate::output::{self, Format, escape_line, insert_bytes, span};

/// Arguments of `locks`. `T` selects the store.
#[derive(Debug, Args)]
#[command(
    after_help = "With --waiters, a client that has lost its connection is marked as disconnected. It keeps its place for 10 s, \
                        so that it can reconnect."
)]
pub struct Locks<T: Args> {
    /// Only locks with this prefix
    #[arg(default_value = "", hide_default_value = true)]
    prefix: OsString,
    /// Also list the waiting clients
    #[arg(long, short)]
    pub waiters: bool,
    /// List the locks and elections of this keyspace, which clients of etcd use
    #[arg(long, value_name = "NAME")]
    pub keyspace: Option<String>,
    #[command(flatten)]
    pub store: T,
    /// Output format
    #[arg(long, short, value_enum, default_value_t, value_name = "FORMAT")]
    pub output: Format,
}

impl<T: Args> Locks<T> {
    /// Returns the prefix of the locks.
    pub fn prefix(&self) -> Vec<u8> {
        input::name(&self.prefix)
    }

    /// Prints the locks of all pages.
    pub async fn print(&self, mut next: impl AsyncFnMut() -> Result<Option<Page>, Failure>) -> Result<(), Failure> {
        let mut out = BufWriter::new(io::stdout().lock());
        let mut rows = Vec::new();
        while let Some(page) = next().await? {
            for lock in &page.locks {
                match self.output {
                    Format::Json => writeln!(out, "{}", object(lock))?,
                    Format::Text if self.waiters => rows.extend(places(lock)),
                    Format::Text => rows.extend(holders(lock)),
                }
            }
            // Show each page as soon as it arrives.
            out.flush()?;
        }
        let (head, right): (&[&str], &[usize]) = match self.waiters {
            true => (&["lock", "place", "mode", "owner", "token", "since", "left", "description"], &[4, 5, 6]),
            false => (&["lock", "mode", "holder", "token", "held", "lease left", "waiting", "description"], &[3, 4, 5]),
        };
        if !rows.is_empty() {
            for line in output::table(head, right, &rows) {
                writeln!(out, "{line}")?;
            }
        } else if self.output == Format::Text && io::stderr().is_terminal() {
            eprintln!("no locks are held in /v1; for those of etcd clients, add --keyspace NAME");
        }
        Ok(out.flush()?)
    }
}

/// Returns one row per holder. The first row also summarizes the queue.
fn holders(lock: &View) -> impl Iterator<Item = Vec<String>> {
    lock.holders.iter().enumerate().map(|(at, holder)| {
        vec![
            output::name(&lock.name),
            mode_text(holder.mode).to_owned(),
            escape_line(&holder.owner),
            holder.token.to_string(),
            span(holder.since),
            span(holder.left),
            if at == 0 { queue(lock) } else { String::new() },
            escape_line(&holder.description),
        ]
    })
}

/// Formats the number of waiters and the longest wait.
fn queue(lock: &View) -> String {
    match lock.waiting.iter().map(|waiting| waiting.since).max() {
        Some(longest) => format!("{}, longest {}", lock.waiting_count, span(longest)),
        None => lock.waiting_count.to_string(),
    }
}

/// Returns one row for each holder and waiter that the store lists.
fn places(lock: &View) -> Vec<Vec<String>> {
    let row = |place: &Place, what: String, left: String| {
        vec![
            output::name(&lock.name),
            if place.is_disconnected { format!("{what}, disconnected") } else { what },
            mode_text(place.mode).to_owned(),
            escape_line(&place.owner),
            place.token.to_string(),
            span(place.since),
            left,
            escape_line(&place.description),
        ]
    };
    let holders = lock.holders.iter().map(|holder| row(holder, "holds".to_owned(), span(holder.left)));
    // A connected waiter repeats its request, so the request's remaining time is meaningless.
    let left = |place: &Place| if place.is_disconnected { span(place.left) } else { String::new() };
    let waiting =
        lock.waiting.iter().zip(1..).map(|(place, number)| row(place, format!("waits {number}"), left(place)));
    let mut rows: Vec<_> = holders.chain(waiting).collect();
    let hidden = lock.waiting_count.saturating_sub(lock.waiting.len() as u64);
    if hidden > 0 {
        rows.push(vec![output::name(&lock.name), format!("{hidden} more wait")]);
    }
    rows
}

fn object(lock: &View) -> Value {
    let mut object = Map::new();
    insert_bytes(&mut object, "name", &lock.name);
    let places = |places: &[Place], since| places.iter().map(|place| place_object(place, since)).collect();
    object.insert("holders".to_owned(), Value::Array(places(&lock.holders, "held_ms")));
    object.insert("waiting".to_owned(), Value::Array(places(&lock.waiting, "waited_ms")));
    object.insert("waiting_count".to_owned(), json!(lock.waiting_count));
    Value::Object(object)
}

fn place_object(place: &Place, since: &str) -> Value {
    let mut object = Map::new();
    let millis = |duration: Duration| json!(u64::try_from(duration.as_millis()).unwrap_or(u64::MAX));
    object.insert("token".to_owned(), json!(place.token));
    insert_bytes(&mut object, "owner", &place.owner);
    insert_bytes(&mut object, "description", &place.description);
    object.insert("mode".to_owned(), json!(mode_text(place.mode)));
    object.insert("ttl_ms".to_owned(), millis(place.ttl));
    object.insert(since.to_owned(), millis(place.since));
    object.insert("left_ms".to_owned(), millis(place.left));
    if place.is_disconnected {
        object.insert("disconnected".to_owned(), json!(true));
    }
    Value::Object(object)
}
