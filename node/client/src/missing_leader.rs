//! Explains why a call found no leader, using the cached ring and the list of unreachable members.
//!
//! It sends no requests, because the call has already timed out.

use annulus_types::id::MemberId;

use crate::directory::{Table, Target};
use crate::error::NO_LEADER;
use crate::reach::Reach;
use crate::ring::Member;

/// Longest list of members in an explanation.
pub(crate) const MAX_NAMED: usize = 5;

/// Returns the explanation, or `None` if a leader exists, is not needed, or is unknown.
pub(crate) fn explain(table: &Table, reach: &Reach, target: Target<'_>) -> Option<String> {
    let ring = &table.ring;
    let is_down = |member: &&Member| member.client_address.parse().is_ok_and(|address| reach.is_down(&address));
    match target {
        Target::Holder(_) => None,
        Target::AnyMember => match ring.leaderless() {
            0 => None,
            count => {
                let down: Vec<&Member> = ring.members.iter().filter(is_down).collect();
                let all = ring.partitions();
                Some(format!("{count} of {all} partitions have{NO_LEADER}{}", no_response(&down)))
            }
        },
        Target::Leader(key) => {
            let partition = ring.partition_of(key);
            if !ring.is_leaderless(partition) {
                return None;
            }
            let replicas: &[MemberId] = &ring.assignment_of(key).replicas;
            let down: Vec<&Member> = replicas.iter().filter_map(|id| ring.member(*id)).filter(is_down).collect();
            let (all, responding) = (replicas.len(), replicas.len() - down.len());
            let needed = all / 2 + 1;
            let quorum = match responding {
                // The client may not reach the addresses that members have for each other.
                0 => String::new(),
                _ if responding >= needed => String::new(),
                1 => format!(": only 1 of its {all} members responds, and it needs {needed}"),
                _ => format!(": only {responding} of its {all} members respond, and it needs {needed}"),
            };
            Some(format!("partition {} has{NO_LEADER}{quorum}{}", partition.0, no_response(&down)))
        }
    }
}

/// Lists members that did not respond.
fn no_response(down: &[&Member]) -> String {
    if down.is_empty() {
        return String::new();
    }
    let named = down.iter().take(MAX_NAMED).map(|member| format!("{} ({})", member.name, member.client_address));
    let more = if down.len() > MAX_NAMED { format!(" and {} more", down.len() - MAX_NAMED) } else { String::new() };
    format!("; no response from {}{more}", named.collect::<Vec<_>>().join(", "))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_member_list_is_truncated() {
        let member = |number: u64| Member {
            id: MemberId::new(number).unwrap(),
            name: format!("node-{number}"),
            zone: String::new(),
            state: crate::MemberState::Active,
            client_address: format!("h{number}:1"),
            weight: None,
            peer_address: None,
            admin_address: None,
        };
        let members: Vec<Member> = (1..=7).map(member).collect();
        let text = no_response(&members.iter().collect::<Vec<_>>());
        assert!(text.ends_with("node-5 (h5:1) and 2 more"), "{text}");
        assert_eq!(no_response(&[]), "");
    }
}
