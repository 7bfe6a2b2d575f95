//! Receives the keys from the parser of a format: applies `--from` and the prefixes, checks the limits, and sends chunks.

use std::time::Duration;

use annulus_command::output;
use annulus_types::key::{Key, MAX_VALUE_BYTES};
use bytes::Bytes;
use tokio::sync::mpsc::Sender;

use super::notes::{Note, Notes};
use crate::args::{ImportFormat, Leases};

/// The thread passes on keys together, up to this size.
pub(super) const CHUNK_BYTES: usize = 64 * 1024;

/// The arguments that select and rename keys.
#[derive(Debug, Clone, Default)]
pub(super) struct Options {
    /// Number of the first item that is imported.
    pub(super) from: u64,
    pub(super) strip_prefix: Vec<u8>,
    pub(super) prefix: Vec<u8>,
    pub(super) hidden: bool,
    pub(super) allows_partial: bool,
    pub(super) allows_empty: bool,
    pub(super) leases: Option<Leases>,
    pub(super) drops_flags: bool,
    /// Whether only the completeness of the input is checked.
    pub(super) skips_items: bool,
    /// The limit of the store. With `None`, the sizes of keys and values are left for the store to check.
    pub(super) max_value_bytes: Option<usize>,
}

/// A key to write.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Entry {
    pub(super) key: Bytes,
    pub(super) value: Bytes,
    pub(super) ttl: Option<Duration>,
}

impl Entry {
    /// A key that does not expire.
    pub(super) fn new(key: Vec<u8>, value: Vec<u8>) -> Self {
        Self { key: key.into(), value: value.into(), ttl: None }
    }
}

/// A line, an entry of a list or a file. After an invalid item, the input continues.
#[derive(Debug)]
pub(super) struct Item {
    pub(super) number: u64,
    /// An error starts with the place of the item.
    pub(super) entry: Result<Entry, String>,
}

/// What the thread sends.
pub(super) enum Message {
    Items(Vec<Item>),
    /// The warnings, and the reason if the rest of the input is missing or can't be read.
    End(Notes, Result<(), String>),
}

/// The name of the items that `--from` counts.
pub(super) fn unit(format: ImportFormat) -> &'static str {
    match format {
        ImportFormat::Annulus => "line",
        ImportFormat::Consul | ImportFormat::Etcd => "entry",
        ImportFormat::Folder => "file",
    }
}

/// The sending end. Its methods block, and fail when the import has stopped.
pub(super) struct Sink {
    pub(super) options: Options,
    pub(super) notes: Notes,
    format: ImportFormat,
    is_utf16: bool,
    sender: Sender<Message>,
    chunk: Vec<Item>,
    chunk_bytes: usize,
    has_items: bool,
}

impl Sink {
    pub(super) fn new(options: Options, format: ImportFormat, is_utf16: bool, sender: Sender<Message>) -> Self {
        Self {
            options,
            notes: Notes::default(),
            format,
            is_utf16,
            sender,
            chunk: Vec::new(),
            chunk_bytes: 0,
            has_items: false,
        }
    }

    /// Adds an item, unless it precedes `--from`. Only then does `parse` run.
    pub(super) fn add(
        &mut self,
        number: u64,
        parse: impl FnOnce(&mut Notes) -> Result<Entry, String>,
    ) -> Result<(), String> {
        self.has_items = true;
        if number < self.options.from || self.options.skips_items {
            return Ok(());
        }
        let Some(entry) = parse(&mut self.notes).and_then(|entry| self.convert(number, entry)).transpose() else {
            return Ok(());
        };
        self.chunk_bytes +=
            size_of::<Item>() + entry.as_ref().map_or_else(String::len, |it| it.key.len() + it.value.len());
        self.chunk.push(Item { number, entry });
        if self.chunk_bytes >= CHUNK_BYTES { self.flush() } else { Ok(()) }
    }

    /// Counts an item that the user has chosen to skip.
    pub(super) fn skip(&mut self, note: Note, name: &[u8]) {
        self.has_items = true;
        self.notes.count(note, name);
    }

    /// Renames a key, and checks the limits. Returns `None` for a key that is skipped.
    fn convert(&mut self, number: u64, entry: Entry) -> Result<Option<Entry>, String> {
        let is_beyond_ascii = |bytes: &[u8]| !bytes.is_ascii() && str::from_utf8(bytes).is_ok();
        let has_changeable_text = || match self.format {
            ImportFormat::Annulus => is_beyond_ascii(&entry.key) || is_beyond_ascii(&entry.value),
            ImportFormat::Consul => is_beyond_ascii(&entry.key),
            ImportFormat::Etcd | ImportFormat::Folder => false,
        };
        if self.is_utf16 && has_changeable_text() {
            self.notes.count(Note::NotAscii, &entry.key);
        }
        let Options { strip_prefix, prefix, max_value_bytes, .. } = &self.options;
        let invalid = |reason: &str| format!("{}: {reason}", place(self.format, number, &entry.key));
        let Some(rest) = entry.key.strip_prefix(&strip_prefix[..]) else {
            return Err(invalid(&format!(
                "the key does not start with `{}` (--strip-prefix)",
                output::name(strip_prefix)
            )));
        };
        let key = Bytes::from([prefix, rest].concat());
        // Consul has an empty key for each folder that was created in its web interface.
        if key.is_empty() && !strip_prefix.is_empty() && entry.value.is_empty() {
            self.notes.count(Note::PrefixItself, &entry.key);
            return Ok(None);
        }
        if let Some(max_bytes) = *max_value_bytes {
            Key::new(key.clone()).map_err(|error| invalid(&error.to_string()))?;
            if entry.value.len() > max_bytes {
                return Err(invalid(&too_large(entry.value.len() as u64, max_bytes)));
            }
        }
        Ok(Some(Entry { key, ..entry }))
    }

    /// Sends the items that have been added.
    pub(super) fn flush(&mut self) -> Result<(), String> {
        if self.chunk.is_empty() {
            return Ok(());
        }
        self.chunk_bytes = 0;
        let items = Message::Items(std::mem::take(&mut self.chunk));
        self.sender.blocking_send(items).map_err(|_| "the import has stopped".to_owned())
    }

    /// Ends the input. `last` is the number of its last item.
    pub(super) fn finish(mut self, last: Result<u64, String>) {
        let from = self.options.from;
        let result = self.flush().and(last).and_then(|last| match self.format {
            _ if !self.has_items && !self.options.allows_empty => Err(no_keys(self.format)),
            _ if from == 1 || from <= last => Ok(()),
            ImportFormat::Annulus => Err(format!("--from {from}: the file has only {last} lines")),
            format => Err(format!("--from {from}: the last {} has the number {last}", unit(format))),
        });
        // If the import has stopped, it has reported its own reason.
        let _ = self.sender.blocking_send(Message::End(self.notes, result));
    }
}

fn no_keys(format: ImportFormat) -> String {
    let cause = match format {
        ImportFormat::Annulus => "check that the command that wrote it has succeeded",
        ImportFormat::Consul => "check the prefix, and the token, without which Consul hides keys",
        ImportFormat::Etcd => "check the prefix, and whether the keys are in etcd's API v2",
        ImportFormat::Folder => "check the path",
    };
    format!("the input has no keys; {cause}, or add --allow-empty")
}

/// Names an item in an error, such as "entry 7 (`a/b`)".
pub(super) fn place(format: ImportFormat, number: u64, key: &[u8]) -> String {
    const MAX_SHOWN_BYTES: usize = 200;
    let cut = if key.len() > MAX_SHOWN_BYTES { "…" } else { "" };
    format!("{} {number} (`{}{cut}`)", unit(format), output::name(&key[..key.len().min(MAX_SHOWN_BYTES)]))
}

/// The reason why a value can't be imported.
pub(super) fn too_large(bytes: u64, max_bytes: usize) -> String {
    let remedy = if bytes > MAX_VALUE_BYTES as u64 { "" } else { "; the setting `max_value_bytes` raises the limit" };
    format!("the value has {bytes} bytes, and the store accepts at most {max_bytes}{remedy}")
}
