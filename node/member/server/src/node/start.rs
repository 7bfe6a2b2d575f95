//! Start-up and shutdown, in order.

use std::future::Future;
use std::net::SocketAddr;
use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use annulus_core::id::MemberId;
use annulus_core::map::Map;
use annulus_core::map::policy::Stamp;
use annulus_core::replica::Settings;
use annulus_net::open_files;
use annulus_storage::{Directory, Disk, DroppedTail, Identity, IdentityFile};
use rand::Rng;
use tokio::net::TcpListener;
use tokio::sync::{mpsc, watch};
use tokio::time::sleep;

use super::collector::NodeCollector;
use super::integrity::IntegrityReader;
use super::io::{IoThread, Work, local_runtime, serve_port};
use super::membership::{MemberInfo, Membership};
use super::monitor::MonitorThread;
use super::quarantine::{self, handle_damage};
use super::routing::{NodeParts, NodeRouter};
use super::store_metrics::StoreMetrics;
use super::{addresses, faults, lost_writes, rejoin};
use crate::activity::Activity;
use crate::budgets::Budgets;
use crate::causes::with_causes;
use crate::config::{Config, OnDamage};
use crate::http::{Limits, Management, Port, Resources};
use crate::map_file;
use crate::metrics::Metrics;
use crate::peers::vitals::VitalsExchange;
use crate::peers::{self, Addresses, Peers};
use crate::runtime::{
    self, Clock, Found, IoLanes, LaneFailure, LaneHandle, LaneSetup, Links, ReplyQueue, Shared, Waiters,
};
use crate::security::{self, Security};
use crate::transactions::Transactions;
use crate::transactions::recoveries::recover_abandoned;

/// Maximum size of the uncommitted proposals of one group. Further writes are rejected. The largest request of a keyspace
/// must fit beside other writes, or it would never get its turn.
const MAX_UNCOMMITTED_BYTES: u64 = 40 * 1024 * 1024;
/// Time for which a stopping member declines leadership. It is longer than any shutdown.
const SHUTDOWN_EVICTION: Duration = Duration::from_secs(3600);
/// Maximum time for which a stopping member waits for the heartbeats of its leaders.
const MAX_STOP_NOTICE: Duration = Duration::from_secs(2);
/// Time for blocking tasks, such as file writes, to finish at exit.
const EXIT_TIMEOUT: Duration = Duration::from_secs(2);
/// File descriptors that are reserved for the WAL, checkpoints, links and admin connections.
const RESERVED_FILES: usize = 512;
/// The part of them that watches over HTTP/1 may use if client connections take all other files.
const RESERVED_FOR_WATCHES: usize = 64;
/// Capacity of the queue of received maps.
const MAP_QUEUE: usize = 16;
/// Capacity of the queue of abandoned transactions, in batches.
const ABANDONED_QUEUE: usize = 16;

/// An error that prevents a member from starting.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("the volume can't be used")]
    Storage(#[from] annulus_storage::Error),
    /// The TLS files, the audit log or the policy can't be used.
    #[error(transparent)]
    Security(#[from] security::Error),
    #[error("the data directory `{path}` can't be used")]
    Data { path: String, source: std::io::Error },
    /// The copy of the map can't be used.
    #[error(transparent)]
    MapFile(#[from] map_file::Error),
    /// The volume belongs to a cluster, but has no map file.
    #[error("the volume in `{path}` belongs to cluster {cluster}, but its copy of the map is gone")]
    MapGone { path: String, cluster: annulus_core::id::ClusterId },
    /// The copy of the map is of another cluster.
    #[error(
        "the volume in `{path}` belongs to member {member} of cluster {cluster}, but its copy of the map is of \
         cluster {found}; files of two volumes were mixed"
    )]
    OtherMap {
        path: String,
        /// From the identity file.
        member: MemberId,
        /// From the identity file.
        cluster: annulus_core::id::ClusterId,
        /// From the map file.
        found: annulus_core::id::ClusterId,
    },
    #[error(
        "the volume in `{path}` belongs to member `{found}` (id {id}), and this is `{name}`; give each member its own volume"
    )]
    OtherMember {
        path: String,
        /// The name in the identity file.
        found: String,
        id: MemberId,
        /// The configured name.
        name: String,
    },
    /// The stored state of a replica is inconsistent.
    #[error("the replicas can't be read back")]
    Replica(#[from] annulus_core::replica::Error),
    #[error("cannot listen on {address} for {purpose}")]
    Listen { address: SocketAddr, purpose: &'static str, source: std::io::Error },
    /// A thread or runtime can't be created.
    #[error("cannot start a thread")]
    Thread(#[source] std::io::Error),
}

/// Runs a member until `stop` completes, then shuts down gracefully.
///
/// It is generic, so the caller's crate compiles the startup and [`Management`].
pub fn run(config: Config, stop: impl Future<Output = ()>) -> Result<(), Error> {
    let security = Arc::new(Security::open(&config)?);
    let listeners = Listeners::bind(&config)?;
    let (data, on_damage) = (config.data.clone(), config.on_damage);
    let result = Volume::open(&config, &security).and_then(|volume| {
        let runtime = local_runtime().map_err(Error::Thread)?;
        let result = runtime.block_on(serve(config, listeners, volume, security, stop));
        // Limit the wait: a name lookup can hang for half a minute, and an unfinished map file is written again.
        runtime.shutdown_timeout(EXIT_TIMEOUT);
        result
    });
    if let Err(error) = &result
        && error.is_damage()
    {
        handle_damage(&data, on_damage, &with_causes(error));
    }
    result
}

impl Error {
    /// Whether the volume is corrupt or has lost data, so that the member must not vote.
    fn is_damage(&self) -> bool {
        match self {
            Self::Storage(error) => error.is_damage(),
            Self::Replica(error) => is_damage(error),
            Self::MapFile(map_file::Error::Damaged { .. }) | Self::MapGone { .. } | Self::OtherMap { .. } => true,
            _ => false,
        }
    }
}

fn is_damage(error: &annulus_core::replica::Error) -> bool {
    use annulus_core::replica::Error;
    match error {
        Error::Hole { .. } | Error::Forgotten { .. } => true,
        Error::Damaged { source, .. } => !source.is_newer(),
        _ => false,
    }
}

/// The ports, bound before anything else, so that a second process on the same ports touches no data.
struct Listeners {
    client: std::net::TcpListener,
    admin: std::net::TcpListener,
    peer: std::net::TcpListener,
}

impl Listeners {
    fn bind(config: &Config) -> Result<Self, Error> {
        let bind = |address: SocketAddr, purpose| {
            annulus_http::listener::bind(address).map_err(|source| Error::Listen { address, purpose, source })
        };
        Ok(Self {
            client: bind(config.client_listen, "clients")?,
            admin: bind(config.admin_listen, "the operator")?,
            peer: bind(config.peer_listen, "other members")?,
        })
    }
}

/// The volume, locked and identified.
struct Volume {
    disk: Arc<dyn Disk>,
    identity: Arc<IdentityFile>,
    map: Option<Arc<Map>>,
    policy: Option<Stamp>,
}

impl Volume {
    fn open(config: &Config, security: &Security) -> Result<Self, Error> {
        let path = config.data.display().to_string();
        let unusable = |source| Error::Data { path: path.clone(), source };
        annulus_files::create_private_folder(&config.data, |_| true).map_err(unusable)?;
        let disk: Arc<dyn Disk> = Arc::new(Directory::open(&config.data)?);
        if let Some(reason) = quarantine::marked(&config.data).filter(|_| config.on_damage != OnDamage::Stop) {
            let folder = quarantine::set_aside(&config.data).map_err(unusable)?;
            let folder = folder.display();
            tracing::warn!(reason, %folder, "the damaged volume is set aside; this member starts empty with a new id, and waits to be added");
        }
        let identity = match IdentityFile::open(Arc::clone(&disk))? {
            Some(identity) => identity,
            None => IdentityFile::create(Arc::clone(&disk), new_identity(config))?,
        };
        let known = identity.get();
        if known.name != config.name {
            return Err(Error::OtherMember { path, found: known.name, id: known.member, name: config.name.clone() });
        }
        // A map without a cluster in the identity is left from an interrupted bootstrap, which will be retried.
        let map = match known.cluster {
            None => None,
            Some(cluster) => {
                let map = map_file::read(&*disk)?.ok_or_else(|| Error::MapGone { path: path.clone(), cluster })?;
                let member = known.member;
                if map.cluster != cluster {
                    return Err(Error::OtherMap { path, member, cluster, found: map.cluster });
                }
                if map.member(member).is_none() {
                    tracing::warn!(%member, "this member was removed from its store, and waits to be added again");
                }
                Some(map)
            }
        };
        let policy = if map.is_some() { resume_policy(&*disk, security)? } else { None };
        Ok(Self { disk, identity: Arc::new(identity), map: map.map(Arc::new), policy })
    }
}

/// Loads the copy of the policy. A damaged one does not stop the member, because the map group has the policy.
fn resume_policy(disk: &dyn Disk, security: &Security) -> Result<Option<Stamp>, Error> {
    match map_file::read_policy(disk) {
        Ok(Some(record)) => Ok(security.resume(record.clone()).map(|()| Some(record.stamp()))?),
        Ok(None) => Ok(None),
        Err(map_file::Error::Damaged { file, .. }) => {
            tracing::warn!(file, "the copy of the policy is damaged; clients wait until it is received again");
            security.note_damaged_copy();
            Ok(None)
        }
        Err(error) => Err(error.into()),
    }
}

fn new_identity(config: &Config) -> Identity {
    let mut random = rand::rng();
    let member = std::iter::repeat_with(|| random.next_u64()).find_map(MemberId::new).expect("not all draws are 0");
    let lanes = Budgets::of_process().new_lanes(config.lanes.map(|lanes| lanes.as_usize()));
    let lanes = u32::try_from(lanes).expect("the configuration bounds it");
    Identity::new(member, config.name.clone(), lanes)
}

/// Creates the state that all threads share.
fn new_shared(identity: &Identity, map: Option<&Arc<Map>>) -> Arc<Shared> {
    let shared = Shared::new(identity.member, rand::rng().next_u64(), identity.lanes as usize);
    if let Some(map) = map {
        shared.set_map(Arc::clone(map));
    }
    Arc::new(shared)
}

async fn serve(
    config: Config,
    listeners: Listeners,
    volume: Volume,
    security: Arc<Security>,
    stop: impl Future<Output = ()>,
) -> Result<(), Error> {
    let identity = volume.identity.get();
    log_start(&identity, &config, volume.map.is_some());
    let shared = new_shared(&identity, volume.map.as_ref());
    shared.set_phase(map_file::read_phase(&*volume.disk)?);
    let (stopping, stop_seen) = watch::channel(false);
    let (links, clock) = (Links::new(Budgets::of_process().links), Clock::default());
    let (waiters, replies, io) = start_io(clock).await?;
    let (map_sender, maps) = mpsc::channel(MAP_QUEUE);
    let (abandoned_sender, abandoned) = mpsc::channel(ABANDONED_QUEUE);
    let outputs = LaneOutputs { links: &links, replies: &replies, maps: &map_sender, abandoned: &abandoned_sender };
    let lanes = spawn_lanes(&config, &volume, &shared, clock, &outputs)?;
    let (info, disk) = (MemberInfo::start(&config), Arc::clone(&volume.disk));
    let membership =
        Membership::new(volume.disk, volume.identity, info.clone(), Arc::clone(&shared), links.clone(), lanes.clone());
    let lanes: Arc<[LaneHandle]> = lanes.into();
    let local = IoLanes::start(Arc::clone(&lanes));
    let known = Addresses::new(info.advertised(), config.peers.to_vec());
    let peers = Peers {
        shared: Arc::clone(&shared),
        lanes: local.clone(),
        replies,
        links,
        clock,
        addresses: known.clone(),
        maps: map_sender,
        security: Arc::clone(&security),
    };
    let integrity = IntegrityReader::new(&config, &shared, clock);
    let parts = NodeParts { shared, lanes, links: peers.links.clone(), clock, membership, security, integrity };
    let resources = resources(&config, &parts, info)?;
    let router = Rc::new(NodeRouter { parts: parts.clone(), waiters, lanes: local });
    start_links(listeners.peer, peers, &parts.membership, &resources)?;
    tokio::task::spawn_local(parts.membership.clone().receive_maps(maps));
    tokio::task::spawn_local(addresses::correct(Rc::clone(&router), Arc::clone(&parts.shared), known));
    start_repairs(&config, &router);
    let (security, changes) = (Arc::clone(&parts.security), parts.shared.map_changes());
    tokio::task::spawn_local(security::follow::run(security, Rc::clone(&router), changes, disk, volume.policy));
    let transactions = Transactions::new(Rc::clone(&router), Arc::clone(resources.metrics()));
    tokio::task::spawn_local(recover_abandoned(transactions, abandoned));
    let management = Management::HANDLERS;
    let threads = serve_io(io, &listeners.client, &parts, management, &resources, &stop_seen)?;
    let (client, admin) = (listener(listeners.client)?, listener(listeners.admin)?);
    let serving = async {
        tokio::join!(
            serve_port(client, Port::Client, Rc::clone(&router), management, Arc::clone(&resources), stop_seen.clone()),
            serve_port(admin, Port::Admin, router, management, Arc::clone(&resources), stop_seen),
        )
    };
    let stopped = async {
        stop.await;
        hand_over(&parts.membership, &resources, &config).await;
        stopping.send_replace(true);
    };
    tokio::join!(serving, stopped);
    for thread in threads {
        // A panic was already logged by its thread.
        let _ = thread.join();
    }
    // On a disk that hangs, the member stops without the proof.
    let _ = tokio::time::timeout(EXIT_TIMEOUT, parts.membership.close_lanes()).await;
    tracing::info!("stopped");
    Ok(())
}

fn log_start(identity: &Identity, config: &Config, has_map: bool) {
    tracing::info!(
        member = %identity.member, name = identity.name, zone = config.zone, lanes = identity.lanes,
        version = annulus_api::VERSION, "starting"
    );
    if !has_map {
        tracing::info!(admin_address = %config.admin_advertise, "{}", crate::router::WAITS_FOR_STORE);
    }
}

/// Starts both sides of the links, and the monitor that chooses their paths.
fn start_links(
    port: std::net::TcpListener,
    peers: Peers,
    membership: &Membership,
    resources: &Arc<Resources>,
) -> Result<(), Error> {
    tokio::task::spawn_local(peers::accept::serve(listener(port)?, peers.clone()));
    tokio::task::spawn_local(dial_members(membership.clone(), peers.clone()));
    let Peers { shared, links, replies, clock, addresses, security, .. } = peers;
    let exchange = VitalsExchange { shared: Arc::clone(&shared), addresses, security, clock };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().map_err(Error::Thread)?;
    thread::Builder::new()
        .name("vitals".to_owned())
        .spawn(move || runtime.block_on(exchange.run()))
        .map_err(Error::Thread)?;
    MonitorThread { shared, links, resources: Arc::downgrade(resources), replies, clock }.start().map_err(Error::Thread)
}

/// Starts the tasks that repair the volumes of this member and of others.
#[inline] // So that the caller of `run` compiles them.
fn start_repairs(config: &Config, router: &Rc<NodeRouter>) {
    tokio::task::spawn_local(rejoin::add_successors(Rc::clone(router)));
    let (shared, security) = (Arc::clone(&router.parts.shared), Arc::clone(&router.parts.security));
    tokio::task::spawn_local(lost_writes::watch(shared, security, config.data.clone(), config.on_damage));
    if config.on_damage == OnDamage::Repair {
        tokio::task::spawn_local(rejoin::delete_older_volumes(Arc::clone(&router.parts.shared), config.data.clone()));
    }
}

/// Lets leaders and clients move to other members before the ports close.
async fn hand_over(membership: &Membership, resources: &Resources, config: &Config) {
    // Leaders learn of the stop from the response to a heartbeat. They log their clocks if they are about to lose their majority.
    let delay = config.stop_delay.get().max((config.election_timeout.get() / 2).min(MAX_STOP_NOTICE));
    membership.stop();
    resources.leave();
    let (left, ()) = tokio::join!(membership.evict(SHUTDOWN_EVICTION), sleep(delay));
    tracing::info!(leaders_left = left, "stopping: waiting for open requests");
}

/// Serves clients on the other I/O threads, too.
fn serve_io(
    io: Vec<IoThread>,
    listener: &std::net::TcpListener,
    parts: &NodeParts,
    management: &'static Management<NodeRouter>,
    resources: &Arc<Resources>,
    stop: &watch::Receiver<bool>,
) -> Result<Vec<thread::JoinHandle<()>>, Error> {
    let serve = |thread: IoThread| {
        let listener = listener.try_clone().map_err(Error::Thread)?;
        let (parts, resources, stop) = (parts.clone(), Arc::clone(resources), stop.clone());
        Ok(thread.serve(Work { listener, parts, management, resources, stop }))
    };
    io.into_iter().map(serve).collect()
}

/// Starts the other I/O threads. Also returns the waiters of this thread, and the reply queues of all.
async fn start_io(clock: Clock) -> Result<(Waiters, Vec<ReplyQueue>, Vec<IoThread>), Error> {
    let (waiters, first_queue) = Waiters::start(0, clock);
    let (mut replies, mut io) = (vec![first_queue], Vec::new());
    for number in 1..io_threads() {
        let (thread, queue) = IoThread::spawn(number, clock).await.map_err(Error::Thread)?;
        replies.push(queue);
        io.push(thread);
    }
    Ok((waiters, replies, io))
}

/// Starts a link to each other member in the map, including members that join later.
async fn dial_members(membership: Membership, peers: Peers) {
    membership.joined().await;
    let mut maps = membership.map_changes();
    loop {
        let map = maps.borrow_and_update().clone();
        let members = map.iter().flat_map(|map| &map.members).map(|member| member.id);
        for member in members.filter(|id| *id != peers.shared.member && peers.links.to(*id).is_none()) {
            // The task exits when the member is removed from the map.
            tokio::task::spawn_local(peers::dial::dial(peers.clone(), member));
        }
        if maps.changed().await.is_err() {
            return;
        }
    }
}

fn listener(listener: std::net::TcpListener) -> Result<TcpListener, Error> {
    TcpListener::from_std(listener).map_err(Error::Thread)
}

fn io_threads() -> u16 {
    let cores = thread::available_parallelism().map_or(1, usize::from);
    u16::try_from(cores / 2).unwrap_or(u16::MAX).max(1)
}

fn resources(config: &Config, parts: &NodeParts, info: MemberInfo) -> Result<Arc<Resources>, Error> {
    let metrics = Arc::new(Metrics::new());
    let collector = NodeCollector { shared: Arc::clone(&parts.shared), links: parts.links.clone(), info };
    metrics.register(|registry| registry.register_collector(Box::new(collector)));
    metrics.register(|registry| registry.register_collector(Box::new(Arc::clone(&parts.security))));
    metrics.register(|registry| registry.register_collector(Box::new(parts.integrity.clone())));
    metrics.register(|registry| registry.register_collector(Box::new(StoreMetrics::new(parts))));
    metrics.register(|registry| faults::register(registry, &parts.shared, parts.clock));
    let files = open_files::raise_limit().saturating_sub(RESERVED_FILES).max(1);
    let connections = connections_that_fit(config.max_connections.as_usize(), files);
    let mut limits = Limits::from(config).with_max_connections(connections);
    limits.watches.max_connections = (files - connections).max(RESERVED_FOR_WATCHES);
    let activity = Activity::open(config, &parts.security).map_err(Error::Thread)?;
    Ok(Resources::new(limits, metrics, Arc::clone(&parts.security), activity))
}

/// Limits the client connections to the `fit` files that are left for them. The member would have to stop if clients used all
/// its file descriptors.
fn connections_that_fit(wanted: usize, fit: usize) -> usize {
    if fit < wanted {
        tracing::warn!(
            wanted,
            connections = fit,
            "the limit on open files allows fewer client connections than configured; raise the limit (ulimit -n)"
        );
    }
    wanted.min(fit)
}

/// The queues to which every lane sends.
struct LaneOutputs<'a> {
    links: &'a Links,
    replies: &'a [ReplyQueue],
    maps: &'a mpsc::Sender<Arc<Map>>,
    abandoned: &'a mpsc::Sender<Vec<Found>>,
}

fn spawn_lanes(
    config: &Config,
    volume: &Volume,
    shared: &Arc<Shared>,
    clock: Clock,
    outputs: &LaneOutputs<'_>,
) -> Result<Vec<LaneHandle>, Error> {
    let identity = volume.identity.get();
    let options =
        annulus_storage::Options { cache_bytes: config.cache_bytes.as_usize(), ..annulus_storage::Options::default() };
    let budgets = Budgets::of_process().of_lane(identity.lanes as usize);
    let settings = Settings {
        member: identity.member,
        seed: rand::rng().next_u64(),
        election_timeout: config.election_timeout.get(),
        max_uncommitted_bytes: MAX_UNCOMMITTED_BYTES,
        log_budget: budgets.log,
    };
    shared.set_tick(settings.tick());
    let mut lanes: Vec<LaneHandle> = Vec::new();
    for (lane, mark) in (0..identity.lanes).zip(&identity.marks) {
        let opened = annulus_storage::open_lane(&volume.disk, lane, *mark, &options)?;
        volume.identity.set_mark(lane, opened.mark)?;
        opened.wal.dropped_tail().inspect(|tail| log_dropped(tail));
        lanes.push(runtime::spawn(
            LaneSetup {
                lane,
                settings: settings.clone(),
                opened,
                map: volume.map.clone(),
                identity: Arc::clone(&volume.identity),
                shared: Arc::clone(shared),
                clock,
                links: outputs.links.clone(),
                replies: outputs.replies.to_vec(),
                maps: outputs.maps.clone(),
                abandoned: outputs.abandoned.clone(),
                map_lane: lanes.first().cloned(),
                move_bytes_per_second: config.max_move_rate.as_usize() as u64,
                history_bytes: Budgets::of_process().history / identity.lanes as usize,
                budgets,
                awaits_restore: config.await_restore,
                overlay_max_bytes: config.overlay.max_bytes.as_usize(),
                overlay_max_age: config.overlay.max_age.get(),
                overlay_max_age_under_load: config.overlay.max_age_under_load.get(),
                check_interval: config.check_interval.get(),
                check_bytes_per_second: config.check_rate.as_usize() as u64,
                slow_request_threshold: config.slow_request_threshold.get(),
            },
            Box::new({
                let (data, on_damage) = (config.data.clone(), config.on_damage);
                move |failure| lane_failed(&data, on_damage, failure)
            }),
        )?);
    }
    Ok(lanes)
}

fn log_dropped(tail: &DroppedTail) {
    let DroppedTail { file, offset, bytes, .. } = tail;
    if tail.is_record {
        tracing::warn!(
            file,
            offset,
            bytes,
            "dropped an invalid record at the end of the WAL; a crash interrupted its write, or the disk damaged it"
        );
    } else {
        tracing::info!(
            file,
            offset,
            bytes,
            "dropped bytes after the end of the WAL; they are probably from an earlier use of the file"
        );
    }
}

/// Exits the process, because a failed lane must neither serve nor vote. A supervisor is expected to restart it.
fn lane_failed(data: &Path, on_damage: OnDamage, failure: &LaneFailure) -> ! {
    let reason = failure.to_string();
    tracing::error!(reason, "a lane has failed; the member stops");
    let lost = match failure {
        LaneFailure::Replica(error) => is_damage(error),
        LaneFailure::Storage(error) => error.is_damage(),
    };
    if lost {
        handle_damage(data, on_damage, &reason);
    }
    annulus_process::log::flush();
    std::process::exit(70);
}
