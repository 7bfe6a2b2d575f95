//! The state of the transactions that a process runs. An agent is one running state machine.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use annulus_core::id::{GroupId, MemberId};
use annulus_core::lane::{Operation, Reply, UnknownCause};
use annulus_core::partition::txn::{Decision, FinishStep, Id};
use annulus_core::txn::{Answer, Coordinator, GroupRequest, Machine, Recovery, Seen, Snapshot, Transaction, Turn};

/// The running transactions of a process, and their calls to groups.
#[derive(Debug, Default)]
pub struct TxnRunner {
    pub(super) numbers: u64,
    pub(super) agents: BTreeMap<u64, Agent>,
    pub(super) calls: BTreeMap<u64, Call>,
    /// Queued finish steps, for each group with a batch in flight.
    pub(super) finish_queues: BTreeMap<GroupId, Vec<Step>>,
    pub(super) recovering: BTreeSet<(GroupId, Id)>,
}

#[derive(Debug)]
pub(super) struct Agent {
    pub(super) machine: Kind,
    pub(super) role: Role,
    pub(super) deadline: u64,
    /// Whether the agent has produced its result.
    pub(super) answered: bool,
    pub(super) gave_up: bool,
    /// Number of timers set so far.
    pub(super) timers: u64,
    pub(super) sleeps: bool,
    /// Number of calls in flight.
    pub(super) open: usize,
    /// Number of rounds of calls so far.
    pub(super) turns: u32,
    pub(super) groups: BTreeSet<GroupId>,
}

#[derive(Debug)]
pub(super) enum Kind {
    Coordinator(Coordinator),
    /// Keeps the transaction, to fall back to holding the keys if they keep changing.
    Snapshot(Snapshot, Transaction),
    Recovery(Recovery),
}

#[derive(Debug, Clone)]
pub(super) enum Role {
    Client { client: usize, attempt: u64 },
    Recovery(GroupId, Id),
}

/// A request to a group, across all its attempts.
#[derive(Debug)]
pub(super) struct Call {
    pub(super) caller: Caller,
    pub(super) group: GroupId,
    pub(super) operation: Operation,
    pub(super) until: u64,
    pub(super) pause: u64,
    /// Number of attempts so far.
    pub(super) attempt: usize,
    /// The recipient of the current attempt, unless that is local.
    pub(super) sent_to: Option<MemberId>,
    pub(super) is_open: bool,
    pub(super) unknown: Option<UnknownCause>,
}

#[derive(Debug)]
pub(super) enum Caller {
    /// The agent, and its number for this call.
    Agent(u64, u32),
    /// A batch of finish steps, and whether to send the next batch after it.
    Steps(Vec<Step>, bool),
}

#[derive(Debug)]
pub(super) struct Step {
    pub(super) agent: u64,
    pub(super) number: u32,
    pub(super) settle: FinishStep,
    pub(super) until: u64,
}

pub(super) enum AgentResult {
    Answer(Answer),
    Seen(Seen),
    Decision(Option<Decision>),
}

pub(super) struct Progress {
    pub(super) asks: Vec<GroupRequest>,
    pub(super) wake_in: Option<Duration>,
    pub(super) result: Option<AgentResult>,
    pub(super) is_over: bool,
}

impl Progress {
    fn of<A>(turn: Turn<A>, result: impl FnOnce(A) -> AgentResult) -> Self {
        let Turn { asks, wake_in, answer, is_over } = turn;
        Self { asks, wake_in, result: answer.map(result), is_over }
    }
}

pub(super) enum Input {
    Begin,
    Reply(u32, Reply),
    Wake,
    GiveUp,
}

impl Kind {
    pub(super) fn step(&mut self, what: Input) -> Progress {
        fn turn<M: Machine>(
            machine: &mut M,
            what: Input,
            give_up: impl FnOnce(&mut M) -> Turn<M::Answer>,
        ) -> Turn<M::Answer> {
            match what {
                Input::Begin => machine.begin(),
                Input::Reply(number, reply) => machine.hear(number, reply),
                Input::Wake => machine.wake(),
                Input::GiveUp => give_up(machine),
            }
        }
        match self {
            Self::Coordinator(machine) => Progress::of(turn(machine, what, Coordinator::give_up), AgentResult::Answer),
            Self::Snapshot(machine, _) => {
                let give_up = |_: &mut Snapshot| Turn { is_over: true, ..Turn::default() };
                Progress::of(turn(machine, what, give_up), AgentResult::Seen)
            }
            Self::Recovery(machine) => {
                let give_up = |_: &mut Recovery| Turn { is_over: true, ..Turn::default() };
                Progress::of(turn(machine, what, give_up), AgentResult::Decision)
            }
        }
    }
}

impl TxnRunner {
    pub(super) fn next(&mut self) -> u64 {
        self.numbers += 1;
        self.numbers
    }

    /// Returns the number of running agents.
    pub fn len(&self) -> usize {
        self.agents.len()
    }

    /// Whether no agent is running.
    pub fn is_empty(&self) -> bool {
        self.agents.is_empty()
    }

    /// Returns the number of running coordinators.
    pub fn coordinators(&self) -> u64 {
        self.agents.values().filter(|agent| matches!(agent.machine, Kind::Coordinator(_))).count() as u64
    }
}
