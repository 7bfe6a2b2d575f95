//! The faults of running members and of their links.

use std::cmp::Reverse;

use annulus_api::Id;
use annulus_api::fault::{self as api, FaultCause};
use annulus_types::id::MemberId;
use serde::{Deserialize, Serialize};

use crate::wire;

/// A fault of a member that is running. A member that is down has none.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize, Serialize)]
#[non_exhaustive]
pub struct Fault {
    #[serde(with = "wire::text")]
    pub member: MemberId,
    /// Name of that member.
    pub name: String,
    /// `hung_disk`, `slow_disk`, `slow_reads`, `slow_rounds`, `starved_cpu`, `pauses` or `link_down`. Later releases can add causes.
    pub cause: String,
    /// The other end of a link that is down.
    #[serde(default, with = "wire::optional", skip_serializing_if = "Option::is_none")]
    pub other_member: Option<MemberId>,
    /// The measured time. For a hung disk, the age of the unfinished sync.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub took_ms: Option<u64>,
    /// Present if the fault has ended: the remaining time until the member accepts leaderships again.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub probation_ms: Option<u64>,
    /// A sentence with the names of the members, the cause and the times.
    pub message: String,
}

impl Fault {
    /// Whether the member can't write to its disk now.
    pub fn is_hung_disk(&self) -> bool {
        self.cause == FaultCause::HungDisk.name() && self.probation_ms.is_none()
    }

    /// Whether `member` has this fault, or is an end of this link.
    pub fn affects(&self, member: MemberId) -> bool {
        self.member == member || self.other_member == Some(member)
    }

    /// Combines the lists of several members. Keeps the worst report of each fault, and returns hung disks first and probations last.
    pub fn merge(reports: impl IntoIterator<Item = Self>) -> Vec<Self> {
        let identity = |fault: &Self| {
            let other = fault.other_member.unwrap_or(fault.member);
            (fault.member.min(other), fault.member.max(other), fault.cause.clone())
        };
        let mut faults = Vec::from_iter(reports);
        faults.sort_by_cached_key(|it| (identity(it), it.probation_ms.is_some(), Reverse(it.took_ms), it.member));
        faults.dedup_by_key(|fault| identity(fault));
        faults.sort_by_cached_key(|it| (!it.is_hung_disk(), it.probation_ms.is_some(), it.name.clone()));
        faults
    }

    pub(crate) fn from_body(body: api::Fault) -> Self {
        let api::Fault { member, name, cause, other_member, took_ms, probation_ms, message } = body;
        Self {
            member: member.0,
            name,
            cause,
            other_member: other_member.map(|id| id.0),
            took_ms,
            probation_ms,
            message,
        }
    }

    pub(crate) fn to_body(&self) -> api::Fault {
        let Self { member, name, cause, other_member, took_ms, probation_ms, message } = self.clone();
        api::Fault {
            member: Id(member),
            name,
            cause,
            other_member: other_member.map(Id),
            took_ms,
            probation_ms,
            message,
        }
    }
}
