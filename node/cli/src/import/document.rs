//! Streaming of JSON that has all keys in one list, which may be on one line. Only one entry is in memory.

use std::cell::Cell;
use std::fmt;
use std::io::{self, BufReader, Read};
use std::marker::PhantomData;

use annulus_command::input;
use serde::de::{self, DeserializeOwned, DeserializeSeed, SeqAccess, Visitor};
use serde_json::de::IoRead;

use super::sink::CHUNK_BYTES;
use super::text::unreadable;
use crate::export::MAX_LINE_BYTES;

/// A parser that fails if an entry does not end.
pub(super) type Parser<'a> = serde_json::Deserializer<IoRead<BufReader<Limited<'a>>>>;

/// The position in the input.
#[derive(Debug, Default)]
pub(super) struct Progress {
    entries: Cell<u64>,
    bytes_since_entry: Cell<u64>,
}

/// A reader that limits the bytes between two entries.
pub(super) struct Limited<'a> {
    input: &'a mut dyn Read,
    progress: &'a Progress,
}

impl Read for Limited<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let Progress { entries, bytes_since_entry } = self.progress;
        if bytes_since_entry.get() > MAX_LINE_BYTES {
            return Err(io::Error::other(format!("entry {} has more than {MAX_LINE_BYTES} bytes", entries.get() + 1)));
        }
        self.input.read(buffer).inspect(|read| bytes_since_entry.update(|bytes| bytes + *read as u64))
    }
}

/// Calls `parse` for each document, because `>>` appends several to one file. Returns the number of entries.
///
/// `command` is the command that writes such documents.
pub(super) fn read(
    input: &mut dyn Read,
    command: &str,
    mut parse: impl FnMut(&mut Parser<'_>, &Progress) -> serde_json::Result<()>,
) -> Result<u64, String> {
    let progress = Progress::default();
    let reader = BufReader::with_capacity(CHUNK_BYTES, Limited { input, progress: &progress });
    let mut parser = serde_json::Deserializer::from_reader(reader);
    loop {
        parse(&mut parser, &progress).map_err(|error| explain(error, command, progress.entries.get()))?;
        match parser.end() {
            Ok(()) => return Ok(progress.entries.get()),
            Err(error) if error.is_io() => return Err(unreadable(&error.into())),
            Err(_) => {}
        }
    }
}

fn explain(error: serde_json::Error, command: &str, entries: u64) -> String {
    if error.is_io() {
        return unreadable(&error.into());
    }
    if error.is_eof() {
        let place = if entries == 0 { "before its first entry".to_owned() } else { format!("after entry {entries}") };
        return format!("the input is incomplete: it ends {place}; run `{command}` again");
    }
    let message = error.to_string();
    let reason = annulus_files::plain(message.rsplit_once(" at line ").map_or(&message, |(reason, _)| reason));
    format!("line {}, column {}: not the output of `{command}` ({reason})", error.line(), error.column().max(1))
}

/// A list, whose entries go to a function together with their numbers.
pub(super) struct List<'a, T, F> {
    progress: &'a Progress,
    each: F,
    entry: PhantomData<T>,
}

impl<'a, T, F: FnMut(u64, T) -> Result<(), String>> List<'a, T, F> {
    pub(super) fn new(progress: &'a Progress, each: F) -> Self {
        Self { progress, each, entry: PhantomData }
    }
}

impl<'de, T: DeserializeOwned, F: FnMut(u64, T) -> Result<(), String>> DeserializeSeed<'de> for List<'_, T, F> {
    type Value = ();

    fn deserialize<D: de::Deserializer<'de>>(self, deserializer: D) -> Result<(), D::Error> {
        deserializer.deserialize_seq(self)
    }
}

impl<'de, T: DeserializeOwned, F: FnMut(u64, T) -> Result<(), String>> Visitor<'de> for List<'_, T, F> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a list")
    }

    fn visit_seq<A: SeqAccess<'de>>(mut self, mut list: A) -> Result<(), A::Error> {
        while let Some(entry) = list.next_element()? {
            self.progress.bytes_since_entry.set(0);
            self.progress.entries.update(|entries| entries + 1);
            (self.each)(self.progress.entries.get(), entry).map_err(de::Error::custom)?;
        }
        Ok(())
    }
}

/// Decodes a field in base64. A missing field is empty.
pub(super) fn base64(text: Option<&str>) -> Option<Vec<u8>> {
    input::text_or_base64(None, Some(text.unwrap_or_default()))
}
