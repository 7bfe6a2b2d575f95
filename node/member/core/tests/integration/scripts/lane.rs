//! Scripts for several members with one lane each. The script decides when disks sync, which messages are delivered,
//! and when time passes. Each member has its own clock.
//!
//! ```text
//! members 3 partitions=1 [map=yes] [timeout=1s] [needed=BYTES]    a store that was never started; member 1 should lead p0, 2 p1, …
//! members 4 … factor=3 zones=0 map=yes     placed by the solver; without `factor`, every member holds every partition
//! members 4 … factor=3 level=2             the same in a store of this format level
//!     `needed=BYTES`: log bytes that a leader keeps for lagging followers, if more than every replica keeps (`kept=BYTES`)
//! start N                            starts an empty process that is not in the map
//! bootstrap [N…]                     creates the replicas of the first map
//! put N KEY VALUE [if=…] [ttl=D] [name=N] [within=D]     delete N KEY …       a request to member N
//! get N KEY [linearizable|quorum|stale] [within=D]       scan N [PREFIX] …    read-map N [linearizable|…]
//!     `times=3`: three such requests in one round     `keys=b,c`: the same write of further keys in that round
//! scan-many N [PREFIX] [read=stale|…] …       one scan of all partitions
//! lock N acquire LOCK OWNER [mode=shared] [ttl=D] [wait=D] [request=N] [within=D]     lock N renew|release LOCK TOKEN
//! read-lock N LOCK [linearizable|…]      cancel N LOCK R      the client of request R disconnects
//! txn N P prepare|decide|… ID …       to the leader of pP: see `partition`      get-many N P KEY…      txns N P
//! changes N P PREFIX AFTER [left=N] [waiter=M] [bytes=B] [within=D]      the history of a replica of pP; `*` is every name
//! current N P PREFIX [after=KEY] [since=INDEX] [bytes=B]       a page of the current keys and locks
//! history-bytes N BYTES              limits the histories of a member
//! overlay-bytes N BYTES              limits the overlay of a member; only `checkpoint` empties it
//! moment N P …      restore N P …     to the replica of pP: see `backups`      await-restore N yes|no
//! attempt begin ID [max=N]      attempt step      attempt finish      the coordinator of a moment: one phase, or the rest
//! check N P [start]      count N      inspect N      damage N P      alter N P KEY VALUE      see `checks`
//! keyspace N …                       to the replica of p0: see `keyspaces`
//! put-map N                          a write to the map group
//! change N WHAT [fence=F] [epoch=E] [within=D]     a command to the map group, through member N. WHAT is one of:
//!     members 1,2,4 [zones=0] [weight=3:50]     drain M     undrain M     remove M
//! plan N     history N     map-at N EPOCH     queries to the map group, through member N
//! policy N VERSION [TEXT] [base=B] [fence=F]      reads the policy with this copy; with `base`, replaces that version
//! map N                              the map that member N has
//! gossip N                           sends the map of N to all others
//! forget-map N                       a member that is down has only the first map left
//! groups                             voters and learners, according to each leader
//! wipe N                             a member that is down loses its disk, and its map
//! save-volume N     revert-volume N  copies the disk; crashes the member, and replaces its disk with that copy
//! evict N yes|no                     the member refuses leadership, or accepts it again
//! fill N COUNT BYTES                 puts keys fill-0, fill-1, … with values of BYTES, one per round, and stabilizes
//! deliver 1->2 [COUNT]               up to COUNT messages of a link, in one round
//! drop 1->2 [COUNT]    copy 1->2     drops messages; appends a duplicate of the first one
//! network                            messages in flight
//! persist N [COUNT]                  up to COUNT writes become durable
//! stabilize                          delivers and persists until nothing is left
//! cut N | cut 1->2     heal          links that lose everything
//! lose p0              heal          drops all further messages of a group
//! tick N|all D                       advances the clock by D, tick by tick
//! pause N D                          advances the clock by D without ticks
//! wake N                             one tick that catches up after a pause
//! run D                              ticks of all members, each followed by a stabilize
//! campaign N                         ticks until the member starts an election
//! crash N              restart N     loses what is not durable; starts from the rest
//! checkpoint N [begin|finish|drop]   all of it, or one step
//! pressure N none|writes|entries     disk-full N yes|no       unreachable N M
//! prefer N                           makes N the preferred leader of all partitions
//! survey                             the copies of each group on running members
//! recover [reaches=1,2]              a recovery without the members that are down; its plan reaches only these
//! status                             each replica
//! quiet                loud          traces only replies and leaders; or also messages and writes
//! ```

use std::collections::BTreeMap;
use std::time::Duration;

use annulus_core::id::{ClusterId, GroupId, MemberId, PartitionId, RequestId};
use annulus_core::lane::{Input, LogBudget, Operation, Pressure};
use annulus_core::map::policy;
use annulus_core::map::{Assignment, Command, Intent, Map};
use annulus_core::moment::Coordinator;
use annulus_core::partition::{Consistency, Key, Write, lock};
use annulus_core::replica::Divergences;

use super::arguments::{Arguments, Result, duration};
use super::world::{Packet, World};
use super::{backups, checks, keyspaces, map, recovery, script, trace, watches};

#[derive(Default)]
pub struct Player {
    world: Option<World>,
    attempt: Option<Coordinator>,
}

impl script::Player for Player {
    fn play(&mut self, line: &str) -> Result<Vec<String>> {
        let (command, mut arguments) = Arguments::new(line);
        if command == "members" {
            self.world = Some(members(&mut arguments)?);
            arguments.end()?;
            return Ok(Vec::new());
        }
        let world = self.world.as_mut().ok_or("there are no members yet")?;
        let output = match command {
            "status" => status(world),
            "network" => network(world),
            "survey" => recovery::describe(world),
            "recover" => {
                let reaches = arguments.option("reaches").map(super::arguments::members).transpose()?;
                let (plan, surveys) = recovery::pause(world);
                let reaches = reaches.unwrap_or_else(|| surveys.into_keys().collect());
                reaches.into_iter().for_each(|member| recovery::finish(world, member, &plan));
                vec![plan.message]
            }
            "attempt" => backups::attempt(world, &mut self.attempt, &mut arguments).map(|()| Vec::new())?,
            "groups" => groups(world),
            "map" => {
                let number: u64 = arguments.number("a member")?;
                let member = world.members.get(&number).ok_or("there is no such member")?;
                member.map.as_ref().map_or(vec!["it has no map".to_owned()], |map| trace::lines_of(map))
            }
            _ => {
                play(world, command, &mut arguments)?;
                Vec::new()
            }
        };
        arguments.end()?;
        let mut trace = world.take_trace();
        trace.extend(output);
        Ok(trace)
    }
}

/// Three members with one partition.
pub fn three_members() -> World {
    members(&mut Arguments::new("members 3").1).expect("valid arguments")
}

/// Creates a store. Without `factor`, every member holds every partition, and leaders are assigned round-robin.
pub fn members(arguments: &mut Arguments) -> Result<World> {
    let count: u64 = arguments.number("a number of members")?;
    let partitions: u64 = arguments.option("partitions").unwrap_or("1").parse().map_err(|_| "not a number")?;
    let timeout = arguments.option("timeout").map_or(Ok(Duration::from_secs(1)), duration)?;
    let with_map = arguments.option("map") == Some("yes");
    let needed_bytes = arguments.option_number("needed")?.unwrap_or(0);
    let everyone_bytes = arguments.option_number("kept")?.unwrap_or(LogBudget::default().everyone_bytes);
    let log_budget = LogBudget { everyone_bytes, needed_bytes };
    let level = arguments.option_number("level")?.unwrap_or(0);
    let zones = arguments.option_number("zones")?.unwrap_or(0);
    let members: Vec<_> = (1..=count).map(|number| map::member(number, zones)).collect();
    let cluster = ClusterId(*b"a script's store");
    if let Some(factor) = arguments.option_number("factor")? {
        let partitions = u32::try_from(partitions).map_err(|error| error.to_string())?;
        let map = Map::bootstrap(cluster, partitions, factor, members).map_err(|error| error.to_string())?;
        let map = Map { level, ..map };
        return Ok(World::new(map, with_map, timeout, log_budget));
    }
    let ids: Vec<MemberId> = members.iter().map(|member| member.id).collect();
    let assignments = (0..partitions).map(|partition| {
        let leader = MemberId::new(partition % count + 1).expect("not 0");
        Assignment { replicas: ids.clone(), leader }
    });
    let map = Map {
        cluster,
        epoch: 1,
        replication_factor: ids.len(),
        wanted_factor: 0,
        first_version: 0,
        fence: 0,
        level,
        members,
        assignments: assignments.collect(),
        map_voters: ids.clone(),
        targets: BTreeMap::new(),
        map_target: ids,
        moves: BTreeMap::new(),
    };
    map.check();
    Ok(World::new(map, with_map, timeout, log_budget))
}

pub fn play(world: &mut World, command: &str, arguments: &mut Arguments) -> Result<()> {
    match command {
        "put" | "delete" | "get" | "scan" | "lock" | "read-lock" | "txn" | "txns" | "get-many" | "read-map"
        | "put-map" | "change" | "plan" | "history" | "map-at" | "policy" | "changes" | "current" | "moment"
        | "restore" | "check" | "scan-many" | "keyspace" => {
            return request(world, command, arguments);
        }
        "cancel" => {
            let number: u64 = arguments.number("a member")?;
            let group = world.map.partition_of(arguments.lock_name()?.bytes()).group();
            let request = RequestId(arguments.number("a request")?);
            world.step(number, Input::Cancel { group, request }).ok_or("it is down")?;
            world.end_round(number);
        }
        "deliver" | "drop" | "copy" | "cut" | "lose" | "heal" => return links(world, command, arguments),
        "tick" | "pause" | "wake" | "run" | "campaign" => return time(world, command, arguments),
        "save-volume" | "revert-volume" => {
            let number: u64 = arguments.number("a member")?;
            let disk = &mut world.members.get_mut(&number).ok_or("there is no such member")?.disk;
            if command == "save-volume" {
                disk.save();
            } else {
                disk.revert()?;
                world.crash(number);
            }
        }
        "stabilize" => world.stabilize(),
        "quiet" | "loud" => world.quiet = command == "quiet",
        "bootstrap" => {
            let mut numbers = Vec::new();
            while let Some(word) = arguments.word() {
                numbers.push(word.parse().map_err(|_| format!("`{word}` is not a member"))?);
            }
            for number in if numbers.is_empty() { world.numbers() } else { numbers } {
                world.bootstrap(number);
            }
        }
        _ => {
            let number: u64 = arguments.number("a member")?;
            return member(world, number, command, arguments);
        }
    }
    Ok(())
}

fn member(world: &mut World, number: u64, command: &str, arguments: &mut Arguments) -> Result<()> {
    match command {
        "count" | "inspect" | "damage" | "alter" => checks::play(world, number, command, arguments)?,
        "fill" => fill(world, number, arguments)?,
        "persist" => {
            let most = count(arguments)?;
            world.persist(number, most);
        }
        "crash" => world.crash(number),
        "restart" => world.restart(number),
        "checkpoint" => checkpoint(world, number, arguments.word())?,
        "prefer" => {
            world.prefer(MemberId::new(number).ok_or("members are counted from 1")?);
        }
        "start" => {
            let log_budget = world.members.values().next().ok_or("there are no members")?.settings.log_budget;
            let timeout = world.tick() * 10;
            world.start(MemberId::new(number).ok_or("members are counted from 1")?, timeout, log_budget);
        }
        "wipe" => {
            let member = world.members.get_mut(&number).filter(|member| member.lane.is_none());
            let member = member.ok_or("it is not down")?;
            (member.disk, member.map) = Default::default();
        }
        "gossip" => world.gossip(number),
        "forget-map" => {
            let first = std::sync::Arc::clone(&world.map);
            let member = world.members.get_mut(&number).filter(|member| member.lane.is_none());
            member.ok_or("it is not down")?.map = Some(first);
        }
        "evict" => {
            let evicted = arguments.need("yes or no")? == "yes";
            let member = world.members.get_mut(&number).ok_or("it is unknown")?;
            member.lane.as_mut().ok_or("it is down")?.evict(member.now, evicted);
            world.end_round(number);
        }
        "await-restore" => {
            let lane = world.members.get_mut(&number).and_then(|member| member.lane.as_mut()).ok_or("it is down")?;
            lane.await_restore(arguments.need("yes or no")? == "yes");
        }
        "history-bytes" => {
            let lane = world.members.get_mut(&number).and_then(|member| member.lane.as_mut()).ok_or("it is down")?;
            lane.limit_history(arguments.number("a number of bytes")?);
        }
        "overlay-bytes" => {
            let lane = world.members.get_mut(&number).and_then(|member| member.lane.as_mut()).ok_or("it is down")?;
            lane.limit_overlay(arguments.number("a number of bytes")?);
        }
        "unreachable" => {
            let other = arguments.member()?;
            world.step(number, Input::Unreachable(other)).ok_or("it is down")?;
            world.end_round(number);
        }
        "pressure" | "disk-full" => {
            let how = arguments.need("a level")?;
            let lane = world.members.get_mut(&number).and_then(|member| member.lane.as_mut()).ok_or("it is down")?;
            match (command, how) {
                ("disk-full", _) => lane.set_disk_full(how == "yes"),
                (_, "none") => lane.set_pressure(Pressure::None),
                (_, "snapshots") => lane.set_pressure(Pressure::HoldSnapshots),
                (_, "writes") => lane.set_pressure(Pressure::RefuseWrites),
                (_, "entries") => lane.set_pressure(Pressure::RefuseEntries),
                _ => return Err(format!("there is no pressure `{how}`")),
            }
        }
        _ => return Err(format!("there is no command `{command}`")),
    }
    Ok(())
}

fn request(world: &mut World, command: &str, arguments: &mut Arguments) -> Result<()> {
    let number: u64 = arguments.number("a member")?;
    let timeout = arguments.option("within").map_or(Ok(Duration::from_secs(5)), duration)?;
    let times: u32 = arguments.option_number("times")?.unwrap_or(1);
    let (mut lock_wait, keys) = (Duration::ZERO, arguments.option("keys").into_iter().flat_map(|keys| keys.split(',')));
    let (group, operation) = match command {
        "put" | "delete" | "put-map" => {
            let write = if command == "delete" { arguments.delete()? } else { arguments.put()? };
            let group = world.map.partition_of(write.key.bytes()).group();
            (if command == "put-map" { GroupId::MAP } else { group }, Operation::Write(write))
        }
        "get" => {
            let key = arguments.key()?;
            let group = world.map.partition_of(key.bytes()).group();
            (group, Operation::Get { key, consistency: consistency(arguments.word())? })
        }
        "lock" => {
            let command = arguments.lock()?;
            if let lock::Command::Acquire(acquire) = &command {
                lock_wait = Duration::from_millis(acquire.wait_ms);
            }
            (world.map.partition_of(command.name().bytes()).group(), Operation::Lock(command))
        }
        "read-lock" => {
            let name = arguments.lock_name()?;
            let group = world.map.partition_of(name.bytes()).group();
            (group, Operation::ReadLock { name, consistency: consistency(arguments.word())? })
        }
        "txn" | "txns" | "get-many" | "moment" | "restore" => {
            let group = PartitionId(arguments.number("a partition")?).group();
            let consistency = Consistency::Linearizable;
            let operation = match command {
                "txn" => Operation::Txn(arguments.txn()?),
                "txns" => Operation::ListTxns { consistency },
                "moment" => Operation::Moment(backups::moment_request(arguments)?),
                "restore" => backups::restore_command(arguments)?.map_or(Operation::ReadRestore, Operation::Restore),
                _ => Operation::GetMany { keys: arguments.keys()?, consistency },
            };
            (group, operation)
        }
        "change" => (GroupId::MAP, Operation::ChangeMap(intent(arguments)?)),
        "policy" => (GroupId::MAP, policy_operation(arguments)?),
        "changes" | "current" => watches::request(command, arguments)?,
        "keyspace" => (GroupId(1), Operation::Keyspace(keyspaces::request(arguments)?)),
        "check" => checks::request(arguments)?,
        "plan" => (GroupId::MAP, Operation::ReadPlan),
        "history" => (GroupId::MAP, Operation::ReadHistory { epoch: None }),
        "map-at" => (GroupId::MAP, Operation::ReadHistory { epoch: Some(arguments.number("an epoch")?) }),
        "scan" => (GroupId(1), Operation::Scan { scan: arguments.scan()?, consistency: Consistency::Linearizable }),
        "scan-many" => {
            let (partitions, consistency) =
                ((0..world.map.partitions()).map(PartitionId).collect(), consistency(arguments.option("read"))?);
            (GroupId(1), Operation::ScanMany { partitions, scan: arguments.scan()?, consistency })
        }
        _ => (GroupId::MAP, Operation::ReadMap { consistency: consistency(arguments.word())? }),
    };
    let operations = (0..times).map(|_| operation.clone()).chain(keys.map(|key| with_key(&operation, key)));
    world.requests(number, group, operations, timeout + lock_wait).ok_or_else(|| "it is down".to_owned())
}

fn with_key(operation: &Operation, key: &str) -> Operation {
    let Operation::Write(write) = operation else { panic!("only a write accepts `keys`") };
    Operation::Write(Write { key: Key::new(key.to_owned().into()).expect("a short key"), ..write.clone() })
}

/// `VERSION [TEXT]` reads with this copy. With `base=B [fence=F]`, it replaces version B.
fn policy_operation(arguments: &mut Arguments) -> Result<Operation> {
    let (base, fence) = (arguments.option_number("base")?, arguments.option_number("fence")?);
    let version = arguments.number("a version")?;
    let record = policy::Record::new(version, arguments.word().unwrap_or_default().to_owned().into());
    Ok(match base {
        Some(base) => Operation::ReplacePolicy(policy::Replace { fence, base, record }),
        None => Operation::ReadPolicy { known: record.stamp() },
    })
}

/// `members 1,2,4 [zones=Z] [weight=N:W] | drain N | undrain N | remove N | replicas N [fence=F] [epoch=E]`.
pub fn intent(arguments: &mut Arguments) -> Result<Intent> {
    let (fence, epoch) = (arguments.option_number("fence")?.unwrap_or(0), arguments.option_number("epoch")?);
    let command = match arguments.need("a command")? {
        "members" => {
            let zones = arguments.option_number("zones")?.unwrap_or(0);
            let weight = arguments.option("weight").and_then(|weight| weight.split_once(':'));
            let zone = arguments.option("zone").and_then(|zone| zone.split_once(':'));
            let mut desired = Vec::new();
            for id in super::arguments::members(arguments.need("members")?)? {
                let is = |name: &str| name.parse() == Ok(id.get());
                let mut one = map::desired(id.get(), zones);
                if let Some((_, weight)) = weight.filter(|(name, _)| is(name)) {
                    one.weight = weight.parse().map_err(|_| format!("`{weight}` is not a weight"))?;
                }
                if let Some((_, zone)) = zone.filter(|(name, _)| is(name)) {
                    one.zone = zone.to_owned();
                }
                desired.push(one);
            }
            Command::Members(desired)
        }
        "drain" => Command::Drain(arguments.member()?),
        "undrain" => Command::Undrain(arguments.member()?),
        "remove" => Command::Remove(arguments.member()?),
        "replicas" => Command::ReplicationFactor(arguments.number("a replication factor")?),
        other => return Err(format!("there is no command `{other}`")),
    };
    Ok(Intent { fence, epoch, command })
}

fn consistency(word: Option<&str>) -> Result<Consistency> {
    match word {
        None | Some("linearizable") => Ok(Consistency::Linearizable),
        Some("quorum") => Ok(Consistency::Quorum),
        Some("stale") => Ok(Consistency::Stale),
        Some(other) => Err(format!("there is no consistency `{other}`")),
    }
}

fn fill(world: &mut World, number: u64, arguments: &mut Arguments) -> Result<()> {
    let count: u32 = arguments.number("a count")?;
    let bytes: u32 = arguments.number("a number of bytes")?;
    for key in 0..count {
        request(world, "put", &mut Arguments::new(&format!("put {number} fill-{key} x*{bytes}")).1)?;
        world.stabilize();
    }
    Ok(())
}

fn checkpoint(world: &mut World, number: u64, step: Option<&str>) -> Result<()> {
    if matches!(step, None | Some("begin")) {
        world.begin_checkpoint(number);
    }
    if step.is_none() {
        world.persist(number, usize::MAX);
    }
    let disk = &mut world.members.get_mut(&number).ok_or("there is no such member")?.disk;
    match step {
        None => disk.finish_checkpoint().and_then(|()| disk.drop_wal()),
        Some("begin") => Ok(()),
        Some("finish") => disk.finish_checkpoint(),
        Some("drop") => disk.drop_wal(),
        Some(other) => Err(format!("a checkpoint has no step `{other}`")),
    }
}

fn count(arguments: &mut Arguments) -> Result<usize> {
    arguments.word().map_or(Ok(usize::MAX), |word| word.parse().map_err(|_| format!("`{word}` is not a number")))
}

fn link(word: &str) -> Result<(u64, u64)> {
    let ends = word.split_once("->").and_then(|(from, to)| Some((from.parse().ok()?, to.parse().ok()?)));
    ends.ok_or_else(|| format!("`{word}` is not a link such as 1->2"))
}

fn links(world: &mut World, command: &str, arguments: &mut Arguments) -> Result<()> {
    if command == "heal" {
        world.cut.clear();
        world.lost.clear();
        return Ok(());
    }
    if command == "lose" {
        world.lost.insert(map::group(arguments.need("a group")?));
        return Ok(());
    }
    let word = arguments.need("a link")?;
    if let ("cut", Ok(alone)) = (command, word.parse::<u64>()) {
        world.isolate(alone);
        return Ok(());
    }
    let (from, to) = link(word)?;
    let queue = world.links.entry((from, to)).or_default();
    match command {
        "deliver" => {
            let most = count(arguments)?;
            world.deliver(from, to, most);
        }
        "drop" => {
            let most = count(arguments)?.min(queue.len());
            queue.drain(..most);
        }
        "copy" => {
            let first = queue.front().cloned().ok_or("no message is in flight on this link")?;
            queue.push_back(first);
        }
        _ => {
            queue.clear();
            world.cut.insert((from, to));
        }
    }
    Ok(())
}

fn time(world: &mut World, command: &str, arguments: &mut Arguments) -> Result<()> {
    let tick = world.tick();
    let who = if command == "run" { "all" } else { arguments.need("a member")? };
    let numbers = match who {
        "all" => world.numbers(),
        number => vec![number.parse().map_err(|_| format!("`{number}` is not a member"))?],
    };
    match command {
        "wake" => numbers.into_iter().for_each(|number| world.pass(number, Duration::ZERO, true)),
        "pause" => {
            let time = arguments.duration()?;
            numbers.into_iter().for_each(|number| world.pass(number, time, false));
        }
        "campaign" => {
            for number in numbers {
                campaign(world, number)?;
            }
        }
        _ => {
            let mut left = arguments.duration()?;
            while !left.is_zero() {
                let step = left.min(tick);
                left -= step;
                for number in &numbers {
                    world.pass(*number, step, true);
                }
                if command == "run" {
                    world.stabilize();
                }
            }
        }
    }
    Ok(())
}

fn campaign(world: &mut World, number: u64) -> Result<()> {
    let tick = world.tick();
    let quiet = std::mem::replace(&mut world.quiet, false);
    let mut traced = Vec::new();
    for _ in 0..40 {
        world.pass(number, tick, true);
        let lines = world.take_trace();
        let is_candidate = lines.iter().any(|line| line.contains("pre-vote "));
        traced.extend(lines.into_iter().filter(|line| !quiet || line.contains(" is led by ")));
        if is_candidate {
            break;
        }
    }
    world.quiet = quiet;
    if traced.is_empty() && !quiet {
        Err("the member did not start an election".to_owned())
    } else {
        world.extend_trace(traced)
    }
}

fn status(world: &World) -> Vec<String> {
    let mut lines = Vec::new();
    for (number, member) in &world.members {
        let Some(lane) = &member.lane else {
            lines.push(format!("{number}: down"));
            continue;
        };
        for replica in lane.replicas() {
            let role = match replica.leader() {
                _ if replica.is_damaged() => "is damaged".to_owned(),
                _ if replica.leads() => "leads".to_owned(),
                Some(leader) => format!("follows {}", leader.get()),
                None => "has no leader".to_owned(),
            };
            lines.push(format!(
                "{number}: {} {role} in t{}, generation {}, log to {}, committed {}, applied {}",
                replica.group(),
                replica.term(),
                replica.table().generation,
                replica.last_index(),
                replica.committed(),
                trace::position(replica.applied())
            ));
        }
        let found: Divergences = lane.replicas().map(|replica| replica.divergences(member.now)).sum();
        for (group, divergence) in &found.groups {
            let outvoted = if divergence.is_outvoted { ", and is outvoted" } else { "" };
            lines.push(format!("{number}: {group} has diverged at {}{outvoted}", divergence.index));
        }
        lines.extend(found.must_yield().then(|| format!("{number} must yield")));
    }
    lines
}

fn network(world: &World) -> Vec<String> {
    let links = world.links.iter();
    links.flat_map(|((from, to), queue)| queue.iter().map(move |m| format!("{from}->{to} {}", packet(m)))).collect()
}

fn packet(packet: &Packet) -> String {
    match packet {
        Packet::Peer(message) => trace::message(message),
        Packet::Map(map) => Map::decode(map.clone()).map_or_else(|e| e.to_string(), |map| format!("map {}", map.epoch)),
    }
}

fn groups(world: &World) -> Vec<String> {
    let lanes = world.members.iter().filter_map(|(number, member)| Some((number, member.lane.as_ref()?)));
    let leaders = lanes.flat_map(|(number, lane)| lane.replicas().filter(|it| it.leads()).map(move |it| (number, it)));
    let mut leaders: Vec<_> = leaders.collect();
    leaders.sort_by_key(|(number, replica)| (replica.group(), *number));
    let shown = leaders.into_iter().map(|(number, replica)| {
        let configuration = trace::configuration(replica.configuration());
        format!("{}: {configuration}, led by {number} in t{}", replica.group(), replica.term())
    });
    shown.collect()
}
