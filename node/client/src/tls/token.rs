//! A bearer token, and the file that it is renewed from. No error or `Debug` output contains it.

use std::fmt;
use std::fs::File;
use std::io::Read;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use http::HeaderValue;
use tokio::time::Instant;

use crate::error::{Error, invalid};
use crate::text::without_bom;

const CHECK_INTERVAL: Duration = Duration::from_secs(1);
const MAX_BYTES: usize = 16 * 1024;

#[derive(Clone)]
pub(crate) enum Source {
    Text(String),
    File(PathBuf),
}

#[derive(Debug)]
pub(super) struct Token {
    /// Only a regular file: a pipe can be read only once.
    file: Option<PathBuf>,
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    header: HeaderValue,
    checked_at: Instant,
    is_failing: bool,
}

impl Token {
    pub(super) fn new(source: Source) -> Result<Self, Error> {
        let (header, file) = match source {
            Source::Text(text) => (bearer(text.as_bytes()).map_err(|reason| invalid("token", "…", reason))?, None),
            Source::File(path) => (read(&path)?, path.is_file().then_some(path)),
        };
        Ok(Self { file, state: Mutex::new(State { header, checked_at: Instant::now(), is_failing: false }) })
    }

    /// The value of `Authorization`.
    pub(super) fn header(&self) -> HeaderValue {
        self.read_within(CHECK_INTERVAL)
    }

    /// Reads the file now. Returns its token if it is not the rejected one.
    pub(super) fn newer_than(&self, rejected: &HeaderValue) -> Option<HeaderValue> {
        Some(self.read_within(Duration::ZERO)).filter(|header| header != rejected)
    }

    fn read_within(&self, max_age: Duration) -> HeaderValue {
        let mut state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(path) = self.file.as_ref().filter(|_| state.checked_at.elapsed() >= max_age) {
            state.checked_at = Instant::now();
            match read(path) {
                Ok(header) => (state.header, state.is_failing) = (header, false),
                Err(_) if state.is_failing => {}
                Err(error) => {
                    state.is_failing = true;
                    tracing::warn!(%error, "the token can't be renewed; the previous one stays in use");
                }
            }
        }
        state.header.clone()
    }
}

fn read(path: &Path) -> Result<HeaderValue, Error> {
    let failed = |reason: &str| invalid("token file", &path.display().to_string(), reason);
    let mut bytes = Vec::new();
    let read = File::open(path).and_then(|file| file.take(MAX_BYTES as u64 + 1).read_to_end(&mut bytes));
    read.map_err(|error| match resembles_token(path) {
        true => invalid("token file", "…", &format!("{error}; name a file, not the token itself")),
        false => failed(&error.to_string()),
    })?;
    bearer(&bytes).map_err(failed)
}

fn resembles_token(path: &Path) -> bool {
    path.as_os_str().len() >= 32 && path.components().count() == 1
}

fn bearer(text: &[u8]) -> Result<HeaderValue, &'static str> {
    let token = without_bom(text).trim_ascii();
    if token.is_empty() {
        return Err("it is empty");
    }
    if text.len() > MAX_BYTES || !token.iter().all(u8::is_ascii_graphic) {
        return Err("a token is one line of at most 16 KiB of ASCII characters, without spaces");
    }
    let mut header = HeaderValue::try_from([b"Bearer ", token].concat()).expect("visible ASCII");
    header.set_sensitive(true);
    Ok(header)
}

impl fmt::Debug for Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Text(_) => f.write_str("Text(..)"),
            Self::File(path) => f.debug_tuple("File").field(path).finish(),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn a_token_that_is_given_as_a_path_is_not_shown() {
        let error = Token::new(Source::File("secret".repeat(6).into())).unwrap_err();
        assert!(!error.to_string().contains("secret"), "{error}");
    }

    #[tokio::test(start_paused = true)]
    async fn a_changed_file_replaces_the_token_unless_it_is_invalid() {
        let file = tempfile::NamedTempFile::new().unwrap();
        fs::write(&file, "\u{feff}first\r\n").unwrap();
        let token = Token::new(Source::File(file.path().into())).unwrap();
        assert_eq!(token.header(), "Bearer first");
        for content in ["second\n", "", "two\nlines", &"x".repeat(MAX_BYTES + 1)] {
            fs::write(&file, content).unwrap();
            tokio::time::advance(CHECK_INTERVAL).await;
            assert_eq!(token.header(), "Bearer second");
        }
        drop(file);
        assert_eq!(token.newer_than(&token.header()), None);
    }
}
