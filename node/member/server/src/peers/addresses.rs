//! Alternative addresses of other members.
//!
//! The map has the addresses with which members joined. It can only be changed while it has a quorum, and names can lead to old
//! addresses for some time, because name servers cache them. So a member also tries other addresses:
//!
//! ```text
//!  source of a member's last connection, with the port from the map ─┐
//!  address that the member advertised on that connection ────────────┼─▶ Addresses::of ─▶ dial
//!  configured `peers` ───────────────────────────────────────────────┘
//! ```
//!
//! Each is only a hint. A link begins with the id of the expected member, and any other member rejects it.

use std::collections::HashMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use annulus_core::frame::Advertised;
use annulus_core::id::MemberId;
use tokio::sync::Notify;

/// This member's advertised addresses, and the known addresses of the others.
#[derive(Debug, Clone)]
pub struct Addresses {
    inner: Arc<Inner>,
}

#[derive(Debug)]
struct Inner {
    own: Advertised,
    /// The setting `peers`. Any member may be at any of these addresses.
    configured: Vec<String>,
    contacts: Mutex<HashMap<MemberId, Contact>>,
}

/// The known addresses of one member.
#[derive(Debug, Default, Clone)]
struct Contact {
    source: Option<IpAddr>,
    advertised: Option<Advertised>,
    /// The address at which this member has a link to it.
    link: Option<String>,
    /// Notified after each connection of this member.
    connected: Arc<Notify>,
}

impl Addresses {
    /// Creates an empty address book. `configured` is the setting `peers`.
    pub fn new(own: Advertised, configured: Vec<String>) -> Self {
        Self { inner: Arc::new(Inner { own, configured, contacts: Mutex::default() }) }
    }

    /// The addresses that this member advertises.
    pub fn own(&self) -> &Advertised {
        &self.inner.own
    }

    /// Records the source address of a member's connection.
    pub fn connected_from(&self, member: MemberId, source: SocketAddr) {
        let mut contacts = self.contacts();
        let contact = contacts.entry(member).or_default();
        contact.source = Some(source.ip().to_canonical());
        contact.connected.notify_one();
    }

    /// Records the addresses that a member advertises.
    pub fn store_advertised(&self, member: MemberId, advertised: Advertised) {
        let mut contacts = self.contacts();
        let contact = contacts.entry(member).or_default();
        contact.advertised = Some(advertised);
        contact.connected.notify_one();
    }

    /// Returns the peer address that a member has advertised last.
    pub fn advertised(&self, member: MemberId) -> Option<String> {
        Some(self.contacts().get(&member)?.advertised.as_ref()?.peer_address.clone())
    }

    /// Records the address of the current link to a member, or `None` if the link is down.
    pub fn set_link(&self, member: MemberId, address: Option<&str>) {
        self.contacts().entry(member).or_default().link = address.map(str::to_owned);
    }

    /// Returns the address of the current link to a member.
    pub fn link(&self, member: MemberId) -> Option<String> {
        self.contacts().get(&member)?.link.clone()
    }

    /// Returns a member's advertised addresses if it is connected at another address than in the map.
    pub fn moved(&self, member: MemberId, in_map: &str) -> Option<Advertised> {
        let contacts = self.contacts();
        let contact =
            contacts.get(&member).filter(|contact| contact.link.as_ref().is_some_and(|link| link != in_map))?;
        contact.advertised.clone().filter(|advertised| advertised.peer_address != in_map)
    }

    /// Waits until a member has connected to this one since the last call.
    pub async fn connected(&self, member: MemberId) {
        let connected = Arc::clone(&self.contacts().entry(member).or_default().connected);
        connected.notified().await;
    }

    /// Returns the distinct addresses to try for a member, starting with the one in the map. Excludes this member's own
    /// address. With `searches`, includes the configured peers.
    pub fn of(&self, member: MemberId, in_map: &str, searches: bool) -> Vec<String> {
        let contact = self.contacts().get(&member).cloned().unwrap_or_default();
        let port = in_map.rsplit_once(':').and_then(|(_, port)| port.parse().ok());
        let source = contact.source.zip(port).map(|(ip, port)| SocketAddr::new(ip, port).to_string());
        let advertised = contact.advertised.map(|advertised| advertised.peer_address);
        let configured = self.inner.configured.iter().filter(|_| searches).cloned();
        let mut all = Vec::new();
        for address in std::iter::once(in_map.to_owned()).chain(advertised).chain(source).chain(configured) {
            if !all.contains(&address) && address != self.inner.own.peer_address {
                all.push(address);
            }
        }
        all
    }

    fn contacts(&self) -> MutexGuard<'_, HashMap<MemberId, Contact>> {
        self.inner.contacts.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn advertised(host: &str) -> Advertised {
        let address = |port| format!("{host}:{port}");
        Advertised { client_address: address(7070), peer_address: address(7270), admin_address: address(7170) }
    }

    #[test]
    fn candidates_are_the_map_advertised_source_and_configured_addresses() {
        let configured = ["10.0.0.1:7270", "10.0.0.2:7270"].map(str::to_owned).to_vec();
        let addresses = Addresses::new(advertised("10.0.0.1"), configured);
        let member = MemberId::new(2).unwrap();
        let of = |searches| addresses.of(member, "node-2:7270", searches);
        assert_eq!(of(true), ["node-2:7270", "10.0.0.2:7270"], "not its own address");
        addresses.connected_from(member, "[::ffff:10.0.0.9]:50123".parse().unwrap());
        assert_eq!(of(false), ["node-2:7270", "10.0.0.9:7270"]);
        addresses.store_advertised(member, advertised("node-2.new"));
        assert_eq!(of(true), ["node-2:7270", "node-2.new:7270", "10.0.0.9:7270", "10.0.0.2:7270"]);
        addresses.store_advertised(member, advertised("node-2"));
        assert_eq!(of(true), ["node-2:7270", "10.0.0.9:7270", "10.0.0.2:7270"]);
        assert_eq!(addresses.of(MemberId::new(3).unwrap(), "[::1]:7270", false), ["[::1]:7270"]);
        // The map lists another member at this member's current address.
        assert_eq!(addresses.of(MemberId::new(3).unwrap(), "10.0.0.1:7270", true), ["10.0.0.2:7270"]);
    }

    #[test]
    fn a_member_has_moved_if_its_link_and_advertised_address_differ_from_the_map() {
        let addresses = Addresses::new(advertised("a"), Vec::new());
        let member = MemberId::new(2).unwrap();
        addresses.store_advertised(member, advertised("new"));
        assert_eq!(addresses.moved(member, "old:7270"), None, "there is no link");
        addresses.set_link(member, Some("old:7270"));
        assert_eq!(addresses.moved(member, "old:7270"), None, "the old address still works");
        addresses.set_link(member, Some("10.0.0.9:7270"));
        assert_eq!(addresses.moved(member, "old:7270"), Some(advertised("new")));
        // A name that leads to an old address for a while is no reason to change the map.
        assert_eq!(addresses.moved(member, "new:7270"), None);
        addresses.set_link(member, None);
        assert_eq!(addresses.moved(member, "old:7270"), None);
    }
}
