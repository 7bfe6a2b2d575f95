//! The tar archive of a report, with a table of the sources that it has and lacks.

use std::fs::File;
use std::io::{self, BufWriter, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use annulus_command::exit::Failure;
use annulus_command::output;
use k8s_openapi::jiff::Timestamp;
use serde::Serialize;
use serde_json::Value;
use tar::{Builder, Header};

use crate::redact::redact;

/// An archive that is being written.
pub(crate) struct Archive {
    tar: Builder<BufWriter<File>>,
    /// Top-level folder inside the archive.
    folder: String,
    modified: u64,
    /// Name and size of each file.
    written: Vec<(String, usize)>,
    /// Name of each unreadable source, with the reason.
    missing: Vec<(String, String)>,
}

/// A file for the archive, or the reason why it is missing.
#[derive(Debug)]
pub(crate) enum Entry {
    File { name: String, content: Vec<u8> },
    Missing { name: String, why: String },
}

impl Entry {
    /// Creates an entry from the result of a read.
    pub(crate) fn of(name: impl Into<String>, read: Result<String, impl ToString>) -> Self {
        let name = name.into();
        match read {
            Ok(text) => Self::File { name, content: text.into_bytes() },
            Err(error) => Self::Missing { name, why: error.to_string() },
        }
    }

    /// Creates an entry with the redacted object as YAML.
    pub(crate) fn object(name: impl Into<String>, object: &impl Serialize) -> Self {
        let yaml = serde_json::to_value(object).map_err(|error| error.to_string()).and_then(|mut value: Value| {
            redact(&mut value);
            serde_yaml::to_string(&value).map_err(|error| error.to_string())
        });
        Self::of(name, yaml)
    }
}

impl Archive {
    /// Creates the file. Fails if it exists.
    pub(crate) fn create(path: &Path, folder: String, now: Timestamp) -> Result<Self, Failure> {
        let file = File::options().write(true).create_new(true).mode(0o600).open(path).map_err(|error| match error
            .kind()
        {
            io::ErrorKind::AlreadyExists => {
                Failure::Usage(format!("`{}` already exists; choose another file with --to", path.display()))
            }
            _ => Failure::system(format!("`{}` can't be created", path.display()), &error),
        })?;
        let modified = u64::try_from(now.as_second()).unwrap_or_default();
        let tar = Builder::new(BufWriter::new(file));
        Ok(Self { tar, folder, modified, written: Vec::new(), missing: Vec::new() })
    }

    /// Writes a file, or records that it is missing.
    pub(crate) fn add(&mut self, entry: Entry) -> io::Result<()> {
        match entry {
            Entry::File { name, content } => {
                self.append(&name, &content)?;
                self.written.push((name, content.len()));
            }
            Entry::Missing { name, why } => self.missing.push((name, why)),
        }
        Ok(())
    }

    fn append(&mut self, name: &str, content: &[u8]) -> io::Result<()> {
        let mut header = Header::new_gnu();
        header.set_size(content.len() as u64);
        header.set_mode(0o644);
        header.set_mtime(self.modified);
        self.tar.append_data(&mut header, format!("{}/{name}", self.folder), content)
    }

    /// Appends the table of contents, finishes the archive, and returns that table.
    pub(crate) fn close(&mut self) -> io::Result<Vec<String>> {
        let lines = contents(&self.written, &self.missing);
        let mut text = lines.join("\n");
        text.push('\n');
        self.append("contents.txt", text.as_bytes())?;
        self.tar.finish()?;
        self.tar.get_mut().flush()?;
        self.tar.get_ref().get_ref().sync_all()?;
        Ok(lines)
    }
}

/// Formats the table of contents.
fn contents(written: &[(String, usize)], missing: &[(String, String)]) -> Vec<String> {
    let rows: Vec<Vec<String>> =
        written.iter().map(|(name, bytes)| vec![format!("  {name}"), bytes.to_string()]).collect();
    let mut lines = output::table(&["included", "bytes"], &[1], &rows);
    if !missing.is_empty() {
        lines.push(String::new());
        lines.push("not included".to_owned());
        lines.extend(missing.iter().map(|(name, why)| format!("  {name}: {}", why.replace('\n', " "))));
    }
    lines.push(String::new());
    lines.push(PRIVACY_NOTE.to_owned());
    lines
}

const PRIVACY_NOTE: &str = "The archive contains no Secrets, and no values of environment variables unless their names start with \
 ANNULUS_. Logs are not redacted: review them before you share the archive.";

#[cfg(test)]
mod tests {
    use std::io::Read;

    use serde_json::json;

    use super::*;

    fn archive(path: &Path) -> Archive {
        Archive::create(path, "report".to_owned(), Timestamp::from_second(1_700_000_000).unwrap()).unwrap()
    }

    #[test]
    fn an_archive_contains_its_files_and_lists_missing_ones() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("report.tar");
        let mut archive = archive(&path);
        let secret = json!({"spec": {"env": [{"name": "A", "value": "hunter2"}]}});
        archive.add(Entry::object("pods.yaml", &secret)).unwrap();
        let long = format!("members/{}/node.log", "x".repeat(120));
        archive.add(Entry::of(long.clone(), Ok::<_, String>("line\n".to_owned()))).unwrap();
        archive.add(Entry::of("nodes.yaml", Err("forbidden:\nnodes"))).unwrap();
        let lines = archive.close().unwrap();
        assert!(lines.contains(&"  nodes.yaml: forbidden: nodes".to_owned()), "{lines:?}");
        drop(archive);

        let mut read = tar::Archive::new(File::open(&path).unwrap());
        let files: Vec<(String, String)> = read
            .entries()
            .unwrap()
            .map(|entry| {
                let mut entry = entry.unwrap();
                let mut text = String::new();
                entry.read_to_string(&mut text).unwrap();
                assert_eq!((entry.header().mode().unwrap(), entry.header().mtime().unwrap()), (0o644, 1_700_000_000));
                (entry.path().unwrap().display().to_string(), text)
            })
            .collect();
        let names: Vec<&str> = files.iter().map(|(name, _)| name.as_str()).collect();
        assert_eq!(names, ["report/pods.yaml", &format!("report/{long}"), "report/contents.txt"]);
        assert!(files[0].1.contains("left out") && !files[0].1.contains("hunter2"), "{files:?}");
        assert_eq!(files[1].1, "line\n");
        assert_eq!(files[2].1, format!("{}\n", lines.join("\n")));
    }

    #[test]
    fn an_existing_file_is_not_overwritten() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("report.tar");
        drop(archive(&path));
        let failure = Archive::create(&path, String::new(), Timestamp::UNIX_EPOCH).err().unwrap();
        assert!(matches!(&failure, Failure::Usage(message) if message.contains("--to")), "{failure}");
    }
}
