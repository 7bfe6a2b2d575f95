//! Sorted runs in real members: with flipped bits, a kill, a backup and a new member.

use std::collections::BTreeMap;

use annulus_client::{Client, Scan};
use annulus_harness::{Store, alone, until};
use bytes::Bytes;

use super::scene::{WAIT_LIMIT, client, command, finish, flip_text, state_file, until_whole};

const KEYS: usize = 40_000;
/// If a checkpoint divides them, one part is still enough for a run.
const CHANGES: usize = 2100;
const KEYS_PER_TXN: usize = 100;

/// The expected content of the store.
#[derive(Default)]
struct Model {
    values: BTreeMap<Bytes, Bytes>,
    rounds: usize,
}

impl Model {
    /// From the second round on, every fifth change is a delete.
    async fn write(&mut self, client: &Client, numbers: impl Iterator<Item = usize>) {
        let text = if self.rounds == 0 { "loaded".to_owned() } else { format!("changed in round {}", self.rounds) };
        let value = Bytes::from(format!("{text:<256}"));
        for numbers in Vec::from_iter(numbers).chunks(KEYS_PER_TXN) {
            let keys = Vec::from_iter(numbers.iter().map(|number| Bytes::from(format!("users/{number:06}"))));
            let (deleted, put) = keys.split_at(if self.rounds == 0 { 0 } else { keys.len() / 5 });
            until("the transaction commits", WAIT_LIMIT, async || {
                let txn = deleted.iter().fold(client.txn(), |txn, key| txn.delete(key));
                put.iter().fold(txn, |txn, key| txn.put(key, &value)).send().await.ok()
            })
            .await;
            deleted.iter().for_each(|key| drop(self.values.remove(key)));
            self.values.extend(put.iter().map(|key| (key.clone(), value.clone())));
        }
        self.rounds += 1;
    }

    /// Writes scattered changes until each of the first three members has a run. An idle member keeps it for five seconds.
    async fn until_runs(&mut self, store: &Store) {
        until("all members have runs", WAIT_LIMIT, async || {
            let changes = self.rounds * CHANGES..(self.rounds + 1) * CHANGES;
            self.write(&client(store, &[0, 1, 2]), changes.map(|at| at * 7919 % KEYS)).await;
            let mut has_runs = true;
            for index in 0..3 {
                let count = async || store.metric(index, "annulus_lane_run_records").await;
                let checkpoints = async || store.metric(index, "annulus_lane_checkpoints_total").await;
                let before = checkpoints().await?;
                has_runs &= until("a checkpoint ends", WAIT_LIMIT, async || {
                    let has_run = count().await? > 0.0;
                    (has_run || checkpoints().await? > before + 1.0).then_some(has_run)
                })
                .await;
            }
            has_runs.then_some(())
        })
        .await;
    }

    async fn assert_matches(&self, client: &Client) {
        let (mut found, mut scan) = (BTreeMap::new(), Scan { limit: Some(1000), values: true, ..Scan::default() });
        loop {
            let page = until("a page is listed", WAIT_LIMIT, async || client.scan(&scan).await.ok()).await;
            found.extend(page.entries.into_iter().map(|entry| (entry.key, entry.value.unwrap())));
            scan.cursor = page.cursor;
            if scan.cursor.is_none() {
                break;
            }
        }
        assert!(found == self.values, "the store has {} keys, and the model {}", found.len(), self.values.len());
    }
}

#[tokio::test]
async fn changes_in_runs_survive_flipped_bits_a_kill_a_move_and_a_restore() {
    let _alone = alone().await;
    let (mut store, mut model) = (Store::with_partitions(3, 1).await, Model::default());
    let folder = tempfile::tempdir().unwrap();
    store.add_node("node-4", "").await;
    model.write(&client(&store, &[0, 1, 2]), 0..KEYS).await;
    model.until_runs(&store).await;
    store.kill(0);
    flip_text(&state_file(&store, 0), "changed in round");
    store.start(0);
    model.assert_matches(&client(&store, &[0, 1, 2])).await;
    until_whole(&mut store, &[0, 1, 2]).await;
    assert!(store.log(0).contains("the damaged replica is repaired"));

    model.until_runs(&store).await;
    let epoch = store.put(&[0, 1, 3]).await;
    let (code, text) = finish(command(&store, &[0, 1], folder.path(), "backup create backups")).await;
    assert_eq!(code, Some(0), "{text}");
    store.until_settled(epoch).await;
    until_whole(&mut store, &[0, 1, 3]).await;
    model.assert_matches(&client(&store, &[3])).await;
    drop(store);

    let store = Store::of(1).await;
    let (code, text) = finish(command(&store, &[0], folder.path(), "backup restore backups")).await;
    assert_eq!(code, Some(0), "{text}");
    model.assert_matches(&client(&store, &[0])).await;
}
