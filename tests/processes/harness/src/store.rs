//! A store whose node processes the test controls directly. Nodes are never restarted automatically. The test takes the
//! role of the operator and uses the admin API over plain HTTP.

use std::fs::{self, File};
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus, Stdio};
use std::time::Duration;

use ::http::Method;
use annulus_client::Ring;
use annulus_client::admin::Plan;
use annulus_client::node::{MemberSpec, Status};
use annulus_core::map::level::SUPPORTED;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::time::{Instant, sleep};

use crate::cgroup::Cgroup;
use crate::child::{self, ChildGuard, annulus};
use crate::http::{Http, HttpResponse};
use crate::ports::free_ports;
use crate::turn::Turn;
use crate::wait::until;

/// Time limit for a node to start, exit or respond.
const WAIT_LIMIT: Duration = Duration::from_secs(30);
/// Backoff between attempts of an admin request.
const RETRY_PAUSE: Duration = Duration::from_millis(50);
/// Time limit for all moves to finish.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(120);
/// Ports are reserved for this number of nodes.
const MAX_NODES: u16 = 16;
const PARTITIONS: u32 = 128;
/// Together with [`Store::fill`], this makes moves take several seconds.
const SLOW: &[(&str, &str)] = &[("ANNULUS_MAX_MOVE_RATE", "1MiB")];
/// Number and size of the values that [`Store::fill`] writes.
const DATASET_KEYS: usize = 384;
const DATASET_VALUE_BYTES: usize = 16 * 1024;

/// A set of nodes, some of which are members of a store. Nodes are identified by their zero-based index in order of
/// creation. Dropping the store kills its processes and deletes its data.
pub struct Store {
    nodes: Vec<Node>,
    /// Control groups of the first nodes. They are dropped after the nodes.
    cgroups: Vec<Cgroup>,
    cluster: String,
    first_port: u16,
    folder: TempDir,
    environment: Vec<(&'static str, &'static str)>,
    /// Binary of new nodes; `None` for the one under test.
    program: Option<PathBuf>,
    http: Http,
    _turn: Turn,
}

/// A node and its volume.
struct Node {
    spec: MemberSpec,
    data: PathBuf,
    log: PathBuf,
    environment: Vec<(&'static str, &'static str)>,
    /// Binary of another release; `None` for the one under test.
    program: Option<PathBuf>,
    process: Option<ChildGuard>,
}

impl Store {
    /// Starts a store without zones and waits until it is ready. Members are named `node-1`, `node-2` and so on.
    pub async fn of(members: usize) -> Self {
        Self::with(&vec![""; members], &[]).await
    }

    /// Starts a store with data and a low move rate, so that moves take several seconds.
    pub async fn slow(members: usize) -> Self {
        let store = Self::with(&vec![""; members], SLOW).await;
        store.fill().await;
        store
    }

    /// Starts a store with one member per entry of `zones`, and waits until it is ready.
    pub async fn with(zones: &[&str], environment: &[(&'static str, &'static str)]) -> Self {
        Self::bootstrapped(zones, environment, None, PARTITIONS, Vec::new()).await
    }

    /// Starts a store without zones that has this number of partitions.
    pub async fn with_partitions(members: usize, partitions: u32) -> Self {
        Self::bootstrapped(&vec![""; members], &[], None, partitions, Vec::new()).await
    }

    /// Starts a store whose members run the binary of an older release.
    pub async fn of_release(program: &Path, members: usize) -> Self {
        Self::bootstrapped(&vec![""; members], &[], Some(program), PARTITIONS, Vec::new()).await
    }

    /// Starts a store with one member in each control group.
    pub async fn in_cgroups(
        cgroups: Vec<Cgroup>,
        partitions: u32,
        environment: &[(&'static str, &'static str)],
    ) -> Self {
        Self::bootstrapped(&vec![""; cgroups.len()], environment, None, partitions, cgroups).await
    }

    /// Returns the control group of a node.
    pub fn cgroup(&self, index: usize) -> &Cgroup {
        &self.cgroups[index]
    }

    async fn bootstrapped(
        zones: &[&str],
        environment: &[(&'static str, &'static str)],
        program: Option<&Path>,
        partitions: u32,
        cgroups: Vec<Cgroup>,
    ) -> Self {
        let turn = Turn::shared().await;
        let folder = TempDir::with_prefix("annulus-").expect("create a temporary directory");
        let first_port = free_ports(&(0..3 * MAX_NODES).collect::<Vec<_>>());
        let cluster = format!("{:08x}-0000-4000-8000-{:012x}", rand::random::<u32>(), rand::random::<u32>());
        let (environment, http) = (environment.to_vec(), Http::default());
        let program = program.map(Path::to_path_buf);
        let mut store =
            Self { nodes: Vec::new(), cgroups, cluster, first_port, folder, environment, program, http, _turn: turn };
        for (number, zone) in zones.iter().enumerate() {
            store.add_node(&format!("node-{}", number + 1), zone).await;
        }
        let members: Vec<&MemberSpec> = store.nodes.iter().map(|node| &node.spec).collect();
        let copies = members.len().min(3);
        let body = json!({
            "cluster": store.cluster, "partitions": partitions, "replication_factor": copies, "members": members,
        });
        let response = store.admin_request(0, Method::POST, "/admin/v1/bootstrap", None, body.to_string()).await;
        assert!((200..300).contains(&response.status), "{}", response.text());
        for index in 0..zones.len() {
            store.until_ready(index).await;
        }
        until("every group has a leader", WAIT_LIMIT, async || {
            let leads: u64 = store.try_plan(0).await?.members.iter().map(|member| member.leads).sum();
            (leads == u64::from(partitions) + 1).then_some(())
        })
        .await;
        if store.program.is_none() {
            // This changes the map's epoch, which tests compare.
            store.until_format_level(SUPPORTED).await;
        }
        store
    }

    /// Starts a node with an empty volume and returns its index. The node is not a member yet.
    pub async fn add_node(&mut self, name: &str, zone: &str) -> usize {
        let index = self.nodes.len();
        let number = u16::try_from(index).expect("there are few nodes");
        assert!(number < MAX_NODES, "there are ports for {MAX_NODES} nodes");
        let address = |offset| format!("127.0.0.1:{}", self.first_port + 3 * number + offset);
        let spec = MemberSpec {
            id: String::new(),
            name: name.to_owned(),
            zone: zone.to_owned(),
            weight: 100,
            client_address: address(0),
            peer_address: address(1),
            admin_address: address(2),
        };
        let folder = self.folder.path().join(format!("{index}-{name}"));
        fs::create_dir(&folder).expect("create a directory");
        let (data, log) = (folder.join("data"), folder.join("log"));
        let (environment, program) = (self.environment.clone(), self.program.clone());
        self.nodes.push(Node { spec, data, log, environment, program, process: None });
        self.start(index);
        self.until_known(index).await;
        index
    }

    /// Assigns new ports to a node for its next start.
    pub fn change_ports(&mut self, index: usize) {
        let number = u16::try_from(self.nodes.len()).expect("there are few nodes");
        let first = self.first_port + 3 * (MAX_NODES - 1);
        assert!(number < MAX_NODES, "the last ports are already in use");
        let spec = &mut self.nodes[index].spec;
        for (address, port) in [
            (&mut spec.client_address, first),
            (&mut spec.peer_address, first + 1),
            (&mut spec.admin_address, first + 2),
        ] {
            *address = format!("127.0.0.1:{port}");
        }
    }

    /// Assigns new ports to all nodes for their next start. Node `i` gets the original ports of node `i + shift`.
    pub fn shift_ports(&mut self, shift: u16) {
        for (index, node) in (0..).zip(&mut self.nodes) {
            assert!(index + shift < MAX_NODES, "there are ports for {MAX_NODES} nodes");
            let address = |offset| format!("127.0.0.1:{}", self.first_port + 3 * (index + shift) + offset);
            node.spec.client_address = address(0);
            node.spec.peer_address = address(1);
            node.spec.admin_address = address(2);
        }
    }

    /// Sets a node's environment for its next start.
    pub fn set_environment(&mut self, index: usize, environment: &[(&'static str, &'static str)]) {
        self.nodes[index].environment = environment.to_vec();
    }

    /// Sets the environment of new nodes.
    pub fn set_new_environment(&mut self, environment: &[(&'static str, &'static str)]) {
        self.environment = environment.to_vec();
    }

    /// Sets the binary that a node runs from its next start; `None` for the one under test.
    pub fn set_program(&mut self, index: usize, program: Option<&Path>) {
        self.nodes[index].program = program.map(Path::to_path_buf);
    }

    /// Sets the binary that new nodes run; `None` for the one under test.
    pub fn set_new_program(&mut self, program: Option<&Path>) {
        self.program = program.map(Path::to_path_buf);
    }

    /// Waits until the log of a node contains this text.
    pub async fn until_logged(&self, index: usize, text: &str) {
        until("a node logs the expected text", WAIT_LIMIT, async || self.log(index).contains(text).then_some(())).await;
    }

    /// Waits until the store has at least this format level.
    pub async fn until_format_level(&self, level: u16) {
        until("the format level has risen", WAIT_LIMIT, async || {
            (self.try_plan(0).await?.format_level >= level).then_some(())
        })
        .await;
    }

    /// Puts large values under keys of all partitions.
    async fn fill(&self) {
        let value = vec![b'x'; DATASET_VALUE_BYTES];
        for number in 0..DATASET_KEYS {
            let address = &self.nodes[number % self.nodes.len()].spec.client_address;
            until("a large value is written", WAIT_LIMIT, async || {
                let response = self.http.put(address, &format!("filling/{number}"), value.clone()).await.ok()?;
                (response.status < 300).then_some(())
            })
            .await;
        }
    }

    /// Checks that the values written by [`Store::slow`] still exist.
    pub async fn check_dataset(&self, index: usize) {
        for number in 0..DATASET_KEYS {
            let key = format!("/v1/kv/filling/{number}");
            let response = until("a large value is read", WAIT_LIMIT, async || {
                let response = self.http.get(&self.nodes[index].spec.client_address, &key).await.ok()?;
                matches!(response.status, 200 | 404).then_some(response)
            });
            let response = response.await;
            assert_eq!((response.status, response.body.len()), (200, DATASET_VALUE_BYTES), "{key}");
        }
    }

    /// Starts a node without waiting for it.
    pub fn start(&mut self, index: usize) {
        let log = File::options().append(true).create(true).open(&self.nodes[index].log).expect("open the log file");
        self.start_with_log(index, log.into());
    }

    /// Like [`Store::start`], with this file or pipe as standard output and standard error.
    pub fn start_with_log(&mut self, index: usize, log: OwnedFd) {
        let node = &mut self.nodes[index];
        assert!(node.process.is_none(), "the process is already running");
        let mut command = node.program.as_deref().map_or_else(annulus, Command::new);
        if let Some(cgroup) = self.cgroups.get(index) {
            command = cgroup.command(&command);
        }
        command.args(["node", "--name", &node.spec.name, "--data"]).arg(&node.data);
        command.args(["--client-listen", &node.spec.client_address, "--peer-listen", &node.spec.peer_address]);
        command.args(["--admin-listen", &node.spec.admin_address]);
        if !node.spec.zone.is_empty() {
            command.args(["--zone", &node.spec.zone]);
        }
        // Make the node exit when the test process does.
        command
            .arg("--exit-with-stdin")
            .stdin(Stdio::piped())
            .env("NO_COLOR", "1")
            .envs(node.environment.iter().copied());
        command.stdout(log.try_clone().expect("clone the file handle")).stderr(log);
        let child = command.spawn().unwrap_or_else(|error| panic!("a node can't be started: {error}"));
        node.process = Some(ChildGuard(child));
    }

    /// Kills a node (SIGKILL), and waits until it is gone.
    pub fn kill(&mut self, index: usize) {
        drop(self.nodes[index].process.take().expect("the process runs"));
    }

    /// Starts the nodes whose processes have exited.
    pub fn restart_exited(&mut self) {
        let has_exited = |node: &mut Node| node.process.take_if(|process| process.ended().is_some()).is_some();
        let exited: Vec<usize> = (0..self.nodes.len()).filter(|index| has_exited(&mut self.nodes[*index])).collect();
        exited.iter().for_each(|index| self.start(*index));
    }

    /// Returns the process id of a running node.
    pub fn pid(&self, index: usize) -> u32 {
        self.nodes[index].process.as_ref().expect("the process runs").0.id()
    }

    /// Pauses a node (SIGSTOP), or lets it continue.
    pub fn set_paused(&self, index: usize, is_paused: bool) {
        let process = self.nodes[index].process.as_ref().expect("the process runs");
        let signal = if is_paused { Signal::STOP } else { Signal::CONT };
        kill_process(Pid::from_child(&process.0), signal).expect("a child can be paused");
    }

    /// Sends SIGTERM to a node and waits until it exits.
    pub async fn end(&mut self, index: usize) -> ExitStatus {
        let mut process = self.nodes[index].process.take().expect("the process runs");
        kill_process(Pid::from_child(&process.0), Signal::TERM).expect("send SIGTERM");
        until("a node exits after SIGTERM", WAIT_LIMIT, async || process.ended()).await
    }

    /// Waits until a node exits without a signal.
    pub async fn until_exited(&mut self, index: usize) -> ExitStatus {
        let mut process = self.nodes[index].process.take().expect("the process was started");
        until("a node exits", WAIT_LIMIT, async || process.ended()).await
    }

    /// Waits until a node reports its id, and records the id.
    pub async fn until_known(&mut self, index: usize) -> Status {
        let status = until("a node reports its id", WAIT_LIMIT, async || {
            self.assert_running(index);
            self.status(index).await
        });
        let status = status.await;
        self.nodes[index].spec.id = status.id.to_string();
        status
    }

    /// Waits until a node is a member that has all its replicas.
    pub async fn until_ready(&mut self, index: usize) {
        until("a node is ready", WAIT_LIMIT, async || {
            self.assert_running(index);
            self.http.ready(&self.nodes[index].spec.client_address).await.then_some(())
        })
        .await;
    }

    fn assert_running(&mut self, index: usize) {
        let process = self.nodes[index].process.as_mut().expect("the process was started");
        let ended = process.ended();
        assert!(ended.is_none(), "{} exited unexpectedly: {ended:?}", self.nodes[index].spec.name);
    }

    /// Returns the body of a node's `/readyz` response, or the connection error.
    pub async fn ready_text(&self, index: usize) -> String {
        let response = self.http.get(&self.nodes[index].spec.client_address, "/readyz").await;
        response.map_or_else(|failure| failure.to_string(), |response| response.text())
    }

    /// Returns a node's status, or `None` if it does not respond.
    pub async fn status(&self, index: usize) -> Option<Status> {
        let response = self.http.get(&self.nodes[index].spec.admin_address, "/admin/v1/status").await.ok()?;
        serde_json::from_slice(&response.body).ok()
    }

    /// Returns the number of replicas on a node.
    pub async fn replicas(&self, index: usize) -> Option<u64> {
        self.status(index).await?.other.get("replicas")?.as_u64()
    }

    /// Returns a node's entry for the member list.
    pub fn spec(&self, index: usize) -> &MemberSpec {
        &self.nodes[index].spec
    }

    /// Returns the index of the member with this id.
    pub fn index_of(&self, id: &str) -> usize {
        self.nodes.iter().position(|node| node.spec.id == id).expect("the id of a node that was started here")
    }

    /// The sum of one of a node's metrics over its lanes.
    pub async fn metric(&self, index: usize, name: &str) -> Option<f64> {
        let response = self.http.get(&self.nodes[index].spec.client_address, "/metrics").await.ok()?;
        let text = response.text();
        let samples = text.lines().filter(|line| line.starts_with(name) && line[name.len()..].starts_with(['{', ' ']));
        let values: Vec<f64> = samples.filter_map(|line| line.rsplit(' ').next()?.parse().ok()).collect();
        assert!(!values.is_empty(), "there is no metric {name}");
        Some(values.iter().sum())
    }

    /// Returns a node's data directory.
    pub fn data(&self, index: usize) -> &PathBuf {
        &self.nodes[index].data
    }

    /// Returns a node's log so far.
    pub fn log(&self, index: usize) -> String {
        fs::read_to_string(&self.nodes[index].log).unwrap_or_default()
    }

    /// The client addresses of these nodes.
    pub fn addresses(&self, indices: &[usize]) -> Vec<String> {
        indices.iter().map(|index| self.nodes[*index].spec.client_address.clone()).collect()
    }

    /// Returns the indices of the running nodes.
    fn running(&self) -> impl Iterator<Item = usize> {
        (0..self.nodes.len()).filter(|index| self.nodes[*index].process.is_some())
    }

    /// Returns the request body that sets the member list to these nodes.
    pub fn members(&self, indices: &[usize]) -> Value {
        let members: Vec<&MemberSpec> = indices.iter().map(|index| &self.nodes[*index].spec).collect();
        json!({"members": members})
    }

    /// Sends one request to a node's admin port, without retries.
    pub async fn admin_request(
        &self,
        index: usize,
        method: Method,
        path: &str,
        fence: Option<u64>,
        body: String,
    ) -> HttpResponse {
        let fence = fence.map(|fence| fence.to_string());
        let headers: Vec<(&str, &str)> = fence.iter().map(|fence| ("annulus-operator-fence", fence.as_str())).collect();
        let response = self.http.send(method, &self.nodes[index].spec.admin_address, path, &headers, body).await;
        response.unwrap_or_else(|failure| panic!("{path}: {failure}"))
    }

    /// Sends an admin request to the running nodes in turn. Retries while there is no leader or another change is in
    /// progress.
    pub async fn change(&self, method: Method, path: &str, fence: Option<u64>, body: &Value) -> HttpResponse {
        let fence = fence.map(|fence| fence.to_string());
        let headers: Vec<(&str, &str)> = fence.iter().map(|fence| ("annulus-operator-fence", fence.as_str())).collect();
        let body = if body.is_null() { String::new() } else { body.to_string() };
        let deadline = Instant::now() + WAIT_LIMIT;
        loop {
            let mut errors = Vec::new();
            for index in self.running() {
                let address = &self.nodes[index].spec.admin_address;
                match self.http.send(method.clone(), address, path, &headers, body.clone()).await {
                    Ok(response) if !is_transient(&response) => return response,
                    Ok(response) => errors.push(format!("{}: {}", self.nodes[index].spec.name, response.text())),
                    Err(failure) => errors.push(format!("{}: {failure}", self.nodes[index].spec.name)),
                }
            }
            assert!(Instant::now() < deadline, "{method} {path} did not complete within {WAIT_LIMIT:?}: {errors:#?}");
            sleep(RETRY_PAUSE).await;
        }
    }

    /// Sets the member list to these nodes. Returns the new epoch.
    pub async fn put(&self, indices: &[usize]) -> u64 {
        let response = self.change(Method::PUT, "/admin/v1/members", None, &self.members(indices)).await;
        assert_eq!(response.status, 200, "{}", response.text());
        epoch(&response)
    }

    /// Starts moving all replicas off a member. Returns the new epoch.
    pub async fn drain(&self, member: &str) -> u64 {
        self.change_one(Method::POST, member).await
    }

    /// Lets a drained member hold replicas again. Returns the new epoch.
    pub async fn undrain(&self, member: &str) -> u64 {
        self.change_one(Method::DELETE, member).await
    }

    async fn change_one(&self, method: Method, member: &str) -> u64 {
        let response = self.change(method, &format!("/admin/v1/members/{member}/drain"), None, &Value::Null).await;
        assert_eq!(response.status, 200, "{}", response.text());
        epoch(&response)
    }

    /// Waits until a node returns a plan for `epoch` or later.
    pub async fn plan(&self, epoch: u64) -> Plan {
        until("a node returns the plan", WAIT_LIMIT, async || self.try_plan(epoch).await).await
    }

    /// Queries each running node once for a plan for `epoch` or later.
    pub async fn try_plan(&self, epoch: u64) -> Option<Plan> {
        for index in self.running() {
            let Ok(response) = self.http.get(&self.nodes[index].spec.admin_address, "/admin/v1/plan").await else {
                continue;
            };
            // Only members have a plan.
            if response.status == 200 {
                let plan: Plan = serde_json::from_slice(&response.body).expect("a plan can be read");
                if plan.epoch >= epoch {
                    return Some(plan);
                }
            }
        }
        None
    }

    /// Waits until the map has reached `epoch` and all moves have finished.
    pub async fn until_settled(&self, epoch: u64) -> Plan {
        let mut last = None;
        let deadline = Instant::now() + SETTLE_TIMEOUT;
        until("the ring settles", SETTLE_TIMEOUT + WAIT_LIMIT, async || {
            let plan = self.try_plan(epoch).await?;
            let settled = plan.settled;
            if !settled && Instant::now() >= deadline {
                panic!("the ring has not settled in {SETTLE_TIMEOUT:?}: {:#?}", last.as_ref().unwrap_or(&plan));
            }
            last = Some(plan.clone());
            settled.then_some(plan)
        })
        .await
    }

    /// Waits until at most `left` moves remain, so that a test can interrupt a change.
    pub async fn until_moves_left(&self, epoch: u64, left: u64) -> Plan {
        until("moves are done", SETTLE_TIMEOUT, async || {
            self.try_plan(epoch).await.filter(|plan| plan.settled || plan.moves_left <= left)
        })
        .await
    }

    /// Returns a node's `/v1/ring` response as JSON.
    pub async fn ring_json(&self, index: usize) -> Value {
        let response = self.http.get(&self.nodes[index].spec.client_address, "/v1/ring").await;
        response.unwrap_or_else(|failure| panic!("a ring: {failure}")).json()
    }

    /// Returns a node's view of the ring, or `None` if the request fails.
    pub async fn ring(&self, index: usize) -> Option<Ring> {
        let response = self.http.get(&self.nodes[index].spec.client_address, "/v1/ring").await.ok()?;
        serde_json::from_slice(&response.body).ok()
    }

    /// Waits until these members have all replicas and leaders, and their counts differ by at most one.
    pub async fn until_balanced(&self, indices: &[usize]) {
        let mut summary = String::new();
        let deadline = Instant::now() + WAIT_LIMIT;
        until("replicas and leaders are balanced", WAIT_LIMIT + WAIT_LIMIT, async || {
            let ring = self.ring(indices[0]).await?;
            let ids = || indices.iter().map(|index| &self.nodes[*index].spec.id);
            let held = |id: &String| {
                let assignments = ring.assignments().iter();
                assignments.filter(|assignment| assignment.replicas.iter().any(|held| held.to_string() == *id)).count()
            };
            // A node only knows the leaders of its own groups. The plan has each member's own count, including the map
            // group.
            let plan = self.try_plan(ring.epoch).await?;
            let led = |id: &String| {
                let member = plan.members.iter().find(|member| member.id.to_string() == *id);
                member.map_or(0, |member| usize::try_from(member.leads).expect("there are few partitions"))
            };
            let (held, mut led): (Vec<usize>, Vec<usize>) = (ids().map(held).collect(), ids().map(led).collect());
            summary = format!("they hold {held:?} and lead {led:?}");
            if let Some(most) = led.iter_mut().max() {
                // One member also leads the map group.
                *most = most.saturating_sub(1);
            }
            let copies: usize = ring.assignments().iter().map(|assignment| assignment.replicas.len()).sum();
            let even = |counts: &[usize], all: usize| {
                let least = counts.iter().min().copied().unwrap_or_default();
                counts.iter().sum::<usize>() == all && counts.iter().all(|count| *count <= least + 1)
            };
            let balanced = even(&held, copies) && even(&led, ring.assignments().len());
            assert!(balanced || Instant::now() < deadline, "not balanced in {WAIT_LIMIT:?}: {summary}");
            balanced.then_some(())
        })
        .await;
    }

    /// Returns the index of the map leader, which leads one group more than it leads partitions. While leadership is
    /// changing, the result may be wrong or `None`.
    pub async fn map_leader(&self) -> Option<usize> {
        for index in self.running() {
            let (Some(ring), Some(status)) = (self.ring(index).await, self.status(index).await) else { continue };
            let me = ring.member(status.id).map(|member| member.id);
            let leads = ring.assignments().iter().filter(|assignment| me.is_some() && assignment.leader == me).count();
            if status.other.get("leaders").and_then(Value::as_u64) == Some(leads as u64 + 1) {
                return Some(index);
            }
        }
        None
    }
}

impl Drop for Store {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.nodes.iter().for_each(|node| child::print_log_tail(&node.log));
        }
    }
}

/// Returns the problem type of a response, such as `stale-fence`, or an empty string if it has none.
pub fn problem(response: &HttpResponse) -> String {
    let body: Option<Value> = serde_json::from_slice(&response.body).ok();
    let kind = body.and_then(|body| Some(body.get("type")?.as_str()?.rsplit('/').next()?.to_owned()));
    kind.unwrap_or_default()
}

/// Returns whether a retry may get a different response.
fn is_transient(response: &HttpResponse) -> bool {
    matches!(response.status, 429 | 503 | 504) || problem(response) == "change-in-progress"
}

fn epoch(response: &HttpResponse) -> u64 {
    response.json()["epoch"].as_u64().expect("the response has an epoch")
}
