//! A folder with pairs of files, `NAME.crt` and `NAME.key`.

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use annulus_command::exit::Failure;
use annulus_tls::issue::Pair;

use crate::staged_file::{PRIVATE, PUBLIC, StagedFile};

/// The certificate folder, locked so that concurrent commands do not create two CAs.
pub(super) struct Folder {
    path: PathBuf,
    _lock: File,
}

impl Folder {
    /// Creates the folder if it is missing, and waits for its lock.
    pub(super) fn lock(path: &Path) -> Result<Self, Failure> {
        let failed =
            |error: io::Error| Failure::system(format!("the folder `{}` can't be used", path.display()), &error);
        fs::create_dir_all(path).map_err(failed)?;
        let lock = File::options().append(true).create(true).open(path.join(".lock")).map_err(failed)?;
        lock.lock().map_err(failed)?;
        Ok(Self { path: path.to_owned(), _lock: lock })
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    /// `None` if both files are missing. If only one is missing, its text is empty.
    pub(super) fn read(&self, name: &str) -> Result<Option<Pair>, Failure> {
        let [certificate, key] = self.files(name).map(|path| match fs::read(&path) {
            Ok(bytes) => Ok(Some(String::from_utf8_lossy(&bytes).into_owned())),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            Err(error) => Err(Failure::system(format!("`{}` can't be read", path.display()), &error)),
        });
        Ok(match (certificate?, key?) {
            (None, None) => None,
            (certificate, key) => {
                Some(Pair { certificate: certificate.unwrap_or_default(), key: key.unwrap_or_default() })
            }
        })
    }

    pub(super) fn write(&self, name: &str, pair: &Pair) -> Result<(), Failure> {
        let [certificate, key] = self.files(name);
        let certificate = StagedFile::write(&certificate, &pair.certificate, PUBLIC)?;
        StagedFile::write(&key, &pair.key, PRIVATE)?.commit()?;
        certificate.commit()
    }

    fn files(&self, name: &str) -> [PathBuf; 2] {
        ["crt", "key"].map(|extension| self.path.join(format!("{name}.{extension}")))
    }
}
