//! `annulus export`: keys as lines of JSON.
//!
//! ```text
//! {"key":"session/7","value":"x","version":12,"ttl_ms":29500}
//! ```
//!
//! Only one page is kept in memory, so the number of keys is unlimited. Each page is a consistent snapshot, but the
//! export as a whole is one only for a keyspace.

use std::fs::{File, OpenOptions};
use std::io::{self, BufRead, BufReader, BufWriter, Read, Seek, SeekFrom, Write};
use std::path::Path;
use std::time::Duration;

use annulus_client::{Entry, Pages, Scan};
use annulus_command::exit::Failure;
use annulus_command::output::{self, insert_bytes, keys};
use annulus_command::{eprintln, input};
use serde::Deserialize;
use serde::de::IgnoredAny;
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
    let args::Export { prefix, source, file, resume, connect } = arguments;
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
    let last = if let Target::Continued(_, last) = &target { last.as_deref() } else { None };
    last.inspect(|last| eprintln!("annulus: resuming after `{}`", output::name(last)));
    let mut pages = if let Some(keyspace) = keyspace {
        Origin::Keyspace(Box::new(Snapshot::start(keyspace, &connect, &source, &prefix, last, PAGE).await?))
    } else {
        let scan = Scan { prefix: prefix.into(), limit: Some(PAGE), values: true, ..Scan::default() };
        Origin::Keys(Box::new(last.into_iter().fold(connect.client()?.pages(scan), Pages::start_at)))
    };
    let mut count = 0;
    let written = tokio::select! {
        written = write(&mut pages, &mut target, &mut count) => written,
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

async fn write(pages: &mut Origin, target: &mut Target<'_>, count: &mut u64) -> Result<(), Failure> {
    while let Some(page) = pages.next().await? {
        // The file is created when the store has responded, so that a failed export leaves none.
        let (out, last) = target.open()?;
        let mut out = BufWriter::new(out);
        for entry in page.iter().filter(|entry| last != Some(&entry.key[..])) {
            writeln!(out, "{}", line(entry))?;
            *count += 1;
        }
        out.flush()?;
    }
    Ok(())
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
    /// A file, and the key of its last line.
    Continued(File, Option<Vec<u8>>),
}

/// The writer, and the last key that the file already contains.
type Opened<'a> = (Box<dyn Write + 'a>, Option<&'a [u8]>);

impl<'a> Target<'a> {
    /// Continues an export. Removes an incomplete last line.
    fn continued(path: &'a Path, prefix: &[u8]) -> Result<Self, Failure> {
        if !path.exists() {
            return Ok(Self::New(path));
        }
        let failed = |error: &io::Error| Failure::system(format!("`{}` can't be continued", path.display()), error);
        let mut file = OpenOptions::new().read(true).write(true).open(path).map_err(|error| failed(&error))?;
        let last = complete(&mut file).map_err(|error| failed(&error))?;
        if last.as_ref().is_some_and(|last| !last.starts_with(prefix)) {
            let detail = format!("`{}` is an export of other keys. Nothing was changed.", path.display());
            return Err(Failure::Usage(detail));
        }
        Ok(Self::Continued(file, last))
    }

    fn open(&mut self) -> Result<Opened<'_>, Failure> {
        if let Self::New(path) = self {
            let file = OpenOptions::new().write(true).create(true).truncate(false).open(&**path);
            let failed = |error| Failure::system(format!("`{}` can't be written", path.display()), &error);
            *self = Self::Continued(file.map_err(failed)?, None);
        }
        Ok(match self {
            Self::Continued(file, last) => (Box::new(file), last.as_deref()),
            _ => (Box::new(io::stdout().lock()), None),
        })
    }
}

/// Cuts an incomplete last line off an export, and moves to its end. Returns the key of the last complete line.
fn complete(file: &mut File) -> io::Result<Option<Vec<u8>>> {
    let (mut end, mut last) = (0, None);
    let mut reader = BufReader::new(&*file);
    let mut text = Vec::new();
    loop {
        text.clear();
        let read = reader.by_ref().take(MAX_LINE_BYTES).read_until(b'\n', &mut text)?;
        let Some(complete) = text.strip_suffix(b"\n") else { break };
        let key = serde_json::from_slice::<Line>(strip_bom(complete)).ok().and_then(|line| line.key());
        last = Some(key.ok_or_else(not_an_export)?);
        end += read as u64;
    }
    let rest = strip_bom(&text);
    if !LINE_PREFIXES.iter().any(|beginning| rest.starts_with(beginning) || beginning.starts_with(rest)) {
        return Err(not_an_export());
    }
    file.set_len(end)?;
    file.seek(SeekFrom::End(0))?;
    Ok(last)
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
            let mut target = Target::continued(&path, b"p/").unwrap_or_else(|failure| panic!("{failure}"));
            let (mut out, last) = target.open().unwrap_or_else(|failure| panic!("{failure}"));
            assert_eq!(last, Some(&b"p/b"[..]));
            out.write_all(b"next").unwrap();
            drop(out);
            assert_eq!(fs::read_to_string(&path).unwrap(), format!("{COMPLETE}next"));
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
