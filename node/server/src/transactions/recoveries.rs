//! Recovers the abandoned transactions that this member's lanes report.

use std::cell::RefCell;
use std::collections::HashSet;
use std::rc::Rc;
use std::time::Duration;

use tokio::sync::mpsc;

use super::Transactions;
use crate::router::Router;
use crate::runtime::Found;

/// Timeout of one recovery. After it, the next report starts a new one.
const TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum number of concurrent recoveries.
const MAX_RECOVERIES: usize = 256;

/// Recovers each reported transaction, unless its recovery is already running. Lanes repeat their reports while a
/// transaction is open, so reports beyond the limit can be dropped.
pub async fn recover_abandoned<R: Router + 'static>(
    transactions: Transactions<R>,
    mut found: mpsc::Receiver<Vec<Found>>,
) {
    let running = Rc::new(RefCell::new(HashSet::new()));
    while let Some(batch) = found.recv().await {
        for (group, pointer) in batch {
            let Some(partition) = group.partition() else { continue };
            let key = (group, pointer.id.clone());
            if running.borrow().len() >= MAX_RECOVERIES || !running.borrow_mut().insert(key.clone()) {
                continue;
            }
            let (transactions, running) = (transactions.clone(), Rc::clone(&running));
            tokio::task::spawn_local(async move {
                transactions.recover(pointer, partition, TIMEOUT).await;
                running.borrow_mut().remove(&key);
            });
        }
    }
}
