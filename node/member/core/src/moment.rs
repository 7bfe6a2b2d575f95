//! Creates a moment: a snapshot of all partitions. [`crate::partition::moment`] keeps and reads it.
//!
//! ```text
//!  check ─▶ pause ─▶ mark ─▶ settle ─▶ the moment        each phase sends one request to every partition,
//!    │        │        │      │ ▲                        and waits for all replies
//!    │        ▼        └──┬───┘ └ until the included transactions are decided
//!    │      resume       end
//!    └────────┴───────────┴──▶ failure: the caller starts another attempt, with another id
//! ```
//!
//! # Why the moment is consistent
//!
//! In `pause`, each leader reports the end of its log. Let T be the time at which all reports have arrived. A leader then
//! proposes the mark only as the next entry after the reported one. So every entry before a mark was proposed before T.
//! Every entry that was committed before T is before a mark, because the marks are proposed after T. If a write in the
//! moment began after another write was acknowledged, that write was committed before T, and is in the moment, too.
//!
//! No clock is involved. A leader change, or a write after a pause that was too short, only fails the attempt. Writes wait
//! for one exchange of messages, and not for a disk.
//!
//! A transaction belongs to the moment if all its partitions prepared it before their marks, and it commits. A partition
//! that had committed it before its mark proves the first condition. A commit stays open in its anchor until all partitions
//! have it, so the marks report every transaction that is committed in only some of them.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use annulus_types::id::{MomentId, PartitionId};

use crate::bugs::{Bug, planted};
use crate::group::LogPosition;
use crate::partition::moment::{Attempt, Command, Moment, Read, Request, Response};
use crate::request::{Operation, Reply};

/// Time for all leaders to pause, in the first attempts. Each leader pauses for at most twice this time.
const FIRST_PAUSE: Duration = Duration::from_millis(10);
/// Number of attempts with each length of the pause. Then it doubles, so that slow networks get a moment, too.
const ATTEMPTS_PER_PAUSE: u32 = 3;
const MAX_PAUSE: Duration = Duration::from_millis(320);
/// Timeout of the requests in the other phases.
const TIMEOUT: Duration = Duration::from_secs(2);
/// Delay before a partition with an undecided transaction gets the next request.
const SETTLE_DELAY: Duration = Duration::from_millis(20);
/// Number of these requests. Their delays exceed the time in which an abandoned transaction is recovered.
const MAX_SETTLE_ROUNDS: u32 = 150;
/// Size that the saved records of all partitions may have in addition to the size of the data.
pub const SPARE_BYTES: u64 = 512 << 20;

/// The parameters of an attempt.
#[derive(Debug, Clone, Copy)]
pub struct Parameters {
    /// A new random number.
    pub id: MomentId,
    pub partitions: u32,
    pub keep_ms: u64,
    /// The attempt fails if the store has this many moments.
    pub max_moments: u32,
    /// Number of earlier attempts that failed with [`Failure::Interrupted`].
    pub interruptions: u32,
}

/// The requests of one phase.
#[derive(Debug)]
pub struct Requests {
    /// Time to wait before sending them.
    pub delay: Duration,
    /// After this time, the caller counts missing replies as timed out.
    pub timeout: Duration,
    pub operations: Vec<(PartitionId, Operation)>,
}

/// A moment that is readable in all partitions.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Created {
    /// In the order of the partitions.
    pub parts: Vec<Moment>,
    /// The longest pause of any leader.
    pub pause: Duration,
}

/// The reason why an attempt has created no moment.
#[derive(Debug, Clone, PartialEq)]
pub enum Failure {
    TooMany,
    /// The leaders did not pause at the same time.
    Interrupted,
    /// A partition sent this reply.
    Unavailable(Reply),
}

/// State machine of one attempt. The caller alternates between [`Self::requests`] and [`Self::advance`].
#[derive(Debug)]
pub struct Coordinator {
    parameters: Parameters,
    phase: Phase,
    pause: Duration,
    parts: BTreeMap<PartitionId, Moment>,
}

#[derive(Debug)]
enum Phase {
    /// Finds all leaders first, so that a partition without one does not pause the others.
    Checking,
    Pausing,
    Marking(Vec<LogPosition>),
    /// The partitions that are not settled, with their included transactions.
    Settling {
        included: BTreeMap<PartitionId, Vec<u64>>,
        rounds: u32,
    },
    Resuming(Failure),
    Ending(Failure),
}

impl Coordinator {
    /// Starts an attempt.
    pub fn new(parameters: Parameters) -> Self {
        Self { parameters, phase: Phase::Checking, pause: Duration::ZERO, parts: BTreeMap::new() }
    }

    /// Whether the next requests fix the state that the moment contains.
    pub fn is_pausing(&self) -> bool {
        matches!(self.phase, Phase::Pausing)
    }

    /// Returns the requests of the current phase.
    pub fn requests(&self) -> Requests {
        let Parameters { id, partitions, keep_ms, max_moments, interruptions } = self.parameters;
        let pause = FIRST_PAUSE.saturating_mul(2u32.saturating_pow(interruptions / ATTEMPTS_PER_PAUSE)).min(MAX_PAUSE);
        let request = |partition: PartitionId| match &self.phase {
            Phase::Checking => Some(Request::Read(Read::List)),
            Phase::Pausing => Some(Request::Pause { id, duration_us: 2 * pause.as_micros() as u64 }),
            Phase::Marking(ends) => {
                let (after, spare_bytes) = (ends[partition.0 as usize], SPARE_BYTES / u64::from(partitions));
                Some(Request::Change(Command::Mark { id, after, max_moments, spare_bytes }))
            }
            Phase::Settling { included, .. } => {
                Some(Request::Change(Command::Settle { id, included: included.get(&partition)?.clone(), keep_ms }))
            }
            Phase::Resuming(_) => Some(Request::Resume { id }),
            Phase::Ending(_) => Some(Request::Change(Command::End { id })),
        };
        let operation = |partition| Some((partition, Operation::Moment(request(partition)?)));
        Requests {
            delay: if matches!(self.phase, Phase::Settling { rounds: 1.., .. }) {
                SETTLE_DELAY
            } else {
                Duration::ZERO
            },
            timeout: if self.is_pausing() { pause } else { TIMEOUT },
            operations: (0..partitions).map(PartitionId).filter_map(operation).collect(),
        }
    }

    /// Processes the replies, which are in the order of the requests. Returns the result when the attempt is over.
    pub fn advance(&mut self, replies: Vec<Reply>) -> Option<Result<Created, Failure>> {
        self.phase = match std::mem::replace(&mut self.phase, Phase::Checking) {
            Phase::Checking => match replies.into_iter().try_for_each(|reply| self.check(reply)) {
                Ok(()) => Phase::Pausing,
                Err(failure) => return Some(Err(failure)),
            },
            Phase::Pausing => {
                let end = |reply| if let Reply::Moment(Response::Paused(end)) = reply { Some(end) } else { None };
                replies
                    .into_iter()
                    .map(end)
                    .collect::<Option<_>>()
                    .map_or(Phase::Resuming(Failure::Interrupted), Phase::Marking)
            }
            Phase::Marking(_) => self.marked(replies).unwrap_or_else(Phase::Ending),
            Phase::Settling { included, rounds } => {
                self.settled(included, rounds, replies).unwrap_or_else(Phase::Ending)
            }
            Phase::Resuming(failure) | Phase::Ending(failure) => return Some(Err(failure)),
        };
        let is_complete = self.parts.len() == self.parameters.partitions as usize;
        is_complete.then(|| Ok(Created { parts: self.parts.values().copied().collect(), pause: self.pause }))
    }

    fn check(&self, reply: Reply) -> Result<(), Failure> {
        let Parameters { id, max_moments, .. } = self.parameters;
        match reply {
            Reply::Moment(Response::Moments { moments, .. })
                if moments.iter().filter(|moment| moment.counts_against(id)).count() < max_moments as usize =>
            {
                Ok(())
            }
            Reply::Moment(Response::Moments { .. }) => Err(Failure::TooMany),
            reply => Err(Failure::Unavailable(reply)),
        }
    }

    fn marked(&mut self, replies: Vec<Reply>) -> Result<Phase, Failure> {
        let mut open = Vec::with_capacity(replies.len());
        for reply in replies {
            let Reply::Moment(Response::Marked { attempts, paused_us }) = reply else { return Err(failure_of(reply)) };
            self.pause = self.pause.max(Duration::from_micros(paused_us));
            open.push(attempts);
        }
        Ok(Phase::Settling { included: included_attempts(&open), rounds: 0 })
    }

    fn settled(
        &mut self,
        sent: BTreeMap<PartitionId, Vec<u64>>,
        rounds: u32,
        replies: Vec<Reply>,
    ) -> Result<Phase, Failure> {
        let mut included = BTreeMap::new();
        for ((partition, versions), reply) in sent.into_iter().zip(replies) {
            match reply {
                Reply::Moment(Response::Kept(moment)) => drop(self.parts.insert(partition, moment)),
                Reply::Moment(Response::Undecided) if rounds < MAX_SETTLE_ROUNDS => {
                    drop(included.insert(partition, versions))
                }
                reply => return Err(failure_of(reply)),
            }
        }
        Ok(Phase::Settling { included, rounds: rounds + 1 })
    }
}

fn failure_of(reply: Reply) -> Failure {
    match reply {
        Reply::Moment(Response::TooMany) => Failure::TooMany,
        Reply::Moment(Response::Interrupted) => Failure::Interrupted,
        reply => Failure::Unavailable(reply),
    }
}

/// Returns, for each partition, the prepared attempts that belong to the moment if they commit. `open` has the attempts
/// of each partition at its mark.
fn included_attempts(open: &[Vec<Attempt>]) -> BTreeMap<PartitionId, Vec<u64>> {
    let partitions = || (0..).map(PartitionId).zip(open);
    let known: BTreeSet<_> = partitions()
        .flat_map(|(partition, attempts)| attempts.iter().map(move |attempt| (partition, &attempt.id)))
        .collect();
    let is_prepared_everywhere = |Attempt { id, participants, .. }: &Attempt| {
        !participants.is_empty() && participants.iter().all(|partition| known.contains(&(*partition, id)))
    };
    let is_included = |attempt: &&Attempt| {
        attempt.prepared.is_none() || is_prepared_everywhere(attempt) || planted(Bug::MomentIncludesUnprepared)
    };
    let included: BTreeSet<_> = open.iter().flatten().filter(is_included).map(|attempt| &attempt.id).collect();
    let versions = |attempts: &[Attempt]| {
        attempts
            .iter()
            .filter(|attempt| included.contains(&attempt.id))
            .filter_map(|attempt| attempt.prepared)
            .collect()
    };
    partitions().map(|(partition, attempts)| (partition, versions(attempts))).collect()
}
