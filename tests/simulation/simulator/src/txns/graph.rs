//! Checks strict serializability: one order of all transactions must explain all reads and respect real time.
//!
//! The list of writers in each account gives the order of its writes. Together with reads and response times, this
//! defines a dependency graph. A valid order exists if the graph has no cycle.
//!
//! Source: the list-append checker of Kingsbury and Alvaro, "Elle: Inferring Isolation Anomalies from Experimental
//! Observations" (2020).

use std::collections::BTreeMap;

use super::record::Record;
use super::violation::Violation;
use super::{AccountId, Reported, TxnId};

/// A transaction or read, which takes effect atomically.
struct Node {
    name: String,
    invoked: u64,
    returned: Option<u64>,
    reads: Vec<(AccountId, Option<TxnId>)>,
}

/// The dependency graph. Indexes beyond `nodes` represent response times, and each node precedes its own response time.
struct Graph {
    nodes: Vec<Node>,
    after: Vec<Vec<usize>>,
}

/// Builds the dependency graph, and fails if it has a cycle.
pub fn check(record: &Record, marks: &BTreeMap<AccountId, Vec<TxnId>>) -> Result<(), Violation> {
    let mut graph = Graph { nodes: Vec::new(), after: Vec::new() };
    let mut writers: BTreeMap<TxnId, usize> = BTreeMap::new();
    for txn in marks.values().flatten() {
        writers.entry(*txn).or_insert_with(|| {
            let this = &record.txns[*txn as usize];
            let returned = this.returned.filter(|_| this.reported == Reported::Committed);
            let (name, reads) = (format!("transaction {txn}"), this.reads.clone());
            graph.nodes.push(Node { name, invoked: this.invoked, returned, reads });
            graph.nodes.len() - 1
        });
    }
    for (number, read) in record.account_reads.iter().enumerate() {
        let (name, returned) = (format!("read {number}"), Some(read.returned));
        graph.nodes.push(Node { name, invoked: read.invoked, returned, reads: read.seen.clone() });
    }
    graph.after = vec![Vec::new(); graph.nodes.len()];
    for marks in marks.values() {
        for pair in marks.windows(2) {
            graph.after[writers[&pair[0]]].push(writers[&pair[1]]);
        }
    }
    graph.order_reads(marks, &writers)?;
    graph.order_by_time();
    graph.find_cycle().map_or(Ok(()), |cycle| Err(Violation::Cycle(cycle)))
}

impl Graph {
    /// Orders each read after the write that it saw, and before the next write.
    fn order_reads(
        &mut self,
        marks: &BTreeMap<AccountId, Vec<TxnId>>,
        writers: &BTreeMap<TxnId, usize>,
    ) -> Result<(), Violation> {
        let mut places: BTreeMap<(AccountId, TxnId), usize> = BTreeMap::new();
        for (account_id, marks) in marks {
            places.extend(marks.iter().enumerate().map(|(place, txn)| ((*account_id, *txn), place)));
        }
        for reader in 0..self.nodes.len() {
            for (account_id, last) in self.nodes[reader].reads.clone() {
                let next = match last {
                    None => 0,
                    Some(txn) => *places.get(&(account_id, txn)).ok_or(Violation::LostWrite { account_id, txn })? + 1,
                };
                if let Some(last) = last.filter(|last| writers[last] != reader) {
                    self.after[writers[&last]].push(reader);
                }
                if let Some(next) = marks[&account_id].get(next).filter(|next| writers[next] != reader) {
                    self.after[reader].push(writers[next]);
                }
            }
        }
        Ok(())
    }

    /// Orders each node before all nodes that were invoked after its response, through a chain of response times.
    fn order_by_time(&mut self) {
        let answered = |(at, node): (usize, &Node)| Some((node.returned?, at));
        let mut responses: Vec<(u64, usize)> = self.nodes.iter().enumerate().filter_map(answered).collect();
        responses.sort_unstable();
        let first = self.nodes.len();
        for (number, (_, node)) in responses.iter().enumerate() {
            self.after[*node].push(first + number);
            let next = first + number + 1;
            self.after.push(if number + 1 < responses.len() { vec![next] } else { Vec::new() });
        }
        for (at, node) in self.nodes.iter().enumerate() {
            let earlier = responses.partition_point(|(returned, _)| *returned < node.invoked);
            if earlier > 0 {
                self.after[first + earlier - 1].push(at);
            }
        }
    }

    /// Returns a description of a cycle, if there is one.
    fn find_cycle(&self) -> Option<String> {
        const NEW: u8 = 0;
        const OPEN: u8 = 1;
        const DONE: u8 = 2;
        let mut states = vec![NEW; self.after.len()];
        for start in 0..self.after.len() {
            if states[start] != NEW {
                continue;
            }
            states[start] = OPEN;
            let mut path = vec![(start, 0)];
            while let Some((at, next)) = path.last_mut() {
                let Some(to) = self.after[*at].get(*next).copied() else {
                    states[*at] = DONE;
                    path.pop();
                    continue;
                };
                *next += 1;
                match states[to] {
                    NEW => {
                        states[to] = OPEN;
                        path.push((to, 0));
                    }
                    OPEN => return Some(self.describe(&path, to)),
                    _ => {}
                }
            }
        }
        None
    }

    fn describe(&self, path: &[(usize, usize)], first: usize) -> String {
        let cycle = path.iter().map(|(at, _)| *at).skip_while(|at| *at != first);
        let show = |at: usize| {
            let Some(Node { name, invoked, returned, reads }) = self.nodes.get(at) else { return "time".to_owned() };
            format!("{name} ({invoked} to {returned:?}, saw {reads:?})")
        };
        let mut shown: Vec<String> = cycle.map(show).collect();
        shown.dedup();
        shown.join(" before ")
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::txns::record::{AccountRead, Txn};

    fn txn(writes: &[AccountId], reads: &[(AccountId, Option<TxnId>)], invoked: u64, returned: Option<u64>) -> Txn {
        Txn {
            name: None,
            invoked,
            returned,
            reported: if returned.is_some() { Reported::Committed } else { Reported::Unknown },
            failed_by: None,
            reads: reads.to_vec(),
            writes: writes.iter().copied().collect(),
            keys: Vec::new(),
            groups: BTreeSet::new(),
        }
    }

    /// The invocation time, response time and result of a read.
    type Snapshot<'a> = (u64, u64, &'a [(AccountId, Option<TxnId>)]);

    fn record(txns: Vec<Txn>, account_reads: &[Snapshot<'_>]) -> Record {
        let read = |(invoked, returned, seen): &(u64, u64, &[(AccountId, Option<TxnId>)])| AccountRead {
            invoked: *invoked,
            returned: *returned,
            seen: seen.to_vec(),
        };
        Record { accounts: 2, txns, account_reads: account_reads.iter().map(read).collect(), ..Record::default() }
    }

    fn marks(of: &[&[TxnId]]) -> BTreeMap<AccountId, Vec<TxnId>> {
        of.iter().enumerate().map(|(account_id, marks)| (account_id, marks.to_vec())).collect()
    }

    #[test]
    fn transactions_at_the_same_time_may_be_in_any_order() {
        let txns = vec![txn(&[0], &[(0, None)], 0, Some(9)), txn(&[1], &[(1, None)], 0, Some(9))];
        let account_reads: &[(u64, u64, &[_])] = &[(1, 8, &[(0, Some(0)), (1, None)])];
        assert_eq!(check(&record(txns, account_reads), &marks(&[&[0], &[1]])), Ok(()));
    }

    #[test]
    fn two_reads_must_not_see_two_writes_in_two_orders() {
        let txns = vec![txn(&[0], &[(0, None)], 0, Some(9)), txn(&[1], &[(1, None)], 0, Some(9))];
        let account_reads: &[(u64, u64, &[_])] =
            &[(1, 8, &[(0, Some(0)), (1, None)]), (1, 8, &[(0, None), (1, Some(1))])];
        assert!(matches!(check(&record(txns, account_reads), &marks(&[&[0], &[1]])), Err(Violation::Cycle(_))));
    }

    #[test]
    fn a_read_sees_all_earlier_commits() {
        let txns = vec![txn(&[0], &[(0, None)], 0, Some(3))];
        let late: &[(u64, u64, &[_])] = &[(4, 8, &[(0, None)])];
        assert!(matches!(check(&record(txns.clone(), late), &marks(&[&[0]])), Err(Violation::Cycle(_))));
        let concurrent: &[(u64, u64, &[_])] = &[(2, 8, &[(0, None)])];
        assert_eq!(check(&record(txns, concurrent), &marks(&[&[0]])), Ok(()));
    }

    #[test]
    fn detects_write_skew() {
        let skew = [(0, None), (1, None)];
        let txns = vec![txn(&[0], &skew, 0, Some(9)), txn(&[1], &skew, 0, Some(9))];
        assert!(matches!(check(&record(txns, &[]), &marks(&[&[0], &[1]])), Err(Violation::Cycle(_))));
    }

    #[test]
    fn detects_a_read_of_a_lost_write() {
        let txns = vec![txn(&[0], &[(0, None)], 0, None)];
        let account_reads: &[(u64, u64, &[_])] = &[(1, 2, &[(0, Some(0))])];
        let forgotten = Err(Violation::LostWrite { account_id: 0, txn: 0 });
        assert_eq!(check(&record(txns, account_reads), &marks(&[&[]])), forgotten);
    }
}
