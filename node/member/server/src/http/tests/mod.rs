//! Tests of the HTTP API. They send raw bytes over a real socket to a server with a fake router.

mod admin;
mod admission;
mod batches;
mod connections;
mod etcd;
mod evict;
mod fences;
mod history;
mod keys;
mod listing;
mod lock_machine;
mod locks;
mod malformed;
mod members;
mod multi_key;
mod numbers;
mod plan;
mod probes;
mod renewals;
mod txn_machine;
mod txns;
mod txns_malformed;
mod watches;

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, VecDeque};
use std::future::{Future, pending};
use std::net::SocketAddr;
use std::ops::Bound;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use annulus_core::id::{ClusterId, GroupId, MemberId};
use annulus_core::lane::{Changed, Operation, Refusal, Reply, UnknownCause};
use annulus_core::map::{Assignment, Map, Member, MemberState, Move};
use annulus_core::partition::{
    Change, Condition, EndedKey, Item, Outcome, Page, PreparedKey, Scan, TxnQuery, TxnReport, Write,
};
use annulus_core::recovery;
use bytes::Bytes;
use serde_json::Value;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::{JoinHandle, LocalSet, spawn_local};

use self::lock_machine::LockMachine;
use self::txn_machine::TxnMachine;
use super::{Limits, Management, Port, Resources, serve};
use crate::activity::Activity;
use crate::metrics::Metrics;
use crate::router::{BootstrapError, DiskSpace, Identified, Leadership, NodeStatus, Router};

const CLUSTER: ClusterId = ClusterId([7; 16]);
const PARTITIONS: u32 = 8;

/// An in-memory store. It returns scripted replies first, and otherwise behaves like a partition.
struct Fake {
    map: RefCell<Option<Arc<Map>>>,
    keys: RefCell<BTreeMap<Bytes, Item>>,
    locks: LockMachine,
    txns: TxnMachine,
    version: Cell<u64>,
    /// Replies to return instead of executing operations.
    scripted: RefCell<VecDeque<Reply>>,
    submitted: RefCell<Vec<(GroupId, Operation, Duration)>>,
    /// Maximum number of keys in one page, regardless of the requested limit.
    page_keys: Cell<usize>,
    /// Keys of transactions that are prepared and end while a page is read: one for each partition that is read.
    txn_keys: RefCell<VecDeque<Bytes>>,
    /// If set, operations never complete.
    silent: Cell<bool>,
    other_leader: Cell<Option<MemberId>>,
    not_ready: RefCell<Vec<String>>,
    first_map: RefCell<Option<Map>>,
    /// Identities of nodes by admin address. Other addresses are unreachable.
    nodes: RefCell<BTreeMap<String, Identified>>,
    /// Current and highest number of concurrent `identify` calls.
    identify_calls: Cell<(usize, usize)>,
    /// Duration of the current eviction.
    evicted: Cell<Option<Duration>>,
}

impl Fake {
    fn new() -> Rc<Self> {
        Rc::new(Self {
            map: RefCell::new(Some(Arc::new(map()))),
            keys: RefCell::default(),
            locks: LockMachine::new(),
            txns: TxnMachine::default(),
            version: Cell::new(16),
            scripted: RefCell::default(),
            submitted: RefCell::default(),
            page_keys: Cell::new(usize::MAX),
            txn_keys: RefCell::default(),
            silent: Cell::new(false),
            other_leader: Cell::new(None),
            not_ready: RefCell::default(),
            first_map: RefCell::default(),
            nodes: RefCell::default(),
            identify_calls: Cell::default(),
            evicted: Cell::default(),
        })
    }

    fn put(&self, key: impl Into<Vec<u8>>, value: impl Into<Vec<u8>>) -> u64 {
        self.version.set(self.version.get() + 1);
        let item = Item { version: self.version.get(), value: Bytes::from(value.into()), ttl_ms: None };
        self.keys.borrow_mut().insert(Bytes::from(key.into()), item);
        self.version.get()
    }

    /// Lets all members support this format level.
    fn set_level(&self, level: u16) {
        *self.map.borrow_mut() = Some(Arc::new(Map { level, ..map() }));
    }

    fn fill<K: Into<Vec<u8>>>(&self, keys: impl IntoIterator<Item = K>, value: &str) {
        for key in keys {
            self.put(key, value);
        }
    }

    fn script(&self, reply: Reply) {
        self.scripted.borrow_mut().push_back(reply);
    }

    fn write(&self, write: &Write) -> Outcome {
        let current = self.keys.borrow().get(write.key.bytes()).map(|item| item.version);
        let holds = match write.condition {
            Condition::Always => true,
            Condition::Exists => current.is_some(),
            Condition::Absent => current.is_none(),
            Condition::Version(version) => current == Some(version),
        };
        match &write.change {
            _ if !holds => Outcome::ConditionFailed { current },
            Change::Put { value, .. } | Change::Update { value } => {
                let version = self.put(write.key.bytes().to_vec(), value.to_vec());
                Outcome::Written { version, created: current.is_none(), ttl_ms: None }
            }
            Change::Touch { ttl_ms } => match self.keys.borrow_mut().get_mut(write.key.bytes()) {
                Some(item) => {
                    item.ttl_ms = *ttl_ms;
                    Outcome::Written { version: item.version, created: false, ttl_ms: *ttl_ms }
                }
                None => Outcome::NotFound,
            },
            Change::Delete => match self.keys.borrow_mut().remove(write.key.bytes()) {
                Some(_) => Outcome::Deleted,
                None => Outcome::NotFound,
            },
        }
    }

    fn scan(&self, group: GroupId, scan: &Scan) -> Page {
        let keys = self.keys.borrow();
        let from = scan.after.clone().map_or(Bound::Included(scan.prefix.clone()), Bound::Excluded);
        let here = |key: &Bytes| map().partition_of(key).group() == group && key.starts_with(&scan.prefix);
        let mut rest = keys.range((from, Bound::Unbounded)).filter(|(key, _)| here(key));
        let most = self.page_keys.get().min(scan.limit as usize);
        let items = rest.by_ref().take(most).map(|(key, item)| {
            let value = if scan.values { item.value.clone() } else { Bytes::new() };
            (key.clone(), Item { value, ..item.clone() })
        });
        Page { items: items.collect(), more: rest.next().is_some(), txns: scan.txns.map(|query| self.report(query)) }
    }

    /// Builds a transaction report with the next of `txn_keys`, if any.
    fn report(&self, query: TxnQuery) -> TxnReport {
        let key = self.txn_keys.borrow_mut().pop_front();
        let ended = key.iter().map(|key| EndedKey { key: key.clone(), age_us: 0, is_local: false }).collect();
        let prepared = key.iter().map(|key| PreparedKey { key: key.clone(), is_local: false }).collect();
        TxnReport { index: 7, within_us: query.within_us, ended, prepared: query.after_index.map(|_| prepared) }
    }

    fn list_locks(&self, group: GroupId, scan: &Scan) -> Reply {
        let mut locks = self.locks.list(scan);
        locks.retain(|view| map().partition_of(view.name.bytes()).group() == group);
        let most = self.page_keys.get().min(scan.limit as usize);
        let more = locks.len() > most;
        locks.truncate(most);
        Reply::Locks { locks, more, index: None }
    }
}

impl Router for Fake {
    async fn submit(&self, group: GroupId, operation: Operation, timeout: Duration) -> Reply {
        self.submitted.borrow_mut().push((group, operation.clone(), timeout));
        if self.silent.get() {
            pending::<()>().await;
        }
        if let Some(reply) = self.scripted.borrow_mut().pop_front() {
            return reply;
        }
        match operation {
            Operation::Write(write) if write.fence.is_some() => Reply::Write(self.locks.write(&write)),
            Operation::Write(write) => Reply::Write(self.write(&write)),
            Operation::Get { key, .. } => Reply::Get(self.keys.borrow().get(key.bytes()).cloned()),
            Operation::Scan { scan, .. } => Reply::Scan(self.scan(group, &scan)),
            Operation::ReadMap { .. } => Reply::Map(map().encode()),
            Operation::ChangeMap(_) => Reply::Changed(Ok(Changed { epoch: 6, ..Changed::default() })),
            Operation::ReadLock { name, .. } => Reply::LockView(self.locks.view(&name)),
            Operation::ListLocks { scan, .. } => self.list_locks(group, &scan),
            Operation::Lock(command) => self.locks.submit(command).await,
            Operation::Txn(_) | Operation::GetMany { .. } | Operation::ReadTxn { .. } | Operation::ListTxns { .. } => {
                self.txns.submit(group, operation, timeout).await
            }
            Operation::ReadPolicy { .. } => Reply::Policy(None),
            Operation::ReadPlan
            | Operation::ReadHistory { .. }
            | Operation::ReplacePolicy(_)
            | Operation::Watch(_)
            | Operation::Moment(_)
            | Operation::Restore(_)
            | Operation::Standby(_)
            | Operation::Check(_)
            | Operation::Keyspace(_)
            | Operation::ScanMany { .. }
            | Operation::Usage(_)
            | Operation::ReadRestore => {
                panic!("a test scripts these")
            }
        }
    }

    fn map(&self) -> Option<Arc<Map>> {
        self.map.borrow().clone()
    }

    fn leadership(&self, _: &Map, group: GroupId) -> Leadership {
        if group.0.is_multiple_of(2) { Leadership::Led(member(1)) } else { Leadership::Leaderless }
    }

    fn other_leader(&self, _: GroupId) -> Option<MemberId> {
        self.other_leader.get()
    }

    fn status(&self) -> NodeStatus {
        NodeStatus {
            id: member(1),
            name: "node-1".to_owned(),
            zone: "a".to_owned(),
            weight: 100,
            client_address: "10.0.0.1:7070".to_owned(),
            peer_address: "10.0.0.1:7270".to_owned(),
            admin_address: "10.0.0.1:7170".to_owned(),
            cluster: self.map().map(|map| map.cluster),
            is_given_up: false,
            epoch: self.map().map_or(0, |map| map.epoch),
            not_ready: self.not_ready.borrow().clone(),
            can_serve: self.not_ready.borrow().is_empty(),
            lanes: 2,
            replicas: 9,
            leaders: 3,
            moves_in: 2,
            evicted: self.evicted.get().is_some(),
            disk: Some(DiskSpace { free_bytes: 3 << 30, total_bytes: 10 << 30, data_bytes: 1 << 30 }),
            uptime: Duration::from_secs(60),
        }
    }

    async fn bootstrap(&self, map: Map) -> Result<(), BootstrapError> {
        let ours = self.first_map.borrow().clone();
        match ours {
            Some(ours) if ours == map => Ok(()),
            Some(ours) => Err(BootstrapError::Conflict { ours: ours.cluster, theirs: map.cluster }),
            None if map.member(member(1)).is_none() => Err(BootstrapError::NotAMember { member: member(1) }),
            None => {
                *self.first_map.borrow_mut() = Some(map);
                Ok(())
            }
        }
    }

    async fn identify(&self, admin_address: &str) -> Result<Identified, String> {
        let (now, most) = self.identify_calls.get();
        self.identify_calls.set((now + 1, most.max(now + 1)));
        tokio::task::yield_now().await;
        let (now, most) = self.identify_calls.get();
        self.identify_calls.set((now - 1, most));
        self.nodes.borrow().get(admin_address).cloned().ok_or_else(|| "connection refused".to_owned())
    }

    async fn evict(&self, duration: Duration) -> usize {
        self.evicted.set(Some(duration));
        3
    }

    async fn recovery_step(&self, _: Option<&str>, _: recovery::Request) -> Result<recovery::Survey, String> {
        Err("this member has no lanes".to_owned())
    }

    fn is_linked(&self, _: MemberId) -> bool {
        false
    }

    fn end_eviction(&self) {
        self.evicted.set(None);
    }
}

fn member(number: u64) -> MemberId {
    MemberId::new(number).unwrap()
}

fn map() -> Map {
    let members = (1..=3).map(|number| Member {
        id: member(number),
        name: format!("node-{number}"),
        zone: "a".to_owned(),
        weight: 100,
        state: MemberState::Active,
        client_address: format!("10.0.0.{number}:7070"),
        peer_address: format!("10.0.0.{number}:7270"),
        admin_address: format!("10.0.0.{number}:7170"),
    });
    let replicas: Vec<_> = (1..=3).map(member).collect();
    let assignment = Assignment { replicas: replicas.clone(), leader: member(1) };
    Map {
        cluster: CLUSTER,
        epoch: 5,
        replication_factor: 3,
        wanted_factor: 0,
        first_version: 0,
        fence: 0,
        level: 0,
        members: members.collect(),
        assignments: vec![assignment; PARTITIONS as usize],
        map_voters: replicas.clone(),
        map_target: replicas,
        targets: BTreeMap::new(),
        moves: BTreeMap::new(),
    }
}

/// A running HTTP server and its fake store.
struct Server {
    address: SocketAddr,
    fake: Rc<Fake>,
    resources: Arc<Resources>,
    shutdown: watch::Sender<bool>,
    serving: JoinHandle<()>,
}

/// Runs a test on this thread, with a time limit.
fn run(test: impl Future<Output = ()>) {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    LocalSet::new().block_on(&runtime, async {
        tokio::time::timeout(Duration::from_secs(20), test).await.expect("the test ends in time");
    });
}

/// Runs a test against a server with these limits.
fn with_limits<F: Future<Output = ()>>(port: Port, limits: Limits, test: impl FnOnce(Server) -> F) {
    run(async {
        let resources = Resources::new(limits, Arc::new(Metrics::new()), Arc::default(), Activity::default());
        test(Server::serve(port, Fake::new(), resources).await).await;
    });
}

/// Runs a test against a client port.
fn client_port<F: Future<Output = ()>>(test: impl FnOnce(Server) -> F) {
    with_limits(Port::Client, Limits::default(), test);
}

/// Runs a test against an admin port.
fn admin_port<F: Future<Output = ()>>(test: impl FnOnce(Server) -> F) {
    with_limits(Port::Admin, Limits::default(), test);
}

impl Server {
    async fn serve(port: Port, fake: Rc<Fake>, resources: Arc<Resources>) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let (shutdown, stop) = watch::channel(false);
        let serving =
            spawn_local(serve(listener, port, Rc::clone(&fake), Management::HANDLERS, Arc::clone(&resources), stop));
        Self { address, fake, resources, shutdown, serving }
    }

    /// Starts a second server, like another I/O thread of the same member.
    async fn another_thread(&self) -> Self {
        Self::serve(Port::Client, Rc::clone(&self.fake), Arc::clone(&self.resources)).await
    }

    async fn connect(&self) -> Client {
        Client { stream: TcpStream::connect(self.address).await.unwrap(), unread: Vec::new() }
    }

    /// Sends one request, such as `"PUT /v1/kv/a"`, on a new connection.
    async fn call(&self, request: &str, headers: &[&str], body: &[u8]) -> RawResponse {
        let mut client = self.connect().await;
        client.call(request, headers, body).await
    }

    async fn get(&self, path: &str) -> RawResponse {
        self.call(&format!("GET {path}"), &[], b"").await
    }
}

/// A connection that sends raw bytes.
struct Client<S = TcpStream> {
    stream: S,
    unread: Vec<u8>,
}

impl<S: AsyncRead + AsyncWrite + Unpin> Client<S> {
    async fn send(&mut self, bytes: &[u8]) {
        self.stream.write_all(bytes).await.unwrap();
    }

    async fn call(&mut self, request: &str, headers: &[&str], body: &[u8]) -> RawResponse {
        let mut head = format!("{request} HTTP/1.1\r\nHost: test\r\n");
        headers.iter().for_each(|header| head.push_str(&format!("{header}\r\n")));
        if !body.is_empty() {
            head.push_str(&format!("Content-Length: {}\r\n", body.len()));
        }
        self.send(&[head.as_bytes(), b"\r\n", body].concat()).await;
        self.read_response(request.starts_with("HEAD")).await
    }

    async fn response(&mut self) -> RawResponse {
        self.read_response(false).await
    }

    async fn read_response(&mut self, head: bool) -> RawResponse {
        let end = loop {
            if let Some(at) = self.unread.windows(4).position(|window| window == b"\r\n\r\n") {
                break at;
            }
            assert!(self.read().await, "closed before a response: {:?}", String::from_utf8_lossy(&self.unread));
        };
        let text = String::from_utf8(self.unread.drain(..end + 4).collect()).unwrap();
        let mut lines = text.lines();
        let status = lines.next().unwrap().split(' ').nth(1).unwrap().parse().unwrap();
        let headers = lines.filter_map(|line| line.split_once(": "));
        let headers = headers.map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
        let mut response = RawResponse { status, headers, body: Vec::new() };
        let length = response.header("content-length").map_or(0, |length| length.parse().unwrap());
        while !head && self.unread.len() < length {
            assert!(self.read().await, "closed within a body");
        }
        response.body = self.unread.drain(..if head { 0 } else { length }).collect();
        if !head && response.header("transfer-encoding") == Some("chunked") {
            while let Some(chunk) = self.chunk().await {
                response.body.extend(chunk);
            }
        }
        response
    }

    /// The next part of a chunked body; `None` at its end.
    async fn chunk(&mut self) -> Option<Vec<u8>> {
        let end = loop {
            if let Some(at) = self.unread.windows(2).position(|window| window == b"\r\n") {
                break at;
            }
            assert!(self.read().await, "closed within a body");
        };
        let length = usize::from_str_radix(std::str::from_utf8(&self.unread[..end]).unwrap(), 16).unwrap();
        while self.unread.len() < end + 2 + length + 2 {
            assert!(self.read().await, "closed within a body");
        }
        let chunk = self.unread.drain(..end + 2 + length + 2).skip(end + 2).take(length).collect();
        (length > 0).then_some(chunk)
    }

    async fn read(&mut self) -> bool {
        let mut buffer = [0; 16 * 1024];
        let read = self.stream.read(&mut buffer).await.unwrap_or(0);
        self.unread.extend_from_slice(&buffer[..read]);
        read > 0
    }

    /// Waits until the server closes the connection. Panics if more data arrives.
    async fn closed(&mut self) {
        assert!(!self.read().await, "unexpected data: {:?}", String::from_utf8_lossy(&self.unread));
    }
}

/// A parsed HTTP response.
#[derive(Debug)]
struct RawResponse {
    status: u16,
    headers: Vec<(String, String)>,
    body: Vec<u8>,
}

impl RawResponse {
    fn header(&self, name: &str) -> Option<&str> {
        self.headers.iter().find(|(known, _)| known == name).map(|(_, value)| value.as_str())
    }

    fn json(&self) -> Value {
        serde_json::from_slice(&self.body).unwrap_or_else(|error| panic!("{error}: {self:?}"))
    }

    /// Asserts the status and the problem type, and returns the JSON.
    #[track_caller]
    fn problem(&self, status: u16, slug: &str) -> Value {
        assert_eq!(self.status, status, "{self:?}");
        assert_eq!(self.header("content-type"), Some("application/problem+json"), "{self:?}");
        let json = self.json();
        assert_eq!(json["type"], format!("{}{slug}", annulus_api::problem::TYPE_PREFIX));
        assert_eq!(json["status"], status);
        json
    }
}
