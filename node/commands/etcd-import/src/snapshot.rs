//! Makes a load equal to a snapshot file of etcd.

use std::fs::{self, File};
use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

use annulus_command::exit::Failure;
use annulus_command::output;
use annulus_etcd_snapshot::{Error, KeyValue, Snapshot};
use annulus_types::keyspace_record::{KeyState, Row};
use indicatif::BinaryBytes;
use tokio::sync::oneshot;
use tokio::task::coop::consume_budget;

use crate::ledger::OVERHEAD_BYTES;
use crate::load::{Copied, Load, MIN_TTL_S, Target};
use crate::needs::Needs;
use crate::progress::Progress;

const PROGRESS_INTERVAL: Duration = Duration::from_millis(250);

/// Opens a file, checks all of it, and measures its keys.
pub(crate) async fn open(path: &Path, progress: &Progress) -> Result<(Snapshot<File>, Needs), Failure> {
    // Opening a named pipe would wait for its writer.
    if !fs::metadata(path).map_err(|error| explain(path, error.into()))?.is_file() {
        let reason = "is not a regular file. Pass the file of `etcdctl snapshot save`, or member/snap/db";
        return Err(Failure::Usage(format!("--from-snapshot: {} {reason}", path.display())));
    }
    let file = File::open(path).map_err(|error| explain(path, error.into()))?;
    progress.show("checking", &path.display().to_string());
    let (sender, receiver) = oneshot::channel();
    // A thread of the runtime would delay the exit after Ctrl-C.
    thread::spawn(move || drop(sender.send(Snapshot::open(file).and_then(measure))));
    let (snapshot, needs) = receiver.await.expect("the thread sends a result").map_err(|error| explain(path, error))?;
    if !snapshot.has_checksum() {
        progress.notice(
            "warning: the file has no checksum, so damage within a key or a value is not detected. The files of `etcdctl \
             snapshot save` have one",
        );
    }
    Ok((snapshot, needs))
}

/// The file does not have the settings of its etcd, so this uses the largest key and the largest revision.
fn measure(mut snapshot: Snapshot<File>) -> Result<(Snapshot<File>, Needs), Error> {
    let mut needs = Needs { quota_bytes: snapshot.lease_ttls_s().len() as u64 * OVERHEAD_BYTES, ..Needs::default() };
    let (mut revision, mut puts) = (0, 0);
    for item in snapshot.keys() {
        let KeyValue { key, value, mod_revision, .. } = item?;
        let bytes = (key.len() + value.len()) as u64;
        (revision, puts) = (mod_revision, if mod_revision == revision { puts + 1 } else { 1 });
        needs.quota_bytes += OVERHEAD_BYTES + bytes;
        (needs.request_bytes, needs.operations) = (needs.request_bytes.max(bytes), needs.operations.max(puts));
    }
    Ok((snapshot, needs))
}

/// Copies the keys and leases, and lets the keyspace serve.
pub(crate) async fn copy(
    mut snapshot: Snapshot<File>,
    path: &Path,
    mut load: Load<'_, impl Target>,
    progress: &Progress,
) -> Result<Copied, Failure> {
    // An unfinished import can be from another source. Its other rows go first, because they count for the quota.
    let ttls_s = snapshot.lease_ttls_s().clone();
    let keys = load.ledger.sizes_from(&[]).map(|(key, _)| key).filter(|key| !snapshot.contains(key));
    let mut surplus = Vec::from_iter(keys.map(|key| Row::Key { key: key.to_vec().into(), state: None }));
    let leases = load.ledger.leases().filter(|lease| !ttls_s.contains_key(lease));
    surplus.extend(leases.map(|lease| Row::Lease { lease, ttl_ms: None }));
    for row in surplus {
        load.apply(row).await?;
    }
    for (&lease, &ttl_s) in &ttls_s {
        load.apply(Row::Lease { lease, ttl_ms: Some(ttl_s.max(MIN_TTL_S) * 1000) }).await?;
    }
    let (total, revision) = (output::keys(snapshot.key_count()), snapshot.revision());
    let (mut detached, mut shown_at) = (0, Instant::now());
    for (read, item) in (1u64..).zip(snapshot.keys()) {
        let KeyValue { key, create_revision, mod_revision, version, value, mut lease } =
            item.map_err(|error| explain(path, error))?;
        // etcd keeps such a key, and it never expires.
        if lease != 0 && !ttls_s.contains_key(&lease) {
            (lease, detached) = (0, detached + 1);
        }
        let state = KeyState { create_revision, mod_revision, version, lease, value };
        load.apply(Row::Key { key, state: Some(state) }).await?;
        if shown_at.elapsed() >= PROGRESS_INTERVAL {
            load.flush().await?;
            progress.show("copying", &format!("{read} of {total}, {}", BinaryBytes(load.ledger.bytes())));
            shown_at = Instant::now();
        }
        // Keys that the load already has need no request, and signals must still be handled.
        consume_budget().await;
    }
    if detached > 0 {
        let keys = output::keys(detached);
        progress
            .notice(&format!("warning: the file lacks the leases of {keys}, so these are imported without a lease"));
    }
    load.finish(revision).await
}

/// Adds the remedy to a failure of the file.
fn explain(path: &Path, error: Error) -> Failure {
    let (failure, remedy): (fn(String) -> Failure, _) = match &error {
        Error::Read(_) => (Failure::Usage, "Check --from-snapshot."),
        Error::OtherFormat => (
            Failure::Usage,
            "Pass the file of `etcdctl snapshot save`, or member/snap/db. Unpack a compressed file first.",
        ),
        Error::Unsupported(_) => (Failure::Refused, "Restore it into an etcd, and import that with --from."),
        Error::Damaged(_) => {
            (Failure::Damaged, "Copy or save the snapshot again. Copy member/snap/db only while its etcd is stopped.")
        }
        Error::Changed => (Failure::Refused, "Stop the etcd that uses the file, or use `etcdctl snapshot save`."),
    };
    let cause = std::error::Error::source(&error).map(|cause| format!(": {cause}")).unwrap_or_default();
    failure(format!("{}: {error}{cause}\n  {remedy} The keyspace was not changed.", path.display()))
}
