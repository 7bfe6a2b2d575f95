//! Former names of exported methods, kept for compatibility.

use crate::id::{GroupId, MemberId};
use crate::lane::Lane;
use crate::map::{Map, Reports};
use crate::message::PeerMessage;
use crate::partition::{Partition, txn};
use crate::replica::{Error, GroupRecord, GroupWrite, Pace, Recovering, Replica};
use crate::state::State;
use crate::time::Instant;

#[doc(hidden)]
impl<S: State> Lane<S> {
    /// Former name of [`Self::set_wall_clock`].
    pub fn tell_wall_clock(&mut self, wall_ms: u64) {
        self.set_wall_clock(wall_ms);
    }

    /// Former name of [`Self::is_idle`].
    pub fn is_alone(&self, now: Instant) -> bool {
        self.is_idle(now)
    }
}

#[doc(hidden)]
impl Replica {
    /// Former name of [`Self::set_wall_clock`].
    pub fn tell_wall_clock(&mut self, wall_ms: u64) {
        self.set_wall_clock(wall_ms);
    }

    /// Former name of [`Self::remove`].
    pub fn bury(self, state: &mut dyn State) -> (GroupWrite, GroupRecord) {
        self.remove(state)
    }

    /// Former name of [`Self::take_chunks`].
    pub fn take_pieces(
        &mut self,
        now: Instant,
        to: MemberId,
        state: &dyn State,
        pace: &mut Pace,
        sends: &mut Vec<(MemberId, PeerMessage)>,
    ) -> Result<bool, Error> {
        self.take_chunks(now, to, state, pace, sends)
    }
}

#[doc(hidden)]
impl Recovering {
    /// Former name of [`Self::tombstone_record`].
    pub fn grave(&self) -> Option<GroupRecord> {
        self.tombstone_record()
    }
}

#[doc(hidden)]
impl Pace {
    /// Former name of [`Self::record_write`].
    pub fn hear_write(&mut self) {
        self.record_write();
    }

    /// Former name of [`Self::is_idle`].
    pub fn is_alone(&self, now: Instant) -> bool {
        self.is_idle(now)
    }
}

#[doc(hidden)]
impl Map {
    /// Former name of [`Self::groups_off_target`].
    pub fn groups_astray(&self) -> impl Iterator<Item = GroupId> + '_ {
        self.groups_off_target()
    }
}

#[doc(hidden)]
impl Reports {
    /// Former name of [`Self::is_reachable`].
    pub fn is_there(&self, now: Instant, member: MemberId) -> bool {
        self.is_reachable(now, member)
    }
}

#[doc(hidden)]
impl Partition {
    /// Former name of [`Self::resources_of`].
    pub fn things_of(&self, id: &txn::Id) -> impl Iterator<Item = &txn::Resource> {
        self.resources_of(id)
    }
}
