//! `annulus locks --keyspace`: lists the locks and elections of a keyspace.

use annulus_api::owners::{Candidate, KeyspaceLock, KeyspaceLockList};
use annulus_api::route::Route;
use annulus_command::eprintln;
use annulus_command::exit::Failure;
use annulus_command::locks::Locks;
use annulus_command::output::{Format, table};
use clap::Args;

use crate::cells;
use crate::leases::{NEEDS, origin, path, with_prefix};
use crate::source::{Report, Source, parameter};

/// Lists the locks and elections of a keyspace.
pub async fn keyspace_locks<T: Args>(
    source: &impl Source,
    keyspace: &str,
    arguments: &Locks<T>,
) -> Result<(), Failure> {
    let path =
        format!("{}?limit=1000&prefix={}", path(Route::KeyspaceLocks, keyspace)?, parameter(&arguments.prefix()));
    let report = Report::<KeyspaceLockList>::get(source, &path, NEEDS).await?;
    let KeyspaceLockList { coverage, locks, more } = &report.body;
    let (place, rows): (_, Vec<_>) = match arguments.waiters {
        true => ("place", locks.iter().flat_map(places).collect()),
        false => ("waiting", locks.iter().map(|lock| holder(lock, lock.waiting_count.to_string())).collect()),
    };
    let head = [
        "lock",
        "kind",
        place,
        "lease",
        "lease left",
        "lease age",
        if arguments.waiters { "client" } else { "holder" },
    ];
    report.print(arguments.output, |_| if rows.is_empty() { Vec::new() } else { table(&head, &[4, 5], &rows) })?;
    if *more {
        eprintln!(
            "annulus: the list is not complete, because the keyspace has many keys or locks; give a longer PREFIX"
        );
    } else if locks.is_empty() && arguments.output == Format::Text {
        eprintln!(
            "No lock or election was found{}. Some programs, such as Patroni, lock with one key that has a lease: `annulus leases \
             --keyspace {} PREFIX` shows its client.",
            with_prefix(&arguments.prefix()),
            cells::text(keyspace)
        );
    }
    cells::missing(coverage).inspect(|warning| eprintln!("annulus: {warning}"));
    Ok(())
}

fn places(lock: &KeyspaceLock) -> Vec<Vec<String>> {
    let waiting =
        lock.waiting.iter().zip(1..).map(|(candidate, number)| row(lock, candidate, format!("waits {number}")));
    let hidden = lock.waiting_count.saturating_sub(lock.waiting.len() as u64);
    let rest = (hidden > 0).then(|| vec![cells::name(&lock.name), String::new(), format!("{hidden} more wait")]);
    [holder(lock, "holds".to_owned())].into_iter().chain(waiting).chain(rest).collect()
}

fn holder(lock: &KeyspaceLock, place: String) -> Vec<String> {
    let mut row = row(lock, &lock.holder, place);
    row.extend(lock.blocked_by.iter().map(|key| format!("blocked by the older key {}", cells::name(key))));
    row
}

fn row(lock: &KeyspaceLock, Candidate { lease, .. }: &Candidate, place: String) -> Vec<String> {
    let mut row = vec![cells::name(&lock.name), if lock.is_election { "election" } else { "lock" }.to_owned(), place];
    match lease.ttl_ms {
        0 => row.extend(["-"; 4].map(str::to_owned)),
        _ => row.extend([[cells::text(&lease.id), cells::span(lease.left_ms)], origin(lease)].concat()),
    }
    row
}
