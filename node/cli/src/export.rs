//! `annulus export`: keys as lines of JSON.
//!
//! ```text
//! {"key":"session/7","mark":"start","value":"x","version":12,"ttl_ms":29500}
//! {"key":"session/8","value":"y","version":15}
//! {"key":"session/9","mark":{"end":3},"value":"z","version":9}
//! ```
//!
//! Only one page is kept in memory, so the number of keys is unlimited. The marks show an import whether the file is complete. They are fields,
//! because programs expect a key in each line. An export of one key has none.

use std::fs::{File, OpenOptions};
use std::io::{self, BufRead, BufReader, BufWriter, Read, Seek, SeekFrom, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;
use std::time::Duration;

use annulus_client::{Entry, Pages, Scan};
use annulus_command::exit::Failure;
use annulus_command::output::{self, insert_bytes, keys};
use annulus_command::{eprintln, input};
use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::args;
use crate::interrupt::{INTERRUPTED, signalled};
use crate::key_output::{insert_ttl, object};
use crate::keyspace_data::{self, Snapshot};

/// Maximum keys per page. Large values make pages shorter.
const PAGE: u32 = 1000;
/// Longest line: a value of 8 MiB and its key, each byte written as `\u00XX`.
pub(crate) const MAX_LINE_BYTES: u64 = 50 << 20;
/// Every line of an export starts with one of these.
const LINE_PREFIXES: [&[u8]; 2] = [b"{\"key\":\"", b"{\"key_base64\":\""];

/// Writes keys as lines of JSON.
pub(crate) async fn export(arguments: args::Export) -> Result<(), Failure> {
    let args::Export { prefix, source, file, resume, no_snapshot, connect } = arguments;
    let keyspace = keyspace_data::selected(&source, false, "scan URL --values")?;
    if resume && keyspace.is_some() && source.revision.is_none() {
        return Err(Failure::Usage(
            "with --keyspace, --resume needs the --revision that the interrupted export has printed. Nothing was changed.".to_owned(),
        ));
    }
    let prefix = input::name(&prefix);
    let path = file.as_deref().filter(|path| *path != Path::new("-"));
    let mut target = match path {
        None => Target::Stdout,
        Some(path) if resume => Target::continued(path, &prefix)?,
        // A device such as /dev/null is not an earlier export.
        Some(path) if path.is_file() => {
            return Err(Failure::Usage(format!(
                "`{}` exists. Add --resume to continue that export, or choose another name.",
                path.display()
            )));
        }
        Some(path) => Target::New(path),
    };
    if let Target::Continued(_, earlier) = &mut target {
        match &earlier.last {
            Some(_) if earlier.is_complete => {
                eprintln!("annulus: the export is complete already. Nothing was changed.");
                return Ok(());
            }
            Some((last, _)) if no_snapshot || keyspace.is_some() => {
                eprintln!("annulus: resuming after `{}`", output::name(last));
            }
            Some(_) => {
                eprintln!(
                    "annulus: starting again, so that the export is one snapshot; --no-snapshot continues it instead"
                );
                *earlier = Earlier::default();
            }
            None => {}
        }
    }
    let last = if let Target::Continued(_, earlier) = &target { earlier.key() } else { None };
    let mut pages = if let Some(keyspace) = keyspace {
        Origin::Keyspace(Box::new(Snapshot::start(keyspace, &connect, &source, &prefix, last, PAGE).await?))
    } else {
        let scan = Scan { prefix: prefix.into(), limit: Some(PAGE), values: true, ..Scan::default() };
        let pages = last.into_iter().fold(connect.client()?.pages(scan), Pages::start_at);
        Origin::Keys(Box::new(if no_snapshot { pages.without_snapshot() } else { pages }))
    };
    let mut count = 0;
    let written = tokio::select! {
        written = write(&mut pages, target, &mut count) => written,
        () = signalled() => {
            let revision = if keyspace.is_some() { " and the --revision above" } else { "" };
            let remedy = if path.is_some() { format!(". Add --resume{revision} to continue.") } else { String::new() };
            eprintln!("annulus: interrupted after {}{remedy}", keys(count));
            return Err(Failure::Code(INTERRUPTED));
        }
    };
    written?;
    eprintln!("annulus: exported {}", keys(count));
    Ok(())
}

enum Origin {
    Keys(Box<Pages>),
    Keyspace(Box<Snapshot>),
}

impl Origin {
    async fn next(&mut self) -> Result<Option<Vec<Entry>>, Failure> {
        match self {
            Self::Keys(pages) => Ok(pages.next().await?.map(|page| page.entries)),
            Self::Keyspace(snapshot) => snapshot.next().await,
        }
    }
}

/// Each line waits for the next key, because the last one needs a mark.
async fn write(pages: &mut Origin, target: Target<'_>, count: &mut u64) -> Result<(), Failure> {
    // The file is created or cut when the store has responded, so that a failed export changes nothing.
    let mut page = pages.next().await?;
    let (out, earlier) = target.open()?;
    let (mut out, mut has_start) = (BufWriter::new(out), earlier.has_start);
    let (last_key, mut waiting) = earlier.last.unzip();
    let mut lines = earlier.lines;
    let mut put = |mut line: Value, is_last: bool, out: &mut BufWriter<_>| {
        lines += 1;
        let is_first = lines == 1;
        has_start = if is_first { !is_last } else { has_start };
        line.as_object_mut().and_then(|fields| fields.remove("mark"));
        if has_start && (is_first || is_last) {
            line["mark"] = json!(if is_first { Mark::Start } else { Mark::End(lines) });
        }
        writeln!(out, "{line}")
    };
    while let Some(entries) = page {
        for entry in entries.iter().filter(|entry| last_key.as_deref() != Some(&entry.key[..])) {
            waiting.replace(line(entry)).map(|line| put(line, false, &mut out)).transpose()?;
            *count += 1;
        }
        out.flush()?;
        page = pages.next().await?;
    }
    waiting.map(|line| put(line, true, &mut out)).transpose()?;
    Ok(out.flush()?)
}

fn line(entry: &Entry) -> Value {
    let mut object = object(&entry.key, [("version", json!(entry.version.0))]);
    insert_bytes(&mut object, "value", entry.value.as_deref().unwrap_or_default());
    insert_ttl(&mut object, entry.ttl);
    Value::Object(object)
}

/// Destination of an export.
enum Target<'a> {
    Stdout,
    /// A file that does not exist yet.
    New(&'a Path),
    Continued(File, Earlier),
}

/// The content of an interrupted export.
#[derive(Debug, Default)]
struct Earlier {
    /// Size of the lines before the last complete one, which is written again.
    bytes: u64,
    /// Number of these lines.
    lines: u64,
    /// The key and the content of the last complete line.
    last: Option<(Vec<u8>, Value)>,
    has_start: bool,
    is_complete: bool,
}

impl Earlier {
    fn key(&self) -> Option<&[u8]> {
        self.last.as_ref().map(|(key, _)| &key[..])
    }
}

impl<'a> Target<'a> {
    fn continued(path: &'a Path, prefix: &[u8]) -> Result<Self, Failure> {
        if !path.exists() {
            return Ok(Self::New(path));
        }
        let failed = |error: &io::Error| Failure::system(format!("`{}` can't be continued", path.display()), error);
        let file = OpenOptions::new().read(true).write(true).open(path).map_err(|error| failed(&error))?;
        let earlier = read_earlier(&file).map_err(|error| failed(&error))?;
        if earlier.key().is_some_and(|last| !last.starts_with(prefix)) {
            let detail = format!("`{}` is an export of other keys. Nothing was changed.", path.display());
            return Err(Failure::Usage(detail));
        }
        Ok(Self::Continued(file, earlier))
    }

    fn open(self) -> Result<(Box<dyn Write>, Earlier), Failure> {
        Ok(match self {
            Self::Stdout => (Box::new(io::stdout().lock()), Earlier::default()),
            Self::New(path) => {
                let file = OpenOptions::new().write(true).create(true).truncate(false).mode(0o600).open(path);
                let failed = |error| Failure::system(format!("`{}` can't be written", path.display()), &error);
                (Box::new(file.map_err(failed)?), Earlier::default())
            }
            Self::Continued(mut file, earlier) => {
                file.set_len(earlier.bytes)?;
                file.seek(SeekFrom::End(0))?;
                (Box::new(file), earlier)
            }
        })
    }
}

/// Reads an export, whose last line can be incomplete.
fn read_earlier(file: &File) -> io::Result<Earlier> {
    let (mut earlier, mut end) = (Earlier::default(), 0);
    let mut reader = BufReader::new(file);
    let (mut text, mut last) = (Vec::new(), None);
    loop {
        text.clear();
        let read = reader.by_ref().take(MAX_LINE_BYTES).read_until(b'\n', &mut text)?;
        let Some(complete) = text.strip_suffix(b"\n") else { break };
        let line: Line = serde_json::from_slice(strip_bom(complete)).map_err(|_| not_an_export())?;
        earlier.has_start |= line.mark == Some(Mark::Start);
        (earlier.is_complete, earlier.bytes) = (matches!(line.mark, Some(Mark::End(_))), end);
        earlier.lines += u64::from(last.is_some());
        last = Some((line.key().ok_or_else(not_an_export)?, strip_bom(complete).to_vec()));
        end += read as u64;
    }
    let rest = strip_bom(&text);
    if !LINE_PREFIXES.iter().any(|beginning| rest.starts_with(beginning) || beginning.starts_with(rest)) {
        return Err(not_an_export());
    }
    earlier.last = last.map(|(key, line)| serde_json::from_slice(&line).map(|line| (key, line))).transpose()?;
    Ok(earlier)
}

fn not_an_export() -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, "it is not an export")
}

/// Text without the byte order mark that some editors write.
pub(crate) fn strip_bom(text: &[u8]) -> &[u8] {
    text.strip_prefix(b"\xef\xbb\xbf").unwrap_or(text)
}

/// A line of an export.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Line {
    key: Option<String>,
    key_base64: Option<String>,
    value: Option<String>,
    value_base64: Option<String>,
    #[serde(default, deserialize_with = "annulus_types::not_null")]
    ttl_ms: Option<u64>,
    #[serde(rename = "version")]
    _version: Option<IgnoredAny>,
    pub(crate) mark: Option<Mark>,
}

/// The place of a line in an export with several keys.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Mark {
    Start,
    /// Has the number of keys.
    End(u64),
}

impl Line {
    pub(crate) fn key(&self) -> Option<Vec<u8>> {
        input::text_or_base64(self.key.as_deref(), self.key_base64.as_deref())
    }

    pub(crate) fn value(&self) -> Option<Vec<u8>> {
        input::text_or_base64(self.value.as_deref(), self.value_base64.as_deref())
    }

    pub(crate) fn ttl(&self) -> Option<Duration> {
        self.ttl_ms.map(|ttl_ms| Duration::from_millis(ttl_ms.max(1)))
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    const COMPLETE: &str = "{\"key\":\"p/a\",\"value\":\"1\"}\n{\"key\":\"p/b\",\"value\":\"2\"}\n";

    #[test]
    fn an_interrupted_export_continues_after_its_last_complete_line() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("export");
        for rest in ["", "{\"k", "{\"key\":\"c\",\"va"] {
            fs::write(&path, format!("{COMPLETE}{rest}")).unwrap();
            let target = Target::continued(&path, b"p/").unwrap_or_else(|failure| panic!("{failure}"));
            let (mut out, earlier) = target.open().unwrap_or_else(|failure| panic!("{failure}"));
            assert_eq!(earlier.key(), Some(&b"p/b"[..]));
            writeln!(out, "{}", earlier.last.unwrap().1).unwrap();
            drop(out);
            assert_eq!(fs::read_to_string(&path).unwrap(), COMPLETE);
        }
    }

    #[test]
    fn resuming_leaves_an_unrelated_file_unchanged() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("notes");
        for text in ["notes", "notes\n", "{\"important\":\"config\"}", COMPLETE] {
            fs::write(&path, text).unwrap();
            assert!(Target::continued(&path, b"q/").is_err(), "{text}");
            assert_eq!(fs::read_to_string(&path).unwrap(), text);
        }
    }

    #[test]
    fn a_line_is_read_as_it_was_written() {
        let entry = Entry {
            key: b"\xff".to_vec().into(),
            version: annulus_client::Version(3),
            value: Some("x".into()),
            ttl: Some(Duration::from_secs(5)),
        };
        let line: Line = serde_json::from_str(&line(&entry).to_string()).unwrap();
        assert_eq!((line.key().unwrap(), line.value().unwrap()), (b"\xff".to_vec(), b"x".to_vec()));
        assert_eq!(line.ttl(), entry.ttl);
    }
}
