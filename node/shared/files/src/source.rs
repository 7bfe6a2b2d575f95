//! Reads text from a file or from standard input.

use std::fs::{self, File};
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use annulus_types::quantity::readable;

use crate::mistake::Mistake;
use crate::text::decode;

/// An error while reading or parsing a file.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("`{}` can't be read: {source}", path.display())]
    Read { path: PathBuf, source: io::Error },
    /// The size of a stream is unknown.
    #[error("`{}` has {}more than {}", path.display(), size_prefix(*bytes), readable(*max_bytes))]
    TooLarge { path: PathBuf, bytes: Option<u64>, max_bytes: u64 },
    /// The content is invalid.
    #[error("{}:{}:{}: {}", path.display(), mistake.line, mistake.column, mistake.reason)]
    Mistake { path: PathBuf, mistake: Mistake },
}

impl Error {
    /// Attaches the path of the file to a [`Mistake`].
    pub fn mistake(path: &Path, mistake: Mistake) -> Self {
        Self::Mistake { path: name(path), mistake }
    }
}

/// Reads the text of a file, or of standard input if the path is `-`.
///
/// # Errors
///
/// The file can't be read, is larger than `max_bytes`, or is not text.
pub fn load(path: &Path, max_bytes: u64) -> Result<String, Error> {
    let mut bytes = Vec::new();
    let read = match path == Path::new("-") {
        true => io::stdin().lock().take(max_bytes + 1).read_to_end(&mut bytes),
        false => File::open(path).and_then(|file| file.take(max_bytes + 1).read_to_end(&mut bytes)),
    };
    read.map_err(|source| Error::Read { path: name(path), source })?;
    if bytes.len() as u64 > max_bytes {
        let metadata = fs::metadata(path).ok().filter(|_| path != Path::new("-"));
        let bytes = metadata.map(|metadata| metadata.len()).filter(|bytes| *bytes > max_bytes);
        return Err(Error::TooLarge { path: name(path), bytes, max_bytes });
    }
    decode(&bytes).map(|text| text.into_owned()).map_err(|mistake| Error::mistake(path, mistake))
}

fn size_prefix(bytes: Option<u64>) -> String {
    bytes.map(|bytes| format!("{}, which is ", readable(bytes))).unwrap_or_default()
}

/// The name of a file in messages.
fn name(path: &Path) -> PathBuf {
    if path == Path::new("-") { PathBuf::from("stdin") } else { path.to_owned() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_name_the_file() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("cluster.yaml");
        let error = |max_bytes| load(&path, max_bytes).unwrap_err().to_string();
        assert!(error(9).contains("cluster.yaml` can't be read: No such file"), "{}", error(9));
        fs::write(&path, b"a\n\xFF\n").unwrap();
        assert!(error(9).contains("cluster.yaml:2:1: the byte 0xFF"), "{}", error(9));
        assert!(error(3).contains("has 4 bytes, which is more than 3 bytes"), "{}", error(3));
        fs::write(&path, b"\xEF\xBB\xBFa\r\n").unwrap();
        assert_eq!(load(&path, 9).unwrap(), "a\r\n");
        // This file reports no size and never ends.
        assert!(matches!(load(Path::new("/dev/zero"), 9), Err(Error::TooLarge { bytes: None, .. })));
    }
}
