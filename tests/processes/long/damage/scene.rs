//! A store with data that does not fit into its caches, and the steps that damage it and wait for its repair.

use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::Arc;
use std::time::Duration;

use annulus_client::Client;
use annulus_harness::{ChildGuard, Dataset, Http, Store, annulus, flip_bits_in_use, until};
use http::Method;
use serde_json::Value;

pub(super) const WAIT_LIMIT: Duration = Duration::from_secs(180);
pub(super) const DATASET: Dataset = Dataset { keys: 3000, value_bytes: 1000 };
pub(crate) const ENVIRONMENT: &[(&str, &str)] =
    &[("ANNULUS_CACHE_BYTES", "1MiB"), ("ANNULUS_LANES", "1"), ("ANNULUS_OVERLAY_MAX_AGE", "1s")];

/// Starts a store, and writes the dataset to the redb file of each member.
pub(super) async fn filled_store(members: usize) -> Store {
    let store = Store::with(&vec![""; members], ENVIRONMENT).await;
    DATASET.write(&client(&store, &[0]), &Arc::default()).await;
    for index in 0..members {
        until("the overlay is empty", WAIT_LIMIT, async || {
            let has_all = find(&std::fs::read(state_file(&store, index)).ok()?, b"filling 2999 ").is_some();
            (has_all && store.metric(index, "annulus_lane_overlay_bytes").await? == 0.0).then_some(())
        })
        .await;
    }
    store
}

pub(super) fn client(store: &Store, members: &[usize]) -> Client {
    Client::builder(store.addresses(members)).build().unwrap()
}

pub(crate) fn state_file(store: &Store, index: usize) -> PathBuf {
    store.data(index).join("lane-0/state.redb")
}

pub(crate) fn find(bytes: &[u8], text: &[u8]) -> Option<usize> {
    bytes.windows(text.len()).position(|found| found == text)
}

/// Flips a bit in each copy of a text in a file.
pub(crate) fn flip_text(path: &Path, text: &str) {
    let (bytes, file) = (std::fs::read(path).unwrap(), std::fs::File::options().write(true).open(path).unwrap());
    let places: Vec<usize> = (0..bytes.len()).filter(|at| bytes[*at..].starts_with(text.as_bytes())).collect();
    assert!(!places.is_empty(), "{} does not contain `{text}`", path.display());
    places.into_iter().for_each(|at| file.write_all_at(&[bytes[at] ^ 1], at as u64).unwrap());
}

/// Flips exactly `count` bits in pages that a member uses.
pub(super) async fn flip(store: &Store, index: usize, count: usize) {
    let mut left = count;
    until("the bits are flipped", WAIT_LIMIT, async || {
        left -= flip_bits_in_use(&state_file(store, index), left);
        (left == 0).then_some(())
    })
    .await;
}

/// Waits until a member under load has used the pages that all its replicas share, which only checkpoints read. Damage to the
/// next member before that could fail two volumes at once.
pub(super) async fn until_checkpointed(store: &mut Store, index: usize) {
    let mut first = None;
    until("three checkpoints have ended", WAIT_LIMIT, async || {
        store.restart_exited();
        let count = store.metric(index, "annulus_lane_checkpoints_total").await?;
        // A lower count follows a restart, which has verified these pages.
        (!(0.0..3.0).contains(&(count - *first.get_or_insert(count)))).then_some(())
    })
    .await;
}

/// Returns the `integrity` in the status of a member, or `None` if it does not respond.
pub(super) async fn integrity(store: &Store, index: usize) -> Option<Value> {
    let response = Http::default().get(&store.spec(index).admin_address, "/admin/v1/status").await.ok()?;
    (response.status == 200).then(|| response.json()["integrity"].clone())
}

/// Checks the store until all `members` have verified replicas. Restarts members that exit.
pub(super) async fn until_whole(store: &mut Store, members: &[usize]) {
    let (mut is_started, mut next) = (false, members.iter().cycle());
    until("all replicas are verified", WAIT_LIMIT, async || {
        store.restart_exited();
        if !has_all_replicas(store, members).await {
            is_started = false;
            return None;
        }
        let (method, through) = (if is_started { Method::GET } else { Method::POST }, *next.next().unwrap());
        let (http, address) = (Http::default(), &store.spec(through).admin_address);
        let response = http.send(method, address, "/admin/v1/check", &[], "").await.ok()?;
        let check = Some(response).filter(|response| response.status == 200)?.json();
        let is_empty = |list: &str| check[list].as_array().unwrap().is_empty();
        assert!(is_empty("disputed"), "{check}");
        is_started = is_empty("unavailable") && (check["pending"] != 0 || is_empty("incomplete"));
        (is_started && check["pending"] == 0 && has_all_replicas(store, members).await).then_some(())
    })
    .await;
    for index in members {
        store.until_known(*index).await;
    }
}

/// Whether the ring is settled, consists of the volumes that the members have now, and has no known damage.
async fn has_all_replicas(store: &Store, members: &[usize]) -> bool {
    let Some(plan) = store.try_plan(0).await.filter(|plan| plan.settled) else { return false };
    for index in members {
        let Some(status) = store.status(*index).await else { return false };
        let is_damaged = status.integrity().is_some_and(|integrity| integrity.damaged > 0);
        if is_damaged || !plan.members.iter().any(|member| member.id == status.id) {
            return false;
        }
    }
    plan.members.len() == members.len()
}

/// Starts `annulus` with these arguments against some members, in `folder`.
pub(super) fn command(store: &Store, members: &[usize], folder: &Path, arguments: &str) -> ChildGuard {
    let mut command = annulus();
    command.env("ANNULUS_ENDPOINT", store.addresses(members).join(",")).current_dir(folder);
    command.args(arguments.split_whitespace()).stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
    ChildGuard(command.spawn().unwrap())
}

/// Waits for a command without blocking the load. Returns its exit code, and its output followed by its errors.
pub(super) async fn finish(mut child: ChildGuard) -> (Option<i32>, String) {
    let wait = move || {
        let output = std::io::read_to_string(child.0.stdout.take().unwrap()).unwrap();
        let errors = std::io::read_to_string(child.0.stderr.take().unwrap()).unwrap();
        (child.0.wait().unwrap().code(), output + &errors)
    };
    tokio::task::spawn_blocking(wait).await.unwrap()
}

/// Restores a backup of `folder` into a new store, and asserts that it has the whole dataset.
pub(super) async fn assert_complete(folder: &Path, name: &str) {
    let store = Store::of(1).await;
    let (code, text) = finish(command(&store, &[0], folder, &format!("backup restore backups --name {name}"))).await;
    assert_eq!(code, Some(0), "{text}");
    assert_eq!(DATASET.lost(&client(&store, &[0])).await, [""; 0], "the backup `{name}` is incomplete");
}
