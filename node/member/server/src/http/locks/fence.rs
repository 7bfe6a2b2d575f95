//! Checks `Annulus-Fence: lock=token` on a write. Every write queries the lock's partition for the current holder.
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

use annulus_access::Can;
use annulus_api::header::FENCE;
use annulus_core::lane::Reply;
use annulus_core::partition::lock::Name;
use annulus_core::partition::{Fence, MAX_YOUNG_FENCES, Outcome};
use annulus_http::{Kind, Problem};
use http::header::{HeaderValue, RETRY_AFTER};
use tokio::time::Instant;

use crate::http::admission::caller::Caller;
use crate::http::protocol::headers::Headers;
use crate::http::protocol::{failure, query};
use crate::http::state::edge::Edge;
use crate::router::Router;

/// A client's claim that a token holds a lock.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) struct Claim {
    pub(crate) lock: Name,
    pub(crate) token: u64,
}

/// The result of checking a claim at the lock's partition.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum ClaimStatus {
    Held,
    NotHeld {
        /// Token of the current holder. For a shared lock, the newest token.
        holder: Option<u64>,
    },
}

impl Claim {
    /// The claim of a request, if it has one. The caller must have the right to hold the lock.
    pub(crate) fn of(caller: &Caller, headers: &Headers<'_>) -> Result<Option<Self>, Problem> {
        let Some(claim) = headers.fence.map(Self::read).transpose()? else { return Ok(None) };
        caller.check(Can::Hold, claim.lock.bytes())?;
        Ok(Some(claim))
    }

    /// Parses `lock=token`. The lock name is percent-encoded, so it contains no `=`.
    pub(crate) fn read(header: &[u8]) -> Result<Self, Problem> {
        let reject = |fault: &str| {
            let detail =
                format!("`Annulus-Fence` must be the lock's name, percent-encoded, `=` and its token: {fault}");
            Problem::new(Kind::InvalidHeader, detail).with("header", FENCE.as_str())
        };
        let text = std::str::from_utf8(header).map_err(|_| reject("it is not ASCII"))?;
        let (lock, token) = text.split_once('=').ok_or_else(|| reject("it has no `=`"))?;
        let token = query::whole_number(token).ok_or_else(|| reject("the token is not a whole number"))?;
        let lock = query::percent_decoded(lock).map_err(|fault| reject(&fault))?;
        let lock = Name::new(lock).map_err(|error| reject(&error.to_string()))?;
        Ok(Self { lock, token })
    }

    /// Converts the claim into the fence of a write.
    fn fence(self, is_held: bool) -> Fence {
        Fence { lock: self.lock, token: self.token, is_held }
    }
}

/// Checks the claim at the lock's partition.
async fn check_claim<R: Router>(edge: &Edge<R>, claim: &Claim, deadline: Instant) -> Result<ClaimStatus, Problem> {
    let group = edge.map()?.partition_of(claim.lock.bytes()).group();
    let reply = edge.lookups.read(&edge.router, group, &claim.lock, deadline).await;
    let Reply::LockView(view) = &*reply else {
        return Err(failure::partition_problem(&reply, "lock that `Annulus-Fence` names", "retry"));
    };
    let holders = view.iter().flat_map(|view| &view.holders).map(|holder| holder.token);
    if holders.clone().any(|token| token == claim.token) {
        return Ok(ClaimStatus::Held);
    }
    Ok(ClaimStatus::NotHeld { holder: holders.max() })
}

/// Returns the fence of a write. A write with an `Idempotency-Key` passes even with a stale token, because an earlier
/// attempt may have been applied while the token was valid.
pub(crate) async fn of_write<R: Router>(
    edge: &Edge<R>,
    claim: Option<Claim>,
    has_idempotency_key: bool,
    deadline: Instant,
) -> Result<Option<Fence>, Problem> {
    let Some(claim) = claim else { return Ok(None) };
    match check_claim(edge, &claim, deadline).await? {
        ClaimStatus::Held => Ok(Some(claim.fence(true))),
        ClaimStatus::NotHeld { .. } if has_idempotency_key => Ok(Some(claim.fence(false))),
        ClaimStatus::NotHeld { holder } => {
            let problem = stale(&claim.lock, claim.token);
            Err(holder.into_iter().fold(problem, |problem, holder| problem.with("holder_token", holder)))
        }
    }
}

/// The token does not hold its lock.
fn stale(lock: &Name, token: u64) -> Problem {
    let detail = format!("the token {token} does not hold the lock, or no longer holds it; nothing was changed");
    Problem::new(Kind::StaleToken, detail).with_bytes("lock", lock.bytes()).with("token", token)
}

/// Returns the problem for a fence that a partition rejected. `newest` is the highest token that the partition has
/// seen.
pub(crate) fn refused(fence: &Fence, newest: Option<u64>) -> Problem {
    let problem = stale(&fence.lock, fence.token);
    newest.into_iter().fold(problem, |problem, newest| problem.with("newest_token", newest))
}

/// Returns the problem if a write was rejected because of its fence.
pub(crate) fn problem_of(reply: &Reply, fence: Option<&Fence>) -> Option<Problem> {
    match (reply, fence?) {
        (Reply::Write(Outcome::StaleFence { newest }), fence) => Some(refused(fence, *newest)),
        (Reply::Write(Outcome::TooManyFences), _) => Some(too_many()),
        _ => None,
    }
}

/// Returns the problem for a partition that has reached its limit of fences.
pub(crate) fn too_many() -> Problem {
    let detail = format!(
        "the key's partition has reached its limit of writes under {MAX_YOUNG_FENCES} different locks within \
         ten minutes; nothing was changed"
    );
    let problem = Problem::temporary(Kind::TooManyFences, detail).with("limit", MAX_YOUNG_FENCES);
    problem.header(RETRY_AFTER, HeaderValue::from_static("60"))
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
