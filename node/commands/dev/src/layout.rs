//! Ports and paths of the members of a dev store. The only I/O is checking that ports and volumes are free.

use std::net::TcpListener;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use annulus_command::exit::Failure;
use annulus_storage::Directory;

/// Distance from a member's client port to its admin port.
const ADMIN_OFFSET: u16 = 100;
/// Distance from a member's client port to its peer port.
const PEER_OFFSET: u16 = 200;
/// Default number of partitions.
const PARTITIONS: u32 = 128;
/// Time allowed for the members of a killed `dev` to exit.
const EXIT_TIMEOUT: Duration = Duration::from_secs(5);

/// Settings from which all addresses and paths are derived.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Layout {
    /// The store's folder.
    pub(crate) root: PathBuf,
    /// The first member's client port.
    pub(crate) client_port: u16,
    /// Zones, assigned to members round-robin. Empty if zones are not used.
    pub(crate) zones: Vec<String>,
}

/// Name, addresses and paths of one member.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Place {
    /// Counted from 1.
    pub(crate) number: u16,
    pub(crate) name: String,
    pub(crate) zone: String,
    pub(crate) client_address: String,
    pub(crate) admin_address: String,
    pub(crate) peer_address: String,
    /// Path of the volume.
    pub(crate) data: PathBuf,
    /// File that receives stdout and stderr.
    pub(crate) log: PathBuf,
}

impl Layout {
    /// Returns the addresses and paths of member `number`.
    pub(crate) fn place(&self, number: u16) -> Place {
        let name = format!("node-{number}");
        let address = |offset: u16| format!("127.0.0.1:{}", self.client_port + offset + number - 1);
        let folder = self.root.join(&name);
        let turn = usize::from(number - 1).checked_rem(self.zones.len());
        Place {
            number,
            zone: turn.map(|turn| self.zones[turn].clone()).unwrap_or_default(),
            client_address: address(0),
            admin_address: address(ADMIN_OFFSET),
            peer_address: address(PEER_OFFSET),
            data: folder.join("data"),
            log: folder.join("log"),
            name,
        }
    }
}

/// Parses a name of the form `node-N`.
pub(crate) fn number_of(name: &str) -> Option<u16> {
    let number = name.strip_prefix("node-")?.parse().ok()?;
    (number > 0 && name == format!("node-{number}")).then_some(number)
}

/// Partition and replica counts of a new store.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Shape {
    pub(crate) partitions: u32,
    pub(crate) replication_factor: u32,
}

impl Shape {
    /// Returns the defaults: three replicas, or one per member if there are fewer members.
    pub(crate) fn of(members: u16) -> Self {
        Self { partitions: PARTITIONS, replication_factor: u32::from(members.min(3)) }
    }
}

/// Fails if a port is in use. With `after_kill`, first waits for the members of a killed `dev` to exit. They release
/// their ports before their volumes.
pub(crate) async fn wait_for_places(places: &[Place], after_kill: bool) -> Result<(), Failure> {
    let until = Instant::now() + if after_kill { EXIT_TIMEOUT } else { Duration::ZERO };
    loop {
        let checked = check_ports(places);
        let is_free = checked.is_ok() && !places.iter().any(|place| Directory::is_open(&place.data));
        if is_free || Instant::now() >= until {
            return checked;
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

/// Fails when a port is in use.
pub(crate) fn check_ports(places: &[Place]) -> Result<(), Failure> {
    for member in places {
        let addresses =
            [("client", &member.client_address), ("admin", &member.admin_address), ("peer", &member.peer_address)];
        for (what, address) in addresses {
            TcpListener::bind(address).map_err(|error| {
                Failure::Refused(format!(
                    "{address}, the {what} port of {}, is not available: {error}.\n  Stop the process that listens there, or \
                     choose other ports with --client-port.",
                    member.name
                ))
            })?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use futures_util::FutureExt;

    use super::*;

    fn layout(client_port: u16, zones: &[&str]) -> Layout {
        let zones = zones.iter().map(|zone| (*zone).to_owned()).collect();
        Layout { root: "/d".into(), client_port, zones }
    }

    #[test]
    fn port_ranges_are_100_apart() {
        let third = layout(7070, &[]).place(3);
        assert_eq!((third.name.as_str(), third.client_address.as_str()), ("node-3", "127.0.0.1:7072"));
        assert_eq!((third.admin_address.as_str(), third.peer_address.as_str()), ("127.0.0.1:7172", "127.0.0.1:7272"));
        assert_eq!(third.data, Path::new("/d/node-3/data"));
        assert_eq!((Shape::of(5).replication_factor, Shape::of(1).replication_factor), (3, 1));
    }

    #[test]
    fn zones_are_assigned_round_robin() {
        let layout = layout(7070, &["a", "b", "c"]);
        let zones: Vec<String> = (1..=5).map(|number| layout.place(number).zone).collect();
        assert_eq!(zones, ["a", "b", "c", "a", "b"]);
    }

    #[test]
    fn only_names_of_dev_members_have_a_number() {
        assert_eq!((number_of("node-1"), number_of("node-99")), (Some(1), Some(99)));
        for name in ["node-0", "node-01", "node-", "node-+1", "other-1", "node-1-a"] {
            assert_eq!(number_of(name), None, "{name}");
        }
    }

    #[tokio::test]
    async fn a_port_in_use_is_named() {
        let taken = TcpListener::bind("127.0.0.1:0").unwrap();
        let port = taken.local_addr().unwrap().port();
        if port <= 65_000 {
            let text = wait_for_places(&[layout(port, &[]).place(1)], false).await.unwrap_err().to_string();
            assert!(text.contains(&format!("127.0.0.1:{port}, the client port of node-1")), "{text}");
        }
    }

    #[tokio::test]
    async fn startup_waits_for_the_volumes_of_a_killed_dev() {
        let folder = tempfile::tempdir().unwrap();
        // Below the ephemeral port range.
        let places = |port: u16| [Layout { root: folder.path().into(), ..layout(port, &[]) }.place(1)];
        let places = (20_000..30_000).map(places).find(|places| check_ports(places).is_ok()).unwrap();
        let volume = Directory::open(&places[0].data).unwrap();
        assert!(wait_for_places(&places, true).now_or_never().is_none());
        drop(volume);
        wait_for_places(&places, true).await.unwrap();
    }
}
