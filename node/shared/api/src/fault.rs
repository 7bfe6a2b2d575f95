//! The faults of running members and of their links. The ring, the status and the overview list them.

use annulus_types::id::MemberId;
use serde::{Deserialize, Serialize};

use crate::id::Id;
use crate::names::names;

names! {
    /// `hung_disk`: a sync or read does not return. `slow_disk`, `slow_reads`, `slow_rounds`, `starved_cpu`: the member is much slower than most others.
    /// `pauses`: the whole process has stopped repeatedly. `link_down`: two running members don't reach each other.
    FaultCause {
        HungDisk = "hung_disk",
        SlowDisk = "slow_disk",
        SlowReads = "slow_reads",
        SlowRounds = "slow_rounds",
        StarvedCpu = "starved_cpu",
        Pauses = "pauses",
        LinkDown = "link_down",
    }
}

/// A fault of a member that is running. A member that no other one reaches has no entry.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Fault {
    pub member: Id<MemberId>,
    /// Name of that member.
    pub name: String,
    #[cfg_attr(test, schemars(with = "FaultCause"))]
    pub cause: String,
    /// The other end of a link that is down. Each link has one entry.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub other_member: Option<Id<MemberId>>,
    /// The measured time: of a sync, a read, a wait for the CPU, or a pause. For a hung disk, the age of the unfinished sync.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub took_ms: Option<u64>,
    /// Present if the fault has ended: the remaining time until the member accepts leaderships again.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub probation_ms: Option<u64>,
    /// A sentence for users, with the names of the members, the cause and the times.
    pub message: String,
}
