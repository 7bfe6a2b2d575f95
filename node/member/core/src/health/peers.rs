//! The latest vitals of the other members, and the path to each of them.
//!
//! ```text
//!  direct ──one end lacks a connection──▶ relayed ──its vitals arrive through a relay──▶ confirmed
//!     ▲──────────────────── both ends have their connections again ──────────────────────────┘
//! ```
//!
//! # Invariants
//!
//! - A frame passes at most one relay, and takes only one path. So no request is delivered twice.
//! - Requests use a relay only after the other end has sent vitals through one. A request for a member that has crashed is not sent, so its
//!   outcome is known.

use std::collections::BTreeMap;
use std::time::Duration;

use annulus_types::id::MemberId;

use crate::bugs::{Bug, planted};
use crate::health::ranking::Rank;
use crate::health::vitals::Vitals;
use crate::map::Map;
use crate::time::Instant;

/// Age up to which vitals count.
const LIFETIME: Duration = Duration::from_secs(2);
/// A connected member is silent if its vitals are this old.
const SILENT_AFTER: Duration = Duration::from_millis(750);
/// Time for a link to reconnect before a relay is tried.
const RELAY_AFTER: Duration = Duration::from_millis(300);
/// Time after which a relayed link is reported. The links of a member that starts don't all connect at once.
const REPORT_AFTER: Duration = Duration::from_secs(3);

/// The way of a frame to another member.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Path {
    Direct,
    Through(MemberId),
}

/// The relay for each member that needs one.
pub type Paths = BTreeMap<MemberId, Relay>;

/// The member that passes frames on to another one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Relay {
    pub through: MemberId,
    /// Whether the other end also uses a relay, so that requests get their replies.
    pub is_confirmed: bool,
}

#[derive(Debug, Default)]
pub(super) struct Peers(BTreeMap<MemberId, Peer>);

#[derive(Debug, Default)]
struct Peer {
    vitals: Vitals,
    /// Times until which its latest vitals count, and those that came through a relay.
    heard_until: Instant,
    relayed_until: Instant,
    is_connected: bool,
    down_since: Option<Instant>,
    relay: Option<MemberId>,
    /// Time since which the relay is confirmed.
    relayed_since: Option<Instant>,
}

impl Peers {
    pub(super) fn receive(&mut self, now: Instant, from: MemberId, path: Path, vitals: Vitals) {
        let Some(peer) = self.0.get_mut(&from) else { return };
        (peer.vitals, peer.heard_until) = (vitals, now + LIFETIME);
        if path != Path::Direct {
            peer.relayed_until = now + LIFETIME;
        }
    }

    /// Keeps the vitals from before a pause of this process, which could receive no newer ones.
    pub(super) fn skip_pause(&mut self, now: Instant, pause: Duration) {
        for until in self.0.values_mut().flat_map(|peer| [&mut peer.heard_until, &mut peer.relayed_until]) {
            *until = (*until + pause).min(now + LIFETIME);
        }
    }

    /// Updates the members, their links and their relays.
    pub(super) fn update(&mut self, now: Instant, own: MemberId, map: &Map, is_connected: impl Fn(MemberId) -> bool) {
        self.0.retain(|id, _| map.member(*id).is_some());
        let mut down = Vec::new();
        for id in map.members.iter().map(|member| member.id).filter(|id| *id != own) {
            let peer = self.0.entry(id).or_default();
            let was_connected = std::mem::replace(&mut peer.is_connected, is_connected(id));
            // The vitals of a member that has just started can be older than its connections.
            let has_started = !was_connected && peer.relayed_since.is_none();
            if peer.is_connected && (has_started || !peer.vitals.disconnected.contains(&own)) {
                (peer.down_since, peer.relay, peer.relayed_since) = (None, None, None);
            } else if now.since(*peer.down_since.get_or_insert(now)) >= RELAY_AFTER {
                down.push(id);
            }
        }
        for id in down {
            let relay = self.choose_relay(now, id).filter(|_| !planted(Bug::NoRelay));
            let peer = self.0.get_mut(&id).expect("it was added above");
            peer.relay = relay;
            peer.relayed_since =
                peer.relayed_since.or(Some(now)).filter(|_| relay.is_some() && now < peer.relayed_until);
        }
    }

    /// Returns the healthiest member that has links to both ends. Among equals, the current relay stays.
    fn choose_relay(&self, now: Instant, to: MemberId) -> Option<MemberId> {
        let current = self.0[&to].relay;
        let able = self.0.iter().filter(|(id, _)| self.can_relay(now, **id, to));
        able.min_by_key(|(id, peer)| (Rank::of(peer.vitals.fault), Some(**id) != current)).map(|(id, _)| *id)
    }

    pub(super) fn can_relay(&self, now: Instant, relay: MemberId, to: MemberId) -> bool {
        self.0.get(&relay).is_some_and(|peer| {
            peer.down_since.is_none() && now < peer.heard_until && !peer.vitals.disconnected.contains(&to)
        })
    }

    /// Returns the members that have a path. Vitals would show a crash too late for a leader to keep its majority.
    pub(super) fn running(&self) -> impl Iterator<Item = (MemberId, &Vitals)> {
        self.0
            .iter()
            .filter(|(_, peer)| peer.is_connected || peer.relayed_since.is_some())
            .map(|(id, peer)| (*id, &peer.vitals))
    }

    pub(super) fn paths(&self) -> Paths {
        let relay = |peer: &Peer| Some(Relay { through: peer.relay?, is_confirmed: peer.relayed_since.is_some() });
        self.0.iter().filter_map(|(id, peer)| Some((*id, relay(peer)?))).collect()
    }

    /// Returns the receivers of this member's vitals. Vitals take both paths, because they find out which one works.
    pub(super) fn receivers(&self) -> impl Iterator<Item = (MemberId, Path)> {
        let paths = |peer: &Peer| std::iter::once(Path::Direct).chain(peer.relay.map(Path::Through));
        self.0.iter().flat_map(move |(id, peer)| paths(peer).map(|path| (*id, path)))
    }

    pub(super) fn silent(&self, now: Instant) -> impl Iterator<Item = MemberId> {
        let is_silent = move |peer: &Peer| peer.is_connected && peer.heard_until + SILENT_AFTER <= now + LIFETIME;
        self.0.iter().filter(move |(_, peer)| is_silent(peer)).map(|(id, _)| *id)
    }

    pub(super) fn disconnected(&self) -> Vec<MemberId> {
        self.0.iter().filter(|(_, peer)| !peer.is_connected).map(|(id, _)| *id).collect()
    }

    pub(super) fn relayed(&self, now: Instant) -> Vec<MemberId> {
        let is_old = |peer: &Peer| peer.relayed_since.is_some_and(|since| now.since(since) >= REPORT_AFTER);
        self.0.iter().filter(|(_, peer)| is_old(peer)).map(|(id, _)| *id).collect()
    }

    /// Returns the last vitals of all members. A member that freezes keeps its fault while it is silent.
    pub(super) fn last(&self) -> impl Iterator<Item = (MemberId, &Vitals)> {
        self.0.iter().map(|(id, peer)| (*id, &peer.vitals))
    }

    pub(super) fn recent(&self, now: Instant) -> impl Iterator<Item = (MemberId, &Vitals)> {
        self.0.iter().filter(move |(_, peer)| now < peer.heard_until).map(|(id, peer)| (*id, &peer.vitals))
    }
}
