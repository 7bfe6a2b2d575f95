//! Tests of the transaction driver, with a fake router that can delay and lose replies.

use std::cell::RefCell;
use std::future::{Future, pending};

use annulus_core::id::{ClusterId, GroupId, MemberId};
use annulus_core::lane::{Operation, Reply, UnknownCause};
use annulus_core::map::{Member, MemberState};
use annulus_core::partition::txn::{
    Action, Command, Done, FinishResult, FinishStep, Finished, Id, Outcome as TxnReply, Prepare, Prepared,
};
use annulus_core::partition::{Item, Many};
use annulus_core::recovery;
use bytes::Bytes;
use tokio::sync::{mpsc, watch};
use tokio::task::LocalSet;
use tokio::time::timeout;

use super::recoveries::recover_abandoned;
use super::*;
use crate::router::{BootstrapError, Identified, Leadership, NodeStatus};

const LONG: Duration = Duration::from_secs(20);

/// The kind of an operation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Kind {
    Prepare,
    Probe,
    Finish,
    Read,
}

/// Accepts every prepare and decision. Delays the replies to the kinds in `held`.
struct Fake {
    submitted: RefCell<Vec<(GroupId, Operation)>>,
    held: watch::Sender<Vec<Kind>>,
    /// Returns the result of a finish step.
    settles: fn(&FinishStep) -> FinishResult,
    /// If set, finish steps have an unknown outcome.
    loses_steps: Cell<bool>,
}

impl Fake {
    fn new(held: &[Kind]) -> Rc<Self> {
        let settles = |step: &FinishStep| match step {
            FinishStep::Decide { decision, .. } => FinishResult::Decided(*decision),
            FinishStep::Resolve { .. } | FinishStep::Close { .. } => FinishResult::Done,
        };
        let held = watch::Sender::new(held.to_vec());
        Rc::new(Self { submitted: RefCell::default(), held, settles, loses_steps: Cell::new(false) })
    }

    fn release(&self) {
        self.held.send_replace(Vec::new());
    }

    /// Returns the finish requests in the order in which they were sent.
    fn entries(&self) -> Vec<(GroupId, Vec<FinishStep>)> {
        let submitted = self.submitted.borrow();
        let entries = submitted.iter().filter_map(|(group, operation)| match operation {
            Operation::Txn(Command::Finish(steps)) => Some((*group, steps.clone())),
            _ => None,
        });
        entries.collect()
    }

    fn count(&self, kind: Kind) -> usize {
        self.submitted.borrow().iter().filter(|(_, operation)| kind_of(operation) == kind).count()
    }

    /// Waits until `count` operations of this kind were submitted.
    async fn until(&self, kind: Kind, count: usize) {
        let mut tick = tokio::time::interval(Duration::from_millis(1));
        while self.count(kind) < count {
            tick.tick().await;
        }
    }
}

fn kind_of(operation: &Operation) -> Kind {
    match operation {
        Operation::Txn(Command::Finish(_)) => Kind::Finish,
        Operation::Txn(Command::Probe(_)) => Kind::Probe,
        Operation::Txn(_) => Kind::Prepare,
        _ => Kind::Read,
    }
}

impl Router for Fake {
    async fn submit(&self, group: GroupId, operation: Operation, _: Duration) -> Reply {
        self.submitted.borrow_mut().push((group, operation.clone()));
        let mut held = self.held.subscribe();
        let kind = kind_of(&operation);
        if held.wait_for(|held| !held.contains(&kind)).await.is_err() {
            pending::<()>().await;
        }
        match operation {
            Operation::Txn(Command::Prepare(Prepare { part, participants, .. })) => {
                let then = part.then.iter().map(|_| Done::Put(7)).collect();
                Reply::Txn(TxnReply::Prepared(Prepared {
                    holds: true,
                    failed: Default::default(),
                    then,
                    otherwise: Vec::new(),
                    participants,
                }))
            }
            Operation::Txn(Command::Probe(id)) => {
                let decision = Decision::Abort;
                Reply::Txn(TxnReply::Finished(Finished { id, decision, results: None, participants: Vec::new() }))
            }
            Operation::Txn(Command::Finish(_)) if self.loses_steps.get() => {
                Reply::OutcomeUnknown(UnknownCause::NoReply)
            }
            Operation::Txn(Command::Finish(steps)) => {
                Reply::Txn(TxnReply::Finish(steps.iter().map(self.settles).collect()))
            }
            Operation::GetMany { keys, .. } => {
                let item = Item { version: 7, value: Bytes::from_static(b"v"), ttl_ms: None };
                Reply::Many(Many { items: vec![Some(item); keys.len()], deletions: 0 })
            }
            other => panic!("not a transaction operation: {other:?}"),
        }
    }

    fn map(&self) -> Option<Arc<Map>> {
        None
    }

    fn leadership(&self, _: &Map, _: GroupId) -> Leadership {
        Leadership::Unknown
    }

    fn other_leader(&self, _: GroupId) -> Option<MemberId> {
        None
    }

    fn status(&self) -> NodeStatus {
        panic!("not used by transactions")
    }

    async fn bootstrap(&self, _: Map) -> Result<(), BootstrapError> {
        panic!("not used by transactions")
    }

    async fn identify(&self, _: &str) -> Result<Identified, String> {
        panic!("not used by transactions")
    }

    async fn evict(&self, _: Duration) -> usize {
        panic!("not used by transactions")
    }

    async fn recovery_step(&self, _: Option<&str>, _: recovery::Request) -> Result<recovery::Survey, String> {
        Err("this member has no lanes".to_owned())
    }

    fn is_linked(&self, _: MemberId) -> bool {
        false
    }

    fn end_eviction(&self) {}
}

fn map() -> Map {
    let member = Member {
        id: MemberId::new(1).unwrap(),
        name: "node-1".to_owned(),
        zone: String::new(),
        weight: 100,
        state: MemberState::Active,
        client_address: "127.0.0.1:1".to_owned(),
        peer_address: "127.0.0.1:2".to_owned(),
        admin_address: "127.0.0.1:3".to_owned(),
    };
    Map::bootstrap(ClusterId([7; 16]), 8, 1, vec![member]).unwrap()
}

/// Keys in two partitions, in their order.
fn keys() -> [Key; 2] {
    let key = |number: u32| Key::new(Bytes::from(format!("k{number}"))).unwrap();
    let at = |key: &Key| map().partition_of(key.bytes());
    let first = (0..).map(key).find(|key| at(key).0 == 2).unwrap();
    let second = (0..).map(key).find(|key| at(key).0 == 5).unwrap();
    [first, second]
}

const GROUPS: [PartitionId; 2] = [PartitionId(2), PartitionId(5)];

fn transaction() -> Transaction {
    let put = |key| Action::Put { key, value: Bytes::from_static(b"v"), ttl_ms: None };
    Transaction {
        name: Name::made_up(7),
        conditions: Vec::new(),
        locks: Vec::new(),
        then: keys().map(put).to_vec(),
        otherwise: Vec::new(),
        fence: None,
    }
}

fn local<F: Future<Output = ()>>(test: impl FnOnce() -> F) {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    LocalSet::new().block_on(&runtime, async { timeout(LONG, test()).await.expect("the test ends in time") });
}

fn transactions(fake: &Rc<Fake>) -> Transactions<Fake> {
    Transactions::new(Rc::clone(fake), Arc::new(Metrics::new()))
}

/// Waits until no transaction is running.
async fn wait_until_idle(transactions: &Transactions<Fake>) {
    let mut tick = tokio::time::interval(Duration::from_millis(1));
    while transactions.state.running.get() > 0 {
        tick.tick().await;
    }
}

#[test]
fn the_outcome_is_returned_before_the_finish_steps_complete() {
    local(async || {
        let fake = Fake::new(&[Kind::Finish]);
        let transactions = transactions(&fake);
        let outcome = transactions.run(&map(), transaction(), 1, LONG).await;
        let results = Some(vec![Done::Put(7); 2]);
        assert_eq!(outcome.answer, Answer::Committed { then: true, results, failed: Default::default() });
        assert_eq!((outcome.attempts, outcome.partitions, transactions.state.running.get()), (1, 2, 1));
        fake.release();
        wait_until_idle(&transactions).await;
        let sent: Vec<_> = fake.entries().into_iter().map(|(group, steps)| (group, steps.len())).collect();
        assert_eq!(
            sent,
            GROUPS.map(|partition| (partition.group(), 1)),
            "both partitions get the decision immediately"
        );
        // The `Close` steps follow later.
        fake.until(Kind::Finish, 4).await;
        assert!(fake.entries()[2..].iter().all(|(_, steps)| matches!(steps[..], [FinishStep::Close { .. }])));
    });
}

#[test]
fn a_transaction_continues_after_its_caller_is_dropped() {
    local(async || {
        let fake = Fake::new(&[Kind::Prepare]);
        let transactions = transactions(&fake);
        let map = map();
        tokio::select! {
            _ = transactions.run(&map, transaction(), 1, LONG) => panic!("nothing is prepared"),
            () = fake.until(Kind::Prepare, 2) => {}
        }
        fake.release();
        wait_until_idle(&transactions).await;
        let then = |steps: &[FinishStep]| matches!(steps, [FinishStep::Decide { decision: Decision::Then, .. }]);
        assert!(fake.entries().iter().all(|(_, steps)| then(steps)));
        let text = transactions.state.metrics.encode().unwrap();
        assert!(text.contains(r#"annulus_txns_total{outcome="committed",kind="several"} 1"#), "{text}");
    });
}

#[test]
fn a_timeout_aborts_and_an_unconfirmed_abort_is_unknown() {
    local(async || {
        for loses_steps in [false, true] {
            let fake = Fake::new(&[Kind::Prepare]);
            fake.loses_steps.set(loses_steps);
            let transactions = transactions(&fake);
            let outcome = transactions.run(&map(), transaction(), 1, Duration::from_millis(20)).await;
            let expected =
                if loses_steps { Answer::Unknown(UnknownCause::NoReply) } else { Answer::Failed(Failure::Conflict) };
            assert_eq!(outcome.answer, expected);
            let (group, steps) = &fake.entries()[0];
            assert_eq!(*group, GROUPS[0].group());
            assert!(matches!(steps[..], [FinishStep::Decide { decision: Decision::Abort, .. }]), "{steps:?}");
            wait_until_idle(&transactions).await;
        }
    });
}

#[test]
fn a_snapshot_without_replies_times_out() {
    local(async || {
        let fake = Fake::new(&[Kind::Read]);
        let transactions = transactions(&fake);
        let seen = transactions.snapshot(&map(), keys().to_vec(), Duration::from_millis(20)).await;
        assert_eq!(seen, Seen::Refused(Refusal::TimedOut));
        fake.release();
        let seen = transactions.snapshot(&map(), keys().to_vec(), LONG).await;
        assert!(matches!(seen, Seen::Items(items) if items.len() == 2));
        assert_eq!(transactions.state.running.get(), 0);
    });
}

#[test]
fn running_transactions_are_limited() {
    local(async || {
        let fake = Fake::new(&[]);
        let transactions = transactions(&fake);
        transactions.state.running.set(MAX_RUNNING);
        let outcome = transactions.run(&map(), transaction(), 1, LONG).await;
        assert_eq!(outcome.answer, Answer::Failed(Failure::Refused(Refusal::Busy)));
        let seen = transactions.snapshot(&map(), keys().to_vec(), LONG).await;
        assert_eq!((seen, fake.submitted.borrow().len()), (Seen::Refused(Refusal::Busy), 0));
    });
}

#[test]
fn the_close_steps_of_consecutive_transactions_are_all_sent_once() {
    local(async || {
        let fake = Fake::new(&[]);
        let transactions = transactions(&fake);
        for _ in 0..2 {
            transactions.run(&map(), transaction(), 1, LONG).await;
            wait_until_idle(&transactions).await;
        }
        fake.until(Kind::Finish, 5).await;
        let closes =
            |steps: &[FinishStep]| steps.iter().filter(|step| matches!(step, FinishStep::Close { .. })).count();
        while fake.entries().iter().map(|(_, steps)| closes(steps)).sum::<usize>() < 4 {
            fake.until(Kind::Finish, fake.count(Kind::Finish) + 1).await;
        }
        assert_eq!(fake.entries().iter().map(|(_, steps)| steps.len()).sum::<usize>(), 8);
    });
}

#[test]
fn a_transaction_can_have_requests_to_many_partitions_in_flight() {
    local(async || {
        let fake = Fake::new(&[Kind::Prepare]);
        let transactions = transactions(&fake);
        let key = |number| Key::new(Bytes::from(format!("k{number}"))).unwrap();
        let then = (0..60).map(|number| Action::Put { key: key(number), value: Bytes::new(), ttl_ms: None }).collect();
        let outcome = transactions.run(&map(), Transaction { then, ..transaction() }, 1, LONG);
        fake.until(Kind::Prepare, 8).await;
        fake.release();
        assert!(matches!(outcome.await.answer, Answer::Committed { then: true, .. }));
        wait_until_idle(&transactions).await;
    });
}

#[test]
fn repeated_reports_start_only_one_recovery() {
    local(async || {
        let fake = Fake::new(&[Kind::Probe]);
        let transactions = transactions(&fake);
        let (sender, receiver) = mpsc::channel(4);
        let recovering = recover_abandoned(transactions.clone(), receiver);
        let id = Id { name: Name::made_up(7), coordinator: 1, attempt: 0 };
        let found = (GROUPS[1].group(), Pointer { id, anchor: GROUPS[0] });
        let reporting = async {
            for _ in 0..3 {
                sender.send(vec![found.clone(), found.clone()]).await.unwrap();
            }
            fake.until(Kind::Probe, 1).await;
            fake.release();
            fake.until(Kind::Finish, 1).await;
            // After the recovery has ended, another report starts a new one.
            while fake.count(Kind::Probe) < 2 {
                sender.send(vec![found.clone()]).await.unwrap();
                tokio::task::yield_now().await;
            }
            drop(sender);
        };
        tokio::join!(recovering, reporting);
        let first = &fake.entries()[0];
        assert_eq!(first.0, GROUPS[1].group());
        assert!(matches!(first.1[..], [FinishStep::Resolve { decision: Decision::Abort, .. }]), "{first:?}");
    });
}
