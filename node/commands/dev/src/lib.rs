//! `annulus dev`: a local store with one process per member.
//!
//! ```text
//!  lock folder, check ports ─▶ start processes ─▶ fetch ids ─┬─ new store: bootstrap ─────┬─▶ ready ─▶ supervise
//!                                   │ one exits       │      └─ members differ: update ───┘               │ one exits
//!                                   ▼                 ▼ wrong store                                       ▼
//!                              stop all, print the reason and the log                                 restart it
//! ```
//!
//! If the desired members differ from the store's (`--members`, `--zones`, an emptied volume), the store stays
//! available while the ring changes. `target.rs` computes the member list, and `reconcile.rs` sends it until the map
//! matches. A member that has left the map is stopped, and its volume is set aside.
//!
//! With `--file`, a StorageCluster describes the store (`file.rs`). Edits to its number of members or replicas apply
//! while the store runs. With `--tls`, the store requires credentials (`tls.rs`).
//!
//! # Invariants
//!
//! - Two `dev` processes never share a folder.
//! - The volume of a removed member is never reused.
//! - Members exit together with `dev`: on SIGTERM, or when their stdin closes because `dev` was killed.

#![warn(clippy::print_stderr)]

pub mod args;
mod file;
mod folder;
mod layout;
mod processes;
mod reconcile;
mod start;
mod target;
mod tls;

use std::collections::BTreeSet;
use std::io::Write;
use std::time::Instant;

use annulus_client::Client;
use annulus_client::admin::Plan;
use annulus_client::node::Status;
use annulus_command::eprintln;
use annulus_command::exit::Failure;
use annulus_command::plan::replicas_text;
use annulus_security::rules::Rules;
use tokio::signal::unix::{Signal, SignalKind, signal};

use file::{Change, FileWatcher};
use folder::{DevFile, Folder, Store, check_members};
use layout::{Layout, Place, Shape};
use processes::{Event, Processes};
use reconcile::{Reconciler, Round};
use start::Start;
use tls::Tls;

/// The first member's client port in a new store.
const CLIENT_PORT: u16 = 7070;
const OPEN_NOTE: &str = "The store is open to all clients on this machine: access rules apply only with --tls.";
const SLOW_BUILD_NOTE: &str = "This build is not for benchmarks: it is only partly optimised.\n\
    For full speed, run `cargo build --release --package annulus`, and use target/release/annulus.\n";

/// Runs a store until Ctrl-C or SIGTERM.
pub async fn run(arguments: args::Dev) -> Result<(), Failure> {
    let mut stop = Stop::new()?;
    let watcher = arguments.file.as_deref().map(FileWatcher::open).transpose()?;
    let own = watcher.as_ref().and_then(|watcher| folder::cluster_root(&watcher.wanted().name));
    let folder = Folder::open(arguments.data.clone().or(own))?;
    let ended = run_in(&folder, &mut stop, arguments, watcher).await;
    folder.close();
    ended
}

async fn run_in(
    folder: &Folder,
    stop: &mut Stop,
    arguments: args::Dev,
    mut watcher: Option<FileWatcher>,
) -> Result<(), Failure> {
    let began = Instant::now();
    let wanted = watcher.as_ref().map(FileWatcher::wanted);
    let members = wanted.map_or(arguments.members, |wanted| wanted.members);
    let shape = wanted.map_or(Shape::of(members), |wanted| wanted.shape);
    let mut environment = wanted.map(|wanted| wanted.environment.clone()).unwrap_or_default();
    let mut store = folder.store()?;
    let mut zones = arguments.zones.clone();
    if let Some(store) = &mut store {
        store.check_tls(arguments.tls, folder.root())?;
        if wanted.is_some() {
            store.check_partitions(shape.partitions, folder.root())?;
        }
        match zones.is_empty() {
            true => zones.clone_from(&store.zones),
            false => store.zones.clone_from(&zones),
        }
    }
    let known_port = store.as_ref().map(|store| store.client_port);
    let client_port = arguments.client_port;
    let layout = Layout { root: folder.root().to_owned(), client_port, zones };
    if let Some(store) = &mut store {
        store.move_to(&layout);
    }
    let known = store.iter().flat_map(Store::numbers);
    let numbers: BTreeSet<u16> = known.chain(1..=members).collect();
    let places: Vec<Place> = numbers.into_iter().map(|number| layout.place(number)).collect();
    layout::wait_for_places(&places, folder.was_killed()).await?;
    if let Some(store) = store.as_ref().filter(|_| known_port != Some(client_port)) {
        folder.write_store(store)?;
    }
    // The map can have the ports of an earlier start.
    let peers: Vec<&str> = places.iter().map(|place| place.peer_address.as_str()).collect();
    environment.push(("ANNULUS_PEERS".to_owned(), peers.join(",")));
    let tls = arguments.tls.then(|| Tls::prepare(folder.root())).transpose()?;
    let mut client = Client::builder(places.iter().map(|place| &place.client_address));
    if let Some(tls) = &tls {
        environment.extend(tls.environment());
        client = tls.authenticate(client);
    } else if wanted.is_some_and(file::DesiredStore::restricts_access) {
        eprintln!("{OPEN_NOTE}");
    }
    let program = match arguments.program {
        Some(program) => program,
        None => std::env::current_exe().map_err(|error| Failure::system("this program can't be found", &error))?,
    };
    let mut processes = Processes::new(program, environment, places.iter().cloned());
    if let Some(note) = wanted.and_then(file::DesiredStore::unused_fields_note) {
        eprintln!("{note}");
    }
    let replicas = wanted.map(|wanted| wanted.shape.replication_factor);
    let (client, no_restart) = (client.build()?, arguments.no_restart);
    let dev = Dev { folder, layout, client, tls, places, members, shape, replicas, no_restart, began };
    let watched = tokio::select! {
        // Not `biased`, so that members in a crash loop cannot starve the stop signal.
        () = stop.requested() => Ok(()),
        failed = dev.bring_up_and_watch(&mut processes, store, &mut watcher) => failed,
    };
    eprintln!("Stopping the members. Press Ctrl-C again to kill them.");
    processes.end(stop.requested()).await;
    watched
}

/// A running dev store.
struct Dev<'a> {
    folder: &'a Folder,
    layout: Layout,
    client: Client,
    tls: Option<Tls>,
    /// All members to start, including those that are leaving.
    places: Vec<Place>,
    /// Initial number of desired members.
    members: u16,
    /// Used only for a new store.
    shape: Shape,
    /// Initial number of replicas. `None` keeps the store's current value.
    replicas: Option<u32>,
    no_restart: bool,
    began: Instant,
}

impl Dev<'_> {
    /// Starts the store and supervises it. Returns only on an error.
    async fn bring_up_and_watch(
        &self,
        processes: &mut Processes,
        store: Option<Store>,
        watcher: &mut Option<FileWatcher>,
    ) -> Result<(), Failure> {
        for place in &self.places {
            processes.start(place.number)?;
        }
        let starting = Start::new(&self.client, &self.layout, self.folder, &self.places, self.shape);
        let statuses = tokio::select! {
            statuses = starting.identify(store.as_ref()) => statuses?,
            failure = processes.first_exit() => return Err(failure),
        };
        for (place, status) in self.places.iter().zip(&statuses) {
            processes.set_id(place.number, status.id.to_string());
        }
        self.publish(processes, Until::MapMatches, &mut None)?;
        let existed = store.is_some();
        let Compared { mut store, plan, wake } = tokio::select! {
            result = self.create_or_compare(&starting, store, &statuses) => result?,
            failure = processes.first_exit() => return Err(failure),
        };
        if self.tls.is_some() && !store.tls {
            store.tls = true;
            self.folder.write_store(&store)?;
        }
        let wanted: Vec<Place> = (1..=self.members).map(|number| self.layout.place(number)).collect();
        let mut reconciler = Reconciler::new(&self.client, self.folder, store, wanted.clone(), self.replicas)?;
        if wake {
            reconciler.wake();
            self.watch(processes, &mut reconciler, &mut None, Until::MapMatches).await?;
        }
        // Do not wait for members that are joining. They catch up in the background.
        let old = |place: &&Place| {
            let status = self.places.iter().position(|known| known == *place).map(|at| &statuses[at]);
            status
                .is_some_and(|status| processes.member(place.number).is_some_and(|(_, id)| id == status.id.to_string()))
                && (!wake || status.is_some_and(|status| target::has_joined(status, plan.as_ref())))
        };
        let first: Vec<Place> = wanted.iter().filter(old).cloned().collect();
        tokio::select! {
            late = starting.ready(&first) => for failure in late? {
                if !existed {
                    return Err(failure);
                }
                // The members that are ready may be enough to serve all partitions.
                eprintln!("annulus: {failure}\n  Continuing without this member.");
            },
            failure = processes.first_exit() => return Err(failure),
        }
        if !existed {
            starting.format_level().await;
        }
        if let Some(tls) = &self.tls {
            let rules = watcher.as_ref().map(|watcher| watcher.wanted().rules.clone()).unwrap_or_default();
            tls.store_policy(&self.client, &wanted, &rules).await?;
            self.publish(processes, Until::Stopped, &mut None)?;
        }
        reconciler.suspend(|| self.announce(processes, watcher.as_ref()));
        self.watch(processes, &mut reconciler, watcher, Until::Stopped).await
    }

    /// Creates the store, or compares its map with the desired members.
    async fn create_or_compare(
        &self,
        starting: &Start<'_>,
        store: Option<Store>,
        statuses: &[Status],
    ) -> Result<Compared, Failure> {
        let Some(store) = store else {
            return Ok(Compared { store: starting.create(statuses).await?, plan: None, wake: false });
        };
        starting.bootstrap_again(&store, statuses).await?;
        let wanted: Vec<Place> = (1..=self.members).map(|number| self.layout.place(number)).collect();
        let known = |place: &Place| {
            let member = store.members.iter().find(|member| member.name == place.name);
            member.is_some_and(|member| member.zone == place.zone)
        };
        let same_ids =
            self.places.iter().zip(statuses).all(|(place, status)| {
                store.member(place.number).is_some_and(|member| member.id == status.id.to_string())
            });
        let unchanged = wanted.len() == self.places.len() && wanted.iter().all(known) && same_ids;
        let plan = starting.plan().await?;
        let wake = match &plan {
            Some(plan) => {
                if self.replicas.is_none() {
                    let first = store.bootstrap.replication_factor;
                    let replicas = if plan.replication_factor == 0 { first } else { plan.replication_factor };
                    check_members(self.members, replicas, self.folder.root())?;
                }
                let reported = self.places.iter().map(|place| place.number).zip(statuses.iter().cloned()).collect();
                let target = target::decide(&wanted, &reported, &store, plan);
                let idle =
                    !target.needs_update && target.discard.is_empty() && target.leaving.is_empty() && plan.settled;
                !(unchanged && idle && target::replicas(self.replicas, plan).is_none())
            }
            // Members of an older release have no plan, and cannot change the member list.
            None => !unchanged,
        };
        Ok(Compared { store, plan, wake })
    }

    /// Supervises the members: reports and restarts those that exit, and applies the results of reconciliation. Returns
    /// `Ok` only with [`Until::MapMatches`], when the map lists the desired members.
    async fn watch(
        &self,
        processes: &mut Processes,
        reconciler: &mut Reconciler<'_>,
        watcher: &mut Option<FileWatcher>,
        until: Until,
    ) -> Result<(), Failure> {
        let mut written = None;
        loop {
            self.publish(processes, until, &mut written)?;
            let running = processes.places();
            tokio::select! {
                event = processes.event() => self.handle_event(processes, reconciler, event, until)?,
                change = changed(watcher) => {
                    if let Some(rules) = &change.rules {
                        self.follow_rules(reconciler, &running, rules).await;
                    }
                    self.follow(processes, reconciler, watcher, change);
                }
                round = reconciler.round(&running) => match round {
                    Ok(round) => {
                        if self.apply_round(processes, reconciler, round, until) {
                            return Ok(());
                        }
                    }
                    Err(failure) if until == Until::MapMatches => return Err(failure),
                    Err(failure) => eprintln!("annulus: {failure}"),
                },
            }
        }
    }

    /// Writes `dev.json` if it has changed. With TLS, it appears only when the members accept the token that it names.
    fn publish(&self, processes: &Processes, until: Until, written: &mut Option<DevFile>) -> Result<(), Failure> {
        let dev = processes.dev_file(self.tls.as_ref());
        if written.as_ref() != Some(&dev) && (self.tls.is_none() || until == Until::Stopped) {
            self.folder.write_dev(written.insert(dev))?;
        }
        Ok(())
    }

    /// Applies the rules of a changed file.
    async fn follow_rules(&self, reconciler: &Reconciler<'_>, running: &[Place], rules: &Rules) {
        let Some(tls) = &self.tls else { return reconciler.suspend(|| eprintln!("{OPEN_NOTE}")) };
        let stored = tls.store_policy(&self.client, running, rules).await;
        reconciler.suspend(|| match stored {
            Ok(()) => print_text("The changed access rules are in effect.\n"),
            Err(failure) => {
                eprintln!("annulus: the changed access rules may not apply before the next start: {failure}")
            }
        });
    }

    /// Handles the exit or the scheduled restart of a member.
    fn handle_event(
        &self,
        processes: &mut Processes,
        reconciler: &mut Reconciler<'_>,
        event: Event,
        until: Until,
    ) -> Result<(), Failure> {
        match event {
            Event::Exited(ended) if until == Until::MapMatches => return Err(processes.startup_failure(&ended)),
            Event::Exited(ended) => {
                reconciler.suspend(|| eprintln!("{}", processes.exit_message(&ended, self.no_restart)));
                if !self.no_restart {
                    processes.start_later(&ended);
                }
            }
            Event::Due(number) => match processes.start(number) {
                Ok(()) => reconciler.suspect(number),
                Err(failure) => {
                    eprintln!("annulus: {failure}");
                    processes.start_later_after_failure(number);
                }
            },
            Event::Stopped(number) => {
                if let Some((place, id)) = processes.member(number) {
                    self.folder.set_aside(place, id)?;
                }
                if reconciler.wants(number) {
                    processes.start(number)?;
                } else {
                    processes.remove(number);
                }
            }
        }
        Ok(())
    }

    /// Applies an edit of the file.
    fn follow(
        &self,
        processes: &mut Processes,
        reconciler: &mut Reconciler<'_>,
        watcher: &mut Option<FileWatcher>,
        change: Change,
    ) {
        reconciler.suspend(|| change.notes.iter().for_each(|note| eprintln!("{note}")));
        if change.members.is_none() && change.replicas.is_none() {
            return;
        }
        let members = change.members.unwrap_or(reconciler.count());
        let wanted: Vec<Place> = (1..=members).map(|number| self.layout.place(number)).collect();
        let new: Vec<Place> = wanted.iter().filter(|place| processes.member(place.number).is_none()).cloned().collect();
        if let Err(failure) = layout::check_ports(&new) {
            reconciler.suspend(|| eprintln!("annulus: {failure}\n  The store keeps {}.", count(reconciler.count())));
            return;
        }
        reconciler.suspend(|| {
            if change.members.is_some() {
                print_text(&format!("Scaling from {} to {}.\n", reconciler.count(), count(members)));
            }
            if let Some(replicas) = change.replicas {
                print_text(&format!("Each key gets {}.\n", replicas_text(replicas)));
            }
        });
        for place in new {
            let number = place.number;
            processes.add(place);
            if let Err(failure) = processes.start(number) {
                reconciler.suspend(|| eprintln!("annulus: {failure}"));
                processes.start_later_after_failure(number);
            }
        }
        reconciler.want(wanted, change.replicas);
        if let Some(watcher) = watcher {
            watcher.resized(members, change.replicas);
        }
    }

    /// Applies the result of a round. Returns whether `until` has been reached.
    fn apply_round(&self, processes: &mut Processes, reconciler: &Reconciler<'_>, round: Round, until: Until) -> bool {
        for (number, id) in round.ids {
            processes.set_id(number, id);
        }
        for number in round.discard {
            processes.stop(number);
        }
        if round.settled && until == Until::Stopped {
            let seconds = reconciler.awake().as_secs_f64();
            print_text(&format!("The ring has settled: {} after {seconds:.1} s.\n", count(reconciler.count())));
        }
        until == Until::MapMatches && round.map_matches
    }

    /// Prints the addresses and some example commands.
    fn announce(&self, processes: &Processes, watcher: Option<&FileWatcher>) {
        let seconds = self.began.elapsed().as_secs_f64();
        let root = self.folder.root().display();
        let running = processes.dev_file(None).members;
        let scheme = if self.tls.is_some() { "https" } else { "http" };
        let started = u16::try_from(running.len()).unwrap_or(u16::MAX);
        let mut text = format!("Annulus is up: {} after {seconds:.1} s. Data and logs: {root}\n", count(started));
        for member in &running {
            let pid = member.pid.map(|pid| pid.to_string()).unwrap_or_default();
            let (name, client, admin) = (&member.name, &member.client_address, &member.admin_address);
            text.push_str(&format!("  {name:<8} {scheme}://{client}   admin {admin}   pid {pid}\n"));
        }
        let first = self.layout.place(1).client_address;
        let last = self.layout.place(self.members).client_address;
        let endpoint =
            if self.layout.client_port == CLIENT_PORT { String::new() } else { format!(" --endpoint {first}") };
        let examples = match &self.tls {
            Some(tls) => tls.examples(&first),
            None => format!(
                "  curl -X PUT http://{first}/v1/kv/greeting --data-binary hello\n  curl http://{last}/v1/kv/greeting\n  \
                 etcdctl --endpoints {first} put greeting hello\n  annulus ring{endpoint}\n"
            ),
        };
        text.push_str(&format!("\nConsole: {scheme}://{first}/ui\n"));
        text.push_str(&format!("\nTry it:\n{examples}\nPress Ctrl-C to stop. The data is kept.\n"));
        if cfg!(debug_assertions) {
            text.push_str(SLOW_BUILD_NOTE);
        }
        if let Some(watcher) = watcher {
            let path = watcher.path().display();
            text.push_str(&format!("Watching {path} for changes to `replicas` and `replicationFactor`.\n"));
        }
        print_text(&text);
    }
}

/// End condition of [`Dev::watch`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Until {
    /// The map lists the desired members. Until then, the exit of a member is an error.
    MapMatches,
    /// The user stops the store.
    Stopped,
}

/// The store as a start has found it.
struct Compared {
    store: Store,
    /// `None` for a new store, and for members of an older release.
    plan: Option<Plan>,
    /// Whether the map differs from the desired members, or the ring has not settled.
    wake: bool,
}

/// Waits until the file has changed, if there is one.
async fn changed(watcher: &mut Option<FileWatcher>) -> Change {
    match watcher {
        Some(watcher) => watcher.change().await,
        None => std::future::pending().await,
    }
}

fn count(members: u16) -> String {
    format!("{members} {}", if members == 1 { "member" } else { "members" })
}

/// Writes to stdout. Ignores errors, so that the store keeps running if stdout is closed.
fn print_text(text: &str) {
    let _ = std::io::stdout().lock().write_all(text.as_bytes());
}

/// Ctrl-C or SIGTERM.
struct Stop {
    interrupt: Signal,
    terminate: Signal,
}

impl Stop {
    fn new() -> Result<Self, Failure> {
        let listen = |kind| signal(kind).map_err(|error| Failure::system("signal handlers can't be installed", &error));
        Ok(Self { interrupt: listen(SignalKind::interrupt())?, terminate: listen(SignalKind::terminate())? })
    }

    async fn requested(&mut self) {
        tokio::select! {
            _ = self.interrupt.recv() => {}
            _ = self.terminate.recv() => {}
        }
    }
}
