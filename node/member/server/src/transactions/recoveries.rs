//! Recovers the abandoned transactions that this member's lanes report.

use std::cell::RefCell;
use std::rc::Rc;

use annulus_core::txn::Recoveries;
use tokio::sync::mpsc;

use super::{Finish, Transactions};
use crate::client_tasks;
use crate::router::Router;
use crate::runtime::Found;

/// Starts a task for each reported transaction that [`Recoveries`] admits.
pub async fn recover_abandoned<R: Router + 'static>(
    transactions: Transactions<R>,
    mut found: mpsc::Receiver<Vec<Found>>,
) {
    let recoveries = Rc::new(RefCell::new(Recoveries::default()));
    while let Some(batch) = found.recv().await {
        for (group, pointer) in batch {
            let Some(partition) = recoveries.borrow_mut().begin(group, &pointer.id) else { continue };
            let (transactions, recoveries) = (transactions.clone(), Rc::clone(&recoveries));
            client_tasks::spawn_shared(async move {
                let id = pointer.id.clone();
                let timeout = Recoveries::timeout(transactions.write_time());
                transactions.recover(pointer, partition, timeout, Finish::InBackground).await;
                recoveries.borrow_mut().end(partition, id);
            });
        }
    }
}
