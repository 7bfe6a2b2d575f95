//! Reads locks for fenced writes. Writes that arrive at the same moment share one read.

use std::cell::RefCell;
use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::rc::Rc;
use std::time::Duration;

use annulus_core::id::GroupId;
use annulus_core::lane::{Operation, Reply};
use annulus_core::partition::Consistency;
use annulus_core::partition::lock::Name;
use tokio::sync::oneshot;
use tokio::time::Instant;

use crate::client_tasks;
use crate::http::protocol::deadline::time_left;
use crate::router::Router;

/// Writes share a lookup if their deadlines differ by less than this.
const SAME_DEADLINE: Duration = Duration::from_millis(10);

/// Lookups of locks that are not sent yet.
#[derive(Clone, Debug, Default)]
pub(crate) struct Lookups {
    unsent: Rc<RefCell<HashMap<Name, Lookup>>>,
}

#[derive(Debug)]
struct Lookup {
    deadline: Instant,
    /// The writes that need its reply.
    writes: Vec<oneshot::Sender<Rc<Reply>>>,
}

impl Lookups {
    /// Reads a lock. The reply is at most as old as this call.
    pub(crate) async fn read<R: Router>(
        &self,
        router: &Rc<R>,
        group: GroupId,
        lock: &Name,
        deadline: Instant,
    ) -> Rc<Reply> {
        let (sender, reply) = oneshot::channel();
        let is_same = |other: Instant| other.max(deadline) - other.min(deadline) < SAME_DEADLINE;
        match self.unsent.borrow_mut().entry(lock.clone()) {
            Entry::Occupied(lookup) if !is_same(lookup.get().deadline) => drop(sender),
            Entry::Occupied(mut lookup) => lookup.get_mut().writes.push(sender),
            Entry::Vacant(place) => {
                place.insert(Lookup { deadline, writes: vec![sender] });
                // This task runs after all tasks that are ready now, so their writes share the lookup.
                client_tasks::spawn_shared(self.clone().send(Rc::clone(router), group, lock.clone()));
            }
        }
        match reply.await {
            Ok(reply) => reply,
            Err(_) => Rc::new(look_up(&**router, group, lock.clone(), deadline).await),
        }
    }

    async fn send<R: Router>(self, router: Rc<R>, group: GroupId, lock: Name) {
        let Some(Lookup { deadline, writes }) = self.unsent.borrow_mut().remove(&lock) else { return };
        let reply = Rc::new(look_up(&*router, group, lock, deadline).await);
        for write in writes {
            // Its client may have disconnected.
            let _ = write.send(Rc::clone(&reply));
        }
    }
}

async fn look_up<R: Router>(router: &R, group: GroupId, name: Name, deadline: Instant) -> Reply {
    let operation = Operation::ReadLock { name, consistency: Consistency::Linearizable };
    router.submit(group, operation, time_left(deadline)).await
}
