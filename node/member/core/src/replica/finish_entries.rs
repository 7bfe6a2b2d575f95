//! Proposes the steps that finish transactions: in the entry of the group's next command, or in an entry of their own.

use std::time::Duration;

use crate::group::LogPosition;
use crate::partition::{Command, Rules, txn};
use crate::replica::Replica;
use crate::replica::finish_queue::Share;
use crate::replica::pending::Proposal;
use crate::replica::round::Round;
use crate::time::Instant;

/// Size up to which a command takes steps. A shared entry must stay far below the size limit of a message.
const MAX_COMMAND_BYTES: usize = 64 * 1024;
/// More steps than this get their own entry.
const MAX_SHARED_STEPS: usize = 64;

impl Replica {
    /// Adds the waiting steps to a command that will be proposed now. If it can't take them, they follow it in this round.
    pub(super) fn add_finish_steps(&mut self, now: Instant, command: Command) -> (Command, Vec<Share>) {
        self.txns.finish_queue.mark_due();
        let is_shared = (1..=MAX_SHARED_STEPS).contains(&self.txns.finish_queue.steps())
            && Rules::at_level(self.format_level) >= Rules::Third
            && command.can_take_steps()
            && command.payload_bytes() <= MAX_COMMAND_BYTES
            && !self.write_pause.is_active(now);
        if !is_shared {
            return (command, Vec::new());
        }
        let (steps, shares) = self.txns.finish_queue.due();
        (Command::WithSteps(Box::new(command), steps), shares)
    }

    /// Proposes the steps that are due in entries of their own.
    pub(super) fn propose_finish_steps(&mut self, now: Instant, round: &mut Round) {
        while self.leads() && self.txns.finish_queue.is_due() && !self.write_pause.is_active(now) {
            let (steps, shares) = self.txns.finish_queue.due();
            let proposed = self.propose(self.entry(now, Command::Txn(txn::Command::Finish(steps))).encode());
            self.await_finish_steps(now, proposed, shares, round);
        }
    }

    /// Lets the requests wait for the entry with their steps, or rejects them if it was not proposed.
    pub(super) fn await_finish_steps(
        &mut self,
        now: Instant,
        proposed: Option<LogPosition>,
        shares: Vec<Share>,
        round: &mut Round,
    ) {
        for Share { request, deadline, first, count } in shares {
            let Some(position) = proposed else {
                round.replies.push((request, self.not_proposed()));
                continue;
            };
            let (lock_wait, share) = (Duration::ZERO, Some((first, count)));
            self.pending.proposals.push(Proposal { position, request, deadline, lock_wait, since: now, share });
        }
    }
}
