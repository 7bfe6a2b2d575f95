//! Decides which process may connect as a member, if several run on copies of its volume.
//!
//! ```text
//!  a process connects ─ no other one is connected ─────────────────────────────▶ admitted
//!                     └ another one is ─▶ challenged ─ its connection ends ────▶ admitted: the member has restarted or moved
//!                                                    └ both return a challenge ─▶ one of them is a clone
//! ```
//!
//! A clone remembers that until it exits, and states it in each hello. So no member admits it later, even after its own restart.
//!
//! # Why an open connection is no proof
//!
//! The frames of a process can wait in buffers long after it has ended. Only a response shows that it ran after the other one had started.

use std::collections::BTreeMap;
use std::time::Duration;

use annulus_types::id::MemberId;

use crate::codec::encodings;
use crate::time::Instant;

/// Format level from which links identify their process.
pub const PROCESS_LEVEL: u16 = 16;
/// A clone is reported for this time after its last hello.
const REPORTED_FOR: Duration = Duration::from_secs(5);

/// One run of a member.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Process {
    /// Random id of the process.
    pub life: u64,
    pub peer_address: String,
    /// Whether a member has rejected it as a clone.
    pub is_clone: bool,
}

/// A message on one connection about the process that has opened it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Claim {
    /// Identifies the connecting side.
    Process(Process),
    /// From the accepting side. The connecting side returns it.
    Challenge(u64),
    /// From the accepting side: the connecting side is a clone.
    Rejected,
}

encodings! {
    struct Process { life: u64, peer_address: String, is_clone: bool }
    enum Claim {
        1 => Process(process: Process),
        2 => Challenge(number: u64),
        3 => Rejected,
    }
}

/// The next step for a new connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Admission {
    /// The caller must call [`Processes::closed`] when the connection ends.
    Admitted,
    /// The caller must ask again.
    Wait,
    /// Another process runs. The caller must challenge this one, and then call [`Processes::both_run`].
    Contested,
    Rejected,
}

/// The processes that are connected to one member.
#[derive(Debug, Default)]
pub struct Processes {
    connected: BTreeMap<MemberId, Connected>,
    /// The address of each member's latest clone, and the time of its last hello.
    clones: BTreeMap<MemberId, (String, Instant)>,
    /// Whether another member has rejected this process.
    pub is_clone: bool,
}

#[derive(Debug)]
struct Connected {
    process: Process,
    connections: usize,
    /// The life of a waiting process, which is the next challenge.
    challenge: Option<u64>,
    /// The last challenge that this process has returned.
    returned: Option<u64>,
}

impl Processes {
    /// Decides about a connection of `process`.
    pub fn admit(&mut self, now: Instant, member: MemberId, process: &Process) -> Admission {
        if process.is_clone {
            self.clones.retain(|_, (_, seen)| now.since(*seen) < REPORTED_FOR);
            self.clones.insert(member, (process.peer_address.clone(), now));
            return Admission::Rejected;
        }
        let first = || Connected { process: process.clone(), connections: 0, challenge: None, returned: None };
        let connected = self.connected.entry(member).or_insert_with(first);
        if connected.process == *process {
            connected.connections += 1;
            Admission::Admitted
        } else if connected.returned == Some(process.life) && !connected.process.is_clone {
            Admission::Contested
        } else {
            connected.challenge = Some(process.life);
            Admission::Wait
        }
    }

    /// Marks one of two running processes as the clone: the newcomer, unless it alone has the address in the map.
    pub fn both_run(&mut self, member: MemberId, newcomer: &mut Process, in_map: &str) {
        let Some(connected) = self.connected.get_mut(&member).filter(|it| it.returned == Some(newcomer.life)) else {
            return;
        };
        let is_original = newcomer.peer_address == in_map && connected.process.peer_address != in_map;
        let clone = if is_original { &mut connected.process } else { newcomer };
        clone.is_clone = true;
    }

    /// Returns the message that is due on an admitted connection.
    pub fn take_claim(&mut self, member: MemberId) -> Option<Claim> {
        let connected = self.connected.get_mut(&member)?;
        if connected.process.is_clone {
            Some(Claim::Rejected)
        } else {
            connected.challenge.take().map(Claim::Challenge)
        }
    }

    /// Notes a challenge that an admitted connection has returned.
    pub fn returned(&mut self, member: MemberId, challenge: u64) {
        self.connected.entry(member).and_modify(|connected| connected.returned = Some(challenge));
    }

    /// Notes the end of an admitted connection.
    pub fn closed(&mut self, member: MemberId) {
        self.connected.entry(member).and_modify(|connected| connected.connections -= 1);
        self.connected.retain(|_, connected| connected.connections > 0);
    }

    /// Returns the members that have a running clone, with its peer address.
    pub fn clones(&self, now: Instant) -> impl Iterator<Item = (MemberId, &str)> {
        let running = self.clones.iter().filter(move |(_, (_, seen))| now.since(*seen) < REPORTED_FOR);
        running.map(|(member, (address, _))| (*member, address.as_str()))
    }
}
