//! The folder of a dev store.
//!
//! - `dev.lock`: locked while `dev` runs. Contains its process id.
//! - `store.json`: the bootstrap request and the desired members. Written before either is sent, so that an interrupted
//!   bootstrap is repeated exactly and an interrupted membership change is resumed.
//! - `node-N/data`: a member's volume.
//! - `node-N/left-ID`: the volume of a removed member. It is never reused.
//! - `tls/`: the certificates and the administrator's token, with `--tls`.
//! - `dev.json`: process ids and addresses. Exists only while `dev` runs.

use std::fs::{self, File, TryLockError};
use std::io::{self, Read, Seek, Write};
use std::path::{Path, PathBuf};

use annulus_client::node::{Bootstrap, MemberSpec};
use annulus_command::exit::Failure;
use serde::{Deserialize, Serialize};

use crate::layout::{Layout, Place, number_of};

/// The format of `store.json`.
const FORMAT: u32 = 2;

/// A dev store's folder, locked.
#[derive(Debug)]
pub(crate) struct Folder {
    root: PathBuf,
    lock: File,
    was_killed: bool,
}

/// `store.json`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Store {
    format: u32,
    /// The first member's client port at the last start.
    pub(crate) client_port: u16,
    /// Zones, assigned to members round-robin.
    pub(crate) zones: Vec<String>,
    /// The request that created the store.
    pub(crate) bootstrap: Bootstrap,
    /// Desired members. Includes only those that `dev` runs.
    pub(crate) members: Vec<MemberSpec>,
    /// Members that are being removed. They keep running until they have left the map.
    pub(crate) leaving: Vec<MemberSpec>,
    /// Whether it requires TLS. Only written if it does, so that older releases can read the file of a plain store.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) tls: bool,
}

/// `store.json` in format 1: its members never changed.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct StoreV1 {
    #[serde(rename = "format")]
    _format: u32,
    client_port: u16,
    bootstrap: Bootstrap,
}

/// The field that all formats of `store.json` share.
#[derive(Debug, Deserialize)]
struct Format {
    format: u32,
}

/// `dev.json`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(crate) struct DevFile {
    pub(crate) members: Vec<DevMember>,
    /// Only with `--tls`, as are `token_file` and `client_url`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) ca: Option<PathBuf>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) token_file: Option<PathBuf>,
}

/// A member in `dev.json`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(crate) struct DevMember {
    pub(crate) name: String,
    pub(crate) id: String,
    /// `null` while the member is not running.
    pub(crate) pid: Option<u32>,
    pub(crate) client_address: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) client_url: Option<String>,
    pub(crate) admin_address: String,
    pub(crate) peer_address: String,
    pub(crate) data: PathBuf,
}

impl Folder {
    /// Creates the folder if necessary, and locks it.
    pub(crate) fn open(data: Option<PathBuf>) -> Result<Self, Failure> {
        let root = data
            .or_else(default_root)
            .ok_or_else(|| Failure::Usage("no home folder was found; choose a data folder with --data".into()))?;
        let failed =
            |error: io::Error| Failure::system(format!("the folder `{}` can't be used", root.display()), &error);
        fs::create_dir_all(&root).map_err(failed)?;
        let root = root.canonicalize().map_err(failed)?;
        let path = root.join("dev.lock");
        let failed = |error: io::Error| Failure::system(format!("`{}` can't be used", path.display()), &error);
        let mut lock =
            File::options().read(true).write(true).create(true).truncate(false).open(&path).map_err(failed)?;
        let mut holder = String::new();
        lock.read_to_string(&mut holder).map_err(failed)?;
        match lock.try_lock() {
            Ok(()) => {}
            Err(TryLockError::WouldBlock) => {
                let holder = holder.trim();
                return Err(Failure::Refused(format!(
                    "another `annulus dev` (process {holder}) is using `{}`.\n  Stop it, or start a second store with another \
                     --data and --client-port. `annulus members` changes the members of the running store.",
                    root.display()
                )));
            }
            Err(TryLockError::Error(error)) => return Err(failed(error)),
        }
        let folder = Self { root, lock, was_killed: !holder.trim().is_empty() };
        folder.write_lock(&format!("{}\n", std::process::id())).map_err(failed)?;
        folder.remove_dev();
        Ok(folder)
    }

    pub(crate) fn root(&self) -> &Path {
        &self.root
    }

    /// Returns whether the previous `dev` was killed. Its members may still be shutting down.
    pub(crate) fn was_killed(&self) -> bool {
        self.was_killed
    }

    /// Reads `store.json`. Returns `None` if no store has been created.
    pub(crate) fn store(&self) -> Result<Option<Store>, Failure> {
        let path = self.root.join("store.json");
        let text = match fs::read(&path) {
            Ok(text) => text,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(Failure::system(format!("`{}` can't be read", path.display()), &error)),
        };
        let broken = |reason: String| Failure::Refused(format!("`{}` can't be used: {reason}", path.display()));
        Store::read(&text).map(Some).map_err(broken)
    }

    /// Writes `store.json`.
    pub(crate) fn write_store(&self, store: &Store) -> Result<(), Failure> {
        self.replace("store.json", store)
    }

    /// Renames the volume of a removed member, which must never restart with its old identity.
    pub(crate) fn set_aside(&self, place: &Place, id: &str) -> Result<(), Failure> {
        let aside = place.data.with_file_name(format!("left-{id}"));
        match fs::rename(&place.data, &aside) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(Failure::system(
                format!("`{}` can't be moved to `{}`", place.data.display(), aside.display()),
                &error,
            )),
            _ => Ok(()),
        }
    }

    /// Writes `dev.json`.
    pub(crate) fn write_dev(&self, dev: &DevFile) -> Result<(), Failure> {
        self.replace("dev.json", dev)
    }

    /// Records a clean shutdown and unlocks the folder.
    pub(crate) fn close(self) {
        self.remove_dev();
        // If this fails, the next `dev` only waits briefly for the ports.
        let _ = self.write_lock("");
    }

    /// Removes `dev.json`, at shutdown or when a killed `dev` has left it behind.
    fn remove_dev(&self) {
        let _ = fs::remove_file(self.root.join("dev.json"));
    }

    /// Replaces a file atomically.
    fn replace(&self, name: &str, content: &impl Serialize) -> Result<(), Failure> {
        let (path, new) = (self.root.join(name), self.root.join(format!("{name}.new")));
        let write = || {
            let mut text = serde_json::to_vec_pretty(content)?;
            text.push(b'\n');
            let mut file = File::create(&new)?;
            file.write_all(&text)?;
            file.sync_all()?;
            fs::rename(&new, &path)
        };
        write().map_err(|error| Failure::system(format!("`{}` can't be written", path.display()), &error))
    }

    fn write_lock(&self, text: &str) -> io::Result<()> {
        let mut file = &self.lock;
        file.set_len(0)?;
        file.rewind()?;
        file.write_all(text.as_bytes())
    }
}

impl Store {
    /// Returns the record of a new store.
    pub(crate) fn new(client_port: u16, zones: Vec<String>, bootstrap: Bootstrap) -> Self {
        let members = bootstrap.members.clone();
        Self { format: FORMAT, client_port, zones, bootstrap, members, leaving: Vec::new(), tls: false }
    }

    fn read(text: &[u8]) -> Result<Self, String> {
        let to_text = |error: serde_json::Error| error.to_string();
        match serde_json::from_slice::<Format>(text).map_err(to_text)?.format {
            1 => {
                let one: StoreV1 = serde_json::from_slice(text).map_err(to_text)?;
                Ok(Self::new(one.client_port, Vec::new(), one.bootstrap))
            }
            FORMAT => serde_json::from_slice(text).map_err(to_text),
            other => Err(format!("it has format {other}, and this version supports 1 and {FORMAT}")),
        }
    }

    /// Returns the member named `node-NUMBER`.
    pub(crate) fn member(&self, number: u16) -> Option<&MemberSpec> {
        self.members.iter().chain(&self.leaving).find(|member| number_of(&member.name) == Some(number))
    }

    /// The numbers of all members whose processes a `dev` runs.
    pub(crate) fn numbers(&self) -> impl Iterator<Item = u16> {
        self.members.iter().chain(&self.leaving).filter_map(|member| number_of(&member.name))
    }

    /// Rejects a partition count that differs from the existing store's.
    pub(crate) fn check_partitions(&self, partitions: u32, root: &Path) -> Result<(), Failure> {
        if self.bootstrap.partitions == partitions {
            return Ok(());
        }
        Err(Failure::Refused(format!(
            "the store in `{}` has {} partitions, not {partitions}, and their number can't be changed.\n  Set `partitions` back, or \
             create a new store with a different --data.",
            root.display(),
            self.bootstrap.partitions
        )))
    }

    /// Rejects a start without `--tls` if the store requires TLS.
    pub(crate) fn check_tls(&self, tls: bool, root: &Path) -> Result<(), Failure> {
        if tls || !self.tls {
            return Ok(());
        }
        Err(Failure::Refused(format!(
            "the store in `{}` requires TLS, and that can't be reverted.\n  Start it with --tls, or create a plain store with another --data.",
            root.display()
        )))
    }

    /// Moves the members to the ports of `layout`. Leaves the bootstrap request unchanged, because a retry must be
    /// identical.
    pub(crate) fn move_to(&mut self, layout: &Layout) {
        self.client_port = layout.client_port;
        for member in self.members.iter_mut().chain(&mut self.leaving) {
            if let Some(place) = number_of(&member.name).map(|number| layout.place(number)) {
                member.client_address = place.client_address;
                member.peer_address = place.peer_address;
                member.admin_address = place.admin_address;
            }
        }
    }
}

/// Rejects a member count below the number of replicas.
pub(crate) fn check_members(members: u16, replicas: u32, root: &Path) -> Result<(), Failure> {
    if u32::from(members) < replicas {
        return Err(Failure::Refused(format!(
            "the store in `{}` has {replicas} replicas of each key, so it needs at least {replicas} members, but --members is \
             {members}.\n  Start it with all members and run `annulus members replicas {members}` first, or create a new store with \
             a different --data.",
            root.display()
        )));
    }
    Ok(())
}

fn default_root() -> Option<PathBuf> {
    Some(directories::ProjectDirs::from("", "", "annulus")?.data_dir().join("dev"))
}

/// Returns the default data folder of the cluster with this name.
pub(crate) fn cluster_root(name: &str) -> Option<PathBuf> {
    Some(default_root()?.with_file_name("clusters").join(name))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn bootstrap(members: usize) -> Bootstrap {
        let member = |number| MemberSpec {
            id: format!("{number:016x}"),
            name: format!("node-{number}"),
            zone: String::new(),
            weight: 100,
            client_address: "127.0.0.1:7070".into(),
            peer_address: "127.0.0.1:7270".into(),
            admin_address: "127.0.0.1:7170".into(),
        };
        let cluster = "00010203-0405-0607-0809-0a0b0c0d0e0f".into();
        Bootstrap { cluster, partitions: 128, replication_factor: 3, members: (1..=members).map(member).collect() }
    }

    #[test]
    fn a_second_dev_on_the_same_folder_is_rejected_with_the_first_pid() {
        let temporary = tempfile::tempdir().unwrap();
        let first = Folder::open(Some(temporary.path().into())).unwrap();
        assert!(!first.was_killed());
        let text = Folder::open(Some(temporary.path().into())).unwrap_err().to_string();
        assert!(text.contains(&format!("process {}", std::process::id())), "{text}");
        first.close();
        assert!(!Folder::open(Some(temporary.path().into())).unwrap().was_killed());
        // The previous `Folder` was dropped without `close`.
        assert!(Folder::open(Some(temporary.path().into())).unwrap().was_killed());
    }

    #[test]
    fn store_json_round_trips_and_incompatible_flags_are_rejected() {
        let temporary = tempfile::tempdir().unwrap();
        let folder = Folder::open(Some(temporary.path().into())).unwrap();
        assert_eq!(folder.store().unwrap(), None);
        let mut store = Store::new(7070, vec!["a".into(), "b".into()], bootstrap(4));
        store.leaving = store.members.split_off(3);
        folder.write_store(&store).unwrap();
        assert_eq!(folder.store().unwrap(), Some(store.clone()));
        assert_eq!(store.numbers().collect::<Vec<_>>(), [1, 2, 3, 4]);
        assert_eq!(store.member(4).unwrap().name, "node-4");
        let check = |members| check_members(members, 3, folder.root()).map_err(|error| error.to_string());
        assert!(check(3).is_ok() && check(9).is_ok());
        assert!(check(2).unwrap_err().contains("at least 3 members, but --members is 2"));
        assert!(store.check_partitions(128, folder.root()).is_ok());
        let refused = store.check_partitions(64, folder.root()).unwrap_err().to_string();
        assert!(refused.contains("has 128 partitions, not 64"), "{refused}");
        fs::write(folder.root().join("store.json"), "{").unwrap();
        assert!(folder.store().unwrap_err().to_string().contains("store.json"));
        fs::write(folder.root().join("store.json"), r#"{"format": 3}"#).unwrap();
        assert!(folder.store().unwrap_err().to_string().contains("format 3, and this version supports 1 and 2"));
    }

    #[test]
    fn a_store_can_move_to_other_ports_and_its_bootstrap_stays() {
        let mut store = Store::new(7070, Vec::new(), bootstrap(4));
        store.leaving = store.members.split_off(3);
        let before = store.bootstrap.clone();
        store.move_to(&Layout { root: "/d".into(), client_port: 8000, zones: Vec::new() });
        assert_eq!((store.client_port, &store.bootstrap), (8000, &before));
        assert_eq!(
            (&*store.members[1].client_address, &*store.members[1].peer_address),
            ("127.0.0.1:8001", "127.0.0.1:8201")
        );
        assert_eq!(store.leaving[0].admin_address, "127.0.0.1:8103");
    }

    #[test]
    fn a_format_1_store_has_its_bootstrap_members() {
        let store = Store::read(include_bytes!("store-1.json")).unwrap();
        assert_eq!((store.format, store.client_port, store.zones.len()), (FORMAT, 7070, 0));
        assert_eq!(store.bootstrap.cluster, "5b1e9a36-7c1d-4a52-9d0c-3f1f6d0c1a11");
        assert_eq!((&store.members, store.leaving.len()), (&store.bootstrap.members, 0));
        assert_eq!(store.member(3).unwrap().id, "8f2d4c6b0a1e3957");
    }

    #[test]
    fn setting_a_volume_aside_frees_its_path() {
        let temporary = tempfile::tempdir().unwrap();
        let folder = Folder::open(Some(temporary.path().into())).unwrap();
        let layout = Layout { root: folder.root().into(), client_port: 7070, zones: Vec::new() };
        let place = layout.place(4);
        fs::create_dir_all(&place.data).unwrap();
        fs::write(place.data.join("identity"), "x").unwrap();
        folder.set_aside(&place, "000000000000000a").unwrap();
        assert!(!place.data.exists());
        assert!(folder.root().join("node-4/left-000000000000000a/identity").exists());
        // Repeating the call, as after a crash, succeeds.
        folder.set_aside(&place, "000000000000000a").unwrap();
    }

    #[test]
    fn dev_json_has_the_shape_that_is_documented() {
        let temporary = tempfile::tempdir().unwrap();
        let folder = Folder::open(Some(temporary.path().into())).unwrap();
        let member = DevMember {
            name: "node-1".into(),
            id: "0000000000000001".into(),
            pid: Some(42),
            client_url: None,
            client_address: "127.0.0.1:7070".into(),
            admin_address: "127.0.0.1:7170".into(),
            peer_address: "127.0.0.1:7270".into(),
            data: "/d/node-1/data".into(),
        };
        folder.write_dev(&DevFile { members: vec![member], ca: None, token_file: None }).unwrap();
        let path = folder.root().join("dev.json");
        let written: serde_json::Value = serde_json::from_slice(&fs::read(&path).unwrap()).unwrap();
        let expected = serde_json::json!({"members": [{
            "name": "node-1", "id": "0000000000000001", "pid": 42, "client_address": "127.0.0.1:7070",
            "admin_address": "127.0.0.1:7170", "peer_address": "127.0.0.1:7270", "data": "/d/node-1/data",
        }]});
        assert_eq!(written, expected);
        folder.close();
        assert!(!path.exists());
    }
}
