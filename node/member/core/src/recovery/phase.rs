//! State of one member during a recovery.
//!
//! ```text
//!  Normal ──Pause(n)──▶ Paused(n) ──Finish(plan n)──▶ Normal          Paused(n) ──Pause(m > n)──▶ Paused(m)
//!     └────────────────────┴──map of a recovery without this member──▶ GivenUp
//! ```

use annulus_types::id::MemberId;

use crate::codec::encodings;
use crate::map::Map;

/// Number of the last recovery before the map with this epoch; 0 if there was none.
pub fn number_of(epoch: u64) -> u32 {
    (epoch >> 32) as u32
}

/// State of a member, which it keeps on its volume.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Phase {
    /// The member serves.
    #[default]
    Normal,
    /// It waits for the plan of the recovery with this number.
    Paused(u32),
    /// The store was recovered without it. It keeps its data, and never serves again.
    GivenUp,
}

/// Reason why a member rejects a step.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Rejection {
    /// See [`Phase::GivenUp`].
    #[error("a recovery removed this member from its store; to use it again, start it with an empty volume")]
    GivenUp,
    /// The step belongs to another recovery than the member's latest.
    #[error("another recovery has started in the meantime")]
    Superseded,
}

impl Phase {
    /// Highest number of a recovery that a member with this map knows.
    pub fn number(self, own: &Map) -> u32 {
        match self {
            Self::Paused(number) => number,
            Self::Normal | Self::GivenUp => number_of(own.epoch),
        }
    }

    /// The phase after a request to pause.
    pub fn pause(self, own: &Map, number: u32) -> Result<Self, Rejection> {
        match self {
            Self::GivenUp => Err(Rejection::GivenUp),
            _ if number <= self.number(own) => Err(Rejection::Superseded),
            _ => Ok(Self::Paused(number)),
        }
    }

    /// Checks that the member waits for the plan with this map.
    pub fn check_finish(self, own: &Map, planned: &Map) -> Result<(), Rejection> {
        match self {
            Self::GivenUp => Err(Rejection::GivenUp),
            Self::Paused(number) if number == number_of(planned.epoch) && own.epoch < planned.epoch => Ok(()),
            _ => Err(Rejection::Superseded),
        }
    }

    /// The phase after another member has sent a map. The member follows that map only if the result is `Normal`.
    pub fn after_map(self, member: MemberId, own: &Map, received: &Map) -> Self {
        let takes_part = matches!(self, Self::Paused(_)) && received.member(member).is_some();
        if number_of(received.epoch) > number_of(own.epoch) && !takes_part { Self::GivenUp } else { self }
    }
}

// For the volume and for surveys.
encodings! {
    enum Phase {
        1 => Normal,
        2 => Paused(number: u32),
        3 => GivenUp,
    }
}
