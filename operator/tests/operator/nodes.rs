//! Simulated member processes for the pods of a simulated cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard};

use annulus_access::{FullPolicy, VersionedPolicy};
use annulus_api::health::Health;
use annulus_api::role::RoleState;
use annulus_client::admin::{Changed, Members};
use annulus_client::keyspaces::{Keyspace, List};
use annulus_client::node::{Bootstrap, Status};
use annulus_client::{ClusterId, MemberId};
use annulus_fake_kubernetes::Cluster;
use annulus_operator::stores::{self, KeyspaceAction, NodeAddress, StoreView, Stores};
use futures_util::future::BoxFuture;
use k8s_openapi::api::core::v1::Pod;
use serde_json::{Value, json};

use crate::member_keyspaces::Keyspaces;
use crate::member_security::Security;
use crate::store::Store;

pub const NAMESPACE: &str = "default";

/// The member processes of all pods, and the store that they form.
pub struct Nodes {
    cluster: Cluster,
    inner: Mutex<Inner>,
    security: Mutex<Security>,
    keyspaces: Mutex<Keyspaces>,
}

/// The disk usage that members report.
#[derive(Clone, Default)]
pub struct Usage {
    /// Total and free bytes by member name. The empty name is the default.
    pub disks: BTreeMap<String, (u64, u64)>,
    pub data_bytes: Option<u64>,
}

#[derive(Default)]
struct Inner {
    store: Option<Store>,
    /// Member id and whether it has joined, by the id of a volume's data.
    disks: BTreeMap<String, (MemberId, bool)>,
    usage: Usage,
    /// The field `integrity` of the status by member name. A text makes the request fail.
    integrity: BTreeMap<String, Value>,
    /// The member whose replicas are catching up, although its pod is ready.
    unsettled: Option<String>,
    /// Number of status and map requests.
    request_count: u64,
    /// Number of member lists that will arrive after a change of the map.
    late_lists: u32,
    /// The faults that all members report, each with the time of its start.
    faults: Vec<(Value, i64)>,
    /// Whether member lists get no response.
    loses_lists: bool,
    /// The addresses for the last member list.
    list_addresses: Vec<NodeAddress>,
    /// Fields of the store's role. `None`: requests for it fail.
    role: Option<Value>,
    health: Option<Health>,
}

impl Nodes {
    /// Creates the members, and installs their readiness check in `cluster`.
    pub fn new(cluster: &Cluster) -> Arc<Self> {
        let nodes = Arc::new(Self {
            cluster: cluster.clone(),
            inner: Mutex::default(),
            security: Mutex::default(),
            keyspaces: Mutex::default(),
        });
        let readiness = Arc::clone(&nodes);
        cluster.set_ready(move |pod| readiness.is_ready(pod));
        nodes
    }

    fn lock(&self) -> MutexGuard<'_, Inner> {
        self.inner.lock().unwrap()
    }

    pub fn security(&self) -> MutexGuard<'_, Security> {
        self.security.lock().unwrap()
    }

    pub fn keyspaces(&self) -> MutexGuard<'_, Keyspaces> {
        self.keyspaces.lock().unwrap()
    }

    /// Returns the number of status and map requests so far.
    pub fn request_count(&self) -> u64 {
        self.lock().request_count
    }

    /// Makes the next `count` member lists arrive after a change of the map.
    pub fn delay_lists(&self, count: u32) {
        self.lock().late_lists = count;
    }

    /// Sets the disk usage that members report.
    pub fn set_usage(&self, usage: Usage) {
        self.lock().usage = usage;
    }

    /// Sets the checks and the damage that a member reports. With a text, its status requests fail.
    pub fn set_integrity(&self, member: &str, integrity: Value) {
        self.lock().integrity.insert(member.to_owned(), integrity);
    }

    /// Sets the findings that all members report.
    pub fn set_health(&self, health: Option<Health>) {
        self.lock().health = health;
    }

    /// Makes one member report that a replica is catching up.
    pub fn set_unsettled(&self, member: Option<&str>) {
        self.lock().unsettled = member.map(str::to_owned);
    }

    /// Makes all members report a fault. Its `took_ms` is its age.
    pub fn add_fault(&self, fault: Value) {
        let now_s = self.cluster.now_seconds();
        self.lock().faults.push((fault, now_s));
    }

    pub fn end_faults(&self) {
        self.lock().faults.clear();
        self.with_store(|store| (store.hung, store.unheard) = Default::default());
    }

    fn faults(&self) -> Vec<Value> {
        let now_s = self.cluster.now_seconds();
        let aged = |(mut fault, since_s): (Value, i64)| {
            let age_s = now_s - since_s;
            fault["took_ms"] = json!(age_s * 1000);
            fault["message"] = json!(format!("{} for {age_s} s", fault["message"].as_str().unwrap()));
            fault
        };
        self.lock().faults.iter().cloned().map(aged).collect()
    }

    pub fn set_role(&self, role: Value) {
        self.lock().role = Some(role);
    }

    pub fn lose_lists(&self, loses: bool) {
        self.lock().loses_lists = loses;
    }

    pub fn list_addresses(&self) -> Vec<NodeAddress> {
        self.lock().list_addresses.clone()
    }

    /// Reads or changes the store. Returns `None` before its bootstrap.
    pub fn with_store<T>(&self, action: impl FnOnce(&mut Store) -> T) -> Option<T> {
        self.lock().store.as_mut().map(action)
    }

    /// Returns the id of the member that runs in a pod, and whether it has joined.
    pub fn process(&self, pod: &str) -> Option<(MemberId, bool)> {
        let volume = self.cluster.volume(NAMESPACE, pod).filter(|_| self.cluster.is_running(NAMESPACE, pod))?;
        let disks = &mut self.lock().disks;
        let id = MemberId::new(1001 + disks.len() as u64).unwrap();
        Some(*disks.entry(volume).or_insert((id, false)))
    }

    fn up(&self) -> BTreeSet<MemberId> {
        self.cluster.names::<Pod>(NAMESPACE).iter().filter_map(|pod| self.process(pod)).map(|(id, _)| id).collect()
    }

    /// Whether a pod is in the ring.
    pub fn is_ready(&self, pod: &str) -> bool {
        let Some((id, is_member)) = self.process(pod) else { return false };
        let pauses = self.lock().faults.iter().any(|(fault, _)| fault["name"] == pod && fault["cause"] == "pauses");
        is_member
            && !pauses
            && self
                .lock()
                .store
                .as_ref()
                .is_some_and(|store| store.map.member(id).is_some() && !store.hung.contains(&id))
    }

    /// Advances the store by one second.
    pub fn round(&self) {
        self.security().update(&self.cluster);
        let up = self.up();
        let mut inner = self.lock();
        let Inner { store, disks, .. } = &mut *inner;
        let Some(store) = store else { return };
        let members = up.iter().copied().filter(|id| store.map.member(*id).is_some()).collect();
        store.round(&members);
        for (id, is_member) in disks.values_mut() {
            *is_member |= up.contains(id) && store.map.member(*id).is_some();
        }
    }

    /// Drops the store, so that another one can be bootstrapped.
    pub fn forget_store(&self) {
        self.lock().store = None;
    }

    /// Returns whether the member on this volume is a voter of any group.
    pub fn is_needed(&self, volume: &str) -> bool {
        let inner = self.lock();
        let id = inner.disks.get(volume).map(|(id, _)| *id);
        id.is_some_and(|id| inner.store.as_ref().is_some_and(|store| store.holds(id)))
    }

    /// Returns whether the member on this volume is in the map, or has been.
    pub fn has_joined(&self, volume: &str) -> bool {
        let inner = self.lock();
        let is_in_map = |id| inner.store.as_ref().is_some_and(|store| store.map.member(id).is_some());
        inner.disks.get(volume).is_some_and(|(id, is_member)| *is_member || is_in_map(*id))
    }

    fn change(&self, change: impl FnOnce(&mut Store) -> Result<(), stores::Error>) -> Result<(), stores::Error> {
        let up = self.up();
        let mut inner = self.lock();
        let store = inner.store.as_mut().ok_or_else(|| stores::Error::Unreachable("there is no store".to_owned()))?;
        store.view(&up)?;
        change(store)
    }
}

impl Stores for Nodes {
    fn with_credentials(self: Arc<Self>, credentials: stores::Credentials) -> Arc<dyn Stores> {
        self.security().credentials = credentials;
        self
    }

    fn policy(&self, _: Vec<NodeAddress>) -> BoxFuture<'_, Result<VersionedPolicy, stores::Error>> {
        Box::pin(async move { self.change(|_| Ok(())).map(|()| self.security().policy()) })
    }

    fn put_policy(
        &self,
        _: Vec<NodeAddress>,
        _: u64,
        policy: VersionedPolicy,
    ) -> BoxFuture<'_, Result<u64, stores::Error>> {
        let members = self.lock().disks.values().filter(|(_, is_member)| *is_member).count();
        Box::pin(async move { self.security().put(policy, members) })
    }

    fn full_policy(&self, _: Vec<NodeAddress>) -> BoxFuture<'_, Result<FullPolicy, stores::Error>> {
        let (mut security, mut full) = (self.security(), FullPolicy::default());
        VersionedPolicy { version: full.version, policy: full.policy } = security.policy();
        full.keyspace_rules = Some(security.keyspace_rules.clone());
        if !security.lacks_limits {
            (full.limits, full.audit) = (Some(security.limits.clone()), Some(security.audit.clone()));
        }
        full.prefix_rules.clone_from(&security.prefix_rules);
        security.full_reads += 1;
        Box::pin(async { Ok(full) })
    }

    fn put_full_policy(
        &self,
        at: Vec<NodeAddress>,
        fence: u64,
        full: FullPolicy,
    ) -> BoxFuture<'_, Result<u64, stores::Error>> {
        full.validate_keyspace_rules().unwrap();
        full.validate_limits_and_audit().unwrap();
        let mut security = self.security();
        assert!(!security.lacks_limits || (full.limits.is_none() && full.audit.is_none()), "an unknown field");
        assert!(security.prefix_rules.is_some() || full.prefix_rules.is_none(), "an unknown field");
        if security.keeps_prefix_rules && full.prefix_rules.is_some() && full.prefix_rules != security.prefix_rules {
            return Box::pin(async { Err(stores::Error::Unreachable("timeout".to_owned())) });
        }
        security.prefix_rules = full.prefix_rules.or(security.prefix_rules.take());
        security.keyspace_rules = full.keyspace_rules.unwrap();
        security.limits = full.limits.unwrap_or_else(|| security.limits.clone());
        security.audit = full.audit.unwrap_or_else(|| security.audit.clone());
        drop(security);
        self.put_policy(at, fence, VersionedPolicy { version: full.version, policy: full.policy })
    }

    fn role(&self, _: Vec<NodeAddress>, _: bool) -> BoxFuture<'_, Result<RoleState, stores::Error>> {
        let mut state = json!({
            "cluster": self.with_store(|store| store.map.cluster.to_string()), "is_uniform": true, "run": 0, "idle_ms": 0,
            "promoted_version": 0, "version": 0, "bytes": 0, "closed_versions": [], "closed_by": 0, "leaders": [],
            "is_authenticated": false,
        });
        let role = self.lock().role.clone();
        Box::pin(async move {
            json_patch::merge(&mut state, &role.ok_or_else(|| stores::Error::Unreachable("no response".to_owned()))?);
            Ok(serde_json::from_value(state).unwrap())
        })
    }

    fn health(&self, _: String) -> BoxFuture<'_, Option<Health>> {
        Box::pin(async { self.lock().health.clone() })
    }

    fn keyspaces(&self, _: Vec<NodeAddress>) -> BoxFuture<'_, Result<List, stores::Error>> {
        Box::pin(async { Ok(self.keyspaces().list()) })
    }

    fn keyspace(
        &self,
        _: Vec<NodeAddress>,
        name: String,
        action: KeyspaceAction,
    ) -> BoxFuture<'_, Result<Keyspace, stores::Error>> {
        Box::pin(async move { self.keyspaces().send(&name, action) })
    }

    fn status(&self, address: String) -> BoxFuture<'_, Result<Status, stores::Error>> {
        self.lock().request_count += 1;
        Box::pin(async move {
            let ip = address.split(':').next().unwrap_or_default();
            let pods = self.cluster.list_json("pods", Some(NAMESPACE));
            let pod = pods.iter().find(|pod| pod["status"]["podIP"] == ip);
            let name = pod.and_then(|pod| pod["metadata"]["name"].as_str()).unwrap_or_default().to_owned();
            let (id, is_member) = self.process(&name).ok_or_else(|| stores::Error::Unreachable(address.clone()))?;
            if self.security().frozen.contains(&name) {
                std::future::pending::<()>().await;
            }
            let integrity = self.lock().integrity.get(&name).cloned();
            if let Some(Value::String(reason)) = integrity {
                return Err(stores::Error::Unreachable(reason));
            }
            let security = self.security().report(&name);
            let cluster = self.lock().store.as_ref().map(|store| store.map.cluster.to_string()).filter(|_| is_member);
            let not_ready =
                Vec::from_iter((self.lock().unsettled.as_ref() == Some(&name)).then_some("1 replica is behind"));
            let faults = self.faults();
            let Usage { disks, data_bytes } = &self.lock().usage;
            let (total, free) = disks.get(&name).or(disks.get("")).copied().unzip();
            let status = json!({
                "id": id.to_string(), "name": name, "cluster": cluster, "version": "1", "security": security,
                "disk_bytes_total": total, "disk_bytes_free": free, "data_bytes": data_bytes, "integrity": integrity,
                "not_ready": not_ready, "faults": faults,
            });
            Ok(serde_json::from_value(status).unwrap())
        })
    }

    fn store_view(&self, _: ClusterId, _: Vec<NodeAddress>) -> BoxFuture<'_, Result<StoreView, stores::Error>> {
        self.lock().request_count += 1;
        Box::pin(async move {
            let up = self.up();
            let inner = self.lock();
            inner.store.as_ref().ok_or_else(|| stores::Error::Unreachable("there is no store".to_owned()))?.view(&up)
        })
    }

    fn bootstrap(&self, _: String, bootstrap: Bootstrap) -> BoxFuture<'_, Result<(), stores::Error>> {
        Box::pin(async move {
            let mut inner = self.lock();
            assert!(inner.store.is_none(), "the store is bootstrapped only once");
            let store = Store::bootstrap(&bootstrap)?;
            for (id, is_member) in inner.disks.values_mut() {
                *is_member |= store.map.member(*id).is_some();
            }
            inner.store = Some(store);
            self.security().bootstrap();
            Ok(())
        })
    }

    fn set_members(
        &self,
        at: Vec<NodeAddress>,
        fence: u64,
        members: Members,
    ) -> BoxFuture<'_, Result<Changed, stores::Error>> {
        self.lock().list_addresses = at;
        if self.lock().loses_lists {
            return Box::pin(async { Err(stores::Error::Unreachable("no response".to_owned())) });
        }
        let late_lists = self.lock().late_lists;
        if late_lists > 0 {
            self.delay_lists(late_lists - 1);
            let error = stores::Error::Refused { reason: "map-changed".into(), message: "the map has changed".into() };
            return Box::pin(async { Err(error) });
        }
        Box::pin(async move {
            self.change(|store| store.set_members(fence, &members))?;
            Ok(Changed { epoch: 0, joined: Vec::new(), leaving: Vec::new(), updated: Vec::new() })
        })
    }

    fn set_replication_factor(
        &self,
        _: Vec<NodeAddress>,
        fence: u64,
        epoch: u64,
        factor: u32,
    ) -> BoxFuture<'_, Result<(), stores::Error>> {
        Box::pin(async move { self.change(|store| store.set_replication_factor(fence, epoch, factor)) })
    }

    fn drain(
        &self,
        _: Vec<NodeAddress>,
        fence: u64,
        member: String,
        drains: bool,
    ) -> BoxFuture<'_, Result<(), stores::Error>> {
        Box::pin(async move { self.change(|store| store.drain(fence, &member, drains)) })
    }

    fn evict(&self, _: String) -> BoxFuture<'_, Result<u64, stores::Error>> {
        Box::pin(async move { Ok(0) })
    }

    fn accepts(&self, _: String) -> BoxFuture<'_, bool> {
        Box::pin(async { true })
    }
}
