//! Preferred leaders: each member leads its share of the partitions that it holds.
//!
//! A member with `n` replicas should lead `n / RF` partitions, rounded down or up. A solution always exists, because
//! giving each replica `1 / RF` of a leadership is a fractional one. The first pass gives each member its share rounded
//! down. The second assigns the remaining partitions, up to the shares rounded up. An augmenting path never lowers a
//! member's count, so both bounds hold. Each partition takes the first member in ring order that has room, or else the
//! shortest augmenting path.

use std::collections::VecDeque;

/// Returns the preferred leader of each partition.
pub(super) fn choose(replicas: &[Vec<usize>], members: usize, replication_factor: usize) -> Vec<usize> {
    let mut held = vec![0; members];
    replicas.iter().flatten().for_each(|member| held[*member] += 1);
    let rounded_down = held.iter().map(|held| held / replication_factor).collect();
    let rounded_up = held.iter().map(|held| held.div_ceil(replication_factor)).collect();

    let mut election =
        Election { replicas, room: Vec::new(), led: vec![Vec::new(); members], leader: vec![None; replicas.len()] };
    for room in [rounded_down, rounded_up] {
        election.room = room;
        election.round(members);
    }
    election.leader.into_iter().map(|leader| leader.expect("shares rounded up are enough for all")).collect()
}

struct Election<'a> {
    replicas: &'a [Vec<usize>],
    /// Maximum number of partitions that each member may lead.
    room: Vec<usize>,
    /// The partitions that each member leads.
    led: Vec<Vec<usize>>,
    leader: Vec<Option<usize>>,
}

impl Election<'_> {
    /// Assigns as many leaders as `room` allows.
    fn round(&mut self, members: usize) {
        // Members that a failed search visited cannot reach free room in this round, so they stay marked.
        let mut seen = vec![false; members];
        for partition in 0..self.replicas.len() {
            if self.leader[partition].is_some() {
                continue;
            }
            let dead = seen.clone();
            if self.search(partition, &mut seen) {
                seen = dead;
            }
        }
    }

    fn search(&mut self, root: usize, seen: &mut [bool]) -> bool {
        let mut reached_from = vec![root; seen.len()];
        let mut queue = VecDeque::from([root]);
        while let Some(partition) = queue.pop_front() {
            for member in self.replicas[partition].iter().copied() {
                if std::mem::replace(&mut seen[member], true) {
                    continue;
                }
                reached_from[member] = partition;
                if self.led[member].len() < self.room[member] {
                    self.give(member, &reached_from);
                    return true;
                }
                queue.extend(&self.led[member]);
            }
        }
        false
    }

    /// Applies the augmenting path that ends at `member`.
    fn give(&mut self, mut member: usize, reached_from: &[usize]) {
        loop {
            let partition = reached_from[member];
            let displaced = self.leader[partition].replace(member);
            self.led[member].push(partition);
            let Some(displaced) = displaced else { return };
            self.led[displaced].retain(|led| *led != partition);
            member = displaced;
        }
    }
}
