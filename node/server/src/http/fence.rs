//! `Annulus-Fence: lock=token` on a write: whether the token holds the lock. The lock's partition is asked for every write.
//!
//! ```text
//! header ─▶ Claim ─▶ lookup ──┬─ holds ─▶ Fence { is_held: true } ─▶ the key's partition
//!                             └─ does not hold ─┬─ the write has an idempotency key ─▶ Fence { is_held: false } ─▶ …
//!                                               └─ 409 stale-token
//! ```
//!
//! A write that starts after its lock was released, or granted to another client, is rejected here. One that started before can still
//! be applied, until a newer holder writes: the key's partition then rejects older tokens (`annulus_core::partition::Fence`).
//!
//! No reply is used for a write that started after its lookup was sent. Writes that arrive at the same moment share one.

use std::cell::RefCell;
use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::rc::Rc;
use std::time::Duration;

use annulus_access::Can;
use annulus_core::id::GroupId;
use annulus_core::lane::{Operation, Reply};
use annulus_core::partition::lock::Name;
use annulus_core::partition::{Consistency, Fence, MAX_YOUNG_FENCES, Outcome};
use http::header::{HeaderValue, RETRY_AFTER};
use tokio::sync::oneshot;
use tokio::task::spawn_local;
use tokio::time::Instant;

use super::caller::Caller;
use super::edge::Edge;
use super::headers::{FENCE, Headers};
use super::problem::{Kind, Problem};
use super::{kv, query};
use crate::router::Router;

/// Writes share a lookup if their deadlines differ by less than this.
const SAME_DEADLINE: Duration = Duration::from_millis(10);

/// A token that a client says holds a lock.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(super) struct Claim {
    pub(super) lock: Name,
    pub(super) token: u64,
}

/// What a lock's partition says of a claim.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Standing {
    /// The token holds the lock.
    Holds,
    /// It does not.
    HoldsNot {
        /// The token of whoever does; of several that share it, the newest.
        holder: Option<u64>,
    },
}

impl Claim {
    /// The claim of a request, if it has one. The caller must have the right to hold the lock.
    pub(super) fn of(caller: &Caller, headers: &Headers<'_>) -> Result<Option<Self>, Problem> {
        let Some(claim) = headers.fence.map(Self::read).transpose()? else { return Ok(None) };
        caller.check(Can::Hold, claim.lock.bytes())?;
        Ok(Some(claim))
    }

    /// Reads `lock=token`. The lock is percent-encoded, so the last `=` is the one between them.
    pub(super) fn read(header: &[u8]) -> Result<Self, Problem> {
        let refuse = |fault: &str| {
            let detail =
                format!("`Annulus-Fence` must be the lock's name, percent-encoded, `=` and its token: {fault}");
            Problem::new(Kind::InvalidHeader, detail).with("header", FENCE)
        };
        let text = std::str::from_utf8(header).map_err(|_| refuse("it is not ASCII"))?;
        let (lock, token) = text.split_once('=').ok_or_else(|| refuse("it has no `=`"))?;
        let token = query::whole_number(token).ok_or_else(|| refuse("the token is not a whole number"))?;
        let lock = query::percent_decoded(lock).map_err(|fault| refuse(&fault))?;
        let lock = Name::new(lock).map_err(|error| refuse(&error.to_string()))?;
        Ok(Self { lock, token })
    }

    /// The fence that it is for a write.
    fn fence(self, is_held: bool) -> Fence {
        Fence { lock: self.lock, token: self.token, is_held }
    }
}

/// Asks the lock's partition whether the claim is true.
async fn standing<R: Router>(edge: &Edge<R>, claim: &Claim, deadline: Instant) -> Result<Standing, Problem> {
    let group = edge.map()?.partition_of(claim.lock.bytes()).group();
    let reply = edge.lookups.read(&edge.router, group, &claim.lock, deadline).await;
    let Reply::LockView(view) = &*reply else {
        return Err(kv::no_answer(&reply, "lock that `Annulus-Fence` names", "ask again"));
    };
    let holders = view.iter().flat_map(|view| &view.holders).map(|holder| holder.token);
    if holders.clone().any(|token| token == claim.token) {
        return Ok(Standing::Holds);
    }
    Ok(Standing::HoldsNot { holder: holders.max() })
}

/// The fence of a write. `is_named`: it has an `Idempotency-Key`, so it may have been done already while the token held.
pub(super) async fn of_write<R: Router>(
    edge: &Edge<R>,
    claim: Option<Claim>,
    is_named: bool,
    deadline: Instant,
) -> Result<Option<Fence>, Problem> {
    let Some(claim) = claim else { return Ok(None) };
    match standing(edge, &claim, deadline).await? {
        Standing::Holds => Ok(Some(claim.fence(true))),
        Standing::HoldsNot { .. } if is_named => Ok(Some(claim.fence(false))),
        Standing::HoldsNot { holder } => {
            let problem = stale(&claim.lock, claim.token);
            Err(holder.into_iter().fold(problem, |problem, holder| problem.with("holder_token", holder)))
        }
    }
}

/// What is left of the time, but never nothing: whoever is asked then says that it was too late.
pub(super) fn left(deadline: Instant) -> Duration {
    deadline.saturating_duration_since(Instant::now()).max(Duration::from_millis(1))
}

/// The token does not hold its lock.
fn stale(lock: &Name, token: u64) -> Problem {
    let detail = format!("the token {token} does not hold the lock, or not any more; nothing was changed");
    Problem::new(Kind::StaleToken, detail).with_bytes("lock", lock.bytes()).with("token", token)
}

/// A partition has refused the fence of a write; `newest`: the highest token of the lock that it was shown.
pub(super) fn refused(fence: &Fence, newest: Option<u64>) -> Problem {
    let problem = stale(&fence.lock, fence.token);
    newest.into_iter().fold(problem, |problem, newest| problem.with("newest_token", newest))
}

/// The problem behind a reply to a write that its fence has stopped.
pub(super) fn problem_of(reply: &Reply, fence: Option<&Fence>) -> Option<Problem> {
    match (reply, fence?) {
        (Reply::Write(Outcome::StaleFence { newest }), fence) => Some(refused(fence, *newest)),
        (Reply::Write(Outcome::TooManyFences), _) => Some(too_many()),
        _ => None,
    }
}

/// A partition can't remember one more fence.
pub(super) fn too_many() -> Problem {
    let detail = format!(
        "the key's partition has taken writes under {MAX_YOUNG_FENCES} different locks within ten minutes, and remembers no more; \
         nothing was changed"
    );
    let problem = Problem::temporary(Kind::TooManyFences, detail).with("limit", MAX_YOUNG_FENCES);
    problem.header(RETRY_AFTER, HeaderValue::from_static("60"))
}

/// Lookups of locks that are not sent yet.
#[derive(Clone, Debug, Default)]
pub(super) struct Lookups {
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
    pub(super) async fn read<R: Router>(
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
                // This task runs after those that are ready now: their writes take part.
                spawn_local(self.clone().send(Rc::clone(router), group, lock.clone()));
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
    router.submit(group, operation, left(deadline)).await
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;

    fn claim(lock: &str, token: u64) -> Claim {
        Claim { lock: Name::new(Bytes::copy_from_slice(lock.as_bytes())).unwrap(), token }
    }

    fn read(header: &str) -> Result<Claim, Kind> {
        Claim::read(header.as_bytes()).map_err(|problem| problem.kind())
    }

    #[test]
    fn a_header_names_a_lock_and_a_token() {
        assert_eq!(read("a=7"), Ok(claim("a", 7)));
        assert_eq!(
            read("jobs%2Fnightly%3d%FF=18446744073709551615").unwrap().lock.bytes()[..],
            b"jobs/nightly=\xff"[..]
        );
        assert_eq!(read("a/b+c=0"), Ok(claim("a/b+c", 0)));
        let long = format!("{}=1", "a".repeat(513));
        for header in ["", "a", "=", "a=", "=7", "a=-7", "a=+7", "a=7.0", "a= 7", "a==7", "%zz=7", "a=7, b=8", &long] {
            assert_eq!(read(header), Err(Kind::InvalidHeader), "{header}");
        }
        assert!(Claim::read(b"\xff=7").is_err());
    }
}
