//! The input of the rules.

use annulus_api::fault::{Fault, FaultCause};
use annulus_api::overview::MemberReport;
use annulus_api::usage::QuotaUsage;
use annulus_types::id::MemberId;

/// Everything that is known about a store at one time.
#[derive(Debug, Clone, Default)]
pub struct Facts {
    /// In milliseconds since 1970.
    pub now_ms: u64,
    pub replication_factor: usize,
    pub partitions: Vec<Partition>,
    /// Number of replicas that are moving.
    pub moves: usize,
    /// Ordered by name.
    pub members: Vec<Member>,
    pub faults: Vec<Fault>,
    /// The quotas of prefixes.
    pub quotas: Vec<QuotaUsage>,
    /// Whether a restore has begun and not finished.
    pub is_restoring: bool,
    /// One sentence for each fact that could not be collected.
    pub unchecked: Vec<String>,
}

/// The replicas of a partition, and its leader.
#[derive(Debug, Clone)]
pub struct Partition {
    pub replicas: Vec<MemberId>,
    pub leader: Leader,
}

/// The knowledge about the leader of a partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Leader {
    Present,
    Absent,
    Unknown,
}

/// A member of the map.
#[derive(Debug, Clone)]
pub struct Member {
    pub id: MemberId,
    pub name: String,
    /// Whether it is joining or active.
    pub takes_replicas: bool,
    pub presence: Presence,
}

/// The knowledge about a member.
#[derive(Debug, Clone)]
pub enum Presence {
    Reported(Box<MemberReport>),
    /// It is running, but has sent no report. Contains the reason.
    NoReport(String),
    Down,
}

impl Facts {
    pub(crate) fn reports(&self) -> impl Iterator<Item = (&String, &MemberReport)> {
        self.members.iter().filter_map(|member| match &member.presence {
            Presence::Reported(report) => Some((&member.name, &**report)),
            _ => None,
        })
    }

    /// Returns the names of the members whose report matches.
    pub(crate) fn names(&self, matches: impl Fn(&MemberReport) -> bool) -> Vec<String> {
        self.reports().filter(|(_, report)| matches(report)).map(|(name, _)| name.clone()).collect()
    }

    /// Returns the members that are not running. One that reports a hung disk is running, even if it does not respond.
    pub(crate) fn down(&self) -> Vec<&Member> {
        let is_down = |member: &&Member| matches!(member.presence, Presence::Down) && !self.is_hung(member.id);
        self.members.iter().filter(is_down).collect()
    }

    pub(crate) fn is_hung(&self, member: MemberId) -> bool {
        let is_hung = |fault: &&Fault| fault.cause == FaultCause::HungDisk.name() && fault.probation_ms.is_none();
        self.faults.iter().filter(is_hung).any(|fault| fault.member.0 == member)
    }
}
