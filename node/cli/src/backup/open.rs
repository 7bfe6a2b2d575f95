//! Opens the two ends of a backup: the admin port of a store, and the backup storage.

use std::io::Read;
use std::path::Path;

use annulus_backup::{Location, Repository, Target};
use annulus_backup_coordinator::Store;
use annulus_command::exit::Failure;
use annulus_command::time::Time;

use super::report::repository_failure;
use crate::args::{AdminConnect, Storage};

/// A larger key file is probably the wrong file.
const MAX_KEY_FILE_BYTES: u64 = 64 * 1024;

/// Connects to the admin ports in the arguments, or else to those that the endpoints report.
pub(super) async fn store(AdminConnect { admin, connect }: &AdminConnect) -> Result<Store, Failure> {
    let (client, admin) = if admin.is_empty() {
        let client = connect.client()?;
        let admin = client.admin().await?;
        (client, admin)
    } else {
        let client = connect.credentials.builder(admin).deadline(connect.timeout).build()?;
        let admin = client.admin_at(admin.iter().map(|address| address.trim()))?;
        (client, admin)
    };
    Ok(Store::connect(&client, admin, connect.timeout).await?)
}

/// Opens a repository that must exist.
pub(super) async fn repository(storage: &Storage) -> Result<Repository, Failure> {
    Repository::open(&location(storage)?).await.map_err(repository_failure)
}

/// Combines the URL with the key, and with the credentials in the environment.
pub(super) fn location(storage: &Storage) -> Result<Location, Failure> {
    let key = storage.key_file.as_deref().map(read_key).transpose()?;
    let variables =
        std::env::vars_os().filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?)));
    Location::new(&storage.url, variables, key.as_deref()).map_err(repository_failure)
}

fn read_key(path: &Path) -> Result<Vec<u8>, Failure> {
    let mut key = Vec::new();
    let read = std::fs::File::open(path).and_then(|file| file.take(MAX_KEY_FILE_BYTES + 1).read_to_end(&mut key));
    match read {
        Ok(bytes) if bytes as u64 <= MAX_KEY_FILE_BYTES => Ok(key),
        Ok(_) => {
            Err(Failure::Usage(format!("the key file `{}` has more than {MAX_KEY_FILE_BYTES} bytes", path.display())))
        }
        Err(error) => Err(Failure::Usage(format!("the key file `{}` can't be read: {error}", path.display()))),
    }
}

/// Returns the state that `--name` or `--time` selects. Reports the meaning of a relative or local time.
pub(super) fn target(name: Option<&str>, time: Option<&Time>) -> Target {
    match (name, time) {
        (Some(name), _) => Target::Name(name.to_owned()),
        (None, Some(time)) => {
            time.report();
            Target::Time(time.unix_ms())
        }
        (None, None) => Target::Latest,
    }
}
