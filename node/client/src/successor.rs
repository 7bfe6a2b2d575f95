//! Finds the store that has taken over from the client's store.
//!
//! A successor is a promoted standby at one of the endpoints. Its new tokens and versions are above those of the old store, so the
//! client can send its tokens there. Any other store can have issued the same tokens to other clients.
//!
//! # Why each question opens a connection
//!
//! When a load balancer changes its targets, its open connections stay with the old store.

use annulus_api::header::role;
use annulus_api::problem::Kind;
use annulus_types::id::ClusterId;
use http::uri::Authority;
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::fetch::{Fetched, fetch_with_role};
use crate::problem::Problem;
use crate::ring::Ring;
use crate::transport::Transport;

/// The store at an address, compared with that of the client.
#[derive(Debug)]
pub(crate) enum Found {
    /// The store of the client, as a primary.
    OwnPrimary,
    /// Another store, which was promoted.
    Promoted(Box<Ring>),
    /// Another primary, which has never been a standby.
    Unrelated,
    /// There was no response, or the store is not known to be a primary.
    NoPrimary,
}

/// Whether a store has rejected a request because it is not a primary.
pub(crate) fn is_not_primary(problem: &Problem) -> bool {
    problem.is(Kind::NotPrimary) || problem.is(Kind::Standby)
}

/// Asks one address on a new connection.
pub(crate) async fn ask(transport: &Transport, address: &Authority, own: ClusterId, deadline: Instant) -> Found {
    let fetched = fetch_with_role(&transport.with_new_pool(), address, deadline).await;
    let Ok(Fetched { ring, role, .. }) = fetched else { return Found::NoPrimary };
    // A release without this header has no standbys.
    match role.as_deref().unwrap_or(role::PRIMARY) {
        role::PRIMARY | role::PROMOTED if ring.cluster == own => Found::OwnPrimary,
        role::PROMOTED => Found::Promoted(Box::new(ring)),
        role::PRIMARY => Found::Unrelated,
        _ => Found::NoPrimary,
    }
}

/// Asks all addresses at once, and returns the first result that `select` accepts.
pub(crate) async fn find<T>(
    transport: &Transport,
    addresses: Vec<Authority>,
    own: ClusterId,
    deadline: Instant,
    select: impl Fn(Found) -> Option<T>,
) -> Option<T> {
    let mut questions = JoinSet::new();
    for address in addresses {
        let transport = transport.clone();
        questions.spawn(async move { ask(&transport, &address, own, deadline).await });
    }
    while let Some(found) = questions.join_next().await {
        if let Some(selected) = found.ok().and_then(&select) {
            return Some(selected);
        }
    }
    None
}
