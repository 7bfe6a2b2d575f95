//! The services Lock and Election. They use the same keys as the package `concurrency` of etcd's client, so the two exclude each other.
//!
//! A candidate puts the key `NAME/LEASE`, with its lease in hexadecimal. The key with the lowest create revision has won. Each other
//! candidate watches the key before its own.
//!
//! # Invariants
//!
//! - A call succeeds only after one read has found its key, and no earlier one.
//! - A call that ends early deletes its key only while an earlier key exists. A retry with the same lease has the same key, and may
//!   already have reported that it has won.

mod candidate;
mod election;
mod operations;

use annulus_etcd::messages::{
    CampaignRequest, CampaignResponse, HeaderResponse, LeaderKey, LockRequest, LockResponse, TxnRequest, UnlockRequest,
};
use annulus_etcd::{Method, Status};
use annulus_http::Response;

use self::candidate::{Candidate, Won};
use self::operations::{delete, release};
use super::call::Call;
use super::requests::Requests;
use crate::http::admission::visit::Visit;
use crate::router::Router;

/// Serves a call of either service.
pub(super) async fn handle<R: Router>(
    call: Call<R>,
    visit: &Visit<'_>,
    method: Method,
    mut requests: Requests,
) -> Result<Response, Status> {
    match method {
        Method::Lock => {
            let LockRequest { name, lease } = requests.only().await?;
            let Won { key, confirmed, .. } = Candidate::new(&call, name, lease).await?.compete(None, requests).await?;
            call.respond(&LockResponse { header: confirmed, key })
        }
        Method::Unlock => {
            let UnlockRequest { key } = requests.only().await?;
            let request = TxnRequest { success: vec![delete(&key)], ..TxnRequest::default() };
            call.respond(&HeaderResponse { header: release(&call, visit, &key, request).await?.header })
        }
        Method::Campaign => {
            let CampaignRequest { name, lease, value } = requests.only().await?;
            let (length, candidate) = (name.len(), Candidate::new(&call, name, lease).await?);
            let Won { key, revision, lease, entered, .. } = candidate.compete(Some(value), requests).await?;
            let leader = Some(LeaderKey { name: key.slice(..length), key, rev: revision, lease });
            call.respond(&CampaignResponse { header: entered, leader })
        }
        Method::Proclaim => election::proclaim(&call, requests.only().await?).await,
        Method::Resign => election::resign(&call, visit, requests.only().await?).await,
        Method::Leader => election::leader(&call, requests.only().await?).await,
        _ => election::observe(call, &requests.only().await?),
    }
}
