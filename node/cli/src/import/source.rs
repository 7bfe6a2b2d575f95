//! Opens the input, and reads it on a separate thread, because a read from a terminal or a pipe cannot be interrupted.

use std::fs::File;
use std::io::{self, Seek, SeekFrom};
use std::os::fd::AsFd;
use std::path::{Path, PathBuf};
use std::thread;

use annulus_command::exit::Failure;
use tokio::sync::mpsc::{Receiver, channel};
use tokio::task::spawn_blocking;

use super::notes::Notes;
use super::sink::{Item, Message, Options, Sink};
use super::text::{Text, unreadable};
use super::{consul, etcd, folder, lines};
use crate::args::ImportFormat;

/// The file, pipe or folder that the user has named.
pub(super) enum Source {
    Folder(PathBuf),
    /// `start` is the offset in a regular file, and `None` for a pipe.
    File {
        file: File,
        start: Option<u64>,
        format: Option<ImportFormat>,
    },
}

/// A source at its start, with a known format.
pub(super) enum Input {
    Folder(PathBuf),
    /// `is_named`: the format is from `--format`.
    Text {
        text: Text,
        is_named: bool,
    },
}

/// The receiving end of the thread.
pub(super) struct Reading {
    pub(super) format: ImportFormat,
    /// Number of the first item that is imported.
    pub(super) from: u64,
    /// Empty until the input has ended.
    pub(super) notes: Notes,
    messages: Receiver<Message>,
}

impl Source {
    /// `-` is stdin.
    pub(super) fn new(path: &Path, format: Option<ImportFormat>) -> Result<Self, Failure> {
        let failed = |error: io::Error| Failure::Usage(format!("`{}` can't be read: {error}", path.display()));
        let is_stdin = path.as_os_str() == "-";
        let file = if is_stdin { io::stdin().as_fd().try_clone_to_owned().map(File::from) } else { File::open(path) };
        let mut file = file.map_err(failed)?;
        let metadata = file.metadata().map_err(failed)?;
        let is_folder = metadata.is_dir() && !is_stdin;
        if format.is_some_and(|format| (format == ImportFormat::Folder) != is_folder) {
            let kind = if is_folder { "a folder" } else { "not a folder" };
            return Err(Failure::Usage(format!("`{}` is {kind}; correct or omit --format.", path.display())));
        }
        if is_folder {
            return Ok(Self::Folder(path.to_owned()));
        }
        let start = metadata.is_file().then(|| file.stream_position().ok()).flatten();
        Ok(Self::File { file, start, format })
    }

    /// Whether the source can be opened again, after a reading has ended.
    pub(super) fn can_repeat(&self) -> bool {
        !matches!(self, Self::File { start: None, .. })
    }

    pub(super) async fn open(&self) -> Result<Input, Failure> {
        let (file, start, format) = match self {
            Self::Folder(path) => return Ok(Input::Folder(path.clone())),
            Self::File { file, start, format } => (file.try_clone(), *start, *format),
        };
        let text = spawn_blocking(move || {
            let mut file = file.map_err(|error| unreadable(&error))?;
            if let Some(start) = start {
                file.seek(SeekFrom::Start(start)).map_err(|error| unreadable(&error))?;
            }
            Text::open(file, format)
        });
        match text.await.expect("the task does not panic") {
            Ok(text) => Ok(Input::Text { text, is_named: format.is_some() }),
            Err(reason) => Err(Failure::Usage(format!("{reason}. Nothing was imported."))),
        }
    }
}

impl Input {
    pub(super) fn format(&self) -> ImportFormat {
        match self {
            Self::Folder(_) => ImportFormat::Folder,
            Self::Text { text, .. } => text.format,
        }
    }

    /// Copies the rest of a pipe to a temporary file, which can be read twice. The file has no name, so nothing remains of it.
    pub(super) async fn into_file(self, format: Option<ImportFormat>) -> Result<Source, Failure> {
        let mut text = match self {
            Self::Folder(path) => return Ok(Source::Folder(path)),
            Self::Text { text, .. } => text,
        };
        let copying = spawn_blocking(move || {
            let mut file = tempfile::tempfile()?;
            io::copy(&mut text.reader, &mut file).map(|_| Source::File { file, start: Some(0), format })
        });
        copying.await.expect("the task does not panic").map_err(|error| {
            Failure::Usage(format!(
                "the input can't be copied to a temporary file: {error}; import a file, or set TMPDIR. Nothing was imported."
            ))
        })
    }

    /// Starts the thread.
    pub(super) fn read(self, options: Options) -> Reading {
        let (sender, messages) = channel(2);
        let (format, from) = (self.format(), options.from);
        let is_utf16 = matches!(&self, Self::Text { text, .. } if text.is_utf16);
        thread::spawn(move || {
            let mut sink = Sink::new(options, format, is_utf16, sender);
            let last = match self {
                Self::Folder(path) => folder::read(&path, &mut sink),
                Self::Text { mut text, is_named } => match format {
                    ImportFormat::Consul => consul::read(&mut text.reader, is_named, &mut sink),
                    ImportFormat::Etcd => etcd::read(&mut text.reader, is_named, &mut sink),
                    ImportFormat::Annulus | ImportFormat::Folder => lines::read(text.reader, &mut sink),
                },
            };
            sink.finish(last);
        });
        Reading { format, from, notes: Notes::default(), messages }
    }
}

impl Reading {
    /// Returns the next items, or `None` at the end. After an error, the rest of the input is unknown. Cancelling loses nothing.
    pub(super) async fn next(&mut self) -> Result<Option<Vec<Item>>, String> {
        match self.messages.recv().await.expect("the thread sends the end of the input") {
            Message::Items(items) => Ok(Some(items)),
            Message::End(notes, result) => {
                self.notes = notes;
                result.map(|()| None)
            }
        }
    }
}
