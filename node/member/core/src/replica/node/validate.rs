//! Validates peer messages before they reach raft-rs.
//!
//! raft-rs trusts its peers. It panics on some messages that no correct replica sends, and treats term 0 as a local
//! message. This module drops such messages. It checks only that a message is plausible. The link identifies the
//! sender.
//!
//! # Invariants
//!
//! - No message that would make raft-rs panic reaches it.
//! - No bytes from another member reach the protobuf parser of raft-rs.

use annulus_types::id::MemberId;
use raft::StateRole;
use raft::eraftpb::{Entry, Message, MessageType};

use crate::group::{LogPosition, is_valid_conf_state};
use crate::message::{Chunk, is_sendable};
use crate::replica::error::Error;
use crate::replica::node::Node;

/// Upper bound on terms and indexes. No group reaches it, and Raft can add to it without overflow.
const TOO_HIGH: u64 = 1 << 62;

/// Returns whether the message is safe to pass to Raft.
pub fn is_safe(node: &Node, from: MemberId, message: &Message) -> bool {
    let numbers = [message.log_term, message.index, message.commit, message.commit_term, message.reject_hint];
    let is_plausible = from != node.member()
        && is_sendable(message.get_msg_type())
        && (1..TOO_HIGH).contains(&message.term)
        && numbers.into_iter().all(|number| number < TOO_HIGH)
        && (message.request_snapshot == 0 || message.get_msg_type() == MessageType::MsgAppendResponse);
    let raft = node.raft();
    is_plausible
        && match message.get_msg_type() {
            MessageType::MsgAppend => {
                let before = LogPosition { index: message.index, term: message.log_term };
                are_contiguous(before, &message.entries, message.term)
            }
            MessageType::MsgAppendResponse => message.reject || message.index <= node.last_index(),
            // Only a replica with a durable log may start or win an election (see `drain`).
            MessageType::MsgRequestVoteResponse => {
                message.reject || raft.state != StateRole::Candidate || node.is_durable()
            }
            MessageType::MsgTimeoutNow => node.follows(from, message.term),
            _ => true,
        }
}

/// Whether this is a late heartbeat for the removed replica that this blank one replaced.
pub fn is_for_predecessor(node: &Node, message: &Message) -> bool {
    node.is_blank() && message.commit > node.last_index() && message.get_msg_type() == MessageType::MsgHeartbeat
}

/// Fails if this replica has lost entries that it acknowledged. The commit index in a heartbeat never exceeds the
/// follower's acknowledged index. A shorter log means that the volume was restored from an old copy or lost synced
/// writes, so it must not vote.
pub fn check_no_lost_entries(node: &Node, message: &Message) -> Result<(), Error> {
    let is_leaders = message.get_msg_type() == MessageType::MsgHeartbeat && message.term >= node.term();
    let (acknowledged, last) = (message.commit, node.last_index());
    if is_leaders && acknowledged > last {
        return Err(Error::Forgotten { group: node.group(), acknowledged, last });
    }
    Ok(())
}

/// Returns whether a snapshot chunk is plausible for this replica.
pub fn is_plausible_chunk(node: &Node, from: MemberId, chunk: &Chunk) -> bool {
    let stream = chunk.stream;
    from != node.member()
        && (1..TOO_HIGH).contains(&stream.term)
        && (1..=stream.term).contains(&stream.position.term)
        && (1..TOO_HIGH).contains(&stream.position.index)
        && chunk.last.as_ref().is_none_or(|last| is_valid_conf_state(&last.state, Some(node.member())))
}

/// Returns whether `entries` directly follow `before`, with terms that never decrease and do not exceed `term`.
fn are_contiguous(before: LogPosition, entries: &[Entry], term: u64) -> bool {
    // Only index 0 has term 0. Raft also uses term 0 for any index that it does not have.
    if (before.index == 0) != (before.term == 0) || before.term > term {
        return false;
    }
    let mut last = before;
    entries.iter().all(|entry| {
        let follows = entry.index == last.index + 1 && (last.term.max(1)..=term).contains(&entry.term);
        last = LogPosition { index: entry.index, term: entry.term };
        follows
    })
}

#[cfg(test)]
mod tests {
    use raft::eraftpb::ConfState;

    use super::*;

    fn entries(positions: &[(u64, u64)]) -> Vec<Entry> {
        positions.iter().map(|(index, term)| Entry { index: *index, term: *term, ..Entry::default() }).collect()
    }

    fn at(index: u64, term: u64) -> LogPosition {
        LogPosition { index, term }
    }

    #[test]
    fn entries_must_be_contiguous_with_ordered_terms() {
        assert!(are_contiguous(at(4, 2), &entries(&[(5, 2), (6, 3)]), 3));
        assert!(are_contiguous(at(0, 0), &entries(&[(1, 1)]), 1));
        assert!(are_contiguous(at(4, 2), &[], 2));
        for (before, rest, term) in [
            (at(4, 2), vec![(6, 2)], 2),
            (at(4, 2), vec![(5, 2), (5, 2)], 2),
            (at(4, 2), vec![(5, 1)], 2),
            (at(4, 2), vec![(5, 3)], 2),
            (at(4, 3), vec![], 2),
            (at(9, 0), vec![], 2),
            (at(0, 1), vec![], 2),
            (at(0, 0), vec![(1, 0)], 2),
        ] {
            assert!(!are_contiguous(before, &entries(&rest), term), "{before:?} {rest:?} {term}");
        }
    }

    #[test]
    fn a_configuration_names_each_member_once_and_has_a_voter() {
        let conf_state = |voters: &[u64], learners: &[u64]| ConfState {
            voters: voters.to_vec(),
            learners: learners.to_vec(),
            ..ConfState::default()
        };
        let member = MemberId::new(1);
        assert!(is_valid_conf_state(&conf_state(&[1, 2, 3], &[4]), member));
        assert!(is_valid_conf_state(&conf_state(&[2], &[1]), member));
        for (voters, learners) in
            [(vec![], vec![1]), (vec![1, 1], vec![]), (vec![1, 0], vec![]), (vec![1], vec![1]), (vec![2], vec![])]
        {
            assert!(!is_valid_conf_state(&conf_state(&voters, &learners), member), "{voters:?} {learners:?}");
        }
        let joint = ConfState { voters_outgoing: vec![1, 2], learners_next: vec![2], ..conf_state(&[1, 3], &[]) };
        assert!(is_valid_conf_state(&joint, member));
        assert!(!is_valid_conf_state(&ConfState { auto_leave: true, ..conf_state(&[1], &[]) }, member));
        assert!(!is_valid_conf_state(&ConfState { auto_leave: true, ..joint }, member));
    }
}
