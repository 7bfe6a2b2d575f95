//! The state of the transactions that a process runs. An agent is one running state machine.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use annulus_core::id::{GroupId, PartitionId};
use annulus_core::partition::txn::{Decision, Id};
use annulus_core::time::Instant;
use annulus_core::txn::driver::{Driver, Input, Output, Timed};
use annulus_core::txn::{
    Answer, Contention, Coordinator, DeferredCloses, Recoveries, Recovery, Seen, Snapshot, Transaction,
};

/// The running transactions of a process.
#[derive(Debug, Default)]
pub struct TxnRunner {
    /// Number of agents so far.
    pub(crate) started: u64,
    pub(crate) agents: BTreeMap<u64, Agent>,
    pub(crate) closes: DeferredCloses,
    pub(crate) contention: Contention,
    pub(crate) recoveries: Recoveries,
}

#[derive(Debug)]
pub(crate) struct Agent {
    pub(crate) kind: Kind,
    pub(crate) deadline: Instant,
    /// Time of the timer that is scheduled.
    pub(crate) timer: Option<Instant>,
    /// Number of rounds of calls so far.
    pub(crate) turns: u32,
    pub(crate) groups: BTreeSet<GroupId>,
}

/// The client that waits for an agent's answer.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Client {
    pub(crate) number: usize,
    pub(crate) attempt: u64,
}

#[derive(Debug)]
pub(crate) enum Kind {
    Coordinator {
        driver: Driver<Coordinator>,
        client: Client,
        has_conditions: bool,
    },
    /// Keeps the transaction, to fall back to holding the keys if they keep changing.
    Snapshot {
        driver: Driver<Snapshot>,
        client: Client,
        transaction: Transaction,
    },
    Recovery {
        driver: Driver<Recovery>,
        found_in: PartitionId,
        id: Id,
    },
}

pub(crate) enum AgentResult {
    Answer(Answer),
    Seen(Seen),
    Decision(Option<Decision>),
}

/// The output of a step, and the state of the driver after it.
pub(crate) struct Progress {
    pub(crate) output: Output<AgentResult>,
    pub(crate) wake_at: Option<Instant>,
    pub(crate) is_over: bool,
}

impl Kind {
    pub(crate) fn step(
        &mut self,
        now: Instant,
        input: Input,
        write_time: Duration,
        closes: &mut DeferredCloses,
    ) -> Progress {
        match self {
            Self::Coordinator { driver, .. } => {
                progress(driver.step(now, input, write_time, closes), driver, AgentResult::Answer)
            }
            Self::Snapshot { driver, .. } => {
                progress(driver.step(now, input, write_time, closes), driver, AgentResult::Seen)
            }
            Self::Recovery { driver, .. } => {
                progress(driver.step(now, input, write_time, closes), driver, AgentResult::Decision)
            }
        }
    }
}

fn progress<M: Timed>(output: Output<M::Answer>, driver: &Driver<M>, result: fn(M::Answer) -> AgentResult) -> Progress {
    driver.check();
    let Output { requests, timeout, answer } = output;
    let output = Output { requests, timeout, answer: answer.map(result) };
    Progress { output, wake_at: driver.wake_at(), is_over: driver.is_over() }
}

impl TxnRunner {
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
        self.agents.values().filter(|agent| matches!(agent.kind, Kind::Coordinator { .. })).count() as u64
    }
}
