//! Writes one point into a standby: begin ─▶ the changes of the marks ─▶ the differences from a full backup ─▶ commit.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::future::ready;
use std::time::Duration;

use annulus_api::Id;
use annulus_api::role::{PlannedKeyspace, RoleChange, StandbyPoint, Step};
use annulus_backup::{Advance, Cause, ChangedKeyspace, Changes, Section, logical_bytes};
use annulus_client::admin::Admin;
use annulus_client::partition_of;
use annulus_client::standby::Section as Target;
use annulus_types::keyspace::{MAX_PER_PARTITION, Name};
use annulus_types::keyspace_record::{Entry, Origin};
use annulus_types::record::{LIST_BYTES, Record};
use futures_util::stream::{iter, try_unfold};
use futures_util::{Stream, StreamExt, TryStreamExt};
use tokio::time::sleep;

use super::compare::{Named, Records, detached, differences};
use crate::error::Error;
use crate::observer::{Observer, Transfer};
use crate::role::Run;

/// Number of lists that are sent at the same time.
const CONCURRENT_LISTS: usize = 8;
/// Number of partitions of one side that are read at the same time. Each needs some MiB.
const OPEN_PARTITIONS: u32 = 8;
/// Interval at which a run shows that it is alive.
const HEARTBEAT: Duration = Duration::from_millis(500);

/// The records of one request, and their keyspace.
type List = (Option<Name>, Vec<Record>);

struct Loader<'a> {
    admin: &'a Admin,
    run: u64,
    /// Admin address of each partition's leader.
    leaders: &'a [String],
    advance: &'a Advance,
    keyspaces: &'a BTreeMap<Name, ChangedKeyspace>,
}

/// Moves the standby to the point of an advance.
pub(super) async fn load(run: &mut Run<'_>, advance: &Advance, observer: &dyn Observer) -> Result<(), Error> {
    let (partitions, was_empty) = (run.state.leaders.len(), run.state.bytes == 0);
    if ![partitions, advance.partitions()].iter().all(|count| count.is_power_of_two()) {
        return Err(Error::InvalidPartitions);
    }
    let keyspaces = planned_keyspaces(run, advance).await?;
    let position = &advance.position;
    let point = StandbyPoint {
        store: Id(position.store.parse().map_err(|_| Error::UnknownStore(position.store.clone()))?),
        chain: position.chain.clone(),
        number: position.number,
        time_ms: position.time_ms,
        version: position.version,
        elapsed_ms: run.state.point.as_ref().map_or(0, |point| point.elapsed_ms + advance.elapsed_ms),
    };
    let planned = keyspaces.iter().map(|(name, it)| PlannedKeyspace {
        name: name.to_string(),
        is_new: it.is_new,
        summary: it.summary.map(Into::into),
    });
    let begin = RoleChange::new(run.number, Step::Begin);
    run.change(&RoleChange { point: Some(point), keyspaces: planned.collect(), ..begin }).await?;
    let loader =
        Loader { admin: run.admin, run: run.number, leaders: &run.state.leaders, advance, keyspaces: &keyspaces };
    let send = async {
        let mut changes = advance.changes();
        loader.send(loader.lists_of(&mut changes)).await?;
        let Some((backup, _)) = advance.backup() else { return Ok(()) };
        loader.send_differences(&changes, was_empty, &*observer.start_transfer(backup.bytes)).await
    };
    tokio::select! {
        sent = send => sent?,
        Err(error) = loader.show_life() => return Err(error),
    }
    run.step(Step::Commit).await
}

/// A full backup does not name the keyspaces that were deleted, so the standby's own list is needed too.
async fn planned_keyspaces(run: &Run<'_>, advance: &Advance) -> Result<BTreeMap<Name, ChangedKeyspace>, Error> {
    let mut keyspaces = advance.keyspaces().await?;
    let Some((_, cause)) = advance.backup() else { return Ok(keyspaces) };
    let own = run.admin.keyspaces().await?;
    if let Some(partition) = own.unavailable.first() {
        let reason = format!("partition {partition} did not list its keyspaces");
        return Err(annulus_client::Error::Unavailable { reason, overloaded: false, attempts: 1 }.into());
    }
    let mut counts = BTreeMap::<_, usize>::new();
    for (name, keyspace) in &mut keyspaces {
        keyspace.is_new = cause == Cause::Mismatch;
        *counts.entry(partition_of(name.bytes(), run.state.leaders.len() as u32)).or_default() += 1;
    }
    if counts.values().any(|count| *count > MAX_PER_PARTITION) {
        return Err(Error::TooManyKeyspaces);
    }
    for name in own.keyspaces.iter().filter_map(|it| it.name.parse::<Name>().ok()) {
        let origin = Origin { name: name.clone(), id: 0 };
        keyspaces.entry(name).or_insert(ChangedKeyspace { origin, summary: None, is_new: false });
    }
    Ok(keyspaces)
}

impl<'a> Loader<'a> {
    /// Without these requests, another command would take over while this one only reads.
    async fn show_life(&self) -> Result<Infallible, Error> {
        loop {
            sleep(HEARTBEAT).await;
            self.admin.write_standby_records(self.run, Target::Keys, &[]).await?;
        }
    }

    async fn send(&self, lists: impl Stream<Item = Result<List, Error>>) -> Result<(), Error> {
        let send = async |(keyspace, records): List| {
            let name = keyspace.as_ref().map_or(&records[0].key.bytes()[..], |name| name.bytes());
            let admin = self.leader_of(partition_of(name, self.leaders.len() as u32).0);
            let target = keyspace.as_ref().map_or(Target::Keys, |name| Target::Keyspace(name.as_str()));
            Ok(admin.write_standby_records(self.run, target, &records).await?)
        };
        lists.try_for_each_concurrent(CONCURRENT_LISTS, &send).await
    }

    fn leader_of(&self, partition: u32) -> Admin {
        self.admin.preferring(&self.leaders[partition as usize])
    }

    /// Joins the small groups of the marks into lists.
    fn lists_of<'b>(&'b self, changes: &'b mut Changes<'a>) -> impl Stream<Item = Result<List, Error>> + 'b {
        let batches = try_unfold(changes, move |changes| async move {
            let (mut lists, mut open, mut bytes) = (Vec::new(), BTreeMap::<_, (Vec<Record>, usize)>::new(), 0);
            while bytes < LIST_BYTES
                && let Some((section, records)) = changes.next().await?
            {
                // Most changes of older marks are skipped, and the others must not keep their frames in memory.
                for record in records.into_iter().map(|it| if self.advance.marks() > 1 { detached(&it) } else { it }) {
                    let Some(keyspace) = self.keyspace_of(section, &record)? else { continue };
                    let (list, list_bytes) = open.entry(keyspace.clone()).or_default();
                    (bytes, *list_bytes) = (bytes + record.bytes(), *list_bytes + record.bytes());
                    list.push(record);
                    if *list_bytes >= LIST_BYTES {
                        lists.extend(open.remove_entry(&keyspace));
                    }
                }
            }
            lists.extend(open);
            let lists = lists.into_iter().map(|(keyspace, (records, _))| Ok((keyspace, records)));
            Ok::<_, Error>((bytes > 0).then_some((iter(lists), changes)))
        });
        batches.try_flatten()
    }

    /// Returns the keyspace of a record, which is `None` for a key. The outer `None` means that the standby does not need it.
    fn keyspace_of(&self, section: Section, record: &Record) -> Result<Option<Option<Name>>, Error> {
        if section == Section::Keys {
            return Ok(Some(None));
        }
        let (origin, entry) = self.advance.entry(record)?;
        let exists = self.keyspaces.get(&origin.name).is_some_and(|it| it.origin == origin && it.summary.is_some());
        Ok((exists && matches!(entry, Entry::Row(_))).then_some(Some(origin.name)))
    }

    /// Sends the differences from the full backup, except for the records that `changes` had.
    async fn send_differences(
        &self,
        changes: &Changes<'_>,
        was_empty: bool,
        transfer: &dyn Transfer,
    ) -> Result<(), Error> {
        let count = &|record: &Record| transfer.add(logical_bytes(record));
        let (wanted, found) = (self.advance.partitions() as u32, self.leaders.len() as u32);
        let found = if was_empty { wanted } else { found };
        // Partitions are equal arcs of the ring, so a range of the ring has whole partitions of one store.
        let ranges = wanted.min(found).max(wanted.max(found) / OPEN_PARTITIONS);
        let of_range = |range: u32| {
            let partitions = |count: u32| range * count / ranges..((range + 1) * count).div_ceil(ranges);
            let select = |records: Records<'a>, count: u32| {
                let is_inside =
                    move |record: &Record| count >= ranges || partition_of(record.key.bytes(), ranges).0 == range;
                records
                    .try_filter(move |it| ready(is_inside(&it.record) && !changes.contains(Section::Keys, &it.record)))
            };
            let of_backup = |part| self.advance.records(part, &[]).map_ok(Named::key).err_into().boxed_local();
            let of_standby = |partition| self.current(partition, Target::Keys).map_ok(Named::key).boxed_local();
            let new = partitions(wanted).map(|part| select(of_backup(part), wanted).boxed_local());
            let old = partitions(found).filter(|_| !was_empty).map(|it| select(of_standby(it), found).boxed_local());
            differences(new.collect(), old.collect(), None, count).map_ok(|list| (None, list)).boxed_local()
        };
        let concurrency = OPEN_PARTITIONS * ranges / wanted.max(found);
        self.send(iter(0..ranges).flat_map_unordered(concurrency as usize, of_range)).await?;
        let keyspaces = self.keyspaces.values().filter(|keyspace| keyspace.summary.is_some());
        let prefixes: Vec<_> = keyspaces.map(|keyspace| (&keyspace.origin, keyspace.origin.prefix())).collect();
        let lists = iter(&prefixes).flat_map_unordered(OPEN_PARTITIONS as usize, |(origin, prefix)| {
            let part = wanted + partition_of(origin.name.bytes(), wanted).0;
            let new = self.rows(self.advance.records(part, prefix).err_into(), origin, changes);
            let partition = partition_of(origin.name.bytes(), self.leaders.len() as u32).0;
            let old = self.rows(self.current(partition, Target::Keyspace(origin.name.as_str())), origin, changes);
            let lists = differences(vec![new], vec![old], Some(origin), count);
            lists.map_ok(|list| (Some(origin.name.clone()), list)).boxed_local()
        });
        self.send(lists).await
    }

    /// Converts the records of a keyspace, and skips those that `changes` had.
    fn rows<'b>(
        &'b self,
        records: impl Stream<Item = Result<Record, Error>> + 'b,
        origin: &'b Origin,
        changes: &'b Changes<'_>,
    ) -> Records<'b> {
        let row = move |record: Record| match self.advance.entry(&record)? {
            (_, Entry::Row(row)) => {
                Ok(Some(Named::row(origin, row)).filter(|it| !changes.contains(Section::Keyspaces, &it.record)))
            }
            (_, Entry::Summary(_)) => Ok(None),
        };
        records.try_filter_map(move |record| ready(row(record))).boxed_local()
    }

    /// Returns the current records of the standby.
    fn current<'b>(&self, partition: u32, target: Target<'b>) -> impl Stream<Item = Result<Record, Error>> + use<'b> {
        let pages = try_unfold((self.leader_of(partition), Some(String::new())), move |(admin, from)| async move {
            let Some(from) = from else { return Ok::<_, Error>(None) };
            let (records, next) = admin.current_records(partition, target, &from).await?;
            Ok(Some((iter(records).map(Ok), (admin, next))))
        });
        pages.try_flatten()
    }
}
